//! TLS on TCP streams, and the socket operations that a handshake needs.
//!
//! Tasks wait only for readiness and then read without blocking, so a wait can be cancelled at any
//! time without losing data.

use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;

use rustix::io::Errno;
use rustix::net::{RecvFlags, SendFlags};
use socket2::SockRef;

use super::{AbortHandle, TcpStream};
use crate::net::tls::session::Session;
use crate::net::tls::{Connector, FIRST_BYTE};
use crate::task;

/// Whether a task waits for bytes, until this is dropped.
struct Awaited<'a>(&'a Cell<bool>);

impl<'a> Awaited<'a> {
    fn begin(flag: &'a Cell<bool>) -> Self {
        flag.set(true);
        Self(flag)
    }
}

impl Drop for Awaited<'_> {
    fn drop(&mut self) {
        self.0.set(false);
    }
}

impl TcpStream {
    /// Upgrades a plain connection to TLS, as the client of `host`. The simulated world has no TLS.
    ///
    /// # Errors
    /// Why the handshake failed. The connection is to be closed then.
    pub async fn secure_to(&self, host: &str, tls: &Connector) -> io::Result<()> {
        #[cfg(debug_assertions)]
        if crate::sim::current().is_some() {
            return Ok(());
        }
        tls.handshake(self, host).await
    }

    /// Waits for the peer's next byte without reading it. Returns whether it begins TLS.
    pub async fn begins_tls(&self) -> io::Result<bool> {
        #[cfg(debug_assertions)]
        if crate::sim::current().is_some() {
            return Ok(false);
        }

        let mut first = [0];
        loop {
            match rustix::net::recv(
                &*self.socket(),
                &mut first,
                RecvFlags::PEEK | RecvFlags::DONTWAIT,
            ) {
                Ok(_) => return Ok(first == [FIRST_BYTE]),
                Err(Errno::AGAIN | Errno::INTR) => self.readable().await?,
                Err(error) => return Err(error.into()),
            }
        }
    }

    pub(in crate::net) fn socket(&self) -> SockRef<'_> {
        self.shared.socket()
    }

    pub(in crate::net) fn ending(&self) -> AbortHandle {
        AbortHandle(Rc::downgrade(&self.shared))
    }

    /// Waits until bytes have come, or the end. Until then the connection may be idle.
    pub(in crate::net) async fn readable(&self) -> io::Result<()> {
        let in_flight = self.begin();
        self.shared.note_idle();
        let ready = self.shared.real().to_poll_fd()?.read_ready().await;
        self.shared.idle.take();
        self.shared.is_quiet.set(false);
        in_flight.done();
        ready
    }

    /// Waits until the socket has room.
    pub(in crate::net) async fn writable(&self) -> io::Result<()> {
        let in_flight = self.begin();
        let ready = self.shared.real().to_poll_fd()?.write_ready().await;
        in_flight.done();
        ready
    }

    /// Sends a few bytes, as many as the socket has room for.
    pub(in crate::net) fn send_now(&self, bytes: &[u8]) -> io::Result<usize> {
        let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
        Ok(rustix::net::send(&*self.socket(), bytes, flags)?)
    }

    /// Attaches a TLS session to the stream after its handshake.
    pub(in crate::net) fn secure(&self, session: Session) {
        self.shared.is_quiet.set(true);
        let set = self.shared.tls.set(Box::new(RefCell::new(session)));
        debug_assert!(set.is_ok(), "a connection has one handshake");
    }

    pub(super) async fn read_secured(
        &self,
        session: &RefCell<Session>,
        mut buf: Vec<u8>,
    ) -> (io::Result<usize>, Vec<u8>) {
        let read = loop {
            let read = session.borrow_mut().read(&self.socket(), &mut buf);
            if !matches!(read, Ok(None)) {
                break read.map(Option::unwrap_or_default);
            }
            let _awaited = Awaited::begin(&self.shared.is_awaited);
            if let Err(error) = self.readable().await {
                break Err(error);
            }
        };

        self.shared.is_quiet.set(false);
        task::spend(1).await;
        (read, buf)
    }

    /// Writes a part of `bytes`. Returns when the socket has taken all of it, because no later call
    /// may come to flush the rest.
    pub(super) async fn write_secured(
        &self,
        session: &RefCell<Session>,
        bytes: &[u8],
    ) -> io::Result<usize> {
        let written = async {
            self.flush_secured(session).await?;
            let taken = session.borrow_mut().write(&self.socket(), bytes)?;
            self.flush_secured(session).await?;
            self.shared.is_quiet.set(true);
            Ok(taken)
        };
        written.await.map_err(|error| session.borrow_mut().cause_of(&self.socket(), error))
    }

    async fn flush_secured(&self, session: &RefCell<Session>) -> io::Result<()> {
        while !session.borrow_mut().flush(&self.socket())? {
            self.writable().await?;
        }
        Ok(())
    }
}
