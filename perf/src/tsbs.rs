//! Runs the programs of the Time Series Benchmark Suite against several servers, and reads the
//! servers' CPU. `perf/run tsbs` generates the files: `data`, and `KIND.queries` for each kind.
//!
//! A server named `prometheus` only checks results. It cannot take Influx lines, and fails on
//! queries of several metrics, so it gets the first metric alone, by remote write.

use crate::compare::{self, Figures, Rows, Side, TURNS, Timed, are_equal};
use crate::options::Options;
use crate::queries;
use crate::record::Record;
use crate::workload::Bodies;
use m3_formats::remote_write::WriteRequestWriter;
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

/// Prometheus rejects samples that are an hour behind its newest one.
const PROMETHEUS_SPAN_MS: i64 = 30 * 60 * 1000;
const QUERY_PATH: &str = "/api/v1/query_range?";

/// What the data file has.
#[derive(Default)]
struct Data {
    names: Vec<String>,
    samples: u64,
    range_ms: (i64, i64),
    /// The samples of the first metric, by the tags of their series.
    first_metric: BTreeMap<String, Vec<(i64, f64)>>,
}

impl Data {
    fn read(file: &Path) -> Result<Self, String> {
        let describe = |error: std::io::Error| format!("{}: {error}", file.display());
        let mut data = Self::default();
        for line in BufReader::new(std::fs::File::open(file).map_err(describe)?).lines() {
            let line = line.map_err(describe)?;
            data.add(&line).ok_or_else(|| format!("not a line of cpu-only: {line:?}"))?;
        }
        Ok(data)
    }

    /// Adds a line such as `cpu,hostname=host_0 usage_user=58i,usage_idle=2i 1451606400000000000`.
    fn add(&mut self, line: &str) -> Option<()> {
        let (tags, rest) = line.strip_prefix("cpu,")?.split_once(' ')?;
        let (fields, time_ns) = rest.rsplit_once(' ')?;
        if self.names.is_empty() {
            let names = fields.split(',').filter_map(|field| field.split_once('='));
            self.names = names.map(|(name, _)| format!("cpu_{name}")).collect();
            self.range_ms = (i64::MAX, i64::MIN);
        }

        let time_ms = time_ns.parse::<i64>().ok()? / 1_000_000;
        let value = fields.split([',', '=']).nth(1)?.trim_end_matches('i').parse().ok()?;
        self.first_metric.entry(tags.to_owned()).or_default().push((time_ms, value));
        self.range_ms = (self.range_ms.0.min(time_ms), self.range_ms.1.max(time_ms));
        self.samples += self.names.len() as u64;
        Some(())
    }

    /// Fails unless the server has all samples.
    fn verify(&self, side: &Side) -> Result<(), String> {
        let (start_ms, end_ms) = self.range_ms;
        let bodies = Bodies { start_ms, end_ms, names: self.names.clone(), ..Bodies::default() };
        match queries::stored(&side.options, &side.target, &bodies, self.samples)? {
            stored if stored == self.samples => Ok(()),
            stored => {
                Err(format!("{} has {stored} of {} samples", side.options.name, self.samples))
            }
        }
    }

    fn send_first_metric(&self, side: &mut Side) -> Result<(), String> {
        for from_ms in (self.range_ms.0..=self.range_ms.1).step_by(PROMETHEUS_SPAN_MS as usize) {
            let mut writer = WriteRequestWriter::default();
            for (tags, samples) in &self.first_metric {
                let mut labels = vec![("__name__", self.names[0].as_str())];
                labels.extend(tags.split(',').filter_map(|tag| tag.split_once('=')));
                labels.sort_unstable();
                let [from, to] = [from_ms, from_ms + PROMETHEUS_SPAN_MS]
                    .map(|ms| samples.partition_point(|sample| sample.0 < ms));
                writer.push(&labels, &samples[from..to]);
            }

            let body = writer.body();
            let request = [side.target.write_head(body.len()).as_bytes(), &body].concat();
            let status = side.connection.exchange(&request)?;
            if status / 100 != 2 {
                return Err(format!("prometheus: loading: {}", side.connection.failure(status)));
            }
        }
        Ok(())
    }
}

/// Loads the servers with `--connections` workers, and with `--queries` compares and times queries.
pub(crate) fn run(options: &Options) -> Result<Vec<Record>, String> {
    let dir = options.data_dir.as_deref().ok_or("--data-dir is missing")?;
    let data = Data::read(&dir.join("data"))?;
    let mut sides = Side::all(options)?;
    let mut prometheus = sides.pop_if(|side| side.options.name == "prometheus");
    let before_s = compare::cpu_of(&sides)?;
    for side in &sides {
        let to = (side.options.url.as_str(), options.connections);
        run_program(options, "tsbs_load_victoriametrics", &dir.join("data"), to)?;
    }

    let load_us = compare::load_us(&sides, &before_s, data.samples)?;
    sides.iter().try_for_each(|side| data.verify(side))?;

    let mut figures = Vec::new();
    let mut confirmed = Vec::new();
    if let Some(prometheus) = &mut prometheus {
        data.send_first_metric(prometheus)?;
    }

    for (kind, paths) in kinds(dir)?.into_iter().filter(|_| options.queries > 0) {
        let describe = |error| format!("{kind}: {error}");
        // Selectors of one metric begin with its name.
        let is_single = paths.iter().all(|path| path.contains(&format!("%28{}", data.names[0])));
        if let Some(prometheus) = prometheus.as_mut().filter(|_| is_single) {
            confirm(&mut sides[0], prometheus, &paths).map_err(describe)?;
            confirmed.push(kind.clone());
        }

        let file = dir.join(format!("{kind}.queries"));
        let by_side = measure(options, &mut sides, &file, &paths).map_err(describe)?;
        figures.push(Figures { query: kind, by_side });
    }

    Ok(compare::records(&sides, &load_us, &figures, |record, side| {
        record.text("section", &options.section).text("name", &side.name);
        record.count("series", (data.first_metric.len() * data.names.len()) as u64);
        record.count("samples", data.samples).count("connections", options.connections as u64);
        if !confirmed.is_empty() {
            record.text("equal_to_prometheus", &confirmed.join(", "));
        }
    }))
}

/// Runs one of TSBS's programs on a file. Its loader retries for ever, hence the timeout.
fn run_program(
    options: &Options,
    name: &str,
    file: &Path,
    (url, workers): (&str, usize),
) -> Result<(), String> {
    let program = options.tsbs.as_deref().ok_or("--tsbs is missing")?.join(name);
    let mut command = Command::new("timeout");
    command.arg(options.seconds.to_string()).arg(program).arg("--file").arg(file);
    command.args(["--urls", url, "--workers", &workers.to_string()]).stdout(Stdio::null());
    let output = command.output().map_err(|error| format!("timeout: {error}"))?;
    let text: String = String::from_utf8_lossy(&output.stderr).chars().take(500).collect();
    let failure = || format!("{name} for {url}: {}: {text}", output.status);
    output.status.success().then_some(()).ok_or_else(failure)
}

/// The kinds of queries in a directory, with the paths of their requests.
fn kinds(dir: &Path) -> Result<BTreeMap<String, Vec<String>>, String> {
    let describe = |error: std::io::Error| format!("{}: {error}", dir.display());
    let mut kinds = BTreeMap::new();
    for entry in std::fs::read_dir(dir).map_err(describe)? {
        let entry = entry.map_err(describe)?;
        if let Some(kind) = entry.file_name().to_string_lossy().strip_suffix(".queries") {
            kinds.insert(kind.to_owned(), paths(&std::fs::read(entry.path()).map_err(describe)?));
        }
    }
    Ok(kinds)
}

/// The paths in a file of queries. It is in Go's gob format, where a zero byte follows each.
fn paths(file: &[u8]) -> Vec<String> {
    let text = String::from_utf8_lossy(file);
    let path = |(at, _)| text[at..].chars().take_while(char::is_ascii_graphic).collect();
    text.match_indices(QUERY_PATH).map(path).collect()
}

/// The result as PromQL has it, without the metric name.
fn unnamed(rows: &Rows) -> Rows {
    let row = |(labels, points): (&String, &Vec<(f64, f64)>)| {
        let mut labels: BTreeMap<String, String> = serde_json::from_str(labels).unwrap_or_default();
        labels.remove("__name__");
        (serde_json::json!(labels).to_string(), points.clone())
    };
    rows.iter().map(row).collect()
}

/// Fails unless Prometheus has the same results, apart from the metric name, which it drops.
fn confirm(side: &mut Side, prometheus: &mut Side, paths: &[String]) -> Result<(), String> {
    for path in paths {
        let ours = unnamed(&side.rows(path)?);
        // Before version 3 a range includes its left edge.
        let open = path.replace("%5B1m%5D", "%5B59999ms%5D").replace("%5B1h%5D", "%5B3599999ms%5D");
        if !are_equal(&ours, &prometheus.rows(&open)?) {
            return Err(format!("Prometheus has another result for {path}"));
        }
    }
    Ok(())
}

/// Compares the results of all queries in `file`, then times them. A server other than the first
/// may reject them.
fn measure(
    options: &Options,
    sides: &mut [Side],
    file: &Path,
    paths: &[String],
) -> Result<Vec<Timed>, String> {
    // Whether a server's results are equal; `None` once it has rejected a query.
    let mut are_same = vec![Some(true); sides.len()];

    for path in paths {
        let expected = sides[0].rows(path)?;
        if expected.is_empty() {
            return Err(format!("no result for {path}"));
        }

        for (side, is_same) in sides.iter_mut().zip(&mut are_same).skip(1) {
            let found = is_same.and_then(|_| side.rows(path).ok());
            *is_same = is_same.zip(found).map(|(is_same, found)| {
                // An earlier m3ring cannot keep names.
                let may_drop = side.options.name.starts_with("m3ring");
                is_same
                    && (are_equal(&expected, &found)
                        || may_drop && are_equal(&unnamed(&expected), &found))
            });
        }
    }

    let timed = |is: &Option<bool>| Timed { is_equal: *is == Some(true), ..Timed::default() };
    let mut by_side: Vec<_> = are_same.iter().map(timed).collect();

    for _ in 0..TURNS {
        for (at, side) in sides.iter().enumerate().filter(|(at, _)| are_same[*at].is_some()) {
            let url = format!("http://{}", side.target.address);
            let before_s = side.cpu_s()?;
            run_program(
                options,
                "tsbs_run_queries_victoriametrics",
                file,
                (&url, options.queries),
            )?;
            by_side[at].turns_ms.push((side.cpu_s()? - before_s) * 1000.0 / paths.len() as f64);
        }
    }

    Ok(by_side)
}

#[cfg(test)]
mod tests {
    use super::{Data, paths};

    #[test]
    fn the_files_of_tsbs_are_read() {
        let mut data = Data::default();
        assert!(
            data.add("cpu,hostname=h,rack=7 usage_user=58i,usage_idle=2i 5000000000").is_some()
        );
        assert!(data.add("mem,hostname=h free=1i 5000000000").is_none());
        assert_eq!(data.names, ["cpu_usage_user", "cpu_usage_idle"]);
        assert_eq!((data.samples, data.range_ms), (2, (5000, 5000)));
        assert_eq!(data.first_metric["hostname=h,rack=7"], [(5000, 58.0)]);

        let file = b"\x03GET\x01\xff\x9c/api/v1/query_range?a=1\0\xfe/api/v1/query_range?b=%5B\0";
        assert_eq!(paths(file), ["/api/v1/query_range?a=1", "/api/v1/query_range?b=%5B"]);
    }
}
