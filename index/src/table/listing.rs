//! Label names and values of all rows or of some.

use super::LabelTable;
use super::layout::{Column, Group, MetricRows, Values};
use super::numbers::Numbers;
use crate::postings::Postings;
use m3_metric::slices::{self, ITEMS_PER_SLICE, Pace};

impl LabelTable {
    /// The label names of the rows in `among`, or of all rows if it is `None`; sorted.
    #[must_use]
    pub fn label_names(&self, among: Option<&Postings>) -> Vec<String> {
        let names = self.layout.names.iter();
        let Some(among) = among else {
            return names.map(|name| text(&self.bytes[name.text.clone()])).collect();
        };

        let mut seen = vec![false; names.len()];
        for (part, group) in self.parts() {
            if !has_any(among, part, group) {
                continue;
            }

            if let Some(metric) = self.layout.metric {
                seen[metric as usize] |= part.metric > 0;
            }

            for column in self.columns(group) {
                let seen = &mut seen[column.name as usize];
                *seen = *seen || self.any_number(among, (part, group), column, |number| number > 0);
            }
        }

        let named = names.zip(seen).filter(|(_, seen)| *seen);
        named.map(|(name, _)| text(&self.bytes[name.text.clone()])).collect()
    }

    /// The values of label `name` of the rows in `among`, or of all rows if it is `None`; sorted.
    #[must_use]
    pub fn label_values(&self, name: &str, among: Option<&Postings>) -> Vec<String> {
        slices::complete(self.first_label_values(name, among, usize::MAX))
    }

    /// The first `most` of [`Self::label_values`], in [`slices`].
    pub async fn first_label_values(
        &self,
        name: &str,
        among: Option<&Postings>,
        most: usize,
    ) -> Vec<String> {
        let Some(name) = self.name(name) else { return Vec::new() };
        let texts = &self.layout.names[name as usize].texts;
        let (seen, count) = match among {
            Some(among) => self.numbers_among(name, among).await,
            None => (Numbers::all(texts.count), texts.count),
        };

        // Reading one value decodes half of its block.
        if count as usize * texts.block_len < texts.count as usize {
            let values = slices::filter_map(seen.iter().take(most), |number| {
                let mut value = Vec::new();
                texts.append(&self.bytes, number, &mut value).map(|()| text(&value))
            });
            return values.await;
        }

        let mut values = Vec::with_capacity(most.min(count as usize));
        for block in (0..texts.blocks()).step_by(ITEMS_PER_SLICE) {
            let last = (block + ITEMS_PER_SLICE) * texts.block_len;
            texts.each_from(&self.bytes, block, |number, value| {
                if values.len() < most && seen.contains(number) {
                    values.push(text(value));
                }
                (number as usize) < last
            });
            if values.len() == most || last >= texts.count as usize {
                break;
            }
            slices::pause().await;
        }
        values
    }

    /// The number of values of label `name`.
    #[must_use]
    pub fn label_values_max(&self, name: &str) -> u64 {
        self.name(name).map_or(0, |name| self.layout.names[name as usize].texts.count.into())
    }

    /// The numbers of the values that the rows have, and how many they are.
    async fn numbers_among(&self, name: u32, among: &Postings) -> (Numbers, u32) {
        let all = self.layout.names[name as usize].texts.count;
        let mut seen = Numbers::new(all);
        let mut count = 0;
        let mut completes = |number| {
            count += u32::from((1..=all).contains(&number) && seen.insert(number));
            count == all
        };

        let mut pace = Pace::default();
        for (part, group) in self.parts() {
            pace.count_series(group.rows as usize).await;
            let is_complete = if self.layout.metric == Some(name) {
                has_any(among, part, group) && completes(part.metric)
            } else {
                let column = self.column(group, name);
                column.is_some_and(|column| {
                    self.any_number(among, (part, group), column, &mut completes)
                })
            };
            if is_complete {
                break;
            }
        }

        (seen, count)
    }

    /// Whether `test` holds for a number that a row of `among` has in `column`.
    fn any_number(
        &self,
        among: &Postings,
        (part, group): (&MetricRows, &Group),
        column: &Column,
        mut test: impl FnMut(u32) -> bool,
    ) -> bool {
        let mut rows = among.0.range(part.start..part.start + group.rows);
        let Some(mut row) = rows.next() else { return false };
        if let Values::Same(number) = column.values {
            return test(number);
        }

        let ends = self.run_ends(group, column);
        while !test(self.number(column, row - part.start)) {
            if let Some(ends) = ends {
                let run = ends.partition_point(|&end| end <= row - part.start);
                rows.advance_to(part.start + ends[run]);
            }
            let Some(next) = rows.next() else { return false };
            row = next;
        }

        true
    }

    fn parts(&self) -> impl Iterator<Item = (&MetricRows, &Group)> {
        self.layout.parts.iter().map(|part| (part, &self.layout.groups[part.group as usize]))
    }
}

fn has_any(among: &Postings, part: &MetricRows, group: &Group) -> bool {
    among.0.range(part.start..part.start + group.rows).next().is_some()
}

/// A copy of `bytes`, which are UTF-8 unless the table is corrupt.
fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
