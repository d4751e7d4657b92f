//! Reads the series of several files in their common order. The core reads batches of them, and its
//! helper thread decodes and encodes.

use crate::block::{
    BlockBuilder, BlockError, BlockFile, BlockSummary, Content, DeletedSamples, LabelsHash,
    LoadedRows,
};
use crate::owner::ShardRange;
use crate::runs::Runs;
use crate::volumes::{VolumeFile, VolumeList};
use m3_index::{LabelTable, Postings, table_order};
use m3_io::idle::Helper;
use m3_metric::{SeriesOrdinal, ShardSet};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

const SERIES_AT_ONCE: u64 = 1024;
/// A batch also ends once its labels have this many bytes.
const LABEL_BYTES_AT_ONCE: usize = 1 << 20;
/// Series of a long period are read in smaller batches, of about so many samples.
const SAMPLES_AT_ONCE: u64 = 8 << 20;
/// Bytes of an output that are written at once.
const WRITE_BYTES: usize = 1 << 20;

const ENCODER_ENDED: BlockError = BlockError::Unknown("the encoder ended");

/// A file to read.
struct Input {
    file: Rc<BlockFile>,
    deleted: Arc<DeletedSamples>,
    /// The series to take from it.
    rows: Postings,
}

/// Open files, the oldest first, with the series to take from each.
pub struct Inputs {
    each: Vec<Input>,
    is_replica: bool,
    has_room: Option<MemoryCheck>,
}

/// Called with the additional bytes of memory that finishing an output file will take. Returns
/// whether that memory is available.
pub type MemoryCheck = Box<dyn Fn(u64) -> bool>;

/// Processes the merged series one by one, on the helper thread.
pub(super) trait Consumer: Send + 'static {
    /// A piece of output that is ready to be written.
    type Ready: Send + 'static;

    /// Processes one series. `places` says where its samples are: pairs of an index into `loaded`
    /// and a row of that file.
    fn add(
        &mut self,
        labels: (&[u8], LabelsHash),
        places: &[(usize, u32)],
        loaded: &[LoadedRows],
    ) -> Result<(), BlockError>;

    fn take_ready(&mut self) -> Vec<Self::Ready>;

    /// The additional memory that finishing the output will take after the last series.
    fn finishing_bytes(&self) -> u64 {
        0
    }
}

impl Inputs {
    /// Opens `files` to merge some of their series: those in the shard ranges `parts`, by which
    /// cores divide series, and in the placement's `shards`, if given. Samples that the tombstones
    /// of `list` cover are left out.
    pub async fn open(
        list: &VolumeList,
        files: &[Rc<VolumeFile>],
        (parts, shards): (&[ShardRange], Option<&ShardSet>),
    ) -> Result<Self, BlockError> {
        let mut each = Vec::with_capacity(files.len());
        for volume in files {
            let file = volume.open().await?;
            let deleted = list.deleted(volume, &file).await;
            let mut rows = Postings::default();
            for part in parts {
                // If the file has exactly this shard range, all its series count, and no labels
                // need hashing.
                let part = if *part == volume.name.part { ShardRange::ALL } else { *part };
                rows = rows.or(&file.rows_in(part).await);
            }

            if let Some(shards) = shards.filter(|shards| !shards.is_all()) {
                rows = rows.and(&file.rows_of(shards).await);
            }
            let rows = rows.and_not(deleted.whole());
            each.push(Input { file, deleted, rows });
        }
        Ok(Self { each, is_replica: list.is_replica(), has_room: None })
    }

    /// Makes a merge fail with [`BlockError::NoMemory`] as soon as `has_room` returns false. The
    /// memory cannot be checked in advance, since it depends on how many labels the files share.
    pub(super) fn within(self, has_room: Option<MemoryCheck>) -> Self {
        Self { has_room, ..self }
    }

    /// The kinds of data that the files may contain besides floats, such as native histograms or
    /// start timestamps.
    #[must_use]
    pub fn content(&self) -> Content {
        self.each.iter().map(|input| input.file.content()).max().unwrap_or_default()
    }

    /// Whether any local file has a series to merge whose time range overlaps the given range.
    #[must_use]
    pub fn has_local_series(&self, (from_ns, to_ns): (i64, i64)) -> bool {
        let reaches = |(first_ns, last_ns)| first_ns <= to_ns && last_ns >= from_ns;
        let mut local = self.each.iter().filter(|input| input.file.stub().is_none());
        local.any(|Input { file, rows, .. }| {
            rows.iter().any(|row| file.bounds(row.0).is_some_and(reaches))
        })
    }

    pub(super) fn file(&self, at: usize) -> &BlockFile {
        &self.each[at].file
    }

    /// Merges the samples in `range_ns` into `builder`, and passes the encoded bytes to `append` as
    /// they become ready. Returns the final bytes of the file, which the caller must append.
    pub async fn encode(
        &self,
        helper: &Helper,
        builder: BlockBuilder,
        range_ns: (i64, i64),
        append: impl AsyncFnMut(Vec<u8>) -> Result<(), BlockError>,
    ) -> Result<(Vec<u8>, BlockSummary), BlockError> {
        let encoder = Encoder { builder, series: MergedSeries::new(self.is_replica) };
        let encoder = self.consume(helper, encoder, (self.each.len(), range_ns), append).await?;
        helper.run(move || encoder.builder.finish()).await.map_err(|_| ENCODER_ENDED)
    }

    /// Passes each series that occurs in the first `leading` files to `consumer`, with its samples
    /// in `range_ns` from all files. Calls `write` with the consumer's output.
    pub(super) async fn consume<C: Consumer>(
        &self,
        helper: &Helper,
        mut consumer: C,
        (leading, range_ns): (usize, (i64, i64)),
        mut write: impl AsyncFnMut(C::Ready) -> Result<(), BlockError>,
    ) -> Result<C, BlockError> {
        let mut merger = Merger {
            tables: self.each.iter().map(|input| Arc::clone(input.file.labels())).collect(),
            wanted: self.each.iter().map(|input| input.rows.clone()).collect(),
            next: vec![None; self.each.len()],
            leading,
            series_at_once: self.series_at_once(),
        };
        let mut loaded = Vec::new();
        let mut batch = Batch::default();

        loop {
            let job = move || {
                batch.pass_to(&mut consumer, &loaded)?;
                let batch = merger.next_batch()?;
                let ready = consumer.take_ready();
                Ok::<_, BlockError>((merger, consumer, batch, ready))
            };

            let ready;
            (merger, consumer, batch, ready) =
                helper.run(job).await.map_err(|_| ENCODER_ENDED)??;
            if self.has_room.as_ref().is_some_and(|check| !check(consumer.finishing_bytes())) {
                return Err(BlockError::NoMemory);
            }
            for ready in ready {
                write(ready).await?;
            }
            if batch.series.is_empty() {
                return Ok(consumer);
            }

            loaded = Vec::with_capacity(self.each.len());
            for (Input { file, deleted, .. }, rows) in self.each.iter().zip(&batch.rows) {
                loaded.push(file.load(rows, range_ns).await?.without(deleted));
            }
        }
    }

    fn series_at_once(&self) -> usize {
        let summaries = self.each.iter().map(|input| input.file.summary());
        let samples: u64 = summaries.map(|of| of.samples / u64::from(of.series.max(1))).sum();
        (SAMPLES_AT_ONCE / samples.max(1)).clamp(1, SERIES_AT_ONCE) as usize
    }
}

/// The samples of one series in several files, merged.
pub(super) struct MergedSeries {
    pub(super) runs: Runs,
    scratch: Runs,
    is_replica: bool,
}

impl MergedSeries {
    pub(super) fn new(is_replica: bool) -> Self {
        let mut runs = Runs::default();
        runs.want_details(true);
        Self { runs, scratch: Runs::default(), is_replica }
    }

    /// Reads and merges the samples of one series. `places` has pairs of an index into `loaded` and
    /// the series' row in that file.
    pub(super) fn read(
        &mut self,
        places: &[(usize, u32)],
        loaded: &[LoadedRows],
    ) -> Result<(), BlockError> {
        self.runs.clear();
        for (file, row) in places {
            if self.is_replica {
                loaded[*file].unite(*row, &mut self.scratch, &mut self.runs)?;
            } else {
                loaded[*file].read(*row, &mut self.runs)?;
            }
        }
        self.runs.finalize();
        Ok(())
    }

    /// Adds the series to `builder`, unless it has no sample.
    pub(super) fn push_to(&self, builder: &mut BlockBuilder, labels: (&[u8], LabelsHash)) {
        let runs = &self.runs;
        if !runs.times().is_empty() {
            builder.push_with(
                labels,
                runs.times(),
                runs.values(),
                runs.histograms(),
                runs.details(),
            );
        }
    }
}

/// Merges all inputs into one file.
struct Encoder {
    builder: BlockBuilder,
    series: MergedSeries,
}

impl Consumer for Encoder {
    type Ready = Vec<u8>;

    fn add(
        &mut self,
        labels: (&[u8], LabelsHash),
        places: &[(usize, u32)],
        loaded: &[LoadedRows],
    ) -> Result<(), BlockError> {
        self.series.read(places, loaded)?;
        self.series.push_to(&mut self.builder, labels);
        Ok(())
    }

    fn take_ready(&mut self) -> Vec<Vec<u8>> {
        Vec::from_iter((self.builder.ready_bytes() >= WRITE_BYTES).then(|| self.builder.take()))
    }

    fn finishing_bytes(&self) -> u64 {
        self.builder.finishing_bytes()
    }
}

impl Batch {
    /// Passes each series to `consumer`. `loaded` has their samples by file.
    fn pass_to(
        &self,
        consumer: &mut impl Consumer,
        loaded: &[LoadedRows],
    ) -> Result<(), BlockError> {
        let labels: Vec<_> = self.series.iter().map(|(at, _)| &self.labels[at.clone()]).collect();
        let hashed = labels.iter().copied().zip(LabelsHash::of_each(&labels));
        for ((_, places), labels) in self.series.iter().zip(hashed) {
            consumer.add(labels, &self.places[places.clone()], loaded)?;
        }
        Ok(())
    }
}

/// Iterates over the series of several files in their common order.
struct Merger {
    tables: Vec<Arc<LabelTable>>,
    /// For each file the rows to take.
    wanted: Vec<Postings>,
    /// For each file the next row and its labels; `None` at the beginning.
    next: Vec<Option<(u32, Vec<u8>)>>,
    /// Only series that occur in at least one of the first `leading` files are returned.
    leading: usize,
    series_at_once: usize,
}

/// Series to merge.
#[derive(Default)]
struct Batch {
    labels: Vec<u8>,
    /// For each series, its range in `labels` and its range in `places`.
    series: Vec<(Range<usize>, Range<usize>)>,
    /// File and row, the oldest file first.
    places: Vec<(usize, u32)>,
    /// The rows by file.
    rows: Vec<Vec<u32>>,
}

impl Merger {
    fn next_batch(&mut self) -> Result<Batch, BlockError> {
        for file in 0..self.tables.len() {
            if self.next[file].is_none() {
                self.go_to(file, 0)?;
            }
        }

        let mut batch = Batch { rows: vec![Vec::new(); self.tables.len()], ..Batch::default() };
        while batch.series.len() < self.series_at_once && batch.labels.len() < LABEL_BYTES_AT_ONCE {
            let begin = batch.labels.len();
            let places = batch.places.len();
            let mut first: Option<&[u8]> = None;

            for file in 0..self.tables.len() {
                let Some(row) = self.row(file) else { continue };
                let labels = self.labels(file);
                // Test for equality first: most series are in all files, and that test needs no
                // parsing.
                match first.filter(|first| *first != labels) {
                    Some(first) if table_order(first, labels).is_lt() => continue,
                    Some(_) => batch.places.truncate(places),
                    None => {}
                }

                first = Some(labels);
                batch.places.push((file, row));
            }

            let Some(first) = first else { break };
            batch.labels.extend_from_slice(first);
            for &(file, row) in &batch.places[places..] {
                self.go_to(file, row + 1)?;
            }

            if batch.places[places].0 >= self.leading {
                batch.labels.truncate(begin);
                batch.places.truncate(places);
                continue;
            }
            batch.places[places..].iter().for_each(|(file, row)| batch.rows[*file].push(*row));
            batch.series.push((begin..batch.labels.len(), places..batch.places.len()));
        }

        Ok(batch)
    }

    fn row(&self, file: usize) -> Option<u32> {
        let (row, _) = self.next[file].as_ref()?;
        (*row < self.tables[file].row_count()).then_some(*row)
    }

    fn labels(&self, file: usize) -> &[u8] {
        self.next[file].as_ref().map_or(&[], |(_, labels)| labels)
    }

    /// Goes to the first row from `row` on that is wanted.
    fn go_to(&mut self, file: usize, row: u32) -> Result<(), BlockError> {
        let is_wanted = |row: &u32| self.wanted[file].contains(SeriesOrdinal(*row));
        let end = self.tables[file].row_count();
        let row = (row..end).find(is_wanted).unwrap_or(end);
        let (at, labels) = self.next[file].get_or_insert_default();
        *at = row;
        labels.clear();
        if row < end {
            self.tables[file]
                .labels(row, labels)
                .map_err(|_| BlockError::Unknown("labels that cannot be decoded"))?;
        }
        Ok(())
    }
}
