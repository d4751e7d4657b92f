//! The leader's side, on core 0: keeps the ledgers of the tenants that cores and nodes report.
//!
//! A new ledger is filled from storage, so that no active series is taken for a new one after a
//! restart or a change of leader. That is an ordinary read, so shard moves make no difference.

use super::leaders::series_id;
use super::ledger::{Ledger, PARTS};
pub use super::reporter::ClusterUsage;
use super::reporter::Reporter;
use super::stored;
use crate::CoordinatorError;
use crate::cluster::CLOCKS_DISAGREE;
use crate::export::Export;
use crate::fetch::Fetcher;
use crate::message::TenantMessage;
use crate::request::{ExportRequest, FetchOptions};
use crate::rpc::{GetTenantUsage, ReportTenants, TenantReport, TenantUsageList, TenantsReported};
use m3_io::time::{self, Monotonic};
use m3_io::{Gate, Notify, Semaphore, boxed, race, spawn, yield_now};
use m3_metric::fetch::TagRestriction;
use m3_metric::labels::METRIC_NAME;
use m3_metric::{Caller, TenantScope, Timestamp};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// How long a report waits for a count before the sender is told to ask again.
const REPORT_WAIT_MAX: Duration = Duration::from_secs(1);
/// The tenants whose stored series are counted at once.
const COUNTS_AT_ONCE: usize = 4;
/// The timeout of each read of a count, and the pause after one has failed.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_AFTER: Duration = Duration::from_millis(500);
/// A count that fails for so many ticks is given up. By then all nodes have renewed their series.
const COUNT_TICKS_MAX: u32 = 5;
/// A ledger with more series lets other tasks run between its parts.
const LARGE_LEDGER: u64 = 50_000;

type SharedLedger = Rc<RefCell<Ledger>>;

/// The node's part in the limits of the cluster.
pub struct TenantService {
    fetcher: Rc<Fetcher>,
    reporter: Reporter,
    ledgers: RefCell<BTreeMap<String, SharedLedger>>,
    /// Closed once the node has replayed its commit log, and so can be read.
    starting: Gate,
    counts: Semaphore,
    counted: Notify,
}

impl TenantService {
    pub(crate) fn new(fetcher: Rc<Fetcher>) -> Self {
        Self {
            reporter: Reporter::new(Rc::clone(&fetcher)),
            fetcher,
            ledgers: RefCell::default(),
            starting: Gate::new(),
            counts: Semaphore::new(COUNTS_AT_ONCE),
            counted: Notify::new(),
        }
    }

    /// Runs on core 0 once all samples are in memory; never returns.
    #[boxed]
    pub async fn run(self: Rc<Self>) {
        self.starting.close();
        race(self.reporter.run(), race(self.expire_series(), stored::run(&self.fetcher))).await;
    }

    /// The usage of some tenants in the whole cluster, or else of all.
    #[boxed]
    pub async fn usage(&self, request: GetTenantUsage) -> ClusterUsage {
        self.reporter.poll(request).await
    }

    pub(crate) async fn handle(self: Rc<Self>, message: TenantMessage) {
        match message {
            TenantMessage::Report(request, reply) => reply.send(self.apply(request).await),
            TenantMessage::StoredBytes(label, reply) => {
                let deadline = time::now().plus(stored::MEASURED_WITHIN);
                let reads = &self.fetcher.node.reads;
                reply.send(reads.stored_bytes_by_label(&label, deadline).await);
            }
            TenantMessage::Usage(request, reply) => {
                self.reporter.report_traffic(true).await;
                reply.send(self.own_usage(&request).await);
            }
        }
    }

    async fn apply(self: &Rc<Self>, ReportTenants { reports }: ReportTenants) -> TenantsReported {
        let all = Vec::from_iter(reports.iter().map(|report| (self.ledger_for(report), report)));
        let is_delayed = || all.iter().any(|(of, report)| of.borrow().delays(report, time::now()));
        if is_delayed() {
            let counted = async {
                while is_delayed() {
                    self.counted.notified().await;
                }
            };
            let _ = time::timeout(REPORT_WAIT_MAX, counted).await;
        }

        let now = time::now();
        let window = self.fetcher.shared.tenants.window;
        let responses = all.iter().map(|(of, report)| of.borrow_mut().apply(report, now, window));
        TenantsReported { responses: responses.collect() }
    }

    /// Begins a count if the ledger is new, or if another leader may have admitted series since.
    fn ledger_for(self: &Rc<Self>, report: &TenantReport) -> SharedLedger {
        let shared = Rc::clone(self.ledgers.borrow_mut().entry(report.name.clone()).or_default());
        let mut ledger = shared.borrow_mut();
        let now = time::now();
        ledger.reported = now;

        let is_outdated = |begun| report.other_leader_ago.is_some_and(|ago| ago < now.since(begun));
        if !ledger.is_counting && ledger.count_begun.is_none_or(is_outdated) {
            ledger.is_counting = true;
            ledger.count_begun = Some(now);
            spawn(Rc::clone(self).count(report.name.clone(), Rc::clone(&shared)));
        }
        drop(ledger);
        shared
    }

    async fn count(self: Rc<Self>, tenant: String, ledger: SharedLedger) {
        self.starting.closed().await;
        let until = time::now().plus(self.fetcher.shared.tenants.tick() * COUNT_TICKS_MAX);
        while let Err(error) = Box::pin(self.add_stored(&tenant, &ledger)).await {
            if time::now() > until {
                tracing::warn!(?tenant, %error, "cannot count the stored series of a tenant");
                break;
            }
            time::sleep(RETRY_AFTER).await;
        }

        ledger.borrow_mut().is_counting = false;
        self.counted.notify_waiters();
    }

    /// Adds the series that have a stored sample within the active window.
    async fn add_stored(
        &self,
        tenant: &str,
        ledger: &SharedLedger,
    ) -> Result<(), CoordinatorError> {
        let _turn = self.counts.acquire(1).await;
        if let Some(cluster) = self.fetcher.cluster.get() {
            // The heartbeats of a quorum also correct a wrong clock, by which no series is active.
            cluster.check_read_quorum()?;
            if self.fetcher.node.cluster_time().tie_ns().is_some() {
                return Err(CoordinatorError::Unavailable(CLOCKS_DISAGREE.to_owned()));
            }
        }

        let Some(tenancy) = self.fetcher.node.catalog().tenants.clone() else { return Ok(()) };
        let matchers = vec![TenantScope::of_one(&tenancy.label, tenant).matcher()];
        let restriction = Some(TagRestriction { matchers, strip: Vec::new() });
        let caller = Caller { restriction, ..Caller::default() };

        let now = time::now();
        let now_ms = Timestamp(self.fetcher.node.now_ns()).to_ms();
        let window_ms = self.fetcher.shared.tenants.window.as_millis() as i64;
        let request = ExportRequest {
            selectors: vec![format!("{{{METRIC_NAME}=~\".*\"}}")],
            filters: Vec::new(),
            start_ms: now_ms - window_ms,
            end_ms: now_ms + window_ms,
            keeps_days_apart: false,
            fetch: FetchOptions {
                timeout: READ_TIMEOUT,
                caller,
                is_check: true,
                ..FetchOptions::default()
            },
        };

        let mut export = Export::new(Rc::clone(&self.fetcher), request)?;
        loop {
            let batch = export.next().await?;
            if batch.is_empty() {
                return Ok(());
            }
            for series in batch {
                let of_floats = series.points.last().map(|(time_ms, _)| *time_ms);
                let last_ms = of_floats.max(series.histograms.last().map(|(time_ms, _)| *time_ms));
                let left_ms = (last_ms.unwrap_or(now_ms) + window_ms - now_ms).clamp(0, window_ms);
                let until = now.plus(Duration::from_millis(left_ms.unsigned_abs()));
                let metric = series.labels.get(METRIC_NAME).unwrap_or_default();
                let id = series_id(series.labels.as_bytes());
                ledger.borrow_mut().keep_active(id, Some(metric), until);
            }
        }
    }

    /// Removes the series that have ended, and the ledgers that nobody uses.
    async fn expire_series(&self) {
        let registry = &self.fetcher.shared.tenants;
        loop {
            time::sleep(registry.tick()).await;
            let now = time::now();
            let ledgers = Vec::from_iter(self.ledgers.borrow().values().cloned());
            for ledger in ledgers {
                expire(&ledger, now).await;
            }

            self.ledgers.borrow_mut().retain(|_, ledger| {
                let ledger = ledger.borrow();
                ledger.series_count() > 0 || now.since(ledger.reported) < 2 * registry.window
            });
            registry.forget_idle(now);
        }
    }

    async fn own_usage(&self, request: &GetTenantUsage) -> TenantUsageList {
        let is_wanted = |name: &String| request.names.as_ref().is_none_or(|all| all.contains(name));
        let ledgers = self.ledgers.borrow().clone();
        let mut turn = self.fetcher.node.turns().begin().await;
        let mut led = Vec::new();
        for (name, ledger) in ledgers.into_iter().filter(|(name, _)| is_wanted(name)) {
            led.push((name, ledger.borrow_mut().usage(request.metrics_max, time::now())));
            turn.next_if_over().await;
        }

        let tenants = self.fetcher.shared.tenants.all();
        let stored = tenants.iter().map(|of| (of.name().to_owned(), of.stored_bytes.load(Relaxed)));
        let stored = stored.filter(|(name, bytes)| *bytes > 0 && is_wanted(name)).collect();
        TenantUsageList { led, stored }
    }
}

async fn expire(ledger: &SharedLedger, now: Monotonic) {
    let is_large = ledger.borrow().series_count() > LARGE_LEDGER;
    for part in 0..PARTS {
        ledger.borrow_mut().expire(part, now);
        if is_large || part == PARTS - 1 {
            yield_now().await;
        }
    }
}
