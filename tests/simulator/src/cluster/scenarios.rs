//! Scripted faults around one shard move. Each script forces an order of events that random faults
//! would hardly produce, and in which only one rule of the protocol keeps a sample from being lost.
//!
//! Unless a scenario says otherwise, the nodes `a`, `b` and `l` own all shards, and the *joiner*
//! `n` replaces the *leaver* `l`. The joiner copies the shards in *rounds*. Then the shards are
//! *frozen*: the leaver stops serving them, and the joiner makes its last round. The *finish* makes
//! the joiner an owner. A *thaw* instead ends the freeze, and the leaver serves again.
//!
//! No other client runs, since catching up with its writes would also fetch the samples that a node
//! has overlooked. The ledger validates every response, and [`super::settle`] follows as in every
//! run.

use super::etcd::Behavior;
use super::moves::Operation;
use super::plan::Scenario;
use super::readers::list;
use super::stage::{Node, Stage};
use super::steps::Step;
use super::{Simulation, TIMEOUT, operations, statsd, until, windows, writers};
use m3_io::sim::Crash;
use m3_io::{race, spawn_join};
use std::rc::Rc;
use std::time::Duration;

/// Long enough for a node to notice that a peer is down, and to stop waiting for the peer.
const TIMED_OUT_MS: u64 = 7000;
/// Long enough for a node to start and connect to its peers, or to catch up from their journals.
const LINKED_MS: u64 = 2000;
/// Long enough for every node to have run a repair.
const SWEPT_MS: u64 = 5500;

/// Plays a scripted scenario, and then heals the network, etcd and the disks.
pub(super) async fn play(sim: &Rc<Simulation>, scenario: Scenario) {
    let stage = &Stage::new(sim);
    stage.write(&stage.nodes()).await;
    stage.wait(LINKED_MS).await;

    match scenario {
        Scenario::SplitWhileCopying => split_while_copying(stage).await,
        Scenario::SplitAtFreeze => split_at_freeze(stage).await,
        Scenario::SplitAtFinish => split_at_finish(stage).await,
        Scenario::StaleSources => stale_sources(stage).await,
        Scenario::StaleMajority => stale_majority(stage).await,
        Scenario::StaleBootstrap => stale_bootstrap(stage).await,
        Scenario::SlowSync => slow_sync(stage).await,
        Scenario::SlowRead => slow_read(stage).await,
        Scenario::LastChanges => last_changes(stage).await,
        Scenario::WritesDuringRounds => writes_during_rounds(stage).await,
        Scenario::WriteWithoutJoiner => write_without_joiner(stage).await,
        Scenario::WritesBeforeGain => writes_before_gain(stage).await,
        Scenario::WritesBeforeThaw => writes_before_return(stage, Step::Thaw).await,
        Scenario::WritesBeforeCancel => writes_before_return(stage, Step::Cancel).await,
        Scenario::OvertakenFinish => overtaken_finish(stage).await,
        Scenario::SourceLosesDisk => source_loses_disk(stage).await,
        Scenario::LeaverLosesDisk => leaver_loses_disk(stage).await,
        Scenario::JoinerLosesDisk => joiner_loses_disk(stage).await,
        Scenario::JoinerLosesPower => joiner_loses_power(stage).await,
        Scenario::JoinerAtLimit => joiner_at_limit(stage).await,
        Scenario::FilesBesideFiles => files_beside_files(stage).await,
        Scenario::ExpiredBlocksMove => operations::expired_blocks_move(stage).await,
        Scenario::DeletedNamespaceMoves => operations::deleted_namespace_moves(stage).await,
        Scenario::MajorityLosesDisks => operations::majority_loses_disks(stage).await,
        Scenario::OnlyReplicaIsCorrupt => operations::only_replica_is_corrupt(stage).await,
        Scenario::CancelOnRestoredEtcd => operations::cancel_on_restored_etcd(stage).await,
        Scenario::RemovedNodeReturns => operations::removed_node_returns(stage).await,
        Scenario::PrimaryMissesSamples => windows::scenarios::primary_misses_samples(stage).await,
        Scenario::SyncAfterClosing => windows::scenarios::sync_after_closing(stage).await,
        Scenario::DeletionAfterCrash => windows::scenarios::deletion_after_crash(stage).await,
        Scenario::LateSamplesAndLostDisks => windows::scenarios::lost_disks(stage).await,
        Scenario::FilesOfOpenWindows => windows::scenarios::files_of_open_windows(stage).await,
        Scenario::StatsdTakeovers => statsd::takeovers(stage).await,
        Scenario::Ruler(scenario) => Box::pin(scenario.play(sim)).await,
        Scenario::Progress(scenario) => Box::pin(scenario.play(sim)).await,
        Scenario::Pages { .. }
        | Scenario::RetentionRules
        | Scenario::Deltas
        | Scenario::Scraping
        | Scenario::Bucket(_) => {
            unreachable!("it has its own set-up and checks")
        }
        Scenario::Tier(schedule) => Box::pin(schedule.play(stage)).await,
    }

    sim.world.heal_all();
    sim.etcd.set_all(Behavior::Healthy);
    sim.machines.iter().for_each(|node| node.resume_disk());
}

/// Node `n` is replacing `l`, one of the three replicas `a`, `b` and `l`, and is still copying the
/// shards. A partition leaves `n` together with `a`. These two nodes must not count as a majority.
async fn split_while_copying(stage: &Stage) {
    let [a, b, l, n] = stage.nodes();
    stage.replace_until(Step::Freeze).await;
    stage.cut(&[a, n], &[b, l]);
    stage.write_and_read_everywhere().await;
}

/// Node `n` is replacing `l`, but of the three replicas it reaches only `a`. It must not complete
/// the move with the samples of `a` alone. `b` and `l` have not learned that `l` must stop serving
/// the shards (the freeze), and still accept writes as a majority.
async fn split_at_freeze(stage: &Stage) {
    let [a, b, l, n] = stage.nodes();
    stage.replace_until(Step::Freeze).await;
    stage.split(&[b, l], &[a, n]);
    stage.release_for(TIMED_OUT_MS).await;
    stage.write_and_read_everywhere().await;
}

/// Node `n` is replacing the replica `l`, which has already stopped serving the shards. A partition
/// cuts off `l` and the replica `a`, which do not learn that the move completes. These two nodes
/// must not count as a majority.
async fn split_at_finish(stage: &Stage) {
    let [a, b, l, n] = stage.nodes();
    stage.replace_until(Step::Finish).await;
    stage.split(&[a, l], &[b, n]);
    stage.finish().await;
    stage.write_and_read_everywhere().await;
}

/// Node `n` is replacing `l`. The replicas `b` and `l` respond to `n` before they have saved to
/// disk that `l` must stop serving the shards (the freeze). Then they lose power and restart with
/// the old assignment of shards, so `n` must not have relied on their responses.
async fn stale_sources(stage: &Stage) {
    let [a, b, l, n] = stage.nodes();
    stage.replace_until(Step::Freeze).await;
    b.stall_placement();
    l.stall_placement();
    stage.release_for(LINKED_MS).await;
    stage.split(&[b, l], &[a, n]);
    stage.crash(b, Crash::Power).await;
    stage.crash(l, Crash::Power).await;
    stage.sim.start_all();
    stage.wait(LINKED_MS).await;
    stage.write_and_read_everywhere().await;
}

/// Node `n` has replaced a replica and has begun to serve, but the replicas `a` and `b` still use
/// the old assignment of shards, and accept a write. They do not record `n` as a replica that
/// should have that write, but a read through `n` must still return it.
async fn stale_majority(stage: &Stage) {
    let [a, b, _, n] = stage.nodes();
    stage.replace_until(Step::Freeze).await;
    a.stall_placement();
    b.stall_placement();
    stage.finish().await;
    stage.wait(LINKED_MS).await;
    stage.write(&[a]).await;
    stage.wait(LINKED_MS).await;
    a.resume_disk();
    b.resume_disk();
    stage.wait(LINKED_MS).await;
    stage.read(&[n]).await;
}

/// Writes samples that reach only the replica `a` and the replica `l`, which node `n` is replacing.
/// `n` is cut off from `a`, so it can get the samples only from `l`.
async fn write_to_a_and_leaver(stage: &Stage) {
    let [a, b, l, n] = stage.nodes();
    stage.cut(&[b], &[a, l]);
    stage.cut(&[n], &[a]);
    stage.write(&[a]).await;
}

/// Node `n` replaces `l`. The replica `a` loses its disk and, still using the old assignment of
/// shards, copies its data back from `l`, which has already deleted its shards. Only `n` still has
/// the samples, so `a` must not consider its copy complete.
async fn stale_bootstrap(stage: &Stage) {
    let [a, b, l, n] = stage.nodes();
    stage.replace_until(Step::Freeze).await;
    write_to_a_and_leaver(stage).await;
    stage.cut(&[a], &[l]);
    stage.cut(&[b], &[n]);
    stage.wipe(a).await;
    stage.wait(1000).await;
    a.stall_placement();
    stage.finish().await;
    stage.wait_until_freed(TIMED_OUT_MS).await;
    stage.heal(&[a], &[b, l]);
    stage.wait(TIMED_OUT_MS).await;
    a.resume_disk();
    stage.wait(LINKED_MS).await;
    stage.read(&[a, b]).await;
}

/// Node `n` is replacing `l`. `l` accepts writes just before it stops serving the shards, but its
/// commit log is slow to sync them. `n` must not miss these writes when it copies the last samples.
async fn slow_sync(stage: &Stage) {
    let [a, b, l, n] = stage.nodes();
    stage.replace_until(Step::Freeze).await;
    a.stall_placement();
    l.stall_log();
    stage.cut(&[b], &[a, l]);
    stage.cut(&[n], &[a]);

    let writes = stage.write(&[a, l]);
    stage.wait(50).await;
    stage.release_for(1000).await;
    l.resume_disk();
    writes.await;
    stage.read(&[b, n]).await;
}

/// Node `l` is being replaced. Reads begin while it still serves the only shard, and wait for `a`,
/// the second replica. They continue only after the move has ended and `l` has deleted its copy of
/// the shard, and must not return an incomplete result.
async fn slow_read(stage: &Stage) {
    let [a, _, l, _] = stage.nodes();
    stage.replace_until(Step::Freeze).await;
    stage.sim.world.cut(a.id, l.id);
    let reads = stage.read(&[a, l]);
    stage.wait(20).await;
    stage.finish().await;
    stage.wait_until_freed(1500).await;
    stage.sim.world.heal(a.id, l.id);
    reads.await;
}

/// Node `n` is replacing `l`. A write and a deletion come so late that `n` can get them only when
/// it copies the last changes, just before the move completes.
async fn last_changes(stage: &Stage) {
    let [a, b, l, n] = stage.nodes();
    stage.replace_until(Step::Freeze).await;
    write_to_a_and_leaver(stage).await;

    // Run the deletion in the background. Its response waits for the unreachable `b`, and if the
    // test waited that long, `n` would get the deletion by its regular polling instead of with the
    // last changes of the move.
    let sim = Rc::clone(&stage.sim);
    let through = Rc::clone(a);
    let of = Rc::clone(l);
    let deletion = spawn_join(async move { writers::delete_all_series(&sim, &through, &of).await });
    stage.wait(50).await;
    stage.finish().await;
    deletion.await;
    stage.read(&[b, n]).await;
}

/// Node `l`, the only replica, keeps accepting writes while its replacement `n` copies the shards
/// in several passes over a slow network.
async fn writes_during_rounds(stage: &Stage) {
    let [_, _, l, n] = stage.nodes();
    let sim = &stage.sim;
    let latency = Duration::from_millis(10 + sim.below(20));
    sim.world.set_latency(l.id, n.id, latency, 2 * latency);
    stage.send(stage.replacement()).await;

    let writes = async {
        loop {
            let _ = writers::send(sim, l, &mut l.client(), &writers::fresh(sim, l, 0)).await;
            stage.wait(40).await;
        }
    };
    race(stage.finish(), writes).await;
    stage.read(&[n]).await;
}

/// Node `n` is about to become one of a shard's two replicas, and the move is in its last phase.
/// The other replica, `owner`, cannot reach `n`. A write to `owner` alone must not be acknowledged,
/// since `owner` loses its disk afterwards.
async fn write_without_joiner(stage: &Stage) {
    let [a, _, l, n] = stage.nodes();
    let (operation, owner) = match stage.sim.plan.replicas {
        1 => (Operation::Raise { replicas: 2, joiner: Some(Rc::clone(n)) }, l),
        _ => (stage.replacement(), a),
    };
    stage.begin_until(operation, Step::Finish).await;
    stage.cut(&[n], &[owner]);
    stage.write(&[owner]).await;
    stage.finish().await;
    stage.wipe(owner).await;
}

/// Begins the shard move `operation`, and writes during its last phase (the freeze), in which the
/// old node has stopped serving the shards and the new node does not serve them yet. The other
/// replicas store these writes, but record neither the old nor the new node as having missed them.
async fn write_while_frozen(stage: &Stage, operation: Operation) {
    // Waits until the nodes have saved how far they have read each other's lists of recent writes,
    // from which they catch up.
    stage.wait(4000).await;
    stage.begin_until(operation, Step::Finish).await;
    stage.write(&stage.nodes()).await;
}

/// One of four nodes is removed. Each remaining node gains shards from the removed node, and
/// already fetches missed writes from the other replicas of these shards. It must still get the
/// writes that these shards received in the last phase of the move, before it became their replica.
async fn writes_before_gain(stage: &Stage) {
    write_while_frozen(stage, Operation::Remove(Rc::clone(&stage.leaver))).await;
    stage.finish().await;
    stage.wait(LINKED_MS).await;
    stage.read(&[&stage.a]).await;
}

/// A node that is being replaced stops serving its shards, and misses some writes. Then `step`
/// makes it serve again, by undoing that stop (`Thaw`) or the whole move (`Cancel`). Reads through
/// that node must include the writes that it missed.
async fn writes_before_return(stage: &Stage, step: Step) {
    write_while_frozen(stage, stage.replacement()).await;
    take_back(stage, step).await;
    stage.wait(LINKED_MS).await;
    stage.read(&[&stage.leaver]).await;
}

/// Makes a node that has stopped serving its shards for a move (the freeze) serve them again.
/// `step` undoes either the freeze (`Thaw`) or the whole move (`Cancel`). Meanwhile etcd holds back
/// the transactions that would complete the move or begin another freeze.
async fn take_back(stage: &Stage, step: Step) {
    stage.sim.etcd.hold(&[Step::Freeze, Step::Finish]);
    if step == Step::Cancel {
        stage.send(Operation::Cancel(None)).await;
    }
    let is_taken = stage.sim.etcd.wait(TIMEOUT, |etcd| etcd.count(step) > 0).await;
    assert!(is_taken, "a freeze does not end by {step:?} within {TIMEOUT:?}");
}

/// Node `n` is replacing another node. etcd delays the transaction that completes the move, until
/// the old node has gone back to serving its shards. The move is then attempted again, and must be
/// completed neither by the delayed transaction nor on the basis of what `n` copied before it.
async fn overtaken_finish(stage: &Stage) {
    let [_, b, _, n] = stage.nodes();
    let etcd = &stage.sim.etcd;
    stage.replace_until(Step::Finish).await;
    take_back(stage, *stage.sim.one_of(&[Step::Thaw, Step::Cancel])).await;
    if !stage.sim.is_moving() {
        stage.send(stage.replacement()).await;
    }

    stage.wait(100).await;
    write_to_a_and_leaver(stage).await;
    etcd.hold(&[Step::Freeze]);
    stage.wait_for_end(Duration::from_millis(500)).await;

    if stage.sim.is_moving() {
        stage.sim.world.heal_all();
        stage.wait_until_held(Step::Freeze).await;
        write_to_a_and_leaver(stage).await;
        stage.finish().await;
    }
    stage.read(&[b, n]).await;
}

/// Node `n` is replacing `l`, and only the replicas `a` and `l` have a sample. One of them loses
/// its disk, and `n` cannot reach the other. The move must not lose the sample.
async fn source_loses_disk(stage: &Stage) {
    let [a, b, l, n] = stage.nodes();
    let [wiped, apart]: [Node<'_>; 2] = if stage.sim.chance(500) { [a, l] } else { [l, a] };
    stage.replace_until(Step::Freeze).await;
    stage.cut(&[b], &[a, l]);
    stage.write(&[a]).await;
    stage.cut(&[apart], &[wiped, n]);
    stage.wipe(wiped).await;
    stage.heal(&[wiped], &[b]);
    stage.wait(LINKED_MS).await;
    stage.release_for(TIMED_OUT_MS).await;
    stage.read(&[b, n]).await;
}

/// After node `n` has replaced `l`, `l` loses its disk. It restarts while etcd's watches lag, and
/// reaches only the replica `b`, which believes that `l` still serves the shards. These two nodes
/// must not count as a majority.
async fn leaver_loses_disk(stage: &Stage) {
    let [a, b, l, n] = stage.nodes();
    stage.replace_until(Step::Freeze).await;
    stage.split(&[b], &[a, l, n]);
    stage.finish().await;
    stage.sim.etcd.set_all(Behavior::Lagging);
    stage.cut(&[l], &[a, n]);
    stage.wipe(l).await;
    stage.heal(&[b], &[l]);
    stage.wait(2 * LINKED_MS).await;
    stage.write_and_read_everywhere().await;
}

/// Node `n` is replacing `l` and has copied all samples. It loses its disk while its transaction
/// that completes the move is on the way to etcd.
async fn joiner_loses_disk(stage: &Stage) {
    let [_, b, l, n] = stage.nodes();
    stage.replace_until(Step::Freeze).await;
    write_to_a_and_leaver(stage).await;
    stage.sim.etcd.hold(&[Step::Finish]);
    stage.wait_until_held(Step::Finish).await;
    stage.cut(&[n], &[l]);
    stage.wipe(n).await;
    stage.wait(LINKED_MS).await;
    stage.finish().await;
    stage.wait(LINKED_MS).await;
    stage.read(&[b, n]).await;
}

/// Node `n` is replacing `l`. Its commit log cannot sync the last samples that it copies, and then
/// its power fails.
async fn joiner_loses_power(stage: &Stage) {
    let [a, b, l, n] = stage.nodes();
    stage.replace_until(Step::Freeze).await;
    write_to_a_and_leaver(stage).await;

    // Samples of another block go into a second frame of the commit log. That frame is not even
    // written until the first is synced, so the power cut is sure to lose it.
    let _ = writers::write_all_series(&stage.sim, a, writers::LATE_MS).await;
    n.stall_log();
    stage.release_for(LINKED_MS).await;
    stage.cut(&[n], &[l]);
    stage.crash(n, Crash::Power).await;
    stage.sim.start_all();
    stage.wait(LINKED_MS).await;
    stage.read(&[b, n]).await;
}

/// A node that replaces another has a series limit below the number of series in its new shards.
/// The move must ignore the limit.
async fn joiner_at_limit(stage: &Stage) {
    let n = &stage.joiner;
    let restart = async |series_max| {
        stage.crash(n, Crash::Process).await;
        n.series_max.set(series_max);
        stage.sim.start_all();
        until("a node does not start", async || n.get("/health").await).await;
    };
    restart(4).await;
    stage.sim.etcd.hold(&[Step::Freeze]);
    stage.send(stage.replacement()).await;
    stage.wait(500).await;

    // The limit counts only series in memory, and flushed samples move as files. So this writes new
    // samples, which the node being replaced has not flushed yet.
    stage.write(&[&stage.leaver]).await;
    stage.release_for(2 * LINKED_MS).await;
    stage.read(&[n]).await;
    restart(0).await;
}

/// One of four nodes is removed. The other nodes receive files for blocks whose digests they have
/// cached, and must recompute these digests. Outdated digests would hide the new samples from
/// repair, which would then keep finding differences between equal replicas.
async fn files_beside_files(stage: &Stage) {
    let differing_blocks = async || {
        let status = stage.a.get("/api/v1/status/cluster").await.expect("nothing fails");
        let counts = list(&status["data"]["nodes"]).map(|one| &one["report"]["repair"]);
        counts.map(|of| of["differingBlocks"].as_u64().expect("nodes report it")).sum::<u64>()
    };
    stage.wait(SWEPT_MS).await;
    stage.send(Operation::Remove(Rc::clone(&stage.leaver))).await;
    stage.finish().await;
    stage.wait(LINKED_MS).await;

    let before = differing_blocks().await;
    stage.wait(SWEPT_MS).await;
    assert_eq!(differing_blocks().await, before, "repairs find differences between equal replicas");
}
