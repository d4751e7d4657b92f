//! The classes of requests between nodes, and the order in which they may wait for each other.
//!
//! Each class has a lane of its own on a link. A request holds a slot of its lane until it has its
//! response, also while its handler waits for further requests.
//!
//! Invariant: a handler sends only requests of an earlier class than its own. So no request waits
//! for a slot that its callers can use up, and full links cannot deadlock (decision 0063).

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;

/// The class of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Class {
    /// Heartbeats and the polls of leaders. The number of clients does not change their rate.
    Control,
    /// Reports and lists, which clients can ask for at any rate.
    Status,
    Write,
    /// Catch-up, repair and shard moves.
    Repair,
    /// What the primary of a read needs from a second replica.
    SecondRead,
    /// A part of a query or search.
    Read,
    /// A part of a window that is downsampled or forwarded, or of the query of a rule.
    Window,
    /// Deletions and recomputations, which may take very long.
    Admin,
}

const _: () = assert!((Class::Admin as usize) < m3_peer::LANES, "each class has a lane");

thread_local! {
    /// The class of the request whose handler is being polled.
    static SERVING: Cell<Option<Class>> = const { Cell::new(None) };
}

/// Clears [`SERVING`] when it is dropped, also in a panic.
struct Serving;

impl Drop for Serving {
    fn drop(&mut self) {
        SERVING.set(None);
    }
}

impl Class {
    /// The lane of a request of this class. Asserts the order for requests that a handler sends
    /// from its own task.
    pub(super) fn lane(self) -> usize {
        let serving = SERVING.get();
        debug_assert!(
            serving.is_none_or(|serving| self < serving),
            "a handler of the class {serving:?} sends a request of the class {self:?}"
        );
        self as usize
    }

    /// Runs the handler of a request of this class.
    pub(super) fn serve<F: Future>(
        self,
        mut handler: Pin<&mut F>,
    ) -> impl Future<Output = F::Output> {
        poll_fn(move |context| {
            SERVING.set(Some(self));
            let _serving = Serving;
            handler.as_mut().poll(context)
        })
    }
}

#[cfg(all(test, debug_assertions))]
mod tests {
    use super::*;
    use std::pin::pin;
    use std::task::{Context, Waker};

    #[test]
    #[should_panic = "sends a request of the class Read"]
    fn a_handler_may_not_wait_for_its_own_class() {
        let handler = pin!(async { [Class::SecondRead.lane(), Class::Read.lane()] });
        let _ = pin!(Class::Read.serve(handler)).poll(&mut Context::from_waker(Waker::noop()));
    }
}
