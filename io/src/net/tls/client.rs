//! A blocking TLS client for command-line tools.

use std::fmt;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, TrustAnchor, UnixTime};
use rustls::{
    AlertDescription, ClientConfig, ClientConnection, DigitallySignedStruct, Error, RootCertStore,
    SignatureScheme, StreamOwned,
};

use super::explain::of_pair;
use super::{Options, Protocols, TlsError, certificates_of, cryptography, key_of, malformed};

/// Connects to servers with TLS.
#[derive(Clone, Debug)]
pub struct Client(Arc<ClientConfig>);

impl Client {
    /// Accepts servers whose certificate is in this PEM text, or matches their host name and is
    /// signed by a certificate in the text.
    pub fn trusting(signers: &[u8]) -> Result<Self, TlsError> {
        config(ServerVerifier::signed_by(signers)?, None, Protocols::Http1.names()).map(Self)
    }

    /// Accepts servers that match their host name and are signed by one of these authorities.
    pub fn trusting_anchors(anchors: &[TrustAnchor<'static>]) -> Result<Self, TlsError> {
        let roots = RootCertStore { roots: anchors.to_vec() };
        config(ServerVerifier::of(roots, Vec::new())?, None, Protocols::Http1.names()).map(Self)
    }

    /// A connector for cores that trusts the same servers.
    #[must_use]
    pub fn for_cores(&self) -> super::Connector {
        super::Connector::with_config(Arc::clone(&self.0))
    }

    /// Like [`Self::trusting`], with a client certificate and its key, both in PEM.
    pub fn trusting_as(signers: &[u8], chain: &[u8], key: &[u8]) -> Result<Self, TlsError> {
        let shown = Some((certificates_of("cert", chain)?, key));
        config(ServerVerifier::signed_by(signers)?, shown, Protocols::Http1.names()).map(Self)
    }

    /// For health probes, which send nothing secret: accepts any server. Presents the certificate
    /// of `node`, if there is one that matches its key.
    pub fn for_probe(node: Option<&Options>) -> Result<Self, TlsError> {
        let presenting =
            |shown| config(ServerVerifier::any(), shown, Protocols::Http1.names()).map(Self);
        let own = node.and_then(|node| {
            Some((certificates_of("cert", &node.certificates).ok()?, &node.key[..]))
        });
        presenting(own).or_else(|_| presenting(None))
    }

    /// Begins a connection with `host`, a name or an address, over `stream`. The handshake is part
    /// of the first write or read.
    ///
    /// # Errors
    /// `host` is neither a name nor an address.
    pub fn connect<S: Read + Write>(&self, host: &str, stream: S) -> io::Result<TlsStream<S>> {
        let name = ServerName::try_from(host.to_owned())
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
        let connection =
            ClientConnection::new(Arc::clone(&self.0), name).map_err(io::Error::other)?;
        Ok(TlsStream(Box::new(StreamOwned::new(connection, stream))))
    }
}

/// Whether `error`, from a [`TlsStream`], is the server's alert that the client's certificate is
/// missing or not accepted.
pub fn is_client_rejected(error: &io::Error) -> bool {
    use AlertDescription as Alert;
    let Some(Error::AlertReceived(alert)) = error.get_ref().and_then(|inner| inner.downcast_ref())
    else {
        return false;
    };

    [
        Alert::CertificateRequired,
        Alert::BadCertificate,
        Alert::UnsupportedCertificate,
        Alert::CertificateExpired,
        Alert::CertificateUnknown,
        Alert::UnknownCA,
        Alert::AccessDenied,
        Alert::DecryptError,
    ]
    .contains(alert)
}

/// A connection with TLS, mostly over a socket.
pub struct TlsStream<S: Read + Write = TcpStream>(Box<StreamOwned<ClientConnection, S>>);

impl<S: Read + Write> TlsStream<S> {
    /// The underlying socket, for setting timeouts.
    pub fn socket(&self) -> &S {
        &self.0.sock
    }

    pub fn socket_mut(&mut self) -> &mut S {
        &mut self.0.sock
    }
}

impl<S: Read + Write + fmt::Debug> fmt::Debug for TlsStream<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Secured").field(&self.0.sock).finish()
    }
}

impl<S: Read + Write> Read for TlsStream<S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}

impl<S: Read + Write> Write for TlsStream<S> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// A client configuration: the trusted servers, the client certificate and key, and the ALPN
/// protocols.
pub(super) fn config(
    servers: ServerVerifier,
    shown: Option<(Vec<CertificateDer<'static>>, &[u8])>,
    protocols: Vec<Vec<u8>>,
) -> Result<Arc<ClientConfig>, TlsError> {
    let builder = ClientConfig::builder_with_provider(Arc::clone(&servers.provider))
        .with_safe_default_protocol_versions()
        .map_err(|error| malformed("versions", &error))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(servers));

    let mut config = match shown {
        Some((chain, key)) => {
            builder.with_client_auth_cert(chain, key_of(key)?).map_err(|error| of_pair(&error))?
        }
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = protocols;
    Ok(Arc::new(config))
}

/// Verifies server certificates.
#[derive(Debug)]
pub(super) struct ServerVerifier {
    /// Pinned certificates, which are accepted whatever they contain.
    known: Vec<CertificateDer<'static>>,
    /// Verifies the signature chain; `None` accepts any server.
    signed: Option<Arc<WebPkiServerVerifier>>,
    provider: Arc<CryptoProvider>,
}

impl ServerVerifier {
    /// Trusts every certificate.
    pub(super) fn any() -> Self {
        Self { known: Vec::new(), signed: None, provider: Arc::new(cryptography()) }
    }

    /// Trusts certificates that are in this PEM text or signed by one that is.
    pub(super) fn signed_by(signers: &[u8]) -> Result<Self, TlsError> {
        let mut roots = RootCertStore::empty();
        let known = certificates_of("CA", signers)?;
        for signer in &known {
            roots.add(signer.clone()).map_err(|error| malformed("CA", &error))?;
        }
        Self::of(roots, known)
    }

    fn of(roots: RootCertStore, known: Vec<CertificateDer<'static>>) -> Result<Self, TlsError> {
        let provider = Arc::new(cryptography());
        let verifier =
            WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider));
        let signed = verifier.build().map_err(|error| malformed("CA", &error))?;
        Ok(Self { known, signed: Some(signed), provider })
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.known.contains(shown) {
            return Ok(ServerCertVerified::assertion());
        }
        match &self.signed {
            Some(signed) => signed.verify_server_cert(shown, between, name, ocsp, now),
            None => Ok(ServerCertVerified::assertion()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls12_signature(message, shown, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls13_signature(message, shown, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
