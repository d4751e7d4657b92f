//! Combines the shares of all cores and nodes into the values of rollups.
//!
//! A running sum continues from storage. As the last step of its rule it is the stored value
//! itself. Any other is stored as a hidden series among the inputs.

use super::job::merge_window;
use super::{Downsampling, RollupShare, WindowJob, WindowValues};
use foldhash::quality::RandomState;
use m3_aggregator::plan::SUM_LABEL;
use m3_aggregator::{Aggregation, Rollup, Summary, Transform, TransformState, transform};
use m3_metric::murmur3::murmur3_32;
use m3_metric::wire::Wire;
use m3_metric::{Labels, NamespaceId, StoragePolicy};
use std::collections::{BTreeMap, HashMap};

/// A series that a rollup stores.
type StoredSeries = (NamespaceId, Labels);

/// The last stored value of some series, with its time.
pub type StoredSums = HashMap<StoredSeries, (i64, f64), RandomState>;

/// Combines rollup shares.
pub struct RollupCombiner<'a> {
    job: &'a WindowJob,
    /// A rollup comes after the one that it feeds.
    rollups: Vec<Combined<'a>>,
}

struct Combined<'a> {
    rollup: &'a Rollup,
    /// The index of the rollup that it feeds.
    next: Option<usize>,
    /// Summaries by window end, ascending.
    windows: Vec<(i64, Summary)>,
    outputs: Vec<RollupOutput>,
}

/// One aggregation of a rollup.
struct RollupOutput {
    aggregation: Aggregation,
    /// Where the values go, unless they feed another rollup.
    stored: Option<StoredSeries>,
    /// The running sums that are not the stored value, by their position among the transformations.
    hidden_sums: Vec<(usize, StoredSeries)>,
}

type Indexes<'a> = HashMap<(StoragePolicy, &'a Rollup), usize, RandomState>;

impl<'a> RollupCombiner<'a> {
    /// `shares` must include everything that feeds their stored rollups.
    #[must_use]
    pub fn new(config: &Downsampling, job: &'a WindowJob, shares: &'a [RollupShare]) -> Self {
        let mut combiner = Self { job, rollups: Vec::new() };
        let mut indexes = Indexes::default();
        for RollupShare { policy, rollup, windows } in shares {
            let at = combiner.index_of(config, (*policy, rollup), &mut indexes);
            for (end_ns, part) in windows {
                merge_window(&mut combiner.rollups[at].windows, *end_ns, part);
            }
        }
        combiner
    }

    fn index_of(
        &mut self,
        config: &Downsampling,
        (policy, rollup): (StoragePolicy, &'a Rollup),
        indexes: &mut Indexes<'a>,
    ) -> usize {
        if let Some(at) = indexes.get(&(policy, rollup)) {
            return *at;
        }

        let next =
            rollup.next.as_deref().map(|next| self.index_of(config, (policy, next), indexes));
        let output = |(aggregation, labels): (Aggregation, Labels)| {
            let hidden = rollup.transforms.len().saturating_sub(usize::from(next.is_none()));
            let sums = (0..hidden).filter(|at| rollup.transforms[*at] == Transform::Add);
            let series = |at| Some((at, (config.inputs?, sum_labels(&labels, policy, rollup, at))));
            let hidden_sums = sums.filter_map(series).collect();
            let namespace = config.namespace(policy).filter(|_| next.is_none());
            RollupOutput { aggregation, stored: namespace.zip(Some(labels)), hidden_sums }
        };
        let outputs = rollup.series().into_iter().map(output).collect();
        self.rollups.push(Combined { rollup, next, windows: Vec::new(), outputs });
        indexes.insert((policy, rollup), self.rollups.len() - 1);
        self.rollups.len() - 1
    }

    /// The series whose last values before the job are needed, and are not among `known`.
    #[must_use]
    pub fn wanted(&self, known: &StoredSums) -> BTreeMap<NamespaceId, Vec<Labels>> {
        let mut wanted: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for Combined { rollup, outputs, .. } in &self.rollups {
            let all = outputs.iter().flat_map(|output| output.continued(rollup));
            for (namespace, labels) in all.filter(|series| !known.contains_key(*series)) {
                wanted.entry(*namespace).or_default().push(labels.clone());
            }
        }
        wanted.values_mut().for_each(|series| series.sort());
        wanted
    }

    /// Computes all values, continuing from `sums`. Those are the ones after the job then.
    pub fn finish(mut self, sums: &mut StoredSums, out: &mut WindowValues) {
        while let Some(Combined { rollup, next, windows, outputs }) = self.rollups.pop() {
            for output in &outputs {
                let mut states = vec![TransformState::default(); rollup.transforms.len()];
                let mut has_continued = false;

                for (end_ns, summary) in &windows {
                    // Earlier windows only serve rates.
                    let is_stored = *end_ns >= self.job.rollups_first_ns;
                    if is_stored && !std::mem::replace(&mut has_continued, true) {
                        output.resume(rollup, sums, &mut states);
                    }

                    let input = summary.value(output.aggregation);
                    let value = input.and_then(|one| {
                        transform::run(&rollup.transforms, &mut states, *end_ns, one)
                    });
                    if let Some(next) = next {
                        // A window that lost all its samples is empty in the next rollup as well.
                        let part = Summary::of(value.map(|value| (*end_ns, value)));
                        merge_window(&mut self.rollups[next].windows, *end_ns, &part);
                    }

                    if !is_stored {
                        continue;
                    }

                    for (at, series) in &output.hidden_sums {
                        let sum = input.and(states[*at].previous()).map(|(_, sum)| sum);
                        store(series, *end_ns, sum, Some(&mut *sums), out);
                    }

                    let Some(series) = &output.stored else { continue };
                    store(series, *end_ns, value, continues(rollup).then_some(&mut *sums), out);
                    let zero_after = transform::zero_after(&rollup.transforms, self.job.resolution);
                    if let Some(after) = zero_after.filter(|_| value.is_some()) {
                        store(series, end_ns.saturating_add(after.0), Some(0.0), None, out);
                    }
                }
            }
        }
    }
}

impl RollupOutput {
    /// The series whose last values the transformations continue from.
    fn continued(&self, rollup: &Rollup) -> impl Iterator<Item = &StoredSeries> {
        let stored = self.stored.as_ref().filter(|_| continues(rollup));
        stored.into_iter().chain(self.hidden_sums.iter().map(|(_, series)| series))
    }

    /// Sets the states for the first window that is stored.
    fn resume(&self, rollup: &Rollup, sums: &StoredSums, states: &mut [TransformState]) {
        for (at, (transform, state)) in rollup.transforms.iter().zip(states).enumerate() {
            let last = match transform {
                Transform::Add => {
                    let hidden = self.hidden_sums.iter().find(|(position, _)| *position == at);
                    let series = hidden.map(|(_, series)| series).or(self.stored.as_ref());
                    series.and_then(|series| sums.get(series)).copied()
                }
                // If there was an earlier value, it is unknown: the first window has no increase.
                Transform::Increase if state.previous().is_none() => {
                    let stored = self.continued(rollup).find_map(|series| sums.get(series));
                    stored.map(|(end_ns, _)| (*end_ns, f64::INFINITY))
                }
                _ => continue,
            };
            *state = last.map(|(ns, value)| TransformState::after(ns, value)).unwrap_or_default();
        }
    }
}

/// Whether the values of a rollup depend on its last stored one.
fn continues(rollup: &Rollup) -> bool {
    rollup.transforms.last() == Some(&Transform::Add)
        || rollup.transforms.contains(&Transform::Increase)
}

/// Stores a window's value, also in `sums`, or removes it.
fn store(
    series: &StoredSeries,
    end_ns: i64,
    value: Option<f64>,
    sums: Option<&mut StoredSums>,
    out: &mut WindowValues,
) {
    let Some(value) = value else { return out.lose(series.0, series.1.as_bytes(), end_ns) };
    out.store(series.0, series.1.as_bytes(), end_ns, value);
    if let Some(sums) = sums {
        match sums.get_mut(series) {
            Some(last) => *last = (end_ns, value),
            None => drop(sums.insert(series.clone(), (end_ns, value))),
        }
    }
}

/// The labels of the hidden series for the running sum at position `at` of a rollup. They are
/// stored, so they must stay the same in later releases.
fn sum_labels(labels: &Labels, policy: StoragePolicy, rollup: &Rollup, at: usize) -> Labels {
    let mut bytes = Vec::new();
    policy.write(&mut bytes);
    rollup.write(&mut bytes);
    let mut builder = labels.to_builder();
    builder.set(SUM_LABEL, &format!("{:08x}-{at}", murmur3_32(0, &bytes)));
    builder.finish()
}
