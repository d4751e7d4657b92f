//! What an operator sees of the bucket, and asks of it.

use super::BucketManager;
use crate::message::bucket::BucketCommand;
use m3_bucket::BucketError;
use m3_bucket::inventory::{Inventory, ObjectState, Offer};
use m3_bucket::job::Job;
use m3_bucket::status::{BucketStatus, MissingObject, Phase};
use m3_io::time;
use m3_metric::Timestamp;
use m3_shard::block::{ObjectId, ObjectRef, stub};

impl BucketManager {
    /// All but the size of the cache, which the other cores know.
    pub(super) fn status(&self) -> BucketStatus {
        let claims = self.claims.borrow();
        let summaries = self.summaries.borrow();
        let options = &self.store.setup.options;
        let missing_objects = self.missing_objects();

        let due_ns = summaries.values().filter_map(|summary| summary.plan.oldest_due_ns).min();
        let age_s = due_ns.map_or(0, |ns| self.node.now_ns().saturating_sub(ns) / 1_000_000_000);
        let backlog_seconds =
            u64::try_from(age_s).unwrap_or_default().saturating_sub(options.after.as_secs());

        let mut problems: Vec<String> = [&claims.failure, &claims.collect_failure, &claims.history]
            .into_iter()
            .flatten()
            .cloned()
            .collect();
        problems.extend(summaries.values().filter_map(|summary| summary.failure.clone()));
        let obstacle = self.obstacle().filter(|_| !self.is_downloading());
        problems.extend(obstacle.map(|why| BucketError::Blocked(why).to_string()));
        problems.extend((!missing_objects.is_empty()).then(|| {
            let advice = if self.are_all_lost() {
                "That is all of them, so check --bucket and AWS_ENDPOINT_URL"
            } else {
                "Put them back, or give them up with m3ring bucket forget KEY"
            };
            format!("missing or corrupt objects: {}. {advice}", missing_objects.len())
        }));
        problems.dedup();

        // Deleted and internal namespaces matter only if they take space.
        let catalog = self.node.catalog();
        let shown = summaries.iter().filter(|(id, summary)| {
            summary.status.local_bytes + summary.status.stub_bytes > 0
                || catalog.namespaces.iter().any(|named| named.id == **id)
        });

        let collected_ago = claims.collected_at.map(|at| time::now().since(at).as_secs());
        let mut all_claims = claims.all.clone();
        all_claims
            .iter_mut()
            .for_each(|claim| claim.age_seconds += collected_ago.unwrap_or_default());
        BucketStatus {
            state: self.phase(),
            url: self.store.setup.url.to_string(),
            store: self.claimant.record().store.0.to_string(),
            directory: self.claimant.holder.directory.clone(),
            problems,
            backlog_seconds,
            cache_bytes: 0,
            cache_limit_bytes: options.cache_bytes,
            namespaces: shown.map(|(_, summary)| summary.status.clone()).collect(),
            missing_objects,
            claims: all_claims,
            collected_seconds_ago: collected_ago,
        }
    }

    fn phase(&self) -> Phase {
        let summaries = self.summaries.borrow();
        let is_local = |namespace| {
            summaries
                .get(namespace)
                .is_some_and(|of| of.status.objects == 0 && !of.has_corrupt_stubs)
        };
        let claims = self.claims.borrow();
        let is_claim_current = claims.has_no_stubs();
        // Until the first collection ends, the status lacks the claims and the problem of history.
        let has_collected = claims.collected_at.is_some() || claims.collect_failure.is_some();
        match self.is_downloading() {
            _ if !self.is_verified.get() => Phase::Verifying,
            false if !has_collected => Phase::Verifying,
            false => Phase::Active,
            true if self.namespaces().iter().all(is_local) && is_claim_current => Phase::Downloaded,
            true => Phase::Downloading,
        }
    }

    /// Whether no object of the node is usable. More likely, it looks for them in the wrong place.
    fn are_all_lost(&self) -> bool {
        let states = self.states.borrow();
        let summaries = self.summaries.borrow();
        let mut offers = summaries.values().flat_map(|summary| summary.offers.iter().flatten());
        offers.all(|offer| states.get(&offer.object.id) == Some(&ObjectState::Lost))
    }

    fn missing_objects(&self) -> Vec<MissingObject> {
        let states = self.states.borrow();
        let is_lost = |offer: &&Offer| states.get(&offer.object.id) == Some(&ObjectState::Lost);
        let mut missing = Vec::new();
        for summary in self.summaries.borrow().values() {
            missing.extend(summary.offers.iter().flatten().filter(is_lost).map(|offer| {
                MissingObject {
                    key: offer.object.id.to_string(),
                    namespace: summary.status.name.clone(),
                    from: Timestamp(offer.range_ns.0).second().to_string(),
                    to: Timestamp(offer.range_ns.1).second().to_string(),
                }
            }));
        }
        missing
    }

    pub(super) async fn command(&self, command: BucketCommand) -> Result<(), BucketError> {
        match command {
            BucketCommand::Download => {
                self.claimant.update(|record| record.is_downloading = true).await
            }
            BucketCommand::CancelDownload => {
                let resume = |record: &mut m3_bucket::directory::Record| {
                    record.is_downloading = false;
                    record.downloaded.clear();
                };
                self.claimant.update(resume).await
            }
            BucketCommand::Forget { object, is_forced } => self.forget(object, is_forced).await,
        }
    }

    /// Removes the stubs of an object that is missing or corrupt.
    async fn forget(&self, object: ObjectId, is_forced: bool) -> Result<(), BucketError> {
        let removals = |inventory: &Inventory| {
            let stubs = inventory
                .stubs
                .iter()
                .filter(|one| one.id() == object && one.state == ObjectState::Lost);
            stubs.map(|one| Job::Remove(*one.name())).collect()
        };

        let offered = self.summaries.borrow().values().find_map(|summary| {
            let mut offers = summary.offers.iter().flatten();
            offers.find(|offer| offer.object.id == object).map(|offer| offer.object)
        });
        let is_lost = self.states.borrow().get(&object) == Some(&ObjectState::Lost);
        let Some(offered) = offered.filter(|_| is_lost) else {
            return self.forget_corrupt_stubs(object).await;
        };
        if !is_forced && self.are_all_lost() {
            return Err(BucketError::NoneFound(self.store.setup.url.to_string()));
        }
        self.check_lost(offered).await?;

        let _purging = self.purging.acquire(1).await;
        for namespace in self.namespaces() {
            if self.run_round(namespace, None, removals).await? {
                tracing::warn!(%object, "the operator has given up the samples of an object");
                self.planner.borrow_mut().forget_uploads();
                return Ok(());
            }
        }
        Err(BucketError::NotMissing(object))
    }

    /// Fails unless an object is still missing or corrupt: it may have been put back.
    pub(super) async fn check_lost(&self, object: ObjectRef) -> Result<(), BucketError> {
        match stub::verify(&self.store.reader(), object).await {
            Ok(()) => {
                self.is_verified.set(false);
                Err(BucketError::Intact(object.id))
            }
            Err(error) if error.lost_object().is_none() => Err(error.into()),
            Err(_) => Ok(()),
        }
    }
}
