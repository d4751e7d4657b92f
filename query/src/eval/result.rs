//! Turns rows into the series of a result. For a large one, each core takes a range of labels.

use super::operand::{Divided, Part};
use crate::error::QueryError;
use crate::matrix::{Grid, Row, merge_equal};
use crate::pool::{Pool, transpose};
use m3_metric::slices::{self, Pace};
use m3_metric::value::Series;
use m3_metric::{Histogram, Labels};
use std::sync::Arc;

/// The rows that are looked at to find the beginning of one range.
const PROBES_PER_RANGE: usize = 16;

/// The series that have samples, sorted by labels.
pub(super) async fn sorted_series(
    divided: Divided,
    grid: Grid,
    ranges: usize,
    pool: &Pool,
) -> Result<Vec<Series>, QueryError> {
    let Part { pieces, may_collide } = divided.into_one();
    let starts = range_starts(&pieces, ranges);
    let mut shares = vec![Vec::new(); ranges];
    pieces.into_iter().enumerate().for_each(|(at, piece)| shares[at % ranges].push(piece));

    let split = async move |share: Vec<Vec<Row>>| {
        let mut by_range = vec![Vec::new(); starts.len() + 1];
        let place =
            |row: Row| by_range[starts.partition_point(|start| *start <= row.labels)].push(row);
        slices::for_each(share.into_iter().flatten(), place).await;
        by_range
    };
    let sort = async move |pieces: Vec<Vec<Row>>| {
        let mut rows = slices::concat(pieces).await;
        slices::sort_by(&mut rows, |a, b| a.labels.cmp(&b.labels)).await;
        if may_collide {
            rows = merge_sorted(rows).await?;
        }

        let mut series = Vec::with_capacity(rows.len());
        let mut pace = Pace::default();
        for row in rows {
            pace.count_series(row.values.len()).await;
            series.extend((!row.is_empty()).then(|| series_of(row, grid)));
        }
        Ok(series)
    };

    let sorted = pool.map(transpose(pool.map(shares, split).await), sort).await;
    Ok(slices::concat(sorted.into_iter().collect::<Result<_, QueryError>>()?).await)
}

/// The first labels of all ranges but the first.
fn range_starts(pieces: &[Vec<Row>], ranges: usize) -> Arc<[Labels]> {
    let count: usize = pieces.iter().map(Vec::len).sum();
    let distance = (count / (ranges * PROBES_PER_RANGE)).max(1);
    let mut probes =
        Vec::from_iter(pieces.iter().flatten().step_by(distance).map(|row| &row.labels));
    probes.sort_unstable();

    let each = probes.len().div_ceil(ranges).max(1);
    probes.into_iter().step_by(each).skip(1).cloned().collect()
}

/// As [`merge_equal`], which sorted rows seldom need.
pub(super) async fn merge_sorted(rows: Vec<Row>) -> Result<Vec<Row>, QueryError> {
    let pairs = rows.array_windows().map(|[a, b]| u64::from(a.labels == b.labels));
    if slices::sum(pairs).await > 0 { merge_equal(rows).await } else { Ok(rows) }
}

pub(super) fn series_of(mut row: Row, grid: Grid) -> Series {
    let histograms = row.take_histograms();
    let histograms = histograms.iter().map(|(step, found)| (grid.time(*step), found.clone()));
    let histograms = owned(histograms.collect());
    let mut points = Vec::with_capacity(row.values.len());
    points.extend(row.samples().map(|(step, v)| (grid.time(step), v)));
    Series { labels: row.labels, points, histograms }
}

pub(super) fn owned(histograms: Vec<(i64, Arc<Histogram>)>) -> Vec<(i64, Histogram)> {
    histograms.into_iter().map(|(time, found)| (time, Arc::unwrap_or_clone(found))).collect()
}
