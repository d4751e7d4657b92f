//! The functions that style series in graphite-web's images.
//!
//! We draw no images, so they do only what shows in the data: to names, tags and values.

use crate::call::{Call, Function, Group, Kind, Literal, Param, SERIES_LIST};
use crate::error::Result;
use crate::series::SeriesList;
use crate::series::names::{fixed, general};

const DEFAULT_STACK: &str = "__DEFAULT__";

pub(super) static FUNCTIONS: &[Function] = &[
    Function::new(
        "alpha",
        Group::Graph,
        "Returns the series unchanged. In Graphite's images it sets their opacity.",
        &[SERIES_LIST, Param::required("alpha", Kind::Float)],
        |call| Box::pin(call.input()),
    ),
    Function::new(
        "areaBetween",
        Group::Graph,
        "Takes exactly two series and names both after the second. In Graphite's images it fills \
         the area between them.",
        &[SERIES_LIST],
        |call| Box::pin(area_between(call)),
    ),
    Function::new(
        "color",
        Group::Graph,
        "Returns the series unchanged. In Graphite's images it sets their color.",
        &[SERIES_LIST, Param::required("theColor", Kind::String)],
        |call| Box::pin(call.input()),
    ),
    Function::new(
        "dashed",
        Group::Graph,
        "Changes only the names. In Graphite's images it draws dashed lines.",
        &[SERIES_LIST, Param::optional("dashLength", Kind::Float).default(Literal::Number(5.0))],
        |call| Box::pin(dashed(call)),
    )
    .differs("The name shows `dashLength` with three decimals, and `dashLength` must be positive."),
    Function::new(
        "drawAsInfinite",
        Group::Graph,
        "Changes only the names. In Graphite's images it draws a vertical line for each positive \
         value.",
        &[SERIES_LIST],
        |call| Box::pin(mark(call)),
    ),
    Function::new(
        "lineWidth",
        Group::Graph,
        "Returns the series unchanged. In Graphite's images it sets the width of their lines.",
        &[SERIES_LIST, Param::required("width", Kind::Float)],
        |call| Box::pin(call.input()),
    ),
    Function::new(
        "secondYAxis",
        Group::Graph,
        "Changes only the names. In Graphite's images it puts the series on the right axis.",
        &[SERIES_LIST],
        |call| Box::pin(mark(call)),
    ),
    Function::new(
        "stacked",
        Group::Graph,
        "Adds to each series the values of all series before it, for a stacked graph. Calls with \
         the same `stack` name continue one stack, even in different targets of a request. \
         Without `stack`, the names become `stacked(NAME)`.",
        &[SERIES_LIST, Param::optional("stack", Kind::String)],
        |call| Box::pin(stacked(call)),
    ),
];

/// Leaves the values unchanged, wraps the name of each series in the called function's name, and
/// sets a tag of that name to 1.
async fn mark(call: &Call<'_>) -> Result<SeriesList> {
    call.map_input(|series| {
        series.tags.set(call.name(), 1);
        series.name = format!("{}({})", call.name(), series.name);
        Ok(())
    })
    .await
}

async fn dashed(call: &Call<'_>) -> Result<SeriesList> {
    let length = call.float("dashLength");
    if length <= 0.0 {
        return Err(call.invalid("dashLength", "a positive number"));
    }

    call.map_input(|series| {
        series.tags.set("dashed", general(length));
        series.name = format!("dashed({}, {})", series.name, fixed(length));
        Ok(())
    })
    .await
}

async fn area_between(call: &Call<'_>) -> Result<SeriesList> {
    let mut list = call.input().await?;
    let [lower, upper] = &mut list.series[..] else {
        let found = format!("{} series", list.series.len());
        return Err(call.invalid_as(SERIES_LIST.name, found, "exactly 2 series"));
    };

    upper.tags.set("areaBetween", 1);
    upper.name = format!("areaBetween({})", upper.path_expression);
    lower.name = upper.name.clone();
    lower.tags = upper.tags.clone();
    Ok(list)
}

/// Like graphite-web, adds the values by their position, whatever their time.
async fn stacked(call: &Call<'_>) -> Result<SeriesList> {
    let stack = if call.is_given("stack") { call.text("stack") } else { DEFAULT_STACK };
    let list = SeriesList { is_sorted: true, ..call.input().await? };

    call.map(list, |series| {
        let mut totals = call.stack(stack, series.values.len())?;
        for (value, total) in series.values.iter_mut().zip(totals.iter_mut()) {
            if !value.is_nan() {
                *total += *value;
                *value = *total;
            }
        }

        if stack == DEFAULT_STACK {
            series.tags.set("stacked", stack);
            series.name = format!("stacked({})", series.name);
        }
        Ok(())
    })
    .await
}

#[cfg(test)]
mod tests;
