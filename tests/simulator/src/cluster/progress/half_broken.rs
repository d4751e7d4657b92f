//! One node is up, but can do only a part of its work. The other nodes must serve as well as if it
//! were down, and the cluster's status must name the broken node.

use super::load::{Load, Outcome, SECOND};
use crate::cluster::counts::metric;
use crate::cluster::machine::Machine;
use crate::cluster::readers::{self, Level, list};
use crate::cluster::ruler::scenarios::{EXPIRED_MS, any_leader};
use crate::cluster::{Event, network, ruler, site, statsd, until, within};
use m3_io::sim::{Crash, HostId};
use m3_io::time;
use std::rc::Rc;
use std::time::Duration;

/// Picks a random node for the script to break. Returns that node and the other nodes.
fn choose(load: &Load) -> (Rc<Machine>, Vec<Rc<Machine>>) {
    let mut healthy = load.sim.shuffled();
    let broken = healthy.remove(0);
    load.sim.log_fault(Event::HalfBrokenNode, &broken);
    (broken, healthy)
}

/// Sends writes and every kind of read through each of `nodes` for `seconds`. No request may fail.
/// Returns the 75th percentile of the query latency.
pub(super) async fn use_all(load: &Load, nodes: &[Rc<Machine>], seconds: u32) -> Duration {
    let sim = &load.sim;
    let end = time::now().plus(seconds * SECOND);
    let mut times = Vec::new();

    for node in nodes.iter().cycle().take_while(|_| time::now() < end) {
        load.write(node).await;
        // Pause before the queries. The write is acknowledged by a majority, so the third replica
        // may still be storing it, which would delay a query.
        time::sleep(SECOND / 50).await;
        match (load.divided_query(node).await, load.query(node, 1).await) {
            (Outcome::Served(divided), Outcome::Served(small)) => times.push(divided.max(small)),
            other => panic!("the queries at {node:?}: {other:?}"),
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

/// Checks that no request to the `healthy` nodes fails from the start of a fault on. After
/// `seconds`, the cluster's status must report `problem`. Queries may take at most twice as long as
/// they do once this function has killed the broken node.
async fn expect_unharmed(load: &Load, healthy: &[Rc<Machine>], seconds: u32, problem: &str) {
    let sim = &load.sim;
    use_all(load, healthy, seconds).await;
    let beside_broken = use_all(load, healthy, 4).await;
    load.check_rules(&healthy[0]).await;
    assert_eq!(ruler::expect_no_failure(sim), Ok(()), "an alert says that rules fail");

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
    use_all(load, &healthy, 4).await;
    healthy.iter().for_each(|node| sim.world.refuse(broken.id, node.id));

    // Even the first query must be fast, although no heartbeat has reported the fault yet.
    let outcome = load.divided_query(&healthy[0]).await;
    assert!(outcome.is_served_within(SECOND / 10), "the first query: {outcome:?}");

    // Several nodes aggregate each StatsD metric. The healthy ones must not wait longer for the
    // broken node than they would for a node that does not respond at all.
    use_all(load, &healthy, 2).await;
    within(10 * SECOND, "StatsD totals lag", async || statsd::check_exact(sim).await).await;
    expect_unharmed(load, &healthy, 6, &format!("node {broken:?} does not reach")).await;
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

/// Picks a node for the script to break, and returns it and the other nodes. Waits for a node that
/// reads from the bucket during a query that is divided among the nodes, and picks that one. With
/// few shards, some nodes take no part in such a query.
async fn choose_cold_reader(load: &Load) -> (Rc<Machine>, Vec<Rc<Machine>>) {
    let mut healthy = load.sim.shuffled();
    let find = async || {
        for (at, node) in healthy.iter().enumerate() {
            // Checks twice, because the first read from the bucket may only be the node's
            // verification of a new object.
            if needs_bucket(load, node).await && needs_bucket(load, node).await {
                return Ok(at);
            }
        }
        Err(String::new())
    };
    let at = until("queries do not need the bucket", find).await;

    let broken = healthy.remove(at);
    load.sim.log_fault(Event::HalfBrokenNode, &broken);
    (broken, healthy)
}

async fn needs_bucket(load: &Load, node: &Machine) -> bool {
    let before = metric(node, "m3ring_bucket_cache_misses_total").await;
    load.divided_query(node).await;
    metric(node, "m3ring_bucket_cache_misses_total").await > before
}

pub(super) async fn cannot_reach_bucket(load: &Load) {
    let (broken, healthy) = choose_cold_reader(load).await;

    load.sim.world.refuse(broken.id, HostId::FIRST);
    expect_unharmed(load, &healthy, 18, &format!("reads avoid node {broken:?}")).await;
}

/// The bucket hides its objects from one node. Query results have a warning until that node's
/// heartbeats have reported the loss, so the checks begin after five seconds.
pub(super) async fn lacks_objects(load: &Load) {
    let (broken, healthy) = choose_cold_reader(load).await;

    load.sim.bucket.hides_objects_from.set(Some(broken.id));
    load.query(&broken, 1).await;
    time::sleep(5 * SECOND).await;
    expect_unharmed(load, &healthy, 4, &format!("reads avoid node {broken:?}: it lacks")).await;
    load.sim.bucket.hides_objects_from.set(None);
}

/// Succeeds if the problems in `/api/v1/status/{status}` of `node` contain `text`. If `is_wanted`
/// is false, succeeds if they do not.
pub(super) async fn check_problem(
    node: &Machine,
    status: &str,
    text: &str,
    is_wanted: bool,
) -> Result<(), String> {
    let status = node.get(&format!("/api/v1/status/{status}")).await?;
    let problems = status["data"]["problems"].to_string();
    if problems.contains(text) == is_wanted { Ok(()) } else { Err(problems) }
}

/// The node that evaluates a rule group cannot reach the first of two Alertmanagers. The simulated
/// first Alertmanager fails the run if an alert expires there.
pub(super) async fn cannot_reach_alertmanager(load: &Load) {
    let sim = &load.sim;
    let (_, broken, healthy) = any_leader(sim).await;
    sim.log_fault(Event::HalfBrokenNode, &broken);
    let problem = format!("node {broken:?} cannot reach an Alertmanager");
    let is_named = async |is_named| check_problem(&healthy[0], "cluster", &problem, is_named).await;

    ruler::block_alerts_of(sim, Some(&broken));
    sim.pause(EXPIRED_MS, EXPIRED_MS).await;
    assert_eq!(is_named(true).await, Ok(()), "the status does not name the node");

    ruler::block_alerts_of(sim, None);
    within(10 * SECOND, "the node does not lead again", async || is_named(false).await).await;
}

/// Like [`choose`], among the nodes that have forwarded samples. In a cluster with few shards, a
/// node may have none to forward, and then does not notice that it cannot reach the target.
async fn choose_sender(load: &Load) -> (Rc<Machine>, Vec<Rc<Machine>>) {
    let mut healthy = load.sim.shuffled();
    for at in 0..healthy.len() {
        if metric(&healthy[at], "m3ring_forwarding_samples_total").await > 0 {
            let broken = healthy.remove(at);
            load.sim.log_fault(Event::HalfBrokenNode, &broken);
            return (broken, healthy);
        }
    }
    panic!("no node has forwarded a sample");
}

pub(super) async fn cannot_reach_target(load: &Load) {
    let sim = &load.sim;
    let target = sim.plan.site.expect("the script has a site");
    let is_forwarded = async || site::check_forwarded(sim).await;
    until("forwarding does not begin", is_forwarded).await;
    let (broken, healthy) = choose_sender(load).await;

    if sim.chance(500) {
        sim.world.refuse(broken.id, target);
    } else {
        sim.world.cut(broken.id, target);
    }
    use_all(load, &healthy, 4).await;
    within(25 * SECOND, "no other replica forwards", is_forwarded).await;
    use_all(load, &healthy, 4).await;
    within(8 * SECOND, "each job waits for the node", is_forwarded).await;

    let problem = format!("node {broken:?} cannot forward to the target other");
    assert_eq!(check_problem(&healthy[0], "sites", &problem, true).await, Ok(()));

    // Now the node cannot reach a majority of the replicas either. That must not be reported as a
    // failure of the data center to which the node forwards samples.
    healthy.iter().for_each(|node| sim.world.refuse(broken.id, node.id));
    use_all(load, &healthy, 10).await;
    within(20 * SECOND, "forwarding has stopped", is_forwarded).await;
    time::sleep(4 * SECOND).await;
    assert_eq!(check_problem(&healthy[0], "sites", "the last request", false).await, Ok(()));
}

pub(super) async fn full_memory(load: &Load) {
    let sim = &load.sim;
    let (_, broken, healthy) = any_leader(sim).await;
    sim.log_fault(Event::HalfBrokenNode, &broken);

    sim.end(&broken, None).await;
    let limit = std::mem::replace(&mut broken.settings.borrow_mut().memory_limit, 1024);
    sim.start(&broken);
    sim.pause(EXPIRED_MS, EXPIRED_MS).await;

    load.check_rules(&healthy[0]).await;
    let problem = format!("node {broken:?} is at its memory.limit");
    assert_eq!(check_problem(&healthy[0], "cluster", &problem, true).await, Ok(()));

    sim.end(&broken, None).await;
    broken.settings.borrow_mut().memory_limit = limit;
}
