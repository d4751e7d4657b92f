//! Reports the scrapes that were lost at shutdown because the node could not store them.
//!
//! A stopped node cannot show a problem, so it saves the number in its local store, and reports it
//! after the next start.

use crate::node::control_plane::ControlPlane;
use m3_status::problems::{Problems, Topic};
use std::cell::Cell;
use std::rc::Rc;

const KEY: &str = "_scraper.lost";

pub(super) struct Losses {
    pub control_plane: Rc<ControlPlane>,
    pub problems: Rc<Problems>,
    pub node: String,
    /// The scrapes that all cores together have lost so far.
    pub count: Cell<u64>,
}

impl Losses {
    pub(super) async fn record(&self, count: u64) {
        tracing::warn!(count, "the stop loses scrapes that could not be stored");
        self.count.update(|sum| sum + count);

        let text = self.count.get().to_string();
        // An error is ignored: if the disk is full, only the log line above reports the loss.
        let _ = self.control_plane.own_store().set(KEY, text.into_bytes()).await;
    }

    /// Reports the losses of the last stop, once.
    pub(super) async fn report(&self) {
        let store = self.control_plane.own_store();
        let Ok(Some(stored)) = store.get(KEY).await else { return };

        let node = &self.node;
        let text = format!(
            "node {node} has lost {} scrapes at its last stop, since it had no quorum, memory or \
             disk space to store them. Their targets have a gap, unless other nodes scraped them",
            String::from_utf8_lossy(&stored.value)
        );
        self.problems.note(Topic::Scraping, &format!("lost by {node}"), text);
        // If the key cannot be deleted, the next start repeats the report.
        let _ = store.delete(KEY).await;
    }
}
