//! What an operator does to an aggregator tier, among random writes, imports, deletions and moves.
//!
//! Every request is repeated until it is acknowledged, and machines fail only where a schedule says
//! so. Therefore each window must be exact in its first value, also with pairs.

use super::super::ledger::SampleRange;
use super::super::network::{Cuts, with_clock_behind};
use super::super::plan::Tier;
use super::super::stage::Stage;
use super::super::{Simulation, admin, tier, until};
use super::inputs::RESET_EVERY_S;
use super::model::{LONG_S, SHORT_S};
use super::{SERIES, body_of, check_closed, check_final, now_ms, put, send_deletion};
use m3_io::sim::Crash;

/// Long enough for a node to find that a peer is down, or back.
const NOTICED_MS: u64 = 6000;
/// No window of the former side ends later than this after the request for a switch.
const SWITCHED_MS: i64 = (11 + LONG_S) * 1000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cluster) enum Schedule {
    /// A tier takes over from the storage nodes, and is deleted again. With an outage, those are
    /// down when their last windows are due. One clock is wrong at each switch.
    ComesAndGoes { has_outage: bool },
    /// The aggregators are lost, and the tier is deleted by force.
    Lost,
    /// A member of a pair is down, and starts after the other has crashed.
    AloneAfterRestart,
    /// The same with a member that was cut off.
    AloneAfterPartition,
}

impl Schedule {
    /// Seeds take the schedules in turn.
    pub(in crate::cluster) const fn of_turn(turn: u64) -> (Self, Tier) {
        let comes_and_goes = Self::ComesAndGoes { has_outage: turn.is_multiple_of(2) };
        let (schedule, members) = match turn % 5 {
            0 => (comes_and_goes, 2),
            1 => (Self::AloneAfterRestart, 2),
            2 => (Self::Lost, 1),
            3 => (Self::AloneAfterPartition, 2),
            _ => (comes_and_goes, 3),
        };

        (
            schedule,
            Tier { sets: 1, members, is_late: matches!(schedule, Self::ComesAndGoes { .. }) },
        )
    }

    pub(in crate::cluster) async fn play(self, stage: &Stage) {
        match self {
            Self::ComesAndGoes { has_outage } => delete_tier(stage, has_outage).await,
            Self::Lost => lose_tier(stage).await,
            Self::AloneAfterRestart => leave_alone(stage, false).await,
            Self::AloneAfterPartition => leave_alone(stage, true).await,
        }
    }
}

async fn perhaps_move(stage: &Stage) {
    if stage.sim.inputs.chance(500) {
        stage.send(stage.replacement()).await;
    }
}

async fn put_all(sim: &Simulation, ms: i64) {
    put(sim, (0..SERIES).map(|series| (series, ms))).await;
}

/// Writes fresh samples of some series, and perhaps changes windows from `from_ms` on.
async fn change_some(sim: &Simulation, from_ms: i64) {
    let inputs = &sim.inputs;
    let any_series = || inputs.below(SERIES.into()) as u32;
    let any_ms = || from_ms + inputs.below((now_ms() - from_ms).max(1).unsigned_abs()) as i64;
    if now_ms() > from_ms && inputs.chance(300) {
        let series = any_series();
        let start_ms = any_ms();
        let times_ms = start_ms..=now_ms().min(start_ms + inputs.below(4000) as i64);
        send_deletion(sim, sim.any_node(), SampleRange { series: series..=series, times_ms }).await;
    }

    let late = (0..inputs.below(3)).map(|_| (any_series(), any_ms()));
    let fresh = (0..=inputs.below(3)).map(|_| (any_series(), now_ms() - 1));
    put(sim, fresh.chain(late.filter(|(_, ms)| *ms < now_ms()))).await;
    sim.pause(500, 2500).await;
}

/// Requests the deletion of the tier while the storage nodes are down, long after their last
/// windows were due. Returns whether it was accepted. If so, those windows must still be stored.
async fn delete_during_outage(sim: &Simulation, path: &str) -> bool {
    let storage = sim.members();
    for node in &storage {
        sim.end_somehow(node).await;
    }
    sim.pause(SWITCHED_MS as u64, SWITCHED_MS as u64 + 5000).await;
    let is_deleted = sim.one_of(&sim.tier_members()).delete(path).await.is_ok();

    storage.iter().for_each(|node| sim.start(node));
    until("the storage nodes do not return", async || admin::all_ready(sim).await).await;
    is_deleted
}

/// The storage nodes must continue each counter from the value that only the tier got, also when
/// they recompute their first windows after it is gone.
async fn delete_tier(stage: &Stage, has_outage: bool) {
    let sim = &*stage.sim;
    let members = sim.tier_members();
    let tier_ms = sim.inputs.begin_ms.get() + SWITCHED_MS;
    let path = format!("{}?switchAfter={}", tier::PLACEMENT, tier::switch_after(sim));
    let is_deleted = has_outage && delete_during_outage(sim, &path).await;
    perhaps_move(stage).await;
    put_all(sim, now_ms() - 1).await;
    if !is_deleted {
        until("the tier is not deleted", async || {
            change_some(sim, tier_ms).await;
            // By this node's own clock the tier has not taken over yet, and could end at once.
            let node = sim.any_node();
            with_clock_behind(sim, node, node.delete(&path)).await
        })
        .await;
    }

    let storage_ms = now_ms() + SWITCHED_MS;
    until("the deleted tier does not end", async || {
        put(sim, (0..SERIES).step_by(3).map(|series| (series, now_ms() - 1))).await;
        sim.pause(1000, 3000).await;
        check_closed(sim, sim.any_node(), SHORT_S).await?;
        let why = members[0].ready().await.err().unwrap_or_default();
        if why.contains("has no aggregator tier") { Ok(()) } else { Err(why) }
    })
    .await;
    for member in &members {
        sim.end(member, None).await;
    }

    put_all(sim, now_ms() - 1).await;
    for _ in 0..3 {
        change_some(sim, storage_ms).await;
    }

    // Nothing computes the tier's windows any more, and the last series is dropped.
    let backfill = body_of(&[((SERIES - 1, tier_ms), 1)].into());
    let response = until("a backfill has no final response", async || {
        let response = sim.any_node().client().write(&[], &backfill).await;
        response.ok().filter(|one| one.status < 500).ok_or_else(|| "it failed".to_owned())
    });
    let response = response.await;
    assert_eq!(response.status, 400, "a sample is in no namespace, and gets {response}");
}

/// The first values after the loss must not count in full. All counters are reset meanwhile, so the
/// model has no increase for them either.
async fn lose_tier(stage: &Stage) {
    let sim = &*stage.sim;
    perhaps_move(stage).await;
    let wait_for = async |is_wanted: fn(i64) -> bool| {
        while !is_wanted(now_ms() / 1000 % RESET_EVERY_S) {
            sim.pause(200, 200).await;
        }
    };
    wait_for(|second| second == RESET_EVERY_S - 1).await;
    put_all(sim, now_ms()).await;
    check_final(sim, sim.any_node()).await;

    for member in sim.tier_members() {
        sim.end(&member, Some(Crash::Power)).await;
    }
    let path = format!("{}?force=true", tier::PLACEMENT);
    until("the tier is not deleted", async || sim.any_node().delete(&path).await).await;
    sim.pause(LONG_S as u64 * 1000, 5000).await;

    wait_for(|second| second < RESET_EVERY_S - 1).await;
    put_all(sim, now_ms()).await;
    let from_ms = now_ms() + LONG_S * 1000;
    sim.pause(LONG_S as u64 * 1000, 5000).await;
    change_some(sim, from_ms).await;
}

/// A member that has missed writes must neither replace the windows that the other one has stored,
/// nor continue counters from values that are outdated.
async fn leave_alone(stage: &Stage, is_partition: bool) {
    let sim = &*stage.sim;
    let mut members = sim.tier_members();
    members.rotate_left(sim.inputs.below(2) as usize);
    let stale = &members[0];
    let other = &members[1];
    let cuts = is_partition.then(|| Cuts::from_nodes(sim, stale.id));
    if !is_partition {
        sim.end_somehow(stale).await;
    }
    sim.pause(NOTICED_MS, NOTICED_MS).await;
    let missed_ms = now_ms() / 1000 * 1000;
    put_all(sim, missed_ms).await;
    check_final(sim, sim.any_node()).await;
    // The member may return to storage nodes that it has never reached.
    perhaps_move(stage).await;
    stage.finish().await;

    sim.end(other, Some(Crash::Process)).await;
    cuts.into_iter().for_each(|cuts| cuts.heal(&sim.world));
    sim.start(stale);
    sim.pause(NOTICED_MS, NOTICED_MS).await;
    put(sim, (0..SERIES).step_by(2).map(|series| (series, missed_ms + 1))).await;
    put_all(sim, now_ms() - 1).await;
    for _ in 0..5 {
        sim.pause(2000, 2000).await;
        let _ = check_closed(sim, sim.any_node(), SHORT_S).await;
    }
}
