//! Moves a node's old blocks to its bucket, and maintains them there (decision 0062). Runs on core
//! 0, which hands the jobs to the cores.
//!
//! An *object* is a block file in the bucket, and a *stub* is the local file with its labels and
//! index. A *claim* lists the objects that a node needs. Garbage collection *marks* unclaimed
//! objects, and deletes them later.
//!
//! Three tasks run concurrently. This file chooses the work on files, which `rounds` carries out.
//! `claims` renews the claim and collects garbage. `peers` learns of the objects of other nodes.
//!
//! Invariant: after a start, no file changes until the node has claimed its objects and checked
//! them for marks. The data directory may be an old copy, whose objects are about to be deleted.

mod claims;
mod corrupt_stubs;
mod peers;
mod rounds;
mod status;
mod tasks;

pub(crate) use tasks::run_task;

use crate::Coordinator;
use crate::cluster::ClusterCell;
use crate::message::Message;
use crate::message::bucket::CoreTask;
use crate::polls::Subject;
use crate::shared::Shared;
use m3_bucket::claimant::{Claimant, Holder};
use m3_bucket::directory::Stubs;
use m3_bucket::inventory::{Inventory, ObjectState, Offer};
use m3_bucket::job::Job;
use m3_bucket::plan::{OBJECT_BYTES_MAX, Plan, Planner, Round, Situation};
use m3_bucket::status::NamespaceStatus;
use m3_bucket::store::ObjectStore;
use m3_bucket::{BucketError, Text, Timing};
use m3_dbnode::DbNode;
use m3_io::budget::Share;
use m3_io::mesh::Port;
use m3_io::time::{self, Monotonic};
use m3_io::{Semaphore, boxed, spawn};
use m3_metric::NamespaceId;
use m3_shard::block::ObjectId;
use rounds::Listing;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// A namespace whose files have not changed is planned again after this many checks for work,
/// because a period can become old enough to upload just by the passing of time.
const IDLE_LOOKS: u32 = 30;

/// An exponential backoff. Each pause is twice as long as the previous one if it follows soon after
/// it, and otherwise starts again at the shortest length.
#[derive(Clone, Copy, Debug, Default)]
struct Cooldown {
    /// When the last pause began, and its length.
    last: Option<(Monotonic, Duration)>,
}

impl Cooldown {
    fn is_over(self) -> bool {
        self.last.is_none_or(|(begun, pause)| time::now().since(begun) >= pause)
    }

    /// Returns the state after starting a new pause now. The pause is `shortest`, or twice the
    /// previous one if that was recent, but at most `longest`.
    fn next(self, shortest: Duration, longest: Duration) -> Self {
        let is_recent = |(begun, pause): &(Monotonic, Duration)| {
            time::now().since(*begun) < 2 * *pause + 2 * shortest
        };
        let pause = self.last.filter(is_recent).map_or(shortest, |(_, pause)| 2 * pause);
        Self { last: Some((time::now(), pause.min(longest))) }
    }
}

/// The state of the bucket work for one namespace, as of the last listing of its files.
#[derive(Debug, Default)]
struct Summary {
    /// The objects that peers may adopt from this node; `None` while the node has no placement.
    offers: Option<Vec<Offer>>,
    status: NamespaceStatus,
    /// Whether the files were listed since the node started. Until then the other fields are only
    /// defaults.
    is_listed: bool,
    has_corrupt_stubs: bool,
    plan: Plan,
    /// A hash of the files that `plan` was made for, and the node's total uptime at that moment.
    planned: Option<(u64, Duration)>,
    /// A hash of the namespace's stubs and tombstones as they were last written to the claim.
    claimed: Option<u64>,
    /// The last failure, until a round succeeds or nothing is left to do.
    failure: Option<String>,
    /// When stubs may be adopted, restored or downloaded again after a failure.
    retry_at: Option<Monotonic>,
}

pub struct BucketManager {
    shared: Arc<Shared>,
    node: Rc<DbNode>,
    port: Rc<Port<Message>>,
    cluster: ClusterCell,
    store: Rc<ObjectStore>,
    timing: Timing,
    /// Held while files are rewritten, by this or by a deletion.
    purging: Semaphore,
    /// Held during a deletion, while the cores may have different tombstones.
    deleting: Semaphore,
    claimant: Claimant,
    stubs: Stubs,
    planner: RefCell<Planner>,
    summaries: RefCell<BTreeMap<NamespaceId, Summary>>,
    /// The node's objects that are lost, or marked for deletion. Intact objects have no entry.
    states: RefCell<BTreeMap<ObjectId, ObjectState>>,
    is_verified: Cell<bool>,
    claims: RefCell<claims::ClaimsState>,
    peers: RefCell<peers::Peers>,
    /// The backoff between requests that the cores flush old samples.
    flushes: Cell<Cooldown>,
    /// The backoff after an upload whose object could not be used. Each such upload leaves an
    /// unused object in the bucket for days.
    uploads: Cell<Cooldown>,
}

impl Coordinator {
    /// Runs the node's work on the bucket, on core 0. Returns only if that work cannot start.
    #[boxed]
    pub async fn run_bucket(&self, holder: Holder) -> Result<(), BucketError> {
        let store = Rc::clone(self.node.bucket().ok_or(BucketError::NoBucket)?);
        let data_dir = self.node.data_dir();
        let timing = store.setup.timing;
        let claimant = Claimant::start(Rc::clone(&store), data_dir, holder).await?;

        let uptime = self.node.shared().uptime.total();
        let mut planner = Planner::new(timing);
        let waits = claimant.record().waits.clone();
        let peers_changed_at = waits.map_or(uptime, |waits| planner.resume(&waits, uptime));

        let manager = Rc::new(BucketManager {
            shared: Arc::clone(&self.shared),
            node: Rc::clone(&self.node),
            port: Rc::clone(&self.port),
            cluster: Rc::clone(&self.cluster),
            claimant,
            store,
            timing,
            purging: self.deleter.purging.clone(),
            deleting: self.deleter.turn.clone(),
            stubs: Stubs::new(data_dir),
            planner: RefCell::new(planner),
            summaries: RefCell::default(),
            states: RefCell::default(),
            is_verified: Cell::new(false),
            claims: RefCell::default(),
            peers: RefCell::new(peers::Peers::new(peers_changed_at)),
            flushes: Cell::default(),
            uploads: Cell::default(),
        });

        assert!(self.deleter.bucket.set(Rc::clone(&manager)).is_ok(), "a node has one bucket");
        spawn(Rc::clone(&manager).keep_claim());
        self.polls.add(Subject::Objects, &manager);
        manager.work().await
    }
}

impl BucketManager {
    fn namespaces(&self) -> Vec<NamespaceId> {
        self.node.catalog().storage().into_iter().map(|(id, _)| id).collect()
    }

    fn with_summary<T>(&self, namespace: NamespaceId, work: impl FnOnce(&mut Summary) -> T) -> T {
        work(self.summaries.borrow_mut().entry(namespace).or_default())
    }

    fn uptime(&self) -> Duration {
        self.node.shared().uptime.total()
    }

    fn is_downloading(&self) -> bool {
        self.claimant.record().is_downloading
    }

    /// Forever does one round of jobs in each namespace in turn, and sleeps when none has work.
    async fn work(&self) -> ! {
        loop {
            let namespaces = self.namespaces();
            self.summaries.borrow_mut().retain(|id, _| namespaces.contains(id));
            self.forget_removed_peers();

            let mut has_worked = false;
            for namespace in namespaces {
                match Box::pin(self.step(namespace)).await {
                    Ok(has_work) => has_worked |= has_work,
                    Err(BucketError::Stopping) => std::future::pending().await,
                    Err(error) => self.note_failure(namespace, &error),
                }
            }

            Box::pin(self.save_waits()).await;
            if !has_worked {
                time::tick(self.timing.check_every).await;
            }
        }
    }

    async fn save_waits(&self) {
        let changed_at = self.peers.borrow().changed_at;
        let waits = self.planner.borrow().long_waits(&self.namespaces(), self.uptime(), changed_at);
        self.claimant.save_waits(waits).await;
    }

    fn note_failure(&self, namespace: NamespaceId, error: &BucketError) {
        let text = error.to_string();
        let before = self.with_summary(namespace, |summary| summary.failure.replace(text.clone()));
        if before.is_none() {
            tracing::warn!(
                namespace = namespace.0,
                error = text,
                "work on the bucket has failed, and is retried"
            );
        }
    }

    /// Does the next piece of work on a namespace's block files in the bucket, such as uploading
    /// those of one time range. Returns false if it had nothing to do.
    async fn step(&self, namespace: NamespaceId) -> Result<bool, BucketError> {
        let _purging = self.purging.acquire(1).await;
        let Some(listing) = self.refresh_listing(namespace).await? else { return Ok(false) };
        let Some(situation) = self.situation(false) else { return Ok(false) };
        let round = self.plan(&listing.inventory, &situation);
        if !self.is_verified.get() {
            return Ok(false);
        }

        if self.with_summary(namespace, |summary| summary.retry_at) <= Some(time::now()) {
            let stepped = self.step_on_stubs(&listing, round.is_none()).await;
            let retry_at = stepped.is_err().then(|| time::now().plus(self.timing.retry_after));
            self.with_summary(namespace, |summary| summary.retry_at = retry_at);
            if stepped? {
                return Ok(true);
            }
        }

        // Local samples may be removed only after this node's claim, the list that protects its
        // objects from garbage collection, names the objects that have those samples.
        let claimed = self.with_summary(namespace, |summary| summary.claimed);
        if claimed != Some(self.claim_fingerprint(&listing.inventory)) {
            return Ok(false);
        }

        let Some(Round { range_ns, .. }) = round else {
            self.request_flush_if_wanted(namespace).await?;
            self.with_summary(namespace, |summary| {
                summary.failure.take_if(|_| !summary.plan.is_waiting && summary.retry_at.is_none());
            });
            return Ok(false);
        };
        let done = self.run_period(namespace, range_ns, false).await;
        if !matches!(done, Ok(true)) {
            self.planner.borrow_mut().postpone(namespace, range_ns, self.uptime());
        }
        if matches!(done, Err(BucketError::NotAdopted(_))) {
            let Timing { retry_after, takeover, .. } = self.timing;
            // Pause uploads, with a backoff that doubles if this failure recurs soon. The first
            // pause must be long compared with an upload. Otherwise the next failure would come too
            // late to count as a recurrence, and the pauses would never grow.
            self.uploads
                .update(|cooldown| cooldown.next(retry_after.max(takeover / 12), 4 * takeover));
        }
        self.with_summary(namespace, |summary| summary.failure.take_if(|_| done.is_ok()));
        done
    }

    /// Does one piece of work on stubs, the local files with the labels and index of objects in the
    /// bucket. First it renews the node's claim (its list of objects to keep) if that is outdated.
    /// Then it writes stubs for objects that peers have uploaded, or restores corrupt stubs, or, if
    /// `is_idle`, downloads the objects of one time range. Returns whether any stub has changed.
    async fn step_on_stubs(&self, listing: &Listing, is_idle: bool) -> Result<bool, BucketError> {
        let Listing { inventory, corrupt_stubs } = listing;
        let namespace = inventory.namespace;
        let fingerprint = self.claim_fingerprint(inventory);
        if self.with_summary(namespace, |summary| summary.claimed) != Some(fingerprint) {
            self.renew().await?;
            self.with_summary(namespace, |summary| summary.claimed = Some(fingerprint));
        }

        if !self.offered_adoptions(inventory).is_empty() {
            return self.run_round(namespace, None, |now| self.offered_adoptions(now)).await;
        }
        if !corrupt_stubs.is_empty() {
            return self.restore_stubs(inventory, corrupt_stubs).await.map(|()| true);
        }

        let readable = inventory.stubs.iter().filter(|one| one.state != ObjectState::Lost);
        let Some(next) =
            readable.max_by_key(|one| one.name()).filter(|_| is_idle && self.is_downloading())
        else {
            return Ok(false);
        };
        self.download(inventory, next.stub.object.range_ns).await
    }

    /// Downloads the bucket's objects for `range_ns`, and returns whether there were any. The full
    /// block files replace the stubs, which have only the objects' labels and index.
    async fn download(
        &self,
        inventory: &Inventory,
        range_ns: (i64, i64),
    ) -> Result<bool, BucketError> {
        let of_period = |inventory: &Inventory| {
            let stubs = inventory.stubs.iter().filter(|one| one.stub.object.range_ns == range_ns);
            stubs.filter(|one| one.state != ObjectState::Lost).cloned().collect::<Vec<_>>()
        };
        let objects = of_period(inventory).into_iter().map(|one| Text(one.id()));
        self.claimant.update(|record| record.downloaded.extend(objects)).await?;

        let jobs = |now: &Inventory| of_period(now).into_iter().map(Job::Download).collect();
        self.run_round(inventory.namespace, None, jobs).await
    }

    /// Plans the next jobs on the bucket for a namespace, such as uploads; `None` if there are
    /// none. While no work is pending and no file changes, planning is skipped for [`IDLE_LOOKS`]
    /// checks.
    fn plan(&self, inventory: &Inventory, situation: &Situation) -> Option<Round> {
        let fingerprint = inventory.fingerprint();
        let is_current = |(of, at): (u64, Duration)| {
            of == fingerprint
                && situation.uptime.saturating_sub(at) < self.timing.check_every * IDLE_LOOKS
        };

        self.with_summary(inventory.namespace, |summary| {
            if summary.plan.is_waiting || !summary.planned.is_some_and(is_current) {
                summary.plan = self.planner.borrow_mut().plan(inventory, situation);
                summary.planned = Some((fingerprint, situation.uptime));
            }
            summary.plan.round.take()
        })
    }

    async fn run_period(
        &self,
        namespace: NamespaceId,
        range_ns: (i64, i64),
        is_cleaning: bool,
    ) -> Result<bool, BucketError> {
        let jobs = |inventory: &Inventory| {
            let Some(situation) = self.situation(is_cleaning) else { return Vec::new() };
            self.planner.borrow_mut().jobs_of(inventory, range_ns, &situation)
        };
        self.run_round(namespace, Some(range_ns), jobs).await
    }

    /// The state of the node that the planner needs; `None` while a cluster node has no placement.
    fn situation(&self, is_cleaning: bool) -> Option<Situation> {
        let now_ns = self.node.now_ns();
        let after = self.store.setup.options.after;
        let after =
            self.node.retention.uploads_early_after.get().map_or(after, |early| early.min(after));
        let after_ns = i64::try_from(after.as_nanos()).unwrap_or(i64::MAX);
        let storage = self.node.shared();
        // Limit the size of an object by the memory limit, since an upload holds the labels of all
        // its files in memory. They are a few percent of the files' bytes.
        let memory = Share::BucketObjects.of_or_unlimited(storage.memory.limit());

        Some(Situation {
            uptime: self.uptime(),
            now_ns,
            uploads_before_ns: if self.is_downloading() {
                i64::MIN
            } else {
                now_ns.saturating_sub(after_ns)
            },
            groups: self.groups()?,
            may_upload: self.obstacle().is_none() && (is_cleaning || self.uploads.get().is_over()),
            is_cleaning,
            peers_changed_at: self.peers.borrow().changed_at,
            object_bytes_max: OBJECT_BYTES_MAX.min(memory / u64::from(storage.shards.core_count)),
        })
    }

    /// Has the cores flush if old samples would otherwise stay in the memory of an idle node, and
    /// never be uploaded. The flushes back off, so that a trickle of old samples does not cause one
    /// flush per sample.
    async fn request_flush_if_wanted(&self, namespace: NamespaceId) -> Result<(), BucketError> {
        let Timing { settle, takeover, .. } = self.timing;
        let is_wanted = self.with_summary(namespace, |summary| summary.plan.wants_flush);
        if !is_wanted || !self.flushes.get().is_over() {
            return Ok(());
        }

        self.flushes.update(|cooldown| cooldown.next(settle / 2, takeover));
        self.port.call_all(|back| CoreTask::Flush(back).into()).await?;
        Ok(())
    }

    /// For `clean_tombstones`: rewrites the objects in the bucket that contain deleted samples. The
    /// replicas of each object have an order in which they may upload it, and this node rewrites
    /// only the objects for which it comes first.
    pub(crate) async fn rewrite_deleted(&self, namespace: NamespaceId) -> Result<(), BucketError> {
        loop {
            let _purging = self.purging.acquire(1).await;
            let Some(Listing { inventory, .. }) = self.refresh_listing(namespace).await? else {
                return Ok(());
            };
            let Some(situation) = self.situation(true) else { return Ok(()) };
            let plan = self.planner.borrow_mut().plan(&inventory, &situation);

            match (plan.round, self.obstacle()) {
                (Some(round), _) => {
                    self.check_verified()?;
                    if !self.run_period(namespace, round.range_ns, true).await? {
                        return Err(BucketError::Busy);
                    }
                }
                (None, Some(why)) if plan.has_deleted => return Err(BucketError::Blocked(why)),
                (None, _) => return Ok(()),
            }
        }
    }
}
