//! Frees the shards that the node gave away. Runs on core 0.
//!
//! A [`ShardRecord`] follows the placement and says which shards are due. The task that also copies
//! shards to the node frees them, so a shard is never freed and copied at the same time.

use super::control_plane::{ControlError, ControlPlane};
use super::core::Core;
use m3_cluster::topology::Topology;
use m3_dbnode::given_away::{Role, ShardRecord};
use m3_dbnode::storage::{lacking_bytes, until};
use m3_io::time::{self, Monotonic};
use m3_io::{file, race};
use m3_metric::ShardSet;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

/// The key of the [`ShardRecord`] in the node's own store (`shard/FORMAT.md`).
const RECORD_KEY: &str = "_m3ring/shards";
/// The delay before a failed step is repeated.
const RETRY_AFTER: Duration = Duration::from_secs(10);
/// How often core 0 checks whether this process is the instance that has its id.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// After so many failed checks in a row, another process may be that instance.
const CHECKS_UNTIL_DISTRUST: u32 = 5;

/// What core 0 knows of the data of each shard.
pub(super) struct Freeing {
    core: Rc<Core>,
    control_plane: Rc<ControlPlane>,
    /// Whether the node had samples at its start.
    had_data: bool,
    /// `None` until the first placement.
    record: RefCell<Option<ShardRecord>>,
    /// The record as the KV has it.
    saved: RefCell<Vec<u8>>,
    retry_at: Cell<Monotonic>,
}

impl Freeing {
    /// Call this after all cores have replayed their logs.
    pub(super) fn new(core: Rc<Core>, control_plane: Rc<ControlPlane>) -> Self {
        let had_data = core.node.store().namespaces().any(|store| !store.extent().is_empty());
        Self {
            core,
            control_plane,
            had_data,
            record: RefCell::default(),
            saved: RefCell::default(),
            retry_at: Cell::new(time::now()),
        }
    }

    /// How many shards have moved to other nodes and are not freed yet.
    pub(super) fn waiting(&self) -> u32 {
        self.record.borrow().as_ref().map_or(0, ShardRecord::waiting)
    }

    /// Makes the record one of a placement with `count` shards.
    async fn load(&self, count: u32, has_moves: bool) -> Result<(), ControlError> {
        if self.record.borrow().is_none() {
            let stored = self.control_plane.own_store().get(RECORD_KEY).await?;
            let record = match stored.map(|stored| stored.value) {
                Some(bytes) => ShardRecord::decode(&bytes),
                None if self.had_data && has_moves => Some(ShardRecord::before_moves(count)),
                None => Some(ShardRecord::new(count, self.had_data)),
            };
            self.record.borrow_mut().get_or_insert(record.unwrap_or(ShardRecord::new(count, true)));
        }

        // With another number of shards, the series of each former shard may be in any new one.
        if self.with(|record| record.shard_count()) != count {
            self.record.replace(Some(ShardRecord::new(count, true)));
        }
        Ok(())
    }

    fn with<T>(&self, work: impl FnOnce(&mut ShardRecord) -> T) -> T {
        work(self.record.borrow_mut().as_mut().expect("the record is loaded"))
    }

    async fn save(&self) -> Result<(), ControlError> {
        let document = self.with(|record| record.encode());
        if *self.saved.borrow() != document {
            // After an error the KV may have either document.
            self.saved.take();
            self.control_plane.own_store().set(RECORD_KEY, document.clone()).await?;
            self.saved.replace(document);
        }
        Ok(())
    }

    /// Follows `topology`, and frees the shards that the node gave away long enough ago. The caller
    /// knows that this process is the instance that has its id, or that there is none.
    pub(super) async fn free_shards(&self, topology: &Topology) {
        let count = topology.shard_count();
        let epoch = topology.epoch();
        if let Err(error) = self.load(count, epoch > 0).await {
            return tracing::warn!(%error, "cannot read which shards the node has");
        }

        self.observe_shards(topology);
        if epoch > 0 && self.waiting() > 0 && time::now() >= self.retry_at.get() {
            self.free_due().await;
        }
        if let Err(error) = self.save().await {
            // With an older record, a restart frees the same shards later.
            tracing::debug!(%error, "cannot record which shards the node has");
        }
    }

    fn observe_shards(&self, topology: &Topology) {
        let config = &self.core.shared.settings.config;
        let placed = |shard| {
            let own = topology.replicas(shard).iter().find(|of| *of.instance == *config.host.id);
            let role =
                own.map_or(Role::None, |own| if own.holds() { Role::Holds } else { Role::Copies });
            (role, topology.cutover(shard))
        };

        let before = self.waiting();
        let uptime_ms = self.control_plane.uptime_ms();
        let lost = self.with(|record| record.observe(topology.epoch(), uptime_ms, placed));

        // A tier that is created again needs none of the inputs of the one before.
        if lost > 0 && !config.role.is_aggregator() {
            tracing::warn!(
                shards = lost,
                "the placement no longer gives some shards to this node, but no move has copied \
                 them. Their data stay on this disk, and are served again if the shards return"
            );
        }

        let shards = self.waiting().saturating_sub(before);
        if shards > 0 {
            tracing::info!(
                shards,
                until = until(config.free_after),
                "shards have moved to other nodes; their data stay for blocks.freeAfter"
            );
        }
    }

    async fn free_due(&self) {
        let deleter = &self.core.coordinator.deleter;
        if self.with(|record| record.has_dropped()) && deleter.is_cleaned_up().await {
            self.with(ShardRecord::set_cleaned_up);
        }

        let space = file::disk_space(&self.core.node.log().options().dir).await;
        let is_disk_short = space.is_ok_and(|space| lacking_bytes(space) > 0);
        let uptime_ms = self.control_plane.uptime_ms();
        let free_after_ms = self.control_plane.free_after_ms();
        let due = self.with(|record| record.due(uptime_ms, free_after_ms, is_disk_short));
        if due.is_empty() {
            return;
        }

        match deleter.free_shards(due.clone()).await {
            Ok(true) => {
                self.with(|record| record.set_dropped(&due));
                let shards = due.len();
                tracing::info!(shards, is_disk_short, "freeing shards that moved to other nodes");
            }
            Ok(false) => {}
            Err(error) => {
                self.retry_at.set(time::now().plus(RETRY_AFTER));
                tracing::warn!(%error, "cannot free the shards that moved to other nodes yet");
            }
        }
    }

    /// Records that these shards are about to be copied to the node, for the last time if
    /// `are_frozen`. No tombstone hides what it stores from now on.
    pub(super) async fn keep_shards(
        &self,
        shards: &ShardSet,
        are_frozen: bool,
    ) -> Result<(), ControlError> {
        self.load(shards.of(), true).await?;
        self.with(|record| record.keep(shards, are_frozen));
        let aligned = self.core.coordinator.deleter.align_file_numbers().await;
        aligned.map_err(|_| ControlError::Stopping)?;
        self.save().await
    }

    /// Rewrites the block files that have freed shards; never returns.
    pub(super) async fn run_freeing(&self) {
        let rewriting = self.core.coordinator.deleter.rewrite_freed_always();
        race(rewriting, self.watch_identity()).await;
    }

    /// If another process acts as this instance, a move copies that one's data. This one must not
    /// free its own when the instance has left the placement. Never returns.
    async fn watch_identity(&self) {
        let id = &self.core.shared.settings.config.host.id;
        let mut failed = 0_u32;

        loop {
            time::tick(CHECK_EVERY).await;
            let Some(topology) = self.control_plane.view().and_then(|view| view.own().cloned())
            else {
                continue;
            };

            let is_proven = self.core.coordinator.cluster().is_some_and(|of| of.owns_address());
            let is_in_doubt = !is_proven && topology.is_holder(id);
            failed = if is_in_doubt { failed.saturating_add(1) } else { 0 };

            let count = topology.shard_count();
            let has_moves = topology.epoch() > 0;
            if failed >= CHECKS_UNTIL_DISTRUST && self.load(count, has_moves).await.is_ok() {
                self.with(ShardRecord::distrust);
                // The next check tries again.
                let _ = self.save().await;
            }
        }
    }
}
