//! Hedged reads: when a node stalls, its parts of a read are also sent to other replicas.
//!
//! The parts of a read are about equally large, so the finished parts show how long a part should
//! take, and which nodes are healthy. A heavy query is slow in all its parts, and so is not sent
//! twice. A part that takes far longer than the others is *late*. The shards of the late parts are
//! planned again, at the same consistency level, without the nodes that have finished nothing.
//! These new parts are the *substitutes*. The late parts or the substitutes are used, whichever set
//! finishes first.
//!
//! With few shards, or in a read of one part, several nodes may have finished nothing, and the read
//! may need one of them. They are then probed at once, to find out which is the slow one.
//!
//! A node may also stall after it has finished a part, so the nodes are probed periodically while a
//! read lasts. A primary that responds to probes may still be waiting for its disk or the bucket.
//! It is replaced when its part is *very* late.
//!
//! Invariant: the result has all late parts or all their substitutes, never some of both. So no
//! series is counted twice.

use crate::cluster::retry_budget::RetryBudget;
use crate::rpc::ReadError;
use m3_cluster::topology::ReadPart;
use m3_io::{Either, race, time};
use m3_metric::ShardSet;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

/// No part is late sooner than this.
const PATIENCE_MIN: Duration = Duration::from_millis(100);
/// A part is late when it has taken this many times as long as the last part that finished.
const LATE_FACTOR: u32 = 3;
/// A part is very late after this many times the duration that made it late.
const VERY_LATE_FACTOR: u32 = 10;
/// The time between two probes of a node, and the time that it has to respond.
const PROBE_EVERY: Duration = Duration::from_millis(150);
/// A node is slower than another only if it responds to a probe at least this much later.
const PROBE_LAG_MIN: Duration = Duration::from_millis(20);

/// Nodes by their ids.
pub(crate) type Nodes = BTreeSet<Arc<str>>;

/// The outcomes of hedged reads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HedgeCounts {
    /// The substitutes finished first.
    pub won: u64,
    /// The original parts finished first.
    pub lost: u64,
}

/// A read whose parts other replicas can serve as well.
pub(crate) trait Hedged {
    type Response;

    /// Reads one set of shards from the replicas that `part` names. `is_substitute` says that this
    /// is a hedge, which repeats a slow read on other replicas.
    async fn read_part(
        &self,
        part: ReadPart,
        is_substitute: bool,
    ) -> Result<Self::Response, ReadError>;

    /// Waits until all cores of a node have responded.
    async fn probe(&self, node: &Arc<str>);

    /// Plans the shards of the `late` parts again, without the `slow` nodes. `None` if the read
    /// cannot do without them.
    fn substitutes(&self, late: &[ReadPart], slow: &Nodes) -> Option<Vec<ReadPart>>;

    /// Records that a hedged read on other replicas finished before the `slow` nodes did, so that
    /// later reads avoid those nodes.
    fn note_slow(&self, slow: &Nodes);

    /// Whether the read is known to be quick. A slow replica can then be hedged without waiting to
    /// see how long another replica takes.
    fn is_small(&self) -> bool {
        false
    }
}

/// Results, each at the index of its part.
pub(crate) struct PartResults<T> {
    pub parts: Vec<ReadPart>,
    pub responses: Vec<T>,
}

/// One core's counters and budget for hedged reads.
#[derive(Debug, Default)]
pub(crate) struct Hedges {
    counts: Cell<HedgeCounts>,
    /// Limits the hedges that turn out to be needless, because the original parts finish first.
    /// While it is used up, a read is hedged only after its `patience_max`.
    budget: RetryBudget<10, 20>,
}

/// A decision to hedge: the nodes to avoid, and the parts that replace the late parts.
struct Hedge {
    slow: Nodes,
    substitutes: Vec<ReadPart>,
}

impl Hedges {
    pub(crate) const fn counts(&self) -> HedgeCounts {
        self.counts.get()
    }

    /// Reads all `parts`, each a set of shards with the replicas that serve it. Parts that take far
    /// longer than the others are hedged: also read from other replicas. After `patience_max`, a
    /// part is hedged even if no other part has finished.
    pub(crate) async fn gather<H: Hedged>(
        &self,
        read: &H,
        parts: Vec<ReadPart>,
        patience_max: Duration,
    ) -> Result<PartResults<H::Response>, ReadError> {
        self.budget.note_request();
        let mut first = Flight::new(parts, |part| read.read_part(part, false));
        let Some(Hedge { slow, substitutes }) = self.watch(read, &mut first, patience_max).await?
        else {
            first.finish().await?;
            return Ok(first.finished());
        };

        let mut late = first.take_open();
        debug_assert!(late.is_open(), "substitutes take the place of at least one late part");
        let mut second = Flight::new(substitutes, |part| read.read_part(part, true));
        let is_won = match race(late.finish(), second.finish()).await {
            Either::Left(Ok(())) => false,
            Either::Right(Ok(())) => true,
            // Either the slow reads or their hedges have failed. Cancel the rest of that group. A
            // request that is first in a connection's queue, but is no longer polled, would block
            // all requests behind it.
            Either::Left(Err(why)) => {
                late.0.clear();
                second.finish().await.map(|()| true).map_err(|_| why)?
            }
            Either::Right(Err(_)) => {
                second.0.clear();
                late.finish().await.map(|()| false)?
            }
        };

        if is_won {
            read.note_slow(&slow);
        }
        self.note(is_won);
        first.0.extend(if is_won { second.0 } else { late.0 });
        Ok(first.finished())
    }

    /// Drives the running reads in `flight` until some are so slow that they should be repeated on
    /// other replicas, and returns the plan for that hedge. `None` if all reads have finished, or
    /// if no other replicas can serve them after `patience_max`.
    async fn watch<H: Hedged>(
        &self,
        read: &H,
        flight: &mut Flight<'_, H::Response>,
        patience_max: Duration,
    ) -> Result<Option<Hedge>, ReadError> {
        let begun = time::now();
        let known = read.is_small().then(|| self.patience(Duration::ZERO));
        let mut patience = known.unwrap_or(patience_max).min(patience_max);
        let mut was_late = false;
        let mut undecided = Nodes::new();

        while flight.is_open() {
            let late = flight.open_parts();
            let is_late = time::sleep_until(begun.plus(patience));
            let stalled = self.stalled(read, &late, std::mem::take(&mut undecided));

            let slow = match race(flight.next(), race(is_late, stalled)).await {
                Either::Left(finished) => {
                    finished?;
                    patience = self.patience(time::now().since(begun)).min(patience_max);
                    was_late = false;
                    continue;
                }
                Either::Right(Either::Right(stalled)) => stalled,
                Either::Right(Either::Left(())) if patience == patience_max => {
                    let slow = flight.suspects();
                    let substitutes = read.substitutes(&late, &slow);
                    return Ok(substitutes.map(|substitutes| Hedge { slow, substitutes }));
                }
                Either::Right(Either::Left(())) if was_late => {
                    patience = patience_max;
                    flight.suspects()
                }
                Either::Right(Either::Left(())) => {
                    patience = patience.saturating_mul(VERY_LATE_FACTOR).min(patience_max);
                    was_late = true;
                    undecided = flight.silent_nodes();
                    undecided.clone()
                }
            };

            if !slow.is_empty()
                && !self.budget.is_spent()
                && let Some(substitutes) = read.substitutes(&late, &slow)
            {
                return Ok(Some(Hedge { slow, substitutes }));
            }
        }

        Ok(None)
    }

    /// Probes the nodes of `parts` periodically, until some do not respond in time. Returns those
    /// nodes. It first compares the `undecided` nodes, which could not all be replaced.
    async fn stalled(&self, read: &impl Hedged, parts: &[ReadPart], undecided: Nodes) -> Nodes {
        if undecided.len() > 1 && !self.budget.is_spent() {
            let slower = time::timeout(PROBE_EVERY, slower_of(read, undecided)).await;
            if let Some(slower) = slower.ok().filter(|slower| !slower.is_empty()) {
                return slower;
            }
        }

        loop {
            time::sleep(PROBE_EVERY).await;
            if self.budget.is_spent() {
                continue;
            }

            let mut probes = probe_all(read, nodes_of(parts));
            if let Either::Right(()) = race(probes.finish(), time::sleep(PROBE_EVERY)).await {
                return probes.silent_nodes();
            }
        }
    }

    /// How long the reads of the other shards may take before they are hedged, if one read has
    /// finished after `took`.
    fn patience(&self, took: Duration) -> Duration {
        if self.budget.is_spent() {
            return Duration::MAX;
        }
        took.saturating_mul(LATE_FACTOR).max(PATIENCE_MIN)
    }

    fn note(&self, is_won: bool) {
        let mut counts = self.counts.get();
        if is_won {
            counts.won += 1;
        } else {
            counts.lost += 1;
            self.budget.spend();
        }
        self.counts.set(counts);
    }
}

fn probe_all(read: &impl Hedged, nodes: Nodes) -> Flight<'_, ()> {
    Flight::new(part_per_node(nodes), |part| async move {
        read.probe(&part.primary).await;
        Ok(())
    })
}

/// Probes `nodes`, and returns those that respond much later than the first.
async fn slower_of(read: &impl Hedged, nodes: Nodes) -> Nodes {
    let begun = time::now();
    let mut probes = probe_all(read, nodes);
    let _ = probes.next().await;

    let lag_max = time::now().since(begun).saturating_mul(LATE_FACTOR).max(PROBE_LAG_MIN);
    let _ = time::timeout(lag_max, probes.finish()).await;
    probes.silent_nodes()
}

/// The parts of a read that were started together. Dropping the flight cancels them.
struct Flight<'a, T>(Vec<PartInFlight<'a, T>>);

struct PartInFlight<'a, T> {
    part: ReadPart,
    work: Pin<Box<dyn Future<Output = Result<T, ReadError>> + 'a>>,
    result: Option<T>,
}

impl<'a, T> Flight<'a, T> {
    fn new<F>(parts: Vec<ReadPart>, read: impl Fn(ReadPart) -> F) -> Self
    where
        F: Future<Output = Result<T, ReadError>> + 'a,
    {
        let start = |part: ReadPart| PartInFlight {
            work: Box::pin(read(part.clone())),
            part,
            result: None,
        };
        Self(parts.into_iter().map(start).collect())
    }

    fn is_open(&self) -> bool {
        self.0.iter().any(|one| one.result.is_none())
    }

    fn open_parts(&self) -> Vec<ReadPart> {
        self.0.iter().filter(|one| one.result.is_none()).map(|one| one.part.clone()).collect()
    }

    fn take_open(&mut self) -> Self {
        Self(self.0.extract_if(.., |one| one.result.is_none()).collect())
    }

    /// The nodes that take part in an unfinished read, and in no finished one.
    fn silent_nodes(&self) -> Nodes {
        let nodes = |has_finished: bool| {
            let matching = self.0.iter().filter(|one| one.result.is_some() == has_finished);
            nodes_of(matching.map(|one| &one.part))
        };
        &nodes(false) - &nodes(true)
    }

    /// The nodes to avoid in a hedge: those that have finished none of their reads. If there are no
    /// such nodes, or if no read has finished at all, it returns the primary of each unfinished
    /// read, which is the replica that evaluates it and does most of the work.
    fn suspects(&self) -> Nodes {
        let silent = self.silent_nodes();
        let late = self.open_parts();
        if silent.is_empty() || late.len() == self.0.len() {
            return late.into_iter().map(|part| part.primary).collect();
        }
        silent
    }

    /// Waits until one more of the running reads finishes. After a failure, this must not be called
    /// again.
    async fn next(&mut self) -> Result<(), ReadError> {
        debug_assert!(self.is_open(), "only a flight with an open part is waited for");
        poll_fn(|context| {
            for one in self.0.iter_mut().filter(|one| one.result.is_none()) {
                if let Poll::Ready(result) = one.work.as_mut().poll(context) {
                    return Poll::Ready(result.map(|result| one.result = Some(result)));
                }
            }
            Poll::Pending
        })
        .await
    }

    async fn finish(&mut self) -> Result<(), ReadError> {
        while self.is_open() {
            self.next().await?;
        }
        Ok(())
    }

    fn finished(self) -> PartResults<T> {
        let finished =
            |one: PartInFlight<'_, T>| (one.part, one.result.expect("all parts have finished"));
        let (parts, responses) = self.0.into_iter().map(finished).unzip();
        PartResults { parts, responses }
    }
}

/// Reads all parts concurrently, without a hedge.
pub(crate) async fn read_all<T, F: Future<Output = Result<T, ReadError>>>(
    parts: Vec<ReadPart>,
    read: impl Fn(ReadPart) -> F,
) -> Result<PartResults<T>, ReadError> {
    let mut flight = Flight::new(parts, read);
    flight.finish().await?;
    Ok(flight.finished())
}

/// All nodes that `parts` involve: the replicas that evaluate them (`primary`), and those that are
/// consulted for the quorum (`second`).
pub(crate) fn nodes_of<'a>(parts: impl IntoIterator<Item = &'a ReadPart>) -> Nodes {
    parts.into_iter().flat_map(|part| part.second.iter().chain([&part.primary])).cloned().collect()
}

/// One placeholder part without shards for each node, to send a request to each through the same
/// code as a read.
pub(crate) fn part_per_node(nodes: Nodes) -> Vec<ReadPart> {
    let shards = Arc::new(ShardSet::new(1));
    let single = |primary| ReadPart { primary, second: Vec::new(), shards: Arc::clone(&shards) };
    nodes.into_iter().map(single).collect()
}

#[cfg(test)]
mod tests;
