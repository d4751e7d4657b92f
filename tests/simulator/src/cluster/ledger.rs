//! The ledger of a cluster: what was sent and acknowledged, and so what a read may find.
//!
//! A read may find the effect of any request that was sent, unless one that was acknowledged before
//! the read began surely beats it. A request that failed may take effect at any later time, on some
//! replicas or all.
//!
//! With exact clocks a request beats all that were acknowledged before it was sent, as on a
//! standalone node. Otherwise it does if its stamp is surely higher. A client does not learn a
//! stamp, but knows bounds: the coordinator read the time between request and response, and that is
//! wrong by no more than the skew.

use crate::ledger::SampleKey;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// A sample that arrives at least this long after its timestamp has the clock as its stamp. Any
/// other has its own time, or the clock if it replaces a sample.
const LATE_AFTER_MS: i64 = 60_000;

#[derive(Clone, Copy, Debug)]
pub(super) struct RequestId(usize);

/// How many requests were acknowledged when a read began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct AckCount(u64);

impl AckCount {
    /// For reads that may be as old as they like.
    pub(super) const BEGINNING: Self = Self(0);
}

/// The series and times that a deletion covers.
#[derive(Clone, Debug)]
pub(super) struct SampleRange {
    pub series: RangeInclusive<u32>,
    pub times_ms: RangeInclusive<i64>,
}

impl SampleRange {
    pub(super) const fn all_of(series: RangeInclusive<u32>) -> Self {
        Self { series, times_ms: i64::MIN..=i64::MAX }
    }

    pub(super) fn contains(&self, (series, ms): SampleKey) -> bool {
        self.series.contains(&series) && self.times_ms.contains(&ms)
    }
}

/// The least and the most that a clock or a stamp can be.
#[derive(Clone, Copy, Debug)]
struct Bounds {
    least_ms: i64,
    most_ms: i64,
}

#[derive(Clone, Copy, Debug)]
struct Request {
    clock: Bounds,
    sent: AckCount,
    acked: Option<AckCount>,
}

/// The effect of one request on one series and time.
#[derive(Clone, Copy, Debug)]
struct Effect {
    /// `None` is a deletion.
    value: Option<u64>,
    stamp: Bounds,
    request: Request,
    is_acked_before: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Ledger {
    skew_ms: i64,
    are_clocks_exact: bool,
    requests: Vec<Request>,
    writes: BTreeMap<SampleKey, Vec<(RequestId, u64)>>,
    deletions: Vec<(RequestId, SampleRange)>,
    now: AckCount,
    /// So many requests, the first ones, may have been lost whatever their responses say.
    in_doubt: usize,
}

impl Ledger {
    pub(super) fn new(skew_ms: i64) -> Self {
        // Times are rounded to milliseconds.
        Self { skew_ms: skew_ms + 1, are_clocks_exact: skew_ms == 0, ..Self::default() }
    }

    pub(super) fn now(&self) -> AckCount {
        self.now
    }

    /// What was acknowledged before the clock of any node showed `ms`.
    pub(super) fn acked_by(&self, ms: i64) -> AckCount {
        let before = self.requests.iter().filter(|request| request.clock.most_ms <= ms);
        before.filter_map(|request| request.acked).max().unwrap_or_default()
    }

    pub(super) fn write(&mut self, samples: &BTreeMap<SampleKey, u64>, now_ms: i64) -> RequestId {
        let id = self.begin(now_ms);
        for (key, value) in samples {
            self.writes.entry(*key).or_default().push((id, *value));
        }
        id
    }

    pub(super) fn delete(&mut self, range: SampleRange, now_ms: i64) -> RequestId {
        let id = self.begin(now_ms);
        self.deletions.push((id, range));
        id
    }

    fn begin(&mut self, now_ms: i64) -> RequestId {
        let clock = Bounds { least_ms: now_ms - self.skew_ms, most_ms: i64::MAX };
        self.requests.push(Request { clock, sent: self.now, acked: None });
        RequestId(self.requests.len() - 1)
    }

    /// Treats all requests so far as failed: each may or may not have an effect.
    pub(super) fn doubt_all(&mut self) {
        self.in_doubt = self.requests.len();
        self.requests.iter_mut().for_each(|request| request.acked = None);
    }

    pub(super) fn ack(&mut self, id: RequestId, now_ms: i64) {
        if id.0 < self.in_doubt {
            return;
        }
        self.now.0 += 1;
        let request = &mut self.requests[id.0];
        request.acked = Some(self.now);
        request.clock.most_ms = now_ms + self.skew_ms;
    }

    /// The series and timestamps that were written to.
    pub(super) fn keys(&self) -> impl ExactSizeIterator<Item = SampleKey> {
        self.writes.keys().copied()
    }

    fn effects(&self, key: SampleKey, begun: AckCount) -> Vec<Effect> {
        let (_, ms) = key;
        let effect = |id: &RequestId, value: Option<u64>| {
            let request @ Request { clock, acked, .. } = self.requests[id.0];
            let is_punctual = value.is_some() && clock.least_ms < ms + LATE_AFTER_MS;
            let least_ms = if is_punctual { ms } else { clock.least_ms };
            let stamp = Bounds { least_ms, most_ms: clock.most_ms.max(ms) };
            Effect {
                value,
                stamp,
                request,
                is_acked_before: acked.is_some_and(|acked| acked <= begun),
            }
        };

        let writes = self.writes.get(&key).into_iter().flatten();
        let deletions = self.deletions.iter().filter(|(_, range)| range.contains(key));
        let deletions = deletions.map(|(id, _)| effect(id, None));
        writes.map(|(id, value)| effect(id, Some(*value))).chain(deletions).collect()
    }

    fn surely_beats(&self, one: &Effect, other: &Effect) -> bool {
        let is_later = other.request.acked.is_some_and(|acked| acked <= one.request.sent);
        is_later && (self.are_clocks_exact || one.stamp.least_ms > other.stamp.most_ms)
    }

    /// The values that a read may find at a series and time; `None` is no sample.
    pub(super) fn allowed(&self, key: SampleKey, begun: AckCount) -> Vec<Option<u64>> {
        let effects = self.effects(key, begun);
        let acked = || effects.iter().filter(|effect| effect.is_acked_before);
        let is_beaten = |one: &Effect| acked().any(|other| self.surely_beats(other, one));
        let unbeaten = effects.iter().filter(|one| !is_beaten(one));
        let untouched = acked().next().is_none().then_some(None);
        unbeaten.map(|effect| effect.value).chain(untouched).collect()
    }

    /// Validates the samples that a read of `range` has found.
    pub(super) fn validate(
        &self,
        begun: AckCount,
        range: &SampleRange,
        found: &BTreeMap<SampleKey, u64>,
    ) -> Result<(), String> {
        let is_missing = |key: &SampleKey| range.contains(*key) && !found.contains_key(key);
        for key in self.keys().filter(is_missing).chain(found.keys().copied()) {
            let value = found.get(&key).copied();
            if !self.allowed(key, begun).contains(&value) {
                let what =
                    value.map_or("is lost".to_owned(), |value| format!("must not be {value}"));
                return Err(format!("sample {key:?} {what}: {:?}", self.effects(key, begun)));
            }
        }

        Ok(())
    }

    /// How many samples a read may find in an area.
    pub(super) fn count(&self, begun: AckCount, range: &SampleRange) -> RangeInclusive<u64> {
        let keys = (*range.series.start(), i64::MIN)..=(*range.series.end(), i64::MAX);
        let mut least = 0;
        let mut most = 0;
        for (key, _) in self.writes.range(keys).filter(|(at, _)| range.times_ms.contains(&at.1)) {
            let allowed = self.allowed(*key, begun);
            least += u64::from(allowed.iter().all(Option::is_some));
            most += u64::from(allowed.iter().any(Option::is_some));
        }
        least..=most
    }
}
