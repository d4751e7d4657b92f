//! Reloads the web configuration file while the node runs: a change takes effect within seconds.
//!
//! Core 0 polls the file and the certificates that it names. A file that is invalid or would remove
//! a protection (`reload`) is rejected.

use super::reload::{self, ReloadError};
use super::{Access, Rules};
use m3_config::watch::poll_file;
use m3_config::web::WebConfig;
use m3_config::web::tls::{TlsConfig, TlsSectionError};
use m3_config::{ConfigError, FILE_BYTES_MAX};
use m3_io::net::tls::CurrentTls;
use m3_io::{Gate, blocking, file};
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

/// The contents of the file and of the files that it names, and the rules built from them.
#[derive(Clone, Debug)]
struct Loaded {
    text: Vec<u8>,
    contents: Vec<Vec<u8>>,
    rules: Arc<Rules>,
}

/// A secret of this process.
#[derive(Clone)]
struct Key([u8; 32]);

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key(secret)")
    }
}

impl WebFile {
    /// Reads the file before the cores start.
    pub fn open(path: &Path) -> Result<Self, WebError> {
        let read = |path: &Path| blocking::read_file(path, FILE_BYTES_MAX as u64);
        let text = read(path)?;
        let config = parse(path, &text)?;
        let contents = files(&config).map(read).collect::<Result<Vec<_>, _>>()?;
        let rules = Rules::new(config, &contents, None)?;
        let key = Key(blocking::random()?);
        let tls = CurrentTls::new(rules.acceptor());
        Ok(Self { path: path.to_owned(), loaded: Loaded { text, contents, rules }, key, tls })
    }

    /// The rules at startup.
    #[must_use]
    pub const fn rules(&self) -> &Arc<Rules> {
        &self.loaded.rules
    }

    /// The TLS acceptor of the HTTP listeners, which follows reloads.
    #[must_use]
    pub fn tls(&self) -> CurrentTls {
        self.tls.clone()
    }

    /// The key for hashing cached logins.
    pub const fn key(&self) -> [u8; 32] {
        self.key.0
    }

    /// Polls the files until `stop` closes, and passes new rules to `set`.
    pub async fn watch(mut self, access: &Access, stop: &Gate, set: impl AsyncFn(Arc<Rules>)) {
        let path = self.path.clone();
        let reload = async || {
            let changed = self.reload_if_changed().await.map_err(|error| error.to_string())?;
            let Some(loaded) = changed else { return Ok(()) };
            let file = path.display();
            tracing::info!(%file, access = %loaded.rules.config, "new rules are in force");

            let warning = loaded.rules.config.warning();
            let before = self.loaded.rules.config.warning();
            if let Some(line) = warning.filter(|line| Some(line) != before.as_ref()) {
                tracing::warn!(%file, "{line}");
            }

            self.tls.set(loaded.rules.acceptor());
            set(Arc::clone(&loaded.rules)).await;
            self.loaded = loaded;
            Ok(())
        };

        let report =
            async |error: Option<&str>| access.count(|stats| stats.is_file_bad = error.is_some());
        poll_file(&path, stop, reload, report).await;
    }

    /// Reads all files; `None` if nothing has changed.
    async fn reload_if_changed(&self) -> Result<Option<Loaded>, WebError> {
        let read = async |path: &Path| file::read_file(path, FILE_BYTES_MAX as u64).await;
        let text = read(&self.path).await?;
        let before = &self.loaded;
        let changed = (text != before.text).then(|| parse(&self.path, &text)).transpose()?;
        let mut contents = Vec::new();
        for path in files(changed.as_ref().unwrap_or(&before.rules.config)) {
            contents.push(read(path).await?);
        }

        if changed.is_none() && contents == before.contents {
            return Ok(None);
        }

        let config = changed.unwrap_or_else(|| before.rules.config.clone());
        reload::check(&before.rules.config, &config)?;
        let rules = Rules::new(config, &contents, Some(&before.rules))?;
        Ok(Some(Loaded { text, contents, rules }))
    }
}

/// The other files that the file names.
fn files(config: &WebConfig) -> impl Iterator<Item = &Path> {
    config.tls.iter().chain(&config.cluster_tls).flat_map(TlsConfig::files)
}

fn parse(path: &Path, text: &[u8]) -> Result<WebConfig, WebError> {
    let not_utf8 = |source| WebError::NotUtf8 { path: path.to_owned(), source };
    Ok(WebConfig::read(path, std::str::from_utf8(text).map_err(not_utf8)?)?)
}
