//! The other sites that reads and searches fan out to (decision 0044).

mod site;

pub use crate::error::RemoteError;
pub use site::{
    RemoteCall, RemoteFuture, RemoteLimits, RemoteReply, RemoteSearch, RemoteSite, SearchTarget,
    SeriesQuery,
};

use std::cell::RefCell;
use std::time::Duration;

/// What happens to a read if a remote fails.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ErrorBehavior {
    /// The read fails.
    #[default]
    Fail,
    /// The read goes on without the remote, with a warning.
    Warn,
}

/// Which sites a kind of read asks; M3's `filter`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Filter {
    LocalOnly,
    RemoteOnly,
    #[default]
    AllowAll,
    AllowNone,
}

/// The filters of all kinds of reads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Filters {
    /// For queries, remote read, federation and series searches.
    pub read: Filter,
    /// For searches of label names and values.
    pub complete_tags: Filter,
}

/// The series that one site is responsible for: those with one of these values of a label.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owns {
    /// The same for all remotes.
    pub label: String,
    /// At least one. No two remotes have the same value.
    pub values: Vec<String>,
}

/// The settings of a remote.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RemoteOptions {
    pub name: String,
    /// For the status; without credentials.
    pub url: String,
    pub error_behavior: ErrorBehavior,
    pub owns: Option<Owns>,
    /// The longest time that a request may take, if that is less than its read has left.
    pub timeout: Option<Duration>,
}

/// One core's counters for a remote.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RemoteStats {
    pub options: RemoteOptions,
    pub requests: u64,
    pub failures: u64,
    pub received_bytes: u64,
    /// The last error with its time, in nanoseconds since the epoch.
    pub last_error: Option<(i64, String)>,
    /// In nanoseconds since the epoch.
    pub last_success_ns: Option<i64>,
}

/// Another site with its settings.
pub struct Remote {
    pub site: Box<dyn RemoteSite>,
    stats: RefCell<RemoteStats>,
}

impl Remote {
    #[must_use]
    pub fn new(options: RemoteOptions, site: Box<dyn RemoteSite>) -> Self {
        Self { site, stats: RemoteStats { options, ..RemoteStats::default() }.into() }
    }
}

/// The remotes of one core, in the order of the configuration.
#[derive(Default)]
pub struct Remotes {
    pub remotes: Vec<Remote>,
    pub filters: Filters,
}

impl Remotes {
    pub(crate) fn stats(&self) -> Vec<RemoteStats> {
        self.remotes.iter().map(|remote| remote.stats.borrow().clone()).collect()
    }
}
