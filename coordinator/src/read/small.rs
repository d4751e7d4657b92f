//! Instant queries of few samples, which cost less on one replica than divided among all (decision
//! 0034).
//!
//! Such a query is evaluated on the replica that has received it, and all its selectors share one
//! comparison of journals (a *digest*) with the second replica. Its size is not known beforehand,
//! so each core remembers which selectors were small the last time.

use crate::rpc::{JournalDigest, ReadError};
use m3_dbnode::read_range::ReadRange;
use m3_dbnode::replica::Period;
use m3_io::Semaphore;
use m3_query::Fragment;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher;
use std::rc::Rc;
use std::sync::Arc;

/// A selector is small if its labels and samples take at most this many bytes: about 2,000 series
/// over five minutes.
const BYTES_MAX: u64 = 1 << 20;
/// The most small selectors that a core remembers. At this number, it forgets them all.
const SELECTORS_MAX: usize = 1 << 15;

/// The selectors that have read few samples the last time, by their hashes.
#[derive(Default)]
pub(crate) struct SmallSelectors(RefCell<BTreeSet<u64>>);

fn hash_of(fragment: &Fragment) -> u64 {
    let selection = &fragment.selection;
    let length_ms = selection.end_ms.saturating_sub(selection.start_ms);
    foldhash::quality::FixedState::default().hash_one((&selection.matchers, length_ms))
}

impl SmallSelectors {
    /// The state for evaluating a query on one replica instead of dividing it among all. `None`
    /// unless the selectors of all `fragments` read little data the last time.
    pub(crate) fn read_of(&self, fragments: &[Fragment]) -> Option<SmallRead> {
        let known = self.0.borrow();
        if !fragments.iter().all(|fragment| known.contains(&hash_of(fragment))) {
            return None;
        }

        let ranges = fragments.iter().map(|fragment| ReadRange::of(fragment).for_deltas().range_ns);
        let range_ns = ranges.reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)))?;
        Some(SmallRead { range_ns, digests: RefCell::default() })
    }

    /// Remembers whether the selector of `fragment` reads little enough for one replica to evaluate
    /// it, from the `bytes` that it has just read on all nodes.
    pub(crate) fn note(&self, fragment: &Fragment, bytes: u64) {
        let mut known = self.0.borrow_mut();
        if bytes > BYTES_MAX {
            known.remove(&hash_of(fragment));
            return;
        }

        if known.len() >= SELECTORS_MAX {
            known.clear();
        }
        known.insert(hash_of(fragment));
    }
}

/// A second replica's digest, shared by the fragments of a query. The first fragment requests it
/// while the others wait.
struct SharedDigest {
    turn: Semaphore,
    /// `None` until the digest is read. `Some(None)` means that the replica's samples must be
    /// merged.
    result: RefCell<Option<Option<JournalDigest>>>,
}

/// A second replica, and the periods that its digest covers.
type DigestKey = (Arc<str>, Vec<Period>);

/// One attempt of a small query.
pub(crate) struct SmallRead {
    /// The time range that covers all fragments of the query.
    range_ns: (i64, i64),
    digests: RefCell<BTreeMap<DigestKey, Rc<SharedDigest>>>,
}

impl SmallRead {
    /// The state for another attempt of the same query. The comparisons with other replicas
    /// (`digests`) are dropped, since they are valid for only one placement.
    pub(crate) fn restarted(&self) -> Self {
        Self { range_ns: self.range_ns, digests: RefCell::default() }
    }

    /// The result of comparing recent writes with the replica `node` (a digest), for at least the
    /// time ranges `periods`. Only the query's first call runs `read`, and later ones share its
    /// result. That is safe because the comparison is made after the query began, and so covers
    /// every write acknowledged before the query.
    pub(crate) async fn digest(
        &self,
        node: &Arc<str>,
        mut periods: Vec<Period>,
        read: impl AsyncFnOnce(&[Period]) -> Result<Option<JournalDigest>, ReadError>,
    ) -> Result<Option<JournalDigest>, ReadError> {
        for period in &mut periods {
            period.first_ns = period.first_ns.min(self.range_ns.0);
            period.last_ns = period.last_ns.max(self.range_ns.1);
        }

        let new = || Rc::new(SharedDigest { turn: Semaphore::new(1), result: RefCell::default() });
        let key = (Arc::clone(node), periods.clone());
        let shared = Rc::clone(self.digests.borrow_mut().entry(key).or_insert_with(new));
        let _turn = shared.turn.acquire(1).await;
        if let Some(known) = shared.result.borrow().clone() {
            return Ok(known);
        }

        let digest = read(&periods).await?;
        shared.result.replace(Some(digest.clone()));
        Ok(digest)
    }
}
