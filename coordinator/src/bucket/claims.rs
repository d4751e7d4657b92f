//! Renews the node's claim, checks its objects, and collects garbage.

use super::rounds::period_of;
use super::{BucketManager, Cooldown};
use crate::message::bucket::CoreTask;
use m3_bucket::claim::{self, ClaimedNamespace, StoredClaim};
use m3_bucket::collect::{self, Survey};
use m3_bucket::directory::Record;
use m3_bucket::inventory::{Inventory, ObjectState, fingerprint};
use m3_bucket::status::ClaimStatus;
use m3_bucket::{BucketError, Text, Timing};
use m3_dbnode::snapshots::SNAPSHOTS_DIR;
use m3_io::time::{self, Monotonic};
use m3_metric::NamespaceId;
use m3_metric::btree;
use m3_shard::block::{BlockName, ObjectId, ObjectRef, RandomId, stub};
use m3_shard::register::NamespaceFile;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// Until the bucket has been reached once, the pause after a failure is divided by this number.
const STARTING_FACTOR: u32 = 4;
/// How far this node's estimate of the bucket's clock may lag behind that clock.
const CLOCK_ERROR_NS: i64 = 5_000_000_000;

#[derive(Debug, Default)]
pub(super) struct ClaimsState {
    /// The objects of the stubs in the last claim.
    objects: BTreeSet<ObjectRef>,
    checked_at: Option<Monotonic>,
    /// The time between two checks while objects are lost. It doubles after each check, since a
    /// check may download those objects.
    recheck_after: Duration,
    pub(super) collected_at: Option<Monotonic>,
    /// The claims that the last garbage collection found, for the status.
    pub(super) all: Vec<ClaimStatus>,
    /// The problem to report if this node lacks objects that it had before it lost its disk or its
    /// commit log.
    pub(super) history: Option<String>,
    /// When the node first searched for claims from before such a loss since it started, by the
    /// bucket's clock.
    first_search_ns: Option<i64>,
    /// Whether the last check found none of `objects` in the bucket. After a change of the bucket's
    /// URL or endpoint, one missing object is enough.
    pub(super) is_none_found: bool,
    pub(super) failure: Option<String>,
    /// Why the last garbage collection has failed.
    pub(super) collect_failure: Option<String>,
    collections: Cooldown,
}

impl ClaimsState {
    /// Whether the node had no objects in the bucket when it last wrote the list of those it needs
    /// (its claim).
    pub(super) fn has_no_stubs(&self) -> bool {
        self.objects.is_empty()
    }
}

impl BucketManager {
    /// Writes a new claim: the list of objects in the bucket that garbage collection must keep for
    /// this node. Those are the objects for which it has a stub, a local file with the labels and
    /// index. If a stub that is in use has disappeared from the disk, the cores are told to
    /// quarantine it.
    pub(super) async fn renew(&self) -> Result<(), BucketError> {
        let mut objects = BTreeSet::new();
        let mut missing = Vec::new();
        let scan = async || {
            // Block the removal of files. Otherwise the scan could miss both a stub file that is
            // being replaced and its replacement.
            let _no_removal = self.node.files.hold_snapshots().await;
            let contents = self
                .stubs
                .scan(SNAPSHOTS_DIR, &self.listed_files(BlockName::is_stub).await?)
                .await?;
            let stubs = contents.namespaces.iter().flat_map(|namespace| &namespace.stubs);
            objects.extend(stubs.map(|one| ObjectRef { id: one.object.0, bytes: one.bytes }));
            missing.clone_from(&contents.missing);
            Ok(contents)
        };
        Box::pin(self.claimant.renew(self.members(), scan)).await?;
        self.claims.borrow_mut().objects = objects;

        for (namespace, name) in missing {
            let period = period_of(namespace, &name);
            self.port.call_all(|back| CoreTask::Scrub(period, back).into()).await?;
        }
        Ok(())
    }

    /// The block files that the cores serve, and the quarantined stubs (local index files of
    /// objects in the bucket), filtered by `is_wanted`.
    async fn listed_files(
        &self,
        is_wanted: fn(&BlockName) -> bool,
    ) -> Result<BTreeSet<NamespaceFile>, BucketError> {
        let mut listed = BTreeSet::new();
        for namespace in self.namespaces() {
            let list = |back| CoreTask::ListFiles(namespace, back).into();
            for core in self.port.call_all(list).await? {
                let served = core.kept.iter().map(|one| one.file.name);
                let corrupt = core.corrupt_stubs.iter().map(|file| file.name);
                listed
                    .extend(served.chain(corrupt).filter(is_wanted).map(|name| (namespace, name)));
            }
        }
        Ok(listed)
    }

    /// A hash of what the node's claim, its list of objects to keep in the bucket, should record
    /// about a namespace. When the hash changes, the claim must be written again.
    pub(super) fn claim_fingerprint(&self, inventory: &Inventory) -> u64 {
        let for_attach = (!inventory.stubs.is_empty())
            .then(|| (self.node.catalog().namespaces_digest, self.members()));
        fingerprint(&(inventory.stubs_fingerprint(), for_attach, self.is_downloading()))
    }

    pub(super) fn check_verified(&self) -> Result<(), BucketError> {
        let why =
            || self.claims.borrow().failure.clone().unwrap_or("the node is starting".to_owned());
        if self.is_verified.get() { Ok(()) } else { Err(BucketError::Unverified(why())) }
    }

    pub(super) fn note_lost(&self, object: ObjectId) {
        let is_own = self.claims.borrow().objects.iter().any(|own| own.id == object);
        if is_own
            && self.states.borrow_mut().insert(object, ObjectState::Lost) != Some(ObjectState::Lost)
        {
            tracing::error!(%object, "an object is missing or corrupt; results lack its samples and carry a warning");
            self.claims.borrow_mut().recheck_after = self.timing.retry_after;
            self.shared.health.lacks_objects.store(true, Relaxed);
        }
    }

    /// Does three things in the bucket whenever each is due: renews the claim (the list of objects
    /// that this node needs), checks that those objects exist, and collects garbage. Never returns.
    pub(super) async fn keep_claim(self: Rc<Self>) {
        loop {
            let failure =
                Box::pin(self.do_what_is_due()).await.err().map(|error| error.to_string());
            let pause = match &failure {
                None => self.timing.check_every,
                Some(_) if self.is_verified.get() => self.timing.retry_after,
                Some(_) => self.timing.retry_after / STARTING_FACTOR,
            };

            let before = std::mem::replace(&mut self.claims.borrow_mut().failure, failure.clone());
            if let (None, Some(error)) = (before, failure) {
                tracing::warn!(error, "the bucket cannot be used, and is tried again");
            }
            time::sleep(pause).await;
        }
    }

    async fn do_what_is_due(&self) -> Result<(), BucketError> {
        let is_over =
            |at: Option<Monotonic>, span| at.is_none_or(|at| time::now().since(at) >= span);
        let has_lost = self.states.borrow().values().any(|state| *state == ObjectState::Lost);
        self.shared.health.lacks_objects.store(has_lost, Relaxed);

        let ClaimsState { checked_at, recheck_after, collected_at, collections, .. } =
            *self.claims.borrow();
        let must_check = !self.is_verified.get() || has_lost && is_over(checked_at, recheck_after);
        let must_collect =
            is_over(collected_at, self.timing.collect_every) && collections.is_over();

        if must_check
            || must_collect
            || is_over(self.claimant.renewed_at(), self.timing.renew_every)
        {
            self.renew().await?;
        }
        if must_check || must_collect {
            let surveys = self.check_objects().await?;
            if must_collect {
                let failure = self.collect(&surveys).await.err().map(|error| error.to_string());
                self.note_collection(failure);
            }
        }

        if self.claimant.record().runs.len() > 1 && self.are_stubs_intact() {
            let deleted = self.claimant.delete_earlier_runs(self.uptime()).await?;
            self.claims.borrow_mut().all.retain(|one| !deleted.contains(&one.key));
        }
        Ok(())
    }

    /// Whether the files of all namespaces have been listed, and no stub (the local index file of
    /// an object in the bucket) is quarantined as corrupt. Such an object may be protected from
    /// garbage collection only by a claim, or list of needed objects, from before the last restart.
    /// That claim must then be kept.
    fn are_stubs_intact(&self) -> bool {
        let summaries = self.summaries.borrow();
        let is_intact =
            |id| summaries.get(id).is_some_and(|of| of.is_listed && !of.has_corrupt_stubs);
        self.namespaces().iter().all(is_intact)
    }

    /// Records the outcome of a garbage collection in the bucket. A failure may persist, for
    /// example if a node's list of needed objects is unreadable. So it only delays the next
    /// collection, and blocks no other work.
    fn note_collection(&self, failure: Option<String>) {
        let mut claims = self.claims.borrow_mut();
        if let Some(error) = &failure {
            tracing::warn!(error, "garbage collection in the bucket has failed, and is retried");
            let Timing { retry_after, collect_every, .. } = self.timing;
            claims.collections = claims.collections.next(retry_after, collect_every);
        }
        claims.collect_failure = failure;
    }

    /// Before an upload: fails if the configured endpoint no longer leads to the storage that has
    /// this node's objects. It probes one object, and checks all only if that one is missing.
    pub(super) async fn check_place(&self) -> Result<(), BucketError> {
        let is_lost = |id: &ObjectId| self.states.borrow().get(id) == Some(&ObjectState::Lost);
        let probed = self.claims.borrow().objects.iter().map(|one| one.id).min_by_key(is_lost);
        let Some(probed) = probed else { return Ok(()) };
        if self.store.client().exists(&probed.to_string()).await? {
            return Ok(());
        }

        self.check_objects().await?;
        self.misplacement().map_or(Ok(()), |why| Err(BucketError::Blocked(why)))
    }

    /// Lists the bucket to find out which of the objects that this node needs are missing, or are
    /// marked for deletion by garbage collection.
    async fn check_objects(&self) -> Result<BTreeMap<RandomId, Survey>, BucketError> {
        let objects = self.claims.borrow().objects.clone();
        let mut surveys = BTreeMap::new();
        for store in self.claimant.stores() {
            surveys.insert(store, Survey::of(self.store.client(), store).await?);
        }

        for object in &objects {
            let Some(survey) = surveys.get(&object.id.store) else { continue };
            let was_lost = self.states.borrow().get(&object.id) == Some(&ObjectState::Lost);
            if survey.objects.get(&object.id) != Some(&object.bytes) {
                self.note_lost(object.id);
            } else if was_lost && stub::verify(&self.store.reader(), *object).await.is_err() {
                continue;
            } else if survey.marks.contains_key(&object.id) {
                self.states.borrow_mut().insert(object.id, ObjectState::Marked);
            } else {
                self.states.borrow_mut().remove(&object.id);
            }
        }

        // A new URL or endpoint must have all objects. If it lacks some, it may be an outdated copy
        // of the bucket.
        let is_there = |object: &ObjectRef| {
            surveys.values().any(|survey| survey.objects.contains_key(&object.id))
        };
        let is_found = match self.former_place() {
            Some(_) => objects.iter().all(is_there),
            None => objects.is_empty() || objects.iter().any(is_there),
        };

        let url = self.store.setup.url.to_string();
        let endpoint = self.store.client().bucket().endpoint();
        let is_recorded =
            self.former_place().is_none() && self.claimant.record().endpoint == endpoint;
        if is_found && !is_recorded {
            self.claimant.update(|record| (record.url, record.endpoint) = (url, endpoint)).await?;
        }

        let mut claims = self.claims.borrow_mut();
        self.states.borrow_mut().retain(|id, _| claims.objects.iter().any(|own| own.id == *id));
        claims.is_none_found = !is_found;
        claims.checked_at = Some(time::now());
        claims.recheck_after = (2 * claims.recheck_after).min(self.timing.renew_every);
        self.is_verified.set(true);
        Ok(surveys)
    }

    async fn collect(&self, surveys: &BTreeMap<RandomId, Survey>) -> Result<(), BucketError> {
        let client = self.store.client();
        let mut all = Vec::new();
        for (store, survey) in surveys {
            let mut claims = claim::read_all(client, *store).await?;
            self.claimant.review(*store, &claims).await?;
            self.collect_in(survey, &claims).await?;
            all.append(&mut claims);
        }

        // Garbage collection keeps the objects that some node's claim lists. Under the key prefixes
        // that this node no longer uses, it has no claim. So collecting there is safe only after
        // `review` has found its claim under another prefix, which proves that listing claims
        // works.
        if !surveys.is_empty() && !self.is_downloading() && self.misplacement().is_none() {
            all.append(&mut self.collect_former_stores(surveys).await?);
        }
        let history = self.find_history(&mut all).await;
        if let Some(problem) = &history {
            tracing::warn!("{problem}");
        }
        if self.claimant.record().lacks_history != history.is_some() {
            self.claimant.update(|record| record.lacks_history = history.is_some()).await?;
        }

        let status_of = |one: &StoredClaim| {
            let status = ClaimStatus::of(one, client.bucket().now_ns());
            // After a downtime, the claim (list of needed objects) that this node wrote before the
            // restart is old. The node deletes that claim itself, so it is not reported as stale.
            ClaimStatus { stale: status.stale && !self.claimant.has_recorded(&one.key), ..status }
        };
        let mut claims = self.claims.borrow_mut();
        claims.collected_at = Some(time::now());
        claims.all = all.iter().map(status_of).collect();
        claims.history = history;
        Ok(())
    }

    /// Collects garbage in the stores (key prefixes in the bucket) where this node once had
    /// objects, but has none now. Returns the claims found there, each of which lists the objects
    /// that one node needs.
    async fn collect_former_stores(
        &self,
        current: &BTreeMap<RandomId, Survey>,
    ) -> Result<Vec<StoredClaim>, BucketError> {
        let client = self.store.client();
        let used = self.claimant.record().used_stores.clone();
        let mut all = Vec::new();

        for store in used.into_iter().filter(|store| !current.contains_key(&store.0)) {
            let survey = Survey::of(client, store.0).await?;
            if survey.objects.is_empty() && survey.marks.is_empty() {
                self.claimant.update(|record| record.used_stores.retain(|of| *of != store)).await?;
                continue;
            }

            let mut claims = claim::read_all(client, store.0).await?;
            self.collect_in(&survey, &claims).await?;
            all.append(&mut claims);
        }
        Ok(all)
    }

    async fn collect_in(&self, survey: &Survey, claims: &[StoredClaim]) -> Result<(), BucketError> {
        let collect::Collected { marked, deleted, deleted_bytes } =
            collect::collect(&self.store, survey, claims).await?;
        if marked + deleted > 0 {
            tracing::info!(marked, deleted, deleted_bytes, "collected objects that no claim names");
        }
        Ok(())
    }

    /// Returns a problem to report if the bucket has an old claim (a list of needed objects) under
    /// this node's name, with objects that the node no longer knows, as after the loss of its disk.
    /// A node without any objects also searches the bucket's other key prefixes for such claims,
    /// and adds them to `known`.
    async fn find_history(&self, known: &mut Vec<StoredClaim>) -> Option<String> {
        let holder = &self.claimant.holder;
        if self.is_downloading() {
            return None;
        }
        let is_former = |one: &StoredClaim| {
            one.claim.name == holder.node
                && !self.claimant.has_written(&one.key)
                && !self.claimant.has_recorded(&one.key)
                && !self.claimant.record().attached.contains(one.holder())
        };

        // A cluster node ignores its old claims (lists of needed objects) under the cluster's own
        // key prefixes: it learns of those objects from its peers.
        let skipped = if holder.cluster.is_some() { known.len() } else { 0 };
        if self.claims.borrow().has_no_stubs() || self.claimant.record().lacks_history {
            known.extend(self.abandoned_claims().await.into_iter().filter(is_former));
        }

        let own = btree::set(self.claims.borrow().objects.iter().map(|one| one.id));
        // A restore from a backup turns objects into local files. Those objects are not missing.
        let local = self.listed_files(|name| !name.is_stub()).await.unwrap_or_default();
        let count_lacking = |one: &StoredClaim| -> usize {
            let count_in = |namespace: &ClaimedNamespace| {
                let is_local = |name: BlockName| {
                    name.is_stub()
                        && local.contains(&(NamespaceId(namespace.number), name.downloaded()))
                };
                let foreign = namespace.stubs.iter().filter(|stub| !own.contains(&stub.object.0));
                foreign.filter(|stub| !BlockName::parse(&stub.file).is_some_and(is_local)).count()
            };
            one.claim.namespaces.iter().map(count_in).sum()
        };
        let former = known[skipped..].iter().filter(|one| is_former(one));
        let (count, key) = former.map(|one| (count_lacking(one), &one.key)).max()?;
        (count > 0).then(|| {
            format!(
                "this node lacks {count} objects that it had before it lost its disk or commit \
                 log, or was restored, and queries do not warn of that. Recover them into an empty \
                 data directory with m3ring bucket attach {key}, or forget that claim if they are \
                 not needed"
            )
        })
    }

    /// The claims (lists of objects that a node needs) under the bucket's key prefixes that neither
    /// this node nor its cluster uses. Claims written after this process first searched are left
    /// out: they belong to running nodes, which may just have the same name as this node.
    async fn abandoned_claims(&self) -> Vec<StoredClaim> {
        let client = self.store.client();
        let cluster = self.claimant.holder.cluster;
        let own = self.claimant.record().used_stores.clone();
        let is_of_cluster = |one: &StoredClaim| {
            one.claim.lineage.as_ref().is_some_and(|of| Some(of.store.0) == cluster)
        };

        // Errors are ignored: the key prefixes of other nodes may be unreadable, and that must not
        // block this node.
        let mut stores = claim::list_stores(client).await.unwrap_or_default();
        stores.retain(|store| !own.contains(&Text(*store)) && Some(*store) != cluster);
        let mut all = Vec::new();
        for store in stores {
            let mut claims = claim::read_all(client, store).await.unwrap_or_default();
            if !claims.iter().any(is_of_cluster) {
                all.append(&mut claims);
            }
        }

        let now_ns = client.bucket().now_ns().saturating_add(CLOCK_ERROR_NS);
        let first_ns = *self.claims.borrow_mut().first_search_ns.get_or_insert(now_ns);
        all.retain(|one| one.written_ns.is_none_or(|ns| ns <= first_ns));
        all
    }

    /// The URL and endpoint where the objects were last found, if the configuration now has others.
    fn former_place(&self) -> Option<String> {
        let Record { url, endpoint, .. } = &*self.claimant.record();
        if !endpoint.is_empty() && *endpoint != self.store.client().bucket().endpoint() {
            return Some(format!("{url} at {endpoint}"));
        }
        (*url != self.store.setup.url.to_string()).then(|| url.clone())
    }

    /// An explanation if the configured URL or endpoint seems to be wrong, since the node's objects
    /// are not there. Uploads must then stop, or the only copy of the samples would be split
    /// between two buckets.
    pub(super) fn misplacement(&self) -> Option<String> {
        let url = self.store.setup.url.to_string();
        if let Some(before) = self.former_place() {
            return Some(format!(
                "objects of this node are missing in {url} at {}. They were in {before}: correct \
                 --bucket and AWS_ENDPOINT_URL, or copy them, or give them up with m3ring bucket \
                 forget KEY",
                self.store.client().bucket().endpoint()
            ));
        }

        let claims = self.claims.borrow();
        (claims.is_none_found && !claims.has_no_stubs()).then(|| {
            format!(
                "none of this node's objects is found in {url}: correct AWS_ENDPOINT_URL, put them \
                 back, or give them up with m3ring bucket forget KEY --force"
            )
        })
    }
}
