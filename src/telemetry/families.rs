//! The metric families and where their values come from.

use super::CoreStats;
use super::cluster::cluster;
use super::exposition::{Exposition, escape};
use super::heal::heal;
use crate::shared::Shared;
use crate::telemetry::LinesStats;
use m3_coordinator::stats::{LATENCY_BOUNDS_S, Latency};
use m3_dbnode::catalog::Catalog;
use m3_dbnode::downsample::DownsampleStats;
use m3_dbnode::recent::ReadTotal;
use m3_dbnode::storage::FlushStats;
use m3_http::server::StatsSnapshot;
use m3_io::file::DiskSpace;
use m3_io::net::tls::{Failure, HandshakeCounts};
use m3_metric::time::NS_PER_MS;
use std::collections::BTreeMap;

/// Renders the metrics of all cores.
pub fn render(
    out: &mut Vec<u8>,
    shared: &Shared,
    catalog: &Catalog,
    cores: &[CoreStats],
    space: Option<DiskSpace>,
) {
    let mut text = Exposition::new(out);
    build(&mut text, shared);
    calls(&mut text, cores);
    http(&mut text, cores);
    access(&mut text, cores);
    lines(&mut text, cores);
    storage(&mut text, catalog, cores);
    first_sample(&mut text, catalog, cores);
    downsampling(&mut text, cores);
    commit_log(&mut text, cores);
    disk(&mut text, cores, space);
    backups(&mut text, cores);
    driver(&mut text, shared, cores);
    memory(&mut text, shared);
    reads(&mut text, shared);
    cluster(&mut text, cores);
    heal(&mut text, cores);
    process(&mut text);
}

fn build(text: &mut Exposition<'_>, shared: &Shared) {
    let version = format!(
        "{{branch=\"unknown\",build_version=\"{}\",revision=\"{}\"}}",
        escape(env!("CARGO_PKG_VERSION")),
        escape(option_env!("M3RING_REVISION").unwrap_or("unknown"))
    );
    let build = [(version.clone(), 1.0)];
    text.family("coordinator_build_information", "The node's version.", "gauge", build);
    let up = m3_io::time::now().since(shared.started).as_secs_f64();
    text.gauge("m3ring_uptime_seconds", "Seconds since the cores started.", up);
    let help = "This machine's clock, in seconds since the epoch: samples are judged by it.";
    text.gauge("m3ring_clock_seconds", help, m3_io::time::wall_ns() as f64 / 1e9);
}

/// What Thanos' sidecar reads, under the name that Prometheus gives it.
fn first_sample(text: &mut Exposition<'_>, catalog: &Catalog, cores: &[CoreStats]) {
    let is_shown = |id| catalog.namespaces.iter().any(|namespace| namespace.id == id);
    let stats = cores.iter().flat_map(|core| &core.namespaces).filter(|n| is_shown(n.id));
    // Without a sample it is the end of time, as in Prometheus.
    let first_ms = stats.filter_map(|n| n.first_ns).min().map_or(i64::MAX, |ns| ns / NS_PER_MS);
    let help = "Start of the first block that has samples, in seconds since the epoch.";
    text.gauge("prometheus_tsdb_lowest_timestamp_seconds", help, first_ms as f64 / 1e3);
}

fn calls(text: &mut Exposition<'_>, cores: &[CoreStats]) {
    let sum = |of: fn(&CoreStats) -> u64| cores.iter().map(of).sum::<u64>();
    let latency = |of: fn(&CoreStats) -> &Latency| {
        let mut total = Latency::default();
        cores.iter().for_each(|core| total.add(of(core)));
        [(String::new(), total)]
    };
    let success = sum(|c| c.calls.samples);
    text.counter("coordinator_write_success", "Samples stored and acknowledged.", success);
    let kinds = [
        ("{type=\"bad_request\"}".to_owned(), sum(|c| c.calls.samples_bad) as f64),
        ("{type=\"retryable\"}".to_owned(), sum(|c| c.calls.samples_retryable) as f64),
    ];
    text.family("coordinator_write_errors", "Samples not stored.", "counter", kinds);
    text.counter(
        "m3ring_samples_overwritten_total",
        "Samples that another one of the same request overwrote: series and time were equal.",
        sum(|c| c.calls.samples_overwritten),
    );
    text.counter(
        "m3ring_exemplars_refused_total",
        "Exemplars not stored: malformed, too old or too many, or late ones of remote write.",
        sum(|c| c.calls.exemplars_refused),
    );
    let writes = [
        ("{result=\"ok\"}".to_owned(), sum(|c| c.calls.writes) as f64),
        ("{result=\"error\"}".to_owned(), sum(|c| c.calls.write_errors) as f64),
    ];
    text.family("m3ring_write_requests_total", "Write requests.", "counter", writes);
    text.histogram(
        "coordinator_write_batch_latency",
        "Seconds from a decoded write to its acknowledgment.",
        latency(|c| &c.calls.write_latency),
    );
    text.counter("coordinator_fetch_success", "Queries answered.", sum(|c| c.calls.queries));
    text.counter("coordinator_fetch_errors", "Queries failed.", sum(|c| c.calls.query_errors));
    let running = sum(|c| c.queries.running) as f64;
    text.gauge("m3ring_queries_running", "Queries that run.", running);
    let help = "Queries that were slow enough for the log.";
    text.counter("m3ring_slow_queries_total", help, sum(|c| c.queries.slow));
    text.histogram(
        "coordinator_engine_all_duration_seconds",
        "Seconds from a query to its answer.",
        latency(|c| &c.calls.query_latency),
    );
}

fn access(text: &mut Exposition<'_>, cores: &[CoreStats]) {
    let results = [
        ("{reason=\"wrong\"}".to_owned(), cores.iter().map(|core| core.access.failed).sum::<u64>()),
        ("{reason=\"busy\"}".to_owned(), cores.iter().map(|core| core.access.busy).sum()),
    ];
    let results = results.map(|(labels, count)| (labels, count as f64));
    let help = "Requests refused because name, password or token was wrong, or nobody had time to \
                check them.";
    text.family("m3ring_login_failures_total", help, "counter", results);
    let is_bad = cores.iter().any(|core| core.access.is_file_bad);
    let help = "Whether the file of --web.config.file could be used when it was read last.";
    text.gauge("m3ring_web_config_is_good", help, if is_bad { 0.0 } else { 1.0 });
}

fn http(text: &mut Exposition<'_>, cores: &[CoreStats]) {
    let mut counts: BTreeMap<String, f64> = BTreeMap::new();
    let mut latencies: BTreeMap<String, Latency> = BTreeMap::new();
    let servers = || cores.iter().flat_map(|core| [&core.api, &core.metrics]);
    for route in servers().flat_map(|server| &server.routes) {
        let path = escape(route.route);
        for (class, count) in route.by_class.iter().enumerate().filter(|(_, count)| **count > 0) {
            let labels = format!("{{path=\"{path}\",status=\"{}xx\"}}", class + 1);
            *counts.entry(labels).or_default() += *count as f64;
        }
        let sum_s = route.latency_us as f64 / 1e6;
        let one = Latency { buckets: route.buckets, sum_s };
        latencies.entry(format!("path=\"{path}\",")).or_default().add(&one);
    }
    text.family(
        "coordinator_http_handler_http_handler_request",
        "Requests answered.",
        "counter",
        counts,
    );
    text.histogram(
        "coordinator_http_handler_http_handler_latency",
        "Seconds from a request to its answer.",
        latencies,
    );
    let sum = |of: fn(&StatsSnapshot) -> u64| servers().map(of).sum::<u64>();
    let open = sum(|s| s.connections_open) as f64;
    text.gauge("m3ring_http_connections", "Connections open.", open);
    let help = "Connections refused because there were too many.";
    text.counter("m3ring_http_connections_refused_total", help, sum(|s| s.connections_refused));
    let help = "Times the process was out of file descriptors.";
    text.counter("m3ring_http_accept_exhausted_total", help, sum(|s| s.accept_exhausted));
    let help = "Requests refused before they reached a route.";
    text.counter("m3ring_http_bad_requests_total", help, sum(|s| s.bad_requests));
    let help = "Of those, the ones with TLS at a port without it.";
    text.counter("m3ring_http_tls_requests_total", help, sum(|s| s.tls_requests));
    handshakes(text, servers().map(|server| &server.handshakes));
    let help = "Connections closed because the client was too slow.";
    text.counter("m3ring_http_timeouts_total", help, sum(|s| s.timeouts));
    text.counter("m3ring_http_received_bytes_total", "Bytes read.", sum(|s| s.bytes_in));
    text.counter("m3ring_http_sent_bytes_total", "Bytes written.", sum(|s| s.bytes_out));
}

fn handshakes<'a>(text: &mut Exposition<'_>, all: impl Iterator<Item = &'a HandshakeCounts>) {
    let mut sum = HandshakeCounts::default();
    all.for_each(|one| sum.add(one));
    text.counter("m3ring_tls_handshakes_total", "TLS handshakes that succeeded.", sum.done);
    let help = "Of those, the ones with a ticket of an earlier connection.";
    text.counter("m3ring_tls_resumed_total", help, sum.resumed);
    let failed =
        Failure::ALL.map(|why| (format!("{{reason=\"{}\"}}", why.name()), sum.failed(why) as f64));
    let help = "TLS handshakes that failed; the log tells of one a minute.";
    text.family("m3ring_tls_handshake_failures_total", help, "counter", failed);
    let help = "Seconds of work for handshakes.";
    let seconds = [(String::new(), sum.work_ns as f64 / 1e9)];
    text.family("m3ring_tls_handshake_seconds_total", help, "counter", seconds);
}

fn lines(text: &mut Exposition<'_>, cores: &[CoreStats]) {
    let sum = |of: fn(&LinesStats) -> u64| cores.iter().map(|core| of(&core.lines)).sum::<u64>();
    let help = "Samples and values from lines (carbon, StatsD) that were read.";
    text.counter("m3ring_lines_taken_total", help, sum(|l| l.taken));
    let help = "Of lines, those that no rule wants, and events.";
    text.counter("m3ring_lines_unwanted_total", help, sum(|l| l.unwanted));
    let help = "Lines that could not be read; the log names one a minute.";
    text.counter("m3ring_lines_malformed_total", help, sum(|l| l.malformed + l.sockets.too_long));
    let help = "Samples from lines that could not be stored.";
    text.counter("m3ring_lines_lost_total", help, sum(|l| l.lost));
    let opened = sum(|l| l.sockets.connections_opened) - sum(|l| l.sockets.connections_closed);
    text.gauge("m3ring_lines_connections", "Connections that send lines.", opened as f64);
    let help = "Such connections that were closed because there were too many.";
    let refused = sum(|l| l.sockets.connections_refused);
    text.counter("m3ring_lines_connections_refused_total", help, refused);
    let taken = sum(|l| l.sockets.packets - l.sockets.packets_shed);
    text.counter("m3ring_lines_packets_total", "UDP packets of lines that were taken.", taken);
    let help = "UDP packets that were lost because too much waited, in the node or in the kernel.";
    let shed = sum(|l| l.sockets.packets_shed + l.packets_dropped);
    text.counter("m3ring_lines_packets_shed_total", help, shed);
    let bytes = sum(|l| l.sockets.bytes);
    text.counter("m3ring_lines_received_bytes_total", "Bytes of lines received.", bytes);
}

const _: () = assert!(LATENCY_BOUNDS_S.len() == m3_http::server::LATENCY_BOUNDS_US.len());

fn storage(text: &mut Exposition<'_>, catalog: &Catalog, cores: &[CoreStats]) {
    let per_namespace = |of: fn(&super::NamespaceStats) -> u64| {
        let value = move |id| {
            let all = cores.iter().flat_map(|core| &core.namespaces);
            all.filter(|n| n.id == id).map(of).sum::<u64>() as f64
        };
        let named = catalog.namespaces.iter();
        let samples: Vec<_> = named
            .map(|n| (format!("{{namespace=\"{}\"}}", escape(&n.name)), value(n.id)))
            .collect();
        samples
    };
    let mut family = |name: &str, help: &str, kind: &str, of: fn(&super::NamespaceStats) -> u64| {
        text.family(name, help, kind, per_namespace(of));
    };
    family("m3ring_series", "Series held.", "gauge", |n| n.series);
    family("m3ring_memory_bytes", "Memory held, estimated.", "gauge", |n| n.memory_bytes);
    family("m3ring_block_files", "Block files on disk.", "gauge", |n| n.files);
    family("m3ring_block_bytes", "Bytes of block files.", "gauge", |n| n.file_bytes);
    family("m3ring_samples_stored_total", "Samples stored.", "counter", |n| n.writes.accepted);
    family("m3ring_samples_refused_total", "Samples refused for their time.", "counter", |n| {
        n.writes.refused
    });
    family("m3ring_samples_exhausted_total", "Samples refused by a limit.", "counter", |n| {
        n.writes.exhausted
    });
    family("m3ring_samples_late_total", "Samples out of order.", "counter", |n| n.writes.late);
    family("m3ring_samples_duplicate_total", "Samples that were stored already.", "counter", |n| {
        n.writes.duplicate
    });
    family("m3ring_series_followed_total", "Records found as a successor.", "counter", |n| {
        n.writes.found.followed
    });
    family("m3ring_series_looked_up_total", "Records found by hash.", "counter", |n| {
        n.writes.found.looked_up
    });
    family("m3ring_series_parsed_total", "Records whose labels were parsed.", "counter", |n| {
        n.writes.found.parsed
    });
    family("m3ring_broken_streams_total", "Streams that did not decode.", "counter", |n| {
        n.writes.broken_streams
    });
    hidden(text, catalog, cores);
    let exemplars = |of: fn(&CoreStats) -> u64| cores.iter().map(of).sum::<u64>() as f64;
    text.gauge("m3ring_exemplars", "Exemplars held.", exemplars(|core| core.exemplars.0));
    let help = "Memory that exemplars hold, estimated.";
    text.gauge("m3ring_exemplar_bytes", help, exemplars(|core| core.exemplars.1));
    let expired = cores.iter().map(|core| core.expired_bytes).sum();
    text.counter("m3ring_expired_bytes_total", "Bytes that retention freed.", expired);
    let sum = |of: fn(&FlushStats) -> u64| cores.iter().map(|core| of(&core.flushes)).sum::<u64>();
    let help = "Times that a core wrote the samples in its memory to block files.";
    text.counter("m3ring_flushes_total", help, sum(|f| f.flushes));
    let help = "Attempts to do so that failed; the commit log keeps the samples.";
    text.counter("m3ring_flush_failures_total", help, sum(|f| f.failures));
    let help = "Seconds for which a flush has been running; 0 if none is.";
    let running = cores.iter().map(|core| core.flushes.running_s).max().unwrap_or_default();
    text.gauge("m3ring_flush_running_seconds", help, running as f64);
    let damaged = cores.iter().map(|core| core.damaged_files).sum();
    let help = "Damaged block files found since the start; the log names them.";
    text.counter("m3ring_block_damage_total", help, damaged);
    let help = "Bytes of block files read to find damage; blocks.scrubEvery sets the pace.";
    let scrubbed = cores.iter().map(|core| core.scrubbed_bytes).sum();
    text.counter("m3ring_block_scrubbed_bytes_total", help, scrubbed);
    text.counter("m3ring_block_files_merged_total", "Block files merged.", sum(|f| f.merged));
    let help = "Series that left memory because all their samples are in block files.";
    text.counter("m3ring_series_left_total", help, sum(|f| f.series_left));
}

/// What is hidden and still on disk. Several deleted namespaces may have had the same name.
fn hidden(text: &mut Exposition<'_>, catalog: &Catalog, cores: &[CoreStats]) {
    let mut all: BTreeMap<String, (u64, u64)> = BTreeMap::new();
    let named = catalog.namespaces.iter().map(|namespace| (namespace, "retention"));
    for (namespace, reason) in named.chain(catalog.deleted.iter().map(|n| (n, "deleted"))) {
        let labels = format!("{{namespace=\"{}\",reason=\"{reason}\"}}", escape(&namespace.name));
        let (files, bytes) = all.entry(labels).or_default();
        let of_cores = cores.iter().flat_map(|core| &core.namespaces);
        for stats in of_cores.filter(|stats| stats.id == namespace.id) {
            let hidden = match reason {
                "deleted" => (stats.files, stats.file_bytes),
                _ => stats.hidden,
            };
            *files += hidden.0;
            *bytes += hidden.1;
        }
    }
    let figures = |of: fn(&(u64, u64)) -> u64| {
        let each = all.iter().map(|(labels, hidden)| (labels.clone(), of(hidden) as f64));
        each.collect::<Vec<_>>()
    };
    let help = "Block files that are hidden, and freed after blocks.freeAfter.";
    text.family("m3ring_hidden_files", help, "gauge", figures(|hidden| hidden.0));
    text.family(
        "m3ring_hidden_bytes",
        "Bytes of these files.",
        "gauge",
        figures(|hidden| hidden.1),
    );
}

fn downsampling(text: &mut Exposition<'_>, cores: &[CoreStats]) {
    let sum = |of: fn(&DownsampleStats) -> u64| {
        cores.iter().map(|core| of(&core.downsampled)).sum::<u64>()
    };
    let help = "Series that mapping or rollup rules concern.";
    text.gauge("m3ring_downsample_series", help, sum(|d| d.series) as f64);
    let help = "Samples summed up in windows, once for each resolution.";
    text.counter("m3ring_downsample_samples_total", help, sum(|d| d.samples));
    let help = "Samples that came after their window was closed; its value is written again.";
    text.counter("m3ring_downsample_late_samples_total", help, sum(|d| d.late));
    let help =
        "Samples that no rollup has, since the others of their window are not kept any more.";
    text.counter("m3ring_downsample_too_late_samples_total", help, sum(|d| d.too_late));
    let help = "Closed windows whose samples have changed, so that they wait to be made again.";
    text.gauge("m3ring_downsample_waiting_windows", help, sum(|d| d.waiting_windows) as f64);
    let help = "Seconds for which the first of them has been waiting.";
    let waiting = cores.iter().map(|core| core.downsampled.waiting_s).max().unwrap_or_default();
    text.gauge("m3ring_downsample_waiting_seconds", help, waiting as f64);
    if let Some(behind) = cores.iter().filter_map(|core| core.windows_behind).max() {
        let help = "Seconds of windows that are due, and that the cluster has not made yet.";
        text.gauge("m3ring_downsample_behind_seconds", help, behind.to_ms() as f64 / 1e3);
    }
    let help = "Samples that a rule kept out of the unaggregated namespace.";
    text.counter("m3ring_downsample_dropped_samples_total", help, sum(|d| d.dropped));
    let help = "Values written to aggregated namespaces.";
    text.counter("m3ring_downsample_values_total", help, sum(|d| d.values));
}

fn commit_log(text: &mut Exposition<'_>, cores: &[CoreStats]) {
    let sum = |of: fn(&CoreStats) -> u64| cores.iter().map(of).sum::<u64>();
    text.counter("m3ring_commitlog_frames_total", "Frames written.", sum(|c| c.log.frames));
    text.counter("m3ring_commitlog_bytes_total", "Bytes written.", sum(|c| c.log.bytes));
    text.counter("m3ring_commitlog_syncs_total", "Syncs done.", sum(|c| c.log.syncs));
    let seconds = sum(|c| c.log.commit_ns) as f64 / 1e9;
    let help = "Seconds spent writing and syncing.";
    text.family("m3ring_commitlog_seconds_total", help, "counter", [(String::new(), seconds)]);
    text.counter("m3ring_commitlog_segments_total", "Segments begun.", sum(|c| c.log.segments));
    let help = "Logs whose frames are written past the page cache, durable at once.";
    let direct = sum(|c| u64::from(c.log.is_direct));
    text.gauge("m3ring_commitlog_direct", help, direct as f64);
    let replayed = sum(|c| c.replay.samples);
    text.counter("m3ring_replay_samples_total", "Samples replayed at the start.", replayed);
    let damage = sum(|c| c.replay.damage.len() as u64);
    let help = "Damaged places found at the start; the log names file and offset.";
    text.counter("m3ring_commitlog_damage_total", help, damage);
    let help =
        "Files that were missing at the start: the data directory was copied while a node ran.";
    text.counter("m3ring_missing_files_total", help, sum(|c| c.missing));
    let cut = sum(|c| c.replay.cut_bytes);
    let help = "Bytes of torn tails cut at the start; nothing in them was acknowledged.";
    text.counter("m3ring_commitlog_cut_bytes_total", help, cut);
}

/// Core 0 alone makes backups, so the others have zeros.
fn backups(text: &mut Exposition<'_>, cores: &[CoreStats]) {
    let last_ns = cores.iter().map(|core| core.backups.last_ns).max().unwrap_or(0);
    let help =
        "The moment of the last of the node's own backups, in seconds since the epoch; 0 is none.";
    text.gauge("m3ring_backup_last_success_timestamp_seconds", help, last_ns as f64 / 1e9);
    let failures = cores.iter().map(|core| core.backups.failures).sum();
    text.counter("m3ring_backup_failures_total", "Backups that failed.", failures);
    let bytes = cores.iter().map(|core| core.backups.bytes).sum();
    text.counter("m3ring_backup_bytes_total", "Bytes that backups stored.", bytes);
    let took = cores.iter().map(|core| core.backups.took.as_secs_f64()).sum::<f64>();
    let took = [(String::new(), took)];
    text.family("m3ring_backup_seconds_total", "Time that backups took.", "counter", took);
}

fn disk(text: &mut Exposition<'_>, cores: &[CoreStats], space: Option<DiskSpace>) {
    if let Some(DiskSpace { total, available }) = space {
        let help = "Bytes that may still be written to the data directory's file system.";
        text.gauge("m3ring_disk_free_bytes", help, available as f64);
        text.gauge("m3ring_disk_total_bytes", "Size of that file system.", total as f64);
    }
    let count = cores.iter().map(|core| core.snapshots.snapshots).sum::<u64>();
    text.gauge("m3ring_snapshots", "Snapshots in the data directory.", count as f64);
    let bytes = cores.iter().map(|core| core.snapshots.bytes).sum::<u64>();
    let help = "Disk space that only snapshots take: removing all of them frees it.";
    text.gauge("m3ring_snapshots_held_bytes", help, bytes as f64);
    let refused = cores.iter().map(|core| core.log.refused).sum();
    let help = "Writes, counted on each core, that were refused because the disk is full.";
    text.counter("m3ring_disk_full_refused_total", help, refused);
}

fn driver(text: &mut Exposition<'_>, shared: &Shared, cores: &[CoreStats]) {
    let reason = shared.driver.reason.as_deref().unwrap_or("");
    let labels = format!("{{driver=\"{}\",reason=\"{}\"}}", shared.driver.driver, escape(reason));
    text.family("m3ring_io_driver", "The I/O driver in use, and why.", "gauge", [(labels, 1.0)]);
    text.gauge("m3ring_cores", "Cores of the node.", cores.len() as f64);
    let panics = cores.iter().map(|core| core.panics).sum();
    let help = "Requests that failed because their work panicked; see the log.";
    text.counter("m3ring_request_panics_total", help, panics);
    let of_core = |at: usize| format!("{{core=\"{at}\"}}");
    let tasks = cores.iter().enumerate().map(|(at, core)| (of_core(at), core.tasks as f64));
    text.family("m3ring_tasks", "Tasks alive.", "gauge", tasks.collect::<Vec<_>>());
    let backlog = cores.iter().enumerate().map(|(at, core)| (of_core(at), core.backlog as f64));
    let help = "Messages from other cores that are waiting.";
    text.family("m3ring_mesh_backlog", help, "gauge", backlog.collect::<Vec<_>>());
}

fn memory(text: &mut Exposition<'_>, shared: &Shared) {
    let limit = shared.storage.memory.limit() as f64;
    text.gauge("m3ring_memory_limit_bytes", "Resident bytes allowed; 0 is no limit.", limit);
    let (writes, queries) = shared.storage.memory.refused();
    let refused = [
        ("{what=\"write\"}".to_owned(), writes as f64),
        ("{what=\"query\"}".to_owned(), queries as f64),
    ];
    let refused_promises = shared.storage.memory.budget().refused();
    let help = "Bodies and answers refused because they are more than the memory limit leaves.";
    text.counter("m3ring_memory_promises_refused_total", help, refused_promises);
    let help = "Requests refused because the memory limit was reached.";
    text.family("m3ring_memory_refused_total", help, "counter", refused);
}

fn reads(text: &mut Exposition<'_>, shared: &Shared) {
    let each = |of: fn(&ReadTotal) -> u64| {
        let totals = shared.storage.recent.totals();
        let sample =
            |total: ReadTotal| (format!("{{limit=\"{}\"}}", total.name), of(&total) as f64);
        totals.map(sample).collect::<Vec<_>>()
    };
    let help = "What queries read, by the limit of db.limits for which it counts.";
    text.family("m3ring_query_limit_read_total", help, "counter", each(|total| total.read));
    let help = "Queries, counted on each core, that such a limit refused.";
    text.family("m3ring_query_limit_refused_total", help, "counter", each(|total| total.refused));
    let bytes = shared.storage.queries_memory.bytes() as f64;
    let help = "Memory that the results of running queries take, estimated.";
    text.gauge("m3ring_queries_memory_bytes", help, bytes);
    let cache = shared.queries.results.stats();
    let help = "Memory of the kept results of range queries, estimated.";
    text.gauge("m3ring_query_cache_bytes", help, cache.bytes as f64);
    let asked = [
        ("{result=\"found\"}".to_owned(), cache.found as f64),
        ("{result=\"missed\"}".to_owned(), cache.missed as f64),
    ];
    let help = "Range queries by whether some of their steps were kept.";
    text.family("m3ring_query_cache_total", help, "counter", asked);
}

fn process(text: &mut Exposition<'_>) {
    let usage = m3_io::process::usage();
    let seconds = [(String::new(), usage.cpu_seconds)];
    text.family("process_cpu_seconds_total", "User and system time.", "counter", seconds);
    text.gauge("process_open_fds", "Open file descriptors.", usage.open_fds as f64);
    text.gauge("process_max_fds", "Limit of file descriptors.", usage.max_fds as f64);
    let resident = usage.resident_bytes as f64;
    text.gauge("process_resident_memory_bytes", "Memory in RAM.", resident);
    text.gauge("process_virtual_memory_bytes", "Address space.", usage.virtual_bytes as f64);
    text.gauge("process_virtual_memory_max_bytes", "Limit of address space, -1 for none.", -1.0);
    text.gauge("process_start_time_seconds", "Start time in unix seconds.", usage.start_seconds);
}
