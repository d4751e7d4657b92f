//! Reads chunks from the segment files of a block.
//!
//! Format: a segment has 8 bytes of header. A chunk is the length of its data as a varint, its
//! encoding, the data, and the checksum of the last two.

use super::file::{Input, unsuitable};
use crate::MigrationError;
use m3_formats::remote_read::chunks::decode::{ENCODINGS, decode};
use m3_formats::remote_read::response::{Account, ResponseError};
use m3_metric::HistogramError;
use m3_metric::value::Series;
use std::path::{Path, PathBuf};

pub(super) const DIR: &str = "chunks";
pub(super) const MAGIC: u32 = 0x85bd_40dd;
/// Memory for the samples of one chunk: ten times what Prometheus' largest take.
const DECODED_BYTES_MAX: usize = 256 << 20;

/// The file of the segment that references number `segment`.
pub(super) fn segment_path(block: &Path, segment: u64) -> PathBuf {
    block.join(DIR).join(format!("{:06}", segment + 1))
}

/// What has been decoded.
#[derive(Debug, Default)]
pub(super) struct Decoded {
    pub(super) bytes: usize,
    /// The number of invalid histograms, and what is wrong with the first.
    pub(super) rejected: Option<(u64, HistogramError)>,
}

impl Account for Decoded {
    type Error = ResponseError;

    fn charge(&mut self, _: usize, bytes: usize) -> Result<(), ResponseError> {
        self.bytes += bytes;
        if self.bytes > DECODED_BYTES_MAX {
            return Err(ResponseError::Malformed("the samples of a chunk take more than 256 MiB"));
        }
        Ok(())
    }

    fn reject(&mut self, samples: usize, error: HistogramError) -> Result<(), ResponseError> {
        self.rejected.get_or_insert((0, error)).0 += samples as u64;
        Ok(())
    }
}

#[derive(Debug)]
pub(super) struct Segments<'a> {
    block: &'a Path,
    /// The one that was read last, with its number.
    open: Option<(u64, Input)>,
}

impl<'a> Segments<'a> {
    pub(super) const fn new(block: &'a Path) -> Self {
        Self { block, open: None }
    }

    /// Appends the samples of a chunk to `series`.
    pub(super) fn read(
        &mut self,
        reference: u64,
        series: &mut Series,
        decoded: &mut Decoded,
    ) -> Result<(), MigrationError> {
        let segment = reference >> 32;
        let at = u64::from(reference as u32);

        let file = match &mut self.open {
            Some((open, file)) if *open == segment => file,
            other => {
                let mut file = Input::open(segment_path(self.block, segment))?;
                file.version(MAGIC, 1)?;
                &mut other.insert((segment, file)).1
            }
        };
        let chunk = file.record(at, 1, "a chunk")?;

        decode(chunk[0].into(), &chunk[1..], series, decoded).map_err(|error| match error {
            ResponseError::Encoding(number) => {
                let why = format!(
                    "the chunk at offset {at} has the unknown encoding {number}; known are {}. \
                     Use `m3ring import remote-read` with the server that wrote it",
                    ENCODINGS.join(", ")
                );
                unsuitable(&file.path, why)
            }
            other => file.corrupt(at, other.to_string()),
        })
    }
}
