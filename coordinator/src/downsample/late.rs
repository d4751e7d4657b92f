//! Windows whose samples have changed: each replica records them, also on its disk, and reports
//! them to the leader until that has recomputed them.

use super::WindowEvaluator;
use super::leader::Leader;
use crate::message::Message;
use crate::message::windows::WindowsError;
use crate::rpc::{self, Recompute, Recomputed};
use m3_dbnode::downsample::{ChangedSeries, DirtyChanges, WINDOWS_AT_ONCE, WindowJob};
use m3_dbnode::request::LateRequest;
use m3_io::boxed;
use m3_metric::Span;
use m3_peer::To;
use std::time::Duration;

/// The most series in one request.
const SERIES_AT_ONCE: usize = 4096;
/// How long the leader may take for one request.
const RECOMPUTE_WITHIN: Duration = Duration::from_secs(3600);

impl WindowEvaluator {
    /// Has the changed windows recomputed in the range that begins at `start_ns`. Returns false
    /// while samples are being deleted. On core 0.
    #[boxed]
    pub async fn recompute_changed(
        &self,
        start_ns: i64,
        resolution: Span,
    ) -> Result<bool, WindowsError> {
        let send_all =
            async |send_all| self.port.call_all(|back| Message::LateWindows(send_all, back)).await;
        let taken = send_all(LateRequest::Take(start_ns, resolution)).await?;
        let taken: Option<Vec<DirtyChanges>> =
            taken.into_iter().map(|response| response.taken).collect();
        let end_ns = start_ns.saturating_add(resolution.0 * WINDOWS_AT_ONCE);
        let computed = match taken {
            Some(taken) => self.recompute_taken(taken, resolution, end_ns).await.map(Some),
            None => Ok(None),
        };
        let done = computed.as_ref().ok().copied().flatten();
        send_all(LateRequest::End(resolution, done.map(|computed_ns| (end_ns, computed_ns))))
            .await?;
        Ok(computed?.is_some())
    }

    /// Has the windows that were taken out recomputed, until `end_ns`. Returns the last window that
    /// was ever computed.
    async fn recompute_taken(
        &self,
        taken: Vec<DirtyChanges>,
        resolution: Span,
        end_ns: i64,
    ) -> Result<i64, WindowsError> {
        let is_used = self.node.catalog().downsampling.resolutions().contains(&resolution);
        let mut extents = taken.iter().filter_map(|core| core.whole).filter(|_| is_used);
        let Some(mut whole) = extents.next() else { return Ok(i64::MIN) };
        extents.for_each(|extent| whole.merge(&extent));

        let is_every = taken.iter().any(|core| core.is_every);
        let mut changed: Vec<_> = taken.into_iter().flat_map(|core| core.changed).collect();
        let late = changed.iter().filter(|one| !one.has_losses).count();
        let is_every = is_every || late > SERIES_AT_ONCE;
        // Storage may know nothing of a series that lost samples, so these are always listed.
        changed.retain(|one| one.has_losses || !is_every);

        let window_job = |changed: &[ChangedSeries]| WindowJob {
            resolution,
            first_ns: whole.first_ns,
            last_ns: whole.last_ns.min(end_ns),
            reach_ns: whole.last_ns.max(whole.reach_ns).min(end_ns),
            inputs_first_ns: i64::MIN,
            rollups_first_ns: i64::MIN,
            is_recompute: true,
            is_every: changed.is_empty(),
            changed: changed.to_vec(),
        };

        let mut computed_ns = i64::MIN;
        for some in changed.chunks(SERIES_AT_ONCE).chain(is_every.then_some(&[][..])) {
            let job = window_job(some);
            let continuation = self.continuation(&job);
            computed_ns = computed_ns.max(self.call_leader(job, true).await?);
            if let Some(job) = continuation {
                self.call_leader(job, false).await?;
            }
        }

        Ok(computed_ns)
    }

    /// Calls the leader of this side or of the other until it has recomputed all windows. In
    /// between it computes new ones.
    async fn call_leader(
        &self,
        mut window_job: WindowJob,
        is_own_side: bool,
    ) -> Result<i64, WindowsError> {
        loop {
            let leader = match is_own_side {
                true => self.poll(window_job.resolution).await?.leader(),
                false => self.other_leader(window_job.resolution).await?,
            };
            let job = window_job.clone();
            let Recomputed { until_ns, computed_ns } =
                match self.cluster.get().filter(|cluster| !cluster.is_me(&leader)) {
                    Some(cluster) => {
                        let to = To::node(&leader);
                        let request = Recompute { job };
                        rpc::call(&cluster.links, to, request, RECOMPUTE_WITHIN).await?
                    }
                    None => self.recompute_as_leader(job).await?,
                };

            if until_ns >= window_job.reach_ns.min(computed_ns) {
                return Ok(computed_ns);
            }

            window_job.first_ns = until_ns + window_job.resolution.0;
        }
    }

    /// As the leader, recomputes the first windows of a job.
    pub(super) async fn recompute_as_leader(
        &self,
        mut window_job: WindowJob,
    ) -> Result<Recomputed, WindowsError> {
        let leader = Leader::claim(self, window_job.resolution).await?;
        let mut leader = leader.ok_or(WindowsError::NotLeader)?;
        // A leader that died may have got further than anybody knows, and report it on return.
        leader.compute_next().await?;
        if leader.is_behind() {
            return Err(WindowsError::Behind);
        }

        window_job.reach_ns = window_job.reach_ns.min(leader.computed_ns);
        Ok(Recomputed {
            until_ns: leader.compute_some(window_job).await?,
            computed_ns: leader.computed_ns,
        })
    }
}
