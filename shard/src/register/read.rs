//! Reads a register with its changes.

use super::{
    ALIGN, HEADER_BYTES, LogId, MAGIC, NamespaceFile, NeededSegments, RECORD_HEADER_BYTES,
    RECORD_MAGIC, Register, RegisterChange, RegisterOwner, VERSION, checksum,
};
use crate::block::{BlockName, Volume};
use crate::column::bits::unzigzag;
use crate::owner::ShardRange;
use m3_metric::NamespaceId;
use m3_metric::labels::read_varint;
use std::collections::BTreeMap;

/// Offsets that are searched for a valid record after an unreadable one.
const LOOKS_MAX: usize = 64;

/// Why a register cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadRegister {
    /// The magic bytes or the header's checksum are wrong.
    #[error("not a register")]
    NoHeader,
    #[error("format version {0}; this program reads version {VERSION}")]
    Version(u32),
    /// A record before the last one cannot be read.
    #[error("a record is corrupt")]
    Corrupt,
}

/// A change, and which logs were needed before it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegisterStep {
    pub change: RegisterChange,
    pub logs_before: BTreeMap<LogId, NeededSegments>,
}

/// A register and its changes since it was last rewritten.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegisterHistory {
    pub register: Register,
    pub steps: Vec<RegisterStep>,
}

impl RegisterHistory {
    /// Decodes a register file. A torn last record is ignored: its writer has not yet acted on it.
    pub fn decode(bytes: &[u8]) -> Result<Self, BadRegister> {
        let mut register = Register {
            owner: decode_owner(bytes)?,
            files: Default::default(),
            logs: Default::default(),
        };
        let (whole, mut at) = decode_record(bytes, HEADER_BYTES).ok_or(BadRegister::Corrupt)?;
        register.apply(&whole);

        let mut steps = Vec::new();
        while let Some((change, end)) = decode_record(bytes, at) {
            let logs_before = register.logs.clone();
            register.apply(&change);
            steps.push(RegisterStep { change, logs_before });
            at = end;
        }

        let later = (at..bytes.len()).step_by(ALIGN).skip(1);
        let mut later = later.filter(|at| bytes[*at..].starts_with(&RECORD_MAGIC)).take(LOOKS_MAX);
        if later.any(|at| decode_record(bytes, at).is_some()) {
            return Err(BadRegister::Corrupt);
        }
        Ok(Self { register, steps })
    }
}

fn number(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_le_bytes(bytes.get(at..at + 4)?.try_into().ok()?))
}

fn decode_owner(bytes: &[u8]) -> Result<RegisterOwner, BadRegister> {
    let read = || {
        let header = bytes.get(..HEADER_BYTES).filter(|header| header.starts_with(&MAGIC))?;
        let end = HEADER_BYTES - 4;
        (number(header, end)? == crc32c::crc32c(&header[..end])).then_some(())?;
        let [core, core_count] =
            [20, 22].map(|at| u16::from_le_bytes([header[at], header[at + 1]]));
        let epoch = number(header, 12)?;
        let volume_epoch = number(header, 16)?;
        Some((number(header, 8)?, RegisterOwner { epoch, volume_epoch, core, core_count }))
    };
    match read() {
        Some((VERSION, owner)) => Ok(owner),
        Some((version, _)) => Err(BadRegister::Version(version)),
        None => Err(BadRegister::NoHeader),
    }
}

/// The record at `at` and where the next one begins.
fn decode_record(bytes: &[u8], at: usize) -> Option<(RegisterChange, usize)> {
    let record = bytes.get(at..)?.strip_prefix(&RECORD_MAGIC)?;
    let len = number(record, 0)?;
    let crc = number(record, 4)?;
    let body = record.get(8..)?.get(..usize::try_from(len).ok()?)?;
    (checksum(len, body) == crc).then_some(())?;
    let end = (at + RECORD_HEADER_BYTES + body.len()).next_multiple_of(ALIGN);
    Some((decode_change(body)?, end))
}

fn decode_change(mut body: &[u8]) -> Option<RegisterChange> {
    let body = &mut body;
    let gone = decode_files(body)?;
    let new = decode_files(body)?;
    let mut logs = Vec::new();

    for _ in 0..read_varint(body).ok()? {
        let log = (short(body)?, u16::try_from(short(body)?).ok()?);
        let needed = match short(body)? {
            0 => None,
            _ => Some(NeededSegments {
                from: short(body)?,
                until: short(body)?,
                since_ns: unzigzag(read_varint(body).ok()?),
            }),
        };
        logs.push((log, needed));
    }

    body.is_empty().then_some(RegisterChange { gone, new, logs })
}

fn short(body: &mut &[u8]) -> Option<u32> {
    read_varint(body).ok()?.try_into().ok()
}

fn decode_files(body: &mut &[u8]) -> Option<Vec<NamespaceFile>> {
    let mut files = Vec::new();
    for _ in 0..read_varint(body).ok()? {
        let namespace = NamespaceId(short(body)?);
        let start_ns = unzigzag(read_varint(body).ok()?);
        let last_ns = unzigzag(read_varint(body).ok()?);
        let part =
            ShardRange { number: short(body)?.try_into().ok()?, of: short(body)?.try_into().ok()? };
        let volume = Volume { epoch: short(body)?, number: short(body)?, merges: short(body)? };
        files.push((namespace, BlockName { start_ns, last_ns, part, volume }));
    }

    Some(files)
}
