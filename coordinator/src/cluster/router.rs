//! Finds the replicas of a series, and its ordinal on each, on the core that decoded the request.
//!
//! It works as the router of a single node ([`crate::router`]): a series is found by the
//! fingerprint of its label bytes, and a replica that has told the series' ordinal gets only
//! ordinal and sample. So a request is decoded and routed once, however many replicas there are.
//!
//! Ordinals are void when the life of a node changes, and when one of its cores asks to forget
//! them. A core numbers the times at which it asked: its *round*. Its answers name the round that
//! holds for the ordinals in them, and writes that have ordinals name it, too.
//!
//! Always holds: an ordinal was told by its slot for a sample with exactly these label bytes, in
//! the slot's present round.

use super::layout::{Layout, Slot};
use crate::router::known::{Known, NONE};
use crate::router::{Asked, OwnerShare};
use m3_io::{CoreId, Drained, Epoch};
use m3_metric::labels::LabelLimits;
use m3_metric::{
    Extra, FingerprintKey, LabelError, Labels, Sample, Samples, SeriesRef, ShardSet, WriteBatch,
    WriteOutcome,
};
use m3_shard::{LearnedSeries, ShardMap};
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;

#[cfg(test)]
mod tests;

/// Where a series is.
struct Place {
    /// The hash of its id.
    hash: u32,
    group: u32,
}

/// The ordinals that one core of a node has told.
#[derive(Clone, Debug, Default)]
struct Told {
    /// The core's round.
    round: u64,
    /// Held by the writes that have ordinals of the slot.
    epoch: Epoch,
    /// The epochs before it that have not drained.
    forgotten: Vec<Drained>,
}

/// The samples of a batch by slot.
#[derive(Debug)]
pub(crate) struct Split {
    pub layout: Rc<Layout>,
    /// By member: whether it was up.
    pub is_up: Vec<bool>,
    /// Those for each slot; none for those that are down.
    pub shares: Vec<OwnerShare>,
    /// For each slot the round of the ordinals, and what is held as long as they are needed.
    pub rounds: Vec<(u64, Epoch)>,
    /// Shards that stand for all that the batch touches: one for each set of replicas.
    pub touched: ShardSet,
    /// The hashes of series that stand for all: one for each set of slots.
    pub hashes: Vec<u32>,
    /// Samples that have to be stored.
    pub accepted: u64,
    /// How many of them are native histograms.
    pub histograms: u64,
    /// The count of those that nobody gets, because their labels are none or over the limits.
    pub refused: WriteOutcome,
}

/// The replicas of one namespace's series, as far as one core has learned them.
pub(crate) struct Router {
    layout: Rc<Layout>,
    limits: LabelLimits,
    key: Arc<FingerprintKey>,
    shards: ShardMap,
    known: Known<Place>,
    /// The ordinals of each entry, `width` of them, in the order of its group's slots.
    ordinals: Vec<u32>,
    groups: Groups,
    /// By slot.
    told: Vec<Told>,
    /// Epochs of slots that are gone, which have not drained.
    left: Vec<Drained>,
}

/// The different sets of slots that have series.
#[derive(Default)]
struct Groups {
    width: usize,
    /// `width` for each group.
    slots: Vec<u16>,
    /// The hash of a series of each group.
    hashes: Vec<u32>,
    by_slots: HashMap<Vec<u16>, u32>,
}

impl Groups {
    fn new(layout: &Layout) -> Self {
        Self { width: layout.width, ..Self::default() }
    }

    #[inline(always)]
    fn slots(&self, group: u32) -> &[u16] {
        &self.slots[group as usize * self.width..][..self.width]
    }

    /// The group of the series whose id has this hash.
    fn of(&mut self, layout: &Layout, hash: u32) -> u32 {
        // With the nodes, since those that were never heard of have no slots.
        let nodes = layout.replicas_of(hash).iter().copied();
        let slots: Vec<u16> = layout.slots_of(hash).chain(nodes).collect();
        if let Some(group) = self.by_slots.get(&slots) {
            return *group;
        }
        let group = u32::try_from(self.hashes.len()).expect("groups are bounded");
        self.slots.extend_from_slice(&slots[..self.width]);
        self.hashes.push(hash);
        self.by_slots.insert(slots, group);
        group
    }
}

impl Router {
    /// An empty router. New series are within `limits`.
    pub(crate) fn new(
        layout: Rc<Layout>,
        limits: LabelLimits,
        key: Arc<FingerprintKey>,
        shards: ShardMap,
    ) -> Self {
        let (known, ordinals, left) = Default::default();
        // Clones would have one epoch together.
        let told = layout.slots.iter().map(|_| Told::default()).collect();
        let groups = Groups::new(&layout);
        Self { layout, limits, key, shards, known, ordinals, groups, told, left }
    }

    /// Uses another layout from now on. Ordinals stay that were told by cores which are in both.
    pub(crate) fn adopt(&mut self, layout: &Rc<Layout>) {
        if self.has(layout) {
            return;
        }
        let before = std::mem::replace(&mut self.layout, Rc::clone(layout));
        let place_before = |slot: usize| {
            let slot = layout.slots[slot];
            let member = &layout.members[usize::from(slot.node)];
            let at = before.members.iter().position(|one| one == member)?;
            before.slot(&before.members[at].id, slot.core)
        };
        let places: Vec<_> = (0..layout.slots.len()).map(place_before).collect();
        let told: Vec<Told> = places
            .iter()
            .map(|place| match place {
                Some(slot) => self.told[usize::from(*slot)].clone(),
                None => Told::default(),
            })
            .collect();
        let told = std::mem::replace(&mut self.told, told);
        let is_left = |slot: usize| !places.iter().flatten().any(|one| usize::from(*one) == slot);
        let gone = told.into_iter().enumerate().filter(|(slot, _)| is_left(*slot));
        gone.for_each(|(_, mut told)| {
            self.left.append(&mut told.forgotten);
            self.left.push(told.epoch.end());
        });
        let groups = std::mem::replace(&mut self.groups, Groups::new(layout));
        let mut ordinals = Vec::with_capacity(self.known.len() * layout.width);
        let mut old = self.ordinals.chunks_exact(groups.width.max(1));
        for place in self.known.iter_mut() {
            let (old, old_slots) = (old.next().unwrap_or_default(), groups.slots(place.group));
            place.group = self.groups.of(layout, place.hash);
            ordinals.extend(self.groups.slots(place.group).iter().map(|slot| {
                let before = places.get(usize::from(*slot)).copied().flatten();
                let at = before.and_then(|before| old_slots.iter().position(|one| *one == before));
                at.map_or(NONE, |at| old[at])
            }));
        }
        self.ordinals = ordinals;
    }

    /// Forgets the ordinals of these slots, whose next round begins, or that with this number. When
    /// all that is returned has drained, no write in progress has any of them.
    pub(crate) fn forget(&mut self, slots: &[u16], round: Option<u64>) -> Vec<Drained> {
        self.left.retain(|drained| !drained.is_over());
        let mut all = self.left.clone();
        for slot in slots {
            let Some(told) = self.told.get_mut(usize::from(*slot)) else { continue };
            told.round = round.unwrap_or(told.round + 1);
            told.forgotten.push(told.epoch.end());
            told.forgotten.retain(|drained| !drained.is_over());
            all.extend_from_slice(&told.forgotten);
        }
        let ordinals = self.ordinals.chunks_exact_mut(self.groups.width.max(1));
        for (place, ordinals) in self.known.iter_mut().zip(ordinals) {
            for (slot, ordinal) in self.groups.slots(place.group).iter().zip(ordinals) {
                if slots.contains(slot) {
                    *ordinal = NONE;
                }
            }
        }
        all
    }

    /// Forgets everything.
    pub(crate) fn clear(&mut self) {
        (self.known, self.ordinals) = Default::default();
        for told in &mut self.told {
            told.round += 1;
            told.forgotten.push(told.epoch.end());
        }
    }

    /// Whether this is the present layout.
    pub(crate) fn has(&self, layout: &Rc<Layout>) -> bool {
        Rc::ptr_eq(&self.layout, layout)
    }

    /// The slots of a node.
    pub(crate) fn slots_of(&self, node: &str) -> Vec<u16> {
        let slots = (0..).zip(&self.layout.slots);
        let is_its = |slot: &Slot| *self.layout.members[usize::from(slot.node)].id == *node;
        slots.filter(|(_, slot)| is_its(slot)).map(|(number, _)| number).collect()
    }

    /// The slot of a core, if it is known.
    pub(crate) fn slot(&self, node: &str, core: CoreId) -> Option<u16> {
        self.layout.slot(node, core)
    }

    /// Empty shares with room for `count` samples, of which each slot may get some whose member is
    /// up.
    fn begin(&self, count: usize, is_up: Vec<bool>) -> Split {
        let share = |slot: &Slot| {
            let node = usize::from(slot.node);
            let room = match self.layout.members[node].cores {
                _ if !is_up[node] => 0,
                1 => count,
                cores => count / usize::from(cores) + count / 8 + 1,
            };
            OwnerShare { samples: Samples::with_capacity(room), asked: Vec::new() }
        };
        Split {
            layout: Rc::clone(&self.layout),
            shares: self.layout.slots.iter().map(share).collect(),
            is_up,
            rounds: self.told.iter().map(|told| (told.round, told.epoch.clone())).collect(),
            touched: ShardSet::new(self.layout.topology.shard_count()),
            hashes: Vec::new(),
            accepted: 0,
            histograms: 0,
            refused: WriteOutcome::default(),
        }
    }

    /// Whether each slot's member is up.
    fn slots_up(&self, is_up: &[bool]) -> Vec<bool> {
        self.layout.slots.iter().map(|slot| is_up[usize::from(slot.node)]).collect()
    }

    fn end(&self, split: &mut Split, touched: &[bool]) {
        for (hash, _) in self.groups.hashes.iter().zip(touched).filter(|(_, touched)| **touched) {
            split.touched.insert(self.layout.shard_of(*hash));
            split.hashes.push(*hash);
        }
    }

    /// The samples for each slot, from a batch that has fingerprints and no label bytes; `None` if
    /// a replica that is up does not know one of its series.
    pub(crate) fn split_known(&mut self, batch: &WriteBatch, is_up: Vec<bool>) -> Option<Split> {
        let slots_up = self.slots_up(&is_up);
        let mut split = self.begin(batch.samples.len(), is_up);
        let mut touched = vec![false; self.groups.hashes.len()];
        let (mut previous, width) = (NONE, self.groups.width);
        for ((sample, extra), fingerprint) in batch.samples.iter().zip(&batch.fingerprints) {
            previous = self.known.follow(previous, *fingerprint, sample.series.labels_len())?;
            let group = self.known.get(previous)?.group;
            touched[group as usize] = true;
            let ordinals = &self.ordinals[previous as usize * width..][..width];
            for (slot, ordinal) in self.groups.slots(group).iter().zip(ordinals) {
                let slot = usize::from(*slot);
                if !slots_up.get(slot).is_some_and(|is_up| *is_up) {
                    continue;
                }
                if *ordinal == NONE {
                    return None;
                }
                let series = SeriesRef::ordinal(*ordinal);
                split.shares[slot].samples.push_with(Sample { series, ..sample }, extra);
            }
        }
        split.accepted = batch.samples.len() as u64;
        split.histograms = batch.samples.histogram_count() as u64;
        self.end(&mut split, &touched);
        Some(split)
    }

    /// The samples for each slot, in their order.
    pub(crate) fn split(&mut self, batch: &WriteBatch, is_up: Vec<bool>) -> Split {
        if self.known.is_full() {
            (self.known, self.ordinals) = Default::default();
        }
        let slots_up = self.slots_up(&is_up);
        let mut split = self.begin(batch.samples.len(), is_up);
        let mut touched = Vec::new();
        let mut previous = NONE;
        let is_named = batch.fingerprints.len() == batch.samples.len();
        for (at, (sample, extra)) in batch.samples.iter().enumerate() {
            let labels = batch.labels_of(&sample);
            let (fingerprint, labels_len) = match batch.fingerprints.get(at) {
                Some(named) if is_named => (Some(*named), 0),
                _ => (self.key.fingerprint(labels), sample.series.labels_len()),
            };
            let asked = Asked { position: 0, entry: NONE, fingerprint, labels_len };
            let (entry, group) = match self.place(previous, &asked, labels) {
                Ok(place) => place,
                Err(why) => {
                    split.refused.refuse_labels(why.to_string());
                    continue;
                }
            };
            previous = entry;
            touched.resize(self.groups.hashes.len(), false);
            touched[group as usize] = true;
            split.accepted += 1;
            split.histograms += u64::from(extra.is_some_and(|extra| extra.histogram.is_some()));
            self.share_out(&mut split, Asked { entry, ..asked }, group, (sample, extra), &slots_up);
        }
        self.end(&mut split, &touched);
        split
    }

    /// The entry of a series, if it may have one, and its group.
    #[inline(always)]
    fn place(
        &mut self,
        previous: u32,
        asked: &Asked,
        labels: &[u8],
    ) -> Result<(u32, u32), LabelError> {
        let Self { known, groups, ordinals, layout, limits, shards, .. } = self;
        let mut new = || {
            let hash = hash_of(*shards, limits, labels)?;
            Ok(Place { hash, group: groups.of(layout, hash) })
        };
        let Some(fingerprint) = asked.fingerprint else {
            // The labels are too long for an entry.
            return Ok((NONE, new()?.group));
        };
        let entry = known.follow_or_add(previous, fingerprint, asked.labels_len, new)?;
        let group = known.get(entry).expect("it was found or added").group;
        if ordinals.len() < known.len() * layout.width {
            ordinals.resize(known.len() * layout.width, NONE);
        }
        Ok((entry, group))
    }

    /// Gives each replica of a series its sample.
    #[inline(always)]
    fn share_out(
        &self,
        split: &mut Split,
        asked: Asked,
        group: u32,
        (sample, extra): (Sample, Option<&Extra>),
        slots_up: &[bool],
    ) {
        let begin = asked.entry as usize * self.groups.width;
        for (at, slot) in self.groups.slots(group).iter().enumerate() {
            let slot = usize::from(*slot);
            if !slots_up.get(slot).is_some_and(|is_up| *is_up) {
                continue;
            }
            let share = &mut split.shares[slot];
            let ordinal = if asked.entry == NONE { NONE } else { self.ordinals[begin + at] };
            if ordinal == NONE {
                let position = share.samples.len() as u32;
                share.asked.push(Asked { position, ..asked });
                share.samples.push_with(sample, extra);
            } else {
                let series = SeriesRef::ordinal(ordinal);
                share.samples.push_with(Sample { series, ..sample }, extra);
            }
        }
    }

    /// Records the ordinals that a slot told in `round` of the series that it was `asked` for,
    /// unless that or the layout has changed since the write was routed.
    pub(crate) fn learn(
        &mut self,
        layout: &Rc<Layout>,
        (slot, round): (u16, u64),
        asked: &[Asked],
        learned: &[LearnedSeries],
    ) {
        if !self.has(layout) || learned.is_empty() {
            return;
        }
        if round > self.told[usize::from(slot)].round {
            // What it asked to forget meanwhile did not reach this core.
            drop(self.forget(&[slot], Some(round)));
        } else if round < self.told[usize::from(slot)].round {
            return;
        }
        let mut asked = asked.iter();
        for LearnedSeries { position, series } in learned {
            // Both are in the order of the samples.
            let Some(one) = asked.find(|one| one.position == *position) else { return };
            // Entries may have been replaced by others.
            if let Some(fingerprint) = one.fingerprint
                && let Some(place) = self.known.get_mut(one.entry, fingerprint, one.labels_len)
                && let Some(at) = self.groups.slots(place.group).iter().position(|one| *one == slot)
            {
                self.ordinals[one.entry as usize * self.groups.width + at] = *series;
            }
        }
    }
}

/// The hash of the id of a series that is new here.
///
/// # Errors
/// The bytes are no labels, or labels that the cluster does not take.
#[cold]
fn hash_of(shards: ShardMap, limits: &LabelLimits, labels: &[u8]) -> Result<u32, LabelError> {
    let labels = Labels::parse(labels)?;
    limits.check(labels.as_bytes())?;
    Ok(shards.hash_of(labels.as_bytes()))
}
