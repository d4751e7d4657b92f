//! Maps PromQL function names to the evaluation's functions. Functions that need more than one
//! operation on their first argument are planned separately.

use crate::functions::{DatePart, MapFunction};
use crate::histogram::variance;
use crate::window::RangeFunction;

pub(super) fn range_function(name: &str) -> Option<RangeFunction> {
    use RangeFunction as F;
    Some(match name {
        "rate" => F::Rate,
        "increase" => F::Increase,
        "delta" => F::Delta,
        "irate" => F::Irate,
        "idelta" => F::Idelta,
        "sum_over_time" => F::Sum,
        "avg_over_time" => F::Avg,
        "min_over_time" => F::Min,
        "max_over_time" => F::Max,
        "count_over_time" => F::Count,
        "first_over_time" => F::First,
        // Over a subquery, which has no stale markers; a selector is no range function.
        "last_over_time" | "default_rollup" => F::Last,
        "present_over_time" => F::Present,
        "stddev_over_time" => F::Stddev,
        "stdvar_over_time" => F::Stdvar,
        "mad_over_time" => F::Mad,
        "quantile_over_time" => F::Quantile,
        "changes" => F::Changes,
        "resets" => F::Resets,
        "deriv" => F::Deriv,
        "predict_linear" => F::PredictLinear,
        "double_exponential_smoothing" | "holt_winters" => F::Smoothing,
        "ts_of_first_over_time" => F::TimeOfFirst,
        "ts_of_last_over_time" => F::TimeOfLast,
        "ts_of_min_over_time" => F::TimeOfMin,
        "ts_of_max_over_time" => F::TimeOfMax,
        _ => return None,
    })
}

/// The part of a date that a function with this name gives.
pub(super) fn date_part(name: &str) -> Option<DatePart> {
    Some(match name {
        "minute" => DatePart::Minute,
        "hour" => DatePart::Hour,
        "day_of_week" => DatePart::DayOfWeek,
        "day_of_month" => DatePart::DayOfMonth,
        "day_of_year" => DatePart::DayOfYear,
        "days_in_month" => DatePart::DaysInMonth,
        "month" => DatePart::Month,
        "year" => DatePart::Year,
        _ => return None,
    })
}

/// The function of single samples with this name.
pub(super) fn map_function(name: &str) -> Option<MapFunction> {
    use MapFunction as M;
    let plain: fn(f64) -> f64 = match name {
        "abs" => f64::abs,
        "exp" => f64::exp,
        "sqrt" => f64::sqrt,
        "ln" => f64::ln,
        "log2" => f64::log2,
        "log10" => f64::log10,
        "sin" => f64::sin,
        "cos" => f64::cos,
        "tan" => f64::tan,
        "asin" => f64::asin,
        "acos" => f64::acos,
        "atan" => f64::atan,
        "sinh" => f64::sinh,
        "cosh" => f64::cosh,
        "tanh" => f64::tanh,
        "asinh" => f64::asinh,
        "acosh" => f64::acosh,
        "atanh" => f64::atanh,
        "rad" => |v| v * std::f64::consts::PI / 180.0,
        "deg" => |v| v * 180.0 / std::f64::consts::PI,
        "sgn" => sign,
        "ceil" => return Some(M::Whole(f64::ceil)),
        "floor" => return Some(M::Whole(f64::floor)),
        "round" => return Some(M::Round),
        "clamp" => return Some(M::Clamp),
        "clamp_min" => return Some(M::ClampMin),
        "clamp_max" => return Some(M::ClampMax),
        "timestamp" => return Some(M::EvalTime),
        "histogram_count" => return Some(M::OfHistogram(|h| h.count)),
        "histogram_sum" => return Some(M::OfHistogram(|h| h.sum)),
        "histogram_avg" => return Some(M::OfHistogram(|h| h.sum / h.count)),
        "histogram_stdvar" => return Some(M::OfHistogram(variance)),
        "histogram_stddev" => return Some(M::OfHistogram(|h| variance(h).sqrt())),
        _ => return date_part(name).map(M::Date),
    };
    Some(M::Plain(plain))
}

fn sign(v: f64) -> f64 {
    if v < 0.0 {
        -1.0
    } else if v > 0.0 {
        1.0
    } else {
        v
    }
}
