//! The native histograms of a namespace that are in memory.
//!
//! A histogram is stored in two parts: a sample whose value is [`PLACEHOLDER`], and its content,
//! which is kept here. So the code for floats also handles everything about histograms that depends
//! only on time: ordering, conflicts, blocks, out-of-order writes, flushes, compaction, deletion,
//! retention, and which series have samples. Floats are stored unchanged, and a series without
//! histograms pays nothing.
//!
//! A reader first assembles the samples of a series ([`crate::runs`]). A content is then used if
//! its sample still exists and is a placeholder; of several with one timestamp the last wins.
//!
//! Always holds: every placeholder has its content in the same generation of memory, in the same
//! block file, and in the commit log. Contents whose sample is gone are never read, and are dropped
//! with their generation or file. A client's float with the placeholder's bits stays a float,
//! because it has no content.

use crate::codec::CorruptStream;
use crate::column::histograms::{Page, PageWriter};
use crate::runs::Runs;

pub use crate::runs::PLACEHOLDER;
use hashbrown::HashMap;
use m3_metric::Histogram;

#[cfg(test)]
mod tests;

/// Approximate overhead of an open page: its last histogram and the predictions for the next.
const OPEN_BYTES: u64 = 1024;

/// The contents of one generation of samples, by series.
#[derive(Default)]
pub struct Histograms {
    by_series: HashMap<u32, SeriesHistograms>,
    bytes: u64,
}

/// The histograms of a series, in the order of arrival. Those of a page ascend in time.
#[derive(Default)]
struct SeriesHistograms {
    pages: Vec<Page>,
    open: Option<Box<PageWriter>>,
    /// Estimated bytes of memory.
    bytes: u64,
}

impl SeriesHistograms {
    fn of(pages: Vec<Page>) -> Self {
        let bytes = pages.iter().map(|page| (page.bytes.len() + size_of::<Page>()) as u64).sum();
        Self { pages, open: None, bytes }
    }

    fn push(&mut self, ts_ns: i64, histogram: &Histogram) {
        if let Some(open) = self.open.as_mut().filter(|open| open.has_room(ts_ns)) {
            let before = open.page().bytes.len();
            open.push(ts_ns, histogram);
            self.bytes += (open.page().bytes.len() - before) as u64;
            return;
        }

        self.close();
        let open = Box::new(PageWriter::new(ts_ns, histogram));
        self.bytes += open.page().bytes.len() as u64 + OPEN_BYTES;
        self.open = Some(open);
    }

    fn close(&mut self) {
        if let Some(open) = self.open.take() {
            self.pages.push(open.finish());
            self.bytes -= OPEN_BYTES;
        }
    }

    fn pages(&self) -> impl Iterator<Item = &Page> {
        self.pages.iter().chain(self.open.as_ref().map(|open| open.page()))
    }
}

impl Histograms {
    /// Bytes of memory held, roughly.
    #[must_use]
    pub const fn memory_bytes(&self) -> u64 {
        self.bytes
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_series.is_empty()
    }

    /// Whether `histogram` equals the last one written to `series` at `ts_ns`; `None` if there is
    /// none.
    #[must_use]
    pub fn has(&self, series: u32, ts_ns: i64, histogram: &Histogram) -> Option<bool> {
        self.look_at(series, ts_ns, |held| held == histogram)
    }

    /// The last histogram written to `series` at `ts_ns`.
    #[must_use]
    pub fn find(&self, series: u32, ts_ns: i64) -> Option<Histogram> {
        self.look_at(series, ts_ns, Histogram::clone)
    }

    fn look_at<T>(&self, series: u32, ts_ns: i64, look: impl Fn(&Histogram) -> T) -> Option<T> {
        if self.by_series.is_empty() {
            return None;
        }

        let held = self.by_series.get(&series)?;
        if let Some((last_ns, last)) = held.open.as_ref().map(|open| open.last())
            && last_ns == ts_ns
        {
            return Some(look(last));
        }

        let newest_first = held.open.iter().map(|open| open.page()).chain(held.pages.iter().rev());
        let mut found = None;
        for page in newest_first {
            let note = |_, held: &Histogram| found = Some(look(held));
            // An undecodable page counts as no match.
            if page.read((ts_ns, ts_ns), note).is_err() || found.is_some() {
                break;
            }
        }

        found
    }

    /// Returns whether it is the first one of its series.
    pub fn push(&mut self, series: u32, ts_ns: i64, histogram: &Histogram) -> bool {
        let held = self.by_series.entry(series).or_default();
        let is_first = held.bytes == 0;
        self.bytes -= held.bytes;
        held.push(ts_ns, histogram);
        self.bytes += held.bytes;
        is_first
    }

    /// Adds the histograms of `series` in `range_ns`, both ends included, to `out`.
    pub fn read(
        &self,
        series: u32,
        range_ns: (i64, i64),
        out: &mut Runs,
    ) -> Result<(), CorruptStream> {
        if self.by_series.is_empty() {
            return Ok(());
        }
        let Some(held) = self.by_series.get(&series) else { return Ok(()) };
        held.pages().try_for_each(|page| read_page(page, range_ns, out))
    }

    pub fn copy(&self, series: u32, out: &mut Vec<Page>) {
        if let Some(held) = self.by_series.get(&series) {
            out.extend(held.pages().cloned());
        }
    }

    /// Drops the histograms of `series` and returns their size in bytes.
    pub fn remove(&mut self, series: u32) -> u64 {
        let freed = self.by_series.remove(&series).map_or(0, |held| held.bytes);
        self.bytes -= freed;
        freed
    }

    pub fn clear(&mut self) {
        *self = Self::default();
    }

    /// Deletes the histograms of `series` at whose times `is_gone` holds.
    pub fn delete(
        &mut self,
        series: u32,
        is_gone: impl Fn(i64) -> bool,
    ) -> Result<(), CorruptStream> {
        let Some(mut held) = self.by_series.remove(&series) else { return Ok(()) };
        self.bytes -= held.bytes;
        held.close();

        let mut kept = SeriesHistograms::default();
        for page in held.pages {
            let mut left = SeriesHistograms::default();
            let keep = |ts_ns, histogram: &Histogram| {
                if !is_gone(ts_ns) {
                    left.push(ts_ns, histogram);
                }
            };
            page.read((i64::MIN, i64::MAX), keep).map_err(|_| CorruptStream)?;
            left.close();
            kept.pages.append(&mut left.pages);
        }

        if !kept.pages.is_empty() {
            let kept = SeriesHistograms::of(kept.pages);
            self.bytes += kept.bytes;
            self.by_series.insert(series, kept);
        }
        Ok(())
    }

    /// Moves the histograms of `series` to the series `to`, which has none.
    pub fn rename(&mut self, series: u32, to: u32) {
        if let Some(held) = self.by_series.remove(&series) {
            self.by_series.insert(to, held);
        }
    }

    /// Drops pages that end before `limit_ns`. Their placeholders are gone by then.
    pub fn expire(&mut self, limit_ns: i64) {
        let mut bytes = 0;
        self.by_series.retain(|_, held| {
            if held.pages().any(|page| page.last_ns < limit_ns) {
                held.close();
                let mut pages = std::mem::take(&mut held.pages);
                pages.retain(|page| page.last_ns >= limit_ns);
                *held = SeriesHistograms::of(pages);
            }
            bytes += held.bytes;
            held.pages().next().is_some()
        });
        self.bytes = bytes;
    }
}

/// Adds the histograms of a page in `range_ns` to `out`.
pub fn read_page(page: &Page, range_ns: (i64, i64), out: &mut Runs) -> Result<(), CorruptStream> {
    page.read(range_ns, |ts_ns, histogram| out.push_histogram(ts_ns, histogram.clone()))
        .map_err(|_| CorruptStream)
}
