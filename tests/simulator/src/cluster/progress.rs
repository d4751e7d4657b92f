//! Scripts that check progress: under [`overload`], and while one node is [`half_broken`], requests
//! must succeed within a time limit. Most scripts evaluate rules meanwhile, and all end with the
//! checks of every cluster run.

mod half_broken;
pub(super) mod host;
mod load;
mod overload;
pub(super) mod series_burst;
mod stuck_log;

use super::Simulation;
use std::rc::Rc;

/// The scripts of [`crate::cluster::run_progress`]. Seed 0 plays the first variant, seed 1 the
/// second, and so on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProgressScenario {
    Burst,
    AboveCapacity,
    Stall,
    ClientsLeave,
    RulesBesideFlood,
    FailingWrites,
    CannotCallOut,
    CannotReachOnePeer,
    SlowDisk,
    SlowNetwork,
    CannotReachBucket,
    LacksObjects,
    CannotReachAlertmanager,
    CannotReachTarget,
    FullMemory,
    FailingNameServer,
    HangingMount,
    StuckLog,
    SeriesBurst,
}

impl ProgressScenario {
    pub(super) const ALL: [Self; 19] = [
        Self::Burst,
        Self::AboveCapacity,
        Self::Stall,
        Self::ClientsLeave,
        Self::RulesBesideFlood,
        Self::FailingWrites,
        Self::CannotCallOut,
        Self::CannotReachOnePeer,
        Self::SlowDisk,
        Self::SlowNetwork,
        Self::CannotReachBucket,
        Self::LacksObjects,
        Self::CannotReachAlertmanager,
        Self::CannotReachTarget,
        Self::FullMemory,
        Self::FailingNameServer,
        Self::HangingMount,
        Self::StuckLog,
        Self::SeriesBurst,
    ];

    pub(super) async fn play(self, sim: &Rc<Simulation>) {
        let load = &load::Load::prepare(sim).await;
        match self {
            Self::Burst => overload::burst(load).await,
            Self::AboveCapacity => overload::above_capacity(load).await,
            Self::Stall => overload::stall(load).await,
            Self::ClientsLeave => overload::clients_leave(load).await,
            Self::RulesBesideFlood => overload::rules_beside_flood(load).await,
            Self::FailingWrites => overload::failing_writes(load).await,
            Self::CannotCallOut => half_broken::cannot_call_out(load).await,
            Self::CannotReachOnePeer => half_broken::cannot_reach_one_peer(load).await,
            Self::SlowDisk => half_broken::slow_disk(load).await,
            Self::SlowNetwork => half_broken::slow_network(load).await,
            Self::CannotReachBucket => half_broken::cannot_reach_bucket(load).await,
            Self::LacksObjects => half_broken::lacks_objects(load).await,
            Self::CannotReachAlertmanager => half_broken::cannot_reach_alertmanager(load).await,
            Self::CannotReachTarget => half_broken::cannot_reach_target(load).await,
            Self::FullMemory => half_broken::full_memory(load).await,
            Self::FailingNameServer => host::failing_name_server(load).await,
            Self::HangingMount => host::hanging_mount(load).await,
            Self::StuckLog => stuck_log::stuck_log(load).await,
            Self::SeriesBurst => series_burst::play(load).await,
        }
        load.set_cost_ms(0);
    }
}
