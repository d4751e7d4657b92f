//! The whole node in the simulator: random seeds, scripted panics and starts, and the mutants that
//! show what the seeds detect.

// Release builds have no simulated world (`m3_io::sim`).
#![cfg(debug_assertions)]

mod clock;
mod cluster;
mod cores;
mod full;
mod lines;
mod mutants;
mod panics;
mod seeds;
mod start;
mod windows;
