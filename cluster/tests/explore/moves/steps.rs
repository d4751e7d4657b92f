//! The steps of the model. Each returns `None` if it cannot happen in the state.

use super::placements::{Change, History, Rules};
use super::{Case, NODES, Read, Round, SeededBug, State, Write};
use crate::members::Members;
use crate::search::{only_if, spend};

/// In a symmetric case, the numbers of A and B may be exchanged from one step to the next.
#[derive(Clone, Copy, Debug)]
pub enum Step {
    Begin,
    Freeze,
    /// The joiner pulls from a source while the shard is frozen.
    LastRound {
        node: u8,
        from: u8,
    },
    SendFinish(u8),
    /// The finish arrives at etcd.
    Finish,
    Change(Change),
    Adopt {
        node: u8,
        epoch: u8,
    },
    DropShard(u8),
    /// The node starts again with `epoch`.
    Crash {
        node: u8,
        epoch: u8,
    },
    /// The node loses its disk, and starts again with `epoch`.
    Lose {
        node: u8,
        epoch: u8,
    },
    /// An incomplete node waits for the write timeout.
    Wait(u8),
    Bootstrap {
        node: u8,
        from: u8,
    },
    Complete(u8),
    /// A new attempt of the write reaches its first replica. Before that it has no effect.
    Write {
        node: u8,
        epoch: u8,
    },
    Receive(u8),
    Sync(u8),
    /// The read reaches its first replica.
    Read {
        node: u8,
        epoch: u8,
    },
    OpenRead(u8),
    /// The replica responds without the sample.
    Respond(u8),
    /// The node pulls from a peer, and takes a position in its journal.
    CatchUp {
        node: u8,
        peer: u8,
    },
    /// The peer's journal shows that the node lacks nothing, so the peer sends no samples.
    DigestRead {
        node: u8,
        peer: u8,
    },
}

/// A state while a step changes it.
pub struct Transition<'a> {
    pub case: &'a Case,
    pub history: &'a History,
    pub state: State,
}

impl<'a> Transition<'a> {
    pub fn take(&mut self, step: Step) -> Option<()> {
        match step {
            Step::Begin => self.begin(),
            Step::Freeze => self.freeze(),
            Step::LastRound { node, from } => self.last_round(node, from),
            Step::SendFinish(node) => self.send_finish(node),
            Step::Finish => self.finish(),
            Step::Change(change) => self.change(change),
            Step::Adopt { node, epoch } => self.adopt(node, epoch),
            Step::DropShard(node) => self.drop_shard(node),
            Step::Crash { node, epoch } => self.crash(node, epoch),
            Step::Lose { node, epoch } => self.lose(node, epoch),
            Step::Wait(node) => self.wait(node),
            Step::Bootstrap { node, from } => self.bootstrap(node, from),
            Step::Complete(node) => self.complete(node),
            Step::Write { node, epoch } => self.write(node, epoch),
            Step::Receive(node) => self.receive(node),
            Step::Sync(node) => self.sync(node),
            Step::Read { node, epoch } => self.read(node, epoch),
            Step::OpenRead(node) => self.open_read(node),
            Step::Respond(node) => self.respond(node),
            Step::CatchUp { node, peer } => self.catch_up(node, peer),
            Step::DigestRead { node, peer } => self.digest_read(node, peer),
        }?;

        if let Some(epoch) = self.state.read.epoch {
            self.state.is_missed = self.state.read.empty.len() >= self.rules(epoch).read_quorum;
        }

        self.forget_what_has_no_effect();
        Some(())
    }

    #[inline(always)]
    const fn rules(&self, epoch: u8) -> &'a Rules {
        &self.history.rules[epoch as usize]
    }

    #[inline(always)]
    const fn epoch(&self, node: u8) -> u8 {
        self.state.epochs[node as usize]
    }

    /// The rules of the placement that `node` has adopted.
    #[inline(always)]
    const fn adopted(&self, node: u8) -> &'a Rules {
        self.rules(self.epoch(node))
    }

    /// Whether `node` serves a request of `epoch`. The last holder is the coordinator's own node.
    fn accepts(&self, node: u8, epoch: u8) -> bool {
        self.epoch(node) == epoch
            || self.case.has(SeededBug::OwnNodeIgnoresEpoch)
                && self.case.holders.last() == Some(&node)
                && self.epoch(node) > epoch
    }

    fn change(&mut self, change: Change) -> Option<()> {
        self.state.history = self.history.after[change as usize]?;
        Some(())
    }

    fn begin(&mut self) -> Option<()> {
        self.change(Change::Begin)?;
        if self.case.has(SeededBug::NoFreeze) {
            self.state.write.precedes_loss = true;
        }
        Some(())
    }

    fn freeze(&mut self) -> Option<()> {
        only_if(self.epoch(self.history.current().joiner?) == self.history.epoch)?;
        self.change(Change::Freeze)
    }

    /// The freeze that `node` works on as a joiner, and the sources that count for it.
    fn round(&self, node: u8) -> Option<(u8, Members)> {
        let rules = self.adopted(node);
        let Round { freeze, sources } = self.state.round;
        let frozen_at = rules.frozen_at?;
        only_if(rules.joiner? == node)?;
        let is_of_this_move = freeze.is_some_and(|epoch| self.rules(epoch).joiner == Some(node));
        let counts = freeze == Some(frozen_at)
            || self.case.has(SeededBug::SourcesOutliveFreeze) && is_of_this_move;
        Some((frozen_at, if counts { sources } else { Members::NONE }))
    }

    fn last_round(&mut self, node: u8, from: u8) -> Option<()> {
        let (freeze, sources) = self.round(node)?;
        only_if(self.adopted(node).holders.contains(from))?;
        let has_same_epoch = self.epoch(from) == self.epoch(node);
        only_if(has_same_epoch || self.case.has(SeededBug::SourceIgnoresEpoch))?;
        only_if(self.state.complete.contains(from) || self.case.has(SeededBug::IncompleteSource))?;
        self.state.round = Round { freeze: Some(freeze), sources: sources.with(from) };
        self.pull(node, from);
        Some(())
    }

    fn send_finish(&mut self, node: u8) -> Option<()> {
        let (freeze, sources) = self.round(node)?;
        only_if(self.adopted(node).is_enough[sources.0 as usize])?;
        if !self.case.has_other_shards {
            self.state.complete.insert(node);
        }
        self.state.finishing = Some(freeze);
        Some(())
    }

    fn finish(&mut self) -> Option<()> {
        let freeze = self.state.finishing.take()?;
        let current = self.history.current();
        let is_same_move = current.joiner == self.rules(freeze).joiner;
        if current.frozen_at == Some(freeze)
            || self.case.has(SeededBug::FinishWithoutCompare) && is_same_move
        {
            self.change(Change::Finish)?;
        }
        Some(())
    }

    /// A node may skip epochs, so only the cutovers tell it that it did not always serve.
    fn adopt(&mut self, node: u8, epoch: u8) -> Option<()> {
        only_if(self.epoch(node) < epoch && epoch <= self.history.epoch)?;
        let before = self.adopted(node);
        let at = node as usize;
        self.state.epochs[at] = epoch;
        self.state.bootstrapped[at] = Members::NONE;

        let keeps_positions = before.last_gains[at] == self.rules(epoch).last_gains[at]
            || self.case.has(SeededBug::PositionsOutliveFinish)
            || self.case.has(SeededBug::PositionsOutliveThaw) && before.holders.contains(node);
        if !keeps_positions {
            self.discard_positions(node);
        }
        Some(())
    }

    fn discard_positions(&mut self, node: u8) {
        if self.case.digest_reader == Some(node) {
            self.state.positions = Members::NONE;
            self.state.unread = Members::NONE;
        }
    }

    fn drop_shard(&mut self, node: u8) -> Option<()> {
        only_if(
            self.state.has_sample.contains(node) && !self.adopted(node).keeping.contains(node),
        )?;
        self.state.has_sample.remove(node);
        Some(())
    }

    fn crash(&mut self, node: u8, epoch: u8) -> Option<()> {
        let is_older = self.case.has(SeededBug::EpochNotDurable) && epoch < self.epoch(node);
        only_if(epoch == self.epoch(node) || is_older)?;
        spend(&mut self.state.crashes_left)?;
        self.restart(node, epoch);
        Some(())
    }

    /// Two copies cannot survive two losses, and one copy cannot survive any. So a disk is lost
    /// only while there are several holders and all are complete, as is a joiner that is finishing.
    fn lose(&mut self, node: u8, epoch: u8) -> Option<()> {
        let is_older = self.case.has(SeededBug::OldEpochAfterLoss) && epoch < self.history.epoch;
        only_if(epoch == self.history.epoch || is_older)?;
        spend(&mut self.state.losses_left)?;

        let Rules { holders, keeping, .. } = *self.history.current();
        let counted = if self.state.finishing.is_some() { keeping } else { holders };
        only_if(holders.len() > 1 && self.state.complete.contains_all(counted))?;
        self.restart(node, epoch);
        self.discard_positions(node);
        self.state.has_sample.remove(node);
        self.state.complete.remove(node);
        if self.case.has(SeededBug::CompleteWithoutShards) && !holders.contains(node) {
            self.state.complete.insert(node);
        }

        self.state.write.precedes_loss = true;
        Some(())
    }

    /// Clears what `node` has only in memory, including its journal.
    fn restart(&mut self, node: u8, epoch: u8) {
        if self.state.round.freeze.is_some_and(|at| self.rules(at).joiner == Some(node)) {
            self.state.round = Round::default();
        }

        let state = &mut self.state;
        state.epochs[node as usize] = epoch;
        state.bootstrapped[node as usize] = Members::NONE;
        state.write.open.remove(node);
        state.read.open.remove(node);
        state.waited.remove(node);
        state.positions.remove(node);
        state.unread.remove(node);
    }

    fn wait(&mut self, node: u8) -> Option<()> {
        only_if(!self.state.complete.contains(node) && !self.state.waited.contains(node))?;
        only_if(self.adopted(node).holders.contains(node) || self.case.has_other_shards)?;
        self.state.waited.insert(node);
        if self.state.write.precedes_loss {
            self.state.write = Write::default();
        }
        Some(())
    }

    fn bootstrap(&mut self, node: u8, from: u8) -> Option<()> {
        only_if(self.state.waited.contains(node) && self.adopted(node).holders.contains(from))?;
        let has_same_epoch = self.epoch(from) == self.epoch(node);
        only_if(has_same_epoch || self.case.has(SeededBug::BootstrapIgnoresEpoch))?;
        self.state.bootstrapped[node as usize].insert(from);
        self.pull(node, from);
        Some(())
    }

    fn complete(&mut self, node: u8) -> Option<()> {
        only_if(self.state.waited.contains(node))?;
        let Rules { holders, joiner, frozen_at, .. } = *self.adopted(node);

        // A finish that it sent before the loss may still be on its way.
        let may_finish = joiner == Some(node)
            && frozen_at.is_some()
            && !self.case.has(SeededBug::BootstrapSkipsFrozenShard);
        if holders.contains(node) || may_finish && self.case.has_other_shards {
            only_if(self.state.bootstrapped[node as usize].with(node).contains_all(holders))?;
        } else {
            only_if(self.case.has_other_shards)?;
        }

        self.state.complete.insert(node);
        self.state.waited.remove(node);
        self.state.bootstrapped[node as usize] = Members::NONE;
        Some(())
    }

    fn pull(&mut self, node: u8, from: u8) {
        if self.state.has_sample.contains(from) && !self.state.has_sample.contains(node) {
            self.store(node, self.adopted(node).serving);
        }
    }

    /// Stores the sample at `node`, with a journal entry for `recipients`.
    fn store(&mut self, node: u8, recipients: Members) {
        self.state.has_sample.insert(node);
        let is_for_reader = self.case.digest_reader.is_some_and(|one| recipients.contains(one));
        if is_for_reader && self.state.positions.contains(node) {
            self.state.unread.insert(node);
        }
    }

    /// A coordinator that plans again counts from zero.
    fn write(&mut self, node: u8, epoch: u8) -> Option<()> {
        only_if(!self.state.is_acknowledged && self.state.write.open.is_empty())?;
        only_if(epoch <= self.history.epoch)?;
        self.state.write = Write { epoch: Some(epoch), ..Write::default() };
        self.receive(node)
    }

    fn receive(&mut self, node: u8) -> Option<()> {
        let epoch = self.state.write.epoch?;
        only_if(self.rules(epoch).written_to.except(self.state.write.acks).contains(node))?;
        only_if(self.accepts(node, epoch))?;
        self.state.write.open.insert(node);
        Some(())
    }

    fn sync(&mut self, node: u8) -> Option<()> {
        only_if(self.state.write.open.contains(node))?;
        let epoch = self.state.write.epoch?;
        self.state.write.open.remove(node);
        self.store(node, self.rules(epoch).serving);
        if self.accepts(node, epoch) || self.case.has(SeededBug::WriteCheckedOnce) {
            self.state.write.acks.insert(node);
        }
        if self.state.write.acks.len() >= self.rules(epoch).write_quorum {
            // What is still on its way would only add copies.
            self.state.is_acknowledged = true;
            self.state.write = Write::default();
        }
        Some(())
    }

    fn read(&mut self, node: u8, epoch: u8) -> Option<()> {
        only_if(self.state.is_acknowledged && epoch <= self.history.epoch)?;
        only_if(self.state.read.epoch.is_none())?;
        self.state.read.epoch = Some(epoch);
        let has_two_steps = self.case.has(SeededBug::ReadCheckedOnce);
        if has_two_steps { self.open_read(node) } else { self.respond(node) }
    }

    /// Whether the read may go to `node`, and is served there.
    fn serves_read(&self, node: u8) -> Option<()> {
        let epoch = self.state.read.epoch?;
        let planned = self.rules(epoch).read_from;
        let is_newer = self.case.has(SeededBug::ReadHasNewestEpoch) && self.epoch(node) > epoch;
        only_if(planned.except(self.state.read.empty).contains(node))?;
        only_if(self.state.complete.contains(node) && (self.accepts(node, epoch) || is_newer))
    }

    fn open_read(&mut self, node: u8) -> Option<()> {
        self.serves_read(node)?;
        self.state.read.open.insert(node);
        Some(())
    }

    fn respond(&mut self, node: u8) -> Option<()> {
        only_if(!self.state.has_sample.contains(node))?;
        if !self.state.read.open.contains(node) {
            self.serves_read(node)?;
        }
        self.state.read.empty.insert(node);
        Some(())
    }

    fn catch_up(&mut self, node: u8, peer: u8) -> Option<()> {
        let rules = self.adopted(node);
        let is_joining =
            self.case.has(SeededBug::PositionsOutliveFinish) && rules.joiner == Some(node);
        only_if(rules.serving.contains(peer) && (rules.serving.contains(node) || is_joining))?;

        let has_same_epoch = self.epoch(peer) == self.epoch(node);
        only_if(has_same_epoch || self.case.has(SeededBug::PositionIgnoresEpoch))?;
        self.pull(node, peer);
        self.state.positions.insert(peer);
        self.state.unread.remove(peer);
        Some(())
    }

    fn digest_read(&mut self, node: u8, peer: u8) -> Option<()> {
        let State { read, positions, unread, complete, has_sample, .. } = self.state;
        let epoch = read.epoch?;
        // The primary asks its peer before it reads, so it still lacks the sample.
        only_if(read.empty.contains(node) && !has_sample.contains(node))?;
        only_if(self.epoch(node) == epoch && self.epoch(peer) == epoch)?;
        only_if(self.rules(epoch).serving.contains(peer) && complete.contains(peer))?;
        only_if(positions.except(unread).contains(peer))?;
        self.state.read.empty.insert(peer);
        Some(())
    }

    /// Makes states equal that differ only in a write, a read or a round that is over.
    fn forget_what_has_no_effect(&mut self) {
        let State { write, read, round, is_missed, .. } = self.state;
        if write.open.is_empty() && write.acks.is_empty() {
            self.state.write = Write::default();
        }
        if let Some(epoch) = read.epoch
            && !is_missed
            && self.count_possible_responses(epoch) < self.rules(epoch).read_quorum
        {
            self.state.read = Read::default();
        }

        if let Some(freeze) = round.freeze
            && let Some(joiner) = self.rules(freeze).joiner
            && self.adopted(joiner).frozen_at != round.freeze
            && !self.case.has(SeededBug::SourcesOutliveFreeze)
        {
            self.state.round = Round::default();
        }
    }

    /// How many empty responses the read may have in the end, at most.
    fn count_possible_responses(&self, epoch: u8) -> u32 {
        use SeededBug::{
            EpochNotDurable, OldEpochAfterLoss, OwnNodeIgnoresEpoch, ReadCheckedOnce,
            ReadHasNewestEpoch,
        };

        let may_serve_older = matches!(
            self.case.bug,
            Some(
                EpochNotDurable
                    | OldEpochAfterLoss
                    | OwnNodeIgnoresEpoch
                    | ReadCheckedOnce
                    | ReadHasNewestEpoch
            )
        );

        let mut possible = self.rules(epoch).read_from;
        for node in 0..NODES as u8 {
            if self.epoch(node) > epoch && !may_serve_older && !self.state.read.empty.contains(node)
            {
                possible.remove(node);
            }
        }

        possible.len()
    }
}
