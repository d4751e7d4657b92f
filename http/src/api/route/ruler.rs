//! Parses requests about recording and alerting rules.

use super::lookup::Target;
use super::table::RulerEndpoint;
use super::{Api, calls};
use crate::api::ruler::{RulerAction, RulerCall, RulesFilter};
use crate::api::{ApiError, Call, ErrorKind, Reply, narrowing, options};
use crate::message::{Method, Request};
use crate::wire::target::decode;
use m3_metric::limits::ADMIN_BODY_BYTES_MAX;
use m3_metric::{Labels, Tenant};

impl Api {
    pub(super) fn ruler(
        &self,
        endpoint: RulerEndpoint,
        target: &Target<'_>,
        request: &mut Request,
    ) -> Result<Call, ApiError> {
        // A proxy that restricts its clients in these ways names no tenant, so they own no rules.
        let is_restricted = request.headers.filled("m3-restrict-by-tags-json").is_some()
            || !narrowing::matchers(request)?.is_empty();
        let empty = |list: &str| Ok(Call::Immediate(Reply::Data(format!("{{\"{list}\":[]}}"))));

        let action = match endpoint {
            RulerEndpoint::Rules if is_restricted => return empty("groups"),
            RulerEndpoint::Alerts if is_restricted => return empty("alerts"),
            RulerEndpoint::Config if is_restricted => {
                narrowing::reject(request)?;
                return Err(ApiError::new(
                    ErrorKind::Forbidden,
                    "M3-Restrict-By-Tags-JSON cannot restrict rules: log in as a user with labels",
                ));
            }
            RulerEndpoint::Rules => RulerAction::Rules(filter(request)?),
            RulerEndpoint::Alerts => RulerAction::Alerts,
            RulerEndpoint::Alertmanagers => RulerAction::Alertmanagers,
            RulerEndpoint::Reload => RulerAction::Reload,
            RulerEndpoint::Config => self.ruler_config(target, request)?,
        };
        Ok(Call::Ruler(Box::new(RulerCall { tenant: tenant(request)?, action })))
    }

    fn ruler_config(
        &self,
        target: &Target<'_>,
        request: &mut Request,
    ) -> Result<RulerAction, ApiError> {
        let name = |part: &str| {
            decode(part.as_bytes(), false).map_err(|error| ApiError::bad_data(error.to_string()))
        };
        let mut names = target.id.into_iter().flat_map(|names| names.split('/')).map(name);
        let namespace = names.next().transpose()?;
        let group = names.next().transpose()?;

        Ok(match (request.method, namespace) {
            (Method::Delete, Some(namespace)) => RulerAction::Delete { namespace, group },
            (Method::Post, Some(namespace)) => {
                self.inflate(request, ADMIN_BODY_BYTES_MAX)?;
                let yaml = String::from_utf8(std::mem::take(&mut request.body));
                let yaml =
                    yaml.map_err(|_| ApiError::bad_data("the group must be YAML in UTF-8"))?;
                RulerAction::Set { namespace, yaml }
            }
            (_, namespace) => RulerAction::Get { namespace, group },
        })
    }
}

/// The user's labels. A user without any may name a tenant with `tenant=LABEL=VALUE`.
fn tenant(request: &Request) -> Result<Tenant, ApiError> {
    if let Some(user) = request.user.as_ref().filter(|user| user.is_tenant_restricted()) {
        return Ok(user.tenant.clone());
    }

    let invalid = || ApiError::bad_parameter("tenant", "expected a label, as in tenant=team=a");
    let pairs: Option<Vec<_>> =
        request.query.all("tenant").map(|label| label.split_once('=')).collect();
    match pairs.ok_or_else(invalid)? {
        pairs if pairs.is_empty() => Ok(Tenant::default()),
        pairs => Ok(Labels::from_pairs(pairs).map_err(|_| invalid())?.iter().collect()),
    }
}

fn filter(request: &Request) -> Result<RulesFilter, ApiError> {
    let is_alerting = match request.query.filled("type").map(str::to_lowercase).as_deref() {
        None => None,
        Some("alert") => Some(true),
        Some("record") => Some(false),
        Some(_) => return Err(ApiError::bad_parameter("type", "expected alert or record")),
    };

    let groups_max = match request.query.filled("group_limit").map(str::parse) {
        None => None,
        Some(Ok(most @ 1..)) => Some(most),
        Some(_) => {
            return Err(ApiError::bad_parameter("group_limit", "expected a positive number"));
        }
    };
    let token = request.query.filled("group_next_token").map(str::to_owned);
    if token.is_some() && groups_max.is_none() {
        return Err(ApiError::bad_parameter("group_next_token", "it needs a group_limit"));
    }

    // Grafana sends Mimir the names without brackets.
    let all = |name: &str| {
        let given = request.query.iter().filter(|(key, _)| key.trim_end_matches("[]") == name);
        given.map(|(_, value)| value.to_owned()).collect()
    };
    Ok(RulesFilter {
        is_alerting,
        rules: all("rule_name"),
        groups: all("rule_group"),
        files: all("file"),
        selectors: calls::selectors(request)?,
        excludes_alerts: options::is_set(request, "exclude_alerts")?,
        groups_max,
        token,
    })
}
