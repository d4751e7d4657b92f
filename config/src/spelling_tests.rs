//! Words that YAML can read as numbers or booleans, such as `010` or `no`. String settings must
//! keep them as written, and the printed configuration must load back unchanged.

use super::testing::load_with;
use super::web::WebConfig;
use super::{Config, Login, SETTINGS, Secret, read_rules};
use std::path::Path;

const WORDS: [&str; 18] = [
    "y",
    "no",
    "On",
    "TRUE",
    "010",
    "0x1F",
    "0o7",
    "0b11",
    "1e3",
    "1.10",
    "1_000",
    "+1",
    "-0",
    ".5",
    ".inf",
    ".NaN",
    "12e4567",
    "123456789012345678901234567890",
];

/// Files with every kind of structured setting. Tests replace each `@` with a string.
const STRUCTURES: [&str; 10] = [
    "tenants: {label: no, header: true, file: @}",
    "global: {external_labels: {a: @, @: b}}",
    "query: {restrictTags: {match: [{name: @, value: @}], strip: [@]}}",
    "rpc: {remotes: [{name: @, url: 'https://a', owns: {@: [@]}, tls: {caFile: @, serverName: @}}]}",
    "writeForwarding: {promRemoteWrite: {targets: [{name: @, url: 'http://a', bearerTokenFile: @}]}}",
    "statsd: {mappings: [{match: a.*, name: a, labels: {b: @}}]}",
    "carbon: {ingester: {rules: [{contains: @, policies: [{resolution: 1m, retention: 2d}]}]}}",
    "downsample: {rules: {rollupRules: [{name: @, filter: 'a:b', transforms: [{rollup: {metricName: \
     @, groupBy: [@], aggregations: [Sum]}}], storagePolicies: [{resolution: 1m, retention: 2d}]}]}}",
    "db: {discovery: {config: {service: {env: @, zone: @, etcdClusters: [{zone: @, endpoints: \
     ['a:1'], auth: {username: @, passwordFile: @}}]}}}}",
    "{kvClient: {etcd: {env: @, etcdClusters: [{zone: embedded, endpoints: ['a:1']}]}}, aggregator: \
     {hostID: {resolver: config, value: @}}}",
];

fn load(text: &str) -> Result<Config, String> {
    load_with(&["-f", "c.yml"], &[("c.yml", text)], &[("ID", "010")])
}

fn nested(key: &str, value: &str) -> String {
    key.rsplit('.').fold(value.to_owned(), |inner, name| format!("{{{name}: {inner}}}"))
}

#[track_caller]
fn assert_loads_back(config: &Config) {
    let mut again = load(&config.text()).unwrap();
    // The printed configuration states the role and the addresses, even where they were implied.
    again.role.is_by_clusters = config.role.is_by_clusters;
    again.given_addresses.clone_from(&config.given_addresses);
    assert_eq!(again, *config);
}

#[test]
fn every_text_setting_is_read_as_written() {
    let mut count = 0;
    for setting in SETTINGS {
        let expected = setting.expected();
        let is_text = expected == "a string" || expected.starts_with("a path");
        // Skips the settings that need a second setting or are label names. The sample files in
        // `STRUCTURES` test those. Not every word is a regular expression.
        if !is_text
            || setting.is_under(&["http.corsOrigin"])
            || setting.is_under(&["tenants.label", "tenants.file"])
            || setting.is_under(&["db.discovery.m3dbCluster.tls", "db.discovery.m3dbCluster.auth"])
        {
            continue;
        }

        for (name, word) in setting.names.iter().flat_map(|name| WORDS.map(|word| (name, word))) {
            assert_eq!(setting.value(&load(&nested(name, word)).unwrap()), word, "{name}");
        }

        count += 1;
    }

    assert!(count >= 12, "{count}");
}

#[test]
fn a_text_in_a_structure_means_the_same_without_quotes() {
    for file in STRUCTURES {
        for word in WORDS {
            let config = load(&file.replace('@', word)).unwrap();
            assert_eq!(config, load(&file.replace('@', &format!("'{word}'"))).unwrap());
            assert!(config.text().contains(word), "{word} in {file}");
        }
    }
}

#[test]
fn the_spelling_survives_variables_anchors_and_encodings() {
    for file in [
        "dataDir: ${ID}",
        "dataDir: ${UNSET:010}",
        "backup: {to: &name 010}\ndataDir: *name",
        "global: {external_labels: &all {filePathPrefix: 010}}\ndb: {filesystem: {<<: *all}}",
        "\u{feff}# é€\r\ndataDir:\r\n  010 # ten\r\n",
        "dataDir: !!str 010",
    ] {
        assert_eq!(load(file).unwrap().data_dir, Path::new("010"), "{file}");
    }
    assert_eq!(load("dataDir: ~").unwrap().data_dir, Config::default().data_dir);
}

#[test]
fn secrets_tenants_and_pasted_rules_are_read_as_written() {
    let config = load("rpc: {remotes: [{url: 'http://a', bearerToken: 0123}]}").unwrap();
    let token = Login::Bearer(Secret::Text("0123".to_owned()));
    assert_eq!(config.sites.remotes[0].connection.login, Some(token));

    let token = format!("sha256:{}", "0".repeat(64));
    let text =
        format!("users: {{010: {{rights: [read], labels: {{y: no}}, tokens: ['{token}']}}}}");
    let web = WebConfig::read(Path::new("web.yml"), &text).unwrap();
    let user = &web.accounts[0].user;
    assert_eq!(
        (&*user.name, user.tenant.pairs()),
        ("010", &[("y".to_owned(), "no".to_owned())][..])
    );

    let rules = read_rules("{name: 1.10, filter: 'a:b', drop: yes}").unwrap();
    assert!(format!("{rules:?}").contains("\"1.10\""), "{rules:?}");
}

#[test]
fn numbers_and_booleans_have_all_their_spellings() {
    let file = "commitlog: {direct: NO}\nio: {cores: [0x1, 02]}\nmemory: {limit: 1NUMBER}\n\
                retention: 0.0\ntagOptions: {allowTagValueEmpty: NO}\n\
                carbon: {limitsFind: {perQuery: {maxFetchedDocs: 1NUMBER, requireExhaustive: NO}}}\n\
                statsd: {mappings: [{match: a, name: b, scale: 1NUMBER, honor_labels: NO}]}\n\
                writeForwarding: {promRemoteWrite: {targets: [{url: 'http://a', noRetry: NO}]}}";
    let with = |no, number| load(&file.replace("NO", no).replace("NUMBER", number)).unwrap();
    let plain = with("false", "000");
    assert_eq!((plain.direct, plain.memory_limit), (false, 1000));
    assert_eq!((plain.cores.as_deref(), plain.unsupported_keys.len()), (Some(&[1, 2][..]), 0));
    for (no, number) in [("no", "e3"), ("Off", "_000"), ("n", "000.0")] {
        assert_eq!(with(no, number), plain);
    }

    let web = "http_server_config: {http2: off}\nrate_limit: {interval: 1s, burst: 0x10}";
    assert_eq!(WebConfig::read(Path::new("web.yml"), web).unwrap().rate.unwrap().burst, 16);
    assert!(load("io: {driver: off}").unwrap_err().contains("io.driver is \"off\""));
    assert!(load("memory: {limit: .inf}").unwrap_err().contains("memory.limit is \".inf\""));
}

#[test]
fn the_dump_of_every_setting_loads_back() {
    let values = [
        "true",
        "false",
        "7",
        "-7",
        "1.5",
        "65537",
        "90m",
        "1500ms",
        "[::1]:7",
        "10s:2d",
        "epoll",
        "buffered",
        "m3",
        "json",
        "debug",
        "HTTP://a:80/",
        "all",
        "fail",
        "raw",
        "permissive",
        "local_only",
        "allow_none",
        "only_compare",
        "store",
        "NoTranslation",
        "80%",
        "forward",
        "never",
    ];

    let defaults = Config::default();
    let mut unchanged = Vec::new();
    for setting in SETTINGS {
        let mut loaded = values
            .iter()
            .filter_map(|value| load(&nested(setting.names[0], &format!("'{value}'"))).ok());
        match loaded.find(|config| setting.value(config) != setting.value(&defaults)) {
            Some(config) => assert_loads_back(&config),
            None => unchanged.push(setting),
        }
    }

    // These settings are exempt, because they have only one valid value or need a second setting.
    let is_special = |setting: &super::Setting| {
        setting.expected().starts_with("only ")
            || setting.is_under(&["db.discovery.", "db.hostID.resolver"])
            || setting.is_under(&["otlp.ignore_resource_attributes"])
            || setting.is_under(&["tenants.header", "tenants.file"])
    };
    unchanged.retain(|setting| !is_special(setting));
    assert!(unchanged.is_empty(), "{unchanged:?}");
}

#[test]
fn the_dump_of_any_text_loads_back_and_cannot_be_misread() {
    let odd =
        ["null", "NULL", "~", "...", "a: #b", r"\x24{A}", r#"\"\\\n\x7f\x85\u2028\ufeff\uffff"#];
    let files = [&STRUCTURES[..], &["{dataDir: @, backup: {to: @}, db: {hostID: {value: @}}}"]];
    for file in files.concat() {
        // A label value of a StatsD mapping is a template, so it cannot hold a literal `${A}`.
        let odd = odd.iter().filter(|word| !(file.starts_with("statsd") && word.contains("x24")));
        for word in ["no", "010", "1.10"].iter().chain(odd) {
            assert_loads_back(&load(&file.replace('@', &format!("\"{word}\""))).unwrap());
        }
    }

    let dump = load("dataDir: 010").unwrap().text();
    assert!(dump.contains("\ndataDir: \"010\"\n") && dump.contains("  direct: true\n"), "{dump}");
}
