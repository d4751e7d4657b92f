//! Parses the directory of a table, which locates everything without reading a row or a value.
//!
//! Always holds: memory is bounded by the bytes read, since every entry takes at least one. All
//! arrays lie within the table. Rows of a group differ, so they take at least a bit each, and a
//! small corrupt table cannot claim many of them.

use super::packed::{PAD_BYTES, Packed, packed_bytes, width_of};
use super::texts::{Texts, block_len, offset_width};
use super::{CorruptTable, MAGIC, TABLE_ROWS_MAX};
use m3_metric::labels::METRIC_NAME;
use m3_metric::labels::read_varint;
use std::ops::Range;

/// What a table contains, and where.
#[derive(Debug, Default)]
pub(super) struct Layout {
    pub(super) rows: u32,
    pub(super) directory_end: usize,
    /// In ascending order.
    pub(super) names: Vec<Name>,
    /// The index of `__name__` in `names`.
    pub(super) metric: Option<u32>,
    pub(super) maps: Vec<Map>,
    pub(super) columns: Vec<Column>,
    pub(super) groups: Vec<Group>,
    pub(super) parts: Vec<MetricRows>,
}

/// A label name and its values.
#[derive(Debug)]
pub(super) struct Name {
    pub(super) text: Range<usize>,
    pub(super) texts: Texts,
}

/// For each value of the name `source`, the value of another name that always comes with it.
#[derive(Debug)]
pub(super) struct Map {
    pub(super) source: u32,
    pub(super) target: u32,
    pub(super) numbers: Packed,
}

/// The labels of consecutive rows, without the metric name. Several metrics may share a group.
#[derive(Debug)]
pub(super) struct Group {
    pub(super) rows: u32,
    /// The group's range of `columns`, names ascending.
    pub(super) columns: Range<u32>,
}

/// The value numbers of one name in the rows of a group.
#[derive(Clone, Copy, Debug)]
pub(super) struct Column {
    pub(super) name: u32,
    pub(super) values: Values,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Values {
    /// One number for all rows.
    Same(u32),
    /// `base` and a small number for each row.
    Near { base: u32, width: u8, at: usize },
    /// A list of `count` numbers, then for each row its index in the list.
    Listed { count: u32, at: usize },
    /// What the map has for the value of the column `source`, which is not itself derived.
    Derived { map: u32, source: u32 },
}

/// Consecutive rows of one metric: where they begin, the number of the metric's name, their group.
#[derive(Clone, Copy, Debug)]
pub(super) struct MetricRows {
    pub(super) start: u32,
    pub(super) metric: u32,
    pub(super) group: u32,
}

/// How a column is stored: the low two bits of its first number.
pub(super) const SAME: u64 = 0;
pub(super) const NEAR: u64 = 1;
pub(super) const LISTED: u64 = 2;
pub(super) const DERIVED: u64 = 3;

/// Reads the directory and assigns offsets to the arrays that follow it.
struct Reader<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl Reader<'_> {
    fn number(&mut self) -> Result<u64, CorruptTable> {
        let mut rest = self.bytes.get(self.at..).unwrap_or_default();
        let before = rest.len();
        let number = read_varint(&mut rest).map_err(|_| CorruptTable("a number is cut off"))?;
        self.at += before - rest.len();
        Ok(number)
    }

    /// A number of at most `max`.
    fn up_to(&mut self, max: u32) -> Result<u32, CorruptTable> {
        let number = u32::try_from(self.number()?).ok().filter(|&number| number <= max);
        number.ok_or(CorruptTable("a number is too large"))
    }

    /// The number of entries of a list; each takes at least a byte.
    fn count(&mut self) -> Result<u32, CorruptTable> {
        let left = self.bytes.len() - self.at;
        self.up_to(u32::try_from(left).unwrap_or(u32::MAX))
    }

    /// A number of bytes that the table has.
    fn len(&mut self) -> Result<usize, CorruptTable> {
        let len = usize::try_from(self.number()?).ok().filter(|&len| len <= self.bytes.len());
        len.ok_or(CorruptTable("a text is longer than the table"))
    }
}

fn take(at: &mut usize, len: usize) -> usize {
    let start = *at;
    *at = at.saturating_add(len);
    start
}

impl Layout {
    pub(super) fn read(bytes: &[u8]) -> Result<Self, CorruptTable> {
        if !bytes.starts_with(MAGIC) {
            return Err(CorruptTable("it does not begin like a label table of version 1"));
        }

        let mut reader = Reader { bytes, at: MAGIC.len() };
        let mut layout = Self { rows: reader.up_to(TABLE_ROWS_MAX)?, ..Self::default() };
        layout.read_names(&mut reader)?;
        layout.read_maps(&mut reader)?;
        layout.read_groups(&mut reader)?;
        layout.read_parts(&mut reader)?;

        layout.directory_end = reader.at;
        let end = layout.place(reader.at);
        if end.checked_add(PAD_BYTES) != Some(bytes.len()) {
            return Err(CorruptTable("its length is not what its directory says"));
        }

        layout.columns.shrink_to_fit();
        layout.groups.shrink_to_fit();
        layout.parts.shrink_to_fit();
        Ok(layout)
    }

    fn read_names(&mut self, reader: &mut Reader<'_>) -> Result<(), CorruptTable> {
        let bytes = reader.bytes;
        for _ in 0..reader.count()? {
            let len = reader.len()?;
            let text = take(&mut reader.at, len)..reader.at;
            let name = bytes.get(text.clone()).ok_or(CorruptTable("a name is cut off"))?;
            if self.names.last().is_some_and(|last| &bytes[last.text.clone()] >= name) {
                return Err(CorruptTable("its names are not in order"));
            }

            if name == METRIC_NAME.as_bytes() {
                self.metric = u32::try_from(self.names.len()).ok();
            }

            let count = reader.up_to(self.rows)?;
            let len = reader.len()?;
            let offsets = Packed { at: 0, width: offset_width(len) };
            let block_len = block_len(count, self.rows);
            self.names.push(Name { text, texts: Texts { count, block_len, offsets, at: 0, len } });
        }

        Ok(())
    }

    /// The highest place in a list of `len` entries.
    fn last(len: usize) -> Result<u32, CorruptTable> {
        let last = len.checked_sub(1).and_then(|last| u32::try_from(last).ok());
        last.ok_or(CorruptTable("it refers to an entry of an empty list"))
    }

    /// Bits of a value number of the name.
    pub(super) fn width(&self, name: u32) -> u32 {
        width_of(self.names[name as usize].texts.count)
    }

    fn read_maps(&mut self, reader: &mut Reader<'_>) -> Result<(), CorruptTable> {
        for _ in 0..reader.count()? {
            let last = Self::last(self.names.len())?;
            let source = reader.up_to(last)?;
            let target = reader.up_to(last)?;
            let numbers = Packed { at: 0, width: self.width(target) };
            self.maps.push(Map { source, target, numbers });
        }
        Ok(())
    }

    fn read_groups(&mut self, reader: &mut Reader<'_>) -> Result<(), CorruptTable> {
        for _ in 0..reader.count()? {
            let rows = reader.up_to(self.rows)?;
            let first = self.columns.len();
            let mut next = 0;
            for _ in 0..reader.count()? {
                let column = self.read_column(reader, next)?;
                next = column.name + 1;
                self.columns.push(column);
            }

            self.link_derived(first)?;
            let differs = |column: &Column| match column.values {
                Values::Near { width, .. } => width > 0,
                Values::Listed { count, .. } => count > 1,
                Values::Same(_) | Values::Derived { .. } => false,
            };
            if rows > 1 && !self.columns[first..].iter().any(differs) {
                return Err(CorruptTable("rows of a group are equal"));
            }

            let place = |at| u32::try_from(at).map_err(|_| CorruptTable("it has too many columns"));
            let columns = place(first)?..place(self.columns.len())?;
            self.groups.push(Group { rows, columns });
        }
        Ok(())
    }

    /// Reads a column whose name is at least the one at `next`.
    fn read_column(&self, reader: &mut Reader<'_>, next: u32) -> Result<Column, CorruptTable> {
        let head = reader.number()?;
        let name = u32::try_from(head >> 2).ok().and_then(|skipped| next.checked_add(skipped));
        let known = name.filter(|&name| (name as usize) < self.names.len());
        let name = known.ok_or(CorruptTable("a column has no name"))?;
        let count = self.names[name as usize].texts.count;

        let values = match head & 3 {
            SAME => Values::Same(reader.up_to(count)?),
            NEAR => {
                let width = u8::try_from(reader.up_to(u32::BITS)?).unwrap_or_default();
                Values::Near { base: reader.up_to(count)?, width, at: 0 }
            }
            LISTED => Values::Listed { count: reader.up_to(count.saturating_add(1))?, at: 0 },
            _ => Values::Derived { map: reader.up_to(Self::last(self.maps.len())?)?, source: 0 },
        };
        Ok(Column { name, values })
    }

    /// Finds the source of each derived column among the columns from `first` on.
    fn link_derived(&mut self, first: usize) -> Result<(), CorruptTable> {
        for at in first..self.columns.len() {
            let Column { name, values: Values::Derived { map, .. } } = self.columns[at] else {
                continue;
            };

            let Map { source, target, .. } = self.maps[map as usize];
            let place = self.columns[first..].binary_search_by_key(&source, |column| column.name);
            let place = place.ok().map(|place| first + place);
            let is_stored = |&place: &usize| {
                !matches!(self.columns[place].values, Values::Derived { .. }) && target == name
            };
            let place = place.filter(is_stored).and_then(|place| u32::try_from(place).ok());
            let source = place.ok_or(CorruptTable("a derived column has no source"))?;
            self.columns[at].values = Values::Derived { map, source };
        }
        Ok(())
    }

    fn read_parts(&mut self, reader: &mut Reader<'_>) -> Result<(), CorruptTable> {
        let metrics = self.metric.map_or(0, |name| self.names[name as usize].texts.count);
        let mut start = 0_u32;
        let mut metric = 0;
        let mut groups = 0_u32;

        while start < self.rows {
            let head = reader.number()?;
            metric = if head & 1 == 0 { metric + 1 } else { reader.up_to(metrics)? };

            // 0 is the first group that no part had yet, 1 the one before it, and so on.
            let back = u32::try_from(head >> 1).unwrap_or(u32::MAX);
            let known = groups.checked_sub(back);
            let group = known.filter(|&group| (group as usize) < self.groups.len());
            let group = group.ok_or(CorruptTable("rows have no group"))?;
            groups += u32::from(back == 0);
            self.parts.push(MetricRows { start, metric, group });

            let rows = self.groups[group as usize].rows;
            let fits = metric <= metrics && rows > 0 && rows <= self.rows - start;
            if !fits {
                return Err(CorruptTable("its groups do not fit its rows"));
            }

            start += rows;
        }

        Ok(())
    }

    /// Assigns offsets from `at` on, in the order of the directory. Returns the end.
    fn place(&mut self, mut at: usize) -> usize {
        for Name { texts, .. } in &mut self.names {
            let offsets = texts.blocks().saturating_sub(1);
            texts.offsets.at = take(&mut at, packed_bytes(offsets, texts.offsets.width));
            texts.at = take(&mut at, texts.len);
        }

        for map in &mut self.maps {
            let count = self.names[map.source as usize].texts.count as usize + 1;
            map.numbers.at = take(&mut at, packed_bytes(count, map.numbers.width));
        }

        for group in &self.groups {
            let rows = group.rows as usize;
            for column in
                &mut self.columns[group.columns.start as usize..group.columns.end as usize]
            {
                match &mut column.values {
                    Values::Same(_) | Values::Derived { .. } => {}
                    Values::Near { width, at: place, .. } => {
                        *place = take(&mut at, packed_bytes(rows, u32::from(*width)));
                    }
                    Values::Listed { count, at: place } => {
                        let list_width = width_of(self.names[column.name as usize].texts.count);
                        let list = packed_bytes(*count as usize, list_width);
                        let places = packed_bytes(rows, width_of(count.saturating_sub(1)));
                        *place = take(&mut at, list + places);
                    }
                }
            }
        }

        at
    }
}
