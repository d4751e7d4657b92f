//! The label table: the labels of all series of one sealed block, compressed and searchable in
//! place.
//!
//! `index/FORMAT.md` describes the bytes. Each label name has a sorted list of its values, so a row
//! is a set of small numbers. Rows of the same metric are stored as columns, one per label name.
//! Most columns cost nothing: all rows have the same value, or the value follows from that of
//! another label, as a pod's node follows from the pod. Metrics whose other labels are equal row by
//! row share their columns.
//!
//! A search first finds the values that match, once per matcher. Then it reads the columns of those
//! names, in the metrics that remain. There are no lists of rows per value, but long
//! columns that change rarely are read by their `runs`.
//!
//! Suggested reading order: [`TableBuilder`], `layout`, `texts`, `search`.
//!
//! Always holds: whatever the bytes are, nothing panics, and time and memory are bounded by their
//! length and by [`TABLE_ROWS_MAX`].

mod builder;
mod derive;
mod layout;
mod listing;
mod numbers;
mod packed;
mod partial;
mod runs;
mod search;
mod texts;

pub use builder::{TableBuilder, metric_name, table_order};

use crate::recent::Recent;
use layout::{Column, Group, Layout, MetricRows, Values};
use m3_metric::labels::{varint_len, write_varint};
use numbers::Numbers;
use packed::{Packed, packed_bytes, width_of};
use runs::RunEnds;
use std::sync::{Arc, Mutex};
use texts::append_short;

/// Most rows of a label table.
pub const TABLE_ROWS_MAX: u32 = 1 << 24;

/// The first bytes of a table; the last one is the version.
const MAGIC: &[u8] = b"M3LT\x01";

/// Bytes that are not a valid label table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("label table is corrupt: {0}")]
pub struct CorruptTable(&'static str);

/// The labels of the series of one block. A series' row is its position in push order.
#[derive(Debug)]
pub struct LabelTable {
    bytes: Vec<u8>,
    layout: Layout,
    runs: RunEnds,
    /// The values that recent patterns have matched. Only the table's core takes the lock.
    scans: Mutex<Recent<Arc<str>, Numbers>>,
}

impl LabelTable {
    /// Reads the directory of a table. Values and rows are read when they are needed.
    pub fn parse(bytes: Vec<u8>) -> Result<Self, CorruptTable> {
        let layout = Layout::read(&bytes)?;
        Ok(Self::with_layout(bytes, layout))
    }

    fn with_layout(bytes: Vec<u8>, layout: Layout) -> Self {
        Self { runs: RunEnds::new(&layout), scans: Mutex::default(), bytes, layout }
    }

    #[must_use]
    pub fn row_count(&self) -> u32 {
        self.layout.rows
    }

    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        let Layout { names, maps, columns, groups, parts, .. } = &self.layout;
        let directory = names.capacity() * size_of::<layout::Name>()
            + maps.capacity() * size_of::<layout::Map>()
            + columns.capacity() * size_of::<Column>()
            + groups.capacity() * size_of::<Group>()
            + parts.capacity() * size_of::<MetricRows>();
        let scans =
            self.scans.lock().map_or(0, |all| all.values().map(Numbers::memory_bytes).sum());
        (self.bytes.capacity() + directory + scans + self.runs.memory_bytes()) as u64
    }

    /// Appends the canonical label bytes of `row` to `out`, exactly as they were pushed.
    ///
    /// # Errors
    /// There is no such row, or a value is missing. Nothing is appended then.
    pub fn labels(&self, row: u32, out: &mut Vec<u8>) -> Result<(), CorruptTable> {
        let start = out.len();
        let written = self.write_labels(row, out);
        if written.is_err() {
            out.truncate(start);
        }
        written
    }

    fn write_labels(&self, row: u32, out: &mut Vec<u8>) -> Result<(), CorruptTable> {
        if row >= self.layout.rows {
            return Err(CorruptTable("it has no such row"));
        }
        let part = self.part_of(row);
        let group = &self.layout.groups[part.group as usize];

        // The metric name has its place among the other names.
        let mut metric = self.layout.metric.filter(|_| part.metric > 0);
        for column in self.columns(group) {
            if let Some(name) = metric.take_if(|name| *name < column.name) {
                self.write_label(name, part.metric, out)?;
            }
            let number = self.number(column, row - part.start);
            if number > 0 {
                self.write_label(column.name, number, out)?;
            }
        }

        metric.map_or(Ok(()), |name| self.write_label(name, part.metric, out))
    }

    fn write_label(&self, name: u32, number: u32, out: &mut Vec<u8>) -> Result<(), CorruptTable> {
        let name = &self.layout.names[name as usize];
        let start = out.len();
        let name_len = name.text.len();
        out.extend_from_slice(&[0x0a, 0, 0x0a, low_byte(name_len)]);
        append_short(out, &self.bytes[name.text.start..], name_len);
        out.extend_from_slice(&[0x12, 0]);

        let value_start = out.len();
        let value = name.texts.append(&self.bytes, number, out);
        value.ok_or(CorruptTable("a value is missing"))?;

        let value_len = out.len() - value_start;
        let len = 4 + name_len + value_len;

        // The lengths are known last. Nearly always each takes the byte that was left for it.
        if len < 0x80 {
            out[start + 1] = low_byte(len);
            out[value_start - 1] = low_byte(value_len);
        } else {
            let value = out.split_off(value_start);
            out.truncate(start);
            write_long_label(out, &self.bytes[name.text.clone()], &value);
        }
        Ok(())
    }

    fn part_of(&self, row: u32) -> MetricRows {
        self.layout.parts[self.layout.parts.partition_point(|part| part.start <= row) - 1]
    }

    fn columns(&self, group: &Group) -> &[Column] {
        &self.layout.columns[group.columns.start as usize..group.columns.end as usize]
    }

    fn column(&self, group: &Group, name: u32) -> Option<&Column> {
        let columns = self.columns(group);
        columns.binary_search_by_key(&name, |column| column.name).ok().map(|at| &columns[at])
    }

    /// The value number of `column` in row `row` of the group.
    #[inline]
    fn number(&self, column: &Column, row: u32) -> u32 {
        if let Values::Derived { map, source } = column.values {
            let source = self.stored(&self.layout.columns[source as usize], row);
            return self.layout.maps[map as usize].numbers.get(&self.bytes, source as usize);
        }
        self.stored(column, row)
    }

    /// Like `number`, for a column that is not derived.
    #[inline]
    fn stored(&self, column: &Column, row: u32) -> u32 {
        match column.values {
            Values::Same(number) => number,
            Values::Near { base, width, at } => {
                let near = Packed { at, width: u32::from(width) };
                base.saturating_add(near.get(&self.bytes, row as usize))
            }
            Values::Listed { count, at } => {
                let (list, places) = self.listed(column.name, count, at);
                list.get(&self.bytes, places.get(&self.bytes, row as usize) as usize)
            }
            Values::Derived { .. } => 0,
        }
    }

    /// The list of a column and the places in it.
    #[inline]
    fn listed(&self, name: u32, count: u32, at: usize) -> (Packed, Packed) {
        let list = Packed { at, width: self.layout.width(name) };
        let places = at + packed_bytes(count as usize, list.width);
        (list, Packed { at: places, width: width_of(count.saturating_sub(1)) })
    }
}

fn low_byte(len: usize) -> u8 {
    len.to_le_bytes()[0]
}

/// Appends a label whose lengths may take several bytes.
fn write_long_label(out: &mut Vec<u8>, name: &[u8], value: &[u8]) {
    let len = 2 + varint_len(name.len()) + name.len() + varint_len(value.len()) + value.len();
    out.push(0x0a);
    write_varint(out, len as u64);
    for (tag, text) in [(0x0a, name), (0x12, value)] {
        out.push(tag);
        write_varint(out, text.len() as u64);
        out.extend_from_slice(text);
    }
}

#[cfg(test)]
mod tests;
