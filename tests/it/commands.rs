//! The program's subcommands and `--check`, as a user runs them.

use crate::harness::{NAMESPACE, Node, TempDir, assert_contains, now_ms, numbered_body, program};
use std::process::Command;
use std::sync::Arc;

/// The exit code, standard output and standard error of a command line.
fn run(dir: &TempDir, line: &str) -> (Option<i32>, String, String) {
    let args = line.split_whitespace();
    let output = Command::new(program()).args(args).current_dir(dir.path()).output().unwrap();
    let [stdout, stderr] =
        [output.stdout, output.stderr].map(|out| String::from_utf8(out).unwrap());
    (output.status.code(), stdout, stderr)
}

#[test]
fn every_listed_command_has_help_and_exits_with_0() {
    let dir = TempDir::new("help");
    let (_, overview, _) = run(&dir, "--help");
    let names = overview.lines().filter_map(|line| line.strip_prefix("  m3ring "));
    let names =
        names.map(|line| line.split(|c: char| c == '[' || c.is_uppercase()).next().unwrap());
    let names: Vec<_> = names.map(str::trim).chain(["cluster", "kv"]).collect();
    assert!(names.contains(&"backup verify"), "{overview}");

    for name in names {
        let (code, help, error) = run(&dir, &format!("{name} --help"));
        assert_eq!(code, Some(0), "{name}: {error}");
        assert!(help.starts_with(&format!("usage: m3ring {name}")), "{help}");
        assert!(!help.contains("--io.driver") || name == "config", "only its own flags: {help}");
    }
}

#[test]
fn check_fails_as_the_start_does() {
    let dir = TempDir::new("check");
    std::fs::create_dir_all(dir.path().join("prometheus/wal")).unwrap();
    std::fs::write(dir.path().join("b.yml"), "backup: {to: m3ring_data/backups}").unwrap();

    let no_cpu = format!("--cores {}", m3_io::runtime::affinity().last().unwrap() + 1);
    for (flags, words) in [
        (no_cpu.as_str(), "a list of CPU numbers, not a count"),
        ("--data-dir prometheus", "Prometheus"),
        ("--web.config.file none.yml", "none.yml"),
        ("-f b.yml", "backup.to"),
    ] {
        let (code, _, error) = run(&dir, &format!("--check {flags}"));
        assert!(code != Some(0) && error.contains(words), "{flags}: {error}");
        let (start_code, _, log) = run(&dir, flags);
        assert!(start_code == code && log.ends_with(&error), "{flags}: {log}");
        assert_eq!(run(&dir, &format!("--check-start {flags}")), (code, String::new(), error));
    }
}

#[test]
fn check_reads_the_files_of_targets() {
    let dir = TempDir::new("check");
    let job = "scrape_configs: [{job_name: a, file_sd_configs: [{files: [t.json]}]}]";
    std::fs::write(dir.path().join("p.yml"), job).unwrap();
    let (code, notes, _) = run(&dir, "--check -f p.yml");
    assert!(code == Some(0) && notes.contains("no file matches"), "{notes}");

    std::fs::write(dir.path().join("t.json"), "[{").unwrap();
    let (code, _, error) = run(&dir, "--check -f p.yml");
    assert!(code == Some(1) && error.contains("t.json"), "{error}");
}

/// Runs the `ExecStartPre` command of the systemd unit, for the node in `dir` with the file
/// `n.yml`.
fn run_before_start(dir: &TempDir) -> (Option<i32>, String, String) {
    let unit = include_str!("../../deploy/systemd/m3ring.service");
    let line = unit.lines().find_map(|line| line.strip_prefix("ExecStartPre=")).unwrap();
    let (_, flags) = line.split_once(' ').unwrap();
    run(dir, &format!("{flags} --data-dir data -f n.yml"))
}

#[test]
fn the_unit_warns_of_the_mistakes_that_a_start_tolerates() {
    let dir = Arc::new(TempDir::new("check"));
    let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
    let config = "
tenants: {label: team, file: limits.yml}
scrape_configs:
  - {job_name: empty, file_sd_configs: [{files: [empty.json]}]}
  - {job_name: torn, file_sd_configs: [{files: [torn.json]}]}
  - {job_name: token, authorization: {credentials_file: no.token}}
  - {job_name: password, basic_auth: {username: u, password_file: no.password}}
  - {job_name: ca, scheme: https, tls_config: {ca_file: empty.pem}}
";
    write("n.yml", config);
    write("torn.json", "[{");
    for name in ["limits.yml", "empty.json", "empty.pem"] {
        write(name, "");
    }

    let (code, _, warnings) = run_before_start(&dir);
    assert_eq!(code, Some(0), "{warnings}");
    let files = ["limits.yml", "empty.json", "torn.json", "no.token", "no.password"];
    assert_contains(&warnings, &files);
    assert_contains(&warnings, &["job \"ca\": tls: CA"]);
    assert!(!dir.path().join("data").exists(), "the check creates nothing");

    assert_eq!(run(&dir, "--check --data-dir data -f n.yml").0, Some(1));
    Node::start_in(&dir, &["--cores", "0", "-f", "n.yml"]).client().get("/ready").expect(200);
}

#[test]
fn the_unit_fails_for_the_limits_of_tenants_only_if_the_start_does() {
    let dir = Arc::new(TempDir::new("check"));
    let limits = dir.path().join("limits.yml");
    std::fs::write(dir.path().join("n.yml"), "tenants: {label: team, file: limits.yml}").unwrap();

    // Once `limits.yml` has been valid, the node falls back on its last valid limits, and so starts
    // even if the file is invalid or missing.
    for (text, starts) in
        [(None, false), (Some("["), false), (Some("{}"), true), (Some("["), true), (None, true)]
    {
        match text {
            Some(text) => std::fs::write(&limits, text).unwrap(),
            None => drop(std::fs::remove_file(&limits)),
        }

        let (code, _, messages) = run_before_start(&dir);
        assert_eq!(code == Some(0), starts, "{text:?}: {messages}");
        assert_eq!(messages.contains("limits.yml"), text != Some("{}"), "{text:?}: {messages}");
        let started = Node::try_start_in(&dir, &["--cores", "0", "-f", "n.yml"]);
        assert_eq!(started.is_ok(), starts, "{text:?}");
    }
}

#[test]
fn the_unit_does_not_fail_if_its_log_is_on_a_full_disk() {
    let dir = TempDir::new("check");
    let job = "scrape_configs: [{job_name: a, authorization: {credentials_file: no.token}}]";
    std::fs::write(dir.path().join("n.yml"), job).unwrap();

    let full = || std::fs::OpenOptions::new().write(true).open("/dev/full").unwrap();
    let mut check = Command::new(program());
    check.args(["--check-start", "-f", "n.yml"]).current_dir(dir.path());
    assert_eq!(check.stdout(full()).stderr(full()).status().unwrap().code(), Some(0));
}

#[test]
fn the_health_check_does_not_wait_for_a_web_configuration_that_hangs() {
    let node = Node::start(&["--cores", "0"]);
    let pipe = node.dir().path().join("web.yml");
    assert!(Command::new("mkfifo").arg(pipe).status().unwrap().success());

    let line = format!("health --web.config.file web.yml --http.listen {}", node.api);
    assert_eq!(run(node.dir(), &line).0, Some(0));
}

#[test]
#[ignore = "system"]
fn the_unit_does_not_wait_forever_for_a_file_of_targets() {
    let dir = TempDir::new("check");
    let job = "scrape_configs: [{job_name: a, file_sd_configs: [{files: [t.json]}]}]";
    std::fs::write(dir.path().join("n.yml"), job).unwrap();
    // Opening a pipe without a writer blocks, like opening a file on a mount whose server is gone.
    assert!(Command::new("mkfifo").arg(dir.path().join("t.json")).status().unwrap().success());

    let (code, _, warnings) = run_before_start(&dir);
    assert_eq!(code, Some(0), "{warnings}");
    assert_contains(&warnings, &["warning", "not checked"]);
}

#[test]
fn a_group_lists_its_commands_and_the_man_page_all_flags() {
    let dir = TempDir::new("help");
    let all = ["cluster status", "cluster accept-loss", "cluster found"];
    assert_contains(&run(&dir, "cluster").2, &all);
    assert_contains(&run(&dir, "help cluster").1, &all);
    assert_eq!(run(&dir, "version"), run(&dir, "--version"));

    let page = run(&dir, "man").1.replace(r"\-", "-");
    assert_contains(&page, &all);
    assert_contains(&page, &["--data-dir DIR", "--dry-run", "--json"]);
}

#[test]
fn bash_completes_commands_flags_and_values() {
    let (_, script, _) = run(&TempDir::new("completion"), "completion bash");
    for (typed, expected) in [
        ("pla", "placement"),
        ("-f a.yml cluster ''", "accept-loss certificate found status"),
        ("cluster status --j", "--json"),
        ("--io.driver e", "epoll"),
        ("--log.level w", "warn"),
        ("--config.f", "--config.file"),
        ("export cs", "csv"),
        ("--log.format = j", "json"),
        ("help cluster st", "status"),
        ("-f pla", ""),
    ] {
        let complete = "COMP_CWORD=$((${#COMP_WORDS[@]} - 1)); _m3ring; echo ${COMPREPLY[*]}";
        let script = format!("{script}\nCOMP_WORDS=(m3ring {typed}); {complete}");
        let output = Command::new("bash").args(["-c", &script]).output().unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), expected, "{typed}");
    }
}

#[test]
fn scripts_read_json_and_shorten_a_retention_only_with_force() {
    let node = Node::start(&["--retention", "9d"]);
    let run =
        |line: &str| run(node.dir(), &format!("{line} --data-dir data --http.listen {}", node.api));
    let json = |line: &str| -> serde_json::Value {
        serde_json::from_str(&run(&format!("{line} --json")).1).expect(line)
    };
    let days = || json("retention")["namespaces"][0]["retentionSeconds"].as_u64().unwrap() / 86_400;
    assert_eq!(days(), 9);
    assert!(json("inspect")["namespaces"][0]["retentionSeconds"].is_null());
    assert_contains(&run("retention set 1y").2, &["no namespace", "--retention"]);

    let namespace = r#"{"name":"default","options":{"retentionOptions":{"retentionPeriodDuration":"30d",
        "blockSizeDuration":"2h","bufferPastDuration":"10m","bufferFutureDuration":"2m"}}}"#;
    node.client().post_json(NAMESPACE, namespace).expect(200);
    for (arguments, code, expected) in [
        ("1y", 0, 365),
        ("2d", 1, 365),
        ("9d --namespace other --force", 1, 365),
        ("2y --retention.size 1GB", 64, 365),
        ("2", 64, 365),
        ("forever", 0, 36_500),
        ("2d --force", 0, 2),
    ] {
        assert_eq!((run(&format!("retention set {arguments}")).0, days()), (Some(code), expected));
    }

    node.client().remote_write(&numbered_body("a", 3, &[(now_ms(), 1.0)])).expect(200);
    assert_eq!(json("inspect")["commitLog"]["samples"], 3);
    assert_eq!(run("backup copies").0, Some(0));
    assert_eq!(json("backup list copies")["backups"][0]["missingFiles"], 0);
    assert_eq!(json("bucket status")["state"], "disabled");
    assert_eq!(json("sites")["problems"], serde_json::json!([]));
}

#[test]
fn the_retention_is_listed_with_its_rules_and_size() {
    let rules = "retentionRules: [{selector: debug, keep: 7d}]";
    let node =
        crate::limits::start_with(rules, &["--retention", "90d", "--retention.size", "5GiB"]);
    let list = |flag| run(node.dir(), &format!("retention {flag} --http.listen {}", node.api)).1;
    assert_contains(&list(""), &["90d", "debug", "5GiB"]);

    let listed: serde_json::Value = serde_json::from_str(&list("--json")).unwrap();
    assert_eq!(listed["size"], "5GiB");
    assert_eq!(listed["rules"].as_array().unwrap().len(), 1);
}

#[test]
fn an_unlimited_retention_is_listed_as_forever() {
    let node = Node::start(&[]);
    let (_, listed, _) = run(node.dir(), &format!("retention --http.listen {}", node.api));
    assert_contains(&listed, &["implicit", "forever"]);
    assert!(!listed.contains("100y"), "{listed}");
}

#[test]
fn an_aggregated_namespace_is_not_taken_for_the_raw_samples() {
    let node = Node::start(&["--retention", "30d"]);
    let year = r#"{"name":"year","options":{"retentionOptions":{"retentionPeriodDuration":"365d",
        "blockSizeDuration":"48h"},"aggregationOptions":{"aggregations":[{"aggregated":true,
        "attributes":{"resolutionDuration":"5m","downsampleOptions":{"all":false}}}]}}}"#;
    node.client().post_json(NAMESPACE, year).expect(200);
    let run = |line| run(node.dir(), &format!("retention {line} --http.listen {}", node.api));

    for line in ["set 2y", "set 10d --force", "set 2y --namespace implicit"] {
        let (code, _, error) = run(line);
        assert_eq!(code, Some(1), "{line}");
        assert_contains(&error, &["raw samples", "--retention"]);
    }

    let listed: serde_json::Value = serde_json::from_str(&run("--json").1).unwrap();
    let expected = serde_json::json!([
        { "name": "implicit", "retentionSeconds": 30 * 86_400, "resolutionSeconds": null },
        { "name": "year", "retentionSeconds": 365 * 86_400, "resolutionSeconds": 300 },
    ]);
    assert_eq!(listed["namespaces"], expected);
    assert_contains(&run("set 2y --namespace year").1, &["now 5m:2y", "name 5m:1y"]);
}

#[test]
fn a_flag_of_the_node_is_never_ignored_silently() {
    let node = Node::start(&[]);
    let run =
        |line: &str| run(node.dir(), &format!("{line} --data-dir data --http.listen {}", node.api));

    for (line, flag) in [
        ("backup copies --backup.keep 1", "--backup.keep"),
        ("inspect --retention 30d", "--retention"),
        ("sites --storage.tsdb.retention.time 30d", "--retention"),
    ] {
        let (code, _, error) = run(line);
        assert_eq!(code, Some(0), "{line}: {error}");
        assert_contains(&error, &[&format!("warning: {flag} is not a flag of")]);
    }

    for line in [
        "backup prune copies --backup.keep 1",
        "health --retention 30d",
        "inspect --metrics.listen :7203",
        "token grafana --retention 30d",
    ] {
        let (code, _, error) = run(line);
        assert!(code == Some(0) && !error.contains("warning"), "{line}: {error}");
    }
}

#[test]
fn only_a_data_directory_passes_the_verification() {
    let node = Node::start(&[]);
    let run = |line: &str| run(node.dir(), &format!("{line} --http.listen {}", node.api));
    std::fs::create_dir(node.dir().path().join("empty")).unwrap();
    assert_eq!(run("backup copies --data-dir data").0, Some(0));
    assert_eq!(run("inspect verify --data-dir data").0, Some(0));

    for dir in ["empty", ".", "copies"] {
        let (code, _, error) = run(&format!("inspect verify --data-dir {dir}"));
        assert_eq!(code, Some(1), "{dir}");
        assert_contains(&error, &["has no data of a node"]);
    }
}

#[test]
fn a_second_address_is_never_ignored_silently() {
    let node = Node::start(&[]);
    for (line, code, words) in [
        ("retention set 2d --force", 64, "give only one"),
        ("sites", 0, "--http.listen is ignored"),
        ("health", 0, "M3RING_URL is ignored"),
    ] {
        let mut command = Command::new(program());
        command.args(line.split(' ')).args(["--http.listen", &node.api.to_string()]);
        let output = command.env("M3RING_URL", format!("http://{}", node.api)).output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{line}");
        assert_contains(&String::from_utf8_lossy(&output.stderr), &[words]);
    }
}
