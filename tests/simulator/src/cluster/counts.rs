//! What a write, a query and idling cost between the nodes of a large cluster without faults, in
//! counts that hold on any machine (decision 0057).

use super::machine::Machine;
use super::plan::Plan;
use super::{Simulation, admin, now_ms, until};
use crate::client::Client;
use m3_formats::remote_write::WriteRequestWriter;
use m3_io::sim::{Rng, World};
use m3_io::spawn_join;
use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;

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
    let mut rng = Rng::new(0);
    let plan = Plan::without_faults(nodes, &mut rng);
    let world = World::with_hosts(0, plan.hosts());
    world.enter(|| {
        let sim = Simulation::new(&world, 0, plan, rng);
        let requests = Rc::new(Cell::default());
        let result = Rc::clone(&requests);
        let counted = spawn_join(async move { result.set(count(&sim, cores).await) });
        world.run(|| !counted.is_finished());
        requests.get()
    })
}

async fn count(sim: &Simulation, cores: usize) -> Requests {
    for node in &sim.machines {
        node.settings.borrow_mut().flush.log_bytes_max = 1 << 30;
        node.start(cores);
    }
    admin::create(sim).await;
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
    let mut client = Client::new(SocketAddr::new(node.id.ip(), METRICS_PORT));
    let page = client.get("/metrics").await.expect("the node responds").text();
    let samples = page.lines().filter(|line| line.starts_with("m3ring_link_questions_total"));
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
