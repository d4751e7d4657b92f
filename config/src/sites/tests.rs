//! M3's files load, mistakes are explained, and secrets stay hidden.

use super::*;

fn load(text: &str) -> Result<Config, String> {
    crate::testing::load_with(&["-f", "n.yml"], &[("n.yml", text)], &[])
}

fn behaviors(config: &Config) -> Vec<(&str, ErrorBehavior)> {
    config.sites.remotes.iter().map(|remote| (&*remote.name, remote.error_behavior)).collect()
}

#[test]
fn the_keys_of_m3_mean_what_they_do_there() {
    use ErrorBehavior::{Fail, Warn};
    let yaml = "
rpc:
  listenAddress: 0.0.0.0:7202
  remoteListenAddresses: ['old:7202']
  remotes:
    - {name: b, remoteListenAddresses: ['b1:7202', 'dns:///b2:7202']}
    - {name: b, remoteListenAddresses: ['c:7202'], errorBehavior: fail}
    - {name: d, url: 'http://d:7201'}
writeForwarding:
  promRemoteWrite:
    timeout: 0
    retry: {initialBackoff: 1s, backoffFactor: 1.5, maxRetries: 3}
    targets:
      - {url: 'http://e/write', shadow: {percent: 0.5, hash: murmur3}, noRetry: true}
      - {url: 'http://e/write', method: put}
";

    let config = load(yaml).unwrap();
    assert_eq!(config.unsupported_keys_line(), None);
    assert_eq!(behaviors(&config), [("default", Warn), ("b", Warn), ("b#2", Fail), ("d", Fail)]);
    assert_eq!(config.sites.remotes[1].urls[1].to_string(), "http://b2:7202");

    let forwarding = &config.sites.forwarding;
    assert_eq!((forwarding.timeout, forwarding.backoff_factor), (FORWARD_TIMEOUT, 1.5));
    assert_eq!(forwarding.targets[1].name, "http://e/write#2");
    assert_eq!(load(&config.text()).unwrap().sites, config.sites, "the dump means the same");

    let warning = load(&yaml.replace("rpc:", "rpc:\n  errorBehavior: warn")).unwrap();
    assert_eq!(behaviors(&warning)[2..], [("b#2", Fail), ("d", Warn)]);
    let disabled = load(&yaml.replace("rpc:", "rpc:\n  enabled: false")).unwrap();
    assert!(disabled.sites.remotes.is_empty() && disabled.sites.listen.is_none());
}

#[test]
fn what_m3_accepts_causes_a_warning_at_most() {
    for (yaml, words) in [
        ("rpc: {listenAddress: 'a-name:7202'}", "an IP address and a port"),
        ("rpc: {remotes: [{name: a}]}", "it needs a url"),
        ("rpc: {remotes: [{remoteListenAddresses: ['unix:///a']}]}", "neither HOST:PORT"),
        ("rpc: {compression: true}", "coordinator.rpc.compression"),
        ("filter: {read: some}", "one of allow_all"),
        ("writeForwarding: {promRemoteWrite: {maxConcurrency: -1}}", "a whole number"),
        ("writeForwarding: {promRemoteWrite: {targets: [{url: 'e:1'}]}}", "begin with http://"),
    ] {
        let line = load(yaml).unwrap().unsupported_keys_line().unwrap();
        assert!(line.contains(words), "{yaml}: {line}");
    }
}

#[test]
fn a_mistake_is_explained_without_showing_a_secret() {
    for (keys, words) in [
        ("owns: {dc: [eu]}", "a owns dc=\"eu\" too"),
        ("owns: {zone: us}", "the same label, and a uses dc"),
        ("owns: {dc: []}", "one label with its values"),
        ("name: a", "another remote is named \"a\""),
        ("errorBehavior: ignore", "expected fail or warn"),
        ("timeout: 5", "a duration with a unit"),
        ("ownz: {}", "did you mean rpc.remotes[1].owns?"),
        ("basicAuth: 'me:hunter2'", "basicAuth: expected keys with values"),
        ("bearerToken: hunter2, bearerTokenFile: /t", "either bearerToken or bearerTokenFile"),
        ("bearerToken: [0123]", "in quotes"),
        ("headers: {A: \"hunter2\\r\\nB: c\"}", "line break"),
        ("remoteReadUrl: 'me:hunter2@b'", "begin with http://"),
        ("tls: {caFile: /ca}", "http://b would get clear text"),
        ("tls: {certFile: /c}", "both certFile and keyFile"),
    ] {
        let first = "{name: a, url: 'http://a', owns: {dc: [eu]}}";
        let error = load(&format!("rpc: {{remotes: [{first},\n  {{url: 'http://b', {keys}}}]}}"));
        let error = error.unwrap_err();
        assert!(error.contains("n.yml:2: ") && error.contains(words), "{keys}: {error}");
        assert!(!error.contains("hunter2"), "{error}");
    }

    let target = "writeForwarding: {promRemoteWrite: {targets: [{url: 'http://e', selector: a+}]}}";
    assert!(load(target).unwrap_err().contains("expected a series selector"));
}

#[test]
fn a_dump_shows_no_secret() {
    let yaml = "
rpc:
  remotes:
    - {url: 'https://me:hunter2@a/?key=hunter2', headers: {X-Key: hunter2}}
    - {url: 'https://b', basicAuth: {username: me, password: hunter2}, tls: {caFile: /ca}}
writeForwarding: {promRemoteWrite: {targets: [{url: 'https://c', bearerToken: hunter2}]}}
";
    let config = load(yaml).unwrap();
    let shown = format!("{}{config:?}", config.text());
    assert!(!shown.contains("hunter2") && shown.contains("\"caFile\":\"/ca\""), "{shown}");
    load(&config.text()).unwrap();
}
