//! Core 0 tracks the grace periods of hidden data, and decides what may be freed.
//!
//! Core 0 sets a time in each namespace's shared `Extent`, and each core frees the expired data
//! before that time. A deleted namespace is purged here, together with its files.

use super::control_plane::ControlPlane;
use super::core::Core;
use m3_dbnode::storage::lacking_bytes;
use m3_io::{file, race, time};
use m3_metric::Span;

/// A clock step larger than this is logged.
const CLOCK_STEP: Span = Span::from_s(60);

/// While the node runs, tracks how long expired data has been hidden from queries, and allows its
/// removal from disk once the grace period `blocks.freeAfter` is over.
pub(super) async fn run_grace_periods(core: &Core, control_plane: &ControlPlane) {
    // The shutdown waits until this guard is dropped, and so for the last save.
    let _pass = core.served.enter();
    core.node.shared().uptime.start();
    let mut clock_ns = time::wall_ns();
    control_plane.note_retention_time(&core.node.catalog(), core.earliest_clock_ns());

    while !core.stop.is_closed() {
        race(core.stop.closed(), time::sleep(core.shared.settings.tick_every)).await;
        let passed_ms = control_plane.advance_grace_periods();
        if core.stop.is_closed() {
            return control_plane.save_grace_periods(true).await;
        }

        let expected_ns = clock_ns.saturating_add(Span::from_ms(passed_ms as i64).0);
        clock_ns = time::wall_ns();
        if clock_ns.abs_diff(expected_ns) > CLOCK_STEP.0.unsigned_abs() {
            let by_s = clock_ns.saturating_sub(expected_ns) as f64 / 1e9;
            let by = Span::from_s(by_s.round() as i64);
            tracing::warn!(%by, "the machine's clock was set. Nothing expires by that alone");
        }

        let catalog = core.coordinator.catalog();
        control_plane.note_retention_time(&catalog, core.earliest_clock_ns());
        for store in core.node.store().namespaces() {
            let is_for_inputs = catalog.downsampling.has_only_inputs(store.id());
            // If the namespace only keeps raw samples so that downsampled values can be recomputed,
            // limit its grace period to its retention.
            let most = if is_for_inputs { store.options().retention.0 } else { i64::MAX };
            let limit_ns = store.kept_from(time::wall_ns());
            let free_before_ns = control_plane.note_hidden_before(store.id(), limit_ns, most);
            store.extent().set_free_before(free_before_ns);
        }

        control_plane.save_grace_periods(false).await;
        control_plane.write_documents().await;

        let space = file::disk_space(&core.node.log().options().dir).await;
        let is_short = space.is_ok_and(|space| lacking_bytes(space) > 0);
        if let Err(error) = control_plane.purge_deleted(&core.port, is_short).await {
            tracing::warn!(%error, "a deleted namespace stays on disk for now");
        }
    }
}
