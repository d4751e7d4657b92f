//! Messages about retention rules, from one core to all.

use m3_dbnode::error::FetchError;
use m3_dbnode::replica::Period;
use m3_dbnode::retention::{Change, Precision, Report};
use m3_dbnode::storage::{ExpiredRows, Expiry, PurgeResult};
use m3_index::Postings;
use m3_io::ReplyTo;
use m3_shard::block::{BlockError, BlockName};
use std::collections::BTreeMap;
use std::sync::Arc;

pub enum RetentionMessage {
    /// Report what a change does.
    Measure(Arc<Change>, Precision, ReplyTo<Result<Report, FetchError>>),
    /// List the blocks that may have expired series.
    List(Expiry, ReplyTo<BTreeMap<Period, u32>>),
    /// Find the expired series of a block.
    Find(Expiry, Period, ReplyTo<Result<ExpiredRows, FetchError>>),
    /// Rewrite a file of a block without some rows, if the core keeps it.
    Free(Expiry, Period, (BlockName, Postings), ReplyTo<Result<PurgeResult, BlockError>>),
    /// A block has lost series.
    Freed(Period, ReplyTo<()>),
}
