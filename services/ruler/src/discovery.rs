//! Finds Alertmanagers in DNS.
//!
//! The system's resolver looks addresses up. It has no call for SRV records (RFC 2782), so those
//! are requested from the name servers in `resolv.conf`.

use m3_config::ruler::{DnsConfig, DnsKind};
use m3_io::net::{self, Options, UdpSocket};
use m3_io::{IoError, blocking, file, time};
use simple_dns::rdata::{OPT, RData};
use simple_dns::{CLASS, Name, Packet, PacketFlag, Question, SimpleDnsError, TYPE};
use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

const RESOLV_CONF: &str = "/etc/resolv.conf";
const RESOLV_CONF_BYTES_MAX: u64 = 64 << 10;
const RESPONSE_BYTES_MAX: u16 = 4096;
const TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
pub(crate) enum DnsError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Socket(#[from] IoError),
    #[error(transparent)]
    Packet(#[from] SimpleDnsError),
    #[error("the name server {0} did not respond")]
    Timeout(SocketAddr),
    #[error("the records do not fit into a response over UDP: use the type A")]
    Truncated,
    #[error("it has no records of that type")]
    NoRecords,
}

/// `HOST:PORT` of every record of a name.
pub(crate) async fn look_up(config: &DnsConfig) -> Result<BTreeSet<String>, DnsError> {
    let (DnsKind::A(port) | DnsKind::Aaaa(port)) = config.kind else {
        let text = file::read_file(RESOLV_CONF, RESOLV_CONF_BYTES_MAX).await?;
        return Resolver::parse(&String::from_utf8_lossy(&text)).services(&config.name).await;
    };

    let wants_ipv4 = matches!(config.kind, DnsKind::A(_));
    let addresses = net::resolve(&format!("{}:{port}", config.name)).await?;
    non_empty(addresses.iter().filter(|one| one.is_ipv4() == wants_ipv4).map(ToString::to_string))
}

fn non_empty(found: impl Iterator<Item = String>) -> Result<BTreeSet<String>, DnsError> {
    Some(BTreeSet::from_iter(found)).filter(|all| !all.is_empty()).ok_or(DnsError::NoRecords)
}

#[derive(Debug, Default)]
struct Resolver {
    servers: Vec<SocketAddr>,
    /// The domains in which a name is searched.
    domains: Vec<String>,
}

impl Resolver {
    fn parse(text: &str) -> Self {
        let mut resolver = Self::default();
        for mut words in text.lines().map(str::split_whitespace) {
            match words.next() {
                Some("nameserver") => {
                    let address = words.next().and_then(|word| word.parse().ok());
                    resolver.servers.extend(address.map(|address| SocketAddr::new(address, 53)));
                }
                Some("search" | "domain") => resolver.domains = words.map(str::to_owned).collect(),
                _ => {}
            }
        }
        resolver
    }

    async fn services(&self, name: &str) -> Result<BTreeSet<String>, DnsError> {
        let domains = self.domains.iter().filter(|_| !name.ends_with('.'));
        let in_domains = domains.map(|domain| format!("{name}.{domain}"));
        let mut result = Err(DnsError::NoRecords);

        for name in std::iter::once(name.to_owned()).chain(in_domains) {
            for server in &self.servers {
                let found = time::timeout(TIMEOUT, request_services(*server, &name)).await;
                result = found.unwrap_or(Err(DnsError::Timeout(*server)));
                if matches!(result, Ok(_) | Err(DnsError::Truncated)) {
                    return result;
                }
            }
        }
        result
    }
}

async fn request_services(server: SocketAddr, name: &str) -> Result<BTreeSet<String>, DnsError> {
    let [first, second, ..] = blocking::random()?;
    let mut query = Packet::new_query(u16::from_be_bytes([first, second]));
    query.set_flags(PacketFlag::RECURSION_DESIRED);
    query.questions.push(Question::new(
        Name::new(name)?,
        TYPE::SRV.into(),
        CLASS::IN.into(),
        false,
    ));
    *query.opt_mut() =
        Some(OPT { opt_codes: Vec::new(), udp_packet_size: RESPONSE_BYTES_MAX, version: 0 });

    let any: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind(SocketAddr::new(any, 0), Options::default())?;
    socket.send_to(query.build_bytes_vec()?, server).await.0?;

    loop {
        let (received, bytes) =
            socket.recv_from(Vec::with_capacity(RESPONSE_BYTES_MAX.into())).await;
        let (_, sender) = received?;
        if sender != server || !bytes.starts_with(&[first, second]) {
            continue;
        }

        let response = Packet::parse(&bytes)?;
        if response.has_flags(PacketFlag::TRUNCATION) {
            return Err(DnsError::Truncated);
        }
        return non_empty(response.answers.iter().filter_map(|record| match &record.rdata {
            RData::SRV(service) => Some(format!("{}:{}", service.target, service.port)),
            _ => None,
        }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use m3_io::driver::Driver;
    use m3_io::{Either, race, runtime};
    use simple_dns::ResourceRecord;
    use simple_dns::rdata::SRV;

    async fn serve(socket: &UdpSocket) {
        loop {
            let (received, bytes) = socket.recv_from(Vec::with_capacity(512)).await;
            let mut response = Packet::parse(&bytes).unwrap().into_reply();
            let name = response.questions[0].qname.clone();
            if name.to_string() == "_web._tcp.am.svc.test" {
                for target in ["b.test", "a.test"].map(Name::new_unchecked) {
                    let service = RData::SRV(SRV { priority: 0, weight: 0, port: 9093, target });
                    response.answers.push(ResourceRecord::new(name.clone(), CLASS::IN, 5, service));
                }
            }

            let bytes = response.build_bytes_vec_compressed().unwrap();
            socket.send_to(bytes, received.unwrap().1).await.0.unwrap();
        }
    }

    #[test]
    fn services_are_searched_in_the_domains_of_the_system() {
        let test = async {
            let socket =
                UdpSocket::bind("127.0.0.1:0".parse().unwrap(), Options::default()).unwrap();
            let mut resolver = Resolver::parse("search ns.test svc.test\nnameserver 127.0.0.1\n");
            resolver.servers[0].set_port(socket.local_addr().port());

            let look_up = async {
                assert!(matches!(
                    resolver.services("_web._tcp.am.").await,
                    Err(DnsError::NoRecords)
                ));
                resolver.services("_web._tcp.am").await.unwrap()
            };
            let Either::Left(found) = race(look_up, serve(&socket)).await else { panic!() };
            assert_eq!(Vec::from_iter(found), ["a.test:9093", "b.test:9093"]);
        };
        runtime::run_here(Driver::Epoll, test).unwrap();
    }
}
