//! Annotations: the warnings and infos of a query result.
//!
//! As in Prometheus, annotations with the same text are merged, and keep the position where they
//! were last raised. The position is added only when the texts are built.

use crate::number::{general, rfc3339};

use m3_metric::quote::quote;
use m3_metric::wire::{Reader, Wire, WireError, numbers, record};
use std::collections::BTreeMap;

mod deltas;
mod histogram;

pub(crate) use deltas::DeltaNote;
pub(crate) use histogram::{Note, Notes};

/// Most texts of each kind that are returned, as in Prometheus' API.
pub const ANNOTATIONS_MAX: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Warning,
    Info,
}

/// Where and by how much the buckets of a histogram were corrected.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Correction {
    pub(crate) time_ms: i64,
    pub(crate) bucket_min: f64,
    pub(crate) bucket_max: f64,
    pub(crate) difference_max: f64,
}

#[derive(Clone, Copy, Debug, PartialEq)]
struct Corrections {
    first_ms: i64,
    last_ms: i64,
    bucket_min: f64,
    bucket_max: f64,
    difference_max: f64,
    count: u64,
}

#[derive(Clone, Debug, PartialEq)]
struct Annotation {
    pos: Pos,
    corrections: Option<Corrections>,
}

/// A half-open range of byte offsets in the query's text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Pos {
    /// Offset of the first byte.
    pub start: u32,
    /// Offset after the last byte.
    pub end: u32,
}

numbers!(Kind { Warning = 0, Info = 1 });
record!(Annotation { pos, corrections });
record!(Corrections { first_ms, last_ms, bucket_min, bucket_max, difference_max, count });

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Annotations(BTreeMap<(Kind, String), Annotation>);

impl Annotations {
    pub(crate) fn warn(&mut self, text: &str, pos: Pos) {
        self.add(Kind::Warning, text, pos);
    }
    pub(crate) fn info(&mut self, text: &str, pos: Pos) {
        self.add(Kind::Info, text, pos);
    }

    fn add(&mut self, kind: Kind, text: &str, pos: Pos) {
        self.0.insert((kind, text.to_owned()), Annotation { pos, corrections: None });
    }

    /// Warns that `q` is not between 0 and 1.
    pub(crate) fn quantile_out_of_range(&mut self, q: f64, pos: Pos) {
        let text = format!("quantile value should be between 0 and 1, got {}", general(q, None));
        self.warn(&text, pos);
    }

    /// Adds the info that `rate` or `increase` was applied to a metric not named like a counter.
    pub(crate) fn maybe_not_counter(&mut self, metric: &str, pos: Pos) {
        let text = format!(
            "metric might not be a counter, name does not end in _total/_sum/_count/_bucket: \
             {}",
            quote(metric)
        );
        self.info(&text, pos);
    }

    /// Warns that a sample's start timestamp is before the previous sample, which suggests that
    /// several counters write to one series.
    pub(crate) fn overlapping_starts(&mut self, metric: &str, pos: Pos) {
        let text = format!(
            "sample has start time that overlaps with previous sample timestamp for metric {}",
            quote(metric)
        );
        self.warn(&text, pos);
    }

    /// Adds the info that `histogram_quantile` had to correct buckets that were not monotonic.
    pub(crate) fn corrected(&mut self, correction: Correction, metric: &str, pos: Pos) {
        let text = format!(
            "input to histogram_quantile needed to be fixed for monotonicity (see \
             https://prometheus.io/docs/prometheus/latest/querying/functions/\
             #histogram_quantile){}",
            of_metric(metric)
        );

        let all = Corrections {
            first_ms: correction.time_ms,
            last_ms: correction.time_ms,
            bucket_min: correction.bucket_min,
            bucket_max: correction.bucket_max,
            difference_max: correction.difference_max,
            count: 1,
        };

        self.add_corrections((Kind::Info, text), all, pos);
    }

    fn add_corrections(&mut self, key: (Kind, String), mut all: Corrections, pos: Pos) {
        let entry = self.0.entry(key);
        let annotation = entry.or_insert(Annotation { pos, corrections: None });
        if let Some(before) = annotation.corrections {
            all.first_ms = all.first_ms.min(before.first_ms);
            all.last_ms = all.last_ms.max(before.last_ms);
            all.bucket_min = all.bucket_min.min(before.bucket_min);
            all.bucket_max = all.bucket_max.max(before.bucket_max);
            all.difference_max = all.difference_max.max(before.difference_max);
            all.count = all.count.saturating_add(before.count);
        }
        annotation.corrections = Some(all);
    }

    pub(crate) fn merge(&mut self, other: Self) {
        for (key, annotation) in other.0 {
            match annotation.corrections {
                Some(all) => self.add_corrections(key, all, annotation.pos),
                None => _ = self.0.insert(key, annotation),
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Warnings and infos as texts with line and column in `query` (line 1 if the query is not
    /// known).
    pub(crate) fn texts(&self, query: Option<&str>) -> (Vec<String>, Vec<String>) {
        let mut warnings = Vec::new();
        let mut infos = Vec::new();
        let mut warnings_left = 0;
        let mut infos_left = 0;

        for ((kind, text), annotation) in &self.0 {
            let (texts, left, name) = match kind {
                Kind::Warning => (&mut warnings, &mut warnings_left, "warning"),
                Kind::Info => (&mut infos, &mut infos_left, "info"),
            };
            if texts.len() == ANNOTATIONS_MAX {
                *left += 1;
                continue;
            }

            let details = annotation.corrections.map(describe).unwrap_or_default();
            let place = place(annotation.pos, query);
            texts.push(format!("PromQL {name}: {text}{details} ({place})"));
        }

        if warnings_left > 0 {
            warnings.push(format!("{warnings_left} more warning annotations omitted"));
        }
        if infos_left > 0 {
            infos.push(format!("{infos_left} more info annotations omitted"));
        }
        (warnings, infos)
    }
}

fn describe(all: Corrections) -> String {
    format!(
        ", from buckets {} to {}, with a max diff of {}, over {} samples from {} to {}",
        general(all.bucket_min, None),
        general(all.bucket_max, None),
        general(all.difference_max, Some(2)),
        all.count,
        rfc3339(all.first_ms.div_euclid(1000)),
        rfc3339(all.last_ms.div_euclid(1000)),
    )
}

impl Wire for Annotations {
    fn write(&self, out: &mut Vec<u8>) {
        self.0.len().write(out);
        for (key, annotation) in &self.0 {
            key.write(out);
            annotation.write(out);
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, WireError> {
        let all: Vec<((Kind, String), Annotation)> = Wire::read(from)?;
        Ok(Self(all.into_iter().collect()))
    }
}

/// The suffix ` for metric name "x"` of a message; empty if `name` is empty.
pub(crate) fn of_metric(name: &str) -> String {
    if name.is_empty() { String::new() } else { format!(" for metric name {}", quote(name)) }
}

/// Line and column of `pos`, both from 1; columns count bytes.
fn place(pos: Pos, query: Option<&str>) -> String {
    let start = pos.start as usize;
    let before = query.and_then(|q| q.as_bytes().get(..start)).unwrap_or_default();
    let line = before.iter().filter(|b| **b == b'\n').count() + 1;
    let column = match before.iter().rposition(|b| *b == b'\n') {
        Some(newline) => start - newline,
        None => start + 1,
    };
    format!("{line}:{column}")
}
