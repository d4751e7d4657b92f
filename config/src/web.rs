//! The web configuration file (`--web.config.file`): users, TLS and response headers.
//!
//! The sections `tls_server_config`, `http_server_config`, `basic_auth_users` and `rate_limit` are
//! those of Prometheus and its exporters. We add `tls_cluster_config`, and `users` with each user's
//! permissions, tenant labels and tokens.
//!
//! ```yaml
//! basic_auth_users:
//!   alice: $2y$10$…
//! users:
//!   alice: {rights: [read, write, admin]}
//!   team-a: {rights: [read, write], labels: {team: a}, tokens: ["sha256:…"]}
//! ```
//!
//! Invariants: nothing is silently ignored. An unknown key, an invalid permission or hash, and a
//! user who could never log in are errors that name the file and line. No error contains a secret.
//! As in the exporters, an optional key with an empty string or no value counts as not set.

use super::findings::bad_value;
use super::values::read_duration;
use super::yaml::{self, Entry, Located, Node, Tree};
use super::{ConfigError, Location};
use bcrypt::HashParts;
use m3_metric::{Hex, Permissions, Tenant, User};
use m3_yaml::nearest;
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tls::TlsConfig;

pub mod tls;

/// The highest bcrypt cost, at which a login takes more than a second.
pub const BCRYPT_COST_MAX: u32 = 14;
pub const USERS_MAX: usize = 10_000;
/// Maximum number of tokens of all users together.
pub const TOKENS_MAX: usize = 10_000;
/// Maximum length of a user name.
pub const NAME_BYTES_MAX: usize = 256;
/// Maximum number of labels in one user's tenant restriction.
pub const LABELS_MAX: usize = 16;

/// The prefix of a token's hash.
const SHA256: &str = "sha256:";
const SECTIONS: [&str; 6] =
    [tls::SERVER, "http_server_config", "basic_auth_users", "rate_limit", "users", tls::CLUSTER];
/// The headers that can be set, each with its valid values; an empty list allows any.
const HEADERS: [(&str, &[&str]); 5] = [
    ("Content-Security-Policy", &[]),
    ("Strict-Transport-Security", &[]),
    ("X-Content-Type-Options", &["nosniff"]),
    ("X-Frame-Options", &["deny", "sameorigin"]),
    ("X-XSS-Protection", &[]),
];

pub type TokenHash = [u8; 32];

/// The content of the web configuration file.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WebConfig {
    /// Headers that are added to every response.
    pub headers: Vec<(&'static str, String)>,
    /// Certificates; `None` is plain HTTP.
    pub tls: Option<TlsConfig>,
    /// Certificates for the links between nodes; `None` is plain TCP.
    pub cluster_tls: Option<TlsConfig>,
    pub rate: Option<RateLimit>,
    /// The users. If there are none, authentication is off.
    pub accounts: Vec<Account>,
}

/// The parameters of a token bucket for requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RateLimit {
    /// The time in which the bucket gains one request.
    pub interval: Duration,
    pub burst: u32,
}

/// A user with their credentials.
#[derive(Clone, Debug, PartialEq)]
pub struct Account {
    pub user: Arc<User>,
    /// The bcrypt hash of the password.
    pub password: Option<String>,
    pub tokens: Vec<TokenHash>,
}

impl WebConfig {
    /// Parses the text of `file`. An error names the line.
    pub fn read(file: &Path, text: &str) -> Result<Self, ConfigError> {
        // Hashes of passwords are full of `$`, so no variables are replaced.
        let tree = yaml::parse_verbatim(file, text)?;
        let mut config = Self::default();
        let mut passwords = Vec::new();
        let mut users = Vec::new();

        for entry in entries(&tree, "the file", "keys such as users")? {
            match entry.key.as_str() {
                tls::SERVER => config.tls = tls::read(tls::SERVER, file, &entry.value)?,
                tls::CLUSTER => config.cluster_tls = Some(tls::read_cluster(file, &entry.value)?),
                "http_server_config" => config.headers = read_http(&entry.value)?,
                "rate_limit" => config.rate = read_rate(&entry.value)?,
                "basic_auth_users" => passwords = read_passwords(&entry.value)?,
                "users" => users = read_users(&entry.value)?,
                _ => return Err(unknown("", entry, &SECTIONS)),
            }
        }

        config.accounts = join(passwords, users)?;
        let tokens: usize = config.accounts.iter().map(|account| account.tokens.len()).sum();
        for (what, count, max) in
            [("users", config.accounts.len(), USERS_MAX), ("tokens", tokens, TOKENS_MAX)]
        {
            if count > max {
                let words = format!("{count} are too many, at most {max} are allowed");
                return Err(wrong(tree.location(), what, words));
            }
        }

        Ok(config)
    }

    /// Whether requests need authentication.
    #[must_use]
    pub fn has_users(&self) -> bool {
        !self.accounts.is_empty()
    }

    /// A warning if the file is empty, which is probably a mistake.
    #[must_use]
    pub fn warning(&self) -> Option<&'static str> {
        let words = "the web configuration is empty, so there is no TLS and no authentication";
        (*self == Self::default()).then_some(words)
    }
}

impl fmt::Display for WebConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = |is_one: fn(&Account) -> bool| {
            self.accounts.iter().filter(|account| is_one(account)).count()
        };
        let all = self.accounts.len();
        let tenants = count(|one| one.user.is_tenant_restricted());
        match all {
            0 => f.write_str("no authentication")?,
            1 => f.write_str("1 user")?,
            _ => write!(f, "{all} users")?,
        }

        if tenants > 0 {
            write!(f, ", {tenants} of them restricted to a tenant")?;
        }
        f.write_str(if self.tls.is_some() { ", with TLS" } else { "" })
    }
}

/// A user name, its location, and a value that belongs to it.
type Named<T> = (String, Location, T);

/// Joins the passwords with the entries of `users`. A user who has only a password gets no
/// permissions of their own.
fn join(
    mut passwords: Vec<Named<String>>,
    users: Vec<Named<Account>>,
) -> Result<Vec<Account>, ConfigError> {
    let mut accounts = Vec::with_capacity(users.len() + passwords.len());
    for (name, location, mut account) in users {
        let at = passwords.iter().position(|(known, ..)| *known == name);
        account.password = at.map(|at| passwords.swap_remove(at).2);
        if account.password.is_none() && account.tokens.is_empty() {
            let words = "has no password in basic_auth_users and no tokens, so nobody could log in \
                         by this name; m3ring token makes a token";
            return Err(wrong(location, &format!("users.{name}"), words));
        }
        accounts.push(account);
    }

    accounts.extend(passwords.into_iter().map(|(name, _, hash)| Account {
        user: Arc::new(User { name, permissions: None, tenant: Tenant::default(), tenants: None }),
        password: Some(hash),
        tokens: Vec::new(),
    }));
    Ok(accounts)
}

fn read_passwords(tree: &Tree) -> Result<Vec<Named<String>>, ConfigError> {
    let mut all = Vec::new();
    for entry in entries(tree, "basic_auth_users", "names with hashes of passwords")? {
        let key = format!("basic_auth_users.{}", entry.key);
        check_name(entry, &key)?;
        let hash = text(&entry.value, &key, "the bcrypt hash of a password")?;
        check_hash(hash, entry, &key)?;
        all.push((entry.key.clone(), entry.location(), hash.to_owned()));
    }
    Ok(all)
}

/// Basic authentication cannot send every name.
fn check_name(entry: &Entry, key: &str) -> Result<(), ConfigError> {
    let name = &entry.key;
    let is_good = !name.is_empty()
        && name.len() <= NAME_BYTES_MAX
        && !name.contains(|c: char| c == ':' || c.is_control());
    if is_good {
        return Ok(());
    }

    let words =
        format!("a user's name has 1 to {NAME_BYTES_MAX} bytes and no colon, since that ends it");
    Err(wrong(entry.location(), key, words))
}

fn check_hash(hash: &str, entry: &Entry, key: &str) -> Result<(), ConfigError> {
    let is_bcrypt = ["$2a$", "$2b$", "$2y$"].iter().any(|kind| hash.starts_with(kind));
    let parts = hash.parse::<HashParts>().ok().filter(|_| is_bcrypt);
    let words = match parts.map(|parts| parts.get_cost()) {
        Some(4..=BCRYPT_COST_MAX) => return Ok(()),
        Some(cost) => format!(
            "has the cost {cost}; it may be from 4 to {BCRYPT_COST_MAX}, because each step doubles \
             the time of a login, and {BCRYPT_COST_MAX} takes a second"
        ),
        None => "is not a bcrypt hash, which begins with $2y$ and has 60 characters; m3ring \
                 password creates one"
            .to_owned(),
    };
    Err(wrong(entry.location(), key, words))
}

fn read_users(tree: &Tree) -> Result<Vec<Named<Account>>, ConfigError> {
    let mut all = Vec::new();
    for entry in entries(tree, "users", "names with rights, labels and tokens")? {
        let key = format!("users.{}", entry.key);
        check_name(entry, &key)?;
        all.push((entry.key.clone(), entry.location(), read_user(entry, &key)?));
    }
    Ok(all)
}

fn read_user(user: &Entry, key: &str) -> Result<Account, ConfigError> {
    let mut permissions = None;
    let mut tenant = Tenant::default();
    let mut tokens = Vec::new();
    for entry in entries(&user.value, key, "the keys rights, labels and tokens")? {
        let inner = format!("{key}.{}", entry.key);
        match entry.key.as_str() {
            "rights" => permissions = Some(read_permissions(&entry.value, &inner)?),
            "labels" => tenant = Tenant::from_iter(read_labels(entry, &inner)?),
            "tokens" if is_unset(&entry.value) => {}
            "tokens" => tokens = read_tokens(&entry.value, &inner)?,
            _ => return Err(unknown(&format!("{key}."), entry, &["rights", "labels", "tokens"])),
        }
    }

    if permissions.is_none() {
        let words = "does not say what the user may do, as in rights: [read, write, admin]";
        return Err(wrong(user.location(), key, words));
    }
    let user = Arc::new(User { name: user.key.clone(), permissions, tenant, tenants: None });
    Ok(Account { user, password: None, tokens })
}

fn read_permissions(tree: &Tree, key: &str) -> Result<Permissions, ConfigError> {
    let expected = "a list of read, write, rules and admin";
    let mut permissions = Permissions::NONE;
    for item in items(tree, key, expected)? {
        match text(item, key, expected)? {
            "read" => permissions.read = true,
            "write" => permissions.write = true,
            "rules" => permissions.rules = true,
            "admin" => permissions = Permissions { rules: true, admin: true, ..permissions },
            _ => return Err(bad_value(item, key, expected)),
        }
    }

    Ok(permissions)
}

/// Reads the labels of a tenant restriction.
fn read_labels(entry: &Entry, key: &str) -> Result<Vec<(String, String)>, ConfigError> {
    let expected = "labels, as in {team: a}";
    let mut labels = Vec::new();
    for label in entries(&entry.value, key, expected)? {
        let inner = format!("{key}.{}", label.key);
        let value = text(&label.value, &inner, "a text")?;
        if value.is_empty() {
            return Err(bad_value(&label.value, &inner, "a text that is not empty"));
        }
        if label.key.is_empty() || label.key == m3_metric::labels::METRIC_NAME {
            return Err(wrong(label.location(), key, "a label with a name, other than __name__"));
        }
        labels.push((label.key.clone(), value.to_owned()));
    }

    if labels.is_empty() || labels.len() > LABELS_MAX {
        let words = format!(
            "needs 1 to {LABELS_MAX} labels; for a user who sees all series, leave the key out"
        );
        return Err(wrong(entry.location(), key, words));
    }

    labels.sort();
    Ok(labels)
}

fn read_tokens(tree: &Tree, key: &str) -> Result<Vec<TokenHash>, ConfigError> {
    let expected = "a list of hashes as m3ring token prints them, each sha256: and 64 digits";
    // The value may be a token in place of its hash, so no error shows it.
    let invalid = |tree: &Tree| wrong(tree.location(), key, format!("expected {expected}"));
    let read = |item| {
        let hash = text(item, key, expected)?.strip_prefix(SHA256).and_then(read_hex);
        hash.ok_or_else(|| invalid(item))
    };
    items(tree, key, expected).map_err(|_| invalid(tree))?.iter().map(read).collect()
}

/// Formats the hash of a token as the file has it.
#[must_use]
pub fn print_token(hash: &TokenHash) -> String {
    format!("{SHA256}{}", Hex(hash))
}

fn read_hex(digits: &str) -> Option<TokenHash> {
    let mut hash = TokenHash::default();
    if digits.len() != 2 * hash.len() || !digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return None;
    }
    for (byte, at) in hash.iter_mut().zip((0..).step_by(2)) {
        *byte = u8::from_str_radix(&digits[at..at + 2], 16).ok()?;
    }
    Some(hash)
}

fn read_http(tree: &Tree) -> Result<Vec<(&'static str, String)>, ConfigError> {
    const SECTION: &str = "http_server_config";
    let mut headers = Vec::new();
    for entry in entries(tree, SECTION, "the keys http2 and headers")? {
        match entry.key.as_str() {
            // HTTP/2 clients fall back to HTTP/1.1, so the value does not matter.
            "http2" if is_unset(&entry.value) => {}
            "http2" if ["true", "false"].contains(&entry.value.canonical().as_str()) => {}
            "http2" => {
                return Err(bad_value(&entry.value, "http_server_config.http2", "true or false"));
            }
            "headers" => headers = read_headers(&entry.value)?,
            _ => return Err(unknown("http_server_config.", entry, &["http2", "headers"])),
        }
    }

    Ok(headers)
}

fn read_headers(tree: &Tree) -> Result<Vec<(&'static str, String)>, ConfigError> {
    const SECTION: &str = "http_server_config.headers";
    let mut headers = Vec::new();

    for entry in entries(tree, SECTION, "headers with their values")? {
        let Some((name, values)) = HEADERS.iter().find(|(name, _)| *name == entry.key) else {
            return Err(unknown(&format!("{SECTION}."), entry, &HEADERS.map(|(name, _)| name)));
        };
        if is_unset(&entry.value) {
            continue;
        }

        let key = format!("{SECTION}.{name}");
        let value = text(&entry.value, &key, "a text")?;
        if !values.is_empty() && !values.contains(&value) {
            return Err(bad_value(&entry.value, &key, &values.join(" or ")));
        }
        if value.contains(|c: char| c.is_control() || !c.is_ascii()) {
            return Err(bad_value(&entry.value, &key, "one line of ASCII"));
        }

        headers.push((*name, value.to_owned()));
    }

    Ok(headers)
}

fn read_rate(tree: &Tree) -> Result<Option<RateLimit>, ConfigError> {
    let mut interval = Duration::ZERO;
    let mut burst = 0;

    for entry in entries(tree, "rate_limit", "the keys interval and burst")? {
        let key = format!("rate_limit.{}", entry.key);
        match entry.key.as_str() {
            "interval" | "burst" if is_unset(&entry.value) => {}
            "interval" => {
                let expected = "the time between two requests, as in 10ms, or 0";
                let given = text(&entry.value, &key, expected)?;
                let is_zero = entry.value.canonical() == "0";
                let read = if is_zero { Some(Duration::ZERO) } else { read_duration(given) };
                interval = read.ok_or_else(|| bad_value(&entry.value, &key, expected))?;
            }
            "burst" => {
                let expected = "a whole number of requests";
                let read = entry.value.canonical().parse().ok();
                burst = read.ok_or_else(|| bad_value(&entry.value, &key, expected))?;
            }
            _ => return Err(unknown("rate_limit.", entry, &["interval", "burst"])),
        }
    }

    if interval.is_zero() {
        return Ok(None);
    }
    if burst == 0 {
        let words = "is 0, so no request would ever be served; set it to 1 or more";
        return Err(wrong(tree.location(), "rate_limit.burst", words));
    }

    Ok(Some(RateLimit { interval, burst }))
}

/// Whether a key has no value or an empty text, as templates write what is not set.
fn is_unset(tree: &Tree) -> bool {
    match &tree.node {
        Node::Null => true,
        Node::Scalar(text) => text.is_empty(),
        Node::List(_) | Node::Map(_) => false,
    }
}

/// The keys of a section, which may be empty.
fn entries<'a>(tree: &'a Tree, key: &str, expected: &str) -> Result<&'a [Entry], ConfigError> {
    match &tree.node {
        Node::Null => Ok(&[]),
        Node::Map(entries) => Ok(entries),
        // Often a name and a password without a space after the colon, so it is not shown.
        Node::Scalar(_) if tree.is_text() => {
            Err(wrong(tree.location(), key, format!("is a text, expected {expected}")))
        }
        _ => Err(bad_value(tree, key, expected)),
    }
}

fn items<'a>(tree: &'a Tree, key: &str, expected: &str) -> Result<&'a [Tree], ConfigError> {
    match &tree.node {
        Node::List(items) => Ok(items),
        _ => Err(bad_value(tree, key, expected)),
    }
}

fn text<'a>(tree: &'a Tree, key: &str, expected: &str) -> Result<&'a str, ConfigError> {
    match &tree.node {
        Node::Scalar(text) => Ok(text),
        _ => Err(wrong(tree.location(), key, format!("expected {expected}"))),
    }
}

/// An error that does not repeat the value, which may be a secret.
fn wrong(location: Location, key: &str, words: impl Into<String>) -> ConfigError {
    ConfigError::Rule { location, rule: key.to_owned(), words: words.into() }
}

/// The error for an unknown key. `prefix` is the path of its section.
fn unknown(prefix: &str, entry: &Entry, known: &[&'static str]) -> ConfigError {
    let words = match nearest(&entry.key, known.iter().copied()) {
        Some(nearest) => format!("is not a known key; did you mean {prefix}{nearest}?"),
        None => format!("is not a known key; the keys are {}", known.join(", ")),
    };
    wrong(entry.location(), &format!("{prefix}{}", entry.key), words)
}

#[cfg(test)]
mod tests;
