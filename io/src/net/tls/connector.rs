//! The TLS client for connections that a core opens.

use std::io;
use std::sync::Arc;

use rustls::ClientConfig;
use rustls::pki_types::ServerName;

use super::client::{ServerVerifier, config};
use super::explain::explain;
use super::session::Session;
use super::{TlsError, certificates_of};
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

/// Connects to servers with TLS. Clones share it, and the tickets that servers have given.
#[derive(Clone, Debug)]
pub struct Connector {
    config: Arc<ClientConfig>,
    /// The name that servers must have, instead of the host that is connected to.
    server_name: Option<Arc<str>>,
}

impl Connector {
    /// Accepts servers whose certificate matches their host name and is signed by one of `signers`.
    /// `shown` is the client certificate and its key. All are PEM texts. `protocols` are ALPN
    /// names.
    pub fn new(
        signers: &[u8],
        shown: Option<(&[u8], &[u8])>,
        protocols: &[&str],
    ) -> Result<Self, TlsError> {
        Self::verifying(ServerVerifier::signed_by(signers)?, shown, protocols)
    }

    /// Like [`Self::new`], but accepts any server.
    pub fn unverified(shown: Option<(&[u8], &[u8])>, protocols: &[&str]) -> Result<Self, TlsError> {
        Self::verifying(ServerVerifier::any(), shown, protocols)
    }

    /// Asks servers for `name`, and verifies their certificates against it.
    #[must_use]
    pub fn with_server_name(self, name: Option<&str>) -> Self {
        Self { server_name: name.map(Arc::from), ..self }
    }

    pub(super) const fn with_config(config: Arc<ClientConfig>) -> Self {
        Self { config, server_name: None }
    }

    fn verifying(
        servers: ServerVerifier,
        shown: Option<(&[u8], &[u8])>,
        protocols: &[&str],
    ) -> Result<Self, TlsError> {
        let shown = match shown {
            Some((certificates, key)) => Some((certificates_of("cert", certificates)?, key)),
            None => None,
        };
        let protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
        Ok(Self::with_config(config(servers, shown, protocols)?))
    }

    /// Performs the client handshake on `stream`, which is encrypted afterwards.
    pub(in crate::net) async fn handshake(&self, stream: &TcpStream, host: &str) -> io::Result<()> {
        // An IPv6 address stands in brackets before its port.
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let name = ServerName::try_from(self.server_name.as_deref().unwrap_or(host).to_owned())
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
        let session = Session::to_server(&self.config, name).map_err(io::Error::other)?;
        let mut session = Box::new(session);

        loop {
            // Signatures are too slow to run on a core.
            let stepped;
            (session, stepped) = pool::run(move || {
                let stepped = session.step();
                (session, stepped)
            })
            .await;

            if let Err(error) = stepped {
                // An alert, if the socket has room for it.
                let _ = session.flush(&stream.socket());
                let is_untrusted = matches!(error, rustls::Error::InvalidCertificate(_));
                let error = HandshakeError { why: explain(&error), is_untrusted };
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
