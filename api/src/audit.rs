//! Checks in storage, for a few series of the writes, what HA pairs and relabeling assume and a
//! core cannot know by itself:
//!
//! - A sample that is dropped as a duplicate is one: the elected replica sends its series.
//! - A stored counter has one source. Two scrapes of it may reach different nodes or sites.
//! - The series of an OTLP resource have one writer (`audit/otlp.rs`).
//!
//! The work is bounded for each round of time, so a mistake that affects few series takes long to
//! be found. The senders take turns.

mod otlp;

use m3_config::Config;
use m3_coordinator::Coordinator;
use m3_coordinator::request::{FetchOptions, ReadRequest, Selection};
use m3_coordinator::rewrite::{Replica, Rewrite, Rewritten, Sender};
use m3_coordinator::shared::Dialect;
use m3_dbnode::request::{Destination, Origin};
use m3_ha::{Verdicts, is_mixed, selector};
use m3_io::spawn;
use m3_io::time::{self, Monotonic};
use m3_metric::labels::{METRIC_NAME, is_delta};
use m3_metric::value::Series;
use m3_metric::{Labels, MatchOp, Matcher, STALE_NAN_BITS, Timestamp, WriteBatch};
use m3_status::problems::{Problems, Topic};
use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;
use std::time::Duration;

/// The length of a round without HA pairs. With them it is the failover timeout.
const ROUND: Duration = Duration::from_secs(10);
/// How many series a core checks in a round, and how many of one sender.
const CHECKS_MAX: usize = 12;
const CHECKS_OF_A_SENDER_MAX: usize = 2;
/// The samples of a request that are looked at to find a counter.
const SEARCHED_MAX: usize = 256;
/// The elected replica's sample may be so many rounds older than the standby's.
const ROUNDS_BEFORE: i64 = 3;
/// A series that lives for one scrape may be seen by only one replica. So it takes a second miss in
/// a later round, but within so many.
const MISS_COUNTS_FOR_ROUNDS: u32 = 10;
/// How far back a counter is read, in milliseconds.
const COUNTER_READ_MS: i64 = 600_000;
const COUNTER_SUFFIXES: [&str; 3] = ["_total", "_count", "_bucket"];

/// The sender of some samples; `None` if they are of no pair.
type Source = Option<Rc<Replica>>;

/// One core's checks.
pub(super) struct Audit {
    coordinator: Rc<Coordinator>,
    problems: Rc<Problems>,
    round: Duration,
    turns: RefCell<Turns>,
    /// When a dropped series of a replica was last found not to be stored.
    misses: RefCell<HashMap<Rc<Replica>, Monotonic>>,
    resources: RefCell<otlp::Resources>,
    dialect: Dialect,
}

struct Turns {
    begun: Monotonic,
    checks_left: usize,
    /// The checks of each sender, since a round last had enough for all.
    checks: HashMap<Source, usize>,
}

impl Audit {
    pub(super) fn new(
        config: &Config,
        coordinator: Rc<Coordinator>,
        problems: Rc<Problems>,
    ) -> Self {
        let turns = Turns { begun: time::now(), checks_left: CHECKS_MAX, checks: HashMap::new() };
        Self {
            coordinator,
            problems,
            round: if config.ha.is_enabled { config.ha.failover_timeout } else { ROUND },
            turns: RefCell::new(turns),
            misses: RefCell::default(),
            resources: RefCell::default(),
            dialect: config.query.dialect,
        }
    }

    /// Whether a series of a write is due to be checked.
    pub(super) fn needs_labels(
        &self,
        write: (Destination, &Rewrite<'_>),
        senders: &[Sender],
    ) -> bool {
        self.due(write, senders).is_some()
    }

    /// The first source of a write whose turn it is, with its index among the senders.
    fn due(
        &self,
        (to, rewrite): (Destination, &Rewrite<'_>),
        senders: &[Sender],
    ) -> Option<(Option<usize>, Source)> {
        let now = time::now();
        let turns = &mut *self.turns.borrow_mut();
        if now.since(turns.begun) >= self.round {
            if turns.checks_left > 0 {
                turns.checks.clear();
            }
            turns.begun = now;
            turns.checks_left = CHECKS_MAX;
        }
        if turns.checks_left == 0 || to.origin != Origin::Client {
            return None;
        }

        let paired =
            senders.iter().enumerate().map(|(at, of)| (Some(at), Some(of.replica.clone())));
        let unpaired = (senders.is_empty() && rewrite.may_merge()).then_some((None, None));
        let has_turn = |(_, source): &(_, Source)| {
            turns.checks.get(source).is_none_or(|checks| *checks < CHECKS_OF_A_SENDER_MAX)
        };
        paired.chain(unpaired).find(has_turn)
    }

    /// Starts the checks that are due, of a rewritten batch that has labels and all its samples.
    pub(super) fn pick(
        self: &Rc<Self>,
        write: (Destination, &Rewrite<'_>),
        rewritten: &Rewritten,
        batch: &WriteBatch,
        verdicts: Option<&Verdicts>,
    ) {
        let samples = batch.samples.as_slice();
        let mut senders = rewritten.senders().to_vec();
        let mut numbers: Vec<_> = (0..senders.len()).collect();
        while let Some((at, source)) = self.due(write, &senders) {
            let turns = &mut *self.turns.borrow_mut();
            turns.checks_left -= 1;
            *turns.checks.entry(source.clone()).or_default() += 1;
            let sender = at.map(|at| numbers.swap_remove(at));
            at.inspect(|at| drop(senders.swap_remove(*at)));

            // The microseconds of the clock choose another place in each request.
            let first = (time::wall_ns() / 1000).unsigned_abs() as usize % samples.len().max(1);
            let own = (first..samples.len()).chain(0..first);
            let own = own.filter(|at| rewritten.sender_of_kept(*at) == Some(sender));
            let own = own.map(|at| &samples[at]).filter(|one| one.value_bits != STALE_NAN_BITS);
            let elected = verdicts.zip(sender).map(|(verdicts, at)| &verdicts.elected[at]);
            for sample in own.take(SEARCHED_MAX) {
                let Ok(labels) = Labels::parse(batch.labels_of(sample)) else { break };
                let time = sample.timestamp;
                let is_stored = elected.is_none_or(|all| all.iter().any(|of| of.contains(&time)));
                match &source {
                    Some(replica) if !is_stored => {
                        spawn(Rc::clone(self).check_dropped(Rc::clone(replica), labels, time));
                    }
                    _ if is_counter(&labels) => {
                        spawn(Rc::clone(self).check_counter(source.clone(), labels, time));
                    }
                    _ => continue,
                }
                break;
            }
            if senders.is_empty() {
                break;
            }
        }
    }

    /// A stored series, a round from now; `None` unless the result is certain.
    async fn read_later(&self, labels: &Labels, range_ms: (i64, i64)) -> Option<Series> {
        time::sleep(self.round).await;
        let catalog = self.coordinator.catalog();
        if catalog.downsampling.is_used() && !catalog.downsampling.plan(labels).keep_raw {
            return None;
        }

        let mut found = self.read(labels.iter(), range_ms).await?.into_iter();
        Some(found.find(|series| series.labels == *labels).unwrap_or_default())
    }

    /// The stored series that have some labels; `None` unless the result is complete.
    async fn read(
        &self,
        labels: impl Iterator<Item = (&str, &str)>,
        (start_ms, end_ms): (i64, i64),
    ) -> Option<Vec<Series>> {
        let equal = |(name, value)| Matcher::new(MatchOp::Equal, name, value);
        let selection = Selection::Matchers(labels.map(equal).collect());
        let request = ReadRequest { selection, start_ms, end_ms };
        let fetch = FetchOptions { timeout: ROUND, is_check: true, ..FetchOptions::default() };
        let (outputs, notes) = self.coordinator.engine.read(&[request], &fetch).await.ok()?;

        let found = outputs.into_iter().flat_map(|output| output.series);
        notes.limited.is_empty().then(|| found.collect())
    }

    async fn check_dropped(self: Rc<Self>, replica: Rc<Replica>, labels: Labels, time: Timestamp) {
        let round_ms = self.round.as_millis() as i64;
        let range_ms = (time.to_ms() - ROUNDS_BEFORE * round_ms, time.to_ms() + round_ms);
        if self.read_later(&labels, range_ms).await.is_none_or(|series| series.weight() > 0) {
            return;
        }

        let now = time::now();
        let mut misses = self.misses.borrow_mut();
        misses.retain(|_, at| now.since(*at) <= self.round * MISS_COUNTS_FOR_ROUNDS);
        if now.since(*misses.entry(Rc::clone(&replica)).or_insert(now)) < self.round / 2 {
            return;
        }

        let pair = selector(replica.pair.iter());
        let text = format!(
            "replica {:?} of the HA pair {pair} sends series that the elected replica does not, \
             such as {}, and their samples are dropped. If they are servers of different pairs, \
             give them different values of a label in ha.clusterLabels; otherwise check the \
             targets of the elected one",
            replica.name,
            selector(labels.iter()),
        );
        self.problems.note(Topic::Ha, &format!("dropped {pair}"), text);
    }

    async fn check_counter(self: Rc<Self>, source: Source, labels: Labels, time: Timestamp) {
        let range_ms =
            (time.to_ms() - COUNTER_READ_MS, time.to_ms() + self.round.as_millis() as i64);
        let found = self.read_later(&labels, range_ms).await;
        if !found.is_some_and(|series| is_mixed(&series.points)) {
            return;
        }

        let mixed = format!(
            "the counter {} has the samples of two sources in turn, so its rate is wrong",
            selector(labels.iter())
        );
        match source {
            Some(replica) => {
                let pair = selector(replica.pair.iter());
                let text = format!(
                    "{mixed}. Check that the servers of the HA pair {pair} have different replica \
                     labels and write to the same site, and that relabeling merges no series"
                );
                self.problems.note(Topic::Ha, &format!("mixed {pair}"), text);
            }
            None => {
                let text =
                    format!("{mixed}. Check that relabeling keeps a label to tell them apart");
                self.problems.note(Topic::Relabeling, "mixed", text);
            }
        }
    }
}

fn is_counter(labels: &Labels) -> bool {
    let name = labels.get(METRIC_NAME).unwrap_or_default();
    COUNTER_SUFFIXES.iter().any(|suffix| name.ends_with(suffix)) && !is_delta(labels.as_bytes())
}
