//! What moves with a shard besides samples and deletions: exemplars, and the state of downsampling.
//! Metric metadata needs no move, since heartbeats bring all of it to every node.

use crate::CoordinatorError;
use crate::cluster::layout::Layout;
use crate::cluster::peers::Sources;
use crate::message::replica::ReplicaError;
use crate::read::Reader;
use crate::replica::Replica;
use crate::rpc::{GetLateWindows, RpcError};
use m3_dbnode::downsample::DirtyRecord;
use m3_dbnode::request::{FindExemplars, StoreExemplars};
use m3_io::time;
use m3_metric::wire::WireError;
use m3_metric::{SeriesExemplar, SeriesExemplars, Span, Timestamp, btree};
use m3_shard::exemplars::LateExemplarPolicy;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

const RESPONDS_WITHIN: Duration = Duration::from_secs(20);
/// After the first copy, exemplars are copied from this long before it.
const EXEMPLARS_OVERLAP: Span = Span::from_s(600);

impl Replica {
    /// Copies the exemplars of the sources' shards: all at first, and recent ones after that.
    pub(super) async fn copy_exemplars(
        &self,
        layout: &Rc<Layout>,
        sources: &Sources,
    ) -> Result<(), ReplicaError> {
        let reader = Reader::of(&self.cluster, Some(Rc::clone(layout)));
        let copied = &self.joiner;
        let now_ms = Timestamp(self.node.now_ns()).to_ms();
        let start_ms = copied.exemplars_ms.get().map_or(0, |ms| ms - EXEMPLARS_OVERLAP.to_ms());
        let selectors = vec![Vec::new()];
        let end_ms = now_ms.saturating_mul(2);

        for (node, shards) in sources {
            for (namespace, _) in self.node.catalog().storage() {
                let selectors = selectors.clone();
                let request = FindExemplars { namespace, selectors, start_ms, end_ms };
                let limits = time::now().plus(RESPONDS_WITHIN).into();
                let found = reader.read_node((&node.id, &[]), &request, &limits).await;
                let mut exemplars = Vec::new();
                for of_core in found.map_err(CoordinatorError::from)?.responses {
                    for SeriesExemplars { series, exemplars: all } in of_core? {
                        if shards.contains_hash(layout.hash_of(series.as_bytes())) {
                            let one =
                                |exemplar| SeriesExemplar { series: series.clone(), exemplar };
                            exemplars.extend(all.into_iter().map(one));
                        }
                    }
                }

                // Store the exemplars oldest first, since a core evicts them in their order of
                // arrival.
                exemplars.sort_by_key(|one| one.exemplar.timestamp);
                let late = LateExemplarPolicy::Accept;
                let request = StoreExemplars { namespace, late, exemplars, epoch: 0 };
                self.writer.store_exemplars(request).await;
            }
        }

        let joining = copied.status.borrow().shards;
        let shards: BTreeSet<u32> =
            btree::set(sources.iter().flat_map(|(_, shards)| shards.iter()));
        if copied.exemplars_ms.get().is_none() && shards.len() == joining as usize {
            copied.exemplars_ms.set(Some(now_ms));
        }
        Ok(())
    }

    /// During a shard move, learns how far downsampling and forwarding have progressed, which may
    /// be known only to the `leaving` nodes that give up the shards. Also takes over from all
    /// `sources` their records of late samples, which still have to be downsampled or forwarded.
    pub(super) async fn take_over_windows(
        &self,
        leaving: BTreeSet<&Arc<str>>,
        sources: BTreeSet<&Arc<str>>,
    ) -> Result<(), ReplicaError> {
        let resolutions = self.node.catalog().downsampling.resolutions();
        for resolution in &resolutions {
            let poll = self.windows.poll(*resolution).await.map_err(ReplicaError::storage)?;
            if let Some(node) = leaving.iter().find(|node| !poll.nodes.contains_key(**node)) {
                return Err(ReplicaError::OwnerDown { node: Arc::clone(node) });
            }
        }
        self.forwarder.poll_all().await;
        self.import_late(sources).await
    }

    /// Takes over the windows that `sources` have yet to recompute, and the samples that they have
    /// yet to forward. Copied samples do not count as late, so otherwise the loss of the sources'
    /// disks would leave those out for good.
    pub(in crate::replica) async fn import_late(
        &self,
        sources: BTreeSet<&Arc<str>>,
    ) -> Result<(), ReplicaError> {
        let has_windows = !self.node.catalog().downsampling.resolutions().is_empty();
        if !has_windows && self.forwarder.targets().is_empty() {
            return Ok(());
        }

        for node in sources {
            let late =
                self.cluster.call(node, GetLateWindows {}, time::now().plus(RESPONDS_WITHIN));
            for record in late.await.map_err(CoordinatorError::from)?.records {
                let malformed = RpcError::from(WireError::Malformed("late windows"));
                let record = DirtyRecord::decode(&record).ok_or(malformed)?;
                if !self.node.windows.import_late(&record).await {
                    return Err(ReplicaError::storage("the late-windows file cannot be saved"));
                }
            }
        }
        Ok(())
    }
}
