//! Instant selectors: for each step the newest sample in `(time - lookback, time]`, or a
//! downsampled one that is still valid. A stale marker gives no sample.

use crate::matrix::{ABSENT, Grid, Row, is_absent, is_reserved};
use crate::resolution::reach_ms;
use crate::samples::Floats;
use crate::window::first_after;

/// Stands for a step without a sample.
const NONE: usize = usize::MAX;

/// The index of the sample for each step of a selector. It depends only on the timestamps, which
/// the series of one scrape share.
#[derive(Debug, Default)]
pub(super) struct Instants {
    /// The timestamps from which `taken` was computed.
    times: Vec<i64>,
    resolutions: Vec<(i64, i64)>,
    /// The first step with a sample.
    first: usize,
    /// The sample indices, starting at step `first`.
    taken: Vec<usize>,
}

impl Instants {
    /// Fills an empty row with the `result` of each step's time and value.
    pub(super) fn select(
        &mut self,
        lookup: &Grid,
        lookback_ms: i64,
        floats: Floats<'_>,
        row: &mut Row,
        result: impl Fn(i64, f64) -> f64,
    ) {
        let Floats { times, values, resolutions } = floats;
        if self.times != times || self.resolutions != resolutions {
            self.find(lookup, lookback_ms, floats);
        }

        let times = &times[..values.len()];
        row.values.extend(self.taken.iter().map(|at| match values.get(*at) {
            // Values are rarely one of the two that a row reserves.
            Some(value) if !is_reserved(*value) => result(times[*at], *value),
            Some(value) if !is_absent(*value) => result(times[*at], f64::NAN),
            _ => ABSENT,
        }));
        while row.values.pop_if(|value| is_absent(*value)).is_some() {}

        let stale = row.values.iter().take_while(|value| is_absent(**value)).count();
        row.values.drain(..stale);
        row.first = self.first + stale;
    }

    /// Finds the sample of each step. Not inlined, because its loop needs the registers.
    #[inline(never)]
    fn find(&mut self, lookup: &Grid, lookback_ms: i64, floats: Floats<'_>) {
        let Floats { times, resolutions, .. } = floats;
        times.clone_into(&mut self.times);
        resolutions.clone_into(&mut self.resolutions);
        self.taken.clear();

        let mut next = 0;
        let mut passed = 0;
        let mut next_time = lookup.start_ms;

        for step in 0..lookup.count {
            let time = next_time;
            next_time = time.saturating_add(lookup.step_ms);
            next = first_after(time, times, next, &mut passed);

            let Some(at) = next.checked_sub(1) else { continue };
            let is_too_old = times[at] <= time.saturating_sub(lookback_ms)
                && (resolutions.is_empty()
                    || times[at] <= time.saturating_sub(reach_ms(resolutions, times[at], 1)));
            if is_too_old && next == times.len() {
                break;
            }

            if self.taken.is_empty() {
                self.first = step;
            }
            self.taken.push(if is_too_old { NONE } else { at });
        }
    }
}
