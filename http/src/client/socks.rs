//! Opens a connection through a SOCKS5 proxy (RFC 1928), with a password if it has one (RFC 1929).
//!
//! The proxy resolves the server's name, as it does for Go.

use super::Url;
use m3_io::net::TcpStream;
use std::io;
use std::net::IpAddr;

const VERSION: u8 = 5;
const NO_AUTHENTICATION: u8 = 0;
const BY_PASSWORD: u8 = 2;
const PASSWORD_VERSION: u8 = 1;
const CONNECT: u8 = 1;
const IPV4: u8 = 1;
const NAME: u8 = 3;
const IPV6: u8 = 4;

#[derive(Debug, thiserror::Error)]
pub enum SocksError {
    #[error("the connection failed: {0}")]
    Connection(#[from] io::Error),
    #[error("it does not speak SOCKS5")]
    Protocol,
    #[error("it needs another user name and password in its URL")]
    Login,
    #[error("a host name, a user name and a password can have at most 255 bytes")]
    TooLong,
    #[error("it has not connected to the server: {}", reason(*.0))]
    Rejected(u8),
}

const fn reason(code: u8) -> &'static str {
    match code {
        2 => "its rules do not allow that",
        3 | 4 => "no route to the host",
        5 => "connection refused",
        6 => "timed out",
        _ => "general failure",
    }
}

/// Has the `proxy` at the other end of `stream` connect it to `server`.
pub(super) async fn connect(
    stream: &TcpStream,
    proxy: &Url,
    server: &Url,
) -> Result<(), SocksError> {
    log_in(stream, proxy.login.as_deref()).await?;

    let mut request = vec![VERSION, CONNECT, 0];
    match server.host().trim_matches(['[', ']']).parse() {
        Ok(IpAddr::V4(address)) => request.extend([IPV4].into_iter().chain(address.octets())),
        Ok(IpAddr::V6(address)) => request.extend([IPV6].into_iter().chain(address.octets())),
        Err(_) => {
            request.push(NAME);
            push_text(&mut request, server.host())?;
        }
    }
    request.extend(server.port().to_be_bytes());
    stream.write_all(request).await.0?;

    // The response ends with an address and a port, which are of no use to a client.
    let address_bytes = match receive(stream, 4).await?[..] {
        [VERSION, 0, _, IPV4] => 4,
        [VERSION, 0, _, IPV6] => 16,
        [VERSION, 0, _, NAME] => usize::from(receive(stream, 1).await?[0]),
        [VERSION, code @ 1..=u8::MAX, ..] => return Err(SocksError::Rejected(code)),
        _ => return Err(SocksError::Protocol),
    };
    receive(stream, address_bytes + 2).await?;
    Ok(())
}

async fn log_in(stream: &TcpStream, login: Option<&str>) -> Result<(), SocksError> {
    let greeting = match login {
        Some(_) => vec![VERSION, 2, NO_AUTHENTICATION, BY_PASSWORD],
        None => vec![VERSION, 1, NO_AUTHENTICATION],
    };
    stream.write_all(greeting).await.0?;

    let login = login.and_then(|login| login.split_once(':'));
    let (user, password) = match (&receive(stream, 2).await?[..], login) {
        ([VERSION, NO_AUTHENTICATION], _) => return Ok(()),
        ([VERSION, BY_PASSWORD], Some(login)) => login,
        ([VERSION, _], _) => return Err(SocksError::Login),
        _ => return Err(SocksError::Protocol),
    };

    let mut request = vec![PASSWORD_VERSION];
    push_text(&mut request, user)?;
    push_text(&mut request, password)?;
    stream.write_all(request).await.0?;
    match receive(stream, 2).await?[..] {
        [_, 0] => Ok(()),
        _ => Err(SocksError::Login),
    }
}

fn push_text(out: &mut Vec<u8>, text: &str) -> Result<(), SocksError> {
    out.push(u8::try_from(text.len()).map_err(|_| SocksError::TooLong)?);
    out.extend_from_slice(text.as_bytes());
    Ok(())
}

/// Reads exactly `len` bytes.
async fn receive(stream: &TcpStream, len: usize) -> io::Result<Vec<u8>> {
    let mut all = Vec::new();
    while all.len() < len {
        let (read, piece) = stream.read(Vec::with_capacity(len - all.len())).await;
        if read? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        all.extend(piece);
    }
    Ok(all)
}
