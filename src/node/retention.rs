//! Core 0's tasks for retention. One checks a configured change and puts it into force, one reports
//! what recent changes hide, and one frees what rules have hidden for the grace period.

use super::control_plane::ControlPlane;
use super::core::Core;
use m3_coordinator::owner::Work;
use m3_coordinator::{CoordinatorError, ExpiredBlocks, Measurement};
use m3_dbnode::retention::{Change, Policy, Precision, duration_text};
use m3_io::{ReplyTo, spawn, time};
use m3_metric::Span;
use m3_state::message::NotInForce;
use m3_status::problems::Topic;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// How often core 0 looks for a change.
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// After a failed check, the node pauses so many times as long as it took, within a limit.
const PAUSE_FACTOR: u32 = 10;
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// How long reads wait at startup for the check of new rules, and how often they look.
const STARTUP_WAIT: Duration = Duration::from_secs(2);
const STARTUP_POLL: Duration = Duration::from_millis(5);
/// How many of the rules and tenants that lose samples a message names.
const NAMED_LOSSES_MAX: usize = 20;

impl Core {
    /// Lets reads through. A standalone node that starts with new rules first gives them a moment
    /// to come into force, so that its first responses follow them.
    pub(super) fn serve_once_retention_is_checked(self: &Rc<Self>) {
        let is_pending = |core: &Self| core.node.catalog().wanted_retention.is_some();
        if !is_pending(self) || self.shared.settings.config.discovery.is_cluster() {
            return self.calls.lifecycle.set_replayed();
        }

        let core = Rc::clone(self);
        let until = time::now().plus(STARTUP_WAIT);
        spawn(async move {
            while is_pending(&core) && time::now() < until {
                time::sleep(STARTUP_POLL).await;
            }
            core.calls.lifecycle.set_replayed();
        });
    }

    pub(super) fn spawn_retention_tasks(self: &Rc<Self>, control_plane: &Rc<ControlPlane>) {
        let core = Rc::clone(self);
        let plane = Rc::clone(control_plane);
        spawn(async move { core.check_retention_changes(&plane).await });

        let core = Rc::clone(self);
        let plane = Rc::clone(control_plane);
        spawn(async move { core.report_hidden_samples(&plane).await });

        let core = Rc::clone(self);
        let plane = Rc::clone(control_plane);
        spawn(async move { core.free_expired(&plane).await });
    }

    /// The time by which samples are freed: neither this node's clock nor the others' alone.
    pub(super) fn earliest_clock_ns(&self) -> i64 {
        self.node.cluster_time().earliest_ns().min(time::wall_ns())
    }

    async fn check_retention_changes(&self, control_plane: &ControlPlane) {
        let problems = self.calls.noted_problems();
        let mut checked = None;
        let mut outcome = Ok(());

        while !self.stop.is_closed() {
            let catalog = self.node.catalog();
            let wanted = catalog.wanted_retention.clone();
            let wanted = wanted.filter(|_| self.owns(Work::RetentionCheck));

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
            let file = format!("file of {}", self.shared.settings.config.host.id);
            problems.set(Topic::Retention, &file, control_plane.differing_retention_rules());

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
        let change = Arc::new(catalog.change_to(Policy::clone(wanted)));
        let measured =
            self.coordinator.deleter.measure_retention(&change, Precision::Estimate).await;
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
                losses[..losses.len().min(NAMED_LOSSES_MAX)].join(", ")
            );
        }
        Ok(())
    }

    /// Has a problem for as long as a change that hides samples can be undone.
    async fn report_hidden_samples(&self, control_plane: &ControlPlane) {
        while !self.stop.is_closed() {
            while let Some(change) = control_plane.unmeasured_change().await {
                match Box::pin(self.measure_losses(change.clone())).await {
                    Ok(losses) => control_plane.set_losses(&change, losses),
                    Err(_) if self.stop.is_closed() => return,
                    Err(error) => {
                        tracing::warn!(%error, "cannot tell yet what a change of retention hides");
                        time::sleep(PAUSE_MAX).await;
                    }
                }
            }

            let problem = control_plane.hidden_by_change().map(|hidden| {
                let left = duration_text(Span::from_s(hidden.left.as_secs() as i64));
                format!(
                    "a change of retention hides {}. Those samples are freed in {left} \
                     (blocks.freeAfter). If that is a mistake, restore the previous retention, rules \
                     or overrides before then, and they come back",
                    hidden.losses.join(", ")
                )
            });
            let problems = self.calls.noted_problems();
            problems.set(Topic::Retention, "hidden", problem);
            problems.set(Topic::Retention, "deleted", describe_deleted(control_plane));
            time::tick(CHECK_EVERY).await;
        }
    }

    /// What a change hides on this node, as text. The last one names the shortened namespaces.
    async fn measure_losses(&self, change: Change) -> Result<Vec<String>, CoordinatorError> {
        let change = Arc::new(change);
        let report = self.coordinator.deleter.measure_node(&change, Precision::Bytes).await?;
        let mut losses = report.losses();
        losses.truncate(NAMED_LOSSES_MAX);

        for namespace in &self.node.catalog().namespaces {
            let shortened = change.of_namespace(namespace.id).filter(|(was, is)| is < was);
            if let Some((last, (was, is))) = losses.last_mut().zip(shortened) {
                let [was, is] = [was, is].map(duration_text);
                last.push_str(&format!(" (namespace {}: {is} instead of {was})", namespace.name));
            }
        }
        Ok(losses)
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

/// Names the deleted namespaces whose samples can still be recovered, if there are any.
fn describe_deleted(control_plane: &ControlPlane) -> Option<String> {
    let mut deleted = control_plane.deleted();
    deleted.retain(|one| one.left_ms > 0 && control_plane.has_samples(one.id));
    let left_ms = deleted.iter().map(|one| one.left_ms).min()?;

    let names = Vec::from_iter(deleted.iter().take(NAMED_LOSSES_MAX).map(|one| &*one.name));
    Some(format!(
        "the deletion of namespace {} hides its samples. They are freed in {} (blocks.freeAfter). \
         If that is a mistake, create it again with the same name before then, and they come back",
        names.join(", "),
        duration_text(Span::from_s((left_ms / 1000) as i64))
    ))
}
