//! A digest of samples that does not depend on their order or encoding.
//!
//! Two replicas, or two files before and after a compaction, hold the same samples if and only if
//! their digests are equal, except with a probability of 2^-64 or less. It is a sum, so samples can
//! be added and subtracted. It detects faults, not attacks.

use crate::column::bits::word;
use m3_metric::{Details, Histogram};
use std::ops::AddAssign;

/// The digest of a set of samples.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Digest(pub u128);

/// The two hashes of a series' labels that the digests of its samples start from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LabelsHash {
    a: u64,
    b: u64,
}

impl LabelsHash {
    #[must_use]
    pub fn of(labels: &[u8]) -> Self {
        let a = hash(labels, 0);
        Self { a, b: hash(labels, a) }
    }

    /// The hashes of many series, in a third of the time: each step of a hash waits for the one
    /// before, so the steps of several are taken in turns.
    #[must_use]
    pub fn of_each(all: &[&[u8]]) -> Vec<Self> {
        let (groups, rest) = all.as_chunks::<4>();
        let of_group = |labels: &[&[u8]; 4]| {
            let a = hash_each(labels, [0; 4]);
            a.into_iter().zip(hash_each(labels, a)).map(|(a, b)| Self { a, b })
        };
        let mut hashes = Vec::with_capacity(all.len());
        hashes.extend(groups.iter().flat_map(of_group));
        hashes.extend(rest.iter().map(|labels| Self::of(labels)));
        hashes
    }
}

impl Digest {
    /// The digest of the samples of one series: for each sample `mix(mix(ts ^ a) ^ bits)` in the
    /// low half and `mix(low ^ b)` in the high half, where `a` and `b` are a hash of the labels.
    ///
    /// The bits of a histogram are a hash of its canonical bytes.
    #[must_use]
    pub fn of_series(
        LabelsHash { a, b }: LabelsHash,
        times_ns: &[i64],
        values: &[f64],
        histograms: &[(i64, Histogram)],
    ) -> Self {
        let mut sum = 0u128;
        let mut histograms = histograms.iter().peekable();
        for (ts_ns, value) in times_ns.iter().zip(values) {
            let histogram = histograms.next_if(|(of_ns, _)| of_ns == ts_ns);
            let bits = histogram.map_or(value.to_bits(), |(_, histogram)| {
                let mut bytes = Vec::new();
                histogram.encode(&mut bytes);
                hash(&bytes, 0)
            });
            let low = mix(mix(ts_ns.cast_unsigned() ^ a) ^ bits);
            sum = sum.wrapping_add(u128::from(mix(low ^ b)) << 64 | u128::from(low));
        }

        Self(sum)
    }

    /// The digest of these samples' stamps: each is hashed like a value, with `a` and `b` swapped.
    #[must_use]
    pub fn of_stamps(
        LabelsHash { a, b }: LabelsHash,
        times_ns: &[i64],
        details: &[Details],
    ) -> Self {
        let stamped = times_ns.iter().zip(details).filter(|(_, details)| details.stamp_ms != 0);
        let each = stamped.map(|(ts_ns, details)| {
            let low = mix(mix(ts_ns.cast_unsigned() ^ b) ^ details.stamp_ms.cast_unsigned());
            u128::from(mix(low ^ a)) << 64 | u128::from(low)
        });
        Self(each.fold(0, u128::wrapping_add))
    }
}

impl AddAssign for Digest {
    fn add_assign(&mut self, other: Self) {
        self.0 = self.0.wrapping_add(other.0);
    }
}

/// Hashes bytes by words; the last one is filled with zeros, and their number comes last.
fn hash(bytes: &[u8], seed: u64) -> u64 {
    hash_from(bytes, 0, seed)
}

/// Continues a hash whose `state` includes the first `words` words.
#[inline]
fn hash_from(bytes: &[u8], words: usize, state: u64) -> u64 {
    let (words, rest) = bytes[8 * words..].as_chunks();
    let mut state = words.iter().fold(state, |state, word| mix(state ^ u64::from_le_bytes(*word)));
    if !rest.is_empty() {
        let last = bytes.last_chunk().map(|last| u64::from_le_bytes(*last));
        state =
            mix(state ^ last.map_or_else(|| word(rest, 0), |last| last >> (64 - 8 * rest.len())));
    }
    mix(state ^ bytes.len() as u64)
}

#[inline]
fn hash_each<const N: usize>(all: &[&[u8]; N], mut states: [u64; N]) -> [u64; N] {
    let count = all.iter().map(|bytes| bytes.len() / 8).min().unwrap_or(0);
    let words = all.map(|bytes| &bytes.as_chunks().0[..count]);
    for at in 0..count {
        for (state, words) in states.iter_mut().zip(words) {
            *state = mix(*state ^ u64::from_le_bytes(words[at]));
        }
    }
    std::array::from_fn(|at| hash_from(all[at], count, states[at]))
}

/// The finalizer of splitmix64 (Steele, Lea and Flood, 2014).
#[inline]
const fn mix(value: u64) -> u64 {
    let value = value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The hash as `BLOCKS.md` defines it.
    fn plain_hash(bytes: &[u8], seed: u64) -> u64 {
        let words = (0..bytes.len()).step_by(8).map(|at| word(bytes, at));
        mix(words.fold(seed, |state, word| mix(state ^ word)) ^ bytes.len() as u64)
    }

    #[test]
    fn labels_of_any_lengths_are_hashed_together_as_they_are_alone() {
        let mut random = m3_testing::Random::new("labels_of_any_lengths_are_hashed_together");
        let bytes: Vec<u8> = (0..100).map(|_| random.next() as u8).collect();
        let all: Vec<_> = (0..1003).map(|_| &bytes[random.below(bytes.len())..]).collect();
        let plain = |labels: &&[u8]| {
            let a = plain_hash(labels, 0);
            LabelsHash { a, b: plain_hash(labels, a) }
        };
        assert_eq!(LabelsHash::of_each(&all), all.iter().map(plain).collect::<Vec<_>>());
    }
}
