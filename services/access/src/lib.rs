//! Authentication: identifies the user of a request by the web configuration file.
//!
//! Every core has an [`Access`], which holds the rules in effect and caches successful logins. A
//! request is authenticated by its headers, before its body is read. Suggested reading order:
//! [`Access`], `credentials` (the header), `passwords` (bcrypt on a helper thread), `attempts`
//! (backoff after failures), `watch` and `reload` (changes of the file), `secrets` (new tokens and
//! hashes).
//!
//! Invariants: a wrong name, a wrong password and a wrong token get the same response after the
//! same work. New rules clear the cache of logins.

mod attempts;
mod credentials;
mod passwords;
mod rate;
mod reload;
pub mod secrets;
mod watch;

use attempts::{Attempts, network};
use credentials::Credentials;
use m3_config::web::tls::TlsSectionError;
use m3_config::web::{Account, TokenHash, WebConfig};
use m3_http::message::Request;
use m3_io::net::tls::{Acceptor, Connector, Options};
use m3_io::{boxed, time};
use m3_metric::User;
use passwords::{Busy, Passwords};
use rate::Bucket;
use sha2::{Digest, Sha256};
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::hint::black_box;
use std::net::IpAddr;
use std::sync::Arc;

pub use watch::{WebError, WebFile};

/// Maximum number of cached logins per core. A full cache is cleared.
const CACHED_LOGINS_MAX: usize = 4096;

/// The access rules in effect, shared by all cores.
#[derive(Debug)]
pub struct Rules {
    pub config: WebConfig,
    bucket: Option<Bucket>,
    tls: Option<(Options, Acceptor)>,
    /// TLS for the links between nodes; `None` is plain TCP.
    pub links: Option<LinkTls>,
}

/// Both ends of TLS between nodes.
#[derive(Debug)]
pub struct LinkTls {
    /// For incoming links.
    pub acceptor: Acceptor,
    /// For outgoing links.
    pub connector: Connector,
}

impl Rules {
    /// Builds the rules from a web configuration and the contents of the files that it names. If
    /// the TLS options are unchanged, the acceptor of `before` is kept, so that clients can resume
    /// their sessions.
    pub fn new(
        config: WebConfig,
        contents: &[Vec<u8>],
        before: Option<&Self>,
    ) -> Result<Arc<Self>, TlsSectionError> {
        let tls = match &config.tls {
            None => None,
            Some(tls) => {
                let options = tls.options(contents);
                let same = before.and_then(|before| before.tls.clone());
                Some(match same.filter(|(before, _)| *before == options) {
                    Some(same) => same,
                    None => (options.clone(), tls.acceptor(options)?),
                })
            }
        };

        let links = match &config.cluster_tls {
            None => None,
            Some(links) => {
                let of_server = config.tls.as_ref().map_or(0, |tls| tls.files().count());
                let options = links.options(&contents[of_server..]);
                let acceptor = links.acceptor(options.clone())?;
                Some(LinkTls { acceptor, connector: links.connector(&options)? })
            }
        };

        let bucket = config.rate.map(Bucket::new);
        Ok(Arc::new(Self { config, bucket, tls, links }))
    }

    /// The TLS acceptor of the HTTP listeners, if the file has a certificate.
    #[must_use]
    pub fn acceptor(&self) -> Option<Acceptor> {
        self.tls.as_ref().map(|(_, acceptor)| acceptor.clone())
    }

    /// The Unix time at which the first of the node's certificates expires.
    fn certificate_expiry_s(&self) -> Option<i64> {
        let of_http = self.tls.iter().map(|(_, acceptor)| acceptor);
        let all = of_http.chain(self.links.iter().map(|links| &links.acceptor));
        let first = all.filter_map(Acceptor::not_after).min()?;

        let time = jiff::civil::DateTime::strptime("%Y%m%d%H%M%SZ", first).ok()?;
        Some(time.duration_since(jiff::civil::date(1970, 1, 1).into()).as_secs())
    }

    #[must_use]
    pub fn tls_options(&self) -> Option<&Options> {
        self.tls.as_ref().map(|(options, _)| options)
    }
}

/// Why a request is not authenticated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Denied {
    /// The credentials are missing or wrong.
    Unknown,
    /// Too many logins are being checked.
    Busy,
}

/// A core's authentication counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AccessStats {
    /// Requests whose name, password or token was wrong.
    pub failed: u64,
    /// Requests that were rejected because too many logins were being checked.
    pub busy: u64,
    /// Whether the last reload of the file failed. Only core 0 sets it.
    pub is_file_bad: bool,
    /// When the first certificate expires, in Unix seconds; `None` without TLS.
    pub certificate_expiry_s: Option<i64>,
}

/// A core's access rules and its cache of logins.
pub struct Access {
    rules: RefCell<Arc<Rules>>,
    /// The users of successful logins, by the keyed hash of their `Authorization` header.
    logins: RefCell<HashMap<TokenHash, Arc<User>>>,
    key: [u8; 32],
    attempts: RefCell<Attempts>,
    passwords: Passwords,
    stats: Cell<AccessStats>,
}

impl Access {
    /// Creates the state for the core on `cpu`. `key` is a secret of this process.
    pub fn new(rules: Arc<Rules>, key: [u8; 32], cpu: usize) -> Self {
        Self {
            rules: RefCell::new(rules),
            logins: RefCell::default(),
            key,
            attempts: RefCell::default(),
            passwords: Passwords::new(cpu),
            stats: Cell::default(),
        }
    }

    pub fn rules(&self) -> Arc<Rules> {
        Arc::clone(&self.rules.borrow())
    }

    /// Replaces the rules and clears the cache of logins.
    pub fn set_rules(&self, rules: Arc<Rules>) {
        self.rules.replace(rules);
        self.logins.borrow_mut().clear();
    }

    /// Whether the rate limit allows one more request.
    pub fn is_within_rate_limit(&self) -> bool {
        self.rules.borrow().bucket.as_ref().is_none_or(|bucket| bucket.take(time::now()))
    }

    /// The user of a request, if its credentials are cached.
    pub fn cached_user(&self, request: &Request) -> Option<Arc<User>> {
        let digest = self.digest(header(request)?);
        self.logins.borrow().get(&digest).cloned()
    }

    /// Authenticates a request and caches the result.
    #[boxed]
    pub async fn log_in(&self, request: &Request) -> Result<Arc<User>, Denied> {
        if !request.headers.iter().any(|(name, _)| is_authorization(name)) {
            // A browser first sends a request without credentials, which is not a failed login.
            return Err(Denied::Unknown);
        }

        let rules = self.rules();
        let given = header(request).and_then(|text| Some((text, Credentials::read(text)?)));
        let user = match &given {
            None => None,
            Some((text, given)) => match (token_owner(&rules.config, given), given) {
                (Some(owner), _) => Some(Arc::clone(&owner.user)),
                (None, Credentials::Named { name, secret }) => {
                    let address = request.peer.map(|peer| network(peer.ip()));
                    self.check(&rules.config, address, text, (name, secret)).await?
                }
                // Tokens cannot be guessed, so failures need no backoff.
                (None, Credentials::Token(_)) => None,
            },
        };

        let Some((user, (text, _))) = user.zip(given) else {
            self.count(|stats| stats.failed += 1);
            return Err(Denied::Unknown);
        };
        if !Arc::ptr_eq(&rules, &self.rules.borrow()) {
            // The rules were replaced meanwhile, perhaps for this user.
            return Err(Denied::Busy);
        }

        let mut logins = self.logins.borrow_mut();
        if logins.len() >= CACHED_LOGINS_MAX {
            logins.clear();
        }
        logins.insert(self.digest(text), Arc::clone(&user));
        Ok(user)
    }

    /// Verifies a name and password from the header `text`, after the backoff for earlier failures.
    async fn check(
        &self,
        config: &WebConfig,
        address: Option<IpAddr>,
        text: &str,
        (name, password): (&str, &[u8]),
    ) -> Result<Option<Arc<User>>, Denied> {
        let Some((hash, user)) = self.hash_of(config, name) else { return Ok(None) };
        let begun = self.attempts.borrow_mut().begin(name, address, time::now());
        let (attempt, wait) = begun;
        if !wait.is_zero() {
            time::sleep(wait).await;
        }

        let checked = self.passwords.check(self.digest(text), address, password, hash).await;
        let is_correct = checked.map_err(|Busy| {
            self.count(|stats| stats.busy += 1);
            Denied::Busy
        })?;
        let user = user.filter(|_| is_correct);
        if user.is_some() {
            self.attempts.borrow_mut().succeeded(attempt);
        }
        Ok(user)
    }

    /// The password hash for `name`, and its user. An unknown name gets another user's hash, so
    /// that the response time does not reveal whether a user exists. It always gets the same one,
    /// since hashes may differ in cost.
    fn hash_of<'a>(
        &self,
        config: &'a WebConfig,
        name: &str,
    ) -> Option<(&'a str, Option<Arc<User>>)> {
        let mut hashes = Vec::new();
        let mut found = None;
        for account in &config.accounts {
            if let Some(hash) = &account.password {
                if account.user.name == name {
                    found = Some((hash.as_str(), Some(Arc::clone(&account.user))));
                }
                hashes.push(hash.as_str());
            }
        }

        let [first, second, ..] = self.digest(name);
        let chosen = usize::from(u16::from_le_bytes([first, second])) % hashes.len().max(1);
        found.or_else(|| Some((*hashes.get(chosen)?, None)))
    }

    /// A keyed hash of credentials, which is safe to keep in memory.
    fn digest(&self, text: &str) -> TokenHash {
        Sha256::new().chain_update(self.key).chain_update(text).finalize().into()
    }

    pub fn stats(&self) -> AccessStats {
        let certificate_expiry_s = self.rules.borrow().certificate_expiry_s();
        AccessStats { certificate_expiry_s, ..self.stats.get() }
    }

    fn count(&self, change: impl FnOnce(&mut AccessStats)) {
        let mut stats = self.stats.get();
        change(&mut stats);
        self.stats.set(stats);
    }
}

fn is_authorization(name: &str) -> bool {
    name.eq_ignore_ascii_case("authorization")
}

/// The `Authorization` header; `None` if there is none or more than one.
fn header(request: &Request) -> Option<&str> {
    let mut all = request.headers.iter().filter(|(name, _)| is_authorization(name));
    let (_, value) = all.next()?;
    all.next().is_none().then_some(value)
}

/// The account that owns a token. Tokens are long and random, so one unsalted hash is enough. All
/// tokens are compared in full, so that timing reveals nothing.
fn token_owner<'a>(config: &'a WebConfig, given: &Credentials) -> Option<&'a Account> {
    let hash: TokenHash = Sha256::digest(given.secret()).into();
    let mut owner = None;
    for account in &config.accounts {
        for token in &account.tokens {
            let differing = token.iter().zip(&hash).fold(0, |bits, (a, b)| bits | (a ^ b));
            if black_box(differing) == 0 {
                owner = Some(account);
            }
        }
    }

    owner.filter(|account| given.name().is_none_or(|name| name == account.user.name))
}

#[cfg(test)]
mod tests;
