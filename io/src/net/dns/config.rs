//! The system's files about names: resolv.conf(5), hosts(5) and nsswitch.conf(5).
//!
//! As in the C library, a missing file has defaults, and a line that is not understood is ignored.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV6};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::LookupError;
use crate::process_wide::lock;
use crate::time::{self, Monotonic};
use crate::{blocking, external};

/// How long the files are used before they are read again.
const FRESH_FOR: Duration = Duration::from_secs(1);
/// The limit is high because lists of blocked domains make a hosts file large.
const FILE_BYTES_MAX: u64 = 64 << 20;
const PORT: u16 = 53;
/// The limits of resolv.conf(5).
const SERVERS_MAX: usize = 3;
const NDOTS_MAX: usize = 15;
const TIMEOUT_SECONDS_MAX: usize = 30;
const ATTEMPTS_MAX: usize = 5;
/// Whether the C library's resolver can load the modules that `nsswitch.conf` names. A statically
/// linked program cannot do so safely, since the modules need the system's own C library.
const CAN_LOAD_MODULES: bool = !cfg!(target_feature = "crt-static");

/// Where addresses are looked up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    Files,
    Dns,
    /// The C library, for all other sources of `nsswitch.conf`.
    System,
}

#[derive(Debug)]
pub(super) struct Config {
    pub sources: Vec<Source>,
    /// The addresses in `/etc/hosts` by name. Names are in lower case and have no final dot.
    pub hosts: BTreeMap<String, Vec<IpAddr>>,
    pub resolv: ResolvConf,
    texts: Texts,
}

#[derive(Debug, PartialEq, Eq)]
struct Texts {
    nsswitch: String,
    hosts: String,
    /// The text of `resolv.conf`, preceded by a line with the default search domain, and followed
    /// by lines for `LOCALDOMAIN` and `RES_OPTIONS`.
    resolv: String,
}

#[derive(Debug)]
pub(super) struct ResolvConf {
    /// The name servers; never empty.
    servers: Vec<SocketAddr>,
    domains: Vec<String>,
    /// A name with fewer dots than this is tried with the search `domains` before it is tried as
    /// is.
    ndots: usize,
    pub timeout: Duration,
    /// How many times each server is asked; at least 1.
    pub attempts: usize,
    pub requires_tcp: bool,
    pub has_edns: bool,
    pub skips_aaaa: bool,
    /// With the option `rotate`, the number of lookups so far.
    rotation: Option<AtomicUsize>,
}

/// The configuration as it was last read, and when.
#[derive(Default)]
pub(super) struct ConfigCache(Mutex<Option<(Arc<Config>, Monotonic)>>);

impl ConfigCache {
    /// The configuration, read again if it is older than [`FRESH_FOR`]. While the files cannot be
    /// read, the previous configuration is returned.
    pub(super) async fn current(&self) -> Result<Arc<Config>, LookupError> {
        let now = time::now();
        let before = match &mut *lock(&self.0) {
            Some((config, read_at)) if now.since(*read_at) < FRESH_FOR => {
                return Ok(Arc::clone(config));
            }
            // Mark the old configuration as fresh, so that other lookups use it while this call
            // reads the files.
            Some((config, read_at)) => {
                *read_at = now;
                Some(Arc::clone(config))
            }
            None => None,
        };

        let known = before.clone();
        let subject = "/etc/resolv.conf, /etc/hosts and /etc/nsswitch.conf";
        let read =
            external::run(subject, external::FILE_TIMEOUT, move || Config::read(known)).await;
        match read.map_err(io::Error::from).flatten() {
            Ok(config) => {
                *lock(&self.0) = Some((Arc::clone(&config), now));
                Ok(config)
            }
            Err(why) => before.ok_or_else(|| LookupError::System(why.to_string())),
        }
    }
}

impl Config {
    /// Reads the system's files, and blocks. Returns `before` if their contents are unchanged.
    fn read(before: Option<Arc<Self>>) -> io::Result<Arc<Self>> {
        let own_name = read_text("/proc/sys/kernel/hostname")?;
        let own_domain = own_name.trim().split_once('.').map_or("", |(_, domain)| domain);
        let mut resolv = format!("search {own_domain}\n{}\n", read_text("/etc/resolv.conf")?);
        for (variable, key) in [("LOCALDOMAIN", "search ."), ("RES_OPTIONS", "options")] {
            resolv.extend(std::env::var(variable).map(|value| format!("{key} {value}\n")));
        }

        let nsswitch = read_text("/etc/nsswitch.conf")?;
        let texts = Texts { nsswitch, hosts: read_text("/etc/hosts")?, resolv };
        if let Some(before) = before.filter(|before| before.texts == texts) {
            return Ok(before);
        }

        Ok(Arc::new(Self {
            sources: parse_sources(&texts.nsswitch, CAN_LOAD_MODULES),
            hosts: parse_hosts(&texts.hosts),
            resolv: ResolvConf::parse(&texts.resolv),
            texts,
        }))
    }
}

fn read_text(path: &str) -> io::Result<String> {
    match blocking::read_file(path, FILE_BYTES_MAX) {
        Ok(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
        Err(error) => match error.kind() {
            ErrorKind::NotFound | ErrorKind::PermissionDenied | ErrorKind::IsADirectory => {
                Ok(String::new())
            }
            _ => Err(error),
        },
    }
}

/// The words of each line, without comments.
fn lines(text: &str) -> impl Iterator<Item = impl Iterator<Item = &str>> {
    text.lines().map(|line| line.split(['#', ';']).next().unwrap_or("").split_whitespace())
}

/// The sources of the `hosts:` line of `nsswitch.conf`, in order. If the line names modules that
/// only the C library can use, such as mDNS, the C library's resolver ([`Source::System`]) is
/// added. It comes last, since it also repeats the lookups in the hosts file and in DNS.
pub(super) fn parse_sources(nsswitch: &str, can_load_modules: bool) -> Vec<Source> {
    let line = nsswitch.lines().find_map(|line| line.trim_start().strip_prefix("hosts:"));
    let names = lines(line.unwrap_or("files dns")).flatten();

    let mut sources = Vec::new();
    let mut has_modules = false;
    // What stands in brackets is an action, such as [NOTFOUND=return].
    for name in names.filter(|word| !word.contains(['[', '=', ']'])) {
        let read_directly: &[Source] = match name {
            "files" => &[Source::Files],
            "dns" => &[Source::Dns],
            // systemd-resolved also reads the hosts file, and is usually the server in resolv.conf.
            "resolve" => &[Source::Files, Source::Dns],
            _ => &[],
        };
        has_modules |= !matches!(name, "files" | "dns");
        for source in read_directly {
            if !sources.contains(source) {
                sources.push(*source);
            }
        }
    }

    sources.extend((has_modules && can_load_modules).then_some(Source::System));
    sources
}

fn parse_hosts(text: &str) -> BTreeMap<String, Vec<IpAddr>> {
    let mut hosts = BTreeMap::<_, Vec<_>>::new();
    for mut words in lines(text) {
        let Some(address) = words.next().and_then(|word| word.parse().ok()) else { continue };
        for name in words {
            let known = hosts.entry(name.trim_end_matches('.').to_ascii_lowercase()).or_default();
            if !known.contains(&address) {
                known.push(address);
            }
        }
    }
    hosts
}

/// Parses an IP address and adds `port`. An IPv6 address may have a zone, such as `%eth0`.
pub(super) fn parse_address(text: &str, port: u16) -> Option<SocketAddr> {
    let Some((address, zone)) = text.split_once('%') else {
        return Some(SocketAddr::new(text.parse().ok()?, port));
    };

    let address = address.parse().ok()?;
    // Get the interface's index from a socket instead of from `/sys`, which may show the interfaces
    // of another network namespace.
    let index_of_interface = || {
        let socket =
            socket2::Socket::new(socket2::Domain::IPV6, socket2::Type::DGRAM, None).ok()?;
        rustix::net::netdevice::name_to_index(&socket, zone).ok()
    };
    let scope = zone.parse().ok().or_else(index_of_interface)?;
    Some(SocketAddrV6::new(address, port, 0, scope).into())
}

impl ResolvConf {
    pub(super) fn parse(text: &str) -> Self {
        let mut conf = Self {
            servers: Vec::new(),
            domains: Vec::new(),
            ndots: 1,
            timeout: Duration::from_secs(5),
            attempts: 2,
            requires_tcp: false,
            has_edns: false,
            skips_aaaa: false,
            rotation: None,
        };

        for mut words in lines(text) {
            match words.next() {
                Some("nameserver") if conf.servers.len() < SERVERS_MAX => {
                    conf.servers.extend(words.next().and_then(|word| parse_address(word, PORT)));
                }
                Some("search" | "domain") => {
                    let domains = words.map(|domain| domain.trim_matches('.').to_ascii_lowercase());
                    let domains = Vec::from_iter(domains);
                    if !domains.is_empty() {
                        conf.domains = domains;
                        conf.domains.retain(|domain| !domain.is_empty());
                    }
                }
                Some("options") => words.for_each(|option| conf.set_option(option)),
                _ => {}
            }
        }

        if conf.servers.is_empty() {
            conf.servers.push(SocketAddr::new(Ipv4Addr::LOCALHOST.into(), PORT));
        }
        conf
    }

    fn set_option(&mut self, option: &str) {
        let (name, value) = option.split_once(':').unwrap_or((option, ""));
        match (name, value.parse::<usize>()) {
            ("ndots", Ok(dots)) => self.ndots = dots.min(NDOTS_MAX),
            ("timeout", Ok(seconds)) => {
                self.timeout = Duration::from_secs(seconds.clamp(1, TIMEOUT_SECONDS_MAX) as u64);
            }
            ("attempts", Ok(attempts)) => self.attempts = attempts.clamp(1, ATTEMPTS_MAX),
            ("use-vc", _) => self.requires_tcp = true,
            ("edns0", _) => self.has_edns = true,
            ("no-aaaa", _) => self.skips_aaaa = true,
            ("rotate", _) => self.rotation = Some(AtomicUsize::new(0)),
            _ => {}
        }
    }

    /// The name servers in the order in which the next lookup tries them. With `options rotate`,
    /// each call begins with the next server.
    pub(super) fn servers_in_order(&self) -> Vec<SocketAddr> {
        let lookups = self.rotation.as_ref().map_or(0, |of| of.fetch_add(1, Ordering::Relaxed));
        let mut servers = self.servers.clone();
        servers.rotate_left(lookups % self.servers.len());
        servers
    }

    /// The fully qualified names to look up for `name`, in order and without a final dot. With
    /// `search a.com` and `ndots:1`, `db` gives `db.a.com` and `db`, and `db.eu` gives `db.eu` and
    /// `db.eu.a.com`. A name with a final dot gives only itself.
    pub(super) fn names_to_try(&self, name: &str) -> impl Iterator<Item = String> {
        if let Some(complete) = name.strip_suffix('.') {
            return vec![complete.to_owned()].into_iter();
        }

        let mut names = Vec::from_iter(self.domains.iter().map(|of| format!("{name}.{of}")));
        let position = if name.matches('.').count() >= self.ndots { 0 } else { names.len() };
        names.insert(position, name.to_owned());
        names.into_iter()
    }
}
