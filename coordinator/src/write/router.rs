//! Finds the cores that store a series, and its ordinal on each, on the core that decoded the
//! request. A request is routed once, however many replicas there are.
//!
//! A series is found by the fingerprint of its label bytes, because the bytes of all series exceed
//! every CPU cache (decision 0011). The routers of a node share their [`Routes`]. A *slot* is one
//! core of one replica. Once a slot has reported its ordinal (its own number) for a series, it is
//! sent only that ordinal with each sample. The labels of a new series are validated, and hashed to
//! find its shard.
//!
//! A core's ordinals become invalid when its node restarts, and when it evicts series. Before an
//! eviction it begins its next *round*, on its own node and on the others.
//!
//! Invariant: every ordinal that is sent was reported by its slot for a sample with exactly these
//! label bytes, in the slot's current round.

use crate::cluster::layout::{Layout, Route, Side, Slot};
use crate::routes::{Growth, NONE, REJECTED, RouteTable, Routes, TableId, Tag};
use m3_io::{Drained, Epoch};
use m3_metric::labels::{LabelLimits, is_canonical};
use m3_metric::{
    Extra, Fingerprint, LabelError, Labels, NamespaceId, Sample, Samples, SeriesRef, ShardSet,
    WriteBatch, WriteOutcome,
};
use m3_shard::LearnedSeries;
use m3_shard::table::FETCHED_AT_ONCE;
use std::rc::Rc;
use std::sync::{Arc, Weak};

/// The state of the ordinals that one slot has reported.
#[derive(Clone, Debug, Default)]
struct SlotState {
    round: u64,
    /// The tag of the slot's current round in the table [`Router::tagged`]; `None` until it is
    /// needed.
    tag: Option<Tag>,
    /// Each write that uses ordinals of this slot holds a clone, so that an eviction can wait for
    /// those writes.
    epoch: Epoch,
    /// Earlier epochs that some writes in progress may still hold.
    draining: Vec<Drained>,
}

/// The samples of a batch for one slot.
#[derive(Debug)]
pub(super) struct Share {
    /// They name their series by ordinal if the slot has reported it, and otherwise by labels.
    pub samples: Samples,
    /// The samples that name their series by labels.
    pub unresolved: Vec<Unresolved>,
    /// The slot's round in which the ordinals are valid.
    pub round: u64,
    /// To be held until the slot has stored the samples.
    pub epoch: Epoch,
    /// Whether the slot's node is usable. Otherwise the share stays empty.
    is_usable: bool,
    tag: Tag,
}

/// A sample for whose series the slot will report an ordinal.
#[derive(Clone, Copy, Debug)]
pub(super) struct Unresolved {
    /// The position of the sample in its share.
    position: u32,
    /// The entry of the series; [`NONE`] if it has none.
    entry: u32,
    /// The generation of the table with that entry.
    generation: u64,
    /// Whether no replica has reported an ordinal for the series.
    is_new: bool,
}

impl Share {
    /// The samples of new series: those for which no replica has reported its own number (ordinal)
    /// yet.
    pub(super) fn new_samples(&self) -> impl Iterator<Item = &Sample> {
        let new = self.unresolved.iter().filter(|one| one.is_new);
        new.map(|one| &self.samples.as_slice()[one.position as usize])
    }

    /// Removes the samples of new series for which `is_rejected` returns true, and returns their
    /// records.
    pub(super) fn reject(
        &mut self,
        mut is_rejected: impl FnMut(&Sample, Option<&Extra>) -> bool,
    ) -> Vec<Unresolved> {
        let samples = std::mem::take(&mut self.samples);
        let mut unresolved = std::mem::take(&mut self.unresolved).into_iter().peekable();
        let mut rejected = Vec::new();
        for (position, (sample, extra)) in (0..).zip(samples.iter()) {
            if let Some(one) = unresolved.next_if(|one| one.position == position) {
                if one.is_new && is_rejected(&sample, extra) {
                    rejected.push(one);
                    continue;
                }
                self.unresolved.push(Unresolved { position: self.samples.len() as u32, ..one });
            }
            self.samples.push_with(sample, extra);
        }
        debug_assert!(
            unresolved.peek().is_none(),
            "unresolved samples are in the order of the share"
        );

        rejected
    }

    /// Fills this share, the samples for one core, with the whole batch. The core must be replica
    /// number `at` of every series. Each series is named by the core's own number for it (its
    /// ordinal); `None` if one is unknown.
    #[inline(never)]
    fn take_known(&mut self, table: &RouteTable, batch: &WriteBatch, at: usize) -> Option<()> {
        assert_eq!(batch.fingerprints.len(), batch.samples.len());
        let tag = self.tag;
        self.samples = batch.samples.clone();

        let mut entry = NONE;
        for (sample, key) in self.samples.as_mut_slice().iter_mut().zip(&batch.fingerprints) {
            entry = table.follow(entry, key.with_len(sample.series.labels_len()))?;
            let ordinal = table.ordinal(entry, at, tag);
            if ordinal >= REJECTED {
                return None;
            }
            sample.series = SeriesRef::ordinal(ordinal);
        }
        Some(())
    }

    /// Whether two samples have the same series and time, and may have different values. With
    /// `has_deltas`, equal values conflict too, since they must be added up.
    pub(super) fn has_conflicts(&self, has_deltas: bool) -> bool {
        let samples = self.samples.as_slice();
        // Fast path: most requests are sorted by time, and within each time by the core's number
        // for the series.
        let place =
            |sample: &Sample| (sample.timestamp, sample.series.to_ordinal().unwrap_or(NONE));
        if samples.is_sorted_by(|a, b| place(a) < place(b)) {
            return false;
        }

        let ignores_values = has_deltas || self.samples.histogram_count() > 0;
        let key = |sample: &Sample| (sample.series.to_ordinal(), sample.timestamp);
        let has_conflicts = |samples: &[Sample]| {
            // Fast path: clients send their series in the order in which the core first saw and
            // numbered them.
            if samples.is_sorted_by(|a, b| key(a) < key(b)) {
                return false;
            }
            let mut sorted = samples.to_vec();
            sorted.sort_by_key(key);
            let mut pairs = sorted.array_windows();
            pairs.any(|[a, b]| key(a) == key(b) && (ignores_values || a.value_bits != b.value_bits))
        };

        // A bulk load often has all series at one time, then all at the next. Check each time
        // separately.
        if samples.first().map(|one| one.timestamp) < samples.last().map(|one| one.timestamp)
            && samples.is_sorted_by_key(|sample| sample.timestamp)
        {
            return samples.chunk_by(|a, b| a.timestamp == b.timestamp).any(has_conflicts);
        }
        has_conflicts(samples)
    }

    /// Whether these samples point to labels or native histograms in the batch's buffer.
    pub(super) fn needs_buffer(&self) -> bool {
        !self.unresolved.is_empty() || self.samples.histogram_count() > 0
    }
}

/// The samples of a batch by slot.
#[derive(Debug)]
pub(super) struct Split {
    pub layout: Rc<Layout>,
    /// For each node of the layout, whether it was usable when the batch was split.
    pub usable: Vec<bool>,
    /// The samples for each slot of the layout.
    pub shares: Vec<Share>,
    /// The hash of one series for each set of replicas that the batch writes to, for counting
    /// quorums. A standalone node needs none, so the list may be empty there.
    pub hashes: Vec<u32>,
    /// The number of samples to store.
    pub accepted: u64,
    /// The number of native histograms among them.
    pub histograms: u64,
    /// The samples whose labels are malformed or over the limits.
    pub rejected: WriteOutcome,
}

impl Split {
    /// At least one shard for each set of replicas that the batch touches.
    pub(super) fn touched_shards(&self) -> ShardSet {
        let mut touched = ShardSet::new(self.layout.topology.shard_count());
        for hash in &self.hashes {
            touched.insert(self.layout.shard_of(*hash));
        }
        touched
    }

    /// Call this after [`Share::reject`] has removed all samples for some core. `hashes` has one
    /// series hash for each set of replicas whose quorum the write waits for. This removes the sets
    /// that include such a core, since nothing is written to them any more.
    pub(super) fn drop_untouched_groups(&mut self) {
        let is_emptied = |slot: u16| {
            let share = self.shares.get(usize::from(slot));
            share.is_some_and(|share| share.is_usable && share.samples.is_empty())
        };
        self.hashes.retain(|hash| !self.layout.route(*hash).slots().any(is_emptied));
    }

    pub(super) fn needs_buffer(&self) -> bool {
        self.shares.iter().any(Share::needs_buffer)
    }
}

/// A split while samples are added to it.
struct Splitter<'a> {
    split: Split,
    layout: &'a Layout,
    /// A bit for each group of slots that has samples.
    touched: Vec<u64>,
}

impl<'a> Splitter<'a> {
    fn new(split: Split, layout: &'a Layout) -> Self {
        Self { split, layout, touched: vec![0; layout.group_count().div_ceil(64)] }
    }

    /// The cores, one on each replica, that store the series with this `hash`. Also records that
    /// the batch writes to that set of replicas.
    #[inline(always)]
    fn route(&mut self, hash: u32) -> Route<'a> {
        let route = self.layout.route(hash);
        debug_assert!(route.group < self.layout.group_count(), "the layout counts every group");
        let word = &mut self.touched[route.group / 64];
        let bit = 1 << (route.group % 64);
        if *word & bit == 0 {
            *word |= bit;
            self.split.hashes.push(hash);
        }
        route
    }

    /// Whether the series of a route table `entry` is new: no replica has reported its own number
    /// (ordinal) for it.
    #[inline(always)]
    fn is_new(&self, table: &RouteTable, entry: u32, route: Route<'_>) -> bool {
        route.slots().enumerate().all(|(at, slot)| {
            let share = self.split.shares.get(usize::from(slot));
            share.is_none_or(|share| table.ordinal(entry, at, share.tag) >= REJECTED)
        })
    }

    /// Adds a sample to the samples for each usable replica of its series. A replica gets only its
    /// own number for the series (the ordinal) if it has reported one. Otherwise it gets the
    /// labels, and `labeled` is recorded for it. Returns `None` if that is needed but `labeled` is
    /// `None`.
    #[inline(always)]
    fn distribute(
        &mut self,
        table: &RouteTable,
        (entry, route): (u32, Route<'_>),
        (sample, extra): (Sample, Option<&Extra>),
        labeled: Option<Unresolved>,
    ) -> Option<()> {
        for (at, slot) in route.slots().enumerate() {
            let share = self.split.shares.get_mut(usize::from(slot));
            let Some(share) = share.filter(|share| share.is_usable) else { continue };
            let ordinal = table.ordinal(entry, at, share.tag);
            let series = if ordinal < REJECTED {
                SeriesRef::ordinal(ordinal)
            } else {
                let position = share.samples.len() as u32;
                share.unresolved.push(Unresolved { position, ..labeled? });
                sample.series
            };
            share.samples.push_with(Sample { series, ..sample }, extra);
        }
        Some(())
    }

    /// Distributes a batch among the replicas' cores, looking each series up by the hash of its
    /// labels. `None` if a series is unknown, so that its labels are needed.
    #[inline(never)]
    fn distribute_known(&mut self, table: &RouteTable, batch: &WriteBatch) -> Option<()> {
        let mut entry = NONE;
        for ((sample, extra), fingerprint) in batch.samples.iter().zip(&batch.fingerprints) {
            entry = table.follow(entry, fingerprint.with_len(sample.series.labels_len()))?;
            let route = self.route(table.hash(entry));
            self.distribute(table, (entry, route), (sample, extra), None)?;
        }
        Some(())
    }

    /// Like [`Self::distribute_known`], for a placement in which the same cores store all series.
    /// Each of those cores gets the whole batch.
    fn copy_known(&mut self, table: &RouteTable, batch: &WriteBatch) -> Option<()> {
        let Some((sample, key)) = batch.samples.as_slice().iter().zip(&batch.fingerprints).next()
        else {
            return Some(());
        };
        let entry = table.follow(NONE, key.with_len(sample.series.labels_len()))?;

        for (at, slot) in self.route(table.hash(entry)).slots().enumerate() {
            let share = self.split.shares.get_mut(usize::from(slot));
            if let Some(share) = share.filter(|share| share.is_usable) {
                share.take_known(table, batch, at)?;
            }
        }
        Some(())
    }

    /// Like [`Self::distribute_known`], for a standalone node. With one replica and no quorum, it
    /// takes half the work.
    #[inline(never)]
    fn distribute_known_locally(&mut self, table: &RouteTable, batch: &WriteBatch) -> Option<()> {
        let shares = self.split.shares.as_mut_slice();
        if let [share] = shares {
            return share.take_known(table, batch, 0);
        }

        // The table has each series' number together with a tag that identifies its core. Finding
        // the core by that tag is faster than computing it from the series' hash.
        let mut slots_by_tag = [0; Tag::BUCKETS];
        for (slot, share) in (0_u16..).zip(shares.iter()) {
            slots_by_tag[share.tag.bucket()] = slot;
        }

        let mut entry = NONE;
        for ((sample, extra), fingerprint) in batch.samples.iter().zip(&batch.fingerprints) {
            entry = table.follow(entry, fingerprint.with_len(sample.series.labels_len()))?;
            let (tag, ordinal) = table.first_ordinal(entry);
            let mut share = &mut shares[usize::from(slots_by_tag[tag.bucket()])];
            if share.tag != tag {
                share = shares.iter_mut().find(|share| share.tag == tag)?;
            }
            if ordinal >= REJECTED {
                return None;
            }

            let series = SeriesRef::ordinal(ordinal);
            share.samples.push_with(Sample { series, ..sample }, extra);
        }

        Some(())
    }
}

/// Routes one core's writes to one namespace and side.
pub(super) struct Router {
    namespace: NamespaceId,
    layout: Rc<Layout>,
    limits: LabelLimits,
    routes: Arc<Routes>,
    slots: Vec<SlotState>,
    /// The table that the tags of the slots are from.
    tagged: Weak<RouteTable>,
    /// The epochs of slots that have left the layout, while writes in progress may still hold them.
    draining: Vec<Drained>,
}

impl Router {
    /// A router that rejects new series whose labels exceed `limits`.
    pub(super) fn new(
        namespace: NamespaceId,
        layout: Rc<Layout>,
        limits: LabelLimits,
        routes: Arc<Routes>,
    ) -> Self {
        // Create each state separately: clones would share one `epoch`, which tracks a core's
        // writes in progress.
        let slots = layout.slots.iter().map(|_| SlotState::default()).collect();
        Self { namespace, layout, limits, routes, slots, tagged: Weak::new(), draining: Vec::new() }
    }

    pub(super) const fn layout(&self) -> &Rc<Layout> {
        &self.layout
    }

    /// Switches to the nodes and cores of another placement. For the cores that are in both, the
    /// cached series numbers (ordinals) stay valid.
    pub(super) fn adopt(&mut self, layout: &Rc<Layout>) {
        if Rc::ptr_eq(&self.layout, layout) {
            return;
        }
        let before = std::mem::replace(&mut self.layout, Rc::clone(layout));
        let mut states: Vec<_> = self.slots.drain(..).map(Some).collect();
        let state_before = |slot: &Slot| {
            let member = &layout.members[usize::from(slot.node)];
            let slot = before.slot(&member.id, slot.core)?;
            states[usize::from(slot)].take_if(|_| before.members.contains(member))
        };
        self.slots = layout.slots.iter().map(state_before).map(Option::unwrap_or_default).collect();

        for mut state in states.into_iter().flatten() {
            self.draining.append(&mut state.draining);
            self.draining.push(state.epoch.end());
        }
    }

    /// Forgets the ordinals of `slot`, one core of one replica: its own numbers for its series,
    /// which an eviction invalidates. For a peer's core, `round` is its new count of evictions;
    /// local cores have theirs in [`Routes::round`]. `slot` is `None` if the core is not in the
    /// placement.
    ///
    /// Once all returned futures have resolved, no write in progress uses earlier ordinals. That
    /// includes writes from before an earlier call, and writes to slots that have left the layout.
    pub(super) fn forget(&mut self, slot: Option<u16>, round: Option<u64>) -> Vec<Drained> {
        self.draining.retain(|epoch| !epoch.is_over());
        let Some(slot) = slot else { return self.draining.clone() };
        let state = &mut self.slots[usize::from(slot)];
        state.round = round.unwrap_or(state.round);
        state.tag = None;
        state.draining.push(state.epoch.end());
        state.draining.retain(|epoch| !epoch.is_over());
        [&self.draining[..], &state.draining].concat()
    }

    fn table_id(&self) -> TableId {
        TableId {
            namespace: self.namespace,
            is_tier: self.layout.side == Side::Tier,
            is_single_core: self.layout.is_single_core(),
        }
    }

    /// The job of copying the route table into a larger one, if that is due. The caller must run
    /// it.
    pub(super) fn due_growth(&self) -> Option<Growth> {
        self.routes.due_growth(self.table_id(), self.layout.width)
    }

    /// The current table.
    pub(super) fn table(&mut self) -> Arc<RouteTable> {
        let table = self.routes.table(self.table_id(), self.layout.width);
        // Each replica's core has its own table entry, whose number is its tag. Look the tags up
        // again for every new table, even a copy. A copy may have lost such an entry, and other
        // cores then add it under another number.
        if !std::ptr::eq(self.tagged.as_ptr(), &*table) {
            self.tagged = Arc::downgrade(&table);
            self.slots.iter_mut().for_each(|state| state.tag = None);
        }
        table
    }

    /// Adds an entry after `previous`. If the table is full, it is replaced by a larger copy first.
    /// `None` if that is not possible now, as while another core is copying it.
    fn add(
        &self,
        table: &mut Arc<RouteTable>,
        previous: u32,
        key: Fingerprint,
        hash: u32,
    ) -> Option<u32> {
        table.add(previous, key, hash).or_else(|| {
            *table = self.routes.grow(self.table_id(), table, self.layout.width)?;
            table.add(previous, key, hash)
        })
    }

    /// Finds or adds the table entry that stands for one core of a replica (`slot`) between two of
    /// its evictions (`round`). It is stored like a series, and its number becomes the tag that
    /// marks the series numbers which that core reports in that time.
    fn round_entry(&self, table: &mut Arc<RouteTable>, slot: usize, round: u64) -> Option<u32> {
        let Slot { node, core } = self.layout.slots[slot];
        let member = &self.layout.members[usize::from(node)];
        let numbers = [member.incarnation, core.0.into(), round].map(u64::to_le_bytes);
        let name = [numbers.as_flattened(), member.id.as_bytes()].concat();

        // An impossibly large length, so that the key cannot equal that of a real series.
        let len = !(name.len() as u32);
        let key = self.routes.key.fingerprint(&name)?.with_len(len);
        table.follow(NONE, key).or_else(|| self.add(table, NONE, key, 0))
    }

    /// The tag that identifies one core of a replica (`slot`) until it next evicts series. All
    /// cores of this node agree on the tag, since it is the number of an entry in their shared
    /// table.
    fn tag(&mut self, table: &mut Arc<RouteTable>, slot: usize) -> Tag {
        if self.slots[slot].tag.is_none() {
            let Slot { node, core } = self.layout.slots[slot];
            if self.layout.members[usize::from(node)].is_local {
                self.slots[slot].round = self.routes.round(self.namespace, core);
            } else {
                self.share_round(table, slot);
            }
            let entry = self.round_entry(table, slot, self.slots[slot].round);
            self.slots[slot].tag = entry.map(Tag::of_entry);
        }
        self.slots[slot].tag.unwrap_or(Tag::UNKNOWN)
    }

    /// Tells the other local cores how often a peer's core (`slot`) has evicted series (its round),
    /// or takes their value if this core knows none. They share it through the route table, in a
    /// special entry for that slot, in the cell that normally holds a series number. An outdated
    /// round is harmless: the peer then rejects the write.
    fn share_round(&mut self, table: &mut Arc<RouteTable>, slot: usize) {
        let Some(entry) = self.round_entry(table, slot, 0) else { return };
        let tag = Tag::of_entry(entry);
        let shared = Some(table.ordinal(entry, 0, tag)).filter(|round| *round != NONE).unwrap_or(0);
        let state = &mut self.slots[slot];
        if state.round == 0 {
            state.round = shared.into();
        } else if (u64::from(shared) + 1..REJECTED.into()).contains(&state.round) {
            table.set_ordinal(entry, (0, tag), Some(state.round as u32), |_| false);
        }
    }

    /// Starts splitting a batch of `count` samples: allocates an empty list of samples (a share)
    /// for each core of each replica.
    fn begin(&mut self, table: &mut Arc<RouteTable>, count: usize, usable: Vec<bool>) -> Split {
        let layout = Rc::clone(&self.layout);
        let of_node = count * layout.width / layout.members.len().max(1);

        let share = |(number, slot): (usize, &Slot)| {
            let node = usize::from(slot.node);
            let mean = of_node / usize::from(layout.members[node].cores);
            // A core's number of samples is rarely further from the mean than four times the mean's
            // square root.
            let room = if usable[node] { count.min(mean + 4 * mean.isqrt() + 1) } else { 0 };

            // Get the tag first, since that may update `round`, the core's count of evictions.
            let tag = self.tag(table, number);
            Share {
                samples: Samples::with_capacity(room),
                unresolved: Vec::new(),
                round: self.slots[number].round,
                epoch: self.slots[number].epoch.clone(),
                is_usable: usable[node],
                tag,
            }
        };

        Split {
            shares: layout.slots.iter().enumerate().map(share).collect(),
            layout,
            usable,
            hashes: Vec::new(),
            accepted: 0,
            histograms: 0,
            rejected: WriteOutcome::default(),
        }
    }

    /// Splits among the replicas' cores a batch that has only hashes of its series' labels. `None`
    /// if a usable replica has not reported its own number (ordinal) for one of the series, and so
    /// needs the labels.
    #[inline(never)]
    pub(super) fn split_known(&mut self, batch: &WriteBatch, usable: Vec<bool>) -> Option<Split> {
        debug_assert_eq!(
            batch.fingerprints.len(),
            batch.samples.len(),
            "every sample of a batch without labels has a fingerprint"
        );
        let mut table = self.table();
        let split = self.begin(&mut table, batch.samples.len(), usable);
        let mut splitter = Splitter::new(split, &self.layout);

        if self.layout.is_standalone {
            splitter.distribute_known_locally(&table, batch)?;
            debug_assert_eq!(
                splitter.split.shares.iter().map(|share| share.samples.len()).sum::<usize>(),
                batch.samples.len(),
                "a standalone node gives each sample to one core"
            );
        } else if self.layout.group_count() == 1 {
            splitter.copy_known(&table, batch)?;
        } else {
            splitter.distribute_known(&table, batch)?;
        }

        let accepted = batch.samples.len() as u64;
        Some(Split {
            accepted,
            histograms: batch.samples.histogram_count() as u64,
            ..splitter.split
        })
    }

    /// Splits among the replicas' cores a batch that has its series' labels. Each core gets its
    /// samples in their original order.
    pub(super) fn split(&mut self, batch: &WriteBatch, usable: Vec<bool>) -> Split {
        let mut table = self.table();
        let split = self.begin(&mut table, batch.samples.len(), usable);
        let mut splitter = Splitter::new(split, &self.layout);

        let mut previous = NONE;
        let mut keys = [None; FETCHED_AT_ONCE];
        let mut has_added = true;
        for (at, (sample, extra)) in batch.samples.iter().enumerate() {
            if at.is_multiple_of(FETCHED_AT_ONCE) {
                self.compute_keys(batch, at, &mut keys);
                // Prefetch only if the last keys included a new series, since new series come in
                // runs.
                if std::mem::take(&mut has_added) {
                    table.fetch(keys.iter().copied().flatten());
                }
            }

            let key = keys[at % FETCHED_AT_ONCE];
            let (entry, hash) = match key.and_then(|key| table.follow(previous, key)) {
                Some(entry) => (entry, table.hash(entry)),
                None => match self.hash_new(batch.labels_of(&sample)) {
                    Ok(hash) => {
                        has_added = true;
                        let entry = key.and_then(|key| self.add(&mut table, previous, key, hash));
                        (entry.unwrap_or(NONE), hash)
                    }
                    Err(why) => {
                        splitter.split.rejected.reject_labels(why.to_string());
                        continue;
                    }
                },
            };
            previous = entry;

            let route = splitter.route(hash);
            let is_new = splitter.is_new(&table, entry, route);
            let labeled = Unresolved { position: 0, entry, generation: table.generation, is_new };
            splitter.distribute(&table, (entry, route), (sample, extra), Some(labeled));
            splitter.split.accepted += 1;
            splitter.split.histograms += u64::from(extra.is_some_and(|of| of.histogram.is_some()));
        }
        splitter.split
    }

    /// For a batch that has its series' labels: the route table, and the number of each sample's
    /// entry in it. New series are added. A series whose labels are invalid, or too long to be
    /// hashed as a key, gets [`NONE`].
    pub(super) fn entries_of(&mut self, batch: &WriteBatch) -> (Arc<RouteTable>, Vec<u32>) {
        let mut table = self.table();
        // Add the entries that identify the replicas' cores before any series, so that they get low
        // numbers (see `Tag::bucket`).
        (0..self.slots.len()).for_each(|slot| _ = self.tag(&mut table, slot));

        let mut entries = Vec::with_capacity(batch.samples.len());
        let mut keys = [None; FETCHED_AT_ONCE];
        for (at, sample) in batch.samples.as_slice().iter().enumerate() {
            if at.is_multiple_of(FETCHED_AT_ONCE) {
                self.compute_keys(batch, at, &mut keys);
            }

            let previous = entries.last().copied().unwrap_or(NONE);
            let entry = keys[at % FETCHED_AT_ONCE].and_then(|key| {
                table.follow(previous, key).or_else(|| {
                    let hash = self.hash_new(batch.labels_of(sample)).ok()?;
                    self.add(&mut table, previous, key, hash)
                })
            });
            entries.push(entry.unwrap_or(NONE));
        }
        (table, entries)
    }

    /// Fills `keys` with the fingerprints (hashes of the labels) of the samples from index `first`
    /// on. On entry, `keys` has those of the preceding samples. Labels that are too long for a
    /// fingerprint get `None`.
    #[inline(always)]
    fn compute_keys(
        &self,
        batch: &WriteBatch,
        first: usize,
        keys: &mut [Option<Fingerprint>; FETCHED_AT_ONCE],
    ) {
        let samples = batch.samples.as_slice();
        // A decoder that adds labels to all series supplies the fingerprints by which it will look
        // them up next time. They are unusable if rejected samples were removed from the batch.
        let has_fingerprints = batch.fingerprints.len() == samples.len();
        let mut last = keys[FETCHED_AT_ONCE - 1];

        for (key, at) in keys.iter_mut().zip(first..samples.len()) {
            let series = samples[at].series;
            // Imports and backlogs have many samples of one series in a row.
            let is_repeated = at > 0 && samples[at - 1].series == series;
            if has_fingerprints {
                last = Some(batch.fingerprints[at]);
            } else if !is_repeated {
                let fingerprint = self.routes.key.fingerprint(batch.labels_of(&samples[at]));
                last = fingerprint.map(|fingerprint| fingerprint.with_len(series.labels_len()));
            }
            *key = last;
        }
    }

    /// The hash of the id of a new series. Labels are validated here, so that all replicas have a
    /// series or none has.
    #[cold]
    fn hash_new(&self, labels: &[u8]) -> Result<u32, LabelError> {
        // A node with a single core needs no hash, and its store validates the labels anyway.
        if self.layout.is_single_core() {
            return Ok(0);
        }
        let parsed = (!is_canonical(labels)).then(|| Labels::parse(labels)).transpose()?;
        let canonical = parsed.as_ref().map_or(labels, Labels::as_bytes);
        self.limits.check(canonical)?;
        Ok(self.layout.hash_of(canonical))
    }

    /// Caches the ordinals (its own numbers for series) that one core of a replica, `slot`, has
    /// reported for a write. `round` is that core's count of evictions. The ordinals are ignored if
    /// the core has evicted series again, the placement has changed, or the table was cleared since
    /// the write was routed.
    pub(super) fn learn(
        &mut self,
        layout: &Rc<Layout>,
        (slot, round): (u16, u64),
        unresolved: &[Unresolved],
        learned: &[LearnedSeries],
    ) {
        if !Rc::ptr_eq(&self.layout, layout) || round < self.slots[usize::from(slot)].round {
            return;
        }
        if round > self.slots[usize::from(slot)].round {
            // That core has evicted series since, and its request to forget its old series numbers
            // did not reach this core.
            drop(self.forget(Some(slot), Some(round)));
        }
        let mut table = self.table();
        let tag = self.tag(&mut table, usize::from(slot));
        // Looking the tag up may have shown that the core has evicted series again.
        if tag == Tag::UNKNOWN || round < self.slots[usize::from(slot)].round {
            return;
        }

        debug_assert!(
            unresolved.is_sorted_by(|a, b| a.position < b.position),
            "unresolved samples are in the order of the share"
        );
        // `unresolved` and `learned` are both in the order of the samples.
        let mut learned = learned.iter().peekable();
        let mut last = None;
        for &Unresolved { position, entry, generation, .. } in unresolved {
            let reported = learned.next_if(|one| one.position == position).map(|one| one.series);
            let is_repeated = last.replace((entry, reported)) == Some((entry, reported));
            if is_repeated || entry == NONE || generation != table.generation {
                continue;
            }
            let route = layout.route(table.hash(entry));
            let in_use = |tag: Tag| {
                let mut states = route.slots().filter_map(|slot| self.slots.get(usize::from(slot)));
                states.any(|state| state.tag == Some(tag))
            };
            if let Some(at) = route.slots().position(|one| one == slot) {
                table.set_ordinal(entry, (at, tag), reported, in_use);
            }
        }
    }
}

#[cfg(test)]
mod tests;
