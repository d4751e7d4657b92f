//! A [`Storage`] in memory, and shorthands for the unit tests of functions.
//!
//! The step is 10 s, and a request starts at time 0 unless a test changes [`Memory::request`].

use crate::error::{Error, Result};
use crate::glob::node_label;
use crate::reduce::Reducer;
use crate::series::{Range, Series};
use crate::settings::{Request, Settings};
use crate::storage::{Fetch, Fetched, LocalFuture, Operation, Output, Row, Selection, Storage};
use m3_metric::{Labels, LabelsBuilder, MatchOp, Matcher};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::task::{Context, Poll, Waker};

pub(crate) const STEP_MS: i64 = 10_000;
pub(crate) const NULL: f64 = f64::NAN;

#[derive(Default)]
pub(crate) struct Memory {
    pub(crate) request: Request,
    pub(crate) settings: Settings,
    pub(crate) declines_groups: bool,
    pub(crate) bytes_max: usize,
    pub(crate) bytes: Cell<usize>,
    pub(crate) fetches: RefCell<Vec<(Range, Output)>>,
    series: Vec<Row>,
}

impl Memory {
    /// Takes names such as `a.b;tag=value`, and values from time 0 on. The request covers the
    /// longest series.
    pub(crate) fn new(series: &[(&str, &[f64])]) -> Self {
        let steps = series.iter().map(|(_, values)| values.len()).max().unwrap_or(6);
        let end_ms = steps as i64 * STEP_MS;
        let range = Range { start_ms: 0, end_ms };
        let row = |(name, values): &(&str, &[f64])| Row {
            labels: labels(name),
            start_ms: 0,
            step_ms: STEP_MS,
            values: values.to_vec(),
        };

        Self {
            request: Request { range, now_ms: end_ms, ..Request::default() },
            bytes_max: 256 << 20,
            series: series.iter().map(row).collect(),
            ..Self::default()
        }
    }

    pub(crate) fn render(&self, target: &str) -> Result<Vec<Series>> {
        self.bytes.set(0);
        let request = Request { targets: vec![target.to_owned()], ..self.request.clone() };
        run(crate::eval::render(self, &self.settings, &request))
    }

    /// One line for each series, such as `a.b: 1 - 2.5`, where `-` is null; or the error.
    pub(crate) fn show(&self, target: &str) -> String {
        let value = |value: &f64| match value.is_nan() {
            true => " -".to_owned(),
            false => format!(" {}", (value * 1e6).round() / 1e6),
        };
        let line = |series: &Series| {
            format!("{}:{}", series.name, series.values.iter().map(value).collect::<String>())
        };
        match self.render(target) {
            Ok(all) => all.iter().map(line).collect::<Vec<_>>().join("\n"),
            Err(error) => error.to_string(),
        }
    }

    /// Takes targets, each with what [`show`](Self::show) must give for it.
    #[track_caller]
    pub(crate) fn assert_shows(&self, cases: &[(&str, &str)]) {
        for (target, expected) in cases {
            assert_eq!(self.show(target), *expected, "{target}");
        }
    }

    /// Takes targets, each with a part of its error.
    #[track_caller]
    pub(crate) fn assert_rejects(&self, cases: &[(&str, &str)]) {
        for (target, part) in cases {
            let error = self.render(target).expect_err(target).to_string();
            assert!(error.contains(part), "{target}: {error}");
        }
    }

    /// The names of the resulting series, separated by ` | `; or the error.
    pub(crate) fn names(&self, target: &str) -> String {
        match self.render(target) {
            Ok(all) => all.iter().map(|it| it.name.as_str()).collect::<Vec<_>>().join(" | "),
            Err(error) => error.to_string(),
        }
    }

    fn select(&self, selection: &Selection) -> impl Iterator<Item = &Row> {
        self.series.iter().filter(move |row| {
            let all = |matchers: &[Matcher]| matchers.iter().all(|it| matches(it, &row.labels));
            match selection {
                Selection::Path(glob) => {
                    let series = Series::from_labels(&row.labels);
                    let path = series.tags.get("name").unwrap_or("");
                    all(&glob.matchers())
                        && glob.regex().is_ok_and(|regex| regex.is_match_unlimited(path))
                }
                Selection::Labels(selectors) => {
                    selectors.is_empty() || selectors.iter().any(|matchers| all(matchers))
                }
            }
        })
    }
}

/// Runs a future that never waits.
pub(crate) fn run<T>(future: impl Future<Output = T>) -> T {
    match std::pin::pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result,
        Poll::Pending => panic!("nothing in memory waits"),
    }
}

/// A name that starts with `;` has no nodes, as Prometheus' series: `;__name__=up;job=a`.
fn labels(name: &str) -> Labels {
    let mut parts = name.split(';');
    let mut labels = LabelsBuilder::default();
    for (index, node) in parts.next().unwrap_or("").split_terminator('.').enumerate() {
        labels.set(&node_label(index), node);
    }
    for (tag, value) in parts.filter_map(|tag| tag.split_once('=')) {
        labels.set(tag, value);
    }
    labels.finish()
}

fn matches(matcher: &Matcher, labels: &Labels) -> bool {
    let value = labels.get(&matcher.name).unwrap_or("");
    let is_match = || {
        let regex = regex::Regex::new(&format!("^(?s:{})$", matcher.value));
        regex.expect("a valid expression").is_match(value)
    };
    match matcher.op {
        MatchOp::Equal => value == matcher.value,
        MatchOp::NotEqual => value != matcher.value,
        MatchOp::Regex => is_match(),
        MatchOp::NotRegex => !is_match(),
    }
}

fn aggregate(rows: Vec<Row>, operation: Operation, by: &[String]) -> Vec<Row> {
    let reducer = match operation {
        Operation::Sum => Reducer::Sum,
        Operation::Min => Reducer::Min,
        Operation::Max => Reducer::Max,
        Operation::Average => Reducer::Average,
        Operation::Count => Reducer::Count,
    };

    let mut groups: BTreeMap<Vec<u8>, Vec<Row>> = BTreeMap::new();
    for row in rows {
        let labels = row.labels.filtered(|label| by.iter().any(|by| by == label));
        groups.entry(labels.as_bytes().to_vec()).or_default().push(row);
    }

    let row = |(labels, rows): (Vec<u8>, Vec<Row>)| {
        let at = |step: usize| {
            reducer.reduce(&rows.iter().map(|row| row.values[step]).collect::<Vec<_>>())
        };
        Row {
            labels: Labels::from_canonical(&labels),
            values: (0..rows[0].values.len()).map(at).collect(),
            ..rows[0]
        }
    };
    groups.into_iter().map(row).filter(|row| !row.values.iter().all(|it| it.is_nan())).collect()
}

impl Storage for Memory {
    fn step_ms(&self, _: Range) -> Result<i64> {
        Ok(STEP_MS)
    }

    fn fetch<'a>(&'a self, fetch: &'a Fetch<'a>) -> LocalFuture<'a, Result<Fetched>> {
        self.fetches.borrow_mut().push((fetch.range, fetch.output.clone()));
        let grid = match (fetch.grid)(STEP_MS) {
            Ok(grid) => grid,
            Err(error) => return Box::pin(ready(Err(error))),
        };
        let count = if fetch.output == Output::Labels { 0 } else { grid.count };

        let read = |row: &Row| {
            let at = |step| {
                let index = usize::try_from(grid.time_ms(step) / STEP_MS).ok();
                index.and_then(|index| row.values.get(index).copied()).unwrap_or(NULL)
            };
            Row {
                labels: row.labels.clone(),
                start_ms: grid.start_ms,
                step_ms: STEP_MS,
                values: (0..count).map(at).collect(),
            }
        };
        let rows = self.select(fetch.selection).map(read).collect();

        Box::pin(ready(Ok(match &fetch.output {
            Output::Groups { operation, by } if !self.declines_groups => {
                Fetched::Groups(aggregate(rows, *operation, by))
            }
            _ => Fetched::Series(rows),
        })))
    }

    fn series<'a>(
        &'a self,
        selection: &'a Selection,
        _: Range,
        limit: usize,
    ) -> LocalFuture<'a, Result<Vec<Labels>>> {
        let labels = self.select(selection).take(limit).map(|row| row.labels.clone());
        Box::pin(ready(Ok(labels.collect())))
    }

    fn label_names<'a>(
        &'a self,
        selection: &'a Selection,
        _: Range,
    ) -> LocalFuture<'a, Result<Vec<String>>> {
        let labels = self.select(selection).flat_map(|row| row.labels.iter());
        let names: BTreeSet<&str> = labels.map(|(name, _)| name).collect();
        Box::pin(ready(Ok(names.into_iter().map(str::to_owned).collect())))
    }

    fn label_values<'a>(
        &'a self,
        selection: &'a Selection,
        label: &'a str,
        _: Range,
    ) -> LocalFuture<'a, Result<Vec<String>>> {
        let values: BTreeSet<&str> =
            self.select(selection).filter_map(|row| row.labels.get(label)).collect();
        Box::pin(ready(Ok(values.into_iter().map(str::to_owned).collect())))
    }

    fn reserve(&self, bytes: usize) -> Result<()> {
        let total = self.bytes.get().saturating_add(bytes);
        if total > self.bytes_max {
            return Err(Error::Storage);
        }
        self.bytes.set(total);
        Ok(())
    }

    fn release(&self, bytes: usize) {
        self.bytes.set(self.bytes.get() - bytes);
    }

    fn yield_now(&self) -> LocalFuture<'_, Result<()>> {
        Box::pin(ready(Ok(())))
    }
}
