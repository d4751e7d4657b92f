//! The clients of the progress scripts. They send queries with a known result, at a chosen rate.

use crate::client::{NoResponse, Response};
use crate::cluster::machine::Machine;
use crate::cluster::{Event, Simulation, now_ms, ruler, writers};
use m3_io::{JoinHandle, spawn_join, time};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

pub(super) const SECOND: Duration = Duration::from_secs(1);

/// How a query has ended, and after how long.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Served(Duration),
    Shed(Duration),
    Failed(String),
}

impl Outcome {
    pub(super) fn is_served_within(&self, most: Duration) -> bool {
        matches!(self, Self::Served(took) if *took <= most)
    }
}

pub(super) struct Load {
    pub sim: Rc<Simulation>,
    /// How many times [`Self::divided_query`] was called.
    divided_count: Cell<u64>,
}

impl Load {
    /// Creates the load generator, and writes the series that its queries count.
    pub(super) async fn prepare(sim: &Rc<Simulation>) -> Self {
        let load = Self { sim: Rc::clone(sim), divided_count: Cell::new(0) };
        for node in &sim.machines {
            load.write(node).await;
        }
        time::sleep(SECOND).await;
        load
    }

    /// Sets how much simulated time a node's core takes to read one series.
    pub(super) fn set_cost_ms(&self, ms: u64) {
        self.sim.world.set_cost("fetch", Duration::from_millis(ms));
    }

    /// Fails the run unless a write through `node` is acknowledged.
    pub(super) async fn write(&self, node: &Machine) {
        let written = writers::write_all_series(&self.sim, node, now_ms()).await;
        assert_eq!(written, Ok(()), "a write fails");
    }

    /// Fails the run unless all recording and alerting rules were evaluated in the last seconds,
    /// without an error.
    pub(super) async fn check_rules(&self, node: &Machine) {
        if !self.sim.plan.has_ruler {
            return;
        }
        let turns = ruler::turns_after(&self.sim, node, now_ms() - 6000).await;
        assert!(turns.is_ok(), "rules do not go on: {turns:?}");
    }

    /// Sends a query that counts all series `selectors` times and adds up the counts, so that its
    /// cost grows with `selectors`. A result with a warning is a failure.
    pub(super) fn query(
        &self,
        node: &Machine,
        selectors: u64,
    ) -> impl Future<Output = Outcome> + use<> {
        self.query_longer_by(node, selectors, 0)
    }

    /// Sends a query that is divided among all nodes. A node evaluates a query alone only if it
    /// remembers that the selectors match few series, so each call uses a range of a new length.
    pub(super) fn divided_query(&self, node: &Machine) -> impl Future<Output = Outcome> + use<> {
        self.divided_count.update(|count| count + 1);
        self.query_longer_by(node, 1, self.divided_count.get())
    }

    fn query_longer_by(
        &self,
        node: &Machine,
        selectors: u64,
        extra_ms: u64,
    ) -> impl Future<Output = Outcome> + use<> {
        let sim = Rc::clone(&self.sim);
        let mut client = node.client();
        // With a bucket, the range must reach back to the uploaded samples. Otherwise it is short,
        // since in a run that downsamples a long range would read the downsampled values.
        let minutes = if sim.plan.has_bucket { 540 } else { 10 };
        let counts = (0..selectors)
            .map(|at| format!("count(count_over_time(simulated[{}m{extra_ms}ms]))", minutes + at));
        let path = format!("/api/v1/query?query={}", Vec::from_iter(counts).join("%2B"));
        let wanted = selectors * writers::SERIES * sim.machines.len() as u64;

        async move {
            let begun = time::now();
            let response = client.get(&path).await;
            let took = time::now().since(begun);
            match response {
                Ok(response @ Response { status: 200, .. })
                    if response.json()["warnings"].is_null() =>
                {
                    assert_eq!(
                        response.json()["data"]["result"][0]["value"][1],
                        wanted.to_string()
                    );
                    sim.count(Event::ReadValidated, 1);
                    Outcome::Served(took)
                }
                Ok(Response { status: 429, .. }) => {
                    sim.count(Event::ReadRejected, 1);
                    Outcome::Shed(took)
                }
                Ok(response) => Outcome::Failed(response.to_string()),
                Err(NoResponse) => Outcome::Failed(format!("no response in {took:?}")),
            }
        }
    }

    /// Sends `each` queries to every node, all at the same time.
    pub(super) fn burst(&self, each: usize, selectors: u64) -> Vec<JoinHandle<Outcome>> {
        let nodes = self.sim.machines.iter().flat_map(|node| vec![node; each]);
        nodes.map(|node| spawn_join(self.query(node, selectors))).collect()
    }

    /// Sends `per_second` queries a second for `seconds`, to the nodes in round-robin order,
    /// without waiting for responses.
    pub(super) async fn send_at(&self, per_second: f64, seconds: u32) -> Vec<JoinHandle<Outcome>> {
        let count = (per_second * f64::from(seconds)) as usize;
        let mut sent = Vec::new();
        for node in self.sim.machines.iter().cycle().take(count) {
            sent.push(spawn_join(self.query(node, 1)));
            time::sleep(SECOND.div_f64(per_second)).await;
        }
        sent
    }

    /// Measures how many queries the cluster can serve per second.
    pub(super) async fn capacity(&self) -> f64 {
        let begun = time::now();
        let served = expect_served(self.burst(10, 1), 5 * SECOND, "below capacity").await;
        served as f64 / time::now().since(begun).as_secs_f64()
    }
}

/// Fails the run unless all queries are served in time. Returns their number.
pub(super) async fn expect_served(
    sent: Vec<JoinHandle<Outcome>>,
    most: Duration,
    when: &str,
) -> usize {
    let count = sent.len();
    for query in sent {
        let outcome = query.await;
        assert!(outcome.is_served_within(most), "a query {when}: {outcome:?}");
    }
    count
}
