//! The progress of the import that `import.prometheus` configures. It decides which times rules may
//! read.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, Ordering};

/// How much of the replaced Prometheus' history the node has imported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Imported {
    Nothing,
    /// The series from which alerts are restored.
    Alerts,
    /// The series for alerts, and all samples from this time on.
    Since(i64),
    /// The import is finished or there is none, so rules do not wait.
    All,
}

#[derive(Debug)]
pub struct ImportProgress {
    /// An encoded [`Imported`].
    imported: AtomicI64,
    /// When the import found Prometheus stopped. It is set before the progress reaches `Alerts`.
    pub begun_ms: OnceLock<i64>,
}

const NOTHING: i64 = i64::MAX;
const ALERTS: i64 = i64::MAX - 1;
const ALL: i64 = i64::MIN;

impl ImportProgress {
    #[must_use]
    pub const fn new(has_import: bool) -> Self {
        let imported = AtomicI64::new(if has_import { NOTHING } else { ALL });
        Self { imported, begun_ms: OnceLock::new() }
    }

    pub fn set(&self, imported: Imported) {
        let encoded = match imported {
            Imported::Nothing => NOTHING,
            Imported::Alerts => ALERTS,
            Imported::Since(ms) => ms,
            Imported::All => ALL,
        };
        self.imported.store(encoded, Ordering::Release);
    }

    pub fn has_alerts(&self) -> bool {
        self.imported.load(Ordering::Acquire) != NOTHING
    }

    /// While a Prometheus' data is being imported: the timestamp after which the data is complete,
    /// so that rules can read it. `None` if rules need not wait for any import.
    pub fn complete_since_ms(&self) -> Option<i64> {
        Some(self.imported.load(Ordering::Acquire)).filter(|ms| *ms != ALL)
    }
}
