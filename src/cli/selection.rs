//! The flags by which `m3ring import` and `m3ring export` select series and times.

use super::args::{Invocation, UsageError};
use m3_http::api::time::parse_ms;
use m3_index::Matchers;
use m3_io::time;
use m3_metric::time::{TIME_MS_MAX, TIME_MS_MIN};
use m3_metric::{Matcher, Timestamp};
use m3_query::promql::parse_any_selector;
use std::ops::RangeInclusive;

pub(super) struct Selected {
    /// A series has to match one of them, if there are any.
    pub(super) selectors: Vec<Vec<Matcher>>,
    compiled: Vec<Matchers>,
    pub(super) times_ms: RangeInclusive<i64>,
}

impl Selected {
    /// Reads `--match`, `--start` and `--end`.
    pub(super) fn parse(invocation: &Invocation) -> Result<Self, UsageError> {
        let mut selectors = Vec::new();
        let mut compiled = Vec::new();
        for given in invocation.values("match") {
            let bad = |why: String| UsageError::BadSelector { given: given.to_owned(), why };
            let matchers = parse_any_selector(given).map_err(|error| bad(error.to_string()))?;
            compiled.push(Matchers::compile(&matchers).map_err(|error| bad(error.to_string()))?);
            selectors.push(matchers);
        }

        let start_ms = time_ms(invocation, "start", "00:00:00")?.unwrap_or(TIME_MS_MIN);
        let end_ms = time_ms(invocation, "end", "23:59:59.999")?.unwrap_or(TIME_MS_MAX);
        if start_ms > end_ms {
            return Err(UsageError::Combination("--start is after --end"));
        }
        Ok(Self { selectors, compiled, times_ms: start_ms..=end_ms })
    }

    pub(super) fn has_series(&self, labels: &[u8]) -> bool {
        self.compiled.is_empty() || self.compiled.iter().any(|one| one.matches(labels))
    }
}

/// The value of a flag that takes a time. A date stands for `time_of_day` on that day, in UTC.
fn time_ms(
    invocation: &Invocation,
    name: &str,
    time_of_day: &str,
) -> Result<Option<i64>, UsageError> {
    let Some(given) = invocation.flag(name) else { return Ok(None) };
    let now = Timestamp(time::wall_ns());
    let ms = parse_ms(given, now).or_else(|| parse_ms(&format!("{given}T{time_of_day}Z"), now));
    // Unix milliseconds, read as seconds, are beyond the times that can be stored.
    ms.filter(|ms| *ms < TIME_MS_MAX).map(Some).ok_or_else(|| UsageError::BadValue {
        what: format!("--{name}"),
        given: given.to_owned(),
        expected: "a time such as 2026-01-31T12:00:00Z, a date such as 2026-01-31, or Unix seconds",
    })
}
