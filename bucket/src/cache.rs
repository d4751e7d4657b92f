//! A core's disk cache: pieces of objects in the slots of one file, with the index in memory.
//!
//! It is never synced, and starts empty. A slot may be overwritten while it is read, or be corrupt:
//! the reader checks each page, whose checksum covers its object and place, and then bypasses the
//! cache. So no failure here is more than a miss.

use m3_io::file::{self, File, KeptFile};
use m3_io::{Permit, Semaphore, spawn_join};
use m3_shard::block::ObjectId;
use std::cell::{OnceCell, RefCell};
use std::collections::HashMap;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::rc::Rc;

/// The directory of the caches, in the data directory.
pub const CACHE_DIR: &str = "bucket-cache";
pub(crate) const PIECE_BYTES: u64 = 64 << 10;
const PASSES_MAX: u8 = 3;

/// An object, and the number of a piece of it.
pub(crate) type PieceKey = (ObjectId, u64);

#[derive(Debug)]
struct Slot {
    key: PieceKey,
    /// Whether its bytes are in the file.
    is_written: bool,
    /// How often the hand passes it before it is replaced. Each read adds one.
    passes: u8,
}

/// Which piece each slot has. The clock algorithm chooses those that are replaced.
#[derive(Debug, Default)]
struct Slots {
    by_key: HashMap<PieceKey, usize>,
    each: Vec<Slot>,
    hand: usize,
    capacity: usize,
}

impl Slots {
    fn find(&mut self, key: PieceKey) -> Option<usize> {
        let at = *self.by_key.get(&key)?;
        self.each[at].passes = PASSES_MAX.min(self.each[at].passes + 1);
        self.each[at].is_written.then_some(at)
    }

    /// The slot to write a piece to; `None` if there are none.
    fn assign(&mut self, key: PieceKey) -> Option<usize> {
        if let Some(at) = self.by_key.get(&key) {
            return Some(*at);
        }

        let slot = Slot { key, is_written: false, passes: 1 };
        let at = if self.each.len() < self.capacity {
            self.each.push(slot);
            self.each.len() - 1
        } else {
            let at = self.next_unused()?;
            self.by_key.remove(&std::mem::replace(&mut self.each[at], slot).key);
            at
        };
        self.by_key.insert(key, at);
        Some(at)
    }

    fn next_unused(&mut self) -> Option<usize> {
        loop {
            self.hand = (self.hand + 1).checked_rem(self.each.len())?;
            let slot = &mut self.each[self.hand];
            let Some(passes) = slot.passes.checked_sub(1) else { return Some(self.hand) };
            slot.passes = passes;
        }
    }

    /// Returns whether slots were given up.
    fn set_capacity(&mut self, capacity: usize) -> bool {
        self.capacity = capacity;
        let dropped = self.each.split_off(capacity.min(self.each.len()));
        for slot in &dropped {
            self.by_key.remove(&slot.key);
        }
        !dropped.is_empty()
    }
}

#[derive(Debug)]
struct CacheFile {
    written: File,
    read: KeptFile,
}

#[derive(Debug)]
pub(crate) struct Cache {
    path: PathBuf,
    slots_max: usize,
    slots: RefCell<Slots>,
    /// Created with the first piece.
    file: OnceCell<CacheFile>,
    /// Held while the file is created, written or truncated.
    changing: Semaphore,
}

impl Cache {
    /// A cache of at most `bytes_max` in the file `path`. It takes nothing before [`Self::fit`].
    pub(crate) fn new(path: PathBuf, bytes_max: u64) -> Rc<Self> {
        Rc::new(Self {
            path,
            slots_max: (bytes_max / PIECE_BYTES) as usize,
            slots: RefCell::default(),
            file: OnceCell::new(),
            changing: Semaphore::new(1),
        })
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.slots.borrow().each.len() as u64 * PIECE_BYTES
    }

    pub(crate) fn capacity_bytes(&self) -> u64 {
        self.slots.borrow().capacity as u64 * PIECE_BYTES
    }

    pub(crate) fn has(&self, key: PieceKey) -> bool {
        self.slots.borrow_mut().find(key).is_some()
    }

    /// Appends the bytes `within` a piece to `out`. Returns false, and appends nothing, on a miss.
    pub(crate) async fn read(&self, key: PieceKey, within: Range<u64>, out: &mut Vec<u8>) -> bool {
        let slot = self.slots.borrow_mut().find(key);
        let Some((slot, file)) = slot.zip(self.file.get()) else { return false };

        let before = out.len();
        let len = (within.end - within.start) as usize;
        let offset = slot as u64 * PIECE_BYTES + within.start;
        let read;
        (read, *out) = file.read.read_exact_at(std::mem::take(out), len, offset).await;
        if read.is_err() {
            out.truncate(before);
        }
        read.is_ok()
    }

    /// Stores pieces. The writes go on if the caller stops waiting, so they keep the permit for
    /// the `memory` of the pieces.
    pub(crate) async fn insert(self: &Rc<Self>, pieces: Vec<(PieceKey, Vec<u8>)>, memory: Permit) {
        if self.capacity_bytes() == 0 {
            return;
        }
        let cache = Rc::clone(self);
        let write = async move {
            if let Err(error) = cache.write(pieces).await {
                tracing::debug!(%error, "pieces of an object are not cached");
            }
            drop(memory);
        };
        spawn_join(write).await;
    }

    async fn write(&self, pieces: Vec<(PieceKey, Vec<u8>)>) -> io::Result<()> {
        let _one = self.changing.acquire(1).await;
        let file = self.open().await?;
        for (key, bytes) in pieces {
            let Some(slot) = self.slots.borrow_mut().assign(key) else { break };
            file.written.write_all_at(bytes, slot as u64 * PIECE_BYTES).await.0?;
            self.slots.borrow_mut().each[slot].is_written = true;
        }
        Ok(())
    }

    async fn open(&self) -> io::Result<&CacheFile> {
        if let Some(file) = self.file.get() {
            return Ok(file);
        }

        file::create_dir_all(self.path.parent().expect("the file is in a directory")).await?;
        if file::exists(&self.path).await? {
            file::remove(&self.path).await?;
        }
        let written = File::create_new(&self.path).await?;
        let read = KeptFile::open(self.path.clone()).await?;
        Ok(self.file.get_or_init(|| CacheFile { written, read }))
    }

    /// Lets the cache grow by `spare_bytes` within its limit, or shrinks it if they are negative.
    pub(crate) async fn fit(&self, spare_bytes: i64) {
        let _one = self.changing.acquire(1).await;
        let slots = (self.bytes().saturating_add_signed(spare_bytes) / PIECE_BYTES) as usize;
        let has_shrunk = self.slots.borrow_mut().set_capacity(slots.min(self.slots_max));
        if let Some(file) = self.file.get().filter(|_| has_shrunk)
            && let Err(error) = file.written.truncate(self.bytes()).await
        {
            tracing::warn!(%error, "the cache of the bucket does not shrink");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use m3_shard::block::RandomId;

    fn key(piece: u64) -> PieceKey {
        (ObjectId { store: RandomId([1; 16]), id: RandomId([2; 16]) }, piece)
    }

    fn insert(slots: &mut Slots, piece: u64) {
        let at = slots.assign(key(piece)).unwrap();
        slots.each[at].is_written = true;
    }

    #[test]
    fn a_piece_that_is_read_often_outlasts_those_that_are_read_once() {
        let mut slots = Slots::default();
        assert_eq!(slots.assign(key(0)), None);

        slots.set_capacity(8);
        for piece in 0..100 {
            insert(&mut slots, piece);
            assert!(slots.find(key(0)).is_some(), "after piece {piece}");
        }
        assert_eq!((slots.each.len(), slots.by_key.len()), (8, 8));
        assert!(slots.find(key(99)).is_some() && slots.find(key(50)).is_none());

        assert!(slots.set_capacity(3));
        assert!(slots.by_key.len() == 3 && slots.by_key.values().all(|at| *at < 3));
    }
}
