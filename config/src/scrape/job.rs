//! Reads one `scrape_config`.

use super::client::{self, HttpClient};
use super::discovery::{self, Discovery};
use super::{GLOBAL_KEYS, document, duration, flag_or_true};
use crate::findings::bad_value;
use crate::relabel::read_list;
use crate::sites::fields::Fields;
use crate::{Config, ConfigError, prometheus};
use m3_coordinator::relabel::RuleConfig;
use m3_formats::scrape::{Options, Syntax};
use m3_metric::histogram::{SCHEMA_MAX, SCHEMA_MIN};
use m3_metric::promql_duration::write_ms;
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::time::Duration;

/// Prometheus' defaults.
const INTERVAL: Duration = Duration::from_secs(60);
const TIMEOUT: Duration = Duration::from_secs(10);
const VALIDATION: &str = "metric_name_validation_scheme";
const ESCAPING: &str = "metric_name_escaping_scheme";

/// The keys besides those of `global`, of the client and of discovery.
const KEYS: &[&str] = &[
    "job_name",
    "enable_compression",
    "fallback_scrape_protocol",
    "honor_labels",
    "honor_timestamps",
    "metric_relabel_configs",
    "metrics_path",
    "native_histogram_bucket_limit",
    "native_histogram_min_bucket_factor",
    "params",
    "relabel_configs",
    "scheme",
    "scrape_failure_log_file",
    "track_timestamps_staleness",
];

/// The names and media types of the protocols, in the default order of preference.
const PROTOCOLS: [(&str, &str); 5] = [
    (
        "PrometheusProto",
        "application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;\
         encoding=delimited",
    ),
    ("OpenMetricsText1.0.0", "application/openmetrics-text;version=1.0.0"),
    ("OpenMetricsText0.0.1", "application/openmetrics-text;version=0.0.1"),
    ("PrometheusText1.0.0", "text/plain;version=1.0.0"),
    ("PrometheusText0.0.4", "text/plain;version=0.0.4"),
];

#[derive(Clone, Debug, PartialEq)]
pub struct Job {
    pub name: String,
    pub interval: Duration,
    pub timeout: Duration,
    pub scheme: &'static str,
    pub metrics_path: String,
    pub params: BTreeMap<String, Vec<String>>,
    pub client: HttpClient,
    /// The value of the header `Accept`.
    pub accept: String,
    pub accepts_gzip: bool,
    /// The format of a response without a known `Content-Type` (`fallback_scrape_protocol`).
    pub fallback_syntax: Option<Syntax>,
    pub options: Options,
    pub honors_labels: bool,
    /// Whether series with timestamps of their own get stale markers.
    pub tracks_timestamps: bool,
    pub has_extra_metrics: bool,
    pub needs_legacy_names: bool,
    /// Whether the job's targets may be Unix sockets. Jobs from untrusted namespaces may not use
    /// them, since they are files of the node.
    pub may_use_sockets: bool,
    pub limits: Limits,
    pub discoveries: Vec<Discovery>,
    /// The validated `relabel_configs`. The next field has the `metric_relabel_configs`.
    pub target_relabeling: Vec<RuleConfig>,
    pub metric_relabeling: Vec<RuleConfig>,
    /// The job as `m3ring config` prints it, without secrets.
    pub(super) document: Json,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    pub body_bytes: Option<usize>,
    pub samples: Option<usize>,
    pub targets: Option<usize>,
    pub dropped_targets: Option<usize>,
    pub labels: Option<usize>,
    pub label_name_bytes: Option<usize>,
    pub label_value_bytes: Option<usize>,
    pub histogram_buckets: Option<usize>,
    pub histogram_schema: i8,
}

/// A job's own keys, together with the `global` sections that provide its defaults. `globals` has
/// the section of the last file first.
struct Inherited<'a> {
    own: &'a Fields<'a>,
    globals: &'a [Fields<'a>],
}

impl<'a> Inherited<'a> {
    /// The section whose value of `key` applies: the job itself, or a `global` section. As in
    /// Prometheus, zero counts as not set.
    fn holder(&self, key: &str) -> &'a Fields<'a> {
        let has = |fields: &&Fields<'_>| {
            fields.get(key).is_some_and(|value| !matches!(value.text(), Some("0" | "0s" | "0B")))
        };
        std::iter::once(self.own).chain(self.globals).find(has).unwrap_or(self.own)
    }

    fn flag(&self, key: &str) -> Result<bool, ConfigError> {
        self.holder(key).flag(key)
    }

    fn word(&self, key: &str, words: &[&'static str]) -> Result<Option<&'static str>, ConfigError> {
        let find = |given: &str| words.iter().copied().find(|word| *word == given);
        self.holder(key).parsed(key, &format!("one of {}", words.join(", ")), find)
    }

    fn interval_and_timeout(&self) -> Result<(Duration, Duration), ConfigError> {
        let inherited = |key| duration(self.holder(key), key);
        let interval = inherited("scrape_interval")?.unwrap_or(INTERVAL);
        if duration(self.own, "scrape_timeout")? > Some(interval) {
            return Err(self.own.error("scrape_timeout", "it must not exceed scrape_interval"));
        }

        // The default timeout is capped by the global interval, even if the job has a longer
        // interval.
        let default = match self.globals.split_first() {
            Some((own, globals)) => Inherited { own, globals }.interval_and_timeout()?.1,
            None => TIMEOUT,
        };
        Ok((interval, inherited("scrape_timeout")?.unwrap_or(default).min(interval)))
    }

    fn limits(&self) -> Result<Limits, ConfigError> {
        let limit = |key, expected, parse: fn(&str) -> Option<u64>| {
            let given = self.holder(key).parsed(key, expected, parse)?;
            Ok::<_, ConfigError>(given.filter(|limit| *limit > 0).map(|limit| limit as usize))
        };
        let count = |key| limit(key, "a whole number; 0 means no limit", |text| text.parse().ok());

        let factor = self.own.parsed("native_histogram_min_bucket_factor", "a number", |text| {
            text.parse::<f64>().ok()
        })?;
        let schema = factor
            .filter(|factor| *factor > 1.0)
            .map(|factor| (-factor.log2().log2()).floor() as i8);

        Ok(Limits {
            body_bytes: limit(
                "body_size_limit",
                "a size with a unit, as in 10MB",
                prometheus::read_size,
            )?,
            samples: count("sample_limit")?,
            targets: count("target_limit")?,
            dropped_targets: count("keep_dropped_targets")?,
            labels: count("label_limit")?,
            label_name_bytes: count("label_name_length_limit")?,
            label_value_bytes: count("label_value_length_limit")?,
            histogram_buckets: count("native_histogram_bucket_limit")?,
            histogram_schema: schema.unwrap_or(SCHEMA_MAX).clamp(SCHEMA_MIN, SCHEMA_MAX),
        })
    }

    fn options(&self) -> Result<Options, ConfigError> {
        Ok(Options {
            honors_timestamps: flag_or_true(self.own, "honor_timestamps")?,
            reads_native_histograms: self.flag("scrape_native_histograms")?,
            keeps_classic_histograms: self.flag("always_scrape_classic_histograms")?,
            converts_classic_histograms: self.flag("convert_classic_histograms_to_nhcb")?,
        })
    }

    fn needs_legacy_names(&self) -> Result<bool, ConfigError> {
        Ok(self.word(VALIDATION, &["utf8", "legacy"])? == Some("legacy"))
    }

    fn escaping(&self) -> Result<&'static str, ConfigError> {
        let given = self.word(ESCAPING, &["allow-utf-8", "underscores", "dots", "values"])?;
        // A job that sets its own validation scheme does not inherit the global escaping scheme.
        let applies = self.own.get(ESCAPING).is_some() || self.own.get(VALIDATION).is_none();
        match (given.filter(|_| applies), self.needs_legacy_names()?) {
            (Some("allow-utf-8"), true) => {
                Err(self.holder(ESCAPING).error(ESCAPING, format!("it needs {VALIDATION}: utf8")))
            }
            (Some(given), _) => Ok(given),
            (None, true) => Ok("underscores"),
            (None, false) => Ok("allow-utf-8"),
        }
    }

    fn accept(&self) -> Result<String, ConfigError> {
        const KEY: &str = "scrape_protocols";
        let holder = self.holder(KEY);
        let expected = format!("some of {}, each once", PROTOCOLS.map(|(name, _)| name).join(", "));
        let mut types = Vec::new();
        for item in holder.list(KEY)? {
            let known = item.text().and_then(media_type).filter(|known| !types.contains(known));
            types.push(known.ok_or_else(|| bad_value(item, &holder.key(KEY), &expected))?);
        }

        if holder.get(KEY).is_none() {
            let skipped = usize::from(!self.options()?.reads_native_histograms);
            types.extend(PROTOCOLS[skipped..].iter().map(|(_, media_type)| media_type));
        } else if types.is_empty() {
            return Err(holder.error(KEY, format!("expected {expected}")));
        }

        let escaping = format!(";escaping={}", self.escaping()?);
        let weighted = types.into_iter().chain(["*/*"]).zip((1..=PROTOCOLS.len() + 1).rev());
        let entries = weighted.map(|(media_type, weight)| {
            let escaping = if media_type.ends_with("1.0.0") { &escaping } else { "" };
            format!("{media_type}{escaping};q=0.{weight}")
        });
        Ok(Vec::from_iter(entries).join(","))
    }

    fn relabeling(&self, key: &str) -> Result<Vec<RuleConfig>, ConfigError> {
        let rules = read_list(self.own.list(key)?)?;
        let is_new =
            |name: &&String| !name.is_empty() && !name.contains('$') && !is_legacy_name(name, "");
        match rules.iter().map(|rule| &rule.target_label).find(is_new) {
            Some(name) if self.needs_legacy_names()? => {
                Err(self.own.error(key, format!("the label {name:?} needs {VALIDATION}: utf8")))
            }
            _ => Ok(rules),
        }
    }

    /// The job as JSON for display, including the values that it inherits.
    fn document(&self, timeout: Duration) -> Result<Json, ConfigError> {
        let own = self.own.entries().iter().map(|entry| (entry.key.as_str(), &entry.value));
        let inherited = inherited_keys().filter_map(|key| Some((key, self.holder(key).get(key)?)));
        let mut all: Json =
            own.chain(inherited).map(|(key, value)| (key, document(key, value))).collect();

        let timeout = std::fmt::from_fn(|f| write_ms(f, timeout.as_millis() as i64));
        all["scrape_timeout"] = timeout.to_string().into();
        all[ESCAPING] = self.escaping()?.into();
        Ok(all)
    }
}

fn inherited_keys() -> impl Iterator<Item = &'static str> {
    GLOBAL_KEYS.iter().map(|key| key.trim_start_matches("global."))
}

fn media_type(protocol: &str) -> Option<&'static str> {
    PROTOCOLS.iter().find(|(name, _)| *name == protocol).map(|(_, media_type)| *media_type)
}

/// Whether a name is valid in Prometheus 2, allowing the characters in `extra` too.
#[must_use]
pub fn is_legacy_name(name: &str, extra: &str) -> bool {
    !name.starts_with(|c: char| c.is_ascii_digit())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_' || extra.contains(c))
}

/// Validates the defaults under `global`, so that a mistake is found even if no job uses them.
pub(crate) fn check_globals(globals: &[Fields<'_>], config: &Config) -> Result<(), ConfigError> {
    let Some((own, globals)) = globals.split_first() else { return Ok(()) };
    let all = Inherited { own, globals };
    all.interval_and_timeout()?;
    all.limits()?;
    all.options()?;
    all.accept()?;

    if all.needs_legacy_names()? && !config.otlp.options().translation.escapes {
        return Err(all
            .holder(VALIDATION)
            .error(VALIDATION, "otlp.translation_strategy needs utf8"));
    }
    Ok(())
}

impl Job {
    pub(crate) fn read(
        own: &Fields<'_>,
        globals: &[Fields<'_>],
        env: m3_s3::Env<'_>,
    ) -> Result<Self, ConfigError> {
        let discoveries = discovery::read_all(own, &discovery::OF_JOBS, env)?;
        own.check_keys(
            &[KEYS, client::KEYS, discovery::KEYS, &Vec::from_iter(inherited_keys())].concat(),
            false,
        )?;
        let name = own.text("job_name")?.ok_or_else(|| own.error("", "a job needs a job_name"))?;

        let mut params = BTreeMap::new();
        if let Some(map) = own.map("params")? {
            for entry in map.entries() {
                params.insert(entry.key.clone(), map.texts(&entry.key)?);
            }
        }

        let all = Inherited { own, globals };
        let (interval, timeout) = all.interval_and_timeout()?;
        let fallback = all.word("fallback_scrape_protocol", &PROTOCOLS.map(|(name, _)| name))?;
        // As in Prometheus, a `metrics_path` that is present but empty means `/`, not `/metrics`.
        let has_path = own.entries().iter().any(|entry| entry.key == "metrics_path");
        let default_path = if has_path { "" } else { "/metrics" };

        Ok(Self {
            name: name.to_owned(),
            interval,
            timeout,
            scheme: all.word("scheme", &["http", "https", "HTTP", "HTTPS"])?.unwrap_or("http"),
            metrics_path: own.text("metrics_path")?.unwrap_or(default_path).to_owned(),
            params,
            client: HttpClient::read(own, env)?,
            accept: all.accept()?,
            accepts_gzip: flag_or_true(own, "enable_compression")?,
            fallback_syntax: fallback.and_then(media_type).and_then(Syntax::of_content_type),
            options: all.options()?,
            honors_labels: own.flag("honor_labels")?,
            tracks_timestamps: own.flag("track_timestamps_staleness")?,
            has_extra_metrics: all.flag("extra_scrape_metrics")?,
            needs_legacy_names: all.needs_legacy_names()?,
            may_use_sockets: true,
            limits: all.limits()?,
            discoveries,
            target_relabeling: all.relabeling("relabel_configs")?,
            metric_relabeling: all.relabeling("metric_relabel_configs")?,
            document: all.document(timeout)?,
        })
    }
}
