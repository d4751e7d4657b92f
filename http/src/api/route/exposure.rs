//! What a client may do that has no permissions of its own: one without credentials, or a user who
//! is only in `basic_auth_users` (decision 0089).
//!
//! Invariant: administration is never implied. It needs a local client or a flag, except for a
//! node's first setup, which destroys nothing.

use super::table::{Kind, RulerEndpoint};
use crate::api::{AdminRoute, ApiError, ErrorKind, Service};
use crate::message::{Method, Request};
use m3_metric::{Permission, Permissions};

const ADMIN_FLAG: &str = "--web.enable-admin-api";

/// The endpoints that the node's flags open to clients without permissions of their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Exposure {
    pub has_admin_api: bool,
    pub has_lifecycle: bool,
    /// Covers all protocols but OTLP.
    pub has_write_receiver: bool,
    pub has_otlp_receiver: bool,
    /// Whether the node has Prometheus' command line, where a flag opens only what it opens there.
    pub is_like_prometheus: bool,
}

impl Default for Exposure {
    fn default() -> Self {
        Self {
            has_admin_api: false,
            has_lifecycle: false,
            has_write_receiver: true,
            has_otlp_receiver: true,
            is_like_prometheus: false,
        }
    }
}

impl Exposure {
    /// What a Prometheus opens without flags.
    pub const OF_PROMETHEUS: Self = Self {
        has_admin_api: false,
        has_lifecycle: false,
        has_write_receiver: false,
        has_otlp_receiver: false,
        is_like_prometheus: true,
    };

    /// The permissions that the flags give in full. They may open single endpoints besides.
    #[must_use]
    pub const fn implied(self) -> Permissions {
        let admin = self.has_admin_api && !self.is_like_prometheus;
        Permissions { read: true, write: self.has_write_receiver, rules: admin, admin }
    }

    /// The permissions of the client of `request`.
    pub(super) fn permissions_of(self, request: &Request) -> Permissions {
        own_permissions(request).unwrap_or(self.implied())
    }

    /// Authorizes a request of a client that has no permissions of its own.
    pub(super) fn check(
        self,
        permission: Permission,
        kind: Kind,
        request: &Request,
    ) -> Result<(), ApiError> {
        let (is_open, flag) = match (permission, kind) {
            (Permission::Read, _) => return Ok(()),
            (_, Kind::OtlpWrite) => (self.has_otlp_receiver, "--web.enable-otlp-receiver"),
            (Permission::Write, _) => {
                (self.has_write_receiver, "--web.enable-remote-write-receiver")
            }
            (_, Kind::DeleteSeries | Kind::CleanTombstones | Kind::Snapshot) => {
                (self.has_admin_api, ADMIN_FLAG)
            }
            (_, Kind::Ruler(RulerEndpoint::Reload))
                if self.has_lifecycle || self.is_like_prometheus =>
            {
                (self.has_lifecycle, "--web.enable-lifecycle")
            }
            _ if self.is_like_prometheus => {
                (false, "--web.enable-admin-api and -f in place of --config.file")
            }
            (_, Kind::Admin(route)) if is_first_setup(route, request.method) => {
                (self.has_admin_api || self.has_write_receiver, ADMIN_FLAG)
            }
            _ => (self.has_admin_api, ADMIN_FLAG),
        };
        if is_open {
            return Ok(());
        }

        let remedy = match &request.user {
            Some(user) => format!(
                "and {} is only in basic_auth_users. List that user in the section users with the \
                 permission",
                user.name
            ),
            None => "which a remote client does not have. Send the request on the node's machine, \
                     to localhost and not through a proxy, or as a user with that permission"
                .to_owned(),
        };
        let words = format!(
            "this needs the permission \"{permission}\", {remedy}, or start the node with {flag}"
        );
        Err(ApiError::new(ErrorKind::Forbidden, words))
    }
}

/// The permissions that a client has by its entry in `users`, or by being local. A password alone
/// gives none, even locally: it may be that of a Grafana on the node's machine.
pub(super) fn own_permissions(request: &Request) -> Option<Permissions> {
    match &request.user {
        Some(user) => user.permissions,
        None => request.is_local.then_some(Permissions::ALL),
    }
}

/// Whether a request belongs to M3's first setup. Its handler checks that it creates no more than
/// the first placement or namespace.
pub(super) const fn is_first_setup(route: AdminRoute, method: Method) -> bool {
    matches!(
        (route, method),
        (AdminRoute::Placement(_) | AdminRoute::Namespace, Method::Get | Method::Head)
            | (AdminRoute::Namespace, Method::Post)
            | (AdminRoute::DatabaseCreate | AdminRoute::NamespaceReady, _)
            | (AdminRoute::PlacementInit(Service::M3db | Service::M3aggregator), _)
    )
}
