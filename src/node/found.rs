//! `m3ring cluster found`: makes a stopped standalone node the only member of a new cluster.
//!
//! Of two samples with the same timestamp a standalone node serves the later write, and a replica
//! the one with the higher rank (decision 0031). So every sample must be stored only once before
//! the directory is a replica's: [`flush`] empties the commit log, and [`compact`] removes
//! overwritten and deleted samples from block files. Then the documents go to etcd.
//!
//! Invariant: until the last step, which records the membership, the directory is that of a
//! standalone node with the same query results. So the command can be repeated after a crash.

mod compact;
mod error;
mod flush;

use super::control_plane::founding::Founding;
use crate::data_dir;
use error::FoundError;
use m3_cluster::placement::{Instance, Placement, PlacementKind};
use m3_config::Config;
use m3_io::driver::Driver;
use m3_io::held::{HELD_WAIT_MAX, StartupWait};
use m3_io::{IoError, blocking, helper, runtime};
use m3_state::settings::Settings;
use std::error::Error;
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

const NO_NAMESPACE: &str = "Raw samples have no namespace, so they are kept forever. \
    A cluster's node does not start with --retention.\nFor a retention, start the node and run\n  \
    m3ring placement init --retention 30d";
const ALREADY_FOUNDED: &str = "--shards, --group and --endpoint have no effect now. The number of \
    shards is fixed;\nm3ring placement update changes the node's group and endpoint.\n";
const NEXT_STEPS: &str = "Start it with this configuration. To grow to three replicas, start two \
    more nodes and run\n  m3ring placement add ID=HOST:PORT ID=HOST:PORT --replicas 3\n";

/// What the command reports while it works.
#[derive(Clone, Copy, Debug)]
pub(crate) enum FoundStep {
    /// The directory and etcd were found suitable.
    Checked,
    Flushing,
    /// This many block files, with this many bytes, are about to be compacted.
    Compacting(usize, u64),
    /// This percentage of the bytes is done.
    Compacted(u64),
    Publishing,
}

/// Receives the steps, from any thread.
type Report<'a> = &'a (dyn Fn(FoundStep) + Sync);

/// Founds a cluster of `shards` shards, in which the node is `instance`. Returns what to show.
pub(crate) fn found_cluster(
    settings: &Settings,
    (instance, shards): (Instance, u32),
    report: Report<'_>,
) -> Result<String, Box<dyn Error>> {
    let config = &settings.config;
    let dir = &settings.config.data_dir;
    check_config(config)?;
    check_endpoint(config, &instance)?;
    let id = instance.id.clone();
    let endpoint = instance.endpoint.clone();
    let mut placement = Placement::init(PlacementKind::Sharded, vec![instance], shards.into(), 1)?;
    placement.mark_available(&id);
    check_directory(dir)?;
    let founding = Founding { config, placement };
    if run(founding.is_member())? {
        let dir = dir.display();
        return Ok(format!(
            "{dir} already belongs to node {id} of a cluster: nothing to do\n{ALREADY_FOUNDED}"
        ));
    }
    let _lock = match StartupWait::new(HELD_WAIT_MAX).until_free(|| blocking::lock_dir(dir)) {
        Err(IoError::StillHeld { .. }) => return Err(FoundError::Running(dir.clone()).into()),
        locked => locked?,
    };
    let cluster = run(founding.check())?;
    report(FoundStep::Checked);

    report(FoundStep::Flushing);
    let mut standalone = settings.clone();
    standalone.config.make_standalone();
    let flushed = flush::flush_logs(&standalone)?;
    // A directory with neither a commit log nor a KV store would pass for a new one.
    run(founding.record(cluster))?;
    run(flushed.release_logs())?;
    compact::compact_blocks(&standalone, flushed.epoch, report)?;

    report(FoundStep::Publishing);
    let has_namespace = run(founding.finish(cluster))?;
    let note =
        if has_namespace { String::new() } else { format!("{NO_NAMESPACE} {id}={endpoint}\n") };
    Ok(format!(
        "node {id} at {endpoint} is the only member of cluster {cluster}, with {shards} shards and \
         1 replica\n{note}{NEXT_STEPS}"
    ))
}

/// Runs a step on this thread.
fn run<T, E>(step: impl Future<Output = Result<T, E>>) -> Result<T, FoundError>
where
    FoundError: From<E> + From<IoError>,
{
    Ok(runtime::run_here(Driver::Epoll, Box::pin(step))??)
}

fn check_config(config: &Config) -> Result<(), FoundError> {
    if !config.discovery.is_cluster() {
        return Err(FoundError::NoEtcd);
    }
    if config.role.is_aggregator() {
        return Err(FoundError::Aggregator);
    }
    config.role.has_shards().then_some(()).ok_or(FoundError::Coordinator)
}

/// Rejects an endpoint at which other nodes could not reach this one. A node that listens only on
/// the loopback is meant for a cluster on one machine.
fn check_endpoint(config: &Config, instance: &Instance) -> Result<(), FoundError> {
    let endpoint = instance.endpoint.clone();
    let listen = config.node_listen;
    let ip = instance.hostname.parse::<IpAddr>().ok();
    let is_loopback = ip.is_some_and(|ip| ip.is_loopback()) || instance.hostname == "localhost";
    if ip.is_some_and(|ip| ip.is_unspecified()) {
        return Err(FoundError::Wildcard { endpoint, port: listen.port() });
    }
    if is_loopback && !listen.ip().is_loopback() {
        return Err(FoundError::Loopback { endpoint, listen });
    }

    // Another host may forward a port.
    if is_loopback && instance.port != u32::from(listen.port()) {
        return Err(FoundError::OtherPort { endpoint, listen });
    }
    Ok(())
}

fn check_directory(dir: &Path) -> Result<(), FoundError> {
    data_dir::check(dir)?;
    if !data_dir::has_node_data(dir) {
        return Err(FoundError::NoData(dir.to_owned()));
    }
    let owner = |path: &Path| helper::metadata(path).ok().map(|found| found.uid());
    match (owner(Path::new("/proc/self")), owner(&dir.join("commitlog"))) {
        (Some(0), Some(uid @ 1..)) => Err(FoundError::AsRoot { dir: dir.to_owned(), uid }),
        _ => Ok(()),
    }
}
