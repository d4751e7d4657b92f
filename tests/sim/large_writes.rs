//! Writes that are decoded off their core and stored in pieces give the results of small ones.

use crate::meter::run_metered;
use m3_config::Config;
use m3_formats::remote_write::WriteRequestWriter;
use m3_sim::client::Client;

/// More than one piece has.
const SERIES: i64 = 17_000;

async fn value(client: &mut Client, query: &str) -> i64 {
    let response = client.get(&format!("/api/v1/query?query={query}")).await.expect("a response");
    let value = response.json()["data"]["result"][0]["value"][1].as_str().map(str::parse);
    value.unwrap_or_else(|| panic!("{query}: {response}")).expect("an integer")
}

fn config() -> Config {
    Config { memory_limit: 1 << 30, ..Config::default() }
}

#[test]
fn every_sample_is_stored_or_counted_and_the_last_one_wins() {
    run_metered(2, &config(), async |mut client, _| {
        let now_ms = m3_sim::now_ms();
        let mut body = WriteRequestWriter::default();
        body.push(&[("__name__", "twice")], &[(now_ms, 1.0)]);
        body.push(&[("__name__", "bad"), ("", "first")], &[(now_ms, 1.0)]);
        for series in 0..SERIES {
            let samples: Vec<_> = (-8..0).map(|at| (now_ms + at, series as f64)).collect();
            body.push(&[("__name__", "m"), ("n", &series.to_string())], &samples);
        }
        body.push(&[("__name__", "bad"), ("", "last")], &[(now_ms, 1.0)]);
        body.push(&[("__name__", "twice")], &[(now_ms, 2.0)]);

        let response = client.write(&[], &body.body()).await.expect("a response");
        response.assert_status(400);
        assert!(response.text().contains("bad_request_errors: count=2,"), "{response}");
        assert_eq!(value(&mut client, "sum(count_over_time(m[1m]))").await, 8 * SERIES);
        assert_eq!(value(&mut client, "sum(m)").await, SERIES * (SERIES - 1) / 2);
        assert_eq!(value(&mut client, "m%7Bn=%2216999%22%7D").await, 16_999);
        assert_eq!(value(&mut client, "twice").await, 2);
    });
}

#[test]
fn series_that_were_stored_in_pieces_are_recognized() {
    run_metered(2, &config(), async |mut client, _| {
        for factor in 1..=3 {
            let body: String = (0..SERIES).map(|n| format!("m{n} {}\n", n * factor)).collect();
            let response = client.post("/api/v1/import/prometheus", body.as_bytes()).await;
            response.expect("a response").assert_status(204);
            assert_eq!(value(&mut client, "m1").await, factor);
            assert_eq!(value(&mut client, "m16999").await, 16_999 * factor);
        }
    });
}

#[test]
fn native_histograms_keep_their_contents() {
    run_metered(1, &config(), async |mut client, _| {
        let body = crate::endpoints::binary::counting_histograms(SERIES as u64);
        client.write(&[], &body).await.expect("a response").assert_status(200);
        assert_eq!(value(&mut client, "histogram_count(sum(m))").await, SERIES * (SERIES - 1) / 2);
    });
}
