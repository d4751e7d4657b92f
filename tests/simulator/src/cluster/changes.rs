//! The operator changes namespaces and rules while a node lacks etcd, has etcd restored from a
//! snapshot that lacks the change, and repairs it with `m3ring kv restore`.
//!
//! Each change makes samples visible that were dropped or hidden before, perhaps while their shards
//! moved. [`super::markers`] checks that none of them is missing from a response without a warning.

use super::admin::{self, NAMESPACES};
use super::etcd::{self, Store};
use super::machine::{Machine, name_of};
use super::markers::{METRIC, Markers, Target};
use super::network::Cuts;
use super::plan::Moves;
use super::readers::list;
use super::steps::Step;
use super::{Event, Simulation, moves, until};
use m3_cluster::kv::etcd::Options;
use m3_cluster::kv::restore::{RestoreSource, restore};
use m3_io::oneshot;
use m3_io::sim::Crash;
use serde_json::{Value, json};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

const SECOND: &str = "second";
const RULES: &str = "/r2/v1/namespaces/default";
/// How long samples stay hidden for a move to finish.
const MOVE_WITHIN: Duration = Duration::from_secs(5);

/// Creates the second namespace and an empty set of rules, before the faults begin.
pub(super) async fn prepare(sim: &Simulation) {
    if sim.plan.has_changes {
        if !sim.plan.has_windows {
            let rules = json!({ "id": "default" });
            let create = async || sim.any_node().post("/r2/v1/namespaces", &rules).await;
            until("there are no rules", create).await;
        }
        change_everywhere(sim, add_second).await;
    }
}

/// Makes a change, and waits until all nodes have it.
pub(super) async fn change_everywhere(
    sim: &Simulation,
    attempt: impl AsyncFn(&Machine) -> Result<(), String>,
) {
    change(sim, None, attempt).await;
    until("a change is not known everywhere", async || admin::all_ready(sim).await).await;
}

/// Makes one change, and finishes it even if the other faults end first.
pub(super) async fn make(sim: Rc<Simulation>) {
    if !sim.plan.has_changes {
        return;
    }

    let sim = &*sim;
    let _turn = sim.operator.acquire(1).await;
    let targets = [Target::Dropped, Target::Second, Target::Lengthened];
    // Rules in the configuration cannot be changed.
    let target = *sim.one_of(&targets[usize::from(sim.plan.has_windows)..]);
    let mut markers = Markers::new(target);
    let unaware = sim.any_node();
    sim.log_fault(Event::SettingChange, (target, unaware));

    match target {
        Target::Dropped => drop(change(sim, None, add_rule).await),
        Target::Second => delete_behind(sim, &mut markers, unaware).await,
        _ if sim.chance(700) => expire(sim, &mut markers).await,
        _ => {}
    }

    if sim.plan.moves == Moves::Random && target != Target::Dropped {
        finish_a_move(sim).await;
    }
    sim.pause(0, 3000).await;

    let snapshot = sim.chance(500).then(|| sim.etcd.snapshot());
    let cuts = Cuts::from_etcd(sim, unaware.id);
    let (node, disk) = match target {
        Target::Dropped => change(sim, Some(unaware), remove_rule).await,
        Target::Second => change(sim, Some(unaware), add_second).await,
        _ => change(sim, Some(unaware), lengthen).await,
    };

    // With another disk the node may not know of the change any more.
    let writer = || (node.disks_lost.get() == disk).then_some(&*node);
    observe(sim, &mut markers, writer).await;
    cuts.heal(&sim.world);

    // A change that only one node has seen is lost with that node's disk. And a node with an empty
    // disk trusts the placement in etcd, so that must not lose the steps of a move.
    if let Some(snapshot) = snapshot
        && sim.plan.moves == Moves::None
        && sim.plan.tier.is_none()
        && admin::all_ready(sim).await.is_ok()
    {
        roll_back(sim, snapshot).await;
        observe(sim, &mut markers, writer).await;
        until("etcd is not repaired", async || repair(sim).await).await;
    }

    observe(sim, &mut markers, writer).await;
    sim.markers.borrow_mut().push(markers);
}

/// Writes old markers to the second namespace, and hides them by a shorter retention.
pub(super) async fn expire(sim: &Simulation, markers: &mut Markers) {
    let (node, disk) = change(sim, None, lengthen).await;
    for _ in 0..12 {
        if node.disks_lost.get() == disk {
            markers.write(sim, &node).await;
        }
    }
    change(sim, None, async |node| set_retention(node, "10h").await).await;
}

/// Gives a move some time to finish, and begins one if there is none.
async fn finish_a_move(sim: &Simulation) {
    let before = sim.etcd.count(Step::Finish);
    if !sim.is_moving() && sim.destroyed().is_none() {
        moves::operate(sim).await;
    }
    let has_moved = sim.etcd.wait(MOVE_WITHIN, |etcd| etcd.count(Step::Finish) > before).await;
    sim.count(Event::MoveWhileHidden, u64::from(has_moved));
}

async fn observe<'a>(
    sim: &Simulation,
    markers: &mut Markers,
    writer: impl Fn() -> Option<&'a Machine>,
) {
    for _ in 0..12 {
        if let Some(node) = writer() {
            markers.write(sim, node).await;
        }
        markers.check(sim).await;
        sim.pause(1, 400).await;
    }
}

/// Repeats a change until a node other than `unaware` has acknowledged it. Returns that node, and
/// the number of its disk.
async fn change(
    sim: &Simulation,
    unaware: Option<&Rc<Machine>>,
    attempt: impl AsyncFn(&Machine) -> Result<(), String>,
) -> (Rc<Machine>, u32) {
    until("a change is not made", async || {
        let mut nodes = sim.shuffled();
        nodes.retain(|node| unaware.is_none_or(|unaware| unaware.id != node.id));
        let node = &nodes[0];
        let disk = nodes[0].disks_lost.get();
        attempt(node).await?;
        // An earlier attempt may have made it. The response to this change waits until the node
        // has adopted all.
        admin::store_again(node).await?;
        Ok((Rc::clone(node), disk))
    })
    .await
}

/// A node misses writes to the second namespace, which is deleted before it catches up.
async fn delete_behind(sim: &Simulation, markers: &mut Markers, behind: &Rc<Machine>) {
    let cuts = Cuts::from_nodes(sim, behind.id);
    sim.pause(3500, 4000).await;
    for node in sim.machines.iter().filter(|node| node.id != behind.id) {
        markers.write(sim, node).await;
    }
    change(sim, None, delete_second).await;
    cuts.heal(&sim.world);
    sim.pause(3000, 4000).await;
}

async fn second(node: &Machine) -> Result<Value, String> {
    Ok(node.get(NAMESPACES).await?["registry"]["namespaces"][SECOND].clone())
}

pub(super) async fn delete_second(node: &Machine) -> Result<(), String> {
    match second(node).await? {
        Value::Null => Ok(()),
        _ => node.delete(&format!("{NAMESPACES}/{SECOND}")).await,
    }
}

pub(super) async fn add_second(node: &Machine) -> Result<(), String> {
    let attributes = json!({ "resolutionDuration": "1h", "downsampleOptions": { "all": false } });
    let options = json!({
        "coldWritesEnabled": true,
        "retentionOptions": { "retentionPeriodDuration": "10h", "blockSizeDuration": "2h",
            "bufferPastDuration": "10m", "bufferFutureDuration": "2m" },
        "aggregationOptions": { "aggregations": [{ "aggregated": true, "attributes": attributes }] },
    });

    if second(node).await?.is_null() {
        node.post(NAMESPACES, &json!({ "name": SECOND, "options": options })).await?;
    }
    Ok(())
}

pub(super) async fn lengthen(node: &Machine) -> Result<(), String> {
    set_retention(node, "48h").await
}

async fn set_retention(node: &Machine, period: &str) -> Result<(), String> {
    let options = json!({ "retentionOptions": { "retentionPeriodDuration": period } });
    let body = json!({ "name": SECOND, "options": options }).to_string();
    node.send("PUT", NAMESPACES, &[], body.as_bytes()).await.map(drop)
}

async fn rule_id(node: &Machine) -> Result<Option<String>, String> {
    let rules = node.get(RULES).await?;
    let rule = list(&rules["mappingRules"]).find(|rule| rule["tombstoned"] != true);
    Ok(rule.and_then(|rule| rule["id"].as_str()).map(str::to_owned))
}

async fn add_rule(node: &Machine) -> Result<(), String> {
    let rule = json!({ "name": "drop", "filter": format!("__name__:{METRIC}"), "dropPolicy": 1 });
    if rule_id(node).await?.is_none() {
        node.post(&format!("{RULES}/mapping-rules"), &rule).await?;
    }
    Ok(())
}

async fn remove_rule(node: &Machine) -> Result<(), String> {
    match rule_id(node).await? {
        Some(id) => node.delete(&format!("{RULES}/mapping-rules/{id}")).await,
        None => Ok(()),
    }
}

/// Restores all members of etcd from a snapshot. Other users may raise its revision afterwards.
pub(super) async fn roll_back(sim: &Simulation, snapshot: Store) {
    let _turn = sim.etcd.restarting.acquire(1).await;
    sim.log_fault(Event::EtcdRollback, ());
    sim.plan.etcd_hosts().for_each(|member| sim.world.host(member).crash(Crash::Process));
    sim.pause(100, 1000).await;
    sim.etcd.restore(snapshot);
    (0..sim.below(2) * 100).for_each(|_| sim.etcd.compact());
    sim.plan.etcd_hosts().for_each(|member| sim.etcd.start_member(&sim.world, member));
}

/// Does what the status advises. Succeeds when all nodes follow etcd.
pub(super) async fn repair(sim: &Simulation) -> Result<(), String> {
    for node in sim.shuffled() {
        let status = node.get("/api/v1/status/cluster").await?;
        let own = list(&status["data"]["nodes"]).find(|one| one["id"] == name_of(node.id));
        let report = own.map_or(&Value::Null, |own| &own["report"]);
        // A restore that failed half-way leaves an etcd that no node follows.
        if !report["etcdStaleSeconds"].is_null() {
            let restored = restore_from(sim, &node).await;
            sim.count(Event::EtcdRestored, u64::from(restored.is_ok()));
            return Err(format!("{node:?} does not follow etcd; restoring it: {restored:?}"));
        }
    }
    admin::store_again(sim.any_node()).await.map(drop)
}

/// Runs `m3ring kv restore` on the machine of `node`.
async fn restore_from(sim: &Simulation, node: &Machine) -> Result<usize, String> {
    let endpoints = sim.plan.etcd_hosts().map(|host| format!("{}:{}", host.ip(), etcd::PORT));
    let options = Options::new(&endpoints.collect::<Vec<_>>()).expect("they are addresses");
    let (reply, done) = oneshot();
    sim.world.spawn_on(node.id, async move {
        let restored = async {
            restore(RestoreSource::read(Path::new("/data/kv/cache.kv")).await?, options).await
        };
        reply.send(restored.await.map_err(|error| error.to_string()));
    });
    done.await.map_err(|_| "the command has ended".to_owned())?
}
