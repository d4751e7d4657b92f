//! Writes an export as CSV or as OpenMetrics, one series after the other.

use super::ExportCounts;
use super::output::Output;
use super::spool::Spool;
use crate::MigrationError;
use m3_formats::export::csv::{CsvWriter, TIME, VALUE};
use m3_formats::export::{push_seconds, push_series};
use m3_formats::number::push_number;
use m3_metric::is_stale;
use m3_metric::labels::METRIC_NAME;
use std::collections::BTreeSet;

pub(super) fn write_csv(spool: &Spool, out: &mut Output) -> Result<ExportCounts, MigrationError> {
    let mut names = BTreeSet::new();
    for (labels, _) in &spool.series {
        names.extend(labels.iter().map(|(name, _)| name).filter(|name| *name != METRIC_NAME));
    }

    if let Some(name) = [TIME, VALUE].into_iter().find(|name| names.contains(name)) {
        let why = "CSV has a column of that name already: export these series as jsonl".to_owned();
        return Err(MigrationError::Unsuitable { name: format!("the label {name}"), why });
    }

    let names = [METRIC_NAME].into_iter().chain(names).map(str::to_owned);
    let mut writer = CsvWriter::for_spreadsheet(names);
    let mut row = String::new();
    writer.push_header(&mut row);
    out.write(row.as_bytes())?;

    let mut counts = ExportCounts::default();
    for (labels, last) in &spool.series {
        let before = counts.samples;
        writer.set_series(labels);

        spool.read(*last, |part| {
            counts.samples += part.points.len() as u64;
            counts.omitted_histograms += part.histograms.len() as u64;
            part.points.iter().try_for_each(|(ms, value)| {
                row.clear();
                writer.push_row(&mut row, *ms, *value);
                out.write(row.as_bytes())
            })
        })?;
        counts.series += u64::from(counts.samples > before);
    }

    Ok(counts)
}

/// Each metric name is a family of the type unknown, which needs no line of its own.
pub(super) fn write_open_metrics(
    spool: &Spool,
    out: &mut Output,
) -> Result<ExportCounts, MigrationError> {
    let mut counts = ExportCounts::default();
    let mut line = String::new();

    for (labels, last) in &spool.series {
        line.clear();
        push_series(&mut line, labels);
        line.push(' ');

        let name_len = line.len();
        let before = counts.samples;
        let has_name = labels.get(METRIC_NAME).is_some();

        spool.read(*last, |part| {
            counts.omitted_histograms += part.histograms.len() as u64;
            for (ms, value) in &part.points {
                if !has_name {
                    counts.omitted_nameless += 1;
                } else if is_stale(*value) {
                    // As NaN it would be a sample, and spoil every aggregation over it.
                    counts.omitted_markers += 1;
                } else {
                    counts.samples += 1;
                    line.truncate(name_len);
                    push_number(&mut line, *value);
                    line.push(' ');
                    push_seconds(&mut line, *ms);
                    line.push('\n');
                    out.write(line.as_bytes())?;
                }
            }

            Ok(())
        })?;
        counts.series += u64::from(counts.samples > before);
    }

    out.write(b"# EOF\n")?;
    Ok(counts)
}
