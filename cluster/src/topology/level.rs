//! Consistency levels: how many replicas of each shard must acknowledge a write or serve a read.
//! Names and error texts are M3's.
//!
//! Levels refer to the shard's [owners](super::Topology::owners): the replicas that serve it, and
//! those of a new shard that do not serve it yet.

use std::fmt;
use std::str::FromStr;

/// The settings in the KV store that hold the levels, as M3 names them.
pub const WRITE_LEVEL: &str = "m3db.client.write-consistency-level";
pub const READ_LEVEL: &str = "m3db.client.read-consistency-level";

/// How many replicas of every touched shard must have a write on disk before it is acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WriteLevel {
    /// Waits for no replica.
    None,
    One,
    /// A quorum: more than half of the replicas.
    #[default]
    Majority,
    All,
}

/// How many replicas of every shard a read takes samples from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReadLevel {
    /// One replica; shards without any are left out.
    None,
    One,
    /// A quorum, or as many replicas as are reachable.
    #[default]
    UnstrictMajority,
    /// A quorum: more than half of the replicas.
    Majority,
    /// All replicas, or as many as are reachable.
    UnstrictAll,
    All,
}

/// The name of a level that does not exist.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid {kind} '{given}' valid types are: [{names}]")]
pub struct BadLevel {
    kind: &'static str,
    given: String,
    names: String,
}

/// More than half of `owners`. For no owners it is one, which cannot be met.
const fn majority(owners: u32) -> u32 {
    owners / 2 + 1
}

impl WriteLevel {
    /// Every level, the weakest first.
    pub const ALL: [Self; 4] = [Self::None, Self::One, Self::Majority, Self::All];

    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::One => "one",
            Self::Majority => "majority",
            Self::All => "all",
        }
    }

    /// How many of a shard's `owners` must have a write.
    #[must_use]
    pub const fn needed(self, owners: u32) -> u32 {
        match self {
            Self::None => 0,
            Self::One => 1,
            Self::Majority => majority(owners),
            Self::All if owners == 0 => 1,
            Self::All => owners,
        }
    }
}

impl ReadLevel {
    /// Every level, the weakest first.
    pub const ALL: [Self; 6] = [
        Self::None,
        Self::One,
        Self::UnstrictMajority,
        Self::Majority,
        Self::UnstrictAll,
        Self::All,
    ];

    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::One => "one",
            Self::UnstrictMajority => "unstrict_majority",
            Self::Majority => "majority",
            Self::UnstrictAll => "unstrict_all",
            Self::All => "all",
        }
    }

    /// How many of a shard's `owners` a read takes samples from, if it can reach so many.
    #[must_use]
    pub const fn wanted(self, owners: u32) -> u32 {
        match self {
            Self::None | Self::One => 1,
            Self::UnstrictMajority | Self::Majority => majority(owners),
            Self::UnstrictAll | Self::All if owners == 0 => 1,
            Self::UnstrictAll | Self::All => owners,
        }
    }

    /// How many of a shard's `owners` a read must reach to succeed.
    #[must_use]
    pub const fn needed(self, owners: u32) -> u32 {
        match self {
            Self::None => 0,
            Self::UnstrictMajority | Self::UnstrictAll => 1,
            Self::One | Self::Majority | Self::All => self.wanted(owners),
        }
    }
}

impl fmt::Display for WriteLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl fmt::Display for ReadLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for WriteLevel {
    type Err = BadLevel;

    fn from_str(given: &str) -> Result<Self, BadLevel> {
        let found = Self::ALL.into_iter().find(|level| level.name() == given);
        found.ok_or_else(|| bad("ConsistencyLevel", given, Self::ALL.map(Self::name).as_slice()))
    }
}

impl FromStr for ReadLevel {
    type Err = BadLevel;

    fn from_str(given: &str) -> Result<Self, BadLevel> {
        let found = Self::ALL.into_iter().find(|level| level.name() == given);
        let names = Self::ALL.map(Self::name);
        found.ok_or_else(|| bad("ReadConsistencyLevel", given, names.as_slice()))
    }
}

fn bad(kind: &'static str, given: &str, names: &[&str]) -> BadLevel {
    BadLevel { kind, given: given.to_owned(), names: names.join(" ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_have_the_names_of_m3() {
        let write: Vec<WriteLevel> =
            "none one majority all".split(' ').map(|name| name.parse().unwrap()).collect();
        assert_eq!(write, WriteLevel::ALL);
        let read: Vec<ReadLevel> = "none one unstrict_majority majority unstrict_all all"
            .split(' ')
            .map(|name| name.parse().unwrap())
            .collect();
        assert_eq!(read, ReadLevel::ALL);
        assert!(write.iter().all(|level| level.to_string() == level.name()));

        let error = "Majority".parse::<ReadLevel>().unwrap_err().to_string();
        let names = "none one unstrict_majority majority unstrict_all all";
        let words = format!("invalid ReadConsistencyLevel 'Majority' valid types are: [{names}]");
        assert_eq!(error, words);
        assert!("unstrict_majority".parse::<WriteLevel>().is_err(), "a write has no such level");
    }

    #[test]
    fn a_majority_of_writes_and_one_of_reads_have_a_replica_in_common() {
        for owners in 1..=9 {
            let [write, read] =
                [WriteLevel::Majority.needed(owners), ReadLevel::Majority.needed(owners)];
            assert!(write + read > owners && write <= owners, "{owners} owners");
            assert_eq!(ReadLevel::UnstrictMajority.wanted(owners), read);
            assert_eq!(ReadLevel::UnstrictMajority.needed(owners), 1);
        }

        // A shard without owners meets no level that wants a response.
        assert!(WriteLevel::ALL[1..].iter().all(|level| level.needed(0) == 1));
        assert!(ReadLevel::ALL.iter().all(|level| level.wanted(0) == 1));
    }
}
