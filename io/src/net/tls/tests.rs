//! TLS against rustls' own client over loopback, on both drivers.

mod clients;
mod connector;
mod handshakes;
mod options;
mod streams;

use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    KeyUsagePurpose,
};
use rustls::pki_types::ServerName;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use super::{Acceptor, CurrentTls, HandshakeCounts, HandshakeFailure, Options, cryptography};
use crate::net::accept::{self, Admission, ConnectionCounter, ListenerTimeouts, Server};
use crate::net::{TcpListener, TcpStream};
use crate::{Gate, pool, spawn_join};

/// No test waits longer for a peer.
const PATIENCE: Duration = Duration::from_secs(60);

/// A CA.
struct Authority(CertifiedIssuer<'static, KeyPair>);

/// A certificate with its key, as PEM.
#[derive(Clone)]
struct Identity {
    certificate: String,
    key: String,
}

impl Authority {
    fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    fn pem(&self) -> Vec<u8> {
        self.0.pem().into_bytes()
    }

    fn sign(&self, names: &[&str], usage: ExtendedKeyUsagePurpose) -> Identity {
        let names: Vec<_> = names.iter().map(|name| (*name).to_owned()).collect();
        let mut params = CertificateParams::new(names).unwrap();
        params.extended_key_usages = vec![usage];
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.0).unwrap().pem();
        Identity { certificate, key: key.serialize_pem() }
    }

    fn server(&self) -> Identity {
        self.sign(&["localhost"], ExtendedKeyUsagePurpose::ServerAuth)
    }

    fn client(&self, names: &[&str]) -> Identity {
        self.sign(names, ExtendedKeyUsagePurpose::ClientAuth)
    }

    /// The options of a server whose certificate it signs.
    fn options(&self) -> Options {
        self.server().options()
    }

    /// A client that accepts servers whose certificate it has signed.
    fn trusted(&self, shown: Option<&Identity>) -> ClientConfig {
        self.trusted_with(shown, &[&rustls::version::TLS13, &rustls::version::TLS12])
    }

    fn trusted_with(
        &self,
        shown: Option<&Identity>,
        versions: &[&'static rustls::SupportedProtocolVersion],
    ) -> ClientConfig {
        let mut roots = RootCertStore::empty();
        roots.add(self.0.der().clone()).unwrap();

        let provider = Arc::new(cryptography());
        let builder = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(versions)
            .unwrap()
            .with_root_certificates(roots);
        match shown {
            None => builder.with_no_client_auth(),
            Some(identity) => {
                let certificate =
                    CertificateDer::from_pem_slice(identity.certificate.as_bytes()).unwrap();
                let key = PrivateKeyDer::from_pem_slice(identity.key.as_bytes()).unwrap();
                builder.with_client_auth_cert(vec![certificate], key).unwrap()
            }
        }
    }
}

impl Identity {
    fn options(&self) -> Options {
        Options {
            certificates: self.certificate.clone().into_bytes(),
            key: self.key.clone().into_bytes(),
            ..Options::default()
        }
    }
}

type Work = Pin<Box<dyn Future<Output = ()>>>;

/// A server that does one thing with each connection.
struct TestServer {
    connections: Gate,
    counter: ConnectionCounter,
    work: fn(TcpStream) -> Work,
}

impl Server for TestServer {
    fn connections(&self) -> &Gate {
        &self.connections
    }

    fn counter(&self) -> &ConnectionCounter {
        &self.counter
    }

    fn admit(&self, _open: usize) -> Admission {
        Admission::Serve
    }

    async fn serve(&self, stream: TcpStream, _peer: SocketAddr) {
        (self.work)(stream).await;
    }

    async fn reject(&self, _stream: TcpStream) {}
}

/// A listener that runs until it is stopped.
struct Running {
    addr: SocketAddr,
    tls: CurrentTls,
    server: Rc<TestServer>,
    stop: Gate,
    served: crate::JoinHandle<()>,
}

impl Running {
    fn start(options: Options, work: fn(TcpStream) -> Work) -> Self {
        let tls = CurrentTls::new(Some(Acceptor::new(options).unwrap()));
        let any = "127.0.0.1:0".parse().unwrap();
        let listener = TcpListener::bind(any, crate::net::Options::default()).unwrap();
        let addr = listener.local_addr();
        let listener = listener.with_tls(tls.clone());
        let connections = Gate::new();
        let counter = ConnectionCounter::default();
        let server = Rc::new(TestServer { connections, counter, work });
        let stop = Gate::new();
        let pauses =
            ListenerTimeouts { drain_timeout: PATIENCE, exhausted: Duration::from_millis(10) };
        let serving = accept::serve(listener, Rc::clone(&server), pauses, stop.clone());
        let served = spawn_join(async move { serving.await.unwrap() });
        Self { addr, tls, server, stop, served }
    }

    fn counts(&self) -> HandshakeCounts {
        self.server.counter.handshakes()
    }

    /// Waits until as many handshakes have failed for this reason.
    async fn failed(&self, why: HandshakeFailure, count: u64) {
        let reached = async {
            while self.counts().failed(why) < count {
                crate::time::sleep(Duration::from_millis(2)).await;
            }
        };
        let reached = crate::time::timeout(PATIENCE, reached).await;
        assert!(reached.is_ok(), "{count} x {why:?} are expected: {:?}", self.counts());
    }

    /// Ends when every connection has.
    async fn stop(self) -> HandshakeCounts {
        let counts = self.counts();
        self.stop.close();
        self.served.await;
        counts
    }
}

type TlsStream = StreamOwned<ClientConnection, std::net::TcpStream>;

fn connect(addr: SocketAddr, config: &Arc<ClientConfig>) -> TlsStream {
    let socket = std::net::TcpStream::connect(addr).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    socket.set_write_timeout(Some(PATIENCE)).unwrap();
    socket.set_nodelay(true).unwrap();
    let name = ServerName::try_from("localhost").unwrap();
    StreamOwned::new(ClientConnection::new(Arc::clone(config), name).unwrap(), socket)
}

/// Runs a blocking client beside the core.
async fn client<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    pool::run(work).await
}

/// Sends back what comes, to its end.
fn echo(stream: TcpStream) -> Work {
    Box::pin(async move {
        let mut buf = Vec::with_capacity(64 << 10);
        loop {
            let (read, bytes) = stream.read(buf).await;
            if !matches!(read, Ok(1..)) {
                break;
            }

            let (written, bytes) = stream.write_all(bytes).await;
            if written.is_err() {
                return;
            }
            buf = bytes;
            buf.clear();
        }

        stream.shutdown().unwrap();
    })
}
