//! The blocking HTTP client: for the credentials of S3, and for commands.

use crate::Env;
use crate::error::RequestError;
use crate::proxy::{is_local, proxy_for};
use crate::tls::TlsConnector;
use m3_io::net::tls::client::Client;
use rustls::crypto::CryptoProvider;
use std::sync::Arc;
use std::time::Duration;
use ureq::tls::TlsConfig;
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{ConnectProxyConnector, Connector, TcpConnector};
use ureq::{Agent, Proxy};

/// The idle timeout of a connection.
pub const SILENCE_MAX: Duration = Duration::from_secs(60);
const CONNECT_MAX: Duration = Duration::from_secs(10);

/// An agent for the server at `url`, through the proxy that the environment names for it. A server
/// on this machine is reached directly.
pub fn agent_for(url: &str, tls: Option<Client>, env: Env<'_>) -> Result<Agent, RequestError> {
    let remote = url.parse().ok().filter(|url| !is_local(url));
    let proxy = remote.map(|url| proxy_for(&url, env)).transpose()?.flatten();
    Ok(agent(tls, proxy, SILENCE_MAX))
}

/// An agent that times out after `silence_max` without a byte. Without `tls` it trusts the
/// authorities that browsers trust.
pub fn agent(tls: Option<Client>, proxy: Option<Proxy>, silence_max: Duration) -> Agent {
    let built_in = TlsConfig::builder().unversioned_rustls_crypto_provider(Arc::new(provider()));
    let config = Agent::config_builder()
        .http_status_as_error(false)
        .max_redirects(0)
        .max_redirects_will_error(false)
        .timeout_connect(Some(CONNECT_MAX.min(silence_max)))
        .timeout_recv_response(Some(silence_max))
        .timeout_per_read(Some(silence_max))
        .timeout_per_write(Some(silence_max))
        .tls_config(built_in.build())
        .proxy(proxy)
        .build();

    let Some(client) = tls else { return config.new_agent() };
    let connector = ().chain(ConnectProxyConnector::default()).chain(TcpConnector::default());
    Agent::with_parts(config, connector.chain(TlsConnector(client)), DefaultResolver::default())
}

#[expect(deprecated, reason = "what has post-quantum curves needs more to build than a C compiler")]
fn provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}
