//! Replicas receive the same writes and deletions in different orders, between their own flushes,
//! compactions and restarts, and are compared with a model.

use super::*;
use crate::PackedSeries;
use crate::commitlog::testing::listing;
use crate::commitlog::{Ack, CommitLog, LogFailed, Options};
use crate::replay::{ReplayOptions, replay};
use crate::runs::{PLACEHOLDER, Runs};
use crate::stamps::DeletionScope;
use crate::tombstones::Deletion;
use m3_io::{JoinHandle, spawn_join};

/// A sample. Of two samples with the same series and timestamp, the greater `Value` wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Value {
    stamp_ms: i64,
    bits: u64,
    /// The count of a histogram, or `None` for a float.
    count: Option<u8>,
    start_ms: i64,
}

/// By labels and time.
type Values = BTreeMap<(Vec<u8>, i64), Value>;

#[derive(Clone, Debug)]
enum Event {
    Write(Values),
    Delete(Deletion),
}

fn event(random: &mut Random, times: i64, has_starts: bool) -> Event {
    let time = |random: &mut Random| NOW_NS - random.below(times) * (18_000_000_000_000 / times);
    let stamp = |random: &mut Random| NOW_NS / 1_000_000 + random.below(6_i64);
    if random.below(8) == 0 {
        let a = time(random);
        let b = time(random);
        let cover = DeletionScope { from_ns: a.min(b), to_ns: a.max(b), stamp_ms: stamp(random) };
        let matchers = vec![Matcher::new(MatchOp::Regex, "job", random.of(&["0", "1", "1|2"]))];
        return Event::Delete(Deletion { namespace: NAMESPACE, matchers, cover });
    }

    let len = random.below(times);
    let is_late = random.below(2) == 0;
    let one = |_| {
        let labels = Labels::from_pairs([("job", random.of(&["0", "1", "2"]))]).unwrap();
        let count = (random.below(5) == 0).then(|| random.of(&[1, 2, 3]));
        let bits = count.map_or(random.of(&[0, 5, 7, 1 << 63, PLACEHOLDER]), |_| PLACEHOLDER);
        let stamp_ms = if is_late && random.below(2) == 0 { stamp(random) } else { 0 };
        let start_ms = if has_starts { random.below(3) } else { 0 };
        ((labels.as_bytes().to_vec(), time(random)), Value { stamp_ms, bits, count, start_ms })
    };
    Event::Write((0..len).map(one).collect())
}

/// The samples that a replica must have after these events, in whatever order they arrive.
fn outcome(events: &[Event]) -> Values {
    let mut all = Values::new();
    for event in events {
        let Event::Write(values) = event else { continue };
        for (key, value) in values {
            let held = all.entry(key.clone()).or_insert(*value);
            *held = *value.max(held);
        }
    }

    for event in events {
        let Event::Delete(Deletion { matchers, cover, .. }) = event else { continue };
        let matchers = Matchers::compile(matchers).unwrap();
        all.retain(|(labels, ts_ns), value| {
            let is_within = (cover.from_ns..=cover.to_ns).contains(ts_ns);
            !is_within || value.stamp_ms > cover.stamp_ms || !matchers.matches(labels)
        });
    }

    all
}

/// Merges the samples of some replicas, as a read of several replicas does.
fn united(replicas: &[&PackedSeries]) -> Values {
    let mut by_series = BTreeMap::<_, Runs>::new();
    let mut read = Runs::default();
    read.want_details(true);
    for (_, one) in replicas.iter().flat_map(|packed| packed.iter()) {
        one.read(EVER, &mut read).unwrap();
        by_series.entry(one.labels).or_default().unite(&read);
    }

    let mut all = Values::new();
    for (labels, runs) in by_series {
        for (at, (ts_ns, bits)) in runs.samples().enumerate() {
            let Details { start_ms, stamp_ms } =
                runs.details().get(at).copied().unwrap_or_default();
            let histogram = runs.histograms().iter().find(|(ts, _)| *ts == ts_ns);
            let count = histogram.map(|(_, histogram)| histogram.count as u8);
            all.insert((labels.to_vec(), ts_ns), Value { stamp_ms, bits, count, start_ms });
        }
    }

    all
}

#[track_caller]
fn assert_same(found: &Values, wanted: &Values) {
    for key in found.keys().chain(wanted.keys()) {
        assert_eq!(found.get(key), wanted.get(key), "{key:?}");
    }
}

struct Replica {
    dir: TempDir,
    store: RefCell<CoreStore>,
    log: CommitLog,
    running: JoinHandle<Result<(), LogFailed>>,
    volume: Volume,
}

impl Replica {
    /// Starts a replica. Its commit log is never truncated, so a restart also replays samples that
    /// were flushed or deleted.
    async fn start(dir: TempDir) -> Self {
        let retention = Span::from_s(48 * 3600);
        let block = Span::from_s(7200);
        let mut store = CoreStore::new(CoreId(0), SHARDS, dir.path().join("blocks"));
        store.become_replica();
        store.set_namespaces(&[(NAMESPACE, StoreOptions { retention, block, window: None })]);

        let logs = dir.path().join("log");
        let core = 0;
        let shards = SHARDS;
        file::create_dir_all(&logs).await.unwrap();

        let listing = listing(&logs);
        let options = ReplayOptions {
            dir: logs.clone(),
            core,
            shards,
            now_ns: NOW_NS,
            namespaces_below: 9,
            is_direct: true,
        };

        let store = RefCell::new(store);
        assert!(replay(&options, &listing, &store).await.unwrap().corruption.is_empty());

        let mut store = store.into_inner();
        let volume = Volume { epoch: find_volumes(&mut store).await + 1, number: 0, merges: 0 };

        let log = CommitLog::new(Options {
            dir: logs,
            epoch: listing.next_epoch(),
            core,
            shards,
            ack: Ack::Buffered,
            segment_bytes: 1 << 18,
            direct: false,
            pending_bytes_max: 8 << 20,
        });
        let writing = log.clone();
        let running = spawn_join(async move { writing.run().await });
        Self { dir, store: RefCell::new(store), log, running, volume }
    }

    async fn stop(self) -> TempDir {
        self.log.close().await.unwrap();
        self.running.await.unwrap();
        self.dir
    }

    fn write(&self, values: &Values) {
        let mut batch = WriteBatch::default();
        for ((labels, ts_ns), Value { stamp_ms, bits, count, start_ms }) in values.clone() {
            let series = batch.series_of_block(&labels).unwrap();
            let timestamp = Timestamp(ts_ns);
            if let Some(count) = count.map(f64::from) {
                let histogram =
                    Histogram { count, positive: vec![(0, count)], ..Histogram::default() };
                assert!(batch.append_histogram(series, timestamp, &histogram));
            } else {
                batch.samples.push(Sample { series, timestamp, value_bits: bits });
            }
            batch.samples.note_details(Details { start_ms, stamp_ms });
        }

        let samples = batch.samples.whole();
        let mut log = self.log.pending();
        let written = with(&self.store, |store| store.write(samples, &batch.buffer, &mut log));
        assert_eq!(written.counts.accepted, values.len() as u64);
    }

    async fn take(&self, event: &Event) {
        let deletion = match event {
            Event::Write(values) => return self.write(values),
            Event::Delete(deletion) => std::slice::from_ref(deletion),
        };
        let (dir, each) = with(&self.store, |store| {
            let before = store.volumes().tombstones();
            let next = before.last_number() + 1;
            let each = Arc::new(tombstones::with_deletions(before.each(), next, deletion, 0));
            store.volumes_mut().set_tombstones(Tombstones::new(each.clone()).unwrap().into());
            store.apply_tombstones().unwrap();
            (store.volumes().dir().clone(), each)
        });
        tombstones::write(&dir, NAMESPACE, &each).await.unwrap();
    }

    /// Applies an event, sometimes during a flush, and then runs a random part of a node's
    /// background work.
    async fn live(mut self, event: &Event, flusher: &Flusher, random: &mut Random) -> Self {
        let is_flushing = random.below(5) == 0;
        if is_flushing {
            self.store.borrow_mut().freeze();
        }

        self.take(event).await;
        self.log.acknowledged().await.unwrap();

        if is_flushing {
            self.volume.number += 1;
            let names = flusher.flush(&self.store, NAMESPACE, self.volume).await.unwrap();
            free_written(&self.store, false);
            with(&self.store, |store| store.volumes_mut().written(names));
            if random.below(2) == 0 {
                free_written(&self.store, true);
            }
        }

        match random.below(20) {
            0 => return Self::start(self.stop().await).await,
            1..4 => merge(&self.store, &flusher.helper, random).await,
            _ => {}
        }
        self
    }

    /// All samples of the replica, in the form in which they are sent to another replica.
    async fn packed(&self) -> PackedSeries {
        let all = Matchers::compile(&[]).unwrap();
        let QueryStart { series, volumes, .. } = find(&self.store, &all, EVER);
        let mut selection = Selection::new(&series, volumes.clone());
        with(&self.store, |store| selection.index(store, 0..selection.len()));

        for volume in volumes.iter() {
            let file = volume.open().await.unwrap();
            file.check_samples().await.unwrap();
            let deleted = volumes.deleted(volume, &file).await;
            let rows = file.labels().search(&all).and_not(deleted.whole());
            selection.add_file(SelectedFile { file, deleted, summaries: Rc::default() });
            let rows = rows.iter().map(|SeriesOrdinal(row)| row);
            with(&self.store, |store| selection.add_rows(store, rows)).unwrap();
        }

        selection.finish();
        let loaded = selection
            .load(selection.loads(0..selection.len(), EVER), crate::block::Access::Background)
            .await
            .unwrap();
        let mut packed = PackedSeries::default();
        let mut buffer = ReadBuffer::default();
        buffer.runs.want_details(true);

        with(&self.store, |store| {
            for at in 0..selection.len() {
                selection.gather(store, at, &loaded, EVER, &mut buffer).unwrap();
                packed.push(0, &selection.labels(store, at), &buffer.runs).unwrap();
            }
        });
        packed
    }

    async fn values(&self) -> Values {
        united(&[&self.packed().await])
    }
}

#[test]
fn replicas_converge_in_any_order_of_arrival() {
    on_each(|| async {
        let mut random = Random::new("the_order_of_arrival");
        let flusher = flusher();

        // With 600 distinct timestamps, there are enough out-of-order samples that they are merged
        // into the series' compressed streams before a flush.
        for times in [4, 10, 10, 30, 30, 600] {
            let events: Vec<_> = (0..25).map(|_| event(&mut random, times, false)).collect();
            let mut replica = Replica::start(TempDir::in_memory("replica")).await;
            let mut arrived = Vec::new();
            for at in 0..35 {
                arrived.push(events[random.below(events.len())].clone());
                replica = replica.live(&arrived[at], &flusher, &mut random).await;
                assert_same(&replica.values().await, &outcome(&arrived));
            }
            replica.stop().await;
        }
    });
}

#[test]
fn replicas_that_store_what_the_other_reads_become_equal() {
    on_each(|| async {
        let mut random = Random::new("replicas_become_equal");
        let flusher = flusher();

        for has_starts in [false, true].repeat(4) {
            let events: Vec<_> = (0..30).map(|_| event(&mut random, 20, has_starts)).collect();
            let mut a = Replica::start(TempDir::in_memory("a")).await;
            let mut b = Replica::start(TempDir::in_memory("b")).await;
            for pair in events.chunks(2) {
                a = a.live(&pair[0], &flusher, &mut random).await;
                b = b.live(&pair[1], &flusher, &mut random).await;
            }

            for event in events.iter().filter(|event| matches!(event, Event::Delete(_))) {
                a.take(event).await;
                b.take(event).await;
            }

            let of_a = a.packed().await;
            let of_b = b.packed().await;
            let merged = united(&[&of_a, &of_b]);
            assert_same(&united(&[&of_b, &of_a]), &merged);

            // Start timestamps are stored for ranges of time, so a range also applies to samples
            // that later arrive inside it. Replicas with start timestamps may therefore need
            // several exchanges to converge.
            for _ in 0..if has_starts { 5 } else { 1 } {
                a.write(&b.values().await);
                b.write(&a.values().await);
            }

            assert_same(&a.values().await, &b.values().await);
            let mut all = [outcome(&events), merged, a.values().await];
            all.iter_mut().flatten().for_each(|(_, value)| value.start_ms = 0);
            all[1..].iter().for_each(|found| assert_same(found, &all[0]));
            a.stop().await;
            b.stop().await;
        }
    });
}
