//! HA pairs whose replicas write to different nodes of a cluster.

use super::{Times, labels, status};
use crate::cluster::machines::{NodeSpec, TestCluster, prepare};
use crate::harness::{Client, PATIENCE, now_ms, peer, signal, until, wait_until, write_body};
use crate::prometheus::{Prometheus, free_addr};
use crate::sites::{Link, LinkState};
use serde_json::{Value as Json, json};
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener};
use std::ops::RangeInclusive;
use std::path::Path;

const FAILOVER_TIMEOUT_MS: i64 = 3000;
/// Also the timeout of a scrape, which is shorter than the gap between two terms.
const SCRAPE_INTERVAL_MS: i64 = 400;

fn configure(specs: &[NodeSpec], failover_timeout_ms: i64) {
    let text = format!("ha: {{enabled: true, failoverTimeout: {failover_timeout_ms}ms}}");
    specs.iter().for_each(|spec| spec.configure(&text));
}

/// Serves a counter of all scrapes, and the number in the path as `scraper`.
fn start_exporter() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let addr = listener.local_addr().unwrap();

    std::thread::spawn(move || {
        for (count, mut stream) in listener.incoming().flatten().enumerate() {
            // A Prometheus that is paused may send nothing.
            let patience = std::time::Duration::from_millis(SCRAPE_INTERVAL_MS.unsigned_abs());
            stream.set_read_timeout(Some(patience)).unwrap();

            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
            let Some(scraper) = head.first().and_then(|line| line.get(5..6)) else { continue };
            let body = format!("scrapes_total {count}\nscraper {scraper}\n");
            let response = format!(
                "HTTP/1.1 200 OK\r\nContent-Type: text/plain; version=0.0.4\r\n\
                 Connection: close\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            );
            let _ = stream.write_all(response.as_bytes());
        }
    });
    addr
}

fn start_replica(program: &Path, number: usize, exporter: SocketAddr, to: &Link) -> Prometheus {
    let config = format!(
        "global:\n  scrape_interval: {SCRAPE_INTERVAL_MS}ms\n  \
         external_labels: {{cluster: c, __replica__: '{number}'}}\n\
         scrape_configs:\n  - job_name: j\n    metrics_path: /{number}\n    \
         static_configs: [{{targets: ['{exporter}']}}]\n\
         remote_write:\n  - url: http://{}/api/v1/write\n    \
         queue_config: {{batch_send_deadline: 200ms, max_shards: 1}}\n",
        to.addr
    );
    Prometheus::run(program, free_addr(), &config)
}

/// The number of the replica that is elected.
fn leader(client: &mut Client) -> usize {
    until("a replica is elected", PATIENCE, || {
        status(client)["pairs"][0]["elected"].as_str()?.parse().ok()
    })
}

/// Waits until a sample that `replica` scrapes from now on is stored.
fn wait_for_samples(client: &mut Client, replica: Option<usize>) {
    let of_replica = replica.map(|number| format!(" and scraper == {number}")).unwrap_or_default();
    let query = format!("timestamp(scraper) * 1000 > {}{of_replica}", now_ms());
    wait_until("new samples are stored", || {
        std::thread::sleep(std::time::Duration::from_millis(200));
        !client.value(&query, now_ms()).is_null()
    });
}

#[test]
#[ignore = "long"]
fn two_real_prometheus_servers_give_one_series_without_resets() {
    let Some(program) = peer("prometheus") else { return };
    let Some((etcd, specs)) = prepare() else { return };
    configure(&specs, FAILOVER_TIMEOUT_MS);

    let three = TestCluster::start_at(etcd, specs, 3);
    let exporter = start_exporter();
    let links = [0, 1].map(|at| Link::to(three.specs[at].api()));
    let mut replicas = [0, 1].map(|at| Some(start_replica(&program, at, exporter, &links[at])));
    let client = &mut three.client(2);

    // Twice, so that it happens to each of them.
    for fault in ["paused", "paused", "delayed", "delayed", "killed"] {
        wait_for_samples(client, None);
        let at = leader(client);
        println!("replica {at} leads, and is {fault}");

        let pid = replicas[at].as_ref().unwrap().pid();
        match fault {
            "paused" => signal(pid, "STOP"),
            "delayed" => links[at].set(LinkState::Silent),
            _ => replicas[at] = None,
        }

        wait_for_samples(client, Some(1 - at));
        links[at].set(LinkState::Open);
        if fault == "paused" {
            signal(pid, "CONT");
        }
    }

    let now = now_ms();
    let resets = client.instant("resets(scrapes_total[1h])", now)["data"]["result"].take();
    let labels = json!({ "cluster": "c", "instance": exporter.to_string(), "job": "j" });
    assert_eq!(resets.as_array().unwrap().len(), 1, "{resets}");
    assert_eq!((&resets[0]["metric"], &resets[0]["value"][1]), (&labels, &json!("0")));

    let scrapers = client.instant("scraper[1h]", now)["data"]["result"][0]["values"].take();
    let samples = scrapers.as_array().unwrap();
    let gap_ms = |[a, b]: &[Json; 2]| (b[0].as_f64().unwrap() - a[0].as_f64().unwrap()) * 1e3;
    let gaps_ms: Vec<_> =
        samples.array_windows().filter(|[a, b]| a[1] != b[1]).map(gap_ms).collect();
    println!("{} samples, no reset; gaps at failovers in ms: {gaps_ms:.0?}", samples.len());

    let do_not_overlap = gaps_ms.iter().all(|gap_ms| *gap_ms > FAILOVER_TIMEOUT_MS as f64 / 6.0);
    assert!(gaps_ms.len() >= 5 && do_not_overlap, "{scrapers}");
    let survivor = replicas.iter_mut().flatten().next().unwrap();
    assert_eq!(survivor.total("prometheus_remote_storage_samples_failed_total"), 0.0);
}

#[test]
#[ignore = "system"]
fn replicas_do_not_overlap_while_etcd_is_out_of_reach() {
    let Some((etcd, specs)) = prepare() else { return };
    configure(&specs, 30_000);
    let endpoint = etcd.endpoints()[0].trim_start_matches("http://").parse().unwrap();
    let link = Link::to(endpoint);
    specs[0].use_etcd(&[link.addr.to_string()]);
    let mut three = TestCluster::start_with_cold_writes(etcd, specs);
    let times = Times::new();
    let [mut first, mut second] = [0, 1].map(|at| three.client(at));
    // As Prometheus does, this repeats a request that gets a 5xx.
    let write = |client: &mut Client, replica, seconds: RangeInclusive<i64>| {
        until("the write is decided", PATIENCE, || {
            let status = times.write(client, replica, seconds.clone()).status;
            std::thread::sleep(std::time::Duration::from_millis(if status < 500 {
                0
            } else {
                200
            }));
            (status < 500).then_some(status)
        })
    };
    assert_eq!(write(&mut first, "a", 0..=100), 200);

    println!("the first node hears nothing of etcd, and the others record for it");
    link.set(LinkState::Cut);
    assert_eq!(write(&mut first, "a", 110..=200), 200);
    assert_eq!(write(&mut second, "b", 3..=233), 202);
    assert_eq!(write(&mut second, "b", 243..=303), 200);
    assert_eq!(write(&mut first, "a", 210..=300), 200);
    assert_eq!(write(&mut first, "a", 240..=300), 202);
    assert_eq!(status(&mut first)["pairs"][0]["elected"], "b");

    println!("etcd is down, and the last election holds");
    three.etcd.kill(0);
    assert_eq!(write(&mut first, "a", 310..=600), 202);
    assert_eq!(write(&mut second, "b", 313..=603), 200);
    let new_pair = write_body(&[(&labels("d", "a"), &[(times.ms(0), 1.0)])]);
    second.remote_write(&new_pair).expect(503);
    assert_eq!(status(&mut second)["storeAvailable"], false);

    println!("etcd is back, and learns how far the leader has come");
    three.etcd.restart(0);
    let mut third = three.client(2);
    wait_until("the overrun is recorded", || {
        std::thread::sleep(std::time::Duration::from_millis(200));
        assert!([202, 503].contains(&times.write(&mut third, "a", 310..=600).status));
        status(&mut third)["pairs"][0]["terms"][1]["until"].as_f64() > Some((times.0 + 603) as f64)
    });
    assert_eq!(write(&mut third, "a", 610..=700), 200);
    assert_eq!(times.runs(&mut third), [("a", 0, 230), ("b", 243, 603), ("a", 640, 700)]);
}
