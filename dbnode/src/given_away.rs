//! Decides which shards a node may free. Pure.
//!
//! That the placement does not give a shard to the node is not enough: after a placement was
//! deleted and created wrongly, the node may have the only copy. A shard counts as given away only
//! if another node has begun to serve it, by a move, since this node last held it. The data of
//! other shards stay until the node holds them again.
//!
//! The grace period is measured in the node's uptime, as for expired data
//! ([`crate::grace_period`]). `shard/FORMAT.md` describes the stored form.

#[cfg(test)]
mod tests;

use m3_metric::ShardSet;
use std::collections::BTreeMap;
use std::fmt::Write;

/// What a placement gives a node of one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The shard is available or leaving there.
    Holds,
    /// The shard is initializing there.
    Copies,
    None,
}

/// What a node has of one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    Absent,
    Held,
    /// Only data that other nodes have too.
    Copied,
    /// A copy whose move may have been finished.
    Frozen,
    /// Perhaps data that no other node has.
    Unknown,
    /// Other nodes took it over at the uptime `since_ms`. `is_witnessed` if this node was running.
    GivenAway {
        since_ms: u64,
        is_witnessed: bool,
    },
    /// Freed, but the commit log may still have series and exemplars of it.
    Dropped,
}

/// What a node has of each shard of its placement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardRecord {
    /// The highest epoch that the node has seen.
    epoch: i64,
    states: Vec<State>,
    /// Whether the last placement was seen by this process.
    is_following: bool,
}

impl ShardRecord {
    /// The record of a node that has not had one, for a placement of `count` shards.
    #[must_use]
    pub fn new(count: u32, has_data: bool) -> Self {
        let state = if has_data { State::Unknown } else { State::Absent };
        Self { epoch: 0, states: vec![state; count as usize], is_following: false }
    }

    /// The record of a node that had shards before records were kept, and so before any move.
    #[must_use]
    pub fn before_moves(count: u32) -> Self {
        Self { epoch: 0, states: vec![State::Held; count as usize], is_following: false }
    }

    #[must_use]
    pub fn shard_count(&self) -> u32 {
        u32::try_from(self.states.len()).expect("a placement's shards are bounded")
    }

    /// Follows the placement of `epoch`. `placed` returns the node's role for a shard, and the last
    /// epoch in which a move made one of its holders serve it. Returns how many shards the node has
    /// lost without a move.
    pub fn observe(
        &mut self,
        epoch: i64,
        uptime_ms: u64,
        placed: impl Fn(u32) -> (Role, i64),
    ) -> u32 {
        let given_away = State::GivenAway { since_ms: uptime_ms, is_witnessed: self.is_following };
        let mut lost = 0;

        for (shard, state) in (0..).zip(&mut self.states) {
            let (role, moved_at) = placed(shard);
            let has_moved = moved_at > self.epoch;
            let next = match (role, *state) {
                (Role::Holds, _) => State::Held,
                (_, State::Unknown) => State::Unknown,
                (_, State::Held) if !has_moved => State::Unknown,
                (Role::Copies, _) => State::Copied,
                // The copy may have been finished just before the node stopped.
                (Role::None, State::Frozen) if !has_moved && !self.is_following => State::Unknown,
                (Role::None, State::Held | State::Copied | State::Frozen) => given_away,
                (Role::None, other) => other,
            };
            lost += u32::from(next == State::Unknown && *state != next);
            *state = next;
        }

        self.epoch = self.epoch.max(epoch);
        self.is_following = true;
        lost
    }

    /// Notes that another process may be acting as this node. A move would then copy that one's
    /// data, so it proves nothing until the node is seen to hold the shards again.
    pub fn distrust(&mut self) {
        self.replace(State::Held, State::Unknown);
    }

    /// Notes that `shards` are about to be copied to this node, for the last time if `are_frozen`.
    pub fn keep(&mut self, shards: &ShardSet, are_frozen: bool) {
        for (shard, state) in (0..).zip(&mut self.states) {
            if shards.contains(shard) && !matches!(state, State::Held | State::Unknown) {
                *state = if are_frozen { State::Frozen } else { State::Copied };
            }
        }
    }

    /// How many shards are given away and not freed yet.
    #[must_use]
    pub fn waiting(&self) -> u32 {
        self.select(|state| matches!(state, State::GivenAway { .. } | State::Dropped)).len()
    }

    /// The shards to free now. If the disk `is_short`, those whose move the node has witnessed do
    /// not wait. For the others, the placement may have been replaced while the node was down.
    #[must_use]
    pub fn due(&self, uptime_ms: u64, free_after_ms: u64, is_short: bool) -> ShardSet {
        self.select(|state| match state {
            State::GivenAway { since_ms, is_witnessed } => {
                is_short && is_witnessed || uptime_ms.saturating_sub(since_ms) >= free_after_ms
            }
            _ => false,
        })
    }

    /// Notes that `shards` are dropped from memory and hidden in files.
    pub fn set_dropped(&mut self, shards: &ShardSet) {
        for (shard, state) in (0..).zip(&mut self.states) {
            if shards.contains(shard) && matches!(state, State::GivenAway { .. }) {
                *state = State::Dropped;
            }
        }
    }

    #[must_use]
    pub fn has_dropped(&self) -> bool {
        self.states.contains(&State::Dropped)
    }

    /// Notes that the commit log has nothing of the dropped shards any more.
    pub fn set_cleaned_up(&mut self) {
        self.replace(State::Dropped, State::Absent);
    }

    fn replace(&mut self, old: State, new: State) {
        self.states.iter_mut().filter(|state| **state == old).for_each(|state| *state = new);
    }

    fn select(&self, is_wanted: impl Fn(State) -> bool) -> ShardSet {
        let mut shards = ShardSet::new(self.shard_count());
        let wanted = (0..).zip(&self.states).filter(|(_, state)| is_wanted(**state));
        wanted.for_each(|(shard, _)| shards.insert(shard));
        shards
    }

    /// Encodes the record as a line-based document for the KV store.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut by_state: BTreeMap<State, Vec<String>> = BTreeMap::new();
        for (shard, state) in self.states.iter().enumerate() {
            by_state.entry(*state).or_default().push(shard.to_string());
        }

        let mut text = format!("epoch {}\n", self.epoch);
        for (state, shards) in by_state {
            let state = match state {
                State::Absent => "absent".to_owned(),
                State::Held => "held".to_owned(),
                State::Copied => "copied".to_owned(),
                State::Frozen => "frozen".to_owned(),
                State::Unknown => "unknown".to_owned(),
                State::GivenAway { since_ms, is_witnessed } => {
                    format!("moved {since_ms} {is_witnessed}")
                }
                State::Dropped => "dropped".to_owned(),
            };
            writeln!(text, "{state} {}", shards.join(",")).expect("a string grows");
        }

        text.into_bytes()
    }

    /// Reads what [`Self::encode`] wrote. Dropped shards are freed once more, since the replay may
    /// have brought back some of their series.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut lines = std::str::from_utf8(bytes).ok()?.lines();
        let epoch = lines.next()?.strip_prefix("epoch ")?.parse().ok()?;
        let mut states = BTreeMap::new();

        for line in lines {
            let (state, shards) = line.rsplit_once(' ')?;
            let state = match state.split(' ').collect::<Vec<_>>()[..] {
                ["absent"] => State::Absent,
                ["held"] => State::Held,
                ["copied"] => State::Copied,
                ["frozen"] => State::Frozen,
                ["unknown"] => State::Unknown,
                ["moved", since_ms, is_witnessed] => State::GivenAway {
                    since_ms: since_ms.parse().ok()?,
                    is_witnessed: is_witnessed.parse().ok()?,
                },
                ["dropped"] => State::GivenAway { since_ms: 0, is_witnessed: true },
                _ => return None,
            };

            for shard in shards.split(',') {
                states.insert(shard.parse::<usize>().ok()?, state).is_none().then_some(())?;
            }
        }

        let has_all = states.keys().copied().eq(0..states.len());
        has_all.then(|| Self { epoch, states: states.into_values().collect(), is_following: false })
    }
}
