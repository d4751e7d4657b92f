//! Who has which samples: names of batches, and positions in the journals of peers.
//!
//! Every batch of a write has a name. A core enters it into its journal once the batch is synced.
//! The journal is in memory: it gets a new id at every start, and it forgets its oldest entries.
//!
//! For each journal of each peer a core keeps a [`Position`]: what stands before it and concerns
//! the core's shards is on the core's own disk, too. From there it catches up: it asks for the
//! names that follow, and pulls from the peer's storage what it does not know. If the journal
//! cannot tell everything since that position, the core compares all that the peer has.
//!
//! So parts may arrive in any order and any number of times, and a writer that dies leaves no gap:
//! what it sent to one replica, the others find there. To forget a name or a position costs a
//! second comparison, and nothing else.
//!
//! Always holds: a position is stored only after the sync of what was pulled. Who has lost
//! samples compares everything, wherever the positions are.

use m3_metric::wire::record;

/// A place in the journal of one core of a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Position {
    /// The journal's random id.
    pub log: u64,
    /// The number of the first entry that is not covered.
    pub frame: u64,
}

record!(Position { log, frame });

/// What a core's journal can tell its peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Extent {
    pub log: u64,
    /// The oldest entry that it still has. 0 says that the journal tells all that the core has, so
    /// one that begins beside stored samples begins at 1.
    pub first: u64,
    /// The number after the last entry.
    pub end: u64,
}

/// How a core gets what a peer has beyond a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CatchUp {
    /// By the names in the journal from this entry on.
    From(u64),
    /// By a copy of the shards that both have: the journal does not tell everything.
    Copy,
}

impl Extent {
    /// How to catch up from `position`. `None` is the beginning, and so is a position in another
    /// journal.
    #[must_use]
    pub fn catch_up(&self, position: Option<Position>) -> CatchUp {
        let known = position.filter(|position| position.log == self.log);
        let from = known.map_or(0, |position| position.frame);
        if from >= self.first { CatchUp::From(from) } else { CatchUp::Copy }
    }

    /// The position of a core that has synced everything up to here. A copy reaches the extent of
    /// the moment when it began, not of that when it ends.
    #[must_use]
    pub const fn reached(&self) -> Position {
        Position { log: self.log, frame: self.end }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_journal_that_does_not_tell_everything_is_copied() {
        let extent = Extent { log: 7, first: 3, end: 9 };
        let from = |log, frame| extent.catch_up(Some(Position { log, frame }));
        assert_eq!(from(7, 3), CatchUp::From(3));
        assert_eq!(from(7, 2), CatchUp::Copy, "it needs an entry that is forgotten");
        assert_eq!(from(8, 6), CatchUp::Copy, "a position in the journal of an earlier start");
        assert_eq!(extent.catch_up(None), CatchUp::Copy);
        let new = Extent { first: 0, ..extent };
        assert_eq!(new.catch_up(None), CatchUp::From(0));
        assert_eq!(new.catch_up(Some(extent.reached())), CatchUp::From(9));
    }
}
