//! Graphite queries over a cluster and over remote sites give the results of one node.

use super::storage::{
    Stored, all_targets, assert_same, body_of, random_tree, render_exactly, store,
};
use super::{find, now_rounded, targets, values};
use crate::cluster::machines::{TestCluster, prepare};
use crate::harness::{Client, Random, wait_until};
use crate::resolutions::add_namespace_of;
use crate::sites::{Link, Site, remote, with_remotes};
use serde_json::json;

const SEARCHES: [&str; 6] = [
    "/metrics/find?query=top.*.*",
    "/metrics/find?query=top.a.*.*",
    "/metrics/find?query=top.**",
    "/metrics/expand?query=top.*.h[0-2]",
    "/metrics/index.json",
    "/tags/autoComplete/values?tag=dc",
];

fn site_with(series: &[Stored]) -> Site {
    let site = Site::started(&json!({}));
    site.client().remote_write(&body_of(series)).expect(200);
    site
}

/// Compares all searches, and enough targets to have every selection and every aggregation.
fn compare(client: &mut Client, whole: &Site, range: (i64, i64)) {
    let whole = &mut whole.client();
    for target in all_targets().step_by(5) {
        let found = render_exactly(client, &target, range);
        assert_same(&found, &render_exactly(whole, &target, range), &target);
    }
    for path in SEARCHES {
        assert_eq!(client.get(path).expect(200).json(), whole.get(path).json(), "{path}");
    }
}

#[test]
#[ignore = "system"]
fn a_cluster_gives_the_results_of_one_node() {
    let Some((etcd, specs)) = prepare() else { return };
    let mut cluster = TestCluster::start_with_cold_writes(etcd, specs);
    let (series, range) = random_tree(&mut Random::new("a_cluster_gives_the_results_of_one_node"));
    let whole = site_with(&series);
    let body = body_of(&series);
    wait_until("the write is accepted", || cluster.client(0).remote_write(&body).status == 200);
    compare(&mut cluster.client(1), &whole, range);
    cluster.wait_until_linked();
    cluster.kill(1);
    compare(&mut cluster.client(2), &whole, range);
}

#[test]
#[ignore = "system"]
fn two_sites_give_the_results_of_one_node() {
    let (series, range) = random_tree(&mut Random::new("two_sites_give_the_results_of_one_node"));
    let (eu, us): (Vec<_>, Vec<_>) = series.iter().cloned().partition(|one| one.0.ends_with("eu"));
    let whole = site_with(&series);
    let mut own = site_with(&eu);
    let other = site_with(&us);

    for (options, endpoint) in
        [(json!({ "owns": { "dc": ["us"] } }), "fragment"), (json!({}), "read")]
    {
        let link = Link::to(other.addr);
        own.start(&with_remotes(&[remote("us", link.addr, &options)]));
        compare(&mut own.client(), &whole, range);
        let was_used = |name| link.requests().contains(&format!("POST /api/v1/{name}"));
        assert_eq!(
            ["fragment", "read"].map(was_used),
            ["fragment", "read"].map(|is| is == endpoint)
        );
    }
}

#[test]
#[ignore = "system"]
fn a_site_is_read_in_the_aggregated_namespaces_that_it_has() {
    let other = Site::started(&json!({}));
    let options = json!({ "owns": { "__g1__": ["us"] }, "errorBehavior": "fail" });
    let own = Site::started(&with_remotes(&[remote("us", other.addr, &options)]));
    let until = now_rounded(60) - 60;
    for (site, path) in [(&own, "a.eu"), (&other, "a.us")] {
        let client = &mut site.client();
        add_namespace_of(client, "raw", (48, "2h"), None);
        add_namespace_of(client, "minute", (48, "2h"), Some(("1m", false)));
        store(client, Some("1m:48h"), path, &[(until - 180, 1.0), (until - 60, 2.0)]);
    }

    let client = &mut own.client();
    add_namespace_of(client, "only_here", (48, "2h"), Some(("10s", false)));
    let sum = render_exactly(client, "sumSeries(a.*)", (until - 180, until));
    assert_eq!(values(&sum[0]), [Some(2.0), None, Some(4.0)]);
    assert_eq!(targets(&render_exactly(client, "a.*", (until - 180, until))), ["a.eu", "a.us"]);
    assert_eq!(find(client, "a.*").len(), 2);
}
