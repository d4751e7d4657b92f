//! A stable sort in slices: short runs are sorted at once, and then merged in a tournament tree.
//!
//! A run goes on for as long as the items are in order. So sorted items cost one pass, and the
//! sorted lists of several cores little more than their merge.

use super::{collect, dedup_by, for_each, pause};
use crate::Labels;
use std::cmp::Ordering;
use std::hint::select_unpredictable;
use std::vec::IntoIter;

/// The items that are sorted without a pause.
const RUN_ITEMS: usize = 1024;

/// An item with a key that decides most comparisons without following a pointer.
pub trait Keyed: Ord {
    type Key: Ord + Copy;

    /// A lesser item never has a greater key.
    fn key(&self) -> Self::Key;
}

impl Keyed for String {
    type Key = u128;

    #[inline]
    fn key(&self) -> u128 {
        let text = self.as_bytes();
        let padded = || std::array::from_fn(|at| text.get(at).copied().unwrap_or(0));
        u128::from_be_bytes(text.first_chunk().copied().unwrap_or_else(padded))
    }
}

impl<A: Keyed, B: Ord> Keyed for (A, B) {
    type Key = A::Key;

    fn key(&self) -> A::Key {
        self.0.key()
    }
}

/// The series of a search mostly begin with the same name.
impl Keyed for Labels {
    type Key = ();

    fn key(&self) {}
}

/// Like [`slice::sort_by`].
pub async fn sort_by<T>(items: &mut Vec<T>, compare: impl Fn(&T, &T) -> Ordering) {
    if let Some(runs) = take_runs(items, &compare).await {
        for_each(Merge::new(runs, |_| (), compare), |((), item)| items.push(item)).await;
    }
}

/// Sorts the items, and removes duplicates.
pub async fn sort_distinct<T: Keyed>(items: &mut Vec<T>) {
    let Some(runs) = take_runs(items, &T::cmp).await else {
        return dedup_by(items, |later, earlier| later == earlier).await;
    };

    let mut last_key = None;
    for_each(Merge::new(runs, T::key, T::cmp), |(key, item)| {
        if last_key.replace(key) != Some(key) || items.last() != Some(&item) {
            items.push(item);
        }
    })
    .await;
}

/// Moves the items into sorted runs. If that would be one run, it stays in `items`.
async fn take_runs<T>(
    items: &mut Vec<T>,
    compare: &impl Fn(&T, &T) -> Ordering,
) -> Option<Vec<IntoIter<T>>> {
    if items.len() <= RUN_ITEMS {
        items.sort_by(compare);
        return None;
    }

    let mut lengths: Vec<usize> = Vec::new();
    let mut start = 0;
    while start < items.len() {
        let end = items.len().min(start + RUN_ITEMS);
        let is_in_order = |at: &usize| compare(&items[at - 1], &items[*at]).is_le();
        let len = match (lengths.last_mut(), (start.max(1)..end).take_while(is_in_order).count()) {
            (Some(last), len @ 1..) => {
                *last += len;
                len
            }
            _ => {
                items[start..end].sort_by(compare);
                lengths.push(end - start);
                end - start
            }
        };
        start += len;
        pause().await;
    }
    if lengths.len() == 1 {
        return None;
    }

    let mut runs = Vec::with_capacity(lengths.len());
    let mut unmerged = items.drain(..);
    for len in lengths {
        runs.push(collect(unmerged.by_ref().take(len)).await.into_iter());
    }
    Some(runs)
}

/// The items of sorted runs, in order and with their keys.
struct Merge<T, K, F, C> {
    runs: Vec<IntoIter<T>>,
    /// The key of each run's next item.
    heads: Vec<Option<K>>,
    /// A binary tree with its root at 1 and the runs as leaves. Each node has the number of the run
    /// with the least item below it.
    winners: Vec<usize>,
    key: F,
    compare: C,
}

impl<T, K: Ord + Copy, F: Fn(&T) -> K, C: Fn(&T, &T) -> Ordering> Merge<T, K, F, C> {
    fn new(runs: Vec<IntoIter<T>>, key: F, compare: C) -> Self {
        let count = runs.len();
        let heads = runs.iter().map(|run| run.as_slice().first().map(&key)).collect();
        let winners = (0..count).chain(0..count).collect();

        let mut merge = Self { runs, heads, winners, key, compare };
        for node in (1..count).rev() {
            merge.winners[node] =
                merge.winner(merge.winners[2 * node], merge.winners[2 * node + 1]);
        }
        merge
    }

    #[inline]
    fn winner(&self, one: usize, other: usize) -> usize {
        let head = |run: usize| &self.runs[run].as_slice()[0];
        let is_first = match (self.heads[one], self.heads[other]) {
            (Some(a), Some(b)) if a != b => a < b,
            (Some(_), Some(_)) => {
                (self.compare)(head(one), head(other)).then(one.cmp(&other)).is_lt()
            }
            (a, _) => a.is_some(),
        };
        select_unpredictable(is_first, one, other)
    }
}

impl<T, K: Ord + Copy, F: Fn(&T) -> K, C: Fn(&T, &T) -> Ordering> Iterator for Merge<T, K, F, C> {
    type Item = (K, T);

    fn next(&mut self) -> Option<(K, T)> {
        let mut run = self.winners[1];
        let least = self.heads[run].zip(self.runs[run].next())?;
        self.heads[run] = self.runs[run].as_slice().first().map(&self.key);

        let mut node = self.runs.len() + run;
        while node > 1 {
            run = self.winner(run, self.winners[node ^ 1]);
            node /= 2;
            self.winners[node] = run;
        }
        Some(least)
    }
}
