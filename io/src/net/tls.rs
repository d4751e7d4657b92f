//! TLS for incoming and outgoing streams.
//!
//! Suggested reading order: [`Options`], [`Acceptor`] and [`CurrentTls`] (a listener's settings),
//! `handshake` (accepting), `session` (records), `clients` (client certificates), [`connector`]
//! (the client on a core), [`Authorities`] and [`Trust`] (the servers that it accepts), [`client`]
//! (the blocking client for tools).
//!
//! Always holds: servers see a [`super::TcpStream`], with or without TLS. One connection delays the
//! others on its core by at most one step of a handshake or one buffer of records at a time.

mod authorities;
mod certificate;
pub mod client;
mod clients;
pub mod connector;
mod counts;
mod error;
mod explain;
pub(super) mod handshake;
mod options;
mod servers;
pub(super) mod session;
mod signing;
#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::{Arc, PoisonError, RwLock};

use rustls::SignatureAlgorithm;
use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::{self, kx_group};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem};
use rustls::server::{NoServerSessionStorage, ServerConfig};
use rustls::sign::{CertifiedKey, SingleCertAndKey};

pub use authorities::Authorities;
pub use connector::{ClientOptions, Connector};
pub use counts::{HandshakeCounts, HandshakeFailure};
pub use error::TlsError;
pub use handshake::FIRST_BYTE;
pub use options::{ClientAuth, Options, Version};
pub use servers::Trust;
pub use signing::{RsaHash, sign_with_rsa};

/// The versions of HTTP that a listener serves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protocols {
    #[default]
    Http1,
    /// Uses HTTP/2 only for clients that offer nothing else, such as gRPC clients.
    PreferHttp1,
    PreferHttp2,
}

impl Protocols {
    /// The ALPN names of the versions, the preferred one first.
    fn names(self) -> Vec<Vec<u8>> {
        let names: &[&[u8]] = match self {
            Self::Http1 => &[b"http/1.1"],
            Self::PreferHttp1 => &[b"http/1.1", b"h2"],
            Self::PreferHttp2 => &[b"h2", b"http/1.1"],
        };
        names.iter().map(|name| name.to_vec()).collect()
    }
}

/// Accepts connections with TLS. Clones share it, and the keys of its tickets.
///
/// A returning client presents a session ticket, which saves both sides the signatures. Ticket keys
/// live in memory, rotate every six hours and are accepted for another six. With client
/// certificates there are no tickets: each handshake verifies them.
#[derive(Clone)]
pub struct Acceptor {
    config: Arc<ServerConfig>,
    /// Whether signing with the key is too slow to run on a core.
    is_slow: bool,
    not_after: Option<Arc<str>>,
}

impl fmt::Debug for Acceptor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Acceptor").field("is_slow", &self.is_slow).finish_non_exhaustive()
    }
}

impl Acceptor {
    /// Parses certificates and keys. Later changes of their files have no effect.
    pub fn new(options: Options) -> Result<Self, TlsError> {
        let versions = options::versions_in(&(options.min_version..=options.max_version))?;
        let provider = Arc::new(options.provider()?);
        let chain = certificates_of("cert", &options.certificates)?;
        let own = chain[0].clone();
        let not_after = certificate::validity(&own).map(|valid| Arc::from(valid.end().as_str()));
        let key = key_of(&options.key)?;
        let certified = CertifiedKey::from_der(chain, key, &provider);
        let certified = certified.map_err(|error| explain::of_pair(&error))?;
        let is_slow = certified.key.algorithm() == SignatureAlgorithm::RSA;
        let clients = clients::ClientVerifier::new(&options, own, &provider)?;
        let builder = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&versions)
            .map_err(|error| malformed("cipher_suites", &error))?;
        let requests_certificate = clients.is_some();
        let builder = match clients {
            Some(clients) => builder.with_client_cert_verifier(clients),
            None => builder.with_no_client_auth(),
        };
        let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(certified)));
        config.alpn_protocols = Protocols::Http1.names();
        config.session_storage = Arc::new(NoServerSessionStorage {});

        if requests_certificate {
            config.send_tls13_tickets = 0;
        } else {
            config.ticketer =
                ring::Ticketer::new().map_err(|error| malformed("keys for tickets", &error))?;
        }
        Ok(Self { config: Arc::new(config), is_slow, not_after })
    }

    /// When the certificate expires, as `YYYYMMDDHHMMSSZ`.
    #[must_use]
    pub fn not_after(&self) -> Option<&str> {
        self.not_after.as_deref()
    }
}

/// The current TLS setting of a listener. Clones share it across cores.
///
/// A listener reads it for each new connection, so a change does not affect open connections.
#[derive(Clone, Debug, Default)]
pub struct CurrentTls {
    acceptor: Arc<RwLock<Option<Acceptor>>>,
    protocols: Protocols,
}

impl CurrentTls {
    /// Begins with `acceptor`; `None` is plain TCP.
    pub fn new(acceptor: Option<Acceptor>) -> Self {
        Self { acceptor: Arc::new(RwLock::new(acceptor)), protocols: Protocols::Http1 }
    }

    /// The same setting, for a listener that serves `protocols`.
    #[must_use]
    pub fn with_protocols(self, protocols: Protocols) -> Self {
        Self { protocols, ..self }
    }

    /// Replaces the setting for future connections. Avoid replacing an acceptor whose options are
    /// unchanged: that invalidates its session tickets.
    pub fn set(&self, acceptor: Option<Acceptor>) {
        *self.acceptor.write().unwrap_or_else(PoisonError::into_inner) = acceptor;
    }

    /// The acceptor for a new connection.
    pub fn acceptor(&self) -> Option<Acceptor> {
        let mut acceptor = self.acceptor.read().unwrap_or_else(PoisonError::into_inner).clone()?;
        if self.protocols != Protocols::Http1 {
            Arc::make_mut(&mut acceptor.config).alpn_protocols = self.protocols.names();
        }
        Some(acceptor)
    }
}

/// The crypto provider of rustls, with the curves in Go's order: the fastest first.
#[expect(deprecated, reason = "what has post-quantum curves needs more to build than a C compiler")]
fn cryptography() -> CryptoProvider {
    let kx_groups = vec![kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1];
    CryptoProvider { kx_groups, ..ring::default_provider() }
}

fn malformed(setting: &'static str, error: &dyn fmt::Display) -> TlsError {
    TlsError::Malformed { setting, why: error.to_string() }
}

/// The certificates of a PEM text, at least one.
fn certificates_of(
    setting: &'static str,
    text: &[u8],
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text).collect();
    let all = all.map_err(|error| malformed(setting, &error))?;
    if all.is_empty() {
        return Err(TlsError::Missing { setting, block: "CERTIFICATE" });
    }
    Ok(all)
}

/// The first private key of a PEM text.
fn key_of(text: &[u8]) -> Result<PrivateKeyDer<'static>, TlsError> {
    // The second marker is that of OpenSSL's older format for encrypted keys.
    let marks: [&[u8]; 2] = [b"BEGIN ENCRYPTED PRIVATE KEY", b"Proc-Type: 4,ENCRYPTED"];
    if marks.iter().any(|mark| text.windows(mark.len()).any(|part| part == *mark)) {
        return Err(TlsError::EncryptedKey);
    }
    PrivateKeyDer::from_pem_slice(text).map_err(|error| match error {
        pem::Error::NoItemsFound => TlsError::Missing { setting: "key", block: "PRIVATE KEY" },
        error => malformed("key", &error),
    })
}
