//! Reads the samples that are not in a block yet: those of the write-ahead log in `wal`, and those
//! that have arrived out of order in `wbl`.
//!
//! The result is what Prometheus has after a restart. So samples in `wal` are skipped if they are
//! before the end of the blocks, or not after the previous sample of their series.
//!
//! Always holds: only the series and at most [`BUFFERED_BYTES_MAX`] of samples are in memory.

mod record;
mod segments;

use crate::{MigrationError, Part, Selection, Sink};
use hashbrown::HashMap;
use m3_metric::{LabelError, Labels};
use record::{Entry, Label, Value};
use segments::{Records, Segment};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

/// The most bytes of samples that are buffered and then grouped by series. The log interleaves the
/// series, and without grouping their labels would be sent again for each sample.
const BUFFERED_BYTES_MAX: usize = 32 << 20;

type Times = Vec<RangeInclusive<i64>>;

/// The deleted time ranges, by series id and by labels. Both are needed, because a series that has
/// ended and returned has several ids, and a tombstone names only one. A tombstone for all times
/// applies only to its id: it is no deletion, but ends an id whose samples have moved into a block.
#[derive(Default)]
struct Deleted {
    by_id: HashMap<u64, Times>,
    by_labels: HashMap<Labels, Times>,
}

#[derive(Debug)]
pub(super) struct Wal {
    dir: PathBuf,
    in_order: Vec<Segment>,
    out_of_order: Vec<Segment>,
    /// The end of the newest complete block. Earlier samples in `wal` are skipped.
    start_ms: i64,
}

impl Wal {
    /// `None` if the data directory has no log.
    pub(super) fn open(data_dir: &Path) -> Result<Option<Self>, MigrationError> {
        let dir = data_dir.join("wal");
        let in_order = segments::list(&dir)?;
        let out_of_order = segments::list(&data_dir.join("wbl"))?;
        let wal = Self { dir, in_order, out_of_order, start_ms: i64::MIN };
        Ok((!wal.in_order.is_empty()).then_some(wal))
    }

    pub(super) fn beginning_at(self, start_ms: i64) -> Self {
        Self { start_ms, ..self }
    }

    fn segments(&self) -> impl Iterator<Item = &Segment> {
        self.in_order.iter().chain(&self.out_of_order)
    }

    pub(super) fn part(&self) -> Part {
        let describe = |one: &Segment| format!("{} {}\n", one.path.display(), one.bytes);
        let listing = String::from_iter(self.segments().map(describe));
        let has_start = self.out_of_order.is_empty() && self.start_ms > i64::MIN;
        Part {
            name: self.dir.display().to_string(),
            version: Some(format!("{:08x}-{}", crc32c::crc32c(listing.as_bytes()), self.start_ms)),
            size: self.segments().map(|one| one.bytes).sum(),
            times_ms: has_start.then_some(self.start_ms..=i64::MAX),
        }
    }

    pub(super) fn read(
        &self,
        selection: &Selection<'_>,
        sink: &mut dyn Sink,
    ) -> Result<(), MigrationError> {
        let mut replay = Replay {
            selection,
            sink,
            deleted: self.read_tombstones(),
            series: HashMap::new(),
            has_unknown_series: false,
            buffer: Vec::new(),
            buffered_bytes: 0,
            read_bytes: 0,
        };

        // The segments after a damaged one are read too. The first error is reported at the end.
        let mut damage = None;
        let in_order = self.in_order.iter().map(|one| (one, Some(self.start_ms)));
        for (segment, start_ms) in in_order.chain(self.out_of_order.iter().map(|one| (one, None))) {
            match replay.read(segment, start_ms) {
                Err(error @ MigrationError::Corrupt { .. }) => damage = damage.or(Some(error)),
                read => read?,
            }
            damage = damage.or_else(|| segment.check_previous().err());
        }

        replay.flush()?;
        damage.map_or(Ok(()), Err)
    }

    /// Calls `each` with the entries of the `wanted` records in `wal`. Errors are ignored here,
    /// since the later pass that reads the samples reports them.
    fn scan(&self, wanted: fn(&[u8]) -> bool, mut each: impl FnMut(Entry<'_>)) {
        for mut records in self.in_order.iter().flat_map(Records::open) {
            while let Ok(Some(record)) = records.next() {
                if wanted(record) {
                    let _ = record::decode(record, &mut each);
                }
            }
        }
    }

    /// Collects all tombstones. That needs a pass of its own, since a tombstone follows the samples
    /// that it deletes.
    fn read_tombstones(&self) -> Deleted {
        let mut deleted = Deleted::default();
        self.scan(record::has_tombstones, |entry| {
            // Ignore a tombstone that ends before the WAL's start. The blocks already reflect it,
            // and new samples may have been written to its range since.
            if let Entry::Tombstone { id, times_ms } = entry
                && *times_ms.end() >= self.start_ms
            {
                deleted.by_id.entry(id).or_default().push(times_ms);
            }
        });
        if deleted.by_id.is_empty() {
            return deleted;
        }

        self.scan(record::has_series, |entry| {
            if let Entry::Series { id, labels } = entry
                && let Some(all) = deleted.by_id.get(&id)
                && let Ok(labels) = labels_of(&labels)
            {
                let bounded = all.iter().filter(|times_ms| **times_ms != (i64::MIN..=i64::MAX));
                deleted.by_labels.entry(labels).or_default().extend(bounded.cloned());
            }
        });
        deleted
    }
}

struct Series {
    labels: Result<Labels, LabelError>,
    deleted_ms: Times,
    /// The time of its last sample that was in order.
    last_ms: Option<i64>,
}

struct Replay<'a> {
    selection: &'a Selection<'a>,
    sink: &'a mut dyn Sink,
    deleted: Deleted,
    /// The series by id; `None` for those that are not selected.
    series: HashMap<u64, Option<Box<Series>>>,
    has_unknown_series: bool,
    /// Samples with the ids of their series.
    buffer: Vec<(u64, i64, Value)>,
    buffered_bytes: usize,
    read_bytes: u64,
}

impl Replay<'_> {
    /// Replays one segment. Samples before `start_ms` are skipped. `start_ms` is `None` for
    /// Prometheus' log of out-of-order samples, in which no sample is skipped for being too old or
    /// out of order.
    fn read(&mut self, segment: &Segment, start_ms: Option<i64>) -> Result<(), MigrationError> {
        let mut records = Records::open(segment)?;
        while let Some(record) = records.next()? {
            if let Err(error) = record::decode(record, |entry| self.apply(entry, start_ms)) {
                return Err(records.file.corrupt(records.record_at, error.to_string()));
            }
            if self.buffered_bytes >= BUFFERED_BYTES_MAX {
                self.flush()?;
            }
        }

        self.read_bytes += segment.bytes;
        self.sink.progress(self.read_bytes);
        Ok(())
    }

    fn apply(&mut self, entry: Entry<'_>, start_ms: Option<i64>) {
        match entry {
            Entry::Series { id, labels } => {
                if !self.series.contains_key(&id) {
                    self.series.insert(id, self.select(id, labels_of(&labels)));
                }
            }
            Entry::Sample { id, time_ms, value } => self.add(id, time_ms, value, start_ms),
            Entry::Tombstone { .. } => {}
            Entry::Unknown(kind) => self.sink.warn(&format!(
                "the WAL has records of the unknown type {kind}, which are not imported. If they \
                 have samples, use m3ring import remote-read with the server that wrote them"
            )),
        }
    }

    fn select(&self, id: u64, labels: Result<Labels, LabelError>) -> Option<Box<Series>> {
        let valid = labels.as_ref().ok();
        if valid.is_some_and(|labels| !(self.selection.has_series)(labels.as_bytes())) {
            return None;
        }

        let of_labels = valid.and_then(|labels| self.deleted.by_labels.get(labels));
        let deleted_ms = self.deleted.by_id.get(&id).into_iter().chain(of_labels).flatten();
        Some(Box::new(Series { deleted_ms: deleted_ms.cloned().collect(), labels, last_ms: None }))
    }

    fn add(&mut self, id: u64, time_ms: i64, value: Value, start_ms: Option<i64>) {
        let Some(known) = self.series.get_mut(&id) else {
            if Some(time_ms) >= start_ms && !std::mem::replace(&mut self.has_unknown_series, true) {
                self.sink.warn(
                    "the WAL has samples of series that it does not name, as when its checkpoint \
                     is missing; they are not imported",
                );
            }
            return;
        };
        let Some(series) = known else { return };
        if let Some(start_ms) = start_ms {
            if time_ms < start_ms || Some(time_ms) <= series.last_ms {
                return;
            }
            series.last_ms = Some(time_ms);
        }

        let mut deleted = series.deleted_ms.iter();
        if !self.selection.times_ms.contains(&time_ms) || deleted.any(|of| of.contains(&time_ms)) {
            return;
        }
        if let Err(error) = &series.labels {
            return self.sink.reject(1, &error.to_string());
        }
        if let Value::Histogram(histogram) = &value {
            if let Err(error) = histogram.check() {
                return self.sink.reject(1, &error.to_string());
            }
            self.buffered_bytes += size_of_val(&**histogram) + 16 * histogram.weight();
        }

        self.buffered_bytes += size_of::<(u64, i64, Value)>();
        self.buffer.push((id, time_ms, value));
    }

    fn flush(&mut self) -> Result<(), MigrationError> {
        self.buffer.sort_by_key(|(id, ..)| *id);
        self.buffered_bytes = 0;
        let mut samples = self.buffer.drain(..).peekable();
        let mut times_ms = Vec::new();
        let mut values = Vec::new();
        let mut histograms = Vec::new();

        while let Some(&(id, ..)) = samples.peek() {
            while let Some((_, time_ms, value)) = samples.next_if(|sample| sample.0 == id) {
                match value {
                    Value::Float(value) => {
                        times_ms.push(time_ms);
                        values.push(value);
                    }
                    Value::Histogram(histogram) => histograms.push((time_ms, *histogram)),
                }
            }

            let labels = self.series[&id].as_ref().and_then(|series| series.labels.as_ref().ok());
            let labels = labels.expect("only selected and valid series are buffered");
            if !values.is_empty() {
                self.sink.floats(labels.as_bytes(), &times_ms, &values)?;
            }
            if !histograms.is_empty() {
                self.sink.histograms(labels.as_bytes(), &histograms)?;
            }
            times_ms.clear();
            values.clear();
            histograms.clear();
        }
        Ok(())
    }
}

fn labels_of(pairs: &[Label<'_>]) -> Result<Labels, LabelError> {
    let text = |bytes| str::from_utf8(bytes).map_err(|_| LabelError::NotUtf8);
    let pairs = pairs.iter().map(|[name, value]| Ok((text(name)?, text(value)?)));
    let pairs = pairs.collect::<Result<Vec<_>, LabelError>>()?;
    Labels::from_pairs(pairs.into_iter().filter(|(_, value)| !value.is_empty()))
}
