//! Writes that arrive while the commit log is replayed (decision 0047).
//!
//! Their series are found or added, and their samples are logged, as at any other time. But the
//! samples wait in a queue until the replay has ended. So they replace replayed samples with the
//! same time, no replayed deletion reaches them, and the replay still appends in order.
//!
//! Always holds: samples leave the queue in the order of the commit log. Nothing reads, deletes or
//! freezes samples while there is a queue.

use super::conflicts::Conflicts;
use super::{LearnedSeries, NamespaceStore, StoreOutcome};
use crate::commitlog::Payload;
use crate::details::SeriesDetails;
use crate::series::{NO_SUCCESSOR, SampleRoute, SeriesSample, State};
use crate::table::Lookahead;
use m3_metric::samples::SampleRange;
use m3_metric::{Details, Histogram, Sample, SeriesRef};
use std::collections::VecDeque;

/// The writes that wait for the end of the replay.
#[derive(Default)]
pub(super) struct DeferredWrites {
    queue: VecDeque<DeferredWrite>,
    /// Bytes of memory of all writes that were queued.
    bytes: usize,
}

/// The samples of one write, in the order in which they are stored.
#[derive(Default)]
struct DeferredWrite {
    floats: Vec<SeriesSample>,
    /// Series, time and canonical bytes, which take less memory than a [`Histogram`].
    histograms: Vec<(u32, i64, Box<[u8]>)>,
    details: Vec<SeriesDetails>,
}

impl DeferredWrite {
    fn memory_bytes(&self) -> usize {
        let contents: usize = self.histograms.iter().map(|(_, _, content)| content.len()).sum();
        let lists = size_of_val(&self.histograms[..]) + size_of_val(&self.details[..]);
        size_of::<Self>() + self.floats.capacity() * size_of::<SeriesSample>() + lists + contents
    }
}

impl NamespaceStore {
    /// From now on queues the samples of writes instead of storing them, as is needed while the
    /// commit log is replayed. That ends when [`Self::store_deferred`] has emptied the queue.
    ///
    /// # Panics
    ///
    /// On a replica, which must compare a write with what it has before it responds.
    pub fn defer_writes(&mut self) {
        assert!(!self.volumes.is_replica(), "a replica replays before it accepts writes");
        self.deferred.get_or_insert_default();
    }

    /// The memory in bytes of the writes that were queued during the replay of the commit log. A
    /// write that has been stored since still counts, until the queueing ends.
    #[must_use]
    pub fn deferred_bytes(&self) -> u64 {
        self.deferred.as_ref().map_or(0, |deferred| deferred.bytes as u64)
    }

    /// Whether `count` more series are within the limit.
    #[must_use]
    pub fn has_room_for(&self, count: usize) -> bool {
        self.series_max.saturating_sub(self.table.count()) as usize >= count
    }

    /// Stores the oldest queued write and returns true. If there is none, writes are stored
    /// directly from now on.
    ///
    /// # Panics
    /// If a queued histogram has changed in memory.
    pub fn store_deferred(&mut self) -> bool {
        let Some(write) = self.deferred.as_mut().and_then(|all| all.queue.pop_front()) else {
            self.deferred = None;
            return false;
        };

        for SeriesSample { series, ts_ns, bits } in write.floats {
            self.append(series, ts_ns, bits);
        }

        for (series, ts_ns, content) in write.histograms {
            let histogram = Histogram::decode(&mut &*content).expect("its write has decoded it");
            self.append_histogram(series, ts_ns, &histogram);
        }

        for one in write.details {
            self.details[State::Current as usize].note(one);
        }
        true
    }

    /// Like [`Self::write`], but queues the samples until the commit log has been replayed. All go
    /// to the commit log, since duplicates cannot be recognized before the replay has ended.
    #[cold]
    pub(super) fn write_deferred(
        &mut self,
        samples: SampleRange<'_>,
        buffer: &[u8],
        payload: &mut Payload,
    ) -> StoreOutcome {
        let mut written = StoreOutcome::default();
        let mut write = DeferredWrite::default();
        write.floats.reserve_exact(samples.len());

        let mut previous = NO_SUCCESSOR;
        let mut lookahead = Lookahead::default();

        for (position, (sample, extra)) in (0u32..).zip(samples.iter()) {
            let rest = &samples.as_slice()[position as usize..];
            let series = match sample.series.to_ordinal() {
                Some(ordinal) => ordinal,
                None => match self.series_of(previous, (rest, buffer), &mut lookahead) {
                    Ok(series) => {
                        written.learned.push(LearnedSeries { position, series });
                        series
                    }
                    Err(why) => {
                        written.reject(why);
                        continue;
                    }
                },
            };
            previous = series;

            let ts_ns = sample.timestamp.0;
            if let Some(histogram) = extra.and_then(|extra| extra.histogram) {
                let content = histogram.bytes_in(buffer);
                if let Err(why) = Histogram::decode(&mut &*content) {
                    written.counts.bad.add(1, why.to_string());
                    continue;
                }
                self.watch_histogram(series, ts_ns, &mut written);
                written.counts.histograms += 1;
                write.histograms.push((series, ts_ns, content.into()));
            } else {
                let route = self.present_route(series);
                if matches!(route, SampleRoute::Undecided | SampleRoute::HandedBack) {
                    let series = SeriesRef::ordinal(series);
                    written.handed_back.push_with(Sample { series, ..sample }, extra);
                    continue;
                }
                let sample = SeriesSample { series, ts_ns, bits: sample.value_bits };
                written.watched.extend((route == SampleRoute::Watched).then_some(sample));
                write.floats.push(sample);
            }

            written.counts.accepted += 1;
            self.log_series(series, payload);
            if let Some(extra) = extra.filter(|extra| extra.details.start_ms != 0) {
                let details = Details::with_start(extra.details.start_ms);
                write.details.push(SeriesDetails { series, ts_ns, details });
            }
        }

        let conflicts = Conflicts::resolve(samples, &mut written, |series| self.current(series));
        write.histograms.retain(|(series, ts_ns, _)| !conflicts.ends_with_float(*series, *ts_ns));
        self.stats.accepted += written.counts.accepted;
        self.enqueue(write, payload);
        written
    }

    fn enqueue(&mut self, write: DeferredWrite, payload: &mut Payload) {
        write.floats.iter().for_each(|sample| payload.sample(*sample));
        payload.end_section(self.id);
        for (series, ts_ns, content) in &write.histograms {
            payload.histogram(self.id, *series, *ts_ns, content);
        }
        payload.details(self.id, &write.details);
        let deferred = self.deferred.as_mut().expect("writes are deferred");
        deferred.bytes += write.memory_bytes();
        deferred.queue.push_back(write);
    }
}
