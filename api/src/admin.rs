//! Admin calls, which are forwarded to core 0 because it owns the KV store.

use super::error::reject;
use super::{Context, Membership};
use m3_cluster::Scope;
use m3_cluster::admin::{
    AdminReply, AdminRequest, AdminRoute as Route, RuleKind as ClusterKind, RulesRoute as Rules,
    Service as ClusterService,
};
use m3_http::api::{
    AdminCall, AdminRoute, ApiError, ErrorKind, Reply, RuleKind, RulesRoute, Service,
};
use m3_http::message::Method;
use m3_state::message::NodeMessage;
use std::rc::Rc;

/// Memory that parsing takes for each value of a JSON document: the value itself, in a list that
/// doubles, and two converted copies.
const VALUE_BYTES: usize = 400;

/// An upper bound on the memory needed to parse `document`.
fn parse_bytes_max(document: &[u8]) -> u64 {
    let separators = document.iter().filter(|byte| matches!(byte, b',' | b'[' | b'{')).count();
    (4 * document.len() + VALUE_BYTES * separators) as u64
}

/// Handles the calls that change the node or its data, and their dry runs.
pub(crate) struct AdminHandler {
    pub core: Rc<Context>,
    pub membership: Rc<Membership>,
}

impl AdminHandler {
    pub(super) async fn admin(&self, call: AdminCall) -> Result<Reply, ApiError> {
        let admitted = self.core.shared.storage.memory.admit_document(parse_bytes_max(&call.body));
        let _reservation = admitted.map_err(|no_memory| reject(no_memory.into()))?;
        match call.route {
            AdminRoute::RulesExplain => return self.explain_rules(&call),
            AdminRoute::RulesDryRun => return self.try_rule(&call).await,
            _ => {}
        }

        let request = request_of(call, self.core.shared.settings.config.discovery.scope())?;
        if request.is_first_setup {
            Box::pin(self.check_first_setup(&request)).await?;
        }

        let reply = self.core.call_first_core(|back| NodeMessage::Admin(request, back)).await?;
        let AdminReply { status, content_type, body, error, .. } = reply;
        let body = body.into_bytes();
        Ok(match error {
            Some(code) => Reply::AdminError { status, code, body },
            None => Reply::Admin { status, content_type, body },
        })
    }
}

/// Converts a call into an admin request. Environment and zone default to the node's own.
fn request_of(call: AdminCall, own: Scope) -> Result<AdminRequest, ApiError> {
    let route = route_of(call.route, call.method).ok_or_else(|| {
        ApiError::new(ErrorKind::Method, "this endpoint does not take this method")
    })?;
    let ignores_dry_run = matches!(
        call.route,
        AdminRoute::DatabaseCreate | AdminRoute::Namespace | AdminRoute::NamespaceNamed
    );
    if call.dry_run && ignores_dry_run && call.method != Method::Get {
        return Err(ApiError::no_dry_run());
    }
    let params = call.params.iter().map(|(n, v)| (n.to_owned(), v.to_owned())).collect();

    Ok(AdminRequest {
        id: call.id,
        rule: call.rule,
        params,
        environment: call.environment.unwrap_or(own.environment),
        zone: call.zone.unwrap_or(own.zone),
        topic: call.topic,
        dry_run: call.dry_run,
        force: call.force,
        is_first_setup: call.is_first_setup,
        body: call.body,
        ..AdminRequest::new(route)
    })
}

fn route_of(route: AdminRoute, method: Method) -> Option<Route> {
    Some(match (route, method) {
        (AdminRoute::DatabaseCreate, _) => Route::DatabaseCreate,
        (AdminRoute::Namespace, Method::Get | Method::Head) => Route::NamespaceGet,
        (AdminRoute::Namespace, Method::Post) => Route::NamespaceAdd,
        (AdminRoute::Namespace, Method::Put) => Route::NamespaceUpdate,
        (AdminRoute::NamespaceReady, _) => Route::NamespaceReady,
        (AdminRoute::NamespaceNamed, _) => Route::NamespaceDelete,
        (AdminRoute::Schema, Method::Delete) => Route::SchemaDelete,
        (AdminRoute::Schema, _) => Route::SchemaAdd,
        (AdminRoute::Placement(s), Method::Get | Method::Head) => Route::PlacementGet(service(s)),
        (AdminRoute::Placement(s), Method::Post) => Route::PlacementAdd(service(s)),
        (AdminRoute::Placement(s), Method::Delete) => Route::PlacementDeleteAll(service(s)),
        (AdminRoute::PlacementInit(s), _) => Route::PlacementInit(service(s)),
        (AdminRoute::PlacementRemove(s), _) => Route::PlacementRemove(service(s)),
        (AdminRoute::PlacementReplace(s), _) => Route::PlacementReplace(service(s)),
        (AdminRoute::PlacementReplication(s), _) => Route::PlacementReplication(service(s)),
        (AdminRoute::PlacementCancel(s), _) => Route::PlacementCancel(service(s)),
        (AdminRoute::PlacementUpdate(s), _) => Route::PlacementUpdate(service(s)),
        (AdminRoute::PlacementSet(s), _) => Route::PlacementSet(service(s)),
        (AdminRoute::PlacementInstance(s), _) => Route::PlacementDeleteOne(service(s)),
        (AdminRoute::Topic, Method::Get | Method::Head) => Route::TopicGet,
        (AdminRoute::Topic, Method::Post) => Route::TopicAdd,
        (AdminRoute::Topic, Method::Put) => Route::TopicUpdate,
        (AdminRoute::Topic, Method::Delete) => Route::TopicDelete,
        (AdminRoute::TopicInit, _) => Route::TopicInit,
        (AdminRoute::KvStore, _) => Route::KvStore,
        (AdminRoute::InfluxCreate, _) => Route::InfluxCreate,
        (AdminRoute::InfluxShow, _) => Route::InfluxShow,
        (AdminRoute::Rules(route), method) => Route::Rules(rules_route(route, method)?),
        (AdminRoute::Namespace | AdminRoute::Placement(_) | AdminRoute::Topic, _)
        | (AdminRoute::RulesExplain | AdminRoute::RulesDryRun, _) => return None,
    })
}

fn rules_route(route: RulesRoute, method: Method) -> Option<Rules> {
    let of = |kind| match kind {
        RuleKind::Mapping => ClusterKind::Mapping,
        RuleKind::Rollup => ClusterKind::Rollup,
    };
    Some(match (route, method) {
        (RulesRoute::Namespaces, Method::Get | Method::Head) => Rules::Namespaces,
        (RulesRoute::Namespaces, _) => Rules::NamespaceAdd,
        (RulesRoute::Namespace, Method::Get | Method::Head) => Rules::RuleSet,
        (RulesRoute::Namespace, _) => Rules::NamespaceDelete,
        (RulesRoute::Validate, _) => Rules::Validate,
        (RulesRoute::Update, _) => Rules::Update,
        (RulesRoute::Rules(kind), _) => Rules::Add(of(kind)),
        (RulesRoute::Rule(kind), Method::Get | Method::Head) => Rules::Get(of(kind)),
        (RulesRoute::Rule(kind), Method::Put) => Rules::Change(of(kind)),
        (RulesRoute::Rule(kind), Method::Delete) => Rules::Delete(of(kind)),
        (RulesRoute::History(kind), _) => Rules::History(of(kind)),
        (RulesRoute::Rule(_), _) => return None,
    })
}

const fn service(service: Service) -> ClusterService {
    match service {
        Service::M3db => ClusterService::M3db,
        Service::M3aggregator => ClusterService::M3aggregator,
        Service::M3coordinator => ClusterService::M3coordinator,
    }
}
