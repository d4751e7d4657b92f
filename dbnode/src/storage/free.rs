//! A core's part in freeing shards that have moved to other nodes.
//!
//! Their samples are deleted from memory, with entries in the commit log as for any deletion. Core
//! 0 then writes a tombstone for the block files (`coordinator/src/delete/free.rs`), and each core
//! rewrites its files in the background.
//!
//! Invariant: what is stored after [`Deleter::drop_shards`] goes into later files than the one that
//! it returns. So the tombstone hides nothing of a shard that comes back.

use super::delete::{Deleter, Postponed, PurgeResult, SERIES_AT_ONCE};
use super::retention::lacking_bytes;
use crate::error::DeleteError;
use m3_index::Matchers;
use m3_io::{boxed, file, time, yield_now};
use m3_metric::{Labels, NamespaceId, SeriesOrdinal, ShardSet, Span};
use m3_shard::NamespaceStore;
use m3_shard::series::SampleRoute;
use m3_shard::stamps::DeletionScope;
use m3_shard::tombstones::FileNumber;
use m3_shard::volumes::VolumeFile;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

const EVERYTHING: DeletionScope = DeletionScope { from_ns: i64::MIN, to_ns: i64::MAX, stamp_ms: 0 };
/// A file that expires within this time is not worth rewriting, unless disk space is short.
const EXPIRES_SOON: Span = Span::from_s(24 * 3600);
/// After this time a core begins no further file, so that `clean_tombstones` gets its turn.
const REWRITE_FOR: Duration = Duration::from_secs(10);
/// The delay before a file that could not be rewritten is tried again.
const RETRY_AFTER: Duration = Duration::from_secs(60);

impl Deleter {
    /// Durably deletes all samples of `shards` from memory, and drops their exemplars. Returns the
    /// last file that may have such samples. Stops as soon as the node `serves` one of the shards,
    /// because it then acknowledges writes to it.
    pub async fn drop_shards(
        &self,
        shards: &ShardSet,
        serves: impl Fn() -> bool,
    ) -> Result<FileNumber, DeleteError> {
        let _no_freeze = self.flusher.freezing.acquire(1).await;
        let dropped = async {
            for namespace in self.state.namespaces() {
                self.drop_samples(namespace, shards, &serves).await?;
            }
            self.drop_exemplars(shards).await;
            Ok::<_, DeleteError>(self.state.synced().await?)
        };
        let dropped = dropped.await;
        let in_memory = self.state.blocks_in_memory();
        self.state.digests.borrow_mut().forget(|block| block.touches(&in_memory));
        self.state.note_change();
        dropped?;
        if serves() { Err(DeleteError::Served) } else { Ok(self.flusher.last_file()) }
    }

    async fn drop_samples(
        &self,
        namespace: NamespaceId,
        shards: &ShardSet,
        serves: &impl Fn() -> bool,
    ) -> Result<(), DeleteError> {
        let all = Matchers::compile(&[])?;
        let map = self.state.shared.shards;

        // As long as the list is held, the ordinals stay valid.
        let search = |of: &mut NamespaceStore| (of.search_all_time(&all), of.volumes().list());
        let Some((found, _list)) = self.state.with(namespace, search) else { return Ok(()) };
        let found: Vec<u32> = found.iter().map(|SeriesOrdinal(series)| series).collect();

        for chunk in found.chunks(SERIES_AT_ONCE) {
            if serves() {
                return Err(DeleteError::Served);
            }

            let leaving = self.state.with(namespace, |store| {
                let hash = |series: u32| map.hash_of(&store.labels(SeriesOrdinal(series)));
                let mut leaving = chunk.to_vec();
                leaving.retain(|series| shards.contains_hash(hash(*series)));
                leaving.iter().for_each(|series| allow_eviction(store, *series));
                leaving
            });

            if let Some(leaving) = leaving.filter(|leaving| !leaving.is_empty()) {
                self.erase_series(namespace, &leaving, EVERYTHING).await?;
            }
            yield_now().await;
        }

        Ok(())
    }

    /// The commit log keeps these exemplars until it is released.
    async fn drop_exemplars(&self, shards: &ShardSet) {
        let map = self.state.shared.shards;
        let is_leaving = |labels: &[u8]| shards.contains_hash(map.hash_of(labels));

        for namespace in self.state.namespaces() {
            let mut leaving = BTreeSet::new();
            let mut found = Vec::new();
            let mut last = None;

            loop {
                {
                    let store = self.state.store.borrow();
                    let place = (last.as_ref(), SERIES_AT_ONCE);
                    let ever = (i64::MIN, i64::MAX);
                    last = store.exemplars().find(namespace, place, ever, is_leaving, &mut found);
                }

                leaving.extend(found.drain(..).map(|one| one.series));
                if last.is_none() {
                    break;
                }

                yield_now().await;
            }

            let is_kept =
                |of: NamespaceId, labels: &Labels| of != namespace || !leaving.contains(labels);
            self.state.store.borrow_mut().exemplars_mut().retain(is_kept);
        }
    }

    /// Rewrites some files without the freed shards. The result is clean if no file of the core has
    /// any. The newest files come first: until then a query has to hash all labels of a file.
    #[boxed]
    pub async fn rewrite_freed(&self, namespace: NamespaceId) -> PurgeResult {
        let space = file::disk_space(&self.state.log.options().dir).await;
        let soon_ns = match space.is_ok_and(|space| lacking_bytes(space) > 0) {
            true => i64::MIN,
            false => self.state.kept_from(namespace).saturating_add(EXPIRES_SOON.0),
        };
        let mut purged = PurgeResult::nothing();
        let mut tried = BTreeSet::new();
        let until = time::now().plus(REWRITE_FOR);

        loop {
            let _turn = self.compactor.lock.acquire(1).await;
            let is_due =
                |file: &Rc<VolumeFile>| match self.postponed.borrow().get(&file.of_namespace()) {
                    _ if tried.contains(&file.name) => false,
                    Some(Postponed::Expiring) => file.name.last_ns >= soon_ns,
                    Some(Postponed::Until(at)) => time::now() >= *at,
                    None => true,
                };
            let due = self.files_to_rewrite(namespace).into_iter().filter(is_due);
            let Some(volume) = due.max_by_key(|file| file.name) else { break };
            let name = volume.name;
            tried.insert(name);

            let why = match self.purge_file(volume, name.last_ns >= soon_ns, &mut purged).await {
                Ok(true) => None,
                Ok(false) => Some(Postponed::Expiring),
                Err(error) => {
                    let file = name.file_name();
                    tracing::warn!(file, %error, "cannot remove freed shards from a block file");
                    Some(Postponed::Until(time::now().plus(RETRY_AFTER)))
                }
            };
            self.postponed.borrow_mut().extend(why.map(|why| ((namespace, name), why)));
            if time::now() >= until {
                break;
            }
        }

        // A compaction in progress may have read its inputs before the tombstone.
        let _turn = self.compactor.lock.acquire(1).await;
        purged.is_clean = !self.flusher.is_writing()
            && self.files_to_rewrite(namespace).is_empty()
            && self.has_no_leftovers(namespace).await.unwrap_or(false);
        purged
    }

    /// The core's own files that may have freed shards.
    fn files_to_rewrite(&self, namespace: NamespaceId) -> Vec<Rc<VolumeFile>> {
        let stores = self.state.store.borrow();
        let Some(volumes) = stores.namespace(namespace).map(NamespaceStore::volumes) else {
            return Vec::new();
        };

        let tombstones = volumes.tombstones();
        if tombstones.each().iter().all(|one| one.is_deletion()) {
            return Vec::new();
        }

        let mut files = volumes.to_purge();
        files.retain(|file| {
            stores.keeps(&file.name) && tombstones.have_left(&file.name, file.freed().get())
        });
        files
    }

    /// The size of the core's block files that may still have freed shards.
    #[must_use]
    pub fn bytes_to_rewrite(&self) -> u64 {
        let files = self.state.namespaces().into_iter().flat_map(|id| self.files_to_rewrite(id));
        files.map(|file| file.bytes).sum()
    }
}

/// A series whose samples rules keep out of its namespace is not evicted while it has that route.
fn allow_eviction(store: &mut NamespaceStore, series: u32) {
    if let Some(SeriesOrdinal(series)) = store.current_ordinal(SeriesOrdinal(series))
        && store.route(series) == SampleRoute::HandedBack
    {
        store.set_route(series, SampleRoute::Undecided);
    }
}
