//! A stable sort in slices: short runs are sorted at once, and then merged in a tournament tree.
//!
//! A run goes on for as long as the items are in order. So sorted items cost one pass, and the
//! sorted lists of several cores little more than their merge. Each item's key is computed once,
//! since that follows a pointer which is seldom in the CPU's cache.

use super::{for_each, pause};
use crate::Labels;
use std::cmp::Ordering;
use std::hint::select_unpredictable;
use std::iter::Flatten;
use std::mem::{replace, take};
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

/// Sorted items with their keys, in pieces that are freed as the merge takes their items.
type Run<K, T> = Vec<Vec<(K, T)>>;

/// Like [`slice::sort_by`].
pub async fn sort_by<T>(items: &mut Vec<T>, compare: impl Fn(&T, &T) -> Ordering) {
    if items.len() <= RUN_ITEMS {
        return items.sort_by(compare);
    }

    let count = items.len();
    let merge = Merge::of(vec![take(items)], |_| (), compare).await;
    items.reserve_exact(count);
    for_each(merge, |((), item)| items.push(item)).await;
}

/// Sorts the items, and removes duplicates.
pub async fn sort_distinct<T: Keyed>(items: &mut Vec<T>) {
    *items = union(vec![take(items)]).await;
}

/// The items of all lists, sorted and each once.
pub async fn union<T: Keyed>(lists: Vec<Vec<T>>) -> Vec<T> {
    let count = lists.iter().map(Vec::len).sum();
    if count <= RUN_ITEMS {
        let mut all = Vec::from_iter(lists.into_iter().flatten());
        all.sort();
        all.dedup();
        return all;
    }

    let merge = Merge::of(lists, T::key, T::cmp).await;
    let mut all = Vec::with_capacity(count);
    let mut last_key = None;
    for_each(merge, |(key, item)| {
        if last_key.replace(key) != Some(key) || all.last() != Some(&item) {
            all.push(item);
        }
    })
    .await;
    all
}

/// What is left of a run, which is kept in pieces.
type Rest<T> = Flatten<IntoIter<Vec<T>>>;

/// The items of sorted runs, in order and with their keys.
struct Merge<K, T, C> {
    /// Each run's next item.
    heads: Vec<Option<(K, T)>>,
    rests: Vec<Rest<(K, T)>>,
    /// A binary tree with its root at 1 and the runs as leaves. Each node has the number of the run
    /// with the least item below it.
    winners: Vec<usize>,
    compare: C,
}

impl<K: Ord + Copy, T, C: Fn(&T, &T) -> Ordering> Merge<K, T, C> {
    /// Sorts the lists into runs. There must be an item.
    async fn of(lists: Vec<Vec<T>>, key: impl Fn(&T) -> K, compare: C) -> Self {
        let order = |a: &(K, T), b: &(K, T)| a.0.cmp(&b.0).then_with(|| compare(&a.1, &b.1));
        let mut runs: Vec<Run<K, T>> = Vec::new();

        for list in lists {
            let mut keyed = list.into_iter().map(|item| (key(&item), item));
            while keyed.len() > 0 {
                let mut piece = Vec::from_iter(keyed.by_ref().take(RUN_ITEMS));
                piece.sort_by(order);

                let continues = |run: &&mut Run<K, T>| {
                    let last = run.last().and_then(|last| last.last());
                    last.is_some_and(|last| order(last, &piece[0]).is_le())
                };
                match runs.last_mut().filter(continues) {
                    Some(run) => run.push(piece),
                    None => runs.push(vec![piece]),
                }
                pause().await;
            }
        }

        Self::of_runs(runs, compare)
    }

    fn of_runs(runs: Vec<Run<K, T>>, compare: C) -> Self {
        let count = runs.len();
        assert!(count > 0, "few items are sorted without a merge");
        let mut rests = Vec::from_iter(runs.into_iter().map(|run| run.into_iter().flatten()));
        let heads = rests.iter_mut().map(Iterator::next).collect();
        let winners = (0..count).chain(0..count).collect();

        let mut merge = Self { heads, rests, winners, compare };
        for node in (1..count).rev() {
            merge.winners[node] =
                merge.winner(merge.winners[2 * node], merge.winners[2 * node + 1]);
        }
        merge
    }

    #[inline]
    fn winner(&self, one: usize, other: usize) -> usize {
        let is_first = match (&self.heads[one], &self.heads[other]) {
            (Some((a, _)), Some((b, _))) if a != b => a < b,
            (Some((_, a)), Some((_, b))) => (self.compare)(a, b).then(one.cmp(&other)).is_lt(),
            (head, _) => head.is_some(),
        };
        select_unpredictable(is_first, one, other)
    }
}

impl<K: Ord + Copy, T, C: Fn(&T, &T) -> Ordering> Iterator for Merge<K, T, C> {
    type Item = (K, T);

    fn next(&mut self) -> Option<(K, T)> {
        let mut run = self.winners[1];
        let least = replace(&mut self.heads[run], self.rests[run].next())?;

        let mut node = self.heads.len() + run;
        while node > 1 {
            run = self.winner(run, self.winners[node ^ 1]);
            node /= 2;
            self.winners[node] = run;
        }
        Some(least)
    }
}
