//! Merges the raw and downsampled samples of a series with delta temporality.
//!
//! Invariant: each window counts once, either by its finer samples or by its downsampled sum. The
//! sum is used if it is larger, since some of the finer samples have expired then. For example, raw
//! deltas 2 and 3 are used if the window's sum is 5, and the sum is used if it is 9.

use super::{NamespacePart, SeriesReader};
use m3_metric::labels::is_delta;
use m3_metric::{Labels, Span, Timestamp, is_stale};

/// The tolerance for comparing sums: adding the same floats in another order changes the result by
/// less than this factor.
const ROUNDING: f64 = 1.0 + 1e-9;

#[derive(Clone, Copy, Debug, PartialEq)]
struct Delta {
    time_ms: i64,
    value: f64,
    /// Zero for a raw sample.
    resolution_ms: i64,
    /// The start of the time that this delta counts.
    start_ms: i64,
}

impl SeriesReader<'_> {
    /// The labels of the current series, if it has delta temporality and an aggregated namespace
    /// has it.
    pub(super) fn downsampled_deltas(&self) -> Option<Labels> {
        self.parts.iter().find(|part| part.is_present && part.resolution_ms > 0)?;
        let store = self.state.store.borrow();
        let labels = self.labels(&store)?;
        is_delta(&labels).then(|| Labels::from_canonical(&labels))
    }

    /// Merges the raw and downsampled floats of the current series, which has delta temporality, so
    /// that each window counts once.
    pub(super) fn merge_deltas(&mut self, labels: &Labels) {
        let mut chosen = Vec::new();
        // Once a finer namespace is complete from the start of the range, skip coarser windows that
        // begin earlier. Their sums include samples from before the range, which were not read.
        let mut first_start_ms = i64::MIN;
        let step_ms = self.parts.iter().filter_map(|part| self.graphite_window_ms(part)).max();
        for part in &self.parts {
            if part.is_present {
                let resolution_ms = self.graphite_window_ms(part).unwrap_or(part.resolution_ms);
                let windows = deltas_in(part, resolution_ms);
                chosen = add_windows(&chosen, windows.filter(|one| one.start_ms >= first_start_ms));
            }
            if step_ms.is_none() && self.has_start(part, labels) {
                first_start_ms = Timestamp(self.from_ns).to_ms();
            }
        }

        // Graphite shows a window's value at the window's end. Move finer samples to the end of
        // their window too, so that they are added up in the same step.
        if let Some(step_ms) = step_ms {
            for one in &mut chosen {
                let rest_ms = step_ms - one.start_ms.rem_euclid(step_ms);
                one.time_ms = one.start_ms.saturating_add(rest_ms);
                one.resolution_ms = 1;
            }
        }

        // Sort by timestamp again. A raw sample without an interval that lies exactly at the end of
        // a window counts for the next window, so it may be out of order. Values with the same
        // timestamp are then added up.
        chosen.sort_by_key(|one| one.time_ms);
        for same in chosen.chunk_by(|a, b| a.time_ms == b.time_ms) {
            let Delta { time_ms, resolution_ms, .. } = same[0];
            self.merged.times_ms.push(time_ms);
            self.merged.values.push(same.iter().map(|one| one.value).sum());
            self.resolutions.pop_if(|(_, last)| *last == resolution_ms);
            self.resolutions.push((time_ms, resolution_ms));
        }
    }

    /// In a read for Graphite, the real resolution of a namespace; otherwise `None`. Graphite reads
    /// give aggregated namespaces a resolution of 1 ms, so that their samples fill no gaps.
    fn graphite_window_ms(&self, part: &NamespacePart<'_>) -> Option<i64> {
        if part.resolution_ms != 1 {
            return None;
        }

        let catalog = self.state.catalog();
        let namespace = catalog.namespaces.iter().find(|one| one.id == part.reader.namespace)?;
        namespace.resolution.map(Span::to_ms).filter(|ms| *ms > 1)
    }

    /// Whether the current series has delta temporality and its raw samples add up to more than the
    /// stored sum of their window, in any window. Such a window has yet to be recomputed.
    pub(super) fn has_unsummed_deltas(&self) -> bool {
        if self.downsampled_deltas().is_none() {
            return false;
        }

        let (raw, aggregated) = self.parts.split_first().expect("an aggregated part is present");
        let raw: Vec<_> = deltas_of(raw).collect();
        let before = |ms| raw.partition_point(|one| one.start_ms < ms);
        aggregated.iter().filter(|part| part.is_present).flat_map(deltas_of).any(|window| {
            let inside = &raw[before(window.start_ms)..before(window.time_ms)];
            inside.iter().map(|one| one.value).sum::<f64>().abs() > window.value.abs() * ROUNDING
        })
    }

    /// Whether the namespace `part` is complete for this series at the start of the read's range:
    /// it receives the series, and retention hides nothing of it there.
    fn has_start(&self, part: &NamespacePart<'_>, labels: &Labels) -> bool {
        let is_raw = part.resolution_ms == 0;
        let mut cutoffs = part.reader.cutoffs.iter().chain(self.cutoffs.iter().filter(|_| is_raw));
        let gets_series = || match is_raw {
            true => self.state.catalog().downsampling.plan(labels).keep_raw,
            false => part.holds_all,
        };

        part.reader.range_ns.0 <= self.from_ns
            && cutoffs.all(|cutoffs| cutoffs.of(labels.as_bytes()) <= self.from_ns)
            && (part.is_present || gets_series())
    }
}

fn deltas_of(part: &NamespacePart<'_>) -> impl Iterator<Item = Delta> {
    deltas_in(part, part.resolution_ms)
}

fn deltas_in(part: &NamespacePart<'_>, resolution_ms: i64) -> impl Iterator<Item = Delta> {
    let samples = part.reader.buffer.times_ms.iter().zip(&part.reader.buffer.values);
    let live = samples.filter(|(_, value)| !is_stale(**value));
    live.map(move |(&time_ms, &value)| {
        let start_ms = match resolution_ms {
            0 => part.reader.counted_ms(time_ms),
            _ => time_ms.saturating_sub(resolution_ms),
        };
        Delta { time_ms, value, resolution_ms, start_ms }
    })
}

/// Combines the `finer` deltas with the sums of coarser `windows`. A window's sum replaces the
/// finer deltas in that window if there are none, or if it is larger than their sum, which means
/// that some of them have expired.
fn add_windows(mut finer: &[Delta], windows: impl Iterator<Item = Delta>) -> Vec<Delta> {
    let mut chosen = Vec::with_capacity(finer.len());
    let mut take_before = |end_ms: i64| {
        let (taken, rest) = finer.split_at(finer.partition_point(|one| one.start_ms < end_ms));
        finer = rest;
        taken
    };

    for window in windows {
        chosen.extend_from_slice(take_before(window.start_ms));
        let inside = take_before(window.start_ms.saturating_add(window.resolution_ms.max(1)));
        let sum: f64 = inside.iter().map(|one| one.value).sum();
        if inside.is_empty() || window.value.abs() > sum.abs() * ROUNDING {
            chosen.push(window);
        } else {
            chosen.extend_from_slice(inside);
        }
    }

    chosen.extend_from_slice(finer);
    chosen
}

#[cfg(test)]
mod tests {
    use super::*;
    use m3_testing::Random;

    #[test]
    fn every_event_counts_once_wherever_the_resolutions_begin_and_end() {
        let mut random = Random::new("every_event_counts_once");
        for _ in 0..500 {
            let events: Vec<i64> = (0..120).filter(|_| random.below(4) == 0).collect();
            let windows = |resolution_ms: i64| {
                let groups = events.chunk_by(move |a, b| a / resolution_ms == b / resolution_ms);
                groups.map(move |group| Delta {
                    time_ms: (group[0] / resolution_ms + 1) * resolution_ms,
                    value: group.len() as f64,
                    resolution_ms,
                    start_ms: group[0] / resolution_ms * resolution_ms,
                })
            };
            let raw_from = random.below(90_i64);
            let middle_from = random.below(90_i64);

            let raw = events.iter().filter(|ms| **ms >= raw_from);
            let raw =
                raw.map(|&ms| Delta { time_ms: ms, value: 1.0, resolution_ms: 0, start_ms: ms });
            let middle = windows(5).filter(|one| (middle_from..110).contains(&one.time_ms));
            let coarse = windows(30).filter(|one| one.time_ms <= 90);
            let chosen = add_windows(&add_windows(&add_windows(&[], raw), middle), coarse);

            let total: f64 = chosen.iter().map(|one| one.value).sum();
            assert_eq!(total, events.len() as f64, "{events:?} {raw_from} {middle_from}");
        }
    }
}
