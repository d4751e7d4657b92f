//! What the functions over single series have in common: naming results, and reading times.

use crate::call::{Call, Kind};
use crate::error::Result;
use crate::series::{Series, SeriesList};
use crate::time;

/// The name `function(series + arguments)`, and the tags that graphite-web adds.
pub(crate) struct Naming<'a> {
    function: &'a str,
    /// Starts with the separator, which differs between functions.
    arguments: String,
    tags: Vec<(&'a str, String)>,
}

impl<'a> Naming<'a> {
    pub(crate) fn new(function: &'a str, arguments: impl Into<String>) -> Self {
        Self { function, arguments: arguments.into(), tags: Vec::new() }
    }

    /// `function(series)`, with the tag `function=1`.
    pub(crate) fn plain(function: &'a str) -> Self {
        Self::new(function, "").tag(function, 1)
    }

    pub(crate) fn tag(mut self, name: &'a str, value: impl ToString) -> Self {
        self.tags.push((name, value.to_string()));
        self
    }

    pub(crate) fn float_tag(self, name: &'a str, value: f64) -> Self {
        self.tag(name, float_text(value))
    }

    /// Keeps the path expression.
    pub(crate) fn rename(&self, series: &mut Series) {
        series.name = [self.function, "(", &series.name, &self.arguments, ")"].concat();
        for (name, value) in &self.tags {
            series.tags.set(name, value);
        }
    }

    /// For a series with new values. As in M3, it loses its path expression.
    pub(crate) fn apply(&self, series: &mut Series) {
        self.rename(series);
        series.path_expression = series.name.as_str().into();
    }

    /// Like [`apply`](Self::apply), but the old name becomes the path expression. M3 does that for
    /// a few functions, which therefore do not appear in the name of an aggregate.
    pub(crate) fn apply_to_name(&self, series: &mut Series) {
        series.path_expression = series.name.as_str().into();
        self.rename(series);
    }
}

/// A number that need not be whole, as graphite-web writes it into a tag: `2.0`, or `None`.
pub(crate) fn float_text(value: f64) -> String {
    if value.is_nan() { "None".to_owned() } else { format!("{value:?}") }
}

/// Changes and names each series of the first argument.
pub(crate) async fn map_series(
    call: &Call<'_>,
    naming: Naming<'_>,
    mut change: impl FnMut(&mut Series),
) -> Result<SeriesList> {
    call.map_input(|series| {
        change(series);
        naming.apply(series);
        Ok(())
    })
    .await
}

/// Replaces each value in turn, including nulls.
pub(crate) fn replace(series: &mut Series, mut new: impl FnMut(f64) -> f64) {
    for value in &mut series.values {
        *value = new(*value);
    }
}

/// Rounds halves away from zero. `decimals` may be negative.
pub(crate) fn rounding(decimals: i64) -> impl Fn(f64) -> f64 {
    let power = 10_f64.powf(decimals.unsigned_abs() as f64).min(f64::MAX);
    move |value| {
        if decimals < 0 {
            return (value / power).round() * power;
        }
        let scaled = value * power;
        if scaled.is_finite() { scaled.round() / power } else { value }
    }
}

/// The argument `name` as an interval, which may be 0 or negative.
pub(crate) fn interval_ms(call: &Call<'_>, name: &str) -> Result<i64> {
    time::parse_interval(call.text(name)).map_err(|_| call.invalid(name, Kind::Interval.expected()))
}

pub(crate) fn positive_interval_ms(call: &Call<'_>, name: &str) -> Result<i64> {
    match interval_ms(call, name)? {
        ms @ 1.. => Ok(ms),
        _ => Err(call.invalid(name, "an interval of at least 1s")),
    }
}

/// The argument `name` as a time in the request's zone.
pub(crate) fn time_ms(call: &Call<'_>, name: &str) -> Result<i64> {
    time::parse_time(call.text(name), call.request().now_ms, &call.request().zone)
        .map_err(|_| call.invalid(name, Kind::Date.expected()))
}
