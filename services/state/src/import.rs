//! How far the import of `import.prometheus` is, which decides what rules may read.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, Ordering};

/// What the node has of the history of the Prometheus that it replaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Imported {
    Nothing,
    /// The series from which alerts are restored.
    Alerts,
    /// Also all samples from this time on.
    Since(i64),
    /// Rules wait for nothing more.
    All,
}

#[derive(Debug)]
pub struct ImportProgress {
    /// An encoded [`Imported`].
    imported: AtomicI64,
    /// When the import found Prometheus stopped. It is set before rules get its alerts.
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

    /// The time from which on all samples are there; `None` if that holds for any time.
    pub fn complete_since_ms(&self) -> Option<i64> {
        Some(self.imported.load(Ordering::Acquire)).filter(|ms| *ms != ALL)
    }
}
