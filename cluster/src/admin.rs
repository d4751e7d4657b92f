//! The admin endpoints: M3's documents and error texts on top of the KV store.
//!
//! A request names a document. The document is loaded, changed by the pure rules of
//! [`crate::namespace`], [`crate::placement`] and [`crate::topic`], and written back by
//! compare-and-set. If another change came first, the change is repeated on the newer document.
//!
//! Invariants: a rejected request changes nothing. A change gets a 2xx response only once it is
//! durable. Each environment and zone has its own keys.

mod candidates;
mod changes;
mod clustered;
mod databases;
mod first_setup;
mod namespaces;
mod operations;
mod owners;
mod placements;
mod restored;
mod rules;
mod store;
mod tier;
mod topics;

pub use candidates::{NodeReport, Probe, Probed, UnfinishedWindows};
pub use databases::KEY as INFLUX_DATABASES_KEY;
pub use first_setup::NotFirstSetup;
pub use owners::Owners;
pub use restored::restore_registry;
pub use rules::{RuleKind, RulesRoute};
pub use store::read_placement;
pub use tier::{SWITCH_AFTER_DEFAULT, TierSwitch};

use m3_io::boxed;
use m3_metric::ErrorCode;
use std::cell::OnceCell;
use std::rc::Rc;

use serde_json::{Map, Value, json};

use crate::AdminError;
use crate::documents::Scope;
pub use crate::documents::Service;
use crate::jsonpb::{self, BadDocument, MessageSchema};
use crate::kv::Kv;
use crate::namespace::BadNamespace;
use crate::placement::{BadChange, BadPlacement, LOCAL_ID};
use m3_metric::limits::ADMIN_BODY_BYTES_MAX;

/// JSON, the content type of most responses.
pub const JSON: &str = "application/json";
/// The content type that M3 gives to the JSON of its deletes.
pub const TEXT: &str = "text/plain; charset=utf-8";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum AdminRoute {
    /// `POST /api/v1/database/create`.
    DatabaseCreate,
    /// `GET .../namespace`; `debug=true` shows durations.
    NamespaceGet,
    /// `POST .../namespace`.
    NamespaceAdd,
    /// `PUT .../namespace`.
    NamespaceUpdate,
    /// `DELETE .../namespace/{id}`.
    NamespaceDelete,
    /// `POST .../namespace/ready`.
    NamespaceReady,
    /// `POST .../schema`.
    SchemaAdd,
    /// `DELETE .../schema`.
    SchemaDelete,
    /// `GET .../placement`; `version=N` shows an earlier one.
    PlacementGet(Service),
    /// `POST .../placement/init`.
    PlacementInit(Service),
    /// `POST .../placement`.
    PlacementAdd(Service),
    /// `POST .../placement/set`.
    PlacementSet(Service),
    /// `POST .../placement/remove`.
    PlacementRemove(Service),
    /// `POST .../placement/replace`.
    PlacementReplace(Service),
    /// `POST .../placement/replication`.
    PlacementReplication(Service),
    /// `POST .../placement/cancel`.
    PlacementCancel(Service),
    /// `POST .../placement/update`.
    PlacementUpdate(Service),
    /// `DELETE .../placement`.
    PlacementDeleteAll(Service),
    /// `DELETE .../placement/{id}`.
    PlacementDeleteOne(Service),
    /// `GET /api/v1/topic`.
    TopicGet,
    /// `POST /api/v1/topic/init`.
    TopicInit,
    /// `POST /api/v1/topic`.
    TopicAdd,
    /// `PUT /api/v1/topic`.
    TopicUpdate,
    /// `DELETE /api/v1/topic`.
    TopicDelete,
    /// `POST /api/v1/kvstore`.
    KvStore,
    /// `CREATE DATABASE` of InfluxDB's clients; the id is its name.
    InfluxCreate,
    /// `SHOW DATABASES`.
    InfluxShow,
    /// Everything below `/r2/v1/namespaces`.
    Rules(RulesRoute),
}

#[derive(Clone, Debug)]
pub struct AdminRequest {
    pub route: AdminRoute,
    /// The variable part of the path, where the endpoint has one.
    pub id: Option<String>,
    /// The id of a rule in the path, where the endpoint has one.
    pub rule: Option<String>,
    /// Parameters of the URL, decoded.
    pub params: Vec<(String, String)>,
    /// `Cluster-Environment-Name`.
    pub environment: String,
    /// `Cluster-Zone-Name`.
    pub zone: String,
    /// `Topic-Name`.
    pub topic: String,
    /// `Dry-Run: true`: respond as usual, but change no placement.
    pub dry_run: bool,
    /// `Force: true`.
    pub force: bool,
    /// Whether the client is no administrator, and may only create what never existed.
    pub is_first_setup: bool,
    /// The body, decompressed.
    pub body: Vec<u8>,
}

impl AdminRequest {
    /// A request without id, parameters or body, and with M3's defaults for the headers.
    #[must_use]
    pub fn new(route: AdminRoute) -> Self {
        let scope = Scope::default();
        Self {
            route,
            id: None,
            rule: None,
            params: Vec::new(),
            environment: scope.environment,
            zone: scope.zone,
            topic: crate::topic::TOPIC_DEFAULT.to_string(),
            dry_run: false,
            force: false,
            is_first_setup: false,
            body: Vec::new(),
        }
    }

    fn param(&self, name: &str) -> Option<&str> {
        self.params.iter().find(|(given, _)| given == name).map(|(_, value)| value.as_str())
    }

    fn is_set(&self, param: &str) -> bool {
        self.param(param) == Some("true")
    }

    fn id(&self) -> Result<&str, AdminError> {
        self.id
            .as_deref()
            .filter(|id| !id.is_empty())
            .ok_or_else(|| AdminError::bad_request("the path must end with an id"))
    }

    /// The body as a canonical `message`.
    fn read(&self, message: &MessageSchema) -> Result<Map<String, Value>, AdminError> {
        let document = jsonpb::parse(&self.body)?;
        Ok(jsonpb::read(&document, message)?)
    }

    /// The body as a canonical `message`, with durations converted to nanoseconds.
    fn read_durations(&self, message: &MessageSchema) -> Result<Map<String, Value>, AdminError> {
        let document = jsonpb::durations_to_nanos(jsonpb::parse(&self.body)?)?;
        Ok(jsonpb::read(&document, message)?)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdminReply {
    /// The HTTP status.
    pub status: u16,
    /// The content type; empty where there is no body.
    pub content_type: &'static str,
    /// JSON and a newline, or nothing.
    pub body: String,
    /// Whether the default environment's namespaces, rules or limits have changed: the node then
    /// loads [`crate::Registry`], [`crate::rules::CurrentRules`] and [`crate::QueryLimits`] again
    /// and applies them.
    pub changed: bool,
    /// Why the request was rejected, if it was.
    pub error: Option<ErrorCode>,
}

impl AdminReply {
    fn json(document: &Value) -> Self {
        Self {
            status: 200,
            content_type: JSON,
            body: format!("{document}\n"),
            changed: false,
            error: None,
        }
    }

    /// The response to a request that failed with an internal error.
    #[must_use]
    pub fn failed(message: &str) -> Self {
        let document = json!({ "status": "error", "error": message });
        Self { status: 500, ..Self::json(&document) }
    }

    fn deleted() -> Self {
        Self { content_type: TEXT, ..Self::json(&json!({ "deleted": true })) }
    }

    fn empty() -> Self {
        Self { status: 200, content_type: "", body: String::new(), changed: false, error: None }
    }

    /// Appends a field to a body that is a JSON object with other fields, without parsing it.
    fn with_field(self, name: &str, value: &Value) -> Self {
        let fields = self.body.strip_suffix("}\n").expect("the body is an object");
        Self { body: format!("{fields},\"{name}\":{value}}}\n"), ..self }
    }

    fn changed(self, changed: bool) -> Self {
        Self { changed, ..self }
    }
}

type AdminResult = Result<AdminReply, AdminError>;

/// A request with the store and the scope that it applies to.
#[derive(Clone, Copy)]
struct Call<'a> {
    kv: &'a dyn Kv,
    request: &'a AdminRequest,
    scope: &'a Scope,
    /// The time of the request in Unix nanoseconds.
    now_ns: i64,
}

impl From<BadDocument> for AdminError {
    fn from(error: BadDocument) -> Self {
        Self::bad_request(error)
    }
}

impl From<BadPlacement> for AdminError {
    fn from(error: BadPlacement) -> Self {
        Self::bad_request(error)
    }
}

impl From<BadChange> for AdminError {
    fn from(error: BadChange) -> Self {
        Self::new(if matches!(error, BadChange::NotFound(_)) { 404 } else { 400 }, error)
    }
}

impl From<BadNamespace> for AdminError {
    fn from(error: BadNamespace) -> Self {
        let status = match error {
            BadNamespace::Exists => 409,
            BadNamespace::Missing => 404,
            _ => 400,
        };
        Self::new(status, error)
    }
}

/// What the admin endpoints need to know about the node.
#[derive(Clone)]
pub struct Admin {
    /// The node's name in placements. Its shards become available as soon as they are assigned.
    pub host_id: String,
    /// The port that a local placement shows.
    pub port: u16,
    /// The environment and zone that the node serves.
    pub scope: Scope,
    /// Whether the store is a cluster's. Then every node marks its own shards, and operations that
    /// do not work across nodes are rejected.
    pub is_cluster: bool,
    /// How the node reaches instances; set once it has joined its cluster.
    pub probe: OnceCell<Rc<dyn Probe>>,
}

impl Default for Admin {
    /// M3's default: `m3db_local` on 9000.
    fn default() -> Self {
        Self {
            host_id: LOCAL_ID.to_string(),
            port: 9000,
            scope: Scope::default(),
            is_cluster: false,
            probe: OnceCell::new(),
        }
    }
}

impl Admin {
    /// Handles `request`; `now_ns` is the time in Unix nanoseconds.
    #[boxed]
    pub async fn handle(&self, kv: &dyn Kv, request: AdminRequest, now_ns: i64) -> AdminReply {
        let route = request.route;
        let before = changes::namespaces(kv, &self.scope, route).await;

        match self.respond(kv, &request, now_ns).await {
            Ok(reply) => {
                if reply.changed {
                    changes::log(kv, &self.scope, &request, &reply, &before).await;
                }
                reply
            }
            Err(error) => {
                tracing::debug!(?route, status = error.status, error = %error.message, "admin request rejected");
                let document = match route {
                    AdminRoute::Rules(_) => {
                        json!({ "code": error.status, "message": error.message })
                    }
                    _ => json!({ "status": "error", "error": error.message }),
                };
                AdminReply {
                    status: error.status,
                    error: Some(error.code),
                    ..AdminReply::json(&document)
                }
            }
        }
    }

    async fn respond(&self, kv: &dyn Kv, request: &AdminRequest, now_ns: i64) -> AdminResult {
        if request.body.len() > ADMIN_BODY_BYTES_MAX {
            let message = format!(
                "the body has {} bytes, the limit is {ADMIN_BODY_BYTES_MAX}",
                request.body.len()
            );
            return Err(AdminError::new(413, message));
        }

        let scope = store::scope_of(request, &self.scope)?;
        let call = Call { kv, request, scope: &scope, now_ns };
        first_setup::check_scope(call, &self.scope)?;
        let reply = self.route(call).await?;
        let is_news = reply.changed && scope == self.scope;
        Ok(reply.changed(is_news))
    }

    async fn route(&self, call: Call<'_>) -> AdminResult {
        match call.request.route {
            AdminRoute::DatabaseCreate => self.create_database(call).await,
            AdminRoute::NamespaceGet => namespaces::show(call).await,
            AdminRoute::NamespaceAdd => self.add_namespace(call).await,
            AdminRoute::NamespaceUpdate => self.update_namespace(call).await,
            AdminRoute::NamespaceDelete => namespaces::delete(call).await,
            AdminRoute::NamespaceReady => namespaces::ready(call).await,
            AdminRoute::SchemaAdd => namespaces::add_schema(),
            AdminRoute::SchemaDelete => namespaces::delete_schema(call).await,
            AdminRoute::PlacementGet(service) => placements::show(call, service).await,
            AdminRoute::PlacementInit(service) => self.init_placement(call, service).await,
            AdminRoute::PlacementSet(service) => self.set_placement(call, service).await,
            AdminRoute::PlacementAdd(service)
            | AdminRoute::PlacementRemove(service)
            | AdminRoute::PlacementReplace(service)
            | AdminRoute::PlacementReplication(service)
            | AdminRoute::PlacementCancel(service)
            | AdminRoute::PlacementUpdate(service)
            | AdminRoute::PlacementDeleteOne(service) => self.change_placement(call, service).await,
            AdminRoute::PlacementDeleteAll(service) => self.delete_placement(call, service).await,
            AdminRoute::TopicGet => topics::show(call).await,
            AdminRoute::TopicInit => topics::init(call).await,
            AdminRoute::TopicAdd => topics::add(call).await,
            AdminRoute::TopicUpdate => topics::update(call).await,
            AdminRoute::TopicDelete => topics::delete(call).await,
            AdminRoute::KvStore => self.write_setting(call).await,
            AdminRoute::InfluxCreate => databases::create(call.kv, call.request).await,
            AdminRoute::InfluxShow => databases::show(call.kv).await,
            AdminRoute::Rules(route) => rules::respond(call, route, call.now_ns).await,
        }
    }
}

/// Handles `request` as a node with M3's default name and port; see [`Admin::handle`].
#[boxed]
pub async fn handle(kv: &dyn Kv, request: AdminRequest, now_ns: i64) -> AdminReply {
    Admin::default().handle(kv, request, now_ns).await
}

#[cfg(test)]
mod tests;
