//! Cardinality statistics and block file listings of a core, for the status endpoints.
//!
//! Counting walks the index in time slices like a query, so it never blocks ingest or other
//! queries, however many series there are.

use super::budget::ReadBudget;
use super::read::Reads;
use crate::error::FetchError;
use m3_index::{Index, Matchers, PairCount, Postings, search_work_max};
use m3_io::budget::MemoryReservation;
use m3_io::panics;
use m3_io::time::{self, Monotonic};
use m3_io::{ReplyTo, boxed};
use m3_metric::labels::METRIC_NAME;
use m3_metric::limits::MATCH_WORK_MAX;
use m3_metric::{Matcher, NamespaceId, ShardSet};
use m3_shard::{HeadStats, NamespaceStore};
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// Pairs of label name and value that are counted before the clock is checked.
const PAIRS_PER_LOOK: u32 = 256;
/// How long a count waits between attempts while an eviction is running.
const COLLECTION_WAIT: Duration = Duration::from_millis(10);

/// A pair of label name and value.
pub type Pair = (String, String);

/// A request for statistics about a core's storage.
pub enum InventoryJob {
    /// Labels with their series.
    Count(CountJob),
    /// How many series have each of these pairs.
    CountPairs(PairsJob),
    Files(NamespaceId, ReplyTo<Vec<FileSummary>>),
}

/// Which series are counted.
#[derive(Clone, Debug)]
pub struct CountScope {
    pub namespace: NamespaceId,
    /// Selectors; their union is counted. None: all series.
    pub selectors: Vec<Vec<Matcher>>,
    /// Only the series of these shards. Others stay in memory for a while after they have moved.
    pub shards: Option<ShardSet>,
}

/// Counts the series that have each of some pairs.
pub struct PairsJob {
    pub series: CountScope,
    pub pairs: Arc<Vec<Pair>>,
    /// The reply channel; the counts have the order of the pairs.
    pub reply: ReplyTo<Vec<u64>>,
}

/// Counts the series in memory by their labels.
pub struct CountJob {
    pub series: CountScope,
    /// The label whose values are listed separately.
    pub focus: Option<String>,
    /// How many pairs are returned, those with the most series.
    pub pairs_max: usize,
    /// Whether the values are to be compared with those of other cores.
    pub is_one_of_many: bool,
    pub deadline: Monotonic,
    pub reply: ReplyTo<Result<LabelCounts, FetchError>>,
}

/// Label statistics of one core.
#[derive(Debug, Default)]
pub struct LabelCounts {
    /// Totals of the in-memory data.
    pub head: HeadStats,
    pub names: Vec<NameCount>,
    /// The metric names with the most series.
    pub metrics: Vec<(Pair, u64)>,
    /// The pairs with the most series.
    pub pairs: Vec<(Pair, u64)>,
    /// The values of the focus label with the most series.
    pub focus: Vec<(Pair, u64)>,
    /// The memory reservation for the hashes.
    pub held: Option<MemoryReservation>,
}

/// Statistics of one label name.
#[derive(Debug, Default)]
pub struct NameCount {
    pub name: String,
    pub series: u64,
    /// The number of distinct values.
    pub values: u64,
    /// Bytes of name and value in all series.
    pub bytes: u64,
    /// A hash of each value, if they are to be compared.
    pub hashes: Vec<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FileSummary {
    /// The file name, without the directory.
    pub name: String,
    /// The first and the last instant of its block, in nanoseconds since the epoch.
    pub range_ns: (i64, i64),
    pub bytes: u64,
    /// How many times the file's samples were compacted.
    pub merges: u32,
    /// Series and sample counts, if the file is open.
    pub held: Option<(u32, u64)>,
}

/// The pairs with the most series.
struct TopPairs {
    heap: BinaryHeap<Reverse<(u64, Pair)>>,
    most: usize,
}

impl TopPairs {
    fn new(most: usize) -> Self {
        Self { heap: BinaryHeap::new(), most }
    }

    fn add(&mut self, series: u64, name: &str, value: &str) {
        if self.heap.len() >= self.most {
            if self.heap.peek().is_none_or(|Reverse((least, _))| series <= *least) {
                return;
            }
            self.heap.pop();
        }
        self.heap.push(Reverse((series, (name.to_owned(), value.to_owned()))));
    }

    fn take(self) -> Vec<(Pair, u64)> {
        self.heap.into_iter().map(|Reverse((series, pair))| (pair, series)).collect()
    }
}

impl CountScope {
    /// The series that match and have samples; `None` is all that the index has. The selectors
    /// share `work`.
    fn find(
        &self,
        store: &NamespaceStore,
        index: &Index,
        work: u64,
    ) -> Result<Option<Postings>, FetchError> {
        let mut found = None;
        for matchers in Matchers::compile_all(&self.selectors)? {
            let share = work / self.selectors.len() as u64;
            let more = matchers.search_within(share, |matchers| index.search(matchers))?;
            found = Some(found.map_or_else(|| more.clone(), |found: Postings| found.or(&more)));
        }

        if let Some(shards) = self.shards.as_ref().filter(|shards| !shards.is_all()) {
            let found = found.get_or_insert_with(|| Postings::range(store.ordinals()));
            let all = found.clone();
            found.remove(all.iter().filter(|series| !shards.contains_hash(store.hash(*series))));
        }

        let emptied = store.emptied_series();
        if emptied.is_empty() {
            return Ok(found);
        }
        Ok(Some(found.unwrap_or_else(|| Postings::range(store.ordinals())).and_not(&emptied)))
    }
}

impl LabelCounts {
    fn add(&mut self, pair: &PairCount<'_>, with_hash: bool) {
        if pair.name_number >= self.names.len() {
            self.names.resize_with(pair.name_number + 1, NameCount::default);
        }

        let count = &mut self.names[pair.name_number];
        if count.values == 0 {
            pair.name.clone_into(&mut count.name);
        }

        count.series += pair.series;
        count.values += 1;
        count.bytes += pair.series * (pair.name.len() + pair.value.len()) as u64;
        if with_hash {
            count.hashes.push(hash(pair.value));
        }
    }
}

impl Reads {
    #[boxed]
    pub async fn inventory(&self, job: InventoryJob) {
        match job {
            InventoryJob::Count(job) => {
                let counted = panics::catch_future(pin!(self.count_labels(&job))).await;
                job.reply
                    .send(counted.unwrap_or_else(|panicked| Err(FetchError::Panicked(panicked))));
            }
            InventoryJob::CountPairs(job) => self.count_pairs(job).await,
            InventoryJob::Files(namespace, reply) => reply.send(self.files(namespace)),
        }
    }

    async fn count_pairs(&self, job: PairsJob) {
        let PairsJob { series, pairs, reply } = job;
        let mut counts = Vec::with_capacity(pairs.len());
        let mut turn = self.scanner.turns.begin().await;
        let mut among = None;

        for (name, value) in pairs.iter() {
            if turn.is_over() {
                turn.next().await;
            }

            let store = self.state.store.borrow();
            let store = store.namespace(series.namespace);
            let Some((store, index)) = store.zip(store.and_then(NamespaceStore::index)) else {
                counts.push(0);
                continue;
            };

            // These selectors were used for the label count before, so they compile and are cheap.
            let among = among
                .get_or_insert_with(|| series.find(store, index, u64::MAX).unwrap_or_default());
            counts.push(index.series_with(name, value, among.as_ref()));
        }

        // The caller then has the only reference, and need not copy them.
        drop(pairs);
        reply.send(counts);
    }

    async fn count_labels(&self, job: &CountJob) -> Result<LabelCounts, FetchError> {
        let mut budget = self.scanner.read_budget(job.deadline).await;
        loop {
            if let Some(counts) = self.try_to_count(job, &mut budget).await? {
                return Ok(counts);
            }
            budget.wait(time::sleep(COLLECTION_WAIT)).await?;
        }
    }

    /// Counts all pairs; `None` if an eviction started meanwhile.
    async fn try_to_count(
        &self,
        job: &CountJob,
        budget: &mut ReadBudget<'_>,
    ) -> Result<Option<LabelCounts>, FetchError> {
        let mut counts = LabelCounts::default();
        let [mut metrics, mut pairs, mut focus] = [(); 3].map(|()| TopPairs::new(job.pairs_max));
        let mut among = None;
        let mut next = 0;

        loop {
            {
                let store = self.state.store.borrow();
                let Some(store) = store.namespace(job.series.namespace) else { break };
                let Some(index) = store.index() else { return Ok(None) };
                if next == 0 {
                    counts.head = store.head();
                    let work = MATCH_WORK_MAX + search_work_max(index.series_count());
                    among = job.series.find(store, index, work)?;
                    if let Some(among) = &among {
                        counts.head.series = among.len();
                    }
                    counts.held = Some(self.reserve_hashes(job, index.pair_count())?);
                }

                if next >= index.pair_count() {
                    break;
                }

                let some = index.pairs(next, PAIRS_PER_LOOK, among.as_ref());
                for pair in some.filter(|pair| pair.series > 0) {
                    counts.add(&pair, job.is_one_of_many);
                    pairs.add(pair.series, pair.name, pair.value);
                    if pair.name == METRIC_NAME {
                        metrics.add(pair.series, pair.name, pair.value);
                    }
                    if job.focus.as_deref() == Some(pair.name) {
                        focus.add(pair.series, pair.name, pair.value);
                    }
                }
            }

            next += PAIRS_PER_LOOK;
            budget.look().await?;
        }

        counts.metrics = metrics.take();
        counts.pairs = pairs.take();
        counts.focus = focus.take();
        Ok(Some(counts))
    }

    /// Reserves memory for a hash of each pair, if the job wants them.
    fn reserve_hashes(
        &self,
        job: &CountJob,
        pair_count: u32,
    ) -> Result<MemoryReservation, FetchError> {
        // A vector of hashes grows by doubling, and the caller copies it once.
        let bytes = if job.is_one_of_many { 32 * u64::from(pair_count) } else { 0 };
        self.state.shared.memory.budget().reserve(bytes).ok_or_else(|| self.scanner.no_memory())
    }

    fn files(&self, namespace: NamespaceId) -> Vec<FileSummary> {
        let store = self.state.store.borrow();
        let Some(store) = store.namespace(namespace) else { return Vec::new() };
        let kept_from_ns = store.kept_from(time::wall_ns());
        let served = store.volumes().files().filter(|file| file.name.last_ns >= kept_from_ns);
        let summary = served.map(|file| FileSummary {
            name: file.name.file_name(),
            range_ns: (file.name.start_ns, file.name.last_ns),
            bytes: file.bytes,
            merges: file.name.compactions(),
            held: file.opened().map(|open| (open.summary().series, open.summary().samples)),
        });
        summary.collect()
    }
}

/// A hash that is equal on every core.
fn hash(value: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
