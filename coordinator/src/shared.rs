//! What the coordinators of a node's cores have in common.

use crate::health::Health;
use crate::journal_activity::JournalActivity;
use crate::late_writes::LateWrites;
use crate::result_cache::ResultCache;
use crate::routes::Routes;
use crate::sync_pacer::SyncPacer;
use crate::tenants::registry::Registry;
use m3_dbnode::shared::CoreCounters;
use m3_metric::labels::LabelLimits;
use m3_query::Pool;
use std::sync::Arc;
use std::time::Duration;

/// What the coordinators of a node's cores have in common.
#[derive(Debug)]
pub struct Shared {
    /// What the stores have in common.
    pub storage: Arc<m3_dbnode::Shared>,
    /// The defaults for queries.
    pub query: QueryDefaults,
    /// The least work for which a query wakes another core; `None` is the default.
    pub cells_per_part: Option<usize>,
    /// The limits on the labels of new series.
    pub labels: LabelLimits,
    /// Where the series that clients have sent are stored.
    pub routes: Arc<Routes>,
    pub tenants: Registry,
    /// The cached results of range queries.
    pub results: ResultCache,
    /// The number after the last entry of each core's journal; 0 while it has none.
    pub journal_ends: CoreCounters,
    pub journal_activity: JournalActivity,
    pub late_writes: LateWrites,
    pub syncs: SyncPacer,
    pub health: Health,
}

impl Shared {
    /// The cores of the node, for one computation.
    #[must_use]
    pub fn pool(&self) -> Pool {
        let pool = Pool::new(self.storage.shards.core_count.into());
        self.cells_per_part.into_iter().fold(pool, Pool::with_cells_per_part)
    }
}

/// Whose PromQL semantics queries have (decision 0009).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// The dialect of the namespace.
    Auto,
    /// The semantics of Prometheus 3.
    Prometheus,
    /// The semantics of M3's engine, which is Prometheus 2.
    M3,
}

/// The settings for a query that does not override them.
#[derive(Clone, Debug)]
pub struct QueryDefaults {
    pub dialect: Dialect,
    /// How far back an instant selector looks for a sample, in milliseconds.
    pub lookback_ms: i64,
    /// The step of subqueries that name none: the evaluation interval of rules.
    pub default_step_ms: i64,
    /// Samples a query may hold at once.
    pub samples_max: u64,
    /// Whether metrics keep their names until a query's end.
    pub delays_names: bool,
    /// Whether the start timestamps of counters are used.
    pub uses_starts: bool,
    /// Whether functions that keep the meaning of a value keep the metric's name.
    pub keeps_metric_names: bool,
    /// Series a query may fetch; 0 is no bound, and `None` the default.
    pub series_max: Option<u64>,
    /// Series times blocks a query may look at in the index; 0 is no bound.
    pub docs_max: u64,
    /// The longest range a query may fetch, in milliseconds; 0 is no bound.
    pub range_max_ms: i64,
    /// Whether a query over a limit is rejected rather than truncated.
    pub require_exhaustive: bool,
    /// From this duration on a query is logged; `None` is never.
    pub logged_after: Option<Duration>,
}
