//! Watches the nodes and etcd: they must report no problem, and their figures must level off.

use super::{Cluster, PROBLEMS_SETTLE_S};
use crate::client::Target;
use crate::process::{self, Usage};
use crate::soak::growth::{self, Figure, Row};
use crate::soak::node::{self, Node};
use crate::soak::{FAILURES, MIB, now_s, sum};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

const WATCH_EVERY_S: f64 = 20.0;
/// The number of equal parts into which the run is divided. The first part is the warm-up.
const PARTS: usize = 6;
/// The shortest run in which growth is checked. Retentions of up to 30 minutes must have passed
/// before its last two parts.
const GROWTH_SECONDS_MIN: u64 = 40 * 60;

/// The figures of a node, in the order of [`measure_node`]. The number of files grows until all
/// retentions have passed.
const OF_NODE: [Figure; 5] = [
    Figure("resident MiB", 1.5, 40.0),
    Figure("threads", 1.2, 8.0),
    Figure("open files", 1.5, 100.0),
    Figure("tasks", 1.3, 50.0),
    Figure("files", 1.4, 100.0),
];
/// Counters that must each be above zero on some node. Otherwise the run has not tested what it is
/// meant to.
const ACTIVITIES: [&str; 4] = [
    "m3ring_flushes_total",
    "m3ring_expired_bytes_total",
    "m3ring_bucket_bytes_total",
    "m3ring_backup_bytes_total",
];

/// The rows of each part of the run.
type Parts = [Vec<Row>; PARTS];

#[derive(Default)]
pub(super) struct Levels {
    of_nodes: BTreeMap<String, Parts>,
    of_etcd: Parts,
    activities: BTreeSet<&'static str>,
}

/// Prints a row for each node at intervals, until the end of the run.
pub(super) fn watch(cluster: &Cluster, etcd: &Target) -> Levels {
    let mut levels = Levels::default();
    growth::print_head(["second", "node"].into_iter().chain(OF_NODE.map(|figure| figure.0)));

    cluster.repeat(WATCH_EVERY_S, WATCH_EVERY_S, |_| {
        let second = now_s() - cluster.run_s.start;
        let part = (second as usize * PARTS / cluster.options.seconds as usize).min(PARTS - 1);
        levels.of_etcd[part].extend(cluster.note("etcd is down", measure_etcd(etcd)));

        for node in &cluster.nodes {
            let login = &cluster.logins["admin"];
            let measured = measure_node(node, login, &mut levels.activities);
            if let Ok(row) = &measured {
                growth::print_row(&format!("{second:.0} | {}", node.name), row);
                levels.of_nodes.entry(node.name.clone()).or_default()[part].push(row.clone());
            }

            let status = measured.and_then(|_| check_status(node, login));
            if !cluster.is_near_restart(now_s(), PROBLEMS_SETTLE_S) {
                cluster.note("a node has a problem", status);
            }
        }
    });
    levels
}

fn measure_node(
    node: &Node,
    login: &str,
    activities: &mut BTreeSet<&'static str>,
) -> Result<Row, String> {
    let metrics = node.metrics(login)?;
    for name in ACTIVITIES {
        activities.extend((sum(&metrics, name)? > 0.0).then_some(name));
    }
    for name in FAILURES {
        if sum(&metrics, name)? > 0.0 {
            return Err(format!("{}: {name} is not 0", node.name));
        }
    }

    let usage = Usage::of(node.pid()?)?;
    Ok(vec![
        usage.resident as f64 / MIB,
        usage.threads as f64,
        sum(&metrics, "process_open_fds")?,
        sum(&metrics, "m3ring_tasks")?,
        process::entries(&node.dir).len() as f64,
    ])
}

fn check_status(node: &Node, login: &str) -> Result<(), String> {
    node.get("/ready", login)?;
    for subject in ["node", "cluster", "bucket"] {
        let status = node.get(&format!("/api/v1/status/{subject}"), login)?;
        if let Some(problem) = node::items(&status["data"]["problems"]).first() {
            return Err(format!("{}: {problem}", node.name));
        }
    }
    Ok(())
}

/// The number of keys, and the revision.
fn measure_etcd(etcd: &Target) -> Result<Row, String> {
    // In etcd, the range from `\0` to `\0` (`AA==` in Base64) means all keys.
    let all = json!({ "key": "AA==", "range_end": "AA==", "count_only": true });
    let target = Target { path: "/v3/kv/range".to_owned(), ..etcd.clone() };
    let response = node::post(&target, "", &all)?;

    let numbers = [&response["count"], &response["header"]["revision"]];
    let numbers = numbers.into_iter().map(|number| number.as_str()?.parse().ok());
    numbers.collect::<Option<_>>().ok_or_else(|| format!("etcd responds with {response}"))
}

impl Levels {
    pub(super) fn check(&self, cluster: &Cluster) {
        let seconds = cluster.options.seconds;
        if seconds < GROWTH_SECONDS_MIN {
            println!("\nGrowth is not checked, which takes {GROWTH_SECONDS_MIN} seconds.");
            return;
        }

        for name in ACTIVITIES.into_iter().filter(|name| !self.activities.contains(name)) {
            cluster.fail("never happened", name);
        }
        for why in self.growths(seconds) {
            cluster.fail("growth", &why);
        }
    }

    fn growths(&self, seconds: u64) -> Vec<String> {
        let of_etcd = [Figure("keys", 1.0, 3.0), Figure("revision", 1.0, seconds as f64 / 30.0)];
        let parts = self.of_etcd.each_ref().map(Vec::as_slice);
        let found = growth::growths(&of_etcd, &parts[1..4], &parts[5..]);
        let mut failures = Vec::from_iter(found.iter().map(|why| format!("etcd: {why}")));

        for (name, parts) in &self.of_nodes {
            let parts = parts.each_ref().map(Vec::as_slice);
            let mut found = growth::growths(&OF_NODE[..4], &parts[1..4], &parts[5..]);

            let files = parts.map(|rows| Vec::from_iter(rows.iter().map(|row| row[4..].to_vec())));
            found.extend(growth::growths(&OF_NODE[4..], &[&files[4]], &[&files[5]]));
            failures.extend(found.iter().map(|why| format!("{name}: {why}")));
        }
        failures
    }
}

#[cfg(test)]
mod tests {
    use super::Levels;

    #[test]
    fn files_may_grow_until_retentions_have_passed_but_memory_may_not() {
        let growths = |memory: [f64; 6], files: [f64; 6], keys: [f64; 6]| {
            let node = std::array::from_fn(|at| vec![vec![memory[at], 9.0, 9.0, 9.0, files[at]]]);
            let of_nodes = [("a".to_owned(), node)].into();
            let of_etcd = keys.map(|keys| vec![vec![keys, 9.0]]);
            Levels { of_nodes, of_etcd, ..Levels::default() }.growths(2700)
        };
        let flat = [100.0; 6];
        let late = [100.0, 100.0, 100.0, 100.0, 900.0, 900.0];
        let last = [100.0, 100.0, 100.0, 100.0, 100.0, 900.0];

        assert_eq!(growths(flat, late, flat), [""; 0]);
        assert_eq!(growths(flat, last, flat), ["a: files: from 100.0 to 900.0"]);
        assert_eq!(growths(late, flat, flat), ["a: resident MiB: from 100.0 to 900.0"]);
        assert_eq!(growths(flat, flat, late), ["etcd: keys: from 100.0 to 900.0"]);
    }
}
