//! Shared by the tests of the log: both drivers, a node of several cores in one
//! thread, and a model of what was written.

#![allow(clippy::disallowed_methods, reason = "tests put files into the state that a crash leaves")]

use super::frame::{self, FrameKind, SegmentId};
use super::release;
use super::segment::{self, Listing, Name};
use super::{Ack, CommitLog, Generation, LogFailed, LogRejection, Options};
use crate::namespace::{ReadBuffer, StoreOptions};
use crate::replay::{self, ReplayOptions, ReplayStats};
use crate::{CoreStore, ShardMap};
use m3_index::Matchers;
use m3_io::CoreId;
use m3_io::driver::{Driver, DriverChoice, probe};
use m3_io::runtime::run_here;
use m3_io::{JoinHandle, blocking, spawn_join};
use m3_metric::{
    Labels, NamespaceId, Sample, SeriesOrdinal, Span, Timestamp, ValueKind, WriteBatch,
};
pub(crate) use m3_testing::{Random, TempDir};
use std::collections::BTreeMap;
use std::future::Future;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// The clock of all tests, in nanoseconds.
pub(crate) const NOW: i64 = 1_800_000_000_000_000_000;
/// [`NOW`] in milliseconds.
pub(crate) const NOW_MS: i64 = NOW / 1_000_000;
/// The namespace tests write to.
pub(crate) const NAMESPACE: NamespaceId = NamespaceId(0);

/// Runs a test once for each driver that this machine allows.
pub(crate) fn on_each<F: Future<Output = ()>>(test: impl Fn() -> F) {
    let mut drivers = vec![Driver::Epoll];
    let ring = probe(DriverChoice::IoUring, 1, m3_io::runtime::RING_ENTRIES_DEFAULT);
    drivers.extend(m3_testing::outside::machine("io_uring", ring).map(|ring| ring.driver));
    for driver in drivers {
        eprintln!("driver {driver}");
        run_here(driver, test()).unwrap();
    }
}

/// The options of a node under test.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) cores: u16,
    pub(crate) hash_seed: u32,
    pub(crate) ack: Ack,
    pub(crate) segment_bytes: u64,
    pub(crate) pending_bytes_max: usize,
    pub(crate) now_ns: i64,
    pub(crate) namespaces: Vec<(NamespaceId, StoreOptions)>,
    pub(crate) namespaces_below: u32,
}

impl Default for Plan {
    fn default() -> Self {
        Self {
            cores: 1,
            hash_seed: 0,
            ack: Ack::Durable,
            segment_bytes: 4096,
            pending_bytes_max: 1 << 20,
            now_ns: NOW,
            namespaces: vec![(NAMESPACE, namespace_options())],
            namespaces_below: 1,
        }
    }
}

pub(crate) const fn namespace_options() -> StoreOptions {
    StoreOptions { retention: Span::from_s(48 * 3600), block: Span::from_s(7200), window: None }
}

/// A sample: the name of its series, milliseconds, value bits.
pub(crate) type Written = (String, i64, u64);

/// Samples by series name and milliseconds.
pub(crate) type SampleMap = BTreeMap<String, BTreeMap<i64, u64>>;

/// What remains of `written`: for equal timestamps the last sample wins.
pub(crate) fn held(written: &[Written]) -> SampleMap {
    let mut held = SampleMap::new();
    for (name, ms, bits) in written {
        held.entry(name.clone()).or_default().insert(*ms, *bits);
    }
    held
}

/// Adds `newer` to `held`; of equal timestamps it wins.
pub(crate) fn overlay(held: &mut SampleMap, newer: &SampleMap) {
    for (name, samples) in newer {
        held.entry(name.clone()).or_default().extend(samples);
    }
}

/// `count` samples of each series in `names`, with values that identify them.
pub(crate) fn samples(names: &[&str], first_ms: i64, count: i64) -> Vec<Written> {
    let each = |k: i64| {
        names.iter().enumerate().map(move |(i, name)| {
            let ms = NOW_MS - 3_600_000 + first_ms + k * 1000;
            ((*name).to_owned(), ms, value_of(i as u64, ms))
        })
    };
    (0..count).flat_map(each).collect()
}

/// A value that no other sample of a test has. Some are NaNs or negative zeros.
pub(crate) fn value_of(series: u64, ms: i64) -> u64 {
    let mixed = (series << 48) ^ (ms as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    match mixed % 7 {
        0 => (mixed % 1_000_000) << 32 | 0x3ff0_0000_0000_0000,
        1 => (-((mixed % 100_000) as f64)).to_bits(),
        2 => 0x7ff0_0000_0000_0002 | mixed << 12 >> 12,
        _ => mixed,
    }
}

pub(crate) struct Core {
    pub(crate) store: CoreStore,
    pub(crate) log: CommitLog,
    pub(crate) replay: ReplayStats,
    running: JoinHandle<Result<(), LogFailed>>,
}

/// A node without an API. Its cores take turns on one thread.
pub(crate) struct Cores {
    pub(crate) cores: Vec<Core>,
    pub(crate) epoch: u32,
    shards: ShardMap,
}

/// The files of the log in `dir`.
pub(crate) fn listing(dir: &Path) -> Listing {
    let entries = blocking::list_dir(dir).unwrap();
    Listing::from_names(entries.iter().map(|entry| entry.name.as_str()))
}

/// What each core finds in the log, without beginning a new log.
pub(crate) async fn replay_all(
    dir: &Path,
    plan: &Plan,
) -> std::io::Result<Vec<(CoreStore, ReplayStats)>> {
    let listing = listing(dir);
    let shards = ShardMap { num_shards: 64, core_count: plan.cores, hash_seed: plan.hash_seed };
    let mut out = Vec::new();

    for core in 0..plan.cores {
        let mut store = CoreStore::new(CoreId(core), shards, "blocks".into());
        store.set_namespaces(&plan.namespaces);

        let options = ReplayOptions {
            dir: dir.to_owned(),
            core,
            shards,
            now_ns: plan.now_ns,
            namespaces_below: plan.namespaces_below,
            is_direct: true,
        };

        let store = std::cell::RefCell::new(store);
        let stats = replay::replay(&options, &listing, &store).await?;
        out.push((store.into_inner(), stats));
    }

    Ok(out)
}

impl Cores {
    /// Replays the logs in `dir` and begins new ones.
    pub(crate) async fn start(dir: &Path, plan: &Plan) -> Self {
        let epoch = listing(dir).next_epoch();
        let shards = ShardMap { num_shards: 64, core_count: plan.cores, hash_seed: plan.hash_seed };
        let mut cores = Vec::new();

        for (store, replay) in replay_all(dir, plan).await.unwrap() {
            release::recycle(dir, &replay.recyclable).await.unwrap();
            let log = CommitLog::new(Options {
                dir: dir.to_owned(),
                epoch,
                core: cores.len() as u16,
                shards,
                ack: plan.ack,
                segment_bytes: plan.segment_bytes,
                direct: true,
                pending_bytes_max: plan.pending_bytes_max,
            });
            let writing = log.clone();
            let running = spawn_join(async move { writing.run().await });
            cores.push(Core { store, log, replay, running });
        }

        Self { cores, epoch, shards }
    }

    /// Appends to memory and to the pending payloads without waiting.
    pub(crate) fn append(&mut self, namespace: NamespaceId, written: &[Written]) {
        let mut batches: Vec<WriteBatch> = Vec::new();
        batches.resize_with(self.cores.len(), WriteBatch::default);
        for (name, ms, bits) in written {
            let labels = labels_of(name);
            let owner = self.shards.core_of(self.shards.shard_of(labels.as_bytes()));
            let batch = &mut batches[owner.0 as usize];
            let series = batch.series(&labels).unwrap();
            let timestamp = Timestamp(ms * 1_000_000);
            batch.samples.push(Sample { series, timestamp, value_bits: *bits });
        }

        for (core, WriteBatch { samples, buffer, .. }) in self.cores.iter_mut().zip(&batches) {
            let store = core.store.namespace_mut(namespace).unwrap();
            let outcome = store.write(samples.whole(), buffer, &mut core.log.pending());
            let counts = outcome.counts;
            assert_eq!(counts.accepted, samples.len() as u64, "{:?}", counts.bad.last);
        }
    }

    /// Waits until everything appended so far is acknowledged.
    pub(crate) async fn acknowledged(&self) -> Result<(), LogRejection> {
        for core in &self.cores {
            core.log.acknowledged().await?;
        }
        Ok(())
    }

    /// Writes durably. No background task works on the directory afterwards: a test that drops
    /// these cores to simulate a crash must not find a file that they prepared meanwhile.
    pub(crate) async fn write(&mut self, written: &[Written]) {
        self.append(NAMESPACE, written);
        self.acknowledged().await.unwrap();
        while self.cores.iter().any(|core| core.log.is_next_begun()) {
            m3_io::yield_now().await;
        }
    }

    /// Writes `count` requests, `apart_ms` apart, with `each` samples of every series in `names`.
    pub(crate) async fn write_requests(
        &mut self,
        count: i64,
        names: &[&str],
        apart_ms: i64,
        each: i64,
    ) -> Vec<Written> {
        let parts: Vec<_> = (0..count).map(|at| samples(names, at * apart_ms, each)).collect();
        for part in &parts {
            self.write(part).await;
        }
        parts.concat()
    }

    /// Does what a flush to block files does: cuts the logs and moves all samples from memory to
    /// `blocks`. Series keep their numbers, and their labels are logged again.
    pub(crate) fn flush(&mut self, blocks: &mut SampleMap) -> Vec<Generation> {
        overlay(blocks, &self.read(NAMESPACE));
        let shards = self.shards;

        let flush = |(id, core): (u16, &mut Core)| {
            let old = core.store.namespace(NAMESPACE).unwrap();
            let mut store = CoreStore::new(CoreId(id), shards, "blocks".into());
            store.set_namespaces(&[(NAMESPACE, *old.options())]);

            let new = store.namespace_mut(NAMESPACE).unwrap();
            for series in 0..old.series_count() {
                let shard = old.shard(SeriesOrdinal(series));
                let labels = old.labels(SeriesOrdinal(series));
                let found = new.replay_series(shard, ValueKind::Float, &labels);
                assert_eq!(found, Some(series));
            }

            core.store = store;
            core.log.cut()
        };
        (0..).zip(&mut self.cores).map(flush).collect()
    }

    /// Closes the logs.
    pub(crate) async fn stop(self) {
        for core in self.cores {
            core.log.close().await.unwrap();
            core.running.await.unwrap();
        }
    }

    /// What a reader of `namespace` sees. Fails if a series is on two cores.
    pub(crate) fn read(&self, namespace: NamespaceId) -> SampleMap {
        read_stores(self.cores.iter().map(|core| &core.store), namespace)
    }

    /// All reported corruption.
    pub(crate) fn corruption(&self) -> Vec<replay::LogCorruption> {
        self.cores.iter().flat_map(|core| core.replay.corruption.clone()).collect()
    }
}

pub(crate) fn read_stores<'a>(
    stores: impl Iterator<Item = &'a CoreStore>,
    namespace: NamespaceId,
) -> SampleMap {
    let mut held = SampleMap::new();
    let mut buffer = ReadBuffer::default();
    let everything = Matchers::compile(&[]).unwrap();

    for store in stores {
        let Some(store) = store.namespace(namespace) else { continue };
        for series in store.search(&everything, i64::MIN / 2, i64::MAX / 2).iter() {
            store.read(series, i64::MIN, i64::MAX, &mut buffer).unwrap();
            let bits = buffer.values.iter().map(|value| value.to_bits());
            let samples: BTreeMap<_, _> = buffer.times_ms.iter().copied().zip(bits).collect();
            assert_eq!(samples.len(), buffer.times_ms.len(), "a time twice");
            if !samples.is_empty() {
                let name = name_of(&store.labels(series));
                assert!(held.insert(name, samples).is_none(), "a series twice");
            }
        }
    }

    held
}

pub(crate) fn labels_of(name: &str) -> Labels {
    Labels::from_pairs([("__name__", name), ("job", "test")]).unwrap()
}

fn name_of(canonical: &[u8]) -> String {
    let mut labels = m3_metric::labels::iter_canonical(canonical);
    let name = labels.find(|(name, _)| *name == "__name__");
    name.map_or_else(|| format!("{canonical:?}"), |(_, value)| value.to_owned())
}

/// The segments of `dir`, in order.
pub(crate) fn segments(dir: &Path) -> Vec<PathBuf> {
    listing(dir).segments.iter().map(|id| segment::path(dir, *id)).collect()
}

pub(crate) fn id_of(path: &Path) -> SegmentId {
    let name = path.file_name().unwrap().to_str().unwrap();
    match segment::parse_name(name) {
        Some(Name::Segment(id)) => id,
        other => panic!("{name}: {other:?}"),
    }
}

/// Offset, length in the file and kind of each frame in the segment at `path`.
pub(crate) fn frames(path: &Path) -> Vec<(usize, usize, FrameKind)> {
    let bytes = std::fs::read(path).unwrap();
    let mut at = frame::SEGMENT_HEADER_BYTES;
    let mut out = Vec::new();
    while let Some(found) = frame::decode(id_of(path), &bytes[at..]) {
        out.push((at, found.bytes, found.kind));
        at += found.bytes;
    }
    out
}

/// All files of a directory with their contents.
pub(crate) type Image = BTreeMap<String, Rc<Vec<u8>>>;

pub(crate) fn image(dir: &Path) -> Image {
    let entries = blocking::list_dir(dir).unwrap();
    let load = |entry: blocking::DirEntry| {
        let bytes = std::fs::read(dir.join(&entry.name)).unwrap();
        (entry.name, Rc::new(bytes))
    };
    entries.into_iter().map(load).collect()
}

/// Makes `dir` hold exactly `image`.
pub(crate) fn restore(dir: &Path, image: &Image) {
    for entry in blocking::list_dir(dir).unwrap() {
        if !image.contains_key(&entry.name) {
            std::fs::remove_file(dir.join(&entry.name)).unwrap();
        }
    }
    for (name, bytes) in image {
        std::fs::write(dir.join(name), &**bytes).unwrap();
    }
}

/// The position of the first segment of the generation that segment `id` belongs to.
fn generation(dir: &Path, id: SegmentId) -> u32 {
    frame::SegmentHeader::decode(&std::fs::read(segment::path(dir, id)).unwrap())
        .unwrap()
        .generation
}

/// A log of three generations, each of several segments, which overwrite the same samples. Returns
/// what each wrote, and its last segment.
pub(crate) async fn generations(dir: &Path) -> Vec<(Vec<Written>, SegmentId)> {
    let plan = Plan { segment_bytes: 300, ..Plan::default() };
    let mut node = Cores::start(dir, &plan).await;
    let mut parts = Vec::new();
    for value in 0..3 {
        let mut part = Vec::new();
        for request in 0..12 {
            let name = format!("s{}", request % 5);
            let write = [(name, NOW_MS - 1000 * request, (value * 100 + request) as u64)];
            node.write(&write).await;
            part.extend(write);
        }
        let _ = node.flush(&mut SampleMap::new());
        parts.push(part);
    }

    node.stop().await;
    let segments = listing(dir).segments;
    let ends = segments
        .iter()
        .zip(segments[1..].iter().map(Some).chain([None]))
        .filter(|(_, next)| next.is_none_or(|next| generation(dir, *next) == next.seq))
        .map(|(id, _)| *id);
    let parts: Vec<_> = parts.into_iter().zip(ends).collect();
    assert!(parts.len() == 3 && parts[0].1.seq > 2, "{parts:?}");
    parts
}

/// Starts a node of one core on `dir` after a crash; returns what it serves and its report.
pub(crate) async fn recovered(dir: &Path) -> (SampleMap, ReplayStats) {
    let mut cores = replay_all(dir, &Plan::default()).await.unwrap();
    let (store, stats) = cores.pop().unwrap();
    (read_stores(std::iter::once(&store), NAMESPACE), stats)
}
