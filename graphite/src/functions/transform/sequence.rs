//! Functions whose result at a point depends on the neighboring values: differences, running
//! totals, and filling gaps.

use super::shared::{Naming, interval_ms, map_series, replace, rounding};
use crate::call::Call;
use crate::error::Result;
use crate::series::{Series, SeriesList};
use std::mem;

/// Replaces each value with `new(previous, value)`. The one before the first is null.
fn replace_pairs(series: &mut Series, new: impl Fn(f64, f64) -> f64) {
    let mut previous = f64::NAN;
    replace(series, |value| new(mem::replace(&mut previous, value), value));
}

/// Replaces each value with `new(last, value, steps)`, where `last` is the last value before it
/// that is not null, and `steps` the distance from that.
fn replace_across_gaps(series: &mut Series, new: impl Fn(f64, f64, f64) -> f64) {
    let mut last = f64::NAN;
    let mut steps = 0.0;
    replace(series, |value| {
        steps += 1.0;
        let result = new(last, value, steps);
        if !value.is_nan() {
            last = value;
            steps = 0.0;
        }
        result
    });
}

/// Calls `fill(before, gap, after)` for each run of at most `limit` nulls. Beyond the ends of the
/// series, `before` and `after` are null.
fn fill_gaps(values: &mut [f64], limit: i64, fill: impl Fn(f64, &mut [f64], f64)) {
    let mut end = 0;
    while let Some(offset) = values[end..].iter().position(|value| value.is_nan()) {
        let start = end + offset;
        end = start + values[start..].iter().take_while(|value| value.is_nan()).count();
        if (end - start) as i64 <= limit {
            let before = values[..start].last().copied().unwrap_or(f64::NAN);
            let after = values.get(end).copied().unwrap_or(f64::NAN);
            fill(before, &mut values[start..end], after);
        }
    }
}

/// The bounds of a counter, which are NaN if they are not given.
#[derive(Clone, Copy)]
struct Counter {
    min: f64,
    max: f64,
}

impl Counter {
    fn new(call: &Call<'_>) -> Self {
        Self { min: call.float("minValue"), max: call.float("maxValue") }
    }

    /// M3 has no minimum, so with one the rules are graphite-web's.
    fn increase(self, previous: f64, value: f64) -> f64 {
        let Self { min, max } = self;
        let is_invalid = |value: f64| value.is_nan() || value < min || value > max;
        if !min.is_nan() && (is_invalid(previous) || is_invalid(value)) {
            return f64::NAN;
        }
        if value >= previous {
            return value - previous;
        }

        match (min.is_nan(), max.is_nan()) {
            (true, _) if value <= max => max - previous + value + 1.0,
            (true, _) => f64::NAN,
            (false, true) => value - min,
            (false, false) => max + 1.0 + value - previous - min,
        }
    }
}

pub(super) async fn changed(call: &Call<'_>) -> Result<SeriesList> {
    map_series(call, Naming::new("changed", ""), |series| {
        replace_across_gaps(series, |last, value, _| {
            f64::from(!last.is_nan() && !value.is_nan() && last != value)
        });
    })
    .await
}

pub(super) async fn delay(call: &Call<'_>) -> Result<SeriesList> {
    let steps = call.integer("steps");
    let naming = Naming::new("delay", format!(",{steps}")).tag("delay", steps);

    call.map_input(|series| {
        let values = &mut series.values;
        let distance = steps.unsigned_abs().min(values.len() as u64) as usize;
        if steps < 0 {
            values[..distance].fill(f64::NAN);
            values.rotate_left(distance);
        } else {
            values.rotate_right(distance);
            values[..distance].fill(f64::NAN);
        }

        naming.apply_to_name(series);
        Ok(())
    })
    .await
}

pub(super) async fn derivative(call: &Call<'_>) -> Result<SeriesList> {
    map_series(call, Naming::plain("derivative"), |series| {
        replace_pairs(series, |previous, value| value - previous);
    })
    .await
}

pub(super) async fn integral(call: &Call<'_>) -> Result<SeriesList> {
    let naming = Naming::plain("integral");
    call.map_input(|series| {
        if !series.is_all_null() {
            let mut total = 0.0;
            for value in series.values.iter_mut().filter(|value| !value.is_nan()) {
                total += *value;
                *value = total;
            }
            naming.apply(series);
        }
        Ok(())
    })
    .await
}

pub(super) async fn integral_by_interval(call: &Call<'_>) -> Result<SeriesList> {
    let text = call.text("intervalUnit");
    let interval_ms = interval_ms(call, "intervalUnit")?;
    let naming = Naming::new(call.name(), format!(", {text}")).tag(call.name(), text);

    map_series(call, naming, |series| {
        // In M3, the total never starts again if the interval is less than a step.
        let steps = usize::try_from(interval_ms / series.step_ms).ok().filter(|steps| *steps > 0);
        for interval in series.values.chunks_mut(steps.unwrap_or(usize::MAX)) {
            let mut total = 0.0;
            for value in interval {
                total += if value.is_nan() { 0.0 } else { *value };
                *value = total;
            }
        }
    })
    .await
}

pub(super) async fn interpolate(call: &Call<'_>) -> Result<SeriesList> {
    let limit = Some(call.integer("limit")).filter(|limit| *limit >= 0).unwrap_or(i64::MAX);
    map_series(call, Naming::new("interpolate", ""), |series| {
        fill_gaps(&mut series.values, limit, |mut value, gap, after| {
            let slope = (after - value) / (gap.len() + 1) as f64;
            for slot in gap {
                value += slope;
                *slot = value;
            }
        });
    })
    .await
}

pub(super) async fn keep_last_value(call: &Call<'_>) -> Result<SeriesList> {
    let limit = Some(call.integer("limit")).filter(|limit| *limit != -1).unwrap_or(i64::MAX);
    map_series(call, Naming::new("keepLastValue", ""), |series| {
        fill_gaps(&mut series.values, limit, |before, gap, _| gap.fill(before));
    })
    .await
}

pub(super) async fn non_negative_derivative(call: &Call<'_>) -> Result<SeriesList> {
    let counter = Counter::new(call);
    map_series(call, Naming::plain(call.name()), |series| {
        replace_pairs(series, |previous, value| counter.increase(previous, value));
    })
    .await
}

pub(super) async fn per_second(call: &Call<'_>) -> Result<SeriesList> {
    let counter = Counter::new(call);
    let round = rounding(6);
    map_series(call, Naming::plain("perSecond"), |series| {
        let seconds = series.step_ms as f64 / 1_000.0;
        if counter.min.is_nan() {
            replace_across_gaps(series, |last, value, steps| {
                if value >= last { (value - last) / (steps * seconds) } else { f64::NAN }
            });
        } else {
            replace_pairs(series, |last, value| round(counter.increase(last, value) / seconds));
        }
    })
    .await
}

/// `sign` is 1 for values above the threshold, and -1 for those below.
pub(super) async fn sustained(call: &Call<'_>, sign: f64) -> Result<SeriesList> {
    let threshold = call.float("threshold");
    let interval_ms = interval_ms(call, "intervalString")?;
    let arguments = format!(", {threshold:.6}, '{}'", call.text("intervalString"));
    let otherwise = threshold - sign * threshold.abs();
    map_series(call, Naming::new(call.name(), arguments), |series| {
        let steps_min = interval_ms / series.step_ms;
        let mut steps = 0;
        replace(series, |value| {
            steps = if sign * value >= sign * threshold { steps + 1 } else { 0 };
            if steps >= steps_min { value } else { otherwise }
        });
    })
    .await
}
