//! One core's storage in a directory of its own, for tests and benchmarks.

use m3_dbnode::catalog::Catalog;
use m3_dbnode::memory::Memory;
use m3_dbnode::namespace::Namespace;
use m3_dbnode::query_memory::QueriesMemory;
use m3_dbnode::recent::{RecentConfig, RecentReads};
use m3_dbnode::replica_merge::{RawSeries, SecondReplica};
use m3_dbnode::request::{CoreRequest, Destination, Origin, ReadRaw, Request};
use m3_dbnode::shared::CoreCounters;
use m3_dbnode::storage::{FlushOptions, FlushSetup};
use m3_dbnode::{DbNode, Shared};
use m3_io::idle::{Helper, Priority};
use m3_io::{CoreId, oneshot, spawn};
use m3_metric::{NamespaceId, Span, WriteBatch};
use m3_shard::commitlog::{self, Ack, CommitLog};
use m3_shard::flush::Flusher;
use m3_shard::register::{Register, RegisterFile, RegisterOwner};
use m3_shard::{CoreStore, ShardMap, StoreOptions};
use m3_testing::TempDir;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::time::Duration;

/// How long a response is waited for.
const PATIENCE: Duration = Duration::from_secs(60);

/// One core of a node.
pub(crate) struct Core {
    pub(crate) node: Rc<DbNode>,
    pub(crate) dir: TempDir,
}

/// A namespace with a retention of 48 hours and no limit on how far a sample's timestamp may be
/// from now. It has raw samples if `resolution` is `None`, and is aggregated otherwise.
#[must_use]
pub(crate) fn namespace(id: u32, resolution: Option<Span>, holds_all: bool) -> Namespace {
    let retention = Span::from_s(48 * 3600);
    let block = Span::from_s(3600);
    let options = StoreOptions { retention, block, window: None };
    let name = format!("n{id}");
    let id = NamespaceId(id);
    Namespace { id, name, options, resolution, holds_all, registered: true, has_m3_dialect: true }
}

/// The catalog of `namespaces`, which all cores of a node share.
#[must_use]
pub(crate) fn catalog(namespaces: &[Namespace]) -> Arc<Catalog> {
    let namespaces = namespaces.to_vec();
    let extents = namespaces.iter().map(|one| (one.id, Arc::default())).collect();
    Arc::new(Catalog { namespaces, extents, ..Catalog::default() })
}

impl Core {
    pub(crate) async fn start(shards: ShardMap, core: u16, catalog: &Arc<Catalog>) -> Self {
        let dir = TempDir::in_memory("replicas");
        let log_dir = dir.path().join("log");
        let blocks_dir = dir.path().join("blocks");
        std::fs::create_dir_all(&log_dir).expect("the directory is ours");

        let id = CoreId(core);
        let mut store = CoreStore::new(id, shards, blocks_dir);
        catalog.apply(&mut store);
        store.exemplars_mut().set_count_max(1000);

        let shared = Arc::new(Shared {
            shards,
            data_dir: dir.path().to_owned(),
            uptime: Default::default(),
            free_after: Duration::from_secs(24 * 3600),
            memory: Arc::new(Memory::new(0)),
            queries_memory: QueriesMemory::new(Arc::new(Memory::new(0)), 0, 0),
            recent: RecentReads::new(&RecentConfig::default()),
            cores_rejecting: AtomicU32::new(0),
            changes: CoreCounters::new(shards.core_count),
            series_changes: Default::default(),
            corrupt_files: CoreCounters::new(shards.core_count),
            periods: m3_dbnode::periods::PeriodMerges::new(shards.core_count, false, false),
        });

        let helper = |priority| Helper::start(0, priority).expect("a thread can be started");
        let flusher = Flusher { helper: helper(Priority::Normal), core: id, shards };
        let core_count = shards.core_count;
        let owner = RegisterOwner { epoch: 1, volume_epoch: 1, core, core_count };
        let register = Register { owner, files: Default::default(), logs: Default::default() };
        let register = RegisterFile::begin(&log_dir, register, &[]).await;

        let options = FlushOptions {
            log_bytes_max: u64::MAX,
            series_per_log: u64::MAX,
            grown_log_bytes_max: u64::MAX,
            check_every: Duration::from_millis(10),
            files_per_block_max: 8,
            period_max: m3_shard::periods::PERIOD_MAX,
            tombstones_max: 8,
            unused_series_min: u32::MAX,
        };
        let flushing = FlushSetup::new((flusher, helper(Priority::Idle)), options, 1, register);

        let log = CommitLog::new(commitlog::Options {
            dir: log_dir,
            epoch: 1,
            core,
            shards,
            ack: Ack::Buffered,
            direct: false,
            segment_bytes: 1 << 20,
            pending_bytes_max: 8 << 20,
        });
        let node = Rc::new(DbNode::new(store, log, Arc::clone(catalog), shared, flushing));
        let writes = Rc::clone(&node);

        // Ignores errors of the commit log, since a test may remove the directory before the log
        // ends.
        spawn(async move { drop(writes.log().run().await) });
        Self { node, dir }
    }

    /// Stores samples in a namespace, and asserts that all are accepted.
    pub(crate) async fn write(&self, namespace: NamespaceId, batch: &WriteBatch) {
        let to = Destination::new(namespace, Origin::Direct);
        let counts = self.node.write(to, &batch.samples, &batch.buffer).await.counts;
        assert_eq!(counts.accepted, batch.samples.len() as u64, "{counts:?}");
    }

    /// Sends a request to the core through `send`, and returns the response.
    pub(crate) async fn execute<R: Request>(
        &self,
        request: R,
        second: Option<&Arc<SecondReplica>>,
        send: impl AsyncFnOnce(&DbNode, CoreRequest<R>),
    ) -> R::Response {
        let (reply, response) = oneshot();
        let second = second.cloned();
        let budget = None;
        let pending = CoreRequest { request, time_left: PATIENCE, budget, second, reply };
        send(&self.node, pending).await;
        response.await.expect("it responds")
    }

    /// Reads the core's raw series, as another replica would.
    pub(crate) async fn raw(&self, request: ReadRaw) -> RawSeries {
        self.execute(request, None, async |node, pending| node.reads.raw(pending).await)
            .await
            .expect("it can be read")
    }
}
