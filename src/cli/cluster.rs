//! `m3ring cluster status`, which prints a running node's view of its cluster, and the entry points
//! of `m3ring cluster accept-loss`, `m3ring cluster found` and `m3ring kv restore`.

use super::args::Invocation;
use super::format::{age, problems, progress, size, table, unix_time};
use super::placement::instance_at;
use super::{Outcome, client, print, show};
use crate::node::{FoundStep, found_cluster};
use m3_cluster::placement::SHARDS_DEFAULT;
use m3_config::LogLevel;
use m3_state::message::AcceptedLoss;
use m3_state::settings::Settings;
use m3_status::status::{Coverage, Downsampling, NodeStatus, ShardCounts, Side, State, Status};
use m3_telemetry::log;
use std::fmt::Write as _;

const COLUMNS: [&str; 12] = [
    "NODE", "ADDRESS", "STATE", "ROLE", "SHARDS", "SERIES", "BEHIND", "SWEEPS", "REPAIRED",
    "CLOCK", "UP", "VERSION",
];

pub(super) fn status(invocation: &Invocation) -> Outcome {
    let status = client::cluster_status(&client::node(&invocation.config()?)?)?;
    super::report(&status, &text(&status));
    Ok(status.problems.is_empty())
}

pub(super) fn accept_loss(invocation: &Invocation) -> Outcome {
    let node = client::node(&invocation.config()?)?;
    let id = client::cluster_status(&node)?.seen_by;
    let AcceptedLoss { lost_samples, corrupt_files } = client::accept_loss(&node)?;

    if corrupt_files > 0 {
        print(&format!("node {id} has deleted {corrupt_files} corrupt block files\n"));
    }
    if lost_samples || corrupt_files > 0 {
        print(&format!("node {id} counts as complete with the samples that it has now\n"));
    } else {
        print(&format!("node {id} has no loss to accept\n"));
    }

    let nodes = client::cluster_status(&node)?.nodes;
    let left: Vec<_> = nodes.iter().filter_map(NodeStatus::loss_problem).collect();
    left.iter().for_each(|problem| print(&format!("{problem}\n")));
    Ok(true)
}

pub(super) fn found(invocation: &Invocation) -> Outcome {
    let mut config = invocation.config()?;
    let listen = config.node_listen.to_string();
    let mut instance =
        instance_at(&config.host.id, invocation.flag("endpoint").unwrap_or(&listen))?;
    instance.zone.clone_from(&config.discovery.zone);
    if let Some(group) = invocation.flag("group") {
        group.clone_into(&mut instance.isolation_group);
    }
    let shards = invocation.count("shards")?.unwrap_or(SHARDS_DEFAULT);

    // The steps say what a node would log.
    if config.log_level == LogLevel::Info {
        config.log_level = LogLevel::Warn;
    }
    log::start(&config);

    let _ = m3_io::rlimits::raise();
    let etcd = config.discovery.endpoints.join(", ");
    let environment = &config.discovery.environment;

    let report = |step| {
        let line = match step {
            FoundStep::Checked => {
                format!("etcd ({etcd}) has no other cluster in the environment {environment}")
            }
            FoundStep::Flushing => "flushing the commit log to block files".to_owned(),
            FoundStep::Compacting(files, bytes) => format!(
                "compacting {files} block files ({}) that overlap or may have deleted samples",
                size(bytes)
            ),
            FoundStep::Compacted(percent) => format!("compacted {percent}%"),
            FoundStep::Publishing => {
                "writing the namespaces, rules and placement to etcd".to_owned()
            }
        };
        print(&format!("{line}\n"));
    };
    show(&found_cluster(&Settings::from_config(&config)?, (instance, shards), &report)?)
}

pub(super) fn restore_kv(invocation: &Invocation) -> Outcome {
    show(&crate::node::restore_kv(&invocation.config()?)?)
}

/// The status as a table, with the problems below it.
fn text(status: &Status) -> String {
    let Coverage { all, majority, minority, none } = status.shards;
    let mut text = format!(
        "cluster {}, as {} sees it\nshards: {all} with all replicas, {majority} with a majority, \
         {minority} with fewer, {none} with none\n\n",
        status.id, status.seen_by
    );
    text.push_str(&table(&COLUMNS, status.nodes.iter().map(|node| cells(status, node))));
    text.push_str(&downsampling(&status.downsampling));
    if !status.moves.is_empty() {
        text.push_str("\nmoves:\n");
    }

    // Writing to a String cannot fail.
    for report in &status.moves {
        let _ = writeln!(text, "  {}", progress(report));
    }

    text + &problems(&status.problems)
}

/// The leader, and tables of the resolutions and shard sets; nothing if there are none.
fn downsampling(Downsampling { side, leader, resolutions, shard_sets }: &Downsampling) -> String {
    if resolutions.is_empty() && shard_sets.is_empty() {
        return String::new();
    }

    let name = |node: &Option<String>| node.as_deref().unwrap_or("none").to_owned();
    let side = if *side == Side::Tier { "aggregators" } else { "storage nodes" };
    let mut text = format!("\ndownsampling on the {side}, leader: {}\n", name(leader));
    if !resolutions.is_empty() {
        let rows = resolutions.iter().map(|one| {
            vec![
                one.resolution.clone(),
                unix_time(one.flushed_until),
                age(one.behind_seconds as u64),
            ]
        });
        text.push_str(&table(&["RESOLUTION", "FLUSHED UNTIL", "BEHIND"], rows));
    }

    if !shard_sets.is_empty() {
        let rows = shard_sets.iter().map(|set| {
            let members = set.members.join(" ");
            vec![set.id.to_string(), members, name(&set.leader), unix_time(set.flushed_until)]
        });
        text.push('\n');
        text.push_str(&table(&["SHARD SET", "MEMBERS", "LEADER", "FLUSH TIME IN ETCD"], rows));
    }
    text
}

fn cells(status: &Status, node: &NodeStatus) -> Vec<String> {
    let state = match node.state {
        State::Up => "up",
        State::Waiting => "waiting",
        State::Down => "down",
    };
    let by_placement = if node.shard_set.is_some() { "aggregator" } else { "-" };
    let role = node.node_role.as_deref().unwrap_or(by_placement);
    let mut cells = Vec::from([&*node.id, &node.address, state, role].map(str::to_owned));
    cells.push(shards(node));

    if let Some(report) = &node.report {
        let behind = status.furthest_behind(report);
        cells.extend([
            report.series.to_string(),
            behind.map_or("-".to_owned(), |(peer, seconds)| format!("{seconds:.1}s ({peer})")),
            report.repair.sweeps.to_string(),
            report.repair.samples.to_string(),
            format!("{:+.3}s", node.clock_offset_seconds.unwrap_or_default()),
            age(report.uptime_seconds),
            report.version.clone(),
        ]);
    }
    cells
}

fn shards(node: &NodeStatus) -> String {
    let ShardCounts { available, initializing, leaving } = node.shards;
    // The placement calls a shard available even if its node cannot serve it.
    let held = if node.state == State::Up { "available" } else { "unavailable" };

    let moving = [(initializing, "initializing"), (leaving, "leaving")];
    let moving = moving.into_iter().filter(|(count, _)| *count > 0);
    moving.fold(format!("{available} {held}"), |text, (count, state)| {
        format!("{text}, {count} {state}")
    })
}
