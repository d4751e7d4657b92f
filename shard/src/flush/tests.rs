//! Repeated flushes, compared with a map of what was written.

mod collect;
mod moves;
mod replicas;
mod transfer;

use super::*;
use crate::commitlog::Payload;
use crate::commitlog::testing::on_each;
use crate::compact;
use crate::namespace::{NamespaceStore, ReadBuffer, StoreOptions};
use crate::select::{LoadedSamples, SelectedFile, Selection};
use crate::tombstones::{self, FileNumber, Tombstones};
use crate::volumes::VolumeList;
use m3_index::{Matchers, Postings};
use m3_io::file;
use m3_metric::{
    Details, Histogram, Labels, MatchOp, Matcher, Sample, SeriesOrdinal, SeriesRef, Span,
    Timestamp, WriteBatch,
};
use m3_testing::{Random, TempDir};
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

const NAMESPACE: NamespaceId = NamespaceId(3);
const NOW_NS: i64 = 1_800_000_000_000_000_000;
const MINUTE_MS: i64 = 60_000;
const EVER: (i64, i64) = (i64::MIN / 2, i64::MAX / 2);
const SHARDS: ShardMap = ShardMap { num_shards: 64, core_count: 1, hash_seed: 0 };

/// Samples by series and milliseconds.
type SampleMap = BTreeMap<Vec<u8>, BTreeMap<i64, u64>>;

/// Opens the store as after a clean stop, with nothing in memory. Consecutive starts use different
/// block sizes.
async fn start(dir: &Path, last_epoch: u32) -> RefCell<CoreStore> {
    let block = Span::from_s([7200, 20_000][last_epoch as usize % 2]);
    let options = StoreOptions { retention: Span::from_s(48 * 3600), block, window: None };
    let mut store = CoreStore::new(CoreId(0), SHARDS, dir.to_owned());
    store.set_namespaces(&[(NAMESPACE, options)]);
    assert_eq!(find_volumes(&mut store).await, last_epoch);
    RefCell::new(store)
}

/// Writes some samples: most of them new, some late, some at times that were written before.
fn write(store: &RefCell<CoreStore>, random: &mut Random, now_ms: i64, held: &mut SampleMap) {
    write_from(store, random, 0, now_ms, held);
}

/// Like [`write`], to the series of four jobs from number `first` on.
fn write_from(
    store: &RefCell<CoreStore>,
    random: &mut Random,
    first: usize,
    now_ms: i64,
    held: &mut SampleMap,
) {
    let mut batch = WriteBatch::default();
    for _ in 0..random.below(150) {
        let name = format!("m{}", random.below(2));
        let job = format!("{}", first + random.below(4));
        let labels = Labels::from_pairs([("__name__", name.as_str()), ("job", &job)]).unwrap();
        let ago = match random.below(10) {
            0..3 => random.below(10 * 60),
            3..5 => random.below(20),
            _ => 0,
        };

        let ms = now_ms - ago * MINUTE_MS;
        let odd = [0x7ff0_0000_0000_0002, 1 << 63, f64::INFINITY.to_bits(), random.next()];
        let bits = if random.below(4) == 0 { random.of(&odd) } else { (ago as f64).to_bits() };
        let series = batch.series(&labels).unwrap();
        let timestamp = Timestamp(ms * 1_000_000);
        batch.samples.push(Sample { series, timestamp, value_bits: bits });
        batch.samples.note_details(details_of(labels.as_bytes(), ms));
        held.entry(labels.as_bytes().to_vec()).or_default().insert(ms, bits);
    }

    store_all(store, &batch);
    write_histograms(store, random, first, now_ms, held);
}

fn store_all(store: &RefCell<CoreStore>, batch: &WriteBatch) {
    let mut log = Payload::default();
    let samples = batch.samples.whole();
    let counts = with(store, |store| store.write(samples, &batch.buffer, &mut log)).counts;
    let histograms = batch.samples.histogram_count();
    assert_eq!(counts.accepted, samples.len() as u64, "{:?}", counts.bad.last);
    assert_eq!(counts.histograms, histograms as u64, "{counts:?}");
}

/// The start timestamp for a sample at `ms`. Series with an odd job number reset every 100 minutes;
/// the others have no start timestamps.
fn start_of(labels: &[u8], ms: i64) -> Option<i64> {
    let often_ms = 100 * MINUTE_MS;
    (labels.last().is_some_and(|job| job % 2 == 1)).then_some(1 + ms / often_ms * often_ms)
}

fn details_of(labels: &[u8], ms: i64) -> Details {
    Details::with_start(start_of(labels, ms).unwrap_or_default())
}

/// A [`SampleMap`] represents `histogram(number)` by these bits with `number` in the lower half.
const HISTOGRAM: u64 = 0x7ffc_4a11 << 32;

fn histogram(number: u64) -> Histogram {
    let buckets = number % 5;
    let count = number as f64;
    let positive: Vec<_> = (0..buckets).map(|at| (at as i32, count)).collect();
    Histogram { count: buckets as f64 * count, sum: count, positive, ..Histogram::default() }
}

/// Writes some histograms, to series that have floats, too.
fn write_histograms(
    store: &RefCell<CoreStore>,
    random: &mut Random,
    first: usize,
    now_ms: i64,
    held: &mut SampleMap,
) {
    let mut batch = WriteBatch::default();
    for _ in 0..random.below(60) {
        let job = format!("{}", first + random.below(4));
        let labels = Labels::from_pairs([("__name__", "m1"), ("job", &job)]).unwrap();
        let ms = now_ms - if random.below(2) == 0 { random.below(20) * MINUTE_MS } else { 0 };
        let number = 1 + random.below(9);
        let series = batch.series(&labels).unwrap();
        assert!(batch.append_histogram(series, Timestamp(ms * 1_000_000), &histogram(number)));
        batch.samples.note_details(details_of(labels.as_bytes(), ms));
        held.entry(labels.as_bytes().to_vec()).or_default().insert(ms, HISTOGRAM | number);
    }

    store_all(store, &batch);
}

/// What a query found at its start.
struct QueryStart {
    series: Postings,
    volumes: VolumeList,
    /// [`NamespaceStore::moves`] at that time.
    moves: u64,
}

/// What a query reads from memory and from the files.
async fn read(store: &RefCell<CoreStore>, matchers: &Matchers, range_ns: (i64, i64)) -> SampleMap {
    let found = find(store, matchers, range_ns);
    read_found(store, matchers, range_ns, found).await
}

fn find(store: &RefCell<CoreStore>, matchers: &Matchers, range_ns: (i64, i64)) -> QueryStart {
    with(store, |store| QueryStart {
        series: store.search(matchers, range_ns.0, range_ns.1),
        volumes: store.volumes().list(),
        moves: store.moves(),
    })
}

async fn read_found(
    store: &RefCell<CoreStore>,
    matchers: &Matchers,
    range_ns: (i64, i64),
    found: QueryStart,
) -> SampleMap {
    let by_labels = read_by(store, matchers, range_ns, &found, false).await;
    if with(store, |store| store.moves()) == found.moves {
        // Reads twice, because the first read makes the files cache their series' numbers in
        // memory, which the second read uses.
        for _ in 0..2 {
            assert_eq!(read_by(store, matchers, range_ns, &found, true).await, by_labels);
        }
    }
    by_labels
}

async fn read_by(
    store: &RefCell<CoreStore>,
    matchers: &Matchers,
    range_ns: (i64, i64),
    QueryStart { series, volumes, .. }: &QueryStart,
    uses_ordinals: bool,
) -> SampleMap {
    let mut selection = Selection::new(series, volumes.clone());
    if uses_ordinals {
        with(store, |store| selection.use_ordinals(store));
    }

    with(store, |store| selection.index(store, 0..selection.len()));
    for volume in volumes.iter().filter(|file| file.name.overlaps(range_ns.0, range_ns.1)) {
        let file = volume.open().await.unwrap();
        let deleted = volumes.deleted(volume, &file).await;
        let rows = file.labels().search(matchers).and_not(deleted.whole());
        selection.add_file(SelectedFile { file, deleted, summaries: Rc::default() });
        let rows = rows.iter().map(|SeriesOrdinal(row)| row);
        with(store, |store| selection.add_rows(store, rows)).unwrap();
    }

    selection.finish();
    let loaded = selection
        .load(selection.loads(0..selection.len(), range_ns), crate::block::Access::Background)
        .await
        .unwrap();
    with(store, |store| decode(store, &selection, &loaded, range_ns))
}

async fn find_volumes(store: &mut CoreStore) -> u32 {
    let listing = crate::BlockListing::read(store.blocks_dir(), &[NAMESPACE]).await.unwrap();
    store.find_volumes(&listing).await.unwrap()
}

fn with<T>(store: &RefCell<CoreStore>, work: impl FnOnce(&mut NamespaceStore) -> T) -> T {
    work(store.borrow_mut().namespace_mut(NAMESPACE).unwrap())
}

fn decode(
    store: &NamespaceStore,
    selection: &Selection,
    loaded: &LoadedSamples,
    range_ns: (i64, i64),
) -> SampleMap {
    let mut held = SampleMap::new();
    let mut buffer = ReadBuffer::default();
    buffer.runs.want_details(true);

    for at in 0..selection.len() {
        selection.read(store, at, loaded, range_ns, &mut buffer).unwrap();
        let bits = buffer.values.iter().map(|value| value.to_bits());
        let mut samples: BTreeMap<_, _> = buffer.times_ms.iter().copied().zip(bits).collect();
        assert!(samples.len() == buffer.times_ms.len() && buffer.times_ms.is_sorted());
        assert!(buffer.histograms.is_sorted_by(|a, b| a.0 < b.0));

        for (ms, found) in &buffer.histograms {
            let number = found.sum as u64;
            assert_eq!(*found, histogram(number));
            assert!(samples.insert(*ms, HISTOGRAM | number).is_none(), "two samples of a time");
        }

        if !samples.is_empty() {
            let labels = selection.labels(store, at).to_vec();
            let starts = samples.keys().filter_map(|ms| Some((*ms, start_of(&labels, *ms)?)));
            let found = buffer.details.iter().map(|(ms, details)| (*ms, details.start_ms));
            assert!(starts.eq(found), "{:?}", buffer.details);
            assert!(held.insert(labels, samples).is_none(), "a series twice");
        }
    }

    held
}

async fn check(store: &RefCell<CoreStore>, random: &mut Random, held: &SampleMap) {
    let everything = Matchers::compile(&[]).unwrap();
    assert_eq!(read(store, &everything, EVER).await, *held);

    let job = format!("{}", random.below(4));
    let matchers = Matchers::compile(&[Matcher::new(MatchOp::Equal, "job", &job)]).unwrap();
    let from_ms = NOW_NS / 1_000_000 - random.below(40 * 60) * MINUTE_MS;
    let to_ms = from_ms + random.below(600) * MINUTE_MS;
    let within = |samples: &BTreeMap<i64, u64>| {
        samples.range(from_ms..=to_ms).map(|(ms, bits)| (*ms, *bits)).collect::<BTreeMap<_, _>>()
    };
    let matching = held.iter().filter(|(labels, _)| matchers.matches(labels));
    let wanted = matching.map(|(labels, samples)| (labels.clone(), within(samples)));
    let wanted: SampleMap = wanted.filter(|(_, samples)| !samples.is_empty()).collect();
    assert_eq!(read(store, &matchers, (from_ms * 1_000_000, to_ms * 1_000_000)).await, wanted);
}

/// Frees the flushed samples from memory, as the node does after each flush.
fn free_written(store: &RefCell<CoreStore>, all: bool) {
    with(store, |store| {
        if store.volumes_mut().show_written().is_some() {
            for series in store.ordinals() {
                store.drop_written(series, all);
            }
        }
    });
}

fn flusher() -> Flusher {
    let helper = Helper::start(0, m3_io::idle::Priority::Normal).unwrap();
    Flusher { helper, core: CoreId(0), shards: SHARDS }
}

/// Merges the files of a block, and removes only some of them, as if the node had crashed.
async fn merge(store: &RefCell<CoreStore>, helper: &Helper, random: &mut Random) {
    let (files, dir, list, purged) = with(store, |store| {
        let volumes = store.volumes();
        let purged = volumes.tombstones().last_number();
        (volumes.to_merge(SHARDS, 2, |_| true, &[]), volumes.dir().clone(), volumes.list(), purged)
    });
    let Some(files) = files else { return };
    let merged =
        compact::merge(helper, SHARDS, NAMESPACE, &dir, &list, &files, None).await.unwrap();
    with(store, |store| store.volumes_mut().replace(&files, merged, purged));

    for file in files.iter().filter(|_| random.below(3) > 0) {
        file::remove(file.path()).await.unwrap();
    }
}

/// Deletes a job's samples in a random range. `epoch` and `number` identify the last block file
/// that the core began to write.
async fn delete(
    store: &RefCell<CoreStore>,
    random: &mut Random,
    held: &mut SampleMap,
    (epoch, number): (u32, u32),
) {
    let job = format!("{}", random.below(4));
    let selector = vec![Matcher::new(MatchOp::Equal, "job", &job)];
    let matchers = Matchers::compile(&selector).unwrap();
    let (from_ms, to_ms) = match random.below(3) {
        0 => (i64::MIN / 2_000_000, i64::MAX / 2_000_000),
        _ => {
            let from_ms = NOW_NS / 1_000_000 - random.below(20 * 60) * MINUTE_MS;
            (from_ms, from_ms + random.below(300) * MINUTE_MS)
        }
    };

    for (_, samples) in held.iter_mut().filter(|(labels, _)| matchers.matches(labels)) {
        samples.retain(|ms, _| *ms < from_ms || *ms > to_ms);
    }

    held.retain(|_, samples| !samples.is_empty());
    let range_ns = (from_ms * 1_000_000, to_ms * 1_000_000 + 999_999);
    let (dir, before) = with(store, |store| {
        let found = store.search_all_time(&matchers);
        let series: Vec<u32> = found.iter().map(|SeriesOrdinal(series)| series).collect();
        store.delete(&series, range_ns, &mut Payload::default()).unwrap();
        (store.volumes().dir().clone(), store.volumes().tombstones().each().clone())
    });

    let last = FileNumber { epoch, number };
    let next = before.last().map_or(1, |last| last.number + 1);
    let after = tombstones::with(&before, next, &[selector], range_ns, &[last], i64::MIN);
    tombstones::write(&dir, NAMESPACE, &after).await.unwrap();

    let after = Tombstones::new(Arc::new(after)).unwrap();
    with(store, |store| store.volumes_mut().set_tombstones(Rc::new(after)));
}

#[test]
fn series_are_in_the_order_of_label_tables_however_they_came() {
    on_each(|| async {
        let mut random = Random::new("series_are_in_the_order_of_label_tables");
        let dir = TempDir::in_memory("order");
        let store = start(dir.path(), 0).await;

        for count in [5000, 3, 0, 700] {
            let mut batch = WriteBatch::default();
            for _ in 0..count {
                // Half of the series belong to one metric, so many that they are sorted in several
                // runs.
                let name = format!("m{}", random.below(40) * random.below(2_usize));
                let job = random.next().to_string();
                // The label `Job` sorts before `__name__`, and `job` after it.
                let pairs = [("__name__", name.as_str()), (random.of(&["Job", "job"]), &job)];
                let labels = Labels::from_pairs(pairs).unwrap();
                let series = batch.series(&labels).unwrap();
                batch.samples.push(Sample { series, timestamp: Timestamp(NOW_NS), value_bits: 0 });
            }

            store_all(&store, &batch);
            let order = order::update(&store, NAMESPACE).await.unwrap();
            with(&store, |store| {
                let labels = |series: &u32| store.labels(SeriesOrdinal(*series));
                let mut expected: Vec<u32> = store.ordinals().collect();
                expected.sort_by(|a, b| m3_index::table_order(&labels(a), &labels(b)));
                assert!(order.series() == expected);
            });
        }
    });
}

#[test]
fn the_last_write_wins_across_memory_and_files() {
    on_each(|| async {
        let mut random = Random::new("the_last_write_wins_across_memory_and_files");
        let dir = TempDir::in_memory("flush");
        let flusher = flusher();
        let mut held = SampleMap::new();
        let mut now_ms = NOW_NS / 1_000_000 - 600 * MINUTE_MS;

        for epoch in 1..6 {
            let store = start(dir.path(), epoch - 1).await;
            check(&store, &mut random, &held).await;

            for number in 1..6 {
                for _ in 0..random.below(4) {
                    write(&store, &mut random, now_ms, &mut held);
                    now_ms += random.below(30) * MINUTE_MS;
                    check(&store, &mut random, &held).await;
                }

                if random.below(3) == 0 {
                    delete(&store, &mut random, &mut held, (epoch, number - 1)).await;
                    check(&store, &mut random, &held).await;
                }

                store.borrow_mut().freeze();
                write(&store, &mut random, now_ms, &mut held);
                check(&store, &mut random, &held).await;
                if random.below(4) == 0 {
                    delete(&store, &mut random, &mut held, (epoch, number - 1)).await;
                    write(&store, &mut random, now_ms, &mut held);
                }

                let volume = Volume { epoch, number, merges: 0 };
                let names = flusher.flush(&store, NAMESPACE, volume).await.unwrap();
                write(&store, &mut random, now_ms, &mut held);
                if random.below(4) == 0 {
                    delete(&store, &mut random, &mut held, (epoch, number)).await;
                    write(&store, &mut random, now_ms, &mut held);
                }

                free_written(&store, false);
                with(&store, |store| store.volumes_mut().written(names));
                check(&store, &mut random, &held).await;
                if random.below(2) == 0 {
                    merge(&store, &flusher.helper, &mut random).await;
                    check(&store, &mut random, &held).await;
                }
                if random.below(3) == 0 {
                    free_written(&store, true);
                    check(&store, &mut random, &held).await;
                }
            }

            store.borrow_mut().freeze();
            flusher.flush(&store, NAMESPACE, Volume { epoch, number: 6, merges: 0 }).await.unwrap();
        }
    });
}
