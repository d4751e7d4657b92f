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

/// Planning one piece (a day of one series in one file) takes about as long as reading this many
/// samples.
const SAMPLES_PER_PIECE: usize = 16;

/// The state of a read that uses summaries.
pub(super) struct SummarizedRead {
    edges: WindowEdges,
    /// The retention cutoffs, including those that apply only to downsampled raw samples.
    cutoffs: Option<Cutoffs>,
    batch: Pieces,
}

impl NamespaceReader<'_> {
    /// Lets later reads return a series' precomputed aggregates of a day in place of its samples,
    /// unless the start or end of a range selector's window falls into that day.
    pub(in crate::storage) fn use_summaries(&mut self, edges: WindowEdges) {
        if self.selection.has_files() && self.theirs.is_empty() {
            let cutoffs = self.state.cutoffs(self.namespace, self.range_ns.0);
            let batch = Pieces::default();
            self.summarized = Some(Box::new(SummarizedRead { edges, cutoffs, batch }));
        }
    }

    /// Like [`Self::gather`], with precomputed aggregates (summaries) in place of the samples of
    /// whole days. Returns false if this series cannot use summaries. The rest of the read then
    /// uses none either.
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
            // Do not prefetch if some summaries are cached: a prefetch would download their days
            // too.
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

    /// Chooses the next batch of series to load, beginning with series number `at`, and for which
    /// days their precomputed aggregates can replace the samples. The batch is empty if the
    /// namespace is gone.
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
            // The cached daily aggregates (summaries) may take twice their memory limit until the
            // periodic cleanup, so that new summaries can replace unused ones.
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

    /// The time from which a series may be read as precomputed daily aggregates. Earlier samples
    /// must be read individually, because deletions or retention rules hide some of them. A series
    /// with a temporality label never uses such aggregates.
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
