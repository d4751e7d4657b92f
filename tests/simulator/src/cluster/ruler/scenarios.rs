//! Scripted faults of the nodes that lead rule groups. The checks of [`super`] run all the while,
//! and periodic alerts begin and end under every leader.

use super::model::{FAILING, GROUPS, INTERVAL_MS, Output, PERIOD_S, PERIODIC};
use super::{SCRIPTED_RESEND_DELAY_MS, check_stored, expect_firing, groups, turns_after};
use crate::cluster::etcd::Behavior;
use crate::cluster::machine::{Machine, name_of};
use crate::cluster::network::Cuts;
use crate::cluster::readers::list;
use crate::cluster::{Event, Simulation, now_ms, until};
use m3_io::sim::Crash;
use std::rc::Rc;

const KILLS: u32 = 20;
/// From the death of a leader until another node has evaluated its groups.
const FAILOVER_MS_MAX: i64 = 15_000 + INTERVAL_MS;
/// Long enough for an alert to expire unless it is sent again.
pub(in crate::cluster) const EXPIRED_MS: u64 = 5 * SCRIPTED_RESEND_DELAY_MS;

/// The scripts of [`crate::cluster::run_rules`]. The number of each is its first seed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RulerScenario {
    LeadersKilled,
    LeadersKilledWithoutEtcd,
    LeaderReturns,
    NodesPartitioned,
    MajorityKilled,
    ClusterRestarts,
    StandaloneRestarts,
}

impl RulerScenario {
    pub(in crate::cluster) const ALL: [Self; 7] = [
        Self::LeadersKilled,
        Self::LeadersKilledWithoutEtcd,
        Self::LeaderReturns,
        Self::NodesPartitioned,
        Self::MajorityKilled,
        Self::ClusterRestarts,
        Self::StandaloneRestarts,
    ];

    pub(in crate::cluster) async fn play(self, sim: &Simulation) {
        sim.pause(0, 10_000).await;
        match self {
            Self::LeadersKilled => kill_leaders(sim).await,
            Self::LeadersKilledWithoutEtcd => {
                sim.log_fault(Event::EtcdFault, ());
                sim.etcd.set_all(*sim.one_of(&[Behavior::Silent, Behavior::Leaderless]));
                kill_leaders(sim).await;
            }
            Self::LeaderReturns => leader_returns(sim).await,
            Self::NodesPartitioned => partition_nodes(sim).await,
            Self::MajorityKilled => kill_majority(sim).await,
            Self::ClusterRestarts | Self::StandaloneRestarts => restart_all(sim).await,
        }

        check_stored(sim, || Ok(Rc::clone(sim.any_node()))).await;
        until("a failure is still reported", async || expect_firing(sim, FAILING, false)).await;
    }
}

/// A group, the node that leads it, and the other nodes.
pub(in crate::cluster) async fn any_leader(
    sim: &Simulation,
) -> (&'static str, Rc<Machine>, Vec<Rc<Machine>>) {
    let name = *sim.one_of(&GROUPS);
    until("a group has no leader", async || {
        let groups = groups(sim, sim.any_node()).await?;
        let group = groups.iter().find(|group| group["name"] == name).ok_or(name)?;
        let mut nodes = sim.shuffled();
        let leader = nodes.iter().position(|node| group["leader"] == name_of(node.id));
        Ok((name, nodes.remove(leader.ok_or(name)?), nodes))
    })
    .await
}

async fn wait_for_failover(sim: &Simulation, survivor: &Machine) {
    let lost_ms = now_ms();
    until("no node takes over", async || turns_after(sim, survivor, lost_ms).await).await;

    let took_ms = now_ms() - lost_ms;
    assert!(took_ms <= FAILOVER_MS_MAX, "a failover takes {took_ms} ms");
    sim.log_fault(Event::RulerFailover, took_ms);
}

/// Waits until a few milliseconds into the next turn of a group.
async fn wait_for_turn(sim: &Simulation, group: &str) {
    let first_ms = sim.ruler.first_turns_ms.borrow()[group];
    let left_ms = (first_ms - now_ms()).rem_euclid(INTERVAL_MS).unsigned_abs();
    sim.pause(left_ms, left_ms + 20).await;
}

async fn kill_leaders(sim: &Simulation) {
    for _ in 0..KILLS {
        let (group, leader, others) = any_leader(sim).await;
        if sim.chance(500) {
            wait_for_turn(sim, group).await;
        }
        sim.end(&leader, Some(*sim.one_of(&[Crash::Process, Crash::Power]))).await;

        // Some are back before the others have noticed.
        if sim.chance(200) {
            sim.start_all();
        }
        wait_for_failover(sim, &others[0]).await;

        sim.start_all();
        for node in &sim.machines {
            until("a node does not return", async || node.ready().await).await;
        }
        sim.pause(0, 4000).await;
    }
}

/// A leader resolves an alert and is cut off. It returns when its successor has fired that alert.
async fn leader_returns(sim: &Simulation) {
    let (group, leader, others) = any_leader(sim).await;
    let alert = Output::all(PERIODIC).find(|alert| alert.group == group).expect("each has some");
    let wait_until_firing = async |is_firing| {
        let holds = || sim.ruler.alertmanager.is_firing(&alert) == is_firing;
        until("an alert does not change", async || holds().then_some(()).ok_or(group.into())).await;
    };
    wait_until_firing(true).await;
    wait_until_firing(false).await;

    wait_for_turn(sim, group).await;
    let cuts = Cuts::from_nodes(sim, leader.id);
    wait_for_failover(sim, &others[0]).await;
    wait_until_firing(true).await;
    sim.pause(SCRIPTED_RESEND_DELAY_MS, SCRIPTED_RESEND_DELAY_MS + 2000).await;

    cuts.heal(&sim.world);
    sim.pause(PERIOD_S as u64 * 500, PERIOD_S as u64 * 500).await;
}

async fn partition_nodes(sim: &Simulation) {
    wait_for_turn(sim, GROUPS[0]).await;
    let cuts = Vec::from_iter(sim.machines.iter().map(|node| Cuts::from_nodes(sim, node.id)));
    expect_visible_failure(sim, sim.any_node()).await;
    cuts.into_iter().for_each(|cuts| cuts.heal(&sim.world));
}

/// The survivor must keep alerts firing that it has never evaluated.
async fn kill_majority(sim: &Simulation) {
    let (_, leader, others) = any_leader(sim).await;
    sim.end_somehow(&leader).await;
    sim.end_somehow(&others[0]).await;
    expect_visible_failure(sim, &others[1]).await;
    sim.start_all();
}

async fn expect_visible_failure(sim: &Simulation, node: &Machine) {
    sim.pause(EXPIRED_MS, EXPIRED_MS + 5000).await;
    assert_eq!(expect_firing(sim, FAILING, true), Ok(()), "a failure is not sent");

    let groups = until("the rules are not listed", async || groups(sim, node).await).await;
    assert_eq!(groups.len(), GROUPS.len());
    for rule in groups.iter().flat_map(|group| list(&group["rules"])) {
        let has_reason = rule["lastError"].as_str().is_some_and(|error| !error.is_empty());
        assert!(rule["health"] == "err" && has_reason, "without a quorum, {node:?} lists {rule}");
    }
}

async fn restart_all(sim: &Simulation) {
    for crash in [None, Some(Crash::Process), Some(Crash::Power)] {
        wait_for_turn(sim, GROUPS[0]).await;
        for node in &sim.machines {
            sim.end(node, crash).await;
        }
        sim.pause(4000, 8000).await;

        for node in sim.shuffled() {
            sim.start(&node);
            sim.pause(0, 1000).await;
        }
        check_stored(sim, || Ok(Rc::clone(sim.any_node()))).await;
        sim.pause(4000, 10_000).await;
    }
}
