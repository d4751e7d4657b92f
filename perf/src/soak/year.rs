//! The soak test of a year: a standalone node with churn, retention, deletions and a bucket.
//!
//! The node's clock and its uptime advance in steps of half a day, so every grace period can keep
//! its default. The node reads the offset of both from the file `clock`. Its configuration is in
//! `perf/soak`, and keeps no data for more than [`WINDOWS_DAYS`], so all figures must level off.

mod storage;

use super::growth::{self, Figure, Row};
use super::node::{self, Namespace, Node, RAW, Samples};
use super::{MIB, listener, now_s, replace_file, sum, verdict};
use crate::options::Options;
use crate::process::{self, Usage};
use crate::queries::escape;
use serde_json::Value;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use storage::Storage;

const HOUR_S: i64 = 3600;
const DAY_S: i64 = 24 * HOUR_S;
const STEP_S: i64 = DAY_S / 2;
const SAMPLE_EVERY_S: i64 = HOUR_S / 2;
/// The real time that the node's background jobs get after each step.
const STEP_PAUSE: Duration = Duration::from_millis(1100);
/// How long the node may reject a write after a step, or downsampling may take to catch up.
const PATIENCE: Duration = Duration::from_secs(60);

/// The number of new pods on each day. Each pod has [`POD_SERIES`] series.
const PODS: usize = 20;
const POD_SERIES: usize = 10;
/// Each day has a series for a new user, which is deleted this many days later.
const DELETE_AFTER_DAYS: i64 = 3;
/// Series that are written all year, with the days for which they are kept.
const RETENTIONS: [(&str, i64); 3] =
    [("steady{env=\"dev\"}", 7), ("steady{env=\"prod\"}", 60), ("slo_objective", 90)];
const WINDOWS_DAYS: i64 = 120;
const WINDOWS: Namespace = Namespace {
    name: "hours",
    retention: "2880h",
    block: "48h",
    buffer: "10m",
    resolution: Some("1h"),
    takes_all: false,
};

const ROW_EVERY_DAYS: i64 = 20;
/// The rows of these days are the baseline, with which the last three rows are compared. All
/// retentions have passed by then.
const LEVEL_DAYS: [i64; 2] = [160, 240];
const GROWTH_DAYS_MIN: i64 = 300;

const fn figure(name: &'static str) -> Figure {
    Figure(name, 1.3, 20.0)
}

const GAUGES: [&str; 5] = [
    "process_open_fds",
    "m3ring_series",
    "m3ring_tasks",
    "m3ring_hidden_files",
    "m3ring_bucket_stale_claims",
];
/// In the order of [`Year::measure`].
const FIGURES: [Figure; 23] = [
    figure("resident MiB"),
    figure("threads"),
    figure("open files"),
    figure("series"),
    figure("tasks"),
    figure("hidden files"),
    figure("stale claims"),
    figure("lines of metrics"),
    figure("block files"),
    figure("block KiB"),
    figure("log files"),
    figure("log KiB"),
    figure("KV files"),
    figure("KV KiB"),
    figure("backup files"),
    figure("backup KiB"),
    figure("tombstone bytes"),
    figure("objects"),
    figure("claims"),
    figure("instant query CPU ms"),
    figure("range query CPU ms"),
    figure("lookup CPU ms"),
    figure("pods"),
];

struct Year<'a> {
    node: Node,
    dir: &'a Path,
    storage: Arc<Storage>,
    /// The real time at the beginning.
    start_s: i64,
}

pub(crate) fn run(options: &Options) -> Result<(), String> {
    let dir = options.data_dir.as_deref().ok_or("soak-year wants --data-dir")?;
    let node = Node::all(options, dir)?.remove(0);
    let year = Year { node, dir, storage: Arc::default(), start_s: now_s() as i64 };
    let storage = Arc::clone(&year.storage);
    listener::serve(&options.listen, move |request| storage.respond(request))?;

    year.set_clock(0)?;
    year.node.start("/ready")?;
    year.node.create(&WINDOWS, "")?;

    growth::print_head(["day"].into_iter().chain(FIGURES.map(|figure| figure.0)));
    let mut rows = Vec::new();
    let mut failures = Vec::new();
    for day in 1..=options.days {
        year.pass(day).map_err(|why| format!("day {day}: {why}"))?;

        if day % ROW_EVERY_DAYS == 0 {
            year.wait_for_windows()?;
            let row = year.measure(day)?;
            growth::print_row(&day.to_string(), &row);
            rows.push(row);
            failures.extend(year.check_samples(day)?.iter().map(|why| format!("day {day}: {why}")));
        }
        if options.restart_days > 0 && day % options.restart_days == 0 {
            year.node.stop()?;
            year.node.start("/ready")?;
        }
    }

    if options.days < GROWTH_DAYS_MIN {
        println!("\nGrowth is not checked, which takes {GROWTH_DAYS_MIN} days.");
    } else {
        let parts = Vec::from_iter(rows.chunks(1));
        let [first, last] = LEVEL_DAYS.map(|day| (day / ROW_EVERY_DAYS - 1) as usize);
        failures.extend(growth::growths(&FIGURES, &parts[first..=last], &parts[parts.len() - 3..]));
    }
    verdict(&failures)
}

impl Year<'_> {
    fn set_clock(&self, ahead_s: i64) -> Result<(), String> {
        self.storage.ahead_s.store(ahead_s, Ordering::SeqCst);
        replace_file(&self.dir.join("clock"), &format!("+{ahead_s}"))
    }

    /// The timestamp of the first sample. It is a minute before a half hour, so that no sample is
    /// on the boundary of a downsampling window.
    const fn first_sample_s(&self) -> i64 {
        (self.start_s / SAMPLE_EVERY_S + 1) * SAMPLE_EVERY_S - 60
    }

    /// Writes the samples of a day, counted from 1, and moves the clock to its end.
    fn pass(&self, day: i64) -> Result<(), String> {
        for ahead_s in [day * DAY_S - STEP_S, day * DAY_S] {
            let samples = samples(day, self.first_sample_s() + ahead_s - STEP_S);
            let request = self.node.write_request(&samples, "");
            retry(|| node::send(&self.node.api, &request))?;

            if ahead_s == day * DAY_S && day > DELETE_AFTER_DAYS {
                let selector = escape(&format!("visits{{user=\"{}\"}}", day - DELETE_AFTER_DAYS));
                let path = format!("/api/v1/admin/tsdb/delete_series?match%5B%5D={selector}");
                self.node.post(&path, "", &Value::Null)?;
            }

            self.set_clock(ahead_s)?;
            // Wakes the node, since an idle node notices the new time only when it wakes.
            retry(|| self.node.get("/health", ""))?;
            std::thread::sleep(STEP_PAUSE);
        }
        Ok(())
    }

    /// Waits up to [`PATIENCE`] for downsampling to catch up. With so fast a clock it may stay
    /// behind, which is no failure as long as it leaves no gap.
    fn wait_for_windows(&self) -> Result<(), String> {
        let begun = Instant::now();
        loop {
            std::thread::sleep(3 * STEP_PAUSE);
            let behind_s = sum(&self.node.metrics("")?, "m3ring_downsample_behind_seconds")?;
            if behind_s < DAY_S as f64 || begun.elapsed() > PATIENCE {
                return Ok(());
            }
        }
    }

    /// The node's resource usage and query costs at the end of `day`, in the order of [`FIGURES`].
    fn measure(&self, day: i64) -> Result<Row, String> {
        let pid = self.node.pid()?;
        let usage = Usage::of(pid)?;
        let mut row = vec![usage.resident as f64 / MIB, usage.threads as f64];

        let metrics = self.node.metrics("")?;
        for name in GAUGES {
            row.push(sum(&metrics, name)?);
        }
        row.push(metrics.lines().count() as f64);

        let own = ["blocks", "commitlog", "kv"].map(|name| self.node.dir.join(name));
        for dir in own.into_iter().chain([self.dir.join("backups")]) {
            let entries = process::entries(&dir);
            let bytes: u64 = entries.iter().map(|entry| entry.bytes).sum();
            row.extend([entries.len() as f64, bytes as f64 / 1024.0]);
        }
        let mut tombstones = process::entries(&self.node.dir);
        tombstones.retain(|entry| entry.name.starts_with("tombstones"));
        row.push(tombstones.iter().map(|entry| entry.bytes).sum::<u64>() as f64);
        row.extend(["objects", "claims"].map(|folder| self.storage.count(folder) as f64));

        let now_s = self.start_s + day * DAY_S;
        let busiest = "sum(max_over_time(requests[6h]))";
        let mut response = Value::Null;
        for path in [
            node::query_path("count(last_over_time(requests[1h]))", now_s) + "&nocache=1",
            node::range_path(busiest, now_s - 30 * DAY_S, now_s, 6 * HOUR_S) + "&nocache=1",
            "/api/v1/label/pod/values".to_owned(),
        ] {
            let before_s = process::exact_cpu_s(pid)?;
            response = self.node.get(&path, "")?;
            row.push((process::exact_cpu_s(pid)? - before_s) * 1000.0);
        }
        row.push(node::items(&response["data"]).len() as f64);

        assert_eq!(row.len(), FIGURES.len());
        Ok(row)
    }

    /// Says which samples are missing at the end of a day, and which should be gone.
    fn check_samples(&self, day: i64) -> Result<Vec<String>, String> {
        let now_s = self.start_s + day * DAY_S;
        let ask =
            |query: &str, headers: &str| self.node.get(&node::query_path(query, now_s), headers);
        let mut failures = Vec::new();

        for (selector, kept_days) in RETENTIONS {
            let response = ask(&format!("count_over_time({selector}[200d])"), RAW)?;
            let found = node::number_of(&response).unwrap_or_default();
            // The bounds are loose, because the node's clock also advances in real time, and
            // samples expire with a delay.
            let least = ((day.min(kept_days) * DAY_S - STEP_S) / SAMPLE_EVERY_S - 6) as f64;
            let most = ((kept_days + 2) * DAY_S / SAMPLE_EVERY_S) as f64;
            if !(least..=most).contains(&found) {
                failures.push(format!("{selector} has {found} samples, not {least} to {most}"));
            }
        }

        let response = ask("steady{job=\"node\"}[200d]", &node::policy_headers("1h:2880h"))?;
        let points = node::series_of(&response).iter().flat_map(node::points_of);
        let ends = Vec::from_iter(points.map(|(time_s, _)| time_s as i64));
        let begin_s = (self.first_sample_s() + 2 * HOUR_S).max(now_s - (WINDOWS_DAYS - 1) * DAY_S);
        if ends.first().is_none_or(|first_s| *first_s > begin_s) {
            failures.push(format!("the windows begin at {:?}, not by {begin_s}", ends.first()));
        }
        if let Some(gap) = ends.windows(2).find(|pair| pair[1] - pair[0] != HOUR_S) {
            failures.push(format!("the windows have a gap: {gap:?}"));
        }

        let response = ask("count(count_over_time(visits[200d]))", "")?;
        let users = node::number_of(&response).unwrap_or_default();
        if users != DELETE_AFTER_DAYS as f64 {
            failures.push(format!("{users} users are left, not {DELETE_AFTER_DAYS}"));
        }
        Ok(failures)
    }
}

/// The samples to write for the half day that begins at `first_s`. Some series exist only on this
/// `day`.
fn samples(day: i64, first_s: i64) -> Samples {
    let mut samples = Samples::default();
    let mut push = |labels: &[(&str, &str)]| {
        for time_s in (first_s..first_s + STEP_S).step_by(SAMPLE_EVERY_S as usize) {
            samples.push(labels, time_s, (time_s % 10_007) as f64);
        }
    };

    // Tenants come and go too.
    let team = format!("team-{}", day / 10);
    for number in 0..PODS {
        let pod = format!("pod-{day}-{number}");
        for route in 0..POD_SERIES {
            let env = ["dev", "prod"][route % 2];
            let route = route.to_string();
            let name = ("__name__", "requests");
            push(&[name, ("env", env), ("pod", &pod), ("route", &route), ("team", &team)]);
        }
        push(&[("__name__", "node_load"), ("job", "node"), ("host", &number.to_string())]);
    }

    for label in [("env", "dev"), ("env", "prod"), ("job", "node")] {
        push(&[("__name__", "steady"), label]);
    }
    push(&[("__name__", "slo_objective")]);
    push(&[("__name__", "visits"), ("user", &day.to_string())]);
    samples
}

/// Retries a request for up to [`PATIENCE`], since a step of the clock makes all of the node's
/// timeouts expire.
fn retry(send: impl Fn() -> Result<Value, String>) -> Result<Value, String> {
    let begun = Instant::now();
    loop {
        match send() {
            Err(_) if begun.elapsed() < PATIENCE => std::thread::sleep(STEP_PAUSE / 4),
            result => return result,
        }
    }
}
