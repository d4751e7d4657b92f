//! Label names and values of all series or of some.

use crate::Index;
use crate::order::by_text;
use crate::postings::Postings;
use crate::search::SeriesFilter;
use std::ops::Range;

/// The values that one part of a listing looks at.
const VALUES_PER_PART: usize = 2048;

/// How far the values of a label are listed. It goes through indexes in the order of their series,
/// and stays valid while they grow, and while indexes are added and removed.
#[derive(Clone, Copy, Debug, Default)]
pub struct ValueCursor {
    /// The first ordinal of the current index. Earlier indexes are done.
    index: u32,
    /// The values of that index which are done, in order of arrival.
    values: usize,
}

impl Index {
    /// The label names of the series in `among`, or of all series if it is `None`; sorted.
    #[must_use]
    pub fn label_names(&self, among: Option<&Postings>) -> Vec<String> {
        let among = among.map(|set| SeriesFilter::new(&set.0, self.ordinals()));
        let mut names: Vec<String> = self
            .dictionary
            .names
            .iter()
            .filter(|name| {
                among.as_ref().is_none_or(|among| among.meets(self.tails.parts(name.present)))
            })
            .map(|name| self.dictionary.str(name.text).to_owned())
            .collect();
        names.sort_unstable();
        names
    }

    /// The number of values that label `name` has ever had.
    #[must_use]
    pub fn label_values_max(&self, name: &str) -> u64 {
        let dictionary = &self.dictionary;
        let Some(number) = dictionary.find_name(name.as_bytes()) else { return 0 };
        dictionary.names[number as usize].order.borrow().pairs().len() as u64
    }

    /// The values of label `name` of the series in `among`, or of all series if it is `None`;
    /// sorted.
    #[must_use]
    pub fn label_values(&self, name: &str, among: Option<&Postings>) -> Vec<String> {
        if among.is_some_and(Postings::is_empty) {
            return Vec::new();
        }
        let among = among.map(|set| SeriesFilter::new(&set.0, self.ordinals()));
        self.values_in(name, 0..usize::MAX, among.as_ref(), None)
    }

    /// The next part of [`Self::label_values`], without the values from `bound` on. Each part is
    /// sorted by itself. `None` if the cursor has passed this index.
    pub fn next_label_values(
        &self,
        name: &str,
        among: Option<&Postings>,
        bound: Option<&str>,
        cursor: &mut ValueCursor,
    ) -> Option<Vec<String>> {
        let index = self.ordinals().start;
        if index < cursor.index || among.is_some_and(Postings::is_empty) {
            return None;
        }

        let start = if index == cursor.index { cursor.values } else { 0 };
        let end = start + VALUES_PER_PART;
        *cursor = if (end as u64) < self.label_values_max(name) {
            ValueCursor { index, values: end }
        } else {
            ValueCursor { index: index + 1, values: 0 }
        };

        let among = among.map(|set| SeriesFilter::for_part(&set.0, self.ordinals()));
        Some(self.values_in(name, start..end, among.as_ref(), bound))
    }

    /// Lists the values that have these positions in the order of arrival.
    fn values_in(
        &self,
        name: &str,
        positions: Range<usize>,
        among: Option<&SeriesFilter<'_>>,
        bound: Option<&str>,
    ) -> Vec<String> {
        let dictionary = &self.dictionary;
        let Some(number) = dictionary.find_name(name.as_bytes()) else { return Vec::new() };
        let order = dictionary.names[number as usize].order.borrow();

        let pairs = order.pairs().iter().take(positions.end).skip(positions.start);
        let texts = pairs.filter_map(|&pair| {
            let pair = dictionary.pair(pair);
            let text = dictionary.bytes(pair.value);
            let is_listed = bound.is_none_or(|bound| text < bound.as_bytes())
                && among.is_none_or(|among| match self.tails.single_run(pair.list) {
                    Some(run) => among.meets_run(&run),
                    None => among.meets(self.tails.parts(pair.list)),
                });
            is_listed.then_some(text)
        });
        let texts: Vec<&[u8]> = texts.collect();

        let string =
            |text: &[u8]| std::str::from_utf8(text).expect("a canonical block is UTF-8").to_owned();
        by_text(&texts).map(|place| string(texts[place as usize])).collect()
    }
}
