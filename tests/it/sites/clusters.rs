//! Two clusters, each with its own etcd, that query each other and forward to each other.
//!
//! In each round forwarding is cut off while both get samples, and one of them is killed or loses a
//! node. Queries must give the results of one node that has all the data, during the outage too,
//! and afterwards both clusters must have every sample. `M3RING_CLUSTER_SCALE` multiplies the
//! rounds.

use super::compare::{NO_FANOUT, View, read_all, same_query_results, same_responses, searches};
use super::workload::{ALL_METRICS, Workload, bodies, write};
use super::{Link, LinkState, Site, merged, remote, target, with_remotes, with_targets};
use crate::cluster::faults::rounds;
use crate::cluster::machines::{NodeSpec, TestCluster, prepare};
use crate::harness::{Client, PATIENCE, Random, now_ms, until, wait_until};
use m3_metric::value::Series;
use serde_json::json;
use std::thread::sleep;
use std::time::{Duration, Instant};

const NAMES: [&str; 2] = ["eu", "us"];
/// The node of each cluster whose remote has no `owns`, so that it takes the raw path.
const RAW_NODE: usize = 0;
const CHECK_EVERY: Duration = Duration::from_millis(300);

struct TwoClusters {
    clusters: [TestCluster; 2],
    /// The links to each cluster, for queries and for forwarded samples.
    query_links: [Link; 2],
    write_links: [Link; 2],
    /// The node that has all the data.
    whole: Site,
    /// The series of each cluster, and those that are written to both.
    workloads: [Workload; 3],
    random: Random,
}

impl TwoClusters {
    fn start(mut random: Random) -> Option<Self> {
        let prepared = [prepare()?, prepare()?];
        let link = |at: usize| Link::to_any(prepared[at].1.iter().map(NodeSpec::api).collect());
        let [query_links, write_links] = [(); 2].map(|()| [0, 1].map(link));

        for (own, (_, specs)) in prepared.iter().enumerate() {
            let other = 1 - own;
            let name = NAMES[1 - own];
            let forwarding = with_targets(&[target(name, write_links[other].addr, &json!({}))]);
            for (at, spec) in specs.iter().enumerate() {
                let mut options = json!({ "errorBehavior": "warn" });
                if at != RAW_NODE {
                    options["owns"] = json!({ "dc": [name] });
                }
                let remotes = with_remotes(&[remote(name, query_links[other].addr, &options)]);
                // A created namespace would have M3's dialect, unlike the node with all the data.
                let dialect = json!({ "coordinator": { "query": { "dialect": "prometheus" } } });
                spec.configure(&merged(merged(remotes, &forwarding), &dialect).to_string());
            }
        }

        let clusters = std::thread::scope(|scope| {
            let start =
                |(etcd, specs)| scope.spawn(|| TestCluster::start_some(etcd, specs, 3, 3, 8));
            prepared.map(start).map(|started| started.join().unwrap())
        });
        let workloads = ["eu", "us", ""].map(|dc| Workload::new(&ALL_METRICS, &[dc], &mut random));
        let whole = Site::started(&json!({}));
        Some(Self { clusters, query_links, write_links, whole, workloads, random })
    }

    /// Writes what `scrape` takes from each workload to its clusters, and to the single node.
    fn write(&mut self, scrape: impl Fn(&mut Workload) -> Vec<Series>) {
        for (workload, clusters) in self.workloads.iter_mut().zip([&[0][..], &[1], &[0, 1]]) {
            let series = scrape(workload);
            write(&mut self.whole.client(), &series);
            for cluster in clusters.iter().map(|at| &self.clusters[*at]) {
                for body in bodies(&series) {
                    wait_until("a write is accepted", || {
                        let node = self.random.of(&cluster.running());
                        cluster.client(node).remote_write(&body).status == 200
                    });
                }
            }
        }
    }

    fn scrape_now(&mut self) {
        sleep(Duration::from_millis(2));
        let ms = now_ms();
        self.write(|workload| workload.scrape([ms]));
    }

    fn any_client(&mut self, cluster: usize) -> Client {
        self.clusters[cluster].client(self.random.of(&self.clusters[cluster].running()))
    }

    fn compare_queries(&mut self) {
        let names = [["eu, raw", "eu, pushdown"], ["us, raw", "us, pushdown"]];
        let view = |(cluster, node): (usize, usize)| -> View {
            (names[cluster][usize::from(node != RAW_NODE)], self.clusters[cluster].client(node))
        };
        let views = &mut [(0, RAW_NODE), (0, 1), (1, RAW_NODE), (1, 2)].map(view);
        let whole = &mut self.whole.client();
        let end_ms = now_ms();
        same_query_results(whole, views, &mut self.random, (8, end_ms));

        let searches = searches(&mut self.random, end_ms);
        same_responses(whole, views, &searches[self.random.below(searches.len())..][..1]);
    }

    /// Waits until each cluster by itself has exactly the samples of the single node.
    fn wait_for_arrival(&mut self) {
        let wanted = read_all(&mut self.whole.client(), &[]).unwrap();
        let headers = [NO_FANOUT[0], ("M3-Read-Consistency-Level", "majority")];
        for (cluster, name) in NAMES.iter().enumerate() {
            let found = until(&format!("{name} has all samples"), PATIENCE, || {
                sleep(CHECK_EVERY);
                let found = read_all(&mut self.any_client(cluster), &headers)?;
                wanted.keys().all(|key| found.contains_key(key)).then_some(found)
            });
            found.iter().for_each(|(key, one)| assert_eq!(Some(one), wanted.get(key), "{key:?}"));
        }
    }

    /// Without the other cluster a query says so, and uses the samples that were forwarded.
    fn query_without_the_other(&mut self) {
        self.query_links.iter().for_each(|link| link.set(LinkState::Cut));
        let query = "sum(count_over_time(requests_total[1h]))";
        let ms = now_ms();
        let wanted = self.whole.client().value(query, ms);
        for (own, node) in [(0, RAW_NODE), (0, 1), (1, RAW_NODE), (1, 1)] {
            let response = self.clusters[own].client(node).instant(query, ms);
            let warning = json!(format!("remote_store_{}_fetch_data_error", NAMES[1 - own]));
            let warnings = response["warnings"].as_array();
            assert!(warnings.is_some_and(|all| all.contains(&warning)), "{response}");
            assert_eq!(response["data"]["result"][0]["value"][1], wanted, "{response}");
        }

        self.query_links.iter().for_each(|link| link.set(LinkState::Open));
    }

    fn round(&mut self, number: usize) {
        let begun = Instant::now();
        let victim = self.random.below(2);
        self.write_links.iter().for_each(|link| link.set(LinkState::Cut));
        (0..3).for_each(|_| self.scrape_now());
        // Now each cluster has only the older part of the other's series.
        self.compare_queries();

        // These belong to windows that were forwarded long ago.
        let late_ms = now_ms() - 3_600_000;
        self.write(|workload| workload.scrape([late_ms]));

        let lost = (number % 2 == 1).then(|| self.random.below(3));
        match lost {
            Some(node) => {
                self.clusters[victim].kill(node);
                self.clusters[victim].specs[node].wipe();
            }
            None => self.clusters[victim].restart(&[0, 1, 2]),
        }

        self.scrape_now();
        self.write_links.iter().for_each(|link| link.set(LinkState::Open));
        self.wait_for_arrival();
        println!("round {number}: {} lost {lost:?}; took {:?}", NAMES[victim], begun.elapsed());

        let cluster = &mut self.clusters[victim];
        lost.into_iter().for_each(|node| cluster.revive(node));
        (0..3).for_each(|node| cluster.wait_until_ready(node));
        cluster.wait_until_linked();
    }

    /// The time up to which both clusters have forwarded, in seconds.
    fn forwarded_until(&self) -> f64 {
        let of = |cluster: &TestCluster| {
            let status = cluster.client(0).get("/api/v1/status/sites").expect(200).json();
            status["data"]["targets"][0]["forwardedUntil"].as_f64().unwrap_or_default()
        };
        of(&self.clusters[0]).min(of(&self.clusters[1]))
    }

    /// Waits until forwarding advances by several intervals without sending anything. Samples that
    /// went back and forth forever would prevent that.
    fn wait_for_silence(&self) {
        let sent = || self.write_links.each_ref().map(Link::request_bytes);
        let mut last_change = (sent(), self.forwarded_until());
        wait_until("the traffic ends", || {
            sleep(CHECK_EVERY);
            let now = (sent(), self.forwarded_until());
            if now.0 != last_change.0 {
                last_change = now;
            }
            now.1 >= last_change.1 + 3.0
        });
    }
}

#[test]
#[ignore = "system"]
fn two_clusters_give_one_view_and_forward_everything() {
    let random = Random::new("two_clusters_give_one_view_and_forward_everything");
    let Some(mut two) = TwoClusters::start(random) else { return };
    let end_ms = now_ms() - 60_000;
    two.write(|workload| workload.history(end_ms));
    two.wait_for_arrival();
    (0..rounds(2)).for_each(|number| two.round(number));
    two.compare_queries();
    two.query_without_the_other();
    two.wait_for_silence();
}
