//! What core 0 knows of the windows of each job, and how it gets the same from the other nodes.

use super::Job;
use super::poll::Poll;
use crate::cluster::Cluster;
use crate::fetch::Fetcher;
use crate::message::windows::WindowsError;
use crate::rpc::WindowStatus;
use m3_dbnode::downsample::Progress;
use m3_io::time::{self, Monotonic};
use m3_io::{Semaphore, boxed, join_all};
use m3_metric::Span;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// A node that takes longer to close windows has a disk or a core that hangs. Its links stay up, so
/// it tells the others by its rank.
const CLOSE_WITHIN: Duration = Duration::from_secs(6);
const HUNG_RANK: u32 = u32::MAX - 1;
/// How often a leader that waits for other nodes checks whether they hang.
const HUNG_CHECKED_EVERY: Duration = Duration::from_secs(2);
/// What a failed job adds to a rank: more than any standing does, so a failing leader hands over.
const RANK_PER_FAILURE: u32 = 4;

/// A node's place in the leader election, and with that its rank while no job has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u32)]
pub enum Standing {
    /// Elected by the storage nodes, or by the first shard set of aggregators.
    Leader = 0,
    /// Elected by another shard set.
    SetLeader = 1,
    Follower = 2,
    /// It has resigned, and not been elected since.
    Resigned = 3,
    Stopping = u32::MAX,
}

/// What a node knows of windows, for operators.
#[derive(Clone, Debug, Default)]
pub struct WindowStats {
    /// The node's rank at the finest resolution.
    pub rank: u32,
    /// Whether the last poll has chosen this node.
    pub is_leader: bool,
    /// Whether the node's last job of some resolution has failed.
    pub is_failing: bool,
    /// The finest first.
    pub resolutions: Vec<ResolutionStats>,
}

/// How far the windows of one resolution are computed.
#[derive(Clone, Copy, Debug)]
pub struct ResolutionStats {
    pub resolution: Span,
    /// The end of the last window that is stored; `None` before the first.
    pub flushed_ns: Option<i64>,
    /// The time span of the windows that are due and not computed.
    pub behind: Span,
}

/// This node's status for each resolution.
pub struct WindowStatuses {
    /// The ranks in these count only failures.
    levels: RefCell<BTreeMap<Span, WindowStatus>>,
    /// How often the node has failed in a row to store recomputed rollups. New windows may have
    /// none, so a job that computes them does not show that the node can.
    failed_recomputations: Cell<u32>,
    /// When the node last found all its windows closed in time.
    closed_at: Cell<Option<Monotonic>>,
    /// The ends of the last windows that etcd knows of.
    flush_times: RefCell<BTreeMap<Span, i64>>,
    standing: Rc<Cell<Standing>>,
    is_leader: Cell<bool>,
    /// Admits one job at a time: a running sum continues from what the last one has stored.
    pub(crate) turn: Semaphore,
    /// Backoff level: each failed job halves what is read at once, and successes slowly undo it.
    pub(crate) backoff: Cell<u32>,
}

impl Default for WindowStatuses {
    fn default() -> Self {
        let standing = Rc::new(Cell::new(Standing::Follower));
        let turn = Semaphore::new(1);
        Self {
            levels: RefCell::default(),
            failed_recomputations: Cell::default(),
            closed_at: Cell::default(),
            flush_times: RefCell::default(),
            standing,
            is_leader: Default::default(),
            turn,
            backoff: Cell::default(),
        }
    }
}

impl WindowStatuses {
    /// New statuses with a turn of their own, whose standing follows this one's.
    pub(crate) fn with_same_standing(&self) -> Self {
        Self { standing: Rc::clone(&self.standing), ..Self::default() }
    }

    /// Notes that all cores have closed windows until `closed_ns`, and that those until `due_ns`
    /// are due. `recorded` is the progress that the disk has. Called at least every second.
    pub fn set_closed(&self, resolution: Span, closed_ns: i64, due_ns: i64, recorded: Progress) {
        let mut levels = self.levels.borrow_mut();
        let own = levels.entry(resolution).or_insert_with(|| WindowStatus::new(recorded));
        own.closed_ns = closed_ns;
        own.due_ns = due_ns;
        self.closed_at.set(Some(time::now()));
    }

    /// Forgets all resolutions but these.
    pub fn keep(&self, resolutions: &BTreeSet<Span>) {
        self.levels.borrow_mut().retain(|resolution, _| resolutions.contains(resolution));
    }

    /// How far windows are computed, as far as this node has heard.
    #[must_use]
    pub fn progress(&self, resolution: Span) -> Option<Progress> {
        self.levels.borrow().get(&resolution).map(|own| own.progress)
    }

    /// Sets the flush times from etcd, which count like the progress of one more node.
    pub fn set_flush_times(&self, times: BTreeMap<Span, i64>) {
        self.flush_times.replace(times);
    }

    #[must_use]
    pub fn standing(&self) -> Standing {
        self.standing.get()
    }

    /// Has no effect once the node is stopping.
    pub fn set_standing(&self, standing: Standing) {
        if self.standing() != Standing::Stopping {
            self.standing.set(standing);
        }
    }

    /// Gives a new leader another try. Otherwise only a job that succeeds clears its failures.
    pub fn clear_failures(&self) {
        self.levels.borrow_mut().values_mut().for_each(|own| own.rank = 0);
        self.failed_recomputations.set(0);
    }

    /// Waits for the job that this node is running.
    #[boxed]
    pub async fn finish_job(&self) {
        drop(self.turn.acquire(1).await);
    }

    /// Notes that a job has computed new windows until `until_ns`, or has failed.
    pub(crate) fn note_job(&self, resolution: Span, until_ns: Option<i64>) {
        self.change(resolution, |own| match until_ns {
            Some(until_ns) => (own.progress, own.rank) = (Progress { until_ns, is_made: true }, 0),
            None => own.rank = own.rank.saturating_add(RANK_PER_FAILURE),
        });
    }

    /// Notes whether the node has stored the rollups that it has recomputed as the leader.
    pub(crate) fn note_recomputation(&self, is_stored: bool) {
        let failed = &self.failed_recomputations;
        failed.set(if is_stored { 0 } else { failed.get().saturating_add(1) });
    }

    pub(crate) fn change(&self, resolution: Span, change: impl FnOnce(&mut WindowStatus)) {
        if let Some(own) = self.levels.borrow_mut().get_mut(&resolution) {
            change(own);
        }
    }
}

impl WindowStatus {
    pub(crate) const fn is_hung(&self) -> bool {
        self.rank == HUNG_RANK
    }
}

impl WindowStatuses {
    /// The statistics of all resolutions. `status` is [`Schedule::status`] for one of them.
    pub(crate) fn stats(&self, status: impl Fn(Span) -> Option<WindowStatus>) -> WindowStats {
        let levels = self.levels.borrow();
        let all = || levels.keys().filter_map(|of| Some((*of, status(*of)?)));
        let stats = |(resolution, own): (Span, WindowStatus)| ResolutionStats {
            resolution,
            flushed_ns: own.progress.is_made.then_some(own.progress.until_ns),
            behind: Span(own.due_ns.saturating_sub(own.progress.until_ns).max(0)),
        };

        WindowStats {
            rank: all().next().map_or(self.standing() as u32, |(_, own)| own.rank),
            is_leader: self.is_leader.get() && !levels.is_empty(),
            is_failing: levels.values().any(|own| own.rank > 0)
                || self.failed_recomputations.get() > 0,
            resolutions: all().map(stats).collect(),
        }
    }
}

/// The windows of one job, which have one leader.
#[derive(Clone, Copy)]
pub(crate) struct Schedule<'a> {
    pub fetcher: &'a Fetcher,
    pub statuses: &'a WindowStatuses,
    /// The length of the windows.
    pub resolution: Span,
    pub job: Job,
}

impl Schedule<'_> {
    /// The status of this node; `None` if it has closed no such window.
    pub(crate) fn status(&self) -> Option<WindowStatus> {
        let mut own = self.statuses.levels.borrow().get(&self.resolution)?.clone();
        if matches!(self.job, Job::Downsample(_)) {
            own.rules = self.fetcher.node.catalog().downsampling.digest;
        }

        let failed = self.statuses.failed_recomputations.get();
        own.rank = own.rank.saturating_add(failed.saturating_mul(RANK_PER_FAILURE));
        own.rank = own.rank.saturating_add(self.statuses.standing() as u32);
        if self.statuses.closed_at.get().is_some_and(|at| time::now().since(at) > CLOSE_WITHIN) {
            own.rank = HUNG_RANK;
            own.is_busy = false;
        }
        if let Some(&until_ns) = self.statuses.flush_times.borrow().get(&self.resolution)
            && until_ns <= self.fetcher.node.now_ns()
            && (until_ns > own.progress.until_ns || !own.progress.is_made)
        {
            own.progress = Progress { until_ns, is_made: true };
        }

        own.best
            .take_if(|best| self.fetcher.cluster.get().is_some_and(|all| !all.is_up(&best.node)));
        Some(own)
    }

    /// Waits until one of the `nodes` reports that it hangs, and returns it.
    pub(super) async fn find_hung(&self, nodes: BTreeSet<Arc<str>>) -> Arc<str> {
        loop {
            time::sleep(HUNG_CHECKED_EVERY).await;
            let polled = self.poll().await.into_iter().flat_map(|poll| poll.nodes);
            let mut hung = polled.filter(|(_, node)| node.is_hung()).map(|(id, _)| id);
            if let Some(id) = hung.find(|id| nodes.contains(id)) {
                return id;
            }
        }
    }

    /// The poll, if it shows that windows are due.
    pub(crate) async fn poll_if_due(&self) -> Result<Option<Poll>, WindowsError> {
        let Some(own) = self.status() else { return Ok(None) };
        if own.is_settled(self.fetcher.node.now_ns()) {
            return Ok(None);
        }
        let poll = self.poll().await?;
        Ok((poll.progress().until_ns < own.due_ns).then_some(poll))
    }

    /// The status of each of the `nodes` that responds and has closed such a window.
    pub(crate) async fn statuses_of(
        &self,
        cluster: &Cluster,
        nodes: Vec<Arc<str>>,
    ) -> BTreeMap<Arc<str>, WindowStatus> {
        let call = async |node: Arc<str>| {
            let status = self.job.status_at(&cluster.links, &node).await;
            Some((node, status.ok()??))
        };
        join_all(nodes.into_iter().map(call)).await.into_iter().flatten().collect()
    }

    /// Gets the status of all nodes, and adopts their progress.
    pub(crate) async fn poll(&self) -> Result<Poll, WindowsError> {
        let resolution = self.resolution;
        let (me, mut nodes) = match self.fetcher.cluster.get() {
            Some(cluster) => {
                (Arc::clone(&cluster.me.id), self.statuses_of(cluster, cluster.others()).await)
            }
            None => Default::default(),
        };
        nodes.insert(Arc::clone(&me), self.status().ok_or(WindowsError::NothingClosed)?);

        let poll = Poll { me, resolution, now_ns: self.fetcher.node.now_ns(), nodes };
        self.statuses.is_leader.set(poll.leader() == *poll.me);
        self.statuses.change(resolution, |own| {
            own.progress = poll.progress();
            own.best = Some(poll.best());
        });
        Ok(poll)
    }
}
