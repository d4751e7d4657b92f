//! Fuzz targets for everything that reads foreign bytes.
//!
//! A target is a module with `run(data)`. It reads `data` as untrusted input and asserts what must
//! hold for all bytes: the result does not depend on how they were cut, two ways to read them
//! agree, what was read can be written and read again, limits are kept. A panic is a finding.
//! `tests/libfuzzer` runs the targets under libFuzzer; `tests/it/fuzz.rs` runs them on the
//! corpus and on mutations of it, with the stable compiler.
//!
//! Always holds: a target depends only on `data`: no clock, no random numbers, no state between
//! calls.

pub mod admin;
pub mod api;
pub mod block;
pub mod carbon_lines;
pub mod carbon_pickle;
pub mod chunked;
mod collected;
pub mod commitlog;
pub mod cut;
mod decoded;
pub mod fragment;
pub mod graphite;
pub mod graphite_eval;
pub mod ha_election;
#[cfg(debug_assertions)]
pub mod http2;
pub mod http_head;
pub mod http_response;
pub mod import;
pub mod influx;
pub mod json_write;
pub mod m3db;
pub mod m3msg;
pub mod multipart;
#[cfg(debug_assertions)]
pub mod node;
mod on_core;
pub mod otlp;
pub mod peer_frames;
pub mod prometheus_text;
pub mod promql;
pub mod promql_eval;
pub mod regex;
pub mod relabel;
pub mod remote_chunks;
pub mod remote_import;
pub mod remote_read;
pub mod remote_write;
pub mod remote_write2;
pub mod requests;
pub mod rule_file;
pub mod rules;
pub mod scrape;
pub mod site_fragments;
pub mod statsd;
pub mod template;
pub mod tsdb;
pub mod whisper;
pub mod yaml_config;
pub mod zstd;

pub type Target = (&'static str, fn(&[u8]));

/// All targets. Each has a folder of its name in `corpus`.
pub const TARGETS: &[Target] = &[
    ("admin", admin::run),
    ("api", api::run),
    ("block", block::run),
    ("carbon_lines", carbon_lines::run),
    ("carbon_pickle", carbon_pickle::run),
    ("chunked", chunked::run),
    ("commitlog", commitlog::run),
    ("fragment", fragment::run),
    ("graphite", graphite::run),
    ("graphite_eval", graphite_eval::run),
    ("ha_election", ha_election::run),
    #[cfg(debug_assertions)]
    ("http2", http2::run),
    ("http_head", http_head::run),
    ("http_response", http_response::run),
    ("import_csv", import::csv),
    ("import_jsonl", import::json_lines),
    ("import_native", import::native),
    ("import_openmetrics", import::open_metrics),
    ("influx", influx::run),
    ("json_write", json_write::run),
    ("m3db", m3db::run),
    ("m3msg", m3msg::run),
    ("multipart", multipart::run),
    // Release builds have no simulated world (`m3_io::sim`).
    #[cfg(debug_assertions)]
    ("node", node::run),
    ("otlp", otlp::run),
    ("peer_frames", peer_frames::run),
    ("prometheus_text", prometheus_text::run),
    ("promql", promql::run),
    ("promql_eval", promql_eval::run),
    ("regex", regex::run),
    ("relabel", relabel::run),
    ("remote_chunks", remote_chunks::run),
    ("remote_import", remote_import::run),
    ("remote_read", remote_read::run),
    ("remote_write", remote_write::run),
    ("remote_write2", remote_write2::run),
    ("requests", requests::run),
    ("rule_file", rule_file::run),
    ("rules", rules::run),
    ("scrape", scrape::run),
    ("site_fragments", site_fragments::run),
    ("statsd", statsd::run),
    ("template", template::run),
    ("tsdb_chunks", tsdb::chunks),
    ("tsdb_index", tsdb::index),
    ("tsdb_meta", tsdb::meta),
    ("tsdb_tombstones", tsdb::tombstones),
    ("whisper", whisper::run),
    ("yaml_config", yaml_config::run),
    ("zstd", zstd::run),
];
