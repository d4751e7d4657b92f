//! Corrections and deletions while a node is down, and the series limit.

use super::machines::{TestCluster, prepare};
use crate::harness::{
    PATIENCE, Response, assert_contains, escape, now_ms, numbered_body, until, wait_until,
    write_body,
};
use serde_json::{Value as Json, json};

/// Enough series for every node to serve some of them.
const SERIES: u32 = 40;

/// Gives all series of a metric a value, through the node `at`.
pub fn write<const N: usize>(
    cluster: &TestCluster<N>,
    at: usize,
    name: &str,
    time_ms: i64,
    value: f64,
) {
    let body = numbered_body(name, SERIES as usize, &[(time_ms, value)]);
    wait_until("the write is accepted", || cluster.client(at).remote_write(&body).status < 300);
}

/// The mean over all series of a metric, from the first successful query of node `at` at the
/// consistency `level`. Series without a sample count as zero.
pub fn mean<const N: usize>(
    cluster: &TestCluster<N>,
    at: usize,
    level: &str,
    name: &str,
    time_ms: i64,
) -> f64 {
    let query = escape(&format!("sum({name}) / {SERIES} or vector(0)"));
    let path = format!("/api/v1/query?query={query}&time={}", time_ms / 1000 + 1);
    let response = until("the level is met", PATIENCE, || {
        let response =
            cluster.client(at).send("GET", &path, &[("M3-Read-Consistency-Level", level)], b"");
        (response.status == 200).then(|| response.json())
    });
    response["data"]["result"][0]["value"][1].as_str().unwrap().parse().unwrap()
}

/// A selector for all series of a metric, with a different text on each call. A node runs a query
/// alone if it remembers that the selector matches few series. An unknown selector makes it divide
/// the query among all nodes.
fn new_selector(name: &str) -> String {
    format!("{name}{{n!='{}'}}", now_ms())
}

fn admin(three: &TestCluster, at: usize, route: &str) -> Response {
    three.client(at).send("POST", &format!("/api/v1/admin/tsdb/{route}"), &[], b"")
}

/// The metric names, from the first successful majority read through node `at`.
fn names(three: &TestCluster, at: usize) -> Json {
    let level = [("M3-Read-Consistency-Level", "majority")];
    until("the level is met", PATIENCE, || {
        let response = three.client(at).send("GET", "/api/v1/label/__name__/values", &level, b"");
        (response.status == 200).then(|| response.json()["data"].take())
    })
}

/// Waits until two nodes have the same samples, with the same write times, which decide between
/// conflicting values.
fn until_equal(three: &TestCluster, [one, other]: [usize; 2]) {
    wait_until("the replicas are equal", || three.digests(one) == three.digests(other));
}

#[test]
#[ignore = "system"]
fn a_correction_that_a_node_missed_counts_everywhere() {
    let Some(mut three) = TestCluster::start(3) else { return };
    // `soon` is ahead of the clock, so that its samples do not count as late however slow the
    // machine is.
    let then = now_ms() - 300_000;
    let soon = now_ms() + 60_000;
    write(&three, 2, "late", then, 7.0);
    write(&three, 2, "punctual", soon, 7.0);
    three.kill(2);
    write(&three, 1, "late", then, 2.0);
    write(&three, 1, "punctual", soon, 2.0);

    // Restarts node 1, so that it must recover from its commit log the write times by which the new
    // values win over the old ones.
    three.kill(0);
    three.kill(1);
    three.revive(1);
    three.revive(2);
    for at in [1, 2] {
        assert_eq!(mean(&three, at, "majority", "late", then), 2.0, "the later one");
        assert_eq!(mean(&three, at, "majority", "punctual", soon), 2.0, "the later one");
    }

    until_equal(&three, [1, 2]);
    three.kill(1);
    assert_eq!(mean(&three, 2, "one", "late", then), 2.0);
}

#[test]
#[ignore = "long"]
fn the_last_write_wins_as_on_a_standalone_node() {
    let Some(three) = TestCluster::start(3) else { return };
    let stale = f64::from_bits(0x7ff0_0000_0000_0002);

    // The first timestamp is ahead of the clock, so that its samples do not count as late however
    // slow the machine is.
    for (name, time_ms) in [("punctual", now_ms() + 60_000), ("late", now_ms() - 300_000)] {
        for (at, value) in [5.0, 3.0, -1.0, 2.0, stale, 4.0].into_iter().enumerate() {
            write(&three, at % 3, name, time_ms, value);
            let expected = if value.is_nan() { 0.0 } else { value };
            assert_eq!(mean(&three, (at + 1) % 3, "majority", name, time_ms), expected, "{name}");
        }

        let labels = [("__name__", name), ("n", "0")];
        let twice = write_body(&[
            (&labels, &[(time_ms, 9.0)]),
            (&labels, &[(time_ms, 44.0), (time_ms, 0.0)]),
        ]);
        three.client(0).remote_write(&twice).expect(200);
        assert_eq!(mean(&three, 1, "majority", name, time_ms), 3.9, "within one request");
    }

    let now = now_ms();
    write(&three, 0, "again", now, 7.0);
    admin(&three, 1, "delete_series?match[]=again").expect(204);
    assert_eq!(mean(&three, 2, "majority", "again", now), 0.0);

    write(&three, 2, "again", now, 7.0);
    assert_eq!(mean(&three, 0, "majority", "again", now), 7.0, "written after its deletion");
    crate::histograms::check_conflicts(&mut three.client(0));
}

#[test]
#[ignore = "long"]
fn what_is_deleted_while_a_node_is_down_does_not_come_back() {
    let Some(mut three) = TestCluster::start(3) else { return };
    let now = now_ms();
    let then = now_ms() - 400_000;
    for (name, time_ms) in [("gone", then), ("gone", now), ("again", then), ("kept", then)] {
        write(&three, 2, name, time_ms, 7.0);
    }

    three.kill(2);
    admin(&three, 0, "delete_series?match[]=gone&match[]=again").expect(204);
    write(&three, 0, "again", then, 2.0);
    wait_until("cleaning names who is left out", || {
        admin(&three, 1, "clean_tombstones").text().contains("node c is down")
    });
    three.kill(0);
    three.kill(1);
    three.revive(1);
    three.revive(2);

    // The list of metric names must be right even before node 2 has fetched the deletions that it
    // missed.
    assert_eq!(names(&three, 2), json!(["again", "kept"]));

    for at in [1, 2] {
        let samples = [("gone", then), ("gone", now), ("again", then), ("kept", then)];
        let found = samples.map(|(name, time_ms)| mean(&three, at, "majority", name, time_ms));
        assert_eq!(found, [0.0, 0.0, 2.0, 7.0], "queried {at}");
    }

    wait_until("the node has taken over the deletion", || {
        let names = three.client(2).get("/api/v1/label/__name__/values").json();
        names["data"] == json!(["again", "kept"])
    });
    until_equal(&three, [1, 2]);
    three.kill(1);
    three.kill(2);
    three.revive(2);
    assert_eq!([then, now].map(|time_ms| mean(&three, 2, "one", "gone", time_ms)), [0.0; 2]);
}

#[test]
#[ignore = "long"]
fn a_replica_that_has_missed_deletions_does_not_list_the_series_in_its_files() {
    let Some((etcd, specs)) = prepare() else { return };
    specs.iter().for_each(|spec| spec.configure("commitlog: {flushBytes: 64KiB}"));
    let mut three = TestCluster::start_at(etcd, specs, 3);
    let then = now_ms() / 1000 * 1000 - 400_000;
    for name in ["again", "gone", "kept"] {
        write(&three, 0, name, then, 7.0);
        write(&three, 0, name, then + 2000, 7.0);
    }
    until_equal(&three, [0, 2]);
    three.kill(2);
    for at in [then / 1000, then / 1000 + 2] {
        let request = format!("delete_series?match[]=gone&match[]=again&start={at}&end={at}");
        wait_until("it is deleted", || admin(&three, 0, &request).status == 204);
    }
    write(&three, 0, "again", then, 2.0);
    // Stop the peers, so that node 2 flushes the deleted series to block files before it can learn
    // of the deletions.
    three.kill(0);
    three.kill(1);
    three.specs[2]
        .configure("commitlog: {flushBytes: 64KiB}\ndb: {client: {writeConsistencyLevel: one}}");
    three.revive(2);
    let mut fillers = (0..).map(|at: i64| (then - at, (at as f64).sqrt()));
    wait_until("the node flushes", || {
        three.client(2).write("kept", &fillers.by_ref().take(4000).collect::<Vec<_>>());
        three.node(2).metric("m3ring_flushes_total") >= 3.0
    });

    three.revive(1);
    assert_eq!(names(&three, 1), json!(["again", "kept"]));
    three.restart(&[2]);
    assert_eq!(names(&three, 2), json!(["again", "kept"]));
}

/// The node bootstraps from two peers. One peer has the samples, and the other has the tombstone
/// that deletes them.
#[test]
#[ignore = "long"]
fn a_bootstrap_includes_the_deletions() {
    let Some(mut three) = TestCluster::start(3) else { return };
    let then = now_ms() - 400_000;
    write(&three, 0, "gone", then, 7.0);
    write(&three, 0, "kept", then, 7.0);
    until_equal(&three, [0, 1]);
    three.kill(0);
    wait_until("it is deleted", || admin(&three, 1, "delete_series?match[]=gone").status == 204);
    three.kill(1);
    three.specs[1].wipe();
    three.specs[1].configure("db: {client: {writeTimeout: 1s}}");
    three.revive(1);
    three.revive(0);
    three.wait_until_ready(1);
    three.kill(0);
    three.kill(2);
    assert_eq!(["gone", "kept"].map(|name| mean(&three, 1, "one", name, then)), [0.0, 7.0]);
}

/// The number of reads from replicas that node `at` has made in one `way`, which is a part of the
/// counter's name. For example, `witnessed` counts digest reads.
fn reads(three: &TestCluster, at: usize, way: &str) -> f64 {
    three.node(at).metric(&format!("m3ring_replica_reads_{way}_total"))
}

#[test]
#[ignore = "system"]
fn a_replica_at_its_series_limit_stores_what_the_others_have_room_for() {
    let Some((etcd, specs)) = prepare() else { return };
    specs[1].configure("db: {client: {readMerge: raw}}");
    specs[2].configure("limits: {seriesPerNamespaceMax: 50}");
    let mut three = TestCluster::start_at(etcd, specs, 3);
    let now = now_ms();
    write(&three, 0, "first", now, 7.0);
    write(&three, 0, "second", now, 3.0);
    wait_until("journals make merging needless", || {
        assert_eq!(mean(&three, 0, "majority", &new_selector("second"), now), 3.0);
        reads(&three, 0, "witnessed") > 0.0 && reads(&three, 2, "witnessed") > 0.0
    });
    assert_eq!(reads(&three, 1, "witnessed"), 0.0);
    until_equal(&three, [0, 2]);

    // The series limit applies neither to the replay of the commit log nor to the missed writes
    // that the restarted node fetches from its peers.
    three.kill(2);
    write(&three, 0, "third", now, 5.0);
    three.revive(2);
    until_equal(&three, [0, 2]);
}

#[test]
#[ignore = "system"]
fn series_beyond_the_limit_reach_no_replica_and_digest_reads_go_on() {
    let Some((etcd, mut specs)) = prepare() else { return };
    specs[0].configure("limits: {seriesPerNamespaceMax: 50}");
    specs[1].configure("limits: {seriesPerNamespaceMax: 50}");
    specs[2].cores = "0,1";
    let three = TestCluster::start_at(etcd, specs, 3);
    let now = now_ms();
    write(&three, 0, "first", now, 7.0);
    until_equal(&three, [0, 1]);

    // The new series are first written through node 2, which has no series limit itself, and then
    // through the two nodes that have one.
    for at in [2, 0, 1] {
        let body = numbered_body("second", SERIES as usize, &[(now, 4.0)]);
        let rejected = three.client(at).remote_write(&body).expect(429).text();
        assert_contains(&rejected, &["count=30", "limits.seriesPerNamespaceMax"]);
        write(&three, at, "first", now + 1, 7.0);
        until_equal(&three, [0, 1]);
    }
    // Of this request, only one of node 2's two cores gets a sample to store.
    let mut many = vec![[("__name__", "first"), ("n", "0")]];
    many.extend(
        ["a", "b", "c", "d", "e", "f", "g", "h"].map(|n| [("__name__", "third"), ("n", n)]),
    );
    let samples = [(now + 2, 7.0)];
    let many: Vec<_> = many.iter().map(|labels| (&labels[..], &samples[..])).collect();
    let rejected = three.client(0).remote_write(&write_body(&many)).expect(429).text();
    assert_contains(&rejected, &["count=8"]);
    let metrics = three.node(0).metrics_text();
    assert_contains(&metrics, &["m3ring_samples_exhausted_total{namespace=\"default\"} 38\n"]);
    until_equal(&three, [0, 2]);

    let witnessed = || [0, 1, 2].map(|at| reads(&three, at, "witnessed"));
    let before = witnessed();
    wait_until("every node makes digest reads", || {
        assert_eq!(mean(&three, 0, "majority", &new_selector("second"), now), 1.0);
        witnessed().iter().zip(before).all(|(now, before)| *now > before)
    });
}
