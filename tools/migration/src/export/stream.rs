//! Reads the body of an export as lines or as frames.
//!
//! Always holds: a body that breaks off is an error, with the node's reason if it has sent one.

use crate::MigrationError;
use m3_formats::export::ERROR_START;
use m3_formats::remote_read::response::{
    FRAME_READ_BYTES_MAX, Frame, Unlimited, add_chunk, chunks_of, empty_series,
};
use m3_metric::value::Series;
use std::io::{ErrorKind, Read};

const READ_BYTES: usize = 256 << 10;

pub(super) struct Stream<'a> {
    body: &'a mut dyn Read,
    progress: &'a mut dyn FnMut(u64),
    /// The bytes from `start` to `end` are not consumed yet.
    buffer: Vec<u8>,
    start: usize,
    end: usize,
    received: u64,
}

pub(super) fn malformed(why: impl std::fmt::Display) -> MigrationError {
    MigrationError::Request(format!("the node's response is not an export: {why}"))
}

/// Decodes a series of a frame.
pub(super) fn decode(message: &[u8]) -> Result<Series, MigrationError> {
    let mut series = empty_series(message, &mut Unlimited).map_err(malformed)?;
    for chunk in chunks_of(message) {
        add_chunk(chunk.map_err(malformed)?, &mut series, &mut Unlimited).map_err(malformed)?;
    }
    Ok(series)
}

impl<'a> Stream<'a> {
    pub(super) fn new(body: &'a mut dyn Read, progress: &'a mut dyn FnMut(u64)) -> Self {
        Self { body, progress, buffer: Vec::new(), start: 0, end: 0, received: 0 }
    }

    fn waiting(&self) -> &[u8] {
        &self.buffer[self.start..self.end]
    }

    /// The next line, with its end.
    pub(super) fn line(&mut self) -> Result<Option<&[u8]>, MigrationError> {
        let mut searched = 0;
        loop {
            if let Some(at) = memchr::memchr(b'\n', &self.waiting()[searched..]) {
                self.check_reason()?;
                let line = self.start..=self.start + searched + at;
                self.start = line.end() + 1;
                return Ok(Some(&self.buffer[line]));
            }

            searched = self.waiting().len();
            if !self.fill()? {
                return Ok(None);
            }
        }
    }

    /// Calls `each` with every series of every frame, still encoded.
    pub(super) fn each_series(
        mut self,
        mut each: impl FnMut(&[u8]) -> Result<(), MigrationError>,
    ) -> Result<(), MigrationError> {
        loop {
            self.check_reason()?;
            let mut rest = self.waiting();

            // The line with a reason is no frame.
            let is_text = rest.starts_with(ERROR_START);
            let frame = if is_text { None } else { Frame::take(&mut rest).map_err(malformed)? };
            if let Some(frame) = frame {
                frame.series().try_for_each(|series| each(series.map_err(malformed)?))?;
                self.start = self.end - rest.len();
            } else if !self.fill()? {
                return Ok(());
            }
        }
    }

    /// Fails if the node's reason for ending early is next.
    fn check_reason(&self) -> Result<(), MigrationError> {
        if self.waiting().starts_with(ERROR_START)
            && let Ok(line) = serde_json::from_slice::<serde_json::Value>(self.waiting())
        {
            let why = line["error"].as_str().unwrap_or_default();
            return Err(MigrationError::Request(format!("the export has failed midway: {why}")));
        }
        Ok(())
    }

    /// Reads more; false at the end of a complete body.
    fn fill(&mut self) -> Result<bool, MigrationError> {
        if self.start > 0 {
            self.buffer.copy_within(self.start..self.end, 0);
            (self.start, self.end) = (0, self.end - self.start);
        }
        if self.end > FRAME_READ_BYTES_MAX {
            return Err(malformed(format_args!("a line has over {FRAME_READ_BYTES_MAX} bytes")));
        }

        self.buffer.resize(self.buffer.len().max(self.end + READ_BYTES), 0);
        match self.body.read(&mut self.buffer[self.end..]) {
            Ok(0) if self.end > 0 => Err(malformed("it ends within a line or a frame")),
            Ok(count) => {
                self.end += count;
                self.received += count as u64;
                (self.progress)(self.received);
                Ok(count > 0)
            }
            Err(error) if error.kind() == ErrorKind::Interrupted => Ok(true),
            Err(error) => Err(MigrationError::Request(format!(
                "the node's response broke off after {} bytes: {error}",
                self.received
            ))),
        }
    }
}
