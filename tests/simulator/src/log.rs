//! The `tracing` subscriber of a process that runs seeds. It writes a node's events to the standard
//! error of the node's simulated machine, if a script has started that machine's log.
//!
//! The subscriber is global, because `tracing` caches for all threads whether an event is wanted.

use m3_io::sim::{self, HostId, World};
use m3_telemetry::log::{Lines, drop_notice};
use std::fmt;
use std::sync::Once;
use tracing::Level;
use tracing_subscriber::filter::{LevelFilter, Targets, dynamic_filter_fn};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::prelude::*;

/// Prints the log events of all simulated machines to the real standard error, each with the
/// simulated time and its machine. Call this before the first seed runs.
pub fn show() {
    subscribe(true);
}

/// From now on the nodes on the simulated machine `host` log to that machine's simulated standard
/// error, at the default level.
pub(crate) fn start(world: &World, host: HostId) {
    subscribe(false);
    world.start_log(host, drop_notice);
}

fn subscribe(is_shown: bool) {
    static SUBSCRIBED: Once = Once::new();
    SUBSCRIBED.call_once(|| {
        let is_logged =
            dynamic_filter_fn(|event, _| *event.level() <= Level::INFO && sim::has_log());
        let logged = Lines::TEXT.with_filter(is_logged.with_max_level_hint(LevelFilter::INFO));

        let prefix: fn(&mut Writer<'_>) -> fmt::Result = |out| {
            let (host, age) = sim::host_and_age().unwrap_or_default();
            write!(out, "{:8.4} host {}", age.as_secs_f64(), host.0)
        };
        let shown = tracing_subscriber::fmt::layer().with_ansi(false).with_target(false);
        let shown = shown.with_timer(prefix).with_writer(std::io::stderr);
        let ours = Targets::new().with_target("m3", LevelFilter::DEBUG);

        let shown = is_shown.then(|| shown.with_filter(ours));
        tracing_subscriber::registry().with(logged).with(shown).init();
        // `tracing` caches for each log statement whether it is enabled. Another thread may have
        // cached one as disabled while the subscriber was being installed, so reset that cache.
        tracing::callsite::rebuild_interest_cache();
    });
}
