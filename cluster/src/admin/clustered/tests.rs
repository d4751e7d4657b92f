//! The placement endpoints of a cluster.

mod tier;

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use m3_metric::{Span, Timestamp};
use serde_json::{Value, json};

use super::super::tests::{ready, request_of};
use super::super::{Admin, NodeReport, Probe, Probed, Service, UnfinishedWindows};
use crate::documents::Scope;
use crate::kv::Kv;
use crate::kv::memory::MemoryKv;
use crate::placement::{Instance, Placement, ShardState};

/// A store, and the instances that a probe finds. Those with capital letters are aggregators.
#[derive(Default)]
struct Cluster {
    kv: MemoryKv,
    /// The instances that are down.
    odd: RefCell<BTreeMap<&'static str, Result<(), String>>>,
    /// A placement that another node writes during the next probe.
    racing: RefCell<Option<Placement>>,
    /// Whether no node has stored a sample.
    is_empty: Cell<bool>,
    /// Whether the storage nodes have stopped computing windows.
    is_behind: Cell<bool>,
    /// The seconds that have passed.
    seconds: Cell<i64>,
}

impl Probe for Cluster {
    fn probe<'a>(
        &'a self,
        instances: &'a [&'a Instance],
    ) -> Probed<'a, Vec<Result<NodeReport, String>>> {
        self.racing.take().inspect(|placement| self.store(placement));
        let report = |one: &&Instance| {
            self.odd.borrow().get(&*one.id).cloned().unwrap_or(Ok(()))?;
            let is_aggregator = one.id.starts_with(char::is_uppercase);
            Ok(NodeReport { is_aggregator, has_samples: !self.is_empty.get() })
        };
        Box::pin(std::future::ready(instances.iter().map(report).collect()))
    }

    fn unfinished_windows(&self, at_ns: i64) -> Probed<'_, Option<UnfinishedWindows>> {
        let windows = UnfinishedWindows { resolution: Span::from_s(1), end: Timestamp(at_ns) };
        Box::pin(std::future::ready(self.is_behind.get().then_some(windows)))
    }
}

fn instances(ids: &str) -> Vec<Value> {
    let one = |id| {
        let endpoint = format!("{id}:9000");
        json!({ "id": id, "isolationGroup": id, "zone": "embedded", "endpoint": endpoint })
    };
    ids.chars().map(one).collect()
}

impl Cluster {
    /// Instances a, b and c, which serve 64 shards.
    fn of_three() -> Rc<Self> {
        let cluster = Rc::new(Self::default());
        let mut placement = cluster.init("", "abc", 3).unwrap();
        assert_eq!(placement.unavailable(), ["a", "b", "c"], "every node marks its own shards");
        ["a", "b", "c"].iter().for_each(|id| placement.mark_available(id));
        cluster.store(&placement);
        cluster
    }

    fn store(&self, placement: &Placement) {
        let key = Scope::default().placement_key(Service::M3db);
        ready(self.kv.set(&key, placement.to_json().to_string().into_bytes())).unwrap();
    }

    fn request(self: &Rc<Self>, line: &Value) -> Result<Value, String> {
        let probe = OnceCell::from(Rc::clone(self) as Rc<dyn Probe>);
        let admin = Admin { host_id: "a".to_owned(), is_cluster: true, probe, ..Admin::default() };
        let mut request = request_of(line).unwrap();
        request.force = request.is_set("force");

        let reply = ready(admin.handle(&self.kv, request, 1 + self.seconds.get() * 1_000_000_000));
        let document: Value = serde_json::from_str(&reply.body).unwrap();
        match reply.status {
            200 => Ok(document),
            status => Err(format!("{status} {}", document["error"].as_str().unwrap())),
        }
    }

    fn send(self: &Rc<Self>, method: &str, path: &str, body: &Value) -> Result<Placement, String> {
        let path = format!("/api/v1/services/m3db/placement{path}");
        let line = json!({ "method": method, "path": path, "body": body.to_string() });
        Ok(Placement::from_json(&self.request(&line)?["placement"]).unwrap_or_default())
    }

    fn placement(self: &Rc<Self>) -> Placement {
        self.send("GET", "", &Value::Null).unwrap()
    }

    fn init(self: &Rc<Self>, query: &str, ids: &str, replicas: u32) -> Result<Placement, String> {
        let body =
            json!({ "numShards": 64, "replicationFactor": replicas, "instances": instances(ids) });
        self.send("POST", &format!("/init{query}"), &body)
    }

    fn add(self: &Rc<Self>, ids: &str, force: bool) -> Result<Placement, String> {
        self.send("POST", "", &json!({ "instances": instances(ids), "force": force }))
    }

    fn set(self: &Rc<Self>, change: impl FnOnce(&mut Placement)) -> Result<Placement, String> {
        let mut next = self.placement();
        change(&mut next);
        self.send(
            "POST",
            "/set",
            &json!({ "placement": next.to_json(), "confirm": true, "force": true }),
        )
    }

    /// Finishes the first `count` moves to `id`.
    fn finish(self: &Rc<Self>, id: &str, count: usize) -> Placement {
        let mut placement = self.placement();
        let shards: Vec<u32> =
            placement.instances[id].shards.iter().take(count).map(|one| one.id).collect();
        placement.freeze(id, &shards, 0);
        let frozen: Vec<_> = shards.iter().map(|shard| (*shard, placement.cutover_ns)).collect();
        placement.finish(id, &frozen, 0);
        self.store(&placement);
        placement
    }
}

#[track_caller]
fn assert_rejected(result: Result<Placement, String>, text: &str) {
    let error = result.map(drop).unwrap_err();
    assert!(error.starts_with("400 ") && error.contains(text), "{error}");
}

fn instance<'a>(placement: &'a mut Placement, id: &str) -> &'a mut Instance {
    placement.instances.get_mut(id).unwrap()
}

fn holders(placement: &Placement) -> Vec<(&str, u32)> {
    let all =
        placement.instances.values().flat_map(|one| one.shards.iter().map(move |its| (one, its)));
    all.filter(|(_, its)| its.is_held()).map(|(one, its)| (&*one.id, its.id)).collect()
}

#[test]
fn instances_must_respond_before_shards_move() {
    let cluster = Cluster::of_three();
    let before = cluster.placement();
    let down = || Err("connection refused".to_owned());
    for (id, found, text) in [
        ("d", down(), "instance d does not respond at d:9000: connection refused. The id"),
        ("c", down(), "every instance that stays must be up"),
    ] {
        cluster.odd.replace([(id, found)].into());
        assert_rejected(cluster.add("d", true), text);
        assert_eq!(cluster.placement(), before);
    }

    let nowhere = json!({ "instances": [{ "id": "d", "zone": "embedded" }] });
    assert_rejected(cluster.send("POST", "", &nowhere), "expected host:port");

    let replace = json!({ "leavingInstanceIDs": ["c"], "candidates": instances("d") });
    cluster.send("POST", "/replace", &replace).unwrap();
    cluster.finish("d", 64);
    cluster.odd.replace([("b", down())].into());
    cluster.add("e", false).expect("after the first move only new instances must respond");
}

#[test]
fn an_operation_that_loses_a_race_is_applied_again_with_its_guards() {
    let cluster = Cluster::of_three();
    let before = cluster.placement();
    let mut rival = cluster.add("d", false).unwrap();
    let shard = rival.instances["d"].shards[47].id;
    rival.freeze("d", &[shard], 0);
    cluster.store(&before);
    cluster.racing.replace(Some(rival.clone()));
    assert_rejected(cluster.add("e", false), "do not have all shards available: [a, b, c, d]");

    cluster.store(&before);
    cluster.racing.replace(Some(rival.clone()));
    let both = cluster.add("e", true).unwrap();
    assert!(both.instances.len() == 5 && both.cutover_ns > rival.cutover_ns);
}

/// An instance that never had a shard would be read as one that has all its samples.
#[test]
fn set_gives_no_instance_a_shard_whose_data_it_lacks() {
    let cluster = Rc::new(Cluster::default());
    cluster.init("", "abc", 3).unwrap();

    let renamed = cluster.set(|next| {
        let taken = next.instances.remove("c").unwrap();
        next.instances.insert("d".to_owned(), Instance { id: "d".to_owned(), ..taken });
    });
    assert_rejected(renamed, "instance d does not have the data");

    let marked = cluster.set(|next| instance(next, "b").shards[7].state = ShardState::Available);
    assert_rejected(marked, "the data of shard 7");
    assert_rejected(cluster.set(|next| next.instances.retain(|id, _| id == "a")), "has 1 owners");
    cluster.set(|next| instance(next, "b").endpoint = "b.example:9000".to_owned()).unwrap();
    let found = cluster.placement();
    assert_eq!((&*found.instances["b"].endpoint, found.cutover_ns), ("b.example:9000", 0));
}

#[test]
fn set_starts_and_cancels_moves_and_keeps_their_rules() {
    let cluster = Cluster::of_three();
    let before = cluster.placement();
    let wanted = Placement { cutover_ns: 0, ..cluster.add("d", false).unwrap() };
    cluster.store(&before);

    let mut moving = cluster.set(|next| *next = wanted.clone()).unwrap();
    assert!(moving.instances == wanted.instances && moving.cutover_ns > 0);
    let first = moving.instances["d"].shards[0].clone();
    moving.freeze("d", &[first.id], 0);
    cluster.store(&moving);

    let rejects = |text: &str, change: &dyn Fn(&mut Placement)| {
        assert_rejected(cluster.set(change), text);
    };
    rejects("cannot be lowered", &|next| next.cutover_ns -= 1);
    rejects("only the nodes freeze", &|next| instance(next, "d").shards[0].cutover_ns = 0);
    rejects("only the nodes freeze", &|next| instance(next, "d").shards[1].cutover_ns = 1);
    rejects("does not have the data", &|next| {
        instance(next, "d").shards[0].state = ShardState::Available
    });
    rejects("does not have the data", &|next| instance(next, "d").shards[1].source.clear());
    rejects("which does not have it", &|next| {
        instance(next, "d").shards[1].source = "x".to_owned()
    });
    rejects("must keep it", &|next| drop(next.instances.remove("c")));
    rejects("different groups", &|next| instance(next, "d").isolation_group = "a".to_owned());
    rejects("their number cannot be changed", &|next| next.shards = 65);
    assert_eq!(cluster.set(|_| {}).unwrap(), moving);

    let canceled = cluster.set(|next| next.instances = before.instances.clone()).unwrap();
    let served_again = &canceled.instances[&first.source].shards[first.id as usize];
    assert!(
        served_again.cutover_ns == canceled.cutover_ns && canceled.cutover_ns > moving.cutover_ns
    );
}

#[test]
fn a_deleted_placement_comes_back_with_the_shards_that_have_moved() {
    let cluster = Cluster::of_three();
    cluster.add("d", false).unwrap();
    let half = cluster.finish("d", 20);
    assert_rejected(cluster.send("DELETE", "", &Value::Null), "28 shards are moving");

    cluster.send("DELETE", "?force=true", &Value::Null).unwrap();
    for (ids, replicas) in [("abc", 3), ("abcde", 3), ("abcd", 2)] {
        assert_rejected(cluster.init("", ids, replicas), "[a, b, c, d], which still hold the data");
    }

    let again = cluster.init("", "abcd", 3).unwrap();
    assert_eq!(holders(&again), holders(&half));
    assert!(again.unavailable().is_empty() && again.cutover_ns > half.cutover_ns);
    cluster.send("DELETE", "", &Value::Null).unwrap();
    assert!(cluster.init("?force=true", "xy", 1).unwrap().cutover_ns > again.cutover_ns);
}

#[test]
fn a_placement_that_was_deleted_during_a_raise_goes_on_copying() {
    let cluster = Cluster::of_three();
    let raise = json!({ "replicationFactor": 4, "instances": instances("d") });
    cluster.send("POST", "/replication", &raise).unwrap();
    let half = cluster.finish("d", 20);
    cluster.send("DELETE", "?force=true", &Value::Null).unwrap();
    let again = cluster.init("", "abcd", 4).unwrap();
    assert_eq!((holders(&again), again.moving_count()), (holders(&half), 44));
}

/// Release 07baa8a dealt shards in the order of their numbers, and 256 for four hosts.
#[test]
fn a_deleted_placement_of_an_earlier_release_comes_back() {
    let cluster = Rc::new(Cluster::default());
    let host = |id| json!({ "id": id, "isolationGroup": id, "address": id, "port": 9000 });
    let body = json!({ "type": "cluster", "namespaceName": "default", "replicationFactor": 1,
        "hosts": [host("a"), host("b"), host("c"), host("d")] });
    let create =
        json!({ "method": "POST", "path": "/api/v1/database/create", "body": body.to_string() });
    let shards = |first: u32| (first..256).step_by(4).collect::<Vec<_>>();
    // Instance d never came up.
    let record = json!({ "numShards": 256, "replicaFactor": 1,
        "instances": { "a": shards(0), "b": shards(1), "c": shards(2) } });
    let key = super::Owners::key(&Scope::default());
    ready(cluster.kv.set(&key, record.to_string().into_bytes())).unwrap();
    cluster.request(&create).unwrap();
    let again = cluster.placement();
    let owner = |(id, shard): &(&str, u32)| *id == ["a", "b", "c", "d"][*shard as usize % 4];
    assert_eq!((holders(&again).into_iter().filter(owner).count(), again.cutover_ns), (256, 0));

    let other = Rc::new(Cluster::default());
    other.request(&create).unwrap();
    assert_eq!(other.placement().shards, 256, "M3's default");
}
