//! A blocking TLS client for command-line tools.

use std::fmt;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{AlertDescription, ClientConfig, ClientConnection, Error, StreamOwned};

use super::{Authorities, ClientOptions, Options, TlsError, Trust};

/// Connects to servers with TLS.
#[derive(Clone, Debug)]
pub struct Client(Arc<ClientConfig>);

impl Client {
    /// Accepts servers whose certificate is in this PEM text, or matches their host name and is
    /// signed by a certificate in the text.
    pub fn trusting(signers: &[u8]) -> Result<Self, TlsError> {
        Ok(Self::trusting_all(Authorities::of_pem(signers)?))
    }

    /// Like [`Self::trusting`], for certificates that are already parsed.
    #[must_use]
    pub fn trusting_all(authorities: Authorities) -> Self {
        let options = ClientOptions::new(Trust::SignedOrPinned(authorities));
        Self(options.config().expect("only a client certificate or versions can be invalid"))
    }

    /// A non-blocking connector, for use on cores, that trusts the same servers as this client.
    #[must_use]
    pub fn for_cores(&self) -> super::Connector {
        super::Connector::with_config(Arc::clone(&self.0))
    }

    /// Like [`Self::trusting`], with a client certificate and its key, both in PEM.
    pub fn trusting_as(signers: &[u8], chain: &[u8], key: &[u8]) -> Result<Self, TlsError> {
        let trust = Trust::SignedOrPinned(Authorities::of_pem(signers)?);
        ClientOptions { identity: Some((chain, key)), ..ClientOptions::new(trust) }
            .config()
            .map(Self)
    }

    /// For health probes, which send nothing secret: accepts any server. Presents the certificate
    /// of `node`, if there is one that matches its key.
    pub fn for_probe(node: Option<&Options>) -> Result<Self, TlsError> {
        let presenting = |identity| {
            ClientOptions { identity, ..ClientOptions::new(Trust::Any) }.config().map(Self)
        };
        let own = node.map(|node| (&node.certificates[..], &node.key[..]));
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
