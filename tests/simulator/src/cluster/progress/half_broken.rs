//! One node is up, but does only a part of its work. The others must serve as if it were down, and
//! the status must name it.

use super::load::{Load, Outcome, SECOND};
use crate::cluster::counts::metric;
use crate::cluster::machine::Machine;
use crate::cluster::readers::{self, Level, list};
use crate::cluster::{Event, network, statsd, until, within};
use m3_io::sim::{Crash, HostId};
use m3_io::time;
use std::rc::Rc;
use std::time::Duration;

/// The node that fails, and the others.
fn choose(load: &Load) -> (Rc<Machine>, Vec<Rc<Machine>>) {
    let mut healthy = load.sim.shuffled();
    let broken = healthy.remove(0);
    load.sim.log_fault(Event::HalfBrokenNode, &broken);
    (broken, healthy)
}

/// Writes and reads in all ways through each of `nodes`, for some seconds. Nothing may fail.
/// Returns the time within which three quarters of the queries were served.
async fn use_all(load: &Load, nodes: &[Rc<Machine>], seconds: u32) -> Duration {
    let sim = &load.sim;
    let end = time::now().plus(seconds * SECOND);
    let mut times = Vec::new();

    for node in nodes.iter().cycle().take_while(|_| time::now() < end) {
        load.write(node).await;
        match load.query(node, 1).await {
            Outcome::Served(took) => times.push(took),
            other => panic!("a query at {node:?}: {other:?}"),
        }

        let samples = readers::samples(sim, node, Level::Majority, Some(node)).await;
        assert_eq!(samples.and(readers::series(sim, node).await), Ok(()), "a read fails");
        if sim.plan.has_statsd {
            statsd::increment(sim, node).await;
        }
        sim.pause(50, 250).await;
    }

    times.sort();
    times[times.len() * 3 / 4]
}

/// From the start of a fault nothing fails. After `seconds` the status has the `problem`, and
/// queries take at most twice as long as when the node is dead.
async fn expect_unharmed(load: &Load, healthy: &[Rc<Machine>], seconds: u32, problem: &str) {
    let sim = &load.sim;
    use_all(load, healthy, seconds).await;
    let beside_broken = use_all(load, healthy, 4).await;
    load.check_rules(&healthy[0]).await;

    let status = healthy[0].get("/api/v1/status/cluster").await.expect("the node has a status");
    let problems = &status["data"]["problems"];
    let texts = || list(problems).filter_map(|text| text.as_str());
    assert!(texts().any(|text| text.contains(problem)), "no {problem:?} in {problems}");
    for node in healthy {
        let blame = format!("avoid node {node:?}");
        assert!(!texts().any(|text| text.contains(&blame)), "{node:?} is healthy: {problems}");
    }

    within(10 * SECOND, "StatsD totals lag", async || statsd::check_exact(sim).await).await;

    for broken in sim.machines.iter().filter(|node| healthy.iter().all(|one| one.id != node.id)) {
        sim.end(broken, Some(Crash::Process)).await;
    }
    time::sleep(SECOND).await;
    let beside_dead = use_all(load, healthy, 3).await;
    assert!(
        beside_broken <= 2 * beside_dead,
        "queries take {beside_broken:?}, and {beside_dead:?} when the node is dead"
    );
}

pub(super) async fn cannot_call_out(load: &Load) {
    let sim = &load.sim;
    let (broken, healthy) = choose(load);
    healthy.iter().for_each(|node| sim.world.refuse(broken.id, node.id));

    // No heartbeat has reported the fault yet.
    let outcome = load.query(&healthy[0], 1).await;
    assert!(outcome.is_served_within(SECOND / 10), "the first query: {outcome:?}");
    expect_unharmed(load, &healthy, 8, &format!("node {broken:?} does not reach")).await;
}

pub(super) async fn cannot_reach_one_peer(load: &Load) {
    let sim = &load.sim;
    let (broken, healthy) = choose(load);
    let peer = healthy[1].id;
    if sim.chance(500) {
        sim.world.refuse(broken.id, peer);
    } else {
        sim.world.cut(broken.id, peer);
    }
    expect_unharmed(load, &healthy, 10, &format!("node {broken:?} does not reach")).await;
}

pub(super) async fn slow_disk(load: &Load) {
    let (broken, healthy) = choose(load);
    if load.sim.chance(500) {
        broken.host().slow_disk(2 * SECOND);
    } else {
        broken.stall_log();
    }
    expect_unharmed(load, &healthy, 12, &format!("reads avoid node {broken:?}: its writes")).await;
    broken.host().slow_disk(Duration::ZERO);
}

pub(super) async fn slow_network(load: &Load) {
    let sim = &load.sim;
    let (broken, healthy) = choose(load);
    for node in &healthy {
        sim.world.set_latency(broken.id, node.id, SECOND / 16, SECOND / 14);
    }
    expect_unharmed(load, &healthy, 18, &format!("reads avoid node {broken:?}: it responds")).await;
    network::end_latency(sim);
}

pub(super) async fn cannot_reach_bucket(load: &Load) {
    let sim = &load.sim;
    let (broken, healthy) = choose(load);
    until("queries do not need the bucket", async || {
        let before = metric(&broken, "m3ring_bucket_cache_misses_total").await;
        load.query(&broken, 1).await;
        let after = metric(&broken, "m3ring_bucket_cache_misses_total").await;
        (after > before).then_some(()).ok_or_else(String::new)
    })
    .await;

    sim.world.refuse(broken.id, HostId::FIRST);
    expect_unharmed(load, &healthy, 18, &format!("reads avoid node {broken:?}")).await;
}
