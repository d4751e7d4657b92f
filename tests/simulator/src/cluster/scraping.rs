//! Random runs with scrape targets, under crashes, lost disks, moves, partitions, wrong clocks and
//! outages of etcd, while one tenant exceeds its series limit. Each run ends with faults of the
//! Kubernetes API server.
//!
//! Always holds: `up` reflects the real state of the target, no series is stale while its target
//! exposes it, and no two scrapes in a row are missing. A series that ends gets a stale marker,
//! whichever node scraped it.

mod kubernetes;

use super::deltas::{self, any_member};
use super::network::{Cuts, shift_clock};
use super::readers::{Level, list};
use super::{Event, Simulation, admin, now_ms, seconds, until, writers};
use crate::client::read_message;
use m3_io::net::{Options, TcpListener, TcpStream};
use m3_io::sim::HostId;
use m3_io::{spawn, time};
use serde_json::{Value, json};
use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

const STEPS: usize = 7;
const TARGETS: usize = 9;
const INTERVAL_MS: i64 = 15_000;

/// The targets and their discovery, on the machine of the clients.
#[derive(Default)]
struct Exporters {
    /// The number of scrapes that the healthy targets have served.
    requests: Cell<usize>,
    are_removed: Cell<bool>,
    are_down: Cell<bool>,
}

fn address() -> SocketAddr {
    SocketAddr::new(HostId::FIRST.ip(), 9100)
}

pub(super) fn configure(file: &mut Value) {
    let discovery =
        json!({ "url": format!("http://{}/list", address()), "refresh_interval": "5s" });
    file["scrape_configs"] =
        json!([{ "job_name": "j", "http_sd_configs": [discovery] }, kubernetes::job()]);
    file["global"] = json!({ "scrape_interval": format!("{INTERVAL_MS}ms") });
    file["tenants"]["header"] = false.into();
    file["coordinator"]["query"] = json!({ "dialect": "prometheus" });
}

impl Exporters {
    async fn listen(self: Rc<Self>) {
        let listener = TcpListener::bind(address(), Options::default()).expect("the port is free");
        loop {
            let Ok((stream, _)) = listener.accept().await else { continue };
            spawn(Rc::clone(&self).serve(stream));
        }
    }

    fn list(&self) -> String {
        let healthy =
            std::iter::repeat_n("healthy", if self.are_removed.get() { 0 } else { TARGETS });
        let groups =
            ["broken", "exploding"].into_iter().chain(healthy).zip(0..).map(|(kind, n)| {
                let labels =
                    json!({ "writer": kind, "__metrics_path__": kind, "n": format!("{n}") });
                json!({ "targets": [address().to_string()], "labels": labels })
            });
        Value::from_iter(groups).to_string()
    }

    async fn serve(self: Rc<Self>, stream: TcpStream) {
        while let Some((head, _)) = read_message(&stream).await {
            let (kind, body) = match head.split(' ').nth(1) {
                Some("/list") => ("application/json", self.list()),
                Some("/exploding") => {
                    ("text/plain", (0..100).map(|n| format!("many{{i=\"{n}\"}} 1\n")).collect())
                }
                Some("/healthy") if !self.are_down.get() => {
                    self.requests.update(|count| count + 1);
                    let minute = now_ms() / 60_000;
                    (
                        "text/plain",
                        format!("clock {}\npassing{{minute=\"{minute}\"}} 1\n", now_ms()),
                    )
                }
                _ => return,
            };

            let head = format!(
                "HTTP/1.1 200 OK\r\nContent-Type: {kind}\r\nContent-Length: {}",
                body.len()
            );
            let _ = stream.write_all(format!("{head}\r\n\r\n{body}").into_bytes()).await;
        }
    }

    async fn check_each_is_scraped_once(&self) {
        let before = self.requests.get();
        wait_intervals(2).await;
        let requests = self.requests.get() - before;
        // A scrape that is due exactly at the end of the wait may or may not be counted.
        assert!(requests.abs_diff(2 * TARGETS) <= 1, "{requests} requests in two intervals");
    }
}

async fn wait_intervals(count: u64) {
    time::sleep(Duration::from_millis(count * INTERVAL_MS.unsigned_abs())).await;
}

pub(super) async fn play(sim: &Rc<Simulation>) {
    let exporters = Rc::new(Exporters::default());
    spawn(Rc::clone(&exporters).listen());
    let pods = kubernetes::Cluster::start();
    admin::create(sim).await;
    writers::write_history(sim).await;
    wait_intervals(2).await;

    let begun_ms = now_ms();
    exporters.check_each_is_scraped_once().await;
    let admitted = query(sim, "many").await.len();
    assert!((1..100).contains(&admitted), "the tenant's limit admits {admitted} series");

    for _ in 0..STEPS {
        disturb(sim).await;
        wait_intervals(2).await;
    }
    exporters.check_each_is_scraped_once().await;
    check_history(sim, begun_ms).await;
    check_short_outage(sim, &exporters).await;

    exporters.are_removed.set(true);
    wait_intervals(4).await;
    let left = query(sim, "{writer='healthy'}").await;
    assert!(left.is_empty(), "these series have no stale marker: {left:?}");
    pods.play(sim, begun_ms).await;
    writers::check_history(sim).await;

    sim.is_calm.set(true);
    for node in &sim.machines {
        sim.end(node, None).await;
    }
}

/// The targets go down for two scrape intervals. `up` must be 1 soon after they are back, even for
/// the targets that are assigned to a node which cannot reach them.
async fn check_short_outage(sim: &Simulation, exporters: &Exporters) {
    let cuts = Cuts::between(&sim.world, &[any_member(sim).id], &[HostId::FIRST]);
    wait_intervals(3).await;
    exporters.are_down.set(true);
    wait_intervals(2).await;
    exporters.are_down.set(false);
    wait_intervals(2).await;

    cuts.heal(&sim.world);
    assert_eq!(query(sim, "min(up{writer='healthy'})").await[0]["value"][1], "1");
    wait_intervals(2).await;
}

async fn disturb(sim: &Rc<Simulation>) {
    let node = any_member(sim);
    let from_targets = || Cuts::between(&sim.world, &[node.id], &[HostId::FIRST]);
    let cuts = match sim.below(7) {
        0 => vec![Cuts::from_nodes(sim, node.id)],
        1 => vec![from_targets()],
        2 => vec![Cuts::from_nodes(sim, node.id), from_targets()],
        3 => {
            let cuts = sim.machines.iter().map(|one| Cuts::from_etcd(sim, one.id)).collect();
            sim.end_somehow(&node).await;
            cuts
        }
        4 => {
            shift_clock(sim, Event::WrongClock, &node, sim.chance(500), Duration::from_secs(3607));
            Vec::new()
        }
        _ => return deltas::disturb(Rc::clone(sim)).await,
    };
    if !cuts.is_empty() {
        sim.log_fault(Event::Partition, (&node, cuts.len()));
    }

    sim.pause(5000, 50_000).await;
    cuts.into_iter().for_each(|cuts| cuts.heal(&sim.world));
    node.host().set_clock(Duration::ZERO);
    sim.start_all();
}

async fn query(sim: &Simulation, text: &str) -> Vec<Value> {
    let path = format!("/api/v1/query?query={text}&time={}", seconds(now_ms()));
    let send = async || any_member(sim).send("GET", &path, &[Level::Majority.header()], b"").await;
    list(&until("a node does not serve", send).await.json()["data"]["result"]).cloned().collect()
}

async fn check_history(sim: &Simulation, begun_ms: i64) {
    let range = format!("{}s", (now_ms() - begun_ms) / 1000);
    for (text, expected) in [
        (format!("min(min_over_time(up{{writer='healthy'}}[{range}]))"), 1),
        (format!("max_over_time(up{{writer='broken'}}[{range}])"), 0),
        (format!("min_over_time(count(clock)[{range}:1s])"), TARGETS),
    ] {
        assert_eq!(query(sim, &text).await[0]["value"][1], expected.to_string(), "{text}");
    }

    for series in query(sim, &format!("clock[{range}]")).await {
        let mut last_ms = begun_ms;
        for sample in list(&series["values"]) {
            let time_ms = (sample[0].as_f64().expect("a time") * 1000.0).round() as i64;
            let true_ms: i64 =
                sample[1].as_str().and_then(|text| text.parse().ok()).expect("a number");
            assert!((time_ms - true_ms).abs() < INTERVAL_MS, "{sample} has a wrong time");
            assert!(
                time_ms - last_ms < 3 * INTERVAL_MS,
                "scrapes are missing before {sample}: {series}"
            );
            last_ms = time_ms;
            sim.count(Event::TotalCompared, 1);
        }
        assert!(now_ms() - last_ms < 2 * INTERVAL_MS, "the scrapes have ended: {series}");
    }
}
