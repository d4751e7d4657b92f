//! Functions that take values from another time, or keep only those of a part of the range.
//!
//! A shift evaluates its argument over the shifted range alone.

use super::transform::shared::{Naming, time_ms};
use crate::call::{Call, Function, Group, Kind, Literal, Param, SERIES_LIST};
use crate::error::{Result, check};
use crate::limits::FETCHES;
use crate::series::{Range, SeriesList};
use crate::time::{self, MS_MAX, Zone};
use m3_metric::quote::quote;

pub(super) static FUNCTIONS: &[Function] = &[
    Function::new(
        "timeShift",
        Group::Transform,
        "Shows at each time the value from `timeShift` earlier, such as '1d', or later if it \
         starts with +. With `alignDST`, the shift is corrected for daylight saving time in the \
         request's time zone. resetEnd has no effect.",
        &[
            SERIES_LIST,
            Param::required("timeShift", Kind::Interval),
            Param::optional("resetEnd", Kind::Boolean).default(Literal::Bool(true)),
            Param::optional("alignDST", Kind::Boolean).default(Literal::Bool(false)),
        ],
        |call| Box::pin(time_shift(call)),
    )
    .differs(
        "The name has no space after the comma, and the name of an aggregate of the result does \
         not show the shift. The implied minus sign applies only to the first term of the shift, \
         so `1h30min` goes back only 30 minutes. Points move by exactly the shift, even if that \
         is not a whole number of steps.",
    ),
    Function::new(
        "timeSlice",
        Group::Transform,
        "Keeps the values between two times, including both, and makes the others null.",
        &[
            SERIES_LIST,
            Param::required("startSliceAt", Kind::Date),
            Param::optional("endSliceAt", Kind::Date).default(Literal::Text("now")),
        ],
        |call| Box::pin(time_slice(call)),
    )
    .differs(
        "The name shows the times as you wrote them, and the name of an aggregate of the result \
         does not show this call. The slice uses the real time of each point; graphite-web \
         assumes that the first point is at the start of the request.",
    ),
    Function::new(
        "timeStack",
        Group::Transform,
        "Copies of each series, shifted as by timeShift by each multiple of `timeShiftUnit` from \
         `timeShiftStart` up to, but without, `timeShiftEnd`. The defaults give seven copies, \
         from 0 to 6 days ago.",
        &[
            SERIES_LIST,
            Param::optional("timeShiftUnit", Kind::Interval).default(Literal::Text("1d")),
            Param::optional("timeShiftStart", Kind::Integer).default(Literal::Number(0.0)),
            Param::optional("timeShiftEnd", Kind::Integer).default(Literal::Number(7.0)),
        ],
        |call| Box::pin(time_stack(call)),
    )
    .differs("Points move by exactly the shift, even if that is not a whole number of steps."),
];

/// The text of the argument `name` with an explicit sign. Without one it gets a minus, so `1d`
/// becomes `-1d`.
fn signed(call: &Call<'_>, name: &str) -> String {
    let text = call.text(name);
    if text.trim_start().starts_with(['+', '-']) { text.to_owned() } else { format!("-{text}") }
}

/// What to add to a shift so that it keeps the local time of day. It is 0 if the clocks change
/// within one of the two ranges.
fn daylight_saving_ms(zone: &Zone, range: Range, shift_ms: i64) -> i64 {
    let offset_ms = |range: Range| {
        Some(zone.offset_ms(range.start_ms)).filter(|ms| *ms == zone.offset_ms(range.end_ms))
    };
    offset_ms(range).zip(offset_ms(range.shifted(shift_ms))).map_or(0, |(own, other)| own - other)
}

async fn time_shift(call: &Call<'_>) -> Result<SeriesList> {
    let text = signed(call, "timeShift");
    let mut shift_ms = time::parse_interval(&text)
        .map_err(|_| call.invalid("timeShift", Kind::Interval.expected()))?;
    if call.boolean("alignDST") {
        shift_ms += daylight_saving_ms(&call.request().zone, call.range, shift_ms);
    }

    let naming = Naming::new("timeShift", format!(",{}", quote(&text))).tag("timeShift", &text);
    let list = call.series_over("seriesList", call.range.shifted(shift_ms)).await?;
    call.map(list, |series| {
        series.start_ms = series.start_ms.saturating_sub(shift_ms);
        naming.rename(series);
        Ok(())
    })
    .await
}

async fn time_stack(call: &Call<'_>) -> Result<SeriesList> {
    let unit = signed(call, "timeShiftUnit");
    // The sign applies to all terms, so `-1d2h` is 26 hours back. That differs from M3's
    // `timeShift`.
    let (sign, terms) = unit.trim_start().split_at(1);
    let unit_ms = time::parse_interval(terms)
        .map_err(|_| call.invalid("timeShiftUnit", Kind::Interval.expected()))?;
    let unit_ms = if sign == "-" { -unit_ms } else { unit_ms };
    let start = call.integer("timeShiftStart");
    let end = call.integer("timeShiftEnd");
    check(&FETCHES, end.saturating_sub(start).max(0) as usize)?;

    let mut all = SeriesList { series: Vec::new(), is_sorted: true };
    for multiple in start..end {
        let shift_ms = unit_ms.saturating_mul(multiple);
        if !(-MS_MAX..=MS_MAX).contains(&shift_ms) {
            return Err(call.invalid("timeShiftUnit", "shifts of less than 8000 years"));
        }

        let naming = Naming::new("timeShift", format!(", {unit}, {multiple}"))
            .tag("timeShiftUnit", &unit)
            .tag("timeShift", multiple);
        let list = call.series_over("seriesList", call.range.shifted(shift_ms)).await?;
        let list = call.map(list, |series| {
            series.start_ms = series.start_ms.saturating_sub(shift_ms);
            naming.apply(series);
            Ok(())
        });
        all.series.extend(list.await?.series);
    }

    Ok(all)
}

async fn time_slice(call: &Call<'_>) -> Result<SeriesList> {
    let start_ms = time_ms(call, "startSliceAt")?;
    let end_ms = time_ms(call, "endSliceAt")?;
    let [start, end] = ["startSliceAt", "endSliceAt"].map(|name| quote(call.text(name)));
    let naming = Naming::new("timeSlice", format!(", {start}, {end}"))
        .tag("timeSliceStart", start_ms / 1_000)
        .tag("timeSliceEnd", end_ms / 1_000);

    call.map_input(|series| {
        let grid = series.grid();
        for (index, value) in series.values.iter_mut().enumerate() {
            if !(start_ms..=end_ms).contains(&grid.time_ms(index)) {
                *value = f64::NAN;
            }
        }
        naming.apply_to_name(series);
        Ok(())
    })
    .await
}

#[cfg(test)]
mod tests;
