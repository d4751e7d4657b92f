//! Write forwarding: sends stored samples to remote write targets, with storage as the queue
//! (decision 0045).
//!
//! Time is divided into windows, as in [`crate::downsample`]. Each target has its own leader node
//! and its own progress. The [`leader`] first has the replicas send the late samples that they have
//! noted, and then the next windows. The cores that read the samples encode them as a [`batch`] of
//! requests, and [`send`] those to the [`target`]. If the target throttles a tenant, that tenant's
//! samples are [`deferred`] to a [`backlog`], which is sent in parallel with the windows.
//!
//! Invariant: the progress advances, and notes of late samples are dropped, only when the target
//! has responded to every request for those samples, and all deferred samples are in a backlog on
//! disk.

mod backlog;
mod batch;
mod deferred;
mod leader;
mod probe;
mod send;
mod shadow;
mod target;

pub use backlog::BACKLOGS_AT_ONCE;
pub(crate) use backlog::change_backlogs;
pub use batch::Encoding;
pub use send::{DELTAS, NAMELESS};
pub use target::{
    ForwardSettings, ForwardTarget, Receiver, SendError, Sending, Shadow, ShadowHash,
    TargetSettings, TargetStats,
};

use crate::downsample::WindowEvaluator;
use crate::fetch::Fetcher;
use crate::jobs::{Job, Schedule, WindowStatuses};
use crate::message::forward::ForwardMessage;
use crate::message::windows::WindowsError;
use crate::rpc::{RpcError, WindowStatus};
use backlog::BacklogQueue;
use batch::Batch;
use deferred::Deferred;
use m3_dbnode::downsample::Progress;
use m3_dbnode::error::FetchError;
use m3_dbnode::forward::{TargetId, target_id};
use m3_dbnode::request::{CoreRequest, ForwardSamples, NotForwarded};
use m3_io::time::{self, Monotonic};
use m3_io::{Either, Gone, boxed, race};
use m3_metric::{ShardSet, Span, Timestamp};
use probe::ProbeError;
use send::Sender;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The default for the most concurrent requests from one core to one target.
const REQUESTS_AT_ONCE: usize = 8;
/// If the requests for a time range take too much memory, the range is split into this many parts.
const PARTS_OF_A_RANGE: i64 = 4;
/// How often a core checks whether the leader still waits.
const CANCEL_CHECKED_EVERY: Duration = Duration::from_secs(1);

/// One core's part in write forwarding.
pub struct Forwarder {
    fetcher: Rc<Fetcher>,
    windows: Rc<WindowEvaluator>,
    targets: OnceCell<Vec<Rc<Target>>>,
    interval: Cell<Span>,
}

/// A target, on one core.
pub struct Target {
    pub id: TargetId,
    sender: Rc<Sender>,
    /// On core 0: the status of the target's windows, keyed by the forwarding interval.
    statuses: WindowStatuses,
    /// On core 0: how many windows the next job may have.
    windows_at_once: Cell<i64>,
    /// On core 0: the progress that was recorded on disk when the node started.
    recorded: Cell<Option<Progress>>,
    /// On core 0: nodes that could not send while others could, and since when they are left out.
    avoided: RefCell<Option<(BTreeSet<Arc<str>>, Monotonic)>>,
    /// On core 0: the backlogs, as this node knows them while it leads.
    backlogs: BacklogQueue,
}

impl Target {
    #[must_use]
    pub fn name(&self) -> &str {
        &self.sender.settings.name
    }

    /// Whether the target has no configured name, so that its id changes when its settings do. Such
    /// a target takes over the progress of a target that has disappeared from the configuration.
    #[must_use]
    pub fn is_unnamed(&self) -> bool {
        self.sender.settings.is_unnamed
    }

    /// Sets how far samples have been forwarded to this target, as recorded on disk. Called on core
    /// 0, before forwarding starts.
    pub fn start_from(&self, recorded: Progress) {
        self.recorded.set(Some(recorded));
    }

    /// Records the failure of a job for the status. A missing majority is recorded as this node's
    /// error and not as the target's, since this node may be the only one that is cut off.
    fn note_failure(&self, error: &WindowsError) {
        match error {
            WindowsError::NoMajority { .. } => self.sender.set_node_error(error.to_string()),
            _ => self.sender.set_last_error(error.to_string()),
        }
    }
}

impl Forwarder {
    pub(crate) const fn new(fetcher: Rc<Fetcher>, windows: Rc<WindowEvaluator>) -> Self {
        Self { fetcher, windows, targets: OnceCell::new(), interval: Cell::new(Span(1)) }
    }

    /// Sets the targets, once and before the first write. `clients` has one for each of them.
    #[boxed]
    pub async fn set_targets(
        &self,
        settings: &ForwardSettings,
        clients: Vec<Rc<dyn ForwardTarget>>,
        encoding: Encoding,
    ) {
        self.interval.set(Span::from_ms((settings.interval.as_millis() as i64).max(1)));
        let concurrency = match settings.concurrency_max {
            0 => REQUESTS_AT_ONCE,
            most => (most / self.fetcher.port.peers().len()).max(1),
        };

        let target = |(own, client): (&TargetSettings, _)| {
            let sender = Sender::new(own.clone(), client, encoding, settings.backoff, concurrency);
            Rc::new(Target {
                id: target_id(&own.key),
                sender: Rc::new(sender),
                statuses: self.windows.statuses.with_same_standing(),
                windows_at_once: Cell::new(1),
                recorded: Cell::new(None),
                avoided: RefCell::new(None),
                backlogs: BacklogQueue::new(),
            })
        };

        let all = || settings.targets.iter().zip(clients).map(target).collect();
        let ids: Vec<_> = self.targets.get_or_init(all).iter().map(|target| target.id).collect();
        let unnamed = self.targets().iter().filter(|target| target.is_unnamed());
        let heirs: Vec<_> = unnamed.map(|target| target.id).collect();
        self.fetcher.node.windows.set_targets(&ids, &heirs, self.interval()).await;
    }

    /// The targets, in the order of the configuration.
    #[must_use]
    pub fn targets(&self) -> &[Rc<Target>] {
        self.targets.get().map(Vec::as_slice).unwrap_or_default()
    }

    /// The length of the time windows in which samples are forwarded. It is also how long a window
    /// waits for samples after its end.
    #[must_use]
    pub const fn interval(&self) -> Span {
        self.interval.get()
    }

    /// What this core knows of each target.
    #[must_use]
    pub fn stats(&self) -> Vec<TargetStats> {
        let stats = |target: &Rc<Target>| TargetStats {
            forwarded_until_ns: self.progress(target).map(|progress| progress.until_ns),
            backlogs: self.fetcher.node.windows.backlogs(target.id),
            ..target.sender.stats()
        };
        self.targets().iter().map(stats).collect()
    }

    /// Up to which time samples have been forwarded to `target`, as far as core 0 has heard.
    #[must_use]
    pub fn progress(&self, target: &Target) -> Option<Progress> {
        target.statuses.progress(self.interval()).or(target.recorded.get())
    }

    /// Has all cores close the forwarding windows that end by `until_ns`. Samples that arrive for
    /// those times afterwards are late, and are forwarded separately.
    #[boxed]
    pub async fn close(&self, until_ns: i64) -> Result<(), Gone> {
        let message = |back| ForwardMessage::Close(until_ns, back).into();
        self.fetcher.port.call_all(message).await.map(drop)
    }

    /// Records for every target that all cores have closed the forwarding windows up to
    /// `closed_ns`, and that those up to `due_ns` are due to be sent. See
    /// [`WindowStatuses::set_closed`].
    pub fn set_closed(&self, closed_ns: i64, due_ns: i64) {
        for target in self.targets() {
            if let Some(progress) = self.progress(target) {
                target.statuses.set_closed(self.interval(), closed_ns, due_ns, progress);
            }
        }
    }

    /// Asks the other nodes how far they have forwarded to each target, and takes over their
    /// progress. On core 0.
    pub(crate) async fn poll_all(&self) {
        for target in self.targets() {
            let _ = self.schedule(target).poll().await;
        }
    }

    fn schedule<'a>(&'a self, target: &'a Target) -> Schedule<'a> {
        let fetcher = &*self.fetcher;
        let statuses = &target.statuses;
        Schedule { fetcher, statuses, resolution: self.interval(), job: Job::Forward(target.id) }
    }

    fn target(&self, id: TargetId) -> Option<&Target> {
        self.targets().iter().map(Rc::as_ref).find(|target| target.id == id)
    }

    pub(crate) fn status(&self, id: TargetId) -> Option<WindowStatus> {
        self.schedule(self.target(id)?).status()
    }

    /// Handles a message of another core.
    pub(crate) async fn handle(&self, message: ForwardMessage) {
        let windows = &self.fetcher.node.windows;
        match message {
            ForwardMessage::Close(until_ns, back) => {
                windows.close_for_targets(until_ns);
                self.wait_for_journal().await;
                back.send(());
            }
            ForwardMessage::Send(pending) => {
                let sent = Box::pin(self.send_samples(&pending)).await;
                pending.reply.send(sent);
            }
            ForwardMessage::Late(request, back) => {
                let sets = windows.handle_late_samples(request).await;
                self.wait_for_journal().await;
                back.send(sets);
            }
            ForwardMessage::Probe(target, back) => {
                back.send(Box::pin(self.probe(target)).await.map_err(RpcError::handler));
            }
            ForwardMessage::Backlogs(request, back) => {
                back.send(windows.change_backlogs(request).await);
            }
        }
    }

    /// Waits until every stored write is in this core's journal, the list of recent batches. A
    /// quorum read compares only the replicas' journals to find missing samples. So the journal
    /// must cover every sample that was stored before its forwarding window was closed, or before
    /// it was recorded as late.
    async fn wait_for_journal(&self) {
        if let Some(cluster) = self.fetcher.cluster.get() {
            cluster.journal.wait_for_stored().await;
        }
    }

    /// Waits until this core should stop sending, and returns why: the leader no longer waits for
    /// the result, or another replica can reach the target and should send instead.
    async fn give_up(&self, target: &Target, pending: &CoreRequest<ForwardSamples>) -> FetchError {
        let canceled = async {
            while !pending.reply.is_abandoned() {
                time::sleep(CANCEL_CHECKED_EVERY).await;
            }
        };
        match race(canceled, self.fails_alone(target)).await {
            Either::Left(()) => FetchError::Canceled,
            Either::Right(error) => FetchError::Limit(error.to_string()),
        }
    }

    /// Forwards to a remote write target the samples of this core's series that the request
    /// selects. The request comes from the node that leads forwarding to that target.
    async fn send_samples(
        &self,
        pending: &CoreRequest<ForwardSamples>,
    ) -> Result<NotForwarded, FetchError> {
        let mut left = NotForwarded::default();
        for part in self.fetcher.node.windows.parts_for_target(&pending.request).await {
            self.send_part(pending, part.as_deref(), &mut left).await?;
        }
        Ok(left)
    }

    /// Sends the samples of some series, the earliest first.
    async fn send_part(
        &self,
        pending: &CoreRequest<ForwardSamples>,
        part: Option<&ShardSet>,
        left: &mut NotForwarded,
    ) -> Result<(), FetchError> {
        let request = &pending.request;
        let node = &self.fetcher.node;
        let interval_ns = self.interval().0;
        let unknown = || FetchError::Limit(ProbeError::UnknownTarget.to_string());
        let target = self.target(request.target).ok_or_else(unknown)?;
        let sender = &target.sender;
        let (mut from_ns, last_ns) = request.read.reach.range_ns;
        let mut span_ns = last_ns.saturating_sub(from_ns).saturating_add(1);

        while from_ns <= last_ns && from_ns < i64::MAX {
            let range_ns = (from_ns, last_ns.min(from_ns.saturating_add(span_ns - 1)));
            // Tell the target the start of the samples' time window, which it needs to keep
            // forwarded samples from undoing a deletion. Late samples have no window. A backlog
            // (samples postponed because their tenant was throttled) has one, since it has all
            // samples of its time span.
            let has_windows = request.omits_late || request.is_backlog;
            let window_ms = has_windows.then(|| Timestamp(from_ns).to_ms());
            let deferred = request.deferred.as_ref().map(|of| Rc::new(Deferred::new(of, range_ns)));
            let shadow = sender.settings.shadow;
            let new = || Batch::new(sender.encoding, shadow, window_ms, deferred.clone());
            let read =
                node.windows.read_for_target(pending, part, (range_ns, span_ns > interval_ns), new);
            let Some((batch, omissions)) = read.await? else {
                span_ns = (span_ns / PARTS_OF_A_RANGE / interval_ns).max(1) * interval_ns;
                continue;
            };

            let mut chains = batch.finish();
            if request.is_backlog {
                // Send a backlog's requests one after the other. The target throttles their tenant,
                // so concurrent requests would only compete for its rate limit.
                chains = vec![chains.into_iter().flatten().collect()];
            }

            let early_ns = request.not_before_ns.saturating_sub(node.now_ns()).min(interval_ns);
            if early_ns > 0 && !chains.is_empty() {
                time::sleep(Duration::from_nanos(early_ns.unsigned_abs())).await;
            }

            sender.send_all(chains, deferred.clone(), self.give_up(target, pending)).await?;
            left.omissions += omissions;
            left.deferred.extend(deferred.iter().flat_map(|of| of.spans(self.interval())));
            from_ns = range_ns.1.saturating_add(1);
        }

        Ok(())
    }
}
