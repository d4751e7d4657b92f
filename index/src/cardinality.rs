//! How many series each pair of label name and value has.

use crate::Index;
use crate::list::List;
use crate::postings::Postings;

/// A pair of label name and value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PairCount<'a> {
    /// The number of the name: dense, in the order in which names were first seen.
    pub name_number: usize,
    /// The label's name.
    pub name: &'a str,
    pub value: &'a str,
    /// Series that have both.
    pub series: u64,
}

impl Index {
    #[must_use]
    pub fn pair_count(&self) -> u32 {
        self.dictionary.pair_count()
    }

    /// Up to `count` pairs from number `from` on, with their series in `among`, or all of their
    /// series if it is `None`. The numbers are dense and do not change.
    pub fn pairs<'a>(
        &'a self,
        from: u32,
        count: u32,
        among: Option<&'a Postings>,
    ) -> impl Iterator<Item = PairCount<'a>> {
        let end = from.saturating_add(count).min(self.pair_count());
        (from..end).map(move |number| {
            let pair = self.dictionary.pair(number);
            let name = &self.dictionary.names[pair.name as usize];
            PairCount {
                name_number: pair.name as usize,
                name: self.dictionary.str(name.text),
                value: self.dictionary.str(pair.value),
                series: self.series_in(pair.list, among),
            }
        })
    }

    /// The number of series that have this label with this value, of those in `among` if it is
    /// given.
    #[must_use]
    pub fn series_with(&self, name: &str, value: &str, among: Option<&Postings>) -> u64 {
        let name = self.dictionary.find_name(name.as_bytes());
        let pair = name.and_then(|name| self.dictionary.find_pair(name, value.as_bytes()));
        pair.map_or(0, |pair| self.series_in(pair.list, among))
    }

    fn series_in(&self, list: List, among: Option<&Postings>) -> u64 {
        let parts = self.tails.parts(list);
        if let Some(Postings(among)) = among {
            let runs = parts.runs.map(|run| among.range_cardinality(run));
            let both = parts.bitmap.map_or(0, |bitmap| bitmap.intersection_len(among));
            return runs.sum::<u64>() + both;
        }
        let runs = parts.runs.map(|run| u64::from(run.end - run.start));
        runs.sum::<u64>() + parts.bitmap.map_or(0, roaring::RoaringBitmap::len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use m3_metric::{Labels, SeriesOrdinal};

    #[test]
    fn pairs_and_their_series() {
        let mut index = Index::new();
        for series in 0..30_000_u32 {
            // Scattered, so that lists become runs and bitmaps.
            let code = (series * 7 % 11).to_string();
            let id = series.to_string();
            let pairs = [("__name__", "a"), ("code", &code), ("id", &id)];
            let labels = Labels::from_pairs(pairs).unwrap();
            index.insert(SeriesOrdinal(series), labels.as_bytes());
        }

        assert_eq!(index.pair_count(), 1 + 11 + 30_000);
        let mut from = 0;
        let mut counts = [0_u64; 3];
        while from < index.pair_count() {
            for pair in index.pairs(from, 1000, None) {
                assert_eq!(pair.series, index.series_with(pair.name, pair.value, None), "{pair:?}");
                counts[pair.name_number] += pair.series;
            }
            from += 1000;
        }

        assert_eq!(counts, [30_000; 3], "every series has every name");
        assert_eq!(index.series_with("__name__", "a", None), 30_000);
        let of_code = |most: u32| (0..most).filter(|s| s * 7 % 11 == 3).count() as u64;
        assert_eq!(index.series_with("code", "3", None), of_code(30_000));

        for (name, value) in [("code", "11"), ("no", "3")] {
            assert_eq!(index.series_with(name, value, None), 0);
        }

        // Some of them, in lists of every form.
        let some = Postings::range(0..20_000);
        assert_eq!(index.series_with("__name__", "a", Some(&some)), 20_000);
        assert_eq!(index.series_with("code", "3", Some(&some)), of_code(20_000));
        assert_eq!(index.series_with("id", "25000", Some(&some)), 0);

        let pairs = index.pairs(0, u32::MAX, Some(&some));
        assert_eq!(pairs.map(|pair| pair.series).sum::<u64>(), 3 * 20_000);
    }
}
