//! What the implementation of a function gets: its checked arguments, and the means to evaluate
//! series within the request's limits.
//!
//! Series arguments are evaluated only when the function asks, so it can choose their range.

mod bind;
mod evaluator;
mod function;
mod groups;

pub use bind::{Operand, Value};
pub(crate) use evaluator::Evaluator;
pub(crate) use function::SERIES_LIST;
pub use function::{Function, Group, Kind, Literal, Param};
pub(crate) use groups::{Grouping, Members, Need};

use crate::error::{Error, Result, check};
use crate::limits::{NAME_BYTES, POINTS};
use crate::reduce::Reducer;
use crate::series::{NodeOrTag, Range, Series, SeriesList};
use crate::settings::Request;
use bind::{Argument, Bound, Node, Written, bind_call};
use evaluator::WORK_PER_SERIES;

pub struct Call<'a> {
    /// The time range that the result is for.
    pub range: Range,
    evaluator: &'a Evaluator<'a>,
    bound: &'a Bound,
    depth: usize,
}

/// Arguments, by the name that the function's row gives the parameter. Defaults are applied.
impl Call<'_> {
    fn argument(&self, name: &str) -> (&'static Param, &Argument) {
        (self.bound.function.params.iter().zip(&self.bound.arguments))
            .find(|(param, _)| param.name == name)
            .expect("a function asks only for the parameters of its row")
    }

    pub fn is_given(&self, name: &str) -> bool {
        self.argument(name).1.is_given
    }

    pub fn values(&self, name: &str) -> &[Value] {
        &self.argument(name).1.values
    }

    pub fn value(&self, name: &str) -> &Value {
        self.values(name).first().unwrap_or(&Value::None)
    }

    /// NaN if it is absent.
    pub fn float(&self, name: &str) -> f64 {
        if let Value::Number(number) = self.value(name) { *number } else { f64::NAN }
    }

    /// 0 if it is absent, and the nearest integer if it is too large.
    pub fn integer(&self, name: &str) -> i64 {
        self.float(name) as i64
    }

    pub fn boolean(&self, name: &str) -> bool {
        matches!(self.value(name), Value::Bool(true))
    }

    /// Empty if it is absent.
    pub fn text(&self, name: &str) -> &str {
        self.value(name).text()
    }

    pub fn nodes(&self, name: &str) -> Vec<NodeOrTag> {
        let convert = |value: &Value| match value {
            Value::Number(node) => NodeOrTag::Node(*node as i64),
            other => NodeOrTag::Tag(other.text().to_owned()),
        };
        self.values(name).iter().map(convert).collect()
    }

    pub fn reducer(&self, name: &str) -> Result<Reducer> {
        Reducer::parse(self.text(name)).ok_or_else(|| self.unknown_aggregation(name))
    }

    pub fn unknown_aggregation(&self, name: &str) -> Error {
        self.invalid(name, Kind::AggFunc.expected())
    }

    pub fn x_files_factor(&self, name: &str) -> Option<f64> {
        Some(self.float(name)).filter(|factor| !factor.is_nan())
    }

    /// Rejects an argument. `expected` completes "expected ...".
    pub fn invalid(&self, name: &str, expected: impl Into<String>) -> Error {
        self.invalid_as(name, self.value(name).to_string(), expected)
    }

    /// Rejects an argument for what it turned out to be, such as "3 series".
    pub fn invalid_as(&self, name: &str, found: String, expected: impl Into<String>) -> Error {
        let (param, argument) = self.argument(name);
        Error::InvalidArgument {
            position: argument.position,
            function: self.name(),
            parameter: param.name,
            found,
            expected: expected.into(),
        }
    }
}

/// The request, and evaluation.
impl Call<'_> {
    /// The function's own name, even if an alias called it.
    pub fn name(&self) -> &'static str {
        self.bound.function.name
    }

    pub fn request(&self) -> &Request {
        self.evaluator.request
    }

    /// The request's `xFilesFactor`, or what `setXFilesFactor` has set since.
    pub fn default_x_files_factor(&self) -> f64 {
        self.evaluator.x_files_factor.get()
    }

    pub fn set_default_x_files_factor(&self, factor: f64) {
        self.evaluator.x_files_factor.set(factor);
    }

    /// The request's running totals of a stack: at least `count`, which start at 0.
    pub fn stack(&self, name: &str, count: usize) -> Result<std::cell::RefMut<'_, [f64]>> {
        self.evaluator.stack(name, count)
    }

    /// The step that series fetched over `range` would have.
    pub fn step_ms(&self, range: Range) -> Result<i64> {
        self.evaluator.step_ms(range)
    }

    /// The series of the first parameter.
    pub async fn input(&self) -> Result<SeriesList> {
        self.series(self.bound.function.params[0].name).await
    }

    pub async fn series(&self, name: &str) -> Result<SeriesList> {
        self.series_over(name, self.range).await
    }

    /// The series of all arguments of a parameter. They count as sorted if each list does.
    pub async fn series_over(&self, name: &str, range: Range) -> Result<SeriesList> {
        let mut all: Option<SeriesList> = None;
        for value in self.values(name) {
            let Value::Series(operand) = value else {
                return Err(self.invalid(name, Kind::SeriesList.expected()));
            };

            let list = self.evaluator.evaluate(operand, range, self.depth).await?;
            match &mut all {
                None => all = Some(list),
                Some(all) => {
                    all.series.extend(list.series);
                    all.is_sorted &= list.is_sorted;
                }
            }
        }

        Ok(all.unwrap_or_default())
    }

    /// Evaluates a target that the function has built.
    pub async fn evaluate(&self, target: &str, range: Range) -> Result<SeriesList> {
        let operand = self.evaluator.compile(target, true).await?;
        let list = self.evaluator.evaluate(&operand, range, self.depth).await;
        list.map_err(|error| error.in_target(target))
    }

    /// The function that the argument `name` names.
    pub fn function(&self, name: &str) -> Option<&'static Function> {
        (self.evaluator.lookup)(self.text(name))
    }

    /// Calls the function that the argument `name` names, with one argument for each list.
    pub async fn apply(&self, name: &str, lists: Vec<SeriesList>) -> Result<SeriesList> {
        let function =
            self.function(name).ok_or_else(|| self.invalid(name, "the name of a function"))?;
        let position = self.argument(name).1.position;
        let written = lists.into_iter().map(|list| {
            let value = Value::Series(Operand(Node::Given(list)));
            Written { name: None, position, value }
        });
        let operand = bind_call(function, position, written.collect())?;
        self.evaluator.evaluate(&operand, self.range, self.depth).await
    }

    /// The implementation of `seriesByTag`.
    pub async fn select(&self) -> Result<SeriesList> {
        let source = self.bound.source.as_ref().expect("only seriesByTag selects");
        self.evaluator.select(source, self.range).await
    }
}

/// Work and memory.
impl Call<'_> {
    /// Changes each series in place.
    pub async fn map(
        &self,
        mut list: SeriesList,
        mut change: impl FnMut(&mut Series) -> Result<()>,
    ) -> Result<SeriesList> {
        for series in &mut list.series {
            let bytes = series.bytes();
            let points = series.values.len();
            let held_bytes = self.evaluator.held_bytes();
            change(series)?;
            check(&NAME_BYTES, series.name.len())?;
            // What `change` has reserved is now either part of the series or freed.
            let reserved = self.evaluator.held_bytes().saturating_sub(held_bytes);
            self.evaluator.resize(bytes + reserved, series.bytes())?;
            self.work(points.max(series.values.len()) + series.name.len()).await?;
        }
        Ok(list)
    }

    /// Changes each series of the first parameter in place.
    pub async fn map_input(
        &self,
        change: impl FnMut(&mut Series) -> Result<()>,
    ) -> Result<SeriesList> {
        self.map(self.input().await?, change).await
    }

    /// Accounts for a series that the function adds to its result.
    pub async fn admit(&self, series: &Series) -> Result<()> {
        check(&NAME_BYTES, series.name.len())?;
        check(&POINTS, series.values.len())?;
        self.reserve(series.bytes())?;
        self.work(series.values.len() + series.name.len()).await
    }

    /// Counts the work on one series or row, in points, and yields after enough of it.
    pub async fn work(&self, points: usize) -> Result<()> {
        self.evaluator.work(points.saturating_add(WORK_PER_SERIES / 10)).await
    }

    /// Runs a computation of [`m3_metric::slices`].
    pub async fn in_slices<F: Future>(&self, work: F) -> Result<F::Output> {
        self.evaluator.storage.in_slices(work).await
    }

    /// Reserves memory until the call ends.
    pub fn reserve(&self, bytes: usize) -> Result<()> {
        self.evaluator.resize(0, bytes)
    }

    /// Frees a series before the call ends, so that its memory can serve the next one.
    pub fn discard(&self, series: Series) {
        self.evaluator.release(series.bytes());
    }

    /// The values of a new series.
    pub fn nulls(&self, count: usize) -> Result<Vec<f64>> {
        check(&POINTS, count)?;
        self.reserve(count * size_of::<f64>())?;
        Ok(vec![f64::NAN; count])
    }
}
