//! Exemplars: single observations that are attached to a series, usually with a trace id.
//!
//! Always holds: an exemplar's labels have at most [`EXEMPLAR_CHARS_MAX`] characters, and those of
//! a request take at most [`REQUEST_BYTES_MAX`].

use crate::{Labels, LabelsBuilder, Timestamp};
use std::cmp::Ordering;

/// The most characters of an exemplar's label names and values together, as in OpenMetrics.
pub const EXEMPLAR_CHARS_MAX: usize = 128;
/// Bytes that the exemplars of one request may take in memory. Those beyond are left out.
pub const REQUEST_BYTES_MAX: usize = 4 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exemplar {
    pub timestamp: Timestamp,
    pub value_bits: u64,
    /// The exemplar's own labels, such as `trace_id`; may be empty.
    pub labels: Labels,
}

impl Exemplar {
    /// An exemplar with the labels `pairs`. Labels with an empty value are omitted. `None` if the
    /// labels have too many characters, or one has an empty name.
    pub fn new<'a>(
        pairs: impl IntoIterator<Item = (&'a str, &'a str)>,
        timestamp: Timestamp,
        value: f64,
    ) -> Option<Self> {
        let mut labels = LabelsBuilder::default();
        let mut chars = 0_usize;
        for (name, value) in pairs {
            chars = chars.saturating_add(name.chars().count() + value.chars().count());
            if name.is_empty() || chars > EXEMPLAR_CHARS_MAX {
                return None;
            }
            labels.set(name, value);
        }

        Some(Self { timestamp, value_bits: value.to_bits(), labels: labels.finish() })
    }

    #[must_use]
    pub const fn value(&self) -> f64 {
        f64::from_bits(self.value_bits)
    }

    /// Estimated bytes of memory.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.labels.as_bytes().len()
    }
}

/// The order within a series: by time, then value, then labels.
impl Ord for Exemplar {
    fn cmp(&self, other: &Self) -> Ordering {
        let by_time = self.timestamp.cmp(&other.timestamp);
        let by_value = || self.value().total_cmp(&other.value());
        by_time.then_with(by_value).then_with(|| self.labels.cmp(&other.labels))
    }
}

impl PartialOrd for Exemplar {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// An exemplar to be written, with its series.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeriesExemplar {
    pub series: Labels,
    pub exemplar: Exemplar,
}

/// The exemplars of one series in a query result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeriesExemplars {
    pub series: Labels,
    /// Sorted.
    pub exemplars: Vec<Exemplar>,
}

/// The exemplars of one request.
#[derive(Clone, Debug, Default)]
pub struct ExemplarBatch {
    all: Vec<SeriesExemplar>,
    bytes: usize,
}

impl ExemplarBatch {
    /// Adds an exemplar of `series`, unless the request's exemplars, with this one, exceed
    /// [`REQUEST_BYTES_MAX`] bytes of memory.
    pub fn push(&mut self, series: Labels, exemplar: Exemplar) {
        let bytes = size_of::<Labels>() + series.as_bytes().len() + exemplar.memory_bytes();
        self.bytes = self.bytes.saturating_add(bytes);
        if !self.is_full() {
            self.all.push(SeriesExemplar { series, exemplar });
        }
    }

    /// Counts `bytes` toward the request's limit on exemplar memory, for an exemplar that is
    /// skipped because its series has invalid labels.
    ///
    /// So the limit also bounds the time spent on parsing such labels.
    pub const fn leave_out(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_add(bytes);
    }

    /// Whether further exemplars will be left out.
    #[must_use]
    pub const fn is_full(&self) -> bool {
        self.bytes > REQUEST_BYTES_MAX
    }

    /// Sets missing timestamps to `now`.
    pub(crate) fn date(&mut self, now: Timestamp) {
        for SeriesExemplar { exemplar, .. } in &mut self.all {
            if exemplar.timestamp == Timestamp(0) {
                exemplar.timestamp = now;
            }
        }
    }

    #[must_use]
    pub fn as_slice(&self) -> &[SeriesExemplar] {
        &self.all
    }

    /// Removes all exemplars and frees their memory: most requests have none.
    pub fn clear(&mut self) {
        *self = Self::default();
    }

    /// Removes and returns all exemplars.
    pub fn take(&mut self) -> Vec<SeriesExemplar> {
        self.bytes = 0;
        std::mem::take(&mut self.all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_have_at_most_128_characters() {
        let of = |value: &str| Exemplar::new([("trace_id", value)], Timestamp(1), 2.0);
        let longest = "\u{20ac}".repeat(EXEMPLAR_CHARS_MAX - 8);
        assert_eq!(of(&longest).unwrap().labels.get("trace_id"), Some(longest.as_str()));
        assert_eq!(of(&format!("{longest}x")), None);
        assert_eq!(Exemplar::new([("", "x")], Timestamp(1), 2.0), None);
        assert!(of("").unwrap().labels.is_empty(), "a label without a value does not exist");
    }

    #[test]
    fn time_goes_before_value_before_labels() {
        let of = |ns, value, label| Exemplar::new([("a", label)], Timestamp(ns), value).unwrap();
        let sorted = [of(1, 5.0, "x"), of(2, -1.0, "y"), of(2, 1.0, "a"), of(2, 1.0, "b")];
        assert!(sorted.is_sorted_by(|a, b| a < b));
        assert_eq!(sorted[3].cmp(&of(2, 1.0, "b")), Ordering::Equal);
    }

    #[test]
    fn a_request_has_limited_memory() {
        let series = Labels::from_pairs([("a", "x".repeat(60_000).as_str())]).unwrap();
        let mut batch = ExemplarBatch::default();
        for ns in 0..1000 {
            batch.push(series.clone(), Exemplar::new([], Timestamp(ns), 1.0).unwrap());
        }
        assert!(batch.is_full() && (60..70).contains(&batch.as_slice().len()));
        batch.clear();
        assert!(!batch.is_full() && batch.take().is_empty());
    }
}
