//! A node as m3db-operator configures and probes it.

use super::machines::{free_ports, prepare_many};
use crate::harness::{Client, now_ms, numbered_body, wait_until};
use serde_json::json;

const READINESS: &str = "/bootstrappedinplacementornoplacement";

#[test]
#[ignore = "system"]
fn the_probes_and_the_environment_of_the_operator_work() {
    let Some((_etcd, [spec])) = prepare_many() else { return };
    let [port] = free_ports();
    let config = json!({
        "coordinator": {},
        "db": {
            "httpNodeListenAddress": format!("127.0.0.1:{port}"),
            "discovery": { "m3dbCluster": { "env": "monitoring/metrics" } },
        },
    });
    spec.configure(&config.to_string());
    let node = spec.start();
    let mut probes = Client::new(([127, 0, 0, 1], port).into());
    wait_until("the pod is ready without a placement", || probes.get(READINESS).status == 200);
    probes.get("/api/v1/labels").expect(404);

    let create = json!({ "type": "cluster", "namespaceName": "default", "retentionTime": "48h",
        "numShards": "8", "replicationFactor": "1", "hosts": [spec.host()] });
    node.client().post_json("/api/v1/database/create", &create.to_string()).expect(200);
    let body = numbered_body("up", 1, &[(now_ms(), 1.0)]);
    wait_until("a write is accepted", || node.client().remote_write(&body).status == 200);
    wait_until("the pod is ready", || probes.get(READINESS).status == 200);

    let health = probes.get("/health").expect(200).json();
    assert_eq!([&health["ok"], &health["bootstrapped"]], [true, true]);
}
