//! `m3ring sites`, which prints the status of a running node's remotes and forwarding targets.

use super::args::Invocation;
use super::format::{age, problems, size, table, unix_time};
use super::{Outcome, client, report};
use m3_status::sites::{Health, RemoteStatus, SiteState, Sites, TargetStatus};

const REMOTE_COLUMNS: [&str; 8] =
    ["REMOTE", "STATE", "URL", "OWNS", "ON ERROR", "REQUESTS", "FAILURES", "RECEIVED"];
const TARGET_COLUMNS: [&str; 8] =
    ["TARGET", "STATE", "URL", "SERIES", "LAG", "SAMPLES", "REJECTED", "RETRIES"];
const NO_SITES: &str = "no other sites: coordinator.rpc.remotes and \
    coordinator.writeForwarding.promRemoteWrite.targets are not set\n";

pub(super) fn status(invocation: &Invocation) -> Outcome {
    let sites = client::sites(&client::node(&invocation.config()?)?)?;
    report(&sites, &if sites.is_empty() { NO_SITES.to_owned() } else { text(&sites) });
    Ok(sites.problems.is_empty())
}

fn text(sites: &Sites) -> String {
    let mut parts = Vec::new();
    if !sites.remotes.is_empty() {
        parts.push(table(&REMOTE_COLUMNS, sites.remotes.iter().map(remote_cells)));
    }
    if !sites.targets.is_empty() {
        parts.push(table(&TARGET_COLUMNS, sites.targets.iter().map(target_cells)));
    }

    let remotes = sites.remotes.iter().map(|remote| ("remote", &remote.name, &remote.health));
    let targets = sites.targets.iter().map(|target| ("target", &target.name, &target.health));
    let errors: Vec<_> = remotes.chain(targets).filter_map(past_error).collect();
    if !errors.is_empty() {
        parts.push(format!("earlier errors:\n{}", errors.concat()));
    }
    parts.join("\n") + &problems(&sites.problems)
}

/// The last error of a site whose requests have succeeded since.
fn past_error((kind, name, health): (&str, &String, &Health)) -> Option<String> {
    let error = health.last_error.as_ref().filter(|_| health.state == SiteState::Up)?;
    let at = unix_time(health.last_error_at);
    Some(format!("  {kind} {name} at {at}: {error}\n"))
}

fn state(health: &Health) -> String {
    let name = match health.state {
        SiteState::Unused => "unused",
        SiteState::Up => "up",
        SiteState::Failing => "failing",
    };
    name.to_owned()
}

fn remote_cells(remote: &RemoteStatus) -> Vec<String> {
    let owns = remote.owns.iter().flatten().next();
    vec![
        remote.name.clone(),
        state(&remote.health),
        remote.url.clone(),
        owns.map_or("-".to_owned(), |(label, values)| format!("{label}={}", values.join(","))),
        remote.error_behavior.clone(),
        remote.requests.to_string(),
        remote.failures.to_string(),
        size(remote.received_bytes),
    ]
}

fn target_cells(target: &TargetStatus) -> Vec<String> {
    vec![
        target.name.clone(),
        state(&target.health),
        target.url.clone(),
        target.selector.as_deref().unwrap_or("all").to_owned(),
        target.lag_seconds.map_or("-".to_owned(), |seconds| age(seconds as u64)),
        target.samples.to_string(),
        target.rejected_samples.to_string(),
        target.retries.to_string(),
    ]
}
