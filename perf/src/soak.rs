//! The soak test: writes and queries at a steady rate for a long time, and fails if resource usage
//! or latency grows. `perf/soak` runs the node, with a clock that goes faster than real time.
//! [`cluster`] and [`year`] are the other soak tests.
//!
//! A *round* writes one sample of every series. The rounds are grouped into *turns*, and each turn
//! gives a row of figures. In the first third of the turns, the retention and the caches fill. The
//! figures of the last third must then be about the same as those of the middle third.

pub(crate) mod cluster;
mod growth;
mod listener;
mod node;
pub(crate) mod year;

use crate::client::{Connection, Target};
use crate::latencies::Latencies;
use crate::options::Options;
use crate::process::{self, Usage};
use crate::queries;
use crate::workload::encode::Chunk;
use crate::workload::model::{Model, SERIES_PER_TARGET};
use growth::{Figure, Row};
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::{Duration, Instant};

const MIB: f64 = 1_048_576.0;
/// After each turn, the samples of `up` in this many past turns are counted. That reaches back far
/// enough to read block files.
const COUNTED_TURNS: usize = 3;

/// The columns of a row. The first are the values of [`Soak::levels`], in that order, each averaged
/// over the rounds of a turn. The latencies follow.
const FIGURES: [Figure; 11] = [
    Figure("anonymous MiB", 1.1, 8.0),
    Figure("disk MiB", 1.1, 8.0),
    Figure("open files", 1.1, 4.0),
    Figure("tasks", 1.1, 4.0),
    Figure("series", 1.1, 0.0),
    Figure("downsampled series", 1.1, 0.0),
    Figure("write p50 ms", 1.5, 2.0),
    Figure("write p99 ms", 2.0, 50.0),
    Figure("query p50 ms", 1.5, 2.0),
    Figure("query p99 ms", 2.0, 50.0),
    Figure("behind s", 1.0, 5.0),
];
const GAUGES: [&str; 4] =
    ["process_open_fds", "m3ring_tasks", "m3ring_series", "m3ring_downsample_series"];
/// Counters that must rise in the last third. Otherwise the run has not tested what it is meant to.
const ACTIVITIES: [&str; 6] = [
    "m3ring_flushes_total",
    "m3ring_block_files_merged_total",
    "m3ring_expired_bytes_total",
    "m3ring_series_left_total",
    "m3ring_downsample_values_total",
    "m3ring_backup_bytes_total",
];
const FAILURES: [&str; 3] =
    ["m3ring_flush_failures_total", "m3ring_backup_failures_total", "m3ring_request_panics_total"];

struct Soak<'a> {
    options: &'a Options,
    target: Target,
    metrics: Target,
    pid: u32,
    data_dir: &'a Path,
    model: Model,
    begun: Instant,
    /// The real time that a round takes.
    round: Duration,
    /// The end of the last round that was sent.
    newest_ms: AtomicI64,
}

pub(crate) fn run(options: &Options) -> Result<(), String> {
    let turns = options.rounds / options.turn;
    let (Some(pid), Some(data_dir)) = (options.pid, &options.data_dir) else {
        return Err("soak wants --pid and --data-dir".to_owned());
    };
    if options.rate <= 0.0 || turns < 3 || !options.series.is_multiple_of(SERIES_PER_TARGET) {
        return Err(format!(
            "soak wants a --rate, --rounds for three turns, and --series in units of \
             {SERIES_PER_TARGET}"
        ));
    }
    process::pin(options.cpu);
    let target = Target::parse(&options.url)?;
    let metrics = Target::parse(&options.other_url)?;
    let mut model = Model::new(options);
    let mut lanes: Vec<Vec<Chunk>> = (0..options.connections).map(|_| Vec::new()).collect();
    for (at, first) in (0..options.series).step_by(options.batch).enumerate() {
        let chunk = Chunk::new(&model, first..options.series.min(first + options.batch));
        lanes[at % options.connections].push(chunk);
    }
    // Each round of writes, with one sample of every series, begins 1 ms after a whole second. So
    // the range of a query, which ends at a whole second, never contains only a part of a round.
    model.start_ms = sum(&scrape(&metrics, "")?, "m3ring_clock_seconds")? as i64 * 1000 + 1;
    let begun = Instant::now();
    let newest_ms = AtomicI64::new(model.start_ms);
    let round = Duration::from_secs_f64(options.series as f64 / options.rate);
    let soak = Soak { options, target, metrics, pid, data_dir, model, begun, round, newest_ms };

    growth::print_head([&["turn"][..], &FIGURES.map(|figure| figure.0), &["CPUs"]].concat());
    let mut rows = Vec::new();
    let mut before = String::new();
    for turn in 0..turns {
        if turn == turns - turns / 3 {
            before = scrape(&soak.metrics, "")?;
        }
        let begun = Instant::now();
        let cpu_s = process::exact_cpu_s(pid)?;
        let rounds = turn * options.turn..(turn + 1) * options.turn;
        let row = soak.turn(&mut lanes, rounds.clone())?;
        soak.count_samples(rounds.end)?;
        let cpus = (process::exact_cpu_s(pid)? - cpu_s) / begun.elapsed().as_secs_f64();
        let cells: Vec<_> = row.iter().map(|value| format!("{value:.1}")).collect();
        println!("| {turn} | {} | {cpus:.2} |", cells.join(" | "));
        rows.push(row);
    }
    let after = scrape(&soak.metrics, "")?;
    let mut failures = growths(&rows);
    for name in ACTIVITIES {
        if sum(&after, name)? <= sum(&before, name)? {
            failures.push(format!("{name} has not grown in the last third"));
        }
    }
    for name in FAILURES {
        if sum(&after, name)? > 0.0 {
            failures.push(format!("{name} is not 0"));
        }
    }
    verdict(&failures)
}

impl Soak<'_> {
    /// Writes one sample of every series for each of `rounds`, while dashboards query. Returns the
    /// node's resource usage and latencies during that time, in the order of [`FIGURES`].
    fn turn(&self, lanes: &mut [Vec<Chunk>], rounds: Range<usize>) -> Result<Vec<f64>, String> {
        let is_done = AtomicBool::new(false);
        let mut levels = Vec::new();
        let mut writes = Latencies::default();

        let (written, queried) = std::thread::scope(|scope| {
            let querying =
                scope.spawn(|| queries::run(self.options, &self.target, &self.newest_ms, &is_done));
            let writing = lanes.iter_mut().map(|lane| scope.spawn(|| self.write(lane, &rounds)));
            let writing: Vec<_> = writing.collect();
            for round in rounds.clone() {
                self.sleep_until(round as f64 + 0.5);
                levels.push(self.levels());
            }

            let written = writing.into_iter().map(|lane| lane.join().expect("a sender panicked"));
            let written: Vec<_> = written.collect();
            is_done.store(true, Ordering::Relaxed);
            (written, querying.join().expect("a query thread panicked"))
        });

        let behind = self.begun.elapsed().saturating_sub(self.round.mul_f64(rounds.end as f64));
        for lane in written {
            writes.add(&lane?);
        }

        let queried = queried?;
        let levels = levels.into_iter().collect::<Result<Vec<_>, _>>()?;
        if let Some(error) = queried.first_error {
            return Err(error);
        }

        let mean = |at: usize| levels.iter().map(|all| all[at]).sum::<f64>() / levels.len() as f64;
        let mut row: Vec<f64> = (0..levels[0].len()).map(mean).collect();
        for latencies in [writes, queried.latency] {
            row.extend([0.5, 0.99].map(|quantile| latencies.quantile_ms(quantile)));
        }

        row.push(behind.as_secs_f64());
        Ok(row)
    }

    fn sleep_until(&self, rounds: f64) {
        std::thread::sleep(self.round.mul_f64(rounds).saturating_sub(self.begun.elapsed()));
    }

    /// In each of `rounds`, sends one write request for each group of series in `lane`. The
    /// requests use one connection, and are evenly spaced within the round.
    fn write(&self, lane: &mut [Chunk], rounds: &Range<usize>) -> Result<Latencies, String> {
        let mut connection = Connection::open(&self.target)?;
        let mut latencies = Latencies::default();
        let mut message = Vec::new();
        let count = lane.len();

        for round in rounds.clone() {
            for (at, chunk) in lane.iter_mut().enumerate() {
                let body = chunk.encode(&self.model, round, &mut message, &self.target);
                self.sleep_until(round as f64 + at as f64 / count as f64);
                let sent = Instant::now();
                match connection.exchange(&body.request)? {
                    200..300 => latencies.record(sent.elapsed()),
                    status => return Err(format!("a write: {}", connection.failure(status))),
                }
            }
            self.newest_ms.fetch_max(self.start_ms(round + 1), Ordering::Relaxed);
        }

        Ok(latencies)
    }

    const fn start_ms(&self, round: usize) -> i64 {
        self.model.start_ms + self.model.round_ms * round as i64
    }

    fn levels(&self) -> Result<Vec<f64>, String> {
        let bytes = [Usage::of(self.pid)?.anonymous, process::disk_bytes(self.data_dir)];
        let metrics = scrape(&self.metrics, "")?;
        let gauges = GAUGES.into_iter().map(|name| sum(&metrics, name));
        bytes.into_iter().map(|bytes| Ok(bytes as f64 / MIB)).chain(gauges).collect()
    }

    /// Fails unless every target has a sample of `up` for each of the last rounds of writes before
    /// the round number `end`.
    fn count_samples(&self, end: usize) -> Result<(), String> {
        let Self { options, target, model, .. } = self;
        let rounds = end.min(COUNTED_TURNS * options.turn);
        let query = format!("sum(count_over_time(up[{}ms]))", model.round_ms * rounds as i64);
        let mut connection = Connection::open(target)?;
        let time_s = self.start_ms(end) / 1000;
        let found = queries::number(&mut connection, options, target, &query, time_s)? as usize;
        match rounds * options.series / SERIES_PER_TARGET {
            expected if expected == found => Ok(()),
            expected => Err(format!("{query} is {found}, not {expected}")),
        }
    }
}

fn verdict(failures: &[String]) -> Result<(), String> {
    if failures.is_empty() { Ok(()) } else { Err(failures.join("; ")) }
}

fn now_s() -> f64 {
    unix_s(jiff::Timestamp::now())
}

fn unix_s(time: jiff::Timestamp) -> f64 {
    time.as_duration().as_secs_f64()
}

/// Replaces a file atomically, so that a reader never sees it half written.
fn replace_file(path: &Path, text: &str) -> Result<(), String> {
    let new = path.with_extension("new");
    let replaced = std::fs::write(&new, text).and_then(|()| std::fs::rename(&new, path));
    replaced.map_err(|e| format!("{}: {e}", path.display()))
}

fn scrape(metrics: &Target, headers: &str) -> Result<String, String> {
    let mut connection = Connection::open(metrics)?;
    match connection.exchange(metrics.get_with(&metrics.path, headers).as_bytes())? {
        200 => Ok(String::from_utf8_lossy(connection.body()).into_owned()),
        status => Err(format!("{}: {}", metrics.path, connection.failure(status))),
    }
}

/// The sum of a family's samples in an exposition.
fn sum(exposition: &str, family: &str) -> Result<f64, String> {
    let value = |line: &str| {
        let rest = line.strip_prefix(family).filter(|rest| rest.starts_with([' ', '{']))?;
        rest.rsplit(' ').next()?.parse::<f64>().ok()
    };
    let sum = exposition.lines().filter_map(value).reduce(|sum, value| sum + value);
    // A family with labels has no sample until there is something to count.
    let sum = sum.or_else(|| exposition.contains(&format!("# TYPE {family} ")).then_some(0.0));
    sum.ok_or_else(|| format!("the node has no metric {family}"))
}

/// Describes each measurement, such as memory or latency, that has grown too much from the middle
/// third of the run to the last third.
fn growths(rows: &[Row]) -> Vec<String> {
    let third = rows.len() / 3;
    let (middle, last) = rows[rows.len() - 2 * third..].split_at(third);
    growth::growths(&FIGURES, &[middle], &[last])
}

#[cfg(test)]
mod tests {
    use super::{FIGURES, growths};

    #[test]
    fn steady_growth_fails_but_warming_up_and_a_spike_do_not() {
        for (at, figure) in FIGURES.iter().enumerate() {
            let failures = |value: fn(u32) -> u32| {
                let row =
                    |turn| (0..FIGURES.len()).map(move |of| if of == at { value(turn) } else { 9 });
                growths(&Vec::from_iter((0..24).map(|turn| row(turn).map(f64::from).collect())))
            };
            assert!(failures(|turn| 100 * turn.min(7)).is_empty());
            assert!(failures(|turn| if turn == 20 { 9000 } else { 100 }).is_empty());
            let found = failures(|turn| turn.pow(3));
            assert!(found.len() == 1 && found[0].starts_with(figure.0), "{found:?}");
        }
    }
}
