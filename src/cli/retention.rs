//! `m3ring retention`: shows and changes how long the namespaces keep their samples.

use super::args::{Invocation, UsageError};
use super::client::{self, ClientError};
use super::format::table;
use super::{Outcome, report, show};
use m3_client::{Node, NodeRequest};
use m3_metric::time::{NS_PER_MS, NS_PER_S};
use m3_metric::{Permission, go_duration, promql_duration};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::from_fn;

pub(super) const NAMESPACES: &str = "/api/v1/services/m3db/namespace";
/// The retention that stands for forever.
const CENTURY_NS: i64 = 100 * 365 * 86_400 * NS_PER_S;

#[derive(Debug, thiserror::Error)]
enum RetentionError {
    #[error(
        "no namespace was created: restart a standalone node with --retention, or run m3ring \
         placement init --retention for a cluster"
    )]
    NoneCreated,
    #[error("name one of the namespaces with --namespace: {}", .0.join(", "))]
    WhichNamespace(Vec<String>),
    #[error(
        "{name} keeps samples for {before}, so this would delete those older than {wanted} (m is \
         minutes). If that is right, repeat the command with --force"
    )]
    Shorter { name: String, before: String, wanted: String },
}

pub(super) fn list(invocation: &Invocation) -> Outcome {
    let node = connect(invocation)?;
    let mut all = retentions_ns(&node)?;
    let info = status(&node, "runtimeinfo")?;
    let mut limits = info["storageRetention"].as_str().unwrap_or_default().split(" or ");
    let time = limits.next().unwrap_or_default();
    let size = limits.next();
    if all.is_empty() {
        all.insert("implicit".to_owned(), parse_ns("the retention", time)?);
    }

    let overview = status(&node, "node")?;
    let rules = overview["retentionRules"].as_array().map_or(&[][..], Vec::as_slice);

    let documents =
        all.iter().map(|(name, ns)| json!({ "name": name, "retentionSeconds": ns / NS_PER_S }));
    let rows = all.iter().map(|(name, ns)| vec![name.escape_debug().to_string(), duration(*ns)]);
    let mut text = table(&["NAMESPACE", "RETENTION"], rows);
    if !rules.is_empty() {
        text += "\n";
        text += &table(&["RULE", "KEEP", "THEN"], rules.iter().map(row_of_rule));
    }
    text.extend(
        size.map(|size| format!("\nThe oldest samples go earlier to stay within {size}.\n")),
    );

    let namespaces = Vec::from_iter(documents);
    report(&json!({ "namespaces": namespaces, "rules": rules, "size": size }), &text);
    Ok(true)
}

fn status(node: &Node, endpoint: &str) -> Result<Value, ClientError> {
    let json = node.read(&format!("/api/v1/status/{endpoint}"), "get the retention")?;
    client::status_data(&json, "a status")
}

fn row_of_rule(rule: &Value) -> Vec<String> {
    let text = |value: &Value| value.as_str().unwrap_or_default().replace(char::is_control, " ");
    let tiers = rule["then"].as_array().into_iter().flatten().map(text);
    vec![text(&rule["selector"]), text(&rule["keep"]), Vec::from_iter(tiers).join(", ")]
}

pub(super) fn set(invocation: &Invocation) -> Outcome {
    let wanted_ns = parse_ns("the retention", &invocation.args[0])?.min(CENTURY_NS);
    let node = connect(invocation)?;
    let all = retentions_ns(&node)?;
    let found = match invocation.flag("namespace") {
        _ if all.is_empty() => return Err(RetentionError::NoneCreated.into()),
        Some(name) => all.get_key_value(name),
        None => all.first_key_value().filter(|_| all.len() == 1),
    };
    let (name, &before_ns) =
        found.ok_or_else(|| RetentionError::WhichNamespace(all.keys().cloned().collect()))?;

    let [before, wanted] = [before_ns, wanted_ns].map(duration);
    if wanted_ns < before_ns && !invocation.has("force") {
        return Err(RetentionError::Shorter { name: name.clone(), before, wanted }.into());
    }

    let options = json!({ "retentionOptions": { "retentionPeriodNanos": wanted_ns.to_string() } });
    let body = json!({ "name": name, "options": options }).to_string();
    let purpose = "change the retention";
    node.accept(purpose, node.exchange(NodeRequest::admin("PUT", NAMESPACES, &body, purpose))?)?;
    show(&format!("{name} keeps samples for {wanted}; it was {before}\n"))
}

fn connect(invocation: &Invocation) -> Result<Node, Box<dyn Error>> {
    let config = invocation.config()?;
    if config.flag_keys.iter().any(|key| key.starts_with("retention")) {
        let why = "--retention and --retention.size are for the start of a node, not this command";
        return Err(UsageError::Combination(why).into());
    }
    if client::has_two_addresses(&config) {
        let why = "both --http.listen and M3RING_URL name a node: give only one of them";
        return Err(UsageError::Combination(why).into());
    }
    Ok(client::node(&config)?)
}

/// Parses a retention as M3 or Prometheus writes it. `what` names it in the error.
pub(super) fn parse_ns(what: &str, text: &str) -> Result<i64, UsageError> {
    let of_prometheus = || promql_duration::parse_ms(text).ok()?.checked_mul(NS_PER_MS);
    let ns = go_duration::parse(text).ok().or_else(of_prometheus);
    ns.filter(|ns| *ns > 0).ok_or_else(|| UsageError::BadValue {
        what: what.to_owned(),
        given: text.to_owned(),
        expected: "a duration, as in 30d, up to 100y for forever",
    })
}

fn retentions_ns(node: &Node) -> Result<BTreeMap<String, i64>, ClientError> {
    let wanted = "get the namespaces";
    let request = NodeRequest::new("GET", NAMESPACES, Permission::Admin, wanted);
    let text = node.accept(wanted, node.exchange(request)?)?;
    let response: Value = serde_json::from_str(&text).unwrap_or_default();
    let retention = |(name, options): (&String, &Value)| {
        let ns = options["retentionOptions"]["retentionPeriodNanos"].as_str()?;
        Some((name.clone(), ns.parse().ok()?))
    };

    let all = response["registry"]["namespaces"].as_object();
    all.and_then(|all| all.iter().map(retention).collect()).ok_or_else(|| ClientError::Malformed {
        what: "a list of namespaces",
        reason: format!("{text:.100}"),
    })
}

fn duration(ns: i64) -> String {
    from_fn(|f| promql_duration::write_ms(f, ns / NS_PER_MS)).to_string()
}
