//! The response of `/api/v1/targets/relabel_steps`, in Prometheus' format: a target's labels after
//! each relabeling rule of a job. It is computed on a helper thread.

use crate::listing::{BYTES_MAX, labels_json};
use m3_config::scrape::Job;
use m3_coordinator::relabel::{RuleConfig, Rules, raw_labels};
use m3_http::api::ApiError;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::fmt::Display;

/// Builds the response of `/api/v1/targets/relabel_steps`: a target's labels after each relabeling
/// rule of `job`. `labels` are its discovered labels, as a JSON object.
pub(crate) fn respond(job: &Job, labels: &str) -> Result<Vec<u8>, ApiError> {
    let pairs: BTreeMap<String, String> = serde_json::from_str(labels).map_err(invalid)?;
    let pairs = pairs.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    let labels = raw_labels(pairs).map_err(invalid)?;
    let rules = Rules::of_valid(&job.target_relabeling);

    let mut body = String::from("{\"status\":\"success\",\"data\":{\"steps\":[");
    for ((rule, output), number) in rules.configs().zip(rules.steps(&labels)).zip(1..) {
        let output = output.map_err(|why| invalid(format_args!("rule {number} fails: {why}")))?;
        let step = json!({
            "rule": rule_json(rule),
            "keep": output.is_some(),
            "output": labels_json(&output.unwrap_or_default()),
        });

        body.extend([if number == 1 { "" } else { "," }, &step.to_string()]);
        if body.len() > BYTES_MAX {
            return Err(invalid(format_args!("the steps have more than {} MiB", BYTES_MAX >> 20)));
        }
    }
    body.push_str("]}}");
    Ok(body.into_bytes())
}

fn invalid(why: impl Display) -> ApiError {
    ApiError::bad_parameter("labels", &why.to_string())
}

/// A relabeling rule as Prometheus shows it, which omits `source_labels`, `modulus` and
/// `target_label` if they are not set.
fn rule_json(rule: &RuleConfig) -> Json {
    let mut entry = json!({
        "action": rule.action,
        "separator": rule.separator,
        "regex": rule.regex,
        "replacement": rule.replacement,
    });
    if !rule.source_labels.is_empty() {
        entry["source_labels"] = json!(rule.source_labels);
    }
    if rule.modulus != 0 {
        entry["modulus"] = rule.modulus.into();
    }
    if !rule.target_label.is_empty() {
        entry["target_label"] = rule.target_label.as_str().into();
    }
    entry
}
