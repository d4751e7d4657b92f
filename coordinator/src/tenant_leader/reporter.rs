//! The background work of every node, on core 0: reports the traffic of its tenants to their
//! leaders, and polls their usage for its metrics and for `tenants.max`.

use super::leaders::{Leaders, TIMEOUT};
use crate::fetch::Fetcher;
use crate::message::{Message, TenantMessage};
use crate::request::{FetchOptions, SearchRequest, Selectors};
use crate::rpc::{self, GetTenantUsage, TenantReport, TenantTraffic, TenantUsage, TenantUsageList};
use crate::search::Searcher;
use crate::tenants::registry::TenantState;
use m3_cluster::tenants::{Limit, Tenancy};
use m3_io::time::{self, Monotonic};
use m3_io::{CoreId, join_all, race};
use m3_metric::Timestamp;
use m3_peer::To;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// How often a node of a cluster looks for tenants that have taken [`BURST_PART`].
const REPORT_EVERY: Duration = Duration::from_millis(200);
/// Less than this part of a tenant's burst is reported only before a poll.
const BURST_PART: u64 = 16;
const POLL_EVERY: Duration = Duration::from_secs(5);
/// A poll costs some microseconds for each tenant, so many are polled less often.
const MANY_TENANTS: usize = 200;
const POLL_MANY_EVERY: Duration = Duration::from_secs(15);
/// How long a poll waits for the node's own reports. A leader may hang.
const REPORT_WAIT_MAX: Duration = Duration::from_millis(500);

/// The counters of a tenant as they were reported last.
#[derive(Clone, Copy, Default, PartialEq)]
struct Counters {
    live: u64,
    bulk: u64,
    exceeded: [u64; Limit::ALL.len()],
}

#[derive(Clone, Copy)]
struct Reported {
    counters: Counters,
    /// The last time at which nothing was left to report.
    at: Monotonic,
}

/// The usage of tenants, by their names.
#[derive(Debug, Default)]
pub struct ClusterUsage {
    pub led: BTreeMap<String, TenantUsage>,
    /// The bytes in the block files of all replicas.
    pub stored: BTreeMap<String, u64>,
    /// The storage nodes that have not responded.
    pub missing: Vec<Arc<str>>,
}

impl ClusterUsage {
    fn add(&mut self, TenantUsageList { led, stored }: TenantUsageList) {
        for (name, usage) in led {
            if self.led.get(&name).is_none_or(|other| usage.idle_for < other.idle_for) {
                self.led.insert(name, usage);
            }
        }
        for (name, bytes) in stored {
            let total = self.stored.entry(name).or_default();
            *total = total.saturating_add(bytes);
        }
    }
}

pub(super) struct Reporter {
    fetcher: Rc<Fetcher>,
    /// By the number of the tenant.
    reported: RefCell<BTreeMap<u32, Reported>>,
    /// When the counters were read last.
    looked: Cell<Monotonic>,
}

impl Reporter {
    pub(super) fn new(fetcher: Rc<Fetcher>) -> Self {
        Self { fetcher, reported: RefCell::default(), looked: Cell::new(time::now()) }
    }

    fn leaders(&self) -> Leaders {
        Leaders {
            port: Rc::clone(&self.fetcher.port),
            cluster: self.fetcher.cluster.get().cloned(),
        }
    }

    /// Waits until the node distinguishes tenants.
    async fn tenancy(&self) -> Arc<Tenancy> {
        loop {
            if let Some(tenancy) = &self.fetcher.node.catalog().tenants {
                return Arc::clone(tenancy);
            }
            time::tick(POLL_EVERY).await;
        }
    }

    /// Never returns.
    pub(super) async fn run(&self) {
        let report = async {
            loop {
                self.tenancy().await;
                // A standalone node's own bucket sees all samples.
                if self.fetcher.cluster.get().is_some() {
                    self.report_traffic(false).await;
                    time::tick(REPORT_EVERY).await;
                } else {
                    time::tick(POLL_EVERY / 5).await;
                }
            }
        };
        let poll = async {
            let mut knows_stored = false;
            loop {
                let tenancy = self.tenancy().await;
                knows_stored = knows_stored || self.find_stored_tenants(&tenancy).await;
                let is_many = self.poll_all().await > MANY_TENANTS;
                time::tick(if is_many { POLL_MANY_EVERY } else { POLL_EVERY }).await;
            }
        };
        race(report, poll).await;
    }

    /// Registers the tenants with recent samples, so that they keep their places after a restart.
    /// Returns whether that has succeeded.
    async fn find_stored_tenants(&self, tenancy: &Tenancy) -> bool {
        let registry = &self.fetcher.shared.tenants;
        let now_ms = Timestamp(self.fetcher.node.now_ns()).to_ms();
        let request = SearchRequest {
            selectors: Selectors::Matchers(Vec::new()),
            start_ms: now_ms - registry.window.as_millis() as i64,
            end_ms: now_ms,
            fetch: FetchOptions {
                timeout: POLL_EVERY,
                range_max_ms: Some(0),
                ..FetchOptions::default()
            },
        };

        let searcher = Searcher::new(Rc::clone(&self.fetcher));
        let found = Box::pin(searcher.label_values(tenancy.label.clone(), request)).await;
        for name in found.iter().flat_map(|found| &found.names) {
            let _ = registry.for_series(tenancy, name);
            m3_io::yield_now().await;
        }
        found.is_ok()
    }

    /// Reports what tenants have done since their last reports: all of it, or only what matters for
    /// their rate limits.
    pub(super) async fn report_traffic(&self, is_all: bool) {
        let Some(tenancy) = self.fetcher.node.catalog().tenants.clone() else { return };
        let now = time::now();
        let unreported = Reported { counters: Counters::default(), at: self.looked.replace(now) };
        let before = self.reported.take();
        let mut after = Vec::new();
        let mut reports = Vec::new();

        for tenant in self.fetcher.shared.tenants.all() {
            let mut last = before.get(&tenant.account.number).copied().unwrap_or(unreported);
            let traffic = last.take_traffic(&tenant, &tenancy, now, is_all);
            after.push((tenant.account.number, last));
            if traffic.is_some() {
                reports.push((tenant, TenantReport { traffic, ..TenantReport::default() }));
            }
        }
        self.reported.replace(after.into_iter().collect());
        if reports.is_empty() {
            return;
        }

        let leaders = self.leaders();
        let (done, sent) = m3_io::oneshot();
        m3_io::spawn(async move {
            let responses = leaders.report(&reports).await;
            for ((tenant, report), response) in reports.iter().zip(responses) {
                if let Some(rate) = report.traffic.as_ref().and_then(|traffic| traffic.rate) {
                    tenant.bucket.drain_to(rate, now, response.deficit_ns);
                    let live_ns = response.live_deficit_ns.unwrap_or(response.deficit_ns);
                    tenant.live_bucket.drain_to(rate, now, live_ns);
                }
            }
            done.send(());
        });
        let _ = time::timeout(REPORT_WAIT_MAX, sent).await;
    }

    /// Polls all tenants, and finds a leader for those with series that have lost theirs. Returns
    /// their number.
    async fn poll_all(&self) -> usize {
        let usage = self.poll(GetTenantUsage { names: None, metrics_max: 1 }).await;
        let mut tenants = self.fetcher.shared.tenants.all();
        tenants.retain(|tenant| tenant.has_series() && !usage.led.contains_key(tenant.name()));

        let reports = tenants.into_iter().map(|tenant| (tenant, TenantReport::default()));
        self.leaders().report(&Vec::from_iter(reports)).await;
        usage.led.len()
    }

    /// Asks all leaders, and keeps their figures in the registry.
    pub(super) async fn poll(&self, request: GetTenantUsage) -> ClusterUsage {
        let mut usage = ClusterUsage::default();
        // First, since it makes this node report its traffic.
        let message = |reply| Message::Tenants(TenantMessage::Usage(request.clone(), reply));
        if let Ok(own) = self.fetcher.port.call(CoreId::FIRST, message).await {
            usage.add(own);
        }

        if let Some(cluster) = self.fetcher.cluster.get() {
            let mut peers = self.leaders().storage_nodes();
            peers.retain(|node| !cluster.is_me(node));
            let calls = peers
                .iter()
                .map(|node| rpc::call(&cluster.links, To::node(node), request.clone(), TIMEOUT));
            for (response, node) in join_all(calls).await.into_iter().zip(&peers) {
                match response {
                    Ok(list) => usage.add(list),
                    Err(_) => usage.missing.push(Arc::clone(node)),
                }
            }
        }

        self.remember(&usage);
        usage
    }

    fn remember(&self, usage: &ClusterUsage) {
        let Some(tenancy) = self.fetcher.node.catalog().tenants.clone() else { return };
        let registry = &self.fetcher.shared.tenants;
        for (name, usage) in &usage.led {
            if usage.active_series > 0 {
                let _ = registry.for_series(&tenancy, name);
            }
            let Some(tenant) = registry.named(name) else { continue };
            if usage.active_series == 0 && !usage.is_counting {
                registry.note_no_series(&tenant, time::now());
            }
            tenant.active_series.store(usage.active_series, Relaxed);
            tenant.usage.store(Arc::new(usage.clone()));
        }
    }
}

impl Reported {
    /// What is to be reported of a tenant `now`, which then counts as reported.
    fn take_traffic(
        &mut self,
        tenant: &TenantState,
        tenancy: &Tenancy,
        now: Monotonic,
        is_all: bool,
    ) -> Option<TenantTraffic> {
        let exceeded = std::array::from_fn(|at| tenant.account.exceeded(Limit::ALL[at]));
        let counters = Counters {
            live: tenant.charged_live.load(Relaxed),
            bulk: tenant.charged_bulk.load(Relaxed),
            exceeded,
        };
        if counters == self.counters {
            self.at = now;
            return None;
        }

        let limits = tenancy.limits_of(tenant.name());
        let bulk = counters.bulk.saturating_sub(self.counters.bulk);
        let charged = counters.live.saturating_sub(self.counters.live) + bulk;
        let is_due = limits.count(Limit::Burst).is_some_and(|burst| charged > burst / BURST_PART);
        if !is_due && !is_all {
            return None;
        }

        let before = std::mem::replace(self, Self { counters, at: now });
        let exceeded = Limit::ALL.iter().zip(exceeded).zip(before.counters.exceeded);
        let exceeded = exceeded.filter(|((_, now), before)| now > before);
        Some(TenantTraffic {
            age: now.since(before.at),
            charged,
            bulk,
            rate: limits.value(Limit::Rate),
            exceeded: exceeded.map(|((of, now), before)| (of.key().into(), now - before)).collect(),
        })
    }
}
