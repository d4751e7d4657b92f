//! The second phase of a run: nothing fails any more, and the cluster must recover by itself.
//!
//! Replicas are compared before anything new is written, since catching up with a new write could
//! bring along what was overlooked before.

use super::machine::{NAMESPACE, name_of};
use super::markers::{self, Target};
use super::readers::{self, Level};
use super::steps::{self, Step};
use super::{
    Event, Simulation, admin, losses, ruler, site, statsd, tenants, tier, until, windows, writers,
};
use std::collections::BTreeMap;

/// Fails the run unless all moves end, all replicas become equal, and all nodes serve and stop.
pub(super) async fn check(sim: &Simulation) {
    tracing::info!("the faults are over");
    if sim.has_lost_majority.get() {
        losses::check_markers(sim).await;
    }

    until("the moves have not ended", async || {
        let ended = end_moves(sim);
        if sim.has_lost_majority.get() {
            losses::accept(sim).await?;
        }
        ended
    })
    .await;
    Box::pin(ruler::check_final(sim, || end_moves(sim))).await;
    Box::pin(site::check_final(sim, || end_moves(sim))).await;

    until("the cluster has not converged", async || {
        // A change that got no response may still have begun a move.
        end_moves(sim)?;
        for node in sim.members() {
            node.ready().await?;
        }
        tier::is_settled(sim).await?;
        losses::accept(sim).await?;
        let stored = compare_digests(sim, NAMESPACE).await?;
        compare_samples(sim, stored).await
    })
    .await;

    losses::check_markers(sim).await;
    Box::pin(windows::check_final(sim, sim.any_node())).await;
    until("the StatsD totals are not read", async || statsd::totals(sim).await).await;
    for namespace in windows::namespaces(sim) {
        until("the windows have not converged", async || compare_digests(sim, &namespace).await)
            .await;
    }

    until("the cluster does not serve", async || serve(sim).await).await;
    Box::pin(tenants::check_final(sim)).await;
    sim.all_nodes().iter().for_each(|node| node.begin_end(None));
    for node in sim.all_nodes() {
        node.ended().await;
    }

    let has_repair = sim.plan.has_repair;
    sim.count(
        if has_repair { Event::ConvergedWithRepair } else { Event::ConvergedWithoutRepair },
        1,
    );
    sim.count(Event::WatchCompacted, sim.etcd.watches_compacted.get());

    for (event, step) in [
        (Event::MoveBegun, Step::Begin),
        (Event::Freeze, Step::Freeze),
        (Event::Finish, Step::Finish),
        (Event::Thaw, Step::Thaw),
        (Event::Cancel, Step::Cancel),
    ] {
        sim.count(event, sim.etcd.count(step));
    }
}

/// Succeeds when no shard moves. Moves must not need a destroyed node that is being replaced.
fn end_moves(sim: &Simulation) -> Result<(), String> {
    if let Some(dead) = sim.destroyed().filter(|dead| !sim.is_leaving(dead)) {
        dead.is_destroyed.set(false);
    }
    sim.start_all();

    let placement = sim.etcd.placement();
    if let Some((joiner, shard)) = steps::moves(&placement).next() {
        return Err(format!("{joiner} still has {shard:?}"));
    }

    for shard in 0..placement.shards {
        let holders = Vec::from_iter(steps::holders(&placement, shard));
        assert!(holders.len() == placement.replicas as usize, "{holders:?} hold shard {shard}");
    }

    Ok(())
}

/// The number of samples, if the replicas of each shard have the same digest and others have freed
/// it.
pub(super) async fn compare_digests(sim: &Simulation, namespace: &str) -> Result<u64, String> {
    let mut first = BTreeMap::new();
    let placement = sim.etcd.placement();

    for node in &sim.machines {
        let mut digests = node.digests(namespace).await?;
        let instance = placement.instances.get(&name_of(node.id));
        for shard in instance.iter().flat_map(|one| &one.shards).map(|shard| shard.id) {
            let own = digests.remove(&shard.to_string()).unwrap_or_default();
            let (other, theirs) = first.entry(shard).or_insert((node, own.clone()));
            if own != *theirs {
                return Err(format!("shard {shard} is {own} at {node:?}, {theirs} at {other:?}"));
            }
        }

        // A node that starts after the cancellation of a frozen move cannot tell whether it had
        // finished, and keeps the copy.
        for shard in sim.etcd.canceled(&name_of(node.id)).iter().filter(|_| node.starts.get() > 1) {
            digests.remove(&shard.to_string());
        }

        if !digests.is_empty() && sim.plan.frees_all() {
            return Err(format!("{node:?} has samples of the shards of others: {digests:?}"));
        }
    }

    Ok(first.values().filter_map(|(_, digest)| digest["samples"].as_u64()).sum())
}

/// Checks that each single replica returns what all do together, which the ledger validates.
/// Digests are only the nodes' own claim.
async fn compare_samples(sim: &Simulation, stored: u64) -> Result<(), String> {
    let all = readers::samples(sim, sim.any_node(), Level::All, None).await?;
    let mut markers = 0;
    for target in [Target::Dropped, Target::Lost] {
        markers += markers::find(sim.any_node(), target, Level::All).await?.0.len();
    }

    let raw = windows::raw(sim, sim.any_node(), Level::All).await?.len();
    let read = all.len() + markers + raw + super::roaming::count_in_cluster(sim).await?;
    let read = read + ruler::count_stored(sim).await? + tenants::count_stored(sim).await?;
    if read as u64 != stored {
        return Err(format!("the digests are of {stored} samples, and {read} are read"));
    }

    for node in &sim.machines {
        let own = readers::samples(sim, node, Level::One, None).await?;
        if let Some(key) = all.keys().chain(own.keys()).find(|at| all.get(at) != own.get(at)) {
            let own = own.get(key);
            let all = all.get(key);
            return Err(format!("sample {key:?} is {own:?} at {node:?}, and {all:?} at all"));
        }
    }

    Ok(())
}

/// Whether a change of the placement reaches all nodes, and each accepts writes and serves reads.
async fn serve(sim: &Simulation) -> Result<(), String> {
    admin::store_again(sim.any_node()).await?;
    admin::all_ready(sim).await?;
    for node in &sim.machines {
        writers::send(sim, node, &mut node.client(), &writers::fresh(sim, node, 0)).await?;
        readers::counts(sim, node, Level::Majority).await?;
        readers::series(sim, node).await?;
    }
    Ok(())
}
