//! Retention rules: their dry run, the confirmation of a large change, and the backfill of windows.

use super::{CallHandler, check_sees_all, not_ready, reject};
use m3_config::read_retention_rules;
use m3_coordinator::Measurement;
use m3_coordinator::message::Message;
use m3_dbnode::catalog::Catalog;
use m3_dbnode::read_range::range_ns;
use m3_dbnode::request::LateRequest;
use m3_dbnode::retention::{Usage, duration_text};
use m3_http::api::{ApiError, Reply, RetentionCall};
use m3_io::time;
use m3_metric::Caller;
use m3_state::message::{NodeMessage, NotInForce};
use serde_json::{Value, json};
use std::sync::Arc;

const NO_RULES: &str = "nothing is downsampled: add then to a retention rule or create a mapping \
    rule, and create the aggregated namespace that it names";
const NO_SAMPLES: &str = "this node stores no samples: send the request to a storage node";
const HAS_TIER: &str = "an aggregator tier computes the windows, and it has no old samples: a \
    backfill works only in a cluster without one";

impl CallHandler {
    pub(super) async fn retention(
        &self,
        call: RetentionCall,
        caller: &Caller,
    ) -> Result<Reply, ApiError> {
        check_sees_all(caller)?;
        if self.is_joining.get() {
            return Err(self.unready());
        }

        match call {
            RetentionCall::DryRun(text) => self.try_retention(text).await,
            RetentionCall::Force => {
                match self.call_first_core(NodeMessage::ForceRetention).await? {
                    Ok(()) => Ok(Reply::Done),
                    Err(why @ NotInForce::Unchanged) => Err(ApiError::conflict(why.to_string())),
                    Err(why) => Err(not_ready(why.to_string())),
                }
            }
            RetentionCall::Backfill(range_ms) => self.backfill(range_ms).await,
        }
    }

    async fn try_retention(&self, text: String) -> Result<Reply, ApiError> {
        let parse = |text: String| {
            read_retention_rules(&text).map_err(|why| ApiError::bad_data(why.to_string()))
        };
        let given = self.parse_rules(text, parse).await?;

        let catalog = self.coordinator.catalog();
        let in_force = catalog.retention_policy();
        let mut policy = Arc::clone(catalog.wanted_retention.as_ref().unwrap_or(&in_force));
        if let Some(rules) = given {
            Arc::make_mut(&mut policy).rules = rules;
        }

        let measured = self.coordinator.deleter.measure_retention(&policy, false).await;
        let Measurement { report, failures: mut warnings } = measured.map_err(reject)?;
        warnings.extend(catalog.retentions_of(Arc::clone(&policy)).warnings());

        let rules = policy.rules.iter().enumerate().map(|(index, rule)| {
            with_usage(json!(rule), report.rules.get(&index).copied().unwrap_or_default())
        });
        let tenants = report.tenants.iter().map(|(tenant, usage)| {
            let keep = policy.tenants.of(tenant).map(duration_text);
            with_usage(json!({ "tenant": tenant, "keep": keep }), *usage)
        });
        let raw = catalog.unaggregated();
        let namespace = json!({ "name": raw.name, "keep": duration_text(raw.options.retention) });

        let data = json!({
            "rules": rules.collect::<Value>(),
            "tenants": tenants.collect::<Value>(),
            "namespace": with_usage(namespace, report.namespace),
            "total": report.total(),
            "inForce": policy == in_force,
            "needsForce": report.needs_force(&policy),
            "warnings": warnings,
        });
        Ok(Reply::Data(data.to_string()))
    }

    async fn backfill(&self, range_ms: Option<(i64, i64)>) -> Result<Reply, ApiError> {
        let catalog = self.coordinator.catalog();
        let has_windows = self.coordinator.cluster().is_none_or(|cluster| cluster.has_windows());
        let request = match range_ms.map(|(start_ms, end_ms)| range_ns(start_ms, end_ms)) {
            None => LateRequest::Look,
            Some(_) if catalog.tier.is_some() => return Err(ApiError::conflict(HAS_TIER)),
            Some(_) if !has_windows => return Err(ApiError::conflict(NO_SAMPLES)),
            Some(_) if !catalog.downsampling.is_used() => return Err(ApiError::conflict(NO_RULES)),
            Some((from_ns, to_ns)) => LateRequest::Backfill(from_ns, to_ns),
        };

        let cores = self.coordinator.call_all(|back| Message::LateWindows(request, back)).await;
        let cores = cores.map_err(reject)?;
        // Not all dirty windows, since late samples may never cease.
        let windows = cores.iter().map(|core| core.waiting.of_all_series).max();
        let mut data = json!({ "windows": windows });
        if let LateRequest::Backfill(from_ns, _) = request
            && let Some(warning) = backfill_warning(&catalog, from_ns)
        {
            data["warnings"] = json!([warning]);
        }
        Ok(Reply::Data(data.to_string()))
    }
}

/// Says so if a short retention may keep a backfill from `from_ns` on from computing rollups.
fn backfill_warning(catalog: &Catalog, from_ns: i64) -> Option<String> {
    let retentions = catalog.cutoffs(catalog.unaggregated().id, from_ns, time::wall_ns)?.retentions;
    let differ = retentions.shortest() < retentions.longest();
    (differ && !catalog.downsampling.rules.is_empty()).then(|| {
        format!(
            "rollups are computed only for the last {}, the shortest retention of a rule or \
             tenant. Those that group by tenants.label go back as far as their tenant's retention",
            duration_text(retentions.shortest())
        )
    })
}

fn with_usage(mut object: Value, usage: Usage) -> Value {
    if let (Value::Object(fields), Value::Object(more)) = (&mut object, json!(usage)) {
        fields.extend(more);
    }
    object
}
