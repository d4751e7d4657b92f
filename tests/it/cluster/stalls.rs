//! A node that is stopped with SIGSTOP, so that its connections stay open, delays no read.

use super::machines::TestCluster;
use super::write_and_find;
use crate::harness::{PATIENCE, escape, now_ms, signal, until, wait_until};
use serde_json::Value as Json;
use std::time::Instant;

fn query(text: &str) -> String {
    format!("/api/v1/query?query={}&time={}", escape(text), now_ms() / 1000 + 1)
}

/// Reads through node 0 while the node `stalled` is stopped, and returns the response's `data`.
/// Retries until a hedged request to another replica has served the read, which does not happen if
/// the stopped node already counts as down. `path` gives the URL path of each attempt.
fn hedged(
    three: &TestCluster,
    stalled: usize,
    path: impl Fn() -> String,
    headers: &[(&str, &str)],
) -> Json {
    let won = || three.node(0).metric("m3ring_read_hedges_total{result=\"won\"}");
    let headers = [headers, &[("M3-Read-Consistency-Level", "majority")]].concat();
    until("a hedge wins", PATIENCE, || {
        let path = &path();
        let before = won();
        signal(three.node(stalled).pid(), "STOP");
        let begun = Instant::now();
        let response = three.client(0).send("GET", path, &headers, b"");
        println!("{path} took {:?} while a node stood still", begun.elapsed());
        signal(three.node(stalled).pid(), "CONT");
        let data = response.expect(200).json()["data"].take();
        (won() > before).then_some(data)
    })
}

#[test]
#[ignore = "long"]
fn reads_are_hedged_around_a_stalled_node() {
    let Some(three) = TestCluster::start(3) else { return };
    write_and_find([0, 1, 2].map(|at| three.client(at)));
    // Each query gets a selector that the node has not seen before, so that it is divided among all
    // nodes.
    let new = |text: &str| query(&text.replace("found", &format!("found{{n!='{}'}}", now_ms())));
    let both = hedged(&three, 2, || new("sum(found)+count(found)"), &[]);
    assert_eq!(both["result"][0]["value"][1], "375", "each series counts once");

    let series = hedged(&three, 2, || "/api/v1/series?match%5B%5D=found".to_owned(), &[]);
    assert_eq!(series.as_array().unwrap().len(), 150);

    // A result that the series limit truncates needs a second round of requests between the nodes,
    // which must go to the replicas that served the first round.
    let cut = [("M3-Limit-Max-Series", "120"), ("M3-Limit-Require-Exhaustive", "false")];
    assert_eq!(hedged(&three, 2, || new("count(found)"), &cut)["result"][0]["value"][1], "120");
}

#[test]
#[ignore = "system"]
fn a_small_query_takes_one_digest_and_is_hedged_too() {
    let Some(three) = TestCluster::start(3) else { return };
    write_and_find([0, 1, 2].map(|at| three.client(at)));
    let text = "sum(found) + count(last_over_time(found[1h]))";
    let majority = [("M3-Read-Consistency-Level", "majority")];
    let reads = |at: usize| {
        let count = |of| three.node(at).metric(&format!("m3ring_replica_reads_{of}_total"));
        count("witnessed") + count("merged")
    };

    wait_until("only the first node evaluates it, with one digest", || {
        let before = [0, 1, 2].map(reads);
        let response = three.client(0).send("GET", &query(text), &majority, b"").expect(200).json();
        assert_eq!(response["data"]["result"][0]["value"][1], "375");
        [0, 1, 2].map(|at| reads(at) - before[at]) == [1.0, 0.0, 0.0]
    });
    assert_eq!(hedged(&three, 1, || query(text), &[])["result"][0]["value"][1], "375");
}
