//! Creating and deleting the aggregator tier.

use std::rc::Rc;

use serde_json::{Value, json};

use super::{Cluster, assert_rejected, instances, ready};
use crate::admin::TierSwitch;
use crate::documents::Scope;
use crate::kv::Kv;
use crate::placement::Placement;

impl Cluster {
    fn send_tier(self: &Rc<Self>, line: &str, body: &Value) -> Result<Placement, String> {
        let (method, path) = line.split_once(' ').unwrap_or((line, ""));
        let path = format!("/api/v1/services/m3aggregator/placement{path}");
        let line = json!({ "method": method, "path": path, "body": body.to_string() });
        Ok(Placement::from_json(&self.request(&line)?["placement"]).unwrap_or_default())
    }

    fn init_tier(self: &Rc<Self>, ids: &str, switch_after: &str) -> Result<Placement, String> {
        let body = json!({ "numShards": 8, "replicationFactor": 2, "instances": instances(ids),
            "switchAfter": switch_after });
        self.send_tier("POST /init", &body)
    }

    fn switch(&self) -> Option<TierSwitch> {
        let key = TierSwitch::key(&Scope::default());
        ready(self.kv.get(&key)).unwrap().map(|stored| TierSwitch::decode(&key, &stored).unwrap())
    }
}

const fn at(seconds: i64) -> i64 {
    1 + seconds * 1_000_000_000
}

#[test]
fn a_placement_of_other_aggregators_is_stored_and_has_no_effect() {
    let cluster = Cluster::of_three();
    let storage = cluster.placement();
    cluster.odd.replace(["A", "B"].map(|id| (id, Err("not a node".to_owned()))).into());
    assert_rejected(cluster.init_tier("AB", "1m"), "Start m3ring there with --role aggregator");

    let stored = cluster.init_tier("AB", "").unwrap();
    let add = json!({ "instances": instances("CD") });
    assert_rejected(cluster.send_tier("POST", &add), "is no aggregator tier");

    let set = json!({ "placement": stored.to_json(), "confirm": true });
    cluster.send_tier("POST /set", &set).unwrap();
    cluster.send_tier("DELETE", &Value::Null).unwrap();
    assert_eq!((cluster.switch(), cluster.placement()), (None, storage));
}

#[test]
fn a_tier_needs_aggregators_and_storage_nodes_of_this_release() {
    let cluster = Cluster::of_three();
    assert_rejected(cluster.init_tier("Ad", ""), "instance d at d:9000 is a storage node");
    assert_rejected(cluster.init_tier("Aa", ""), "instance a is in the placement of m3db");
    assert_rejected(cluster.init_tier("AB", "-1s"), "expected a duration from 0s to 24h");

    for (id, found, text) in [
        ("B", Err("refused".to_owned()), "instance B does not respond"),
        ("c", Err("refused".to_owned()), "storage node c does not respond"),
    ] {
        cluster.odd.replace([(id, found)].into());
        assert_rejected(cluster.init_tier("AB", ""), text);
    }

    assert_eq!((cluster.switch(), cluster.placement().cutover_ns), (None, 0));
    cluster.odd.take();
    cluster.is_empty.set(true);

    let tier = cluster.init_tier("AB", "1m").unwrap();
    assert!(cluster.switch().is_some_and(|switch| switch.to_tier && switch.at_ns == i64::MIN));
    assert_rejected(cluster.add("A", false), "instance A is in the placement of m3aggregator");
    assert_rejected(cluster.add("C", false), "instance C at C:9000 is an aggregator");
    let set = json!({ "placement": tier.to_json(), "confirm": true });
    assert_rejected(cluster.send_tier("POST /set", &set), "cannot be set");
}

#[test]
fn every_switch_raises_the_storage_epoch_and_waits_for_the_last_one() {
    let cluster = Cluster::of_three();
    let mut epoch = 0;
    let mut expect = |[since_ns, at_ns]: [i64; 2], to_tier, former: Option<&Placement>| {
        let former = former.cloned();
        let found = cluster.switch().unwrap();
        assert_eq!(found, TierSwitch { at_ns, since_ns, to_tier, former, ..found.clone() });
        assert!(std::mem::replace(&mut epoch, cluster.placement().cutover_ns) < epoch);
    };

    let delete = |query: &str| cluster.send_tier(&format!("DELETE {query}"), &Value::Null).unwrap();
    cluster.init_tier("AB", "").unwrap();
    expect([i64::MIN, at(600)], true, None);
    delete("");
    expect([i64::MIN; 2], false, None);

    let tier = cluster.init_tier("AB", "5s").unwrap();
    expect([i64::MIN, at(5)], true, None);
    cluster.seconds.set(10);
    delete("?switchAfter=20s");
    expect([at(5), at(30)], false, Some(&tier));
    assert!(cluster.init_tier("AB", "").unwrap_err().starts_with("409 the deleted tier"));

    delete("?force=true");
    expect([at(5), at(10)], false, None);
    cluster.seconds.set(30);
    assert!(cluster.init_tier("AB", "0s").unwrap().cutover_ns > tier.cutover_ns);

    expect([at(10), at(30)], true, None);
    cluster.is_behind.set(true);
    cluster.seconds.set(3600);

    let early = cluster.send_tier("DELETE", &Value::Null).unwrap_err();
    assert!(early.starts_with("409 ") && early.contains("1s until 1970-01-01T00:00:30"), "{early}");
    delete("?force=true");
    expect([at(30), at(3600)], false, None);
}
