//! The targets of one job. A change of its discoveries relabels only the groups that have changed,
//! and each of those is expanded once for all jobs.
//!
//! Always holds: a dropped target takes no memory. A target that has not changed keeps its `Arc`.

use crate::discovery::Changes;
use crate::group::{ADDRESS, Expanded, Group, Key};
use crate::targets::{LABEL_BYTES_MAX, TARGETS_MAX, TargetError, target_of};
use m3_kubernetes::LabelMap;
use m3_state::scrape::{Pool, Target};
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

#[derive(Clone)]
pub(crate) struct Targets {
    pub pool: Arc<Pool>,
    /// By the index of their discovery and their key, the groups that are not dropped entirely.
    pub outcomes: BTreeMap<(usize, Key), Outcome>,
    /// By their ids. Of equal targets, this has the first.
    pub active: BTreeMap<u64, Active>,
    /// The targets in `outcomes`, valid or not, and the bytes of their labels.
    count: usize,
    bytes: usize,
    /// The targets that are left out because of a limit.
    beyond_limits: usize,
    /// Describes those that are missing.
    pub problem: Option<String>,
}

#[derive(Clone)]
pub(crate) struct Active {
    pub target: Arc<Target>,
    /// The uptime at which the job has first had it.
    found_ms: i64,
}

/// What relabeling has made of one group.
#[derive(Clone)]
pub(crate) struct Outcome {
    pub group: Group,
    /// Each with its index in the group.
    pub kept: Vec<(usize, Arc<Target>)>,
    invalid: usize,
    /// The first invalid target, and why it is so.
    example: Option<Arc<str>>,
}

/// A job's use of a discovery.
pub(crate) struct Use {
    /// The index of the job in the slice that is updated, and of the discovery in the job.
    pub job: usize,
    pub discovery: usize,
    /// Whether the job starts anew, and so needs the unchanged groups too.
    pub needs_all: bool,
}

/// How the active targets of a job have changed.
#[derive(Default)]
pub(crate) struct Difference {
    /// Those that were added, removed or changed.
    pub touched: Vec<Arc<Target>>,
    /// Whether it has targets, none of which is sure to have been scraped yet.
    pub are_all_new: bool,
}

/// Applies the changes of one discovery. A job that it affects gets a new `Arc`, and must be
/// [finished](Targets::finish).
pub(crate) fn apply(changes: &Changes, uses: &[Use], jobs: &mut [Arc<Targets>]) {
    let (new, old): (Vec<_>, Vec<_>) = uses.iter().partition(|one| one.needs_all);
    if !new.is_empty() {
        changes.found.iter().for_each(|(key, group)| relabel(key, group, &new, jobs));
    }

    for key in changes.keys.iter().filter(|_| !old.is_empty()) {
        for one in &old {
            let place = (one.discovery, Arc::clone(key));
            if jobs[one.job].outcomes.contains_key(&place) {
                Arc::make_mut(&mut jobs[one.job]).remove(&place);
            }
        }
        if let Some(group) = changes.found.get(key) {
            relabel(key, group, &old, jobs);
        }
    }
}

fn relabel(key: &Key, group: &Group, uses: &[&Use], jobs: &mut [Arc<Targets>]) {
    if group.count() == 0 {
        return;
    }

    let expanded = group.expand();
    let is_wanted = |one: &&&Use| !expanded.is_dropped_by(&jobs[one.job].pool.target_rules);
    let mut outcomes = Vec::from_iter(uses.iter().filter(is_wanted).map(|one| {
        (one, Outcome { group: group.clone(), kept: Vec::new(), invalid: 0, example: None })
    }));
    if outcomes.is_empty() {
        return;
    }

    let mut index = 0;
    expanded.for_each_target(&mut |own| {
        let own = own();
        for (one, outcome) in &mut outcomes {
            let job = &mut jobs[one.job];
            if let Some(made) = make_target(&job.pool, one.discovery, &expanded, &own).transpose() {
                Arc::make_mut(job).add(outcome, index, &own, made);
            }
        }
        index += 1;
        ControlFlow::Continue(())
    });

    for (one, mut outcome) in outcomes.into_iter().filter(|(_, outcome)| outcome.count() > 0) {
        outcome.kept.shrink_to_fit();
        let job = Arc::make_mut(&mut jobs[one.job]);
        job.outcomes.insert((one.discovery, Arc::clone(key)), outcome);
    }
}

/// `None` if the rules drop it.
fn make_target(
    pool: &Arc<Pool>,
    discovery: usize,
    group: &Expanded<'_>,
    own: &LabelMap,
) -> Result<Option<Target>, TargetError> {
    let discovered = group.labels_of(own, &pool.default_labels)?;
    let relabeled = pool.target_rules.apply_to_target(&discovered)?;
    relabeled.map(|labels| target_of(pool, discovery, &labels)).transpose()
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
    /// A job without groups. It has the `active` targets of its previous version until it is
    /// finished.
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

    /// The targets that relabeling has not dropped.
    pub(crate) const fn undropped_count(&self) -> usize {
        self.count + self.beyond_limits
    }

    /// Such a job does not know which targets it has left out, so any change makes it start anew.
    pub(crate) const fn is_beyond_limits(&self) -> bool {
        self.beyond_limits > 0
    }

    fn remove(&mut self, place: &(usize, Key)) {
        let Some(outcome) = self.outcomes.remove(place) else { return };
        self.count -= outcome.count();
        self.bytes -= outcome.kept.iter().map(|(_, target)| bytes_of(target)).sum::<usize>();
    }

    /// Adds the target at `index` of a group, whose labels begin with its `own`.
    fn add(
        &mut self,
        outcome: &mut Outcome,
        index: usize,
        own: &LabelMap,
        made: Result<Target, TargetError>,
    ) {
        if self.count >= TARGETS_MAX || self.bytes > LABEL_BYTES_MAX {
            self.beyond_limits += 1;
            return;
        }

        self.count += 1;
        match made {
            Ok(target) => {
                self.bytes += bytes_of(&target);
                let known = self.active.get(&target.id).map(|active| &active.target);
                let same = known.filter(|known| is_same(known, &target)).cloned();
                outcome.kept.push((index, same.unwrap_or_else(|| Arc::new(target))));
            }
            Err(error) => {
                outcome.invalid += 1;
                outcome.example.get_or_insert_with(|| {
                    let address = format!("{:.100}", own[ADDRESS]);
                    format!("{address:?}: {:.300}", error.to_string()).into()
                });
            }
        }
    }

    /// Makes the active targets follow the outcomes.
    pub(crate) fn finish(&mut self, uptime_ms: i64) -> Difference {
        let kept = self.outcomes.values().flat_map(|outcome| &outcome.kept);
        let mut targets = Vec::from_iter(kept.map(|(_, target)| (target.id, Arc::clone(target))));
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
