//! Core 0 collects which metrics the queries of all cores read, and keeps that in the KV.

use super::control_plane::ControlPlane;
use super::core::Core;
use m3_coordinator::message::Message;
use m3_io::{race, time};
use std::time::Duration;

/// How often the usage is written to disk.
const SAVED_EVERY: Duration = Duration::from_secs(600);

/// Collects and saves uses until the node stops, and then once more.
pub(super) async fn run_usage_saver(core: &Core, control_plane: &ControlPlane) {
    // The other cores keep responding until this one lets the shutdown proceed.
    let _pass = core.served.enter();
    while !core.stop.is_closed() {
        race(core.stop.closed(), time::sleep(SAVED_EVERY)).await;
        collect_uses(core, control_plane).await;
        control_plane.save_usage().await;
    }
}

pub(super) async fn collect_uses(core: &Core, control_plane: &ControlPlane) {
    // A core that has stopped has no uses to report.
    let Ok(uses) = core.coordinator.call_all(Message::Uses).await else { return };
    uses.into_iter().for_each(|of_core| control_plane.add_uses(of_core));
}
