//! The targets of all jobs, in the forms that the cores and the rules need. An update looks only at
//! the targets that have changed, and at those with the same `job` and `instance`.

use crate::handover::find_twins;
use crate::jobs::{History, may_change_identity};
use m3_ruler::hash_tree::HashTree;
use m3_ruler::scraped::{self, key_of};
use m3_state::scrape::Target;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

#[derive(Default)]
pub(crate) struct AllTargets {
    pub by_id: Arc<HashTree<Arc<Target>>>,
    /// See [`m3_state::scrape::Assignment::twins`].
    pub twins: Arc<BTreeMap<u64, Duration>>,
    pub for_rules: Arc<scraped::Targets>,
    /// A pair for each target: the hash of its `job` and `instance` ([`key_of`]), and its id.
    by_key: BTreeSet<(u64, u64)>,
    /// The keys of the last [`Update::undiscovered`].
    undiscovered_keys: Vec<u64>,
}

pub(crate) struct Update {
    /// The changed targets by their ids. `None` marks a target that was removed.
    pub targets: BTreeMap<u64, Option<Arc<Target>>>,
    /// The history of every job, changed or not, by the job's name.
    pub histories: BTreeMap<String, History>,
    /// A placeholder target for each job that waits for the first results of a discovery.
    pub undiscovered: Vec<scraped::Target>,
    /// Whether the node has rules that relabel all writes.
    pub relabels_writes: bool,
}

impl AllTargets {
    /// Applies an update. This is slow if many targets have changed, so call it on a helper thread.
    pub(crate) fn apply(&mut self, update: Update) {
        let Update { targets, histories, undiscovered, relabels_writes } = update;
        let by_id = Arc::make_mut(&mut self.by_id);
        let twins = Arc::make_mut(&mut self.twins);

        let mut keys = BTreeSet::from_iter(self.undiscovered_keys.drain(..));
        self.undiscovered_keys.extend(undiscovered.iter().map(|target| key_of(&target.labels)));
        keys.extend(&self.undiscovered_keys);
        for (id, target) in targets {
            twins.remove(&id);
            if let Some(old) = by_id.remove(&id) {
                self.by_key.remove(&(key_of(&old.labels), id));
                keys.insert(key_of(&old.labels));
            }
            if let Some(new) = target {
                self.by_key.insert((key_of(&new.labels), id));
                keys.insert(key_of(&new.labels));
                by_id.insert(id, new);
            }
        }

        // Twins are targets with identical labels. They have the same key (a hash of `job` and
        // `instance`), so only the targets with an affected key need to be checked for twins.
        let ids = keys.iter().flat_map(|key| self.by_key.range((*key, 0)..=(*key, u64::MAX)));
        let affected = Vec::from_iter(ids.map(|(_, id)| &by_id[id]));
        for target in &affected {
            twins.remove(&target.id);
        }
        twins.extend(find_twins(affected.iter().copied()));

        let for_rules = affected.iter().map(|target| {
            let History { since_ms, previous_interval_ms } = histories[&target.pool.job.name];
            scraped::Target {
                labels: Arc::clone(&target.labels),
                interval_ms: target.interval.as_millis() as i64,
                timeout_ms: target.timeout.as_millis() as i64,
                since_ms,
                previous_interval_ms,
                may_change_identity: relabels_writes || may_change_identity(&target.pool.job),
                may_lack_up: relabels_writes,
            }
        });
        Arc::make_mut(&mut self.for_rules).replace(&keys, for_rules.chain(undiscovered));
    }
}
