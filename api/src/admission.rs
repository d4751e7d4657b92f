//! Runs a call that reads series within the limits of the core's [`Admission`].
//!
//! [`Admission`]: m3_coordinator::admission::Admission

use crate::CallHandler;
use m3_coordinator::admission::{AdmissionCounts, Fingerprint};
use m3_coordinator::queries::QueryGuard;
use m3_http::api::{ApiError, Call, QueryOptions, Reply};
use m3_http::message::Request;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::pin::pin;
use std::rc::Rc;

impl CallHandler {
    #[must_use]
    pub fn admission_counts(&self) -> AdmissionCounts {
        self.admission.counts()
    }

    /// Dispatches a read when it is admitted. Its wait counts toward its timeout.
    pub(crate) async fn dispatch_admitted(
        &self,
        mut call: Call,
        request: &Request,
        fingerprint: Fingerprint,
        listed: &Rc<QueryGuard>,
    ) -> Result<Reply, ApiError> {
        let options = options_of(&mut call);
        let is_local = options.as_ref().is_some_and(|options| options.is_local);
        let timeout = options.map_or(self.shared.settings.config.query.timeout, |of| of.timeout);
        let dispatch = |call| self.dispatch(call, &request.body, Some(listed));

        let mut ticket = self.admission.enter(client_of(request, is_local), fingerprint);
        if ticket.deserves_trial()
            && let Some(copy) = copy_of(&call)
            && let Some(result) = ticket.run_trial(pin!(dispatch(copy)), timeout).await
        {
            return result;
        }

        let time_left = ticket.wait(timeout).await;
        let time_left = time_left.map_err(|error| ApiError::exhausted(error.to_string()))?;
        if let Some(options) = options_of(&mut call) {
            options.timeout = time_left;
        }
        ticket.run(pin!(dispatch(call))).await
    }
}

/// Identifies whose share a read takes: that of its tenants, or else of its user and address.
///
/// Reads that ask no other site have a share of their own. Otherwise two sites could fill their
/// slots with queries that wait for each other.
fn client_of(request: &Request, is_local: bool) -> u64 {
    let hasher = BuildHasherDefault::<DefaultHasher>::default();
    let user = request.user.as_deref();
    match user.and_then(|user| user.tenants.as_ref()) {
        Some(tenants) => hasher.hash_one((is_local, &tenants.names)),
        None => {
            let address = request.peer.map(|peer| peer.ip());
            hasher.hash_one((is_local, user.map(|user| &user.name), address))
        }
    }
}

/// The options of a read whose timeout is for the whole request, unlike that of an export.
fn options_of(call: &mut Call) -> Option<&mut QueryOptions> {
    Some(match call {
        Call::Query(call) => &mut call.options,
        Call::QueryRange(call) => &mut call.options,
        Call::Labels(call)
        | Call::Series(call)
        | Call::Federate(call)
        | Call::LabelValues { metadata: call, .. } => &mut call.options,
        Call::Search(call) => &mut call.options,
        Call::Exemplars(call) => &mut call.options,
        Call::Find(call) => &mut call.metadata.options,
        Call::Graphite(call) => &mut call.options,
        Call::RemoteRead(call) => &mut call.options,
        Call::Fragments(options) => options,
        _ => return None,
    })
}

/// A copy for a trial, of the reads that dashboards and their editors send.
fn copy_of(call: &Call) -> Option<Call> {
    Some(match call {
        Call::Query(call) => Call::Query(call.clone()),
        Call::QueryRange(call) => Call::QueryRange(call.clone()),
        Call::Labels(call) => Call::Labels(call.clone()),
        Call::Series(call) => Call::Series(call.clone()),
        Call::LabelValues { name, metadata } => {
            Call::LabelValues { name: name.clone(), metadata: metadata.clone() }
        }
        Call::Graphite(call) => Call::Graphite(call.clone()),
        _ => return None,
    })
}
