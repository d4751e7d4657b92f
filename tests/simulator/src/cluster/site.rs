//! A second data center: a standalone node that the cluster forwards to and queries as a remote.
//!
//! It has series of its own, and the forwarded copies of the cluster's series. The cluster's usual
//! readers reach it too, and so notice if a copy counts twice.
//!
//! Always holds: a query counts all acknowledged samples of the site's own series, or it says that
//! the site is missing and has none of them. In the end the site has every sample that the cluster
//! has acknowledged. [`super::roaming`] has a writer that changes between the sites.

use super::ledger::{Ledger, SampleRange};
use super::machine::{API_PORT, Machine};
use super::network::Cuts;
use super::plan::{Moves, Scenario};
use super::readers::{self, END_MS, Level, list};
use super::roaming::{self, Roaming};
use super::{Event, Simulation, now_ms, seconds, until, writers};
use crate::clients::push_sample;
use m3_formats::remote_write::WriteRequestWriter;
use m3_io::sim::HostId;
use m3_io::sim::links::NetworkFaults;
use m3_io::{JoinHandle, spawn_join, time};
use serde_json::{Value, json};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// The hosts that a site adds to a run.
pub(super) const HOSTS: u8 = 2;
const SERIES: u32 = 12;
const MISSING: &str = "remote_store_other_fetch_data_error";

pub(super) struct Site {
    pub node: Rc<Machine>,
    /// The ledger of the site's own series.
    ledger: RefCell<Ledger>,
    roaming: Roaming,
}

impl Site {
    /// The site on `host`, and the reference of the roaming writer on the next one.
    pub(super) fn new(host: HostId, mut machine: impl FnMut(HostId) -> Rc<Machine>) -> Self {
        Self {
            node: machine(host),
            ledger: RefCell::new(Ledger::new(0)),
            roaming: Roaming::new(machine(HostId(host.0 + 1))),
        }
    }
}

/// `coordinator.writeForwarding`
pub(super) fn forwarding(site: HostId) -> Value {
    let url = format!("http://{}:{API_PORT}/api/v1/write", site.ip());
    let selector = format!("{{__name__=~\"simulated|{}\"}}", roaming::OWNED);
    let target = json!({ "name": "other", "url": url, "selector": selector });
    json!({ "promRemoteWrite": { "targets": [target], "interval": "2s", "timeout": "3s" } })
}

/// `coordinator.rpc` of a node. Half of the nodes push queries down, and the others read series.
pub(super) fn remotes(site: HostId, node: HostId) -> Value {
    let url = format!("http://{}:{API_PORT}", site.ip());
    let mut remote =
        json!({ "name": "other", "url": url, "errorBehavior": "warn", "timeout": "1s" });
    if has_owns(node) {
        remote["owns"] = json!({ "dc": ["other"] });
    }
    json!({ "remotes": [remote] })
}

pub(super) const fn has_owns(node: HostId) -> bool {
    node.0 % 2 == 1
}

/// Starts the site, if the run has one, and the tasks that use and disturb it until the faults end.
pub(super) fn start(sim: &Rc<Simulation>) -> Vec<JoinHandle<()>> {
    let Some(site) = &sim.site else { return Vec::new() };
    site.node.start(1 + sim.below(2) as usize);
    if matches!(sim.plan.moves, Moves::Scripted(Scenario::Progress(_))) {
        return Vec::new();
    }

    let mut tasks = vec![repeat(sim, disturb)];
    if sim.plan.has_remote() {
        site.roaming.start();
        tasks.extend([repeat(sim, write), repeat(sim, read), repeat(sim, roam)]);
    }
    tasks
}

fn repeat(sim: &Rc<Simulation>, act: impl AsyncFn(&Simulation, &Site) + 'static) -> JoinHandle<()> {
    let sim = Rc::clone(sim);
    spawn_join(async move {
        while let Some(site) = sim.site.as_ref().filter(|_| !sim.is_calm.get()) {
            act(&sim, site).await;
        }
    })
}

async fn read(sim: &Simulation, site: &Site) {
    sim.pause(1, 300).await;
    let node = sim.any_node();

    if count(sim, site, node).await == Ok(true) && sim.plan.has_bad_network && sim.chance(100) {
        // Chance alone seldom cuts a response in the middle.
        let trouble = NetworkFaults { reset: 100, ..NetworkFaults::default() };
        sim.log_fault(Event::Resets, trouble);
        sim.world.set_trouble(trouble);

        let counts = async {
            for _ in 0..20 {
                let _ = count(sim, site, node).await;
            }
        };
        let _ = time::timeout(Duration::from_millis(300), Box::pin(counts)).await;
        sim.world.set_trouble(NetworkFaults::default());
    }
}

async fn write(sim: &Simulation, site: &Site) {
    sim.pause(50, 600).await;
    let ms = now_ms();
    let mut body = WriteRequestWriter::default();
    let sample = |number: u32| {
        let text = number.to_string();
        let value = 1 + sim.below(1000);
        let labels = [("__name__", "remote"), ("dc", "other"), ("number", &text)];
        push_sample(&mut body, &labels, ms, value as f64);
        ((number, ms), value)
    };
    let samples: BTreeMap<_, _> = (0..SERIES).map(sample).collect();
    let client = &mut site.node.client();
    let body = body.body();
    let _ = writers::send_body(sim, &site.ledger, &site.node, client, &samples, &body).await;
}

async fn roam(sim: &Simulation, site: &Site) {
    site.roaming.write_some(sim, &site.node).await;
}

/// Counts the samples of the site's own series through a node. Returns whether the site took part.
async fn count(sim: &Simulation, site: &Site, node: &Machine) -> Result<bool, String> {
    let begun = site.ledger.borrow().now();
    let path =
        format!("/api/v1/query?query=sum(count_over_time(remote[1h]))&time={}", seconds(END_MS));
    let response = node.get(&path).await?;
    let is_complete = !list(&response["warnings"]).any(|warning| warning == MISSING);
    let value = response["data"]["result"][0]["value"][1].as_str();
    let count = value.and_then(|text| text.parse().ok()).unwrap_or(0);
    let all = SampleRange::all_of(0..=SERIES);
    let allowed = if is_complete { site.ledger.borrow().count(begun, &all) } else { 0..=0 };
    assert!(
        allowed.contains(&count),
        "a query at {node:?} counts {count} samples of the other site, not {allowed:?}: {response}"
    );

    sim.count(if is_complete { Event::CompleteResult } else { Event::PartialResult }, 1);
    Ok(is_complete)
}

/// Ends the site or cuts it off from some nodes, for a while.
async fn disturb(sim: &Simulation, site: &Site) {
    sim.pause(500, 5000).await;
    let own = [site.node.id];
    let nodes = Vec::from_iter(sim.plan.node_hosts().filter(|_| sim.chance(700)));

    let cuts = match sim.below(3) {
        0 => Cuts::between(&sim.world, &own, &nodes),
        // Requests take effect, and their responses are lost.
        1 => Cuts::one_way(&sim.world, &own, &nodes),
        _ => {
            sim.end_somehow(&site.node).await;
            Cuts::default()
        }
    };

    sim.log_fault(Event::SiteOutage, &cuts);
    sim.pause(200, 5000).await;
    cuts.heal(&sim.world);
    if !site.node.is_running() {
        site.node.start(1 + sim.below(2) as usize);
    }
}

/// Succeeds if the site has all that the cluster has acknowledged, and returns how much it has.
pub(super) async fn check_forwarded(sim: &Simulation) -> Result<usize, String> {
    let site = sim.site.as_ref().expect("the run has a site");
    let found = readers::read_samples(&site.node, Level::One, None).await?;
    let ledger = sim.ledger.borrow();
    ledger.validate(ledger.now(), &SampleRange::all_of(0..=u32::MAX), &found)?;
    Ok(found.len())
}

/// Fails the run unless all samples arrive and every node reaches the site. Then stops the site,
/// which may have samples of failed writes that the cluster has lost since.
pub(super) async fn check_final(sim: &Simulation, end_moves: impl Fn() -> Result<(), String>) {
    let Some(site) = &sim.site else { return };
    let arrived = until("the samples have not been forwarded", async || {
        end_moves()?;
        check_forwarded(sim).await
    });
    sim.count(Event::SampleForwarded, arrived.await as u64);

    for node in sim.members().iter().filter(|_| sim.plan.has_remote()) {
        until("a node does not reach the other site", async || {
            count(sim, site, node)
                .await?
                .then_some(())
                .ok_or(format!("{node:?} reports it missing"))
        })
        .await;
    }

    if sim.plan.has_remote() {
        site.roaming.check_final(sim).await;
    }
    sim.end(&site.node, None).await;
}
