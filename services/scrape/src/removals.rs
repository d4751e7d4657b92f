//! Keeps a node whose list is outdated from scraping the targets that its peers have removed.
//!
//! Otherwise it would be the only node that has them, take them over, and report them as down.
//!
//! A removal counts only if the peer's discovery is current, so a peer that restarts removes
//! nothing. A target that no peer has ever had is not affected.

use crate::jobs::{RunningJobs, discovery_id};
use m3_config::scrape::Discovery;
use m3_io::time::{self, Monotonic};
use m3_state::scrape::Target;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// How long a discovery that has recovered may take to learn what it has missed.
const CAUGHT_UP_WITHIN: Duration = Duration::from_secs(5);
/// How long a watch may be silent before the node notices. All nodes watch the same objects, so the
/// first one that sees a removal is right.
const SILENCE_NOTICED_WITHIN: Duration = Duration::from_secs(90);

/// The targets of this node that a peer has had, and has no more.
#[derive(Default)]
pub(crate) struct Removals {
    by_id: RefCell<BTreeMap<u64, Removal>>,
}

struct Removal {
    target: Arc<Target>,
    peer: Arc<str>,
    /// When the peer has first lacked it with a current discovery.
    confirmed_at: Option<Monotonic>,
}

impl Removals {
    /// Compares two responses of a peer. They have the ids of its targets and of its current
    /// discoveries. `own` are this node's targets.
    pub(crate) fn compare(
        &self,
        peer: &Arc<str>,
        [before, now]: [&BTreeSet<u64>; 2],
        own: &BTreeMap<u64, Arc<Target>>,
    ) {
        let is_current =
            |target: &Target| now.contains(&discovery_id(&target.pool.job.name, target.discovery));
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

    /// The targets that this node must leave out for now, by their ids.
    pub(crate) fn withheld(&self, jobs: &RunningJobs) -> BTreeMap<u64, Arc<Target>> {
        let mut all = self.by_id.borrow_mut();
        all.retain(|_, removal| jobs.current(&removal.target).is_some());

        let is_withheld = |Removal { target, confirmed_at, .. }: &Removal| {
            let (confirmed_at, source) = confirmed_at.zip(jobs.source_of(target))?;
            let may_be_silent = matches!(source.config, Discovery::Kubernetes(_))
                && time::now().since(confirmed_at) < SILENCE_NOTICED_WITHIN;
            let is_outdated = !source.has_been_current_for(CAUGHT_UP_WITHIN);
            (may_be_silent || is_outdated).then(|| (target.id, Arc::clone(target)))
        };
        all.values().filter_map(is_withheld).collect()
    }
}
