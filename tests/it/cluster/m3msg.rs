//! The m3msg listener of a cluster acknowledges only what a majority has stored.

use super::machines::{TestCluster, prepare};
use crate::harness::{now_ms, wait_until};
use crate::m3msg::{CONFIG, Producer, numbered, stored};
use crate::resolutions::add_namespace_of;

#[test]
#[ignore = "system"]
fn messages_are_acknowledged_only_with_a_quorum() {
    let Some((etcd, specs)) = prepare() else { return };
    specs[0].configure(CONFIG);
    let mut three = TestCluster::start_with_cold_writes(etcd, specs);
    add_namespace_of(&mut three.client(0), "tens", (48, "2h"), Some(("10s", false)));
    let mut producer = Producer::connect(three.node(0));
    let now = now_ms();
    let first = numbered(100, "10s:2d", now - 10_000);
    wait_until("all are acknowledged", || producer.send(&first).len() == 100);

    three.kill(1);
    three.kill(2);
    let second = numbered(100, "10s:2d", now);
    assert_eq!(producer.send(&second).len(), 0);
    three.revive(1);
    wait_until("all are acknowledged again", || producer.send(&second).len() == 100);

    three.revive(2);
    three.wait_until_linked();
    let sum = stored(three.node(2), "10s:2d", "sum(sum_over_time(numbered[1m]))", now);
    assert_eq!(sum[0]["value"][1], "9900");
}
