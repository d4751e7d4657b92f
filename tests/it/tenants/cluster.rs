//! Limits that count for a whole cluster.

use super::reads::check_result_cache;
use super::{count, of_a, push, row, section, status, wait_for_series_limit, write_overrides};
use crate::cluster::machines::{TestCluster, prepare};
use crate::harness::{in_parallel, wait_until};

fn start(limits: &str) -> Option<TestCluster> {
    let (etcd, specs) = prepare()?;
    specs.iter().for_each(|spec| spec.configure(&section(&spec.dir, &of_a(limits), "")));
    Some(TestCluster::start_with_cold_writes(etcd, specs))
}

#[test]
#[ignore = "system"]
fn the_series_limit_holds_through_all_nodes_and_while_each_restarts() {
    let Some(mut cluster) = start("max_global_series_per_user: 50") else { return };
    let a = |cluster: &TestCluster, at| cluster.client(at).of_tenant("a");
    push(&mut a(&cluster, 0), "known", 0..30).expect(200);

    // The file that has changed last is in force, also after others restart with their old ones.
    write_overrides(&cluster.specs[1].dir, &of_a("max_global_series_per_user: 100"));
    (0..3).for_each(|at| wait_for_series_limit(&mut a(&cluster, at), 100));
    let addrs = cluster.specs.each_ref().map(|spec| spec.api());
    in_parallel(3, |at| {
        let mut client = crate::harness::Client::new(addrs[at]).of_tenant("a");
        push(&mut client, "new", 50 * at..50 * at + 100).expect(400);
    });

    for down in 0..3 {
        cluster.kill(down);
        for at in cluster.running() {
            push(&mut a(&cluster, at), "newer", down..down + 1).expect(400);
            push(&mut a(&cluster, at), "known", 0..30).expect(200);
        }
        cluster.revive(down);
        cluster.wait_until_linked();
    }

    wait_until("a node reports its outdated file", || {
        status(&mut cluster.client(0))["problems"].to_string().contains("another node has a newer")
    });
    for at in 0..3 {
        let mut client = a(&cluster, at);
        assert_eq!(count(&mut client), 100.0);
        assert_eq!(row(&mut client)["limits"]["max_global_series_per_user"], 100);
        wait_until("every node has the figure", || row(&mut client)["activeSeries"] == 100);
        wait_until("the replicas are equal", || cluster.digests(at) == cluster.digests(0));
    }
}

#[test]
#[ignore = "long"]
fn the_first_file_of_a_node_replaces_that_of_its_cluster_only_when_it_is_edited() {
    let Some((etcd, specs)) = prepare() else { return };
    let [current, outdated] =
        [50, 5].map(|most| of_a(&format!("max_global_series_per_user: {most}")));
    specs[0].configure(&section(&specs[0].dir, &current, ""));
    let mut cluster = TestCluster::start_with_cold_writes(etcd, specs);
    wait_until("the cluster has the file", || status(&mut cluster.client(1))["enabled"] == true);

    cluster.kill(1);
    cluster.specs[1].configure(&section(&cluster.specs[1].dir, &outdated, ""));
    cluster.revive(1);
    wait_until("the node reports its file", || {
        status(&mut cluster.client(1))["problems"].to_string().contains("another node has a newer")
    });
    let mut a = cluster.client(0).of_tenant("a");
    assert_eq!(row(&mut a)["limits"]["max_global_series_per_user"], 50);

    write_overrides(&cluster.specs[1].dir, &format!("{outdated} # intended"));
    wait_for_series_limit(&mut a, 5);
}

#[test]
#[ignore = "system"]
fn all_nodes_share_the_rate_and_keep_the_cached_results_of_other_tenants() {
    let Some(cluster) = start("ingestion_rate: 0.01, ingestion_burst_size: 100") else { return };
    let [mut first, mut second] = [0, 1].map(|at| cluster.client(at).of_tenant("a"));

    // A request above the burst leaves the whole burst to live samples, on all nodes.
    push(&mut first, "m", 0..500).expect(200);
    wait_until("the leader has the samples", || row(&mut first)["samplesPerSecond"] != 0.0);
    for client in [&mut first, &mut second] {
        for _ in 0..3 {
            push(client, "m", 0..1).expect(200);
            row(client);
        }
    }
    push(&mut first, "m", 0..90).expect(200);
    push(&mut first, "m", 0..90).expect(429);
    wait_until("the leader has all", || row(&mut first)["exceeded"]["ingestion_rate"] == 90);

    // The status makes the node report, by which it learns the level of the bucket.
    let mut statuses = (0..50).map(|_| (row(&mut second), push(&mut second, "m", 0..1).status).1);
    assert!(statuses.any(|status| status == 429));

    check_result_cache(cluster.node(0));
}
