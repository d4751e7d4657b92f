//! Headers and parameters of admin routes.

use super::lookup::Target;
use crate::api::{AdminCall, AdminRoute};
use crate::message::Request;
use m3_metric::Caller;

/// Reads a request to an admin route, after its body was inflated. Takes parameters and body out of
/// it.
pub(super) fn admin(
    route: AdminRoute,
    target: &Target<'_>,
    caller: Caller,
    request: &mut Request,
) -> AdminCall {
    let id = target.id.map(str::to_owned);
    let rule = target.rule.map(str::to_owned);
    let text =
        |name: &str, default: &str| request.headers.filled(name).unwrap_or(default).to_owned();
    let truth = |value: Option<&str>| value.is_some_and(|v| v.eq_ignore_ascii_case("true"));
    let environment = request.headers.filled("cluster-environment-name").map(str::to_owned);
    let zone = request.headers.filled("cluster-zone-name").map(str::to_owned);
    let topic = text("topic-name", "aggregated_metrics");
    let dry_run = is_dry_run(request);
    let force = truth(request.headers.get("force")) || truth(request.query.get("force"));

    AdminCall {
        caller,
        route,
        method: request.method,
        id,
        rule,
        params: std::mem::take(&mut request.query),
        environment,
        zone,
        topic,
        dry_run,
        force,
        is_first_setup: false,
        body: std::mem::take(&mut request.body),
    }
}

pub(super) fn is_dry_run(request: &Request) -> bool {
    request.headers.get("dry-run").is_some_and(|value| value.eq_ignore_ascii_case("true"))
}
