//! Sends the backlogs of throttled tenants, beside the leader's job and at each tenant's rate.
//!
//! While a tenant has a backlog, the job adds its further samples to it, so that they do not
//! compete with the earlier ones. Tenants take turns, each with the first windows of its backlog.

use super::leader::{JOB_TIME, Job, SPAN_AT_ONCE};
use super::{Forwarder, Target};
use crate::jobs::LeaderTurn;
use crate::message::Message;
use crate::message::forward::ForwardMessage;
use crate::message::windows::WindowsError;
use crate::rpc::TenantBacklogs;
use m3_dbnode::forward::{BacklogRequest, SampleSet, TenantSpan, ThrottledTenant};
use m3_io::mesh::Port;
use m3_io::time::{self, Monotonic};
use m3_io::{Gone, Notify, boxed};
use std::cell::RefCell;
use std::collections::BTreeMap;

/// How many tenants' backlogs are sent to one target at once.
pub const BACKLOGS_AT_ONCE: usize = 4;

/// Has all cores of this node handle a request.
pub(crate) async fn change_backlogs(
    port: &Port<Message>,
    request: &BacklogRequest,
) -> Result<TenantBacklogs, Gone> {
    let message = |back| ForwardMessage::Backlogs(request.clone(), back).into();
    Ok(TenantBacklogs { cores: port.call_all(message).await? })
}

#[derive(Clone, Copy, Default)]
struct Queued {
    /// The first span of the backlog; `None` if nothing is left.
    span: Option<(i64, i64)>,
    /// The next turn has two to the power of this many windows.
    doublings: u32,
    last_turn: Option<Monotonic>,
    is_sending: bool,
}

/// The tenants that have a backlog for one target.
pub(super) struct BacklogQueue {
    tenants: RefCell<BTreeMap<ThrottledTenant, Queued>>,
    changed: Notify,
}

impl BacklogQueue {
    pub(super) fn new() -> Self {
        Self { tenants: RefCell::default(), changed: Notify::new() }
    }

    pub(super) fn tenants(&self) -> Vec<ThrottledTenant> {
        self.tenants.borrow().keys().cloned().collect()
    }

    /// Replaces the backlogs with those that the nodes have reported.
    fn set(&self, spans: impl IntoIterator<Item = TenantSpan>) {
        let mut tenants = self.tenants.borrow_mut();
        tenants.values_mut().for_each(|queued| queued.span = None);
        for (tenant, span) in spans {
            let first = tenants.entry(tenant).or_default().span.get_or_insert(span);
            *first = span.min(*first);
        }

        tenants.retain(|_, queued| queued.span.is_some() || queued.is_sending);
        if !tenants.is_empty() {
            self.changed.notify_waiters();
        }
    }

    /// Begins the turn of the tenant that has waited longest, and returns its number of windows.
    fn begin_turn(&self) -> Option<(TenantSpan, i64)> {
        let mut tenants = self.tenants.borrow_mut();
        let waiting = tenants.iter_mut().filter(|(_, queued)| !queued.is_sending);
        let (tenant, queued) = waiting.min_by_key(|(_, queued)| queued.last_turn)?;
        let span = queued.span.expect("a tenant without a backlog stays only during its turn");

        queued.is_sending = true;
        queued.last_turn = Some(time::now());
        Some(((tenant.clone(), span), 1 << queued.doublings))
    }

    /// `is_full` says whether the turn has sent as many windows as it was allowed to.
    fn end_turn(&self, tenant: &ThrottledTenant, is_full: bool) {
        let mut tenants = self.tenants.borrow_mut();
        let queued = tenants.get_mut(tenant).expect("a tenant stays during its turn");
        queued.is_sending = false;

        if queued.span.is_none() {
            tenants.remove(tenant);
        } else if queued.last_turn.is_some_and(|begun| time::now().since(begun) > JOB_TIME) {
            queued.doublings = queued.doublings.saturating_sub(1);
        } else {
            queued.doublings += u32::from(is_full);
        }
    }
}

impl Target {
    /// Waits until a backlog can be sent.
    pub async fn has_backlog(&self) {
        while self.backlogs.tenants.borrow().values().all(|queued| queued.is_sending) {
            self.backlogs.changed.notified().await;
        }
    }
}

impl Forwarder {
    /// Sends the first windows of one tenant's backlog, and returns whether it did. On core 0. It
    /// may be canceled only when the node stops.
    #[boxed]
    pub async fn forward_backlog(&self, target: &Target) -> Result<bool, WindowsError> {
        let Some(((tenant, (from_ns, to_ns)), windows)) = target.backlogs.begin_turn() else {
            return Ok(false);
        };
        let node = &self.fetcher.node;
        let kept_ns = node.kept_from(node.catalog().unaggregated().id);
        let span_ns = self.interval().0.saturating_mul(windows).min(SPAN_AT_ONCE.0);
        let until_ns = from_ns.max(kept_ns).saturating_add(span_ns).min(to_ns);

        let sent = self.send_backlog(target, (tenant.clone(), (from_ns, until_ns)), kept_ns).await;
        let is_full = matches!(sent, Ok(true)) && until_ns < to_ns && span_ns < SPAN_AT_ONCE.0;
        target.backlogs.end_turn(&tenant, is_full);
        sent.inspect_err(|why| target.note_failure(why))
    }

    /// Sends what is kept of a span and removes it, unless another node leads.
    async fn send_backlog(
        &self,
        target: &Target,
        span: TenantSpan,
        kept_ns: i64,
    ) -> Result<bool, WindowsError> {
        let Some(mut turn) = LeaderTurn::beside(self.schedule(target)).await? else {
            target.backlogs.set([]);
            return Ok(false);
        };
        let avoided = target.avoided.borrow().clone();
        turn.failed.extend(avoided.into_iter().flat_map(|(nodes, _)| nodes));

        let mut job = Job { forwarder: self, target, turn, number: self.fetcher.node.now_ns() };
        let begin = BacklogRequest { sending: Some(span.clone()), ..BacklogRequest::default() };
        job.call_backlogs(begin.clone()).await?;

        let (tenant, (from_ns, to_ns)) = span;
        let every = (kept_ns < to_ns).then(|| (from_ns.max(kept_ns), to_ns - 1));
        if let Some(mut request) = job.request_for(SampleSet { every, series: Vec::new() }) {
            request.read.matchers.push(tenant.matcher());
            request.is_backlog = true;
            job.send_shards(&request).await?;
        }
        if from_ns < kept_ns {
            let name = target.name();
            let tenant = tenant.name;
            tracing::warn!(name, tenant, "samples have expired before they could be forwarded");
        }

        job.call_backlogs(BacklogRequest { is_sent: true, ..begin }).await?;
        Ok(true)
    }
}

impl Job<'_> {
    /// Adds spans to the backlogs. Fails unless most of the polled nodes have them on disk.
    pub(super) async fn defer(&self, added: Vec<TenantSpan>) -> Result<(), WindowsError> {
        if added.is_empty() {
            return Ok(());
        }

        let stored =
            self.call_backlogs(BacklogRequest { added, ..BacklogRequest::default() }).await?;
        let nodes = self.turn.poll.nodes.len();
        if stored <= nodes / 2 {
            return Err(WindowsError::BacklogNotStored { stored, nodes });
        }
        Ok(())
    }

    /// Sends a request to the polled nodes, and queues the backlogs that they have afterwards.
    /// Returns how many nodes have carried it out.
    pub(super) async fn call_backlogs(&self, request: BacklogRequest) -> Result<usize, Gone> {
        let request = BacklogRequest { target: self.target.id, job: self.number, ..request };
        let pending = self.call_others(&request);
        let mut nodes = vec![change_backlogs(&self.forwarder.fetcher.port, &request).await?];
        for response in pending {
            nodes.extend(response.await.ok());
        }

        let count = nodes.iter().filter(|node| node.cores.iter().all(Option::is_some)).count();
        self.target.backlogs.set(nodes.into_iter().flat_map(|node| node.cores).flatten().flatten());
        Ok(count)
    }
}
