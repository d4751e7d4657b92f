//! Finds a few series in a block file without reading the labels of other metrics.

use super::{BlockFile, Health, Tail, read_header};
use crate::block::error::BlockError;
use crate::block::layout::{Content, FOOTER_BYTES};
use crate::block::output::FinishedFile;
use crate::block::pages::{self, PAYLOAD_BYTES};
use crate::block::source::Access;
use m3_index::{LabelTable, Matchers};
use m3_io::boxed;
use m3_io::file::KeptFile;
use m3_metric::NamespaceId;
use std::collections::BTreeSet;
use std::ops::Range;
use std::path::PathBuf;
use std::rc::Rc;

/// The most series that are extracted from a file. Copying more takes longer than opening the whole
/// file.
const ROWS_MAX: u64 = 256;
const PAGE: u64 = PAYLOAD_BYTES as u64;

/// The series of a file that match some selectors.
#[derive(Clone, Debug)]
pub enum Extract {
    Empty,
    /// See [`BlockFile::extract`].
    Series(Rc<BlockFile>),
    TooLarge,
}

/// Reads each page of a label table at most once.
struct TablePages<'a> {
    file: &'a KeptFile,
    identity: u32,
    /// Where the table is in the stream.
    place: Range<u64>,
    known: BTreeSet<u64>,
}

impl TablePages<'_> {
    /// Reads the pages that contain these byte `ranges` of the label table, and copies them to
    /// their place in `table`. Pages that were read before are skipped.
    async fn fill(
        &mut self,
        table: &mut [u8],
        ranges: Vec<Range<usize>>,
    ) -> Result<(), BlockError> {
        let Range { start, end } = self.place;
        let pages = |of: Range<usize>| {
            (start + of.start as u64) / PAGE..(start + of.end as u64).div_ceil(PAGE)
        };
        let mut new = Vec::from_iter(
            ranges.into_iter().flat_map(pages).filter(|page| self.known.insert(*page)),
        );
        if new.is_empty() {
            return Ok(());
        }

        new.sort_unstable();
        let span =
            |run: &[u64]| start.max(run[0] * PAGE)..end.min((run[0] + run.len() as u64) * PAGE);
        let spans = Vec::from_iter(new.chunk_by(|a, b| a + 1 == *b).map(span));
        let read = pages::read_many(self.file, self.identity, &spans, Access::Background).await?;

        for (span, bytes) in spans.iter().zip(read) {
            table[(span.start - start) as usize..][..bytes.len()].copy_from_slice(&bytes);
        }
        Ok(())
    }
}

impl BlockFile {
    /// Extracts the series that match `selectors`, reading only the needed pages of the label
    /// table. The selectors must be cheap to evaluate, and the file must not be a stub (the local
    /// index of an object in the bucket). Also returns how many bytes opening the whole file would
    /// read.
    #[boxed]
    pub(crate) async fn open_partially(
        path: PathBuf,
        namespace: NamespaceId,
        finished: FinishedFile,
        selectors: &[Matchers],
        health: Rc<Health>,
    ) -> Result<(Extract, u64), BlockError> {
        let file = KeptFile::open_without_readahead(path).await?;
        let identity = finished.name.identity(namespace);
        let page_count = pages::count(finished.bytes)?;
        let footer = super::read_footer(&file, identity, page_count).await?;
        let tail_bytes = Tail::len_of(&footer, false)?;
        if footer.rows_end.get() > page_count * PAGE - FOOTER_BYTES as u64 {
            return Err(BlockError::Unknown("a footer with positions beyond the file"));
        }

        let place = footer.labels_at.get()..footer.timelines_at.get();
        let len = (place.end - place.start) as usize;
        let mut table =
            TablePages { file: &file, identity, place: place.clone(), known: BTreeSet::new() };
        let fill = async |bytes: &mut [u8], ranges| table.fill(bytes, ranges).await;
        let (rows, mut bytes) =
            match LabelTable::search_partially(len, selectors, ROWS_MAX, fill).await? {
                None => return Ok((Extract::TooLarge, tail_bytes)),
                Some((rows, _)) if rows.is_empty() => return Ok((Extract::Empty, tail_bytes)),
                Some(found) => found,
            };

        let header = read_header(&file, identity, false).await?;
        let content = Content::of_version(header.version.get()).expect("the version was checked");
        let end = place.start + Tail::len_of(&footer, content >= Content::Stamps)?;
        bytes.extend(pages::read(&file, identity, place.end..end).await?);

        let parsed =
            Self::parse(Tail { footer, bytes }, &header, finished.name.start_ns, Rc::new(file))?;
        let sparse = Self { identity, page_count, content, health, ..parsed };
        let extract = sparse.extract(&Vec::from_iter(rows.iter().map(|row| row.0))).await?;
        Ok((Extract::Series(Rc::new(extract)), tail_bytes))
    }
}
