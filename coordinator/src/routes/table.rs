//! A route table: the series that the cores of a node have routed, with their ordinals on each
//! replica. All cores read the table and add to it, without locks (decision 0011).
//!
//! Clients send their series in the same order each time. So every entry remembers which entry
//! followed it last time, and a lookup tries that one first. Only if its key differs is the hash
//! index searched.
//!
//! A table has a fixed capacity, and is replaced by a larger copy when it fills up. The copy is
//! made in small steps while the table stays in use and forwards its updates to the copy. An update
//! at the very moment its entry is copied may be lost, and is then learned again from a later
//! write.
//!
//! Invariant: a table and its copies form one *generation*, in which an entry's number always
//! refers to the same key.

use m3_metric::Fingerprint;
use m3_metric::slices::Pace;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64};
use std::sync::{Arc, OnceLock};
use zerocopy::FromZeros;

/// Stands for a missing entry number or an unknown ordinal.
pub(crate) const NONE: u32 = u32::MAX;
/// Stored instead of an ordinal if the series was rejected, by its core or by the series limit.
pub(crate) const REJECTED: u32 = NONE - 1;
/// The number of places (hash buckets) in the index of a new table, and of the largest table.
const PLACES_MIN: usize = 1 << 8;
pub(super) const PLACES_MAX: usize = 1 << 29;
/// A table is nearly full when only one in this many of its entries is free.
const FREE_PART: usize = 8;
/// How many places of the index fit on one page of memory.
const PLACES_PER_PAGE: usize = 1024;
/// The evicted fraction of the entries is stored as an integer, in millionths.
const MILLIONTHS: f64 = 1e6;

/// Identifies one slot (a core of a replica) in one round (the time between two of its evictions).
/// Each ordinal is stored with a tag, and is valid only while that is the slot's current tag. So no
/// ordinal has to be removed when a core evicts series or the layout changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Tag(u32);

impl Tag {
    /// No ordinal has this tag.
    pub(crate) const UNKNOWN: Self = Self(NONE);

    pub(crate) const BUCKETS: usize = 256;

    /// A hash below [`Self::BUCKETS`], to look up the replica's core that this tag identifies in an
    /// array. Tags are mostly small consecutive numbers, so their hashes seldom collide.
    #[inline(always)]
    pub(crate) const fn bucket(self) -> usize {
        self.0 as usize % Self::BUCKETS
    }

    /// A tag identifies a core of a replica, and each has its own entry in the route table. This
    /// returns the tag for `entry`: its number plus one, because zero means that no core is set.
    pub(crate) const fn of_entry(entry: u32) -> Self {
        debug_assert!(entry < NONE - 1, "the tag of an entry is neither zero nor unknown");
        Self(entry + 1)
    }
}

/// An ordinal with its tag, in one word so that they change together.
#[derive(FromZeros)]
struct Cell(AtomicU64);

impl Cell {
    #[inline(always)]
    fn get(&self) -> (Tag, u32) {
        let word = self.0.load(Relaxed);
        (Tag((word >> 32) as u32), word as u32)
    }

    fn set(&self, (Tag(tag), ordinal): (Tag, u32)) {
        self.0.store(u64::from(tag) << 32 | u64::from(ordinal), Relaxed);
    }
}

#[derive(FromZeros)]
struct Entry {
    /// The series' fingerprint. Its second word is written last, and is zero in an unused entry.
    key: [AtomicU64; 2],
    next: AtomicU32,
    /// The hash of the series' id, which gives its slots in any layout.
    hash: AtomicU32,
    /// The ordinal on the first replica. It is inline, since without replication it is the only
    /// one.
    cell: Cell,
}

const _: () = assert!(size_of::<Entry>() == 32, "a node runs through all of them every scrape");

impl Entry {
    #[inline(always)]
    fn key(&self) -> Fingerprint {
        let last = self.key[1].load(Acquire);
        Fingerprint::from_words([self.key[0].load(Relaxed), last])
    }

    fn fill(&self, key: Fingerprint, hash: u32, next: u32) {
        let [first, last] = key.words();
        self.next.store(next, Relaxed);
        self.hash.store(hash, Relaxed);
        self.key[0].store(first, Relaxed);
        self.key[1].store(last, Release);
    }
}

/// The counters of a table. They have their own cache line, since cores update them while other
/// cores read the table's other fields.
#[derive(Default)]
#[repr(align(64))]
struct Counts {
    /// The number of entries that were allocated. It may exceed the capacity.
    used: AtomicU32,
    /// The number of cells that hold [`REJECTED`]. It is approximate, since two cores that update a
    /// cell at once may both count.
    rejected: AtomicI64,
    /// The entries that were added for series beyond the limits of their tenants.
    beyond_limits: AtomicU64,
    /// The fraction of the entries whose series were evicted, in millionths.
    evicted: AtomicU64,
}

/// The routes of one namespace on one side.
pub(crate) struct RouteTable {
    /// Shared by a table and its copies. Entries and tags mean nothing in other generations.
    pub(crate) generation: u64,
    entries: Box<[Entry]>,
    /// The number of cells of each entry: one for each replica's ordinal. At least one.
    width: usize,
    /// For each entry, all cells but the first.
    more_cells: Box<[Cell]>,
    /// The hash index, with linear probing. A free place is zero. An occupied place has an entry's
    /// number plus one in its low bits, and bits of the key's hash in the remaining high bits.
    places: Box<[AtomicU32]>,
    /// Allocated only once a tenant's limits apply. Even unused, it would take resident memory,
    /// since the allocator usually has to zero it.
    decisions: OnceLock<Decisions>,
    counts: Counts,
    is_being_copied: AtomicBool,
    copy: OnceLock<Arc<Self>>,
}

struct Decisions {
    /// For each entry, what `write/limit.rs` has decided about its series.
    words: Box<[AtomicU64]>,
    /// For each entry with a decision, the id by which its tenant's leader knows the series.
    series_ids: Box<[AtomicU64]>,
}

/// The dimensions of a table's copy.
#[derive(Clone, Copy, Debug)]
pub(super) struct CopySize {
    generation: u64,
    width: usize,
    places: usize,
    has_decisions: bool,
}

impl CopySize {
    /// The memory of the table once it is full.
    pub(super) const fn bytes(self) -> u64 {
        let decisions = if self.has_decisions { 2 * size_of::<AtomicU64>() } else { 0 };
        let entry = size_of::<Entry>() + (self.width - 1) * size_of::<Cell>() + decisions;
        (self.places * size_of::<AtomicU32>() + self.places / 4 * 3 * entry) as u64
    }

    /// Allocates an empty table of this size. That is slow if the allocator has to zero reused
    /// memory.
    pub(super) fn allocate(self) -> RouteTable {
        let table = RouteTable::with_places(self.generation, self.width, self.places);
        if self.has_decisions {
            table.decisions_to_write();
        }
        table
    }
}

/// Allocates `count` zeroed items. A very large allocation takes no memory until it is written.
fn zeroed<T: FromZeros>(count: usize) -> Box<[T]> {
    <[T]>::new_box_zeroed_with_elems(count).expect("there is memory for the routes")
}

impl RouteTable {
    pub(crate) fn new(generation: u64, width: usize) -> Self {
        Self::with_places(generation, width, PLACES_MIN)
    }

    fn with_places(generation: u64, width: usize, places: usize) -> Self {
        assert!(width > 0 && places.is_power_of_two() && places <= PLACES_MAX);
        let capacity = places / 4 * 3;
        Self {
            generation,
            entries: zeroed(capacity),
            width,
            more_cells: zeroed(capacity * (width - 1)),
            places: zeroed(places),
            decisions: OnceLock::new(),
            counts: Counts::default(),
            is_being_copied: AtomicBool::new(false),
            copy: OnceLock::new(),
        }
    }

    /// The number of entries.
    pub(crate) fn len(&self) -> usize {
        self.entries.len().min(self.counts.used.load(Relaxed) as usize)
    }

    pub(super) fn is_nearly_full(&self) -> bool {
        self.len() >= self.entries.len() - self.entries.len() / FREE_PART
    }

    /// Records that the series of a further fraction `part` of the entries were evicted.
    pub(super) fn add_evicted(&self, part: f64) {
        self.counts.evicted.fetch_add((part * MILLIONTHS).ceil() as u64, Relaxed);
    }

    pub(super) fn evicted_part(&self) -> f64 {
        self.counts.evicted.load(Relaxed) as f64 / MILLIONTHS
    }

    pub(crate) const fn width(&self) -> usize {
        self.width
    }

    /// About how many cells of the table are marked [`REJECTED`]: their series was rejected, and so
    /// has no ordinal (a core's number for a stored series).
    pub(crate) fn rejected(&self) -> usize {
        self.counts.rejected.load(Relaxed).try_into().unwrap_or(0)
    }

    /// The hash of the id of an entry's series.
    #[inline(always)]
    pub(crate) fn hash(&self, entry: u32) -> u32 {
        self.entries[entry as usize].hash.load(Relaxed)
    }

    /// The last verdict of the tenant's series limits on an entry's series, which may be pending or
    /// expired. `write/limit/decision.rs` encodes it. Zero if there is none, or no such entry.
    #[inline(always)]
    pub(crate) fn decision(&self, entry: u32) -> u64 {
        let word = self.decisions.get().and_then(|all| all.words.get(entry as usize));
        word.map_or(0, |word| word.load(Acquire))
    }

    /// The id of an entry's series, as [`Self::set_decision`] stored it when the tenant's series
    /// limits admitted or rejected the series. Zero if none was stored.
    pub(crate) fn series_id(&self, entry: u32) -> u64 {
        self.decisions.get().map_or(0, |all| all.series_ids[entry as usize].load(Relaxed))
    }

    fn decisions_to_write(&self) -> &Decisions {
        let capacity = self.entries.len();
        self.decisions
            .get_or_init(|| Decisions { words: zeroed(capacity), series_ids: zeroed(capacity) })
    }

    /// Records whether the tenant's series limits admit an entry's series, if there is such an
    /// entry.
    pub(crate) fn set_decision(&self, entry: u32, series_id: u64, decision: u64) {
        let decisions = self.decisions_to_write();
        if let Some(cell) = decisions.words.get(entry as usize) {
            decisions.series_ids[entry as usize].store(series_id, Relaxed);
            cell.store(decision, Release);
            if let Some(copy) = self.copy.get() {
                copy.set_decision(entry, series_id, decision);
            }
        }
    }

    /// Adds `count` to the number of entries whose series a tenant's limits have rejected, and
    /// returns the new total.
    pub(crate) fn add_beyond_limits(&self, count: u64) -> u64 {
        self.counts.beyond_limits.fetch_add(count, Relaxed) + count
    }

    pub(super) fn beyond_limits(&self) -> u64 {
        self.counts.beyond_limits.load(Relaxed)
    }

    /// Finds the entry with `key`, where `previous` is the entry of the preceding sample. Clients
    /// send their series in the same order each time, so it first tries the entry that followed
    /// `previous` last time, and updates that guess if it was wrong.
    #[inline(always)]
    pub(crate) fn follow(&self, previous: u32, key: Fingerprint) -> Option<u32> {
        let next = self.entries.get(previous as usize).map_or(NONE, |one| one.next.load(Relaxed));
        if self.entries.get(next as usize).is_some_and(|guess| guess.key().is(key)) {
            return Some(next);
        }
        // Another sample of the same series: keep the guess of which series comes next.
        if self.entries.get(previous as usize).is_some_and(|same| same.key().is(key)) {
            return Some(previous);
        }

        let entry = self.find(key)?;
        self.remember(previous, entry);
        Some(entry)
    }

    fn remember(&self, previous: u32, next: u32) {
        if let Some(previous) = self.entries.get(previous as usize) {
            previous.next.store(next, Relaxed);
        }
    }

    /// The mask for the bits of a hash index slot that hold the entry's number. The other bits are
    /// from the key's hash.
    fn number_mask(&self) -> u32 {
        (self.places.len() - 1) as u32
    }

    /// The slots of the hash index to search for `key`, in probing order, and the hash bits that
    /// the key's slot must have.
    fn probe(&self, key: Fingerprint) -> (impl Iterator<Item = &AtomicU32>, u32) {
        let hash = key.hash();
        let (before, after) = self.places.split_at((hash as u32 & self.number_mask()) as usize);
        (after.iter().chain(before), (hash >> 32) as u32 & !self.number_mask())
    }

    /// The entry that an occupied slot of the hash index (`place`) refers to, if that entry has
    /// `key`.
    fn entry_in(&self, place: u32, key: Fingerprint, hash_bits: u32) -> Option<u32> {
        let entry = (place & self.number_mask()) - 1;
        let may_match = place & !self.number_mask() == hash_bits;
        (may_match && self.entries[entry as usize].key().is(key)).then_some(entry)
    }

    #[cold]
    fn find(&self, key: Fingerprint) -> Option<u32> {
        let (places, hash_bits) = self.probe(key);
        let mut occupied = places.map(|place| place.load(Acquire)).take_while(|place| *place != 0);
        occupied.find_map(|place| self.entry_in(place, key, hash_bits))
    }

    /// Prefetches the hash index slots of `keys`, which are probably new, so that their cache
    /// misses overlap.
    pub(crate) fn fetch(&self, keys: impl Iterator<Item = Fingerprint>) {
        let first_places = keys.filter_map(|key| self.probe(key).0.next());
        std::hint::black_box(first_places.fold(0, |all, place| all | place.load(Relaxed)));
    }

    /// Adds an entry for `key`, and remembers it as the one that is likely to be looked up after
    /// entry `previous`. Cores that add the same key concurrently get the same entry. `None` if the
    /// table is full.
    pub(crate) fn add(&self, previous: u32, key: Fingerprint, hash: u32) -> Option<u32> {
        if self.len() == self.entries.len() {
            return None;
        }
        let own = self.counts.used.fetch_add(1, Relaxed);
        self.entries.get(own as usize)?.fill(key, hash, NONE);
        debug_assert!(own < self.number_mask(), "the number of an entry fits below the hash bits");

        let (mut places, hash_bits) = self.probe(key);
        let claim = |place: &AtomicU32| {
            let occupant = match place.load(Acquire) {
                0 => place.compare_exchange(0, hash_bits | (own + 1), Release, Acquire).err(),
                occupant => Some(occupant),
            };
            occupant.map_or(Some(own), |occupant| self.entry_in(occupant, key, hash_bits))
        };
        let entry = places.find_map(claim).expect("the index has more places than entries");
        if entry != own {
            // Another core added the key first. Mark this core's duplicate as unused, or a copy of
            // the table might prefer it to the entry that is really used and updated.
            self.entries[own as usize].key[1].store(0, Relaxed);
        }
        self.remember(previous, entry);
        Some(entry)
    }

    /// Cell number `at` of an entry. Each cell holds one replica's number for the entry's series.
    #[inline(always)]
    fn cell(&self, entry: u32, at: usize) -> Option<&Cell> {
        match at.checked_sub(1) {
            None => self.entries.get(entry as usize).map(|entry| &entry.cell),
            Some(_) if at >= self.width => None,
            Some(more) => self.more_cells.get(entry as usize * (self.width - 1) + more),
        }
    }

    /// All cells of an entry (one for each replica of its series), from number `at` on and then
    /// those before it.
    fn cells_from(&self, entry: u32, at: usize) -> impl Iterator<Item = &Cell> + Clone {
        (at..self.width).chain(0..at).filter_map(move |at| self.cell(entry, at))
    }

    /// The ordinal of an entry's series: the number by which the replica's core that `tag`
    /// identifies knows it. [`NONE`] if it is unknown. `at` is that replica's position among the
    /// series' replicas, and says which of the entry's cells to try first.
    #[inline(always)]
    pub(crate) fn ordinal(&self, entry: u32, at: usize, tag: Tag) -> u32 {
        match self.cell(entry, at).map(Cell::get) {
            Some((found, ordinal)) if found == tag => ordinal,
            _ if self.width == 1 && at == 0 => NONE,
            _ => self.ordinal_elsewhere(entry, tag),
        }
    }

    /// The content of an entry's first cell: the tag that identifies a core, and that core's number
    /// for the series (its ordinal). If the cell is empty, the tag is that of no core.
    #[inline(always)]
    pub(crate) fn first_ordinal(&self, entry: u32) -> (Tag, u32) {
        self.entries[entry as usize].cell.get()
    }

    /// Searches all cells of an entry for the series' number on the core that `tag` identifies. In
    /// an earlier placement, that core may have had another position among the series' replicas.
    #[inline(never)]
    fn ordinal_elsewhere(&self, entry: u32, tag: Tag) -> u32 {
        let mut cells = self.cells_from(entry, 0).map(Cell::get);
        cells.find(|(found, _)| *found == tag).map_or(NONE, |(_, ordinal)| ordinal)
    }

    /// Stores the ordinal (its own number for the entry's series) that the core identified by `tag`
    /// has `reported`. Without a report, the series is marked [`REJECTED`], unless that core has an
    /// ordinal for it already. An entry has one cell for each replica. The ordinal goes into the
    /// cell with this tag, or else into the first cell from `at` on whose tag is not `in_use`.
    pub(crate) fn set_ordinal(
        &self,
        entry: u32,
        (at, tag): (usize, Tag),
        reported: Option<u32>,
        in_use: impl Fn(Tag) -> bool,
    ) {
        assert_ne!(tag, Tag::UNKNOWN);
        let mut cells = self.cells_from(entry, at);
        let own = cells.clone().find(|cell| cell.get().0 == tag);
        let Some(cell) = own.or_else(|| cells.find(|cell| !in_use(cell.get().0))) else { return };

        let (tag_before, before) = cell.get();
        let ordinal = reported.unwrap_or(if tag_before == tag { before } else { REJECTED });
        cell.set((tag, ordinal));
        if let Some(copy) = self.copy.get() {
            self.copy_cells(entry, copy);
        }

        let change = i64::from(ordinal == REJECTED) - i64::from(before == REJECTED);
        if change != 0 {
            self.counts.rejected.fetch_add(change, Relaxed);
        }
    }

    /// Reserves the job of copying this table, and returns the copy's size: room for at least
    /// `width` replicas in each entry, and twice the capacity if this table is nearly full. `None`
    /// if another core has the job, or if the table cannot grow.
    pub(super) fn begin_copy(&self, width: usize) -> Option<CopySize> {
        let places = self.places.len() << usize::from(self.is_nearly_full());
        if places > PLACES_MAX || self.is_being_copied.swap(true, Relaxed) {
            return None;
        }
        Some(CopySize {
            has_decisions: self.decisions.get().is_some(),
            generation: self.generation,
            width: width.max(self.width),
            places,
        })
    }

    /// Copies all entries into the empty table `copy`, pausing regularly. Afterwards no entry can
    /// be added to this table.
    pub(super) async fn copy_to(&self, copy: Self) -> Arc<Self> {
        assert!(
            copy.entries.len() >= self.entries.len() && copy.width >= self.width,
            "a copy has room for every entry and cell"
        );
        let copy = Arc::new(copy);
        assert!(self.copy.set(Arc::clone(&copy)).is_ok(), "a table is copied once");

        // Write to each page of the index first. Otherwise each of the first entries would cause
        // two page faults, one for a read and one for a write.
        let mut pace = Pace::default();
        for place in copy.places.iter().step_by(PLACES_PER_PAGE) {
            place.store(0, Relaxed);
            pace.count_series(PLACES_PER_PAGE).await;
        }

        let mut copied = 0;
        while let end = self.len() as u32
            && copied < end
        {
            for entry in copied..end {
                self.copy_entry(entry, &copy);
                pace.count(1).await;
            }
            copied = end;
        }

        // Mark this table as full, so that other cores add nothing more. The copy can then allocate
        // the following entry numbers.
        let capacity = self.entries.len() as u32;
        let used = self.counts.used.swap(capacity, Relaxed).min(capacity);
        (copied..used).for_each(|entry| self.copy_entry(entry, &copy));

        copy.counts.used.store(used, Relaxed);
        copy.counts.rejected.store(self.counts.rejected.load(Relaxed), Relaxed);
        copy.counts.beyond_limits.store(self.counts.beyond_limits.load(Relaxed), Relaxed);
        copy.counts.evicted.store(self.counts.evicted.load(Relaxed), Relaxed);
        copy
    }

    fn copy_entry(&self, number: u32, copy: &Self) {
        let entry = &self.entries[number as usize];
        let key = entry.key();
        if key.words()[1] == 0 {
            return;
        }

        copy.entries[number as usize].fill(key, entry.hash.load(Relaxed), entry.next.load(Relaxed));
        self.copy_cells(number, copy);
        if let decision @ 1.. = self.decision(number) {
            copy.set_decision(number, self.series_id(number), decision);
        }

        let (mut places, hash_bits) = copy.probe(key);
        let free = places.find(|place| place.load(Relaxed) == 0);
        free.expect("a place is free").store(hash_bits | (number + 1), Relaxed);
    }

    fn copy_cells(&self, entry: u32, copy: &Self) {
        for (to, from) in copy.cells_from(entry, 0).zip(self.cells_from(entry, 0)) {
            to.set(from.get());
        }
    }
}
