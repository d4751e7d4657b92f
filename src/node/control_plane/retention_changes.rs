//! The changes of retention that can still be undone, in the node's store (`cluster/FORMAT.md`).
//!
//! Invariant: all retentions reach the cores through [`ControlPlane::reload`], which notes them
//! here. So no way of changing one goes unreported.

use super::ControlPlane;
use m3_cluster::{Error, Kv};
use m3_dbnode::retention::{Change, FreedUntil, History, RetentionSettings};
use std::cell::{Cell, RefCell};
use std::time::Duration;

/// The key of this node's [`History`].
const HISTORY_KEY: &str = "_m3ring/retention-history";

#[derive(Default)]
pub(super) struct RetentionChanges {
    history: RefCell<History>,
    /// Whether an earlier run has stored a history; `None` until that is loaded.
    was_stored: Cell<Option<bool>>,
}

/// What a change of retention hides on this node.
pub(in crate::node) struct HiddenByChange {
    pub losses: Vec<String>,
    /// The uptime that is left to undo it.
    pub left: Duration,
}

impl ControlPlane {
    /// Records the retentions that are about to be in force.
    pub(super) async fn note_retention(&self, settings: RetentionSettings) -> Result<(), Error> {
        let RetentionChanges { history, was_stored } = &*self.retention_changes;
        if was_stored.get().is_none() {
            let stored = self.kv.get(HISTORY_KEY).await?;
            let stored = stored.and_then(|found| serde_json::from_slice(&found.value).ok());
            was_stored.set(Some(stored.is_some()));
            history.replace(stored.unwrap_or_default());
        }

        // A new node changes from the defaults to its cluster's retentions, and then gets samples
        // that those have hidden all along.
        let has_samples = was_stored.get() == Some(true)
            || self.extents.borrow().values().any(|extent| !extent.is_empty());
        history.borrow_mut().note_raised(&settings, self.time().now_ns());
        if history.borrow_mut().note(settings, self.exact_uptime_ms(), has_samples) {
            self.save_history().await;
        }
        Ok(())
    }

    /// Adds how far the shorter retentions that namespaces had may have freed their samples.
    pub(super) fn add_raised_namespaces(&self, freed: &mut FreedUntil) {
        for (number, until_ns) in self.retention_changes.history.borrow().freed_until_ns() {
            freed.note_namespace(*number, *until_ns);
        }
    }

    /// Forgets the changes that hide nothing or cannot be undone any more, and returns one that has
    /// yet to be measured.
    pub(in crate::node) async fn unmeasured_change(&self) -> Option<Change> {
        let history = &self.retention_changes.history;
        if history.borrow_mut().expire(self.exact_uptime_ms(), self.free_after_ms()) {
            self.save_history().await;
        }
        history.borrow().unmeasured()
    }

    pub(in crate::node) fn set_losses(&self, change: &Change, losses: Vec<String>) {
        self.retention_changes.history.borrow_mut().set_losses(change, losses);
    }

    /// What the oldest change hides that can still be undone.
    pub(in crate::node) fn hidden_by_change(&self) -> Option<HiddenByChange> {
        let history = self.retention_changes.history.borrow();
        let (losses, at_ms) = history.first_losses()?;
        let since = Duration::from_millis(self.exact_uptime_ms().saturating_sub(at_ms));
        Some(HiddenByChange {
            losses: losses.to_vec(),
            left: self.free_after.saturating_sub(since),
        })
    }

    async fn save_history(&self) {
        let document = serde_json::to_vec(&self.retention_changes.history);
        let document = document.expect("all its keys are strings or numbers");
        if let Err(error) = self.kv.set(HISTORY_KEY, document).await {
            tracing::warn!(%error, "after a restart, a change of retention may go unreported");
        }
    }
}
