//! Opens a block file or a stub: checks its header and footer, and reads labels and directories.

use super::{BlockFile, Health};
use crate::block::builder::BlockSummary;
use crate::block::digest::Digest;
use crate::block::error::BlockError;
use crate::block::layout::{
    Content, FOOTER_BYTES, FOOTER_MAGIC, Footer, HEADER_BYTES, HEADER_MAGIC, Header, OBJECT_VERSION,
};
use crate::block::name::BlockName;
use crate::block::pages::{self, PAYLOAD_BYTES};
use crate::block::rows::{Rows, Timeline};
use crate::block::source::{ObjectReader, ObjectSource, PageSource};
use crate::block::stub;
use m3_index::LabelTable;
use m3_io::boxed;
use m3_io::file::KeptFile;
use m3_metric::NamespaceId;
use std::cell::{Cell, RefCell};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use zerocopy::FromBytes;

const NOT_ASCENDING: BlockError = BlockError::Unknown("a footer with positions that do not ascend");

/// What a file's footer tells about it, without loading its labels.
#[derive(Clone, Copy, Debug)]
pub struct Outline {
    pub series: u64,
    /// The size of the label table.
    pub label_bytes: u64,
    first_ns: i64,
    last_ns: i64,
}

impl Outline {
    /// Whether the file may have samples in a range.
    #[must_use]
    pub const fn overlaps(&self, from_ns: i64, to_ns: i64) -> bool {
        from_ns <= self.last_ns && self.first_ns <= to_ns
    }
}

/// The metadata at the end of a block file: the footer, and the bytes of the label table, the
/// directories and the highest stamp.
#[derive(Debug)]
pub(in crate::block) struct Tail {
    pub(in crate::block) footer: Footer,
    pub(in crate::block) bytes: Vec<u8>,
}

impl Tail {
    /// The length of [`Self::bytes`].
    pub(in crate::block) fn len_of(footer: &Footer, has_stamp: bool) -> Result<u64, BlockError> {
        let Footer { times_at, labels_at, timelines_at, rows_at, rows_end, .. } = *footer;
        let places = [times_at, labels_at, timelines_at, rows_at, rows_end].map(u64::from);
        if !places.is_sorted() || times_at.get() < HEADER_BYTES as u64 {
            return Err(NOT_ASCENDING);
        }
        let stamp_bytes = if has_stamp { size_of::<i64>() as u64 } else { 0 };
        Ok((rows_end.get() - labels_at.get()).saturating_add(stamp_bytes))
    }

    /// Reads the metadata at the end of a local file: its labels, directories and footer. For a
    /// stub (the local index of an object), `at` gives the offset of that metadata, since the
    /// offsets in a stub's footer refer to the object in the bucket.
    pub(in crate::block) async fn read(
        file: &dyn PageSource,
        identity: u32,
        page_count: u64,
        at: Option<u64>,
        has_stamp: bool,
    ) -> Result<Self, BlockError> {
        let footer = read_footer(file, identity, page_count).await?;
        let begin = at.unwrap_or(footer.labels_at.get());
        let end = begin.saturating_add(Self::len_of(&footer, has_stamp)?);
        if end > page_count * PAYLOAD_BYTES as u64 {
            return Err(NOT_ASCENDING);
        }
        Ok(Self { footer, bytes: pages::read(file, identity, begin..end).await? })
    }
}

/// Reads a file's header. Checks that it is that of a stub (the local index of an object in the
/// bucket) if `is_stub`, and otherwise that of a file with samples.
pub(in crate::block) async fn read_header(
    file: &dyn PageSource,
    identity: u32,
    is_stub: bool,
) -> Result<Header, BlockError> {
    let bytes = pages::read(file, identity, 0..HEADER_BYTES as u64).await?;
    let header =
        Header::read_from_bytes(&bytes).map_err(|_| BlockError::Unknown("a short header"))?;
    if header.magic != HEADER_MAGIC {
        return Err(BlockError::Unknown("it does not begin with a header"));
    }

    let version = header.version.get();
    let is_known =
        if is_stub { version == OBJECT_VERSION } else { Content::of_version(version).is_some() };
    if is_known { Ok(header) } else { Err(BlockError::LaterVersion) }
}

pub(in crate::block) async fn read_footer(
    file: &dyn PageSource,
    identity: u32,
    page_count: u64,
) -> Result<Footer, BlockError> {
    let end = page_count * PAYLOAD_BYTES as u64;
    let bytes = pages::read(file, identity, end - FOOTER_BYTES as u64..end).await?;
    let footer =
        Footer::read_from_bytes(&bytes).map_err(|_| BlockError::Unknown("a short footer"))?;
    // A valid last page without the magic means that the file was truncated at a page boundary.
    if footer.magic == FOOTER_MAGIC { Ok(footer) } else { Err(BlockError::corrupt(page_count)) }
}

async fn footer_of(dir: &Path, namespace: NamespaceId, name: &BlockName) -> Option<Footer> {
    let file = KeptFile::open(dir.join(name.file_name())).await.ok()?;
    let page_count = pages::count(file.len().await.ok()?).ok()?;
    read_footer(&file, name.identity(namespace), page_count).await.ok()
}

impl BlockFile {
    /// Opens the file `name` of `namespace` in `dir`. If it is a stub (the local index of an object
    /// in the bucket), its samples cannot be loaded from the result.
    ///
    /// # Errors
    /// If it cannot be read, or is not what was written under this name.
    #[boxed]
    pub async fn open(
        dir: &Path,
        namespace: NamespaceId,
        name: &BlockName,
    ) -> Result<Self, BlockError> {
        Self::open_at(dir.join(name.file_name()), namespace, name).await
    }

    /// Reads the timestamp of a file's first sample from its footer, without loading its labels.
    /// `None` if the file is gone, corrupt or empty.
    #[boxed]
    pub async fn read_first_ns(
        dir: &Path,
        namespace: NamespaceId,
        name: &BlockName,
    ) -> Option<i64> {
        let footer = footer_of(dir, namespace, name).await?;
        (footer.series.get() > 0).then(|| footer.first_ns.get())
    }

    /// Reads the number of series, the size of the labels and the time range from a file's footer.
    /// `None` if the file is gone or corrupt.
    #[boxed]
    pub(crate) async fn read_outline(
        dir: &Path,
        namespace: NamespaceId,
        name: &BlockName,
    ) -> Option<Outline> {
        let footer = footer_of(dir, namespace, name).await?;
        Some(Outline {
            series: footer.series.get().into(),
            label_bytes: footer.timelines_at.get().checked_sub(footer.labels_at.get())?,
            first_ns: footer.first_ns.get(),
            last_ns: footer.last_ns.get(),
        })
    }

    /// Reads from a file's header which kinds of data it may contain. `None` if the file is gone,
    /// corrupt or only the local index (stub) of an object in the bucket.
    #[boxed]
    pub(crate) async fn read_content(
        dir: &Path,
        namespace: NamespaceId,
        name: &BlockName,
    ) -> Option<Content> {
        let file = KeptFile::open(dir.join(name.file_name())).await.ok()?;
        let header = read_header(&file, name.identity(namespace), name.is_stub()).await.ok()?;
        Content::of_version(header.version.get())
    }

    /// Like [`Self::open`], for a file that has been renamed.
    #[boxed]
    pub async fn open_at(
        path: PathBuf,
        namespace: NamespaceId,
        name: &BlockName,
    ) -> Result<Self, BlockError> {
        Self::open_with(path, (namespace, name), None, Rc::default()).await
    }

    /// Like [`Self::open_at`]. A stub (the local index of an object in the bucket) loads its
    /// samples from `objects`.
    pub(crate) async fn open_with(
        path: PathBuf,
        (namespace, name): (NamespaceId, &BlockName),
        objects: Option<Rc<dyn ObjectReader>>,
        health: Rc<Health>,
    ) -> Result<Self, BlockError> {
        let file = KeptFile::open(path).await?;
        let identity = name.identity(namespace);
        let page_count = pages::count(file.len().await?)?;

        // The header is read first, to check the format version: a later version may have a
        // different footer.
        let header = read_header(&file, identity, name.is_stub()).await?;
        if let Some(content) = Content::of_version(header.version.get()) {
            let has_stamp = content >= Content::Stamps;
            let tail = Tail::read(&file, identity, page_count, None, has_stamp).await?;
            let parsed = Self::parse(tail, &header, name.start_ns, Rc::new(file))?;
            return Ok(Self { identity, page_count, content, health, ..parsed });
        }

        let stream_bytes = page_count * PAYLOAD_BYTES as u64;
        let (stub, tail_at) = stub::read_record(&file, identity, stream_bytes).await?;
        let tail = Tail::read(&file, identity, page_count, Some(tail_at), true).await?;
        let page_count = pages::count(stub.object_bytes)?;
        if tail.footer.rows_end.get() > page_count * PAYLOAD_BYTES as u64 {
            return Err(NOT_ASCENDING);
        }

        let source = ObjectSource { object: stub.object_ref(), reader: objects };
        let parsed = Self::parse(tail, &header, name.start_ns, Rc::new(source))?;
        Ok(Self {
            identity: stub.object.id.identity(),
            page_count,
            content: stub.object.content,
            stub: Some(Rc::new(stub)),
            health,
            ..parsed
        })
    }

    /// Decodes the labels and directories at the end of a block file. The caller must set the
    /// fields that differ between local files and objects in the bucket: `identity`, `page_count`,
    /// `content`, `stub` and `health`.
    pub(super) fn parse(
        Tail { footer, bytes: mut labels }: Tail,
        header: &Header,
        start_ns: i64,
        source: Rc<dyn PageSource>,
    ) -> Result<Self, BlockError> {
        let places = [footer.labels_at, footer.timelines_at, footer.rows_at, footer.rows_end];
        let [labels_at, timelines_at, rows_at, rows_end] = places.map(u64::from);
        let stamp = labels.split_off((rows_end - labels_at) as usize);
        let stamp_ms_max = stamp.try_into().map_or(0, i64::from_le_bytes);
        let rows = labels.split_off((rows_at - labels_at) as usize);
        let timelines = labels.split_off((timelines_at - labels_at) as usize);
        labels.shrink_to_fit();

        let labels = LabelTable::parse(labels)?;
        let times_at = footer.times_at.get();
        let times = times_at..labels_at;
        let timelines = Timeline::parse_all(&timelines, footer.timelines.get(), start_ns, times)?;
        let values = HEADER_BYTES as u64..times_at;
        let rows = Rows::parse(rows, footer.series.get(), timelines.len(), values)?;
        if labels.row_count() != footer.series.get() {
            return Err(BlockError::Unknown("more or fewer labels than series"));
        }

        let summary = BlockSummary {
            series: footer.series.get(),
            samples: footer.samples.get(),
            first_ns: footer.first_ns.get(),
            last_ns: footer.last_ns.get(),
            digest: Digest(u128::from_le_bytes(footer.digest)),
        };
        Ok(Self {
            source,
            identity: 0,
            page_count: 0,
            stub: None,
            labels: Arc::new(labels),
            rows,
            timelines,
            summary,
            content: Content::default(),
            stamp_ms_max,
            shards: header.shards(),
            hashes: RefCell::default(),
            health: Rc::default(),
            is_gone: Cell::default(),
            ordinals: RefCell::default(),
        })
    }
}
