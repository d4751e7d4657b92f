//! Histograms in memory, beside a list of what was written.

use super::*;
use crate::commitlog::Payload;
use crate::namespace::{NamespaceStore, ReadBuffer, StoreOptions};
use crate::owner::ShardMap;
use m3_io::CoreId;
use m3_metric::{Labels, NamespaceId, SeriesOrdinal, Span, Timestamp, WriteBatch};
use m3_testing::Random;
use std::collections::BTreeMap;

const EVER: (i64, i64) = (i64::MIN, i64::MAX);
const NOW_NS: i64 = 1_800_000_000_000_000_000;

fn histogram(number: i32) -> Histogram {
    let count = f64::from(number);
    Histogram { count, sum: count, positive: vec![(3, count)], ..Histogram::default() }
}

/// Reads the histograms of `series`, as if the series had a histogram's placeholder float at each
/// of `times`. Returns the time and the sum of each histogram.
fn read(histograms: &Histograms, series: u32, times: impl Iterator<Item = i64>) -> Vec<(i64, f64)> {
    let mut runs = Runs::default();
    times.for_each(|ts_ns| runs.push(ts_ns, PLACEHOLDER));
    runs.end();
    histograms.read(series, EVER, &mut runs).unwrap();
    runs.finalize();
    runs.histograms().iter().map(|(ts_ns, histogram)| (*ts_ns, histogram.sum)).collect()
}

#[test]
fn the_last_histogram_of_a_timestamp_wins() {
    let mut random = Random::new("the_last_histogram_of_a_timestamp_wins");
    let mut histograms = Histograms::default();
    let mut wanted = BTreeMap::new();
    let mut front = 0;

    for number in 1..4_000 {
        front += random.below(2);
        let ts_ns = front - if random.below(5) == 0 { random.below(100) } else { 0 };
        histograms.push(7, ts_ns, &histogram(number));
        wanted.insert(ts_ns, f64::from(number));
        if random.below(500) == 0 {
            let from = front - random.below(300);
            let to = front - random.below(50);
            histograms.delete(7, |ts| (from..=to).contains(&ts)).unwrap();
            wanted.retain(|ts_ns, _| *ts_ns < from || *ts_ns > to);
        }
    }

    let all = |wanted: &BTreeMap<i64, f64>| wanted.clone().into_iter().collect::<Vec<_>>();
    assert_eq!(read(&histograms, 7, -100..front + 1), all(&wanted));
    histograms.expire(front / 2);
    wanted.retain(|ts_ns, _| *ts_ns >= front / 2);
    assert_eq!(read(&histograms, 7, front / 2..front + 1), all(&wanted));

    histograms.rename(7, 8);
    assert_eq!(read(&histograms, 7, -100..front + 1), []);
    assert_eq!(read(&histograms, 8, front / 2..front + 1), all(&wanted));
    assert!(histograms.memory_bytes() > 0);
    histograms.remove(8);
    assert!(histograms.is_empty() && histograms.memory_bytes() == 0);
}

/// Storage of one core, and a series in it.
struct Store(NamespaceStore, WriteBatch);

impl Store {
    fn new() -> Self {
        let hours = |count: i64| Span::from_s(count * 3600);
        let options = StoreOptions { retention: hours(48), block: hours(2), window: None };
        let shards = ShardMap { num_shards: 64, core_count: 1, hash_seed: 0 };
        let store = NamespaceStore::new(NamespaceId(0), options, shards, CoreId(0));
        Self(store, WriteBatch::default())
    }

    /// Writes one sample: a float for `Ok`, or the test histogram with that number for `Err`.
    /// Returns how many bytes that adds to the commit log.
    fn write(&mut self, ts_ns: i64, what: Result<f64, i32>) -> usize {
        let Self(store, batch) = self;
        batch.clear();

        let series = batch.series(&Labels::from_pairs([("a", "b")]).unwrap()).unwrap();
        let mut log = Payload::default();
        match what {
            Ok(value) => batch.append(series, Timestamp(ts_ns), value),
            Err(number) => {
                assert!(batch.append_histogram(series, Timestamp(ts_ns), &histogram(number)));
            }
        }

        let written = store.write(batch.samples.whole(), &batch.buffer, &mut log);
        assert_eq!(written.counts.accepted, 1, "{:?}", written.counts);
        log.len()
    }

    fn read(&self) -> Vec<(i64, Result<f64, i32>)> {
        let mut buffer = ReadBuffer::default();
        self.0.read(SeriesOrdinal(0), i64::MIN, i64::MAX, &mut buffer).unwrap();
        let floats = buffer.times_ms.iter().zip(&buffer.values).map(|(ms, v)| (*ms, Ok(*v)));
        let found = buffer.histograms.iter().map(|(ms, h)| (*ms, Err(h.sum as i32)));
        let mut all: Vec<_> = floats.chain(found).collect();
        all.sort_by_key(|(ms, _)| *ms);
        all
    }
}

#[test]
fn floats_and_histograms_replace_each_other() {
    let mut store = Store::new();
    let ms = NOW_NS / 1_000_000;
    let ns = NOW_NS;
    for what in [Err(1), Ok(2.0), Err(3), Err(4), Ok(5.0), Ok(6.0), Err(4)] {
        assert!(store.write(ns, what) > 0, "it is in the log");
        assert_eq!(store.read(), [(ms, what)]);
    }

    store.write(ns + 1_000_000, Ok(7.0));
    store.write(ns - 1_000_000, Err(8));
    assert_eq!(store.read(), [(ms - 1, Err(8)), (ms, Err(4)), (ms + 1, Ok(7.0))]);

    // In the same millisecond only the last one is seen.
    store.write(ns + 1_000_100, Err(9));
    assert_eq!(store.read().last(), Some(&(ms + 1, Err(9))));

    store.write(ns + 1_000_200, Ok(10.0));
    assert_eq!(store.read().last(), Some(&(ms + 1, Ok(10.0))));
    assert!(store.write(ns + 2_000_000, Err(11)) > 0);
    assert_eq!(store.write(ns + 2_000_000, Err(11)), 0, "it was sent twice");
}

#[test]
fn histograms_sent_again_change_nothing() {
    let mut store = Store::new();
    let at = |number: i32| NOW_NS + i64::from(number) * 1_000_000;
    (1..=300).for_each(|number| assert!(store.write(at(number), Err(number)) > 0));
    (1..=300).for_each(|number| assert_eq!(store.write(at(number), Err(number)), 0, "{number}"));
    for what in [Err(7), Ok(5.0), Err(5)] {
        assert!(store.write(at(5), what) > 0, "the last one that was written wins");
        assert_eq!(store.write(at(5), what), 0);
        assert_eq!((store.read().len(), store.read()[4].1), (300, what));
    }
}

#[test]
fn a_float_with_the_placeholders_bits_stays_a_float() {
    let mut store = Store::new();
    store.write(NOW_NS, Ok(f64::from_bits(PLACEHOLDER)));
    store.write(NOW_NS + 1_000_000, Err(1));
    let all = store.read();
    assert!(matches!(all[0].1, Ok(value) if value.to_bits() == PLACEHOLDER));
    assert_eq!(all[1].1, Err(1));
}

#[test]
fn histograms_expire_with_their_samples() {
    const HOUR_NS: i64 = 3600 * 1_000_000_000;
    let mut store = Store::new();
    for hour in (0..48).rev() {
        store.write(NOW_NS - hour * HOUR_NS + 1_000_000, Err(hour as i32 + 1));
    }

    let held = store.0.memory_bytes();
    store.0.expire(NOW_NS - 18 * HOUR_NS);
    let all = store.read();
    assert!(all.iter().all(|(_, what)| what.is_err()), "a stand-in was left: {all:?}");
    assert!((17..=20).contains(&all.len()), "{}", all.len());

    store.0.expire(NOW_NS + 12 * HOUR_NS);
    assert_eq!(store.read(), []);
    assert!(store.0.memory_bytes() < held);
}
