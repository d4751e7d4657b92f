//! Merges the samples of a series across replicas or sources, and applies deletions by stamp.
//!
//! Always holds: the merge is commutative and idempotent.

use super::Runs;
use crate::stamps::{DeletionScope, Rank, Stamp};
use m3_metric::{Details, Histogram};
use std::cmp::{Ordering, max_by, max_by_key};
use zerocopy::IntoBytes;

/// A sample with its histogram and details.
#[derive(Clone, Copy)]
struct FullSample<'a> {
    ts_ns: i64,
    rank: Rank<'a>,
    start_ms: i64,
}

impl FullSample<'_> {
    /// Merges two samples with the same timestamp. The one with the later write time wins, or else
    /// the one with the larger value bits. The result gets the later of the two start times.
    fn join(self, other: Self) -> Self {
        let start_ms = max_by_key(self.start_ms, other.start_ms, |ms| (*ms != 0, *ms));
        Self { rank: max_by(self.rank, other.rank, Rank::compare), start_ms, ..self }
    }
}

impl Runs {
    /// Adds the write times (stamps) of samples. If a sample gets several, the last one added wins.
    pub fn push_stamps(&mut self, stamps: impl IntoIterator<Item = Stamp>) {
        self.stamps.extend(stamps);
    }

    #[cold]
    pub(super) fn assign_stamps(&mut self) {
        self.details.resize(self.times.len(), Details::NONE);
        let mut next = 0;
        for Stamp { ts_ns, stamp_ms } in self.stamps.drain(..) {
            let is_next = self.times.get(next) == Some(&ts_ns);
            if let Ok(at) = if is_next { Ok(next) } else { self.times.binary_search(&ts_ns) } {
                self.details[at].stamp_ms = stamp_ms;
                next = at + 1;
            }
        }
    }

    /// Makes the latest start time of a sample win, instead of the last one added.
    pub(crate) fn prefer_later_starts(&mut self) {
        self.detail_runs.sort_by_key(|run| run.details.start_ms);
    }

    /// Removes the samples that a deletion covers. Call [`Self::finalize`] first.
    pub fn hide(&mut self, cover: DeletionScope) {
        let first = self.times.partition_point(|ts| *ts < cover.from_ns);
        if self.times.get(first).is_some_and(|ts| *ts <= cover.to_ns) {
            let rest = self.split_off(cover.from_ns);
            let kept = rest.full_samples().filter(|one| !cover.takes(one.ts_ns, one.rank.stamp_ms));
            kept.for_each(|one| self.push_full(one));
            self.begin = self.times.len();
        }
    }

    /// Merges in the samples of the same series from another replica or another local source. Both
    /// must be finalized.
    ///
    /// Of two samples with the same timestamp, the one with the later write time (stamp) wins, or
    /// else the one whose value has the larger bits. The winner gets the later start time of the
    /// two.
    pub fn unite(&mut self, other: &Self) {
        let Some(first_ns) = other.times.first().filter(|_| !self.is_same(other)) else { return };
        let is_plain = |runs: &Self| runs.details.is_empty() && runs.histograms.is_empty();
        let begin = self.times.len();
        if self.times.last().is_none_or(|last_ns| last_ns < first_ns) {
            self.append(other);
        } else if is_plain(self) && is_plain(other) {
            self.append(other);
            self.merge(begin, |a, b| max_by_key(a, b, |value| value.to_bits()));
        } else {
            let rest = self.split_off(*first_ns);
            self.push_joined(&rest, other);
        }
        self.begin = self.times.len();
    }

    /// Like [`Self::unite`], with the samples that `read` adds to the cleared buffer `scratch`.
    pub(crate) fn unite_read<E>(
        &mut self,
        scratch: &mut Self,
        read: impl FnOnce(&mut Self) -> Result<(), E>,
    ) -> Result<(), E> {
        scratch.clear();
        scratch.want_details(self.wants_details);
        read(scratch)?;
        scratch.finalize();
        if self.times.is_empty() {
            std::mem::swap(self, scratch);
        } else {
            self.unite(scratch);
        }
        Ok(())
    }

    /// Removes the samples that `covering` makes redundant, and returns whether there were any.
    /// Both must be finalized.
    ///
    /// With `by_rank`, as on a replica, a sample is redundant if merging it would not change
    /// `covering`. Otherwise `covering` was written later, and any sample with the same timestamp
    /// is redundant.
    pub(crate) fn subtract(&mut self, covering: &Self, by_rank: bool) -> bool {
        let Some(first_ns) = self.times.first().copied() else { return false };
        let begin = covering.times.partition_point(|ts| *ts < first_ns);
        let same = begin..begin + self.times.len();
        let is_plain = |runs: &Self| runs.details.is_empty() && runs.histograms.is_empty();
        let is_copy = covering.times.get(same.clone()) == Some(&self.times)
            && covering.values[same].as_bytes() == self.values.as_bytes();
        if is_copy && is_plain(self) && covering.histograms.is_empty() {
            self.clear();
            return true;
        }

        let own = self.split_off(i64::MIN);
        let mut theirs = covering.full_samples_from(begin).peekable();
        for one in own.full_samples() {
            while theirs.next_if(|other| other.ts_ns < one.ts_ns).is_some() {}
            let is_covered = theirs.peek().is_some_and(|other| {
                let joined = one.join(*other);
                let adds_nothing =
                    joined.rank.compare(&other.rank).is_eq() && joined.start_ms == other.start_ms;
                other.ts_ns == one.ts_ns && (adds_nothing || !by_rank)
            });
            if !is_covered {
                self.push_full(one);
            }
        }
        self.begin = self.times.len();
        self.times.len() < own.times.len()
    }

    fn is_same(&self, other: &Self) -> bool {
        // Also compare the histograms' sums as bits, since 0 and -0 are equal as floats.
        let sum = |(_, histogram): &(i64, Histogram)| histogram.sum.to_bits();
        self.times == other.times
            && self.values.as_bytes() == other.values.as_bytes()
            && self.details == other.details
            && self.histograms == other.histograms
            && self.histograms.iter().map(sum).eq(other.histograms.iter().map(sum))
    }

    fn append(&mut self, other: &Self) {
        if !(self.details.is_empty() && other.details.is_empty()) {
            self.details.resize(self.times.len(), Details::NONE);
            self.details.extend_from_slice(&other.details);
            self.details.resize(self.times.len() + other.times.len(), Details::NONE);
        }
        self.times.extend_from_slice(&other.times);
        self.values.extend_from_slice(&other.values);
        self.histograms.extend_from_slice(&other.histograms);
    }

    #[cold]
    fn push_joined(&mut self, ours: &Self, theirs: &Self) {
        let mut ours = ours.full_samples().peekable();
        let mut theirs = theirs.full_samples().peekable();
        while let (Some(a), Some(b)) = (ours.peek().copied(), theirs.peek().copied()) {
            let next = match a.ts_ns.cmp(&b.ts_ns) {
                Ordering::Less => a,
                Ordering::Equal => a.join(b),
                Ordering::Greater => b,
            };
            ours.next_if(|one| one.ts_ns == next.ts_ns);
            theirs.next_if(|one| one.ts_ns == next.ts_ns);
            self.push_full(next);
        }

        ours.chain(theirs).for_each(|one| self.push_full(one));
    }

    /// Takes the samples from `from_ns` on.
    fn split_off(&mut self, from_ns: i64) -> Self {
        let at = self.times.partition_point(|ts| *ts < from_ns);
        let histograms = self.histograms.partition_point(|(ts, _)| *ts < from_ns);
        Self {
            times: self.times.split_off(at),
            values: self.values.split_off(at),
            histograms: self.histograms.split_off(histograms),
            details: self.details.split_off(at.min(self.details.len())),
            ..Self::default()
        }
    }

    fn full_samples(&self) -> impl Iterator<Item = FullSample<'_>> {
        self.full_samples_from(0)
    }

    /// The samples from number `begin` on.
    fn full_samples_from(&self, begin: usize) -> impl Iterator<Item = FullSample<'_>> {
        let from_ns = self.times.get(begin).copied().unwrap_or(i64::MAX);
        let skipped = self.histograms.partition_point(|(ts, _)| *ts < from_ns);
        let mut histograms = self.histograms[skipped..].iter().peekable();
        (begin..self.times.len()).map(move |at| {
            let ts_ns = self.times[at];
            let bits = self.values[at].to_bits();
            let histogram = histograms.next_if(|(ts, _)| *ts == ts_ns).map(|(_, one)| one);
            let Details { start_ms, stamp_ms } = self.details.get(at).copied().unwrap_or_default();
            FullSample { ts_ns, rank: Rank { stamp_ms, bits, histogram }, start_ms }
        })
    }

    fn push_full(&mut self, FullSample { ts_ns, rank, start_ms }: FullSample<'_>) {
        let details = Details { start_ms, stamp_ms: rank.stamp_ms };
        if !(details.is_none() && self.details.is_empty()) {
            self.details.resize(self.times.len(), Details::NONE);
            self.details.push(details);
        }
        self.push(ts_ns, rank.bits);
        self.histograms.extend(rank.histogram.map(|histogram| (ts_ns, histogram.clone())));
    }
}
