//! The start-up message: one screen on standard error, before the log lines.

use crate::node::Announcement;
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

/// A one-line summary of authentication and TLS.
fn access(settings: &Settings, api: SocketAddr) -> String {
    match &settings.web {
        Some(web) => web.rules().config.to_string(),
        None => format!("everybody who reaches port {} may read, write and delete", api.port()),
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
    let below = (!prefix.is_empty()).then(|| format!("{scheme}://{}{prefix}", announcement.api));
    below.into_iter().chain(announcement.more_api.iter().map(move |at| format!("{scheme}://{at}")))
}

fn text(announcement: &Announcement) -> String {
    let Announcement {
        settings, driver, is_in_memory, api, metrics, aggregator, nodes, lines, ..
    } = announcement;
    let url = reachable(*api);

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
    line(format!("  metrics    {http}://{metrics}/metrics"));
    if let Some(addr) = aggregator {
        line(format!("  aggregator {http}://{addr}/status"));
    }
    if let Some(addr) = announcement.sites {
        line(format!("  sites      {http}://{addr}   (reads of other sites)"));
    }

    let listeners = [
        ("otlp", announcement.otlp),
        ("carbon", lines.carbon),
        ("pickle", lines.pickle),
        ("statsd", lines.statsd),
        ("m3msg", lines.m3msg),
    ];

    for (name, addr) in listeners {
        if let Some(addr) = addr {
            line(format!("  {name:10} {addr}"));
        }
    }

    if let Some(addr) = nodes {
        let config = &settings.config.discovery;
        let id = &settings.config.host.id;
        let etcd = config.endpoints.join(", ");
        line(format!(
            "  nodes      {addr}   (this one is {id:?} of {}, etcd {etcd})",
            config.environment
        ));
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
    line(format!("  access     {}", access(settings, *api)));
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
