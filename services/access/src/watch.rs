//! Reloads the web configuration file while the node runs: a change takes effect within seconds.
//!
//! Core 0 polls the file and the certificates that it names. A file is rejected if it is invalid,
//! or if it would remove a protection (see the module `reload`).

use super::reload::{self, ReloadError};
use super::{Access, Rules};
use m3_config::watch::{Rejection, WatchedFile, poll_file};
use m3_config::web::WebConfig;
use m3_config::web::tls::{TlsConfig, TlsSectionError};
use m3_config::{ConfigError, FILE_BYTES_MAX};
use m3_io::net::tls::CurrentTls;
use m3_io::{Gate, blocking, external};
use std::cell::RefCell;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Why the web configuration file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum WebError {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("{}: {source}", .path.display())]
    NotUtf8 { path: PathBuf, source: std::str::Utf8Error },
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Tls(#[from] TlsSectionError),
    #[error(transparent)]
    Reload(#[from] ReloadError),
}

/// The web configuration file and the rules loaded from it.
#[derive(Clone, Debug)]
pub struct WebFile {
    path: PathBuf,
    loaded: Loaded,
    key: Key,
    tls: CurrentTls,
}

/// The contents of the file, and of the files that it names.
#[derive(Clone, Debug, PartialEq)]
struct Contents {
    text: Vec<u8>,
    named: Vec<Vec<u8>>,
}

#[derive(Clone, Debug)]
struct Loaded {
    contents: Contents,
    rules: Arc<Rules>,
}

/// A random key that is generated when the process starts. `Debug` does not print it.
#[derive(Clone)]
struct Key([u8; 32]);

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key(secret)")
    }
}

impl WebFile {
    /// Reads the web configuration file and its certificates at startup, before the worker threads
    /// run. Blocks.
    pub fn open(path: &Path) -> Result<Self, WebError> {
        let read = |path: &Path| blocking::read_file(path, FILE_BYTES_MAX as u64);
        let text = read(path)?;
        let config = parse(path, &text)?;
        let named = files(&config).map(read).collect::<Result<Vec<_>, _>>()?;
        let rules = Rules::new(config, &named, None)?;
        let contents = Contents { text, named };

        let key = Key(blocking::random()?);
        let tls = CurrentTls::new(rules.acceptor());
        Ok(Self { path: path.to_owned(), loaded: Loaded { contents, rules }, key, tls })
    }

    /// The authentication and TLS rules that were loaded at startup.
    #[must_use]
    pub const fn rules(&self) -> &Arc<Rules> {
        &self.loaded.rules
    }

    /// The TLS acceptor of the HTTP listeners, which follows reloads.
    #[must_use]
    pub fn tls(&self) -> CurrentTls {
        self.tls.clone()
    }

    /// The random key with which logins are hashed before they are cached.
    pub const fn key(&self) -> [u8; 32] {
        self.key.0
    }

    /// Polls the web configuration file and its certificates until `stop` closes, and passes
    /// changed authentication and TLS rules to `set`.
    pub async fn watch(self, access: &Access, stop: &Gate, set: impl AsyncFn(Arc<Rules>)) {
        let watched = WatchedFile::new(self.loaded.contents.clone());
        let current = RefCell::new(self.loaded.clone());
        let read = async || {
            let before = current.borrow().clone();
            before.read_again(&self.path).await.map_err(|error| error.to_string())
        };

        let apply = async |contents: &Contents| {
            let rules = current.borrow().next_rules(&self.path, contents);
            let rules = rules.map_err(|error| Rejection::Transient(error.to_string()))?;
            current.replace(Loaded { contents: contents.clone(), rules: Arc::clone(&rules) });

            let file = self.path.display();
            tracing::info!(%file, access = %rules.config, "new rules are in force");
            self.tls.set(rules.acceptor());
            set(rules).await;
            Ok(())
        };

        let report =
            async |error: Option<&str>| access.count(|stats| stats.is_file_bad = error.is_some());
        poll_file(&self.path, stop, async || watched.reload(&read, &apply).await, report).await;
    }
}

impl Loaded {
    async fn read_again(&self, path: &Path) -> Result<Contents, WebError> {
        let read = async |path: &Path| external::read_file(path, FILE_BYTES_MAX as u64).await;
        let text = read(path).await?;
        let changed = (text != self.contents.text).then(|| parse(path, &text)).transpose()?;

        let mut named = Vec::new();
        for path in files(changed.as_ref().unwrap_or(&self.rules.config)) {
            named.push(read(path).await?);
        }
        Ok(Contents { text, named })
    }

    /// Builds the authentication and TLS rules from the changed `contents` of the web
    /// configuration. Fails if they would remove a protection that the current rules have.
    fn next_rules(&self, path: &Path, contents: &Contents) -> Result<Arc<Rules>, WebError> {
        let config = parse(path, &contents.text)?;
        reload::check(&self.rules.config, &config)?;
        Ok(Rules::new(config, &contents.named, Some(&self.rules))?)
    }
}

/// The certificate and key files that the web configuration names.
fn files(config: &WebConfig) -> impl Iterator<Item = &Path> {
    config.tls.iter().chain(&config.cluster_tls).flat_map(TlsConfig::files)
}

fn parse(path: &Path, text: &[u8]) -> Result<WebConfig, WebError> {
    let not_utf8 = |source| WebError::NotUtf8 { path: path.to_owned(), source };
    Ok(WebConfig::read(path, std::str::from_utf8(text).map_err(not_utf8)?)?)
}
