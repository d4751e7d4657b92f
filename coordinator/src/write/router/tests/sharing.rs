//! The routers of a node share what they learn, also while their threads run at the same time.

use super::*;
use m3_metric::slices;

const CORES: u16 = 4;
const SERIES: usize = 20_000;
const SERIES_PER_REQUEST: usize = 100;

/// Routes a request with the series from number `first` on. The cores report that same number as
/// their own id (ordinal) for each series. Returns how many samples were sent with only that id,
/// without labels.
fn write(router: &mut Router, first: usize) -> usize {
    let mut request = WriteBatch::default();
    for number in first..first + SERIES_PER_REQUEST {
        let series = request.series(&labels(number, 'a')).unwrap();
        request.append(series, Timestamp(NOW_NS), number as f64);
    }

    let shares = router.split(&request, vec![true]).shares;
    for (slot, share) in (0..).zip(&shares) {
        let mut learned = Vec::new();
        for (position, sample) in (0..).zip(share.samples.as_slice()) {
            let number = f64::from_bits(sample.value_bits) as u32;
            let labels = labels(number as usize, 'a');
            assert_eq!(shards(CORES).core_of(shards(CORES).shard_of(labels.as_bytes())).0, slot);
            match sample.series.to_ordinal() {
                Some(ordinal) => assert_eq!(ordinal, number),
                None => learned.push(LearnedSeries { position, series: number }),
            }
        }
        learn(router, slot, share, &learned);
    }
    known(&shares)
}

fn write_all(router: &mut Router) -> usize {
    (0..SERIES).step_by(SERIES_PER_REQUEST).map(|first| write(router, first)).sum()
}

#[test]
fn a_series_is_learned_once_and_takes_one_entry() {
    let mut first = router(CORES);
    assert_eq!(write_all(&mut first), 0);
    for _ in 1..CORES {
        assert_eq!(write_all(&mut first.sibling()), SERIES);
    }
    assert_eq!(first.series_count(), SERIES);
}

#[test]
fn an_idle_core_keeps_no_replaced_table() {
    let mut idle = router(CORES);
    write(&mut idle, 0);
    let small = Arc::downgrade(&idle.table());
    write_all(&mut idle.sibling());
    assert_eq!(small.strong_count(), 0);
    assert_eq!(write(&mut idle, 0), SERIES_PER_REQUEST);
}

#[test]
fn a_large_table_starts_over_if_its_copy_does_not_fit_into_memory() {
    for (limit, is_kept) in [(1, false), (u64::MAX, true)] {
        let routes = Routes::new(CORES).within(Arc::new(m3_dbnode::memory::Memory::new(limit)));
        let mut router =
            Router::new(NamespaceId(0), layout(CORES), LabelLimits::default(), Arc::new(routes));
        for first in (0..2 * SERIES).step_by(SERIES_PER_REQUEST) {
            write(&mut router, first);
        }

        assert_eq!(router.series_count() == 2 * SERIES, is_kept);
        assert_eq!(write(&mut router, 2 * SERIES - SERIES_PER_REQUEST), SERIES_PER_REQUEST);
    }
}

/// The threads add the same series, while the table grows and is cleared.
#[test]
fn threads_never_get_the_ordinal_of_another_series() {
    let routes = Arc::new(Routes::new(CORES));
    let new_router =
        || Router::new(NamespaceId(0), layout(CORES), LabelLimits::default(), Arc::clone(&routes));
    std::thread::scope(|scope| {
        for core in 0..CORES {
            let routes = &routes;
            scope.spawn(move || {
                let mut router = new_router();
                for _ in 0..3 {
                    write_all(&mut router);
                    routes.clear(|_| core == 0);
                }
            });
        }
    });

    // Routes that were lost while the growing table was copied are learned again.
    write_all(&mut new_router());
    assert_eq!(write_all(&mut new_router()), SERIES);
}

#[test]
fn a_large_table_grows_in_slices_and_keeps_what_is_learned_meanwhile() {
    let mut router = router(CORES);
    let mut requests = (0..).step_by(SERIES_PER_REQUEST);
    let growth = requests.find_map(|first| {
        write(&mut router, first);
        router.due_growth()
    });
    assert!(router.sibling().due_growth().is_none(), "one core makes the copy");
    let old = Arc::downgrade(&router.table());

    let mut copy = Box::pin(growth.unwrap().copy());
    for _ in 0..20 {
        assert!((0..4).all(|_| slices::resume(copy.as_mut()).is_none()));
        write(&mut router, requests.next().unwrap());
    }

    // Makes a core report its series numbers again, for entries that have already been copied to
    // the larger table.
    let count = requests.next().unwrap();
    let write_again = |router: &mut Router| -> usize {
        (0..count).step_by(SERIES_PER_REQUEST).map(|first| write(router, first)).sum()
    };
    evict(&mut router, 1, 0.0);
    assert!(write_again(&mut router) < count);

    slices::complete(copy);
    assert_eq!(old.strong_count(), 0);
    assert_eq!(write_again(&mut router), count);
}

fn evict(router: &mut Router, core: u16, part: f64) {
    router.routes.note_eviction(NamespaceId(0), CoreId(core), part);
    router.forget(Some(core), None);
}

#[test]
fn an_eviction_forgets_only_the_routes_of_its_core() {
    let mut router = router(CORES);
    let request = batch(2 * SERIES_PER_REQUEST, 'a');
    write(&mut router, 0);
    let known_by_core = |shares: &[Share]| Vec::from_iter(shares.chunks(1).map(known));
    let in_progress = router.split(&request, vec![true]).shares;
    let mut expected = known_by_core(&in_progress);
    assert!(std::mem::take(&mut expected[2]) > 0);

    evict(&mut router, 2, 0.9);
    let positions = in_progress[2].unresolved.iter().map(|one| one.position);
    let stale = Vec::from_iter(positions.map(|position| LearnedSeries { position, series: 7 }));
    learn(&mut router, 2, &in_progress[2], &stale);

    // The sibling router is new, so it was never told to forget. It must not use the old routes
    // either.
    for router in [&mut router.sibling(), &mut router] {
        assert_eq!(known_by_core(&router.split(&request, vec![true]).shares), expected);
    }
    write(&mut router, 0);
    assert_eq!(write(&mut router.sibling(), 0), SERIES_PER_REQUEST);
}

#[test]
fn a_table_starts_over_when_most_of_its_series_were_evicted() {
    let mut router = router(CORES);
    write(&mut router, 0);
    for core in 0..CORES {
        assert_eq!(router.series_count(), SERIES_PER_REQUEST);
        evict(&mut router, core, 0.6);
    }
    assert_eq!(router.series_count(), 0);
}
