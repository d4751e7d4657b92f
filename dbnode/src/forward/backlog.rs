//! The backlogs of tenants that a forwarding target has throttled: the time spans for which all
//! series of such a tenant have yet to be sent. Each node has a copy in its late-windows files,
//! and the leader sends their union.
//!
//! Invariant: a span is removed only if nothing was added to it since its sending began.

use super::TargetId;
use crate::downsample::Spans;
use crate::throttled::{TenantSpan, ThrottledTenant};
use std::collections::BTreeMap;

/// Change a node's copy of a target's backlogs, and return the first span of each tenant.
#[derive(Clone, Debug, Default)]
pub struct BacklogRequest {
    pub target: TargetId,
    pub added: Vec<TenantSpan>,
    /// A span whose sending begins or, with `is_sent`, has ended.
    pub sending: Option<TenantSpan>,
    pub is_sent: bool,
    /// Tells that sending from those of another leader.
    pub job: i64,
}

#[derive(Default)]
struct Backlog {
    spans: Spans,
    /// A job and the span that it sends.
    sending: Option<(i64, (i64, i64))>,
}

/// The backlogs of one target. None is empty.
#[derive(Default)]
pub(super) struct Backlogs(BTreeMap<ThrottledTenant, Backlog>);

impl Backlogs {
    pub(super) fn add(&mut self, (tenant, (from_ns, to_ns)): TenantSpan) {
        if from_ns < to_ns {
            let backlog = self.0.entry(tenant).or_default();
            backlog.spans.add_aligned((from_ns, to_ns), 1);
            backlog.sending.take_if(|(_, sent)| sent.0 < to_ns && from_ns < sent.1);
        }
    }

    pub(super) fn apply(&mut self, request: BacklogRequest) {
        request.added.into_iter().for_each(|span| self.add(span));

        let Some((tenant, span)) = request.sending else { return };
        let Some(backlog) = self.0.get_mut(&tenant) else { return };
        if !request.is_sent {
            backlog.sending = Some((request.job, span));
        } else if backlog.sending.take_if(|begun| *begun == (request.job, span)).is_some() {
            backlog.spans.remove(span);
            if backlog.spans == Spans::default() {
                self.0.remove(&tenant);
            }
        }
    }

    /// The first `count` spans of each tenant.
    pub(super) fn spans(&self, count: usize) -> impl Iterator<Item = TenantSpan> {
        self.0.iter().flat_map(move |(tenant, backlog)| {
            backlog.spans.iter().take(count).map(|span| (tenant.clone(), span))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_span_stays_unless_one_job_has_sent_all_that_was_added_to_it() {
        let of = |span| (ThrottledTenant::new("team", "a").unwrap(), span);
        let step = |job, is_sent| BacklogRequest {
            sending: Some(of((10, 20))),
            is_sent,
            job,
            ..BacklogRequest::default()
        };

        for (added, job, left) in [
            ((20, 40), 1, &[(0, 10), (20, 40)][..]),
            ((19, 40), 1, &[(0, 40)]),
            ((20, 40), 2, &[(0, 40)]),
        ] {
            let mut backlogs = Backlogs::default();
            backlogs.add(of((0, 30)));
            backlogs.apply(step(1, false));
            backlogs.add(of(added));
            backlogs.apply(step(job, true));
            assert_eq!(Vec::from_iter(backlogs.spans(9).map(|(_, span)| span)), left);
        }
    }
}
