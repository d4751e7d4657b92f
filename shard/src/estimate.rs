//! Estimates the disk space that samples will take in block files, so that an import can tell
//! whether it fits into `retentionSize`.
//!
//! It keeps the samples of some series in some blocks, chosen by a hash, and encodes them as a
//! flush does. Whenever they are too many, it keeps half as many series.

use crate::column;
use m3_metric::Histogram;
use m3_metric::murmur3::murmur3_32;
use m3_metric::time::NS_PER_MS;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

/// The samples that are kept, in all and of one series in one block.
const KEPT_MAX: usize = 1 << 17;
const KEPT_OF_SERIES_MAX: usize = 1 << 13;
/// A series takes the memory of about so many samples.
const SERIES_WEIGHT: usize = 8;
/// What a block file has for each series besides its samples: mostly its labels and their index.
const SERIES_BYTES: usize = 24;
/// The kept samples are encoded again when all samples have grown by 1/N.
const GROWTH_PART: u64 = 16;
/// An import of up to 1/N of the limit may replace older samples, as any other write does.
const SMALL_PART: u64 = 100;

/// What `retentionSize` leaves to an import into one namespace.
#[derive(Clone, Copy, Debug)]
pub struct Room {
    pub limit_bytes: u64,
    /// What can be stored before visible samples are deleted.
    pub free_bytes: u64,
    /// Samples before this time are the first to be deleted.
    pub deleted_first_before_ms: i64,
    pub block_ms: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fit {
    Fits,
    /// The import is small and stays, and older samples are deleted for it.
    ReplacesOldest,
    /// A part of the import would be deleted at once, or much of what the node has.
    TooLarge,
}

/// The samples of one series in one block.
#[derive(Debug, Default)]
struct Kept {
    /// Times in milliseconds, and the bits of the values.
    floats: Vec<(i64, u64)>,
    histograms: usize,
    histogram_bytes: usize,
}

#[derive(Debug)]
pub struct SizeEstimate {
    room: Room,
    times_ms: RangeInclusive<i64>,
    samples: u64,
    oldest_ms: i64,
    /// By a hash of labels and block, which is at most `hash_max`.
    kept: BTreeMap<u32, Kept>,
    hash_max: u32,
    /// The size of `kept`, in samples.
    weight: usize,
    bytes_per_sample: f64,
    /// The number of samples when `bytes_per_sample` was computed.
    encoded_at: u64,
}

impl SizeEstimate {
    /// Samples outside of `times_ms` will not be stored, and do not count.
    #[must_use]
    pub const fn new(room: Room, times_ms: RangeInclusive<i64>) -> Self {
        Self {
            room,
            times_ms,
            samples: 0,
            oldest_ms: i64::MAX,
            kept: BTreeMap::new(),
            hash_max: u32::MAX,
            weight: 0,
            bytes_per_sample: 0.0,
            encoded_at: 0,
        }
    }

    /// Adds times in milliseconds with their values, in any order.
    pub fn add_floats(&mut self, labels: &[u8], samples: impl Iterator<Item = (i64, f64)>) {
        let mut last = None;
        let times_ms = self.times_ms.clone();
        for (ms, value) in samples.filter(|(ms, _)| times_ms.contains(ms)) {
            let block = self.count(ms);
            last.take_if(|(known, _)| *known != block);
            let (_, hash) = *last.get_or_insert_with(|| (block, murmur3_32(block, labels)));

            if let Some(kept) = self.kept(hash).filter(|of| of.floats.len() < KEPT_OF_SERIES_MAX) {
                kept.floats.push((ms, value.to_bits()));
                self.weight += 1;
            }
        }
    }

    /// Adds times in milliseconds with their histograms, in any order.
    pub fn add_histograms(&mut self, labels: &[u8], histograms: &[(i64, Histogram)]) {
        let times_ms = self.times_ms.clone();
        let runs = histograms.split(|(ms, _)| !times_ms.contains(ms));
        for page in runs.flat_map(|run| run.chunks(column::histograms::PAGE_HISTOGRAMS)) {
            let block = page.iter().fold(0, |_, (ms, _)| self.count(*ms));
            let Some(kept) = self.kept(murmur3_32(block, labels)) else { continue };
            if kept.histograms >= KEPT_OF_SERIES_MAX {
                continue;
            }

            let in_order = BTreeMap::from_iter(page.iter().map(|(ms, one)| (to_ns(*ms), one)));
            let in_order = Vec::from_iter(in_order.into_iter().map(|(ns, one)| (ns, one.clone())));
            kept.histograms += page.len();
            kept.histogram_bytes += column::histograms::join(&[], &in_order).len();
            self.weight += page.len();
        }
    }

    /// Counts a sample, and returns a number for its block.
    fn count(&mut self, ms: i64) -> u32 {
        self.samples += 1;
        self.oldest_ms = self.oldest_ms.min(ms);
        ms.div_euclid(self.room.block_ms.max(1)) as u32
    }

    /// Where the samples with this hash are kept, if they are.
    fn kept(&mut self, hash: u32) -> Option<&mut Kept> {
        while self.weight > KEPT_MAX {
            self.hash_max /= 2;
            for dropped in self.kept.split_off(&(self.hash_max + 1)).values() {
                self.weight -= SERIES_WEIGHT + dropped.floats.len() + dropped.histograms;
            }
        }

        (hash <= self.hash_max).then(|| {
            self.kept.entry(hash).or_insert_with(|| {
                self.weight += SERIES_WEIGHT;
                Kept::default()
            })
        })
    }

    /// The time of the oldest sample; `i64::MAX` without any.
    #[must_use]
    pub const fn oldest_ms(&self) -> i64 {
        self.oldest_ms
    }

    /// The space that the samples so far take. It is cheap to ask often.
    pub fn bytes(&mut self) -> u64 {
        if self.samples > self.encoded_at + self.encoded_at / GROWTH_PART {
            self.encoded_at = self.samples;
            self.bytes_per_sample = self.encode().unwrap_or(self.bytes_per_sample);
        }
        (self.samples as f64 * self.bytes_per_sample) as u64
    }

    /// The bytes for each kept sample.
    fn encode(&mut self) -> Option<f64> {
        let mut samples = 0;
        let mut bytes = 0;
        // A block file has each list of times once.
        let mut timelines = BTreeSet::new();

        for kept in self.kept.values_mut() {
            samples += kept.floats.len() + kept.histograms;
            bytes += SERIES_BYTES + kept.histogram_bytes;
            if kept.floats.is_empty() {
                continue;
            }

            kept.floats.sort_by_key(|(ms, _)| *ms);
            let distinct = kept.floats.chunk_by(|a, b| a.0 == b.0).map(|same| same[0]);
            let (times_ns, bits): (Vec<_>, Vec<_>) =
                distinct.map(|(ms, bits)| (to_ns(ms), bits)).unzip();
            let mut encoded = Vec::new();
            column::values::encode(&bits, &mut encoded);
            bytes += encoded.len();

            encoded.clear();
            column::times::encode(&times_ns, &mut encoded);
            timelines.insert(encoded);
        }

        bytes += timelines.iter().map(Vec::len).sum::<usize>();
        (samples > 0).then(|| bytes as f64 / samples as f64)
    }

    /// Whether the samples so far fit.
    pub fn fit(&mut self) -> Fit {
        let Room { limit_bytes, free_bytes, deleted_first_before_ms, .. } = self.room;
        let lacking_bytes = self.bytes().saturating_sub(free_bytes);
        let is_oldest = self.oldest_ms < deleted_first_before_ms;

        match lacking_bytes {
            0 => Fit::Fits,
            _ if lacking_bytes <= limit_bytes / SMALL_PART && !is_oldest => Fit::ReplacesOldest,
            _ => Fit::TooLarge,
        }
    }

    /// Tells a user that the samples so far do not fit.
    pub fn describe(&mut self) -> String {
        let [needed, free, limit] = [self.bytes(), self.room.free_bytes, self.room.limit_bytes]
            .map(|bytes| bytes as f64 / f64::from(1 << 20));
        format!(
            "{} samples of the import take about {needed:.1} MiB, and the node's retentionSize of \
             {limit:.1} MiB has {free:.1} MiB left. Beyond that the node deletes its oldest \
             samples for good",
            self.samples
        )
    }
}

const fn to_ns(ms: i64) -> i64 {
    ms.saturating_mul(NS_PER_MS)
}

#[cfg(test)]
mod tests {
    use super::*;
    use m3_testing::Random;

    const DAY_MS: i64 = 86_400_000;
    const ROOM: Room = Room {
        limit_bytes: 1_000_000,
        free_bytes: 1000,
        deleted_first_before_ms: DAY_MS,
        block_ms: DAY_MS,
    };

    fn noise(random: &mut Random) -> f64 {
        f64::from_bits(random.below(1 << 62))
    }

    #[test]
    fn the_estimate_follows_the_values_and_not_their_order() {
        let mut random = Random::new("estimate");
        let mut noisy = SizeEstimate::new(ROOM, 0..=i64::MAX);
        let mut constant = SizeEstimate::new(ROOM, 0..=i64::MAX);

        // One sample at a time, as a file with a line for each has them.
        for ms in (0..2 * DAY_MS).step_by(60_000) {
            for labels in (0..100_u32).map(u32::to_le_bytes) {
                noisy.add_floats(&labels, [(ms, noise(&mut random))].into_iter());
                constant.add_floats(&labels, [(ms, 1.0)].into_iter());
            }
        }

        assert!(noisy.weight <= KEPT_MAX + SERIES_WEIGHT + 1);
        assert!((7 * 288_000..9 * 288_000).contains(&noisy.bytes()), "{}", noisy.bytes());
        assert!((200 * 24..200 * 50).contains(&constant.bytes()), "{}", constant.bytes());
    }

    #[test]
    fn a_small_import_may_replace_older_samples_but_not_itself() {
        let mut random = Random::new("fit");
        for (first_ms, samples, fit) in [
            (0, 50, Fit::Fits),
            (-450, 500, Fit::Fits),
            (0, 500, Fit::TooLarge),
            (DAY_MS, 500, Fit::ReplacesOldest),
            (DAY_MS, 5000, Fit::TooLarge),
        ] {
            let mut estimate = SizeEstimate::new(ROOM, 0..=i64::MAX);
            estimate.add_floats(b"a", (0..samples).map(|at| (first_ms + at, noise(&mut random))));
            assert_eq!(estimate.fit(), fit, "{samples} from {first_ms}");
        }
    }
}
