//! The backend of a rule group on a node: runs the group's queries and writes on its core,
//! restricted to the group's tenant, and queues its notifications.

use crate::forwarding::ambiguity;
use crate::notifier::{FiringAlerts, Notifier, to_labels};
use crate::outages::Outages;
use m3_cluster::topology::ReadLevel;
use m3_config::Config;
use m3_coordinator::queries::{Canceled, QueryDetails, QueryKind};
use m3_coordinator::request::{FetchOptions, Limited, QueryRequest};
use m3_coordinator::rewrite::Source;
use m3_coordinator::{Coordinator, CoordinatorError, IngestRequest};
use m3_dbnode::DbNode;
use m3_io::background::Tasks;
use m3_io::budget::Budget;
use m3_io::mesh::Port;
use m3_io::time::{self, Monotonic};
use m3_io::{Gate, Semaphore, boxed, join_all, panics, run_blocking, yield_now};
use m3_metric::fetch::{QuerySource, TagRestriction};
use m3_metric::labels::METRIC_NAME;
use m3_metric::value::Value;
use m3_metric::{Caller, Labels, Matcher, Timestamp, WriteBatch, is_stale};
use m3_ruler::backend::{Backend, BackendError, Notification, QueryResult, Sample};
use m3_ruler::group::Settings;
use m3_ruler::id::GroupId;
use m3_ruler::index::RuleIndex;
use m3_ruler::inputs::LateInputs;
use m3_ruler::limits::{ERROR_CHARS_MAX, REMOVAL_DELAY_MS_MAX};
use m3_ruler::scraped::Scraping;
use m3_state::message::NodeMessage;
use m3_state::shared::Shared;
use m3_status::problems::{Problems, Topic};
use std::cell::{Cell, OnceCell, RefCell};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The most samples in one write, so that a large result does not hold up its core.
const BATCH_SAMPLES_MAX: usize = 20_000;
/// The most bytes of labels in one write. A write copies its labels several times.
const BATCH_BYTES: usize = 4 << 20;
/// How long a group runs before it yields to other tasks. Queries have the same time slice.
const TIME_SLICE: Duration = Duration::from_micros(200);
/// If the clock jumps by more than this during an evaluation, the remaining queries fail.
const CLOCK_JUMP_MS_MAX: u64 = 2_000;

/// The parts of a core that rules use.
pub struct Context {
    pub shared: Arc<Shared>,
    pub node: Rc<DbNode>,
    pub coordinator: Rc<Coordinator>,
    pub problems: Rc<Problems>,
    pub port: Rc<Port<NodeMessage>>,
    /// Closed when the node stops.
    pub stop: Gate,
    /// The node closes its commit logs only after everybody has left this gate.
    pub served: Gate,
    pub tasks: Tasks,
    /// Returns the current scrape targets, and when scraping was last interrupted.
    pub scraping: Box<dyn Fn() -> Scraping>,
    /// The port of the HTTP API.
    pub api_port: u16,
}

/// What all groups of a core share.
pub(crate) struct Environment {
    pub(crate) core: Context,
    pub(crate) settings: Settings,
    pub(crate) notifier: Notifier,
    pub(crate) outages: Rc<Outages>,
    pub(crate) index: RefCell<Arc<RuleIndex>>,
    /// Limits concurrent evaluations on this core to `ruler.concurrency`.
    pub(crate) evaluations: Semaphore,
    /// Lets rules use only one helper thread at a time, so that the core's other helper threads
    /// stay free for reading files.
    helper: Semaphore,
    /// The node's start time by the cluster's clock. It is updated by each query that has read from
    /// a majority of replicas while the nodes' clocks agreed.
    agreed_start_ms: Cell<Option<i64>>,
}

impl Environment {
    pub(crate) fn new(core: Context) -> Self {
        let config = &core.shared.settings.config;
        let web = core.shared.settings.web.as_ref();
        let has_tls = web.is_some_and(|web| web.rules().tls_options().is_some());
        let scheme = if has_tls { "https" } else { "http" };
        let external_url = match config.ruler.external_url.trim_end_matches('/') {
            "" => format!("{scheme}://{}:{}", core.shared.hostname, core.api_port),
            given => given.to_owned(),
        };

        let in_ms = |span: Duration| span.as_millis() as i64;
        let settings = Settings {
            interval_ms: in_ms(config.query.evaluation_interval),
            query_offset_ms: in_ms(config.ruler.query_offset),
            external_labels: to_labels(&config.external_labels),
            external_url,
            resend_delay_ms: in_ms(config.ruler.resend_delay),
            outage_tolerance_ms: in_ms(config.ruler.outage_tolerance),
            lookback_ms: config.query.lookback_ms(),
            removal_delay_ms: in_ms(config.ruler.resend_delay).min(REMOVAL_DELAY_MS_MAX),
        };

        let outages = Rc::new(Outages::new(
            Arc::clone(&core.shared),
            Rc::clone(&core.node),
            Rc::clone(&core.coordinator),
        ));
        let notifier = Notifier::new(&core.shared, Rc::clone(&core.problems), Rc::clone(&outages));
        let evaluations = Semaphore::new(config.ruler.concurrency);
        Self {
            settings,
            notifier,
            outages,
            index: RefCell::default(),
            evaluations,
            helper: Semaphore::new(1),
            agreed_start_ms: Cell::new(None),
            core,
        }
    }

    pub(crate) fn budget(&self) -> &Arc<Budget> {
        self.core.shared.storage.memory.budget()
    }

    pub(crate) fn config(&self) -> &Config {
        &self.core.shared.settings.config
    }

    /// The cluster's time, which a single node with a wrong clock cannot shift. If the nodes'
    /// clocks disagree and no side has a majority, it is the last agreed time plus the uptime since
    /// then.
    pub(crate) fn now_ms(&self) -> i64 {
        let time = self.core.node.cluster_time();
        match self.agreed_start_ms.get().filter(|_| time.tie_ns().is_some()) {
            Some(start_ms) => start_ms + self.outages.now_ms(),
            None => Timestamp(time.now_ns()).to_ms(),
        }
    }

    /// The Unix time at which the node started: the cluster's time ([`Self::now_ms`]) minus the
    /// uptime. It changes only if the cluster's time jumps.
    pub(crate) fn start_ms(&self) -> i64 {
        self.now_ms() - self.outages.now_ms()
    }
}

/// How a query or write has failed, ordered by severity. Errors that are the rule's own fault, such
/// as an invalid expression, do not count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Failure {
    /// A timeout, overload or partial data.
    Transient,
    /// The node is cut off from replicas, or cannot write.
    Outage,
}

/// The backend for one turn of a group, or for one attempt to restore it.
pub(crate) struct GroupBackend<'a> {
    env: &'a Environment,
    id: &'a GroupId,
    resumed: Cell<Monotonic>,
    /// The value of [`Environment::start_ms`] when the evaluation's time was chosen. If the current
    /// value differs, the clock has jumped.
    start_ms: i64,
    /// If this is set, every query fails with it.
    pub(crate) error: Option<BackendError>,
    /// Whether queries succeed with whichever replicas respond, even without a majority.
    accepts_minority: bool,
    pub(crate) failure: Cell<Option<Failure>>,
    pub(crate) has_failed_write: Cell<bool>,
    pub(crate) has_failed_site: Cell<bool>,
    pub(crate) late_inputs: LateInputs,
    scraping: OnceCell<Scraping>,
    /// Caches the last selector for firing alerts and its result. Any write clears it.
    firing: Cell<Option<(String, FiringAlerts)>>,
}

impl<'a> GroupBackend<'a> {
    pub(crate) fn new(env: &'a Environment, id: &'a GroupId) -> Self {
        Self {
            env,
            id,
            resumed: Cell::new(time::now()),
            start_ms: env.start_ms(),
            error: None,
            accepts_minority: false,
            failure: Cell::default(),
            has_failed_write: Cell::new(false),
            has_failed_site: Cell::new(false),
            late_inputs: LateInputs::default(),
            scraping: OnceCell::new(),
            firing: Cell::new(None),
        }
    }

    pub(crate) fn accepting_minority(self) -> Self {
        Self { accepts_minority: true, ..self }
    }

    fn note(&self, failure: Failure) {
        self.failure.update(|worst| worst.max(Some(failure)));
    }

    fn error_of(&self, error: &CoordinatorError) -> BackendError {
        use CoordinatorError as Error;
        match error {
            Error::Invalid(_) | Error::Selector(_) | Error::Query(_) | Error::Panicked(_) => {
                return BackendError::Rejected(shorten(&error.to_string()));
            }
            Error::Consistency(_) | Error::Unavailable(_) | Error::NodeFailed { .. } => {
                self.note(Failure::Outage);
            }
            Error::Remote { .. } => {
                self.has_failed_site.set(true);
                self.note(Failure::Transient);
            }
            _ => self.note(Failure::Transient),
        }
        BackendError::Unavailable(error.to_string())
    }

    /// Fails if the clock has jumped since the evaluation began, or if the cluster's time is
    /// unknown. The query may then have run for a time without samples, and its empty result would
    /// resolve alerts.
    fn check_time(&self) -> Result<(), BackendError> {
        let env = self.env;
        let start_ms = env.start_ms();
        let time = env.core.node.cluster_time();
        let is_split = time.tie_ns().is_some();
        if !is_split && !self.accepts_minority {
            env.agreed_start_ms.set(Some(start_ms));
        }

        let is_unknown = time.is_in_doubt() || is_split && env.agreed_start_ms.get().is_none();
        if is_unknown || start_ms.abs_diff(self.start_ms) > CLOCK_JUMP_MS_MAX {
            self.note(Failure::Outage);
            let why = "the time has jumped, or the clocks of the nodes differ: synchronize them";
            return Err(BackendError::Unavailable(why.to_owned()));
        }
        Ok(())
    }

    /// The query options that restrict a query to what the group's tenant may see.
    fn tenant_fetch(&self) -> FetchOptions {
        let tenants = self.env.core.coordinator.scope_of(&self.id.tenant);
        // If tenants are named by `X-Scope-OrgID`, the tenant `anonymous` also owns the series that
        // have no tenant label, so its matcher is widened.
        let scope = tenants.as_ref().filter(|_| self.env.config().tenants.has_header);
        let widen = |own: Matcher| match scope {
            Some(scope) if scope.label == own.name => scope.matcher(),
            _ => own,
        };

        let matchers: Vec<_> = self.id.tenant.matchers().map(widen).collect();
        let restriction =
            (!matchers.is_empty()).then(|| TagRestriction { matchers, strip: Vec::new() });
        FetchOptions {
            caller: Caller { restriction, tenants },
            fans_out: true,
            ..FetchOptions::default()
        }
    }

    /// Reads from `ALERTS` the firing alerts, of any rule, that match `selector` and whose last
    /// sample is within `age_ms` or the lookback.
    async fn read_firing(&self, selector: &str, age_ms: i64) -> Result<FiringAlerts, BackendError> {
        let lookback_ms = Some(age_ms.max(self.env.settings.lookback_ms));
        let fetch = FetchOptions { lookback_ms, ..state_fetch() };
        let Value::Vector(elements) = self.run(selector, self.env.now_ms(), fetch).await?.value
        else {
            unreachable!("a selector gives a vector")
        };

        let mut firing = FiringAlerts::default();
        for element in elements {
            self.pause().await;
            let labels =
                element.labels.filtered(|name| !matches!(name, METRIC_NAME | "alertstate"));
            // A rule that was removed while the node was down has left no stale markers, so its
            // alerts still seem to fire. They are ignored.
            if self.rules().may_fire(&labels) {
                self.env.notifier.add_firing(&mut firing, &labels);
            }
        }
        Ok(firing)
    }

    fn check_forwarding(&self, samples: &[Sample]) {
        let config = self.env.config();
        if config.sites.forwarding.targets.is_empty() {
            return;
        }

        let by_rule =
            samples.chunk_by(|a, b| a.labels.get(METRIC_NAME) == b.labels.get(METRIC_NAME));
        let mut firsts = by_rule.map(|of_rule| &of_rule[0]).filter(|one| !is_stale(one.value));
        if let Some(text) = firsts.find_map(|first| ambiguity(config, &first.labels)) {
            self.env.core.problems.note(Topic::Sites, "recorded series", text);
        }
    }

    fn request(&self, expr: &str, time_ms: i64, fetch: FetchOptions) -> QueryRequest {
        let mut fetch =
            FetchOptions { timeout: self.env.config().query.timeout, ..fetch.for_rule() };
        if self.accepts_minority {
            fetch.read_level = Some(ReadLevel::UnstrictMajority);
        }

        QueryRequest {
            text: expr.to_owned(),
            start_ms: time_ms,
            end_ms: time_ms,
            step_ms: None,
            series_shown_max: None,
            counts_samples: false,
            is_traced: false,
            uses_cache: false,
            fetch,
        }
    }

    #[boxed]
    async fn run(
        &self,
        expr: &str,
        time_ms: i64,
        fetch: FetchOptions,
    ) -> Result<QueryResult, BackendError> {
        // Small queries complete without yielding, so a large group would otherwise monopolize the
        // core.
        self.pause().await;
        if let Some(error) = &self.error {
            self.note(Failure::Outage);
            return Err(error.clone());
        }

        let coordinator = &self.env.core.coordinator;
        let request = self.request(expr, time_ms, fetch);
        let details = vec![("rule_group", self.id.name.clone())];
        let listed = coordinator.queries().begin(QueryDetails {
            kind: QueryKind::Query,
            text: expr.to_owned(),
            start_ms: time_ms,
            end_ms: time_ms,
            step_ms: 0,
            source: QuerySource { owner: String::new(), address: "ruler".to_owned(), details },
        });

        let mut query = Box::pin(coordinator.engine.query(&request));
        let caught = pin!(async {
            panics::catch_future(query.as_mut()).await.map_err(CoordinatorError::Panicked)?
        });
        let canceled = |Canceled| BackendError::Rejected("query was canceled".to_owned());
        let output = listed.run(caught).await.map_err(canceled)?;
        let output = output.map_err(|error| self.error_of(&error))?;
        // The node compares its clock with those of the replicas that a query reads from. A query
        // without selectors reads from none, so the clock is not checked after it.
        if output.notes.fetched.is_some() {
            self.check_time()?;
        }

        let missing = if self.accepts_minority { Vec::new() } else { output.notes.missing() };
        if !missing.is_empty() {
            let lacks_site =
                output.notes.limited.iter().any(|one| matches!(one, Limited::Remote(_)));
            self.has_failed_site.update(|has_failed| has_failed || lacks_site);
            self.note(Failure::Transient);
        }
        Ok(QueryResult { value: output.value, missing, delta_warning: output.notes.delta_warning })
    }

    async fn write_batch(&self, samples: &[Sample]) -> Result<(), BackendError> {
        let too_large = || BackendError::Rejected("the result has over 4 GiB".to_owned());
        let mut batch = to_batch(samples).ok_or_else(too_large)?;
        let source = Source { tenant: &self.id.tenant, has_pairs: false, skips_rules: true };
        let request = IngestRequest { source, ..IngestRequest::default() };

        // A panic during a write may leave it half stored, so it must end the process. Panics
        // elsewhere in the evaluation of a rule group are caught.
        let write = pin!(async {
            let outcome = self.env.core.coordinator.writer.ingest(request, &mut batch).await;
            outcome.map(|stored| stored.unwrap_or_else(|panicked| panic!("{panicked}")))
        });
        let outcome = panics::abort_on_panic_future(write).await;
        let outcome = outcome.map_err(|error| self.error_of(&error))?;

        if let Some(why) = outcome.retryable.last.or(outcome.unavailable.last) {
            self.note(Failure::Outage);
            return Err(BackendError::Unavailable(why));
        }
        let rejection = outcome.exhausted.last.or(outcome.bad.last);
        rejection.map_or(Ok(()), |why| Err(BackendError::Rejected(shorten(&why))))
    }
}

/// The query options for reading back what the node's or cluster's rules have written, such as
/// `ALERTS`. The limits on series and on the range of time are off; only the memory limit of
/// queries applies.
fn state_fetch() -> FetchOptions {
    FetchOptions {
        series_max: Some(0),
        docs_max: Some(0),
        range_max_ms: Some(0),
        ..FetchOptions::default()
    }
}

/// Truncates an error message, which may quote whole series, since each rule keeps its last error.
fn shorten(error: &str) -> String {
    format!("{error:.ERROR_CHARS_MAX$}")
}

/// Converts `samples` to a write batch. `None` if they exceed the maximum size of a batch.
fn to_batch(samples: &[Sample]) -> Option<WriteBatch> {
    let mut batch = WriteBatch::default();
    for sample in samples {
        let series = batch.series(&sample.labels)?;
        let time = Timestamp::from_ms_saturating(sample.time_ms);
        match &sample.histogram {
            Some(histogram) => batch.append_histogram(series, time, histogram).then_some(())?,
            None => batch.append(series, time, sample.value),
        }
    }
    Some(batch)
}

impl Backend for GroupBackend<'_> {
    async fn query(&self, expr: &str, time_ms: i64) -> Result<QueryResult, BackendError> {
        self.run(expr, time_ms, self.tenant_fetch()).await
    }

    async fn query_state(&self, expr: &str, time_ms: i64) -> Result<QueryResult, BackendError> {
        let caller = Caller { tenants: None, ..self.tenant_fetch().caller };
        self.run(expr, time_ms, FetchOptions { caller, ..state_fetch() }).await
    }

    async fn write(&self, samples: &[Sample]) -> Result<(), BackendError> {
        self.firing.take();
        let mut result = Ok(());
        let mut rest = samples;
        while !rest.is_empty() {
            let mut bytes = 0;
            let fitting = rest.iter().take(BATCH_SAMPLES_MAX).take_while(|sample| {
                bytes += sample.labels.as_bytes().len();
                bytes <= BATCH_BYTES
            });
            let (batch, later) = rest.split_at(fitting.count().max(1));
            rest = later;

            self.check_forwarding(batch);
            match Box::pin(self.write_batch(batch)).await {
                rejected @ Err(BackendError::Rejected(_)) => result = rejected,
                other => other.inspect_err(|_| self.has_failed_write.set(true))?,
            }
        }
        result
    }

    fn notify(&self, notifications: Vec<Notification>) {
        self.env.notifier.send(self.id, notifications, &FiringAlerts::default(), self.env.now_ms());
    }

    async fn notify_resolved(&self, notifications: Vec<Notification>, age_ms: i64) {
        let notifier = &self.env.notifier;
        let Some(selector) = notifier.selector_of_equals(&notifications[0].labels) else {
            return self.notify(notifications);
        };

        let firing = match self.firing.take() {
            Some((known, firing)) if known == selector => Ok(firing),
            _ => self.read_firing(&selector, age_ms).await,
        };
        // If the firing alerts cannot be read, the resolutions are dropped. The group resends them
        // later, or the alerts expire in Alertmanager.
        if let Ok(firing) = firing {
            notifier.send(self.id, notifications, &firing, self.env.now_ms());
            self.firing.set(Some((selector, firing)));
        }
    }

    fn sent_identity(&self, labels: &Labels) -> Option<u64> {
        self.env.notifier.identity(labels)
    }

    fn rules(&self) -> Arc<RuleIndex> {
        Arc::clone(&self.env.index.borrow())
    }

    fn late_inputs(&self) -> Option<&LateInputs> {
        Some(&self.late_inputs)
    }

    fn scraping(&self) -> Option<&Scraping> {
        Some(self.scraping.get_or_init(|| {
            let of_scraper = (self.env.core.scraping)();
            let resumed_ms = of_scraper.resumed_ms.max(self.env.outages.resumed_ms());
            Scraping { resumed_ms, ..of_scraper }
        }))
    }

    fn imported_since_ms(&self) -> Option<i64> {
        self.env.core.shared.import.complete_since_ms()
    }

    fn prometheus_stopped_ms(&self) -> Option<i64> {
        self.env.core.shared.import.begun_ms.get().copied()
    }

    fn may_be_replaced(&self, turn_ms: i64) -> bool {
        self.env.outages.may_be_replaced(turn_ms - self.start_ms)
    }

    async fn concurrently<F: Future>(
        &self,
        queries: Vec<F>,
        within_ms: i64,
    ) -> Option<Vec<F::Output>> {
        let limit = Duration::from_millis(within_ms.unsigned_abs());
        time::timeout(limit, join_all(queries)).await.ok()
    }

    async fn pause(&self) {
        if time::now().since(self.resumed.get()) >= TIME_SLICE {
            yield_now().await;
            self.resumed.set(time::now());
        }
    }

    async fn offload<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let _helper = self.env.helper.acquire(1).await;
        run_blocking(work).await
    }

    fn now_ms(&self) -> i64 {
        self.env.outages.now_ms()
    }

    fn start_ms(&self) -> i64 {
        self.start_ms
    }
}
