//! The steps of a shard move that nodes take by themselves: freeze, finish and thaw. Pure.
//!
//! | step | the joining replica | the leaving one |
//! |---|---|---|
//! | copy | INITIALIZING with a source | LEAVING, and serves |
//! | frozen | also has the epoch of the freeze as its cutover | LEAVING, and does not serve |
//! | finished | AVAILABLE | gone |
//!
//! If the move adds a replica, its source stays AVAILABLE. Each step returns whether it changed
//! anything, and then begins a new epoch.
//!
//! Invariant: a replica that begins to serve has that epoch as its cutover.

use super::{Placement, Shard, ShardState};

impl Shard {
    /// Whether the instance copies the shard from others.
    #[must_use]
    pub fn is_joining(&self) -> bool {
        self.state == ShardState::Initializing && !self.source.is_empty()
    }

    /// The epoch of the freeze, if this is the joining replica of a frozen shard.
    #[must_use]
    pub fn frozen_at(&self) -> Option<i64> {
        (self.is_joining() && self.cutover_ns != 0).then_some(self.cutover_ns)
    }
}

impl Placement {
    /// Begins the next epoch, and returns it. It follows the clock, so that it also grows over a
    /// placement that is deleted and created again.
    pub fn next_epoch(&mut self, now_ns: i64) -> i64 {
        self.cutover_ns = self.epoch_after(now_ns);
        self.cutover_ns
    }

    fn epoch_after(&self, now_ns: i64) -> i64 {
        now_ns.max(self.cutover_ns.saturating_add(1)).max(1)
    }

    /// Freezes those of `shards` that the instance `id` copies.
    pub fn freeze(&mut self, id: &str, shards: &[u32], now_ns: i64) -> bool {
        let epoch = self.epoch_after(now_ns);
        let own = self.instances.get_mut(id).into_iter().flat_map(|one| &mut one.shards);
        for shard in own.filter(|shard| shard.is_joining() && shard.frozen_at().is_none()) {
            if shards.contains(&shard.id) {
                shard.cutover_ns = epoch;
                self.cutover_ns = epoch;
            }
        }
        self.cutover_ns == epoch
    }

    /// Makes the instance `id` an owner of shards, each given with the epoch of its freeze. A shard
    /// that has another freeze or none stays as it is. An instance goes with its last shard.
    /// In a mirrored placement the next replica of the shard begins to move to the same set.
    pub fn finish(&mut self, id: &str, shards: &[(u32, i64)], now_ns: i64) -> bool {
        let epoch = self.epoch_after(now_ns);
        let mut sources = Vec::new();
        for shard in self.instances.get_mut(id).into_iter().flat_map(|one| &mut one.shards) {
            if shard.frozen_at().is_some_and(|at| shards.contains(&(shard.id, at))) {
                shard.state = ShardState::Available;
                shard.cutover_ns = epoch;
                sources.push((std::mem::take(&mut shard.source), shard.id));
                self.cutover_ns = epoch;
            }
        }

        let finished: Vec<u32> = sources.iter().map(|(_, shard)| *shard).collect();
        for (source, shard) in sources {
            let Some(instance) = self.instances.get_mut(&source) else { continue };
            let has_left = |one: &mut Shard| one.id == shard && one.state == ShardState::Leaving;
            if instance.shards.extract_if(.., has_left).count() > 0 && instance.shards.is_empty() {
                self.instances.remove(&source);
            }
        }

        if self.is_mirrored && !finished.is_empty() {
            self.continue_moves(id, &finished);
        }
        self.cutover_ns == epoch
    }

    /// Takes back the freeze of the epoch `frozen_at`, so that the leaving replicas serve again.
    pub fn thaw(&mut self, frozen_at: i64, now_ns: i64) -> bool {
        let epoch = self.epoch_after(now_ns);
        let mut thawed = Vec::new();
        for shard in self.instances.values_mut().flat_map(|one| &mut one.shards) {
            if shard.frozen_at() == Some(frozen_at) {
                shard.cutover_ns = 0;
                self.cutover_ns = epoch;
                thawed.push(shard.id);
            }
        }

        for shard in self.instances.values_mut().flat_map(|one| &mut one.shards) {
            if shard.state == ShardState::Leaving && thawed.contains(&shard.id) {
                shard.cutover_ns = epoch;
            }
        }
        !thawed.is_empty()
    }
}
