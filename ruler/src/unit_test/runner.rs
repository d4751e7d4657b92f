//! Runs one test: feeds its series, evaluates the groups, and compares alerts and query results.

use super::file::{AlertCase, Duration, ExpectedSample, Pairs, QueryCase, Test, TestFile};
use super::notation::{self, Item, NotationError, Sample, VALUES_MAX};
use super::{EVALUATIONS_MAX, Failure, MemoryBackend, Reason, block_on};
use crate::compiled::CompiledGroup;
use crate::file::Group;
use crate::group::{GroupState, Settings};
use crate::status::{AlertState, RuleStatus};
use crate::template::shortest;
use m3_metric::labels::METRIC_NAME;
use m3_metric::quote::quote;
use m3_metric::value::Value;
use m3_metric::{Labels, LabelsBuilder};
use std::collections::BTreeMap;

struct Runner<'a> {
    file: &'a TestFile,
    test: &'a Test,
    /// The distance between evaluations.
    step_ms: i64,
    backend: MemoryBackend,
    groups: Vec<GroupState>,
    failures: Vec<Failure>,
}

/// `groups` have the names of their files, and are in the order of evaluation.
pub(super) fn run(file: &TestFile, test: &Test, groups: &[(String, Group)]) -> Vec<Failure> {
    let step_ms = file.evaluation_interval.or(Settings::default().interval_ms);
    let mut external_labels = LabelsBuilder::default();
    for (name, value) in filled(&test.external_labels) {
        external_labels.set(&name, &value);
    }
    let settings = Settings {
        interval_ms: step_ms,
        query_offset_ms: 0,
        external_labels: external_labels.finish(),
        external_url: test.external_url.clone().unwrap_or_default(),
        ..Settings::default()
    };

    let groups = groups.iter().map(|(file, group)| {
        let group = Group { interval_ms: None, ..group.clone() };
        GroupState::new(
            &CompiledGroup::unlimited(&group, &Labels::default()),
            file,
            settings.clone(),
        )
    });
    let backend = MemoryBackend::with_default_step(step_ms);
    let mut runner =
        Runner { file, test, step_ms, backend, groups: groups.collect(), failures: Vec::new() };
    let fatal = runner.run().err();
    runner.failures.into_iter().chain(fatal).collect()
}

impl Runner<'_> {
    /// Collects the failures of cases. Any other failure ends the test.
    fn run(&mut self) -> Result<(), Failure> {
        let Test { alert_rule_test, promql_expr_test, start_timestamp, .. } = self.test;
        let times = alert_rule_test.iter().map(|case| case.eval_time.ms);
        let times = times.chain(promql_expr_test.iter().map(|case| case.eval_time.ms));
        let last_step = times.max().unwrap_or(0) / self.step_ms;
        if last_step >= EVALUATIONS_MAX {
            return Err(Failure { place: "eval_time".into(), reason: Reason::TooManyEvaluations });
        }

        let inputs = self.parse_inputs()?;
        let interval_ms = self.test.interval.or(self.step_ms);
        let mut loaded = 0;
        for step in 0..=last_step {
            let elapsed_ms = step * self.step_ms;
            let due = (elapsed_ms / interval_ms) as usize + 1;
            for (labels, items) in &inputs {
                for (at, item) in items.iter().enumerate().take(due).skip(loaded) {
                    self.load(labels, start_timestamp.ms + at as i64 * interval_ms, item)?;
                }
            }
            loaded = due;

            self.evaluate(Duration { ms: elapsed_ms })?;
            for case in
                alert_rule_test.iter().filter(|case| case.eval_time.ms / self.step_ms == step)
            {
                let place = format!("alert {:?} at {}", case.alertname, case.eval_time);
                self.failures
                    .extend(self.check_alerts(case).err().map(|reason| Failure { place, reason }));
            }
        }

        for case in promql_expr_test {
            let place = format!("query {} at {}", case.expr.trim(), case.eval_time);
            self.failures
                .extend(self.check_query(case).err().map(|reason| Failure { place, reason }));
        }
        Ok(())
    }

    /// Of series with the same labels, the last one counts.
    fn parse_inputs(&self) -> Result<BTreeMap<Labels, Vec<Item>>, Failure> {
        let mut inputs = BTreeMap::new();
        let mut total = 0;
        for input in &self.test.input_series {
            let failure = |error| Failure {
                place: format!("input series {}", input.series),
                reason: Reason::Notation(error),
            };
            let line = format!("{} {}", input.series, input.values.as_deref().unwrap_or_default());
            let (labels, items) = notation::parse_series(&line).map_err(failure)?;

            total += items.iter().map(notation::weight).sum::<usize>();
            if total > VALUES_MAX {
                return Err(failure(NotationError::TooLong));
            }
            inputs.insert(labels, items);
        }
        Ok(inputs)
    }

    fn load(&self, labels: &Labels, time_ms: i64, item: &Item) -> Result<(), Failure> {
        if let Some(Sample::Histogram(histogram, _)) = item {
            let place = || format!("input series {}", format_series(labels));
            histogram.check().map_err(|error| Failure { place: place(), reason: error.into() })?;
        }
        self.backend.insert_item(labels, time_ms, item);
        Ok(())
    }

    fn evaluate(&self, elapsed: Duration) -> Result<(), Failure> {
        for group in &self.groups {
            let time_ms = self.test.start_timestamp.ms + elapsed.ms;
            if block_on(group.evaluate(time_ms, &self.backend)).failures > 0
                && let Some(rule) = self.rules().find(|rule| !rule.last_error.is_empty())
            {
                let place = format!("rule {:?} at {elapsed}", rule.name);
                return Err(Failure { place, reason: Reason::Rule(rule.last_error) });
            }
        }

        drop(self.backend.take_notifications());
        Ok(())
    }

    fn rules(&self) -> impl Iterator<Item = RuleStatus> {
        self.groups
            .iter()
            .flat_map(|group| block_on(group.list(|_| true, &self.backend)).status.rules)
    }

    fn check_alerts(&self, case: &AlertCase) -> Result<(), Reason> {
        if case.alertname.is_empty() {
            return Err(Reason::NoAlertName);
        }

        let mut expected = Vec::new();
        for alert in &case.exp_alerts {
            let mut labels = filled(&alert.exp_labels);
            labels.insert("alertname".to_owned(), case.alertname.clone());
            expected.push(format_alert(&labels, &filled(&alert.exp_annotations)));
        }

        let mut actual = Vec::new();
        for rule in self.rules().filter(|rule| rule.name == case.alertname) {
            let firing = rule.alerts().iter().filter(|alert| alert.state == AlertState::Firing);
            actual.extend(firing.map(|alert| format_alert(&alert.labels, &alert.annotations)));
        }

        expected.sort();
        actual.sort();
        if expected == actual { Ok(()) } else { Err(Reason::Mismatch { expected, actual }) }
    }

    fn check_query(&self, case: &QueryCase) -> Result<(), Reason> {
        let time_ms = self.test.start_timestamp.ms + case.eval_time.ms;
        let mut actual = match self.backend.evaluate(&case.expr, time_ms)? {
            Value::Scalar { value, .. } => vec![Row { value, ..Row::default() }],
            Value::Vector(elements) => Vec::from_iter(elements.into_iter().map(|element| Row {
                histogram: element.histogram.as_deref().map(notation::format_histogram),
                labels: element.labels,
                value: element.value,
            })),
            Value::String { .. } | Value::Matrix(_) => return Err(Reason::NotVector),
        };
        let mut expected: Vec<_> =
            case.exp_samples.iter().map(Row::parse).collect::<Result<_, _>>()?;
        for rows in [&mut expected, &mut actual] {
            rows.sort_by(|a, b| a.labels.cmp(&b.labels));
        }

        let is_same = |(a, b): (&Row, &Row)| {
            let is_close = a.value.next_up() == b.value || a.value.next_down() == b.value;
            a.labels == b.labels
                && a.histogram == b.histogram
                && (a.value == b.value || self.file.fuzzy_compare && is_close)
        };
        if expected.len() == actual.len() && expected.iter().zip(&actual).all(is_same) {
            return Ok(());
        }

        let format = |rows: Vec<Row>| rows.into_iter().map(Row::format).collect();
        Err(Reason::Mismatch { expected: format(expected), actual: format(actual) })
    }
}

/// An expected or actual sample.
#[derive(Default)]
struct Row {
    labels: Labels,
    /// Zero beside a histogram.
    value: f64,
    histogram: Option<String>,
}

impl Row {
    fn parse(sample: &ExpectedSample) -> Result<Self, Reason> {
        let labels = notation::parse_labels(sample.labels.as_deref().unwrap_or_default())?;
        let text = sample.histogram.as_deref().unwrap_or_default();
        match &notation::parse_values(text)?[..] {
            [] => Ok(Self { labels, value: sample.value.unwrap_or(0.0), histogram: None }),
            [Some(Sample::Histogram(one, _))] => {
                Ok(Self { labels, value: 0.0, histogram: Some(notation::format_histogram(one)) })
            }
            _ => Err(Reason::NotHistogram(text.to_owned())),
        }
    }

    fn format(self) -> String {
        let value = self.histogram.unwrap_or_else(|| shortest(self.value));
        let hint =
            if self.value.is_nan() { " (which equals nothing; test x != bool x)" } else { "" };
        format!("{} {value}{hint}", format_series(&self.labels))
    }
}

fn filled(pairs: &Pairs) -> BTreeMap<String, String> {
    pairs.iter().map(|(name, value)| (name.clone(), value.clone().unwrap_or_default())).collect()
}

fn format_labels<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let pairs: Vec<_> = pairs.map(|(name, value)| format!("{name}={}", quote(value))).collect();
    format!("{{{}}}", pairs.join(", "))
}

fn format_series(labels: &Labels) -> String {
    let others = format_labels(labels.iter().filter(|(name, _)| *name != METRIC_NAME));
    format!("{}{others}", labels.get(METRIC_NAME).unwrap_or_default())
}

fn format_alert(
    labels: &BTreeMap<String, String>,
    annotations: &BTreeMap<String, String>,
) -> String {
    let mut text = format_labels(labels.iter().map(|(name, value)| (&**name, &**value)));
    text.extend(annotations.iter().map(|(name, value)| format!("\n  {name}: {}", quote(value))));
    text
}
