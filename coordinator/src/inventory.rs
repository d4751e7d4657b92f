//! Cardinality and block files, collected from all cores.
//!
//! The series of one label are on all cores. Each core lists the label pairs that have the most
//! series there; then every core counts all pairs that any core listed. A top pair is missed only
//! if no core lists it, and the lists are several times as long as the result.

use crate::CoordinatorError;
use crate::fetch::namespace;
use crate::message::Message;
use crate::read_permit::ReadPermit;
use crate::search::{check_patterns, restrict};
use crate::shared::Shared;
use m3_dbnode::DbNode;
use m3_dbnode::storage::inventory::{
    CountJob, CountScope, FileSummary, InventoryJob, LabelCounts, Pair, PairsJob,
};
use m3_io::mesh::Port;
use m3_io::{boxed, in_slices};
use m3_metric::fetch::StorageRestriction;
use m3_metric::{Caller, ShardSet, slices};
use m3_query::promql;
use m3_shard::HeadStats;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Hashes that are sorted at once.
const HASHES_AT_ONCE: usize = 4096;

/// The series in memory by their labels.
#[derive(Debug, Default)]
pub struct Cardinality {
    /// What is in memory.
    pub head: HeadStats,
    /// Different pairs of label name and value.
    pub pair_count: u64,
    /// Metric names by their series.
    pub metrics: Vec<(String, u64)>,
    /// Label names by their different values.
    pub names_by_values: Vec<(String, u64)>,
    /// Label names by the bytes that they and their values take in all series.
    pub names_by_bytes: Vec<(String, u64)>,
    /// `name=value` by series.
    pub pairs: Vec<(String, u64)>,
    /// Label names by their series.
    pub names_by_series: Vec<(String, u64)>,
    /// Values of the label that was named, by their series.
    pub focus: Vec<(String, u64)>,
    /// The labels of all series together.
    pub label_count: u64,
}

/// Which series are counted, and what is listed.
#[derive(Clone, Debug, Default)]
pub struct CardinalityRequest {
    /// The namespace; `None` is the unaggregated one.
    pub storage: Option<StorageRestriction>,
    /// Only series that match one of these selectors; all series if there is none.
    pub selectors: Vec<String>,
    /// Only series of these shards.
    pub shards: Option<ShardSet>,
    /// The label whose values are listed apart.
    pub focus: Option<String>,
    /// Entries of each list.
    pub most: usize,
    pub timeout: Duration,
    /// Only series that this caller may see. Its restriction must strip no labels.
    pub caller: Caller,
}

/// Counts what this node stores.
pub struct Inventory {
    pub(crate) node: Rc<DbNode>,
    pub(crate) port: Rc<Port<Message>>,
    pub(crate) shared: Arc<Shared>,
}

impl Inventory {
    /// Counts the series in memory by their labels; the largest come first.
    #[boxed]
    pub async fn cardinality(
        &self,
        request: CardinalityRequest,
    ) -> Result<Cardinality, CoordinatorError> {
        let CardinalityRequest { storage, selectors, shards, focus, most, timeout, caller } =
            request;
        let namespace = namespace(&self.node, storage.as_ref())?.id;
        let permit = ReadPermit::acquire(&self.node, &self.shared.storage.memory, timeout).await?;

        let selectors = selectors.iter().map(|text| promql::parse_selector(text));
        let selectors = selectors.collect::<Result<Vec<_>, _>>();
        let mut selectors =
            selectors.map_err(|error| CoordinatorError::Selector(error.to_string()))?;
        restrict(&mut selectors, &caller);
        check_patterns(&selectors)?;

        let series = CountScope { namespace, selectors, shards };
        let is_one_of_many = self.port.peers().len() > 1;
        let pairs_max =
            if is_one_of_many { most.saturating_mul(4).saturating_add(100) } else { most };
        let deadline = permit.deadline();

        let count = |reply| {
            let series = series.clone();
            let focus = focus.clone();
            let job = CountJob { series, focus, pairs_max, is_one_of_many, deadline, reply };
            Message::Inventory(InventoryJob::Count(job))
        };
        let parts = self.port.call_all(count).await?;
        let mut parts = parts.into_iter().collect::<Result<Vec<_>, _>>()?;
        let mut all = Cardinality::default();
        for part in &parts {
            add_head(&mut all.head, part.head);
        }
        if caller.restriction.is_some() {
            // These two cover all series, whatever the selectors.
            all.head.chunks = 0;
            all.head.range_ns = None;
        }

        let take = |parts: &mut Vec<LabelCounts>, list: fn(&mut LabelCounts) -> &mut Vec<_>| {
            parts.iter_mut().map(|part| std::mem::take(list(part))).collect::<Vec<_>>()
        };
        let metrics = take(&mut parts, |part| &mut part.metrics);
        let metrics = self.count_everywhere(&series, metrics).await?;
        let values = |pairs: Vec<(Pair, u64)>| {
            largest(pairs.into_iter().map(|((_, value), count)| (value, count)), most)
        };
        all.metrics = values(metrics).await;

        let focus = take(&mut parts, |part| &mut part.focus);
        all.focus = values(self.count_everywhere(&series, focus).await?).await;
        let pairs = take(&mut parts, |part| &mut part.pairs);
        let pairs = self.count_everywhere(&series, pairs).await?;
        let shown = |((name, value), count)| (format!("{name}={value}"), count);
        all.pairs = largest(pairs.into_iter().map(shown), most).await;

        let mut by_series: BTreeMap<String, u64> = BTreeMap::new();
        for name in parts.iter().flat_map(|part| &part.names).filter(|name| name.series > 0) {
            *by_series.entry(name.name.clone()).or_default() += name.series;
        }

        all.label_count = by_series.values().sum();
        all.names_by_series = largest(by_series.into_iter(), most).await;
        let names = self.merge_names(parts).await;
        all.pair_count = names.values().map(|(values, _)| values).sum();

        let by = |of: fn(&(u64, u64)) -> u64| {
            largest(names.iter().map(move |(name, counts)| (name.clone(), of(counts))), most)
        };
        all.names_by_values = by(|counts| counts.0).await;
        all.names_by_bytes = by(|counts| counts.1).await;
        Ok(all)
    }

    /// The series of all cores for the pairs that any core named.
    async fn count_everywhere(
        &self,
        series: &CountScope,
        mut parts: Vec<Vec<(Pair, u64)>>,
    ) -> Result<Vec<(Pair, u64)>, CoordinatorError> {
        if parts.len() == 1 {
            return Ok(parts.remove(0));
        }

        let named = parts.into_iter().flatten().map(|(pair, _)| pair);
        let mut named = in_slices(slices::collect(named)).await;
        in_slices(slices::sort_distinct(&mut named)).await;
        let mut counts = vec![0; named.len()];
        if named.is_empty() {
            return Ok(Vec::new());
        }

        let named = Arc::new(named);
        let message = |reply| {
            let series = series.clone();
            let pairs = Arc::clone(&named);
            Message::Inventory(InventoryJob::CountPairs(PairsJob { series, pairs, reply }))
        };
        for of_core in self.port.call_all(message).await? {
            counts.iter_mut().zip(of_core).for_each(|(sum, count)| *sum += count);
        }

        Ok(in_slices(slices::collect(Arc::unwrap_or_clone(named).into_iter().zip(counts))).await)
    }

    /// The different values and the bytes of each label name.
    async fn merge_names(&self, parts: Vec<LabelCounts>) -> BTreeMap<String, (u64, u64)> {
        let mut names: BTreeMap<String, (u64, u64)> = BTreeMap::new();
        let mut hashes: BTreeMap<String, Vec<Vec<u64>>> = BTreeMap::new();
        let is_whole = parts.len() == 1;

        // Held until the hashes are compared.
        let mut reservations = Vec::new();
        for part in parts {
            reservations.push(part.held);
            for name in part.names.into_iter().filter(|name| name.values > 0) {
                let sums = names.entry(name.name.clone()).or_default();
                sums.1 += name.bytes;
                if is_whole {
                    sums.0 = name.values;
                } else {
                    hashes.entry(name.name).or_default().push(name.hashes);
                }
            }
        }

        for (name, of_cores) in hashes {
            let count = self.count_different(of_cores).await;
            names.entry(name).or_default().0 = count;
        }
        names
    }

    /// Counts distinct hashes, yielding to other work.
    async fn count_different(&self, mut lists: Vec<Vec<u64>>) -> u64 {
        if lists.len() == 1 {
            return lists.remove(0).len() as u64;
        }
        let total: usize = lists.iter().map(Vec::len).sum();
        let mut turn = self.node.turns().begin().await;

        // Equal hashes are in the same part.
        let part_count = (total / HASHES_AT_ONCE + 1).next_power_of_two();
        let mut parts = vec![Vec::new(); part_count];
        for some in lists.iter().flat_map(|list| list.chunks(HASHES_AT_ONCE)) {
            for hash in some {
                #[allow(clippy::cast_possible_truncation, reason = "the low bits are meant")]
                parts[*hash as usize % part_count].push(*hash);
            }
            turn.next_if_over().await;
        }

        let mut count = 0;
        for mut part in parts {
            part.sort_unstable();
            part.dedup();
            count += part.len() as u64;
            turn.next_if_over().await;
        }

        count
    }

    /// The block files of a namespace, by time.
    #[boxed]
    pub async fn block_files(
        &self,
        storage: Option<&StorageRestriction>,
    ) -> Result<Vec<FileSummary>, CoordinatorError> {
        let namespace = namespace(&self.node, storage)?.id;
        // A file of a run with other cores belongs to several of them.
        let mut files = BTreeMap::new();
        let message = |back| Message::Inventory(InventoryJob::Files(namespace, back));
        for file in self.port.call_all(message).await?.into_iter().flatten() {
            files.insert((file.range_ns, file.name.clone()), file);
        }
        Ok(files.into_values().collect())
    }
}

fn add_head(sum: &mut HeadStats, part: HeadStats) {
    sum.series += part.series;
    sum.chunks += part.chunks;
    sum.range_ns = match (sum.range_ns, part.range_ns) {
        (Some(one), Some(other)) => Some((one.0.min(other.0), one.1.max(other.1))),
        (one, other) => one.or(other),
    };
}

async fn largest(list: impl Iterator<Item = (String, u64)>, most: usize) -> Vec<(String, u64)> {
    let mut list = in_slices(slices::collect(list)).await;
    in_slices(keep_largest(&mut list, most)).await;
    list
}

/// Keeps the `most` largest counts, the largest first and equal ones by name; in [`slices`].
pub async fn keep_largest(list: &mut Vec<(String, u64)>, most: usize) {
    slices::sort_by(list, |a, b| b.1.cmp(&a.1).then_with(|| a.0.cmp(&b.0))).await;
    slices::truncate(list, most).await;
}
