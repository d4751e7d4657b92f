//! Deleting series, as Prometheus' admin endpoints do.
//!
//! Core 0 leads. It has every core pause its flushes, writes the tombstones that cover the block
//! files, and has every core use them. Then the cores delete from memory, and the client gets its
//! response. If the node exits earlier, some of the samples may be deleted. What is written after
//! the request is kept.
//!
//! In a cluster every node does so with its own data ([`crate::cluster::delete`]). Those deletions
//! have a *stamp*, the time at which they were requested.

mod expire;
mod free;
mod measure;

pub use expire::{ExpiredBlocks, Freed};
pub use measure::Measurement;

use crate::CoordinatorError;
use crate::bucket::BucketManager;
use crate::cluster::ClusterCell;
use crate::fetch::Fetcher;
use crate::message::{DeleteJob, Message};
use crate::request::{SearchRequest, Selectors};
use crate::search::check_patterns;
use m3_dbnode::DbNode;
use m3_dbnode::request::EraseJob;
use m3_dbnode::storage::PurgeResult;
use m3_index::Matchers;
use m3_io::mesh::Port;
use m3_io::{CoreId, Semaphore, boxed, oneshot, time};
use m3_metric::go_regex::Budget;
use m3_metric::{Matcher, NamespaceId};
use m3_query::promql;
use m3_shard::block;
use m3_shard::tombstones::{self, FileNumber, TOMBSTONES_MAX, Tombstone};
use std::cell::{Cell, OnceCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

/// The core that leads deletions.
const LEADER: CoreId = CoreId::FIRST;
/// The most passes over the block files in one cleaning. Another pass is needed if files with
/// deleted samples were written during the last one.
const ROUNDS_MAX: u32 = 10;
/// Core 0 counts the tombstones once in this many intervals between checks for a flush.
const LOOKS_OF_FLUSHES: u32 = 100;

/// Deletes series. Its state is used on core 0 only.
pub struct Deleter {
    node: Rc<DbNode>,
    port: Rc<Port<Message>>,
    fetcher: Rc<Fetcher>,
    cluster: ClusterCell,
    /// Admits one deletion at a time.
    pub(crate) turn: Semaphore,
    /// Held while files are rewritten, so that none is rewritten twice at once. It is acquired
    /// before `turn`.
    pub(crate) purging: Semaphore,
    /// Set once the node has begun to use its bucket.
    pub(crate) bucket: OnceCell<Rc<BucketManager>>,
    /// The highest tombstone number used since the node started.
    last_number: Cell<u64>,
    /// The number of tombstones left by the last automatic cleaning that failed. They do not count
    /// toward the threshold for the next one.
    stuck: Cell<usize>,
}

impl Deleter {
    pub(crate) fn new(fetcher: Rc<Fetcher>) -> Self {
        let node = Rc::clone(&fetcher.node);
        let port = Rc::clone(&fetcher.port);
        let cluster = Rc::clone(&fetcher.cluster);
        let turn = Semaphore::new(1);
        let purging = Semaphore::new(1);
        let last_number = Cell::new(0);
        let stuck = Cell::new(0);
        let bucket = OnceCell::new();
        Self { node, port, fetcher, cluster, turn, purging, bucket, last_number, stuck }
    }

    /// Allocates `count` tombstone numbers and returns the first. They are above the numbers in
    /// `before`, and above those of all tombstones that were dropped since the node started.
    fn next_number(&self, before: &[Tombstone], count: usize) -> u64 {
        let last = before.last().map_or(0, |last| last.number).max(self.last_number.get());
        self.last_number.set(last + count as u64);
        last + 1
    }

    /// Deletes the samples of series that match, in a range of time. Without a storage policy, in
    /// all namespaces.
    ///
    /// # Errors
    /// Why it failed; some samples may be deleted.
    #[boxed]
    pub async fn delete_series(&self, request: SearchRequest) -> Result<(), CoordinatorError> {
        let selectors = self.selectors_to_delete(&request)?;
        let storage = &request.fetch.storage;
        let namespaces = if storage.is_empty() {
            // Include hidden namespaces, so that restoring one does not bring deleted samples back.
            self.node.catalog().storage().into_iter().map(|(id, _)| id).collect()
        } else {
            let always = (i64::MIN, i64::MAX);
            self.fetcher
                .sources(&request.fetch, always)?
                .iter()
                .map(|source| source.namespace)
                .collect()
        };

        // Samples that downsampling rules drop from the unaggregated namespace (`source`) are
        // stored in the hidden namespace `inputs`. A deletion from `source` applies to them too.
        let what = Arc::clone(&self.node.catalog().downsampling);
        let mut namespaces: BTreeSet<_> = namespaces;
        if what.source.is_some_and(|source| namespaces.contains(&source)) {
            namespaces.extend(what.inputs);
        }

        let mut namespaces: Vec<_> = namespaces.into_iter().collect();
        // The namespaces that are the input of downsampling come last. Deleting from them triggers
        // recomputing the downsampled values from the remaining samples, and the new values must
        // not be deleted again.
        namespaces.sort_by_key(|id| [what.source, what.inputs].contains(&Some(*id)));

        let SearchRequest { start_ms, end_ms, .. } = request;
        let job = DeleteJob { namespaces, selectors, start_ms, end_ms, stamp_ms: 0 };
        match self.cluster.get() {
            Some(cluster) => cluster.delete(job).await,
            None => self.delete_here(job).await,
        }
    }

    /// Carries out a [`DeleteJob`] on this node.
    pub(crate) async fn delete_here(&self, job: DeleteJob) -> Result<(), CoordinatorError> {
        self.port.call(LEADER, |back| Message::Delete(Box::new(job), back)).await?
    }

    /// Removes deleted samples from the disk.
    ///
    /// # Errors
    /// Why it failed. It can be tried again.
    #[boxed]
    pub async fn clean_tombstones(&self) -> Result<(), CoordinatorError> {
        match self.cluster.get() {
            Some(cluster) => cluster.clean(self.clean_here()).await,
            None => self.clean_here().await,
        }
    }

    /// Removes deleted samples from the disk of this node.
    pub(crate) async fn clean_here(&self) -> Result<(), CoordinatorError> {
        if let Some(cluster) = self.cluster.get() {
            cluster.take_all_deletions().await;
        }
        self.port.call(LEADER, Message::Clean).await?
    }

    fn selectors_to_delete(
        &self,
        request: &SearchRequest,
    ) -> Result<Vec<Vec<Matcher>>, CoordinatorError> {
        let mut selectors = match &request.selectors {
            Selectors::Matchers(matchers) => vec![matchers.clone()],
            Selectors::Texts(texts) => {
                let parsed = texts.iter().map(|text| promql::parse_selector(text));
                let parsed: Result<_, _> = parsed.collect();
                parsed.map_err(|error| CoordinatorError::Selector(error.to_string()))?
            }
        };

        if let Some(restriction) = &request.fetch.caller.restriction {
            for matchers in &mut selectors {
                matchers.extend(restriction.matchers.iter().cloned());
            }
        }

        // Check the patterns' cost now: the cores later match tombstones without any limit.
        check_patterns(&selectors)?;

        let budget = Budget::default();
        for matchers in Matchers::compile_all(&selectors)? {
            matchers.check_always_cheap(&budget).map_err(|_| {
                let text = "the regular expressions are too complex for a deletion: use fewer \
                            wildcards and repetition counts, or send the alternatives separately";
                CoordinatorError::Invalid(text.to_owned())
            })?;
        }

        Ok(selectors)
    }

    /// Carries out a [`DeleteJob`], on core 0.
    #[boxed]
    pub async fn lead_deletion(&self, job: DeleteJob) -> Result<(), CoordinatorError> {
        let _turn = self.turn.acquire(1).await;
        for namespace in &job.namespaces {
            let deleted = self.delete_in(*namespace, &job).await;
            deleted?;
        }
        Ok(())
    }

    async fn delete_in(
        &self,
        namespace: NamespaceId,
        job: &DeleteJob,
    ) -> Result<(), CoordinatorError> {
        let before = self.node.deleter.tombstones(namespace);
        if job.stamp_ms != 0 {
            if !self.admits_deletion(namespace, job)? {
                return Ok(());
            }
        } else if before.len() + job.selectors.len() > TOMBSTONES_MAX {
            return Err(CoordinatorError::Invalid(format!(
                "{} deletions wait to be carried out on disk, at most {TOMBSTONES_MAX} may: call \
                 /api/v1/admin/tsdb/clean_tombstones first, or delete more series with one selector",
                before.len()
            )));
        }

        let mut begun = Vec::new();
        let mut erasing = Vec::new();

        for core in self.port.peers() {
            let (begun_to, begins) = oneshot();
            let (go, may_go) = oneshot();
            let (reply, erased) = oneshot();

            let erase = EraseJob {
                namespace,
                selectors: job.selectors.clone(),
                start_ms: job.start_ms,
                end_ms: job.end_ms,
                stamp_ms: job.stamp_ms,
                begun: begun_to,
                go: may_go,
                reply,
            };
            self.port.send(core, Message::Erase(Box::new(erase))).await?;
            begun.push(begins);
            erasing.push((go, erased));
        }

        let mut files_before = Vec::with_capacity(begun.len());
        for begins in begun {
            files_before.push(begins.await?);
        }

        self.add_tombstones(namespace, job, &before, &files_before).await?;
        let (gos, erasing): (Vec<_>, Vec<_>) = erasing.into_iter().unzip();
        gos.into_iter().for_each(|go| go.send(()));

        let mut files_after = Vec::with_capacity(erasing.len());
        for erased in erasing {
            files_after.push(
                erased.await?.map_err(|error| CoordinatorError::Deletion(error.to_string()))?,
            );
        }

        if files_after == files_before || job.stamp_ms != 0 {
            return Ok(());
        }
        self.add_tombstones(namespace, job, &before, &files_after).await
    }

    /// Stores the tombstones in `before` together with new ones for `job`. On a standalone node,
    /// the new ones cover each core's block files up to its entry in `last_files`.
    async fn add_tombstones(
        &self,
        namespace: NamespaceId,
        job: &DeleteJob,
        before: &[Tombstone],
        last_files: &[FileNumber],
    ) -> Result<(), CoordinatorError> {
        let next = self.next_number(before, job.selectors.len());
        let kept_from = self.node.retention.gone_before(namespace);
        let range_ns = m3_dbnode::storage::range_ns(job.start_ms, job.end_ms);
        let after = if job.stamp_ms == 0 {
            tombstones::with(before, next, &job.selectors, range_ns, last_files, kept_from)
        } else {
            tombstones::with_deletions(before, next, &job.deletions(namespace), kept_from)
        };
        self.replace_tombstones(namespace, after).await
    }

    /// Makes these the tombstones of a namespace, on disk and on every core.
    async fn replace_tombstones(
        &self,
        namespace: NamespaceId,
        each: Vec<Tombstone>,
    ) -> Result<(), CoordinatorError> {
        let dir = block::directory(self.node.store().blocks_dir(), namespace);
        if !self.node.store().namespaces().any(|store| store.id() == namespace) {
            // The namespace was deleted meanwhile, with all its data.
            return Ok(());
        }
        let written = tombstones::write(&dir, namespace, &each).await;
        written.map_err(|error| CoordinatorError::Deletion(error.to_string()))?;
        self.send_tombstones(namespace, each).await
    }

    async fn send_tombstones(
        &self,
        namespace: NamespaceId,
        each: Vec<Tombstone>,
    ) -> Result<(), CoordinatorError> {
        let each = Arc::new(each);
        self.port.call_all(|back| Message::Tombstones(namespace, Arc::clone(&each), back)).await?;
        Ok(())
    }

    /// Removes deleted samples from the disk in all namespaces, on core 0.
    #[boxed]
    pub async fn lead_cleaning(&self) -> Result<(), CoordinatorError> {
        let mut cleaned = Ok(());
        for (namespace, _) in self.node.catalog().storage() {
            cleaned = cleaned.and(self.clean(namespace).await);
        }
        cleaned
    }

    /// Removes a namespace's deleted samples from its objects in the bucket, and then from its
    /// local files. The local files are cleaned also if the bucket fails.
    async fn clean(&self, namespace: NamespaceId) -> Result<(), CoordinatorError> {
        let of_objects = match self.bucket.get() {
            Some(bucket) => Box::pin(bucket.rewrite_deleted(namespace)).await,
            None => Ok(()),
        };
        let of_objects = of_objects.map_err(|error| {
            let text = format!("deleted samples are hidden, but still in the bucket: {error}");
            CoordinatorError::Unavailable(text)
        });
        of_objects.and(self.clean_files(namespace).await)
    }

    async fn clean_files(&self, namespace: NamespaceId) -> Result<(), CoordinatorError> {
        let _purging = self.purging.acquire(1).await;
        let _turn = self.turn.acquire(1).await;
        let tombstones = self.node.deleter.tombstones(namespace);
        let Some(last) = tombstones.last() else { return Ok(()) };

        // A file records the tombstone number up to which it is clean, so numbers must not be
        // reused.
        let last_number = &self.last_number;
        last_number.set(last_number.get().max(last.number));

        for _ in 0..ROUNDS_MAX {
            if self.purge(namespace, last.number).await? {
                // Keep the tombstones of cluster-wide deletions until their range has expired.
                // Another replica may still have the deleted samples, and repair could copy them
                // back.
                let gone_ns = self.node.retention.gone_before(namespace);
                let kept =
                    tombstones.iter().filter(|one| one.stamp_ms != 0 && one.to_ns >= gone_ns);
                return self.replace_tombstones(namespace, kept.cloned().collect()).await;
            }
        }

        // Give up after `ROUNDS_MAX` passes. The tombstones stay, and hide the deleted samples that
        // are still on disk.
        let mut text = "deleted samples are still in block files, since others were written \
                        meanwhile; they are hidden. Call it again to have them removed"
            .to_owned();
        if self.bucket.get().is_some() {
            text += ". A missing or corrupt object or stub also prevents that: see m3ring bucket status";
        }
        Err(CoordinatorError::Deletion(text))
    }

    /// Has all cores rewrite their files without deleted samples. Returns whether none is left.
    async fn purge(&self, namespace: NamespaceId, last: u64) -> Result<bool, CoordinatorError> {
        let purged = self.port.call_all(|back| Message::Purge(namespace, back)).await?;
        let purged: Result<_, _> = purged.into_iter().collect();
        let purged = purged.map_err(|error| CoordinatorError::Deletion(error.to_string()))?;
        self.finish_purge(namespace, last, purged).await
    }

    /// Has all cores switch to the rewritten files in `purged`, to which the tombstones up to
    /// number `last` were applied. Returns whether every core has reported that no deleted sample
    /// is left.
    async fn finish_purge(
        &self,
        namespace: NamespaceId,
        last: u64,
        purged: Vec<PurgeResult>,
    ) -> Result<bool, CoordinatorError> {
        let is_clean = purged.iter().all(|core| core.is_clean);
        let rewritten: Vec<_> = purged.into_iter().flat_map(|core| core.rewritten).collect();
        if !rewritten.is_empty() {
            let files = Arc::new(rewritten);
            let message = |back| Message::Rewritten(namespace, Arc::clone(&files), last, back);
            self.port.call_all(message).await?;
            self.node.deleter.remove_rewritten(namespace, &files).await;
        }
        Ok(is_clean)
    }

    /// Removes deleted samples from the disk whenever a namespace has many tombstones, since every
    /// query of a file has to look at them. Never returns.
    #[boxed]
    pub async fn clean_always(&self) {
        let flushing = &self.node.flusher;
        let tombstones_max = flushing.tombstones_max();

        loop {
            time::sleep(flushing.check_every() * LOOKS_OF_FLUSHES).await;
            let many = |id: &NamespaceId| {
                // Cleaning keeps the tombstones of cluster-wide deletions, so those do not count.
                let count = self
                    .node
                    .deleter
                    .tombstones(*id)
                    .iter()
                    .filter(|one| one.stamp_ms == 0 && one.is_deletion())
                    .count();
                count > tombstones_max + self.stuck.get()
            };
            let ids = self.node.catalog().storage().into_iter().map(|(id, _)| id).filter(many);
            let ids: Vec<_> = ids.collect();

            for namespace in ids {
                if let Err(error) = self.clean(namespace).await {
                    self.stuck.set(self.node.deleter.tombstones(namespace).len());
                    tracing::warn!(namespace = namespace.0, %error, "deleted samples stay on disk");
                }
            }
        }
    }

    /// Whether a cluster-wide deletion (one with a stamp) is new to this node and applies to
    /// `namespace`.
    ///
    /// # Errors
    /// This node cannot record the deletion, and so must not acknowledge it.
    fn admits_deletion(
        &self,
        namespace: NamespaceId,
        job: &DeleteJob,
    ) -> Result<bool, CoordinatorError> {
        let is_here = self.node.store().namespace(namespace).is_some();
        if !is_here && namespace.0 >= self.node.catalog().numbers_below {
            let why = "a node has not heard of the namespace yet; try again";
            return Err(CoordinatorError::Deletion(why.to_owned()));
        }
        job.check_room(&self.node, namespace, TOMBSTONES_MAX)?;

        // The job may come from another node, and the cores assume that a tombstone's matchers
        // compile.
        Matchers::compile_all(&job.selectors)?;
        let known = self.node.deleter.tombstones(namespace);
        let is_new = job.deletions(namespace).iter().any(|one| !one.is_among(&known));
        Ok(is_here && is_new && job.start_ms <= job.end_ms)
    }

    /// Applies the deletions of a peer that this node has missed.
    ///
    /// # Errors
    /// The peer does not respond, or a deletion fails.
    #[boxed]
    pub async fn take_deletions(&self, peer: &Arc<str>) -> Result<(), CoordinatorError> {
        let Some(cluster) = self.cluster.get() else { return Ok(()) };
        cluster.take_deletions(peer).await
    }
}
