//! Finds cumulative counters that several processes write under one resource, and summaries that
//! are not cumulative.
//!
//! A point says that its counter has existed from its start to its time. So if two points of one
//! series have different starts and overlapping lifetimes, they come from different writers. A
//! counter that keeps falling without a new start also has several writers. Only a few counters of
//! each resource are compared: those with the lowest hashes, so that replicas of an application
//! mostly have the same ones compared.
#![warn(clippy::arithmetic_side_effects)]

use super::series::fields_of;
use super::{Export, Metric, messages};
use crate::points::CounterPoint;
use crate::proto::{Reader, Value};
use foldhash::fast::FixedState;
use m3_metric::Timestamp;
use m3_metric::family::MetricType;
use m3_metric::murmur3::murmur3_32;
use std::hash::{BuildHasher, Hasher};

/// The size of the hash table of counters that a node remembers. On a collision, the new counter
/// replaces the old one.
const WATCHED_MAX: usize = 16_384;
/// The most counters of one resource that are compared. `SAMPLED_MAX` is the limit for a whole
/// request.
const SAMPLED_PER_RESOURCE: usize = 4;
const SAMPLED_MAX: usize = 1024;
/// Two writers that overlap for less than this are taken for a rolling restart, unless the counter
/// has fallen `FALLS_MIN` times.
const OVERLAP_MIN_MS: i64 = 180_000;
const FALLS_MIN: u32 = 6;
/// The count of a counter's falls starts again after this long without a fall.
const FALLS_WITHIN_MS: i64 = 600_000;
/// Start times that differ by less than this may be one writer's estimates of the same time.
const START_ERROR_MS: u64 = 1500;
const START_JITTER_MS: u64 = 10;
/// A summary is reported as delta if this many points in a row start at or after the time of the
/// previous point. Fewer may be restarts of the process.
const RESTARTS_MIN: u32 = 3;

/// Why the rates of a series are wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finding {
    SeveralWriters,
    /// A summary's count covers only its last interval instead of being cumulative. OTLP has no
    /// field that would say so.
    DeltaSummary,
}

#[derive(Clone, Copy, Debug)]
struct Seen {
    key: [u32; 4],
    start_ms: i64,
    /// The most recent start time that differed from `start_ms`.
    other_start_ms: i64,
    time_ms: i64,
    value: f64,
    falls: u32,
    last_fall_ms: i64,
    /// How many points of a summary in a row have started at or after the previous point's time.
    restarts: u32,
}

/// The last points of some counters.
#[derive(Debug, Default)]
pub struct Writers {
    seen: Vec<Option<Seen>>,
}

impl Writers {
    /// Remembers an OTLP data point, and compares it with the previous point of its series, to
    /// detect that several processes write one counter, or that a summary is not cumulative.
    /// `labels` is a hash of the labels that the request adds to its series.
    pub fn compare(&mut self, point: &CounterPoint, labels: u32) -> Option<Finding> {
        let CounterPoint { key: [metric, attributes, resource], start_ms, time_ms, value, .. } =
            *point;
        let key = [metric, attributes, resource, labels];
        let mut new = Seen {
            key,
            start_ms,
            other_start_ms: 0,
            time_ms,
            value,
            falls: 0,
            last_fall_ms: time_ms,
            restarts: 0,
        };

        self.seen.resize(WATCHED_MAX, None);
        let hash = key.iter().fold(0, |hash, part| murmur3_32(hash, &part.to_le_bytes()));
        let place = &mut self.seen[hash as usize % WATCHED_MAX];
        let old = place.replace(new).filter(|old| old.key == key)?;

        if point.is_summary && start_ms >= old.time_ms {
            new.restarts = old.restarts.saturating_add(1);
            *place = Some(new);
            return (new.restarts >= RESTARTS_MIN).then_some(Finding::DeltaSummary);
        }

        let overlap_ms = old.time_ms.min(time_ms).saturating_sub(old.start_ms.max(start_ms));
        // Report no overlap for a summary that seems to count per interval (`restarts > 0`). The
        // finding `SeveralWriters` advises giving each sender its own `instance` label, which would
        // not make the rates of such a summary correct.
        if overlap_ms <= 0 || old.restarts > 0 {
            return None;
        }

        let has_fallen = old.time_ms <= time_ms && value < old.value;
        if time_ms.saturating_sub(old.last_fall_ms) <= FALLS_WITHIN_MS {
            new.falls = old.falls;
        }
        match has_fallen {
            true => new.falls = new.falls.saturating_add(1),
            false => new.last_fall_ms = old.last_fall_ms,
        }
        let starts_apart_ms = old.start_ms.abs_diff(start_ms);
        new.other_start_ms = if starts_apart_ms > 0 { old.start_ms } else { old.other_start_ms };
        *place = Some(new);

        // If two processes write the counter, the start time alternates between two values. It can
        // also alternate for one process that estimates its start, but then the values differ by
        // whole seconds or by a few milliseconds, so those cases are excluded.
        let alternates = start_ms == old.other_start_ms
            && starts_apart_ms > START_JITTER_MS
            && !starts_apart_ms.is_multiple_of(1000);
        let is_other =
            starts_apart_ms > START_ERROR_MS || alternates || has_fallen && starts_apart_ms > 0;
        let has_several =
            is_other && overlap_ms >= OVERLAP_MIN_MS || has_fallen && new.falls >= FALLS_MIN;
        has_several.then_some(Finding::SeveralWriters)
    }
}

impl Export<'_> {
    /// Keeps `point` for the later check whether several processes write its counter. Only the few
    /// counters of each resource with the lowest hashes are kept. `name` is a hash of the metric
    /// and the scope, and `data` is the protobuf field of the metric's data.
    pub(super) fn sample_counter(
        &mut self,
        metric: &Metric<'_>,
        (name, data): (u32, u64),
        metric_type: MetricType,
        point: &[u8],
    ) {
        let last = self.counters.get(SAMPLED_PER_RESOURCE - 1);
        if last.is_some_and(|last| last.key[0] < name) {
            return;
        }

        let key = [name, hash_attributes(data, point), self.target.hash];
        if last.is_some_and(|last| last.key < key) {
            return;
        }

        let (start_ms, time_ms, value) = read_point(data, point);
        if start_ms > 0 {
            let metric = metric.name.clone();
            let job = self.target.job().to_owned();
            let value = if metric_type == MetricType::Gauge { 0.0 } else { value };
            let is_summary = metric_type == MetricType::Summary;
            let point = CounterPoint { metric, job, key, start_ms, time_ms, value, is_summary };
            match self.counters.binary_search_by_key(&key, |one| one.key) {
                Ok(at) => self.counters[at] = point,
                Err(at) => self.counters.insert(at, point),
            }
            self.counters.truncate(SAMPLED_PER_RESOURCE);
        }
    }

    /// At the end of an OTLP resource, adds the counters that [`Self::sample_counter`] has picked
    /// from it to the request's list. They are later checked for having several writers.
    pub(super) fn keep_counters(&mut self) {
        let kept = &mut self.read.points.counters;
        let room = SAMPLED_MAX.saturating_sub(kept.len());
        kept.extend(self.counters.drain(..).take(room));
    }
}

/// Whether the first point in a metric's encoded data has a start time. A sender gives one to all
/// points of a metric or to none, and without it there is nothing to compare.
pub(super) fn has_starts(data: u64, frame: &[u8]) -> bool {
    let first = messages(frame).flatten().find(|(number, _)| *number == 1);
    first.is_some_and(|(_, point)| read_point(data, point).0 > 0)
}

/// A hash of the attributes of an encoded point, which does not depend on their order.
fn hash_attributes(data: u64, point: &[u8]) -> u32 {
    let (attributes, _) = fields_of(data);
    let mut sum = 0_u32;

    let mut reader = Reader::new(point);
    while let Ok(Some(field)) = reader.next() {
        if let Value::Bytes(attribute) = field.value
            && field.number == attributes
        {
            let mut hasher = FixedState::default().build_hasher();
            hasher.write(attribute);
            sum = sum.wrapping_add(hasher.finish() as u32);
        }
    }
    sum
}

/// The start, the time, and the value or count of an encoded point.
#[allow(clippy::cast_precision_loss, reason = "a sample is a double")]
fn read_point(data: u64, point: &[u8]) -> (i64, i64, f64) {
    let to_ms = |ns: u64| Timestamp(ns.cast_signed()).to_ms();
    let mut start_ms = 0;
    let mut time_ms = 0;
    let mut value = 0.0;

    let mut reader = Reader::new(point);
    while let Ok(Some(field)) = reader.next() {
        let Value::Fixed64(bits) = field.value else { continue };
        match (data, field.number) {
            (_, 2) => start_ms = to_ms(bits),
            (_, 3) => time_ms = to_ms(bits),
            (7, 4) => value = f64::from_bits(bits),
            (7, 6) | (9..=11, 4) => value = bits.cast_signed() as f64,
            _ => {}
        }
    }
    (start_ms, time_ms, value)
}

#[cfg(test)]
#[allow(clippy::arithmetic_side_effects, reason = "the numbers are small")]
mod tests {
    use super::*;

    /// Whether points of one counter, each with start, time and value, show several writers.
    fn has_several(points: impl IntoIterator<Item = (i64, i64, i64)>) -> bool {
        has_several_in_ms(points.into_iter().map(|(start, time, n)| (start * 1000, time * 1000, n)))
    }

    fn has_several_in_ms(points: impl IntoIterator<Item = (i64, i64, i64)>) -> bool {
        let mut writers = Writers::default();
        points.into_iter().any(|(start_ms, time_ms, value)| {
            let point = CounterPoint {
                metric: String::new(),
                job: String::new(),
                key: [1, 2, 3],
                start_ms,
                time_ms,
                value: value as f64,
                is_summary: false,
            };
            writers.compare(&point, 0) == Some(Finding::SeveralWriters)
        })
    }

    #[test]
    fn a_counter_is_identified_by_its_attributes_in_any_order() {
        // An attribute is field 7 of the point of a sum, and an exemplar field 5.
        let hash = |point: &[u8]| hash_attributes(7, point);
        assert_eq!(hash(b"\x3a\x01a\x3a\x01b"), hash(b"\x3a\x01b\x2a\x01x\x3a\x01a"));
        assert_ne!(hash(b"\x3a\x01a\x3a\x01b"), hash(b"\x3a\x01a\x3a\x01c"));
    }

    #[test]
    fn replicas_are_told_from_restarts_and_from_a_start_that_is_estimated() {
        assert!(has_several([(10, 600, 5), (40, 630, 90)]));
        assert!(has_several((1..20).flat_map(|n| [(10, 11 + n, 9 * n), (11, 11 + n, n)])));

        assert!(has_several((1..20).flat_map(|n| [(10, 60 * n, 9 * n), (10, 60 * n, n)])));
        assert!(has_several((1..20).flat_map(|n| [(10, 60 * n, n), (13, 60 * n + 3, n)])));

        let together =
            |ms: i64| (1..20).flat_map(move |n| [(10, 60_000 * n, n), (10 + ms, 60_000 * n, n)]);
        assert!(has_several_in_ms(together(20)) && !has_several_in_ms(together(2)));

        assert!(!has_several((1..999).map(|n| (10, 60 * n, n % 60))));
        assert!(!has_several((1..20).map(|n| (600 * n, 600 * n + 590, 5))));
        assert!(!has_several([(10, 600, 90), (570, 630, 1), (10, 660, 95), (570, 690, 2)]));
        assert!(!has_several((1..99).map(|n| (10 + n % 2, 60 * n, n))));
    }
}
