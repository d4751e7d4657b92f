//! Sends the alerts of one core to every Alertmanager. Each has its own queue and task, so one that
//! is down delays no other.

mod queue;

use crate::memory::Part;
use m3_config::ruler::AlertmanagerConfig;
use m3_coordinator::relabel::{RuleConfig, Rules};
use m3_http::client::{ClientRequest, Url};
use m3_io::budget::Budget;
use m3_io::{Backoff, Gate, Notify, join_all, race, spawn, time};
use m3_metric::{Labels, LabelsBuilder};
use m3_remotes::endpoint::{Endpoint, EndpointError, error_message, short_body};
use m3_ruler::backend::Notification;
use m3_ruler::id::GroupId;
use m3_state::shared::Shared;
use m3_status::problems::{Problems, Topic};
use m3_telemetry::RulerStats;
use queue::{ALERTS_MAX, Alert, Queue};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

const PATH: &str = "/api/v2/alerts";
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(10));
/// For how long the delivery of a resolved alert is retried. Its group repeats it anyway, and a
/// late one could end the alert that another leader has fired since.
const RESOLVED_KEPT_FOR: Duration = Duration::from_secs(60);
/// The memory of a queue at most, and what it may take even while the node has no more.
const QUEUE_BYTES_MAX: usize = 64 << 20;
const QUEUE_BYTES_MIN: usize = 256 << 10;

/// Indexes of entries in the configuration. Each entry may get other alerts.
pub(crate) type Entries = BTreeSet<usize>;

/// The endpoint for alerts of the Alertmanager at `base`.
pub(crate) fn alerts_url(base: &Url) -> String {
    format!("{}{}", base.to_string().trim_end_matches('/'), path_below(base))
}

/// Users often give the whole URL, as `/api/v1/alertmanagers` shows it.
fn path_below(base: &Url) -> &'static str {
    if base.to_string().ends_with(PATH) { "" } else { PATH }
}

#[derive(Debug, thiserror::Error)]
enum SendError {
    #[error(transparent)]
    Endpoint(#[from] EndpointError),
    #[error("no response in {0:?}")]
    Timeout(Duration),
    #[error("status {status}: {text}")]
    Status { status: u16, text: String },
}

pub(crate) struct Notifier {
    configs: Vec<AlertmanagerConfig>,
    external_labels: Labels,
    relabeling: Rules,
    problems: Rc<Problems>,
    alertmanagers: RefCell<Vec<Rc<Alertmanager>>>,
    invalid_alerts: Cell<u64>,
    /// See [`Shared::has_failed_alerts`].
    has_failed: Arc<AtomicBool>,
    budget: Arc<Budget>,
    /// The memory of this core's queues together.
    bytes_max: usize,
}

struct Alertmanager {
    /// The index of its entry in the configuration, and its base URL.
    id: (usize, Url),
    endpoint: Endpoint,
    timeout: Duration,
    relabeling: Rules,
    queue: RefCell<Queue>,
    /// Notified when the queue changes.
    changed: Notify,
    removed: Gate,
}

fn compile(configs: &[RuleConfig]) -> Rules {
    let mut rules = Rules::default();
    for config in configs {
        rules.push(config.clone()).expect("loading the configuration has validated it");
    }
    rules
}

pub(crate) fn to_labels(pairs: &BTreeMap<String, String>) -> Labels {
    let mut labels = LabelsBuilder::default();
    for (name, value) in pairs {
        labels.set(name, value);
    }
    labels.finish()
}

impl Notifier {
    pub(crate) fn new(shared: &Shared, problems: Rc<Problems>) -> Self {
        let config = &shared.settings.config;
        let budget = Arc::clone(shared.storage.memory.budget());
        Self {
            configs: config.ruler.alertmanagers(),
            external_labels: to_labels(&config.external_labels),
            relabeling: compile(&config.ruler.alert_relabeling),
            problems,
            alertmanagers: RefCell::default(),
            invalid_alerts: Cell::new(0),
            has_failed: Arc::clone(&shared.has_failed_alerts),
            bytes_max: Part::NOTIFICATIONS.of(&budget)
                / usize::from(shared.storage.shards.core_count),
            budget,
        }
    }

    /// Alertmanagers that stay keep their queues.
    pub(crate) fn set_alertmanagers(&self, wanted: &[(usize, Url)]) {
        let mut all = self.alertmanagers.borrow_mut();
        for gone in all.extract_if(.., |one| !wanted.contains(&one.id)) {
            gone.removed.close();
            self.problems.clear(Topic::Rules, &alerts_url(&gone.id.1));
        }

        for id in wanted {
            if all.iter().all(|one| one.id != *id) {
                let new = Rc::new(Alertmanager::new(id.clone(), &self.configs[id.0]));
                let problems = Rc::clone(&self.problems);
                let has_failed = Arc::clone(&self.has_failed);
                all.push(Rc::clone(&new));
                spawn(async move {
                    race(new.removed.closed(), new.run(&problems, &has_failed)).await;
                });
            }
        }
    }

    /// Adds the external labels, relabels, and queues the alerts.
    pub(crate) fn send(&self, group: &GroupId, alerts: Vec<Notification>, now_ms: i64) {
        let alertmanagers = self.alertmanagers.borrow();
        let tenant = group.tenant.to_labels();
        let hash = group.hash();
        let share = QUEUE_BYTES_MAX.min(self.bytes_max / alertmanagers.len().max(1));
        let is_full = self.budget.is_full();

        for mut alert in alerts {
            let mut labels = self.external_labels.to_builder();
            for (name, value) in alert.labels.iter() {
                labels.set(name, value);
            }
            let Some(common) = self.relabel(&self.relabeling, &labels.finish()) else { continue };

            // A firing alert that arrived after its end would resolve what another leader has sent.
            let left_ms = u64::try_from(alert.ends_at_ms - now_ms).ok().filter(|ms| *ms > 0);
            let expires =
                time::now().plus(left_ms.map_or(RESOLVED_KEPT_FOR, Duration::from_millis));

            for to in alertmanagers.iter() {
                let Some(labels) = self.relabel(&to.relabeling, &common) else { continue };
                alert.labels = labels;
                let json = serde_json::to_string(&alert).expect("texts are JSON");
                let queued = Alert {
                    labels: alert.labels.clone(),
                    json: json.as_str().into(),
                    expires,
                    firing_in: left_ms.map(|_| hash),
                };

                let mut queue = to.queue.borrow_mut();
                let bytes_max = if is_full { queue.bytes() } else { share }.max(QUEUE_BYTES_MIN);
                if let Some(loser) = queue.push(&tenant, queued, bytes_max) {
                    let whose =
                        if loser.is_empty() { String::new() } else { format!(" of {loser:?}") };
                    let text = format!(
                        "alerts{whose} are dropped: the queue for {} has its limit of {ALERTS_MAX} \
                         alerts or {bytes_max} bytes",
                        to.id.1
                    );
                    self.problems.note(Topic::Rules, "queue", text);
                }
            }
        }
        alertmanagers.iter().for_each(|to| to.changed.notify_waiters());
    }

    /// Removes the firing alerts of groups that another task evaluates now. That one sends them
    /// again, and a late copy from here could undo its resolution.
    pub(crate) fn withdraw(&self, group_hashes: &BTreeSet<u64>) {
        for to in self.alertmanagers.borrow().iter() {
            to.queue.borrow_mut().withdraw(group_hashes);
        }
    }

    fn relabel(&self, rules: &Rules, labels: &Labels) -> Option<Labels> {
        rules.apply(labels, &Labels::default()).unwrap_or_else(|error| {
            self.invalid_alerts.update(|count| count + 1);
            let name = labels.get("alertname").unwrap_or_default();
            let text = format!("the alert {name:?} is not sent, since relabeling fails: {error}");
            self.problems.note(Topic::Rules, "relabeling", text);
            None
        })
    }

    /// Whether any core has failed to send alerts since the last call.
    pub(crate) fn take_failure(&self) -> bool {
        self.has_failed.swap(false, Relaxed)
    }

    /// The entries of which some Alertmanager accepts an empty list of alerts in time.
    pub(crate) async fn probe(&self, within: Duration) -> Entries {
        let probe = |to: Rc<Alertmanager>| async move {
            let sent = time::timeout(within, Box::pin(to.post("[]"))).await;
            matches!(sent, Ok(Ok(()))).then_some(to.id.0)
        };
        let all = self.alertmanagers.borrow().clone();
        join_all(all.into_iter().map(probe)).await.into_iter().flatten().collect()
    }

    /// Waits until the queues are empty.
    pub(crate) async fn drained(&self) {
        let all = self.alertmanagers.borrow().clone();
        for one in all {
            while one.queue.borrow().stats().length > 0 {
                one.changed.notified().await;
            }
        }
    }

    pub(crate) fn stats(&self) -> RulerStats {
        let all = self.alertmanagers.borrow();
        let queues = all.iter().map(|one| (alerts_url(&one.id.1), one.queue.borrow().stats()));
        let invalid_alerts = self.invalid_alerts.get();
        RulerStats { queues: queues.collect(), invalid_alerts, ..RulerStats::default() }
    }
}

impl Alertmanager {
    fn new(id: (usize, Url), config: &AlertmanagerConfig) -> Self {
        let (_, url) = &id;
        let mut connection = config.connection.clone();
        connection.proxies.extend(config.proxy.clone().map(|proxy| (url.clone(), proxy)));

        Self {
            endpoint: Endpoint::new(std::slice::from_ref(url), &connection),
            timeout: config.timeout,
            relabeling: compile(&config.alert_relabeling),
            queue: RefCell::default(),
            changed: Notify::new(),
            removed: Gate::new(),
            id,
        }
    }

    async fn run(&self, problems: &Problems, has_failed: &AtomicBool) {
        let url = alerts_url(&self.id.1);
        let mut backoff = BACKOFF;

        loop {
            let Some(batch) = self.queue.borrow_mut().batch(time::now()) else {
                self.changed.notified().await;
                continue;
            };

            let sent = time::timeout(self.timeout, Box::pin(self.post(&batch.body))).await;
            let error = sent.unwrap_or(Err(SendError::Timeout(self.timeout))).err();
            let text = error.as_ref().map(|error| format!("cannot send alerts to {url}: {error}"));
            match text {
                Some(text) => problems.note(Topic::Rules, &url, text),
                None => problems.clear(Topic::Rules, &url),
            }

            match error {
                None => self.queue.borrow_mut().delivered(&batch),
                // The same alerts would be rejected again, and would block all later ones.
                Some(error @ SendError::Status { status: 400 | 413 | 422, .. }) => {
                    // This problem outlasts the next success, since the alerts are lost.
                    let text = format!("alerts are dropped, since {url} rejects them: {error}");
                    problems.note(Topic::Rules, &format!("rejected by {url}"), text);
                    self.queue.borrow_mut().rejected(&batch);
                }
                Some(_) => {
                    self.queue.borrow_mut().failed(&batch);
                    has_failed.store(true, Relaxed);
                    time::sleep(backoff.next_pause()).await;
                    continue;
                }
            }
            backoff.reset();
            self.changed.notify_waiters();
        }
    }

    async fn post(&self, body: &str) -> Result<(), SendError> {
        let headers = &[("Content-Type", "application/json")];
        let request = ClientRequest {
            method: "POST",
            path: path_below(&self.id.1),
            headers,
            body: body.as_bytes(),
        };
        let mut response = self.endpoint.send(request, time::now().plus(self.timeout)).await?;

        let status = response.head.status;
        if !(200..300).contains(&status) {
            return Err(SendError::Status { status, text: error_message(&mut response).await });
        }
        short_body(&mut response).await;
        Ok(())
    }
}
