//! Measurements since the last flush.

use crate::distribution::Distribution;
use crate::kinds::{Aggregation, MetricKind};
use crate::plan::with_aggregation;
use crate::summary::stdev;
use m3_metric::Labels;

pub(super) struct Timer {
    /// The stored aggregations and their labels.
    series: Vec<(Aggregation, Labels)>,
    values: Values,
}

#[derive(Default)]
struct Values {
    count: f64,
    sum: f64,
    sum_sq: f64,
    min: f64,
    max: f64,
    distribution: Distribution,
}

impl Timer {
    pub(super) fn new(id: &Labels) -> Self {
        let row = |aggregation: &Aggregation| (*aggregation, with_aggregation(id, *aggregation));
        let series = MetricKind::Timer.defaults().iter().map(row).collect();
        Self { series, values: Values::default() }
    }

    pub(super) fn label_bytes(&self) -> usize {
        self.series.iter().map(|(_, labels)| labels.as_bytes().len()).sum()
    }

    pub(super) fn add(&mut self, value: f64, weight: u32) {
        let values = &mut self.values;
        let times = f64::from(weight);
        let is_first = values.count == 0.0;
        values.min = if is_first { value } else { values.min.min(value) };
        values.max = if is_first { value } else { values.max.max(value) };
        values.count += times;
        values.sum += value * times;
        values.sum_sq += value * value * times;
        values.distribution.add(value, weight);
    }

    pub(super) fn flush(&mut self, each: &mut impl FnMut(&Labels, f64)) {
        let values = std::mem::take(&mut self.values);
        if values.count == 0.0 {
            return;
        }

        let quantiles = self.series.iter().filter_map(|(aggregation, _)| aggregation.quantile());
        let mut quantiles =
            values.distribution.quantiles(&quantiles.collect::<Vec<_>>()).into_iter();

        for (aggregation, labels) in &self.series {
            let value = match aggregation {
                Aggregation::Count => values.count,
                Aggregation::Sum => values.sum,
                Aggregation::SumSq => values.sum_sq,
                Aggregation::Mean => values.sum / values.count,
                Aggregation::Min => values.min,
                Aggregation::Max => values.max,
                Aggregation::Stdev => stdev(values.count, values.sum, values.sum_sq),
                _ => quantiles.next().expect("one was computed for each quantile"),
            };
            each(labels, value);
        }
    }
}
