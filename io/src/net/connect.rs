//! Connecting to other machines: names, several addresses, a deadline, TLS.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use super::dns::Resolved;
use super::tcp::AbortHandle;
use super::tls::Connector;
use super::tls::connector::{HandshakeError, is_untrusted};
use super::{TcpStream, dns};
use crate::task::spawn;
use crate::time::{self, Monotonic};

/// Connects to `to`, written as `HOST:PORT`, within `most`. The addresses of a name are tried one
/// after the other, each with its share of the time. With `tls`, the stream is encrypted. The
/// simulated world has no TLS.
///
/// # Errors
/// The last address's error, `TimedOut`, or that of the resolver or of the handshake. Each names
/// `to`.
pub async fn connect(to: &str, tls: Option<&Connector>, most: Duration) -> io::Result<TcpStream> {
    Rotation::default().connect(to, tls, most).await
}

/// Rotates through the addresses of one name. A server that hangs still accepts connections, so a
/// client that reconnects starts with another address, unless it has called [`Self::keep_last`].
#[derive(Debug, Default)]
pub struct Rotation {
    /// The addresses of the last lookup, the least recently tried one first.
    addresses: Vec<SocketAddr>,
    /// The address that the next connection starts with.
    kept: Option<SocketAddr>,
}

impl Rotation {
    /// Like [`connect`], starting with the address that was tried least recently.
    pub async fn connect(
        &mut self,
        to: &str,
        tls: Option<&Connector>,
        most: Duration,
    ) -> io::Result<TcpStream> {
        let deadline = time::now().plus(most);
        let late = || io::Error::new(io::ErrorKind::TimedOut, format!("{to} does not respond"));
        let Resolved { addresses, unconfirmed } = dns::resolve(to, most).await?;
        self.update(addresses);

        let mut last = late();
        for untried in (1..=self.addresses.len()).rev() {
            let share = left(deadline) / u32::try_from(untried).unwrap_or(u32::MAX);
            let address = self.take_turn();
            match time::timeout(share, TcpStream::connect(address)).await {
                Ok(Ok(stream)) => {
                    stream.set_nodelay(true)?;
                    secure(&stream, to, tls, deadline).await?;
                    if let Some(name) = unconfirmed {
                        spawn(close_if_moved(stream.ending(), name, address.ip()));
                    }
                    return Ok(stream);
                }
                Ok(Err(error)) => last = error,
                Err(_) => last = late(),
            }
        }

        Err(last)
    }

    /// Makes the next connection start with the most recently tried address. Call this when that
    /// server has responded.
    pub fn keep_last(&mut self) {
        self.kept = self.addresses.last().copied();
    }

    /// Whether the name stands for several servers. One IPv4 and one IPv6 address are one server.
    pub fn has_several(&self) -> bool {
        let v4 = self.addresses.iter().filter(|addr| addr.is_ipv4()).count();
        v4.max(self.addresses.len() - v4) > 1
    }

    /// Replaces the addresses by those of a new lookup. The address that [`Self::keep_last`] has
    /// marked as working comes first, then new addresses, then known addresses in their previous
    /// order. The lookup's own order applies only to new addresses, since DNS servers shuffle it.
    fn update(&mut self, mut resolved: Vec<SocketAddr>) {
        let kept = self.kept.take();
        let position = |addr: &SocketAddr| self.addresses.iter().position(|known| known == addr);
        resolved.sort_by_key(|addr| (Some(*addr) != kept, position(addr)));
        self.addresses = resolved;
    }

    fn take_turn(&mut self) -> SocketAddr {
        let next = self.addresses[0];
        self.addresses.rotate_left(1);
        next
    }
}

/// Closes a connection that was made to the cached address `ip`, if a later lookup shows that
/// `name` no longer has that address. The address may belong to another host by now.
async fn close_if_moved(connection: AbortHandle, name: String, ip: IpAddr) {
    if dns::has_lost(&name, ip, || connection.is_open()).await {
        connection.end();
    }
}

fn left(deadline: Monotonic) -> Duration {
    deadline.since(time::now())
}

/// Performs the TLS handshake with the server `to` on `stream`, by `deadline`. Does nothing if
/// `tls` is `None`.
///
/// # Errors
/// The handshake's error, which names `to`.
pub async fn secure(
    stream: &TcpStream,
    to: &str,
    tls: Option<&Connector>,
    deadline: Monotonic,
) -> io::Result<()> {
    let Some(tls) = tls else { return Ok(()) };
    #[cfg(debug_assertions)]
    if crate::sim::current().is_some() {
        return Ok(());
    }

    let host = to.rsplit_once(':').map_or(to, |(host, _)| host);
    let context = |error: io::Error| {
        let why = format!("the TLS handshake with {to} failed: {error}");
        io::Error::new(error.kind(), HandshakeError { why, is_untrusted: is_untrusted(&error) })
    };
    match time::timeout(left(deadline), tls.handshake(stream, host)).await {
        Ok(handshake_done) => handshake_done.map_err(context),
        Err(elapsed) => Err(context(io::Error::new(io::ErrorKind::TimedOut, elapsed))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_address_has_its_turn_however_lookups_are_ordered() {
        let mut rotation = Rotation::default();
        let mut next = |ports: &[u16]| {
            let addr = |port: &u16| SocketAddr::from(([127, 0, 0, 1], *port));
            rotation.update(ports.iter().map(addr).collect());
            rotation.take_turn().port()
        };
        let lookups: [&[u16]; 6] =
            [&[1, 2, 3], &[1, 3, 2], &[2, 1, 3], &[3, 2, 1], &[1, 2, 4], &[1, 2, 4]];
        assert_eq!(lookups.map(&mut next), [1, 2, 3, 1, 4, 2]);
        assert!(rotation.has_several());

        rotation.update(vec!["[::1]:1".parse().unwrap(), "127.0.0.1:1".parse().unwrap()]);
        assert!(!rotation.has_several());
    }

    #[test]
    fn a_kept_address_comes_first_once_even_before_a_new_one() {
        let all = [1, 2, 3].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        let mut rotation = Rotation::default();
        rotation.update(all[..2].to_vec());
        rotation.take_turn();
        rotation.keep_last();

        let mut next = || {
            rotation.update(all.to_vec());
            rotation.take_turn().port()
        };
        assert_eq!([next(), next(), next()], [1, 3, 2]);
    }
}
