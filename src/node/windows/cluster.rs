//! Core 0's three independent downsampling tasks in a cluster: it closes windows by its clock,
//! computes them if it is the downsampling leader, and has those recomputed whose samples changed.

use super::CloseError;
use super::{CHECK_EVERY, lateness};
use crate::node::control_plane::ControlPlane;
use crate::node::core::Core;
use crate::node::recompute::Backlog;
use m3_dbnode::request::CloseJob;
use m3_io::spawn;
use m3_io::time::{self, Monotonic};
use m3_metric::Span;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// This long after this node has closed a window, the others have closed it too.
const CLOSED_WITHIN: Span = Span::from_s(1);
/// How long a failure lasts before it is logged as a warning, and the pause between warnings.
const WARN_AFTER: Duration = Duration::from_secs(30);

/// Since when a task has been failing without a warning in the log.
#[derive(Default)]
struct FailureLog(Option<Monotonic>);

impl FailureLog {
    /// Logs a failure, and returns whether work was done.
    fn note(&mut self, done: Result<bool, CloseError>, what: &str) -> bool {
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
const fn last_end(resolution: Span, at_ns: i64) -> i64 {
    at_ns - at_ns.rem_euclid(resolution.0)
}

impl Core {
    /// Spawns the three tasks.
    pub(in crate::node) fn downsample_in_cluster(
        self: &Rc<Self>,
        control_plane: &Rc<ControlPlane>,
    ) {
        let plane = Rc::clone(control_plane);
        spawn(async move { plane.share_configured().await });
        let (core, plane) = (Rc::clone(self), Rc::clone(control_plane));
        spawn(async move { core.close_by_clock(&plane).await });
        let (core, plane) = (Rc::clone(self), Rc::clone(control_plane));
        spawn(async move { core.compute_ended(&plane).await });
        let core = Rc::clone(self);
        spawn(async move { core.recompute_changed().await });
    }

    async fn close_by_clock(&self, control_plane: &ControlPlane) {
        let mut closed: BTreeMap<Span, i64> = BTreeMap::new();
        while !self.stop.is_closed() {
            time::sleep(CHECK_EVERY).await;
            let Some(cluster) = self.coordinator.cluster() else { continue };
            let mut resolutions = self.coordinator.catalog().downsampling.resolutions();
            resolutions.retain(|_| cluster.has_windows());
            cluster.windows().keep(&resolutions);
            closed.retain(|resolution, _| resolutions.contains(resolution));
            for resolution in resolutions {
                let late_ns = self.node.now_ns().saturating_sub(lateness(resolution).0);
                let until_ns = last_end(resolution, late_ns);
                let job = CloseJob { resolution, until_ns, stage: 0, recompute: None };
                if closed.get(&resolution) != Some(&until_ns) && self.close(job).await.is_err() {
                    continue;
                }
                closed.insert(resolution, until_ns);
                let Some(recorded) = control_plane.progress(resolution) else { continue };
                let due_ns = last_end(resolution, late_ns - CLOSED_WITHIN.0);
                cluster.windows().set_closed(resolution, until_ns, due_ns, recorded);
            }
        }
    }

    async fn compute_ended(&self, control_plane: &ControlPlane) {
        let mut failures = FailureLog::default();
        while !self.stop.is_closed() {
            let mut has_worked = false;
            for resolution in self.coordinator.catalog().downsampling.resolutions() {
                let Some(cluster) = self.coordinator.cluster() else { break };
                let computed = self.coordinator.windows.compute_windows(resolution).await;
                let computed = computed.map_err(CloseError::Cluster);
                has_worked |=
                    failures.note(computed, "computing windows failed and will be retried");
                if let Some(progress) = cluster.windows().progress(resolution) {
                    control_plane.record_progress(resolution, progress).await;
                }
            }
            if !has_worked {
                time::sleep(CHECK_EVERY).await;
            }
        }
    }

    async fn recompute_changed(&self) {
        let (mut backlog, mut failures) = (Backlog::default(), FailureLog::default());
        while !self.stop.is_closed() {
            let computed = self.recompute_earliest_in_cluster(&mut backlog).await;
            if !failures.note(computed, "closed windows are recomputed later") {
                time::sleep(CHECK_EVERY).await;
            }
        }
    }

    async fn recompute_earliest_in_cluster(
        &self,
        backlog: &mut Backlog,
    ) -> Result<bool, CloseError> {
        let due = self
            .due_range(backlog)
            .await?
            .filter(|_| self.coordinator.cluster().is_some_and(|cluster| cluster.has_windows()));
        let Some((start_ns, resolution)) = due else { return Ok(false) };
        let computed = self.coordinator.windows.recompute_changed(start_ns, resolution).await;
        backlog.note_recomputed();
        Ok(computed?)
    }
}
