//! A stable sort in slices: short runs are sorted at once, and then merged in a tournament tree.
//!
//! Adjacent runs that are in order count as one. So sorted items cost one pass, and the sorted
//! lists of several cores little more than their merge.

use super::{collect, dedup_by, for_each, pause};
use std::cmp::Ordering;
use std::vec::IntoIter;

/// The items that are sorted without a pause.
const RUN_ITEMS: usize = 1024;

/// Like [`slice::sort_by`].
pub async fn sort_by<T>(items: &mut Vec<T>, compare: impl Fn(&T, &T) -> Ordering) {
    if items.len() <= RUN_ITEMS {
        return items.sort_by(&compare);
    }

    let mut lengths: Vec<usize> = Vec::new();
    for start in (0..items.len()).step_by(RUN_ITEMS) {
        let len = RUN_ITEMS.min(items.len() - start);
        items[start..start + len].sort_by(&compare);
        match lengths.last_mut() {
            Some(last) if compare(&items[start - 1], &items[start]).is_le() => *last += len,
            _ => lengths.push(len),
        }
        pause().await;
    }
    if lengths.len() == 1 {
        return;
    }

    let mut runs = Vec::with_capacity(lengths.len());
    let mut unmerged = items.drain(..);
    for len in lengths {
        runs.push(collect(unmerged.by_ref().take(len)).await.into_iter());
    }
    drop(unmerged);

    for_each(Merge::new(runs, compare), |item| items.push(item)).await;
}

/// Sorts the items, and removes duplicates.
pub async fn sort_distinct<T: Ord>(items: &mut Vec<T>) {
    sort_by(items, T::cmp).await;
    dedup_by(items, |later, earlier| later == earlier).await;
}

/// The items of sorted runs, in order.
struct Merge<T, C> {
    runs: Vec<IntoIter<T>>,
    /// A binary tree with its root at 1 and the runs as leaves. Each node has the number of the run
    /// with the least item below it.
    winners: Vec<usize>,
    compare: C,
}

impl<T, C: Fn(&T, &T) -> Ordering> Merge<T, C> {
    fn new(runs: Vec<IntoIter<T>>, compare: C) -> Self {
        let count = runs.len();
        let winners = (0..count).chain(0..count).collect();
        let mut merge = Self { runs, winners, compare };
        (1..count).rev().for_each(|node| merge.decide(node));
        merge
    }

    fn decide(&mut self, node: usize) {
        let left = self.winners[2 * node];
        let right = self.winners[2 * node + 1];
        let head = |run: usize| self.runs[run].as_slice().first();
        let is_left = match (head(left), head(right)) {
            (Some(a), Some(b)) => (self.compare)(a, b).then(left.cmp(&right)).is_lt(),
            (a, _) => a.is_some(),
        };
        self.winners[node] = if is_left { left } else { right };
    }
}

impl<T, C: Fn(&T, &T) -> Ordering> Iterator for Merge<T, C> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        let run = self.winners[1];
        let item = self.runs[run].next()?;

        let mut node = self.runs.len() + run;
        while node > 1 {
            node /= 2;
            self.decide(node);
        }
        Some(item)
    }
}
