//! Samples that show whether a change of namespaces or rules holds everywhere: each is a series of
//! its own, which a replica with older settings would drop or hide.
//!
//! Always holds: a response without a warning has every marker that was acknowledged before.

use super::machine::Machine;
use super::readers::{Level, list};
use super::{Event, Simulation, now_ms, seconds};
use m3_formats::remote_write::WriteRequestWriter;
use std::collections::BTreeSet;

/// The metric that a drop rule names.
pub(super) const METRIC: &str = "marker";
/// Older than the first retention of the second namespace, and within its later one.
const OLD_MS: i64 = 20 * 3_600_000;

/// Where markers are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    /// The default namespace, where a rule may drop them.
    Dropped,
    /// The second namespace, which is deleted and added again.
    Second,
    /// The second namespace while it has its longer retention, some with old times.
    Lengthened,
    /// The default namespace, under a name that no rule drops, just before replicas lose them.
    Lost,
}

impl Target {
    fn metric(self) -> &'static str {
        if self == Self::Lost { "lost_marker" } else { METRIC }
    }

    fn headers(self) -> Vec<(&'static str, &'static str)> {
        let policy = match self {
            Self::Dropped | Self::Lost => return Vec::new(),
            Self::Second => "1h:10h",
            Self::Lengthened => "1h:48h",
        };
        vec![("M3-Metrics-Type", "aggregated"), ("M3-Storage-Policy", policy)]
    }
}

pub(super) struct Markers {
    target: Target,
    sent: u64,
    acked: BTreeSet<u64>,
}

impl Markers {
    pub(super) const fn new(target: Target) -> Self {
        Self { target, sent: 0, acked: BTreeSet::new() }
    }

    /// Writes some markers through `node`, which has acknowledged the last change.
    pub(super) async fn write(&mut self, sim: &Simulation, node: &Machine) {
        let numbers = self.sent..self.sent + 1 + sim.below(4);
        self.sent = numbers.end;

        let mut body = WriteRequestWriter::default();
        for number in numbers.clone() {
            // Retention counts back from a node's newest block, so some have to be recent.
            let is_old = self.target == Target::Lengthened && number % 3 != 0;
            let ms = now_ms() - if is_old { OLD_MS } else { 0 };
            let labels = [("__name__", self.target.metric()), ("n", &number.to_string())];
            body.push(&labels, &[(ms, 1.0)]);
        }

        let done = node.success(node.client().write(&self.target.headers(), &body.body()).await);
        tracing::debug!("markers {numbers:?} at {node:?}: {:?}", done.as_ref().map(drop));
        if done.is_ok() {
            self.acked.extend(numbers);
        }
    }

    /// Reads at any node, and fails the run if the response is partial without saying so.
    pub(super) async fn check(&self, sim: &Simulation) {
        let _ = self.try_check(sim).await;
    }

    /// As [`Self::check`], and says whether there was a response.
    pub(super) async fn try_check(&self, sim: &Simulation) -> Result<(), String> {
        let node = sim.any_node();
        if let (found, false) = find(node, self.target, Level::UnstrictMajority).await? {
            let lost: Vec<_> = self.acked.difference(&found).collect();
            assert!(
                lost.is_empty(),
                "{node:?} silently lacks markers {lost:?} of {:?}",
                self.target
            );
            sim.count(Event::MarkerFound, self.acked.len() as u64);
        }
        Ok(())
    }
}

/// The markers that a query finds, and whether its response has a warning.
pub(super) async fn find(
    node: &Machine,
    target: Target,
    level: Level,
) -> Result<(BTreeSet<u64>, bool), String> {
    let time = seconds(now_ms() + 1000);
    let metric = target.metric();
    let path = format!("/api/v1/query?query=count_over_time({metric}[24h])&time={time}");
    let headers = [target.headers(), vec![level.header()]].concat();
    let response = node.send("GET", &path, &headers, b"").await?.json();
    let found = list(&response["data"]["result"])
        .filter_map(|one| one["metric"]["n"].as_str()?.parse().ok());
    Ok((found.collect(), list(&response["warnings"]).next().is_some()))
}
