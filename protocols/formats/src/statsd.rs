//! StatsD lines, `name:value|type|@rate`, with DogStatsD's tags and packed values.
//!
//! Suggested reading order: [`Statsd`], `line` (one line's parts), [`mapping`] (names to labels).
//!
//! | line | meaning |
//! |---|---|
//! | `jobs:3|c|@0.1` | a counter: 3 of every tenth, so 30; some call it `m`, a meter |
//! | `depth:7|g`, `depth:-2|g` | a gauge: 7; then 2 less |
//! | `took:12:15|ms`, `h` or `d` | a timer with two values |
//! | `users:ann|s` | a set: how many different ones there were |
//! | `jobs:3|c|#env:prod,canary` | the labels `env="prod"` and `canary="true"` |
//! | `jobs:1|c:12|ms` | two metrics of one name |
//!
//! Tags may also be part of the name; see `tags`. Values are stored unchanged, but if there are
//! [`mapping`]s a timer's milliseconds become seconds.
//!
//! DogStatsD's extensions: a counter or a gauge may have a timestamp (`|T1656581400`). A gauge with
//! a DogStatsD field is absolute, even with a sign. Events and service checks are only counted.
#![warn(clippy::arithmetic_side_effects)]

mod line;
pub mod mapping;
mod tags;
#[cfg(test)]
mod tests;
mod values;

pub use values::Values;

use crate::Skipped;
use crate::lines::lines;
use line::{LineError, Scale, Summary, ValueGroup, ValueGroups};
use m3_metric::memo::Memo;
use m3_metric::{Labels, Timestamp};
use mapping::{Mappings, Series};

/// Longest line in bytes. A packet over UDP has at most 65,535.
pub const LINE_BYTES_MAX: usize = 64 << 10;
/// Most bytes of a line when name and tags are repeated for each of its parts. This keeps a long
/// name from being looked up thousands of times for one packet.
const WRITTEN_OUT_BYTES_MAX: usize = 4 * LINE_BYTES_MAX;
/// Bytes of memory for the labels of known names, on each core.
const KNOWN_BYTES_MAX: usize = 64 << 20;

/// Receives decoded values. `id` is the canonical block of the metric's labels. Packed values come
/// in one call, because an id may be long.
pub trait Sink {
    /// Adds to a counter.
    fn counter(&mut self, id: &[u8], value: f64);
    /// Adds a timestamped increment to a counter.
    fn counter_at(&mut self, id: &[u8], time: Timestamp, value: f64);
    /// Sets a gauge, or changes it by `value` if `is_delta`.
    fn gauge(&mut self, id: &[u8], value: f64, is_delta: bool);
    fn gauge_at(&mut self, id: &[u8], time: Timestamp, value: f64);
    /// Adds values to a timer. Each stands for `weight` values.
    fn timer(&mut self, id: &[u8], values: &[f64], weight: f64);
    fn set(&mut self, id: &[u8], member: &[u8]);
}

/// The type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// `c` and `m`
    Counter,
    /// `g`
    Gauge,
    /// `ms`, `h` and `d`
    Timer,
    /// `s`
    Set,
}

/// Counts of what was decoded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Values that were given to the sink.
    pub values: u64,
    /// Values that a mapping drops.
    pub dropped: u64,
    /// Events and service checks, which are not metrics.
    pub events: u64,
    /// Invalid lines.
    pub skipped: Skipped,
}

/// Decodes StatsD lines. One per core.
#[derive(Debug)]
pub struct Statsd {
    mappings: Mappings,
    /// By kind, name and tags as they were sent; `None` is dropped.
    known: Memo<Option<CachedMetric>>,
    key: Vec<u8>,
    /// The values of a part.
    numbers: Vec<f64>,
}

#[derive(Debug)]
struct CachedMetric {
    labels: Labels,
    scale: Scale,
}

impl Statsd {
    #[must_use]
    pub fn new(mappings: Mappings) -> Self {
        let known = Memo::new(KNOWN_BYTES_MAX);
        Self { mappings, known, key: Vec::new(), numbers: Vec::new() }
    }

    pub fn read_lines(&mut self, part: &[u8], sink: &mut impl Sink, counts: &mut Counts) {
        for line in lines(part) {
            let line = line.trim_ascii_end();
            if line.starts_with(b"_e{") || line.starts_with(b"_sc|") {
                counts.events = counts.events.saturating_add(1);
            } else if let Err(why) = self.read_line(line, sink, counts) {
                counts.skipped.add(line, why);
            }
        }
    }

    fn read_line(
        &mut self,
        line: &[u8],
        sink: &mut impl Sink,
        counts: &mut Counts,
    ) -> Result<(), LineError> {
        let (name, parts) = ValueGroups::of(line)?;
        let mut written_out = 0_usize;
        for part in parts {
            let part = part?;
            written_out = written_out.saturating_add(name.len()).saturating_add(part.tags.len());
            if written_out > WRITTEN_OUT_BYTES_MAX {
                return Err(LineError::TooManyParts);
            }
            self.read_part(name, &part, sink, counts)?;
        }

        Ok(())
    }

    fn read_part(
        &mut self,
        name: &[u8],
        part: &ValueGroup<'_>,
        sink: &mut impl Sink,
        counts: &mut Counts,
    ) -> Result<(), LineError> {
        self.key.clear();
        self.key.extend([part.kind as u8, u8::from(part.is_in_ms)]);
        self.key.extend_from_slice(name);
        self.key.push(b'|');
        self.key.extend_from_slice(part.tags);

        let mappings = &self.mappings;
        let known = self.known.get(&self.key, || {
            let series = mappings.series(name, part)?;
            let known = series.map(|Series { labels, scale }| CachedMetric { labels, scale });
            let owned = known.as_ref().map_or(0, |known| known.labels.as_bytes().len());
            Ok::<_, LineError>((known, owned))
        })?;

        let unscaled = Scale { times: 1.0, by: 1.0 };
        let mut scale = known.as_ref().map_or(unscaled, |known| known.scale);
        if part.kind == Kind::Counter {
            scale.times /= part.rate;
        }

        // All values are parsed first, so that an invalid one leaves no partial update.
        let Summary { count, sum, gauge, is_delta } = part.read(scale, &mut self.numbers)?;
        let Some(CachedMetric { labels, .. }) = known else {
            counts.dropped = counts.dropped.saturating_add(count);
            return Ok(());
        };

        counts.values = counts.values.saturating_add(count);
        let id = labels.as_bytes();
        match (part.kind, part.time) {
            (Kind::Counter, Some(time)) => sink.counter_at(id, time, sum),
            (Kind::Gauge, Some(time)) => sink.gauge_at(id, time, gauge),
            (Kind::Counter, None) => sink.counter(id, sum),
            (Kind::Gauge, None) => sink.gauge(id, gauge, is_delta),
            // DogStatsD has no timestamps for timers and sets.
            (Kind::Timer, _) => sink.timer(id, &self.numbers, 1.0 / part.rate),
            (Kind::Set, _) => sink.set(id, part.values),
        }
        Ok(())
    }
}
