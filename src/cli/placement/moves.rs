//! The shard moves in a placement, and their summary for the operator.

use crate::cli::format::{size, table};
use m3_cluster::placement::{Instance, Placement, ShardState};
use m3_metric::btree;
use m3_status::status::Status;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Move {
    from: String,
    to: String,
    shard: u32,
}

impl Move {
    /// The state of the shard on the target; `None` if the target does not have it.
    fn state_in(&self, placement: &Placement) -> Option<ShardState> {
        let shards = &placement.instances.get(&self.to)?.shards;
        let at = shards.binary_search_by_key(&self.shard, |shard| shard.id).ok()?;
        Some(shards[at].state)
    }
}

#[derive(Debug)]
pub(super) struct Moves(BTreeSet<Move>);

impl Moves {
    pub(super) fn of(placement: &Placement) -> Self {
        let mut moves = BTreeSet::new();
        for (to, instance) in &placement.instances {
            for shard in &instance.shards {
                if shard.state == ShardState::Initializing && !shard.source.is_empty() {
                    let from = shard.source.clone();
                    let to = to.clone();
                    moves.insert(Move { from, to, shard: shard.id });
                }
            }
        }

        Self(moves)
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The instances that get shards.
    pub(super) fn targets(&self) -> BTreeSet<String> {
        self.0.iter().map(|one| one.to.clone()).collect()
    }

    pub(super) fn without(&self, others: &Self) -> Self {
        Self(&self.0 - &others.0)
    }

    /// The moves that were canceled by the time of the `later` placement: their target does not
    /// have the shard there.
    pub(super) fn canceled_in(&self, later: &Placement) -> Self {
        Self(self.0.iter().filter(|one| one.state_in(later).is_none()).cloned().collect())
    }

    /// Keeps the moves that are still in progress in the `later` placement. A mirrored placement
    /// moves the replicas of a shard one after another, so there a finished move is replaced by the
    /// move of the shard's next replica.
    pub(super) fn keep_pending(&mut self, later: &Placement) {
        let is_finished = |one: &&Move| one.state_in(later) == Some(ShardState::Available);
        let finished: BTreeSet<u32> =
            btree::set(self.0.iter().filter(is_finished).map(|one| one.shard));
        self.0.retain(|one| one.state_in(later) == Some(ShardState::Initializing));
        if later.is_mirrored {
            self.0
                .extend(Self::of(later).0.into_iter().filter(|one| finished.contains(&one.shard)));
        }
    }

    pub(super) fn document(&self, shard_bytes: f64) -> Value {
        let document = |((from, to), shards)| {
            let bytes = (shards as f64 * shard_bytes) as u64;
            json!({ "from": from, "to": to, "shards": shards, "estimatedBytes": bytes })
        };
        self.counts().into_iter().map(document).collect()
    }

    /// The number of shards by source and target.
    fn counts(&self) -> BTreeMap<(&String, &String), u64> {
        let mut counts = BTreeMap::new();
        self.0.iter().for_each(|one| *counts.entry((&one.from, &one.to)).or_default() += 1);
        counts
    }
}

/// The mean disk size of one replica of one shard, over the nodes that have reported their status.
/// It estimates any shard's size, since the hash spreads series evenly.
pub(super) fn shard_bytes(status: &Status, placement: &Placement) -> f64 {
    let held = |one: &Instance| {
        one.shards.iter().filter(|shard| shard.state != ShardState::Initializing).count()
    };
    let nodes = status.nodes.iter().filter_map(|node| {
        Some((node.report.as_ref()?.disk_bytes, held(placement.instances.get(&node.id)?)))
    });
    let nodes = nodes.filter(|(_, shards)| *shards > 0);
    let (bytes, shards) = nodes.fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1));
    bytes as f64 / shards.max(1) as f64
}

/// The text for the operator about the shard moves that a change of the placement has started and
/// canceled, or would in a dry run. `queued` is the number of further moves that start after these.
pub(super) fn describe(
    started: &Moves,
    canceled: &Moves,
    queued: usize,
    shard_bytes: f64,
    is_dry_run: bool,
) -> String {
    let estimate = |shards: u64| size((shards as f64 * shard_bytes) as u64);
    let [cancel, moving, end] = match is_dry_run {
        true => ["would cancel", "would move", "dry run: nothing was changed\n"],
        false => ["canceled", "are moving", ""],
    };
    let mut text = String::new();
    for ((from, to), shards) in canceled.counts() {
        text += &format!("{cancel} the move of {shards} shards from {from} to {to}\n");
    }

    if !started.is_empty() {
        let rows = started.counts().into_iter().map(|((from, to), shards)| {
            vec![from.clone(), to.clone(), shards.to_string(), format!("~{}", estimate(shards))]
        });
        let shards = started.len() as u64;
        text += &table(&["FROM", "TO", "SHARDS", "SIZE"], rows);
        text += &format!("{shards} shards {moving}, about {}\n", estimate(shards));
        if queued > 0 {
            let size = estimate(queued as u64);
            text += &format!("then their other replicas: {queued} more moves, about {size}\n");
        }
    } else if canceled.is_empty() {
        text += "no shard has to move\n";
    }
    text + end
}
