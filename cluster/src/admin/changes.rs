//! Logs what an admin request has changed: namespaces and their options, rules, or a setting.

use serde_json::Value;

use super::{AdminReply, AdminRequest, AdminRoute};
use crate::documents::Scope;
use crate::jsonpb;
use crate::kv::Kv;
use crate::namespace::{NamespaceMetadata, Registry};

/// The namespaces that the node serves, if `route` may change them.
pub(super) async fn namespaces(
    kv: &dyn Kv,
    scope: &Scope,
    route: AdminRoute,
) -> Vec<NamespaceMetadata> {
    let may_change = matches!(
        route,
        AdminRoute::DatabaseCreate
            | AdminRoute::NamespaceAdd
            | AdminRoute::NamespaceUpdate
            | AdminRoute::NamespaceDelete
            | AdminRoute::NamespaceReady
            | AdminRoute::SchemaDelete
    );
    // The request itself reports a store that cannot be read.
    if may_change { Registry::load_in(kv, scope).await.unwrap_or_default() } else { Vec::new() }
}

/// Logs what `request` has changed. `before` is the result of [`namespaces`] from before it.
pub(super) async fn log(
    kv: &dyn Kv,
    scope: &Scope,
    request: &AdminRequest,
    reply: &AdminReply,
    before: &[NamespaceMetadata],
) {
    let text = |bytes: &[u8], name: &str| {
        let document: Value = serde_json::from_slice(bytes).unwrap_or_default();
        document[name].as_str().unwrap_or_default().to_string()
    };
    let route = request.route;

    match route {
        AdminRoute::Rules(_) => {
            let named = || text(&request.body, "id");
            let namespace = request.id.clone().unwrap_or_else(named);
            let id = || request.rule.clone().unwrap_or_default();
            let rule = Some(text(reply.body.as_bytes(), "name")).filter(|name| !name.is_empty());
            let rule = rule.unwrap_or_else(id);
            tracing::info!(namespace, rule, ?route, "the rules of a namespace have changed");
        }
        AdminRoute::KvStore => {
            let key = text(&request.body, "key");
            tracing::info!(key, "a setting has changed");
        }
        _ => {
            for (namespace, change) in changes(before, &namespaces(kv, scope, route).await) {
                tracing::info!(namespace, change, "a namespace has changed");
            }
        }
    }
}

/// Describes the change of each namespace that differs.
fn changes(before: &[NamespaceMetadata], now: &[NamespaceMetadata]) -> Vec<(String, String)> {
    let find =
        |all: &[NamespaceMetadata], name: &str| all.iter().find(|one| one.name == name).map(shown);
    let mut changes = Vec::new();

    for namespace in now {
        let options = shown(namespace);
        let change = match find(before, &namespace.name) {
            None => {
                let retention = &options["retentionOptions"]["retentionPeriodDuration"];
                format!("created, retention {}", retention.as_str().unwrap_or("unknown"))
            }
            Some(earlier) => {
                let mut found = Vec::new();
                differences("", &earlier, &options, &mut found);
                found.join(", ")
            }
        };

        if !change.is_empty() {
            changes.push((namespace.name.clone(), change));
        }
    }

    let gone = before.iter().filter(|one| find(now, &one.name).is_none());
    changes.extend(gone.map(|one| (one.name.clone(), "deleted".to_string())));
    changes
}

/// The options with durations that people can read.
fn shown(namespace: &NamespaceMetadata) -> Value {
    jsonpb::nanos_to_durations(&namespace.options.to_canonical())
}

/// Adds `key: before -> now` for every value that differs.
fn differences(key: &str, before: &Value, now: &Value, found: &mut Vec<String>) {
    match (before, now) {
        (Value::Object(earlier), Value::Object(later)) => {
            let added = later.keys().filter(|name| !earlier.contains_key(*name));
            for name in earlier.keys().chain(added) {
                let dot = if key.is_empty() { "" } else { "." };
                differences(&format!("{key}{dot}{name}"), &before[name], &now[name], found);
            }
        }
        _ if before == now => {}
        _ => found.push(format!("{key}: {} -> {}", plain(before), plain(now))),
    }
}

fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_string)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::memory::MemoryKv;
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    /// What a request changes.
    fn changed(kv: &MemoryKv, route: AdminRoute, id: Option<&str>, body: &str) -> Vec<String> {
        let work = async {
            let before = namespaces(kv, &Scope::default(), route).await;
            let request = AdminRequest {
                id: id.map(str::to_string),
                body: body.as_bytes().to_vec(),
                ..AdminRequest::new(route)
            };
            let reply = super::super::handle(kv, request, 0).await;
            assert_eq!(reply.status, 200, "{}", reply.body);
            changes(&before, &namespaces(kv, &Scope::default(), route).await)
        };

        let Poll::Ready(changes) = pin!(work).poll(&mut Context::from_waker(Waker::noop())) else {
            panic!("a store in memory responds at once")
        };

        changes.into_iter().map(|(name, change)| format!("{name}: {change}")).collect()
    }

    #[test]
    fn each_change_names_the_namespace_and_what_is_new() {
        let kv = MemoryKv::default();
        let create = r#"{"type":"local","namespaceName":"raw","retentionTime":"30d"}"#;
        assert_eq!(
            changed(&kv, AdminRoute::DatabaseCreate, None, create),
            ["raw: created, retention 720h0m0s"]
        );

        let longer =
            r#"{"name":"raw","options":{"retentionOptions":{"retentionPeriodDuration":"60d"}}}"#;
        assert_eq!(
            changed(&kv, AdminRoute::NamespaceUpdate, None, longer),
            ["raw: retentionOptions.retentionPeriodDuration: 720h0m0s -> 1440h0m0s"]
        );
        assert_eq!(changed(&kv, AdminRoute::NamespaceDelete, Some("raw"), ""), ["raw: deleted"]);
    }
}
