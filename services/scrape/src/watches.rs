//! The node's copies of Kubernetes objects, which its discoveries share and keep current.

use m3_config::scrape::kubernetes::{ApiServer, Selector};
use m3_io::time::Monotonic;
use m3_io::{Gate, Notify};
use m3_kubernetes::{Kind, Name, Object};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

/// Which objects a watch has.
#[derive(PartialEq)]
pub(crate) struct Resource {
    pub server: ApiServer,
    pub kind: Kind,
    /// The namespace to watch. `None` stands for all namespaces.
    pub namespace: Option<String>,
    pub selector: Selector,
    /// Whether a custom resource outside `operator.trustedNamespaces` has asked for this watch.
    pub is_untrusted: bool,
}

/// The changes that the watches of one discovery have seen, until the discovery takes them.
#[derive(Default)]
pub(crate) struct Inbox {
    pub changed: RefCell<BTreeSet<(Kind, Name)>>,
    /// Notified when `changed` grows, and also when a watch starts failing or recovers.
    pub notify: Notify,
}

/// All watches of the node, on core 0.
#[derive(Default)]
pub(crate) struct Watches {
    pub all: RefCell<Vec<Rc<Watch>>>,
    /// The memory of their objects.
    pub bytes: Cell<usize>,
    /// The part of `bytes` that belongs to watches with [`Resource::is_untrusted`].
    pub untrusted_bytes: Cell<usize>,
}

pub(crate) struct Watch {
    pub resource: Resource,
    /// `None` until the first list is complete.
    pub objects: RefCell<Option<Objects>>,
    /// When the request for the last complete list was sent.
    pub listed_at: Cell<Monotonic>,
    /// Notifying this ends the current watch request, and has all objects listed again.
    pub relist_requested: Notify,
    /// Since when the watch's requests have been failing; `None` while they work.
    pub failing_since: Cell<Option<Monotonic>>,
    /// Whether the reported failure is transient, and its text.
    pub problem: RefCell<Option<(bool, String)>>,
    pub inboxes: RefCell<Vec<Rc<Inbox>>>,
    /// Closed when the last discovery that uses the watch has ended.
    pub stop: Gate,
}

pub(crate) type Objects = BTreeMap<Name, Arc<Object>>;
