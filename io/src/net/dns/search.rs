//! One lookup: the sources of `nsswitch.conf`, the domains of the search list, and the servers.

use std::cell::RefCell;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::pin::pin;
use std::time::Duration;

use super::config::{Config, Source};
use super::exchange::{self, Response};
use super::{LookupError, Record, RecordType};
use crate::task::{Either, race};
use crate::{external, time};

/// The threads that wait in the C library's resolver at the same time.
pub(super) const SYSTEM_LOOKUPS_MAX: usize = 32;
/// How long such a lookup may take. It keeps its slot until it returns.
const SYSTEM_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the response for AAAA may take after that for A. Some firewalls drop its request.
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
        // This fails only if the slots are gone.
        let _ = self.0.try_send(());
    }
}

/// The result of a search. Without records and failures, the name has no such records.
#[derive(Debug, Default)]
pub(super) struct Found {
    pub records: Vec<Record>,
    pub failures: Vec<(RecordType, LookupError)>,
}

impl Found {
    pub(super) fn failed(types: &[RecordType], why: &LookupError) -> Self {
        Self { records: Vec::new(), failures: types.iter().map(|of| (*of, why.clone())).collect() }
    }
}

pub(super) struct Search<'a> {
    pub config: &'a Config,
    /// In lower case. With a final dot it is not searched in other domains.
    pub name: &'a str,
    /// One type, or A and AAAA.
    pub types: &'a [RecordType],
    pub dns: &'a Slots,
    pub system: &'a Slots,
}

/// The order in which servers are asked.
type Servers = RefCell<Vec<SocketAddr>>;

impl Search<'_> {
    pub(super) async fn run(&self) -> Found {
        if !matches!(self.types[0], RecordType::A | RecordType::Aaaa) {
            return self.in_dns().await;
        }

        let name = self.name.strip_suffix('.').unwrap_or(self.name);
        if let Ok(address) = name.parse() {
            return self.with_addresses(&[address]);
        }
        // RFC 6761 reserves the name, and an image may have no hosts file.
        if name == "localhost" {
            let loopback = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
            return self.with_addresses(self.config.hosts.get(name).map_or(&loopback, |of| of));
        }
        // The C library takes these for addresses: 127.1 is 127.0.0.1.
        if name.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') {
            return self.in_system().await;
        }

        let mut result = Found::default();
        for source in &self.config.sources {
            let found = match source {
                Source::Files => match self.config.hosts.get(name) {
                    Some(addresses) => return self.with_addresses(addresses),
                    None => continue,
                },
                Source::Dns => self.in_dns().await,
                Source::System => self.in_system().await,
            };
            if !found.records.is_empty() {
                return found;
            }
            if result.failures.is_empty() {
                result = found;
            }
        }
        result
    }

    fn with_addresses(&self, addresses: &[IpAddr]) -> Found {
        let records = addresses.iter().map(|address| Record::Address(*address));
        let records = records.filter(|record| self.types.contains(&record.record_type()));
        Found { records: records.collect(), failures: Vec::new() }
    }

    /// Asks the C library, for sources such as mDNS. Its errors do not tell a missing name from a
    /// failure, so they count as a missing name, and the result of DNS decides.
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

    /// The first domain with records wins. Otherwise a failure in any domain leaves the result
    /// open, unless a server has said before that the name exists with other records only.
    async fn in_dns(&self) -> Found {
        let _slot = self.dns.acquire().await;
        let servers = Servers::new(self.config.resolv.servers_in_order());

        let mut failures = Vec::new();
        let mut exists = false;
        for name in self.config.resolv.names_to_try(self.name).filter(|name| is_valid(name)) {
            let mut found = Found::default();
            let mut is_missing = false;
            for (record_type, response) in self.ask_all_types(&servers, &name).await {
                match response {
                    Ok(Response::Records(records)) => found.records.extend(records),
                    Ok(Response::NoSuchName) => is_missing = true,
                    Err(why) => found.failures.push((record_type, why)),
                }
            }

            if !found.records.is_empty() {
                return found;
            }
            if !is_missing && !exists && failures.is_empty() {
                exists = found.failures.is_empty();
                failures = found.failures;
            }
        }
        Found { records: Vec::new(), failures }
    }

    async fn ask_all_types(
        &self,
        servers: &Servers,
        name: &str,
    ) -> Vec<(RecordType, Result<Response, LookupError>)> {
        let ask = |record_type| Box::pin(self.ask(servers, name, record_type));
        if self.types.len() == 1 || self.config.resolv.skips_aaaa {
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

    async fn ask(
        &self,
        servers: &Servers,
        name: &str,
        record_type: RecordType,
    ) -> Result<Response, LookupError> {
        let resolv = &self.config.resolv;
        let order = servers.borrow().repeat(resolv.attempts);

        let mut failure = None;
        for server in order {
            let response = exchange::ask(server, name, record_type, resolv.requires_tcp);
            match time::timeout(resolv.timeout, response).await {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(why)) => failure = Some(why),
                Err(_) => {
                    // The remaining domains of this lookup do not wait for that server again.
                    servers.borrow_mut().sort_by_key(|other| *other == server);
                    failure.get_or_insert(LookupError::Timeout(server));
                }
            }
        }
        Err(failure.expect("there is a server, and at least one attempt"))
    }
}

/// Whether a request can hold the name (RFC 1035, section 2.3.4).
fn is_valid(name: &str) -> bool {
    name.len() <= NAME_BYTES_MAX
        && name.split('.').all(|label| (1..=LABEL_BYTES_MAX).contains(&label.len()))
}
