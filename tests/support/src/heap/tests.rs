//! The counts of known allocations.

use super::{Counting, Usage, measure, set_counting};
use std::hint::black_box;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

fn block(bytes: usize) -> Vec<u8> {
    black_box(vec![0; bytes])
}

#[test]
fn counts_are_exact() {
    let (kept, usage) = measure(|| {
        let mut kept = block(100);
        drop(block(1000));
        kept.reserve_exact(200);
        kept
    });

    assert_eq!(kept, [0; 100]);
    let wanted =
        Usage { peak_bytes: 1100, retained_bytes: 300, allocations: 3, allocated_bytes: 1300 };
    assert_eq!(usage, wanted);
}

#[test]
fn a_nested_measurement_keeps_the_outer_peak() {
    let (inner, outer) = measure(|| {
        drop(block(1000));
        measure(|| block(10)).1
    });
    assert_eq!((inner.peak_bytes, outer.peak_bytes), (10, 1000));
}

#[test]
fn a_block_is_subtracted_only_if_it_was_added() {
    let (_kept, usage) = measure(|| {
        let counted = block(100);
        set_counting(false);
        let mut uncounted = block(5000);
        drop(counted);
        set_counting(true);

        uncounted.reserve(5000);
        drop(uncounted);
        block(7)
    });
    assert_eq!((usage.peak_bytes, usage.retained_bytes), (100, 7));
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the test is about threads")]
fn other_threads_are_not_counted() {
    let (_, usage) = measure(|| std::thread::spawn(|| drop(block(1 << 20))).join());
    assert!(usage.peak_bytes < 1 << 16, "{usage:?}");
}
