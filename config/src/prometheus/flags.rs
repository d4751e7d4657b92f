//! Prometheus' command-line flags. Each sets its counterpart, is accepted with a warning, or is
//! rejected with advice if ignoring it would surprise.

use super::{NO_TSDB, read_size};
use crate::{Setting, Sources};

#[derive(Clone, Copy, Debug)]
enum Meaning {
    Key(&'static str),
    RetentionSize,
    RetentionPercentage,
    Features,
    /// A switch for what the node always does.
    AlwaysOn,
    IdleSwitch,
    Idle(&'static str),
    Rejected(&'static str),
}

const ALWAYS_ON: &str = "it is always on, and --web.config.file restricts access";

/// The first entry that matches applies. A name that ends in a dot is a prefix.
const FLAGS: &[(&str, Meaning)] = {
    use Meaning::{AlwaysOn, Idle, IdleSwitch, Key, Rejected};
    &[
        ("storage.tsdb.path", Key("dataDir")),
        ("storage.tsdb.retention.time", Key("retention")),
        ("storage.tsdb.retention", Key("retention")),
        ("storage.tsdb.retention.size", Meaning::RetentionSize),
        ("storage.tsdb.retention.percentage", Meaning::RetentionPercentage),
        ("web.listen-address", Key("coordinator.listenAddress")),
        ("web.external-url", Key("ruler.externalUrl")),
        ("web.max-connections", Key("http.connectionsMax")),
        ("query.timeout", Key("coordinator.query.timeout")),
        ("query.lookback-delta", Key("coordinator.lookbackDuration")),
        ("query.max-samples", Key("coordinator.query.prometheus.maxSamplesPerQuery")),
        ("rules.alert.for-outage-tolerance", Key("ruler.outageTolerance")),
        ("rules.alert.resend-delay", Key("ruler.resendDelay")),
        ("enable-feature", Meaning::Features),
        ("web.enable-lifecycle", AlwaysOn),
        ("web.enable-admin-api", AlwaysOn),
        ("web.enable-remote-write-receiver", AlwaysOn),
        ("web.enable-otlp-receiver", AlwaysOn),
        ("config.auto-reload", AlwaysOn),
        ("no-web.", Rejected(ALWAYS_ON)),
        ("storage.tsdb.no-lockfile", IdleSwitch),
        ("storage.tsdb.wal-compression", IdleSwitch),
        ("no-storage.tsdb.wal-compression", IdleSwitch),
        ("storage.tsdb.allow-overlapping-blocks", IdleSwitch),
        ("storage.tsdb.allow-overlapping-compaction", IdleSwitch),
        ("storage.tsdb.min-block-duration", Idle(NO_TSDB)),
        ("storage.tsdb.max-block-duration", Idle(NO_TSDB)),
        ("storage.tsdb.max-block-chunk-segment-size", Idle(NO_TSDB)),
        ("storage.tsdb.wal-segment-size", Idle(NO_TSDB)),
        ("storage.tsdb.wal-compression-type", Idle(NO_TSDB)),
        ("storage.tsdb.head-chunks-write-queue-size", Idle(NO_TSDB)),
        ("storage.tsdb.samples-per-chunk", Idle(NO_TSDB)),
        ("storage.remote.", Idle("remote reads have the limits of queries")),
        ("web.console.", Idle("there are no console templates")),
        ("web.user-assets", Idle("there are no console templates")),
        ("web.page-title", Idle("the web UI has its own title")),
        ("web.read-timeout", Idle("see the timeouts under http in m3ring config")),
        ("web.route-prefix", Idle("the node serves at /, so a proxy must remove a prefix")),
        ("config.auto-reload-interval", Idle("changes take effect within seconds")),
        ("query.max-concurrency", Idle("see coordinator.query.concurrency")),
        ("rules.max-concurrent-evals", Idle("see ruler.concurrency")),
        ("rules.alert.for-grace-period", Idle("see ruler.outageTolerance")),
        ("alertmanager.notification-queue-capacity", Idle("the queue has a fixed limit")),
        (
            "web.cors.origin",
            Rejected("all origins may read, and those of --http.allowedOrigins write"),
        ),
        ("agent", Rejected("use a short --retention with coordinator.writeForwarding")),
        ("storage.agent.", Rejected("use --data-dir and --retention")),
    ]
};

/// The values of `--enable-feature` for what the node always does.
const FEATURES_ON: &[&str] = &[
    "auto-gomaxprocs",
    "auto-gomemlimit",
    "auto-reload-config",
    "exemplar-storage",
    "expand-external-labels",
    "otlp-write-receiver",
    "promql-at-modifier",
    "promql-duration-expr",
    "promql-experimental-functions",
    "promql-negative-offset",
    "remote-write-receiver",
];

#[derive(Debug, thiserror::Error)]
pub enum FlagError {
    #[error("Prometheus' {flag} is not supported: {advice}")]
    Rejected { flag: String, advice: &'static str },
    #[error("{flag} is {value:?}, expected a size with a unit, as in 500GB")]
    Size { flag: String, value: String },
}

/// A flag of Prometheus, as it was typed.
#[derive(Clone, Copy, Debug)]
pub struct Flag<'a> {
    name: &'a str,
    meaning: Meaning,
}

impl<'a> Flag<'a> {
    #[must_use]
    pub fn named(name: &'a str) -> Option<Self> {
        let bare = name.strip_prefix("--")?;
        let matches =
            |known: &str| known == bare || known.ends_with('.') && bare.starts_with(known);
        let (_, meaning) = *FLAGS.iter().find(|(known, _)| matches(known))?;
        Some(Self { name, meaning })
    }

    /// The names of all flags, without their dashes.
    pub fn names() -> impl Iterator<Item = &'static str> {
        FLAGS.iter().map(|(name, _)| *name).filter(|name| !name.ends_with('.'))
    }

    #[must_use]
    pub const fn takes_value(self) -> bool {
        !matches!(self.meaning, Meaning::AlwaysOn | Meaning::IdleSwitch | Meaning::Rejected(_))
    }

    pub fn apply(self, value: &str, sources: &mut Sources) -> Result<(), FlagError> {
        let flag = self.name.to_owned();
        let reject = |advice| Err(FlagError::Rejected { flag: self.name.to_owned(), advice });
        let mut warn =
            |what: &str, why: &str| sources.unfollowed_flags.push(format!("{what} ({why})"));
        let mut set = |key: &str, value: &str| {
            let setting = Setting::of_key(key).expect("the table names settings");
            let flags = match key {
                "retention" | "retentionSize" => &mut sources.retention_flags,
                _ => &mut sources.flags,
            };
            flags.push((setting, value.to_owned()));
        };

        match self.meaning {
            Meaning::Key(key) => set(key, value),
            Meaning::RetentionSize => {
                let bytes =
                    read_size(value).ok_or(FlagError::Size { flag, value: value.to_owned() })?;
                set("retentionSize", &bytes.to_string());
            }
            Meaning::RetentionPercentage => set("retentionSize", &format!("{value}%")),
            Meaning::AlwaysOn if matches!(value, "" | "true") => {}
            Meaning::AlwaysOn => return reject(ALWAYS_ON),
            Meaning::IdleSwitch => warn(&flag, NO_TSDB),
            Meaning::Idle(why) => warn(&flag, why),
            Meaning::Rejected(advice) => return reject(advice),
            Meaning::Features => {
                for feature in value.split(',').filter(|feature| !FEATURES_ON.contains(feature)) {
                    let given = format!("{flag}={feature}");
                    match feature {
                        "promql-delayed-name-removal" => {
                            set("coordinator.query.prometheus.delayedNameRemoval", "true")
                        }
                        "native-histograms" => warn(&given, "set global.scrape_native_histograms"),
                        "extra-scrape-metrics" => warn(&given, "set global.extra_scrape_metrics"),
                        _ => warn(&given, "/api/v1/features lists what the node does"),
                    }
                }
            }
        }
        Ok(())
    }
}
