//! Which proxy a request goes through, by the variables that curl and the AWS CLI read.
//!
//! ureq's own choice ignores the scheme of the request, and reads `NO_PROXY` more narrowly.

use crate::Env;
use crate::error::{AwsConfigError, RequestError};
use std::net::IpAddr;
use ureq::http::Uri;
use ureq::{Proxy, ProxyProtocol};

/// The variable that names the proxy for requests to `url`, with its value. A server on this
/// machine is reached directly.
pub fn proxy_variable(url: &str, env: Env<'_>) -> Option<(String, String)> {
    variable_for(&url.parse().ok().filter(|url| !is_local(url))?, env)
}

pub(crate) fn is_local(url: &Uri) -> bool {
    let host = host_of(url);
    host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
}

fn host_of(url: &Uri) -> String {
    url.host().unwrap_or_default().trim_matches(['[', ']']).to_lowercase()
}

fn variable_for(url: &Uri, env: Env<'_>) -> Option<(String, String)> {
    let either = |name: &str| {
        let found = |name: String| env(&name).map(|value| (name, value));
        found(name.to_owned()).or_else(|| found(name.to_uppercase()))
    };
    let is_https = url.scheme_str() == Some("https");
    let named = either(if is_https { "https_proxy" } else { "http_proxy" });
    let named = named.or_else(|| either("all_proxy"))?;
    let host = host_of(url);
    let port = url.port_u16().unwrap_or(if is_https { 443 } else { 80 });
    let exceptions = either("no_proxy").map(|(_, list)| list.to_lowercase()).unwrap_or_default();
    let mut exceptions = exceptions.split([',', ' ']).filter(|entry| !entry.is_empty());
    (!exceptions.any(|entry| covers(entry, host.trim_end_matches('.'), port))).then_some(named)
}

/// The proxy for requests to `url`, if any.
pub(crate) fn proxy_for(url: &Uri, env: Env<'_>) -> Result<Option<Proxy>, RequestError> {
    let Some((variable, address)) = variable_for(url, env) else { return Ok(None) };
    let is_http =
        |proxy: &Proxy| matches!(proxy.protocol(), ProxyProtocol::Http | ProxyProtocol::Https);
    let wrong = || AwsConfigError::BadProxy { variable, host: host_of(url) }.into();
    Proxy::new(&address).ok().filter(is_http).map(Some).ok_or_else(wrong)
}

/// Whether an entry of `NO_PROXY` stands for this host and port.
fn covers(entry: &str, host: &str, port: u16) -> bool {
    if let Some((network, bits)) = entry.split_once('/') {
        return is_in_network(host, network, bits).unwrap_or(false);
    }

    // A bare IPv6 address has colons, too.
    let with_port = entry.rsplit_once(':').filter(|_| entry.parse::<IpAddr>().is_err());
    let name = match with_port.and_then(|(name, only)| Some((name, only.parse::<u16>().ok()?))) {
        Some((_, only)) if only != port => return false,
        Some((name, _)) => name,
        None => entry,
    };
    let domain = name.trim_matches(['[', ']']).trim_start_matches('*').trim_matches('.');
    match host.parse::<IpAddr>() {
        _ if name == "*" => true,
        Ok(address) => domain.parse() == Ok(address),
        Err(_) => host.strip_suffix(domain).is_some_and(|sub| sub.is_empty() || sub.ends_with('.')),
    }
}

fn is_in_network(host: &str, network: &str, bits: &str) -> Option<bool> {
    let same_bits = match (host.parse().ok()?, network.parse().ok()?) {
        (IpAddr::V4(a), IpAddr::V4(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
        (IpAddr::V6(a), IpAddr::V6(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
        _ => return None,
    };
    Some(same_bits >= bits.parse().ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(url: &str, variables: &[(&str, &str)]) -> Result<Option<String>, RequestError> {
        let env = |name: &str| variables.iter().find(|one| one.0 == name).map(|one| one.1.into());
        Ok(proxy_for(&url.parse().unwrap(), &env)?.map(|proxy| proxy.host().to_owned()))
    }

    #[test]
    fn each_scheme_has_its_variable() {
        let all = [("HTTPS_PROXY", "secure:1"), ("http_proxy", "plain:1"), ("ALL_PROXY", "any:1")];
        assert_eq!(chosen("https://s3.test", &all).unwrap().unwrap(), "secure");
        assert_eq!(chosen("http://s3.test", &all).unwrap().unwrap(), "plain");
        assert_eq!(chosen("http://s3.test", &all[..1]).unwrap(), None);
        assert_eq!(chosen("https://s3.test", &all[1..]).unwrap().unwrap(), "any");
        let message = chosen("http://s3.test", &[("ALL_PROXY", "socks5://me:hunter2@any:1")]);
        let message = message.unwrap_err().to_string();
        assert!(message.contains("ALL_PROXY") && !message.contains("hunter2"), "{message}");
    }

    #[test]
    fn exceptions_are_domains_addresses_and_networks() {
        for (host, list, is_direct) in [
            ("s3.corp.test", "other, corp.test", true),
            ("s3.corp.test", ".CORP.test", true),
            ("s3.corp.test", "*.corp.test", true),
            ("s3.corp.test", "*", true),
            ("s3.corp.test", "orp.test,,", false),
            ("s3.corp.test:9000", "s3.corp.test:9000", true),
            ("s3.corp.test:9000", "s3.corp.test:80", false),
            ("127.1.2.3", "127.0.0.0/8", true),
            ("127.1.2.3", "127.0.0.0/16 2.3", false),
            ("[::1]:9000", "::1", true),
            ("[::1]:9000", "[::1]:9000", true),
        ] {
            let found =
                chosen(&format!("http://{host}"), &[("http_proxy", "p"), ("NO_PROXY", list)]);
            assert_eq!(found.unwrap().is_none(), is_direct, "{host} with {list}");
        }
    }
}
