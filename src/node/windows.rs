//! Core 0's three independent downsampling tasks: it closes windows by its clock, computes them if
//! it is the downsampling leader, and has those recomputed whose samples changed.
//!
//! Progress is recorded when the values are durable. After a crash, windows are computed again from
//! there, with the same values, since storage has their samples.

use super::control_plane::ControlPlane;
use super::core::Core;
use super::recompute::Backlog;
use m3_coordinator::message::windows::WindowsError;
use m3_io::time::{self, Monotonic};
use m3_io::{Notify, failpoint, race, spawn};
use m3_metric::Span;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// How often core 0 checks whether there is work.
pub(super) const CHECK_EVERY: Duration = Duration::from_millis(500);
/// This long after this node has closed a window, the others have closed it too.
pub(super) const CLOSED_WITHIN: Span = Span::from_s(1);
/// How long a failure lasts before it is logged as a warning, and the pause between warnings.
const WARN_AFTER: Duration = Duration::from_secs(30);

/// Since when a task has been failing without a warning in the log.
#[derive(Default)]
pub(super) struct FailureLog(Option<Monotonic>);

impl FailureLog {
    /// Logs a failure, and returns whether work was done.
    pub(super) fn note(&mut self, done: Result<bool, WindowsError>, what: &str) -> bool {
        match &done {
            Ok(true) => self.0 = None,
            Ok(false) => {}
            Err(why) if time::now().since(*self.0.get_or_insert_with(time::now)) < WARN_AFTER => {
                tracing::debug!(%why, "{what}");
            }
            Err(why) => {
                self.0 = None;
                tracing::warn!(%why, "{what}");
            }
        }
        matches!(done, Ok(true))
    }
}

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

impl Core {
    /// Spawns the three tasks.
    pub(super) fn downsample(self: &Rc<Self>, control_plane: &Rc<ControlPlane>) {
        let plane = Rc::clone(control_plane);
        spawn(async move { plane.share_configured().await });

        let closed = Rc::new(Notify::new());
        let core = Rc::clone(self);
        let plane = Rc::clone(control_plane);
        let notify = Rc::clone(&closed);
        spawn(async move { core.close_by_clock(&plane, &notify).await });

        let core = Rc::clone(self);
        let plane = Rc::clone(control_plane);
        spawn(async move { core.compute_ended(&plane, &closed).await });
        let core = Rc::clone(self);
        spawn(async move { core.recompute_changed().await });
    }

    /// Whether the node has a part in computing windows.
    pub(super) fn has_windows(&self) -> bool {
        let is_standalone = !self.shared.settings.config.discovery.is_cluster();
        self.coordinator.cluster().map_or(is_standalone, |cluster| cluster.has_windows())
    }

    async fn close_by_clock(&self, control_plane: &ControlPlane, has_closed: &Notify) {
        let windows = &self.coordinator.windows;
        let mut closed = BTreeMap::new();

        while !self.stop.is_closed() {
            time::tick(CHECK_EVERY).await;
            let mut resolutions = self.coordinator.catalog().downsampling.resolutions();
            resolutions.retain(|_| self.has_windows());
            windows.statuses.keep(&resolutions);
            closed.retain(|resolution, _| resolutions.contains(resolution));

            for resolution in resolutions {
                let late_ns = self.node.now_ns().saturating_sub(lateness(resolution).0);
                let until_ns = last_end(resolution, late_ns);
                if closed.insert(resolution, until_ns) != Some(until_ns) {
                    failpoint("close-windows", b"");
                    if windows.close(resolution, until_ns).await.is_err() {
                        return;
                    }
                }

                let Some(recorded) = control_plane.progress(resolution) else { continue };
                let others_ns = self.coordinator.cluster().map_or(0, |_| CLOSED_WITHIN.0);
                let due_ns = last_end(resolution, late_ns - others_ns);
                windows.statuses.set_closed(resolution, until_ns, due_ns, recorded);
                has_closed.notify_waiters();
            }
        }
    }

    async fn compute_ended(&self, control_plane: &ControlPlane, has_closed: &Notify) {
        let windows = &self.coordinator.windows;
        let mut failures = FailureLog::default();

        while !self.stop.is_closed() {
            let mut has_worked = false;
            for resolution in self.coordinator.catalog().downsampling.resolutions() {
                let computed = windows.compute_windows(resolution).await;
                has_worked |=
                    failures.note(computed, "computing windows failed and will be retried");
                if let Some(progress) = windows.statuses.progress(resolution) {
                    control_plane.record_progress(resolution, progress).await;
                }
            }

            if !has_worked {
                race(has_closed.notified(), time::tick(2 * CHECK_EVERY)).await;
            }
        }
    }

    async fn recompute_changed(&self) {
        let mut backlog = Backlog::default();
        let mut failures = FailureLog::default();
        while !self.stop.is_closed() {
            let computed = Box::pin(self.recompute_earliest(&mut backlog)).await;
            if !failures.note(computed, "closed windows are recomputed later") {
                time::tick(CHECK_EVERY).await;
            }
        }
    }
}
