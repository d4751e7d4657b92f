//! The index of one core and namespace: finds the series that match a set of matchers. In memory.
//!
//! A dictionary numbers every distinct pair of label name and value. Each pair has a list of the
//! ordinals of its series, and each name has a list of the series that have it. A search turns
//! every matcher into lists. It intersects the positive ones, the most selective first, and
//! subtracts the negative ones at the end.
//!
//! [`LabelTable`] supports the same searches for the series of a sealed block, from a few bytes for
//! each (`index/FORMAT.md`).
//!
//! Suggested reading order: [`Index`], `dictionary`, `list`, [`Matchers`], `pattern`, `search`,
//! `listing`, `table`.
//!
//! Always holds: ordinals are dense from the index's first one, so "all series" needs no list. They
//! arrive in ascending order, so lists only grow at their end. Nothing here does I/O or is shared
//! between threads. What searches sort or remember is behind a `RefCell`.

mod arena;
mod cardinality;
mod dictionary;
mod error;
mod list;
mod listing;
mod matchers;
mod order;
mod pattern;
mod postings;
mod recent;
mod search;
mod slab;
mod table;
mod table_size;

pub use cardinality::PairCount;
pub use error::IndexError;
pub use listing::ValueCursor;
pub use matchers::{MATCHERS_MAX, Matchers, PatternCache, required_values, search_work_max};
pub use pattern::{LITERAL_SET_BYTES_MAX, LITERAL_SET_MAX, PATTERN_BYTES_MAX};
pub use postings::Postings;
pub use table::{CorruptTable, LabelTable, TABLE_ROWS_MAX, TableBuilder, metric_name, table_order};

use dictionary::Dictionary;
use list::Tails;
use m3_metric::SeriesOrdinal;
use search::Scans;
use std::cell::RefCell;
use std::ops::Range;

/// The index of one core and namespace.
#[derive(Default)]
pub struct Index {
    dictionary: Dictionary,
    tails: Tails,
    scans: RefCell<Scans>,
}

impl Index {
    /// An index without series.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// An empty index whose first series will have the number `first`.
    ///
    /// # Panics
    /// If `first` is not a multiple of 65,536. That alignment keeps the bitmaps of series as
    /// compact as if they began at 0.
    #[must_use]
    pub fn starting_at(first: SeriesOrdinal) -> Self {
        assert!(first.0.is_multiple_of(1 << 16), "an index begins with a container of the bitmaps");
        Self { tails: Tails::starting_at(first.0), ..Self::default() }
    }

    /// Adds a series. Series are numbered consecutively, so `ordinal` must be the next unused
    /// number.
    ///
    /// # Panics
    /// If `ordinal` does not follow the last one, or `canonical_labels` is not a canonical block
    /// (see [`m3_metric::labels`]).
    pub fn insert(&mut self, ordinal: SeriesOrdinal, canonical_labels: &[u8]) {
        let next = self.ordinals().end;
        assert_eq!(ordinal.0, next, "a series' ordinal follows that of the series before it");
        self.dictionary.insert(&mut self.tails, canonical_labels);
    }

    #[must_use]
    pub fn series_count(&self) -> u64 {
        self.ordinals().len() as u64
    }

    /// The range of the numbers of all series.
    const fn ordinals(&self) -> Range<u32> {
        self.tails.ordinals()
    }

    /// About the most memory that a [`TableBuilder`] takes to build a block file's index of all
    /// these series.
    #[must_use]
    pub fn table_building_bytes(&self) -> u64 {
        self.dictionary.table_size(self.series_count()).building_bytes()
    }

    /// Bytes of memory of the index: its dictionary of label names and values, its posting lists
    /// (`tails`), and its cache of the label values that matchers have matched (`scans`). The size
    /// of the posting lists that are stored as bitmaps is an estimate.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        (self.dictionary.memory_bytes()
            + self.tails.memory_bytes()
            + self.scans.borrow().memory_bytes()) as u64
    }
}

#[cfg(test)]
mod tests;
