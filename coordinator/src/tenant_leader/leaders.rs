//! Sends reports to the leaders of their tenants.
//!
//! A tenant's leader is the storage node with the highest hash of node and tenant, among those that
//! respond. If none does, the sender leads for itself. Two leaders at once may each admit series up
//! to the limit, but neither rejects a tenant below it.

use crate::cluster::Cluster;
use crate::cluster::layout::Side;
use crate::message::{Message, TenantMessage};
use crate::owner::Work;
use crate::rpc::{self, ReportTenants, TenantReport, TenantResponse};
use crate::tenants::registry::TenantState;
use m3_io::mesh::Port;
use m3_io::time::{self, Monotonic};
use m3_io::{CoreId, spawn_join};
use m3_peer::To;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use twox_hash::XxHash64;

/// A leader that takes longer to respond counts as down.
pub(super) const TIMEOUT: Duration = Duration::from_secs(3);

/// The leaders, as one core reaches them.
#[derive(Clone)]
pub(crate) struct Leaders {
    pub port: Rc<Port<Message>>,
    pub cluster: Option<Rc<Cluster>>,
}

impl Leaders {
    pub(super) fn storage_nodes(&self) -> Vec<Arc<str>> {
        let layout = self.cluster.as_ref().and_then(|cluster| cluster.layout_of(Side::Storage));
        layout.iter().flat_map(|of| &of.members).map(|member| Arc::clone(&member.id)).collect()
    }

    /// The response to each report. It is empty if the node is stopping.
    pub(crate) async fn report(
        &self,
        reports: &[(Arc<TenantState>, TenantReport)],
    ) -> Vec<TenantResponse> {
        let mut candidates = self.storage_nodes();
        candidates.retain(|node| self.cluster.iter().all(|cluster| cluster.is_up(node)));
        let mut responses = Vec::from_iter(reports.iter().map(|_| TenantResponse::default()));
        let mut left = Vec::from_iter(0..reports.len());

        while !left.is_empty() {
            let mut by_leader = BTreeMap::<_, Vec<usize>>::new();
            for at in left.drain(..) {
                let leader = Work::Named(reports[at].0.name()).owner_among(&candidates);
                by_leader.entry(leader.cloned()).or_default().push(at);
            }

            let send = |(leader, numbers): (Option<Arc<str>>, Vec<usize>)| {
                let own = numbers.iter().map(|at| reports[*at].clone()).collect();
                (leader.clone(), numbers, spawn_join(self.clone().report_to(leader, own)))
            };
            for (leader, numbers, sent) in Vec::from_iter(by_leader.into_iter().map(send)) {
                if let Some(all) = sent.await {
                    numbers.into_iter().zip(all).for_each(|(at, one)| responses[at] = one);
                } else if let Some(leader) = leader {
                    candidates.retain(|node| *node != leader);
                    left.extend(numbers);
                }
            }
        }
        responses
    }

    /// Sends reports to one leader, or else to this node.
    async fn report_to(
        self,
        leader: Option<Arc<str>>,
        reports: Vec<(Arc<TenantState>, TenantReport)>,
    ) -> Option<Vec<TenantResponse>> {
        let node = leader.as_deref().unwrap_or_default();
        let (tenants, mut reports): (Vec<_>, Vec<_>) = reports.into_iter().unzip();
        for (tenant, report) in tenants.iter().zip(&mut reports) {
            let is_same =
                [0, Work::Named(tenant.name()).rank(node)].contains(&tenant.leader.load(Relaxed));
            let ago = || time::now().since(Monotonic(tenant.reported_ns.load(Relaxed)));
            report.other_leader_ago = (!is_same).then(ago);
            tenant.name().clone_into(&mut report.name);
        }

        let request = ReportTenants { reports };
        let reported = match self.cluster.filter(|of| leader.is_some() && !of.is_me(node)) {
            Some(cluster) => {
                rpc::call(&cluster.links, To::node(node), request, TIMEOUT).await.ok()?
            }
            None => {
                let message = |reply| Message::Tenants(TenantMessage::Report(request, reply));
                self.port.call(CoreId::FIRST, message).await.ok()?
            }
        };

        for (tenant, response) in tenants.iter().zip(&reported.responses) {
            tenant.leader.store(Work::Named(tenant.name()).rank(node), Relaxed);
            tenant.reported_ns.store(time::now().0, Relaxed);
            tenant.active_series.store(response.active_series, Relaxed);
            if let Some(metric) = &response.full_metric {
                tenant.full_metric.store(Arc::new(metric.clone()));
            }
        }
        Some(reported.responses)
    }
}

/// The id by which a leader knows the series with these canonical labels.
pub(crate) fn series_id(canonical: &[u8]) -> u64 {
    XxHash64::oneshot(0, canonical)
}
