//! A store of samples that is split into simulated cores.

use crate::script::{Sample, close};
use crate::state::{Starts, State};
use m3_metric::go_regex::{Captures, Regex};
use m3_metric::value::Value;
use m3_metric::{Histogram, Labels, MatchOp, Matcher, slices};
use m3_query::{
    Evaluation, Fragment, FragmentEval, Partial, QueryError, QueryOutput, QueryParams, Samples,
    Selection, Step, pattern, promql,
};
use std::collections::BTreeMap;

#[derive(Default)]
pub(crate) struct Store {
    series: BTreeMap<Labels, BTreeMap<i64, f64>>,
    /// The native histograms of the same series, in time order.
    histograms: BTreeMap<Labels, Vec<(i64, Histogram)>>,
    starts: Starts,
}

/// The times of a query.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Times {
    Instant(i64),
    Range { start_ms: i64, end_ms: i64, step_ms: i64 },
}

/// The settings with which a query is evaluated.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Mode {
    pub(crate) samples_max: u64,
    /// As M3's engine does it, not as Prometheus 3.
    pub(crate) closed_windows: bool,
    /// With `promql-delayed-name-removal`.
    pub(crate) delays_names: bool,
    pub(crate) keeps_metric_names: bool,
}

impl Default for Mode {
    fn default() -> Self {
        Self {
            samples_max: 50_000_000,
            closed_windows: false,
            delays_names: false,
            keeps_metric_names: false,
        }
    }
}

impl Store {
    pub(crate) fn add(&mut self, labels: &Labels, time_ms: i64, value: f64) {
        if !self.series.contains_key(labels) {
            self.series.insert(labels.clone(), BTreeMap::new());
        }
        self.series.get_mut(labels).unwrap().insert(time_ms, value);
    }

    /// A store with the samples of a script.
    pub(crate) fn of(state: &State, starts: &Starts) -> Self {
        let mut store = Self { starts: starts.clone(), ..Self::default() };
        for (labels, samples) in state {
            let floats = store.series.entry(labels.clone()).or_default();
            let mut histograms = Vec::new();
            for (time_ms, sample) in samples {
                match sample {
                    Sample::Float(value) => drop(floats.insert(*time_ms, *value)),
                    Sample::Histogram(histogram, _) => {
                        histograms.push((*time_ms, (**histogram).clone()));
                    }
                }
            }

            if !histograms.is_empty() {
                store.histograms.insert(labels.clone(), histograms);
            }
        }

        store
    }

    /// Evaluates a query with the series distributed over `cores`.
    pub(crate) fn query(
        &self,
        text: &str,
        times: Times,
        cores: usize,
    ) -> Result<QueryOutput, QueryError> {
        self.query_in(text, times, cores, Mode::default())
    }

    /// Like [`Self::query`], with at most `samples_max` samples.
    pub(crate) fn query_within(
        &self,
        text: &str,
        times: Times,
        cores: usize,
        samples_max: u64,
    ) -> Result<QueryOutput, QueryError> {
        self.query_in(text, times, cores, Mode { samples_max, ..Mode::default() })
    }

    /// Like [`Self::query`], with M3's windows if `closed_windows`, else with Prometheus 3's.
    pub(crate) fn query_as(
        &self,
        text: &str,
        times: Times,
        cores: usize,
        closed_windows: bool,
    ) -> Result<QueryOutput, QueryError> {
        self.query_in(text, times, cores, Mode { closed_windows, ..Mode::default() })
    }

    /// Like [`Self::query`], in any mode.
    pub(crate) fn query_in(
        &self,
        text: &str,
        times: Times,
        cores: usize,
        mode: Mode,
    ) -> Result<QueryOutput, QueryError> {
        let Mode { samples_max, closed_windows, delays_names, keeps_metric_names } = mode;
        let expr = promql::parse(text)?;
        let (start_ms, end_ms, step_ms, instant) = match times {
            Times::Instant(at) => (at, at, 1, true),
            Times::Range { start_ms, end_ms, step_ms } => (start_ms, end_ms, step_ms, false),
        };

        let params = QueryParams {
            instant,
            samples_max,
            closed_windows,
            delays_names,
            uses_starts: true,
            keeps_metric_names,
            ..QueryParams::range(start_ms, end_ms, step_ms)
        };
        let plan = promql::plan(expr, params)?.with_text(text);
        let mut partials = Vec::new();

        for fragment in plan.fragments() {
            let Selection { matchers, start_ms, end_ms, .. } = &fragment.selection;
            // Every other core belongs to another node.
            let sent = sent(fragment);
            let fragment_of = |core| if core % 2 == 1 { &sent } else { fragment };
            let mut evals: Vec<FragmentEval> =
                (0..cores).map(|core| FragmentEval::new(fragment_of(core))).collect();
            let matchers: Vec<_> = matchers.iter().map(Compiled::new).collect();

            for (i, (labels, samples)) in self.series.iter().enumerate() {
                if !matchers.iter().all(|m| m.matches(labels)) {
                    continue;
                }
                let wanted = samples.range(*start_ms..=*end_ms.max(start_ms));
                let (times, values): (Vec<i64>, Vec<f64>) = wanted.unzip();

                // Distributed unevenly, so that no two cores have similar shares.
                let core = (i * i + i / 3) % cores;
                let all = self.histograms.get(labels).map(Vec::as_slice).unwrap_or_default();
                let from = all.partition_point(|(time, _)| *time < *start_ms);
                let to = all.partition_point(|(time, _)| *time <= *end_ms).max(from);
                let starts = self.starts.get(labels).map(Vec::as_slice).unwrap_or_default();
                let histograms = &all[from..to];
                let samples = Samples { histograms, starts, ..Samples::of_floats(&times, &values) };
                evals[core].push(labels.as_bytes(), &samples)?;
            }

            let partials_of_cores = evals.into_iter().enumerate().map(|(core, eval)| {
                let partial = eval.finish();
                if core % 2 == 1 { returned(fragment, &partial) } else { partial }
            });
            partials.push(partials_of_cores.collect());
        }

        let mut evaluation = Evaluation::new(plan, partials);
        loop {
            if let Step::Done(result) = evaluation.step() {
                return result;
            }
        }
    }
}

/// Most memory of a message between nodes.
const MESSAGE_MEMORY_MAX: usize = 1 << 30;

/// The fragment as another node reads it.
fn sent(fragment: &Fragment) -> Fragment {
    let mut bytes = Vec::new();
    fragment.encode(&mut bytes);
    Fragment::decode(&bytes, MESSAGE_MEMORY_MAX).unwrap()
}

/// A partial result of another node as this one decodes it.
fn returned(fragment: &Fragment, partial: &Partial) -> Partial {
    let mut bytes = Vec::new();
    slices::complete(partial.encode(&mut bytes));
    Partial::decode(fragment, &bytes, MESSAGE_MEMORY_MAX).unwrap()
}

struct Compiled {
    matcher: Matcher,
    regex: Option<Regex>,
}

impl Compiled {
    fn new(matcher: &Matcher) -> Self {
        let is_regex = matches!(matcher.op, MatchOp::Regex | MatchOp::NotRegex);
        let regex = is_regex.then(|| pattern::compile(&matcher.value, Captures::Drop).unwrap());
        Self { matcher: matcher.clone(), regex }
    }

    fn matches(&self, labels: &Labels) -> bool {
        let value = labels.get(&self.matcher.name).unwrap_or_default();
        match self.matcher.op {
            MatchOp::Equal => value == self.matcher.value,
            MatchOp::NotEqual => value != self.matcher.value,
            MatchOp::Regex => self.regex.as_ref().unwrap().is_match_unlimited(value),
            MatchOp::NotRegex => !self.regex.as_ref().unwrap().is_match_unlimited(value),
        }
    }
}

/// Whether two histograms have the same layout and counts that are equal up to `epsilon`.
pub(crate) fn close_histograms(a: &Histogram, b: &Histogram, epsilon: f64) -> bool {
    let side = |a: &[(i32, f64)], b: &[(i32, f64)]| {
        a.len() == b.len() && a.iter().zip(b).all(|(a, b)| a.0 == b.0 && close(a.1, b.1, epsilon))
    };
    a.schema == b.schema
        && a.bounds == b.bounds
        && a.zero_threshold == b.zero_threshold
        && [(a.count, b.count), (a.sum, b.sum), (a.zero_count, b.zero_count)]
            .iter()
            .all(|(a, b)| close(*a, *b, epsilon))
        && side(&a.positive, &b.positive)
        && side(&a.negative, &b.negative)
}

/// Whether two values are equal up to `epsilon`, including their order.
pub(crate) fn same(a: &Value, b: &Value, epsilon: f64) -> bool {
    let histograms = |a: &Histogram, b: &Histogram| {
        close_histograms(a, b, epsilon) && a.reset_hint == b.reset_hint
    };
    match (a, b) {
        (Value::Scalar { value: a, .. }, Value::Scalar { value: b, .. }) => close(*a, *b, epsilon),
        (Value::String { text: a, .. }, Value::String { text: b, .. }) => a == b,
        (Value::Vector(a), Value::Vector(b)) => {
            a.len() == b.len()
                && a.iter().zip(b).all(|(a, b)| {
                    a.labels == b.labels
                        && a.time_ms == b.time_ms
                        && match (&a.histogram, &b.histogram) {
                            (Some(a), Some(b)) => histograms(a, b),
                            (None, None) => close(a.value, b.value, epsilon),
                            _ => false,
                        }
                })
        }
        (Value::Matrix(a), Value::Matrix(b)) => {
            a.len() == b.len()
                && a.iter().zip(b).all(|(a, b)| {
                    let points = a.points.iter().zip(&b.points);
                    let pairs = a.histograms.iter().zip(&b.histograms);
                    a.labels == b.labels
                        && a.points.len() == b.points.len()
                        && a.histograms.len() == b.histograms.len()
                        && points.into_iter().all(|(a, b)| a.0 == b.0 && close(a.1, b.1, epsilon))
                        && pairs.into_iter().all(|(a, b)| a.0 == b.0 && histograms(&a.1, &b.1))
                })
        }
        _ => false,
    }
}
