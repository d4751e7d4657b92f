//! Fetches credentials from their source, and renews them before they expire.
//!
//! Token files are read at every fetch, since Kubernetes rotates them. Always holds: credentials
//! that are still valid are used while their source is down.

use super::chain::{Source, profile_key};
use super::profiles::Profiles;
use super::settings::{Settings, parse_url};
use super::stderr::LoggedStderr;
use super::sts::{Identity, Sts};
use crate::agent::agent;
use crate::error::RequestError;
use crate::request::{Failure, exchange, text_of, with_retries, xml_text};
use m3_io::{blocking, helper, log, time};
use rusty_s3::Credentials;
use serde_json::Value;
use std::fmt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use ureq::Agent;

/// Credentials are renewed this long before they expire, or at half their lifetime if that is
/// later.
const RENEW_BEFORE_NS: i64 = 300 * 1_000_000_000;
/// The pause after a renewal that failed, or brought credentials that had expired.
const RENEW_AGAIN_NS: i64 = 10 * 1_000_000_000;
/// How often a fetch is retried.
const RETRIES: u32 = 2;
/// The timeout for a metadata service. It is short, since the service is either local or absent.
const METADATA_SILENCE_MAX: Duration = Duration::from_secs(2);
/// The timeout of a `credential_process`, and its polling interval.
const PROCESS_MAX: Duration = Duration::from_secs(60);
const PROCESS_POLL: Duration = Duration::from_millis(20);
const TOKEN_BYTES_MAX: u64 = 64 << 10;

/// Gives the threads that use one bucket their credentials.
pub(crate) struct Provider {
    fetcher: Fetcher,
    source: Source,
    /// `None` before the first fetch.
    session: Mutex<Option<Session>>,
}

impl fmt::Debug for Provider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.source.name())
    }
}

/// Credentials and their times, by the wall clock.
struct Session {
    credentials: Credentials,
    renew_ns: i64,
    expires_ns: i64,
    /// When a rejected request last caused new credentials to be fetched. 0 if that never happened.
    replaced_ns: i64,
}

impl Session {
    fn lasting(credentials: Credentials) -> Self {
        Self { credentials, renew_ns: i64::MAX, expires_ns: i64::MAX, replaced_ns: 0 }
    }

    /// Parses a response with credentials. `field` returns the value of a field by its name.
    fn parse(field: impl Fn(&str) -> Option<String>) -> Result<Self, Failure> {
        let field = |name: &str| field(name).filter(|value| !value.is_empty());
        let lacks = |name: &str| Failure::permanent(&format!("its response has no valid {name}"));
        let needed = |name: &str| field(name).ok_or_else(|| lacks(name));
        let id = needed("AccessKeyId")?;
        let secret = needed("SecretAccessKey")?;
        let credentials = match field("SessionToken").or_else(|| field("Token")) {
            Some(token) => Credentials::new_with_token(id, secret, token),
            None => Credentials::new(id, secret),
        };
        let Some(expires) = field("Expiration") else { return Ok(Self::lasting(credentials)) };
        let expires = expires.parse::<jiff::Timestamp>().map_err(|_| lacks("Expiration"))?;
        let expires_ns = i64::try_from(expires.as_nanosecond()).unwrap_or(i64::MAX);
        let now_ns = time::wall_ns();
        let renew_ns = match expires_ns.saturating_sub(now_ns) {
            // The credentials seem to have expired, but use them and let the storage decide: the
            // local clock may be wrong, and AWS extends sessions during outages.
            ..=0 => now_ns.saturating_add(RENEW_AGAIN_NS),
            left_ns => expires_ns - RENEW_BEFORE_NS.min(left_ns / 2),
        };
        Ok(Self { credentials, renew_ns, expires_ns, replaced_ns: 0 })
    }

    fn of_json(text: &str) -> Result<Self, Failure> {
        let document: Value = serde_json::from_str(text).unwrap_or_default();
        Self::parse(|name| document[name].as_str().map(str::to_owned))
    }
}

impl Provider {
    /// Decides from `settings` where credentials come from. Sends no request.
    pub(crate) fn new(settings: &Settings<'_>) -> Result<Self, RequestError> {
        let source = Source::choose(settings)?;
        let fetcher = Fetcher::new(settings, &source)?;
        Ok(Self { fetcher, source, session: Mutex::default() })
    }

    /// Fetches the first credentials, unless that has been done.
    pub(crate) fn start(&self) -> Result<(), RequestError> {
        let mut session = self.session();
        if session.is_some() {
            return Ok(());
        }

        let first = self.fetcher.fetch(&self.source).map_err(|mut failure| {
            if let Source::Instance(_) = self.source {
                failure.why.push_str(
                    ". Set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE, or give \
                     the instance a role and, for containers, a metadata hop limit of 2",
                );
            }
            failure.into_error(&format!("get credentials from {}", self.source()))
        })?;
        *session = Some(first);
        Ok(())
    }

    /// Where the credentials come from, for messages.
    pub(crate) fn source(&self) -> String {
        self.source.name()
    }

    /// Whether the source may replace the access key before it expires. If so, a denied request is
    /// a reason to fetch the credentials again.
    pub(crate) const fn may_rotate(&self) -> bool {
        matches!(self.source, Source::Profile(..) | Source::Process(_) | Source::AssumedRole(..))
    }

    fn session(&self) -> MutexGuard<'_, Option<Session>> {
        self.session.lock().expect("nothing panics meanwhile")
    }

    /// The credentials for a request that is sent now, and the time at which to call this again.
    /// Renews them if that is due. Call [`Self::start`] first.
    pub(crate) fn current(&self) -> Result<(Credentials, i64), Failure> {
        let mut session = self.session();
        let session = session.as_mut().expect("the first credentials were fetched");
        if time::wall_ns() >= session.renew_ns {
            match self.fetcher.fetch(&self.source) {
                Ok(new) => *session = new,
                Err(failure) if time::wall_ns() < session.expires_ns => {
                    tracing::warn!(why = failure.why, "the credentials are not renewed yet");
                    let again_ns = time::wall_ns().saturating_add(RENEW_AGAIN_NS);
                    session.renew_ns = again_ns.min(session.expires_ns);
                }
                Err(failure) => {
                    let why = format!("no new credentials from {}: {}", self.source(), failure.why);
                    return Err(Failure { why, ..failure });
                }
            }
        }
        Ok((session.credentials.clone(), session.renew_ns))
    }

    /// Tries to replace credentials that the storage has rejected. Returns whether the current
    /// credentials now differ from the `rejected` ones.
    pub(crate) fn replace(&self, rejected: &Credentials, is_expired: bool) -> bool {
        let mut session = self.session();
        let Some(session) = session.as_mut() else { return false };

        // Limit the rate of fetches. Otherwise a missing permission would start a process or call
        // STS for every request.
        let now_ns = time::wall_ns();
        let is_due = is_expired
            || matches!(self.source, Source::Profile(..))
            || now_ns >= session.replaced_ns.saturating_add(RENEW_AGAIN_NS);
        if session.credentials == *rejected && is_due {
            if let Ok(new) = self.fetcher.fetch(&self.source) {
                *session = new;
            }
            session.replaced_ns = time::wall_ns();
        }
        session.credentials != *rejected
    }
}

/// The clients that a source needs.
struct Fetcher {
    sts: Option<Sts>,
    /// The client for the metadata services of containers and instances. It uses no proxy, since a
    /// proxy could not reach them.
    metadata: Agent,
}

impl Fetcher {
    fn new(settings: &Settings<'_>, source: &Source) -> Result<Self, RequestError> {
        let has_role = matches!(source, Source::WebIdentity(..) | Source::AssumedRole(..));
        let sts = has_role.then(|| Sts::new(settings)).transpose()?;
        let mut first = source;
        while let Source::AssumedRole(_, before) = first {
            first = before;
        }

        let tls = match first {
            Source::Container { url, .. } | Source::Instance(url) => {
                settings.tls_for(&parse_url(url)?)?
            }
            _ => None,
        };
        Ok(Self { sts, metadata: agent(tls, None, METADATA_SILENCE_MAX) })
    }

    fn fetch(&self, source: &Source) -> Result<Session, Failure> {
        with_retries("get credentials", RETRIES, || self.fetch_once(source))
    }

    fn fetch_once(&self, source: &Source) -> Result<Session, Failure> {
        let assume = |role, proof: Identity<'_>| {
            let sts = self.sts.as_ref().expect("a source with a role has a client of STS");
            let document = sts.assume(role, &proof)?;
            Session::parse(|name| xml_text(&document, name))
        };
        match source {
            Source::Environment(credentials) => Ok(Session::lasting(credentials.clone())),
            Source::Profile(files, name) => {
                let profiles = Profiles::read(files).map_err(|e| Failure::permanent(&e))?;
                let key = profiles.section("profile", name).map(|of| profile_key(name, of));
                let key = key.transpose().map_err(|e| Failure::permanent(&e))?.flatten();
                key.map(Session::lasting).ok_or_else(|| Failure::permanent(&"it has no key"))
            }
            Source::Process(command) => Session::of_json(&run(command)?),
            Source::WebIdentity(role, file) => {
                assume(role, Identity::WebIdentity(&read_token(file)?))
            }
            Source::AssumedRole(role, before) => {
                assume(role, Identity::Key(&self.fetch_once(before)?.credentials))
            }
            Source::Container { url, token, token_file } => {
                let of_file = token_file.as_deref().map(read_token).transpose()?;
                let token = of_file.as_deref().or(token.as_deref());
                let headers: Vec<_> = token.map(|one| ("authorization", one)).into_iter().collect();
                Session::of_json(&text_of(exchange(&self.metadata, "GET", url, &headers, None)?)?)
            }
            Source::Instance(url) => self.of_instance(url),
        }
    }

    /// Uses version 2 of the instance metadata service, which needs a token with every request.
    fn of_instance(&self, url: &str) -> Result<Session, Failure> {
        let fetch_text = |method: &str, path: &str, header: (&str, &str)| {
            let url = format!("{url}/latest/{path}");
            let body = (method == "PUT").then_some(&[][..]);
            text_of(exchange(&self.metadata, method, &url, &[header], body)?)
        };

        let token =
            fetch_text("PUT", "api/token", ("x-aws-ec2-metadata-token-ttl-seconds", "300"))?;
        let token = ("x-aws-ec2-metadata-token", token.trim());
        let roles = fetch_text("GET", "meta-data/iam/security-credentials/", token)?;
        let role = roles.lines().next().unwrap_or_default().trim();
        Session::of_json(&fetch_text(
            "GET",
            &format!("meta-data/iam/security-credentials/{role}"),
            token,
        )?)
    }
}

fn read_token(file: &Path) -> Result<String, Failure> {
    let bytes = blocking::read_file(file, TOKEN_BYTES_MAX).map_err(|e| Failure::permanent(&e))?;
    Ok(String::from_utf8_lossy(&bytes).trim().to_owned())
}

/// Runs the `credential_process` of an AWS profile, and returns its standard output. The output is
/// read only after the program exits, which works because it fits into the pipe's buffer.
fn run(command: &str) -> Result<String, Failure> {
    let failed = |error: std::io::Error| Failure::permanent(&error);
    let mut shell = Command::new("sh");
    shell.args(["-c", command]).stdin(Stdio::null()).stdout(Stdio::piped());
    // A node logs the program's standard error. A command-line tool, which has no log, passes on
    // its own standard error, so that the program can prompt the user.
    let stderr = log::is_started().then(|| LoggedStderr::attach(&mut shell));
    let mut stderr = stderr.transpose().map_err(failed)?;

    let mut child = shell.spawn().map_err(failed)?;
    let begun = time::now();
    while child.try_wait().map_err(failed)?.is_none() {
        if time::now().since(begun) > PROCESS_MAX {
            child.kill().and_then(|()| child.wait()).map_err(failed)?;
            return Err(Failure::permanent(&format!("it took longer than {PROCESS_MAX:?}")));
        }
        stderr.iter_mut().for_each(LoggedStderr::collect);
        helper::sleep(PROCESS_POLL);
    }

    let output = child.wait_with_output().map_err(failed)?;
    if !output.status.success() {
        return Err(Failure::permanent(&format!("it exited with {}", output.status)));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
