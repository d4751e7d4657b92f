//! Runs of rows with the same value, by which searches skip through long columns.
//!
//! Rows are sorted by their labels, so a column early in that order changes rarely: the first nodes
//! of a Graphite path, for example. Its runs are found when a search first needs them, and kept.

use super::LabelTable;
use super::layout::{Column, Group, Layout};
use std::sync::OnceLock;

/// Shorter columns are simply scanned.
const ROWS_MIN: u32 = if cfg!(test) { 100 } else { 4096 };
/// Runs are kept if they are this long on average. Then they take at most a bit for each row.
const RUN_ROWS_MIN: u32 = if cfg!(test) { 4 } else { 32 };

/// The runs of the columns of long groups, in the order of groups and names.
#[derive(Debug)]
pub(super) struct RunEnds(Box<[ColumnRuns]>);

#[derive(Debug)]
struct ColumnRuns {
    /// The first column of the group, and the name.
    key: (u32, u32),
    /// The row after each run; empty if there are too many. Only the table's core sets it, but
    /// compaction reads the table on another thread.
    ends: OnceLock<Box<[u32]>>,
}

impl RunEnds {
    pub(super) fn new(layout: &Layout) -> Self {
        let long = layout.groups.iter().filter(|group| group.rows >= ROWS_MIN);
        let keys = long.flat_map(|group| {
            group.columns.clone().map(|at| (group.columns.start, layout.columns[at as usize].name))
        });
        Self(keys.map(|key| ColumnRuns { key, ends: OnceLock::new() }).collect())
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let found = self.0.iter().filter_map(|column| column.ends.get());
        size_of_val(&*self.0) + found.map(|ends| size_of_val(&**ends)).sum::<usize>()
    }
}

impl LabelTable {
    /// The row after each run of a column, ascending; `None` if scanning it is as fast.
    pub(super) fn run_ends(&self, group: &Group, column: &Column) -> Option<&[u32]> {
        if group.rows < ROWS_MIN {
            return None;
        }
        let all = &self.runs.0;
        let key = (group.columns.start, column.name);
        let runs = &all[all.binary_search_by_key(&key, |runs| runs.key).ok()?];
        let ends = runs.ends.get_or_init(|| self.find_run_ends(group.rows, column));
        (!ends.is_empty()).then_some(ends)
    }

    fn find_run_ends(&self, rows: u32, column: &Column) -> Box<[u32]> {
        let mut ends = Vec::new();
        let mut before = self.number(column, 0);
        for row in 1..rows {
            let number = self.number(column, row);
            if std::mem::replace(&mut before, number) != number {
                ends.push(row);
                if ends.len() >= (rows / RUN_ROWS_MIN) as usize {
                    return Box::default();
                }
            }
        }

        ends.push(rows);
        ends.into()
    }
}
