//! The node's resolver: addresses for connections, and records for service discovery.
//!
//! The resolver reads `/etc/hosts`, `resolv.conf` and `nsswitch.conf` as the C library does, and
//! sends its requests from the core that needs them. So a silent name server blocks no thread.
//!
//! Suggested reading order: `lookups` (one lookup at a time for each name, and the cached records),
//! `search` (sources, domains and servers), `exchange` (one request), `config` (the system's
//! files).
//!
//! Always holds: a name loses its records only if a server has said that it has none. A failed
//! lookup keeps the cached records.

mod config;
mod exchange;
mod lookups;
mod search;
#[cfg(test)]
mod tests;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use crate::{boxed, time};
use lookups::{Lookup, Query};

pub use lookups::{FailingName, failing_names, retry_failing_names};

/// How long a connection waits for a lookup if it could use the name's cached addresses instead.
const FRESH_ADDRESSES_WAIT: Duration = Duration::from_millis(500);
/// How often [`prepare`] refreshes the cached addresses of a name.
pub const PREPARE_EVERY: Duration = Duration::from_secs(300);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RecordType {
    A,
    Aaaa,
    Srv,
    Mx,
    Ns,
}

/// The data of a record. Names have no final dot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    Address(IpAddr),
    Service { host: String, port: u16 },
    MailServer(String),
    NameServer(String),
}

impl Record {
    #[must_use]
    pub const fn record_type(&self) -> RecordType {
        match self {
            Self::Address(IpAddr::V4(_)) => RecordType::A,
            Self::Address(IpAddr::V6(_)) => RecordType::Aaaa,
            Self::Service { .. } => RecordType::Srv,
            Self::MailServer(_) => RecordType::Mx,
            Self::NameServer(_) => RecordType::Ns,
        }
    }
}

/// Why a lookup has failed. A name that does not exist is a result, not an error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LookupError {
    #[error("the name server {0} did not respond")]
    Timeout(SocketAddr),
    #[error("the name server {server} responded with {code}")]
    Rejected { server: SocketAddr, code: String },
    #[error("the name server {0} neither has the zone nor offers recursion")]
    NoRecursion(SocketAddr),
    #[error("the name server {server} sent an invalid response: {why}")]
    InvalidResponse { server: SocketAddr, why: String },
    #[error("the name server {server} is unreachable: {why}")]
    Unreachable { server: SocketAddr, why: String },
    /// The system's files or its resolver have failed.
    #[error("{0}")]
    System(String),
    #[error("the lookup has not finished within {0:?}")]
    Unfinished(Duration),
}

/// The records of one type that `name` has now. An empty list is a valid result: the name does not
/// exist, or has only records of other types.
#[boxed]
pub async fn look_up(name: &str, record_type: RecordType) -> Result<Vec<Record>, LookupError> {
    let outcome = Lookup::join(name, Query::Records(record_type)).outcome().await;
    outcome.failure.map_or(Ok(outcome.records), Err)
}

/// Looks up the host of `host_port` in advance, so that a later connection has cached addresses if
/// DNS fails by then. Does nothing within [`PREPARE_EVERY`] of another lookup of that name.
#[boxed]
pub async fn prepare(host_port: &str) {
    let name = host_port.rsplit_once(':').map(|(host, _)| host);
    let name = name.filter(|name| !name.starts_with('[') && name.parse::<IpAddr>().is_err());
    if let Some(lookup) = name.and_then(|name| Lookup::ahead_of_use(name, PREPARE_EVERY)) {
        lookup.outcome().await;
    }
}

/// The address to listen on for `NAME:PORT`, preferring IPv4. Uses the C library's resolver and
/// blocks, since the address is needed before any core runs.
pub fn listen_address(host_port: &str) -> io::Result<SocketAddr> {
    let found = std::net::ToSocketAddrs::to_socket_addrs(host_port)?;
    found.min_by_key(SocketAddr::is_ipv6).ok_or(io::ErrorKind::NotFound.into())
}

/// Whether `name` no longer resolves to `ip`. Retries failed lookups as long as `is_needed` returns
/// true, and returns `false` if that ends first.
pub(super) async fn has_lost(name: &str, ip: IpAddr, is_needed: impl Fn() -> bool) -> bool {
    while is_needed() {
        let outcome = Lookup::join(name, Query::Addresses).outcome().await;
        // The outcome of a failed lookup still contains the cached addresses of the family (IPv4 or
        // IPv6) that failed. So if `ip` is missing, the lookup for its own family has succeeded,
        // and `ip` is really gone.
        let is_lost = !outcome.records.contains(&Record::Address(ip));
        if is_lost || outcome.failure.is_none() {
            return is_lost;
        }
        time::sleep(lookups::RETRY_AFTER).await;
    }
    false
}

/// The addresses to connect to.
#[derive(Debug)]
pub(super) struct Resolved {
    /// IPv4 first; never empty.
    pub addresses: Vec<SocketAddr>,
    /// The host name, if the addresses are cached ones that the latest lookup has not confirmed.
    pub unconfirmed: Option<String>,
}

/// The addresses of `host:port`. The host is a name, an IPv4 address or an IPv6 address in
/// brackets. While lookups fail or are slow, the addresses of the last successful lookup are
/// returned.
///
/// # Errors
/// `NotFound` if the name has no address, or `TimedOut` after `most`. Each quotes `host_port`.
#[boxed]
pub(super) async fn resolve(host_port: &str, most: Duration) -> io::Result<Resolved> {
    let literal = |address| Resolved { addresses: vec![address], unconfirmed: None };
    if let Ok(address) = host_port.parse() {
        return Ok(literal(address));
    }

    let failed =
        |kind, why: &str| io::Error::new(kind, format!("cannot resolve {host_port:?}: {why}"));
    let parts =
        host_port.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let Some((host, port)) = parts else {
        return Err(failed(io::ErrorKind::InvalidInput, "write it as HOST:PORT"));
    };
    if let Some(address) = config::parse_address(host.trim_matches(['[', ']']), port) {
        return Ok(literal(address));
    }

    let lookup = Lookup::join(host, Query::Addresses);
    let last = lookup.last.clone();
    let wait = match (&last.records[..], &last.failure) {
        ([], _) => most,
        (_, None) => FRESH_ADDRESSES_WAIT.min(most / 4).saturating_sub(lookup.age()),
        (_, Some(_)) => Duration::ZERO,
    };
    let awaited = time::timeout(wait, lookup.outcome()).await;
    let is_confirmed = awaited.as_ref().is_ok_and(|outcome| outcome.failure.is_none());
    let unconfirmed = (!is_confirmed).then(|| host.to_owned());
    let outcome = match awaited {
        Ok(outcome) => outcome,
        Err(_) if !last.records.is_empty() => last,
        Err(_) => {
            let why = last.failure.unwrap_or(LookupError::Unfinished(most));
            return Err(failed(io::ErrorKind::TimedOut, &why.to_string()));
        }
    };

    let addresses = Vec::from_iter(outcome.records.iter().filter_map(|record| match record {
        Record::Address(ip) => Some(SocketAddr::new(*ip, port)),
        _ => None,
    }));
    match outcome.failure {
        _ if !addresses.is_empty() => Ok(Resolved { addresses, unconfirmed }),
        Some(why) => Err(failed(io::ErrorKind::Other, &why.to_string())),
        None => Err(failed(io::ErrorKind::NotFound, "no such host")),
    }
}
