//! `m3ring export`: writes what the node's export endpoint streams to a file or to TSDB blocks.
//!
//! JSON lines are copied as they come. All other formats are made from the frames of a streamed
//! remote read, which hold every sample exactly.
//!
//! Always holds: a file gets its name only when the export is complete, and replaces no other. What
//! a format cannot hold is counted.

mod blocks;
mod output;
mod spool;
mod stream;
mod text;

use crate::MigrationError;
use hashbrown::HashSet;
use memchr::memmem;
use output::Output;
use std::hash::BuildHasher;
use std::io::Read;
use std::path::Path;
use stream::Stream;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExportFormat {
    JsonLines,
    Csv,
    OpenMetrics,
    /// Prometheus' TSDB blocks, one for each day.
    Blocks,
}

/// What an export has written, and what its format cannot hold.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ExportCounts {
    pub series: u64,
    /// With native histograms and staleness markers.
    pub samples: u64,
    pub blocks: u64,
    pub bytes: u64,
    pub omitted_histograms: u64,
    pub omitted_markers: u64,
    /// The samples of series without a metric name, such as Graphite's.
    pub omitted_nameless: u64,
}

/// Exports to `path`, or else to standard output. `request` gets the endpoint's parameter `format`
/// and returns the body of the response. `progress` gets the bytes that have arrived so far.
pub fn export<R: Read>(
    format: ExportFormat,
    path: Option<&Path>,
    request: impl FnOnce(&str) -> Result<R, MigrationError>,
    progress: &mut dyn FnMut(u64),
) -> Result<ExportCounts, MigrationError> {
    if format == ExportFormat::Blocks {
        let dir = path.ok_or_else(|| MigrationError::Unsuitable {
            name: "standard output".to_owned(),
            why: "it cannot take TSDB blocks: name a directory".to_owned(),
        })?;
        blocks::check_unused(dir)?;
        return blocks::write(Stream::new(&mut request("chunks")?, progress), dir);
    }

    let mut output = Output::create(path)?;
    let counts = if format == ExportFormat::JsonLines {
        copy_lines(Stream::new(&mut request("jsonl")?, progress), &mut output)?
    } else {
        let near = path.filter(|_| output.is_file());
        let spool = spool::Spool::fill(Stream::new(&mut request("chunks")?, progress), near)?;
        match format {
            ExportFormat::Csv => text::write_csv(&spool, &mut output)?,
            _ => text::write_open_metrics(&spool, &mut output)?,
        }
    };
    Ok(ExportCounts { bytes: output.finish()?, ..counts })
}

/// Counts different series by hashes of their labels, which take far less memory.
#[derive(Default)]
struct SeriesCounter(HashSet<u64>);

impl SeriesCounter {
    fn add(&mut self, labels: &[u8]) {
        self.0.insert(self.0.hasher().hash_one(labels));
    }

    fn count(&self) -> u64 {
        self.0.len() as u64
    }
}

fn copy_lines(mut stream: Stream<'_>, output: &mut Output) -> Result<ExportCounts, MigrationError> {
    // Quotes within labels are escaped, so these are found only where the labels end.
    let label_ends = ["},\"values\":[", "},\"histograms\":["].map(memmem::Finder::new);
    let mut series = SeriesCounter::default();
    let mut samples = 0;
    while let Some(line) = stream.line()? {
        let labels_len = label_ends.iter().find_map(|end| end.find(line));
        let found = labels_len.zip(memchr::memrchr(b'[', line));
        let Some((labels_len, times_at)) = found else {
            return Err(stream::malformed("a line has no samples"));
        };
        series.add(&line[..labels_len]);
        samples += 1 + memchr::memchr_iter(b',', &line[times_at..]).count() as u64;
        output.write(line)?;
    }

    Ok(ExportCounts { series: series.count(), samples, ..ExportCounts::default() })
}

#[cfg(test)]
mod tests;
