//! Reads and writes stubs: local block files that have everything of an object but its samples.
//!
//! A stub has the object's labels and directories, so a search needs no request. Its pages are
//! checked under its own name, and the positions in its footer are those of the object.

use super::error::BlockError;
use super::file::{Tail, read_footer, read_header};
use super::layout::{FOOTER_BYTES, HEADER_BYTES, Header, OBJECT_VERSION};
use super::name::BlockName;
use super::object::{Descriptor, ObjectRef, Stub};
use super::output::{Files, FinishedFile, Output};
use super::pages::{self, PAGE_BYTES, PAYLOAD_BYTES, PageWriter};
use super::source::{ObjectReader, ObjectSource, PageSource};
use crate::owner::ShardMap;
use m3_io::boxed;
use m3_io::file::KeptFile;
use m3_metric::NamespaceId;
use m3_metric::wire::{Reader, Wire};
use std::path::Path;
use std::rc::Rc;
use zerocopy::IntoBytes;

/// The most bytes of a descriptor or of a stub's record, encoded and in memory.
const RECORD_BYTES_MAX: usize = 256 << 20;
/// The length that precedes them.
const LEN_BYTES: u64 = 8;
/// Pages of an object that are verified at once: 8 MiB.
const PAGES_AT_ONCE: u64 = 2048;

/// What a stub has of its object.
#[derive(Debug)]
pub struct ObjectIndex {
    pub descriptor: Descriptor,
    shards: ShardMap,
    tail: Tail,
}

pub(super) fn encode_sized(record: &impl Wire) -> Vec<u8> {
    let mut bytes = vec![0; LEN_BYTES as usize];
    record.write(&mut bytes);
    let len = bytes.len() as u64 - LEN_BYTES;
    bytes[..LEN_BYTES as usize].copy_from_slice(&len.to_le_bytes());
    bytes
}

/// Decodes what [`encode_sized`] has returned.
fn decode_sized<T: Wire>(bytes: &[u8]) -> Result<T, BlockError> {
    let record = bytes.get(LEN_BYTES as usize..).unwrap_or_default();
    T::read(&mut Reader::new(record, RECORD_BYTES_MAX))
        .map_err(|_| BlockError::Unknown("a descriptor that cannot be decoded"))
}

/// Reads the record at the beginning of a stub. Also returns where it ends in the stream.
pub(super) async fn read_record(
    file: &dyn PageSource,
    identity: u32,
    stream_bytes: u64,
) -> Result<(Stub, u64), BlockError> {
    let begin = HEADER_BYTES as u64;
    let len = pages::read(file, identity, begin..begin + LEN_BYTES).await?;
    let len = u64::from_le_bytes(len.try_into().expect("so many bytes were read"));
    let end = (begin + LEN_BYTES).saturating_add(len);
    if end > stream_bytes {
        return Err(BlockError::Unknown("a record that is longer than its file"));
    }
    Ok((decode_sized(&pages::read(file, identity, begin..end).await?)?, end))
}

/// Reads what the stub `name` in `dir` says of its object, without the labels.
#[boxed]
pub async fn read(
    dir: &Path,
    namespace: NamespaceId,
    name: &BlockName,
) -> Result<Stub, BlockError> {
    let file = KeptFile::open(dir.join(name.file_name())).await?;
    let identity = name.identity(namespace);
    let page_count = pages::count(file.len().await?)?;
    read_header(&file, identity, true).await?;
    Ok(read_record(&file, identity, page_count * PAYLOAD_BYTES as u64).await?.0)
}

/// Reads the end of an object from the bucket.
#[boxed]
pub async fn fetch_index(
    reader: &Rc<dyn ObjectReader>,
    object: ObjectRef,
    shards: ShardMap,
) -> Result<ObjectIndex, BlockError> {
    let source = ObjectSource { object, reader: Some(Rc::clone(reader)) };
    let identity = object.id.identity();
    let fetch = async {
        let page_count = pages::count(object.bytes)?;
        let footer = read_footer(&source, identity, page_count).await?;
        let end = page_count * PAYLOAD_BYTES as u64 - FOOTER_BYTES as u64;
        let len = Tail::len_of(&footer, true)?;
        let labels_at = footer.labels_at.get();
        if labels_at.saturating_add(len) > end {
            return Err(BlockError::Unknown("a footer with positions that do not ascend"));
        }

        let mut bytes = pages::read(&source, identity, labels_at..end).await?;
        let descriptor: Descriptor = decode_sized(&bytes.split_off(len as usize))?;
        if descriptor.id != object.id {
            return Err(BlockError::Unknown("the descriptor of another object"));
        }
        Ok(ObjectIndex { descriptor, shards, tail: Tail { footer, bytes } })
    };
    fetch.await.map_err(|error| error.in_object(object.id))
}

/// Verifies the checksums of all pages of an object.
#[boxed]
pub async fn verify(reader: &Rc<dyn ObjectReader>, object: ObjectRef) -> Result<(), BlockError> {
    let source = ObjectSource { object, reader: Some(Rc::clone(reader)) };
    let check = async {
        let page_count = pages::count(object.bytes)?;
        for first in (0..page_count).step_by(PAGES_AT_ONCE as usize) {
            let end = page_count.min(first + PAGES_AT_ONCE);
            let [begin, end] = [first, end].map(|page| page * PAYLOAD_BYTES as u64);
            pages::read(&source, object.id.identity(), begin..end).await?;
        }
        Ok::<_, BlockError>(())
    };
    check.await.map_err(|error| error.in_object(object.id))
}

/// Durably writes the stub `name` into `dir`.
#[boxed]
pub async fn write(
    dir: &Path,
    name: BlockName,
    stub: &Stub,
    index: &ObjectIndex,
) -> Result<FinishedFile, BlockError> {
    assert!(name.is_stub(), "a stub is known by its name");
    assert_eq!((name.start_ns, name.last_ns), stub.object.range_ns, "it has its object's period");
    assert_eq!(stub.object.id, index.descriptor.id, "it has its object's labels");

    let namespace = stub.object.namespace;
    let header = Header::new(OBJECT_VERSION, namespace, &name, index.shards);
    let mut pages = PageWriter::new(name.identity(namespace));
    pages.write(Header { cluster: stub.object.id.id.0, ..header }.as_bytes());
    pages.write(&encode_sized(stub));
    pages.write(&index.tail.bytes);
    pages.pad_before(FOOTER_BYTES);
    pages.write(index.tail.footer.as_bytes());

    let bytes = pages.take();
    debug_assert!(bytes.len().is_multiple_of(PAGE_BYTES), "the footer ends a page");
    let mut out = Files::new(dir);
    let written = async {
        out.append(Output { name, bytes, is_last: true }).await?;
        out.name_all().await
    };
    match written.await {
        Ok(written) => Ok(written[0]),
        Err(error) => {
            out.remove_all().await;
            Err(error.into())
        }
    }
}

/// Writes the stub `name` in `dir` once more as `to`, after `change`. Needs no request.
pub async fn rewrite(
    dir: &Path,
    namespace: NamespaceId,
    (name, to): (&BlockName, BlockName),
    change: impl FnOnce(&mut Stub),
) -> Result<FinishedFile, BlockError> {
    let file = KeptFile::open(dir.join(name.file_name())).await?;
    let identity = name.identity(namespace);
    let page_count = pages::count(file.len().await?)?;
    let shards = read_header(&file, identity, true).await?.shards();
    let (mut stub, tail_at) =
        read_record(&file, identity, page_count * PAYLOAD_BYTES as u64).await?;
    let tail = Tail::read(&file, identity, page_count, Some(tail_at), true).await?;

    change(&mut stub);
    write(dir, to, &stub, &ObjectIndex { descriptor: stub.object.clone(), shards, tail }).await
}
