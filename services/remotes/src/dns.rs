//! Finds Alertmanagers and scrape targets in DNS.

use m3_config::scrape::{DnsConfig, DnsKind};
use m3_io::net::dns::{self, LookupError, Record, RecordType};
use std::collections::BTreeSet;
use std::net::SocketAddr;

#[derive(Debug, thiserror::Error)]
pub enum DnsError {
    #[error(transparent)]
    Failed(#[from] LookupError),
    #[error("it has no records of that type")]
    NoRecords,
}

/// `HOST:PORT` of every record of a name.
#[m3_io::boxed]
pub async fn look_up(config: &DnsConfig) -> Result<BTreeSet<String>, DnsError> {
    let (record_type, port) = match config.kind {
        DnsKind::Srv => (RecordType::Srv, 0),
        DnsKind::A(port) => (RecordType::A, port),
        DnsKind::Aaaa(port) => (RecordType::Aaaa, port),
        DnsKind::Mx(port) => (RecordType::Mx, port),
        DnsKind::Ns(port) => (RecordType::Ns, port),
    };

    let records = dns::look_up(&config.name, record_type).await?;
    if records.is_empty() {
        return Err(DnsError::NoRecords);
    }

    let address = |record| match record {
        Record::Address(ip) => SocketAddr::new(ip, port).to_string(),
        Record::Service { host, port } => format!("{host}:{port}"),
        Record::MailServer(host) | Record::NameServer(host) => format!("{host}:{port}"),
    };
    Ok(records.into_iter().map(address).collect())
}
