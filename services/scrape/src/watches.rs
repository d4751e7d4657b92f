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
    /// `None` stands for all.
    pub namespace: Option<String>,
    pub selector: Selector,
    /// Whether an object outside the trusted namespaces has asked for it.
    pub is_untrusted: bool,
}

/// What the watches of one discovery have to tell it.
#[derive(Default)]
pub(crate) struct Inbox {
    pub changed: RefCell<BTreeSet<(Kind, Name)>>,
    /// Also notified when a watch begins or ceases to be current.
    pub notify: Notify,
}

/// All watches of the node, on core 0.
#[derive(Default)]
pub(crate) struct Watches {
    pub all: RefCell<Vec<Rc<Watch>>>,
    /// The memory of their objects.
    pub bytes: Cell<usize>,
    /// The part of it that belongs to untrusted resources.
    pub untrusted_bytes: Cell<usize>,
}

pub(crate) struct Watch {
    pub resource: Resource,
    /// `None` until the first list is complete.
    pub objects: RefCell<Option<Objects>>,
    /// When the request for the last complete list was sent.
    pub listed_at: Cell<Monotonic>,
    /// Ends the present request to watch, and has the objects listed again.
    pub doubted: Notify,
    /// Since when its requests fail.
    pub failing_since: Cell<Option<Monotonic>>,
    /// Whether the reported failure is transient, and its text.
    pub problem: RefCell<Option<(bool, String)>>,
    pub inboxes: RefCell<Vec<Rc<Inbox>>>,
    /// Closed with its last subscription.
    pub stop: Gate,
}

pub(crate) type Objects = BTreeMap<Name, Arc<Object>>;
