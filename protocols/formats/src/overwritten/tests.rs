//! What overwrites what, and how it is counted.

use super::*;
use m3_metric::{Histogram, Timestamp};

fn batch(samples: &[(&str, i64, f64)]) -> WriteBatch {
    let mut batch = WriteBatch::default();
    for (name, ns, value) in samples {
        let labels = Labels::from_pairs([("__name__", *name)]).unwrap();
        let series = batch.series(&labels).unwrap();
        batch.append(series, Timestamp(*ns), *value);
    }
    batch
}

#[test]
fn other_values_of_the_same_series_and_time_count() {
    let each = [("a", 1, 1.0), ("b", 1, 2.0), ("a", 2, 3.0), ("a", 1, 1.0)];
    assert_eq!(find(&batch(&each), &Points::default()), RejectedSamples::default());
    let found = find(
        &batch(&[("a", 1, 1.0), ("b", 1, 2.0), ("a", 1, 5.0), ("a", 1, 5.0), ("a", 1, 6.0)]),
        &Points::default(),
    );
    assert_eq!(found.count, 2);
    let why = found.last.unwrap();
    assert!(why.contains("{__name__=\"a\"}") && why.contains("1 was overwritten by 5"), "{why}");
}

#[test]
fn samples_of_one_point_count_once() {
    let batch = batch(&[("a", 1, 1.0), ("b", 1, 1.0), ("a", 1, 2.0), ("b", 1, 2.0)]);
    let mut points = Points::default();
    points.begin(0);
    points.begin(2);
    assert_eq!(find(&batch, &points).count, 1);
    assert_eq!(find(&batch, &Points::default()).count, 2);
}

#[test]
fn histograms_are_compared_too() {
    let mut batch = WriteBatch::default();
    for (name, count) in [("a", 1.0), ("b", 1.0), ("a", 1.0), ("a", 2.0)] {
        let labels = Labels::from_pairs([("__name__", name)]).unwrap();
        let series = batch.series(&labels).unwrap();
        let histogram = Histogram { count, zero_count: count, ..Histogram::default() };
        assert!(batch.append_histogram(series, Timestamp(1), &histogram));
    }
    assert_eq!(find(&batch, &Points::default()).count, 1);
}
