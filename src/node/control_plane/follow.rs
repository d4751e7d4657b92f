//! Core 0 of a cluster node adopts the shared documents: it copies them into its own store and
//! sends the changes to all cores.

use super::ControlError;
use super::cluster_store::{ClusterStore, numbers_of};
use super::membership::Membership;
use super::{ControlPlane, NUMBERS_KEY};
use m3_cluster::admin::{AdminReply, AdminRequest};
use m3_cluster::kv::{Change, Kv};
use m3_cluster::{Error, NamespaceMetadata, Registry, Scope, Service};
use m3_dbnode::catalog::NamespaceNumbers;
use m3_io::mesh::Port;
use m3_io::{Either, race, time};
use m3_state::message::{ADOPTED_WITHIN, NodeMessage, NotAdopted};
use m3_status::{ClusterView, Documents, loss_problem};
use m3_telemetry::ClusterState;
use std::sync::Arc;
use std::time::Duration;

/// The delay before a failed adoption is retried.
const RETRY_AFTER: Duration = Duration::from_secs(1);

impl ControlPlane {
    /// Follows the cluster's documents while the node runs; returns at once on a standalone node.
    pub(in crate::node) async fn follow_cluster(&self, port: &Port<NodeMessage>) {
        let Some(cluster_store) = &self.cluster_store else { return };
        let Some(mut watch) = cluster_store.watch.take() else { return };
        let mut is_behind = true;

        loop {
            if let Either::Left(event) = race(watch.next(), time::sleep(RETRY_AFTER)).await {
                is_behind |= cluster_store.take(event);
            }
            if self.are_inputs_dated_too_early() {
                self.is_behind.set(true);
                is_behind = true;
            }

            is_behind |= cluster_store.is_complete.get() && cluster_store.is_incomplete_in_view();
            if is_behind {
                is_behind = !self.try_adopt(cluster_store, Some(port)).await;
            }
        }
    }

    /// At startup, before other cores serve: adopts what the watch delivers within `patience`.
    pub(super) async fn adopt_at_startup(&self, cluster_store: &ClusterStore, patience: Duration) {
        let until = time::now().plus(patience);
        let Some(mut watch) = cluster_store.watch.take() else { return };
        while let Either::Left(event) = race(watch.next(), time::sleep_until(until)).await {
            if cluster_store.take(event) && self.try_adopt(cluster_store, None).await {
                break;
            }
        }
        cluster_store.watch.replace(Some(watch));
    }

    /// Adopts what the watch has delivered. Returns `false` if that must be retried.
    async fn try_adopt(
        &self,
        cluster_store: &ClusterStore,
        port: Option<&Port<NodeMessage>>,
    ) -> bool {
        match self.adopt(cluster_store, port).await {
            Ok(is_done) => is_done,
            Err(why) => {
                cluster_store.warn(&format!("documents in etcd are not adopted yet: {why}"));
                false
            }
        }
    }

    async fn adopt(
        &self,
        cluster_store: &ClusterStore,
        port: Option<&Port<NodeMessage>>,
    ) -> Result<bool, ControlError> {
        let watched = cluster_store.watched.borrow().clone();
        let id = cluster_store.identity(&self.kv).await?.ok_or(ControlError::NoCluster)?;
        let registry = watched.get(&cluster_store.scope.namespaces_key());
        let registered = Registry::of_stored(registry)?;
        let numbers = numbers_of(watched.get(&cluster_store.numbers_key()))?;
        let Some(numbers) = self.check_numbers(numbers, &registered)? else {
            let uptime_ms = self.grace_periods.borrow().uptime_ms();
            cluster_store.assign_numbers(uptime_ms).await?;
            // The watch will deliver the new numbers.
            return Ok(false);
        };

        let is_copied = self.copy(cluster_store, &watched, &numbers).await?;
        self.is_behind.set(self.is_behind.get() || is_copied);
        match port {
            Some(port) => self.follow(port).await?,
            // At startup, every core gets the catalog later.
            None => {
                self.reload().await?;
                self.is_behind.set(false);
            }
        }

        let _turn = cluster_store.changing.acquire(1).await;
        let before = cluster_store.view.borrow().clone();
        let host = (&cluster_store.scope, cluster_store.host_id());
        let view = ClusterView::new(id, host, &watched, before.as_deref());
        let epochs = |view: &ClusterView| (view.epoch, view.tier_epoch);
        if epochs(&view) != before.as_deref().map_or((0, 0), epochs) {
            // A node that went back to an earlier epoch after a crash would acknowledge writes that
            // a joining replica has been promised it does not.
            cluster_store.store.save().await?;
        }

        let needs_shards = cluster_store.has_shards();
        let is_aggregator = cluster_store.service() == Service::M3aggregator;
        cluster_store.set_view(ClusterView { needs_shards, is_aggregator, ..view }, port).await?;
        if self.configured.set_outside(cluster_store.is_outside()) {
            self.is_behind.set(true);
        }
        if let Some(port) = port {
            self.follow(port).await?;
        }

        cluster_store.adopted.replace(watched);
        cluster_store.has_news.set(true);
        cluster_store.has_adopted.notify_waiters();
        Ok(true)
    }

    /// Validates the cluster's numbers and converts them to this node's, which counts the time
    /// since a deletion by its own uptime. `None` if a namespace lacks its number.
    fn check_numbers(
        &self,
        mut numbers: NamespaceNumbers,
        registered: &[NamespaceMetadata],
    ) -> Result<Option<NamespaceNumbers>, ControlError> {
        let own = self.numbers.borrow();
        let uptime_ms = self.grace_periods.borrow().uptime_ms();
        if numbers.next < own.next {
            return Err(ControlError::OlderNumbers { in_etcd: numbers.next, own: own.next });
        }

        let had = own.by_name.iter().chain(own.deleted.iter().map(|one| (&one.name, &one.number)));
        for (name, number) in had {
            if let Some((other, _)) = numbers.by_name.iter().find(|now| now.1 == number)
                && other != name
            {
                return Err(ControlError::NumberReused {
                    name: name.clone(),
                    other: other.clone(),
                });
            }
        }

        for deleted in &mut numbers.deleted {
            let known = own.deleted.iter().find(|known| known.number == deleted.number);
            deleted.since_ms = known.map_or(uptime_ms, |known| known.since_ms);
        }
        let is_complete = !numbers.clone().reconcile(registered, uptime_ms);
        Ok(is_complete.then_some(numbers))
    }

    /// Copies the settings and numbers into the node's own store. Returns whether any differ.
    async fn copy(
        &self,
        cluster_store: &ClusterStore,
        watched: &Documents,
        numbers: &NamespaceNumbers,
    ) -> Result<bool, Error> {
        let _turn = self.turn.acquire(1).await;
        let theirs = cluster_store.scope.setting_key("");
        let ours = Scope::default().setting_key("");
        let mut known: std::collections::BTreeMap<_, _> =
            self.kv.list(&ours).await?.into_iter().collect();
        let mut changes = Vec::new();
        for (key, value) in watched {
            let Some(name) = key.strip_prefix(&theirs) else { continue };
            let key = format!("{ours}{name}");
            if known.remove(&key).is_none_or(|known| known.value != value.value) {
                changes.push(Change::set(key, value.value.to_vec()));
            }
        }

        changes.extend(known.into_keys().map(Change::delete));
        let numbers = numbers.encode();
        let stored = self.kv.get(NUMBERS_KEY).await?;
        if stored.is_none_or(|stored| *stored.value != *numbers) {
            changes.push(Change::set(NUMBERS_KEY, numbers));
        }
        let is_changed = !changes.is_empty();

        // Save the copy first: a start without etcd would adopt an older one, and undo the changes.
        let saved = cluster_store.store.save().await;
        if is_changed {
            saved?;
            self.kv.txn(Vec::new(), changes).await?;
        }
        Ok(is_changed)
    }

    /// Handles an admin request on the shared documents. The response to a change waits until this
    /// node has adopted it.
    pub(super) async fn admin_in_cluster(
        &self,
        cluster_store: &ClusterStore,
        request: AdminRequest,
    ) -> AdminReply {
        let is_change = !request.route.is_read();
        let reply = self.handle_in_etcd(cluster_store, request).await;
        if !is_change || reply.status >= 300 {
            return reply;
        }

        // A coordinator has nothing to adopt until a storage node has founded the cluster.
        if !cluster_store.has_shards() && matches!(cluster_store.find_identity().await, Ok(None)) {
            return reply;
        }

        let uptime_ms = self.grace_periods.borrow().uptime_ms();
        let numbered = cluster_store.assign_numbers(uptime_ms).await;
        let adopted = match numbered {
            Ok(()) => cluster_store.catch_up().await,
            Err(error) => Err(error.into()),
        };
        adopted.map_or_else(|why| AdminReply::failed(&why.to_string()), |()| reply)
    }

    /// Responds from etcd, provided that it has all changes which this node knows. A request that
    /// writes nothing needs that check too: an outdated placement has no move to cancel.
    async fn handle_in_etcd(
        &self,
        cluster_store: &ClusterStore,
        request: AdminRequest,
    ) -> AdminReply {
        let is_read = request.route.is_read();
        if is_read && cluster_store.is_rolled_back() {
            // The node's copy is authoritative.
            return self.handle(&cluster_store.store, request).await;
        }

        let reply = self.handle(cluster_store.etcd(), request.clone()).await;
        if reply.status >= 500 {
            return reply;
        }
        match cluster_store.etcd().check_history().await {
            Ok(()) => reply,
            Err(Error::RolledBack) if is_read => self.handle(&cluster_store.store, request).await,
            Err(error) => AdminReply { status: 503, ..AdminReply::failed(&error.to_string()) },
        }
    }

    /// The newest revision of etcd whose documents this node has adopted.
    pub(in crate::node) fn revision(&self) -> u64 {
        self.cluster_store.as_ref().map_or(0, ClusterStore::revision)
    }

    /// Waits until the documents of `revision` are adopted.
    pub(in crate::node) async fn catch_up_to(&self, revision: u64) -> Result<(), NotAdopted> {
        let Some(cluster_store) = &self.cluster_store else { return Ok(()) };
        let until = time::now().plus(ADOPTED_WITHIN);
        cluster_store.wait_until(until, || cluster_store.revision() >= revision).await
    }

    /// How many changes the node's copy of etcd includes.
    pub(in crate::node) fn change_count(&self) -> Option<u64> {
        Some(self.cluster_store.as_ref()?.store.change_count())
    }

    /// The node's copy of etcd, for a node that is behind.
    pub(in crate::node) fn export(&self) -> Option<Vec<u8>> {
        self.cluster_store.as_ref()?.store.export().ok()
    }

    /// Takes over the copy of etcd that `node` has sent, if it is newer.
    pub(in crate::node) fn import(&self, copy: &[u8], node: &str) {
        let Some(cluster_store) = &self.cluster_store else { return };
        match cluster_store.store.import(copy) {
            Ok(true) => tracing::info!(node, "took over newer cluster documents from another node"),
            Ok(false) => {}
            Err(error) => {
                cluster_store.warn(&format!("the documents of node {node} are not used: {error}"))
            }
        }
    }

    /// The node's state in its cluster; `None` on a standalone node.
    pub(in crate::node) fn cluster_state(&self, is_full_member: bool) -> Option<ClusterState> {
        let cluster_store = self.cluster_store.as_ref()?;
        let stale_for = cluster_store.stale_since.get().map(|since| time::now().since(since));
        let is_rolled_back = cluster_store.is_rolled_back();
        let revision = cluster_store.revision();
        let has_unrecovered_loss = cluster_store.membership.borrow().has_unrecovered_loss;
        Some(ClusterState {
            is_full_member,
            stale_for,
            is_rolled_back,
            has_unrecovered_loss,
            revision,
        })
    }

    /// `None` on a standalone node, and until a new node has reached etcd.
    pub(in crate::node) fn cluster_id(&self) -> Option<m3_cluster::kv::ClusterId> {
        self.cluster_store.as_ref()?.membership.borrow().cluster
    }

    /// The cluster view for the cores; `None` until the node has one.
    pub(in crate::node) fn view(&self) -> Option<Arc<ClusterView>> {
        self.cluster_store.as_ref()?.view.borrow().clone()
    }
}

impl ClusterStore {
    fn revision(&self) -> u64 {
        self.adopted.borrow().values().map(|value| value.revision).max().unwrap_or_default()
    }

    /// Sends `view` to all cores, with this node's own state in it.
    pub(super) async fn set_view(
        &self,
        view: ClusterView,
        port: Option<&Port<NodeMessage>>,
    ) -> Result<(), ControlError> {
        let has_unrecovered_loss = self.membership.borrow().has_unrecovered_loss;
        let view = ClusterView { has_unrecovered_loss, ..view };
        let view = Arc::new(view.with_own_state(self.host_id(), self.is_complete.get()));
        let before = self.view.borrow().clone();
        if before.as_ref() != Some(&view) {
            if let Some(port) = port {
                let message = |back| NodeMessage::Cluster(Arc::clone(&view), back);
                port.call_all(message).await.map_err(|_| ControlError::ViewNotSent)?;
            }
            self.log_state_change(before.as_deref(), &view);
            self.view.replace(Some(view));
        }
        Ok(())
    }

    /// Changes what the data directory says of its node.
    pub(super) async fn change_membership(
        &self,
        own: &dyn Kv,
        change: impl FnOnce(&mut Membership),
    ) -> Result<(), Error> {
        let mut next = self.membership.borrow().clone();
        change(&mut next);
        next.save(own).await?;
        self.membership.replace(next);
        Ok(())
    }

    /// Logs a change of this node's state in the cluster.
    fn log_state_change(&self, before: Option<&ClusterView>, now: &ClusterView) {
        let is_news = before.is_none_or(|before| before.waits_for != now.waits_for);
        let id = now.id;
        let node = self.host_id();
        if now.has_unrecovered_loss && before.is_none_or(|before| !before.has_unrecovered_loss) {
            tracing::error!(%id, "{}", loss_problem(node));
        }
        match &now.waits_for {
            _ if !is_news => {}
            Some(what) if now.incomplete.contains(node) => tracing::error!(%id, "{what}"),
            Some(what) if now.is_left_out(node) => tracing::warn!(%id, "{what}"),
            Some(what) => tracing::info!(%id, node, "in the cluster; {what}"),
            None => tracing::info!(%id, node, "a full member of the cluster"),
        }
    }
}
