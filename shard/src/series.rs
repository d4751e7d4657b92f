//! One series: hot state in one cache line, and state that is rarely needed.
//!
//! A sample of a known series touches only one line of [`Hot`], until its 18 staged bytes spill
//! into a cell. Samples that repeat step and value only increment a counter.
//!
//! A stream is short: it closes after [`PAGE_TOKENS`] tokens, and a closed stream is found by its
//! times and decoded alone. So a query of the last minutes decodes one stream, however long the
//! series is.
//!
//! From time to time the samples in memory are written to block files ([`crate::flush`]). What a
//! flush writes is *frozen*: it does not change any more. What an earlier flush wrote is *flushed*:
//! it stays in memory for a while, since recent samples are read most.
//!
//! Invariants:
//! - The times of a stream ascend strictly; other samples are in [`crate::out_of_order`].
//! - A stream lies within one block.
//! - `parts` are closed streams: first flushed, then frozen, then current ones. Those of one state
//!   are sorted by time and disjoint. Of samples with equal times the one in the later state wins.
//! - Only an out-of-order sample may replace a sample with the same time, because it arrived later.

use crate::arena::LabelOffset;
use crate::cells::{CellId, Cells, NO_CELL};
use crate::codec::{self, CorruptStream, Start, TOKEN_BYTES_MAX, Token, Unit};
use crate::labels::LabelRef;
use crate::runs::Runs;
use m3_metric::{ShardId, ValueKind};
use std::cell::Cell;
use std::ops::Range;

mod closed;
mod delete;
mod find;
mod route;

pub use closed::ClosedStream;
pub use find::Search;
pub use route::{AggregateMode, SampleRoute};

const STAGE_BYTES: usize = 18;
const _: () = assert!(STAGE_BYTES >= TOKEN_BYTES_MAX);

/// Tokens of a stream after which the next sample begins a new one. A repeated value takes no token
/// of its own.
pub const PAGE_TOKENS: u8 = 128;
/// Few streams are longer.
const USUAL_STREAM_BYTES: usize = 8 * PAGE_TOKENS as usize;

/// A sample of a series that is known by its ordinal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SeriesSample {
    /// The series' ordinal in its namespace on its core; this run's log uses it, too.
    pub series: u32,
    /// Nanoseconds since the epoch.
    pub ts_ns: i64,
    /// The value.
    pub bits: u64,
}

/// The successor is not known yet.
pub const NO_SUCCESSOR: u32 = u32::MAX;

/// A bit of `label_len` that marks a moved or evicted series. No labels are that long, so a length
/// comparison skips such entries without testing the bit.
const GONE: u32 = 1 << 31;

/// The state that appending to a known series touches: exactly one cache line.
#[derive(Clone, Copy)]
#[repr(C, align(64))]
pub struct Hot {
    /// The position of the labels.
    pub label_place: LabelOffset,
    /// The number of label bytes; above any valid length if the series was moved or evicted.
    pub label_len: u32,
    /// The series that followed this one last time. For a moved series, its new ordinal.
    pub next: u32,
    /// The open block's number ([`crate::blocks`]).
    block: i32,
    last_ts_ns: i64,
    last_bits: u64,
    step: u32,
    tail: CellId,
    run: u16,
    tokens: u8,
    /// Bytes in the cell `tail`, cached so that an append does not load that cell.
    tail_len: u8,
    stage_len: u8,
    flags: u8,
    stage: [u8; STAGE_BYTES],
}

const _: () = assert!(size_of::<Hot>() == 64);

const FLAG_OPEN: u8 = 1;
const FLAG_NANOSECONDS: u8 = 2;
const FLAG_LOGGED: u8 = 4;
const FLAG_SEEN: u8 = 8;
/// Whether the samples since the last freeze belong to an odd generation.
const FLAG_ODD: u8 = 16;

/// State that appending to an open stream does not touch.
pub struct Cold {
    /// The virtual shard, decided once.
    pub shard: ShardId,
    /// The kind of every value.
    pub kind: ValueKind,
    /// The cached hash of the series id ([`crate::ShardMap::hash_of`]); zero if not computed.
    pub hash: Cell<u32>,
    open_start: (i64, u64),
    head: CellId,
    parts: Vec<ClosedStream>,
    /// How many of the parts are flushed.
    flushed: u32,
    /// How many of the parts are flushed or frozen.
    frozen: u32,
}

/// The outcome of appending a sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Appended {
    /// The sample continues the open stream.
    InOrder,
    /// The sample begins a stream in this block, which may not have a sample of the series yet.
    OpenedBlock(i32),
    /// The sample is already stored with the same bits.
    Duplicate,
    /// The sample is not after the last one; the caller keeps it with the out-of-order samples.
    OutOfOrder,
}

impl Hot {
    /// A series whose labels are at `label_place`, without samples.
    #[must_use]
    pub fn new(label_place: LabelOffset, label_len: u32) -> Self {
        Self {
            label_place,
            label_len,
            next: NO_SUCCESSOR,
            block: 0,
            last_ts_ns: i64::MIN,
            last_bits: 0,
            step: 0,
            tail: NO_CELL,
            run: 0,
            tokens: 0,
            tail_len: 0,
            stage_len: 0,
            flags: 0,
            stage: [0; STAGE_BYTES],
        }
    }

    /// The location of the labels, also for a moved or evicted series.
    pub(crate) const fn labels(&self) -> LabelRef {
        LabelRef { place: self.label_place, len: self.label_len & !GONE }
    }

    /// Whether the series was moved or evicted.
    #[must_use]
    pub const fn is_gone(&self) -> bool {
        self.label_len & GONE != 0
    }

    /// Records that the series has the ordinal `to` now, or none if that is [`NO_SUCCESSOR`].
    pub const fn go(&mut self, to: u32) {
        self.label_len |= GONE;
        self.next = to;
        self.flags = 0;
        self.tail = NO_CELL;
    }

    /// A copy of this state for another ordinal, which neither the commit log nor the aggregator
    /// knows.
    #[must_use]
    pub const fn moved(mut self, label_place: LabelOffset, next: u32) -> Self {
        self.label_place = label_place;
        self.next = next;
        self.flags &= !(FLAG_LOGGED | route::FLAGS);
        self
    }

    #[must_use]
    pub const fn open_block(&self) -> Option<i32> {
        if self.flags & FLAG_OPEN == 0 { None } else { Some(self.block) }
    }

    /// Whether the commit log of this run has the series' labels.
    #[must_use]
    pub const fn is_logged(&self) -> bool {
        self.flags & FLAG_LOGGED != 0
    }

    /// Records that the commit log has the labels.
    pub const fn set_logged(&mut self) {
        self.flags |= FLAG_LOGGED;
    }

    /// Whether the series has yet to apply the last freeze; `is_odd` alternates with each freeze.
    #[inline]
    #[must_use]
    pub const fn is_behind(&self, is_odd: bool) -> bool {
        (self.flags & FLAG_ODD != 0) != is_odd
    }

    /// Freezes the series' samples: they belong to the generation that has ended. The commit log's
    /// new generation does not have the labels yet.
    pub fn freeze(&mut self, cold: &mut Cold, cells: &mut Cells) {
        self.close(cold, cells);
        self.flags = (self.flags ^ FLAG_ODD) & !FLAG_LOGGED;
        cold.flushed = cold.frozen;
        cold.frozen = cold.parts.len() as u32;
    }

    /// Whether the open stream lies in `block`.
    #[must_use]
    pub const fn is_open_in(&self, block: i32) -> bool {
        self.flags & FLAG_OPEN != 0 && self.block == block
    }

    /// Time and value bits of the last sample of the open stream, if there is one.
    #[must_use]
    pub const fn last_of_open(&self) -> Option<(i64, u64)> {
        if self.flags & FLAG_OPEN == 0 { None } else { Some((self.last_ts_ns, self.last_bits)) }
    }

    /// The time of the last sample, which may be in block files only.
    #[must_use]
    pub const fn last_ts_ns(&self) -> i64 {
        self.last_ts_ns
    }

    /// Whether the last sample is at `ts_ns`, in the open stream.
    #[must_use]
    pub const fn is_open_at(&self, ts_ns: i64) -> bool {
        self.flags & FLAG_OPEN != 0 && self.last_ts_ns == ts_ns
    }

    /// Appends a sample of block `block` unless it is out of order. Touches `cold` only when a
    /// stream opens.
    #[inline(always)]
    pub fn append(
        &mut self,
        cold: &mut Cold,
        cells: &mut Cells,
        block: i32,
        ts_ns: i64,
        bits: u64,
    ) -> Appended {
        if ts_ns <= self.last_ts_ns && self.flags & FLAG_SEEN != 0 {
            let same = ts_ns == self.last_ts_ns && bits == self.last_bits;
            return if same { Appended::Duplicate } else { Appended::OutOfOrder };
        }

        let is_open = self.flags & FLAG_OPEN != 0 && block == self.block;
        let step = is_open.then(|| self.unit().count(ts_ns - self.last_ts_ns)).flatten();
        let Some(step) = step else { return self.open(cold, cells, block, ts_ns, bits) };
        if step == i64::from(self.step) && bits == self.last_bits && self.run < u16::MAX {
            self.run += 1;
        } else if self.tokens < PAGE_TOKENS {
            self.push_token(cold, cells, step, bits);
        } else {
            return self.open(cold, cells, block, ts_ns, bits);
        }

        self.last_ts_ns = ts_ns;
        self.last_bits = bits;
        Appended::InOrder
    }

    const fn unit(&self) -> Unit {
        if self.flags & FLAG_NANOSECONDS == 0 { Unit::Millisecond } else { Unit::Nanosecond }
    }

    #[inline(always)]
    fn push_token(&mut self, cold: &mut Cold, cells: &mut Cells, step: i64, bits: u64) {
        if self.run > 0 {
            let run = codec::encode_run(self.run);
            self.run = 0;
            self.stage(cold, cells, run);
        }
        let token = codec::encode(self.step, step, self.last_bits, bits);
        self.stage(cold, cells, token);
        self.tokens += 1;
        self.step = u32::try_from(step).unwrap_or(0);
    }

    #[inline(always)]
    fn stage(&mut self, cold: &mut Cold, cells: &mut Cells, token: Token) {
        if self.stage_len as usize + token.size() > STAGE_BYTES {
            self.spill(cold, cells);
        }
        token.write(&mut self.stage, usize::from(self.stage_len));
        self.stage_len += token.size() as u8;
    }

    #[inline(never)]
    fn spill(&mut self, cold: &mut Cold, cells: &mut Cells) {
        let len = std::mem::take(&mut self.stage_len);
        if cells.append_within((self.tail, self.tail_len), &self.stage, len) {
            self.tail_len += len;
            return;
        }

        let (tail, first) = cells.append(self.tail, &self.stage[..usize::from(len)]);
        if let Some(first) = first {
            cold.head = first;
        }
        self.tail = tail;
        self.tail_len = cells.len_of(tail);
    }

    #[inline(never)]
    fn open(
        &mut self,
        cold: &mut Cold,
        cells: &mut Cells,
        block: i32,
        ts_ns: i64,
        bits: u64,
    ) -> Appended {
        self.close(cold, cells);
        cold.open_start = (ts_ns, bits);
        self.flags &= !FLAG_NANOSECONDS;
        if Unit::of(ts_ns) == Unit::Nanosecond {
            self.flags |= FLAG_NANOSECONDS;
        }

        self.flags |= FLAG_OPEN | FLAG_SEEN;
        self.block = block;
        self.step = 0;
        self.last_ts_ns = ts_ns;
        self.last_bits = bits;

        // Also if the stream before it was in this block: the block may have been dropped since, by
        // a retention that was shorter than it is now.
        Appended::OpenedBlock(block)
    }

    /// Records that the sample at `ts_ns` in a closed stream was replaced. If it is the last
    /// sample, a duplicate is recognized by the new value.
    pub const fn overwrite(&mut self, ts_ns: i64, bits: u64) {
        if ts_ns == self.last_ts_ns && self.flags & FLAG_OPEN == 0 {
            self.last_bits = bits;
        }
    }

    /// Records that the samples before `limit_ns` are gone. If the last sample is among them,
    /// writing it again is not a duplicate.
    pub const fn forget_before(&mut self, limit_ns: i64) {
        if self.last_ts_ns < limit_ns && self.flags & FLAG_OPEN == 0 {
            self.flags &= !FLAG_SEEN;
        }
    }

    /// Closes the open stream, if there is one, into a part, and frees its cells.
    pub fn close(&mut self, cold: &mut Cold, cells: &mut Cells) {
        if self.flags & FLAG_OPEN == 0 {
            return;
        }

        let mut bytes = Vec::with_capacity(USUAL_STREAM_BYTES);
        self.copy_open((cold.head, 0), cells, usize::MAX, &mut bytes);

        let (ts_ns, bits) = cold.open_start;
        let start = Start { ts_ns, bits, unit: self.unit() };
        cold.insert_part(ClosedStream::new(self.block, start, self.last_ts_ns, &bytes));
        if cold.head != NO_CELL {
            cells.release(cold.head);
        }

        cold.head = NO_CELL;
        self.tail = NO_CELL;
        self.stage_len = 0;
        self.run = 0;
        self.tokens = 0;
        self.flags &= !FLAG_OPEN;
    }

    /// Appends the open stream to `out`, from a cell and a byte in it on, until `out` has `most`
    /// bytes or a little more.
    fn copy_open(
        &self,
        (cell, skipped): (CellId, usize),
        cells: &Cells,
        most: usize,
        out: &mut Vec<u8>,
    ) {
        let skipped = cells.copy_to(cell, skipped, most, out);
        if out.len() >= most {
            return;
        }
        let staged = &self.stage[..self.stage_len as usize];
        out.extend_from_slice(staged.get(skipped..).unwrap_or_default());
        if self.run > 0 {
            codec::encode_run(self.run).append_to(out);
        }
    }

    /// Adds the samples of the open stream in `from_ns..=to_ns` to `out`.
    pub fn read_open(
        &self,
        cold: &Cold,
        cells: &Cells,
        (from_ns, to_ns): (i64, i64),
        out: &mut Runs,
    ) -> Result<(), CorruptStream> {
        let (ts_ns, bits) = cold.open_start;
        if self.flags & FLAG_OPEN == 0 || ts_ns > to_ns || self.last_ts_ns < from_ns {
            return Ok(());
        }
        let copy = |to: &mut Vec<u8>| self.copy_open((cold.head, 0), cells, usize::MAX, to);
        let start = Start { ts_ns, bits, unit: self.unit() };
        out.push_stream(start, copy, (from_ns, to_ns))
    }
}

impl Cold {
    /// The initial state of a new series in `shard` with values of `kind`.
    #[must_use]
    pub fn new(shard: ShardId, kind: ValueKind) -> Self {
        Self {
            shard,
            kind,
            hash: Cell::default(),
            open_start: (0, 0),
            head: NO_CELL,
            parts: Vec::new(),
            flushed: 0,
            frozen: 0,
        }
    }

    /// The blocks of the closed streams.
    pub fn blocks(&self) -> impl Iterator<Item = i32> + '_ {
        self.parts.iter().map(|part| part.block)
    }

    /// The first cell of the open stream, unless that begins after `to_ns`.
    pub(crate) const fn head_until(&self, to_ns: i64) -> CellId {
        if self.open_start.0 <= to_ns { self.head } else { NO_CELL }
    }

    /// The time of the first sample of the open stream, if there is one.
    pub(crate) const fn open_from_ns(&self) -> i64 {
        self.open_start.0
    }

    pub(crate) fn closed(&self) -> &[ClosedStream] {
        &self.parts
    }

    /// The closed streams in this state.
    #[must_use]
    pub fn parts(&self, state: State) -> &[ClosedStream] {
        let flushed = self.flushed as usize;
        let frozen = self.frozen as usize;
        match state {
            State::Flushed => &self.parts[..flushed],
            State::Frozen => &self.parts[flushed..frozen],
            State::Current => &self.parts[frozen..],
        }
    }

    /// Inserts a closed stream among the current ones, in order of time.
    pub fn insert_part(&mut self, part: ClosedStream) {
        let before = |p: &ClosedStream| p.first_ts_ns < part.first_ts_ns;
        let at = self.frozen as usize + self.parts(State::Current).partition_point(before);
        if self.parts.len() == self.parts.capacity() {
            // Most series have few parts, so doubling would waste memory.
            self.parts.reserve_exact(1 + self.parts.len() / 8);
        }
        self.parts.insert(at, part);
    }

    /// Replaces the current closed streams at these positions. The order of time must hold.
    pub fn replace_parts(
        &mut self,
        replaced: Range<usize>,
        parts: impl ExactSizeIterator<Item = ClosedStream>,
    ) {
        let added = parts.len().saturating_sub(replaced.len());
        if self.parts.len() + added > self.parts.capacity() {
            // Most series have few parts, so doubling would waste memory.
            self.parts.reserve_exact(added + self.parts.len() / 8);
        }
        let first = self.frozen as usize;
        self.parts.splice(first + replaced.start..first + replaced.end, parts);
    }

    /// Bytes of memory of the closed streams.
    pub(crate) fn closed_bytes(&self) -> u64 {
        let owned: usize = self.parts.iter().map(ClosedStream::owned_bytes).sum();
        (self.parts.capacity() * size_of::<ClosedStream>() + owned) as u64
    }

    /// Drops the streams that are in block files: the flushed ones, and with `frozen` those, too.
    /// Returns their size in bytes.
    pub fn drop_written(&mut self, frozen: bool) -> u64 {
        let count = if frozen { self.frozen } else { self.flushed };
        let bytes = self.parts.drain(..count as usize).map(|part| part.bytes().len() as u64).sum();
        self.flushed = 0;
        self.frozen -= count;
        self.parts.shrink_to_fit();
        bytes
    }

    /// Drops closed streams that end before `limit_ns` and returns their size in bytes.
    pub fn expire(&mut self, limit_ns: i64) -> u64 {
        let flushed = self.flushed as usize;
        let frozen = self.frozen as usize;
        let mut freed = 0;
        let mut at = 0;

        self.parts.retain(|part| {
            let keep = part.last_ts_ns >= limit_ns;
            if !keep {
                freed += part.bytes().len() as u64;
                self.flushed -= u32::from(at < flushed);
                self.frozen -= u32::from(at < frozen);
            }
            at += 1;
            keep
        });
        freed
    }
}

/// How far a sample in memory has progressed towards the block files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// Also stored in a block file.
    Flushed,
    /// Being written to a block file.
    Frozen,
    /// Written since the last freeze.
    Current,
}

impl State {
    /// All states, the oldest samples first.
    pub const ALL: [Self; 3] = [Self::Flushed, Self::Frozen, Self::Current];
}
