//! Files of each format, whole and in pieces, intact and damaged.

use super::*;
use crate::zstd::compress as zstd_frame;
use m3_metric::labels::iter_canonical;
use m3_metric::{Histogram, is_stale};
use std::io::Write;

/// What a file holds.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Contents {
    /// As in `__name__=up,job=a 1000 1.0`.
    pub(super) samples: Vec<String>,
    pub(super) histograms: Vec<(i64, Histogram)>,
    pub(super) errors: Vec<String>,
    pub(super) notes: Vec<String>,
}

fn read_pieces(layout: &Layout, bytes: &[u8], piece: usize, limits: Limits) -> Contents {
    let mut reader = Reader::new(layout.clone(), Encoding::Identity, limits);
    let mut rows = Rows::default();
    let mut found = Contents::default();
    let mut pieces = bytes.chunks(piece);

    loop {
        match reader.read(&mut rows) {
            Ok(State::More) => {}
            Ok(State::NeedsInput) => match pieces.next() {
                Some(piece) => reader.push(piece),
                None => reader.finish(),
            },
            Ok(State::End) => break,
            Err(error) => found.errors.push(error.to_string()),
        }
    }

    for (labels, times_ms, values) in rows.floats() {
        let labels: Vec<_> = iter_canonical(labels).map(|(n, v)| format!("{n}={v}")).collect();
        for (ms, value) in times_ms.iter().zip(values) {
            let value = if is_stale(*value) { "stale".to_owned() } else { format!("{value:?}") };
            found.samples.push(format!("{} {ms} {value}", labels.join(",")));
        }
    }

    found.histograms = rows.histograms().flat_map(|(_, all)| all.to_vec()).collect();
    found.notes = rows.take_notes().to_vec();
    found
}

/// Reads a file, which must give the same byte by byte.
pub(super) fn read(layout: &Layout, bytes: impl AsRef<[u8]>) -> Contents {
    let whole = read_pieces(layout, bytes.as_ref(), usize::MAX, Limits::REQUEST);
    assert_eq!(whole, read_pieces(layout, bytes.as_ref(), 1, Limits::REQUEST));
    whole
}

#[track_caller]
pub(super) fn assert_error(found: &Contents, parts: &[&str]) {
    let [error] = &found.errors[..] else { panic!("one error with {parts:?}: {found:?}") };
    assert!(parts.iter().all(|part| error.contains(part)), "{parts:?} in {error}");
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).expect("writing to a Vec succeeds");
    encoder.finish().expect("writing to a Vec succeeds")
}

fn lines(count: usize) -> String {
    let line =
        |n| format!("{{\"metric\":{{\"n\":\"{n}\"}},\"values\":[{n}],\"timestamps\":[5]}}\n");
    (0..count).map(line).collect()
}

#[test]
fn json_lines_are_read_as_victoria_metrics_and_vmctl_write_them() {
    let text = concat!(
        r#"{"metric":{"job":"a","__name__":"up","no":""},"values":[0.1,null,"NaN","-Infinity"],"#,
        "\"timestamps\":[1,2,3,4]}\r\n\n",
        r#" { "metric" : {"a":"\x01\a\u00e9\U0001f600\ud83d\ude00\"\\"}, "more": [{"x":"]"}], "#,
        r#""timestamps":[-1, 1.7e12, 3], "values":[+Inf, 1.7976931348623157e+308, NaN] }"#,
    );
    let found = read(&Layout::JsonLines, text);
    let odd = "a=\u{1}\u{7}é😀😀\"\\";

    let wanted = [
        "__name__=up,job=a 1 0.1".to_owned(),
        "__name__=up,job=a 2 stale".to_owned(),
        "__name__=up,job=a 3 NaN".to_owned(),
        "__name__=up,job=a 4 -inf".to_owned(),
        format!("{odd} -1 inf"),
        format!("{odd} 1700000000000 1.7976931348623157e308"),
        format!("{odd} 3 NaN"),
    ];
    assert_eq!((found.samples, found.errors), (wanted.to_vec(), vec![]));
}

#[test]
fn json_lines_hold_native_histograms() {
    let text = concat!(
        r#"{"metric":{"a":"b"},"histograms":[{"schema":1,"reset_hint":3,"count":4,"sum":"NaN","#,
        r#""zero_threshold":0.5,"zero_count":1,"positive":[[-2,2],[0,0]],"negative":[[3,1]],"#,
        r#""bounds":[]}],"timestamps":[7]}"#
    );
    let found = read_pieces(&Layout::JsonLines, text.as_bytes(), 9, Limits::REQUEST);
    let [(7, one)] = &found.histograms[..] else { panic!("{found:?}") };
    assert_eq!((one.schema, one.reset_hint as u8, one.count, one.zero_count), (1, 3, 4.0, 1.0));
    assert_eq!((&one.positive[..], &one.negative[..]), (&[(-2, 2.0)][..], &[(3, 1.0)][..]));
}

#[test]
fn an_invalid_line_is_named_and_the_others_are_read() {
    let good = lines(1);
    for (bad, why) in [
        (r#"{"metric":{"a":"b"},"values":[1,2],"timestamps":[1]}"#, "2 values, but 1 timestamps"),
        (r#"{"metric":{"a":"b"},"values":[1]}"#, "\"timestamps\" is missing"),
        (r#"{"metric":{"a":"b"},"values":[1e999],"timestamps":[1]}"#, "a number as value"),
        (r#"{"metric":{"a":"b"},"values":[1],"timestamps":[1700000000]}"#, "looks like seconds"),
        (r#"{"metric":{"a":"b"},"values":[1],"timestamps":[1.5]}"#, "whole milliseconds"),
        (r#"{"metric":{"a":1},"values":[1],"timestamps":[1]}"#, "a string in quotes"),
        (r#"{"metric":{"a":"b","a":"c"},"values":[1],"timestamps":[1]}"#, "a: b, a: c"),
        (r#"{"metric":{"a":"\xff"},"values":[1],"timestamps":[1]}"#, "not UTF-8"),
        (r#"{"metric":{"a":"b"},"histograms":[{"sum":1}],"timestamps":[1]}"#, "count"),
        (r#"{"metric":{"a":"b"},"values":[1],"timestamps":[12"#, "found the end of the line"),
    ] {
        let found = read(&Layout::JsonLines, format!("{good}{bad}\n{good}"));
        assert_error(&found, &[&format!("line 2 (offset {}): ", good.len()), why]);
        assert_eq!(found.samples.len(), 2, "{bad}");
    }

    let failed = read(&Layout::JsonLines, r#"{"status":"error","error":"disk"}"#);
    assert_error(&failed, &["the export failed here: \"disk\""]);
}

#[test]
fn a_line_has_a_limit() {
    let limits = Limits { line_bytes: 1000, ..Limits::REQUEST };
    let found = read_pieces(&Layout::JsonLines, " ".repeat(5000).as_bytes(), 7, limits);
    assert_error(&found, &["line 1 ", "limit of 1000 bytes", "max_rows_per_line"]);
}

#[test]
fn compressed_and_utf_16_files_give_the_same() {
    let text = lines(6000) + "{\"metric\":{\"a\":\"😀\"},\"values\":[1],\"timestamps\":[1]}\n";
    let wanted = read(&Layout::JsonLines, &text);
    assert_eq!(wanted.samples.len(), 6001);

    let (first, second) = text.as_bytes().split_at(1234);
    let skippable = b"\x50\x2a\x4d\x18\x02\0\0\0ab".to_vec();
    let marked = format!("\u{feff}{text}");
    for file in [
        [gzip(first), gzip(second)].concat(),
        [skippable, zstd_frame(first), zstd_frame(second)].concat(),
        marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        gzip(&text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()),
        marked.into_bytes(),
    ] {
        assert!(read(&Layout::JsonLines, &file) == wanted, "{:?}", &file[..4]);
    }
}

#[test]
fn every_truncation_and_a_changed_byte_of_a_compressed_file_is_an_error() {
    let text = lines(20);
    let wanted = read(&Layout::JsonLines, &text).samples;
    for file in [gzip(text.as_bytes()), zstd_frame(text.as_bytes())] {
        for at in 4..file.len() {
            let cut = read_pieces(&Layout::JsonLines, &file[..at], 50, Limits::REQUEST);
            assert_error(&cut, &[&format!("(offset {at})"), "stream ends early"]);
            let mut changed = file.clone();
            changed[at] ^= 1;
            let found = read_pieces(&Layout::JsonLines, &changed, 50, Limits::REQUEST);
            assert!(!found.errors.is_empty() || found.samples == wanted, "byte {at}");
        }
    }
}

#[test]
fn a_zstd_window_beyond_the_limit_is_named() {
    // An empty frame with a window of 128 MiB, as of `zstd --long`.
    let file = b"\x28\xb5\x2f\xfd\x00\x88\x01\x00\x00";
    let found = read_pieces(&Layout::JsonLines, file, 50, Limits::REQUEST);
    assert_error(&found, &["its window exceeds 8 MiB", "without --long"]);
}

#[test]
fn openmetrics_has_times_in_seconds() {
    let text = "# TYPE a counter\na_total{x=\"1 # \\\"\"} 1 4000000000\n\
                a_total{x=\"1 # \\\"\"} +Inf 1700000000.123 # {id=\"7\"} 1\n\
                a 2 1.700000000123e9\na {x=\"y\"} 3 1700000000123\n{\"a.b\"} NaN 5\n# EOF\n";
    let found = read(&Layout::OpenMetrics, text);

    let wanted = [
        "__name__=a_total,x=1 # \" 4000000000000 1.0",
        "__name__=a_total,x=1 # \" 1700000000123 inf",
        "__name__=a 1700000000123 2.0",
        "__name__=a,x=y 1700000000123 3.0",
        "__name__=a.b 5000 NaN",
    ];
    assert_eq!((found.samples, found.errors.len()), (wanted.map(String::from).to_vec(), 0));
    assert_eq!(found.notes, ["exemplars are not imported"]);

    for at in 0..text.len() - 1 {
        let cut = read(&Layout::OpenMetrics, &text[..at]);
        assert_error(&cut, &["# EOF"]);
        assert_eq!(cut.samples, wanted[..cut.samples.len()], "no sample of a cut line");
    }

    let undated = read(&Layout::OpenMetrics, "a 1 1\na 1\n# EOF");
    assert_error(&undated, &["line 2 (offset 6): expected a time in seconds"]);
}

#[test]
fn native_blocks_hold_what_victoria_metrics_exports_as_json_lines() {
    // VictoriaMetrics wrote both from the same generated samples (tests/fuzz/README.md).
    let native = include_bytes!("../../../../tests/fuzz/corpus/import_native/exported");
    let json = include_bytes!("../../../../tests/fuzz/corpus/import_jsonl/exported.gz");
    let [mut found, mut wanted] = [read(&Layout::Native, native), read(&Layout::JsonLines, json)];
    found.samples.sort();
    wanted.samples.sort();
    assert!(wanted.samples.len() > 1000 && wanted.errors.is_empty());
    assert!(found == wanted, "{:?}", found.errors);
    assert_error(&read(&Layout::Native, &native[..native.len() - 1]), &["ends within the block"]);
    assert_error(&read(&Layout::Native, lines(1)), &["block 1 (offset 16)", "export/native"]);
}
