//! The start-up message: one screen on standard error, before the log lines.

use crate::node::{Announcement, Listeners};
use m3_config::ListenerKind;
use m3_config::web::WebConfig;
use m3_http::api::Listener;
use m3_metric::promql_duration::write_ms;
use m3_shard::commitlog::Ack;
use m3_state::settings::Settings;
use m3_telemetry::log::escaped;
use std::fmt::from_fn;
use std::net::SocketAddr;
use std::time::Duration;

/// Prints where the node listens, where and how it stores data, which driver it uses, and what to
/// do next.
pub fn print(announcement: &Announcement) {
    m3_io::log::write(text(announcement));
    let driver = announcement.driver;
    if let Some(reason) = &driver.reason {
        let remedy = driver.remedy.as_deref().unwrap_or("none needed: io.driver is epoll");
        tracing::warn!(driver = %driver.driver, %reason, %remedy, "io_uring is not in use");
    }
    if announcement.is_in_memory {
        let dir = announcement.settings.config.data_dir.display();
        tracing::warn!(
            %dir,
            "the data directory is in memory: all samples are lost when the machine restarts. Choose \
             one on a disk with --data-dir"
        );
    }
}

/// An address as a client on this machine would write it.
fn reachable(addr: SocketAddr) -> String {
    if addr.ip().is_unspecified() { format!("localhost:{}", addr.port()) } else { addr.to_string() }
}

/// Who may do what: authentication and TLS, and what other machines may do without credentials.
fn access(settings: &Settings) -> String {
    let web = settings.web.as_ref().map(|web| &web.rules().config);
    let summary = web.map_or_else(|| "no authentication".to_owned(), ToString::to_string);
    if web.is_some_and(WebConfig::has_users) {
        return summary;
    }
    let remote = settings.config.exposure.implied();
    format!("{summary}; remote clients have the permissions: {remote}")
}

/// How the links between the nodes of a cluster are protected.
fn links(settings: &Settings) -> &'static str {
    let has_tls = settings.web.as_ref().is_some_and(|web| web.rules().links.is_some());
    match (has_tls, settings.config.allows_plaintext_peers) {
        (true, false) => "nodes need certificates",
        (true, true) => "TLS is optional until you remove peers.allowPlaintext",
        (false, _) => "no TLS: whoever reaches a node's port can read, write and delete",
    }
}

/// Describes the default retention from the configuration. The actual retention of each namespace
/// is unknown here, since the banner is printed before the namespaces are loaded.
fn retention(configured: Duration) -> String {
    let ms = i64::try_from(configured.as_millis()).unwrap_or(i64::MAX);
    let span =
        from_fn(|f| if configured.is_zero() { f.write_str("forever") } else { write_ms(f, ms) });
    format!("{span} (--retention), unless a namespace was created with its own")
}

/// The further URLs of the API: under the route prefix, and on the other listen addresses.
fn other_urls(announcement: &Announcement, scheme: &str) -> impl Iterator<Item = String> {
    let prefix = announcement.settings.config.route_prefix();
    let api = announcement.listeners.api();
    let below = (!prefix.is_empty()).then(|| format!("{scheme}://{api}{prefix}"));
    let others = announcement.listeners.of(ListenerKind::API).skip(1);
    below.into_iter().chain(others.map(move |at| format!("{scheme}://{at}")))
}

/// A line for each listener besides those of the API and for other nodes.
fn other_listeners(listeners: &Listeners, http: &str) -> Vec<String> {
    let address = |kind| listeners.of(kind).next();
    let mut lines = Vec::new();
    for (name, listener, rest) in [
        ("metrics", Listener::Metrics, "/metrics"),
        ("aggregator", Listener::Aggregator, "/status"),
        ("sites", Listener::Sites, "   (reads of other sites)"),
    ] {
        if let Some(addr) = address(ListenerKind::Http(listener)) {
            lines.push(format!("  {name:10} {http}://{addr}{rest}"));
        }
    }

    for (name, kind) in [
        ("otlp", ListenerKind::Http(Listener::Otlp)),
        ("carbon", ListenerKind::Carbon),
        ("pickle", ListenerKind::Pickle),
        ("statsd", ListenerKind::Statsd),
        ("m3msg", ListenerKind::M3msg),
    ] {
        if let Some(addr) = address(kind) {
            lines.push(format!("  {name:10} {addr}"));
        }
    }
    lines
}

fn text(announcement: &Announcement) -> String {
    let Announcement { settings, driver, is_in_memory, listeners } = announcement;
    let api = listeners.api();
    let url = reachable(api);

    let ack = match settings.config.ack {
        _ if *is_in_memory => "not durable: the data directory is in memory (tmpfs)",
        Ack::Durable => "durable: a write is acknowledged after the sync that covers it",
        Ack::Buffered => {
            "buffered: a write is acknowledged before it is synced; a power cut loses seconds"
        }
    };
    let mut out = String::new();
    let mut line = |text: String| out.extend([&escaped(&text), "\n"]);
    line(format!("m3ring {}", env!("CARGO_PKG_VERSION")));

    let http = match &settings.web {
        Some(web) if web.rules().config.tls.is_some() => "https",
        _ => "http",
    };
    let role = &settings.config.role;
    let offers = if role.coordinates() { "remote write, PromQL" } else { "a storage node: status" };
    line(format!("  API        {http}://{api}   ({offers}, admin)"));
    other_urls(announcement, http).for_each(|url| line(format!("             {url}")));
    if listeners.of(ListenerKind::API).all(|addr| addr.ip().is_loopback()) {
        let how = settings.config.how_to_open_api();
        line(format!("             only this machine can connect; to accept others, use {how}"));
    }

    other_listeners(listeners, http).into_iter().for_each(&mut line);

    if let Some(addr) = listeners.of(ListenerKind::Nodes).next() {
        let config = &settings.config.discovery;
        let id = &settings.config.host.id;
        let etcd = config.endpoints.join(", ");
        line(format!(
            "  nodes      {addr}   (this one is {id:?} of {}, etcd {etcd})",
            config.environment
        ));
        line(format!("             {}", links(settings)));
    }

    if !role.has_shards() {
        let etcd = settings.config.discovery.endpoints.join(", ");
        line(format!("  role       a coordinator without shards (etcd {etcd})"));
    }
    if role.is_aggregator() {
        line("  role       an aggregator".to_owned());
    }

    line(format!("  data       {}", settings.config.data_dir.display()));
    if let Some(bucket) = &settings.bucket {
        line(format!("  bucket     {} (the only copy of old blocks)", bucket.url));
    }
    if !settings.config.discovery.is_cluster() {
        line(format!("  retention  {}", retention(settings.config.retention)));
    }
    if let Some(limit) = settings.config.retention_size {
        line(format!("  disk       at most {limit} (--retention.size)"));
    }

    line(format!("  cores      {} (cpus {:?})", settings.cpus.len(), settings.cpus));
    line(format!("  I/O        {}", driver.driver));
    line(format!("  commitlog  {ack}"));
    line(format!("  access     {}", access(settings)));
    if !role.coordinates() || role.is_aggregator() {
        return out;
    }

    if settings.config.scrape.jobs.is_configured || settings.config.operator.file.is_some() {
        line(format!("next: see the targets at {http}://{url}/?view=targets"));
    } else {
        line("next: in prometheus.yml".to_owned());
        let has_users = settings.web.as_ref().is_some_and(|web| web.rules().config.has_users());
        let login =
            if has_users { ", authorization: { credentials_file: TOKEN_FILE }" } else { "" };
        line(format!(
            "  remote_write: [{{ url: {http}://{url}/api/v1/prom/remote/write{login} }}]"
        ));
    }
    line(format!(
        "then: curl '{http}://{url}/api/v1/query?query=up'   or Grafana, Prometheus data source, {http}://{url}"
    ));
    out
}

#[cfg(test)]
mod tests {
    use super::{Duration, retention};

    #[test]
    fn the_retention_is_shown_as_it_is_typed() {
        assert!(retention(Duration::from_secs(30 * 86_400)).starts_with("30d (--retention)"));
        assert!(retention(Duration::ZERO).starts_with("forever (--retention)"));
    }
}
