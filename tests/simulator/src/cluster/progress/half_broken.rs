//! One node is up, but does only a part of its work. The others must serve as if it were down, and
//! the status must name it.

use super::load::{Load, SECOND};
use crate::cluster::counts::metric;
use crate::cluster::machine::Machine;
use crate::cluster::readers::{self, Level, list};
use crate::cluster::{Event, network, statsd, until, within};
use m3_io::sim::HostId;
use m3_io::time;
use std::rc::Rc;
use std::time::Duration;

/// Less than a hedge takes, or a wait for the sync of a primary.
const PROMPT: Duration = Duration::from_millis(20);

/// The node that fails, and the others.
fn choose(load: &Load) -> (Rc<Machine>, Vec<Rc<Machine>>) {
    let mut healthy = load.sim.shuffled();
    let broken = healthy.remove(0);
    load.sim.log_fault(Event::HalfBrokenNode, &broken);
    (broken, healthy)
}

/// Writes and reads in all ways through each of `nodes`, for some seconds. Nothing may fail.
/// Returns the part of the queries that were prompt.
async fn use_all(load: &Load, nodes: &[Rc<Machine>], seconds: u32) -> f64 {
    let sim = &load.sim;
    let end = time::now().plus(seconds * SECOND);
    let mut are_prompt = Vec::new();

    for node in nodes.iter().cycle().take_while(|_| time::now() < end) {
        load.write(node).await;
        let outcome = load.query(node, 1).await;
        assert!(outcome.is_served_within(4 * SECOND), "a query at {node:?}: {outcome:?}");
        are_prompt.push(outcome.is_served_within(PROMPT));

        let samples = readers::samples(sim, node, Level::Majority, Some(node)).await;
        assert_eq!(samples.and(readers::series(sim, node).await), Ok(()), "a read fails");
        if sim.plan.has_statsd {
            statsd::increment(sim, node).await;
        }
        sim.pause(50, 250).await;
    }
    are_prompt.iter().filter(|is| **is).count() as f64 / are_prompt.len() as f64
}

/// From the start of a fault nothing fails. After `seconds` nothing is slow either, and the status
/// has the `problem`.
async fn expect_unharmed(load: &Load, healthy: &[Rc<Machine>], seconds: u32, problem: &str) {
    let sim = &load.sim;
    use_all(load, healthy, seconds).await;
    let prompt = use_all(load, healthy, 4).await;
    assert!(prompt >= 0.75, "only {prompt} of the queries are prompt");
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
}

pub(super) async fn cannot_call_out(load: &Load) {
    let sim = &load.sim;
    let (broken, healthy) = choose(load);
    healthy.iter().for_each(|node| sim.world.refuse(broken.id, node.id));

    // No heartbeat has reported the fault yet.
    let outcome = load.query(&healthy[0], 1).await;
    assert!(outcome.is_served_within(5 * PROMPT), "the first query: {outcome:?}");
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
        sim.world.set_latency(broken.id, node.id, SECOND / 8, SECOND / 6);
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
