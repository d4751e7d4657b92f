//! Keeps the backlog of another site from bringing back what was deleted here.
//!
//! A site that takes part in forwarding records its deletions. The samples of a forwarded window
//! were written at about their own time, so a later deletion that matches them covers them. Samples
//! that were written late may be newer than the deletion. They are stored, and that is a problem.

use super::read::search_of;
use super::{AdminHandler, WriteHandler, reject};
use m3_http::api::{ApiError, MetadataCall, Reply, WriteCall};
use m3_index::Matchers;
use m3_metric::fetch::StorageRestriction;
use m3_metric::{Labels, RejectedSamples, Sample, Timestamp, WriteBatch};
use m3_query::promql::parse_any_selector;
use m3_remotes::selector_text;
use m3_state::message::{Deletion, DeletionRequest, NodeMessage};
use m3_status::problems::{Problems, Topic};
use std::ops::RangeInclusive;

/// The deletions that a write may overlap.
#[derive(Default)]
pub(super) struct Deleted {
    /// Their selectors and milliseconds.
    all: Vec<(Matchers, RangeInclusive<i64>)>,
    /// Whether the write is of a window, so that its samples are older than the deletions.
    is_window: bool,
}

impl Deleted {
    pub(super) const fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    fn covers(&self, sample: &Sample, buffer: &[u8]) -> bool {
        let time_ms = sample.timestamp.to_ms();
        let mut at_that_time = self.all.iter().filter(|(_, ms)| ms.contains(&time_ms)).peekable();
        // Storage rejects labels that are malformed.
        at_that_time.peek().is_some()
            && Labels::parse(sample.series.labels_in(buffer)).is_ok_and(|labels| {
                at_that_time.any(|(matchers, _)| matchers.matches(labels.as_bytes()))
            })
    }

    /// Removes the deleted samples from a batch that has labels, or reports them if they are late.
    pub(super) fn check(&self, batch: &mut WriteBatch, problems: &Problems) -> RejectedSamples {
        let mut rejected = RejectedSamples::default();
        let WriteBatch { samples, buffer, fingerprints, .. } = batch;
        if self.is_empty() || !samples.as_slice().iter().any(|one| self.covers(one, buffer)) {
            return rejected;
        }
        if !self.is_window {
            note_undone(problems);
            return rejected;
        }

        let before = samples.len();
        samples.retain(|sample, _| !self.covers(sample, buffer));
        fingerprints.clear();
        let count = (before - samples.len()) as u64;
        rejected.add(count, "the samples were deleted at this site before they arrived");
        rejected
    }
}

fn note_undone(problems: &Problems) {
    let text = "another site forwards samples for a time at which series were deleted here, and may \
        bring those back: repeat the deletion when that site has caught up, unless they were \
        written again on purpose";
    problems.note(Topic::Sites, "deletion undone", text.to_owned());
}

impl AdminHandler {
    pub(super) async fn delete_series(&self, call: MetadataCall) -> Result<Reply, ApiError> {
        let deletion = self.deletion_of(&call);
        self.core.coordinator.deleter.delete_series(search_of(call)).await.map_err(reject)?;
        if let Some(deletion) = deletion {
            self.record_deletion(deletion).await?;
        }
        Ok(Reply::Done)
    }

    /// The record of a deletion; `None` if it cannot cover forwarded samples.
    pub(super) fn deletion_of(&self, call: &MetadataCall) -> Option<Deletion> {
        let storage = &call.options.storage;
        if !storage.is_empty() && !storage.contains(&StorageRestriction::Unaggregated) {
            return None;
        }

        let restriction = call.options.caller.restriction.as_ref();
        let restricted = |text: &String| {
            let mut matchers = parse_any_selector(text).ok()?;
            matchers.extend(restriction.into_iter().flat_map(|of| of.matchers.iter().cloned()));
            Some(selector_text(&matchers))
        };
        let at_ns = self.core.coordinator.now_ns();
        Some(Deletion {
            selectors: call.selectors.iter().filter_map(restricted).collect(),
            start_ms: call.start_ms,
            end_ms: call.end_ms.min(Timestamp(at_ns).to_ms()),
            at_ns,
        })
    }

    pub(super) async fn record_deletion(&self, deletion: Deletion) -> Result<(), ApiError> {
        let request = |back| DeletionRequest::Record(deletion, back);
        self.core.call_first_core(|back| NodeMessage::Deletions(Box::new(request(back)))).await
    }
}

impl WriteHandler {
    /// The deletions that may cover samples of a forwarded write.
    pub(super) async fn deletions_for(&self, call: &WriteCall) -> Result<Deleted, ApiError> {
        let is_window = call.options.window_ms.is_some();
        let from_ms = call.options.window_ms.unwrap_or(i64::MIN);
        let request = |back| NodeMessage::Deletions(Box::new(DeletionRequest::List(from_ms, back)));
        let mut all = Vec::new();
        for Deletion { selectors, start_ms, end_ms, .. } in
            self.core.call_first_core(request).await?
        {
            if selectors.is_empty() && is_window {
                note_undone(&self.core.problems);
            }
            let parsed = selectors.iter().filter_map(|text| parse_any_selector(text).ok());
            let compiled = parsed.filter_map(|matchers| Matchers::compile(&matchers).ok());
            all.extend(compiled.map(|matchers| (matchers, start_ms..=end_ms)));
        }

        Ok(Deleted { all, is_window })
    }
}
