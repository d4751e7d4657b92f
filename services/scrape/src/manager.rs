//! What core 0 knows of all targets, and the assignments that it sends to the cores.

use crate::agreement::{Agreement, COMPARED_EVERY};
use crate::all_targets::{AllTargets, Update};
use crate::discovery::Discoverer;
use crate::environment::Environment;
use crate::jobs::{News, RunningJob, RunningJobs};
use crate::listing::{self, JobSnapshot, Snapshot};
use crate::operator::OperatorFile;
use crate::owners::{Division, Owners, PeerRequest};
use crate::relabel_steps;
use crate::reload::JobFiles;
use crate::scheduler::{Scheduler, core_of};
use crate::standby::Standby;
use m3_config::scrape::Jobs;
use m3_coordinator::polls::Subject;
use m3_coordinator::rpc::{CallScraper, Document, RpcError};
use m3_http::api::ApiError;
use m3_http::api::scrape::ScrapeCall;
use m3_http::client::Url;
use m3_io::{Notify, Semaphore, boxed, race, time};
use m3_metric::Timestamp;
use m3_ruler::scraped::Scraping;
use m3_state::scrape::{Assignment, ScrapeMessage, Target};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// How often a node of a cluster checks which peers are up, to divide the targets again.
const DIVIDE_EVERY: Duration = Duration::from_millis(500);
/// The pause after a change of targets. The changes of many discoveries then share one assignment.
const PAUSE_AFTER_CHANGE: Duration = Duration::from_millis(250);
/// The most API calls that are handled at a time, since each may list all targets.
const CALLS_MAX: usize = 2;

pub struct Manager {
    env: Rc<Environment>,
    files: Rc<JobFiles>,
    pub operator: Rc<OperatorFile>,
    running: Rc<RunningJobs>,
    owners: Rc<Owners>,
    standby: Rc<Standby>,
    agreement: Rc<Agreement>,
    /// Whether jobs or targets have changed since the summary for comparing with peers was
    /// computed.
    is_summary_old: Rc<Cell<bool>>,
    /// The targets that this node has discovered, but does not scrape because its peers have
    /// removed them. See [`crate::removals`].
    withheld: RefCell<BTreeMap<u64, Arc<Target>>>,
    /// Notified when the jobs, their targets or the candidates have changed.
    changed: Rc<Notify>,
    calls: Semaphore,
}

impl Manager {
    #[must_use]
    pub fn new(scheduler: &Scheduler) -> Self {
        let env = Rc::clone(&scheduler.env);
        let changed = Rc::new(Notify::new());
        Self {
            files: Rc::new(JobFiles::new(&env, &changed)),
            operator: Rc::clone(&scheduler.operator),
            running: Rc::new(RunningJobs::new(&env, Discoverer::new(scheduler), &changed)),
            owners: Rc::new(Owners::new(&env, &changed)),
            standby: Rc::default(),
            agreement: Rc::new(Agreement::new(&env)),
            is_summary_old: Rc::default(),
            withheld: RefCell::default(),
            calls: Semaphore::new(CALLS_MAX),
            env,
            changed,
        }
    }

    /// The node's own jobs, plus the Prometheus operator's jobs whose names differ from those.
    #[must_use]
    pub fn jobs(&self) -> Jobs {
        let mut jobs = self.files.jobs.borrow().clone();
        let own = BTreeSet::from_iter(jobs.all.iter().map(|job| job.name.clone()));
        let output = self.operator.output();
        jobs.all.extend(output.jobs.iter().filter(|job| !own.contains(&job.name)).cloned());
        jobs.is_configured = self.is_configured();
        jobs
    }

    fn is_configured(&self) -> bool {
        self.files.jobs.borrow().is_configured || self.env.config().operator.file.is_some()
    }

    #[must_use]
    pub fn is_file_bad(&self) -> bool {
        self.files.is_bad.get() || self.operator.is_bad.get()
    }

    /// When changed files of the node's own scrape jobs were last loaded, if ever.
    #[must_use]
    pub fn jobs_loaded(&self) -> Option<Timestamp> {
        self.files.loaded.get()
    }

    /// Reads the scrape jobs again. Returns whether any file configures scraping.
    #[boxed]
    pub async fn reload(&self) -> Result<bool, String> {
        let own = self.files.reload().await;
        own.and(self.operator.reload().await).map(|()| self.is_configured())
    }

    /// Keeps the cores' assignments of targets current, forever. It sleeps until scraping is
    /// configured.
    #[boxed]
    pub async fn run(&self) {
        while !self.is_configured() {
            self.changed.notified().await;
        }
        self.start_tasks();

        let mut all = AllTargets::default();
        let mut output = self.operator.output();
        let mut discoveries = BTreeSet::new();
        let mut division: Option<Division> = None;
        let mut moved_ms = 0;
        loop {
            let changed = race(self.changed.notified(), self.operator.changed.notified());
            let mut news = News::default();
            let last_output = std::mem::replace(&mut output, self.operator.output());
            if self.files.are_new.take() || !Arc::ptr_eq(&last_output, &output) {
                self.report_hidden_jobs();
                self.running.set_jobs(&self.jobs().all, &mut news).await;
            }

            // The set of up-to-date service discoveries is read before the targets are updated.
            // Otherwise a discovery could be announced to peers as up to date while its latest
            // targets are still missing.
            let current = self.running.current_discoveries();
            self.running.follow_sources(&mut news).await;
            self.follow_removals(&mut news);

            let has_news = news.has_other_jobs || !news.touched.is_empty();
            let changed_ids = BTreeSet::from_iter(news.touched.iter().map(|target| target.id));
            if has_news {
                all = self.update_targets(all, news).await;
            }
            if has_news || current != discoveries {
                discoveries = current;
                self.owners.set_targets(all.by_id.keys().chain(&discoveries).copied().collect());
                self.env.core.coordinator.polls.add(Subject::ScrapeCandidacy, &self.owners);
            }

            let next = self.owners.division().await;
            if division.as_ref().map_or(&[][..], |last| &last.candidates) != next.candidates {
                moved_ms = self.env.uptime_ms();
            }
            if has_news || division.as_ref() != Some(&next) {
                self.is_summary_old.set(true);
                self.assign(&all, changed_ids, division.insert(next).clone(), moved_ms).await;
            }

            if has_news {
                time::sleep(PAUSE_AFTER_CHANGE).await;
            }
            if self.env.config().discovery.is_cluster() {
                race(changed, time::tick(DIVIDE_EVERY)).await;
            } else {
                changed.await;
            }
        }
    }

    fn start_tasks(&self) {
        let tasks = &self.env.core.tasks;
        tasks.spawn("scrape-files", &self.files, async |files| files.watch().await);
        tasks.spawn("operator-file", &self.operator, async |file| file.watch().await);
        tasks.spawn("scrape-standby", &self.standby, async |standby| standby.run().await);
        if !self.env.config().discovery.is_cluster() {
            return;
        }

        let owners = Rc::clone(&self.owners);
        let running = Rc::clone(&self.running);
        let is_summary_old = Rc::clone(&self.is_summary_old);
        tasks.spawn_until_stop("scrape-agreement", &self.agreement, async move |agreement| {
            loop {
                time::tick(COMPARED_EVERY).await;
                let division = owners.known_division();
                if is_summary_old.take() {
                    let jobs = running.all().values().map(|job| Arc::clone(&job.targets)).collect();
                    agreement.set_jobs(jobs, division.is_distributed).await;
                }
                agreement.compare(&division).await;
            }
        });
    }

    fn report_hidden_jobs(&self) {
        let own = self.files.jobs.borrow();
        let output = self.operator.output();
        let hidden = output.jobs.iter().find(|job| own.all.iter().any(|of| of.name == job.name));
        let problem = hidden.map(|job| {
            format!("the operator's job {:?} is left out: one of the node's has its name", job.name)
        });
        self.env.set_problem("names of jobs", problem);
    }

    /// Updates the set of targets that this node has discovered but does not scrape, because its
    /// peers have seen them disappear. Adds to `news` each target that enters or leaves that set.
    fn follow_removals(&self, news: &mut News) {
        let before = self.withheld.replace(self.owners.withheld(&self.running));
        let now = self.withheld.borrow();
        let begun = now.iter().filter(|(id, _)| !before.contains_key(id));
        let ended = before.iter().filter(|(id, _)| !now.contains_key(id));
        news.touched.extend(begun.chain(ended).map(|(_, target)| Arc::clone(target)));
    }

    async fn update_targets(&self, mut all: AllTargets, news: News) -> AllTargets {
        let mut update = Update {
            targets: BTreeMap::new(),
            histories: BTreeMap::new(),
            undiscovered: Vec::new(),
            relabels_writes: self.env.config().relabel_config_file.is_some(),
        };
        let mut jobs = BTreeMap::new();
        for (name, job) in self.running.all().iter() {
            jobs.insert(name.clone(), Arc::clone(&job.targets));
            update.histories.insert(name.clone(), job.history);
            if job.is_discovering() {
                update.undiscovered.extend(job.undiscovered_target());
            }
        }

        let withheld = self.withheld.borrow().clone();
        let apply = move || {
            for old in news.touched {
                let active = jobs.get(&old.pool.job.name).and_then(|job| job.active.get(&old.id));
                let target = active.filter(|_| !withheld.contains_key(&old.id));
                update.targets.insert(old.id, target.map(|active| Arc::clone(&active.target)));
            }
            all.apply(update);
            all
        };
        let all = self.env.offload(apply).await;

        if self.env.config().discovery.is_cluster() {
            self.standby.set_targets(Arc::clone(&all.by_id));
        }
        all
    }

    /// Divides this node's targets among its cores, and sends them the assignment. `changed` has
    /// the ids of the targets that differ from the last assignment. `moved_ms` is the uptime at
    /// which the set of scraping nodes last changed.
    async fn assign(
        &self,
        all: &AllTargets,
        changed: BTreeSet<u64>,
        division: Division,
        moved_ms: i64,
    ) {
        let port = &self.env.core.port;
        let replaced = |(name, job): (&String, &RunningJob)| Some((name.clone(), job.replaced_ms?));
        let mut assignment = Assignment {
            jobs: self.running.all().keys().cloned().collect(),
            targets: Arc::clone(&all.by_id),
            changed,
            twins: Arc::clone(&all.twins),
            by_core: Vec::new(),
            of_peers: division.of_peers.clone(),
            growth: Arc::clone(&self.env.assignment.borrow().growth),
            replaced_ms: self.running.all().iter().filter_map(replaced).collect(),
            scraping: Scraping {
                targets: Arc::clone(&all.for_rules),
                resumed_ms: moved_ms,
                changed_ms: self.running.changed_ms.get(),
                is_discovering: self.running.all().values().any(RunningJob::is_discovering),
            },
        };

        let core_count = port.peers().len();
        let divide = move || {
            let mut by_core = vec![Vec::new(); core_count];
            for id in assignment.targets.keys().filter(|id| division.owns(**id)) {
                by_core[core_of(*id, core_count)].push(*id);
            }
            assignment.by_core = by_core.into_iter().map(BTreeSet::from_iter).collect();
            let problem = division.problem_with(assignment.targets.values());
            (Arc::new(assignment), problem)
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
        let of_job = |job: &RunningJob| {
            let count: usize = job.sources.iter().map(|source| source.count()).sum();
            JobSnapshot {
                targets: Arc::clone(&job.targets),
                found: job.sources.iter().map(|source| source.found()).collect(),
                dropped_count: count.saturating_sub(job.targets.undropped_count()),
            }
        };

        let running = self.running.all();
        Snapshot {
            jobs: self.jobs().all.iter().map(|job| job.name.clone()).collect(),
            targets: running.iter().map(|(name, job)| (name.clone(), of_job(job))).collect(),
            withheld: self.withheld.borrow().keys().copied().collect(),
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

    /// Handles a client's request to the targets API, and returns the response body. It covers the
    /// targets of all nodes.
    #[boxed]
    pub async fn handle(&self, call: ScrapeCall) -> Result<Vec<u8>, ApiError> {
        let _permit = self.calls.acquire(1).await;
        if let ScrapeCall::RelabelSteps { pool, labels } = &call {
            if let Some(response) = self.relabel_steps(pool, labels).await {
                return response;
            }

            // This node lacks the job, so its peers are asked. A coordinator, for example, lists
            // the targets of jobs that only the storage nodes have.
            let of_peer = self.ask_peers(&call).await.into_iter().find_map(|(_, body)| body);
            return of_peer.ok_or_else(|| {
                ApiError::bad_parameter("scrapePool", "no node with this job accepts the labels")
            });
        }

        let of_peers = self.ask_peers(&call).await;
        let snapshot = self.snapshot().await;
        self.env.offload(move || listing::respond(&call, &snapshot, &of_peers)).await
    }

    /// Sends `call` to all other nodes. Returns each node with its response, or `None` if that
    /// failed.
    async fn ask_peers(&self, call: &ScrapeCall) -> Vec<(Arc<str>, Option<Vec<u8>>)> {
        let Some(others) = (self.env.core.others)() else { return Vec::new() };
        let all = others.call_all(|| PeerRequest::List(call.clone()).encode()).await;
        all.into_iter().map(|one| (one.node, one.result.ok().map(|json| json.bytes))).collect()
    }

    /// The response of `/api/v1/targets/relabel_steps`: a target's `labels` after each relabeling
    /// rule of the job named `pool`. `None` unless this node has that job.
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
