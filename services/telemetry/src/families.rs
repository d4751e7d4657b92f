//! The metric families and where their values come from.
//!
//! `docs/metrics.md` is generated from this code. A help text must make sense on its own.

use super::exposition::{COUNTER, Exposition, GAUGE};
use super::scrape::{NodeStats, Scrape};
use super::{CoreStats, LinesStats, NamespaceStats, cluster, ha, m3msg, relabel, sites};
use m3_dbnode::catalog::Catalog;
use m3_dbnode::downsample::DownsampleStats;
use m3_dbnode::recent::ReadTotal;
use m3_http::server::StatsSnapshot;
use m3_io::file::DiskSpace;
use m3_io::latency::{LATENCY_BOUNDS_S, Latency};
use m3_io::net::tls::{HandshakeCounts, HandshakeFailure};
use m3_metric::time::NS_PER_MS;
use std::collections::BTreeMap;

/// A group of families, with its heading in the reference page.
type Section = (&'static str, fn(&mut Exposition, &Scrape<'_>));

pub(super) const SECTIONS: &[Section] = &[
    ("Process", process),
    ("Writes", writes),
    ("Scraping", super::scraping::scraping),
    ("Relabeling", relabel::relabeling),
    ("Queries", queries),
    ("HTTP", http),
    ("Authentication and TLS", security),
    ("Carbon and StatsD", lines),
    ("m3msg", m3msg::listener),
    ("HA pairs", ha::pairs),
    ("Recording and alerting rules", super::ruler::rules),
    ("Tenants", super::tenants::tenants),
    ("Namespaces", namespaces),
    ("Block files", block_files),
    ("Object storage", super::bucket::bucket),
    ("Commit log", commit_log),
    ("Memory, disk and backups", resources),
    ("Downsampling", downsampling),
    ("Queries of other sites", sites::remotes),
    ("Write forwarding", sites::forwarding),
    ("Set-up", super::setup::setup),
    ("Cluster membership", cluster::membership),
    ("Cluster leader election", cluster::election),
    ("Cluster placement and shard moves", cluster::moves),
    ("Cluster connections", cluster::links),
    ("Cluster repair", cluster::repair),
];

#[must_use]
pub fn render(
    node: NodeStats,
    catalog: &Catalog,
    cores: &[CoreStats],
    space: Option<DiskSpace>,
) -> Vec<u8> {
    let mut text = Exposition::default();
    let scrape = Scrape { cores, catalog, space, node };
    SECTIONS.iter().for_each(|(_, write)| write(&mut text, &scrape));
    text.out
}

fn process(text: &mut Exposition, s: &Scrape<'_>) {
    let revision = option_env!("M3RING_REVISION").unwrap_or("unknown");
    let build = [(["unknown", env!("CARGO_PKG_VERSION"), revision], 1.0)];
    let labels = ["branch", "build_version", "revision"];
    let help = "The node's version; always 1.";
    text.family(GAUGE, "coordinator_build_information", labels, help, build);
    text.gauge("m3ring_uptime_seconds", "Seconds since the node started.", s.node.uptime_s);

    let help = "The machine's clock as Unix time. The timestamps of samples are validated against \
                it.";
    text.gauge("m3ring_clock_seconds", help, m3_io::time::wall_ns() as f64 / 1e9);

    let help = "The I/O driver in use, and the reason if it is not io_uring; always 1.";
    let driver = [(s.node.driver.each_ref(), 1.0)];
    text.family(GAUGE, "m3ring_io_driver", ["driver", "reason"], help, driver);
    text.gauge("m3ring_cores", "Number of worker threads.", s.cores.len() as f64);
    let help = "Requests that failed because of a panic; the server log has the details.";
    text.counter("m3ring_request_panics_total", help, s.sum(|c| c.panics));
    let help = "Lines of the server log that were dropped, because standard error was blocked or \
                failed.";
    text.counter("m3ring_log_lines_dropped_total", help, s.node.log_lines_dropped);

    let per_core = |of: fn(&CoreStats) -> u64| {
        s.cores.iter().enumerate().map(move |(at, core)| ([at.to_string()], of(core) as f64))
    };
    let help = "Live async tasks per worker thread.";
    text.family(GAUGE, "m3ring_tasks", ["core"], help, per_core(|c| c.tasks));

    let help = "Longest time that one task ran on a worker thread without yielding, in the last \
                one to two minutes. It includes time in which the thread had no CPU.";
    let longest = per_core(|c| c.longest_stretch.as_nanos() as u64).map(|(at, ns)| (at, ns / 1e9));
    text.family(GAUGE, "m3ring_longest_task_poll_seconds", ["core"], help, longest);

    let jobs = || s.cores.iter().flat_map(|core| &core.jobs);
    let help =
        "When a background job last succeeded, as Unix time; 0 if it has not since the start.";
    let times = jobs().map(|(name, job)| ([name], job.succeeded_ns as f64 / 1e9));
    text.family(GAUGE, "m3ring_task_last_success_timestamp_seconds", ["task"], help, times);
    let help = "Failed runs of a background job.";
    let failures = jobs().map(|(name, job)| ([name], job.failures as f64));
    text.family(COUNTER, "m3ring_task_failures_total", ["task"], help, failures);

    let help = "Messages from other threads of the node that wait for a worker thread to process \
                them.";
    text.family(GAUGE, "m3ring_mesh_backlog", ["core"], help, per_core(|c| c.backlog));

    let usage = m3_io::process::usage();
    let help = "User and system CPU time of the process.";
    text.single(COUNTER, "process_cpu_seconds_total", help, usage.cpu_seconds);
    text.gauge("process_open_fds", "Open file descriptors.", usage.open_fds as f64);
    text.gauge("process_max_fds", "Limit on open file descriptors.", usage.max_fds as f64);

    let help = "Resident memory of the process.";
    text.gauge("process_resident_memory_bytes", help, usage.resident_bytes as f64);
    let help = "Virtual memory of the process.";
    text.gauge("process_virtual_memory_bytes", help, usage.virtual_bytes as f64);
    text.gauge("process_virtual_memory_max_bytes", "Virtual memory limit; -1 for none.", -1.0);

    let help = "Unix time of the process start.";
    text.gauge("process_start_time_seconds", help, usage.start_seconds);
}

fn latency(s: &Scrape<'_>, of: fn(&CoreStats) -> &Latency) -> [([&'static str; 0], Latency); 1] {
    let mut total = Latency::default();
    s.cores.iter().for_each(|core| total.add(of(core)));
    [([], total)]
}

fn writes(text: &mut Exposition, s: &Scrape<'_>) {
    let help = "Samples that were stored and acknowledged.";
    text.counter("coordinator_write_success", help, s.sum(|c| c.calls.samples));

    let bad = s.sum(|c| c.calls.samples_bad);
    let retryable = s.sum(|c| c.calls.samples_retryable);
    let help = "Samples that were not stored, by type: bad_request or retryable.";
    let errors = [("bad_request", bad), ("retryable", retryable)];
    text.by(COUNTER, "coordinator_write_errors", "type", help, &errors);

    let overwritten = s.sum(|c| c.calls.samples_overwritten);
    let help = "Samples that were overwritten within one request by a sample of equal series and \
                timestamp.";
    text.counter("m3ring_samples_overwritten_total", help, overwritten);

    let help = "Exemplars that were rejected: malformed, too old, too many, or out of order in \
                remote write.";
    text.counter("m3ring_exemplars_refused_total", help, s.sum(|c| c.calls.exemplars_rejected));
    let results = [("ok", s.sum(|c| c.calls.writes)), ("error", s.sum(|c| c.calls.write_errors))];
    let help = "Write requests, by result: ok or error.";
    text.by(COUNTER, "m3ring_write_requests_total", "result", help, &results);

    let help = "Seconds from decoding a write request to acknowledging it.";
    let seconds = latency(s, |c| &c.calls.write_latency);
    text.histogram("coordinator_write_batch_latency", [], help, seconds);
}

fn queries(text: &mut Exposition, s: &Scrape<'_>) {
    text.counter("coordinator_fetch_success", "Successful queries.", s.sum(|c| c.calls.queries));
    text.counter("coordinator_fetch_errors", "Failed queries.", s.sum(|c| c.calls.query_errors));
    text.gauge("m3ring_queries_running", "Running queries.", s.sum(|c| c.queries.running) as f64);
    let help = "Queries that wait in a queue because of coordinator.query.concurrency.";
    text.gauge("m3ring_queries_queued", help, s.sum(|c| c.admission.queued) as f64);
    let help = "Queries that were rejected with 429 because the node was overloaded.";
    text.counter("m3ring_queries_shed_total", help, s.sum(|c| c.admission.rejected));
    let help = "Queries that took longer than coordinator.middleware.logging.threshold.";
    text.counter("m3ring_slow_queries_total", help, s.sum(|c| c.queries.slow));

    let help = "Query duration in seconds.";
    let seconds = latency(s, |c| &c.calls.query_latency);
    text.histogram("coordinator_engine_all_duration_seconds", [], help, seconds);

    let per_limit = |of: fn(&ReadTotal) -> u64| {
        s.node.reads.iter().map(move |total| ([total.name], of(total) as f64))
    };
    let help = "How much queries have read, for each limit in db.limits, in that limit's unit.";
    text.family(COUNTER, "m3ring_query_limit_read_total", ["limit"], help, per_limit(|t| t.read));

    let help = "Queries that a limit in db.limits rejected. One query counts once for each worker \
                thread that rejected it.";
    let rejected = per_limit(|t| t.rejected);
    text.family(COUNTER, "m3ring_query_limit_refused_total", ["limit"], help, rejected);
    let help = "Estimated memory of the results of running queries.";
    text.gauge("m3ring_queries_memory_bytes", help, s.node.queries_bytes as f64);

    let help = "Estimated memory of the cache for range query results.";
    text.gauge("m3ring_query_cache_bytes", help, s.node.cache_bytes);
    let results = [("found", s.node.cache_hits), ("missed", s.node.cache_misses)];
    let help = "Range queries, by whether the cache had some of their steps: found or missed.";
    text.by(COUNTER, "m3ring_query_cache_total", "result", help, &results);
}

const _: () = assert!(LATENCY_BOUNDS_S.len() == m3_http::server::LATENCY_BOUNDS_US.len());

fn http(text: &mut Exposition, s: &Scrape<'_>) {
    let mut counts: BTreeMap<[&str; 2], f64> = BTreeMap::new();
    let mut latencies: BTreeMap<[&str; 1], Latency> = BTreeMap::new();
    for route in s.cores.iter().flat_map(|core| core.api.routes.iter().chain(&core.metrics.routes))
    {
        let classes = ["1xx", "2xx", "3xx", "4xx", "5xx"].into_iter().zip(route.by_class);
        for (class, count) in classes.filter(|(_, count)| *count > 0) {
            *counts.entry([route.route, class]).or_default() += count as f64;
        }
        let one = Latency { buckets: route.buckets, sum_s: route.latency_us as f64 / 1e6 };
        latencies.entry([route.route]).or_default().add(&one);
    }

    let name = "coordinator_http_handler_http_handler_request";
    let help = "HTTP requests, by endpoint and status class.";
    text.family(COUNTER, name, ["path", "status"], help, counts);
    let help = "Seconds from an HTTP request to its response, by endpoint.";
    text.histogram("coordinator_http_handler_http_handler_latency", ["path"], help, latencies);

    let sum = |of: fn(&StatsSnapshot) -> u64| s.sum(|core| of(&core.api) + of(&core.metrics));
    let help = "Open HTTP connections.";
    text.gauge("m3ring_http_connections", help, sum(|h| h.connections_open) as f64);
    let help = "HTTP connections that were rejected because too many were open.";
    text.counter("m3ring_http_connections_refused_total", help, sum(|h| h.connections_rejected));

    let help = "Failures to accept an HTTP connection because no file descriptor was left.";
    text.counter("m3ring_http_accept_exhausted_total", help, sum(|h| h.accept_exhausted));
    let help = "HTTP requests that were rejected before they reached an endpoint.";
    text.counter("m3ring_http_bad_requests_total", help, sum(|h| h.bad_requests));
    let help = "Attempts to use TLS on a plain HTTP port. They also count as bad requests.";
    text.counter("m3ring_http_tls_requests_total", help, sum(|h| h.tls_requests));

    let help = "HTTP connections that were closed because the client was too slow.";
    text.counter("m3ring_http_timeouts_total", help, sum(|h| h.timeouts));
    let help = "Bytes received over HTTP.";
    text.counter("m3ring_http_received_bytes_total", help, sum(|h| h.bytes_in));
    text.counter("m3ring_http_sent_bytes_total", "Bytes sent over HTTP.", sum(|h| h.bytes_out));
}

fn security(text: &mut Exposition, s: &Scrape<'_>) {
    let reasons = [("wrong", s.sum(|c| c.access.failed)), ("busy", s.sum(|c| c.access.busy))];
    let help = "Requests that failed authentication, by reason: wrong credentials, or busy \
                verifying too many passwords.";
    text.by(COUNTER, "m3ring_login_failures_total", "reason", help, &reasons);

    let is_good = !s.cores.iter().any(|core| core.access.is_file_bad);
    let help = "Whether the last reload of the web configuration file succeeded.";
    text.gauge("m3ring_web_config_is_good", help, f64::from(is_good));

    let expiry_s = s.cores.iter().find_map(|core| core.access.certificate_expiry_s);
    let expiry = expiry_s.map(|seconds| ([""; 0], seconds as f64));
    let help = "Unix time at which the earliest of the node's TLS certificates expires. Only nodes \
                with TLS have this metric.";
    text.family(GAUGE, "m3ring_tls_certificate_expiry_timestamp_seconds", [], help, expiry);

    let mut sum = HandshakeCounts::default();
    for server in s.cores.iter().flat_map(|core| [&core.api, &core.metrics]) {
        sum.add(&server.handshakes);
    }

    text.counter("m3ring_tls_handshakes_total", "Successful TLS handshakes.", sum.done);
    let help = "Successful TLS handshakes that resumed an earlier session.";
    text.counter("m3ring_tls_resumed_total", help, sum.resumed);

    let failed = HandshakeFailure::ALL.map(|why| (why.name(), sum.failed(why)));
    let help = "Failed TLS handshakes, by reason. One per minute is logged.";
    text.by(COUNTER, "m3ring_tls_handshake_failures_total", "reason", help, &failed);
    let help = "Seconds spent computing TLS handshakes.";
    text.single(COUNTER, "m3ring_tls_handshake_seconds_total", help, sum.work_ns as f64 / 1e9);
}

fn lines(text: &mut Exposition, s: &Scrape<'_>) {
    let sum = |of: fn(&LinesStats) -> u64| s.sum(|core| of(&core.lines));
    let help = "Carbon samples and StatsD values that were accepted.";
    text.counter("m3ring_lines_taken_total", help, sum(|l| l.taken));
    let help = "Carbon samples that match no rule, StatsD values that a mapping drops, and StatsD \
                events.";
    text.counter("m3ring_lines_unwanted_total", help, sum(|l| l.unwanted));

    let help = "Malformed carbon and StatsD lines. One per minute is logged.";
    let malformed = sum(|l| l.malformed + l.sockets.too_long + l.sockets.other_protocol);
    text.counter("m3ring_lines_malformed_total", help, malformed);

    let help = "Carbon and StatsD samples that could not be stored, and StatsD totals that were \
                lowered because nodes that could not reach each other had stored different values.";
    text.counter("m3ring_lines_lost_total", help, sum(|l| l.lost));
    let open = sum(|l| l.sockets.connections_opened) - sum(|l| l.sockets.connections_closed);
    text.gauge("m3ring_lines_connections", "Open carbon and StatsD connections.", open as f64);

    let rejected = sum(|l| l.sockets.connections_rejected);
    let help = "Carbon and StatsD connections that were rejected because too many were open.";
    text.counter("m3ring_lines_connections_refused_total", help, rejected);
    let taken = sum(|l| l.sockets.packets - l.sockets.packets_shed);
    let help = "Carbon and StatsD UDP packets that were accepted.";
    text.counter("m3ring_lines_packets_total", help, taken);

    let shed = sum(|l| l.sockets.packets_shed + l.packets_dropped);
    let help = "Carbon and StatsD UDP packets that the node or the kernel dropped because a queue \
                was full.";
    text.counter("m3ring_lines_packets_shed_total", help, shed);
    let help = "Bytes received by the carbon and StatsD listeners.";
    text.counter("m3ring_lines_received_bytes_total", help, sum(|l| l.sockets.bytes));
}

fn namespaces(text: &mut Exposition, s: &Scrape<'_>) {
    let mut each = |kind, name, help, of: fn(&NamespaceStats) -> u64| {
        let value = |id| s.namespaces().filter(|n| n.id == id).map(of).sum::<u64>() as f64;
        let samples = s.catalog.namespaces.iter().map(|n| ([&n.name], value(n.id)));
        text.family(kind, name, ["namespace"], help, samples);
    };
    each(GAUGE, "m3ring_series", "Series in memory (active cardinality).", |n| n.series);
    each(GAUGE, "m3ring_memory_bytes", "Estimated memory of a namespace.", |n| n.memory_bytes);
    each(GAUGE, "m3ring_block_files", "Block files on disk.", |n| n.files);
    each(GAUGE, "m3ring_block_bytes", "Size of the block files on disk.", |n| n.file_bytes);
    each(COUNTER, "m3ring_samples_stored_total", "Samples stored.", |n| n.writes.accepted);

    let help = "Samples that were rejected because their timestamps were too old or too new.";
    each(COUNTER, "m3ring_samples_refused_total", help, |n| n.writes.rejected);
    let help = "Samples of new series that limits.seriesPerNamespaceMax rejected.";
    each(COUNTER, "m3ring_samples_exhausted_total", help, |n| n.writes.exhausted);
    each(COUNTER, "m3ring_samples_late_total", "Out-of-order samples stored.", |n| n.writes.late);

    let help = "Duplicates of samples that were already stored.";
    each(COUNTER, "m3ring_samples_duplicate_total", help, |n| n.writes.duplicate);
    let help = "Series lookups on write that were predicted from the order of the sender's \
                previous requests (the fastest kind).";
    each(COUNTER, "m3ring_series_followed_total", help, |n| n.writes.found.followed);

    let help = "Series lookups on write that used the hash table.";
    each(COUNTER, "m3ring_series_looked_up_total", help, |n| n.writes.found.looked_up);
    let help = "Series lookups on write that had to parse the labels (slowest).";
    each(COUNTER, "m3ring_series_parsed_total", help, |n| n.writes.found.parsed);

    let help = "Compressed series in memory that failed to decode; 0 unless memory is corrupt.";
    each(COUNTER, "m3ring_broken_streams_total", help, |n| n.writes.broken_streams);
    hidden(text, s);
    retention_rules(text, s);
    text.gauge("m3ring_exemplars", "Exemplars in memory.", s.sum(|c| c.exemplars.0) as f64);
    let help = "Estimated memory of exemplars.";
    text.gauge("m3ring_exemplar_bytes", help, s.sum(|c| c.exemplars.1) as f64);

    // Thanos' sidecar reads this metric. If the node has no samples, its value is the largest
    // possible time, as in Prometheus.
    let shown = s.namespaces().filter(|n| s.catalog.namespaces.iter().any(|one| one.id == n.id));
    let first_ms = shown.filter_map(|n| n.first_ns).min().map_or(i64::MAX, |ns| ns / NS_PER_MS);
    let help = "Start of the oldest block that has samples, as Unix time.";
    text.gauge("prometheus_tsdb_lowest_timestamp_seconds", help, first_ms as f64 / 1e3);
}

/// The metrics of expired and deleted data that is still on disk. Several deleted namespaces may
/// have the same name, so their values are added up.
fn hidden(text: &mut Exposition, s: &Scrape<'_>) {
    let mut all: BTreeMap<[&str; 2], (u64, u64)> = BTreeMap::new();
    let named = s.catalog.namespaces.iter().map(|namespace| (namespace, "retention"));
    for (namespace, reason) in named.chain(s.catalog.deleted.iter().map(|n| (n, "deleted"))) {
        let (files, bytes) = all.entry([&namespace.name, reason]).or_default();
        for stats in s.namespaces().filter(|stats| stats.id == namespace.id) {
            let hidden = match reason {
                "deleted" => (stats.files, stats.file_bytes),
                _ => stats.hidden,
            };
            *files += hidden.0;
            *bytes += hidden.1;
        }
    }

    let each =
        |of: fn(&(u64, u64)) -> u64| all.iter().map(move |(key, sum)| (*key, of(sum) as f64));
    let help = "Expired or deleted block files that stay on disk for blocks.freeAfter.";
    text.family(GAUGE, "m3ring_hidden_files", ["namespace", "reason"], help, each(|sum| sum.0));
    let help = "Size of the expired or deleted block files that stay on disk for blocks.freeAfter.";
    text.family(GAUGE, "m3ring_hidden_bytes", ["namespace", "reason"], help, each(|sum| sum.1));
}

fn retention_rules(text: &mut Exposition, s: &Scrape<'_>) {
    let rules = s.catalog.retention_policy().rules.len();
    text.gauge("m3ring_retention_rules", "Retention rules in force.", rules as f64);
    let help = "Whether a change of retention rules or of tenants' retentions is waiting to take \
                effect. Either it would hide over half of the data and needs POST \
                /api/v1/retention/force, or a node of the cluster is down or runs an earlier \
                release. The server log says which.";
    let is_pending = s.catalog.wanted_retention.is_some();
    text.gauge("m3ring_retention_change_pending", help, f64::from(is_pending));

    let help = "Bytes that a retention rule has expired, but that stay on disk beyond \
                blocks.freeAfter because they are too few to be worth rewriting their files.";
    text.gauge("m3ring_retention_postponed_bytes", help, s.sum(|c| c.postponed_bytes) as f64);
    let help = "Bytes that a retention rule has expired, but that stay on disk beyond \
                blocks.freeAfter because they are not downsampled yet.";
    text.gauge("m3ring_retention_waiting_bytes", help, s.sum(|c| c.waiting_bytes) as f64);

    let size = s.cores.first().and_then(|core| core.size);
    for (name, help, value) in [
        (
            "m3ring_retention_limit_bytes",
            "The disk space that retentionSize allows.",
            size.map(|of| of.limit_bytes),
        ),
        (
            "m3ring_retention_used_bytes",
            "The disk space that counts for retentionSize, without snapshots.",
            size.map(|of| of.used_bytes),
        ),
        (
            "m3ring_retention_effective_seconds",
            "Estimated seconds of history that fit into retentionSize; at most the retention.",
            size.and_then(|of| of.effective_seconds),
        ),
    ] {
        text.family(GAUGE, name, [], help, value.map(|value| ([""; 0], value as f64)));
    }
}

fn block_files(text: &mut Exposition, s: &Scrape<'_>) {
    let help = "Bytes of block files and of samples in memory that retention has freed.";
    text.counter("m3ring_expired_bytes_total", help, s.sum(|c| c.expired_bytes));
    let help = "Flushes of a worker thread's samples from memory to block files.";
    text.counter("m3ring_flushes_total", help, s.sum(|c| c.flushes.flushes));
    let help = "Failed flushes to block files. The samples stay in the commit log.";
    text.counter("m3ring_flush_failures_total", help, s.sum(|c| c.flushes.failures));

    let running = s.cores.iter().map(|core| core.flushes.running_s).max().unwrap_or_default();
    let help = "Age of the longest running flush; 0 if none is running.";
    text.gauge("m3ring_flush_running_seconds", help, running as f64);
    let help = "Corrupt block files that were found. The server log names them.";
    text.counter("m3ring_block_damage_total", help, s.sum(|c| c.corrupt_files));

    let help = "Bytes of block files read to detect corruption; see blocks.scrubEvery.";
    text.counter("m3ring_block_scrubbed_bytes_total", help, s.sum(|c| c.scrubbed_bytes));
    let help = "Block files that compaction has merged.";
    text.counter("m3ring_block_files_merged_total", help, s.sum(|c| c.flushes.merged));

    let help = "Series evicted from memory because all their samples are in block files.";
    text.counter("m3ring_series_left_total", help, s.sum(|c| c.flushes.series_left));
    let help = "Data files that were missing at startup, usually because the data directory was \
                copied while a node ran on it.";
    text.counter("m3ring_missing_files_total", help, s.sum(|c| c.missing));
}

fn commit_log(text: &mut Exposition, s: &Scrape<'_>) {
    let help = "Writes to the commit log (WAL). Each write stores one batch of samples, called a \
                frame.";
    text.counter("m3ring_commitlog_frames_total", help, s.sum(|c| c.log.frames));
    let help = "Bytes written to the commit log (WAL).";
    text.counter("m3ring_commitlog_bytes_total", help, s.sum(|c| c.log.bytes));
    let help = "Syncs of the commit log.";
    text.counter("m3ring_commitlog_syncs_total", help, s.sum(|c| c.log.syncs));

    let seconds = s.sum(|c| c.log.commit_ns) as f64 / 1e9;
    let help = "Seconds spent writing and syncing the commit log.";
    text.single(COUNTER, "m3ring_commitlog_seconds_total", help, seconds);
    let help = "Commit log segments started.";
    text.counter("m3ring_commitlog_segments_total", help, s.sum(|c| c.log.segments));

    let help = "Worker threads whose commit log uses direct I/O.";
    text.gauge("m3ring_commitlog_direct", help, s.sum(|c| u64::from(c.log.is_direct)) as f64);
    let help = "Samples replayed from the commit log at startup.";
    text.counter("m3ring_replay_samples_total", help, s.sum(|c| c.replay.samples));

    let help = "Corrupt regions of the commit log found at startup. The server log names the file \
                and offset.";
    let regions = s.sum(|c| c.replay.corruption.len() as u64);
    text.counter("m3ring_commitlog_damage_total", help, regions);

    let help = "Bytes of torn writes truncated from the commit log at startup. They were never \
                acknowledged.";
    text.counter("m3ring_commitlog_cut_bytes_total", help, s.sum(|c| c.replay.cut_bytes));
}

fn resources(text: &mut Exposition, s: &Scrape<'_>) {
    let help = "The limit on resident memory (memory.limit); 0 means no limit.";
    text.gauge("m3ring_memory_limit_bytes", help, s.node.memory_limit as f64);
    super::memory::shares(text, s);
    super::memory::reclaiming(text, s);
    let help = "Request bodies and responses that were rejected because they did not fit into the \
                memory limit.";
    text.counter("m3ring_memory_promises_refused_total", help, s.node.reservations_rejected);

    let rejected = [("write", s.node.memory_rejected.0), ("query", s.node.memory_rejected.1)];
    let help = "Requests that were rejected at the memory limit, by kind: write or query.";
    text.by(COUNTER, "m3ring_memory_refused_total", "what", help, &rejected);
    if let Some(DiskSpace { total, available }) = s.space {
        let help = "Available space on the data directory's file system.";
        text.gauge("m3ring_disk_free_bytes", help, available as f64);
        let help = "Size of the data directory's file system.";
        text.gauge("m3ring_disk_total_bytes", help, total as f64);
    }

    let help = "Writes that were rejected because the disk is full. One write counts once for \
                each worker thread that rejected it.";
    text.counter("m3ring_disk_full_refused_total", help, s.sum(|c| c.log.rejected));

    let help = "Snapshots in the data directory.";
    text.gauge("m3ring_snapshots", help, s.sum(|c| c.snapshots.snapshots) as f64);
    let help = "Disk space that removing all snapshots would free.";
    text.gauge("m3ring_snapshots_held_bytes", help, s.sum(|c| c.snapshots.bytes) as f64);

    // Only core 0 runs backups, so the others have zeros.
    let last_ns = s.cores.iter().map(|core| core.backups.last_ns).max().unwrap_or(0);
    let help = "Unix time of the last successful scheduled backup; 0 if there is none.";
    text.gauge("m3ring_backup_last_success_timestamp_seconds", help, last_ns as f64 / 1e9);
    let help = "Failed scheduled backups.";
    text.counter("m3ring_backup_failures_total", help, s.sum(|c| c.backups.failures));

    let help = "Bytes that scheduled backups have stored.";
    text.counter("m3ring_backup_bytes_total", help, s.sum(|c| c.backups.bytes));
    let seconds = s.cores.iter().map(|core| core.backups.took.as_secs_f64()).sum();
    let help = "Seconds spent on scheduled backups.";
    text.single(COUNTER, "m3ring_backup_seconds_total", help, seconds);
}

fn downsampling(text: &mut Exposition, s: &Scrape<'_>) {
    let sum = |of: fn(&DownsampleStats) -> u64| s.sum(|core| of(&core.downsampled));
    let help = "Series that match a downsampling rule (a mapping rule or a rollup rule).";
    text.gauge("m3ring_downsample_series", help, sum(|d| d.series) as f64);
    let help = "Samples aggregated into downsampling windows. A sample counts once for each \
                resolution.";
    text.counter("m3ring_downsample_samples_total", help, sum(|d| d.samples));

    let help = "Samples that arrived after their downsampling window closed. The window is \
                recomputed.";
    text.counter("m3ring_downsample_late_samples_total", help, sum(|d| d.late));
    let help = "Late samples that downsampling left out, because the other samples of their window \
                are no longer stored.";
    text.counter("m3ring_downsample_too_late_samples_total", help, sum(|d| d.too_late));

    let help = "Closed downsampling windows that wait to be recomputed because their samples \
                changed.";
    text.gauge("m3ring_downsample_waiting_windows", help, sum(|d| d.waiting_windows) as f64);
    let waiting = s.cores.iter().map(|core| core.downsampled.waiting_s).max().unwrap_or_default();
    let help = "The longest that a downsampling window has been waiting to be recomputed.";
    text.gauge("m3ring_downsample_waiting_seconds", help, waiting as f64);

    let resolutions = || s.cores.iter().flat_map(|core| &core.windows.resolutions);
    let behind = resolutions().map(|one| one.behind.to_ms()).max().unwrap_or_default();
    let help = "Downsampling lag: seconds of windows that are due but not computed yet.";
    text.gauge("m3ring_downsample_behind_seconds", help, behind as f64 / 1e3);

    let flushed = resolutions()
        .filter_map(|one| Some(([one.resolution.to_string()], one.flushed_ns? as f64 / 1e9)));
    let help = "Unix time up to which downsampled values are stored, for each resolution.";
    text.family(
        GAUGE,
        "m3ring_downsample_flushed_timestamp_seconds",
        ["resolution"],
        help,
        flushed,
    );

    let is_leader = s.cores.iter().any(|core| core.windows.is_leader);
    let help = "Whether the node was the downsampling leader, the node that coordinates \
                downsampling, the last time that windows had to be computed.";
    text.gauge("m3ring_downsample_is_leader", help, f64::from(is_leader));
    let help = "Samples that were not stored as raw samples, because a downsampling rule drops \
                their series.";
    text.counter("m3ring_downsample_dropped_samples_total", help, sum(|d| d.dropped));

    let sources = [("memory", sum(|d| d.cached_series)), ("storage", sum(|d| d.read_series))];
    let help = "Series that the node has downsampled, by source: memory, or storage if their \
                samples had to be read again.";
    text.by(COUNTER, "m3ring_downsample_computed_series_total", "source", help, &sources);
    let help = "Downsampled values written to aggregated namespaces.";
    text.counter("m3ring_downsample_values_total", help, sum(|d| d.values));
}
