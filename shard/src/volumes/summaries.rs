//! The summaries that queries have computed of one block file (decision 0086).
//!
//! A file never changes, so a summary stays valid until the file is removed. It also outlasts the
//! open file, which takes far more memory.

use foldhash::fast::RandomState;
use hashbrown::HashMap;
use m3_metric::summary::Summary;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// The samples of one series and day in a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct DayKey {
    /// The offset of the series' values in the file. It identifies the series better than its row,
    /// which changes when series are extracted.
    pub(crate) offset: u64,
    /// Days since the epoch.
    pub(crate) day: i64,
}

/// What a query has found in the samples of a [`DayKey`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum DayContent {
    Floats {
        summary: Summary,
        has_starts: bool,
    },
    /// Samples that have no summary, such as native histograms.
    Other,
}

/// The cached summaries of one file.
#[derive(Debug, Default)]
pub struct Summaries {
    days: RefCell<HashMap<DayKey, DayContent, RandomState>>,
    /// The memory of the summaries of all files of the namespace.
    total_bytes: Rc<Cell<u64>>,
    /// The last use, by the counter that also orders the uses of open files.
    used: Cell<u64>,
    uses: Rc<Cell<u64>>,
}

impl Summaries {
    pub(super) fn new(total_bytes: Rc<Cell<u64>>, uses: Rc<Cell<u64>>) -> Self {
        Self { days: RefCell::default(), total_bytes, used: Cell::default(), uses }
    }

    pub(crate) fn get(&self, key: DayKey) -> Option<DayContent> {
        self.uses.update(|uses| uses + 1);
        self.used.set(self.uses.get());
        self.days.borrow().get(&key).copied()
    }

    /// Whether the namespace's cached summaries (daily aggregates of series) stay within
    /// `bytes_max` with one more for this file.
    pub(crate) fn has_room(&self, bytes_max: u64) -> bool {
        let days = self.days.borrow();
        let growth = if days.len() == days.capacity() { days.allocation_size() } else { 0 };
        self.total_bytes.get() + (growth as u64) < bytes_max
    }

    pub(crate) fn insert(&self, key: DayKey, content: DayContent) {
        let before = self.memory_bytes();
        self.days.borrow_mut().insert(key, content);
        self.total_bytes.update(|total| total - before + self.memory_bytes());
    }

    pub(super) fn clear(&self) {
        self.total_bytes.update(|total| total - self.memory_bytes());
        self.days.take();
    }

    pub(super) const fn used(&self) -> u64 {
        self.used.get()
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        self.days.borrow().allocation_size() as u64
    }
}

impl Drop for Summaries {
    fn drop(&mut self) {
        self.clear();
    }
}
