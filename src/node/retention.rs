//! Core 0's tasks for retention. One checks a configured change and puts it into force, one reports
//! what recent changes hide, and one frees what rules have hidden for the grace period.

use super::control_plane::ControlPlane;
use super::core::Core;
use m3_coordinator::owner::Work;
use m3_coordinator::{CoordinatorError, ExpiredBlocks, Measurement};
use m3_dbnode::retention::{Change, Policy, Precision, duration_text};
use m3_io::background::Schedule;
use m3_io::time;
use m3_metric::Span;
use m3_state::message::NotInForce;
use m3_status::problems::Topic;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// How often core 0 looks for a change.
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// After a failed check, the node pauses this many times as long as the check took, up to
/// `PAUSE_MAX`.
const PAUSE_FACTOR: u32 = 10;
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// How long reads wait at startup for new retention rules to be checked. They poll every
/// `STARTUP_POLL`.
const STARTUP_WAIT: Duration = Duration::from_secs(2);
const STARTUP_POLL: Duration = Duration::from_millis(5);
/// The most rules, tenants or namespaces that one message about hidden samples names.
const NAMED_LOSSES_MAX: usize = 20;

/// Opens this core for reads. A standalone node that starts with new retention rules first waits a
/// moment for them to come into force, so that its first responses already apply them.
pub(super) fn serve_once_checked(core: &Rc<Core>) {
    let is_pending = |core: &Core| core.node.catalog().wanted_retention.is_some();
    if !is_pending(core) || core.shared.settings.config.discovery.is_cluster() {
        return core.lifecycle.set_replayed();
    }

    let until = time::now().plus(STARTUP_WAIT);
    core.tasks.spawn("await-retention", core, async move |core| {
        while is_pending(&core) && time::now() < until {
            time::sleep(STARTUP_POLL).await;
        }
        core.lifecycle.set_replayed();
    });
}

/// The state of the three tasks.
pub(super) struct Retention {
    pub core: Rc<Core>,
    pub control_plane: Rc<ControlPlane>,
    /// Whether the last check has failed to put the configured change into force, for example
    /// because the change needs a confirmation.
    pub is_change_refused: Cell<bool>,
}

impl Retention {
    /// Whether the configuration has new retention rules that are not in force yet and were not
    /// refused, so that they may come into force at any moment.
    pub(super) fn is_checking_change(&self) -> bool {
        self.core.node.catalog().wanted_retention.is_some() && !self.is_change_refused.get()
    }

    pub(super) fn start(self: &Rc<Self>) {
        let tasks = &self.core.tasks;
        tasks.spawn("check-retention", self, async |this| this.check_retention_changes().await);
        tasks.spawn("hidden-samples", self, async |this| this.report_hidden_samples().await);

        let mut blocks = ExpiredBlocks::default();
        let schedule = Schedule::every(self.core.shared.settings.tick_every);
        tasks.repeat("free-expired", schedule, self, async move |this| {
            this.free_expired(&mut blocks).await
        });
    }

    async fn check_retention_changes(&self) {
        let problems = &self.core.problems;
        let mut checked = None;
        let mut outcome = Ok(());

        while !self.core.stop.is_closed() {
            let catalog = self.core.node.catalog();
            let wanted = catalog.wanted_retention.clone();
            let wanted = wanted.filter(|_| self.core.owns(Work::RetentionCheck));

            let begun = time::now();
            if wanted.is_none() {
                outcome = Ok(());
            } else if wanted != checked || !matches!(outcome, Err(NotInForce::NeedsForce { .. })) {
                outcome = Box::pin(self.change_retention(false)).await;
            }
            checked = wanted;
            self.is_change_refused.set(outcome.is_err());

            problems.set(
                Topic::Retention,
                "change",
                outcome.as_ref().err().map(ToString::to_string),
            );
            let warning = catalog.retentions.as_ref().and_then(|all| all.warnings().pop());
            problems.set(Topic::Retention, "namespace", warning);
            let file = format!("file of {}", self.core.shared.settings.config.host.id);
            problems.set(Topic::Retention, &file, self.control_plane.differing_retention_rules());

            if matches!(outcome, Err(NotInForce::Failed(_) | NotInForce::NodeMissing(_))) {
                time::sleep(PAUSE_MAX.min(time::now().since(begun) * PAUSE_FACTOR)).await;
            }
            time::tick(CHECK_EVERY).await;
        }
    }

    /// Puts the configured retention policy into force. Unless `is_forced`, fails if the policy
    /// would hide so many samples that it needs a confirmation.
    pub(super) async fn change_retention(&self, is_forced: bool) -> Result<(), NotInForce> {
        let catalog = self.core.node.catalog();
        let wanted = catalog.wanted_retention.as_ref().ok_or(NotInForce::Unchanged)?;
        let change = Arc::new(catalog.change_to(Policy::clone(wanted)));
        let measured =
            self.core.coordinator.deleter.measure_retention(&change, Precision::Estimate).await;
        let Measurement { report, mut failures } =
            measured.map_err(|error| NotInForce::Failed(error.into()))?;

        // The first retention rules that a cluster gets need a response from every node. A silent
        // node may run an earlier release that does not know such rules; its settings would then
        // differ, and the others would exclude it. Later changes do not wait for missing nodes,
        // since such a change may be undoing a mistake.
        if let Some(why) = failures.pop().filter(|_| catalog.retention_policy().is_empty()) {
            return Err(NotInForce::NodeMissing(why));
        }
        let total = report.total();
        if !is_forced && report.needs_force(wanted) {
            return Err(NotInForce::NeedsForce { percent: total.newly_hidden_percent() });
        }

        let enforced = self.control_plane.enforce_retention(&self.core.port, wanted).await;
        enforced.map_err(|error| NotInForce::Failed(error.into()))?;
        tracing::info!(
            rules = wanted.rules.len(),
            hidden_bytes = total.newly_hidden_bytes,
            restored_bytes = total.restored_bytes,
            "a change of retention is in force"
        );

        // Always log who loses samples: a small tenant can lose all of them in a change that is too
        // small to need a confirmation.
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

    /// Reports a problem for as long as samples that a retention change or a deleted namespace
    /// hides can still be brought back.
    async fn report_hidden_samples(&self) {
        while !self.core.stop.is_closed() {
            while let Some(change) = self.control_plane.unmeasured_change().await {
                match Box::pin(self.measure_losses(change.clone())).await {
                    Ok(losses) => self.control_plane.set_losses(&change, losses),
                    Err(_) if self.core.stop.is_closed() => return,
                    Err(error) => {
                        tracing::warn!(%error, "cannot tell yet what a change of retention hides");
                        time::sleep(PAUSE_MAX).await;
                    }
                }
            }

            let problem = self.control_plane.hidden_by_change().map(|hidden| {
                let left = duration_text(Span::from_s(hidden.left.as_secs() as i64));
                format!(
                    "a change of retention hides {}. Those samples are freed in {left} \
                     (blocks.freeAfter), or in a merged period when all of it has expired. If that \
                     is a mistake, restore the previous retention, rules or overrides before then, \
                     and they come back",
                    hidden.losses.join(", ")
                )
            });
            let problems = &self.core.problems;
            problems.set(Topic::Retention, "hidden", problem);
            problems.set(Topic::Retention, "deleted", describe_deleted(&self.control_plane));
            time::tick(CHECK_EVERY).await;
        }
    }

    /// Describes what `change` hides on this node, one text for each rule or tenant. The namespaces
    /// whose retention was shortened are appended to the last text.
    async fn measure_losses(&self, change: Change) -> Result<Vec<String>, CoordinatorError> {
        let change = Arc::new(change);
        let report = self.core.coordinator.deleter.measure_node(&change, Precision::Bytes).await?;
        let mut losses = report.losses();
        losses.truncate(NAMED_LOSSES_MAX);

        for namespace in &self.core.node.catalog().namespaces {
            let shortened = change.of_namespace(namespace.id).filter(|(was, is)| is < was);
            if let Some((last, (was, is))) = losses.last_mut().zip(shortened) {
                let [was, is] = [was, is].map(duration_text);
                last.push_str(&format!(" (namespace {}: {is} instead of {was})", namespace.name));
            }
        }
        Ok(losses)
    }

    async fn free_expired(&self, blocks: &mut ExpiredBlocks) -> Result<(), CoordinatorError> {
        let mut freed = Ok(());
        match self.control_plane.expiry(&self.core.node.catalog(), self.core.earliest_clock_ns()) {
            Some(expiry) => {
                freed = self
                    .core
                    .coordinator
                    .deleter
                    .free_expired(&expiry, blocks, None)
                    .await
                    .map(drop)
            }
            None => *blocks = ExpiredBlocks::default(),
        }

        self.core.node.retention.postponed_bytes.set(blocks.postponed_bytes());
        self.core.node.retention.waiting_bytes.set(blocks.waiting_bytes());
        freed.inspect_err(|error| {
            let text = format!("samples past their retention stay on disk: {error}");
            self.core.problems.note(Topic::Retention, "freeing", text);
        })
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
