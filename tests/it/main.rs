//! The integration tests: a real node, used through its API as its users do.
//!
//! Every test starts its own node on free ports and in its own directory, so several run at once.
//!
//! Environment variables control them: `SEED` (random tests), `M3RING_CRASH_CYCLES` and
//! `M3RING_POWER_CUTS` (how often a node or its disk is killed), `M3RING_SNAPSHOT_ROUNDS`
//! (the same under snapshots), `M3RING_BACKUP_ROUNDS` (backups that are disturbed),
//! `M3RING_CLUSTER_KILLS` (how often a node of a cluster is killed), `M3RING_CLUSTER_SCALE` and
//! `M3RING_ETCD_AWAY_SECONDS` (the rounds of a cluster's faults, and how long its etcd is down),
//! `M3RING_E2E_SECONDS` (how long a real Prometheus writes), `M3RING_HOSTILE_SCALE` (the size of
//! attacks), `M3RING_BIN` (another build of the node), `M3RING_RELEASED_BIN` (the last release, for
//! the test of upgrades), `M3RING_REQUIRE_PEERS=1` (a missing program or shared file
//! is a failure, not a skip), `M3RING_KEEP=1` (keep data directories).
#![allow(
    unreachable_pub,
    clippy::disallowed_methods,
    clippy::unwrap_used,
    clippy::print_stdout,
    clippy::too_many_lines,
    reason = "tests stand outside the node: they own threads, files and the clock, and nobody links them"
)]

mod access;
mod admin_api;
mod backup;
mod blocks;
mod bucket;
mod cache;
mod cluster;
mod commands;
mod companions;
mod config_files;
mod crash;
mod deletion;
mod error_codes;
mod exemplars;
mod extreme_values;
mod federate;
mod full_disk;
mod fuzz;
mod graphite;
mod ha;
mod harness;
mod hidden_data;
#[path = "../../query/tests/it/histogram.rs"]
mod histogram;
mod histograms;
mod hostile;
mod http;
mod import_cycles;
mod ingest;
mod ledger;
mod limits;
mod lines;
mod live_copy;
mod long_ranges;
mod m3_recorded;
mod m3_similar;
mod m3msg;
mod machine;
mod manual;
mod memory;
mod migration;
mod misread_names;
mod narrowing;
mod otlp;
mod overload;
mod periods;
mod powercut;
mod prometheus;
mod queries;
mod recorded;
mod relabel;
mod resolutions;
mod retention;
mod retention_changes;
mod retention_rules;
mod retention_size;
mod round_trip;
mod rpc;
mod rule_commands;
mod ruler;
mod running_reads;
mod scraping;
#[path = "../../query/tests/it/script.rs"]
mod script;
mod scripts;
mod searches;
mod server_log;
mod sites;
mod snapshot;
mod start;
mod start_timestamps;
#[path = "../../query/tests/it/state.rs"]
mod state;
mod status_api;
mod stop;
mod stored;
mod streamed;
mod summaries;
mod tenants;
mod tidy;
mod tls;
mod upgrade;
mod web_ui;
mod wide_queries;
mod windows;
mod writes;
