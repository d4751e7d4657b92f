//! A real Prometheus as a forwarding target, and then as a remote.

use super::compare::{read_all, same_query_results, same_responses, same_samples, searches};
use super::workload::{BASIC_METRICS, Workload, write};
use super::{Link, LinkState, Site, remote, target, with_remotes, with_targets};
use crate::harness::{Random, now_ms, peer, wait_until};
use crate::prometheus::{Prometheus, free_addr};
use serde_json::json;

/// Prometheus rejects a sample that is older than the last one of its series, so this also shows
/// that samples are forwarded in order, after an outage too.
#[test]
fn a_real_prometheus_is_a_target_and_a_remote() {
    let Some(program) = peer("prometheus") else { return };
    let random = &mut Random::new("a_real_prometheus_is_a_target_and_a_remote");
    let flags = ["--web.enable-remote-write-receiver", "--enable-feature=native-histograms"];
    let addr = free_addr();
    let mut prometheus = Prometheus::run_with(&program, addr, "{}", &flags);
    let link = Link::to(addr);
    let source = Site::started(&with_targets(&[target("prometheus", link.addr, &json!({}))]));
    let whole = &mut source.client();
    let status = || source.status()["targets"][0].take();
    let mut wait_for_arrival = || {
        let sent = read_all(&mut source.client(), &[]).unwrap();
        wait_until("Prometheus has all samples", || {
            assert_eq!(status()["rejectedSamples"], 0, "{}", status());
            let found = read_all(&mut prometheus.client, &[]).unwrap();
            // Prometheus 2 returns no histograms as samples. They are compared below.
            let mut floats = sent.keys().filter(|key| key.0.get("__name__") != Some("latency"));
            floats.all(|key| found.get(key) == sent.get(key))
                && prometheus.total("prometheus_tsdb_head_samples_appended_total")
                    >= sent.len() as f64
        });
    };
    let mut workload = Workload::new(&BASIC_METRICS, &["eu", "us"], random);
    write(whole, &workload.history(now_ms() - 60_000));
    wait_for_arrival();

    link.set(LinkState::Cut);
    let begun_ms = now_ms();
    wait_until("several intervals have passed without the target", || {
        std::thread::sleep(std::time::Duration::from_millis(300));
        write(whole, &workload.scrape([now_ms()]));
        now_ms() > begun_ms + 3000 && status()["lastError"].is_string()
    });
    link.set(LinkState::Open);
    wait_for_arrival();

    // Prometheus has no endpoint for fragments, so it is read in full even if it owns its series.
    let sites = [json!({}), json!({ "owns": { "dc": ["eu", "us"] } })]
        .map(|options| Site::started(&with_remotes(&[remote("prometheus", addr, &options)])));
    let views = &mut [("without owns", sites[0].client()), ("with owns", sites[1].client())];
    let end_ms = now_ms();
    same_samples(whole, views);
    same_query_results(whole, views, random, (30, end_ms));
    same_responses(whole, views, &searches(random, end_ms));
}
