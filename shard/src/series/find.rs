//! Looks up one sample of a series in memory.
//!
//! Senders repeat samples in time order. So each series keeps a cursor, and the next lookup resumes
//! there.

use super::{Cold, FLAG_OPEN, Hot, State};
use crate::cells::{CellId, Cells, NO_CELL};
use crate::codec::{CorruptStream, Start, StreamCursor};

/// Where the last search in a series ended.
///
/// The cursor is valid until the series' samples are frozen, deleted or re-encoded. The stream may
/// grow or close meanwhile.
#[derive(Clone, Copy, Debug)]
pub struct Search {
    state: State,
    /// The time of the stream's first sample.
    start_ns: i64,
    place: StreamCursor,
    /// For an open stream: a cell at or before the cursor, and the number of bytes before that
    /// cell.
    cell: (CellId, usize),
}

/// Bytes of an open stream that are looked at first. The next sample is nearly always among them.
const NEAR_BYTES: usize = 32;

impl Search {
    /// The position from which to look for a sample at `ts_ns`: the previous cursor, if it is in
    /// the same stream and before that time.
    fn resume(
        before: Option<Self>,
        (state, head): (State, CellId),
        start: Start,
        ts_ns: i64,
    ) -> Self {
        let is_same = |before: &Self| (before.state, before.start_ns) == (state, start.ts_ns);
        let before = before.filter(|before| is_same(before) && before.place.leads_to(ts_ns));
        let start_ns = start.ts_ns;
        let place = StreamCursor::behind(start);
        before.unwrap_or(Self { state, start_ns, place, cell: (head, 0) })
    }
}

impl Hot {
    /// The value at `ts_ns` in the streams of `state`. The series must have applied the last
    /// freeze.
    pub fn find(
        &self,
        (cold, cells): (&Cold, &Cells),
        state: State,
        ts_ns: i64,
        search: &mut Option<Search>,
        scratch: &mut Vec<u8>,
    ) -> Result<Option<u64>, CorruptStream> {
        let (start_ns, bits) = cold.open_start;
        let is_open = self.flags & FLAG_OPEN != 0 && state == State::Current;

        if is_open && (start_ns..=self.last_ts_ns).contains(&ts_ns) {
            let start = Start { ts_ns: start_ns, bits, unit: self.unit() };
            let at = search.insert(Search::resume(*search, (state, cold.head), start, ts_ns));
            // A stream whose first bytes were still in the hot line had no cell.
            if at.cell.0 == NO_CELL {
                at.cell = (cold.head, 0);
            }

            for most in [NEAR_BYTES, usize::MAX] {
                at.cell = cells.seek(at.cell, at.place.at());
                let from = (at.cell.0, at.place.at() - at.cell.1);
                scratch.clear();
                self.copy_open(from, cells, most, scratch);
                let found = at.place.find(scratch, ts_ns);
                // What is cut off may end within a token, or before the sample.
                if scratch.len() < most || matches!(found, Ok(Some(_))) {
                    return found;
                }
            }

            return Err(CorruptStream);
        }

        let parts = cold.parts(state);
        let before = parts.partition_point(|part| part.first_ts_ns <= ts_ns);
        let Some(part) = parts[..before].last().filter(|part| ts_ns <= part.last_ts_ns) else {
            return Ok(None);
        };
        if let Some(fixed) = part.as_fixed()? {
            return Ok(fixed.find(ts_ns));
        }

        let at = search.insert(Search::resume(*search, (state, NO_CELL), part.start(), ts_ns));
        at.place.find(part.bytes().get(at.place.at()..).ok_or(CorruptStream)?, ts_ns)
    }
}
