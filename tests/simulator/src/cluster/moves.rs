//! The operator moves shards through the placement endpoints: adds, removes and replaces nodes,
//! changes weights, raises the replication factor and cancels moves.
//!
//! Nodes outside of the placement run too. They coordinate requests, and are the next candidates,
//! with what they still have of shards that they gave away.

use super::admin::{PLACEMENT, instance};
use super::machine::{Machine, name_of};
use super::steps;
use super::{Event, Simulation};
use m3_cluster::placement::ShardState;
use serde_json::json;
use std::rc::Rc;

/// The operator raises the replication factor up to this.
const REPLICAS_MAX: u32 = 3;

#[derive(Debug)]
pub(super) enum Operation {
    Add(Rc<Machine>),
    Remove(Rc<Machine>),
    Replace { leaver: Rc<Machine>, joiner: Rc<Machine> },
    Weigh(Rc<Machine>, u64),
    Raise { replicas: u32, joiner: Option<Rc<Machine>> },
    Cancel(Option<Rc<Machine>>),
}

impl Operation {
    /// Sends the request to `node`. With `force` it may overlap other moves.
    pub(super) async fn send(&self, node: &Machine, force: bool) -> Result<(), String> {
        let id = |node: &Rc<Machine>| name_of(node.id);
        let (path, mut body) = match self {
            Self::Add(joiner) => ("", json!({ "instances": [instance(joiner)] })),
            Self::Remove(leaver) => ("/remove", json!({ "instanceIds": [id(leaver)] })),
            Self::Replace { leaver, joiner } => (
                "/replace",
                json!({ "leavingInstanceIDs": [id(leaver)], "candidates": [instance(joiner)] }),
            ),
            Self::Weigh(node, weight) => {
                ("/update", json!({ "instances": [{ "id": id(node), "weight": weight }] }))
            }
            Self::Raise { replicas, joiner } => {
                let instances = Vec::from_iter(joiner.as_deref().map(instance));
                ("/replication", json!({ "replicationFactor": replicas, "instances": instances }))
            }
            Self::Cancel(of) => {
                ("/cancel", json!({ "instanceIds": Vec::from_iter(of.as_ref().map(id)) }))
            }
        };

        if force && !matches!(self, Self::Cancel(_)) {
            body["force"] = json!(true);
        }

        let done = node.post(&format!("{PLACEMENT}{path}"), &body).await.map(drop);
        tracing::info!("{self:?} at {node:?}: {done:?}");
        done
    }
}

impl Simulation {
    pub(super) fn is_moving(&self) -> bool {
        steps::moves(&self.etcd.placement()).next().is_some()
    }

    /// The nodes outside of the placement, in a random order.
    pub(super) fn spares(&self) -> Vec<Rc<Machine>> {
        let mut nodes = self.shuffled();
        nodes.retain(|node| !self.is_member(node));
        nodes
    }

    /// The node that is destroyed and not replaced yet.
    pub(super) fn destroyed(&self) -> Option<&Rc<Machine>> {
        self.machines.iter().find(|node| node.is_destroyed.get() && self.is_member(node))
    }

    /// Whether a node is in the placement only until others have taken its shards.
    pub(super) fn is_leaving(&self, node: &Machine) -> bool {
        self.etcd.placement().instances.get(&name_of(node.id)).is_some_and(|instance| {
            let mut shards = instance.shards.iter();
            shards.len() > 0 && shards.all(|shard| shard.state == ShardState::Leaving)
        })
    }
}

/// Tries to make one change, which faults may prevent.
pub(super) async fn operate(sim: &Simulation) {
    for _ in 0..4 {
        let Some(operation) = choose(sim) else { return };
        let is_overlapping = sim.is_moving();
        if operation.send(sim.any_node(), is_overlapping).await.is_ok() {
            let is_forced = is_overlapping && !matches!(operation, Operation::Cancel(_));
            return sim.count(Event::ForcedMove, u64::from(is_forced));
        }
        sim.pause(50, 500).await;
    }
}

fn choose(sim: &Simulation) -> Option<Operation> {
    let members = sim.members();
    let spare = sim.spares().pop();
    let member = Rc::clone(sim.one_of(&members));
    let replicas = sim.etcd.placement().replicas;
    let has_room = members.len() > replicas as usize;

    // What the manual advises if an owner dies during a move.
    match sim.destroyed().cloned() {
        Some(dead) if sim.is_leaving(&dead) => return None,
        Some(_) if sim.is_moving() => return Some(Operation::Cancel(None)),
        Some(leaver) => match spare {
            Some(joiner) => return Some(Operation::Replace { leaver, joiner }),
            None => return Some(Operation::Remove(leaver)),
        },
        None => {}
    }

    if sim.is_moving() && sim.chance(600) {
        return sim.chance(700).then(|| Operation::Cancel(sim.chance(500).then_some(member)));
    }

    Some(match (sim.below(10), spare) {
        (0..4, joiner) if replicas < REPLICAS_MAX => {
            let joiner = joiner.filter(|_| !has_room || sim.chance(500));
            Operation::Raise { replicas: replicas + 1, joiner }
        }
        (0 | 4..7, Some(joiner)) => Operation::Replace { leaver: member, joiner },
        (1 | 7, _) if has_room => Operation::Weigh(member, 1 + sim.below(4)),
        (2 | 8, _) if has_room => Operation::Remove(member),
        (_, Some(joiner)) => Operation::Add(joiner),
        (_, None) => Operation::Remove(member),
    })
}
