//! What core 0 knows of all targets, and the assignments that it sends to the cores.

use crate::agreement::{Agreement, COMPARED_EVERY};
use crate::discovery::{Discoverer, Sought, Source};
use crate::environment::Environment;
use crate::handover::find_twins;
use crate::listing::{self, Snapshot};
use crate::owners::{Division, Owners, PeerRequest};
use crate::relabel_steps;
use crate::reload::JobFiles;
use crate::scheduler::Scheduler;
use crate::standby::Standby;
use crate::targets::{Targets, compile};
use m3_config::scrape::{Job, Jobs};
use m3_coordinator::polls::Subject;
use m3_coordinator::relabel::RuleConfig;
use m3_coordinator::rpc::{CallScraper, Document, RpcError};
use m3_http::api::ApiError;
use m3_http::api::scrape::ScrapeCall;
use m3_http::client::Url;
use m3_io::{Notify, Semaphore, boxed, race, time};
use m3_metric::Labels;
use m3_ruler::scraped::{self, Scraping};
use m3_state::scrape::{Assignment, Pool, ScrapeMessage, Target};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// How often a node of a cluster looks which peers are up.
const DIVIDE_EVERY: Duration = Duration::from_millis(500);
/// How long rules wait for the first targets of a discovery, as while the network comes up.
const DISCOVERED_WITHIN: Duration = Duration::from_secs(120);
/// The calls that a node handles at a time. Each may list all targets.
const CALLS_MAX: usize = 2;

/// A job that is in force.
struct RunningJob {
    pool: Arc<Pool>,
    sources: Vec<Rc<Source>>,
    /// The sum of the versions of `sources` when the targets were made.
    version: Option<u64>,
    /// The uptime at which it has begun, or at which a source has last had its first success.
    since_ms: i64,
    /// The number of sources that have had one.
    succeeded: usize,
    /// The interval before its last change, or zero.
    previous_interval_ms: i64,
    /// See [`Assignment::replaced_ms`].
    replaced_ms: Option<i64>,
}

impl RunningJob {
    /// Stands for the targets that a discovery has yet to find, so that rules see their gaps.
    fn undiscovered_target(&self) -> Option<scraped::Target> {
        let job = &self.pool.job;
        Some(scraped::Target {
            labels: Labels::from_pairs([("job", job.name.as_str())]).ok()?,
            interval_ms: job.interval.as_millis() as i64,
            timeout_ms: (DISCOVERED_WITHIN + job.timeout).as_millis() as i64,
            since_ms: self.since_ms,
            previous_interval_ms: 0,
            may_rename: may_rename(job),
            may_lack_up: false,
        })
    }
}

/// All targets of the node.
#[derive(Clone)]
struct AllTargets {
    by_id: Arc<BTreeMap<u64, Arc<Target>>>,
    twins: Arc<BTreeMap<u64, Duration>>,
    for_rules: Arc<scraped::Targets>,
    is_discovering: bool,
    replaced_ms: BTreeMap<String, i64>,
}

pub struct Manager {
    env: Rc<Environment>,
    files: Rc<JobFiles>,
    discoverer: Discoverer,
    owners: Rc<Owners>,
    standby: Rc<Standby>,
    agreement: Rc<Agreement>,
    /// By the names of their jobs.
    targets: RefCell<BTreeMap<String, Arc<Targets>>>,
    /// Notified when the jobs, their targets or the candidates have changed.
    changed: Rc<Notify>,
    /// See [`Scraping::changed_ms`].
    changed_ms: Cell<Option<i64>>,
    calls: Semaphore,
}

impl Manager {
    #[must_use]
    pub fn new(scheduler: &Scheduler) -> Self {
        let env = Rc::clone(&scheduler.env);
        let changed = Rc::new(Notify::new());
        Self {
            files: Rc::new(JobFiles::new(&env, &changed)),
            discoverer: Discoverer::new(scheduler),
            owners: Rc::new(Owners::new(&env, &changed)),
            standby: Rc::default(),
            agreement: Rc::new(Agreement::new(&env)),
            targets: RefCell::default(),
            changed_ms: Cell::new(None),
            calls: Semaphore::new(CALLS_MAX),
            env,
            changed,
        }
    }

    #[must_use]
    pub fn jobs(&self) -> Jobs {
        self.files.jobs.borrow().clone()
    }

    #[must_use]
    pub fn is_file_bad(&self) -> bool {
        self.files.is_bad.get()
    }

    /// Reads the jobs again, and returns whether any file configures them.
    #[boxed]
    pub async fn reload(&self) -> Result<bool, String> {
        self.files.reload().await.map(|()| self.files.jobs.borrow().is_configured)
    }

    /// Keeps the assignments of the cores current. Without jobs it does nothing.
    #[boxed]
    pub async fn run(&self) {
        let core = &self.env.core;
        while !self.files.jobs.borrow().is_configured {
            self.changed.notified().await;
        }
        core.tasks.spawn("scrape-files", &self.files, async |files| files.watch().await);
        core.tasks.spawn("scrape-standby", &self.standby, async |standby| standby.run().await);
        if self.env.config().discovery.is_cluster() {
            let owners = Rc::clone(&self.owners);
            core.tasks.spawn_until_stop("scrape-agreement", &self.agreement, async move |jobs| {
                loop {
                    time::tick(COMPARED_EVERY).await;
                    jobs.compare(&owners.known_division()).await;
                }
            });
        }

        let mut running = BTreeMap::new();
        let mut targets = None;
        let mut division = None;
        let mut candidates = Vec::new();
        let mut moved_ms = 0;
        loop {
            let changed = self.changed.notified();
            let has_other_jobs = self.follow_jobs(&mut running).await;
            let has_other_targets = self.follow_sources(&mut running).await;
            let all = match targets.take().filter(|_| !has_other_jobs && !has_other_targets) {
                Some(all) => all,
                None => {
                    division = None;
                    self.publish_targets(&running).await
                }
            };

            let next = self.owners.division().await;
            if candidates != next.candidates {
                candidates.clone_from(&next.candidates);
                moved_ms = self.env.uptime_ms();
            }
            if division.as_ref() != Some(&next) {
                if division.as_ref().is_none_or(|last| last.is_distributed != next.is_distributed) {
                    self.summarize(&running, next.is_distributed).await;
                }
                self.assign(all.clone(), division.insert(next).clone(), moved_ms).await;
            }
            targets = Some(all);

            if self.env.config().discovery.is_cluster() {
                race(changed, time::tick(DIVIDE_EVERY)).await;
            } else {
                changed.await;
            }
        }
    }

    /// Starts and stops jobs and their discoveries. Returns whether a job has gone.
    async fn follow_jobs(&self, running: &mut BTreeMap<String, RunningJob>) -> bool {
        if !self.files.are_new.take() {
            return false;
        }

        let mut before = std::mem::take(running);
        let mut sources = Vec::from_iter(before.values().flat_map(|job| job.sources.clone()));
        for job in self.jobs().all {
            let name = job.name.clone();
            let old = before.remove(&name);
            let previous_interval_ms =
                old.as_ref().map_or(0, |old| old.pool.job.interval.as_millis() as i64);
            if let Some(same) = old.filter(|old| old.pool.job == job) {
                running.insert(name, same);
                continue;
            }

            if previous_interval_ms > 0 {
                self.changed_ms.set(Some(self.env.uptime_ms()));
            }

            let mut own = Vec::new();
            for config in &job.discoveries {
                let known = sources.iter().find(|source| source.config == *config).cloned();
                let start = || self.discoverer.start(config, Sought::Targets, &self.changed);
                own.push(known.unwrap_or_else(start));
            }
            sources.extend_from_slice(&own);
            let pool = self.env.offload(move || compile(&job)).await;
            running.insert(
                name,
                RunningJob {
                    pool,
                    sources: own,
                    version: None,
                    since_ms: self.env.uptime_ms(),
                    succeeded: 0,
                    previous_interval_ms,
                    replaced_ms: None,
                },
            );
        }

        let used =
            BTreeSet::from_iter(running.values().flat_map(|job| &job.sources).map(Rc::as_ptr));
        sources
            .iter()
            .filter(|source| !used.contains(&Rc::as_ptr(source)))
            .for_each(|source| source.stop.close());
        for name in before.keys() {
            self.targets.borrow_mut().remove(name);
            self.env.set_problem(&format!("job {name}"), None);
        }
        !before.is_empty()
    }

    /// Makes the targets of the jobs whose discoveries have news. Returns whether there were any.
    async fn follow_sources(&self, running: &mut BTreeMap<String, RunningJob>) -> bool {
        let mut has_changed = false;
        for (name, job) in running {
            let version = job.sources.iter().map(|source| source.version.get()).sum();
            if job.version.replace(version) == Some(version) {
                continue;
            }

            let succeeded = job.sources.iter().filter(|source| source.version.get() > 0).count();
            if std::mem::replace(&mut job.succeeded, succeeded) != succeeded {
                job.since_ms = self.env.uptime_ms();
            } else if succeeded > 0 {
                self.changed_ms.set(Some(self.env.uptime_ms()));
            }

            let lists = Vec::from_iter(job.sources.iter().flat_map(|source| source.lists()));
            let pool = Arc::clone(&job.pool);
            let before = self.targets.borrow().get(name).cloned();
            let relabel = move || {
                let targets = Targets::new(&pool, lists.iter().flat_map(|list| list.iter()));
                let are_replaced = before.is_some_and(|before| replaces_all(&targets, &before));
                (targets, are_replaced)
            };
            let (targets, are_replaced) = self.env.offload(relabel).await;
            if are_replaced {
                job.replaced_ms = Some(self.env.uptime_ms());
            }

            self.env.set_problem(&format!("job {name}"), targets.problem.clone());
            self.targets.borrow_mut().insert(name.clone(), Arc::new(targets));
            has_changed = true;
        }
        has_changed
    }

    /// Collects the targets of all jobs, and tells the peers which ones this node has.
    async fn publish_targets(&self, running: &BTreeMap<String, RunningJob>) -> AllTargets {
        let with_history = |(name, targets): (&String, &Arc<Targets>)| {
            let job = &running[name];
            (Arc::clone(targets), job.since_ms, job.previous_interval_ms)
        };
        let by_job = Vec::from_iter(self.targets.borrow().iter().map(with_history));
        let relabels_writes = self.env.config().relabel_config_file.is_some();
        let undiscovered = running.values().filter(|job| job.succeeded < job.sources.len());
        let undiscovered = Vec::from_iter(undiscovered.filter_map(RunningJob::undiscovered_target));
        let is_discovering = !undiscovered.is_empty();
        let replaced =
            running.iter().filter_map(|(name, job)| Some((name.clone(), job.replaced_ms?)));
        let replaced_ms = replaced.collect();

        let collect = move || {
            let all = by_job.iter().flat_map(|(targets, ..)| &targets.active);
            let twins = Arc::new(find_twins(all.clone()));
            let by_id = all.map(|target| (target.id, Arc::clone(target)));
            let for_rules =
                by_job.iter().flat_map(|&(ref targets, since_ms, previous_interval_ms)| {
                    targets.active.iter().map(move |target| scraped::Target {
                        labels: target.labels.clone(),
                        interval_ms: target.interval.as_millis() as i64,
                        timeout_ms: target.timeout.as_millis() as i64,
                        since_ms,
                        previous_interval_ms,
                        may_rename: relabels_writes || may_rename(&target.pool.job),
                        may_lack_up: relabels_writes,
                    })
                });
            AllTargets {
                by_id: Arc::new(by_id.collect()),
                twins,
                for_rules: Arc::new(for_rules.chain(undiscovered).collect()),
                is_discovering,
                replaced_ms,
            }
        };
        let all = self.env.offload(collect).await;

        self.owners.set_targets(all.by_id.keys().copied().collect());
        self.env.core.coordinator.polls.add(Subject::ScrapeCandidacy, &self.owners);
        if self.env.config().discovery.is_cluster() {
            self.standby.set_targets(Arc::clone(&all.by_id));
        }
        all
    }

    /// Prepares the comparison with the jobs of other nodes.
    async fn summarize(&self, running: &BTreeMap<String, RunningJob>, is_distributed: bool) {
        if !self.env.config().discovery.is_cluster() {
            return;
        }

        let with_job = |(name, targets): (&String, &Arc<Targets>)| {
            (Arc::clone(&running[name].pool.job), Arc::clone(targets))
        };
        let jobs = Vec::from_iter(self.targets.borrow().iter().map(with_job));
        self.agreement.set_jobs(jobs, is_distributed).await;
    }

    /// `moved_ms` is the uptime at which the nodes that scrape have last changed.
    async fn assign(&self, all: AllTargets, division: Division, moved_ms: i64) {
        let AllTargets { by_id: targets, twins, for_rules, is_discovering, replaced_ms } = all;
        let scraping = Scraping {
            targets: for_rules,
            resumed_ms: moved_ms,
            changed_ms: self.changed_ms.get(),
            is_discovering,
        };
        let port = &self.env.core.port;
        let growth = Arc::clone(&self.env.assignment.borrow().growth);
        let jobs = self.targets.borrow().keys().cloned().collect();
        let mut by_core = vec![BTreeSet::new(); port.peers().len()];
        let divide = move || {
            for id in
                targets.keys().filter(|id| division.owner_of(**id).as_ref() == Some(&division.me))
            {
                // The low bits decide when a target is due.
                let core = (id >> 32) as usize % by_core.len();
                by_core[core].insert(*id);
            }
            let problem = division.problem_with(targets.values());
            let of_peers = division.of_peers;
            (
                Arc::new(Assignment {
                    jobs,
                    targets,
                    twins,
                    by_core,
                    of_peers,
                    growth,
                    replaced_ms,
                    scraping,
                }),
                problem,
            )
        };

        let (assignment, problem) = self.env.offload(divide).await;
        self.env.set_problem("owners", problem);
        for core in port.peers() {
            // This fails only while the node stops.
            let _ = port.send(core, ScrapeMessage::Assign(Arc::clone(&assignment)).into()).await;
        }
    }

    async fn snapshot(&self) -> Snapshot {
        let statuses =
            self.env.core.port.call_all(|reply| ScrapeMessage::Status(reply).into()).await;
        Snapshot {
            jobs: self.jobs().all.iter().map(|job| job.name.clone()).collect(),
            targets: self.targets.borrow().clone(),
            statuses: statuses.into_iter().flatten().flatten().collect(),
            division: self.owners.known_division(),
            host: self.external_host(),
        }
    }

    /// The host of the external URL, or else the machine's name.
    fn external_host(&self) -> String {
        let external = self.env.config().ruler.external_url.parse::<Url>().ok();
        let host = external.as_ref().and_then(|url| url.address().rsplit_once(':'));
        host.map_or_else(|| self.env.core.shared.hostname.to_string(), |(host, _)| host.to_owned())
    }

    /// The body of the response to a client, with the targets of all nodes.
    #[boxed]
    pub async fn handle(&self, call: ScrapeCall) -> Result<Vec<u8>, ApiError> {
        let _permit = self.calls.acquire(1).await;
        if let ScrapeCall::RelabelSteps { pool, labels } = &call {
            if let Some(response) = self.relabel_steps(pool, labels).await {
                return response;
            }

            // A coordinator lists the targets of jobs that only its peers have.
            let of_peer = self.ask_peers(&call).await.into_iter().find_map(|(_, body)| body);
            return of_peer.ok_or_else(|| {
                ApiError::bad_parameter("scrapePool", "no node with this job accepts the labels")
            });
        }

        let of_peers = self.ask_peers(&call).await;
        let snapshot = self.snapshot().await;
        self.env.offload(move || listing::respond(&call, &snapshot, &of_peers)).await
    }

    /// Each other node with its response, if it has one.
    async fn ask_peers(&self, call: &ScrapeCall) -> Vec<(Arc<str>, Option<Vec<u8>>)> {
        let Some(others) = (self.env.core.others)() else { return Vec::new() };
        let all = others.call_all(|| PeerRequest::List(call.clone()).encode()).await;
        all.into_iter().map(|one| (one.node, one.result.ok().map(|json| json.bytes))).collect()
    }

    /// `None` unless this node has the job.
    async fn relabel_steps(&self, pool: &str, labels: &str) -> Option<Result<Vec<u8>, ApiError>> {
        let job = self.jobs().all.into_iter().find(|job| job.name == pool)?;
        let labels = labels.to_owned();
        Some(self.env.offload(move || relabel_steps::respond(&job, &labels)).await)
    }

    /// Responds to the request of another node.
    #[boxed]
    pub async fn serve_peer(
        &self,
        CallScraper { bytes }: CallScraper,
    ) -> Result<Document, RpcError> {
        let bytes = match serde_json::from_slice(&bytes).map_err(RpcError::handler)? {
            PeerRequest::Poll => self.owners.encode_candidacy(),
            PeerRequest::Jobs(hash) => self.agreement.respond(hash).await,
            PeerRequest::List(ScrapeCall::RelabelSteps { pool, labels }) => {
                let steps = self.relabel_steps(&pool, &labels).await;
                let steps = steps.ok_or_else(|| RpcError::handler("the job is unknown"))?;
                steps.map_err(|error| RpcError::handler(error.message))?
            }
            PeerRequest::List(call) => {
                let snapshot = self.snapshot().await;
                let listed = self.env.offload(move || listing::for_peer(&call, &snapshot)).await;
                listed.map_err(|error| RpcError::handler(error.message))?
            }
        };
        Ok(Document { bytes })
    }
}

/// Whether a job has targets, and none of them is one that it had `before`.
fn replaces_all(targets: &Targets, before: &Targets) -> bool {
    let old = BTreeSet::from_iter(before.active.iter().map(|target| target.id));
    !targets.active.is_empty() && !targets.active.iter().any(|target| old.contains(&target.id))
}

/// Whether the series of a job may have another `job` or `instance` than their target.
fn may_rename(job: &Job) -> bool {
    let changes_them = |rule: &RuleConfig| {
        let target = rule.target_label.as_str();
        rule.action.starts_with("label")
            || matches!(target, "job" | "instance")
            || target.contains('$')
    };
    job.honors_labels || job.metric_relabeling.iter().any(changes_them)
}
