//! Parsing and formatting of sizes, durations, addresses and enum values.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use m3_coordinator::shared::Dialect;
use m3_metric::go_duration;
use m3_shard::commitlog::Ack;

/// The smallest `retentionSize`. A smaller value is probably a number whose unit was forgotten.
pub(super) const RETENTION_BYTES_MIN: u64 = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    Text,
    /// One JSON object per line.
    Json,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogLevel {
    Error,
    Warn,
    Info,
    Debug,
    Trace,
}

/// An enum that is configured by name.
pub(super) trait Word: Copy + PartialEq + 'static {
    /// The names and values. A value's preferred name comes before its aliases.
    const WORDS: &'static [(&'static str, Self)];

    fn word(self) -> &'static str {
        let found = Self::WORDS.iter().find(|(_, value)| *value == self);
        found.map_or("", |(word, _)| word)
    }

    fn read(text: &str) -> Option<Self> {
        let found = Self::WORDS.iter().find(|(word, _)| word.eq_ignore_ascii_case(text));
        found.map(|(_, value)| *value)
    }
}

impl Word for Ack {
    const WORDS: &'static [(&'static str, Self)] =
        &[("durable", Self::Durable), ("buffered", Self::Buffered)];
}

impl Word for Dialect {
    const WORDS: &'static [(&'static str, Self)] =
        &[("auto", Self::Auto), ("prometheus", Self::Prometheus), ("m3", Self::M3)];
}

impl Word for LogFormat {
    const WORDS: &'static [(&'static str, Self)] = &[
        ("text", Self::Text),
        ("json", Self::Json),
        ("console", Self::Text),
        ("logfmt", Self::Text),
    ];
}

impl Word for LogLevel {
    const WORDS: &'static [(&'static str, Self)] = &[
        ("error", Self::Error),
        ("warn", Self::Warn),
        ("info", Self::Info),
        ("debug", Self::Debug),
        ("trace", Self::Trace),
        ("warning", Self::Warn),
        ("fatal", Self::Error),
        ("panic", Self::Error),
    ];
}

impl Word for bool {
    const WORDS: &'static [(&'static str, Self)] = &[("true", true), ("false", false)];
}

impl LogLevel {
    /// The level's name, as log filters spell it.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.word()
    }

    /// Parses a level as the configuration spells it.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::read(name)
    }
}

const SIZE_UNITS: [(&str, u64); 12] = [
    ("KiB", 1 << 10),
    ("MiB", 1 << 20),
    ("GiB", 1 << 30),
    ("TiB", 1 << 40),
    ("KB", 1_000),
    ("MB", 1_000_000),
    ("GB", 1_000_000_000),
    ("TB", 1_000_000_000_000),
    ("K", 1 << 10),
    ("M", 1 << 20),
    ("G", 1 << 30),
    ("T", 1 << 40),
];

/// Parses a size in bytes, with an optional unit as in `16KiB`.
pub(super) fn read_size(text: &str) -> Option<u64> {
    let text = text.trim();
    for (unit, bytes) in SIZE_UNITS {
        let Some(split) = text.len().checked_sub(unit.len()) else { continue };
        if let Some((number, given)) = text.split_at_checked(split)
            && given.eq_ignore_ascii_case(unit)
        {
            return number.trim().parse::<u64>().ok()?.checked_mul(bytes);
        }
    }

    text.strip_suffix(['B', 'b']).unwrap_or(text).trim().parse().ok()
}

/// Formats a size in the largest unit that divides it.
pub(super) fn print_size(bytes: u64) -> String {
    let found =
        SIZE_UNITS[..4].iter().rev().find(|(_, unit)| bytes > 0 && bytes.is_multiple_of(*unit));
    found.map_or_else(|| bytes.to_string(), |(name, unit)| format!("{}{name}", bytes / unit))
}

/// Parses a duration with a unit, such as `30s` or `2d`.
pub(super) fn read_duration(text: &str) -> Option<Duration> {
    let ns = go_duration::parse(text.trim()).ok()?;
    u64::try_from(ns).ok().map(Duration::from_nanos)
}

/// Formats a duration for [`read_duration`], without the zero parts that Go prints.
pub(super) fn print_duration(duration: Duration) -> String {
    let ns = i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX);
    let mut text = go_duration::format(ns);
    if text.ends_with("m0s") {
        text.truncate(text.len() - 2);
    }
    if text.ends_with("h0m") {
        text.truncate(text.len() - 2);
    }
    text
}

/// An address to listen on: `IP:port`, or `:port` and `localhost:port` as Go takes them.
pub(super) fn read_address(text: &str) -> Option<SocketAddr> {
    let text = text.trim();
    let (host, port) = text.rsplit_once(':')?;
    let port = port.parse().ok()?;
    match host {
        // Listening on `[::]` also accepts IPv4, and falls back to IPv4 on a machine without IPv6.
        "" => Some(SocketAddr::new(IpAddr::V6(Ipv6Addr::UNSPECIFIED), port)),
        "localhost" => Some(SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port)),
        _ => text.parse().ok(),
    }
}

/// Whether two listeners would compete for the same connections.
pub(super) fn overlap(one: SocketAddr, other: SocketAddr) -> bool {
    let covers = |wide: IpAddr, narrow: IpAddr| {
        wide == narrow || wide.is_unspecified() && (wide.is_ipv6() || narrow.is_ipv4())
    };
    let is_same_port = one.port() != 0 && one.port() == other.port();
    is_same_port && (covers(one.ip(), other.ip()) || covers(other.ip(), one.ip()))
}

/// Parses a comma-separated list of `host:port`. A scheme, which M3's files may have, is kept
/// because it decides whether TLS is used.
pub(super) fn read_hosts(text: &str) -> Option<Vec<String>> {
    let hosts = text.split(',').map(str::trim).filter(|host| !host.is_empty());
    hosts.map(|host| is_host(host).then(|| host.to_string())).collect()
}

fn is_host(text: &str) -> bool {
    let bare = ["http://", "https://"].iter().find_map(|scheme| text.strip_prefix(scheme));
    let Some((host, port)) = bare.unwrap_or(text).rsplit_once(':') else { return false };
    let is_plain = |c: char| c.is_ascii_alphanumeric() || ".-_:[]".contains(c);
    !host.is_empty() && host.chars().all(is_plain) && port.parse::<u16>().is_ok_and(|port| port > 0)
}
