//! Startup warnings, each with its fix: limits that are too low, unintended access, and files,
//! keys and flags without an effect.

use m3_config::Config;
use m3_http::ServerLimits;
use m3_io::descriptors::DescriptorShares;
use m3_io::driver::locked_bytes_wanted;
use m3_io::rlimits::ResourceLimits;
use m3_io::runtime::RING_ENTRIES_DEFAULT;
use m3_state::settings::Settings;
use m3_state::settings::rule_files::{missing_files, read_files};
use std::path::Path;

/// The number of connections up to which a low limit on open files causes a warning. Many cores
/// alone do not mean that more connections are needed.
const CONNECTIONS_WANTED_MAX: u64 = 65_536;

/// The file that Prometheus reads if no flag names another.
const PROMETHEUS_FILE: &str = "prometheus.yml";
/// The prefixes of the metrics with which alerts usually monitor a Prometheus server.
const PROMETHEUS_METRICS: [&str; 5] = [
    "prometheus_config_",
    "prometheus_notifications_",
    "prometheus_rule_",
    "prometheus_target_",
    "prometheus_tsdb_",
];

/// The warnings about files, keys and flags that were given but have no effect, or not the expected
/// one. Does blocking I/O.
#[must_use]
pub fn about_unused(config: &Config) -> Vec<String> {
    let rule_files = config.ruler.files();
    let missing = missing_files(&rule_files).map(|path| ("rule_files", path));
    let missing = missing
        .chain(config.scrape.jobs.missing_files.iter().map(|of| ("scrape_config_files", of)));
    let missing = missing.map(|(key, path)| {
        format!("{key} names {}, which does not exist and is skipped", path.display())
    });

    let unread = unread_file(config).map(|file| format!("the node ignores {file}"));
    let is_forwarded =
        config.import_prometheus.is_some() && !config.sites.forwarding.targets.is_empty();
    let forwarded = is_forwarded.then(|| {
        "the history of --import.prometheus is forwarded like all samples. If the target has it \
         already, add the forwarding after the import"
            .to_owned()
    });

    let lines = [config.unsupported_keys_line(), config.unfollowed_flags_line(), unread, forwarded];
    let of_prometheus = [about_default_port(config), about_rules_on_prometheus(config)];
    lines.into_iter().chain(of_prometheus).flatten().chain(missing).collect()
}

/// A warning if a command line of Prometheus relies on its default port.
fn about_default_port(config: &Config) -> Option<String> {
    let is_default = !config.flag_keys.contains(&"coordinator.listenAddress")
        && config.http_listen.port() == Config::default().http_listen.port();

    let port = config.http_listen.port();
    (config.exposure.is_like_prometheus && is_default).then(|| {
        format!(
            "the API is on port {port}, not on Prometheus' 9090: choose \
             --web.listen-address=:9090 or --web.listen-address=:{port}"
        )
    })
}

/// A warning if a rule file uses the metrics that Prometheus exports about itself, since the node
/// that replaces Prometheus does not have them. Does blocking I/O.
fn about_rules_on_prometheus(config: &Config) -> Option<String> {
    if !config.exposure.is_like_prometheus {
        return None;
    }

    let files = read_files(&config.ruler.files()).ok()?;
    files.iter().find_map(|file| {
        let prefix = PROMETHEUS_METRICS.iter().find(|prefix| file.yaml.contains(**prefix))?;
        Some(format!(
            "{} uses Prometheus' own metrics {prefix}*, which the node does not have. If those \
             alerts have watched the server that it replaces, load the node's own alerts instead",
            file.name
        ))
    })
}

/// If no configuration file was given but `prometheus.yml` exists, which Prometheus would read by
/// default: a text that names the file and says how to load it. Does blocking I/O.
#[must_use]
pub fn unread_file(config: &Config) -> Option<String> {
    (config.files.is_empty() && Path::new(PROMETHEUS_FILE).exists()).then(|| {
        format!("{PROMETHEUS_FILE} in its working directory (to read it, add -f {PROMETHEUS_FILE})")
    })
}

/// A log line if the CPU quota makes the node use fewer CPUs than it is allowed to run on.
#[must_use]
pub fn about_cpus(settings: &Settings, allowed: usize) -> Option<String> {
    let cores = settings.cpus.len();
    let is_bound =
        settings.config.cores.is_none() && settings.config.workers == 0 && cores < allowed;
    is_bound.then(|| {
        format!(
            "using {cores} of {allowed} CPUs because of the cgroup's CPU quota; --cores overrides this"
        )
    })
}

/// A warning if the web configuration is empty.
#[must_use]
pub fn about_access(settings: &Settings) -> Option<String> {
    settings.web.as_ref()?.rules().config.warning().map(str::to_owned)
}

/// A warning for each limit that the node may reach. `rings_are_locked` says whether this kernel
/// counts io_uring's rings as locked memory.
#[must_use]
pub fn about_limits(
    settings: &Settings,
    limits: ResourceLimits,
    rings_are_locked: bool,
) -> Vec<String> {
    let mut lines = Vec::new();
    let cores = settings.cpus.len();
    let configured = settings.config.http.connections as u64;
    let wanted = configured.saturating_mul(cores as u64).min(CONNECTIONS_WANTED_MAX);

    // The default number of connections is generous, so room for half of it is enough. A configured
    // number must fit in full.
    let is_default = settings.config.http.connections == ServerLimits::default().connections;
    let enough = if is_default { wanted / 2 } else { wanted };
    if limits.open_files < DescriptorShares::wanted(enough, cores) {
        let DescriptorShares { connections, .. } = DescriptorShares::new(limits.open_files, cores);
        let wanted = DescriptorShares::wanted(wanted, cores);
        lines.push(format!(
            "the limit of {} open files allows {connections} connections per worker thread, not \
             {configured} (http.connectionsMax). Raise it: LimitNOFILE={wanted} in systemd, --ulimit \
             nofile={wanted} in Docker",
            limits.open_files
        ));
    }

    let wanted = locked_bytes_wanted(cores, RING_ENTRIES_DEFAULT);
    if rings_are_locked && limits.locked_bytes < wanted {
        lines.push(format!(
            "the limit of {} bytes of locked memory may be too low for io_uring. Raise it: \
             LimitMEMLOCK={wanted} in systemd, --ulimit memlock={wanted} in Docker",
            limits.locked_bytes
        ));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::about_limits;
    use m3_config::Config;
    use m3_io::rlimits::ResourceLimits;
    use m3_state::settings::Settings;

    fn settings() -> Settings {
        Settings::from_config(&Config { cores: Some(vec![0, 1]), ..Config::default() }).unwrap()
    }

    #[test]
    fn what_is_too_low_is_named_with_its_remedy() {
        let enough = ResourceLimits { open_files: 1 << 20, locked_bytes: 8 << 20 };
        assert!(about_limits(&settings(), enough, true).is_empty());
        let nearly_enough = ResourceLimits { open_files: 20_000, ..enough };
        assert!(about_limits(&settings(), nearly_enough, true).is_empty());

        let mut configured = settings();
        configured.config.http.connections = 9999;
        assert_eq!(about_limits(&configured, nearly_enough, true).len(), 1);

        let few = ResourceLimits { open_files: 4096, ..enough };
        let lines = about_limits(&settings(), few, true);
        assert!(lines[0].starts_with("the limit of 4096 open files"), "{lines:?}");
        assert!(lines[0].contains("LimitNOFILE=21024") && lines.len() == 1, "{lines:?}");

        let little = ResourceLimits { locked_bytes: 64 << 10, ..enough };
        let lines = about_limits(&settings(), little, true);
        assert!(lines[0].contains("--ulimit memlock=8388608"), "{lines:?}");
        assert!(about_limits(&settings(), little, false).is_empty());

        for line in about_limits(&settings(), ResourceLimits { open_files: 4096, ..little }, true) {
            assert!(line.split(' ').count() <= 30, "too long to be read: {line}");
        }
    }
}
