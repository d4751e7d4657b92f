//! Which calls read series, and how each appears among the running queries.
//!
//! Such a call can be canceled by an operator, and ends when its client leaves.

use m3_coordinator::queries::{QueryDetails, QueryKind};
use m3_http::api::{ApiError, Call, ErrorKind, MetadataCall, Selection, StatusCall, UsageCall};
use m3_metric::Matcher;

/// Describes a call that reads series for the list of running queries; the caller adds who sent it.
/// `None` for any other call.
pub(crate) fn details_of(call: &Call) -> Option<QueryDetails> {
    Some(match call {
        Call::Query(call) => over(QueryKind::Query, call.text.clone(), call.time_ms, call.time_ms),
        Call::QueryRange(call) => QueryDetails {
            step_ms: call.step_ms,
            ..over(QueryKind::Query, call.text.clone(), call.start_ms, call.end_ms)
        },
        Call::Labels(call) | Call::Series(call) | Call::LabelValues { metadata: call, .. } => {
            by_selectors(QueryKind::Search, call)
        }
        Call::Find(call) => by_selectors(QueryKind::Search, &call.metadata),
        Call::Search(call) => {
            over(QueryKind::Search, text_of(&call.matchers), call.start_ms, call.end_ms)
        }
        Call::Federate(call) => {
            over(QueryKind::Federate, call.selectors.join("\n"), call.end_ms, call.end_ms)
        }
        Call::Exemplars(call) => {
            over(QueryKind::Exemplars, call.text.clone(), call.start_ms, call.end_ms)
        }
        Call::Export(call) => {
            over(QueryKind::Export, call.selectors.join("\n"), call.start_ms, call.end_ms)
        }
        Call::RemoteRead(call) => {
            let texts = call.queries.iter().map(|query| match &query.selection {
                Selection::Matchers(matchers) => text_of(matchers),
                Selection::Text(text) => text.clone(),
            });
            let text = texts.collect::<Vec<_>>().join("\n");
            let start_ms = call.queries.iter().map(|query| query.start_ms).min();
            let end_ms = call.queries.iter().map(|query| query.end_ms).max();
            over(QueryKind::RemoteRead, text, start_ms.unwrap_or(0), end_ms.unwrap_or(0))
        }
        Call::Fragments(_) => without_range(QueryKind::Fragments, String::new()),
        // Listed as a search at first. `render` changes its entry to a query once it has parsed its
        // targets.
        Call::Graphite(call) if call.endpoint.reads_series() => {
            let texts = call.params.all("query").chain(call.params.all("expr"));
            let texts = texts.chain(call.params.all("target"));
            without_range(QueryKind::Search, texts.collect::<Vec<_>>().join("\n"))
        }
        Call::Status(StatusCall::Series { selectors, .. }) => {
            without_range(QueryKind::Search, selectors.join("\n"))
        }
        Call::Relabel(call) if !call.selectors.is_empty() => {
            without_range(QueryKind::Search, call.selectors.join("\n"))
        }
        Call::Usage { call: UsageCall::Find { .. }, .. } => {
            without_range(QueryKind::Search, String::new())
        }
        Call::Families { caller, .. } if caller.restriction.is_some() => {
            without_range(QueryKind::Search, String::new())
        }
        // No `_` pattern, so that the compiler reports a new kind of call: a read that is not
        // listed would escape cancellation and the limits of tenants.
        Call::Write(_)
        | Call::DeleteSeries(_)
        | Call::CleanTombstones
        | Call::AcceptLoss
        | Call::Snapshot(_)
        | Call::Syntax(_)
        | Call::Status(_)
        | Call::Queries { .. }
        | Call::Usage { .. }
        | Call::Relabel(_)
        | Call::Retention(..)
        | Call::Bucket(..)
        | Call::Ruler(_)
        | Call::Scrape(_)
        | Call::Profile(_)
        | Call::Dump(_)
        | Call::Digests(_)
        | Call::Families { .. }
        | Call::Graphite(_)
        | Call::Health
        | Call::Alive(_)
        | Call::Ready { .. }
        | Call::ReadyText
        | Call::Bootstrapped { .. }
        | Call::ElectionStatus
        | Call::Resign
        | Call::Metrics
        | Call::LogLevel(_)
        | Call::WebUi(_)
        | Call::Admin(_)
        | Call::Immediate(_) => return None,
    })
}

/// The error of a read that an operator has canceled, or whose client has left.
pub(crate) fn canceled() -> ApiError {
    ApiError::new(ErrorKind::Canceled, "query was canceled")
}

fn text_of(matchers: &[Matcher]) -> String {
    let texts: Vec<_> = matchers.iter().map(Matcher::to_string).collect();
    format!("{{{}}}", texts.join(","))
}

fn without_range(kind: QueryKind, text: String) -> QueryDetails {
    QueryDetails { kind, text, ..QueryDetails::default() }
}

fn over(kind: QueryKind, text: String, start_ms: i64, end_ms: i64) -> QueryDetails {
    QueryDetails { start_ms, end_ms, ..without_range(kind, text) }
}

fn by_selectors(kind: QueryKind, call: &MetadataCall) -> QueryDetails {
    over(kind, call.selectors.join("\n"), call.start_ms, call.end_ms)
}
