//! The router sends each sample to the core that the shard map names. It sends an ordinal instead
//! of labels only if the ordinal belongs to the sample's series.

mod replicas;
mod sharing;

use super::*;
use crate::routes::REJECTED_MAX;
use m3_io::CoreId;
use m3_metric::{Span, Timestamp};
use m3_shard::commitlog::Payload;
use m3_shard::{NamespaceStore, ReadBuffer, ShardMap, StoreOptions};
use m3_testing::Random;
use std::collections::{BTreeMap, BTreeSet};

const NOW_NS: i64 = 1_760_000_000_000_000_000;
const SECOND_NS: i64 = 1_000_000_000;

fn shards(core_count: u16) -> ShardMap {
    ShardMap { num_shards: 64, core_count, hash_seed: 0 }
}

fn layout(cores: u16) -> Rc<Layout> {
    Rc::new(Layout::standalone(shards(cores)))
}

fn labels(number: usize, suffix: char) -> Labels {
    let pod = format!("pod-{number:06}-{suffix}");
    Labels::from_pairs([("__name__", "up"), ("pod", &pod), ("zone", "a")]).unwrap()
}

fn batch(count: usize, suffix: char) -> WriteBatch {
    let mut batch = WriteBatch::default();
    for number in 0..count {
        let series = batch.series(&labels(number, suffix)).unwrap();
        batch.append(series, Timestamp(NOW_NS), number as f64);
    }
    batch
}

fn router(cores: u16) -> Router {
    Router::new(NamespaceId(0), layout(cores), LabelLimits::default(), Arc::new(Routes::new(cores)))
}

impl Router {
    /// The router of another core of the same node.
    fn sibling(&self) -> Self {
        Self::new(self.namespace, Rc::clone(&self.layout), self.limits, Arc::clone(&self.routes))
    }

    /// The number of series in the routing table, without the one entry that identifies each core.
    fn series_count(&mut self) -> usize {
        self.table().len().saturating_sub(self.slots.len())
    }
}

fn learn(router: &mut Router, slot: u16, share: &Share, learned: &[LearnedSeries]) {
    router.learn(&Rc::clone(router.layout()), (slot, share.round), &share.unresolved, learned);
}

/// How many samples in `shares` name their series by the core's number for it (its ordinal) instead
/// of by labels.
fn known(shares: &[Share]) -> usize {
    let samples = shares.iter().flat_map(|share| share.samples.as_slice());
    samples.filter(|sample| sample.series.to_ordinal().is_some()).count()
}

#[test]
fn shares_follow_the_rule_and_keep_their_order() {
    let batch = batch(5000, 'a');
    let map = shards(4);
    let mut router = router(4);

    for _ in 0..3 {
        let split = router.split(&batch, vec![true]);
        assert_eq!(split.rejected, WriteOutcome::default());

        let mut count = 0;
        for (core, share) in split.shares.iter().enumerate() {
            let samples = share.samples.as_slice();
            assert!(samples.is_sorted_by_key(|sample| f64::from_bits(sample.value_bits) as u64));
            let owner = |sample| map.core_of(map.shard_of(batch.labels_of(sample))).0;
            assert!(samples.iter().all(|sample| usize::from(owner(sample)) == core));
            count += samples.len();
        }

        assert_eq!(count, 5000);
    }
}

#[test]
fn known_series_reach_their_cores_if_tags_share_a_bucket() {
    let cores = 2 * Tag::BUCKETS as u16;
    let map = ShardMap { num_shards: 1024, ..shards(cores) };
    let layout = Rc::new(Layout::standalone(map));
    let routes = Arc::new(Routes::new(cores));
    let mut router = Router::new(NamespaceId(0), layout, LabelLimits::default(), routes);
    let mut batch = batch(5000, 'a');

    // Each core numbers a series by its position among the samples that the core was sent.
    let labeled = router.split(&batch, vec![true]).shares;
    for (slot, share) in (0..).zip(&labeled) {
        let positions = 0..share.samples.len() as u32;
        let learned = positions.map(|position| LearnedSeries { position, series: position });
        learn(&mut router, slot, share, &Vec::from_iter(learned));
    }

    let fingerprint = |sample| router.routes.key.fingerprint(batch.labels_of(sample)).unwrap();
    batch.fingerprints = batch.samples.as_slice().iter().map(fingerprint).collect();
    let known = router.split_known(&batch, vec![true]).unwrap().shares;
    for (known, labeled) in known.iter().zip(&labeled) {
        let found = known.samples.as_slice().iter();
        let found = found.map(|sample| (sample.series.to_ordinal(), sample.value_bits));
        let wanted = (0..).zip(labeled.samples.as_slice());
        assert!(found.eq(wanted.map(|(position, sample)| (Some(position), sample.value_bits))));
    }
}

/// The cores of a node and the router of one of them.
struct Cores {
    router: Router,
    stores: Vec<NamespaceStore>,
    /// The number of requests in which the router knew every series.
    whole: usize,
}

impl Cores {
    fn new(count: u16) -> Self {
        let options = StoreOptions {
            retention: Span::from_s(86_400),
            block: Span::from_s(7200),
            window: None,
        };
        let store =
            |core| NamespaceStore::new(NamespaceId(0), options, shards(count), CoreId(core));
        Self { router: router(count), stores: (0..count).map(store).collect(), whole: 0 }
    }

    /// Writes a request as the coordinator does. Returns how many samples were sent with only the
    /// core's number for their series, without labels.
    fn write(&mut self, batch: &WriteBatch) -> usize {
        let samples = batch.samples.as_slice().iter();
        let fingerprints =
            samples.map(|one| self.router.routes.key.fingerprint(batch.labels_of(one)));
        let packed = fingerprints.collect::<Option<_>>().map(|fingerprints| WriteBatch {
            fingerprints,
            samples: batch.samples.clone(),
            ..WriteBatch::default()
        });

        let shares = match packed.and_then(|batch| self.router.split_known(&batch, vec![true])) {
            Some(Split { shares, .. }) => {
                assert!(shares.iter().all(|share| share.unresolved.is_empty()));
                self.whole += 1;
                shares
            }
            None => self.router.split(batch, vec![true]).shares,
        };

        for ((slot, store), share) in (0..).zip(&mut self.stores).zip(&shares) {
            let mut payload = Payload::default();
            let written = store.write(share.samples.whole(), &batch.buffer, &mut payload);
            assert_eq!(written.counts.accepted as usize, share.samples.len());
            learn(&mut self.router, slot, share, &written.learned);
        }

        known(&shares)
    }

    /// Every series' samples, by its labels.
    fn held(&self) -> BTreeMap<Vec<u8>, Vec<(i64, u64)>> {
        let mut held = BTreeMap::new();
        let mut samples = ReadBuffer::default();
        for store in &self.stores {
            for series in store.ordinals().map(m3_metric::SeriesOrdinal) {
                store.read(series, i64::MIN, i64::MAX, &mut samples).unwrap();
                let values = samples.values.iter().map(|value| value.to_bits());
                let points = samples.times_ms.iter().copied().zip(values).collect();
                let is_new = held.insert(store.labels(series).to_vec(), points).is_none();
                assert!(is_new, "a series is on two cores");
            }
        }

        held
    }
}

#[test]
fn known_series_are_sent_by_ordinal() {
    for count in [1, 2, 3] {
        let mut cores = Cores::new(count);
        let mut request = batch(5000, 'a');
        assert_eq!(cores.write(&request), 0);
        assert_eq!(cores.write(&request), 5000);

        // In another order, the series are still found in the routing table.
        request.samples.as_mut_slice().reverse();
        assert_eq!(cores.write(&request), 5000);
        assert_eq!(cores.whole, 2);

        // With one new series the request must be split by its labels.
        let request = batch(5001, 'a');
        assert_eq!(cores.write(&request), 5000);
        assert_eq!((cores.whole, cores.write(&request), cores.whole), (2, 5001, 3));
    }
}

#[test]
fn labels_in_any_order_are_one_series_and_long_ones_go_by_their_bytes() {
    let mut cores = Cores::new(2);
    let long = "x".repeat(m3_metric::fingerprint::BYTES_MAX);
    let sorted = Labels::from_pairs([("a", "1"), ("b", "2")]).unwrap();
    let long = Labels::from_pairs([("a", long.as_str())]).unwrap();
    let half = sorted.as_bytes().len() / 2;
    let swapped = [&sorted.as_bytes()[half..], &sorted.as_bytes()[..half]].concat();
    let mut known = Vec::new();

    for round in 0..3 {
        let mut request = WriteBatch::default();
        for (at, bytes) in [sorted.as_bytes(), &swapped, long.as_bytes()].into_iter().enumerate() {
            let ts_ns = NOW_NS + (round * 10 + at as i64) * SECOND_NS;
            let series = request.series_of_block(bytes).unwrap();
            request.append(series, Timestamp(ts_ns), at as f64);
        }
        known.push(cores.write(&request));
    }

    assert_eq!(known, [0, 2, 2]);
    let held = cores.held();
    assert_eq!((held[sorted.as_bytes()].len(), held[long.as_bytes()].len()), (6, 3));
    assert_eq!(held.len(), 2);
}

#[test]
fn what_is_no_labels_or_over_the_limits_is_rejected_and_not_remembered() {
    let limits = LabelLimits { value_bytes: 20, ..LabelLimits::default() };
    let mut router = Router { limits, ..router(4) };
    let mut request = batch(10, 'a');
    let long = Labels::from_pairs([("a", "x".repeat(21).as_str())]).unwrap();
    for bytes in [b"no labels at all, but bytes", long.as_bytes()] {
        let series = request.series_of_block(bytes).unwrap();
        request.append(series, Timestamp(NOW_NS), 1e9);
    }

    let split = router.split(&request, vec![true]);
    assert_eq!((split.rejected.bad.count, split.rejected.malformed), (2, 2));
    assert!(split.rejected.bad.last.unwrap().contains("21"));
    assert_eq!(split.shares.iter().map(|share| share.samples.len()).sum::<usize>(), 10);
    assert_eq!(router.series_count(), 10);
}

#[test]
fn ordinals_reported_after_a_reset_are_ignored() {
    let mut cores = Cores::new(2);
    let request = batch(1000, 'a');
    let shares = cores.router.split(&request, vec![true]).shares;
    let samples = shares[0].samples.whole();
    let reported = cores.stores[0].write(samples, &request.buffer, &mut Payload::default()).learned;
    assert!(reported.len() > 100);
    // Clear the routes between a write and its response, as a deletion of the namespace does.
    let router = &mut cores.router;
    router.routes.clear(|_| true);
    learn(router, 0, &shares[0], &reported);
    assert_eq!(known(&router.split(&request, vec![true]).shares), 0);

    // The table has entries at the same positions again, but they belong to other series.
    router.routes.clear(|_| true);
    let others = batch(1000, 'b');
    router.split(&others, vec![true]);
    learn(router, 0, &shares[0], &reported);
    assert_eq!(known(&router.split(&others, vec![true]).shares), 0);

    // The table has the same series again, but the series numbers that the core reported are from
    // before the table was cleared.
    router.routes.clear(|_| true);
    assert_eq!(known(&router.split(&request, vec![true]).shares), 0);
    learn(router, 0, &shares[0], &reported);
    let shares = router.split(&request, vec![true]).shares;
    assert_eq!(known(&shares), 0);
    learn(router, 0, &shares[0], &reported);
    assert_eq!(known(&router.split(&request, vec![true]).shares), reported.len());
}

/// A core must not free series while an earlier write is in progress, however often it asks the
/// router to forget the core's numbers for them.
#[test]
fn whoever_asks_to_forget_waits_for_all_earlier_writes() {
    let mut router = router(2);
    let write = router.split(&batch(10, 'a'), vec![true]);
    for _ in 0..2 {
        assert!(router.forget(Some(1), None).iter().any(|drained| !drained.is_over()));
    }
    drop(write);
    assert!(router.forget(Some(1), None).is_empty());
}

/// Cores evict series between writes, which invalidates the series numbers that the router has
/// cached. Every sample must still reach its own series.
#[test]
fn evicted_series_are_learned_again() {
    let mut random = Random::or_seed("evicted_series_are_learned_again", 5);
    let mut cores = Cores::new(2);
    let mut expected: BTreeMap<Vec<u8>, Vec<(i64, u64)>> = BTreeMap::new();

    for round in 0..40 {
        let mut request = WriteBatch::default();
        let ts_ns = NOW_NS - (100 - round) * SECOND_NS;
        for number in 0..300 {
            let labels = labels(number, 'a');
            let series = request.series(&labels).unwrap();
            request.append(series, Timestamp(ts_ns), round as f64);
            let points = expected.entry(labels.as_bytes().to_vec()).or_default();
            points.push((ts_ns / 1_000_000, (round as f64).to_bits()));
        }

        let core = random.below(2_usize);
        let store = &mut cores.stores[core];
        if store.is_collected() {
            cores.router.routes.note_eviction(
                NamespaceId(0),
                CoreId(core as u16),
                store.evicted_part(),
            );
            cores.router.forget(Some(core as u16), None);
            drop(store.end_eviction());
        } else if random.below(3) == 0 {
            store.begin_eviction();
            // Samples arrive with their series' old numbers while the eviction is moving series.
            store.collect(random.below(100) as u32);
            cores.write(&request);
            cores.stores.iter_mut().for_each(|store| while store.collect(100) {});
        }
        cores.write(&request);
    }

    assert_eq!(cores.held(), expected, "SEED={}", random.seed());
}

#[test]
fn every_sample_lands_in_its_series_whatever_senders_change() {
    let mut random = Random::or_seed("every_sample_lands_in_its_series", 7);
    let mut cores = Cores::new(2);
    let mut expected: BTreeMap<Vec<u8>, Vec<(i64, u64)>> = BTreeMap::new();
    let mut order: Vec<Labels> = (0..600).map(|number| labels(number, 'a')).collect();
    let mut by_ordinal = 0;

    for round in 0..60 {
        // Series come, go, change places, and are replaced by similar ones.
        for _ in 0..random.below(20) {
            let a = random.below(order.len());
            let b = random.below(order.len());
            match random.below(4) {
                0 => order.swap(a, b),
                1 => order[a] = labels(b, ['a', 'b', 'c'][random.below(3)]),
                2 => order.insert(a, labels(order.len() + 1000, 'a')),
                _ => {
                    order.remove(a);
                }
            }
        }

        let mut seen = BTreeSet::new();
        order.retain(|labels| seen.insert(labels.as_bytes().to_vec()));

        let mut request = WriteBatch::default();
        let ts_ns = NOW_NS - (100 - round) * SECOND_NS;
        for (at, labels) in order.iter().enumerate() {
            let value = (round * 10_000 + at as i64) as f64;
            let series = request.series(labels).unwrap();
            request.append(series, Timestamp(ts_ns), value);
            let points = expected.entry(labels.as_bytes().to_vec()).or_default();
            points.push((ts_ns / 1_000_000, value.to_bits()));
        }

        by_ordinal += cores.write(&request);
    }

    assert!(by_ordinal > 10_000, "{by_ordinal}");
    let held = cores.held();
    assert_eq!(held.len(), expected.len());
    for (labels, points) in &expected {
        assert_eq!(held.get(labels), Some(points), "SEED={}", random.seed());
    }
}

/// A node at its series limit keeps getting new series, as when a label has a new value in every
/// sample. The router must not remember all of the rejected series.
#[test]
fn series_that_are_rejected_do_not_pile_up() {
    let mut cores = Cores::new(1);
    let taken = batch(1000, 'a');
    cores.stores[0].set_series_max(1000);
    cores.write(&taken);

    let mut offer = |batch: &WriteBatch| {
        let share = cores.router.split(batch, vec![true]).shares.remove(0);
        let mut payload = Payload::default();
        let reported = cores.stores[0].write(share.samples.whole(), &batch.buffer, &mut payload);
        learn(&mut cores.router, 0, &share, &reported.learned);
        (reported.counts.accepted, cores.router.series_count())
    };

    // Repeating the same rejected series must not make the router forget any series.
    let rejected = batch(10_000, 'b');
    assert!((0..30).all(|_| offer(&rejected) == (0, 11_000)));

    for suffix in ('c'..='z').chain('A'..='H') {
        let (accepted, known) = offer(&batch(10_000, suffix));
        assert!(accepted == 0 && known < REJECTED_MAX + 12_000, "{known} are known");
    }

    assert_eq!(offer(&taken).0, 1000);
}

#[test]
fn conflicts_are_found_in_any_order_of_series_and_times() {
    let mut random = Random::new("conflicts_are_found_in_any_order_of_series_and_times");
    let mut router = router(1);

    for _ in 0..2_000 {
        let count: usize = random.below(7);
        let mut one = |_| (random.below(3_i64), random.below(3_u32), random.below(2_u64));
        let mut sent: Vec<_> = (0..count).map(&mut one).collect();
        if random.below(2_u32) == 0 {
            sent.sort_by_key(|(ts_ns, ..)| *ts_ns);
        }

        let mut share = router.split(&WriteBatch::default(), vec![true]).shares.remove(0);
        for &(ts_ns, series, value_bits) in &sent {
            let series = SeriesRef::ordinal(series);
            let timestamp = Timestamp(ts_ns);
            share.samples.push(Sample { series, timestamp, value_bits });
        }

        let has_other =
            |&(ts_ns, series, bits): &(i64, u32, u64)| sent.contains(&(ts_ns, series, 1 - bits));
        assert_eq!(share.has_conflicts(false), sent.iter().any(has_other), "{sent:?}");
    }
}
