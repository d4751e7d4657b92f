//! Core 0 keeps a standalone node within `retentionSize` (decision 0076). It checks after each
//! flush of any core.
//!
//! A check has four steps. It measures the disk ([`usage`]), subtracts the space that can be freed
//! without losing visible samples ([`reclaim`]), deletes the oldest blocks to free the rest, and
//! reports ([`problems`]). A check never waits for blocks to be rewritten, since the flush waits
//! for the check.

mod problems;
mod reclaim;
mod usage;

use super::control_plane::{ControlPlane, SizeCutoffs};
use super::core::Core;
use super::retention::Retention;
use m3_config::SizeLimit;
use m3_coordinator::ExpiredBlocks;
use m3_dbnode::retention::{SizePlan, SizePressure, SizeReport, SteadyClock};
use m3_io::background::Schedule;
use m3_io::time::Monotonic;
use m3_io::{Semaphore, time};
use m3_metric::Timestamp;
use m3_state::message::{NodeMessage, NotInForce};
use m3_status::problems::Topic;
use problems::SizeProblems;
use reclaim::Reclaimer;
use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;
use std::time::Duration;
use usage::Measured;

/// How often the [`SteadyClock`] is saved. A restart sets that clock back by up to this much, in
/// addition to the downtime.
const SAVE_EVERY: Duration = Duration::from_secs(300);
/// If the file system shrinks within this time after a deletion, the deletion is taken as the cause
/// (ZFS does that while snapshots keep the files). Later, the smaller size is accepted.
const SHRINKS_WITHIN: Duration = Duration::from_secs(600);
/// The pause between two steps of freeing hidden and deleted samples.
const RECLAIM_PAUSE: Duration = Duration::from_millis(500);

pub(super) struct SizeRetention {
    core: Rc<Core>,
    control_plane: Rc<ControlPlane>,
    /// The report of the last check.
    pub report: Cell<Option<SizeReport>>,
    /// The clock as of the last check, and when that check ran.
    clock: Cell<(SteadyClock, Monotonic)>,
    /// When the state was last stored in this run.
    saved_at: Cell<Option<Monotonic>>,
    /// The time of the last deletion, or of the start.
    deleted_at: Cell<Monotonic>,
    reclaimer: Reclaimer,
    problems: RefCell<SizeProblems>,
    turn: Semaphore,
}

fn failed(error: impl std::error::Error + Send + Sync + 'static) -> NotInForce {
    NotInForce::Failed(error.into())
}

impl SizeRetention {
    pub(super) fn new(retention: Rc<Retention>) -> Self {
        let stored = retention.control_plane.size_cutoffs().clock;
        let clock = stored.unwrap_or_else(|| SteadyClock::new(time::wall_ns()));

        Self {
            core: Rc::clone(&retention.core),
            control_plane: Rc::clone(&retention.control_plane),
            report: Cell::new(None),
            clock: Cell::new((clock, time::now())),
            saved_at: Cell::new(None),
            deleted_at: Cell::new(time::now()),
            reclaimer: Reclaimer::new(retention),
            problems: RefCell::default(),
            turn: Semaphore::new(1),
        }
    }

    pub(super) fn start(self: &Rc<Self>) {
        if self.settings().is_none() && self.control_plane.size_cutoffs().settings.is_none() {
            return;
        }

        let schedule = Schedule::every(self.core.shared.settings.tick_every);
        self.core.tasks.repeat("retention-size", schedule, self, async |this| {
            match this.check(false).await {
                Err(error @ NotInForce::Failed(_)) => Err(error),
                _ => Ok(()),
            }
        });

        self.core.tasks.spawn("reclaim-space", self, async |this| {
            let mut blocks = ExpiredBlocks::default();
            while !this.core.stop.is_closed() {
                this.reclaimer.free_some(&mut blocks).await;
                // The result is dropped, since the periodic check reports failures.
                let _ = this.check(false).await;
                time::sleep(RECLAIM_PAUSE).await;
            }
        });
    }

    fn settings(&self) -> Option<String> {
        SizeCutoffs::settings_of(&self.core.shared.settings.config)
    }

    /// Deletes the oldest blocks that exceed the limit. `is_forced` is the operator's confirmation
    /// of a new limit. Returns `Ok` only if a new limit has come into force; an ordinary check
    /// returns `NotInForce::Unchanged`.
    pub(super) async fn check(&self, is_forced: bool) -> Result<(), NotInForce> {
        let Core { port, shared, .. } = &*self.core;
        let config = &shared.settings.config;
        let _turn = self.turn.acquire(1).await;
        let mut stored = self.control_plane.size_cutoffs();
        let is_new = std::mem::replace(&mut stored.settings, self.settings()) != self.settings();

        let Some(limit) = config.retention_size else {
            if !is_new {
                return Err(NotInForce::Unchanged);
            }
            let stored = SizeCutoffs { clock: None, file_system: None, ..stored };
            return self.control_plane.set_size_cutoffs(port, stored).await.map_err(failed);
        };

        // With new settings or a confirmation, forget the remembered size of the file system, and
        // use the size that it reports now.
        let known = stored.file_system.unwrap_or_default();
        let file_system = stored.file_system.filter(|_| !is_new && !is_forced).unwrap_or_default();
        let settings = (limit, config.retention_size_keep);
        let measured =
            self.measure(settings, |total| file_system.bytes(total)).await.map_err(failed)?;
        self.clock.set((measured.clock, time::now()));

        let total_bytes = measured.space.total;
        let is_new = is_new
            || known.has_shrunk(total_bytes)
            || is_forced && known.unfreed_bytes(total_bytes) > 0;
        if is_new && is_forced {
            self.reclaimer.end_wait();
        }
        let mut plan = self.decide(&measured, is_new && !is_forced).await?;
        if plan.frees_nothing {
            plan.cutoffs_ns.clear();
        }

        stored.clock = Some(measured.clock);
        if matches!(limit, SizeLimit::Percent(_)) {
            let is_deleting = plan.purges_deleted || !plan.cutoffs_ns.is_empty();
            if is_deleting {
                self.deleted_at.set(time::now());
            }

            let is_long_after_deletion = time::now().since(self.deleted_at.get()) >= SHRINKS_WITHIN;
            if is_new || is_deleting || is_long_after_deletion || stored.file_system.is_none() {
                let deleted_bytes = plan.report.deleted_bytes * u64::from(is_deleting);
                stored.file_system = Some(file_system.accept(total_bytes, deleted_bytes));
            }
        } else {
            stored.file_system = None;
        }

        let file_system = stored.file_system;
        self.delete(&plan, stored, is_new).await?;
        self.problems.borrow_mut().update(&self.core, (&measured, &plan), file_system);
        if is_new { Ok(()) } else { Err(NotInForce::Unchanged) }
    }

    /// Starts to free the disk space that holds no samples visible to queries, and plans which
    /// blocks to delete for the rest of the excess over `retentionSize`. Fails if the limit
    /// `is_unconfirmed` and would delete so much that the operator must confirm it.
    async fn decide(
        &self,
        measured: &Measured,
        is_unconfirmed: bool,
    ) -> Result<SizePlan, NotInForce> {
        let Core { node, port, problems, shared, .. } = &*self.core;
        let whole = measured.plan(0);
        self.report.set(Some(whole.report));
        if measured.is_log_long {
            node.log().remove_reusable().await;
        }

        let awaited_bytes = self.reclaimer.awaited_bytes(measured, &whole);
        let plan = measured.plan(awaited_bytes);
        let pressure = SizePressure {
            cache_bytes_max: whole.cache_bytes_max,
            compacts_all: plan.lost_bytes < whole.lost_bytes,
        };
        port.call_all(|back| NodeMessage::SizePressure(pressure, back)).await.map_err(failed)?;

        let has_room = measured.usage.merge_bytes > 0 && whole.over_bytes == 0;
        shared.storage.periods.set_size_limit(has_room.then_some(measured.limit_bytes));

        if is_unconfirmed && whole.report.needs_force() {
            let error = NotInForce::SizeNeedsForce { percent: whole.report.deleted_percent };
            // Report the problem only if the deletion would need a confirmation even after the
            // space without visible samples is freed.
            let is_certain = plan.report.needs_force();
            problems.set(Topic::Retention, "size", is_certain.then(|| error.to_string()));
            return Err(error);
        }

        if !pressure.compacts_all {
            self.reclaimer.end_wait();
        }
        let keep = shared.settings.config.retention_size_keep;
        node.retention.uploads_early_after.set((plan.report.excess_bytes > 0).then_some(keep));
        Ok(plan)
    }

    async fn delete(
        &self,
        plan: &SizePlan,
        mut stored: SizeCutoffs,
        is_new: bool,
    ) -> Result<(), NotInForce> {
        let port = &self.core.port;
        if plan.purges_deleted {
            self.control_plane.purge_deleted(port, true).await.map_err(failed)?;
        }

        for (namespace, cutoff_ns) in &plan.cutoffs_ns {
            let stored_ns = stored.cutoffs_ns.entry(namespace.0).or_insert(i64::MIN);
            *stored_ns = (*stored_ns).max(*cutoff_ns);
            let before = Timestamp(*cutoff_ns);
            tracing::info!(namespace = namespace.0, %before, "deleting samples for retentionSize");
        }

        if is_new || !plan.cutoffs_ns.is_empty() {
            self.control_plane.set_size_cutoffs(port, stored).await.map_err(failed)?;
            self.saved_at.set(Some(time::now()));
            return Ok(());
        }

        let is_due = self.saved_at.get().is_none_or(|at| time::now().since(at) >= SAVE_EVERY);
        self.control_plane.note_size_state(stored);
        if is_due {
            self.saved_at.set(Some(time::now()));
            self.control_plane.save_size_state().await;
        }
        Ok(())
    }

    /// A dry run: what the size `limit` would delete now, if no other space could be freed. Samples
    /// younger than `keep` are never deleted.
    pub(super) async fn try_out(&self, limit: SizeLimit, keep: Duration) -> io::Result<SizeReport> {
        let is_in_force = self.core.shared.settings.config.retention_size == Some(limit);
        let known = self.control_plane.size_cutoffs().file_system.filter(|_| is_in_force);
        let measured = self.measure((limit, keep), |total| known.unwrap_or_default().bytes(total));
        let measured = measured.await?;

        let mut report = measured.plan(0).report;
        report.free_bytes = report.free_bytes.min(measured.space.available);
        Ok(report)
    }
}
