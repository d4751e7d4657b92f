//! Writes an export as Prometheus' TSDB blocks, one for each day in UTC.
//!
//! The blocks wait in a directory that Prometheus ignores, until the last one is complete.

use super::output::unwritable;
use super::stream::{Stream, decode, malformed};
use super::{ExportCounts, SeriesCounter};
use crate::{BlockWriter, MigrationError, Sink};
use m3_io::{blocking, helper};
use std::path::{Path, PathBuf};

const DAY_MS: i64 = 86_400_000;
/// The name of the directory for blocks that wait.
const WAITING: &str = "export.partial";

/// Removes a directory when it is dropped.
struct Waiting(PathBuf);

impl Drop for Waiting {
    fn drop(&mut self) {
        // It is empty after a success, and the next export removes what stays after a failure.
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// Rejects a directory with contents: its blocks might have the same samples, or a server own it.
pub(super) fn check_unused(dir: &Path) -> Result<(), MigrationError> {
    let entries = blocking::list_dir(dir).unwrap_or_default();
    if entries.iter().all(|entry| [WAITING, "lost+found"].contains(&entry.name.as_str())) {
        return Ok(());
    }
    let why = "it is not empty: export to a new directory, and move the blocks from there";
    Err(MigrationError::Unsuitable { name: dir.display().to_string(), why: why.to_owned() })
}

pub(super) fn write(stream: Stream<'_>, dir: &Path) -> Result<ExportCounts, MigrationError> {
    let failed = |error| unwritable(Some(dir), error);
    drop(Waiting(dir.join(WAITING)));
    blocking::create_dir_all(dir).map_err(failed)?;

    let waiting = Waiting(dir.join(WAITING));
    let mut series_counter = SeriesCounter::default();
    let mut written = Vec::new();
    let mut open: Option<(i64, BlockWriter)> = None;
    let mut times_ms = Vec::new();
    let mut values = Vec::new();

    stream.each_series(|message| {
        let series = decode(message)?;
        let first_ms = series.points.first().map(|(ms, _)| *ms);
        let first_ms = first_ms.or(series.histograms.first().map(|(ms, _)| *ms));
        let day = first_ms.ok_or_else(|| malformed("a series has no samples"))?.div_euclid(DAY_MS);
        if let Some((_, writer)) = open.take_if(|(open_day, _)| *open_day != day) {
            written.extend(writer.finish()?);
        }

        let (_, writer) = match &mut open {
            Some(open) => open,
            None => {
                let start_ms = day.saturating_mul(DAY_MS);
                let times_ms = start_ms..start_ms.saturating_add(DAY_MS);
                open.insert((day, BlockWriter::create(&waiting.0, times_ms)?))
            }
        };

        let labels = series.labels.as_bytes();
        series_counter.add(labels);
        times_ms.clear();
        values.clear();
        times_ms.extend(series.points.iter().map(|(ms, _)| *ms));
        values.extend(series.points.iter().map(|(_, value)| *value));
        writer.floats(labels, &times_ms, &values)?;
        writer.histograms(labels, &series.histograms)
    })?;

    if let Some((_, writer)) = open {
        written.extend(writer.finish()?);
    }

    let mut counts = ExportCounts { series: series_counter.count(), ..ExportCounts::default() };
    for block in written {
        let name = block.path.file_name().unwrap_or_default();
        helper::rename(&block.path, &dir.join(name)).map_err(failed)?;
        counts.blocks += 1;
        counts.samples += block.samples;
        counts.bytes += block.bytes;
    }

    helper::sync_dir(dir).map_err(failed)?;
    Ok(counts)
}
