//! The samples that a reader has decoded, and the remote writes that store them.

use crate::remote_write::forward::{append_floats, append_histograms, compress};
use m3_metric::Histogram;
use std::collections::HashMap;

/// Samples from which rows are full: enough for the sync of a write to cost little beside them.
const FULL_SAMPLES: usize = 32 << 10;
/// Bytes of labels and histograms from which rows are full.
const FULL_BYTES: usize = 512 << 10;
/// The most bytes of a sample in a remote write, and of the head of a series.
const FIELD_BYTES_MAX: usize = 22;
/// Different notes that are kept.
const NOTES_MAX: usize = 32;

pub(super) const NOTE_ROUNDED: &str = "times are rounded down to whole milliseconds";

/// A series' label bytes, and its native histograms with their times.
type HistogramRun = (Vec<u8>, Vec<(i64, Histogram)>);

/// Runs of samples, each of one series, in the order of the input.
#[derive(Debug, Default)]
pub struct Rows {
    labels: Vec<u8>,
    /// Where each run begins in `labels` and in the samples.
    starts: Vec<(usize, usize)>,
    times_ms: Vec<i64>,
    values: Vec<f64>,
    histograms: Vec<HistogramRun>,
    /// For each series with histograms: the times of its later floats, each with the number of
    /// runs in `histograms` before it. Floats are stored first, so those runs must omit the time.
    later_floats: HashMap<Vec<u8>, HashMap<i64, usize>>,
    notes: Vec<String>,
    /// The labels and buckets in `histograms`, roughly in bytes.
    histogram_bytes: usize,
    notes_taken: usize,
}

impl Rows {
    /// Appends samples of the series with these canonical label bytes.
    pub(super) fn push(&mut self, labels: &[u8], times_ms: &[i64], values: &[f64]) {
        debug_assert_eq!(times_ms.len(), values.len());
        if times_ms.is_empty() {
            return;
        }

        if self.starts.last().is_none_or(|(start, _)| self.labels[*start..] != *labels) {
            self.starts.push((self.labels.len(), self.times_ms.len()));
            self.labels.extend_from_slice(labels);
        }

        self.times_ms.extend_from_slice(times_ms);
        self.values.extend_from_slice(values);
        if let Some(floats) = self.later_floats.get_mut(labels) {
            floats.extend(times_ms.iter().map(|ms| (*ms, self.histograms.len())));
        }
    }

    pub(super) fn push_histograms(&mut self, labels: &[u8], histograms: Vec<(i64, Histogram)>) {
        let bytes = |(_, one): &(i64, Histogram)| {
            size_of::<Histogram>()
                + 16 * (one.positive.len() + one.negative.len() + one.bounds.len())
        };
        self.histogram_bytes += labels.len() + histograms.iter().map(bytes).sum::<usize>();
        self.histograms.push((labels.to_vec(), histograms));
        self.later_floats.entry(labels.to_vec()).or_default();
    }

    /// Records what the user should know about how the input was read, unless it is known.
    pub(super) fn note(&mut self, text: &str) {
        if self.notes.len() < NOTES_MAX && !self.notes.iter().any(|known| known == text) {
            self.notes.push(text.to_owned());
        }
    }

    /// The notes that have been added since the last call.
    pub fn take_notes(&mut self) -> &[String] {
        let taken = std::mem::replace(&mut self.notes_taken, self.notes.len());
        &self.notes[taken..]
    }

    #[must_use]
    pub fn is_full(&self) -> bool {
        self.times_ms.len() >= FULL_SAMPLES
            || self.labels.len() + self.histogram_bytes >= FULL_BYTES
    }

    /// Removes the samples.
    pub fn clear(&mut self) {
        self.labels.clear();
        self.starts.clear();
        self.times_ms.clear();
        self.values.clear();
        self.histograms.clear();
        self.later_floats.clear();
        self.histogram_bytes = 0;
    }

    /// The label bytes, times and values of each run of floats.
    pub fn floats(&self) -> impl Iterator<Item = (&[u8], &[i64], &[f64])> {
        let last = (self.labels.len(), self.times_ms.len());
        let ends = self.starts.iter().skip(1).copied().chain([last]);
        self.starts.iter().zip(ends).map(|(&(labels, first), (labels_end, end))| {
            (&self.labels[labels..labels_end], &self.times_ms[first..end], &self.values[first..end])
        })
    }

    /// The runs of histograms, without those that a later float overwrites.
    pub fn histograms(&self) -> impl Iterator<Item = (&[u8], &[(i64, Histogram)])> {
        self.histograms.iter().enumerate().flat_map(|(run, (labels, histograms))| {
            let floats = &self.later_floats[labels];
            let kept = histograms.split(move |(ms, _)| floats.get(ms).is_some_and(|at| run < *at));
            kept.filter(|kept| !kept.is_empty()).map(|kept| (&labels[..], kept))
        })
    }

    /// The samples as bodies of remote write 1.0, each of at most `bytes_max` after decompression
    /// unless a single sample needs more.
    pub fn remote_writes(&self, bytes_max: usize) -> impl Iterator<Item = Vec<u8>> {
        let mut runs = self.floats();
        let mut rest = runs.next();
        let mut histograms =
            self.histograms().flat_map(|(labels, all)| all.chunks(1).map(move |one| (labels, one)));
        let mut message = Vec::new();

        std::iter::from_fn(move || {
            message.clear();
            while let Some((labels, times_ms, values)) = rest {
                let room = bytes_max.saturating_sub(message.len() + labels.len() + FIELD_BYTES_MAX);
                let count = (room / FIELD_BYTES_MAX).max(message.is_empty().into());
                let count = count.min(times_ms.len());
                if count == 0 {
                    break;
                }

                append_floats(&mut message, labels, &times_ms[..count], &values[..count]);
                rest = if count < times_ms.len() {
                    Some((labels, &times_ms[count..], &values[count..]))
                } else {
                    runs.next()
                };
            }

            // The size of a histogram is known only afterwards, so half of the room is left for it.
            while rest.is_none()
                && message.len() <= bytes_max / 2
                && let Some((labels, one)) = histograms.next()
            {
                append_histograms(&mut message, labels, one);
            }

            (!message.is_empty()).then(|| compress(&message))
        })
    }
}
