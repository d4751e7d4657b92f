//! Samples of one request that overwrite each other: equal series and times, different values.
//!
//! Storage keeps the last one. That is right for a client that corrects itself, but where names are
//! translated, two of the client's series may have become one here. So such samples are counted and
//! reported to the client. Remote write translates nothing, and is not searched.
#![warn(clippy::arithmetic_side_effects)]

use super::points::Points;
use foldhash::fast::RandomState;
use hashbrown::HashTable;
use hashbrown::hash_table::Entry;
use m3_metric::labels::is_delta;
use m3_metric::{Labels, RejectedSamples, Sample, WriteBatch};
use std::hash::{BuildHasher, Hash};

/// Counts the samples of `batch` that a later sample overwrites. Several samples of one OTLP point
/// count once.
pub fn find(batch: &WriteBatch, points: &Points) -> RejectedSamples {
    let mut found = RejectedSamples::default();
    let samples = batch.samples.as_slice();
    let histogram = |at| batch.samples.extra(at)?.histogram;
    let content = |at| histogram(at).map(|histogram| histogram.bytes_in(&batch.buffer));
    let bits = |at: usize| samples.get(at).map(|sample| sample.value_bits);
    let is_added = |at: usize| {
        batch.has_deltas && samples.get(at).is_some_and(|sample| is_delta(batch.labels_of(sample)))
    };

    let lost = repeated(
        samples.len(),
        |at| {
            let sample = samples.get(at)?;
            Some((batch.labels_of(sample), sample.timestamp, histogram(at).is_some()))
        },
        |a, b| bits(a) == bits(b) && content(a) == content(b) || is_added(a),
    );
    let (histograms, floats): (Vec<_>, Vec<_>) =
        lost.iter().partition(|(before, _)| histogram(*before).is_some());

    if let Some((before, after)) = floats.first()
        && let (Some(before), Some(after)) = (samples.get(*before), samples.get(*after))
    {
        let [old, new] = [before, after].map(|sample| f64::from_bits(sample.value_bits));
        let why = format!("{old} was overwritten by {new}");
        let count = points.count(floats.iter().map(|(before, _)| *before));
        found.add(count, text(batch, before, &why));
    }

    if let Some((before, _)) = histograms.first()
        && let Some(before) = samples.get(*before)
    {
        let why = "one histogram was overwritten by another";
        found.add(histograms.len() as u64, text(batch, before, why));
    }
    found
}

fn text(batch: &WriteBatch, sample: &Sample, why: &str) -> String {
    let series = Labels::from_canonical(batch.labels_of(sample)).quoted_id();
    let at = sample.timestamp;
    format!("several samples of one request have the series {series} and the time {at}: {why}")
}

/// The pairs of positions below `count` with equal keys and different values, the overwritten one
/// first.
fn repeated<K: Hash + PartialEq>(
    count: usize,
    key: impl Fn(usize) -> K,
    is_same: impl Fn(usize, usize) -> bool,
) -> Vec<(usize, usize)> {
    let mut found = Vec::new();
    if count < 2 {
        return found;
    }

    let state = RandomState::default();
    let hash = |at: &usize| state.hash_one(key(*at));
    let mut last = HashTable::with_capacity(count);

    for at in 0..count {
        match last.entry(hash(&at), |other| key(*other) == key(at), hash) {
            Entry::Occupied(mut known) => {
                let before = std::mem::replace(known.get_mut(), at);
                if !is_same(before, at) {
                    found.push((before, at));
                }
            }
            Entry::Vacant(free) => {
                free.insert(at);
            }
        }
    }

    found
}

#[cfg(test)]
mod tests;
