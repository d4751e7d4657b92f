//! The current scrape jobs, each with its running discoveries and its targets.

use crate::discovery::{Changes, Discoverer, DiscoveryPurpose, Source};
use crate::environment::Environment;
use crate::job_targets::{self, Difference, Targets, Use};
use crate::targets::compile;
use m3_config::scrape::Job;
use m3_coordinator::relabel::RuleConfig;
use m3_io::{Notify, time};
use m3_metric::Labels;
use m3_metric::btree;
use m3_ruler::scraped;
use m3_state::scrape::{Pool, Target};
use std::cell::{Cell, Ref, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The longest that rules wait for the first targets of a discovery, which may fail while the
/// network comes up.
const DISCOVERED_WITHIN: Duration = Duration::from_secs(120);
/// How long an edited job keeps its previous targets while its new discoveries have no results.
const EDIT_DELAY_MAX: Duration = Duration::from_secs(2);

pub(crate) struct RunningJob {
    pub targets: Arc<Targets>,
    /// The job's running discoveries, in the order of its configuration.
    pub sources: Vec<Rc<Source>>,
    /// Whether the job was just added or edited, and its targets have yet to be relabeled.
    is_new: bool,
    /// How many of the `sources` have succeeded at least once.
    succeeded: usize,
    pub history: History,
    /// The uptime of the last change after which all targets of the job were new.
    pub replaced_ms: Option<i64>,
}

/// What rules need to know of a job's past.
#[derive(Clone, Copy)]
pub(crate) struct History {
    /// The uptime at which the job was added or edited, or at which one of its discoveries had its
    /// first success, whichever is latest.
    pub since_ms: i64,
    /// The job's scrape interval before its last edit, or zero.
    pub previous_interval_ms: i64,
}

impl RunningJob {
    /// A placeholder with only a `job` label, for the targets that a discovery has yet to find. It
    /// lets rules notice that scrapes of this job are missing.
    pub(crate) fn undiscovered_target(&self) -> Option<scraped::Target> {
        let job = &self.targets.pool.job;
        Some(scraped::Target {
            labels: Labels::from_pairs([("job", job.name.as_str())]).ok()?.into(),
            interval_ms: job.interval.as_millis() as i64,
            timeout_ms: (DISCOVERED_WITHIN + job.timeout).as_millis() as i64,
            since_ms: self.history.since_ms,
            previous_interval_ms: 0,
            may_change_identity: may_change_identity(job),
            may_lack_up: false,
        })
    }

    pub(crate) const fn is_discovering(&self) -> bool {
        self.succeeded < self.sources.len()
    }

    pub(crate) fn all_targets(&self) -> impl Iterator<Item = Arc<Target>> {
        self.targets.active.values().map(|active| Arc::clone(&active.target))
    }
}

/// An id for one discovery of one version of a job. Like the id of a target, it is the same on all
/// nodes.
pub(crate) const fn discovery_id(pool: &Pool, discovery: usize) -> u64 {
    pool.digest.wrapping_add(discovery as u64)
}

/// Whether the series of a job may have another `job` or `instance` than their target.
pub(crate) fn may_change_identity(job: &Job) -> bool {
    let changes_them = |rule: &RuleConfig| {
        let target = rule.target_label.as_str();
        rule.action.starts_with("label")
            || matches!(target, "job" | "instance")
            || target.contains('$')
    };
    job.honors_labels || job.metric_relabeling.iter().any(changes_them)
}

/// What has changed in one round of the manager.
#[derive(Default)]
pub(crate) struct News {
    /// The targets that were added, removed or changed, or whose job's [`History`] has changed.
    pub touched: Vec<Arc<Target>>,
    /// Whether a job was added, removed or changed, or a discovery has had its first success.
    pub has_other_jobs: bool,
}

pub(crate) struct RunningJobs {
    env: Rc<Environment>,
    discoverer: Discoverer,
    changed: Rc<Notify>,
    by_name: RefCell<BTreeMap<String, RunningJob>>,
    /// See [`scraped::Scraping::changed_ms`].
    pub changed_ms: Cell<Option<i64>>,
}

impl RunningJobs {
    /// An empty set of scrape jobs. Their service discoveries will notify `changed` when their
    /// targets change.
    pub(crate) fn new(env: &Rc<Environment>, discoverer: Discoverer, changed: &Rc<Notify>) -> Self {
        Self {
            env: Rc::clone(env),
            discoverer,
            changed: Rc::clone(changed),
            by_name: RefCell::default(),
            changed_ms: Cell::new(None),
        }
    }

    pub(crate) fn all(&self) -> Ref<'_, BTreeMap<String, RunningJob>> {
        self.by_name.borrow()
    }

    /// The current version of `target`, or `None` if its job no longer has it.
    pub(crate) fn current(&self, target: &Target) -> Option<Arc<Target>> {
        let all = self.all();
        let active = all.get(&target.pool.job.name)?.targets.active.get(&target.id)?;
        Some(Arc::clone(&active.target))
    }

    /// The discovery that has found a target.
    pub(crate) fn source_of(&self, target: &Target) -> Option<Rc<Source>> {
        self.all().get(&target.pool.job.name)?.sources.get(target.discovery).cloned()
    }

    /// The ids of the discoveries whose targets are up to date.
    pub(crate) fn current_discoveries(&self) -> BTreeSet<u64> {
        let mut ids = BTreeSet::new();
        for job in self.all().values() {
            let current = job.sources.iter().enumerate().filter(|(_, of)| of.is_current());
            ids.extend(current.map(|(index, _)| discovery_id(&job.targets.pool, index)));
        }
        ids
    }

    fn sources(&self) -> Vec<Rc<Source>> {
        let all = self.all();
        let distinct = all.values().flat_map(|job| &job.sources).map(|one| (one.number, one));
        btree::map(distinct).into_values().cloned().collect()
    }

    /// Starts and stops jobs and their discoveries.
    pub(crate) async fn set_jobs(&self, jobs: &[Arc<Job>], news: &mut News) {
        let mut sources = self.sources();
        let mut started = Vec::new();
        let mut awaited = Vec::new();
        for job in jobs {
            let old = self.all().get(&job.name).map(|old| Arc::clone(&old.targets));
            if old.as_ref().is_some_and(|old| old.pool.job == *job) {
                continue;
            }

            let mut own = Vec::new();
            for config in &job.discoveries {
                let known = sources.iter().find(|source| source.config == *config).cloned();
                own.push(known.unwrap_or_else(|| {
                    let source =
                        self.discoverer.start(config, DiscoveryPurpose::Targets, &self.changed);
                    sources.push(Rc::clone(&source));
                    awaited.extend(old.is_some().then(|| Rc::clone(&source)));
                    source
                }));
            }

            let previous_interval = old.as_ref().map(|old| old.pool.job.interval);
            let job = Arc::clone(job);
            let restart = move || {
                let active = old.map(|old| old.active.clone()).unwrap_or_default();
                Arc::new(Targets::new(compile(&job), active))
            };
            started.push((self.env.offload(restart).await, own, previous_interval));
        }

        let first_results = async {
            while awaited.iter().any(|source| !source.has_succeeded()) {
                self.changed.notified().await;
            }
        };
        // The timeout is not reported here, because a failing discovery reports its own problem.
        let _ = time::timeout(EDIT_DELAY_MAX, first_results).await;

        let uptime_ms = self.env.uptime_ms();
        for (targets, sources, previous_interval) in started {
            if previous_interval.is_some() {
                self.changed_ms.set(Some(uptime_ms));
            }
            let previous_interval_ms = previous_interval.unwrap_or_default().as_millis() as i64;
            let history = History { since_ms: uptime_ms, previous_interval_ms };
            let name = targets.pool.job.name.clone();
            let job = RunningJob {
                targets,
                sources,
                is_new: true,
                succeeded: 0,
                history,
                replaced_ms: None,
            };
            self.by_name.borrow_mut().insert(name, job);
        }

        let names = btree::set(jobs.iter().map(|job| &job.name));
        let mut all = self.by_name.borrow_mut();
        for (name, gone) in all.extract_if(.., |name, _| !names.contains(name)) {
            news.touched.extend(gone.all_targets());
            self.env.set_problem(&format!("job {name}"), None);
        }

        let used = btree::set(all.values().flat_map(|job| &job.sources).map(Rc::as_ptr));
        sources.iter().filter(|one| !used.contains(&Rc::as_ptr(one))).for_each(|one| one.stop());
        news.has_other_jobs = true;
    }

    /// Updates the jobs' targets with what their discoveries have found since the last call.
    pub(crate) async fn follow_sources(&self, news: &mut News) {
        let Plan { names, succeeded, mut targets, restarted, changes } = self.plan();
        if names.is_empty() {
            return;
        }

        let uptime_ms = self.env.uptime_ms();
        let relabel = move || {
            // While `before` holds a second reference, `Arc::make_mut` copies a job on its first
            // change. So comparing pointers later shows which jobs have changed.
            let before = targets.clone();
            for at in restarted {
                let old = &before[at];
                targets[at] = Arc::new(Targets::new(Arc::clone(&old.pool), old.active.clone()));
            }
            for (changes, uses) in &changes {
                job_targets::apply(changes, uses, &mut targets);
            }

            let finish = |(mut job, old): (Arc<Targets>, &Arc<Targets>)| {
                let has_changed = !Arc::ptr_eq(&job, old);
                let difference = has_changed.then(|| Arc::make_mut(&mut job).finish(uptime_ms));
                (job, difference.unwrap_or_default())
            };
            Vec::from_iter(targets.into_iter().zip(&before).map(finish))
        };
        let results = self.env.offload(relabel).await;

        let uptime_ms = self.env.uptime_ms();
        let mut all = self.by_name.borrow_mut();
        for ((name, succeeded), (targets, difference)) in names.iter().zip(succeeded).zip(results) {
            let job = all.get_mut(name).expect("only this task removes jobs");
            if job.is_new || job.targets.problem != targets.problem {
                self.env.set_problem(&format!("job {name}"), targets.problem.clone());
            }
            job.targets = targets;
            job.is_new = false;

            let Difference { touched, are_all_new } = difference;
            if std::mem::replace(&mut job.succeeded, succeeded) != succeeded {
                job.history.since_ms = uptime_ms;
                news.touched.extend(job.all_targets());
                news.has_other_jobs = true;
            } else if !touched.is_empty() {
                self.changed_ms.set(Some(uptime_ms));
            }
            if are_all_new {
                job.replaced_ms = Some(uptime_ms);
            }
            news.touched.extend(touched);
        }
    }

    /// Collects the pending target changes of all service discoveries, and finds the jobs that they
    /// affect.
    fn plan(&self) -> Plan {
        let mut plan = Plan::default();
        let mut uses = BTreeMap::<u64, (&Source, Vec<Use>)>::new();
        let all = self.all();

        for (name, job) in all.iter() {
            if !job.is_new && !job.sources.iter().any(|source| source.has_changes()) {
                continue;
            }

            let at = plan.names.len();
            let needs_all = job.is_new || job.targets.is_beyond_limits();
            plan.restarted.extend(needs_all.then_some(at));
            plan.names.push(name.clone());
            plan.succeeded.push(job.sources.iter().filter(|of| of.has_succeeded()).count());
            plan.targets.push(Arc::clone(&job.targets));
            for (discovery, source) in job.sources.iter().enumerate() {
                let (_, of_source) = uses.entry(source.number).or_insert((source, Vec::new()));
                of_source.push(Use { job: at, discovery, needs_all });
            }
        }

        let take = |(source, uses): (&Source, _)| (source.take_changes(), uses);
        plan.changes = uses.into_values().map(take).collect();
        plan
    }
}

/// The work for one call of `follow_sources`. The first three fields have an entry for each
/// affected job.
#[derive(Default)]
struct Plan {
    names: Vec<String>,
    /// See [`RunningJob::succeeded`].
    succeeded: Vec<usize>,
    targets: Vec<Arc<Targets>>,
    /// The indexes of the jobs whose targets are all rebuilt.
    restarted: Vec<usize>,
    changes: Vec<(Changes, Vec<Use>)>,
}
