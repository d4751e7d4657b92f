//! The labels of the series that rules store.

use crate::kinds::Aggregation;
use crate::plan::ROLLUP_LABEL;
use crate::rules::{Grouping, NAME_TEMPLATE, RollupStep};
use m3_metric::Labels;
use m3_metric::labels::{LabelsBuilder, METRIC_NAME, TEMPORALITY};

/// The kind of a metric, for filters.
pub(super) const TYPE_LABEL: &str = "__m3_type__";
/// Labels with this prefix are only for filters and are not stored.
const FILTER_PREFIX: &str = "__m3";
/// As a rule's label: the aggregation becomes the last node of a Graphite path.
const GRAPHITE_AGGREGATION: &str = "__m3_graphite_aggregation__";
/// As a rule's label: a quantile becomes the label `quantile`, as in Prometheus' summaries.
const PROMETHEUS_SUMMARY: &str = "__m3_prom_summary__";

/// The series' labels without those for filters only.
pub(super) fn stored(series: &Labels) -> Labels {
    if series.iter().any(|(name, _)| name.starts_with(FILTER_PREFIX)) {
        return series.filtered(|name| !name.starts_with(FILTER_PREFIX));
    }
    series.clone()
}

/// The series' labels with those that a mapping rule adds.
pub(super) fn mapped(
    series: &Labels,
    added: &[(String, String)],
    aggregation: Aggregation,
) -> Labels {
    let own = stored(series);
    if added.is_empty() {
        return own;
    }

    let mut builder = own.to_builder();
    for (name, value) in added {
        match name.as_str() {
            GRAPHITE_AGGREGATION => {
                let nodes = own.iter().filter(|(name, _)| name.starts_with("__g")).count();
                builder.set(&format!("__g{nodes}__"), aggregation.suffix());
            }
            PROMETHEUS_SUMMARY => {
                if let Some(quantile) = aggregation.quantile() {
                    builder.set("quantile", &quantile.to_string());
                }
            }
            _ => add(&mut builder, name, value),
        }
    }

    builder.finish()
}

/// The labels of the series into which a rollup puts `series`.
pub(super) fn rolled_up(series: &Labels, step: &RollupStep, added: &[(String, String)]) -> Labels {
    let kept = match &step.labels {
        Grouping::By(names) => series.filtered(|name| names.iter().any(|kept| kept == name)),
        Grouping::Without(names) => series.filtered(|name| !names.iter().any(|out| out == name)),
    };
    let mut builder = stored(&kept).filtered(|name| name != TEMPORALITY).to_builder();
    let name = series.get(METRIC_NAME).unwrap_or_default();
    builder.set(METRIC_NAME, &step.metric_name.replacen(NAME_TEMPLATE, name, 1));
    for (name, value) in added {
        add(&mut builder, name, value);
    }

    builder.set(ROLLUP_LABEL, "true");
    builder.finish()
}

/// A rule's label without a value changes nothing, as in M3.
fn add(builder: &mut LabelsBuilder, name: &str, value: &str) {
    if !name.is_empty() && !value.is_empty() && !name.starts_with(FILTER_PREFIX) {
        builder.set(name, value);
    }
}
