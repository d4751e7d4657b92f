//! The points of an OTLP request. A histogram is one point and many samples, and OTLP's clients are
//! told how many points were not stored.
#![warn(clippy::arithmetic_side_effects)]

use m3_metric::{Timestamp, WriteBatch};

/// A point of a cumulative sum or histogram, or of a summary.
#[derive(Clone, Debug, PartialEq)]
pub struct CounterPoint {
    pub metric: String,
    pub job: String,
    /// The hashes of the metric with its scope, of the attributes, and of the resource.
    pub(crate) key: [u32; 3],
    pub(crate) start_ms: i64,
    pub(crate) time_ms: i64,
    /// The point's value or count. Zero for a sum that is not monotonic, so that its falls are
    /// ignored.
    pub(crate) value: f64,
    pub(crate) is_summary: bool,
}

/// Which samples of a batch belong to which point. If empty, each sample is a point.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Points {
    starts: Vec<PointStart>,
    pub deltas: DeltaNotes,
    /// A few cumulative points of each resource, to find counters with several writers.
    pub counters: Vec<CounterPoint>,
}

/// What an operator may have to know about the delta points of a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeltaNotes {
    pub are_rejected: bool,
    /// Whether some deltas are stored without the label of deltas, so that their rates depend on
    /// their start timestamps.
    pub are_by_starts: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct PointStart {
    /// The position of the first sample.
    sample: usize,
    /// Whether the samples belong to a point. Those of `target_info` do not.
    is_point: bool,
}

impl Points {
    /// Records that the samples of a new OTLP data point begin at the index `sample` of the batch.
    pub(crate) fn begin(&mut self, sample: usize) {
        self.starts.push(PointStart { sample, is_point: true });
    }

    /// Forgets the OTLP data point that was begun last, which has produced no samples.
    pub(crate) fn cancel(&mut self) {
        self.starts.pop();
    }

    /// Records that the samples of the last OTLP data point end before the index `sample` of the
    /// batch.
    pub(crate) fn end(&mut self, sample: usize) {
        self.starts.push(PointStart { sample, is_point: false });
    }

    /// The number of points to which the samples at these positions belong. For example, all
    /// buckets of one OTLP histogram belong to one point.
    pub(crate) fn count(&self, samples: impl ExactSizeIterator<Item = usize>) -> u64 {
        if self.starts.is_empty() {
            return samples.len() as u64;
        }
        let mut points: Vec<usize> = samples.map(|sample| self.of(sample)).collect();
        points.sort_unstable();
        points.dedup();
        points.len() as u64
    }

    fn of(&self, sample: usize) -> usize {
        // A point without samples has the same start as the next point, so take the last start at
        // or before `sample`.
        self.starts.partition_point(|begin| begin.sample <= sample)
    }

    /// For the timestamps in `batch`, how many OTLP data points and how many samples have each.
    pub fn times(&self, batch: &WriteBatch) -> PointTimes {
        let mut times = PointTimes::default();
        let all = batch.samples.as_slice();
        let ends = self.starts.iter().skip(1).map(|next| next.sample).chain([all.len()]);
        for (begin, end) in self.starts.iter().zip(ends) {
            let Some(samples) = all.get(begin.sample..end) else { continue };
            if let Some(first) = samples.first() {
                times.add(first.timestamp, samples.len() as u64, begin.is_point.into());
            }
        }

        times
    }
}

/// Counts of samples and points by timestamp. They tell how many points storage has rejected, since
/// it rejects by timestamp, and so rejects whole points.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PointTimes(Vec<TimeCounts>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct TimeCounts {
    time: Timestamp,
    samples: u64,
    points: u64,
}

impl PointTimes {
    fn add(&mut self, time: Timestamp, samples: u64, points: u64) {
        // The points of one export mostly have one time.
        match self.0.last_mut().filter(|last| last.time == time) {
            Some(last) => {
                last.samples = last.samples.saturating_add(samples);
                last.points = last.points.saturating_add(points);
            }
            None => self.0.push(TimeCounts { time, samples, points }),
        }
    }

    /// Converts a number of rejected samples into a number of OTLP data points, of which one
    /// histogram gives many samples. The rejected samples are the request's newest if `are_newest`,
    /// and otherwise its oldest. Returns `samples` if the request was not OTLP.
    #[must_use]
    pub fn rejected(&self, samples: u64, are_newest: bool) -> u64 {
        if self.0.is_empty() {
            return samples;
        }

        let mut sorted = self.0.clone();
        sorted.sort_by_key(|at| at.time);
        if are_newest {
            sorted.reverse();
        }

        let mut left = samples;
        let mut points = 0_u64;
        for at in sorted {
            if left == 0 {
                break;
            }
            points = points.saturating_add(at.points.min(left));
            left = left.saturating_sub(at.samples);
        }

        points.max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use m3_metric::Labels;

    #[test]
    fn rejected_samples_are_as_many_points_as_they_were() {
        let mut batch = WriteBatch::default();
        let mut points = Points::default();
        let series = batch.series(&Labels::from_pairs([("a", "b")]).unwrap()).unwrap();
        // Four OTLP points: two histograms of five samples each, a point without samples, and a
        // gauge. The sample after them is `target_info`, which belongs to no point.
        for (time, samples) in [(10, 5), (10, 5), (10, 0), (20, 1)] {
            points.begin(batch.samples.len());
            (0..samples).for_each(|_| batch.append(series, Timestamp(time), 1.0));
        }

        points.end(batch.samples.len());
        batch.append(series, Timestamp(20), 1.0);
        assert_eq!(points.count([0, 3, 6, 10].into_iter()), 3);

        let times = points.times(&batch);
        assert_eq!((times.rejected(10, false), times.rejected(2, true)), (2, 1));
        assert_eq!((times.rejected(12, true), times.rejected(1, false)), (3, 1));
        let none = Points::default().times(&batch);
        assert_eq!(none.rejected(7, true), 7);
    }
}
