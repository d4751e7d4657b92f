//! Many long windows of a series, and many groups: the evaluation pauses, and the result is the
//! same.

use crate::script::Sample;
use crate::state::{Starts, State};
use crate::store::{Store, Times};
use m3_metric::value::Value;
use m3_metric::{Histogram, Labels};
use m3_query::{Evaluation, FragmentEval, Plan, QueryParams, Samples, Step, promql};
use m3_testing::Random;

/// Samples of a series, a second apart; also the steps of a query.
const COUNT: i64 = 2000;

const OF_FLOATS: [&str; 16] = [
    "quantile_over_time(0.5, m[20m])",
    "mad_over_time(m[20m])",
    "stddev_over_time(m[20m])",
    "stdvar_over_time(m[20m])",
    "changes(m[20m])",
    "resets(m[20m])",
    "rate(m[20m])",
    "increase(m[20m])",
    "deriv(m[20m])",
    "predict_linear(m[20m], 60)",
    "double_exponential_smoothing(m[20m], 0.5, 0.5)",
    "ts_of_max_over_time(m[20m])",
    "ts_of_min_over_time(m[20m])",
    "rate(m[20m] anchored)",
    "changes(m[20m] anchored)",
    "sum(quantile_over_time(0.5, m[20m]))",
];
const OF_HISTOGRAMS: [&str; 4] =
    ["rate(m[20m])", "sum_over_time(m[20m])", "changes(m[20m])", "rate(m[20m] anchored)"];

/// A series with histograms from sample `histograms_from` on. Every other value is a reset.
struct Long {
    times: Vec<i64>,
    values: Vec<f64>,
    histograms: Vec<(i64, Histogram)>,
}

impl Long {
    fn new(name: &str, histograms_from: i64) -> Self {
        let mut random = Random::or_seed(name, 1);
        let times: Vec<i64> = (0..histograms_from).map(|at| at * 1000).collect();
        let values = times.iter().map(|_| f64::from(random.below(1000))).collect();
        let histogram = |at: i64| {
            let count = f64::from(random.below(1000));
            let positive = vec![(1, count)];
            (at * 1000, Histogram { count, sum: count, positive, ..Histogram::default() })
        };
        Self { times, values, histograms: (histograms_from..COUNT).map(histogram).collect() }
    }

    fn store(&self) -> Store {
        let floats = self.times.iter().zip(&self.values).map(|(ms, v)| (*ms, Sample::Float(*v)));
        let histograms = self.histograms.iter();
        let histograms =
            histograms.map(|(ms, h)| (*ms, Sample::Histogram(h.clone().into(), false)));
        let state = State::from([(labels(), floats.chain(histograms).collect())]);
        Store::of(&state, &Starts::default())
    }

    /// How often the only fragment of a query pauses.
    fn pauses(&self, text: &str) -> usize {
        let mut eval = FragmentEval::new(&plan(text).fragments()[0]);
        let floats = Samples::of_floats(&self.times, &self.values);
        let samples = Samples { histograms: &self.histograms, ..floats };
        let push = || {
            eval.push_some(labels().as_bytes(), &samples).unwrap();
            eval.has_steps_left().then_some(())
        };
        let pauses = std::iter::from_fn(push).count();
        assert_eq!(eval.finish().series_fetched, 1, "{text}");
        pauses
    }
}

fn labels() -> Labels {
    Labels::from_pairs([("__name__", "m")]).unwrap()
}

fn plan(text: &str) -> Plan {
    let params = QueryParams::range(0, COUNT * 1000, 1000);
    promql::plan(promql::parse(text).unwrap(), params).unwrap()
}

/// All steps at once have the results of fifty at a time, which need no pause.
fn assert_equal_to_short_queries(store: &Store, text: &str) {
    let evaluate_range = |from: i64, to: i64| {
        let times = Times::Range { start_ms: from * 1000, end_ms: (to - 1) * 1000, step_ms: 1000 };
        let Value::Matrix(mut all) = store.query(text, times, 1).unwrap().value else { panic!() };
        all.pop().unwrap_or_default()
    };
    let whole = evaluate_range(0, COUNT);
    let mut points = Vec::new();
    let mut histograms = Vec::new();
    for part in (0..COUNT).step_by(50).map(|from| evaluate_range(from, from + 50)) {
        points.extend(part.points);
        histograms.extend(part.histograms);
    }

    assert!(points.len() + histograms.len() > 700, "{text}");
    assert!(whole.points == points && whole.histograms == histograms, "{text}");
}

#[test]
fn a_core_pauses_within_a_series() {
    for (histograms_from, texts) in
        [(COUNT, &OF_FLOATS[..]), (0, &OF_HISTOGRAMS), (COUNT / 2, &OF_HISTOGRAMS)]
    {
        let long = Long::new("a_core_pauses_within_a_series", histograms_from);
        let store = long.store();
        for text in texts {
            assert!(long.pauses(text) >= 3, "{text}");
            assert_equal_to_short_queries(&store, text);
        }
    }
}

#[test]
fn sums_pause_only_if_each_has_to_be_added_up() {
    let mut long = Long::new("sums_pause_only_if_each_has_to_be_added_up", COUNT);
    assert_eq!(long.pauses("avg_over_time(m[20m])"), 0);
    long.values[0] = f64::INFINITY;
    assert!(long.pauses("avg_over_time(m[20m])") >= 3);
    assert_equal_to_short_queries(&long.store(), "sum_over_time(m[20m])");
}

#[test]
fn a_function_over_a_subquery_pauses_within_a_series() {
    let mut evaluation = Evaluation::new(plan("mad_over_time(vector(time())[20m:1s])"), Vec::new());
    let pauses = std::iter::repeat_with(|| evaluation.step());
    assert!(pauses.take_while(|step| matches!(step, Step::Yield)).count() >= 8);

    let mut store = Long::new("a_function_over_a_subquery_pauses", COUNT).store();
    assert_equal_to_short_queries(&store, "mad_over_time(m[20m:1s])");
    // Each of several series gets its own results.
    store.add(&Labels::from_pairs([("__name__", "m"), ("other", "1")]).unwrap(), 0, 7.0);
    assert_equal_to_short_queries(&store, "sum(quantile_over_time(0.5, m[20m:1s]))");
}

#[test]
fn many_groups_are_charged_for_and_merged_with_pauses() {
    const GROUPS: usize = 20_000;
    for text in ["sum by (n) (m)", "topk by (n) (1, m)", "sum_over_time({n!=''}[1m])"] {
        let params = QueryParams { instant: true, ..QueryParams::range(0, 0, 1) };
        let plan = promql::plan(promql::parse(text).unwrap(), params).unwrap();

        let of_core = |core: &str| {
            let mut eval = FragmentEval::new(&plan.fragments()[0]);
            for n in (0..GROUPS).map(|n| (n * 7919 % GROUPS).to_string()) {
                let labels =
                    Labels::from_pairs([("__name__", "m"), ("n", &n), ("o", core)]).unwrap();
                eval.push(labels.as_bytes(), &Samples::of_floats(&[0], &[1.0])).unwrap();
            }
            assert!(eval.held_bytes() > 100 * GROUPS as u64, "{text}");
            eval.finish()
        };
        let partials = vec![vec![of_core("a"), of_core("b")]];
        let mut evaluation = Evaluation::new(plan, partials);
        let mut pauses = 0;

        let output = loop {
            match evaluation.step() {
                Step::Yield => pauses += 1,
                Step::Done(output) => break output.unwrap(),
            }
        };
        assert!(pauses >= 10, "{text}: {pauses}");

        let Value::Vector(all) = output.value else { panic!("{text}") };
        assert!(all.is_sorted_by_key(|one| one.labels.get("n")), "{text}");

        let copies = if text.starts_with("topk") { 1 } else { 2 };
        assert_eq!(
            all.iter().map(|one| one.value).sum::<f64>(),
            (copies * GROUPS) as f64,
            "{text}"
        );
    }
}

#[test]
fn no_step_of_an_evaluation_allocates_for_each_row() {
    const ROWS: u64 = 30_000;
    for text in [
        "m",
        "m[1m]",
        "m[1m:30s]",
        "-m",
        "m / m",
        "m or m",
        "m * on () group_left vector(2)",
        "sum by (n) (m)",
        "sum by (n) (-m)",
        "topk by (n) (1, -m)",
        "quantile by (n) (0.5, m)",
        "count_values by (n) ('v', m)",
        "histogram_quantile(0.5, m)",
        "sort(m)",
        "info(m)",
    ] {
        let params = QueryParams { instant: true, ..QueryParams::range(0, 0, 1) };
        let plan = promql::plan(promql::parse(text).unwrap(), params).unwrap();
        let partials = plan.fragments().iter().map(|fragment| {
            let mut eval = FragmentEval::new(fragment);
            for n in (0..ROWS).map(|n| (n * 7919 % ROWS).to_string()) {
                let pairs = [("__name__", "m"), ("le", "+Inf"), ("n", &n)];
                let labels = Labels::from_pairs(pairs).unwrap();
                eval.push(labels.as_bytes(), &Samples::of_floats(&[0], &[1.0])).unwrap();
            }
            vec![eval.finish()]
        });
        let partials = partials.collect();

        let mut evaluation = Evaluation::new(plan, partials);
        let output = loop {
            let (step, used) = m3_testing::heap::measure(|| evaluation.step());
            assert!(used.allocations < ROWS / 2, "{text}: {}", used.allocations);
            if let Step::Done(output) = step {
                break output.unwrap();
            }
        };

        let count = match output.value {
            Value::Vector(elements) => elements.len(),
            Value::Matrix(series) => series.len(),
            other => panic!("{text}: {other:?}"),
        };
        assert_eq!(count as u64, ROWS, "{text}");
    }
}
