//! Plans reads: every shard is evaluated by exactly one replica, the *primary*. At stronger levels
//! the primary first merges the samples of *second* replicas.
//!
//! The shard number picks the primary among the reachable replicas, sorted by id. So a query uses
//! all nodes, and every coordinator picks the same ones, whose caches are warm. A shard stays on
//! the coordinator's node only if that node can serve it by itself, or if the read is small.
//!
//! [`read_plan_with`] replans some shards when a node fails, and avoids replicas that are up but
//! impaired wherever the level leaves a choice.

use std::collections::BTreeMap;
use std::sync::Arc;

use m3_metric::ShardSet;

use super::{Group, ReadLevel, Topology};

/// Which replicas serve which shards. No shard is in two parts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReadPlan {
    /// In the order of the primaries' ids.
    pub parts: Vec<ReadPart>,
    /// The number of shards read from fewer replicas than the level asks for. Includes shards with
    /// no replica at all, which only [`ReadLevel::None`] allows.
    pub not_met: u32,
}

/// Shards that are read from the same replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadPart {
    /// The replica that evaluates the shards.
    pub primary: Arc<str>,
    /// The replicas that send their samples to the primary, sorted by id.
    pub second: Vec<Arc<str>>,
    pub shards: Arc<ShardSet>,
}

/// Too few replicas are reachable for a consistency level.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unable to satisfy consistency requirements: shards={shards}, err=[{}]", self.reason())]
pub struct ConsistencyError {
    pub level: ReadLevel,
    /// The number of shards with too few reachable replicas.
    pub shards: u32,
    /// The number of owners of the first such shard; `reached` of them are reachable.
    pub owners: u32,
    pub reached: u32,
    /// The unreachable replicas of that shard.
    pub unreachable: Vec<Arc<str>>,
}

impl ConsistencyError {
    fn reason(&self) -> String {
        let errors = self.unreachable.iter();
        let errors = errors.map(|node| format!("error fetching from host {node}: cannot be read"));
        let counts = [self.reached, self.owners, self.reached];
        super::not_met_text(self.level.name(), counts, &errors.collect::<Vec<_>>())
    }
}

/// Plans a read of all shards by a coordinator on node `local`. `is_up` says which nodes may be
/// used, and is also called for `local`. Fails if a shard has too few of them for the level.
///
/// The plan stays valid as long as the topology and the set of live nodes do not change.
pub fn read_plan(
    topology: &Topology,
    level: ReadLevel,
    local: &str,
    is_up: &dyn Fn(&str) -> bool,
) -> Result<ReadPlan, ConsistencyError> {
    read_plan_with(topology, level, local, is_up, PlanOptions::default())
}

/// The cost for a primary (first argument) of reading a replica (second argument), which is the
/// primary itself or a second replica. A plan prefers low costs.
pub type Penalty<'a> = &'a dyn Fn(&str, &str) -> u32;

#[derive(Clone, Copy, Default)]
pub struct PlanOptions<'a> {
    /// Plans only these shards, such as those of a part whose replica has failed or is slow.
    pub only: Option<&'a ShardSet>,
    /// Each shard is read from the replicas with the lowest sum of penalties. `None` means no
    /// penalties.
    pub penalty: Option<Penalty<'a>>,
    /// Whether the read gets as few parts as possible, preferably with this node as their primary.
    pub is_small: bool,
}

/// Indexes of nodes in the topology: the primary first, then the second replicas.
type ReplicaList = Vec<usize>;

/// Like [`read_plan`], chooses the replicas from which each shard is read. The options can restrict
/// the plan to some shards, avoid some replicas, or spread a small read over as few nodes as
/// possible.
pub fn read_plan_with(
    topology: &Topology,
    level: ReadLevel,
    local: &str,
    is_up: &dyn Fn(&str) -> bool,
    PlanOptions { only, penalty, is_small }: PlanOptions<'_>,
) -> Result<ReadPlan, ConsistencyError> {
    let nodes = topology.nodes();
    let up: Vec<bool> = nodes.iter().map(|node| is_up(&node.id)).collect();
    let local = topology.node(local);
    let penalty = |primary: usize, replica: usize| {
        penalty.map_or(0, |of| of(&nodes[primary].id, &nodes[replica].id))
    };
    let mut parts = BTreeMap::<ReplicaList, ShardSet>::new();
    let mut not_met = 0;
    let mut failure: Option<ConsistencyError> = None;

    for group in topology.groups() {
        let wanted =
            group.shards.iter().filter(|shard| only.is_none_or(|set| set.contains(**shard)));
        let reached: Vec<usize> = group.nodes.iter().copied().filter(|node| up[*node]).collect();
        let count = u32::try_from(reached.len()).expect("a placement's instances are bounded");

        if count < level.needed(group.owners) {
            let shards = u32::try_from(wanted.count()).expect("a placement's shards are bounded");
            match &mut failure {
                Some(failure) => failure.shards += shards,
                None if shards > 0 => {
                    failure = Some(consistency_error(topology, group, level, &up, shards));
                }
                None => {}
            }
            continue;
        }

        let mut choices = choices(&reached, level.wanted(group.owners), local, penalty);
        if is_small {
            choices.sort_by_key(|asked| asked.first() != local.as_ref());
            choices.truncate(1);
        }

        let is_met = count >= level.wanted(group.owners);
        for shard in wanted {
            not_met += u32::from(!is_met);
            let Some(choice) = (*shard as usize).checked_rem(choices.len()) else { continue };
            let asked = &choices[choice];
            if let Some(shards) = parts.get_mut(asked) {
                shards.insert(*shard);
            } else {
                let mut shards = ShardSet::new(topology.shard_count());
                shards.insert(*shard);
                parts.insert(asked.clone(), shards);
            }
        }
    }

    if let Some(failure) = failure {
        return Err(failure);
    }

    debug_assert!(
        not_met > 0
            || parts.values().map(ShardSet::len).sum::<u32>() as usize
                == (0..topology.shard_count())
                    .filter(|shard| only.is_none_or(|set| set.contains(*shard)))
                    .count(),
        "a plan that meets its level has exactly one primary for each wanted shard"
    );
    let id = |node: &usize| Arc::clone(&nodes[*node].id);
    let parts = parts.into_iter().map(|(asked, shards)| ReadPart {
        primary: id(&asked[0]),
        second: asked[1..].iter().map(id).collect(),
        shards: Arc::new(shards),
    });
    Ok(ReadPlan { parts: parts.collect(), not_met })
}

/// The candidate lists of replicas to read from, for shards whose reachable replicas are `reached`.
/// Each list has at most `wanted` replicas and begins with a different primary: the replica that
/// evaluates the query, to which the others send their samples. Only the lists with the lowest sum
/// of `penalty` are returned, and only the local node's if it can serve the shards alone. The
/// caller picks one list by the shard's number.
fn choices(
    reached: &[usize],
    wanted: u32,
    local: Option<usize>,
    penalty: impl Fn(usize, usize) -> u32,
) -> Vec<ReplicaList> {
    let from = |first: usize| {
        let mut asked = reached.to_vec();
        asked.rotate_left(first);
        asked[1..].sort_by_key(|second| penalty(reached[first], *second));
        asked.truncate(wanted as usize);
        asked[1..].sort_unstable();
        debug_assert!(!asked[1..].contains(&asked[0]), "a primary is not its own second replica");
        asked
    };
    let mut lists: Vec<_> = (0..reached.len()).map(from).collect();

    let rank = |asked: &ReplicaList| {
        let sum: u32 = asked.iter().map(|replica| penalty(asked[0], *replica)).sum();
        let needs_network = asked != local.as_slice();
        (sum, needs_network)
    };
    let best = lists.iter().map(rank).min();
    lists.retain(|asked| Some(rank(asked)) == best);
    lists
}

fn consistency_error(
    topology: &Topology,
    group: &Group,
    level: ReadLevel,
    up: &[bool],
    shards: u32,
) -> ConsistencyError {
    let unreachable: Vec<Arc<str>> = group
        .nodes
        .iter()
        .filter(|node| !up[**node])
        .map(|node| Arc::clone(&topology.nodes()[*node].id))
        .collect();
    let reached = group.serving_count()
        - u32::try_from(unreachable.len()).expect("a placement's instances are bounded");
    ConsistencyError { level, shards, owners: group.owners, reached, unreachable }
}

#[cfg(test)]
mod tests;
