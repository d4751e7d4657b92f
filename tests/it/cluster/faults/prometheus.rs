//! A real Prometheus writes to one node and a reader queries another, while each node is killed.

use super::load::query_at_level;
use super::rig::{ALL, Rig};
use crate::harness::{Client, now_ms, peer, wait_until};
use crate::prometheus::{Prometheus, free_addr};
use crate::queries::same;
use std::net::SocketAddr;
use std::time::Instant;

/// The node that Prometheus writes to.
const WRITTEN: usize = 0;
pub const RETRIED: &str = "prometheus_remote_storage_samples_retried_total";

/// With one shard Prometheus sends in order: a node that has a scrape has all earlier ones.
pub fn config(own: SocketAddr, node: SocketAddr) -> String {
    format!(
        "global: {{scrape_interval: 250ms}}\n\
         scrape_configs: [{{job_name: own, static_configs: [{{targets: ['{own}']}}]}}]\n\
         remote_write:\n  - url: http://{node}/api/v1/prom/remote/write\n    \
         queue_config: {{batch_send_deadline: 100ms, max_shards: 1, max_backoff: 200ms}}\n"
    )
}

/// The time of the newest scrape at a node, whose response must show no trace of a fault.
pub fn newest_ms(reader: &mut Client) -> i64 {
    let response =
        query_at_level(reader, "timestamp(up)", now_ms(), "unstrict_majority").unwrap().expect(200);
    assert_eq!(response.header("m3-results-limited"), None, "{}", response.text());
    let seconds = &response.json()["data"]["result"][0]["value"][1];
    seconds.as_str().map_or(0, |seconds| (seconds.parse::<f64>().unwrap() * 1e3) as i64)
}

pub fn wait_for_scrape(reader: &mut Client) {
    let begun_ms = now_ms() + 1;
    wait_until("a new scrape is read", || newest_ms(reader) > begun_ms);
}

fn kill_and_revive(rig: &mut Rig, writer: &mut Prometheus, victim: usize, queried: usize) {
    rig.three.kill(victim);
    if victim == WRITTEN {
        wait_until("Prometheus repeats", || writer.total(RETRIED) > 0.0);
    } else {
        wait_for_scrape(&mut rig.three.client(queried));
    }
    rig.three.revive(victim);
    rig.wait_until_linked();
    wait_for_scrape(&mut rig.three.client(queried));
}

#[test]
#[ignore = "long"]
fn neither_prometheus_nor_a_reader_notices_a_kill() {
    let Some(program) = peer("prometheus") else { return };
    let Some(mut rig) = Rig::start("prometheus", 1) else { return };
    let own = free_addr();
    let mut writer = Prometheus::run(&program, own, &config(own, rig.three.specs[WRITTEN].api()));
    wait_for_scrape(&mut rig.three.client(1));

    let mut reads = 0;
    for (victim, queried) in [(2, 1), (1, 2), (WRITTEN, 1)] {
        assert_eq!(writer.total(RETRIED), 0.0, "the node that is written to was up so far");
        let mut reader = rig.three.client(queried);
        std::thread::scope(|scope| {
            let killer = scope.spawn(|| kill_and_revive(&mut rig, &mut writer, victim, queried));
            while !killer.is_finished() {
                assert!(newest_ms(&mut reader) > 0, "nothing is found while {victim} is killed");
                reads += 1;
            }
        });
    }

    let everything = "{job=\"own\"}[1h]";
    let end_ms = now_ms();

    // The second scrape shows that the request with the first one was acknowledged.
    (0..2).for_each(|_| wait_for_scrape(&mut rig.three.client(1)));

    let scraped = writer.client.instant(everything, end_ms);
    let [sent, failed, dropped] = ["", "_failed", "_dropped"]
        .map(|kind| writer.total(&format!("prometheus_remote_storage_samples{kind}_total")));
    assert!(sent > 1000.0 && failed + dropped == 0.0, "{sent}: {failed} failed, {dropped} dropped");
    drop(writer);

    let stopped = Instant::now();
    rig.wait_until_equal();
    println!("Prometheus sent {sent} samples, {reads} reads; equal after {:?}", stopped.elapsed());
    for at in ALL {
        let held = query_at_level(&mut rig.three.client(at), everything, end_ms, "one")
            .unwrap()
            .expect(200);
        same(&scraped, &held.json()).unwrap_or_else(|why| panic!("node {at} at level one: {why}"));
    }
}
