//! The clients of a cluster, of a standalone node or of its clone, with their own ledger.

use crate::cluster::admin::{self, NAMESPACES};
use crate::cluster::ledger::{AckCount, Ledger, SampleRange};
use crate::cluster::machine::{Machine, NAMESPACE};
use crate::cluster::readers::Level;
use crate::cluster::retention::model::{Found, HOUR_MS, time_of};
use crate::cluster::retention::{add_namespace, read};
use crate::cluster::{EPOCH_MS, Event, Simulation, now_ms, seconds, until, writers};
use crate::ledger::SampleKey;
use m3_formats::remote_write::WriteRequestWriter;
use serde_json::json;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

const SERIES: u32 = 8;
const RECENT_SERIES: u32 = 32;
/// The retentions in hours. Their periods have two blocks, and one.
const LONG_HOURS: i64 = 48;
const SHORT_HOURS: i64 = 20;
/// The ages of samples in hours. Some share a block or a period, and the short retention hides two.
const AGES: [i64; 6] = [5, 6, 7, 11, 30, 31];

/// What the database must have, and so what a copy of its disk has.
#[derive(Clone)]
pub(super) struct Contents {
    ledger: RefCell<Ledger>,
    ages: Vec<i64>,
    is_shortened: bool,
    /// The samples that the short retention has hidden, if the nodes free what it hides.
    may_be_freed: BTreeSet<SampleKey>,
}

impl Contents {
    /// Nothing yet, and later samples of `count` ages.
    pub(super) fn new(sim: &Simulation, count: usize) -> Self {
        let mut ages = AGES.to_vec();
        ages.sort_by_cached_key(|_| sim.below(100));
        ages.truncate(count);

        let ledger = RefCell::new(Ledger::new(0));
        Self { ledger, ages, is_shortened: false, may_be_freed: BTreeSet::new() }
    }

    pub(super) fn hides(&self, ms: i64) -> bool {
        self.is_shortened && ms < EPOCH_MS - SHORT_HOURS * HOUR_MS
    }

    /// The samples that every read must find.
    pub(super) fn stored(&self) -> Vec<SampleKey> {
        let ledger = self.ledger.borrow();
        let is_stored = |key: &SampleKey| {
            let is_kept = !self.hides(key.1) && !self.may_be_freed.contains(key);
            is_kept && ledger.allowed(*key, ledger.now()).iter().all(Option::is_some)
        };
        ledger.keys().filter(is_stored).collect()
    }

    pub(super) fn validate(&self, found: &Found) -> Result<(), String> {
        let ledger = self.ledger.borrow();
        for key in ledger.keys().chain(found.keys().copied()) {
            let mut allowed = ledger.allowed(key, ledger.now());
            if self.hides(key.1) {
                allowed = vec![None];
            } else if self.may_be_freed.contains(&key) && allowed != [None] {
                // A replica may have a value whose correction the others have freed.
                allowed = ledger.allowed(key, AckCount::BEGINNING);
            }

            let value = found.get(&key).copied();
            if !allowed.contains(&value) {
                return Err(format!("sample {key:?} is {value:?} instead of {allowed:?}"));
            }
        }
        Ok(())
    }
}

pub(super) struct Database<'a> {
    sim: &'a Simulation,
    /// `None` in a cluster.
    standalone: Option<Rc<Machine>>,
    pub contents: Contents,
}

impl<'a> Database<'a> {
    pub(super) const fn new(
        sim: &'a Simulation,
        standalone: Option<Rc<Machine>>,
        contents: Contents,
    ) -> Self {
        Self { sim, standalone, contents }
    }

    pub(super) fn members(&self) -> Vec<Rc<Machine>> {
        self.standalone.clone().map_or_else(|| self.sim.members(), |node| vec![node])
    }

    pub(super) fn any_member(&self) -> Rc<Machine> {
        let mut running = self.members();
        running.retain(|node| node.is_running());
        Rc::clone(self.sim.one_of(&running))
    }

    pub(super) async fn create(&self) {
        match &self.standalone {
            Some(node) => {
                add_namespace(node, NAMESPACE, LONG_HOURS, json!({ "aggregated": false })).await;
            }
            None => admin::create(self.sim).await,
        }
        self.write_recent().await;
    }

    /// A node's retention counts from its newest sample, so each shard gets a recent one.
    pub(super) async fn write_recent(&self) {
        let mut body = WriteRequestWriter::default();
        for series in 0..if self.standalone.is_some() { 1 } else { RECENT_SERIES } {
            body.push(&[("__name__", "recent"), ("n", &series.to_string())], &[(now_ms(), 1.0)]);
        }

        let body = body.body();
        until("a recent sample is not accepted", async || {
            let node = self.any_member();
            node.success(node.client().write(&[], &body).await)
        })
        .await;
    }

    pub(super) async fn write(&mut self, per_mille: u32) {
        self.write_through(&self.members(), per_mille).await;
    }

    /// Writes or corrects some samples, and at least one unless all are hidden.
    pub(super) async fn write_through(&mut self, nodes: &[Rc<Machine>], per_mille: u32) {
        let sim = self.sim;
        let times = self.contents.ages.iter().map(|age| time_of(*age));
        let times = Vec::from_iter(times.filter(|ms| !self.contents.hides(*ms)));
        if times.is_empty() {
            return;
        }

        let keys = (0..SERIES).flat_map(|series| times.iter().map(move |ms| (series, *ms)));
        let sure = (sim.below(SERIES.into()) as u32, *sim.one_of(&times));
        let keys = keys.filter(|key| *key == sure || sim.chance(per_mille));
        let samples: Found = keys.map(|key| (key, 1 + sim.below(100_000))).collect();
        let mut body = WriteRequestWriter::default();
        for ((series, ms), value) in &samples {
            body.push(&[("__name__", "kept"), ("n", &series.to_string())], &[(*ms, *value as f64)]);
        }

        let body = body.body();
        let ledger = &self.contents.ledger;
        until("samples are not accepted", async || {
            let node = sim.one_of(nodes);
            writers::send_body(sim, ledger, node, &mut node.client(), &samples, &body).await
        })
        .await;
        self.contents.may_be_freed.retain(|key| !samples.contains_key(key));
    }

    /// Deletes some samples of one series, or of all.
    pub(super) async fn delete_through(&self, nodes: &[Rc<Machine>]) {
        let sim = self.sim;
        let one = sim.below(SERIES.into()) as u32;
        let (series, selector) = match sim.chance(200) {
            true => (0..=SERIES - 1, "kept".to_owned()),
            false => (one..=one, format!("kept{{n=\"{one}\"}}")),
        };
        let start_ms = time_of(*sim.one_of(&self.contents.ages));
        let end_ms = (start_ms + *sim.one_of(&[0, 2, 30]) * HOUR_MS).min(EPOCH_MS - HOUR_MS);
        let [start, end] = [start_ms, end_ms].map(seconds);
        let query = format!("match[]={selector}&start={start}&end={end}");

        let ledger = &self.contents.ledger;
        until("a deletion fails", async || {
            let range = SampleRange { series: series.clone(), times_ms: start_ms..=end_ms };
            let node = sim.one_of(nodes);
            let is_done = writers::send_deletion(sim, ledger, node, &query, range).await;
            is_done.then_some(()).ok_or_else(String::new)
        })
        .await;
    }

    /// Shortens the retention, or takes that back.
    pub(super) async fn change_retention(&mut self) {
        let sim = self.sim;
        let contents = &mut self.contents;
        contents.is_shortened = !contents.is_shortened;
        if sim.plan.free_after.is_some() {
            let hidden = Vec::from_iter(contents.ledger.borrow().keys());
            let hidden = Vec::from_iter(hidden.into_iter().filter(|key| contents.hides(key.1)));
            contents.may_be_freed.extend(hidden);
        }

        let hours = if contents.is_shortened { SHORT_HOURS } else { LONG_HOURS };
        sim.log_fault(Event::RetentionChange, hours);
        let retention = json!({ "retentionPeriodDuration": format!("{hours}h") });
        let body = json!({ "name": NAMESPACE, "options": { "retentionOptions": retention } });
        let body = body.to_string();
        until("the retention is not changed", async || {
            self.any_member().send("PUT", NAMESPACES, &[], body.as_bytes()).await
        })
        .await;
        // It reaches all nodes and their cores.
        sim.pause(200, 250).await;
    }

    /// Whether each replica alone has the right samples.
    pub(super) async fn check_each_replica(&self) -> Result<(), String> {
        for node in self.members() {
            let found = read(&node, &[Level::One.header()]).await?;
            self.contents.validate(&found).map_err(|why| format!("at {node:?}, {why}"))?;
        }
        Ok(())
    }

    /// Reads all samples through `node`. That may fail, but must not be wrong.
    pub(super) async fn check(&self, node: &Machine) -> Result<(), String> {
        let found = read(node, &[Level::Majority.header()]).await;
        let found = found.inspect_err(|_| self.sim.count(Event::ReadRejected, 1))?;
        if let Err(why) = self.contents.validate(&found) {
            panic!("a read at {node:?} is wrong: {why}");
        }

        self.sim.count(Event::ReadValidated, 1);
        self.sim.count(Event::SampleCompared, found.len() as u64);
        Ok(())
    }
}
