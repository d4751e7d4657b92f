//! A few series with different steps, odd names and extreme values, at all times. Memory and the
//! number of yields are small, so that every input ends soon.

use crate::graphite::compile;
use m3_graphite::glob::node_label;
use m3_graphite::{
    Error, Fetch, Fetched, LocalFuture, Output, Range, Result, Row, Selection, Storage,
};
use m3_metric::{Labels, LabelsBuilder, Matcher};
use std::cell::Cell;
use std::future::ready;

/// Not a multiple of any step, and 20 minutes after clocks in Berlin were set back.
pub(super) const NOW_MS: i64 = 1_729_992_003_000;
const BYTES_MAX: usize = 2 << 20;
const YIELDS_MAX: usize = 200;

const NULL: f64 = f64::NAN;
/// Names, steps in seconds, and values that repeat.
const SERIES: &[(&str, i64, &[f64])] = &[
    ("a.b.c", 10, &[1.0, 2.0, 3.5, 0.0, -4.0]),
    ("a.b.d", 10, &[NULL, 7.0, NULL, NULL, 7.0, 1e9]),
    ("a.e.c", 60, &[5.0, 6.0]),
    ("a.e.d", 7, &[f64::MAX, f64::INFINITY, f64::MIN, 5e-324, f64::NEG_INFINITY]),
    ("a.é(,'|.=1", 10, &[0.0]),
    ("empty", 10, &[NULL]),
    ("slow", 86_400, &[1.0]),
    ("t.x;dc=a;host=é", 10, &[1.0, 2.0]),
    ("t.x;dc=b", 30, &[3.0, NULL]),
];

#[derive(Default)]
pub(super) struct Store {
    bytes: Cell<usize>,
    yields: Cell<usize>,
}

impl Store {
    pub(super) fn reserved(&self) -> usize {
        self.bytes.get()
    }

    fn rows(&self, fetch: &Fetch<'_>) -> Result<Fetched> {
        let mut rows = Vec::new();
        for (labels, step_ms, values) in select(fetch.selection)? {
            let grid = (fetch.grid)(step_ms)?;
            let count = if fetch.output == Output::Labels { 0 } else { grid.count };
            self.reserve(8 * count)?;
            self.release(8 * count);
            let first = (grid.start_ms / step_ms).rem_euclid(values.len() as i64) as usize;
            let values = values.iter().copied().cycle().skip(first).take(count).collect();
            rows.push(Row { labels, start_ms: grid.start_ms, step_ms, values });
        }

        Ok(Fetched::Series(rows))
    }
}

fn select(selection: &Selection) -> Result<Vec<(Labels, i64, &'static [f64])>> {
    let (selectors, whole) = match selection {
        Selection::Path(glob) if glob.is_recursive() => {
            (vec![glob.matchers()], Some(glob.regex()?))
        }
        Selection::Path(glob) => (vec![glob.matchers()], None),
        Selection::Labels(selectors) => (selectors.clone(), None),
    };

    let compile_all = |matchers: Vec<Matcher>| matchers.into_iter().map(compile).collect();
    let selectors: Vec<Vec<_>> = selectors.into_iter().map(compile_all).collect();

    let selected = SERIES.iter().filter_map(|(name, step, values)| {
        let (path, tags) = name.split_once(';').unwrap_or((name, ""));
        let mut labels = LabelsBuilder::default();
        for (index, node) in path.split('.').enumerate() {
            labels.set(&node_label(index), node);
        }

        for (tag, value) in tags.split(';').filter_map(|tag| tag.split_once('=')) {
            labels.set(tag, value);
        }

        let labels = labels.finish();
        let is_selected = selectors.iter().any(|matchers| {
            matchers.iter().all(|(label, accepts)| accepts(labels.get(label).unwrap_or("")))
        });
        let is_selected = is_selected || selectors.is_empty();
        (is_selected && whole.as_ref().is_none_or(|whole| whole.is_match_unlimited(path)))
            .then_some((labels, step * 1_000, *values))
    });
    Ok(selected.collect())
}

/// Render does not search, so the searches fail.
impl Storage for Store {
    fn step_ms(&self, _: Range) -> Result<i64> {
        Ok(10_000)
    }

    fn fetch<'a>(&'a self, fetch: &'a Fetch<'a>) -> LocalFuture<'a, Result<Fetched>> {
        Box::pin(ready(self.rows(fetch)))
    }

    fn series<'a>(
        &'a self,
        _: &'a Selection,
        _: Range,
        _: usize,
    ) -> LocalFuture<'a, Result<Vec<Labels>>> {
        Box::pin(ready(Err(Error::Storage)))
    }

    fn label_names<'a>(
        &'a self,
        _: &'a Selection,
        _: Range,
    ) -> LocalFuture<'a, Result<Vec<String>>> {
        Box::pin(ready(Err(Error::Storage)))
    }

    fn label_values<'a>(
        &'a self,
        _: &'a Selection,
        _: &'a str,
        _: Range,
    ) -> LocalFuture<'a, Result<Vec<String>>> {
        Box::pin(ready(Err(Error::Storage)))
    }

    fn reserve(&self, bytes: usize) -> Result<()> {
        let total = self.bytes.get().checked_add(bytes).filter(|total| *total <= BYTES_MAX);
        total.map(|total| self.bytes.set(total)).ok_or(Error::Storage)
    }

    fn release(&self, bytes: usize) {
        self.bytes.set(self.bytes.get().checked_sub(bytes).expect("released more than reserved"));
    }

    fn yield_now(&self) -> LocalFuture<'_, Result<()>> {
        self.yields.set(self.yields.get() + 1);
        Box::pin(ready(if self.yields.get() > YIELDS_MAX { Err(Error::Storage) } else { Ok(()) }))
    }
}
