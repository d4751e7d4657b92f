//! Compares the table with the index over the same series, and reads corrupt tables.

use super::{CorruptTable, LabelTable, TableBuilder, table_order};
use crate::tests::random;
use crate::{Index, Matchers, PatternCache, Postings};
use m3_metric::{Labels, MatchOp, Matcher, SeriesOrdinal, slices};
use m3_testing::Random;
use std::ops::Range;

mod measure;

const OPS: [MatchOp; 4] = [MatchOp::Equal, MatchOp::NotEqual, MatchOp::Regex, MatchOp::NotRegex];

fn in_order(mut series: Vec<Labels>) -> Vec<Labels> {
    series.sort_by(|a, b| table_order(a.as_bytes(), b.as_bytes()));
    series.dedup();
    series
}

fn build(series: &[Labels]) -> Vec<u8> {
    let mut builder = TableBuilder::new();
    series.iter().for_each(|labels| builder.push(labels.as_bytes()));
    assert_eq!(builder.row_count() as usize, series.len());
    builder.finish()
}

fn index(series: &[Labels]) -> Index {
    let mut index = Index::new();
    for (labels, ordinal) in series.iter().zip(0..) {
        index.insert(SeriesOrdinal(ordinal), labels.as_bytes());
    }
    index
}

/// A random series. `job` follows from `pod`, `id` is nearly unique, and a third of the names sort
/// before `__name__`.
fn random_series(random: &mut Random, pods: usize) -> Labels {
    let pod = random.below(pods);
    let mut pairs = vec![("pod".to_owned(), format!("pod-{pod:x}"))];
    let mut add = |is_there: bool, name: &str, value: String| {
        if is_there {
            pairs.push((name.to_owned(), value));
        }
    };
    add(random.below(10) > 0, "__name__", format!("metric_{}", random.below(12)));
    add(!pod.is_multiple_of(5), "job", format!("job{}", pod % 7));
    add(random.below(3) > 0, "le", format!("{}", random.below(9)));
    add(random.below(3) > 0, "id", format!("/{:04x}", random.below(9999)));
    add(random.below(9) == 0, "A", "\u{e9}\u{1f980}".repeat(1 + random.below(3)));
    add(random.below(40) == 0, &format!("x{}", random.below(99)), "\0".to_owned());
    Labels::from_pairs(pairs.iter().map(|(n, v)| (n.as_str(), v.as_str()))).unwrap()
}

fn random_matcher(random: &mut Random) -> Matcher {
    let name = random.of(&["__name__", "pod", "job", "le", "id", "A", "x7", "missing", ""]);
    let value = random.of(&[
        "",
        "metric_1",
        "metric_1|metric_3|metric_11",
        "metric_1.*",
        "pod-7",
        "pod-1.*",
        ".*1.*",
        "job3",
        "job1|job2|",
        "job[0-3]",
        ".+",
        ".*",
        "3",
        "[0-5]",
        "/0.*",
        ".*f",
        "/.*a.*b",
        "\u{e9}.*",
        "(?i)JOB1",
        "nothing",
        "0|1|2|3",
        "/0.*|/1.*",
        "\0",
    ]);
    Matcher::new(random.of(&OPS), name, value)
}

/// Gives the search exactly the bytes that it asks for, and checks the labels of its rows.
fn search_partially(whole: &LabelTable, series: &[Labels], matchers: Matchers) -> Postings {
    let fill = async |bytes: &mut [u8], ranges: Vec<Range<usize>>| {
        ranges
            .into_iter()
            .for_each(|range| bytes[range.clone()].copy_from_slice(&whole.bytes[range]));
        Ok::<_, CorruptTable>(())
    };
    let selectors = [matchers];
    let search = LabelTable::search_partially(whole.bytes.len(), &selectors, u64::MAX, fill);
    let (rows, bytes) = slices::complete(search).unwrap().unwrap();

    let table = LabelTable::parse(bytes).unwrap();
    for SeriesOrdinal(row) in rows.iter() {
        let mut labels = Vec::new();
        table.labels(row, &mut labels).unwrap();
        assert_eq!(labels, series[row as usize].as_bytes());
    }
    rows
}

/// The table must give the same results as the index.
fn check(random: &mut Random, series: &[Labels], searches: usize) {
    let index = index(series);
    let table = LabelTable::parse(build(series)).unwrap();
    assert_eq!(table.row_count() as usize, series.len());

    let mut out = Vec::new();
    for (labels, row) in series.iter().zip(0..) {
        out.clear();
        table.labels(row, &mut out).unwrap();
        assert_eq!(out, labels.as_bytes(), "row {row}: {labels:?}");
    }

    assert!(table.labels(table.row_count(), &mut out).is_err());
    let names = index.label_names(None);
    assert_eq!(table.label_names(None), names);
    for name in &names {
        assert_eq!(table.label_values(name, None), index.label_values(name, None), "{name}");
    }

    for _ in 0..searches {
        let matchers: Vec<_> = (0..random.below(4)).map(|_| random_matcher(random)).collect();
        let compiled = Matchers::compile(&matchers).unwrap();
        let found = index.search(&compiled);
        assert_eq!(table.search(&compiled), found, "{matchers:?}");
        let remembering = PatternCache::default().compile(&matchers).unwrap();
        (0..2).for_each(|_| assert_eq!(table.search(&remembering), found, "{matchers:?}"));
        assert_eq!(search_partially(&table, series, compiled), found, "{matchers:?}");
        assert_eq!(table.label_names(Some(&found)), index.label_names(Some(&found)));
        for name in ["__name__", "pod", "job", "A", "missing"] {
            let expected = index.label_values(name, Some(&found));
            assert_eq!(table.label_values(name, Some(&found)), expected, "{name}, {matchers:?}");
        }
    }
}

#[test]
fn table_results_match_the_index() {
    let mut random = random("table_results_match_the_index");
    for (count, searches) in [(0, 20), (1, 50), (10, 200), (300, 200), (5_000, 40), (20_000, 5)] {
        let pods = 1 + count / 20;
        let series = (0..count).map(|_| random_series(&mut random, pods)).collect();
        check(&mut random, &in_order(series), searches);
    }
}

#[test]
fn long_runs_give_the_results_of_the_index() {
    let mut random = random("long_runs_give_the_results_of_the_index");
    for (count, searches) in [(500, 200), (5_000, 60)] {
        let series = (0..count).map(|_| {
            let labels = random_series(&mut random, 1 + count / 200);
            // Without `id`, the columns that sort after it have long runs too.
            let labels = labels.filtered(|name| ["A", "job", "le", "pod"].contains(&name));
            let mut labels = labels.to_builder();
            labels.set("z", &random.below(99).to_string());
            labels.finish()
        });
        let series = in_order(series.collect());
        check(&mut random, &series, searches);
    }
}

#[test]
fn series_without_common_names_take_little_space() {
    let pair = |n: u32| Labels::from_pairs([(format!("name{n}").as_str(), "value")]).unwrap();
    let series = in_order((0..3_000).map(pair).collect());
    assert!(build(&series).len() < 60 * series.len());
    check(&mut random("series_without_common_names"), &series, 5);
}

/// The bytes after the heading "Example" of FORMAT.md: on its indented lines, before any `|`.
fn example() -> Vec<u8> {
    let (_, text) = include_str!("../../FORMAT.md").split_once("## Example").unwrap();
    let lines = text.lines().filter_map(|line| line.strip_prefix("    "));
    let hex = lines.flat_map(|line| line.split('|').next().unwrap().split_whitespace());
    hex.map(|byte| u8::from_str_radix(byte, 16).unwrap()).collect()
}

#[test]
fn the_documented_example_is_what_is_written_and_read() {
    let series = [
        [("__name__", "up"), ("job", "db"), ("pod", "db-1")],
        [("__name__", "up"), ("job", "db"), ("pod", "db-2")],
        [("__name__", "up"), ("job", "web"), ("pod", "web-1")],
    ];
    let series = in_order(series.map(|pairs| Labels::from_pairs(pairs).unwrap()).into());
    let bytes = build(&series);
    let shown: Vec<String> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(bytes, example(), "written: {}", shown.join(" "));
    check(&mut random("the_documented_example"), &series, 50);
}

/// Nobody pushes a series twice, but if it happens, the other series must stay readable.
#[test]
fn equal_rows_are_kept() {
    let series = ["1", "1", "2", "2", "2"].map(|v| Labels::from_pairs([("a", v)]).unwrap());
    check(&mut random("equal_rows_are_kept"), &series, 20);
}

#[test]
fn long_values_are_kept_whole() {
    let long = "x".repeat(m3_metric::limits::LABEL_LITERAL_BYTES_MAX);
    let series = [("a", &*long), ("a", &long[1..]), (&*long, "1"), ("b", "1")];
    let series = series.map(|pair| Labels::from_pairs([pair]).unwrap());
    check(&mut random("long_values_are_kept_whole"), &in_order(series.into()), 20);
}

/// Reads everything that a table offers; nothing may panic.
fn use_all(bytes: Vec<u8>) {
    let Ok(table) = LabelTable::parse(bytes) else { return };
    let mut out = Vec::new();
    for row in (0..table.row_count()).take(500) {
        let _ = table.labels(row, &mut out);
        out.clear();
    }

    for (op, name, value) in [
        (MatchOp::Equal, "__name__", "metric_3"),
        (MatchOp::Regex, "pod", ".*1.*"),
        (MatchOp::NotEqual, "job", "job1"),
        (MatchOp::Regex, "id", "/0.*"),
    ] {
        let found = table.search(&Matchers::compile(&[Matcher::new(op, name, value)]).unwrap());
        assert!(found.iter().all(|row| row.0 < table.row_count()));
        let _ = table.label_names(Some(&found));
        let _ = table.label_values(name, Some(&found));
    }
}

#[test]
fn corrupt_tables_do_not_panic() {
    let mut random = random("corrupt_tables_do_not_panic");
    for count in [1, 10, 200] {
        let series = (0..count).map(|_| random_series(&mut random, 9)).collect();
        let bytes = build(&in_order(series));
        for end in 0..bytes.len().min(300) {
            assert!(LabelTable::parse(bytes[..end].to_vec()).is_err());
        }

        for _ in 0..1_500 {
            let mut corrupt = bytes.clone();
            for _ in 0..=random.below(3) {
                // Most corruption of the directory, which is at the front, is noticed at once.
                let reach = if random.below(2) == 0 { corrupt.len() } else { corrupt.len() / 4 };
                let at = random.below(reach.max(1));
                corrupt[at] = random.next().to_le_bytes()[0];
            }
            use_all(corrupt);
        }
    }
}
