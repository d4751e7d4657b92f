//! Builds a label table from the label bytes of its rows. Each row is a series.
//!
//! Label values are numbered as they arrive. The rows of one metric form a *group*, which has a
//! column of value numbers for each label name. Metrics from the same targets often have equal
//! groups, and such a group is stored only once. At the end the values are sorted and renumbered.
//!
//! Always holds: the bytes depend only on the rows and their order.

use super::derive::derive;
use super::layout::{DERIVED, LISTED, NEAR, SAME};
use super::packed::{PAD_BYTES, pack, packed_bytes, width_of};
use super::texts::{block_len, write_offsets, write_texts};
use super::{MAGIC, TABLE_ROWS_MAX};
use crate::dictionary::next_label;
use crate::table_size::TableSize;
use foldhash::fast::RandomState;
use hashbrown::HashTable;
use m3_metric::labels::{METRIC_NAME, equal_bytes_len, write_varint};
use std::cmp::Ordering;
use std::collections::HashMap;
use std::hash::BuildHasher;

/// A group has a cell for each row and label name, even where a row lacks the label. It ends early
/// if it would have more than this many cells for each actual label. So series with different label
/// names do not waste space on each other's names.
const CELLS_PER_LABEL_MAX: usize = 8;
/// A group may have this many cells on top of the limit of [`CELLS_PER_LABEL_MAX`].
const CELLS_FREE: usize = 1024;
/// The usual maximum size of the length fields that precede an encoded value.
const LENGTH_BYTES: usize = 4;

/// The order in which series are added to a block file's index: by metric name, then by their
/// encoded labels. Series without a metric name come first.
#[must_use]
pub fn table_order(a: &[u8], b: &[u8]) -> Ordering {
    metric_name(a).cmp(metric_name(b)).then_with(|| a.cmp(b))
}

/// The metric name of a series; empty if it has none.
#[inline]
#[must_use]
pub fn metric_name(canonical: &[u8]) -> &[u8] {
    let mut rest = canonical;
    while !rest.is_empty() {
        let (name, value) = next_label(&mut rest);
        if name >= METRIC_NAME.as_bytes() {
            return if name == METRIC_NAME.as_bytes() { value } else { &[] };
        }
    }
    &[]
}

/// Builds a label table.
#[derive(Default)]
pub struct TableBuilder {
    rows: u32,
    /// The number of distinct values of all label names, and their total bytes.
    value_count: u64,
    text_bytes: u64,
    names: Vec<Name>,
    name_numbers: HashMap<Box<[u8]>, u32, RandomState>,
    hasher: RandomState,
    /// The label bytes of the last row, its labels, and a buffer for those of the next.
    last_bytes: Vec<u8>,
    last_labels: Vec<Label>,
    labels: Vec<Label>,
    /// The number of the name [`METRIC_NAME`].
    metric_name: Option<u32>,
    /// The row that is being pushed, without its metric name: names and value numbers.
    row: Vec<(u32, u32)>,
    row_before: Vec<(u32, u32)>,
    open: Group,
    /// The value number of the open group's metric name, and the number of labels in the group.
    open_metric: u32,
    open_labels: usize,
    groups: Vec<Group>,
    /// The indexes of `groups` by content.
    known: HashTable<u32>,
    /// For each run of consecutive rows: the value number of its metric name, and its index in
    /// `groups`.
    parts: Vec<(u32, u32)>,
}

/// A label of a row.
#[derive(Clone, Copy)]
struct Label {
    name: u32,
    number: u32,
    /// The length of its field in the label bytes.
    len: usize,
}

/// A label name and its values, numbered from 1 in order of arrival.
#[derive(Default)]
struct Name {
    text: Box<[u8]>,
    values: Vec<u8>,
    ends: Vec<usize>,
    table: HashTable<u32>,
    /// The name's column in the open group.
    column: Option<u32>,
}

/// The rows of one metric.
#[derive(Default, PartialEq, Eq, Hash)]
pub(super) struct Group {
    pub(super) rows: u32,
    pub(super) columns: Vec<Column>,
}

/// The value numbers of one name, 0 where it is absent.
#[derive(PartialEq, Eq, Hash)]
pub(super) struct Column {
    pub(super) name: u32,
    /// One value number for each row, or a single number if all rows have the same.
    pub(super) numbers: Vec<u32>,
    /// The index of a map that derives this column's values from another column, if there is one.
    /// The column itself is then not stored.
    pub(super) map: Option<u32>,
}

impl Name {
    fn value(&self, number: u32) -> &[u8] {
        let place = number as usize - 1;
        let start = if place == 0 { 0 } else { self.ends[place - 1] };
        &self.values[start..self.ends[place]]
    }

    fn number(&mut self, hasher: &RandomState, value: &[u8]) -> u32 {
        let hash = hasher.hash_one(value);
        let found = self.table.find(hash, |&number| self.value(number) == value).copied();
        found.unwrap_or_else(|| {
            self.values.extend_from_slice(value);
            self.ends.push(self.values.len());
            let number = u32::try_from(self.ends.len()).expect("a table's rows are bounded");
            let mut table = std::mem::take(&mut self.table);
            table.insert_unique(hash, number, |&number| hasher.hash_one(self.value(number)));
            self.table = table;
            number
        })
    }

    /// The numbers that identify this label name's values, sorted by the text of the values.
    fn sorted(&self) -> Vec<u32> {
        let mut numbers: Vec<u32> = (1..).take(self.ends.len()).collect();
        numbers.sort_unstable_by(|&a, &b| self.value(a).cmp(self.value(b)));
        numbers
    }
}

impl TableBuilder {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    #[must_use]
    pub fn row_count(&self) -> u32 {
        self.rows
    }

    /// About the memory that [`Self::finish`] would take on top of what the builder has.
    #[must_use]
    pub fn finishing_bytes(&self) -> u64 {
        let size = TableSize {
            rows: self.rows.into(),
            names: self.names.len() as u64,
            values: self.value_count,
            text_bytes: self.text_bytes,
            ..TableSize::default()
        };
        size.finishing_bytes()
    }

    /// Adds a series with the encoded labels `canonical` as the next row. Rows that come in
    /// [`table_order`] take the least space.
    ///
    /// # Panics
    /// If `canonical` is not a canonical block (see [`m3_metric::labels`]), or there are
    /// [`TABLE_ROWS_MAX`] rows already.
    pub fn push(&mut self, canonical: &[u8]) {
        assert!(self.rows < TABLE_ROWS_MAX, "a table has at most {TABLE_ROWS_MAX} rows");
        self.rows += 1;
        std::mem::swap(&mut self.row, &mut self.row_before);
        self.row.clear();
        self.number_labels(canonical);

        let mut metric = 0;
        for &Label { name, number, .. } in &self.last_labels {
            if Some(name) == self.metric_name {
                metric = number;
            } else {
                self.row.push((name, number));
            }
        }

        // Consecutive series of one metric are stored as a group. A row that equals the previous
        // one begins a new group, since the reader (`layout`) rejects a group of equal rows as
        // corrupt.
        let must_close =
            metric != self.open_metric || self.row == self.row_before || self.is_sparse_with_row();
        if self.open.rows > 0 && must_close {
            self.close();
        }

        self.open_metric = metric;
        self.add_row();
    }

    /// Looks up the name and value numbers of the labels `canonical`, and stores them in
    /// `last_labels`. Most labels equal those of the previous row, and are recognized by comparing
    /// bytes, without parsing.
    fn number_labels(&mut self, canonical: &[u8]) {
        let mut labels = std::mem::take(&mut self.labels);
        labels.clear();

        let mut rest = canonical;
        let mut place = 0;
        let mut offset = 0;

        loop {
            let mut equal = equal_bytes_len(rest, &self.last_bytes[offset..]);
            while let Some(label) = self.last_labels.get(place).filter(|label| label.len <= equal) {
                labels.push(*label);
                rest = &rest[label.len..];
                equal -= label.len;
                place += 1;
                offset += label.len;
            }

            if rest.is_empty() {
                break;
            }

            let before = rest.len();
            let (text, value) = next_label(&mut rest);
            let has_name = |label: &Label| *self.names[label.name as usize].text == *text;
            let later = &self.last_labels[place..];
            let name = match later.iter().position(has_name) {
                Some(at) => {
                    offset += later[..=at].iter().map(|label| label.len).sum::<usize>();
                    place += at + 1;
                    later[at].name
                }
                None => self.name(text),
            };
            let known = self.names[name as usize].ends.len();
            let number = self.names[name as usize].number(&self.hasher, value);
            if number as usize > known {
                self.value_count += 1;
                self.text_bytes += value.len() as u64;
            }
            labels.push(Label { name, number, len: before - rest.len() });
        }

        self.labels = std::mem::replace(&mut self.last_labels, labels);
        canonical.clone_into(&mut self.last_bytes);
    }

    /// The number that identifies the label name `text`. A new name gets the next number.
    fn name(&mut self, text: &[u8]) -> u32 {
        if let Some(id) = self.name_numbers.get(text) {
            return *id;
        }

        let id = u32::try_from(self.names.len()).expect("label names are bounded");
        self.names.push(Name { text: text.into(), ..Name::default() });
        self.name_numbers.insert(text.into(), id);
        if text == METRIC_NAME.as_bytes() {
            self.metric_name = Some(id);
        }
        id
    }

    fn is_sparse_with_row(&self) -> bool {
        let is_new = |(id, _): &&(u32, u32)| self.names[*id as usize].column.is_none();
        let columns = self.open.columns.len() + self.row.iter().filter(is_new).count();
        let labels = self.open_labels + self.row.len();
        columns * (self.open.rows as usize + 1) > CELLS_FREE + CELLS_PER_LABEL_MAX * labels
    }

    fn add_row(&mut self) {
        let before = self.open.rows as usize;
        for &(id, number) in &self.row {
            let columns = &mut self.open.columns;
            let column = *self.names[id as usize].column.get_or_insert_with(|| {
                columns.push(Column { name: id, numbers: Vec::new(), map: None });
                u32::try_from(columns.len() - 1).expect("labels are bounded")
            });
            let numbers = &mut columns[column as usize].numbers;
            if numbers.len() < before {
                numbers.resize(before, 0);
            }
            numbers.push(number);
        }

        self.open_labels += self.row.len();
        self.open.rows += 1;
    }

    /// Finishes the current group of consecutive series of one metric. If an earlier group has the
    /// same labels apart from the metric name, that group is reused.
    fn close(&mut self) {
        let mut group = std::mem::take(&mut self.open);
        self.open_labels = 0;
        for column in &mut group.columns {
            self.names[column.name as usize].column = None;
            column.numbers.resize(group.rows as usize, 0);
            if column.numbers.iter().all(|&number| number == column.numbers[0]) {
                column.numbers.truncate(1);
            }
            column.numbers.shrink_to_fit();
        }

        group.columns.sort_unstable_by_key(|column| column.name);
        let hash = self.hasher.hash_one(&group);
        let groups = &self.groups;
        let known = self.known.find(hash, |&place| groups[place as usize] == group).copied();
        let place = known.unwrap_or_else(|| {
            let place = u32::try_from(self.groups.len()).expect("a table's rows are bounded");
            self.groups.push(group);
            let hash_of = |&place: &u32| self.hasher.hash_one(&self.groups[place as usize]);
            self.known.insert_unique(hash, place, hash_of);
            place
        });
        self.parts.push((self.open_metric, place));
    }

    /// The bytes of the table.
    #[must_use]
    pub fn finish(mut self) -> Vec<u8> {
        if self.open.rows > 0 {
            self.close();
        }
        for name in &mut self.names {
            name.table = HashTable::new();
            name.values.shrink_to_fit();
        }

        let mut order: Vec<usize> = (0..self.names.len()).collect();
        order.sort_unstable_by(|&a, &b| self.names[a].text.cmp(&self.names[b].text));
        let sorted: Vec<Vec<u32>> = order.iter().map(|&id| self.names[id].sorted()).collect();
        self.renumber(&order, &sorted);
        let counts: Vec<u32> = sorted.iter().map(|values| count(values.len())).collect();
        let maps = derive(&mut self.groups, &counts);

        let mut head = MAGIC.to_vec();
        // Label texts may take most of the memory. So each buffer for them is allocated at its
        // final size, and never doubles.
        let mut sections = Vec::new();
        write_varint(&mut head, u64::from(self.rows));
        write_varint(&mut head, order.len() as u64);
        for (&id, values) in order.iter().zip(&sorted) {
            let name = std::mem::take(&mut self.names[id]);
            let mut texts = Vec::with_capacity(name.values.len() + LENGTH_BYTES * values.len());
            let block_len = block_len(count(values.len()), self.rows);
            let values_text = values.iter().map(|&number| name.value(number));
            let offsets = write_texts(&mut texts, values_text, block_len);
            write_varint(&mut head, name.text.len() as u64);
            head.extend_from_slice(&name.text);
            write_varint(&mut head, values.len() as u64);
            write_varint(&mut head, texts.len() as u64);

            let mut packed_offsets = Vec::new();
            write_offsets(&mut packed_offsets, &offsets, texts.len());
            sections.extend([packed_offsets, texts]);
        }

        let mut body = Vec::new();
        write_varint(&mut head, maps.len() as u64);
        for map in &maps {
            write_varint(&mut head, u64::from(map.source));
            write_varint(&mut head, u64::from(map.target));
            let width = width_of(counts[map.target as usize]);
            pack(&mut body, width, map.numbers.iter().copied());
        }
        write_varint(&mut head, self.groups.len() as u64);
        for group in &self.groups {
            write_group(&mut head, &mut body, group, &counts);
        }
        self.write_parts(&mut head);

        sections.insert(0, head);
        sections.extend([body, vec![0; PAD_BYTES]]);
        sections.concat()
    }

    /// Renumbers names and values in text order.
    fn renumber(&mut self, order: &[usize], sorted: &[Vec<u32>]) {
        let mut places = vec![0; order.len()];
        let mut ranks = Vec::with_capacity(order.len());
        for ((&id, values), place) in order.iter().zip(sorted).zip(0..) {
            places[id] = place;
            let mut rank = vec![0; values.len() + 1];
            values.iter().zip(1..).for_each(|(&number, place)| rank[number as usize] = place);
            ranks.push(rank);
        }

        for group in &mut self.groups {
            for column in &mut group.columns {
                column.name = places[column.name as usize];
                let rank = &ranks[column.name as usize];
                column.numbers.iter_mut().for_each(|number| *number = rank[*number as usize]);
            }
            group.columns.sort_unstable_by_key(|column| column.name);
        }

        let metric = order.iter().position(|&id| *self.names[id].text == *METRIC_NAME.as_bytes());
        if let Some(metric) = metric {
            self.parts.iter_mut().for_each(|(number, _)| *number = ranks[metric][*number as usize]);
        }
    }

    fn write_parts(&self, head: &mut Vec<u8>) {
        let mut last = 0;
        let mut groups = 0;
        for &(metric, group) in &self.parts {
            let back = u64::from(groups - group);
            groups += u32::from(back == 0);
            let is_next = metric == last + 1;
            write_varint(head, back << 1 | u64::from(!is_next));
            if !is_next {
                write_varint(head, u64::from(metric));
            }
            last = metric;
        }
    }
}

fn count(len: usize) -> u32 {
    u32::try_from(len).expect("a table's rows are bounded")
}

fn write_group(head: &mut Vec<u8>, body: &mut Vec<u8>, group: &Group, counts: &[u32]) {
    write_varint(head, u64::from(group.rows));
    write_varint(head, group.columns.len() as u64);

    let mut next = 0;
    for Column { name, numbers, map } in &group.columns {
        let skipped = u64::from(name - next) << 2;
        next = name + 1;
        if let Some(map) = map {
            write_varint(head, skipped | DERIVED);
            write_varint(head, u64::from(*map));
            continue;
        }
        if let [number] = **numbers {
            write_varint(head, skipped | SAME);
            write_varint(head, u64::from(number));
            continue;
        }

        let form = Form::of(numbers, counts[*name as usize]);
        if let Some(list) = form.list {
            write_varint(head, skipped | LISTED);
            write_varint(head, list.len() as u64);
            pack(body, width_of(counts[*name as usize]), list.iter().copied());
            let place = |number| count(list.partition_point(|&other| other < number));
            pack(body, form.width, numbers.iter().map(|&number| place(number)));
        } else {
            write_varint(head, skipped | NEAR);
            write_varint(head, u64::from(form.width));
            write_varint(head, u64::from(form.base));
            pack(body, form.width, numbers.iter().map(|&number| number - form.base));
        }
    }
}

/// The smaller of two encodings for a column whose value numbers differ: offsets from the lowest
/// number (`base`), or indexes into a list of the distinct numbers.
pub(super) struct Form {
    /// The distinct numbers, sorted, if rows store indexes into this list.
    list: Option<Vec<u32>>,
    base: u32,
    width: u32,
    /// How many different numbers there are.
    pub(super) distinct: usize,
    pub(super) bytes: usize,
}

impl Form {
    pub(super) fn of(numbers: &[u32], values: u32) -> Self {
        let mut list = numbers.to_vec();
        list.dedup();
        list.sort_unstable();
        list.dedup();

        let base = list[0];
        let last = list[list.len() - 1];
        let near = width_of(last - base);
        let listed = width_of(count(list.len() - 1));
        let near_bytes = packed_bytes(numbers.len(), near);
        let listed_bytes =
            packed_bytes(list.len(), width_of(values)) + packed_bytes(numbers.len(), listed);
        let distinct = list.len();

        if listed_bytes < near_bytes {
            return Self {
                list: Some(list),
                base: 0,
                width: listed,
                distinct,
                bytes: listed_bytes,
            };
        }

        Self { list: None, base, width: near, distinct, bytes: near_bytes }
    }
}
