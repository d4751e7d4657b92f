//! A sender writes several times as many series as fit into `memory.limit`. Either one node or all
//! nodes are short of memory.
//!
//! A host's resident memory is computed from the number of series that its node reports, so that a
//! seed always gives the same run. `tests/sim/bursts.rs` counts real allocations instead.

use super::load::{Load, SECOND};
use crate::cluster::counts::metric;
use crate::cluster::machine::Machine;
use crate::cluster::settle::compare_digests;
use crate::cluster::{Event, machine, now_ms, until, writers};
use m3_formats::remote_write::WriteRequestWriter;
use m3_io::sim::{Activity, HostId, Meter, host_and_age};
use m3_io::{Either, race, time};
use m3_state::settings::Settings;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::rc::Rc;

const LIMIT: u64 = 64 << 20;
/// The modeled memory of a node without series. It is close to [`LIMIT`], so that a few series fill
/// the node and the run is short.
const BASE_BYTES: u64 = 48 << 20;
const LABEL_BYTES: usize = 4 << 10;
/// The modeled memory of a series. Its labels are stored twice: in the series table and in the
/// index.
const SERIES_BYTES: u64 = 2 * LABEL_BYTES as u64 + 300;
const SERIES_AT_ONCE: u64 = 50;
const REQUESTS: u64 = 70;

/// Sets the memory limit. It also raises the number of unused series at which the node evicts them
/// to that of a real node, so that only memory pressure evicts the few series of this script.
pub(in crate::cluster) const fn limit_memory(settings: &mut Settings) {
    settings.memory_limit = LIMIT;
    settings.flush.unused_series_min = 10_000;
}

/// The modeled resident bytes of each host that is short of memory.
#[derive(Default)]
struct Hosts(RefCell<BTreeMap<HostId, u64>>);

impl Meter for Hosts {
    fn switch(&self, activity: Activity) -> Activity {
        activity
    }

    fn end_poll(&self) {}

    fn read_clock(&self) -> u64 {
        0
    }

    fn resident_bytes(&self) -> u64 {
        let here = host_and_age().and_then(|(host, _)| self.0.borrow().get(&host).copied());
        here.unwrap_or(0)
    }
}

impl Hosts {
    /// Keeps computing the simulated memory use of each of `nodes` from its number of series, and
    /// fails the run if a node exceeds [`LIMIT`] by more than 5%.
    async fn follow(&self, nodes: &[Rc<Machine>]) -> Infallible {
        loop {
            for node in nodes {
                let bytes = BASE_BYTES + SERIES_BYTES * metric(node, "m3ring_series{").await;
                assert!(bytes <= LIMIT + LIMIT / 20, "{node:?} takes {bytes} bytes");
                self.0.borrow_mut().insert(node.id, bytes);
            }
            time::sleep(SECOND / 2).await;
        }
    }
}

pub(super) async fn play(load: &Load) {
    let sim = &load.sim;
    let mut small = sim.shuffled();
    small.truncate(*sim.one_of(&[1, sim.machines.len()]));
    small.iter().for_each(|node| sim.log_fault(Event::HalfBrokenNode, node));

    let hosts = Rc::new(Hosts::default());
    sim.world.set_meter(Rc::clone(&hosts) as Rc<dyn Meter>);
    let Either::Left(()) = race(burst_and_recover(load), hosts.follow(&small)).await;

    let mut reclaims = 0;
    for node in &small {
        reclaims += metric(node, "m3ring_memory_reclaims_total{result=\"evicted\"}").await;
    }
    assert!(reclaims > 0, "the burst has reached no limit");

    // Ends the simulated memory shortage, and deletes the series of the metric `burst`, which the
    // checks at the end of the run do not expect.
    hosts.0.borrow_mut().clear();
    let delete = "/api/v1/admin/tsdb/delete_series?match[]=burst";
    until("the burst is not deleted", async || sim.any_node().send("POST", delete, &[], b"").await)
        .await;
}

async fn burst_and_recover(load: &Load) {
    let sim = &load.sim;
    // With more than three nodes, each node stores only a part of the series, so it takes more
    // series to fill a node.
    let requests = REQUESTS * sim.machines.len() as u64 / 3;
    for request in 0..requests {
        let body = new_series(request);
        until("new series are still rejected", async || {
            let node = sim.any_node();
            node.success(node.client().write(&[], &body).await)
        })
        .await;
        time::sleep(SECOND / 8).await;
    }

    until("a node has not recovered from the burst", async || {
        for node in &sim.machines {
            writers::write_all_series(sim, node, now_ms()).await?;
        }
        compare_digests(sim, machine::NAMESPACE).await
    })
    .await;

    // Counts a tenth of the series at a time, since the labels of all would exceed the free memory.
    for digit in 0..10 {
        let selector = format!("burst%7Bid=~%22.*{digit}%22%7D");
        let count = format!("/api/v1/query?query=count(count_over_time({selector}[1h]))");
        let counted =
            until("the burst is not read", async || sim.any_node().get(&count).await).await;
        let expected = requests * SERIES_AT_ONCE / 10;
        assert_eq!(counted["data"]["result"][0]["value"][1], expected.to_string());
    }
}

fn new_series(request: u64) -> Vec<u8> {
    let mut writer = WriteRequestWriter::default();
    for series in 0..SERIES_AT_ONCE {
        let id = format!("{:0LABEL_BYTES$}", request * SERIES_AT_ONCE + series);
        writer.push(&[("__name__", "burst"), ("id", &id)], &[(now_ms(), 1.0)]);
    }
    writer.body()
}
