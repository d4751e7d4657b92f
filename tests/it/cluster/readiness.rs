//! What `/ready` and `namespace/ready` promise.

use super::machines::{TestCluster, prepare};
use super::mistakes::until_unready;
use super::{sample, value};
use crate::harness::{Client, now_ms, wait_until};

#[test]
#[ignore = "system"]
fn a_node_without_a_quorum_is_not_ready() {
    let Some(mut three) = TestCluster::start(3) else { return };
    three.kill(1);
    three.wait_until_ready(0);
    three.kill(2);
    until_unready(&three.specs[0], "consistency level majority");
    three.client(0).get("/-/ready").expect(503);
    three.client(0).get("/ready?writes=false").expect(200);
    three.client(0).get("/ready?writes=false&joined=true").expect(200);
    three.revive(1);
    three.wait_until_ready(0);
}

#[test]
#[ignore = "system"]
fn a_node_that_starts_without_its_peers_has_not_joined() {
    let Some(mut three) = TestCluster::start(3) else { return };
    (0..3).for_each(|node| three.kill(node));
    three.revive(0);

    until_unready(&three.specs[0], "consistency level majority");
    three.client(0).get("/ready?writes=false&joined=true").expect(503);
}

#[test]
#[ignore = "system"]
fn a_rolling_restart_that_waits_for_ready_fails_no_request() {
    let Some(mut three) = TestCluster::start(3) else { return };
    let now = now_ms();
    let mut written = 0.0;

    for at in [0, 1, 2, 0] {
        three.nodes[at].take().unwrap().terminate();
        // At once, so that the node which was restarted before is needed.
        for other in (0..3).filter(|other| *other != at) {
            let mut client = three.client(other);
            client.remote_write(&sample(&format!("m{written}"), now)).expect(200);
            written += 1.0;
            let count = "count({__name__=~\"m.*\"})";
            assert_eq!(client.query(count, now as f64 / 1e3).header("m3-results-limited"), None);
            assert_eq!(value(&mut client, count, now), Some(written));
        }

        three.revive(at);
        three.wait_until_ready(at);
    }
}

/// The other nodes learn from etcd that a bootstrap has ended, which can take any time.
#[test]
#[ignore = "system"]
fn a_node_that_is_ready_after_its_bootstrap_counts_for_reads_at_once() {
    let Some((etcd, specs)) = prepare() else { return };
    let config = "db: {client: {readConsistencyLevel: majority, writeTimeout: 2s}}";
    specs.iter().for_each(|spec| spec.configure(config));
    let mut three = TestCluster::start_at(etcd, specs, 3);
    let mut client = three.client(0);
    let now = now_ms();
    wait_until("the write is accepted", || client.remote_write(&sample("x", now)).status == 200);

    // The bootstrap cannot end while the third node is down.
    [1, 2].into_iter().for_each(|at| three.kill(at));
    three.specs[1].wipe();
    three.revive(1);
    wait_until("the first node knows of the bootstrap", || {
        let mut status = |path| client.get(path).status;
        status("/ready?reads=false") == 200 && status("/ready?writes=false") == 503
    });
    let rejected = client.query("count(x)", now as f64 / 1e3);
    assert!(rejected.text().contains("consistency level majority"), "{}", rejected.text());

    three.etcd.kill(0);
    three.revive(2);
    three.wait_until_ready(1);
    three.kill(2);

    assert_eq!(value(&mut three.client(0), "count(x)", now), Some(1.0));
}

#[test]
#[ignore = "long"]
fn namespace_ready_waits_for_a_node_that_starts_late() {
    let Some((etcd, specs)) = prepare() else { return };
    let nodes = [Some(specs[0].start()), Some(specs[1].start()), None];
    let mut three = TestCluster { etcd, specs, nodes };
    three.create_database(3);

    let mut client = Client::new(three.specs[1].api());
    let path = "/api/v1/services/m3db/namespace/ready";
    let request = std::thread::spawn(move || client.post_json(path, r#"{"name":"default"}"#));

    // Longer than a node waits for its own adoption of a change.
    std::thread::sleep(std::time::Duration::from_secs(6));
    three.revive(2);
    request.join().unwrap().expect(200);
    three.client(2).remote_write(&sample("x", now_ms())).expect(200);
}
