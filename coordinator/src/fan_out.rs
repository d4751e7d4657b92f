//! Sends a request to several cores of this node, and waits for their responses.
//!
//! In a cluster other nodes own data, too ([`crate::read`]). Each fans out to its own
//! cores here.

pub(crate) mod outbox;

use crate::message::Message;
use crate::result_cache::Change;
use m3_dbnode::error::FetchError;
use m3_dbnode::query_memory::QueryMemory;
use m3_dbnode::replica::Period;
use m3_dbnode::replica_merge::SecondReplica;
use m3_dbnode::request::{
    CoreRequest, EvaluateFragment, FindExemplars, FragmentResponse, ReadRaw, ReadSeries, Request,
    SearchLabels, StoreExemplars,
};
use m3_dbnode::storage::range_ns;
use m3_dbnode::tenant::QueryOwner;
use m3_io::mesh::Port;
use m3_io::time::{self, Monotonic};
use m3_io::{CoreId, Gone, PendingReply, all_arrived, oneshot};
use outbox::FragmentOutbox;
use std::sync::Arc;

/// A request to the cores that own data.
pub(crate) trait ToOwner: Request {
    /// Wraps the request in its message.
    fn into_message(core_request: CoreRequest<Self>) -> Message;

    /// The error in a core's response, so that a read can switch to another replica if a disk or
    /// the bucket has failed. Only requests that read block files for a client override this.
    fn error_of(_response: &Self::Response) -> Option<&FetchError> {
        None
    }

    /// The time ranges, each in one namespace, whose block files a replica needs to respond without
    /// another replica.
    fn periods(&self) -> Vec<Period> {
        Vec::new()
    }
}

impl ToOwner for EvaluateFragment {
    fn into_message(core_request: CoreRequest<Self>) -> Message {
        Message::Fragments(vec![core_request])
    }

    fn error_of(response: &Self::Response) -> Option<&FetchError> {
        response.partial.as_ref().err()
    }
}

impl ToOwner for ReadSeries {
    fn into_message(core_request: CoreRequest<Self>) -> Message {
        Message::Read(core_request)
    }

    fn error_of(response: &Self::Response) -> Option<&FetchError> {
        response.as_ref().err()
    }
}

impl ToOwner for ReadRaw {
    fn into_message(core_request: CoreRequest<Self>) -> Message {
        Message::Raw(core_request)
    }

    fn error_of(response: &Self::Response) -> Option<&FetchError> {
        response.as_ref().err()
    }

    fn periods(&self) -> Vec<Period> {
        let each = self.sources.iter().map(|source| {
            let (first_ns, last_ns) = self.reach.of_source(source, &self.sources, i64::MIN);
            Period { namespace: source.namespace, first_ns, last_ns }
        });
        each.collect()
    }
}

impl ToOwner for SearchLabels {
    fn into_message(core_request: CoreRequest<Self>) -> Message {
        Message::Metadata(core_request)
    }

    fn error_of(response: &Self::Response) -> Option<&FetchError> {
        response.as_ref().err()
    }

    fn periods(&self) -> Vec<Period> {
        let (first_ns, last_ns) = range_ns(self.start_ms, self.end_ms);
        vec![Period { namespace: self.namespace, first_ns, last_ns }]
    }
}

impl ToOwner for FindExemplars {
    fn into_message(core_request: CoreRequest<Self>) -> Message {
        Message::Exemplars(core_request)
    }
}

impl ToOwner for StoreExemplars {
    fn into_message(core_request: CoreRequest<Self>) -> Message {
        Message::WriteExemplars(core_request)
    }
}

/// The deadline and memory budget of a request to several cores.
#[derive(Clone)]
pub(crate) struct RequestLimits {
    pub deadline: Monotonic,
    /// The memory of the query, if the request belongs to one.
    pub budget: Option<Arc<QueryMemory>>,
    /// All metrics of the query, if they are known and its result may be cached.
    pub metrics: Vec<String>,
}

impl RequestLimits {
    pub(crate) fn owner(&self) -> Option<&QueryOwner> {
        self.budget.as_ref()?.owner()
    }

    /// The tenant of the read, if the read can see only that tenant's series.
    pub(crate) fn exclusive_tenant(&self) -> Option<&str> {
        self.owner().filter(|owner| owner.is_exclusive).map(|owner| owner.account.name.as_str())
    }
}

impl From<Monotonic> for RequestLimits {
    fn from(deadline: Monotonic) -> Self {
        Self { deadline, budget: None, metrics: Vec::new() }
    }
}

/// The results of the cores of one node.
pub(crate) struct NodeResults<T> {
    /// The node; `None` if that is this one.
    pub node: Option<Arc<str>>,
    /// In the order of its cores.
    pub responses: Vec<T>,
    /// For the result cache: the latest changes of stored samples that the node's cores, and those
    /// of its second replicas, knew of before they read.
    pub changes: Vec<Change>,
}

/// Sends each core its request, concurrently, and returns the responses in that order. `second` has
/// the samples of other replicas, which the cores merge with their own. Dropping the future cancels
/// the cores' work.
pub(crate) async fn send_each<R: ToOwner>(
    port: &Port<Message>,
    requests: impl IntoIterator<Item = (CoreId, R)>,
    limits: &RequestLimits,
    second: Option<&Arc<SecondReplica>>,
) -> Result<Vec<R::Response>, Gone> {
    let mut replies = Vec::new();
    for (owner, request) in requests {
        let (core_request, pending) = for_core(request, limits, second);
        port.send(owner, R::into_message(core_request)).await?;
        replies.push(pending);
    }
    receive_all(replies).await
}

/// Like [`send_each`], for the parts of queries that cores evaluate on their own series. Concurrent
/// requests to the same core share one message.
pub(crate) async fn send_each_shared(
    (port, outbox): (&Port<Message>, &FragmentOutbox),
    requests: Vec<(CoreId, EvaluateFragment)>,
    limits: &RequestLimits,
    second: Option<&Arc<SecondReplica>>,
) -> Result<Vec<FragmentResponse>, Gone> {
    let with_reply = |(owner, request)| {
        let (core_request, pending) = for_core(request, limits, second);
        ((owner, core_request), pending)
    };
    let (requests, replies) = requests.into_iter().map(with_reply).unzip();

    outbox.send(port, requests).await?;
    receive_all(replies).await
}

fn for_core<R: Request>(
    request: R,
    limits: &RequestLimits,
    second: Option<&Arc<SecondReplica>>,
) -> (CoreRequest<R>, PendingReply<R::Response>) {
    let (reply, pending) = oneshot();
    let time_left = limits.deadline.since(time::now());
    let budget = limits.budget.clone();
    (CoreRequest { request, time_left, budget, second: second.cloned(), reply }, pending)
}

async fn receive_all<T>(replies: Vec<PendingReply<T>>) -> Result<Vec<T>, Gone> {
    if replies.len() > 1 {
        all_arrived(&replies).await;
    }

    let mut responses = Vec::with_capacity(replies.len());
    for reply in replies {
        responses.push(reply.await?);
    }

    Ok(responses)
}
