//! Scraping together with HA pairs, with targets that have the same labels, and with the series
//! limit.

use super::{ARGS, Exporter, config, problems, result, start, wait_for, wait_for_problem, write};
use crate::harness::{Client, now_ms, wait_until};
use serde_json::{Value as Json, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

/// A configuration with one scrape job that has a target for each of `paths`. All targets have the
/// label `instance="host"`.
fn twins(exporter: &Exporter, paths: &[&str]) -> Json {
    let group = |path: &&str| {
        let labels = json!({ "instance": "host", "__metrics_path__": path });
        json!({ "targets": [exporter.addr], "labels": labels })
    };
    config(&[
        json!({ "job_name": "j", "static_configs": Json::from_iter(paths.iter().map(group)) }),
    ])
}

/// Waits until each series of `selector` has a few more samples.
fn wait_for_scrapes(client: &mut Client, selector: &str) {
    wait_for(client, &format!("min(timestamp({selector})) > {}", now_ms() / 1000 + 4));
}

#[test]
fn of_a_federated_pair_one_replica_is_stored() {
    let exporter = Exporter::start(|request| {
        let replica = &request.path[1..];
        let page = format!("orders{{cluster=\"eu\",__replica__=\"{replica}\",job=\"shop\"}} 7\n");
        request.send_text(&page);
    });
    let mut file = twins(&exporter, &["a", "b"]);
    file["scrape_configs"][0]["honor_labels"] = true.into();
    file["ha"] = json!({ "enabled": true });
    let node = start(&file);
    let client = &mut node.client();

    wait_until("a standby is scraped", || {
        node.metric("m3ring_ha_deduplicated_samples_total") > 1.0
    });
    wait_for(client, "orders");
    let stored = result(client, "orders", now_ms());
    let labels =
        json!({ "__name__": "orders", "cluster": "eu", "job": "shop", "instance": "host" });
    assert_eq!(Vec::from_iter(stored.iter().map(|one| &one["metric"])), [&labels]);
}

#[test]
#[ignore = "system"]
fn a_target_that_is_a_replica_keeps_its_up_and_is_replaced_when_it_fails() {
    let has_failed = Arc::new(AtomicBool::new(false));
    let is_down = Arc::clone(&has_failed);
    let exporter = Exporter::start(move |request| match request.path.as_str() {
        "/a" if !is_down.load(SeqCst) => request.send_text("source 1\n"),
        "/b" if request.number > 2 => request.send_text("source 2\n"),
        _ => request.send("503 Down", ""),
    });
    let mut file = twins(&exporter, &["a", "b"]);
    for group in file["scrape_configs"][0]["static_configs"].as_array_mut().unwrap() {
        group["labels"]["prometheus"] = "main".into();
        group["labels"]["prometheus_replica"] = group["labels"]["__metrics_path__"].clone();
    }
    file["ha"] = json!({ "enabled": true, "failoverTimeout": "5s" });
    let node = start(&file);
    let client = &mut node.client();

    wait_for(client, "sum(source) == 1 and sum(up) == 2");
    let begun_ms = now_ms();
    has_failed.store(true, SeqCst);
    wait_for(client, "sum(source) == 2 and sum(up{prometheus_replica='a'}) == 0");

    let gaps = format!("max_over_time(absent(source)[{}ms:100ms])", now_ms() - begun_ms);
    assert!(result(client, &gaps, now_ms()).is_empty(), "the failover makes the series stale");
}

#[test]
#[ignore = "system"]
fn a_restart_ends_no_series_of_a_twin_but_those_that_have_ended() {
    let has_ended = Arc::new(AtomicBool::new(false));
    let is_short = Arc::clone(&has_ended);
    let exporter = Exporter::start(move |request| {
        let passing = if is_short.load(SeqCst) { "" } else { "passing" };
        let lines = ["lasting", passing].into_iter().filter(|name| !name.is_empty());
        let path = request.path.clone();
        request.send_text(&String::from_iter(
            lines.map(|name| format!("{name}{{of=\"{path}\"}} 1\n")),
        ));
    });
    let mut node = start(&twins(&exporter, &["a", "b", "c", "d"]));
    wait_for(&mut node.client(), "count(lasting) + count(passing) == 8");
    let begun_ms = now_ms();

    node.terminate();
    has_ended.store(true, SeqCst);
    node.restart(&ARGS);
    let client = &mut node.client();
    wait_for(client, "absent(passing)");
    wait_for_scrapes(client, "lasting");

    let now_ms = now_ms();
    let fewest =
        format!("min_over_time((count(lasting) or vector(0))[{}ms:10ms])", now_ms - begun_ms);
    assert_eq!(client.number(&fewest, now_ms), 4.0);
}

#[test]
#[ignore = "system"]
fn a_removed_twin_ends_its_own_series_and_no_shared_one() {
    let exporter = Exporter::start(|request| {
        let page = format!("shared 1\n{} 1\n", &request.path[1..]);
        request.send_text(&page);
    });
    let node = start(&twins(&exporter, &["kept", "removed"]));
    let client = &mut node.client();
    wait_for(client, "kept and removed");
    let begun_ms = now_ms();

    write(node.dir(), "prometheus.yml", &twins(&exporter, &["kept"]).to_string());
    wait_for(client, "absent(removed)");

    let now_ms = now_ms();
    let all = "count({__name__=~'kept|shared|up'})";
    let fewest = format!("min_over_time({all}[{}ms:10ms])", now_ms - begun_ms);
    assert_eq!(client.number(&fewest, now_ms), 3.0);
}

#[test]
fn a_target_whose_up_does_not_fit_is_a_problem() {
    let exporter = Exporter::start(|request| request.send_text("a 1\n"));
    let mut file =
        config(&Vec::from_iter((0..8).map(|n| exporter.job(&format!("j{n}"), json!({})))));
    file["limits"] = json!({ "seriesPerNamespaceMax": 4 });

    let node = start(&file);
    wait_for_problem(&mut node.client(), "cannot store up and the scrape_* series of the target");
}

#[test]
fn a_discovery_that_works_does_not_clear_the_problem_of_one_with_the_same_path() {
    let exporter = Exporter::start(|request| match request.head.contains("role=db") {
        true => request.send("500 Broken", ""),
        false => request.send("200 OK\r\nContent-Type: application/json", "[]"),
    });
    let job = |role: &str, interval: &str| {
        let url = format!("http://{}/list?role={role}", exporter.addr);
        json!({ "job_name": role, "http_sd_configs": [{ "url": url, "refresh_interval": interval }] })
    };
    let node = start(&config(&[job("web", "200ms"), job("db", "1h")]));
    let client = &mut node.client();
    wait_for_problem(client, "HTTP status 500");

    let count = || exporter.requests.lock().unwrap().len();
    let before = count();
    wait_until("the other discovery succeeds again", || count() > before + 2);
    assert!(problems(client).iter().any(|text| text.contains("HTTP status 500")));

    write(node.dir(), "prometheus.yml", &config(&[job("web", "200ms")]).to_string());
    wait_until("the problem ends", || problems(client).iter().all(|text| !text.contains("/list")));
}

#[test]
fn the_last_series_of_a_pair_ends_if_its_target_stays_up() {
    let has_ended = Arc::new(AtomicBool::new(false));
    let is_empty = Arc::clone(&has_ended);
    let exporter = Exporter::start(move |request| match is_empty.load(SeqCst) {
        true => request.send_text(""),
        false => request.send_text("errors{cluster=\"eu\",__replica__=\"a\"} 1\n"),
    });
    let mut file = twins(&exporter, &["a"]);
    file["ha"] = json!({ "enabled": true });
    let node = start(&file);

    wait_for(&mut node.client(), "errors");
    has_ended.store(true, SeqCst);
    wait_for(&mut node.client(), "absent(errors)");
}
