//! When out-of-order samples are folded, and which streams a fold rewrites.

use super::{FOLD_COUNT, FOLD_COUNT_MAX, OutOfOrder, next_group};
use crate::series::ClosedStream;
use m3_testing::Random;
use std::collections::BTreeMap;

/// Streams from 0 to 9, from 100 to 109, and so on.
fn streams(count: i64) -> Vec<ClosedStream> {
    (0..count).map(|at| ClosedStream::encode(0, &[(at * 100, 0), (at * 100 + 9, 0)])).collect()
}

/// How many out-of-order samples, which are spread over the first `spanned` of 1,000 streams, a
/// series takes before they should be folded.
fn until_folded(spanned: i64) -> usize {
    let mut late = OutOfOrder::default();
    let streams = streams(1_000);
    let is_due = |n: &usize| {
        late.push(7, 0, *n as i64 % 2 * (spanned - 1) * 100, 0).may_fold
            && late.is_fold_due(7, &streams)
    };
    (1..).find(is_due).expect("it is bounded")
}

#[test]
fn the_fold_threshold_grows_with_the_streams_to_rewrite() {
    assert_eq!(until_folded(1), FOLD_COUNT);
    assert_eq!(until_folded(8), FOLD_COUNT);
    assert_eq!(until_folded(80), 10 * FOLD_COUNT);
    assert_eq!(until_folded(1_000), FOLD_COUNT_MAX);
}

#[test]
fn a_fold_rewrites_only_streams_that_a_sample_falls_into() {
    let group = |times: &[i64]| {
        next_group(&streams(5), &times.iter().map(|ts_ns| (*ts_ns, 0)).collect::<Vec<_>>())
    };
    assert_eq!(group(&[-5]), (0..0, 1));
    assert_eq!(group(&[50, 60]), (1..1, 2));
    assert_eq!(group(&[50, 150]), (1..1, 1));
    assert_eq!(group(&[9, 50, 100, 150, 405]), (0..2, 4));
    assert_eq!(group(&[405, 500]), (4..5, 2));
}

#[test]
fn a_lookup_finds_the_last_value_whether_the_list_is_sorted_or_not() {
    let mut random = Random::new("a_lookup_finds_the_last_value");
    let mut late = OutOfOrder::default();
    let mut wanted = BTreeMap::new();

    for bits in 0..5_000_u64 {
        let ts_ns = if bits % 500 < 100 { bits as i64 } else { random.below(bits as i64) };
        late.push(7, 0, ts_ns, bits);
        wanted.insert(ts_ns, bits);
        if bits % 700 == 0 {
            let last = late.delete(7, |ts_ns| ts_ns % 3 == 0);
            wanted.retain(|ts_ns, _| ts_ns % 3 != 0);
            assert_eq!(last, wanted.last_key_value().map(|(ts_ns, bits)| (*ts_ns, *bits)));
        }

        for ts_ns in [ts_ns, random.below(bits as i64 + 2)] {
            assert_eq!(late.find(7, ts_ns), wanted.get(&ts_ns).copied());
        }
    }
}
