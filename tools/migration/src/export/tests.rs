//! Exports of responses that the tests make up. `tests/it/migration/export.rs` has real nodes.

#![allow(clippy::disallowed_methods, reason = "the tests look at the files")]

use super::*;
use m3_formats::remote_read::streamed;
use m3_metric::value::Series;
use m3_metric::{Histogram, Labels, STALE_NAN_BITS};
use m3_testing::TempDir;
use std::{fs, io};

const DAY_MS: i64 = 86_400_000;
const FORMATS: [ExportFormat; 4] =
    [ExportFormat::JsonLines, ExportFormat::Csv, ExportFormat::OpenMetrics, ExportFormat::Blocks];
const LINES: &str = "{\"metric\":{\"a\":\"},\\\"values\\\":[\"},\"values\":[1,2],\
    \"timestamps\":[1,2]}\n\
    {\"metric\":{\"a\":\"b\"},\"histograms\":[{\"bounds\":[1,2]}],\"timestamps\":[1]}\n\
    {\"metric\":{\"a\":\"b\"},\"values\":[null],\"timestamps\":[2]}\n";

/// A body that arrives a few bytes at a time, and then ends or breaks off.
struct Body(Vec<u8>, bool);

impl Read for Body {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.0.is_empty() && self.1 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let count = self.0.len().min(7);
        self.0.drain(..count).as_slice().read(into)
    }
}

fn frames() -> Vec<u8> {
    let series = |pairs: &[(&str, &str)], points: &[(i64, f64)]| Series {
        labels: Labels::from_pairs(pairs.iter().copied()).expect("valid labels"),
        points: points.to_vec(),
        histograms: Vec::new(),
    };

    let b = [("A", "007"), ("__name__", "b")];
    let a = [("__name__", "a")];
    streamed::encode([vec![
        series(&b, &[(1000, 1.0), (3000, 3.0)]),
        series(&[("__g0__", "=x")], &[(0, 0.5)]),
        Series { histograms: vec![(5, Histogram::default())], ..series(&a, &[(1, -0.0)]) },
        series(&b, &[(2000, 2.0)]),
        series(&a, &[(DAY_MS, f64::INFINITY), (DAY_MS + 1, f64::from_bits(STALE_NAN_BITS))]),
    ]])
}

/// Exports a response that is followed by `end`, and then breaks off.
fn run(format: ExportFormat, path: &Path, end: Option<&str>) -> Result<ExportCounts, String> {
    let request = |wanted: &str| {
        let body = if wanted == "jsonl" { LINES.into() } else { frames() };
        Ok(Body([&body, end.unwrap_or_default().as_bytes()].concat(), end.is_some()))
    };
    export(format, Some(path), request, &mut |_| {}).map_err(|error| error.to_string())
}

#[test]
fn text_has_each_series_in_one_place_and_the_rest_is_counted() {
    let dir = TempDir::new("export");
    let text = |format| {
        let path = dir.path().join(format!("{format:?}"));
        let counts = run(format, &path, None).unwrap();
        let text = fs::read_to_string(path).unwrap();
        assert_eq!(counts.bytes, text.len() as u64);
        let omitted = [counts.omitted_histograms, counts.omitted_markers, counts.omitted_nameless];
        (text, [counts.series, counts.samples], omitted)
    };
    assert_eq!(text(ExportFormat::JsonLines), (LINES.to_owned(), [2, 4], [0, 0, 0]));

    let want =
        "a -0 0.001\na +Inf 86400\nb{A=\"007\"} 1 1\nb{A=\"007\"} 2 2\nb{A=\"007\"} 3 3\n# EOF\n";
    assert_eq!(text(ExportFormat::OpenMetrics), (want.to_owned(), [2, 5], [1, 1, 1]));

    let want = "\u{feff}__name__,A,__g0__,__timestamp__,__value__\n\
        ,,'=x,1970-01-01T00:00:00.000Z,0.5\n\
        a,,,1970-01-01T00:00:00.001Z,-0\n\
        a,,,1970-01-02T00:00:00.000Z,Inf\n\
        a,,,1970-01-02T00:00:00.001Z,stale\n\
        b,'007,,1970-01-01T00:00:01.000Z,1\n\
        b,'007,,1970-01-01T00:00:02.000Z,2\n\
        b,'007,,1970-01-01T00:00:03.000Z,3\n";
    assert_eq!(text(ExportFormat::Csv), (want.to_owned(), [3, 7], [1, 0, 0]));
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 3);
}

#[test]
fn a_failed_export_leaves_no_file() {
    let reason = format!("{{\"status\":\"error\",\"error\":\"{}\"}}\n", "no disk ".repeat(30));
    for format in FORMATS {
        for (end, want) in [("", "broke off"), (reason.as_str(), "failed midway: no disk")] {
            let dir = TempDir::new("export");
            let is_dir = format == ExportFormat::Blocks;
            let path = if is_dir { dir.path().to_owned() } else { dir.path().join("out") };
            let error = run(format, &path, Some(end)).unwrap_err();
            assert!(error.contains(want), "{format:?}: {error}");
            assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0, "{format:?}");
        }
    }
}

#[test]
fn an_export_replaces_nothing() {
    for format in FORMATS {
        let dir = TempDir::new("export");
        let path = dir.path().join("out.gz");
        run(format, &path, None).unwrap();
        let error = run(format, &path, None).unwrap_err();
        assert!(error.contains("out.gz: it exists") || error.contains("not empty"), "{error}");
    }
}
