//! The limits of a first setup, which M3's clients and the jobs of deployments do without being
//! administrators. It may create the first placement, aggregator tier and namespace, and change
//! nothing that exists or has existed.

use super::store::load_placement;
use super::{AdminError, AdminRequest, AdminRoute, Call, Owners, Service};
use crate::documents::Scope;

/// Why a request is more than a first setup.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub enum NotFirstSetup {
    #[error("it is for another environment or zone")]
    OtherScope,
    #[error("it is forced")]
    Forced,
    #[error("a namespace was created before")]
    HasNamespace,
    #[error("a placement was deleted before")]
    HadPlacement,
    #[error("no instance responds as an aggregator of this cluster")]
    NoTier,
    #[error("it would replace the retention in the node's configuration")]
    HasRetention,
    #[error("there are samples older than ten minutes, or than the new retention")]
    HasHistory,
}

impl From<NotFirstSetup> for AdminError {
    fn from(why: NotFirstSetup) -> Self {
        let words = format!(
            "this needs the permission \"admin\". It is more than a first setup, since {why}. Send \
             the request on the node's machine, to localhost and not through a proxy, or as a user \
             with that permission, or start the node with --web.enable-admin-api"
        );
        Self::new(403, words)
    }
}

impl AdminRequest {
    /// The shortest retention of the namespaces that the request creates. `None` if it creates
    /// none, or is invalid.
    #[must_use]
    pub fn new_retention_ns(&self) -> Option<i64> {
        let created = match self.route {
            AdminRoute::DatabaseCreate => self.database().ok()?.namespaces,
            AdminRoute::NamespaceAdd => vec![self.namespace().ok()?],
            _ => return None,
        };
        created.iter().map(|namespace| namespace.options.retention.period_ns).min()
    }
}

/// Keeps a first setup to the node's `own` environment and zone.
pub(super) fn check_scope(call: Call<'_>, own: &Scope) -> Result<(), NotFirstSetup> {
    if call.request.is_first_setup && call.scope != own {
        return Err(NotFirstSetup::OtherScope);
    }
    Ok(())
}

/// Keeps a first setup from creating something by force, or for a cluster whose placement was
/// deleted: its nodes still have their samples.
pub(super) async fn check_new_cluster(call: Call<'_>) -> Result<(), AdminError> {
    if !call.request.is_first_setup {
        return Ok(());
    }
    if call.request.force {
        return Err(NotFirstSetup::Forced.into());
    }
    let had_placement = call.kv.get(&Owners::key(call.scope)).await?.is_some();
    if had_placement && load_placement(call.kv, call.scope, Service::M3db).await?.is_none() {
        return Err(NotFirstSetup::HadPlacement.into());
    }
    Ok(())
}
