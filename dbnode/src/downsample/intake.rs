//! Feeds written samples into the summaries of their windows.
//!
//! A write gives the downsampler two lists. `watched` has the stored samples of series that match a
//! rule. `handed_back` has the samples that storage has not stored, because their series has not
//! been matched against the rules yet, or because a rule drops it from the unaggregated namespace.
//! Each series is matched once, and the result is cached.

use super::Downsampler;
use super::job::earliest_counted_ns;
use super::kept::{KeptWindows, TOO_LATE};
use m3_aggregator::{Observed, Slot};
use m3_metric::deltas::is_interval;
use m3_metric::{Details, Labels, NamespaceId, Sample, Samples, SeriesOrdinal, SeriesRef};
use m3_shard::commitlog::Payload;
use m3_shard::series::SampleRoute;
use m3_shard::{CoreStore, SeriesSample, StoreOutcome};

/// The error for a dropped series that does not fit into the hidden inputs namespace.
const INPUTS_FULL: &str = "rules keep more series out of the unaggregated namespace than \
    limits.seriesPerNamespaceMax allows";

/// The error for a sample that the client wants only aggregated, if no rule aggregates it.
pub const NOT_AGGREGATED: &str = "M3-Write-Type: aggregate, and no rule or namespace aggregates the \
    series; leave the header out to store its samples as they are";

/// The namespace for the raw samples of a write.
#[derive(Clone, Copy, Debug)]
pub struct RawTarget {
    pub namespace: NamespaceId,
    /// Whether `namespace` stores the raw samples, unless a rule drops them. False if the client
    /// wants them only aggregated.
    pub keeps_raw: bool,
    /// Whether this node is an aggregator, and no storage node gets the samples.
    pub is_only_copy: bool,
}

impl Downsampler {
    /// Finishes a write. Storage has left the samples in `written.handed_back` unstored, because a
    /// rule drops their series or the series has not been matched against the rules yet. This
    /// stores them where they belong and adds the outcome to `written`. Then it adds the samples of
    /// all downsampled series to their per-window aggregates.
    pub fn take(
        &mut self,
        store: &mut CoreStore,
        to: RawTarget,
        written: &mut StoreOutcome,
        now_ns: i64,
        payload: &mut Payload,
    ) {
        let handed_back = std::mem::take(&mut written.handed_back);
        if !handed_back.is_empty() {
            self.place(store, to, &handed_back, written, now_ns, payload);
        }
        self.observe(store, to, written, now_ns);
    }

    fn place(
        &mut self,
        store: &mut CoreStore,
        RawTarget { namespace, keeps_raw, .. }: RawTarget,
        samples: &Samples,
        written: &mut StoreOutcome,
        now_ns: i64,
        payload: &mut Payload,
    ) {
        let mut here = Samples::default();
        let mut inputs = Samples::default();
        let kept = self.config.inputs.and_then(|inputs| Some(store.namespace(inputs)?.options()));
        let inputs_from_ns = kept.map(|kept| now_ns.saturating_sub(kept.retention.0));
        let closed_ns = self.closed_until();
        let mut accepted = None;

        for (sample, extra) in samples.iter() {
            let Some(series) = sample.series.to_ordinal() else { continue };
            let route = match route_of(store, namespace, series) {
                SampleRoute::Undecided => self.decide(store, namespace, series),
                decided => decided,
            };
            if keeps_raw && route != SampleRoute::HandedBack {
                here.push_with(sample, extra);
                continue;
            }

            self.stats.dropped += 1;
            let ts_ns = sample.timestamp.0;
            let bits = sample.value_bits;
            let input = self.input_of(store, series);
            if let (Input::Series(_), true) = (&input, ts_ns < closed_ns)
                && let Some(entry) = self.by_ordinal.get(series)
            {
                let accepted = accepted.get_or_insert_with(|| self.accepted_windows(now_ns));
                if !self.inclusion((entry.slot, true), ts_ns, (accepted, now_ns)).is_included {
                    self.note_too_late(ts_ns, now_ns, written);
                    written.counts.bad.add(1, TOO_LATE);
                    continue;
                }
            }

            match input {
                // The sample is too old for the hidden namespace of downsampling inputs. The
                // dedicated aggregators, which keep inputs for longer, compute its window.
                Input::Series(_) if inputs_from_ns.is_some_and(|from_ns| ts_ns < from_ns) => {
                    written.counts.accepted += 1;
                }
                Input::Unused if keeps_raw => written.counts.accepted += 1,
                Input::Unused => written.counts.bad.add(1, NOT_AGGREGATED),
                Input::Full => written.counts.exhausted.add(1, INPUTS_FULL),
                Input::Series(input) => {
                    inputs.push(Sample { series: SeriesRef::ordinal(input), ..sample });
                    written.watched.push(SeriesSample { series, ts_ns, bits });
                    let details = extra.map_or(Details::NONE, |extra| extra.details);
                    let start_ms = if is_interval(details.start_ms) { details.start_ms } else { 0 };
                    inputs.note_details(Details { start_ms, ..details });
                }
            }
        }

        for (namespace, samples) in [(Some(namespace), here), (self.config.inputs, inputs)] {
            let store = namespace.and_then(|namespace| store.namespace_mut(namespace));
            if let Some(store) = store.filter(|_| !samples.is_empty()) {
                let more = store.write(samples.whole(), &[], payload);
                written.counts += more.counts;
                written.superseded_by = written.superseded_by.max(more.superseded_by);
                written.watched.extend(more.watched);
            }
        }
    }

    /// Matches a series against the downsampling rules, and caches whether its samples are stored
    /// raw, downsampled, or both.
    fn decide(
        &mut self,
        store: &mut CoreStore,
        namespace: NamespaceId,
        series: u32,
    ) -> SampleRoute {
        let Some(own) = store.namespace_mut(namespace) else { return SampleRoute::Stored };
        let labels = Labels::from_canonical(&own.labels(SeriesOrdinal(series)));
        let plan = self.config.plan(&labels);
        let identity = self.identity(labels.as_bytes());

        let route = if plan.is_plain() {
            if let Some(slot) = self.by_labels.get(&identity).copied() {
                self.drop_aggregated(slot);
            }
            SampleRoute::Stored
        } else {
            let slot = self.watch(labels.as_bytes(), identity, &plan);
            self.name(slot, series);
            let is_stored = plan.keep_raw || self.config.aggregator_retention.is_some();
            if is_stored { SampleRoute::Watched } else { SampleRoute::HandedBack }
        };

        if let Some(own) = store.namespace_mut(namespace) {
            own.set_route(series, route);
        }
        route
    }

    /// Finds or creates the series in the hidden namespace of downsampling inputs that stores the
    /// samples of `series`, which a rule drops from the unaggregated namespace.
    fn input_of(&mut self, store: &mut CoreStore, series: u32) -> Input {
        let inputs = self.config.inputs;
        let Some(source) = self.config.source else { return Input::Unused };
        let entry = self.by_ordinal.get(series).or_else(|| self.recognize(store, source, series));
        let slot = entry.map(|entry| entry.slot);
        let Some(aggregated) = slot.and_then(|slot| self.aggregated_mut(slot)) else {
            return Input::Unused;
        };
        if let Some(input) = aggregated.input {
            return Input::Series(input);
        }
        if aggregated.outputs.is_empty() {
            return Input::Unused;
        }

        let labels = store.namespace(source).map(|own| own.labels(SeriesOrdinal(series)).to_vec());
        let inputs = inputs.and_then(|inputs| store.namespace_mut(inputs));
        let (Some(labels), Some(inputs)) = (labels, inputs) else { return Input::Unused };
        aggregated.input = inputs.series_with(&labels);
        aggregated.input.map_or(Input::Full, Input::Series)
    }

    /// Adds the stored samples in `written.watched` to the in-memory aggregates of their
    /// downsampling windows. A sample of a closed window marks that window for recomputation.
    fn observe(
        &mut self,
        store: &mut CoreStore,
        to @ RawTarget { namespace, .. }: RawTarget,
        written: &mut StoreOutcome,
        now_ns: i64,
    ) {
        // On a replica, a sample may have lost to an earlier write or a deletion. Storage then has
        // another value, so the windows are only marked to be read from storage.
        let are_stored = written.superseded_by.is_none();
        let mut accepted = None;

        for sample in &std::mem::take(&mut written.watched) {
            let entry = self.by_ordinal.get(sample.series);
            let Some(entry) = entry.or_else(|| self.find_for(store, namespace, sample)) else {
                continue;
            };

            let mut levels = entry.levels;
            let mut is_late = false;
            let earliest_ns = earliest_counted_ns(sample.ts_ns);

            while levels != 0 {
                let number = levels.trailing_zeros();
                levels &= levels - 1;

                let windows = &mut self.levels[number as usize];
                let slot = Slot(entry.slot);
                let mut late_ns = (sample.ts_ns, sample.ts_ns);

                // A sample with delta temporality at the boundary of two windows counts in one or
                // the other, depending on its stored interval. So both windows are read from
                // storage.
                let is_at_boundary = earliest_ns < sample.ts_ns
                    && windows.end_of(earliest_ns) < windows.end_of(sample.ts_ns);
                let mut observed = match are_stored && !is_at_boundary {
                    true => windows.observe(slot, sample.ts_ns, f64::from_bits(sample.bits)),
                    false => windows.mark_dirty(slot, sample.ts_ns),
                };
                if is_at_boundary && windows.mark_dirty(slot, earliest_ns) == Observed::Later {
                    let is_next_closed = observed == Observed::Later;
                    late_ns =
                        (earliest_ns, if is_next_closed { sample.ts_ns } else { earliest_ns });
                    observed = Observed::Later;
                }

                if observed == Observed::Later {
                    self.stats.late += 1;
                    is_late = true;
                    self.note_late((number as u8, entry.slot), late_ns, now_ns);
                }
                self.stats.samples += 1;
            }

            // Aggregates ignore NaNs, so a late NaN is never missing from one.
            if is_late && !f64::from_bits(sample.bits).is_nan() {
                let accepted = accepted.get_or_insert_with(|| self.accepted_windows(now_ns));
                self.check_late((entry.slot, earliest_ns), to, (accepted, now_ns), written);
            }
        }
    }

    /// Checks whether the windows of a stored late sample can still be recomputed, and counts the
    /// sample as too late if not. If it is not kept as a raw sample either, it is also reported as
    /// rejected. A dedicated aggregator stores the samples that a rule drops like any others, so it
    /// rejects them only here.
    #[cold]
    fn check_late(
        &mut self,
        (slot, ts_ns): (u32, i64),
        to: RawTarget,
        limits @ (_, now_ns): (&[KeptWindows], i64),
        written: &mut StoreOutcome,
    ) {
        let is_dropped =
            to.is_only_copy || self.aggregated(slot).is_some_and(|series| series.is_dropped);
        let inclusion = self.inclusion((slot, is_dropped), ts_ns, limits);
        let is_lost = is_dropped && !inclusion.is_included;
        if is_lost || inclusion.is_left_out {
            self.note_too_late(ts_ns, now_ns, written);
        }
        if is_lost {
            written.counts.accepted = written.counts.accepted.saturating_sub(1);
            written.counts.bad.add(1, TOO_LATE);
        }
    }

    /// Marks the downsampling windows of a series to be read from storage instead of from their
    /// aggregates in memory, because some of its samples are deleted.
    pub fn samples_are_deleted(&mut self, labels: &[u8]) {
        let Some(slot) = self.by_labels.get(&self.identity(labels)) else { return };
        self.levels.iter_mut().for_each(|windows| windows.mark_slot_dirty(Slot(*slot)));
    }

    /// Finds the downsampler's entry for a sample whose series number in storage the downsampler
    /// does not know.
    ///
    /// Only a native histogram can get here before its series has been matched against the rules.
    /// The series is then matched only if the histogram is late, since it may replace a float that
    /// was downsampled before the node started.
    #[cold]
    fn find_for(
        &mut self,
        store: &mut CoreStore,
        namespace: NamespaceId,
        sample: &SeriesSample,
    ) -> Option<super::ordinals::SlotEntry> {
        let is_undecided = route_of(store, namespace, sample.series) == SampleRoute::Undecided;
        if is_undecided && sample.ts_ns < self.closed_until() {
            self.decide(store, namespace, sample.series);
        }
        self.recognize(store, namespace, sample.series)
    }

    /// Finds the downsampler's entry by the labels of the series that storage numbers `series`, and
    /// records that number in the entry. An eviction may have renumbered the series.
    #[cold]
    fn recognize(
        &mut self,
        store: &CoreStore,
        namespace: NamespaceId,
        series: u32,
    ) -> Option<super::ordinals::SlotEntry> {
        let labels = store.namespace(namespace)?.labels(SeriesOrdinal(series));
        let slot = *self.by_labels.get(&self.identity(&labels))?;
        self.name(slot, series);
        self.by_ordinal.get(series)
    }

    /// Marks the closed downsampling windows of a series for recomputation, from the window of the
    /// first timestamp in `range_ns` to that of the second.
    #[cold]
    pub(super) fn note_late(
        &mut self,
        (level, slot): (u8, u32),
        range_ns: (i64, i64),
        now_ns: i64,
    ) {
        let windows = &self.levels[usize::from(level)];
        let ends_ns = (windows.end_of(range_ns.0), windows.end_of(range_ns.1));
        let extent = self.extent((level, slot), ends_ns, false);
        self.late.note((level, windows.resolution().0), slot, extent, now_ns);
        self.changes += 1;
        if let Some(series) = self.aggregated_mut(slot).filter(|one| one.seen_ns != i64::MIN) {
            series.seen_ns = series.seen_ns.max(ends_ns.1);
        }
    }

    /// Updates the tracked series to their new numbers after an eviction has renumbered the series
    /// of `namespace`. The old numbers must still be valid. An evicted series stays tracked by a
    /// copy of its labels, as long as these copies fit into `room` bytes.
    pub fn follow_moves(&mut self, store: &CoreStore, namespace: NamespaceId, room: u64) {
        let Some(moved) = store.namespace(namespace) else { return };
        let is_source = self.config.source == Some(namespace);
        if !is_source && self.config.inputs != Some(namespace) {
            return;
        }

        let current = |ordinal: u32| moved.current_ordinal(SeriesOrdinal(ordinal)).map(|now| now.0);
        let mut copied_bytes = 0;
        for slot in 0..self.aggregated.len() as u32 {
            let is_kept = copied_bytes < room || self.late.has_losses(slot);
            let Some(aggregated) = self.aggregated_mut(slot) else { continue };
            let place = if is_source { &mut aggregated.ordinal } else { &mut aggregated.input };
            let Some(old) = *place else { continue };
            *place = current(old);
            match *place {
                Some(now) if is_source => self.name(slot, now),
                None if is_kept => {
                    let labels = aggregated.labels.insert(moved.labels(SeriesOrdinal(old)).into());
                    copied_bytes += labels.len() as u64;
                }
                _ => {}
            }
        }

        if is_source {
            self.by_ordinal.remove_before(moved.ordinals().start);
        }
        if copied_bytes >= room {
            self.forget_evicted();
        }
    }

    pub(super) fn aggregated(&self, slot: u32) -> Option<&super::AggregatedSeries> {
        self.aggregated.get(slot as usize)?.as_ref()
    }

    pub(super) fn aggregated_mut(&mut self, slot: u32) -> Option<&mut super::AggregatedSeries> {
        self.aggregated.get_mut(slot as usize)?.as_mut()
    }
}

/// Where the sample of a series goes that a rule drops from the unaggregated namespace.
enum Input {
    /// No output needs the sample.
    Unused,
    /// The inputs namespace is at its series limit.
    Full,
    /// To the series with this ordinal in the inputs namespace.
    Series(u32),
}

fn route_of(store: &CoreStore, namespace: NamespaceId, series: u32) -> SampleRoute {
    store.namespace(namespace).map_or(SampleRoute::Stored, |own| own.route(series))
}
