//! Carries out a round of jobs: lists the files of all cores, claims the new objects, runs each job
//! on the core that keeps its files, and has all cores use the results.
//!
//! The caller must hold the `purging` lock. It ensures that no tombstone is dropped, and that no
//! other task rewrites a file, while a job relies on the list of files.

use super::BucketManager;
use crate::message::bucket::CoreTask;
use m3_bucket::BucketError;
use m3_bucket::inventory::{Inventory, LocalFile, ObjectState};
use m3_bucket::job::{Assignment, Job, Outcome};
use m3_bucket::status::NamespaceStatus;
use m3_dbnode::replica::Period;
use m3_dbnode::storage::{CorruptFile, KeptBlockFile, RewrittenFile};
use m3_io::{CoreId, time, try_join_all};
use m3_metric::{NamespaceId, Timestamp, btree};
use m3_shard::block::{BlockError, ObjectId, RandomId, Volume};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The most jobs in one round. A round reserves this many file numbers, one for each job.
const JOBS_MAX: u32 = 256;
/// How many objects a core adopts concurrently. An adoption mostly waits for the bucket.
const ADOPTIONS_AT_ONCE: usize = 8;
/// The most attempts to reserve file numbers, and the pause between them. An attempt fails if a
/// flush has just taken one of the numbers.
const RESERVATIONS_MAX: u32 = 100;
const RESERVE_EVERY: Duration = Duration::from_millis(50);

/// The files of a namespace on all cores.
pub(super) struct Listing {
    pub(super) inventory: Inventory,
    pub(super) corrupt_stubs: BTreeSet<CorruptFile>,
}

impl BucketManager {
    /// Lists a namespace's local block files and its stubs (the local index files of objects in the
    /// bucket) on all cores; `None` if the namespace is gone.
    pub(super) async fn list_files(
        &self,
        namespace: NamespaceId,
    ) -> Result<Option<Listing>, BucketError> {
        let cores = self.port.call_all(|back| CoreTask::ListFiles(namespace, back).into()).await?;
        let Some(mut inventory) = self.empty_inventory(namespace) else { return Ok(None) };
        let mut corrupt_stubs = BTreeSet::new();
        let lost: Vec<_> = cores.iter().flat_map(|core| &core.lost).copied().collect();

        for core in cores {
            inventory.unflushed.extend(core.unflushed);
            corrupt_stubs.extend(core.corrupt_stubs);
            for KeptBlockFile { file, is_recent } in core.kept {
                if !file.name.is_stub() {
                    inventory.local.push(LocalFile { file, is_recent });
                    continue;
                }

                let stub = match self.stubs.get((namespace, file.name)).await {
                    Ok(stub) => stub,
                    Err(error) => {
                        return Err(self.inspect(period_of(namespace, &file.name), error).await);
                    }
                };
                if lost.contains(&file) {
                    self.note_lost(stub.object.id);
                }
                let state = self.states.borrow().get(&stub.object.id).copied();
                inventory.push(file, stub, state.unwrap_or(ObjectState::Intact));
            }
        }
        Ok(Some(Listing { inventory, corrupt_stubs }))
    }

    fn empty_inventory(&self, namespace: NamespaceId) -> Option<Inventory> {
        let catalog = self.node.catalog();
        let (_, options) = catalog.storage().into_iter().find(|(id, _)| *id == namespace)?;
        let named = catalog.namespaces.iter().find(|one| one.id == namespace);
        let layout = self.cluster.get().and_then(|cluster| cluster.layout());

        Some(Inventory {
            namespace,
            namespace_name: named
                .map_or_else(|| format!("number {}", namespace.0), |one| one.name.clone()),
            block: options.block,
            retention: options.retention,
            kept_from_ns: if catalog.is_deleted(namespace) {
                i64::MAX
            } else {
                self.node.kept_from(namespace)
            },
            is_replica: self.claimant.holder.cluster.is_some(),
            cores: self.node.shared().shards,
            shard_count: layout.map_or(1, |layout| layout.topology.shard_count()),
            local: Vec::new(),
            stubs: Vec::new(),
            unflushed: Vec::new(),
            tombstones: self.node.deleter.tombstones(namespace),
        })
    }

    /// Lists the files of a namespace, and updates the status and the list of objects that peers
    /// are told about. This runs after every batch of jobs, so peers can learn of an uploaded
    /// object before its samples are removed from any local file.
    pub(super) async fn refresh_listing(
        &self,
        namespace: NamespaceId,
    ) -> Result<Option<Listing>, BucketError> {
        debug_assert_eq!(self.purging.available(), 0, "no stub is replaced meanwhile");
        let has_placement = self.groups().is_some();
        let Some(listing) = self.list_files(namespace).await? else { return Ok(None) };

        let Inventory { local, stubs, namespace_name, .. } = &listing.inventory;
        let objects = btree::set(stubs.iter().map(|one| one.stub.object_ref()));
        self.with_summary(namespace, |summary| {
            summary.offers = has_placement.then(|| listing.inventory.offers().collect());
            summary.is_listed = true;
            summary.has_corrupt_stubs = !listing.corrupt_stubs.is_empty();
            summary.status = NamespaceStatus {
                name: namespace_name.clone(),
                local_bytes: local.iter().map(|one| one.file.bytes).sum(),
                stub_bytes: stubs.iter().map(|one| one.file.bytes).sum(),
                bucket_bytes: objects.iter().map(|object| object.bytes).sum(),
                objects: objects.len() as u64,
            };
        });
        Ok(Some(listing))
    }

    /// Handles the `error` of a read. If an object is missing from the bucket, it records that. If
    /// a file is corrupt or gone, it has the cores verify their files in the time range `period`.
    /// Returns the error for the caller to pass on.
    async fn inspect(&self, period: Period, error: BlockError) -> BucketError {
        if let Some(object) = error.lost_object() {
            self.note_lost(object);
        } else if error.is_corruption() || error.is_gone() {
            let _ = self.port.call_all(|back| CoreTask::Scrub(period, back).into()).await;
        }
        error.into()
    }

    /// Lists the files again, calls `plan` to get jobs for them, and runs the jobs. The files in
    /// `range_ns` are not compacted meanwhile. Returns whether there were any jobs. A failed job
    /// does not stop the others.
    pub(super) async fn run_round(
        &self,
        namespace: NamespaceId,
        range_ns: Option<(i64, i64)>,
        plan: impl FnOnce(&Inventory) -> Vec<Job>,
    ) -> Result<bool, BucketError> {
        let pinned = range_ns.map(|(first_ns, last_ns)| Period { namespace, first_ns, last_ns });
        self.port.call_all(|back| CoreTask::Pin(pinned, back).into()).await?;

        let run = async {
            let Some((inventory, first, planned_ns)) = self.begin_round(namespace).await? else {
                return Ok(false);
            };
            let jobs = plan(&inventory);
            let assignments = self.assign(jobs, (Arc::new(inventory), first, planned_ns))?;

            let objects: Vec<_> = assignments.iter().filter_map(|one| one.object).collect();
            self.claimant.hold(&objects);
            let done = self.run_jobs(&assignments, !objects.is_empty()).await;
            self.claimant.release(&objects);
            done.map(|()| !assignments.is_empty())
        };
        let done = Box::pin(run).await;

        self.port.call_all(|back| CoreTask::Pin(None, back).into()).await?;
        self.refresh_listing(namespace).await?;
        done
    }

    /// Prepares a batch of jobs on the bucket: reserves numbers for their new files on all cores,
    /// and then lists the existing files. Returns the list, the first reserved number and the
    /// current time. No series are deleted meanwhile. So every deletion is either among the listed
    /// tombstones, or comes later and then covers the jobs' new files too.
    async fn begin_round(
        &self,
        namespace: NamespaceId,
    ) -> Result<Option<(Inventory, Volume, i64)>, BucketError> {
        for _ in 0..RESERVATIONS_MAX {
            let no_deletion = self.deleting.acquire(1).await;
            let cores = self.port.call_all(|back| CoreTask::LastVolume(back).into()).await?;
            let last = cores.into_iter().max().expect("a node has a core");
            let first = Volume { number: last.number + 1, ..last };
            let reserve =
                |back| CoreTask::Reserve(first.number..first.number + JOBS_MAX, back).into();

            if self.port.call_all(reserve).await?.into_iter().all(|is_free| is_free) {
                let planned_ns = self.node.now_ns();
                let listing = self.list_files(namespace).await?;
                return Ok(listing.map(|listing| (listing.inventory, first, planned_ns)));
            }
            drop(no_deletion);
            time::sleep(RESERVE_EVERY).await;
        }
        Err(BucketError::Busy)
    }

    fn assign(
        &self,
        jobs: Vec<Job>,
        (inventory, first, planned_ns): (Arc<Inventory>, Volume, i64),
    ) -> Result<Vec<Arc<Assignment>>, BucketError> {
        let store = self.claimant.record().store.0;
        let mut assignments = Vec::new();
        for (job, number) in jobs.into_iter().zip(first.number..first.number + JOBS_MAX) {
            let object = match &job {
                Job::Upload(_) => Some(ObjectId { store, id: RandomId::generate()? }),
                Job::Adopt(offer) => Some(offer.object.id),
                Job::Restore { object, .. } => Some(object.id),
                _ => None,
            };
            let inventory = Arc::clone(&inventory);
            let volume = Volume { number, ..first };
            assignments.push(Arc::new(Assignment { job, inventory, object, volume, planned_ns }));
        }
        Ok(assignments)
    }

    async fn run_jobs(
        &self,
        assignments: &[Arc<Assignment>],
        has_objects: bool,
    ) -> Result<(), BucketError> {
        if has_objects {
            self.renew().await?;
        }
        if assignments.iter().any(|one| matches!(one.job, Job::Upload(_))) {
            Box::pin(self.check_place()).await?;
        }

        let mut by_core: BTreeMap<CoreId, Vec<&Arc<Assignment>>> = BTreeMap::new();
        for assignment in assignments {
            let (keeper, _) = self.node.shared().shards.cores_of(assignment.job.part());
            by_core.entry(keeper).or_default().push(assignment);
        }

        // `try_join_all` would cancel the other jobs on an error, so each job's result is put in
        // `Ok`.
        let run_on = async |(core, assignments): (CoreId, Vec<&Arc<Assignment>>)| {
            let at_once =
                if matches!(assignments[0].job, Job::Adopt(_)) { ADOPTIONS_AT_ONCE } else { 1 };
            let run = async |assignment| Ok::<_, BucketError>(self.run_job(core, assignment).await);
            try_join_all(at_once, assignments.into_iter().map(&run)).await
        };
        let results = try_join_all(usize::MAX, by_core.into_iter().map(&run_on)).await?;
        results.into_iter().flatten().collect()
    }

    async fn run_job(&self, core: CoreId, assignment: &Arc<Assignment>) -> Result<(), BucketError> {
        let namespace = assignment.inventory.namespace;
        let run = |back| CoreTask::Run(Arc::clone(assignment), back).into();
        let Outcome { added, replaced } = match self.port.call(core, run).await? {
            Ok(outcome) => outcome,
            Err(BucketError::Block(error)) => {
                let (first_ns, last_ns) = assignment.job.range_ns();
                return Err(self.inspect(Period { namespace, first_ns, last_ns }, error).await);
            }
            Err(error) => return Err(error),
        };

        if let Some(stub) = added {
            let add = |back| CoreTask::AddStub(Arc::clone(assignment), stub, back).into();
            self.port.call_all(add).await?;
            self.log_added(assignment);
        }
        if !replaced.is_empty() {
            let files = replaced.iter().map(|(name, by)| RewrittenFile { name: *name, by: *by });
            let files = Arc::new(files.collect::<Vec<_>>());
            self.port
                .call_all(|back| CoreTask::Replace(namespace, Arc::clone(&files), back).into())
                .await?;
            self.node.deleter.remove_rewritten(namespace, &files).await;
        }

        self.planner.borrow_mut().note_done(namespace, &assignment.job, &replaced);
        Ok(())
    }

    fn log_added(&self, assignment: &Assignment) {
        let Assignment { job: Job::Upload(upload), inventory, object: Some(object), .. } =
            assignment
        else {
            return;
        };
        let namespace = &inventory.namespace_name;
        let [from, to] = [upload.range_ns.0, upload.range_ns.1].map(|ns| Timestamp(ns).second());
        if upload.stubs.is_empty() {
            tracing::info!(namespace, %from, %to, %object, "uploaded a period to the bucket");
            return;
        }

        let delete_after = self.store.setup.options.delete_after;
        tracing::info!(
            namespace, %from, %to, %object, ?delete_after,
            "rewrote a period in the bucket. Its earlier objects are deleted blocks.bucket.deleteAfter \
             after no node, snapshot or backup needs them"
        );
    }
}

pub(super) const fn period_of(namespace: NamespaceId, name: &m3_shard::block::BlockName) -> Period {
    Period { namespace, first_ns: name.start_ns, last_ns: name.last_ns }
}
