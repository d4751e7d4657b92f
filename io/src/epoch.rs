//! Waits until all operations that began before a change have ended.
//!
//! An operation holds the current [`Epoch`] while it runs. A change ends the epoch, and what the
//! older operations need is freed once they are [`Drained`]. This works within a core and between
//! cores, without polling.

use std::future::Future;
use std::mem;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::task::{Context, Poll, Waker};

/// The time between two changes. All clones are of the same epoch.
#[derive(Clone, Debug, Default)]
pub struct Epoch(Arc<Holders>);

/// Dropped by the last holder of an epoch.
#[derive(Debug, Default)]
struct Holders {
    waiting: Arc<Mutex<Vec<Waker>>>,
}

impl Drop for Holders {
    fn drop(&mut self) {
        let waiting = mem::take(&mut *self.waiting.lock().unwrap_or_else(PoisonError::into_inner));
        waiting.into_iter().for_each(Waker::wake);
    }
}

impl Epoch {
    /// Starts a new epoch. The result resolves when the old one has no holders left.
    pub fn end(&mut self) -> Drained {
        let before = mem::take(self);
        let holders = Arc::downgrade(&before.0);
        let waiting = Arc::clone(&before.0.waiting);
        Drained { holders, waiting }
    }

    /// Whether both are the same epoch.
    #[must_use]
    pub fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

/// Resolves when an epoch has no holders left.
#[derive(Clone, Debug)]
#[must_use = "it waits for nobody until it is awaited"]
pub struct Drained {
    holders: Weak<Holders>,
    waiting: Arc<Mutex<Vec<Waker>>>,
}

impl Drained {
    /// Whether the epoch has already drained.
    #[must_use]
    pub fn is_over(&self) -> bool {
        self.holders.strong_count() == 0
    }
}

impl Future for Drained {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.is_over() {
            return Poll::Ready(());
        }

        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        if !waiting.iter().any(|waker| waker.will_wake(cx.waker())) {
            waiting.push(cx.waker().clone());
        }
        drop(waiting);

        // The last holder may have gone before the waker was there.
        if self.is_over() { Poll::Ready(()) } else { Poll::Pending }
    }
}

#[cfg(test)]
mod tests;
