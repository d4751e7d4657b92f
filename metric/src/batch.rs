//! A write batch: the samples of one request, with their labels still encoded.
//!
//! A batch is a buffer and a list of samples that point into it. For remote write the buffer is the
//! decompressed body itself. So the labels of a known series need not be decoded: their bytes are
//! compared with the stored ones. A sample's label bytes are therefore *unchecked* until they are
//! found equal to a known series' canonical bytes, or are parsed with [`crate::Labels::parse`]. A
//! batch that was read without label bytes has fingerprints instead.

use crate::{
    ExemplarBatch, Fingerprint, Histogram, HistogramRef, Labels, Sample, Samples, SeriesRef, Span,
    Timestamp,
};

/// The samples of one request.
#[derive(Clone, Debug, Default)]
pub struct WriteBatch {
    /// The bytes that hold the label fields of every series, and the native histograms.
    pub buffer: Vec<u8>,
    /// The samples, in the order of the request.
    pub samples: Samples,
    /// The fingerprints of all samples' label bytes, if the bytes are not in the buffer.
    pub fingerprints: Vec<Fingerprint>,
    /// How many of the samples are stale markers that ended native histograms. They are stored like
    /// all markers, but the sender has counted them as histograms.
    pub histogram_markers: u64,
    /// The exemplars, each with its own copy of its series' labels.
    pub exemplars: ExemplarBatch,
    /// Whether the batch has OTLP deltas. Deltas with the same series and time add up, instead of
    /// overwriting each other.
    pub has_deltas: bool,
}

impl WriteBatch {
    #[inline]
    #[must_use]
    pub fn labels_of(&self, sample: &Sample) -> &[u8] {
        sample.series.labels_in(&self.buffer)
    }

    /// Adds a series, whose samples follow with [`Self::append`]. `None` if the batch is full: it
    /// holds 4 GiB of labels, far more than any request may have.
    #[inline]
    pub fn series(&mut self, labels: &Labels) -> Option<SeriesRef> {
        self.series_of_block(labels.as_bytes())
    }

    /// Like [`Self::series`], adds a series to the batch. `bytes` are its labels, already sorted
    /// and encoded as in [`Labels`].
    pub fn series_of_block(&mut self, bytes: &[u8]) -> Option<SeriesRef> {
        let offset = u32::try_from(self.buffer.len()).ok()?;
        let len = u32::try_from(bytes.len()).ok()?;
        offset.checked_add(len)?;
        self.buffer.extend_from_slice(bytes);
        Some(SeriesRef::labels(offset, len))
    }

    /// Adds a sample of `series`, which [`Self::series`] returned for this batch.
    #[inline]
    pub fn append(&mut self, series: SeriesRef, timestamp: Timestamp, value: f64) {
        self.samples.push(Sample { series, timestamp, value_bits: value.to_bits() });
    }

    /// Adds a native histogram of `series`. False if the batch is full.
    #[must_use]
    pub fn append_histogram(
        &mut self,
        series: SeriesRef,
        timestamp: Timestamp,
        histogram: &Histogram,
    ) -> bool {
        let begin = self.buffer.len();
        histogram.encode(&mut self.buffer);

        let place = u32::try_from(begin).ok().zip(u32::try_from(self.buffer.len()).ok());
        let Some((offset, end)) = place else {
            self.buffer.truncate(begin);
            return false;
        };

        let histogram = HistogramRef { offset, len: end - offset };
        self.samples.push_histogram(series, timestamp, histogram);
        true
    }

    /// Sets missing timestamps to `now`. In protobuf a missing timestamp is zero, the start of
    /// 1970, where no query would find the sample. If the request has other samples from 1970, its
    /// zeros are taken as real timestamps and kept.
    pub fn date(&mut self, now: Timestamp) {
        const NONE: Timestamp = Timestamp(0);
        const YEAR: Span = Span::from_s(365 * 24 * 3600);

        let samples = self.samples.as_mut_slice();
        // A fold without an early exit has no branch per sample. That is faster, since nearly no
        // request has a missing timestamp.
        if samples.iter().fold(false, |any, one| any | (one.timestamp == NONE)) {
            let is_early = |time| time != NONE && (NONE..NONE + YEAR).contains(&time);
            if samples.iter().any(|one| is_early(one.timestamp)) {
                return;
            }
            let undated = samples.iter_mut().filter(|one| one.timestamp == NONE);
            undated.for_each(|one| one.timestamp = now);
        }
        self.exemplars.date(now);
    }

    /// Empties the batch and keeps its memory.
    #[inline]
    pub fn clear(&mut self) {
        self.buffer.clear();
        self.clear_samples();
    }

    /// Removes the samples; the buffer keeps its bytes.
    pub fn clear_samples(&mut self) {
        self.samples.clear();
        self.fingerprints.clear();
        self.histogram_markers = 0;
        self.has_deltas = false;
        self.exemplars.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Exemplar;

    /// A batch with a sample of each kind at these times, after `WriteBatch::date`.
    fn dated(times: [i64; 3]) -> WriteBatch {
        let mut batch = WriteBatch::default();
        let labels = Labels::from_pairs([("a", "b")]).unwrap();
        let series = batch.series(&labels).unwrap();
        for timestamp in times.map(Timestamp) {
            batch.append(series, timestamp, 1.0);
            assert!(batch.append_histogram(series, timestamp, &Histogram::default()));
            batch.exemplars.push(labels.clone(), Exemplar::new([], timestamp, 1.0).unwrap());
        }

        batch.date(Timestamp(9));
        batch
    }

    fn assert_times(mut batch: WriteBatch, wanted: [i64; 3]) {
        let wanted = wanted.map(Timestamp);
        let times = batch.samples.as_slice().iter().map(|one| one.timestamp);
        assert!(times.eq(wanted.into_iter().flat_map(|time| [time, time])));
        let exemplars = batch.exemplars.take();
        assert!(exemplars.iter().map(|one| one.exemplar.timestamp).eq(wanted));
    }

    #[test]
    fn samples_without_a_timestamp_get_the_arrival_time() {
        const IN_2023: i64 = 1_700_000_000_000_000_000;
        assert_times(dated([0, IN_2023, -1]), [9, IN_2023, -1]);
        assert_times(dated([0, 0, 0]), [9, 9, 9]);
    }

    #[test]
    fn timestamp_zero_is_kept_beside_other_samples_from_1970() {
        let in_an_hour = Span::from_s(3600).0;
        assert_times(dated([0, in_an_hour, -1]), [0, in_an_hour, -1]);
    }
}
