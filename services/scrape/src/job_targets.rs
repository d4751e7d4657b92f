//! The targets of one job. When its discoveries change, only the changed groups are relabeled, and
//! the labels of each such group are computed once for all jobs.
//!
//! Always holds: a dropped target takes no memory. A target that has not changed keeps its `Arc`.

use crate::discovery::Changes;
use crate::group::{ADDRESS, Group, Key};
use crate::targets::{LABEL_BYTES_MAX, TARGETS_MAX, TargetError, target_of};
use m3_coordinator::relabel::RelabelError;
use m3_metric::Labels;
use m3_state::scrape::{Pool, Target};
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use twox_hash::XxHash64;

#[derive(Clone)]
pub(crate) struct Targets {
    pub pool: Arc<Pool>,
    /// The result of relabeling each group, by the index of its discovery and its key. Groups whose
    /// targets are all dropped have no entry.
    pub outcomes: BTreeMap<(usize, Key), Outcome>,
    /// The targets to scrape, by their ids. If several targets have the same id, this has the
    /// first.
    pub active: BTreeMap<u64, Active>,
    /// The number of targets in `outcomes`, valid or not. The next field is the bytes of their
    /// labels.
    count: usize,
    bytes: usize,
    /// The number of targets that are left out because of a limit.
    beyond_limits: usize,
    /// A message that says which targets are left out, and why.
    pub problem: Option<String>,
}

#[derive(Clone)]
pub(crate) struct Active {
    pub target: Arc<Target>,
    /// The uptime at which the job first had this target.
    found_ms: i64,
}

/// What relabeling has made of one group.
#[derive(Clone)]
pub(crate) struct Outcome {
    pub group: Group,
    pub kept: Vec<Kept>,
    invalid: usize,
    /// The address and the error of the first invalid target.
    example: Option<Arc<str>>,
}

#[derive(Clone)]
pub(crate) struct Kept {
    /// Its position in its group.
    pub index: usize,
    /// A hash of the target's labels before relabeling. If one pod of a service changes, the other
    /// endpoints keep their hashes, and need no new relabeling.
    hash: u64,
    pub target: Arc<Target>,
}

/// A job's use of a discovery.
pub(crate) struct Use {
    /// The job's index in the `jobs` that are passed to [`apply`]. The next field is the
    /// discovery's index within that job.
    pub job: usize,
    pub discovery: usize,
    /// Whether all the job's targets are rebuilt, so that it needs the unchanged groups too.
    pub needs_all: bool,
}

/// How the active targets of a job have changed.
#[derive(Default)]
pub(crate) struct Difference {
    /// The targets that were added, removed or changed.
    pub touched: Vec<Arc<Target>>,
    /// Whether the job has targets, and all of them were found less than an interval ago. Possibly
    /// none has been scraped yet.
    pub are_all_new: bool,
}

/// Applies the target changes of one service discovery to the scrape `jobs` that use it. A job that
/// changes is copied into a new `Arc`, by which the caller can tell that it must call
/// [`Targets::finish`] on that job.
pub(crate) fn apply(changes: &Changes, uses: &[Use], jobs: &mut [Arc<Targets>]) {
    let (new, old): (Vec<_>, Vec<_>) = uses.iter().partition(|one| one.needs_all);
    for (key, group) in changes.found.iter().filter(|_| !new.is_empty()) {
        relabel(key, group, &new, jobs);
    }

    for key in changes.keys.iter().filter(|_| !old.is_empty()) {
        match changes.found.get(key) {
            Some(group) => relabel(key, group, &old, jobs),
            None => old.iter().for_each(|one| drop(take_outcome(key, one, jobs))),
        }
    }
}

/// Removes from a job the relabeled targets of the discovered target group `key`, and returns them
/// by the hash of their labels before relabeling.
fn take_outcome(key: &Key, one: &Use, jobs: &mut [Arc<Targets>]) -> BTreeMap<u64, Arc<Target>> {
    let place = (one.discovery, Arc::clone(key));
    if !jobs[one.job].outcomes.contains_key(&place) {
        return BTreeMap::new();
    }

    let job = Arc::make_mut(&mut jobs[one.job]);
    let outcome = job.outcomes.remove(&place).expect("it was there above");
    job.count -= outcome.count();
    job.bytes -= outcome.kept.iter().map(|kept| bytes_of(&kept.target)).sum::<usize>();
    outcome.kept.into_iter().map(|kept| (kept.hash, kept.target)).collect()
}

fn relabel(key: &Key, group: &Group, uses: &[&Use], jobs: &mut [Arc<Targets>]) {
    let expanded = group.expand();
    let mut wanting = Vec::new();
    for one in uses {
        let before = if one.needs_all { BTreeMap::new() } else { take_outcome(key, one, jobs) };
        if group.count() > 0 && !expanded.is_dropped_by(&jobs[one.job].pool.target_rules) {
            let empty =
                Outcome { group: group.clone(), kept: Vec::new(), invalid: 0, example: None };
            wanting.push((one, before, empty));
        }
    }
    if wanting.is_empty() {
        return;
    }

    let mut index = 0;
    expanded.for_each_target(&mut |own| {
        let own = own();
        for (one, before, outcome) in &mut wanting {
            let job = &mut jobs[one.job];
            let discovered = expanded.labels_of(&own, &job.pool.default_labels);
            let made = job.make_target(one.discovery, index, discovered, before);
            if let Some(made) = made.transpose() {
                Arc::make_mut(job).add(outcome, &own[ADDRESS], made);
            }
        }
        index += 1;
        ControlFlow::Continue(())
    });

    for (one, _, mut outcome) in wanting.into_iter().filter(|(.., outcome)| outcome.count() > 0) {
        outcome.kept.shrink_to_fit();
        let job = Arc::make_mut(&mut jobs[one.job]);
        job.outcomes.insert((one.discovery, Arc::clone(key)), outcome);
    }
}

fn bytes_of(target: &Target) -> usize {
    target.labels.as_bytes().len() + target.url_text.len()
}

/// Whether two targets with the same id are scraped in the same way.
fn is_same(a: &Target, b: &Target) -> bool {
    Arc::ptr_eq(&a.pool, &b.pool)
        && (a.discovery, &a.url, a.interval, a.timeout, &a.options)
            == (b.discovery, &b.url, b.interval, b.timeout, &b.options)
}

impl Outcome {
    const fn count(&self) -> usize {
        self.kept.len() + self.invalid
    }
}

impl Targets {
    /// The targets of a scrape job, before any discovered target group is added. `active` are the
    /// targets of the job's previous version, which stay until [`Self::finish`] is called.
    pub(crate) const fn new(pool: Arc<Pool>, active: BTreeMap<u64, Active>) -> Self {
        Self {
            pool,
            outcomes: BTreeMap::new(),
            active,
            count: 0,
            bytes: 0,
            beyond_limits: 0,
            problem: None,
        }
    }

    /// The number of targets that relabeling has not dropped, including those left out because of a
    /// limit.
    pub(crate) const fn undropped_count(&self) -> usize {
        self.count + self.beyond_limits
    }

    /// Whether targets were left out because of a limit. The job does not remember which ones, so
    /// any change must rebuild all its targets.
    pub(crate) const fn is_beyond_limits(&self) -> bool {
        self.beyond_limits > 0
    }

    /// Relabels the target at `index` of a group, or reuses the result from `before` if its
    /// discovered labels are unchanged. `None` if relabeling drops it.
    fn make_target(
        &self,
        discovery: usize,
        index: usize,
        discovered: Result<Labels, RelabelError>,
        before: &BTreeMap<u64, Arc<Target>>,
    ) -> Result<Option<Kept>, TargetError> {
        let discovered = discovered?;
        let hash = XxHash64::oneshot(0, discovered.as_bytes());
        if let Some(target) = before.get(&hash) {
            return Ok(Some(Kept { index, hash, target: Arc::clone(target) }));
        }

        let Some(relabeled) = self.pool.target_rules.apply_to_target(&discovered)? else {
            return Ok(None);
        };
        let target = target_of(&self.pool, discovery, &relabeled)?;
        let known = self.active.get(&target.id).map(|active| &active.target);
        let same = known.filter(|known| is_same(known, &target)).cloned();
        Ok(Some(Kept { index, hash, target: same.unwrap_or_else(|| Arc::new(target)) }))
    }

    fn add(&mut self, outcome: &mut Outcome, address: &str, made: Result<Kept, TargetError>) {
        if self.count >= TARGETS_MAX || self.bytes > LABEL_BYTES_MAX {
            self.beyond_limits += 1;
            return;
        }

        self.count += 1;
        match made {
            Ok(kept) => {
                self.bytes += bytes_of(&kept.target);
                outcome.kept.push(kept);
            }
            Err(error) => {
                outcome.invalid += 1;
                outcome.example.get_or_insert_with(|| {
                    let address = format!("{address:.100}");
                    format!("{address:?}: {:.300}", error.to_string()).into()
                });
            }
        }
    }

    /// Rebuilds the job's `active` targets from the relabeled targets of all its groups
    /// (`outcomes`), removes duplicates, applies `target_limit`, and returns what has changed.
    pub(crate) fn finish(&mut self, uptime_ms: i64) -> Difference {
        let kept = self.outcomes.values().flat_map(|outcome| &outcome.kept);
        let mut targets = Vec::from_iter(kept.map(|one| (one.target.id, Arc::clone(&one.target))));
        targets.sort_by_key(|(id, _)| *id);
        targets.dedup_by_key(|(id, _)| *id);

        let count = targets.len();
        if let Some(limit) = self.pool.job.limits.targets.filter(|limit| count > *limit) {
            let error =
                format!("target_limit exceeded (number of targets: {count}, limit: {limit})");
            for (_, target) in &mut targets {
                Arc::make_mut(target).url = Err(error.clone());
            }
        }

        let mut before = std::mem::take(&mut self.active);
        let mut touched = Vec::new();
        let activate = |(id, target): (u64, Arc<Target>)| {
            let old = before.remove(&id);
            if !old.as_ref().is_some_and(|old| Arc::ptr_eq(&old.target, &target)) {
                touched.push(Arc::clone(&target));
            }
            (id, Active { target, found_ms: old.map_or(uptime_ms, |old| old.found_ms) })
        };
        self.active = targets.into_iter().map(activate).collect();
        touched.extend(before.into_values().map(|old| old.target));

        self.problem = self.describe_missing();
        let is_new =
            |one: &Active| uptime_ms - one.found_ms < one.target.interval.as_millis() as i64;
        let are_all_new = !touched.is_empty() && count > 0 && self.active.values().all(is_new);
        Difference { touched, are_all_new }
    }

    fn describe_missing(&self) -> Option<String> {
        let name = &self.pool.job.name;
        let invalid: usize = self.outcomes.values().map(|outcome| outcome.invalid).sum();
        let count = invalid + self.beyond_limits;

        if self.is_beyond_limits() {
            let why = TargetError::TooMany;
            return Some(format!("job {name:?} leaves out {count} of its targets: {why}"));
        }
        if let Some(one) = self.outcomes.values().find_map(|outcome| outcome.example.as_ref()) {
            return Some(format!("job {name:?} leaves out {count} of its targets, such as {one}"));
        }
        let warning = self.outcomes.values().find_map(|outcome| outcome.group.warning())?;
        Some(format!("job {name:?} lacks targets: {warning}"))
    }
}
