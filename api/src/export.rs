//! The endpoints under `/api/v1/export`: raw samples, which are read as the client takes them.

use super::ReadHandler;
use super::error::reject;
use super::listing::canceled;
use super::read::fetch_of;
use m3_coordinator::Export;
use m3_coordinator::queries::{Canceled, QueryGuard};
use m3_coordinator::request::ExportRequest;
use m3_http::api::{ApiError, ExportCall, ExportFormat, Reply};
use m3_http::message::{BodyStream, NextChunk};
use m3_http::reply::export::{CHUNK_BYTES, ExportEncoder};
use m3_metric::StoragePolicy;
use m3_metric::fetch::StorageRestriction;
use m3_metric::quote::quote;
use m3_status::problems::{Problems, Topic};
use std::rc::Rc;

struct ExportBody {
    export: Export,
    encoder: ExportEncoder,
    /// Keeps the export listed until its last chunk.
    listed: Rc<QueryGuard>,
    /// Where to report the warning about deltas if it comes up after the headers were sent. `None`
    /// once it was sent or reported.
    problems: Option<Rc<Problems>>,
}

impl ExportBody {
    /// Appends a chunk to `out`, and returns whether more may follow.
    async fn fill(&mut self, out: &mut Vec<u8>) -> Result<bool, ApiError> {
        while out.len() < CHUNK_BYTES {
            if self.encoder.is_empty() {
                let series = self.export.next().await.map_err(reject)?;
                if series.is_empty() {
                    self.encoder.finish(out);
                    return Ok(false);
                }
                self.encoder.add(series)?;
            }
            let _turn = self.export.turn().await;
            self.encoder.fill(out);
        }
        Ok(true)
    }
}

impl BodyStream for ExportBody {
    fn next<'a>(&'a mut self, out: &'a mut Vec<u8>) -> NextChunk<'a> {
        Box::pin(async {
            let listed = Rc::clone(&self.listed);
            let filled = listed.run(self.fill(out)).await;
            if let Some(warning) = self.problems.as_ref().and_then(|_| self.export.delta_warning())
                && let Some(problems) = self.problems.take()
            {
                problems.note(Topic::Otlp, "deltas in an export", warning);
            }
            filled.unwrap_or_else(|Canceled| Err(canceled())).map_err(|error| {
                tracing::warn!(%error, "an export has failed midway");
                error.message
            })
        })
    }
}

impl ReadHandler {
    fn storage_named(&self, name: &str) -> Result<StorageRestriction, ApiError> {
        let all = &self.core.coordinator.catalog().namespaces;
        let found = all.iter().find(|namespace| namespace.name == name).ok_or_else(|| {
            let names: Vec<_> = all.iter().map(|namespace| namespace.name.as_str()).collect();
            let why =
                format!("the node has no namespace {}; it has {}", quote(name), names.join(", "));
            ApiError::bad_parameter("namespace", &why)
        })?;

        Ok(found.resolution.map_or(StorageRestriction::Unaggregated, |resolution| {
            let resolution_ns = resolution.0;
            let retention_ns = found.options.retention.0;
            StorageRestriction::Aggregated(StoragePolicy { resolution_ns, retention_ns })
        }))
    }

    /// Starts an export. The first chunk is produced before the reply, so that most errors can
    /// still set the HTTP status.
    pub(super) async fn export(
        &self,
        call: ExportCall,
        listed: &Rc<QueryGuard>,
    ) -> Result<Reply, ApiError> {
        let ExportCall { selectors, filters, start_ms, end_ms, format, .. } = call;
        let keeps_days_apart = matches!(format, ExportFormat::Chunks);
        let mut fetch = fetch_of(call.options);
        if let Some(name) = &call.namespace {
            fetch.storage = vec![self.storage_named(name)?];
        }

        let request =
            ExportRequest { selectors, filters, start_ms, end_ms, keeps_days_apart, fetch };
        let export = self.core.coordinator.export(request).map_err(reject)?;
        let mut warnings = Vec::from_iter(export.warning());
        let encoder = ExportEncoder::new(format, call.line_samples_max, call.skips_histograms);
        let content_type = encoder.content_type();
        let mut first = Vec::new();
        let listed = Rc::clone(listed);
        let mut body = Box::new(ExportBody { export, encoder, listed, problems: None });
        let has_more = body.fill(&mut first).await?;

        match body.export.delta_warning() {
            Some(warning) => warnings.push(warning),
            None => body.problems = Some(Rc::clone(&self.core.problems)),
        }
        Ok(Reply::Stream { content_type, warnings, first, rest: has_more.then_some(body) })
    }
}
