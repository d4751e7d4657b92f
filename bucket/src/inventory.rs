//! The block files that a node has of one namespace, on all its cores.
//!
//! It also knows which objects replace others: the [`Input`]s of an object count on this node only
//! if the node hides all that the uploader has left out of them.

use m3_metric::wire::{numbers, record};
use m3_metric::{NamespaceId, ShardSet, Span};
use m3_shard::block::{BlockName, FinishedFile, Input, ObjectId, ObjectRef, Stub};
use m3_shard::tombstones::Tombstone;
use m3_shard::{ShardMap, ShardRange};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;
use std::sync::Arc;

/// A file with samples.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocalFile {
    pub file: FinishedFile,
    /// Whether its samples are still read from memory, so that it cannot be replaced yet.
    pub is_recent: bool,
}

/// What is known of the object of a stub.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ObjectState {
    Intact,
    /// It can be read, and garbage collection may delete it.
    Marked,
    /// It is missing or corrupt.
    Lost,
}

numbers!(ObjectState { Intact = 1, Marked = 2, Lost = 3 });

#[derive(Clone, Debug)]
pub struct StubFile {
    pub file: FinishedFile,
    pub stub: Arc<Stub>,
    /// The shards that the node reads of it: those of the stub that have not been freed since.
    pub shards: ShardSet,
    pub state: ObjectState,
}

impl StubFile {
    #[must_use]
    pub const fn name(&self) -> &BlockName {
        &self.file.name
    }

    #[must_use]
    pub fn id(&self) -> ObjectId {
        self.stub.object.id
    }
}

/// An object that a node has, as it tells its peers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Offer {
    pub object: ObjectRef,
    pub namespace: NamespaceId,
    pub range_ns: (i64, i64),
    pub part: ShardRange,
    /// The shards that the node reads of it.
    pub shards: ShardSet,
    pub state: ObjectState,
}

record!(Offer { object, namespace, range_ns, part, shards, state });

#[derive(Clone, Debug)]
pub struct Inventory {
    pub namespace: NamespaceId,
    pub namespace_name: String,
    pub block: Span,
    pub retention: Span,
    /// The oldest instant that the namespace serves; after all time if it is deleted.
    pub kept_from_ns: i64,
    pub is_replica: bool,
    pub cores: ShardMap,
    /// The number of shards of the placement; 1 on a standalone node.
    pub shard_count: u32,
    pub local: Vec<LocalFile>,
    pub stubs: Vec<StubFile>,
    /// The blocks with samples that are only in memory.
    pub unflushed: Vec<(i64, i64)>,
    pub tombstones: Arc<Vec<Tombstone>>,
}

/// A hash that is not stored, and not sent to other nodes for them to compute.
#[must_use]
pub fn fingerprint(subject: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    subject.hash(&mut hasher);
    hasher.finish()
}

impl Inventory {
    /// Adds a stub.
    pub fn push(&mut self, file: FinishedFile, stub: Arc<Stub>, state: ObjectState) {
        let freed = self.tombstones.iter().filter(|one| one.concerns(&file.name));
        let freed = freed.filter_map(|one| one.shards.as_ref());
        let shards = freed.fold(stub.shards_in(self.shard_count), |left, gone| left.and_not(gone));
        self.stubs.push(StubFile { file, stub, shards, state });
    }

    /// A hash of all that a plan depends on, apart from time and the placement.
    #[must_use]
    pub fn fingerprint(&self) -> u64 {
        let local: Vec<_> = self.local.iter().map(|one| (one.file.name, one.is_recent)).collect();
        let states: Vec<_> = self.stubs.iter().map(|one| one.state).collect();
        fingerprint(&(self.stubs_fingerprint(), local, states, &self.unflushed))
    }

    /// A hash of what a claim says of the namespace: its stubs, and the tombstones if it has any.
    #[must_use]
    pub fn stubs_fingerprint(&self) -> u64 {
        let names: Vec<_> = self.stubs.iter().map(StubFile::name).collect();
        let tombstones = self.tombstones.iter().filter(|_| !names.is_empty());
        fingerprint(&(tombstones.map(|one| one.number).collect::<Vec<_>>(), &names))
    }

    pub(crate) fn places(&self, part: ShardRange) -> Range<u32> {
        self.cores.places(part)
    }

    /// The shards in which `stubs` cover all of a part. They may be of other numbers of cores.
    pub(crate) fn covered(&self, stubs: &[&StubFile], part: ShardRange) -> ShardSet {
        let covers = stubs.iter().map(|one| (self.places(one.name().part), one.shards.clone()));
        self.covered_by(&covers.collect::<Vec<_>>(), self.places(part))
    }

    /// The shards that `covers` have at each of the `places`.
    fn covered_by(&self, covers: &[(Range<u32>, ShardSet)], places: Range<u32>) -> ShardSet {
        // What is covered can only shrink where a range ends.
        let ends = covers.iter().map(|(range, _)| range.end).filter(|end| places.contains(end));
        let covered_at = |place: u32| {
            let here = covers.iter().filter(|(range, _)| range.contains(&place));
            here.fold(ShardSet::new(self.shard_count), |all, (_, shards)| all.or(shards))
        };
        ends.fold(covered_at(places.start), |all, end| all.and(&covered_at(end)))
    }

    /// What this node offers its peers.
    pub fn offers(&self) -> impl Iterator<Item = Offer> {
        self.stubs.iter().filter(|one| !one.shards.is_empty()).map(|one| Offer {
            object: one.stub.object_ref(),
            namespace: self.namespace,
            range_ns: one.stub.object.range_ns,
            part: one.name().part,
            shards: one.shards.clone(),
            state: one.state,
        })
    }

    /// The stamps of the cluster's deletions that overlap a period.
    pub(crate) fn deletion_stamps(&self, (first_ns, last_ns): (i64, i64)) -> Vec<i64> {
        let within = |one: &&Tombstone| one.from_ns <= last_ns && one.to_ns >= first_ns;
        let stamps = self.tombstones.iter().filter(within).map(|one| one.stamp_ms);
        stamps.filter(|stamp_ms| *stamp_ms != 0).collect()
    }

    /// The inputs of an object that count here. None do unless it will stay, and this node has the
    /// deletions that were applied to them: a deletion that was never acknowledged may be lost.
    pub(crate) fn inputs_of<'a>(&self, newer: &'a StubFile) -> &'a [Input] {
        let object = &newer.stub.object;
        let has_deletions = || {
            let mut applied = object.deletions.iter();
            applied.all(|one| one.is_among(&self.tombstones) || one.cover.to_ns < self.kept_from_ns)
        };
        if newer.state == ObjectState::Intact && has_deletions() { &object.inputs } else { &[] }
    }

    /// The shards in which the stubs `among` have all that `object` has in `places`, by those of
    /// their inputs that it `accepts`.
    pub(crate) fn replaced<'a>(
        &self,
        among: impl IntoIterator<Item = &'a StubFile>,
        (object, places): (ObjectId, Range<u32>),
        accepts: impl Fn(&Input) -> bool,
    ) -> ShardSet {
        let mut covers = Vec::new();
        for newer in among {
            let names_it = newer.stub.object.inputs.iter().any(|input| input.object == object);
            let inputs = if names_it { self.inputs_of(newer) } else { &[] };
            let inputs = inputs.iter().filter(|input| input.object == object && accepts(input));
            covers.extend(inputs.map(|Input { places: (begin, end), shards, .. }| {
                (*begin..*end, newer.shards.and(shards))
            }));
        }
        self.covered_by(&covers, places)
    }

    /// The shards among `wanted` that a peer's object has, and that this node lacks of it.
    #[must_use]
    pub fn lacking(&self, offer: &Offer, wanted: &ShardSet) -> ShardSet {
        let same = self.stubs.iter().filter(|one| one.id() == offer.object.id);
        let lacking = same.fold(wanted.and(&offer.shards), |left, one| left.and_not(&one.shards));
        if lacking.is_empty() {
            return lacking;
        }
        let object = (offer.object.id, self.places(offer.part));
        lacking.and_not(&self.replaced(&self.stubs, object, |_| true))
    }
}
