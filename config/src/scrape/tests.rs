//! Tests of scrape jobs: their defaults, the errors for mistakes, and Prometheus' flags.

use super::Discovery;
use crate::prometheus::Flag;
use crate::{Config, SizeLimit, Sources};
use std::time::Duration;

const FILE: &str = "\
global: {scrape_interval: 5s, sample_limit: 7, body_size_limit: 1KB}
scrape_configs:
- job_name: a
  scrape_interval: 1m
  sample_limit: 0
  file_sd_configs: [{files: [t/*.json]}]
  relabel_configs: [{regex: '(?P<host>.*)', target_label: b, replacement: '${host}:${1}'}]
- job_name: b
  static_configs: [{targets: ['b:1'], labels: {key: no}}]
  scrape_native_histograms: true
";

fn load(text: &str) -> Result<Config, String> {
    let sources = Sources { files: vec!["/etc/p/p.yml".into()], ..Sources::default() };
    Config::load(&sources, |_| None, |_| Ok(text.to_owned())).map_err(|error| error.to_string())
}

#[test]
fn jobs_inherit_as_in_prometheus_and_their_dump_loads_back() {
    let config = load(FILE).unwrap();
    let [a, b] = &config.scrape.jobs.all[..] else { panic!("two jobs") };
    assert_eq!([a.interval, a.timeout, b.interval], [60, 5, 5].map(Duration::from_secs));
    assert_eq!((a.limits.samples, a.limits.body_bytes), (Some(7), Some(1024)));
    assert_eq!(a.discoveries[1], Discovery::Files("/etc/p/t/*.json".into()));
    assert_eq!(a.target_relabeling[0].replacement, "${host}:${1}");
    assert!(!a.accept.contains("protobuf") && b.accept.contains("delimited;q=0.6"));

    assert_eq!(load(&config.text()).unwrap().scrape, config.scrape);
}

#[test]
fn a_dump_has_no_secret() {
    for keys in [
        "basic_auth: {username: u, password: hush}",
        "authorization: {type: Token, credentials: hush}",
        "oauth2: {client_id: u, client_secret: hush, token_url: 'http://a'}",
        "http_headers: {X-Key: {secrets: [hush]}}",
        "tls_config: {cert: c, key: hush}",
        "proxy_url: 'http://u:hush@a'",
        "http_sd_configs: [{url: 'http://a/?token=hush', bearer_token: hush}]",
    ] {
        let config = load(&format!("{FILE}  {keys}")).unwrap();
        assert!(!format!("{}{config:?}", config.text()).contains("hush"), "{keys}");
    }
}

#[test]
fn a_mistake_names_its_line_and_what_is_right() {
    for (right, wrong, line, advice) in [
        ("file_sd", "consul_sd", 6, "http_sd_configs"),
        ("t/*.json", "t/*.txt", 6, ".yaml"),
        ("job_name: b", "job_name: a", 8, "another job"),
        ("'b:1'", "'http://b:1'", 9, "HOST:PORT"),
        ("sample_limit: 0", "scrape_timeout: 2m", 5, "scrape_interval"),
        ("sample_limit: 0", "sample_limt: 0", 5, "sample_limit?"),
        ("1KB", "1000", 1, "unit"),
    ] {
        let error = load(&FILE.replace(right, wrong)).unwrap_err();
        assert!(error.contains(&format!("p.yml:{line}:")) && error.contains(advice), "{error}");
    }
}

#[test]
fn other_keys_of_prometheus_are_followed_or_named() {
    let size = "storage: {tsdb: {retention: {size: 1GB}}}\n";
    let config = load(&format!("{size}remote_write: [{{url: 'http://a'}}]")).unwrap();
    assert_eq!(config.retention_size, Some(SizeLimit::Bytes(1 << 30)));
    assert!(config.unsupported_keys_line().unwrap().contains("remote_write (nothing is sent"));

    let cluster = "db: {discovery: {type: m3db_cluster, m3dbCluster: {endpoints: ['a:1']}}}";
    assert!(load(&format!("{size}{cluster}")).unwrap_err().contains("for a standalone node"));
}

#[test]
fn every_flag_with_a_value_has_an_effect_or_a_warning() {
    for name in Flag::names().map(|name| format!("--{name}")) {
        let mut sources = Sources::default();
        let is_rejected = Flag::named(&name).unwrap().apply("1GB", &mut sources).is_err();
        let effects =
            sources.flags.len() + sources.retention_flags.len() + sources.unfollowed_flags.len();
        assert_eq!(effects + usize::from(is_rejected), 1, "{name}");
    }
}

#[test]
fn the_retention_of_a_file_overrides_the_flags_of_prometheus() {
    let mut sources = Sources { files: vec!["p.yml".into()], ..Sources::default() };
    for (name, value) in [("time", "1d"), ("size", "1GB")] {
        let name = format!("--storage.tsdb.retention.{name}");
        Flag::named(&name).unwrap().apply(value, &mut sources).unwrap();
    }

    let long = "storage: {tsdb: {retention: {time: 1y, size: 1TB}}}";
    let short = "storage: {tsdb: {retention: {time: 1d, size: 1GB}}}";
    for (file, same) in [(long, long), ("{}", short)] {
        let config = Config::load(&sources, |_| None, |_| Ok(file.to_owned())).unwrap();
        let same = load(same).unwrap();
        assert_eq!(
            (config.retention, config.retention_size),
            (same.retention, same.retention_size)
        );
    }
}

#[test]
fn a_variable_does_not_replace_a_named_group() {
    let sources = Sources { files: vec!["p.yml".into()], ..Sources::default() };
    let env = |name: &str| (name == "host").then(|| "db1".to_owned());
    let config = Config::load(&sources, env, |_| Ok(FILE.to_owned())).unwrap();
    let rule = &config.scrape.jobs.all[0].document["relabel_configs"][0];
    assert_eq!(rule["replacement"], "${host}:${1}");
}

#[test]
fn a_file_is_as_valid_as_it_is_for_prometheus() {
    for (file, words) in [
        ("tracing: {client_type: http}", "needs an endpoint"),
        ("tracing: {endpoint: a, compression: zip}", "gzip"),
        ("otlp: {promote_resource_attributes: [a, ' a']}", "distinct"),
        ("global: {external_labels: {a: !!binary gA==}}", "UTF-8"),
    ] {
        assert!(load(file).unwrap_err().contains(words), "{file}");
    }

    let config = load("global:\n  external_labels:\n    a: x${A}y\n    b: ${A}\n").unwrap();
    assert_eq!(config.external_labels["a"], "xy");
    assert!(config.unsupported_keys_line().unwrap().contains("${A}"));

    let sources = Sources { files: vec!["p.yml".into()], ..Sources::default() };
    let text = "global: {external_labels: {a: $HOST-$NONE-$$HOST-$, b: '${ODD}'}}";
    let env = |name: &str| match name {
        "HOST" => Some("h".to_owned()),
        "ODD" => Some("x$HOST$$".to_owned()),
        _ => None,
    };
    let config = Config::load(&sources, env, |_| Ok(text.to_owned())).unwrap();
    assert_eq!(config.external_labels["a"], "h-$NONE-$HOST-$");
    assert_eq!(config.external_labels["b"], "x$HOST$$");
    assert!(config.unsupported_keys_line().unwrap().contains("$NONE"));
}

#[test]
fn the_digest_of_a_job_leaves_out_what_may_differ_between_nodes() {
    let digest = |directory: &str, keys: &str| {
        let files = vec![std::path::Path::new(directory).join("p.yml")];
        let text = format!("scrape_configs: [{{job_name: j, {keys}}}]");
        let sources = Sources { files, ..Sources::default() };
        let config = Config::load(&sources, |_| None, |_| Ok(text.clone())).unwrap();
        config.scrape.jobs.all[0].digest()
    };
    let files = "file_sd_configs: [{files: [t.json]}]";
    let usual = digest("/a", &format!("{files}, scheme: https, bearer_token_file: token"));
    assert_eq!(digest("/b", &format!("scheme: https, proxy_url: 'http://p', {files}")), usual);

    let listing = |targets| digest("/a", &format!("static_configs: [{{targets: {targets}}}]"));
    assert_eq!(listing("[a, b]"), listing("[b, a]"));

    let others = [
        "scheme: https",
        "scrape_interval: 20s",
        "params: {files: [a]}",
        "static_configs: [{targets: [a, b]}]",
        "static_configs: [{targets: [a, b], labels: {log_file: a}}]",
        "static_configs: [{targets: [a, b], labels: {log_file: b}}]",
        "metric_relabel_configs: [{target_label: a}, {target_label: b}]",
        "metric_relabel_configs: [{target_label: b}, {target_label: a}]",
    ];
    let digests = others.iter().map(|keys| digest("/a", keys)).chain([usual]);
    assert_eq!(std::collections::BTreeSet::from_iter(digests).len(), others.len() + 1);
}

#[test]
fn comments_need_no_space_and_exceptions_of_a_proxy_may_have_line_breaks() {
    let text = "scrape_configs:\n- job_name: 'j]#é'#c\n  proxy_url: http://p\n  no_proxy: \"a,\\n\\tb\"\n  \
                static_configs: [{targets: [a]}]#c\n";
    let sources = Sources { files: vec!["p.yml".into()], ..Sources::default() };
    let config = Config::load(&sources, |_| None, |_| Ok(text.to_owned())).unwrap();

    let job = &config.scrape.jobs.all[0];
    let has_proxy = |url: &str| job.client.proxy_of(&url.parse().unwrap()).is_some();
    assert_eq!(job.name, "j]#é");
    assert_eq!(["http://a", "http://b", "http://c"].map(has_proxy), [false, false, true]);
}

#[test]
fn a_dump_loads_whatever_the_spelling_of_flags_and_numbers() {
    let job = "{job_name: j, honor_labels: yes, sample_limit: 1_000, params: {a: [yes]}}";
    let config = load(&format!("scrape_configs: [{job}]")).unwrap();

    let printed = load(&config.text()).unwrap();
    let job = &printed.scrape.jobs.all[0];
    assert_eq!((job.limits.samples, &*job.params["a"][0]), (Some(1000), "yes"));
}
