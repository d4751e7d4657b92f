//! Whether a request comes directly from the node's own machine.
//!
//! A loopback address alone does not show that: a reverse proxy has one too, and so does a browser
//! whose page has pointed its own host name at it (DNS rebinding).

use crate::message::Request;
use std::net::IpAddr;

/// Headers that only a proxy adds, besides those that begin with [`FORWARDED_PREFIX`].
const PROXY_HEADERS: [&str; 3] = ["forwarded", "via", "x-real-ip"];
const FORWARDED_PREFIX: &str = "x-forwarded-";

/// Whether the client has a loopback address, has asked for one, and is no proxy.
pub(super) fn is_direct(request: &Request) -> bool {
    // By default nginx adds no header and replaces `Host`. Only its HTTP/1.0 gives it away.
    request.peer.is_some_and(|peer| peer.ip().to_canonical().is_loopback())
        && !request.is_http_1_0
        && request.headers.iter().all(|(name, value)| {
            if name.eq_ignore_ascii_case("host") { is_own_host(value) } else { !is_of_proxy(name) }
        })
}

fn is_of_proxy(name: &str) -> bool {
    let prefix = name.get(..FORWARDED_PREFIX.len()).unwrap_or_default();
    prefix.eq_ignore_ascii_case(FORWARDED_PREFIX)
        || PROXY_HEADERS.iter().any(|known| name.eq_ignore_ascii_case(known))
}

/// Whether the value of a `Host` header names this machine, whatever DNS says. Any port counts,
/// since that of an SSH tunnel or of `kubectl port-forward` differs from the node's.
fn is_own_host(host: &str) -> bool {
    let name = match host.strip_prefix('[') {
        Some(rest) => rest.split_once(']').map_or("", |(address, _)| address),
        None => host.split_once(':').map_or(host, |(name, _)| name),
    };
    let is_own_address = |ip: IpAddr| ip.to_canonical().is_loopback() || ip.is_unspecified();
    name.eq_ignore_ascii_case("localhost") || name.parse().is_ok_and(is_own_address)
}
