//! Prometheus' search for names and values, which query editors call on every keystroke.

use super::ReadHandler;
use super::error::reject;
use super::read::search_of;
use m3_coordinator::search::fuzzy::{FindRequest, FuzzyMatches};
use m3_http::api::{ApiError, FindCall, FindKind, Reply};
use m3_http::reply::json::{Object, push_list, push_strings};
use m3_metric::family::{FamilyFilter, VisibleSeries};
use m3_state::message::NodeMessage;
use serde_json::Value;

/// The content type of newline-delimited JSON.
const LINES: &str = "application/x-ndjson; charset=utf-8";

impl ReadHandler {
    pub(super) async fn find(&self, call: FindCall) -> Result<Reply, ApiError> {
        let FindCall { kind, label, sought, order, most, per_line, .. } = call;
        let caller = call.metadata.options.caller.clone();
        let search = search_of(call.metadata);
        let request = FindRequest { label, sought, order, most, search };
        let found = self.core.coordinator.searcher.find(request).await.map_err(reject)?;
        let mut metadata = Value::Null;

        if call.with_metadata && !found.names.is_empty() {
            let metrics: Vec<_> = found.names.iter().map(|(name, _)| name.clone()).collect();
            let seen = caller.restriction.map(|restriction| VisibleSeries {
                tenants: caller.tenants,
                metrics: metrics.iter().cloned().collect(),
                matchers: restriction.matchers,
            });
            let wanted = FamilyFilter { metrics, limit_per_metric: Some(1), limit: None, seen };
            let message = |back| NodeMessage::FindFamilies(wanted, back);
            let json: String = self.core.call_first_core(message).await?;
            metadata = serde_json::from_str(&json).unwrap_or_default();
        }

        let key = if kind == FindKind::LabelValues { "value" } else { "name" };
        let push = |out: &mut String, (name, score): &(String, f64)| {
            let mut object = Object::begin(out);
            object.text(key, name);
            if call.with_score {
                object.plain("score", score);
            }

            for field in ["type", "help", "unit"] {
                let text = metadata[name.as_str()][0][field].as_str();
                if let Some(text) = text.filter(|text| !text.is_empty()) {
                    object.text(field, text);
                }
            }

            object.end();
        };

        let body = render(&found, per_line, push).into_bytes();
        Ok(Reply::Admin { status: 200, content_type: LINES, body })
    }
}

/// Renders at least one line of results, then a final line that marks the response as complete.
fn render(
    found: &FuzzyMatches,
    per_line: usize,
    push: impl Fn(&mut String, &(String, f64)),
) -> String {
    let mut lines = String::new();
    let mut rest = found.names.as_slice();
    while lines.is_empty() || !rest.is_empty() {
        let (some, later) = rest.split_at(per_line.min(rest.len()));
        let is_first = lines.is_empty();
        let mut line = Object::begin(&mut lines);
        push_list(line.key("results"), some, &push);
        if is_first && !found.notes.warnings.is_empty() {
            push_strings(line.key("warnings"), found.notes.warnings.iter().map(String::as_str));
        }

        line.end();
        lines.push('\n');
        rest = later;
    }

    Object::begin(&mut lines).text("status", "success").plain("has_more", found.has_more).end();
    lines.push('\n');
    lines
}
