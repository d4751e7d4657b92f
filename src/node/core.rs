//! One core of the node: its startup, listeners, background tasks and message loop.

use super::CorePlan;
use super::control_plane::ControlPlane;
use super::election::Election;
use super::error::StartError;
use super::freeing::Freeing;
use super::member::Member;
use super::ruler::Ruler;
use super::signals;
use super::start::{self, Replay};
use m3_access::{Access, Rules};
use m3_api::CallHandler;
use m3_api::handler::HttpHandler;
use m3_cluster::admin::{AdminReply, AdminRequest, AdminRoute};
use m3_config::Config;
use m3_config::relabel_file::RelabelingChange;
use m3_coordinator::Coordinator;
use m3_coordinator::metadata::Families;
use m3_coordinator::owner::Work;
use m3_dbnode::snapshots::SnapshotUsage;
use m3_dbnode::storage::DbNode;
use m3_formats::otlp::Options as OtlpOptions;
use m3_http::api::route::OriginCheck;
use m3_http::api::{Api, ApiSettings, Listener};
use m3_http::ingest::BodyReader;
use m3_http::server::{ServerLimits, ServerStats};
use m3_io::budget::Budget;
use m3_io::mesh::Port;
use m3_io::net::tls::CurrentTls;
use m3_io::net::{Options, TcpListener, UdpReservation};
use m3_io::{CoreId, Either, Gate, ReplyTo, Semaphore, race, spawn, time};
use m3_listeners::Lines;
use m3_metric::Caller;
use m3_shard::commitlog::segment::Listing;
use m3_shard::commitlog::{LogFailed, SegmentId, release};
use m3_shard::replay::ReplayStats;
use m3_state::message::NodeMessage;
use m3_state::settings::Settings;
use m3_state::shared::Shared;
use m3_status::sites::Sites;
use m3_telemetry::BackupStats;
use m3_telemetry::CoreStats;
use std::cell::{Cell, OnceCell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Messages taken from the inbox at once.
const BATCH: usize = 64;
/// The delay between a change of metric metadata and its write to disk.
const FAMILIES_SAVED_AFTER: Duration = Duration::from_secs(10);
/// How long requests in progress may take when the node stops.
pub(super) const DRAIN: Duration = Duration::from_millis(1200);

/// Runs core `id` until the node stops.
pub(super) async fn run(id: CoreId, plan: CorePlan) -> Result<(), StartError> {
    plan.shared.settings.shares.apply();
    let is_standalone = !plan.shared.settings.config.discovery.is_cluster();
    if id == CoreId::FIRST {
        let storage = Arc::clone(&plan.shared.storage);
        spawn(async move { storage.memory.huge_pages.watch().await });
    }

    let begun = match start::begin(id, &plan, is_standalone).await {
        Ok(begun) => begun,
        Err(error) => return give_up(&plan.port, error).await,
    };
    let port = Rc::new(plan.port);
    let settings = api_settings(&plan.shared);
    let reader = BodyReader::for_core(&settings);
    let api = Rc::new(Api::new(settings));
    let node = Rc::new(begun.node);
    let control_plane = begun.control_plane.map(|plane| Rc::new(plane.with_time_of(&node)));
    let shared = Arc::clone(&plan.shared);
    let ports = (Rc::new(plan.data), plan.shares);
    let queries = Arc::clone(&shared.queries);
    let coordinator = Rc::new(Coordinator::new(Rc::clone(&node), ports, queries));
    connect_sites(&coordinator, &shared.settings.config);

    let (access, tls) = access_of(&plan.shared.settings, id);
    let of_calls = Arc::clone(&shared);
    let calls =
        Rc::new(CallHandler::new(Rc::clone(&coordinator), Rc::clone(&port), of_calls, reader));
    let lines = Rc::new(Lines::new(&coordinator, Rc::clone(&port), &plan.shared.settings.config));

    let core = Rc::new(Core {
        freeing: Freeing::new(&node),
        election: Election::default(),
        port,
        node,
        coordinator,
        calls,
        access,
        tls,
        lines,
        shared,
        node_addr: plan.node_addr,
        member: OnceCell::new(),
        ruler: OnceCell::new(),
        control_plane,
        replay: RefCell::default(),
        at_barrier: RefCell::default(),
        missing: begun.missing,
        scrub_every: plan.shared.settings.config.scrub_every,
        tick_every: plan.shared.settings.tick_every,
        flushed: RefCell::default(),
        snapshotting: Semaphore::new(1),
        snapshots: Cell::default(),
        backups: Cell::default(),
        stop: Gate::new(),
        served: Gate::new(),
        api_stats: Rc::new(ServerStats::default()),
        metrics_stats: Rc::new(ServerStats::default()),
    });

    core.ruler.get_or_init(|| Ruler::new(&core, plan.api_addr.port()));
    core.start_forwarding().await;
    if let Some(view) = &begun.view {
        core.adopt_view(view)?;
        core.wait_for_links().await;
    }

    let http = plan.shared.settings.config.http;
    let connections = http.connections.min(plan.shared.settings.shares.connections);
    let limits = ServerLimits { drain_timeout: DRAIN, connections, ..http };
    let budget = plan.shared.storage.memory.budget();
    core.listen(plan.api_addr, limits, &api, Listener::Api, budget)?;
    if let Some(addr) = plan.sites_addr {
        core.listen(addr, limits, &api, Listener::Sites, budget)?;
    }

    core.lines.listen(plan.lines_addr, &core.stop, &core.served)?;
    plan.packets.iter().for_each(UdpReservation::release);

    let node = Rc::clone(&core.node);
    spawn(async move { node.release_free_memory().await });

    if id == CoreId::FIRST {
        core.listen(plan.metrics_addr, limits, &api, Listener::Metrics, budget)?;
        if let Some(addr) = plan.aggregator_addr {
            core.listen(addr, limits, &api, Listener::Aggregator, budget)?;
        }
        if let Some(addr) = plan.probes_addr {
            core.listen(addr, limits, &api, Listener::Probes, budget)?;
        }

        core.watch_access(&plan.shared.settings);
        spawn(Rc::clone(&core).watch_relabeling());
        signals::stop_all(Rc::clone(&core.port));
        signals::reload_on_hangups(Rc::clone(&core.port), &plan.shared.settings.config);
    }
    core.serve(begun.early, begun.replay, &plan.listing).await
}

/// Tells the other cores, which wait for this one, that it will not start.
async fn give_up(port: &Port<NodeMessage>, error: StartError) -> Result<(), StartError> {
    if matches!(error, StartError::Closed) {
        return Ok(());
    }
    for core in port.peers().filter(|core| *core != port.core()) {
        let _ = port.send(core, NodeMessage::Close).await;
    }
    Err(error)
}

/// Gives a core's coordinator its clients of other sites.
fn connect_sites(coordinator: &Rc<Coordinator>, config: &Config) {
    if let Some(remotes) = m3_remotes::remotes(&config.sites, &config.ha) {
        coordinator.set_remotes(remotes);
    }
}

/// The settings of a core's HTTP routes.
fn api_settings(shared: &Shared) -> ApiSettings {
    let config = &shared.settings.config;
    ApiSettings {
        query_timeout: config.query.timeout,
        body_decoded_bytes_max: config.body_decoded_bytes_max,
        budget: Arc::clone(shared.storage.memory.budget()),
        fingerprints: Some(Arc::clone(&shared.queries.routes.key)),
        otlp: OtlpOptions {
            promotes_scopes: config.otlp_scopes,
            ..OtlpOptions::promoting(&config.otlp_promoted)
        },
        influx_database_label: config.influx_database_label.clone(),
        keeps_starts: config.query.uses_starts,
        metric_stats_max: config.query.metric_stats_max,
        labels_need_range: config.query.labels_need_range,
        series_need_range: config.query.series_need_range,
        caller: Caller { restriction: shared.settings.restriction.clone(), ..Caller::default() },
        version: env!("CARGO_PKG_VERSION"),
        revision: option_env!("M3RING_REVISION").unwrap_or(""),
    }
}

/// The access control and the TLS settings of core `id`.
fn access_of(settings: &Settings, id: CoreId) -> (Option<Rc<Access>>, CurrentTls) {
    let Some(web) = &settings.web else { return Default::default() };
    let access = Access::new(Arc::clone(web.rules()), web.key(), settings.cpus[id.index()]);
    (Some(Rc::new(access)), web.tls())
}

pub(super) struct Core {
    pub(super) port: Rc<Port<NodeMessage>>,
    pub(super) node: Rc<DbNode>,
    pub(super) coordinator: Rc<Coordinator>,
    pub(super) calls: Rc<CallHandler>,
    /// Access control; `None` admits everybody.
    pub(super) access: Option<Rc<Access>>,
    /// The TLS settings of all HTTP listeners.
    tls: CurrentTls,
    pub(super) lines: Rc<Lines>,
    pub(super) shared: Arc<Shared>,
    /// Where the other nodes of a cluster reach this one.
    pub(super) node_addr: Option<SocketAddr>,
    /// The core's cluster state, once it has joined a cluster.
    pub(super) member: OnceCell<Member>,
    pub(super) ruler: OnceCell<Ruler>,
    pub(super) control_plane: Option<Rc<ControlPlane>>,
    /// On core 0: the shards that are to be freed.
    pub(super) freeing: Freeing,
    /// On core 0: the node's state in its leader election.
    pub(super) election: Election,
    pub(super) replay: RefCell<ReplayStats>,
    /// On core 0: the cores that wait for the others during the replay.
    pub(super) at_barrier: RefCell<Vec<ReplyTo<()>>>,
    /// Files that were missing at the start, on core 0.
    missing: u64,
    scrub_every: Duration,
    pub(super) tick_every: Duration,
    /// On core 0: how many cores have flushed, and the corrupt segments that they found.
    flushed: RefCell<(usize, Vec<SegmentId>)>,
    /// On core 0: serializes the creation and removal of snapshots.
    pub(super) snapshotting: Semaphore,
    /// On core 0: the disk usage of snapshots.
    pub(super) snapshots: Cell<SnapshotUsage>,
    /// On core 0: the counters of scheduled backups.
    pub(super) backups: Cell<BackupStats>,
    /// Closed when the servers are to stop.
    pub(super) stop: Gate,
    /// Entered by each server; drained when all servers have stopped.
    pub(super) served: Gate,
    api_stats: Rc<ServerStats>,
    metrics_stats: Rc<ServerStats>,
}

impl Core {
    /// Whether this node does `work` for its cluster. A standalone node does all work.
    pub(super) fn owns(&self, work: Work<'_>) -> bool {
        let is_standalone = !self.shared.settings.config.discovery.is_cluster();
        self.coordinator.cluster().map_or(is_standalone, |cluster| work.is_owned_in(cluster))
    }

    fn listen(
        self: &Rc<Self>,
        addr: SocketAddr,
        limits: ServerLimits,
        api: &Rc<Api>,
        listener: Listener,
        budget: &Arc<Budget>,
    ) -> Result<(), StartError> {
        let options = Options { reuse_port: true, ..Options::default() };
        let socket = TcpListener::bind(addr, options)?;
        let socket = socket.with_tls(self.tls.clone());
        let stats = match listener {
            Listener::Api | Listener::Sites => Rc::clone(&self.api_stats),
            Listener::Metrics | Listener::Aggregator | Listener::Probes => {
                Rc::clone(&self.metrics_stats)
            }
        };

        let api = Rc::clone(api);
        let calls = Rc::clone(&self.calls);
        let origins = OriginCheck::new(self.shared.settings.config.allowed_origins.clone(), addr);
        let handler = HttpHandler::new(listener, api, calls, self.access.clone(), origins);
        let pass = self.served.enter().ok_or(StartError::Closing)?;
        let budget = Arc::clone(budget);
        let stop = self.stop.clone();

        spawn(async move {
            let served = handler.serve(socket, limits, stats, budget, stop).await;
            drop(pass);
            if let Err(error) = served {
                panic!("the listener on {addr} broke: {error}");
            }
        });
        Ok(())
    }

    /// Finishes the replay of `listing` and handles messages, the `early` ones first, until the
    /// node closes; then closes the log.
    async fn serve(
        self: &Rc<Self>,
        early: Vec<NodeMessage>,
        replay: Replay,
        listing: &Listing,
    ) -> Result<(), StartError> {
        let log = self.node.log().clone();
        let writing = log.clone();
        spawn(async move {
            if let Err(failed) = writing.run().await {
                // Samples that the commit log could not write must not be served as if they were
                // stored: the node exits.
                panic!("{failed}");
            }
        });
        spawn(Rc::clone(&self.coordinator).serve());

        let start = async {
            match replay {
                Replay::Done(stats) => drop(self.replay.replace(stats)),
                Replay::Pending(options) => {
                    if self.port.core() == CoreId::FIRST {
                        tracing::info!("accepting writes while the commit log is replayed");
                    }
                    if let Err(error) = Box::pin(self.replay_logs(&options, listing)).await {
                        return give_up(&self.port, error).await;
                    }
                    if self.stop.is_closed() {
                        return std::future::pending().await;
                    }
                }
            }

            self.spawn_tasks();
            std::future::pending().await
        };

        // A replay that is abandoned leaves the old logs as a crash would.
        let ended = match race(start, self.handle_messages(early)).await {
            Either::Left(failed) => failed,
            Either::Right(()) => Ok(()),
        };
        match log.close().await {
            Ok(()) => tracing::info!(core = self.port.core().0, "closed"),
            Err(failed) => tracing::error!(core = self.port.core().0, %failed, "not closed"),
        }

        self.node.windows.save_late_at_exit().await;
        ended
    }

    /// Starts everything that needs all samples in memory.
    fn spawn_tasks(self: &Rc<Self>) {
        self.serve_once_retention_is_checked();
        let node = Rc::clone(&self.node);
        let every = self.tick_every;
        spawn(async move { node.retention.run(every).await });
        let node = Rc::clone(&self.node);
        spawn(async move { node.retention.free_when_short().await });

        let core = Rc::clone(self);
        spawn(async move { core.flush().await });
        let node = Rc::clone(&self.node);
        spawn(async move { node.compactor.run().await });
        let node = Rc::clone(&self.node);
        spawn(async move { node.windows.review_series().await });

        let node = Rc::clone(&self.node);
        let every = self.scrub_every;
        spawn(async move { node.scrubber.run(every).await });
        let node = Rc::clone(&self.node);
        spawn(async move { node.fit_cache_always().await });
        self.ruler().start();

        if let Some(control_plane) = &self.control_plane {
            let core = Rc::clone(self);
            let following = Rc::clone(control_plane);
            spawn(async move { following.follow_cluster(&core.port).await });
            self.spawn_node_tasks(control_plane);
            self.start_jobs(control_plane);
            spawn(Rc::clone(self).run_backups(Arc::clone(&self.shared)));
            spawn(Rc::clone(self).run_bucket(Rc::clone(control_plane)));
            tracing::info!("serving");
        }
    }

    /// Handles messages, those in `inbox` first, until the node closes.
    async fn handle_messages(self: &Rc<Self>, mut inbox: Vec<NodeMessage>) {
        loop {
            for message in inbox.drain(..) {
                if matches!(message, NodeMessage::Close) {
                    return;
                }
                self.handle(message);
            }
            if self.port.recv_batch(&mut inbox, BATCH).await == 0 {
                return;
            }
        }
    }

    /// On core 0: sends all cores the new access rules whenever their file changes.
    fn watch_access(self: &Rc<Self>, settings: &Settings) {
        let Some((web, access)) = settings.web.clone().zip(self.access.clone()) else { return };
        let core = Rc::clone(self);
        spawn(async move {
            let send_to_all = async |rules: Arc<Rules>| {
                for peer in core.port.peers() {
                    let _ = core.port.send(peer, NodeMessage::Access(Arc::clone(&rules))).await;
                }
            };
            web.watch(&access, &core.stop, send_to_all).await;
        });
    }

    /// On core 0: tells all cores whenever the file of relabeling rules changes.
    async fn watch_relabeling(self: Rc<Self>) {
        let settings = &self.shared.settings;
        let Some(path) = &settings.config.relabel_config_file else { return };
        let send_to_all = async |change: RelabelingChange| {
            // This fails only while the node stops.
            let _ = self.port.call_all(|back| NodeMessage::Relabeling(change.clone(), back)).await;
        };
        Arc::clone(&settings.relabeling).watch(path, &self.stop, send_to_all).await;
    }

    /// Spawns the tasks that run once per node, on core 0.
    fn spawn_node_tasks(self: &Rc<Self>, control_plane: &Rc<ControlPlane>) {
        let coordinator = Rc::clone(&self.coordinator);
        let every = self.tick_every;
        spawn(async move { coordinator.free_results(every).await });
        spawn(Rc::clone(&self.coordinator.tenants).run());

        if self.shared.settings.config.discovery.is_cluster() {
            let core = Rc::clone(self);
            let plane = Rc::clone(control_plane);
            spawn(async move { core.run_moves(&plane).await });

            let core = Rc::clone(self);
            let plane = Rc::clone(control_plane);
            spawn(async move { core.run_freeing(&plane).await });
            let core = Rc::clone(self);
            let plane = Rc::clone(control_plane);
            spawn(async move { core.run_tier_retirement(&plane).await });

            let core = Rc::clone(self);
            let plane = Rc::clone(control_plane);
            spawn(async move { core.run_election(&plane).await });
            let publishing = Rc::clone(control_plane);
            spawn(async move { publishing.run_publisher().await });

            let core = Rc::clone(self);
            let plane = Rc::clone(control_plane);
            spawn(async move { plane.run_checkpoints(&core.port, || core.lacks_replica()).await });
        }

        let core = Rc::clone(self);
        let of_usage = Rc::clone(control_plane);
        spawn(async move { core.run_usage_saver(of_usage).await });
        let core = Rc::clone(self);
        let of_grace = Rc::clone(control_plane);
        spawn(async move { core.run_grace_periods(&of_grace).await });
        self.spawn_retention_tasks(control_plane);

        let core = Rc::clone(self);
        let plane = Rc::clone(control_plane);
        spawn(async move {
            plane.watch_overrides(&core.port, core.calls.noted_problems(), &core.stop).await;
        });

        let core = Rc::clone(self);
        spawn(async move { core.watch_snapshots().await });
        spawn(Rc::clone(self).run_arbiter());
        let calls = Rc::clone(&self.calls);
        spawn(async move { calls.remotes.check_remotes().await });

        let core = Rc::clone(self);
        let of_losses = Rc::clone(control_plane);
        spawn(async move { core.run_bootstrap(&of_losses).await });
    }

    /// Spawns the tasks that run once for all data, however many nodes replicate it.
    fn start_jobs(self: &Rc<Self>, control_plane: &Rc<ControlPlane>) {
        let coordinator = Rc::clone(&self.coordinator);
        spawn(async move { coordinator.deleter.clean_always().await });
        self.downsample(control_plane);
    }

    /// Writes samples to block files as long as the node runs.
    async fn flush(&self) {
        // Without a sample from the old logs there is nothing to write, perhaps never.
        let ReplayStats { samples, exemplars, .. } = *self.replay.borrow();
        let mut is_reported = samples == 0 && exemplars == 0;
        if is_reported {
            self.report_flushed().await;
        }

        // If the commit log fails, its own task exits the node.
        while self.node.flusher.flush_when_due().await.is_ok() {
            if !std::mem::replace(&mut is_reported, true) {
                self.report_flushed().await;
            }
            for namespace in self.node.flusher.evicted() {
                if self.coordinator.writer.invalidate_ordinals(namespace).await.is_err() {
                    // The node is stopping.
                    return;
                }
                self.node.end_eviction(namespace).await;
            }
        }
    }

    /// Reports to core 0 that everything this core replayed is in block files.
    async fn report_flushed(&self) {
        self.node.flusher.forget_old_logs().await;
        let message = NodeMessage::Flushed(self.replay.borrow().corrupt.clone());
        let _ = self.port.send(CoreId::FIRST, message).await;
    }

    /// Counts one more core whose replayed samples are all in block files. After the last one, the
    /// commit logs of earlier runs are released.
    fn flushed(self: &Rc<Self>, corrupt: Vec<SegmentId>) {
        let count = {
            let mut flushed = self.flushed.borrow_mut();
            flushed.0 += 1;
            flushed.1.extend(corrupt);
            flushed.0
        };
        if count < self.port.peers().count() {
            return;
        }

        let core = Rc::clone(self);
        spawn(async move {
            let options = core.node.log().options();
            let dir = options.dir.clone();
            let epoch = options.epoch;
            let corrupt = core.flushed.take().1;
            let _no_snapshot = core.node.files.hold_snapshots().await;
            if let Err(error) = release::old_logs(&dir, epoch, &corrupt).await {
                panic!("{}", LogFailed::after("release the logs of earlier runs", &error));
            }

            for peer in core.port.peers() {
                let _ = core.port.send(peer, NodeMessage::OldLogsGone).await;
            }
        });
    }

    /// On core 0: adds metric metadata, and saves it a little later. `add` returns whether anything
    /// is new.
    pub(super) fn add_families(&self, add: impl FnOnce(&mut Families) -> bool) {
        let Some(control_plane) = self.control_plane.clone() else { return };
        self.set_time_of(&mut control_plane.families.borrow_mut());
        if !control_plane.add_families(add) {
            return;
        }

        let stop = self.stop.clone();
        let pass = self.served.enter();
        spawn(async move {
            race(stop.closed(), time::sleep(FAMILIES_SAVED_AFTER)).await;
            control_plane.save_families().await;
            drop(pass);
        });
    }

    fn handle(self: &Rc<Self>, message: NodeMessage) {
        match message {
            NodeMessage::Catalog(catalog, back) => {
                self.coordinator.forget_deleted(&catalog);
                self.node.set_catalog(catalog);
                back.send(());
                let node = Rc::clone(&self.node);
                spawn(async move { node.windows.review_series().await });
            }
            NodeMessage::Flushed(corrupt) => self.flushed(corrupt),
            NodeMessage::OldLogsGone => self.node.flusher.set_old_logs_gone(),
            NodeMessage::Families(families) => self.add_sent_families(families),
            NodeMessage::Database(name, series) => {
                self.calls.writes.compare_database(&name, series)
            }
            NodeMessage::FindFamilies(call, back) => {
                let found = self
                    .control_plane
                    .as_ref()
                    .map(|control_plane| control_plane.families.borrow().find(&call));
                back.send(found.unwrap_or_default());
            }
            NodeMessage::Statsd(request) => self.lines.statsd.serve(*request),
            NodeMessage::Ha(request) => self.serve_ha(*request),
            NodeMessage::Ruler(message) => self.ruler().serve(*message),
            NodeMessage::Deletions(request) => self.serve_deletions(*request),
            NodeMessage::FinishLines(back) => {
                let lines = Rc::clone(&self.lines);
                spawn(async move {
                    lines.finish().await;
                    back.send(());
                });
            }
            NodeMessage::Deleted(back) => {
                let deleted =
                    self.control_plane.as_ref().map(|control_plane| control_plane.deleted());
                back.send(deleted.unwrap_or_default());
            }
            NodeMessage::Access(rules) => {
                self.access.iter().for_each(|access| access.set_rules(Arc::clone(&rules)));
                self.member.get().inspect(|member| member.set_tls(&rules));
            }
            NodeMessage::Relabeling(change, back) => {
                self.calls.relabeling.change_relabeling(change);
                back.send(());
            }
            NodeMessage::Usage(back) => self.reply_with_usage(back),
            NodeMessage::ResetUsage(back) => self.reset_usage(back),
            NodeMessage::Snapshot(skips_head, back) => self.create_snapshot(skips_head, back),
            NodeMessage::JoinSnapshot(job) => {
                let node = Rc::clone(&self.node);
                spawn(async move { node.snapshotter.join(*job).await });
            }
            NodeMessage::RemoveSnapshot(name, back) => self.remove_snapshot(name, back),
            NodeMessage::Stats(back) => back.send(Box::new(self.stats())),
            NodeMessage::Admin(request, back) => self.administer(request, back),
            NodeMessage::ShortenLog(back) => self.shorten_log(back),
            NodeMessage::Drain(back) => self.drain(back),
            NodeMessage::AcceptLoss(back) => self.accept_loss(back),
            NodeMessage::ForceRetention(back) => self.force_retention(back),
            NodeMessage::Resign(back) => self.resign(false, back),
            NodeMessage::Withdraw(back) => self.resign(true, back),
            NodeMessage::Cluster(view, back) => {
                if let Err(why) = self.adopt_view(&view) {
                    panic!("the node cannot take its place in the cluster: {why}");
                }
                back.send(());
            }
            NodeMessage::CatchUp(revision, back) => {
                let control_plane = self.control_plane.clone();
                spawn(async move {
                    if let Some(control_plane) = control_plane {
                        back.send(control_plane.catch_up_to(revision).await);
                    }
                });
            }
            NodeMessage::Heartbeat(node, heartbeat) => {
                self.coordinator.cluster().inspect(|all| all.set_heartbeat(&node, heartbeat));
            }
            NodeMessage::Barrier(back) => self.reach_barrier(back),
            NodeMessage::Adopt(handed) => self.adopt_connection(handed),
            NodeMessage::Serve(_) | NodeMessage::Close => {
                tracing::error!(
                    message = message.name(),
                    "a serving core received an unexpected message"
                );
            }
        }
    }

    /// Stops accepting requests, and replies when those in progress are done.
    fn drain(&self, back: ReplyTo<()>) {
        self.calls.lifecycle.set_stopping();
        self.stop.close();
        self.served.close();

        let served = self.served.clone();
        let lines = Rc::clone(&self.lines);
        spawn(async move {
            served.drained().await;
            lines.statsd.drain().await;
            back.send(());
        });
    }

    fn shorten_log(&self, back: ReplyTo<()>) {
        if !self.calls.lifecycle.is_replayed() {
            return back.send(());
        }
        let node = Rc::clone(&self.node);
        spawn(async move {
            node.flusher.shorten_log().await;
            back.send(());
        });
    }

    fn administer(self: &Rc<Self>, request: AdminRequest, back: ReplyTo<AdminReply>) {
        let Some(control_plane) = self.control_plane.clone() else {
            tracing::error!("an admin request reached a core that has no KV");
            return;
        };

        let core = Rc::clone(self);
        spawn(async move {
            back.send(match request.route {
                AdminRoute::NamespaceReady => core.wait_until_ready(&control_plane, request).await,
                _ => control_plane.admin(&core.port, request).await,
            });
        });
    }

    fn stats(&self) -> CoreStats {
        let mut stats = CoreStats::gather(&self.node, self.coordinator.stats());
        stats.replay = self.replay.borrow().clone();
        stats.missing = self.missing;
        stats.to_free = (self.freeing.waiting().into(), self.node.deleter.bytes_to_rewrite());
        (stats.windows, stats.election) =
            (self.coordinator.windows.stats(), self.election.stats.get());
        stats.api = self.api_stats.snapshot();
        stats.metrics = self.metrics_stats.snapshot();
        stats.lines = self.lines.stats();
        stats.ha = self.ha_stats();
        stats.tenants = self.tenant_stats();
        stats.ruler = self.ruler().stats();
        stats.relabeling = self.calls.relabeling.relabel_stats();
        stats.rejections = self.calls.writes.rejections();
        stats.admission = self.calls.admission_counts();
        stats.queries = self.coordinator.queries().counts();
        stats.hedges = self.coordinator.cluster().map(|of| of.hedge_counts()).unwrap_or_default();
        stats.snapshots = self.snapshots.get();
        stats.backups = self.backups.get();
        stats.bucket = self.node.bucket().map(|objects| objects.stats());
        stats.bucket_status = self.coordinator.known_bucket_status();
        stats.anti_entropy = self.coordinator.replica().map(|replica| replica.stats());
        stats.backlog = self.port.backlog() as u64;
        let health = &self.shared.queries.health;
        stats.heartbeats =
            self.member.get().map(|member| member.heartbeats.stats(health)).unwrap_or_default();
        stats.peers = self.member.get().map(Member::counts);

        let is_full_member = || self.calls.membership.membership_problem().is_none();
        stats.cluster =
            self.control_plane.as_ref().and_then(|of| of.cluster_state(is_full_member()));
        let targets = self.coordinator.forwarder.stats();
        stats.sites = Sites::new(&self.coordinator.remote_stats(), &targets);
        stats.problems = self.calls.relabeling.problems();
        stats.problems.extend(stats.sites.nameless_problems(time::wall_ns()));
        let id = &self.shared.settings.config.host.id;
        stats.problems.extend(Sites::node_problems(id, &targets, time::wall_ns()));
        stats.shared_settings = self.calls.shared_settings();
        stats.placement = self.calls.membership.placement_stats();
        stats.access = self.access.as_ref().map(|access| access.stats()).unwrap_or_default();
        stats
    }
}
