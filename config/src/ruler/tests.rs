//! Prometheus' keys for rules load unchanged, and the error for a mistake in them names its line.

use crate::scrape::{Discovery, DnsKind};
use crate::{Config, ConfigError, Login, Secret, Sources};
use std::path::PathBuf;

const PROMETHEUS: &str = "\
global: {evaluation_interval: 15s, rule_query_offset: 0s, external_labels: {dc: eu}}
rule_files: [rules/*.yml, /srv/more.yml]
alerting:
  alert_relabel_configs:
    - {source_labels: [dc], regex: (.+), target_label: site, replacement: '${1}x'}
  alertmanagers:
    - scheme: https
      path_prefix: /am/
      authorization: {credentials_file: token}
      tls_config: {ca_file: ca.pem}
      static_configs: [{targets: ['a:9093']}]
    - dns_sd_configs: [{names: [am.example], type: A, port: 9093}]
";

fn load(text: &str) -> Result<Config, ConfigError> {
    let sources = Sources { files: vec!["/etc/m/c.yml".into()], ..Sources::default() };
    Config::load(&sources, |_| None, |_| Ok(text.to_owned()))
}

#[test]
fn the_keys_of_prometheus_load_with_paths_beside_the_file() {
    let config = load(PROMETHEUS).unwrap();
    assert_eq!(config.ruler.files(), ["/etc/m/rules/*.yml", "/srv/more.yml"].map(PathBuf::from));
    assert_eq!(config.query.defaults().default_step_ms, 15_000);
    assert_eq!(config.ruler.alert_relabeling[0].replacement, "${1}x");

    let [first, second] = &config.ruler.alertmanagers()[..] else { panic!("two entries") };
    let [Discovery::Static(groups)] = &first.discoveries[..] else { panic!("one discovery") };
    let url = super::alerts_url(first.scheme, &groups[0].addresses[0], &first.path).unwrap();
    assert_eq!(url.to_string(), "https://a:9093/am/api/v2/alerts");
    assert_eq!(first.connection().login, Some(Login::Bearer(Secret::File("/etc/m/token".into()))));
    assert_eq!(first.connection().tls.ca, Some(Secret::File("/etc/m/ca.pem".into())));
    assert!(matches!(&second.discoveries[1], Discovery::Dns(dns) if dns.kind == DnsKind::A(9093)));

    let printed = load(&config.text()).unwrap();
    assert_eq!((printed.ruler, printed.query), (config.ruler, config.query));
}

#[test]
fn the_flag_keeps_its_login_and_query_and_may_be_the_whole_url() {
    for (flag, expected) in [
        ("http://a", "http://a/api/v2/alerts"),
        ("https://u:p@a:1/am/?k=v", "https://a:1/am/api/v2/alerts?k=v"),
        ("http://a/am/api/v2/alerts", "http://a/am/api/v2/alerts"),
    ] {
        let base = flag.parse().unwrap();
        let url = super::AlertmanagerConfig::of_url(&base).url.unwrap();
        assert_eq!((url.with_query().as_str(), url.login), (expected, base.login));
    }
}

#[test]
fn a_dump_has_no_secret_of_an_alertmanager() {
    let entry = "{headers: {X-Key: hush}, basic_auth: {username: u, password: hush}, \
                 http_sd_configs: [{url: 'http://u:hush@a/?hush', bearer_token: hush}]}";
    let text = load(&format!("alerting.alertmanagers: [{entry}]")).unwrap().text();
    assert!(text.contains("X-Key") && !text.contains("hush"), "{text}");
}

#[test]
fn a_list_of_alertmanagers_is_not_compared_with_that_of_the_last_release() {
    let digests = |text: &str| load(text).unwrap().shared_digests(String::new());
    let key = "the entries of alerting.alertmanagers";

    assert!(!digests(PROMETHEUS).contains_key("alerting.alertmanagers"));
    assert_ne!(digests(PROMETHEUS)[key], digests(&PROMETHEUS.replace("a:9093", "b:9093"))[key]);
    assert_ne!(digests(PROMETHEUS)[key], digests("")[key]);
}

#[test]
fn what_prometheus_starts_with_is_at_most_a_warning() {
    let config = load(&PROMETHEUS.replace("scheme: https", "scheme: HTTP")).unwrap();
    assert!(config.unsupported_keys_line().unwrap().contains("alerts are sent in clear text"));

    let config = load("alerting: {alertmanagers: [{path_prefix: './a//b/?x=1'}]}").unwrap();
    assert_eq!(config.ruler.alertmanagers()[0].path, "/a/b/api/v2/alerts?x=1");

    for entry in ["proxy_url: 'socks5://p'", "static_configs: [{targets: ['${UNSET}']}]"] {
        load(&format!("alerting: {{alertmanagers: [{{{entry}}}]}}")).unwrap();
    }
}

#[test]
fn a_mistake_names_its_line() {
    for (right, wrong, line) in [
        ("'a:9093'", "'http://a:9093'", 11),
        (", port: 9093", "", 12),
        ("dns_sd_configs", "consul_sd_configs", 12),
        ("(.+)", "(.+", 5),
    ] {
        let error = load(&PROMETHEUS.replace(right, wrong)).unwrap_err().to_string();
        assert!(error.contains(&format!("c.yml:{line}:")), "{error}");
    }
}

#[test]
fn settings_with_which_alertmanager_rejects_all_alerts_are_rejected() {
    let with_url = |url| load(&format!("{PROMETHEUS}ruler: {{externalUrl: '{url}'}}"));
    for url in ["", "/m3", "https://a.example/x%20y", "http://[::1]:80", "http://u:p@a", "a:7201"] {
        with_url(url).unwrap();
    }
    for url in [
        "a.example",
        "10.0.0.1:7201",
        "http://a b",
        "http://a%20b",
        "http://[::1]x",
        "http://a:port",
        "http://a/100%",
    ] {
        assert!(matches!(with_url(url), Err(ConfigError::ExternalUrl(_))), "{url}");
    }

    let unnamed = load(&PROMETHEUS.replace("{dc: eu}", "{'': eu}"));
    assert!(matches!(unnamed, Err(ConfigError::EmptyExternalLabel)));
}
