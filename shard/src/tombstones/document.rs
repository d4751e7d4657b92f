//! The file with a namespace's tombstones (BLOCKS.md, "Deleted samples").

use super::{FileNumber, TOMBSTONES_MAX, Tombstone};
use crate::column::bits::{unzigzag, zigzag};
use crate::owner::ShardRange;
use m3_io::{boxed, file};
use m3_metric::labels::{read_varint, write_varint};
use m3_metric::{MatchOp, Matcher, NamespaceId, ShardSet};
use std::io::{self, ErrorKind};
use std::path::Path;

/// The name of the file in the namespace's directory.
pub const FILE_NAME: &str = "tombstones";

const MAGIC: [u8; 8] = *b"M3RTMB\r\n";
/// Format version in which every tombstone covers all shards.
const VERSION_WHOLE: u32 = 1;
/// Format version that adds a shard range to each tombstone.
const VERSION_PARTS: u32 = 2;
/// Format version that adds a stamp to each tombstone.
const VERSION_STAMPS: u32 = 3;
/// Format version that adds a set of the placement's shards to each tombstone.
const VERSION_SHARDS: u32 = 4;
/// Magic, version and checksum.
const HEAD_BYTES: usize = 16;
/// Larger files are not read.
const BYTES_MAX: u64 = 1 << 30;
const OPS: [MatchOp; 4] = [MatchOp::Equal, MatchOp::NotEqual, MatchOp::Regex, MatchOp::NotRegex];

/// Reads the tombstones of `namespace` in its directory `dir`; none if there is no file.
///
/// # Errors
/// If the file cannot be read or is corrupt. Without it deleted samples would come back.
#[boxed]
pub async fn read(dir: &Path, namespace: NamespaceId) -> io::Result<Vec<Tombstone>> {
    let path = dir.join(FILE_NAME);
    let bytes = match file::read_file(&path, BYTES_MAX).await {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };

    decode(&bytes, namespace).map_err(|what| {
        let path = path.display();
        let text = format!(
            "{path}: {what}. It records which samples are deleted. Restore the file from a backup, \
             or remove it if deleted samples may come back"
        );
        io::Error::new(ErrorKind::InvalidData, text)
    })
}

/// Replaces the tombstones of `namespace` in its directory `dir`, durably.
///
/// # Errors
/// Either the old or the new tombstones remain.
#[boxed]
pub async fn write(dir: &Path, namespace: NamespaceId, each: &[Tombstone]) -> io::Result<()> {
    file::create_dir_all(dir).await?;
    let written = file::replace_file(dir.join(FILE_NAME), encode(each, namespace)).await;
    written.map_err(|error| io::Error::other(error.to_string()))
}

fn checksum(namespace: NamespaceId, body: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&namespace.0.to_le_bytes()), body)
}

/// The lowest version that can hold a tombstone, so that older programs read what they understand.
const fn version_for(tombstone: &Tombstone) -> u32 {
    match (tombstone.stamp_ms, tombstone.part) {
        _ if !tombstone.is_deletion() => VERSION_SHARDS,
        (0, ShardRange::ALL) => VERSION_WHOLE,
        (0, _) => VERSION_PARTS,
        _ => VERSION_STAMPS,
    }
}

/// The file's bytes.
pub(super) fn encode(each: &[Tombstone], namespace: NamespaceId) -> Vec<u8> {
    let mut body = Vec::new();
    let version = each.iter().map(version_for).max().unwrap_or(VERSION_WHOLE);
    write_varint(&mut body, each.len() as u64);

    for tombstone in each {
        write_varint(&mut body, tombstone.number);
        write_varint(&mut body, zigzag(tombstone.from_ns));
        write_varint(&mut body, zigzag(tombstone.to_ns));
        if version >= VERSION_PARTS {
            write_varint(&mut body, u64::from(tombstone.part.number));
            write_varint(&mut body, u64::from(tombstone.part.of));
        }
        if version >= VERSION_STAMPS {
            write_varint(&mut body, zigzag(tombstone.stamp_ms));
        }
        if version >= VERSION_SHARDS {
            write_shards(&mut body, tombstone.shards.as_ref());
        }

        write_varint(&mut body, tombstone.last_files.len() as u64);
        for FileNumber { epoch, number } in &tombstone.last_files {
            write_varint(&mut body, u64::from(*epoch));
            write_varint(&mut body, u64::from(*number));
        }

        write_varint(&mut body, tombstone.matchers.len() as u64);
        for Matcher { op, name, value } in &tombstone.matchers {
            let code = OPS.iter().position(|other| other == op);
            write_varint(&mut body, code.expect("all operators are listed") as u64);
            for text in [name, value] {
                write_varint(&mut body, text.len() as u64);
                body.extend_from_slice(text.as_bytes());
            }
        }
    }

    let mut bytes = MAGIC.to_vec();
    bytes.extend_from_slice(&version.to_le_bytes());
    bytes.extend_from_slice(&checksum(namespace, &body).to_le_bytes());
    bytes.extend_from_slice(&body);
    bytes
}

fn write_shards(body: &mut Vec<u8>, shards: Option<&ShardSet>) {
    let of = shards.map_or(0, ShardSet::of);
    write_varint(body, u64::from(of));
    let begin = body.len();
    body.resize(begin + of.div_ceil(8) as usize, 0);
    for shard in shards.into_iter().flat_map(ShardSet::iter) {
        body[begin + shard as usize / 8] |= 1 << (shard % 8);
    }
}

/// Why a tombstone file cannot be decoded.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error("it is cut off")]
    Truncated,
    #[error("it is not a tombstone file")]
    Magic,
    #[error("a later version of this program wrote it")]
    LaterVersion,
    #[error("it is corrupt, or belongs to another namespace")]
    Checksum,
    #[error("its content cannot be decoded")]
    Content,
}

pub fn decode(bytes: &[u8], namespace: NamespaceId) -> Result<Vec<Tombstone>, DecodeError> {
    let (head, mut body) = bytes.split_at_checked(HEAD_BYTES).ok_or(DecodeError::Truncated)?;
    if head[..8] != MAGIC {
        return Err(DecodeError::Magic);
    }

    let version = (VERSION_WHOLE..=VERSION_SHARDS).find(|known| head[8..12] == known.to_le_bytes());
    let version = version.ok_or(DecodeError::LaterVersion)?;
    if head[12..] != checksum(namespace, body).to_le_bytes() {
        return Err(DecodeError::Checksum);
    }
    read_all(&mut body, version).filter(|_| body.is_empty()).ok_or(DecodeError::Content)
}

fn read_all(rest: &mut &[u8], version: u32) -> Option<Vec<Tombstone>> {
    let count = read_count(rest)?;
    let mut each = Vec::with_capacity(count.min(TOMBSTONES_MAX));

    for _ in 0..count {
        let number = read_varint(rest).ok()?;
        let from_ns = unzigzag(read_varint(rest).ok()?);
        let to_ns = unzigzag(read_varint(rest).ok()?);
        let part = if version >= VERSION_PARTS { read_part(rest)? } else { ShardRange::ALL };
        let stamp_ms =
            if version >= VERSION_STAMPS { unzigzag(read_varint(rest).ok()?) } else { 0 };
        let shards = if version >= VERSION_SHARDS { Some(read_shards(rest)?) } else { None };
        let shards = shards.filter(|shards| shards.of() > 0);
        let last_files = (0..read_count(rest)?).map(|_| {
            let [epoch, number] = [(); 2].map(|()| u32::try_from(read_varint(rest).ok()?).ok());
            Some(FileNumber { epoch: epoch?, number: number? })
        });
        let last_files = last_files.collect::<Option<_>>()?;
        let matchers = (0..read_count(rest)?).map(|_| read_matcher(rest)).collect::<Option<_>>()?;

        each.push(Tombstone {
            number,
            matchers,
            part,
            shards,
            from_ns,
            to_ns,
            last_files,
            stamp_ms,
        });
    }

    Some(each)
}

fn read_part(rest: &mut &[u8]) -> Option<ShardRange> {
    let [number, of] = [(); 2].map(|()| u16::try_from(read_varint(rest).ok()?).ok());
    Some(ShardRange { number: number?, of: of? }).filter(|part| part.number < part.of)
}

fn read_shards(rest: &mut &[u8]) -> Option<ShardSet> {
    let of = u32::try_from(read_varint(rest).ok()?).ok()?;
    let (bits, tail) = rest.split_at_checked(of.div_ceil(8) as usize)?;
    *rest = tail;
    let mut shards = ShardSet::new(of);
    let is_in = |shard: &u32| bits[*shard as usize / 8] >> (shard % 8) & 1 == 1;
    (0..of).filter(is_in).for_each(|shard| shards.insert(shard));
    Some(shards)
}

fn read_matcher(rest: &mut &[u8]) -> Option<Matcher> {
    let op = *OPS.get(usize::try_from(read_varint(rest).ok()?).ok()?)?;
    let [name, value] = [(); 2].map(|()| {
        let len = read_count(rest)?;
        let (text, tail) = rest.split_at_checked(len)?;
        *rest = tail;
        String::from_utf8(text.to_vec()).ok()
    });
    Some(Matcher { op, name: name?, value: value? })
}

/// Reads a count of items that take at least a byte each.
fn read_count(rest: &mut &[u8]) -> Option<usize> {
    let count = usize::try_from(read_varint(rest).ok()?).ok()?;
    (count <= rest.len()).then_some(count)
}
