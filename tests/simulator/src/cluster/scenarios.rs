//! Scripted faults around one shard move. Each is an order of events that chance would hardly
//! produce, and in which only one rule of the protocol keeps a sample from being lost.
//!
//! Unless a scenario says otherwise, `a`, `b` and the leaver `l` own all shards, and the joiner `n`
//! replaces `l`. No other client runs: its writes would bring along what a node has overlooked. The
//! ledger judges every response, and [`super::settle`] follows as in every run.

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

/// Long enough for a node to find that a peer is down, and to do without it.
const TIMED_OUT_MS: u64 = 7000;
/// Long enough for a node to start and find its peers, or to read their journals.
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

/// A joiner that still copies must not make a majority with one owner.
async fn split_while_copying(stage: &Stage) {
    let [a, b, l, n] = stage.nodes();
    stage.replace_until(Step::Freeze).await;
    stage.cut(&[a, n], &[b, l]);
    stage.write_and_read_everywhere().await;
}

/// One source is not enough while the two others, which are a majority, know of no freeze.
async fn split_at_freeze(stage: &Stage) {
    let [a, b, l, n] = stage.nodes();
    stage.replace_until(Step::Freeze).await;
    stage.split(&[b, l], &[a, n]);
    stage.release_for(TIMED_OUT_MS).await;
    stage.write_and_read_everywhere().await;
}

/// A frozen leaver must not make a majority with an owner that does not hear of the finish.
async fn split_at_finish(stage: &Stage) {
    let [a, b, l, n] = stage.nodes();
    stage.replace_until(Step::Finish).await;
    stage.split(&[a, l], &[b, n]);
    stage.finish().await;
    stage.write_and_read_everywhere().await;
}

/// Two owners respond to the joiner, but do not have the freeze on disk, and start without it.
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

/// The owners that stay take writes under the old placement after the joiner has begun to serve.
/// Their journals do not name the joiner for these.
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

/// Leaves `b` without what is written through `a` now, and the joiner with the leaver as its only
/// way to get it.
async fn write_to_a_and_leaver(stage: &Stage) {
    let [a, b, l, n] = stage.nodes();
    stage.cut(&[b], &[a, l]);
    stage.cut(&[n], &[a]);
    stage.write(&[a]).await;
}

/// An owner loses its disk, and bootstraps under the old placement from a leaver that has freed
/// its shards. Only the joiner has the samples.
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

/// The leaver admits writes before the freeze, and syncs them after the last round.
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

/// Reads begin before the freeze, and go on when the leaver has freed the only shard. They wait for
/// `a`, which is its second replica.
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

/// A write and a deletion reach the joiner by its last round alone.
async fn last_changes(stage: &Stage) {
    let [a, b, l, n] = stage.nodes();
    stage.replace_until(Step::Freeze).await;
    write_to_a_and_leaver(stage).await;

    // Its response waits for `b`, and meanwhile the joiner would ask for missed deletions.
    let sim = Rc::clone(&stage.sim);
    let through = Rc::clone(a);
    let of = Rc::clone(l);
    let deletion = spawn_join(async move { writers::delete_all_series(&sim, &through, &of).await });
    stage.wait(50).await;
    stage.finish().await;
    deletion.await;
    stage.read(&[b, n]).await;
}

/// The only owner takes writes while the rounds of a distant joiner run.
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

/// A shard that is about to have two owners is frozen. One copy is no majority of it, since the
/// disk with that copy may be lost afterwards.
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

/// Writes while shards are frozen, which the journals of the other owners list for nobody else.
async fn write_while_frozen(stage: &Stage, operation: Operation) {
    // By then the nodes have saved their positions in these journals.
    stage.wait(4000).await;
    stage.begin_until(operation, Step::Finish).await;
    stage.write(&stage.nodes()).await;
}

/// Of four nodes one is removed. The others gain shards of peers whose journals they follow.
async fn writes_before_gain(stage: &Stage) {
    write_while_frozen(stage, Operation::Remove(Rc::clone(&stage.leaver))).await;
    stage.finish().await;
    stage.wait(LINKED_MS).await;
    stage.read(&[&stage.a]).await;
}

/// The leaver serves again after `step`, and lacks what was written while it did not.
async fn writes_before_return(stage: &Stage, step: Step) {
    write_while_frozen(stage, stage.replacement()).await;
    take_back(stage, step).await;
    stage.wait(LINKED_MS).await;
    stage.read(&[&stage.leaver]).await;
}

/// Ends a freeze by a thaw or a cancel, while its finish is held. The next freeze is held too.
async fn take_back(stage: &Stage, step: Step) {
    stage.sim.etcd.hold(&[Step::Freeze, Step::Finish]);
    if step == Step::Cancel {
        stage.send(Operation::Cancel(None)).await;
    }
    let is_taken = stage.sim.etcd.wait(TIMEOUT, |etcd| etcd.count(step) > 0).await;
    assert!(is_taken, "a freeze does not end by {step:?} within {TIMEOUT:?}");
}

/// A finish is delayed until the shards have been served again, after a thaw or a cancel. Neither
/// it nor its last round may count for the move that follows.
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

/// Of the two owners with a sample, one loses its disk and the other is out of reach.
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

/// After the finish the leaver loses its disk, and starts beside an owner that knows of no freeze,
/// while etcd's watches lag.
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

/// The joiner's commit log does not sync what its last round brings, and then the power fails.
async fn joiner_loses_power(stage: &Stage) {
    let [a, b, l, n] = stage.nodes();
    stage.replace_until(Step::Freeze).await;
    write_to_a_and_leaver(stage).await;

    // Another block is another frame, which is not even written before the first is synced.
    let _ = writers::write_all_series(&stage.sim, a, writers::LATE_MS).await;
    n.stall_log();
    stage.release_for(LINKED_MS).await;
    stage.cut(&[n], &[l]);
    stage.crash(n, Crash::Power).await;
    stage.sim.start_all();
    stage.wait(LINKED_MS).await;
    stage.read(&[b, n]).await;
}

/// The joiner may have fewer series than its shards have. A move ignores that limit.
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

    // The limit is on series in memory. What the leaver has flushed comes as files.
    stage.write(&[&stage.leaver]).await;
    stage.release_for(2 * LINKED_MS).await;
    stage.read(&[n]).await;
    restart(0).await;
}

/// Of four nodes one is removed. The others get files of blocks whose digests they have cached.
/// With outdated digests they would hide these samples from repairs, and never be found equal.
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
