//! Builds a target from its labels after relabeling, as Prometheus does.

use crate::group::ADDRESS;
use m3_config::scrape::Job;
use m3_coordinator::relabel::{RelabelError, Rules};
use m3_formats::scrape::Options;
use m3_http::client::{Url, escape};
use m3_metric::labels::METRIC_NAME;
use m3_metric::promql_duration::{parse_ms, write_ms};
use m3_metric::{LabelError, Labels, btree};
use m3_state::scrape::{Pool, Target};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use twox_hash::XxHash64;

/// The most targets of one job, not counting those that relabeling drops.
pub(crate) const TARGETS_MAX: usize = 50_000;
/// The most bytes of labels and URLs of all targets of one job.
pub(crate) const LABEL_BYTES_MAX: usize = 64 << 20;

const SOCKET: &str = "__unix_socket__";
const SCHEME: &str = "__scheme__";
const PATH: &str = "__metrics_path__";
const PARAM: &str = "__param_";
const INTERVAL: &str = "__scrape_interval__";
const TIMEOUT: &str = "__scrape_timeout__";
const NATIVE: &str = "__scrape_native_histograms__";
const CLASSIC: &str = "__always_scrape_classic_histograms__";
const CONVERTED: &str = "__convert_classic_histograms_to_nhcb__";

#[derive(Debug, thiserror::Error)]
pub(crate) enum TargetError {
    #[error("{label} is {value:?}, expected {expected}")]
    Label { label: &'static str, value: String, expected: &'static str },
    #[error("relabel_configs: {0}")]
    Relabel(#[from] RelabelError),
    #[error(transparent)]
    Labels(#[from] LabelError),
    #[error("a job can have {TARGETS_MAX} targets with {} MiB of labels", LABEL_BYTES_MAX >> 20)]
    TooMany,
}

pub(crate) fn compile(job: &Arc<Job>) -> Arc<Pool> {
    Arc::new(Pool {
        job: Arc::clone(job),
        digest: XxHash64::oneshot(job.digest().into(), job.name.as_bytes()),
        default_labels: default_labels(job),
        target_rules: Rules::of_valid(&job.target_relabeling),
        metric_rules: Rules::of_valid(&job.metric_relabeling),
    })
}

pub(crate) fn duration_text(duration: Duration) -> String {
    std::fmt::from_fn(|f| write_ms(f, duration.as_millis() as i64)).to_string()
}

fn default_labels(job: &Job) -> BTreeMap<String, String> {
    let defaults = [
        ("job", job.name.clone()),
        (SCHEME, job.scheme.to_owned()),
        (PATH, job.metrics_path.clone()),
        (INTERVAL, duration_text(job.interval)),
        (TIMEOUT, duration_text(job.timeout)),
        (NATIVE, job.options.reads_native_histograms.to_string()),
        (CLASSIC, job.options.keeps_classic_histograms.to_string()),
        (CONVERTED, job.options.converts_classic_histograms.to_string()),
    ];
    let mut all = btree::map(defaults.map(|(name, value)| (name.to_owned(), value)));
    all.extend(
        job.params
            .iter()
            .filter_map(|(name, values)| Some((format!("{PARAM}{name}"), values.first()?.clone()))),
    );
    all
}

/// Builds a target from its `relabeled` labels. `discovery` is the index, within the job, of the
/// service discovery that has found it.
pub(crate) fn target_of(
    pool: &Arc<Pool>,
    discovery: usize,
    relabeled: &Labels,
) -> Result<Target, TargetError> {
    let job = &pool.job;
    let value = |label| relabeled.get(label).unwrap_or_default();
    let invalid =
        |label, expected| TargetError::Label { label, value: value(label).to_owned(), expected };
    let duration = |label| match parse_ms(value(label)) {
        Ok(ms @ 1..) => Ok(Duration::from_millis(ms.unsigned_abs())),
        _ => Err(invalid(label, "a duration above 0, as in 15s")),
    };
    let flag = |label, default| match value(label).to_lowercase().as_str() {
        "" => Ok(default),
        "1" | "t" | "true" => Ok(true),
        "0" | "f" | "false" => Ok(false),
        _ => Err(invalid(label, "true or false")),
    };

    let address = value(ADDRESS);
    if let Some((_login, host)) = address.rsplit_once('@') {
        let value = format!("...@{host}");
        return Err(TargetError::Label { label: ADDRESS, value, expected: "HOST:PORT" });
    }
    if address.is_empty() || address.contains(['/', '?', '#']) {
        return Err(invalid(ADDRESS, "HOST:PORT"));
    }
    if !job.may_use_sockets && !value(SOCKET).is_empty() {
        return Err(invalid(SOCKET, "none outside operator.trustedNamespaces"));
    }
    if duration(TIMEOUT)? > duration(INTERVAL)? {
        return Err(invalid(TIMEOUT, "at most the interval"));
    }

    // The labels are validated together with the longest metric name that the node writes for a
    // target, so that `up` and all `scrape_*` series are certain to be valid.
    let public = relabeled.iter().filter(|(name, _)| !name.starts_with("__"));
    let instance = value("instance").is_empty().then_some(("instance", address));
    let name = (METRIC_NAME, "scrape_samples_post_metric_relabeling");
    let labels = Labels::from_pairs(public.chain(instance).chain([name]))?
        .filtered(|name| name != METRIC_NAME);

    let url_text = url_of(job, relabeled);
    let socket = value(SOCKET);
    // As in Go, an address without a host stands for this machine.
    let host = if address.starts_with(':') { "://localhost" } else { "://" };
    let url = url_text
        .replacen("://", host, 1)
        .parse()
        .map(|url: Url| if socket.is_empty() { url } else { url.through_socket(socket.into()) })
        .map_err(|why| format!("the URL is invalid: {why}"));

    let parts = [job.name.as_bytes(), labels.as_bytes(), url_text.as_bytes()];
    let parts = parts.into_iter().chain((!socket.is_empty()).then_some(socket.as_bytes()));
    Ok(Target {
        id: parts.fold(0, XxHash64::oneshot),
        pool: Arc::clone(pool),
        discovery,
        labels: Arc::new(labels),
        url_text,
        url,
        interval: duration(INTERVAL)?,
        timeout: duration(TIMEOUT)?,
        options: Options {
            honors_timestamps: job.options.honors_timestamps,
            reads_native_histograms: flag(NATIVE, job.options.reads_native_histograms)?,
            keeps_classic_histograms: flag(CLASSIC, job.options.keeps_classic_histograms)?,
            converts_classic_histograms: flag(CONVERTED, job.options.converts_classic_histograms)?,
        },
    })
}

fn url_of(job: &Job, labels: &Labels) -> String {
    let [scheme, address, path] =
        [SCHEME, ADDRESS, PATH].map(|name| labels.get(name).unwrap_or_default());
    let mut url = format!("{scheme}://{address}/");
    for character in path.strip_prefix('/').unwrap_or(path).chars() {
        match character {
            '/' | ':' | '@' | '$' | '&' | '+' | ',' | ';' | '=' => url.push(character),
            _ => url.push_str(&escape(character.encode_utf8(&mut [0; 4]))),
        }
    }

    // A `__param_NAME` label replaces only the first value of that URL parameter.
    let mut params = job.params.clone();
    for (name, value) in
        labels.iter().filter_map(|(name, value)| Some((name.strip_prefix(PARAM)?, value)))
    {
        let values = params.entry(name.to_owned()).or_default();
        values.splice(..values.len().min(1), [value.to_owned()]);
    }

    let mut separator = '?';
    for (name, values) in &params {
        for value in values {
            url += &format!("{separator}{}={}", escape(name), escape(value)).replace("%20", "+");
            separator = '&';
        }
    }
    url
}
