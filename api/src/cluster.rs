//! `/api/v1/status/cluster`, readiness in a cluster, the report that a node gives its peers, and
//! the `/status` and `/resign` of M3's aggregator.

use super::{Context, check_sees_all, not_ready};
use m3_coordinator::cluster::Cluster;
use m3_coordinator::rpc::GetReport;
use m3_http::api::{ApiError, Reply};
use m3_http::reply::JSON;
use m3_io::mesh::Port;
use m3_io::{CoreId, boxed, spawn, time};
use m3_metric::Caller;
use m3_remotes::SiteId;
use m3_state::message::{NodeMessage, NotAccepted};
use m3_status::address_problem;
use m3_status::others::{NodeResponse, OtherNodes};
use m3_status::progress::{Meter, READ_EVERY, Reading};
use m3_status::sites::Sites;
use m3_status::status::{DownsamplingReport, NodeStatus, Repair, Report, Status};
use m3_telemetry::{PlacementStats, lost_files, problems_of};
use serde_json::{Value, json};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Periodically feeds the transfer counters of all cores into `meter`, until the meter is dropped.
async fn run_meter(port: Rc<Port<NodeMessage>>, meter: Weak<RefCell<Meter>>) {
    while let Ok(cores) = port.call_all(NodeMessage::Stats).await {
        let cores: Vec<_> = cores.iter().filter_map(|core| core.anti_entropy.as_ref()).collect();
        match meter.upgrade() {
            Some(meter) => meter.borrow_mut().record(time::now(), Reading::new(&cores)),
            None => return,
        }
        time::sleep(READ_EVERY).await;
    }
}

fn json_reply(body: &Value) -> Reply {
    Reply::Admin { status: 200, content_type: JSON, body: body.to_string().into_bytes() }
}

/// One core's view of the node's place in its cluster.
pub struct Membership {
    core: Rc<Context>,
    /// The id of the node's site, which changes when it joins its cluster.
    site: Rc<Cell<SiteId>>,
    /// Whether the node is configured for a cluster but has not joined one yet.
    is_joining: Cell<bool>,
    /// What the node waits for before it is a full member of its cluster.
    waits_for: RefCell<Option<String>>,
    /// The other nodes of the cluster.
    others: RefCell<Option<Rc<OtherNodes>>>,
    /// Measures the shard moves to this node while there are any; core 0 has it.
    meter: RefCell<Option<Rc<RefCell<Meter>>>>,
}

impl Membership {
    pub(crate) fn new(core: Rc<Context>) -> Self {
        let discovery = &core.shared.settings.config.discovery;
        let waits_for = discovery.is_cluster().then(|| {
            format!(
                "the node does not know its cluster yet: etcd ({}) has not responded or has no \
                 cluster, and the data directory has no usable copy of its documents",
                discovery.endpoints.join(", ")
            )
        });

        Self {
            site: Rc::new(Cell::new(core.shared.standalone_site)),
            is_joining: Cell::new(discovery.is_cluster()),
            waits_for: RefCell::new(waits_for),
            others: RefCell::default(),
            meter: RefCell::default(),
            core,
        }
    }

    /// The id of the node's site, which is its cluster, or the node itself if it is standalone.
    #[must_use]
    pub const fn site(&self) -> &Rc<Cell<SiteId>> {
        &self.site
    }

    /// Records that the node has joined its cluster. It is a full member unless it `waits_for`
    /// something.
    pub fn set_membership(&self, waits_for: Option<String>) {
        self.is_joining.set(false);
        self.waits_for.replace(waits_for);
    }

    /// Rejects a call while the node is configured for a cluster but has not joined one.
    pub(crate) fn check_joined(&self) -> Result<(), ApiError> {
        if self.is_joining.get() {
            return Err(not_ready(self.waits_for.borrow().as_deref().unwrap_or_default()));
        }
        Ok(())
    }

    pub fn set_others(&self, others: OtherNodes) {
        let moves = others.view.own().map_or(&[][..], |topology| topology.moves());
        if self.core.port.core() != CoreId::FIRST || moves.iter().all(|one| one.to != others.me) {
            self.meter.take();
        } else if self.meter.borrow().is_none() {
            let meter = Rc::default();
            spawn(run_meter(Rc::clone(&self.core.port), Rc::downgrade(&meter)));
            self.meter.replace(Some(meter));
        }

        self.site.set(SiteId::of(&others.view.id.to_string()));
        self.others.replace(Some(Rc::new(others)));
    }

    /// The placement and this node's progress in it, for the statistics; `None` on all cores but
    /// core 0.
    pub fn placement_stats(&self) -> Option<PlacementStats> {
        let others = self.others().filter(|_| self.core.port.core() == CoreId::FIRST)?;
        Some(PlacementStats {
            me: Arc::clone(&others.me),
            topology: others.view.own()?.clone(),
            replication_factor: others.view.replication_factor,
            progress: self.meter.borrow().as_ref().map(|meter| meter.borrow().progress()),
        })
    }

    /// The other nodes, if the node knows its cluster.
    pub fn others(&self) -> Option<Rc<OtherNodes>> {
        self.others.borrow().clone()
    }

    /// The cluster's status as JSON; `null` on a standalone node.
    pub(super) async fn cluster_status(&self, caller: &Caller) -> Result<String, ApiError> {
        check_sees_all(caller)?;
        self.check_joined()?;
        let Some(others) = self.others() else { return Ok("null".to_owned()) };
        let status = self.gather_status(&others).await?;
        Ok(serde_json::to_string(&status).expect("texts and numbers are JSON"))
    }

    async fn gather_status(&self, others: &OtherNodes) -> Result<Status, ApiError> {
        let OtherNodes { me, view, .. } = others;
        let mut nodes = Vec::new();
        for NodeResponse { node, result, trip } in others.call_all(|| GetReport {}).await {
            let report = result.and_then(|document| Report::decode(&node, &document.bytes));
            let offset_s = report.as_ref().ok().map(|report| trip.clock_offset_s(report.clock_ns));
            nodes.push(NodeStatus::new(view, &node, report, offset_s));
        }

        let own = self.report().await?;
        let reaches_etcd = own.etcd_stale_seconds.is_none() || own.etcd_rolled_back;
        let mut own = Some(own);
        if let Some(own) = own.take_if(|_| view.addresses.contains_key(me)) {
            nodes.push(NodeStatus::new(view, me, Ok(own), Some(0.0)));
        }

        let mut status = Status::new(view, me, nodes, time::wall_ns());
        status.etcd.reachable = reaches_etcd;
        status.name_avoided(own.as_ref());
        status.compare_settings(own.as_ref());
        Ok(status)
    }

    /// The election status in the format of M3's aggregator: whether this node leads, and whether
    /// it has all samples and so could lead. It asks the other nodes, so that the answer is also
    /// right while etcd is down.
    pub(super) async fn election_status(&self) -> Result<Reply, ApiError> {
        let (is_leader, can_lead) = match self.others().zip(self.core.coordinator.cluster()) {
            Some((others, cluster)) => {
                let OtherNodes { me, view, .. } = &*others;
                let status = self.gather_status(&others).await?;
                let is_holder = view.own().is_some_and(|own| own.is_holder(me));
                let is_complete = is_holder && self.membership_problem().is_none();
                (
                    status.leads(view, me),
                    is_complete && !cluster.is_behind(me) && cluster.is_in_sync(),
                )
            }
            None => (!self.is_joining.get(), !self.is_joining.get()),
        };

        let state = if is_leader { "leader" } else { "follower" };
        let flush = json!({ "electionState": state, "canLead": can_lead });
        Ok(json_reply(&json!({ "status": { "flushStatus": flush } })))
    }

    /// Answers the probes of m3db-operator. The operator creates the placement only once all pods
    /// are ready, so a node that is not in a placement counts as bootstrapped.
    pub(super) fn bootstrapped(
        &self,
        is_required: bool,
        is_replayed: bool,
    ) -> Result<Reply, ApiError> {
        let is_placed = self.others().is_some_and(|of| of.view.addresses.contains_key(&of.me));
        let problem = self.membership_problem().filter(|_| is_placed || self.is_joining.get());
        match problem {
            Some(why) if is_required => Err(not_ready(why)),
            _ => {
                let is_bootstrapped = is_replayed && problem.is_none();
                Ok(json_reply(
                    &json!({ "ok": true, "status": "up", "bootstrapped": is_bootstrapped }),
                ))
            }
        }
    }

    pub(super) async fn resign(&self) -> Result<Reply, ApiError> {
        self.core.call_first_core(NodeMessage::Resign).await?;
        Ok(json_reply(&json!({ "state": "OK" })))
    }

    pub(super) async fn accept_loss(&self) -> Result<Reply, ApiError> {
        match self.core.call_first_core(NodeMessage::AcceptLoss).await? {
            Ok(accepted) => Ok(Reply::Data(json!(accepted).to_string())),
            Err(why @ (NotAccepted::NoReplica | NotAccepted::Bootstrapping)) => {
                Err(ApiError::conflict(why.to_string()))
            }
            Err(why) => Err(ApiError::internal(why.to_string())),
        }
    }

    /// This node's report on itself.
    #[boxed]
    pub async fn report(&self) -> Result<Report, ApiError> {
        let space = self.core.coordinator.disk_space().await;
        let cores = self.core.core_stats().await?;
        let repairs = || cores.iter().filter_map(|core| core.anti_entropy.as_ref());
        let mut behind_seconds = BTreeMap::<String, f64>::new();
        for (peer, span) in repairs().flat_map(|core| &core.behind) {
            let most = behind_seconds.entry(peer.to_string()).or_default();
            *most = most.max(span.as_secs_f64());
        }

        let stale_for = cores.iter().find_map(|core| core.cluster?.stale_for);
        let placement = cores.iter().find_map(|core| core.placement.as_ref());
        let namespaces = || cores.iter().flat_map(|core| &core.namespaces);
        let first = &cores[CoreId::FIRST.index()];
        let log_bytes: u64 = cores.iter().map(|core| core.unflushed_bytes).sum();

        Ok(Report {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            uptime_seconds: time::now().since(self.core.shared.started).as_secs(),
            clock_ns: time::wall_ns(),
            series: namespaces().map(|of| of.series).sum(),
            disk_bytes: log_bytes + namespaces().map(|of| of.file_bytes).sum::<u64>(),
            disk_free_bytes: space.map(|space| space.available),
            role: Some(self.core.shared.settings.config.role.name().to_owned()),
            is_aggregator: self.core.shared.settings.config.role.is_aggregator(),
            is_empty: namespaces().all(|of| of.series == 0 && of.first_ns.is_none()),
            waiting_windows: cores.iter().map(|core| core.downsampled.waiting_windows).sum(),
            epoch: placement.map_or(0, |of| of.topology.epoch()),
            joining: placement.and_then(|of| of.progress.clone()),
            waits_for: self.membership_problem(),
            has_unrecovered_loss: self.others().is_some_and(|of| of.view.has_unrecovered_loss),
            lost_files: lost_files(&cores),
            etcd_stale_seconds: stale_for.map(|span| span.as_secs_f64()),
            etcd_rolled_back: cores
                .iter()
                .any(|core| core.cluster.is_some_and(|of| of.is_rolled_back)),
            other_settings: self.nodes_that(Cluster::has_other_settings),
            unreached: self.unreached(),
            avoided: self.core.shared.queries.health.problems(time::now()),
            behind_seconds,
            repair: Repair {
                sweeps: repairs().map(|core| core.sweeps).min().unwrap_or_default(),
                differing_blocks: repairs().map(|core| core.differing_blocks).sum(),
                samples: repairs().map(|core| core.pulled_samples - core.copied_samples).sum(),
            },
            downsampling: DownsamplingReport::new(&first.windows, first.election.flushed_ns),
            sites: Sites::merged(cores.iter().map(|core| core.sites.clone())),
            problems: problems_of(&cores),
            setting_digests: first.shared_settings.clone().unwrap_or_default().1,
        })
    }

    /// Why the node is not a full member of its cluster; `None` if it is one.
    pub fn membership_problem(&self) -> Option<String> {
        let is_elsewhere = || {
            let (others, cluster) = self.others().zip(self.core.coordinator.cluster())?;
            let own = others.view.addresses.get(&others.me).filter(|_| others.view.needs_shards)?;
            (!cluster.owns_address()).then(|| address_problem(&others.me, own))
        };
        is_elsewhere().or_else(|| self.waits_for.borrow().clone())
    }

    pub(super) fn has_joined(&self) -> bool {
        self.core.shared.has_joined.load(Ordering::Relaxed)
    }

    /// Checks that a load balancer may send reads or writes to this node.
    pub(super) fn check_ready(&self, reads: bool, writes: bool) -> Result<(), ApiError> {
        self.membership_problem().map_or(Ok(()), Err).map_err(not_ready)?;
        let Some(cluster) = self.core.coordinator.cluster() else { return Ok(()) };
        if writes {
            cluster.check_write_quorum().map_err(|why| not_ready(why.to_string()))?;
            self.core.shared.has_joined.store(true, Ordering::Relaxed);
        }
        if reads {
            cluster.check_read_quorum().map_err(|why| not_ready(why.to_string()))?;
        }

        cluster.check_caught_up().map_err(|why| not_ready(why.to_string()))?;
        cluster.check_clock().map_err(|why| not_ready(why.to_string()))
    }

    /// The nodes of the placement that are down, as this core sees them.
    pub fn unreached(&self) -> Vec<String> {
        self.nodes_that(|cluster, node| !cluster.is_up(node))
    }

    fn nodes_that(&self, holds: impl Fn(&Cluster, &str) -> bool) -> Vec<String> {
        let Some((others, cluster)) = self.others().zip(self.core.coordinator.cluster()) else {
            return Vec::new();
        };
        let nodes = others.view.addresses.keys();
        nodes.filter(|node| holds(cluster, node)).map(ToString::to_string).collect()
    }
}
