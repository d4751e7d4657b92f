//! Gives each client its share of the core's [`Admission`] of reads, and of the memory for bodies.
//!
//! [`Admission`]: m3_coordinator::admission::Admission

use crate::CallHandler;
use m3_coordinator::admission::{AdmissionCounts, AdmissionLimits, Fingerprint};
use m3_coordinator::queries::QueryGuard;
use m3_coordinator::tenants::reads::RequestTenants;
use m3_http::api::{ApiError, Call, QueryOptions, Reply};
use m3_http::message::{Request, TransferGuard};
use m3_io::time;
use m3_state::settings::Settings;
use m3_state::transfers::TooManyTransfers;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::pin::pin;
use std::rc::Rc;

/// Smaller bodies are not counted: the limit on connections bounds them.
const TRANSFER_BYTES_MIN: usize = 64 << 10;

pub(crate) fn limits_of(settings: &Settings) -> AdmissionLimits {
    let config = &settings.config;
    let has_shards = config.role.has_shards() || !config.discovery.is_cluster();
    let may_block = settings.bucket.is_some() || !config.sites.remotes.is_empty();

    let running_max = match config.query.concurrency {
        0 if has_shards && !may_block => AdmissionLimits::default_running_max(settings.cpus.len()),
        // These reads mostly wait for other machines, and do not compete for the node's cores.
        0 => AdmissionLimits::default_running_max(1),
        configured => configured,
    };
    AdmissionLimits { running_max, delay: config.query.queue_delay, has_shards, may_block }
}

impl CallHandler {
    #[must_use]
    pub fn admission_counts(&self) -> AdmissionCounts {
        self.admission.counts()
    }

    /// Dispatches a read when its tenants and the core admit it. Waits count toward its timeout.
    pub(crate) async fn dispatch_admitted(
        &self,
        mut call: Call,
        request: &Request,
        tenants: &RequestTenants,
        fingerprint: Fingerprint,
        listed: &Rc<QueryGuard>,
    ) -> Result<Reply, ApiError> {
        let options = options_of(&mut call);
        let is_local = options.as_ref().is_some_and(|options| options.is_local);
        let mut timeout =
            options.map_or(self.shared.settings.config.query.timeout, |of| of.timeout);
        let dispatch = |call| self.dispatch(call, &request.body, Some(listed));

        let begun = time::now();
        let slots = tenants.wait_for_slots(timeout).await;
        let slots = slots.map_err(|full| ApiError::exhausted(full.to_string()))?;
        if !slots.is_empty() {
            timeout = timeout.saturating_sub(time::now().since(begun));
        }
        listed.hold(slots);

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

    /// Counts a request's body or its response against its client.
    pub(crate) fn begin_transfer(
        &self,
        request: &Request,
        bytes: usize,
    ) -> Result<TransferGuard, TooManyTransfers> {
        if bytes < TRANSFER_BYTES_MIN {
            return Ok(None);
        }

        let budget = self.shared.storage.memory.budget();
        let transfer =
            self.shared.transfers.begin(client_of(request, false), bytes as u64, budget)?;
        Ok(Some(Box::new(transfer)))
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
