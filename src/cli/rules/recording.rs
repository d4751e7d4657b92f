//! What a backfill computes without I/O: the order of its rules, and their samples from the results
//! of range queries.

use m3_metric::labels::METRIC_NAME;
use m3_metric::value::{Series, Value};
use m3_metric::{Histogram, Labels, MatchOp, STALE_NAN_BITS, btree};
use m3_query::promql;
use m3_ruler::file::{Group, Rule};
use std::collections::{BTreeMap, BTreeSet};

/// Their values depend on the range of the query, which for a rule is one instant.
const RANGE_FUNCTIONS: [&str; 4] = ["start()", "end()", "step()", "range()"];

#[derive(Debug, PartialEq, thiserror::Error)]
pub(super) enum RecordingError {
    #[error("the result is neither an instant vector nor a scalar")]
    Type,
    #[error("several series have the labels {0:?} once the rule's name and labels are applied")]
    SameLabels(Labels),
    #[error("the result exceeds the group's limit of {0} series")]
    Limit(usize),
}

/// Evenly spaced times of evaluations, both ends included.
#[derive(Clone, Copy, Debug)]
pub(super) struct Steps {
    pub(super) first_ms: i64,
    pub(super) last_ms: i64,
    pub(super) interval_ms: i64,
}

impl Steps {
    pub(super) fn count(self) -> i64 {
        ((self.last_ms - self.first_ms).div_euclid(self.interval_ms) + 1).max(0)
    }
}

/// A recording rule that is being backfilled.
pub(super) struct Recording {
    pub(super) name: String,
    pub(super) expr: String,
    pub(super) steps: Steps,
    labels: BTreeMap<String, String>,
    limit: usize,
    /// The metric names in its selectors.
    inputs: BTreeSet<String>,
    /// The series of the last step so far.
    present: Vec<Labels>,
}

/// The values of one series by time; the float is zero beside a histogram.
type Values = BTreeMap<i64, (f64, Option<Box<Histogram>>)>;

impl Recording {
    pub(super) fn new(group: &Group, rule: &Rule, steps: Steps) -> Self {
        let expr = promql::parse(&rule.expr).expect("a parsed rule has a valid expression");
        let matchers = expr.selectors().into_iter().flat_map(|selector| selector.to_matchers());
        let names = matchers.filter(|one| one.name == METRIC_NAME && one.op == MatchOp::Equal);
        let inputs = names.map(|matcher| matcher.value).collect();

        Self {
            name: rule.name.clone(),
            expr: rule.expr.clone(),
            steps,
            labels: group.labels_of(rule),
            limit: group.limit,
            inputs,
            present: Vec::new(),
        }
    }

    /// Whether a range query may give other values than an instant query at each step.
    pub(super) fn needs_instant_queries(&self) -> bool {
        let text = self.expr.to_lowercase().replace(char::is_whitespace, "");
        RANGE_FUNCTIONS.iter().any(|call| text.contains(call))
    }

    /// Converts `result`, the rule's values at `steps`, into the series to write. A series gets a
    /// stale marker at the step where it disappears. Successive calls must be for consecutive
    /// ranges of steps.
    pub(super) fn record(
        &mut self,
        result: Value,
        steps: Steps,
    ) -> Result<Vec<Series>, RecordingError> {
        let mut all = self.relabel(result)?;
        let mut counts = BTreeMap::<i64, usize>::new();
        for time_ms in all.values().flat_map(Values::keys) {
            *counts.entry(*time_ms).or_default() += 1;
        }
        if self.limit > 0 && counts.values().any(|count| *count > self.limit) {
            return Err(RecordingError::Limit(self.limit));
        }

        let before: BTreeSet<Labels> = btree::set(self.present.drain(..));
        for labels in &before {
            all.entry(labels.clone()).or_default();
        }

        let mut recorded = Vec::new();
        for (labels, mut values) in all {
            let mut is_present = before.contains(&labels);
            let mut series = Series { labels, ..Series::default() };
            for time_ms in (0..steps.count()).map(|step| steps.first_ms + step * steps.interval_ms)
            {
                let value = values.remove(&time_ms);
                let was_present = std::mem::replace(&mut is_present, value.is_some());
                match value {
                    Some((_, Some(histogram))) => series.histograms.push((time_ms, *histogram)),
                    Some((value, None)) => series.points.push((time_ms, value)),
                    None if was_present => {
                        series.points.push((time_ms, f64::from_bits(STALE_NAN_BITS)));
                    }
                    None => {}
                }
            }

            self.present.extend(is_present.then(|| series.labels.clone()));
            recorded.push(series);
        }
        Ok(recorded)
    }

    /// Gives the series of `result` the rule's name and labels. Series whose labels become equal
    /// are merged; it is an error if they have samples at the same time.
    fn relabel(&self, result: Value) -> Result<BTreeMap<Labels, Values>, RecordingError> {
        let mut all = BTreeMap::<Labels, Values>::new();
        let mut add = |labels: &Labels, mut values: Values| {
            let mut builder = labels.to_builder();
            builder.set(METRIC_NAME, &self.name);
            for (name, value) in &self.labels {
                builder.set(name, value);
            }

            let labels = builder.finish();
            let merged = all.entry(labels.clone()).or_default();
            let expected = merged.len() + values.len();
            merged.append(&mut values);
            if merged.len() == expected { Ok(()) } else { Err(RecordingError::SameLabels(labels)) }
        };

        match result {
            Value::Scalar { time_ms, value } => {
                add(&Labels::default(), [(time_ms, (value, None))].into())
            }
            Value::Vector(elements) => elements.into_iter().try_for_each(|one| {
                add(&one.labels, [(one.time_ms, (one.value, one.histogram))].into())
            }),
            Value::Matrix(series) => series.into_iter().try_for_each(|one| {
                let floats = one.points.into_iter().map(|(ms, value)| (ms, (value, None)));
                let histograms = one.histograms.into_iter();
                let histograms = histograms.map(|(ms, value)| (ms, (0.0, Some(Box::new(value)))));
                add(&one.labels, floats.chain(histograms).collect())
            }),
            Value::String { .. } => Err(RecordingError::Type),
        }?;
        Ok(all)
    }
}

/// Moves each rule behind those whose results it reads, and otherwise keeps the order. Returns the
/// names of the rules for which a cycle prevents that.
pub(super) fn sort(rules: &mut [Recording]) -> Vec<String> {
    let mut waiting = BTreeMap::<String, usize>::new();
    for rule in &*rules {
        *waiting.entry(rule.name.clone()).or_default() += 1;
    }

    let mut cyclic = Vec::new();
    for done in 0..rules.len() {
        let is_recorded = |name: &String| waiting.get(name).is_none_or(|count| *count == 0);
        let ready = rules[done..].iter().position(|rule| rule.inputs.iter().all(is_recorded));
        rules[done..=done + ready.unwrap_or(0)].rotate_right(1);

        let name = &rules[done].name;
        waiting.entry(name.clone()).and_modify(|count| *count -= 1);
        cyclic.extend(ready.is_none().then(|| name.clone()));
    }
    cyclic
}

#[cfg(test)]
mod tests {
    use super::*;
    use m3_metric::is_stale;

    fn steps(first_ms: i64, last_ms: i64) -> Steps {
        Steps { first_ms, last_ms, interval_ms: 10 }
    }

    fn recording(name: &str, expr: &str) -> Recording {
        let text = format!(
            "{{name: g, limit: 2, labels: {{a: x}}, rules: [{{record: {name}, expr: '{expr}'}}]}}"
        );
        let group = m3_ruler::file::parse_group(&text).unwrap().value;
        Recording::new(&group, &group.rules[0], steps(0, 90))
    }

    /// A range query result with one series for each list in `times_ms`. The series have the label
    /// `name` with the values 1, 2 and 3.
    fn matrix(name: &str, times_ms: &[&[i64]]) -> Value {
        let series = times_ms.iter().zip(["1", "2", "3"]).map(|(times_ms, value)| Series {
            labels: Labels::from_pairs([(name, value)]).unwrap(),
            points: times_ms.iter().map(|ms| (*ms, 1.0)).collect(),
            histograms: Vec::new(),
        });
        Value::Matrix(series.collect())
    }

    #[test]
    fn a_series_goes_stale_once_within_and_between_queries() {
        let mut rule = recording("r", "up");
        let mut markers = |result, steps| -> Vec<i64> {
            let points = rule.record(result, steps).unwrap().into_iter().flat_map(|one| one.points);
            points.filter(|(_, value)| is_stale(*value)).map(|(ms, _)| ms).collect()
        };
        assert_eq!(markers(matrix("a", &[&[10], &[20, 50]]), steps(0, 50)), [30]);
        assert_eq!(markers(matrix("a", &[]), steps(60, 70)), [60]);
        assert!(markers(matrix("a", &[]), steps(80, 90)).is_empty());
    }

    #[test]
    fn equal_labels_and_the_limit_count_at_each_step() {
        let error = |result| recording("r", "up").record(result, steps(0, 10)).err();
        let labels = Labels::from_pairs([(METRIC_NAME, "r"), ("a", "x")]).unwrap();
        assert_eq!(error(matrix("a", &[&[0], &[0]])), Some(RecordingError::SameLabels(labels)));
        assert_eq!(error(matrix("b", &[&[0], &[0], &[0]])), Some(RecordingError::Limit(2)));
        assert_eq!(error(matrix("b", &[&[0], &[0], &[10]])), None);
    }

    #[test]
    fn rules_come_after_their_inputs() {
        let rules = [("c", "b + a"), ("d", "d or up"), ("b", "rate(a[5m])"), ("a", "up @ end( )")];
        let mut rules = rules.map(|(name, expr)| recording(name, expr));
        assert_eq!(sort(&mut rules), ["d"]);
        assert!(rules[0].needs_instant_queries() && !rules[1].needs_instant_queries());
        assert_eq!(rules.map(|rule| rule.name), ["a", "b", "c", "d"]);
    }
}
