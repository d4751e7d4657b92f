//! Applies the limits of tenants to a write: first the rate of samples, then the number of series
//! (decision 0060).
//!
//! This happens before the batch is routed, so all replicas get the same samples. Only new series
//! need a verdict from the tenant's leader, the node that counts its series. The route table keeps
//! the verdicts, so a known series is admitted or rejected without decoding its labels.
//!
//! Invariant: a request is charged to a tenant's rate and counted once, even if its body is decoded
//! several times.

mod decision;
mod runs;
mod share;

use super::rewrite::retain_samples;
use super::{Traffic, Writer};
use crate::cluster::layout::Side;
use crate::routes::{REJECTED_BYTES, REJECTED_MAX, RouteTable};
use crate::rpc::{SeriesLimits, SeriesVerdict, TenantReport};
use crate::tenant_leader::leaders::{Leaders, series_id};
use crate::tenants::registry::TenantState;
use m3_cluster::tenants::{Limit, Tenancy};
use m3_dbnode::forward::ThrottledTenant;
use m3_dbnode::request::Destination;
use m3_io::time::{self, Monotonic};
use m3_io::{boxed, budget, spawn};
use m3_metric::{Labels, Sample, SeriesExemplar, Span, WriteBatch, WriteOutcome};
use runs::{Kind, Runs};
use share::Share;
use std::cell::RefCell;
use std::collections::{BTreeMap, HashSet};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// How long a write waits for the verdicts of tenants' leaders. An import also waits this long for
/// its tenant's rate limit.
const WAIT_MAX: Duration = Duration::from_secs(25);
/// How long a [`Traffic::StreamedImport`] waits for its rate: enough for 100 samples a second.
const STREAMED_WAIT_MAX: Duration = Duration::from_secs(600);
/// Samples older than this count as imported history, even if their sender does not declare an
/// import.
const LIVE_AGE_MAX: Span = Span::from_s(3600);
/// The error for new series about which the tenant's leader has given no verdict in time.
const NOT_COUNTED: &str = "the active series of the tenant cannot be counted now: try again";

/// The outcome of the limits for the latest decoding of a write.
#[derive(Default)]
struct Tally {
    /// Each tenant's part of the write, in the order of [`Runs::tenants`].
    shares: Vec<Share>,
    /// The removed samples that are not counted for any tenant.
    others: WriteOutcome,
}

/// The limits of tenants, for one write.
pub(super) struct TenantWrite {
    writer: Rc<Writer>,
    tenancy: Arc<Tenancy>,
    /// When the write read the limits. All decisions under those limits are dated with this time.
    begun: Monotonic,
    to: Destination,
    traffic: Traffic,
    tally: RefCell<Tally>,
}

impl TenantWrite {
    /// Starts applying tenant limits to a write. `None` if the node does not distinguish tenants.
    pub(super) fn begin(
        writer: &Rc<Writer>,
        to: Destination,
        traffic: Traffic,
    ) -> Option<Box<Self>> {
        let tenancy = writer.node.catalog().tenants.clone()?;
        let writer = Rc::clone(writer);
        let begun = time::now();
        Some(Box::new(Self { writer, tenancy, begun, to, traffic, tally: RefCell::default() }))
    }

    fn leaders(&self) -> Leaders {
        Leaders { port: Rc::clone(&self.writer.port), cluster: self.writer.cluster.get().cloned() }
    }

    /// Applies the tenants' limits to a batch that has only hashes of its series' labels. `None` if
    /// the batch must be decoded again with labels: a series is not yet admitted or rejected, the
    /// write has to wait for its rate limit, or exemplars would have to be removed.
    pub(super) fn limit_known(&self, batch: &mut WriteBatch) -> Option<()> {
        let table = self.writer.router(self.to.namespace, Side::Storage)?.table();
        let mut runs = Runs::new(&self.writer.shared.tenants, &table, self.begun);
        let is_known = runs.read_known(batch);
        self.renew(&mut runs);
        is_known?;

        let mut shares = self.shares_of(&runs, batch);
        for share in &mut shares {
            let _ = share.charge(self.traffic, self.begun);
        }

        let must_wait = self.traffic.waits() && shares.iter().any(Share::is_rate_limited);
        let kept = self.count(&runs, shares);
        if must_wait || kept.is_some() && !batch.exemplars.as_slice().is_empty() {
            return None;
        }
        kept.inspect(|kept| retain_samples(batch, kept, |mark, _, _| mark != 0));
        Some(())
    }

    #[boxed]
    pub(super) async fn limit_labeled(&self, batch: &mut WriteBatch) {
        let writer = &self.writer;
        if batch.fingerprints.len() != batch.samples.len() {
            batch.fingerprints.clear();
        }

        // While it waits here, a node that has just started learns the placement, the cluster's
        // time, and which node counts each tenant's series.
        if let Some(cluster) = writer.cluster.get()
            && let Err(why) = cluster.wait_for_write_quorum(Side::Storage).await
            && cluster.layout_of(Side::Storage).is_none()
        {
            let count = batch.samples.len() as u64;
            self.tally.borrow_mut().others.unavailable.add(count, why.to_string());
            return batch.clear_samples();
        }
        let router = writer.router(self.to.namespace, Side::Storage);
        let Some((table, entries)) = router.map(|mut router| router.entries_of(batch)) else {
            return;
        };

        let mut runs = Runs::new(&writer.shared.tenants, &table, self.begun);
        let validator =
            writer.time_of(self.to, batch).and_then(|now| writer.validator(self.to, now));
        let accepted = validator.map(|validator| validator.options.accepted(validator.now_ns));
        runs.read_labeled(&self.tenancy, (batch, &entries), |samples| {
            let is_timely = |one: &&Sample| accepted.iter().all(|of| of.contains(&one.timestamp));
            let labels = Labels::parse(batch.labels_of(samples.iter().find(is_timely)?)).ok()?;
            writer.shared.labels.check(labels.as_bytes()).is_ok().then_some(labels)
        });
        self.renew(&mut runs);
        let added = Vec::from_iter(
            runs.all.iter().map(|run| run.start).filter(|at| table.decision(entries[*at]) == 0),
        );

        let mut shares = self.shares_of(&runs, batch);
        for share in &mut shares {
            self.charge(share).await;
        }
        self.admit_new(&mut runs, &shares).await;

        if let Some(kept) = self.count(&runs, shares) {
            self.bound_routes(&table, added.into_iter().filter(|at| kept[*at] == 0).count());
            drop_exemplars(batch, &kept);
            retain_samples(batch, &kept, |mark, _, _| mark != 0);
        }
    }

    /// Each tenant's part of a batch. If an earlier decoding of the same write has charged a
    /// tenant's rate, that charge is carried over and not repeated.
    fn shares_of(&self, runs: &Runs<'_>, batch: &WriteBatch) -> Vec<Share> {
        let is_history = self.is_history(batch.samples.as_slice());
        let earlier = self.tally.take().shares;
        let earlier = BTreeMap::from_iter(earlier.iter().map(|of| (of.tenant.name(), of)));
        let shares = runs.tenants.iter().map(|sender| Share {
            tenant: Arc::clone(&sender.tenant),
            limits: self.tenancy.limits_of(sender.tenant.name()).clone(),
            charged: earlier.get(sender.tenant.name()).and_then(|of| of.charged),
            is_bulk: earlier.get(sender.tenant.name()).map_or(is_history, |of| of.is_bulk),
            samples: 0,
            beyond_total: 0,
            beyond_metric: 0,
            pending: 0,
        });

        let mut shares = Vec::from_iter(shares);
        for (kind, count) in runs.iter() {
            if let Kind::Of(tenant, _) = kind {
                shares[tenant].samples += count as u64;
            }
        }
        shares
    }

    /// Whether most samples are older than [`LIVE_AGE_MAX`]. They are only counted if the first or
    /// the last one is old, which spares live writes the scan.
    fn is_history(&self, samples: &[Sample]) -> bool {
        let live_ns = self.writer.node.now_ns().saturating_sub(LIVE_AGE_MAX.0);
        let is_old = |sample: &Sample| sample.timestamp.0 < live_ns;
        samples.first().into_iter().chain(samples.last()).any(is_old)
            && samples.iter().filter(|sample| is_old(sample)).count() > samples.len() / 2
    }

    async fn charge(&self, share: &mut Share) {
        let is_streamed = self.traffic == Traffic::StreamedImport;
        let wait_max = if is_streamed { STREAMED_WAIT_MAX } else { WAIT_MAX };

        while let Err(wait) = share.charge(self.traffic, time::now()) {
            let has_time = time::now().since(self.begun).saturating_add(wait) < wait_max;
            if !(self.traffic.waits() && share.limits.is_enforced && has_time) {
                return;
            }
            time::sleep(wait).await;
        }
    }

    /// Tells each tenant's leader, the node that counts its series, which series still get samples.
    /// Does not wait.
    fn renew(&self, runs: &mut Runs<'_>) {
        let senders = runs.tenants.iter_mut().filter(|sender| !sender.renewed.is_empty());
        let reports = senders.map(|sender| {
            let renewed = std::mem::take(&mut sender.renewed);
            (Arc::clone(&sender.tenant), TenantReport { renewed, ..TenantReport::default() })
        });
        self.report_later(reports.collect());
    }

    fn report_later(&self, reports: Vec<(Arc<TenantState>, TenantReport)>) {
        if !reports.is_empty() {
            let leaders = self.leaders();
            spawn(async move { drop(leaders.report(&reports).await) });
        }
    }

    /// Asks the node that counts each tenant's series whether the new series are admitted. Tenants
    /// without a series limit do not wait for the answer.
    async fn admit_new(&self, runs: &mut Runs<'_>, shares: &[Share]) {
        let mut unlimited = Vec::new();
        let mut limited = Vec::new();
        let mut indexes = Vec::new();
        for (at, share) in shares.iter().enumerate() {
            let new = &runs.tenants[at].new;
            if new.is_empty() || share.is_rate_limited() {
                continue;
            }

            let new =
                new.iter().map(|(of, all)| (of.clone(), all.iter().map(|one| one.id).collect()));
            let limits = SeriesLimits {
                total: share.limits.count(Limit::Series),
                per_metric: share.limits.count(Limit::SeriesPerMetric),
                is_enforced: share.limits.is_enforced,
            };
            let report = TenantReport { new: new.collect(), limits, ..TenantReport::default() };
            if limits.are_set() {
                limited.push((Arc::clone(&share.tenant), report));
                indexes.push(at);
            } else {
                unlimited.push((Arc::clone(&share.tenant), report));
                runs.decide(at, std::iter::repeat(SeriesVerdict::Admitted));
            }
        }
        self.report_later(unlimited);

        // The node that counts a tenant's series waits a while before it answers `Pending` (still
        // counting), so this loop needs no pause of its own.
        let mut is_pending = !limited.is_empty();
        while std::mem::take(&mut is_pending) {
            for (at, response) in indexes.iter().zip(self.leaders().report(&limited).await) {
                is_pending |= response.verdicts.contains(&SeriesVerdict::Pending);
                runs.decide(*at, response.verdicts);
            }
            let has_quorum =
                self.writer.cluster.get().is_none_or(|of| of.check_write_quorum().is_ok());
            is_pending &= has_quorum && time::now().since(self.begun) < WAIT_MAX;
        }
    }

    /// Counts the rejected samples of each tenant, for [`Self::finish`]. Returns 1 for each sample
    /// that is kept and 0 for each that is removed, or `None` if all are kept.
    fn count(&self, runs: &Runs<'_>, shares: Vec<Share>) -> Option<Vec<u32>> {
        let tally = &mut *self.tally.borrow_mut();
        tally.shares = shares;
        tally.others.bad.last = runs.too_many.as_ref().map(ToString::to_string);
        tally.others.exceeds_tenant_limit = runs.too_many.is_some();
        for (kind, count) in runs.iter() {
            let counter = match kind {
                Kind::Of(at, SeriesVerdict::BeyondTotal) => &mut tally.shares[at].beyond_total,
                Kind::Of(at, SeriesVerdict::BeyondMetric) => &mut tally.shares[at].beyond_metric,
                Kind::Of(at, SeriesVerdict::Pending) => &mut tally.shares[at].pending,
                Kind::TooManyTenants => &mut tally.others.bad.count,
                Kind::Of(..) | Kind::Invalid => continue,
            };
            *counter += count as u64;
        }

        let is_kept = |kind| match kind {
            Kind::Of(tenant, verdict) => tally.shares[tenant].keeps(verdict),
            Kind::Invalid => true,
            Kind::TooManyTenants => false,
        };
        if runs.iter().all(|(kind, _)| is_kept(kind)) {
            return None;
        }

        let mut kept = Vec::with_capacity(runs.iter().map(|(_, count)| count).sum());
        runs.iter().for_each(|(kind, count)| kept.resize(kept.len() + count, is_kept(kind).into()));
        Some(kept)
    }

    /// Counts `added` new entries for rejected series in the routing cache, and clears the
    /// namespace's cache if there are too many. Rejected series are never stored, so no eviction
    /// would free their entries.
    fn bound_routes(&self, table: &RouteTable, added: usize) {
        let by_memory =
            self.writer.shared.storage.memory.share(budget::Share::RejectedSeries) / REJECTED_BYTES;
        let most = by_memory.max(REJECTED_MAX.max(table.len() / 2) as u64);
        if table.add_beyond_limits(added as u64) > most {
            self.writer.shared.routes.clear(|of| of.namespace == self.to.namespace);
        }
    }

    /// The tenants beyond their rate, each with the number of its samples.
    pub(super) fn throttled(&self) -> Vec<(ThrottledTenant, u64)> {
        let of = |share: &Share| {
            let name = share.tenant.name().to_owned();
            (ThrottledTenant { label: self.tenancy.label.clone(), name }, share.samples)
        };
        self.tally.borrow().shares.iter().filter(|share| share.is_rate_limited()).map(of).collect()
    }

    /// Counts the write for its tenants, and adds the removed samples to its `outcome`.
    pub(super) fn finish(self, outcome: &mut WriteOutcome) {
        let Tally { shares, others } = self.tally.into_inner();
        if others.bad.count > 0 {
            self.writer.shared.tenants.beyond_max.fetch_add(others.bad.count, Relaxed);
        }
        *outcome += others;

        // Ask for a retry only if every tenant is over its rate. Otherwise retrying the whole
        // request would hold up its other tenants.
        let is_all_beyond_rate = shares.iter().all(Share::is_rate_limited);
        for share in shares.iter().filter(|share| share.limits.is_enforced) {
            for (limit, count) in share.exceeded() {
                let class = match limit {
                    Limit::Rate if self.traffic != Traffic::Live => &mut outcome.unavailable,
                    Limit::Rate if is_all_beyond_rate => &mut outcome.exhausted,
                    _ => {
                        outcome.exceeds_tenant_limit = true;
                        &mut outcome.bad
                    }
                };
                class.add(count, share.error(limit));
            }
            if share.pending > 0 && !share.is_rate_limited() {
                outcome.unavailable.add(share.pending, NOT_COUNTED);
            }
        }

        for share in &shares {
            if outcome.retryable_count() > 0 { share.refund() } else { share.commit() }
        }
    }
}

/// Removes the exemplars of the series whose samples are not `kept`.
fn drop_exemplars(batch: &mut WriteBatch, kept: &[u32]) {
    let exemplars = batch.exemplars.take();
    if exemplars.is_empty() {
        return;
    }

    let removed = batch.samples.as_slice().iter().zip(kept).filter(|(_, mark)| **mark == 0);
    let removed = removed.filter_map(|(sample, _)| Labels::parse(batch.labels_of(sample)).ok());
    let removed: HashSet<_> = removed.map(|labels| series_id(labels.as_bytes())).collect();
    for SeriesExemplar { series, exemplar } in exemplars {
        if !removed.contains(&series_id(series.as_bytes())) {
            batch.exemplars.push(series, exemplar);
        }
    }
}
