//! Results that slide along with time against results that are computed at once.

use super::*;
use m3_metric::Labels;
use m3_metric::caller::TenantScope;
use m3_testing::Random;

fn series(name: usize, times: impl Iterator<Item = i64>) -> Series {
    let labels = Labels::from_pairs([("a", name.to_string().as_str())]).unwrap();
    Series { labels, points: times.map(|ms| (ms, ms as f64)).collect(), histograms: vec![] }
}

/// The result over `start_ms..=end_ms`: each series exists for a while.
fn result(lifetimes: &[(i64, i64)], start_ms: i64, end_ms: i64) -> Vec<Series> {
    let of = |(name, (from, to)): (usize, &(i64, i64))| {
        series(name, (start_ms..=end_ms).filter(|ms| (from..to).contains(&ms)))
    };
    lifetimes.iter().enumerate().map(of).filter(|one| !one.points.is_empty()).collect()
}

#[test]
fn parts_are_the_whole() {
    let mut random = Random::or_seed("parts_are_the_whole", 5);
    for _ in 0..300 {
        let incarnation = |random: &mut Random| {
            let from = random.below(200_i64);
            (from, from + random.below(200_i64))
        };
        let lifetimes: Vec<_> =
            (0..random.below(9_usize)).map(|_| incarnation(&mut random)).collect();
        let mut start = 0;
        let mut end = 50;
        let mut kept = CachedResult {
            end_ms: end,
            series: result(&lifetimes, start, end),
            ..CachedResult::default()
        };

        while end < 300 {
            let later = random.below(40_i64);
            let settled = end + random.below(later + 1);
            start += later;
            end += later;
            if start > kept.end_ms {
                break;
            }

            let new = result(&lifetimes, kept.end_ms + 1, end);
            let whole = joined(&kept.series, (start, kept.end_ms), &new);
            assert_eq!(whole, result(&lifetimes, start, end));
            if settled > kept.end_ms {
                kept.extend(&new, start, settled);
            }
        }
    }
}

#[test]
fn an_extended_result_claims_no_steps_that_it_lacks() {
    let lifetimes = [(0, 100), (55, 100)];
    let series = result(&lifetimes, 20, 50);
    let mut kept = CachedResult { start_ms: 20, end_ms: 50, series, ..CachedResult::default() };

    kept.extend(&result(&lifetimes, 51, 60), 10, 60);

    assert_eq!(kept.series, result(&lifetimes, kept.start_ms, kept.end_ms));
}

fn key(text: &str) -> Key {
    let text = text.to_owned();
    let caller = Caller::default();
    let fetch = String::new();
    Key { text, step_ms: 1, phase_ms: 0, steps: 100, caller, fetch, epoch: 0 }
}

fn kept(count: usize) -> CachedResult {
    let series = (0..count).map(|name| series(name, 0..100)).collect();
    CachedResult { start_ms: 0, end_ms: 99, series, ..CachedResult::default() }
}

fn changes(of_owners: [u64; 2]) -> Changes {
    let mut changes = Changes::default();
    changes.note(Change::of_cores(0, of_owners));
    changes
}

fn keep(cache: &ResultCache, name: &str, changes: &Changes, count: usize) {
    cache.keep(key(name), CachedResult { changes: changes.clone(), ..kept(count) });
}

#[test]
fn a_result_is_found_with_the_changes_that_it_is_from() {
    let cache = ResultCache::new(1 << 20);
    let before = changes([3, 7]);
    keep(&cache, "a", &before, 1);
    assert_eq!(cache.find(&key("a"), 5).unwrap().changes, before);
    assert_ne!(changes([3, 8]), before, "the second owner has had a change");
    assert!(cache.find(&key("a"), 100).is_none(), "it ends before");
    assert!(cache.find(&key("b"), 5).is_none());
}

#[test]
fn the_earliest_response_of_an_owner_counts() {
    // A query has several fragments. A change between two responses may be missing in the first.
    let mut all = changes([3, 7]);
    all.note(Change::of_cores(0, [4, 6]));
    assert_eq!(all, changes([3, 6]));
}

#[test]
fn results_from_before_a_change_do_not_mix_with_later_ones() {
    let cache = ResultCache::new(1 << 20);
    let before = changes([3, 7]);
    let after = changes([3, 8]);
    keep(&cache, "a", &before, 1);

    let taken = cache.take(&key("a"), &after);
    assert!(taken.is_none(), "a query since the change must not add to it");
    keep(&cache, "a", &after, 2);

    // A query that began before the change ends last.
    keep(&cache, "a", &before, 1);
    assert_eq!(cache.find(&key("a"), 5).unwrap().series.len(), 2);
    slices::complete(cache.clear());
    assert!(cache.find(&key("a"), 5).is_none());
    assert_eq!(cache.stats().bytes, 0);
}

#[test]
fn the_memory_is_limited() {
    let cache = ResultCache::new(64 << 10);
    for number in 0..1000 {
        cache.keep(key(&number.to_string()), kept(3));
        assert!(cache.find(&key("0"), 5).is_some(), "it is used all the time");
        assert!(cache.stats().bytes <= 64 << 10);
    }

    assert!(cache.find(&key("1"), 5).is_none());
    cache.keep(key("large"), kept(30));
    assert!(cache.find(&key("large"), 5).is_none());

    while let Some(key) = { cache.lock().by_key.keys().next().cloned() } {
        assert!(cache.take(&key, &Changes::default()).is_some());
    }
    assert_eq!(cache.stats().bytes, 0);
}

#[test]
fn a_tenant_that_fills_the_cache_evicts_only_its_own_results() {
    let of = |tenant, number: usize| {
        let mut key = key(&number.to_string());
        key.caller.tenants = Some(TenantScope::of_one("team", tenant));
        key
    };

    for bytes_max in [4 << 10, 1 << 30] {
        let cache = ResultCache::new(bytes_max);
        cache.keep(of("quiet", 0), CachedResult::default());
        (0..=ENTRIES_MAX).for_each(|at| cache.keep(of("busy", at), CachedResult::default()));

        let keys = [of("quiet", 0), of("busy", 0), of("busy", ENTRIES_MAX)];
        assert_eq!(keys.map(|key| cache.find(&key, 0).is_some()), [true, false, true]);
    }
}

#[test]
fn the_default_size_follows_the_memory_limit_and_the_largest_result_does_not() {
    for (limit, bytes) in [(256 << 20, 32 << 20), (32 << 30, 1 << 30), (u64::MAX, 4 << 30)] {
        let cache = ResultCache::for_memory(limit);
        assert_eq!((cache.bytes_max, cache.result_bytes_max), (bytes, 8 << 20));
    }
}
