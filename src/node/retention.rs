//! Core 0's two tasks for retention rules: one checks a configured change and puts it into force,
//! and the other frees what has been hidden for the grace period.

use super::control_plane::ControlPlane;
use super::core::Core;
use m3_coordinator::{ExpiredBlocks, Measurement};
use m3_io::{ReplyTo, spawn, time};
use m3_state::message::NotInForce;
use m3_status::problems::Topic;
use std::rc::Rc;
use std::time::Duration;

/// How often core 0 looks for a change.
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// After a failed check, the node pauses so many times as long as it took, within a limit.
const PAUSE_FACTOR: u32 = 10;
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// How long reads wait at startup for the check of new rules, and how often they look.
const STARTUP_WAIT: Duration = Duration::from_secs(2);
const STARTUP_POLL: Duration = Duration::from_millis(5);
/// How many of the rules and tenants that lose samples the log names.
const LOGGED_LOSSES_MAX: usize = 20;

impl Core {
    /// Lets reads through. A standalone node that starts with new rules first gives them a moment
    /// to come into force, so that its first responses follow them.
    pub(super) fn serve_once_retention_is_checked(self: &Rc<Self>) {
        let is_pending = |core: &Self| core.node.catalog().wanted_retention.is_some();
        if !is_pending(self) || self.shared.settings.config.discovery.is_cluster() {
            return self.calls.set_replayed();
        }

        let core = Rc::clone(self);
        let until = time::now().plus(STARTUP_WAIT);
        spawn(async move {
            while is_pending(&core) && time::now() < until {
                time::sleep(STARTUP_POLL).await;
            }
            core.calls.set_replayed();
        });
    }

    pub(super) fn spawn_retention_tasks(self: &Rc<Self>, control_plane: &Rc<ControlPlane>) {
        let core = Rc::clone(self);
        let plane = Rc::clone(control_plane);
        spawn(async move { core.check_retention_changes(&plane).await });

        let core = Rc::clone(self);
        let plane = Rc::clone(control_plane);
        spawn(async move { core.free_expired(&plane).await });
    }

    /// The time by which samples are freed: neither this node's clock nor the others' alone.
    pub(super) fn earliest_clock_ns(&self) -> i64 {
        self.node.cluster_time().earliest_ns().min(time::wall_ns())
    }

    async fn check_retention_changes(&self, control_plane: &ControlPlane) {
        let is_standalone = !self.shared.settings.config.discovery.is_cluster();
        let problems = self.calls.noted_problems();
        let mut checked = None;
        let mut outcome = Ok(());

        while !self.stop.is_closed() {
            let catalog = self.node.catalog();
            let wanted = catalog.wanted_retention.clone();
            let wanted =
                wanted.filter(|_| is_standalone || self.coordinator.deleter.checks_retention());

            let begun = time::now();
            if wanted.is_none() {
                outcome = Ok(());
            } else if wanted != checked || !matches!(outcome, Err(NotInForce::NeedsForce { .. })) {
                outcome = Box::pin(self.change_retention(control_plane, false)).await;
            }
            checked = wanted;

            problems.set(
                Topic::Retention,
                "change",
                outcome.as_ref().err().map(ToString::to_string),
            );
            let warning = catalog.retentions.as_ref().and_then(|all| all.warnings().pop());
            problems.set(Topic::Retention, "namespace", warning);

            if matches!(outcome, Err(NotInForce::Failed(_) | NotInForce::NodeMissing(_))) {
                time::sleep(PAUSE_MAX.min(time::now().since(begun) * PAUSE_FACTOR)).await;
            }
            time::tick(CHECK_EVERY).await;
        }
    }

    pub(super) fn force_retention(self: &Rc<Self>, back: ReplyTo<Result<(), NotInForce>>) {
        let Some(control_plane) = self.control_plane.clone() else { return };
        let core = Rc::clone(self);
        spawn(async move { back.send(core.change_retention(&control_plane, true).await) });
    }

    /// Puts the configured policy into force, if that is safe.
    async fn change_retention(
        &self,
        control_plane: &ControlPlane,
        is_forced: bool,
    ) -> Result<(), NotInForce> {
        let catalog = self.node.catalog();
        let wanted = catalog.wanted_retention.as_ref().ok_or(NotInForce::Unchanged)?;
        let measured = self.coordinator.deleter.measure_retention(wanted, true).await;
        let Measurement { report, mut failures } =
            measured.map_err(|error| NotInForce::Failed(error.into()))?;

        // A node of an earlier release would be left with other settings, and drop out. Later
        // changes wait for no node, since they may take back a mistake.
        if let Some(why) = failures.pop().filter(|_| catalog.retention_policy().is_empty()) {
            return Err(NotInForce::NodeMissing(why));
        }
        let total = report.total();
        if !is_forced && report.needs_force(wanted) {
            return Err(NotInForce::NeedsForce { percent: total.newly_hidden_percent() });
        }

        let enforced = control_plane.enforce_retention(&self.port, wanted).await;
        enforced.map_err(|error| NotInForce::Failed(error.into()))?;
        tracing::info!(
            rules = wanted.rules.len(),
            hidden_bytes = total.newly_hidden_bytes,
            restored_bytes = total.restored_bytes,
            "a change of retention is in force"
        );

        // A small tenant can lose all its samples in a change that needs no confirmation.
        let losses = report.losses();
        if !losses.is_empty() {
            tracing::warn!(
                affected = losses.len(),
                "the change of retention hides {}. Reverting it within blocks.freeAfter brings \
                 those samples back",
                losses[..losses.len().min(LOGGED_LOSSES_MAX)].join(", ")
            );
        }
        Ok(())
    }

    async fn free_expired(&self, control_plane: &ControlPlane) {
        let mut blocks = ExpiredBlocks::default();
        while !self.stop.is_closed() {
            time::tick(self.tick_every).await;
            match control_plane.expiry(&self.node.catalog(), self.earliest_clock_ns()) {
                Some(expiry) => {
                    let freed = self.coordinator.deleter.free_expired(&expiry, &mut blocks);
                    if let Err(error) = Box::pin(freed).await {
                        let text = format!("samples past their retention stay on disk: {error}");
                        self.calls.noted_problems().note(Topic::Retention, "freeing", text);
                    }
                }
                None => blocks = ExpiredBlocks::default(),
            }

            self.node.retention.postponed_bytes.set(blocks.postponed_bytes());
            self.node.retention.waiting_bytes.set(blocks.waiting_bytes());
        }
    }
}
