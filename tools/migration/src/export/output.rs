//! Where an export writes text: a new file, compressed if its name ends in `.gz`, a pipe, or
//! standard output.

use crate::MigrationError;
use crate::error::io_error;
use flate2::Compression;
use flate2::write::GzEncoder;
use m3_io::helper::{self, NewFile};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

const BUFFER_BYTES: usize = 256 << 10;
/// Extensions that promise a compression which an export does not write.
const OTHER_COMPRESSIONS: [&str; 7] = ["zst", "zstd", "xz", "bz2", "lz4", "zip", "7z"];

enum Target {
    Stream(Box<dyn Write>),
    File(NewFile),
    Gzip(Box<GzEncoder<NewFile>>),
}

impl Write for Target {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Stream(out) => out.write(bytes),
            Self::File(file) => file.write(bytes),
            Self::Gzip(file) => file.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        if let Self::Stream(out) = self { out.flush() } else { Ok(()) }
    }
}

pub(super) struct Output {
    target: BufWriter<Target>,
    path: Option<PathBuf>,
    /// Before compression.
    bytes: u64,
}

/// The error of writing to `path`, or else to standard output.
pub(super) fn unwritable(path: Option<&Path>, error: io::Error) -> MigrationError {
    io_error("write", path.unwrap_or(Path::new("standard output")))(error)
}

fn check_absent(path: &Path) -> Result<(), MigrationError> {
    if helper::metadata(path).is_err() {
        return Ok(());
    }
    let why = "it exists, and an export replaces nothing: remove it, or choose another name";
    Err(MigrationError::Unsuitable { name: path.display().to_string(), why: why.to_owned() })
}

impl Target {
    fn open(path: &Path) -> Result<Self, MigrationError> {
        let failed = |error| unwritable(Some(path), error);
        let found = helper::metadata(path).map(|found| found.file_type());
        if found.is_ok_and(|found| found.is_fifo() || found.is_char_device()) {
            return Ok(Self::Stream(Box::new(helper::open_pipe(path).map_err(failed)?)));
        }

        let extension = path.extension().and_then(|text| text.to_str()).unwrap_or_default();
        if OTHER_COMPRESSIONS.contains(&extension) {
            let why = format!(
                "an export does not write .{extension}: use a name that ends in .gz, or pipe \
                 standard output to a compressor"
            );
            return Err(MigrationError::Unsuitable { name: path.display().to_string(), why });
        }

        check_absent(path)?;
        let file = NewFile::create(path).map_err(failed)?;
        Ok(match extension {
            "gz" => Self::Gzip(Box::new(GzEncoder::new(file, Compression::new(2)))),
            _ => Self::File(file),
        })
    }
}

impl Output {
    pub(super) fn create(path: Option<&Path>) -> Result<Self, MigrationError> {
        let target = match path {
            Some(path) => Target::open(path)?,
            None => Target::Stream(Box::new(io::stdout())),
        };
        let target = BufWriter::with_capacity(BUFFER_BYTES, target);
        Ok(Self { target, path: path.map(Path::to_owned), bytes: 0 })
    }

    pub(super) fn is_file(&self) -> bool {
        !matches!(self.target.get_ref(), Target::Stream(_))
    }

    pub(super) fn write(&mut self, bytes: &[u8]) -> Result<(), MigrationError> {
        self.bytes += bytes.len() as u64;
        self.target.write_all(bytes).map_err(|error| unwritable(self.path.as_deref(), error))
    }

    /// Gives a file its name, durably, and returns the size of what was written.
    pub(super) fn finish(mut self) -> Result<u64, MigrationError> {
        let failed = |error| unwritable(self.path.as_deref(), error);
        self.target.flush().map_err(failed)?;

        let (file, path) = match (self.target.into_parts().0, &self.path) {
            (Target::File(file), Some(path)) => (file, path),
            (Target::Gzip(file), Some(path)) => (file.finish().map_err(failed)?, path),
            _ => return Ok(self.bytes),
        };
        check_absent(path)?;
        file.finish().map_err(failed)?;

        let dir = path.parent().filter(|dir| *dir != Path::new(""));
        helper::sync_dir(dir.unwrap_or(Path::new("."))).map_err(failed)?;
        Ok(helper::metadata(path).map_err(failed)?.len())
    }
}
