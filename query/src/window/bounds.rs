//! Finds the samples of all windows of a call at once.
//!
//! They depend only on the timestamps, which the series of one scrape share. So they are kept for
//! the next series.

use super::RangeCall;

/// The windows of a call over some times, from the first with a result to the last.
#[derive(Debug, Default)]
pub(super) struct Bounds {
    /// The call and the times for which the windows were computed.
    call: Option<RangeCall>,
    times: Vec<i64>,
    pub(super) first_step: usize,
    /// The first sample of each window, and the one after its last. Both ascend.
    pub(super) samples: Vec<(usize, usize)>,
    /// The most samples in a window.
    pub(super) most: usize,
}

impl Bounds {
    /// Finds the windows of `call` over `times`. Returns false if they are those of the last call.
    pub(super) fn update(&mut self, call: &RangeCall, times: &[i64]) -> bool {
        if self.call.as_ref() == Some(call) && self.times == times {
            return false;
        }

        self.call = Some(*call);
        times.clone_into(&mut self.times);
        self.samples.clear();

        let mut low = 0;
        let mut high = 0;
        let mut most = 0;
        let mut first_step = 0;
        let mut passed_by_low = 0;
        let mut passed_by_high = 0;
        let mut next_ms = call.lookup.start_ms;
        let reach_ms = call.reach_ms();
        let wanted = call.function.samples_min();

        for step in 0..call.lookup.count {
            let end_ms = next_ms;
            next_ms = end_ms.saturating_add(call.lookup.step_ms);
            high = first_after(end_ms, times, high, &mut passed_by_high);
            low = first_after(end_ms.saturating_sub(reach_ms), times, low, &mut passed_by_low);
            low = low.min(high);
            most = most.max(high - low);
            if high - low < wanted && high == times.len() {
                break;
            }

            if most < wanted {
                first_step = step + 1;
            } else {
                self.samples.push((low, high));
            }
        }

        while self.samples.pop_if(|(low, high)| *high - *low < wanted).is_some() {}
        self.most = most;
        self.first_step = first_step;
        true
    }
}

/// The first sample after `time_ms`, from sample `at` on. `passed` is how far a call usually
/// advances. Jitter moves a sample across the edge of a window at random, so an advance of one more
/// or less takes no branch.
#[inline]
pub(crate) fn first_after(time_ms: i64, times: &[i64], at: usize, passed: &mut usize) -> usize {
    let begin = at.wrapping_add(*passed).wrapping_sub(2);
    if let Some(&[before, first, second, after]) = times.get(begin..).and_then(<[_]>::first_chunk)
        && before <= time_ms
        && after > time_ms
    {
        return begin + 1 + usize::from(first <= time_ms) + usize::from(second <= time_ms);
    }
    search(time_ms, times, at, passed)
}

fn search(time_ms: i64, times: &[i64], at: usize, passed: &mut usize) -> usize {
    let rest = &times[at..];
    let is_passed = |time: &i64| *time <= time_ms;
    let mut end = 1;
    while rest.get(end - 1).is_some_and(is_passed) {
        end *= 2;
    }

    let count = end / 2 + rest[end / 2..rest.len().min(end - 1)].partition_point(is_passed);
    // After one advance too few and one too many, the usual one lies between them.
    *passed = if count.abs_diff(*passed) == 2 { count.midpoint(*passed) } else { count };
    at + count
}

#[cfg(test)]
mod tests {
    use super::first_after;
    use m3_testing::Random;

    #[test]
    fn the_first_sample_after_a_time_is_found_whatever_the_last_advance_was() {
        let mut random = Random::new("the_first_sample_after_a_time_is_found");
        for _ in 0..2_000 {
            let jitter = random.of(&[1, 3, 10]);
            let times: Vec<i64> =
                (0..random.below(60)).map(|at| at * 10 + random.below(jitter)).collect();
            let mut at = 0;
            let mut passed = 0;
            let step = random.of(&[0, 3, 10, 40, 170]);
            for time in (0..40).map(|number| number * step - 19) {
                at = first_after(time, &times, at, &mut passed);
                assert_eq!(at, times.partition_point(|one| *one <= time), "{time} in {times:?}");
            }
        }
    }
}
