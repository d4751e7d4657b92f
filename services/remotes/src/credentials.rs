//! The credentials and TLS settings for requests to another server, read from their files.
//!
//! Tokens and certificates are rotated, so the files are read again periodically, and whenever a
//! server has rejected a request. If they are unusable at that time, the previous contents stay in
//! effect.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use m3_config::{ClientTls, Connection, Login, Secret};
use m3_http::client::escape;
use m3_io::net::tls::{Authorities, ClientOptions, Connector, TlsError, Trust, Version};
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
/// After a server has rejected a request, the files are read again unless their contents are newer
/// than this. That bounds the reads if many servers reject their requests.
const FRESH_AFTER_REJECTION_FOR: Duration = Duration::from_millis(100);
/// How long a request waits for the files, if it could use their previous contents.
const RELOAD_WAIT: Duration = Duration::from_millis(200);
/// Bytes of a file with a secret or with certificates.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// Why the credentials or the certificates for another site are unusable.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    #[error("cannot read {}: {}", .path.display(), without_path(.reason))]
    File { path: PathBuf, reason: io::Error },
    #[error("{} must have one line of text", .0.display())]
    NotALine(PathBuf),
    #[error("the credentials have a line break or a control character: write them in one line")]
    ControlCharacter,
    #[error("tls: {0}")]
    Tls(#[from] TlsError),
    #[error("tls: {0}")]
    System(io::Error),
}

/// The contents of the files from which credentials are built.
#[derive(Default, PartialEq)]
struct Files {
    contents: BTreeMap<PathBuf, Vec<u8>>,
    /// The system's certificates, if they are used.
    system: Option<Authorities>,
}

impl Files {
    fn bytes_of<'a>(&'a self, secret: &'a Secret) -> &'a [u8] {
        match secret {
            Secret::Text(text) => text.as_bytes(),
            Secret::File(path) => &self.contents[path],
        }
    }
}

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
    warned_at: Cell<Option<Monotonic>>,
}

impl CredentialsCache {
    pub(super) fn new(connection: Connection, is_tls: bool) -> Self {
        Self {
            connection,
            is_tls,
            current: RefCell::default(),
            read_at: Cell::new(time::now()),
            warned_at: Cell::new(None),
        }
    }

    pub(super) async fn current(self: &Rc<Self>) -> Result<Rc<Credentials>, CredentialsError> {
        self.not_older_than(FRESH_FOR).await
    }

    /// Reads the files again after a server has `rejected` some credentials. Returns the new
    /// credentials, or `None` if they have not changed.
    pub(super) async fn instead_of(
        self: &Rc<Self>,
        rejected: &Rc<Credentials>,
    ) -> Option<Rc<Credentials>> {
        let current = self.not_older_than(FRESH_AFTER_REJECTION_FOR).await.ok()?;
        (!Rc::ptr_eq(&current, rejected)).then_some(current)
    }

    async fn not_older_than(
        self: &Rc<Self>,
        age: Duration,
    ) -> Result<Rc<Credentials>, CredentialsError> {
        let known = self.current.borrow().clone();
        let is_fresh = known.is_some() && time::now().since(self.read_at.get()) < age;
        let Some(known) = known.or_else(|| self.adopt_last_contents()) else {
            return self.reload().await;
        };
        if is_fresh || known.files == Files::default() {
            return Ok(known);
        }

        // The files are read in a separate task. If they are slow, this request uses the previous
        // credentials, and the task's result serves later requests.
        self.read_at.set(time::now());
        let this = Rc::clone(self);
        let reloaded = spawn_join(async move {
            this.reload().await.inspect_err(|error| {
                if this.warned_at.get().is_none_or(|at| time::now().since(at) >= FRESH_FOR) {
                    this.warned_at.set(Some(time::now()));
                    tracing::warn!(%error, "the previous credentials stay in use");
                }
            })
        });
        Ok(time::timeout(RELOAD_WAIT, reloaded).await.ok().and_then(Result::ok).unwrap_or(known))
    }

    /// Builds the credentials from the contents that the process has cached from earlier reads of
    /// the same files. `None` unless all the files are cached.
    fn adopt_last_contents(&self) -> Option<Rc<Credentials>> {
        let mut files = Files::default();
        for path in self.connection.paths() {
            files.contents.insert(path.to_owned(), external::last_contents(path)?);
        }
        if self.is_tls && uses_system_ca(&self.connection.tls) {
            files.system = Some(Authorities::last_of_system()?);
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

        // A file that is being rewritten is empty for a moment, so a file that has become empty is
        // an error, and the previous credentials stay in use.
        let emptied = files.contents.iter().find(|(path, bytes)| {
            let known = self.current.borrow();
            bytes.is_empty() && known.iter().any(|known| !known.files.contents[*path].is_empty())
        });
        if let Some((path, _)) = emptied {
            return Err(CredentialsError::NotALine(path.clone()));
        }

        let loaded = Rc::new(load(&self.connection, self.is_tls, files)?);
        self.current.replace(Some(Rc::clone(&loaded)));
        Ok(loaded)
    }

    async fn read_files(&self) -> Result<Files, CredentialsError> {
        let mut files = Files::default();
        for path in self.connection.paths() {
            let read = external::read_and_keep(path, FILE_BYTES_MAX).await;
            files.contents.insert(path.into(), read.map_err(|reason| unreadable(path, reason))?);
        }

        if self.is_tls && uses_system_ca(&self.connection.tls) {
            files.system = Some(Authorities::of_system().await.map_err(CredentialsError::System)?);
        }
        Ok(files)
    }
}

/// Reads a secret that is not sent in a header. As in Prometheus, whitespace around a file's
/// contents is removed. If the file is unreadable now, its last contents are used.
pub async fn read_secret(secret: &Secret) -> Result<String, CredentialsError> {
    match secret {
        Secret::Text(text) => Ok(text.clone()),
        Secret::File(path) => {
            let bytes = external::read_and_keep(path, FILE_BYTES_MAX).await;
            let bytes = bytes.or_else(|reason| external::last_contents(path).ok_or(reason));
            let bytes = bytes.map_err(|reason| unreadable(path, reason))?;
            Ok(String::from_utf8_lossy(&bytes).trim().to_owned())
        }
    }
}

/// Reads and caches the files of `connection` in advance, so that a later request works even if
/// they have become unreadable.
pub async fn prepare(connection: &Connection) -> Result<(), CredentialsError> {
    let mut result = Ok(());
    for path in connection.paths() {
        let read = external::read_and_keep(path, FILE_BYTES_MAX).await;
        result = result.and(read.map(drop).map_err(|reason| unreadable(path, reason)));
    }
    result
}

/// Validates the secret and certificate files that `connection` names. It blocks, so call it before
/// the worker threads start.
pub fn check(connection: &Connection) -> Result<(), CredentialsError> {
    let mut files = Files::default();
    for path in connection.paths() {
        let read = blocking::read_file(path, FILE_BYTES_MAX);
        files.contents.insert(path.into(), read.map_err(|reason| unreadable(path, reason))?);
    }
    load(connection, connection.tls != ClientTls::default(), files).map(drop)
}

fn unreadable(path: &Path, reason: io::Error) -> CredentialsError {
    CredentialsError::File { path: path.to_owned(), reason }
}

const fn uses_system_ca(tls: &ClientTls) -> bool {
    tls.ca.is_none() && !tls.skips_verification
}

/// The value of `Authorization` for `user:password`.
pub(super) fn basic(login: &str) -> String {
    format!("Basic {}", STANDARD.encode(login))
}

/// Builds the credentials. `files` has all files of `connection`.
fn load(
    connection: &Connection,
    is_tls: bool,
    files: Files,
) -> Result<Credentials, CredentialsError> {
    let text = |secret: &Secret| {
        let Secret::File(path) = secret else {
            return Ok(String::from_utf8_lossy(files.bytes_of(secret)).into_owned());
        };
        let text = str::from_utf8(files.bytes_of(secret)).ok();
        let text = match connection.is_of_prometheus {
            true => text.map(str::trim),
            false => text
                .map(|text| text.trim_end_matches(['\r', '\n']))
                .filter(|line| !line.is_empty() && !line.contains(char::is_control)),
        };
        text.map(str::to_owned).ok_or_else(|| CredentialsError::NotALine(path.clone()))
    };
    let line = |secret: &Secret| match (text(secret)?, secret.path()) {
        (line, _) if !line.contains(|c: char| c.is_control() && c != '\t') => Ok(line),
        (_, Some(path)) => Err(CredentialsError::NotALine(path.to_owned())),
        (_, None) => Err(CredentialsError::ControlCharacter),
    };

    let authorization = match &connection.login {
        Some(Login::Basic { username, password }) => {
            Some(basic(&format!("{}:{}", text(username)?, text(password)?)))
        }
        Some(Login::Bearer(token)) => Some(format!("Bearer {}", line(token)?)),
        Some(Login::Other { scheme, credentials }) => {
            Some(format!("{scheme} {}", line(credentials)?))
        }
        Some(Login::OAuth2Client { id, secret }) => {
            Some(basic(&format!("{}:{}", escape(id), escape(&text(secret)?))))
        }
        None => None,
    };
    let mut headers = connection.headers.clone();
    for (name, path) in &connection.header_files {
        headers.push((name.clone(), line(&Secret::File(path.clone()))?));
    }

    let tls = is_tls.then(|| connector(connection, &files)).transpose()?;
    Ok(Credentials { authorization, headers, tls, files })
}

fn connector(connection: &Connection, files: &Files) -> Result<Connector, TlsError> {
    let tls = &connection.tls;
    let trust = match &tls.ca {
        _ if tls.skips_verification => Trust::Any,
        Some(ca) if connection.is_of_prometheus => {
            Trust::SignedOrListed(Authorities::of_pem(files.bytes_of(ca))?)
        }
        Some(ca) => Trust::SignedOrPinned(Authorities::of_pem(files.bytes_of(ca))?),
        // A check of the configuration does not read the system's CA certificates, so it uses the
        // built-in ones.
        None => Trust::SignedOrListed(files.system.clone().unwrap_or_else(Authorities::built_in)),
    };

    let identity = tls.identity.as_ref();
    let options = ClientOptions {
        identity: identity.map(|(chain, key)| (files.bytes_of(chain), files.bytes_of(key))),
        versions: tls.min_version.unwrap_or(Version::Tls12)
            ..=tls.max_version.unwrap_or(Version::Tls13),
        // Prometheus never resumes TLS sessions, and OpenSSL servers that require client
        // certificates often fail when a client tries.
        resumes_sessions: !connection.is_of_prometheus,
        ..ClientOptions::new(trust)
    };
    Ok(options.connector()?.with_server_name(tls.server_name.as_deref()))
}
