//! `m3ring inspect`: shows and checks what a data directory holds, also beside a running node.
//!
//! The command only reads and takes no lock. Files that the node compacts or removes meanwhile are
//! skipped.

mod dump;
mod list;
mod verify;

use super::Outcome;
use super::args::Invocation;
use crate::missing;
use m3_cluster::Registry;
use m3_cluster::kv::Kv;
use m3_cluster::kv::file::FileKv;
use m3_dbnode::catalog::{Catalog, NUMBERS_KEY, NamespaceNumbers};
use m3_io::driver::Driver;
use m3_io::{file, runtime};
use m3_metric::NamespaceId;
use m3_shard::block::{BlockError, BlockFile, BlockName};
use m3_shard::commitlog::SegmentId;
use m3_shard::commitlog::segment::{self, Name};
use m3_shard::register::NamespaceFile;
use m3_shard::register::missing::MissingData;
use m3_shard::replay::SEGMENT_BYTES_READ_MAX;
use m3_shard::volumes::BLOCKS_DIR;
use std::error::Error;
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

/// Why an inspection ended early.
#[derive(Debug, thiserror::Error)]
enum InspectError {
    /// A file cannot be read, or the output cannot be written.
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Kv(#[from] m3_cluster::Error),
    #[error("{}: {source}", .path.display())]
    Block { path: PathBuf, source: BlockError },
    #[error("there is no {}: name the node's data directory with --data-dir", .0.display())]
    NoDirectory(PathBuf),
    #[error("{} has no data of a node: name its data directory with --data-dir", .0.display())]
    NoData(PathBuf),
    #[error(transparent)]
    Backup(#[from] m3_backup::BackupError),
    #[error("{} does not exist", .0.display())]
    NoFile(PathBuf),
    #[error(
        "{} is neither a block file in the directory of its namespace nor a segment of the commit log",
        .0.display()
    )]
    UnknownFile(PathBuf),
}

pub(super) fn list(invocation: &Invocation) -> Outcome {
    run(invocation, async |dir, out| {
        if invocation.is_json {
            let document = list::list(dir, &mut io::sink()).await?;
            writeln!(out, "{document}")?;
        } else {
            list::list(dir, out).await?;
        }
        Ok(true)
    })
}

pub(super) fn verify(invocation: &Invocation) -> Outcome {
    run(invocation, async |dir, out| match invocation.optional(0) {
        None if !m3_backup::has_data(dir)? => Err(InspectError::NoData(dir.to_owned())),
        None => verify::all(dir, out).await,
        Some(path) => verify::one(&DataFile::at(Path::new(path))?, out).await,
    })
}

pub(super) fn dump(invocation: &Invocation) -> Outcome {
    let path = Path::new(&invocation.args[0]);
    run(invocation, async |_, out| dump::dump(&DataFile::at(path)?, out).await.map(|()| true))
}

/// What a data directory lacks.
#[derive(Default)]
pub(super) struct MissingFiles {
    /// A description of all of it.
    pub lines: Vec<String>,
    pub blocks: Vec<NamespaceFile>,
    pub includes_log: bool,
}

pub(super) fn missing_files(dir: &Path) -> Result<MissingFiles, Box<dyn Error>> {
    let find = async {
        let catalog = catalog(dir).await?;
        let found = missing::find(dir, &catalog).await?;
        let blocks = found.iter().filter_map(|one| match one {
            MissingData::File(namespace, name) => Some((*namespace, *name)),
            MissingData::Log { .. } => None,
        });
        let lines = missing::describe(&found, &catalog);
        let includes_log = missing::includes_log(&found);
        Ok::<_, InspectError>(MissingFiles { lines, blocks: blocks.collect(), includes_log })
    };
    Ok(runtime::run_here(Driver::Epoll, find)??)
}

/// Runs `work` on the data directory, which must exist, with buffered standard output.
fn run(
    invocation: &Invocation,
    work: impl AsyncFnOnce(&Path, &mut dyn Write) -> Result<bool, InspectError>,
) -> Outcome {
    let dir = invocation.config()?.data_dir;
    let mut out = io::BufWriter::new(io::stdout().lock());
    let work = async {
        if !file::exists(&dir).await? {
            return Err(InspectError::NoDirectory(dir.clone()));
        }
        let is_intact = work(&dir, &mut out).await?;
        out.flush()?;
        Ok(is_intact)
    };

    match runtime::run_here(Driver::Epoll, work)? {
        // The reader of the output, such as `head`, has seen enough.
        Err(InspectError::Io(error)) if error.kind() == ErrorKind::BrokenPipe => Ok(true),
        done => Ok(done?),
    }
}

enum DataFile {
    Block(BlockPath),
    Segment(PathBuf, SegmentId),
}

struct BlockPath {
    path: PathBuf,
    namespace: NamespaceId,
    name: BlockName,
    /// Whether the node has renamed the file because it is corrupt.
    is_quarantined: bool,
}

impl DataFile {
    /// Identifies the file at `path` by its name.
    fn at(path: &Path) -> Result<Self, InspectError> {
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        if let Some(Name::Segment(id) | Name::Free(id) | Name::Next(id) | Name::Released(id, _)) =
            segment::parse_name(name)
        {
            return Ok(Self::Segment(path.to_owned(), id));
        }
        let namespace = path.canonicalize()?.parent().and_then(namespace_of);
        let block = namespace.and_then(|namespace| BlockPath::new(path, namespace));
        block.map(Self::Block).ok_or_else(|| InspectError::UnknownFile(path.to_owned()))
    }
}

/// The namespace whose block files are in `dir`.
fn namespace_of(dir: &Path) -> Option<NamespaceId> {
    dir.file_name()?.to_str()?.parse().ok().map(NamespaceId)
}

impl BlockPath {
    fn new(path: &Path, namespace: NamespaceId) -> Option<Self> {
        let text = path.file_name()?.to_str()?;
        let corrupt = BlockName::parse_corrupt(text);
        let name = corrupt.or_else(|| BlockName::parse(text))?;
        let path = path.to_owned();
        Some(Self { path, namespace, name, is_quarantined: corrupt.is_some() })
    }

    /// Opens the file; `None` if it is gone.
    async fn open(&self) -> Result<Option<BlockFile>, BlockError> {
        unless_removed(BlockFile::open_at(self.path.clone(), self.namespace, &self.name).await)
    }
}

/// Turns the error for a file that disappeared since it was listed into `None`.
fn unless_removed<T>(read: Result<T, BlockError>) -> Result<Option<T>, BlockError> {
    match read {
        Ok(read) => Ok(Some(read)),
        Err(BlockError::Io(error)) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// The namespaces of a data directory.
async fn catalog(dir: &Path) -> Result<Catalog, InspectError> {
    let path = dir.join("kv").join("store.kv");
    if !file::exists(&path).await? {
        return Ok(Catalog::new(&[], &NamespaceNumbers::default()));
    }
    let kv = FileKv::open(path).await?;
    let numbers = kv.get(NUMBERS_KEY).await?;
    let numbers =
        numbers.and_then(|found| NamespaceNumbers::decode(&found.value)).unwrap_or_default();
    Ok(Catalog::new(&Registry::load(&kv).await?, &numbers))
}

/// The block files of a data directory, in the order of namespaces and times.
async fn blocks(dir: &Path) -> io::Result<Vec<BlockPath>> {
    let mut found = Vec::new();
    for path in list_dir(&dir.join(BLOCKS_DIR)).await? {
        let Some(namespace) = namespace_of(&path) else { continue };
        let files = list_dir(&path).await?;
        found.extend(files.iter().filter_map(|path| BlockPath::new(path, namespace)));
    }
    found.sort_by_key(|block| (block.namespace, block.name));
    Ok(found)
}

/// The segments of the commit log that a start would read.
async fn segments(dir: &Path) -> io::Result<Vec<(PathBuf, SegmentId)>> {
    let dir = dir.join("commitlog");
    let paths = list_dir(&dir).await?;
    let names = paths.iter().filter_map(|path| path.file_name()?.to_str());
    let listing = segment::Listing::from_names(names);
    Ok(listing.segments.iter().map(|id| (segment::path(&dir, *id), *id)).collect())
}

/// The bytes of a segment; `None` if it is gone.
async fn read_segment(path: &Path) -> io::Result<Option<Vec<u8>>> {
    match file::read_file(path, SEGMENT_BYTES_READ_MAX).await {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        read => read.map(Some),
    }
}

/// The paths of a directory's entries; none if there is no such directory.
async fn list_dir(dir: &Path) -> io::Result<Vec<PathBuf>> {
    if !file::exists(dir).await? {
        return Ok(Vec::new());
    }
    Ok(file::list_dir(dir).await?.iter().map(|entry| dir.join(&entry.name)).collect())
}
