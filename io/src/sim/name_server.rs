//! A name server for a simulated world, which responds, fails or is silent as a test says.

use std::cell::RefCell;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;

use simple_dns::rdata::{MX, NS, RData, SRV};
use simple_dns::{CLASS, Name, Packet, PacketFlag, QTYPE, RCODE, ResourceRecord, TYPE};

use super::{HostId, World};
use crate::net::dns::{Record, RecordType};
use crate::net::{DATAGRAM_BYTES_MAX, Options, TcpListener, UdpSocket};

/// The size of a response by UDP without EDNS (RFC 1035).
const PLAIN_DATAGRAM_BYTES_MAX: u16 = 512;

/// What a [`NameServer`] does with a request.
#[derive(Clone, Debug)]
pub enum NameServerReply {
    /// Responds with those of these records that have the requested type.
    Records(Vec<Record>),
    NoSuchName,
    ServerFailure,
    Silence,
}

type Zone = Box<dyn Fn(&str, RecordType) -> NameServerReply>;

/// Listens on port 53 of a host, by UDP and TCP.
pub struct NameServer {
    zone: RefCell<Zone>,
    requests: RefCell<Vec<(String, RecordType)>>,
}

impl NameServer {
    /// Starts a server on `host`. It is silent until it has a zone.
    pub fn start(world: &World, host: HostId) -> Rc<Self> {
        let zone: Zone = Box::new(|_, _| NameServerReply::Silence);
        let server = Rc::new(Self { zone: RefCell::new(zone), requests: RefCell::default() });
        let address = SocketAddr::new(host.ip(), 53);

        let socket = world.on(host, || UdpSocket::bind(address, Options::default()));
        let listener = world.on(host, || TcpListener::bind(address, Options::default()));
        world.spawn_on(host, Rc::clone(&server).serve_udp(socket.expect("the port is free")));
        world.spawn_on(host, Rc::clone(&server).serve_tcp(listener.expect("the port is free")));
        server
    }

    /// From now on `zone` gives the reply for a name and a type.
    pub fn set_zone(&self, zone: impl Fn(&str, RecordType) -> NameServerReply + 'static) {
        *self.zone.borrow_mut() = Box::new(zone);
    }

    /// The requests since the last call.
    pub fn take_requests(&self) -> Vec<(String, RecordType)> {
        self.requests.take()
    }

    async fn serve_udp(self: Rc<Self>, socket: UdpSocket) {
        loop {
            let (received, request) =
                socket.recv_from(Vec::with_capacity(DATAGRAM_BYTES_MAX)).await;
            if let (Ok((_, client)), Some(response)) = (received, self.respond(&request, true)) {
                let _ = socket.send_to(response, client).await;
            }
        }
    }

    async fn serve_tcp(self: Rc<Self>, listener: TcpListener) {
        while let Ok((stream, _)) = listener.accept().await {
            let mut request = Vec::with_capacity(PLAIN_DATAGRAM_BYTES_MAX.into());
            while request.len() < 2 || request.len() < 2 + usize::from(request[1]) {
                let read;
                (read, request) = stream.read(request).await;
                assert!(read.is_ok_and(|bytes| bytes > 0), "the request is incomplete");
            }

            if let Some(response) = self.respond(&request[2..], false) {
                let length = u16::try_from(response.len()).expect("the zone is small");
                let _ = stream.write_all([&length.to_be_bytes(), &response[..]].concat()).await;
            }
        }
    }

    fn respond(&self, request: &[u8], is_udp: bool) -> Option<Vec<u8>> {
        let request = Packet::parse(request).expect("the request is valid");
        let bytes_max = request.opt().map_or(PLAIN_DATAGRAM_BYTES_MAX, |of| of.udp_packet_size);
        let name = request.questions[0].qname.clone();
        let record_type = match request.questions[0].qtype {
            QTYPE::TYPE(TYPE::A) => RecordType::A,
            QTYPE::TYPE(TYPE::AAAA) => RecordType::Aaaa,
            QTYPE::TYPE(TYPE::SRV) => RecordType::Srv,
            QTYPE::TYPE(TYPE::MX) => RecordType::Mx,
            QTYPE::TYPE(TYPE::NS) => RecordType::Ns,
            other => panic!("a request for {other:?}"),
        };
        self.requests.borrow_mut().push((name.to_string(), record_type));

        let mut response = request.into_reply();
        response.set_flags(PacketFlag::RECURSION_AVAILABLE);
        match self.zone.borrow()(&name.to_string(), record_type) {
            NameServerReply::Records(records) => {
                let wanted = records.iter().filter(|one| one.record_type() == record_type);
                let answer = |one| ResourceRecord::new(name.clone(), CLASS::IN, 5, data_of(one));
                response.answers = wanted.map(answer).collect();
            }
            NameServerReply::NoSuchName => *response.rcode_mut() = RCODE::NameError,
            NameServerReply::ServerFailure => *response.rcode_mut() = RCODE::ServerFailure,
            NameServerReply::Silence => return None,
        }

        let encode = |of: &Packet<'_>| of.build_bytes_vec_compressed().expect("it is valid");
        if is_udp && encode(&response).len() > bytes_max.into() {
            response.answers.clear();
            response.set_flags(PacketFlag::TRUNCATION);
        }
        Some(encode(&response))
    }
}

fn data_of(record: &Record) -> RData<'static> {
    let name = |host: &str| Name::new_unchecked(host).into_owned();
    match record {
        Record::Address(IpAddr::V4(address)) => RData::A((*address).into()),
        Record::Address(IpAddr::V6(address)) => RData::AAAA((*address).into()),
        Record::Service { host, port } => {
            RData::SRV(SRV { priority: 0, weight: 0, port: *port, target: name(host) })
        }
        Record::MailServer(host) => RData::MX(MX { preference: 0, exchange: name(host) }),
        Record::NameServer(host) => RData::NS(NS(name(host))),
    }
}
