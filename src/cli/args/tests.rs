//! The command line: commands, their arguments, flags and help.

use super::{COMMANDS, Invocation, NODE, SETTINGS, help};
use crate::cli::load_config;

fn words(line: &str) -> Vec<String> {
    line.split_whitespace().map(str::to_owned).collect()
}

#[test]
fn errors_name_the_mistake() {
    for (line, text) in [
        ("--htp.listen x", "unknown flag --htp.listen; did you mean --http.listen?"),
        ("-x", "unknown flag -x; see m3ring --help"),
        ("--", "unknown flag --; see m3ring --help"),
        ("--cores", "--cores needs a value; see m3ring --help"),
        ("-f", "-f needs a value; see m3ring --help"),
        ("--help=1", "--help takes no value; see m3ring --help"),
        (
            "file.yml",
            "unexpected argument \"file.yml\"; files are given with -f; see m3ring --help",
        ),
        ("confg", "unknown command \"confg\"; did you mean config?"),
        ("health --partial", "--partial is for m3ring restore; see m3ring restore --help"),
        ("restore", "usage: m3ring restore FROM [NAME]; see m3ring restore --help"),
        ("status", "unknown command \"status\"; did you mean bucket status or cluster status?"),
        (
            "check config p.yml",
            "unknown command \"check config\"; did you mean m3ring --check -f FILE?",
        ),
        ("check ready", "unknown command \"check ready\"; did you mean m3ring health?"),
        ("tsdb list data", "unknown command \"tsdb list\"; did you mean m3ring inspect?"),
        (
            "tsdb create-blocks-from rules r.yml",
            "unknown command \"tsdb create-blocks-from rules\"; did you mean m3ring rules backfill \
             FILE?",
        ),
        (
            "query instant http://localhost:7201 up",
            "unknown command \"query\"; use promtool for it, which also works with the node's URL",
        ),
        (
            "rules backfill r.yml --url=http://a",
            "unknown flag --url; a command reaches the node at M3RING_URL, or at the address in its \
             configuration",
        ),
        (
            "rules check --lint-fatal r.yml",
            "unknown flag --lint-fatal; see m3ring rules check --help",
        ),
        ("--dataDir x", "unknown flag --dataDir; did you mean --data-dir?"),
        (
            "--memory.limit 1GB",
            "memory.limit has no flag: write it to a file as `memory: {limit: VALUE}`, and give \
             that with -f",
        ),
        ("kv", "usage: m3ring kv restore; see m3ring kv --help"),
        ("password a", "usage: m3ring password; see m3ring password --help"),
    ] {
        assert_eq!(Invocation::parse(words(line)).err().expect(line).to_string(), text);
    }
}

#[test]
fn every_command_has_its_own_help() {
    let overview = words(&help::text(NODE.name)).join(" ");
    for setting in SETTINGS.iter().filter(|setting| !setting.flag.is_empty()) {
        assert!(overview.contains(&format!("--{} ", setting.flag)), "{overview}");
    }

    for command in COMMANDS {
        let found = Invocation::parse(words(&format!("{} --help", command.name))).unwrap();
        assert_eq!(found.name, command.name);
        let text = help::text(command.name);
        assert!(text.lines().all(|line| line.chars().count() <= 100), "{text}");
        assert!(text.starts_with(&format!("usage: m3ring {}", command.name)), "{text}");
        assert!(text.contains(command.summary) && overview.contains(command.summary), "{text}");

        for prefix in command.settings.unwrap_or_default() {
            assert!(
                SETTINGS.iter().any(|setting| setting.names[0].starts_with(prefix)),
                "{prefix}"
            );
        }
    }
}

#[test]
fn a_command_needs_only_the_variables_of_settings_that_it_uses() {
    let file = r#"
db:
  hostID: { resolver: environment, envVarName: ID }
  listenAddress: 127.0.0.1:${NODE}
  discovery: { type: m3db_cluster, m3dbCluster: { endpoints: ["${ETCD}:2379"] } }
coordinator: { listenAddress: "127.0.0.1:${API}", metrics: { prometheus: { listenAddress: ":${METRICS}" } } }
"#;

    let load = |line: &str, set: &[&str]| {
        let env = |name: &str| set.contains(&name).then(|| "7301".to_owned());
        let config = load_config(words(&format!("{line} -f n.yml")), env, |_| Ok(file.to_owned()));
        config.map(|config| config.http_listen.port()).map_err(|error| error.to_string())
    };
    for line in ["kv restore", "inspect", "inspect verify", "restore a", "backup prune a"] {
        assert!(load(line, &["ETCD"]).is_ok(), "{line}");
        assert!(load(line, &[]).unwrap_err().starts_with("n.yml:5: the variable ETCD is not set"));
    }

    for line in ["cluster status", "health"] {
        assert_eq!(load(line, &["ETCD", "API"]), Ok(7301));
        assert_eq!(load(&format!("{line} --http.listen :7401"), &["ETCD"]), Ok(7401));
        let error = load(line, &["ETCD"]).unwrap_err();
        assert!(error.starts_with("n.yml:6: the variable API is not set"), "{error}");
    }

    assert!(load("backup a", &["ETCD", "API"]).unwrap_err().contains("\"ID\""));
    for line in ["", "config", "--check", "health --check"] {
        assert!(load(line, &["ETCD", "API"]).unwrap_err().contains("the variable NODE"), "{line}");
    }
}

#[test]
fn a_boolean_flag_needs_no_value() {
    for (line, is_on) in
        [("--ha.enabled", true), ("--ha.enabled --check", true), ("--ha.enabled false", false)]
    {
        let config = load_config(words(line), |_| None, |_| Ok(String::new())).unwrap();
        assert_eq!(config.ha.is_enabled, is_on, "{line}");
    }
}

#[test]
#[should_panic(expected = "--forse is not in FLAGS")]
fn a_misspelled_lookup_of_a_flag_panics() {
    let invocation = Invocation::parse(words("retention set 1d --force")).unwrap();
    assert!(invocation.has("force"));
    invocation.has("forse");
}
