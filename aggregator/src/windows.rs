//! The summaries of one resolution on one core: of the open windows, and of the last closed ones.
//!
//! A series that a rule matches has a [`Slot`], its index in every window. So a known series finds
//! its summary without hashing. Summaries are allocated in chunks of [`CHUNK_SLOTS`], only where a
//! slot has samples. So the windows that a client with a fast clock opens take little memory.
//!
//! A window `[start, end)` is identified by its end, which is the timestamp of its value. Ends are
//! multiples of the resolution since the epoch. A window is first open, then closed (further
//! samples are late), then retired (its summaries are freed). Of retired windows only the last
//! summary of each slot remains, for rates.
//!
//! Always holds: a summary that may differ from the stored samples is reported as [`InDoubt`], and
//! the caller then reads the samples from storage.

use crate::summary::Summary;
use m3_metric::Span;

/// Slots per chunk of summaries.
pub const CHUNK_SLOTS: usize = 16;
/// The most windows of one resolution in memory. If samples need more, the latest windows are
/// dropped, and all windows up to those are in doubt: their values must be computed from storage. A
/// namespace limits how far in the future samples can be, so only a long `bufferFuture` with a
/// short resolution reaches this limit.
pub const WINDOWS_MAX: usize = 1024;

type Chunk = Box<[Summary; CHUNK_SLOTS]>;

/// The index of a series in every window of a [`Windows`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Slot(pub u32);

impl Slot {
    #[inline]
    const fn split(self) -> (usize, usize) {
        let index = self.0 as usize;
        (index / CHUNK_SLOTS, index % CHUNK_SLOTS)
    }
}

/// The outcome of adding a sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "the value of a closed window has to be written again"]
pub enum Observed {
    /// The sample is included in its window's value.
    Counted,
    /// The sample's window is closed, so its value must be recomputed from storage and rewritten.
    Later,
}

/// A summary may differ from the stored samples, so the samples have to be read from storage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InDoubt;

/// One summary for each slot.
#[derive(Default)]
struct Summaries {
    /// Indexed by [`Slot::split`]. A chunk that is `None`, or beyond the end of the list, has only
    /// empty summaries.
    chunks: Vec<Option<Chunk>>,
}

impl Summaries {
    /// The summary (sum, count and so on) of the samples that the series `slot` has in this window.
    /// `None` if it has no samples, unless the summary is marked for recomputation from storage.
    #[inline]
    fn get(&self, slot: Slot) -> Option<&Summary> {
        let (chunk, within) = slot.split();
        Some(&self.chunks.get(chunk)?.as_ref()?[within]).filter(|summary| !summary.is_unused())
    }

    fn get_mut(&mut self, slot: Slot) -> Option<&mut Summary> {
        let (chunk, within) = slot.split();
        Some(&mut self.chunks.get_mut(chunk)?.as_mut()?[within]).filter(|one| !one.is_unused())
    }

    #[inline]
    fn entry(&mut self, slot: Slot, spare: &mut Vec<Chunk>) -> &mut Summary {
        let (chunk, within) = slot.split();
        if self.chunks.get(chunk).is_none_or(Option::is_none) {
            self.allocate(chunk, spare);
        }
        let chunk = self.chunks[chunk].as_mut().expect("it was there or has been allocated");
        &mut chunk[within]
    }

    #[cold]
    fn allocate(&mut self, chunk: usize, spare: &mut Vec<Chunk>) {
        if chunk >= self.chunks.len() {
            self.chunks.resize(chunk + 1, None);
        }
        let empty = spare.pop().unwrap_or_else(|| Box::new([Summary::default(); CHUNK_SLOTS]));
        self.chunks[chunk] = Some(empty);
    }
}

/// The windows of one resolution.
pub struct Windows {
    resolution_ns: i64,
    /// The end of the latest window that is closed.
    closed_ns: i64,
    /// The end of the latest window that is retired, or being retired.
    retired_ns: i64,
    /// The summaries of windows that end at or before this time may be incomplete, for all slots.
    doubt_ns: i64,
    /// Sorted by end.
    windows: Vec<(i64, Summaries)>,
    /// The index of the open window that the last sample fell in.
    current: usize,
    /// The last retired summary of each slot, if rates need it.
    previous: Option<Summaries>,
    /// Emptied chunks of retired windows, for reuse.
    spare: Vec<Chunk>,
}

impl Windows {
    /// Creates the downsampling windows of one resolution. Windows that end at or before
    /// `closed_ns` count as closed and already freed.
    ///
    /// # Panics
    /// If `resolution` is not positive; callers check policies first.
    #[must_use]
    pub fn new(resolution: Span, closed_ns: i64) -> Self {
        assert!(resolution.0 > 0, "a window has a positive length");
        Self {
            resolution_ns: resolution.0,
            closed_ns,
            retired_ns: closed_ns,
            doubt_ns: i64::MIN,
            windows: Vec::new(),
            current: 0,
            previous: None,
            spare: Vec::new(),
        }
    }

    /// A window's length.
    #[must_use]
    pub const fn resolution(&self) -> Span {
        Span(self.resolution_ns)
    }

    /// The end of the latest closed window. Further samples before this time are late.
    #[must_use]
    pub const fn closed_ns(&self) -> i64 {
        self.closed_ns
    }

    /// The end of the window that holds `ts_ns`, or the greatest time where 64 bits cannot hold it.
    #[must_use]
    pub const fn end_of(&self, ts_ns: i64) -> i64 {
        ts_ns.saturating_add(self.resolution_ns - ts_ns.rem_euclid(self.resolution_ns))
    }

    /// Sets whether each series keeps the summary of its last freed window, which [`Self::before`]
    /// needs for rates. Discards the summaries that were kept so far.
    pub fn keep_previous(&mut self, is_needed: bool) {
        self.previous = is_needed.then(Summaries::default);
    }

    /// Adds a sample of the series `slot`, which has just been stored, to its downsampling window.
    #[inline]
    pub fn observe(&mut self, slot: Slot, ts_ns: i64, value: f64) -> Observed {
        // A client's samples arrive in time order, so most fall in the same window as the previous
        // one.
        if let Some((end_ns, summaries)) = self.windows.get_mut(self.current)
            && ts_ns < *end_ns
            && ts_ns >= end_ns.saturating_sub(self.resolution_ns)
        {
            summaries.entry(slot, &mut self.spare).observe(ts_ns, value);
            return Observed::Counted;
        }
        self.observe_elsewhere(slot, ts_ns, value)
    }

    #[inline(never)]
    fn observe_elsewhere(&mut self, slot: Slot, ts_ns: i64, value: f64) -> Observed {
        let end_ns = self.end_of(ts_ns);
        if end_ns <= self.closed_ns {
            return self.mark_dirty(slot, ts_ns);
        }
        if let Some(index) = self.index_of(end_ns) {
            self.current = index;
            self.windows[index].1.entry(slot, &mut self.spare).observe(ts_ns, value);
        }
        Observed::Counted
    }

    /// Notes that the sample of the series `slot` at `ts_ns` has changed in an unknown way, so that
    /// the series' value for that window must be recomputed from storage.
    pub fn mark_dirty(&mut self, slot: Slot, ts_ns: i64) -> Observed {
        let end_ns = self.end_of(ts_ns);
        if end_ns > self.retired_ns || self.windows.iter().any(|(known, _)| *known == end_ns) {
            if let Some(index) = self.index_of(end_ns) {
                self.windows[index].1.entry(slot, &mut self.spare).mark_dirty();
            }
        } else if let Some(previous) = &mut self.previous {
            let previous = previous.entry(slot, &mut self.spare);
            if previous.last_ns().is_none_or(|last_ns| last_ns < end_ns) {
                previous.mark_dirty();
            }
        }
        if end_ns <= self.closed_ns { Observed::Later } else { Observed::Counted }
    }

    /// Notes that the series `slot` may have lost any of its samples, so that its values for all
    /// windows in memory must be recomputed from storage.
    pub fn mark_slot_dirty(&mut self, slot: Slot) {
        self.summaries_of(slot).for_each(Summary::mark_dirty);
    }

    /// Removes the series `slot` from all windows, so that another series can reuse that index.
    pub fn clear(&mut self, slot: Slot) {
        self.summaries_of(slot).for_each(|summary| *summary = Summary::default());
    }

    fn summaries_of(&mut self, slot: Slot) -> impl Iterator<Item = &mut Summary> {
        let all = self.windows.iter_mut().map(|(_, summaries)| summaries);
        all.chain(&mut self.previous).filter_map(move |summaries| summaries.get_mut(slot))
    }

    /// Notes that any series may have samples up to `ts_ns` that were not observed, so that the
    /// windows up to that time must be computed from storage.
    pub fn doubt_until(&mut self, ts_ns: i64) {
        self.doubt_ns = self.doubt_ns.max(self.end_of(ts_ns));
    }

    /// Marks all closed windows, and all windows that have had samples so far, as in doubt: they
    /// must be computed from storage.
    pub fn doubt_all(&mut self) {
        let last_ns = self.windows.last().map_or(i64::MIN, |(end_ns, _)| *end_ns);
        self.doubt_ns = self.doubt_ns.max(self.closed_ns).max(last_ns);
    }

    /// Whether the series `slot` has samples in a window that is still in memory.
    #[must_use]
    pub fn has(&self, slot: Slot) -> bool {
        self.windows.iter().any(|(_, summaries)| summaries.get(slot).is_some())
    }

    /// The index of the window that ends at `end_ns`, which is created if necessary. `None` if the
    /// window is dropped at once because of [`WINDOWS_MAX`].
    fn index_of(&mut self, end_ns: i64) -> Option<usize> {
        let index = match self.windows.binary_search_by_key(&end_ns, |(end_ns, _)| *end_ns) {
            Ok(index) => return Some(index),
            Err(index) => index,
        };
        self.current = usize::MAX;
        self.windows.insert(index, (end_ns, Summaries::default()));
        if self.windows.len() > WINDOWS_MAX
            && let Some((latest_ns, _)) = self.windows.pop()
        {
            self.doubt_ns = self.doubt_ns.max(latest_ns);
        }
        (index < self.windows.len()).then_some(index)
    }

    /// Closes the windows that end by `until_ns`: further samples of them are late.
    pub fn close(&mut self, until_ns: i64) {
        self.closed_ns = self.closed_ns.max(until_ns);
        self.current = usize::MAX;
    }

    /// Reopens the windows that end after `until_ns`, which were closed while the clock was ahead.
    /// `newest_ns` is the latest time at which they may have samples; the windows up to it must be
    /// computed from storage.
    pub fn reopen(&mut self, until_ns: i64, newest_ns: i64) {
        self.doubt_until(newest_ns.max(until_ns - 1));
        self.closed_ns = self.closed_ns.min(until_ns);
        self.retired_ns = self.retired_ns.min(until_ns);
    }

    /// Frees the per-series summaries of closed windows that end by `until_ns`. One call handles at
    /// most `chunks` chunks of summaries, all of the oldest window, and calls `each` with the
    /// window's end and every series in those chunks. Returns whether the caller should call again.
    pub fn retire(
        &mut self,
        until_ns: i64,
        chunks: usize,
        mut each: impl FnMut(Slot, i64),
    ) -> bool {
        debug_assert!(self.retired_ns <= self.closed_ns, "only a closed window is retired");
        let until_ns = until_ns.min(self.closed_ns);
        if self.retired_ns < until_ns {
            // Free the chunks that were kept for reuse by the last round of freeing, and that no
            // window has taken since.
            self.spare.clear();
            self.retired_ns = until_ns;
        }

        let first = self.windows.first_mut().filter(|(end_ns, _)| *end_ns <= until_ns);
        let Some((end_ns, summaries)) = first else { return false };
        for _ in 0..chunks.min(summaries.chunks.len()) {
            let Some(mut chunk) = summaries.chunks.pop().flatten() else { continue };
            let slots = (summaries.chunks.len() * CHUNK_SLOTS) as u32..;
            for (slot, summary) in slots.zip(chunk.iter_mut()).filter(|(_, one)| !one.is_unused()) {
                each(Slot(slot), *end_ns);
                let summary = std::mem::take(summary);
                if let Some(previous) = &mut self.previous {
                    *previous.entry(Slot(slot), &mut self.spare) = summary;
                }
            }

            self.spare.push(chunk);
        }

        if summaries.chunks.is_empty() {
            self.windows.remove(0);
            self.current = usize::MAX;
        }
        true
    }

    /// Whether the summaries of the windows that end from `first_ns` to `last_ns` are final and in
    /// memory.
    #[must_use]
    pub const fn has_closed(&self, first_ns: i64, last_ns: i64) -> bool {
        first_ns > self.retired_ns && first_ns > self.doubt_ns && last_ns <= self.closed_ns
    }

    /// For each window that ends from `first_ns` to `last_ns`, appends its end and the summary of
    /// the samples that the series `slot` has in it. [`Self::has_closed`] must hold for that range.
    /// Fails if a summary must be recomputed from storage.
    #[inline]
    pub fn between(
        &self,
        slot: Slot,
        (first_ns, last_ns): (i64, i64),
        out: &mut Vec<(i64, Summary)>,
    ) -> Result<(), InDoubt> {
        let windows = self.windows.iter().skip_while(|(end_ns, _)| *end_ns < first_ns);
        for (end_ns, summaries) in windows.take_while(|(end_ns, _)| *end_ns <= last_ns) {
            match summaries.get(slot) {
                Some(summary) if summary.is_dirty() => return Err(InDoubt),
                summary => out.extend(summary.map(|summary| (*end_ns, *summary))),
            }
        }
        Ok(())
    }

    /// The end and the summary of the last window in which the series `slot` has samples, before
    /// the window that ends at `first_ns`. The latter must still be in memory. A window that ends
    /// before `since_ns` is too old to matter, so the result may be `None` in its place. Fails if
    /// the result must be read from storage.
    #[inline]
    pub fn before(
        &self,
        slot: Slot,
        first_ns: i64,
        since_ns: i64,
    ) -> Result<Option<(i64, Summary)>, InDoubt> {
        let earlier = self.windows.iter().take_while(|(end_ns, _)| *end_ns < first_ns);
        let previous = self.previous.as_ref().ok_or(InDoubt)?;
        let last = earlier.filter_map(|(_, summaries)| summaries.get(slot)).last();
        let last = last.or_else(|| previous.get(slot));
        let found = last.and_then(|last| Some((self.end_of(last.last_ns()?), *last)));
        match found {
            _ if last.is_some_and(Summary::is_dirty) => Err(InDoubt),
            Some((end_ns, _)) if end_ns > self.doubt_ns && end_ns < first_ns => Ok(found),
            _ if self.doubt_ns < since_ns => Ok(None),
            _ => Err(InDoubt),
        }
    }
}

#[cfg(test)]
mod tests;
