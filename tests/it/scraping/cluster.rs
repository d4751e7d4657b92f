//! Scraping in a real cluster. The simulator has the schedules of faults.

use super::{Exporter, config, data, problems, targets, wait_for, wait_for_problem, write};
use crate::cluster::machines::{IDS, TestCluster, prepare, prepare_many};
use crate::harness::{PATIENCE, SignalOnDrop, now_ms, signal, until, wait_until};
use serde_json::json;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};

#[test]
#[ignore = "system"]
fn a_coordinator_lists_all_targets_and_those_of_a_killed_node_move() {
    let Some((etcd, mut specs)) = prepare_many::<4>() else { return };
    let exporter =
        Exporter::start(|request| match request.head.contains(&format!("Bearer {}", IDS[0])) {
            true => request.send("403 Forbidden", ""),
            false => request.send_text("a 1\n"),
        });
    let job = |n| exporter.job(&format!("j{n}"), json!({ "bearer_token_file": "token" }));
    let mut config = config(&Vec::from_iter((0..40).map(job)));
    config["global"]["scrape_interval"] = "5s".into();
    for spec in &specs[..3] {
        spec.configure(&config.to_string());
        write(&spec.dir, "token", spec.id);
    }

    specs[3].role = Some("coordinator");
    let mut cluster = TestCluster::start_some(etcd, specs, 3, 3, 4);
    cluster.revive(3);
    let client = &mut cluster.client(3);
    wait_until("each target is up, those of the rejected node through a peer", || {
        let all = targets(client, "");
        let of_first = || all.iter().filter(|one| one["owner"] == IDS[0]);
        all.iter().filter(|one| one["health"] == "up").count() == 40
            && of_first().count() > 0
            && of_first().all(|one| one["through"].is_string())
    });

    let steps = data(client, "/api/v1/targets/relabel_steps?scrapePool=j0&labels=%7B%7D");
    assert_eq!(steps, json!({ "steps": [] }), "a peer has the job");

    wait_for(client, "count(a) == 40");
    let killed_ms = now_ms();
    cluster.kill(1);
    wait_for(client, &format!("count(timestamp(a) > {}) == 40", killed_ms / 1000 + 2));
    let since = format!("min(min_over_time(up[{}ms]))", now_ms() - killed_ms);
    assert_eq!(client.number(&since, now_ms()), 1.0);
}

#[test]
#[ignore = "long"]
fn a_node_with_another_job_is_a_problem_until_it_has_the_same() {
    let Some((etcd, specs)) = prepare() else { return };
    let exporter = Exporter::start(|request| request.send_text("a 1\n"));
    let file = |rules| {
        let keys = json!({ "bearer_token_file": "token", "metric_relabel_configs": rules });
        config(&[exporter.job("web", keys)]).to_string()
    };
    for spec in &specs {
        spec.configure(&file(json!([])));
        write(&spec.dir, "token", spec.id);
    }
    specs[2].configure(&file(json!([{ "target_label": "env", "replacement": "prod" }])));
    let cluster = TestCluster::start_at(etcd, specs, 3);

    let differences = |at| {
        let all = problems(&mut cluster.client(at)).into_iter();
        Vec::from_iter(all.filter(|text| text.contains("the scrape jobs of the nodes")))
    };
    let found = until("it is reported", PATIENCE, || differences(0).pop());
    assert!(
        found.contains("a and c differ: they define the job") && found.contains("web"),
        "{found}"
    );

    write(&cluster.specs[2].dir, "more.yml", &file(json!([])));
    wait_until("the problem ends", || (0..3).all(|at| differences(at).is_empty()));
}

#[test]
#[ignore = "system"]
fn scrapes_that_a_stop_without_a_quorum_loses_are_reported_after_the_start() {
    let Some((etcd, specs)) = prepare() else { return };
    let exporter = Exporter::start(|request| request.send_text("a 1\n"));
    specs[0].configure(&config(&[exporter.job("j", json!({}))]).to_string());
    let mut cluster = TestCluster::start_at(etcd, specs, 3);
    wait_for(&mut cluster.client(0), "a");

    cluster.kill(1);
    cluster.kill(2);
    wait_until("scrapes are buffered", || {
        targets(&mut cluster.client(0), "")[0]["lastWriteError"] == "the node has no quorum"
    });
    cluster.nodes[0].take().unwrap().terminate();

    cluster.revive_together(&[0, 1, 2]);
    wait_for_problem(&mut cluster.client(0), "scrapes at its last stop");
}

#[test]
#[ignore = "long"]
fn a_node_with_a_broken_proxy_and_no_alertmanager_loses_no_target_and_no_alert() {
    let Some((etcd, specs)) = prepare() else { return };
    let server = Exporter::start(|request| request.send_text("a 1\n"));
    let proxy = Exporter::start(|request| request.send("502 Bad Gateway", ""));
    let names = Vec::from_iter((0..12).map(|n| format!("n{n}")));
    let group = |name| json!({ "name": name, "rules": [{ "alert": name, "expr": "vector(1)" }] });

    for (at, spec) in specs.iter().enumerate() {
        let proxy_url = (at == 0).then(|| format!("http://{}", proxy.addr));
        let job = |name: &String| server.job(name, json!({ "proxy_url": proxy_url }));
        let mut file = config(&Vec::from_iter(names.iter().map(job)));
        file["global"]["evaluation_interval"] = "1s".into();
        file["rule_files"] = json!(["rules.yml"]);
        file["ruler"] = json!({ "resendDelay": "1s" });
        file["alerting"] =
            json!({ "alertmanagers": [{ "file_sd_configs": [{ "files": ["pagers.json"] }] }] });
        spec.configure(&file.to_string());

        let pagers = Vec::from_iter((at > 0).then_some(json!({ "targets": [server.addr] })));
        write(&spec.dir, "pagers.json", &json!(pagers).to_string());
        write(
            &spec.dir,
            "rules.yml",
            &json!({ "groups": Vec::from_iter(names.iter().map(group)) }).to_string(),
        );
    }
    let cluster = TestCluster::start_at(etcd, specs, 3);

    wait_for(&mut cluster.client(1), "sum(up) == 12");
    wait_for_problem(&mut cluster.client(0), "leaves its rule groups to healthy nodes");
}

#[test]
#[ignore = "long"]
fn a_new_pair_holds_back_no_other_series_while_etcd_is_down() {
    let Some((etcd, specs)) = prepare() else { return };
    let has_pair = Arc::new(AtomicBool::new(false));
    let is_new = Arc::clone(&has_pair);
    let of = |pair| format!("{{cluster=\"{pair}\",__replica__=\"r\"}}");
    let exporter = Exporter::start(move |request| match is_new.load(SeqCst) {
        true => request.send_text(&format!("a 2\na{} 2\nb{} 1\n", of("old"), of("new"))),
        false => request.send_text(&format!("a 1\na{} 1\n", of("old"))),
    });
    let mut file = config(&[exporter.job("j", json!({}))]);
    file["ha"] = json!({ "enabled": true });
    specs.iter().for_each(|spec| spec.configure(&file.to_string()));
    let mut cluster = TestCluster::start_at(etcd, specs, 3);
    wait_for(&mut cluster.client(0), "count(a) == 2");

    cluster.etcd.kill(0);
    has_pair.store(true, SeqCst);
    wait_for(&mut cluster.client(0), "sum(a) == 4");
    let is_reported = |at| problems(&mut cluster.client(at)).concat().contains("of an HA pair");
    assert!((0..3).any(is_reported));
}

#[test]
#[ignore = "long"]
fn a_node_whose_discovery_fails_leaves_out_what_its_peers_have_removed() {
    let Some((etcd, specs)) = prepare() else { return };
    let are_removed = Arc::new(AtomicBool::new(false));
    let removal = Arc::clone(&are_removed);
    let exporter = Exporter::start(move |request| {
        let is_first = request.head.contains(&format!("Bearer {}", IDS[0]));
        let address = request.stream.local_addr().unwrap();
        let group = |n| json!({ "targets": [address], "labels": { "n": format!("{n}") } });
        let count = if removal.load(SeqCst) { 10 } else { 20 };
        let list = Vec::from_iter((0..count).map(group));
        match request.path.as_str() {
            "/list" if is_first && removal.load(SeqCst) => request.send("500 Broken", ""),
            "/list" => {
                request.send("200 OK\r\nContent-Type: application/json", &json!(list).to_string())
            }
            _ => request.send_text("a 1\n"),
        }
    });

    let url = format!("http://{}/list", exporter.addr);
    let discovery = json!({ "url": url, "refresh_interval": "1s", "bearer_token_file": "token" });
    let config = config(&[json!({ "job_name": "j", "http_sd_configs": [discovery] })]);
    for spec in &specs {
        spec.configure(&config.to_string());
        write(&spec.dir, "token", spec.id);
    }
    let cluster = TestCluster::start_some(etcd, specs, 3, 3, 4);
    let client = &mut cluster.client(0);
    wait_until("all nodes scrape", || {
        let all = targets(client, "");
        IDS[..3].iter().all(|id| all.iter().any(|one| one["owner"] == *id && one["health"] == "up"))
    });
    wait_for(client, "count(a) == 20");

    are_removed.store(true, SeqCst);
    wait_for(client, "count(up) == 10 and count(a) == 10");
    assert_eq!(targets(client, "").len(), 10);
}

#[test]
#[ignore = "long"]
fn targets_that_are_removed_as_their_owner_dies_get_stale_markers() {
    let Some((etcd, specs)) = prepare() else { return };
    let exporter = Exporter::start(|request| request.send_text("a 1\n"));
    let group = |n| json!({ "targets": [exporter.addr], "labels": { "n": format!("{n}") } });
    let list = |count| json!(Vec::from_iter((0..count).map(group))).to_string();
    let discovery = json!({ "files": ["targets.json"], "refresh_interval": "1s" });
    let config = config(&[json!({ "job_name": "j", "file_sd_configs": [discovery] })]);
    for spec in &specs {
        spec.configure(&config.to_string());
        write(&spec.dir, "targets.json", &list(30));
    }

    let mut cluster = TestCluster::start_at(etcd, specs, 3);
    let client = &mut cluster.client(0);
    wait_until("the last node scrapes", || {
        let all = targets(client, "");
        all.iter().filter(|one| one["owner"] == IDS[2] && one["health"] == "up").count() > 2
    });
    wait_for(client, "count(a) == 30");

    for spec in &cluster.specs {
        write(&spec.dir, "targets.json", &list(2));
    }
    // When a target is removed, the node that scraped it waits some seconds for another node to
    // take over before it writes stale markers. The kill comes within that wait.
    wait_until("all nodes have the new list", || targets(client, "").len() == 2);
    cluster.kill(2);
    wait_for(client, "count(up) == 2 and count(a) == 2");
}

#[test]
#[ignore = "system"]
fn series_that_begin_and_end_while_their_owner_is_paused_get_stale_markers() {
    let Some((etcd, specs)) = prepare() else { return };
    let page = Arc::new(Mutex::new("kept 1\n"));
    let shown = Arc::clone(&page);
    let exporter = Exporter::start(move |request| request.send_text(&shown.lock().unwrap()));
    let mut file =
        config(&Vec::from_iter((0..30).map(|n| exporter.job(&format!("j{n}"), json!({})))));
    file["global"]["scrape_interval"] = "3s".into();
    specs.iter().for_each(|spec| spec.configure(&file.to_string()));

    let cluster = TestCluster::start_at(etcd, specs, 3);
    let client = &mut cluster.client(0);
    wait_until("the last node scrapes", || {
        let all = targets(client, "");
        all.iter().filter(|one| one["owner"] == IDS[2] && one["health"] == "up").count() > 2
    });
    wait_for(client, "count(count_over_time(kept[1h]) >= 2) == 30");

    let pid = cluster.node(2).pid();
    let resume = SignalOnDrop(pid, "CONT");
    signal(pid, "STOP");
    *page.lock().unwrap() = "kept 2\nbrief 1\n";
    wait_for(client, "count(count_over_time(brief[1h]) >= 2) == 30");

    *page.lock().unwrap() = "kept 3\n";
    drop(resume);
    wait_for(client, "count(kept == 3) == 30 unless on () brief");
}
