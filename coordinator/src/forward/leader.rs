//! The leader's job for one target: the late samples that all nodes have noted, and then the next
//! windows. So a series that is written in order of time also reaches the target in order.

use super::probe::PROBE_AFTER;
use super::{Forwarder, Target};
use crate::fan_out::ToOwner;
use crate::jobs::LeaderTurn;
use crate::message::Message;
use crate::message::forward::ForwardMessage;
use crate::message::windows::WindowsError;
use crate::read::Sharded;
use crate::rpc::{self, Rpc, RpcError};
use m3_dbnode::catalog::Source;
use m3_dbnode::forward::{BacklogRequest, LateNotes, SampleSet};
use m3_dbnode::read_range::whole_milliseconds;
use m3_dbnode::request::{CoreRequest, ForwardSamples, LateSamplesRequest, NotForwarded, ReadRaw};
use m3_io::{boxed, spawn_join, time};
use m3_metric::{ShardSet, Span};
use m3_peer::To;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// How long the nodes may take for the shards that are sent at once.
const SEND_WITHIN: Duration = Duration::from_secs(3600);
/// How long a node may take to respond about its late samples. It keeps them for the next job.
const LATE_WITHIN: Duration = Duration::from_secs(10);
/// During a long backlog of late samples, the notes of those that are sent are dropped this often.
const DROP_EVERY: Duration = Duration::from_secs(5);
/// The longest time span of the windows of one job.
pub(super) const SPAN_AT_ONCE: Span = Span::from_s(3600);
/// A faster job doubles the windows of the next one, and one that takes thrice as long halves them.
/// After a crash, a job is sent again.
pub(super) const JOB_TIME: Duration = Duration::from_secs(5);
/// How long a node is left out that could not send while others could, unless a job fails.
const AVOID_FOR: Duration = Duration::from_secs(240);

type NodeError = (Arc<str>, RpcError);

impl ToOwner for ForwardSamples {
    fn into_message(request: CoreRequest<Self>) -> Message {
        ForwardMessage::Send(request).into()
    }
}

impl Sharded for ForwardSamples {
    fn set_shards(&mut self, shards: Arc<ShardSet>) {
        if !shards.is_all() && self.samples.every.is_none() {
            let series = self.samples.series.iter().filter(|(hash, _)| shards.contains_hash(*hash));
            self.samples = Arc::new(SampleSet { every: None, series: series.copied().collect() });
        }
        self.read.shards = Some(shards);
    }

    /// A target gets all series, whatever queries may read.
    fn set_series_max(&mut self, _: u64) {}

    fn to_raw(&self) -> ReadRaw {
        self.read.clone()
    }
}

impl Forwarder {
    /// Has the next windows of a target sent, if some are due and this node leads. Returns whether
    /// it did. A node that has no shards only learns the progress. On core 0.
    #[boxed]
    pub async fn forward_next(
        &self,
        target: &Target,
        has_shards: bool,
    ) -> Result<bool, WindowsError> {
        let forwarded = self.lead(target, has_shards).await;
        forwarded.inspect_err(|why| target.note_failure(why))
    }

    async fn lead(&self, target: &Target, has_shards: bool) -> Result<bool, WindowsError> {
        let schedule = self.schedule(target);
        let Some(poll) = schedule.poll_if_due().await? else { return Ok(false) };
        if !has_shards && poll.nodes.len() == 1 {
            return Err(WindowsError::NoForwarder);
        }
        if !has_shards || poll.leader() != *poll.me {
            return Ok(false);
        }
        let Some(mut turn) = LeaderTurn::claim(schedule).await? else { return Ok(false) };
        let from_ns = turn.poll.progress().until_ns;
        let due_ns = turn.poll.own().due_ns;
        if from_ns >= due_ns {
            return Ok(false);
        }

        target.avoided.borrow_mut().take_if(|(_, at)| time::now().since(*at) >= AVOID_FOR);
        turn.failed.extend(target.avoided.borrow().iter().flat_map(|(nodes, _)| nodes).cloned());
        let avoided = turn.failed.len();

        let begun = time::now();
        let mut job = Job { forwarder: self, target, turn, number: self.fetcher.node.now_ns() };
        let sent = job.run(from_ns, due_ns).await;
        target.statuses.note_job(self.interval(), sent.as_ref().ok().copied());

        match sent {
            Err(_) => {
                target.windows_at_once.set(1);
                target.avoided.take();
            }
            // Otherwise every job would wait as long for a node that cannot reach the target.
            Ok(_) if job.turn.failed.len() > avoided && time::now().since(begun) >= PROBE_AFTER => {
                target.avoided.replace(Some((job.turn.failed.clone(), time::now())));
            }
            Ok(_) => {}
        }

        job.call_nodes(sent?, true).await?;
        job.call_backlogs(BacklogRequest::default()).await?;
        Ok(true)
    }
}

pub(super) struct Job<'a> {
    pub forwarder: &'a Forwarder,
    pub target: &'a Target,
    pub turn: LeaderTurn<'a>,
    /// Tells this job's requests about late samples from those of another leader.
    pub number: i64,
}

impl Job<'_> {
    /// Sends the late samples before `from_ns`, and the first windows from there to `due_ns`.
    /// Returns the end of the last one.
    async fn run(&mut self, from_ns: i64, due_ns: i64) -> Result<i64, WindowsError> {
        let node = &self.forwarder.fetcher.node;
        let interval_ns = self.forwarder.interval().0;
        let kept_ns = node.kept_from(node.catalog().unaggregated().id);
        let first_ns = from_ns.max(kept_ns);
        let windows = self.target.windows_at_once.get();
        let end_ns = first_ns - first_ns.rem_euclid(interval_ns) + windows * interval_ns;
        let until_ns = end_ns.min(due_ns);
        debug_assert!(from_ns < until_ns, "a job moves the progress forward");
        self.turn.check_majority(until_ns)?;
        self.send_late(from_ns, false).await?;

        // Sites that forward to each other read a window at about the same time. If one sent it at
        // once, the other would read those samples too, and send them back.
        let not_before_ns = until_ns + interval_ns + interval_ns / 4;
        let begun = time::now();
        let every = (first_ns < until_ns).then_some((first_ns, until_ns - 1));
        let omissions =
            self.send(SampleSet { every, series: Vec::new() }, Some(not_before_ns)).await?;
        let windows = match time::now().since(begun) {
            took if took > 3 * JOB_TIME => windows / 2,
            took if took < JOB_TIME && until_ns < due_ns => windows * 2,
            _ => windows,
        };

        self.target.windows_at_once.set(windows.min(SPAN_AT_ONCE.0 / interval_ns).max(1));
        if omissions > 0 {
            // Before progress moves: the node that left them out may be the only one with a note.
            self.call_nodes(until_ns, true).await?;
            self.send_late(until_ns, true).await?;
        }

        if from_ns < kept_ns {
            let name = self.target.name();
            tracing::warn!(name, "samples have expired before they could be forwarded");
        }
        Ok(until_ns)
    }

    /// Sends the late samples before `end_ns`, the earliest first. With `needs_all`, fails unless
    /// it gets the notes of all nodes that may have sent the windows until then.
    async fn send_late(&mut self, end_ns: i64, needs_all: bool) -> Result<(), WindowsError> {
        let (sets, mut silent) = self.call_nodes(end_ns, false).await?;
        silent.retain(|(node, _)| needs_all && self.turn.poll.may_read(node, end_ns));
        if let Some((node, error)) = silent.pop() {
            return Err(WindowsError::NodeFailed { node, why: error.to_string() });
        }

        let notes = LateNotes::union(sets);
        let mut dropped_at = time::now();
        for set in notes.sets_before(end_ns) {
            let Some((_, last_ns)) = set.range_ns() else { continue };
            self.send(set, None).await?;
            if time::now().since(dropped_at) >= DROP_EVERY {
                self.call_nodes(last_ns + 1, true).await?;
                dropped_at = time::now();
            }
        }

        Ok(())
    }

    /// Sends the nodes that were polled a request about their late samples. Returns their sets, and
    /// the nodes that have failed.
    async fn call_nodes(
        &self,
        end_ns: i64,
        are_sent: bool,
    ) -> Result<(Vec<SampleSet>, Vec<NodeError>), WindowsError> {
        let request =
            LateSamplesRequest { target: self.target.id, job: self.number, end_ns, are_sent };
        let fetcher = &self.forwarder.fetcher;
        let pending = self.call_others(&request);

        let own = fetcher.port.call_all(|back| ForwardMessage::Late(request, back).into()).await?;
        let mut sets = Vec::from_iter(own.into_iter().flatten());
        let mut failed = Vec::new();
        for response in pending {
            match response.await {
                Ok(late) => sets.extend(late.sets),
                Err(failure) => failed.push(failure),
            }
        }

        Ok((sets, failed))
    }

    /// Starts a request to each other node that was polled.
    pub(super) fn call_others<R: Rpc + Clone>(
        &self,
        request: &R,
    ) -> Vec<impl Future<Output = Result<R::Response, NodeError>> + use<R>> {
        let poll = &self.turn.poll;
        let others = poll.nodes.iter().filter(|(id, one)| **id != poll.me && !one.is_hung());
        let call = |(node, _)| {
            let links = Rc::clone(&self.forwarder.fetcher.cluster.get()?.links);
            let node: Arc<str> = Arc::clone(node);
            let request = request.clone();
            Some(spawn_join(async move {
                let response = rpc::call(&links, To::node(&node), request, LATE_WITHIN).await;
                response.map_err(|error| (node, error))
            }))
        };
        others.filter_map(call).collect()
    }

    /// Sends some samples, or adds them to backlogs. Windows have a time before which they are not
    /// sent, and may lack late samples: returns of how many series.
    async fn send(
        &mut self,
        samples: SampleSet,
        windows_at_ns: Option<i64>,
    ) -> Result<u64, WindowsError> {
        let Some(mut request) = self.request_for(samples) else { return Ok(0) };
        request.not_before_ns = windows_at_ns.unwrap_or(i64::MIN);
        request.omits_late = windows_at_ns.is_some();
        request.deferred = Some(self.target.backlogs.tenants());

        let NotForwarded { omissions, deferred } = self.send_shards(&request).await?;
        self.defer(deferred).await?;
        Ok(omissions)
    }

    /// A request that sends all of `samples` at once; `None` if there are none.
    pub(super) fn request_for(&self, samples: SampleSet) -> Option<ForwardSamples> {
        let namespace = self.forwarder.fetcher.node.catalog().unaggregated().id;
        let source = Source { namespace, resolution_ms: 0, holds_all: false, from_ms: i64::MIN };
        let read = ReadRaw {
            sources: vec![source],
            matchers: self.target.sender.settings.matchers.clone(),
            reach: whole_milliseconds(samples.range_ns()?).into(),
            has_details: false,
            shards: None,
        };

        Some(ForwardSamples {
            target: self.target.id,
            read,
            samples: Arc::new(samples),
            not_before_ns: i64::MIN,
            omits_late: false,
            deferred: None,
            is_backlog: false,
        })
    }

    /// Has one replica of each shard send its part of a request.
    pub(super) async fn send_shards(
        &mut self,
        request: &ForwardSamples,
    ) -> Result<NotForwarded, WindowsError> {
        let range_ns = request.read.reach.range_ns;
        let mut shards = self.turn.all_shards()?;
        if request.samples.every.is_none() {
            shards = ShardSet::new(shards.of());
            request.samples.series.iter().for_each(|(hash, _)| shards.insert(hash % shards.of()));
        }

        let mut left = NotForwarded::default();
        for slice in self.turn.slices(&shards, range_ns, 0) {
            let parts = self.turn.read(request, &slice, (range_ns.1 + 1, SEND_WITHIN)).await?;
            for of_core in parts.into_iter().flat_map(|(_, cores)| cores) {
                left.omissions += of_core.omissions;
                left.deferred.extend(of_core.deferred);
            }
            left.deferred.sort_unstable();
            left.deferred.dedup();
        }

        Ok(left)
    }
}
