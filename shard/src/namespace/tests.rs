//! Compares a namespace with a plain map of the samples that were written.

use super::*;
use crate::commitlog::entry::{Entries, Entry};
use crate::commitlog::frame::FRAME_HEADER_BYTES;
use crate::validate::SampleValidator;
use m3_metric::{Details, MatchOp, Matcher, Span, Timestamp, WriteBatch};
use m3_testing::Random;
use std::collections::BTreeMap as Map;

const NOW: i64 = 1_800_000_000_000_000_000;
const ONE: ShardMap = ShardMap { num_shards: 64, core_count: 1, hash_seed: 0 };

fn options(window: Option<Window>) -> StoreOptions {
    StoreOptions { retention: Span::from_s(48 * 3600), block: Span::from_s(7200), window }
}

fn store(shards: ShardMap) -> NamespaceStore {
    NamespaceStore::new(NamespaceId(0), options(None), shards, CoreId(0))
}

fn request(samples: &[(&str, i64, f64)]) -> WriteBatch {
    let mut batch = WriteBatch::default();
    for (name, ts_ns, value) in samples {
        let labels = Labels::from_pairs([("__name__", *name), ("job", "test")]).unwrap();
        let series = batch.series(&labels).unwrap();
        batch.append(series, Timestamp(*ts_ns), *value);
    }
    batch
}

/// Validates and stores samples, as a node does.
fn write(store: &mut NamespaceStore, samples: &[(&str, i64, f64)]) -> StoreOutcome {
    let mut request = request(samples);
    let validate =
        SampleValidator { options: *store.options(), now_ns: NOW, is_aggregate_only: false };
    let result = validate.validate(&mut request);
    let mut written = store_all(store, &request, &mut Payload::default());
    written.counts += result.rejected;
    written
}

fn store_all(
    store: &mut NamespaceStore,
    batch: &WriteBatch,
    payload: &mut Payload,
) -> StoreOutcome {
    store.write(batch.samples.whole(), &batch.buffer, payload)
}

fn read(store: &NamespaceStore, name: &str) -> Vec<(i64, u64)> {
    let matchers = Matchers::compile(&[Matcher::new(MatchOp::Equal, "__name__", name)]).unwrap();
    let mut buffer = ReadBuffer::default();
    let mut out = Vec::new();
    for series in store.search(&matchers, i64::MIN / 2, NOW * 2).iter() {
        store.read(series, i64::MIN, i64::MAX, &mut buffer).unwrap();
        out.extend(buffer.times_ms.iter().copied().zip(buffer.values.iter().map(|v| v.to_bits())));
    }
    out
}

#[test]
fn a_repeated_request_is_followed_not_looked_up() {
    let mut store = store(ONE);
    for round in 0..10 {
        let at = NOW + round * 1_000_000_000;
        assert_eq!(
            write(&mut store, &[("a", at, 1.0), ("b", at, 2.0), ("c", at, 3.0)]).counts.accepted,
            3
        );
    }

    let found = store.stats().found;
    assert_eq!((found.parsed, found.looked_up, found.followed), (3, 9, 18));
    assert_eq!(read(&store, "b").len(), 10);
}

#[test]
fn a_sender_that_does_not_sort_its_labels_is_followed_too() {
    let mut store = store(ONE);
    let mut write_unsorted = |names: [&str; 3], round: i64| {
        let mut batch = WriteBatch::default();
        for name in names {
            let start = batch.buffer.len();
            for pair in [("job", "test"), ("__name__", name)] {
                batch.buffer.extend(Labels::from_pairs([pair]).unwrap().as_bytes());
            }
            let len = batch.buffer.len() - start;
            let series = m3_metric::SeriesRef::labels(start as u32, len as u32);
            batch.append(series, Timestamp(NOW + round * 1_000_000_000), 1.0);
        }
        assert_eq!(store_all(&mut store, &batch, &mut Payload::default()).counts.accepted, 3);
    };
    (0..10).for_each(|round| write_unsorted(["a", "b", "c"], round));
    // The store expects `b` after `a`. It must not mistake `x`, whose labels have the same length,
    // for `b`.
    write_unsorted(["a", "x", "c"], 10);

    assert_eq!(store.stats().found.followed, 18);
    assert_eq!(["a", "b", "c", "x"].map(|name| read(&store, name).len()), [11, 10, 11, 1]);
}

#[test]
fn any_order_any_repeats_the_last_write_wins() {
    let mut random = Random::or_seed("any_order_any_repeats", 7);
    let mut store = store(ONE);
    let mut wanted: Map<&str, Map<i64, u64>> = Map::new();
    for _ in 0..20_000 {
        let name = ["a", "b", "c"][random.below(3)];
        let spread = if random.below(4) == 0 { 40 * 3600 } else { 600 };
        let ts = NOW - random.below(spread) * 1_000_000_000 - random.below(2) * 500_000_000;
        let value = f64::from_bits(random.next() << 3 ^ random.next());
        let value = if random.below(2) == 0 { f64::from(random.below(9)) } else { value };
        assert_eq!(write(&mut store, &[(name, ts, value)]).counts.accepted, 1);
        wanted.entry(name).or_default().insert(ts / 1_000_000, value.to_bits());
    }

    let check = |store: &NamespaceStore| {
        for (name, samples) in &wanted {
            let want: Vec<_> = samples.iter().map(|(t, v)| (*t, *v)).collect();
            assert_eq!(read(store, name), want, "series {name}");
        }
    };
    check(&store);

    let smaller = StoreOptions { block: Span::from_s(1800), ..options(None) };
    store.set_options(smaller);
    check(&store);
    assert!(store.stats().late > 1000);
    assert_eq!(store.stats().broken_streams, 0);
}

/// If another value was written in between, the first value is not a duplicate any more.
#[test]
fn a_value_that_comes_back_wins_over_the_one_between() {
    for late_ones in [0, 10, crate::out_of_order::FOLD_COUNT as i64 + 1] {
        let mut store = store(ONE);
        let at = NOW - 1_000_000_000;
        write(&mut store, &[("a", at, 1.0), ("a", at, 2.0)]);
        let earlier: Vec<_> = (1..=late_ones).map(|k| ("a", at - k * 1_000_000, 0.0)).collect();
        write(&mut store, &earlier);
        assert_eq!(write(&mut store, &[("a", at, 1.0), ("a", at, 1.0)]).counts.accepted, 2);

        let last = read(&store, "a").last().copied();
        assert_eq!(last, Some((at / 1_000_000, 1.0f64.to_bits())), "{late_ones} late ones");
        write(&mut store, &[("a", at, 2.0)]);
        assert_eq!(read(&store, "a").last().map(|(_, bits)| *bits), Some(2.0f64.to_bits()));
    }
}

#[test]
fn windows_reject_as_m3_does() {
    let window = Window {
        past: Span::from_s(600),
        future: Span::from_s(120),
        cold_writes: false,
        future_retention: Span(0),
    };
    let mut store = NamespaceStore::new(NamespaceId(0), options(Some(window)), ONE, CoreId(0));
    let s = 1_000_000_000;
    let outcome = write(
        &mut store,
        &[("a", NOW - 600 * s, 1.0), ("a", NOW - 600 * s - 1, 2.0), ("a", NOW + 120 * s, 3.0)],
    );
    assert_eq!((outcome.counts.accepted, outcome.counts.bad.count), (1, 2));

    assert_eq!(
        outcome.counts.bad.last.unwrap(),
        "datapoint too far in future: id={__name__=\"a\",job=\"test\"}, off_by=0s, \
         timestamp=2027-01-15T08:02:00Z, future_limit=2027-01-15T08:02:00Z, \
         timestamp_unix_nanos=1800000120000000000, future_limit_unix_nanos=1800000120000000000; \
         check the client's clock and the unit of its timestamps, or write to a namespace with a \
         larger bufferFuture"
    );
    assert_eq!(outcome.counts.bad_timestamp, Some(m3_metric::BadTimestamp::TooNew));
    assert_eq!(read(&store, "a").len(), 1);
}

#[test]
fn a_rejected_sample_leaves_no_series() {
    let mut store = store(ONE);
    let outcome = write(&mut store, &[("early", 0, 1.0), ("a", NOW, 1.0)]);
    let counts = outcome.counts;
    assert_eq!((counts.accepted, counts.bad.count, store.series_count()), (1, 1, 1));
    let all = Matchers::compile(&[Matcher::new(MatchOp::Equal, "job", "test")]).unwrap();
    assert_eq!(store.search(&all, i64::MIN, i64::MAX).len(), 1);
}

#[test]
fn without_a_window_retention_and_a_day_ahead_are_the_limits() {
    let mut store = store(ONE);
    let hour = 3_600_000_000_000;
    let samples = [
        ("a", NOW - 47 * hour, 1.0),
        ("a", NOW + 23 * hour, 1.0),
        ("a", NOW - 49 * hour, 1.0),
        ("a", NOW + 25 * hour, 1.0),
    ];
    let outcome = write(&mut store, &samples);
    assert_eq!((outcome.counts.accepted, outcome.counts.bad.count), (2, 2));

    assert!(
        outcome
            .counts
            .bad
            .last
            .unwrap()
            .starts_with("datapoint too far in future and out of retention: id=")
    );
}

#[test]
fn what_belongs_to_another_core_is_left_to_it() {
    let two = ShardMap { core_count: 2, ..ONE };
    let mut store = store(two);
    let names: Vec<String> = (0..100).map(|i| format!("m{i}")).collect();
    let samples: Vec<_> = names.iter().map(|n| (n.as_str(), NOW, 1.0)).collect();
    let outcome = write(&mut store, &samples);
    let accepted = outcome.counts.accepted;
    let elsewhere = outcome.counts.retryable.count;
    assert_eq!(accepted + elsewhere, 100);
    assert!(accepted > 20 && elsewhere > 20);
    assert_eq!(u64::from(store.series_count()), accepted);
}

#[test]
fn bad_labels_are_named_and_the_rest_is_stored() {
    let mut store = store(ONE);
    let mut request = request(&[("a", NOW, 1.0), ("b", NOW, 1.0)]);
    request.buffer[0] ^= 0xff;
    let outcome = store_all(&mut store, &request, &mut Payload::default());
    assert_eq!((outcome.counts.accepted, outcome.counts.malformed), (1, 1));
    assert_eq!(outcome.counts.bad.last.unwrap(), "malformed labels: expected a label field");
}

#[test]
fn expired_blocks_are_dropped_and_searches_keep_to_their_range() {
    let mut store = store(ONE);
    let hour = 3_600_000_000_000i64;
    write(
        &mut store,
        &[("old", NOW - 40 * hour, 1.0), ("new", NOW, 1.0), ("old", NOW - 39 * hour, 2.0)],
    );

    let all = Matchers::compile(&[Matcher::new(MatchOp::Equal, "job", "test")]).unwrap();
    assert_eq!(store.search(&all, NOW - hour, NOW).len(), 1);
    assert_eq!(store.search(&all, NOW - 47 * hour, NOW).len(), 2);
    store.expire(NOW - 28 * hour);
    assert_eq!(store.search(&all, NOW - 47 * hour, NOW).len(), 1);
}

/// The block size changes repeatedly between writes. Every sample must still be found and read,
/// both by a query for its own time and by one for all times.
#[test]
fn repeated_option_changes_do_not_change_results() {
    let mut random = Random::or_seed("options_that_change", 11);
    let mut store = store(ONE);
    let mut wanted: Map<&str, Map<i64, u64>> = Map::new();
    let mut front = NOW - 40 * 3600 * 1_000_000_000;

    for step in 0..6_000 {
        if step % 100 == 0 {
            let block = [60, 420, 1800, 7200, 86_400][random.below(5)];
            store.set_options(StoreOptions { block: Span::from_s(block), ..options(None) });
        }
        let name = ["a", "b", "c"][random.below(3)];
        front = (front + random.below(60_000) * 1_000_000).min(NOW + 3600 * 1_000_000_000);

        let behind = if random.below(3) == 0 { random.below(100_000) } else { 0 };
        let ts = (front - behind * 1_000_000_000).max(NOW - 47 * 3600 * 1_000_000_000);
        let value = f64::from(random.below(9));
        assert_eq!(write(&mut store, &[(name, ts, value)]).counts.accepted, 1);
        wanted.entry(name).or_default().insert(ts / 1_000_000, value.to_bits());
    }

    let mut buffer = ReadBuffer::default();
    for (name, samples) in &wanted {
        let want: Vec<_> = samples.iter().map(|(t, v)| (*t, *v)).collect();
        assert_eq!(read(&store, name), want, "series {name}");

        let by_name = [Matcher::new(MatchOp::Equal, "__name__", *name)];
        let matchers = Matchers::compile(&by_name).unwrap();
        for (ms, bits) in samples {
            let from = ms * 1_000_000;
            let to = ms * 1_000_000 + 999_999;
            let found: Vec<_> = store.search(&matchers, from, to).iter().collect();
            assert_eq!(found.len(), 1, "series {name} at {ms}");
            store.read(found[0], from, to, &mut buffer).unwrap();
            assert_eq!((&buffer.times_ms[..], buffer.values[0].to_bits()), (&[*ms][..], *bits));
        }
    }

    assert_eq!(store.stats().broken_streams, 0);
    // What is older than the retention goes, whatever blocks it lies in.
    store.expire(NOW + 152 * 3600 * 1_000_000_000);
    assert_eq!(read(&store, "a"), []);
}

/// A shorter retention has dropped the block that a series wrote to last; a longer one lets it
/// write there again.
#[test]
fn a_block_that_was_dropped_takes_samples_again() {
    let mut store = store(ONE);
    let h = 3600 * 1_000_000_000;
    let at = NOW - 47 * h;
    write(&mut store, &[("a", at, 1.0)]);
    store.expire(NOW - 42 * h);
    assert_eq!(read(&store, "a"), []);

    let longer = StoreOptions { retention: Span::from_s(96 * 3600), ..options(None) };
    store.set_options(longer);
    assert_eq!(write(&mut store, &[("a", at + 1_000_000, 2.0)]).counts.accepted, 1);
    assert_eq!(read(&store, "a"), [(at / 1_000_000 + 1, 2.0f64.to_bits())]);
}

/// Samples of one series, by time in ns.
type Samples = Map<i64, u64>;

/// Simulates a flush: adds the samples written since the last one to `files`. Then drops the
/// previous flush's samples from memory, and with `drops_all` this one's too.
fn flush(store: &mut NamespaceStore, files: &mut Map<Vec<u8>, Samples>, drops_all: bool) {
    store.freeze();
    let mut batch = FrozenBatch::default();
    store.ordinals().for_each(|series| store.copy_frozen(&[series], &mut batch));

    let keep = |(labels, _): (&[u8], _), runs: &crate::runs::Runs| {
        files.entry(labels.to_vec()).or_default().extend(runs.samples());
    };
    batch.decode(keep).unwrap();
    for series in store.ordinals() {
        store.drop_written(series, drops_all);
    }
}

/// Samples are sent again at random, with flushes in between. Block files and memory together must
/// have the last value written for each time. A duplicate of a sample that is still in memory must
/// not be written to the commit log again.
#[test]
fn samples_sent_again_are_neither_lost_nor_kept_twice() {
    const STEP: i64 = 1_000_000;
    let mut random = Random::or_seed("samples_sent_again", 17);
    let mut known = 0;

    for _ in 0..60 {
        let mut store = store(ONE);
        let mut files = Map::new();
        let mut wanted = Samples::new();
        let mut front = NOW - 10_000 * STEP;
        let mut sent = Vec::new();

        // The number of distinct values decides whether runs of equal values are long, short or
        // rare.
        let values = [1, 2, 50][random.below(3)];

        for _ in 0..random.below(3_000) {
            let again = random.below(3) == 0 && !sent.is_empty();
            let (ts, value) = if again {
                let far = if random.below(2) == 0 { sent.len() } else { sent.len().min(5) };
                sent[sent.len() - 1 - random.below(far)]
            } else {
                front += STEP * [1, 1, 1, 1, 2, 700][random.below(6)];
                let late = [0, 0, 0, random.below(100) as i64][random.below(4)];
                (front - late * STEP + [0, 7][random.below(30) / 29], random.below(values) as f64)
            };
            sent.push((ts, value));

            let request = request(&[("a", ts, value)]);
            let mut payload = Payload::default();
            let duplicates = store.stats().duplicate;
            let written = store_all(&mut store, &request, &mut payload);
            assert_eq!(written.counts.accepted, 1);

            let is_new = wanted.insert(ts, value.to_bits()) != Some(value.to_bits());
            assert!(!payload.is_empty() || !is_new, "a new sample is logged");
            assert_eq!(payload.is_empty(), store.stats().duplicate > duplicates);

            known += u64::from(payload.is_empty());
            if random.below(400) == 0 {
                flush(&mut store, &mut files, random.below(2) == 0);
            }
        }

        flush(&mut store, &mut files, true);
        assert_eq!(files.into_values().next().unwrap_or_default(), wanted);
        assert_eq!(store.stats().broken_streams, 0);
    }

    assert!(known > 10_000, "{known} were known");
}

/// The newest sample is overwritten again and again. In between there are flushes, which drop
/// samples from memory, and merges of out-of-order samples into the compressed streams. The last
/// value written must always be the one that is read, even if it repeats an older one.
#[test]
fn a_last_value_that_comes_back_is_stored_whatever_was_flushed() {
    let mut random = Random::new("a_last_value_that_comes_back");
    let fold_count = crate::out_of_order::FOLD_COUNT as i64;

    for _ in 0..100 {
        let mut store = store(ONE);
        let mut files = Map::new();
        let mut wanted = 0.0;
        write(&mut store, &[("a", NOW, wanted)]);

        for step in 0..20 {
            match random.below(4) {
                0 => flush(&mut store, &mut files, random.below(3) == 0),
                1 => {
                    let earlier = |k| ("a", NOW - k * 1_000_000, f64::from(step));
                    write(&mut store, &(1..=fold_count).map(earlier).collect::<Vec<_>>());
                }
                _ => {
                    wanted = f64::from(random.below(3));
                    write(&mut store, &[("a", NOW, wanted)]);
                }
            }

            let in_memory = read(&store, "a").pop().filter(|(ms, _)| *ms == NOW / 1_000_000);
            let in_files = files.values().next().map(|samples| samples[&NOW]);
            assert_eq!(in_memory.map(|(_, bits)| bits).or(in_files), Some(wanted.to_bits()));
        }
    }
}

/// A sender that begins again with everything it has sent, as after a lost connection.
#[test]
fn duplicates_cost_no_memory_and_are_not_logged() {
    let names: Vec<String> = (0..50).map(|n| format!("m{n}")).collect();
    let round = |at: i64| -> Vec<(&str, i64, f64)> {
        let value =
            |n: usize| if n.is_multiple_of(2) { 7.0 } else { (at * n as i64 % 1000) as f64 };
        let at_ns = NOW + at * 15_000_000_000;
        names.iter().enumerate().map(|(n, name)| (name.as_str(), at_ns, value(n))).collect()
    };
    let mut store = store(ONE);
    (0..1_000).for_each(|at| drop(write(&mut store, &round(at))));

    let held = store.memory_bytes();
    let duplicates = store.stats().duplicate;
    for at in (0..1_000).chain([3, 999, 998, 0]) {
        let request = request(&round(at));
        let mut payload = Payload::default();
        let written = store_all(&mut store, &request, &mut payload);
        assert_eq!((written.counts.accepted, payload.len()), (50, 0), "round {at}");
    }

    assert_eq!(store.stats().duplicate - duplicates, 50 * 1004);
    assert!(store.memory_bytes() - held < 50 * 200, "{} more", store.memory_bytes() - held);
}

/// The requests of a bulk import arrive in any order, some twice, and some with other values. A
/// search for any of their times finds the series, and an exact repetition of a request is not
/// written to the commit log.
#[test]
fn requests_in_any_order_are_stored_once() {
    const STEP: i64 = 20_000_000_000;
    let mut random = Random::new("requests_in_any_order_are_stored_once");

    for (length, disorder) in [(1, 2), (10, 8), (25, 200), (1, 5_000), (700, 4)] {
        let mut store = store(ONE);
        let mut files = Map::new();
        let mut wanted = Samples::new();
        let mut order: Vec<i64> = (0..5_000 / length).collect();
        order.sort_by_cached_key(|number| number + random.below(disorder));

        for at in 0..order.len() {
            let number = order[if random.below(8) == 0 { random.below(at + 1) } else { at }];
            let factor = random.below(3);
            let sample = |n: i64| ("a", NOW - (5_000 - n) * STEP, (n * factor % 7) as f64);
            let samples: Vec<_> = (number * length..(number + 1) * length).map(sample).collect();
            write(&mut store, &samples);
            wanted.extend(samples.iter().map(|(_, ts_ns, value)| (*ts_ns, value.to_bits())));

            let mut payload = Payload::default();
            store_all(&mut store, &request(&samples), &mut payload);
            assert!(payload.is_empty(), "request {number} of {length} samples is logged again");
            if random.below(order.len()) == 0 {
                flush(&mut store, &mut files, false);
            }
        }

        let all = Matchers::compile(&[Matcher::new(MatchOp::Equal, "job", "test")]).unwrap();
        assert!(wanted.keys().all(|ts_ns| store.search(&all, *ts_ns, *ts_ns).len() == 1));
        let in_memory = read(&store, "a");
        assert!(in_memory.iter().all(|(ms, bits)| wanted[&(ms * 1_000_000)] == *bits));
        assert!(in_memory.is_sorted_by(|a, b| a.0 < b.0));

        flush(&mut store, &mut files, true);
        assert_eq!(files.into_values().next(), Some(wanted));
        assert_eq!(store.stats().broken_streams, 0);
    }
}

#[test]
fn details_sent_again_are_not_logged_again() {
    let mut store = store(ONE);
    let at = |n: i64| NOW + n * 1_000_000;

    // Writes a sample, and then the same sample with a start time. Returns how many bytes each of
    // the two writes adds to the commit log.
    let mut write_with = |n: i64, start_ms: i64| {
        let mut request = request(&[("a", at(n), 1.0)]);
        let mut payload = Payload::default();
        store_all(&mut store, &request, &mut payload);

        let before = payload.len();
        request.samples.note_details(Details::with_start(start_ms));
        store_all(&mut store, &request, &mut payload);
        if n == 50 && start_ms == 6 && before > 0 {
            flush(&mut store, &mut Map::new(), false);
        }
        (before, payload.len() - before)
    };

    let all: Vec<(i64, i64)> = (1..100).map(|n| (n, 1 + n / 10)).collect();
    for (n, start_ms) in &all {
        let added = write_with(*n, *start_ms);
        assert!(added.0 > 0 && added.1 > 0, "{n}: {added:?}");
    }

    all.iter().for_each(|(n, start_ms)| assert_eq!(write_with(*n, *start_ms), (0, 0), "{n}"));
    assert!(write_with(70, 9).1 > 0, "another start is news");
}

/// The earlier part of the log may be gone when the late sample is replayed.
#[test]
fn a_replica_logs_the_details_of_a_late_sample_between_others_with_the_same() {
    let mut store = store(ONE);
    store.volumes_mut().set_replica(true);
    let mut logged_details = |n: i64| {
        let mut request = request(&[("a", NOW + n * 1_000_000, 1.0)]);
        request.samples.note_details(Details::with_start(60_000));
        let mut payload = Payload::default();
        store_all(&mut store, &request, &mut payload);

        let bytes = payload.take(Vec::new());
        let entries = Entries(bytes.get(FRAME_HEADER_BYTES..).unwrap_or_default());
        entries.filter(|entry| matches!(entry, Ok(Entry::Details { .. }))).count()
    };

    assert_eq!([1, 3, 2].map(&mut logged_details), [1, 1, 1]);
    assert_eq!([1, 3, 2].map(&mut logged_details), [0, 0, 0], "duplicates are not logged");
}

#[test]
fn memory_counts_the_samples_of_closed_streams() {
    let mut random = Random::new("memory_counts_the_samples_of_closed_streams");
    // With few series the memory of each is counted. With many, it is extrapolated from some of
    // them. Both cases are tested.
    for (count, rounds) in [(100, 5_000), (1_500, 520)] {
        let names: Vec<String> = (0..count).map(|number| format!("series{number}")).collect();
        let mut store = store(ONE);
        let mut held_early = 0;
        for round in 0..rounds {
            let at_ns = NOW - 3_600_000_000_000 + round * 1_000_000;
            // Random bits do not compress.
            let mut sample = |name| (name, at_ns, f64::from_bits(random.next() >> 2));
            write(&mut store, &names.iter().map(|name| sample(name.as_str())).collect::<Vec<_>>());
            if round == i64::from(crate::series::PAGE_TOKENS) {
                held_early = store.memory_bytes();
            }
        }

        let each = (store.memory_bytes() - held_early) / (count * (rounds as u64 - 128));
        assert!((7..14).contains(&each), "{each} bytes a sample of {count} series");
    }
}
