//! A model of moves: one shard moves by copy, freeze and finish, while nodes crash and lose their
//! disks. Coordinators may use any placement that ever existed, and nodes adopt epochs as late as
//! they like.
//!
//! There is one write, since the rules never look at what else a replica has. Once it is
//! acknowledged, some disk must have it, and no majority read may miss it. The nodes' own work must
//! be able to end every move and every bootstrap, and to get the write acknowledged.
//!
//! The placements, and what follows from them, come from the real code: see [`placements`]. A pull
//! is one step here and gets what its source has synced; `catching_up` models that step. Deletions,
//! downsampling and several cores are left to the simulator.

mod cases;
mod placements;
mod steps;

use crate::members::Members;
use crate::search::{Model, Violation};
use placements::{Change, History};
use std::fmt;
use std::hash::{Hash, Hasher};
use steps::{Step, Transition};

const NODES: usize = 5;
/// Two nodes that have the shard from the start.
const A: u8 = 0;
const B: u8 = 1;
/// The node that leaves.
const L: u8 = 2;
/// The node that joins, and another.
const N: u8 = 3;
const M: u8 = 4;

const MISSED: Violation = "a majority read misses an acknowledged write";
const LOST: Violation = "an acknowledged write is on no disk";

/// Each one leaves a rule out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SeededBug {
    /// The joiner replaces the leaver at once, and bootstraps like a node that has lost its disk.
    NoFreeze,
    /// The last round uses a source that has not adopted the freeze.
    SourceIgnoresEpoch,
    /// The epoch is checked when a write arrives, but not again after its sync.
    WriteCheckedOnce,
    /// A read succeeds although its node has dropped the shard since it began.
    ReadCheckedOnce,
    /// A coordinator's own node serves it in any epoch.
    OwnNodeIgnoresEpoch,
    /// A read carries the sender's newest epoch instead of the one it was planned with.
    ReadHasNewestEpoch,
    FrozenLeaverIsRead,
    /// The quorum of a frozen shard is a majority of the replicas that serve.
    FrozenJoinerNotCounted,
    JoinerAcknowledges,
    AnySourceIsEnough,
    IncompleteSource,
    /// The sources of an earlier freeze of the same move count.
    SourcesOutliveFreeze,
    /// The finish is not conditional on the freeze that it was sent for.
    FinishWithoutCompare,
    EpochNotDurable,
    /// A node that has lost its disk may start with an old placement.
    OldEpochAfterLoss,
    BootstrapIgnoresEpoch,
    /// A node that starts without shards is complete, and not only at its finish.
    CompleteWithoutShards,
    /// A joiner that has lost its disk bootstraps only the other shards, which it holds.
    BootstrapSkipsFrozenShard,
    /// A joiner keeps its positions in journals when it begins to serve.
    PositionsOutliveFinish,
    /// A leaver keeps its positions in journals when it serves again.
    PositionsOutliveThaw,
    /// A node takes a position in the journal of a node that has another epoch.
    PositionIgnoresEpoch,
}

#[derive(Clone, Copy, Debug)]
struct Move {
    joins: u8,
    /// `None` raises the replication factor.
    leaves: Option<u8>,
}

#[derive(Clone, Copy, Debug)]
struct Case {
    holders: &'static [u8],
    /// They begin in this order, each after the end of the one before.
    moves: &'static [Move],
    /// Whether the first placement already has the first move, which saves states.
    has_begun: bool,
    /// Whether all nodes also hold other shards. Being complete covers all shards of a node.
    has_other_shards: bool,
    /// How often each of these may happen.
    thaws: u8,
    cancels: u8,
    other_changes: u8,
    crashes: u8,
    losses: u8,
    /// The only node that may lose its disk, if not every node may.
    only_loser: Option<u8>,
    /// A node that never hears of a new placement.
    stale: Option<u8>,
    /// A node that follows its peers' journals, and is the primary of digest reads.
    digest_reader: Option<u8>,
    bug: Option<SeededBug>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct State {
    /// What etcd has stored so far: an index into [`Moves::histories`].
    history: u8,
    /// By node: the epoch that it has adopted.
    epochs: [u8; NODES],
    /// The nodes that have the sample on disk.
    has_sample: Members,
    complete: Members,
    write: Write,
    is_acknowledged: bool,
    read: Read,
    is_missed: bool,
    round: Round,
    /// The freeze for which a finish is on its way to etcd.
    finishing: Option<u8>,
    /// The incomplete nodes that have waited for the write timeout.
    waited: Members,
    /// By node: the peers that it has bootstrapped from in its epoch.
    bootstrapped: [Members; NODES],
    /// The journals in which the digest reader has a position.
    positions: Members,
    /// Those of them that have an entry for the reader after that position.
    unread: Members,
    crashes_left: u8,
    losses_left: u8,
}

/// The current attempt of the write.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Write {
    epoch: Option<u8>,
    /// The replicas that have received it and not synced it yet.
    open: Members,
    acks: Members,
    /// Whether it began before the last loss, so that it times out before the bootstrap.
    precedes_loss: bool,
}

/// The read, which begins after the acknowledgment. Only responses without the sample matter.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Read {
    epoch: Option<u8>,
    /// The replicas that have checked its epoch and not responded yet.
    open: Members,
    empty: Members,
}

/// The joiner's last round.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Round {
    freeze: Option<u8>,
    sources: Members,
}

impl State {
    /// What tells the nodes A and B apart, for the most part.
    const fn by_node(&self) -> u128 {
        let Self { epochs: [a, b, l, n, m], write, read, round, .. } = self;
        let done = &self.bootstrapped;

        u128::from_le_bytes([
            *a,
            *b,
            *l,
            *n,
            *m,
            self.has_sample.0,
            self.complete.0,
            write.open.0,
            write.acks.0,
            read.empty.0,
            round.sources.0,
            self.waited.0,
            done[0].0 | done[1].0 | done[2].0 | done[3].0 | done[4].0,
            self.positions.0,
            self.unread.0,
            self.history,
        ])
    }

    fn swap_a_and_b(&mut self) {
        self.epochs.swap(A as usize, B as usize);
        self.bootstrapped.swap(A as usize, B as usize);

        let [a, b, l, n, m] = &mut self.bootstrapped;
        let write = &mut self.write;
        let read = &mut self.read;

        let sets: &mut [&mut Members] = &mut [
            &mut self.has_sample,
            &mut self.complete,
            &mut write.open,
            &mut write.acks,
            &mut read.open,
            &mut read.empty,
            &mut self.round.sources,
            &mut self.waited,
            &mut self.positions,
            &mut self.unread,
            a,
            b,
            l,
            n,
            m,
        ];

        for set in sets {
            set.swap_first_two();
        }
    }
}

/// The derived hash, field by field, would take most of the time of an unoptimized search.
impl Hash for State {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        hasher.write_u128(self.by_node());
        let epochs = [self.write.epoch.unwrap_or(u8::MAX), self.read.epoch.unwrap_or(u8::MAX)];
        let budget = self.crashes_left << 4 | self.losses_left;
        hasher.write_u32(u32::from_le_bytes([epochs[0], epochs[1], budget, self.read.open.0]));
    }
}

struct Moves {
    case: Case,
    histories: Vec<History>,
    /// Whether A and B play the same part, so that states which exchange them count as one.
    is_symmetric: bool,
}

impl fmt::Debug for Moves {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.case.fmt(f)
    }
}

impl Case {
    #[inline(always)]
    const fn has(&self, bug: SeededBug) -> bool {
        matches!(self.bug, Some(seeded) if seeded as u8 == bug as u8)
    }

    fn joiners(&self) -> Members {
        self.moves.iter().map(|one| one.joins).collect()
    }

    fn nodes(&self) -> Members {
        self.holders.iter().copied().chain(self.joiners().iter()).collect()
    }

    fn model(self) -> Moves {
        let moved = self.moves.iter().flat_map(|one| [Some(one.joins), one.leaves]);
        let mut special = moved.chain([self.only_loser, self.stale, self.digest_reader]).flatten();
        let is_symmetric = self.holders == [A, B, L] && special.all(|node| node > B);
        Moves { case: self, histories: placements::histories(&self), is_symmetric }
    }
}

impl Moves {
    /// Every pair of a node in `nodes` and an epoch.
    fn with_epochs(&self, nodes: Members) -> impl Iterator<Item = (u8, u8)> {
        let last = self.histories.iter().map(|history| history.epoch).max().unwrap();
        nodes.iter().flat_map(move |node| (0..=last).map(move |epoch| (node, epoch)))
    }

    /// Every pair of a node in `nodes` and a different node.
    fn with_peers(&self, nodes: Members) -> impl Iterator<Item = (u8, u8)> {
        let peers = self.case.nodes();
        let pairs = nodes.iter().flat_map(move |node| peers.iter().map(move |peer| (node, peer)));
        pairs.filter(|(node, peer)| node != peer)
    }

    fn losers(&self) -> Members {
        let may_lose = |node: &u8| self.case.only_loser.is_none_or(|only| only == *node);
        self.case.nodes().iter().filter(|node| self.case.losses > 0 && may_lose(node)).collect()
    }
}

impl Model for Moves {
    type State = State;
    type Step = Step;

    fn first(&self) -> State {
        let Case { holders, has_other_shards, crashes, losses, .. } = self.case;
        let holders = holders.iter().copied().collect();
        let complete = if has_other_shards { self.case.nodes() } else { holders };
        State { complete, crashes_left: crashes, losses_left: losses, ..State::default() }
    }

    fn work(&self) -> Vec<Step> {
        let nodes = self.case.nodes();
        let joiners = self.case.joiners();
        let adopters = nodes.except(self.case.stale.into_iter().collect());
        let incomplete = if self.case.has(SeededBug::NoFreeze) { joiners } else { self.losers() };
        let mut steps = vec![Step::Freeze, Step::Finish];
        steps.extend(self.with_epochs(adopters).map(|(node, epoch)| Step::Adopt { node, epoch }));
        steps.extend(self.with_peers(joiners).map(|(node, from)| Step::LastRound { node, from }));
        steps.extend(joiners.iter().map(Step::SendFinish));
        steps.extend(incomplete.iter().flat_map(|node| [Step::Wait(node), Step::Complete(node)]));

        let bootstraps = self.with_peers(incomplete);
        steps.extend(bootstraps.map(|(node, from)| Step::Bootstrap { node, from }));
        steps.extend(self.with_epochs(nodes).map(|(node, epoch)| Step::Write { node, epoch }));
        steps.extend(nodes.iter().flat_map(|node| [Step::Receive(node), Step::Sync(node)]));
        steps
    }

    fn events(&self) -> Vec<Step> {
        let nodes = self.case.nodes();
        let crashing = if self.case.crashes > 0 { nodes } else { Members::NONE };
        let mut steps = vec![Step::Begin];
        steps.extend([Change::Thaw, Change::Cancel, Change::OtherShard].map(Step::Change));
        steps.extend(nodes.iter().flat_map(|node| [Step::DropShard(node), Step::Respond(node)]));
        steps.extend(self.with_epochs(nodes).map(|(node, epoch)| Step::Read { node, epoch }));
        steps.extend(self.with_epochs(crashing).map(|(node, epoch)| Step::Crash { node, epoch }));

        let losses = self.with_epochs(self.losers());
        steps.extend(losses.map(|(node, epoch)| Step::Lose { node, epoch }));
        if self.case.has(SeededBug::ReadCheckedOnce) {
            steps.extend(nodes.iter().map(Step::OpenRead));
        }

        for (node, peer) in self.with_peers(self.case.digest_reader.into_iter().collect()) {
            steps.extend([Step::CatchUp { node, peer }, Step::DigestRead { node, peer }]);
        }

        steps
    }

    fn after(&self, state: &State, step: Step) -> Option<State> {
        let history = &self.histories[state.history as usize];
        let mut transition = Transition { case: &self.case, history, state: *state };
        transition.take(step)?;

        let mut next = transition.state;
        if self.is_symmetric {
            next.swap_a_and_b();
            if next.by_node() >= transition.state.by_node() {
                return Some(transition.state);
            }
        }
        Some(next)
    }

    fn violation(&self, state: &State) -> Option<Violation> {
        let is_lost = state.is_acknowledged && state.has_sample.is_empty();
        is_lost.then_some(LOST).or(state.is_missed.then_some(MISSED))
    }

    fn is_settled(&self, state: &State) -> bool {
        // A bootstrap needs all holders, and a move needs its joiner.
        let is_needed = |node| self.case.losses > 0 || self.case.joiners().contains(node);
        let current = self.histories[state.history as usize].current();
        let is_done = current.joiner.is_none() && state.complete.contains_all(current.holders);
        is_done && state.is_acknowledged || self.case.stale.is_some_and(is_needed)
    }
}
