//! Encodes a block file as a stream: series go in, bytes come out in file order.

use super::digest::{Digest, LabelsHash};
use super::layout::{Content, FOOTER_MAGIC, Footer, Header, OBJECT_VERSION};
use super::name::{BlockName, Volume};
use super::object::Descriptor;
use super::pages::PageWriter;
use super::stub;
use crate::column;
use crate::column::bits::zigzag;
use crate::owner::ShardMap;
use foldhash::quality::RandomState;
use hashbrown::HashTable;
use m3_index::TableBuilder;
use m3_metric::labels::write_varint;
use m3_metric::{Details, Histogram, NamespaceId};
use std::hash::BuildHasher;
use std::ops::Range;
use zerocopy::IntoBytes;

/// The most timestamps that a builder keeps decoded (8 MiB), to compare them with those of later
/// series.
const DECODED_TIMES_MAX: usize = 1 << 20;

/// Builds one block file. Series come in the order of [`m3_index::table_order`].
pub struct BlockBuilder {
    pages: PageWriter,
    block_start_ns: i64,
    labels: TableBuilder,
    /// The encoded directory of series: for each, the length of its values and the number of its
    /// timeline (its list of timestamps).
    rows: Vec<u8>,
    last_timeline: u32,
    timelines: Timelines,
    summary: BlockSummary,
    content: Content,
    stamp_ms_max: i64,
    /// The encoded descriptor of an object; empty for a local file.
    descriptor: Vec<u8>,
    column: Vec<u8>,
    bits: Vec<u64>,
}

/// Counts, time range and digest of a block file's samples.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BlockSummary {
    pub series: u32,
    pub samples: u64,
    /// The time of the first sample, in nanoseconds since the epoch.
    pub first_ns: i64,
    /// The time of the last sample.
    pub last_ns: i64,
    /// The digest of all samples.
    pub digest: Digest,
}

/// The distinct timestamp lists. All series of a scrape share their timestamps, which would
/// otherwise take more space than their values.
#[derive(Default)]
struct Timelines {
    bytes: Vec<u8>,
    each: Vec<Timeline>,
    /// The numbers of the timelines, by the hash of their timestamps.
    by_hash: HashTable<(u64, u32)>,
    hasher: RandomState,
    /// The decoded timestamps of the timelines that more than one series has used.
    decoded_ns: Vec<i64>,
}

struct Timeline {
    bytes: Range<usize>,
    count: usize,
    first_ns: i64,
    last_ns: i64,
    /// Where its timestamps begin in [`Timelines::decoded_ns`], if they are there.
    decoded_at: Option<u32>,
}

impl BlockBuilder {
    /// A builder for the file `name` of `namespace`, which will have this `content`.
    #[must_use]
    pub fn new(
        content: Content,
        namespace: NamespaceId,
        name: &BlockName,
        shards: ShardMap,
    ) -> Self {
        let header = Header::new(content as u32, namespace, name, shards);
        Self::with_header(content, &header, name.identity(namespace))
    }

    /// A builder for a block file that is stored as an object in the bucket.
    #[must_use]
    pub fn for_object(object: &Descriptor, shards: ShardMap) -> Self {
        let (start_ns, last_ns) = object.range_ns;
        let volume = Volume { epoch: 0, number: 0, merges: 0 };
        let name = BlockName { start_ns, last_ns, part: object.part, volume };
        let header = Header::new(OBJECT_VERSION, object.namespace, &name, shards);
        let header = Header { cluster: object.id.id.0, ..header };
        let builder = Self::with_header(object.content, &header, object.id.identity());
        Self { descriptor: stub::encode_sized(object), ..builder }
    }

    fn with_header(content: Content, header: &Header, identity: u32) -> Self {
        let mut pages = PageWriter::new(identity);
        pages.write(header.as_bytes());

        Self {
            pages,
            block_start_ns: header.start_ns.get(),
            labels: TableBuilder::new(),
            rows: Vec::new(),
            last_timeline: 0,
            timelines: Timelines::default(),
            summary: BlockSummary {
                series: 0,
                samples: 0,
                first_ns: i64::MAX,
                last_ns: i64::MIN,
                digest: Digest::default(),
            },
            content,
            stamp_ms_max: 0,
            descriptor: Vec::new(),
            column: Vec::new(),
            bits: Vec::new(),
        }
    }

    /// Adds a series with its samples: nanoseconds since the epoch, ascending, and as many values.
    ///
    /// # Panics
    /// If there is no sample.
    pub fn push(&mut self, labels: &[u8], times_ns: &[i64], values: &[f64]) {
        self.push_with((labels, LabelsHash::of(labels)), times_ns, values, &[], &[]);
    }

    /// Like [`Self::push`], with the histograms that placeholder values refer to, and optionally
    /// the start timestamp and write time of each sample (`details`).
    ///
    /// # Panics
    /// If there is no sample.
    pub fn push_with(
        &mut self,
        (labels, hash): (&[u8], LabelsHash),
        times_ns: &[i64],
        values: &[f64],
        histograms: &[(i64, Histogram)],
        details: &[Details],
    ) {
        assert!(!times_ns.is_empty(), "a series in a block has samples");
        let timeline = self.timelines.number_of(times_ns, self.content >= Content::SplitTimes);

        self.bits.clear();
        self.bits.extend(values.iter().map(|value| value.to_bits()));
        self.column.clear();
        column::values::encode(&self.bits, &mut self.column);
        if !histograms.is_empty() {
            self.column = column::histograms::join(&self.column, histograms);
        }
        if details.iter().any(|details| !details.is_none()) {
            self.column = column::details::join(&self.column, details);
            let stamps_ms = details.iter().map(|details| details.stamp_ms);
            self.stamp_ms_max = stamps_ms.fold(self.stamp_ms_max, i64::max);
            self.summary.digest += Digest::of_stamps(hash, times_ns, details);
        }

        self.pages.write(&self.column);
        write_varint(&mut self.rows, self.column.len() as u64);
        write_varint(&mut self.rows, zigzag(i64::from(timeline) - i64::from(self.last_timeline)));
        self.last_timeline = timeline;
        self.labels.push(labels);

        let summary = &mut self.summary;
        summary.series += 1;
        summary.samples += times_ns.len() as u64;
        summary.first_ns = summary.first_ns.min(times_ns[0]);
        summary.last_ns = summary.last_ns.max(times_ns[times_ns.len() - 1]);
        summary.digest += Digest::of_series(hash, times_ns, values, histograms);
    }

    /// Bytes that [`Self::take`] would return.
    #[must_use]
    pub const fn ready_bytes(&self) -> usize {
        self.pages.ready_bytes()
    }

    /// Takes the bytes that are ready to be appended to the file.
    pub fn take(&mut self) -> Vec<u8> {
        self.pages.take()
    }

    /// About the memory that [`Self::finish`] would take on top of what the builder has.
    #[must_use]
    pub fn finishing_bytes(&self) -> u64 {
        self.labels.finishing_bytes() + (self.timelines.bytes.len() + self.rows.len()) as u64
    }

    /// Completes the block file. Returns its remaining bytes, which follow all that [`Self::take`]
    /// has returned, and a summary of its content.
    #[must_use]
    pub fn finish(mut self) -> (Vec<u8>, BlockSummary) {
        let labels = self.labels.finish();
        let directory = self.timelines.directory(self.block_start_ns);
        self.pages
            .reserve(self.timelines.bytes.len() + labels.len() + directory.len() + self.rows.len());

        let times_at = self.pages.position();
        self.pages.write(&self.timelines.bytes);
        let labels_at = self.pages.position();
        self.pages.write(&labels);
        let timelines_at = self.pages.position();
        self.pages.write(&directory);

        let rows_at = self.pages.position();
        self.pages.write(&self.rows);
        let rows_end = self.pages.position();
        if self.content >= Content::Stamps || !self.descriptor.is_empty() {
            self.pages.write(&self.stamp_ms_max.to_le_bytes());
        }
        self.pages.write(&self.descriptor);

        let footer = Footer {
            times_at: times_at.into(),
            labels_at: labels_at.into(),
            timelines_at: timelines_at.into(),
            rows_at: rows_at.into(),
            rows_end: rows_end.into(),
            series: self.summary.series.into(),
            timelines: (self.timelines.each.len() as u32).into(),
            samples: self.summary.samples.into(),
            first_ns: self.summary.first_ns.into(),
            last_ns: self.summary.last_ns.into(),
            digest: self.summary.digest.0.to_le_bytes(),
            magic: FOOTER_MAGIC,
        };

        self.pages.pad_before(footer.as_bytes().len());
        self.pages.write(footer.as_bytes());
        (self.pages.take(), self.summary)
    }
}

impl Timelines {
    fn number_of(&mut self, times_ns: &[i64], may_split: bool) -> u32 {
        let hash = self.hasher.hash_one(times_ns);
        let Self { bytes, each, by_hash, decoded_ns, .. } = self;

        // To see whether an equal list of timestamps is stored already, the stored list is decoded.
        // That takes a tenth of the time of encoding the new list and comparing the bytes.
        let is_same = |(other, number): &(u64, u32)| {
            let timeline = &mut each[*number as usize];
            if *other != hash || timeline.count != times_ns.len() {
                return false;
            }
            if let Some(at) = timeline.decoded_at {
                return decoded_ns[at as usize..].starts_with(times_ns);
            }

            let at = decoded_ns.len();
            let encoded = &bytes[timeline.bytes.clone()];
            let is_same = column::times::decode(encoded, timeline.count, decoded_ns).is_ok()
                && decoded_ns[at..] == *times_ns;
            if is_same && decoded_ns.len() <= DECODED_TIMES_MAX {
                timeline.decoded_at = Some(at as u32);
            } else {
                decoded_ns.truncate(at);
            }
            is_same
        };

        if let Some((_, number)) = by_hash.find(hash, is_same) {
            return *number;
        }

        let number = u32::try_from(each.len()).expect("no more timelines than series");
        let begin = bytes.len();
        if may_split {
            column::times::encode_smallest(times_ns, bytes);
        } else {
            column::times::encode(times_ns, bytes);
        }

        each.push(Timeline {
            bytes: begin..bytes.len(),
            count: times_ns.len(),
            first_ns: times_ns[0],
            last_ns: times_ns[times_ns.len() - 1],
            decoded_at: None,
        });
        by_hash.insert_unique(hash, (hash, number), |(hash, _)| *hash);
        number
    }

    fn directory(&self, block_start_ns: i64) -> Vec<u8> {
        let mut out = Vec::new();
        for timeline in &self.each {
            write_varint(&mut out, timeline.bytes.len() as u64);
            write_varint(&mut out, timeline.count as u64);
            write_varint(&mut out, timeline.first_ns.wrapping_sub(block_start_ns).cast_unsigned());
            write_varint(
                &mut out,
                timeline.last_ns.wrapping_sub(timeline.first_ns).cast_unsigned(),
            );
        }

        out
    }
}
