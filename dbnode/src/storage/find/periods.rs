//! Searches a file that spans several blocks (a merged period, or the stub of an object), with the
//! same result as if each block had its own file.

use super::{FileRows, FileSearch, LABELS_PER_CHECK, Purpose, Scanner, failed_load};
use crate::error::FetchError;
use crate::storage::budget::{ObjectUse, ReadBudget};
use m3_index::Postings;
use m3_metric::{SeriesOrdinal, Span};
use m3_shard::runs::Runs;
use std::collections::BTreeMap;

/// How many series are loaded at a time to check whether they have samples in a range.
const PROBED_AT_ONCE: usize = 32;
/// The check for samples first reads only this much of the range. Most series have a sample there,
/// so the rest need not be read.
const FIRST_PROBE: Span = Span::from_s(3600);

impl Scanner {
    /// Those of the series `found` in a file of several blocks that have samples in the blocks that
    /// the search covers. A block does not count for a series if retention rules hide the series in
    /// that whole block.
    pub(super) async fn in_blocks_of(
        &self,
        search: &FileSearch<'_>,
        found: &FileRows,
        budget: &mut ReadBudget<'_>,
    ) -> Result<Postings, FetchError> {
        // A read of samples from a local file uses its exact range. Other searches use whole
        // blocks.
        let is_by_block = search.purpose != Purpose::Samples || found.file.stub().is_some();
        let limits_ns = if is_by_block { (i64::MIN, i64::MAX) } else { search.range_ns };
        let block_of = |ts_ns: i64| {
            let bounds = self.state.with(search.namespace, |store| store.block_bounds(ts_ns));
            let (first_ns, last_ns) = bounds.unwrap_or((ts_ns, ts_ns));
            (first_ns.max(limits_ns.0), last_ns.min(limits_ns.1))
        };
        let summary = found.file.summary();
        let from_ns = search.range_ns.0.max(summary.first_ns);
        let to_ns = block_of(search.range_ns.1.min(summary.last_ns)).1;

        let start_of = |cutoff_ns: i64| block_of(cutoff_ns.max(from_ns)).0;
        let by_start = match search.cutoffs.filter(|cutoffs| cutoffs.latest() > from_ns) {
            Some(cutoffs) => cutoffs.rows_by(found.file.labels(), &found.rows, start_of)?,
            None => BTreeMap::from([(start_of(from_ns), found.rows.clone())]),
        };

        let mut kept = Postings::default();
        for (start_ns, rows) in by_start.into_iter().filter(|(start_ns, _)| *start_ns <= to_ns) {
            let is_whole = start_ns <= summary.first_ns && summary.last_ns <= to_ns;
            let range_ns = (start_ns, to_ns);
            let rows = match is_whole {
                true => rows,
                false => rows_in_range(found, &rows, range_ns, search.purpose, budget).await?,
            };
            kept = kept.or(&rows);
        }

        match budget.objects {
            ObjectUse::Only(is_wanted) if found.file.stub().is_some() => {
                wanted_rows(found, &kept, is_wanted, budget).await
            }
            _ => Ok(kept),
        }
    }
}

/// The `rows` (series) that have samples in a range.
///
/// The file's directory has only the first and last timestamp of each series. A series with samples
/// on days 1 and 9 may or may not have one on day 5, and if not, it must neither be listed nor
/// count against a limit. So in such cases samples are read, for one series of each group with
/// identical timestamps. Samples in the bucket are never read for this: the series is kept.
async fn rows_in_range(
    found: &FileRows,
    rows: &Postings,
    (from_ns, to_ns): (i64, i64),
    purpose: Purpose,
    budget: &mut ReadBudget<'_>,
) -> Result<Postings, FetchError> {
    let FileRows { file, deleted, .. } = found;
    let is_exact = purpose != Purpose::Replication && file.stub().is_none();
    let mut kept = Vec::new();
    let mut of_timeline = BTreeMap::new();
    let mut in_doubt: BTreeMap<u32, Vec<SeriesOrdinal>> = BTreeMap::new();

    for (at, row) in rows.iter().enumerate() {
        if at % LABELS_PER_CHECK == 0 {
            budget.look().await?;
        }
        let Some((first_ns, last_ns)) = file.bounds(row.0) else { continue };
        if first_ns > to_ns || last_ns < from_ns {
            continue;
        }

        if is_exact && deleted.overlaps(row.0, (from_ns, to_ns)) {
            in_doubt.insert(row.0, vec![row]);
        } else if is_exact && first_ns < from_ns && to_ns < last_ns {
            let probed = *of_timeline.entry(file.timeline_of(row.0)).or_insert(row.0);
            in_doubt.entry(probed).or_default().push(row);
        } else {
            kept.push(row);
        }
    }

    let mut runs = Runs::default();
    for until_ns in [from_ns.saturating_add(FIRST_PROBE.0).min(to_ns), to_ns] {
        let probed: Vec<u32> = in_doubt.keys().copied().collect();
        for some in probed.chunks(PROBED_AT_ONCE) {
            let loaded = budget.wait(file.load(some, (from_ns, until_ns))).await?;
            let loaded = loaded.map_err(|error| failed_load(&error))?.without(deleted);

            for row in some {
                runs.clear();
                loaded.read(*row, &mut runs).map_err(|error| failed_load(&error))?;
                if !runs.times().is_empty() {
                    kept.extend(in_doubt.remove(row).unwrap_or_default());
                }
                budget.pause(runs.times().len()).await?;
            }
        }
    }

    kept.sort_unstable();
    Ok(kept.into_iter().collect())
}

/// The `rows` (series) whose labels `is_wanted` accepts.
async fn wanted_rows(
    found: &FileRows,
    rows: &Postings,
    is_wanted: &dyn Fn(&[u8]) -> bool,
    budget: &mut ReadBudget<'_>,
) -> Result<Postings, FetchError> {
    let mut kept = Vec::new();
    let mut labels = Vec::new();
    for (at, row) in rows.iter().enumerate() {
        if at % LABELS_PER_CHECK == 0 {
            budget.look().await?;
        }
        found.file.labels_of(row.0, &mut labels).map_err(|_| FetchError::Undecodable)?;
        kept.extend(is_wanted(&labels).then_some(row));
    }
    Ok(kept.into_iter().collect())
}
