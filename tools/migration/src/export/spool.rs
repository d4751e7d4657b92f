//! Sorts an export by series in a temporary file.
//!
//! The node sends one day after the other. OpenMetrics wants each series in one place, and CSV
//! needs all label names for its first row. So the series are appended to a file as they come,
//! still compressed. Each record has the place of the previous one of its series, and memory holds
//! only the last place.

use super::output::unwritable;
use super::stream::{Stream, decode, malformed};
use crate::MigrationError;
use crate::error::io_error;
use hashbrown::HashMap;
use m3_formats::remote_read::response::{Unlimited, empty_series, normalize};
use m3_io::helper::{self, NewFile, PARTIAL, Source};
use m3_metric::Labels;
use m3_metric::labels::METRIC_NAME;
use m3_metric::value::Series;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};

/// A record begins with the offset of the previous one and the length of its own message.
const HEAD_BYTES: usize = 16;
const NO_RECORD: u64 = u64::MAX;

pub(super) struct Spool {
    file: Source,
    path: PathBuf,
    /// Each series with the offset of its last record, sorted by metric name and labels.
    pub series: Vec<(Labels, u64)>,
}

impl Spool {
    /// Stores a stream beside the file `near`, or else in the directory for temporary files.
    pub(super) fn fill(stream: Stream<'_>, near: Option<&Path>) -> Result<Self, MigrationError> {
        let name = format!("m3ring-export-{}", std::process::id());
        let path = near.and_then(Path::parent).map_or_else(std::env::temp_dir, Path::to_owned);
        let path = path.join(&name);
        let failed = |error| unwritable(Some(&path), error);
        let mut out = BufWriter::with_capacity(256 << 10, NewFile::create(&path).map_err(failed)?);

        // Without a name the file goes away however the process ends.
        let partial = path.with_file_name(name + PARTIAL);
        let file = Source::open(&partial).map_err(failed)?;
        helper::remove(&partial).map_err(failed)?;

        let mut last = HashMap::new();
        let mut offset = 0;
        stream.each_series(|message| {
            let labels = empty_series(message, &mut Unlimited).map_err(malformed)?.labels;
            let head = [last.insert(labels, offset).unwrap_or(NO_RECORD), message.len() as u64];
            offset += (HEAD_BYTES + message.len()) as u64;
            let written = out.write_all(head.map(u64::to_le_bytes).as_flattened());
            written.and_then(|()| out.write_all(message)).map_err(failed)
        })?;
        out.flush().map_err(failed)?;

        let mut series: Vec<(Labels, u64)> = last.into_iter().collect();
        series.sort_unstable_by(|(a, _), (b, _)| {
            a.get(METRIC_NAME).cmp(&b.get(METRIC_NAME)).then_with(|| a.cmp(b))
        });
        Ok(Self { file, path, series })
    }

    /// Calls `each` with the parts of the series whose last record is at `last`, in order of time.
    pub(super) fn read(
        &self,
        mut last: u64,
        mut each: impl FnMut(&Series) -> Result<(), MigrationError>,
    ) -> Result<(), MigrationError> {
        let failed = |error| io_error("read", &self.path)(error);
        let mut records = Vec::new();
        while last != NO_RECORD {
            let mut head = [[0; 8]; 2];
            self.file.read_exact_at(head.as_flattened_mut(), last).map_err(failed)?;
            let [previous, len] = head.map(u64::from_le_bytes);
            records.push((std::mem::replace(&mut last, previous) + HEAD_BYTES as u64, len));
        }

        let mut message = Vec::new();
        let mut part = Series::default();

        for (offset, len) in records.into_iter().rev() {
            message.resize(len as usize, 0);
            self.file.read_exact_at(&mut message, offset).map_err(failed)?;

            let mut next = decode(&message)?;
            // Series overlap if a restriction has removed the labels in which they differ.
            let ends = part.points.last().zip(next.points.first());
            if ends.is_some_and(|(last, first)| first.0 <= last.0) {
                part.points.append(&mut next.points);
                part.histograms.append(&mut next.histograms);
                normalize(&mut part);
            } else {
                each(&std::mem::replace(&mut part, next))?;
            }
        }

        each(&part)
    }
}
