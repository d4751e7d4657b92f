//! Faults of the machines, one after the other: nodes end and start, disks are slow, bad, lost or
//! rolled back.
//!
//! Chance seldom brings about the worst order, so some outages arrange it: the power fails right
//! after an acknowledgment, or a disk is lost that had one of only two copies. In runs that move
//! shards, the operator acts before each outage, and etcd delays a step of the move until then.
//!
//! Always holds: at most one node lacks samples that it has acknowledged, until the last outage,
//! which may be one of [`losses`]. Between two outages all nodes run,
//! except one that is destroyed and waits for its replacement.

use super::losses::{self, Backup, COMPLETE_MARKER};
use super::machine::{Machine, name_of};
use super::network::Cuts;
use super::plan::Moves;
use super::readers::{self, Level};
use super::steps::{self, Step};
use super::{Event, Simulation, moves, tier};
use m3_io::sim::Crash;
use m3_io::{blocking, spawn, time};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

/// No outage begins later than this after the first.
const OUTAGES_FOR: Duration = Duration::from_secs(10);
/// How long a power cut waits for an acknowledgment to follow.
const ACK_WITHIN: Duration = Duration::from_secs(2);
/// How much older than a node's end a snapshot must be, so that the rollback is noticed.
const ROLLBACK_NOTICED_AFTER: Duration = Duration::from_secs(6);
/// How long an outage waits for a move to reach the step that etcd holds.
const STEP_WITHIN: Duration = Duration::from_millis(2500);
/// No simulated file is longer.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// Injects outages, and returns when the last one is over.
pub(super) async fn inject(sim: &Rc<Simulation>) {
    let mut outages = Outages { sim, harmed: None, may_be_unaware: false };
    let begun = time::now();
    sim.pause(500, 1500).await;

    while time::now().since(begun) < OUTAGES_FOR {
        let is_moving = sim.plan.moves == Moves::Random && move_shards(sim).await;
        match sim.below(10) {
            _ if sim.plan.tier.is_some() && sim.chance(650) => tier::disturb(sim).await,
            _ if is_moving && sim.chance(600) => outages.disturb_move().await,
            0..4 if sim.plan.is_steady => outages.interrupt_catching_up().await,
            _ if sim.plan.is_steady => outages.isolate(sim.any_node()).await,
            4.. if !outages.may_harm() => outages.black_out().await,
            _ if !outages.may_harm() => outages.restart_some().await,
            8.. if sim.plan.moves == Moves::Random && sim.chance(700) => outages.destroy().await,
            0..4 if sim.plan.has_disk_rollbacks => outages.roll_back_one_of_two().await,
            0..3 => outages.restart_some().await,
            3 => outages.roll().await,
            4 | 5 => outages.black_out().await,
            6 | 7 => outages.lose_one_of_two().await,
            _ => {
                let node = outages.victim().await;
                outages.harm(&node).await;
            }
        }
        sim.start_all();

        // Some outages meet a node that is still starting.
        sim.pause(0, if sim.chance(200) { 50 } else { 3000 }).await;
    }

    if sim.plan.loses_majority && sim.destroyed().is_none() {
        losses::inject(sim).await;
    }
}

/// Changes the placement. Mostly etcd then holds a step, and executes it during the next outage.
/// Returns whether shards move.
async fn move_shards(sim: &Rc<Simulation>) -> bool {
    let held = *sim.one_of(&[Some(Step::Freeze), Some(Step::Finish), Some(Step::Finish), None]);
    sim.etcd.hold(held.as_slice());
    moves::operate(sim).await;
    match held {
        Some(step) if sim.is_moving() => {
            sim.etcd.wait(STEP_WITHIN, |etcd| etcd.is_holding(step)).await;
        }
        _ => sim.pause(0, 200).await,
    }

    if sim.chance(300) {
        moves::operate(sim).await;
    }

    let later = Rc::clone(sim);
    spawn(async move {
        later.pause(0, *later.one_of(&[20, 500, 4000])).await;
        later.etcd.hold(&[]);
    });
    sim.is_moving()
}

struct Outages<'a> {
    sim: &'a Simulation,
    /// The last node that lost samples.
    harmed: Option<Rc<Machine>>,
    /// Whether the node may report ready only because it has not come across the corruption yet.
    may_be_unaware: bool,
}

impl Outages<'_> {
    /// A fault of the joiner, the leaver or another owner of a shard that moves.
    async fn disturb_move(&mut self) {
        let sim = self.sim;
        let placement = self.sim.etcd.placement();
        let moves = Vec::from_iter(steps::moves(&placement));
        let (joiner, shard) = *sim.one_of(&moves);
        let holders = Vec::from_iter(steps::holders(&placement, shard.id));
        let id = *sim.one_of(&[joiner, &shard.source, *sim.one_of(&holders)]);
        let node = sim.machines.iter().find(|node| name_of(node.id) == id).expect("it is placed");
        let may_end = !sim.plan.is_steady;

        match sim.below(6) {
            0 => {
                let cuts = [Cuts::from_etcd(sim, node.id), Cuts::from_nodes(sim, node.id)];
                sim.pause(500, 5000).await;
                cuts.into_iter().for_each(|cuts| cuts.heal(&sim.world));
            }
            1 if may_end => {
                self.sim.end_somehow(node).await;
                sim.pause(0, 4000).await;
            }
            2 | 3 if may_end && self.may_harm() => {
                let victim = self.victim_or(node).await;
                self.harm(&victim).await;
            }
            _ => {
                sim.log_fault(Event::StalledDisk, node);
                if sim.chance(500) {
                    node.stall_placement()
                } else {
                    node.stall_log()
                }

                sim.pause(200, 4000).await;
                if may_end && sim.chance(400) {
                    sim.end(node, Some(Crash::Power)).await;
                }
                node.resume_disk();
            }
        }
    }

    /// A node is lost with its disk, and the operator replaces it.
    async fn destroy(&mut self) {
        let sim = self.sim;
        let node = self.victim().await;
        sim.log_fault(Event::DestroyedNode, &node);
        sim.end(&node, Some(Crash::Power)).await;
        sim.lose_disk(&node);
        node.is_destroyed.set(true);
        self.harmed = Some(node);

        // The first change may be the cancellation of other moves.
        for _ in 0..2 {
            if sim.destroyed().is_some() {
                moves::operate(sim).await;
            }
        }
    }

    /// Whether every shard has a second copy, and none is lost with a destroyed node.
    fn may_harm(&self) -> bool {
        let placement = self.sim.etcd.placement();
        let has_two = |shard| steps::holders(&placement, shard).count() > 1;
        (0..placement.shards).all(has_two) && self.sim.destroyed().is_none()
    }

    /// One node is down for a while. Another may exit before it has passed on what the first
    /// missed.
    async fn restart_some(&self) {
        let nodes = self.sim.shuffled();
        self.sim.end_somehow(&nodes[0]).await;
        self.sim.pause(0, 4000).await;
        for other in &nodes[1..] {
            if self.sim.chance(300) {
                self.sim.end_somehow(other).await;
            }
        }
    }

    /// A node is unreachable until the others consider it down.
    async fn isolate(&self, node: &Machine) {
        let cuts = Cuts::from_nodes(self.sim, node.id);
        self.sim.pause(3500, 6000).await;
        cuts.heal(&self.sim.world);
    }

    /// The first node misses writes, and loses power while its slow disk takes them.
    async fn interrupt_catching_up(&self) {
        let sim = self.sim;
        let node = &self.sim.machines[0];
        self.isolate(node).await;
        sim.log_fault(Event::SlowDisk, node);
        node.host().slow_disk(Duration::from_millis(sim.below(3000)));
        sim.pause(1000, 6000).await;
        self.sim.end(node, Some(Crash::Power)).await;
        node.host().slow_disk(Duration::ZERO);
    }

    async fn roll(&self) {
        self.sim.log_fault(Event::RollingRestart, &self.sim.machines);
        for node in &self.sim.machines {
            self.sim.end(node, None).await;
            self.sim.pause(0, 500).await;
            self.sim.start_all();
            self.sim.pause(100, 1000).await;
        }
    }

    /// All machines lose power at once, some of them with much that is not synced.
    async fn black_out(&self) {
        let sim = self.sim;
        for node in sim.machines.iter().filter(|_| sim.chance(700)) {
            sim.log_fault(Event::SlowDisk, node);
            node.host().slow_disk(Duration::from_millis(sim.below(400)));
        }

        sim.pause(0, 1500).await;
        let _ = time::timeout(ACK_WITHIN, sim.acked.notified()).await;
        sim.log_fault(Event::Blackout, &sim.machines);
        sim.machines.iter().for_each(|node| node.begin_end(Some(Crash::Power)));
        for node in &sim.machines {
            node.ended().await;
            node.host().slow_disk(Duration::ZERO);
        }

        self.start_without(sim.any_node(), 200).await;
    }

    /// A node misses writes. Then one of those that have them loses them, while another is out of
    /// reach: the first two are a majority that knows nothing of these writes.
    async fn lose_one_of_two(&mut self) {
        let sim = self.sim;
        let victim = self.victim().await;
        let mut others = sim.shuffled();
        others.retain(|node| node.id != victim.id);

        let behind = &others[0];
        let holder = &others[1];
        self.sim.end(behind, Some(Crash::Process)).await;
        sim.pause(800, 2500).await;

        // Then it does not hear of the loss either.
        let unaware = sim.chance(500).then(|| Cuts::from_etcd(sim, behind.id));
        let apart = Cuts::from_nodes(sim, holder.id);
        self.harm(&victim).await;
        sim.start_all();
        if sim.chance(400) {
            sim.pause(0, 1500).await;
            self.sim.end_somehow(&victim).await;
        }

        self.start_without(holder, sim.plan.write_timeout_ms + 2000).await;
        unaware.into_iter().chain([apart]).for_each(|cuts| cuts.heal(&sim.world));
    }

    /// As [`Self::lose_one_of_two`], but the disk goes back to a snapshot of the running node, and
    /// so looks whole. The node that misses the writes has seen a later state, or only etcd has.
    async fn roll_back_one_of_two(&mut self) {
        let sim = self.sim;
        let victim = self.victim().await;
        let mut others = sim.shuffled();
        others.retain(|node| node.id != victim.id);

        let behind = &others[0];
        let holder = &others[1];
        let is_etcd_healthy = !sim.plan.has_bad_etcd && !sim.plan.has_changes;
        let only_etcd_knows = is_etcd_healthy && sim.plan.moves == Moves::None && sim.chance(500);
        if only_etcd_knows {
            self.sim.end(behind, Some(Crash::Process)).await;
        }

        let snapshot = victim.host().snapshot_disk();
        time::sleep(ROLLBACK_NOTICED_AFTER / 2).await;
        let epoch = sim.etcd.placement().cutover_ns;

        // A change of the settings cuts a node off. If that keeps it from seeing a later state, no
        // reachable node can detect the rollback.
        let mut is_unseen = sim.world.is_cut(victim.id, behind.id);
        time::sleep(ROLLBACK_NOTICED_AFTER / 2).await;
        is_unseen |= sim.world.is_cut(victim.id, behind.id);
        if !only_etcd_knows {
            self.sim.end(behind, Some(Crash::Process)).await;
            sim.pause(800, 2500).await;
        }

        let without_etcd =
            (!only_etcd_knows && sim.chance(500)).then(|| Cuts::from_etcd(sim, victim.id));
        let apart = Cuts::from_nodes(sim, holder.id);
        self.sim.end_somehow(&victim).await;

        // Otherwise the disk would forget a freeze. With a node that has missed it, that makes a
        // majority in the old epoch, which the protocol does not survive.
        if epoch == sim.etcd.placement().cutover_ns && !is_unseen {
            sim.log_fault(Event::DiskRollback, &victim);
            victim.host().restore_disk(snapshot);
            victim.disks_lost.update(|count| count + 1);
            self.harmed = Some(Rc::clone(&victim));
        }

        self.start_without(holder, 0).await;
        self.start_without(holder, sim.plan.write_timeout_ms + 2000).await;
        without_etcd.into_iter().chain([apart]).for_each(|cuts| cuts.heal(&sim.world));
    }

    /// Starts all nodes but one, and reads at them before they can learn anything from that one.
    async fn start_without(&self, absent: &Machine, wait_ms: u64) {
        let others = self.sim.machines.iter().filter(|node| node.id != absent.id);
        others.clone().for_each(|node| self.sim.start(node));
        self.sim.pause(wait_ms, wait_ms + 500).await;
        for node in others.take(2) {
            let _ = readers::samples(self.sim, node, Level::Majority, None).await;
            let _ = readers::series(self.sim, node).await;
        }
    }

    /// A node that may lose samples: any, once the last one reports that it has bootstrapped.
    async fn victim(&self) -> Rc<Machine> {
        self.victim_or(self.sim.any_node()).await
    }

    async fn victim_or(&self, wanted: &Rc<Machine>) -> Rc<Machine> {
        match &self.harmed {
            Some(last) if self.may_be_unaware || self.may_lack_samples(last).await => {
                Rc::clone(last)
            }
            _ => Rc::clone(wanted),
        }
    }

    async fn may_lack_samples(&self, node: &Machine) -> bool {
        // A joiner is ready, although a finish from before its loss may be on the way to etcd.
        let is_marked = || blocking::read_file(Path::new(COMPLETE_MARKER), FILE_BYTES_MAX).is_ok();
        self.sim.is_member(node)
            && (node.ready().await.is_err() || !self.sim.world.on(node.id, is_marked))
    }

    /// Wipes, restores or corrupts the disk of a node, which may be stopped afterwards.
    async fn harm(&mut self, node: &Rc<Machine>) {
        self.harmed = Some(Rc::clone(node));
        if !self.sim.plan.has_corruption {
            let backup = self.sim.chance(300).then(|| Backup::take(self.sim, node));
            self.sim.pause(0, if backup.is_some() { 2000 } else { 1 }).await;
            self.sim.end_somehow(node).await;
            return match backup {
                Some(backup) => backup.restore(self.sim, node).await,
                None => self.sim.lose_disk(node),
            };
        }

        self.may_be_unaware = true;
        self.sim.start(node);

        if self.sim.chance(500) {
            // After a crash, corruption of the last frame looks like a torn write. So the node must
            // have begun to serve, and must stop gracefully.
            super::until("a node does not start", async || node.get("/health").await).await;
            self.sim.end(node, None).await;
            corrupt(self.sim, node, Path::new("/data/commitlog"));
        } else if self.sim.chance(500) {
            // Otherwise the newest samples are still read from memory.
            self.sim.end_somehow(node).await;
        }
        corrupt(self.sim, node, Path::new("/data/blocks"));
    }
}

/// Inverts a byte in about half of the files below `dir`.
pub(super) fn corrupt(sim: &Simulation, node: &Machine, dir: &Path) {
    sim.world.on(node.id, || {
        let mut files = files_below(dir);
        // With corrupt tombstones a node does not start, and leaves the choice to the operator.
        files.retain(|path| !path.ends_with("tombstones") && sim.chance(500));

        for path in &files {
            let bytes = blocking::read_file(path, FILE_BYTES_MAX).expect("it was listed");
            let used = bytes.iter().rposition(|byte| *byte != 0).unwrap_or_default();
            let at = sim.below(used as u64 + 1) as usize;
            if node.host().corrupt(path, at) {
                sim.log_fault(Event::CorruptedFile, (node, path, at));
            }
        }
    });
}

pub(super) fn files_below(dir: &Path) -> Vec<PathBuf> {
    let entries = blocking::list_dir(dir).unwrap_or_default().into_iter();
    let files = entries.flat_map(|entry| {
        let path = dir.join(&entry.name);
        if entry.is_dir { files_below(&path) } else { vec![path] }
    });
    files.collect()
}
