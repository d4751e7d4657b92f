//! More requests than a cluster can serve. Its links and its admission have only a few slots.

use super::load::{Load, Outcome, SECOND, expect_served};
use crate::cluster::counts::metric;
use crate::cluster::readers::list;
use crate::cluster::{Event, now_ms, writers};
use m3_io::{Either, race, spawn_join, time, try_join_all};
use std::convert::Infallible;

/// What a series costs, which leaves a cluster a few dozen queries a second.
const COST_MS: u64 = 2;

/// All nodes find a backlog at once, which fills every link.
pub(super) async fn burst(load: &Load) {
    let sim = &load.sim;
    sim.machines.iter().for_each(|node| sim.world.pause(node.id, SECOND / 2));
    expect_served(load.burst(15, 4), 4 * SECOND, "of a burst").await;
    load.check_rules(sim.any_node()).await;
}

/// Runs `work`, during which writes and rules must go on.
async fn beside_writes_and_rules<T>(load: &Load, work: impl Future<Output = T>) -> T {
    let check = async || -> Infallible {
        loop {
            time::sleep(SECOND).await;
            load.write(load.sim.any_node()).await;
            load.check_rules(load.sim.any_node()).await;
        }
    };
    let Either::Left(output) = race(work, check()).await;
    output
}

pub(super) async fn above_capacity(load: &Load) {
    load.set_cost_ms(COST_MS);
    let capacity = load.capacity().await;
    let overload = async {
        load.send_at(3.0 * capacity, 5).await;
        load.send_at(3.0 * capacity, 8).await
    };

    let mut served = 0.0;
    for query in beside_writes_and_rules(load, overload).await {
        match query.await {
            Outcome::Served(_) => served += 1.0,
            Outcome::Shed(took) if took < SECOND / 2 => {}
            other => panic!("a query above capacity: {other:?}"),
        }
    }
    assert!(served >= 0.8 * 8.0 * capacity, "{served} queries in 8 s, at {capacity} a second");

    expect_served(load.send_at(capacity / 2.0, 2).await, SECOND, "after overload").await;
}

/// Some or all nodes stand still for ten seconds, at half the capacity.
pub(super) async fn stall(load: &Load) {
    let sim = &load.sim;
    load.set_cost_ms(COST_MS);
    let rate = load.capacity().await / 2.0;
    load.send_at(rate, 1).await;

    let count = *sim.one_of(&[1, 2, sim.machines.len()]);
    for node in &sim.shuffled()[..count] {
        sim.log_fault(Event::Pause, node);
        sim.world.pause(node.id, 10 * SECOND);
    }
    load.send_at(rate, 20).await;

    expect_served(load.send_at(rate, 3).await, SECOND, "10 s after a stall").await;
    load.write(sim.any_node()).await;
}

/// Clients send many seconds of work, and leave.
pub(super) async fn clients_leave(load: &Load) {
    let sim = &load.sim;
    load.set_cost_ms(5 * COST_MS);
    for node in sim.machines.iter().flat_map(|node| [node; 8]) {
        spawn_join(time::timeout(SECOND, load.query(node, 16)));
    }
    time::sleep(3 * SECOND).await;

    let before = sim.world.cpu_spent();
    time::sleep(2 * SECOND).await;
    let spent = sim.world.cpu_spent() - before;
    assert!(spent < SECOND / 10, "the nodes work for {spent:?} after their clients have left");
}

/// A hundred fragments wait for each core, and the five queries of a group do not wait for them.
pub(super) async fn rules_beside_flood(load: &Load) {
    load.set_cost_ms(COST_MS);
    let flood = load.burst(4, 100);
    time::sleep(SECOND * 9 / 2).await;

    let rules = load.sim.any_node().get("/api/v1/rules").await.expect("rules are listed");
    assert!(!flood.iter().all(|query| query.is_finished()), "the flood lasts");
    for group in list(&rules["data"]["groups"]) {
        assert!(group["evaluationTime"].as_f64() < Some(3.0), "a group is slow: {group}");
    }

    time::sleep(SECOND / 2).await;
    let _flood = load.burst(4, 100);
    beside_writes_and_rules(load, time::sleep(5 * SECOND)).await;
}

/// Writes that no retry can save are not multiplied.
pub(super) async fn failing_writes(load: &Load) {
    const WRITES: u64 = 400;
    let sim = &load.sim;
    let (node, others) = sim.machines.split_first().expect("there are nodes");
    let write = async || writers::write_all_series(sim, node, now_ms()).await;
    others.iter().for_each(|other| other.host().fill_disk(Some(0)));
    while write().await.is_ok() {}

    let do_all_fail = async || {
        let writes = (0..WRITES).map(|_| async { Ok::<_, Infallible>(write().await) });
        let Ok(results) = try_join_all(40, writes).await;
        results.iter().all(Result::is_err)
    };
    // A commit log that has rejected one write may still have space for a smaller one.
    while !do_all_fail().await {}

    let before = metric(node, "m3ring_link_questions_total").await;
    assert!(do_all_fail().await, "most disks are full");
    let sent = metric(node, "m3ring_link_questions_total").await - before;

    let attempts = sent as f64 / (WRITES * others.len() as u64) as f64;
    assert!(attempts < 4.0, "a failing write is sent {attempts} times");
    others.iter().for_each(|other| other.host().fill_disk(None));
}
