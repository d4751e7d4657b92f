//! Quantiles of few and of many values.

use super::*;
use m3_testing::Random;

fn of(values: impl IntoIterator<Item = f64>) -> Distribution {
    let mut distribution = Distribution::default();
    values.into_iter().for_each(|value| distribution.add(value, 1));
    distribution
}

impl Distribution {
    fn quantile(&self, wanted: f64) -> f64 {
        self.quantiles(&[wanted])[0]
    }
}

#[test]
fn few_values_have_exact_quantiles() {
    assert!(of([]).quantile(0.5).is_nan());
    assert!(of([f64::NAN, f64::INFINITY]).quantile(0.5).is_nan());
    assert_eq!(of([2.0, 1.0]).quantiles(&[0.1, 0.5, 0.99]), [1.0, 2.0, 2.0]);
    let hundred = of((1..=100).rev().map(f64::from));
    assert_eq!(hundred.quantiles(&[0.0, 0.5, 0.95, 0.999, 1.0]), [1.0, 50.0, 95.0, 100.0, 100.0]);
}

#[test]
fn a_weight_counts_as_that_many_values() {
    let mut weighted = of([1.0]);
    weighted.add(5.0, 9);
    weighted.add(7.0, 0);
    assert_eq!(weighted.quantiles(&[0.1, 0.11, 1.0]), [1.0, 5.0, 5.0]);
}

#[test]
fn many_values_have_quantiles_within_the_stated_error() {
    let mut random = Random::new("many_values_have_quantiles_within_the_stated_error");
    let mut value = || (random.below(20_000_000u32) as f64 / 1e6 - 8.0).exp();
    let mut values: Vec<_> = (0..20_000).map(|_| value()).collect();
    let (left, right) = values.split_at(300);
    let mut merged = of(left.iter().copied());
    merged.merge(&of(right.iter().copied()));

    let whole = of(values.iter().copied());
    values.sort_by(f64::total_cmp);

    for quantile in [0.1, 0.5, 0.9, 0.99, 0.9999] {
        let want = values[(quantile * 20_000f64).ceil() as usize - 1];
        for distribution in [&whole, &merged] {
            let got = distribution.quantile(quantile);
            // The estimate may be that of a neighboring rank, which differs most in the tail.
            let slack = if quantile > 0.999 { 0.1 } else { 0.002 };
            assert!((got / want - 1.0).abs() <= RELATIVE_ERROR + slack, "{quantile}: {got} {want}");
        }
    }
}

#[test]
fn no_value_breaks_a_sketch() {
    let extremes = [f64::MAX, f64::MIN, f64::MIN_POSITIVE, 0.0, -0.0, 5e-324, 1e-9, -1e300];
    let many = of(extremes.into_iter().cycle().take(2 * VALUES_EXACT_MAX));
    assert!(many.quantile(0.5).abs() <= ZERO_MAX);
    assert!(many.quantile(0.999) > 1e300);
}
