//! Keeps a node informed of state that its peers have, at no cost while nothing changes.
//!
//! The response to a heartbeat has a digest of each [`Subject`]. The state is fetched if that
//! differs from the digest of what this node has. Each fetch is a task of its own, so a slow peer
//! delays no other. Only core 0 polls.
//!
//! Invariant: at most one fetch runs for each peer and subject.

use m3_io::{BoxFuture, spawn};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::{Rc, Weak};
use std::sync::Arc;

/// What nodes poll. The numbers are sent to peers, and never change.
#[derive(Clone, Copy, Debug)]
pub enum Subject {
    Deletions = 1,
    Objects = 2,
    RulerCandidacy = 3,
    ScrapeCandidacy = 4,
}

/// State that each node has, and that the others follow.
pub trait Polled {
    /// The digest of this node's state. With `None`, peers fetch it after every heartbeat.
    fn own_digest(&self) -> Option<u64>;

    /// Whether this node has all that `peer` has with this digest.
    fn is_current(&self, peer: &str, digest: u64) -> bool;

    /// Gets the state of `peer`. After a failure, the next heartbeat tries again.
    fn fetch<'a>(&'a self, peer: &'a Arc<str>) -> BoxFuture<'a, ()>;

    /// Called when `peer` has not responded to a heartbeat.
    fn note_unreachable(&self, _peer: &Arc<str>) {}
}

#[derive(Default)]
pub struct Polls {
    by_subject: RefCell<BTreeMap<u8, Weak<dyn Polled>>>,
    fetching: RefCell<BTreeSet<(u8, Arc<str>)>>,
}

impl Polls {
    /// Polls `subject` for as long as `state` lives.
    pub fn add<P: Polled + 'static>(&self, subject: Subject, state: &Rc<P>) {
        let state: Weak<P> = Rc::downgrade(state);
        self.by_subject.borrow_mut().insert(subject as u8, state);
    }

    fn all(&self) -> Vec<(u8, Rc<dyn Polled>)> {
        let all = self.by_subject.borrow();
        all.iter().filter_map(|(subject, state)| Some((*subject, state.upgrade()?))).collect()
    }

    /// The digests for the response to a heartbeat.
    #[must_use]
    pub fn own_digests(&self) -> Vec<(u8, u64)> {
        let all = self.all().into_iter();
        all.filter_map(|(subject, state)| Some((subject, state.own_digest()?))).collect()
    }

    /// Fetches what has changed at `peer`, by the `digests` of its heartbeat.
    pub fn fetch_changed(self: &Rc<Self>, peer: &Arc<str>, digests: &[(u8, u64)]) {
        for (subject, state) in self.all() {
            let digest = digests.iter().find(|(of, _)| *of == subject);
            let is_current = digest.is_some_and(|(_, digest)| state.is_current(peer, *digest));
            if is_current || !self.fetching.borrow_mut().insert((subject, Arc::clone(peer))) {
                continue;
            }

            let polls = Rc::clone(self);
            let peer = Arc::clone(peer);
            spawn(async move {
                state.fetch(&peer).await;
                polls.fetching.borrow_mut().remove(&(subject, peer));
            });
        }
    }

    pub fn note_unreachable(&self, peer: &Arc<str>) {
        self.all().iter().for_each(|(_, state)| state.note_unreachable(peer));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lists its fetches. Those of the peer `slow` never end.
    #[derive(Default)]
    struct Fetches(RefCell<Vec<String>>);

    impl Polled for Fetches {
        fn own_digest(&self) -> Option<u64> {
            Some(7)
        }

        fn is_current(&self, _: &str, digest: u64) -> bool {
            digest == 7
        }

        fn fetch<'a>(&'a self, peer: &'a Arc<str>) -> BoxFuture<'a, ()> {
            self.0.borrow_mut().push(peer.to_string());
            if &**peer == "slow" { Box::pin(std::future::pending()) } else { Box::pin(async {}) }
        }
    }

    #[test]
    fn only_changes_are_fetched_and_a_slow_peer_delays_no_other() {
        m3_io::runtime::run_here(m3_io::driver::Driver::Epoll, async {
            let polls = Rc::new(Polls::default());
            let fetches = Rc::new(Fetches::default());
            polls.add(Subject::Deletions, &fetches);

            for _ in 0..2 {
                polls.fetch_changed(&"slow".into(), &[(1, 8)]);
                polls.fetch_changed(&"same".into(), &polls.own_digests());
                polls.fetch_changed(&"changed".into(), &[(1, 8), (2, 7)]);
                polls.fetch_changed(&"older".into(), &[]);
                while polls.fetching.borrow().len() > 1 {
                    m3_io::yield_now().await;
                }
            }

            fetches.0.borrow_mut().sort();
            assert_eq!(fetches.0.take(), ["changed", "changed", "older", "older", "slow"]);
        })
        .unwrap();
    }
}
