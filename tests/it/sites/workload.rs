//! Generated series and PromQL for tests that compare several sites with one node.
//!
//! A query's result does not depend on the order of series, except for rounding: `topk` gets no
//! ties, and no computed value is compared for equality.

use crate::harness::{Client, Random};
use m3_formats::remote_write::WriteRequestWriter;
use m3_metric::histogram::SCHEMA_CUSTOM;
use m3_metric::value::Series;
use m3_metric::{Histogram, Labels, ResetHint, STALE_NAN_BITS};

pub const SCRAPE_MS: i64 = 15_000;
/// The scrapes of [`Workload::history`].
pub const SCRAPES: i64 = 40;
/// The metrics: a counter, a gauge, and native histograms that are counters.
pub const BASIC_METRICS: [&str; 3] = ["requests_total", "temperature", "latency"];
/// Also histograms that Prometheus 2 lacks: with custom bounds, and gauges with fractions.
pub const ALL_METRICS: [&str; 5] = ["requests_total", "temperature", "latency", "size", "queued"];
/// Series of one write request.
const SERIES_PER_BODY: usize = 40;

/// Series that are scraped together. Their counters reset, and they have gaps and stale markers.
pub struct Workload {
    /// Each series with the state of its counter.
    series: Vec<(Labels, f64)>,
    random: Random,
}

impl Workload {
    /// Three series of each metric for each value of the label `dc`.
    pub fn new(metrics: &[&str], dcs: &[&str], random: &mut Random) -> Self {
        let mut series = Vec::new();
        for (name, dc) in metrics.iter().flat_map(|name| dcs.iter().map(move |dc| (*name, *dc))) {
            for (job, instance) in [("api", "0"), ("api", "1"), ("db", "0")] {
                let pairs = [("__name__", name), ("dc", dc), ("job", job), ("instance", instance)];
                let pairs = pairs.into_iter().filter(|(_, value)| !value.is_empty());
                series.push((Labels::from_pairs(pairs).unwrap(), 1.0));
            }
        }
        Self { series, random: Random::from_seed(random.next()) }
    }

    /// [`SCRAPES`] scrapes, the last one at `end_ms`.
    pub fn history(&mut self, end_ms: i64) -> Vec<Series> {
        self.scrape((0..SCRAPES).rev().map(|back| end_ms - back * SCRAPE_MS))
    }

    /// The samples of scrapes at ascending times. No series misses the first one.
    pub fn scrape(&mut self, times: impl IntoIterator<Item = i64>) -> Vec<Series> {
        let times = Vec::from_iter(times);
        let random = &mut self.random;

        let scrape = |(number, (labels, count)): (usize, &mut (Labels, f64))| {
            let mut series = Series { labels: labels.clone(), ..Series::default() };
            for &ms in &times {
                let is_reset = random.below(25) == 0;
                *count = if is_reset { 0.0 } else { *count } + f64::from(1 + random.below(9));

                match (random.below(30), labels.get("__name__").unwrap()) {
                    (0, _) if ms > times[0] => {}
                    (1, _) if ms > times[0] => {
                        series.points.push((ms, f64::from_bits(STALE_NAN_BITS)));
                    }
                    (_, "requests_total") => series.points.push((ms, *count)),
                    (_, "temperature") => {
                        let degrees = random.below(60_u64 << 40) as f64 / 2_f64.powi(40);
                        series.points.push((ms, degrees));
                    }
                    (_, name) => series.histograms.push((ms, histogram(name, number, *count))),
                }
            }

            series
        };
        self.series.iter_mut().enumerate().map(scrape).collect()
    }
}

/// The layouts of the series of a metric differ, so that sums have to convert them.
fn histogram(name: &str, number: usize, count: f64) -> Histogram {
    let shift = (number % 3) as i32;
    let sum = count * 2.5;
    let plain = Histogram { count: 3.0 * count, sum, ..Histogram::default() };

    match name {
        "latency" => Histogram {
            schema: shift as i8,
            zero_threshold: 0.001,
            zero_count: count,
            count: 7.0 * count,
            positive: vec![(shift - 2, 2.0 * count), (5, 3.0 * count)],
            negative: vec![(1, count)],
            ..plain
        },
        "size" => Histogram {
            schema: SCHEMA_CUSTOM,
            positive: vec![(shift, count), (3, 2.0 * count)],
            bounds: vec![1.0, 2.5, 10.0, 50.0],
            ..plain
        },
        _ => Histogram {
            reset_hint: ResetHint::Gauge,
            positive: vec![(shift, 0.75 * count), (4, 2.25 * count)],
            ..plain
        },
    }
}

/// The remote write bodies that hold `series`.
pub fn bodies(series: &[Series]) -> Vec<Vec<u8>> {
    let body = |chunk: &[Series]| {
        let mut writer = WriteRequestWriter::default();
        for one in chunk {
            let labels = Vec::from_iter(one.labels.iter());
            if !one.histograms.is_empty() {
                writer.push_histograms(&labels, &one.histograms);
            }
            if !one.points.is_empty() {
                writer.push(&labels, &one.points);
            }
        }

        writer.body()
    };
    series.chunks(SERIES_PER_BODY).map(body).collect()
}

pub fn write(client: &mut Client, series: &[Series]) {
    for body in bodies(series) {
        client.remote_write(&body).expect(200);
    }
}

/// A read request.
#[derive(Clone, Debug)]
pub struct Request {
    pub path: String,
    pub form: Vec<(&'static str, String)>,
}

/// An instant or a range query over the ten minutes before `end_ms`.
pub fn any_query(random: &mut Random, end_ms: i64) -> Request {
    let depth = random.below(4);
    let query = match random.below(10) {
        0 => selector(random, &ALL_METRICS) + "[2m]",
        1..5 => histograms(random, depth),
        _ => floats(random, depth),
    };

    let seconds = |ms: i64| (ms as f64 / 1e3).to_string();
    let back_ms = if random.below(3) == 0 { 0 } else { random.below(SCRAPES * SCRAPE_MS / 2) };
    let is_instant = query.ends_with(']') || random.below(2) == 0;
    let end_ms = end_ms - back_ms;
    let mut form = vec![("query", query)];
    if is_instant {
        form.push(("time", seconds(end_ms)));
        return Request { path: "/api/v1/query".to_owned(), form };
    }

    let step = random.of(&["30s", "47s", "2m"]).to_owned();
    form.extend([("start", seconds(end_ms - 240_000)), ("end", seconds(end_ms)), ("step", step)]);
    Request { path: "/api/v1/query_range".to_owned(), form }
}

pub fn selector(random: &mut Random, metrics: &[&str]) -> String {
    let matchers = [
        r#"job="api""#,
        r#"job!="db",instance=~"1|2""#,
        r#"dc="us""#,
        r#"dc="eu""#,
        r#"dc="""#,
        r#"dc!="us""#,
        r#"dc=~"us|ap""#,
        r#"dc!~"e.*""#,
    ];
    let matchers = if random.below(2) == 0 { "" } else { random.of(&matchers) };
    format!("{}{{{matchers}}}", random.of(metrics))
}

/// A selector, or one of `functions` over a range of it.
fn leaf(random: &mut Random, metrics: &[&str], functions: &[&str]) -> String {
    let selector = selector(random, metrics);
    let shift = random.of(&["", "", "", "", " offset 1m", " offset -20s", " @ end()"]);
    if random.below(4) == 0 {
        return selector + shift;
    }
    format!("{}({selector}[{}]{shift})", random.of(functions), random.of(&["40s", "2m", "5m"]))
}

fn grouping(random: &mut Random) -> &'static str {
    random.of(&["", "by (job)", "by (dc)", "by (job, instance)", "without (dc)", "without (job)"])
}

/// An expression whose result has floats.
fn floats(random: &mut Random, depth: u32) -> String {
    let Some(depth) = depth.checked_sub(1) else {
        let counters = ["rate", "increase", "irate", "resets", "changes", "count_over_time"];
        let gauges = ["delta", "deriv", "avg_over_time", "max_over_time", "absent_over_time"];
        return match random.below(2) {
            0 => leaf(random, &["requests_total"], &counters),
            _ => leaf(random, &["temperature"], &gauges),
        };
    };

    let inner = floats(random, depth);
    let by = grouping(random);

    match random.below(12) {
        0..4 => {
            let how = random.of(&["sum", "avg", "min", "max", "count", "group", "stdvar"]);
            format!("{how} {by} ({inner})")
        }
        4 => format!("quantile {by} (0.7, {inner})"),
        5 => {
            let how = random.of(&["topk", "bottomk"]);
            format!("{how} {by} (2, {})", selector(random, &["temperature"]))
        }
        6 => format!("count_values {by} (\"v\", {})", selector(random, &["requests_total"])),
        7 => {
            let how = random.of(&["+", "*", "or", "and", "unless"]);
            let other = floats(random, 0);
            format!("(sum {by} ({inner}) {how} max {by} ({other}))")
        }
        8 => format!("({inner} {})", random.of(&["> 3.14159", "< bool 2.71828", "* 2"])),
        9 => format!("max_over_time(({inner})[2m:40s])"),
        10 => format!("histogram_quantile(0.83, {})", histograms(random, depth)),
        _ => {
            let how = random.of(&["count", "sum", "avg"]);
            format!("histogram_{how}({})", histograms(random, depth))
        }
    }
}

/// An expression whose result has native histograms.
fn histograms(random: &mut Random, depth: u32) -> String {
    let Some(depth) = depth.checked_sub(1) else {
        return match random.below(4) {
            0 => leaf(random, &["queued"], &["sum_over_time", "avg_over_time", "last_over_time"]),
            _ => leaf(random, &["latency", "latency", "size"], &["rate", "increase", "irate"]),
        };
    };

    let inner = histograms(random, depth);
    let by = grouping(random);
    match random.below(6) {
        0 => format!("({inner} * 3)"),
        1 => format!("last_over_time(({inner})[2m:40s])"),
        2 => format!("avg {by} ({inner})"),
        _ => format!("sum {by} ({inner})"),
    }
}
