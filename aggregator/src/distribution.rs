//! Quantiles of a timer's values.
//!
//! Up to [`VALUES_EXACT_MAX`] values, quantiles are exact by M3's definition: the value with the
//! rank `ceil(q * count)`. Beyond that a DDSketch estimates it within [`RELATIVE_ERROR`]. M3's own
//! sketch bounds the error of the rank instead, which says little about the value where a
//! distribution has a long tail.
//!
//! Always holds: the memory of one distribution is bounded, at most 40 KiB.
#![warn(clippy::arithmetic_side_effects)]

use sketches_ddsketch::{Config, DDSketch};

/// Values up to which quantiles are exact.
pub const VALUES_EXACT_MAX: usize = 512;
/// The relative error of an estimated quantile. Values under [`ZERO_MAX`] count as 0.
pub const RELATIVE_ERROR: f64 = 0.01;
/// The sketch treats smaller values as 0.
pub const ZERO_MAX: f64 = 1e-9;
/// Most bins of a sketch, which span 17 orders of magnitude. If values span more, the smallest
/// share a bin.
const BINS_MAX: u32 = 2048;

/// The values of one window.
#[derive(Clone)]
pub struct Distribution(Store);

#[derive(Clone)]
enum Store {
    /// Values with their weights, sorted only when quantiles are computed.
    Exact(Vec<(f64, u32)>),
    Sketch(Box<DDSketch>),
}

impl Default for Distribution {
    fn default() -> Self {
        Self(Store::Exact(Vec::new()))
    }
}

impl Distribution {
    /// Adds a value that counts `weight` times. NaN and infinity are omitted.
    pub fn add(&mut self, value: f64, weight: u32) {
        if !value.is_finite() || weight == 0 {
            return;
        }
        match &mut self.0 {
            Store::Exact(values) if values.len() < VALUES_EXACT_MAX => values.push((value, weight)),
            _ => self.sketch().add_with_count(value, weight.into()),
        }
    }

    /// Adds the values of another distribution.
    pub fn merge(&mut self, other: &Self) {
        match &other.0 {
            Store::Exact(values) => {
                values.iter().for_each(|(value, weight)| self.add(*value, *weight));
            }
            Store::Sketch(sketch) => {
                self.sketch().merge(sketch).expect("all sketches have the same configuration");
            }
        }
    }

    /// The sketch, created from the exact values if there is none yet.
    fn sketch(&mut self) -> &mut DDSketch {
        if let Store::Exact(values) = &self.0 {
            let mut sketch = DDSketch::new(Config::new(RELATIVE_ERROR, BINS_MAX, ZERO_MAX));
            values
                .iter()
                .for_each(|(value, weight)| sketch.add_with_count(*value, (*weight).into()));
            self.0 = Store::Sketch(Box::new(sketch));
        }
        match &mut self.0 {
            Store::Sketch(sketch) => sketch,
            Store::Exact(_) => unreachable!("it has just been replaced"),
        }
    }

    /// The quantiles `wanted`, each from 0 to 1. Without values they are NaN.
    #[must_use]
    pub fn quantiles(&self, wanted: &[f64]) -> Vec<f64> {
        match &self.0 {
            Store::Exact(values) => {
                let mut sorted = values.clone();
                sorted.sort_unstable_by(|a, b| a.0.total_cmp(&b.0));
                wanted.iter().map(|quantile| exact(&sorted, *quantile)).collect()
            }
            Store::Sketch(sketch) => {
                let one = |quantile: &f64| sketch.quantile(*quantile).ok().flatten();
                wanted.iter().map(|quantile| one(quantile).unwrap_or(f64::NAN)).collect()
            }
        }
    }
}

/// The value with the rank `ceil(quantile * count)` of `sorted`.
fn exact(sorted: &[(f64, u32)], quantile: f64) -> f64 {
    let count: u64 = sorted.iter().map(|(_, weight)| u64::from(*weight)).sum();
    // For very few values M3 uses another rule, by which the median of two is the greater.
    let rank = if count <= 3 {
        (quantile * count as f64).floor() + 1.0
    } else {
        (quantile * count as f64).ceil()
    };

    let mut seen = 0u64;
    let reached = sorted.iter().find(|(_, weight)| {
        seen = seen.saturating_add((*weight).into());
        seen as f64 >= rank
    });
    reached.or(sorted.last()).map_or(f64::NAN, |(value, _)| *value)
}

#[cfg(test)]
mod tests;
