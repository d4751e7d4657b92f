//! Random schedules against retention rules: the rules change among writes, deletions, backfills,
//! crashes, moves, restores and wrong clocks, and the grace period passes now and then.
//!
//! After each step, reads are validated by the ledger and the [`model`]. In the end the hidden
//! samples must leave the disks, and repair must not bring them back.

pub(super) mod model;

use super::admin::{self, NAMESPACES};
use super::counts::metric;
use super::ledger::{Ledger, SampleRange};
use super::losses::Backup;
use super::machine::{Machine, NAMESPACE};
use super::moves::Operation;
use super::plan::FREE_AFTER_S;
use super::readers::{Level, list};
use super::{
    EPOCH_MS, Event, Simulation, network, now_ms, seconds, settle, until, within, writers,
};
use m3_formats::remote_write::WriteRequestWriter;
use m3_io::sim::DiskSnapshot;
use m3_io::time;
use model::{AGES, Found, HOUR_MS, Model, Rule, SERIES, WINDOWS_HOURS, time_of};
use serde_json::{Value, json};
use std::rc::Rc;
use std::time::Duration;

const STEPS: usize = 16;
const DRY_RUN: &str = "/api/v1/retention/dry-run";
const BACKFILL: &str = "/api/v1/downsample/backfill";
const RAW: (&str, &str) = ("M3-Metrics-Type", "unaggregated");
const FIRST_WINDOW_AFTER: Duration = Duration::from_secs(120);
/// By then every node has freed what was hidden before.
const FREED_WITHIN: Duration = Duration::from_secs(2 * FREE_AFTER_S + 15);
/// If only one replica has freed a series before its rule was lengthened, the others merge its
/// object with theirs after about 50 takeover times.
const OBJECTS_MERGED_WITHIN: Duration = Duration::from_secs(600);

/// A backup that a later step restores.
enum Saved {
    Replica(Rc<Machine>, Backup),
    Standalone(DiskSnapshot, Box<(Ledger, Model)>),
}

struct Run<'a> {
    sim: &'a Simulation,
    model: Model,
    saved: Option<Saved>,
    /// The documents of all rules that a node may have started with.
    configured: Vec<Value>,
}

pub(super) async fn play(sim: &Simulation) {
    let mut run = Run { sim, model: Model::default(), saved: None, configured: Vec::new() };
    run.create().await;
    run.write(1000).await;
    run.change(model::choose_rules(sim)).await;

    let mut previous = Vec::new();
    for _ in 0..STEPS {
        let rules = run.model.rules.clone();
        match sim.below(12) {
            0 | 1 => {
                previous = rules;
                run.change(model::choose_rules(sim)).await;
            }
            2 => run.change(std::mem::replace(&mut previous, rules)).await,
            3 => run.write(300).await,
            4 => run.delete().await,
            5 => run.backfill().await,
            6 => run.miss_writes().await,
            7 => run.replace_node().await,
            8 | 9 => run.back_up_or_restore().await,
            10 => run.misset_clock().await,
            _ => {
                run.flush().await;
                sim.pause(FREE_AFTER_S * 500, FREED_WITHIN.as_millis() as u64).await;
            }
        }
        run.check().await;
    }

    if sim.plan.has_bucket {
        run.change(model::freeing_periods(&run.model.rules)).await;
    }
    run.check_freeing().await;
}

pub(super) async fn add_namespace(node: &Machine, name: &str, hours: i64, aggregation: Value) {
    let retention = json!({ "retentionPeriodDuration": format!("{hours}h"),
        "blockSizeDuration": "2h", "bufferPastDuration": "10m", "bufferFutureDuration": "2m" });
    let options = json!({ "coldWritesEnabled": true, "retentionOptions": retention,
        "aggregationOptions": { "aggregations": [aggregation] } });
    let body = json!({ "name": name, "options": options });
    until("a namespace is not created", async || node.post(NAMESPACES, &body).await).await;
}

fn number_of(labels: &Value) -> u32 {
    labels["n"].as_str().and_then(|n| n.parse().ok()).expect("each series has its number")
}

pub(super) async fn read(node: &Machine, headers: &[(&str, &str)]) -> Result<Found, String> {
    Ok(samples_of(&node.send("GET", &query_path(), headers, b"").await?.json()))
}

/// The query for all samples of `kept`.
pub(super) fn query_path() -> String {
    format!("/api/v1/query?query=kept[80h]&time={}", seconds(EPOCH_MS + 1))
}

/// The samples in a response to [`query_path`].
pub(super) fn samples_of(response: &Value) -> Found {
    let mut found = Found::new();
    for series in list(&response["data"]["result"]) {
        for point in list(&series["values"]) {
            let ms = (point[0].as_f64().expect("a time") * 1e3).round() as i64;
            let value = point[1].as_str().and_then(|text| text.parse().ok()).expect("a value");
            found.insert((number_of(&series["metric"]), ms), value);
        }
    }
    found
}

impl Run<'_> {
    fn members(&self) -> Vec<Rc<Machine>> {
        if self.sim.plan.is_standalone() { self.sim.machines.clone() } else { self.sim.members() }
    }

    fn any_member(&self) -> Rc<Machine> {
        let mut running = self.members();
        running.retain(|node| node.is_running());
        Rc::clone(self.sim.one_of(&running))
    }

    async fn create(&mut self) {
        self.model.begin_change(&[]);
        let first = &self.sim.machines[0];
        if self.sim.plan.is_standalone() {
            add_namespace(first, NAMESPACE, 48, json!({ "aggregated": false })).await;
        } else {
            admin::create(self.sim).await;
        }

        let attributes =
            json!({ "resolutionDuration": "1h", "downsampleOptions": { "all": false } });
        let aggregation = json!({ "aggregated": true, "attributes": attributes });
        add_namespace(first, "hours", WINDOWS_HOURS, aggregation).await;
        self.flush().await;

        // No window is computed until the hour before the run has closed.
        if self.sim.chance(600) {
            time::sleep(FIRST_WINDOW_AFTER).await;
        }
    }

    /// Starts all nodes, and waits until they serve by `rules`.
    async fn start_with(&self, rules: &[Rule]) {
        let document = model::document(rules);
        for node in &self.sim.machines {
            let rules = serde_json::from_value(document.clone()).expect("the rules are valid");
            node.settings.borrow_mut().config.retention_rules = Some(rules);
        }
        self.sim.start_all();

        for node in self.members() {
            until("the rules are not in force", async || {
                if self.members().iter().all(|member| member.id != node.id) {
                    return Ok(());
                }
                node.ready().await?;
                let run = node.post(DRY_RUN, &document).await?;
                if run["data"]["inForce"] == true {
                    return Ok(());
                }
                // The bytes may have changed since the node checked the rules.
                if run["data"]["needsForce"] == true || self.sim.chance(100) {
                    node.send("POST", "/api/v1/retention/force", &[], b"").await?;
                }
                Err(run.to_string())
            })
            .await;
        }
    }

    /// The rules of a node that starts with changed ones hold for all.
    async fn change(&mut self, rules: Vec<Rule>) {
        self.sim.log_fault(Event::RetentionChange, &rules);
        // Those of a node that has left the placement do not.
        let mut staying = self.members();
        staying.retain(|node| self.sim.plan.is_standalone() || !self.sim.is_leaving(node));
        let node: &Rc<Machine> = self.sim.one_of(&staying);
        self.sim.end_somehow(node).await;

        let document = model::document(&rules);
        if !self.sim.plan.is_standalone() && self.configured.contains(&document) {
            self.run_without_rules(node).await;
        }
        self.configured.push(document);

        self.model.begin_change(&rules);
        self.start_with(&rules).await;
        self.model.end_change(rules);
    }

    /// Starts and ends a node without `retentionRules`, which changes no rule of its cluster. Any
    /// rules count as changed at its next start.
    async fn run_without_rules(&self, node: &Rc<Machine>) {
        node.settings.borrow_mut().config.retention_rules = None;
        self.sim.start_all();
        self.sim.pause(3000, 4000).await;
        self.sim.end_somehow(node).await;
    }

    /// Writes or corrects some of the samples, hidden ones too.
    async fn write(&mut self, per_mille: u32) {
        let sim = self.sim;
        let mut samples = Found::new();
        let mut body = WriteRequestWriter::default();
        for age in AGES.into_iter().filter(|age| *age < self.model.accepted_hours()) {
            for series in (0..SERIES).filter(|_| sim.chance(per_mille)) {
                let value = 1 + sim.below(100_000);
                let labels = [("__name__", "kept"), ("n", &series.to_string()), ("odd", "1")];
                body.push(&labels[..2 + series as usize % 2], &[(time_of(age), value as f64)]);
                samples.insert((series, time_of(age)), value);
            }
        }

        let body = body.body();
        until("samples are not accepted", async || {
            let node = self.any_member();
            writers::send_body(sim, &sim.ledger, &node, &mut node.client(), &samples, &body).await
        })
        .await;
        samples.into_keys().for_each(|key| self.model.note_written(key));
    }

    /// Writes recent samples, so that earlier ones move from memory to block files.
    async fn flush(&self) {
        for _ in 0..4 {
            let _ = self.write_recent(&self.any_member(), now_ms()).await;
            self.sim.pause(1000, 1200).await;
        }
    }

    async fn write_recent(&self, node: &Machine, ms: i64) -> Result<(), String> {
        let samples = Vec::from_iter((ms - 40..ms).map(|ms| (ms, (ms as f64).sqrt())));
        let mut body = WriteRequestWriter::default();
        for series in 0..16 {
            body.push(&[("__name__", "recent"), ("n", &series.to_string())], &samples);
        }
        node.success(node.client().write(&[], &body.body()).await).map(drop)
    }

    async fn delete(&self) {
        let sim = self.sim;
        let series = sim.below(SERIES.into()) as u32;
        let start_ms = time_of(*sim.one_of(&AGES));
        let end_ms = (start_ms + sim.below(30) as i64 * HOUR_MS + HOUR_MS / 2).min(EPOCH_MS);
        let [start, end] = [start_ms, end_ms].map(seconds);
        let query = format!("match[]=kept{{n=\"{series}\"}}&start={start}&end={end}");

        until("a deletion fails", async || {
            let range = SampleRange { series: series..=series, times_ms: start_ms..=end_ms };
            let is_done =
                writers::send_deletion(sim, &sim.ledger, &self.any_member(), &query, range).await;
            is_done.then_some(()).ok_or_else(String::new)
        })
        .await;
    }

    /// Begins a backfill, which later steps may interrupt.
    async fn backfill(&self) {
        if self.model.has_windows() {
            let node = self.any_member();
            self.sim.log_fault(Event::Backfill, &node);
            until("no backfill begins", async || node.send("POST", BACKFILL, &[], b"").await).await;
        }
    }

    /// Restarts a node. With replicas it misses writes and a deletion, or loses its disk.
    async fn miss_writes(&mut self) {
        let node = self.any_member();
        self.sim.end_somehow(&node).await;
        if self.sim.plan.replicas == 3 {
            self.write(200).await;
            self.delete().await;
            if self.sim.chance(300) {
                self.sim.lose_disk(&node);
            }
        }
        self.start_with(&self.model.rules).await;
    }

    async fn replace_node(&mut self) {
        let sim = self.sim;
        if sim.plan.is_standalone() {
            return self.write(300).await;
        }

        let joiner = sim.spares().pop().expect("one node is outside of the placement");
        let operation = Operation::Replace { leaver: self.any_member(), joiner };
        until("no move begins", async || operation.send(&self.any_member(), false).await).await;
        if sim.chance(300) {
            self.change(model::choose_rules(sim)).await;
        }

        let has_ended = async || (!sim.is_moving()).then_some(()).ok_or_else(String::new);
        until("a move does not end", has_ended).await;
        sim.count(Event::MoveWhileHidden, 1);
        self.start_with(&self.model.rules).await;
    }

    async fn back_up_or_restore(&mut self) {
        let sim = self.sim;
        let node = self.any_member();
        let rules = self.model.rules.clone();
        match self.saved.take() {
            None if sim.plan.is_standalone() => {
                let state = Box::new((sim.ledger.borrow().clone(), self.model.clone()));
                self.saved = Some(Saved::Standalone(node.host().snapshot_disk(), state));
            }
            None if sim.plan.replicas == 1 => {}
            None => self.saved = Some(Saved::Replica(Rc::clone(&node), Backup::take(sim, &node))),
            Some(Saved::Replica(node, backup)) => {
                sim.end_somehow(&node).await;
                backup.restore(sim, &node).await;
                self.start_with(&rules).await;
            }
            Some(Saved::Standalone(disk, state)) => {
                sim.end_somehow(&node).await;
                sim.log_fault(Event::RestoredBackup, &node);
                node.host().restore_disk(disk);
                (*sim.ledger.borrow_mut(), self.model) = *state;

                self.model.begin_change(&rules);
                self.start_with(&rules).await;
                self.model.end_change(rules);
            }
        }
    }

    /// Sets a clock wrong by days. That alone hides nothing, however long it lasts. Samples with
    /// that time hide all others, but for less than the grace period.
    async fn misset_clock(&self) {
        let sim = self.sim;
        let node = self.any_member();
        let offset = Duration::from_secs(3600 * (30 + sim.below(200)));
        let is_ahead = sim.chance(800);
        network::shift_clock(sim, Event::WrongClock, &node, is_ahead, offset);

        if sim.plan.is_standalone() {
            let _ = self.write_recent(&node, now_ms() + offset.as_millis() as i64).await;
            sim.pause(1000, FREE_AFTER_S * 700).await;
        } else {
            sim.pause(1000, FREED_WITHIN.as_millis() as u64).await;
        }
        node.host().set_clock(Duration::ZERO);
        // The other nodes learn of it by heartbeats.
        sim.pause(5000, 6000).await;
    }

    async fn check(&mut self) {
        let sim = self.sim;
        let level = Level::Majority.header();
        let ms = time_of(*sim.one_of(&AGES));
        let search = format!("/api/v1/series?match[]=kept&start={0}&end={0}", seconds(ms));

        for node in self.members() {
            let (raw, all, listed) = until("a node does not serve", async || {
                let raw = read(&node, &[level, RAW]).await?;
                let all = read(&node, &[level]).await?;
                Ok((raw, all, node.send("GET", &search, &[level, RAW], b"").await?.json()))
            })
            .await;
            tracing::info!("validating the reads at {node:?}");
            self.model.validate(sim, &sim.ledger.borrow(), &raw, &all);
            self.model.validate_search(ms, &list(&listed["data"]).map(number_of).collect(), &raw);
        }
    }

    async fn sum(&self, family: &str) -> u64 {
        let mut sum = 0;
        for node in self.members() {
            sum += metric(&node, family).await;
        }
        sum
    }

    async fn check_freeing(&mut self) {
        let sim = self.sim;
        self.backfill().await;
        within(2 * FIRST_WINDOW_AFTER, "windows wait", async || {
            let windows = self.sum("m3ring_downsample_waiting_windows").await;
            (windows == 0).then_some(()).ok_or(windows.to_string())
        })
        .await;
        self.flush().await;
        sim.pause(15_000, 16_000).await;

        let repaired = self.sum("m3ring_repair_samples_total").await;
        time::sleep(FREED_WITHIN).await;
        let since = self.sum("m3ring_repair_samples_total").await - repaired;
        assert_eq!(since, 0, "repair copies samples while replicas free them");

        within(2 * FREED_WITHIN, "hidden samples stay on disk", async || {
            self.flush().await;
            let run = self.any_member().post(DRY_RUN, &json!({})).await?;
            let hidden = run["data"]["total"]["hiddenBytes"].as_u64().expect("a size");
            let postponed = self.sum("m3ring_retention_postponed_bytes").await;
            if hidden <= postponed {
                return Ok(());
            }
            let waiting = self.sum("m3ring_retention_waiting_bytes").await;
            // Freed samples can return in the object of a restored replica, without their windows.
            if waiting > 0 && sim.plan.has_bucket {
                self.backfill().await;
            }
            Err(format!("{postponed} may stay, {waiting} wait for windows: {run}"))
        })
        .await;
        sim.count(Event::ExpiredBytesFreed, self.sum("m3ring_expired_bytes_total").await);

        if !sim.plan.is_standalone() {
            let compare = async || settle::compare_digests(sim, NAMESPACE).await;
            if sim.plan.has_bucket {
                within(OBJECTS_MERGED_WITHIN, "the replicas differ", compare).await;
            } else {
                until("the replicas differ", compare).await;
            }
        }
        self.check().await;
        for node in &sim.machines {
            sim.end(node, None).await;
        }
    }
}
