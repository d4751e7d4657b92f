//! The one entry for the samples of clients, in whatever protocol.
//!
//! [`Writer::admit`] admits a write, `steps` stores its batch, and [`Ingest::finish`] counts it.
//! [`Writer::ingest`] does all three. HTTP calls them itself, since it may decode a body several
//! times, in the cheapest way first.
//!
//! Invariant: no sample of a client is stored without an [`Ingest`], which knows its tenant.

mod pieces;
mod steps;

pub use steps::{BatchForm, NeedsLabels, Protocol, Stored};

use super::Writer;
use super::limit::TenantWrite;
use super::rewrite::{Removed, Source};
use crate::CoordinatorError;
use crate::fetch::namespace;
use crate::sync_pacer;
use m3_dbnode::forward::ThrottledTenant;
use m3_dbnode::request::{Destination, Origin, WriteResponse};
use m3_io::boxed;
use m3_io::panics::Panicked;
use m3_io::time::{self, Monotonic};
use m3_metric::fetch::StorageRestriction;
use m3_metric::{WriteBatch, WriteOutcome};
use std::cell::Cell;
use std::convert::Infallible;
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
    /// How long the sender's connection was idle, which shows how long the write may be deferred.
    pub idle: Duration,
    pub traffic: Traffic,
    /// Whether the limits of tenants do not apply: for a few series that the node itself makes.
    pub is_exempt: bool,
    /// Whether the batches have the fingerprints of their label bytes, which the router then
    /// learns.
    pub has_fingerprints: bool,
    /// Whether a large batch is stored in pieces. The sender must be able to retry it.
    pub may_split: bool,
    pub examination: Examination,
    /// The age of samples that an aggregator tier is taken to accept, in an examination.
    pub tier_accepts: Duration,
}

/// When the response counts the samples that rules hide or discard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Examination {
    #[default]
    Never,
    /// If a sample is past the shortest retention of a rule or a tenant.
    OfHistory,
    Always,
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
    request: IngestRequest<'a>,
    begun: Monotonic,
    /// `None` unless the node distinguishes tenants.
    tenants: Option<Box<TenantWrite>>,
}

/// A protocol that adds nothing to the steps.
#[derive(Default)]
pub struct Plain {
    spare: Cell<WriteBatch>,
}

impl Protocol for Plain {
    type Error = Infallible;

    fn recycle(&self, batch: WriteBatch) {
        self.spare.set(batch);
    }
}

impl Writer {
    /// Stores the samples of a client. `batch` is empty afterwards, and keeps its memory. The inner
    /// error means that storing has panicked, so the caller must end the process.
    ///
    /// # Errors
    /// As for [`Self::admit`].
    #[boxed]
    pub async fn ingest(
        self: &Rc<Self>,
        request: IngestRequest<'_>,
        batch: &mut WriteBatch,
    ) -> Result<Result<WriteOutcome, Panicked>, CoordinatorError> {
        debug_assert!(!request.source.has_pairs, "HA pairs need an election before the write");
        let ingest = self.admit(request).await.inspect_err(|_| batch.clear())?;

        let protocol = Plain::default();
        let Ok(stored) = ingest.store(std::mem::take(batch), &protocol).await;
        *batch = protocol.spare.take();
        batch.clear();
        Ok(ingest.finish(stored.response, &stored.removed))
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
            storage, is_aggregate_only, is_forwarded, memory_wait, traffic, ..
        } = request;
        let begun = time::now();

        loop {
            self.node.flusher.update_pending_release();
            match self.shared.storage.memory.admit_write().await {
                Ok(()) => break,
                Err(_) if time::now().since(begun) < memory_wait => time::sleep(ADMIT_EVERY).await,
                Err(no_memory) => return Err(no_memory.into()),
            }
        }

        let origin = match storage {
            // As in M3, a request that names its namespace bypasses the downsampling rules.
            Some(_) => Origin::Direct,
            None if is_aggregate_only => Origin::AggregateOnly,
            None => Origin::Client,
        };
        let namespace = namespace(&self.node, storage)?.id;
        let is_import = matches!(traffic, Traffic::Import | Traffic::StreamedImport);
        let delay_max = sync_pacer::delay_max(request.idle).filter(|_| !is_import);
        let may_wait_until = delay_max.map(|delay| begun.plus(delay));

        let to =
            Destination { is_forwarded, may_wait_until, ..Destination::new(namespace, origin) };
        let tenants = TenantWrite::begin(self, to, traffic).filter(|_| !request.is_exempt);
        Ok(Ingest { writer: self, to, request, begun, tenants })
    }
}

impl Ingest<'_> {
    #[must_use]
    pub const fn destination(&self) -> Destination {
        self.to
    }

    /// The tenants that exceeded their rate limit in this write, each with the number of its
    /// samples that were removed for that reason.
    #[must_use]
    pub fn throttled(&self) -> Vec<(ThrottledTenant, u64)> {
        self.tenants.as_ref().map(|tenants| tenants.throttled()).unwrap_or_default()
    }

    /// Counts the write in the node's metrics, and returns its outcome for the sender.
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

        // Samples that were dropped on purpose, as by relabeling, are reported to the sender as
        // written, but do not count as written in the node's metrics.
        let mut counts = response.counts;
        let written = counts.accepted;
        let unstored = removed.not_elected + removed.dropped + removed.imported.discarded;
        counts.accepted = written.saturating_sub(unstored);
        self.writer.stats.borrow_mut().write(&counts, time::now().since(self.begun));

        // Add the samples that tenant limits have rejected only now, after the node's metrics are
        // updated. They are no failure of the node, and have counters of their own.
        if let Some(tenants) = self.tenants {
            tenants.finish(&mut counts);
        }
        Ok(WriteOutcome { accepted: written, ..counts })
    }
}
