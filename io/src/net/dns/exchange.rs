//! One request to one name server: by UDP, and by TCP if the response is too large (RFC 7766).
//!
//! Each request has a socket of its own and a random ID, and its response must repeat the question,
//! so that a response is hard to forge (RFC 5452). The caller bounds the time.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use simple_dns::rdata::{OPT, RData};
use simple_dns::{CLASS, Name, Packet, PacketFlag, Question, RCODE, TYPE, header_buffer};

use super::{LookupError, Record, RecordType};
use crate::blocking;
use crate::net::{TcpStream, UdpSocket};

/// The largest UDP response that a request advertises by EDNS, as in Prometheus. Consul drops the
/// records beyond that size, and by default does not mark the response as truncated.
const DATAGRAM_BYTES_OFFERED: u16 = 4096;
/// The size of the receive buffer, which is larger because some servers exceed the advertised size.
const DATAGRAM_BYTES_ACCEPTED: usize = 16 << 10;
const HEADER_BYTES: usize = 12;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Response {
    /// Empty if the name has only records of other types.
    Records(Vec<Record>),
    NoSuchName,
}

/// How a request is sent.
#[derive(Clone, Copy)]
pub(super) struct Transport {
    pub has_edns: bool,
    pub requires_tcp: bool,
}

struct Request<'a> {
    server: SocketAddr,
    name: &'a str,
    record_type: RecordType,
}

/// Asks `server` for the records of one type. `name` must be valid, and have no final dot.
pub(super) async fn ask(
    server: SocketAddr,
    name: &str,
    record_type: RecordType,
    mut transport: Transport,
) -> Result<Response, LookupError> {
    let request = Request { server, name, record_type };
    let unreachable = |why: io::Error| LookupError::Unreachable { server, why: why.to_string() };

    let mut response = request.send(transport).await.map_err(unreachable)?;
    // A server without EDNS responds with one of these codes (RFC 6891, section 7), so retry
    // without EDNS.
    let code = header_buffer::rcode(&response);
    if transport.has_edns && matches!(code, Ok(RCODE::FormatError | RCODE::NotImplemented)) {
        transport.has_edns = false;
        response = request.send(transport).await.map_err(unreachable)?;
    }

    match request.decode(&response) {
        // Some DNS forwarders truncate a UDP response without setting the truncation flag (TC), so
        // that it fails to parse. Retry by TCP.
        Err(invalid @ LookupError::InvalidResponse { .. }) if !transport.requires_tcp => {
            let again = request.send(Transport { requires_tcp: true, ..transport }).await;
            request.decode(&again.map_err(|_| invalid)?)
        }
        decoded => decoded,
    }
}

impl Request<'_> {
    async fn send(&self, transport: Transport) -> io::Result<Vec<u8>> {
        let request = self.encode(transport.has_edns)?;
        if !transport.requires_tcp {
            let response = self.send_by_udp(&request).await?;
            let is_truncated = header_buffer::has_flags(&response, PacketFlag::TRUNCATION);
            if is_truncated == Ok(false) && response.len() < DATAGRAM_BYTES_ACCEPTED {
                return Ok(response);
            }
        }
        self.send_by_tcp(&request).await
    }

    fn encode(&self, has_edns: bool) -> io::Result<Vec<u8>> {
        let record_type = match self.record_type {
            RecordType::A => TYPE::A,
            RecordType::Aaaa => TYPE::AAAA,
            RecordType::Srv => TYPE::SRV,
            RecordType::Mx => TYPE::MX,
            RecordType::Ns => TYPE::NS,
        };
        let name = Name::new_unchecked(self.name);

        let [first, second, ..] = blocking::random()?;
        let mut packet = Packet::new_query(u16::from_be_bytes([first, second]));
        packet.set_flags(PacketFlag::RECURSION_DESIRED);
        packet.questions.push(Question::new(name, record_type.into(), CLASS::IN.into(), false));
        if has_edns {
            let udp_packet_size = DATAGRAM_BYTES_OFFERED;
            *packet.opt_mut() =
                Some(OPT { opt_codes: Vec::new(), udp_packet_size, version: 0, flags: 0 });
        }
        packet.build_bytes_vec().map_err(io::Error::other)
    }

    /// Whether `response` has the ID and the question of `request`. An error may lack the question.
    fn is_response_to(&self, request: &[u8], response: &[u8]) -> bool {
        if response.len() < HEADER_BYTES || response[..2] != request[..2] {
            return false;
        }

        // The question is the name plus 6 bytes: the first label's length, the zero after the last
        // label, and two bytes each for the type and the class.
        let question = HEADER_BYTES..HEADER_BYTES + self.name.len() + 6;
        let repeated = response.get(question.clone());
        let is_repeated = repeated.is_some_and(|of| of.eq_ignore_ascii_case(&request[question]));
        let is_error = header_buffer::rcode(response) != Ok(RCODE::NoError);
        header_buffer::has_flags(response, PacketFlag::RESPONSE) == Ok(true)
            && (is_repeated || is_error && header_buffer::questions(response) == Ok(0))
    }

    async fn send_by_udp(&self, request: &[u8]) -> io::Result<Vec<u8>> {
        let socket = UdpSocket::connect(self.server)?;
        socket.send_to(request.to_vec(), self.server).await.0?;

        loop {
            let buffer = Vec::with_capacity(DATAGRAM_BYTES_ACCEPTED);
            let (received, response) = socket.recv_from(buffer).await;
            received?;
            if self.is_response_to(request, &response) {
                return Ok(response);
            }
        }
    }

    /// Sends the request by TCP, where each message is prefixed with its length in two bytes.
    async fn send_by_tcp(&self, request: &[u8]) -> io::Result<Vec<u8>> {
        let length = u16::try_from(request.len()).expect("a request has one short name");
        let stream = TcpStream::connect(self.server).await?;
        stream.write_all([&length.to_be_bytes(), request].concat()).await.0?;

        let mut bytes = Vec::new();
        loop {
            bytes.reserve(DATAGRAM_BYTES_ACCEPTED);
            let read;
            (read, bytes) = stream.read(bytes).await;
            if read? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }

            let Some((length, rest)) = bytes.split_first_chunk() else { continue };
            let Some(response) = rest.get(..u16::from_be_bytes(*length).into()) else { continue };
            if !self.is_response_to(request, response) {
                return Err(io::Error::other("its response is for another request"));
            }
            return Ok(response.to_vec());
        }
    }

    fn decode(&self, response: &[u8]) -> Result<Response, LookupError> {
        let server = self.server;
        let packet = Packet::parse(response)
            .map_err(|why| LookupError::InvalidResponse { server, why: why.to_string() })?;
        // Prefer the response code in the header. `packet.rcode()` adds the extended code of EDNS,
        // which the parser takes from other bits than RFC 6891 specifies.
        match header_buffer::rcode(response).unwrap_or(packet.rcode()) {
            RCODE::NoError => {}
            RCODE::NameError => return Ok(Response::NoSuchName),
            other => return Err(LookupError::Rejected { server, code: code_name(other) }),
        }

        // An empty response without these flags is a referral to other servers. It does not mean
        // that the name has no records.
        let is_final = packet.has_flags(PacketFlag::AUTHORITATIVE_ANSWER)
            || packet.has_flags(PacketFlag::RECURSION_AVAILABLE);
        if packet.answers.is_empty() && !is_final {
            return Err(LookupError::NoRecursion(server));
        }

        // Do not filter by name: after a CNAME record, the records carry the name of its target.
        let records = packet.answers.iter().filter_map(|answer| record_of(&answer.rdata));
        let records = records.filter(|record| record.record_type() == self.record_type);
        Ok(Response::Records(records.collect()))
    }
}

fn code_name(code: RCODE) -> String {
    match code {
        RCODE::ServerFailure => "SERVFAIL".to_owned(),
        RCODE::Refused => "REFUSED".to_owned(),
        other => format!("{other:?}"),
    }
}

fn record_of(data: &RData<'_>) -> Option<Record> {
    // The root (".") as the host means that the domain has no such service (RFC 2782, RFC 7505).
    let host = |name: &Name<'_>| Some(name.to_string()).filter(|host| !host.is_empty());
    Some(match data {
        RData::A(a) => Record::Address(Ipv4Addr::from(a.address).into()),
        RData::AAAA(aaaa) => Record::Address(Ipv6Addr::from(aaaa.address).into()),
        RData::SRV(service) => Record::Service { host: host(&service.target)?, port: service.port },
        RData::MX(mail) => Record::MailServer(host(&mail.exchange)?),
        RData::NS(server) => Record::NameServer(host(&server.0)?),
        _ => return None,
    })
}
