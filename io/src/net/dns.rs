//! The node's resolver: addresses for connections, and records for service discovery.
//!
//! It reads `/etc/hosts`, `resolv.conf` and `nsswitch.conf` as the C library does, and sends its
//! requests from the core that needs them. So a silent name server blocks no thread.
//!
//! Suggested reading order: `lookups` (one at a time for each name, and the last records), `search`
//! (sources, domains and servers), `exchange` (one request), `config` (the system's files).
//!
//! Always holds: a name has no records only if a server has said so. A failure removes none.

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

/// How long a connection waits for a lookup if it could use the last addresses instead.
const FRESH_ADDRESSES_WAIT: Duration = Duration::from_millis(500);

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

/// Why it is unknown which records a name has.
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

/// The records of one type that `name` has now. None is a valid result: the name does not exist,
/// or has only other records.
#[boxed]
pub async fn look_up(name: &str, record_type: RecordType) -> Result<Vec<Record>, LookupError> {
    let outcome = Lookup::join(name, Query::Records(record_type)).outcome().await;
    outcome.failure.map_or(Ok(outcome.records), Err)
}

/// The addresses of `host:port`, IPv4 first; never empty. The host is a name, an IPv4 address or an
/// IPv6 address in brackets. While lookups fail or are slow, a name has its last addresses.
///
/// # Errors
/// `NotFound` if the name has no address, or `TimedOut` after `most`. Each quotes `host_port`.
#[boxed]
pub(super) async fn resolve(host_port: &str, most: Duration) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = host_port.parse() {
        return Ok(vec![address]);
    }

    let failed =
        |kind, why: &str| io::Error::new(kind, format!("cannot resolve {host_port:?}: {why}"));
    let parts =
        host_port.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let Some((host, port)) = parts else {
        return Err(failed(io::ErrorKind::InvalidInput, "write it as HOST:PORT"));
    };
    if let Some(address) = config::parse_address(host.trim_matches(['[', ']']), port) {
        return Ok(vec![address]);
    }

    let lookup = Lookup::join(host, Query::Addresses);
    let last = lookup.last.clone();
    let wait = match (&last.records[..], &last.failure) {
        ([], _) => most,
        (_, None) => FRESH_ADDRESSES_WAIT.min(most / 4).saturating_sub(lookup.age()),
        (_, Some(_)) => Duration::ZERO,
    };
    let outcome = match time::timeout(wait, lookup.outcome()).await {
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
        _ if !addresses.is_empty() => Ok(addresses),
        Some(why) => Err(failed(io::ErrorKind::Other, &why.to_string())),
        None => Err(failed(io::ErrorKind::NotFound, "no such host")),
    }
}
