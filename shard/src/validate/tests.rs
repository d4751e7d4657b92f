//! Batch validation, compared with the check of a single timestamp.

use super::*;
use crate::namespace::Window;
use m3_metric::{Histogram, Labels, Span, Timestamp};
use m3_testing::Random;

const NOW_NS: i64 = 1_800_000_000_123_456_789;

/// A batch with a sample of one series at each of these times.
fn batch(times_ns: &[i64]) -> WriteBatch {
    let mut batch = WriteBatch::default();
    let series = batch.series(&Labels::from_pairs([("a", "b")]).unwrap()).unwrap();
    times_ns.iter().for_each(|ts_ns| batch.append(series, Timestamp(*ts_ns), 1.0));
    batch
}

#[test]
fn batch_validation_agrees_with_the_per_sample_check() {
    let mut random = Random::or_seed("what_is_taken", 3);
    for _ in 0..3_000 {
        let mut span = || Span::from_s([0, 1, 600, 7200, 86_400, 1 << 33][random.below(6)]);
        let retention = span();
        let past = span();
        let future = span();
        let future_retention = span();
        let cold_writes = random.below(2) == 0;
        let window = Window { past, future, cold_writes, future_retention };
        let window = (random.below(4) > 0).then_some(window);
        let options = StoreOptions { retention, block: Span::from_s(7200), window };
        let validate = SampleValidator { options, now_ns: NOW_NS, is_aggregate_only: false };
        let accepted = options.accepted(NOW_NS);
        let edges = [accepted.start.0, accepted.end.0, NOW_NS, i64::MIN, i64::MAX];
        let times: Vec<i64> = (0..random.below(5))
            .map(|_| random.of(&edges).saturating_add(random.below(3) as i64 - 1))
            .collect();
        let is_taken = |ts_ns: &&i64| options.check(NOW_NS, Timestamp(**ts_ns)).is_ok();
        let wanted: Vec<i64> = times.iter().filter(is_taken).copied().collect();
        let mut batch = batch(&times);
        assert_eq!(validate.takes_all(&batch.samples), wanted.len() == times.len(), "{validate:?}");

        let result = validate.validate(&mut batch);
        assert_eq!(result.rejected.bad.count as usize, times.len() - wanted.len());
        let kept: Vec<i64> = batch.samples.as_slice().iter().map(|one| one.timestamp.0).collect();
        assert_eq!(kept, wanted, "{validate:?}");
    }
}

#[test]
fn histograms_cannot_go_to_aggregated_namespaces_only() {
    let options =
        StoreOptions { retention: Span::from_s(3600), block: Span::from_s(7200), window: None };
    let mut mixed = batch(&[NOW_NS, NOW_NS]);
    let series = mixed.samples.as_slice()[0].series;
    assert!(mixed.append_histogram(series, Timestamp(NOW_NS), &Histogram::default()));

    for (is_aggregate_only, rejected) in [(false, 0), (true, 1)] {
        let validate = SampleValidator { options, now_ns: NOW_NS, is_aggregate_only };
        let result = validate.validate(&mut mixed);
        assert_eq!(result.rejected.bad.count, rejected);
        assert_eq!(mixed.samples.len() as u64, 3 - rejected);
    }
}

#[test]
fn bad_labels_take_precedence_over_a_bad_timestamp() {
    let options =
        StoreOptions { retention: Span::from_s(3600), block: Span::from_s(7200), window: None };
    let mut bad = batch(&[0, 0]);
    bad.buffer[0] ^= 0xff;
    let validate = SampleValidator { options, now_ns: NOW_NS, is_aggregate_only: false };
    let rejected = validate.validate(&mut bad).rejected;
    assert_eq!((rejected.bad.count, rejected.malformed), (2, 2));
    assert_eq!(rejected.bad.last.unwrap(), "malformed labels: expected a label field");
}
