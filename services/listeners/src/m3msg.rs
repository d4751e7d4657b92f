//! m3msg: stores the output of M3's aggregators, with one write per storage policy and read.
//!
//! The producer sends a message again until it is acknowledged. So a message is acknowledged when
//! it is durable, or when no retry could store it. A write has one outcome for all its samples: if
//! any can be retried, none is acknowledged, and storing the others again changes nothing.

use super::{LineStore, is_due};
use m3_formats::m3msg::{MESSAGE_BYTES_MAX, MessageId, Messages, PolicyBatch, write_ack};
use m3_io::time::Monotonic;
use m3_lines::server::{LineStats, Responder};
use m3_metric::StoragePolicy;
use m3_metric::fetch::StorageRestriction;
use m3_telemetry::M3msgStats;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// Receives the messages of one core's m3msg connections.
pub(super) struct M3msgHandler {
    store: Rc<LineStore>,
    blackhole_policies: Vec<StoragePolicy>,
    pub(super) sockets: Rc<LineStats>,
    counts: RefCell<M3msgStats>,
    /// When rejected messages were last logged.
    rejected_logged: Cell<Option<Monotonic>>,
    /// When unacknowledged messages were last logged.
    failed_logged: Cell<Option<Monotonic>>,
    /// When a message over the size limit was last logged.
    too_long_logged: Cell<Option<Monotonic>>,
}

impl M3msgHandler {
    pub(super) fn new(blackhole_policies: &[StoragePolicy], store: Rc<LineStore>) -> Self {
        Self {
            store,
            blackhole_policies: blackhole_policies.to_vec(),
            sockets: Rc::default(),
            counts: RefCell::default(),
            rejected_logged: Cell::new(None),
            failed_logged: Cell::new(None),
            too_long_logged: Cell::new(None),
        }
    }

    pub(super) fn stats(&self) -> M3msgStats {
        M3msgStats { sockets: self.sockets.snapshot(), ..*self.counts.borrow() }
    }

    /// Stores the messages of one policy. Returns those to acknowledge.
    async fn append(&self, messages: PolicyBatch) -> Vec<MessageId> {
        let PolicyBatch { policy, mut batch, ids } = messages;
        let count = ids.len() as u64;
        if self.blackhole_policies.contains(&policy) {
            self.counts.borrow_mut().blackholed += count;
            return ids;
        }

        let storage = StorageRestriction::Aggregated(policy);
        // As in M3, a policy without a namespace is retried: the namespace may be created.
        let why = match self.store.write(Some(&storage), &mut batch).await {
            Err(error) => error.to_string(),
            Ok(outcome) if outcome.retryable_count() > 0 => {
                outcome.retryable.last.or(outcome.unavailable.last).unwrap_or_default()
            }
            Ok(outcome) => {
                // Retrying at the series limit would hold back the series that are stored.
                let mut rejected = outcome.bad;
                rejected += outcome.exhausted;
                self.counts.borrow_mut().stored += count.saturating_sub(rejected.count);
                self.reject(rejected.count, rejected.last);
                return ids;
            }
        };

        self.counts.borrow_mut().unacknowledged += count;
        if is_due(&self.failed_logged) {
            let count = self.counts.borrow().unacknowledged;
            tracing::warn!(
                %policy,
                %why,
                count,
                "m3msg messages are not stored yet and will be sent again; count is the total so far"
            );
        }
        Vec::new()
    }

    fn reject(&self, count: u64, why: Option<String>) {
        self.counts.borrow_mut().rejected += count;
        if count > 0 && is_due(&self.rejected_logged) {
            let why = why.unwrap_or_default();
            let count = self.counts.borrow().rejected;
            tracing::warn!(
                %why,
                count,
                "dropped m3msg messages that can never be stored; count is the total so far"
            );
        }
    }
}

impl Responder for M3msgHandler {
    async fn respond(&self, mut part: &[u8]) -> Vec<u8> {
        let mut acks = Vec::new();
        // The listener passes complete frames only, so each round removes at least one.
        while !part.is_empty() {
            let Messages { batches, invalid, invalid_ids } = Messages::read(&mut part);
            self.reject(invalid.count, invalid.example);
            write_ack(&mut acks, &invalid_ids);
            for batch in batches {
                write_ack(&mut acks, &self.append(batch).await);
            }
        }

        acks
    }

    fn note_too_long(&self) {
        if is_due(&self.too_long_logged) {
            tracing::warn!(
                bytes_max = MESSAGE_BYTES_MAX,
                "closed an m3msg connection: a message is too long, or the client uses another \
                 protocol"
            );
        }
    }
}
