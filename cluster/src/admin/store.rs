//! Loads and updates the admin documents in the KV store.

use serde_json::Value;

use super::{AdminError, AdminReply, AdminRequest};
use crate::Error;
use crate::documents::{Scope, Service, parse, unreadable};
use crate::kv::{Kv, Versioned};
use crate::limits::{CAS_ATTEMPTS_MAX, SCOPE_NAME_BYTES_MAX};
use crate::namespace::Registry;
use crate::placement::Placement;

/// The scope that the request's headers name. The node's `own` environment may have a slash, as
/// those of m3db-operator do.
pub(super) fn scope_of(request: &AdminRequest, own: &Scope) -> Result<Scope, AdminError> {
    let headers = [
        ("Cluster-Environment-Name", &request.environment),
        ("Cluster-Zone-Name", &request.zone),
        ("Topic-Name", &request.topic),
    ];

    let is_own = request.environment == own.environment;
    for (header, name) in headers.into_iter().skip(usize::from(is_own)) {
        // A slash in a name would reach into another scope's keys.
        let is_plain = !name.is_empty()
            && name.len() <= SCOPE_NAME_BYTES_MAX
            && !name.contains('/')
            && !name.chars().any(char::is_control);
        if !is_plain {
            return Err(AdminError::bad_request(format!(
                "{header} is {name:?}, expected 1 to {SCOPE_NAME_BYTES_MAX} bytes without \
                 slashes and control characters"
            )));
        }
    }

    Ok(Scope { environment: request.environment.clone(), zone: request.zone.clone() })
}

/// Changes a scope's registry and returns the result. A change without effect is not written.
pub(super) async fn change_registry(
    kv: &dyn Kv,
    scope: &Scope,
    mut change: impl FnMut(&mut Registry) -> Result<(), AdminError>,
) -> Result<Registry, AdminError> {
    let key = scope.namespaces_key();
    let mut attempt = 0;

    loop {
        let (before, version) = Registry::load_versioned(kv, scope).await?;
        let mut registry = before.clone();
        change(&mut registry)?;
        if registry == before {
            return Ok(registry);
        }

        let document = registry.to_json().to_string().into_bytes();
        match kv.compare_and_set(&key, version, document).await {
            Ok(_) => return Ok(registry),
            Err(Error::Conflict { .. }) if attempt < CAS_ATTEMPTS_MAX => attempt += 1,
            Err(error) => return Err(error.into()),
        }
    }
}

/// A service's placement and its version.
pub(super) async fn load_placement(
    kv: &dyn Kv,
    scope: &Scope,
    service: Service,
) -> Result<Option<(Placement, u64)>, Error> {
    let key = scope.placement_key(service);
    match kv.get(&key).await? {
        Some(stored) => Ok(Some((read_placement(&key, &stored)?, stored.version))),
        None => Ok(None),
    }
}

pub fn read_placement(key: &str, stored: &Versioned) -> Result<Placement, Error> {
    if let Some(placement) = Placement::from_stored(&stored.value) {
        return Ok(placement);
    }
    Placement::from_json(&parse(key, stored)?).map_err(|error| unreadable(key, &error))
}

/// Writes a placement if its version is `version` (0: if there is none). Returns the new version.
pub(super) async fn store_placement(
    kv: &dyn Kv,
    scope: &Scope,
    service: Service,
    version: u64,
    placement: &Placement,
) -> Result<u64, Error> {
    let document = placement.to_document().into_bytes();
    kv.compare_and_set(&scope.placement_key(service), version, document).await
}

/// The response of the placement endpoints.
pub(super) fn placement_reply(placement: &Placement, version: u64) -> AdminReply {
    document_reply(&placement.to_document(), version)
}

/// The same from the canonical document of a placement.
pub(super) fn document_reply(document: &str, version: u64) -> AdminReply {
    let body = format!("{{\"placement\":{document},\"version\":{version}}}\n");
    AdminReply { body, ..AdminReply::json(&Value::Null) }
}

/// The error when every attempt to write a placement has lost against another change.
pub(super) fn keeps_changing() -> AdminError {
    AdminError::conflict("the placement keeps changing: try again")
}
