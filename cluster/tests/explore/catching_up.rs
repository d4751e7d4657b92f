//! A model of catch-up: replicas follow each other's journals while batches reach any of them,
//! journals are truncated, and nodes crash and lose their samples.
//!
//! A *round* reads a peer's journal, pulls from the peer's storage, syncs, and stores the position.
//! At its end the follower must have on disk everything that the peer had acknowledged at its
//! start; `moves` relies on that. Rounds must also be able to bring every follower that far.

use crate::search::{Model, STUCK, Violation, assert_found, assert_holds, only_if, spend};
use m3_cluster::topology::journal::{CatchUp, JournalExtent, JournalPosition};

const NODES: usize = 3;
const BATCHES_MAX: usize = 2;

const LACKS: Violation = "a round has ended without a batch that the peer had acknowledged";

/// A bit for each batch.
type Batches = u8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SeededBug {
    NameBeforeSync,
    NamesOutliveLoss,
    SameIdAfterStart,
    NewJournalClaimsAll,
    ForgetsSilently,
    NeverCopies,
    PositionBeforeSync,
    PositionOfCopysEnd,
    PositionsOutliveLoss,
    PulledNamesAreKnown,
}

/// How often each thing may still happen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Budget {
    crashes: u8,
    losses: u8,
    forgettings: u8,
}

#[derive(Clone, Copy, Debug)]
struct Case {
    /// By node: the peers that it follows.
    follows: &'static [&'static [usize]],
    batches: usize,
    budget: Budget,
    bug: Option<SeededBug>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Journal {
    extent: JournalExtent,
    /// By batch: the number of its entry.
    entries: [Option<u8>; BATCHES_MAX],
    /// The batches that need no pull, because they have entries.
    known: Batches,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Round {
    peer: usize,
    reaches: JournalPosition,
    /// The unknown batches that the journal listed; `None` for a copy.
    names: Option<Batches>,
    /// `None` before the pull.
    pulled: Option<Batches>,
    /// Only for the check: what the peer had acknowledged, unless it has lost that since.
    owed: Batches,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Replica {
    /// What a read of its storage finds, synced or not.
    stored: Batches,
    synced: Batches,
    /// What came from a writer and waits for the sync.
    open: Batches,
    /// Only for the check: what the replica has acknowledged and not lost.
    acked: Batches,
    journal: Journal,
    /// By peer, on disk.
    positions: [Option<JournalPosition>; NODES],
    round: Option<Round>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct State {
    replicas: [Replica; NODES],
    budget: Budget,
}

#[derive(Clone, Copy, Debug)]
enum Action {
    Arrive { batch: usize },
    Sync,
    Request { peer: usize },
    Pull,
    StorePosition,
    Forget,
    Crash,
    Lose,
}

impl Journal {
    fn new(log: u64, first: u64) -> Self {
        Self {
            extent: JournalExtent { log, first, end: first },
            entries: [None; BATCHES_MAX],
            known: 0,
        }
    }

    fn enter(&mut self, batches: Batches) {
        for (batch, entry) in self.entries.iter_mut().enumerate() {
            if batches >> batch & 1 == 1 && entry.is_none() {
                *entry = Some(self.extent.end as u8);
                self.extent.end += 1;
            }
        }
        self.known |= batches;
    }

    fn names_from(&self, from: u64) -> Batches {
        let is_listed =
            |batch: &usize| self.entries[*batch].is_some_and(|at| u64::from(at) >= from);
        (0..BATCHES_MAX).filter(is_listed).map(|batch| 1 << batch).sum()
    }

    fn forget_oldest(&mut self, says_so: bool) -> Option<()> {
        let batch = self.entries.iter().position(|at| *at == Some(self.extent.first as u8))?;
        self.entries[batch] = None;
        self.known &= !(1 << batch);
        self.extent.first += u64::from(says_so);
        Some(())
    }
}

impl Case {
    fn has(&self, bug: SeededBug) -> bool {
        self.bug == Some(bug)
    }

    fn at_every_node(&self, actions: impl Fn(usize) -> Vec<Action>) -> Vec<(usize, Action)> {
        let at = |node| actions(node).into_iter().map(move |action| (node, action));
        (0..self.follows.len()).flat_map(at).collect()
    }

    fn request(&self, me: &Replica, peer: usize, other: &Replica) -> Option<Round> {
        only_if(me.round.is_none())?;
        let extent = other.journal.extent;
        let names = match extent.catch_up(me.positions[peer]) {
            CatchUp::From(from) => Some(other.journal.names_from(from) & !me.journal.known),
            CatchUp::Copy if self.has(SeededBug::NeverCopies) => return None,
            CatchUp::Copy => None,
        };
        let pulled = (names == Some(0)).then_some(0);
        Some(Round { peer, reaches: extent.reached(), names, pulled, owed: other.acked })
    }

    fn pull(me: &mut Replica, state: &State) -> Option<()> {
        let round = me.round.take().filter(|round| round.pulled.is_none())?;
        // The peer may have restarted, and no longer have what its journal listed.
        let pulled = state.replicas[round.peer].stored & round.names.unwrap_or(Batches::MAX);
        me.stored |= pulled;
        me.round = Some(Round { pulled: Some(pulled), ..round });
        Some(())
    }

    /// The round of a replica, if only its position is left to be stored.
    fn ended(&self, me: &Replica) -> Option<Round> {
        let round = me.round?;
        only_if(round.pulled? & !me.synced == 0 || self.has(SeededBug::PositionBeforeSync))?;
        Some(round)
    }

    fn store_position(&self, me: &mut Replica, state: &State) -> Option<()> {
        let Round { peer, mut reaches, names, .. } = self.ended(me)?;
        if names.is_none() && self.has(SeededBug::PositionOfCopysEnd) {
            reaches = state.replicas[peer].journal.extent.reached();
        }

        me.positions[peer] = Some(reaches);
        if self.has(SeededBug::PulledNamesAreKnown) {
            me.journal.known |= names.unwrap_or(0);
        }
        me.round = None;
        Some(())
    }

    fn start(&self, me: &mut Replica) {
        let log = me.journal.extent.log + u64::from(!self.has(SeededBug::SameIdAfterStart));
        // Entry 0 stands for what was stored before the start.
        let journal = Journal::new(log, u64::from(!self.has(SeededBug::NewJournalClaimsAll)));
        *me = Replica { stored: me.synced, open: 0, journal, round: None, ..*me };
    }

    fn lose(&self, me: &mut Replica) {
        let known = me.journal.known;
        me.synced = 0;
        me.acked = 0;
        self.start(me);
        if self.has(SeededBug::NamesOutliveLoss) {
            me.journal.known = known;
        }
        if !self.has(SeededBug::PositionsOutliveLoss) {
            me.positions = [None; NODES];
        }
    }
}

impl Model for Case {
    type State = State;
    type Step = (usize, Action);

    fn first(&self) -> State {
        let journal = Journal::new(0, 1);
        let positions = [None; NODES];
        let empty =
            Replica { stored: 0, synced: 0, open: 0, acked: 0, journal, positions, round: None };
        State { replicas: [empty; NODES], budget: self.budget }
    }

    fn work(&self) -> Vec<Self::Step> {
        self.at_every_node(|node| {
            let requests = self.follows[node].iter().map(|peer| Action::Request { peer: *peer });
            requests.chain([Action::Sync, Action::Pull, Action::StorePosition]).collect()
        })
    }

    fn events(&self) -> Vec<Self::Step> {
        self.at_every_node(|_| {
            let arrivals = (0..self.batches).map(|batch| Action::Arrive { batch });
            arrivals.chain([Action::Forget, Action::Crash, Action::Lose]).collect()
        })
    }

    fn after(&self, state: &State, (node, action): Self::Step) -> Option<State> {
        let mut next = *state;
        let me = &mut next.replicas[node];
        let budget = &mut next.budget;

        match action {
            Action::Arrive { batch } => {
                only_if(me.journal.entries[batch].is_none())?;
                me.open |= 1 << batch;
                me.stored |= me.open;
                if self.has(SeededBug::NameBeforeSync) {
                    me.journal.enter(me.open);
                }
            }
            Action::Sync => {
                only_if(me.open != 0 || me.synced != me.stored)?;
                me.synced = me.stored;
                me.acked |= me.open;
                me.journal.enter(std::mem::take(&mut me.open));
            }
            Action::Request { peer } => {
                me.round = Some(self.request(me, peer, &state.replicas[peer])?)
            }
            Action::Pull => Self::pull(me, state)?,
            Action::StorePosition => self.store_position(me, state)?,
            Action::Forget => {
                spend(&mut budget.forgettings)?;
                me.journal.forget_oldest(!self.has(SeededBug::ForgetsSilently))?;
            }
            Action::Crash => spend(&mut budget.crashes).map(|()| self.start(me))?,
            Action::Lose => {
                spend(&mut budget.losses)?;
                self.lose(me);
                let rounds = next.replicas.iter_mut().filter_map(|other| other.round.as_mut());
                rounds.filter(|round| round.peer == node).for_each(|round| round.owed = 0);
            }
        }
        Some(next)
    }

    fn violation(&self, state: &State) -> Option<Violation> {
        let lacks = |me: &Replica| self.ended(me).is_some_and(|round| round.owed & !me.synced != 0);
        state.replicas.iter().any(lacks).then_some(LACKS)
    }

    fn is_settled(&self, state: &State) -> bool {
        state.replicas.iter().zip(self.follows).all(|(me, peers)| {
            me.open == 0 && peers.iter().all(|peer| state.replicas[*peer].acked & !me.synced == 0)
        })
    }
}

const CALM: Budget = Budget { crashes: 0, losses: 0, forgettings: 0 };
const EACH_ONCE: Budget = Budget { crashes: 1, losses: 1, forgettings: 1 };

const ONE_PEER: &[&[usize]] = &[&[1], &[]];
const TWO_PEERS: &[&[usize]] = &[&[1, 2], &[], &[]];
const EACH_OTHER: &[&[usize]] = &[&[1], &[0]];
const ALL_THREE: &[&[usize]] = &[&[1, 2], &[0, 2], &[0, 1]];

/// Each seeded bug is searched for in a case that passes without it.
fn explore(follows: &'static [&[usize]], batches: usize, budget: Budget, bugs: &[SeededBug]) {
    let case = Case { follows, batches, budget, bug: None };
    println!("{case:?}: {} states", assert_holds(&case));
    for bug in bugs {
        let violation = if *bug == SeededBug::NeverCopies { STUCK } else { LACKS };
        assert_found(bug, &Case { bug: Some(*bug), ..case }, violation);
    }
}

#[test]
#[ignore = "system"]
fn a_follower_gets_all_that_a_peer_has_acknowledged() {
    let bugs = [
        SeededBug::NameBeforeSync,
        SeededBug::NamesOutliveLoss,
        SeededBug::NewJournalClaimsAll,
        SeededBug::ForgetsSilently,
        SeededBug::NeverCopies,
        SeededBug::PositionBeforeSync,
        SeededBug::PositionsOutliveLoss,
        SeededBug::PulledNamesAreKnown,
    ];
    explore(ONE_PEER, 1, EACH_ONCE, &bugs);

    let bugs = [SeededBug::SameIdAfterStart, SeededBug::PositionOfCopysEnd];
    explore(ONE_PEER, 2, Budget { losses: 0, ..EACH_ONCE }, &bugs);
}

#[test]
#[ignore = "system"]
fn several_journals_are_followed() {
    explore(TWO_PEERS, 1, Budget { forgettings: 0, ..EACH_ONCE }, &[]);
    explore(EACH_OTHER, 1, Budget { forgettings: 0, ..EACH_ONCE }, &[]);
    if crate::wants_larger_cases() {
        explore(TWO_PEERS, 1, EACH_ONCE, &[]);
        explore(EACH_OTHER, 1, EACH_ONCE, &[]);
        explore(ONE_PEER, 2, EACH_ONCE, &[]);
        explore(TWO_PEERS, 2, Budget { losses: 1, ..CALM }, &[]);
        explore(EACH_OTHER, 2, Budget { crashes: 1, ..CALM }, &[]);
        explore(ALL_THREE, 1, CALM, &[]);
    }
}
