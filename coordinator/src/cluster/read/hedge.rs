//! Hedged reads: a node that stalls does not hold up a read, whose parts also go to other replicas.
//!
//! The parts of a read are about equally large, so the finished ones show how long a part takes and
//! which nodes are healthy. A heavy query is slow in all its parts and is not sent twice. Parts
//! that take far longer than the others are *late*. Their shards are planned again, at the same
//! level, without the nodes that have finished nothing, and whichever side is complete first
//! counts. A node may also stall after it has finished a part. So while a read lasts, its nodes are
//! probed periodically. A primary that responds to probes may still wait for its disk or the
//! bucket: it is replaced when its part is *very* late.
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
/// A part is late when it has taken so many times as long as the last one that finished.
const LATE_FACTOR: u32 = 3;
/// A part is very late when it has taken so many times as long as makes it late.
const VERY_LATE_FACTOR: u32 = 10;
/// The time between two probes of a node, and the time that it has to respond.
const PROBE_EVERY: Duration = Duration::from_millis(150);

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

    /// Reads a part.
    async fn read_part(
        &self,
        part: ReadPart,
        is_substitute: bool,
    ) -> Result<Self::Response, ReadError>;

    /// Waits until all cores of a node have responded.
    async fn probe(&self, node: &Arc<str>);

    /// The parts that take the place of the `late` ones; `None` if the read needs a `slow` node.
    fn substitutes(&self, late: &[ReadPart], slow: &Nodes) -> Option<Vec<ReadPart>>;

    /// Notes that a hedge has won against these nodes.
    fn note_slow(&self, slow: &Nodes);

    /// Whether it is known to be quick, so that a part can be late before another has finished.
    fn is_small(&self) -> bool {
        false
    }
}

/// Results, each at the index of its part.
pub(crate) struct PartResults<T> {
    pub parts: Vec<ReadPart>,
    pub responses: Vec<T>,
}

/// What one core knows of its hedges.
#[derive(Debug, Default)]
pub(crate) struct Hedges {
    counts: Cell<HedgeCounts>,
    /// For hedges that lose. While it is spent, only the longest patience ends a wait.
    budget: RetryBudget<10, 20>,
}

/// The nodes that a hedge does without, and the parts that it reads.
struct Hedge {
    slow: Nodes,
    substitutes: Vec<ReadPart>,
}

impl Hedges {
    pub(crate) const fn counts(&self) -> HedgeCounts {
        self.counts.get()
    }

    /// Reads all parts, or their substitutes. After `patience_max` a part is late
    /// whatever the others have done.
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
            // The other parts of a failed flight are canceled. One that is first in the queue of a
            // link and is no longer polled would block all requests behind it.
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

    /// Waits until parts are late and returns their substitutes; `None` if there will be none.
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

        while flight.is_open() {
            let late = flight.open_parts();
            let is_late = time::sleep_until(begun.plus(patience));

            let slow = match race(flight.next(), race(is_late, self.stalled(read, &late))).await {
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
                    flight.silent_nodes()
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

    /// Probes the nodes of some parts until one of them does not respond in time.
    async fn stalled(&self, read: &impl Hedged, parts: &[ReadPart]) -> Nodes {
        loop {
            time::sleep(PROBE_EVERY).await;
            if self.budget.is_spent() {
                continue;
            }

            let mut probes = Flight::new(part_per_node(nodes_of(parts)), |part| async move {
                read.probe(&part.primary).await;
                Ok(())
            });
            if let Either::Right(()) = race(probes.finish(), time::sleep(PROBE_EVERY)).await {
                return probes.silent_nodes();
            }
        }
    }

    /// How long the other parts may take if one has finished after `took`.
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

/// Parts that were started together. Dropping one cancels it.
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

    /// The nodes that have contributed to no result so far.
    fn silent_nodes(&self) -> Nodes {
        let nodes = |has_finished: bool| {
            let matching = self.0.iter().filter(|one| one.result.is_some() == has_finished);
            nodes_of(matching.map(|one| &one.part))
        };
        &nodes(false) - &nodes(true)
    }

    /// The silent nodes. If that singles out nobody, the late primaries: they have most of the
    /// work.
    fn suspects(&self) -> Nodes {
        let silent = self.silent_nodes();
        let late = self.open_parts();
        if silent.is_empty() || late.len() == self.0.len() {
            return late.into_iter().map(|part| part.primary).collect();
        }
        silent
    }

    /// Waits for one more result. After a failure the flight must not be awaited again.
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

/// All nodes that have a share in some parts.
pub(crate) fn nodes_of<'a>(parts: impl IntoIterator<Item = &'a ReadPart>) -> Nodes {
    parts.into_iter().flat_map(|part| part.second.iter().chain([&part.primary])).cloned().collect()
}

/// A part for each node. They name no shards.
pub(crate) fn part_per_node(nodes: Nodes) -> Vec<ReadPart> {
    let shards = Arc::new(ShardSet::new(1));
    let single = |primary| ReadPart { primary, second: Vec::new(), shards: Arc::clone(&shards) };
    nodes.into_iter().map(single).collect()
}

#[cfg(test)]
mod tests;
