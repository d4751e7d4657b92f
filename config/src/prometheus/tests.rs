//! Walks all flags and keys of Prometheus 3: each changes the configuration, is reported, or asks
//! for what the node does anyway.

use super::{Flag, flag_values};
use crate::{Config, SizeLimit, Sources};
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Followed,
    Same,
    Warning,
    Problem,
}
use Outcome::{Followed, Problem, Same, Warning};

const FLAGS: [(Outcome, &str); 4] = [
    (
        Followed,
        "web.listen-address=:9090 web.max-connections=9 web.external-url=http://a/b
        web.route-prefix=/a storage.tsdb.path=a storage.agent.path=a
        storage.tsdb.retention.time=1y storage.tsdb.retention.size=1GB
        rules.alert.for-outage-tolerance=2h rules.alert.resend-delay=2m query.lookback-delta=1m
        query.timeout=1m query.max-samples=9 enable-feature=promql-delayed-name-removal
        web.enable-admin-api web.enable-lifecycle web.cors.origin=https://a
        no-web.enable-remote-write-receiver no-web.enable-otlp-receiver",
    ),
    (
        Same,
        "config.auto-reload auto-gomaxprocs auto-gomemlimit no-web.enable-lifecycle no-agent
        no-web.enable-admin-api web.enable-remote-write-receiver web.enable-otlp-receiver
        web.cors.origin=.* web.external-url= enable-feature=",
    ),
    (
        Warning,
        "no-config.auto-reload config.auto-reload-interval=1m no-auto-gomaxprocs no-auto-gomemlimit
        auto-gomemlimit.ratio=0.5 auto-gomemlimit.refresh-interval=1m web.read-timeout=1m
        web.max-notifications-subscribers=1 web.user-assets=a web.console.templates=a
        web.remote-write-receiver.accepted-protobuf-messages=prometheus.WriteRequest
        web.console.libraries=a web.page-title=a web.search.max-limit=1
        storage.tsdb.min-block-duration=2h storage.tsdb.max-block-duration=2h
        storage.tsdb.max-block-chunk-segment-size=1GB storage.tsdb.wal-segment-size=16MB
        storage.tsdb.no-lockfile no-storage.tsdb.no-lockfile storage.tsdb.use-lockfile
        storage.agent.use-lockfile web.local-assets=a web.metadata.default-time-range=1d
        storage.tsdb.allow-overlapping-compaction no-storage.tsdb.allow-overlapping-compaction
        storage.tsdb.wal-compression no-storage.tsdb.wal-compression
        storage.tsdb.wal-compression-type=zstd storage.tsdb.head-chunks-write-queue-size=1
        storage.tsdb.samples-per-chunk=60 storage.tsdb.delayed-compaction.max-percent=1
        storage.tsdb.delay-compact-file.path=a storage.tsdb.block-reload-interval=1m
        storage.agent.wal-segment-size=16MB storage.agent.wal-compression
        storage.agent.wal-compression-type=zstd storage.agent.wal-truncate-frequency=1h
        storage.agent.retention.min-time=1m storage.agent.retention.max-time=1h
        storage.agent.checkpoint-from-in-memory-series storage.agent.checkpoint-batch-size=1
        storage.agent.no-lockfile storage.remote.flush-deadline=1m
        storage.remote.read-sample-limit=1 storage.remote.read-concurrent-limit=1
        storage.remote.read-max-bytes-in-frame=1 rules.alert.for-grace-period=1m
        rules.max-concurrent-evals=1 scrape.adjust-timestamps no-scrape.adjust-timestamps
        scrape.timestamp-tolerance=1ms scrape.discovery-reload-interval=1s
        alertmanager.notification-queue-capacity=1 alertmanager.notification-batch-size=1
        alertmanager.drain-notification-queue-on-shutdown alertmanager.timeout=1s
        no-alertmanager.drain-notification-queue-on-shutdown query.max-concurrency=1",
    ),
    (Problem, "agent"),
];

const FEATURES: [(Outcome, &str); 3] = [
    (
        Same,
        "exemplar-storage promql-per-step-stats auto-reload-config promql-experimental-functions
        promql-duration-expr ooo-native-histograms promql-extended-range-selectors
        promql-binop-fill-modifiers otlp-native-delta-ingestion search-api",
    ),
    (
        Warning,
        "memory-snapshot-on-shutdown metadata-wal-records concurrent-rule-eval native-histograms
        xor2-encoding histograms-st-encoding delayed-compaction old-ui use-uncached-io
        fast-startup unknown",
    ),
    (
        Problem,
        "extra-scrape-metrics created-timestamp-zero-ingestion st-synthesis st-storage
        use-start-timestamps otlp-deltatocumulative type-and-unit-labels",
    ),
];

/// A key and its value on each line. The keys of jobs and Alertmanagers have their own tests.
const KEYS: [(Outcome, &str); 4] = [
    (
        Followed,
        "global.scrape_interval 20s
        global.scrape_timeout 1s
        global.scrape_protocols [PrometheusProto]
        global.evaluation_interval 5s
        global.rule_query_offset 1m
        global.external_labels {a: b, c: }
        global.body_size_limit 1MB
        global.sample_limit 1
        global.target_limit 1
        global.label_limit 1
        global.label_name_length_limit 1
        global.label_value_length_limit 1
        global.keep_dropped_targets 1
        global.metric_name_validation_scheme legacy
        global.metric_name_escaping_scheme dots
        global.scrape_native_histograms true
        global.convert_classic_histograms_to_nhcb true
        global.always_scrape_classic_histograms true
        global.extra_scrape_metrics true
        alerting.alert_relabel_configs [{action: labeldrop, regex: a}]
        alerting.alertmanagers [{static_configs: [{targets: ['a:1']}]}]
        rule_files [a.yml]
        scrape_config_files [missing.yml]
        storage.tsdb.retention.time 1y
        storage.tsdb.retention.size 1GB
        storage.tsdb.retention.percentage 50
        storage.exemplars.max_exemplars 5
        otlp.promote_all_resource_attributes true
        otlp.promote_resource_attributes [a]
        otlp {promote_all_resource_attributes: true, ignore_resource_attributes: [a]}
        otlp.translation_strategy NoTranslation
        otlp.keep_identifying_resource_attributes true
        otlp.convert_histograms_to_nhcb true
        otlp.promote_scope_metadata true
        otlp.label_name_underscore_sanitization false
        otlp.label_name_preserve_multiple_underscores false",
    ),
    (
        Same,
        "remote_write []
        remote_read null
        rule_files [null]
        global.query_log_file ''
        otlp.translation_strategy ''
        storage.tsdb.outofordertimewindow 0
        storage.tsdb.retention {time: null, size: 0B, percentage: null}",
    ),
    (
        Warning,
        "global.query_log_file a
        global.scrape_failure_log_file a
        runtime.gogc 75
        storage.tsdb.out_of_order_time_window 1h
        storage.tsdb.outofordertimewindow 3600000
        storage.tsdb.stale_series_compaction_threshold 0.5
        storage.tsdb.chunk_encoding.floats xor2
        tracing {client_type: http, endpoint: a, sampling_fraction: 1, insecure: true}
        tracing {endpoint: a, tls_config: {}, headers: {a: b}, compression: gzip, timeout: 1s}",
    ),
    (
        Problem,
        "remote_write [{url: 'http://a', sigv4: {region: a}, metadata_config: {send: false}}]
        remote_write [{url: '', basic_auth: {username: , password: }}]
        remote_read [{url: 'http://a', read_recent: true, required_matchers: {a: b}}]",
    ),
];

const JOB: &str = "scrape_configs: [{job_name: a}]\n";

/// Loads `file` with `flags`, which are written without their leading dashes. A flag may be one of
/// Prometheus or one of our settings.
fn load(flags: &str, file: &str) -> Result<Config, String> {
    let mut sources = Sources { files: vec!["p.yml".into()], ..Sources::default() };
    for flag in flags.split_whitespace() {
        let (name, value) = flag.split_once('=').unwrap_or((flag, ""));
        match crate::SETTINGS.iter().find(|setting| setting.flag == name) {
            Some(setting) if flag.contains('=') => sources.flags.push((setting, value.to_owned())),
            Some(setting) => sources.flags.push((setting, "true".to_owned())),
            None => {
                Flag::named(&format!("--{name}")).expect(name).apply(value, &mut sources).unwrap()
            }
        }
    }

    let read = |path: &std::path::Path| match path.to_str() {
        Some("p.yml") => Ok(file.to_owned()),
        _ => Err(std::io::ErrorKind::NotFound.into()),
    };
    Config::load(&sources, |_| None, read).map_err(|error| error.to_string())
}

/// Classifies how the key or flag `name` was handled. `config` must have been loaded from only that
/// key or flag and [`JOB`].
fn outcome(name: &str, mut config: Config) -> Outcome {
    let warning = config.unsupported_keys_line().or(config.unfollowed_flags_line());
    if let Some(warning) = warning {
        assert!(warning.contains(&format!("{name} (")), "{name}: {warning}");
        return if config.prometheus.problems.is_empty() { Warning } else { Problem };
    }

    config.prometheus.flags.clear();
    config.flag_keys.clear();
    if config == load("", JOB).unwrap() { Same } else { Followed }
}

#[test]
fn each_flag_is_followed_or_reported() {
    let mut untested = Vec::from_iter(Flag::names());
    for (wanted, flags) in FLAGS {
        for flag in flags.split_whitespace() {
            let name = flag.split('=').next().unwrap();
            let config = load(flag, JOB).unwrap();
            assert_eq!(config.unsupported_keys_line(), None, "a flag is no key");
            assert_eq!(outcome(name, config), wanted, "{flag}");
            untested.retain(|other| *other != name);
        }
    }

    let of_other_versions = ["allow-overlapping-blocks", "retention", "retention.percentage"];
    assert_eq!(untested, of_other_versions.map(|name| format!("storage.tsdb.{name}")));
}

#[test]
fn each_feature_is_followed_or_reported() {
    for (wanted, features) in FEATURES {
        for feature in features.split_whitespace() {
            let config = load(&format!("enable-feature=search-api,{feature}"), JOB).unwrap();
            assert_eq!(outcome(feature, config), wanted, "{feature}");
        }
    }
}

#[test]
fn each_key_is_followed_or_reported() {
    for (wanted, lines) in KEYS {
        for (key, value) in lines.lines().map(|line| line.trim().split_once(' ').unwrap()) {
            let ends = "}".repeat(key.matches('.').count());
            let file = format!("{JOB}{}: {value}{ends}", key.replace('.', ": {"));
            assert_eq!(outcome(key, load("", &file).unwrap()), wanted, "{file}");
        }
    }
}

#[test]
fn a_value_beyond_the_bounds_becomes_the_nearest_one() {
    const DAY: Duration = Duration::from_secs(86_400);
    let flags = "storage.tsdb.retention.time=200y storage.tsdb.retention.size=1KB query.timeout=1w \
                 rules.alert.resend-delay=0s query.lookback-delta=0";
    let config = load(flags, "").unwrap();
    assert_eq!(config.retention, 36_500 * DAY);
    assert_eq!(config.retention_size, Some(SizeLimit::Bytes(1 << 20)));
    assert_eq!(config.query.timeout, DAY);
    assert_eq!(config.ruler.resend_delay, Duration::from_secs(1));
    assert_eq!(config.query.lookback, Duration::from_secs(300));
    assert!(config.unfollowed_flags_line().unwrap().contains("time=200y (100y applies"));

    let file = "global: {evaluation_interval: 0s}\n\
                storage: {tsdb: {retention: {time: 200y}}, exemplars: {max_exemplars: -1}}";
    let config = load("", file).unwrap();
    assert_eq!((config.retention, config.exemplars_max), (36_500 * DAY, 0));
    assert_eq!(config.query.evaluation_interval, Duration::from_secs(60));
    assert!(config.unsupported_keys_line().unwrap().contains("time: 200y (100y applies"));

    assert!(load("", "retention: 200y").unwrap_err().contains("up to 100 years"));
}

#[test]
fn a_retention_flag_that_a_file_overrides_is_reported() {
    let warning = |flag: &str, file: &str| load(flag, file).unwrap().unfollowed_flags_line();
    let time = "storage.tsdb.retention.time=5y";
    let size = "storage.tsdb.retention.size=2GB";

    assert!(warning(time, "retention: 1y").unwrap().contains("retention: 8760h overrides"));
    assert!(warning(size, "retentionSize: 1GiB").unwrap().contains("retentionSize"));
    assert_eq!(warning(time, "retention: 5y"), None);
    assert_eq!(warning(time, "retentionSize: 1GiB"), None);
}

#[test]
fn a_retention_flag_that_prometheus_would_ignore_is_reported() {
    let warning =
        |file| load("storage.tsdb.retention.time=1d", file).unwrap().unsupported_keys_line();
    let only_size = warning("storage: {tsdb: {retention: {size: 100GB}}}");

    assert!(only_size.unwrap().contains("cancels --storage.tsdb.retention.time"));
    assert_eq!(warning("storage: {tsdb: {retention: {time: 1d, size: 100GB}}}"), None);
    assert_eq!(warning("retentionSize: 100GB"), None);
}

#[test]
fn an_unset_variable_in_a_job_is_text() {
    let file = "scrape_configs: [{job_name: a, metrics_path: '/${A}/b'}]";
    let config = load("", file).unwrap();
    assert_eq!(config.scrape.jobs.all[0].metrics_path, "/${A}/b");
    assert!(config.unsupported_keys_line().unwrap().contains("${A} in scrape_configs.metrics_"));
}

#[test]
fn the_route_prefix_defaults_to_the_path_of_the_external_url() {
    for (flags, prefix) in [
        ("web.external-url=https://a:1", ""),
        ("web.external-url=https://a/b/c/?d=/e", "/b/c"),
        ("web.external-url=/b/", "/b"),
        ("web.external-url=b", "/b"),
        ("web.external-url=https://a/b web.route-prefix=/", ""),
        ("web.external-url=https://a/b web.route-prefix=c/", "/c"),
    ] {
        let config = load(flags, "").unwrap();
        assert_eq!(config.route_prefix(), prefix, "{flags}");
        assert_eq!(
            flag_values(&config)["web.route-prefix"],
            if prefix.is_empty() { "/" } else { prefix }
        );
    }
}

#[test]
fn every_listen_address_applies_unless_a_later_one_overlaps() {
    for (given, wanted) in [
        (":1", "[::]:1"),
        ("0.0.0.0:1", "[::]:1"),
        ("127.0.0.1:1 [::1]:1 :2", "[::]:2 127.0.0.1:1 [::1]:1"),
        (":1 localhost:1", "127.0.0.1:1"),
    ] {
        let flags =
            String::from_iter(given.split(' ').map(|of| format!("web.listen-address={of} ")));
        let config = load(&flags, "").unwrap();
        let all = [&config.http_listen].into_iter().chain(&config.more_http_listen);
        assert_eq!(Vec::from_iter(all.map(ToString::to_string)).join(" "), wanted);
        assert_eq!(load("", &config.text()).unwrap().more_http_listen, config.more_http_listen);
    }

    assert!(load("web.listen-address=:7203", "").unwrap_err().contains("cannot both listen"));
    assert_eq!(load("http.listen=:1 otlp.listen=0.0.0.0:1", "").unwrap().otlp.grpc_listen, None);
}

#[test]
fn federation_has_the_external_labels_of_a_node_that_scrapes() {
    let remotes = "rpc: {remotes: [{url: 'http://a'}]}\n";
    for (keys, count) in [
        (JOB.to_owned(), 1),
        (String::new(), 0),
        (format!("{JOB}{remotes}"), 0),
        (format!("{JOB}federation: {{externalLabels: never}}\n"), 0),
        ("federation: {externalLabels: always}\n".to_owned(), 1),
    ] {
        let config = load("", &format!("{keys}global: {{external_labels: {{a: b, c: ''}}}}"));
        assert_eq!(config.unwrap().federated_labels().count(), count, "{keys}");
    }
}

#[test]
fn remote_write_is_forwarded_only_on_request_and_only_unchanged() {
    let file = |keys: &str| format!("remote_write: [{{url: 'http://a/w', {keys}}}]\n");
    let plain = file("bearer_token: hush, queue_config: {capacity: 1}, write_relabel_configs: []");
    for (flags, targets, problems) in
        [("", 0, 1), ("remote-write=ignore", 0, 0), ("remote-write=forward", 1, 0)]
    {
        let config = load(flags, &plain).unwrap();
        assert_eq!(config.sites.forwarding.targets.len(), targets, "{flags}");
        assert_eq!(config.prometheus.problems.len(), problems, "{flags}");
        assert!(!config.text().contains("hush"));
    }

    for (file, words) in [
        (file("write_relabel_configs: [{action: labeldrop}]"), "write_relabel_configs"),
        (file("sigv4: {}"), "sigv4"),
        (file("") + "global: {external_labels: {a: b}}", "external_labels"),
    ] {
        let error = load("remote-write=forward", &file).unwrap_err();
        assert!(error.contains("cannot follow") && error.contains(words), "{error}");
    }
}
