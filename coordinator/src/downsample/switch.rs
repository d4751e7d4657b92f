//! What one side needs to know of the other at a switch between the storage nodes and the
//! aggregator tier (decision 0043).
//!
//! The first window of the new side continues from the sums that the former side has stored for
//! its last one. So the new side waits for that window, and recomputes its own when that changes.

use super::WindowEvaluator;
use crate::cluster::Cluster;
use crate::cluster::layout::Side;
use crate::jobs::joint_progress;
use crate::message::windows::WindowsError;
use m3_dbnode::catalog::last_window_end;
use m3_dbnode::downsample::WindowJob;
use m3_io::boxed;
use m3_metric::Span;

impl WindowEvaluator {
    /// The cluster, if it has a tier and running sums.
    fn cluster_with_sums(&self) -> Option<&Cluster> {
        let cluster = self.cluster.get().filter(|cluster| cluster.tier_routing().is_some())?;
        self.node.catalog().downsampling.has_running_sums().then_some(cluster)
    }

    /// Whether the nodes of `side` show that they have stored the windows that end by `end_ns`.
    async fn has_stored(
        &self,
        cluster: &Cluster,
        side: Side,
        resolution: Span,
        end_ns: i64,
    ) -> bool {
        let others = cluster.layout_of(side).map(|layout| cluster.others_in(&layout));
        let schedule = self.schedule(resolution);
        let others = schedule.statuses_of(cluster, others.unwrap_or_default()).await;
        let own = schedule.status().filter(|_| side == cluster.side());

        let progress = joint_progress(others.values().chain(&own), self.node.now_ns());
        progress.is_some_and(|progress| progress.until_ns >= end_ns)
    }

    /// The longest resolution for which the storage nodes may not have stored all windows that
    /// begin before `at_ns`, with the end of the last of those. On core 0.
    #[boxed]
    pub async fn unfinished_on_storage(&self, at_ns: i64) -> Option<(Span, i64)> {
        let cluster = self.cluster.get()?;
        for resolution in self.node.catalog().downsampling.resolutions().into_iter().rev() {
            let end_ns = last_window_end(resolution, at_ns);
            if !self.has_stored(cluster, Side::Storage, resolution, end_ns).await {
                return Some((resolution, end_ns));
            }
        }
        None
    }

    /// Fails if the first window of this side is among those from `from_ns` to `until_ns`, and the
    /// former side has not stored its last one.
    pub(super) async fn check_former_side(
        &self,
        resolution: Span,
        (from_ns, until_ns): (i64, i64),
    ) -> Result<(), WindowsError> {
        let Some(cluster) = self.cluster_with_sums() else { return Ok(()) };
        let starts = self.node.catalog().downsampling.window_starts.clone();
        let start_ns = last_window_end(resolution, starts.start);
        let has_first = starts.end == i64::MAX && (from_ns..until_ns).contains(&start_ns);
        if has_first
            && !self.has_stored(cluster, cluster.side().other(), resolution, start_ns).await
        {
            return Err(WindowsError::OtherSide);
        }

        Ok(())
    }

    /// On an aggregator of a tier that ends at `at_ns`: whether the storage nodes need no more of
    /// its inputs. They take them over with their first window.
    #[boxed]
    pub async fn is_handed_over(&self, resolution: Span, at_ns: i64) -> bool {
        let is_needed = self.node.catalog().downsampling.needs_handover();
        let Some(cluster) = self.cluster.get().filter(|_| is_needed) else { return true };
        let end_ns = last_window_end(resolution, at_ns).saturating_add(resolution.0);
        self.has_stored(cluster, Side::Storage, resolution, end_ns).await
    }

    /// The job for the new side, if `job` changes the last running sums of this one.
    pub(super) fn continuation(&self, job: &WindowJob) -> Option<WindowJob> {
        self.cluster_with_sums()?;
        let before_ns = self.node.catalog().downsampling.window_starts.end;
        let last_ns = last_window_end(job.resolution, before_ns);
        (job.first_ns..=job.reach_ns).contains(&last_ns).then(|| {
            let first_ns = last_ns.saturating_add(job.resolution.0);
            WindowJob { first_ns, last_ns: first_ns, reach_ns: i64::MAX, ..job.clone() }
        })
    }

    /// The downsampling leader of the other side.
    pub(super) async fn other_leader(&self, resolution: Span) -> Result<String, WindowsError> {
        let cluster = self.cluster.get().ok_or(WindowsError::OtherSide)?;
        let mut nodes = self.schedule(resolution).statuses_of(cluster, cluster.other_side()).await;
        let (node, status) = nodes.pop_first().ok_or(WindowsError::OtherSide)?;
        Ok(status.best.map_or_else(|| node.to_string(), |best| best.node))
    }
}
