//! Watches on the keys under a prefix.
//!
//! Every store keeps its content in memory, and a watch diffs that against what it has reported. So
//! a slow watcher costs nothing: it misses intermediate values, never the final one.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Bound;
use std::rc::Rc;

use m3_io::time::Monotonic;
use m3_io::{Notify, boxed};

use super::Versioned;
use super::table::Table;

/// Keys with their new values; `None` is a deleted one.
pub type Changes = Vec<(String, Option<Versioned>)>;

/// An event of a watch. Several changes of a key may be coalesced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The watch is in sync, with these differences from earlier events. The first event is of this
    /// kind and lists all keys; later ones follow an [`Event::Stale`].
    Resynced(Changes),
    /// Keys were set or deleted.
    Changed(Changes),
    /// The store is unreachable. Earlier events still stand, but may be outdated.
    Stale {
        /// The last contact with the store.
        since: Monotonic,
    },
}

impl Event {
    /// The changes in the event, of whichever kind.
    #[must_use]
    pub fn into_changes(self) -> Changes {
        match self {
            Self::Resynced(changes) | Self::Changed(changes) => changes,
            Self::Stale { .. } => Vec::new(),
        }
    }
}

/// Watches the keys below a prefix.
pub struct Watch {
    content: Rc<Content>,
    prefix: String,
    /// The last reported value of each key. Revisions alone can repeat after an etcd restore.
    reported: BTreeMap<Rc<str>, Versioned>,
    is_begun: bool,
    is_stale: bool,
}

impl Watch {
    pub(super) fn new(content: &Rc<Content>, prefix: &str) -> Self {
        let content = Rc::clone(content);
        let prefix = prefix.to_owned();
        Self { content, prefix, reported: BTreeMap::new(), is_begun: false, is_stale: false }
    }

    /// Waits for the next event. The first arrives as soon as the content is known. Cancel-safe.
    #[boxed]
    pub async fn next(&mut self) -> Event {
        loop {
            let changed = self.content.changes.notified();
            if let Some(event) = self.look() {
                return event;
            }
            changed.await;
        }
    }

    fn look(&mut self) -> Option<Event> {
        if !self.content.is_known.get() {
            return None;
        }

        let since = self.content.stale_since.get();
        let is_resynced = !self.is_begun || (self.is_stale && since.is_none());
        let changes = self.difference();
        if is_resynced {
            self.is_begun = true;
            self.is_stale = false;
            return Some(Event::Resynced(changes));
        }
        if !changes.is_empty() {
            return Some(Event::Changed(changes));
        }

        let since = since.filter(|_| !self.is_stale)?;
        self.is_stale = true;
        Some(Event::Stale { since })
    }

    /// The differences from what was reported, which then count as reported.
    fn difference(&mut self) -> Changes {
        let table = self.content.table.borrow();
        let mut changes = Vec::new();
        self.reported.retain(|key, _| {
            let is_there = table.keys.contains_key(key);
            if !is_there {
                changes.push((key.to_string(), None));
            }
            is_there
        });

        for (key, current) in table.below(&self.prefix) {
            let is_same = |reported: &Versioned| {
                reported.revision == current.revision && reported.value == current.value
            };
            if !self.reported.get(key).is_some_and(is_same) {
                self.reported.insert(Rc::clone(key), current.clone());
                changes.push((key.to_string(), Some(current.clone())));
            }
        }
        debug_assert_eq!(
            self.reported.len(),
            table.below(&self.prefix).count(),
            "a watch has reported exactly the keys below its prefix"
        );

        changes
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").field("prefix", &self.prefix).finish_non_exhaustive()
    }
}

/// The content of a store, as this node knows it.
#[derive(Debug)]
pub(super) struct Content {
    pub(super) table: RefCell<Table>,
    /// Whether the content was ever read.
    is_known: Cell<bool>,
    /// Since when the content may be outdated.
    stale_since: Cell<Option<Monotonic>>,
    changes: Notify,
}

impl Content {
    /// Content that is known from the start.
    pub(super) fn new(table: Table) -> Rc<Self> {
        let table = RefCell::new(table);
        let is_known = Cell::new(true);
        Rc::new(Self { table, is_known, stale_since: Cell::new(None), changes: Notify::new() })
    }

    /// Content that has yet to be read.
    pub(super) fn unknown() -> Rc<Self> {
        let content = Self::new(Table::default());
        content.is_known.set(false);
        content
    }

    /// Makes `table` the current content and tells the watches.
    pub(super) fn replace(&self, table: Table) {
        self.table.replace(table);
        self.changes.notify_waiters();
    }

    /// Replaces the content with a table just read from the store, and marks it current.
    pub(super) fn replace_fresh(&self, table: Table) {
        self.is_known.set(true);
        self.stale_since.set(None);
        self.replace(table);
    }

    /// Marks the content as possibly outdated, keeping an earlier mark.
    pub(super) fn mark_stale(&self, since: Monotonic) {
        if self.stale_since.get().is_none() {
            self.stale_since.set(Some(since));
            self.changes.notify_waiters();
        }
    }

    pub(super) fn is_known(&self) -> bool {
        self.is_known.get()
    }

    pub(super) fn is_stale(&self) -> bool {
        self.stale_since.get().is_some()
    }

    /// Waits until the content reaches this revision or becomes stale.
    pub(super) async fn reach(&self, revision: u64) {
        loop {
            let changed = self.changes.notified();
            if self.is_stale() || self.table.borrow().revision >= revision {
                return;
            }
            changed.await;
        }
    }
}

impl Table {
    /// Keys that start with `prefix` with their current values, in order.
    pub(super) fn below<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a Rc<str>, &'a Versioned)> {
        let from = (Bound::Included(prefix), Bound::Unbounded);
        let keys = self.keys.range::<str, _>(from);
        keys.take_while(move |(key, _)| key.starts_with(prefix))
            .filter_map(|(key, versions)| Some((key, versions.back()?)))
    }
}
