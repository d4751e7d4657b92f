//! HA pairs in requests: the election in the write path, and `/api/v1/status/ha`.

use super::{CallHandler, StatusHandler, WriteHandler, check_sees_all};
use m3_coordinator::rewrite::{Removed, Rewrite, Rewritten, Sender};
use m3_coordinator::{BatchForm, Ingest};
use m3_dbnode::request::Destination;
use m3_ha::arbiter::Request;
use m3_ha::{Admission, Deduplicator, HaStats, Pairs, Undecided, Verdicts, status};
use m3_http::api::ApiError;
use m3_io::BoxFuture;
use m3_metric::{Caller, Tenant, Timestamp, WriteBatch};
use m3_state::message::{HaRequest, NodeMessage};
use m3_status::problems::{Topic, texts};
use m3_telemetry::problems_of;

/// The parts of an [`Admission`] that depend on who writes.
#[derive(Clone, Copy)]
pub(super) struct Writer<'a> {
    pub tenant: &'a Tenant,
    pub skips_undecided: bool,
}

/// Removes from a relabeled batch the samples that are not to be stored.
fn retain(rewritten: Rewritten, batch: &mut WriteBatch, verdicts: Option<Verdicts>) -> Removed {
    let Some(verdicts) = verdicts else { return rewritten.retain(batch, None) };
    let mut removed = rewritten.retain(batch, Some(&verdicts.elected));
    removed.not_elected -= verdicts.rejected.count;
    removed.rejected.bad += verdicts.rejected;
    removed
}

impl Deduplicator for CallHandler {
    fn inspects(&self, ingest: &Ingest<'_>, rewrite: &Rewrite<'_>, senders: &[Sender]) -> bool {
        self.writes.audit.needs_labels((ingest.destination(), rewrite), senders)
    }

    fn deduplicate<'a>(
        &'a self,
        (ingest, rewrite): (&Ingest<'_>, &'a Rewrite<'_>),
        rewritten: Rewritten,
        batch: &'a mut WriteBatch,
        form: BatchForm,
        skips_undecided: bool,
    ) -> BoxFuture<'a, Result<Removed, Undecided>> {
        let write = (ingest.destination(), rewrite);
        let writer = Writer { tenant: Tenant::OPERATOR, skips_undecided };
        Box::pin(self.writes.deduplicate(write, writer, rewritten, batch, form, || {}))
    }

    fn count(&self, removed: &Removed) {
        self.writes.pairs.as_ref().inspect(|pairs| pairs.note(removed));
    }
}

impl WriteHandler {
    /// Removes the samples that relabeling drops, and those from the standbys of HA pairs. It runs
    /// each time a body is decoded. It calls `before_waiting` if it has to wait for an election on
    /// core 0.
    pub(super) async fn deduplicate(
        &self,
        write: (Destination, &Rewrite<'_>),
        writer: Writer<'_>,
        rewritten: Rewritten,
        batch: &mut WriteBatch,
        form: BatchForm,
        before_waiting: impl Fn(),
    ) -> Result<Removed, Undecided> {
        let elected = self.elect(write.0, writer, &rewritten, batch, before_waiting).await?;
        if form == BatchForm::Labels {
            self.audit.pick(write, &rewritten, batch, elected.as_ref());
        }
        Ok(retain(rewritten, batch, elected))
    }

    /// Finds the time ranges for which each HA replica in a batch is the elected one. `None` if the
    /// batch has no samples from HA pairs.
    async fn elect(
        &self,
        to: Destination,
        writer: Writer<'_>,
        rewritten: &Rewritten,
        batch: &WriteBatch,
        before_waiting: impl Fn(),
    ) -> Result<Option<Verdicts>, Undecided> {
        let Some(pairs) = self.pairs.as_ref().filter(|_| !rewritten.senders().is_empty()) else {
            return Ok(None);
        };

        let now = Timestamp(self.core.coordinator.now_ns());
        let catalog = self.core.coordinator.catalog();
        let namespace = catalog.namespaces.iter().find(|known| known.id == to.namespace);
        let namespace = namespace.ok_or(Undecided::NoNamespace)?;
        let Writer { tenant, skips_undecided } = writer;
        let accepted = namespace.options.accepted(now.0);
        let admission = Admission { tenant, now, accepted, skips_undecided };

        let ask = async |request: Request| {
            before_waiting();
            let claim = |back| NodeMessage::Ha(Box::new(HaRequest::Claim(request, back)));
            self.core.call_first_core(claim).await.ok()
        };
        let samples = (rewritten.senders(), rewritten.times(batch));
        pairs.judge(samples, &admission, ask).await.map(Some)
    }

    /// This core's counters of HA pairs.
    #[must_use]
    pub fn ha_stats(&self) -> HaStats {
        self.pairs.as_ref().map(Pairs::stats).unwrap_or_default()
    }
}

impl StatusHandler {
    /// The status of HA pairs as JSON.
    pub(super) async fn ha_status(&self, caller: &Caller) -> Result<String, ApiError> {
        check_sees_all(caller)?;
        let list = |back| NodeMessage::Ha(Box::new(HaRequest::Elections(back)));
        let elections = if self.core.shared.settings.config.ha.is_enabled {
            self.core.call_first_core(list).await?
        } else {
            Vec::new()
        };
        let cores = self.core.core_stats().await?;
        let problems = texts(&problems_of(&cores), Topic::Ha);
        let cores: Vec<_> = cores.iter().map(|core| core.ha).collect();
        let config = &self.core.shared.settings.config.ha;
        Ok(status::describe(config, &cores, elections, &problems).to_string())
    }
}
