//! The metric families of recording and alerting rules. They have Prometheus' names, with the
//! prefix `m3ring_`. A node reports only the groups that it leads.

use super::exposition::{COUNTER, Exposition, GAUGE};
use super::scrape::Scrape;
use m3_metric::btree;
use m3_ruler::id::GroupId;
use std::collections::BTreeMap;

/// The counters of one core.
#[derive(Clone, Debug, Default)]
pub struct RulerStats {
    /// The groups that the core evaluates.
    pub groups: Vec<(GroupId, GroupStats)>,
    /// By the URL of the Alertmanager.
    pub queues: BTreeMap<String, QueueStats>,
    /// The memory of the alerts in the queues.
    pub queued_bytes: u64,
    /// The memory of the rules on all cores. Only core 0 sets this.
    pub memory: RulerMemory,
    /// Alerts that could not be relabeled.
    pub invalid_alerts: u64,
    /// Whether the last reload of the rule files failed. Only core 0 sets this.
    pub are_files_bad: bool,
}

/// The bytes that a node's rules use in each of their shares of the memory limit.
#[derive(Clone, Copy, Debug, Default)]
pub struct RulerMemory {
    pub group_bytes: u64,
    pub file_bytes: u64,
    pub result_bytes: u64,
    pub listed_alert_bytes: u64,
    pub request_bytes: u64,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct GroupStats {
    pub rules: u64,
    pub interval_ms: i64,
    pub evaluations: u64,
    pub failures: u64,
    pub partial: u64,
    pub iterations: u64,
    pub missed: u64,
    pub filled: u64,
    pub last_ms: i64,
    pub last_duration_ms: i64,
    pub last_samples: u64,
}

/// The counts of alerts for one Alertmanager's queue.
#[derive(Clone, Copy, Debug, Default)]
pub struct QueueStats {
    pub sent: u64,
    pub errors: u64,
    pub dropped: u64,
    pub length: u64,
}

/// A family's type, name and help text, and how to get its value.
type Family<T> = (&'static str, &'static str, &'static str, fn(&T) -> f64);

const OF_GROUPS: &[Family<GroupStats>] = &[
    (GAUGE, "m3ring_rule_group_rules", "Rules in a group that this node evaluates.", |of| {
        of.rules as f64
    }),
    (
        GAUGE,
        "m3ring_rule_group_interval_seconds",
        "The evaluation interval of a rule group.",
        |of| of.interval_ms as f64 / 1e3,
    ),
    (COUNTER, "m3ring_rule_evaluations_total", "Evaluations of single rules.", |of| {
        of.evaluations as f64
    }),
    (
        COUNTER,
        "m3ring_rule_evaluation_failures_total",
        "Evaluations of rules that failed, and failed attempts to restore their state.",
        |of| of.failures as f64,
    ),
    (
        COUNTER,
        "m3ring_rule_partial_evaluations_total",
        "Rule evaluations on incomplete data, which partial_response_strategy: warn allows.",
        |of| of.partial as f64,
    ),
    (
        COUNTER,
        "m3ring_rule_group_iterations_total",
        "Scheduled evaluations of a rule group, missed ones included.",
        |of| of.iterations as f64,
    ),
    (
        COUNTER,
        "m3ring_rule_group_iterations_missed_total",
        "Skipped evaluations of a rule group, usually because an earlier one was slow.",
        |of| of.missed as f64,
    ),
    (
        COUNTER,
        "m3ring_rule_group_iterations_filled_total",
        "Missed or failed evaluations whose recording rules were backfilled later.",
        |of| of.filled as f64,
    ),
    (
        GAUGE,
        "m3ring_rule_group_last_evaluation_timestamp_seconds",
        "The time of the last evaluation of a rule group; 0 before the first.",
        |of| of.last_ms as f64 / 1e3,
    ),
    (
        GAUGE,
        "m3ring_rule_group_last_duration_seconds",
        "The duration of the last evaluation of a rule group.",
        |of| of.last_duration_ms as f64 / 1e3,
    ),
    (
        GAUGE,
        "m3ring_rule_group_last_evaluation_samples",
        "Samples that the last evaluation of a rule group wrote.",
        |of| of.last_samples as f64,
    ),
];

const OF_QUEUES: &[Family<QueueStats>] = &[
    (
        COUNTER,
        "m3ring_notifications_sent_total",
        "Alerts in requests to an Alertmanager, failed ones included.",
        |of| of.sent as f64,
    ),
    (
        COUNTER,
        "m3ring_notifications_errors_total",
        "Alerts in requests to an Alertmanager that failed.",
        |of| of.errors as f64,
    ),
    (
        COUNTER,
        "m3ring_notifications_dropped_total",
        "Alerts that an Alertmanager rejected, or that expired or had no room in its queue.",
        |of| of.dropped as f64,
    ),
    (
        GAUGE,
        "m3ring_notifications_queue_length",
        "Alerts that wait to be sent to an Alertmanager.",
        |of| of.length as f64,
    ),
];

pub(super) fn rules(text: &mut Exposition, s: &Scrape<'_>) {
    let is_good = !s.cores.iter().any(|core| core.ruler.are_files_bad);
    let help = "Whether the last reload of the rule files succeeded.";
    text.gauge("m3ring_rule_files_are_good", help, f64::from(is_good));

    let groups = s.cores.iter().flat_map(|core| &core.ruler.groups);
    let groups = btree::map(groups.map(|(id, stats)| (label_of(id), stats)));
    for (kind, name, help, value) in OF_GROUPS {
        let samples = groups.iter().map(|(label, stats)| ([label], value(stats)));
        text.family(kind, name, ["rule_group"], help, samples);
    }

    for (kind, name, help, value) in OF_QUEUES {
        let mut sums = BTreeMap::<_, f64>::new();
        for (url, stats) in s.cores.iter().flat_map(|core| &core.ruler.queues) {
            *sums.entry([url]).or_default() += value(stats);
        }
        text.family(kind, name, ["alertmanager"], help, sums);
    }

    let help = "Alerts that were not sent because relabeling them failed.";
    text.counter("m3ring_notifications_invalid_total", help, s.sum(|c| c.ruler.invalid_alerts));
    let known = s.cores.first().map_or(0, |core| core.ruler.queues.len());
    let help = "Alertmanagers that the node sends alerts to.";
    text.gauge("m3ring_notifications_alertmanagers_discovered", help, known as f64);
}

/// The value of the label `rule_group`: `FILE;GROUP` as in Prometheus, preceded by the tenant's
/// labels if the group has a tenant.
fn label_of(GroupId { tenant, file, name }: &GroupId) -> String {
    let tenant = if tenant.is_operator() { String::new() } else { tenant.to_labels().quoted_id() };
    format!("{tenant}{file};{name}")
}
