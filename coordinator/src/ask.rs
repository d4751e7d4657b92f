//! The one place where a request goes to several cores of this node and their answers are waited
//! for.
//!
//! In a cluster other nodes own data, too ([`crate::cluster::read`]). Each asks its own cores here.

use crate::message::Message;
use crate::{Coordinator, CoordinatorError};
use m3_dbnode::query_memory::QueryMemory;
use m3_dbnode::replica::Period;
use m3_dbnode::request::{
    Asked, EvaluateFragment, FindExemplars, ReadRaw, ReadSeries, Request, SearchLabels,
    StoreExemplars,
};
use m3_dbnode::second::SecondReplica;
use m3_dbnode::storage::range_ns;
use m3_io::mesh::Port;
use m3_io::time::{self, Monotonic};
use m3_io::{CoreId, Gone, PendingReply, oneshot};
use std::sync::Arc;

/// A request that owners of data are asked.
pub(crate) trait ToOwner: Request {
    /// The message that carries it.
    fn enclose(asked: Asked<Self>) -> Message;

    /// The periods whose block files a replica needs to answer it alone.
    fn periods(&self) -> Vec<Period> {
        Vec::new()
    }
}

impl ToOwner for EvaluateFragment {
    fn enclose(asked: Asked<Self>) -> Message {
        Message::Fragment(Box::new(asked))
    }
}

impl ToOwner for ReadSeries {
    fn enclose(asked: Asked<Self>) -> Message {
        Message::Read(asked)
    }
}

impl ToOwner for ReadRaw {
    fn enclose(asked: Asked<Self>) -> Message {
        Message::Raw(asked)
    }

    fn periods(&self) -> Vec<Period> {
        let each = self.sources.iter().map(|source| {
            let (first_ns, last_ns) = self.reach.at(source.resolution_ms, i64::MIN);
            Period { namespace: source.namespace, first_ns, last_ns }
        });
        each.collect()
    }
}

impl ToOwner for SearchLabels {
    fn enclose(asked: Asked<Self>) -> Message {
        Message::Metadata(asked)
    }

    fn periods(&self) -> Vec<Period> {
        let (first_ns, last_ns) = range_ns(self.start_ms, self.end_ms);
        vec![Period { namespace: self.namespace, first_ns, last_ns }]
    }
}

impl ToOwner for FindExemplars {
    fn enclose(asked: Asked<Self>) -> Message {
        Message::Exemplars(asked)
    }
}

impl ToOwner for StoreExemplars {
    fn enclose(asked: Asked<Self>) -> Message {
        Message::WriteExemplars(asked)
    }
}

/// What holds for the answers of several owners.
#[derive(Clone)]
pub(crate) struct Terms {
    /// When the time is up.
    pub deadline: Monotonic,
    /// The memory of the query that asks, if one does.
    pub budget: Option<Arc<QueryMemory>>,
}

impl From<Monotonic> for Terms {
    fn from(deadline: Monotonic) -> Self {
        Self { deadline, budget: None }
    }
}

/// Answers that are on their way, in the order of the owners. Those that nobody waits for any more
/// are given up by their owners.
pub(crate) struct Answers<T>(Vec<PendingReply<T>>);

impl<T: Send> Answers<T> {
    /// Waits for all of them.
    ///
    /// # Errors
    /// An owner does not answer.
    pub(crate) async fn all(self) -> Result<Vec<T>, Gone> {
        let mut answers = Vec::with_capacity(self.0.len());
        for reply in self.0 {
            answers.push(reply.await?);
        }
        Ok(answers)
    }
}

/// Asks each of some cores something, at the same time. They merge what they have with what there
/// is of `second` replicas.
///
/// # Errors
/// A core takes no more requests.
pub(crate) async fn ask_each<R: ToOwner>(
    port: &Port<Message>,
    requests: impl IntoIterator<Item = (CoreId, R)>,
    terms: &Terms,
    second: Option<&Arc<SecondReplica>>,
) -> Result<Answers<R::Answer>, Gone> {
    let mut waiting = Vec::new();
    for (owner, request) in requests {
        let (reply, answer) = oneshot();
        let time_left = terms.deadline.since(time::now());
        let (budget, second) = (terms.budget.clone(), second.cloned());
        let asked = Asked { request, time_left, budget, second, reply };
        port.send(owner, R::enclose(asked)).await?;
        waiting.push(answer);
    }
    Ok(Answers(waiting))
}

impl Coordinator {
    /// Asks each of some cores something, at the same time.
    ///
    /// # Errors
    /// A core takes no more requests.
    pub(crate) async fn ask_each<R: ToOwner>(
        &self,
        requests: impl IntoIterator<Item = (CoreId, R)>,
        terms: &Terms,
    ) -> Result<Answers<R::Answer>, CoordinatorError> {
        Ok(ask_each(&self.port, requests, terms, None).await?)
    }

    /// Asks all cores the same, at the same time.
    ///
    /// # Errors
    /// As [`Self::ask_each`].
    pub(crate) async fn ask_cores<R: ToOwner>(
        &self,
        request: &R,
        terms: &Terms,
    ) -> Result<Answers<R::Answer>, CoordinatorError> {
        self.ask_each(self.cores().map(|owner| (owner, request.clone())), terms).await
    }
}
