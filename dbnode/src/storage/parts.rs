//! Divides a read of all series into parts that fit into the free memory.
//!
//! After a burst, the labels of one block can exceed the memory limit. A search for a small part of
//! the hashes keeps only those series of each file, so it needs one file's labels at a time.
//!
//! Invariant: each series of the read is in exactly one part.

use super::find::{EXTRACTED_PART, Scanner};
use crate::memory::KeptFree;
use m3_io::budget::Share;
use m3_metric::{NamespaceId, ShardSet};
use m3_shard::block::Outline;
use std::sync::Arc;

/// The most parts of one read. Each part opens all files again, so more would be too slow.
const PARTS_MAX: u32 = 63;
/// What a read takes for a series, besides its labels.
const SERIES_BYTES: u64 = 64;

/// The shards whose series one part reads. `None` means all shards.
pub type Part = Option<Arc<ShardSet>>;

impl Scanner {
    /// Divides a read of all series in `shards` into parts that each fit into memory. With enough
    /// memory there is only one part. `copies` is how many copies of each series' labels the read
    /// and its result hold.
    pub(super) async fn parts(
        &self,
        namespace: NamespaceId,
        range_ns: (i64, i64),
        shards: Part,
        copies: u64,
    ) -> Vec<Part> {
        let bytes = self.bytes_of_series(namespace, range_ns).await.saturating_mul(copies);
        if bytes <= self.spare_bytes() / 2 {
            return vec![shards];
        }

        // Size the parts by the room that is kept for writes, since an ongoing burst of new series
        // can take all other memory.
        let shared = &self.state.shared;
        let bytes_max = shared.memory.share(Share::WriteRoom) / u64::from(shared.shards.core_count);
        let whole = shards.as_deref().cloned().unwrap_or_else(|| ShardSet::all(1));

        match part_count(bytes, bytes_max, &whole) {
            1 => vec![shards],
            count => (0..count).map(|at| Some(Arc::new(part_of(&whole, at, count)))).collect(),
        }
    }

    /// Waits until there is memory to open the largest file of a range. Call it before the read
    /// begins, since a running read keeps evicted series in memory. New series cannot take that
    /// memory until the returned guard is dropped.
    pub(super) async fn make_room_to_read(
        &self,
        namespace: NamespaceId,
        range_ns: (i64, i64),
    ) -> KeptFree<'_> {
        let outlines = self.outlines(namespace, range_ns).await;
        let label_bytes = outlines.iter().map(|outline| outline.label_bytes).max().unwrap_or(0);

        // Twice the size, since the series that are read are copied out of the file before the file
        // is closed.
        let kept_free = self.state.shared.memory.keep_free(2 * label_bytes);
        self.flusher.make_room().await;
        kept_free
    }

    /// About the memory of one copy of all series in a range.
    async fn bytes_of_series(&self, namespace: NamespaceId, range_ns: (i64, i64)) -> u64 {
        let in_memory = self.state.with(namespace, |store| store.series_size()).unwrap_or_default();
        let outlines = self.outlines(namespace, range_ns).await;
        let in_files = outlines.iter().map(|of| of.label_bytes + of.series * SERIES_BYTES);
        in_memory.label_bytes + in_memory.count * SERIES_BYTES + in_files.sum::<u64>()
    }

    /// The footer information of the large files that have samples in a range. Small files are
    /// ignored.
    async fn outlines(&self, namespace: NamespaceId, (from_ns, to_ns): (i64, i64)) -> Vec<Outline> {
        let volumes =
            self.state.with(namespace, |store| store.volumes().list()).unwrap_or_default();
        let mut outlines = Vec::new();
        for volume in volumes.iter().filter(|volume| volume.name.overlaps(from_ns, to_ns)) {
            outlines.extend(volume.outline().await.filter(|of| of.overlaps(from_ns, to_ns)));
        }
        outlines
    }
}

/// The number of parts for a read of `shards`, so that each part takes at most `bytes_max`. The
/// series of all shards take `bytes`.
fn part_count(bytes: u64, bytes_max: u64, shards: &ShardSet) -> u32 {
    let most = PARTS_MAX.min(u32::MAX / shards.of().max(1));
    let fits = |count: &u32| {
        let divisor = u64::from(shards.of()) * u64::from(*count) / u64::from(shards.len().max(1));
        let is_extracted = divisor > EXTRACTED_PART;
        bytes <= bytes_max || is_extracted && bytes / divisor <= bytes_max
    };

    // Only odd counts. Series are assigned to cores by the same hash, so with an even count most
    // parts would be empty on a given core.
    (1..most).step_by(2).find(fits).unwrap_or(most)
}

/// Part number `at` when `shards` are divided into `count` parts. For example, shard 1 of 4 has the
/// three parts 1, 5 and 9 of 12.
fn part_of(shards: &ShardSet, at: u32, count: u32) -> ShardSet {
    let mut part = ShardSet::new(shards.of() * count);
    shards.iter().for_each(|shard| part.insert(shard + shards.of() * at));
    part
}

#[cfg(test)]
mod tests {
    use super::*;
    use m3_testing::Random;

    #[test]
    fn each_series_of_the_shards_is_in_one_part() {
        let mut random = Random::new("parts");
        for _ in 0..100 {
            let mut shards = ShardSet::new(1 + random.below(70_u32));
            (0..shards.of()).filter(|_| random.below(2) == 0).for_each(|one| shards.insert(one));
            let count = part_count(random.below(100_000), 1000, &shards);
            let parts = Vec::from_iter((0..count).map(|at| part_of(&shards, at, count)));

            for hash in (0..100).map(|_| random.below(u32::MAX)) {
                let found = parts.iter().filter(|part| part.contains_hash(hash)).count();
                assert_eq!(found, usize::from(shards.contains_hash(hash)));
            }
        }
    }

    #[test]
    fn a_read_is_divided_only_if_it_does_not_fit_and_then_so_that_files_are_closed() {
        let counts = [1000, 1001, 8000, u64::MAX].map(|of| part_count(of, 1000, &ShardSet::all(1)));
        assert_eq!(counts, [1, 5, 9, PARTS_MAX]);
    }
}
