//! Writes on a replica, where the result does not depend on arrival order ([`crate::stamps`]).
//!
//! A sample is stored if no deletion covers it and it outranks the sample in memory with its
//! timestamp. Block files are not consulted: reads and compactions compare with those.
//!
//! Always holds: of the samples that memory has at a time, the last one written has the highest
//! rank. So memory is read, folded and flushed as on a single node.

use super::{NamespaceStore, StoreOutcome};
use crate::commitlog::Payload;
use crate::details::SeriesDetails;
use crate::histograms::PLACEHOLDER;
use crate::series::{SampleRoute, SeriesSample, State};
use crate::stamps::{DeletionScope, Rank, Stamp};
use m3_metric::{Details, Extra, Histogram, Sample, SeriesRef};
use std::cmp::Ordering;

/// The state of a replica write, carried from sample to sample.
pub(super) struct ReplicaWrite<'a> {
    buffer: &'a [u8],
    /// The start times of the stored samples, which are recorded after all samples.
    pub(super) starts: Vec<SeriesDetails>,
    /// The last series that was matched against the deletions, and the ranges that they cover.
    compared: Option<u32>,
    covers: Vec<DeletionScope>,
}

impl<'a> ReplicaWrite<'a> {
    pub(super) const fn new(buffer: &'a [u8]) -> Self {
        Self { buffer, starts: Vec::new(), compared: None, covers: Vec::new() }
    }
}

impl NamespaceStore {
    /// On a replica: stores a sample and appends it to the commit log's `payload`, unless it is
    /// deleted or loses to the stored sample with the same time. If downsampling rules drop its
    /// series, or have not been matched against it yet, a float is returned in
    /// `written.handed_back` instead.
    #[inline(always)]
    pub(super) fn write_joined(
        &mut self,
        series: u32,
        (sent, extra): (Sample, Option<&Extra>),
        joining: &mut ReplicaWrite<'_>,
        written: &mut StoreOutcome,
        payload: &mut Payload,
    ) {
        let Extra { histogram, details } = extra.copied().unwrap_or_default();
        let sample = SeriesSample { series, ts_ns: sent.timestamp.0, bits: sent.value_bits };
        if self.volumes.tombstones().may_delete(sample.ts_ns, details.stamp_ms)
            && self.is_deleted(sample, details.stamp_ms, joining)
        {
            written.counts.accepted += 1;
            written.counts.histograms += u64::from(histogram.is_some());
            return;
        }

        if let Some(histogram) = histogram {
            let content = histogram.bytes_in(joining.buffer);
            if !self.write_joined_histogram(sample, content, details, written, payload) {
                return;
            }
        } else {
            let route = self.present_route(series);
            if matches!(route, SampleRoute::Undecided | SampleRoute::HandedBack) {
                let series = SeriesRef::ordinal(series);
                return written.handed_back.push_with(Sample { series, ..sent }, extra);
            }

            written.counts.accepted += 1;
            if !self.join(sample, None, details) {
                return;
            }

            if route == SampleRoute::Watched {
                written.watched.push(sample);
            }
            self.log_series(series, payload);
            payload.set_stamp(self.id, details.stamp_ms);
            payload.sample(sample);
        }

        if details.start_ms != 0 {
            let details = Details::with_start(details.start_ms);
            joining.starts.push(SeriesDetails { series, ts_ns: sample.ts_ns, details });
        }
    }

    /// On a replica: stores and logs a histogram with the encoded bytes `content`. Returns false if
    /// it is invalid, or changes nothing because of the stored sample with the same time.
    #[cold]
    fn write_joined_histogram(
        &mut self,
        sample: SeriesSample,
        content: &[u8],
        details: Details,
        written: &mut StoreOutcome,
        payload: &mut Payload,
    ) -> bool {
        let histogram = match Histogram::decode(&mut &*content) {
            Ok(histogram) => histogram,
            Err(why) => {
                written.counts.bad.add(1, why.to_string());
                return false;
            }
        };
        written.counts.accepted += 1;
        written.counts.histograms += 1;

        let sample = SeriesSample { bits: PLACEHOLDER, ..sample };
        let is_stored = self.join(sample, Some(&histogram), details);
        if is_stored {
            self.watch_histogram(sample.series, sample.ts_ns, written);
            self.log_series(sample.series, payload);
            payload.set_stamp(self.id, details.stamp_ms);
            payload.histogram(self.id, sample.series, sample.ts_ns, content);
        }
        is_stored
    }

    #[cold]
    fn is_deleted(
        &mut self,
        sample: SeriesSample,
        stamp_ms: i64,
        joining: &mut ReplicaWrite<'_>,
    ) -> bool {
        if joining.compared.replace(sample.series) != Some(sample.series) {
            let labels = self.table.labels(sample.series);
            joining.covers.clear();
            joining.covers.extend(self.volumes.tombstones().covers(&labels, (i64::MIN, i64::MAX)));
        }

        let taking = joining.covers.iter().filter(|cover| cover.takes(sample.ts_ns, stamp_ms));
        let deleted_ms = taking.map(|cover| cover.stamp_ms).max();
        self.superseded_by = self.superseded_by.max(deleted_ms);

        // If this deleted sample has created its series, the series now has no samples. The flag
        // tells searches to filter such series out.
        self.has_idle |= deleted_ms.is_some();
        deleted_ms.is_some()
    }

    /// On a replica: adds a sample to memory, with its `histogram` and its write time (stamp), if
    /// any. Returns false, and adds nothing, if the stored sample with the same time wins or is
    /// equal.
    #[inline(always)]
    pub(super) fn join(
        &mut self,
        SeriesSample { series, ts_ns, bits }: SeriesSample,
        histogram: Option<&Histogram>,
        Details { start_ms, stamp_ms }: Details,
    ) -> bool {
        let rank = Rank { stamp_ms, bits, histogram };
        let is_idle = |store: &mut Self, _| !store.outranks_memory(series, ts_ns, rank, start_ms);
        if !self.append_unless(series, ts_ns, bits, is_idle) {
            return false;
        }

        if stamp_ms != 0 {
            self.stamps[State::Current as usize].set(series, Stamp { ts_ns, stamp_ms });
        }
        if bits == PLACEHOLDER {
            self.set_content(series, ts_ns, histogram);
        }
        true
    }

    #[cold]
    fn set_content(&mut self, series: u32, ts_ns: i64, histogram: Option<&Histogram>) {
        if let Some(histogram) = histogram {
            return self.push_histogram(series, ts_ns, histogram);
        }
        // This sample is a float that happens to have the bits of a histogram's placeholder. Any
        // histogram at the same time is deleted, or reads would return it instead of the float.
        for held in &mut self.histograms {
            if held.find(series, ts_ns).is_some() {
                self.stats.broken_streams +=
                    u64::from(held.delete(series, |ts| ts == ts_ns).is_err());
            }
        }
    }

    /// Whether a sample must be stored, given what memory has at the same timestamp. It must if
    /// there is nothing, if it ranks higher (by write time, then by value), or if it is equal but
    /// has a later start time.
    #[inline(never)]
    fn outranks_memory(&mut self, series: u32, ts_ns: i64, rank: Rank<'_>, start_ms: i64) -> bool {
        let mut stamps = self.stamps.iter().flat_map(|stamps| stamps.of(series, (ts_ns, ts_ns)));
        if rank.stamp_ms > 0 && stamps.all(|held| held.stamp_ms < rank.stamp_ms) {
            // The sample's write time (stamp) is later than any stored for this timestamp. So it
            // wins, and the stored value need not be decoded.
            return true;
        }

        drop(stamps);
        let Some((state, bits)) = self.held(series, ts_ns) else { return true };
        let state = state as usize;
        let stamp = self.stamps[state].of(series, (ts_ns, ts_ns)).next();
        let stamp_ms = stamp.map_or(0, |stamp| stamp.stamp_ms);
        let content =
            if bits == PLACEHOLDER { self.histograms[state].find(series, ts_ns) } else { None };

        match rank.compare(&Rank { stamp_ms, bits, histogram: content.as_ref() }) {
            Ordering::Equal if start_ms != 0 => {
                self.details[state].find(series, ts_ns).is_none_or(|held| held.start_ms < start_ms)
            }
            Ordering::Less => {
                self.superseded_by = self.superseded_by.max(Some(stamp_ms));
                false
            }
            order => order.is_gt(),
        }
    }
}
