//! The YAML of a test file. Every key is optional, and an unknown one is an error.

use m3_metric::promql_duration::{self, BadDuration};
use m3_metric::time::{TIME_MS_MAX, TIME_MS_MIN};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::fmt;

/// Labels or annotations. YAML's null stands for an empty value.
pub(super) type Pairs = BTreeMap<String, Option<String>>;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct TestFile {
    pub(super) rule_files: Vec<String>,
    pub(super) evaluation_interval: Duration,
    pub(super) group_eval_order: Vec<String>,
    /// Whether floats may differ in their last bit.
    pub(super) fuzzy_compare: bool,
    pub(super) tests: Vec<Test>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Test {
    pub(super) name: Option<String>,
    /// The distance between the values of the input series.
    pub(super) interval: Duration,
    pub(super) start_timestamp: Time,
    pub(super) input_series: Vec<InputSeries>,
    pub(super) external_labels: Pairs,
    pub(super) external_url: Option<String>,
    pub(super) alert_rule_test: Vec<AlertCase>,
    pub(super) promql_expr_test: Vec<QueryCase>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct InputSeries {
    pub(super) series: String,
    pub(super) values: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct AlertCase {
    pub(super) eval_time: Duration,
    pub(super) alertname: String,
    pub(super) exp_alerts: Vec<ExpectedAlert>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct ExpectedAlert {
    pub(super) exp_labels: Pairs,
    pub(super) exp_annotations: Pairs,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct QueryCase {
    pub(super) eval_time: Duration,
    pub(super) expr: String,
    pub(super) exp_samples: Vec<ExpectedSample>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct ExpectedSample {
    pub(super) labels: Option<String>,
    pub(super) value: Option<f64>,
    pub(super) histogram: Option<String>,
}

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(try_from = "Option<String>")]
pub(super) struct Duration {
    pub(super) ms: i64,
}

impl Duration {
    /// The milliseconds of an interval, for which zero means the default.
    pub(super) const fn or(self, default_ms: i64) -> i64 {
        if self.ms == 0 { default_ms } else { self.ms }
    }
}

impl TryFrom<Option<String>> for Duration {
    type Error = BadDuration;

    fn try_from(text: Option<String>) -> Result<Self, BadDuration> {
        Ok(Self { ms: promql_duration::parse_ms(text.as_deref().unwrap_or("0"))? })
    }
}

impl fmt::Display for Duration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        promql_duration::write_ms(f, self.ms)
    }
}

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(try_from = "String")]
pub(super) struct Time {
    pub(super) ms: i64,
}

#[derive(Debug, thiserror::Error)]
#[error("start_timestamp is {0:?}, expected Unix seconds or a time such as 2026-01-31T12:00:00Z")]
pub(super) struct BadTime(String);

impl TryFrom<String> for Time {
    type Error = BadTime;

    fn try_from(text: String) -> Result<Self, BadTime> {
        let ms = match text.parse::<f64>() {
            Ok(seconds) => seconds.is_finite().then_some((seconds * 1e3) as i64),
            Err(_) => text.parse().ok().map(jiff::Timestamp::as_millisecond),
        };
        let ms = ms.filter(|ms| (TIME_MS_MIN..=TIME_MS_MAX).contains(ms));
        Ok(Self { ms: ms.ok_or(BadTime(text))? })
    }
}
