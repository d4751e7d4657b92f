//! Nobody reads the standard error of any node, as when a log collector hangs. Then one node
//! crashes repeatedly, which makes all nodes write log lines. The nodes must go on serving, and
//! report the lines that they drop.

use super::load::{Load, SECOND};
use crate::cluster::counts::metric;
use crate::cluster::machine::Machine;
use crate::cluster::{Event, until};
use crate::log;
use m3_io::sim::Crash;
use m3_io::time;
use std::rc::Rc;
use std::time::Duration;

/// How long standard error is stalled. This outlasts the script, which ends the stall itself.
const STALL: Duration = Duration::from_secs(3600);
const DROPPED: &str = "m3ring_log_lines_dropped_total";

pub(super) async fn stuck_log(load: &Load) {
    let sim = &load.sim;
    let mut others = sim.shuffled();
    let crashing = others.remove(0);
    for node in &sim.machines {
        sim.log_fault(Event::StuckLog, node);
        log::start(&sim.world, node.id);
        sim.world.stall_stderr(node.id, STALL);
    }

    for _ in 0..2 {
        sim.end(&crashing, Some(Crash::Process)).await;
        expect_service(load, &others).await;
        sim.start(&crashing);
        until("a node with a stuck log does not start", async || crashing.ready().await).await;
        expect_service(load, &others).await;
    }
    load.check_rules(&others[0]).await;

    let status = others[0].get("/api/v1/status/cluster").await.expect("the node has a status");
    let problems = status["data"]["problems"].to_string();
    for node in &sim.machines {
        let problem = format!("the server log of node {node:?}");
        assert!(problems.contains(&problem), "no {problem:?} in {problems}");
    }

    for node in &sim.machines {
        sim.world.stall_stderr(node.id, Duration::ZERO);
        let dropped = metric(node, DROPPED).await;
        assert_eq!(reported(&sim.world.stderr(node.id)), dropped, "lines that {node:?} dropped");
    }
    assert!(metric(&crashing, DROPPED).await > 0, "two starts do not fill the queue");
}

/// Checks for three seconds that each of `nodes` is healthy and serves writes and queries.
async fn expect_service(load: &Load, nodes: &[Rc<Machine>]) {
    let end = time::now().plus(3 * SECOND);
    for node in nodes.iter().cycle().take_while(|_| time::now() < end) {
        load.write(node).await;
        let outcome = load.query(node, 1).await;
        assert!(outcome.is_served_within(2 * SECOND), "a query at {node:?}: {outcome:?}");
        assert_eq!(node.get("/health").await.map(drop), Ok(()));
        load.sim.pause(200, 400).await;
    }
}

/// The number of dropped log lines, summed over the notices in `stderr` that report them.
fn reported(stderr: &str) -> u64 {
    let notices = stderr.lines().filter(|line| line.contains("log lines were dropped"));
    let count = |line: &str| line.rsplit_once("lines=")?.1.parse::<u64>().ok();
    notices.map(|line| count(line).expect("a notice has a count")).sum()
}
