//! Prints the samples of a file.
//!
//! A block file is printed as OpenMetrics, which other databases import (`promtool tsdb
//! create-blocks-from openmetrics`). OpenMetrics has no native histograms, so they become comments.
//! A commit log segment refers to series by numbers that earlier segments may define, so its
//! entries are printed one by one.

use super::{BlockPath, DataFile, InspectError, read_segment};
use m3_metric::labels::{METRIC_NAME, iter_canonical};
use m3_metric::{Histogram, SeriesExemplar, Timestamp};
use m3_shard::commitlog::check::check;
use m3_shard::commitlog::{Entry, SegmentId};
use m3_shard::details::SeriesDetails;
use m3_shard::runs::Runs;
use std::fmt::Write as _;
use std::io::{self, Write};
use std::path::Path;

const ROWS_AT_ONCE: usize = 1024;

pub(super) async fn dump(file: &DataFile, out: &mut dyn Write) -> Result<(), InspectError> {
    match file {
        DataFile::Block(block) => dump_block(block, out).await,
        DataFile::Segment(path, id) => dump_segment(path, *id, out).await,
    }
}

async fn dump_block(block: &BlockPath, out: &mut dyn Write) -> Result<(), InspectError> {
    let failed = |source| InspectError::Block { path: block.path.clone(), source };
    let Some(open) = block.open().await.map_err(failed)? else {
        return Err(InspectError::NoFile(block.path.clone()));
    };

    let rows: Vec<u32> = (0..open.summary().series).collect();
    let mut runs = Runs::default();
    let mut labels = Vec::new();
    let mut histograms = Vec::new();

    for rows in rows.chunks(ROWS_AT_ONCE) {
        let loaded = open.load(rows, (i64::MIN, i64::MAX)).await.map_err(failed)?;
        for row in rows {
            runs.clear();
            loaded.read(*row, &mut runs).map_err(failed)?;
            runs.finalize();
            histograms.clear();
            runs.take_histograms(&mut histograms);
            open.labels_of(*row, &mut labels).map_err(failed)?;

            let series = series(&labels);
            for (ts_ns, value) in runs.times().iter().zip(runs.values()) {
                writeln!(out, "{series} {} {}", number(*value), seconds(*ts_ns))?;
            }

            for (ms, histogram) in &histograms {
                let at = seconds(ms.saturating_mul(1_000_000));
                writeln!(out, "# {series} {} {at}", content(histogram))?;
            }
        }
    }

    writeln!(out, "# EOF")?;
    Ok(())
}

/// Formats a series as OpenMetrics does.
fn series(canonical: &[u8]) -> String {
    let name = iter_canonical(canonical).find(|(name, _)| *name == METRIC_NAME);
    let name = name.map_or("", |(_, value)| value);
    let is_plain = !name.is_empty()
        && !name.starts_with(|c: char| c.is_ascii_digit())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_' || c == ':');
    let mut text = String::new();
    let mut between = "{";
    if is_plain {
        text.push_str(name);
    } else if !name.is_empty() {
        // Writing to a String cannot fail.
        let _ = write!(text, "{{{}", quoted(name));
        between = ",";
    }

    for (name, value) in iter_canonical(canonical).filter(|(name, _)| *name != METRIC_NAME) {
        let _ = write!(text, "{between}{name}={}", quoted(value));
        between = ",";
    }

    if between == "," {
        text.push('}');
    }
    text
}

fn quoted(text: &str) -> String {
    let escaped = text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
    format!("\"{escaped}\"")
}

fn number(value: f64) -> String {
    match value {
        f64::INFINITY => "+Inf".to_owned(),
        f64::NEG_INFINITY => "-Inf".to_owned(),
        _ => value.to_string(),
    }
}

/// Formats a native histogram: its schema, and the bucket counts by index.
fn content(histogram: &Histogram) -> String {
    let Histogram { schema, count, sum, zero_count, positive, negative, bounds, .. } = histogram;
    format!(
        "histogram schema {schema} count {count} sum {} zero {zero_count} positive {positive:?} \
         negative {negative:?} bounds {bounds:?}",
        number(*sum)
    )
}

/// Formats a timestamp as seconds since the epoch, without rounding.
fn seconds(ts_ns: i64) -> String {
    let sign = if ts_ns < 0 { "-" } else { "" };
    let ns = ts_ns.unsigned_abs();
    let text = format!("{sign}{}.{:09}", ns / 1_000_000_000, ns % 1_000_000_000);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

async fn dump_segment(path: &Path, id: SegmentId, out: &mut dyn Write) -> Result<(), InspectError> {
    let Some(bytes) = read_segment(path).await? else {
        return Err(InspectError::NoFile(path.to_owned()));
    };

    let mut written = Ok(());
    let report = check(id, &bytes, |entry| {
        if written.is_ok() {
            written = dump_entry(entry, out);
        }
    });
    written?;
    for (offset, what) in &report.corruption {
        writeln!(out, "# corruption at offset {offset}: {what}")?;
    }

    Ok(())
}

fn dump_entry(entry: &Entry<'_>, out: &mut dyn Write) -> io::Result<()> {
    match entry {
        Entry::Series { namespace, series: number, labels, .. } => {
            writeln!(out, "namespace {} series {number} is {}", namespace.0, series(labels))
        }
        Entry::Samples { namespace, samples } => {
            for sample in samples.clone().map_while(Result::ok) {
                let value = number(f64::from_bits(sample.bits));
                let at = seconds(sample.ts_ns);
                writeln!(out, "namespace {} series {} {value} {at}", namespace.0, sample.series)?;
            }
            Ok(())
        }
        Entry::Histogram { namespace, series, ts_ns, content: bytes } => {
            let text = Histogram::decode(&mut &**bytes)
                .map_or_else(|why| why.to_string(), |histogram| content(&histogram));
            writeln!(out, "namespace {} series {series} {text} {}", namespace.0, seconds(*ts_ns))
        }
        Entry::Stamp { namespace, stamp_ms } => {
            let stamp = seconds(stamp_ms.saturating_mul(1_000_000));
            writeln!(out, "namespace {} stamp {stamp} of the next entry", namespace.0)
        }
        Entry::Details { namespace, all } => {
            for SeriesDetails { series, ts_ns, details } in all {
                let start_ns = details.start_ms.saturating_mul(1_000_000);
                let at = seconds(*ts_ns);
                let start = seconds(start_ns);
                writeln!(out, "namespace {} series {series} start {start} {at}", namespace.0)?;
            }
            Ok(())
        }
        Entry::Exemplar { namespace, exemplar: SeriesExemplar { series: of, exemplar } } => {
            let value = number(exemplar.value());
            let at = seconds(exemplar.timestamp.0);
            let of = series(of.as_bytes());
            let own = series(exemplar.labels.as_bytes());
            writeln!(out, "namespace {} exemplar {own} {value} {at} of {of}", namespace.0)
        }
        Entry::Deletion { namespace, range_ns, series } => {
            let [from, to] = [range_ns.0, range_ns.1].map(|ns| Timestamp(ns).second());
            writeln!(out, "namespace {} series {series:?} deleted {from} to {to}", namespace.0)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{seconds, series};
    use m3_metric::Labels;

    #[test]
    fn series_and_times_are_written_as_openmetrics_has_them() {
        let text = |pairs: &[(&str, &str)]| {
            series(Labels::from_pairs(pairs.iter().copied()).unwrap().as_bytes())
        };
        assert_eq!(text(&[("__name__", "up")]), "up");
        assert_eq!(text(&[("__name__", "up"), ("a", "x\"\\\n")]), r#"up{a="x\"\\\n"}"#);
        assert_eq!(text(&[("__name__", "µ s"), ("a", "1")]), r#"{"µ s",a="1"}"#);
        assert_eq!(text(&[("a", "1"), ("b", "2")]), r#"{a="1",b="2"}"#);
        let times = [0, 1, 1_500_000_000, -1_000_000, 1_700_000_000_123_000_000];
        assert_eq!(times.map(seconds), ["0", "0.000000001", "1.5", "-0.001", "1700000000.123"]);
    }
}
