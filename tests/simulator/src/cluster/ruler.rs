//! Recording and alerting rules: creates the groups of [`model`], watches their alerts in the API
//! and in [`alertmanager`], and in the end validates all series that the rules have stored. A
//! *turn* is one scheduled evaluation of a group.
//!
//! Always holds: while its condition holds, a firing alert neither resolves nor returns to pending.
//! Once the faults are over, each recorded series has the expected value at every turn, and no
//! value where none is expected.

mod alertmanager;
mod exporters;
mod model;
pub(super) mod pages;
pub(super) mod scenarios;
mod sender;

use super::machine::Machine;
use super::plan::{Moves, Plan, Scenario};
use super::readers::{self, Level, list};
use super::{EPOCH_MS, Event, ProgressScenario, Simulation, network, now_ms, until, within};
use crate::client::RESPONSE_BYTES_MAX;
use alertmanager::Alertmanager;
use m3_formats::remote_read::decode_response;
use m3_formats::remote_write::WriteRequestWriter;
use m3_formats::time::parse_rfc3339;
use m3_io::spawn;
use m3_metric::value::Series;
use m3_metric::{MatchOp, Matcher, is_stale};
use model::{
    GROUPS, History, INPUT, INTERVAL_MS, Output, PERIODIC, QUERY_OFFSET_MS, STEADY, age_s,
};
use serde_json::{Value, json};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

const CONFIG: &str = "/config/v1/rules/simulated";
/// The timestamp of the rules' input samples. It is in the past even on a node with a skewed clock.
const INPUT_MS: i64 = EPOCH_MS - 200_000;
/// Scripts have a short resend delay, so that their outages outlast the `endsAt` of alerts.
const SCRIPTED_RESEND_DELAY_MS: u64 = 8000;
/// How long rules may take to recover. After an outage they first wait up to 68 s for senders to
/// retry their writes.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Default)]
pub(super) struct Ruler {
    alertmanager: Alertmanager,
    history: RefCell<History>,
    /// The time of one turn of each group before the faults began. Recorded series are checked from
    /// then on.
    first_turns_ms: RefCell<BTreeMap<String, i64>>,
    /// Whether alerts must fire without interruption. They must while the groups exist, unless the
    /// nodes' clocks differ by an evaluation interval or more.
    is_continuous: Cell<bool>,
    /// The times at which writes of clients have failed for lack of a quorum.
    pub(super) failed_writes_ms: RefCell<BTreeSet<i64>>,
    /// By group, the turns in which the API has shown that [`PERIODIC`] could not be written.
    unwritten_turns_ms: RefCell<BTreeMap<String, BTreeSet<i64>>>,
}

fn has_second_alertmanager(plan: &Plan) -> bool {
    plan.moves == Moves::Scripted(Scenario::Progress(ProgressScenario::CannotReachAlertmanager))
}

/// Makes the first Alertmanager close all connections from `node`. `None` ends that.
pub(super) fn block_alerts_of(sim: &Simulation, node: Option<&Machine>) {
    sim.ruler.alertmanager.blocked.set(node.map(|node| node.id));
}

/// The `ruler` section of a node's configuration file.
pub(super) fn settings(plan: &Plan) -> Value {
    let mut settings = json!({ "alertmanagers": [format!("http://{}", alertmanager::address())] });
    if has_second_alertmanager(plan) {
        let urls = [alertmanager::address(), alertmanager::second_address()];
        settings["alertmanagers"] = json!(urls.map(|address| format!("http://{address}")));
    }
    if matches!(plan.moves, Moves::Scripted(_)) {
        settings["resendDelay"] = json!(format!("{SCRIPTED_RESEND_DELAY_MS}ms"));
    }
    settings
}

fn parse_time_ms(text: &Value) -> i64 {
    let ns = text.as_str().and_then(parse_rfc3339).unwrap_or_else(|| panic!("{text} is no time"));
    (ns / 1_000_000) as i64
}

/// Creates the rule groups if the run has any, and waits until the alerts whose condition always
/// holds ([`STEADY`]) fire.
pub(super) async fn prepare(sim: &Rc<Simulation>) {
    if !sim.plan.has_ruler {
        return;
    }
    spawn(alertmanager::listen(Rc::clone(sim)));
    if has_second_alertmanager(&sim.plan) {
        spawn(alertmanager::listen_as_second());
    }

    let node = &sim.machines[0];
    let mut inputs = WriteRequestWriter::default();
    for shift_s in model::SHIFTS_S {
        let labels = [("__name__", INPUT), ("shift", &shift_s.to_string())];
        inputs.push(&labels, &[(INPUT_MS, shift_s as f64)]);
    }
    let inputs = inputs.body();
    until("rules have no input", async || node.success(node.client().write(&[], &inputs).await))
        .await;
    for group in GROUPS.map(model::definition) {
        until("a rule group is rejected", async || node.post(CONFIG, &group).await).await;
    }

    until("alerts do not begin", async || expect_firing(sim, STEADY, true)).await;
    let turns_ms = until("rules do not run", async || turns_after(sim, node, 0).await).await;
    sim.ruler.first_turns_ms.replace(turns_ms);
    sim.ruler.is_continuous.set(sim.plan.skew_ms < INTERVAL_MS);
    spawn(alertmanager::disturb(Rc::clone(sim)));
    spawn(watch(Rc::clone(sim)));
}

async fn watch(sim: Rc<Simulation>) {
    while !sim.is_calm.get() {
        let _ = groups(&sim, sim.any_node()).await;
        sim.ruler.alertmanager.check_ended(&sim, "expires");
        sim.pause(100, 2000).await;
    }
}

/// Succeeds if all alerts with this name fire in Alertmanager, or, if `is_firing` is false, if none
/// of them does.
fn expect_firing(sim: &Simulation, name: &str, is_firing: bool) -> Result<(), String> {
    let other = Output::all(name).find(|one| sim.ruler.alertmanager.is_firing(one) != is_firing);
    other.map_or(Ok(()), |alert| Err(format!("{alert:?}")))
}

/// Succeeds unless the alert by which nodes report failing rules fires in Alertmanager.
pub(super) fn expect_no_failure(sim: &Simulation) -> Result<(), String> {
    expect_firing(sim, model::FAILING, false)
}

fn note_unwritten_turn(sim: &Simulation, group: &Value) {
    let is_unwritten = |rule: &&Value| {
        let error = rule["lastError"].as_str().unwrap_or_default();
        rule["name"] == PERIODIC && error.contains("failed to meet consistency level")
    };
    let Some(rule) = list(&group["rules"]).find(is_unwritten) else { return };

    let name = group["name"].as_str().expect("a group has a name").to_owned();
    let mut unwritten = sim.ruler.unwritten_turns_ms.borrow_mut();
    unwritten.entry(name).or_default().insert(parse_time_ms(&rule["lastEvaluation"]));
}

/// The time of the rule group's last evaluation before `turn_ms` whose results could not be
/// written, if there was one. `stored_ms` is the last evaluation that stored a sample of the alert
/// in question. The failed evaluation need not directly precede `turn_ms`, because after an outage
/// the group pauses while clients retry their writes.
fn unwritten_turn(sim: &Simulation, group: &str, stored_ms: i64, turn_ms: i64) -> Option<i64> {
    let previous_ms = turn_ms - INTERVAL_MS;
    if sim.ruler.failed_writes_ms.borrow().range(previous_ms..turn_ms).next().is_some() {
        return Some(previous_ms);
    }
    sim.ruler.unwritten_turns_ms.borrow().get(group)?.range(stored_ms..turn_ms).next_back().copied()
}

/// Requests the rule groups from `node`, and validates the alerts that they list.
async fn groups(sim: &Simulation, node: &Machine) -> Result<Vec<Value>, String> {
    let response = node.get("/api/v1/rules").await?;
    let groups = Vec::from_iter(list(&response["data"]["groups"]).cloned());

    groups.iter().for_each(|group| note_unwritten_turn(sim, group));

    let rules = groups.iter().flat_map(|group| list(&group["rules"]));
    for rule in rules.filter(|_| sim.ruler.is_continuous.get()) {
        for listed in list(&rule["alerts"]) {
            let alert = Output::from_labels(|name| listed["labels"][name].as_str());
            let is_firing = listed["state"] == "firing";
            assert!(is_firing || alert.name != STEADY, "{node:?} lists {alert:?} as pending again");
            sim.count(Event::AlertStateValidated, 1);

            // Checks the alert's state only if it comes from the evaluation at `lastEvaluation`. A
            // failing rule lists its old alerts, and during an evaluation the alerts change before
            // `lastEvaluation` does.
            let turn_ms = parse_time_ms(&rule["lastEvaluation"]);
            let value = listed["value"].as_str().and_then(|text| text.parse().ok());
            if rule["health"] == "ok" && value == alert.value(turn_ms) {
                sim.ruler.history.borrow_mut().note(&alert, turn_ms, is_firing, "the API");
            }
        }
    }
    Ok(groups)
}

/// The time of each rule group's last evaluation. Fails unless all these evaluations were later
/// than `after_ms` and had no error.
pub(super) async fn turns_after(
    sim: &Simulation,
    node: &Machine,
    after_ms: i64,
) -> Result<BTreeMap<String, i64>, String> {
    let groups = groups(sim, node).await?;
    let turn = |name: &str| {
        let group = groups.iter().find(|group| group["name"] == name);
        let group = group.ok_or_else(|| format!("{node:?} lacks the group {name}"))?;
        if let Some(rule) = list(&group["rules"]).find(|rule| rule["health"] != "ok") {
            return Err(format!("{} has {rule}", group["leader"]));
        }

        match parse_time_ms(&group["lastEvaluation"]) {
            ms if ms > after_ms => Ok((name.to_owned(), ms)),
            ms => Err(format!("the last turn of the group {name} was at {} s", age_s(ms))),
        }
    };
    GROUPS.into_iter().map(turn).collect()
}

/// Reads the series that the recording and alerting rules read and write, including stale markers.
async fn read_stored(node: &Machine, level: Level) -> Result<Vec<Series>, String> {
    let matcher = Matcher::new(MatchOp::Regex, "__name__", "rule.*|ALERTS.*");
    let response = readers::remote_read(node, level, matcher).await?;
    Ok(decode_response(&response.body, RESPONSE_BYTES_MAX).expect("it is well-formed").remove(0))
}

pub(super) async fn count_stored(sim: &Simulation) -> Result<usize, String> {
    if !sim.plan.has_ruler {
        return Ok(0);
    }
    Ok(read_stored(sim.any_node(), Level::All).await?.iter().map(|one| one.points.len()).sum())
}

/// Waits until all rule groups are evaluated again and have made up for their missed evaluations,
/// and validates the series that they have stored.
async fn check_stored(sim: &Simulation, node: impl Fn() -> Result<Rc<Machine>, String>) {
    let begun_ms = now_ms() - sim.plan.skew_ms;
    let run = async || turns_after(sim, &*node()?, begun_ms).await;
    let last_turns_ms = within(RECOVERY_TIMEOUT, "rules do not recover", run).await;

    let stored = until("a recorded series is wrong", async || {
        let stored = read_stored(&*node()?, Level::Majority).await?;
        for output in Output::all_recorded() {
            compare_recorded(sim, &stored, &output, last_turns_ms[&output.group])?;
        }
        Ok(stored)
    });

    for series in stored.await.iter().filter(|_| sim.ruler.is_continuous.get()) {
        let Some(state) = series.labels.get("alertstate") else { continue };
        let alert = Output::from_labels(|name| series.labels.get(name));
        let mut stored_ms = i64::MIN;
        for (ms, _) in series.points.iter().filter(|(_, value)| !is_stale(*value)) {
            // An alert keeps firing after an evaluation whose results could not be written, even if
            // its condition has ended since (decision 0069). In that case the condition must have
            // held at the failed evaluation.
            let turn_ms = ms + QUERY_OFFSET_MS;
            let is_kept = state == "firing" && alert.value(turn_ms).is_none();
            let unwritten_ms = unwritten_turn(sim, &alert.group, stored_ms, turn_ms);
            let cause_ms = unwritten_ms.filter(|_| is_kept).unwrap_or(turn_ms);
            stored_ms = turn_ms;

            sim.ruler.history.borrow_mut().note(&alert, cause_ms, state == "firing", "ALERTS");
            sim.count(Event::AlertStateValidated, 1);
        }
    }

    until("an alert does not fire", async || expect_firing(sim, STEADY, true)).await;
    sim.ruler.alertmanager.check_ended(sim, "expires");
}

/// For each scheduled evaluation of a recording rule up to `last_ms`, compares the value that an
/// instant query of its series `output` would find with the expected value. If an evaluation was
/// missed, the query finds an earlier evaluation's value, which counts as an error.
fn compare_recorded(
    sim: &Simulation,
    stored: &[Series],
    output: &Output,
    last_ms: i64,
) -> Result<(), String> {
    let is_it = |series: &&Series| Output::from_labels(|name| series.labels.get(name)) == *output;
    let points = stored.iter().find(is_it).map_or(&[][..], |series| &series.points);
    let first_ms = sim.ruler.first_turns_ms.borrow()[&output.group];

    for turn_ms in (first_ms..=last_ms).step_by(INTERVAL_MS as usize) {
        let last = points.iter().rfind(|(ms, _)| ms + QUERY_OFFSET_MS <= turn_ms);
        let found = last.map(|(_, value)| *value).filter(|value| !is_stale(*value));
        let expected = output.value(turn_ms);
        if found != expected {
            return Err(format!(
                "at {} s, {output:?} is {found:?} from the turn at {:?}, not {expected:?}",
                age_s(turn_ms),
                last.map(|(ms, _)| age_s(ms + QUERY_OFFSET_MS))
            ));
        }
        sim.count(Event::RecordedSampleCompared, 1);
    }
    Ok(())
}

/// Validates what the rules have stored. Then deletes the groups, so that the writes end and the
/// replicas can become equal.
pub(super) async fn check_final(sim: &Simulation, end_moves: impl Fn() -> Result<(), String>) {
    if !sim.plan.has_ruler {
        return;
    }

    // Ends the network latency first. With it, an evaluation of a rule group can take its whole
    // interval, which leaves no time to make up for missed evaluations.
    network::end_latency(sim);
    check_stored(sim, || end_moves().map(|()| Rc::clone(sim.any_node()))).await;

    // A node that takes over a rule group while its clock is earlier than the start of an alert
    // cannot restore the alert, and makes it pending again. Waits until such alerts fire.
    until("a leader does not fire its alerts", async || {
        let groups = groups(sim, sim.any_node()).await?;
        let mut rules = groups.iter().flat_map(|group| list(&group["rules"]));
        let other = rules.find(|rule| rule["name"] == STEADY && rule["state"] != "firing");
        other.map_or(Ok(()), |rule| Err(rule.to_string()))
    })
    .await;

    sim.ruler.is_continuous.set(false);
    until("the rule groups are not deleted", async || {
        let node = sim.any_node();
        if groups(sim, node).await?.is_empty() { Ok(()) } else { node.delete(CONFIG).await }
    })
    .await;
    until("an alert outlives its rule", async || expect_firing(sim, STEADY, false)).await;
}
