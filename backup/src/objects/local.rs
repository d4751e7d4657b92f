//! Makes a local block file of a stub and a copy of its object, as a node's download does.

use super::{StubFile, run};
use crate::error::BackupError;
use crate::identity::{each_piece, object_copy};
use crate::source::LOG_DIR;
use crate::store::{Feed, write_checked};
use crate::throttle::Throttle;
use m3_io::helper::{self, NewFile, Source};
use m3_io::idle::{Helper, Priority};
use m3_io::{blocking, runtime};
use m3_shard::ShardRange;
use m3_shard::block::{Access, BlockError, Content, FinishedFile};
use m3_shard::block::{ObjectReader, ObjectRef, PagesRead};
use m3_shard::compact::{self, CopyTarget};
use m3_shard::volumes::{BLOCKS_DIR, Volumes};
use std::io::{self, Write};
use std::ops::Range;
use std::path::Path;
use std::rc::Rc;

/// The object that is being read, in the data directory.
const STAGED: &str = "object.tmp";

/// An object in a local file.
#[derive(Debug)]
struct Staged(Source);

impl ObjectReader for Staged {
    fn read<'a>(&'a self, _: ObjectRef, ranges: &'a [Range<u64>], _: Access<'a>) -> PagesRead<'a> {
        let read = |range: &Range<u64>| {
            let mut bytes = vec![0; (range.end - range.start) as usize];
            self.0.read_exact_at(&mut bytes, range.start)?;
            Ok(bytes)
        };
        Box::pin(std::future::ready(ranges.iter().map(read).collect()))
    }

    fn prefetch_bytes_max(&self) -> u64 {
        0
    }
}

/// Durably replaces `stub` in `dir` by a file with its samples. `object` gives its object's bytes.
///
/// # Errors
/// `Corrupt` if the object or the stub is. The stub then stays.
pub(super) fn replace(dir: &Path, stub: &StubFile, object: Feed<'_>) -> Result<(), BackupError> {
    let name = stub.name.downloaded();
    let stub_path = dir.join(&stub.path);
    let path = stub_path.with_file_name(name.file_name());
    let remove_temporary = || {
        let names = [STAGED.to_owned(), name.file_name(), name.unfinished_name()];
        names.iter().try_for_each(|name| helper::remove(&dir.join(name)))
    };

    remove_temporary()?;
    // An earlier attempt gave the file its name only when it was complete.
    if helper::metadata(&path).is_err() {
        let staged = write_checked(&dir.join(STAGED), object, &object_copy(stub.object));
        let written = staged.and_then(|()| write(dir, stub, &path));
        remove_temporary()?;
        written?;
    }

    helper::remove(&stub_path)?;
    Ok(helper::sync_dir(path.parent().unwrap_or(dir))?)
}

/// Writes the samples that `stub` reads of the staged object to `path`.
fn write(dir: &Path, stub: &StubFile, path: &Path) -> Result<(), BackupError> {
    let cpu = runtime::affinity().first().copied().unwrap_or_default();
    let encoder = Helper::start(cpu, Priority::Normal).map_err(io::Error::other)?;
    let failed = |source: BlockError| {
        if source.is_corruption() || source.lost_object().is_some() {
            return BackupError::Corrupt { file: stub.path.clone(), why: source.to_string() };
        }
        BackupError::Stub { path: stub.path.clone(), source }
    };
    let Some(written) = run(async { Box::pin(copy(dir, stub, &encoder)).await.map_err(failed) })?
    else {
        // The stub reads no series. Its register would report it as missing.
        return remove_registers(dir).map_err(BackupError::Io);
    };

    // That file has the default mode, and this process's owner.
    let mut file = NewFile::create(path)?;
    let mut source = Source::open(&dir.join(written.name.file_name()))?;
    each_piece(&mut source, &Throttle::default(), |piece| Ok(file.write_all(piece)?))?;
    Ok(file.finish()?)
}

/// The new file keeps the stub's position in write order, so later writes still win, tombstones
/// still apply to it, and the registers take it for a compaction of the stub.
async fn copy(
    dir: &Path,
    stub: &StubFile,
    encoder: &Helper,
) -> Result<Option<FinishedFile>, BlockError> {
    let StubFile { namespace, name, .. } = *stub;
    let mut volumes = Volumes::new(&dir.join(BLOCKS_DIR), namespace);
    volumes.set_objects(Some(Rc::new(Staged(Source::open(&dir.join(STAGED))?))));
    volumes.found(vec![FinishedFile { name, bytes: 0 }]);
    let file = volumes.list()[0].open().await?;
    volumes.set_replica(file.content() == Content::Stamps);

    let list = volumes.list();
    let target = CopyTarget { dir, namespace, name: name.downloaded(), parts: &[ShardRange::ALL] };
    compact::copy(encoder, file.shard_map(), target, &list, &list).await
}

/// Removes the registers of `dir`, so that the next start does not look for the files in them.
pub fn remove_registers(dir: &Path) -> io::Result<()> {
    let log = dir.join(LOG_DIR);
    let entries = blocking::list_dir(&log).unwrap_or_default();
    let mut registers = entries.iter().filter(|entry| entry.name.starts_with("register-"));
    registers.try_for_each(|entry| helper::remove(&log.join(&entry.name)))
}
