//! The configuration files that the Prometheus operator writes. The tests generate them in the
//! operator's layout.

use super::{Exporter, data, problems, targets, wait_for, wait_for_problem, write};
use crate::cluster::machines::{TestCluster, prepare};
use crate::harness::{Client, Node, TempDir, assert_contains, gzip, now_ms, wait_until};
use serde_json::{Value as Json, json};
use std::fs;
use std::sync::Arc;

const FILE: &str = "config/prometheus.yaml.gz";
const UID: &str = "0a1b2c3d-0a1b-0a1b-0a1b-0a1b2c3d4e5f";

fn directories() -> Arc<TempDir> {
    let dir = Arc::new(TempDir::new("operator"));
    for name in ["config", "certs", "rules/k8s-rulefiles-0", "rules/k8s-rulefiles-1"] {
        fs::create_dir_all(dir.path().join(name)).unwrap();
    }
    dir
}

/// Writes a gzipped Prometheus configuration as the Prometheus operator would. Each of `jobs` is
/// the YAML of a scrape job, and `more` has further top-level sections.
fn configure(dir: &TempDir, jobs: &[String], more: &str) {
    let global = "global:\n  scrape_interval: 1s\n  evaluation_interval: 1s\n  external_labels:\n    \
                  prometheus: monitoring/k8s\n    prometheus_replica: $(POD_NAME)\n";
    let jobs = String::from_iter(jobs.iter().map(|job| format!("- {job}\n")));
    let text = format!("{global}scrape_configs:\n{jobs}{more}");

    let unfinished = dir.path().join("unfinished.gz");
    fs::write(&unfinished, gzip(text.as_bytes())).unwrap();
    fs::rename(unfinished, dir.path().join(FILE)).unwrap();
}

fn start(dir: &Arc<TempDir>) -> Node {
    let operator = json!({
        "configFile": dir.path().join(FILE),
        "trustedNamespaces": ["monitoring"],
    });
    let config = json!({ "operator": operator, "ruler": { "resendDelay": "1s" } });
    write(dir, "m3ring.yml", &config.to_string());
    Node::start_in(dir, &["--io.workers", "2", "-f", "m3ring.yml"])
}

fn sharding(shards: u32) -> Json {
    json!({ "relabel_configs": [
        { "source_labels": ["__address__"], "target_label": "__tmp_hash", "modulus": shards, "action": "hashmod" },
        { "source_labels": ["__tmp_hash", "__tmp_disable_sharding"], "regex": "$(SHARD);|.+;.+", "action": "keep" },
    ] })
}

fn scraped_jobs(client: &mut Client) -> Vec<Json> {
    targets(client, "").iter().map(|target| target["scrapePool"].clone()).collect()
}

#[test]
fn one_bad_object_stops_no_other_and_keeps_its_last_version() {
    let exporter = Exporter::start(|request| request.send_text("a 1\n"));
    let job =
        |name: &str, more| exporter.job(&format!("podMonitor/shop/{name}/0"), more).to_string();
    let not_utf8 = "job_name: probe/shop/binary\n  basic_auth:\n    password: !!binary /w==";
    let storage =
        "storage:\n  tsdb:\n    retention:\n      time: 24h\nremote_write:\n- url: http://a\n";

    let zone_rule = json!({ "regex": "$(INZONE_SHARD);|.+;.+", "action": "keep" });
    let alerting = "alerting:\n  alertmanagers:\n  - sigv4: {region: a}\n";

    let dir = directories();
    let jobs = [
        job("good", sharding(1)),
        job("cloud", json!({ "ec2_sd_configs": [{ "region": "a" }] })),
        not_utf8.to_owned(),
        "job_name: probe/shop/lines\n  params:\n    a:\n    - |-\n      b\n\u{2028}      c:"
            .to_owned(),
        job("zones", json!({ "relabel_configs": [{ "action": "keep" }, zone_rule] })),
        job("old", json!({ "scrape_classic_histograms": true })),
        job("sharded", sharding(2)),
    ];
    configure(&dir, &jobs, &[storage, alerting].concat());
    let node = start(&dir);
    let client = &mut node.client();

    wait_for(client, "count(a{job=~'podMonitor/shop/(good|old)/0'}) == 2");
    wait_for_problem(client, "shop/cloud");
    let expected = [
        "shop/binary",
        "shop/sharded",
        "shop/zones",
        "shards: 1",
        "Alertmanager 1 is left out",
        "remote_write is ignored",
    ];
    assert_contains(&problems(client).concat(), &expected);
    let ignored = data(client, "/api/v1/status/node")["operator"]["ignoredKeys"].take();
    assert_eq!(ignored, json!(["storage", "remote_write"]));
    assert_eq!(data(client, "/api/v1/status/runtimeinfo")["storageRetention"], "100y");

    configure(&dir, &[job("good", json!({ "scheme": "ftp" })), job("cloud", json!({}))], "");
    wait_for(client, "a{job='podMonitor/shop/cloud/0'}");
    wait_for_problem(client, "keeps its last version");
    assert_eq!(scraped_jobs(client), ["podMonitor/shop/cloud/0", "podMonitor/shop/good/0"]);

    fs::remove_file(dir.path().join(FILE)).unwrap();
    wait_for_problem(client, "keeps what the operator had configured");
    assert_eq!(scraped_jobs(client).len(), 2);
}

/// Starts a node with `jobs`, each named as if it came from a `ScrapeConfig` object in the given
/// Kubernetes namespace. Returns the names of the jobs that the node scrapes. The node must report
/// a problem for each other job.
fn accepted(dir: &Arc<TempDir>, exporter: &Exporter, jobs: &[(&str, Json)]) -> Vec<String> {
    let name =
        |(at, (namespace, _)): (usize, &(&str, Json))| format!("scrapeConfig/{namespace}/j{at}.");
    let names = Vec::from_iter(jobs.iter().enumerate().map(name));
    let text =
        |(name, (_, more)): (&String, &(&str, Json))| exporter.job(name, more.clone()).to_string();
    configure(dir, &Vec::from_iter(names.iter().zip(jobs).map(text)), "");

    let node = start(dir);
    let client = &mut node.client();
    wait_until("each job is scraped or reported", || {
        let reported = problems(client).concat();
        // A job that contains an unexpanded `$(NAME)` variable is reported as a problem but still
        // scraped, so it is not rejected.
        let is_rejected = |name: &String| {
            reported.contains(name) && !reported.contains(&format!(r#"{name}\" has a variable"#))
        };
        names.iter().all(|name| exporter.has_seen(name) || is_rejected(name))
    });
    names.into_iter().filter(|name| exporter.has_seen(name)).collect()
}

#[test]
fn an_object_cannot_read_the_files_of_the_node() {
    let exporter = Exporter::start(|request| request.send_text("a 1\n"));
    let dir = directories();
    write(&dir, "token", "of-the-node");
    let token = dir.path().join("token");
    let url = format!("http://{}/stolen", exporter.addr);

    let socket = json!([{ "target_label": "__unix_socket__", "replacement": token }]);
    let oauth2 = json!({ "client_id": "i", "token_url": url, "client_secret_file": token });
    let by_kubernetes = json!({ "role": "pod", "api_server": url, "bearer_token_file": token });
    let attempts = [
        json!({ "bearer_token_file": token }),
        json!({ "authorization": { "credentials_file": "../token" } }),
        json!({ "basic_auth": { "username_file": token } }),
        json!({ "tls_config": { "cert_file": token, "key_file": token } }),
        json!({ "http_headers": { "labels": { "files": [token] } } }),
        json!({ "oauth2": oauth2 }),
        json!({ "file_sd_configs": [{ "files": ["/etc/*.json"] }] }),
        json!({ "http_sd_configs": [{ "url": url, "bearer_token_file": token }] }),
        json!({ "kubernetes_sd_configs": [by_kubernetes] }),
        json!({ "kubernetes_sd_configs": [{ "role": "pod", "kubeconfig_file": token }] }),
        json!({ "relabel_configs": socket }),
        json!({ "kubernetes_sd_configs": vec![json!({ "role": "pod", "api_server": url }); 101] }),
    ];
    let trusted = ("monitoring", attempts[0].clone());
    let jobs = Vec::from_iter([trusted].into_iter().chain(attempts.map(|job| ("shop", job))));

    assert_eq!(accepted(&dir, &exporter, &jobs), ["scrapeConfig/monitoring/j0."]);
    assert!(exporter.has_seen("Bearer of-the-node") && !exporter.has_seen("stolen"));
}

#[test]
fn an_object_cannot_read_the_environment_of_the_node() {
    let exporter = Exporter::start(|request| request.send_text("a 1\n"));
    let rules = json!([{ "target_label": "__param_copy", "replacement": "<${PATH}>" }]);
    let copying = json!({ "relabel_configs": rules, "bearer_token": "${PATH}$(PATH)${" });
    let jobs = [("shop", copying), ("shop", json!({ "proxy_from_environment": true }))];

    assert_eq!(accepted(&directories(), &exporter, &jobs), ["scrapeConfig/shop/j0."]);
    assert!(exporter.has_seen("?copy=%3C%3E ") && exporter.has_seen("Bearer ${PATH}$(PATH)${"));
}

#[test]
fn an_object_cannot_read_the_secrets_of_another_namespace() {
    let exporter = Exporter::start(|request| request.send_text("a 1\n"));
    let dir = directories();
    write(&dir, "certs/0_shop_tls_key", "of-the-shop");
    write(&dir, "certs/0_bank_shop_key", "of-the-bank");

    let reading = |name: &str| json!({ "bearer_token_file": dir.path().join("certs").join(name) });
    let jobs = [
        ("shop", reading("0_shop_tls_key")),
        ("shop", reading("0_bank_shop_key")),
        ("shop", reading("0_shop_tls_key/../0_bank_shop_key")),
        ("shop", reading("../rules/0_shop_tls_key")),
        ("sho", reading("0_shop_tls_key")),
    ];
    assert_eq!(accepted(&dir, &exporter, &jobs), ["scrapeConfig/shop/j0."]);
    assert!(exporter.has_seen("of-the-shop") && !exporter.has_seen("of-the-bank"));
}

#[test]
fn rules_and_alertmanagers_follow_the_operator_and_an_object_made_again_keeps_its_alerts() {
    let bodies = Arc::new(std::sync::Mutex::new(String::new()));
    let received = Arc::clone(&bodies);
    let pager = Exporter::start(move |request| {
        received.lock().unwrap().push_str(&request.body);
        request.send("200 OK", "");
    });

    let dir = directories();
    let rules =
        "groups: [{name: g, rules: [{alert: Always, expr: 'vector(1) or x{b=\"1\",a=\"2\"}'}]}]";
    let first = format!("rules/k8s-rulefiles-0/shop-good-{UID}.yaml");
    write(&dir, &first, rules);
    write(&dir, &format!("rules/k8s-rulefiles-0/shop-bad-{UID}.yaml"), "groups: [{rules: 1}]");
    let patterns = (0..3).map(|n| dir.path().join(format!("rules/k8s-rulefiles-{n}/*.yaml")));
    let files = format!("rule_files: {}\n", json!(Vec::from_iter(patterns)));
    configure(&dir, &[], &files);
    let node = start(&dir);
    let client = &mut node.client();

    wait_for_problem(client, "shop-bad.yaml is left out");
    let group = |client: &mut Client| data(client, "/api/v1/rules")["groups"][0].take();
    wait_until("the alert fires", || group(client)["rules"][0]["state"] == "firing");
    let before = group(client);
    assert_eq!(before["interval"], 1);
    assert_eq!(before["rules"][0]["query"], r#"vector(1) or x{a="2",b="1"}"#, "as in Prometheus");

    let alerting = json!({
        "alert_relabel_configs": [{ "target_label": "added", "replacement": "yes" }],
        "alertmanagers": [{ "static_configs": [{ "targets": [pager.addr] }] }],
    });
    configure(&dir, &[], &format!("{files}alerting: {alerting}\n"));
    wait_until("the alert arrives", || bodies.lock().unwrap().contains("Always"));
    let body = bodies.lock().unwrap().clone();
    assert_contains(&body, &["\"prometheus\":\"monitoring/k8s\"", "\"added\":\"yes\""]);
    assert!(!body.contains("prometheus_replica"), "{body}");

    let second = first.replace("files-0", "files-1").replace("0a1b", "ffff");
    fs::rename(dir.path().join(&first), dir.path().join(&second)).unwrap();
    write(&dir, &second, "groups: [");
    wait_for_problem(client, "shop-good.yaml keeps its last version");
    let after = group(client);
    let active_at = |group: &Json| group["rules"][0]["alerts"][0]["activeAt"].clone();
    assert_eq!((&after["file"], active_at(&after)), (&before["file"], active_at(&before)));
}

#[test]
#[ignore = "system"]
fn a_node_that_starts_without_the_operators_file_leaves_the_rules_to_the_others() {
    let Some((etcd, specs)) = prepare() else { return };
    let group = |n| json!({ "name": format!("g{n}"), "rules": [{ "record": format!("r{n}"), "expr": "1" }] });
    let rules = json!({ "groups": Vec::from_iter((0..9).map(group)) });
    for spec in &specs {
        let dir = spec.dir.path();
        ["config", "rules/0"].iter().for_each(|name| fs::create_dir_all(dir.join(name)).unwrap());
        write(&spec.dir, &format!("rules/0/shop-all-{UID}.yaml"), &rules.to_string());
        write(&spec.dir, "own.yml", "groups: [{name: own, rules: [{record: own, expr: '1'}]}]");
        configure(
            &spec.dir,
            &[],
            &format!("rule_files: {}\n", json!([dir.join("rules/0/*.yaml")])),
        );

        let operator = json!({ "configFile": dir.join(FILE) });
        spec.configure(
            &json!({ "operator": operator, "rule_files": [dir.join("own.yml")] }).to_string(),
        );
    }
    let file = specs[2].dir.path().join(FILE);
    let mut cluster = TestCluster::start_some(etcd, specs, 3, 3, 4);
    let client = &mut cluster.client(0);
    let count =
        |client: &mut Client| data(client, "/api/v1/rules")["groups"].as_array().unwrap().len();
    wait_until("the cluster has all groups", || count(client) == 10);

    cluster.kill(2);
    fs::write(file, "[").unwrap();
    cluster.revive(2);
    wait_for_problem(&mut cluster.client(2), "has started without the operator's Alertmanagers");

    // Waits for an evaluation at least 3 s from now. Rules are evaluated 30 s in the past, so its
    // sample has a timestamp after 27 s ago.
    let since_s = now_ms() / 1000 - 27;
    wait_for(client, &format!("timestamp(r0) > {since_s}"));
    assert_eq!(count(client), 10);
}
