//! Gives each client its share of the core's [`Admission`] of reads, and of the memory for bodies.
//!
//! [`Admission`]: m3_coordinator::admission::Admission

use crate::CallHandler;
use m3_coordinator::admission::{AdmissionCounts, AdmissionLimits, Fingerprint};
use m3_coordinator::queries::{QueryDetails, QueryGuard, QueryKind};
use m3_coordinator::tenants::reads::RequestTenants;
use m3_http::api::route::{TENANT_HEADER, reject_tenant};
use m3_http::api::{Api, ApiError, Call, Listener, QueryOptions, Reply};
use m3_http::message::{Request, TransferGuard};
use m3_io::time;
use m3_metric::Timestamp;
use m3_state::settings::Settings;
use m3_state::transfers::TooManyTransfers;
use m3_status::problems::Topic;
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
    pub(super) fn identify_tenants(
        &self,
        api: &Api,
        listener: Listener,
        request: &mut Request,
    ) -> Result<(), ApiError> {
        let uses_header = self.core.shared.settings.config.tenants.has_header;
        let Some(tenancy) = &self.core.coordinator.catalog().tenants else {
            let checked = if uses_header { reject_tenant(listener, request) } else { Ok(()) };
            return checked.inspect_err(|error| {
                let text = format!("requests are rejected, because {}", error.message);
                self.core.problems.note(Topic::Tenants, "rejected header", text);
            });
        };
        api.identify_tenants(listener, request, &tenancy.label, uses_header)?;

        let has_tenant = request.user.as_ref().is_some_and(|user| user.tenants.is_some());
        if !uses_header && !has_tenant && request.headers.get(TENANT_HEADER).is_some() {
            let text = format!(
                "clients send {TENANT_HEADER}, which is ignored, so they write and read the series \
                 of all tenants: set tenants.header to true"
            );
            self.core.problems.note(Topic::Tenants, "ignored header", text);
        }
        Ok(())
    }

    /// The limits that apply to a read, unless its range is too long for them.
    pub(super) fn limits_of_read(
        &self,
        request: &Request,
        read: &QueryDetails,
    ) -> Result<RequestTenants, ApiError> {
        let scope = request.user.as_ref().and_then(|user| user.tenants.as_ref());
        let Some(scope) = scope else { return Ok(RequestTenants::default()) };
        let tenants = self.core.coordinator.limits_of(&scope.names);

        let end_ms = match read.kind {
            QueryKind::Query => read.end_ms,
            QueryKind::RemoteRead | QueryKind::Export => {
                read.end_ms.min(Timestamp(self.core.coordinator.now_ns()).to_ms())
            }
            _ => return Ok(tenants),
        };
        let checked = tenants.check_length(end_ms.saturating_sub(read.start_ms));
        checked.map_err(|exceeded| ApiError::execution(exceeded.to_string()))?;
        Ok(tenants)
    }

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
            options.map_or(self.core.shared.settings.config.query.timeout, |of| of.timeout);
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

        let budget = self.core.shared.storage.memory.budget();
        let transfer =
            self.core.shared.transfers.begin(client_of(request, false), bytes as u64, budget)?;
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
