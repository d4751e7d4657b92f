//! The ways to combine many series into one, step by step, and the name and tags of the result.

use crate::call::{Call, Members, Need};
use crate::consolidate::{common_grid, resample};
use crate::error::{Result, check};
use crate::limits::NAME_BYTES;
use crate::reduce::{Reducer, median, meets_factor, percentile};
use crate::series::Series;
use crate::storage::Operation;
use foldhash::HashSet;
use std::borrow::Cow;
use std::sync::Arc;

/// How the values of one step become one value.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Method {
    /// Skips nulls.
    Reduce(Reducer),
    /// The number of series, with or without values.
    Size,
    /// The first series minus the others, even where the first is null.
    NegatedSum,
    /// Nulls are the lowest values.
    MedianWithNulls,
    /// Null where any series is null.
    StrictProduct,
    Power,
    Percentile {
        percent: f64,
        interpolate: bool,
    },
}

#[derive(Clone, Copy)]
pub(super) struct Aggregation<'a> {
    pub(super) method: Method,
    /// The `sum` of the name `sumSeries(...)`. If it is empty, the name is only the part in
    /// parentheses.
    pub(super) prefix: &'a str,
    /// The value of the tag `aggregatedBy`, if there is one.
    pub(super) tag: Option<&'a str>,
    /// Without one, the request's applies. Evaluating the arguments can change that.
    pub(super) x_files_factor: Option<f64>,
}

impl<'a> Aggregation<'a> {
    /// What `name` means in the functions that M3 has.
    pub(super) fn of_m3(name: &'a str) -> Option<Self> {
        let name = if name.is_empty() { "sum" } else { name };
        let plain = Self::of_graphite_web(name)?;
        let reducer = Reducer::parse(name)?;

        let (prefix, method) = match reducer {
            Reducer::Sum => ("sum", plain.method),
            Reducer::Average => ("average", plain.method),
            Reducer::Stddev => ("stddev", plain.method),
            Reducer::Range => ("rangeOf", plain.method),
            Reducer::Last => ("", plain.method),
            Reducer::Multiply => ("multiply", Method::Reduce(reducer)),
            Reducer::Count => ("count", Method::Size),
            Reducer::Diff => ("diff", Method::NegatedSum),
            Reducer::Median => ("median", Method::MedianWithNulls),
            _ => return Some(plain),
        };
        Some(Self { method, prefix, ..plain })
    }

    /// What `name` means in the functions that only graphite-web has.
    pub(super) fn of_graphite_web(name: &'a str) -> Option<Self> {
        let method = match Reducer::parse(name)? {
            Reducer::Count if name == "countSeries" => Method::Size,
            Reducer::Multiply => Method::StrictProduct,
            reducer => Method::Reduce(reducer),
        };
        let prefix = name.strip_suffix("Series").unwrap_or(name);
        Some(Self::new(method, prefix, Some(prefix)))
    }

    pub(super) fn new(method: Method, prefix: &'a str, tag: Option<&'a str>) -> Self {
        Self { method, prefix, tag, x_files_factor: None }
    }

    fn factor(self, call: &Call<'_>) -> f64 {
        self.x_files_factor.unwrap_or_else(|| call.default_x_files_factor())
    }

    /// What storage can do of it.
    pub(super) fn need(self, call: &Call<'_>) -> Need {
        Need::Aggregate(match self.method {
            Method::Size => return Need::Size,
            _ if self.factor(call) > 0.0 => return Need::Series,
            Method::Reduce(Reducer::Sum) => Operation::Sum,
            Method::Reduce(Reducer::Min) => Operation::Min,
            Method::Reduce(Reducer::Max) => Operation::Max,
            Method::Reduce(Reducer::Average) => Operation::Average,
            Method::Reduce(Reducer::Count) => Operation::Count,
            _ => return Need::Series,
        })
    }

    /// The result has the tags that all members have, which may not include `name`.
    pub(super) async fn combine_group(self, call: &Call<'_>, members: Members) -> Result<Series> {
        match members {
            Members::Combined(series) => self.name(call, series).await,
            Members::Series(all) => {
                let result = self.combine(call, &all).await?;
                all.into_iter().for_each(|series| call.discard(series));
                Ok(result)
            }
        }
    }

    /// Names a result whose path expression lists those of its series.
    async fn name(self, call: &Call<'_>, mut result: Series) -> Result<Series> {
        result.set_name(match self.prefix {
            "" => result.path_expression.to_string(),
            prefix => format!("{prefix}Series({})", result.path_expression),
        });
        result.x_files_factor = self.factor(call);
        call.reserve(3 * result.name.len())?;
        call.work(result.name.len()).await?;
        Ok(result)
    }

    /// [`Self::combine_group`], with the tags that graphite-web gives an aggregate.
    pub(super) async fn apply(self, call: &Call<'_>, members: Members) -> Result<Series> {
        let mut result = self.combine_group(call, members).await?;
        match self.tag {
            Some(tag) => result.tags.set("aggregatedBy", tag),
            None => result.tags.retain(|_, _| false),
        }
        if result.tags.get("name").is_none() {
            result.tags.set("name", &result.name);
        }
        Ok(result)
    }

    /// `all` is not empty. The result has the tags that all series have.
    pub(super) async fn combine(self, call: &Call<'_>, all: &[Series]) -> Result<Series> {
        let grid = common_grid(all.iter().map(Series::grid))?;
        let mut tags = all[0].tags.clone();
        let mut rows = Vec::with_capacity(all.len());
        for series in all {
            tags.retain(|tag, value| series.tags.get(tag) == Some(value));
            rows.push(resample(call, series, grid)?);
            call.work(if series.grid() == grid { 0 } else { series.values.len() + grid.count })
                .await?;
        }

        let values = self.values(call, &rows, grid.count).await?;
        // For these two, M3 lists a series by its name if its steps have changed.
        let lists_names = matches!(self.method, Method::Size | Method::Reduce(Reducer::Range));
        let path_expression =
            join_distinct(all.iter().map(|series| match series.grid() == grid {
                false if lists_names => &*series.name,
                _ => &*series.path_expression,
            }))?;
        let result = Series::new("", grid.start_ms, grid.step_ms, values);
        self.name(call, Series { tags, path_expression, ..result }).await
    }

    async fn values(
        self,
        call: &Call<'_>,
        all: &[Cow<'_, [f64]>],
        steps: usize,
    ) -> Result<Vec<f64>> {
        let mut fold = Fold { values: call.nulls(steps)?, counts: call.nulls(steps)? };
        fold.counts.fill(0.0);

        for (index, values) in all.iter().enumerate() {
            match self.method {
                Method::NegatedSum if index > 0 => fold.add(values, |a| -a, |a, b| a - b),
                Method::NegatedSum | Method::Reduce(Reducer::Sum | Reducer::Average) => {
                    fold.add(values, |a| a, |a, b| a + b);
                }
                Method::Reduce(Reducer::Min) => {
                    fold.add(values, |a| a, |a, b| if b < a { b } else { a })
                }
                Method::Reduce(Reducer::Max) => {
                    fold.add(values, |a| a, |a, b| if b > a { b } else { a })
                }
                Method::Reduce(Reducer::Multiply) | Method::StrictProduct => {
                    fold.add(values, |a| a, |a, b| a * b);
                }
                Method::Power => fold.add(values, |a| a, f64::powf),
                Method::Size => {
                    fold.values.fill(all.len() as f64);
                    return Ok(fold.values);
                }
                _ => return self.by_steps(call, all, fold.values).await,
            }
            call.work(values.len() * if self.method == Method::Power { 20 } else { 1 }).await?;
        }

        let factor = if self.method == Method::StrictProduct { 1.0 } else { self.factor(call) };
        let is_average = self.method == Method::Reduce(Reducer::Average);
        for (value, &count) in fold.values.iter_mut().zip(&fold.counts) {
            if !meets_factor(count as usize, all.len(), factor) {
                *value = f64::NAN;
            } else if is_average {
                *value /= count;
            }
        }

        Ok(fold.values)
    }

    /// For the methods that need all values of a step at once.
    async fn by_steps(
        self,
        call: &Call<'_>,
        all: &[Cow<'_, [f64]>],
        mut values: Vec<f64>,
    ) -> Result<Vec<f64>> {
        call.reserve(2 * all.len() * size_of::<f64>())?;
        let mut present = Vec::with_capacity(all.len());

        for (step, value) in values.iter_mut().enumerate() {
            present.clear();
            present.extend(all.iter().map(|it| it[step]).filter(|value| !value.is_nan()));
            call.work(5 * all.len()).await?;
            if !meets_factor(present.len(), all.len(), self.factor(call)) {
                continue;
            }

            *value = match self.method {
                Method::Percentile { percent, interpolate } => {
                    percentile(&present, percent, interpolate)
                }
                Method::MedianWithNulls if 2 * present.len() <= all.len() => f64::NAN,
                Method::MedianWithNulls => {
                    present.resize(all.len(), f64::NEG_INFINITY);
                    median(&mut present)
                }
                Method::Reduce(reducer) => {
                    present.resize(all.len(), f64::NAN);
                    reducer.reduce(&present)
                }
                _ => unreachable!("the other methods take one series after another"),
            };
        }

        Ok(values)
    }
}

/// The result so far, and how many values each step has had. The counts are floats so that the
/// loop has one width, and compiles to vector instructions.
struct Fold {
    values: Vec<f64>,
    counts: Vec<f64>,
}

impl Fold {
    fn add(&mut self, values: &[f64], first: impl Fn(f64) -> f64, next: impl Fn(f64, f64) -> f64) {
        for ((result, count), &value) in self.values.iter_mut().zip(&mut self.counts).zip(values) {
            let combined = if *count == 0.0 { first(value) } else { next(*result, value) };
            *result = if value.is_nan() { *result } else { combined };
            *count += if value.is_nan() { 0.0 } else { 1.0 };
        }
    }
}

/// With commas between them, in their order.
fn join_distinct<'a>(texts: impl Iterator<Item = &'a str>) -> Result<Arc<str>> {
    let mut seen = HashSet::default();
    let mut joined = String::new();
    let mut last = "";
    for text in texts {
        // The series of one glob share their path expression, which can be long.
        if !text.is_empty() && !std::ptr::eq(text, last) && seen.insert(text) {
            check(&NAME_BYTES, joined.len() + text.len())?;
            joined.extend([if joined.is_empty() { "" } else { "," }, text]);
        }
        last = text;
    }

    Ok(joined.into())
}
