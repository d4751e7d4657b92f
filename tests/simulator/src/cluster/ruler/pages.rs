//! Counts the notifications that a pager gets while rules are edited and nodes fail.
//!
//! A run has a few steps. In each step one fault happens, and meanwhile the alert condition of one
//! target may change. The next step begins when all rules have seen the change. The rules' inputs
//! either come from a sender that retries, or are scraped by the nodes, in which case every outage
//! leaves a gap.
//!
//! Always holds: an alert has exactly one page or resolution for each change of its condition, as
//! it would on a single node without faults.

use super::model::{FAILING, Output};
use super::sender::{Sender, TARGETS};
use super::{CONFIG, RECOVERY_TIMEOUT, alertmanager, exporters, groups, parse_time_ms};
use crate::cluster::network::Cuts;
use crate::cluster::readers::list;
use crate::cluster::{Event, Simulation, admin, now_ms, until, within, writers};
use m3_io::sim::{Crash, HostId};
use m3_io::{join_all, race, spawn};
use serde_json::{Value, json};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

const STEPS: usize = 2;
const GROUPS: u64 = 5;
const LOOKBACK_MS: u64 = 15_000;
const RESEND_DELAY_MS: u64 = 10_000;
/// The longest outage of all nodes. In a longer outage alerts would expire in Alertmanager, which
/// the nodes could not prevent.
const DOWNTIME_MS_MAX: u64 = 22_000;
/// The alerts that fire for a target while the metric `level` is 1 on either of its replicas.
const ALERTS: [&str; 5] = ["Relabeled", "Duplicate", "Rate", "Chained", "History"];

/// How far in the past rules are evaluated. Scraped inputs need a larger offset, since the nodes
/// take three seconds to notice that the node that scrapes a target is dead.
const fn query_offset_ms(are_inputs_scraped: bool) -> i64 {
    if are_inputs_scraped { 4_000 } else { 2_000 }
}

fn rules(are_inputs_scraped: bool) -> Vec<Value> {
    // With scraped inputs the range is short on purpose. Scrapes are 2 s apart, so a single missing
    // one can leave 4.5 s with too few samples for a rate, which the alert then reveals.
    let range = if are_inputs_scraped { "4500ms" } else { "14s" };
    let rate = format!("max by (shift) (level and rate(level[{range}])) > 0");
    let of_replica = |name| format!("max by (shift) (level{{replica='{name}'}}) > 0");
    vec![
        json!({ "record": "first", "expr": "max by (shift) (level)" }),
        json!({ "record": "second", "expr": "first * 2" }),
        json!({ "alert": "Relabeled", "expr": "level > 0" }),
        json!({ "alert": "Duplicate", "expr": of_replica("a") }),
        json!({ "alert": "Duplicate", "expr": of_replica("b") }),
        json!({ "alert": "Rate", "expr": rate }),
        json!({ "alert": "Chained", "expr": "second > 0", "for": "3s" }),
        json!({ "alert": "History", "expr": "first > 0 and rate(first[16s])" }),
        json!({ "alert": "Absent", "expr": "absent(level)" }),
        json!({ "record": "lacking", "expr": "absent_over_time(level[10s])" }),
        json!({ "alert": "Recorded", "expr": "max_over_time(lacking[1m])" }),
        json!({ "alert": "Reset", "expr": "resets(clock[1m]) > 0" }),
    ]
}

/// Adds the settings of the runs that check alert notifications to a node's configuration file.
pub(in crate::cluster) fn configure(file: &mut Value, are_inputs_scraped: bool) {
    let offset_ms = query_offset_ms(are_inputs_scraped);
    file["coordinator"]["lookbackDuration"] = json!(format!("{LOOKBACK_MS}ms"));
    file["ruler"]["resendDelay"] = json!(format!("{RESEND_DELAY_MS}ms"));
    file["global"]["rule_query_offset"] = json!(format!("{offset_ms}ms"));
    file["alerting"]["alert_relabel_configs"] =
        json!([{ "action": "labeldrop", "regex": "replica|job|instance" }]);
    if are_inputs_scraped {
        file["scrape_configs"] = json!([exporters::job()]);
    }
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    Edit,
    Downtime,
    Pause,
    /// The monotonic clock stands still, and the wall clock jumps.
    Suspend,
    Kill,
    Partition,
    /// Like `Partition`, but the node cannot reach Alertmanager either.
    Isolation,
    NoQuorum,
}

struct Run<'a> {
    sim: &'a Simulation,
    are_inputs_scraped: bool,
    sender: Rc<Sender>,
    /// For each of the [`rules`], the number of the group that contains it.
    places: RefCell<Vec<u64>>,
    /// How often the condition of each target has changed.
    changes: [Cell<usize>; TARGETS],
}

pub(in crate::cluster) async fn play(
    sim: &Rc<Simulation>,
    are_inputs_scraped: bool,
    has_history: bool,
) {
    let sender = Rc::new(Sender::default());
    spawn(exporters::listen(Rc::clone(&sender)));
    spawn(alertmanager::listen(Rc::clone(sim)));
    if !sim.plan.is_standalone() {
        admin::create(sim).await;
    }
    until("the node is not ready", async || sim.machines[0].ready().await).await;
    if has_history {
        writers::write_history(sim).await;
    }

    let places =
        RefCell::new(rules(are_inputs_scraped).iter().map(|_| sim.below(GROUPS)).collect());
    let run = Run { sim, are_inputs_scraped, sender, places, changes: Default::default() };
    (0..TARGETS).for_each(|target| run.toggle(target, 0));
    run.toggle(0, 1);
    let send = async {
        if !are_inputs_scraped {
            Box::pin(run.sender.run(sim)).await;
        }
        std::future::pending::<()>().await;
    };
    race(race(send, run.watch()), Box::pin(run.steps())).await;
    if has_history {
        writers::check_history(sim).await;
    }

    for node in &sim.machines {
        sim.end(node, None).await;
    }
}

impl Run<'_> {
    async fn steps(&self) {
        use Fault::{Downtime, Edit, Isolation, Kill, NoQuorum, Partition, Pause, Suspend};
        let sim = self.sim;
        let faults: &[_] = match sim.plan.is_standalone() {
            true => &[Edit, Edit, Downtime, Downtime, Pause, Suspend],
            false => {
                &[Edit, Downtime, Pause, Suspend, Kill, Partition, Partition, Isolation, NoQuorum]
            }
        };

        sim.pause(5_000, 6_000).await;
        for group in (0..GROUPS).filter(|group| self.places.borrow().contains(group)) {
            self.store(group).await;
        }
        self.settle().await;

        for _ in 0..STEPS {
            let fault = *sim.one_of(faults);
            sim.log_fault(Event::Scenario, fault);
            let change = async {
                sim.pause(0, 15_000).await;
                self.toggle(sim.below(TARGETS as u64) as usize, usize::from(sim.chance(200)));
                std::future::pending::<()>().await;
            };
            race(change, Box::pin(self.inject(fault))).await;
            self.settle().await;
        }

        sim.pause(RESEND_DELAY_MS, RESEND_DELAY_MS + 3_000).await;
        assert_eq!(self.compare(), Ok(()));
        let changes: usize = self.changes.iter().map(Cell::get).sum();
        sim.count(Event::PageCompared, (changes * ALERTS.len()) as u64);
    }

    fn toggle(&self, target: usize, replica: usize) {
        let mut levels = self.sender.levels.get();
        levels[target][replica] ^= true;
        tracing::info!("the levels are {levels:?}");
        self.sender.levels.set(levels);
        self.changes[target].update(|count| count + usize::from(!levels[target][1 - replica]));
    }

    async fn inject(&self, fault: Fault) {
        let sim = self.sim;
        let node = sim.any_node();
        let downtime_ms = LOOKBACK_MS + sim.below(DOWNTIME_MS_MAX - LOOKBACK_MS);
        self.sender.avoided.set((!sim.plan.is_standalone()).then_some(node.id));

        match fault {
            Fault::Edit => {
                for _ in 0..3 {
                    self.move_rule().await;
                    sim.pause(4_000, 8_000).await;
                }
            }
            Fault::Downtime => {
                let crash = *sim.one_of(&[None, Some(Crash::Process), Some(Crash::Power)]);
                join_all(sim.machines.iter().map(|node| sim.end(node, crash))).await;
                sim.pause(downtime_ms, downtime_ms).await;
            }
            Fault::Pause => {
                sim.world.pause(node.id, Duration::from_millis(downtime_ms));
                sim.pause(downtime_ms, downtime_ms).await;
            }
            Fault::Suspend => {
                sim.world.suspend(node.id, Duration::from_millis(downtime_ms));
                sim.pause(downtime_ms, downtime_ms).await;
            }
            Fault::Kill => {
                sim.end_somehow(node).await;
                sim.pause(0, downtime_ms).await;
            }
            Fault::Partition | Fault::Isolation => {
                let _cuts = Cuts::from_nodes(sim, node.id);
                if matches!(fault, Fault::Isolation) {
                    let _cuts = Cuts::between(&sim.world, &[node.id], &[HostId::FIRST]);
                }
                sim.pause(2 * RESEND_DELAY_MS, 4 * RESEND_DELAY_MS).await;
            }
            Fault::NoQuorum => {
                let _cuts =
                    Vec::from_iter(sim.machines.iter().map(|of| Cuts::from_nodes(sim, of.id)));
                sim.pause(2 * RESEND_DELAY_MS, 5 * RESEND_DELAY_MS).await;
            }
        }

        sim.world.heal_all();
        sim.start_all();
    }

    /// Moves a random rule to a random group. As for a user, that takes two requests, one for each
    /// group, which are sent in either order.
    async fn move_rule(&self) {
        let sim = self.sim;
        let rule = sim.below(self.places.borrow().len() as u64) as usize;
        let to = sim.below(GROUPS);
        let from = std::mem::replace(&mut self.places.borrow_mut()[rule], to);
        tracing::info!("rule {rule} moves from group {from} to {to}");

        for group in *sim.one_of(&[[from, to], [to, from]]) {
            self.store(group).await;
            sim.pause(0, 2_000).await;
        }
    }

    /// Sends the cluster the current rules of the rule group `group`, with a random evaluation
    /// interval. Deletes the group instead if it has no rules.
    async fn store(&self, group: u64) {
        let placed = rules(self.are_inputs_scraped).into_iter().zip(self.places.borrow().clone());
        let rules = Vec::from_iter(placed.filter_map(|(rule, of)| (of == group).then_some(rule)));
        let interval = *self.sim.one_of(&["2s", "3s"]);
        let body = json!({ "name": format!("g{group}"), "interval": interval, "rules": rules });

        until("an edit is rejected", async || match rules.is_empty() {
            true => self.sim.any_node().delete(&format!("{CONFIG}/g{group}")).await,
            false => self.sim.any_node().post(CONFIG, &body).await.map(drop),
        })
        .await;
    }

    /// Waits until all rules have been evaluated with the current values of their input metric
    /// `level`, and the simulated Alertmanager has sent all expected notifications.
    async fn settle(&self) {
        let after_ms = now_ms() + query_offset_ms(self.are_inputs_scraped) + 2_000;
        let is_current = |rule: &&Value| {
            rule["lastError"].is_null() && parse_time_ms(&rule["lastEvaluation"]) > after_ms
        };

        within(RECOVERY_TIMEOUT, "the pager lacks a notification", async || {
            self.sim.pause(2_000, 3_000).await;
            self.compare()?;
            for node in &self.sim.machines {
                node.ready().await?;
            }
            let groups = groups(self.sim, self.sim.any_node()).await?;
            let mut rules = groups.iter().flat_map(|group| list(&group["rules"]));
            rules.find(|rule| !is_current(rule)).map_or(Ok(()), |rule| Err(rule.to_string()))
        })
        .await;
    }

    async fn watch(&self) {
        loop {
            let _ = self.compare();
            self.sim.pause(200, 200).await;
        }
    }

    /// Fails the run if an alert has had more notifications than its condition has had changes.
    /// Returns an error while some are still missing.
    fn compare(&self) -> Result<(), String> {
        let alertmanager = &self.sim.ruler.alertmanager;
        alertmanager.check_ended(self.sim, "expires");
        let received = alertmanager.notifications.borrow();

        let mut complete = 0;
        for (Output { name, shift_s, .. }, got) in received.iter() {
            // In a cluster, a node without a quorum sends the alert `FAILING` to report that its
            // rules fail, so that alert is expected.
            if name == FAILING && !self.sim.plan.is_standalone() {
                continue;
            }
            let changes = self.changes[*shift_s as usize].get();
            let expected = if ALERTS.contains(&name.as_str()) { changes } else { 0 };
            assert!(
                got.len() <= expected,
                "the pager gets {got:?} for {name} {shift_s}, which has changed {expected} times"
            );
            complete += usize::from(got.len() == expected);
        }

        match complete == ALERTS.len() * TARGETS {
            true => Ok(()),
            false => Err(format!("{received:?} after {:?} changes", self.changes)),
        }
    }
}
