//! The operator: creates the database, and later stores the placement again and again.
//!
//! Storing an unchanged placement moves no shard, but raises its version. So a node that is cut off
//! from etcd coordinates requests with an older placement than the replicas have.

use super::etcd::Behavior;
use super::machine::{Machine, NAMESPACE, NODE_PORT, name_of};
use super::{Event, Simulation, until};
use serde_json::{Value, json};
use std::rc::Rc;

pub(super) const NAMESPACES: &str = "/api/v1/services/m3db/namespace";
pub(super) const PLACEMENT: &str = "/api/v1/services/m3db/placement";

/// Creates the placement, which assigns the shards to nodes, and the namespace for the test's
/// samples. Waits until all nodes in the placement are ready.
pub(super) async fn create(sim: &Simulation) {
    if sim.plan.has_bad_etcd {
        sim.etcd.set_all(Behavior::Losing { per_mille: 50 });
    }

    until("there is no database", async || {
        let node = sim.any_node();
        // An earlier attempt may have created the database although it got no response.
        let known = node.get(NAMESPACES).await?;
        if known["registry"]["namespaces"][NAMESPACE].is_null() {
            match sim.plan.accepts_old_samples() {
                false => create_database(sim, node).await?,
                true => create_with_cold_writes(sim, node).await?,
            }
        }
        Ok(())
    })
    .await;

    sim.etcd.set_all(Behavior::Healthy);
    until("the new cluster is not ready", async || all_ready(sim).await).await;
}

async fn create_database(sim: &Simulation, node: &Machine) -> Result<(), String> {
    let host = |node: &Rc<Machine>| {
        json!({ "id": name_of(node.id), "address": node.id.ip().to_string(), "port": NODE_PORT,
            "isolationGroup": name_of(node.id), "zone": "embedded" })
    };
    let hosts: Vec<_> = sim.machines[..sim.plan.members.into()].iter().map(host).collect();
    let request = json!({ "type": "cluster", "namespaceName": NAMESPACE, "retentionTime": "48h",
        "numShards": sim.plan.shards, "replicationFactor": sim.plan.replicas, "hosts": hosts });
    node.post("/api/v1/database/create", &request).await.map(drop)
}

/// Creates the placement, which assigns the shards to nodes, and a namespace that accepts old
/// samples. A shard move copies only past blocks as files, so a run needs old samples to exercise
/// that.
async fn create_with_cold_writes(sim: &Simulation, node: &Machine) -> Result<(), String> {
    if sim.members().is_empty() {
        let members = &sim.machines[..sim.plan.members.into()];
        let instances: Vec<_> = members.iter().map(|node| instance(node)).collect();
        let request = json!({ "numShards": sim.plan.shards, "instances": instances,
            "replicationFactor": sim.plan.replicas });
        node.post(&format!("{PLACEMENT}/init"), &request).await?;
    }

    let retention = json!({ "retentionPeriodDuration": "48h", "blockSizeDuration": "2h",
        "bufferPastDuration": "10m", "bufferFutureDuration": "2m" });
    let options = json!({ "coldWritesEnabled": true, "retentionOptions": retention });
    node.post(NAMESPACES, &json!({ "name": NAMESPACE, "options": options })).await.map(drop)
}

/// The JSON that describes `node` in requests that create or change the placement, the list of the
/// cluster's nodes.
pub(super) fn instance(node: &Machine) -> Value {
    let id = name_of(node.id);
    let host = if node.has_host_name.get() { id.clone() } else { node.id.ip().to_string() };
    let endpoint = format!("{host}:{NODE_PORT}");
    json!({ "id": id, "isolationGroup": id, "zone": "embedded", "weight": 1, "endpoint": endpoint,
        "hostname": id, "port": NODE_PORT })
}

/// Succeeds if all nodes of the placement report that they are ready and know the namespace.
pub(super) async fn all_ready(sim: &Simulation) -> Result<(), String> {
    for node in sim.members() {
        node.ready().await?;
    }
    let name = json!({ "name": NAMESPACE });
    sim.any_node().post(&format!("{NAMESPACES}/ready"), &name).await.map(drop)
}

/// In runs with etcd faults, repeatedly stores the unchanged placement (the assignment of shards to
/// nodes), until the faults end. Checks that each acknowledged version is higher than the last.
pub(super) async fn change_placement(sim: Rc<Simulation>) {
    let mut acked = 0;
    while sim.plan.has_bad_etcd && !sim.is_calm.get() {
        sim.pause(500, 3000).await;
        let _turn = sim.operator.acquire(1).await;
        if let Ok(version) = store_again(sim.any_node()).await {
            assert!(version > acked, "placement {version} is acknowledged after {acked}");
            sim.log_fault(Event::PlacementChange, version);
            acked = version;
        }
    }
}

/// Reads the placement (the assignment of shards to nodes) and stores it again unchanged. Returns
/// its new version number.
pub(super) async fn store_again(node: &Machine) -> Result<u64, String> {
    let mut document = node.get(PLACEMENT).await?;
    document["confirm"] = json!(true);
    let stored = node.post(&format!("{PLACEMENT}/set"), &document).await?;
    Ok(stored["version"].as_u64().expect("a placement has a version"))
}
