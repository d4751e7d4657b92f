//! Whether this replica has all that it acknowledged, and who is told.
//!
//! The node itself knows, by the mark in its directory, and refuses reads while it lacks something.
//! A key in etcd only saves the others from asking it in vain. So neither a loss nor its end needs
//! etcd to be safe.

use super::ControlPlane;
use super::common::Common;
use m3_cluster::{Error, Kv};
use serde_json::json;
use std::sync::Arc;

impl ControlPlane {
    /// Looks at the mark again when all cores have read their logs, before any serves.
    pub(in crate::node) async fn look_for_loss(&self) {
        let Some(common) = &self.common else { return };
        common.is_whole.set(common.mark.is_set().await);
        if let Some(before) = common.view.take() {
            let view = (*before).clone().with_own_state(common.host_id(), common.is_whole.get());
            common.tell_standing(Some(&before), &view);
            common.view.replace(Some(Arc::new(view)));
        }
    }

    /// Whether the node serves shards of which it has lost samples.
    pub(in crate::node) fn has_lost(&self) -> bool {
        let has_lost = |common: &Common| !common.is_whole.get() && common.is_said_to_lack();
        self.common.as_ref().is_some_and(has_lost)
    }

    /// Notes that the node lacks nothing. The cores hear of it with the next view.
    pub(in crate::node) async fn set_whole(&self) -> Result<(), String> {
        let Some(common) = &self.common else { return Ok(()) };
        common.mark.set(0).await?;
        common.set_served(&self.kv).await.map_err(|error| error.to_string())?;
        common.is_whole.set(true);
        Ok(())
    }
}

impl Common {
    /// Whether the cores were told that this node lacks samples.
    pub(super) fn is_said_to_lack(&self) -> bool {
        self.view.borrow().as_ref().is_some_and(|view| view.incomplete.contains(self.host_id()))
    }

    /// Has etcd say what the cores were told.
    pub(super) async fn publish_loss(&self) -> Result<(), Error> {
        let key = format!("{}{}", self.scope.incomplete_prefix(), self.host_id());
        let is_published = self.adopted.borrow().contains_key(&key);
        match (self.is_said_to_lack(), is_published) {
            (true, false) => {
                let why = json!({ "reason": "the data directory was empty, damaged or restored" });
                self.etcd().set(&key, why.to_string().into_bytes()).await.map(drop)
            }
            (false, true) => self.etcd().delete(&key).await.map(drop),
            _ => Ok(()),
        }
    }
}
