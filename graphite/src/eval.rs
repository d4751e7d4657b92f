//! A `render` request from its targets to the series of its response.

use crate::call::Evaluator;
use crate::consolidate::{downsample, to_max_points};
use crate::error::Result;
use crate::functions;
use crate::reduce::Reducer;
use crate::series::Series;
use crate::settings::{Request, Settings};
use crate::storage::Storage;

/// The series of each target in turn, sorted by name unless a function has sorted them. All targets
/// are checked before the first fetch. The memory of the result stays reserved.
pub async fn render(
    storage: &dyn Storage,
    settings: &Settings,
    request: &Request,
) -> Result<Vec<Series>> {
    let evaluator = Evaluator::new(storage, settings, request, functions::find);
    let mut targets = Vec::new();
    for target in request.targets.iter().filter(|target| !target.trim().is_empty()) {
        targets.push((target, evaluator.compile(target, false).await?));
    }

    let mut all = Vec::new();
    for (target, operand) in &targets {
        let list = evaluator.evaluate(operand, request.range, 0).await;
        let mut list = list.map_err(|error| error.in_target(target))?;
        if let Some(max) = request.max_data_points {
            for series in &mut list.series {
                evaluator.work(series.values.len()).await?;
                let bytes = series.bytes();
                if request.averages_points {
                    to_max_points(series, max, Reducer::Average);
                } else {
                    downsample(series, max);
                }
                evaluator.resize(bytes, series.bytes())?;
            }
        }

        storage.in_slices(list.sort_by_name_unless_sorted()).await?;
        all.append(&mut list.series);
    }

    Ok(all)
}

#[cfg(test)]
mod tests;
