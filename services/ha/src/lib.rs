//! HA pairs: of the Prometheus servers that scrape the same targets, only one has its samples
//! stored at a time.
//!
//! Suggested reading order: [`election`] (the rules), [`PairLabels`] (which series belong to a
//! pair), [`Pairs`] (each core's copy of the elections), [`arbiter`] (how core 0 changes them).
//!
//! A term is a range of sample time for which one replica is elected. A core decides a request from
//! its own copy of the election if one term contains all the request's samples. Otherwise it asks
//! core 0, which happens about twice per failover timeout. Core 0 never pushes changes to the other
//! cores (decision 0053).
//!
//! Samples to which an exporter gives a timestamp far from the time of the scrape are *outliers*.
//! They are stored if their replica is elected for the current time by its own clock. Outliers in
//! the future do not extend a term.

pub mod arbiter;
pub mod election;
mod mixed;
pub mod status;

pub use mixed::is_mixed;

use arbiter::{Decision, PAIRS_MAX, Request};
use election::{CLOCK_ERROR_MS_MAX, Claim, Election, Lags, Timing};
use m3_config::HaConfig;
use m3_coordinator::rewrite::{Removed, Replica, Rewrite, Rewritten, Sender};
use m3_coordinator::{BatchForm, Ingest};
use m3_io::BoxFuture;
use m3_metric::{Labels, RejectedSamples, Span, Tenant, Timestamp, WriteBatch};
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::ops::Range;

/// The most bytes of a pair's labels and a replica's name together, since they are stored in the KV
/// store.
const NAME_BYTES_MAX: usize = 1024;
/// An internal label that tells apart the pairs of a sharded Prometheus. It is added to the pair's
/// identity, and never to a series.
const SHARD_LABEL: &str = "__shard__";
/// The Prometheus operator's label for the name of the pod.
const OPERATOR_REPLICA_LABEL: &str = "prometheus_replica";

/// The names of the labels that identify a pair and its replicas.
#[derive(Debug)]
pub struct PairLabels {
    cluster: Vec<String>,
    replica: Vec<String>,
}

impl PairLabels {
    #[must_use]
    pub fn new(config: &HaConfig) -> Self {
        let names = |list| HaConfig::names(list).map(str::to_owned).collect();
        Self { cluster: names(&config.cluster_labels), replica: names(&config.replica_labels) }
    }

    /// Identifies the HA replica that has sent `series`, and returns it with the labels to store,
    /// which lack the replica labels. `tenant` are the labels of the writing user, and become part
    /// of the pair's identity. `None` unless the series has both a cluster label and a replica
    /// label.
    #[must_use]
    pub fn find(&self, series: &Labels, tenant: &Labels) -> Option<(Replica, Labels)> {
        let (label, name) =
            self.replica.iter().find_map(|label| Some((label, series.get(label)?)))?;
        let is_in = |names: &[String], name: &str| names.iter().any(|one| one == name);
        let cluster = series.filtered(|name| is_in(&self.cluster, name));
        if cluster.is_empty() {
            return None;
        }

        let mut pair = cluster.to_builder();
        let shard = shard_of(name).filter(|_| label == OPERATOR_REPLICA_LABEL);
        for (name, value) in tenant.iter().chain(shard.map(|shard| (SHARD_LABEL, shard))) {
            pair.set(name, value);
        }

        let stored =
            series.filtered(|name| !is_in(&self.replica, name) || tenant.get(name).is_some());
        Some((Replica { pair: pair.finish(), name: name.to_owned() }, stored))
    }
}

/// Extracts `SHARD` from a pod name of the Prometheus operator,
/// `prometheus-NAME-shard-SHARD-REPLICA`. Each shard is an HA pair of its own, with its own
/// targets, but the `prometheus` label does not tell the shards apart.
fn shard_of(pod: &str) -> Option<&str> {
    let (shard, replica) = pod.rsplit_once("-shard-")?.1.split_once('-')?;
    [shard, replica].iter().all(|number| number.parse::<u32>().is_ok()).then_some(shard)
}

/// The counters of one core.
#[derive(Clone, Copy, Debug, Default)]
pub struct HaStats {
    /// Samples of replicas that were not elected for their time.
    pub deduplicated: u64,
    /// Samples that belong to no pair.
    pub unpaired: u64,
    /// How often this node has recorded a new leader. Only core 0 counts this.
    pub failovers: u64,
    /// Whether this node cannot record elections in the KV store. Only core 0 sets this.
    pub is_store_down: bool,
}

/// A sample of a batch: the position of its sender, its time, and whether it is a staleness marker.
pub type SampleTime = (usize, Timestamp, bool);

/// What a request may write.
#[derive(Debug)]
pub struct Admission<'a> {
    /// The tenant labels of the user who sends the request.
    pub tenant: &'a Tenant,
    pub now: Timestamp,
    /// The sample times that the request's namespace accepts.
    pub accepted: Range<Timestamp>,
    /// If set, the samples of a pair without an election are rejected and the other samples are
    /// stored. Otherwise the whole request fails, and must be sent again.
    pub skips_undecided: bool,
}

/// The decision on which samples of a request are stored.
#[derive(Debug, Default)]
pub struct Verdicts {
    /// For each sender, the times for which it is elected.
    pub elected: Vec<Vec<Range<Timestamp>>>,
    /// The samples that are rejected with an error, as opposed to being dropped as duplicates.
    pub rejected: RejectedSamples,
}

/// Why a request has to be sent again.
#[derive(Debug, thiserror::Error)]
pub enum Undecided {
    #[error(
        "the HA pair {0} has no elected replica yet, and an election cannot be recorded now; the \
         node's log says why"
    )]
    NoElection(String),
    #[error("the HA pair {0} may be about to fail over: try again in a moment")]
    Postponed(String),
    #[error("the node is stopping")]
    Stopping,
    #[error("the namespace was just deleted")]
    NoNamespace,
}

/// Deduplicates the HA pairs in a write that the node makes itself, such as a scrape, in the same
/// way as in a client's request.
pub trait Deduplicator {
    /// Whether [`Self::deduplicate`] needs the labels of this write. See
    /// [`m3_coordinator::Protocol::inspects`].
    fn inspects(&self, ingest: &Ingest<'_>, rewrite: &Rewrite<'_>, senders: &[Sender]) -> bool;

    /// Removes from `batch` the samples that relabeling drops, and those of HA replicas that are
    /// not elected. See [`m3_coordinator::Protocol::deduplicate`] and
    /// [`Admission::skips_undecided`].
    fn deduplicate<'a>(
        &'a self,
        write: (&Ingest<'_>, &'a Rewrite<'_>),
        rewritten: Rewritten,
        batch: &'a mut WriteBatch,
        form: BatchForm,
        skips_undecided: bool,
    ) -> BoxFuture<'a, Result<Removed, Undecided>>;

    /// Adds the samples that deduplication has `removed` from a finished write to the counters.
    fn count(&self, removed: &Removed);
}

/// One core's copy of the elections.
#[derive(Debug)]
pub struct Pairs {
    timing: Timing,
    /// The elections as the KV store has recorded them, by the labels of their pairs. They may be
    /// outdated, but are never wrong.
    elections: RefCell<HashMap<Labels, (Election, Lags)>>,
    stats: Cell<HaStats>,
}

impl Pairs {
    #[must_use]
    pub fn new(config: &HaConfig) -> Self {
        Self {
            timing: Timing::new(config.failover_timeout),
            elections: RefCell::default(),
            stats: Cell::default(),
        }
    }

    #[must_use]
    pub const fn stats(&self) -> HaStats {
        self.stats.get()
    }

    /// Adds a request's samples to two counters: those that were dropped because their HA replica
    /// is not elected, and those that belong to no HA pair.
    pub fn note(&self, removed: &Removed) {
        let mut stats = self.stats.get();
        stats.deduplicated += removed.not_elected;
        stats.unpaired += removed.unpaired;
        self.stats.set(stats);
    }

    /// Decides which samples of a write request are stored: those for whose time their HA replica
    /// is elected. If this core's copy of the election cannot tell, `ask` requests the election
    /// from core 0, which manages all elections.
    pub async fn judge(
        &self,
        (senders, samples): (&[Sender], impl Iterator<Item = SampleTime>),
        admission: &Admission<'_>,
        ask: impl AsyncFn(Request) -> Option<Decision>,
    ) -> Result<Verdicts, Undecided> {
        let latest = admission.accepted.end.min(admission.now + Span::from_ms(CLOCK_ERROR_MS_MAX));
        let seen: Vec<_> = senders.iter().map(|of| self.look_up(of, admission.now)).collect();
        let mut claims = Vec::new().into_iter();
        if seen.iter().any(|seen| seen.is_elected.is_none()) {
            let accepted = admission.accepted.start..latest;
            claims = claims_of((senders, &seen, samples), accepted, admission.now).into_iter();
        }

        let mut verdicts = Verdicts::default();
        for (sender, seen) in senders.iter().zip(seen) {
            let mut elected = Vec::new();
            match (seen.is_elected, claims.next()) {
                (Some(true), _) => elected.push(Timestamp(i64::MIN)..Timestamp(i64::MAX)),
                (None, Some(times)) => {
                    let newest_ms = times.claim.samples_ms.map(|(_, newest_ms)| newest_ms);
                    let count = times.count;
                    let rejected = &mut verdicts.rejected;
                    match self.claim(&sender.replica, times, admission, (&ask, rejected)).await {
                        Ok(times) => elected = times,
                        Err(why) if admission.skips_undecided => {
                            verdicts.rejected.add(count, why.to_string());
                            verdicts.elected.push(Vec::new());
                            continue;
                        }
                        Err(why) => return Err(why),
                    }
                    self.add_outliers(&mut elected, &seen, newest_ms);
                    elected.iter_mut().for_each(|times| times.end = times.end.min(latest));
                    // Samples older than the namespace accepts are passed on, so that the write
                    // path rejects them as too old instead of dropping them silently.
                    elected.push(Timestamp(i64::MIN)..admission.accepted.start);
                }
                _ => {}
            }
            verdicts.elected.push(elected);
        }
        Ok(verdicts)
    }

    /// What this core's copy of the HA elections says about `sender`, one replica in a write
    /// request: whether it is elected for its samples, whether it is sending a backlog, and the
    /// current time by its clock.
    fn look_up(&self, sender: &Sender, now: Timestamp) -> Seen {
        let Replica { pair, name } = &*sender.replica;
        let now_ms = now.to_ms();
        let oldest_ms = sender.oldest.to_ms();
        let newest_ms = sender.newest.to_ms();
        let timeout_ms = self.timing.timeout_ms();
        let has_current = oldest_ms <= now_ms + timeout_ms;
        let mut seen = Seen { present_ms: has_current.then_some(now_ms), ..Seen::default() };

        let mut all = self.elections.borrow_mut();
        let known = all.get_mut(pair).filter(|_| name_bytes(&sender.replica) <= NAME_BYTES_MAX);
        if let Some((election, lags)) = known {
            let was_caught_up = lags.is_caught_up(name, now_ms, self.timing);
            seen.is_steady = lags.observe(name, (newest_ms, now_ms), self.timing);
            seen.is_caught_up = was_caught_up && lags.is_caught_up(name, now_ms, self.timing);
            seen.is_elected = election.accepts_range(name, (oldest_ms, newest_ms), self.timing);
            if let Some(term) = election.terms.last().filter(|term| term.replica == *name) {
                let present_ms = now_ms - term.clock.behind_ms().min(0);
                let is_in_term = (term.from_ms..=term.until_ms).contains(&present_ms);
                seen.present_ms = is_in_term.then_some(present_ms).or(seen.present_ms);
            }
        }
        seen.horizon_ms = seen.present_ms.map(|present_ms| present_ms + timeout_ms);
        seen
    }

    /// If the replica is elected for its current time, extends `elected` to cover its outliers: the
    /// samples whose explicit timestamps are far from the time of the scrape. `newest_ms` is the
    /// replica's newest sample that is not such an outlier in the future.
    fn add_outliers(
        &self,
        elected: &mut Vec<Range<Timestamp>>,
        seen: &Seen,
        newest_ms: Option<i64>,
    ) {
        let time = Timestamp::from_ms_saturating;
        let Some(present_ms) = newest_ms.or(seen.present_ms) else { return };
        let Some(term) = elected.iter().find(|term| term.contains(&time(present_ms))) else {
            return;
        };

        // A replica that is not sending a backlog has only just scraped these samples, while it was
        // elected; the target gave them old timestamps. The previously elected replica either never
        // saw them, or sent them with the same timestamps, so storing them adds no duplicates.
        let recent = time(present_ms - self.timing.timeout_ms());
        if seen.is_caught_up && term.start <= recent {
            elected.push(Timestamp(i64::MIN)..recent);
        }
        elected.extend(seen.horizon_ms.map(|ms| time(ms + 1)..Timestamp(i64::MAX)));
    }

    /// Asks core 0, which manages the HA elections, to elect `replica` for the time range of its
    /// samples (`claim`). Returns the times for which the replica is elected. Samples that are too
    /// far in the future or exceed a limit are added to `rejected`.
    async fn claim(
        &self,
        replica @ Replica { pair, name }: &Replica,
        SenderTimes { claim, count, ahead }: SenderTimes,
        admission: &Admission<'_>,
        (ask, rejected): (&impl AsyncFn(Request) -> Option<Decision>, &mut RejectedSamples),
    ) -> Result<Vec<Range<Timestamp>>, Undecided> {
        let bytes = name_bytes(replica);
        if bytes > NAME_BYTES_MAX {
            let why = format!(
                "the labels of an HA pair and its replica have {bytes} bytes; the limit is \
                 {NAME_BYTES_MAX}"
            );
            rejected.add(count + ahead.0, why);
            return Ok(Vec::new());
        }

        let id = || selector(pair.iter());
        if let (count @ 1.., newest) = ahead {
            let ahead_s = (newest - admission.now).to_ms() / 1000;
            let why = format!(
                "samples of replica {name:?} of the HA pair {} are {ahead_s}s in the future: check \
                 its clock",
                id()
            );
            rejected.add(count, why);
        }

        if count == 0 {
            return Ok(Vec::new());
        }

        let labels = pair.iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
        let request =
            Request { pair: labels.collect(), tenant: admission.tenant.pairs().to_vec(), claim };

        let limit = match ask(request).await.ok_or(Undecided::Stopping)? {
            Decision::Recorded(election) => {
                let elected = times_of(&election, name);
                let mut all = self.elections.borrow_mut();
                if all.len() >= 2 * PAIRS_MAX {
                    all.clear();
                }
                all.entry(pair.clone()).or_default().0 = election;
                return Ok(elected);
            }
            Decision::Unrecorded(Some(held)) => return Ok(times_of(&held, name)),
            Decision::Unrecorded(None) => return Err(Undecided::NoElection(id())),
            Decision::Postponed => return Err(Undecided::Postponed(id())),
            Decision::UserHasTooMany(most) => format!("ha.pairsMax is {most}"),
            Decision::TooMany => format!("all users together may have {PAIRS_MAX}"),
        };

        let why =
            format!("too many HA pairs: {} is new, and {limit}; check ha.clusterLabels", id());
        rejected.add(count, why);
        Ok(Vec::new())
    }
}

fn name_bytes(Replica { pair, name }: &Replica) -> usize {
    pair.as_bytes().len() + name.len()
}

/// Labels as they are written in PromQL.
pub fn selector<'a>(labels: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let all: Vec<_> = labels.map(|(name, value)| format!("{name}={value:?}")).collect();
    format!("{{{}}}", all.join(", "))
}

/// The sample times for which `replica` is elected, the latest first.
fn times_of(election: &Election, replica: &str) -> Vec<Range<Timestamp>> {
    let own = election.terms.iter().rev().filter(|term| term.replica == replica);
    let time = Timestamp::from_ms_saturating;
    own.map(|term| time(term.from_ms)..time(term.until_ms + 1)).collect()
}

/// What a core knows of a sender when its request arrives.
#[derive(Default)]
struct Seen {
    /// Whether the sender is elected for all its samples, or for none. `None` if core 0 must
    /// decide.
    is_elected: Option<bool>,
    /// Whether the sender's lag has stayed the same for a while.
    is_steady: bool,
    /// Whether both this request and the sender's previous one have current samples, so it has no
    /// backlog.
    is_caught_up: bool,
    /// The current time by the sender's clock. `None` if all its samples are in the future, and its
    /// clock is not known to be ahead.
    present_ms: Option<i64>,
    /// Samples after this time are outliers with a timestamp in the future, and claim no time.
    horizon_ms: Option<i64>,
}

/// The samples of one sender in a request.
struct SenderTimes {
    claim: Claim,
    /// How many samples the claim is for.
    count: u64,
    /// The number of samples that are too far in the future, and the newest time among them.
    ahead: (u64, Timestamp),
}

/// For each HA replica in `senders`, the time range of its samples, for which it asks to be
/// elected. Samples outside `accepted` do not count, since they are not stored.
fn claims_of(
    (senders, seen, samples): (&[Sender], &[Seen], impl Iterator<Item = SampleTime>),
    accepted: Range<Timestamp>,
    now: Timestamp,
) -> Vec<SenderTimes> {
    let nothing = |(sender, seen): (&Sender, &Seen)| {
        let replica = sender.replica.name.clone();
        let arrived_ms = now.to_ms();
        let claim = Claim {
            replica,
            samples_ms: None,
            marker_ms: None,
            arrived_ms,
            is_steady: seen.is_steady,
        };
        SenderTimes { claim, count: 0, ahead: (0, now) }
    };
    let mut all: Vec<_> = senders.iter().zip(seen).map(nothing).collect();

    for (sender, time, is_marker) in samples.filter(|(_, time, _)| *time >= accepted.start) {
        let SenderTimes { claim, count, ahead } = &mut all[sender];
        let time_ms = time.to_ms();
        if time >= accepted.end {
            *ahead = (ahead.0 + 1, ahead.1.max(time));
            continue;
        }

        *count += 1;
        if seen[sender].horizon_ms.is_some_and(|horizon_ms| time_ms > horizon_ms) {
            continue;
        }

        if is_marker {
            claim.marker_ms = claim.marker_ms.max(Some(time_ms));
        } else {
            let (oldest, newest) = claim.samples_ms.unwrap_or((time_ms, time_ms));
            claim.samples_ms = Some((oldest.min(time_ms), newest.max(time_ms)));
        }
    }

    all
}
