//! Sums of histograms with different layouts, and what counts as a reset.

use super::*;

fn exponential(schema: i8, positive: &[(i32, f64)]) -> Histogram {
    let count = positive.iter().map(|(_, count)| count).sum();
    Histogram { schema, count, sum: count, positive: positive.to_vec(), ..Histogram::default() }
}

fn custom(bounds: &[f64], positive: &[(i32, f64)]) -> Histogram {
    Histogram { bounds: bounds.to_vec(), ..exponential(SCHEMA_CUSTOM, positive) }
}

fn sum(a: &Histogram, b: &Histogram) -> Histogram {
    let mut sum = Sum::new(a);
    sum.add(b, 1.0).unwrap();
    sum.finish()
}

#[test]
fn layouts_are_reconciled() {
    let fine = exponential(1, &[(1, 1.0), (2, 2.0), (3, 4.0)]);
    let coarse = exponential(0, &[(1, 10.0), (5, 1.0)]);
    let both = exponential(0, &[(1, 13.0), (2, 4.0), (5, 1.0)]);
    assert_eq!(sum(&fine, &coarse), both);
    assert_eq!(sum(&coarse, &fine), both);

    // The threshold 3 lies within the bucket (2, 4], so the zero bucket of the sum grows to 4.
    let wide = Histogram { zero_threshold: 3.0, zero_count: 1.0, count: 1.0, ..coarse.clone() };
    let wide = Histogram { positive: vec![(5, 1.0)], count: 2.0, ..wide };
    let grown = sum(&exponential(0, &[(1, 1.0), (2, 2.0), (3, 4.0)]), &wide);
    assert_eq!((grown.zero_threshold, grown.zero_count), (4.0, 4.0));
    assert_eq!(grown.positive, [(3, 4.0), (5, 1.0)]);

    let some = custom(&[1.0, 2.0, 5.0], &[(0, 1.0), (1, 2.0), (3, 4.0)]);
    let other = custom(&[2.0, 3.0, 5.0], &[(1, 10.0), (2, 20.0)]);
    assert_eq!(sum(&some, &other), custom(&[2.0, 5.0], &[(0, 3.0), (1, 30.0), (2, 4.0)]));
    assert!(Sum::new(&some).add(&fine, 1.0).is_err());
}

#[test]
fn a_mean_survives_sums_out_of_range() {
    let large = exponential(0, &[(1, 1.5e308)]);
    for parts in [vec![4], vec![1, 3], vec![2, 2], vec![3, 1]] {
        let mut parts = parts.into_iter().map(|len| {
            let mut many = Accumulator::new(&large);
            (1..len).for_each(|_| assert_eq!(many.add(&large, true), Ok(false)));
            many
        });
        let mut whole = parts.next().unwrap();
        parts.for_each(|part| assert_eq!(whole.merge(part, true), Ok(false)));
        let mean = whole.finish(true);
        assert!((mean.count / 1.5e308 - 1.0).abs() < 1e-12, "{}", mean.count);
    }
}

#[test]
fn resets_are_found() {
    let before = exponential(0, &[(1, 2.0), (2, 3.0)]);
    let after = |positive: &[(i32, f64)]| is_reset(&exponential(0, positive), &before);
    assert!(!after(&[(1, 2.0), (2, 3.0)]));
    assert!(!after(&[(0, 1.0), (1, 2.0), (2, 3.0)]));
    assert!(after(&[(1, 1.0), (2, 9.0)]), "a bucket has fallen");
    assert!(after(&[(2, 9.0)]), "a bucket has gone");
    assert!(!is_reset(&exponential(-1, &[(1, 5.0)]), &before), "coarser, but with all of it");
    assert!(is_reset(&exponential(1, &[(2, 9.0), (4, 9.0)]), &before), "finer");

    let with_hint = |reset_hint| Histogram { reset_hint, ..before.clone() };
    assert!(is_reset(&with_hint(ResetHint::Reset), &before));
    let empty = Histogram { reset_hint: ResetHint::NoReset, ..Histogram::default() };
    assert!(!is_reset(&empty, &before));

    let custom_before = custom(&[1.0, 2.0], &[(0, 1.0), (1, 4.0)]);
    assert!(!is_reset(&custom(&[2.0, 3.0], &[(0, 5.0)]), &custom_before));
    assert!(is_reset(&custom(&[2.0, 3.0], &[(0, 4.0), (1, 9.0)]), &custom_before));
}
