//! Blocks that a real Prometheus wrote are imported, and a real Prometheus opens ours.

use super::run;
use crate::harness::{Client, Node, REMOTE_WRITE, TempDir, assert_contains, escape, peer};
use crate::prometheus::{Prometheus, free_addr};
use crate::streamed::{assert_same, body, query, read, without_hints};
use m3_formats::remote_write::WriteRequestWriter;
use m3_metric::Histogram;
use m3_metric::value::Series;
use m3_migration::{BlockWriter, Sink};
use std::fs;

/// The time from which the test's samples are generated. It is fixed, because with most other times
/// Debian's Prometheus cannot encode a histogram after its counter reset.
const NOW: i64 = 1_767_231_330_000;
const OPTIONS: [&str; 3] = [
    "--web.enable-remote-write-receiver",
    "--web.enable-admin-api",
    "--enable-feature=native-histograms",
];

/// Reads every sample, without the histograms' reset hints. Debian's Prometheus loses the gauge
/// hint in the middle of a series.
fn samples(client: &mut Client) -> Vec<Vec<Series>> {
    without_hints(read(client, &[query(".+", NOW)]).0)
}

fn count(results: &[Vec<Series>]) -> usize {
    results.iter().flatten().map(|series| series.points.len() + series.histograms.len()).sum()
}

#[test]
fn blocks_of_a_real_prometheus_are_imported_without_what_was_deleted() {
    let Some(program) = peer("prometheus") else { return };
    let node = Node::start(&["--cores", "0"]);
    let mut first = Prometheus::run_with(&program, free_addr(), "", &OPTIONS);
    first.client.send("POST", "/api/v1/write", &REMOTE_WRITE, &body(NOW)).expect(204);
    let data = first.dir.path().join("tsdb");
    let of_wal = Node::start(&["--cores", "0"]);
    let (code, text) = run(&of_wal, &["import", "prometheus", data.to_str().unwrap()]);
    assert_eq!(code, Some(0), "{text}");
    assert_same(&samples(&mut of_wal.client()), &samples(&mut first.client), "samples of the WAL");

    // Prometheus writes a block's tombstones only when it deletes from an existing block. So a
    // second Prometheus is started on a snapshot of the first, and deletes there.
    let snapshot = first.client.post_form("/api/v1/admin/tsdb/snapshot", &[]).expect(200).json();
    let snapshot = data.join("snapshots").join(snapshot["data"]["name"].as_str().unwrap());
    let dir = TempDir::new("prometheus");
    let written = count(&samples(&mut first.client));
    let data = dir.path().join("tsdb");
    fs::rename(snapshot, &data).unwrap();
    let mut second = Prometheus::run_in(dir, &program, free_addr(), "", &OPTIONS);
    let part = format!("&start={}&end={}", NOW / 1000 - 1500, NOW / 1000 - 400);
    for (selector, range) in [(r#"float{n=~"0[1-3]"}"#, part.as_str()), (r#"{n="11"}"#, "")] {
        let path = format!("/api/v1/admin/tsdb/delete_series?match[]={}{range}", escape(selector));
        second.client.post_form(&path, &[]).expect(204);
    }
    let mut expected = samples(&mut second.client);
    expected[0].retain(|series| !series.points.is_empty() || !series.histograms.is_empty());
    let kept = count(&expected);
    assert_eq!((written, kept), (23 * 300, 22 * 300 - 3 * 221));

    let import = ["import", "prometheus", data.to_str().unwrap()];
    for _ in 0..2 {
        let (code, text) = run(&node, &import);
        assert_eq!(code, Some(0), "{text}");
        assert_contains(&text, &[&format!("{kept} samples read, {kept} stored, 0 rejected")]);
        assert_same(&samples(&mut node.client()), &expected, "imported samples");
    }

    let blocks = fs::read_dir(&data).unwrap().map(|entry| entry.unwrap().path());
    let segment = blocks.map(|dir| dir.join("chunks/000001")).find(|file| file.exists()).unwrap();
    let mut bytes = fs::read(&segment).unwrap();
    bytes[20] ^= 1;
    fs::write(&segment, bytes).unwrap();
    let (code, text) = run(&node, &import);
    assert_eq!(code, Some(1), "{text}");
    assert_contains(&text, &["chunks/000001 is truncated or corrupt at offset 8: a chunk has a"]);
}

#[test]
fn a_real_prometheus_opens_our_blocks() {
    let Some(program) = peer("prometheus") else { return };
    let node = Node::start(&["--cores", "0"]);
    let mut ours = node.client();
    ours.remote_write(&body(NOW)).expect(200);

    let dir = TempDir::new("prometheus");
    let expected = samples(&mut ours);
    let mut writer = BlockWriter::create(&dir.path().join("tsdb"), 0..NOW).unwrap();
    for Series { labels, points, histograms } in expected[0].iter().rev() {
        for points in points.chunks(170).rev() {
            let (times_ms, values): (Vec<_>, Vec<_>) = points.iter().copied().unzip();
            writer.floats(labels.as_bytes(), &times_ms, &values).unwrap();
        }
        writer.histograms(labels.as_bytes(), histograms).unwrap();
    }

    assert_eq!(writer.finish().unwrap().unwrap().samples, 23 * 300);
    let mut theirs = Prometheus::run_in(dir, &program, free_addr(), "", &OPTIONS);
    assert_same(&samples(&mut theirs.client), &expected, "exported samples");

    for query in [
        r#"count(float{n=~"0.|19",n!="03"})"#,
        r#"max(float{n="07"})"#,
        r#"count({__name__=~".+",n=""})"#,
        "sum(count_over_time(float[30m]))",
        "sum(histogram_count(histogram_floats))",
    ] {
        let at = NOW - 400_500;
        assert_eq!(theirs.client.number(query, at), ours.number(query, at), "{query}");
    }

    for path in ["/api/v1/labels", "/api/v1/label/n/values"] {
        let path = format!("{path}?start={}&end={}", NOW / 1000 - 3600, NOW / 1000);
        let list = |client: &mut Client| client.get(&path).expect(200).json()["data"].clone();
        assert_eq!(list(&mut theirs.client), list(&mut ours), "{path}");
    }
}

#[test]
fn the_reset_flag_of_a_chunk_does_not_count_after_a_late_sample() {
    let Some(program) = peer("prometheus") else { return };
    let counting = |samples: &[(i64, f64)]| {
        let histogram = |count| Histogram { count, zero_count: count, ..Histogram::default() };
        let samples = samples.iter().map(|(ago_s, n)| (NOW - 1000 * ago_s, histogram(*n)));
        let mut body = WriteRequestWriter::default();
        body.push_histograms(&[("__name__", "latency")], &samples.collect::<Vec<_>>());
        body.body()
    };
    let addr = free_addr();
    let mut prometheus = Prometheus::run_with(&program, addr, "", &OPTIONS);
    let body = counting(&[(50, 100.0), (40, 110.0), (20, 20.0), (10, 30.0), (5, 5.0)]);
    prometheus.client.send("POST", "/api/v1/write", &REMOTE_WRITE, &body).expect(204);

    let node = Node::start(&["--cores", "0"]);
    let url = format!("http://{addr}");
    let [start, end] = [NOW / 1000 - 600, NOW / 1000].map(|time_s| time_s.to_string());
    let (code, text) =
        run(&node, &["import", "remote-read", &url, "--start", &start, "--end", &end]);
    assert_eq!(code, Some(0), "{text}");
    node.client().remote_write(&counting(&[(30, 10.0)])).expect(200);
    assert_eq!(node.client().value("resets(latency[55s])", NOW), "2");
}
