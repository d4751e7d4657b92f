//! The ledger of a cluster: what was sent and acknowledged, and so what a read may find.
//!
//! Of all writes and deletions of one series and time the one with the highest stamp holds, and of
//! equal stamps the larger value. A client does not learn a stamp, but knows bounds: the clock of
//! the coordinator was read between request and answer, and is wrong by no more than the skew.
//!
//! So there is one rule. A read may find the effect of any request that was sent, unless one that
//! was acknowledged before the read began surely beats it. A request that failed may take effect at
//! any later time, on some replicas or all.

use crate::ledger::Place;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// A sample that arrives at least so much after its time has the clock as its stamp, any other its
/// own time.
const LATE_AFTER_MS: i64 = 60_000;

/// The number of a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ticket(usize);

/// How many requests were acknowledged when a read began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Moment(u64);

impl Moment {
    /// For reads that may be as old as they like.
    pub(super) const BEGINNING: Self = Self(0);
}

/// What a deletion is about.
#[derive(Clone, Debug)]
pub(super) struct Area {
    pub series: RangeInclusive<u32>,
    pub times_ms: RangeInclusive<i64>,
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
    acked: Option<Moment>,
}

/// What one request does to one place.
#[derive(Clone, Copy, Debug)]
struct Effect {
    /// `None` is a deletion.
    value: Option<u64>,
    stamp: Bounds,
    /// Whether it was acknowledged before the read.
    is_promised: bool,
}

impl Effect {
    fn surely_beats(&self, other: &Self) -> bool {
        let is_larger = self.value.zip(other.value).is_some_and(|(own, theirs)| {
            // Histograms have an order of their own. That replicas agree on it, their digests show.
            own > theirs && !is_histogram(own) && !is_histogram(theirs)
        });
        let (own, theirs) = (self.stamp.least_ms, other.stamp.most_ms);
        own > theirs || (own == theirs && is_larger)
    }
}

fn is_histogram(value: u64) -> bool {
    crate::clients::histogram_of(value as f64).is_some()
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    skew_ms: i64,
    requests: Vec<Request>,
    writes: BTreeMap<Place, Vec<(Ticket, u64)>>,
    deletions: Vec<(Ticket, Area)>,
    now: Moment,
}

impl Ledger {
    pub(super) fn new(skew_ms: i64) -> Self {
        // Times are rounded to milliseconds.
        Self { skew_ms: skew_ms + 1, ..Self::default() }
    }

    pub(super) fn now(&self) -> Moment {
        self.now
    }

    pub(super) fn write(&mut self, samples: &BTreeMap<Place, u64>, now_ms: i64) -> Ticket {
        let ticket = self.begin(now_ms);
        for (place, value) in samples {
            self.writes.entry(*place).or_default().push((ticket, *value));
        }
        ticket
    }

    pub(super) fn delete(&mut self, area: Area, now_ms: i64) -> Ticket {
        let ticket = self.begin(now_ms);
        self.deletions.push((ticket, area));
        ticket
    }

    fn begin(&mut self, now_ms: i64) -> Ticket {
        let clock = Bounds { least_ms: now_ms - self.skew_ms, most_ms: i64::MAX };
        self.requests.push(Request { clock, acked: None });
        Ticket(self.requests.len() - 1)
    }

    pub(super) fn ack(&mut self, ticket: Ticket, now_ms: i64) {
        self.now.0 += 1;
        let request = &mut self.requests[ticket.0];
        (request.acked, request.clock.most_ms) = (Some(self.now), now_ms + self.skew_ms);
    }

    /// All places that were written to.
    pub(super) fn places(&self) -> impl ExactSizeIterator<Item = Place> {
        self.writes.keys().copied()
    }

    fn effects(&self, place: Place, begun: Moment) -> Vec<Effect> {
        let (series, ms) = place;
        let effect = |ticket: &Ticket, value: Option<u64>| {
            let Request { clock, acked } = self.requests[ticket.0];
            let stamp =
                |clock| if value.is_some() && clock < ms + LATE_AFTER_MS { ms } else { clock };
            let stamp = Bounds { least_ms: stamp(clock.least_ms), most_ms: stamp(clock.most_ms) };
            Effect { value, stamp, is_promised: acked.is_some_and(|acked| acked <= begun) }
        };
        let writes = self.writes.get(&place).into_iter().flatten();
        let covers = |area: &Area| area.series.contains(&series) && area.times_ms.contains(&ms);
        let deletions = self.deletions.iter().filter(|(_, area)| covers(area));
        let deletions = deletions.map(|(ticket, _)| effect(ticket, None));
        writes.map(|(ticket, value)| effect(ticket, Some(*value))).chain(deletions).collect()
    }

    /// What a read may find at a place; `None` is no sample.
    fn allowed(&self, place: Place, begun: Moment) -> Vec<Option<u64>> {
        let effects = self.effects(place, begun);
        let promised = || effects.iter().filter(|effect| effect.is_promised);
        let unbeaten =
            effects.iter().filter(|one| !promised().any(|other| other.surely_beats(one)));
        let untouched = promised().next().is_none().then_some(None);
        unbeaten.map(|effect| effect.value).chain(untouched).collect()
    }

    /// Judges the samples that a read of `series` has found.
    pub(super) fn judge(
        &self,
        begun: Moment,
        series: &RangeInclusive<u32>,
        found: &BTreeMap<Place, u64>,
    ) -> Result<(), String> {
        let is_missing = |place: &Place| series.contains(&place.0) && !found.contains_key(place);
        for place in self.places().filter(is_missing).chain(found.keys().copied()) {
            let value = found.get(&place).copied();
            if !self.allowed(place, begun).contains(&value) {
                let what =
                    value.map_or("is lost".to_owned(), |value| format!("must not be {value}"));
                return Err(format!("sample {place:?} {what}: {:?}", self.effects(place, begun)));
            }
        }
        Ok(())
    }

    /// How many samples a read may find in an area.
    pub(super) fn count(&self, begun: Moment, area: &Area) -> RangeInclusive<u64> {
        let places = (*area.series.start(), i64::MIN)..=(*area.series.end(), i64::MAX);
        let (mut least, mut most) = (0, 0);
        for (place, _) in self.writes.range(places).filter(|(at, _)| area.times_ms.contains(&at.1))
        {
            let allowed = self.allowed(*place, begun);
            least += u64::from(allowed.iter().all(Option::is_some));
            most += u64::from(allowed.iter().any(Option::is_some));
        }
        least..=most
    }
}
