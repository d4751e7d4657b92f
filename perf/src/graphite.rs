//! Stores the same series in several servers, sends them the same Graphite requests in turns, and
//! compares first the results and then the CPU time. `perf/graphite` runs the servers.

mod data;

use crate::compare::{Figures, Rows, Side, TURNS, Timed, are_equal, records, wait_until_quiet};
use crate::options::Options;
use crate::process;
use crate::queries::escape;
use crate::record::Record;
use crate::workload::exposition;
use crate::workload::replay::Capture;
use data::{DataSet, STEP_S};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::Path;

/// A server gets no further turns for a query that has cost it this much.
const QUERY_CPU_MS_MAX: f64 = 4000.0;
/// A query that returns every point is left out above this size: the response would have 200 MB.
const RETURNED_POINTS_MAX: usize = 10_000_000;
/// Scrapes of a capture for each step.
const SCRAPES_IN_STEP: usize = 2;

/// The queries of a section: a target has a call, and anything else is a find.
fn queries_of(section: &str) -> Result<&'static [&'static str], String> {
    Ok(match section {
        "find" => &[
            "servers.dc3.*",
            "servers.dc3.host00013.*.*",
            "servers.*.host*7.{cpu,disk}.m[0-4]",
            "servers.*.*.cpu.*",
            "servers.*.*.*",
            "servers.*.*.*.*",
        ],
        "render" => &[
            "sumSeries(servers.*.*.*.*)",
            "movingAverage(servers.*.*.*.*,'5min')",
            "sumSeries(movingAverage(servers.*.*.*.*,'5min'))",
        ],
        "group" => {
            &["groupByNode(servers.*.*.*.*,3,'sum')", "groupByNode(servers.*.*.*.*,2,'max')"]
        }
        "real" => &[
            "real.*.node.*",
            "real.*.*.*_total.*",
            "sumSeries(real.*.node.node_cpu_seconds_total.*)",
            "movingAverage(real.*.*.go_memstats_*.*,'5min')",
            "groupByNode(real.*.node.*.*,3,'sum')",
        ],
        _ => return Err(format!("--section is find, render, group or real, not {section:?}")),
    })
}

fn end_s(options: &Options) -> i64 {
    options.end_ms / 1000 / STEP_S * STEP_S
}

/// Stores the data set of the options at `--url`.
pub(crate) fn store(options: &Options) -> Result<(), String> {
    process::pin(options.cpu);
    let data = match &options.replay {
        Some(file) => captured(file, options)?,
        None => DataSet::generate(options.series, options.rounds),
    };
    let stored = match options.url.split_once("://") {
        Some(("carbon", address)) => data.send(address, end_s(options)),
        Some(("whisper", root)) => data.write_whisper(Path::new(root), end_s(options)),
        _ => return Err("series go to carbon://HOST:PORT or whisper://DIRECTORY".to_owned()),
    };
    stored.map_err(|error| format!("{}: {error}", options.url))
}

/// The series of a capture as `real.HOST.JOB.METRIC.LABELS`, for as many hosts as give `--series`.
fn captured(file: &Path, options: &Options) -> Result<DataSet, String> {
    let capture = Capture::read(file, options.rounds * SCRAPES_IN_STEP)?;
    let mut by_path = BTreeMap::new();

    for (job, text, values) in capture.columns() {
        let labels = exposition::labels(text).ok_or_else(|| format!("not a series: {text:?}"))?;
        let mut words = labels.iter().map(|(_, value)| {
            // The name of a file is at most 255 bytes long.
            value.chars().take(60).map(|c| if c.is_ascii_alphanumeric() { c } else { '_' })
        });
        let name: String = words.next().into_iter().flatten().collect();
        let rest: String = words.flat_map(|word| word.chain(['_'])).take(200).collect();
        let values: Vec<f64> = values.into_iter().step_by(SCRAPES_IN_STEP).collect();
        if values.iter().any(|value| value.is_finite()) {
            by_path.insert(format!("{job}.{name}.{rest}value"), values);
        }
    }

    let of_host = |host: usize| {
        let path = move |(column, path)| (format!("real.host{host:03}.{path}"), column);
        by_path.keys().enumerate().map(path)
    };
    let paths = (0..options.series).flat_map(of_host).take(options.series).collect();
    Ok(DataSet { paths, columns: by_path.into_values().collect() })
}

/// Compares the first `--server` with each other one, and returns a record for each of those.
pub(crate) fn compare(options: &Options) -> Result<Vec<Record>, String> {
    if options.servers.len() < 2 {
        return Err("graphite wants --server at least twice".to_owned());
    }

    let mut sides = Side::all(options)?;
    wait_until_quiet(&sides)?;

    let mut figures = Vec::new();
    let is_too_large = options.series * options.rounds > RETURNED_POINTS_MAX;
    for &query in queries_of(&options.section)? {
        if is_too_large && query.starts_with("movingAverage(servers") {
            continue;
        }
        let measured = measure(&mut sides, &path(options, query), end_s(options));
        let by_side = measured.map_err(|error| format!("{query}: {error}"))?;
        figures.push(Figures { query: query.to_owned(), by_side });
    }

    Ok(records(&sides, &[], &figures, |record, side| {
        record.text("section", &options.section).text("name", &side.name);
        record.count("series", options.series as u64).count("rounds", options.rounds as u64);
    }))
}

/// The request for all steps. Its range begins and ends between steps, because servers differ in
/// whether a step at its very start or end belongs to it.
fn path(options: &Options, query: &str) -> String {
    let until = end_s(options) - STEP_S / 2;
    let from = until - STEP_S * options.rounds as i64;
    let text = escape(query);
    let range = format!("from={from}&until={until}");
    if query.contains('(') {
        format!("/render?target={text}&{range}&format=json&noCache=1")
    } else {
        format!("/metrics/find?query={text}&{range}")
    }
}

/// The CPU milliseconds in each server's turns, and whether its result is that of the first.
fn measure(sides: &mut [Side], path: &str, end_s: i64) -> Result<Vec<Timed>, String> {
    let mut measured = Vec::new();
    let mut expected = None;
    for side in sides.iter_mut() {
        let first_ms = side.turn(&side.target.get(path))?;
        let result = rows(side.connection.body(), end_s)?;
        let is_equal = expected.as_ref().is_none_or(|expected| are_equal(expected, &result));
        if expected.get_or_insert(result).is_empty() {
            return Err("the result is empty".to_owned());
        }
        // The first request warms the server up, unless it is the only one.
        let turns_ms = Vec::from_iter((first_ms > QUERY_CPU_MS_MAX).then_some(first_ms));
        measured.push(Timed { turns_ms, is_equal, busiest_share: None });
    }

    for _ in 0..TURNS {
        for (side, Timed { turns_ms, .. }) in sides.iter_mut().zip(&mut measured) {
            if turns_ms.iter().sum::<f64>() <= QUERY_CPU_MS_MAX {
                turns_ms.push(side.turn(&side.target.get(path))?);
            }
        }
    }

    Ok(measured)
}

/// A series of a render response, or a node of a find response.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Entry {
    target: String,
    datapoints: Vec<(Option<f64>, f64)>,
    text: String,
    leaf: u8,
}

/// Leaves out points from `end_s` on: VictoriaMetrics' moving windows have one more.
fn rows(body: &[u8], end_s: i64) -> Result<Rows, String> {
    let entries: Vec<Entry> = serde_json::from_slice(body).map_err(|error| error.to_string())?;
    let row = |entry: Entry| {
        // Servers quote the arguments in names differently.
        let name = entry.target.replace(['\'', '"'], "");
        let points = entry.datapoints.iter().filter(|(_, at)| *at < end_s as f64);
        let points = points.map(|(value, at)| (*at, value.unwrap_or(f64::NAN)));
        (format!("{name}{} {}", entry.text, entry.leaf), points.collect())
    };
    Ok(entries.into_iter().map(row).collect())
}
