//! Reading one series' samples.

use super::NamespaceStore;
use crate::codec::CorruptStream;
use crate::runs::{PLACEHOLDER, Runs};
use crate::series::State;
use m3_metric::summary::Summary;
use m3_metric::{Details, Histogram, SeriesOrdinal, Timestamp};

/// Samples of one series, and the buffers for decoding.
#[derive(Debug, Default)]
pub struct ReadBuffer {
    /// Milliseconds since the epoch, ascending.
    pub times_ms: Vec<i64>,
    pub values: Vec<f64>,
    /// Native histograms with their timestamps in milliseconds, ascending. No timestamp is also in
    /// `times_ms`.
    pub histograms: Vec<(i64, Histogram)>,
    /// The details of the floats and histograms that have a start time, by timestamp in
    /// milliseconds. Empty unless `runs` is set to keep details.
    pub details: Vec<(i64, Details)>,
    /// Summaries that replace whole days of floats, in order of time. Only reads by
    /// [`crate::select::Pieces`] have them.
    pub summaries: Vec<Summary>,
    /// The buffer in which the samples are assembled, in write order.
    pub runs: Runs,
    /// On a replica: a buffer for the samples of one file, or of memory, before they are merged
    /// into `runs`.
    pub(crate) place: Runs,
    /// Whether only the newest sample of the range is needed. Others may come with it.
    pub wants_newest: bool,
    /// Whether the samples will not be merged with another replica's or with deletions. Samples in
    /// memory then need their stamps only if they overlap a file.
    pub skips_stamps: bool,
    /// The nanosecond timestamps from which `times_ms` was last computed. Series of one scrape
    /// share their timestamps, so the conversion can often be skipped.
    converted_ns: Vec<i64>,
}

impl ReadBuffer {
    /// Fills `times_ms`, `values` and `histograms` from `runs`. Of samples in the same millisecond,
    /// only the last is kept.
    pub fn finish(&mut self) {
        self.histograms.clear();
        self.runs.finalize();
        self.details.clear();
        if self.runs.wants_details() && !self.runs.details().is_empty() {
            self.finish_details();
        }

        self.runs.take_histograms(&mut self.histograms);
        self.values.clear();
        self.values.extend_from_slice(self.runs.values());
        if self.times_ms.len() != self.values.len() || self.converted_ns != self.runs.times() {
            self.convert_times();
        }
    }

    fn convert_times(&mut self) {
        let times = self.runs.times();
        times.clone_into(&mut self.converted_ns);
        self.times_ms.clear();
        if times.first().is_some_and(|first| *first >= 0) {
            // Dividing an unsigned number by a constant takes half as long as dividing a signed
            // one.
            self.times_ms.extend(times.iter().map(|ts_ns| (*ts_ns as u64 / 1_000_000) as i64));
        } else {
            self.times_ms.extend(times.iter().map(|ts_ns| Timestamp(*ts_ns).to_ms()));
        }

        let pairs = self.times_ms.iter().zip(self.times_ms.iter().skip(1));
        // Folded without an early exit, so that the compiler can use SIMD.
        if pairs.fold(false, |found, (before, now)| found | (before == now)) {
            self.keep_last_of_each_ms();
        }
    }

    #[cold]
    fn finish_details(&mut self) {
        for (ts_ns, details) in self.runs.times().iter().zip(self.runs.details()) {
            let ms = Timestamp(*ts_ns).to_ms();
            self.details.pop_if(|(before, _)| *before == ms);
            self.details.push((ms, *details));
        }
        self.details.retain(|(_, details)| details.start_ms != 0);
    }

    #[cold]
    fn keep_last_of_each_ms(&mut self) {
        let mut kept = 0;
        for at in 0..self.times_ms.len() {
            if kept == 0 || self.times_ms[kept - 1] != self.times_ms[at] {
                kept += 1;
            }
            self.times_ms[kept - 1] = self.times_ms[at];
            self.values[kept - 1] = self.values[at];
        }

        self.times_ms.truncate(kept);
        self.values.truncate(kept);
    }
}

impl NamespaceStore {
    /// Decodes the samples of `series` in `from_ns..=to_ns` that are in memory into `out`,
    /// replacing its content.
    ///
    /// # Errors
    /// [`CorruptStream`] if the bytes in memory are not what was written; then `out` is empty.
    pub fn read(
        &self,
        series: SeriesOrdinal,
        from_ns: i64,
        to_ns: i64,
        out: &mut ReadBuffer,
    ) -> Result<(), CorruptStream> {
        out.runs.clear();
        out.times_ms.clear();
        out.values.clear();
        out.histograms.clear();
        out.details.clear();
        self.read_into(series, (from_ns, to_ns), out)?;
        out.finish();
        Ok(())
    }

    /// Adds the samples of `series` that are in memory to `out.runs`, which merges them with the
    /// samples already there.
    pub fn read_into(
        &self,
        series: SeriesOrdinal,
        range_ns: (i64, i64),
        out: &mut ReadBuffer,
    ) -> Result<(), CorruptStream> {
        // If the series was evicted since the caller found it, it had no samples in memory.
        let Some(series) = self.table.current(series.0) else { return Ok(()) };
        let ReadBuffer { runs, place, wants_newest, skips_stamps, .. } = out;
        let is_only = *skips_stamps && runs.times().is_empty() && !runs.wants_details();
        if !self.volumes.is_replica() || is_only {
            if *wants_newest && let Some((ts_ns, bits)) = self.newest(series, range_ns) {
                runs.push(ts_ns, bits);
                runs.end();
                return Ok(());
            }
            return self.read_generations(series, range_ns, runs);
        }

        runs.unite_read(place, |runs| {
            self.read_generations(series, range_ns, runs)?;
            self.stamps.iter().for_each(|stamps| runs.push_stamps(stamps.of(series, range_ns)));
            runs.prefer_later_starts();
            Ok(())
        })
    }

    /// The newest sample of `series` in memory, if it is available without decoding. `None` if it
    /// is outside the range or a histogram, or if an out-of-order sample may have replaced it.
    fn newest(&self, series: u32, (from_ns, to_ns): (i64, i64)) -> Option<(i64, u64)> {
        let (ts_ns, bits) = self.table.hot(series).last_of_open()?;
        let may_be_replaced = self.late.iter().any(|late| late.has(series));
        let is_it = (from_ns..=to_ns).contains(&ts_ns) && bits != PLACEHOLDER && !may_be_replaced;
        is_it.then_some((ts_ns, bits))
    }

    fn read_generations(
        &self,
        series: u32,
        range_ns: (i64, i64),
        runs: &mut Runs,
    ) -> Result<(), CorruptStream> {
        let hot = self.table.hot(series);
        let cold = self.table.cold(series);

        for state in State::ALL {
            for held_as in held_as(state, hot.is_behind(self.is_odd)) {
                // The chunks are searched from the newest back, since most queries are about the
                // last hour.
                let parts = cold.parts(*held_as);
                let too_early = parts.iter().rposition(|part| part.last_ts_ns < range_ns.0);
                for part in &parts[too_early.map_or(0, |at| at + 1)..] {
                    part.read(range_ns, runs)?;
                }

                if *held_as == State::Current {
                    hot.read_open(cold, &self.cells, range_ns, runs)?;
                }
                runs.end();
            }

            self.late[state as usize].read(series, range_ns, runs);
            runs.end();
            self.histograms[state as usize].read(series, range_ns, runs)?;
            if runs.wants_details() {
                runs.push_details(self.details[state as usize].of(series));
            }
        }

        Ok(())
    }
}

/// The states under which a series has stored those of its samples that are really in `state`:
/// flushed, frozen (set aside for the last flush), or current. A series that `is_behind` has not
/// yet been updated for the start of the last flush, so its frozen samples are still stored as
/// current, and its flushed samples partly as frozen.
const fn held_as(state: State, is_behind: bool) -> &'static [State] {
    match (state, is_behind) {
        (State::Flushed, true) => &[State::Flushed, State::Frozen],
        (State::Frozen, true) => &[State::Current],
        (State::Current, true) => &[],
        (State::Flushed, false) => &[State::Flushed],
        (State::Frozen, false) => &[State::Frozen],
        (State::Current, false) => &[State::Current],
    }
}
