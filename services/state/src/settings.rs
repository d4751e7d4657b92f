//! What a node starts with: its configuration, resolved for this machine.

pub mod rule_files;

use m3_access::{WebError, WebFile};
use m3_bucket::{BucketError, BucketSetup};
use m3_config::relabel_file::{LoadedRules, RelabelFileError};
use m3_config::{Config, RestrictTags};
use m3_dbnode::storage::FlushOptions;
use m3_io::budget::Share;
use m3_io::cgroup::cpu_quota;
use m3_io::descriptors::DescriptorShares;
use m3_io::{external, rlimits, runtime};
use m3_metric::fetch::TagRestriction;
use m3_metric::{MatchOp, Matcher};
use m3_remotes::SiteError;
use rule_files::{Namespace, RuleFilesError, missing_directories, missing_files, read_files};
use std::hash::{BuildHasher, RandomState};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Dividing the flush threshold among many cores does not lower it below this size, since a smaller
/// commit log is not worth a flush.
const LOG_BYTES_MIN: u64 = 8 << 20;
/// A flush also begins when the commit logs reach `retentionSize` divided by this number. They may
/// grow to twice that size.
pub const FLUSH_DISK_PART: u64 = 16;
/// How long a start waits for the check of `backup.to`.
const BACKUP_CHECK_WAIT_MAX: Duration = Duration::from_secs(3);
/// The smallest size to which a low `memory.limit` reduces a segment of the commit log.
const SEGMENT_BYTES_MIN: u64 = 1 << 20;
/// The smallest size to which a low `retentionSize` reduces a core's flush threshold.
const LIMITED_LOG_BYTES_MIN: u64 = 64 << 10;

/// Why a configuration cannot be used on this machine.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    /// The destination of scheduled backups is unusable, or would be lost with the data directory.
    #[error("backup.to: {0}")]
    Backup(#[from] m3_backup::BackupError),
    #[error("--bucket (blocks.bucket.url): {0}")]
    Bucket(#[from] BucketError),
    #[error("there is no CPU to run on: give a list with --cores")]
    NoCpu,
    #[error(
        "db.listenAddress is {0}, where anyone who connects could read, write and delete all data. \
         Run m3ring cluster certificate, and add the line that it prints to the file of \
         --web.config.file on every node. To upgrade a running cluster, or on a private network, \
         add `peers: {{allowPlaintext: true}}` to the configuration instead"
    )]
    OpenPeerPort(SocketAddr),
    #[error(transparent)]
    Web(#[from] WebError),
    #[error(transparent)]
    Site(#[from] SiteError),
    #[error(transparent)]
    Relabel(#[from] RelabelFileError),
    #[error(transparent)]
    Rules(#[from] RuleFilesError),
}

/// The validated settings of a node.
#[derive(Clone, Debug)]
pub struct Settings {
    pub config: Config,
    /// The CPUs to run on, one core each.
    pub cpus: Vec<usize>,
    /// The files and connections that each core may have open.
    pub shares: DescriptorShares,
    /// Resident memory at which writes and queries are rejected.
    pub memory_limit: u64,
    /// The restriction of every query that has none of its own.
    pub restriction: Option<TagRestriction>,
    /// Users and TLS; `None` means no authentication and no TLS.
    pub web: Option<WebFile>,
    /// Where old blocks go; `None` keeps them on the local disk.
    pub bucket: Option<Arc<BucketSetup>>,
    /// The relabeling rules at the start.
    pub relabeling: Arc<LoadedRules>,
    /// The rule files at the start, which are valid.
    pub rule_files: Arc<[Namespace]>,
    /// The directories of rule files that did not exist at the start.
    pub missing_rule_directories: Vec<PathBuf>,
    /// Bytes after which the next segment of the commit log begins.
    pub segment_bytes: u64,
    /// When a core flushes and compacts.
    pub flush: FlushOptions,
    /// How often a core drops what is older than its retention.
    pub tick_every: Duration,
    /// The limits of the links between nodes.
    pub links: m3_peer::Options,
    /// Lets the simulator divide small queries among the cores.
    pub cells_per_part: Option<usize>,
    /// `hashing.seed`.
    pub hash_seed: u32,
}

impl Settings {
    /// The flush options of one core. The size of the commit log that triggers a flush is smaller
    /// with a lower memory limit, and with more cores.
    #[must_use]
    pub fn flush_options(&self) -> FlushOptions {
        // The memory limit bounds the size of the commit log, since samples take about as much
        // space in memory as in the log. The log gets only a share of the limit: memory holds the
        // samples of two flushes, and more arrive while a flush is written.
        let of_node = Share::UnflushedSamples.of_or_unlimited(self.memory_limit);
        let most = of_node / self.cpus.len().max(1) as u64;
        let most = most.min(self.flush.grown_log_bytes_max);

        // With more than two cores, the configured size is divided so that the commit logs of all
        // cores add up to about twice that size. A core with many series may let its log grow
        // beyond its part, up to `grown_log_bytes_max`.
        let part =
            (self.cpus.len() as u64 / 2).min(self.flush.log_bytes_max / LOG_BYTES_MIN).max(1);
        FlushOptions {
            log_bytes_max: (self.flush.log_bytes_max / part).min(most),
            series_per_log: self.flush.series_per_log.div_ceil(part),
            grown_log_bytes_max: most,
            ..self.flush
        }
    }

    /// Resolves a configuration for this machine, and reads the files that it names.
    pub fn from_config(config: &Config) -> Result<Self, SettingsError> {
        if !config.backup.to.is_empty() {
            // The backup destination may be on a mount that hangs, so the start does not wait long
            // for this check. Each backup repeats it.
            let data_dir = config.data_dir.clone();
            let to = config.backup.to.clone();
            let check = move || m3_backup::check_destination(&data_dir, &to);
            external::run_and_wait(BACKUP_CHECK_WAIT_MAX, check).transpose()?;
        }
        let config = &with_operator_file(config);
        m3_remotes::check_files(config)?;
        let seed = RandomState::new().hash_one(());
        // The CPUs are picked with a random seed, so that several nodes on one machine do not all
        // pin their worker threads to the first CPUs.
        let workers = (config.workers > 0).then_some(config.workers as f64);
        let quota = workers.into_iter().chain(cpu_quota()).reduce(f64::min);
        let within_quota = || runtime::within_quota(&runtime::affinity(), quota, seed);
        let mut cpus = config.cores.clone().unwrap_or_else(within_quota);
        if cpus.is_empty() {
            return Err(SettingsError::NoCpu);
        }
        if config.workers > 0 {
            cpus = cpus.into_iter().cycle().take(config.workers).collect();
        }

        if let Some(path) = missing_files(config.ruler.required_files()).next() {
            return Err(RuleFilesError::Missing(path.display().to_string()).into());
        }
        let rule_files = read_files(&config.ruler.files())?;
        rule_files.iter().try_for_each(|file| file.parse().map(drop))?;

        let shares = DescriptorShares::new(rlimits::open_files(), cpus.len());
        let relabeling = config.relabel_config_file.as_deref().map(LoadedRules::open);
        let log_bytes_max = log_bytes_max(config, cpus.len());
        let memory_limit = match config.memory_limit {
            0 => m3_dbnode::memory::share_of(m3_io::process::memory_available()),
            limit => limit as u64,
        };
        Ok(Self {
            segment_bytes: segment_bytes(memory_limit, cpus.len()).min(log_bytes_max / 2),
            cpus,
            shares,
            memory_limit,
            restriction: config.query.restrict.as_ref().map(restriction),
            web: open_web_file(config)?,
            bucket: bucket(config)?,
            relabeling: Arc::new(relabeling.transpose()?.unwrap_or_default()),
            rule_files: rule_files.into(),
            missing_rule_directories: missing_directories(&config.ruler.files()),
            flush: FlushOptions {
                log_bytes_max: config.flush_bytes as u64,
                series_per_log: 1_000_000,
                grown_log_bytes_max: log_bytes_max,
                check_every: Duration::from_millis(100),
                files_per_block_max: 8,
                // With object storage, local compaction does not merge consecutive blocks into one
                // file, because the upload merges them.
                period_max: m3_metric::Span::from_s(if config.bucket.url.is_empty() {
                    config.period_max.as_secs() as i64
                } else {
                    0
                }),
                tombstones_max: 32,
                unused_series_min: 10_000,
            },
            tick_every: Duration::from_secs(10),
            links: m3_peer::Options {
                allows_plaintext: config.allows_plaintext_peers,
                ..Default::default()
            },
            cells_per_part: None,
            hash_seed: 0,
            config: config.clone(),
        })
    }
}

/// Reads the web configuration, which must protect the port for other nodes unless that is local.
fn open_web_file(config: &Config) -> Result<Option<WebFile>, SettingsError> {
    let web = config.web_config_file.as_deref().map(WebFile::open).transpose()?;
    let has_tls = web.as_ref().is_some_and(|web| web.rules().links.is_some());
    match config.address_for_nodes() {
        Some(addr) if !(has_tls || config.allows_plaintext_peers || addr.ip().is_loopback()) => {
            Err(SettingsError::OpenPeerPort(addr))
        }
        _ => Ok(web),
    }
}

/// The size of a segment of the commit log. It is limited by memory, because after a crash each
/// core reads a whole segment into memory, all at the same time.
fn segment_bytes(memory_limit: u64, cores: usize) -> u64 {
    let of_memory = Share::UnflushedSamples.of_or_unlimited(memory_limit) / cores as u64;
    m3_shard::commitlog::writer::segment_bytes(cores).min(of_memory.max(SEGMENT_BYTES_MIN))
}

/// The largest commit log per core that still leaves most of `retentionSize` to block files.
fn log_bytes_max(config: &Config, cores: usize) -> u64 {
    let Some(limit) = config.retention_size else { return u64::MAX };
    // The data directory may not exist yet.
    let dir = std::path::Path::new(".").join(&config.data_dir);
    let space = dir.ancestors().find_map(|dir| m3_io::blocking::disk_space(dir).ok());
    let bytes = limit.bytes(space.map_or(u64::MAX, |space| space.total));
    (bytes / FLUSH_DISK_PART / cores as u64).max(LIMITED_LOG_BYTES_MIN)
}

/// Returns `config` with the Prometheus operator's file loaded, or unchanged if that fails. A
/// mistake in that file must not keep the database from starting; the running node reads the file
/// again, and reports the mistake.
fn with_operator_file(config: &Config) -> Config {
    let mut copy = config.clone();
    let load = move || {
        let loaded = copy.load_operator_file(&|name| std::env::var(name).ok());
        loaded.is_ok().then_some(copy)
    };
    let loaded = config
        .operator
        .file
        .as_ref()
        .and_then(|_| external::run_and_wait(external::FILE_TIMEOUT, load));
    loaded.flatten().unwrap_or_else(|| config.clone())
}

/// Sets up the object storage bucket, if one is configured. Nodes without shards ignore the
/// setting, so that all nodes of a cluster can share one configuration file.
fn bucket(config: &Config) -> Result<Option<Arc<BucketSetup>>, BucketError> {
    if config.bucket.url.is_empty() || !config.role.has_shards() {
        return Ok(None);
    }
    let setup = BucketSetup::new(&config.bucket, &|name| std::env::var(name).ok())?;
    Ok(Some(Arc::new(setup)))
}

fn restriction(configured: &RestrictTags) -> TagRestriction {
    let matcher = |m: &m3_config::RestrictMatcher| {
        let (op, value) = match m.kind.as_str() {
            "EQUAL" => (MatchOp::Equal, m.value.as_str()),
            "NOTEQUAL" => (MatchOp::NotEqual, m.value.as_str()),
            "REGEXP" => (MatchOp::Regex, m.value.as_str()),
            "NOTREGEXP" => (MatchOp::NotRegex, m.value.as_str()),
            "EXISTS" => (MatchOp::NotEqual, ""),
            "NOTEXISTS" => (MatchOp::Equal, ""),
            other => unreachable!("loading has validated the matcher type {other}"),
        };
        Matcher::new(op, m.name.clone(), value)
    };

    let matchers = configured.matchers.iter().map(matcher).collect();
    let matched = || configured.matchers.iter().map(|m| m.name.clone()).collect();
    let strip = configured.strip.clone().unwrap_or_else(matched);
    TagRestriction { matchers, strip }
}
