//! The credentials and TLS settings of requests to another site, from the files that have them.
//!
//! The files are read again while they are in use, because tokens and certificates are rotated.
//! If they are unusable then, the previous contents stay in effect.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use m3_config::{ClientTls, Connection, Login, Secret};
use m3_http::client::escape;
use m3_io::net::tls::{Connector, TlsError};
use m3_io::time::{self, Monotonic};
use m3_io::{blocking, external, spawn_join, without_path};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

/// How long the contents of the files are used before they are read again.
const FRESH_FOR: Duration = Duration::from_secs(10);
/// How long a request waits for the files, if it could use their previous contents.
const RELOAD_WAIT: Duration = Duration::from_millis(200);
/// Bytes of a file with a secret or with certificates.
const FILE_BYTES_MAX: u64 = 4 << 20;
/// Where Debian, Red Hat, SUSE and Alpine keep the certificates of public CAs.
const SYSTEM_CA_FILES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// Why the credentials or the certificates for another site are unusable.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    #[error("cannot read {}: {}", .path.display(), without_path(.reason))]
    File { path: PathBuf, reason: io::Error },
    #[error("{} must have one line of text", .0.display())]
    NotALine(PathBuf),
    #[error("tls: {0}")]
    Tls(#[from] TlsError),
    #[error("this system has no list of CAs, such as {}: set tls.caFile", SYSTEM_CA_FILES[0])]
    NoSystemCa,
}

/// The contents of files, by their paths.
type Files = BTreeMap<PathBuf, Vec<u8>>;

/// What a request needs.
pub(super) struct Credentials {
    /// The value of the header `Authorization`.
    pub(super) authorization: Option<String>,
    /// The configured headers.
    pub(super) headers: Vec<(String, String)>,
    pub(super) tls: Option<Connector>,
    files: Files,
}

/// The current credentials of one endpoint.
pub(super) struct CredentialsCache {
    pub(super) connection: Connection,
    is_tls: bool,
    current: RefCell<Option<Rc<Credentials>>>,
    read_at: Cell<Monotonic>,
}

impl CredentialsCache {
    pub(super) fn new(connection: Connection, is_tls: bool) -> Self {
        Self { connection, is_tls, current: RefCell::default(), read_at: Cell::new(time::now()) }
    }

    pub(super) async fn current(self: &Rc<Self>) -> Result<Rc<Credentials>, CredentialsError> {
        let known = self.current.borrow().clone();
        let is_fresh = known.is_some() && time::now().since(self.read_at.get()) < FRESH_FOR;
        let Some(known) = known.or_else(|| self.adopt_last_contents()) else {
            return self.reload().await;
        };
        if is_fresh || known.files.is_empty() {
            return Ok(known);
        }

        // The task goes on if the files are slow, and its result serves later requests.
        self.read_at.set(time::now());
        let this = Rc::clone(self);
        let reloaded = spawn_join(async move {
            this.reload().await.inspect_err(|error| {
                tracing::warn!(%error, "the previous credentials stay in use");
            })
        });
        Ok(time::timeout(RELOAD_WAIT, reloaded).await.ok().and_then(Result::ok).unwrap_or(known))
    }

    /// Loads what other clients have read of the files, if they have read all.
    fn adopt_last_contents(&self) -> Option<Rc<Credentials>> {
        let entry = |path: &Path| Some((path.to_owned(), external::last_contents(path)?));
        let named = paths(&self.connection).into_iter().map(|path| entry(path));
        let mut files = named.collect::<Option<Files>>()?;
        if self.is_tls && uses_system_ca(&self.connection.tls) {
            files.extend(SYSTEM_CA_FILES.iter().find_map(|path| entry(Path::new(path))));
        }

        let loaded = Rc::new(load(&self.connection, self.is_tls, files).ok()?);
        self.current.replace(Some(Rc::clone(&loaded)));
        Some(loaded)
    }

    async fn reload(&self) -> Result<Rc<Credentials>, CredentialsError> {
        self.read_at.set(time::now());
        let files = self.read_files().await?;
        if let Some(known) = self.current.borrow().as_ref().filter(|known| known.files == files) {
            return Ok(Rc::clone(known));
        }

        let loaded = Rc::new(load(&self.connection, self.is_tls, files)?);
        self.current.replace(Some(Rc::clone(&loaded)));
        Ok(loaded)
    }

    async fn read_files(&self) -> Result<Files, CredentialsError> {
        let mut files = Files::new();
        for path in paths(&self.connection) {
            let read = external::read_and_keep(path, FILE_BYTES_MAX).await;
            files.insert(path.clone(), read.map_err(|reason| unreadable(path, reason))?);
        }

        if self.is_tls && uses_system_ca(&self.connection.tls) {
            for path in SYSTEM_CA_FILES {
                match external::read_and_keep(Path::new(path), FILE_BYTES_MAX).await {
                    Ok(certificates) => {
                        files.insert(path.into(), certificates);
                        break;
                    }
                    Err(reason) if reason.kind() == io::ErrorKind::TimedOut => {
                        return Err(unreadable(Path::new(path), reason));
                    }
                    Err(_) => {}
                }
            }
        }
        Ok(files)
    }
}

/// Reads the files of `connection` ahead of a request, which can then do without them.
pub async fn prepare(connection: &Connection) {
    for path in paths(connection) {
        // The request reports an error.
        let _ = external::read_and_keep(path, FILE_BYTES_MAX).await;
    }
}

/// Validates the files that `connection` names, before the cores start.
pub fn check(connection: &Connection) -> Result<(), CredentialsError> {
    let mut files = Files::new();
    for path in paths(connection) {
        let read = blocking::read_file(path, FILE_BYTES_MAX);
        files.insert(path.clone(), read.map_err(|reason| unreadable(path, reason))?);
    }
    // A missing list of the system only fails requests, since M3's files start without one.
    let mut named = connection.clone();
    named.tls.skips_verification |= uses_system_ca(&connection.tls);
    load(&named, connection.tls != ClientTls::default(), files).map(drop)
}

fn unreadable(path: &Path, reason: io::Error) -> CredentialsError {
    CredentialsError::File { path: path.to_owned(), reason }
}

const fn uses_system_ca(tls: &ClientTls) -> bool {
    tls.ca_file.is_none() && tls.ca.is_none() && !tls.skips_verification
}

/// The files that `connection` names.
fn paths(connection: &Connection) -> Vec<&PathBuf> {
    let secret = match &connection.login {
        Some(
            Login::Basic { password: Secret::File(path), .. }
            | Login::Bearer(Secret::File(path))
            | Login::Other { credentials: Secret::File(path), .. }
            | Login::OAuth2Client { secret: Secret::File(path), .. },
        ) => Some(path),
        _ => None,
    };
    let ClientTls { ca_file, identity, .. } = &connection.tls;
    let identity = identity.iter().flat_map(|(certificate, key)| [certificate, key]);
    let headers = connection.header_files.iter().map(|(_, path)| path);
    secret.into_iter().chain(ca_file).chain(identity).chain(headers).collect()
}

/// The value of `Authorization` for `user:password`.
pub(super) fn basic(login: &str) -> String {
    format!("Basic {}", STANDARD.encode(login))
}

/// Builds the credentials. `files` has all [`paths`] of `connection`.
fn load(
    connection: &Connection,
    is_tls: bool,
    files: Files,
) -> Result<Credentials, CredentialsError> {
    let text = |secret: &Secret| match secret {
        Secret::Text(text) => Ok(text.clone()),
        Secret::File(path) => std::str::from_utf8(&files[path])
            .ok()
            .map(|text| text.trim_end_matches(['\r', '\n']).to_owned())
            .filter(|line| !line.is_empty() && !line.contains(char::is_control))
            .ok_or_else(|| CredentialsError::NotALine(path.clone())),
    };

    let authorization = match &connection.login {
        Some(Login::Basic { username, password }) => {
            Some(basic(&format!("{username}:{}", text(password)?)))
        }
        Some(Login::Bearer(token)) => Some(format!("Bearer {}", text(token)?)),
        Some(Login::Other { scheme, credentials }) => {
            Some(format!("{scheme} {}", text(credentials)?))
        }
        Some(Login::OAuth2Client { id, secret }) => {
            Some(basic(&format!("{}:{}", escape(id), escape(&text(secret)?))))
        }
        None => None,
    };
    let mut headers = connection.headers.clone();
    for (name, path) in &connection.header_files {
        headers.push((name.clone(), text(&Secret::File(path.clone()))?));
    }

    let tls = is_tls.then(|| connector(&connection.tls, &files)).transpose()?;
    Ok(Credentials { authorization, headers, tls, files })
}

fn connector(tls: &ClientTls, files: &Files) -> Result<Connector, CredentialsError> {
    const PROTOCOLS: &[&str] = &["http/1.1"];
    let shown = tls.identity.as_ref().map(|(chain, key)| (&files[chain][..], &files[key][..]));
    let inline =
        tls.inline_identity.as_ref().map(|(chain, key)| (chain.as_bytes(), key.as_bytes()));
    let shown = shown.or(inline);
    let signers = tls.ca_file.as_ref().map(|path| &files[path][..]);

    let connector = match signers.or(tls.ca.as_deref().map(str::as_bytes)) {
        _ if tls.skips_verification => Connector::unverified(shown, PROTOCOLS),
        Some(signers) => Connector::new(signers, shown, PROTOCOLS),
        None => {
            let found = SYSTEM_CA_FILES.iter().find_map(|path| files.get(Path::new(path)));
            Connector::new(found.ok_or(CredentialsError::NoSystemCa)?, shown, PROTOCOLS)
        }
    };
    Ok(connector?.with_server_name(tls.server_name.as_deref()))
}
