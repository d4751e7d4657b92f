//! Looks ahead in a request whose series are new or in an unexpected order.
//!
//! Each of them waits for memory in the hash table. So the places of several are fetched in a row,
//! and the CPU waits for all of them at once.

use super::{SeriesTable, spread};
use hashbrown::HashTable;
use m3_metric::Sample;

/// Places in a hash table that are fetched at once.
pub const FETCHED_AT_ONCE: usize = 16;

/// Fetches the memory that finding or inserting these hashes touches. It is only slower if the
/// table does not take its position from the low bits.
fn fetch_places<T: Copy>(table: &HashTable<T>, hashes: impl Iterator<Item = u64> + Clone) {
    let places = hashes.map(|hash| hash as usize & (table.num_buckets() - 1));
    // The control bytes first: the second pass branches on them.
    std::hint::black_box(places.clone().filter(|at| table.get_bucket(*at).is_some()).count());
    for at in places {
        std::hint::black_box((at..at + 4).find_map(|at| table.get_bucket(at)).copied());
    }
}

impl SeriesTable {
    /// Fetches the places of the first [`FETCHED_AT_ONCE`] label blocks, and returns their hashes.
    pub(crate) fn fetch<'a>(
        &self,
        labels: impl Iterator<Item = &'a [u8]>,
    ) -> [u32; FETCHED_AT_ONCE] {
        let mut hashes = [0; FETCHED_AT_ONCE];
        let mut count = 0;
        for (hash, labels) in hashes.iter_mut().zip(labels) {
            *hash = self.hash(labels);
            count += 1;
        }
        fetch_places(&self.by_hash, hashes[..count].iter().copied().map(spread));
        hashes
    }
}

/// The hashes of the label bytes of some consecutive samples of one write.
#[derive(Default)]
pub(crate) struct Lookahead {
    hashes: [u32; FETCHED_AT_ONCE],
    /// The number of samples that were left at the first of them.
    left_at_first: usize,
    /// The same at the last sample whose hash was needed.
    left_at_last: usize,
}

impl Lookahead {
    /// The hash of the label bytes of the first of `rest`, the remaining samples of the write.
    pub(crate) fn hash(&mut self, table: &SeriesTable, rest: &[Sample], buffer: &[u8]) -> u32 {
        let left_before = std::mem::replace(&mut self.left_at_last, rest.len());
        if let Some(hash) = self.hashes.get(self.left_at_first.wrapping_sub(rest.len())) {
            return *hash;
        }

        // After a single miss, the next series most likely follows again.
        if left_before != rest.len() + 1 {
            return table.hash(rest[0].series.labels_in(buffer));
        }

        self.hashes = table.fetch(rest.iter().map(|sample| sample.series.labels_in(buffer)));
        self.left_at_first = rest.len();
        self.hashes[0]
    }
}
