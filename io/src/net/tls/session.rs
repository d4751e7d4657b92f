//! The TLS session of a connection: moves records in and out of its socket.
//!
//! A session never waits, so cancelling a caller loses nothing: it reads what the socket has,
//! decrypts it in a buffer that all connections of the core share, and copies the plaintext to the
//! caller. It only keeps an incomplete record, plaintext that the caller had no room for, and
//! records that the socket had no room for. All three are empty while a connection is idle.

use std::cell::RefCell;
use std::fmt;
use std::io;
use std::sync::Arc;

use rustix::io::Errno;
use rustix::net::{RecvFlags, SendFlags};
use rustls::client::{ClientConfig, UnbufferedClientConnection};
use rustls::pki_types::ServerName;
use rustls::server::UnbufferedServerConnection;
use rustls::unbuffered::{
    ConnectionState, EncodeError, EncodeTlsData, UnbufferedStatus, WriteTraffic,
};
use rustls::{CommonState, Error, HandshakeKind};
use socket2::Socket;

use super::Acceptor;

/// Most bytes of a record: 16 KiB of content, its head and what encryption adds (RFC 5246, 6.2.3).
const RECORD_BYTES_MAX: usize = 5 + (16 << 10) + 2048;
/// Most plain bytes that are encrypted and sent at once: four records.
pub(in crate::net) const SENT_BYTES_MAX: usize = 64 << 10;
/// Room for the encryption overhead, and for pending control records.
const SENT_EXTRA_BYTES: usize = 1024;
/// Most bytes taken from the socket at once. Small enough to stay in the core's cache while they
/// are decrypted and copied.
const RECEIVED_BYTES_MAX: usize = 128 << 10;
/// Most bytes of an incomplete handshake message. Certificate chains take a few thousand.
const MESSAGE_BYTES_MAX: usize = 32 << 10;
/// Most bytes of an incomplete handshake message from a server. This is higher because a Java
/// server that asks for a client certificate lists all CAs that it trusts.
const SERVER_MESSAGE_BYTES_MAX: usize = 96 << 10;

thread_local! {
    /// Where this core decrypts and encrypts.
    static BUFFER: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

fn with_buffer<T>(work: impl FnOnce(&mut [u8]) -> T) -> T {
    BUFFER.with_borrow_mut(|buffer| {
        // The buffer is allocated at its first use, so a core without TLS needs no memory for it.
        buffer.resize(RECEIVED_BYTES_MAX, 0);
        work(buffer)
    })
}

/// The client or server side; rustls has a type for each.
enum Connection {
    Server(UnbufferedServerConnection),
    Client(UnbufferedClientConnection),
}

impl Connection {
    fn state(&self) -> &CommonState {
        match self {
            Self::Server(connection) => connection,
            Self::Client(connection) => connection,
        }
    }
}

/// Passes `$bytes` to rustls and evaluates `$then` with the status, on either side.
macro_rules! process {
    ($connection:expr, $bytes:expr, $status:ident => $then:expr) => {
        match &mut $connection {
            Connection::Server(connection) => {
                let $status = connection.process_tls_records($bytes);
                $then
            }
            Connection::Client(connection) => {
                let $status = connection.process_tls_records($bytes);
                $then
            }
        }
    };
}

/// What is to be encrypted.
#[derive(Clone, Copy)]
enum Content<'a> {
    Plain(&'a [u8]),
    /// A `close_notify`.
    End,
}

/// The session of one connection.
pub(in crate::net) struct Session {
    connection: Connection,
    /// Received bytes of an incomplete record or handshake message.
    incoming: Vec<u8>,
    /// Decrypted bytes. Those from the index `read` on have not been delivered to a caller yet.
    plain: Vec<u8>,
    read: usize,
    /// Records that the socket had no room for.
    outgoing: Vec<u8>,
    /// Whether the peer has sent `close_notify`.
    is_ended: bool,
    /// The socket was empty when it was last read.
    is_drained: bool,
    /// The peer's alert, or its violation of the protocol. All later reads and writes fail with it.
    failure: Option<Error>,
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").field("is_ended", &self.is_ended).finish_non_exhaustive()
    }
}

impl Session {
    pub(super) fn new(acceptor: &Acceptor) -> Result<Self, Error> {
        let connection = UnbufferedServerConnection::new(acceptor.config.clone())?;
        Ok(Self::of(Connection::Server(connection)))
    }

    /// The session of a connection that this node has opened.
    pub(super) fn to_server(
        config: &Arc<ClientConfig>,
        name: ServerName<'static>,
    ) -> Result<Self, Error> {
        let connection = UnbufferedClientConnection::new(Arc::clone(config), name)?;
        Ok(Self::of(Connection::Client(connection)))
    }

    fn of(connection: Connection) -> Self {
        let is_ended = false;
        let is_drained = false;
        let read = 0;
        Self {
            connection,
            incoming: Vec::new(),
            plain: Vec::new(),
            read,
            outgoing: Vec::new(),
            is_ended,
            is_drained,
            failure: None,
        }
    }

    pub(super) fn is_handshaking(&self) -> bool {
        self.connection.state().is_handshaking()
    }

    pub(super) fn is_resumed(&self) -> bool {
        self.connection.state().handshake_kind() == Some(HandshakeKind::Resumed)
    }

    /// Reads more handshake bytes from the socket, for [`Self::step`]. False if none have arrived.
    pub(super) fn receive(&mut self, socket: &Socket) -> io::Result<bool> {
        let bytes_max = match self.connection {
            Connection::Server(_) => MESSAGE_BYTES_MAX,
            Connection::Client(_) => SERVER_MESSAGE_BYTES_MAX,
        };
        let room = bytes_max.saturating_sub(self.incoming.len());
        if room == 0 {
            let text = format!("a message of the handshake has more than {bytes_max} bytes");
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }

        with_buffer(|buffer| match receive(socket, &mut buffer[..room])? {
            Some(0) => Err(io::ErrorKind::UnexpectedEof.into()),
            Some(count) => {
                self.incoming.extend_from_slice(&buffer[..count]);
                Ok(true)
            }
            None => Ok(false),
        })
    }

    /// The first received byte that has not been processed.
    pub(super) fn first(&self) -> Option<u8> {
        self.incoming.first().copied()
    }

    /// Processes the handshake bytes that [`Self::receive`] has read. This does the key exchange
    /// and the signatures, so it is expensive.
    pub(super) fn step(&mut self) -> Result<(), Error> {
        let mut bytes = std::mem::take(&mut self.incoming);
        let used = self.advance(&mut bytes, &mut Vec::new())?;
        bytes.drain(..used);
        bytes.shrink_to_fit();
        self.incoming = bytes;
        Ok(())
    }

    /// Appends the plaintext that has arrived to the spare capacity of `buf`, and returns its
    /// length. 0 means that the peer has closed; `None` means that the socket has to become
    /// readable first.
    pub(in crate::net) fn read(
        &mut self,
        socket: &Socket,
        buf: &mut Vec<u8>,
    ) -> io::Result<Option<usize>> {
        let before = buf.len();
        loop {
            self.deliver(buf);
            if buf.len() > before || self.is_ended {
                return Ok(Some(buf.len() - before));
            }
            // If the last read emptied the socket, do not read again: that saves a system call
            // after each request.
            if std::mem::take(&mut self.is_drained) || !self.fill(socket, buf)? {
                return Ok(None);
            }
        }
    }

    /// Whether the peer has sent `close_notify` or disconnected. Processes pending input; plaintext
    /// is kept for the next [`Self::read`].
    pub(in crate::net) fn is_peer_closed(&mut self, socket: &Socket) -> bool {
        while !self.is_ended && self.plain.is_empty() {
            match self.fill(socket, &mut Vec::new()) {
                Ok(true) => {}
                Ok(false) => return false,
                Err(_) => return true,
            }
        }
        self.plain.is_empty()
    }

    /// Whether plain bytes are kept for the next [`Self::read`].
    pub(in crate::net) const fn has_unread(&self) -> bool {
        !self.plain.is_empty()
    }

    /// The peer's alert, if it sent one before a write failed with `error`. A TLS 1.3 server
    /// rejects a client's certificate after the client's handshake, so a write may notice first.
    pub(in crate::net) fn cause_of(&mut self, socket: &Socket, error: io::Error) -> io::Error {
        self.is_peer_closed(socket);
        self.check().err().unwrap_or(error)
    }

    fn check(&self) -> io::Result<()> {
        self.failure.clone().map_or(Ok(()), |error| Err(broken(error)))
    }

    /// Moves decrypted bytes that an earlier read had no room for into the spare capacity of `buf`.
    fn deliver(&mut self, buf: &mut Vec<u8>) {
        let kept = &self.plain[self.read..];
        let count = kept.len().min(buf.capacity() - buf.len());
        buf.extend_from_slice(&kept[..count]);
        self.read += count;
        if self.read == self.plain.len() {
            self.plain = Vec::new();
            self.read = 0;
        }
    }

    /// Takes bytes from the socket and decrypts them. False if there are none.
    fn fill(&mut self, socket: &Socket, buf: &mut Vec<u8>) -> io::Result<bool> {
        self.check()?;

        let filled = with_buffer(|buffer| {
            let begun = self.incoming.len();
            // Read as much as the caller has room for, but at least enough for a whole record.
            let room = (buf.capacity() - buf.len()).max(RECORD_BYTES_MAX);
            let end = buffer.len().min(begun + room);
            let Some(count) = receive(socket, &mut buffer[begun..end])? else { return Ok(false) };
            if count == 0 && begun == 0 && matches!(self.connection, Connection::Client(_)) {
                // Many small servers close without `close_notify`, and Go accepts that between two
                // records. Callers that must detect truncation rely on the lengths in their
                // protocol.
                self.is_ended = true;
                return Ok(true);
            }
            if count == 0 {
                let text = "the peer closed the connection without a close_notify";
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, text));
            }

            buffer[..begun].copy_from_slice(&self.incoming);
            self.is_drained = begun + count < end;
            let bytes = &mut buffer[..begun + count];
            let used = self.advance(bytes, buf).map_err(broken)?;
            self.incoming = bytes[used..].to_vec();
            Ok(true)
        });

        if !self.outgoing.is_empty() {
            // Send an alert, or the response to a key update. What cannot be sent now is sent
            // before the next write.
            let _ = self.flush(socket);
        }
        filled
    }

    /// Processes the records in `bytes`. Plaintext goes to the spare capacity of `buf`, and the
    /// rest of it is kept in `self.plain`. Returns how many of `bytes` were consumed.
    fn advance(&mut self, bytes: &mut [u8], buf: &mut Vec<u8>) -> Result<usize, Error> {
        let mut used = 0;
        loop {
            let mut has_more = true;
            used += process!(self.connection, &mut bytes[used..], status => {
                let UnbufferedStatus { mut discard, state } = status;
                match state {
                    Ok(ConnectionState::ReadTraffic(mut traffic)) => {
                        while let Some(record) = traffic.next_record() {
                            let record = record?;
                            discard += record.discard;
                            let room = (buf.capacity() - buf.len()).min(record.payload.len());
                            let (now, later) = record.payload.split_at(room);
                            buf.extend_from_slice(now);
                            self.plain.extend_from_slice(later);
                        }
                    }
                    Ok(ConnectionState::EncodeTlsData(mut data)) => {
                        encode(&mut data, &mut self.outgoing)
                    }
                    Ok(ConnectionState::TransmitTlsData(data)) => data.done(),
                    Ok(ConnectionState::PeerClosed) => self.is_ended = true,
                    Ok(_) => has_more = false,
                    Err(error) => {
                        self.failure = Some(error.clone());
                        self.collect_alert();
                        return Err(error);
                    }
                }
                discard
            });

            if !has_more {
                // Bytes after `close_notify` are discarded.
                return Ok(if self.is_ended { bytes.len() } else { used });
            }
        }
    }

    /// Collects the alert for the peer after an error. rustls must not be given more input then.
    fn collect_alert(&mut self) {
        while self.connection.state().wants_write() {
            process!(self.connection, &mut [], status => match status.state {
                Ok(ConnectionState::EncodeTlsData(mut data)) => {
                    encode(&mut data, &mut self.outgoing);
                }
                _ => return,
            });
        }
    }

    /// Sends records that had to wait. False if the socket has no room for all of them.
    pub(in crate::net) fn flush(&mut self, socket: &Socket) -> io::Result<bool> {
        let mut sent = 0;
        while sent < self.outgoing.len() {
            match send(socket, &self.outgoing[sent..])? {
                Some(count) => sent += count,
                None => break,
            }
        }

        self.outgoing.drain(..sent);
        if self.outgoing.is_empty() {
            self.outgoing = Vec::new();
        }
        Ok(self.outgoing.is_empty())
    }

    /// Encrypts the beginning of `plain`, at most [`SENT_BYTES_MAX`], and sends it as far as the
    /// socket has room; [`Self::flush`] sends the rest. Returns how many bytes were taken.
    pub(in crate::net) fn write(&mut self, socket: &Socket, plain: &[u8]) -> io::Result<usize> {
        let plain = &plain[..plain.len().min(SENT_BYTES_MAX)];
        with_buffer(|buffer| {
            let room = &mut buffer[..SENT_BYTES_MAX + SENT_EXTRA_BYTES];
            let len = self.encrypt(Content::Plain(plain), room)?;
            let records = &buffer[..len];
            let sent =
                if self.outgoing.is_empty() { send(socket, records)?.unwrap_or(0) } else { 0 };
            self.outgoing.extend_from_slice(&records[sent..]);
            Ok(plain.len())
        })
    }

    /// Sends `close_notify`, unless earlier records are still pending. Does not wait.
    pub(in crate::net) fn close(&mut self, socket: &Socket) {
        if !matches!(self.flush(socket), Ok(true)) {
            return;
        }
        let mut record = [0; 64];
        let len = self.encrypt(Content::End, &mut record);
        // The length is 0 if `close_notify` was already sent.
        if let Ok(len @ 1..) = len {
            let _ = send(socket, &record[..len]);
        }
    }

    /// Writes the records of `content` into `room`. Pending control records are then in `outgoing`.
    fn encrypt(&mut self, content: Content<'_>, room: &mut [u8]) -> io::Result<usize> {
        self.check()?;

        // Even to encrypt, rustls must be passed the received bytes that it has not consumed yet,
        // because it keeps offsets into them.
        let mut incoming = std::mem::take(&mut self.incoming);
        let mut used = 0;

        let written = loop {
            process!(self.connection, &mut incoming[used..], status => {
                used += status.discard;
                match status.state {
                    Ok(ConnectionState::WriteTraffic(traffic)) => {
                        break seal(traffic, content, room);
                    }
                    Ok(ConnectionState::EncodeTlsData(mut data)) => {
                        encode(&mut data, &mut self.outgoing);
                    }
                    Ok(ConnectionState::TransmitTlsData(data)) => data.done(),
                    Ok(ConnectionState::PeerClosed) => self.is_ended = true,
                    Ok(_) => break Err(io::ErrorKind::BrokenPipe.into()),
                    Err(error) => {
                        self.failure = Some(error.clone());
                        break Err(broken(error));
                    }
                }
            });
        };

        incoming.drain(..used);
        self.incoming = incoming;
        written
    }
}

fn seal<Data>(
    mut traffic: WriteTraffic<'_, Data>,
    content: Content<'_>,
    room: &mut [u8],
) -> io::Result<usize> {
    let sealed = match content {
        Content::Plain(plain) => traffic.encrypt(plain, room),
        Content::End => traffic.queue_close_notify(room),
    };
    sealed.map_err(io::Error::other)
}

fn broken(error: Error) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

/// Appends a record that rustls has ready.
fn encode<Data>(data: &mut EncodeTlsData<'_, Data>, outgoing: &mut Vec<u8>) {
    // rustls reports the length only by rejecting a buffer that is too small.
    if let Err(EncodeError::InsufficientSize(needed)) = data.encode(&mut []) {
        let begin = outgoing.len();
        outgoing.resize(begin + needed.required_size, 0);
        let written = data.encode(&mut outgoing[begin..]);
        debug_assert!(written.is_ok(), "it has the room it asked for");
    }
}

/// Receives without waiting; `None` if nothing is there, 0 at the end.
fn receive(socket: &Socket, buffer: &mut [u8]) -> io::Result<Option<usize>> {
    loop {
        match rustix::net::recv(socket, &mut *buffer, RecvFlags::DONTWAIT) {
            Ok((count, _)) => return Ok(Some(count)),
            Err(Errno::AGAIN) => return Ok(None),
            Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
}

/// Sends without waiting; `None` if the socket has no room.
fn send(socket: &Socket, bytes: &[u8]) -> io::Result<Option<usize>> {
    loop {
        match rustix::net::send(socket, bytes, SendFlags::DONTWAIT | SendFlags::NOSIGNAL) {
            Ok(count) => return Ok(Some(count)),
            Err(Errno::AGAIN) => return Ok(None),
            Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
}
