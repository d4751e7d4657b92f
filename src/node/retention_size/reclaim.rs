//! Frees the space that holds no visible samples, and decides how long the deletion of visible
//! samples waits for that.
//!
//! Deleted series, and samples that retention rules hide, are removed by rewriting their blocks.
//! Flushes shorten the commit log, and compactions remove duplicates. All that takes time, and
//! meanwhile the node may exceed its limit.
//!
//! Invariant: a wait ends after [`WAIT_MAX`], or when the node has grown by a quarter of its limit.

use super::usage::Measured;
use crate::node::retention::Retention;
use m3_coordinator::{CoordinatorError, ExpiredBlocks};
use m3_dbnode::retention::SizePlan;
use m3_dbnode::storage::{Expiry, lacking_bytes};
use m3_io::Notify;
use m3_io::time::{self, Monotonic};
use m3_status::problems::Topic;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

const WAIT_MAX: Duration = Duration::from_secs(3600);
/// If the disk is nearly full, visible samples are deleted after this shorter wait, but only as
/// many as the disk needs.
const FULL_DISK_WAIT_MAX: Duration = Duration::from_secs(30);
/// During a wait the node may grow by 1/4 of its limit, but by at most half of the disk's free
/// space.
const GROWTH_PART: u64 = 4;
/// After this many failed attempts, the current wait no longer tries to free hidden and deleted
/// samples.
const FAILURES_MAX: u32 = 3;

/// A period in which the node exceeds its limit, and postpones deleting visible samples while it
/// frees other space.
struct Wait {
    since: Monotonic,
    used_bytes_max: u64,
    /// By how much the node exceeded its limit at the last check.
    over_bytes: u64,
    now_ns: i64,
    /// The digest of the retention rules whose hidden samples are all freed.
    freed_rules: Option<u32>,
    failures: u32,
    has_failed: bool,
}

pub(super) struct Reclaimer {
    retention: Rc<Retention>,
    wait: RefCell<Option<Wait>>,
    /// Whether a check has left work for [`Self::free_some`].
    has_work: Cell<bool>,
    wakeup: Notify,
}

impl Reclaimer {
    pub(super) fn new(retention: Rc<Retention>) -> Self {
        Self {
            retention,
            wait: RefCell::new(None),
            has_work: Cell::new(false),
            wakeup: Notify::new(),
        }
    }

    /// How many bytes flushes, compactions and the removal of deleted or expired samples may still
    /// free; `u64::MAX` if that is unknown. `retentionSize` waits for these bytes instead of
    /// deleting as many bytes of visible samples. The wait starts when `plan` would first delete
    /// visible samples, and is limited.
    pub(super) fn awaited_bytes(&self, measured: &Measured, plan: &SizePlan) -> u64 {
        if plan.lost_bytes == 0 || plan.frees_nothing {
            self.end_wait();
            return 0;
        }

        let used_bytes = plan.report.used_bytes;
        let growth_bytes = (measured.limit_bytes / GROWTH_PART).min(measured.space.available / 2);
        let mut wait = self.wait.borrow_mut();
        let wait = wait.get_or_insert_with(|| Wait {
            since: time::now(),
            used_bytes_max: used_bytes + growth_bytes,
            over_bytes: 0,
            now_ns: 0,
            freed_rules: None,
            failures: 0,
            has_failed: false,
        });
        wait.over_bytes = plan.over_bytes;
        wait.now_ns = measured.now_ns;

        let waited = time::now().since(wait.since);
        if waited >= WAIT_MAX || used_bytes > wait.used_bytes_max {
            return 0;
        }

        let has_work =
            wait.failures < FAILURES_MAX && (self.has_tombstones() || self.expiry(wait).is_some());
        self.has_work.set(has_work && !measured.is_replaying);
        self.wakeup.notify_waiters();

        // How much space hidden and deleted samples take is known only once they are freed. Until
        // then, assume that freeing them gets the node below the limit.
        let is_unknown = has_work || self.retention.is_checking_change();
        let awaited_bytes = if is_unknown { u64::MAX } else { measured.transient_bytes };

        // Freeing samples rewrites blocks, which itself needs free space. So on a nearly full disk,
        // once a rewrite has failed or a short wait has passed, lower the result so that enough
        // visible samples are deleted to free `lacking_bytes`.
        let lacking_bytes = lacking_bytes(measured.space);
        if lacking_bytes > 0 && (waited >= FULL_DISK_WAIT_MAX || wait.has_failed) {
            return awaited_bytes.min(plan.over_bytes.saturating_sub(lacking_bytes));
        }
        awaited_bytes
    }

    pub(super) fn end_wait(&self) {
        self.wait.replace(None);
        self.has_work.set(false);
    }

    fn has_tombstones(&self) -> bool {
        let node = &self.retention.core.node;
        node.catalog().storage().into_iter().any(|(id, _)| {
            node.deleter.tombstones(id).iter().any(|one| one.stamp_ms == 0 && one.is_deletion())
        })
    }

    /// The samples that the retention rules in force hide from queries now. `None` if there are no
    /// rules, or if those samples were already removed from disk during `wait`, the current attempt
    /// to get below `retentionSize` without deleting visible samples.
    fn expiry(&self, wait: &Wait) -> Option<Expiry> {
        let catalog = self.retention.core.node.catalog();
        let retentions = catalog.retentions.clone()?;
        (wait.freed_rules != Some(retentions.digest)).then(|| Expiry {
            retentions,
            now_ns: catalog.retention_now_ns(wait.now_ns),
            namespaces_digest: catalog.namespaces_digest,
        })
    }

    /// Waits until a check of `retentionSize` has found deleted samples, or ones that retention
    /// rules hide, and removes a part of them from disk. The caller must then run another check,
    /// which decides whether more has to be freed.
    pub(super) async fn free_some(&self, blocks: &mut ExpiredBlocks) {
        while !self.has_work.take() {
            self.wakeup.notified().await;
        }

        // Free deleted samples before hidden ones: a change of retention can still bring hidden
        // samples back.
        let core = &self.retention.core;
        let freed = if self.has_tombstones() {
            core.coordinator.deleter.lead_cleaning().await
        } else {
            self.free_hidden(blocks).await
        };

        if let Some(wait) = self.wait.borrow_mut().as_mut() {
            wait.has_failed = freed.is_err();
            wait.failures += u32::from(wait.has_failed);
        }
        if let Some(error) = freed.err().filter(|_| !core.stop.is_closed()) {
            let text = format!(
                "retentionSize cannot free hidden or deleted samples, and will delete the oldest \
                 visible ones instead: {error}"
            );
            core.problems.note(Topic::Retention, "size: freeing", text);
        }
    }

    async fn free_hidden(&self, blocks: &mut ExpiredBlocks) -> Result<(), CoordinatorError> {
        let Retention { core, control_plane, .. } = &*self.retention;
        let work = |wait: &Wait| Some((self.expiry(wait)?, wait.over_bytes));
        let Some((expiry, over_bytes)) = self.wait.borrow().as_ref().and_then(work) else {
            return Ok(());
        };

        let freed =
            core.coordinator.deleter.free_expired(&expiry, blocks, Some(over_bytes)).await?;
        if let Some(wait) = self.wait.borrow_mut().as_mut().filter(|_| freed.is_complete) {
            wait.freed_rules = Some(expiry.retentions.digest);
        }

        if freed.bytes > 0 && control_plane.hidden_by_change().is_some() {
            let text = "retentionSize has freed samples that a change of retention hides, before \
                        blocks.freeAfter has passed. Undoing the change does not bring those back";
            core.problems.note(Topic::Retention, "size: hidden", text.to_owned());
        }
        Ok(())
    }
}
