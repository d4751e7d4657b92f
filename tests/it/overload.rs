//! What a client sees of a node that has more queries than it can serve. The simulator checks rates
//! and times (`m3-sim --progress`).

use crate::harness::{assert_contains, in_parallel, now_ms, wait_until};
use crate::limits::{series, start_with};
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};

#[test]
fn queries_beyond_capacity_get_429_with_retry_after_and_writes_go_on() {
    let config = "coordinator: { query: { concurrency: 1, queueDelay: 1ms } }\n";
    let node = start_with(config, &["--cores", "0"]);
    let now = now_ms();
    node.client().remote_write(&series("load", 0, 20_000, now)).expect(200);

    let shed = AtomicU32::new(0);
    in_parallel(12, |_| {
        let mut client = node.client();
        wait_until("queries are rejected", || {
            let response = client.query("count(load + load)", now as f64 / 1e3);
            if response.status == 429 {
                assert_eq!(response.header("retry-after"), Some("5"));
                assert_contains(&response.text(), &["overloaded", "coordinator.query.concurrency"]);
                shed.fetch_add(1, SeqCst);
                client.write("beside", &[(now, 1.0)]).expect(200);
            } else {
                assert_eq!(response.expect(200).json()["data"]["result"][0]["value"][1], "20000");
            }
            shed.load(SeqCst) >= 3
        });
    });

    assert_eq!(node.metric("m3ring_queries_shed_total"), f64::from(shed.load(SeqCst)));
    assert_eq!(node.metric("m3ring_queries_queued"), 0.0);
    assert_eq!(node.client().number("count(load + load)", now), 20_000.0);
}
