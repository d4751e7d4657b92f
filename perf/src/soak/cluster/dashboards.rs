//! Refreshes the bundled dashboards in turn, and a few panels of each tenant.

use super::{Cluster, TENANTS};
use crate::soak::{node, now_s};
use serde_json::Value;
use std::path::Path;

const FIRST_AFTER_S: f64 = 60.0;
const REFRESH_EVERY_S: f64 = 20.0;
const STEP_S: i64 = 15;
/// The time ranges of the dashboards. The longer range reaches into downsampled data and the
/// bucket.
const RANGES_S: [i64; 2] = [900, 3600];
/// The panels that are queried at once.
const CONNECTIONS: usize = 24;

const VARIABLES: [(&str, &str); 4] =
    [("$job", ".+"), ("$instance", ".+"), ("$tenant", ".+"), ("$__rate_interval", "1m")];
const TENANT_PANELS: [&str; 2] =
    ["sum by (service) (rate(http_requests_total[1m]))", "max by (sender) (ledger)"];

/// The queries of each of Grafana's files in `dir`.
pub(super) fn read(dir: &Path) -> Result<Vec<Vec<String>>, String> {
    let describe = |why: &dyn std::fmt::Display| format!("{}: {why}", dir.display());
    let mut dashboards = Vec::new();
    for entry in std::fs::read_dir(dir).map_err(|e| describe(&e))? {
        let bytes =
            entry.and_then(|entry| std::fs::read(entry.path())).map_err(|e| describe(&e))?;
        dashboards.push(queries_in(&serde_json::from_slice(&bytes).map_err(|e| describe(&e))?));
    }

    dashboards.sort();
    match dashboards.first() {
        Some(queries) if !queries.is_empty() => Ok(dashboards),
        _ => Err(describe(&"expected dashboards that all have queries")),
    }
}

fn queries_in(json: &Value) -> Vec<String> {
    if let Some(query) = json["expr"].as_str() {
        let fill = |query: String, (name, value): &(&str, &str)| query.replace(name, value);
        return vec![VARIABLES.iter().fold(query.to_owned(), fill)];
    }
    let fields = json.as_object().into_iter().flat_map(|fields| fields.values());
    fields.chain(node::items(json)).flat_map(queries_in).collect()
}

pub(super) fn refresh(cluster: &Cluster, dashboards: &[Vec<String>]) {
    cluster.repeat(FIRST_AFTER_S, REFRESH_EVERY_S, |turn| {
        let end_s = now_s() as i64 / STEP_S * STEP_S;
        let start_s = end_s - RANGES_S[turn % RANGES_S.len()];
        let panel = |query: &str| node::range_path(query, start_s, end_s, STEP_S);

        let queries = &dashboards[turn % dashboards.len()];
        let mut requests = Vec::from_iter(queries.iter().map(|query| ("grafana", panel(query))));
        let instances = "/api/v1/label/instance/values?match%5B%5D=m3ring_uptime_seconds";
        requests.push(("grafana", format!("{instances}&start={start_s}&end={end_s}")));
        for tenant in TENANTS {
            requests.extend(TENANT_PANELS.map(|query| (tenant, panel(query))));
            requests.push((tenant, "/api/v1/rules".to_owned()));
        }

        std::thread::scope(|scope| {
            for share in requests.chunks(requests.len().div_ceil(CONNECTIONS)) {
                scope.spawn(move || {
                    for (user, path) in share {
                        cluster.get(user, path, "");
                    }
                });
            }
        });
    });
}
