//! Keeps a node whose discovery is outdated from scraping the targets that its peers have removed.
//! Otherwise it would be the only node that knows them, take them over, and report them as down.
//!
//! A peer's removal counts only if the peer has the same version of the job, and its discovery is
//! up to date. So a peer that restarts removes nothing. Files may differ between nodes, so a target
//! that no peer has ever had is still scraped.
//!
//! In Kubernetes all nodes see the same objects, but a watch that has silently stopped still looks
//! healthy. So there a peer's removal counts until this node has listed the objects again.

use crate::jobs::{RunningJobs, discovery_id};
use m3_config::scrape::Discovery;
use m3_io::time::{self, Monotonic};
use m3_ruler::hash_tree::HashTree;
use m3_state::scrape::Target;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// How long a healthy discovery may lag behind the same discovery on a peer. A discovery that has
/// just recovered from a failure gets this time too.
const CAUGHT_UP_WITHIN: Duration = Duration::from_secs(5);

/// The targets that this node still has, but that a peer has removed.
#[derive(Default)]
pub(crate) struct Removals {
    by_id: RefCell<BTreeMap<u64, Removal>>,
}

struct Removal {
    target: Arc<Target>,
    peer: Arc<str>,
    /// When the peer first reported that it lacks the target while its discovery is up to date.
    confirmed_at: Option<Monotonic>,
}

impl Removals {
    /// Records which of this node's targets (`own`) `peer` has dropped between two of its
    /// responses, `before` and `now`. Each response is one set with the ids of the peer's targets
    /// and of its up-to-date service discoveries.
    pub(crate) fn compare(
        &self,
        peer: &Arc<str>,
        [before, now]: [&BTreeSet<u64>; 2],
        own: &HashTree<Arc<Target>>,
    ) {
        let is_current =
            |target: &Target| now.contains(&discovery_id(&target.pool, target.discovery));
        let mut all = self.by_id.borrow_mut();
        for id in now.difference(before) {
            all.remove(id);
        }

        for target in before.difference(now).filter_map(|id| own.get(id)) {
            let known = all.get(&target.id);
            if known.is_none_or(|known| known.confirmed_at.is_none() && is_current(target)) {
                let target = Arc::clone(target);
                all.insert(target.id, Removal { target, peer: peer.clone(), confirmed_at: None });
            }
        }

        for removal in all.values_mut().filter(|one| one.peer == *peer && is_current(&one.target)) {
            removal.confirmed_at.get_or_insert_with(time::now);
        }
    }

    /// The targets, by their ids, that this node must not scrape because peers have seen them
    /// disappear and its own discovery may be outdated. `of_peers` has, for each peer that is up,
    /// the ids of its targets and of its up-to-date discoveries.
    pub(crate) fn withheld(
        &self,
        jobs: &RunningJobs,
        of_peers: &[Arc<BTreeSet<u64>>],
    ) -> BTreeMap<u64, Arc<Target>> {
        let mut withheld = lacking_in_kubernetes(jobs, of_peers);

        self.by_id.borrow_mut().retain(|id, Removal { target, confirmed_at, .. }| {
            let Some(source) = jobs.current(target).and_then(|own| jobs.source_of(&own)) else {
                return false;
            };
            let Some(confirmed_at) = *confirmed_at else { return true };

            let is_watched = matches!(source.config, Discovery::Kubernetes(_));
            if source.listed_at.get() > Some(confirmed_at) && !source.has_changes() {
                // This node has listed the Kubernetes objects after the peer dropped the target,
                // and still has the target. So it is the peer that is outdated.
                return false;
            }
            if is_watched && time::now().since(confirmed_at) >= CAUGHT_UP_WITHIN {
                source.request_relist();
            }
            if is_watched || !source.has_been_current_for(CAUGHT_UP_WITHIN) {
                withheld.insert(*id, Arc::clone(target));
            }
            true
        });
        withheld
    }
}

/// The targets of this node's failing Kubernetes discoveries that a peer with an up-to-date
/// discovery does not have. The peer may never have had them: if a job is edited during the
/// failure, this node makes new targets from its outdated objects.
fn lacking_in_kubernetes(
    jobs: &RunningJobs,
    of_peers: &[Arc<BTreeSet<u64>>],
) -> BTreeMap<u64, Arc<Target>> {
    let mut lacking = BTreeMap::new();
    for job in jobs.all().values() {
        for (index, source) in job.sources.iter().enumerate() {
            if !matches!(source.config, Discovery::Kubernetes(_)) || source.is_current() {
                continue;
            }

            let id = discovery_id(&job.targets.pool, index);
            for ids in of_peers.iter().filter(|ids| ids.contains(&id)) {
                let own = job.all_targets().filter(|target| target.discovery == index);
                lacking.extend(own.filter(|one| !ids.contains(&one.id)).map(|one| (one.id, one)));
            }
        }
    }
    lacking
}
