//! Size and speed. Small by default; for figures set `INDEX_SERIES=1000000` in a release build
//! (`cargo test --release -p m3-index table::tests::measure -- --nocapture`).

use super::in_order;
use crate::table::{LabelTable, TableBuilder};
use crate::tests::measure::{block, now};
use crate::{Matchers, Postings};
use m3_metric::{Labels, MatchOp, Matcher, SeriesOrdinal};
use m3_testing::{Random, setting};
use std::hint::black_box;
use std::time::Duration;

#[test]
fn measure() {
    let mut random = Random::from_seed(7);
    let count = u32::try_from(setting("INDEX_SERIES", 20_000)).unwrap();
    let series = (0..count).map(|n| Labels::from_canonical(&block(n, &mut random)));
    let bytes = figures(&in_order(series.collect()), SEARCHES);
    assert!(bytes / (count as usize) < 40);
}

type Search = &'static [(MatchOp, &'static str, &'static str)];

const SEARCHES: &[Search] = &[
    &[(MatchOp::Equal, "__name__", "container_network_metric_007_total")],
    &[
        (MatchOp::Equal, "__name__", "container_network_metric_007_total"),
        (MatchOp::Equal, "namespace", "namespace-0"),
    ],
    &[
        (MatchOp::Equal, "__name__", "container_network_metric_007_total"),
        (MatchOp::Regex, "id", ".*77.*"),
    ],
    &[(MatchOp::Equal, "pod", "deployment-3-7d9f8b6c5d-00003")],
    &[(MatchOp::Equal, "cluster", "production-eu-west-1")],
    &[(MatchOp::NotEqual, "device", "eth1")],
    &[(MatchOp::Regex, "device", "eth0|eth2|eth9")],
    &[(MatchOp::Regex, "id", "/kubepods/00.*")],
    &[(MatchOp::Regex, "id", ".*77.*")],
];

/// The best of some runs, each of `count` calls, for one call.
fn best(count: u32, mut call: impl FnMut()) -> Duration {
    let run = |_| {
        let start = now();
        (0..count).for_each(|_| call());
        start.elapsed() / count
    };
    (0..40).map(run).min().unwrap_or_default()
}

/// Prints figures for a table of `series`, and returns its size.
fn figures(series: &[Labels], searches: &[Search]) -> usize {
    let start = now();
    let mut builder = TableBuilder::new();
    series.iter().for_each(|labels| builder.push(labels.as_bytes()));

    let pushed = start.elapsed();
    let bytes = builder.finish();
    let built = start.elapsed();
    let rows = series.len();
    let table = LabelTable::parse(bytes.clone()).unwrap();
    let raw: usize = series.iter().map(|labels| labels.as_bytes().len()).sum();
    eprintln!(
        "{rows} rows: {:.2} bytes/row of {}, {:.2} in memory; pushed in {pushed:.1?}, built in {built:.1?}",
        bytes.len() as f64 / rows as f64,
        raw / rows,
        table.memory_bytes() as f64 / rows as f64,
    );

    let parse = best(1, || drop(black_box(LabelTable::parse(black_box(bytes.clone())))));
    let copy = best(1, || drop(black_box(bytes.clone())));
    eprintln!("parse {parse:.1?}, of which {copy:.1?} to copy the bytes");

    let mut random = Random::from_seed(1);
    let mut out = Vec::new();
    let any = best(200, || {
        out.clear();
        table.labels(random.below(table.row_count()), &mut out).unwrap();
    });
    let mut row = 0;
    let next = best(200, || {
        out.clear();
        table.labels(row, &mut out).unwrap();
        row = (row + 1) % table.row_count();
    });
    eprintln!("labels of any row {any:.1?}, of the next row {next:.1?}");

    for search in searches {
        let matchers: Vec<Matcher> =
            search.iter().map(|&(op, name, value)| Matcher::new(op, name, value)).collect();
        let compiled = Matchers::compile(&matchers).unwrap();
        let found = table.search(&compiled).len();
        let time = best(1, || drop(black_box(table.search(black_box(&compiled)))));
        let shown: Vec<String> = matchers.iter().map(ToString::to_string).collect();
        eprintln!("{found:>8} found in {time:>8.1?}  {}", shown.join(","));
    }

    let some: Postings = (0..table.row_count()).step_by(97).map(SeriesOrdinal).collect();
    let names = best(1, || drop(black_box(table.label_names(Some(&some)))));
    let values = best(1, || drop(black_box(table.label_values("instance", Some(&some)))));
    eprintln!("names of {} rows in {names:.1?}, values of instance in {values:.1?}", some.len());
    bytes.len()
}
