//! Targets and jobs that come and go while the node runs.

use super::{Exporter, config, data, start, targets, wait_for, write};
use crate::harness::{assert_contains, wait_until};
use serde_json::json;

#[test]
fn a_discovery_that_fails_keeps_its_targets() {
    let exporter = Exporter::start(|request| {
        let list = json!([{ "targets": [request.stream.local_addr().unwrap().to_string()] }]);
        match request.path.as_str() {
            "/list" if request.number < 3 => {
                request.send("200 OK\r\nContent-Type: application/json", &list.to_string())
            }
            "/list" => request.send("500 Broken", ""),
            _ => request.send_text("a 1\n"),
        }
    });
    let addr = exporter.addr;
    let by_http = json!({ "url": format!("http://{addr}/list"), "refresh_interval": "1s" });
    let by_dns = json!({ "names": ["localhost"], "type": "A", "port": addr.port() });
    let keep = json!({ "source_labels": ["zone"], "regex": "no", "action": "keep" });
    let node = start(&config(&[
        json!({ "job_name": "http", "http_sd_configs": [by_http] }),
        json!({ "job_name": "dns", "dns_sd_configs": [by_dns] }),
        json!({ "job_name": "file", "file_sd_configs": [{ "files": ["t*.yaml"] }], "relabel_configs": [keep] }),
    ]));
    let client = &mut node.client();

    write(
        node.dir(),
        "t.yaml",
        &format!("- {{targets: ['{addr}'], labels: {{zone: no}}}}\n- targets: [x]"),
    );
    wait_for(client, "count(a) == 3");
    assert_eq!(data(client, "/api/v1/targets")["droppedTargetCounts"]["file"], 1);

    write(node.dir(), "t.yaml", "- targets: [");
    node.wait_for_log("keeps the last targets of t*.yaml");
    node.wait_for_log("/list: server returned HTTP status 500");
    assert_eq!(targets(client, "").len(), 3);

    std::fs::remove_file(node.dir().path().join("t.yaml")).unwrap();
    wait_for(client, "count(a) == 2 unless count({job='file'})");
}

/// Opening a named pipe without a writer hangs, as a file on an unreachable NFS server does.
#[test]
#[ignore = "system"]
fn files_that_hang_stop_nothing_else_and_are_read_once_they_are_replaced() {
    let exporter = Exporter::start(|request| request.send_text("a 1\n"));
    let list = json!([{ "targets": [exporter.addr.to_string()] }]).to_string();
    let job = |number: usize| {
        let discovery = json!({ "files": [format!("t{number}.json")] });
        json!({ "job_name": format!("j{number}"), "file_sd_configs": [discovery] })
    };
    let node = start(&config(&Vec::from_iter((0..=10).map(job))));
    let client = &mut node.client();
    let dir = node.dir().path();

    let pipes = (1..=10).map(|number| dir.join(format!("t{number}.json")));
    assert!(std::process::Command::new("mkfifo").args(pipes).status().unwrap().success());
    node.wait_for_log("t1.json has not finished within 10s");

    write(node.dir(), "t0.json", &list);
    wait_for(client, "a{job='j0'}");
    wait_until("the problem is reported", || node.metric("m3ring_problems{topic=\"host\"}") == 1.0);

    // Replaces the pipes by files. The node's calls that are opening the pipes still never return.
    for number in 1..=10 {
        std::fs::write(dir.join("new"), &list).unwrap();
        std::fs::rename(dir.join("new"), dir.join(format!("t{number}.json"))).unwrap();
    }
    wait_for(client, "count(a) == 11");
    wait_until("the problem ends", || node.metric("m3ring_problems{topic=\"host\"}") == 0.0);
}

#[test]
fn a_job_that_is_edited_while_its_token_hangs_keeps_the_token() {
    let exporter = Exporter::start(|request| match request.head.contains("Bearer secret") {
        true => request.send_text("a 1\n"),
        false => request.send("401 Unauthorized", ""),
    });
    let job =
        |name| exporter.job(name, json!({ "authorization": { "credentials_file": "token" } }));
    let node = start(&config(&[job("first")]));
    write(node.dir(), "token", "secret");
    wait_for(&mut node.client(), "a");

    let pipe = node.dir().path().join("pipe");
    assert!(std::process::Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    std::fs::rename(pipe, node.dir().path().join("token")).unwrap();
    write(node.dir(), "prometheus.yml", &config(&[job("second")]).to_string());
    wait_for(&mut node.client(), "a{job='second'}");
}

#[test]
fn a_reload_applies_good_files_and_names_what_needs_a_restart() {
    let exporter = Exporter::start(|request| request.send_text("a 1\n"));
    let node = start(&json!({}));
    let client = &mut node.client();
    let reload = |text: &str| {
        write(node.dir(), "prometheus.yml", text);
        node.client().send("POST", "/-/reload", &[], b"")
    };

    reload("[").expect(200);
    reload(&config(&[exporter.job("j", json!({}))]).to_string()).expect(200);
    wait_for(client, "a");

    assert_contains(
        &reload("scrape_configs: [{job: j}]").expect(500).text(),
        &["prometheus.yml:1"],
    );
    assert_contains(&reload("").expect(500).text(), &["is empty"]);
    assert_eq!((node.metric("m3ring_scrape_config_is_good"), targets(client, "").len()), (0.0, 1));

    let rules = json!([{ "target_label": "added", "replacement": "later" }]);
    let mut changed = config(&[exporter.job("j", json!({ "metric_relabel_configs": rules }))]);
    changed["global"]["external_labels"] = json!({ "site": "eu" });
    write(node.dir(), "prometheus.yml", &changed.to_string());
    wait_for(client, "a{added='later'} unless on () a{added=''}");
    node.wait_for_log("needs a restart to follow the change of global.external_labels");
    wait_until("the file is good", || node.metric("m3ring_scrape_config_is_good") == 1.0);
}

#[test]
fn of_equal_targets_the_first_is_scraped() {
    let group = |interval| json!({ "targets": ["127.0.0.1:1"], "labels": { "__scrape_interval__": interval } });
    let job = |first, second| json!({ "job_name": first, "static_configs": [group(first), group(second)] });
    let node = start(&config(&[job("2h", "3h"), job("3h", "2h")]));
    let client = &mut node.client();

    wait_until("both jobs have a target", || targets(client, "").len() == 2);
    assert!(targets(client, "").iter().all(|one| one["scrapeInterval"] == one["scrapePool"]));
}
