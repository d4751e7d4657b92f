//! The state that all cores of the node share.

use crate::import::ImportProgress;
use crate::quarantine::Quarantine;
use crate::settings::Settings;
use crate::transfers::Transfers;
use m3_formats::otlp::Writers;
use m3_io::driver::DriverReport;
use m3_io::liveness::Liveness;
use m3_io::time::Monotonic;
use m3_remotes::SiteId;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

/// The state that all cores share. Most of it is fixed at startup.
#[derive(Debug)]
pub struct Shared {
    /// When the cores were started.
    pub started: Monotonic,
    pub settings: Settings,
    /// The incarnation ID: random at every start, so that other nodes notice a restart.
    pub incarnation: u64,
    /// Set while the node's address in the placement is known to lead to this process.
    pub owns_address: Arc<AtomicBool>,
    /// The id of the node's site, unless it is in a cluster.
    pub standalone_site: SiteId,
    /// The machine's name; may be empty.
    pub hostname: String,
    pub driver: DriverReport,
    /// Which cores are stuck.
    pub liveness: Arc<Liveness>,
    /// The state that the cores' stores share.
    pub storage: Arc<m3_dbnode::Shared>,
    /// The state that the cores' coordinators share.
    pub queries: Arc<m3_coordinator::shared::Shared>,
    /// Request bodies that have crashed the node and are rejected.
    pub quarantine: Quarantine,
    pub transfers: Transfers,
    pub import: ImportProgress,
    /// Recent points of cumulative OTLP counters. Their writers may reach any core.
    pub otlp_writers: Mutex<Writers>,
    /// Set by a core that fails to send alerts, and cleared by core 0 when it checks why.
    pub has_failed_alerts: Arc<AtomicBool>,
    /// Set once a readiness probe has found a write quorum.
    pub has_joined: AtomicBool,
}
