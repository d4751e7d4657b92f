//! A file of a new block: buffered, and with errors that name it.

use crate::MigrationError;
use crate::prometheus::file::io_error;
use m3_io::helper::NewFile;
use std::io::{BufWriter, IntoInnerError, Write};
use std::path::PathBuf;

const BUFFER_BYTES: usize = 256 << 10;

#[derive(Debug)]
pub(super) struct Output {
    file: BufWriter<NewFile>,
    pub(super) path: PathBuf,
    len: u64,
}

impl Output {
    pub(super) fn create(path: PathBuf) -> Result<Self, MigrationError> {
        let file = NewFile::create(&path).map_err(io_error("create", &path))?;
        Ok(Self { file: BufWriter::with_capacity(BUFFER_BYTES, file), path, len: 0 })
    }

    pub(super) const fn len(&self) -> u64 {
        self.len
    }

    pub(super) fn write(&mut self, bytes: &[u8]) -> Result<(), MigrationError> {
        self.len += bytes.len() as u64;
        self.file.write_all(bytes).map_err(io_error("write", &self.path))
    }

    /// Pads the file with zeros to a multiple of `bytes`, which is at most 16.
    pub(super) fn align(&mut self, bytes: u64) -> Result<(), MigrationError> {
        self.write(&[0; 16][..(self.len.next_multiple_of(bytes) - self.len) as usize])
    }

    /// Syncs the file, and returns its length.
    pub(super) fn finish(self) -> Result<u64, MigrationError> {
        let file = self.file.into_inner().map_err(IntoInnerError::into_error);
        file.and_then(NewFile::finish).map_err(io_error("write", &self.path))?;
        Ok(self.len)
    }
}
