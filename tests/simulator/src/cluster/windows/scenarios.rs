//! Scripted faults around the moment at which a window closes.
//!
//! `a`, `b` and `l` own all shards, and each is the primary of some. `n` only coordinates.

use super::super::ledger::SampleRange;
use super::super::moves::Operation;
use super::super::stage::Stage;
use super::super::{Simulation, until};
use super::inputs::Values;
use super::model::SHORT_S;
use super::{
    CLOSED_AFTER_MS, SERIES, check_closed, check_final, now_ms, put, send, send_deletion, values,
};
use m3_io::sim::Crash;
use m3_io::{race, spawn_join};
use std::rc::Rc;

/// Waits until a window is about to close, and returns a new sample of every series in it.
async fn last_samples(sim: &Simulation) -> Values {
    let length_ms = SHORT_S * 1000;
    let open_ms = (now_ms() + 100 - CLOSED_AFTER_MS).max(sim.inputs.begin_ms.get());
    let end_ms = (open_ms / length_ms + 1) * length_ms;
    let left_ms = (end_ms + CLOSED_AFTER_MS - 50 - now_ms()).unsigned_abs();
    sim.pause(left_ms, left_ms).await;
    values(sim, (0..SERIES).map(|series| (series, end_ms - 1)))
}

/// A primary misses the last samples of a window, which the two other replicas acknowledge. Its
/// own summaries of that window must not be used.
pub(in crate::cluster) async fn primary_misses_samples(stage: &Stage) {
    let [a, b, _, n] = stage.nodes();
    let sim = &stage.sim;
    for _ in 0..3 {
        let samples = last_samples(sim).await;
        stage.cut(&[n], &[a]);
        let _ = send(sim, n, &samples).await;
    }
    stage.wait(2000).await;
    let _ = check_closed(sim, b, SHORT_S).await;
}

/// Two replicas store the last samples of a window in time, and sync them only after it is due.
/// The primary that has missed them ends before it can report them as late.
pub(in crate::cluster) async fn sync_after_closing(stage: &Stage) {
    let [a, b, l, n] = stage.nodes();
    let sim = &stage.sim;
    let samples = last_samples(sim).await;
    stage.cut(&[n], &[a]);
    b.stall_log();
    l.stall_log();

    let own = Rc::clone(sim);
    let through = Rc::clone(n);
    let write = spawn_join(async move { send(&own, &through, &samples).await });
    stage.wait(2200).await;
    b.resume_disk();
    l.resume_disk();

    let _ = write.await;
    stage.wait(1000).await;
    stage.crash(a, Crash::Process).await;
    check_final(sim, b).await;
}

/// `n` replaces `l`, and gets the samples of open windows as files, which its summaries lack.
pub(in crate::cluster) async fn files_of_open_windows(stage: &Stage) {
    let sim = &stage.sim;
    let samples = values(sim, (0..SERIES).map(|series| (series, now_ms() - 1)));
    let _ = send(sim, &stage.a, &samples).await;
    // Nodes look at least once a second whether to flush.
    stage.wait(1500).await;
    stage.send(stage.replacement()).await;
    stage.finish().await;
}

/// All replicas crash before they recompute a window with late samples, so they recompute it for
/// all series. A deletion comes first, and empties that window of some series.
pub(in crate::cluster) async fn deletion_after_crash(stage: &Stage) {
    const ROUNDS: u32 = 4;

    let [a, b, l, n] = stage.nodes();
    let sim = &stage.sim;
    let sample_ms = now_ms() - 1;
    put(sim, (0..SERIES).map(|series| (series, sample_ms))).await;
    check_final(sim, n).await;

    // A round counts only if all replicas get its deletions before they recompute.
    for first in 0..ROUNDS {
        let emptied = (first..SERIES).step_by(ROUNDS as usize);
        put(sim, emptied.clone().map(|series| (series, sample_ms - 1))).await;
        stage.wait(500).await;
        for node in [a, b, l] {
            stage.crash(node, Crash::Process).await;
        }
        sim.start_all();

        // The first attempt to recompute fails at once, and the next follows after half a second.
        stage.wait(150).await;
        for series in emptied {
            let times_ms = sample_ms - 1..=sample_ms;
            let range = SampleRange { series: series..=series, times_ms };
            until("a deletion is rejected", async || {
                let is_acked = send_deletion(sim, a, range.clone()).await;
                is_acked.then_some(()).ok_or_else(|| "it failed".to_owned())
            })
            .await;
        }
        check_final(sim, n).await;
    }
}

/// Every replica that has stored some late samples loses its disk before their window is
/// recomputed, one after the other. The only replica gets a second one first.
pub(in crate::cluster) async fn lost_disks(stage: &Stage) {
    let [a, b, l, n] = stage.nodes();
    let sim = &stage.sim;
    let sample_ms = now_ms() - 1;
    put(sim, (0..SERIES).map(|series| (series, sample_ms))).await;
    check_final(sim, n).await;
    put(sim, (0..SERIES).map(|series| (series, sample_ms - 1))).await;

    // Every deletion postpones recomputation, also one that matches no sample.
    let postpone = async {
        loop {
            let range = SampleRange { series: 0..=0, times_ms: 0..=0 };
            send_deletion(sim, n, range).await;
            stage.wait(500).await;
        }
    };
    let lose_disks = async {
        let owners = if sim.plan.replicas == 1 { &[l][..] } else { &[a, b, l] };
        if sim.plan.replicas == 1 {
            stage.send(Operation::Raise { replicas: 2, joiner: Some(Rc::clone(n)) }).await;
            stage.finish().await;
        }
        for owner in owners {
            stage.wipe(owner).await;
            stage.wait(1000).await;
            until("a node does not bootstrap", async || owner.ready().await).await;
        }
    };
    race(lose_disks, postpone).await;
    check_final(sim, n).await;
}
