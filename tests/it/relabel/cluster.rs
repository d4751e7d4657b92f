//! In a cluster the rules apply once, on the node that receives a write.

use super::{EVALUATED, stored, write_rules};
use crate::cluster::machines::{TestCluster, free_ports, prepare};
use crate::harness::{now_ms, numbered_body, wait_until};
use crate::lines::send;
use serde_json::json;
use std::net::SocketAddr;

/// Each application adds to the label `passes`.
const RULES: &str = "
- {source_labels: [n], regex: '.+[1-9]', action: drop}
- {source_labels: [__name__], regex: junk, action: drop}
- {source_labels: [passes], target_label: passes, replacement: '${1}x'}
";

#[test]
#[ignore = "system"]
fn replicas_do_not_relabel_again_and_statsd_totals_continue() {
    let Some((etcd, specs)) = prepare() else { return };
    let statsd = free_ports::<3>().map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
    for (spec, address) in specs.iter().zip(statsd) {
        write_rules(&spec.dir, RULES);
        let statsd = json!({ "listenAddress": address.to_string(), "flushInterval": "1s" });
        let relabel = json!({ "configFile": "rules.yml" });
        spec.configure(
            &json!({ "relabel": relabel, "coordinator": { "statsd": statsd } }).to_string(),
        );
    }
    let mut cluster = TestCluster::start_with_cold_writes(etcd, specs);
    let mut client = cluster.client(0);
    let ms = now_ms();
    for ms in ms - 5..ms {
        for name in ["up", "junk"] {
            let body = numbered_body(name, 30, &[(ms, 1.0)]);
            wait_until("the write is accepted", || client.remote_write(&body).status == 200);
        }
    }
    let evaluated = [0, 1, 2].map(|at| cluster.node(at).metric(EVALUATED));
    assert_eq!(evaluated, [60.0, 0.0, 0.0]);
    let mut wanted: Vec<_> =
        (0..10).chain([10, 20]).map(|n| format!("__name__=up n={n} passes=x 5")).collect();
    wanted.sort();
    for at in 0..3 {
        assert_eq!(stored(&mut cluster.client(at), "{__name__=~'up|junk'}"), wanted);
    }

    // After a restart, the owner of a total finds it in storage by its new labels.
    for total in [5.0, 10.0] {
        send(statsd[0], b"jobs:5|c\n");
        let mut client = cluster.client(0);
        wait_until(&format!("the total is {total}"), || {
            let response = client.query("jobs{passes='x'}", now_ms() as f64 / 1e3 + 2.0).json();
            response["data"]["result"][0]["value"][1] == total.to_string().as_str()
        });
        if total == 5.0 {
            cluster.restart(&[0, 1, 2]);
            (0..3).for_each(|at| cluster.wait_until_ready(at));
            cluster.wait_until_linked();
        }
    }
}
