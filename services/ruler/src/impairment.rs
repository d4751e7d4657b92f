//! Finds out whether this node should leave its groups to the others, although it has a quorum.

use crate::leaders::{POLL_EVERY, PROBE_WITHIN, PeerRequest};
use crate::manager::Manager;
use crate::notifier::Entries;
use m3_io::budget::Share;
use m3_io::time;

#[derive(Debug, thiserror::Error)]
enum Impairment {
    #[error("is at its memory.limit")]
    Memory,
    /// Holds the entries of `alerting.alertmanagers` that a peer can reach.
    #[error("cannot reach an Alertmanager that other nodes reach")]
    Alertmanagers(Entries),
    #[error("has started without the operator's Alertmanagers and external labels")]
    Operator,
}

impl Manager {
    /// Keeps [`Self::is_impaired`] current: whether this node should leave its rule groups to other
    /// nodes, because its memory is full, it cannot reach an Alertmanager that they reach, or it
    /// lacks the Prometheus operator's configuration. Never returns.
    pub(crate) async fn watch_impairment(&self) {
        let mut impairment = None;
        let mut was_full = true;

        loop {
            self.wait_until(|| !self.groups.borrow().is_empty() || self.is_impaired.get()).await;
            // Memory may be full for a moment before a flush, so it must be full in two checks in a
            // row.
            let is_full = self.is_memory_full();
            let stays_full = std::mem::replace(&mut was_full, is_full) && is_full;

            impairment = match impairment {
                _ if !self.is_placed() => None,
                Some(known) => self.lasts(&known).await.then_some(known),
                None if self.lacks_operator_file() => Some(Impairment::Operator),
                None if stays_full => Some(Impairment::Memory),
                None if self.env.notifier.take_failure() => self.compare_alertmanagers().await,
                None => None,
            };

            self.is_impaired.set(impairment.is_some());
            let text = impairment.as_ref().map(|why| {
                format!("node {} {why}, and leaves its rule groups to healthy nodes", self.me())
            });
            self.set_problem("impairment", text);
            time::sleep(POLL_EVERY).await;
        }
    }

    fn is_memory_full(&self) -> bool {
        self.env.core.shared.storage.memory.is_nearly_full()
    }

    /// Whether the node has not loaded the Prometheus operator's configuration, or loaded it too
    /// late to apply its external labels. The node's alerts would then reach no Alertmanager, or
    /// have other labels than those of the other nodes.
    fn lacks_operator_file(&self) -> bool {
        let operator = &self.env.config().operator;
        let output = self.discoverer.operator.output();
        let lacks_labels = !operator.at_start.is_loaded && !output.external_labels.is_empty();
        operator.file.is_some() && (!output.is_loaded || lacks_labels)
    }

    async fn lasts(&self, impairment: &Impairment) -> bool {
        let budget = self.env.budget();
        match impairment {
            Impairment::Memory => {
                self.is_memory_full() || !budget.has_room(budget.share(Share::RulesResume))
            }
            Impairment::Operator => self.lacks_operator_file(),
            Impairment::Alertmanagers(wanted) => {
                !self.env.notifier.probe(PROBE_WITHIN).await.is_superset(wanted)
            }
        }
    }

    /// Returns a reason to leave this node's rule groups to others if some peer reaches every
    /// Alertmanager that this node reaches, and more.
    async fn compare_alertmanagers(&self) -> Option<Impairment> {
        let configured = self.entries.borrow().len();
        let own = self.env.notifier.probe(PROBE_WITHIN).await;
        if own.len() == configured {
            return None;
        }

        let responses = self.ask_peers(&PeerRequest::Probe).await;
        let wanted = responses.iter().find_map(|(_, json)| {
            let mut theirs: Entries = serde_json::from_slice(json).ok()?;
            theirs.retain(|entry| *entry < configured);
            (theirs != own && theirs.is_superset(&own)).then_some(theirs)
        });

        // This node probes again, since the Alertmanager may have come back between its first probe
        // and the peer's.
        let impairment = Impairment::Alertmanagers(wanted?);
        self.lasts(&impairment).await.then_some(impairment)
    }
}
