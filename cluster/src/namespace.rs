//! Namespaces: their options, M3's rules for them, and the registry that holds them. Pure.
//!
//! A registry is one document, `{"namespaces": {name: options}}`, in the canonical form of
//! [`crate::jsonpb`]. [`NamespaceOptions`] holds the same as a struct, for the code that acts on
//! it.
//!
//! Invariant: every namespace of a [`Registry`] has passed [`NamespaceOptions::check`]. Names are
//! unique and sorted.

mod create;
mod messages;
mod update;

pub use create::{CreateRequest, DatabaseType, Host, block_size_for};
pub(crate) use messages::REGISTRY;
pub use messages::{ADD_REQUEST, CREATE_REQUEST, NAMESPACE_OPTIONS, READY_REQUEST, UPDATE_REQUEST};

use m3_io::boxed;
use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use crate::Error;
use crate::documents::{NAMESPACES_SETTING, Scope, parse, unreadable};
use crate::jsonpb::{self, BadDocument, Canonical};
use crate::kv::{Kv, Versioned};
use crate::limits::{NAMESPACE_NAME_BYTES_MAX, NAMESPACES_MAX};
use m3_metric::go_duration;

/// The `extendedOptions` that give a namespace a PromQL dialect. M3's clients and earlier releases
/// reject a registry with an unknown field, but keep an extension as it is.
#[must_use]
pub fn dialect_extension(dialect: &str) -> Value {
    json!({ "type": EXTENSION, "options": { "promqlDialect": dialect } })
}

/// The type of our extension.
const EXTENSION: &str = "m3ring";

#[derive(Clone, Debug, PartialEq)]
pub struct NamespaceMetadata {
    pub name: String,
    pub options: NamespaceOptions,
}

/// All options of a namespace that M3 knows. Times are in nanoseconds.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::struct_excessive_bools, reason = "M3's document has these switches")]
pub struct NamespaceOptions {
    /// Whether a starting node loads the namespace's data before it serves it.
    pub bootstrap_enabled: bool,
    /// Whether closed blocks are written to disk.
    pub flush_enabled: bool,
    pub writes_to_commit_log: bool,
    /// Whether data beyond retention is removed.
    pub cleanup_enabled: bool,
    /// Whether replicas are compared and repaired.
    pub repair_enabled: bool,
    /// How long data is kept, and how it is divided into blocks.
    pub retention: RetentionOptions,
    /// Whether open blocks are written to snapshots.
    pub snapshot_enabled: bool,
    pub index: IndexOptions,
    /// Protobuf schemas; stored but not used.
    pub schema: Value,
    /// Whether samples outside the write window are accepted.
    pub cold_writes_enabled: bool,
    /// Concurrency of indexing; stored but not used.
    pub runtime: Value,
    /// Whether blocks read from disk are cached.
    pub cache_blocks_on_retrieve: bool,
    /// The kinds of data in the namespace; `None` if not given, which means unaggregated.
    pub aggregations: Option<Vec<Aggregation>>,
    pub staging: StagingStatus,
    /// The options of an extension: see [`dialect_extension`].
    pub extended: Value,
}

/// How long data is kept and when it may be written, in nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetentionOptions {
    /// How long a sample is kept.
    pub period_ns: i64,
    pub block_size_ns: i64,
    /// How far ahead of the clock a sample may be.
    pub buffer_future_ns: i64,
    /// How far behind the clock a sample may be, unless cold writes are enabled.
    pub buffer_past_ns: i64,
    /// Whether cached blocks expire when they are not read.
    pub block_data_expiry: bool,
    /// How long after the last read they expire.
    pub block_data_expiry_after_ns: i64,
    /// How far ahead of the clock a cold write may be.
    pub future_period_ns: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IndexOptions {
    /// Whether series can be found by label.
    pub enabled: bool,
    /// The length of an index block in nanoseconds.
    pub block_size_ns: i64,
}

/// A kind of data in a namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aggregation {
    /// Samples as they were sent.
    Unaggregated,
    /// Samples that the downsampler produced.
    Aggregated {
        /// The resolution in nanoseconds.
        resolution_ns: i64,
        /// Whether all metrics are downsampled into it, not only those that a rule names.
        downsample_all: bool,
    },
}

/// The rollout state of a namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StagingStatus {
    /// Just added.
    Unknown,
    /// Nodes are preparing it.
    Initializing,
    /// The namespace accepts reads and writes.
    Ready,
}

/// Why a namespace or a change of it is rejected, in M3's words.
#[derive(Debug, thiserror::Error)]
pub enum BadNamespace {
    #[error("bad namespace metadata: {0}")]
    Metadata(#[from] BadMetadata),
    /// Invalid metadata, where M3 reports it without a prefix.
    #[error(transparent)]
    Option(BadMetadata),
    /// Invalid metadata after a step of an update.
    #[error("{step}: {error}")]
    Update { step: &'static str, error: BadMetadata },
    #[error("unable to validate update request: {0}")]
    UpdateRequest(&'static str),
    #[error("unable to validate update request: {field}: namespace option field is immutable")]
    Immutable { field: String },
    #[error("{0}")]
    CreateRequest(&'static str),
    #[error("{field} required when aggregatedNamespace is set")]
    AggregatedField { field: &'static str },
    #[error("invalid {0}: {1}")]
    Duration(&'static str, go_duration::BadDuration),
    #[error(
        "index and retention block size must match ({}, {})",
        go_duration::format(*data_ns),
        go_duration::format(*index_ns)
    )]
    BlockSizes { data_ns: i64, index_ns: i64 },
    #[error(
        "resolution and retention combination must be unique. namespace with resolution={} \
         retention={} already exists",
        go_duration::format(*resolution_ns),
        go_duration::format(*period_ns)
    )]
    DuplicatePolicy { resolution_ns: i64, period_ns: i64 },
    #[error("cannot add namespace {name}: a registry holds at most {NAMESPACES_MAX}")]
    TooMany { name: String },
    #[error("namespace with the same ID already exists")]
    Exists,
    #[error("unable to find a namespace with specified name")]
    Missing,
}

/// Why the name or the options of a namespace are invalid.
#[derive(Debug, thiserror::Error)]
pub enum BadMetadata {
    /// One of M3's rules, by its error text.
    #[error("{0}")]
    Rule(&'static str),
    #[error("invalid resolution {}. must be greater than 0", go_duration::format(*resolution_ns))]
    Resolution { resolution_ns: i64 },
    #[error("dynamic ExtendedOptions converter not registered for type {kind}")]
    Extension { kind: String },
    #[error("extendedOptions of type {EXTENSION} have one option, promqlDialect: prometheus or m3")]
    Dialect,
    #[error("namespace ID has {bytes} bytes, the limit is {NAMESPACE_NAME_BYTES_MAX}")]
    NameTooLong { bytes: usize },
    #[error("namespace ID {0:?} cannot be part of a path: no slashes, not \".\" or \"..\"")]
    NameIsPath(String),
    #[error("namespace ID {0:?} has control characters")]
    NameHasControl(String),
}

/// Why a registry document is invalid.
#[derive(Debug, thiserror::Error)]
pub enum BadRegistry {
    #[error(transparent)]
    Document(#[from] BadDocument),
    #[error("namespace {name:?}: {error}")]
    Options { name: String, error: BadNamespace },
    #[error(transparent)]
    Name(BadNamespace),
}

impl StagingStatus {
    const NAMES: [&'static str; 3] = ["UNKNOWN", "INITIALIZING", "READY"];

    fn name(self) -> &'static str {
        match self {
            Self::Unknown => Self::NAMES[0],
            Self::Initializing => Self::NAMES[1],
            Self::Ready => Self::NAMES[2],
        }
    }

    fn from_name(name: &str) -> Self {
        match name {
            "INITIALIZING" => Self::Initializing,
            "READY" => Self::Ready,
            _ => Self::Unknown,
        }
    }
}

impl NamespaceOptions {
    /// Reads the options from a canonical `namespace.NamespaceOptions`.
    pub fn from_canonical(options: &Map<String, Value>) -> Result<Self, BadNamespace> {
        let retention = options
            .object("retentionOptions")
            .ok_or(BadMetadata::Rule("retention options must be set"))?;
        let retention = RetentionOptions {
            period_ns: retention.int("retentionPeriodNanos"),
            block_size_ns: retention.int("blockSizeNanos"),
            buffer_future_ns: retention.int("bufferFutureNanos"),
            buffer_past_ns: retention.int("bufferPastNanos"),
            block_data_expiry: retention.flag("blockDataExpiry"),
            block_data_expiry_after_ns: retention.int("blockDataExpiryAfterNotAccessPeriodNanos"),
            future_period_ns: retention.int("futureRetentionPeriodNanos"),
        };

        let index = options.object("indexOptions").map_or(
            IndexOptions { enabled: false, block_size_ns: retention.block_size_ns },
            |index| IndexOptions {
                enabled: index.flag("enabled"),
                block_size_ns: index.int("blockSizeNanos"),
            },
        );

        let aggregations =
            options.object("aggregationOptions").map(read_aggregations).transpose()?;
        let any = |name: &str| options.get(name).cloned().unwrap_or(Value::Null);

        Ok(Self {
            bootstrap_enabled: options.flag("bootstrapEnabled"),
            flush_enabled: options.flag("flushEnabled"),
            writes_to_commit_log: options.flag("writesToCommitLog"),
            cleanup_enabled: options.flag("cleanupEnabled"),
            repair_enabled: options.flag("repairEnabled"),
            retention,
            snapshot_enabled: options.flag("snapshotEnabled"),
            index,
            schema: any("schemaOptions"),
            cold_writes_enabled: options.flag("coldWritesEnabled"),
            runtime: unless_empty(any("runtimeOptions")),
            cache_blocks_on_retrieve: options.flag("cacheBlocksOnRetrieve"),
            aggregations: aggregations.filter(|aggregations| !aggregations.is_empty()),
            staging: StagingStatus::from_name(
                options.object("stagingState").map_or("", |staging| staging.text("status")),
            ),
            extended: any("extendedOptions"),
        })
    }

    /// The canonical document, every field in M3's order.
    #[must_use]
    pub fn to_canonical(&self) -> Value {
        let retention = &self.retention;
        let nanos = |ns: i64| ns.to_string();

        json!({
            "bootstrapEnabled": self.bootstrap_enabled,
            "flushEnabled": self.flush_enabled,
            "writesToCommitLog": self.writes_to_commit_log,
            "cleanupEnabled": self.cleanup_enabled,
            "repairEnabled": self.repair_enabled,
            "retentionOptions": {
                "retentionPeriodNanos": nanos(retention.period_ns),
                "blockSizeNanos": nanos(retention.block_size_ns),
                "bufferFutureNanos": nanos(retention.buffer_future_ns),
                "bufferPastNanos": nanos(retention.buffer_past_ns),
                "blockDataExpiry": retention.block_data_expiry,
                "blockDataExpiryAfterNotAccessPeriodNanos":
                    nanos(retention.block_data_expiry_after_ns),
                "futureRetentionPeriodNanos": nanos(retention.future_period_ns),
            },
            "snapshotEnabled": self.snapshot_enabled,
            "indexOptions": {
                "enabled": self.index.enabled,
                "blockSizeNanos": nanos(self.index.block_size_ns),
            },
            "schemaOptions": self.schema,
            "coldWritesEnabled": self.cold_writes_enabled,
            "runtimeOptions": self.runtime,
            "cacheBlocksOnRetrieve": self.cache_blocks_on_retrieve,
            "aggregationOptions": self.aggregations.as_deref().map(write_aggregations),
            "stagingState": { "status": self.staging.name() },
            "extendedOptions": self.extended,
        })
    }

    /// Validates the options by M3's rules, and reports the first violation in M3's words.
    pub fn check(&self) -> Result<(), BadNamespace> {
        let retention = &self.retention;
        let rules = [
            (retention.block_size_ns <= 0, "block size must positive"),
            (retention.buffer_future_ns < 0, "buffer future must be non-negative"),
            (retention.buffer_past_ns < 0, "buffer past must be non-negative"),
            (retention.future_period_ns < 0, "future retention period must be non-negative"),
            (
                retention.buffer_future_ns >= retention.block_size_ns,
                "buffer future must be smaller than block size",
            ),
            (
                retention.buffer_past_ns >= retention.block_size_ns,
                "buffer past must be smaller than block size",
            ),
            (
                retention.period_ns < retention.block_size_ns,
                "retention period must not be smaller than block size",
            ),
        ];
        first_broken(&rules)?;

        for aggregation in self.aggregations.iter().flatten() {
            if let Aggregation::Aggregated { resolution_ns, .. } = aggregation {
                check_resolution(*resolution_ns)?;
            }
        }

        let index = &self.index;
        if !index.enabled {
            return Ok(());
        }

        let rules = [
            (index.block_size_ns <= 0, "index block size must positive"),
            (
                index.block_size_ns > retention.period_ns,
                "index block size needs to be <= namespace retention period",
            ),
            (
                index.block_size_ns.checked_rem(retention.block_size_ns) != Some(0),
                "index block size must be a multiple of data block size",
            ),
        ];
        first_broken(&rules)?;
        self.check_index_size()
    }

    /// M3 requires the two sizes to be equal, even if the index is disabled.
    fn check_index_size(&self) -> Result<(), BadNamespace> {
        let blocks = self.retention.block_size_ns;
        let index = self.index.block_size_ns;
        if blocks == index {
            return Ok(());
        }
        Err(BadNamespace::BlockSizes { data_ns: blocks, index_ns: index })
    }

    /// Rejects all extensions but ours: M3's own distribution has code for none of them.
    fn check_extended(&self) -> Result<(), BadMetadata> {
        let Some(kind) = self.extended.get("type").and_then(Value::as_str) else { return Ok(()) };
        if kind != EXTENSION {
            return Err(BadMetadata::Extension { kind: kind.to_owned() });
        }

        let is_known = ["prometheus", "m3"].map(dialect_extension).contains(&self.extended);
        is_known.then_some(()).ok_or(BadMetadata::Dialect)
    }

    /// Whether queries have the semantics of M3's engine instead of those of Prometheus 3.
    #[must_use]
    pub fn has_m3_dialect(&self) -> bool {
        self.extended != dialect_extension("prometheus")
    }

    /// The aggregated kind of data in this namespace, if it has one: its resolution in nanoseconds,
    /// and whether all metrics are downsampled into it.
    #[must_use]
    pub fn aggregated(&self) -> Option<(i64, bool)> {
        self.aggregations.iter().flatten().find_map(|aggregation| match aggregation {
            Aggregation::Aggregated { resolution_ns, downsample_all } => {
                Some((*resolution_ns, *downsample_all))
            }
            Aggregation::Unaggregated => None,
        })
    }
}

/// Rejects a resolution that samples cannot have, in M3's words.
fn check_resolution(resolution_ns: i64) -> Result<(), BadMetadata> {
    if resolution_ns > 0 { Ok(()) } else { Err(BadMetadata::Resolution { resolution_ns }) }
}

/// `null` for a message without any given field.
fn unless_empty(message: Value) -> Value {
    let is_empty = message.as_object().is_some_and(|m| m.values().all(Value::is_null));
    if is_empty { Value::Null } else { message }
}

fn first_broken(rules: &[(bool, &'static str)]) -> Result<(), BadMetadata> {
    match rules.iter().find(|(broken, _)| *broken) {
        Some((_, text)) => Err(BadMetadata::Rule(text)),
        None => Ok(()),
    }
}

fn read_aggregations(options: &Map<String, Value>) -> Result<Vec<Aggregation>, BadNamespace> {
    let read = |aggregation: &Map<String, Value>| {
        if !aggregation.flag("aggregated") {
            return Ok(Aggregation::Unaggregated);
        }

        let attributes = aggregation
            .object("attributes")
            .ok_or(BadMetadata::Rule("must set Attributes when aggregated is true"))?;
        Ok(Aggregation::Aggregated {
            resolution_ns: attributes.int("resolutionNanos"),
            downsample_all: attributes
                .object("downsampleOptions")
                .is_none_or(|options| options.flag("all")),
        })
    };
    options.objects("aggregations").map(read).collect()
}

fn write_aggregations(aggregations: &[Aggregation]) -> Value {
    let write = |aggregation: &Aggregation| match aggregation {
        Aggregation::Unaggregated => json!({ "aggregated": false, "attributes": null }),
        Aggregation::Aggregated { resolution_ns, downsample_all } => json!({
            "aggregated": true,
            "attributes": {
                "resolutionNanos": resolution_ns.to_string(),
                "downsampleOptions": { "all": downsample_all },
            },
        }),
    };
    json!({ "aggregations": aggregations.iter().map(write).collect::<Vec<_>>() })
}

/// The namespaces of an environment.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Registry {
    pub namespaces: BTreeMap<String, NamespaceOptions>,
}

impl Registry {
    /// The namespaces of the default environment, which the node applies to its storage.
    #[boxed]
    pub async fn load(kv: &dyn Kv) -> Result<Vec<NamespaceMetadata>, Error> {
        Self::load_in(kv, &Scope::default()).await
    }

    #[boxed]
    pub async fn load_in(kv: &dyn Kv, scope: &Scope) -> Result<Vec<NamespaceMetadata>, Error> {
        Ok(Self::load_versioned(kv, scope).await?.0.into_list())
    }

    /// The namespaces in a stored registry; empty if there is none.
    pub fn of_stored(stored: Option<&Versioned>) -> Result<Vec<NamespaceMetadata>, Error> {
        let Some(stored) = stored else { return Ok(Vec::new()) };
        let registry = Self::from_json(&parse(NAMESPACES_SETTING, stored)?);
        Ok(registry.map_err(|error| unreadable(NAMESPACES_SETTING, &error))?.into_list())
    }

    fn into_list(self) -> Vec<NamespaceMetadata> {
        self.namespaces
            .into_iter()
            .map(|(name, options)| NamespaceMetadata { name, options })
            .collect()
    }

    /// The registry of a scope and its version; empty and 0 if there is none.
    pub(crate) async fn load_versioned(kv: &dyn Kv, scope: &Scope) -> Result<(Self, u64), Error> {
        let key = scope.namespaces_key();
        let Some(stored) = kv.get(&key).await? else { return Ok((Self::default(), 0)) };
        let registry = Self::from_json(&parse(&key, &stored)?);
        Ok((registry.map_err(|error| unreadable(&key, &error))?, stored.version))
    }

    pub fn from_json(document: &Value) -> Result<Self, BadRegistry> {
        let registry = jsonpb::read(document, &REGISTRY)?;
        let mut namespaces = BTreeMap::new();
        for (name, options) in registry.object("namespaces").into_iter().flatten() {
            let options = options.as_object().expect("a map of messages holds objects");
            let options = NamespaceOptions::from_canonical(options)
                .and_then(|options| options.check().map(|()| options))
                .map_err(|error| BadRegistry::Options { name: name.clone(), error })?;
            check_name(name).map_err(BadRegistry::Name)?;
            namespaces.insert(name.clone(), options);
        }

        Ok(Self { namespaces })
    }

    /// The canonical document.
    #[must_use]
    pub fn to_json(&self) -> Value {
        let namespaces: Map<String, Value> = self
            .namespaces
            .iter()
            .map(|(n, options)| (n.clone(), options.to_canonical()))
            .collect();
        json!({ "namespaces": namespaces })
    }

    /// Validates and adds a namespace.
    pub fn add(&mut self, name: &str, options: NamespaceOptions) -> Result<(), BadNamespace> {
        check_name(name)?;
        options.check_extended()?;
        options.check()?;
        options.check_index_size()?;
        if self.namespaces.contains_key(name) {
            return Err(BadNamespace::Exists);
        }
        if self.namespaces.len() >= NAMESPACES_MAX {
            return Err(BadNamespace::TooMany { name: name.to_owned() });
        }

        self.namespaces.insert(name.to_string(), options);
        self.check_policies()
    }

    pub fn remove(&mut self, name: &str) -> Result<(), BadNamespace> {
        self.namespaces.remove(name).map(|_| ()).ok_or(BadNamespace::Missing)
    }

    /// Queries choose aggregated namespaces by resolution and retention, so no two may have both in
    /// common.
    fn check_policies(&self) -> Result<(), BadNamespace> {
        let mut policies = std::collections::BTreeSet::new();
        for options in self.namespaces.values() {
            let Some((resolution_ns, _)) = options.aggregated() else { continue };
            let period_ns = options.retention.period_ns;
            if !policies.insert((resolution_ns, period_ns)) {
                return Err(BadNamespace::DuplicatePolicy { resolution_ns, period_ns });
            }
        }
        Ok(())
    }
}

/// Allows names that can be part of an endpoint and of a file name.
fn check_name(name: &str) -> Result<(), BadNamespace> {
    let error = if name.is_empty() {
        BadMetadata::Rule("namespace ID is not set")
    } else if name.len() > NAMESPACE_NAME_BYTES_MAX {
        BadMetadata::NameTooLong { bytes: name.len() }
    } else if name == "." || name == ".." || name.contains(['/', '\\']) {
        BadMetadata::NameIsPath(name.to_owned())
    } else if name.chars().any(char::is_control) {
        BadMetadata::NameHasControl(name.to_owned())
    } else {
        return Ok(());
    };
    Err(error.into())
}

#[cfg(test)]
mod tests;
