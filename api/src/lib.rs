//! Turns a [`Call`] of the HTTP layer into a request to the coordinator, and its output into a
//! [`Reply`].
//!
//! Every core has a handler for the connections that it accepted. The [`Coordinator`] below it
//! knows nothing of HTTP, endpoints or status codes.

mod admin;
mod admission;
mod audit;
mod bucket;
mod cluster;
mod databases;
mod debug;
mod deletions;
mod error;
mod exemplars;
mod export;
mod families;
mod federate;
mod find;
mod graphite;
mod ha;
pub mod handler;
mod listing;
mod offload;
mod queries;
mod read;
mod relabel;
mod remotes;
mod replay;
mod retention;
mod rules;
mod snapshot;
mod status;
mod syntax;
mod tenants;
pub mod time_zone;
mod usage;
mod web_ui;
mod write;

use audit::Audit;
use error::reject;
use m3_config::LogLevel;
use m3_config::relabel_file::Relabeling;
use m3_coordinator::Coordinator;
use m3_coordinator::admission::{Admission, Fingerprint};
use m3_coordinator::metadata::ForwardedMetadata;
use m3_coordinator::queries::{Canceled, QueryDetails, QueryGuard};
use m3_ha::{PairLabels, Pairs};
use m3_http::api::ruler::RulerCall;
use m3_http::api::{ApiError, Call, Readiness, ReadyNamespace, Reply};
use m3_http::ingest::BodyReader;
use m3_http::message::Request;
use m3_io::mesh::Port;
use m3_io::panics::Panicked;
use m3_io::{CoreId, Notify, ReplyTo, Semaphore, time};
use m3_metric::{Caller, Timestamp};
use m3_remotes::{Relay, SiteId};
use m3_state::message::NodeMessage;
use m3_state::ruler::{RulerMessage, RulerReply};
use m3_state::shared::Shared;
use m3_status::others::OtherNodes;
use m3_status::problems::Problems;
use m3_status::progress::Meter;
use m3_telemetry::log;
use m3_telemetry::rejections::{Rejections, RejectionsByCause};
use m3_telemetry::{CoreStats, NodeStats};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use write::DecodeQueue;

/// `Retry-After` seconds for a node that is not ready.
const UNREADY_RETRY_S: u32 = 1;

/// A storage node's error for writes and queries.
const NO_COORDINATOR: &str = "this is a storage node: send writes and queries to a coordinator, or \
    add the section coordinator to its configuration";

/// Handles the calls of one core's clients.
pub struct CallHandler {
    coordinator: Rc<Coordinator>,
    /// Sends node-level messages to the other cores.
    port: Rc<Port<NodeMessage>>,
    shared: Arc<Shared>,
    reader: BodyReader,
    decode_queue: DecodeQueue,
    admission: Admission,
    /// The permit to parse on the thread pool.
    offloads: Semaphore,
    /// `None` unless HA pairs are enabled.
    pairs: Option<Pairs>,
    audit: Rc<Audit>,
    databases: databases::Databases,
    problems: Rc<Problems>,
    /// The id of the node's site, which changes when it joins its cluster.
    site: Rc<Cell<SiteId>>,
    relay: Rc<Relay>,
    forwarded: ForwardedMetadata,
    rejections: Rejections,
    relabeling: RefCell<Relabeling>,
    stopping: Cell<bool>,
    /// Whether all cores have replayed their commit logs.
    is_replayed: Cell<bool>,
    /// Notified when they have, and when the node stops.
    replayed: Notify,
    accepts_writes: bool,
    /// The panic of the last call, if it left a write partly stored. The node must then exit.
    half_stored: Cell<Option<HalfStored>>,
    /// Whether the node is configured for a cluster but has not joined one yet.
    is_joining: Cell<bool>,
    /// What the node waits for before it is a full member of its cluster.
    waits_for: RefCell<Option<String>>,
    /// The other nodes of the cluster.
    others: RefCell<Option<Rc<OtherNodes>>>,
    /// Measures the shard moves to this node while there are any; core 0 has it.
    meter: RefCell<Option<Rc<RefCell<Meter>>>>,
}

/// A panic that left a write partly stored.
#[derive(Debug)]
pub struct HalfStored(pub Panicked);

impl CallHandler {
    /// Creates a handler on top of `coordinator`. `reader` decodes the bodies of writes.
    #[must_use]
    pub fn new(
        coordinator: Rc<Coordinator>,
        port: Rc<Port<NodeMessage>>,
        shared: Arc<Shared>,
        reader: BodyReader,
    ) -> Self {
        let decode_queue = DecodeQueue::new();
        let ha = &shared.settings.config.ha;
        let pairs = ha.is_enabled.then(|| {
            let labels = PairLabels::new(ha);
            let find = move |series: &_, tenant: &_| labels.find(series, tenant);
            coordinator.writer.rewriter.set_pairs(Rc::new(find));
            Pairs::new(ha)
        });
        let discovery = &shared.settings.config.discovery;
        let is_joining = Cell::new(discovery.is_cluster());
        let waits_for = discovery.is_cluster().then(|| {
            format!(
                "the node does not know its cluster yet: etcd ({}) has not responded or has no \
                 cluster, and the data directory has no usable copy of its documents",
                discovery.endpoints.join(", ")
            )
        });
        let loaded = Arc::clone(&shared.settings.relabeling);
        coordinator.writer.set_relabeling(loaded.rules.clone());

        let config = &shared.settings.config;
        let problems = Rc::new(Problems::default());
        let site = Rc::new(Cell::new(shared.standalone_site));
        let relay = Relay::new(&config.sites.forwarding, &site, Rc::clone(&problems));
        let admission = coordinator.new_admission(admission::limits_of(&shared.settings));
        Self {
            admission,
            audit: Rc::new(Audit::new(config, Rc::clone(&coordinator), Rc::clone(&problems))),
            databases: databases::Databases::default(),
            problems,
            site,
            relay: Rc::new(relay),
            relabeling: RefCell::new(Relabeling { loaded, error: None }),
            is_joining,
            is_replayed: Cell::new(false),
            replayed: Notify::new(),
            accepts_writes: shared.settings.config.sites.accepts_writes(),
            waits_for: RefCell::new(waits_for),
            others: RefCell::default(),
            meter: RefCell::default(),
            coordinator,
            port,
            shared,
            reader,
            decode_queue,
            offloads: Semaphore::new(1),
            pairs,
            forwarded: ForwardedMetadata::default(),
            rejections: Rejections::default(),
            stopping: Cell::default(),
            half_stored: Cell::default(),
        }
    }

    /// Rejects a call that the node cannot serve yet or in its role, and waits for the replay.
    async fn admit_call(&self, call: &Call) -> Result<(), ApiError> {
        if self.is_joining.get() && is_on_data(call) {
            return Err(self.unready());
        }
        if !self.shared.settings.config.role.coordinates() && is_on_data(call) {
            // With this status a sender keeps its samples until its URL is corrected.
            return Err(not_ready(NO_COORDINATOR));
        }

        if !self.is_replayed.get()
            && let Some(wait_max) = self.replay_wait_max(call)
        {
            Box::pin(self.wait_for_replay(wait_max)).await?;
        }
        Ok(())
    }

    /// Handles a call that reads series. Meanwhile it is listed, and can be canceled.
    async fn read(
        &self,
        call: Call,
        request: &Request,
        details: QueryDetails,
        listed: &mut Option<Rc<QueryGuard>>,
    ) -> Result<Reply, ApiError> {
        self.admit_call(&call).await?;

        let tenants = self.limits_of_read(request, &details)?;
        let fingerprint = Fingerprint::of(&details);
        let listed = &*listed.insert(Rc::new(self.coordinator.queries().begin(details)));
        let work = pin!(self.dispatch_admitted(call, request, &tenants, fingerprint, listed));
        listed.run(work).await.map_err(|Canceled| listing::canceled())?
    }

    /// Handles any other call.
    async fn handle(&self, call: Call, body: &[u8]) -> Result<Reply, ApiError> {
        self.admit_call(&call).await?;
        self.dispatch(call, body, None).await
    }

    /// Passes a call to its endpoint; only writes and fragments read the `body`. The futures of all
    /// but writes are boxed, because a connection reserves room for its largest future even while
    /// it is idle.
    async fn dispatch(
        &self,
        call: Call,
        body: &[u8],
        listed: Option<&Rc<QueryGuard>>,
    ) -> Result<Reply, ApiError> {
        let guard = || listed.expect("every read is listed");

        match call {
            Call::Write(call) => self.write(&call, body).await,
            Call::Query(call) => Box::pin(self.query(call, guard())).await,
            Call::QueryRange(call) => Box::pin(self.query_range(call, guard())).await,
            Call::Exemplars(call) => Box::pin(self.exemplars(call)).await,
            Call::Labels(call) => Box::pin(self.label_names(call)).await,
            Call::LabelValues { name, metadata } => {
                Box::pin(self.label_values(name, metadata)).await
            }
            Call::Series(call) => Box::pin(self.series(call)).await,
            Call::DeleteSeries(call) => Box::pin(self.delete_series(call)).await,
            Call::CleanTombstones => {
                self.coordinator.deleter.clean_tombstones().await.map_err(reject)?;
                Ok(Reply::Done)
            }
            Call::AcceptLoss => Box::pin(self.accept_loss()).await,
            Call::Snapshot(call) => Box::pin(self.snapshot(call)).await,
            Call::Syntax(call) => self.show_syntax(&call),
            Call::Status(call) => Box::pin(self.status(call)).await,
            Call::Queries { call, caller } => {
                check_sees_all(&caller)?;
                Box::pin(self.handle_queries(call)).await
            }
            Call::Usage { call, options } => {
                check_sees_all(&options.caller)?;
                Box::pin(self.metric_usage(call, options)).await
            }
            Call::Relabel(call) => Box::pin(self.try_relabeling(call)).await,
            Call::Retention(call, caller) => Box::pin(self.retention(call, &caller)).await,
            Call::Bucket(call, caller) => Box::pin(self.bucket(call, &caller)).await,
            Call::Ruler(call) => Box::pin(self.ruler(*call)).await,
            Call::Profile(span) => Box::pin(self.profile(span)).await,
            Call::Dump(caller) => {
                check_sees_all(&caller)?;
                Box::pin(self.dump()).await
            }
            Call::Digests(caller) => {
                check_sees_all(&caller)?;
                Box::pin(self.digests()).await
            }
            Call::Federate(call) => Box::pin(self.federate(call)).await,
            Call::Families { wanted, caller } => Box::pin(self.families(wanted, caller)).await,
            Call::Search(call) => Box::pin(self.tag_search(call)).await,
            Call::Find(call) => Box::pin(self.find(call)).await,
            Call::Graphite(call) => Box::pin(self.graphite(&call, listed.map(Rc::as_ref))).await,
            Call::RemoteRead(call) => Box::pin(self.remote_read(call)).await,
            Call::Export(call) => Box::pin(self.export(*call, guard())).await,
            Call::Fragments(options) => Box::pin(self.fragments(options, body)).await,
            Call::Health => Ok(Reply::Health {
                uptime: time::now().since(self.shared.started),
                now: Timestamp(time::wall_ns()),
            }),
            Call::Ready { reads, writes } => {
                self.admit_ready(reads, writes)?;
                Ok(Reply::Ready(self.readiness(reads, writes)))
            }
            Call::ReadyText => {
                self.admit_ready(true, true)?;
                Ok(Reply::Text("m3ring is Ready.\n".to_owned()))
            }
            Call::Bootstrapped { is_required } => self.bootstrapped(is_required),
            Call::ElectionStatus => Box::pin(self.election_status()).await,
            Call::Resign => Box::pin(self.resign()).await,
            Call::Metrics => Box::pin(self.metrics()).await,
            Call::LogLevel(wanted) => log_level(wanted.as_deref()),
            Call::WebUi(call) => Box::pin(web_ui::find(&call)).await.map(Reply::WebUi),
            Call::Admin(call) => Box::pin(self.admin(*call)).await,
            Call::Immediate(reply) => Ok(reply),
        }
    }

    /// Sends a request to core 0, which owns the KV store.
    async fn call_first_core<T: Send>(
        &self,
        message: impl FnOnce(ReplyTo<T>) -> NodeMessage,
    ) -> Result<T, ApiError> {
        self.port.call(CoreId::FIRST, message).await.map_err(|gone| reject(gone.into()))
    }

    async fn ruler(&self, call: RulerCall) -> Result<Reply, ApiError> {
        let message = |reply| NodeMessage::Ruler(Box::new(RulerMessage::Call(call, reply)));
        let RulerReply { status, content_type, body } = self.call_first_core(message).await??;
        Ok(Reply::Admin { status, content_type, body: body.into_bytes() })
    }

    /// Where this core notes mistakes in the set-up.
    pub fn noted_problems(&self) -> &Rc<Problems> {
        &self.problems
    }

    /// The id of the node's site.
    #[must_use]
    pub const fn site(&self) -> &Rc<Cell<SiteId>> {
        &self.site
    }

    /// The writes that this core rejected, by status.
    #[must_use]
    pub fn rejections(&self) -> BTreeMap<u16, RejectionsByCause> {
        self.rejections.by_status()
    }

    /// Makes readiness probes fail from now on.
    pub fn set_stopping(&self) {
        self.stopping.set(true);
        self.replayed.notify_waiters();
    }

    /// Records that the node has joined its cluster. It is a full member unless it `waits_for`
    /// something.
    pub fn set_membership(&self, waits_for: Option<String>) {
        self.is_joining.set(false);
        self.waits_for.replace(waits_for);
    }

    /// The error of a node that is not a full member of its cluster.
    fn unready(&self) -> ApiError {
        not_ready(self.waits_for.borrow().as_deref().unwrap_or_default())
    }

    /// Rejects a readiness probe unless the node can serve reads or writes.
    fn admit_ready(&self, reads: bool, writes: bool) -> Result<(), ApiError> {
        if self.stopping.get() {
            return Err(reject(m3_coordinator::CoordinatorError::Stopping));
        }
        self.check_ready(reads, writes)
    }

    fn readiness(&self, reads: bool, writes: bool) -> Readiness {
        let catalog = self.coordinator.catalog();
        let registered = catalog.namespaces.iter().filter(|n| n.registered);
        let list: Vec<_> = registered
            .map(|n| ReadyNamespace {
                id: n.name.clone(),
                retention_ns: n.options.retention.0,
                resolution_ns: n.resolution.map_or(0, |span| span.0),
            })
            .collect();

        let mut readiness = Readiness::default();
        if reads {
            readiness.ready_reads.clone_from(&list);
        }
        if writes {
            readiness.ready_writes = list;
        }
        readiness
    }

    /// The counters of all cores.
    async fn core_stats(&self) -> Result<Vec<CoreStats>, ApiError> {
        let all = self.port.call_all(NodeMessage::Stats).await;
        let all = all.map_err(|gone| reject(gone.into()))?;
        Ok(all.into_iter().map(|stats| *stats).collect())
    }

    async fn metrics(&self) -> Result<Reply, ApiError> {
        let all = self.core_stats().await?;
        let space = self.coordinator.disk_space().await;
        let Shared { started, driver, storage, queries, .. } = &*self.shared;
        let node = NodeStats::gather(*started, driver, storage, queries);
        let text = m3_telemetry::render(node, &self.coordinator.catalog(), &all, space);
        Ok(Reply::Metrics(text))
    }
}

fn not_ready(why: impl ToString) -> ApiError {
    ApiError::unavailable(why.to_string(), UNREADY_RETRY_S)
}

/// Whether a call reads or writes samples.
const fn is_on_data(call: &Call) -> bool {
    if let Call::Graphite(call) = call {
        return call.endpoint.reads_series();
    }
    if let Call::Relabel(call) = call {
        return !call.selectors.is_empty();
    }

    matches!(
        call,
        Call::Write(_)
            | Call::Query(_)
            | Call::QueryRange(_)
            | Call::Exemplars(_)
            | Call::Labels(_)
            | Call::LabelValues { .. }
            | Call::Series(_)
            | Call::DeleteSeries(_)
            | Call::CleanTombstones
            | Call::Federate(_)
            | Call::Search(_)
            | Call::Find(_)
            | Call::RemoteRead(_)
            | Call::Export(_)
            | Call::Fragments(_)
    )
}

/// Rejects a restricted caller, for calls that reveal information about all series or queries.
fn check_sees_all(caller: &Caller) -> Result<(), ApiError> {
    match caller.restriction {
        None => Ok(()),
        Some(_) => Err(ApiError::bad_data(
            "this endpoint covers all series, but the request may see only some of them: \
             M3-Restrict-By-Tags-JSON or coordinator.query.restrictTags restricts it",
        )),
    }
}

/// Sets the log level if one is given, and returns the current one.
fn log_level(wanted: Option<&str>) -> Result<Reply, ApiError> {
    if let Some(name) = wanted {
        let level = LogLevel::named(name).ok_or_else(|| {
            let words =
                format!("{name:?} is not a log level; use one of error, warn, info, debug, trace");
            ApiError::bad_parameter("level", &words)
        })?;
        log::set_level(level);
    }

    let level = log::level().map_or("none", LogLevel::name);
    Ok(Reply::Data(format!("{{\"level\":\"{level}\"}}")))
}
