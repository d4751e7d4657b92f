//! Counting acknowledgments: every node may acknowledge a write or fail, in any order and any
//! number of times.
//!
//! The verdict of [`Acks`] is compared with a count by shard, made from the placement. And once a
//! write has a majority, every plan of a majority read must reach a node that has it.

use crate::members::Members;
use crate::search::{Model, STUCK, Violation, assert_found, assert_holds, only_if};
use m3_cluster::placement::{Instance, Placement, PlacementKind, Shard, ShardState};
use m3_cluster::topology::{Acks, ReadLevel, Topology, Verdict, WriteLevel, read_plan};
use m3_metric::ShardSet;
use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};

const IDS: [&str; 7] = ["a", "b", "c", "d", "e", "f", "g"];
const SHARDS: u32 = 3;

const TOO_EARLY: Violation = "a write is acknowledged that too few have";
const WRONG_VERDICT: Violation = "a write waits or fails against the count";
const MISSED: Violation = "a majority read reaches no replica that has the write";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SeededBug {
    OneIsMajority,
    OnlyFirstShardCounted,
    JoinerCountsForLeaver,
    RepetitionCounts,
    FailureIsFinal,
    NoTimeout,
    ReadsOneReplica,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Only the first node serves its shards yet.
    New,
    Served,
    /// A shard moves from the first node to one that had none.
    Moving,
}

#[derive(Clone, Copy, Debug)]
struct Case {
    nodes: u8,
    replicas: u8,
    stage: Stage,
    level: WriteLevel,
    /// A bit for each shard that the write touches.
    touched: u8,
    bug: Option<SeededBug>,
}

#[derive(Debug)]
struct Counting {
    case: Case,
    topology: Topology,
    /// The nodes that serve each touched shard.
    serving: Vec<Members>,
    /// The nodes that reads of the touched shards may use.
    readers: BTreeSet<Members>,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Ack(u8),
    Fail(u8),
    Timeout,
}

#[derive(Clone, PartialEq, Eq)]
struct State {
    acks: Acks,
    acked: Members,
    failed: Members,
}

impl Hash for State {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (self.acked, self.failed).hash(hasher);
    }
}

fn id(node: u8) -> &'static str {
    IDS[usize::from(node)]
}

fn number(id: &str) -> u8 {
    id.as_bytes()[0] - b'a'
}

impl Case {
    fn shards(self) -> impl Iterator<Item = u32> {
        (0..SHARDS).filter(move |shard| self.touched >> shard & 1 == 1)
    }

    fn placement(self) -> Placement {
        let instance =
            |node| Instance { isolation_group: id(node).into(), ..Instance::local(id(node), 9000) };
        let kind = PlacementKind::Sharded;
        let instances = (0..self.nodes).map(instance).collect();
        let mut placement =
            Placement::init(kind, instances, SHARDS.into(), self.replicas.into()).unwrap();
        let available = if self.stage == Stage::New { 1 } else { self.nodes };
        (0..available).for_each(|node| placement.mark_available(id(node)));

        if self.stage == Stage::Moving {
            let moved = &mut placement.instances.get_mut(id(0)).unwrap().shards[0];
            moved.state = ShardState::Leaving;
            let copy = Shard { state: ShardState::Initializing, source: id(0).into(), ..*moved };
            let joiner = Instance { shards: vec![copy], ..instance(self.nodes) };
            placement.instances.insert(joiner.id.clone(), joiner);
        }
        placement
    }

    /// The nodes that a majority read of a touched shard may go to, whoever is up.
    fn readers(self, topology: &Topology) -> BTreeSet<Members> {
        let reads_one = self.bug == Some(SeededBug::ReadsOneReplica);
        let level = if reads_one { ReadLevel::One } else { ReadLevel::Majority };
        let mut readers = BTreeSet::new();
        for up in 0..2_u32 << self.nodes {
            let is_up = |id: &str| up >> number(id) & 1 == 1;
            let Ok(plan) = read_plan(topology, level, id(0), &is_up) else { continue };
            for shard in self.shards() {
                let mut parts = plan.parts.iter().filter(|part| part.shards.contains(shard));
                let part = parts.next().expect("every shard is read");
                assert!(parts.next().is_none(), "{self:?}: shard {shard} is read twice");
                let replicas = part.second.iter().chain([&part.primary]);
                readers.insert(replicas.map(|id| number(id)).collect());
            }
        }

        readers
    }

    fn model(self) -> Counting {
        let placement = self.placement();
        let topology = Topology::new(&placement).unwrap();
        let serving = self.shards().map(|shard| {
            let serves = |one: &Shard| one.id == shard && one.state != ShardState::Initializing;
            let all = placement.instances.values();
            all.filter(|one| one.shards.iter().any(serves)).map(|one| number(&one.id)).collect()
        });
        let serving = serving.collect();
        let readers = self.readers(&topology);
        Counting { case: self, topology, serving, readers }
    }
}

impl Counting {
    fn has(&self, bug: SeededBug) -> bool {
        self.case.bug == Some(bug)
    }

    /// The nodes plus one that is joining or unknown.
    fn everybody(&self) -> Members {
        (0..=self.case.nodes).collect()
    }

    /// Whether every touched shard has enough replicas without `missing`.
    fn is_enough_without(&self, missing: Members) -> bool {
        let replicas = u32::from(self.case.replicas);
        let mut counts = self.serving.iter().map(|serving| serving.except(missing).len());
        counts.all(|count| match self.case.level {
            WriteLevel::None => true,
            WriteLevel::One => count > 0,
            WriteLevel::Majority => 2 * count > replicas,
            WriteLevel::All => count == replicas,
        })
    }

    /// The node that an acknowledgment of `node` is attributed to.
    fn credited(&self, state: &State, node: u8) -> Option<u8> {
        match self.case.bug {
            Some(SeededBug::JoinerCountsForLeaver) if node == self.case.nodes => Some(0),
            Some(SeededBug::RepetitionCounts) if state.acked.contains(node) => Some(node + 1),
            Some(SeededBug::FailureIsFinal) if state.failed.contains(node) => None,
            _ => Some(node),
        }
    }
}

impl Model for Counting {
    type State = State;
    type Step = Step;

    fn first(&self) -> State {
        let mut touched = ShardSet::new(SHARDS);
        let counted = if self.has(SeededBug::OnlyFirstShardCounted) { 1 } else { usize::MAX };
        for shard in self.case.shards().take(counted) {
            touched.insert(shard);
        }
        let level =
            if self.has(SeededBug::OneIsMajority) { WriteLevel::One } else { self.case.level };
        let acks = Acks::new(&self.topology, level, touched);
        State { acks, acked: Members::NONE, failed: Members::NONE }
    }

    fn work(&self) -> Vec<Step> {
        vec![Step::Timeout]
    }

    fn events(&self) -> Vec<Step> {
        self.everybody().iter().flat_map(|node| [Step::Ack(node), Step::Fail(node)]).collect()
    }

    fn after(&self, state: &State, step: Step) -> Option<State> {
        let mut next = state.clone();
        match step {
            Step::Ack(node) => {
                next.acked = next.acked.with(node);
                if let Some(credited) = self.credited(state, node) {
                    next.acks.ack(id(credited));
                }
            }
            Step::Fail(node) => {
                next.failed = next.failed.with(node);
                next.acks.fail(id(node), "");
            }
            Step::Timeout => {
                only_if(!self.has(SeededBug::NoTimeout))?;
                next.failed = self.everybody();
                next.acks.fail_pending("");
            }
        }

        next.failed = next.failed.except(next.acked);
        Some(next)
    }

    fn violation(&self, state: &State) -> Option<Violation> {
        let is_met = self.is_enough_without(self.everybody().except(state.acked));
        let may_be_met = self.is_enough_without(state.failed);
        let is_guaranteed = matches!(self.case.level, WriteLevel::Majority | WriteLevel::All);
        let misses = |replicas: &Members| replicas.except(state.acked) == *replicas;
        match state.acks.verdict() {
            Verdict::Met if !is_met => Some(TOO_EARLY),
            Verdict::Met => (is_guaranteed && self.readers.iter().any(misses)).then_some(MISSED),
            Verdict::Waiting => (is_met || !may_be_met).then_some(WRONG_VERDICT),
            Verdict::Failed(_) => may_be_met.then_some(WRONG_VERDICT),
        }
    }

    fn is_settled(&self, state: &State) -> bool {
        state.acks.verdict() != Verdict::Waiting
    }
}

#[test]
#[ignore = "system"]
fn a_verdict_is_what_a_count_by_shard_says() {
    let nodes_max = if crate::wants_larger_cases() { 6 } else { 4 };
    let sizes = (1..=nodes_max).flat_map(|nodes| (1..=nodes).map(move |of| (nodes, of)));
    let mut cases = 0;
    let mut states = 0;

    for (nodes, replicas) in sizes {
        for stage in [Stage::New, Stage::Served, Stage::Moving] {
            for level in WriteLevel::ALL {
                for touched in 0..1 << SHARDS {
                    let case = Case { nodes, replicas, stage, level, touched, bug: None };
                    states += assert_holds(&case.model());
                    cases += 1;
                }
            }
        }
    }

    println!("counting, up to {nodes_max} nodes: {cases} cases, {states} states");
}

#[test]
#[ignore = "system"]
fn every_seeded_bug_is_found() {
    for (bug, touched, violation) in [
        (SeededBug::OneIsMajority, 0b001, TOO_EARLY),
        (SeededBug::OnlyFirstShardCounted, 0b111, TOO_EARLY),
        (SeededBug::JoinerCountsForLeaver, 0b001, TOO_EARLY),
        (SeededBug::RepetitionCounts, 0b001, TOO_EARLY),
        (SeededBug::FailureIsFinal, 0b001, WRONG_VERDICT),
        (SeededBug::NoTimeout, 0b001, STUCK),
        (SeededBug::ReadsOneReplica, 0b001, MISSED),
    ] {
        let stage = Stage::Moving;
        let level = WriteLevel::Majority;
        let case = Case { nodes: 4, replicas: 3, stage, level, touched, bug: Some(bug) };
        assert_found(bug, &case.model(), violation);
    }
}
