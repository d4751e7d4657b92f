//! Finds Alertmanagers and scrape targets in DNS.
//!
//! The system's resolver looks addresses up. It has no call for SRV (RFC 2782), MX and NS records,
//! so those are requested from the name servers in `resolv.conf`.

use m3_config::ruler::{DnsConfig, DnsKind};
use m3_io::net::{self, Options, Rotation, UdpSocket};
use m3_io::{IoError, blocking, file, time};
use simple_dns::rdata::{OPT, RData};
use simple_dns::{CLASS, Name, Packet, PacketFlag, Question, RCODE, SimpleDnsError, TYPE};
use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

const RESOLV_CONF: &str = "/etc/resolv.conf";
const RESOLV_CONF_BYTES_MAX: u64 = 64 << 10;
const RESPONSE_BYTES_MAX: u16 = 4096;
const TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
pub enum DnsError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Socket(#[from] IoError),
    #[error(transparent)]
    Packet(#[from] SimpleDnsError),
    #[error("the name server {0} did not respond")]
    Timeout(SocketAddr),
    #[error("the name server {0} responded with {1:?}")]
    Failed(SocketAddr, RCODE),
    #[error("it has no records of that type")]
    NoRecords,
}

/// `HOST:PORT` of every record of a name.
#[m3_io::boxed]
pub async fn look_up(config: &DnsConfig) -> Result<BTreeSet<String>, DnsError> {
    let of_name_servers = async || {
        let text = file::read_file(RESOLV_CONF, RESOLV_CONF_BYTES_MAX).await?;
        Resolver::parse(&String::from_utf8_lossy(&text)).search(&config.name, config.kind).await
    };
    let (DnsKind::A(port) | DnsKind::Aaaa(port)) = config.kind else {
        return of_name_servers().await;
    };

    let wants_ipv4 = matches!(config.kind, DnsKind::A(_));
    match net::resolve(&format!("{}:{port}", config.name)).await {
        Ok(all) => {
            non_empty(all.iter().filter(|one| one.is_ipv4() == wants_ipv4).map(ToString::to_string))
        }
        // The system's error does not tell a name that is gone from a server that is down.
        Err(error) => match of_name_servers().await {
            gone @ Err(DnsError::NoRecords) => gone,
            _ => Err(error.into()),
        },
    }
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

    /// There are no records only if a server has said so for each domain.
    async fn search(&self, name: &str, kind: DnsKind) -> Result<BTreeSet<String>, DnsError> {
        let domains = self.domains.iter().filter(|_| !name.ends_with('.'));
        let in_domains = domains.map(|domain| format!("{name}.{domain}"));
        let mut error = DnsError::NoRecords;

        for name in std::iter::once(name.to_owned()).chain(in_domains) {
            match self.ask(&name, kind).await {
                Ok(found) => return Ok(found),
                Err(DnsError::NoRecords) => {}
                Err(failure) => error = failure,
            }
        }
        Err(error)
    }

    async fn ask(&self, name: &str, kind: DnsKind) -> Result<BTreeSet<String>, DnsError> {
        let mut result = Err(io::Error::other("resolv.conf has no name server").into());
        for server in &self.servers {
            let found = time::timeout(TIMEOUT, request(*server, name, kind)).await;
            result = found.unwrap_or(Err(DnsError::Timeout(*server)));
            if matches!(result, Ok(_) | Err(DnsError::NoRecords)) {
                break;
            }
        }
        result
    }
}

async fn request(
    server: SocketAddr,
    name: &str,
    kind: DnsKind,
) -> Result<BTreeSet<String>, DnsError> {
    let (record_type, port) = match kind {
        DnsKind::Srv => (TYPE::SRV, 0),
        DnsKind::A(port) => (TYPE::A, port),
        DnsKind::Aaaa(port) => (TYPE::AAAA, port),
        DnsKind::Mx(port) => (TYPE::MX, port),
        DnsKind::Ns(port) => (TYPE::NS, port),
    };

    let [first, second, ..] = blocking::random()?;
    let mut query = Packet::new_query(u16::from_be_bytes([first, second]));
    query.set_flags(PacketFlag::RECURSION_DESIRED);
    query.questions.push(Question::new(
        Name::new(name)?,
        record_type.into(),
        CLASS::IN.into(),
        false,
    ));
    *query.opt_mut() =
        Some(OPT { opt_codes: Vec::new(), udp_packet_size: RESPONSE_BYTES_MAX, version: 0 });
    let query = query.build_bytes_vec()?;

    let mut bytes = exchange_by_udp(server, &query).await?;
    // A truncated response may end inside a record.
    if !Packet::parse(&bytes).is_ok_and(|response| !response.has_flags(PacketFlag::TRUNCATION)) {
        bytes = exchange_by_tcp(server, &query).await?;
    }

    let response = Packet::parse(&bytes)?;
    if !matches!(response.rcode(), RCODE::NoError | RCODE::NameError) {
        return Err(DnsError::Failed(server, response.rcode()));
    }
    non_empty(response.answers.iter().filter_map(|record| match &record.rdata {
        RData::SRV(service) => Some(format!("{}:{}", service.target, service.port)),
        RData::MX(mail) => Some(format!("{}:{port}", mail.exchange)),
        RData::NS(server) => Some(format!("{}:{port}", server.0)),
        RData::A(host) => Some(format!("{}:{port}", Ipv4Addr::from(host.address))),
        RData::AAAA(host) => Some(format!("[{}]:{port}", Ipv6Addr::from(host.address))),
        _ => None,
    }))
}

async fn exchange_by_udp(server: SocketAddr, query: &[u8]) -> Result<Vec<u8>, DnsError> {
    let any: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind(SocketAddr::new(any, 0), Options::default())?;
    socket.send_to(query.to_vec(), server).await.0?;

    loop {
        let (received, bytes) =
            socket.recv_from(Vec::with_capacity(RESPONSE_BYTES_MAX.into())).await;
        if received?.1 == server && bytes.starts_with(&query[..2]) {
            return Ok(bytes);
        }
    }
}

/// Over TCP, a message has its length before it.
async fn exchange_by_tcp(server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let stream = Rotation::default().connect(&server.to_string(), None, TIMEOUT).await?;
    stream.write_all([&(query.len() as u16).to_be_bytes(), query].concat()).await.0?;

    let mut bytes = Vec::new();
    loop {
        bytes.reserve(RESPONSE_BYTES_MAX.into());
        let read;
        (read, bytes) = stream.read(bytes).await;
        if read? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if let Some((len, rest)) = bytes.split_first_chunk()
            && let Some(message) = rest.get(..u16::from_be_bytes(*len).into())
        {
            return Ok(message.to_vec());
        }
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
                    resolver.search("_web._tcp.am.", DnsKind::Srv).await,
                    Err(DnsError::NoRecords)
                ));
                resolver.search("_web._tcp.am", DnsKind::Srv).await.unwrap()
            };
            let Either::Left(found) = race(look_up, serve(&socket)).await else { panic!() };
            assert_eq!(Vec::from_iter(found), ["a.test:9093", "b.test:9093"]);
        };
        runtime::run_here(Driver::Epoll, test).unwrap();
    }
}
