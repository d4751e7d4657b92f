//! The one entry for the samples of clients, in whatever protocol.
//!
//! [`Writer::ingest`] admits a write, relabels, limits and stores it, and counts it. HTTP decodes a
//! body in several ways, the cheapest first, so it takes the same steps one by one: it gets an
//! [`Ingest`] from [`Writer::admit`], and ends with [`Ingest::finish`].
//!
//! Invariant: no sample of a client is stored without an [`Ingest`], which knows its tenant.

mod pieces;

use super::limit::TenantWrite;
use super::rewrite::{Removed, Rewrite, Source};
use super::{Imported, Routed, Writer};
use crate::CoordinatorError;
use crate::fetch::namespace;
use m3_dbnode::forward::ThrottledTenant;
use m3_dbnode::request::{Destination, Origin, WriteResponse};
use m3_io::panics::Panicked;
use m3_io::time::{self, Monotonic};
use m3_metric::fetch::StorageRestriction;
use m3_metric::{WriteBatch, WriteOutcome};
use std::rc::Rc;
use std::time::Duration;

/// How often a write that waits for memory asks again.
const ADMIT_EVERY: Duration = Duration::from_millis(50);

/// What a client asks of a write, apart from its samples.
#[derive(Clone, Copy, Debug, Default)]
pub struct IngestRequest<'a> {
    /// The namespace; `None` is the unaggregated one, with the downsampling rules.
    pub storage: Option<&'a StorageRestriction>,
    /// Whether only the downsampling rules get the samples.
    pub is_aggregate_only: bool,
    /// Whether the samples are from another site, and are not to be forwarded again.
    pub is_forwarded: bool,
    pub source: Source<'a>,
    /// How long the write waits at the memory limit, for protocols that cannot ask for a retry.
    pub memory_wait: Duration,
    pub traffic: Traffic,
}

/// What kind of sender a write has, which decides what happens beyond a tenant's rate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Traffic {
    /// The samples are rejected.
    #[default]
    Live,
    /// The write waits, and is then to be retried.
    Import,
    /// A piece of a long body. It waits far longer, since a retry would begin at the first piece.
    StreamedImport,
    /// From another site, with labels that are set here. It waits as an import does.
    ForwardedRelabeled,
    /// From another site, which can tell the tenants of its series. It is to retry only the
    /// [`Ingest::throttled`] ones, so that the others need not wait.
    Forwarded,
}

impl Traffic {
    pub(super) const fn waits(self) -> bool {
        matches!(self, Self::Import | Self::StreamedImport | Self::ForwardedRelabeled)
    }
}

/// A write that is admitted.
pub struct Ingest<'a> {
    writer: &'a Rc<Writer>,
    to: Destination,
    source: Source<'a>,
    begun: Monotonic,
    /// `None` unless the node distinguishes tenants.
    tenants: Option<Box<TenantWrite>>,
}

impl Writer {
    /// Stores the samples of a client. `batch` is empty afterwards, and keeps its memory. The inner
    /// error is as in [`Ingest::finish`].
    ///
    /// # Errors
    /// As for [`Self::admit`].
    pub async fn ingest(
        self: &Rc<Self>,
        request: IngestRequest<'_>,
        batch: &mut WriteBatch,
    ) -> Result<Result<WriteOutcome, Panicked>, CoordinatorError> {
        debug_assert!(!request.source.has_pairs, "HA pairs need an election before the write");
        let ingest = self.admit(request).await.inspect_err(|_| batch.clear())?;

        let removed = match ingest.rewrite() {
            Some(rewrite) => rewrite.labeled(batch).await.retain(batch, None),
            None => Removed::default(),
        };

        ingest.limit(batch).await;
        let mut response = ingest.write(std::mem::take(batch), |spare| *batch = spare).await;
        batch.clear();
        removed.count_in(&mut response.counts);
        Ok(ingest.finish(response, &removed))
    }

    /// Admits a write as soon as there is memory for it.
    ///
    /// # Errors
    /// There is no memory, or there is no such namespace.
    pub async fn admit<'a>(
        self: &'a Rc<Self>,
        request: IngestRequest<'a>,
    ) -> Result<Ingest<'a>, CoordinatorError> {
        let IngestRequest {
            storage,
            is_aggregate_only,
            is_forwarded,
            source,
            memory_wait,
            traffic,
        } = request;
        let begun = time::now();

        loop {
            self.node.flusher.update_relief();
            match self.shared.storage.memory.admit_write().await {
                Ok(()) => break,
                Err(_) if time::now().since(begun) < memory_wait => time::sleep(ADMIT_EVERY).await,
                Err(no_memory) => return Err(no_memory.into()),
            }
        }

        let origin = match storage {
            // As in M3, a request that names its namespace bypasses the rules.
            Some(_) => Origin::Direct,
            None if is_aggregate_only => Origin::AggregateOnly,
            None => Origin::Client,
        };
        let namespace = namespace(&self.node, storage)?.id;
        let to = Destination { is_forwarded, ..Destination::new(namespace, origin) };
        let tenants = TenantWrite::begin(self, to, traffic);
        Ok(Ingest { writer: self, to, source, begun, tenants })
    }
}

impl<'a> Ingest<'a> {
    #[must_use]
    pub const fn destination(&self) -> Destination {
        self.to
    }

    /// How the series are rewritten; `None` if they stay as they are.
    #[must_use]
    pub fn rewrite(&self) -> Option<Rewrite<'a>> {
        self.writer.rewriter.begin(self.source)
    }

    /// Whether all samples are valid. Rejecting one takes its labels, which a batch with
    /// fingerprints does not have.
    #[must_use]
    pub fn accepts_all(&self, batch: &WriteBatch) -> bool {
        self.writer.accepts_all(self.to, batch)
    }

    /// Whether [`Self::examine_import`] can find anything.
    #[must_use]
    pub fn has_rules(&self) -> bool {
        let catalog = self.writer.node.catalog();
        catalog.downsampling.is_used() || catalog.retentions.is_some()
    }

    /// Whether a batch has a sample that is past the shortest retention of a rule or a tenant.
    #[must_use]
    pub fn may_hide(&self, batch: &WriteBatch) -> bool {
        let node = &self.writer.node;
        let cutoffs = node.catalog().cutoffs(self.to.namespace, i64::MIN, || node.now_ns());
        cutoffs.map(|cutoffs| cutoffs.latest()).is_some_and(|latest_ns| {
            batch.samples.as_slice().iter().any(|sample| sample.timestamp.0 < latest_ns)
        })
    }

    /// What rules make of the valid samples of a batch with labels. An aggregator tier is taken to
    /// accept samples that are `tier_accepts` old.
    #[must_use]
    pub fn examine_import(&self, batch: &WriteBatch, tier_accepts: Duration) -> Imported {
        self.writer.examine_import(self.to, batch, tier_accepts)
    }

    /// Removes the samples beyond the limits of their tenants from a batch with labels.
    /// [`Self::finish`] reports those of the last batch.
    pub async fn limit(&self, batch: &mut WriteBatch) {
        if let Some(tenants) = &self.tenants {
            Box::pin(tenants.limit_labeled(batch)).await;
        }
    }

    /// As [`Self::limit`], for a batch with fingerprints. Returns false if that takes the labels.
    #[must_use]
    pub fn limit_known(&self, batch: &mut WriteBatch) -> bool {
        self.tenants.as_ref().is_none_or(|tenants| tenants.limit_known(batch).is_some())
    }

    /// The tenants whose samples were removed for their rate, each with the number of those.
    #[must_use]
    pub fn throttled(&self) -> Vec<(ThrottledTenant, u64)> {
        self.tenants.as_ref().map(|tenants| tenants.throttled()).unwrap_or_default()
    }

    /// Routes a batch with fingerprints for [`Self::write_routed`], if all its series are known.
    /// Then it takes the batch's buffer, if that is needed.
    pub fn route_known(&self, batch: &mut WriteBatch) -> Option<Routed> {
        self.writer.route_known(self.to, batch)
    }

    /// Stores a routed batch. `None` if it has to be written again, with its labels.
    pub async fn write_routed(&self, routed: Routed) -> Option<WriteResponse> {
        let begun = time::now();
        let response = self.writer.dispatch(self.to, routed).await;
        (!self.writer.needs_resend(&response, begun)).then_some(response)
    }

    /// Stores a batch with labels. `recycle` gets it as soon as it is not needed.
    pub fn write(
        &self,
        batch: WriteBatch,
        recycle: impl FnOnce(WriteBatch),
    ) -> impl Future<Output = WriteResponse> {
        self.writer.write(self.to, batch, recycle)
    }

    /// As [`Self::write`], and the router learns the series for [`Self::route_known`].
    pub fn write_and_learn(
        &self,
        batch: WriteBatch,
        recycle: impl FnOnce(WriteBatch),
    ) -> impl Future<Output = WriteResponse> {
        self.writer.write_and_learn(self.to, batch, recycle)
    }

    /// Counts the write in the node's metrics, and returns its outcome for the sender. The
    /// `response` must include the `removed` samples ([`Removed::count_in`]).
    ///
    /// # Errors
    /// Storing has panicked, so the caller must end the process.
    pub fn finish(
        self,
        response: WriteResponse,
        removed: &Removed,
    ) -> Result<WriteOutcome, Panicked> {
        if let Some(panicked) = response.panicked {
            return Err(panicked);
        }
        self.writer.rewriter.note_removed(removed);

        // Removed samples count as written only for the sender.
        let mut counts = response.counts;
        let written = counts.accepted;
        let unstored = removed.not_elected + removed.dropped + removed.imported.discarded;
        counts.accepted = written.saturating_sub(unstored);
        self.writer.stats.borrow_mut().write(&counts, time::now().since(self.begun));

        // A tenant at its limit is no failure of the node, and so has counters of its own.
        if let Some(tenants) = self.tenants {
            tenants.finish(&mut counts);
        }
        Ok(WriteOutcome { accepted: written, ..counts })
    }
}
