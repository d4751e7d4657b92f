//! Core 0 keeps the node's metric metadata, within the limits of tenants.

use super::control_plane::ControlPlane;
use super::core::Core;
use m3_cluster::tenants::Limit;
use m3_coordinator::metadata::{BYTES_MAX, Families, tenant_of};
use m3_io::{race, spawn, time};
use m3_metric::family::FamilyMetadata;
use m3_status::problems::Topic;
use m3_telemetry::TenantStats;
use std::rc::Rc;
use std::time::Duration;

/// The delay between a change of metric metadata and its write to disk.
const FAMILIES_SAVED_AFTER: Duration = Duration::from_secs(10);

/// The metadata that clients and peers send.
pub(super) struct Metadata {
    pub core: Rc<Core>,
    pub control_plane: Rc<ControlPlane>,
}

impl Metadata {
    pub(super) fn set_time_of(&self, families: &mut Families) {
        let now_s = u64::try_from(time::wall_ns() / 1_000_000_000).unwrap_or(0);
        families.set_time(now_s, self.core.shared.settings.config.tenants.active_window);
    }

    /// Adds metric metadata, and saves it a little later. `add` returns whether anything
    /// is new.
    pub(super) fn add_families(&self, add: impl FnOnce(&mut Families) -> bool) {
        let control_plane = Rc::clone(&self.control_plane);
        self.set_time_of(&mut control_plane.families.borrow_mut());
        if !control_plane.add_families(add) {
            return;
        }

        let stop = self.core.stop.clone();
        let pass = self.core.served.enter();
        spawn(async move {
            race(stop.closed(), time::sleep(FAMILIES_SAVED_AFTER)).await;
            control_plane.save_families().await;
            drop(pass);
        });
    }

    /// Adds the metric metadata of one request.
    pub(super) fn add_sent_families(&self, mut new: Vec<FamilyMetadata>) {
        self.add_families(|known| {
            self.limit_families(known, &mut new);
            let dropped = known.dropped();
            let is_changed = known.add(new);

            if known.dropped() > dropped {
                let text = format!(
                    "metric metadata has reached its limit of {} MiB, so the sender that has most \
                     of it loses types and help texts. Samples are not affected",
                    BYTES_MAX >> 20
                );
                self.core.problems.note(Topic::Tenants, "metadata", text);
            }
            is_changed
        });
    }

    /// Applies `max_global_metadata_per_user`.
    fn limit_families(&self, known: &Families, new: &mut Vec<FamilyMetadata>) {
        let catalog = self.core.coordinator.catalog();
        let Some((tenancy, first)) = catalog.tenants.as_ref().zip(new.first()) else { return };
        let name = tenant_of(&first.labels, &tenancy.label).to_owned();
        let limits = tenancy.limits_of(&name);
        let Some(most) = limits.count(Limit::Metadata) else { return };

        let mut excess = known.take_excess(new, &tenancy.label, most);
        let account = &self.core.shared.queries.tenants.for_request(tenancy, &name).account;
        let is_first = account.exceeded(Limit::Metadata) == 0 && !excess.is_empty();
        account.note_exceeded(Limit::Metadata, excess.len() as u64);

        if !limits.is_enforced {
            new.append(&mut excess);
        } else if is_first {
            let present = format!("the metadata of {} further metrics is dropped", excess.len());
            tracing::warn!("{}", Limit::Metadata.error(&name, most, present));
        }
    }

    pub(super) fn tenant_stats(&self) -> TenantStats {
        let mut stats = TenantStats::default();
        let mut families = self.control_plane.families.borrow_mut();
        self.set_time_of(&mut families);
        stats.is_file_bad = self.control_plane.are_overrides_bad();
        stats.dropped_metadata = families.dropped();

        let Some(tenancy) = &self.core.coordinator.catalog().tenants else { return stats };
        for (tenant, count) in families.counts(&tenancy.label) {
            stats.add_metadata(tenant, count);
        }
        stats
    }
}
