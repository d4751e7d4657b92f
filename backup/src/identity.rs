//! Identifies files without rereading them, and verifies their content.
//!
//! A block file never changes, and its last page says what it holds: a digest of all its samples
//! and where each part begins. Together with the file's name and length this is its identity, so a
//! backup reads one page of a file that an earlier one has. The name alone would not do: after a
//! restore, two nodes continue from the same run and give the same names to other samples. All
//! other files are small, and known by the hash of their bytes. An object of a bucket has a random
//! id and is never overwritten, so its key and its length identify it without a request.

use crate::error::BackupError;
use crate::manifest::{Entry, FileId, Kind};
use crate::throttle::{PIECE_BYTES, Throttle};
use m3_io::helper::Source;
use m3_metric::NamespaceId;
use m3_shard::block::{BlockName, ObjectId, ObjectRef, PageCheck};
use m3_shard::volumes::BLOCKS_DIR;
use sha2::{Digest, Sha256};
use std::io::{self, Read};
use std::path::Path;

/// The suffix that a node appends to the name of a corrupt block file.
pub(crate) const QUARANTINED: &str = ".damaged";
/// The folder of the copies of objects, in a manifest. No data directory has it.
pub(crate) const COPIES: &str = "bucket-objects";
/// Bytes of the last page.
const PAGE_BYTES: usize = 4096;

/// The namespace and the name of a block file, by its path in the data directory.
pub(crate) fn block_of(path: &str) -> Option<(NamespaceId, BlockName)> {
    let mut names = path.split('/');
    let is_block = names.next()? == BLOCKS_DIR;
    let namespace = names.next()?.parse().ok().map(NamespaceId)?;
    let name = BlockName::parse(names.next()?)?;
    (is_block && names.next().is_none()).then_some((namespace, name))
}

/// The path of the block file that `entry` is a corrupt copy of: one that failed its checksums when
/// it was stored, or that the node had quarantined.
pub(crate) fn corrupt_block(entry: &Entry) -> Option<&str> {
    let path = entry.path.strip_suffix(QUARANTINED).unwrap_or(&entry.path);
    (entry.id.kind == Kind::Bytes && block_of(path).is_some()).then_some(path)
}

/// The identity of the block file at `path` in the data directory.
fn block_id(path: &str, bytes: u64, last_page: &[u8]) -> FileId {
    let mut hash = Sha256::new();
    hash.update(path.as_bytes());
    hash.update(b"\n");
    hash.update(bytes.to_le_bytes());
    hash.update(last_page);
    FileId { kind: Kind::Block, hash: hash.finalize().into() }
}

/// The file of a backup that is a copy of `object`.
pub(crate) fn object_copy(ObjectRef { id, bytes }: ObjectRef) -> Entry {
    let path = format!("{COPIES}/{id}");
    Entry { id: block_id(&path, bytes, &[]), path, bytes }
}

/// The object that the file at `path` is a copy of.
pub(crate) fn object_of(path: &str) -> Option<ObjectId> {
    path.strip_prefix(COPIES)?.strip_prefix('/')?.parse().ok()
}

/// The identity of the file `dir`/`path`.
pub(crate) fn identify(dir: &Path, path: &str, throttle: &Throttle) -> Result<Entry, BackupError> {
    let source = Source::open(&dir.join(path))?;
    let bytes = source.file_bytes()?;
    let page = PAGE_BYTES as u64;
    if block_of(path).is_some() && bytes >= page && bytes.is_multiple_of(page) {
        let mut last = [0; PAGE_BYTES];
        source.read_exact_at(&mut last, bytes - page)?;
        return Ok(Entry { path: path.to_owned(), bytes, id: block_id(path, bytes, &last) });
    }
    identify_bytes(source, path, throttle)
}

/// The identity of any file by the hash of all its bytes.
pub(crate) fn identify_bytes(
    mut source: Source,
    path: &str,
    throttle: &Throttle,
) -> Result<Entry, BackupError> {
    let mut hash = Sha256::new();
    let mut bytes = 0;
    each_piece(&mut source, throttle, |piece| {
        hash.update(piece);
        bytes += piece.len() as u64;
        Ok(())
    })?;
    let id = FileId { kind: Kind::Bytes, hash: hash.finalize().into() };
    Ok(Entry { path: path.to_owned(), bytes, id })
}

pub(crate) fn empty(path: String) -> Entry {
    let id = FileId { kind: Kind::Bytes, hash: Sha256::digest(b"").into() };
    Entry { path, bytes: 0, id }
}

/// Reads `from` to its end, in pieces.
pub(crate) fn each_piece(
    from: &mut dyn Read,
    throttle: &Throttle,
    mut take: impl FnMut(&[u8]) -> Result<(), BackupError>,
) -> Result<(), BackupError> {
    let mut piece = vec![0; PIECE_BYTES];
    loop {
        match from.read(&mut piece) {
            Ok(0) => return Ok(()),
            Ok(read) => {
                throttle.pass(read);
                take(&piece[..read])?;
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error.into()),
        }
    }
}

/// Verifies a stream of bytes against a file's identity.
pub(crate) struct Check<'a> {
    entry: &'a Entry,
    bytes: u64,
    what: Checked,
}

enum Checked {
    Pages(PageCheck),
    Bytes(Sha256),
}

impl<'a> Check<'a> {
    pub(crate) fn new(entry: &'a Entry) -> Self {
        let what = match (entry.id.kind, block_of(&entry.path), object_of(&entry.path)) {
            (Kind::Block, Some((namespace, name)), _) => {
                Checked::Pages(PageCheck::new(namespace, &name))
            }
            (Kind::Block, _, Some(object)) => Checked::Pages(PageCheck::of_object(object)),
            // A block file at any other path has a hash that never matches its bytes.
            _ => Checked::Bytes(Sha256::new()),
        };
        Self { entry, bytes: 0, what }
    }

    fn corrupt(&self, why: String) -> BackupError {
        self.entry.corrupt(why)
    }

    /// Takes the next bytes.
    pub(crate) fn push(&mut self, bytes: &[u8]) -> Result<(), BackupError> {
        self.bytes += bytes.len() as u64;
        let pushed = match &mut self.what {
            Checked::Pages(pages) => pages.push(bytes),
            Checked::Bytes(hash) => {
                hash.update(bytes);
                Ok(())
            }
        };
        pushed.map_err(|page| self.corrupt(format!("page {page} has a wrong checksum")))
    }

    /// Ends the file.
    pub(crate) fn finish(mut self) -> Result<(), BackupError> {
        if self.bytes != self.entry.bytes {
            let has = self.bytes;
            let wanted = self.entry.bytes;
            return Err(self.corrupt(format!("it has {has} bytes instead of {wanted}")));
        }

        let what = std::mem::replace(&mut self.what, Checked::Bytes(Sha256::new()));
        let id = match what {
            Checked::Pages(pages) => {
                let last = pages.finish();
                let last = last.map_err(|page| self.corrupt(format!("page {page} is cut")))?;
                let is_object = object_of(&self.entry.path).is_some();
                block_id(&self.entry.path, self.bytes, if is_object { &[] } else { &last })
            }
            Checked::Bytes(hash) => FileId { kind: Kind::Bytes, hash: hash.finalize().into() },
        };

        if id == self.entry.id {
            Ok(())
        } else {
            Err(self.corrupt("its checksum is wrong".to_owned()))
        }
    }
}
