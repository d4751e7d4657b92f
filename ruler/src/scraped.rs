//! What rules need to know of the targets that the node, or its cluster, scrapes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use m3_metric::Labels;

use crate::compiled::hash;
use crate::hash_tree::HashTree;

#[derive(Clone, Debug)]
pub struct Target {
    pub labels: Arc<Labels>,
    pub interval_ms: i64,
    pub timeout_ms: i64,
    /// The uptime since which the target's job has had its current definition and its first
    /// targets.
    pub since_ms: i64,
    /// The job's scrape interval before `since_ms`, or zero.
    pub previous_interval_ms: i64,
    /// Whether its series may have another `job` or `instance` than its `up`.
    pub may_change_identity: bool,
    /// Whether the node's write relabeling may drop the target's `up` series, or change its labels.
    pub may_lack_up: bool,
}

/// Identifies a target by its `job` and `instance`. A missing label counts as empty.
#[must_use]
pub fn key_of(labels: &Labels) -> u64 {
    let [job, instance] = job_and_instance(labels);
    key(job, instance)
}

/// The key for the `job` in `labels` with an empty `instance`. It stands for the job as a whole.
pub(crate) fn job_key(labels: &Labels) -> u64 {
    key(labels.get("job").unwrap_or_default(), "")
}

pub(crate) fn job_and_instance(labels: &Labels) -> [&str; 2] {
    ["job", "instance"].map(|name| labels.get(name).unwrap_or_default())
}

pub(crate) fn key(job: &str, instance: &str) -> u64 {
    hash(&(job, instance))
}

#[derive(Clone, Debug, Default)]
pub struct Targets {
    /// By the hash of `job` and `instance`. If several targets share both labels, this has the one
    /// with the longest interval.
    pub(crate) by_key: HashTree<Target>,
    /// The targets that share their key with a target in `by_key`, as when one instance is probed
    /// with several blackbox modules.
    pub(crate) twins: BTreeMap<u64, Vec<Target>>,
    /// The number of entries in `by_key` for each job, by the job's key with an empty instance.
    jobs: BTreeMap<u64, usize>,
    /// The longest interval of any target. The next two fields are maxima too.
    pub(crate) interval_ms: i64,
    pub(crate) timeout_ms: i64,
    pub(crate) since_ms: i64,
}

impl Targets {
    /// The key (a hash of `job` and `instance`) of the scrape target that a series belongs to. If
    /// no target has the series' `instance`, a target of the same job without an `instance`
    /// matches: that is a placeholder for the targets which have yet to be discovered.
    pub(crate) fn find(&self, labels: &Labels) -> Option<u64> {
        let [job, instance] = job_and_instance(labels);
        [instance, ""].into_iter().map(|of| key(job, of)).find(|key| self.by_key.contains_key(key))
    }

    /// Whether a series has the `job` of some target.
    pub(crate) fn has_job_of(&self, labels: &Labels) -> bool {
        self.jobs.contains_key(&job_key(labels))
    }

    /// Removes the targets with the given `keys`, and then adds `targets`.
    pub fn replace(&mut self, keys: &BTreeSet<u64>, targets: impl IntoIterator<Item = Target>) {
        for key in keys {
            self.twins.remove(key);
            if let Some(old) = self.by_key.remove(key) {
                self.jobs.entry(job_key(&old.labels)).and_modify(|count| *count -= 1);
            }
        }

        for target in targets {
            let key = key_of(&target.labels);
            let Some(known) = self.by_key.get(&key) else {
                *self.jobs.entry(job_key(&target.labels)).or_default() += 1;
                self.by_key.insert(key, target);
                continue;
            };

            let is_longest = known.interval_ms < target.interval_ms;
            let twin = if is_longest { self.by_key.insert(key, target) } else { Some(target) };
            self.twins.entry(key).or_default().extend(twin);
        }
        self.jobs.retain(|_, count| *count > 0);

        (self.interval_ms, self.timeout_ms, self.since_ms) = (0, 0, 0);
        for target in self.by_key.values().chain(self.twins.values().flatten()) {
            self.interval_ms = self.interval_ms.max(target.interval_ms);
            self.timeout_ms = self.timeout_ms.max(target.timeout_ms);
            self.since_ms = self.since_ms.max(target.since_ms);
        }
    }
}

impl FromIterator<Target> for Targets {
    fn from_iter<I: IntoIterator<Item = Target>>(targets: I) -> Self {
        let mut all = Self::default();
        all.replace(&BTreeSet::new(), targets);
        all
    }
}

#[derive(Clone, Debug, Default)]
pub struct Scraping {
    pub targets: Arc<Targets>,
    /// The last uptime at which scrapes may have been missing: the end of an outage of this node,
    /// or when targets have moved between nodes.
    pub resumed_ms: i64,
    /// The last uptime at which a job was edited, or its discovery changed its targets.
    pub changed_ms: Option<i64>,
    /// Whether some discovery has yet to succeed for the first time.
    pub is_discovering: bool,
}
