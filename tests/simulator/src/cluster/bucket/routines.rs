//! Schedules of what operators do regularly: restarts and snapshots.

use super::damage::upload_and_trim;
use super::database::Database;
use super::{HOUR, SNAPSHOT, TIMING, set_day, soon, status};
use crate::cluster::Simulation;
use crate::cluster::machine::Machine;
use m3_io::time;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

/// How long the node stays up between two restarts. That is long enough to save ten seconds of
/// uptime to disk before a crash.
const RUN: Duration = Duration::from_secs(14);
/// The shortened day after which old claims are deleted. It is longer than two whole runs of the
/// node (28 s), and shorter than the uptime that four runs save (at least 40 s).
const DAY: Duration = Duration::from_secs(33);
const RUNS: u32 = 6;

/// Restarts a node again and again. After each start the node writes a claim, a file in the bucket
/// that lists the objects which it needs. The claim must be kept for [`DAY`] of uptime, summed over
/// the restarts, and must then be deleted.
pub(super) async fn restart_often(sim: &Simulation, database: &mut Database<'_>) {
    upload_and_trim(sim, database).await;
    let node = database.any_member();
    set_day(&node, DAY);
    if sim.plan.free_after.is_none() {
        // A shorter `blocks.freeAfter` makes the node save its uptime more often.
        node.settings.borrow_mut().config.free_after = HOUR / 2;
    }

    let first = node.starts.get();
    for _ in 0..RUNS {
        restart(sim, &node).await;
        time::sleep(RUN).await;

        let storage = sim.bucket.storage.borrow();
        let runs = BTreeSet::from_iter(storage.claims().map(|(_, claim)| claim.sender.starts));
        let last = node.starts.get();
        let is_kept = (first.max(last.saturating_sub(2))..=last).all(|run| runs.contains(&run));
        assert!(is_kept, "run {last} has deleted a claim within a day: {runs:?} are left");
        assert!(runs.iter().all(|run| last - run < 4), "in run {last}, {runs:?} have claims");
    }

    set_day(&node, TIMING.earlier_runs_after);
    restart(sim, &node).await;
}

async fn restart(sim: &Simulation, node: &Rc<Machine>) {
    sim.end_somehow(node).await;
    sim.start(node);
    soon("a node is not ready", async || node.ready().await).await;
}

/// Creates and removes snapshots while the node rewrites its claim, the file in the bucket that
/// lists the objects which the node and its snapshots need. A snapshot's directory is renamed when
/// it is finished and when it is removed, which must not make that rewrite fail.
pub(super) async fn snapshot_often(sim: &Simulation, database: &mut Database<'_>) {
    upload_and_trim(sim, database).await;
    let node = database.any_member();
    let assert_no_problem = async || {
        let problems = status(&node).await.expect("the node has a status").problems;
        assert!(problems.is_empty(), "snapshots disturb the bucket: {problems:?}");
    };

    node.host().slow_disk(Duration::from_millis(2));
    let end = time::now().plus(10 * TIMING.renew_every);
    while time::now() < end {
        let created = node.send("POST", SNAPSHOT, &[], b"").await;
        let created = created.expect("a snapshot is created").json();
        assert_no_problem().await;

        let name = created["data"]["name"].as_str().expect("a snapshot has a name");
        node.delete(&format!("{SNAPSHOT}/{name}")).await.expect("a snapshot is removed");
        assert_no_problem().await;
    }
    node.host().slow_disk(Duration::ZERO);
}
