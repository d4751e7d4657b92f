//! A writer that changes between the sites, as Prometheus does when its site fails.
//!
//! It scrapes two counters. One has no label of a site, and each of its samples is at one site
//! only. The other has the label that the second site owns, and the cluster forwards it there. A
//! standalone node without faults, the reference, receives every sample too.
//!
//! Always holds: a query over both sites that has no warning gives the reference's result. A node
//! with `owns` reads each series at one site, so it does once the forwarded samples have arrived.

use super::machine::Machine;
use super::readers::{END_MS, Level, list};
use super::site::has_owns;
use super::{Event, Simulation, now_ms, seconds, until};
use m3_formats::remote_write::WriteRequestWriter;
use serde_json::Value;
use std::cell::Cell;
use std::rc::Rc;

const SCRAPE_INTERVAL_MS: i64 = 1000;
/// The metric that is not forwarded.
const UNOWNED: &str = "roaming";
pub(super) const OWNED: &str = "roaming_owned";
/// Queries of the metric `M`, with the steps of those that are range queries.
const QUERIES: [(&str, Option<&str>); 5] = [
    ("M[1h]", None),
    ("sum(increase(M[10s]))", None),
    ("resets(M[1h])", None),
    ("sum(M)", Some("700ms")),
    ("sum(rate(M[4s]))", Some("1s")),
];
/// The length of the range queries.
const RANGE_MS: i64 = 30_000;

#[derive(Clone, Copy)]
struct Scrape {
    time_ms: i64,
    value: u64,
}

pub(super) struct Roaming {
    reference: Rc<Machine>,
    /// The last scrape that one of the sites and the reference have acknowledged.
    last: Cell<Option<Scrape>>,
}

impl Roaming {
    pub(super) const fn new(reference: Rc<Machine>) -> Self {
        Self { reference, last: Cell::new(None) }
    }

    pub(super) fn start(&self) {
        self.reference.start(1);
    }

    /// Writes the next scrapes to the cluster or to `site`, and compares the results after each.
    pub(super) async fn write_some(&self, sim: &Simulation, site: &Machine) {
        let is_at_site = sim.chance(500);
        for _ in 0..3 + sim.below(4) {
            let scrape = self.next_scrape(sim);
            let body = body_of(scrape);
            loop {
                sim.pause(50, 300).await;
                if sim.is_calm.get() {
                    return;
                }
                let node = if is_at_site { site } else { sim.any_node() };
                if now_ms() >= scrape.time_ms && write(node, &body).await.is_ok() {
                    break;
                }
            }

            until("the reference takes no write", async || write(&self.reference, &body).await)
                .await;
            self.last.set(Some(scrape));

            let node = sim.any_node();
            if !has_owns(node.id) {
                let metric = if sim.chance(500) { OWNED } else { UNOWNED };
                let query = QUERIES[sim.below(QUERIES.len() as u64) as usize];
                if let Ok(Some(difference)) = self.compare(sim, node, metric, query).await {
                    panic!("{difference}");
                }
            }
        }
    }

    fn next_scrape(&self, sim: &Simulation) -> Scrape {
        match self.last.get() {
            None => Scrape { time_ms: now_ms(), value: 1 },
            Some(last) => Scrape {
                time_ms: last.time_ms + SCRAPE_INTERVAL_MS,
                value: last.value + 1 + sim.below(9),
            },
        }
    }

    /// How the result of a query at `node` differs from the reference's. An error if either of
    /// them has no complete result.
    async fn compare(
        &self,
        sim: &Simulation,
        node: &Machine,
        metric: &str,
        (query, step): (&str, Option<&str>),
    ) -> Result<Option<String>, String> {
        let Some(Scrape { time_ms, .. }) = self.last.get() else { return Ok(None) };
        let query = query.replace('M', metric);
        let end = seconds(time_ms);
        let path = match step {
            None => format!("/api/v1/query?query={query}&time={end}"),
            Some(step) => {
                let start = seconds(time_ms - RANGE_MS);
                format!("/api/v1/query_range?query={query}&start={start}&end={end}&step={step}")
            }
        };

        let found = complete_result(node, &path).await?;
        let expected = complete_result(&self.reference, &path).await?;
        sim.count(Event::ResultCompared, 1);

        Ok((found != expected)
            .then(|| format!("{path} gives {found} at {node:?}, and {expected} at one node")))
    }

    /// Fails the run unless every node comes to give the reference's results. Stops the reference.
    pub(super) async fn check_final(&self, sim: &Simulation) {
        for node in sim.members() {
            let metrics: &[&str] = if has_owns(node.id) { &[OWNED] } else { &[OWNED, UNOWNED] };
            for metric in metrics {
                for query in QUERIES {
                    until("the sites together differ from one node", async || {
                        self.compare(sim, &node, metric, query).await?.map_or(Ok(()), Err)
                    })
                    .await;
                }
            }
        }

        sim.end(&self.reference, None).await;
    }
}

fn body_of(Scrape { time_ms, value }: Scrape) -> Vec<u8> {
    let samples = [(time_ms, value as f64)];
    let mut body = WriteRequestWriter::default();
    body.push(&[("__name__", UNOWNED)], &samples);
    body.push(&[("__name__", OWNED), ("dc", "other")], &samples);
    body.body()
}

async fn write(node: &Machine, body: &[u8]) -> Result<(), String> {
    node.success(node.client().write(&[], body).await).map(drop)
}

async fn complete_result(node: &Machine, path: &str) -> Result<Value, String> {
    let mut response = node.send("GET", path, &[Level::Majority.header()], b"").await?.json();
    if let Some(warning) = list(&response["warnings"]).next() {
        return Err(format!("{node:?} warns: {warning}"));
    }
    Ok(response["data"]["result"].take())
}

/// How many of the writer's samples the cluster itself has.
pub(super) async fn count_in_cluster(sim: &Simulation) -> Result<usize, String> {
    if !sim.plan.has_remote() {
        return Ok(0);
    }

    let headers = [Level::All.header(), ("M3-Fanout", "none")];
    let mut count = 0;
    for metric in [UNOWNED, OWNED] {
        let path = format!("/api/v1/query?query={metric}[1h]&time={}", seconds(END_MS));
        let response = sim.any_node().send("GET", &path, &headers, b"").await?.json();
        count += list(&response["data"]["result"][0]["values"]).count();
    }
    Ok(count)
}
