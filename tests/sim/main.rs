//! The whole node in the simulator: random seeds, scripted panics and starts, and the mutants that
//! show what the seeds detect.

// Release builds have no simulated world (`m3_io::sim`).
#![cfg(debug_assertions)]

mod bucket;
mod bursts;
mod cache;
mod clock;
mod cluster;
mod cores;
mod endpoints;
mod flushes;
mod full;
mod health;
mod large_writes;
mod lines;
mod memory;
mod meter;
mod mutants;
mod panics;
mod progress;
mod retention;
mod retention_size;
mod ruler;
mod scraping;
mod seeds;
mod start;
mod uptime;
mod windows;

use m3_sim::client::Client;

#[global_allocator]
static ALLOCATOR: m3_testing::heap::Counting = m3_testing::heap::Counting;

/// A new client of the node's listener at `port`.
fn client(port: u16) -> Client {
    Client::new(([127, 0, 0, 1], port).into())
}

/// The node's own metrics, in the text format.
async fn metrics() -> String {
    client(7203).get("/metrics").await.expect("the node responds").text()
}
