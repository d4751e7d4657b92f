//! Functions that change the values of each series and keep its times.

mod arithmetic;
mod level;
mod sequence;
pub(super) mod shared;

use crate::call::{Function, Group, Kind, Literal, Param, SERIES_LIST};
use std::cmp::Ordering;

const FACTOR: Param = Param::required("factor", Kind::Float);
const INTERVAL: Param = Param::required("intervalString", Kind::Interval);
const LIMIT: Param =
    Param::optional("limit", Kind::IntOrInf).default(Literal::Number(f64::INFINITY));
const MAX_VALUE: Param = Param::optional("maxValue", Kind::Float);
const MIN_VALUE: Param = Param::optional("minValue", Kind::Float);
const THRESHOLD: Param = Param::required("threshold", Kind::Float);

const ONLY_IN_M3: &str = "graphite-web does not have it.";
const THREE_DECIMALS: &str = "The name shows the numeric argument with three decimals.";

pub(super) static FUNCTIONS: &[Function] = &[
    Function::new(
        "absolute",
        Group::Transform,
        "Drops the sign of each value.",
        &[SERIES_LIST],
        |call| Box::pin(arithmetic::absolute(call)),
    )
    .aliases(&["abs"]),
    Function::new(
        "add",
        Group::Transform,
        "Adds a constant to each value.",
        &[SERIES_LIST, Param::required("constant", Kind::Float)],
        |call| Box::pin(arithmetic::add(call)),
    ),
    Function::new(
        "aggregateLine",
        Group::Calculate,
        "A horizontal line at the aggregation `func` of the first series' values. If `keepStep` \
         is given, even as false, every series gets a line. If it is true, the line has a point \
         at every step of its series.",
        &[
            SERIES_LIST,
            Param::optional("func", Kind::AggFunc).default(Literal::Text("average")),
            Param::optional("keepStep", Kind::Boolean),
        ],
        |call| Box::pin(level::aggregate_line(call)),
    )
    .differs(
        "Without `keepStep`, only the first series gets a line, its name has the series' path \
         expression and the value with three decimals, and `stddev` is the sample standard \
         deviation (divided by n - 1).",
    ),
    Function::new(
        "changed",
        Group::Special,
        "1 where a value differs from the last one that is not null, and 0 elsewhere.",
        &[SERIES_LIST],
        |call| Box::pin(sequence::changed(call)),
    ),
    Function::new(
        "delay",
        Group::Transform,
        "Moves the values later by a number of steps, or earlier if it is negative.",
        &[SERIES_LIST, Param::required("steps", Kind::Integer)],
        |call| Box::pin(sequence::delay(call)),
    )
    .differs(
        "A delay of 0 steps keeps the values; graphite-web drops them all. The name of an \
         aggregate of the result does not show this call.",
    ),
    Function::new(
        "derivative",
        Group::Transform,
        "The difference between each value and the one before it.",
        &[SERIES_LIST],
        |call| Box::pin(sequence::derivative(call)),
    ),
    Function::new(
        "exp",
        Group::Transform,
        "Raises e to the power of each value.",
        &[SERIES_LIST],
        |call| Box::pin(arithmetic::exp(call)),
    )
    .differs("A result that is too large is infinite; graphite-web fails."),
    Function::new(
        "integral",
        Group::Transform,
        "The running total of the values. Nulls stay null.",
        &[SERIES_LIST],
        |call| Box::pin(sequence::integral(call)),
    )
    .differs("A series that has only nulls keeps its name."),
    Function::new(
        "integralByInterval",
        Group::Transform,
        "The running total of the values, which starts again from 0 after each interval.",
        &[SERIES_LIST, Param::required("intervalUnit", Kind::Interval)],
        |call| Box::pin(sequence::integral_by_interval(call)),
    )
    .differs(
        "The interval is rounded down to whole steps, and counted from the first point instead of \
         the start of the request. The name shows the interval without quotes.",
    ),
    Function::new(
        "interpolate",
        Group::Transform,
        "Fills each gap of at most `limit` nulls with a straight line between the values around \
         it.",
        &[SERIES_LIST, LIMIT],
        |call| Box::pin(sequence::interpolate(call)),
    )
    .differs("A negative limit means no limit."),
    Function::new("invert", Group::Transform, "Divides 1 by each value.", &[SERIES_LIST], |call| {
        Box::pin(arithmetic::invert(call))
    })
    .differs("The inverse of 0 is infinity; graphite-web returns null."),
    Function::new(
        "isNonNull",
        Group::Transform,
        "1 where there is a value, and 0 where there is a null.",
        &[SERIES_LIST],
        |call| Box::pin(arithmetic::is_non_null(call)),
    ),
    Function::new(
        "keepLastValue",
        Group::Transform,
        "Fills each gap of at most `limit` nulls with the value before it.",
        &[SERIES_LIST, LIMIT],
        |call| Box::pin(sequence::keep_last_value(call)),
    )
    .differs("A limit of -1 means no limit."),
    Function::new(
        "logarithm",
        Group::Transform,
        "The logarithm of each value, or null if the value is not positive.",
        &[SERIES_LIST, Param::optional("base", Kind::Float).default(Literal::Number(10.0))],
        |call| Box::pin(arithmetic::logarithm(call)),
    )
    .aliases(&["log"])
    .differs("The name has the base with six decimals."),
    Function::new(
        "logit",
        Group::Transform,
        "The logarithm of the odds, ln(x / (1 - x)), for each value between 0 and 1. Others \
         become null.",
        &[SERIES_LIST],
        |call| Box::pin(arithmetic::logit(call)),
    ),
    Function::new(
        "minMax",
        Group::Transform,
        "Scales each series so that its minimum is 0 and its maximum 1.",
        &[SERIES_LIST],
        |call| Box::pin(level::min_max(call)),
    ),
    Function::new(
        "nPercentile",
        Group::Calculate,
        "A horizontal line at the nth percentile of each series. Series that have only nulls \
         are dropped.",
        &[SERIES_LIST, Param::required("n", Kind::Float)],
        |call| Box::pin(level::n_percentile(call)),
    )
    .differs(THREE_DECIMALS),
    Function::new(
        "nonNegativeDerivative",
        Group::Transform,
        "The increase of a counter in each step. A decrease gives null. With `maxValue` it counts \
         as a wrap after that value instead, and with `minValue` as a restart from that value.",
        &[SERIES_LIST, MAX_VALUE, MIN_VALUE],
        |call| Box::pin(sequence::non_negative_derivative(call)),
    )
    .differs("Values above maxValue are ignored only if minValue is given too."),
    Function::new(
        "offset",
        Group::Transform,
        "Adds a constant to each value.",
        &[SERIES_LIST, FACTOR],
        |call| Box::pin(arithmetic::offset(call)),
    )
    .differs(THREE_DECIMALS),
    Function::new(
        "offsetToZero",
        Group::Transform,
        "Subtracts the minimum of each series from its values.",
        &[SERIES_LIST],
        |call| Box::pin(level::offset_to_zero(call)),
    ),
    Function::new(
        "perSecond",
        Group::Transform,
        "The increase of a counter per second. A decrease gives null. With `minValue`, a decrease \
         counts as a restart from `minValue` instead, and with `maxValue` too, as a wrap from \
         `maxValue` to `minValue`.",
        &[SERIES_LIST, MAX_VALUE, MIN_VALUE],
        |call| Box::pin(sequence::per_second(call)),
    )
    .differs(
        "Unless `minValue` is given, `maxValue` has no effect, and the first point after a gap is \
         the rate over the gap instead of null. Results are not rounded to six decimals.",
    ),
    Function::new(
        "pow",
        Group::Transform,
        "Raises each value to a power.",
        &[SERIES_LIST, FACTOR],
        |call| Box::pin(arithmetic::pow(call)),
    )
    .differs(
        "Null to the power of 0 is 1, and an infinite result stays infinite instead of becoming \
         null. The name shows the exponent after a space and with six decimals.",
    ),
    Function::new(
        "removeAbovePercentile",
        Group::FilterData,
        "Makes the values above the nth percentile of their series null.",
        &[SERIES_LIST, Param::required("n", Kind::Float)],
        |call| Box::pin(level::remove_by_percentile(call, Ordering::Greater)),
    )
    .differs(THREE_DECIMALS),
    Function::new(
        "removeAboveValue",
        Group::FilterData,
        "Makes the values above n null.",
        &[SERIES_LIST, Param::required("n", Kind::Float)],
        |call| Box::pin(level::remove_by_value(call, Ordering::Greater)),
    )
    .differs(THREE_DECIMALS),
    Function::new(
        "removeBelowPercentile",
        Group::FilterData,
        "Makes the values below the nth percentile of their series null.",
        &[SERIES_LIST, Param::required("n", Kind::Float)],
        |call| Box::pin(level::remove_by_percentile(call, Ordering::Less)),
    )
    .differs(THREE_DECIMALS),
    Function::new(
        "removeBelowValue",
        Group::FilterData,
        "Makes the values below n null.",
        &[SERIES_LIST, Param::required("n", Kind::Float)],
        |call| Box::pin(level::remove_by_value(call, Ordering::Less)),
    )
    .differs(THREE_DECIMALS),
    Function::new(
        "round",
        Group::Transform,
        "Rounds each value to a number of decimals, or to tens, hundreds and so on if that is \
         negative.",
        &[SERIES_LIST, Param::optional("precision", Kind::Integer).default(Literal::Number(0.0))],
        |call| Box::pin(arithmetic::round(call)),
    )
    .aliases(&["roundFunction"])
    .differs(
        "Halves are rounded away from zero, not to the even neighbor. The name always shows \
         `roundFunction`, and leaves out a precision of 0.",
    ),
    Function::new(
        "scale",
        Group::Transform,
        "Multiplies each value by a constant.",
        &[SERIES_LIST, FACTOR],
        |call| Box::pin(arithmetic::scale(call)),
    )
    .differs(THREE_DECIMALS),
    Function::new(
        "scaleToSeconds",
        Group::Transform,
        "Converts amounts per step to amounts per that many seconds.",
        &[SERIES_LIST, Param::required("seconds", Kind::Integer)],
        |call| Box::pin(arithmetic::scale_to_seconds(call)),
    )
    .differs(
        "The argument `seconds` is rounded down to a whole number, and results are not rounded to \
         six decimals.",
    ),
    Function::new(
        "sigmoid",
        Group::Transform,
        "The logistic function, 1 / (1 + exp(-x)), of each value.",
        &[SERIES_LIST],
        |call| Box::pin(arithmetic::sigmoid(call)),
    )
    .differs("A very negative value gives 0; graphite-web fails."),
    Function::new(
        "squareRoot",
        Group::Transform,
        "The square root of each value, or null if the value is negative.",
        &[SERIES_LIST],
        |call| Box::pin(arithmetic::square_root(call)),
    ),
    Function::new(
        "sustainedAbove",
        Group::Transform,
        "Keeps a value if the series has been at or above the threshold for the whole interval up \
         to it. Other values become 0, or twice the threshold if the threshold is negative.",
        &[SERIES_LIST, THRESHOLD, INTERVAL],
        |call| Box::pin(sequence::sustained(call, 1.0)),
    )
    .differs(ONLY_IN_M3),
    Function::new(
        "sustainedBelow",
        Group::Transform,
        "Keeps a value if the series has been at or below the threshold for the whole interval up \
         to it. Other values become twice the threshold, or 0 if the threshold is negative.",
        &[SERIES_LIST, THRESHOLD, INTERVAL],
        |call| Box::pin(sequence::sustained(call, -1.0)),
    )
    .differs(ONLY_IN_M3),
    Function::new(
        "transformNull",
        Group::Transform,
        "Replaces nulls with a value. With referenceSeries, only at the points where one of \
         those has a value.",
        &[
            SERIES_LIST,
            Param::optional("default", Kind::Float).default(Literal::Number(0.0)),
            Param::optional("referenceSeries", Kind::SeriesList),
        ],
        |call| Box::pin(arithmetic::transform_null(call)),
    )
    .differs(
        "Without `referenceSeries`, the name shows the replacement value with three decimals. A \
         reference series that is longer than the input does not add points to the result.",
    ),
];

#[cfg(test)]
mod tests;
