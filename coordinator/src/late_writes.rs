//! Notices senders that deliver a backlog, so that rules can wait for it after an outage.

use m3_metric::{Span, WriteBatch};
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

/// Samples are late from this age on. Those from another site take longer in any case.
const LATE_AFTER: Span = Span::from_s(10);
const FORWARDED_LATE_AFTER: Span = Span::from_s(40);
/// A backlog has ended when no late sample has come for this long.
const QUIET: Span = Span::from_s(4);
/// All cores read the time, so it changes only in such steps.
const RESOLUTION: Span = Span::from_s(1);

/// When a core of this node last received late samples.
#[derive(Debug, Default)]
pub struct LateWrites(AtomicI64);

impl LateWrites {
    /// Senders write in the order of time, so one sample stands for the batch.
    pub(crate) fn note(&self, batch: &WriteBatch, is_forwarded: bool, now_ns: i64) {
        let late_after = if is_forwarded { FORWARDED_LATE_AFTER } else { LATE_AFTER };
        let first = batch.samples.as_slice().first();
        if first.is_some_and(|sample| sample.timestamp.0 < now_ns - late_after.0)
            && !self.is_within(RESOLUTION, now_ns)
        {
            self.0.store(now_ns, Relaxed);
        }
    }

    #[must_use]
    pub fn are_arriving(&self, now_ns: i64) -> bool {
        self.is_within(QUIET, now_ns)
    }

    fn is_within(&self, span: Span, now_ns: i64) -> bool {
        self.0.load(Relaxed).abs_diff(now_ns) < span.0.unsigned_abs()
    }
}
