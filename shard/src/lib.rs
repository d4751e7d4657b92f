//! M3DB's storage: namespace -> series -> streams in memory, the commit log and the block files.
//!
//! Write path: [`validate`] validates the samples of a request.
//! [`namespace::NamespaceStore::write`] stores them. [`table::SeriesTable`] finds each sample's
//! series by following the previous series, by hash, or by parsing a new one. [`series::Hot`]
//! appends the sample to its encoded stream. [`commitlog`] appends the same sample to the pending
//! frame, and the request is acknowledged when that frame is synced. [`flush`] writes the samples
//! in memory to block files ([`block`]), whose values and times [`column`] packs, and [`compact`]
//! merges those of one block. Read path: the index of the namespace and the labels of each file
//! give the series, [`select`] puts them together, and [`runs`] merges the samples of one series
//! from all sources. A native histogram is a sample with content beside it ([`histograms`]), and
//! samples may carry start times ([`details`]). Exemplars are in memory and in the commit log only
//! ([`exemplars`]). Replicas resolve conflicts by [`stamps`].
//!
//! Always holds: everything here belongs to one core, and nothing is locked. Other cores see only
//! the [`extent`] and the [`filter`] of a namespace. Memory can be rebuilt from the commit log.

pub mod arena;
pub mod block;
mod blocks;
pub mod cells;
pub mod codec;
pub mod column;
pub mod commitlog;
pub mod compact;
pub mod details;
pub mod estimate;
pub mod exemplars;
pub mod extent;
pub mod filter;
pub mod flush;
pub mod histograms;
mod labels;
mod listing;
pub mod namespace;
pub mod out_of_order;
pub mod owner;
pub mod packed;
pub mod periods;
pub mod register;
pub mod replay;
pub mod runs;
pub mod select;
pub mod series;
pub mod series_map;
pub mod stamps;
pub mod store;
pub mod table;
pub mod tombstones;
pub mod validate;
pub mod volumes;

pub use extent::Extent;
pub use labels::LabelPicker;
pub use listing::BlockListing;
pub use namespace::{
    Admission, BLOCKS_PER_FILE_MAX, HeadStats, LearnedSeries, NamespaceStore, NewSeries, OldSeries,
    ReadBuffer, SERIES_LIMIT_REACHED, SeriesSize, StoreOptions, StoreOutcome, Window, WriteStats,
};
pub use owner::{ShardMap, ShardRange};
pub use packed::PackedSeries;
pub use series::SeriesSample;
pub use store::CoreStore;
pub use validate::{SampleValidator, ValidationResult};
