//! Functions whose result at a point depends only on the value there.

use super::shared::{Naming, map_series, replace, rounding};
use crate::call::Call;
use crate::error::Result;
use crate::series::SeriesList;
use crate::series::names::{fixed, general};

async fn map_values(
    call: &Call<'_>,
    naming: Naming<'_>,
    new: impl Fn(f64) -> f64,
) -> Result<SeriesList> {
    map_series(call, naming, |series| replace(series, &new)).await
}

/// Such as `scale(a,2.000)`, with the tag `scale=2.0`.
fn with_number(function: &str, number: f64) -> Naming<'_> {
    Naming::new(function, format!(",{}", fixed(number))).float_tag(function, number)
}

pub(super) async fn absolute(call: &Call<'_>) -> Result<SeriesList> {
    map_values(call, Naming::plain("absolute"), f64::abs).await
}

pub(super) async fn add(call: &Call<'_>) -> Result<SeriesList> {
    let constant = call.float("constant");
    // graphite-web drops the fraction in the name. Adding 0 turns -0 into 0.
    let naming =
        Naming::new("add", format!(",{}", constant.trunc() + 0.0)).float_tag("add", constant);
    map_values(call, naming, |value| value + constant).await
}

pub(super) async fn exp(call: &Call<'_>) -> Result<SeriesList> {
    map_values(call, Naming::new("exp", "").tag("exp", "e"), f64::exp).await
}

pub(super) async fn invert(call: &Call<'_>) -> Result<SeriesList> {
    map_values(call, Naming::plain("invert"), f64::recip).await
}

pub(super) async fn is_non_null(call: &Call<'_>) -> Result<SeriesList> {
    map_values(call, Naming::plain("isNonNull"), |value| f64::from(!value.is_nan())).await
}

pub(super) async fn logarithm(call: &Call<'_>) -> Result<SeriesList> {
    let base = call.float("base");
    if base <= 0.0 {
        return Err(call.invalid("base", "a positive number"));
    }
    let naming = Naming::new("log", format!(", {base:.6}")).tag("log", base);
    let divisor = base.log10();
    map_values(call, naming, |value| if value > 0.0 { value.log10() / divisor } else { f64::NAN })
        .await
}

pub(super) async fn logit(call: &Call<'_>) -> Result<SeriesList> {
    let logit = |value: f64| match value > 0.0 && value < 1.0 {
        true => (value / (1.0 - value)).ln(),
        false => f64::NAN,
    };
    map_values(call, Naming::new("logit", "").tag("logit", "logit"), logit).await
}

pub(super) async fn offset(call: &Call<'_>) -> Result<SeriesList> {
    let amount = call.float("factor");
    map_values(call, with_number("offset", amount), |value| value + amount).await
}

pub(super) async fn pow(call: &Call<'_>) -> Result<SeriesList> {
    let exponent = call.float("factor");
    let naming = Naming::new("pow", format!(", {exponent:.6}")).float_tag("pow", exponent);
    map_values(call, naming, |value| value.powf(exponent)).await
}

pub(super) async fn round(call: &Call<'_>) -> Result<SeriesList> {
    let decimals = call.integer("precision");
    let arguments = if decimals == 0 { String::new() } else { format!(",{decimals}") };
    let naming = Naming::new("roundFunction", arguments).tag("round", decimals);
    map_values(call, naming, rounding(decimals)).await
}

pub(super) async fn scale(call: &Call<'_>) -> Result<SeriesList> {
    let factor = call.float("factor");
    map_values(call, with_number("scale", factor), |value| value * factor).await
}

pub(super) async fn scale_to_seconds(call: &Call<'_>) -> Result<SeriesList> {
    let seconds = call.integer("seconds");
    let naming =
        Naming::new(call.name(), format!(",{seconds}")).float_tag(call.name(), seconds as f64);
    map_series(call, naming, |series| {
        let factor = seconds as f64 * 1_000.0 / series.step_ms as f64;
        replace(series, |value| value * factor);
    })
    .await
}

pub(super) async fn sigmoid(call: &Call<'_>) -> Result<SeriesList> {
    let naming = Naming::new("sigmoid", "").tag("sigmoid", "sigmoid");
    map_values(call, naming, |value| 1.0 / (1.0 + (-value).exp())).await
}

pub(super) async fn square_root(call: &Call<'_>) -> Result<SeriesList> {
    map_values(call, Naming::plain("squareRoot"), f64::sqrt).await
}

pub(super) async fn transform_null(call: &Call<'_>) -> Result<SeriesList> {
    let default = call.float("default");
    let references = call.series("referenceSeries").await?.series;
    let Some(longest) = references.iter().map(|series| series.values.len()).max() else {
        let naming = with_number(call.name(), default);
        return map_values(call, naming, |value| if value.is_nan() { default } else { value })
            .await;
    };

    let mut defaults = call.nulls(longest)?;
    for reference in &references {
        let pairs = defaults.iter_mut().zip(&reference.values);
        pairs.filter(|(_, value)| !value.is_nan()).for_each(|(slot, _)| *slot = default);
        call.work(reference.values.len()).await?;
    }

    let naming = Naming::new(call.name(), format!(",{},referenceSeries", general(default)))
        .float_tag(call.name(), default)
        .tag("referenceSeries", 1);
    map_series(call, naming, |series| {
        let pairs = series.values.iter_mut().zip(&defaults);
        pairs.filter(|(value, _)| value.is_nan()).for_each(|(value, default)| *value = *default);
    })
    .await
}
