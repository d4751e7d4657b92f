//! A connection that moves to another core.

use std::io;
use std::rc::Rc;

use socket2::Socket;

use super::{StreamBackend, TcpStream};
use crate::net::connection_limit::ConnectionSlot;

/// A connection on its way to another core. It closes if it is dropped.
#[derive(Debug)]
pub struct Detached(Backend);

#[derive(Debug)]
enum Backend {
    Real(Socket),
    #[cfg(debug_assertions)]
    Sim(crate::sim::SimDetached),
}

impl TcpStream {
    /// Detaches the connection from this core, so that another can take it. Bytes already read stay
    /// here.
    ///
    /// # Errors
    /// `InvalidInput` if the connection has a clone, an unfinished operation or TLS; otherwise the
    /// operating system's error.
    pub fn detach(self) -> io::Result<Detached> {
        let in_use = || io::Error::new(io::ErrorKind::InvalidInput, "the connection is in use");
        let shared = Rc::try_unwrap(self.shared).map_err(|_| in_use())?;
        if shared.abandoned.get() || shared.tls.get().is_some() {
            return Err(in_use());
        }

        #[cfg(debug_assertions)]
        if let StreamBackend::Sim(sim) = &shared.backend {
            return Ok(Detached(Backend::Sim(crate::sim::SimDetached::new(sim))));
        }
        // The runtime of this core keeps the socket that it knows, until it has closed it.
        Ok(Detached(Backend::Real(shared.socket().try_clone()?)))
    }
}

impl Detached {
    /// Gives the connection to this core.
    ///
    /// # Errors
    /// `ConnectionRefused` if the core has far too many connections; otherwise the operating
    /// system's error.
    pub fn attach(self) -> io::Result<TcpStream> {
        match self.0 {
            Backend::Real(socket) => {
                let place = ConnectionSlot::take().ok_or(io::ErrorKind::ConnectionRefused)?;
                let inner = compio::net::TcpStream::from_std(socket.into())?;
                Ok(TcpStream::new(StreamBackend::Real(inner), Some(place)))
            }
            #[cfg(debug_assertions)]
            Backend::Sim(sim) => Ok(TcpStream::new(StreamBackend::Sim(sim.attach()?), None)),
        }
    }
}
