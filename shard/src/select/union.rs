//! The deduplicated series of several namespaces.
//!
//! Each namespace numbers its series independently, so they are matched by labels and renumbered.
//! [`Selection::arrange`] sorts each selection into the union's order, so that all are read
//! sequentially.

use super::{Origin, Selection};
use foldhash::quality::RandomState;
use hashbrown::HashTable;
use std::borrow::Cow;
use std::hash::BuildHasher;

/// Series of several selections, numbered from 0 on.
#[derive(Default)]
pub struct Union {
    by_hash: HashTable<(u64, u32)>,
    hasher: RandomState,
    /// Where the labels of each series are: the selection, and the number there.
    origins: Vec<(usize, usize)>,
}

impl Union {
    #[must_use]
    pub const fn len(&self) -> usize {
        self.origins.len()
    }

    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.origins.is_empty()
    }

    /// Adds series number `at` of a selection, unless it is there, and returns its number in the
    /// union. `labels` gives the labels of any series by selection and number.
    pub fn add<'a>(
        &mut self,
        selection: usize,
        at: usize,
        labels: impl Fn(usize, usize) -> Cow<'a, [u8]>,
    ) -> u32 {
        let added = labels(selection, at);
        let hash = self.hasher.hash_one(&*added);
        let origins = &self.origins;
        let is_same = |(other, number): &(u64, u32)| {
            let (selection, at) = origins[*number as usize];
            *other == hash && labels(selection, at) == added
        };
        if let Some((_, number)) = self.by_hash.find(hash, is_same) {
            return *number;
        }

        let number = self.origins.len() as u32;
        self.origins.push((selection, at));
        self.by_hash.insert_unique(hash, (hash, number), |(hash, _)| *hash);
        number
    }
}

impl Selection {
    /// Orders the series by `numbers`, which has one for each, and orders `numbers` too.
    pub fn arrange(&mut self, numbers: &mut [u32]) {
        if numbers.is_sorted() {
            return;
        }

        let mut order: Vec<u32> = (0..numbers.len() as u32).collect();
        order.sort_unstable_by_key(|at| numbers[*at as usize]);

        let mut places = vec![0; order.len()];
        let mut series = Vec::with_capacity(order.len());
        for (place, at) in order.iter().enumerate() {
            places[*at as usize] = place as u32;
            let gone = Origin::File(0..0);
            series.push(std::mem::replace(&mut self.series[*at as usize], gone));
        }

        self.series = series;
        self.by_hash.clear();
        for (series, _, _) in &mut self.rows {
            *series = places[*series as usize];
        }

        self.finish();
        numbers.sort_unstable();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volumes::VolumeList;
    use m3_index::Postings;
    use m3_metric::SeriesOrdinal;

    #[test]
    fn each_series_has_one_number() {
        let labels: [&[&[u8]]; 2] = [&[b"a", b"b", b"c"], &[b"c", b"x", b"a"]];
        let mut union = Union::default();
        let mut numbers = Vec::new();
        for (selection, series) in labels.iter().enumerate() {
            let add = |at| union.add(selection, at, |selection, at| labels[selection][at].into());
            numbers.push((0..series.len()).map(add).collect::<Vec<_>>());
        }
        assert_eq!(numbers, [vec![0, 1, 2], vec![2, 3, 0]]);
        assert_eq!(union.len(), 4);
    }

    #[test]
    fn a_selection_follows_the_union() {
        let mut found = Postings::default();
        found.extend([5, 6, 7].map(SeriesOrdinal));
        let mut selection = Selection::new(&found, VolumeList::default());
        selection.rows = vec![(0, 0, 10), (1, 0, 11), (1, 1, 12), (2, 0, 13)];

        let mut numbers = [2, 3, 0];
        selection.arrange(&mut numbers);
        assert_eq!(numbers, [0, 2, 3]);

        let ordinal = |origin: &Origin| match origin {
            Origin::Memory(series) => series.0,
            Origin::File(_) => u32::MAX,
        };
        assert_eq!(selection.series.iter().map(ordinal).collect::<Vec<_>>(), [7, 5, 6]);
        assert_eq!(selection.rows, [(0, 0, 13), (1, 0, 10), (2, 0, 11), (2, 1, 12)]);
    }
}
