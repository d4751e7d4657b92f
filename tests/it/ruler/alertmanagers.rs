//! Notifications, as a real Alertmanager lists them.

use super::{
    ARGS, evaluated, firing, get, group, items, prepare, start_with, texts, wait_for_result,
    write_rules,
};
use crate::access::peers::certify;
use crate::backup::mock::{Reply, serve};
use crate::harness::{
    Node, PATIENCE, Program, TempDir, assert_contains, now_ms, numbered_body, peer, until,
    wait_until,
};
use crate::prometheus::free_addr;
use m3_access::secrets::hash_password;
use serde_json::{Value as Json, json};
use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::Duration;

const ALWAYS: &str = "{alert: Always, expr: vector(1)}";

/// An Alertmanager without peers or receivers. It keeps its address across restarts.
struct Alertmanager {
    process: Option<Program>,
    program: PathBuf,
    curl: PathBuf,
    dir: TempDir,
    addr: SocketAddr,
    url: String,
}

impl Alertmanager {
    /// Starts an Alertmanager, or returns `None` if it or curl is not installed. With the scheme
    /// `https`, the Alertmanager also requires the user `alice` with the password `secret`.
    fn started(scheme: &str, prefix: &str) -> Option<Self> {
        let program = peer("prometheus-alertmanager")?;
        let curl = peer("curl")?;
        let dir = TempDir::new("alertmanager");
        certify(&dir);

        let mut web = json!({});
        if scheme == "https" {
            web["tls_server_config"] = json!({ "cert_file": "cert.pem", "key_file": "key.pem" });
            web["basic_auth_users"] = json!({ "alice": hash_password("secret").unwrap() });
        }
        fs::write(dir.path().join("web.yml"), web.to_string()).unwrap();
        let routes = "{route: {receiver: nobody}, receivers: [{name: nobody}]}";
        fs::write(dir.path().join("routes.yml"), routes).unwrap();

        let addr = free_addr();
        let url = format!("{scheme}://{addr}{prefix}");
        let mut alertmanager = Self { process: None, program, curl, dir, addr, url };
        alertmanager.start();
        Some(alertmanager)
    }

    fn start(&mut self) {
        let line = format!(
            "--config.file=routes.yml --web.config.file=web.yml --storage.path=data \
             --cluster.listen-address= --web.listen-address={} --web.external-url={}",
            self.addr, self.url
        );
        let args = Vec::from_iter(line.split(' ').map(str::to_owned));
        self.process = Some(Program::run(&self.program, &args, self.dir.path()));
    }

    fn endpoint(&self) -> String {
        format!("{}/api/v2/alerts", self.url)
    }

    /// Waits until the alerts that fire in this Alertmanager are exactly `names`, and returns them.
    #[track_caller]
    fn wait_for(&self, names: &[&str]) -> Vec<Json> {
        let mut curl = Command::new(&self.curl);
        curl.args(["-qsf", "--cacert", "cert.pem", "--user", "alice:secret", &self.endpoint()]);
        curl.env_clear().current_dir(self.dir.path());

        until(&format!("{} has {names:?}", self.url), PATIENCE, || {
            std::thread::sleep(Duration::from_millis(200));
            let alerts: Vec<Json> = serde_json::from_slice(&curl.output().unwrap().stdout).ok()?;
            (texts(&alerts, "/labels/alertname") == names).then_some(alerts)
        })
    }
}

#[track_caller]
fn wait_for_problem(node: &Node, words: &str) {
    wait_until(words, || get(&mut node.client(), "/api/v1/status/node").text().contains(words));
}

#[test]
fn one_that_is_down_delays_no_other_and_gets_its_alerts_when_it_is_back() {
    let Some(up) = Alertmanager::started("http", "") else { return };
    let Some(mut down) = Alertmanager::started("http", "") else { return };
    let rules = "{alert: One, expr: input == 1}, {alert: Two, expr: input == 2}";
    // Nothing is resent or expires during the test.
    let dir = prepare(&[group("g", rules)], &json!({ "ruler": { "resendDelay": "1h" } }));
    let flags = ["--alertmanager", &down.url, "--alertmanager", &up.url];
    let node = Node::start_in(&dir, &[&ARGS[..], &flags].concat());

    node.client().write("input", &[(now_ms(), 1.0)]).expect(200);
    up.wait_for(&["One"]);
    down.wait_for(&["One"]);

    down.process = None;
    node.client().write("input", &[(now_ms(), 2.0)]).expect(200);
    let sent = up.wait_for(&["Two"]);
    wait_for_problem(&node, &format!("cannot send alerts to {}", down.endpoint()));

    down.start();
    assert_eq!(down.wait_for(&["Two"])[0]["startsAt"], sent[0]["startsAt"]);
    let endpoint = down.endpoint();
    let count =
        |name| node.metric(&format!("m3ring_notifications_{name}{{alertmanager={endpoint:?}}}"));
    wait_until("the queue is empty", || count("queue_length") == 0.0);
    assert!(count("errors_total") > 0.0);
    assert_eq!(count("dropped_total"), 0.0);
}

#[test]
fn a_rejected_alert_stays_a_problem_while_others_are_delivered() {
    let requests = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&requests);
    let url = serve(move |_| match counted.fetch_add(1, SeqCst) {
        0 => Reply::error(400, "BadLabel", "invalid label"),
        _ => Reply::ok(""),
    });
    let dir = prepare(&[group("g", ALWAYS)], &json!({ "ruler": { "resendDelay": "1s" } }));
    let node = Node::start_in(&dir, &[&ARGS[..], &["--alertmanager", &url]].concat());

    wait_until("later requests succeed", || requests.load(SeqCst) > 2);
    let status = get(&mut node.client(), "/api/v1/status/node").text();
    assert_contains(&status, &["alerts are dropped", "status 400"]);
}

#[test]
fn the_first_alert_is_sent_although_the_token_has_begun_to_hang() {
    let requests = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&requests);
    let url = serve(move |request| {
        counted.fetch_add(u32::from(request.headers["authorization"] == "Bearer secret"), SeqCst);
        Reply::ok("")
    });
    let entry = json!({ "static_configs": [{ "targets": [url.trim_start_matches("http://")] }],
        "authorization": { "credentials_file": "token" } });
    let rules = [group("g", "{alert: Later, expr: written}")];
    let dir = prepare(&rules, &json!({ "alerting": { "alertmanagers": [entry] } }));
    fs::write(dir.path().join("token"), "secret").unwrap();
    let node = Node::start_in(&dir, &ARGS);
    evaluated(&mut node.client(), "Later");

    assert!(Command::new("mkfifo").arg(dir.path().join("pipe")).status().unwrap().success());
    fs::rename(dir.path().join("pipe"), dir.path().join("token")).unwrap();
    node.client().write("written", &[(now_ms(), 1.0)]).expect(200);
    wait_until("the alert arrives", || requests.load(SeqCst) > 0);
}

#[test]
fn alerts_arrive_with_tls_a_password_and_a_path_prefix() {
    let Some(secured) = Alertmanager::started("https", "/am/main") else { return };
    let password = secured.dir.path().join("password");
    fs::write(&password, "wrong\n").unwrap();
    let entry = json!({
        "static_configs": [{ "targets": [secured.addr] }],
        "scheme": "https",
        "path_prefix": "/am/main/",
        "tls_config": { "ca_file": secured.dir.path().join("cert.pem") },
        "basic_auth": { "username": "alice", "password_file": password },
    });
    let node = start_with(ALWAYS, &json!({ "alerting": { "alertmanagers": [entry] } }));

    wait_for_problem(&node, "status 401");
    secured.wait_for(&[]);
    fs::write(&password, "secret\n").unwrap();
    secured.wait_for(&["Always"]);
}

#[test]
fn external_labels_come_first_then_common_relabeling_then_that_of_each_alertmanager() {
    let Some(plain) = Alertmanager::started("http", "") else { return };
    let Some(relabeled) = Alertmanager::started("http", "") else { return };
    let copy = |from, to| json!({ "source_labels": [from], "target_label": to });
    let drop = |name| json!({ "source_labels": ["alertname"], "regex": name, "action": "drop" });
    let config = json!({
        "global": { "external_labels": { "dc": "east", "tier": "default" } },
        "ruler": { "externalUrl": "https://metrics.example/" },
        "alerting": {
            "alert_relabel_configs": [copy("dc", "common"), drop("Nowhere")],
            "alertmanagers": [
                { "static_configs": [{ "targets": [relabeled.addr] }],
                  "alert_relabel_configs": [copy("common", "own"), drop("Plain")] },
                { "static_configs": [{ "targets": [plain.addr] }] },
            ],
        },
    });
    let rules = "{alert: Nowhere, expr: vector(1)}, {alert: Plain, expr: vector(1)}, \
                 {alert: Both, expr: vector(1), labels: {tier: web}, \
                  annotations: {text: '{{ $externalLabels.dc }} {{ $externalURL }}'}}";
    let node = start_with(rules, &config);

    let alert = relabeled.wait_for(&["Both"]).remove(0);
    let labels = json!({ "alertname": "Both", "dc": "east", "tier": "web",
        "common": "east", "own": "east" });
    assert_eq!(alert["labels"], labels);
    assert_eq!(alert["annotations"]["text"], "east https://metrics.example");
    assert_contains(&alert["generatorURL"].to_string(), &["https://metrics.example/", "vector"]);

    let others = plain.wait_for(&["Both", "Plain"]);
    assert_eq!(texts(&others, "/labels/common"), ["east"; 2]);
    assert_eq!(texts(&others, "/labels/own"), [""; 2]);
    let listed = firing(&mut node.client(), "Both");
    assert_eq!(listed["alerts"][0]["labels"], json!({ "alertname": "Both", "tier": "web" }));
}

#[test]
fn an_alertmanager_is_found_in_dns() {
    let Some(found) = Alertmanager::started("http", "") else { return };
    let dns = json!({ "names": ["localhost"], "type": "A", "port": found.addr.port() });
    let alerting = json!({ "alertmanagers": [{ "dns_sd_configs": [dns] }] });
    let node =
        start_with(ALWAYS, &json!({ "alerting": alerting, "ruler": { "resendDelay": "20s" } }));

    found.wait_for(&["Always"]);
    let listed = get(&mut node.client(), "/api/v1/alertmanagers").json();
    assert_eq!(texts(&items(&listed["data"]["activeAlertmanagers"]), "/url"), [found.endpoint()]);
}

#[test]
fn a_failing_rule_keeps_its_alerts_and_is_an_alert_itself() {
    let Some(alertmanager) = Alertmanager::started("http", "") else { return };
    let limited = "{name: g, limit: 1, rules: [{alert: High, expr: input > 0}]}";
    let dir = prepare(&[limited.to_owned()], &json!({}));
    let node = Node::start_in(&dir, &[&ARGS[..], &["--alertmanager", &alertmanager.url]].concat());

    for (series, value, expected) in
        [(1, 1.0, &["High"][..]), (2, 1.0, &["High", "M3ringRuleFailing"]), (2, 0.0, &[])]
    {
        let body = numbered_body("input", series, &[(now_ms(), value)]);
        node.client().remote_write(&body).expect(200);
        alertmanager.wait_for(expected);
    }
}

/// An alert expression that fires at first, and fails to evaluate after [`make_failing`].
const FAILS_LATER: &str = "sum(vector(1) + on () last_over_time(twice[1h])) or vector(1)";

fn make_failing(node: &Node) {
    node.client().remote_write(&numbered_body("twice", 2, &[(now_ms(), 1.0)])).expect(200);
}

#[test]
#[ignore = "system"]
fn an_alert_that_relabeling_makes_equal_is_kept_by_a_failing_rule_but_not_by_a_removed_one() {
    let Some(alertmanager) = Alertmanager::started("http", "") else { return };
    let own = "{alert: A, expr: 'last_over_time(x[1h]) > 0', labels: {k: own}}, \
               {alert: Ended, expr: 'last_over_time(x[1h]) == 0'}";
    let other = format!("{{alert: A, expr: '{FAILS_LATER}', labels: {{k: other}}}}");
    let groups = [group("own", own), group("other", &other)];
    let config = json!({
        "ruler": { "resendDelay": "1h" },
        "coordinator": { "lookbackDuration": "3s" },
        "alerting": { "alert_relabel_configs": [{ "action": "labeldrop", "regex": "k" }] },
    });
    let args = [&ARGS[..], &["--alertmanager", &alertmanager.url]].concat();
    let mut node = Node::start_in(&prepare(&groups, &config), &args);
    let set = |node: &Node, value| node.client().write("x", &[(now_ms(), value)]).expect(200);
    set(&node, 1.0);
    wait_for_result(&mut node.client(), "count(last_over_time(ALERTS[1h])) == 2");

    make_failing(&node);
    alertmanager.wait_for(&["A", "M3ringRuleFailing"]);
    wait_for_result(&mut node.client(), "absent(ALERTS{k='other'})");
    set(&node, 0.0);
    evaluated(&mut node.client(), "Ended");
    alertmanager.wait_for(&["A", "Ended", "M3ringRuleFailing"]);

    set(&node, 1.0);
    alertmanager.wait_for(&["A", "M3ringRuleFailing"]);
    node.kill();
    write_rules(node.dir(), "a", &groups[..1]);
    node.restart(&args);
    firing(&mut node.client(), "A");
    set(&node, 0.0);
    // The alert `M3ringRuleFailing`, which the node sent about the removed group's failing rule, is
    // not resolved. It stays in Alertmanager until it expires.
    alertmanager.wait_for(&["Ended", "M3ringRuleFailing"]);
}

#[test]
#[ignore = "system"]
fn a_restored_alert_is_not_revived_before_its_rule_has_a_result() {
    let Some(alertmanager) = Alertmanager::started("http", "") else { return };
    let mut node = start_with(&format!("{{alert: A, expr: '{FAILS_LATER}'}}"), &json!({}));
    let before = firing(&mut node.client(), "A");
    make_failing(&node);

    node.kill();
    node.restart(&[&ARGS[..], &["--alertmanager", &alertmanager.url]].concat());
    alertmanager.wait_for(&["M3ringRuleFailing"]);
    assert_eq!(evaluated(&mut node.client(), "A")["state"], before["state"]);
}
