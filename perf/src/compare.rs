//! Sends the same queries, in turns, to two servers that hold the same samples, and compares first
//! their results and then the CPU time that each query takes.
//!
//! The queries stand for those of dashboards, alerts and people: few series and many, an instant
//! and a range, all kinds of matchers.

use crate::client::{Connection, Target};
use crate::load;
use crate::options::Options;
use crate::queries::escape;
use crate::record::Record;
use crate::report::median;
use crate::server::Server;
use crate::workload::Bodies;
use crate::{pair, process};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicI64;
use std::time::{Duration, Instant};

/// Turns of each server for each query.
pub(crate) const TURNS: usize = 5;
/// A turn repeats a query until the server has used this much CPU: CPU clocks are not exact.
const TURN_CPU_S: f64 = 0.03;
/// Most requests of a turn.
const REQUESTS_MAX: usize = 200;
/// Relative difference that two orders of adding floats may make.
const TOLERANCE: f64 = 1e-9;
/// How long some servers take until written samples can be read.
const VISIBLE_MAX: Duration = Duration::from_secs(60);
/// How long a server has to be nearly idle before it is queried.
const QUIET_FOR: Duration = Duration::from_secs(8);
const POLL: Duration = Duration::from_millis(250);

/// A query: its name, its text, its range and its step in seconds; a range of zero is an instant.
type Query = (&'static str, &'static str, i64, i64);

/// The queries of the section `queries` of `perf/run`.
const DAY: &[Query] = &[
    (
        "one series, 1 h",
        r#"process_cpu_seconds_total{namespace="team-3",container="catalog"}"#,
        3600,
        15,
    ),
    ("sum", "sum(http_requests_total)", 0, 0),
    ("sum by (job) (rate)", "sum by (job) (rate(http_requests_total[5m]))", 0, 0),
    ("sum by (node) (rate), 1 h", "sum by (node) (rate(http_requests_total[5m]))", 3600, 15),
    ("sum(rate), 8 h", "sum(rate(http_requests_total[5m]))", 28_800, 60),
    ("avg_over_time(1h), 1 h", "avg_over_time(queue_depth[1h])", 3600, 60),
    (
        "histogram_quantile",
        "histogram_quantile(0.99, sum by (le) (rate(grpc_server_handling_seconds_bucket[5m])))",
        0,
        0,
    ),
    ("topk(rate)", "topk(5, rate(http_requests_total[5m]))", 0, 0),
    ("count by name of a namespace", r#"count by (__name__) ({namespace="team-1"})"#, 0, 0),
    (
        "set of values",
        r#"sum by (handler) (http_requests_total{code=~"500|404|400",method="GET"})"#,
        0,
        0,
    ),
    ("contains", r#"count by (job) (http_requests_total{pod=~".*worker.*"})"#, 0, 0),
    ("join", "http_requests_total * on (pod, instance) group_left () go_threads", 0, 0),
    (
        "histogram_quantile, 1 h",
        "histogram_quantile(0.9, sum by (le, job) (rate(http_request_duration_seconds_bucket[5m])))",
        3600,
        60,
    ),
    ("all series, 1 h", r#"count({__name__=~".+"})"#, 3600, 60),
];

const DAY_S: i64 = 86_400;

/// Section `month`: few series, and all that they ever had.
const MONTH: &[Query] = &[
    ("one series, 30 d", r#"go_threads{namespace="team-1"}"#, 30 * DAY_S, 3600),
    ("sum(rate(1h)), 30 d", "sum(rate(http_requests_total[1h]))", 30 * DAY_S, 3600),
    (
        "max_over_time(1h), 30 d",
        "max by (job) (max_over_time(go_goroutines[1h]))",
        30 * DAY_S,
        3600,
    ),
    ("all series, 30 d", r#"count({__name__=~".+"})"#, 30 * DAY_S, 3600),
    ("sum(increase(30d))", "sum by (job) (increase(http_requests_total[30d]))", 0, 0),
];

/// Section `wide`: as many series as a large cluster has.
const WIDE: &[Query] = &[
    ("count by name", r#"count by (__name__) ({__name__=~".+"})"#, 0, 0),
    ("sum by (job) (rate)", "sum by (job) (rate(http_requests_total[5m]))", 0, 0),
    ("sum by (job) (rate), 24 h", "sum by (job) (rate(http_requests_total[5m]))", DAY_S, 30),
    ("sum of gauges, 24 h", r#"sum by (namespace) ({__name__=~"go_.+"})"#, DAY_S, 30),
];

fn queries_of(section: &str) -> &'static [Query] {
    match section {
        "month" => MONTH,
        "wide" => WIDE,
        _ => DAY,
    }
}

/// One of the compared servers.
pub(crate) struct Side {
    pub(crate) connection: Connection,
    pub(crate) target: Target,
    pid: u32,
    /// Kills the server when dropped, if it was started here.
    _server: Option<Server>,
}

impl Side {
    /// Starts and loads the server of `options`, or connects to the one that runs.
    pub(crate) fn begin(options: &Options, bodies: &Bodies) -> Result<Self, String> {
        let target = Target::parse(&options.url)?;
        let (mut server, mut pid) = (None, options.pid.unwrap_or_default());
        if !options.command.is_empty() {
            let mut started = Server::start(options, &target)?;
            started.wait_ready(&target, &options.ready)?;
            process::pin(options.cpu);
            let mut connections = load::connect(options, &target)?;
            let rounds = 0..options.warm + options.rounds;
            let newest_ms = AtomicI64::new(bodies.start_ms);
            let sent =
                load::send_rounds(options, bodies, &mut connections, rounds, 0.0, &newest_ms)?;
            if let Some(error) = sent.first_error {
                return Err(format!("{}: loading: {error}", options.name));
            }
            if sent.unsent > 0 {
                let (name, seconds) = (&options.name, options.seconds);
                return Err(format!("{name} has not taken all in {seconds} s: raise --seconds"));
            }
            pid = started.pid();
            server = Some(started);
        }
        let connection = Connection::open(&target)?;
        Ok(Self { connection, target, pid, _server: server })
    }

    /// Waits for flushes and compactions after the load, which would count as work of the first
    /// queries.
    pub(crate) fn wait_until_quiet(&self) -> Result<(), String> {
        let begun = Instant::now();
        let (mut busy, mut used_s) = (begun, process::exact_cpu_s(self.pid)?);
        // Only a server that was loaded for long has much left to do.
        let quiet_for = QUIET_FOR.min(Duration::from_secs_f64(used_s));
        while busy.elapsed() < quiet_for && begun.elapsed() < VISIBLE_MAX {
            std::thread::sleep(POLL);
            let before_s = std::mem::replace(&mut used_s, process::exact_cpu_s(self.pid)?);
            if used_s - before_s > POLL.as_secs_f64() / 10.0 {
                busy = Instant::now();
            }
        }
        Ok(())
    }

    fn query(&mut self, request: &str) -> Result<(), String> {
        let mut status = self.connection.exchange(request.as_bytes());
        if status.is_err() {
            // Some servers close a connection of a certain age.
            self.connection = Connection::open(&self.target)?;
            status = self.connection.exchange(request.as_bytes());
        }
        match status? {
            200 => Ok(()),
            status => Err(format!("{}: {}", self.target.address, self.connection.failure(status))),
        }
    }

    /// CPU milliseconds of one request, from many.
    pub(crate) fn turn(&mut self, request: &str) -> Result<f64, String> {
        let begun = process::exact_cpu_s(self.pid)?;
        let mut requests = 0;
        loop {
            self.query(request)?;
            requests += 1;
            let used = process::exact_cpu_s(self.pid)? - begun;
            if used >= TURN_CPU_S || requests == REQUESTS_MAX {
                return Ok(1000.0 * used / requests as f64);
            }
        }
    }
}

/// Compares the two servers and returns one record.
pub(crate) fn run(options: &Options, bodies: &Bodies) -> Result<Record, String> {
    let other = options.other();
    let mut first = Side::begin(options, bodies)?;
    let mut second = {
        let others = pair::others(options, &other)?;
        Side::begin(&other, others.as_ref().unwrap_or(bodies))?
    };
    process::pin(options.cpu);
    first.wait_until_quiet()?;
    second.wait_until_quiet()?;
    let mut record = Record::default();
    load::begin_record(&mut record, options, bodies);
    let mut figures = Vec::new();
    for query in queries_of(&options.section) {
        let path = path(&options.query_path, query, bodies.end_ms / 1000);
        let requests = [first.target.get(&path), second.target.get(&path)];
        let [a, b] = &requests;
        let describe = |text| format!("{}: {text}", query.0);
        let is_equal = have_equal_results(&mut first, &mut second, &requests).map_err(describe)?;
        let mut times = [Vec::new(), Vec::new()];
        for _ in 0..TURNS {
            times[0].push(first.turn(a)?);
            times[1].push(second.turn(b)?);
        }
        figures.push(Figures { query: query.0, turns_ms: times, is_equal });
    }
    record_figures(&mut record, &other.name, figures);
    Ok(record)
}

/// What one query took on two servers.
pub(crate) struct Figures {
    pub(crate) query: &'static str,
    pub(crate) turns_ms: [Vec<f64>; 2],
    pub(crate) is_equal: bool,
}

/// Adds the medians of each query, and the geometric mean of their ratios.
pub(crate) fn record_figures(record: &mut Record, other: &str, figures: Vec<Figures>) {
    let (mut by_query, mut logs) = (Record::default(), Vec::new());
    for Figures { query, mut turns_ms, is_equal } in figures {
        turns_ms.iter_mut().for_each(|turns| turns.sort_by(f64::total_cmp));
        let [Some(ms), Some(other_ms)] = turns_ms.map(|turns| median(&turns)) else { continue };
        logs.push((ms / other_ms).ln());
        by_query.raw(query, &format!("[{ms:.3},{other_ms:.3},{:.3},{is_equal}]", ms / other_ms));
    }
    let mean = (logs.iter().sum::<f64>() / logs.len() as f64).exp();
    record.text("other", other).number("cpu_of_other", mean, 3).raw("cpu_ms", &by_query.line());
}

fn path(prefix: &str, (_, query, range_s, step_s): &Query, end_s: i64) -> String {
    let query = escape(query);
    if *range_s == 0 {
        return format!("{prefix}/query?query={query}&time={end_s}&nocache=1");
    }
    let start_s = end_s - range_s;
    format!(
        "{prefix}/query_range?query={query}&start={start_s}&end={end_s}&step={step_s}&nocache=1"
    )
}

/// Whether both servers give the same result; waits for one whose samples are not yet visible.
fn have_equal_results(
    first: &mut Side,
    second: &mut Side,
    requests: &[String; 2],
) -> Result<bool, String> {
    let begun = Instant::now();
    loop {
        first.query(&requests[0])?;
        second.query(&requests[1])?;
        let (a, b) = (rows(first.connection.body())?, rows(second.connection.body())?);
        if a.is_empty() {
            // Small data sets lack some series, and then there is nothing to compare.
            return Ok(false);
        }
        if a.len() == b.len() || begun.elapsed() > VISIBLE_MAX {
            return Ok(are_equal(&a, &b));
        }
        std::thread::sleep(POLL);
    }
}

/// The labels of each series of a response, and its points.
pub(crate) type Rows = BTreeMap<String, Vec<(f64, f64)>>;

fn rows(body: &[u8]) -> Result<Rows, String> {
    let response: Value = serde_json::from_slice(body).map_err(|e| e.to_string())?;
    let result = response["data"]["result"].as_array().ok_or("no result in the response")?;
    let point = |point: &Value| {
        let value = point[1].as_str().and_then(|text| text.parse().ok());
        (point[0].as_f64().unwrap_or(f64::NAN), value.unwrap_or(f64::NAN))
    };
    let row = |row: &Value| {
        // Maps of this parser are sorted, so equal labels are equal texts.
        let points = match row["values"].as_array() {
            Some(points) => points.iter().map(point).collect(),
            None => vec![point(&row["value"])],
        };
        (row["metric"].to_string(), points)
    };
    Ok(result.iter().map(row).collect())
}

pub(crate) fn are_equal(a: &Rows, b: &Rows) -> bool {
    let is_near = |a: f64, b: f64| {
        (a.is_nan() && b.is_nan()) || a == b || (a - b).abs() <= TOLERANCE * a.abs().max(b.abs())
    };
    let are_near = |a: &[(f64, f64)], b: &[(f64, f64)]| {
        let mut pairs = a.iter().zip(b);
        a.len() == b.len() && pairs.all(|(a, b)| is_near(a.0, b.0) && is_near(a.1, b.1))
    };
    a.len() == b.len() && a.iter().zip(b).all(|(a, b)| a.0 == b.0 && are_near(a.1, b.1))
}

#[cfg(test)]
mod tests {
    use super::{are_equal, queries_of, rows};

    #[test]
    fn all_queries_are_promql() {
        for (name, query, ..) in ["queries", "month", "wide"].into_iter().flat_map(queries_of) {
            m3_query::promql::parse(query).unwrap_or_else(|e| panic!("{name}: {e:?}"));
        }
    }

    #[test]
    fn results_are_compared_by_series_and_sample() {
        let response = |body: &str| {
            let body = format!(r#"{{"status":"success","data":{{"result":[{body}]}}}}"#);
            rows(body.as_bytes()).unwrap()
        };
        let a =
            response(r#"{"metric":{"a":"1"},"value":[1,"0.3"]},{"metric":{},"value":[1,"NaN"]}"#);
        let b = response(
            r#"{"metric":{},"value":[1,"NaN"]},{"metric":{"a":"1"},"value":[1,"0.30000000000000004"]}"#,
        );
        assert!(are_equal(&a, &b));
        let c =
            response(r#"{"metric":{"a":"1"},"value":[1,"0.31"]},{"metric":{},"value":[1,"NaN"]}"#);
        assert!(!are_equal(&a, &c));
        assert!(!are_equal(&a, &response("")));
        let d = response(r#"{"metric":{"a":"1"},"values":[[1,"1"],[2,"2"]]}"#);
        assert!(!are_equal(&d, &response(r#"{"metric":{"a":"1"},"values":[[1,"1"]]}"#)));
    }
}
