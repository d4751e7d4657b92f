//! Core 0's three independent downsampling tasks: it closes windows by its clock, computes them if
//! it is the downsampling leader, and has those recomputed whose samples changed.
//!
//! Progress is recorded when the values are durable. After a crash, windows are computed again from
//! there, with the same values, since storage has their samples.

use super::control_plane::ControlPlane;
use super::core::Core;
use super::recompute::{Backlog, recompute_earliest};
use m3_io::background::FailureLog;
use m3_io::time::{self};
use m3_io::{Notify, failpoint, race};
use m3_metric::Span;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// How often core 0 checks whether there is work.
pub(super) const CHECK_EVERY: Duration = Duration::from_millis(500);
/// This long after this node has closed a window, the others have closed it too.
pub(super) const CLOSED_WITHIN: Span = Span::from_s(1);

/// The end of the last window that has ended at `at_ns`.
pub(super) const fn last_end(resolution: Span, at_ns: i64) -> i64 {
    at_ns - at_ns.rem_euclid(resolution.0)
}

/// How long a window waits for samples after its end, as in M3 (`bufferPastLimits`).
const fn lateness(resolution: Span) -> Span {
    match resolution.0 / 1_000_000_000 {
        ..30 => Span::from_s(15),
        30..60 => Span::from_s(30),
        60..120 => Span::from_s(60),
        _ => Span::from_s(120),
    }
}

/// The state of the three tasks.
pub(super) struct Downsampling {
    pub core: Rc<Core>,
    pub control_plane: Rc<ControlPlane>,
    pub has_closed: Notify,
}

impl Downsampling {
    pub(super) fn start(self: Rc<Self>) {
        let tasks = &self.core.tasks;
        tasks.spawn("close-windows", &self, async |this| this.close_by_clock().await);
        tasks.spawn("compute-windows", &self, async |this| this.compute_ended().await);
        tasks.spawn("recompute-windows", &self, async |this| this.recompute_changed().await);
    }

    async fn recompute_changed(&self) {
        let stop = &self.core.stop;
        let mut backlog = Backlog::default();
        let mut failures = FailureLog::default();
        let mut has_worked = false;

        loop {
            if !has_worked {
                race(stop.closed(), time::tick(CHECK_EVERY)).await;
            }
            if stop.is_closed() {
                return;
            }

            let computed = recompute_earliest(&self.core, &mut backlog).await;
            has_worked = failures.note(computed, "closed windows are recomputed later");
        }
    }

    async fn close_by_clock(&self) {
        let windows = &self.core.coordinator.windows;
        let mut closed = BTreeMap::new();

        while !self.core.stop.is_closed() {
            time::tick(CHECK_EVERY).await;
            let mut resolutions = self.core.coordinator.catalog().downsampling.resolutions();
            resolutions.retain(|_| self.core.has_windows());
            windows.statuses.keep(&resolutions);
            closed.retain(|resolution, _| resolutions.contains(resolution));

            for resolution in resolutions {
                let late_ns = self.core.node.now_ns().saturating_sub(lateness(resolution).0);
                let until_ns = last_end(resolution, late_ns);
                if closed.insert(resolution, until_ns) != Some(until_ns) {
                    failpoint("close-windows", b"");
                    if windows.close(resolution, until_ns).await.is_err() {
                        return;
                    }
                }

                let Some(recorded) = self.control_plane.progress(resolution) else { continue };
                let others_ns = self.core.coordinator.cluster().map_or(0, |_| CLOSED_WITHIN.0);
                let due_ns = last_end(resolution, late_ns - others_ns);
                windows.statuses.set_closed(resolution, until_ns, due_ns, recorded);
                self.has_closed.notify_waiters();
            }
        }
    }

    async fn compute_ended(&self) {
        let windows = &self.core.coordinator.windows;
        let mut failures = FailureLog::default();

        while !self.core.stop.is_closed() {
            let mut has_worked = false;
            for resolution in self.core.coordinator.catalog().downsampling.resolutions() {
                let computed = windows.compute_windows(resolution).await;
                has_worked |=
                    failures.note(computed, "computing windows failed and will be retried");
                if let Some(progress) = windows.statuses.progress(resolution) {
                    self.control_plane.record_progress(resolution, progress).await;
                }
            }

            if !has_worked {
                race(self.has_closed.notified(), time::tick(2 * CHECK_EVERY)).await;
            }
        }
    }
}
