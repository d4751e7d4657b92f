//! Prometheus' command-line flags. Each sets the corresponding setting, or is accepted with a
//! warning. An ignored flag that affects data or access is also reported as a problem.

use super::{NO_TSDB, nearest_valid, read_retention_size};
use crate::{Config, Setting, Sources};
use m3_http::api::route::Exposure;
use std::collections::BTreeMap;

const LISTEN: &str = "web.listen-address";

#[derive(Clone, Copy, Debug)]
enum Meaning {
    Key(&'static str),
    Listen,
    ExternalUrl,
    RetentionSize,
    RetentionPercentage,
    Features,
    /// A switch, with the effects of `--NAME` and of `--no-NAME`.
    Switch(Effect, Effect),
    /// The flag's value has no effect, for this reason.
    Idle(&'static str),
}

/// What a switch or a feature does here.
#[derive(Clone, Copy, Debug)]
enum Effect {
    /// The node already behaves that way.
    Same,
    Enables(&'static str),
    Disables(&'static str),
    Warning(&'static str),
    Problem(&'static str),
}

const NO_CONSOLES: Meaning = Meaning::Idle("there are no console templates");
const TUNING: Meaning = Meaning::Idle(NO_TSDB);
const TUNING_SWITCH: Meaning = ignored_switch(NO_TSDB);
const AGENT: Effect = Effect::Problem(
    "the node stores its samples and serves queries: give it a short --retention instead",
);
const WRITE_RECEIVER: &str = "web.enableRemoteWriteReceiver";
const OTLP_RECEIVER: &str = "web.enableOtlpReceiver";
const MEMORY: &str = "see memory.limit";
const FIXED_QUEUE: &str = "the queue of alerts has fixed limits";

const fn ignored_switch(why: &'static str) -> Meaning {
    Meaning::Switch(Effect::Warning(why), Effect::Warning(why))
}

const fn switch_of(key: &'static str) -> Meaning {
    Meaning::Switch(Effect::Enables(key), Effect::Disables(key))
}

/// The flags of Prometheus 3, and some of earlier versions and of Debian's build. `--config.file`,
/// `--web.config.file` and `--log.*` are not listed, since the node has them as its own flags.
const FLAGS: &[(&str, Meaning)] = {
    use Effect::{Same, Warning};
    use Meaning::{Idle, Key, Switch};
    const REMOTE_READ: Meaning = Idle("remote reads have the limits of queries");
    const RELOADS: &str = "changes take effect within seconds";
    &[
        ("agent", Switch(AGENT, Same)),
        ("alertmanager.drain-notification-queue-on-shutdown", ignored_switch(FIXED_QUEUE)),
        ("alertmanager.notification-batch-size", Idle(FIXED_QUEUE)),
        ("alertmanager.notification-queue-capacity", Idle(FIXED_QUEUE)),
        ("alertmanager.timeout", Idle("set timeout in alerting.alertmanagers")),
        ("auto-gomaxprocs", Switch(Same, Warning("see --cores"))),
        ("auto-gomemlimit", Switch(Same, Warning(MEMORY))),
        ("auto-gomemlimit.ratio", Idle(MEMORY)),
        ("auto-gomemlimit.refresh-interval", Idle(MEMORY)),
        ("config.auto-reload", Switch(Same, Warning(RELOADS))),
        ("config.auto-reload-interval", Idle(RELOADS)),
        ("enable-feature", Meaning::Features),
        ("query.lookback-delta", Key("coordinator.lookbackDuration")),
        ("query.max-concurrency", Idle("see coordinator.query.concurrency")),
        ("query.max-samples", Key("coordinator.query.prometheus.maxSamplesPerQuery")),
        ("query.timeout", Key("coordinator.query.timeout")),
        ("rules.alert.for-grace-period", Idle("see ruler.outageTolerance")),
        ("rules.alert.for-outage-tolerance", Key("ruler.outageTolerance")),
        ("rules.alert.resend-delay", Key("ruler.resendDelay")),
        ("rules.max-concurrent-evals", Idle("see ruler.concurrency")),
        ("scrape.adjust-timestamps", TUNING_SWITCH),
        ("scrape.discovery-reload-interval", Idle(RELOADS)),
        ("scrape.timestamp-tolerance", TUNING),
        ("storage.agent.checkpoint-batch-size", TUNING),
        ("storage.agent.checkpoint-from-in-memory-series", TUNING_SWITCH),
        ("storage.agent.no-lockfile", TUNING_SWITCH),
        ("storage.agent.path", Key("dataDir")),
        ("storage.agent.retention.max-time", Idle("see --retention")),
        ("storage.agent.retention.min-time", Idle("see --retention")),
        ("storage.agent.use-lockfile", TUNING_SWITCH),
        ("storage.agent.wal-compression", TUNING_SWITCH),
        ("storage.agent.wal-compression-type", TUNING),
        ("storage.agent.wal-segment-size", TUNING),
        ("storage.agent.wal-truncate-frequency", TUNING),
        ("storage.remote.flush-deadline", Idle("forwarding continues after a restart")),
        ("storage.remote.read-concurrent-limit", REMOTE_READ),
        ("storage.remote.read-max-bytes-in-frame", REMOTE_READ),
        ("storage.remote.read-sample-limit", REMOTE_READ),
        ("storage.tsdb.allow-overlapping-blocks", TUNING_SWITCH),
        ("storage.tsdb.allow-overlapping-compaction", TUNING_SWITCH),
        ("storage.tsdb.block-reload-interval", TUNING),
        ("storage.tsdb.delay-compact-file.path", TUNING),
        ("storage.tsdb.delayed-compaction.max-percent", TUNING),
        ("storage.tsdb.head-chunks-write-queue-size", TUNING),
        ("storage.tsdb.max-block-chunk-segment-size", TUNING),
        ("storage.tsdb.max-block-duration", TUNING),
        ("storage.tsdb.min-block-duration", TUNING),
        ("storage.tsdb.no-lockfile", TUNING_SWITCH),
        ("storage.tsdb.path", Key("dataDir")),
        ("storage.tsdb.retention", Key("retention")),
        ("storage.tsdb.retention.percentage", Meaning::RetentionPercentage),
        ("storage.tsdb.retention.size", Meaning::RetentionSize),
        ("storage.tsdb.retention.time", Key("retention")),
        ("storage.tsdb.samples-per-chunk", TUNING),
        ("storage.tsdb.use-lockfile", TUNING_SWITCH),
        ("storage.tsdb.wal-compression", TUNING_SWITCH),
        ("storage.tsdb.wal-compression-type", TUNING),
        ("storage.tsdb.wal-segment-size", TUNING),
        ("web.console.libraries", NO_CONSOLES),
        ("web.console.templates", NO_CONSOLES),
        ("web.cors.origin", Key("http.corsOrigin")),
        ("web.enable-admin-api", switch_of("web.enableAdminApi")),
        ("web.enable-lifecycle", switch_of("web.enableLifecycle")),
        ("web.enable-otlp-receiver", switch_of(OTLP_RECEIVER)),
        ("web.enable-remote-write-receiver", switch_of(WRITE_RECEIVER)),
        ("web.external-url", Meaning::ExternalUrl),
        (LISTEN, Meaning::Listen),
        ("web.local-assets", Idle("the web UI is part of the binary")),
        ("web.max-connections", Key("http.connectionsMax")),
        ("web.max-notifications-subscribers", Idle("there is no stream of notifications")),
        ("web.metadata.default-time-range", Idle("give searches a start and an end")),
        ("web.page-title", Idle("the web UI has its own title")),
        ("web.read-timeout", Idle("see the timeouts under http in m3ring config")),
        ("web.remote-write-receiver.accepted-protobuf-messages", Idle("both are accepted")),
        ("web.route-prefix", Key("http.routePrefix")),
        ("web.search.max-limit", Idle("searches have the limits of queries")),
        ("web.user-assets", NO_CONSOLES),
    ]
};

/// The values of `--enable-feature`.
const FEATURES: &[(&str, Effect)] = {
    use Effect::{Enables, Problem, Same, Warning};
    const STARTS: Effect =
        Problem("replace it by coordinator.query.prometheus.startTimestamps, for pushed samples");
    &[
        ("auto-gomaxprocs", Same),
        ("auto-gomemlimit", Same),
        ("auto-reload-config", Same),
        ("concurrent-rule-eval", Warning("the rules of a group run in order")),
        ("created-timestamp-zero-ingestion", Problem("no zero is stored at a counter's start")),
        ("delayed-compaction", Warning(NO_TSDB)),
        ("exemplar-storage", Same),
        ("expand-external-labels", Same),
        ("extra-scrape-metrics", Problem("replace it by global.extra_scrape_metrics")),
        ("fast-startup", Warning(NO_TSDB)),
        ("histograms-st-encoding", Warning(NO_TSDB)),
        ("memory-snapshot-on-shutdown", Warning(NO_TSDB)),
        ("metadata-wal-records", Warning(NO_TSDB)),
        ("native-histograms", Warning("set global.scrape_native_histograms")),
        ("old-ui", Warning("the node has its own web UI")),
        ("ooo-native-histograms", Same),
        ("otlp-deltatocumulative", Problem("deltas are stored as they are: see otlp.delta")),
        ("otlp-native-delta-ingestion", Same),
        ("otlp-write-receiver", Enables(OTLP_RECEIVER)),
        ("promql-at-modifier", Same),
        ("promql-binop-fill-modifiers", Same),
        ("promql-delayed-name-removal", Enables("coordinator.query.prometheus.delayedNameRemoval")),
        ("promql-duration-expr", Same),
        ("promql-experimental-functions", Same),
        ("promql-extended-range-selectors", Same),
        ("promql-negative-offset", Same),
        ("promql-per-step-stats", Same),
        ("remote-write-receiver", Enables(WRITE_RECEIVER)),
        ("search-api", Same),
        ("st-storage", STARTS),
        ("st-synthesis", Problem("scraped counters are stored as they are")),
        ("type-and-unit-labels", Problem("series get no labels __type__ and __unit__")),
        ("use-start-timestamps", STARTS),
        ("use-uncached-io", Warning(NO_TSDB)),
        ("xor2-encoding", Warning(NO_TSDB)),
    ]
};

#[derive(Debug, thiserror::Error)]
pub enum FlagError {
    #[error("{flag} is {value:?}, expected true, false or no value")]
    Switch { flag: String, value: String },
    #[error("{flag} is {value:?}, expected a size with a unit, as in 500GB")]
    Size { flag: String, value: String },
    #[error("{flag} is {value:?}, which is no address of this machine: {reason}")]
    Host { flag: String, value: String, reason: std::io::Error },
}

/// A flag of Prometheus that has no effect here, or not the effect that was asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnfollowedFlag {
    /// The flag as it was typed, with the reason.
    pub text: String,
    /// Whether ignoring the flag affects which data is stored or who has access.
    pub is_problem: bool,
}

/// A flag of Prometheus, as it was typed.
#[derive(Clone, Copy, Debug)]
pub struct Flag<'a> {
    typed: &'a str,
    name: &'static str,
    meaning: Meaning,
    is_negated: bool,
}

impl<'a> Flag<'a> {
    #[must_use]
    pub fn named(typed: &'a str) -> Option<Self> {
        let negated = typed.strip_prefix("--no-");
        let bare = negated.or(typed.strip_prefix("--"))?;
        let (name, meaning) = *FLAGS.iter().find(|(known, _)| *known == bare)?;

        let flag = Self { typed, name, meaning, is_negated: negated.is_some() };
        (!flag.is_negated || !flag.takes_value()).then_some(flag)
    }

    /// The names of all flags, without their dashes.
    pub fn names() -> impl Iterator<Item = &'static str> {
        FLAGS.iter().map(|(name, _)| *name)
    }

    #[must_use]
    pub const fn takes_value(self) -> bool {
        !matches!(self.meaning, Meaning::Switch(..))
    }

    /// Adds the flag to `sources`. Blocks if it has to look up the name in a listen address.
    pub fn apply(self, value: &str, sources: &mut Sources) -> Result<(), FlagError> {
        let flag = self.typed.to_owned();
        let mut value = value.to_owned();

        match self.meaning {
            Meaning::Key(key) => self.set(key, &value, sources),
            Meaning::Listen => {
                value = listen_address(&value).map_err(|reason| FlagError::Host {
                    flag,
                    value: value.clone(),
                    reason,
                })?;
                if let Some(earlier) = sources.prometheus_flags.get(LISTEN).cloned() {
                    self.set("http.moreListenAddresses", &earlier, sources);
                }
                self.set("coordinator.listenAddress", &value, sources);
            }
            Meaning::ExternalUrl => {
                // Prometheus takes a text without a scheme for an absolute path.
                let is_relative = !value.is_empty() && !value.starts_with('/');
                let slash = if is_relative && !value.contains(':') { "/" } else { "" };
                self.set("ruler.externalUrl", &format!("{slash}{value}"), sources);
            }
            Meaning::RetentionSize => {
                let Some(bytes) = read_retention_size(&value) else {
                    return Err(FlagError::Size { flag, value });
                };
                self.set("retentionSize", &bytes.to_string(), sources);
            }
            Meaning::RetentionPercentage => {
                self.set("retentionSize", &format!("{value}%"), sources)
            }
            Meaning::Switch(on, off) => match &*value {
                "" | "true" => if self.is_negated { off } else { on }.apply(&flag, sources),
                "false" if !self.is_negated => off.apply(&format!("{flag}=false"), sources),
                _ => return Err(FlagError::Switch { flag, value }),
            },
            Meaning::Idle(why) => Effect::Warning(why).apply(&flag, sources),
            Meaning::Features => {
                for feature in value.split(',').filter(|feature| !feature.is_empty()) {
                    let known = FEATURES.iter().find(|(name, _)| *name == feature);
                    let unknown = Effect::Warning("/api/v1/features lists what the node does");
                    let effect = known.map_or(unknown, |(_, effect)| *effect);
                    effect.apply(&format!("{flag}={feature}"), sources);
                }
            }
        }

        sources.prometheus_flags.insert(self.name, value);
        Ok(())
    }

    fn set(self, key: &str, value: &str, sources: &mut Sources) {
        let setting = Setting::of_key(key).expect("the table names settings");
        let mut value = value.to_owned();
        if let Some((nearest, why)) = nearest_valid(setting, &value) {
            let text = format!("{}={value} ({why})", self.typed);
            sources.unfollowed_flags.push(UnfollowedFlag { text, is_problem: false });
            value = nearest;
        }

        let flags = match key {
            "retention" | "retentionSize" => &mut sources.retention_flags,
            _ => &mut sources.flags,
        };
        flags.push((setting, value));
    }
}

impl Effect {
    fn apply(self, typed: &str, sources: &mut Sources) {
        match self {
            Self::Same => {}
            Self::Enables(key) | Self::Disables(key) => {
                let setting = Setting::of_key(key).expect("the table names settings");
                sources.flags.push((setting, matches!(self, Self::Enables(_)).to_string()));
            }
            Self::Warning(why) | Self::Problem(why) => {
                let text = format!("{typed} ({why})");
                let is_problem = matches!(self, Self::Problem(_));
                sources.unfollowed_flags.push(UnfollowedFlag { text, is_problem });
            }
        }
    }
}

/// The address that Go listens on for `text`: `0.0.0.0` includes IPv6, and a name is looked up.
fn listen_address(text: &str) -> std::io::Result<String> {
    let Some((host, port)) = text.rsplit_once(':') else { return Ok(text.to_owned()) };
    let is_name = host.contains(char::is_alphabetic) && !host.contains(['[', ':', '/']);

    Ok(match host {
        "0.0.0.0" => format!(":{port}"),
        _ if is_name && host != "localhost" => m3_io::net::dns::listen_address(text)?.to_string(),
        _ => text.to_owned(),
    })
}

/// The flags of the receivers that a command line of Prometheus leaves off without saying so.
#[must_use]
pub fn omitted_receivers(config: &Config) -> Vec<&'static str> {
    let Exposure { has_write_receiver, has_otlp_receiver, is_like_prometheus, .. } =
        config.exposure;
    let receivers = [
        (has_write_receiver, WRITE_RECEIVER, "--web.enable-remote-write-receiver"),
        (has_otlp_receiver, OTLP_RECEIVER, "--web.enable-otlp-receiver"),
    ];
    let omitted = receivers
        .into_iter()
        .filter(|(is_on, key, _)| is_like_prometheus && !is_on && !config.flag_keys.contains(key));
    omitted.map(|(.., flag)| flag).collect()
}

/// The current values of the Prometheus flags that the node supports, by their names without
/// dashes.
#[must_use]
pub fn flag_values(config: &Config) -> BTreeMap<&'static str, String> {
    let of_key = |key| Setting::of_key(key).expect("the table names settings").value(config);
    let value_of = |(name, meaning): &(&'static str, Meaning)| {
        let value = match *meaning {
            // These two flags are left out, because clients take them as signs of agent mode and of
            // Prometheus 2.
            _ if matches!(*name, "storage.agent.path" | "storage.tsdb.retention") => return None,
            Meaning::Key("http.routePrefix") => {
                format!("/{}", config.route_prefix().trim_start_matches('/'))
            }
            Meaning::Key(key) | Meaning::Switch(Effect::Enables(key), _) => of_key(key),
            Meaning::Listen => of_key("coordinator.listenAddress"),
            Meaning::ExternalUrl => of_key("ruler.externalUrl"),
            Meaning::Switch(Effect::Same, _) => "true".to_owned(),
            _ => return None,
        };
        Some((*name, value))
    };

    let files = Vec::from_iter(config.files.iter().map(|file| file.to_string_lossy()));
    let own = [
        ("config.file", files.join(",")),
        ("log.format", of_key("logging.encoding")),
        ("log.level", of_key("logging.level")),
    ];
    FLAGS.iter().filter_map(value_of).chain(own).collect()
}
