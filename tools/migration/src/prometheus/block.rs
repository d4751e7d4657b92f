//! Reads one block: the selected series with their external labels, without what was deleted.
//!
//! Always holds: the samples of a series are passed on in pieces of about [`PIECE_BYTES`].

use super::chunks::{self, Decoded, Segments};
use super::index::{ChunkMeta, Entry, Index, Symbols};
use super::meta::Meta;
use super::tombstones::{Tombstone, Tombstones, cover};
use crate::{MigrationError, Part, Selection, Sink};
use m3_io::blocking;
use m3_metric::labels::{is_canonical, write_label};
use m3_metric::limits::{LABEL_BLOCK_BYTES_MAX, LABELS_PER_SERIES_MAX};
use m3_metric::value::Series;
use m3_metric::{LabelError, Labels, LabelsBuilder, ResetHint};
use std::path::PathBuf;

const PIECE_BYTES: usize = 128 << 10;

#[derive(Debug)]
pub(super) struct Block {
    pub(super) dir: PathBuf,
    pub(super) meta: Meta,
    /// Of its index and chunks.
    bytes: u64,
}

impl Block {
    pub(super) fn open(dir: PathBuf) -> Result<Self, MigrationError> {
        let meta = Meta::read(&dir)?;
        // The size only shows progress. What is missing is reported when it is needed.
        let files = [dir.clone(), dir.join(chunks::DIR)].map(blocking::list_dir);
        let bytes = files.iter().flatten().flatten().filter(|e| !e.is_dir).map(|e| e.len).sum();
        Ok(Self { dir, meta, bytes })
    }

    pub(super) fn part(&self) -> Result<Part, MigrationError> {
        let Meta { ulid, checksum, times_ms, .. } = &self.meta;
        let deleted = Tombstones::read(&self.dir)?.map_or(0, |tombstones| tombstones.checksum);
        Ok(Part {
            name: self.dir.display().to_string(),
            version: Some(format!("{ulid}-{checksum:08x}-{deleted:08x}")),
            size: self.bytes,
            times_ms: Some(times_ms.start..=times_ms.end.saturating_sub(1).max(times_ms.start)),
        })
    }

    pub(super) fn read(
        &self,
        selection: &Selection<'_>,
        sink: &mut dyn Sink,
    ) -> Result<(), MigrationError> {
        let tombstones = Tombstones::read(&self.dir)?;
        if tombstones.is_none() && self.meta.has_tombstones {
            let dir = self.dir.display();
            sink.warn(&format!("{dir} lacks its file tombstones, so deleted samples are imported"));
        }

        let mut index = Index::open(&self.dir)?;
        let mut segments = Segments::new(&self.dir);
        let external: Vec<_> = self.meta.external_labels().collect();
        let mut entry = Entry::default();
        let mut piece = Piece::default();
        let (first_ms, last_ms) = selection.times_ms.clone().into_inner();
        let mut series_read = 0;

        while index.next(&mut entry)? {
            piece.set_labels(&entry.labels, &index.symbols, &external);
            if (selection.has_series)(&piece.labels) {
                let deleted = tombstones.as_ref().map_or(&[][..], |all| all.of(entry.id));
                let is_wanted = |chunk: &&ChunkMeta| {
                    let is_selected = chunk.min_ms <= last_ms && chunk.max_ms >= first_ms;
                    is_selected && !cover(deleted, chunk.min_ms, chunk.max_ms)
                };
                for chunk in entry.chunks.iter().filter(is_wanted) {
                    segments.read(chunk.reference, &mut piece.series, &mut piece.decoded)?;
                    if piece.decoded.bytes >= PIECE_BYTES {
                        piece.pass(deleted, selection, sink)?;
                    }
                }

                piece.pass(deleted, selection, sink)?;
            }

            series_read += 1;
            if series_read % 64 == 0 || series_read == index.series_count {
                let share = series_read as f64 / index.series_count as f64;
                sink.progress((self.bytes as f64 * share) as u64);
            }
        }

        Ok(())
    }
}

/// Samples of one series that have not been passed on. Its buffers serve all series.
#[derive(Debug, Default)]
struct Piece {
    /// Canonical. Of invalid labels it has what selectors can be applied to.
    labels: Vec<u8>,
    invalid: Option<LabelError>,
    series: Series,
    decoded: Decoded,
    times_ms: Vec<i64>,
    values: Vec<f64>,
}

impl Piece {
    fn set_labels(&mut self, own: &[[usize; 2]], symbols: &Symbols, external: &[(&str, &str)]) {
        let pairs = || {
            let own = own.iter().map(|[name, value]| (symbols.text(*name), symbols.text(*value)));
            with_external(own, external).filter(|(_, value)| !value.is_empty())
        };
        self.labels.clear();
        for (name, value) in pairs() {
            if self.labels.len() <= LABEL_BLOCK_BYTES_MAX {
                write_label(&mut self.labels, name, value);
            }
        }

        self.invalid = (!symbols.are_utf8(own)).then_some(LabelError::NotUtf8);
        if is_canonical(&self.labels) {
            return;
        }

        let some = || pairs().take(LABELS_PER_SERIES_MAX + 1);
        let labels = Labels::from_pairs(some()).unwrap_or_else(|error| {
            self.invalid = Some(error);
            let mut builder = LabelsBuilder::default();
            for (name, value) in some().filter(|(name, _)| !name.is_empty()) {
                builder.set(name, value);
            }
            builder.finish()
        });
        labels.as_bytes().clone_into(&mut self.labels);
    }

    fn pass(
        &mut self,
        deleted: &[Tombstone],
        selection: &Selection<'_>,
        sink: &mut dyn Sink,
    ) -> Result<(), MigrationError> {
        let Series { points, histograms, .. } = &mut self.series;
        if !deleted.is_empty() || self.invalid.is_some() {
            let is_kept = |ms: i64| selection.times_ms.contains(&ms) && !cover(deleted, ms, ms);
            points.retain(|(ms, _)| is_kept(*ms));
            histograms.retain(|(ms, _)| is_kept(*ms));
        }

        if let Some((samples, error)) = std::mem::take(&mut self.decoded).rejected {
            sink.reject(samples, &error.to_string());
        }
        if let Some(error) = &self.invalid {
            let samples = points.drain(..).len() + histograms.drain(..).len();
            if samples > 0 {
                sink.reject(samples as u64, &error.to_string());
            }
        }

        if !points.is_empty() {
            self.times_ms.clear();
            self.times_ms.extend(points.iter().map(|(ms, _)| *ms));
            self.values.clear();
            self.values.extend(points.drain(..).map(|(_, value)| value));
            sink.floats(&self.labels, &self.times_ms, &self.values)?;
        }

        if !histograms.is_empty() {
            // A chunk's hint is about the chunk that was before it when it was written. Prometheus
            // does not rely on that either.
            for (_, histogram) in histograms.iter_mut() {
                if histogram.reset_hint != ResetHint::Gauge {
                    histogram.reset_hint = ResetHint::Unknown;
                }
            }
            sink.histograms(&self.labels, histograms)?;
            histograms.clear();
        }
        Ok(())
    }
}

/// Merges two sorted lists of labels. As in Thanos, an external label replaces a series' own.
fn with_external<'a>(
    own: impl Iterator<Item = (&'a str, &'a str)>,
    mut external: &'a [(&'a str, &'a str)],
) -> impl Iterator<Item = (&'a str, &'a str)> {
    let mut own = own.peekable();
    std::iter::from_fn(move || {
        let Some((next, rest)) = external.split_first() else { return own.next() };
        own.next_if(|(name, _)| *name < next.0).or_else(|| {
            own.next_if(|(name, _)| *name == next.0);
            external = rest;
            Some(*next)
        })
    })
}
