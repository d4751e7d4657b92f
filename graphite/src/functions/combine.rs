//! The functions that combine series.

mod aggregate;
mod apply;
mod method;
mod pairs;
#[cfg(test)]
mod tests;

use crate::call::{Function, Group, Kind, Literal, Param, SERIES_LIST};
use aggregate::{
    aggregate, combine, combine_untagged, group_by_nodes, group_by_tags, percentile_of_series,
    with_wildcards,
};
use apply::{apply_by_node, map_series, reduce_series};
use method::Method;
use pairs::{
    aggregate_series_lists, as_percent, divide_series, divide_series_lists, weighted_average,
};

const LISTS: &[Param] = &[Param::required("seriesLists", Kind::SeriesList).multiple()];
const OPTIONAL_LISTS: &[Param] = &[Param::optional("seriesLists", Kind::SeriesList).multiple()];
const FIRST: Param = Param::required("seriesListFirstPos", Kind::SeriesList);
const SECOND: Param = Param::required("seriesListSecondPos", Kind::SeriesList);
const FUNC: Param = Param::required("func", Kind::AggFunc);
const CALLBACK: Param = Param::required("callback", Kind::AggOrSeriesFunc);
const NODES: Param = Param::optional("nodes", Kind::NodeOrTag).multiple();
const POSITIONS: Param = Param::optional("position", Kind::Node).multiple();
const X_FILES_FACTOR: Param = Param::optional("xFilesFactor", Kind::Float);

const AGGREGATIONS: &str = "The aggregation `count` also counts series whose value is null, \
    and `median` takes nulls as the lowest values. `diff` and `multiply` treat nulls as \
    `diffSeries` and `multiplySeries` do. An alias such as `avg` gives the same name as \
    `average`.";

pub(super) static FUNCTIONS: &[Function] = &[
    Function::new(
        "aggregate",
        Group::Combine,
        "Combines all series into one by an aggregation such as sum, median or p95.",
        &[SERIES_LIST, FUNC, X_FILES_FACTOR],
        |call| Box::pin(aggregate(call)),
    )
    .differs(AGGREGATIONS),
    Function::new(
        "aggregateSeriesLists",
        Group::Combine,
        "Aggregates each series of one list with the series at the same position of another.",
        &[FIRST, SECOND, FUNC, X_FILES_FACTOR],
        |call| Box::pin(aggregate_series_lists(call, None)),
    ),
    Function::new(
        "aggregateWithWildcards",
        Group::Combine,
        "Removes the nodes at the given positions from each name, and aggregates the series whose \
         names are then equal. With position 1, `a.web1.load` and `a.web2.load` become `a.load`.",
        &[SERIES_LIST, FUNC, POSITIONS],
        |call| Box::pin(with_wildcards(call, None)),
    )
    .differs(AGGREGATIONS),
    Function::new(
        "applyByNode",
        Group::Combine,
        "Cuts each name after node `nodeNum`, and evaluates the target `templateFunction` once \
         for each distinct prefix. A % in that target and in `newName` stands for the prefix. \
         `applyByNode(servers.*.disk.*, 1, 'sumSeries(%.disk.*)')` gives one sum for each server.",
        &[
            SERIES_LIST,
            Param::required("nodeNum", Kind::Node),
            Param::required("templateFunction", Kind::String),
            Param::optional("newName", Kind::String),
        ],
        |call| Box::pin(apply_by_node(call)),
    )
    .differs("Ignores a series whose name has no further node after position `nodeNum`."),
    Function::new(
        "asPercent",
        Group::Combine,
        "Each series as a percentage of `total`, by default the sum of all series. `total` may be \
         a number, one series, or a list with one total for each series, paired in the order of \
         their names. With `nodes`, each series is divided by the sum of the totals that match it \
         in those nodes.",
        &[SERIES_LIST, Param::optional("total", Kind::Any), NODES],
        |call| Box::pin(as_percent(call)),
    )
    .aliases(&["pct"])
    .differs("A number in the name has three decimals."),
    Function::new(
        "averageSeries",
        Group::Combine,
        "The average of all series at each step.",
        LISTS,
        |call| Box::pin(combine(call, "average")),
    )
    .aliases(&["avg"]),
    Function::new(
        "averageSeriesWithWildcards",
        Group::Combine,
        "Removes the nodes at the given positions from each name, and averages the series whose \
         names are then equal.",
        &[SERIES_LIST, POSITIONS],
        |call| Box::pin(with_wildcards(call, Some("average"))),
    ),
    Function::new(
        "countSeries",
        Group::Combine,
        "The number of series, as a constant line.",
        OPTIONAL_LISTS,
        |call| Box::pin(combine_untagged(call, Method::Size, "count")),
    )
    .differs("Without series it returns zeros, one per minute; graphite-web returns nothing."),
    Function::new(
        "diffSeries",
        Group::Combine,
        "The first series minus all others.",
        LISTS,
        |call| Box::pin(combine(call, "diff")),
    )
    .differs(
        "Where the first series is null it counts as 0; graphite-web starts from the first \
         value that is not null.",
    ),
    Function::new(
        "diffSeriesLists",
        Group::Combine,
        "Subtracts from each series of one list the series at the same position of another.",
        &[FIRST, SECOND],
        |call| Box::pin(aggregate_series_lists(call, Some("diff"))),
    ),
    Function::new(
        "divideSeries",
        Group::Combine,
        "Divides each series by one series.",
        &[
            Param::required("dividendSeriesList", Kind::SeriesList),
            Param::required("divisorSeries", Kind::SeriesList),
        ],
        |call| Box::pin(divide_series(call)),
    )
    .differs("Without a divisor it returns nothing; graphite-web returns series of nulls."),
    Function::new(
        "divideSeriesLists",
        Group::Combine,
        "Divides each series of one list by the series at the same position of another.",
        &[
            Param::required("dividendSeriesList", Kind::SeriesList),
            Param::required("divisorSeriesList", Kind::SeriesList),
        ],
        |call| Box::pin(divide_series_lists(call)),
    )
    .differs(
        "Sorts each list by name before it pairs the series, unless a function has already sorted \
         that list.",
    ),
    Function::new(
        "group",
        Group::Combine,
        "Joins several lists of series into one.",
        OPTIONAL_LISTS,
        |call| Box::pin(call.input()),
    ),
    Function::new(
        "groupByNode",
        Group::Combine,
        "Groups the series by their value of one node or tag, and aggregates each group, like \
         PromQL's `by`. Each result is named after that value.",
        &[
            SERIES_LIST,
            Param::required("nodeNum", Kind::NodeOrTag),
            Param::optional("callback", Kind::AggOrSeriesFunc).default(Literal::Text("average")),
        ],
        |call| Box::pin(group_by_nodes(call, "nodeNum")),
    )
    .differs(AGGREGATIONS),
    Function::new(
        "groupByNodes",
        Group::Combine,
        "Groups the series by their values of several nodes or tags, and aggregates each group. \
         Each result is named after those values.",
        &[SERIES_LIST, CALLBACK, NODES],
        |call| Box::pin(group_by_nodes(call, "nodes")),
    )
    .differs(
        "Without nodes to group by, the result has the name that `aggregate` would give. The \
         aggregations have the differences that are listed for `aggregate`.",
    ),
    Function::new(
        "groupByTags",
        Group::Combine,
        "Groups the series by their values of the given tags, and aggregates each group. The \
         results have only these tags.",
        &[SERIES_LIST, CALLBACK, Param::required("tags", Kind::Tag).multiple()],
        |call| Box::pin(group_by_tags(call)),
    ),
    Function::new(
        "mapSeries",
        Group::Combine,
        "Returns the series unchanged, ordered into groups by the given nodes or tags, as the \
         input of reduceSeries.",
        &[SERIES_LIST, Param::required("mapNodes", Kind::NodeOrTag).multiple()],
        |call| Box::pin(map_series(call)),
    )
    .aliases(&["map"])
    .differs(
        "Returns a single list of series, which every function accepts, instead of a list of \
         lists.",
    ),
    Function::new(
        "maxSeries",
        Group::Combine,
        "The highest value of all series at each step.",
        LISTS,
        |call| Box::pin(combine(call, "max")),
    )
    .aliases(&["max"]),
    Function::new(
        "minSeries",
        Group::Combine,
        "The lowest value of all series at each step.",
        LISTS,
        |call| Box::pin(combine(call, "min")),
    )
    .aliases(&["min"]),
    Function::new(
        "multiplySeries",
        Group::Combine,
        "The product of all series at each step.",
        LISTS,
        |call| Box::pin(combine(call, "multiply")),
    )
    .differs(
        "Skips nulls, where graphite-web returns null. The result gets a new name even if there \
         is only one input series.",
    ),
    Function::new(
        "multiplySeriesLists",
        Group::Combine,
        "Multiplies each series of one list by the series at the same position of another.",
        &[FIRST, SECOND],
        |call| Box::pin(aggregate_series_lists(call, Some("multiply"))),
    ),
    Function::new(
        "multiplySeriesWithWildcards",
        Group::Combine,
        "Removes the nodes at the given positions from each name, and multiplies the series whose \
         names are then equal.",
        &[SERIES_LIST, POSITIONS],
        |call| Box::pin(with_wildcards(call, Some("multiply"))),
    )
    .differs("Skips nulls, where graphite-web returns null."),
    Function::new(
        "percentileOfSeries",
        Group::Combine,
        "The n-th percentile of all series at each step. It is one of their values, or with \
         `interpolate` may lie between two of them.",
        &[
            SERIES_LIST,
            Param::required("n", Kind::Float),
            Param::optional("interpolate", Kind::Boolean).default(Literal::Bool(false)),
        ],
        |call| Box::pin(percentile_of_series(call)),
    )
    .differs("The number in the name has three decimals."),
    Function::new(
        "powSeries",
        Group::Combine,
        "The first series to the power of the second, that to the power of the third, and so \
         on.",
        &[SERIES_LIST.multiple()],
        |call| Box::pin(combine_untagged(call, Method::Power, "pow")),
    )
    .differs(
        "Skips nulls, where graphite-web returns null. The name lists the path expressions of the \
         inputs instead of their names.",
    ),
    Function::new(
        "rangeOfSeries",
        Group::Combine,
        "The highest minus the lowest value of all series at each step.",
        LISTS,
        |call| Box::pin(combine(call, "rangeOf")),
    ),
    Function::new(
        "reduceSeries",
        Group::Combine,
        "Groups the series by the part of their names before node `reduceNode`, and calls \
         `reduceFunction` for each group. Its arguments are the series that have the values \
         `reduceMatchers` in that node. `reduceSeries(disk.*.*, 'asPercent', 2, 'used', 'total')` \
         computes `asPercent(disk.a.used, disk.a.total)` for each disk.",
        &[
            Param::required("seriesLists", Kind::SeriesLists),
            Param::required("reduceFunction", Kind::String),
            Param::required("reduceNode", Kind::Node),
            Param::required("reduceMatchers", Kind::String).multiple(),
        ],
        |call| Box::pin(reduce_series(call)),
    )
    .aliases(&["reduce"])
    .differs(
        "Skips a group of series that lacks one of the series to be matched; graphite-web fails.",
    ),
    Function::new(
        "stddevSeries",
        Group::Combine,
        "The standard deviation of all series at each step.",
        LISTS,
        |call| Box::pin(combine(call, "stddev")),
    ),
    Function::new(
        "sumSeries",
        Group::Combine,
        "The sum of all series at each step.",
        LISTS,
        |call| Box::pin(combine(call, "sum")),
    )
    .aliases(&["sum"]),
    Function::new(
        "sumSeriesLists",
        Group::Combine,
        "Adds to each series of one list the series at the same position of another.",
        &[FIRST, SECOND],
        |call| Box::pin(aggregate_series_lists(call, Some("sum"))),
    ),
    Function::new(
        "sumSeriesWithWildcards",
        Group::Combine,
        "Removes the nodes at the given positions from each name, and sums the series whose names \
         are then equal.",
        &[SERIES_LIST, POSITIONS],
        |call| Box::pin(with_wildcards(call, Some("sum"))),
    ),
    Function::new(
        "weightedAverage",
        Group::Combine,
        "The weighted average of the series in `seriesListAvg` at each step. The weight of a \
         series is the series in `seriesListWeight` that matches it in the given nodes or tags.",
        &[
            Param::required("seriesListAvg", Kind::SeriesList),
            Param::required("seriesListWeight", Kind::SeriesList),
            NODES,
        ],
        |call| Box::pin(weighted_average(call)),
    )
    .differs(
        "The result is named `weightedAverage`. The lists of values and weights may differ in \
         length, and a weight without a matching value series is ignored. If several weights have \
         the same nodes, only the last is used.",
    ),
];
