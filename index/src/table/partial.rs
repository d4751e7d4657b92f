//! Searches a table on disk, and reads only the parts that belong to the metrics of the search.
//!
//! The bytes that were not read are zeros. Always holds: no result depends on them.

use super::layout::{Column, Layout, MetricRows, Values};
use super::packed::packed_bytes;
use super::{CorruptTable, LabelTable};
use crate::matchers::Matchers;
use crate::postings::Postings;
use m3_metric::labels::METRIC_NAME;
use std::ops::Range;

/// The length of the directory is not stored. This is the first guess, and the factor to the next.
const DIRECTORY_BYTES: usize = 512;
const DIRECTORY_GROWTH: usize = 4;

impl LabelTable {
    /// The rows of a table of `len` bytes that match any of `selectors`, and the bytes of a table
    /// in which only these rows are valid. `None` if they are more than `rows_max`.
    ///
    /// `fill` copies at least the given ranges of the table, which may overlap, to their places.
    pub async fn search_partially<E: From<CorruptTable>>(
        len: usize,
        selectors: &[Matchers],
        rows_max: u64,
        mut fill: impl AsyncFnMut(&mut [u8], Vec<Range<usize>>) -> Result<(), E>,
    ) -> Result<Option<(Postings, Vec<u8>)>, E> {
        let mut bytes = vec![0; len];
        let mut head = 0..DIRECTORY_BYTES.min(len);
        let layout = loop {
            fill(&mut bytes, vec![head.clone()]).await?;
            match Layout::read(&bytes) {
                Ok(layout) if layout.directory_end <= head.end => break layout,
                Err(error) if head.end == len => return Err(error.into()),
                _ => head.end = len.min(head.end * DIRECTORY_GROWTH),
            }
        };

        let mut table = Self::with_layout(bytes, layout);
        let metrics = Vec::from_iter(table.layout.metric.map(|name| table.values_range(name)));
        fill(&mut table.bytes, metrics).await?;

        let mut rows = Postings::default();
        for matchers in selectors {
            if let Some(ranges) = table.ranges_of_search(matchers) {
                fill(&mut table.bytes, ranges).await?;
                rows = rows.or(&table.search(matchers));
            }
        }
        if rows.len() > rows_max {
            return Ok(None);
        }

        let ranges = table.ranges_of_rows(&rows);
        fill(&mut table.bytes, ranges).await?;
        Ok(Some((rows, table.bytes)))
    }

    /// What a search reads besides the metric names; `None` if none of these matches.
    fn ranges_of_search(&self, matchers: &Matchers) -> Option<Vec<Range<usize>>> {
        let of_metric = matchers.groups.iter().find(|group| *group.name == *METRIC_NAME);
        let metrics = self
            .layout
            .metric
            .zip(of_metric)
            .map(|(name, group)| self.fitting(name, &group.condition, &matchers.budget));
        let fits =
            |part: &&MetricRows| metrics.as_ref().is_none_or(|all| all.contains(part.metric));
        let parts = Vec::from_iter(self.layout.parts.iter().filter(fits));

        let mut ranges = Vec::new();
        for name in matchers.groups.iter().filter_map(|group| self.name(&group.name)) {
            ranges.push(self.values_range(name));
            for group in parts.iter().map(|part| &self.layout.groups[part.group as usize]) {
                if let Some(column) = self.column(group, name) {
                    self.add_ranges(column, group.rows, &mut ranges);
                }
            }
        }
        (!parts.is_empty()).then_some(ranges)
    }

    /// What the labels of some rows are made of.
    fn ranges_of_rows(&self, rows: &Postings) -> Vec<Range<usize>> {
        let mut groups = Vec::from_iter(rows.iter().map(|row| self.part_of(row.0).group));
        groups.dedup();

        let mut ranges = Vec::new();
        for group in groups.into_iter().map(|group| &self.layout.groups[group as usize]) {
            for column in self.columns(group) {
                ranges.push(self.values_range(column.name));
                self.add_ranges(column, group.rows, &mut ranges);
            }
        }
        ranges
    }

    fn values_range(&self, name: u32) -> Range<usize> {
        let texts = &self.layout.names[name as usize].texts;
        texts.offsets.at..texts.at + texts.len
    }

    /// Adds the arrays that have the value numbers of a column with so many `rows`.
    fn add_ranges(&self, column: &Column, rows: u32, ranges: &mut Vec<Range<usize>>) {
        match column.values {
            Values::Same(_) => {}
            Values::Near { width, at, .. } => {
                ranges.push(at..at + packed_bytes(rows as usize, width.into()))
            }
            Values::Listed { count, at } => {
                let (_, places) = self.listed(column.name, count, at);
                ranges.push(at..places.at + packed_bytes(rows as usize, places.width));
            }
            Values::Derived { map, source } => {
                let map = &self.layout.maps[map as usize];
                let count = self.layout.names[map.source as usize].texts.count as usize + 1;
                ranges
                    .push(map.numbers.at..map.numbers.at + packed_bytes(count, map.numbers.width));
                self.add_ranges(&self.layout.columns[source as usize], rows, ranges);
            }
        }
    }
}
