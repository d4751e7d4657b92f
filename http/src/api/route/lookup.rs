//! Finds the route of a request in the tables of paths.

use super::placements::{PLACEMENTS, SERVICES};
use super::table::{
    ADMIN, AGGREGATOR_TABLE, GET_POST, Kind, METRICS_TABLE, Methods, OTLP_TABLE, PROBES_TABLE,
    READ, TABLE, about,
};
use super::{Listener, graphite, rules};
use crate::api::{AdminRoute, ApiError, EngineName, ErrorKind, Service};
use crate::message::Method;
use m3_metric::{ErrorCode, Permission};

/// The route that a request matched.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Target<'a> {
    /// The route's path, with a name in braces for the variable part.
    pub(super) template: &'static str,
    /// The value of the path variable.
    pub(super) id: Option<&'a str>,
    /// The rule, where a path names a rule too.
    pub(super) rule: Option<&'a str>,
    /// The engine that a prefix pins.
    pub(super) engine: Option<EngineName>,
    /// The required permission.
    pub(super) permission: Option<Permission>,
}

/// Finds the route of `path` and checks the method.
///
/// # Errors
/// There is no such route, or it does not allow this method.
pub(super) fn find(
    listener: Listener,
    path: &str,
    method: Method,
) -> Result<(Kind, Target<'_>), ApiError> {
    let table = match listener {
        Listener::Api | Listener::Sites => TABLE,
        Listener::Metrics => METRICS_TABLE,
        Listener::Aggregator => AGGREGATOR_TABLE,
        Listener::Probes => PROBES_TABLE,
        Listener::Otlp => OTLP_TABLE,
    };

    let (engine, rest) = split_prefix(path);
    for entry in table.iter().filter(|entry| engine.is_none() || entry.prefixed) {
        let Some(id) = match_path(entry.path, rest) else { continue };
        if listener == Listener::Sites && !about(entry.kind).is_for_sites {
            break;
        }
        check_method(entry.methods, method, path)?;
        let permission = entry.kind.permission(entry.permission, method);
        return Ok((
            entry.kind,
            Target { template: entry.path, id, rule: None, engine, permission },
        ));
    }

    if listener == Listener::Api && engine.is_none() {
        if let Some((entry, target)) = graphite::find(path) {
            check_method(entry.access().0, method, path)?;
            return Ok((Kind::Graphite(entry.endpoint), target));
        }
        return match rules::find(path) {
            Some((entry, [id, rule])) => {
                check_method(entry.methods, method, path)?;
                let target =
                    Target { template: entry.path, id, rule, engine: None, permission: ADMIN };
                Ok((Kind::Admin(AdminRoute::Rules(entry.route)), target))
            }
            None => find_placement(path, method),
        };
    }

    if listener == Listener::Sites {
        return Err(ApiError::not_found(
            "no such endpoint on coordinator.rpc.listenAddress, which only serves reads: use the \
             port of the HTTP API",
        )
        .with_code(ErrorCode::NoEndpoint));
    }
    if listener == Listener::Otlp {
        let text = "otlp.grpcListenAddress only takes OTLP metrics: use the port of the HTTP API";
        return Err(ApiError::not_found(text).with_code(ErrorCode::NoEndpoint));
    }

    Err(no_route(path))
}

fn find_placement(path: &str, method: Method) -> Result<(Kind, Target<'_>), ApiError> {
    // M3's older releases had the placement of the database here.
    const OLD: &str = "/api/v1/placement";

    for (suffix, templates, methods, make) in PLACEMENTS {
        let of_service = SERVICES.into_iter().zip(templates).find_map(|(service, template)| {
            Some((service, *template, match_path(template, path)?))
        });
        let found = of_service.or_else(|| {
            let id = match_path(suffix, path.strip_prefix(OLD)?)?;
            Some((Service::M3db, templates[0], id))
        });
        if let Some((service, template, id)) = found {
            check_method(*methods, method, path)?;
            return Ok((
                Kind::Admin(make(service)),
                Target { template, id, rule: None, engine: None, permission: ADMIN },
            ));
        }
    }

    Err(no_route(path))
}

/// The 404 for an unknown path.
fn no_route(path: &str) -> ApiError {
    let shown: String = path.chars().take(200).collect();
    ApiError::new(
        ErrorKind::NotFound,
        format!("no such endpoint: {shown}; GET /routes lists all endpoints"),
    )
    .with_code(ErrorCode::NoEndpoint)
}

fn check_method(methods: Methods, method: Method, path: &str) -> Result<(), ApiError> {
    if methods.take(method) {
        return Ok(());
    }
    Err(ApiError {
        allow: Some(methods.0),
        ..ApiError::new(
            ErrorKind::Method,
            format!("method {} is not allowed for {path}: it takes {}", method.name(), methods.0),
        )
    })
}

fn split_prefix(path: &str) -> (Option<EngineName>, &str) {
    for (prefix, engine) in
        [("/prometheus", EngineName::Prometheus), ("/m3query", EngineName::M3Query)]
    {
        if let Some(rest) = path.strip_prefix(prefix).filter(|rest| rest.starts_with('/')) {
            return (Some(engine), rest);
        }
    }
    (None, path)
}

/// Matches `path` with `template`. The outer `None` means no match; the inner value is the part at
/// the braces. Two names in braces end a template, and their parts are returned together.
fn match_path<'a>(template: &str, path: &'a str) -> Option<Option<&'a str>> {
    let Some((before, rest)) = template.split_once('{') else {
        return (template == path).then_some(None);
    };
    let after = rest.split_once('}').map_or("", |(_, after)| after);
    if after.starts_with("/{") {
        let both = path.strip_prefix(before)?;
        let (_, second) = both.split_once('/')?;
        return (!second.is_empty() && !second.contains('/')).then_some(Some(both));
    }

    let id = path.strip_prefix(before)?.strip_suffix(after)?;
    // Only a label's name may contain a slash, because it stands between two fixed parts.
    let plausible = !id.is_empty() && (!after.is_empty() || !id.contains('/'));
    plausible.then_some(Some(id))
}

/// A route: path, methods, required permission and kind.
type Route = (&'static str, Methods, Option<Permission>, Kind);

pub(super) fn all() -> impl Iterator<Item = Route> {
    let pinned = [
        ("/prometheus/api/v1/query", GET_POST, READ, Kind::Query),
        ("/prometheus/api/v1/query_range", GET_POST, READ, Kind::QueryRange),
        ("/m3query/api/v1/query", GET_POST, READ, Kind::Query),
        ("/m3query/api/v1/query_range", GET_POST, READ, Kind::QueryRange),
    ];

    let rules = rules::TABLE.iter();
    let rules = rules.map(|entry| (entry.path, entry.methods, AdminRoute::Rules(entry.route)));
    let placements = PLACEMENTS.iter().flat_map(|(_, templates, methods, make)| {
        let routes = templates.iter().zip(SERVICES);
        routes.map(move |(template, service)| (*template, *methods, make(service)))
    });
    let admin = rules.chain(placements);
    let graphite = graphite::TABLE.iter().flat_map(|entry| {
        let (methods, permission) = entry.access();
        entry.paths.map(|path| (path, methods, permission, Kind::Graphite(entry.endpoint)))
    });

    TABLE
        .iter()
        .map(|entry| (entry.path, entry.methods, entry.permission, entry.kind))
        .chain(admin.map(|(path, methods, route)| (path, methods, ADMIN, Kind::Admin(route))))
        .chain(pinned)
        .chain(graphite)
}

/// All paths, for `/routes`.
#[must_use]
pub fn routes() -> Vec<&'static str> {
    all().map(|(path, ..)| path).collect()
}
