//! Runs scripts: our own, which must all pass, and Prometheus' own, whose counts stand in the
//! README.
//!
//! Prometheus runs its scripts with delayed name removal, an experimental feature. So do we; then
//! once more without it, as nearly everyone uses it.

use crate::script::{Command, EPSILON, Eval, Item, Sample, close, read, scripts_in};
use crate::state::{Starts, State, load, load_starts};
use crate::store::{Mode, Store, Times, close_histograms, same};
use m3_metric::value::{Element, Series, Value};
use m3_metric::{Histogram, Labels};
use m3_query::{QueryError, QueryOutput};
use std::path::Path;

/// A script of ours for the feature.
const OWN_DELAYED: &str = "delayed_names.test";

#[derive(Default, Debug, Clone, Copy, PartialEq, Eq)]
struct Counts {
    passed: usize,
    /// Evaluations that passed only with delayed name removal.
    delayed: usize,
    failed: usize,
}

impl Counts {
    /// A row of the table in the README.
    fn row(self, name: &str) -> String {
        let Self { passed, delayed, .. } = self;
        format!("| {name} | {passed} | {delayed} |")
    }
}

#[test]
fn own_scripts() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("scripts");
    let mut failures = Vec::new();
    let mut total = 0;
    for path in scripts_in(&folder) {
        let is_delayed = path.ends_with(OWN_DELAYED);
        let counts = run(&path, &[is_delayed], &mut failures);
        total += counts.passed + counts.failed;
    }

    assert!(total > 0, "no scripts in {}", folder.display());
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// `M3RING_VERBOSE=1` prints the table for the README.
#[test]
fn prometheus_scripts() {
    let Some(folder) = m3_testing::shared("promqltest") else { return };
    let mut failures = Vec::new();
    let mut all = Counts::default();
    let mut rows = Vec::new();
    for path in scripts_in(&folder) {
        let counts = run(&path, &[true, false], &mut failures);
        rows.push(counts.row(&path.file_name().unwrap().to_string_lossy()));
        all.passed += counts.passed;
        all.delayed += counts.delayed;
    }

    rows.push(all.row("all"));
    if std::env::var_os("M3RING_VERBOSE").is_some() {
        rows.iter().for_each(|row| println!("{row}"));
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));

    let readme = Path::new(env!("CARGO_MANIFEST_DIR")).join("README.md");
    let readme = std::fs::read_to_string(readme).unwrap();
    let other: Vec<_> = rows.iter().filter(|row| !readme.contains(row.as_str())).collect();
    assert!(other.is_empty(), "query/README.md has other counts than {other:#?}");
}

/// Runs a script; each evaluation once without and with delayed names, as `modes` says.
fn run(path: &Path, modes: &[bool], failures: &mut Vec<String>) -> Counts {
    let text = std::fs::read_to_string(path).unwrap();
    let name = path.file_name().unwrap().to_string_lossy();
    let mut state = State::new();
    let mut starts = Starts::new();
    let mut store = Store::default();
    let mut counts = Counts::default();

    for command in read(&text) {
        match command {
            Command::Clear => {
                state = State::new();
                starts = Starts::new();
                store = Store::default();
            }
            Command::Load { step_ms, series, with_native, starts: given } => {
                load(&mut state, step_ms, &series, with_native);
                load_starts(&mut starts, step_ms, &given);
                store = Store::of(&state, &starts);
            }
            Command::Eval(eval) => {
                let needs_delay = eval.needs_delayed_names(&name);
                let modes = modes.iter().filter(|delays_names| **delays_names || !needs_delay);
                let evaluate = |delays_names: &bool| {
                    let mode = Mode { delays_names: *delays_names, ..Mode::default() };
                    evaluate(&store, &eval, mode).map_err(|why| (mode, why))
                };

                match modes.map(evaluate).collect::<Result<Vec<()>, _>>() {
                    Ok(_) => {
                        counts.passed += 1;
                        counts.delayed += usize::from(needs_delay);
                    }
                    Err((Mode { delays_names, .. }, why)) => {
                        counts.failed += 1;
                        let place = format!("{name}:{}, delayed: {delays_names}", eval.line);
                        failures.push(format!("{place}: {}\n    {why}", eval.query));
                    }
                }
            }
        }
    }

    counts
}

fn evaluate(store: &Store, eval: &Eval, mode: Mode) -> Result<(), String> {
    let times = match eval.step_ms {
        None => Times::Instant(eval.start_ms),
        Some(step_ms) => Times::Range { start_ms: eval.start_ms, end_ms: eval.end_ms, step_ms },
    };
    let result = store.query_in(&eval.query, times, 1, mode);

    for cores in [2, 3] {
        let other = store.query_in(&eval.query, times, cores, mode);
        let equal = match (&result, &other) {
            (Ok(a), Ok(b)) => {
                same(&a.value, &b.value, 1e-12) && a.warnings == b.warnings && a.infos == b.infos
            }
            (Err(a), Err(b)) => a == b,
            _ => false,
        };

        if !equal {
            return Err(format!("{cores} cores return {other:?}, one {result:?}"));
        }
    }

    check(eval, &result, mode)?;
    if eval.step_ms.is_none() && eval.points.is_none() && eval.text.is_none() && !eval.ordered {
        check_as_range(store, eval, &result, mode)?;
    }
    Ok(())
}

/// An instant query must give what a range query gives in its middle.
fn check_as_range(
    store: &Store,
    eval: &Eval,
    result: &Result<QueryOutput, QueryError>,
    mode: Mode,
) -> Result<(), String> {
    let Ok(output) = result else { return Ok(()) };
    if matches!(output.value, Value::Matrix(_) | Value::String { .. }) {
        return Ok(());
    }

    // If the query's own range is visible, the two differ by nature.
    if ["start()", "end()", "range()", "step()", "sort"].iter().any(|w| eval.query.contains(w)) {
        return Ok(());
    }

    let at = eval.start_ms;
    let times = Times::Range { start_ms: at - 60_000, end_ms: at + 60_000, step_ms: 60_000 };

    // A neighboring step may fail where this one does not.
    let Ok(range) = store.query_in(&eval.query, times, 2, mode) else { return Ok(()) };
    let Value::Matrix(series) = range.value else { return Err("no matrix".to_owned()) };
    let middle = series.into_iter().filter_map(|one| {
        let point = one.points.iter().find(|point| point.0 == at).map(|point| point.1);
        let histogram = one.histograms.into_iter().find(|found| found.0 == at);
        let histogram = histogram.map(|found| Box::new(found.1));
        let value = point.or(histogram.is_some().then_some(0.0))?;
        Some(Element { labels: one.labels, time_ms: at, value, histogram })
    });

    let ours = match output.value.clone() {
        Value::Vector(elements) => elements,
        Value::Scalar { value, .. } => {
            vec![Element { labels: Labels::default(), time_ms: at, value, histogram: None }]
        }
        _ => return Ok(()),
    };

    let sorted = |mut elements: Vec<Element>| {
        elements.sort_by(|a, b| a.labels.cmp(&b.labels));
        Value::Vector(elements)
    };
    let middle = sorted(middle.collect());
    let ours = sorted(ours);
    if same(&middle, &ours, EPSILON) {
        Ok(())
    } else {
        Err(format!("as a range {middle:?}, as an instant {ours:?}"))
    }
}

fn check(eval: &Eval, result: &Result<QueryOutput, QueryError>, mode: Mode) -> Result<(), String> {
    let output = match (&eval.fail, result) {
        (Some(_), Ok(output)) => return Err(format!("should fail, gives {:?}", output.value)),
        (None, Err(error)) => return Err(format!("fails: {error}")),
        (Some(message), Err(error)) => {
            let text = error.to_string();
            return if message.fits(&text, mode.delays_names) {
                Ok(())
            } else {
                Err(format!("{text} is not {message:?}"))
            };
        }
        (None, Ok(output)) => output,
    };

    eval.check_notes(&output.warnings, &output.infos, mode.delays_names)?;
    check_value(eval, &output.value)
}

fn check_value(eval: &Eval, value: &Value) -> Result<(), String> {
    let wrong = || Err(format!("gives {value:?}"));
    match value {
        Value::String { text, .. } => {
            if eval.text.as_ref() == Some(text) {
                Ok(())
            } else {
                wrong()
            }
        }
        Value::Scalar { value: number, .. } => match eval.number {
            Some(expected) if close(*number, expected, EPSILON) => Ok(()),
            _ => wrong(),
        },
        Value::Vector(elements) => {
            if eval.number.is_some() || elements.len() != eval.series.len() {
                return wrong();
            }

            for (i, (labels, items)) in eval.series.iter().enumerate() {
                let expected = items.first().cloned().flatten();
                let found = if eval.ordered {
                    elements.get(i).filter(|e| e.labels == *labels)
                } else {
                    elements.iter().find(|e| e.labels == *labels)
                };

                let is_right = found.is_some_and(|found| {
                    is_expected(found.value, found.histogram.as_deref(), expected.as_ref())
                });
                if !is_right {
                    return Err(format!("{labels:?} should be {expected:?}: {elements:?}"));
                }
            }

            Ok(())
        }
        Value::Matrix(series) => {
            if eval.number.is_some() || series.len() != eval.series.len() {
                return wrong();
            }

            let (start_ms, step_ms) =
                eval.points.unwrap_or((eval.start_ms, eval.step_ms.unwrap_or(1)));
            for (labels, items) in &eval.series {
                let Some(found) = series.iter().find(|s| s.labels == *labels) else {
                    return wrong();
                };
                check_points(found, items, start_ms, step_ms)
                    .map_err(|why| format!("{labels:?}: {why}"))?;
            }

            Ok(())
        }
    }
}

fn is_expected(value: f64, histogram: Option<&Histogram>, expected: Option<&Sample>) -> bool {
    match (expected, histogram) {
        (Some(Sample::Float(expected)), None) => close(value, *expected, EPSILON),
        (Some(Sample::Histogram(expected, is_hinted)), Some(found)) => {
            close_histograms(expected, found, EPSILON)
                && (!is_hinted || expected.reset_hint == found.reset_hint)
        }
        _ => false,
    }
}

fn check_points(found: &Series, items: &[Item], start_ms: i64, step_ms: i64) -> Result<(), String> {
    let mut expected = (0i64..).zip(items).filter(|(_, item)| item.is_some());
    let floats = found.points.iter().map(|(time, value)| (*time, *value, None));
    let histograms = found.histograms.iter().map(|(time, found)| (*time, 0.0, Some(found)));
    let mut all: Vec<_> = floats.chain(histograms).collect();
    all.sort_by_key(|(time, ..)| *time);

    let same = all.iter().all(|(time, value, histogram)| {
        expected.next().is_some_and(|(at, item)| {
            *time == start_ms + at * step_ms && is_expected(*value, *histogram, item.as_ref())
        })
    });
    if same && expected.next().is_none() { Ok(()) } else { Err(format!("{all:?} not {items:?}")) }
}
