//! Deleted namespaces, and how long hidden data stay on disk.

use super::ControlError;
use super::cluster_store::ClusterStore;
use super::retention_rules::RULES_NUMBER;
use super::{ControlPlane, GRACE_KEY, GRACE_SAVES, NUMBERS_KEY};
use super::{GRACE_SAVED_EVERY_MAX_MS, GRACE_SAVED_EVERY_MIN_MS};
use m3_cluster::Kv;
use m3_dbnode::catalog::{DeletionRecord, NamespaceNumbers};
use m3_dbnode::storage::until;
use m3_io::file;
use m3_io::mesh::Port;
use m3_metric::{NamespaceId, Timestamp};
use m3_shard::block::{self, BlockName};
use m3_shard::volumes;
use m3_state::message::{DeletedNamespace, NodeMessage};
use std::io;

impl ControlPlane {
    pub(in crate::node) fn free_after_ms(&self) -> u64 {
        u64::try_from(self.free_after.as_millis()).unwrap_or(u64::MAX)
    }

    /// Advances the grace periods, for which expired or deleted data stays on disk, to the node's
    /// current total uptime. Returns how many milliseconds of uptime have passed since the last
    /// call.
    pub(in crate::node) fn advance_grace_periods(&self) -> u64 {
        let passed_ms = self.exact_uptime_ms().saturating_sub(self.uptime_ms());
        self.grace_periods.borrow_mut().add_uptime(passed_ms);
        passed_ms
    }

    /// The deleted namespaces whose data are on disk.
    pub(in crate::node) fn deleted(&self) -> Vec<DeletedNamespace> {
        let uptime_ms = self.grace_periods.borrow().uptime_ms();
        let free_after_ms = self.free_after_ms();
        let left_ms =
            |since_ms: u64| free_after_ms.saturating_sub(uptime_ms.saturating_sub(since_ms));
        let numbers = self.numbers.borrow();
        let deleted = numbers.deleted.iter().map(|deleted| DeletedNamespace {
            id: NamespaceId(deleted.number),
            name: deleted.name.clone(),
            left_ms: left_ms(deleted.since_ms),
        });
        deleted.collect()
    }

    /// Whether this node has samples of the namespace `id`. That may be a deleted namespace.
    pub(in crate::node) fn has_samples(&self, id: NamespaceId) -> bool {
        self.extents.borrow().get(&id).is_some_and(|extent| !extent.is_empty())
    }

    /// Records that a namespace's data before `limit_ns` has expired, and is hidden from queries.
    /// Returns the time before which data has been hidden for the whole grace period, and so may be
    /// removed from disk. The grace period is `blocks.freeAfter`, but at most `most_ns`.
    pub(in crate::node) fn note_hidden_before(
        &self,
        namespace: NamespaceId,
        limit_ns: i64,
        most_ns: i64,
    ) -> i64 {
        let free_after_ms = self.free_after_ms().min(most_ns.unsigned_abs() / 1_000_000);
        self.grace_periods.borrow_mut().note(namespace.0, limit_ns, free_after_ms)
    }

    /// Saves to the KV for how long expired data has been hidden from queries, if a save is due.
    /// The data is removed from disk after a grace period. `is_last` forces the save, as at
    /// shutdown.
    pub(in crate::node) async fn save_grace_periods(&self, is_last: bool) {
        let uptime_ms = self.grace_periods.borrow().uptime_ms();
        let every_ms = match self.free_after_ms() {
            // Save even if `blocks.freeAfter` is zero: other timers also depend on the saved
            // uptime.
            0 => GRACE_SAVED_EVERY_MAX_MS,
            ms => (ms / GRACE_SAVES).clamp(GRACE_SAVED_EVERY_MIN_MS, GRACE_SAVED_EVERY_MAX_MS),
        };
        let is_due = is_last || uptime_ms - self.grace_saved_ms.get() >= every_ms;
        if !is_due {
            return;
        }

        self.grace_saved_ms.set(uptime_ms);
        let document = {
            let extents = self.extents.borrow();
            let mut grace_periods = self.grace_periods.borrow_mut();
            grace_periods.keep_namespaces(|number| {
                number == RULES_NUMBER || extents.contains_key(&NamespaceId(number))
            });
            grace_periods.encode()
        };
        if let Err(error) = self.kv.set(GRACE_KEY, document).await {
            tracing::warn!(%error, "after a restart, hidden data stay on disk for longer");
        }
    }

    /// Removes for good, with their data, the namespaces that were deleted more than
    /// `blocks.freeAfter` ago. If disk space `is_short`, also removes the namespace that was
    /// deleted first, before that time is over. Also drops the implicit namespace, which takes the
    /// writes while no unaggregated one exists, once it is empty and no longer written to.
    pub(in crate::node) async fn purge_deleted(
        &self,
        port: &Port<NodeMessage>,
        is_short: bool,
    ) -> Result<(), ControlError> {
        let Some(numbers) = self.without_purged(is_short) else { return Ok(()) };
        if let Some(cluster_store) = &self.cluster_store {
            return self.purge_in_cluster(cluster_store, &numbers).await;
        }

        let _turn = self.turn.acquire(1).await;
        self.follow(port).await?;

        let Some(numbers) = self.without_purged(is_short) else { return Ok(()) };
        if let Err(error) = self.kv.set(NUMBERS_KEY, numbers.encode()).await {
            if !is_short {
                return Err(error.into());
            }

            // The disk is too full to write the KV, so remove the block files first and try again.
            let kept: Vec<_> = numbers.deleted.iter().map(|deleted| deleted.number).collect();
            let before = self.numbers.borrow().deleted.clone();
            let is_gone = |id: NamespaceId| {
                before.iter().any(|deleted| deleted.number == id.0) && !kept.contains(&id.0)
            };
            volumes::remove_deleted(&self.blocks_dir, is_gone).await?;
            self.kv.set(NUMBERS_KEY, numbers.encode()).await?;
        }

        let before = self.numbers.replace(numbers);
        for DeletionRecord { name, number, .. } in &before.deleted {
            if !self.numbers.borrow().deleted.iter().any(|kept| kept.number == *number) {
                let why = if is_short { "the disk is nearly full" } else { "its time is up" };
                tracing::info!(namespace = name, number, why, "a deleted namespace is removed");
            }
        }

        self.is_behind.set(true);
        self.follow(port).await
    }

    /// Permanently removes, for the whole cluster, the deleted namespaces that this node knows but
    /// `kept` no longer lists. Every node frees their data when it sees the change in etcd. Since
    /// that cannot be undone, only a node that stores samples may decide it; on any other node this
    /// does nothing.
    async fn purge_in_cluster(
        &self,
        cluster_store: &ClusterStore,
        kept: &NamespaceNumbers,
    ) -> Result<(), ControlError> {
        let stores_samples = || {
            let topology = self.view().and_then(|view| view.topology.clone());
            cluster_store.is_member()
                && topology.is_some_and(|all| all.is_holder(cluster_store.host_id()))
        };
        if !stores_samples() {
            return Ok(());
        }
        let mut purged: Vec<u32> =
            self.numbers.borrow().deleted.iter().map(|one| one.number).collect();
        purged.retain(|number| kept.deleted.iter().all(|one| one.number != *number));

        cluster_store.catch_up().await?;
        if stores_samples() {
            let forget = |_: &[_], numbers: &mut NamespaceNumbers| {
                numbers.deleted.retain(|one| !purged.contains(&one.number));
            };
            cluster_store.change_numbers(forget).await?;
        }
        Ok(())
    }

    /// The table of namespace ids without the namespaces that are now to be removed for good;
    /// `None` if there are none. If disk space `is_short`, one deleted namespace is removed early.
    fn without_purged(&self, is_short: bool) -> Option<NamespaceNumbers> {
        let mut numbers = self.numbers.borrow().clone();
        let uptime_ms = self.grace_periods.borrow().uptime_ms();
        numbers.forget_deleted(uptime_ms, self.free_after_ms());
        if is_short && !numbers.deleted.is_empty() {
            numbers.deleted.remove(0);
        }

        // The implicit namespace receives the writes until the user creates an unaggregated
        // namespace. After that, a standalone node drops the implicit one if it is empty. A cluster
        // keeps it, since another node may have samples in it.
        let is_standalone = self.cluster_store.is_none();
        let has_other = is_standalone && numbers.kinds.values().any(|kind| !kind.is_aggregated);
        numbers.implicit =
            numbers.implicit.filter(|number| !has_other || self.has_samples(NamespaceId(*number)));
        (numbers != *self.numbers.borrow()).then_some(numbers)
    }

    /// Logs the namespaces that were deleted or restored since `before`, the previous table of
    /// namespace ids.
    pub(super) async fn log_deletions(&self, before: &NamespaceNumbers) {
        let now = self.numbers.borrow().clone();
        let was_there = |number| before.by_name.values().any(|known| *known == number);

        for DeletionRecord { name, number, .. } in
            now.deleted.iter().filter(|d| was_there(d.number))
        {
            let (files, bytes, range) = self.size(NamespaceId(*number)).await.unwrap_or_default();
            let instant = |ns| Timestamp(ns).second().to_string();
            tracing::info!(
                namespace = name,
                number,
                files,
                bytes,
                from = range.map(|[first, _]| instant(first)),
                to = range.map(|[_, last]| instant(last)),
                until = until(self.free_after),
                "a namespace is deleted and hidden. Its data, these block files and what is in \
                 memory, stay for blocks.freeAfter: a namespace that is created under the same name \
                 gets them back"
            );
        }

        for DeletionRecord { name, number, .. } in &before.deleted {
            if now.by_name.get(name) == Some(number) {
                tracing::info!(
                    namespace = name,
                    number,
                    "a deleted namespace is back with its data"
                );
            }
        }

        if self.free_after.is_zero() {
            let is_gone = |name: &&String| !now.by_name.contains_key(*name);
            for name in before.by_name.keys().filter(is_gone) {
                tracing::info!(
                    namespace = name,
                    "a namespace is deleted, and all its data with it"
                );
            }
        }
    }

    /// The number of a namespace's block files, their bytes, and the first and the last instant of
    /// their blocks, if it has any.
    async fn size(&self, namespace: NamespaceId) -> io::Result<(u64, u64, Option<[i64; 2]>)> {
        let dir = block::directory(&self.blocks_dir, namespace);
        let mut files = 0;
        let mut bytes = 0;
        let mut range = None;
        if file::exists(&dir).await? {
            for entry in file::list_dir(&dir).await? {
                let Some(name) = BlockName::parse(&entry.name) else { continue };
                files += 1;
                bytes += entry.len;
                let [first, last] = range.unwrap_or([name.start_ns, name.last_ns]);
                range = Some([name.start_ns.min(first), name.last_ns.max(last)]);
            }
        }
        Ok((files, bytes, range))
    }

    /// The node's uptime at this moment, summed over all its runs.
    pub(super) fn exact_uptime_ms(&self) -> u64 {
        let total = self.node.as_ref().map(|node| node.shared().uptime.total());
        total.map_or_else(|| self.uptime_ms(), |total| total.as_millis() as u64)
    }

    /// The node's uptime over all its runs, as of the last [`Self::advance_grace_periods`].
    pub(in crate::node) fn uptime_ms(&self) -> u64 {
        self.grace_periods.borrow().uptime_ms()
    }
}
