//! Reads the values of listed series, each tier at its own step.
//!
//! An aggregation is pushed down if that gives what the caller would compute from the series.
//! Otherwise the caller gets the series.

use super::list::{ListedPart, Listing, SERIES_PER_YIELD, is_cut};
use super::session::Session;
use crate::query::QueryEngine;
use m3_graphite::find::path_of;
use m3_graphite::{Fetch, Fetched, Grid, Operation, Output, Result, Row};
use m3_metric::fetch::StorageRestriction;
use m3_metric::go_regex::Budget;
use m3_metric::limits::QUERY_POINTS_PER_SERIES_MAX;
use m3_metric::{Labels, MatchOp};
use m3_query::{GroupOp, StepQuery, StepRow};
use std::collections::HashMap;
use std::collections::hash_map::Entry;

/// One fetch.
pub(super) struct Read<'a> {
    pub session: &'a Session<'a>,
    pub engine: &'a QueryEngine,
    pub listing: &'a Listing,
    pub fetch: &'a Fetch<'a>,
}

/// The memory of the rows under construction. The caller accounts for the finished ones.
struct Held<'a> {
    session: &'a Session<'a>,
    bytes: usize,
}

impl Held<'_> {
    fn add(&mut self, rows: usize, grid: Grid) -> Result<()> {
        let bytes = rows.saturating_mul(grid.count).saturating_mul(size_of::<f64>());
        self.session.reserve(bytes)?;
        self.bytes += bytes;
        Ok(())
    }
}

impl Drop for Held<'_> {
    fn drop(&mut self) {
        self.session.release(self.bytes);
    }
}

fn row(labels: Labels, grid: Grid, mut values: Vec<f64>) -> Row {
    // A step without a sample is a signaling NaN, which `powf` and others treat unlike a null.
    for value in &mut values {
        *value = if value.is_nan() { f64::NAN } else { *value };
    }
    Row { labels, start_ms: grid.start_ms, step_ms: grid.step_ms, values }
}

impl Read<'_> {
    pub(super) async fn run(&self) -> Result<Fetched> {
        if let Output::Groups { operation, by } = &self.fetch.output
            && let Some(groups) = self.groups(*operation, by).await?
        {
            return Ok(Fetched::Groups(groups));
        }

        let mut rows = Vec::new();
        let mut held = self.hold();
        for part in &self.listing.parts {
            let grid = (self.fetch.grid)(part.tier.step_ms)?;
            if self.fetch.output == Output::Labels || grid.count == 0 {
                rows.extend(part.series.iter().map(|labels| row(labels.clone(), grid, Vec::new())));
            } else {
                self.series(part, grid, &mut held, &mut rows).await?;
            }
        }

        Ok(Fetched::Series(rows))
    }

    const fn hold(&self) -> Held<'_> {
        Held { session: self.session, bytes: 0 }
    }

    /// `None` if the aggregation cannot be pushed down.
    async fn groups(&self, operation: Operation, by: &[String]) -> Result<Option<Vec<Row>>> {
        let [part] = self.listing.parts.as_slice() else { return Ok(None) };
        let grid = (self.fetch.grid)(part.tier.step_ms)?;
        let is_whole = part.is_exact && !part.is_also_unaggregated && !self.listing.is_limited;
        if !is_whole || grid.count == 0 || self.may_merge_series() {
            return Ok(None);
        }

        if grid.count as u64 > QUERY_POINTS_PER_SERIES_MAX.unsigned_abs() && !by.is_empty() {
            // Cores count the memory of their groups only now and then, which is too late here.
            self.hold().add(part.series.len(), grid)?;
        }

        let op = match operation {
            Operation::Sum => GroupOp::Sum,
            Operation::Average => GroupOp::Average,
            Operation::Min => GroupOp::Min,
            Operation::Max => GroupOp::Max,
            Operation::Count => GroupOp::Count,
        };
        let read = |op| self.read(part, &part.tier.storage, grid, Some((op, by.to_vec())));

        // Only a sum shows whether NaNs or histograms are stored, which must not be counted.
        if op == GroupOp::Count && read(GroupOp::Sum).await?.0.is_none() {
            return Ok(None);
        }
        let (Some(groups), false) = read(op).await? else { return Ok(None) };
        let mut held = self.hold();
        held.add(groups.len(), grid)?;

        let mut rows = Vec::with_capacity(groups.len());
        for group in groups {
            let (labels, values) = group.into_values(grid.count);
            rows.push(row(labels, grid, values));
            self.session.yield_now().await?;
        }

        Ok(Some(rows))
    }

    /// Whether stored series may differ only in labels that the restriction strips.
    fn may_merge_series(&self) -> bool {
        self.session.request.fetch.caller.restriction.iter().any(|restriction| {
            let fixed = || restriction.matchers.iter().filter(|m| m.op == MatchOp::Equal);
            !restriction.strip.iter().all(|name| fixed().any(|m| m.name == *name))
        })
    }

    /// Appends the series of a part to `rows`.
    async fn series(
        &self,
        part: &ListedPart,
        grid: Grid,
        held: &mut Held<'_>,
        rows: &mut Vec<Row>,
    ) -> Result<()> {
        // A result that cannot fit is rejected before a sample is read.
        self.hold().add(part.series.len(), grid)?;

        let unaggregated = part.is_also_unaggregated.then_some([StorageRestriction::Unaggregated]);
        let storages = unaggregated.iter().map(|storage| &storage[..]);
        let mut found: HashMap<Labels, Vec<f64>> = HashMap::with_capacity(part.series.len());
        let mut is_limited = self.listing.is_limited;

        for storage in std::iter::once(&part.tier.storage[..]).chain(storages) {
            let (series, is_cut) = self.read(part, storage, grid, None).await?;
            is_limited |= is_cut;

            for series in series.unwrap_or_default() {
                let (labels, values) = series.into_values(grid.count);
                match found.entry(labels) {
                    Entry::Occupied(mut first) => fill_nulls(first.get_mut(), &values),
                    Entry::Vacant(entry) => {
                        held.add(1, grid)?;
                        entry.insert(values);
                    }
                }
                self.session.yield_now().await?;
            }
        }

        for (at, labels) in part.series.iter().enumerate() {
            if let Some((labels, values)) = found.remove_entry(labels) {
                rows.push(row(labels, grid, values));
            } else if !is_limited {
                held.add(1, grid)?;
                rows.push(row(labels.clone(), grid, vec![f64::NAN; grid.count]));
            }
            if at.is_multiple_of(SERIES_PER_YIELD) {
                self.session.yield_now().await?;
            }
        }

        // A read may return series that the search did not: new ones, others within a limit, and
        // those to which a remote Prometheus adds its external labels.
        if !found.is_empty() {
            self.listing.series().for_each(|listed| drop(found.remove(listed)));
            let filter = self.listing.filter.as_ref();
            let budget = Budget::default();
            for (labels, values) in found {
                if filter.map_or(Ok(true), |filter| filter.is_match(path_of(&labels), &budget))? {
                    rows.push(row(labels, grid, values));
                }
                if budget.end_slice() {
                    self.session.yield_now().await?;
                }
            }
        }
        Ok(())
    }

    /// The rows of a part's selectors in `storage`, and whether a limit left series out.
    async fn read(
        &self,
        part: &ListedPart,
        storage: &[StorageRestriction],
        Grid { start_ms, step_ms, count }: Grid,
        groups: Option<(GroupOp, Vec<String>)>,
    ) -> Result<(Option<Vec<StepRow>>, bool)> {
        let session = self.session;
        let mut partials = Vec::new();
        let mut is_limited = false;
        for matchers in part.selectors.iter().cloned() {
            let query = StepQuery { matchers, start_ms, step_ms, count, groups: groups.clone() };
            let options = session.options(storage);
            let read = Box::pin(self.engine.fetch_steps(query, &session.context(&options))).await;
            let (mut more, notes) = read.map_err(|cause| session.fail(cause))?;
            is_limited |= is_cut(&notes);
            session.note(notes);
            partials.append(&mut more);
        }

        // The values move into rows, which are accounted for as they are made.
        session.memory.free_left(session.memory.left_bytes());
        Ok((m3_io::in_slices(StepRow::combine(partials)).await, is_limited))
    }
}

fn fill_nulls(values: &mut [f64], others: &[f64]) {
    for (value, other) in values.iter_mut().zip(others).filter(|(value, _)| value.is_nan()) {
        *value = *other;
    }
}
