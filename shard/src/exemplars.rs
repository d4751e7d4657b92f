//! The exemplars of one core: the newest ones, of all namespaces together.
//!
//! When the storage is full, the tenant that uses most of it loses the exemplar that arrived first.
//! Each exemplar has a sequence number, by which its series refers to it. The commit log has every
//! exemplar. Replay collects them first and inserts them at the end ([`Exemplars::finish_replay`]),
//! because the log may have duplicates, and older exemplars after newer ones.
//!
//! An out-of-order exemplar is accepted if its write allows that. It never evicts a newer exemplar
//! of its tenant.
//!
//! Always holds: the exemplars of a series are sorted by time. There are at most `count_max`
//! exemplars, and they take at most `count_max` times [`BYTES_EACH`] bytes.

mod tenants;

use crate::commitlog::Payload;
use m3_metric::exemplar::SeriesExemplars;
use m3_metric::wire::numbers;
use m3_metric::{Exemplar, Labels, NamespaceId, SeriesExemplar};
use std::cmp::Ordering;
use std::collections::{BTreeMap, VecDeque};
use std::ops::{Bound, Range};
use std::rc::Rc;
use tenants::TenantUsage;

/// Bytes that an exemplar may take on average, with the labels of its series. Most take a third.
const BYTES_EACH: usize = 1024;
/// How many exemplars replay may collect beyond twice the limit.
const COLLECTED_MORE: usize = 1024;

/// A series with exemplars.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Series {
    namespace: NamespaceId,
    labels: Labels,
}

/// An exemplar with its series.
#[derive(Clone, Debug, PartialEq, Eq)]
struct StoredExemplar {
    exemplar: Exemplar,
    series: Rc<Series>,
}

impl StoredExemplar {
    /// Bytes of memory, counting the series' labels in full.
    fn bytes(&self) -> usize {
        self.exemplar.memory_bytes() + size_of::<Series>() + self.series.labels.as_bytes().len()
    }
}

/// How to treat an exemplar that is older than the last one of its series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LateExemplarPolicy {
    /// Reject it, as Prometheus does.
    Reject,
    /// Insert it in order.
    Accept,
}

numbers!(LateExemplarPolicy { Reject = 0, Accept = 1 });

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExemplarOutcome {
    /// Stored.
    New,
    /// A duplicate of a stored exemplar.
    Known,
    /// Out of order, or exemplars are disabled.
    Rejected,
}

/// The exemplars of one core.
#[derive(Debug, Default)]
pub struct Exemplars {
    count_max: usize,
    by_number: BTreeMap<u64, StoredExemplar>,
    /// The sequence number of the next exemplar. Numbers are never reused, so that a scan by number
    /// sees no exemplar twice.
    next_number: u64,
    tenants: TenantUsage,
    /// The sequence numbers of each series' exemplars, in exemplar order.
    by_series: BTreeMap<Rc<Series>, VecDeque<u64>>,
    bytes: usize,
    /// Exemplars collected during replay.
    collected: Vec<StoredExemplar>,
}

impl Exemplars {
    /// Keeps at most `count_max` from now on.
    pub fn set_count_max(&mut self, count_max: usize) {
        self.count_max = count_max;
        self.shrink();
    }

    /// Sets the label that names an exemplar's tenant. When the storage is full, the tenant that
    /// uses most of it loses an exemplar.
    pub fn set_tenant_label(&mut self, label: Option<&str>) {
        if self.tenants.label.as_deref() == label {
            return;
        }

        self.tenants.clear();
        self.tenants.label = label.map(str::to_owned);
        for (number, held) in &self.by_number {
            self.tenants.add(*number, held);
        }
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.by_number.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_number.is_empty()
    }

    /// Estimated bytes of memory.
    #[must_use]
    pub const fn memory_bytes(&self) -> usize {
        self.bytes
    }

    const fn bytes_max(&self) -> usize {
        self.count_max.saturating_mul(BYTES_EACH)
    }

    pub fn add(
        &mut self,
        namespace: NamespaceId,
        late: LateExemplarPolicy,
        one: SeriesExemplar,
    ) -> ExemplarOutcome {
        let SeriesExemplar { series: labels, exemplar } = one;
        self.insert(
            late,
            StoredExemplar { exemplar, series: Rc::new(Series { namespace, labels }) },
        )
    }

    fn insert(&mut self, late: LateExemplarPolicy, mut held: StoredExemplar) -> ExemplarOutcome {
        if self.count_max == 0 {
            return ExemplarOutcome::Rejected;
        }

        let mut at = 0;
        if let Some((known, numbers)) = self.by_series.get_key_value(&held.series) {
            at = self.place(numbers, &held.exemplar);
            let after = numbers.get(at).and_then(|number| self.get(*number));
            match after.map(|after| after.exemplar.cmp(&held.exemplar)) {
                Some(Ordering::Equal)
                    if late == LateExemplarPolicy::Accept || at + 1 == numbers.len() =>
                {
                    return ExemplarOutcome::Known;
                }
                Some(_) if late == LateExemplarPolicy::Reject => return ExemplarOutcome::Rejected,
                _ => held.series = Rc::clone(known),
            }
        }

        if late == LateExemplarPolicy::Accept && self.is_full_of_newer(&held) {
            return ExemplarOutcome::Rejected;
        }

        let next = self.next_number;
        self.next_number += 1;
        self.by_series.entry(Rc::clone(&held.series)).or_default().insert(at, next);
        self.bytes += held.bytes();
        self.tenants.add(next, &held);
        self.by_number.insert(next, held);
        self.shrink();
        ExemplarOutcome::New
    }

    /// How many of a series' exemplars, which have these `numbers`, come before `exemplar`.
    fn place(&self, numbers: &VecDeque<u64>, exemplar: &Exemplar) -> usize {
        let is_before = |number: &u64| self.get(*number).is_some_and(|at| at.exemplar < *exemplar);
        if numbers.back().is_none_or(is_before) {
            return numbers.len();
        }
        numbers.partition_point(is_before)
    }

    /// Whether adding `held` would evict a newer exemplar of its tenant.
    fn is_full_of_newer(&self, held: &StoredExemplar) -> bool {
        let is_full = self.by_number.len() >= self.count_max
            || self.bytes.saturating_add(held.bytes()) > self.bytes_max();
        let is_newer = |first: &StoredExemplar| first.exemplar.timestamp > held.exemplar.timestamp;
        let evicted = || match self.tenants.label {
            Some(_) => self.get(self.tenants.evicted_by(held)?),
            None => self.by_number.values().next(),
        };
        is_full && evicted().is_some_and(is_newer)
    }

    fn shrink(&mut self) {
        while self.by_number.len() > self.count_max || self.bytes > self.bytes_max() {
            let evicted = match self.tenants.next_evicted() {
                Some(number) => self.by_number.remove_entry(&number),
                None => self.by_number.pop_first(),
            };
            let (number, evicted) = evicted.expect("a full storage has exemplars");
            self.tenants.remove(number, &evicted);
            self.bytes -= evicted.bytes();

            let numbers = self.by_series.get_mut(&evicted.series).expect("its series is listed");
            let is_before = |other: &u64| {
                self.by_number.get(other).is_some_and(|other| other.exemplar < evicted.exemplar)
            };
            let at = if numbers[0] == number { 0 } else { numbers.partition_point(is_before) };
            debug_assert_eq!(numbers[at], number, "a series' exemplars ascend");
            numbers.remove(at);
            if numbers.is_empty() {
                self.by_series.remove(&evicted.series);
            }
        }
    }

    /// Removes all exemplars, and returns them in order of arrival.
    fn take_all(&mut self) -> impl Iterator<Item = StoredExemplar> + use<> {
        self.by_series.clear();
        self.tenants.clear();
        self.bytes = 0;
        std::mem::take(&mut self.by_number).into_values()
    }

    /// Drops the exemplars of deleted namespaces.
    pub fn keep_namespaces(&mut self, is_there: impl Fn(NamespaceId) -> bool) {
        self.retain(|namespace, _| is_there(namespace));
    }

    /// Drops the exemplars of the series that are not `is_kept`.
    pub fn retain(&mut self, is_kept: impl Fn(NamespaceId, &Labels) -> bool) {
        let is_kept = |series: &Series| is_kept(series.namespace, &series.labels);
        if self.by_series.keys().all(|series| is_kept(series)) {
            return;
        }

        for held in self.take_all().filter(|held| is_kept(&held.series)) {
            self.insert(LateExemplarPolicy::Accept, held);
        }
    }

    /// One step of a search for exemplars. Examines up to `count` series of a namespace that follow
    /// `last` in label order. Adds those that `matches` accepts to `found`, with their exemplars in
    /// `range_ns`. Returns the last series examined, which is the next step's `last`, or `None` if
    /// there was none left.
    pub fn find(
        &self,
        namespace: NamespaceId,
        (last, count): (Option<&Rc<Series>>, usize),
        range_ns: (i64, i64),
        matches: impl Fn(&[u8]) -> bool,
        found: &mut Vec<SeriesExemplars>,
    ) -> Option<Rc<Series>> {
        let begin = Rc::new(Series { namespace, labels: Labels::default() });
        let from = last.map_or(Bound::Included(&begin), Bound::Excluded);
        let mut reached = None;
        let all = self.by_series.range::<Rc<Series>, _>((from, Bound::Unbounded));

        for (series, numbers) in all.take_while(|(s, _)| s.namespace == namespace).take(count) {
            reached = Some(Rc::clone(series));
            if !matches(series.labels.as_bytes()) {
                continue;
            }

            let exemplars = numbers.iter().filter_map(|number| self.get(*number));
            let is_in_range =
                |one: &&Exemplar| (range_ns.0..=range_ns.1).contains(&one.timestamp.0);
            let exemplars = exemplars.map(|held| &held.exemplar).filter(is_in_range).cloned();
            let exemplars: Vec<_> = exemplars.collect();
            if !exemplars.is_empty() {
                found.push(SeriesExemplars { series: series.labels.clone(), exemplars });
            }
        }

        reached
    }

    fn get(&self, number: u64) -> Option<&StoredExemplar> {
        self.by_number.get(&number)
    }

    /// A range with the sequence numbers of all stored exemplars.
    #[must_use]
    pub fn numbers(&self) -> Range<u64> {
        *self.by_number.keys().next().unwrap_or(&self.next_number)..self.next_number
    }

    /// The longest prefix of the exemplars `numbers` that takes at most `bytes_max` bytes in the
    /// commit log, and an upper bound on its size. The prefix has at least one exemplar, if any is
    /// left.
    #[must_use]
    pub fn log_piece(&self, numbers: &Range<u64>, bytes_max: u64) -> (Range<u64>, u64) {
        let begin = numbers.start;
        let mut end = begin;
        let mut bytes = 0;
        for (number, held) in self.by_number.range(numbers.clone()) {
            let more = log_bytes_max(&held.series.labels, &held.exemplar);
            if bytes > 0 && bytes + more > bytes_max {
                break;
            }
            bytes += more;
            end = number + 1;
        }

        (begin..end, bytes)
    }

    /// Appends the exemplars of `numbers` that are still stored to `payload`.
    pub fn log(&self, numbers: Range<u64>, payload: &mut Payload) {
        for (_, StoredExemplar { exemplar, series }) in self.by_number.range(numbers) {
            payload.exemplar(series.namespace, series.labels.as_bytes(), exemplar);
        }
    }

    /// Buffers an exemplar that was read from the commit log. [`Self::finish_replay`] sorts and
    /// inserts the buffered ones.
    pub fn collect(&mut self, namespace: NamespaceId, one: SeriesExemplar) {
        let SeriesExemplar { series: labels, exemplar } = one;
        self.collected
            .push(StoredExemplar { exemplar, series: Rc::new(Series { namespace, labels }) });
        if self.collected.len() > self.count_max.saturating_mul(2).saturating_add(COLLECTED_MORE) {
            self.sort_collected();
        }
    }

    /// Sorts and deduplicates the collected exemplars, and drops those beyond the limit.
    fn sort_collected(&mut self) {
        let by_time = |a: &StoredExemplar, b: &StoredExemplar| {
            a.exemplar.cmp(&b.exemplar).then_with(|| a.series.cmp(&b.series))
        };
        self.collected.sort_by(by_time);
        self.collected.dedup();
        self.tenants.truncate(&mut self.collected, self.count_max);
    }

    /// Inserts the exemplars that replay collected, in order with those written meanwhile.
    pub fn finish_replay(&mut self) {
        let written = self.take_all();
        self.collected.extend(written);
        self.sort_collected();
        for held in std::mem::take(&mut self.collected) {
            self.insert(LateExemplarPolicy::Accept, held);
        }
    }
}

/// The most bytes that an exemplar takes in the commit log.
#[must_use]
pub fn log_bytes_max(series: &Labels, exemplar: &Exemplar) -> u64 {
    Payload::exemplar_bytes_max(series.as_bytes().len() + exemplar.labels.as_bytes().len())
}

#[cfg(test)]
mod tests;
