//! The response of `/api/v1/status/ha`. Times are Unix seconds.

use super::HaStats;
use super::election::{Election, Term};
use m3_config::HaConfig;
use serde_json::{Value, json};

fn seconds(ms: i64) -> f64 {
    ms as f64 / 1e3
}

/// Describes the settings, the counters of all cores, and the elections, sorted by pair.
#[must_use]
pub fn describe(
    config: &HaConfig,
    cores: &[HaStats],
    mut elections: Vec<Election>,
    problems: &[String],
) -> Value {
    elections.sort_by(|a, b| a.pair.cmp(&b.pair));
    let sum = |of: fn(&HaStats) -> u64| cores.iter().map(of).sum::<u64>();
    json!({
        "enabled": config.is_enabled,
        "clusterLabels": HaConfig::names(&config.cluster_labels).collect::<Vec<_>>(),
        "replicaLabels": HaConfig::names(&config.replica_labels).collect::<Vec<_>>(),
        "failoverTimeoutSeconds": config.failover_timeout.as_secs_f64(),
        "storeAvailable": !cores.iter().any(|core| core.is_store_down),
        "deduplicatedSamples": sum(|core| core.deduplicated),
        "unpairedSamples": sum(|core| core.unpaired),
        "problems": problems,
        "pairs": elections.iter().filter_map(describe_pair).collect::<Vec<_>>(),
    })
}

fn describe_pair(election: &Election) -> Option<Value> {
    let last = election.terms.last()?;
    let describe = |term: &Term| {
        json!({
            "replica": term.replica,
            "from": seconds(term.from_ms),
            "until": seconds(term.until_ms),
        })
    };

    Some(json!({
        "labels": election.pair,
        "elected": last.replica,
        "renewedAt": seconds(last.renewed_ms),
        "clockOffsetSeconds": seconds(-last.clock.behind_ms()),
        "terms": election.terms.iter().map(describe).collect::<Vec<_>>(),
    }))
}
