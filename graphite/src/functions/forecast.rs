//! Functions that fit a model to each series: Holt-Winters' triple exponential smoothing, and a
//! straight line.

use super::transform::shared::{Naming, interval_ms, positive_interval_ms, replace, time_ms};
use crate::call::{Call, Function, Group, Kind, Literal, Param, SERIES_LIST};
use crate::error::Result;
use crate::series::{Range, Series, SeriesList};
use crate::time::Unit;
use foldhash::HashMap;
use std::mem;

/// The weight of a new value in the level, the trend, and the season and its deviation.
const LEVEL_WEIGHT: f64 = 0.1;
const TREND_WEIGHT: f64 = 0.0035;
const SEASON_WEIGHT: f64 = 0.1;

const BOOTSTRAP: Param = Param::optional("bootstrapInterval", Kind::Interval);
const DELTA: Param = Param::optional("delta", Kind::Float).default(Literal::Number(3.0));
const SEASONALITY: Param =
    Param::optional("seasonality", Kind::Interval).default(Literal::Text("1d"));

const NO_HISTORY: &str = "Without `bootstrapInterval`, the model learns only from the \
    requested range, and the first point is at the start of that range instead of at a \
    multiple of the step. graphite-web also reads the 7 days before the range.";

pub(super) static FUNCTIONS: &[Function] = &[
    Function::new(
        "holtWintersAberration",
        Group::Calculate,
        "How far each value is above the upper or below the lower band of \
         holtWintersConfidenceBands; 0 between the bands.",
        &[SERIES_LIST, DELTA, BOOTSTRAP, SEASONALITY],
        |call| Box::pin(aberration(call)),
    )
    .differs(
        "Without `bootstrapInterval`, the model learns only from the requested range; \
         graphite-web also reads the 7 days before it. With `bootstrapInterval`, the input is \
         evaluated once, over the extended range. graphite-web evaluates it a second time over \
         the requested range, which can give other values for inputs such as `derivative`.",
    ),
    Function::new(
        "holtWintersConfidenceArea",
        Group::Calculate,
        "The two bands of holtWintersConfidenceBands under one name, for a graph that fills the \
         area between them.",
        &[SERIES_LIST, DELTA, BOOTSTRAP.default(Literal::Text("7d")), SEASONALITY],
        |call| Box::pin(confidence_area(call)),
    )
    .differs("It accepts any number of series; graphite-web needs exactly one."),
    Function::new(
        "holtWintersConfidenceBands",
        Group::Calculate,
        "Two series for each input: its holtWintersForecast minus and plus `delta` times the \
         expected deviation from that forecast.",
        &[SERIES_LIST, DELTA, BOOTSTRAP, SEASONALITY],
        |call| Box::pin(confidence_bands(call)),
    )
    .differs(NO_HISTORY),
    Function::new(
        "holtWintersForecast",
        Group::Calculate,
        "Predicts each value from the level, trend and season of the earlier ones. `seasonality` \
         is the length of a season. With a `bootstrapInterval` such as '7d', the model also \
         learns from that much time before the range.",
        &[SERIES_LIST, BOOTSTRAP, SEASONALITY],
        |call| Box::pin(forecast(call)),
    )
    .differs(NO_HISTORY),
    Function::new(
        "linearRegression",
        Group::Calculate,
        "The straight line that fits each series best by least squares, between two times that \
         default to the range. Series with fewer than two values there are dropped.",
        &[
            SERIES_LIST,
            Param::optional("startSourceAt", Kind::Date),
            Param::optional("endSourceAt", Kind::Date),
        ],
        |call| Box::pin(linear_regression(call)),
    )
    .differs(
        "The source range includes the point at its start and excludes the point at its end; \
         graphite-web does the opposite. The values are more accurate, because graphite-web \
         computes the line from its value in 1970.",
    ),
];

/// The arguments of the Holt-Winters functions.
#[derive(Clone, Copy)]
struct Model {
    /// Without it, the model behaves as M3's, which learns from a week of nulls.
    history_ms: Option<i64>,
    season_ms: i64,
}

impl Model {
    async fn with_input(call: &Call<'_>) -> Result<(Self, SeriesList)> {
        let history_ms = match call.text("bootstrapInterval") {
            "" => None,
            _ => Some(interval_ms(call, "bootstrapInterval")?.abs()),
        };
        let season_ms = positive_interval_ms(call, "seasonality")?;
        let range = call.range.extended(history_ms.unwrap_or(0));
        Ok((Self { history_ms, season_ms }, call.series_over("seriesList", range).await?))
    }

    /// Runs the Holt-Winters model over `series`, and replaces each value with `new(value,
    /// prediction, deviation)`. Then removes the history before the query's range, which only
    /// trains the model. The prediction that follows a null value is null.
    fn run(
        self,
        call: &Call<'_>,
        series: &mut Series,
        new: impl Fn(f64, f64, f64) -> f64,
    ) -> Result<()> {
        // For each step of a season, `season` has its seasonal component (the offset from the
        // smoothed level) and its deviation.
        let length = ((self.season_ms / series.step_ms) as usize).clamp(1, series.values.len() + 1);
        call.reserve(length * size_of::<(f64, f64)>())?;

        let mut season = vec![(0.0, 0.0); length];
        let first = self.history_ms.and(series.values.first().copied());
        let mut level = f64::NAN;
        let mut trend = 0.0;
        let mut next = first.unwrap_or(f64::NAN);
        let mut position = 0;

        replace(series, |value| {
            let prediction = next;
            let here = position;
            position = if here + 1 == length { 0 } else { here + 1 };

            let (seasonal, deviation) = mem::take(&mut season[here]);
            if value.is_nan() {
                level = f64::NAN;
                trend = 0.0;
                next = f64::NAN;
                return new(value, prediction, 0.0);
            }

            let last_level = if level.is_nan() { value } else { level };
            level = blend(LEVEL_WEIGHT, value - seasonal, last_level + trend);
            trend = blend(TREND_WEIGHT, level - last_level, trend);
            next = level + trend + season[position].0;

            let error = if prediction.is_nan() { value } else { value - prediction };
            let deviation = blend(SEASON_WEIGHT, error.abs(), deviation);
            season[here] = (blend(SEASON_WEIGHT, value - level, seasonal), deviation);
            new(value, prediction, deviation)
        });

        let history = (self.history_ms.unwrap_or(0) / series.step_ms) as usize;
        series.start_ms = series.time_ms(history);
        series.values.drain(..history.min(series.values.len()));
        series.values.shrink_to_fit();
        Ok(())
    }

    /// Replaces each value with its prediction plus `delta` deviations.
    fn predict(self, call: &Call<'_>, series: &mut Series, delta: Option<f64>) -> Result<()> {
        self.run(call, series, |_, prediction, deviation| {
            delta.map_or(prediction, |delta| prediction + delta * deviation)
        })?;
        if self.history_ms.is_none() {
            // M3 counts its steps from one week before the range. If a week is no multiple of the
            // step, its first timestamp is therefore earlier than the range by the remainder.
            series.start_ms = call.range.start_ms.saturating_sub(Unit::Week.ms() % series.step_ms);
        }
        Ok(())
    }
}

fn blend(weight: f64, new: f64, old: f64) -> f64 {
    weight * new + (1.0 - weight) * old
}

async fn forecast(call: &Call<'_>) -> Result<SeriesList> {
    let (model, list) = Model::with_input(call).await?;
    let naming = Naming::plain(call.name());
    call.map(list, |series| {
        naming.apply(series);
        model.predict(call, series, None)
    })
    .await
}

/// The lower and the upper Holt-Winters confidence band of each series. `name` renames each result,
/// given the band's function name.
async fn bands(call: &Call<'_>, name: impl Fn(&mut Series, &str)) -> Result<SeriesList> {
    let (model, input) = Model::with_input(call).await?;
    let mut list = SeriesList { series: Vec::new(), is_sorted: input.is_sorted };
    for series in input.series {
        call.admit(&series).await?;
        list.series.extend([series.clone(), series]);
    }

    let [lower, upper] = ["holtWintersConfidenceLower", "holtWintersConfidenceUpper"];
    let delta = call.float("delta");
    let mut is_upper = true;
    call.map(list, |series| {
        is_upper = !is_upper;
        name(series, if is_upper { upper } else { lower });
        // These are the tags that graphite-web gives to both bands.
        for tag in [lower, upper, "holtWintersDeviation", "holtWintersForecast"] {
            series.tags.set(tag, 1);
        }
        model.predict(call, series, Some(if is_upper { delta } else { -delta }))
    })
    .await
}

async fn confidence_bands(call: &Call<'_>) -> Result<SeriesList> {
    bands(call, |series, band| Naming::new(band, "").apply(series)).await
}

async fn confidence_area(call: &Call<'_>) -> Result<SeriesList> {
    let naming = Naming::plain(call.name());
    bands(call, |series, _| {
        series.name = series.path_expression.to_string();
        naming.apply(series);
    })
    .await
}

async fn aberration(call: &Call<'_>) -> Result<SeriesList> {
    let (model, list) = Model::with_input(call).await?;
    let naming = Naming::plain(call.name());
    let delta = call.float("delta");

    call.map(list, |series| {
        naming.apply(series);
        model.run(call, series, |value, prediction, deviation| {
            let lower = prediction - delta * deviation;
            let upper = prediction + delta * deviation;
            match value {
                _ if value > upper => value - upper,
                _ if value < lower => value - lower,
                _ => 0.0,
            }
        })
    })
    .await
}

/// A line through `value` at `offset` steps after `start_ms`.
#[derive(Clone, Copy)]
struct Line {
    start_ms: i64,
    step_ms: f64,
    offset: f64,
    value: f64,
    slope_per_step: f64,
}

impl Line {
    /// Fits a line to the values of `series` by least squares; `None` with fewer than two values.
    /// It sums distances from the means, since sums of squared times would lose precision.
    fn fit(series: &Series) -> Option<Self> {
        let points = || {
            let all = series.values.iter().enumerate();
            all.filter(|(_, value)| !value.is_nan()).map(|(index, value)| (index as f64, *value))
        };
        let count = Some(points().count()).filter(|count| *count > 1)? as f64;
        let (x_sum, y_sum) = points().fold((0.0, 0.0), |sums, (x, y)| (sums.0 + x, sums.1 + y));
        let offset = x_sum / count;
        let value = y_sum / count;
        let (xy, xx) = points().fold((0.0, 0.0), |(xy, xx), (x, y)| {
            (xy + (x - offset) * (y - value), xx + (x - offset) * (x - offset))
        });
        let start_ms = series.start_ms;
        let step_ms = series.step_ms as f64;
        Some(Self { start_ms, step_ms, offset, value, slope_per_step: xy / xx })
    }

    fn at(self, time_ms: i64) -> f64 {
        let steps = time_ms.saturating_sub(self.start_ms) as f64 / self.step_ms;
        self.value + (steps - self.offset) * self.slope_per_step
    }
}

async fn linear_regression(call: &Call<'_>) -> Result<SeriesList> {
    let time = |name, default| if call.is_given(name) { time_ms(call, name) } else { Ok(default) };
    let source = Range {
        start_ms: time("startSourceAt", call.range.start_ms)?,
        end_ms: time("endSourceAt", call.range.end_ms)?,
    };
    match source.duration_ms() {
        ..0 => return Err(call.invalid("startSourceAt", "a time before the end of the source")),
        0 => return Ok(SeriesList::default()),
        _ => {}
    }

    let mut list = call.input().await?;
    let other = match source == call.range {
        true => None,
        false => Some(call.series_over("seriesList", source).await?),
    };
    let sources = &other.as_ref().unwrap_or(&list).series;
    let mut lines = Vec::with_capacity(sources.len());
    for series in sources {
        lines.push(Line::fit(series));
        call.work(3 * series.values.len()).await?;
    }

    // The source range and the query's range can have different series. If their counts differ,
    // pair each series with its fitted line by name instead of by position.
    if sources.len() != list.series.len() {
        let by_name: HashMap<&str, Option<Line>> =
            sources.iter().map(|series| series.name.as_str()).zip(lines).collect();
        lines = list.series.iter().map(|series| *by_name.get(series.name.as_str())?).collect();
    }

    let mut has_line = lines.iter().map(Option::is_some);
    list.series.retain(|_| has_line.next() == Some(true));

    let times = format!("{}, {}", source.start_ms / 1_000, source.end_ms / 1_000);
    let naming = Naming::new(call.name(), format!(", {times}")).tag("linearRegressions", times);
    let mut lines = lines.into_iter().flatten();
    call.map(list, |series| {
        let line = lines.next().expect("each remaining series has one");
        let grid = series.grid();
        for (index, value) in series.values.iter_mut().enumerate() {
            *value = line.at(grid.time_ms(index));
        }
        naming.apply(series);
        Ok(())
    })
    .await
}

#[cfg(test)]
mod tests;
