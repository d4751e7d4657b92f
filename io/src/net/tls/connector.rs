//! The TLS client for connections that a core opens.

use std::io;
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;
use std::sync::Arc;

use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::ServerName;
use rustls::sign::{CertifiedKey, SingleCertAndKey};

use super::explain::{explain_to_client, of_pair};
use super::options::versions_in;
use super::servers::ServerVerifier;
use super::session::Session;
use super::{Authorities, TlsError, Trust, Version};
use super::{certificate, certificates_of, key_of, malformed};
use crate::net::tcp::TcpStream;
use crate::pool;

/// Why a handshake with a server has failed, inside an [`io::Error`].
#[derive(Debug, thiserror::Error)]
#[error("{why}")]
pub(in crate::net) struct HandshakeError {
    pub(in crate::net) why: String,
    pub(in crate::net) is_untrusted: bool,
}

/// Whether a connection has failed because the server's certificate is not accepted.
#[must_use]
pub fn is_untrusted(error: &io::Error) -> bool {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<HandshakeError>());
    inner.is_some_and(|inner| inner.is_untrusted)
}

/// The settings of a client. It has no `Debug`, which would show the key.
pub struct ClientOptions<'a> {
    pub trust: Trust,
    /// The client certificate and its key, as PEM texts.
    pub identity: Option<(&'a [u8], &'a [u8])>,
    /// ALPN names.
    pub protocols: &'a [&'a str],
    pub versions: RangeInclusive<Version>,
    /// Whether a new connection presents the ticket of an earlier one.
    pub resumes_sessions: bool,
}

impl ClientOptions<'_> {
    /// The defaults for HTTP/1.1.
    #[must_use]
    pub const fn new(trust: Trust) -> Self {
        Self {
            trust,
            identity: None,
            protocols: &["http/1.1"],
            versions: Version::Tls12..=Version::Tls13,
            resumes_sessions: true,
        }
    }

    pub fn connector(self) -> Result<Connector, TlsError> {
        let accepts_any = matches!(self.trust, Trust::Any);
        Ok(Connector { accepts_any, ..Connector::with_config(self.config()?) })
    }

    pub(super) fn config(self) -> Result<Arc<ClientConfig>, TlsError> {
        let servers = ServerVerifier::new(self.trust);
        let provider = Arc::clone(&servers.provider);
        let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&versions_in(&self.versions)?)
            .map_err(|error| malformed("versions", &error))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(servers));

        let mut config = match self.identity {
            Some((chain, key)) => {
                let identity = SingleCertAndKey::from(certified_key(chain, key, &provider)?);
                builder.with_client_cert_resolver(Arc::new(identity))
            }
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = self.protocols.iter().map(|name| name.as_bytes().into()).collect();
        if !self.resumes_sessions {
            config.resumption = Resumption::disabled();
        }
        Ok(Arc::new(config))
    }
}

/// Parses a client certificate and checks that `key` belongs to it. Unlike the function of rustls,
/// this accepts any X.509 version, and leaves it to the server to reject old ones.
fn certified_key(
    chain: &[u8],
    key: &[u8],
    provider: &CryptoProvider,
) -> Result<CertifiedKey, TlsError> {
    let chain = certificates_of("cert", chain)?;
    let key = provider.key_provider.load_private_key(key_of(key)?).map_err(|why| of_pair(&why))?;

    let certified = certificate::public_key(&chain[0]);
    let certified =
        certified.ok_or_else(|| malformed("cert", &"it is not an X.509 certificate"))?;
    if key.public_key().is_some_and(|own| *own != *certified.encoded) {
        return Err(TlsError::OtherKey);
    }
    Ok(CertifiedKey::new(chain, key))
}

/// Connects to servers with TLS. Clones share it, and the tickets that servers have given.
#[derive(Clone, Debug)]
pub struct Connector {
    config: Arc<ClientConfig>,
    /// The name that servers must have, instead of the host that is connected to.
    server_name: Option<Arc<str>>,
    accepts_any: bool,
}

impl Connector {
    /// A connector that accepts servers whose certificate is one of `signers`, or matches their
    /// host name and is signed by one of `signers`. `shown` is the client certificate and its key.
    /// All are PEM texts. `protocols` are ALPN names.
    pub fn new(
        signers: &[u8],
        shown: Option<(&[u8], &[u8])>,
        protocols: &[&str],
    ) -> Result<Self, TlsError> {
        let trust = Trust::SignedOrPinned(Authorities::of_pem(signers)?);
        ClientOptions { identity: shown, protocols, ..ClientOptions::new(trust) }.connector()
    }

    /// Whether it is a clone of `other`.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.config, &other.config)
    }

    /// Sends `name` as the server name (SNI), and verifies the server's certificate against it.
    #[must_use]
    pub fn with_server_name(self, name: Option<&str>) -> Self {
        Self { server_name: name.map(Arc::from), ..self }
    }

    pub(super) const fn with_config(config: Arc<ClientConfig>) -> Self {
        Self { config, server_name: None, accepts_any: false }
    }

    /// The server name to send (SNI), which the server's certificate must also have.
    fn name_of(&self, host: &str) -> io::Result<ServerName<'static>> {
        // An IPv6 address stands in brackets before its port.
        let name = self.server_name.as_deref().unwrap_or(host);
        let name = name.trim_start_matches('[').trim_end_matches(']');
        let name = name.split_once('%').map_or(name, |(address, _zone)| address);

        match ServerName::try_from(name.to_owned()) {
            Ok(name) => Ok(name),
            // The name is not verified, so use a placeholder address: TLS sends no server name for
            // an IP address.
            Err(_) if self.accepts_any => Ok(Ipv4Addr::UNSPECIFIED.into()),
            Err(_) => {
                let why = format!(
                    "TLS needs a DNS name or an IP address, and {name:?} is neither: configure a \
                     server name that the certificate has, without a port or a wildcard"
                );
                Err(io::Error::new(io::ErrorKind::InvalidInput, why))
            }
        }
    }

    /// Performs the client handshake on `stream`, which is encrypted afterwards.
    pub(in crate::net) async fn handshake(&self, stream: &TcpStream, host: &str) -> io::Result<()> {
        let name = self.name_of(host)?;
        let session = Session::to_server(&self.config, name).map_err(io::Error::other)?;
        let mut session = Box::new(session);

        loop {
            // Run each step on the thread pool: its signatures are too slow for a core.
            let stepped;
            (session, stepped) = pool::run(move || {
                let stepped = session.step();
                (session, stepped)
            })
            .await;

            if let Err(error) = stepped {
                // Send the TLS alert to the server, if the socket has room for it.
                let _ = session.flush(&stream.socket());
                let is_untrusted = matches!(error, rustls::Error::InvalidCertificate(_));
                let error = HandshakeError { why: explain_to_client(&error), is_untrusted };
                return Err(io::Error::new(io::ErrorKind::InvalidData, error));
            }

            while !session.flush(&stream.socket())? {
                stream.writable().await?;
            }

            if !session.is_handshaking() {
                break;
            }
            while !session.receive(&stream.socket())? {
                stream.readable().await?;
            }
        }

        stream.secure(*session);
        Ok(())
    }
}
