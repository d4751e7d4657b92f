//! The thread of one core: its startup, listeners, storage tasks and message loop.

use super::CorePlan;
use super::core::{Core, respond};
use super::error::StartError;
use super::first_core::{self, FirstCore};
use super::member::Member;
use super::ruler::Ruler;
use super::scraper::Scraper;
use super::start::{self, Replay};
use super::{forward, replay, retention, signals};
use m3_access::Access;
use m3_api::CallHandler;
use m3_api::handler::HttpHandler;
use m3_config::{Config, ListenerKind};
use m3_coordinator::Coordinator;
use m3_http::api::route::{CorsOrigins, OriginCheck};
use m3_http::api::{Api, ApiSettings, Listener};
use m3_http::ingest::BodyReader;
use m3_http::server::{ServerLimits, ServerStats};
use m3_io::background::Tasks;
use m3_io::budget::Budget;
use m3_io::mesh::Port;
use m3_io::net::tls::CurrentTls;
use m3_io::net::{Options, TcpListener};
use m3_io::time::Monotonic;
use m3_io::{CoreId, Either, Gate, ReplyTo, race, spawn, time};
use m3_listeners::Lines;
use m3_metric::Caller;
use m3_shard::commitlog::segment::Listing;
use m3_shard::replay::ReplayStats;
use m3_state::message::NodeMessage;
use m3_state::settings::Settings;
use m3_state::shared::Shared;
use m3_status::sites::Sites;
use m3_telemetry::CoreStats;
use std::cell::{OnceCell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

/// Messages taken from the inbox at once.
const BATCH: usize = 64;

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
    let calls = CallHandler::new(coordinator.clone(), port.clone(), Arc::clone(&shared), reader);
    let calls = Rc::new(calls);
    let lines = Rc::new(Lines::new(&coordinator, Rc::clone(&port), &plan.shared.settings.config));

    let stop = Gate::new();
    let core = Rc::new(Core {
        port,
        node,
        coordinator,
        shared,
        membership: Rc::clone(&calls.membership),
        lifecycle: Rc::clone(&calls.lifecycle),
        problems: Rc::clone(calls.noted_problems()),
        tasks: Tasks::new(stop.clone()),
        stop,
        served: Gate::new(),
    });
    let scraper = Scraper::new(&core, control_plane.clone(), &calls);
    let worker = Rc::new(Worker {
        ruler: Ruler::new(&core, control_plane.clone(), &scraper, plan.listeners.api().port()),
        scraper,
        first: control_plane.map(|plane| Rc::new(FirstCore::new(&core, &plane, begun.missing))),
        core: Rc::clone(&core),
        calls,
        access,
        tls,
        lines,
        node_addrs: plan.listeners.of(ListenerKind::Nodes).collect(),
        member: OnceCell::new(),
        replay: RefCell::default(),
        api_stats: Rc::default(),
        metrics_stats: Rc::default(),
    });

    forward::set_targets(&core).await;
    if let Some(first) = &worker.first {
        first.forwarding.start().await;
    }
    if let Some(view) = &begun.view {
        worker.adopt_view(view)?;
        worker.wait_for_links().await;
    }

    let http = plan.shared.settings.config.http;
    let connections = http.connections.min(plan.shared.settings.shares.connections);
    let limits = ServerLimits { connections, ..http };
    let budget = plan.shared.storage.memory.budget();
    let listen = |kinds: [Listener; 3]| {
        kinds.into_iter().try_for_each(|kind| {
            let mut addresses = plan.listeners.of(ListenerKind::Http(kind));
            addresses.try_for_each(|addr| worker.listen(addr, limits, &api, kind, budget))
        })
    };
    listen([Listener::Api, Listener::Sites, Listener::Otlp])?;
    worker.lines.listen(plan.listeners.all(), &core.stop, &core.served)?;
    plan.listeners.release_packets();

    core.tasks.spawn("release-memory", &core.node, async |node| node.release_free_memory().await);

    if id == CoreId::FIRST {
        listen([Listener::Metrics, Listener::Aggregator, Listener::Probes])?;
        first_core::watch_files(&core, worker.access.clone());
        let stop_signals = begun.stop_signals.expect("core 0 listens for signals");
        signals::stop_all(stop_signals, Rc::clone(&core.port), Rc::clone(&core.node));
        signals::reload_on_hangups(Rc::clone(&core.port), &plan.shared.settings.config);
    }
    worker.serve(begun.early, begun.replay, &plan.listing).await
}

/// Tells the other cores, which wait for this core, that it has failed to start. Returns `Ok` if
/// `error` only says that another core has failed.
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
        otlp: config.otlp.options(),
        influx_database_label: config.influx_database_label.clone(),
        keeps_starts: config.query.uses_starts,
        metric_stats_max: config.query.metric_stats_max,
        labels_need_range: config.query.labels_need_range,
        series_need_range: config.query.series_need_range,
        route_prefix: config.route_prefix(),
        caller: Caller { restriction: shared.settings.restriction.clone(), ..Caller::default() },
        exposure: config.exposure,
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

/// Owns the parts of one core, and passes messages to them.
pub(super) struct Worker {
    pub core: Rc<Core>,
    pub calls: Rc<CallHandler>,
    /// Access control; `None` admits everybody.
    pub access: Option<Rc<Access>>,
    /// The TLS settings of all HTTP listeners.
    tls: CurrentTls,
    pub lines: Rc<Lines>,
    /// Where the other nodes of a cluster reach this one; empty if they do not.
    pub node_addrs: Vec<SocketAddr>,
    /// The core's cluster state, once it has joined a cluster.
    pub member: OnceCell<Member>,
    pub ruler: Ruler,
    pub scraper: Scraper,
    /// `None` on all cores but the first.
    pub first: Option<Rc<FirstCore>>,
    replay: RefCell<ReplayStats>,
    api_stats: Rc<ServerStats>,
    metrics_stats: Rc<ServerStats>,
}

impl Worker {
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
        let socket = socket.with_tls(self.tls.clone().with_protocols(listener.protocols()));
        let stats = match listener {
            Listener::Api | Listener::Sites | Listener::Otlp => Rc::clone(&self.api_stats),
            Listener::Metrics | Listener::Aggregator | Listener::Probes => {
                Rc::clone(&self.metrics_stats)
            }
        };

        let api = Rc::clone(api);
        let calls = Rc::clone(&self.calls);
        let config = &self.core.shared.settings.config;
        let readers = CorsOrigins::parse(&config.cors_origin).expect("loading has checked it");
        let origins = OriginCheck::new(config.allowed_origins.clone(), readers, addr);
        let handler = HttpHandler::new(listener, api, calls, self.access.clone(), origins);
        let pass = self.core.served.enter().ok_or(StartError::Closing)?;
        let budget = Arc::clone(budget);
        let stop = self.core.stop.clone();

        spawn(async move {
            let served = handler.serve(socket, limits, stats, budget, stop).await;
            drop(pass);
            if let Err(error) = served {
                panic!("the listener on {addr} broke: {error}");
            }
        });
        Ok(())
    }

    /// Finishes the replay of the commit log segments in `listing` and handles messages, the
    /// `early` ones first, until the node closes; then closes the commit log.
    async fn serve(
        self: &Rc<Self>,
        early: Vec<NodeMessage>,
        replay: Replay,
        listing: &Listing,
    ) -> Result<(), StartError> {
        let log = self.core.node.log().clone();
        let tasks = &self.core.tasks;
        tasks.spawn("commit-log", &self.core.node, async |node| {
            if let Err(failed) = node.log().run().await {
                // Samples that the commit log could not write must not be served as if they were
                // stored: the node exits.
                panic!("{failed}");
            }
        });
        tasks.spawn("coordinator", &self.core.coordinator, async |coordinator| {
            coordinator.serve().await
        });

        let start = async {
            match replay {
                Replay::Done(stats) => drop(self.replay.replace(stats)),
                Replay::Pending(options) => {
                    if self.core.port.core() == CoreId::FIRST {
                        tracing::info!("accepting writes while the commit log is replayed");
                    }
                    match replay::replay_logs(&self.core, &options, listing).await {
                        Ok(stats) => drop(self.replay.replace(stats)),
                        Err(error) => return give_up(&self.core.port, error).await,
                    }
                    if self.core.stop.is_closed() {
                        return std::future::pending().await;
                    }
                }
            }

            self.spawn_tasks();
            std::future::pending().await
        };

        // If the node closes during the replay, the replay is abandoned. That is safe: it leaves
        // the old logs as a crash would.
        let ended = match race(start, self.handle_messages(early)).await {
            Either::Left(failed) => failed,
            Either::Right(()) => Ok(()),
        };
        match log.close().await {
            Ok(()) => tracing::info!(core = self.core.port.core().0, "closed"),
            Err(failed) => tracing::error!(core = self.core.port.core().0, %failed, "not closed"),
        }

        self.core.node.windows.save_late_at_exit().await;
        ended
    }

    /// Starts the background tasks that may run only after the commit log has been replayed.
    fn spawn_tasks(self: &Rc<Self>) {
        let Core { tasks, node, shared, .. } = &*self.core;
        let tick_every = shared.settings.tick_every;
        let scrub_every = shared.settings.config.scrub_every;
        retention::serve_once_checked(&self.core);

        tasks.spawn("retention", node, async move |node| node.retention.run(tick_every).await);
        tasks.spawn("full-disk", node, async |node| node.retention.free_when_short().await);
        tasks.spawn("flush", self, async |this| this.flush().await);
        tasks.spawn("compaction", node, async |node| node.compactor.run().await);
        tasks.spawn("review-series", node, async |node| node.windows.review_series().await);
        tasks.spawn("scrub", node, async move |node| node.scrubber.run(scrub_every).await);
        tasks.spawn("bucket-cache", node, async |node| node.fit_cache_always().await);
        self.ruler.start(tasks);
        self.scraper.start(tasks);

        if let Some(first) = &self.first {
            first.start();
            tasks.spawn("remotes", &self.calls, async |calls| calls.remotes.check_remotes().await);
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
            if self.core.port.recv_batch(&mut inbox, BATCH).await == 0 {
                return;
            }
        }
    }

    /// Writes samples to block files as long as the node runs.
    async fn flush(&self) {
        // If the commit logs of earlier runs had no samples, report them as flushed at once.
        // Otherwise they would wait for this run's first flush, which might never come.
        let ReplayStats { samples, exemplars, .. } = *self.replay.borrow();
        let mut is_reported = samples == 0 && exemplars == 0;
        if is_reported {
            self.report_flushed().await;
        }

        // A flush fails only if the commit log has failed. The log's own task then exits the node,
        // so this loop just ends.
        while self.core.node.flusher.flush_when_due().await.is_ok() {
            if !std::mem::replace(&mut is_reported, true) {
                self.report_flushed().await;
            }
            for namespace in self.core.node.flusher.evicted() {
                if self.core.coordinator.writer.invalidate_ordinals(namespace).await.is_err() {
                    // The node is stopping.
                    return;
                }
                self.core.node.end_eviction(namespace).await;
            }

            if self.core.shared.settings.config.retention_size.is_some() {
                // This fails only while the node stops.
                let _ = self.core.port.call(CoreId::FIRST, NodeMessage::CheckSize).await;
            }
        }
    }

    /// Reports to core 0 that everything this core replayed is in block files.
    async fn report_flushed(&self) {
        self.core.node.flusher.forget_old_logs().await;
        let message = NodeMessage::Flushed(self.replay.borrow().corrupt.clone());
        let _ = self.core.port.send(CoreId::FIRST, message).await;
    }

    fn handle(self: &Rc<Self>, message: NodeMessage) {
        match message {
            NodeMessage::Catalog(catalog, back) => {
                self.core.coordinator.forget_deleted(&catalog);
                self.core.node.set_catalog(catalog);
                back.send(());
                let node = Rc::clone(&self.core.node);
                spawn(async move { node.windows.review_series().await });
            }
            NodeMessage::OldLogsGone => self.core.node.flusher.set_old_logs_gone(),
            NodeMessage::Database(name, series) => {
                self.calls.writes.compare_database(&name, series)
            }
            NodeMessage::Statsd(request) => self.lines.statsd.serve(*request),
            NodeMessage::Ruler(message) => self.ruler.serve(*message),
            NodeMessage::Scrape(message) => self.scraper.serve(*message),
            NodeMessage::DirtyFrom(back) => {
                back.send(self.core.node.windows.downsampler().dirty_from_ns())
            }
            NodeMessage::UnflushedBlocks(back) => {
                let is_replayed = self.core.lifecycle.is_replayed();
                back.send(is_replayed.then(|| self.core.node.transfers.unflushed_blocks()))
            }
            NodeMessage::CompactableBytes(back) => {
                back.send(self.core.node.compactor.compactable_bytes())
            }
            NodeMessage::SizePressure(pressure, back) => {
                self.core.node.retention.cache_bytes_max.set(pressure.cache_bytes_max);
                self.core.node.compactor.compacts_all.set(pressure.compacts_all);
                back.send(());
            }
            NodeMessage::Expire(back) if !self.core.lifecycle.is_replayed() => back.send(()),
            NodeMessage::Expire(back) => {
                respond(back, &self.core.node, async |node| node.retention.expire().await)
            }
            NodeMessage::FinishLines(back) => {
                respond(back, &self.lines, async |lines| lines.finish().await)
            }
            NodeMessage::Access(rules) => {
                self.access.iter().for_each(|access| access.set_rules(Arc::clone(&rules)));
                self.member.get().inspect(|member| member.set_tls(&rules));
            }
            NodeMessage::Relabeling(change, back) => {
                self.calls.relabeling.change_relabeling(change);
                back.send(());
            }
            NodeMessage::JoinSnapshot(job) => {
                let node = Rc::clone(&self.core.node);
                spawn(async move { node.snapshotter.join(*job).await });
            }
            NodeMessage::Stats(back) => back.send(Box::new(self.stats())),
            NodeMessage::ShortenLog(bytes_max, until, back) => {
                self.shorten_log(bytes_max, until, back)
            }
            NodeMessage::Drain(back) => self.drain(back),
            NodeMessage::Cluster(view, back) => {
                if let Err(why) = self.adopt_view(&view) {
                    panic!("the node cannot take its place in the cluster: {why}");
                }
                back.send(());
            }
            NodeMessage::Heartbeat(node, heartbeat) => {
                self.core.coordinator.cluster().inspect(|all| all.set_heartbeat(&node, heartbeat));
            }
            NodeMessage::Adopt(handed) => self.adopt_connection(handed),
            message => match &self.first {
                Some(first) => first.handle(message),
                None => first_core::log_unexpected(&message),
            },
        }
    }

    /// Stops accepting requests, and replies when those in progress are done.
    fn drain(self: &Rc<Self>, back: ReplyTo<()>) {
        self.core.lifecycle.set_stopping();
        self.core.stop.close();
        self.core.served.close();

        respond(back, self, async |this| {
            this.core.served.drained().await;
            this.lines.statsd.drain().await;
        });
    }

    fn shorten_log(&self, bytes_max: u64, until: Monotonic, back: ReplyTo<u64>) {
        if !self.core.lifecycle.is_replayed() {
            return back.send(0);
        }
        respond(back, &self.core.node, async move |node| {
            node.flusher.shorten_log(bytes_max, until).await;
            node.flusher.log_bytes()
        });
    }

    fn stats(&self) -> CoreStats {
        let mut stats = CoreStats::gather(&self.core.node, self.core.coordinator.stats());
        stats.replay = self.replay.borrow().clone();
        stats.to_free.1 = self.core.node.deleter.bytes_to_rewrite();
        stats.windows = self.core.coordinator.windows.stats();
        stats.jobs = self.core.tasks.job_stats();
        stats.api = self.api_stats.snapshot();
        stats.metrics = self.metrics_stats.snapshot();
        stats.lines = self.lines.stats();
        stats.ha = self.calls.writes.ha_stats();
        stats.ruler = self.ruler.stats();
        stats.scraping = self.scraper.stats();
        stats.relabeling = self.calls.relabeling.relabel_stats();
        stats.rejections = self.calls.writes.rejections();
        stats.admission = self.calls.admission_counts();
        stats.queries = self.core.coordinator.queries().counts();
        stats.hedges =
            self.core.coordinator.cluster().map(|of| of.hedge_counts()).unwrap_or_default();
        stats.bucket = self.core.node.bucket().map(|objects| objects.stats());
        stats.bucket_status = self.core.coordinator.known_bucket_status();
        stats.anti_entropy = self.core.coordinator.replica().map(|replica| replica.stats());
        stats.backlog = self.core.port.backlog() as u64;
        stats.peers = self.member.get().map(Member::counts);

        let targets = self.core.coordinator.forwarder.stats();
        stats.sites = Sites::new(&self.core.coordinator.remote_stats(), &targets);
        stats.problems = self.calls.relabeling.problems();
        stats.problems.extend(stats.sites.series_problems(time::wall_ns()));
        let id = &self.core.shared.settings.config.host.id;
        stats.problems.extend(Sites::node_problems(id, &targets, time::wall_ns()));
        stats.shared_settings = self.calls.shared_settings();
        stats.placement = self.core.membership.placement_stats();
        stats.access = self.access.as_ref().map(|access| access.stats()).unwrap_or_default();

        if let Some(first) = &self.first {
            first.add_stats(&mut stats);
        }
        if let Some(tenancy) = &self.core.coordinator.catalog().tenants {
            self.ruler.count_groups(&tenancy.label, &mut stats.tenants);
        }
        stats
    }
}
