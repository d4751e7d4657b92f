//! Estimates the disk space that samples will take in block files, so that an import can tell
//! whether it fits into `retentionSize`.
//!
//! It keeps the samples of a random subset of (series, block) pairs, chosen by a hash, encodes them
//! as a flush would, and extrapolates. Whenever the subset grows too large, half of it is dropped.

use crate::column;
use m3_metric::Histogram;
use m3_metric::btree;
use m3_metric::labels::read_label;
use m3_metric::murmur3::murmur3_32;
use m3_metric::time::NS_PER_MS;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// The most samples that are kept: in total, and of one series in one block.
const KEPT_MAX: usize = 1 << 17;
const KEPT_OF_SERIES_MAX: usize = 1 << 13;
/// The memory overhead of a kept series, measured in samples.
const SERIES_WEIGHT: usize = 8;
/// The most hashes that [`DistinctItems`] keeps.
const ITEMS_KEPT_MAX: usize = 1 << 12;
/// What a block file has for each series besides its samples and the text of its label values.
const SERIES_BYTES: usize = 24;
/// A block file's length is a multiple of this.
const FILE_PADDING_BYTES: usize = 4096;
/// The estimate is recomputed whenever the total number of samples has grown by 1/N.
const GROWTH_PART: u64 = 16;
/// An import may exceed the free space by up to 1/N of the limit. It then displaces older samples,
/// as any other write would.
const SMALL_PART: u64 = 100;

/// What `retentionSize` leaves to an import into one namespace.
#[derive(Clone, Debug)]
pub struct Room {
    pub limit_bytes: u64,
    /// The bytes that can be stored before visible samples are deleted.
    pub free_bytes: u64,
    /// Samples before this time are the first to be deleted.
    pub deleted_first_before_ms: i64,
    /// The largest block from this time on needs its space twice, while it is compacted.
    pub compacted_from_ms: i64,
    pub block_ms: i64,
    /// The node's number of worker threads, each of which writes its own files. Zero if the node
    /// does not report it.
    pub workers: u32,
    /// The resolutions of the aggregated namespaces into which all series of the import are
    /// downsampled.
    pub resolutions_ms: Vec<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fit {
    Fits,
    /// The import exceeds the free space only slightly. It is kept, and the node deletes its oldest
    /// samples to make room.
    ReplacesOldest,
    /// A part of the import would be deleted at once, or the import would displace much of the
    /// node's data.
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

/// Estimates the total length of distinct items, from a sample of their hashes.
#[derive(Debug, Default)]
struct DistinctItems {
    lengths: BTreeMap<u32, u64>,
    sum: u64,
    /// Only one in `2^halvings` hashes is kept.
    halvings: u32,
}

impl DistinctItems {
    fn add(&mut self, hash: u32, length: usize) {
        if hash <= u32::MAX >> self.halvings && self.lengths.insert(hash, length as u64).is_none() {
            self.sum += length as u64;
        }

        while self.lengths.len() > ITEMS_KEPT_MAX {
            self.halvings += 1;
            self.lengths.retain(|hash, _| *hash <= u32::MAX >> self.halvings);
            self.sum = self.lengths.values().sum();
        }
    }

    const fn length(&self) -> f64 {
        (self.sum << self.halvings) as f64
    }
}

/// The bytes on disk for each sample, as measured by encoding the kept samples.
#[derive(Clone, Copy, Debug, Default)]
struct Costs {
    /// The bytes for each value, including its share of downsampled values. Timestamps and the text
    /// of labels are counted separately.
    of_sample: f64,
    of_time: f64,
}

#[derive(Debug)]
pub struct SizeEstimate {
    room: Room,
    times_ms: RangeInclusive<i64>,
    samples: u64,
    oldest_ms: i64,
    /// The number of samples in each block from [`Room::compacted_from_ms`] on, and the largest of
    /// these numbers.
    compacted: BTreeMap<u32, u64>,
    compacted_max: u64,
    /// These count distinct items, since a block file stores each label value and each list of
    /// timestamps only once.
    label_values: DistinctItems,
    timelines: DistinctItems,
    files: DistinctItems,
    /// The kept samples, by a hash of labels and block. Only hashes up to `hash_max` are kept.
    kept: BTreeMap<u32, Kept>,
    hash_max: u32,
    /// The size of `kept`, in samples.
    weight: usize,
    costs: Costs,
    /// The number of samples when `costs` were computed.
    encoded_at: u64,
}

impl SizeEstimate {
    /// An empty estimate of an import's disk space. Samples outside `times_ms` will not be stored,
    /// so they do not count.
    #[must_use]
    pub fn new(room: Room, times_ms: RangeInclusive<i64>) -> Self {
        Self {
            room,
            times_ms,
            samples: 0,
            oldest_ms: i64::MAX,
            compacted: BTreeMap::new(),
            compacted_max: 0,
            label_values: DistinctItems::default(),
            timelines: DistinctItems::default(),
            files: DistinctItems::default(),
            kept: BTreeMap::new(),
            hash_max: u32::MAX,
            weight: 0,
            costs: Costs::default(),
            encoded_at: 0,
        }
    }

    /// Adds times in milliseconds with their values, in any order.
    pub fn add_floats(&mut self, labels: &[u8], samples: impl Iterator<Item = (i64, f64)>) {
        let samples = Vec::from_iter(samples.filter(|(ms, _)| self.times_ms.contains(ms)));
        let block_ms = self.room.block_ms.max(1);
        for run in samples.chunk_by(|a, b| a.0.div_euclid(block_ms) == b.0.div_euclid(block_ms)) {
            let block = run.iter().fold(0, |_, (ms, _)| self.count(*ms));
            self.add_labels(block, labels);
            let times = run.iter().fold(block, |hash, (ms, _)| murmur3_32(hash, &ms.to_le_bytes()));
            self.timelines.add(times, run.len());

            let Some(kept) = self.kept(murmur3_32(block, labels)) else { continue };
            let run = &run[..run.len().min(KEPT_OF_SERIES_MAX - kept.floats.len())];
            kept.floats.extend(run.iter().map(|(ms, value)| (*ms, value.to_bits())));
            self.weight += run.len();
        }
    }

    fn add_labels(&mut self, block: u32, mut labels: &[u8]) {
        if let Some(worker) = murmur3_32(0, labels).checked_rem(self.room.workers) {
            self.files.add(murmur3_32(block, &worker.to_le_bytes()), FILE_PADDING_BYTES);
        }
        while let Ok((_, value)) = read_label(&mut labels) {
            self.label_values.add(murmur3_32(block, value), value.len());
        }
    }

    /// Adds times in milliseconds with their histograms, in any order.
    pub fn add_histograms(&mut self, labels: &[u8], histograms: &[(i64, Histogram)]) {
        let times_ms = self.times_ms.clone();
        let runs = histograms.split(|(ms, _)| !times_ms.contains(ms));
        for page in runs.flat_map(|run| run.chunks(column::histograms::PAGE_HISTOGRAMS)) {
            let block = page.iter().fold(0, |_, (ms, _)| self.count(*ms));
            self.add_labels(block, labels);
            let Some(kept) = self.kept(murmur3_32(block, labels)) else { continue };
            if kept.histograms >= KEPT_OF_SERIES_MAX {
                continue;
            }

            let in_order = btree::map(page.iter().map(|(ms, one)| (to_ns(*ms), one)));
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

        let block = ms.div_euclid(self.room.block_ms.max(1)) as u32;
        if ms >= self.room.compacted_from_ms {
            let samples = self.compacted.entry(block).or_default();
            *samples += 1;
            self.compacted_max = self.compacted_max.max(*samples);
        }
        block
    }

    /// The entry for the series and block with this `hash`, or `None` if that is not in the random
    /// subset whose samples are kept for the estimate. Halves the subset first if it is too large.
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

    /// The estimated disk space of the samples added so far, including the temporary space for
    /// compacting their largest block. It is cheap enough to call often.
    pub fn bytes(&mut self) -> u64 {
        if self.samples > self.encoded_at + self.encoded_at / GROWTH_PART {
            self.encoded_at = self.samples;
            self.costs = self.encode().unwrap_or(self.costs);
        }

        let namespaces = 1 + self.room.resolutions_ms.len();
        let stored = self.samples as f64 * self.costs.of_sample
            + self.timelines.length() * self.costs.of_time
            + (self.label_values.length() + self.files.length()) * namespaces as f64;
        let compacted_part = self.compacted_max as f64 / self.samples.max(1) as f64;
        (stored * (1.0 + compacted_part)) as u64
    }

    fn encode(&mut self) -> Option<Costs> {
        let mut samples = 0;
        let mut bytes = 0;
        let mut times = 0;
        let mut time_bytes = 0;

        for kept in self.kept.values_mut() {
            samples += kept.floats.len() + kept.histograms;
            bytes += SERIES_BYTES + kept.histogram_bytes;
            if kept.floats.is_empty() {
                continue;
            }

            // To estimate downsampled values, encode the first sample of each window: an aggregate
            // takes about as much space as a sample.
            kept.floats.sort_by_key(|(ms, _)| *ms);
            let first_of_each = |span_ms: i64| {
                let windows = kept.floats.chunk_by(move |a, b| a.0 / span_ms == b.0 / span_ms);
                windows.map(|window| (to_ns(window[0].0), window[0].1)).unzip()
            };
            let mut encoded = Vec::new();
            for resolution_ms in &self.room.resolutions_ms {
                let (_, bits): (Vec<_>, Vec<_>) = first_of_each(*resolution_ms.max(&1));
                column::values::encode(&bits, &mut encoded);
                bytes += SERIES_BYTES;
            }

            let (times_ns, bits): (Vec<_>, Vec<_>) = first_of_each(1);
            column::values::encode(&bits, &mut encoded);
            bytes += encoded.len();

            encoded.clear();
            column::times::encode(&times_ns, &mut encoded);
            times += times_ns.len();
            time_bytes += encoded.len();
        }

        (samples > 0).then(|| Costs {
            of_sample: bytes as f64 / samples as f64,
            of_time: time_bytes as f64 / times.max(1) as f64,
        })
    }

    /// Whether the samples of the import so far fit into `retentionSize`: entirely, only by
    /// displacing a few of the oldest stored samples, or not at all.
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

    /// Tells a user that the samples of the import so far do not fit into `retentionSize`.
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
    use m3_metric::Labels;
    use m3_testing::Random;

    const DAY_MS: i64 = 86_400_000;
    const ROOM: Room = Room {
        limit_bytes: 1_000_000,
        free_bytes: 1000,
        deleted_first_before_ms: DAY_MS,
        compacted_from_ms: i64::MAX,
        block_ms: DAY_MS,
        workers: 0,
        resolutions_ms: Vec::new(),
    };

    fn noise(random: &mut Random) -> f64 {
        f64::from_bits(random.below(1 << 62))
    }

    #[test]
    fn the_estimate_follows_the_values_and_not_their_order() {
        let mut random = Random::new("estimate");
        let mut noisy = SizeEstimate::new(ROOM, 0..=i64::MAX);
        let mut constant = SizeEstimate::new(ROOM, 0..=i64::MAX);

        // Samples are added one at a time, as when importing a file with one sample on each line.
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
    fn label_values_count_once_in_each_block() {
        let mut estimate = SizeEstimate::new(ROOM, 0..=i64::MAX);
        let shared = "s".repeat(500);
        for series in 0..10_000 {
            let id = format!("{series:0200}");
            let labels = Labels::from_pairs([("id", &*id), ("image", &*shared)]).unwrap();
            estimate.add_floats(labels.as_bytes(), (0..3).map(|day| (day * DAY_MS, 1.0)));
        }

        let bytes_of_series = estimate.bytes() / 30_000;
        assert!((210..260).contains(&bytes_of_series), "{bytes_of_series}");
    }

    #[test]
    fn each_file_of_a_sparse_import_counts_with_its_padding() {
        let mut estimate = SizeEstimate::new(Room { workers: 2, ..ROOM }, 0..=i64::MAX);
        for labels in (0..60_u32).map(u32::to_le_bytes) {
            estimate.add_floats(&labels, (0..500).map(|day| (day * DAY_MS, 1.0)));
        }

        let bytes_of_file = estimate.bytes() / 1000;
        assert!((4096..6000).contains(&bytes_of_file), "{bytes_of_file}");
    }

    #[test]
    fn shared_times_count_once_and_aggregates_count_too() {
        let mut random = Random::new("shared");
        let times_ms = Vec::from_iter((0..1000).map(|at| at * 60_000 + random.below(30_000_i64)));
        let bytes = |resolutions_ms: Vec<i64>, value: fn(i64) -> f64| {
            let mut estimate = SizeEstimate::new(Room { resolutions_ms, ..ROOM }, 0..=i64::MAX);
            for day_ms in (0..200).map(|day| day * DAY_MS) {
                for labels in (0..20_u32).map(u32::to_le_bytes) {
                    estimate
                        .add_floats(&labels, times_ms.iter().map(|ms| (day_ms + ms, value(*ms))));
                }
            }
            estimate.bytes() as f64 / 4e6
        };

        assert!(bytes(Vec::new(), |_| 1.0) < 0.3);
        let noise = |ms| (ms as f64).sin();
        let factor = bytes(vec![60_000, 120_000], noise) / bytes(Vec::new(), noise);
        assert!((2.4..2.6).contains(&factor), "{factor}");
    }

    #[test]
    fn the_largest_block_that_may_be_compacted_counts_twice() {
        let mut random = Random::new("compacted");
        let values = Vec::from_iter((0..3000).map(|_| noise(&mut random)));
        let bytes = |compacted_from_ms| {
            let mut estimate = SizeEstimate::new(Room { compacted_from_ms, ..ROOM }, 0..=i64::MAX);
            let times_ms = (0..2000).chain(DAY_MS..DAY_MS + 1000);
            estimate.add_floats(b"a", times_ms.zip(values.iter().copied()));
            estimate.bytes() as f64
        };

        let thirds = [0, DAY_MS].map(|from_ms| (3.0 * bytes(from_ms) / bytes(i64::MAX)).round());
        assert_eq!(thirds, [5.0, 4.0]);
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
