//! The directory of a block file, which locates the samples of each series.

use super::error::BlockError;
use m3_metric::labels::read_varint;
use std::cell::Cell;
use std::ops::Range;

/// Series between two entries of the index over the directory.
const ROWS_PER_MARK: u32 = 32;
/// Limit on the samples of one series in a block, far above any real use.
const COUNT_MAX: u64 = 1 << 32;

const BROKEN: BlockError = BlockError::Unknown("a directory that cannot be decoded");

/// A distinct list of times.
#[derive(Clone, Debug)]
pub(super) struct Timeline {
    /// The timeline's byte range in the stream.
    pub(super) bytes: Range<u64>,
    pub(super) count: u32,
    pub(super) first_ns: i64,
    pub(super) last_ns: i64,
}

impl Timeline {
    /// Parses the directory of `count` timelines, whose bytes are the range `place` of the stream.
    pub(super) fn parse_all(
        mut bytes: &[u8],
        count: u32,
        block_start_ns: i64,
        place: Range<u64>,
    ) -> Result<Vec<Self>, BlockError> {
        let mut all = Vec::with_capacity((count as usize).min(bytes.len() / 4 + 1));
        let mut at = place.start;

        for _ in 0..count {
            let [len, count, first, span] = [(); 4].map(|()| read_varint(&mut bytes).ok());
            let len = len.ok_or(BROKEN)?;
            let count = count.ok_or(BROKEN)?;
            let end = at.checked_add(len).filter(|end| *end <= place.end).ok_or(BROKEN)?;
            let first_ns = block_start_ns.wrapping_add(first.ok_or(BROKEN)?.cast_signed());
            let last_ns = first_ns.wrapping_add(span.ok_or(BROKEN)?.cast_signed());
            if count == 0 || count >= COUNT_MAX {
                return Err(BROKEN);
            }

            all.push(Self { bytes: at..end, count: count as u32, first_ns, last_ns });
            at = end;
        }

        if at == place.end && bytes.is_empty() { Ok(all) } else { Err(BROKEN) }
    }
}

/// Where the samples of one series lie.
#[derive(Clone, Debug)]
pub(super) struct Row {
    /// The byte range of the series' values in the stream.
    pub(super) bytes: Range<u64>,
    pub(super) timeline: u32,
}

/// Where the entry of a series is, where its values begin, and the timeline of the series before.
type Mark = (u32, u64, u32);

/// Where the samples of each series lie.
#[derive(Debug)]
pub(super) enum Rows {
    Encoded(Directory),
    /// Some series of a file.
    Listed(Vec<Row>),
}

impl Rows {
    /// Parses the directory of `count` series, whose values are the range `place` of the stream.
    pub(super) fn parse(
        bytes: Vec<u8>,
        count: u32,
        timelines: usize,
        place: Range<u64>,
    ) -> Result<Self, BlockError> {
        Directory::parse(bytes, count, timelines, place).map(Self::Encoded)
    }

    /// Where the samples of `row` lie; `None` if there is no such series.
    pub(super) fn place(&self, row: u32) -> Option<Row> {
        match self {
            Self::Encoded(directory) => directory.place(row),
            Self::Listed(rows) => rows.get(row as usize).cloned(),
        }
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        match self {
            Self::Encoded(directory) => directory.memory_bytes(),
            Self::Listed(rows) => (rows.capacity() * size_of::<Row>()) as u64,
        }
    }
}

/// The directory of the series, as the file has it.
#[derive(Debug)]
pub(super) struct Directory {
    bytes: Vec<u8>,
    count: u32,
    /// One for every [`ROWS_PER_MARK`] series.
    marks: Vec<Mark>,
    /// The last row that was looked up. The next lookup is usually shortly after it.
    last: Cell<(u32, Mark)>,
}

impl Directory {
    fn parse(
        bytes: Vec<u8>,
        count: u32,
        timelines: usize,
        place: Range<u64>,
    ) -> Result<Self, BlockError> {
        // An entry takes two bytes or more.
        let possible = (count as usize).min(bytes.len() / 2);
        let mut marks = Vec::with_capacity(possible / ROWS_PER_MARK as usize + 1);
        let mut rest = bytes.as_slice();
        let mut at = place.start;
        let mut timeline = 0;

        for row in 0..count {
            if row % ROWS_PER_MARK == 0 {
                let entry = u32::try_from(bytes.len() - rest.len()).map_err(|_| BROKEN)?;
                marks.push((entry, at, timeline));
            }

            let entry = read_row(&mut rest, at, timeline).ok_or(BROKEN)?;
            at = entry.bytes.end;
            timeline = entry.timeline;
            if at > place.end || timeline as usize >= timelines {
                return Err(BROKEN);
            }
        }

        if at == place.end && rest.is_empty() {
            Ok(Self { bytes, count, marks, last: Cell::new((u32::MAX, Mark::default())) })
        } else {
            Err(BROKEN)
        }
    }

    fn place(&self, row: u32) -> Option<Row> {
        if row >= self.count {
            return None;
        }

        let marked = (row - row % ROWS_PER_MARK, self.marks[(row / ROWS_PER_MARK) as usize]);
        let last = Some(self.last.get()).filter(|(last, _)| (marked.0..=row).contains(last));
        let (known, (entry, mut at, mut timeline)) = last.unwrap_or(marked);
        let mut rest = &self.bytes[entry as usize..];
        for _ in known..row {
            let before = read_row(&mut rest, at, timeline)?;
            at = before.bytes.end;
            timeline = before.timeline;
        }

        let entry = u32::try_from(self.bytes.len() - rest.len()).ok()?;
        self.last.set((row, (entry, at, timeline)));
        read_row(&mut rest, at, timeline)
    }

    fn memory_bytes(&self) -> u64 {
        (self.bytes.capacity() + self.marks.capacity() * size_of::<Mark>()) as u64
    }
}

fn read_row(rest: &mut &[u8], at: u64, timeline_before: u32) -> Option<Row> {
    let len = read_varint(rest).ok()?;
    let change = read_varint(rest).ok()?;
    let change = (change >> 1).cast_signed() ^ -(change & 1).cast_signed();
    let timeline = u32::try_from(i64::from(timeline_before).checked_add(change)?).ok()?;
    Some(Row { bytes: at..at.checked_add(len)?, timeline })
}
