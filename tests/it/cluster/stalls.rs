//! A node that stands still while its connections stay open holds up no read.

use super::machines::TestCluster;
use super::write_and_find;
use crate::harness::{PATIENCE, now_ms, signal, until};
use serde_json::Value as Json;
use std::time::Instant;

/// The data of node a's response while node c stands still, by a hedge and not because c counted as
/// down.
fn hedged(three: &TestCluster, path: &str, headers: &[(&str, &str)]) -> Json {
    let won = || three.node(0).metric("m3ring_read_hedges_total{result=\"won\"}");
    let headers = [headers, &[("M3-Read-Consistency-Level", "majority")]].concat();
    until("a hedge wins", PATIENCE, || {
        let before = won();
        signal(three.node(2).pid(), "STOP");
        let begun = Instant::now();
        let response = three.client(0).send("GET", path, &headers, b"");
        println!("{path} took {:?} while a node stood still", begun.elapsed());
        signal(three.node(2).pid(), "CONT");
        let data = response.expect(200).json()["data"].take();
        (won() > before).then_some(data)
    })
}

#[test]
#[ignore = "system"]
fn reads_are_hedged_around_a_stalled_node() {
    let Some(three) = TestCluster::start(3) else { return };
    write_and_find([0, 1, 2].map(|at| three.client(at)));
    let query = |text: &str| format!("/api/v1/query?query={text}&time={}", now_ms() / 1000 + 1);
    let both = hedged(&three, &query("sum(found)%2Bcount(found)"), &[]);
    assert_eq!(both["result"][0]["value"][1], "375", "each series counts once");

    let series = hedged(&three, "/api/v1/series?match%5B%5D=found", &[]);
    assert_eq!(series.as_array().unwrap().len(), 150);

    // A truncated result needs a second round, which must go to the replicas that served the first.
    let cut = [("M3-Limit-Max-Series", "120"), ("M3-Limit-Require-Exhaustive", "false")];
    assert_eq!(hedged(&three, &query("count(found)"), &cut)["result"][0]["value"][1], "120");
}
