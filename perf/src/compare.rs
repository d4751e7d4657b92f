//! Sends the same queries to servers that hold the same samples, and compares first their results
//! and then the CPU time that each query takes. The servers alternate in *turns*, and in each turn
//! one server repeats one query.
//!
//! The queries stand for those of dashboards, alerts and people: few series and many, an instant
//! and a range, all kinds of matchers.

use crate::client::{Connection, Target};
use crate::load;
use crate::options::Options;
use crate::process::ThreadTimes;
use crate::queries::escape;
use crate::record::Record;
use crate::report::median;
use crate::server::Server;
use crate::workload::Bodies;
use crate::{pair, process};
use serde_json::Value;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::AtomicI64;
use std::time::{Duration, Instant};

/// Turns of each server for each query.
pub(crate) const TURNS: usize = 5;
/// A turn repeats a query until the server has used this much CPU time, because CPU clocks are too
/// coarse for a single request.
const TURN_CPU_S: f64 = 0.03;
/// Most requests of a turn.
const REQUESTS_MAX: usize = 200;
/// The relative difference up to which results are equal. Servers add floats in different orders.
const TOLERANCE: f64 = 1e-9;
/// How long some servers take until written samples can be read.
const VISIBLE_MAX: Duration = Duration::from_secs(15);
const POLL: Duration = Duration::from_millis(250);

/// A query's name, text, range in seconds and step in seconds. A range of zero means an instant
/// query.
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

/// The section `month` of `perf/run`: few series, queried over their whole history.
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

/// The section `cores` of `perf/run`: queries that a node can divide among its cores, or for which
/// it can skip reading some series.
const CORES: &[Query] = &[
    ("few groups", "sum by (namespace) (rate(http_requests_total[5m]))", 3000, 60),
    ("many groups", "sum by (pod) (rate(http_requests_total[5m]))", 3000, 60),
    (
        "histogram_quantile",
        "histogram_quantile(0.9, sum by (le, job) (rate(http_request_duration_seconds_bucket[5m])))",
        3000,
        60,
    ),
    ("ratio", "max(rate(http_requests_total[5m]) / (1 + http_requests_total))", 3000, 60),
    (
        "join",
        "sum(rate(http_requests_total[5m]) * on (pod, instance) group_left () go_threads)",
        3000,
        60,
    ),
    (
        "narrow join",
        r#"sum(http_requests_total and on (pod) go_threads{namespace="team-1"})"#,
        3000,
        60,
    ),
    ("subquery", "max(max_over_time(rate(http_requests_total[5m])[10m:1m]))", 3000, 60),
    ("quantile", "quantile(0.9, rate(http_requests_total[5m]))", 3000, 60),
    ("many series as JSON", "rate(http_requests_total[5m])", 3000, 60),
    ("regular expression", r#"count(go_threads{pod=~".*worker.*"})"#, 0, 0),
];

/// The section `year` of `perf/run`: queries that select a few series out of many, over a year.
const YEAR: &[Query] = &[
    (
        "few series, 364 d",
        r#"max_over_time(go_threads{namespace="team-1"}[1d])"#,
        364 * DAY_S,
        DAY_S,
    ),
    ("sum of a metric, 364 d", "sum(last_over_time(go_threads[1d]))", 364 * DAY_S, DAY_S),
];

/// Section `windows`: the rules of an SLO.
const WINDOWS: &[Query] = &[
    ("increase(30d)", "sum by (job) (increase(http_requests_total[30d]))", 0, 0),
    ("sum_over_time(30d)", "sum by (job) (sum_over_time(http_requests_total[30d]))", 0, 0),
    ("rate(3d)", "sum by (job) (rate(http_requests_total[3d]))", 0, 0),
];

/// Section `small`: the queries of alerting rules.
const SMALL: &[Query] = &[
    ("one series", r#"go_threads{namespace="team-3",container="catalog"}"#, 0, 0),
    ("a pattern", r#"go_threads{pod=~".*worker.*"}"#, 0, 0),
    ("a threshold", "count(go_threads > 0)", 0, 0),
    (
        "an error ratio",
        r#"sum(rate(http_requests_total{namespace="team-1",code=~"5.."}[5m]))
           / sum(rate(http_requests_total{namespace="team-1"}[5m]))"#,
        0,
        0,
    ),
];

/// Section `capture`: dashboards of node_exporter, etcd and Prometheus.
const CAPTURE: &[Query] = &[
    ("one series", r#"node_load1{instance="10.0.0.0:9100"}"#, 3000, 15),
    ("cpu by mode", "sum by (mode) (rate(node_cpu_seconds_total[5m]))", 3000, 15),
    (
        "busiest hosts",
        r#"topk(5, sum by (instance) (rate(node_cpu_seconds_total{mode!="idle"}[5m])))"#,
        0,
        0,
    ),
    ("memory used", "1 - node_memory_MemAvailable_bytes / node_memory_MemTotal_bytes", 3000, 15),
    ("network", r#"rate(node_network_receive_bytes_total{device!="lo"}[1m])"#, 3000, 15),
    (
        "latency of etcd's log",
        "histogram_quantile(0.99, sum by (le) (rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m])))",
        3000,
        15,
    ),
    ("calls by code", "sum by (grpc_code) (rate(grpc_server_handled_total[5m]))", 3000, 15),
    ("peak heap", "max by (job) (max_over_time(go_memstats_heap_inuse_bytes[10m]))", 3000, 60),
    ("count by name of a job", r#"count by (__name__) ({job="node"})"#, 0, 0),
    ("all series", r#"count by (job) ({__name__=~".+"})"#, 3000, 60),
];

fn queries_of(section: &str) -> &'static [Query] {
    match section {
        "month" => MONTH,
        "wide" => WIDE,
        "cores" => CORES,
        "year" => YEAR,
        "windows" => WINDOWS,
        "small" => SMALL,
        "capture" => CAPTURE,
        _ => DAY,
    }
}

/// One of the compared servers.
pub(crate) struct Side {
    pub(crate) options: Options,
    pub(crate) connection: Connection,
    pub(crate) target: Target,
    pid: u32,
    /// Kills the server when dropped, if it was started here.
    _server: Option<Server>,
}

impl Side {
    /// Starts the servers of `options`, or connects to them if they are already running.
    pub(crate) fn all(options: &Options) -> Result<Vec<Self>, String> {
        let sides = options.sides()?.into_iter().map(Self::start).collect();
        process::pin(options.cpu);
        sides
    }

    fn start(options: Options) -> Result<Self, String> {
        let target = Target::parse(&options.url)?;
        let mut server = None;
        let mut pid = options.pid.unwrap_or_default();
        if !options.command.is_empty() {
            let mut started = Server::start(&options, &target)?;
            started.wait_ready(&target, &options.ready)?;
            pid = started.pid();
            server = Some(started);
        }

        let connection = Connection::open(&target)?;
        Ok(Self { options, connection, target, pid, _server: server })
    }

    pub(crate) fn cpu_s(&self) -> Result<f64, String> {
        process::exact_cpu_s(self.pid)
    }

    /// Writes the samples of `rounds` to the server; a round has one sample of every series. All
    /// requests have to succeed.
    fn load(&self, bodies: &Bodies, rounds: Range<usize>) -> Result<(), String> {
        let Self { options, target, .. } = self;
        let mut connections = load::connect(options, target)?;
        let newest_ms = AtomicI64::new(0);
        let sent = load::send_rounds(options, bodies, &mut connections, rounds, 0.0, &newest_ms)?;
        let name = &options.name;
        let seconds = options.seconds;
        match sent.first_error {
            Some(error) => Err(format!("{name}: loading: {error}")),
            None if sent.unsent > 0 => {
                Err(format!("{name} has not taken a turn in {seconds} s: raise --seconds"))
            }
            None => Ok(()),
        }
    }

    /// The result of a query.
    pub(crate) fn rows(&mut self, path: &str) -> Result<Rows, String> {
        self.query(&self.target.get(path))?;
        rows(self.connection.body())
    }

    fn query(&mut self, request: &str) -> Result<(), String> {
        let mut status = self.connection.exchange(request.as_bytes());
        if status.is_err() {
            // Reconnects once, since some servers close a connection after a certain time.
            self.connection = Connection::open(&self.target)?;
            status = self.connection.exchange(request.as_bytes());
        }

        match status? {
            200 => Ok(()),
            status => Err(format!("{}: {}", self.target.address, self.connection.failure(status))),
        }
    }

    /// Repeats `request` until the server has used [`TURN_CPU_S`] of CPU time, or [`REQUESTS_MAX`]
    /// times. Returns the server's mean CPU milliseconds per request.
    pub(crate) fn turn(&mut self, request: &str) -> Result<f64, String> {
        let begun = self.cpu_s()?;
        let mut requests = 0;
        loop {
            self.query(request)?;
            requests += 1;
            let used = self.cpu_s()? - begun;
            if used >= TURN_CPU_S || requests == REQUESTS_MAX {
                return Ok(1000.0 * used / requests as f64);
            }
        }
    }
}

/// The CPU seconds that each server has used so far.
pub(crate) fn cpu_of(sides: &[Side]) -> Result<Vec<f64>, String> {
    sides.iter().map(Side::cpu_s).collect()
}

pub(crate) fn wait_until_quiet(sides: &[Side]) -> Result<(), String> {
    process::wait_until_quiet(&Vec::from_iter(sides.iter().map(|side| side.pid)))
}

/// Waits until the servers are idle. Returns the CPU microseconds per sample that each server has
/// used since `before_s`, an earlier result of [`cpu_of`].
pub(crate) fn load_us(sides: &[Side], before_s: &[f64], samples: u64) -> Result<Vec<f64>, String> {
    wait_until_quiet(sides)?;
    let used_s = cpu_of(sides)?.into_iter().zip(before_s).map(|(now, then)| now - then);
    Ok(used_s.map(|used_s| used_s * 1e6 / samples as f64).collect())
}

/// Writes all samples to the servers, switching between the servers after each portion, so that a
/// slow period of the machine affects all of them alike. Returns each server's CPU microseconds per
/// sample.
fn load_all(options: &Options, sides: &[Side], bodies: &Bodies) -> Result<Vec<f64>, String> {
    let own = sides.iter().map(|side| pair::others(&sides[0].options, &side.options));
    let own = own.collect::<Result<Vec<_>, _>>()?;
    let before_s = cpu_of(sides)?;
    let last = options.warm + options.rounds;
    for begin in (0..last).step_by(options.turn) {
        for (side, own) in sides.iter().zip(&own) {
            side.load(own.as_ref().unwrap_or(bodies), begin..last.min(begin + options.turn))?;
        }
    }

    load_us(sides, &before_s, bodies.facts.samples)
}

/// Compares the servers. Servers that are already running must have been loaded before.
pub(crate) fn run(options: &Options) -> Result<Vec<Record>, String> {
    let bodies = if options.command.is_empty() {
        Bodies::none(options)
    } else {
        Bodies::encode(options, &Target::parse(&options.sides()?[0].url)?)?
    };

    let mut sides = Side::all(options)?;
    let mut load_us = Vec::new();
    if options.command.is_empty() {
        wait_until_quiet(&sides)?;
    } else {
        load_us = load_all(options, &sides, &bodies)?;
    }

    let visible = Instant::now() + VISIBLE_MAX;
    let mut figures = Vec::new();
    for query in queries_of(&options.section) {
        let path = path(&options.query_path, query, bodies.end_ms / 1000);
        let measured = measure(&mut sides, &path, visible);
        let by_side = measured.map_err(|text| format!("{}: {text}", query.0))?;
        figures.extend(by_side.map(|by_side| Figures { query: query.0.to_owned(), by_side }));
    }

    let begin = |record: &mut Record, side: &Options| load::begin_record(record, side, &bodies);
    Ok(records(&sides, &load_us, &figures, begin))
}

/// Compares the results of one query and measures its CPU time. Returns `None` if the data set is
/// too small to have the query's series. If a server returns too few series, retries until the
/// deadline `visible`.
fn measure(sides: &mut [Side], path: &str, visible: Instant) -> Result<Option<Vec<Timed>>, String> {
    let expected = sides[0].rows(path)?;
    if expected.is_empty() {
        return Ok(None);
    }

    let mut by_side = Vec::new();
    for side in sides.iter_mut() {
        let mut found = side.rows(path)?;
        while found.len() < expected.len() && Instant::now() < visible {
            std::thread::sleep(POLL);
            found = side.rows(path)?;
        }
        by_side.push(Timed { is_equal: are_equal(&expected, &found), ..Timed::default() });
    }

    let before = Vec::from_iter(sides.iter().map(|side| ThreadTimes::of(side.pid)));
    for _ in 0..TURNS {
        for (side, timed) in sides.iter_mut().zip(&mut by_side) {
            timed.turns_ms.push(side.turn(&side.target.get(path))?);
        }
    }

    for ((side, timed), before) in sides.iter().zip(&mut by_side).zip(before) {
        timed.busiest_share = ThreadTimes::of(side.pid).busiest_share_since(&before);
    }
    Ok(Some(by_side))
}

/// What one query took on each server.
pub(crate) struct Figures {
    pub(crate) query: String,
    pub(crate) by_side: Vec<Timed>,
}

/// What one query took on one server.
#[derive(Default)]
pub(crate) struct Timed {
    /// The fraction of the CPU time that the busiest thread has used.
    pub(crate) busiest_share: Option<f64>,
    /// The CPU milliseconds per request in each turn. Empty if the server rejects the query.
    pub(crate) turns_ms: Vec<f64>,
    /// Whether the result equals the first server's result.
    pub(crate) is_equal: bool,
}

impl Timed {
    fn median_ms(&self) -> Option<f64> {
        let mut turns_ms = self.turns_ms.clone();
        turns_ms.sort_by(f64::total_cmp);
        median(&turns_ms)
    }
}

/// One record for each compared pair of servers. The first server, and every other m3ring, is
/// paired with each server after it in `sides`. `load_us` is empty if the load was not measured.
pub(crate) fn records(
    sides: &[Side],
    load_us: &[f64],
    figures: &[Figures],
    begin: impl Fn(&mut Record, &Options),
) -> Vec<Record> {
    let is_ours = |at: &usize| *at == 0 || sides[*at].options.name.starts_with("m3ring");
    let with_later = |at: usize| (at + 1..sides.len()).map(move |other| (at, other));

    let record = |(at, other): (usize, usize)| {
        let mut record = Record::default();
        begin(&mut record, &sides[at].options);
        record.text("other", &sides[other].options.name);
        if !load_us.is_empty() {
            record.number("load_us", load_us[at], 4).number("other_load_us", load_us[other], 4);
        }
        if !figures.is_empty() {
            record_figures(&mut record, figures, [at, other]);
        }
        record
    };
    (0..sides.len()).filter(is_ours).flat_map(with_later).map(record).collect()
}

/// Adds to `record` each query's median CPU time on the two servers of `pair`, and the geometric
/// mean and the worst of the ratios between the servers.
fn record_figures(record: &mut Record, figures: &[Figures], pair: [usize; 2]) {
    let mut by_query = Record::default();
    let mut shares = Record::default();
    let mut ratios = Vec::new();
    for Figures { query, by_side } in figures {
        let timed = pair.map(|at| &by_side[at]);
        let [Some(ms), Some(other_ms)] = timed.map(Timed::median_ms) else {
            by_query.raw(query, "null");
            continue;
        };
        let ratio = ms / other_ms;
        let is_equal = timed.iter().all(|timed| timed.is_equal);
        ratios.push(ratio);
        if let Some(share) = timed[0].busiest_share {
            shares.number(query, share, 3);
        }
        by_query.raw(query, &format!("[{ms:.3},{other_ms:.3},{ratio:.3},{is_equal}]"));
    }

    let mean = (ratios.iter().map(|ratio| ratio.ln()).sum::<f64>() / ratios.len() as f64).exp();
    let worst = ratios.into_iter().fold(f64::NAN, f64::max);
    record.number("cpu_of_other", mean, 3).number("cpu_of_other_max", worst, 3);
    if figures.iter().any(|of| of.by_side[pair[0]].busiest_share.is_some()) {
        record.raw("busiest_share", &shares.line());
    }
    record.raw("cpu_ms", &by_query.line());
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
        // The JSON parser sorts object keys, so equal label sets give equal strings.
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
        for (name, query, ..) in
            ["queries", "month", "wide", "cores", "year", "windows", "small", "capture"]
                .into_iter()
                .flat_map(queries_of)
        {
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
