//! Where the pages of a block file are read from: a local file, or an object in a bucket.
//!
//! A source only transfers bytes, and [`super::pages`] checks them. So a transfer that fails is
//! never the corruption for which a file is quarantined.

use super::error::BlockError;
use super::object::ObjectRef;
use m3_io::file::KeptFile;
use m3_io::time::Monotonic;
use m3_io::try_join_all;
use std::cell::Cell;
use std::fmt::Debug;
use std::ops::Range;
use std::pin::Pin;
use std::rc::Rc;

/// Reads of one local file that are in flight at a time.
const FILE_READS_AT_ONCE: usize = 8;

/// The bytes of each range, once they are read.
pub type PagesRead<'a> = Pin<Box<dyn Future<Output = Result<Vec<Vec<u8>>, BlockError>> + 'a>>;

/// What a query has asked of the bucket.
#[derive(Debug, Default)]
pub struct BucketUsage {
    pub requests: Cell<u64>,
    pub bytes: Cell<u64>,
    /// Until when its reads are retried if the bucket throttles them.
    pub deadline: Cell<Option<Monotonic>>,
}

/// Who reads an object, which decides on the use of the cache.
#[derive(Clone, Copy, Debug)]
pub enum Access<'a> {
    /// Rewrites and checks: past the cache, and within the rate of uploads.
    Background,
    Query(&'a BucketUsage),
    /// A query that has found a wrong checksum, perhaps in the cache.
    Refresh(&'a BucketUsage),
    /// A query that fills the cache for its later reads. No bytes are returned.
    Prefetch(&'a BucketUsage),
}

/// Reads objects on one core.
pub trait ObjectReader: Debug {
    /// Exactly the bytes of `ranges`, which ascend.
    fn read<'a>(
        &'a self,
        object: ObjectRef,
        ranges: &'a [Range<u64>],
        access: Access<'a>,
    ) -> PagesRead<'a>;

    /// How many bytes a query may prefetch, so that the cache still has them when they are read.
    fn prefetch_bytes_max(&self) -> u64;
}

/// The bytes of one block file, which never change.
pub(super) trait PageSource: Debug {
    /// Exactly the bytes of `ranges`, which ascend. The error [`BlockError::is_gone`] only if the
    /// file has been removed.
    fn read<'a>(&'a self, ranges: &'a [Range<u64>], access: Access<'a>) -> PagesRead<'a>;
}

impl PageSource for KeptFile {
    fn read<'a>(&'a self, ranges: &'a [Range<u64>], _: Access<'a>) -> PagesRead<'a> {
        let read = async |range: &Range<u64>| {
            let len = (range.end - range.start) as usize;
            let (read, bytes) = self.read_exact_at(Vec::with_capacity(len), len, range.start).await;
            read.map(|()| bytes).map_err(BlockError::Io)
        };
        Box::pin(async move { try_join_all(FILE_READS_AT_ONCE, ranges.iter().map(&read)).await })
    }
}

/// An object, as the source of its pages.
#[derive(Debug)]
pub(super) struct ObjectSource {
    pub(super) object: ObjectRef,
    /// `None` in a program that only looks at labels.
    pub(super) reader: Option<Rc<dyn ObjectReader>>,
}

impl PageSource for ObjectSource {
    fn read<'a>(&'a self, ranges: &'a [Range<u64>], access: Access<'a>) -> PagesRead<'a> {
        let Some(reader) = &self.reader else {
            let why = format!("its samples are in the object {} of a bucket", self.object.id);
            return Box::pin(std::future::ready(Err(BlockError::Bucket(why.into()))));
        };
        reader.read(self.object, ranges, access)
    }
}
