//! Writing the samples of a request.
//!
//! The samples are already validated ([`crate::validate`]). A sample is rejected here only if there
//! is no room for a new series, or if its label bytes, which are first parsed here, are invalid.

use super::conflicts::Conflicts;
use super::replica::ReplicaWrite;
use super::{LearnedSeries, NamespaceStore, SeriesRejection, StoreOutcome};
use crate::commitlog::Payload;
use crate::details::SeriesDetails;
use crate::series::{AggregateMode, NO_SUCCESSOR, SampleRoute, SeriesSample, State};
use crate::table::Lookahead;
use m3_metric::samples::SampleRange;
use m3_metric::{Details, Extra, Sample, SeriesRef};

/// The error for a new series in a namespace at its series limit.
pub const SERIES_LIMIT_REACHED: &str = "the namespace has as many series as \
    limits.seriesPerNamespaceMax allows; samples of the series it has are stored";

/// A sample with a histogram or details, which are written after all floats.
struct WithExtra<'a> {
    series: u32,
    ts_ns: i64,
    extra: &'a Extra,
}

impl NamespaceStore {
    /// Stores samples in memory, and appends them to `payload`, the commit log entry that is being
    /// built. Their label bytes and native histograms are in `buffer`.
    ///
    /// # Panics
    /// If a sample names its series by an ordinal that this store never assigned, or forgot
    /// ([`Self::end_eviction`]).
    pub fn write(
        &mut self,
        samples: SampleRange<'_>,
        buffer: &[u8],
        payload: &mut Payload,
    ) -> StoreOutcome {
        if self.volumes.is_replica() {
            self.write_as::<true>(samples, buffer, payload)
        } else if self.deferred.is_some() {
            self.write_deferred(samples, buffer, payload)
        } else if self.are_usual(samples) {
            self.write_usual(samples.as_slice(), payload)
        } else {
            self.write_as::<false>(samples, buffer, payload)
        }
    }

    /// Whether all samples are floats of known series, which need only be appended and logged.
    fn are_usual(&self, samples: SampleRange<'_>) -> bool {
        self.aggregate_mode == AggregateMode::Off
            && self.eviction.is_none()
            && samples.extras().next().is_none()
            && samples.as_slice().iter().all(|sample| sample.series.to_ordinal().is_some())
    }

    /// Stores samples for which [`Self::are_usual`] holds. Appending and logging have a loop each,
    /// since the state of both does not fit into the registers.
    #[inline(never)]
    fn write_usual(&mut self, samples: &[Sample], payload: &mut Payload) -> StoreOutcome {
        let by_ordinal = |sample: &Sample| SeriesSample {
            series: sample.series.to_ordinal().expect("usual samples have ordinals"),
            ts_ns: sample.timestamp.0,
            bits: sample.value_bits,
        };
        self.lookups.begin_write();

        let mut rest = samples;
        while !rest.is_empty() {
            let mut appended = 0;
            for SeriesSample { series, ts_ns, bits } in rest.iter().map(by_ordinal) {
                if !self.append(series, ts_ns, bits) {
                    break;
                }
                self.log_series(series, payload);
                appended += 1;
            }

            if appended > 0 {
                payload.samples(rest[..appended].iter().map(by_ordinal));
            }
            // If the loop above ended early, it was at a duplicate of a stored sample. That sample
            // is skipped, and not written to the commit log.
            rest = rest.get(appended + 1..).unwrap_or_default();
        }
        payload.end_section(self.id);

        let mut written = StoreOutcome::default();
        written.counts.accepted = samples.len() as u64;
        self.stats.found.followed += written.counts.accepted;
        self.stats.accepted += written.counts.accepted;
        written
    }

    /// Stores and logs samples of any kind. `IS_REPLICA` is a const parameter, so that the loop of
    /// a standalone node is compiled without the code for replicas.
    fn write_as<const IS_REPLICA: bool>(
        &mut self,
        samples: SampleRange<'_>,
        buffer: &[u8],
        payload: &mut Payload,
    ) -> StoreOutcome {
        let mut joining = ReplicaWrite::new(buffer);
        self.superseded_by = None;
        self.lookups.begin_write();

        let mut written = StoreOutcome::default();
        let mut with_extra = Vec::new();
        let mut previous = NO_SUCCESSOR;
        let mut followed = 0;

        // Caches the last reference to labels that was looked up, with its series number. In an
        // import, many consecutive samples have the same labels.
        let mut found = (SeriesRef::ordinal(0), 0);
        let mut lookahead = Lookahead::default();

        for (position, (sample, extra)) in (0u32..).zip(samples.iter()) {
            let series = if let Some(ordinal) = sample.series.to_ordinal() {
                followed += 1;
                if self.eviction.is_some() { self.follow_move(ordinal) } else { ordinal }
            } else if sample.series == found.0 {
                followed += 1;
                written.learned.push(LearnedSeries { position, series: found.1 });
                found.1
            } else {
                let rest = &samples.as_slice()[position as usize..];
                match self.series_of(previous, (rest, buffer), &mut lookahead) {
                    Ok(series) => {
                        written.learned.push(LearnedSeries { position, series });
                        found = (sample.series, series);
                        series
                    }
                    Err(unowned) => {
                        written.reject(unowned);
                        continue;
                    }
                }
            };
            previous = series;

            if IS_REPLICA {
                // Both arms call the same inlined function. With a literal `None`, the compiler
                // makes a copy for plain floats that lacks the code for histograms and write times.
                let joining = &mut joining;
                let written = &mut written;
                match extra {
                    None => self.write_joined(series, (sample, None), joining, written, payload),
                    Some(_) => {
                        self.write_joined(series, (sample, extra), joining, written, payload)
                    }
                }
                continue;
            }

            let is_histogram = extra.is_some_and(|extra| extra.histogram.is_some());
            let is_here =
                is_histogram || self.write_float(series, sample, extra, &mut written, payload);
            if let Some(extra) = extra.filter(|_| is_here) {
                with_extra.push(WithExtra { series, ts_ns: sample.timestamp.0, extra });
            }
        }

        payload.end_section(self.id);
        if IS_REPLICA {
            payload.set_stamp(self.id, 0);
            self.write_details(joining.starts, payload);
            written.superseded_by = self.superseded_by;
        }
        self.stats.found.followed += followed;

        let conflicts = Conflicts::resolve(samples, &mut written, |series| self.current(series));
        if !with_extra.is_empty() {
            self.write_extras((with_extra, &conflicts), buffer, &mut written, payload);
        }
        self.stats.accepted += written.counts.accepted;
        written
    }

    /// Stores a float sample, and returns true, also for a duplicate. If downsampling rules drop
    /// its series, or have not been matched against it yet, it puts the sample into
    /// `written.handed_back` for the caller instead, and returns false.
    ///
    /// Everything on the common path is inlined, since function calls would take a quarter of its
    /// time.
    #[inline(always)]
    fn write_float(
        &mut self,
        series: u32,
        sample: Sample,
        extra: Option<&Extra>,
        written: &mut StoreOutcome,
        payload: &mut Payload,
    ) -> bool {
        let route = self.present_route(series);
        if matches!(route, SampleRoute::Undecided | SampleRoute::HandedBack) {
            let series = SeriesRef::ordinal(series);
            written.handed_back.push_with(Sample { series, ..sample }, extra);
            return false;
        }

        written.counts.accepted += 1;
        let ts_ns = sample.timestamp.0;
        let bits = sample.value_bits;
        if self.append(series, ts_ns, bits) {
            let sample = SeriesSample { series, ts_ns, bits };
            if route == SampleRoute::Watched {
                written.watched.push(sample);
            }
            self.log_series(series, payload);
            payload.sample(sample);
        }
        true
    }

    /// What happens to a sample of `series` that is written now, according to downsampling: it is
    /// stored, stored and aggregated, or returned to the caller without being stored.
    #[inline]
    pub(super) fn present_route(&mut self, series: u32) -> SampleRoute {
        match self.aggregate_mode {
            AggregateMode::Off => SampleRoute::Stored,
            AggregateMode::ByRoute => self.table.hot(series).route(),
            AggregateMode::Only => {
                // The sample is not stored, so its series may exist without samples. The flag tells
                // searches to filter such series out.
                self.has_idle = true;
                SampleRoute::HandedBack
            }
        }
    }

    /// Stores the native histograms of a write, and then the start times of all its samples that
    /// have one.
    #[cold]
    fn write_extras(
        &mut self,
        (mut all, conflicts): (Vec<WithExtra<'_>>, &Conflicts),
        buffer: &[u8],
        written: &mut StoreOutcome,
        payload: &mut Payload,
    ) {
        let is_overwritten = |one: &mut WithExtra<'_>| {
            one.extra.histogram.is_some() && conflicts.ends_with_float(one.series, one.ts_ns)
        };
        let overwritten = all.extract_if(.., is_overwritten).count() as u64;
        written.counts.accepted += overwritten;
        written.counts.histograms += overwritten;

        for WithExtra { series, ts_ns, extra } in &all {
            let Some(histogram) = extra.histogram else { continue };
            match self.write_histogram(*series, *ts_ns, histogram.bytes_in(buffer), payload) {
                Ok(()) => {
                    self.watch_histogram(*series, *ts_ns, written);
                    written.counts.accepted += 1;
                    written.counts.histograms += 1;
                }
                Err(why) => written.counts.bad.add(1, why.to_string()),
            }
        }
        let with_details = all.iter().filter(|one| one.extra.details.start_ms != 0);
        let details_of = |one: &WithExtra<'_>| SeriesDetails {
            series: one.series,
            ts_ns: one.ts_ns,
            details: Details::with_start(one.extra.details.start_ms),
        };
        self.write_details(with_details.map(details_of).collect(), payload);
    }

    /// Records the start times of samples and appends them to the commit log's `payload`, except
    /// those that are stored already. The samples themselves must have been written before.
    ///
    /// A replica passes only samples that it has just logged, and always logs their start times.
    /// Otherwise a replay without the earlier segments would restore a sample without its start
    /// time, and a node that copied it would never get that: repair does not compare start times.
    pub(super) fn write_details(&mut self, mut all: Vec<SeriesDetails>, payload: &mut Payload) {
        all.retain(|one| {
            let is_new = !self.has_details(*one);
            if is_new {
                self.log_series(one.series, payload);
                self.details[State::Current as usize].note(*one);
            }
            is_new || self.volumes.is_replica()
        });
        payload.details(self.id, &all);
    }

    /// Restores a sample's start time from the commit log, unless the sample has expired.
    pub fn replay_details(&mut self, one: SeriesDetails, now_ns: i64) {
        if one.ts_ns >= now_ns.saturating_sub(self.options.retention.0) {
            self.details[State::Current as usize].note(one);
        }
    }
}

impl StoreOutcome {
    /// Counts a sample whose series is rejected.
    #[cold]
    pub(super) fn reject(&mut self, unowned: SeriesRejection) {
        match unowned {
            SeriesRejection::Elsewhere => self.counts.retryable.add(1, "no core owns the series"),
            SeriesRejection::Full => self.counts.exhausted.add(1, SERIES_LIMIT_REACHED),
            SeriesRejection::Malformed(why) => self.counts.reject_labels(why),
        }
    }
}
