//! Checks how much room `retentionSize` leaves for an import, for `m3ring import` and for the
//! import endpoints.

use crate::context::Context;
use m3_dbnode::namespace::Namespace;
use m3_dbnode::retention::SizeReport;
use m3_formats::import::Rows;
use m3_http::api::ApiError;
use m3_io::time;
use m3_metric::fetch::StorageRestriction;
use m3_metric::time::NS_PER_MS;
use m3_metric::{Span, Timestamp};
use m3_shard::estimate::{Fit, Room, SizeEstimate};
use m3_state::message::NodeMessage;
use std::ops::RangeInclusive;

impl Context {
    /// The present use of `retentionSize`; `None` if the node deletes nothing for its size.
    pub(crate) async fn size_report(&self) -> Result<Option<SizeReport>, ApiError> {
        let settings = &self.shared.settings;
        let Some(limit) = settings.config.retention_size.filter(|_| settings.bucket.is_none())
        else {
            return Ok(None);
        };

        let message = |back| NodeMessage::TrySize(limit, settings.config.retention_size_keep, back);
        let report = self.call_first_core(message).await?;
        report.map(Some).map_err(|error| ApiError::internal(error.to_string()))
    }

    /// The times of the samples that a namespace accepts now.
    pub(crate) fn accepted_ms(&self, namespace: &Namespace) -> RangeInclusive<i64> {
        let catalog = self.coordinator.catalog();
        let accepted = catalog.write_options(namespace).accepted(time::wall_ns());
        let cutoff_ns = catalog.extents.get(&namespace.id).map_or(i64::MIN, |of| of.cutoff());
        accepted.start.max(Timestamp(cutoff_ns)).to_ms()..=accepted.end.to_ms()
    }

    pub(crate) fn room_in(&self, namespace: &Namespace, report: &SizeReport) -> Room {
        let catalog = self.coordinator.catalog();
        let oldest_ns = catalog.extents.get(&namespace.id).and_then(|extent| {
            let (first_ns, _) = extent.range_ns()?;
            Some(first_ns.max(extent.cutoff()))
        });
        let block_ns = namespace.options.block.0;
        let newest = catalog.extents.get(&namespace.id).and_then(|extent| extent.range_ns());
        let compacted_from_ns = newest.map_or(i64::MIN, |(_, last_ns)| {
            let newest_ns = last_ns.min(time::wall_ns());
            newest_ns - newest_ns.rem_euclid(block_ns) - block_ns
        });

        let is_raw = namespace.resolution.is_none();
        let complete = catalog.namespaces.iter().filter(|other| is_raw && other.holds_all);
        let resolutions = complete.filter_map(|other| other.resolution);

        Room {
            limit_bytes: report.limit_bytes,
            free_bytes: report.free_bytes,
            deleted_first_before_ms: oldest_ns.unwrap_or(i64::MAX).saturating_add(block_ns)
                / NS_PER_MS,
            compacted_from_ms: compacted_from_ns / NS_PER_MS,
            block_ms: block_ns / NS_PER_MS,
            workers: self.port.peers().len() as u32,
            resolutions_ms: resolutions.map(Span::to_ms).collect(),
        }
    }
}

/// Estimates the disk space that a streamed import takes, to check it against `retentionSize`.
#[derive(Default)]
pub(crate) struct BodySize {
    /// `None` until the body has samples old enough for `retentionSize` to delete. So clients that
    /// send live samples to the import endpoints pay nothing for the estimate.
    estimate: Option<SizeEstimate>,
}

impl BodySize {
    /// Adds `rows`, which an import is about to store, to the estimate of its size on disk. Fails
    /// if the import no longer fits within `retentionSize`.
    pub(crate) async fn admit(
        &mut self,
        core: &Context,
        storage: Option<&StorageRestriction>,
        rows: &Rows,
    ) -> Result<(), ApiError> {
        if self.estimate.is_none() && has_history(core, rows) {
            let catalog = core.coordinator.catalog();
            let namespace = match storage {
                Some(StorageRestriction::Aggregated(policy)) => {
                    catalog.namespaces.iter().find(|one| one.policy() == Some(*policy))
                }
                _ => Some(catalog.unaggregated()),
            };
            self.estimate = namespace.zip(core.size_report().await?).map(|(namespace, report)| {
                let times_ms = core.accepted_ms(namespace);
                SizeEstimate::new(core.room_in(namespace, &report), times_ms)
            });
        }
        let Some(estimate) = &mut self.estimate else { return Ok(()) };

        for (labels, times_ms, values) in rows.floats() {
            estimate.add_floats(labels, times_ms.iter().copied().zip(values.iter().copied()));
        }
        rows.histograms().for_each(|(labels, all)| estimate.add_histograms(labels, all));

        if estimate.fit() == Fit::TooLarge {
            let why = estimate.describe();
            return Err(ApiError::bad_data(format!("{why}, so raise it, or import less history")));
        }
        Ok(())
    }

    /// A warning if the imported samples will make `retentionSize` delete the oldest stored
    /// samples.
    pub(crate) fn warning(&mut self) -> Option<String> {
        let estimate = self.estimate.as_mut()?;
        (estimate.fit() == Fit::ReplacesOldest).then(|| estimate.describe())
    }
}

/// Whether `retentionSize` is set, and some of the samples are old enough for it to delete them.
fn has_history(core: &Context, rows: &Rows) -> bool {
    let config = &core.shared.settings.config;
    let now_ms = Timestamp(core.coordinator.now_ns()).to_ms();
    let kept_from_ms = now_ms.saturating_sub(config.retention_size_keep.as_millis() as i64);

    let floats = rows.floats().flat_map(|(_, times_ms, _)| times_ms);
    let histograms = rows.histograms().flat_map(|(_, all)| all.iter().map(|(ms, _)| ms));
    config.retention_size.is_some() && floats.chain(histograms).any(|ms| *ms < kept_from_ms)
}
