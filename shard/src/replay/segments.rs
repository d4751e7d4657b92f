//! Reads the segments of a log, each while the core replays the previous one.
//!
//! A log that was written with direct I/O is also read that way, into a reused buffer. The last
//! segment never is: its content in the page cache decides where the log ends.

use super::SEGMENT_BYTES_READ_MAX;
use crate::commitlog::frame::SegmentId;
use crate::commitlog::segment;
use m3_io::JoinHandle;
use m3_io::file::{self, Blocks, File};
use std::io;
use std::path::Path;

/// The bytes of the segments of one log, in their order.
pub(super) struct Segments<'a> {
    dir: &'a Path,
    all: &'a [SegmentId],
    is_direct: bool,
    /// The read of the next segment, if it has started.
    ahead: Option<JoinHandle<Option<Blocks>>>,
    /// The current segment is in one of these two buffers.
    direct: Blocks,
    cached: Vec<u8>,
}

impl<'a> Segments<'a> {
    pub(super) fn new(dir: &'a Path, all: &'a [SegmentId], is_direct: bool) -> Self {
        Self { dir, all, is_direct, ahead: None, direct: Blocks::default(), cached: Vec::new() }
    }

    /// The bytes of segment number `at`, which is the first one or follows the one before.
    pub(super) async fn read(&mut self, at: usize) -> io::Result<&[u8]> {
        if at == 0 {
            self.begin(0).await;
        }

        let read = match self.ahead.take() {
            Some(reading) => reading.await,
            None => None,
        };
        self.cached = Vec::new();
        self.begin(at + 1).await;
        if let Some(read) = read {
            self.direct = read;
            return Ok(self.direct.bytes());
        }

        let path = segment::path(self.dir, self.all[at]);
        self.cached = file::read_file(&path, SEGMENT_BYTES_READ_MAX).await?;
        Ok(&self.cached)
    }

    async fn begin(&mut self, at: usize) {
        let memory = std::mem::take(&mut self.direct);
        if self.is_direct && at + 1 < self.all.len() {
            let path = segment::path(self.dir, self.all[at]);
            self.ahead = File::read_ahead(&path, SEGMENT_BYTES_READ_MAX, memory).await;
        }
    }
}
