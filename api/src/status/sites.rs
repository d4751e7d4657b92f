//! `/api/v1/status/sites`: the remotes and forwarding targets of this node and its cluster.

use crate::{StatusHandler, check_sees_all};
use m3_coordinator::rpc::GetReport;
use m3_http::api::ApiError;
use m3_io::time;
use m3_metric::Caller;
use m3_status::others::NodeResponse;
use m3_status::problems::{Topic, merged, texts};
use m3_status::sites::Sites;
use m3_status::status::Report;
use m3_telemetry::problems_of;

impl StatusHandler {
    /// The status as JSON. In a cluster every replica forwards its own shards and sees its own
    /// errors, so the other nodes are asked too. One that does not respond is left out.
    pub(super) async fn sites_status(&self, caller: &Caller) -> Result<String, ApiError> {
        check_sees_all(caller)?;
        let cores = self.core.core_stats().await?;
        let mut found = problems_of(&cores);
        let mut parts: Vec<_> = cores.into_iter().map(|of| of.sites).collect();
        if let Some(others) = self.membership.others() {
            for NodeResponse { node, result, .. } in others.call_all(|| GetReport {}).await {
                let report = result.and_then(|document| Report::decode(&node, &document.bytes));
                let Ok(report) = report else { continue };
                parts.push(report.sites);
                found.extend(report.problems);
            }
        }

        let mut sites = Sites::merged(parts);
        let interval = self.core.shared.settings.config.sites.forwarding.interval;
        sites.evaluate(interval, time::wall_ns());
        sites.problems.extend(texts(&merged(&found), Topic::Sites));
        Ok(serde_json::to_string(&sites).expect("texts and numbers are JSON"))
    }
}
