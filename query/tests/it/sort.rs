//! Which samples the sorting functions return in a range query.

use crate::store::{Store, Times};
use m3_metric::value::Value;
use m3_metric::{Histogram, Labels};

#[test]
fn sorting_by_value_leaves_out_histograms_at_every_step() {
    let mut store = Store::default();
    let labels = |kind| Labels::from_pairs([("__name__", "m"), ("kind", kind)]).unwrap();
    store.add(&labels("float"), 0, 1.0);
    store.add_histogram(&labels("histogram"), 0, Histogram::default());

    for (text, series) in [
        ("sort(m)", 1),
        ("sort_desc(m)", 1),
        ("sort(m @ 0)", 1),
        ("last_over_time(sort(m)[1m:10s])", 1),
        ("sort_by_label(m, 'kind')", 2),
    ] {
        let times = Times::Range { start_ms: 0, end_ms: 60_000, step_ms: 30_000 };
        let Value::Matrix(all) = store.query(text, times, 2).unwrap().value else {
            panic!("{text}")
        };
        assert_eq!(all.len(), series, "{text}");
        assert_eq!(all[0].points.len(), 3, "{text}");
    }
}
