//! The functions that combine series.

use crate::call::{Call, Function, Group, Kind, Literal, Param, SERIES_LIST};
use crate::error::Result;
use crate::series::SeriesList;

pub(super) static FUNCTIONS: &[Function] = &[
    Function::new(
        "group",
        Group::Combine,
        "Joins several lists of series into one.",
        &[Param::optional("seriesLists", Kind::SeriesList).multiple()],
        |call| Box::pin(call.input()),
    ),
    Function::new(
        "mapSeries",
        Group::Combine,
        "Groups series by nodes or tags, for reduceSeries.",
        &[
            SERIES_LIST,
            Param::optional("mapNodes", Kind::NodeOrTag).default(Literal::Number(0.0)).options(&[]),
        ],
        |call| Box::pin(map_series(call)),
    )
    .aliases(&["map"])
    .differs("Returns one list."),
];

async fn map_series(call: &Call<'_>) -> Result<SeriesList> {
    let nodes = call.nodes("mapNodes");
    let mut list = call.input().await?;
    list.series.sort_by_cached_key(|series| series.key(&nodes));
    Ok(list)
}
