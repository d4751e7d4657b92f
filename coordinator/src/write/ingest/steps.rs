//! The order of a write's steps, for every protocol: relabeling, HA pairs, deletions, validation,
//! the limits of tenants, and then storage.
//!
//! A batch with fingerprints takes the same steps as one with labels. But any step may find that it
//! needs the labels, and then nothing is stored.

use super::{Examination, Ingest, Traffic};
use crate::write::rewrite::{Removed, Rewrite, Rewritten, Sender};
use crate::write::{Routed, deltas};
use m3_dbnode::request::{Origin, WriteResponse};
use m3_io::{boxed, spawn_join, time};
use m3_metric::{RejectedSamples, WriteBatch, WriteOutcome};
use m3_shard::exemplars::LateExemplarPolicy;
use std::rc::Rc;

/// How a batch names its series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchForm {
    Fingerprints,
    Labels,
}

/// Why a batch with fingerprints has to be decoded again, with its labels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NeedsLabels {
    UnknownSeries,
    /// Some samples are invalid or overwrite each other, and the error must name their series.
    InvalidSamples,
    /// A check needs the labels: an audit of the configuration, or the count of imported samples
    /// that rules hide.
    Inspected,
}

/// What a protocol adds to the steps.
#[expect(async_fn_in_trait, reason = "the futures stay on their core")]
pub trait Protocol {
    type Error;

    /// Whether [`Self::deduplicate`] needs to see the labels of this write, so that hashes of the
    /// labels are not enough.
    fn inspects(&self, _rewrite: &Rewrite<'_>, _senders: &[Sender]) -> bool {
        false
    }

    /// Removes the samples that relabeling drops, and those of the standbys of HA pairs.
    async fn deduplicate(
        &self,
        _rewrite: &Rewrite<'_>,
        rewritten: Rewritten,
        batch: &mut WriteBatch,
        _form: BatchForm,
    ) -> Result<Removed, Self::Error> {
        Ok(rewritten.retain(batch, None))
    }

    /// Removes from a batch with labels the samples that would bring deleted data back, as when
    /// another site sends its backlog after a deletion.
    fn remove_deleted(&self, _batch: &mut WriteBatch) -> RejectedSamples {
        RejectedSamples::default()
    }

    /// Called before storing a batch that has only hashes of its series' labels. The argument says
    /// why the labels are needed after all, or is `None` if the hashes were enough.
    fn note_routing(&self, _needs_labels: Option<NeedsLabels>) {}

    /// Called just before a batch is stored, unless the batch has only hashes of its series' labels
    /// instead of the labels.
    async fn observe(&self, _batch: &WriteBatch) {}

    /// Takes a batch back as soon as it is not needed, to reuse its memory.
    fn recycle(&self, batch: WriteBatch);

    /// Converts the counts of a write from samples to what the protocol counts, such as OTLP data
    /// points.
    fn convert_counts(&self, _counts: &mut WriteOutcome) {}
}

/// The result of the steps.
pub struct Stored {
    /// Its counts include the `removed` samples.
    pub response: WriteResponse,
    pub removed: Removed,
    /// The exemplars that count as written.
    pub exemplars: u64,
}

impl Stored {
    fn new(mut response: WriteResponse, removed: Removed, markers: u64, exemplars: u64) -> Self {
        removed.count_in(&mut response.counts);
        response.counts.add_histogram_markers(markers);
        Self { exemplars: exemplars + removed.exemplars, response, removed }
    }
}

impl Ingest<'_> {
    /// Whether this write must be decoded with its labels in any case, because
    /// [`Self::store_known`] could not store it by their hashes.
    #[must_use]
    pub fn needs_labels(&self) -> bool {
        let has_rules = || {
            let catalog = self.writer.node.catalog();
            catalog.downsampling.is_used() || catalog.retentions.is_some()
        };
        self.request.examination == Examination::Always && has_rules()
    }

    /// Stores a batch that has only hashes of its series' labels (fingerprints). `None` if it has
    /// to be decoded again and stored with its labels.
    pub async fn store_known<P: Protocol>(
        &self,
        mut batch: WriteBatch,
        protocol: &P,
    ) -> Result<Option<Stored>, P::Error> {
        let removed = self.filter(&mut batch, BatchForm::Fingerprints, protocol).await?;
        let routed = removed.and_then(|removed| Ok((self.route_known(&mut batch)?, removed)));
        protocol.note_routing(routed.as_ref().err().copied());
        let Ok((routed, removed)) = routed else {
            protocol.recycle(batch);
            return Ok(None);
        };

        let markers = batch.histogram_markers;
        let exemplars = self.store_exemplars(&mut batch);
        protocol.recycle(batch);
        let response = self.write_routed(routed).await;
        let exemplars = exemplars.await;
        Ok(response.map(|response| Stored::new(response, removed, markers, exemplars)))
    }

    /// Stores a batch with labels.
    pub async fn store<P: Protocol>(
        &self,
        mut batch: WriteBatch,
        protocol: &P,
    ) -> Result<Stored, P::Error> {
        let removed = self.filter(&mut batch, BatchForm::Labels, protocol).await?;
        let removed = removed.expect("the batch has labels");
        protocol.observe(&batch).await;

        let markers = batch.histogram_markers;
        let exemplars = self.store_exemplars(&mut batch);
        let mut response = self.write_labeled(batch, &|spare| protocol.recycle(spare)).await;
        protocol.convert_counts(&mut response.counts);
        Ok(Stored::new(response, removed, markers, exemplars.await))
    }

    /// Relabels the series of a batch, and removes the samples that are not to be stored. The inner
    /// error means that the batch has only hashes of its labels, and must be decoded again with the
    /// labels.
    async fn filter<P: Protocol>(
        &self,
        batch: &mut WriteBatch,
        form: BatchForm,
        protocol: &P,
    ) -> Result<Result<Removed, NeedsLabels>, P::Error> {
        self.note_if_late(batch);
        let has_labels = form == BatchForm::Labels;
        if !has_labels && self.is_history(batch) {
            return Ok(Err(NeedsLabels::Inspected));
        }

        // Relabel first, since all later steps depend on the labels as they will be stored.
        let mut removed = Removed::default();
        if let Some(rewrite) = self.writer.rewriter.begin(self.request.source) {
            let rewritten =
                if has_labels { Some(rewrite.labeled(batch).await) } else { rewrite.known(batch) };
            let Some(rewritten) = rewritten else { return Ok(Err(NeedsLabels::UnknownSeries)) };
            if !has_labels && protocol.inspects(&rewrite, rewritten.senders()) {
                return Ok(Err(NeedsLabels::Inspected));
            }
            removed = Box::pin(protocol.deduplicate(&rewrite, rewritten, batch, form)).await?;
        }

        if has_labels && batch.has_deltas {
            deltas::add_up(batch);
        }

        // A batch with labels is validated later, when it is written. One with only their hashes is
        // validated now. If a sample is invalid, the batch must be decoded again with its labels,
        // so that the error can name the series.
        if has_labels {
            removed.rejected.bad += protocol.remove_deleted(batch);
        } else if !self.writer.accepts_all(self.to, batch) {
            return Ok(Err(NeedsLabels::InvalidSamples));
        }

        // Apply tenant limits after all other removals, so that dropped samples do not count
        // against them.
        if let Some(tenants) = &self.tenants {
            if has_labels {
                tenants.limit_labeled(batch).await;
            } else if tenants.limit_known(batch).is_none() {
                return Ok(Err(NeedsLabels::UnknownSeries));
            }
        }

        if has_labels && (self.request.examination == Examination::Always || self.is_history(batch))
        {
            removed.imported =
                self.writer.examine_import(self.to, batch, self.request.tier_accepts);
        }
        Ok(Ok(removed))
    }

    /// Records that a sender is sending old samples, as when it works off a backlog. Imports and
    /// the results of rules are not recorded, since they are old for other reasons.
    fn note_if_late(&self, batch: &WriteBatch) {
        let traffic = self.request.traffic;
        if !self.request.source.skips_rules
            && !matches!(traffic, Traffic::Import | Traffic::StreamedImport)
        {
            let now_ns = self.writer.node.now_ns();
            self.writer.shared.late_writes.note(batch, traffic != Traffic::Live, now_ns);
        }
    }

    /// Whether the request wants its hidden samples counted if it has old ones
    /// ([`Examination::OfHistory`]), and the batch has a sample old enough that a retention rule or
    /// a tenant's retention may hide it.
    fn is_history(&self, batch: &WriteBatch) -> bool {
        if self.request.examination != Examination::OfHistory {
            return false;
        }

        let node = &self.writer.node;
        let cutoffs = node.catalog().cutoffs(self.to.namespace, i64::MIN, || node.now_ns());
        cutoffs.map(|cutoffs| cutoffs.latest()).is_some_and(|latest_ns| {
            batch.samples.as_slice().iter().any(|sample| sample.timestamp.0 < latest_ns)
        })
    }

    /// Routes a batch by the hashes of its series' labels. For Influx, text and OTLP it fails if
    /// samples overwrite each other, since the response must name their series.
    fn route_known(&self, batch: &mut WriteBatch) -> Result<Routed, NeedsLabels> {
        let has_deltas = batch.has_deltas;
        let routed = self.writer.route_known(self.to, batch).ok_or(NeedsLabels::UnknownSeries)?;
        if !self.request.has_fingerprints && routed.has_conflicts(has_deltas) {
            return Err(NeedsLabels::InvalidSamples);
        }
        Ok(routed)
    }

    /// Takes the exemplars out of a batch and starts storing them, so that one sync of the commit
    /// log covers them and the samples. The future returns how many were stored. A write that goes
    /// only to aggregated namespaces stores no exemplars.
    fn store_exemplars(&self, batch: &mut WriteBatch) -> impl Future<Output = u64> + use<> {
        let exemplars = batch.exemplars.take();
        let namespace = self.to.namespace;
        let task = (!exemplars.is_empty() && self.to.origin != Origin::AggregateOnly).then(|| {
            let writer = Rc::clone(self.writer);
            // Samples may arrive in any order, and so may their exemplars.
            let policy = LateExemplarPolicy::Accept;
            spawn_join(async move { writer.write_exemplars(namespace, policy, exemplars).await })
        });
        async { if let Some(task) = task { task.await } else { 0 } }
    }

    /// Stores a batch that is already routed. `None` if it has to be written again, with its
    /// labels.
    #[boxed]
    async fn write_routed(&self, routed: Routed) -> Option<WriteResponse> {
        let begun = time::now();
        let response = self.writer.dispatch(self.to, routed).await;
        (!self.writer.needs_resend(&response, begun)).then_some(response)
    }

    #[boxed]
    async fn write_labeled(
        &self,
        batch: WriteBatch,
        recycle: &dyn Fn(WriteBatch),
    ) -> WriteResponse {
        if self.request.may_split && Self::is_large(&batch) {
            let response = Box::pin(self.write_in_pieces(&batch)).await;
            recycle(batch);
            response
        } else if self.request.has_fingerprints {
            self.writer.write_and_learn(self.to, batch, recycle).await
        } else {
            self.writer.write(self.to, batch, recycle).await
        }
    }
}
