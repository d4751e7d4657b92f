//! Authorization of a request by its headers alone, before its body is read.

use super::exposure::own_permissions;
use super::lookup;
use super::table::{Kind, about};
use super::{Api, Listener, write_format};
use crate::api::{ApiError, ErrorKind};
use crate::message::{Method, Request, Response};
use crate::reply::ReplyFormat;
use m3_metric::{Permission, User};

/// The access rule of an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Admission {
    /// The required permission; `None` means that no authentication is needed.
    pub(super) permission: Option<Permission>,
    pub(super) kind: Kind,
}

impl Admission {
    /// The access rule for `request`. Any authenticated user may get a 404.
    #[must_use]
    pub fn wanted(listener: Listener, request: &Request) -> Option<Self> {
        let found = lookup::find(listener, &request.path, request.method);
        found.ok().map(|(kind, target)| Self { permission: target.permission, kind })
    }

    /// Whether the endpoint needs no authentication.
    #[must_use]
    pub const fn is_open(self) -> bool {
        self.permission.is_none()
    }

    /// Whether it is an open health or readiness check, which no rate limit applies to.
    #[must_use]
    pub fn is_probe(self) -> bool {
        self.permission.is_none() && about(self.kind).is_probe
    }

    /// Turns InfluxDB 1's parameters `u` and `p` into the header `Authorization`, unless there is
    /// one. Other endpoints ignore them, since proxies log URLs.
    pub fn adopt_url_credentials(self, request: &mut Request) {
        let is_influx = matches!(self.kind, Kind::InfluxWrite | Kind::InfluxQuery);
        if !is_influx || request.headers.get("authorization").is_some() {
            return;
        }

        let credentials = match (request.query.filled("u"), request.query.filled("p")) {
            (Some(name), Some(secret)) => format!("Token {name}:{secret}"),
            (None, Some(token)) => format!("Bearer {token}"),
            (_, None) => return,
        };
        request.headers.push("authorization", credentials.as_bytes());
    }

    /// Rejects a user with a tenant restriction if the response would reveal other tenants' data.
    pub(super) fn check_tenant(self, user: &User) -> Result<(), ApiError> {
        if user.is_tenant_restricted() && !about(self.kind).allows_tenants {
            let name =
                if user.tenant.is_operator() { "a request with X-Scope-OrgID" } else { &user.name };
            return Err(forbidden(format!(
                "this endpoint covers the data of all tenants, and {name} is restricted to one"
            )));
        }

        Ok(())
    }

    /// Whether a request with this method may change something. Any page can make a browser send a
    /// GET that does not say where it is from, so only InfluxDB's `CREATE DATABASE` has an effect.
    pub(super) fn may_change(self, method: Method) -> bool {
        let is_safe = matches!(method, Method::Get | Method::Head);
        matches!(self.permission, Some(Permission::Write | Permission::Rules | Permission::Admin))
            && (!is_safe || self.kind == Kind::InfluxQuery)
    }
}

/// Whether the request has basic credentials.
pub(super) fn has_password(request: &Request) -> bool {
    let scheme = request.headers.get("authorization").and_then(|proof| proof.get(..5));
    scheme.is_some_and(|scheme| scheme.eq_ignore_ascii_case("basic"))
}

fn forbidden(words: String) -> ApiError {
    ApiError::new(ErrorKind::Forbidden, words)
}

impl Api {
    /// Authorizes a request, once its user is known.
    ///
    /// # Errors
    /// The client lacks the permission, or the response would reveal data of other tenants.
    pub fn authorize(&self, listener: Listener, request: &Request) -> Result<(), ApiError> {
        let Some(wanted) = Admission::wanted(listener, request) else { return Ok(()) };
        let Some(permission) = wanted.permission else { return Ok(()) };
        let Some(permissions) = own_permissions(request) else {
            return self.settings.exposure.check(permission, wanted.kind, request);
        };

        // A local client has all permissions.
        let Some(user) = &request.user else { return Ok(()) };
        if !permissions.have(permission) {
            return Err(forbidden(format!(
                "this needs the permission \"{permission}\", and {} has: {permissions}. An \
                 administrator can change that in the file of --web.config.file",
                user.name
            )));
        }
        wanted.check_tenant(user)
    }

    /// The response to a request that is rejected before its body is read, in its route's format.
    #[must_use]
    pub fn reject(listener: Listener, request: &Request, error: ApiError) -> Response {
        let format = write_format(request).unwrap_or_else(|| {
            match lookup::find(listener, &request.path, request.method) {
                Ok((kind, target)) => {
                    ReplyFormat::new(target.template, about(kind).family, request)
                }
                Err(_) => ReplyFormat::plain(request),
            }
        });
        format.render(Err(error))
    }
}
