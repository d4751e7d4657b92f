//! The memory that a node keeps, by the counts of its allocator.

use crate::endpoints::exchange;
use crate::meter::run_metered;
use m3_config::Config;
use m3_formats::remote_write::WriteRequestWriter;
use m3_io::net::TcpStream;
use m3_io::sim::{Meter, Rng};
use m3_io::{spawn_join, time};
use m3_testing::heap::Measurement;
use std::time::Duration;

const SERIES: i64 = 100;
const SAMPLES: i64 = 100;
const REQUESTS: i64 = 10;
const LIMIT: u64 = 128 << 20;

fn limited() -> Config {
    Config { memory_limit: LIMIT as usize, ..Config::default() }
}

fn one_sample_each(count: u32) -> Vec<u8> {
    let mut writer = WriteRequestWriter::default();
    for series in 0..count {
        let labels = [("__name__", "m"), ("n", &series.to_string())];
        writer.push(&labels, &[(m3_sim::now_ms() - 240_000, 1.0)]);
    }
    writer.body()
}

/// The body of remote write request `number`. Its values are random, so each takes at least six
/// bytes after compression.
fn body(number: i64, first_ms: i64) -> Vec<u8> {
    let mut rng = Rng::new(number as u64);
    let mut writer = WriteRequestWriter::default();
    for series in 0..SERIES {
        let sample = |at| (first_ms + number * SAMPLES + at, rng.next_u64() as f64 / 7.0);
        let samples: Vec<_> = (0..SAMPLES).map(sample).collect();
        writer.push(&[("__name__", "again"), ("n", &series.to_string())], &samples);
    }
    writer.body()
}

#[test]
fn samples_sent_again_take_no_memory() {
    for cores in [1, 2] {
        let config = Config { memory_limit: 1 << 30, ..Config::default() };
        let grown = run_metered(cores, &config, async |mut client, meter| {
            let first_ms = m3_sim::now_ms() - 60_000;
            let mut grown = Vec::new();
            for _ in 0..3 {
                let before = meter.resident_bytes();
                for number in 0..REQUESTS {
                    let response = client.write(&[], &body(number, first_ms)).await;
                    response.expect("a response").assert_status(200);
                }
                grown.push(meter.resident_bytes().saturating_sub(before));
            }
            grown
        });

        let samples = (SERIES * SAMPLES * REQUESTS) as u64;
        assert!(grown[0] > 6 * samples, "{cores} cores: {grown:?}");
        assert!(grown[1] + grown[2] < samples, "{cores} cores: {grown:?}");
    }
}

#[test]
#[ignore = "system"]
fn unread_responses_and_unfinished_bodies_leave_memory_for_other_requests() {
    let get = |path| format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n");
    let post = "POST /api/v1/write HTTP/1.1\r\nHost: localhost\r\nContent-Length: 3000001\r\n\r\n";
    let upload = post.to_owned() + &"x".repeat(3_000_000);

    for request in [get("/api/v1/query?query=wide"), get("/api/v1/export?match[]=wide"), upload] {
        run_metered(2, &limited(), async move |mut client, meter| {
            let mut writer = WriteRequestWriter::default();
            for series in 0..300 {
                let labels = [("__name__", "wide"), ("n", &format!("{series:010000}"))];
                writer.push(&labels, &[(m3_sim::now_ms(), 1.0)]);
            }
            client.write(&[], &writer.body()).await.expect("a response").assert_status(200);

            let mut stalled = Vec::new();
            for _ in 0..60 {
                let stream = TcpStream::connect(([127, 0, 0, 1], 7201).into()).await.unwrap();
                let sent = stream.write_all(request.clone().into_bytes());
                let _ = time::timeout(Duration::from_millis(100), sent).await;
                stalled.push(stream);
                time::sleep(Duration::from_millis(100)).await;
            }

            let held = meter.resident_bytes();
            assert!((LIMIT / 8..LIMIT / 8 * 7).contains(&held), "{request:.30}: {held} bytes");
            let written = client.write(&[], &one_sample_each(1)).await;
            written.expect("a response").assert_status(200);
            let counted = client.get("/api/v1/query?query=count(wide)").await.expect("a response");
            assert_eq!(counted.json()["data"]["result"][0]["value"][1], "300");

            drop(stalled);
            time::sleep(Duration::from_secs(1)).await;
            let all = client.get("/api/v1/query?query=wide").await;
            all.expect("a response").assert_status(200);
        });
    }
}

#[test]
fn large_queries_stop_below_the_limit_and_some_of_many_finish() {
    run_metered(2, &limited(), async |mut client, meter| {
        client.write(&[], &one_sample_each(500)).await.expect("a response").assert_status(200);

        for (query, clients, served) in [
            ("max_over_time(absent(x)[1d:1ms])", 1, 0..=0),
            ("quantile_over_time(.5,vector(time())[100d:1s])", 1, 0..=0),
            ("quantile_over_time(.5,vector(time())[5d:1s])", 8, 1..=8),
            ("sum(max_over_time(m[4m:4ms]))", 1, 0..=0),
            ("sum(max_over_time(m[4m:50ms]))", 16, 1..=16),
        ] {
            let before = meter.resident_bytes();
            let heap = Measurement::start();
            let request =
                format!("GET /api/v1/query?query={query} HTTP/1.1\r\nHost: localhost\r\n\r\n");
            let send = |_| spawn_join(exchange(request.clone().into_bytes()));

            let mut count = 0;
            for pending in Vec::from_iter((0..clients).map(send)) {
                let response = pending.await;
                assert!(matches!(response.status, 200 | 429), "{query}: {response}");
                count += u32::from(response.status == 200);
            }

            let peak = before + heap.usage().peak_bytes;
            assert!(served.contains(&count), "{query}: {count} of {clients} are served");
            assert!(peak < LIMIT / 16 * 15, "{query}: {peak} bytes");
            time::sleep(Duration::from_secs(1)).await;
        }
    });
}

#[test]
#[ignore = "system"]
fn flushes_and_compactions_of_long_labels_stay_near_the_limit() {
    run_metered(1, &limited(), async |mut client, meter| {
        let before = meter.resident_bytes();
        let heap = Measurement::start();

        // Writes more series than fit, so that flushes, evictions and compactions run at the limit.
        for request in 0..100 {
            let mut writer = WriteRequestWriter::default();
            for series in 0..20 {
                let value = format!("{request:04}{series:02}").repeat(10_000);
                writer.push(&[("__name__", "long"), ("v", &value)], &[(m3_sim::now_ms(), 1.0)]);
            }
            client.write(&[], &writer.body()).await.expect("a response").assert_status(200);
            time::sleep(Duration::from_millis(100)).await;
        }

        time::sleep(Duration::from_secs(5)).await;
        let peak = before + heap.usage().peak_bytes;
        assert!(peak < LIMIT / 20 * 21, "{peak} bytes");
    });
}
