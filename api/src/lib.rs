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
mod context;
mod databases;
mod debug;
mod deletions;
mod error;
mod exemplars;
mod export;
mod families;
mod federate;
mod find;
mod first_setup;
mod graphite;
mod ha;
pub mod handler;
mod import_room;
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

pub use cluster::Membership;
pub use relabel::RelabelHandler;
pub use remotes::RemoteChecker;
pub use replay::Lifecycle;
pub use status::StatusHandler;
pub use write::WriteHandler;

use admin::AdminHandler;
use context::Context;
use error::reject;
use m3_config::LogLevel;
use m3_coordinator::Coordinator;
use m3_coordinator::admission::{Admission, Fingerprint};
use m3_coordinator::queries::{Canceled, QueryDetails, QueryGuard};
use m3_http::api::ruler::{RulerAction, RulerCall};
use m3_http::api::scrape::ScrapeCall;
use m3_http::api::{ApiError, Call, Readiness, ReadyNamespace, Reply};
use m3_http::ingest::BodyReader;
use m3_http::message::Request;
use m3_io::mesh::Port;
use m3_io::panics::Panicked;
use m3_io::{CoreId, Semaphore, time};
use m3_metric::{Caller, Timestamp};
use m3_state::message::NodeMessage;
use m3_state::ruler::{RulerMessage, RulerReply};
use m3_state::scrape::ScrapeMessage;
use m3_state::shared::Shared;
use m3_status::problems::Problems;
use m3_telemetry::log;
use read::ReadHandler;
use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;

/// `Retry-After` seconds for a node that is not ready.
const UNREADY_RETRY_S: u32 = 1;

/// A storage node's error for writes and queries.
const NO_COORDINATOR: &str = "this is a storage node: send writes and queries to a coordinator, or \
    add the section coordinator to its configuration";

/// Admits the calls of one core's clients, and passes each to the handler of its subject.
pub struct CallHandler {
    core: Rc<Context>,
    admission: Admission,
    pub lifecycle: Rc<Lifecycle>,
    pub membership: Rc<Membership>,
    pub writes: WriteHandler,
    reads: ReadHandler,
    admin: AdminHandler,
    pub status: StatusHandler,
    pub relabeling: Rc<RelabelHandler>,
    pub remotes: RemoteChecker,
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
        let core = Rc::new(Context {
            coordinator,
            port,
            shared,
            problems: Rc::default(),
            offloads: Semaphore::new(1),
        });
        let settings = &core.shared.settings;
        let membership = Rc::new(Membership::new(core.clone()));
        let writes = WriteHandler::new(core.clone(), membership.site(), reader);
        let relabeling = Rc::new(RelabelHandler::new(core.clone()));

        Self {
            admission: core.coordinator.new_admission(admission::limits_of(settings)),
            lifecycle: Rc::new(Lifecycle::new(settings.config.query.timeout)),
            reads: ReadHandler { core: core.clone() },
            admin: AdminHandler { core: core.clone(), membership: membership.clone() },
            status: StatusHandler {
                core: core.clone(),
                membership: membership.clone(),
                relabeling: relabeling.clone(),
            },
            remotes: RemoteChecker { core: core.clone(), membership: membership.clone() },
            writes,
            relabeling,
            membership,
            core,
        }
    }

    /// Rejects a call that the node cannot serve yet, or that its configured role does not serve.
    /// If the call needs the stored samples, waits until the commit log is replayed.
    async fn admit_call(&self, call: &Call) -> Result<(), ApiError> {
        if is_probe(call) {
            self.core.shared.liveness.check().map_err(not_ready)?;
        }
        if is_on_data(call) {
            self.membership.check_joined()?;
        }
        if !self.core.shared.settings.config.role.coordinates() && is_on_data(call) {
            // On a "not ready" error, a sender retries, and so keeps its samples until its URL is
            // corrected.
            return Err(not_ready(NO_COORDINATOR));
        }

        if !self.lifecycle.is_replayed()
            && let Some(wait_max) = self.lifecycle.replay_wait_max(call)
        {
            Box::pin(self.lifecycle.wait_for_replay(wait_max)).await?;
        }
        Ok(())
    }

    /// Handles a call that reads series. While it runs, it is in the list of running queries, and
    /// can be canceled.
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
        let listed = &*listed.insert(Rc::new(self.core.coordinator.queries().begin(details)));
        let work = pin!(self.dispatch_admitted(call, request, &tenants, fingerprint, listed));
        listed.run(work).await.map_err(|Canceled| listing::canceled())?
    }

    /// Handles a call that does not read series.
    async fn handle(&self, call: Call, body: &[u8]) -> Result<Reply, ApiError> {
        self.admit_call(&call).await?;
        self.dispatch(call, body, None).await
    }

    /// Passes a call to its endpoint. Only writes, and the parts of queries that another cluster
    /// pushes down (`Fragments`), read the `body`. The futures of all but writes are boxed, because
    /// a connection reserves room for its largest future even while it is idle.
    async fn dispatch(
        &self,
        call: Call,
        body: &[u8],
        listed: Option<&Rc<QueryGuard>>,
    ) -> Result<Reply, ApiError> {
        let guard = || listed.expect("every read is listed");

        match call {
            Call::Write(call) => self.writes.write(&call, body).await,
            Call::Query(call) => Box::pin(self.reads.query(call, guard())).await,
            Call::QueryRange(call) => Box::pin(self.reads.query_range(call, guard())).await,
            Call::Exemplars(call) => Box::pin(self.reads.exemplars(call)).await,
            Call::Labels(call) => Box::pin(self.reads.label_names(call)).await,
            Call::LabelValues { name, metadata } => {
                Box::pin(self.reads.label_values(name, metadata)).await
            }
            Call::Series(call) => Box::pin(self.reads.series(call)).await,
            Call::DeleteSeries(call) => Box::pin(self.admin.delete_series(call)).await,
            Call::CleanTombstones => {
                self.core.coordinator.deleter.clean_tombstones().await.map_err(reject)?;
                Ok(Reply::Done)
            }
            Call::AcceptLoss => Box::pin(self.membership.accept_loss()).await,
            Call::Snapshot(call) => Box::pin(self.admin.snapshot(call)).await,
            Call::Syntax(call) => self.reads.show_syntax(&call),
            Call::Status(call) => Box::pin(self.status.status(call)).await,
            Call::Queries { call, owner } => {
                Box::pin(self.status.handle_queries(call, owner)).await
            }
            Call::Usage { call, options } => {
                check_sees_all(&options.caller)?;
                Box::pin(self.reads.metric_usage(call, options)).await
            }
            Call::Relabel(call) => Box::pin(self.relabeling.try_relabeling(call)).await,
            Call::Retention(call, caller) => Box::pin(self.admin.retention(call, &caller)).await,
            Call::Bucket(call, caller) => Box::pin(self.admin.bucket(call, &caller)).await,
            Call::Ruler(call) => Box::pin(self.ruler(*call)).await,
            Call::Scrape(call) => Box::pin(self.scrape(call)).await,
            Call::Profile(span) => Box::pin(self.status.profile(span)).await,
            Call::Dump(caller) => {
                check_sees_all(&caller)?;
                Box::pin(self.status.dump()).await
            }
            Call::Digests(caller) => {
                check_sees_all(&caller)?;
                Box::pin(self.status.digests()).await
            }
            Call::Federate(call) => Box::pin(self.reads.federate(call)).await,
            Call::Families { wanted, caller } => {
                Box::pin(self.reads.families(wanted, caller)).await
            }
            Call::Search(call) => Box::pin(self.reads.tag_search(call)).await,
            Call::Find(call) => Box::pin(self.reads.find(call)).await,
            Call::Graphite(call) => {
                Box::pin(self.reads.graphite(&call, listed.map(Rc::as_ref))).await
            }
            Call::RemoteRead(call) => Box::pin(self.reads.remote_read(call)).await,
            Call::Export(call) => Box::pin(self.reads.export(*call, guard())).await,
            Call::Fragments(options) => Box::pin(self.reads.fragments(options, body)).await,
            Call::Health => Ok(Reply::Health {
                uptime: time::now().since(self.core.shared.started),
                now: Timestamp(time::wall_ns()),
            }),
            Call::Ready { reads, writes, joined } => {
                self.admit_ready(reads, writes || joined && !self.membership.has_joined())?;
                Ok(Reply::Ready(self.readiness(reads, writes)))
            }
            Call::ReadyText => {
                self.admit_ready(true, true)?;
                Ok(Reply::Text("m3ring is Ready.\n".to_owned()))
            }
            Call::Bootstrapped { is_required } => {
                self.membership.bootstrapped(is_required, self.lifecycle.is_replayed())
            }
            Call::ElectionStatus => Box::pin(self.membership.election_status()).await,
            Call::Resign => Box::pin(self.membership.resign()).await,
            Call::Metrics => Box::pin(self.status.metrics()).await,
            Call::LogLevel(wanted) => log_level(wanted.as_deref()),
            Call::WebUi(call) => Box::pin(web_ui::find(&call)).await.map(Reply::WebUi),
            Call::Admin(call) => Box::pin(self.admin.admin(*call)).await,
            Call::Immediate(reply) | Call::Alive(reply) => Ok(reply),
        }
    }

    async fn scrape(&self, call: ScrapeCall) -> Result<Reply, ApiError> {
        let body =
            self.core.call_first_core(|reply| ScrapeMessage::Call(call, reply).into()).await??;
        Ok(Reply::Admin { status: 200, content_type: "application/json", body })
    }

    async fn ruler(&self, call: RulerCall) -> Result<Reply, ApiError> {
        // Report a failed reload of the scrape jobs only at the end, so that the rules are reloaded
        // anyway.
        let mut jobs = Ok(false);
        if matches!(call.action, RulerAction::Reload) {
            jobs = self.core.call_first_core(|reply| ScrapeMessage::Reload(reply).into()).await?;
        }

        let message = |reply| NodeMessage::Ruler(Box::new(RulerMessage::Call(call, reply)));
        let RulerReply { status, content_type, mut body } =
            self.core.call_first_core(message).await??;
        if jobs.map_err(ApiError::internal)? {
            body.insert_str(0, "The scrape jobs are reloaded. ");
        }
        Ok(Reply::Admin { status, content_type, body: body.into_bytes() })
    }

    /// The cluster's id and the digests of the settings that its nodes share; `None` on all cores
    /// but the first.
    pub fn shared_settings(&self) -> Option<(String, BTreeMap<String, u32>)> {
        let others = self.membership.others().filter(|_| self.core.port.core() == CoreId::FIRST)?;
        let rules = self.relabeling.describe_rules();
        Some((others.view.id.to_string(), self.core.shared.settings.config.shared_digests(rules)))
    }

    /// Where this core records configuration mistakes for the status.
    pub fn noted_problems(&self) -> &Rc<Problems> {
        &self.core.problems
    }

    /// Rejects a readiness probe if the node is stopping, or cannot serve what the probe asks
    /// about: `reads`, `writes` or both.
    fn admit_ready(&self, reads: bool, writes: bool) -> Result<(), ApiError> {
        if self.lifecycle.is_stopping() {
            return Err(reject(m3_coordinator::CoordinatorError::Stopping));
        }
        self.membership.check_ready(reads, writes)
    }

    fn readiness(&self, reads: bool, writes: bool) -> Readiness {
        let catalog = self.core.coordinator.catalog();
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
}

fn not_ready(why: impl ToString) -> ApiError {
    ApiError::unavailable(why.to_string(), UNREADY_RETRY_S)
}

/// Whether a call is a liveness or readiness check, which fails while a core is stuck.
const fn is_probe(call: &Call) -> bool {
    matches!(
        call,
        Call::Health
            | Call::Alive(_)
            | Call::Ready { .. }
            | Call::ReadyText
            | Call::Bootstrapped { .. }
    )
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
        Some(_) => Err(ApiError::covers_all_series()),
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
