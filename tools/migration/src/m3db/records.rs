//! The records of M3DB's files, which are MessagePack.
//!
//! Format: a record is its version, the head of an array of two, its type, and an array of fields.
//! Later releases have added fields, so the length of that array says which there are.
//!
//! Always holds: nothing is allocated, and no length is trusted.

use zlib_rs::adler32::adler32;

const INFO: i64 = 2;
const INDEX_ENTRY: i64 = 5;
const LOG_INFO: i64 = 7;
const LOG_ENTRY: i64 = 8;
const LOG_SERIES: i64 = 9;

/// The error for a record of which more bytes are needed.
pub(super) const ENDS_EARLY: &str = "a record ends early";
const WRONG_TYPE: &str = "a field has the wrong type";

/// The checksum of all of M3DB's files.
pub(super) fn checksum(bytes: &[u8]) -> u32 {
    adler32(1, bytes)
}

/// What the info file says about its file set.
#[derive(Clone, Copy, Debug)]
pub(super) struct Info {
    pub(super) start_ns: i64,
    pub(super) length_ns: i64,
    pub(super) series: i64,
    pub(super) major_version: i64,
    /// When a snapshot was taken. It means nothing for other file sets.
    pub(super) snapshot_ns: i64,
}

/// A series in the index file.
#[derive(Clone, Copy, Debug)]
pub(super) struct IndexEntry<'a> {
    pub(super) id: &'a [u8],
    /// Empty if the series was written without tags.
    pub(super) tags: &'a [u8],
    /// Where its samples are in the data file.
    pub(super) offset: u64,
    pub(super) len: u64,
    pub(super) checksum: i64,
}

/// A write in the commit log.
#[derive(Clone, Copy, Debug)]
pub(super) struct LogEntry<'a> {
    /// The number of the series in this file.
    pub(super) series: i64,
    /// Only the first entry of a series in a file has it.
    pub(super) namespace: Option<&'a [u8]>,
    pub(super) written_ns: i64,
    pub(super) time_ns: i64,
}

/// Reads records.
pub(super) struct Records<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Records<'a> {
    pub(super) const fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, at: 0 }
    }

    /// Bytes that have been read.
    pub(super) const fn position(&self) -> usize {
        self.at
    }

    pub(super) fn info(&mut self) -> Result<Info, &'static str> {
        let fields = self.begin(INFO, 6)?;
        let start_ns = self.integer()?;
        let length_ns = self.integer()?;
        let series = self.integer()?;
        let major_version = self.integer()?;
        // The sizes of the summaries and of the Bloom filter.
        self.skip(2)?;
        let snapshot_ns = if fields >= 8 { self.integer()? } else { 0 };
        Ok(Info { start_ns, length_ns, series, major_version, snapshot_ns })
    }

    pub(super) fn index_entry(&mut self) -> Result<IndexEntry<'a>, &'static str> {
        let start = self.at;
        let fields = self.begin(INDEX_ENTRY, 5)?;
        self.skip(1)?;

        let id = self.bytes()?;
        let len = self.integer()?.cast_unsigned();
        let offset = self.integer()?.cast_unsigned();
        let of_data = self.integer()?;
        let tags = if fields >= 6 { self.bytes()? } else { &[] };

        if fields >= 7 {
            // The checksum remains the last field when others are added.
            self.skip(fields - 7)?;
            let actual = checksum(&self.bytes[start..self.at]);
            if self.integer()? != i64::from(actual) {
                return Err("an entry has a wrong checksum");
            }
        }
        Ok(IndexEntry { id, tags, offset, len, checksum: of_data })
    }

    /// `None` for the record with which a file begins.
    pub(super) fn log_entry(&mut self) -> Result<Option<LogEntry<'a>>, &'static str> {
        if Records::new(&self.bytes[self.at..]).begin(LOG_INFO, 0).is_ok() {
            return Ok(None);
        }

        self.begin(LOG_ENTRY, 7)?;
        let series = self.integer()?;
        let written_ns = self.integer()?;
        let described = self.bytes()?;
        let time_ns = self.integer()?;
        let mut namespace = None;
        if !described.is_empty() {
            let mut described = Self::new(described);
            described.begin(LOG_SERIES, 3)?;
            described.skip(1)?;
            namespace = Some(described.bytes()?);
        }
        Ok(Some(LogEntry { series, namespace, written_ns, time_ns }))
    }

    /// Reads up to the first field of a record, and returns the number of its fields.
    fn begin(&mut self, kind: i64, fields_min: u64) -> Result<u64, &'static str> {
        self.integer()?;
        match (self.next()?, self.integer()?, self.next()?) {
            (Item::Array(2), found, Item::Array(fields))
                if found == kind && fields >= fields_min =>
            {
                Ok(fields)
            }
            _ => Err("a record is of another type"),
        }
    }

    fn integer(&mut self) -> Result<i64, &'static str> {
        let Item::Integer(integer) = self.next()? else { return Err(WRONG_TYPE) };
        Ok(integer)
    }

    fn bytes(&mut self) -> Result<&'a [u8], &'static str> {
        let Item::Bytes(bytes) = self.next()? else { return Err(WRONG_TYPE) };
        Ok(bytes)
    }

    fn skip(&mut self, mut items: u64) -> Result<(), &'static str> {
        while items > 0 {
            items -= 1;
            if let Item::Array(more) = self.next()? {
                items = items.saturating_add(more);
            }
        }
        Ok(())
    }

    fn next(&mut self) -> Result<Item<'a>, &'static str> {
        let code = self.take(1)?[0];
        // The number of bytes that follow, in a group of codes that begins with one byte.
        let width = |first: u8| 1_u64 << (code - first);

        Ok(match code {
            0x00..=0x7f | 0xe0..=0xff => Item::Integer(code.cast_signed().into()),
            0x90..=0x9f => Item::Array((code & 0x0f).into()),
            0xa0..=0xbf => Item::Bytes(self.take((code & 0x1f).into())?),
            // Nil stands for no bytes.
            0xc0 => Item::Bytes(&[]),
            0xc2 | 0xc3 => Item::Other,
            0xc4..=0xc6 => Item::Bytes(self.counted(width(0xc4))?),
            0xca | 0xcb => self.take(width(0xc8)).map(|_| Item::Other)?,
            0xcc..=0xcf => Item::Integer(self.unsigned(width(0xcc))?.cast_signed()),
            0xd0..=0xd3 => {
                let unused = 64 - 8 * width(0xd0);
                Item::Integer((self.unsigned(width(0xd0))? << unused).cast_signed() >> unused)
            }
            0xd9..=0xdb => Item::Bytes(self.counted(width(0xd9))?),
            0xdc | 0xdd => Item::Array(self.unsigned(width(0xdb))?),
            _ => return Err(WRONG_TYPE),
        })
    }

    fn unsigned(&mut self, width: u64) -> Result<u64, &'static str> {
        Ok(self.take(width)?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    /// Bytes that follow their length.
    fn counted(&mut self, width: u64) -> Result<&'a [u8], &'static str> {
        let len = self.unsigned(width)?;
        self.take(len)
    }

    fn take(&mut self, len: u64) -> Result<&'a [u8], &'static str> {
        let taken = self.bytes[self.at..].get(..len as usize).ok_or(ENDS_EARLY)?;
        self.at += taken.len();
        Ok(taken)
    }
}

enum Item<'a> {
    Integer(i64),
    Bytes(&'a [u8]),
    /// The head of an array, with the number of items that follow.
    Array(u64),
    Other,
}
