//! A node's configuration: its fields, how it is loaded, and how it is validated.
//!
//! [`Config::load`] reads the YAML files in order (`yaml`: variables, line numbers), then the
//! flags. `schema` looks up every key in the tables of known keys: `settings` for keys that have an
//! effect, `foreign` for M3's keys that have none. `dump` prints the result as a file.
//!
//! Invariants: flags override files, later files override earlier ones, and files override
//! defaults. An unknown key or a value out of bounds is an error that names the file, the line and
//! what is expected. Loading reads files and variables only through its arguments.

mod aggregator;
mod backup;
mod discovery;
mod document;
mod dump;
mod error;
mod findings;
mod foreign;
mod globs;
mod graphite;
mod ha;
mod lines;
mod listeners;
mod m3msg;
pub mod operator;
mod otlp;
pub mod prometheus;
mod proposal;
mod quoting;
mod relabel;
pub mod relabel_file;
mod reloaded;
mod repair;
mod retention;
mod retention_size;
mod role;
pub mod ruler;
mod rules;
mod schema;
pub mod scrape;
mod settings;
mod shared;
mod sites;
mod structured;
pub mod tenants;
mod values;
pub mod watch;
pub mod web;
mod yaml;

pub use backup::BackupConfig;
pub use discovery::{ClientConfig, DiscoveryConfig, EtcdLogin, EtcdTls};
pub use error::without_hashes;
pub use error::{ConfigError, Location};
pub use globs::expand_glob;
pub use graphite::{GraphiteConfig, GraphiteLimits};
pub use ha::HaConfig;
pub use lines::{CarbonConfig, StatsdConfig};
pub use listeners::ListenerKind;
pub use m3_yaml::nearest;
pub use m3msg::M3msgConfig;
pub use otlp::OtlpConfig;
pub use proposal::Proposal as RetentionProposal;
pub use relabel::read as read_relabeling;
pub use reloaded::Reloaded;
pub use repair::RepairConfig;
pub use retention_size::SizeLimit;
pub use role::Role;
pub use rules::read_pasted as read_rules;
pub use settings::{SETTINGS, Setting};
pub use sites::{
    ClientTls, Connection, ForwardingConfig, Login, RemoteConfig, Secret, ShadowConfig,
    SitesConfig, TargetConfig,
};
pub use structured::STRUCTURED;
pub use values::{LogFormat, LogLevel};

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use listeners::on_loopback;
use m3_aggregator::RulesDocument;
use m3_coordinator::shared::{Dialect, QueryDefaults};
use m3_dbnode::recent::RecentConfig;
use m3_http::ServerLimits;
use m3_http::api::route::{AllowedOrigins, CorsOrigins, Exposure};
use m3_io::driver::DriverChoice;
use m3_metric::labels::LabelLimits;
use m3_metric::limits::{BODY_DECODED_BYTES_MAX, QUERY_SAMPLES_MAX};
use m3_shard::commitlog::Ack;

/// Default of [`Config::flush_bytes`]. In the worst case a start replays twice as much, which takes
/// a few seconds.
const FLUSH_BYTES: usize = 128 << 20;
/// Default of [`Config::exemplars_max`], as in Prometheus.
const EXEMPLARS_MAX: usize = 100_000;
/// Default of [`Config::scrub_every`]: a week, as file systems do it.
const SCRUB_EVERY: Duration = Duration::from_secs(7 * 24 * 3600);
/// Default of [`Config::free_after`]: a day, which is time enough to notice a mistake.
const FREE_AFTER: Duration = Duration::from_secs(24 * 3600);
/// The default and the maximum of [`Config::period_max`].
const PERIOD_MAX: Duration = Duration::from_secs(14 * 24 * 3600);
/// Default of [`Config::input_retention`]: a sender can deliver its backlog after a night's outage.
const INPUT_RETENTION: Duration = Duration::from_secs(12 * 3600);
/// The values of `federation.externalLabels`; the first is the default.
const FEDERATION_LABELS: &[&str] = &["auto", "always", "never"];
/// Maximum size of one configuration file.
pub const FILE_BYTES_MAX: usize = 1 << 20;

/// Where a configuration comes from.
#[derive(Debug, Default)]
pub struct Sources {
    /// The files of `-f`, in order.
    pub files: Vec<PathBuf>,
    /// The settings that flags give, in order.
    pub flags: Vec<(&'static Setting, String)>,
    /// Prometheus' flags for retention. As in Prometheus, a file overrides them.
    pub retention_flags: Vec<(&'static Setting, String)>,
    /// The last value of each flag of Prometheus, by its name without dashes.
    pub prometheus_flags: BTreeMap<&'static str, String>,
    /// Whether a file was named by `--config.file`, as on the command line of a Prometheus.
    pub has_prometheus_file: bool,
    pub unfollowed_flags: Vec<prometheus::UnfollowedFlag>,
    /// The key prefixes of the settings that the command uses; `None` means all. Any other setting
    /// keeps its default if its value has an unset variable, so that a command can use a node's
    /// file without the node's environment.
    pub needed: Option<&'static [&'static str]>,
}

impl Sources {
    /// Whether the running command can do without the value that a configuration file gives for
    /// `key`: the command does not use that setting, or a flag overrides it.
    fn is_optional(&self, key: &str) -> bool {
        let setting = Setting::of_key(key).or(Setting::of_key(&format!("coordinator.{key}")));
        let (Some(setting), Some(needed)) = (setting, self.needed) else { return false };
        // The role and the cluster's settings are always needed, since they decide what other
        // settings mean.
        let is_needed = setting.is_under(needed) || setting.is_under(&["role", "db.discovery"]);
        !is_needed || self.flags.iter().any(|(flag, _)| flag.names == setting.names)
    }
}

/// The configuration of a node. The table in `settings` has the key and help text of each field.
#[derive(Clone, Debug, PartialEq)]
pub struct Config {
    pub data_dir: PathBuf,
    pub http_listen: SocketAddr,
    /// Further listen addresses of the API. After loading, no two of them overlap.
    pub more_http_listen: Vec<SocketAddr>,
    /// The value of `http.routePrefix` as it is written. [`Config::route_prefix`] gives the path in
    /// effect.
    pub route_prefix: String,
    pub metrics_listen: SocketAddr,
    pub aggregator_listen: Option<SocketAddr>,
    /// Where a node that is also a coordinator serves the health probes that M3DB has on its HTTP
    /// port.
    pub probes_listen: Option<SocketAddr>,
    /// The CPUs to run worker threads on; `None` means all that the process may use.
    pub cores: Option<Vec<usize>>,
    /// The number of worker threads; 0 means one for each CPU.
    pub workers: usize,
    pub io_driver: DriverChoice,
    pub ack: Ack,
    /// Whether a durable commit log may bypass the page cache.
    pub direct: bool,
    /// Size of a core's commit log at which its samples are flushed to block files.
    pub flush_bytes: usize,
    pub syncs_per_second: usize,
    /// Period in which every block file is read once to detect corruption; zero disables it.
    pub scrub_every: Duration,
    /// Retention while no unaggregated namespace has been created; zero means forever.
    pub retention: Duration,
    pub retention_size: Option<SizeLimit>,
    /// Samples younger than this are never deleted because of `retention_size`.
    pub retention_size_keep: Duration,
    /// How long expired data, deleted namespaces and shards that have moved away stay on disk.
    pub free_after: Duration,
    /// The longest range of time that one file may cover when old blocks are merged on disk.
    pub period_max: Duration,
    pub bucket: m3_bucket::BucketOptions,
    pub backup: BackupConfig,
    pub log_format: LogFormat,
    pub log_level: LogLevel,
    pub web_config_file: Option<PathBuf>,
    pub relabel_config_file: Option<PathBuf>,
    /// The data directory of the Prometheus that the node replaces.
    pub import_prometheus: Option<PathBuf>,
    /// Limits of the HTTP servers, per core.
    pub http: ServerLimits,
    /// The other origins whose pages may write and administer.
    pub allowed_origins: AllowedOrigins,
    /// The pattern for the origins whose pages may read. After loading, it is valid.
    pub cors_origin: String,
    /// What remote clients without credentials may do.
    pub exposure: Exposure,
    pub body_decoded_bytes_max: usize,
    /// Resident memory at which writes and queries are rejected; 0 derives it from the memory
    /// available.
    pub memory_limit: usize,
    /// Maximum number of series per namespace; 0 means no limit.
    pub series_per_namespace_max: u64,
    pub exemplars_max: usize,
    pub labels: LabelLimits,
    pub otlp: OtlpConfig,
    /// The label that gets the database or bucket of an Influx write; empty for none.
    pub influx_database_label: String,
    pub query: QueryConfig,
    /// The downsampling rules. If `None`, the rules in the KV store apply.
    pub rules: Option<RulesDocument>,
    /// The retention rules. If `None`, those of the cluster's other nodes apply.
    pub retention_rules: Option<Vec<m3_dbnode::retention::Rule>>,
    pub carbon: CarbonConfig,
    pub graphite: GraphiteConfig,
    pub statsd: StatsdConfig,
    pub m3msg: M3msgConfig,
    pub sites: SitesConfig,
    pub host: HostId,
    /// Labels that distinguish this node's series from those of other nodes.
    pub external_labels: BTreeMap<String, String>,
    /// See [`Config::federated_labels`].
    pub federation_labels: String,
    /// Whether the `remote_write` of a `prometheus.yml` is reported as a problem, ignored, or
    /// forwarded.
    pub remote_write: String,
    pub role: Role,
    /// How long an aggregator keeps the samples that it aggregates.
    pub input_retention: Duration,
    pub discovery: DiscoveryConfig,
    /// Consistency levels and timeouts of a cluster.
    pub client: ClientConfig,
    pub repair: RepairConfig,
    pub ha: HaConfig,
    pub tenants: tenants::TenantsConfig,
    pub ruler: ruler::RulerConfig,
    pub scrape: scrape::ScrapeConfig,
    pub operator: operator::OperatorConfig,
    /// Where the other nodes of a cluster reach this one.
    pub node_listen: SocketAddr,
    /// Whether links between nodes may do without TLS, also beyond loopback.
    pub allows_plaintext_peers: bool,
    /// The keys of the listen addresses that files and flags have set.
    pub given_addresses: BTreeSet<&'static str>,
    /// Configured keys that have no meaning here: pools and tuning of M3's runtime.
    pub ignored_keys: Vec<String>,
    /// Configured keys for features that this version lacks.
    pub unsupported_keys: Vec<String>,
    pub prometheus: prometheus::Findings,
    /// Warnings about names that an earlier version misread, and under which data are stored.
    pub misread_names: Vec<String>,
    /// The files that were read, in order.
    pub files: Vec<PathBuf>,
    /// The keys of the settings that flags have set.
    pub flag_keys: Vec<&'static str>,
    /// The retention time and size from Prometheus' flags, which apply unless a file sets them. See
    /// [`Sources::retention_flags`].
    pub default_retention: (Duration, Option<SizeLimit>),
}

/// Limits and defaults of queries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueryConfig {
    pub dialect: Dialect,
    /// Timeout of a query that does not set one.
    pub timeout: Duration,
    pub lookback: Duration,
    /// The default interval of rule groups, and the default step of subqueries.
    pub evaluation_interval: Duration,
    pub samples_max: u64,
    /// Whether metrics keep their names until a query's end.
    pub delays_names: bool,
    /// Whether the start timestamps of counters are kept, and used in queries.
    pub uses_starts: bool,
    /// Whether functions that keep the meaning of a value keep the metric's name.
    pub keeps_metric_names: bool,
    /// Maximum number of series that a query fetches; 0 means no limit, and `None` the default.
    pub series_max: Option<u64>,
    /// Maximum number of index documents (series times blocks) per query; 0 means no limit.
    pub docs_max: u64,
    /// The longest range that a query may fetch; zero means no limit.
    pub range_max: Duration,
    /// Whether a query over a limit is rejected rather than truncated.
    pub require_exhaustive: bool,
    /// Maximum size of one query's results; 0 means no limit.
    pub memory_max: u64,
    /// Maximum size of the results of all running queries; 0 means no limit.
    pub memory_of_all_max: u64,
    /// The most client queries that a core runs at a time; 0 chooses a number automatically.
    pub concurrency: usize,
    /// Under sustained overload, roughly the longest that a query waits in the queue. Queries that
    /// would wait longer are rejected.
    pub queue_delay: Duration,
    /// Size of the cache for range query results.
    pub results_bytes_max: Option<u64>,
    /// Limits on what all queries together read per period.
    pub recent: RecentConfig,
    /// Slow query threshold; zero means M3's default of one second.
    pub slow_after: Duration,
    pub slow_unlogged: bool,
    /// Entries of the `M3-Metric-Stats` header.
    pub metric_stats_max: u64,
    /// Whether `/labels` needs `start` and `end`.
    pub labels_need_range: bool,
    /// Whether `/series` needs `start` and `end`.
    pub series_need_range: bool,
    /// The restriction of every query that has no `M3-Restrict-By-Tags-JSON` header.
    pub restrict: Option<RestrictTags>,
}

/// A restriction of every query to some series.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RestrictTags {
    /// A series must satisfy all of these matchers.
    pub matchers: Vec<RestrictMatcher>,
    /// Labels that are removed from results; `None` removes the labels of the matchers.
    pub strip: Option<Vec<String>>,
}

/// One matcher of a restriction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestrictMatcher {
    pub name: String,
    /// M3's matcher type: `EQUAL NOTEQUAL REGEXP NOTREGEXP EXISTS NOTEXISTS`.
    pub kind: String,
    /// The value or regular expression.
    pub value: String,
}

/// The node's ID in placements, and how it is resolved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostId {
    pub id: String,
    /// `config`, `hostname`, `environment` or `file`.
    pub resolver: String,
    /// The variable that holds the name, for `environment`.
    pub variable: String,
    /// The file that holds the name, for `file`.
    pub file: String,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            data_dir: PathBuf::from("./m3ring_data"),
            http_listen: on_loopback(7201),
            more_http_listen: Vec::new(),
            route_prefix: String::new(),
            metrics_listen: on_loopback(7203),
            aggregator_listen: None,
            probes_listen: None,
            cores: None,
            workers: 0,
            io_driver: DriverChoice::Auto,
            ack: Ack::Durable,
            direct: true,
            flush_bytes: FLUSH_BYTES,
            syncs_per_second: 125,
            scrub_every: SCRUB_EVERY,
            retention: Duration::ZERO,
            retention_size: None,
            retention_size_keep: Duration::from_secs(24 * 3600),
            free_after: FREE_AFTER,
            period_max: PERIOD_MAX,
            bucket: m3_bucket::BucketOptions::default(),
            backup: BackupConfig::default(),
            log_format: LogFormat::Text,
            log_level: LogLevel::Info,
            web_config_file: None,
            relabel_config_file: None,
            import_prometheus: None,
            http: ServerLimits {
                drain_timeout: Duration::from_millis(1200),
                ..ServerLimits::default()
            },
            allowed_origins: AllowedOrigins::default(),
            cors_origin: CorsOrigins::ANY.to_owned(),
            exposure: Exposure::default(),
            body_decoded_bytes_max: BODY_DECODED_BYTES_MAX,
            memory_limit: 0,
            series_per_namespace_max: 0,
            exemplars_max: EXEMPLARS_MAX,
            labels: LabelLimits::default(),
            otlp: OtlpConfig::default(),
            influx_database_label: String::new(),
            query: QueryConfig::default(),
            rules: None,
            retention_rules: None,
            carbon: CarbonConfig::default(),
            graphite: GraphiteConfig::default(),
            m3msg: M3msgConfig::default(),
            sites: SitesConfig::default(),
            statsd: StatsdConfig::default(),
            host: HostId::default(),
            external_labels: BTreeMap::new(),
            federation_labels: FEDERATION_LABELS[0].to_owned(),
            remote_write: prometheus::remotes::MODES[0].to_owned(),
            role: Role::default(),
            input_retention: INPUT_RETENTION,
            discovery: DiscoveryConfig::default(),
            client: ClientConfig::default(),
            repair: RepairConfig::default(),
            ha: HaConfig::default(),
            tenants: tenants::TenantsConfig::default(),
            ruler: ruler::RulerConfig::default(),
            scrape: scrape::ScrapeConfig::default(),
            operator: operator::OperatorConfig::default(),
            node_listen: on_loopback(9000),
            allows_plaintext_peers: false,
            given_addresses: BTreeSet::new(),
            ignored_keys: Vec::new(),
            unsupported_keys: Vec::new(),
            prometheus: prometheus::Findings::default(),
            misread_names: Vec::new(),
            files: Vec::new(),
            flag_keys: Vec::new(),
            default_retention: (Duration::ZERO, None),
        }
    }
}

/// The default slow query threshold, as in M3.
const SLOW_AFTER: Duration = Duration::from_secs(1);

impl Default for QueryConfig {
    fn default() -> Self {
        Self {
            dialect: Dialect::Auto,
            timeout: Duration::from_secs(30),
            lookback: Duration::from_secs(300),
            evaluation_interval: Duration::from_secs(60),
            samples_max: QUERY_SAMPLES_MAX,
            delays_names: false,
            uses_starts: false,
            keeps_metric_names: false,
            series_max: None,
            docs_max: 0,
            range_max: Duration::ZERO,
            require_exhaustive: true,
            memory_max: 0,
            memory_of_all_max: 0,
            concurrency: 0,
            queue_delay: Duration::from_secs(1),
            results_bytes_max: None,
            recent: RecentConfig::default(),
            slow_after: SLOW_AFTER,
            slow_unlogged: false,
            metric_stats_max: 4,
            labels_need_range: false,
            series_need_range: false,
            restrict: None,
        }
    }
}

impl QueryConfig {
    /// The slow query threshold; `None` if slow queries are not logged.
    #[must_use]
    pub const fn logged_after(&self) -> Option<Duration> {
        match self.slow_after {
            _ if self.slow_unlogged => None,
            Duration::ZERO => Some(SLOW_AFTER),
            given => Some(given),
        }
    }

    /// The defaults that the coordinator applies to queries.
    #[must_use]
    pub fn defaults(&self) -> QueryDefaults {
        QueryDefaults {
            dialect: self.dialect,
            lookback_ms: self.lookback_ms(),
            default_step_ms: in_ms(self.evaluation_interval),
            samples_max: self.samples_max,
            delays_names: self.delays_names,
            uses_starts: self.uses_starts,
            keeps_metric_names: self.keeps_metric_names,
            series_max: self.series_max,
            docs_max: self.docs_max,
            range_max_ms: in_ms(self.range_max),
            require_exhaustive: self.require_exhaustive,
            logged_after: self.logged_after(),
        }
    }

    #[must_use]
    pub fn lookback_ms(&self) -> i64 {
        in_ms(self.lookback)
    }
}

fn in_ms(span: Duration) -> i64 {
    i64::try_from(span.as_millis()).unwrap_or(i64::MAX)
}

impl Default for HostId {
    fn default() -> Self {
        Self {
            id: "m3db_local".to_string(),
            resolver: "config".to_string(),
            variable: String::new(),
            file: String::new(),
        }
    }
}

impl Config {
    /// The configuration as a YAML file, with a comment on each setting.
    #[must_use]
    pub fn text(&self) -> String {
        dump::dump(self)
    }

    /// Loads and validates a configuration. `env` looks up variables, and `read_file` reads files.
    pub fn load(
        sources: &Sources,
        env: impl Fn(&str) -> Option<String>,
        read_file: impl Fn(&Path) -> io::Result<String>,
    ) -> Result<Self, ConfigError> {
        Ok(Self::load_with_misread(sources, env, read_file)?.0)
    }

    /// Like [`Config::load`], and also returns the configuration as earlier versions would have
    /// read it, if that can differ. Those versions took unquoted words such as `no` and `010` for
    /// `false` and `10`, even in settings that are text.
    pub fn load_with_misread(
        sources: &Sources,
        env: impl Fn(&str) -> Option<String>,
        read_file: impl Fn(&Path) -> io::Result<String>,
    ) -> Result<(Self, Option<Self>), ConfigError> {
        let mut trees = Vec::new();
        let mut notes = Vec::new();
        for path in &sources.files {
            let text = read_file(path)
                .map_err(|error| ConfigError::Read { file: path.clone(), reason: error })?;
            trees.push(yaml::parse(
                path,
                &text,
                &env,
                &|key| sources.is_optional(key),
                &mut notes,
            )?);
        }
        let mut config = Self::from_trees(trees.clone(), sources, &env, &read_file)?;
        config.unsupported_keys.extend(notes);

        let mut differs = false;
        trees.iter_mut().for_each(|tree| differs |= yaml::make_canonical(tree));
        // If the old reading is invalid, no earlier version can have run with these files.
        let misread = differs.then(|| Self::from_trees(trees, sources, &env, &read_file).ok());
        Ok((config, misread.flatten()))
    }

    /// Applies the parsed files of `sources`, and then its flags.
    fn from_trees(
        trees: Vec<yaml::Tree>,
        sources: &Sources,
        env: &impl Fn(&str) -> Option<String>,
        read_file: &impl Fn(&Path) -> io::Result<String>,
    ) -> Result<Self, ConfigError> {
        let mut config = Self { files: sources.files.clone(), ..Self::default() };
        // The kind of cluster discovery starts empty instead of at its default. An M3 file may
        // configure etcd without naming a kind, and that alone can imply a cluster.
        config.discovery.kind.clear();
        if sources.has_prometheus_file {
            config.exposure = Exposure::OF_PROMETHEUS;
        }

        for (setting, value) in &sources.retention_flags {
            let location = Location::Flag("the command line".to_owned());
            setting.set(&mut config, setting.names[0], value, location)?;
        }
        config.default_retention = (config.retention, config.retention_size);

        let mut sections = role::Sections::default();
        for tree in &trees {
            schema::apply(&mut config, tree)?;
            sections.add_file(tree.clone());
        }
        config.ruler.alertmanagers = ruler::read_alertmanagers(&trees, env)?;
        if sources.needed.is_none() {
            config.scrape.jobs = scrape::Jobs::read(&trees, &config, env, read_file)?;
        }
        config.unsupported_keys.extend(config.scrape.jobs.unfollowed_keys());
        for key in config.ruler.alertmanagers.iter().flat_map(|entry| entry.unfollowed_keys()) {
            findings::push_once(&mut config.unsupported_keys, &key);
        }
        config.prometheus.add_flags(sources);

        for (setting, value) in &sources.flags {
            let location = Location::Flag(match setting.flag {
                "" => "the command line".to_owned(),
                flag => format!("--{flag}"),
            });
            setting.set(&mut config, setting.names[0], value, location)?;
            sections.add_flag(setting);
            config.flag_keys.push(setting.names[0]);
        }
        prometheus::report_retention_flags(sources, &trees, &mut config);

        sections.find_cluster(&mut config)?;
        let id_has_port = aggregator::apply(&sections, &mut config)?;
        if !sources.is_optional("db.hostID.value") {
            config.resolve_host(env, read_file)?;
            if id_has_port {
                let id = format!("{}:{}", config.host.id, config.node_listen.port());
                config.host = HostId { id, ..HostId::default() };
            }
        }

        if config.discovery.normalize()? {
            config.unsupported_keys.push("db.discovery.config.seedNodes".to_owned());
        }
        if config.m3msg.tls_mode == "enforced" && config.m3msg.listen.take().is_some() {
            config.unsupported_keys.push("coordinator.ingest.m3msg.server.tls.mode".to_owned());
        }

        sections.choose_role(&mut config)?;
        if sources.needed.is_none() {
            prometheus::remotes::apply(&trees, &mut config)?;
        }
        config.sites.apply_defaults();
        config.sites.choose_proxies(env)?;

        config.apply_default_hosts(env)?;
        config.merge_listeners()?;
        CorsOrigins::parse(&config.cors_origin).map_err(ConfigError::CorsOrigin)?;
        if config.discovery.is_cluster() {
            config.check_for_cluster()?;
        }

        config.ha.check()?;
        config.otlp.check()?;
        ruler::check(&config)?;
        config.tenants.check()?;
        Ok(config)
    }

    /// The path prefix under which the API is served in addition to `/`, without a trailing slash;
    /// empty for none.
    #[must_use]
    pub fn route_prefix(&self) -> String {
        let url = self.ruler.external_url.split(['?', '#']).next().unwrap_or_default();
        let path = match url.split_once("//") {
            _ if !self.route_prefix.is_empty() => &self.route_prefix,
            Some((_, rest)) => rest.split_once('/').map_or("", |(_, path)| path),
            None if url.starts_with('/') => url,
            None => "",
        };

        // The prefix is decoded, because it is compared with decoded request paths. In a path, `+`
        // does not stand for a space.
        let decoded = m3_http::client::unescape(&path.replace('+', "%2B"));
        let path = decoded.as_deref().unwrap_or(path).trim_matches('/');
        if path.is_empty() { String::new() } else { format!("/{path}") }
    }

    /// The labels that federation adds to the series that lack them.
    pub fn federated_labels(&self) -> impl Iterator<Item = (&String, &String)> {
        self.federated_labels_with(&self.scrape.jobs)
    }

    /// Whether `/federate` would add different labels if the node were restarted with these scrape
    /// jobs.
    #[must_use]
    pub fn changes_federation(&self, jobs: &scrape::Jobs) -> bool {
        self.federated_labels().ne(self.federated_labels_with(jobs))
    }

    fn federated_labels_with(
        &self,
        jobs: &scrape::Jobs,
    ) -> impl Iterator<Item = (&String, &String)> {
        // With `auto`, labels are added only if the node acts like a Prometheus. Series that are
        // pushed to it already have their sender's external labels, and series from other sites
        // must not get this site's.
        let scrapes = jobs.is_configured || self.operator.file.is_some();
        let is_prometheus = scrapes && self.sites.remotes.is_empty();
        let mode = self.federation_labels.as_str();
        let adds = mode == "always" || mode == "auto" && is_prometheus;
        self.external_labels
            .iter()
            .filter(move |(name, value)| adds && !name.is_empty() && !value.is_empty())
    }

    /// Rejects the settings that only a standalone node can use. Call it for a node of a cluster.
    fn check_for_cluster(&self) -> Result<(), ConfigError> {
        if !self.retention.is_zero() {
            // Retention is not set per node, since replicas with different retentions would return
            // different results.
            return Err(ConfigError::RetentionInCluster);
        }
        if self.retention_size.is_some() {
            return Err(ConfigError::RetentionSizeInCluster);
        }
        if self.import_prometheus.is_some() {
            return Err(ConfigError::ImportInCluster);
        }
        Ok(())
    }

    /// Sets the node's ID from the source that `db.hostID.resolver` names: an environment variable,
    /// the host name, a file, or the configuration itself.
    fn resolve_host(
        &mut self,
        env: &impl Fn(&str) -> Option<String>,
        read_file: &impl Fn(&Path) -> io::Result<String>,
    ) -> Result<(), ConfigError> {
        let read = |path: &Path| match read_file(path) {
            Ok(text) => Ok(text.trim().to_string()),
            Err(reason) => Err(ConfigError::Read { file: path.to_path_buf(), reason }),
        };
        match self.host.resolver.as_str() {
            "environment" => {
                let name = &self.host.variable;
                self.host.id = env(name).ok_or_else(|| ConfigError::HostVariable(name.clone()))?;
            }
            "hostname" => self.host.id = read(Path::new("/proc/sys/kernel/hostname"))?,
            "file" => self.host.id = read(Path::new(&self.host.file))?,
            _ => {}
        }

        if self.host.id.is_empty() {
            return Err(ConfigError::EmptyHostId(self.host.resolver.clone()));
        }

        Ok(())
    }

    /// A log line that lists the configured keys which tune M3's runtime, if there are any.
    #[must_use]
    pub fn ignored_keys_line(&self) -> Option<String> {
        list_keys("these keys tune M3's own runtime and do nothing here", &self.ignored_keys)
    }

    /// A log line that lists the configured keys of unsupported features, if there are any.
    #[must_use]
    pub fn unsupported_keys_line(&self) -> Option<String> {
        list_keys("this version does not support these keys", &self.unsupported_keys)
    }

    /// A log line that lists the given flags of Prometheus that have no effect here, if there are
    /// any.
    #[must_use]
    pub fn unfollowed_flags_line(&self) -> Option<String> {
        let flags = &self.prometheus.unfollowed_flags;
        list_keys("the node does not follow these flags of Prometheus", flags)
    }
}

/// Reads a configuration file from the disk. Blocks.
pub fn read_file(path: &Path) -> io::Result<String> {
    let bytes = m3_io::blocking::read_file(path, FILE_BYTES_MAX as u64)?;
    String::from_utf8(bytes).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

fn list_keys(introduction: &str, keys: &[String]) -> Option<String> {
    // An unknown key may contain any character. A line break would end the YAML comment in which
    // `m3ring config` prints this list.
    let listed = keys.join(", ").replace(|c: char| c.is_control() || c.is_whitespace(), " ");
    (!keys.is_empty()).then(|| format!("{introduction}: {listed}"))
}

#[cfg(test)]
mod reference;
#[cfg(test)]
mod spelling_tests;
#[cfg(test)]
mod testing;
