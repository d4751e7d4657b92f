//! What a write, a query and idling cost between the nodes of a large cluster without faults, in
//! counts that hold on any machine (decision 0057).

use super::machine::Machine;
use super::plan::Plan;
use super::{Simulation, admin, now_ms, until};
use crate::client::Client;
use m3_formats::remote_write::WriteRequestWriter;
use m3_io::sim::{Rng, World};
use m3_io::{spawn_join, time};
use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

const METRICS_PORT: u16 = 7203;
/// So many that every core of every node gets some.
const SERIES: u32 = 1000;
/// Heartbeats and catch-up add to the count of some attempts, so the lowest one is taken.
const ATTEMPTS: u32 = 5;
const IDLE_S: u64 = 5;

/// The requests that a coordinator sends to other nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Requests {
    pub for_write: u64,
    pub for_query: u64,
    /// Rounded down.
    pub per_idle_second: u64,
}

/// Counts the requests in a cluster of `nodes` nodes with `cores` cores each, and three replicas.
///
/// # Panics
/// If a request fails, or a result is wrong.
#[must_use]
pub fn count_requests(nodes: u8, cores: usize) -> Requests {
    without_faults((nodes, nodes), cores, count)
}

/// How long a replica takes to pull a write that it missed. The cluster was idle before, the
/// replica reaches all its peers, and repair is off.
///
/// # Panics
/// If a request fails, or the replica does not catch up.
#[must_use]
pub fn catch_up_after_idling() -> Duration {
    without_faults((4, 3), 3, async |sim| {
        let replica = &sim.machines[2];
        let coordinator = &sim.machines[3];
        sim.world.cut(coordinator.id, replica.id);
        sim.pause(15_000, 15_000).await;

        write(coordinator).await.unwrap_or_else(|why| panic!("{why}"));
        let written = time::now();
        let has_all = async || {
            let pulled = metric(replica, "m3ring_repair_samples_total").await;
            if pulled == u64::from(SERIES) {
                Ok(())
            } else {
                Err(format!("it has {pulled} samples"))
            }
        };
        until("the replica does not catch up", has_all).await;
        time::now().since(written)
    })
}

/// Runs `test` in a new cluster. The nodes after the first `members` only coordinate.
fn without_faults<T: Default + 'static>(
    (nodes, members): (u8, u8),
    cores: usize,
    test: impl AsyncFnOnce(&Simulation) -> T + 'static,
) -> T {
    let mut rng = Rng::new(0);
    let plan = Plan::without_faults(nodes, members, &mut rng);
    let world = World::with_hosts(0, plan.hosts());

    world.enter(|| {
        let sim = Simulation::new(&world, 0, plan, rng);
        let outcome = Rc::new(Cell::default());
        let result = Rc::clone(&outcome);
        let tested = spawn_join(async move {
            for node in &sim.machines {
                node.settings.borrow_mut().flush.log_bytes_max = 1 << 30;
                node.start(cores);
            }
            admin::create(&sim).await;
            result.set(test(&sim).await);
        });
        world.run(|| !tested.is_finished());
        outcome.take()
    })
}

async fn count(sim: &Simulation) -> Requests {
    let node = &sim.machines[0];
    until("the first write fails", async || write(node).await).await;
    // Digest reads begin when the nodes have read each other's journals.
    sim.pause(2000, 2000).await;

    let for_write = fewest_requests(sim, node, async || write(node).await).await;
    let for_query = fewest_requests(sim, node, async || query(node).await).await;

    // The cores poll the journals of their peers for some seconds after the last write.
    sim.pause(5000, 5000).await;
    let before = requests_sent(node).await;
    sim.pause(IDLE_S * 1000, IDLE_S * 1000).await;
    let per_idle_second = (requests_sent(node).await - before) / IDLE_S;

    Requests { for_write, for_query, per_idle_second }
}

async fn fewest_requests(
    sim: &Simulation,
    node: &Machine,
    request: impl AsyncFn() -> Result<(), String>,
) -> u64 {
    let mut fewest = u64::MAX;
    for _ in 0..ATTEMPTS {
        let before = requests_sent(node).await;
        request().await.unwrap_or_else(|why| panic!("{why}"));
        // The replicas beyond the majority respond after the client has its response.
        sim.pause(30, 30).await;
        fewest = fewest.min(requests_sent(node).await - before);
    }
    fewest
}

async fn requests_sent(node: &Machine) -> u64 {
    metric(node, "m3ring_link_questions_total").await
}

/// The sum of a family of the node's own metrics.
pub(super) async fn metric(node: &Machine, family: &str) -> u64 {
    let mut client = Client::new(SocketAddr::new(node.id.ip(), METRICS_PORT));
    let page = client.get("/metrics").await.expect("the node responds").text();
    let samples = page.lines().filter(|line| line.starts_with(family));
    let count = |line: &str| line.rsplit_once(' ')?.1.parse::<u64>().ok();
    samples.map(|line| count(line).expect("a sample has a count")).sum()
}

async fn write(node: &Machine) -> Result<(), String> {
    let mut body = WriteRequestWriter::default();
    for series in 0..SERIES {
        body.push(&[("__name__", "up"), ("n", &series.to_string())], &[(now_ms() - 1, 1.0)]);
    }
    node.success(node.client().write(&[], &body.body()).await).map(drop)
}

async fn query(node: &Machine) -> Result<(), String> {
    let response = node.get("/api/v1/query?query=sum(up)").await?;
    let sum = response["data"]["result"][0]["value"][1].as_str();
    if sum == Some(&SERIES.to_string()) { Ok(()) } else { Err(format!("the sum is {sum:?}")) }
}
