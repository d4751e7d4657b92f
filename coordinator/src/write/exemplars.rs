//! Stores exemplars on the cores that own their series, on all replicas.

use super::Writer;
use crate::cluster::layout::{NOBODY, Side};
use crate::cluster::{Cluster, Retries};
use crate::fan_out::send_each;
use crate::rpc::RpcError;
use m3_dbnode::request::StoreExemplars;
use m3_io::time::{self, Monotonic};
use m3_io::{Notify, boxed, spawn};
use m3_metric::{NamespaceId, SeriesExemplar};
use m3_shard::exemplars::LateExemplarPolicy;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// How long exemplars may take to be stored.
const STORE_WITHIN: Duration = Duration::from_secs(60);

impl Writer {
    /// Stores the exemplars of a write, and returns how many of them are durable.
    #[boxed]
    pub async fn write_exemplars(
        &self,
        namespace: NamespaceId,
        late: LateExemplarPolicy,
        exemplars: Vec<SeriesExemplar>,
    ) -> u64 {
        let request = StoreExemplars { namespace, late, exemplars, epoch: 0 };
        let Some(cluster) = self.cluster.get() else { return self.store_exemplars(request).await };
        let deadline = time::now().plus(STORE_WITHIN);
        let mut retries = Retries::new(cluster, cluster.levels().write_timeout);
        let mut most = 0;
        loop {
            // Without a quorum the replicas that are up still get them.
            let has_quorum = cluster.wait_for_write_quorum(Side::Storage).await.is_ok();
            let (stored, is_met) = self.replicate_exemplars(cluster, &request, deadline).await;
            most = stored.max(most);
            if is_met || !has_quorum || !cluster.is_settling() || !retries.next().await {
                return most;
            }
        }
    }

    /// Stores exemplars on this node, if it has the sender's epoch before and after.
    pub(crate) async fn store_as_replica(&self, request: StoreExemplars) -> Result<u64, RpcError> {
        let epoch = request.epoch;
        let check = || self.cluster.get().map_or(Ok(()), |cluster| cluster.check_epoch(epoch));
        check()?;
        let stored = self.store_exemplars(request).await;
        check().map(|()| stored)
    }

    /// Stores exemplars on the cores of this node.
    pub(crate) async fn store_exemplars(&self, request: StoreExemplars) -> u64 {
        let StoreExemplars { namespace, late, exemplars, epoch } = request;
        let shards = self.shared.storage.shards;
        let mut parts = vec![Vec::new(); usize::from(shards.core_count)];
        for one in exemplars {
            let owner = shards.core_of(shards.shard_of(one.series.as_bytes()));
            parts[usize::from(owner.0)].push(one);
        }

        let parts = self.port.peers().zip(parts).filter(|(_, part)| !part.is_empty());
        let requests = parts
            .map(|(core, exemplars)| (core, StoreExemplars { namespace, late, exemplars, epoch }));
        let limits = time::now().plus(STORE_WITHIN).into();
        // Only a core that is stopping takes no request.
        let stored = send_each(&self.port, requests, &limits, None).await;
        stored.map_or(0, |stored| stored.into_iter().sum())
    }

    /// Has the replicas store exemplars, and waits for as many as a write does. Returns how many
    /// exemplars at least one has, and whether enough have responded.
    async fn replicate_exemplars(
        &self,
        cluster: &Rc<Cluster>,
        request: &StoreExemplars,
        deadline: Monotonic,
    ) -> (u64, bool) {
        let Some(layout) = cluster.layout_of(Side::Storage) else { return (0, false) };
        let namespace = request.namespace;
        let late = request.late;
        let epoch = layout.topology.epoch();
        let shards = self.shared.storage.shards;
        let mut by_replicas: BTreeMap<Vec<u16>, Vec<_>> = BTreeMap::new();
        for one in &request.exemplars {
            let replicas = layout.route(shards.hash_of(one.series.as_bytes())).nodes;
            by_replicas.entry(replicas.to_vec()).or_default().push(one.clone());
        }

        let mut stored = 0;
        let mut is_met = true;

        for (replicas, exemplars) in by_replicas {
            let request = StoreExemplars { namespace, late, exemplars, epoch };
            let members = replicas.iter().filter(|node| **node != NOBODY);
            let ids: Vec<_> = members.map(|node| &layout.members[usize::from(*node)].id).collect();
            let needed = cluster.levels().write.needed(ids.len() as u32).max(1);
            let tally = Rc::new(Tally::default());
            for id in ids.iter().filter(|id| !cluster.is_me(id) && cluster.is_usable(id)) {
                Self::send_exemplars(
                    cluster,
                    Arc::clone(id),
                    request.clone(),
                    deadline,
                    Rc::clone(&tally),
                );
            }

            if ids.iter().any(|id| cluster.is_me(id) && cluster.is_usable(id))
                && let Ok(count) = self.store_as_replica(request).await
            {
                tally.add(count);
            }

            while tally.responded.get() < needed && tally.open.get() > 0 {
                tally.has_changed.notified().await;
            }

            debug_assert!(
                (tally.responded.get() + tally.open.get()) as usize <= ids.len(),
                "each replica counts at most once"
            );
            stored += tally.most.get();
            is_met &= tally.responded.get() >= needed;
        }

        (stored, is_met)
    }

    fn send_exemplars(
        cluster: &Rc<Cluster>,
        node: Arc<str>,
        request: StoreExemplars,
        deadline: Monotonic,
        tally: Rc<Tally>,
    ) {
        let cluster = Rc::clone(cluster);
        tally.open.update(|open| open + 1);
        spawn(async move {
            if let Ok(stored) = cluster.call(&node, request, deadline).await {
                tally.add(stored.count);
            }
            tally.open.update(|open| open - 1);
            tally.has_changed.notify_waiters();
        });
    }
}

/// The responses of the replicas of some series.
#[derive(Default)]
struct Tally {
    open: Cell<u32>,
    responded: Cell<u32>,
    /// The most exemplars that one has stored.
    most: Cell<u64>,
    has_changed: Notify,
}

impl Tally {
    fn add(&self, stored: u64) {
        self.responded.update(|responded| responded + 1);
        self.most.update(|most| most.max(stored));
    }
}
