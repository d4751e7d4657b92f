//! Counting who has a write: whether enough replicas of every shard that it touches have it on
//! disk.
//!
//! A write touches hundreds of shards, and few nodes have them. So answers are counted for each
//! [group](super::Group) of shards with the same replicas: three nodes have one group, however many
//! shards there are.
//!
//! Always holds: an answer of a node counts once, however often it comes. [`Verdict::Met`] is
//! final. A failure is taken back if the same node acknowledges the write after all, since a part
//! may be sent again.

use std::sync::Arc;

use m3_metric::ShardSet;

use super::{Topology, WriteLevel};

/// What is known of one write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acks {
    topology: Topology,
    level: WriteLevel,
    /// By the node's number.
    answers: Vec<Answer>,
    /// By the group's number.
    tallies: Vec<Tally>,
    /// Groups that do not have enough yet.
    open: usize,
    /// Those of them that cannot have enough any more.
    lost: usize,
}

/// Whether a write has met its level.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// More answers are needed.
    Waiting,
    /// Every shard has it on enough replicas.
    Met,
    /// Some shard cannot reach the level any more; M3's text says why.
    Failed(String),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum Answer {
    #[default]
    None,
    Acked,
    Failed(String),
}

/// The answers for one group of shards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Tally {
    /// 0: the write does not touch the group, or needs no answer.
    needed: u32,
    acked: u32,
    failed: u32,
}

impl Tally {
    const fn is_open(self) -> bool {
        self.acked < self.needed
    }

    /// Whether those of the `serving` replicas that have not failed are too few.
    const fn is_lost(self, serving: u32) -> bool {
        self.is_open() && serving - self.failed < self.needed
    }
}

impl Acks {
    /// A write that touches `touched` and is sent to every replica that serves one of these shards.
    ///
    /// # Panics
    /// If `touched` is of another number of shards than the placement has.
    #[must_use]
    pub fn new(topology: &Topology, level: WriteLevel, touched: ShardSet) -> Self {
        assert_eq!(touched.of(), topology.shard_count(), "the shards of another placement");
        let groups = topology.groups();
        let is_touched = |shards: &[u32]| match groups.len() {
            1 => !touched.is_empty(),
            _ => shards.iter().any(|shard| touched.contains(*shard)),
        };
        let needed = groups
            .iter()
            .map(|group| if is_touched(&group.shards) { level.needed(group.owners) } else { 0 });
        let tallies: Vec<Tally> =
            needed.map(|needed| Tally { needed, ..Tally::default() }).collect();
        let open = tallies.iter().filter(|tally| tally.is_open()).count();
        let serving = groups.iter().map(|group| group.serving_count());
        let lost = tallies.iter().zip(serving).filter(|(tally, serving)| tally.is_lost(*serving));
        let lost = lost.count();
        let answers = vec![Answer::None; topology.nodes().len()];
        Self { topology: topology.clone(), level, answers, tallies, open, lost }
    }

    /// `node` has everything on disk that concerns it.
    pub fn ack(&mut self, node: &str) -> Verdict {
        self.answer(node, Answer::Acked);
        self.verdict()
    }

    /// `node` does not have all that concerns it, and nothing more is awaited from there. Whoever
    /// is known to be down can be named before anything is sent.
    pub fn fail(&mut self, node: &str, reason: impl Into<String>) -> Verdict {
        self.answer(node, Answer::Failed(reason.into()));
        self.verdict()
    }

    /// Nobody is waited for any longer: who has not answered has failed for `reason`. The verdict
    /// is not [`Verdict::Waiting`].
    pub fn give_up(&mut self, reason: &str) -> Verdict {
        let silent: Vec<Arc<str>> = self.silent().cloned().collect();
        silent.iter().for_each(|node| self.answer(node, Answer::Failed(reason.to_owned())));
        self.verdict()
    }

    /// The nodes that have not answered, and whose answer could count.
    pub fn silent(&self) -> impl Iterator<Item = &Arc<str>> {
        let nodes = self.topology.nodes().iter().zip(&self.answers);
        let is_asked = |node: &super::Node| {
            node.groups.iter().any(|group| self.tallies[*group as usize].needed > 0)
        };
        let silent = nodes.filter(move |(node, answer)| **answer == Answer::None && is_asked(node));
        silent.map(|(node, _)| &node.id)
    }

    #[must_use]
    pub fn verdict(&self) -> Verdict {
        match (self.open, self.lost) {
            (0, _) => Verdict::Met,
            (_, 0) => Verdict::Waiting,
            _ => Verdict::Failed(self.reason()),
        }
    }

    fn answer(&mut self, node: &str, answer: Answer) {
        let Some(number) = self.topology.node(node) else { return };
        let before = &self.answers[number];
        let is_acked = answer == Answer::Acked;
        // What is on disk stays there, and a second failure says nothing new.
        if *before == Answer::Acked || (*before != Answer::None && !is_acked) {
            return;
        }
        let has_failed = *before != Answer::None;
        self.answers[number] = answer;
        for group in &self.topology.nodes()[number].groups {
            let serving = self.topology.groups()[*group as usize].serving_count();
            let tally = &mut self.tallies[*group as usize];
            let (was_open, was_lost) = (tally.is_open(), tally.is_lost(serving));
            tally.failed -= u32::from(has_failed);
            tally.acked += u32::from(is_acked);
            tally.failed += u32::from(!is_acked);
            self.open -= usize::from(was_open && !tally.is_open());
            self.lost += usize::from(tally.is_lost(serving));
            self.lost -= usize::from(was_lost);
        }
    }

    /// M3's text for the first group that cannot have enough.
    fn reason(&self) -> String {
        let groups = self.topology.groups().iter().zip(&self.tallies);
        let mut lost = groups.filter(|(group, tally)| tally.is_lost(group.serving_count()));
        let (group, tally) = lost.next().expect("one is counted");
        let nodes = group.serving().map(|replica| &*replica.instance);
        let errors = nodes.filter_map(|node| match &self.answers[self.topology.node(node)?] {
            Answer::Failed(why) => Some(format!("error writing to host {node}: {why}")),
            _ => None,
        });
        super::not_met_text(
            self.level.name(),
            [tally.acked, group.owners, tally.acked + tally.failed],
            &errors.collect::<Vec<_>>(),
        )
    }
}

#[cfg(test)]
mod tests;
