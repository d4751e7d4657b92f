//! Sends the alerts of one core to every Alertmanager. Each Alertmanager has its own queue and
//! task, so one that is down delays no other.
//!
//! Always holds: if another node may have evaluated an alert since this node did, this node sends
//! it only to keep it from expiring in Alertmanager (decision 0069).

mod listing;
mod queue;
mod server;

use crate::memory::bytes_of;
use crate::outages::Outages;
use listing::Listed;
use m3_config::ruler::AlertmanagerConfig;
use m3_coordinator::relabel::{RuleConfig, Rules};
use m3_http::client::{ClientRequest, ClientResponse, Url};
use m3_io::budget::{Budget, Share};
use m3_io::{Backoff, Gate, Notify, join_all, race, spawn, time};
use m3_metric::quote::quote;
use m3_metric::{Labels, LabelsBuilder};
use m3_remotes::endpoint::short_body;
use m3_ruler::backend::Notification;
use m3_ruler::compiled::ALERT_NAME;
use m3_ruler::expiry::needs_extension;
use m3_ruler::id::GroupId;
use m3_state::shared::Shared;
use m3_status::problems::{Problems, Topic};
use m3_telemetry::RulerStats;
use queue::{ALERTS_MAX, Alert, Batch, Queue};
use server::{SendError, Server};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use twox_hash::XxHash64;

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(10));
const FILES_RETRY_AFTER: Duration = Duration::from_secs(2);
/// For how long the delivery of a resolved alert is retried. Its group resends it anyway, and a
/// late delivery could resolve the alert after another leader has fired it again.
const RESOLVED_KEPT_FOR: Duration = Duration::from_secs(60);
/// The most memory for one queue. `QUEUE_BYTES_MIN` is what a queue may always take, even while the
/// node is at its memory limit.
const QUEUE_BYTES_MAX: usize = 64 << 20;
const QUEUE_BYTES_MIN: usize = 256 << 10;

/// Indexes into the list `alerting.alertmanagers`. Each entry has its own relabeling, and so may
/// get different alerts.
pub(crate) type Entries = BTreeSet<usize>;

/// A set of firing alerts. Each item is the index of an entry in `alerting.alertmanagers`, the hash
/// of the labels that are sent to that entry, and the hash of the labels that the rule produced.
#[derive(Default)]
pub(crate) struct FiringAlerts(BTreeSet<(usize, u64, u64)>);

impl FiringAlerts {
    /// Whether a different firing alert has the labels `sent` after relabeling for the Alertmanager
    /// configuration with the index `entry`. `own` is the hash of the caller's alert before
    /// relabeling.
    fn has_other(&self, entry: usize, sent: &Labels, own: u64) -> bool {
        let sent = hash(sent);
        self.0.range((entry, sent, 0)..=(entry, sent, u64::MAX)).any(|(_, _, of)| *of != own)
    }
}

fn hash(labels: &Labels) -> u64 {
    XxHash64::oneshot(0, labels.as_bytes())
}

pub(crate) struct Notifier {
    outages: Rc<Outages>,
    /// Whether alert relabeling may change labels. `is_renaming` is whether it may change
    /// `alertname`.
    is_rewriting: Cell<bool>,
    is_renaming: Cell<bool>,
    entries: RefCell<Arc<[AlertmanagerConfig]>>,
    external_labels: Labels,
    relabeling: Rules,
    problems: Rc<Problems>,
    alertmanagers: RefCell<Vec<Rc<Alertmanager>>>,
    invalid_alerts: Cell<u64>,
    /// See [`Shared::has_failed_alerts`].
    has_failed: Arc<AtomicBool>,
    budget: Arc<Budget>,
    /// The memory limit for all queues of this core together.
    bytes_max: usize,
}

struct Alertmanager {
    /// The index of the Alertmanager's entry in the configuration, and the URL that alerts are
    /// posted to.
    id: (usize, Url),
    server: Server,
    timeout: Duration,
    relabeling: Rules,
    queue: RefCell<Queue>,
    /// Notified when the queue changes.
    changed: Notify,
    removed: Gate,
}

pub(crate) fn to_labels(pairs: &BTreeMap<String, String>) -> Labels {
    let mut labels = LabelsBuilder::default();
    for (name, value) in pairs {
        labels.set(name, value);
    }
    labels.finish()
}

impl Notifier {
    pub(crate) fn new(shared: &Shared, problems: Rc<Problems>, outages: Rc<Outages>) -> Self {
        let config = &shared.settings.config;
        let budget = Arc::clone(shared.storage.memory.budget());
        let notifier = Self {
            outages,
            is_rewriting: Cell::new(false),
            is_renaming: Cell::new(false),
            entries: RefCell::default(),
            external_labels: to_labels(&config.external_labels),
            relabeling: Rules::of_valid(&config.ruler.alert_relabeling),
            problems,
            alertmanagers: RefCell::default(),
            invalid_alerts: Cell::new(0),
            has_failed: Arc::clone(&shared.has_failed_alerts),
            bytes_max: bytes_of(Share::Notifications, &budget)
                / usize::from(shared.storage.shards.core_count),
            budget,
        };
        notifier.set_alertmanagers(&config.ruler.alertmanagers().into(), &[]);
        notifier
    }

    /// Replaces the Alertmanagers with the `wanted` ones. An Alertmanager that remains keeps its
    /// queue, unless its entry in the configuration has changed.
    pub(crate) fn set_alertmanagers(
        &self,
        entries: &Arc<[AlertmanagerConfig]>,
        wanted: &[(usize, Url)],
    ) {
        let of_entries = entries.iter().flat_map(|entry| &entry.alert_relabeling);
        let rules = Vec::from_iter(self.relabeling.configs().chain(of_entries));
        let is_filter = |rule: &&RuleConfig| matches!(&*rule.action, "keep" | "drop");
        let may_change_identity =
            |rule: &&RuleConfig| rule.target_label == ALERT_NAME || rule.target_label.contains('$');
        self.is_rewriting.set(!rules.iter().all(is_filter));
        self.is_renaming.set(rules.iter().any(may_change_identity));

        let before = self.entries.replace(Arc::clone(entries));
        let stays = |id: &(usize, Url)| wanted.contains(id) && before[id.0] == entries[id.0];
        let mut all = self.alertmanagers.borrow_mut();
        for gone in all.extract_if(.., |one| !stays(&one.id)) {
            gone.removed.close();
            self.problems.clear(Topic::Rules, &gone.subject());
        }

        for id in wanted {
            if all.iter().all(|one| one.id != *id) {
                let new = Rc::new(Alertmanager::new(id.clone(), &entries[id.0]));
                let problems = Rc::clone(&self.problems);
                let has_failed = Arc::clone(&self.has_failed);
                let outages = Rc::clone(&self.outages);
                all.push(Rc::clone(&new));
                spawn(async move {
                    race(new.removed.closed(), new.run(&problems, &outages, &has_failed)).await;
                });
            }
        }
    }

    /// A selector on `ALERTS` for the firing alerts that might be sent with the same labels as the
    /// alert `labels`, after external labels and relabeling. `None` if different alerts cannot
    /// become equal.
    pub(crate) fn selector_of_equals(&self, labels: &Labels) -> Option<String> {
        let name = match labels.get(ALERT_NAME).filter(|_| !self.is_renaming.get()) {
            Some(name) => format!(",{ALERT_NAME}={}", quote(name)),
            None => String::new(),
        };
        self.may_merge().then(|| format!("ALERTS{{alertstate='firing'{name}}}"))
    }

    fn may_merge(&self) -> bool {
        self.is_rewriting.get() || !self.external_labels.is_empty()
    }

    /// A hash of the labels with which an alert is sent to all Alertmanagers, after external labels
    /// and relabeling. `None` if those steps drop the alert, or can never give two different alerts
    /// the same labels.
    pub(crate) fn identity(&self, labels: &Labels) -> Option<u64> {
        let mut sent = FiringAlerts::default();
        if self.may_merge() {
            self.add_firing(&mut sent, labels);
        }
        sent.0
            .iter()
            .map(|(entry, sent, _)| sent.rotate_left(*entry as u32))
            .reduce(u64::wrapping_add)
    }

    pub(crate) fn add_firing(&self, firing: &mut FiringAlerts, labels: &Labels) {
        let apply = |rules: &Rules, labels| rules.apply(labels, &Labels::default()).ok().flatten();
        let whole = self.with_external_labels(labels);
        let Some(common) = apply(&self.relabeling, &whole) else { return };
        for to in self.alertmanagers.borrow().iter() {
            let sent = apply(&to.relabeling, &common);
            firing.0.extend(sent.map(|sent| (to.id.0, hash(&sent), hash(labels))));
        }
    }

    fn with_external_labels(&self, own: &Labels) -> Labels {
        let mut labels = self.external_labels.to_builder();
        for (name, value) in own.iter() {
            labels.set(name, value);
        }
        labels.finish()
    }

    /// Adds the external labels to `alerts`, relabels them, and queues them for each Alertmanager.
    /// An alert is left out if it then has the same labels as a different alert in `firing`.
    pub(crate) fn send(
        &self,
        group: &GroupId,
        alerts: Vec<Notification>,
        firing: &FiringAlerts,
        now_ms: i64,
    ) {
        let alertmanagers = self.alertmanagers.borrow();
        let tenant = group.tenant.to_labels();
        let group_hash = group.hash();
        let start_ms = now_ms - self.outages.now_ms();
        let share = QUEUE_BYTES_MAX.min(self.bytes_max / alertmanagers.len().max(1));
        let is_full = self.budget.is_full();

        // An entry of `alerting.alertmanagers` for which no Alertmanager was discovered counts as a
        // failure to send, because another node may have discovered some and should then evaluate
        // the groups.
        let is_found = |entry| alertmanagers.iter().any(|to| to.id.0 == entry);
        if !alerts.is_empty() && !(0..self.entries.borrow().len()).all(is_found) {
            self.has_failed.store(true, Relaxed);
        }

        for mut alert in alerts {
            let own = hash(&alert.labels);
            let labels = self.with_external_labels(&alert.labels);
            let Some(common) = self.relabel(&self.relabeling, &labels) else { continue };

            // An alert that is still queued at its `endsAt` is dropped. If it were delivered later,
            // Alertmanager would take it for a resolution, even if another node has meanwhile sent
            // the same alert as firing.
            let left_ms = u64::try_from(alert.ends_at_ms - now_ms).ok().filter(|ms| *ms > 0);
            let expires =
                time::now().plus(left_ms.map_or(RESOLVED_KEPT_FOR, Duration::from_millis));

            for to in alertmanagers.iter() {
                let Some(labels) = self.relabel(&to.relabeling, &common) else { continue };
                if firing.has_other(to.id.0, &labels, own) {
                    continue;
                }

                alert.labels = labels;
                let json = serde_json::to_string(&alert).expect("texts are JSON");
                let queued = Alert {
                    labels: alert.labels.clone(),
                    json: json.as_str().into(),
                    expires,
                    firing_in: left_ms.map(|_| group_hash),
                    next_turn_ms: alert.next_turn_ms - start_ms,
                    ends_at_ms: alert.ends_at_ms,
                    period_ms: alert.period_ms,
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

    /// Removes from the queues the firing alerts of groups that have moved to another task or node.
    /// The new task sends them itself, and a late copy from here could revive an alert that it
    /// resolved.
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

    /// Posts an empty list of alerts to every Alertmanager. Returns the entries of the
    /// configuration for which at least one Alertmanager accepts it in time.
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
        let queues = all.iter().map(|one| (one.id.1.to_string(), one.queue.borrow().stats()));
        let invalid_alerts = self.invalid_alerts.get();
        let queued_bytes = all.iter().map(|one| one.queue.borrow().bytes() as u64).sum();
        RulerStats {
            queues: queues.collect(),
            queued_bytes,
            invalid_alerts,
            ..RulerStats::default()
        }
    }
}

impl Alertmanager {
    fn new(id: (usize, Url), config: &AlertmanagerConfig) -> Self {
        Self {
            server: Server::new(&id.1, config),
            timeout: config.timeout,
            relabeling: Rules::of_valid(&config.alert_relabeling),
            queue: RefCell::default(),
            changed: Notify::new(),
            removed: Gate::new(),
            id,
        }
    }

    /// The key under which this Alertmanager's problems are reported. It includes the number of its
    /// entry in `alerting.alertmanagers`, since two entries may reach one URL with different
    /// credentials.
    fn subject(&self) -> String {
        format!("{} of entry {}", self.id.1, self.id.0 + 1)
    }

    async fn run(&self, problems: &Problems, outages: &Outages, has_failed: &AtomicBool) {
        let url = &self.id.1;
        let subject = self.subject();
        let mut backoff = BACKOFF;

        // The credentials are read before there are any alerts. Otherwise a missing password file
        // would show only when the first alert cannot be sent.
        while self.queue.borrow().stats().length == 0 {
            let error = self.server.prepare().await.err();
            let text = error.map(|error| format!("cannot send alerts to {url}: {error}"));
            let Some(text) = text else {
                problems.clear(Topic::Rules, &subject);
                break;
            };

            problems.note(Topic::Rules, &subject, text);
            // An alert may have come while the files were read.
            if self.queue.borrow().stats().length == 0 {
                race(self.changed.notified(), time::sleep(FILES_RETRY_AFTER)).await;
            }
        }

        loop {
            let Some(mut batch) = self.queue.borrow_mut().batch(time::now()) else {
                self.changed.notified().await;
                continue;
            };

            let error = Box::pin(self.deliver(&mut batch, outages)).await.err();
            let text = error.as_ref().map(|error| format!("cannot send alerts to {url}: {error}"));
            match text {
                Some(text) => problems.note(Topic::Rules, &subject, text),
                None => problems.clear(Topic::Rules, &subject),
            }

            match error {
                None => self.queue.borrow_mut().delivered(&batch),
                // The batch is not retried: the same alerts would be rejected again, and would
                // block all later ones.
                Some(error @ SendError::Status { status: 400 | 413 | 422, .. }) => {
                    // This problem has its own key, so that the next success does not clear it: the
                    // alerts are lost.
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

    async fn deliver(&self, batch: &mut Batch, outages: &Outages) -> Result<(), SendError> {
        // An alert is old if its rule's next evaluation is already due. This node may then be cut
        // off from the cluster without knowing it yet. If it posted the alert, TCP would deliver it
        // when the partition ends, by which time it may be outdated. So an empty request first
        // checks that Alertmanager is reachable.
        let old_until_ms = if outages.is_cluster() { outages.now_ms() } else { 0 };
        let is_old = |alert: &Alert| alert.next_turn_ms <= old_until_ms;
        if self.queue.borrow().labels_of(batch, is_old).is_empty() {
            return self.in_time(self.post(&batch.body)).await;
        }
        self.in_time(self.post("[]")).await?;

        outages.observe();
        let is_in_doubt = |alert: &Alert| outages.may_be_replaced(alert.next_turn_ms);
        let doubtful = self.queue.borrow().labels_of(batch, is_in_doubt);
        let listed =
            if doubtful.is_empty() { None } else { self.list_if_possible(&doubtful).await? };

        self.queue.borrow_mut().retain(batch, |alert| {
            let is_needed = |listed: &Listed| {
                needs_extension(
                    listed.get(&alert.labels).copied(),
                    alert.ends_at_ms,
                    alert.period_ms,
                )
            };
            !is_in_doubt(alert)
                || alert.firing_in.is_some() && listed.as_ref().is_none_or(is_needed)
        });
        self.in_time(self.post(&batch.body)).await
    }

    /// Asks Alertmanager which of the `wanted` alerts fire. Returns `None` if it accepts alerts but
    /// cannot list them. The caller then sends its firing alerts regardless, since paging someone
    /// twice is better than a false resolution.
    async fn list_if_possible(
        &self,
        wanted: &BTreeSet<Labels>,
    ) -> Result<Option<Listed>, SendError> {
        if let Ok(listed) = self.in_time(self.list(wanted)).await {
            return Ok(Some(listed));
        }

        self.in_time(self.post("[]")).await?;
        let listed = self.in_time(self.list(wanted)).await;
        if let Err(error) = &listed {
            let url = self.id.1.to_string();
            tracing::warn!(url, %error, "cannot list alerts, so resolved ones may fire again");
        }
        Ok(listed.ok())
    }

    async fn in_time<T>(
        &self,
        request: impl Future<Output = Result<T, SendError>>,
    ) -> Result<T, SendError> {
        let outcome = time::timeout(self.timeout, Box::pin(request)).await;
        outcome.unwrap_or(Err(SendError::Timeout(self.timeout)))
    }

    async fn post(&self, body: &str) -> Result<(), SendError> {
        let headers = &[("Content-Type", "application/json")];
        let request = ClientRequest { method: "POST", path: "", headers, body: body.as_bytes() };
        let read = async |response: &mut ClientResponse<'_>| {
            short_body(response).await;
            Ok(())
        };
        self.server.send(request, read).await
    }
}
