//! Generations: the parts of a commit log that are released as a whole.
//!
//! A generation defines the series that it uses and starts a new segment, so it is unneeded once
//! its samples are in block files. A cut is synchronous, so that memory can be frozen in the same
//! step. The writer processes it later, in order.
//!
//! A log can also be split: the open segment ends, and the generation continues in the next one. So
//! everything up to an instant is in files that no longer change, which a snapshot needs.

use super::{CommitLog, LogFailed, LogRejection, State};
use crate::commitlog::frame::{FRAME_HEADER_BYTES, SegmentId};
use crate::commitlog::prepare::LogFull;
use crate::commitlog::release::{self, Disposal};
use crate::commitlog::segment;
use m3_io::{boxed, time};
use std::collections::VecDeque;
use std::time::Duration;

/// How long a split waits for the writer, which may lack disk space.
const SPLIT_WAIT_MAX: Duration = Duration::from_secs(10);

/// A marker for the end of a generation, which covers everything appended before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Generation(u64);

/// A marker for the end of a segment, which covers everything appended before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Split(u64);

/// A cut or split that the writer has not processed yet.
pub(super) struct Cut {
    /// Whether the generation ends, not only the segment.
    pub(super) ends_generation: bool,
    /// The payload that was pending at the cut.
    pub(super) payload: Option<Vec<u8>>,
    /// Requests that wait for that payload.
    pub(super) waiting: u64,
}

/// The state of a log's generations.
#[derive(Default)]
pub(super) struct Generations {
    cuts: VecDeque<Cut>,
    /// The last generation that was cut, and the last one that is sealed.
    cut: Generation,
    sealed: Generation,
    /// The last segment of each generation that is sealed but not released.
    ends: VecDeque<(Generation, SegmentId)>,
    /// Splits requested, and splits completed.
    splits: u64,
    splits_done: u64,
    /// The last segment that a split ended.
    split_end: Option<SegmentId>,
    is_releasing: bool,
    /// Why a generation could not be released.
    failed: Option<LogFailed>,
    /// Bytes that were taken for writing since the last cut.
    taken_bytes: u64,
}

impl Generations {
    pub(super) fn is_cut(&self) -> bool {
        !self.cuts.is_empty()
    }

    pub(super) fn next_cut(&mut self) -> Option<Cut> {
        self.cuts.pop_front()
    }

    /// Bytes that wait in front of the pending payload.
    pub(super) fn waiting_bytes(&self) -> usize {
        self.cuts.iter().filter_map(|cut| cut.payload.as_ref()).map(Vec::len).sum()
    }

    /// The payloads of the cuts that the writer has not processed.
    pub(super) fn waiting(&self) -> impl Iterator<Item = Option<&Vec<u8>>> {
        self.cuts.iter().map(|cut| cut.payload.as_ref())
    }

    /// The failure of a release, which must stop the writer.
    pub(super) fn failed(&self) -> Option<LogFailed> {
        self.failed.clone()
    }

    /// Notes that `bytes` of the current generation are being written.
    pub(super) const fn written(&mut self, bytes: usize) {
        self.taken_bytes += bytes as u64;
    }

    /// Notes that the next generation is sealed and ends with the segment `last`.
    pub(super) fn sealed(&mut self, last: SegmentId) {
        debug_assert!(self.sealed < self.cut, "a generation is cut before it is sealed");
        debug_assert!(
            self.ends.back().is_none_or(|(_, end)| *end < last),
            "each generation ends with a segment of its own"
        );

        self.sealed.0 += 1;
        self.ends.push_back((self.sealed, last));
    }

    /// Notes that the next split is done and that `last` is the last segment, if there is any.
    pub(super) fn split(&mut self, last: Option<SegmentId>) {
        debug_assert!(self.splits_done < self.splits, "a split is requested before it is done");
        self.splits_done += 1;
        self.split_end = last;
    }

    /// Takes the last segment of `generation` to release it; `None` if that was done.
    fn begin_release(&mut self, generation: Generation) -> Option<SegmentId> {
        assert!(!self.is_releasing, "one release ends before the next begins");
        let count = self.ends.partition_point(|(end, _)| *end <= generation);
        let (_, last) = self.ends.drain(..count).next_back()?;
        self.is_releasing = true;
        Some(last)
    }
}

impl State {
    fn bytes_since_cut(&self) -> u64 {
        self.generations.taken_bytes + self.pending.len() as u64
    }
}

impl CommitLog {
    /// Ends the current generation: everything appended before this call belongs to it, everything
    /// after to the next one. It is written and acknowledged as if there had been no cut. Without
    /// anything appended since the last cut, there is nothing to end.
    ///
    /// The caller logs the labels of every series again, before the series' first sample after the
    /// cut.
    #[must_use]
    pub fn cut(&self) -> Generation {
        let mut state = self.0.state.borrow_mut();
        if state.bytes_since_cut() == 0 {
            return state.generations.cut;
        }

        let payload = (!state.pending.is_empty()).then(|| state.take_pending());
        let waiting = std::mem::take(&mut state.waiting);
        let generations = &mut state.generations;
        generations.cuts.push_back(Cut { ends_generation: true, payload, waiting });
        generations.taken_bytes = 0;
        generations.cut.0 += 1;

        let generation = generations.cut;
        drop(state);
        self.0.work.notify_waiters();
        generation
    }

    /// Ends the open segment: everything appended before this call is in it or in earlier ones, and
    /// everything after in later ones.
    #[must_use]
    pub fn split(&self) -> Split {
        let mut state = self.0.state.borrow_mut();
        let payload = (!state.pending.is_empty()).then(|| state.take_pending());
        let waiting = std::mem::take(&mut state.waiting);
        let generations = &mut state.generations;
        generations
            .written(payload.as_ref().map_or(0, |payload| payload.len() - FRAME_HEADER_BYTES));
        generations.cuts.push_back(Cut { ends_generation: false, payload, waiting });
        generations.splits += 1;

        let split = Split(generations.splits);
        drop(state);
        self.0.work.notify_waiters();
        split
    }

    /// Waits until the segments before `split` are sealed, and returns the last of them, if this
    /// run has any. Their files do not change any more until they are released.
    ///
    /// # Errors
    /// If the log has failed or is closed, or if it lacks disk space to go on.
    #[boxed]
    pub async fn split_off(&self, Split(number): Split) -> Result<Option<SegmentId>, LogRejection> {
        let until = time::now().plus(SPLIT_WAIT_MAX);
        loop {
            let done = self.0.done.notified();
            {
                let mut state = self.0.state.borrow_mut();
                if state.generations.splits_done >= number {
                    return Ok(state.generations.split_end);
                }
                if let Some(failed) = &state.failed {
                    return Err(LogRejection::Failed(failed.clone()));
                }
                if state.closed {
                    return Err(LogRejection::Failed(LogFailed::Stopping));
                }

                state.check_stuck()?;
            }

            let left = until.since(time::now());
            if left.is_zero() || time::timeout(left, done).await.is_err() {
                return Err(LogRejection::Full(LogFull::SplitTimedOut(SPLIT_WAIT_MAX)));
            }
        }
    }

    /// Bytes appended to the log since the last cut.
    #[must_use]
    pub fn bytes_since_cut(&self) -> u64 {
        self.0.state.borrow().bytes_since_cut()
    }

    /// Releases all generations up to and including `generation`, once they are sealed. Replay
    /// after a crash finds either all of them or none.
    ///
    /// The caller guarantees that block files hold everything in them, durably, and that the logs
    /// of earlier runs are already released ([`release::old_logs`]): an older value that is
    /// replayed would replace a newer one in a block file.
    ///
    /// # Errors
    /// If the log has failed, or was closed before it sealed the generation, or if a file cannot be
    /// released. Then the log has failed, too, and the node must stop.
    ///
    /// # Panics
    /// If an earlier call is still running.
    #[boxed]
    pub async fn release(&self, generation: Generation) -> Result<(), LogFailed> {
        self.sealed(generation).await?;
        let last = self.0.state.borrow_mut().generations.begin_release(generation);
        let Some(last) = last else { return Ok(()) };
        let released = release::release_through(&self.0.options.dir, last, Disposal::Free).await;
        let mut state = self.0.state.borrow_mut();
        state.generations.is_releasing = false;

        let Err(error) = released else { return Ok(()) };
        let file = segment::file_name(last);
        let failed = LogFailed::after(format_args!("release {file} and earlier segments"), &error);
        state.failed = Some(failed.clone());
        state.generations.failed = Some(failed.clone());
        drop(state);
        self.0.done.notify_waiters();
        self.0.work.notify_waiters();
        Err(failed)
    }

    /// Waits until `generation` is sealed, and returns its last segment. `None` if it was released,
    /// or if nothing was written.
    #[boxed]
    pub async fn end_of(&self, generation: Generation) -> Result<Option<SegmentId>, LogFailed> {
        self.sealed(generation).await?;
        let state = self.0.state.borrow();
        let ended = state.generations.ends.iter().take_while(|(end, _)| *end <= generation);
        Ok(ended.last().map(|(_, last)| *last))
    }

    /// Waits until `generation` is sealed.
    async fn sealed(&self, generation: Generation) -> Result<(), LogFailed> {
        loop {
            {
                let state = self.0.state.borrow();
                if let Some(failed) = &state.failed {
                    return Err(failed.clone());
                }
                if state.generations.sealed >= generation {
                    return Ok(());
                }
                if state.closed {
                    return Err(LogFailed::Stopping);
                }
            }
            self.0.done.notified().await;
        }
    }
}

#[cfg(test)]
mod tests;
