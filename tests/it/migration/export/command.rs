//! `m3ring export`: its files, and what real programs read from them.

use super::{
    ALL, EXPORT, FIRST_MS, STALE, Samples, body_of, generate, only, parse, write_histogram,
};
use crate::blocks::{flushing, oldest_file, write_until_flushed};
use crate::harness::{
    Client, DAY_MS, Node, Random, TempDir, assert_contains, gunzip, now_ms, numbered_body, peer,
    write_body,
};
use crate::migration::{command, run};
use crate::prometheus::{Prometheus, free_addr};
use serde_json::Value as Json;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

/// What is exported and imported again, with the exit code of an export that has a histogram.
const FORMATS: &[(&str, i32)] = &[("prometheus", 0), ("jsonl", 0), ("csv", 1)];

#[track_caller]
fn expect(node: &Node, line: &str, code: i32, parts: &[&str]) {
    let (ended, text) = run(node, &line.split(' ').collect::<Vec<_>>());
    assert_eq!(ended, Some(code), "{line}: {text}");
    assert_contains(&text, parts);
}

fn node_with(test: &str) -> (Node, Samples) {
    let node = Node::start(&["--cores", "0,1"]);
    let times = [FIRST_MS - 1, FIRST_MS, FIRST_MS + 1, FIRST_MS + 9 * DAY_MS];
    let sent = generate(&mut Random::new(test), 100, &times);
    node.client().remote_write(&body_of(&sent)).expect(200);
    (node, sent)
}

#[test]
fn flags_select_the_samples_and_no_file_is_replaced() {
    let (node, sent) = node_with("flags_select_the_samples_and_no_file_is_replaced");
    let read = |name| fs::read(node.dir().path().join(name)).unwrap();
    expect(&node, "export jsonl all.gz", 0, &["400 samples of 100 series exported"]);
    assert!(parse(&String::from_utf8(gunzip(&read("all.gz"))).unwrap()) == sent);

    let line = "export jsonl some --match {n=\"1\"} --match {n=~\"1|2\"} --start 2024-01-01 --end \
                2024-01-01";
    expect(&node, line, 0, &["4 samples of 2 series exported"]);
    let mut want = only(&sent, |labels| ["1", "2"].contains(&labels["n"].as_str()));
    want.values_mut().for_each(|points| *points = points[1..3].to_vec());
    expect(&node, "export csv some", 1, &["some: it exists"]);
    assert_eq!(parse(&String::from_utf8(read("some")).unwrap()), want);

    expect(&node, "export csv --match none", 0, &["__value__\n0 samples", "has no samples"]);
    expect(&node, "export csv other --namespace no", 1, &["no namespace \"no\""]);
    expect(&node, "export csv no/dir", 1, &["cannot write no/dir"]);
    expect(&node, "export jsonl y.zst", 1, &["y.zst: ", "ends in .gz"]);
    expect(&node, "export xml", 64, &["jsonl, csv, openmetrics or tsdb"]);
    expect(&node, "export tsdb", 64, &["needs a directory"]);
    assert!(!node.dir().path().join("other").exists());
}

#[test]
fn pipes_are_written_to_until_their_reader_leaves() {
    let (node, _) = node_with("pipes_are_written_to_until_their_reader_leaves");
    let output = |args: &[&str]| command(&node, args).output().unwrap();
    let want = output(&["export", "csv"]).stdout;
    assert!(want.len() > 1000 && output(&["export", "csv", "/dev/stdout"]).stdout == want);

    let pipe = node.dir().path().join("pipe");
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    let reader = std::thread::spawn(move || fs::read(pipe).unwrap());
    expect(&node, "export csv pipe", 0, &["400 samples"]);
    assert!(reader.join().unwrap() == want);

    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut export = command(&node, &["export", "jsonl"]);
    let ended = export.stdout(writer).stderr(Stdio::piped()).output().unwrap();
    // A process that another test starts may hold the pipe open for a moment.
    let error = String::from_utf8_lossy(&ended.stderr);
    assert!(ended.status.success() && !error.contains("m3ring:"), "{error}");
}

#[test]
fn a_corrupt_block_file_fails_the_export() {
    let args = flushing("0");
    let mut node = Node::start(&args);
    let first_ms = (now_ms() / DAY_MS - 4) * DAY_MS;
    // Enough for the export to have begun when it reaches the next day.
    let points: Vec<_> = (0..1000).map(|at| (first_ms + at, (at as f64).sqrt())).collect();
    node.client().remote_write(&numbered_body("first", 50, &points)).expect(200);
    node.client().write("second", &[(first_ms + DAY_MS, 1.0)]).expect(200);
    write_until_flushed(&node, &[0], 2.0);
    node.kill();

    let files = fs::read_dir(node.dir().path().join("data/blocks/00000000")).unwrap();
    let second_day = format!("/{}000000_", first_ms + DAY_MS);
    let mut files = files.map(|entry| entry.unwrap().path());
    let file = files.find(|path| path.to_str().unwrap().contains(&second_day)).unwrap();
    let mut bytes = fs::read(&file).unwrap();
    bytes[100] ^= 1;
    fs::write(&file, bytes).unwrap();
    node.restart(&args);
    expect(&node, "export tsdb blocks", 1, &["failed midway", "corrupt"]);
    assert_eq!(fs::read_dir(node.dir().path().join("blocks")).unwrap().count(), 0);

    let line = format!("export tsdb blocks --end {}", first_ms / 1000 + 60);
    expect(&node, &line, 0, &["50000 samples of 50 series"]);
}

#[test]
fn a_missing_oldest_block_file_fails_the_export() {
    let mut node = Node::start(&flushing("0"));
    node.client().write("first", &[(now_ms() - 4 * DAY_MS, 1.0)]).expect(200);
    write_until_flushed(&node, &[0], 2.0);
    node.kill();

    fs::remove_file(oldest_file(&node)).unwrap();
    node.restart(&flushing("0"));
    expect(&node, "export tsdb blocks", 1, &["corrupt"]);
}

/// The results of range queries around midnight.
fn results(client: &mut Client, queries: &[&str]) -> Vec<Json> {
    let [start, end] = [-600, 900].map(|s| (FIRST_MS / 1000 + s).to_string());
    let result = |query: &&str| {
        let form = [("query", *query), ("start", &start), ("end", &end), ("step", "7")];
        let response = client.post_form("/api/v1/query_range", &form).expect(200).json();
        let result = response["data"]["result"].clone();
        assert!(result[0].is_object(), "{query}: {response}");
        result
    };
    queries.iter().map(result).collect()
}

fn prometheus_on(program: &Path, blocks: &Path) -> Prometheus {
    let options = ["--enable-feature=native-histograms", "--storage.tsdb.retention.time=100y"];
    let dir = TempDir::new("prometheus");
    fs::rename(blocks, dir.path().join("tsdb")).unwrap();
    Prometheus::run_in(dir, program, free_addr(), "", &options)
}

#[test]
fn a_real_prometheus_gives_the_same_results() {
    let (Some(program), Some(promtool)) = (peer("prometheus"), peer("promtool")) else { return };
    let node = Node::start(&["--cores", "0,1"]);
    let client = &mut node.client();
    let random = &mut Random::new("a_real_prometheus_gives");
    // No sample is at the edge of a window, where the versions of Prometheus differ.
    let times = (-200..20).map(|at| FIRST_MS + at * 15_000 + 123);
    for (name, instance) in [("a", "1"), ("a", "é\"\n\\"), ("a_total", "1"), ("b", "1")] {
        let points: Vec<_> = times.clone().map(|ms| (ms, (random.next() as f64).sqrt())).collect();
        let labels = [("Zone", instance), ("__name__", name), ("job", "j")];
        client.remote_write(&write_body(&[(&labels, &points)])).expect(200);
    }
    client.write("ended", &[(FIRST_MS - 1, 1.0), (FIRST_MS + 15_123, STALE)]).expect(200);
    [-30_123, 123].into_iter().for_each(|ms| write_histogram(client, "h", FIRST_MS + ms));
    let floats =
        ["a", "a_total", "max_over_time(b[1h])", "count_over_time(a[1h])", "resets(b[5m])"];
    let all = [&floats[..], &["ended", "h", "histogram_sum(h)"]].concat();

    expect(&node, "export tsdb blocks", 0, &["884 samples of 6 series exported in 2 blocks"]);
    let mut prometheus = prometheus_on(&program, &node.dir().path().join("blocks"));
    assert_eq!(results(&mut prometheus.client, &all), results(client, &all));

    let omitted = ["881 samples", "left out: 2 native histograms", "left out: 1 staleness"];
    expect(&node, "export openmetrics text", 1, &omitted);
    let mut create = Command::new(promtool);
    create.args(["tsdb", "create-blocks-from", "openmetrics", "text", "created"]);
    let created = create.current_dir(node.dir().path()).output().unwrap();
    assert!(created.status.success(), "{created:?}");
    let mut prometheus = prometheus_on(&program, &node.dir().path().join("created"));
    assert_eq!(results(&mut prometheus.client, &floats), results(client, &floats));
}

#[test]
fn files_import_to_the_same_samples() {
    let (node, _) = node_with("files_import_to_the_same_samples");
    write_histogram(&mut node.client(), "h", FIRST_MS);

    let lines = |node: &Node, skips: &str| {
        node.client().post_form(EXPORT, &[ALL, ("skip_histograms", skips)]).expect(200).text()
    };
    for &(format, code) in FORMATS {
        expect(&node, &format!("export {format} {format}"), code, &["exported"]);
        let other = Node::start(&[]);
        let path = node.dir().path().join(format);
        expect(&other, &format!("import {format} {}", path.display()), 0, &[" 0 rejected"]);
        assert_eq!(lines(&other, "0"), lines(&node, &code.to_string()), "{format}");
    }
}
