//! The replicas of each shard, and what each may do with it. Pure.
//!
//! A placement lists the shards of each instance, which is what people and M3's tools read. Writes
//! and reads need the inverse: the replicas of a shard. An immutable [`Topology`] is built whenever
//! the placement changes.
//!
//! What a replica may do depends on its state:
//!
//! | state | serves: gets writes, counts for them, may be read |
//! |---|---|
//! | available | yes |
//! | leaving | yes, unless the shard is frozen |
//! | initializing | no: it copies the shard |
//!
//! A frozen shard counts as if it had its new owners and the joining one were down (decision 0040).
//!
//! [`level`] says how many replicas a write or a read needs, [`Acks`] counts the acknowledgments of
//! a write, and [`read_plan`] chooses the replicas for a read.
//!
//! [`journal`] has the positions from which replicas catch up. `cluster/tests` model-checks moves,
//! the counting and the catch-up.
//!
//! Invariant: replicas are sorted by instance id, so all nodes with the same placement choose the
//! same primary.

mod acks;
pub mod journal;
pub mod level;
mod read;

pub use acks::{Acks, Verdict};
pub use level::{BadLevel, ReadLevel, WriteLevel};
pub use read::{
    ConsistencyError, Penalty, PlanOptions, ReadPart, ReadPlan, read_plan, read_plan_with,
};

use std::collections::BTreeMap;
use std::sync::Arc;

use m3_metric::ShardSet;

use crate::placement::{BadPlacement, Instance, Placement, Shard, ShardState};

/// The replicas of every shard of a service. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topology {
    tables: Arc<Tables>,
}

#[derive(Debug, PartialEq, Eq)]
struct Tables {
    /// Sorted by id; a node's number is its index.
    nodes: Vec<Node>,
    groups: Vec<Group>,
    /// The group of each shard.
    group_of: Vec<u32>,
    /// The [`Topology::cutover`] of each shard.
    gains: Vec<i64>,
    epoch: i64,
    /// In the order of their shards.
    moves: Vec<Move>,
    has_frozen: bool,
}

/// A shard that an instance copies, to become an owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    pub shard: u32,
    pub to: Arc<str>,
    pub source: Arc<str>,
    /// Whether the source leaves. Otherwise the move adds a replica.
    pub is_replacement: bool,
    /// The epoch of the freeze, while the shard is frozen.
    pub frozen_at: Option<i64>,
}

#[derive(Debug, PartialEq, Eq)]
struct Node {
    id: Arc<str>,
    /// The groups that it serves.
    groups: Vec<u32>,
    /// The shards that it has or copies.
    held: ShardSet,
    /// See [`Topology::last_gain`].
    last_gain: i64,
}

/// All shards with the same replicas.
#[derive(Debug, PartialEq, Eq)]
struct Group {
    replicas: Vec<Replica>,
    /// The numbers of the serving nodes, ascending.
    nodes: Vec<usize>,
    /// How many replicas a level counts: see [`Topology::owners`].
    owners: u32,
    /// Ascending.
    shards: Vec<u32>,
}

/// A shard on an instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replica {
    pub instance: Arc<str>,
    pub state: ShardState,
    /// Whether the shard is frozen, on whichever instance.
    pub is_frozen: bool,
}

impl Replica {
    /// Whether it gets writes, counts for them and may be read.
    #[must_use]
    pub const fn serves(&self) -> bool {
        self.holds() && !(self.is_frozen && matches!(self.state, ShardState::Leaving))
    }

    /// Whether it has the samples that it acknowledged, even if it does not serve now.
    #[must_use]
    pub const fn holds(&self) -> bool {
        matches!(self.state, ShardState::Available | ShardState::Leaving)
    }
}

/// A replica of a shard: the instance's number, the shard's state there, and whether it is new.
type ShardCopy = (usize, ShardState, bool);

impl Group {
    /// A group without shards yet.
    fn new(ids: &[Arc<str>], held: &[ShardCopy], is_frozen: bool) -> Self {
        let mut group = Self { replicas: vec![], nodes: vec![], owners: 0, shards: vec![] };
        for (node, state, is_new) in held {
            let replica = Replica { instance: Arc::clone(&ids[*node]), state: *state, is_frozen };
            let joins = is_frozen && !replica.holds();
            group.owners += u32::from(replica.serves() || *is_new || joins);
            group.nodes.extend(replica.serves().then_some(*node));
            group.replicas.push(replica);
        }
        debug_assert!(
            group.replicas.is_sorted_by(|a, b| a.instance < b.instance),
            "replicas are sorted by instance id, and no instance has two"
        );
        group
    }

    fn serving(&self) -> impl Iterator<Item = &Replica> {
        self.replicas.iter().filter(|replica| replica.serves())
    }

    fn serving_count(&self) -> u32 {
        u32::try_from(self.nodes.len()).expect("a placement's instances are bounded")
    }
}

impl Topology {
    /// The topology of a placement. Fails if [`Placement::check`] does, since a placement may have
    /// been stored by force.
    pub fn new(placement: &Placement) -> Result<Self, BadPlacement> {
        placement.check()?;
        let ids: Vec<Arc<str>> = placement.instances.keys().map(|id| id.as_str().into()).collect();
        let mut by_shard = vec![Vec::<ShardCopy>::new(); placement.shards as usize];
        let mut gains = vec![0; by_shard.len()];
        let mut is_frozen = vec![false; by_shard.len()];

        for (node, instance) in placement.instances.values().enumerate() {
            for shard in &instance.shards {
                let at = shard.id as usize;
                by_shard[at].push((node, shard.state, is_new(shard)));
                is_frozen[at] |= shard.frozen_at().is_some();
                if shard.state != ShardState::Initializing {
                    gains[at] = shard.cutover_ns.max(gains[at]);
                }
            }
        }

        let node = |(id, instance): (&Arc<str>, &Instance)| {
            let mut held = ShardSet::new(placement.shards.max(1));
            instance.shards.iter().for_each(|shard| held.insert(shard.id));
            let owned = instance.shards.iter().filter(|one| one.state != ShardState::Initializing);
            let last_gain = owned.map(|shard| gains[shard.id as usize]).fold(0, i64::max);
            Node { id: Arc::clone(id), groups: Vec::new(), held, last_gain }
        };
        let mut nodes: Vec<Node> = ids.iter().zip(placement.instances.values()).map(node).collect();
        debug_assert!(nodes.is_sorted_by(|a, b| a.id < b.id), "nodes are sorted by id");
        let mut groups = Vec::<Group>::new();
        let mut known = BTreeMap::new();
        let mut group_of = Vec::with_capacity(by_shard.len());

        for ((shard, held), is_frozen) in (0..placement.shards).zip(&by_shard).zip(is_frozen) {
            let group = *known.entry((held, is_frozen)).or_insert_with(|| {
                groups.push(Group::new(&ids, held, is_frozen));
                groups.len() - 1
            });
            groups[group].shards.push(shard);
            group_of.push(u32::try_from(group).expect("there are no more groups than shards"));
        }

        for (number, group) in (0..).zip(&groups) {
            group.nodes.iter().for_each(|node| nodes[*node].groups.push(number));
        }

        let epoch = placement.cutover_ns;
        let moves = moves_of(placement, &ids, &by_shard);
        let has_frozen = moves.iter().any(|one| one.frozen_at.is_some());
        debug_assert_eq!(
            has_frozen,
            groups.iter().flat_map(|group| &group.replicas).any(|replica| replica.is_frozen),
            "moves and replicas agree on whether a shard is frozen"
        );
        Ok(Self {
            tables: Arc::new(Tables { nodes, groups, group_of, gains, epoch, moves, has_frozen }),
        })
    }

    /// The topology of a standalone node, which has all `shards`.
    #[must_use]
    pub fn standalone(instance: &str, shards: u32) -> Self {
        let id: Arc<str> = instance.into();
        let group = Group::new(&[Arc::clone(&id)], &[(0, ShardState::Available, false)], false);
        let tables = Tables {
            nodes: vec![Node { id, groups: vec![0], held: ShardSet::all(shards), last_gain: 0 }],
            groups: vec![Group { shards: (0..shards).collect(), ..group }],
            group_of: vec![0; shards as usize],
            gains: vec![0; shards as usize],
            epoch: 0,
            moves: Vec::new(),
            has_frozen: false,
        };
        Self { tables: Arc::new(tables) }
    }

    /// Grows with every step of a move; 0 until the first one.
    #[must_use]
    pub fn epoch(&self) -> i64 {
        self.tables.epoch
    }

    /// The moves in progress, in the order of their shards.
    #[must_use]
    pub fn moves(&self) -> &[Move] {
        &self.tables.moves
    }

    #[must_use]
    pub fn has_frozen(&self) -> bool {
        self.tables.has_frozen
    }

    /// The shards that an instance holds or copies.
    #[must_use]
    pub fn held_by(&self, id: &str) -> ShardSet {
        let held = self.node(id).map(|node| self.nodes()[node].held.clone());
        held.unwrap_or_else(|| ShardSet::new(self.shard_count().max(1)))
    }

    /// The ids of the instances that hold or copy a shard, ascending.
    pub fn storing(&self) -> impl Iterator<Item = &Arc<str>> {
        self.nodes().iter().filter(|node| !node.held.is_empty()).map(|node| &node.id)
    }

    /// The last epoch in which a replica began to serve `shard`; 0 if it has never moved.
    #[must_use]
    pub fn cutover(&self, shard: u32) -> i64 {
        self.tables.gains.get(shard as usize).copied().unwrap_or_default()
    }

    /// The last epoch in which some replica began to serve a shard that the instance `id` holds.
    #[must_use]
    pub fn last_gain(&self, id: &str) -> i64 {
        self.node(id).map_or(0, |node| self.nodes()[node].last_gain)
    }

    /// Whether some shard is on more than one instance.
    #[must_use]
    pub fn is_replicated(&self) -> bool {
        self.groups().iter().any(|group| group.replicas.len() > 1)
    }

    /// Whether the holders of `shard` for which `is_source` is true have, together, all that a
    /// joining replica needs: the leaving replica is among them, or the others are no quorum.
    pub fn is_enough(&self, shard: u32, is_source: impl Fn(&str) -> bool) -> bool {
        let mut holders = 0;
        let mut others = 0;
        for replica in self.holders(shard) {
            let is_source = is_source(&replica.instance);
            if is_source && replica.state == ShardState::Leaving {
                return true;
            }
            holders += 1;
            others += u32::from(!is_source);
        }

        others < WriteLevel::Majority.needed(holders)
    }

    fn nodes(&self) -> &[Node] {
        &self.tables.nodes
    }

    fn groups(&self) -> &[Group] {
        &self.tables.groups
    }

    /// The number of the instance `id`.
    fn node(&self, id: &str) -> Option<usize> {
        self.nodes().binary_search_by(|node| (*node.id).cmp(id)).ok()
    }

    fn group(&self, shard: u32) -> Option<&Group> {
        let group = self.tables.group_of.get(shard as usize)?;
        Some(&self.tables.groups[*group as usize])
    }

    #[must_use]
    pub fn shard_count(&self) -> u32 {
        u32::try_from(self.tables.group_of.len()).expect("a placement's shards are bounded")
    }

    /// The ids of all instances, ascending.
    pub fn instances(&self) -> impl Iterator<Item = &Arc<str>> {
        self.nodes().iter().map(|node| &node.id)
    }

    /// The replicas of `shard`; none if there is no such shard.
    #[must_use]
    pub fn replicas(&self, shard: u32) -> &[Replica] {
        self.group(shard).map_or(&[], |group| &group.replicas)
    }

    pub fn serving(&self, shard: u32) -> impl Iterator<Item = &Replica> {
        self.replicas(shard).iter().filter(|replica| replica.serves())
    }

    /// The replicas of `shard` that have its samples: those that serve, and a frozen leaving one.
    pub fn holders(&self, shard: u32) -> impl Iterator<Item = &Replica> {
        self.replicas(shard).iter().filter(|replica| replica.holds())
    }

    /// The number of replicas of `shard` that consistency levels refer to: those that serve it, and
    /// while the shard is new or frozen also those that do not serve it yet.
    ///
    /// The instances of a new placement become available one by one. The first must not count as a
    /// majority, since the others start without its samples.
    #[must_use]
    pub fn owners(&self, shard: u32) -> u32 {
        self.group(shard).map_or(0, |group| group.owners)
    }

    /// The preferred replica for reading `shard`; `None` if nobody serves it yet. Adjacent shards
    /// have different primaries, so that queries use all nodes.
    #[must_use]
    pub fn primary(&self, shard: u32) -> Option<&Replica> {
        let count = self.serving(shard).count();
        self.serving(shard).nth((shard as usize).checked_rem(count)?)
    }

    #[must_use]
    pub fn is_served_by(&self, shard: u32, instance: &str) -> bool {
        self.serving(shard).any(|replica| *replica.instance == *instance)
    }

    /// Whether an instance is among the [`Self::holders`] of any shard.
    #[must_use]
    pub fn is_holder(&self, id: &str) -> bool {
        let mut replicas = self.groups().iter().flat_map(|group| &group.replicas);
        replicas.any(|replica| replica.holds() && *replica.instance == *id)
    }
}

fn moves_of(placement: &Placement, ids: &[Arc<str>], by_shard: &[Vec<ShardCopy>]) -> Vec<Move> {
    let mut moves = Vec::new();
    for (id, instance) in ids.iter().zip(placement.instances.values()) {
        for shard in instance.shards.iter().filter(|shard| shard.is_joining()) {
            let leaves = |(node, state, _): &ShardCopy| {
                *state == ShardState::Leaving && *ids[*node] == *shard.source
            };
            moves.push(Move {
                shard: shard.id,
                to: Arc::clone(id),
                source: shard.source.as_str().into(),
                is_replacement: by_shard[shard.id as usize].iter().any(leaves),
                frozen_at: shard.frozen_at(),
            });
        }
    }

    moves.sort_by_key(|one| one.shard);
    moves
}

/// Whether the instance begins without samples, because the shard has none yet.
fn is_new(shard: &Shard) -> bool {
    shard.state == ShardState::Initializing && shard.source.is_empty()
}

/// M3's error text for an unmet consistency level, with the counts of successful, total and
/// responding replicas.
fn not_met_text(level: &str, [success, of, responded]: [u32; 3], errors: &[String]) -> String {
    let errors = errors.join(" ");
    format!(
        "failed to meet consistency level {level} with {success}/{of} success, {responded} nodes \
         responded, errors: [{errors}]"
    )
}

#[cfg(test)]
mod tests;
