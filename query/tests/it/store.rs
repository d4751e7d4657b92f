//! A store of samples that is split into simulated cores.

use crate::script::{Sample, close};
use crate::state::{Starts, State};
use m3_metric::go_regex::{Captures, Regex};
use m3_metric::summary::Summary;
use m3_metric::value::Value;
use m3_metric::{Histogram, Labels, MatchOp, Matcher, slices};
use m3_query::{
    Evaluation, Fragment, FragmentEval, Partial, Pool, QueryError, QueryOutput, QueryParams, Reads,
    Samples, Selection, Step, pattern, promql,
};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

#[derive(Default)]
pub(crate) struct Store {
    series: BTreeMap<Labels, BTreeMap<i64, f64>>,
    /// The native histograms of the same series, in time order.
    histograms: BTreeMap<Labels, Vec<(i64, Histogram)>>,
    starts: Starts,
    /// The number of series that all queries together have read. The next two fields count the
    /// summaries read, and the jobs handed to other cores.
    pub(crate) series_read: Cell<u64>,
    pub(crate) summaries_read: Cell<usize>,
    pub(crate) jobs_run: Cell<u64>,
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
    /// Whether range selectors include their start, as in M3's engine and unlike in Prometheus 3.
    pub(crate) closed_windows: bool,
    /// With `promql-delayed-name-removal`.
    pub(crate) delays_names: bool,
    pub(crate) keeps_metric_names: bool,
    pub(crate) uses_starts: bool,
    /// Whether joins are narrowed, and equal fragments are read once.
    pub(crate) reads_less: bool,
    /// The least work that is handed to another core.
    pub(crate) cells_per_part: usize,
    pub(crate) counts_samples: bool,
    /// The length of time that one summary covers, where the query allows summaries. With `None`,
    /// no summaries are used.
    pub(crate) summary_ms: Option<i64>,
}

impl Default for Mode {
    fn default() -> Self {
        Self {
            samples_max: 50_000_000,
            closed_windows: false,
            delays_names: false,
            keeps_metric_names: false,
            uses_starts: true,
            reads_less: true,
            cells_per_part: 1,
            counts_samples: false,
            summary_ms: None,
        }
    }
}

impl Mode {
    pub(crate) const fn without_rewrites(self) -> Self {
        Self { reads_less: false, cells_per_part: usize::MAX, ..self }
    }
}

impl Store {
    pub(crate) fn add(&mut self, labels: &Labels, time_ms: i64, value: f64) {
        if !self.series.contains_key(labels) {
            self.series.insert(labels.clone(), BTreeMap::new());
        }
        self.series.get_mut(labels).unwrap().insert(time_ms, value);
    }

    pub(crate) fn add_histogram(&mut self, labels: &Labels, time_ms: i64, histogram: Histogram) {
        self.series.entry(labels.clone()).or_default();
        self.histograms.entry(labels.clone()).or_default().push((time_ms, histogram));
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
        match self.attempt(text, times, cores, mode) {
            Err(QueryError::Execution(_)) => {
                self.attempt(text, times, cores, mode.without_rewrites())
            }
            result => result,
        }
    }

    /// Like [`Self::query_in`], but does not retry without the query rewrites after an error. So
    /// the error may be one that only the rewritten query has.
    pub(crate) fn attempt(
        &self,
        text: &str,
        times: Times,
        cores: usize,
        mode: Mode,
    ) -> Result<QueryOutput, QueryError> {
        let Mode { samples_max, closed_windows, delays_names, keeps_metric_names, .. } = mode;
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
            uses_starts: mode.uses_starts,
            keeps_metric_names,
            ..QueryParams::range(start_ms, end_ms, step_ms)
        };
        let mut plan = promql::plan(expr, params)?.with_text(text);
        if mode.counts_samples {
            plan.count_samples();
        }
        let reads = if mode.reads_less { plan.reduce_reads() } else { Reads::default() };
        let pool = Rc::new(Pool::new(cores).with_cells_per_part(mode.cells_per_part));
        let mut partials = vec![Vec::new(); plan.fragments().len()];

        for at in reads.order(partials.len()) {
            let awaited = &mut partials[reads.waits_for(at).unwrap_or(at)];
            partials[at] = if reads.is_copy(at, awaited) {
                self.complete(Partial::copy_all(awaited, &pool), &pool)
            } else {
                let fragment = reads.fragment(at, &plan.fragments()[at], awaited);
                self.read(&fragment, cores, &pool, mode.summary_ms)?
            };
        }

        let mut evaluation = Evaluation::with_pool(plan, partials, Rc::clone(&pool), false);
        loop {
            match evaluation.step() {
                Step::Done(result) => return result,
                Step::Yield => self.run_jobs(&pool),
            }
        }
    }

    fn complete<F: Future>(&self, work: F, pool: &Pool) -> F::Output {
        let mut work = std::pin::pin!(work);
        loop {
            match slices::resume(work.as_mut()) {
                Some(output) => return output,
                None => self.run_jobs(pool),
            }
        }
    }

    fn run_jobs(&self, pool: &Pool) {
        for job in pool.take_jobs().into_iter().rev() {
            self.jobs_run.update(|count| count + 1);
            slices::complete(job());
        }
    }

    fn read(
        &self,
        fragment: &Fragment,
        cores: usize,
        pool: &Pool,
        summary_ms: Option<i64>,
    ) -> Result<Vec<Partial>, QueryError> {
        let Selection { matchers, start_ms, end_ms, .. } = &fragment.selection;
        // Odd cores act as cores of another node, and get the fragment through its wire encoding.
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
            let mut floats: Vec<(i64, f64)> = wanted.map(|(ms, value)| (*ms, *value)).collect();

            // Distributed unevenly, so that no two cores have similar shares.
            let core = (i * i + i / 3) % cores;
            let all = self.histograms.get(labels).map(Vec::as_slice).unwrap_or_default();
            let from = all.partition_point(|(time, _)| *time < *start_ms);
            let to = all.partition_point(|(time, _)| *time <= *end_ms).max(from);
            let starts = self.starts.get(labels).map(Vec::as_slice).unwrap_or_default();
            let histograms = &all[from..to];
            let summaries = summary_ms.map_or_else(Vec::new, |length_ms| {
                take_summaries(fragment, &mut floats, starts, length_ms)
            });
            self.summaries_read.update(|count| count + summaries.len());

            let (times, values): (Vec<i64>, Vec<f64>) = floats.into_iter().unzip();
            let floats = Samples::of_floats(&times, &values);
            let samples = Samples { histograms, starts, summaries: &summaries, ..floats };
            self.series_read.update(|count| count + 1);
            evals[core].push(labels.as_bytes(), &samples)?;
        }

        let mut partials = Vec::from_iter(evals.into_iter().map(FragmentEval::finish));
        self.complete(
            Partial::merge_groups(partials.iter_mut().skip(1).step_by(2).collect(), pool),
            pool,
        );
        partials
            .iter_mut()
            .skip(1)
            .step_by(2)
            .for_each(|partial| *partial = returned(fragment, partial));
        Ok(partials)
    }
}

/// Divides `floats` into spans of `length_ms`. Where the fragment allows it, removes the floats of
/// a span and returns their summary instead.
fn take_summaries(
    fragment: &Fragment,
    floats: &mut Vec<(i64, f64)>,
    starts: &[(i64, i64)],
    length_ms: i64,
) -> Vec<Summary> {
    let Some(edges) = fragment.window_edges() else { return Vec::new() };
    let all = std::mem::take(floats);
    let mut summaries = Vec::new();

    for part in all.chunk_by(|a, b| a.0.div_euclid(length_ms) == b.0.div_euclid(length_ms)) {
        let (times, values): (Vec<i64>, Vec<f64>) = part.iter().copied().unzip();
        let is_allowed = !edges.divide(times[0], times[times.len() - 1])
            && starts.iter().all(|(ms, _)| !times.contains(ms));
        match Summary::of(&times, &values).filter(|_| is_allowed) {
            Some(summary) => summaries.push(summary),
            None => floats.extend_from_slice(part),
        }
    }
    summaries
}

/// Most memory of a message between nodes.
const MESSAGE_MEMORY_MAX: usize = 1 << 30;

/// The fragment after encoding and decoding, as another node receives it.
fn sent(fragment: &Fragment) -> Fragment {
    let mut bytes = Vec::new();
    fragment.encode(&mut bytes);
    Fragment::decode(&bytes, MESSAGE_MEMORY_MAX).unwrap()
}

/// A partial result after encoding and decoding, as it arrives from another node.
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

/// Whether two histograms have the same layout, and counts and sums equal up to `epsilon`.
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
