//! A file or standard input with JSON lines, OpenMetrics or CSV, which may be compressed.
//!
//! The decoders are those of the import endpoints ([`m3_formats::import`]). Here a malformed line
//! ends the import: the user has the file at hand, and can correct it.

use crate::error::io_error;
use crate::{MigrationError, Part, Selection, Sink, Source};
use m3_formats::Encoding;
use m3_formats::import::{ErrorKind, Layout, Limits, ReadError, Reader, Rows, State};
use m3_io::helper;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

const READ_BYTES: usize = 256 << 10;

pub struct TextSource {
    /// `None` for standard input.
    path: Option<PathBuf>,
    name: String,
    layout: Layout,
}

impl TextSource {
    /// The path `-` is standard input.
    #[must_use]
    pub fn new(path: &Path, layout: Layout) -> Self {
        let path = (path != Path::new("-")).then(|| path.to_owned());
        let name = path.as_ref().map_or("standard input".to_owned(), |p| p.display().to_string());
        Self { path, name, layout }
    }

    fn unreadable(&self, source: io::Error) -> MigrationError {
        io_error("read", Path::new(&self.name))(source)
    }

    fn invalid(&self, error: &ReadError, other_kind: Option<&str>) -> MigrationError {
        let name = self.name.clone();
        let ReadError { kind, unit, number, offset, is_decoded, is_unfinished, why } = error;
        let counted = if *is_decoded { " (the offset is in the decoded text)" } else { "" };

        let advice = match (other_kind, kind) {
            (Some(other), _) => {
                format!("\n  The text looks like {other}: use m3ring import {other}")
            }
            (None, ErrorKind::Corrupt) => {
                let why = format!("{unit} {number}: {why}{counted}");
                return MigrationError::Corrupt { name, offset: *offset, why };
            }
            _ if *is_unfinished => "\n  The line has no end, so it may be truncated".to_owned(),
            _ => String::new(),
        };
        MigrationError::Unsuitable { name, why: format!("{error}{counted}{advice}") }
    }

    fn read_from(&self, mut input: impl Read, sink: &mut dyn Sink) -> Result<(), MigrationError> {
        let mut reader = Reader::new(self.layout.clone(), Encoding::Identity, Limits::FILE);
        let mut rows = Rows::default();
        let mut buffer = vec![0; READ_BYTES];
        let mut size = 0;
        let mut is_empty = true;

        loop {
            let state = match reader.read(&mut rows) {
                Ok(state) => state,
                Err(error) => match error.kind {
                    ErrorKind::Rejected { samples } => {
                        sink.reject(samples, &error.why);
                        State::More
                    }
                    _ => return Err(self.invalid(&error, reader.other_kind())),
                },
            };

            if rows.is_full() || state == State::End {
                rows.take_notes()
                    .iter()
                    .for_each(|note| sink.warn(&format!("{}: {note}", self.name)));
                is_empty &= rows.floats().next().is_none() && rows.histograms().next().is_none();
                rows.floats()
                    .try_for_each(|(labels, ms, values)| sink.floats(labels, ms, values))?;
                rows.histograms().try_for_each(|(labels, all)| sink.histograms(labels, all))?;
                rows.clear();
                sink.progress(size);
            }

            match state {
                State::More => {}
                State::NeedsInput => match input.read(&mut buffer) {
                    Ok(0) => reader.finish(),
                    Ok(len) => {
                        reader.push(&buffer[..len]);
                        size += len as u64;
                    }
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                    Err(error) => return Err(self.unreadable(error)),
                },
                State::End => break,
            }
        }

        // A pipe whose writer has failed is empty, and the shell reports only our exit code.
        if reader.is_empty() {
            let why = "it is empty: check the command that wrote it".to_owned();
            return Err(MigrationError::Unsuitable { name: self.name.clone(), why });
        }

        if is_empty {
            sink.warn(&format!("{} has no samples", self.name));
        }
        Ok(())
    }
}

impl Source for TextSource {
    fn parts(&mut self, _: &Selection<'_>, _: &mut dyn Sink) -> Result<Vec<Part>, MigrationError> {
        let found = self.path.as_deref().map(helper::metadata).transpose();
        let found = found.map_err(|error| self.unreadable(error))?;
        let name = self.name.clone();
        if found.as_ref().is_some_and(|found| found.is_dir()) {
            let why = "this is a directory: name one file, or - for standard input".to_owned();
            return Err(MigrationError::Unsuitable { name, why });
        }

        // A pipe has other bytes each time.
        let file = found.filter(|found| found.is_file());
        let size = file.as_ref().map_or(0, |file| file.len());
        let version = file.map(|file| format!("{size} {}.{:09}", file.mtime(), file.mtime_nsec()));
        Ok(vec![Part { name, version, size, times_ms: None }])
    }

    fn read(
        &mut self,
        _: usize,
        _: &Selection<'_>,
        sink: &mut dyn Sink,
    ) -> Result<(), MigrationError> {
        match &self.path {
            Some(path) => {
                let file = helper::Source::open(path).map_err(|error| self.unreadable(error))?;
                self.read_from(file, sink)
            }
            None => self.read_from(io::stdin().lock(), sink),
        }
    }
}
