//! The aggregator tier: its creation, the faults of its members, and their replacement.
//!
//! One aggregator more than the placement names runs as the next candidate. A member of a pair
//! never loses its disk, since it has the only copy of what it took while the other was down.

use super::admin::instance;
use super::machine::{Machine, name_of};
use super::network::{Cuts, with_clock_behind};
use super::plan::Moves;
use super::{Event, Simulation, TIMEOUT, steps, until};
use m3_io::sim::Crash;
use m3_io::time;
use serde_json::{Value, json};
use std::rc::Rc;
use std::time::Duration;

pub(super) const PLACEMENT: &str = "/api/v1/services/m3aggregator/placement";

impl Simulation {
    /// The aggregators that the placement in etcd names.
    pub(super) fn tier_members(&self) -> Vec<Rc<Machine>> {
        let placement = self.etcd.tier();
        let is_named = |node: &&Rc<Machine>| placement.instances.contains_key(&name_of(node.id));
        self.aggregators.iter().filter(is_named).cloned().collect()
    }
}

/// Creates the tier if the plan has it now. Before the first sample it takes over at once.
pub(super) async fn create(sim: &Simulation, has_samples: bool) {
    let Some(tier) = sim.plan.tier.filter(|tier| tier.is_late == has_samples) else { return };
    let sets = sim.aggregators.chunks_exact(tier.members.into()).zip(1..);
    let instances = Vec::from_iter(sets.flat_map(|(members, set)| {
        members.iter().map(move |node| {
            let mut instance = instance(node);
            instance["shardSetId"] = json!(set);
            instance
        })
    }));
    let request = json!({ "numShards": 1 + sim.plan.shards, "instances": instances,
        "replicationFactor": tier.members, "switchAfter": switch_after(sim) });

    until("there is no tier", async || {
        if sim.tier_members().is_empty() {
            let created = init(sim, &request).await?;
            assert_eq!(created["switchAt"].is_null(), !has_samples, "{created}");
        }
        is_settled(sim).await
    })
    .await;
}

/// Requests the creation of the tier.
async fn init(sim: &Simulation, request: &Value) -> Result<Value, String> {
    let path = format!("{PLACEMENT}/init");
    if !sim.plan.has_switch() || !matches!(sim.plan.moves, Moves::Scripted(_)) {
        return sim.any_node().post(&path, request).await;
    }

    // An aggregator that believed its clock would assume that it has the last hour's inputs.
    with_clock_behind(sim, &sim.aggregators[1], async {
        let created = sim.any_node().post(&path, request).await;
        sim.pause(3000, 3000).await;
        created
    })
    .await
}

/// Mostly so short that some series have no sample between the request and the switch.
pub(super) fn switch_after(sim: &Simulation) -> String {
    let most_s = if sim.inputs.chance(700) { 2 } else { 11 };
    format!("{}s", 1 + sim.inputs.below(most_s))
}

/// Succeeds if no shard of the tier moves, and all its members are ready.
pub(super) async fn is_settled(sim: &Simulation) -> Result<(), String> {
    if let Some((joiner, shard)) = steps::moves(&sim.etcd.tier()).next() {
        return Err(format!("the aggregator {joiner} still has {shard:?}"));
    }
    for node in sim.tier_members() {
        node.ready().await?;
    }
    Ok(())
}

/// Injects one outage of the tier, perhaps while a member is replaced.
pub(super) async fn disturb(sim: &Simulation) {
    let members = sim.tier_members();
    let node = sim.one_of(&members);
    let may_lose_disk = sim.plan.has_exact_windows() && is_settled(sim).await.is_ok();

    match sim.below(10) {
        0..3 if !sim.plan.has_exact_windows() => replace_in_pair(sim, node).await,
        0..3 => {
            if may_lose_disk && sim.chance(300) {
                sim.end(node, Some(Crash::Power)).await;
                sim.lose_disk(node);
            }
            replace(sim, node).await;
            sim.pause(0, 1000).await;
            if sim.chance(500) {
                sim.end_somehow(sim.one_of(&sim.aggregators).as_ref()).await;
            }
        }
        3 if may_lose_disk => {
            sim.end_somehow(node).await;
            sim.lose_disk(node);
        }
        3..6 => {
            sim.end_somehow(node).await;
            sim.pause(0, 5000).await;
        }
        6 | 7 => {
            let cuts = Cuts::from_nodes(sim, node.id);
            sim.pause(500, 5000).await;
            cuts.heal(&sim.world);
        }
        _ => black_out(sim).await,
    }
}

/// The leaver must not have the only copy of a sample, so nothing else fails meanwhile.
async fn replace_in_pair(sim: &Simulation, leaver: &Machine) {
    if !sim.plan.has_bad_network {
        sim.pause(4000, 4000).await;
        replace(sim, leaver).await;
        sim.etcd.wait(TIMEOUT, |etcd| steps::moves(&etcd.tier()).next().is_none()).await;
    }
}

async fn replace(sim: &Simulation, leaver: &Machine) {
    let members = sim.tier_members();
    let is_spare = |node: &&Rc<Machine>| members.iter().all(|member| member.id != node.id);
    let Some(joiner) = sim.aggregators.iter().find(is_spare) else { return };
    let request =
        json!({ "leavingInstanceIDs": [name_of(leaver.id)], "candidates": [instance(joiner)] });
    let done = sim.any_node().post(&format!("{PLACEMENT}/replace"), &request).await.map(drop);
    tracing::info!("{joiner:?} replaces {leaver:?}: {done:?}");
    sim.count(Event::AggregatorReplaced, u64::from(done.is_ok()));
}

/// The disks of all aggregators stop syncing, and the power fails after the next acknowledgment.
async fn black_out(sim: &Simulation) {
    sim.aggregators.iter().for_each(|node| node.stall_log());
    sim.pause(100, 600).await;
    let _ = time::timeout(Duration::from_secs(1), sim.acked.notified()).await;
    sim.log_fault(Event::Blackout, &sim.aggregators);
    sim.aggregators.iter().for_each(|node| node.begin_end(Some(Crash::Power)));
    for node in &sim.aggregators {
        node.ended().await;
        node.resume_disk();
    }
}
