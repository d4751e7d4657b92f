//! Long computations that stop between slices of their work, so that a core can serve writes.
//!
//! Such a computation is a future that waits for nothing but [`pause`]. It pauses by counts, about
//! every tenth of a millisecond, and reads no clock. Whoever calls [`resume`] decides at each pause
//! whether to yield: a query's turn does, and so does `m3_io::in_slices`.
//!
//! Invariant: work on a few items never pauses.

mod buffer;
mod sort;

pub use buffer::{Buffer, append, grow, make_room, write_each};
pub use sort::{Keyed, sort_by, sort_distinct, union};

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};

/// The items between two pauses. An item is about as much work as copying a series' labels.
pub const ITEMS_PER_SLICE: usize = 256;
/// Encoding or copying this many samples counts as one item.
const SAMPLES_PER_ITEM: usize = 16;

/// Ends a slice.
pub fn pause() -> impl Future<Output = ()> {
    let mut has_paused = false;
    poll_fn(move |cx| {
        if std::mem::replace(&mut has_paused, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
}

/// Runs the next slice of a computation, and returns its result if that was the last one.
pub fn resume<F: Future + ?Sized>(work: Pin<&mut F>) -> Option<F::Output> {
    match work.poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => Some(output),
        Poll::Pending => None,
    }
}

/// Runs a whole computation without yielding: one that is small, or not on a core.
pub fn complete<F: Future>(work: F) -> F::Output {
    let mut work = pin!(work);
    loop {
        if let Some(output) = resume(work.as_mut()) {
            return output;
        }
    }
}

/// Counts the work of a loop, and pauses after each slice of it.
#[derive(Debug, Default)]
pub struct Pace {
    items: usize,
}

impl Pace {
    #[inline]
    pub async fn count(&mut self, items: usize) {
        if self.ends_slice(items) {
            pause().await;
        }
    }

    /// Counts one series with its samples.
    #[inline]
    pub fn count_series(&mut self, samples: usize) -> impl Future<Output = ()> {
        self.count(1 + samples / SAMPLES_PER_ITEM)
    }

    #[inline]
    const fn ends_slice(&mut self, items: usize) -> bool {
        self.items = self.items.saturating_add(items);
        let is_over = self.items >= ITEMS_PER_SLICE;
        if is_over {
            self.items = 0;
        }
        is_over
    }
}

/// Calls `each` with every item. What the iterator skips is not counted, so filter in `each`.
pub async fn for_each<T>(items: impl IntoIterator<Item = T>, mut each: impl FnMut(T)) {
    let mut pace = Pace::default();
    for item in items {
        each(item);
        if pace.ends_slice(1) {
            pause().await;
        }
    }
}

/// Collects what `map` returns for the items.
pub async fn filter_map<T, U>(
    items: impl IntoIterator<Item = T>,
    mut map: impl FnMut(T) -> Option<U>,
) -> Vec<U> {
    let items = items.into_iter();
    let mut all = Vec::with_capacity(items.size_hint().0);
    for_each(items, |item| all.extend(map(item))).await;
    all
}

pub fn collect<T>(items: impl IntoIterator<Item = T>) -> impl Future<Output = Vec<T>> {
    filter_map(items, Some)
}

/// Joins lists into one.
pub async fn concat<T>(mut lists: Vec<Vec<T>>) -> Vec<T> {
    lists.retain(|list| !list.is_empty());
    if lists.len() <= 1 {
        return lists.pop().unwrap_or_default();
    }

    let mut all = Vec::with_capacity(lists.iter().map(Vec::len).sum());
    for_each(lists.into_iter().flatten(), |item| all.push(item)).await;
    all
}

pub async fn sum(numbers: impl IntoIterator<Item = u64>) -> u64 {
    let mut sum = 0;
    for_each(numbers, |number| sum += number).await;
    sum
}

/// Frees the items. For a million allocations that takes tens of milliseconds.
pub fn drop_all<T>(items: impl IntoIterator<Item = T>) -> impl Future<Output = ()> {
    for_each(items, drop)
}

/// Like [`Vec::truncate`].
pub async fn truncate<T>(items: &mut Vec<T>, len: usize) {
    drop_all(items.drain(len.min(items.len())..)).await;
}

/// Like [`Vec::retain_mut`].
pub async fn retain<T>(items: &mut Vec<T>, mut is_kept: impl FnMut(&mut T) -> bool) {
    compact(items, |item, _| is_kept(item)).await;
}

/// Like [`Vec::dedup_by`]: `is_same` gets the later item first.
pub async fn dedup_by<T>(items: &mut Vec<T>, mut is_same: impl FnMut(&mut T, &mut T) -> bool) {
    compact(items, |item, last| last.is_none_or(|last| !is_same(item, last))).await;
}

/// Keeps the items for which `is_kept` holds. It also gets the last item that was kept.
async fn compact<T>(items: &mut Vec<T>, mut is_kept: impl FnMut(&mut T, Option<&mut T>) -> bool) {
    let mut kept = 0;
    for_each(0..items.len(), |at| {
        let (before, rest) = items.split_at_mut(at);
        if is_kept(&mut rest[0], before[..kept].last_mut()) {
            if kept < at {
                items.swap(kept, at);
            }
            kept += 1;
        }
    })
    .await;

    truncate(items, kept).await;
}

#[cfg(test)]
mod tests;
