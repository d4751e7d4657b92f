//! The table of settings: keys, flag, type, bounds and help text.
//!
//! `--help`, `m3ring config` and `docs/configuration.md` are generated from it. The defaults are
//! those of [`Config::default`].

mod target;

use std::time::Duration;

use m3_metric::limits::{BODY_DECODED_BYTES_MAX, LABEL_LITERAL_BYTES_MAX, LABELS_PER_SERIES_MAX};

use super::{Config, ConfigError, Location, discovery, otlp, prometheus, repair, role, sites};
use target::Target;

const SECOND: Duration = Duration::from_secs(1);
const MILLISECOND: Duration = Duration::from_millis(1);
const MINUTE: Duration = Duration::from_secs(60);
const TEN_MINUTES: Duration = Duration::from_secs(600);
const DAY: Duration = Duration::from_secs(86_400);
/// The longest retention, which also stands for keeping samples forever.
const CENTURY: Duration = Duration::from_secs(100 * 365 * 86_400);
/// About 292 years, the longest duration that 64 bits of nanoseconds can express.
const EVER: Duration = Duration::from_secs(9_223_372_036);

#[derive(Debug)]
pub struct Setting {
    /// The preferred key, followed by aliases from M3 or earlier versions.
    pub names: &'static [&'static str],
    /// The flag without its dashes; empty if there is none.
    pub flag: &'static str,
    /// The help text. It must make sense without those of other settings.
    pub about: &'static str,
    target: Target,
}

impl Setting {
    #[must_use]
    pub fn of_key(key: &str) -> Option<&'static Self> {
        SETTINGS.iter().find(|setting| setting.names.contains(&key))
    }

    /// Whether the setting's main key, as opposed to its aliases, begins with one of `prefixes`.
    pub fn is_under(&self, prefixes: &[&str]) -> bool {
        prefixes.iter().any(|prefix| self.names[0].starts_with(prefix))
    }

    /// Describes the valid values.
    pub fn expected(&self) -> String {
        self.target.expected()
    }

    /// If `text` is a duration or a whole number that is out of bounds, the bound that it exceeds.
    pub(super) fn nearest_bound(&self, text: &str) -> Option<String> {
        self.target.nearest_bound(text)
    }

    /// Whether the value is text, so that `no` and `010` are kept as they are written instead of
    /// being read as a boolean and a number.
    pub(super) const fn is_text(&self) -> bool {
        matches!(
            self.target,
            Target::Path(_)
                | Target::File(_)
                | Target::Files(_)
                | Target::Text(_)
                | Target::Names(_)
        )
    }

    /// Whether a file may give the value as a YAML list.
    pub(super) const fn takes_list(&self) -> bool {
        matches!(
            self.target,
            Target::Cores(_)
                | Target::Addresses(_)
                | Target::Hosts(_)
                | Target::Origins(_)
                | Target::Files(_)
                | Target::Urls(_)
                | Target::Names(_)
        )
    }

    /// The placeholder for the flag's value in `--help`.
    pub const fn placeholder(&self) -> &'static str {
        match &self.target {
            Target::Path(_) => "DIR",
            Target::File(_) => "FILE",
            Target::Address(_) | Target::Listener(_) => "ADDR",
            Target::Addresses(_) => "ADDR,...",
            Target::Policy(_) => "POLICY",
            Target::Space(_) => "BYTES|PERCENT",
            Target::Cores(_) => "LIST",
            Target::Driver(_) => "auto|io_uring|epoll",
            Target::Ack(_) => "durable|buffered",
            Target::Dialect(_) => "auto|prometheus|m3",
            Target::Format(_) => "text|json",
            Target::Level(_) => "LEVEL",
            Target::Flag(_) => "true|false",
            Target::Duration(..) | Target::Shift(_) => "DURATION",
            Target::Size(..) | Target::Rate(..) | Target::Bytes(_) | Target::AutoBytes(_) => {
                "BYTES"
            }
            Target::Count(..)
            | Target::Number(..)
            | Target::OptionalNumber(_)
            | Target::Factor(..) => "NUMBER",
            Target::Steps(_) | Target::OptionalSteps(_) => "STEPS",
            Target::Files(_) => "FILE,...",
            Target::Names(_) => "NAME,...",
            Target::Urls(_) => "URL,...",
            Target::Hosts(_) => "HOST:PORT,...",
            Target::Origins(_) => "ORIGIN,...",
            Target::Text(_) | Target::OneOf(..) | Target::Only(_) => "TEXT",
        }
    }

    /// The value of the setting in `config`, as it would be written in a file.
    #[must_use]
    pub fn value(&self, config: &Config) -> String {
        self.target.print(&mut config.clone())
    }

    /// Parses `text` into `config`. An error calls the setting `key`, as the user wrote it.
    pub(super) fn set(
        &self,
        config: &mut Config,
        key: &str,
        text: &str,
        location: Location,
    ) -> Result<(), ConfigError> {
        let units = match self.target {
            Target::Duration(..) => "; the units are ms, s, m, h, d, w and y",
            _ => "",
        };
        if matches!(self.target, Target::Address(_) | Target::Listener(_)) {
            config.given_addresses.insert(self.names[0]);
        }
        self.target.set(config, text).ok_or_else(|| ConfigError::BadValue {
            location,
            key: key.to_owned(),
            value: text.to_owned(),
            expected: self.expected() + units,
        })
    }
}

/// Builds the table. An entry has its help text as a doc comment, its keys, an optional flag, and a
/// variant of [`Target`] with the field of [`Config`] and the bounds.
macro_rules! settings {
    ($(
        $(#[doc = $about:literal])+
        $($name:literal)|+ $(, flag $flag:literal)? => $kind:ident $arguments:tt;
    )+) => {
        &[$(Setting {
            names: &[$($name),+],
            flag: concat!($($flag)?),
            about: concat!($($about),+).trim_ascii_start(),
            target: target!($kind $arguments),
        }),+]
    };
}

macro_rules! target {
    (Only($value:literal)) => {
        Target::Only($value)
    };
    ($kind:ident($($field:ident).+ $(, $bound:expr)*)) => {
        Target::$kind(|config| &mut config.$($field).+ $(, $bound)*)
    };
}

/// All settings, in the order of `--help`.
pub static SETTINGS: &[Setting] = settings! {
    /// The directory in which the node stores all its data.
    "dataDir" | "db.filesystem.filePathPrefix", flag "data-dir" => Path(data_dir);
    /// How long a standalone node keeps samples, as in 30d; 0s means forever. A namespace that is
    /// created through the API has its own retention.
    "retention" | "storage.tsdb.retention.time", flag "retention" =>
        Duration(retention, Duration::ZERO, CENTURY);
    /// Maximum disk space of a standalone node, as in 500GB, or as in 80% of the file system.
    /// Beyond it the node deletes its oldest blocks, even if they are within their retention.
    "retentionSize", flag "retention.size" => Space(retention_size);
    /// Samples younger than this are never deleted because of retentionSize.
    "retentionSizeKeep" => Duration(retention_size_keep, MINUTE, CENTURY);
    /// The data directory of a stopped Prometheus that this node replaces. At its start the node
    /// imports the samples that it does not have yet, and leaves the directory unchanged. A
    /// recording or alerting rule is not evaluated until the time range that it reads is imported.
    "import.prometheus", flag "import.prometheus" => File(import_prometheus);
    /// What the node does about the remote_write of a prometheus.yml: report it as a problem,
    /// ignore it, or forward all stored samples to its URLs.
    "remoteWrite", flag "remote-write" => OneOf(remote_write, prometheus::remotes::MODES);
    /// Whether /federate adds global.external_labels to the series that lack them. With auto it
    /// adds them if the node starts with scrape jobs and has no coordinator.rpc.remotes.
    "federation.externalLabels" => OneOf(federation_labels, super::FEDERATION_LABELS);
    /// Listen address of the HTTP API and the web UI. By default only this machine can connect, by
    /// IPv4 and IPv6. 0.0.0.0:7201 opens the port to others.
    "coordinator.listenAddress", flag "http.listen" => Address(http_listen);
    /// Listen address of the node's own /metrics. By default it has the host of the API's address.
    "coordinator.metrics.prometheus.listenAddress"
        | "db.metrics.prometheus.listenAddress", flag "metrics.listen" => Address(metrics_listen);
    /// Listen address of an aggregator's endpoints /health, /status (whether it is the leader) and
    /// /resign (hands the leadership to another aggregator). M3 uses port 6001.
    "m3aggregator.http.listenAddress", flag "aggregator.listen" => Listener(aggregator_listen);
    /// File with users, permissions and TLS certificates, in the format of Prometheus' exporters.
    /// Without it, authentication and TLS are off.
    "web.configFile", flag "web.config.file" => File(web_config_file);
    /// Whether remote clients without credentials, and users who are only in basic_auth_users, may
    /// delete series and administer the node.
    "web.enableAdminApi", flag "web.enable-admin-api" => Flag(exposure.has_admin_api);
    /// Whether remote clients without credentials, and users who are only in basic_auth_users, may
    /// reload rule files and scrape jobs.
    "web.enableLifecycle" => Flag(exposure.has_lifecycle);
    /// Whether remote clients without credentials, and users who are only in basic_auth_users, may
    /// write by any protocol but OTLP. With --config.file the default is false.
    "web.enableRemoteWriteReceiver" => Flag(exposure.has_write_receiver);
    /// Whether remote clients without credentials, and users who are only in basic_auth_users, may
    /// write by OTLP. With --config.file the default is false.
    "web.enableOtlpReceiver" => Flag(exposure.has_otlp_receiver);
    /// File with relabeling rules for all writes, in the format of Prometheus'
    /// metric_relabel_configs. A change takes effect within seconds.
    "relabel.configFile", flag "relabel.config.file" => File(relabel_config_file);
    /// The CPUs to run on, one worker thread each: a list such as 0-3,8, not a count. The default
    /// is all that the process may use, up to the CPU quota of its cgroup.
    "io.cores", flag "cores" => Cores(cores);
    /// The number of worker threads; 0 means one for each CPU. With fewer threads than CPUs, the
    /// CPUs are chosen at random unless io.cores names them. With more, threads share CPUs, which
    /// is slower.
    "io.workers", flag "io.workers" => Count(workers, 0, 1024);
    /// The I/O backend; auto uses io_uring if the kernel allows it, and epoll otherwise.
    "io.driver", flag "io.driver" => Driver(io_driver);
    /// When a write is acknowledged: durable after the commit log (WAL) is synced to disk; buffered
    /// before that, so a crash can lose the latest writes.
    "commitlog.ack" | "db.commitlog.ack", flag "commitlog.ack" => Ack(ack);
    /// Whether a durable commit log uses direct I/O (O_DIRECT, O_DSYNC) on ext4, XFS, btrfs and
    /// f2fs. Otherwise it is written through the page cache and synced.
    "commitlog.direct" | "db.commitlog.direct", flag "commitlog.direct" => Flag(direct);
    /// Rate of commit log (WAL) syncs above which a node with three or more worker threads delays
    /// writes, so that several writes share one sync. A write is delayed by at most 250ms, and by
    /// at most a quarter of the time that its connection was idle before it, so busy senders can
    /// still exceed the rate. 0 disables the delay.
    "commitlog.syncsPerSecond", flag "commitlog.syncsPerSecond"
        => Count(syncs_per_second, 0, 1_000_000);
    /// Size of a worker thread's commit log (WAL), not counting labels, at which its samples are
    /// flushed to block files. With four or more threads, each thread's threshold is twice this
    /// size divided by the number of threads, but at least 8MiB. The threshold rises to this size
    /// per million of the thread's active series, as far as `memory.limit` allows. A higher value
    /// means fewer flushes, but a longer start after a crash, which replays about ten million
    /// samples per second.
    "commitlog.flushBytes", flag "commitlog.flushBytes" => Size(flush_bytes, 1 << 16, 1 << 40);
    /// Period in which every block file is read once to detect corruption; 0s disables it.
    "blocks.scrubEvery", flag "blocks.scrubEvery" => Duration(scrub_every, Duration::ZERO, EVER);
    /// How long expired data, deleted namespaces and shards that have moved to other nodes stay on
    /// disk. During that time you can get expired data back by raising the retention or correcting
    /// the clock, and a deleted namespace by creating it again. The data is deleted earlier if the
    /// disk is nearly full; 0s deletes it at once.
    "blocks.freeAfter", flag "blocks.freeAfter" => Duration(free_after, Duration::ZERO, EVER);
    /// The longest time range that one file covers when old blocks are merged on disk. Merging
    /// makes long queries faster. A merged file covers at most a tenth of the retention, and is
    /// deleted only when all of it has expired. 0s disables merging.
    "blocks.periodMax", flag "blocks.periodMax" =>
        Duration(period_max, Duration::ZERO, crate::PERIOD_MAX);
    /// Object storage for old blocks: s3://BUCKET/PREFIX. The endpoint and credentials are found as
    /// the AWS tools find them. Once a block has moved there, the bucket has the only copy of its
    /// samples. Empty keeps all blocks on the local disk.
    "blocks.bucket.url", flag "bucket" => Text(bucket.url);
    /// The age at which blocks move from the local disk to the bucket. They move in groups that
    /// cover a period of time, and the age counts from the end of that period.
    "blocks.bucket.after", flag "blocks.bucket.after" =>
        Duration(bucket.after, Duration::ZERO, CENTURY);
    /// Size of the disk cache for data from the bucket; 0 disables it. It shrinks if the disk is
    /// nearly full.
    "blocks.bucket.cacheBytes", flag "blocks.bucket.cacheBytes" =>
        Bytes(bucket.cache_bytes);
    /// Maximum number of reads from the bucket that the node's queries have in flight.
    "blocks.bucket.concurrency", flag "blocks.bucket.concurrency" =>
        Count(bucket.concurrency, 1, 10_000);
    /// Rate limit for uploads, rewrites and downloads of objects; 0 means no limit.
    "blocks.bucket.bytesPerSecond", flag "blocks.bucket.bytesPerSecond" =>
        Rate(bucket.bytes_per_second, 0, 1 << 40);
    /// How long a file (object) stays in the bucket after garbage collection has found that no
    /// node and no backup needs it.
    "blocks.bucket.deleteAfter", flag "blocks.bucket.deleteAfter" =>
        Duration(bucket.delete_after, SECOND, CENTURY);
    /// Destination of scheduled backups: a directory or s3://BUCKET/PREFIX, with credentials found
    /// as the AWS tools find them. Empty disables scheduled backups.
    "backup.to" => Text(backup.to);
    /// Interval between scheduled backups.
    "backup.every" => Duration(backup.every, MINUTE, EVER);
    /// Number of most recent backups that are kept when old backups are removed (pruned).
    "backup.keep", flag "backup.keep" => Count(backup.keep, 1, 100_000);
    /// Backups younger than this are not pruned (removed), even if there are more than
    /// backup.keep.
    "backup.keepFor", flag "backup.keepFor" => Duration(backup.keep_for, Duration::ZERO, EVER);
    /// Read rate limit for backups of a running node, which protects write latency; 0 means no
    /// limit.
    "backup.bytesPerSecond", flag "backup.bytesPerSecond" =>
        Rate(backup.bytes_per_second, 0, 1 << 40);
    /// Whether backups copy the old blocks that are in object storage, so that a restore does not
    /// need the bucket.
    "backup.withObjects" => Flag(backup.with_objects);
    /// Format of the server log.
    "logging.encoding"
        | "coordinator.logging.encoding"
        | "db.logging.encoding", flag "log.format" => Format(log_format);
    /// The lowest severity that is logged.
    "logging.level" | "coordinator.logging.level" | "db.logging.level", flag "log.level" =>
        Level(log_level);
    /// Resident memory at which writes wait and then get 503, and queries fail. 0 means 90% of the
    /// cgroup's or the machine's memory, or a smaller share if there is less than 1 GiB.
    "memory.limit" => Size(memory_limit, 0, 1 << 50);
    /// Limit on the estimated memory of all running queries' results; a query beyond it gets 429.
    /// With 0, only memory.limit applies.
    "memory.queriesLimit" => Bytes(query.memory_of_all_max);
    /// Size of the cache for range query results; 0 disables it. With auto it is 1/32 of the memory
    /// limit, from 32 MiB to 4 GiB.
    "memory.queryCache" => AutoBytes(query.results_bytes_max);
    /// Cardinality limit: the maximum number of series in memory per namespace. Samples of further
    /// series are rejected with 429 (vmagent gets 400 or 409). 0 means no limit.
    "limits.seriesPerNamespaceMax" => Number(series_per_namespace_max, 0, u64::MAX);
    /// Number of most recent exemplars that the node keeps; 0 disables exemplars.
    "limits.exemplarsMax" | "storage.exemplars.max_exemplars" =>
        Count(exemplars_max, 0, 100_000_000);
    /// Maximum number of labels of a new series; more are rejected with 400.
    "limits.labelsPerSeriesMax" => Count(labels.count, 1, LABELS_PER_SERIES_MAX);
    /// Maximum length of a label name in a new series; a longer one is rejected with 400.
    "limits.labelNameBytesMax" => Size(labels.name_bytes, 1, LABEL_LITERAL_BYTES_MAX);
    /// Maximum length of a label value in a new series; a longer one is rejected with 400.
    "limits.labelValueBytesMax" => Size(labels.value_bytes, 1, LABEL_LITERAL_BYTES_MAX);
    /// An additional listen address for OTLP, usually with port 4317. It has the same TLS settings
    /// and users as the HTTP API, whose own address also accepts OTLP over gRPC.
    "otlp.grpcListenAddress", flag "otlp.listen" => Listener(otlp.grpc_listen);
    /// What happens to OTLP points with delta temporality: store keeps them in series that are
    /// labeled as deltas, and reject rejects them. auto is like store, except that with
    /// coordinator.query.prometheus.startTimestamps, delta counters and classic histograms become
    /// ordinary counters that reset at every point.
    "otlp.delta" => OneOf(otlp.deltas, otlp::DELTA_POLICIES);
    /// OTLP resource attributes from which the label instance is built if service.instance.id is
    /// missing. With auto, the host.name and process.pid that an SDK reports are used, but only for
    /// requests over gRPC or to /v1/metrics.
    "otlp.instanceAttributes" => Names(otlp.instance_attributes);
    /// Whether OTLP names get underscores in place of dots, and suffixes for their unit and type.
    /// The values are those of Prometheus. auto is like UnderscoreEscapingWithSuffixes, but
    /// accepts an attribute whose name has no ASCII letter or digit, as a label whose name consists
    /// of underscores, instead of rejecting the data point.
    "otlp.translation_strategy" => OneOf(otlp.strategy, otlp::STRATEGIES);
    /// OTLP resource attributes that become labels of all the resource's series.
    "otlp.promoteResourceAttributes" | "otlp.promote_resource_attributes" => Names(otlp.promoted);
    /// Whether all OTLP resource attributes become labels of all the resource's series.
    "otlp.promote_all_resource_attributes" => Flag(otlp.promotes_all);
    /// OTLP resource attributes that otlp.promote_all_resource_attributes does not turn into
    /// labels. They stay in target_info.
    "otlp.ignore_resource_attributes" => Names(otlp.ignored);
    /// Whether target_info also has service.name, service.namespace and service.instance.id.
    "otlp.keep_identifying_resource_attributes" => Flag(otlp.keeps_identifying);
    /// Whether every OTLP series gets labels for its instrumentation scope. If false, only series
    /// that would otherwise collide get them.
    "otlp.promoteScopeMetadata" | "otlp.promote_scope_metadata" => Flag(otlp.promotes_scopes);
    /// Whether OTLP histograms with explicit bounds become native histograms with custom buckets.
    "otlp.convert_histograms_to_nhcb" => Flag(otlp.converts_histograms);
    /// Whether a label name that is translated from an OTLP attribute gets the prefix key if it
    /// begins with one underscore: _a becomes key_a.
    "otlp.label_name_underscore_sanitization" => Flag(otlp.prefixes_underscore);
    /// Whether a label name that is translated from an OTLP attribute may have several underscores
    /// in a row. If false, a..b becomes a_b instead of a__b.
    "otlp.label_name_preserve_multiple_underscores" => Flag(otlp.keeps_underscores);
    /// The name of a label, as in db, that is set to the database or bucket of an InfluxDB write.
    /// If it is empty, series that differ only in their database are merged.
    "influx.databaseLabel" => Text(influx_database_label);
    /// Whether Prometheus HA pairs are deduplicated: the samples of only one replica are stored,
    /// without the replica label.
    "ha.enabled", flag "ha.enabled" => Flag(ha.is_enabled);
    /// Comma-separated labels that identify an HA pair. A series needs at least one of them.
    "ha.clusterLabels", flag "ha.clusterLabels" => Text(ha.cluster_labels);
    /// Comma-separated labels that name a replica of an HA pair. The first of them that a series
    /// has gives the replica's name. All of them are removed before the series is stored.
    "ha.replicaLabels", flag "ha.replicaLabels" => Text(ha.replica_labels);
    /// How long the Prometheus of an HA pair whose samples are stored may send nothing before the
    /// other one takes over. It should be at least twice the scrape interval.
    "ha.failoverTimeout", flag "ha.failoverTimeout" =>
        Duration(ha.failover_timeout, Duration::from_secs(1), DAY);
    /// Maximum number of HA pairs per tenant. Users without a tenant share one such limit. The
    /// samples of further pairs are rejected with 400.
    "ha.pairsMax", flag "ha.pairsMax" => Count(ha.pairs_max, 1, 2000);
    /// The label whose values are the tenants. Series without it belong to the tenant anonymous.
    /// If it is empty, there are no limits or usage figures by tenant.
    "tenants.label", flag "tenants.label" => Text(tenants.label);
    /// Whether the header X-Scope-OrgID names the tenant of a request. Without tenants.label, a
    /// request that names a tenant is rejected. If false, the header is ignored.
    "tenants.header", flag "tenants.header" => Flag(tenants.has_header);
    /// A file with the limits of tenants, in the form of Mimir's overrides. It is reloaded when it
    /// changes.
    "tenants.file", flag "tenants.file" => File(tenants.file);
    /// Whether the limits of tenants are enforced. If false, what exceeds a limit is only counted.
    /// The key enforce in tenants.file takes precedence.
    "tenants.enforce", flag "tenants.enforce" => Flag(tenants.is_enforced);
    /// Maximum number of tenants with active series. The samples of further ones are rejected with
    /// 400, unless tenants.file lists them.
    "tenants.max", flag "tenants.max" => Count(tenants.max, 1, 100_000);
    /// How long after its last sample a series still counts as one of its tenant's active series.
    "tenants.activeWindow" => Duration(tenants.active_window, Duration::from_secs(10), DAY);
    /// Files with recording and alerting rules, in addition to rule_files. They may have
    /// wildcards.
    "ruler.files", flag "rules" => Files(ruler.more_files);
    /// Alertmanagers that get all alerts, in addition to alerting.alertmanagers.
    "ruler.alertmanagers", flag "alertmanager" => Urls(ruler.more_alertmanagers);
    /// The URL at which people reach the web UI, for the links in alerts. If it is empty, the links
    /// have the name of the machine.
    "ruler.externalUrl" => Text(ruler.external_url);
    /// The time after which a firing alert is sent to the Alertmanagers again.
    "ruler.resendDelay" => Duration(ruler.resend_delay, SECOND, DAY);
    /// The longest outage after which alerts keep their state and missed evaluations of recording
    /// rules are backfilled. It is also how long the alerts of a failing rule keep firing.
    "ruler.outageTolerance" => Duration(ruler.outage_tolerance, SECOND, DAY);
    /// Maximum number of rule groups that a worker thread evaluates at a time. An evaluation that
    /// has run for 100ms no longer counts, so that slow groups do not delay others.
    "ruler.concurrency" => Count(ruler.concurrency, 1, 1024);
    /// Maximum number of scrapes that a worker thread runs at a time. A scrape that has run for
    /// 100ms no longer counts, so that slow targets do not delay others.
    "scrape.concurrency" => Count(scrape.concurrency, 1, 100_000);
    /// Memory for buffering scrapes that cannot be stored yet, for example while a cluster has no
    /// quorum. When it is full, the oldest scrapes are dropped.
    "scrape.bufferBytes" => Size(scrape.buffer_bytes, 1, 1 << 40);
    /// The file prometheus.yaml.gz that the Prometheus operator writes. Its jobs, rule files and
    /// Alertmanagers are added to the node's. A change takes effect within seconds.
    "operator.configFile", flag "operator.config.file" => File(operator.file);
    /// The Kubernetes namespaces whose ServiceMonitors and other objects may use the node's service
    /// account token and its other files as credentials. * stands for all namespaces.
    "operator.trustedNamespaces" => Names(operator.trusted_namespaces);
    /// The default evaluation interval of rule groups, and the default step of subqueries.
    "global.evaluation_interval" => Duration(query.evaluation_interval, SECOND, DAY);
    /// How far in the past rules are evaluated, to give samples time to arrive. A group's
    /// query_offset overrides it.
    "global.rule_query_offset" => Duration(ruler.query_offset, Duration::ZERO, DAY);
    /// Further listen addresses of the HTTP API and the web UI.
    "http.moreListenAddresses" => Addresses(more_http_listen);
    /// A path prefix, as in /metrics-eu, under which the HTTP API and the web UI are served in
    /// addition to their usual paths. If it is empty, the path of ruler.externalUrl is used.
    "http.routePrefix" => Text(route_prefix);
    /// Origins whose web pages may write, delete and administer through a browser, besides the
    /// node's own.
    "http.allowedOrigins", flag "http.allowedOrigins" => Origins(allowed_origins);
    /// A regular expression for the origins whose web pages may read, besides the node's own. It
    /// must match the whole origin.
    "http.corsOrigin" => Text(cors_origin);
    /// Maximum size of a request line and its headers; a larger request gets 431.
    "http.headBytesMax" => Size(http.head_bytes, 1 << 10, 1 << 20);
    /// Maximum size of a request body before decompression; a larger one gets 413.
    "http.bodyBytesMax" => Size(http.body_bytes, 1 << 10, 1 << 30);
    /// Maximum size of a request body after decompression; a larger one gets 413.
    "http.bodyDecodedBytesMax" => Size(body_decoded_bytes_max, 1 << 10, BODY_DECODED_BYTES_MAX);
    /// Maximum number of HTTP connections per worker thread; a further one gets 503.
    "http.connectionsMax" => Count(http.connections, 1, 1_000_000);
    /// Time limit for a client to send a request line and its headers.
    "http.headTimeout" => Duration(http.head_timeout, MILLISECOND, DAY);
    /// Time limit for a client to send a request body of any size.
    "http.bodyTimeout" => Duration(http.body_timeout, MILLISECOND, DAY);
    /// Minimum average rate at which a client must send a request body; a slower one gets 408.
    "http.bodyBytesPerSecondMin" => Rate(http.body_bytes_per_second, 1, 1 << 30);
    /// How much time a request body may fall behind http.bodyBytesPerSecondMin before the request
    /// gets 408.
    "http.bodyGrace" => Duration(http.body_grace, MILLISECOND, DAY);
    /// How long an HTTP connection may be idle between requests.
    "http.idleTimeout" => Duration(http.idle_timeout, MILLISECOND, DAY);
    /// How long a client may stall while reading a response. The whole response must be read within
    /// http.bodyTimeout.
    "http.writeTimeout" => Duration(http.write_timeout, MILLISECOND, DAY);
    /// How long a shutdown waits for requests in progress.
    "http.drainTimeout" => Duration(http.drain_timeout, Duration::ZERO, DAY);
    /// TCP and UDP listen address for the carbon (Graphite) plaintext protocol.
    "coordinator.carbon.ingester.listenAddress" => Listener(carbon.listen);
    /// TCP listen address for the carbon (Graphite) pickle protocol. Carbon itself uses port 2004.
    "coordinator.carbon.ingester.pickleListenAddress" => Listener(carbon.pickle_listen);
    /// Whether carbon paths with extra dots or invalid characters are cleaned up instead of
    /// rejected.
    "coordinator.carbon.ingester.rewrite.cleanup" => Flag(carbon.cleanup);
    /// The step of Graphite queries over unaggregated data. Set it to the interval at which samples
    /// are sent. An aggregated namespace has the step of its resolution.
    "coordinator.carbon.step" => Duration(graphite.step, SECOND, DAY);
    /// Whether Graphite queries assume that an aggregated namespace that receives all metrics has
    /// every path, and skip the coarser namespaces. If false, they also look for each path in
    /// those.
    "coordinator.carbon.aggregateNamespacesAllData" => Flag(graphite.has_all_data);
    /// Whether a backslash in a string of a Graphite target escapes any character, not only quotes.
    "coordinator.carbon.compileEscapeAllNotOnlyQuotes" => Flag(graphite.engine.escape_all);
    /// Whether Graphite's find lists a path twice if it is both a series (a leaf) and the prefix
    /// of longer paths (a branch). If false, the path is listed only as a branch.
    "coordinator.carbon.findResultsIncludeBothExpandableAndLeaf" => Flag(graphite.finds_both);
    /// Whether a Graphite series begins with the step that contains the query's from time, instead
    /// of the next step.
    "coordinator.carbon.renderPartialStart" => Flag(graphite.engine.render_partial_start);
    /// Whether a Graphite series gets a point for the last, incomplete step if the time range is
    /// not a whole number of steps.
    "coordinator.carbon.renderPartialEnd" => Flag(graphite.engine.render_partial_end);
    /// Whether a Graphite series that has only nulls is rendered in JSON with its null points,
    /// instead of with an empty list.
    "coordinator.carbon.renderSeriesAllNaNs" => Flag(graphite.renders_all_nulls);
    /// Moves the start of every Graphite fetch later by this time, or earlier if negative.
    "coordinator.carbon.shiftTimeStart" => Shift(graphite.engine.shift_time_start_ms);
    /// Moves the end of every Graphite fetch later by this time, or earlier if negative.
    "coordinator.carbon.shiftTimeEnd" => Shift(graphite.engine.shift_time_end_ms);
    /// Moves the start of every Graphite fetch later by this many steps, or earlier if negative.
    "coordinator.carbon.shiftStepsStart" => Steps(graphite.engine.shift_steps_start);
    /// Moves the end of every Graphite fetch later by this many steps, or earlier if negative.
    "coordinator.carbon.shiftStepsEnd" => Steps(graphite.engine.shift_steps_end);
    /// Replaces shiftStepsStart if a Graphite fetch starts at a multiple of its step.
    "coordinator.carbon.shiftStepsStartWhenAtResolutionBoundary" =>
        OptionalSteps(graphite.engine.shift_steps_start_when_at_boundary);
    /// Replaces shiftStepsEnd if a Graphite fetch ends at a multiple of its step.
    "coordinator.carbon.shiftStepsEndWhenAtResolutionBoundary" =>
        OptionalSteps(graphite.engine.shift_steps_end_when_at_boundary);
    /// Replaces shiftStepsStart if only the end of a Graphite fetch is a multiple of its step.
    "coordinator.carbon.shiftStepsStartWhenEndAtResolutionBoundary" =>
        OptionalSteps(graphite.engine.shift_steps_start_when_end_at_boundary);
    /// Replaces shiftStepsEnd if only the start of a Graphite fetch is a multiple of its step.
    "coordinator.carbon.shiftStepsEndWhenStartAtResolutionBoundary" =>
        OptionalSteps(graphite.engine.shift_steps_end_when_start_at_boundary);
    /// TCP and UDP listen address for StatsD and DogStatsD. The usual port is 8125.
    "coordinator.statsd.listenAddress" => Listener(statsd.listen);
    /// Interval at which StatsD metrics are aggregated into samples.
    "coordinator.statsd.flushInterval" => Duration(statsd.flush_every, SECOND, DAY);
    /// Whether StatsD counters are cumulative, as rate() and increase() expect. If false, each
    /// sample is the sum of one interval.
    "coordinator.statsd.cumulativeCounters" => Flag(statsd.cumulative_counters);
    /// How long an idle StatsD gauge or counter repeats its last value before it is reset; at least
    /// three flush intervals.
    "coordinator.statsd.expireAfter" => Duration(statsd.expire_after, SECOND, DAY);
    /// Storage policy of the aggregated namespace for StatsD metrics. With none they go to the
    /// unaggregated namespace, where downsampling rules apply.
    "coordinator.statsd.policy" => Policy(statsd.policy);
    /// TCP listen address for m3msg, the protocol by which M3's aggregators send their downsampled
    /// values. The usual port is 7507.
    "coordinator.ingest.m3msg.server.listenAddress" => Listener(m3msg.listen);
    /// M3's TLS mode for the m3msg listener. The listener does not support TLS, so with enforced it
    /// is not opened.
    "coordinator.ingest.m3msg.server.tls.mode" => OneOf(m3msg.tls_mode, super::m3msg::TLS_MODES);
    /// Whether queries between sites are enabled. If false, the node ignores
    /// coordinator.rpc.listenAddress and coordinator.rpc.remotes.
    "coordinator.rpc.enabled" => Flag(sites.is_enabled);
    /// Listen address for queries from other sites (data centers). It has the TLS settings and
    /// users of the HTTP API, and serves only this site's data. M3 uses port 7202.
    "coordinator.rpc.listenAddress" => Listener(sites.listen);
    /// Whether a query fails or only warns when a remote site fails, for remotes that set no
    /// errorBehavior of their own. With auto it fails if the remote is configured with url, and
    /// warns if it has only M3's remoteListenAddresses.
    "coordinator.rpc.errorBehavior" => OneOf(sites.error_behavior, sites::BEHAVIORS);
    /// Whether queries, remote read, federation and series searches read this site (local_only),
    /// the remote sites (remote_only), both (allow_all) or neither (allow_none).
    "coordinator.filter.read" => OneOf(sites.read_filter, sites::FILTERS);
    /// Whether requests for label names and values read this site (local_only), the remote sites
    /// (remote_only), both (allow_all) or neither (allow_none).
    "coordinator.filter.completeTags" => OneOf(sites.tags_filter, sites::FILTERS);
    /// Whether the HTTP API accepts writes: remote_only and allow_none reject them, and the other
    /// values store them at this site. Writes never go to coordinator.rpc.remotes.
    "coordinator.filter.write" => OneOf(sites.write_filter, sites::FILTERS);
    /// Interval at which stored samples are forwarded to the remote write targets. A sample is sent
    /// one to two intervals after its timestamp.
    "coordinator.writeForwarding.promRemoteWrite.interval"
        => Duration(sites.forwarding.interval, MILLISECOND.saturating_mul(100), TEN_MINUTES);
    /// Timeout of one request to a forwarding target.
    "coordinator.writeForwarding.promRemoteWrite.timeout"
        => Duration(sites.forwarding.timeout, Duration::ZERO, DAY);
    /// Maximum number of concurrent requests of a node to one forwarding target; with 0 the node
    /// chooses.
    "coordinator.writeForwarding.promRemoteWrite.maxConcurrency"
        => Count(sites.forwarding.concurrency_max, 0, 1_000_000);
    /// The pause before a failed request to a forwarding target is first repeated.
    "coordinator.writeForwarding.promRemoteWrite.retry.initialBackoff"
        => Duration(sites.forwarding.backoff_initial, Duration::ZERO, DAY);
    /// The factor by which the pause grows with each further failure of a forwarding target.
    "coordinator.writeForwarding.promRemoteWrite.retry.backoffFactor"
        => Factor(sites.forwarding.backoff_factor, 1.0, 100.0);
    /// The longest pause between two attempts to reach a forwarding target.
    "coordinator.writeForwarding.promRemoteWrite.retry.maxBackoff"
        => Duration(sites.forwarding.backoff_max, Duration::ZERO, DAY);
    /// Timeout of a query that does not set its own.
    "coordinator.query.timeout" => Duration(query.timeout, MILLISECOND, DAY);
    /// Number of queries that each worker thread runs at a time for the HTTP connections that it
    /// serves. It is divided evenly among the clients or tenants that have queries running.
    /// Further queries wait in a queue. 0 chooses 4 to 16, depending on the number of worker
    /// threads.
    "coordinator.query.concurrency" => Count(query.concurrency, 0, 100_000);
    /// How long queries wait under overload. Once a client's queue has not been empty for this
    /// long, its new queries get 429 if they would have to wait longer than this.
    "coordinator.query.queueDelay" => Duration(query.queue_delay, MILLISECOND, DAY);
    /// Queries that take longer than this are logged as slow; 0s means 1s.
    "coordinator.middleware.logging.threshold" => Duration(query.slow_after, Duration::ZERO, DAY);
    /// Turns off the logging of slow queries.
    "coordinator.middleware.logging.disabled" => Flag(query.slow_unlogged);
    /// How far back an instant selector looks for a sample (Prometheus' lookback delta).
    "coordinator.lookbackDuration" => Duration(query.lookback, SECOND, EVER);
    /// Maximum number of samples that a query holds in memory at once.
    "coordinator.query.prometheus.maxSamplesPerQuery" => Number(query.samples_max, 1, u64::MAX);
    /// Whether PromQL has the semantics of Prometheus or of M3. auto uses Prometheus', except in
    /// namespaces that were created through M3's API without the option promqlDialect.
    "coordinator.query.dialect", flag "query.dialect" => Dialect(query.dialect);
    /// Whether functions that keep the meaning of a value, like max_over_time, keep the metric
    /// name, as in VictoriaMetrics.
    "coordinator.query.keepMetricNames", flag "query.keepMetricNames" =>
        Flag(query.keeps_metric_names);
    /// Whether metric names are removed only at the end of a query, so that label_replace and by
    /// (__name__) can still use them after a function like rate().
    "coordinator.query.prometheus.delayedNameRemoval" => Flag(query.delays_names);
    /// Whether the start timestamps of counters are stored, and used by rate() and increase().
    "coordinator.query.prometheus.startTimestamps" => Flag(query.uses_starts);
    /// Maximum number of series that a query fetches; 0 means no limit. With the value none the
    /// limit is 100,000, except that queries with an aggregation have no limit in the prometheus
    /// dialect.
    "coordinator.limits.perQuery.maxFetchedSeries" => OptionalNumber(query.series_max);
    /// Maximum number of index entries that a query matches, where each series counts once for
    /// each block that is read; 0 means no limit.
    "coordinator.limits.perQuery.maxFetchedDocs" => Number(query.docs_max, 0, u64::MAX);
    /// Maximum time range that a query fetches; 0s means no limit.
    "coordinator.limits.perQuery.maxFetchedRange" =>
        Duration(query.range_max, Duration::ZERO, EVER);
    /// Whether a query that would fetch more than a limit allows is rejected. If false, it returns
    /// a partial result with a warning.
    "coordinator.limits.perQuery.requireExhaustive" => Flag(query.require_exhaustive);
    /// Limit on the estimated memory of one query's results; 0 means no limit.
    "coordinator.limits.perQuery.maxMemoryBytes" => Bytes(query.memory_max);
    /// Maximum number of requests to the bucket that one query makes on a node; 0 means no limit.
    "coordinator.limits.perQuery.maxBucketRequests" =>
        Count(bucket.requests_per_query_max, 0, 100_000_000);
    /// Maximum number of metric names in the response header M3-Metric-Stats, which counts the
    /// series that a query has read for each name.
    "coordinator.limits.perQuery.maxMetricMetadataStats" =>
        Number(query.metric_stats_max, 0, 10_000);
    /// Whether /api/v1/labels requires the parameters start and end.
    "coordinator.query.requireLabelsEndpointStartEndTime" => Flag(query.labels_need_range);
    /// Whether /api/v1/series requires the parameters start and end.
    "coordinator.query.requireSeriesEndpointStartEndTime" => Flag(query.series_need_range);
    /// The default query engine. Accepted for compatibility with M3.
    "coordinator.query.defaultEngine" => Only("prometheus");
    /// The label that holds the metric name. Accepted for compatibility with M3.
    "coordinator.tagOptions.metricName" => Only("__name__");
    /// The label that holds a histogram bucket's upper bound. Accepted for compatibility with M3.
    "coordinator.tagOptions.bucketName" => Only("le");
    /// Whether a series may have a label name twice. Accepted for compatibility with M3.
    "coordinator.tagOptions.allowTagNameDuplicates" => Only("false");
    /// Whether a series may have a label with an empty value. Accepted for compatibility with M3.
    "coordinator.tagOptions.allowTagValueEmpty" => Only("false");
    /// Maximum number of series that all queries together match per lookback period, where a
    /// series counts once for each block; 0 means no limit.
    "db.limits.maxRecentlyQueriedSeriesBlocks.value" =>
        Number(query.recent.blocks.value, 0, u64::MAX);
    /// Period after which the count for db.limits.maxRecentlyQueriedSeriesBlocks.value is reset.
    "db.limits.maxRecentlyQueriedSeriesBlocks.lookback" =>
        Duration(query.recent.blocks.lookback, MILLISECOND, EVER);
    /// Maximum number of bytes that all queries together read from disk per lookback period; 0
    /// means no limit.
    "db.limits.maxRecentlyQueriedSeriesDiskBytesRead.value" => Bytes(query.recent.disk_bytes.value);
    /// Period after which the count of bytes that queries read from disk is reset.
    "db.limits.maxRecentlyQueriedSeriesDiskBytesRead.lookback" =>
        Duration(query.recent.disk_bytes.lookback, MILLISECOND, EVER);
    /// Maximum number of series that all queries together read per lookback period; 0 means no
    /// limit.
    "db.limits.maxRecentlyQueriedSeriesDiskRead.value" =>
        Number(query.recent.series.value, 0, u64::MAX);
    /// Period after which the count of series that queries read is reset.
    "db.limits.maxRecentlyQueriedSeriesDiskRead.lookback" =>
        Duration(query.recent.series.lookback, MILLISECOND, EVER);
    /// Maximum number of label names and values that all queries together list per lookback period;
    /// 0 means no limit.
    "db.limits.maxRecentlyQueriedMetadata.value" =>
        Number(query.recent.metadata.value, 0, u64::MAX);
    /// Period after which the count of label names and values that queries listed is reset.
    "db.limits.maxRecentlyQueriedMetadata.lookback" =>
        Duration(query.recent.metadata.lookback, MILLISECOND, EVER);
    /// The node's role in a cluster: storage holds shards, coordinator serves writes and queries,
    /// all does both, and aggregator downsamples for the other nodes. With auto, the sections of
    /// the configuration decide: db and coordinator mean all, only db means storage,
    /// coordinator.clusters without db means coordinator, and a file of M3's aggregator means
    /// aggregator.
    "role", flag "role" => OneOf(role.word, role::WORDS);
    /// How long an aggregator (a node that downsamples for the others) keeps its copy of the raw
    /// samples; it always keeps at least three downsampling windows. Writing or deleting samples
    /// older than this no longer changes the downsampled values.
    "aggregator.inputRetention" | "m3aggregator.aggregator.inputRetention" =>
        Duration(input_retention, MINUTE, EVER);
    /// Listen address for the other nodes of a cluster. Any but a loopback address requires
    /// tls_cluster_config or peers.allowPlaintext. A standalone node does not listen on it, and
    /// only shows the port in its placement.
    "db.listenAddress" => Address(node_listen);
    /// Whether the nodes of a cluster may connect without TLS. Whoever reaches db.listenAddress can
    /// then read, write and delete. With tls_cluster_config, a node uses TLS where the other can.
    "peers.allowPlaintext", flag "peers.allowPlaintext" => Flag(allows_plaintext_peers);
    /// Whether the node is standalone (m3db_single_node) or part of a cluster with its placement
    /// and namespaces in etcd (m3db_cluster). With config, the keys under db.discovery.config
    /// decide, as in M3.
    "db.discovery.type" =>
        OneOf(discovery.kind, &[discovery::STANDALONE, discovery::CLUSTER, discovery::LONG]);
    /// The cluster's environment. Clusters with different environments can share an etcd.
    "db.discovery.m3dbCluster.env" | "db.discovery.config.service.env" =>
        Text(discovery.environment);
    /// A name under which, together with env, the cluster is stored in etcd. Admin requests use it
    /// unless they have the header Cluster-Zone-Name.
    "db.discovery.m3dbCluster.zone" | "db.discovery.config.service.zone" => Text(discovery.zone);
    /// The addresses of the etcd members.
    "db.discovery.m3dbCluster.endpoints" => Hosts(discovery.endpoints);
    /// The client certificate for TLS to etcd.
    "db.discovery.m3dbCluster.tls.crtPath" => File(discovery.tls.certificate);
    /// The private key of the client certificate for etcd.
    "db.discovery.m3dbCluster.tls.keyPath" => File(discovery.tls.key);
    /// The CA certificates that verify etcd's server certificate.
    "db.discovery.m3dbCluster.tls.caCrtPath" => File(discovery.tls.authority);
    /// The user name for authentication to etcd.
    "db.discovery.m3dbCluster.auth.username" => Text(discovery.login.username);
    /// The file with the password for authentication to etcd.
    "db.discovery.m3dbCluster.auth.passwordFile" => File(discovery.login.password_file);
    /// How many replicas of each shard must have synced a write before it is acknowledged.
    "db.client.writeConsistencyLevel" =>
        OneOf(client.write_level, &["none", "one", "majority", "all"]);
    /// How many replicas of each shard a query reads. The unstrict levels accept fewer, with a
    /// warning.
    "db.client.readConsistencyLevel" => OneOf(
        client.read_level,
        &["none", "one", "unstrict_majority", "majority", "unstrict_all", "all"]
    );
    /// When a query also reads the samples of a second replica. With the value journal it does so
    /// only if the first replica may lack some samples, and with the value raw it always does.
    "db.client.readMerge" => OneOf(client.read_merge, &["journal", "raw"]);
    /// How long a write waits for the replicas on other nodes.
    "db.client.writeTimeout" => Duration(client.write_timeout, MILLISECOND, DAY);
    /// The longest that a query waits for a replica before it also reads other replicas.
    "db.client.fetchTimeout" => Duration(client.fetch_timeout, MILLISECOND, DAY);
    /// Whether replicas periodically compare all their blocks and repair differences. They catch up
    /// on missed writes even without it.
    "db.repair.enabled" => Flag(repair.is_enabled);
    /// Whether repair fixes differences between replicas (the value default) or only counts them
    /// (only_compare).
    "db.repair.type" => OneOf(repair.kind, repair::TYPES);
    /// Pause between two repair passes over all blocks; 0s means the default.
    "db.repair.checkInterval" => Duration(repair.interval, Duration::ZERO, EVER);
    /// The longest pause that repair makes after reading a block from disk.
    "db.repair.throttle" => Duration(repair.throttle, Duration::ZERO, EVER);
    /// Rate limit for fetching missing data from other replicas; 0 means no limit.
    "db.bootstrap.peers.streamBytesPerSecondMax" => Rate(repair.rate_max, 0, 1 << 40);
    /// Where the node gets its ID. The placement, which assigns a cluster's shards to nodes, names
    /// the node by that ID.
    "db.hostID.resolver" => OneOf(host.resolver, &["config", "hostname", "environment", "file"]);
    /// The node's ID, if db.hostID.resolver is config.
    "db.hostID.value" => Text(host.id);
    /// The environment variable with the node's ID, if db.hostID.resolver is environment.
    "db.hostID.envVarName" => Text(host.variable);
    /// The file with the node's ID, if db.hostID.resolver is file.
    "db.hostID.file.path" => Text(host.file);
};
