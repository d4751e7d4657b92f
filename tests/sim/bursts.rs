//! Bursts of new series at the memory limit, on a node whose allocations are counted.
//!
//! The node must stay within its limit, serve everything again within a minute, and have every
//! series that it has acknowledged. `M3RING_BURST_SCALE` multiplies the limit and the bursts.
#![allow(clippy::print_stdout, reason = "the figures are for people")]

use crate::endpoints::exchange;
use crate::meter::{HeapMeter, run_metered};
use m3_config::Config;
use m3_formats::remote_write::WriteRequestWriter;
use m3_io::net::{Options, TcpListener};
use m3_io::sim::{Meter, Rng};
use m3_io::{spawn, spawn_join, time};
use m3_sim::client::{Client, Response, read_message};
use m3_testing::heap::Measurement;
use std::ops::Range;
use std::time::Duration;

const LIMIT: u64 = 48 << 20;
const SENDERS: u64 = 4;
const SECOND: Duration = Duration::from_secs(1);
const RECOVERED_WITHIN: Duration = Duration::from_secs(60);

/// The shape of a burst of new series, whose label values are all different.
#[derive(Clone, Copy, Debug)]
struct Burst {
    cores: usize,
    labels: usize,
    value_bytes: usize,
    series_at_once: u64,
    requests: u64,
    is_otlp: bool,
    /// Whether the last label of each series has a name of its own.
    has_unique_names: bool,
}

const USUAL: Burst = Burst {
    cores: 1,
    labels: 2,
    value_bytes: 64,
    series_at_once: 1000,
    requests: 160,
    is_otlp: false,
    has_unique_names: false,
};

fn scale() -> u64 {
    m3_testing::setting("M3RING_BURST_SCALE", 1)
}

fn limit() -> u64 {
    LIMIT * scale()
}

fn peak_max() -> u64 {
    limit() + limit() / 20
}

fn post(path: &str, content_type: &str, body: &[u8]) -> Vec<u8> {
    let head = format!(
        "POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Type: {content_type}\r\n\
         Content-Length: {}\r\n\r\n",
        body.len()
    );
    [head.as_bytes(), body].concat()
}

fn remote_write(writer: &WriteRequestWriter) -> Vec<u8> {
    post("/api/v1/write", "application/x-protobuf", &writer.body())
}

impl Burst {
    fn labels(&self, rng: &mut Rng) -> Vec<(String, String)> {
        let label = |at| {
            let words = (0..self.value_bytes / 16).map(|_| format!("{:016x}", rng.next_u64()));
            let value: String = words.collect();
            let is_unique = self.has_unique_names && at + 1 == self.labels;
            (format!("l{at:02}{}", if is_unique { &value[..16] } else { "" }), value)
        };
        (0..self.labels).map(label).collect()
    }

    fn request(&self, number: u64) -> Vec<u8> {
        let mut rng = Rng::new(number);
        let all = (0..self.series_at_once).map(|_| self.labels(&mut rng));
        if self.is_otlp {
            return post("/otlp/v1/metrics", "application/json", otlp(all).as_bytes());
        }

        let mut writer = WriteRequestWriter::default();
        for labels in all {
            let own = labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
            let labels = Vec::from_iter([("__name__", "burst")].into_iter().chain(own));
            writer.push(&labels, &[(m3_sim::now_ms(), 1.0)]);
        }
        remote_write(&writer)
    }

    /// Sends the requests of one sender, each until it is accepted.
    async fn send(self, sender: u64) {
        for number in (sender..self.requests).step_by(SENDERS as usize) {
            accepted(&self.request(number)).await;
        }
    }
}

fn otlp(series: impl Iterator<Item = Vec<(String, String)>>) -> String {
    let time = (m3_sim::now_ms() * 1_000_000).to_string();
    let attribute = |(key, value): (String, String)| serde_json::json!({"key": key, "value": {"stringValue": value}});
    let points = Vec::from_iter(series.map(|labels| {
        let attributes = Vec::from_iter(labels.into_iter().map(attribute));
        serde_json::json!({"attributes": attributes, "timeUnixNano": time, "asDouble": 1})
    }));
    let metric = serde_json::json!({"name": "burst", "gauge": {"dataPoints": points}});
    serde_json::json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": [metric]}]}]}).to_string()
}

/// Sends a write, and retries it after a 503 as Prometheus does, until it is accepted.
async fn accepted(request: &[u8]) {
    let begun = time::now();
    loop {
        let response = exchange(request.to_vec()).await;
        if response.status == 200 {
            return;
        }
        response.assert_status(503);
        assert!(time::now().since(begun) < RECOVERED_WITHIN, "{response}");
        time::sleep(SECOND).await;
    }
}

/// One sample of each series, with 500 bytes of labels.
fn steady(series: Range<u64>) -> Vec<u8> {
    let mut writer = WriteRequestWriter::default();
    for number in series {
        let labels = [("__name__", "steady"), ("n", &format!("{number:0500}"))];
        writer.push(&labels, &[(m3_sim::now_ms(), 1.0)]);
    }
    remote_write(&writer)
}

async fn query(text: &str) -> Response {
    let request = format!("GET /api/v1/query?query={text} HTTP/1.1\r\nHost: localhost\r\n\r\n");
    exchange(request.into_bytes()).await
}

/// The sum of the values on the node's `/metrics` page whose lines begin with `prefix`.
async fn metric(prefix: &str) -> u64 {
    let page = crate::metrics().await;
    let lines = page.lines().filter(|line| line.starts_with(prefix));
    let value = |line: &str| line.rsplit_once(' ')?.1.parse::<u64>().ok();
    lines.map(|line| value(line).expect("a count")).sum()
}

/// Runs `script`, and checks that the node's peak memory stays within the limit.
fn within_limit(cores: usize, script: impl AsyncFnOnce(&HeapMeter) + 'static) {
    within_limit_with(Config::default(), cores, script);
}

fn config_of(file: &str) -> Config {
    let args = ["-f", "node.yml"].map(str::to_owned);
    let config = m3ring::cli::load_config(args, |_| None, |_| Ok(file.to_owned()));
    Config { files: Vec::new(), ..config.expect("the configuration loads") }
}

fn within_limit_with(config: Config, cores: usize, script: impl AsyncFnOnce(&HeapMeter) + 'static) {
    let config = Config { memory_limit: limit() as usize, ..config };
    run_metered(cores, &config, async move |_: Client, meter: &HeapMeter| {
        let before = meter.resident_bytes();
        let heap = Measurement::start();
        script(meter).await;

        let peak = before + heap.usage().peak_bytes;
        let reclaims = metric("m3ring_memory_reclaims_total").await;
        println!("{before} bytes at first, {peak} at most, {reclaims} attempts");
        assert!(peak <= peak_max(), "a peak of {peak} bytes");
    });
}

fn survive(burst: Burst) {
    let burst = Burst { requests: burst.requests * scale(), ..burst };
    within_limit(burst.cores, async move |_: &HeapMeter| {
        accepted(&steady(0..300)).await;
        for sender in Vec::from_iter((0..SENDERS).map(|sender| spawn_join(burst.send(sender)))) {
            sender.await;
        }

        // Keep writing and querying while the node compacts the burst's files. Both must succeed
        // again once the time for recovery has passed.
        for second in (0..=RECOVERED_WITHIN.as_secs() + 10).step_by(10) {
            let written = exchange(steady(second..second + 300)).await;
            let counted = query("count(steady)").await;
            if second >= RECOVERED_WITHIN.as_secs() {
                written.assert_status(200);
                counted.assert_status(200);
            }
            time::sleep(10 * SECOND).await;
        }

        assert!(metric("m3ring_series_left_total").await > 0, "{burst:?} fits");
        let sent = burst.requests * burst.series_at_once;
        assert!(metric("m3ring_samples_stored_total").await >= sent);
        for number in [0, burst.requests / 2, burst.requests - 1] {
            let (name, value) = &burst.labels(&mut Rng::new(number))[0];
            let found = query(&format!("count(burst%7B{name}=~%22{value:.16}.*%22%7D)")).await;
            assert_eq!(found.json()["data"]["result"][0]["value"][1], "1", "{found}");
        }

        // Sends the queries of a dashboard, and that of a rule over the burst's metric. They may be
        // rejected for lack of memory.
        let texts = ["count_over_time(steady[1h])"; 8].into_iter().chain(["sum(rate(burst[1h]))"]);
        for response in m3_io::join_all(texts.map(query)).await {
            assert!([200, 429].contains(&response.status), "{response}");
        }
        time::sleep(SECOND).await;
        query("count_over_time(steady[1h])").await.assert_status(200);
    });
}

#[test]
#[ignore = "system"]
fn a_burst_with_ids_in_label_names_stays_within_the_limit() {
    survive(Burst { value_bytes: 16, has_unique_names: true, requests: 80, ..USUAL });
}

#[test]
#[ignore = "system"]
fn a_burst_of_usual_series_stays_within_the_limit() {
    survive(USUAL);
}

#[test]
#[ignore = "long"]
fn a_burst_on_several_workers_stays_within_the_limit() {
    survive(Burst { cores: 4, ..USUAL });
}

#[test]
#[ignore = "system"]
fn a_burst_with_many_short_labels_stays_within_the_limit() {
    survive(Burst { labels: 30, value_bytes: 16, series_at_once: 200, requests: 120, ..USUAL });
}

#[test]
#[ignore = "system"]
fn a_burst_by_otlp_stays_within_the_limit() {
    let long = Burst { value_bytes: 1024, series_at_once: 100, ..USUAL };
    survive(Burst { cores: 2, is_otlp: true, ..long });
}

/// An ordinary eviction waits until many series are unused. Here a few series with long labels fill
/// the memory, and must be evicted anyway.
#[test]
#[ignore = "system"]
fn a_few_series_with_long_labels_are_evicted() {
    survive(Burst { labels: 1, value_bytes: 30_000, series_at_once: 10, ..USUAL });
}

/// An eviction normally copies the series that are still active. Here there is no room for that
/// copy, and the unused series must be evicted anyway.
#[test]
#[ignore = "system"]
fn series_are_evicted_although_the_active_ones_fill_half_of_the_memory() {
    within_limit(1, async |meter: &HeapMeter| {
        let write_active = async || {
            for first in (0..14_000 * scale()).step_by(500) {
                accepted(&steady(first..first + 500)).await;
            }
        };
        write_active().await;
        assert!(meter.resident_bytes() > limit() / 3);

        let burst =
            Burst { value_bytes: 1024, series_at_once: 100, requests: 80 * scale(), ..USUAL };
        let senders = Vec::from_iter((0..SENDERS).map(|sender| spawn_join(burst.send(sender))));
        while !senders.iter().all(|sender| sender.is_finished()) {
            write_active().await;
        }
        assert!(metric("m3ring_series_left_total").await > 0);
    });
}

#[test]
#[ignore = "system"]
fn a_burst_leaves_room_for_series_that_are_written_after_it() {
    for requests in [20, 30, 40, 50] {
        within_limit(1, async move |_: &HeapMeter| {
            let write_active = async || {
                for first in (0..14_000 * scale()).step_by(500) {
                    accepted(&steady(first..first + 500)).await;
                }
            };
            write_active().await;
            time::sleep(15 * SECOND).await;

            let burst = Burst { value_bytes: 1024, series_at_once: 100, ..USUAL };
            for number in 0..requests * scale() {
                accepted(&burst.request(number)).await;
            }
            write_active().await;
            time::sleep(RECOVERED_WITHIN).await;
        });
    }
}

#[test]
#[ignore = "system"]
fn a_namespace_that_is_no_longer_written_makes_room_for_another() {
    within_limit(2, async |_: &HeapMeter| {
        for namespace in [UNAGGREGATED, AGGREGATED] {
            let path = "/api/v1/services/m3db/namespace";
            exchange(post(path, "application/json", namespace.as_bytes())).await.assert_status(200);
        }

        // The burst is doubled, because each core needs two attempts to evict the last series of
        // the first namespace.
        let requests = 2 * USUAL.requests * scale();
        let burst = Burst { value_bytes: 1024, series_at_once: 100, requests, ..USUAL };
        let headers = b"M3-Metrics-Type: aggregated\r\nM3-Storage-Policy: 10s:2d\r\n";
        for number in 0..burst.requests {
            let mut request = burst.request(number);
            if number < burst.requests / 4 {
                let at = request.iter().position(|byte| *byte == b'\n').expect("a head") + 1;
                request.splice(at..at, *headers);
            }
            accepted(&request).await;
        }
        assert_eq!(metric("m3ring_series{namespace=\"rollups\"}").await, 0);
    });
}

const UNAGGREGATED: &str = r#"{"name":"raw","options":{
    "retentionOptions":{"retentionPeriodDuration":"48h","blockSizeDuration":"2h",
    "bufferPastDuration":"10m","bufferFutureDuration":"2m"}}}"#;
const AGGREGATED: &str = r#"{"name":"rollups","options":{
    "retentionOptions":{"retentionPeriodDuration":"48h","blockSizeDuration":"2h",
    "bufferPastDuration":"10m","bufferFutureDuration":"2m"},
    "aggregationOptions":{"aggregations":[{"aggregated":true,"attributes":{
    "resolutionDuration":"10s","downsampleOptions":{"all":false}}}]}}}"#;

#[test]
#[ignore = "long"]
fn a_burst_is_downsampled_and_the_node_recovers() {
    const FILE: &str = "coordinator: {downsample: {rules: {rollupRules: [{name: total, \
        filter: '__name__:burst', storagePolicies: [{resolution: 10s, retention: 48h}], \
        transforms: [{rollup: {metricName: total, groupBy: [], aggregations: [Sum]}}]}]}}}";
    within_limit_with(config_of(FILE), 1, async |_: &HeapMeter| {
        for namespace in [UNAGGREGATED, &AGGREGATED.replace("false", "true")] {
            let path = "/api/v1/services/m3db/namespace";
            exchange(post(path, "application/json", namespace.as_bytes())).await.assert_status(200);
        }

        let requests = 2 * USUAL.requests * scale();
        let burst = Burst { value_bytes: 512, series_at_once: 100, requests, ..USUAL };
        for number in 0..burst.requests {
            accepted(&burst.request(number)).await;
            time::sleep(SECOND / 10).await;
        }

        time::sleep(RECOVERED_WITHIN).await;
        exchange(steady(0..300)).await.assert_status(200);
        let total = "GET /api/v1/query?query=sum_over_time(total[1h]) HTTP/1.1\r\nHost: localhost\r\n\
                     M3-Metrics-Type: aggregated\r\nM3-Storage-Policy: 10s:2d\r\n\r\n";
        let found = exchange(total.into()).await;
        let sent = (burst.requests * burst.series_at_once).to_string();
        assert_eq!(found.json()["data"]["result"][0]["value"][1], sent, "{found}");
    });
}

#[test]
#[ignore = "system"]
fn a_burst_that_was_downsampled_can_be_deleted() {
    within_limit(1, async |_: &HeapMeter| {
        for namespace in [UNAGGREGATED, &AGGREGATED.replace("false", "true")] {
            let path = "/api/v1/services/m3db/namespace";
            exchange(post(path, "application/json", namespace.as_bytes())).await.assert_status(200);
        }
        let burst = Burst { labels: 1, requests: 60 * scale(), ..USUAL };
        for number in 0..burst.requests {
            accepted(&burst.request(number)).await;
        }

        time::sleep(RECOVERED_WITHIN).await;
        let path = "/api/v1/admin/tsdb/delete_series?match[]=burst";
        exchange(post(path, "text/plain", b"")).await.assert_status(204);

        time::sleep(RECOVERED_WITHIN).await;
        exchange(steady(0..300)).await.assert_status(200);
        let found = query("count(last_over_time(burst[1h]))").await;
        assert_eq!(found.json()["data"]["result"], serde_json::json!([]), "{found}");
    });
}

/// A scrape target. Its series `scrapes` counts the scrapes, and each of the first `count` scrapes
/// also has a batch of new series.
async fn export_burst(count: u64) {
    let address = ([127, 0, 0, 1], 9100).into();
    let listener = TcpListener::bind(address, Options::default()).expect("the port is free");
    let burst = Burst { labels: 1, value_bytes: 1024, ..USUAL };

    for number in 0..=u64::MAX {
        let Ok((stream, _)) = listener.accept().await else { continue };
        let mut request = Vec::new();
        while !request.ends_with(b"\r\n\r\n") {
            let (Ok(1..), bytes) = stream.read(Vec::with_capacity(4096)).await else { break };
            request.extend(bytes);
        }

        let mut rng = Rng::new(number);
        let mut page = format!("scrapes {number}\n");
        for _ in 0..if number < count { burst.series_at_once } else { 0 } {
            page += &format!("burst{{id=\"{}\"}} 1\n", burst.labels(&mut rng)[0].1);
        }
        let head = "HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nConnection: close";
        let response = format!("{head}\r\nContent-Length: {}\r\n\r\n{page}", page.len());
        let _ = stream.write_all(response.into_bytes()).await;
    }
}

#[test]
#[ignore = "system"]
fn a_burst_by_scraping_stays_within_the_limit() {
    const FILE: &str = "scrape_configs: [{job_name: j, scrape_interval: 1s, \
                        static_configs: [{targets: ['127.0.0.1:9100']}]}]";
    within_limit_with(config_of(FILE), 2, async |_: &HeapMeter| {
        spawn(export_burst(30 * scale()));
        time::sleep(30 * scale() as u32 * SECOND + RECOVERED_WITHIN).await;

        assert!(metric("m3ring_series_left_total").await > 0, "the burst fits");
        let recent = query("count_over_time(scrapes[10s])%3E=9").await;
        let targets = crate::client(7201).get("/api/v1/targets").await.expect("a response");
        assert!(recent.json()["data"]["result"][0].is_object(), "{recent}\n{targets}");
    });
}

/// Accepts every remote write.
async fn receive_writes() {
    let address = ([127, 0, 0, 1], 9090).into();
    let listener = TcpListener::bind(address, Options::default()).expect("the port is free");
    loop {
        let Ok((stream, _)) = listener.accept().await else { continue };
        spawn(async move {
            while read_message(&stream).await.is_some() {
                let _ = stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n".to_vec()).await;
            }
        });
    }
}

/// Forwarding reads and sends the stored samples one time window after another. Here one window has
/// all samples of the burst, whose labels do not all fit into memory.
#[test]
#[ignore = "long"]
fn a_burst_is_forwarded_and_compared_within_the_limit() {
    const FILE: &str = "coordinator: {writeForwarding: {promRemoteWrite: \
                        {targets: [{url: 'http://127.0.0.1:9090/write'}]}}}";
    within_limit_with(config_of(FILE), 1, async |_: &HeapMeter| {
        spawn(receive_writes());
        time::sleep(RECOVERED_WITHIN).await;
        let requests = 2 * USUAL.requests * scale();
        let burst = Burst { value_bytes: 1024, series_at_once: 100, requests, ..USUAL };
        for number in 0..burst.requests {
            accepted(&burst.request(number)).await;
        }

        time::sleep(2 * RECOVERED_WITHIN).await;
        let sent = burst.requests * burst.series_at_once;
        assert!(metric("m3ring_forwarding_samples_total").await >= sent);

        // Computing the digests, which replicas compare when they catch up, must stay within the
        // limit too.
        let digests = b"GET /debug/digests HTTP/1.1\r\nHost: localhost\r\n\r\n";
        exchange(digests.to_vec()).await.assert_status(200);
    });
}

#[test]
fn use_and_limit_are_exported_by_purpose() {
    within_limit(2, async |_: &HeapMeter| {
        accepted(&steady(0..300)).await;
        time::sleep(SECOND).await;

        let of =
            |kind, purpose| format!("m3ring_memory_share_{kind}_bytes{{purpose=\"{purpose}\"}}");
        assert_eq!(metric(&of("limit", "read_batches")).await, limit() / 12);
        assert_eq!(metric(&of("limit", "open_files")).await, limit() / 8);
        assert_eq!(metric(&of("limit", "query_cache")).await, 32 << 20);
        assert_eq!(metric(&of("used", "read_batches")).await, 0);
        assert!(metric(&of("used", "unflushed_samples")).await > 300);
        assert!(metric("m3ring_memory_flush_reserve_bytes").await > 300 * 500);
    });
}
