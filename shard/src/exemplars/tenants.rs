//! How much of a core's exemplar storage each tenant uses, and so which exemplar is evicted next.
//!
//! Invariant: a tenant that uses no more than an equal part of the storage loses nothing.

use super::{BYTES_EACH, StoredExemplar};
use m3_metric::caller::ANONYMOUS;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A tenant's weight and its oldest exemplar. The greatest is evicted from.
type Rank = (usize, Reverse<u64>);

#[derive(Debug, Default)]
struct Usage {
    weight: usize,
    /// The sequence numbers of the tenant's exemplars, ascending.
    numbers: VecDeque<u64>,
}

impl Usage {
    fn rank(&self) -> Option<Rank> {
        Some((self.weight, Reverse(*self.numbers.front()?)))
    }
}

/// Storage is limited by count and by bytes, so an exemplar weighs whichever it uses more of.
fn weight(held: &StoredExemplar) -> usize {
    held.bytes().max(BYTES_EACH)
}

/// Is empty without a tenant label.
#[derive(Debug, Default)]
pub(super) struct TenantUsage {
    pub label: Option<String>,
    by_name: BTreeMap<String, Usage>,
    ranks: BTreeSet<Rank>,
}

impl TenantUsage {
    fn tenant_of<'a>(&self, held: &'a StoredExemplar) -> Option<&'a str> {
        Some(held.series.labels.get(self.label.as_ref()?).unwrap_or(ANONYMOUS))
    }

    pub(super) fn clear(&mut self) {
        self.by_name.clear();
        self.ranks.clear();
    }

    pub(super) fn add(&mut self, number: u64, held: &StoredExemplar) {
        self.change(held, |usage| {
            usage.weight += weight(held);
            usage.numbers.push_back(number);
        });
    }

    pub(super) fn remove(&mut self, number: u64, held: &StoredExemplar) {
        self.change(held, |usage| {
            debug_assert_eq!(usage.numbers.front(), Some(&number), "the oldest is evicted");
            usage.weight -= weight(held);
            usage.numbers.pop_front();
            if usage.numbers.len() < usage.numbers.capacity() / 4 {
                usage.numbers.shrink_to_fit();
            }
        });
    }

    fn change(&mut self, held: &StoredExemplar, change: impl FnOnce(&mut Usage)) {
        let Some(name) = self.tenant_of(held) else { return };
        let usage = match self.by_name.get_mut(name) {
            Some(usage) => usage,
            None => self.by_name.entry(name.to_owned()).or_default(),
        };

        if let Some(rank) = usage.rank() {
            self.ranks.remove(&rank);
        }
        change(usage);
        self.ranks.extend(usage.rank());
        if usage.numbers.is_empty() {
            self.by_name.remove(name);
        }
    }

    /// The oldest exemplar of the tenant that uses most.
    pub(super) fn next_evicted(&self) -> Option<u64> {
        self.ranks.last().map(|(_, Reverse(number))| *number)
    }

    /// The exemplar of its own tenant that `held` would evict from a full storage.
    pub(super) fn evicted_by(&self, held: &StoredExemplar) -> Option<u64> {
        let (used, oldest) = self.by_name.get(self.tenant_of(held)?)?.rank()?;
        ((used + weight(held), oldest) >= *self.ranks.last()?).then_some(oldest.0)
    }

    /// Keeps those `count` of `all` that eviction would keep. They are sorted, the oldest first.
    pub(super) fn truncate(&self, all: &mut Vec<StoredExemplar>, count: usize) {
        if all.len() <= count {
            return;
        }

        let mut used = BTreeMap::<_, usize>::new();
        let newest_first = all.iter().enumerate().rev().map(|(at, held)| {
            let used = used.entry(self.tenant_of(held)).or_default();
            *used += weight(held);
            (*used, Reverse(at))
        });
        let mut ranks = Vec::from_iter(newest_first);

        let first_evicted = *ranks.clone().select_nth_unstable(count).1;
        all.retain(|_| ranks.pop().is_some_and(|rank| rank < first_evicted));
    }
}
