//! Consecutive definitions of series in a log. They are added to the store together, so that the
//! CPU waits for their places in its hash table at once.

use crate::table::FETCHED_AT_ONCE;
use m3_metric::{NamespaceId, ShardId, ValueKind};
use std::ops::Range;

/// A series of the log, without its labels.
#[derive(Clone, Copy)]
pub(super) struct Definition {
    /// The ordinal in the log.
    pub(super) series: u32,
    pub(super) shard: ShardId,
    pub(super) kind: ValueKind,
}

/// At most [`FETCHED_AT_ONCE`] definitions of one namespace.
#[derive(Default)]
pub(super) struct Definitions {
    namespace: Option<NamespaceId>,
    /// Each with its place in `labels`.
    all: Vec<(Definition, Range<usize>)>,
    labels: Vec<u8>,
}

impl Definitions {
    /// `None` if there is no definition.
    pub(super) const fn namespace(&self) -> Option<NamespaceId> {
        self.namespace
    }

    pub(super) fn has_room_for(&self, namespace: NamespaceId) -> bool {
        self.namespace.is_none_or(|own| own == namespace) && self.all.len() < FETCHED_AT_ONCE
    }

    pub(super) fn push(&mut self, namespace: NamespaceId, definition: Definition, labels: &[u8]) {
        debug_assert!(self.has_room_for(namespace));
        self.namespace = Some(namespace);
        let begin = self.labels.len();
        self.labels.extend_from_slice(labels);
        self.all.push((definition, begin..self.labels.len()));
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (Definition, &[u8])> {
        self.all.iter().map(|(definition, place)| (*definition, &self.labels[place.clone()]))
    }

    pub(super) fn clear(&mut self) {
        self.namespace = None;
        self.all.clear();
        self.labels.clear();
    }
}
