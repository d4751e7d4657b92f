//! Series are evicted between flushes without any effect on query results.

use super::*;

/// The ordinals of all series in memory, as another core or a query may know them.
fn known(store: &RefCell<CoreStore>) -> Vec<(Vec<u8>, u32)> {
    let everything = Matchers::compile(&[]).unwrap();
    with(store, |store| {
        let found = store.search(&everything, EVER.0, EVER.1);
        found.iter().map(|series| (store.labels(series).to_vec(), series.0)).collect()
    })
}

/// Writes a few samples by ordinal.
fn write_known(
    store: &RefCell<CoreStore>,
    random: &mut Random,
    known: &[(Vec<u8>, u32)],
    now_ms: i64,
    held: &mut SampleMap,
) {
    let mut batch = WriteBatch::default();
    for (labels, series) in known {
        // Mostly none, so that series stay unused.
        if random.below(4 * known.len()) > 0 {
            continue;
        }

        let ms = now_ms - random.below(3 * 60) * MINUTE_MS;
        let bits = random.next();
        let series = SeriesRef::ordinal(*series);
        let timestamp = Timestamp(ms * 1_000_000);
        batch.samples.push(Sample { series, timestamp, value_bits: bits });
        batch.samples.note_details(details_of(labels, ms));
        held.entry(labels.clone()).or_default().insert(ms, bits);
    }

    store_all(store, &batch);
}

/// Names and values as the labels routes list them.
fn check_listing(store: &RefCell<CoreStore>, random: &mut Random) {
    let job = format!("{}", random.below(60));
    let of_job = Matchers::compile(&[Matcher::new(MatchOp::NotEqual, "job", &job)]).unwrap();
    with(store, |store| {
        let found = store.search(&of_job, EVER.0, EVER.1);
        let labels = |series| Labels::from_canonical(&store.labels(series));
        let jobs = found.iter().filter_map(|series| labels(series).get("job").map(str::to_owned));
        let jobs: std::collections::BTreeSet<String> = jobs.collect();
        assert_eq!(store.label_values("job", &found), Vec::from_iter(jobs));
        let names: &[&str] = if found.is_empty() { &[] } else { &["__name__", "job"] };
        assert_eq!(store.label_names(&found), names);
        assert!(store.label_values_max("job") >= store.label_values("job", &found).len() as u64);
    });
}

#[test]
fn series_leave_memory_and_come_back() {
    on_each(|| async {
        let mut random = Random::new("series_leave_memory_and_come_back");
        let dir = TempDir::in_memory("collect");
        let flusher = flusher();
        let store = start(dir.path(), 0).await;
        let everything = Matchers::compile(&[]).unwrap();
        let mut held = SampleMap::new();
        let mut removed = 0;
        let mut now_ms = NOW_NS / 1_000_000 - 900 * MINUTE_MS;
        let rounds = 33;
        let removed_min = 11;

        for number in 1..=rounds {
            // The last rounds write only the newest series, so that all others must leave.
            let is_quiet = number + 3 > rounds;
            // Mostly the newest series, sometimes some that have left.
            let is_old = !is_quiet && random.below(4) == 0;
            let first = if is_old { random.below(number) } else { number };
            write_from(&store, &mut random, first, now_ms, &mut held);
            now_ms += random.below(20) * MINUTE_MS;
            let known = if is_quiet { Vec::new() } else { known(&store) };

            // Always at the end, and if the remaining rounds are too few for `removed_min`.
            let is_forced = number == rounds || removed + rounds - number < removed_min;

            if is_forced || random.below(3) > 0 {
                with(&store, NamespaceStore::begin_eviction);
                loop {
                    let query = find(&store, &everything, EVER);
                    let is_left = with(&store, |store| store.collect(1 + random.below(12)));
                    assert_eq!(read_found(&store, &everything, EVER, query).await, held);
                    write_known(&store, &mut random, &known, now_ms, &mut held);
                    write_from(&store, &mut random, first, now_ms, &mut held);
                    assert_eq!(read(&store, &everything, EVER).await, held);

                    check_listing(&store, &mut random);
                    if !is_left {
                        break;
                    }
                }
            }

            store.borrow_mut().freeze();
            write_known(&store, &mut random, &known, now_ms, &mut held);

            let volume = Volume { epoch: 1, number: number as u32, merges: 0 };
            let names = flusher.flush(&store, NAMESPACE, volume).await.unwrap();

            write_known(&store, &mut random, &known, now_ms, &mut held);
            free_written(&store, false);
            with(&store, |store| store.volumes_mut().written(names));
            check(&store, &mut random, &held).await;
            if number % 4 == 0 {
                merge(&store, &flusher.helper, &mut random).await;
            }
            if with(&store, |store| store.is_collected()) {
                with(&store, |store| drop(store.end_eviction()));
                removed += 1;
                check(&store, &mut random, &held).await;
                check_listing(&store, &mut random);
            }
        }

        assert!(removed >= removed_min, "{removed}");
        let inside = with(&store, |store| store.series_count());
        let all = held.len();
        assert!((inside as usize) < all / 2, "{inside} series in memory of {all}");
    });
}
