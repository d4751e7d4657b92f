//! Reads series for long windows, with summaries in place of whole days (decision 0086).

use super::NamespaceReader;
use crate::error::FetchError;
use crate::retention::Cutoffs;
use crate::storage::budget::ReadBudget;
use m3_metric::labels::temporality;
use m3_query::WindowEdges;
use m3_shard::block::BlockError;
use m3_shard::select::{Pieces, SummaryRules};
use m3_shard::volumes::SUMMARIES_PART;

/// Planning a piece takes about as long as reading so many samples.
const SAMPLES_PER_PIECE: usize = 16;

/// The state of a read that uses summaries.
pub(super) struct SummarizedRead {
    edges: WindowEdges,
    /// What retention rules may hide, also where windows exist.
    cutoffs: Option<Cutoffs>,
    batch: Pieces,
}

impl NamespaceReader<'_> {
    /// Lets later reads return summaries for the times that `edges` do not divide.
    pub(in crate::storage) fn use_summaries(&mut self, edges: WindowEdges) {
        if self.selection.has_files() && self.theirs.is_empty() {
            let cutoffs = self.state.cutoffs(self.namespace, self.range_ns.0);
            let batch = Pieces::default();
            self.summarized = Some(Box::new(SummarizedRead { edges, cutoffs, batch }));
        }
    }

    /// Like [`Self::gather`]. If that is not possible for this series, it returns false, and the
    /// read goes on without summaries.
    pub(super) async fn gather_summarized(
        &mut self,
        at: usize,
        budget: &mut ReadBudget<'_>,
    ) -> Result<bool, FetchError> {
        let Some(mut read) = self.summarized.take() else { return Ok(false) };
        if !self.loaded.0.contains(&at) {
            self.unload();
            self.plan(&mut read, at, budget).await?;

            let series = read.batch.series();
            self.held = Some(self.state.batches.hold(read.batch.weight()));
            // A prefetch also gets the days whose summaries are known.
            if self.selection.has_objects() && !read.batch.has_known() {
                self.prefetch(&series, budget).await?;
            }
            self.load(series, read.batch.loads(), budget).await?;
        }

        let mut decoded = None;
        if let Some(store) = self.state.store.borrow().namespace(self.namespace)
            && self.loaded.0.contains(&at)
        {
            let loaded = (&self.loaded.1, self.range_ns);
            let gathered =
                read.batch.gather((&self.selection, store), at, loaded, &mut self.buffer);
            decoded = gathered.map_err(|error| undecodable(&error))?;
        }

        let Some(decoded) = decoded else {
            self.buffer.summaries.clear();
            self.unload();
            return Ok(false);
        };
        budget.spend(decoded + self.buffer.summaries.len() * SAMPLES_PER_PIECE);
        self.summarized = Some(read);
        Ok(true)
    }

    /// Plans the batch that begins with series number `at`. It is empty if the namespace is gone.
    async fn plan(
        &self,
        read: &mut SummarizedRead,
        at: usize,
        budget: &mut ReadBudget<'_>,
    ) -> Result<(), FetchError> {
        let SummarizedRead { edges, cutoffs, batch } = read;
        let rules = SummaryRules {
            range_ns: self.range_ns,
            is_divided: &|first_ms, last_ms| edges.divide(first_ms, last_ms),
            wants_starts: self.buffer.runs.wants_details(),
            // Twice their part until the next tick, so that new ones can replace unused ones.
            bytes_max: 2 * self.state.open_files_bytes_max() / SUMMARIES_PART,
        };
        let samples_max = self.state.batches.samples_max();
        batch.begin(at);

        while batch.series().end < self.selection.len() && batch.weight() < samples_max {
            let pieces = {
                let store = self.state.store.borrow();
                let Some(store) = store.namespace(self.namespace) else { break };
                let labels = self.selection.labels(store, batch.series().end);
                let from_ns = self.summarized_from(&labels, cutoffs.as_ref());
                batch.add_series((&self.selection, store), &rules, from_ns)
            };
            budget.pause(pieces.map_err(|error| undecodable(&error))? * SAMPLES_PER_PIECE).await?;
        }
        Ok(())
    }

    /// The time before which a series needs its samples, because a later step of the read hides or
    /// changes some of them.
    fn summarized_from(&self, labels: &[u8], cutoffs: Option<&Cutoffs>) -> i64 {
        if temporality(labels).is_some() {
            return i64::MAX;
        }

        let deletions = self.tombstones.iter().flat_map(|all| all.covers(labels, self.range_ns));
        let ends = deletions.map(|deletion| deletion.to_ns.saturating_add(1));
        ends.chain(cutoffs.map(|cutoffs| cutoffs.of(labels))).max().unwrap_or(i64::MIN)
    }
}

fn undecodable(error: &BlockError) -> FetchError {
    FetchError::Block(error.to_string())
}
