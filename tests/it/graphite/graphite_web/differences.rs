//! Where our results differ from graphite-web's on purpose, as the narrowest conditions on a call.
//! `docs/graphite-differences.md` describes each: [`GENERAL`] in its first table, and
//! [`OF_FUNCTIONS`] in the rows that are generated from the functions' own notes.

use super::targets::{Call, Operand, Series, has_word};
use Excuse::{
    All, Infinities, LaterPoints, Names, Order, RoundingSince1970, SixDecimals, Tags, Values,
};
use std::collections::BTreeSet;

/// What is not compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Excuse {
    All,
    Values,
    /// Those after the first.
    LaterPoints,
    /// The decimals after the sixth.
    SixDecimals,
    /// The error of a line that is computed from its value in 1970.
    RoundingSince1970,
    Names,
    Tags,
    Order,
    /// Where graphite-web has nulls.
    Infinities,
}

/// Functions with spaces between them, or `*` for all; what is excused; and when.
pub type Rule = (&'static str, Excuse, fn(&Call) -> bool);

pub fn excuses(call: &Call) -> Vec<Excuse> {
    let rules = GENERAL.iter().chain(OF_FUNCTIONS);
    let is_for = |functions: &str| functions == "*" || has_word(functions, &call.function);
    rules.filter(|rule| is_for(rule.0) && rule.2(call)).map(|rule| rule.1).collect()
}

/// Whether the call is free of differences whatever its series are.
pub fn keeps_any_range(call: &Call) -> bool {
    let functions = "absolute add alias color delay derivative group isNonNull keepLastValue max \
        maxSeries min minSeries offset removeAboveValue removeBelowValue scale sum sumSeries";
    call.function.is_empty() || has_word(functions, &call.function) && !call.text.contains('|')
}

const SORTING: &str = "highest highestAverage highestCurrent highestMax limit lowest lowestAverage \
    lowestCurrent mostDeviant sortBy sortByMaxima sortByMinima sortByName sortByTotal";
const USING_ORDER: &str = "aggregateLine aggregateSeriesLists areaBetween diffSeries \
    diffSeriesLists divideSeriesLists multiplySeriesLists powSeries stacked sumSeriesLists unique \
    weightedAverage";
const AGGREGATING: &str = "aggregate aggregateWithWildcards groupByNode groupByNodes";
const COMBINING: &str = "aggregate aggregateSeriesLists aggregateWithWildcards asPercent \
    averageSeries averageSeriesWithWildcards avg countSeries diffSeries diffSeriesLists \
    divideSeries divideSeriesLists groupByNode groupByNodes groupByTags maxSeries minSeries \
    multiplySeries multiplySeriesLists multiplySeriesWithWildcards pct percentileOfSeries \
    powSeries rangeOfSeries stddevSeries sum sumSeries sumSeriesLists sumSeriesWithWildcards \
    weightedAverage";
const USING_NAMES: &str = "aggregateWithWildcards aliasByMetric aliasQuery aliasSub applyByNode \
    averageSeriesWithWildcards exclude grep multiplySeriesWithWildcards sortByName substr \
    sumSeriesWithWildcards unique useSeriesAbove";
const USING_OTHER_RANGES: &str = "exponentialMovingAverage hitcount holtWintersAberration \
    holtWintersConfidenceArea holtWintersConfidenceBands holtWintersForecast linearRegression \
    movingAverage movingMax movingMedian movingMin movingSum movingWindow smartSummarize timeShift \
    timeStack";
const MOVING: &str = "movingAverage movingMax movingMedian movingMin movingSum movingWindow";
const GENERATING: &str = "aggregateLine constantLine events identity sin sinFunction threshold \
    time timeFunction verticalLine";
const NAMED_AS_IN_M3: &str = "constantLine dashed integralByInterval legendValue log nPercentile \
    offset percentileOfSeries pow powSeries removeAbovePercentile removeAboveValue \
    removeBelowPercentile removeBelowValue round scale stdev timeShift timeSlice weightedAverage";
const NODES: &str = "nodes nodeNum tags";

const GENERAL: &[Rule] = &[
    // Series are sorted by name, unless a function has sorted them.
    ("*", Order, |call| !has_word(SORTING, &call.function)),
    (SORTING, All, has_other_order),
    (USING_ORDER, All, has_other_order),
    ("*", All, |call| {
        aggregates_by(call, "asPercent current diff last pct pow") && has_other_order(call)
    }),
    // What follows from other names.
    ("*", Names, |call| pairs(call).any(|(a, b)| a.name != b.name)),
    ("*", Tags, |call| pairs(call).any(|(a, b)| a.tags != b.tags)),
    (USING_NAMES, All, |call| pairs(call).any(|(a, b)| a.name != b.name)),
    ("*", All, |call| {
        let differ = |(a, b): (&Series, &Series)| path(a).is_none() || path(a) != path(b);
        call.literal(NODES).is_some() && pairs(call).any(differ)
    }),
    ("*", All, |call| {
        let differ = |tag| pairs(call).any(|(a, b)| a.tags.get(tag) != b.tags.get(tag));
        call.literals(NODES).any(differ)
    }),
    (USING_OTHER_RANGES, All, |call| call.operands().any(|it| !it.suits_any_range)),
    (COMBINING, Names, has_other_path_expressions),
    ("aggregateLine areaBetween holtWintersConfidenceArea", Names, has_other_path_expressions),
    // Series with different steps or starts are combined by time, not by position.
    (COMBINING, All, |call| has_several_grids(call) && !has_nested_grids(call)),
    ("transformNull removeBetweenPercentile stacked", All, has_several_grids),
    // A generated series ends after its last point.
    ("nPercentile summarize smartSummarize", All, |call| nests(call, GENERATING)),
    // A step at the start or the end of a range.
    ("smartSummarize", All, |call| call.literal("alignTo").is_some_and(|unit| unit != "seconds")),
    ("linearRegression", All, |call| {
        let time = |param, default| call.number(param).map_or(default, |time| time as i64);
        let from = time("startSourceAt", call.range.0);
        let until = time("endSourceAt", call.range.1);
        from % 10 == 0 || (until - from) % 10 != 0 || until <= from
    }),
    // A series is left out of a range that lies outside the blocks with its samples.
    ("timeShift timeStack", All, |call| {
        let shift = call.literal("timeShift timeShiftUnit").unwrap_or("1d");
        let last = call.number("timeShiftEnd").unwrap_or(7.0) as i64 - 1;
        let times = if call.function == "timeShift" { 1 } else { last };
        // All samples are in the hour of the range.
        !shift.starts_with('+') && times * seconds(shift).unwrap() > call.range.0 % 3600
    }),
    // graphite-web checks arguments only if there are series, and finds bands by their names.
    ("asPercent pct", All, |call| call.number("total").is_some() && call.literal(NODES).is_some()),
    ("holtWintersAberration", Values, has_equal_names),
    // Parts and totals are paired in the order of their names.
    ("asPercent pct", All, |call| {
        let has_totals = call.operands().nth(1).is_some_and(|it| it.ours.len() > 1);
        let is_unsure = has_equal_names(call) && has_other_order(call);
        has_totals && (is_unsure || pairs(call).any(|(a, b)| a.name != b.name))
    }),
    // A name that becomes a target must be one as a whole.
    ("aliasQuery applyByNode useSeriesAbove", All, |call| {
        call.series().any(|it| path(it) != Some(&it.name) || it.name.contains(';'))
    }),
    // The product of a series' values skips nulls.
    ("aggregateLine filterSeries highest lowest sortBy", All, |call| {
        aggregates_by(call, "multiply") && has_nulls(call)
    }),
    // No difference: rounding errors decide between equal deviations, and the clock moves.
    ("mostDeviant", All, has_equal_deviations),
    ("highest lowest sortBy", All, |call| {
        aggregates_by(call, "stddev") && has_equal_deviations(call)
    }),
    ("timeSlice", Tags, |call| call.literal("endSliceAt").is_none()),
    // Groups. A function as their callback differs as it does on its own.
    ("groupByNode groupByNodes groupByTags", All, |call| {
        let is_function = call.literal("callback").is_some_and(|name| name.ends_with("Series"));
        let has_large = values(call).flatten().any(|value| !(0.0..=2.0).contains(&value));
        is_function && aggregates_by(call, "diff multiply pow") && has_nulls(call)
            || aggregates_by(call, "pow") && has_large
    }),
    ("groupByNode groupByNodes groupByTags", All, |call| {
        let callback = call.literal("callback").unwrap_or_default();
        let is_by_name = call.series().is_sorted_by_key(|it| &it.name) && !has_other_order(call);
        let is_alike = is_by_name && pairs(call).all(|(a, b)| a.name == b.name);
        callback.ends_with("WithWildcards") && (!is_alike || has_nulls(call))
    }),
    ("groupByTags", All, |call| {
        call.literals("tags").collect::<BTreeSet<_>>().len() < call.literals("tags").count()
    }),
    ("groupByTags", Names, |call| aggregates_by(call, "asPercent count pct pow")),
    ("groupByTags", Tags, |call| aggregates_by(call, "asPercent count pct pow")),
    ("groupByNode groupByNodes", Tags, |call| {
        call.literal("callback")
            .is_some_and(|name| has_word("avg countSeries multiplySeries", name))
    }),
    // Each series has tags of its own.
    ("removeAbovePercentile removeBelowPercentile", Tags, always),
    ("*", Tags, |call| call.text.contains("holtWinters") || nests(call, "areaBetween")),
    // No difference: these change what later arguments give, so their series are not known here.
    ("*", All, |call| {
        call.operands().count() > 1 && nests(call, "setXFilesFactor xFilesFactor stacked")
    }),
];

pub const OF_FUNCTIONS: &[Rule] = &[
    (NAMED_AS_IN_M3, Names, always),
    ("asPercent pct", Names, |call| call.number("total").is_some()),
    ("aggregate groupByNodes", Names, |call| {
        let is_alias = aggregates_by(call, "avg current last range total");
        call.literal("nodes").is_none() && (is_alias || call.function == "groupByNodes")
    }),
    ("multiplySeries", Names, |call| call.series().count() == 1),
    ("multiplySeries", Tags, |call| call.series().count() == 1),
    ("threshold", Names, |call| call.literal("label").is_none()),
    ("transformNull", Names, |call| call.operands().nth(1).is_none_or(|it| it.ours.is_empty())),
    ("aggregateLine", Names, |call| call.literal("keepStep").is_none()),
    ("hitcount", Names, |call| call.literal("alignToInterval") == Some("true")),
    ("integral", Names, has_empty_series),
    ("integral", Tags, has_empty_series),
    ("movingWindow", Names, |call| aggregates_by(call, "avg")),
    ("movingWindow", Tags, |call| aggregates_by(call, "avg")),
    ("aliasByMetric", Names, |call| {
        call.series().any(|it| it.name.contains(['(', ')', ';', ',', ' ']))
    }),
    ("aliasByNode aliasByTags", Names, lacks_node),
    ("aliasSub", Names, |call| {
        let search = regex::Regex::new(call.literal("search").unwrap()).unwrap();
        let has_group = call.literal("replace").unwrap().contains('\\');
        has_group && call.series().any(|it| search.find_iter(&it.name).count() > 1)
    }),
    // Nulls in aggregations.
    (AGGREGATING, All, |call| aggregates_by(call, "count diff median multiply") && has_nulls(call)),
    ("diffSeries", All, |call| call.series().next().is_some_and(|it| it.values.contains(&None))),
    ("multiplySeries multiplySeriesWithWildcards powSeries", All, has_nulls),
    ("summarize smartSummarize", All, |call| aggregates_by(call, "multiply") && has_nulls(call)),
    // Combining.
    ("countSeries", All, |call| call.series().count() == 0),
    ("divideSeries", All, |call| call.operands().any(|it| it.ours.is_empty())),
    ("weightedAverage", All, |call| {
        let keys = |index: usize| {
            let series = call.operands().nth(index).unwrap().ours.iter();
            series.map(|it| nodes(call, it).map(Option::unwrap_or_default).collect::<Vec<_>>())
        };
        let values: BTreeSet<_> = keys(0).collect();
        let weights: BTreeSet<_> = keys(1).collect();
        weights.len() < keys(1).count() || !weights.is_subset(&values)
    }),
    ("applyByNode", All, |call| {
        let node = call.number("nodeNum").unwrap();
        call.series().any(|it| node < 0.0 || it.name.matches('.').count() as f64 <= node)
    }),
    // Selecting and sorting.
    ("averageBelow", All, |call| {
        is_at_limit(call, |all| all.iter().sum::<f64>() / all.len() as f64)
    }),
    ("currentBelow", All, |call| is_at_limit(call, |all| all[all.len() - 1])),
    ("averageBelow currentBelow mostDeviant", All, has_empty_series),
    ("filterSeries", All, |call| {
        has_empty_series(call) && !has_word("> >= =", call.literal("operator").unwrap())
    }),
    ("sortByMinima", All, |call| {
        call.series().any(|it| it.values.iter().all(|it| *it <= Some(0.0)))
    }),
    ("sortBy", Order, |call| {
        !aggregates_by(call, "min") || call.literal("reverse") == Some("true")
    }),
    ("mostDeviant", All, has_uneven_counts),
    ("highest lowest sortBy", All, |call| aggregates_by(call, "stddev") && has_uneven_counts(call)),
    ("useSeriesAbove", All, |call| call.literal("search").unwrap().contains('.')),
    ("legendValue", All, |call| {
        call.literals("valuesTypes")
            .enumerate()
            .any(|(at, name)| has_word("si binary", name) != (at == 1))
            || call.literals("valuesTypes").count() > 2
    }),
    ("substr", All, |call| {
        let start = call.number("start").unwrap_or(0.0);
        let stop = call.number("stop").unwrap_or(0.0);
        call.series().any(|series| {
            let name = &series.name;
            let left = name.rfind('(').unwrap_or(0);
            let right = name.find(')').unwrap_or(name.len());
            let inner = name.get(left..right).unwrap_or_default();
            let count = inner.split('.').count() as f64;
            let index = |node: f64| if node < 0.0 { node + count } else { node };
            let has_stop = stop == 0.0 || index(stop) >= index(start).max(1.0);
            !(0.0..count).contains(&index(start)) || !has_stop
        })
    }),
    // Values.
    ("randomWalk randomWalkFunction", Values, always),
    ("exponentialMovingAverage verticalLine", LaterPoints, always),
    ("perSecond scaleToSeconds", SixDecimals, always),
    ("linearRegression", RoundingSince1970, always),
    ("holtWintersAberration", Values, |call| nests(call, "delay derivative keepLastValue")),
    ("invert pow", Infinities, always),
    // After a result that is infinite or no number, graphite-web stays at null.
    ("powSeries", Values, has_undefined_power),
    ("pow", Values, |call| call.number("factor") == Some(0.0) && has_nulls(call)),
    ("dashed", All, |call| call.number("dashLength") == Some(0.0)),
    ("delay", All, |call| call.number("steps") == Some(0.0)),
    ("scaleToSeconds", All, |call| call.number("seconds").unwrap().fract() != 0.0),
    ("round", Values, |call| {
        let scale = 10_f64.powf(call.number("precision").unwrap_or(0.0));
        values(call).flatten().any(|value| ((value * scale).fract().abs() - 0.5).abs() < 1e-6)
    }),
    ("perSecond", Values, |call| {
        call.literal("minValue").is_none()
            && (has_nulls(call) || call.literal("maxValue").is_some())
    }),
    ("nonNegativeDerivative", Values, |call| {
        let max = call.number("maxValue").filter(|_| call.literal("minValue").is_none());
        max.is_some() && values(call).any(|value| value > max)
    }),
    ("stdev", Values, |call| values(call).flatten().any(|value| (value * 1024.0).fract() != 0.0)),
    ("aggregateLine", All, |call| {
        let is_other = call.series().count() > 1 || aggregates_by(call, "stddev");
        is_other && call.literal("keepStep").is_none()
    }),
    // Times.
    (MOVING, All, |call| !is_whole_steps(call, "windowSize")),
    ("exponentialMovingAverage", All, |call| !is_whole_steps(call, "windowSize")),
    ("movingMedian", Values, may_have_even_windows),
    ("movingWindow", Values, |call| aggregates_by(call, "median") && may_have_even_windows(call)),
    ("movingWindow", All, |call| aggregates_by(call, "stddev")),
    ("timeShift timeStack", All, |call| !is_whole_steps(call, "timeShift timeShiftUnit")),
    ("timeShift", All, |call| call.literal("timeShift") == Some("1min30s")),
    ("integralByInterval", Values, |call| {
        let is_late = |it: &Series| !(0..10).contains(&(it.times[0] - call.range.0));
        !is_whole_steps(call, "intervalUnit") || call.series().any(is_late)
    }),
    ("timeSlice", Values, |call| {
        let times: Vec<i64> =
            call.literals("startSliceAt endSliceAt").flat_map(str::parse).collect();
        call.series().any(|series| {
            let early = series.times[0] - call.range.0;
            let crosses =
                |limit| series.times.iter().any(|at| at.cmp(limit) != (at - early).cmp(limit));
            times.iter().any(crosses)
        })
    }),
    ("hitcount", All, |call| call.literal("alignToInterval") == Some("true")),
    ("identity", All, |call| (call.range.1 - call.range.0) % 60 != 0),
];

fn always(_: &Call) -> bool {
    true
}

/// Each series of the arguments, as we have it and as graphite-web has.
fn pairs(call: &Call) -> impl Iterator<Item = (&Series, &Series)> {
    call.operands().flat_map(|operand| operand.ours.iter().zip(&operand.theirs))
}

fn values(call: &Call) -> impl Iterator<Item = Option<f64>> {
    call.series().flat_map(|series| series.values.iter().copied())
}

fn has_nulls(call: &Call) -> bool {
    values(call).any(|value| value.is_none())
}

fn has_other_order(call: &Call) -> bool {
    call.operands().any(|it: &Operand| it.ours.len() > 1 && !it.has_same_order)
}

fn has_several_grids(call: &Call) -> bool {
    call.series().zip(call.series().skip(1)).any(|(a, b)| a.times != b.times)
}

/// The aggregation that the call names, without `Series` at its end.
fn aggregation(call: &Call) -> Option<&str> {
    Some(call.literal("func callback")?.trim_end_matches("Series"))
}

fn aggregates_by(call: &Call, aggregations: &str) -> bool {
    aggregation(call).is_some_and(|name| has_word(aggregations, name))
}

/// The path in a name that is a path, or calls around one.
fn path(series: &Series) -> Option<&str> {
    let first = series.name.split([',', ')']).next()?.rsplit('(').next()?;
    let is_call = series.name.ends_with(')') && !series.name.contains([';', ':']);
    let is_path = first.starts_with(char::is_lowercase) && !first.contains([' ', '{', '\'']);
    (is_path && (is_call || first == series.name)).then_some(first)
}

fn has_empty_series(call: &Call) -> bool {
    call.series().any(|series| series.values.iter().all(Option::is_none))
}

fn has_undefined_power(call: &Call) -> bool {
    let all: Vec<&Series> = call.series().collect();
    let is_undefined = |at: usize| {
        let mut values = all.iter().filter_map(|series| *series.values.get(at)?);
        let first = values.next().unwrap_or(0.0);
        values.try_fold(first, |base, it| Some(base.powf(it)).filter(|it| it.is_finite())).is_none()
    };
    all.first().is_some_and(|first| (0..first.values.len()).any(is_undefined))
}

fn has_equal_deviations(call: &Call) -> bool {
    let variance = |series: &Series| {
        let present = || series.values.iter().flatten();
        let count = present().count() as f64;
        let mean = present().sum::<f64>() / count;
        present().map(|value| (value - mean).powi(2)).sum::<f64>() / count
    };
    let mut variances: Vec<f64> = call.series().map(variance).collect();
    variances.sort_by(f64::total_cmp);
    variances.windows(2).any(|pair| pair[1] - pair[0] <= 1e-9 * pair[1].max(1.0))
}

fn has_equal_names(call: &Call) -> bool {
    call.series().map(|it| &it.name).collect::<BTreeSet<_>>().len() < call.series().count()
}

fn has_uneven_counts(call: &Call) -> bool {
    let counts = call.series().map(|series| series.values.iter().flatten().count());
    counts.collect::<BTreeSet<_>>().len() > 1
}

/// Whether the arguments call one of `functions`.
fn nests(call: &Call, functions: &str) -> bool {
    let mut words = call.operands().flat_map(|it| it.text.split(['(', ',', '|', '=']));
    words.any(|word| has_word(functions, word))
}

/// An aggregate's name lists path expressions, which a response does not show.
fn has_other_path_expressions(call: &Call) -> bool {
    nests(call, "delay") || call.operands().any(|operand| !operand.suits_any_range)
}

/// Whether the series cover the same time, in steps of which each is a multiple of the shorter
/// ones. They then become averages over the longest step on both servers.
fn has_nested_grids(call: &Call) -> bool {
    let span = |it: &Series| (it.times[0], step(it) * it.times.len() as i64);
    let is_nested = |a: &Series, b: &Series| {
        span(a) == span(b) && step(a).max(step(b)) % step(a).min(step(b)) == 0
    };
    !has_word("asPercent pct weightedAverage countSeries powSeries", &call.function)
        && !nests(call, "consolidateBy cumulative setXFilesFactor xFilesFactor")
        && !nests(call, GENERATING)
        && call.series().all(|a| call.series().all(|b| is_nested(a, b)))
}

fn step(series: &Series) -> i64 {
    series.times[1] - series.times[0]
}

/// The seconds of an interval such as `-1min30s`; `None` for a number.
fn seconds(interval: &str) -> Option<i64> {
    let mut rest = interval.trim_start_matches(['+', '-']);
    let mut seconds = 0;
    for (unit, length) in [("d", 86_400), ("h", 3600), ("min", 60), ("s", 1)] {
        if let Some((count, after)) = rest.split_once(unit) {
            seconds += count.parse::<i64>().unwrap() * length;
            rest = after;
        }
    }
    rest.is_empty().then_some(seconds)
}

fn is_whole_steps(call: &Call, params: &str) -> bool {
    let seconds = call.literal(params).and_then(seconds).unwrap_or(0);
    call.series().all(|series| seconds % step(series) == 0)
}

fn may_have_even_windows(call: &Call) -> bool {
    let window = call.literal("windowSize").unwrap();
    let points = seconds(window).map_or_else(|| window.parse().unwrap(), |seconds| seconds / 10);
    // The first windows lie before the range, where the series are not known here.
    let is_complete = call.operands().all(|it| it.depth == 0 && !it.text.contains("seriesByTag"))
        && !call.text.contains("disk")
        && call.range.0.rem_euclid(3600) > 600;
    points > 1 && (points % 2 == 0 || has_nulls(call) || !is_complete)
}

/// Whether `reduce` gives exactly the argument `n` for a series.
fn is_at_limit(call: &Call, reduce: fn(&[f64]) -> f64) -> bool {
    call.series().any(|series| {
        let present: Vec<f64> = series.values.iter().flatten().copied().collect();
        !present.is_empty() && call.number("n") == Some(reduce(&present))
    })
}

/// The nodes and tags of `series` that the call names; `None` for those that it lacks.
fn nodes<'a>(call: &'a Call, series: &'a Series) -> impl Iterator<Item = Option<&'a str>> {
    let path = path(series).unwrap_or_default().split(';').next().unwrap();
    call.literals(NODES).map(move |node| match node.parse::<isize>() {
        Ok(node @ 0..) => path.split('.').nth(node.unsigned_abs()),
        Ok(node) => path.rsplit('.').nth(node.unsigned_abs() - 1),
        Err(_) => series.tags[node].as_str(),
    })
}

fn lacks_node(call: &Call) -> bool {
    call.series().any(|series| nodes(call, series).any(|node| node.is_none()))
}
