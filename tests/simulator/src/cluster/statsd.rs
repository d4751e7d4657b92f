//! Counters that are sent to all nodes by StatsD, which acknowledges nothing.
//!
//! A stored total never falls, and never exceeds what was sent. It is exact as long as one owner is
//! up for the whole of each interval, which only the script makes sure of.

use super::machine::Machine;
use super::readers::{Level, list};
use super::stage::Stage;
use super::windows::model::{LONG_S, RETENTION};
use super::{Event, Simulation, now_ms, until, windows};
use crate::windows::{pairs, samples};
use m3_io::net::TcpStream;
use m3_io::sim::{Crash, HostId};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::rc::Rc;

const PORT: u16 = 8125;
const COUNTERS: usize = 8;

/// A number for each counter.
pub(super) type Totals = [u64; COUNTERS];

/// The configuration section `coordinator.statsd` for the node on `host`.
pub(super) fn settings(host: HostId) -> Value {
    json!({ "listenAddress": format!("{}:{PORT}", host.ip()), "flushInterval": "2s",
        "policy": format!("{LONG_S}s:{RETENTION}") })
}

/// Increments some counters through `node`, if that is ready.
pub(super) async fn increment(sim: &Simulation, node: &Machine) {
    if node.ready().await.is_err() {
        return;
    }
    let Ok(stream) = TcpStream::connect(SocketAddr::new(node.id.ip(), PORT)).await else { return };
    let mut lines = String::new();
    for counter in (0..COUNTERS).filter(|_| sim.chance(500)) {
        let by = 1 + sim.below(9);
        sim.statsd_sent.borrow_mut()[counter] += by;
        lines.push_str(&format!("jobs:{by}|c|#counter:{counter}\n"));
    }

    let _ = stream.write_all(lines.into_bytes()).await;
    let _ = stream.shutdown();
}

/// Sends increments until the faults end.
pub(super) async fn send(sim: Rc<Simulation>) {
    while sim.plan.has_statsd && !sim.is_calm.get() {
        increment(&sim, sim.any_node()).await;
        sim.pause(100, 1000).await;
    }
}

/// Validates all stored totals, and returns the last ones.
pub(super) async fn totals(sim: &Simulation) -> Result<Totals, String> {
    let mut last = Totals::default();
    if !sim.plan.has_statsd {
        return Ok(last);
    }

    let result = windows::query(sim.any_node(), Some(LONG_S), Level::Majority, "jobs").await?;
    for series in list(&result) {
        let counter: usize = pairs(&series["metric"])["counter"].parse().expect("a number");
        let totals = Vec::from_iter(samples(series, 0).iter().map(|(_, total)| *total as u64));
        last[counter] = totals.last().copied().unwrap_or_default();
        let sent = sim.statsd_sent.borrow()[counter];
        assert!(totals.is_sorted(), "a StatsD total falls: {series}");
        assert!(last[counter] <= sent, "a StatsD total exceeds the {sent} sent: {series}");
        sim.count(Event::TotalCompared, totals.len() as u64);
    }

    Ok(last)
}

/// Succeeds if all increments are stored.
pub(super) async fn check_exact(sim: &Simulation) -> Result<(), String> {
    let stored = totals(sim).await?;
    let sent = *sim.statsd_sent.borrow();
    if stored == sent { Ok(()) } else { Err(format!("{stored:?} of {sent:?}")) }
}

/// Checks that StatsD totals stay right when their owners fail. The owners are the three nodes that
/// each aggregate all increments; normally only one of them stores the totals of a flush interval.
///
/// First all owners crash during a write, once with new counters and once with stored ones. Then
/// each owner in turn stops or crashes while increments go to all nodes. Then all crash between two
/// increments, so that only storage has the totals. Last, a network partition makes two owners
/// store the same intervals.
pub(super) async fn takeovers(stage: &Stage) {
    let [a, b, l, _] = stage.nodes();
    let sim = &stage.sim;
    let send_for = async |ms: i64| {
        let end_ms = now_ms() + ms;
        while now_ms() < end_ms {
            increment(sim, sim.any_node()).await;
            stage.wait(300).await;
        }
    };
    let wait_until_exact =
        async || until("the StatsD totals are wrong", async || check_exact(sim).await).await;

    for _ in 0..2 {
        die_during_write(stage).await;
    }

    send_for(3000).await;
    for owner in [a, b, l] {
        sim.end_somehow(owner).await;
        send_for(1000 + sim.below(3000).cast_signed()).await;
        sim.start_all();
        send_for(7000).await;
    }
    wait_until_exact().await;
    for owner in [a, b, l] {
        stage.crash(owner, Crash::Process).await;
    }
    sim.start_all();
    stage.wait(5000).await;
    send_for(2000).await;
    wait_until_exact().await;

    contest(stage).await;
}

/// Cuts the power of the three nodes that aggregate StatsD counters, when the totals of a flush
/// interval are on the disk of `a` only.
///
/// The other two restart first, and continue with smaller increments. So the totals that `a` brings
/// back are higher than later ones, but queries must never see a total fall.
async fn die_during_write(stage: &Stage) {
    let [a, b, l, _] = stage.nodes();
    let sim = &stage.sim;
    b.stall_log();
    l.stall_log();
    for _ in 0..10 {
        increment(sim, a).await;
    }
    stage.wait(5000).await;
    for owner in [a, b, l] {
        stage.crash(owner, Crash::Power).await;
    }

    sim.start(b);
    sim.start(l);
    stage.wait(6000).await;
    increment(sim, b).await;
    stage.wait(6000).await;

    sim.start_all();
    stage.wait(6000).await;
    let stored = until("the StatsD totals are not read", async || totals(sim).await).await;

    // The increments of the interrupted write are lost, and later checks must not expect them.
    sim.statsd_sent.replace(stored);
}

/// Makes two of the three nodes that aggregate StatsD counters store different totals for the same
/// flush intervals.
///
/// `a` and `b` cannot reach each other, and get different increments. `l` forms a write majority
/// with either, and loses the increments in its memory by a crash. Then `a` or `b` crashes, and the
/// other stores the totals alone.
async fn contest(stage: &Stage) {
    let [a, b, l, _] = stage.nodes();
    let sim = &stage.sim;
    stage.cut(&[a], &[b]);
    for ending in [a, b, a, b] {
        stage.wait(6000).await;
        for receiver in [a, b, a, b] {
            increment(sim, receiver).await;
        }
        stage.wait(100).await;
        stage.crash(l, Crash::Process).await;
        sim.start_all();
        stage.wait(6000).await;

        stage.crash(ending, Crash::Process).await;
        stage.wait(3000).await;
        sim.start_all();
    }
    stage.heal(&[a], &[b]);
}
