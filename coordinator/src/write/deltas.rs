//! Adds up the deltas of one request that have the same series and time.
//!
//! All points of an export have the same nanoseconds, so that a retry overwrites them. But two
//! points of one request must not overwrite each other. They can share a series if relabeling drops
//! the label that tells them apart, or if the request has two equal exports from senders with equal
//! resources.

use super::rewrite::retain_samples;
use m3_metric::deltas::export_of;
use m3_metric::labels::is_delta;
use m3_metric::{Histogram, HistogramRef, Sample, WriteBatch};
use m3_query::sum_of_deltas;
use std::collections::HashMap;
use std::collections::hash_map::Entry;

/// Replaces each group of deltas with the same series and time by one sample with their sum. The
/// batch must have labels.
pub(super) fn add_up(batch: &mut WriteBatch) {
    let groups = groups_of(batch);
    if groups.is_empty() {
        return;
    }

    let mut is_added = vec![0; batch.samples.len()];
    for group in groups {
        if put_sum_first(batch, &group).is_some() {
            group[1..].iter().for_each(|at| is_added[*at] = 1);
        }
    }
    retain_samples(batch, &is_added, |is_added, _, _| is_added == 0);
}

/// The groups of deltas that share a series and a time, each as a list of indexes into the batch.
fn groups_of(batch: &WriteBatch) -> Vec<Vec<usize>> {
    let mut groups: Vec<Vec<usize>> = Vec::new();
    // For each series and time: the index of its first sample, and its index in `groups` once a
    // second sample has been seen.
    let mut known = HashMap::new();

    for (at, (sample, extra)) in batch.samples.iter().enumerate() {
        let labels = batch.labels_of(&sample);
        if export_of(sample.timestamp) == 0 || !is_delta(labels) {
            continue;
        }

        let is_histogram = extra.is_some_and(|extra| extra.histogram.is_some());
        match known.entry((labels, sample.timestamp, is_histogram)) {
            Entry::Vacant(entry) => _ = entry.insert((at, None)),
            Entry::Occupied(entry) => {
                let (first, number) = entry.into_mut();
                let number = *number.get_or_insert_with(|| {
                    groups.push(vec![*first]);
                    groups.len() - 1
                });
                groups[number].push(at);
            }
        }
    }
    groups
}

/// Gives the first sample of a group the sum of all; `None` if histograms cannot be added.
fn put_sum_first(batch: &mut WriteBatch, group: &[usize]) -> Option<()> {
    let histogram_at = |at: &usize| batch.samples.extra(*at)?.histogram;
    if histogram_at(&group[0]).is_none() {
        let samples = batch.samples.as_mut_slice();
        let sum: f64 = group.iter().map(|at| f64::from_bits(samples[*at].value_bits)).sum();
        samples[group[0]] = Sample { value_bits: sum.to_bits(), ..samples[group[0]] };
        return Some(());
    }

    let decode = |at| Histogram::decode(&mut histogram_at(at)?.bytes_in(&batch.buffer)).ok();
    let all = group.iter().map(decode).collect::<Option<Vec<_>>>()?;
    let sum = sum_of_deltas(all.iter())?;

    let offset = u32::try_from(batch.buffer.len()).ok()?;
    sum.encode(&mut batch.buffer);
    let len = u32::try_from(batch.buffer.len()).ok()? - offset;
    batch.samples.set_histogram(group[0], HistogramRef { offset, len });
    Some(())
}
