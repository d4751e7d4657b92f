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

/// Plays a scenario, and ends its faults.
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

/// A partition leaves the joiner, which is still copying, with one owner. These two nodes must not
/// count as a majority.
async fn split_while_copying(stage: &Stage) {
    let [a, b, l, n] = stage.nodes();
    stage.replace_until(Step::Freeze).await;
    stage.cut(&[a, n], &[b, l]);
    stage.write_and_read_everywhere().await;
}

/// The joiner reaches only `a`. It must not finish with the samples of `a` alone, because `b` and
/// `l` do not know of the freeze and still accept writes as a majority.
async fn split_at_freeze(stage: &Stage) {
    let [a, b, l, n] = stage.nodes();
    stage.replace_until(Step::Freeze).await;
    stage.split(&[b, l], &[a, n]);
    stage.release_for(TIMED_OUT_MS).await;
    stage.write_and_read_everywhere().await;
}

/// A partition cuts off the frozen leaver and `a`, which do not learn that the move finishes. These
/// two nodes must not count as a majority.
async fn split_at_finish(stage: &Stage) {
    let [a, b, l, n] = stage.nodes();
    stage.replace_until(Step::Finish).await;
    stage.split(&[a, l], &[b, n]);
    stage.finish().await;
    stage.write_and_read_everywhere().await;
}

/// `b` and `l` respond to the joiner before they have saved the freeze to disk. Then they lose
/// power and restart with the old placement, so the joiner must not have relied on their responses.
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

/// `a` and `b` accept a write under the old placement after the joiner has begun to serve. Their
/// journals do not list the joiner as a replica of that write, but it must still be readable there.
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

/// Writes samples that reach only `a` and the leaver. The joiner is cut off from `a`, so it can get
/// the samples only from the leaver.
async fn write_to_a_and_leaver(stage: &Stage) {
    let [a, b, l, n] = stage.nodes();
    stage.cut(&[b], &[a, l]);
    stage.cut(&[n], &[a]);
    stage.write(&[a]).await;
}

/// `a` loses its disk, and bootstraps under the old placement from the leaver, which has already
/// freed its shards. Only the joiner still has the samples, so that bootstrap must not count.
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

/// The leaver accepts writes before the freeze, but its commit log is slow to sync them. The
/// joiner's last round must not miss these writes.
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

/// Reads begin before the freeze, and wait for `a`, the second replica of the only shard. They
/// continue only after the leaver has freed the shard, and must not return an incomplete result.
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

/// A write and a deletion can reach the joiner only in its last round.
async fn last_changes(stage: &Stage) {
    let [a, b, l, n] = stage.nodes();
    stage.replace_until(Step::Freeze).await;
    write_to_a_and_leaver(stage).await;

    // The deletion runs in the background, because its response waits for the unreachable `b`. In
    // that time the joiner would get the deletion by polling for missed deletions.
    let sim = Rc::clone(&stage.sim);
    let through = Rc::clone(a);
    let of = Rc::clone(l);
    let deletion = spawn_join(async move { writers::delete_all_series(&sim, &through, &of).await });
    stage.wait(50).await;
    stage.finish().await;
    deletion.await;
    stage.read(&[b, n]).await;
}

/// The only owner accepts writes while a joiner with a high network latency copies in rounds.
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

/// A shard that will have two owners is frozen, and its remaining owner cannot reach the joiner. A
/// write to that owner alone must not be acknowledged, since the owner loses its disk afterwards.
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

/// Begins `operation`, and writes while its shards are frozen. The journals of the serving owners
/// list these writes neither for the leaver nor for the joiner.
async fn write_while_frozen(stage: &Stage, operation: Operation) {
    // Waits until the nodes have saved their positions in each other's journals.
    stage.wait(4000).await;
    stage.begin_until(operation, Step::Finish).await;
    stage.write(&stage.nodes()).await;
}

/// One of four nodes is removed. Each remaining node gains shards whose other owners it already
/// catches up from, and must still get the writes that these shards received during the freeze.
async fn writes_before_gain(stage: &Stage) {
    write_while_frozen(stage, Operation::Remove(Rc::clone(&stage.leaver))).await;
    stage.finish().await;
    stage.wait(LINKED_MS).await;
    stage.read(&[&stage.a]).await;
}

/// `step`, a thaw or a cancel, makes the leaver serve again. Reads through the leaver must include
/// the writes that it missed during the freeze.
async fn writes_before_return(stage: &Stage, step: Step) {
    write_while_frozen(stage, stage.replacement()).await;
    take_back(stage, step).await;
    stage.wait(LINKED_MS).await;
    stage.read(&[&stage.leaver]).await;
}

/// Ends a freeze by `step`, a thaw or a cancel, while etcd holds back the finish. etcd holds back
/// the next freeze too.
async fn take_back(stage: &Stage, step: Step) {
    stage.sim.etcd.hold(&[Step::Freeze, Step::Finish]);
    if step == Step::Cancel {
        stage.send(Operation::Cancel(None)).await;
    }
    let is_taken = stage.sim.etcd.wait(TIMEOUT, |etcd| etcd.count(step) > 0).await;
    assert!(is_taken, "a freeze does not end by {step:?} within {TIMEOUT:?}");
}

/// etcd delays a finish until a thaw or a cancel has let the leaver serve again. Neither the
/// delayed finish nor the last round before it may complete the move that follows.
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

/// Two owners have a sample. One of them loses its disk, and the joiner cannot reach the other. The
/// move must not lose the sample.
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

/// After the finish, the leaver loses its disk. It restarts while etcd's watches lag, and reaches
/// only `b`, which does not know of the freeze. These two nodes must not count as a majority.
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

/// The joiner loses its disk while its finish is on the way to etcd.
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

/// The joiner's commit log cannot sync the samples of the last round, and then its power fails.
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

/// The joiner's series limit is lower than the number of series in its shards. The move must ignore
/// the limit.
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

    // The limit counts only series in memory, and flushed samples move as files. So the leaver gets
    // new samples, which it has not flushed.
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
