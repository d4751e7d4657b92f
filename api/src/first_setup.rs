//! Keeps a first setup from cutting the retention of a node that is in use.
//!
//! The first namespace adopts the samples that were stored without one, and applies its retention
//! to them. `m3_cluster::admin` checks the rest, which follows from the documents.

use super::{AdminHandler, not_ready, reject};
use m3_cluster::AdminError;
use m3_cluster::admin::{AdminRequest, NotFirstSetup};
use m3_coordinator::request::{FetchOptions, ReadRequest, Selection};
use m3_http::api::{ApiError, ErrorKind};
use m3_io::time;
use m3_metric::labels::METRIC_NAME;
use m3_metric::time::{NS_PER_S, TIME_MS_MIN};
use m3_metric::{MatchOp, Matcher, Timestamp};
use std::time::Duration;

const DAY_NS: i64 = 86_400 * NS_PER_S;
/// A node with older samples is in use, even if the new retention would hide none of them yet.
const AGE_MAX_NS: i64 = 10 * 60 * NS_PER_S;
/// How long the replicas of a placement that was just created may take to serve a read.
const READABLE_WITHIN: Duration = Duration::from_secs(10);
const RETRY_AFTER: Duration = Duration::from_millis(200);

impl AdminHandler {
    /// Rejects the first namespace of a client that is no administrator, unless the node is new.
    pub(super) async fn check_first_setup(&self, request: &AdminRequest) -> Result<(), ApiError> {
        let catalog = self.core.coordinator.catalog();
        let is_first = !catalog.namespaces.iter().any(|namespace| namespace.registered);
        let Some(retention_ns) = request.new_retention_ns().filter(|_| is_first) else {
            return Ok(());
        };

        let config = &self.core.shared.settings.config;
        if !config.retention.is_zero() || config.retention_size.is_some() {
            return Err(forbidden(NotFirstSetup::HasRetention));
        }
        if config.discovery.is_cluster() {
            let others = self.membership.others();
            let others =
                others.ok_or_else(|| not_ready("the node has not joined its cluster yet"))?;
            if others.view.topology.is_none() {
                return Ok(());
            }
        }

        // This spares a node with a long history the read. The extent is rounded to whole blocks.
        let kept_from_ns = self.core.coordinator.now_ns() - retention_ns.min(AGE_MAX_NS);
        let extent = catalog.extents.get(&catalog.unaggregated().id).and_then(|of| of.range_ns());
        let is_old = extent.is_some_and(|(first_ns, _)| first_ns < kept_from_ns - DAY_NS);
        if is_old || self.has_samples_before(Timestamp(kept_from_ns)).await? {
            return Err(forbidden(NotFirstSetup::HasHistory));
        }
        Ok(())
    }

    async fn has_samples_before(&self, end: Timestamp) -> Result<bool, ApiError> {
        let everything = vec![Matcher::new(MatchOp::Regex, METRIC_NAME, ".*")];
        let read = [ReadRequest {
            selection: Selection::Matchers(everything),
            start_ms: TIME_MS_MIN,
            end_ms: end.to_ms(),
        }];
        let fetch = FetchOptions {
            timeout: self.core.shared.settings.config.query.timeout,
            series_max: Some(0),
            range_max_ms: Some(0),
            is_check: true,
            ..FetchOptions::default().for_rule()
        };

        let until = time::now().plus(READABLE_WITHIN);
        loop {
            let result = self.core.coordinator.engine.read(&read, &fetch).await.map_err(reject);
            match result {
                Ok((found, _)) => return Ok(found.iter().any(|of| !of.series.is_empty())),
                Err(error) if error.kind.status() < 500 || time::now() >= until => {
                    return Err(error);
                }
                Err(_) => time::sleep(RETRY_AFTER).await,
            }
        }
    }
}

fn forbidden(why: NotFirstSetup) -> ApiError {
    ApiError::new(ErrorKind::Forbidden, AdminError::from(why).message)
}
