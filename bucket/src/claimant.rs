//! Writes and renews the claim of a data directory: the document in the bucket that protects the
//! directory's objects from garbage collection.
//!
//! Invariant: a claim lists an object from before the node uploads it, or adopts it from a peer,
//! until its last local stub is durably gone. A claim is built from the files on disk, so it also
//! covers the stubs that the node does not serve, and those in snapshots.

use crate::claim::{self, Claim, ClaimKey, HolderKind, Lineage, StoredClaim};
use crate::directory::{Contents, RECORD_FILE, Record, RecordedRun};
use crate::error::BucketError;
use crate::plan::Waits;
use crate::store::ObjectStore;
use crate::text::Text;
use m3_io::time::{self, Monotonic};
use m3_io::{Semaphore, boxed, file};
use m3_metric::btree;
use m3_shard::block::{ObjectId, RandomId};
use std::cell::{Cell, Ref, RefCell};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

/// The most runs of the node that a directory's record lists. The claims of earlier runs stay in
/// the bucket until an operator removes them with `m3ring bucket forget`.
const RUNS_MAX: usize = 1000;

/// Identifies the data directory and the node that write a claim.
#[derive(Clone, Debug)]
pub struct Holder {
    /// The id of the data directory. A directory that is known to be a copy has a new one.
    pub directory: String,
    pub node: String,
    /// The id of the node's cluster; `None` on a standalone node.
    pub cluster: Option<RandomId>,
}

#[derive(Debug)]
pub struct Claimant {
    store: Rc<ObjectStore>,
    data_dir: PathBuf,
    pub holder: Holder,
    run: RandomId,
    record: RefCell<Record>,
    /// Held while the record or a claim is written.
    writing: Semaphore,
    /// The objects that are being uploaded or adopted.
    pending: RefCell<BTreeSet<ObjectId>>,
    /// The claims of this run that may exist, the latest ones last.
    written: RefCell<Vec<ClaimKey>>,
    /// The counter of the last claim that was written to all its stores, and when.
    renewed: Cell<Option<(u64, Monotonic)>>,
    has_unreadable_stub: Cell<bool>,
}

impl Claimant {
    /// At startup, adds this run of the node to the list of runs in the data directory's
    /// `bucket.json`. Sends no request to the bucket.
    #[boxed]
    pub async fn start(
        store: Rc<ObjectStore>,
        data_dir: &Path,
        holder: Holder,
    ) -> Result<Self, BucketError> {
        let url = store.setup.url.to_string();
        let run = RandomId::generate()?;
        let found = Record::read(data_dir).await?;
        let mut record = found.unwrap_or(Record::new(url, RandomId::generate()?));
        record.used_stores.extend(record.runs.iter().flat_map(|run| &run.stores));
        if record.directory != holder.directory {
            // This directory is a copy. Forget the original's runs, so that their claims, which the
            // original may still need, are never deleted from here.
            record.runs.clear();
        }

        let counter = record.runs.last().map_or(0, |last| last.counter);
        let stores = BTreeSet::new();
        record.runs.push(RecordedRun { run: Text(run), counter, stores, replaced_at_ms: None });
        record.runs.drain(..record.runs.len().saturating_sub(RUNS_MAX));
        record.directory.clone_from(&holder.directory);
        record.store = holder.cluster.map_or(record.store, Text);
        record.write(data_dir).await?;

        Ok(Self {
            store,
            data_dir: data_dir.to_owned(),
            holder,
            run,
            record: RefCell::new(record),
            writing: Semaphore::new(1),
            pending: RefCell::default(),
            written: RefCell::default(),
            renewed: Cell::new(None),
            has_unreadable_stub: Cell::new(false),
        })
    }

    #[must_use]
    pub fn record(&self) -> Ref<'_, Record> {
        self.record.borrow()
    }

    /// Applies `change` to the data directory's `bucket.json`, durably, and then to the copy in
    /// memory.
    pub async fn update(&self, change: impl FnOnce(&mut Record)) -> Result<(), BucketError> {
        let _one = self.writing.acquire(1).await;
        let mut record = self.record().clone();
        change(&mut record);
        record.write(&self.data_dir).await?;
        self.record.replace(record);
        Ok(())
    }

    /// Applies `change` to the times in `bucket.json` from which delays are counted. Losing these
    /// times only restarts some delays, so a failed write is no error. If someone has removed the
    /// file, it is not written again, so that [`Self::renew`] notices the removal.
    async fn update_times(&self, change: impl FnOnce(&mut Record)) {
        let _one = self.writing.acquire(1).await;
        change(&mut self.record.borrow_mut());

        let record = self.record().clone();
        if file::exists(self.data_dir.join(RECORD_FILE)).await.unwrap_or(false)
            && let Err(error) = record.write(&self.data_dir).await
        {
            tracing::debug!(%error, "after a restart, work on the bucket may wait for longer");
        }
    }

    /// Saves since when uploads have been waiting, so that the waits continue after a restart.
    #[boxed]
    pub async fn save_waits(&self, waits: Option<Waits>) {
        if self.record().waits != waits {
            self.update_times(|record| record.waits = waits).await;
        }
    }

    /// Lists `objects` in all further claims until [`Self::release`], even if no local stub file
    /// refers to them. That protects them from the bucket's garbage collection.
    pub fn hold(&self, objects: &[ObjectId]) {
        self.pending.borrow_mut().extend(objects);
    }

    /// Undoes [`Self::hold`]: from now on `objects` are protected from the bucket's garbage
    /// collection only if local stub files refer to them.
    pub fn release(&self, objects: &[ObjectId]) {
        self.pending.borrow_mut().retain(|object| !objects.contains(object));
    }

    /// When the node last wrote its claim (its list of needed objects) to the bucket; `None` if it
    /// has not since it started.
    #[must_use]
    pub fn renewed_at(&self) -> Option<Monotonic> {
        self.renewed.get().map(|(_, at)| at)
    }

    /// The bucket's folders that currently have a claim (list of needed objects) which the node has
    /// written since it started.
    #[must_use]
    pub fn stores(&self) -> BTreeSet<RandomId> {
        self.written.borrow().iter().map(|key| key.store).collect()
    }

    /// Whether the claim (list of needed objects) with the bucket key `key` was written by this
    /// node since it started.
    #[must_use]
    pub fn has_written(&self, key: &str) -> bool {
        ClaimKey::parse(key).is_some_and(|key| key.run == self.run)
    }

    /// Whether the node wrote the claim `key` (a list of needed objects) from this data directory
    /// before its last restart. If so, the node will delete that claim later.
    #[must_use]
    pub fn has_recorded(&self, key: &str) -> bool {
        let record = self.record();
        let Some(key) = ClaimKey::parse(key) else { return false };
        let mut earlier = record.runs.iter().filter(|one| one.run.0 != self.run);
        earlier.any(|one| one.has(&key))
    }

    /// Writes a new claim to the bucket, and then deletes the previous one. The claim lists the
    /// objects that the files found by `scan` refer to, which protects them from garbage
    /// collection. `members` are the nodes of this node's cluster.
    pub async fn renew(
        &self,
        members: BTreeSet<String>,
        scan: impl AsyncFnOnce() -> Result<Contents, BucketError>,
    ) -> Result<(), BucketError> {
        let _one = self.writing.acquire(1).await;
        // Copy the pending objects before the scan. An object stops being pending only after its
        // stub is written, so it is in this copy or in the scan.
        let pending = self.pending.borrow().clone();
        let contents = scan().await?;
        let path = self.data_dir.join(RECORD_FILE);
        if !file::exists(&path).await? {
            let why = "it was removed under the running node, perhaps with stubs".to_owned();
            return Err(BucketError::BadRecord { path, why });
        }

        let kind = self.holder.cluster.map_or(HolderKind::Standalone, |_| HolderKind::Replica);
        let objects = contents.objects.into_iter().chain(pending);
        let mut claim = Claim::new(kind, self.holder.node.clone(), objects);
        claim.namespaces = contents.namespaces;
        claim.lineage = Some(self.lineage(members));
        self.has_unreadable_stub.set(contents.has_unreadable_stub);

        let mut stores = claim.stores();
        stores.extend((!self.record().is_downloading).then(|| self.record().store.0));
        let counter = self.next_counter(&stores).await;
        let bytes = claim.encode();
        for store in stores {
            let holder = self.holder.directory.clone();
            let key = ClaimKey { store, holder, counter, run: self.run };
            self.written.borrow_mut().push(key.clone());
            self.store.client.put(&key.to_string(), &bytes).await?;
        }

        self.renewed.set(Some((counter, time::now())));
        self.delete_replaced(counter).await;
        Ok(())
    }

    fn lineage(&self, members: BTreeSet<String>) -> Lineage {
        let record = self.record();
        let earlier = record.runs.iter().filter(|one| one.run.0 != self.run);
        Lineage {
            store: record.store,
            earlier_runs: earlier.map(|one| (one.run, one.counter)).collect(),
            members,
        }
    }

    /// Returns the sequence number for the next claim (list of needed objects), and saves it in
    /// `bucket.json` with `stores`, the bucket's folders that get the claim. That must precede
    /// writing the claim, since a request that fails may still take effect.
    async fn next_counter(&self, stores: &BTreeSet<RandomId>) -> u64 {
        let mut record = self.record().clone();
        let run = record.runs.last_mut().expect("this run is recorded");
        run.counter += 1;
        run.stores.extend(stores.iter().copied().map(Text));
        let counter = run.counter;
        record.used_stores.extend(stores.iter().copied().map(Text));

        // Only warn: a full disk must not keep the node from claiming its objects.
        if let Err(error) = record.write(&self.data_dir).await {
            tracing::warn!(%error, "the next run will not delete this claim of the bucket");
        }
        self.record.replace(record);
        counter
    }

    /// Deletes the claims (lists of needed objects) that the node has written since it started and
    /// whose sequence number is below `counter`. Errors are ignored, since a leftover claim only
    /// keeps objects in the bucket for longer.
    async fn delete_replaced(&self, counter: u64) {
        let written = self.written.borrow().clone();
        for key in written.iter().filter(|key| key.counter < counter) {
            if self.store.client.remove(&key.to_string()).await.is_err() {
                return;
            }
            self.written.borrow_mut().retain(|other| other != key);
        }
    }

    /// Checks that `claims`, which are all claims in the bucket's folder `store`, include one that
    /// the node has written since it started. Also deletes the outdated ones among the node's
    /// claims, which a delayed request may have written after their deletion.
    #[boxed]
    pub async fn review(&self, store: RandomId, claims: &[StoredClaim]) -> Result<(), BucketError> {
        let own = claims.iter().filter_map(|one| ClaimKey::parse(&one.key));
        let own: Vec<_> = own.filter(|key| key.run == self.run).collect();
        if own.is_empty() {
            return Err(BucketError::OwnClaimMissing(format!("in {store}/claims")));
        }

        let current = self.renewed.get().map_or(0, |(counter, _)| counter);
        for key in own.iter().filter(|key| key.counter < current) {
            self.store.client.remove(&key.to_string()).await?;
        }
        Ok(())
    }

    /// Deletes the claims (lists of needed objects) that the node wrote before its last restart,
    /// once they have been superseded for long enough, and returns their keys. Time is measured in
    /// `uptime`, summed over restarts. The caller must have checked that no stub (local index of an
    /// object) is quarantined, since only an old claim may still list the object of such a stub.
    #[boxed]
    pub async fn delete_earlier_runs(&self, uptime: Duration) -> Result<Vec<String>, BucketError> {
        let timing = &self.store.setup.timing;
        // This run's claim must be recent. An older one may have been removed by
        // `m3ring bucket forget`, and then only the earlier claims protect the objects.
        let is_recent = |at| time::now().since(at) < 2 * timing.renew_every;
        if !self.renewed_at().is_some_and(is_recent) || self.has_unreadable_stub.get() {
            return Ok(Vec::new());
        }

        self.note_replaced(uptime.as_millis() as u64).await;
        let is_due = |at_ms| {
            let waited = uptime.saturating_sub(Duration::from_millis(at_ms));
            waited >= timing.earlier_runs_after
        };
        let mut due = self.record().runs.clone();
        due.retain(|one| one.replaced_at_ms.is_some_and(is_due));
        if due.is_empty() {
            return Ok(Vec::new());
        }

        let stores = btree::set(due.iter().flat_map(|run| &run.stores));
        let mut deleted = Vec::new();
        for Text(store) in stores {
            for (key, _) in claim::list(&self.store.client, *store).await? {
                if ClaimKey::parse(&key).is_some_and(|key| due.iter().any(|run| run.has(&key))) {
                    self.store.client.remove(&key).await?;
                    deleted.push(key);
                }
            }
        }

        self.update(|record| record.runs.retain(|one| !due.contains(one))).await?;
        Ok(deleted)
    }

    /// For each earlier run of the node, records `uptime_ms` as the start of the delay after which
    /// the run's claims (lists of needed objects) are deleted, unless a start is recorded already.
    /// Each run has its own delay: if this directory is a clone, the original may still need the
    /// claim of the run during which the clone was made.
    async fn note_replaced(&self, uptime_ms: u64) {
        // Also reset a time in the future, which occurs if a crash has lost or set back the uptime.
        let lacks_time = |one: &RecordedRun| {
            one.run.0 != self.run && one.replaced_at_ms.is_none_or(|at_ms| at_ms > uptime_ms)
        };
        let set_times = |record: &mut Record| {
            for one in record.runs.iter_mut().filter(|one| lacks_time(one)) {
                one.replaced_at_ms = Some(uptime_ms);
            }
        };

        if self.record().runs.iter().any(lacks_time) {
            self.update_times(set_times).await;
        }
    }
}
