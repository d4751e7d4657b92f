//! Transfers of block files between nodes: `send` offers and reads them, `receive` stores them
//! (decision 0042).
//!
//! Invariant: the core claims to have a sample, in a digest or in its record of received files,
//! only if a synced file has that sample.

mod receive;
mod send;

pub use receive::ReceivedFiles;

use super::compact::Compactor;
use super::files::BlockFiles;
use super::flush::FlushManager;
use super::state::CoreState;
use super::windows::WindowManager;
use crate::replica::Period;
use crate::replica::cache::DigestKey;
use m3_metric::ShardSet;
use m3_shard::block::{BlockError, BlockName};
use m3_shard::{NamespaceStore, ShardRange};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

/// Why files were not sent or stored.
#[derive(Debug, thiserror::Error)]
pub enum TransferError {
    #[error("cannot copy a block file: {0}")]
    Block(#[from] BlockError),
    #[error(
        "the disk has {available} bytes free, and block files of another node need {needed}, with \
         the reserve for the commit log: free some space or enlarge the disk"
    )]
    NoSpace { needed: u64, available: u64 },
    #[error("a core sends at most {max} blocks at a time; try again")]
    TooManyOffers { max: usize },
    #[error("the block files on offer have no such piece, or were not read in time; try again")]
    NoSuchPiece,
    /// The other node did not send a piece.
    #[error(transparent)]
    Source(Box<dyn std::error::Error + Send + Sync>),
}

impl TransferError {
    /// Whether the error lies in the file's content (it is corrupt, or a later version wrote it),
    /// so that a retry would not help.
    #[must_use]
    pub const fn is_of_content(&self) -> bool {
        matches!(self, Self::Block(error) if !matches!(error, BlockError::Io(_)))
    }
}

/// Sends a core's block files to other nodes, and stores theirs.
pub struct Transfers {
    state: Rc<CoreState>,
    files: Rc<BlockFiles>,
    flusher: Rc<FlushManager>,
    compactor: Rc<Compactor>,
    windows: Rc<WindowManager>,
    offers: Rc<RefCell<BTreeMap<u64, Rc<send::OpenOffer>>>>,
    last_offer: Cell<u64>,
    /// The latest timestamp in files that were received from other nodes. Samples up to this time
    /// may be on disk without ever having been in memory.
    pub(super) received_until_ns: Cell<i64>,
}

impl Transfers {
    pub(super) fn new(
        state: Rc<CoreState>,
        files: Rc<BlockFiles>,
        flusher: Rc<FlushManager>,
        compactor: Rc<Compactor>,
        windows: Rc<WindowManager>,
    ) -> Self {
        let received_until_ns = Cell::new(i64::MIN);
        Self {
            state,
            files,
            flusher,
            compactor,
            windows,
            offers: Rc::default(),
            last_offer: Cell::default(),
            received_until_ns,
        }
    }

    fn own_part(&self) -> ShardRange {
        ShardRange::of_core(self.state.core, self.state.shared.shards.core_count)
    }

    /// The blocks in the time range `group` of some files: one block, or several if consecutive
    /// blocks were merged into one file.
    #[must_use]
    pub fn blocks_of(&self, group: Period) -> Vec<Period> {
        self.state.blocks_of(group)
    }

    /// The blocks that may have samples which are only in memory.
    pub fn unflushed_blocks(&self) -> Vec<Period> {
        let mut blocks = self.state.blocks_in_memory();
        let store = self.state.store.borrow();
        blocks.retain(|block| {
            store
                .namespaces()
                .any(|of| of.id() == block.namespace && self.has_unflushed(of, *block))
        });
        blocks
    }

    /// Whether `block` may have samples that are only in memory.
    fn has_unflushed(&self, store: &NamespaceStore, block: Period) -> bool {
        store.has_unflushed(span(block), self.flusher.is_writing())
    }
}

const fn span(block: Period) -> (i64, i64) {
    (block.first_ns, block.last_ns)
}

/// The local files whose time range overlaps `block`, whatever their block size and shard range.
fn touching(store: &NamespaceStore, block: Period) -> impl Iterator<Item = &BlockName> {
    let names = store.volumes().local().map(|file| &file.name);
    names.filter(move |name| name.overlaps(block.first_ns, block.last_ns))
}

/// The key of the digests of all series that the core has in a block.
const fn key_of(block: Period, shards: &ShardSet) -> DigestKey {
    DigestKey { block, shard_count: shards.of(), part: ShardRange::ALL }
}
