//! A plain stream over one with TLS, so that a tunnel through a proxy with TLS can have its own.

use std::io;

use socket2::{Domain, Socket, Type};

use super::{StreamBackend, TcpStream};
use crate::{race, try_spawn};

/// Bytes that are copied at once.
const PIECE_BYTES: usize = 64 << 10;

impl TcpStream {
    /// A stream without TLS that carries the plaintext of this one. A session works on a socket, so
    /// a task copies between this stream and a local pair of them, until either is closed.
    ///
    /// # Errors
    /// The operating system's error, or there are too many tasks.
    pub fn into_plain(self) -> io::Result<TcpStream> {
        if self.shared.tls.get().is_none() {
            return Ok(self);
        }

        let attach = |socket: Socket| {
            socket.set_nonblocking(true)?;
            let inner = compio::net::TcpStream::from_std(socket.into())?;
            io::Result::Ok(TcpStream::new(StreamBackend::Real(inner), None))
        };
        let (near, far) = Socket::pair(Domain::UNIX, Type::STREAM, None)?;
        let near = attach(near)?;
        let far = attach(far)?;

        let relay = async move {
            race(copy(&self, &far), copy(&far, &self)).await;
        };
        try_spawn(relay).map_err(io::Error::other)?;
        Ok(near)
    }
}

/// Copies until the end or an error, which the user of the plain stream sees as its end.
async fn copy(from: &TcpStream, to: &TcpStream) -> io::Result<()> {
    let mut buffer = Vec::with_capacity(PIECE_BYTES);
    loop {
        buffer.clear();
        let (read, piece) = from.read(buffer).await;
        if read? == 0 {
            return Ok(());
        }

        let (written, emptied) = to.write_all(piece).await;
        written?;
        buffer = emptied;
    }
}
