//! Rules on scraped series while the node does not scrape, and when it replaces a Prometheus.

use super::{ARGS, Exporter, config, data, result, wait_for, write};
use crate::harness::{Client, Node, TempDir, assert_contains, now_ms, peer, signal, wait_until};
use crate::prometheus::{Prometheus, free_addr};
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Longer than the lookback, the query offset and the ranges of the rules.
const DOWNTIME: Duration = Duration::from_secs(9);

/// A target whose counter always rises, one that is down, and an Alertmanager.
struct Surroundings {
    exporter: Exporter,
    pager: Exporter,
    /// The name of each alert that was sent, and whether it was firing.
    received: Arc<Mutex<BTreeSet<(String, bool)>>>,
}

impl Surroundings {
    fn new() -> Self {
        let exporter = Exporter::start(|request| match request.path.as_str() {
            "/down" => request.send("500 Broken", ""),
            _ => request.send_text(&format!("errors_total {}\n", request.number)),
        });

        let received = Arc::<Mutex<BTreeSet<_>>>::default();
        let all = Arc::clone(&received);
        let pager = Exporter::start(move |request| {
            for alert in serde_json::from_str::<Vec<Json>>(&request.body).unwrap_or_default() {
                let time =
                    |key: &str| m3_formats::time::parse_rfc3339(alert[key].as_str().unwrap());
                // An alert counts as firing if `endsAt` is over an hour after `startsAt`: the node
                // sets `endsAt` four hours ahead for a firing alert. Unlike a comparison with the
                // current time, this also works if the node's clock is ahead.
                let is_firing = time("endsAt").unwrap() - time("startsAt").unwrap() > 3600 << 30;
                let name = alert["labels"]["alertname"].as_str().unwrap().to_owned();
                all.lock().unwrap().insert((name, is_firing));
            }
            request.send("200 OK", "[]");
        });
        Self { exporter, pager, received }
    }

    fn config(&self, jobs: &[&str]) -> Json {
        let jobs = Vec::from_iter(jobs.iter().map(|name| self.exporter.job(name, json!({}))));
        let mut all = config(&jobs);
        all["global"]["evaluation_interval"] = "1s".into();
        all["rule_files"] = json!(["rules.yml"]);
        let targets = json!([{ "targets": [self.pager.addr.to_string()] }]);
        all["alerting"] = json!({ "alertmanagers": [{ "static_configs": targets }] });
        all
    }

    fn config_of_node(&self, jobs: &[&str]) -> String {
        let mut all = self.config(jobs);
        all["global"]["rule_query_offset"] = "3s".into();
        all["coordinator"] = json!({ "lookbackDuration": "6s" });
        all["ruler"] = json!({ "resendDelay": "1h" });
        all.to_string()
    }

    #[track_caller]
    fn assert_has_only_fired(&self, names: &[&str]) {
        let firing = BTreeSet::from_iter(names.iter().map(|name| ((*name).to_owned(), true)));
        wait_until("the alerts arrive", || self.received.lock().unwrap().is_superset(&firing));
        assert_eq!(*self.received.lock().unwrap(), firing);
    }
}

fn write_rules(dir: &TempDir, rules: &str) {
    write(dir, "rules.yml", &format!("groups: [{{name: g, rules: [{rules}]}}]"));
}

fn rules(client: &mut Client) -> Vec<Json> {
    let response = client.get("/api/v1/rules");
    let all =
        (response.status == 200).then(|| response.json()["data"]["groups"][0]["rules"].take());
    all.and_then(|all| all.as_array().cloned()).unwrap_or_default()
}

/// Waits until the rules have been evaluated seven times without an error. By then they read only
/// samples that were scraped after this call began.
fn wait_for_current_rules(node: &Node) {
    let client = &mut node.client();
    let mut times = BTreeSet::new();
    wait_until("the rules are current", || {
        let all = rules(client);
        let is_fine = |rule: &Json| rule["health"] == "ok" && rule["lastError"].is_null();
        if !all.is_empty() && all.iter().all(is_fine) {
            times.insert(all[0]["lastEvaluation"].to_string());
        }
        times.len() > 6
    });
}

const RULES: &str = "{alert: Errors, expr: 'rate(errors_total[5s]) > 0'}, \
    {alert: Down, expr: 'up == 0'}, {alert: Absent, expr: 'absent(up{job=\"app\"})'}, \
    {record: lacking, expr: 'absent_over_time(errors_total[5s])'}, \
    {alert: Recorded, expr: 'max_over_time(lacking[4s])'}";

#[test]
#[ignore = "long"]
fn a_restart_a_pause_and_a_jump_of_the_clock_page_nobody_and_resolve_nothing() {
    let Some(faketime) = peer("faketime") else { return };
    let printed =
        Command::new(faketime).args(["-m", "-f", "+0", "printenv", "LD_PRELOAD"]).output();
    let library = String::from_utf8(printed.unwrap().stdout).unwrap();

    let around = Surroundings::new();
    let dir = Arc::new(TempDir::new("downtime"));
    write(&dir, "prometheus.yml", &around.config_of_node(&["app", "down"]));
    write_rules(&dir, RULES);
    write(&dir, "clock", "+0");
    let variables = [
        format!("LD_PRELOAD={}", library.trim()),
        format!("FAKETIME_TIMESTAMP_FILE={}", dir.path().join("clock").display()),
    ];
    let env = ["env", "DONT_FAKE_MONOTONIC=1", "FAKETIME_NO_CACHE=1", &variables[0], &variables[1]];
    let start = || Node::try_start_through(&env, &dir, &ARGS).unwrap();

    let mut node = start();
    wait_for_current_rules(&node);
    around.assert_has_only_fired(&["Down", "Errors"]);

    for fault in ["restart", "pause", "jump"] {
        println!("{fault}");
        match fault {
            "restart" => {
                node.kill();
                std::thread::sleep(DOWNTIME);
                node = start();
            }
            "pause" => {
                signal(node.pid(), "STOP");
                std::thread::sleep(DOWNTIME);
                signal(node.pid(), "CONT");
            }
            _ => write(&dir, "clock", "+600"),
        }
        wait_for_current_rules(&node);
        around.assert_has_only_fired(&["Down", "Errors"]);
    }

    let recorded = result(&mut node.client(), "last_over_time(lacking[1h])", now_ms() + 600_000);
    assert_eq!(recorded, [] as [Json; 0]);
}

#[test]
#[ignore = "long"]
fn a_job_that_a_reload_adds_is_not_absent_before_its_first_scrape() {
    let around = Surroundings::new();
    let dir = Arc::new(TempDir::new("downtime"));
    write(&dir, "prometheus.yml", &around.config_of_node(&["down"]));
    write_rules(&dir, "{alert: Down, expr: 'up == 0'}");
    let node = Node::start_in(&dir, &ARGS);
    wait_for_current_rules(&node);

    write(&dir, "prometheus.yml", &around.config_of_node(&["app", "down"]));
    node.client().send("POST", "/-/reload", &[], b"").expect(200);
    write_rules(&dir, RULES);
    node.client().send("POST", "/-/reload", &[], b"").expect(200);
    wait_for_current_rules(&node);
    around.assert_has_only_fired(&["Down", "Errors"]);
}

#[test]
#[ignore = "system"]
fn a_job_whose_target_gets_another_address_is_never_absent() {
    let around = Surroundings::new();
    let mut all = config(&[around.exporter.job("app", json!({}))]);
    let node = super::start(&all);
    let client = &mut node.client();
    wait_for(client, "count_over_time(up[1m]) > 1");
    let begun_ms = now_ms();

    for number in 0..4 {
        all["scrape_configs"][0]["static_configs"][0]["labels"] =
            json!({ "n": number.to_string() });
        write(node.dir(), "prometheus.yml", &all.to_string());
        client.send("POST", "/-/reload", &[], b"").expect(200);
        wait_for(client, &format!("up{{n=\"{number}\"}} and on () count(up) == 1"));
    }

    let end_ms = now_ms() - 1500;
    let absent = format!("max_over_time(absent(up)[{}ms:20ms])", end_ms - begun_ms);
    assert_eq!(result(client, &absent, end_ms), [] as [Json; 0]);
}

fn stop(prometheus: &Prometheus) {
    signal(prometheus.pid(), "TERM");
    wait_until("Prometheus has stopped", || {
        let status = fs::read_to_string(format!("/proc/{}/status", prometheus.pid()));
        status.is_ok_and(|status| status.contains("zombie"))
    });
}

/// All files below a directory, with their contents.
fn contents(dir: &Path) -> BTreeSet<(PathBuf, Vec<u8>)> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let of = |path: PathBuf| match path.is_dir() {
        true => contents(&path),
        false => [(path.clone(), fs::read(path).unwrap())].into(),
    };
    paths.flat_map(of).collect()
}

#[test]
#[ignore = "long"]
fn a_node_that_replaces_a_prometheus_continues_its_alerts_and_pages_nobody() {
    const RULES: &str = "{alert: Down, expr: 'up == 0', for: 3s}, \
        {alert: NoBackup, expr: 'absent_over_time(backup[50m]) and on () up'}";
    let Some(program) = peer("prometheus") else { return };
    let around = Surroundings::new();

    let dir = TempDir::new("prometheus");
    write_rules(&dir, RULES);
    let receiver = ["--web.enable-remote-write-receiver", "--rules.alert.resend-delay=1h"];
    let config = around.config(&["down"]).to_string();
    let mut old = Prometheus::run_in(dir, &program, free_addr(), &config, &receiver);
    let backup = crate::harness::numbered_body("backup", 1, &[(now_ms() - 2_400_000, 1.0)]);
    old.client.send("POST", "/api/v1/write", &crate::harness::REMOTE_WRITE, &backup).expect(204);
    wait_for(&mut old.client, "ALERTS{alertname=\"Down\", alertstate=\"firing\"}");
    let active_at = |client: &mut Client| {
        let alerts = data(client, "/api/v1/alerts")["alerts"].take();
        alerts[0]["activeAt"].as_str().map(|time| time[..19].to_owned())
    };
    let began = active_at(&mut old.client);

    let tsdb = old.dir.path().join("tsdb");
    let dir = Arc::new(TempDir::new("downtime"));
    write(&dir, "prometheus.yml", &around.config_of_node(&["down"]));
    write_rules(&dir, RULES);
    let wrong = Node::try_start_in(&dir, &["--import.prometheus", "nowhere"]).err().unwrap();
    assert_contains(&format!("{wrong:?}"), &["--import.prometheus", "nowhere"]);

    // Debian's Prometheus creates no lock file, so the test holds the lock as a running Prometheus
    // would.
    stop(&old);
    let lock = fs::File::create(tsdb.join("lock")).unwrap();
    lock.lock().unwrap();
    let files = contents(&tsdb);

    let args = [&ARGS[..], &["--import.prometheus", tsdb.to_str().unwrap()]].concat();
    let mut node = Node::start_in(&dir, &args);
    node.wait_for_log("Prometheus is still running");
    drop(lock);
    node.wait_for_log("is imported");
    wait_for_current_rules(&node);
    around.assert_has_only_fired(&["Down"]);
    assert_eq!(active_at(&mut node.client()), began);
    assert!(contents(&tsdb) == files, "the files of Prometheus have changed");

    node.terminate();
    node.restart(&args);
    wait_for_current_rules(&node);

    // The node must start with `--import.prometheus` even after the imported directory is removed.
    node.terminate();
    let elsewhere = old.dir.path().join("elsewhere");
    fs::rename(&tsdb, &elsewhere).unwrap();
    node.restart(&args);
    wait_for_current_rules(&node);
    around.assert_has_only_fired(&["Down"]);
    assert_eq!(data(&mut node.client(), "/api/v1/status/node")["problems"], json!([]));

    // If the operator goes back to Prometheus for a while, the node's next start imports the
    // samples that Prometheus has stored meanwhile.
    fs::rename(&elsewhere, &tsdb).unwrap();
    node.terminate();
    let mut again = Prometheus::run_in(
        TempDir::new("prometheus"),
        &program,
        free_addr(),
        "{}",
        &["--web.enable-remote-write-receiver"],
    );
    let later = crate::harness::numbered_body("later", 1, &[(now_ms(), 1.0)]);
    again.client.send("POST", "/api/v1/write", &crate::harness::REMOTE_WRITE, &later).expect(204);
    stop(&again);
    fs::remove_file(tsdb.join("wal/00000000")).unwrap();
    fs::rename(again.dir.path().join("tsdb/wal/00000000"), tsdb.join("wal/00000001")).unwrap();

    // Adds a block with an empty `meta.json`. The import skips it, as Prometheus does.
    let corrupt = tsdb.join("01ARZ3NDEKTSV4RRFFQ69G5FAV");
    fs::create_dir(&corrupt).unwrap();
    fs::write(corrupt.join("meta.json"), "").unwrap();
    node.restart(&args);
    wait_for(&mut node.client(), "last_over_time(later[1h])");
    node.wait_for_log("skipped a block");
    wait_for_current_rules(&node);
    around.assert_has_only_fired(&["Down"]);
}
