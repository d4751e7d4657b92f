//! Values, dirty summaries, and that the order of merging does not matter.

use super::*;
use Aggregation::{Count, Last, Max, Mean, Min, P50, Stdev, Sum, SumSq};

#[test]
fn every_aggregation_has_its_value() {
    let summary = Summary::of([(1, 2.0), (2, 4.0), (3, f64::NAN), (4, 9.0)]);
    for (aggregation, want) in [
        (Last, 9.0),
        (Min, 2.0),
        (Max, 9.0),
        (Mean, 5.0),
        (Count, 3.0),
        (Sum, 15.0),
        (SumSq, 101.0),
    ] {
        assert_eq!(summary.value(aggregation), Some(want), "{aggregation}");
    }

    assert_eq!(summary.value(Stdev), Some(13f64.sqrt()));
    assert_eq!(summary.value(P50), None);
    assert_eq!(Summary::default().value(Count), None);
    assert_eq!(Summary::of([(1, f64::NAN)]), Summary::default());
    assert_eq!(Summary::of([(1, 5.0)]).value(Stdev), Some(0.0));
    assert_eq!(Summary::of([(1, 0.1), (2, 0.1), (3, 0.1)]).value(Stdev), Some(0.0));
}

#[test]
fn what_storage_may_have_replaced_is_dirty() {
    let after = |ts_ns, value| {
        let mut summary = Summary::of([(10, 1.0), (20, 2.0)]);
        summary.observe(ts_ns, value);
        (summary.is_dirty(), summary.count())
    };
    assert_eq!(after(30, 2.0), (false, 3));
    assert_eq!(after(20, 2.0), (false, 2), "repeated");
    assert_eq!(after(20, 3.0), (true, 2), "replaced");
    assert_eq!(after(20, f64::NAN), (true, 2), "replaced by a stale marker");
    assert_eq!(after(15, 9.0), (true, 2), "out of order");
}

#[test]
fn merging_needs_no_order() {
    let all = [Summary::of([(1, 5.0), (3, -1.0)]), Summary::of([(3, 7.0)]), Summary::default()];
    let merged = |order: [usize; 3]| {
        let mut sum = Summary::default();
        order.iter().for_each(|i| sum.merge(&all[*i]));
        sum
    };
    let want = merged([0, 1, 2]);
    assert_eq!(want.value(Last), Some(7.0));
    assert_eq!((want.count(), want.value(Min), want.value(Sum)), (3, Some(-1.0), Some(11.0)));

    for order in [[0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
        assert_eq!(merged(order), want);
    }

    let mut dirty = Summary::default();
    dirty.mark_dirty();
    let mut sum = all[0];
    sum.merge(&dirty);
    assert!(sum.is_dirty());
}
