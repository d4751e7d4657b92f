//! `m3ring retention`: shows and changes how long the namespaces keep their samples.

use super::args::{Invocation, UsageError};
use super::client::{self, ClientError};
use super::format::table;
use super::{Outcome, print, report};
use m3_client::{Node, NodeRequest};
use m3_cluster::{NamespaceOptions, Registry};
use m3_dbnode::catalog::IMPLICIT_NAME;
use m3_metric::time::{NS_PER_MS, NS_PER_S};
use m3_metric::{Permission, go_duration, promql_duration};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::from_fn;

pub(super) const NAMESPACES: &str = "/api/v1/services/m3db/namespace";
/// The retention that stands for forever.
const CENTURY_NS: i64 = 100 * 365 * 86_400 * NS_PER_S;
const FOREVER: &str = "forever";

type Namespaces = BTreeMap<String, NamespaceOptions>;

#[derive(Debug, thiserror::Error)]
enum RetentionError {
    #[error(
        "no namespace was created for raw samples: restart a standalone node with --retention, or \
         run m3ring placement init --retention for a cluster. An aggregated one needs --namespace"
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

/// A row of the list.
struct Listed<'a> {
    name: &'a str,
    retention_ns: i64,
    /// `None` for raw samples.
    resolution_ns: Option<i64>,
}

impl<'a> Listed<'a> {
    fn new(name: &'a str, options: &NamespaceOptions) -> Self {
        let resolution_ns = options.aggregated().map(|(resolution_ns, _)| resolution_ns);
        Self { name, retention_ns: options.retention.period_ns, resolution_ns }
    }

    fn document(&self) -> Value {
        json!({
            "name": self.name,
            "retentionSeconds": self.retention_ns / NS_PER_S,
            "resolutionSeconds": self.resolution_ns.map(|ns| ns / NS_PER_S),
        })
    }

    fn row(&self) -> Vec<String> {
        let resolution = self.resolution_ns.map_or_else(|| "raw".to_owned(), duration);
        let is_forever = self.retention_ns >= CENTURY_NS;
        let retention = if is_forever { FOREVER.to_owned() } else { duration(self.retention_ns) };
        vec![self.name.escape_debug().to_string(), retention, resolution]
    }
}

pub(super) fn list(invocation: &Invocation) -> Outcome {
    let node = connect(invocation)?;
    let created = namespaces(&node)?;
    let json = node.read("/api/v1/status/node", "get the retention")?;
    let overview: Value = client::status_data(&json, "a status")?;
    let size = overview["retentionSize"].as_str();
    let rules = overview["retentionRules"].as_array().map_or(&[][..], Vec::as_slice);

    let mut all = Vec::from_iter(created.iter().map(|(name, options)| Listed::new(name, options)));
    if unaggregated(&created).is_none() {
        let retention_ns = implicit_retention_ns(&overview);
        all.insert(0, Listed { name: IMPLICIT_NAME, retention_ns, resolution_ns: None });
    }

    let mut text = table(&["NAMESPACE", "RETENTION", "RESOLUTION"], all.iter().map(Listed::row));
    if !rules.is_empty() {
        text += "\n";
        text += &table(&["RULE", "KEEP", "THEN"], rules.iter().map(row_of_rule));
    }
    text.extend(
        size.map(|size| {
            format!("\nThe oldest samples are deleted earlier to stay within {size}.\n")
        }),
    );

    let namespaces = Vec::from_iter(all.iter().map(Listed::document));
    report(&json!({ "namespaces": namespaces, "rules": rules, "size": size }), &text);
    Ok(true)
}

/// The retention of the implicit namespace, from the node's status. The status omits the retention
/// if samples are kept forever.
fn implicit_retention_ns(overview: &Value) -> i64 {
    let mut namespaces = overview["namespaces"].as_array().into_iter().flatten();
    let implicit = namespaces.find(|namespace| namespace["name"] == IMPLICIT_NAME);
    let seconds = implicit.and_then(|namespace| namespace["retention"].as_i64());
    seconds.map_or(CENTURY_NS, |seconds| seconds.saturating_mul(NS_PER_S))
}

fn row_of_rule(rule: &Value) -> Vec<String> {
    let text = |value: &Value| value.as_str().unwrap_or_default().replace(char::is_control, " ");
    let tiers = rule["then"].as_array().into_iter().flatten().map(text);
    vec![text(&rule["selector"]), text(&rule["keep"]), Vec::from_iter(tiers).join(", ")]
}

pub(super) fn set(invocation: &Invocation) -> Outcome {
    let wanted_ns = match invocation.args[0].as_str() {
        FOREVER => CENTURY_NS,
        text => parse_ns("the retention", text)?.min(CENTURY_NS),
    };
    let node = connect(invocation)?;
    let all = namespaces(&node)?;
    let (name, options) = choose(&all, invocation.flag("namespace"))?;
    let before_ns = options.retention.period_ns;

    let [before, wanted] = [before_ns, wanted_ns].map(duration);
    if wanted_ns < before_ns && !invocation.has("force") {
        return Err(RetentionError::Shorter { name: name.clone(), before, wanted }.into());
    }

    let change = json!({ "retentionOptions": { "retentionPeriodNanos": wanted_ns.to_string() } });
    let body = json!({ "name": name, "options": change }).to_string();
    let purpose = "change the retention";
    node.accept(purpose, node.exchange(NodeRequest::admin("PUT", NAMESPACES, &body, purpose))?)?;

    print(&format!("{name} keeps samples for {wanted}; it was {before}\n"));
    if let Some((resolution_ns, _)) = options.aggregated().filter(|_| wanted_ns != before_ns) {
        let resolution = duration(resolution_ns);
        print(&format!(
            "warning: its storage policy is now {resolution}:{wanted}. Change the rules and \
             clients that name {resolution}:{before}\n"
        ));
    }
    Ok(true)
}

/// The namespace that is `named`. Without a name, the node's only namespace, provided that it is
/// unaggregated.
fn choose<'a>(
    all: &'a Namespaces,
    named: Option<&str>,
) -> Result<(&'a String, &'a NamespaceOptions), RetentionError> {
    let raw = unaggregated(all);
    let found = match named {
        Some(name) => all.get_key_value(name),
        None => raw.filter(|_| all.len() == 1),
    };

    let means_raw = all.is_empty() || named.is_none_or(|name| name == IMPLICIT_NAME);
    found.ok_or_else(|| match raw {
        None if means_raw => RetentionError::NoneCreated,
        _ => RetentionError::WhichNamespace(all.keys().cloned().collect()),
    })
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

fn namespaces(node: &Node) -> Result<Namespaces, ClientError> {
    let wanted = "get the namespaces";
    let request = NodeRequest::new("GET", NAMESPACES, Permission::Admin, wanted);
    let text = node.accept(wanted, node.exchange(request)?)?;
    parse_namespaces(&serde_json::from_str(&text).unwrap_or_default())
}

/// Reads the response of [`NAMESPACES`].
pub(super) fn parse_namespaces(response: &Value) -> Result<Namespaces, ClientError> {
    let malformed = |reason| ClientError::Malformed { what: "a list of namespaces", reason };
    let document = response.get("registry").ok_or_else(|| malformed(format!("{response:.100}")))?;
    let registry = Registry::from_json(document).map_err(|error| malformed(error.to_string()))?;
    Ok(registry.namespaces)
}

/// The first unaggregated namespace. If there is none, raw samples are in the implicit namespace.
pub(super) fn unaggregated(all: &Namespaces) -> Option<(&String, &NamespaceOptions)> {
    all.iter().find(|(_, options)| options.aggregated().is_none())
}

pub(super) fn duration(ns: i64) -> String {
    from_fn(|f| promql_duration::write_ms(f, ns / NS_PER_MS)).to_string()
}
