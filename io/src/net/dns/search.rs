//! One lookup: the sources of `nsswitch.conf`, the domains of the search list, and the servers.

use std::cell::{Cell, RefCell};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::pin::pin;
use std::time::Duration;

use super::config::{Config, Source};
use super::exchange::{self, Response, Transport};
use super::{LookupError, Record, RecordType};
use crate::task::{Either, race};
use crate::{external, time};

/// The most threads that may wait in the C library's resolver at the same time.
pub(super) const SYSTEM_LOOKUPS_MAX: usize = 32;
/// How long a caller waits for the C library's resolver. A call that takes longer keeps its slot
/// until it returns.
const SYSTEM_TIMEOUT: Duration = Duration::from_secs(60);
/// How long to wait for the AAAA response once the A response has arrived. Some firewalls drop AAAA
/// requests.
const AAAA_WAIT: Duration = Duration::from_millis(300);
const NAME_BYTES_MAX: usize = 253;
const LABEL_BYTES_MAX: usize = 63;

/// A semaphore for all cores: a channel that holds the free slots.
pub(super) struct Slots {
    release: flume::Sender<()>,
    free: flume::Receiver<()>,
}

struct Slot(flume::Sender<()>);

impl Slots {
    pub(super) fn new(count: usize) -> Self {
        let (release, free) = flume::bounded(count);
        (0..count).for_each(|_| drop(Slot(release.clone())));
        Self { release, free }
    }

    async fn acquire(&self) -> Slot {
        self.free.recv_async().await.expect("the slots have a sender");
        Slot(self.release.clone())
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        // Return the permit to its semaphore. This fails only if the semaphore was dropped.
        let _ = self.0.try_send(());
    }
}

/// The result of a search. If `records` and `failures` are both empty, the name has no records of
/// the requested types.
#[derive(Debug, Default)]
pub(super) struct Found {
    pub records: Vec<Record>,
    pub failures: Vec<(RecordType, LookupError)>,
    /// Where the records were found; `None` unless they are from DNS.
    pub origin: Option<Origin>,
}

/// Where a lookup has found records.
#[derive(Clone, Debug)]
pub(super) struct Origin {
    /// The fully qualified name, including the search domain.
    name: String,
    server: SocketAddr,
}

impl Found {
    /// Whether every failure is an error response of a server, such as SERVFAIL or REFUSED.
    fn is_rejected(&self) -> bool {
        self.failures.iter().all(|(_, why)| matches!(why, LookupError::Rejected { .. }))
    }

    pub(super) fn failed(types: &[RecordType], why: &LookupError) -> Self {
        Self { failures: types.iter().map(|of| (*of, why.clone())).collect(), ..Self::default() }
    }
}

pub(super) struct Search<'a> {
    pub config: &'a Config,
    /// The name to look up, in lower case. With a final dot, the search domains are not tried.
    pub name: &'a str,
    /// Where the last successful DNS lookup of this name found its records.
    pub origin: Option<&'a Origin>,
    /// One record type for service discovery, or A and AAAA for a connection.
    pub types: &'a [RecordType],
    pub dns: &'a Slots,
    pub system: &'a Slots,
}

/// What one lookup has learned about the servers.
struct Servers {
    /// The order in which the servers are asked.
    order: RefCell<Vec<SocketAddr>>,
    /// The last server that has responded with records.
    with_records: Cell<Option<SocketAddr>>,
}

impl Search<'_> {
    pub(super) async fn run(&self) -> Found {
        if !matches!(self.types[0], RecordType::A | RecordType::Aaaa) {
            return self.in_dns().await;
        }

        let name = self.name.strip_suffix('.').unwrap_or(self.name);
        if let Ok(address) = name.parse() {
            return self.with_addresses(&[address]);
        }
        // RFC 6761 reserves this name for loopback, and a container image may have no hosts file.
        if name == "localhost" {
            let loopback = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
            return self.with_addresses(self.config.hosts.get(name).map_or(&loopback, |of| of));
        }
        // Leave short forms of addresses to the C library, which reads 127.1 as 127.0.0.1.
        if name.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') {
            return self.in_system().await;
        }

        // Service discovery asks DNS first. The hosts file usually has the machine's own name,
        // which would hide the DNS records of that name.
        let mut sources = self.config.sources.clone();
        sources.sort_by_key(|source| self.is_for_discovery() && *source != Source::Dns);

        let mut result = Found::default();
        for source in sources {
            let found = match source {
                Source::Files => match self.config.hosts.get(name) {
                    Some(addresses) => return self.with_addresses(addresses),
                    None => continue,
                },
                Source::Dns => self.in_dns().await,
                Source::System => self.in_system().await,
            };

            // If DNS had the name before and fails now, try no further source. The C library would
            // go on to other search domains, and could return the addresses of another host.
            let is_outage = self.origin.is_some() && !found.failures.is_empty();
            if !found.records.is_empty() || is_outage {
                return found;
            }
            if result.failures.is_empty() {
                result = found;
            }
        }
        result
    }

    const fn is_for_discovery(&self) -> bool {
        self.types.len() == 1
    }

    fn with_addresses(&self, addresses: &[IpAddr]) -> Found {
        let records = addresses.iter().map(|address| Record::Address(*address));
        let records = records.filter(|record| self.types.contains(&record.record_type()));
        Found { records: records.collect(), ..Found::default() }
    }

    /// Asks the C library, for sources such as mDNS. Its errors do not distinguish a missing name
    /// from a failure, so all count as a missing name. The result is a failure only if the call
    /// cannot be completed, as on a timeout.
    async fn in_system(&self) -> Found {
        let name = self.name.to_owned();
        let slot = self.system.acquire().await;
        let resolve = move || {
            let _slot = slot;
            let found = (name.as_str(), 0).to_socket_addrs().into_iter().flatten();
            Vec::from_iter(found.map(|address| address.ip()))
        };

        let subject = format!("the addresses of {} from the system's resolver", self.name);
        match external::run(&subject, SYSTEM_TIMEOUT, resolve).await {
            Ok(addresses) => self.with_addresses(&addresses),
            Err(why) => Found::failed(self.types, &LookupError::System(why.to_string())),
        }
    }

    /// Tries the name in each search domain, and returns the records of the first domain that has
    /// any. If no domain has records, the result is either "no records" or a failure:
    ///
    /// - If the name had records before, the domain that had them decides. If that domain fails,
    ///   the lookup fails at once, since a later domain could return another host: after a timeout
    ///   for `db.a.com`, `db.b.com` is not tried. If that domain says that the records are gone,
    ///   failures in other domains are ignored.
    /// - Otherwise a failure in any domain makes the lookup fail, unless a server has said for an
    ///   earlier domain that the name exists with other record types only.
    async fn in_dns(&self) -> Found {
        let _slot = self.dns.acquire().await;
        let servers = Servers {
            order: RefCell::new(self.config.resolv.servers_in_order()),
            with_records: Cell::new(None),
        };

        let mut failures = Vec::new();
        let mut is_decided = false;
        let mut is_missing_in_a_domain = false;
        for name in self.config.resolv.names_to_try(self.name).filter(|name| is_valid(name)) {
            let mut found = Found::default();
            let mut is_missing = false;
            for (record_type, response) in self.ask_all_types(&servers, &name).await {
                match response {
                    Ok(Response::Records(records)) => found.records.extend(records),
                    // Believe NXDOMAIN only for the first type: some servers send it for every AAAA
                    // request (RFC 4074, section 4.2).
                    Ok(Response::NoSuchName) => is_missing |= record_type == self.types[0],
                    Err(why) => found.failures.push((record_type, why)),
                }
            }

            if !found.records.is_empty() {
                let origin = servers.with_records.get().map(|server| Origin { name, server });
                return Found { origin, ..found };
            }

            if self.origin.is_some_and(|origin| origin.name == name) {
                if !is_missing && !found.failures.is_empty() {
                    return found;
                }
                is_decided = true;
                failures.clear();
                continue;
            }

            // systemd-resolved refuses every name without a dot. If a search domain has already
            // said that the name is missing, count that refusal as missing too, not as a failure.
            is_missing |= is_missing_in_a_domain && !name.contains('.') && found.is_rejected();
            is_missing_in_a_domain |= is_missing;
            if !is_missing && !is_decided && failures.is_empty() {
                is_decided = found.failures.is_empty();
                failures = found.failures;
            }
        }
        Found { failures, ..Found::default() }
    }

    async fn ask_all_types(
        &self,
        servers: &Servers,
        name: &str,
    ) -> Vec<(RecordType, Result<Response, LookupError>)> {
        let ask = |record_type| Box::pin(self.ask(servers, name, record_type));
        if self.is_for_discovery() || self.config.resolv.skips_aaaa {
            return vec![(self.types[0], ask(self.types[0]).await)];
        }

        let mut asking_a = pin!(ask(RecordType::A));
        let mut asking_aaaa = pin!(ask(RecordType::Aaaa));
        let (a, aaaa) = match race(asking_a.as_mut(), asking_aaaa.as_mut()).await {
            Either::Right(aaaa) => (asking_a.await, aaaa),
            Either::Left(Ok(a)) if a != Response::Records(Vec::new()) => {
                let aaaa = time::timeout(AAAA_WAIT, asking_aaaa).await;
                (Ok(a), aaaa.unwrap_or(Err(LookupError::Unfinished(AAAA_WAIT))))
            }
            Either::Left(a) => (a, asking_aaaa.await),
        };
        vec![(RecordType::A, a), (RecordType::Aaaa, aaaa)]
    }

    /// Asks the servers one after the other, and returns the first valid response. But if the name
    /// had records before, only the server that returned them can say that they are gone. Another
    /// server, such as a public fallback, may just not know internal names.
    async fn ask(
        &self,
        servers: &Servers,
        name: &str,
        record_type: RecordType,
    ) -> Result<Response, LookupError> {
        let resolv = &self.config.resolv;
        let order = servers.order.borrow().repeat(resolv.attempts);
        let origin = self.origin.filter(|of| of.name == name && order.contains(&of.server));
        // Discovery always uses EDNS, since its responses are large. Other lookups use EDNS only if
        // resolv.conf says so, as in glibc, because some servers fail on it.
        let has_edns = self.is_for_discovery() || resolv.has_edns;
        let transport = Transport { has_edns, requires_tcp: resolv.requires_tcp };

        let mut failure = None;
        for server in order {
            let response = exchange::ask(server, name, record_type, transport);
            let response = time::timeout(resolv.timeout, response).await;
            match response.unwrap_or(Err(LookupError::Timeout(server))) {
                Ok(Response::Records(all)) if !all.is_empty() => {
                    servers.with_records.set(Some(server));
                    return Ok(Response::Records(all));
                }
                Ok(_) if origin.is_some_and(|origin| origin.server != server) => {}
                Ok(response) => return Ok(response),
                Err(why @ LookupError::Timeout(_)) => {
                    // Move the silent server to the end, so that the remaining search domains of
                    // this lookup do not wait for it first.
                    servers.order.borrow_mut().sort_by_key(|other| *other == server);
                    failure.get_or_insert(why);
                }
                Err(why) => failure = Some(why),
            }
        }
        Err(failure.expect("a server whose response would count has failed"))
    }
}

/// Whether the name is within the length limits of DNS (RFC 1035, section 2.3.4).
fn is_valid(name: &str) -> bool {
    name.len() <= NAME_BYTES_MAX
        && name.split('.').all(|label| (1..=LABEL_BYTES_MAX).contains(&label.len()))
}
