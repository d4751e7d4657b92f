//! `m3ring import whisper`, with files that whisper's own library writes and reads.

use super::run;
use crate::graphite::{lines_of, now_rounded, send_lines, start, targets, try_render, values};
use crate::harness::{Random, assert_contains, python_of_graphite};
use m3_formats::carbon::path_of;
use m3_formats::remote_read::{Query, decode_response, encode_request};
use m3_metric::{MatchOp, Matcher};
use std::collections::BTreeMap;
use std::process::Command;

/// Writes two hours with gaps as carbon does, so that all rings but the last wrap and keep stale
/// slots. Prints what Graphite shows for each time that it has in the finest archive.
const WRITE: &str = r#"
import os, random, sys, time, whisper
from graphite.tags.utils import TaggedSeries
end, names = int(sys.argv[1]), sys.argv[3:]
random.seed(sys.argv[2])
archives = [(10, 60), (60, 60), (600, 24)]
for name in names:
    path = 'whisper/' + TaggedSeries.encode(name, '/', hash_only='hashed' in name) + '.wsp'
    os.makedirs(os.path.dirname(path), exist_ok=True)
    whisper.create(path, archives, xFilesFactor=0)
    for now in range(end - 7200, end + 1, 10):
        time.time = lambda: now
        if now % 60 == 0 or random.random() < 0.7:
            whisper.update_many(path, [(now, random.random())])
    until = end
    for step, points in archives:
        (first, _, _), found = whisper.fetch(path, end - step * points, end)
        for at, value in enumerate(found):
            if value is not None and first + at * step <= until:
                print(name, first + at * step, repr(value))
        until = end - step * points
"#;
const NAMES: [&str; 3] = ["servers.a.load", "disk.used;dc=eu.1;host=a", "hashed.used;host=b"];

#[test]
fn whisper_files_and_live_lines_are_one_series() {
    let Some(python) = python_of_graphite() else { return };
    let seed = Random::new("whisper_files_and_live_lines_are_one_series").seed();
    let node = start();
    let end_s = now_rounded(600) - 600;
    let mut python = Command::new(python);
    python.args(["-c", WRITE, &end_s.to_string(), &seed.to_string()]).args(NAMES);
    let output = python.current_dir(node.dir().path()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let mut expected: BTreeMap<(String, i64), f64> = BTreeMap::new();
    for line in String::from_utf8(output.stdout).unwrap().lines() {
        let fields: Vec<_> = line.split(' ').collect();
        expected.insert((fields[0].into(), fields[1].parse().unwrap()), fields[2].parse().unwrap());
    }

    let (code, text) = run(&node, &["import", "whisper", "whisper"]);
    assert_eq!(code, Some(1), "{text}");
    assert_contains(&text, &["a series with tags has a hash as its file name"]);
    std::fs::write(node.dir().path().join("names"), NAMES[2]).unwrap();
    let (code, text) = run(&node, &["import", "whisper", "whisper", "--tagged-names", "names"]);
    assert_eq!(code, Some(0), "{text}");
    assert_contains(&text, &[&format!("{0} samples read, {0} stored", expected.len())]);
    for name in NAMES {
        send_lines(&node, &lines_of(name, [(end_s + 10, 7.0)]));
        expected.insert((name.into(), end_s + 10), 7.0);
    }

    let mut client = node.client();
    let matchers = vec![Matcher::new(MatchOp::NotEqual, "__g0__", "")];
    let body = encode_request(&[Query { start_ms: 0, end_ms: 2000 * end_s, matchers }]);
    let response = client.send("POST", "/api/v1/read", &[("Content-Encoding", "snappy")], &body);
    let series = decode_response(&response.expect(200).body, 1 << 20).unwrap().remove(0);
    assert_eq!(series.len(), NAMES.len());
    let found = series.iter().flat_map(|one| {
        one.points.iter().map(|(ms, value)| ((path_of(&one.labels).unwrap(), ms / 1000), *value))
    });
    assert_eq!(found.collect::<BTreeMap<_, _>>(), expected);

    // With the step of the coarsest archive, its time has no nulls.
    let range = (end_s - 7200, end_s - 3600);
    let step = [("storage_step", "10m")];
    let rendered = try_render(&mut client, "servers.*.load", range, &step).expect(200).json();
    assert_eq!(targets(&rendered), [NAMES[0]]);
    let shown = values(&rendered[0]);
    assert_eq!(shown.len(), 6);
    for (value, time_s) in shown.into_iter().zip((range.0..).step_by(600)) {
        assert!((value.unwrap() - expected[&(NAMES[0].into(), time_s)]).abs() < 1e-6);
    }
}
