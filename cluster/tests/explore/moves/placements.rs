//! Every sequence of placements that a case can store in etcd.
//!
//! The real [`Placement`] makes each change, and the real [`Topology`] says who serves, how many
//! count and which sources are enough. That is done once, before the search, whose states only name
//! a [`History`]. An epoch of the model is the index of a placement in its history.

use super::{Case, NODES, SeededBug};
use crate::members::Members;
use crate::search::{only_if, spend};
use m3_cluster::placement::{Instance, Operation, Placement, PlacementKind};
use m3_cluster::topology::{ReadLevel, Topology, WriteLevel};

const IDS: [&str; NODES] = ["a", "b", "l", "n", "m"];
const SHARD: u32 = 0;
const EPOCHS_MAX: usize = 10;
/// The clock stands still, and epochs must grow nonetheless.
const NOW_NS: i64 = 1_000;

#[derive(Clone, Copy, Debug)]
pub enum Change {
    Begin,
    Freeze,
    Finish,
    Thaw,
    Cancel,
    /// A step of another shard's move, which changes only the epoch.
    OtherShard,
}

const CHANGES: [Change; 6] = [
    Change::Begin,
    Change::Freeze,
    Change::Finish,
    Change::Thaw,
    Change::Cancel,
    Change::OtherShard,
];

/// What one placement says about the shard.
#[derive(Clone, Copy, Default)]
pub struct Rules {
    pub holders: Members,
    pub serving: Members,
    /// Both are those that serve, unless a bug is seeded.
    pub written_to: Members,
    pub read_from: Members,
    /// The nodes that must not drop it.
    pub keeping: Members,
    pub joiner: Option<u8>,
    /// The epoch of its freeze.
    pub frozen_at: Option<u8>,
    pub write_quorum: u32,
    pub read_quorum: u32,
    /// By set of nodes: whether these are enough as the sources of a last round.
    pub is_enough: [bool; 1 << NODES],
    /// By node: see [`Topology::last_gain`].
    pub last_gains: [i64; NODES],
}

pub struct History {
    /// By epoch.
    pub rules: [Rules; EPOCHS_MAX],
    /// The newest epoch.
    pub epoch: u8,
    /// By change: the history after it, if it is possible.
    pub after: [Option<u8>; CHANGES.len()],
}

impl History {
    #[inline(always)]
    pub const fn current(&self) -> &Rules {
        &self.rules[self.epoch as usize]
    }
}

/// All histories of a case. The first is the one at the start.
pub fn histories(case: &Case) -> Vec<History> {
    let instances = case.holders.iter().map(|node| instance(*node)).collect();
    let replicas = case.holders.len().try_into().unwrap();
    let mut placement = Placement::init(PlacementKind::Sharded, instances, 1, replicas).unwrap();
    case.holders.iter().for_each(|node| placement.mark_available(id(*node)));

    let mut left = *case;
    if case.has_begun {
        apply(Change::Begin, &mut placement, &mut left).unwrap();
    }

    let mut all = Vec::new();
    extend(&mut all, &[placement], left);
    all
}

/// Adds the history of `placements` and all that continue it within the budget of `left`.
fn extend(all: &mut Vec<History>, placements: &[Placement], left: Case) -> u8 {
    let topologies: Vec<_> = placements.iter().map(|one| Topology::new(one).unwrap()).collect();
    let epochs: Vec<_> = topologies.iter().map(Topology::epoch).collect();
    assert!(epochs.is_sorted_by(|earlier, later| earlier < later), "epochs {epochs:?}");

    let number = all.len();
    let last = placements.len() - 1;
    let mut rules = [Rules::default(); EPOCHS_MAX];
    for (epoch, topology) in topologies.iter().enumerate() {
        rules[epoch] = Rules::new(topology, &epochs);
        rules[epoch].seed_bug(&left);
    }

    all.push(History { rules, epoch: last as u8, after: Default::default() });
    for change in CHANGES {
        let mut next = placements[last].clone();
        let mut left = left;
        if apply(change, &mut next, &mut left).is_some() {
            let longer = extend(all, &[placements, &[next]].concat(), left);
            all[number].after[change as usize] = Some(longer);
        }
    }

    number.try_into().unwrap()
}

/// Makes a change and takes it from the budget. `None` if it is not possible.
fn apply(change: Change, placement: &mut Placement, left: &mut Case) -> Option<()> {
    let topology = Topology::new(placement).unwrap();
    let moving = topology.moves().first();

    match change {
        Change::Begin => {
            let (next, later) = left.moves.split_first()?;
            let holds = |node| topology.held_by(id(node)).contains(SHARD);
            only_if(moving.is_none() && !holds(next.joins) && next.leaves.is_none_or(holds))?;
            left.moves = later;

            let added = vec![instance(next.joins)];
            let operation = match next.leaves {
                Some(node) => {
                    Operation::Replace { leaving: vec![id(node).into()], candidates: added }
                }
                None => Operation::Raise { replicas: i64::from(placement.replicas) + 1, added },
            };
            operate(placement, &operation);
            if left.has(SeededBug::NoFreeze) {
                apply(Change::Freeze, placement, left).unwrap();
                apply(Change::Finish, placement, left).unwrap();
            }
        }
        Change::Freeze => only_if(placement.freeze(&moving?.to, &[SHARD], NOW_NS))?,
        Change::Finish => {
            let joiner = &moving?.to;
            let frozen_at = moving?.frozen_at?;
            assert!(!placement.finish(joiner, &[(SHARD, frozen_at - 1)], NOW_NS));
            assert!(placement.finish(joiner, &[(SHARD, frozen_at)], NOW_NS));
        }
        Change::Thaw => {
            spend(&mut left.thaws)?;
            assert!(placement.thaw(moving?.frozen_at?, NOW_NS));
        }
        Change::Cancel => {
            spend(&mut left.cancels)?;
            operate(placement, &Operation::Cancel(vec![moving?.to.to_string()]));
        }
        Change::OtherShard => {
            spend(&mut left.other_changes)?;
            placement.next_epoch(NOW_NS);
        }
    }
    Some(())
}

fn operate(placement: &mut Placement, operation: &Operation) {
    *placement = placement.apply(operation, "embedded", false, NOW_NS).unwrap();
}

impl Rules {
    /// `epochs` are the real epochs of the history.
    fn new(topology: &Topology, epochs: &[i64]) -> Self {
        let nodes = || 0..NODES as u8;
        let moving = topology.moves().first();
        let frozen_at = moving.and_then(|one| one.frozen_at);
        let is_enough = |set: usize| {
            moving.is_some() && topology.is_enough(SHARD, |id| set >> number(id) & 1 == 1)
        };
        let serving = topology.serving(SHARD).map(|one| number(&one.instance)).collect();

        Self {
            holders: topology.holders(SHARD).map(|one| number(&one.instance)).collect(),
            serving,
            written_to: serving,
            read_from: serving,
            keeping: nodes().filter(|node| topology.held_by(id(*node)).contains(SHARD)).collect(),
            joiner: moving.map(|one| number(&one.to)),
            frozen_at: frozen_at.map(|epoch| epochs.binary_search(&epoch).unwrap() as u8),
            write_quorum: WriteLevel::Majority.needed(topology.owners(SHARD)),
            read_quorum: ReadLevel::Majority.needed(topology.owners(SHARD)),
            is_enough: std::array::from_fn(is_enough),
            last_gains: IDS.map(|id| topology.last_gain(id)),
        }
    }

    fn seed_bug(&mut self, case: &Case) {
        match case.bug {
            Some(SeededBug::JoinerAcknowledges) => {
                self.written_to = self.serving.iter().chain(self.joiner).collect();
            }
            Some(SeededBug::FrozenLeaverIsRead) => self.read_from = self.holders,
            Some(SeededBug::FrozenJoinerNotCounted) => {
                self.write_quorum = WriteLevel::Majority.needed(self.serving.len());
                self.read_quorum = self.write_quorum;
            }
            Some(SeededBug::AnySourceIsEnough) => self.is_enough[1..].fill(true),
            _ => {}
        }
    }
}

fn id(node: u8) -> &'static str {
    IDS[usize::from(node)]
}

fn number(id: &str) -> u8 {
    IDS.iter().position(|known| *known == id).unwrap() as u8
}

fn instance(node: u8) -> Instance {
    Instance { isolation_group: id(node).into(), ..Instance::local(id(node), 9000) }
}
