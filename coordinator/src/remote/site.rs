//! What the coordinator needs of another site. The node implements it over HTTP.

use crate::error::RemoteError;
use m3_dbnode::query_memory::Reservation;
use m3_dbnode::request::MetadataResponse;
use m3_io::budget::Budget;
use m3_io::time::Monotonic;
use m3_metric::Matcher;
use m3_metric::fetch::StorageRestriction;
use m3_metric::value::Series;
use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::sync::Arc;

/// The response to a request. Dropping the future cancels the request.
pub type RemoteFuture<'a, T> =
    Pin<Box<dyn Future<Output = Result<RemoteReply<T>, RemoteError>> + 'a>>;

/// Another site. Every request tells it not to ask further sites. A response is complete, or it is
/// an error.
pub trait RemoteSite {
    /// Reads raw samples, and returns the series of each query. The labels of a series are valid
    /// and its times ascend. The series may be in any order, and one may come in several pieces.
    fn read<'a>(
        &'a self,
        queries: &'a [SeriesQuery],
        call: &'a RemoteCall,
    ) -> RemoteFuture<'a, Vec<Vec<Series>>>;

    /// Has the site's [`crate::QueryEngine::evaluate_fragments`] serve `request`, and returns its
    /// response. Fails with [`RemoteError::Unsupported`] if the site has no such endpoint.
    fn evaluate<'a>(&'a self, request: &'a [u8], call: &'a RemoteCall)
    -> RemoteFuture<'a, Vec<u8>>;

    /// Searches label names, label values or series. The results may be in any order.
    fn search<'a>(
        &'a self,
        search: &'a RemoteSearch,
        call: &'a RemoteCall,
    ) -> RemoteFuture<'a, MetadataResponse>;
}

/// One query of a remote read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeriesQuery {
    /// All of these must match. They include the caller's restriction.
    pub matchers: Vec<Matcher>,
    /// The earliest sample, in milliseconds since the epoch.
    pub start_ms: i64,
    /// The latest sample, inclusive.
    pub end_ms: i64,
}

/// A search at another site.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteSearch {
    /// The search covers their union; all series if there is none. They include the caller's
    /// restriction, and each has a matcher that an absent label does not satisfy.
    pub selectors: Vec<Vec<Matcher>>,
    /// In milliseconds since the epoch. May be as early as `i64::MIN`.
    pub start_ms: i64,
    /// Inclusive. May be as late as `i64::MAX`.
    pub end_ms: i64,
    pub target: SearchTarget,
}

/// What a [`RemoteSearch`] lists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SearchTarget {
    /// Label names, as [`MetadataResponse::Names`].
    Names,
    /// The values of this label, as [`MetadataResponse::Names`].
    Values(String),
    /// Series, as [`MetadataResponse::Series`].
    Series,
}

/// A site's response.
#[derive(Debug, Default)]
pub struct RemoteReply<T> {
    pub value: T,
    /// The `warnings` of its body.
    pub warnings: Vec<String>,
    /// The entries of its `M3-Results-Limited` header.
    pub limited: Vec<String>,
}

/// The limits that a request passes on to a site; `None` leaves one to the site.
#[derive(Clone, Debug, Default)]
pub struct RemoteLimits {
    /// The namespaces that the client named.
    pub storage: Vec<StorageRestriction>,
    /// 0 is no limit.
    pub series_max: Option<u64>,
    /// 0 is no limit.
    pub docs_max: Option<u64>,
    pub require_exhaustive: Option<bool>,
    /// The most samples that a response may have. It is enforced here, and not sent.
    pub samples_max: u64,
    /// Whether a site without these namespaces counts as one without series. It is not sent.
    pub may_lack_storage: bool,
}

/// The limits and the accounting of one request to a site.
#[derive(Debug)]
pub struct RemoteCall {
    /// When the coordinator drops the request. The site is told the time that is left.
    pub deadline: Monotonic,
    pub limits: RemoteLimits,
    received_bytes: Cell<u64>,
    held_bytes: Cell<u64>,
    held: RefCell<Reservation>,
    node_memory: Arc<Budget>,
}

impl RemoteCall {
    /// A request whose response is charged to `held`, and must fit into `node_memory`.
    #[must_use]
    pub fn new(
        deadline: Monotonic,
        limits: RemoteLimits,
        held: Reservation,
        node_memory: Arc<Budget>,
    ) -> Self {
        Self {
            deadline,
            limits,
            received_bytes: Cell::default(),
            held_bytes: Cell::default(),
            held: held.into(),
            node_memory,
        }
    }

    /// Counts bytes that arrived from the network.
    pub fn count_received(&self, bytes: u64) {
        self.received_bytes.set(self.received_bytes.get().saturating_add(bytes));
    }

    /// Charges `bytes` more of memory to the response, before they are allocated.
    ///
    /// # Errors
    /// The response exceeds the memory of a query, or the node has none left.
    pub fn reserve(&self, bytes: u64) -> Result<(), RemoteError> {
        self.held_bytes.set(self.held_bytes.get().saturating_add(bytes));
        let grown = self.held.borrow_mut().grow_to(self.held_bytes.get());
        grown.map_err(|error| RemoteError::TooLarge(error.to_string()))?;
        if self.node_memory.has_room(bytes) {
            return Ok(());
        }
        Err(RemoteError::TooLarge(self.node_memory.rejection("the response is dropped")))
    }

    /// The bytes that have arrived from the network.
    #[must_use]
    pub fn received_bytes(&self) -> u64 {
        self.received_bytes.get()
    }

    /// The memory that is charged to the response.
    #[must_use]
    pub fn held_bytes(&self) -> u64 {
        self.held_bytes.get()
    }
}
