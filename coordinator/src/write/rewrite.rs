//! Rewrites or drops the series of a client's write, before it is validated and routed: removes the
//! replica label of HA pairs, applies the relabeling rules, and sets the user's tenant labels.
//!
//! A series is evaluated once. Its outcome is kept by the fingerprint of what was sent
//! (`outcomes`), mixed with the id of the rules and with the tenant labels. The router learns
//! the rewritten series under the same fingerprint, so a batch of known series needs no labels.
//!
//! A write has two steps, between which it may wait for an HA election: [`Rewrite`] finds the
//! outcomes, and [`Rewritten::retain`] removes samples. Without rules and pairs it has neither.
//!
//! Always holds: a fingerprint stands for the same rewritten labels on all cores of the process.

mod marks;
mod outcomes;

pub(super) use marks::retain_samples;
pub use marks::{Removed, Rewritten, Sender};

use super::known::NONE;
use crate::relabel::{RelabelError, Rules};
use m3_io::time::{self, Monotonic};
use m3_io::{boxed, yield_now};
use m3_metric::limits::BODY_DECODED_BYTES_MAX;
use m3_metric::{
    Fingerprint, FingerprintKey, LabelError, Labels, Relabeled, SeriesRef, Tenant, WriteBatch,
};
use marks::Marks;
use outcomes::{Outcome, Outcomes};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// How long a write evaluates new series before it lets other tasks run.
const TURN: Duration = Duration::from_millis(1);
/// The minimum interval between a core's warnings about merged series.
const WARN_EVERY: Duration = Duration::from_secs(60);
/// Bytes of rewritten labels in a batch, beyond twice what it has as it was sent.
const ADDED_BYTES_MAX: usize = BODY_DECODED_BYTES_MAX;

/// What a [`Merge`] means, and what to do about it.
pub const MERGED: &str = "relabeling gives several series the same labels, or they differ only in \
    ha.replicaLabels, so their samples mix and overwrite each other; keep a label that tells them \
    apart, or drop all but one";

/// One of the servers of an HA pair.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Replica {
    /// The labels that identify the pair.
    pub pair: Labels,
    pub name: String,
}

/// From the labels of a series and its user's tenant labels, finds the replica that sent it, and
/// its labels without the replica label. `None` if it is not of a pair.
pub type FindReplica = Rc<dyn Fn(&Labels, &Labels) -> Option<(Replica, Labels)>>;

/// Who sends a write.
#[derive(Clone, Copy, Debug, Default)]
pub struct Source<'a> {
    /// The tenant labels of the user, which the series have already.
    pub tenant: &'a Tenant,
    /// Whether the protocol is one of HA pairs.
    pub has_pairs: bool,
    /// Whether the rules are left out, since another site has stored the series as they are.
    pub skips_rules: bool,
}

/// The counters of one core.
#[derive(Clone, Debug, Default)]
pub struct RewriteStats {
    /// Series that were not known, and so were evaluated.
    pub evaluated: u64,
    /// Samples of series that rules drop.
    pub dropped: u64,
    /// Series that got the same labels as another one.
    pub merged: u64,
    pub last_merge: Option<Merge>,
    /// The estimated memory of the outcomes.
    pub memory_bytes: u64,
}

/// A series that got the same labels as another one.
#[derive(Clone, Debug)]
pub struct Merge {
    pub sent: Labels,
    pub stored: Labels,
    pub at_ns: i64,
}

/// Why the samples of a series are rejected.
#[derive(Debug, thiserror::Error)]
enum Rejection {
    #[error(transparent)]
    Malformed(#[from] LabelError),
    #[error("relabeling {}: {}", .0.quoted_id(), .1)]
    Rules(Labels, RelabelError),
    #[error("relabeling makes the request too large: send fewer series at once")]
    TooLarge,
}

/// Rewrites the series of one core's clients.
pub struct Rewriter {
    key: Arc<FingerprintKey>,
    /// The memory for outcomes.
    bytes_max: usize,
    current: RefCell<Rc<Version>>,
    stats: RefCell<RewriteStats>,
    warned: Cell<Option<Monotonic>>,
}

/// The settings since a change, and the outcomes by them. A write keeps to one version.
struct Version {
    rules: Rules,
    may_merge: bool,
    pairs: Option<FindReplica>,
    outcomes: RefCell<Outcomes>,
}

impl Version {
    fn new(rules: Rules, pairs: Option<FindReplica>) -> Rc<Self> {
        let may_merge = rules.may_merge();
        Rc::new(Self { rules, may_merge, pairs, outcomes: RefCell::default() })
    }
}

impl Rewriter {
    pub(super) fn new(key: Arc<FingerprintKey>, bytes_max: usize) -> Self {
        let current = RefCell::new(Version::new(Rules::default(), None));
        Self { key, bytes_max, current, stats: RefCell::default(), warned: Cell::new(None) }
    }

    /// Uses `rules` from now on, or else the same rules; forgets all outcomes.
    pub(super) fn start_over(&self, rules: Option<Rules>) {
        self.stats.borrow_mut().last_merge.take_if(|_| rules.is_some());
        self.current.replace_with(|old| {
            let rules = rules.unwrap_or_else(|| old.rules.clone());
            Version::new(rules, old.pairs.clone())
        });
    }

    /// Recognizes the series of HA pairs from now on. `find` must be the same on all cores.
    pub fn set_pairs(&self, find: FindReplica) {
        self.current.replace_with(|old| Version::new(old.rules.clone(), Some(find)));
    }

    /// The rewriting of one write; `None` if its series stay as they are.
    #[must_use]
    pub fn begin(&self, source: Source<'_>) -> Option<Rewrite<'_>> {
        let version = self.current.borrow();
        let has_pairs = source.has_pairs && version.pairs.is_some();
        if (version.rules.is_empty() || source.skips_rules) && !has_pairs {
            return None;
        }

        version.outcomes.borrow_mut().forget_if_unused(time::now());
        let tenant = source.tenant.to_labels();
        // Label bytes begin with none of these.
        let first = [1 + u8::from(has_pairs) + 2 * u8::from(source.skips_rules)];
        let context = [&first, &version.rules.id().to_le_bytes()[..], tenant.as_bytes()].concat();
        let prints = Relabeled::new(&self.key, &context);
        Some(Rewrite {
            rewriter: self,
            version: Rc::clone(&version),
            tenant,
            has_pairs,
            skips_rules: source.skips_rules,
            prints,
        })
    }

    /// The labels under which a series without a user is stored; `None` if it is not stored.
    #[must_use]
    pub fn stored_as(&self, labels: &Labels) -> Option<Labels> {
        let rules = &self.current.borrow().rules;
        if rules.is_empty() {
            return Some(labels.clone());
        }
        rules.apply(labels, &Labels::default()).ok().flatten()
    }

    /// Counts what was removed from a write. Call it once, however often the body was read.
    pub fn note_removed(&self, removed: &Removed) {
        self.stats.borrow_mut().dropped += removed.dropped;
    }

    #[must_use]
    pub fn stats(&self) -> RewriteStats {
        let memory_bytes = self.current.borrow().outcomes.borrow().bytes() as u64;
        RewriteStats { memory_bytes, ..self.stats.borrow().clone() }
    }

    fn note_merge(&self, sent: &Labels, stored: &Labels) {
        let mut stats = self.stats.borrow_mut();
        let now = time::now();
        stats.merged += 1;

        let at_ns = time::wall_ns();
        stats.last_merge = Some(Merge { sent: sent.clone(), stored: stored.clone(), at_ns });

        if self.warned.get().is_none_or(|warned| now.since(warned) >= WARN_EVERY) {
            self.warned.set(Some(now));
            tracing::warn!(
                sent = %sent.quoted_id(),
                stored = %stored.quoted_id(),
                count = stats.merged,
                "{MERGED}"
            );
        }
    }
}

/// The rewriting of one write.
pub struct Rewrite<'a> {
    rewriter: &'a Rewriter,
    version: Rc<Version>,
    tenant: Labels,
    has_pairs: bool,
    skips_rules: bool,
    /// `None` if the tenant labels are too long for a fingerprint.
    prints: Option<Relabeled<'a>>,
}

/// Where a pass over the labels of a batch is.
struct Pass {
    marks: Marks,
    /// The entry of the last series.
    entry: u32,
    /// The size that the batch's buffer may reach.
    buffer_bytes_max: usize,
    /// Reused for the labels of each series.
    block: Vec<u8>,
    /// When the task last let others run.
    resumed: Monotonic,
    is_turn_over: bool,
}

/// A rewritten series of a batch.
#[derive(Clone, Copy)]
struct Series {
    labels: SeriesRef,
    print: Option<Fingerprint>,
    mark: u32,
}

impl Rewrite<'_> {
    /// Whether the rules can give different series the same labels.
    #[must_use]
    pub fn may_merge(&self) -> bool {
        self.version.may_merge && !self.skips_rules
    }

    /// Rewrites a batch that has fingerprints and no labels. `None` if a series is new; the batch
    /// is then of no use.
    #[inline(never)]
    pub fn known(&self, batch: &mut WriteBatch) -> Option<Rewritten> {
        let prints = self.prints?;
        let mut marks = Marks::new(batch.samples.len());
        let mut entry = NONE;
        let mut outcomes = self.version.outcomes.borrow_mut();
        let samples = batch.samples.as_mut_slice();

        // Samples are marked in runs with the same fate; most requests are one run.
        let mut run_start = 0;
        let mut run_fate = None;
        let mut mark = 0;

        for (at, print) in (0..samples.len()).zip(&mut batch.fingerprints) {
            *print = prints.of_sent(*print, samples[at].series.labels_len());
            // The length that was sent is part of the fingerprint now.
            samples[at].series = SeriesRef::labels(0, 0);

            let outcome = outcomes.follow(&mut entry, *print)?;
            let fate = Some((outcome.replica, outcome.is_dropped()));
            if fate != run_fate {
                marks.push(mark, &samples[run_start..at]);
                run_start = at;
                run_fate = fate;
                mark = marks.of(outcome, &outcomes);
            }
        }

        marks.push(mark, &samples[run_start..]);
        drop(outcomes);
        self.exemplars(batch, &mut marks);
        Some(marks.finish())
    }

    /// Rewrites a batch that has labels, which may be unchecked. It gets the fingerprints by which
    /// [`Self::known`] will find its series, if all have one.
    #[boxed]
    pub async fn labeled(&self, batch: &mut WriteBatch) -> Rewritten {
        let count = batch.samples.len();
        let given = std::mem::replace(&mut batch.fingerprints, Vec::with_capacity(count));
        let given = if given.len() == count { &given[..] } else { &[] };

        let mut pass = Pass {
            marks: Marks::new(count),
            entry: NONE,
            buffer_bytes_max: 3 * batch.buffer.len() + ADDED_BYTES_MAX,
            block: Vec::new(),
            resumed: time::now(),
            is_turn_over: false,
        };

        // The samples of one series are adjacent.
        let mut last: Option<(SeriesRef, Series)> = None;

        for at in 0..count {
            let sample = batch.samples.as_slice()[at];
            let series = match last {
                Some((sent, series)) if sent == sample.series => series,
                _ => self.series(batch, sample.series, given.get(at), &mut pass),
            };
            last = Some((sample.series, series));
            batch.samples.as_mut_slice()[at].series = series.labels;
            batch.fingerprints.extend(series.print);
            pass.marks.push(series.mark, &[sample]);
            if std::mem::take(&mut pass.is_turn_over) {
                yield_now().await;
                pass.resumed = time::now();
            }
        }

        if batch.fingerprints.len() != count {
            batch.fingerprints.clear();
        }
        self.exemplars(batch, &mut pass.marks);
        pass.marks.finish()
    }

    /// Rewrites the series whose labels are at `sent`, and which the decoder has `given` a
    /// fingerprint.
    fn series(
        &self,
        batch: &mut WriteBatch,
        sent: SeriesRef,
        given: Option<&Fingerprint>,
        pass: &mut Pass,
    ) -> Series {
        let bytes = sent.labels_in(&batch.buffer);
        let print = self.prints.and_then(|prints| match given {
            Some(given) => Some(prints.of_sent(*given, 0)),
            None => prints.fingerprint(bytes),
        });
        let outcomes = &mut *self.version.outcomes.borrow_mut();
        let known = print.and_then(|print| outcomes.follow(&mut pass.entry, print));
        let outcome = known.map_or_else(|| self.learn(bytes, print, outcomes, &mut pass.entry), Ok);
        pass.is_turn_over = known.is_none() && time::now().since(pass.resumed) > TURN;

        let rewritten = outcome.and_then(|outcome| {
            let bytes = sent.labels_in(&batch.buffer);
            let mut labels = sent;
            if outcomes.edit(outcome, bytes, &mut pass.block) {
                let has_room = batch.buffer.len() < pass.buffer_bytes_max;
                let added = has_room.then(|| batch.series_of_block(&pass.block)).flatten();
                labels = added.ok_or(Rejection::TooLarge)?;
            }
            Ok(Series { labels, print, mark: pass.marks.of(outcome, outcomes) })
        });

        rewritten.unwrap_or_else(|why| {
            let mark = pass.marks.reject(why.to_string(), matches!(why, Rejection::Malformed(_)));
            Series { labels: sent, print, mark }
        })
    }

    /// Rewrites the series of exemplars, which have their labels in any batch.
    fn exemplars(&self, batch: &mut WriteBatch, marks: &mut Marks) {
        let outcomes = &mut *self.version.outcomes.borrow_mut();
        let mut block = Vec::new();

        for mut one in batch.exemplars.take() {
            let bytes = one.series.as_bytes();
            let mut entry = NONE;
            let print = self.prints.and_then(|prints| prints.fingerprint(bytes));
            let known = print.and_then(|print| outcomes.follow(&mut entry, print));
            let outcome = known.or_else(|| self.learn(bytes, print, outcomes, &mut entry).ok());
            let Some(outcome) = outcome else { continue };
            if outcomes.edit(outcome, bytes, &mut block) {
                one.series = Labels::from_canonical(&block);
            }

            let mark = marks.of(outcome, outcomes);
            marks.push_exemplar(mark, one);
        }
    }

    /// Evaluates a new series, and keeps its outcome as the successor of `entry`.
    #[cold]
    fn learn(
        &self,
        bytes: &[u8],
        print: Option<Fingerprint>,
        outcomes: &mut Outcomes,
        entry: &mut u32,
    ) -> Result<Outcome, Rejection> {
        let Version { rules, pairs, .. } = &*self.version;
        let sent = Labels::parse(bytes)?;
        self.rewriter.stats.borrow_mut().evaluated += 1;

        let find = pairs.as_ref().filter(|_| self.has_pairs);
        let (replica, unpaired) = find.and_then(|find| find(&sent, &self.tenant)).unzip();
        let input = unpaired.as_ref().unwrap_or(&sent);
        let stored = if self.skips_rules {
            Ok(Some(input.clone()))
        } else {
            rules.apply(input, &self.tenant)
        };
        let stored = stored.map_err(|why| Rejection::Rules(input.clone(), why))?;
        let has_room = outcomes.make_room(self.rewriter.bytes_max);

        if let Some(stored) = stored.as_ref().filter(|_| has_room) {
            if self.may_merge() && outcomes.is_new_merge(input, stored, "") {
                self.rewriter.note_merge(input, stored);
            }

            // A replica that federates from a pair sends series that differ only in a second
            // replica label.
            let has_two_labels = || sent.iter().count() > input.iter().count() + 1;
            if let Some(replica) = replica.as_ref().filter(|_| has_two_labels())
                && outcomes.is_new_merge(&sent, stored, &replica.name)
            {
                self.rewriter.note_merge(&sent, stored);
            }
        }

        let outcome = outcomes.intern((bytes, &sent), stored.as_ref(), replica);
        if let Some(print) = print.filter(|_| has_room) {
            outcomes.add(entry, print, outcome);
        }
        Ok(outcome)
    }
}

#[cfg(test)]
mod tests;
