//! An etcd with a copy on the node's disk, so that the node starts and serves without it.
//!
//! Reads come from this node's copy, as far as it has one. Whoever must see every change that was
//! acknowledged before asks [`CachedKv::etcd`]. Changes go to etcd.
//!
//! The file has the format of the embedded store (`FORMAT.md`), one version of each key, and
//! nothing that ends with a lease. The id of the cluster is among its documents. It is replaced as
//! a whole, at most once a second unless [`CachedKv::save`] asks for it.

use std::cell::Cell;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use m3_io::file::{create_dir_all, read_file, replace_file};
use m3_io::{Semaphore, spawn, time};

use super::change::{Change, Compare, Txn};
use super::etcd::{EtcdKv, Options};
use super::identity::{self, ClusterId};
use super::lease::Lease;
use super::watch::{Content, Watch};
use super::{Kv, Pending, Versioned, image};
use crate::Error;
use crate::limits::STORE_BYTES_MAX;

/// The shortest time between two writes of the file.
const WRITTEN_EVERY: Duration = Duration::from_secs(1);
/// Bytes of the file before its documents, which change without them.
const HEAD_BYTES: usize = 32;

/// A store in an etcd with a copy on disk. Clones are handles to the same store.
#[derive(Clone)]
pub struct CachedKv {
    etcd: EtcdKv,
    saved: Rc<Saved>,
}

impl fmt::Debug for CachedKv {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("CachedKv").field(&self.etcd).finish()
    }
}

impl CachedKv {
    /// Reads the copy at `path`, if there is one, and begins to connect. Its directory is created.
    ///
    /// # Errors
    /// [`Error::Io`]; [`Error::OtherCluster`] if the copy is not of the cluster that `options`
    /// name. A damaged copy is left aside, for etcd has what it had.
    pub async fn open(path: impl Into<PathBuf>, mut options: Options) -> Result<Self, Error> {
        let path = path.into();
        let failed = |action, error: io::Error| Error::Io {
            path: path.clone(),
            action,
            reason: error.to_string(),
        };
        if let Some(directory) = path.parent().filter(|parent| !parent.as_os_str().is_empty()) {
            let made = create_dir_all(directory).await;
            made.map_err(|error| failed("make the directory of", error))?;
        }
        let table = match read_file(&path, STORE_BYTES_MAX as u64).await {
            Ok(bytes) => image::decode(&path, &bytes)
                .inspect_err(|error| tracing::warn!(%error, "the copy of etcd is not used"))
                .ok(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(failed("read", error)),
        };
        let content = match table {
            Some(table) => {
                let key = identity::key_of(&options.environment);
                let found =
                    table.get(&key).map(|found| identity::parse(&key, found)).transpose()?;
                match options.cluster {
                    Some(known) if found != Some(known) => {
                        return Err(Error::OtherCluster { known, found });
                    }
                    _ => options.cluster = found,
                }
                let content = Content::new(table);
                content.mark_stale(time::now());
                content
            }
            None => Content::unknown(),
        };
        let etcd = EtcdKv::with_content(options, content);
        let (content, turn) = (Rc::clone(etcd.content()), Semaphore::new(1));
        let saved = Rc::new(Saved { path, content, written: Cell::default(), turn });
        spawn(Rc::clone(&saved).follow(etcd.stop()));
        Ok(Self { etcd, saved })
    }

    /// Writes the copy now, with all that watches have told. A failure is logged.
    pub async fn save(&self) {
        if self.content().is_some() {
            self.saved.write().await;
        }
    }

    /// The same store, read from etcd itself: what admin requests use.
    #[must_use]
    pub fn etcd(&self) -> &EtcdKv {
        &self.etcd
    }

    /// Why this node does not see changes at the moment; `None` if it does.
    #[must_use]
    pub fn trouble(&self) -> Option<Error> {
        self.etcd.trouble()
    }

    fn content(&self) -> Option<&Content> {
        Some(&**self.etcd.content()).filter(|content| content.is_known())
    }
}

/// Writes the documents of the copy at `path` into an etcd that has none of this environment, with
/// the versions that they had: nodes refuse placements with lower ones. Returns how many there are.
///
/// Nodes take no notice until the last document, the identity of the cluster, is there. If this
/// fails, it can be repeated.
///
/// # Errors
/// [`Error::OtherCluster`] if a cluster is there already; [`Error::Damaged`], [`Error::Io`], or
/// those of etcd.
pub async fn restore(path: &Path, mut options: Options) -> Result<usize, Error> {
    let bytes = read_file(path, STORE_BYTES_MAX as u64).await;
    let bytes = bytes.map_err(|error| Error::Io {
        path: path.to_owned(),
        action: "read",
        reason: error.to_string(),
    })?;
    let table = image::decode(path, &bytes)?;
    let identity_key = identity::key_of(&options.environment);
    let missing = || Error::BadDocument {
        key: identity_key.clone(),
        reason: "the copy does not have it, and is of no cluster".to_owned(),
    };
    let own = table.get(&identity_key).ok_or_else(missing)?.clone();
    let known = identity::parse(&identity_key, &own)?;
    options.cluster = None;
    let etcd = EtcdKv::connect(options);
    if let Some(found) = etcd.get(&identity_key).await? {
        let found = Some(identity::parse(&identity_key, &found)?);
        return Err(Error::OtherCluster { known, found });
    }
    let documents = table.list("").into_iter().filter(|(key, _)| *key != identity_key);
    let documents: Vec<_> = documents.chain([(identity_key.clone(), own)]).collect();
    for (key, document) in &documents {
        let mut version = etcd.get(key).await?.map_or(0, |found| found.version);
        while version < document.version {
            let is_last = version + 1 == document.version;
            let value = if is_last { document.value.to_vec() } else { Vec::new() };
            version = etcd.compare_and_set(key, version, value).await?;
        }
    }
    Ok(documents.len())
}

/// The copy on disk.
struct Saved {
    path: PathBuf,
    content: Rc<Content>,
    /// What the file has.
    written: Cell<Vec<u8>>,
    /// Admits one writer at a time.
    turn: Semaphore,
}

impl Saved {
    /// Keeps the file as the content is.
    async fn follow(self: Rc<Self>, stop: m3_io::Gate) {
        let mut watch = Watch::new(&self.content, "");
        while let m3_io::Either::Right(_) = m3_io::race(stop.closed(), watch.next()).await {
            if !self.content.is_stale() && self.write().await {
                time::sleep(WRITTEN_EVERY).await;
            }
        }
    }

    /// Writes the file if it differs from the content. Returns whether it did differ.
    async fn write(&self) -> bool {
        let _turn = self.turn.acquire(1).await;
        let (file, written) = (image::encode(&self.content.table.borrow()), self.written.take());
        match file {
            Ok(file) if file.get(HEAD_BYTES..) == written.get(HEAD_BYTES..) => {
                self.written.set(written);
                return false;
            }
            Ok(file) => match replace_file(&self.path, file.clone()).await {
                Ok(()) => self.written.set(file),
                Err(error) => warn(&self.path, &error),
            },
            Err(error) => warn(&self.path, &error),
        }
        true
    }
}

fn warn(path: &Path, error: &dyn fmt::Display) {
    let path = path.display();
    tracing::warn!(%path, %error, "without etcd, the node would start with older documents");
}

impl Kv for CachedKv {
    fn get<'a>(&'a self, key: &'a str) -> Pending<'a, Option<Versioned>> {
        match self.content() {
            Some(content) => {
                let found = content.table.borrow().get(key).cloned();
                Box::pin(async move { Ok(found) })
            }
            None => self.etcd.get(key),
        }
    }

    fn get_version<'a>(&'a self, key: &'a str, version: u64) -> Pending<'a, Option<Versioned>> {
        self.etcd.get_version(key, version)
    }

    fn list<'a>(&'a self, prefix: &'a str) -> Pending<'a, Vec<(String, Versioned)>> {
        match self.content() {
            Some(content) => {
                let found = content.table.borrow().list(prefix);
                Box::pin(async move { Ok(found) })
            }
            None => self.etcd.list(prefix),
        }
    }

    fn txn(&self, when: Vec<Compare>, then: Vec<Change>) -> Pending<'_, Txn> {
        self.etcd.txn(when, then)
    }

    fn watch(&self, prefix: &str) -> Watch {
        self.etcd.watch(prefix)
    }

    fn lease(&self, ttl: Duration) -> Pending<'_, Lease> {
        self.etcd.lease(ttl)
    }

    fn identity(&self) -> Pending<'_, ClusterId> {
        match self.etcd.known() {
            Some(known) => Box::pin(async move { Ok(known) }),
            None => self.etcd.identity(),
        }
    }
}
