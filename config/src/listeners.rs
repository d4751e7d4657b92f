//! The addresses on which a node listens.
//!
//! Invariant: an address that is given means what it says. Without one, the API and the port for
//! other nodes are on loopback, and the other ports take the API's hosts.

use super::{Config, ConfigError, values};
use m3_http::api::Listener;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

/// Replaces loopback as the API's default host. A container's image sets it, so that it also holds
/// for a file that is mounted over the image's own.
pub(super) const HOST_VARIABLE: &str = "M3RING_LISTEN_HOST";

/// M3's default port for the HTTP API of a node that only stores.
pub(super) const STORAGE_PORT: u16 = 9002;

pub(super) const API_KEY: &str = "coordinator.listenAddress";
const METRICS_KEY: &str = "coordinator.metrics.prometheus.listenAddress";
const CARBON_KEY: &str = "coordinator.carbon.ingester.listenAddress";
const NODES_KEY: &str = "db.listenAddress";

/// What a listener serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListenerKind {
    Http(Listener),
    /// Carbon's lines, over TCP and UDP.
    Carbon,
    /// Carbon's pickled messages.
    Pickle,
    /// The messages of M3's aggregators.
    M3msg,
    /// StatsD's lines, over TCP and UDP.
    Statsd,
    /// The other nodes of a cluster.
    Nodes,
}

impl ListenerKind {
    pub const API: Self = Self::Http(Listener::Api);

    /// Whether it has a UDP socket too.
    #[must_use]
    pub const fn takes_packets(self) -> bool {
        matches!(self, Self::Carbon | Self::Statsd)
    }

    /// The key of its address, if that has a default.
    const fn key(self) -> Option<&'static str> {
        match self {
            Self::API => Some(API_KEY),
            Self::Http(Listener::Metrics) => Some(METRICS_KEY),
            Self::Carbon => Some(CARBON_KEY),
            Self::Nodes => Some(NODES_KEY),
            _ => None,
        }
    }
}

pub(super) const fn on_loopback(port: u16) -> SocketAddr {
    SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), port)
}

/// Gives the listener of this `kind` another address, with its own port on the host of `beside`,
/// unless that is taken.
fn listen_also_on(
    all: &mut Vec<(ListenerKind, SocketAddr)>,
    kind: ListenerKind,
    mut beside: SocketAddr,
) {
    let Some((_, main)) = all.iter().find(|(own, _)| *own == kind) else { return };
    beside.set_port(main.port());
    if !all.iter().any(|(_, taken)| values::overlap(beside, *taken)) {
        all.push((kind, beside));
    }
}

impl Config {
    /// All listeners. The first of each kind has its main address. With `has_ipv6`, one that is on
    /// loopback by default is there for both address families, since `localhost` may mean either.
    #[must_use]
    pub fn listeners(&self, has_ipv6: bool) -> Vec<(ListenerKind, SocketAddr)> {
        use ListenerKind::Http;
        let of_api = self.api_addresses().map(|addr| (ListenerKind::API, Some(addr)));
        let others = [
            (Http(Listener::Sites), self.sites.listen),
            (Http(Listener::Otlp), self.otlp.grpc_listen),
            (Http(Listener::Metrics), Some(self.metrics_listen)),
            (Http(Listener::Aggregator), self.aggregator_listen),
            (Http(Listener::Probes), self.probes_listen),
            (ListenerKind::Carbon, self.carbon.listen),
            (ListenerKind::Pickle, self.carbon.pickle_listen),
            (ListenerKind::M3msg, self.m3msg.listen),
            (ListenerKind::Statsd, self.statsd.listen),
            (ListenerKind::Nodes, self.address_for_nodes()),
        ];
        let all = of_api.chain(others).filter_map(|(kind, addr)| Some((kind, addr?)));
        let mut all = Vec::from_iter(all);

        let in_ipv6 = [ListenerKind::API, ListenerKind::Nodes];
        for kind in in_ipv6.into_iter().filter(|kind| has_ipv6 && self.has_default_address(*kind)) {
            listen_also_on(&mut all, kind, (Ipv6Addr::LOCALHOST, 0).into());
        }

        let of_api = all.iter().filter(|(kind, _)| *kind == ListenerKind::API);
        let hosts = Vec::from_iter(of_api.map(|(_, addr)| *addr));
        for kind in [Http(Listener::Metrics), ListenerKind::Carbon] {
            for host in hosts.iter().filter(|_| self.has_default_address(kind)) {
                listen_also_on(&mut all, kind, *host);
            }
        }
        all
    }

    /// The addresses of the API, the main one first.
    pub fn api_addresses(&self) -> impl Iterator<Item = SocketAddr> {
        std::iter::once(self.http_listen).chain(self.more_http_listen.iter().copied())
    }

    /// Where the node listens for the other nodes of its cluster. A coordinator only calls them.
    #[must_use]
    pub fn address_for_nodes(&self) -> Option<SocketAddr> {
        (self.discovery.is_cluster() && self.role.has_shards()).then_some(self.node_listen)
    }

    /// Whether no file, flag or variable gives an address for this listener, which has a default.
    #[must_use]
    pub fn has_default_address(&self, kind: ListenerKind) -> bool {
        kind.key().is_some_and(|key| !self.given_addresses.contains(key))
    }

    /// How to open the API to other machines, for messages.
    #[must_use]
    pub fn how_to_open_api(&self) -> String {
        // On a node that only stores, the flag would add the role of a coordinator.
        if self.role.coordinates() || self.http_listen.port() != STORAGE_PORT {
            format!("--http.listen 0.0.0.0:{}", self.http_listen.port())
        } else {
            format!("db: {{httpNodeListenAddress: 0.0.0.0:{STORAGE_PORT}}}")
        }
    }

    /// Sets the hosts of the listeners whose address is not given.
    pub(super) fn apply_default_hosts(
        &mut self,
        env: &impl Fn(&str) -> Option<String>,
    ) -> Result<(), ConfigError> {
        if self.has_default_address(ListenerKind::API) {
            let covers_default = |addr: &&SocketAddr| values::overlap(**addr, self.http_listen);
            if let Some(wider) = self.more_http_listen.iter().find(covers_default) {
                self.http_listen = *wider;
                self.given_addresses.insert(API_KEY);
            } else if let Some(host) = env(HOST_VARIABLE).filter(|host| !host.is_empty()) {
                let ip = host.trim_start_matches('[').trim_end_matches(']').parse();
                self.http_listen.set_ip(ip.map_err(|_| ConfigError::ListenHost(host))?);
                self.given_addresses.insert(API_KEY);
            }
        }

        // An address for all interfaces cannot be added later to one that it covers.
        let widest = self.api_addresses().find(|addr| addr.ip().is_unspecified());
        let api = widest.unwrap_or(self.http_listen);
        let beside_api = |default: SocketAddr| {
            let mut addr = api;
            addr.set_port(default.port());
            addr
        };
        if self.has_default_address(ListenerKind::Http(Listener::Metrics)) {
            self.metrics_listen = beside_api(self.metrics_listen);
        }
        if self.has_default_address(ListenerKind::Carbon) {
            self.carbon.listen = self.carbon.listen.map(beside_api);
        }
        Ok(())
    }

    /// Removes duplicates among the HTTP API's listen addresses, and the listeners for other sites
    /// and for OTLP if the API already listens on their address. Fails if the separate listener for
    /// `/metrics` has one of the API's addresses.
    pub(super) fn merge_listeners(&mut self) -> Result<(), ConfigError> {
        // If listen addresses overlap, the one given last wins, as for any repeated flag.
        let mut api = vec![self.http_listen];
        for addr in self.more_http_listen.iter().rev() {
            if !api.iter().any(|other| values::overlap(*addr, *other)) {
                api.insert(1, *addr);
            }
        }
        self.more_http_listen = api[1..].to_vec();

        let of_api = |addr: SocketAddr| {
            let is_same = |own: &&SocketAddr| {
                own.ip() == addr.ip() || own.ip().is_unspecified() && addr.ip().is_unspecified()
            };
            api.iter().filter(is_same).find(|own| values::overlap(addr, **own)).copied()
        };
        for listen in [&mut self.sites.listen, &mut self.otlp.grpc_listen] {
            listen.take_if(|addr| of_api(*addr).is_some());
        }
        of_api(self.metrics_listen).map_or(Ok(()), |addr| Err(ConfigError::SameAddress(addr)))
    }
}

#[cfg(test)]
mod tests;
