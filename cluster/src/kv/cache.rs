//! An etcd with a copy on the node's disk, so that the node starts and serves without it.
//!
//! Reads come from this node's copy if there is one. Callers that must see every acknowledged
//! change use [`CachedKv::etcd`]. Changes go to etcd.
//!
//! The file has the format of the embedded store (`FORMAT.md`), with one version of each key and no
//! leased keys. It includes the cluster id. It is replaced atomically, at most once a second unless
//! [`CachedKv::save`] is called.

use std::cell::Cell;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use m3_io::file::{create_dir_all, read_file, replace_file};
use m3_io::{Semaphore, boxed, spawn, time};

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
/// The length of the file's header. The header can change while the documents stay the same, so it
/// is ignored when deciding whether to write the file.
const HEAD_BYTES: usize = 32;

/// A store in an etcd with a copy on disk. Clones are handles to the same store.
#[derive(Clone)]
pub struct CachedKv {
    etcd: EtcdKv,
    saved: Rc<DiskCopy>,
}

impl fmt::Debug for CachedKv {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("CachedKv").field(&self.etcd).finish()
    }
}

impl CachedKv {
    /// Reads this node's copy of etcd's contents from `path`, if there is one, and begins to
    /// connect to etcd. The file's directory is created.
    ///
    /// # Errors
    /// [`Error::OtherCluster`] if the copy belongs to another cluster than `options` names. A
    /// corrupt copy is ignored, since etcd has its contents.
    pub async fn open(path: impl Into<PathBuf>, mut options: Options) -> Result<Self, Error> {
        let path = path.into();
        let failed = |action, error| Error::io(&path, action, error);
        if let Some(directory) = path.parent().filter(|parent| !parent.as_os_str().is_empty()) {
            let made = create_dir_all(directory).await;
            made.map_err(|error| failed("make the directory of", error))?;
        }

        let written = Cell::default();
        let table = match read_file(&path, STORE_BYTES_MAX as u64).await {
            Ok(bytes) => image::decode(&path, &bytes)
                .inspect(|_| written.set(bytes.clone()))
                .inspect_err(|error| tracing::warn!(%error, "ignoring the local copy of etcd"))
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
        let content = Rc::clone(etcd.content());
        let turn = Semaphore::new(1);
        let saved = Rc::new(DiskCopy { path, content, written, turn });
        spawn(Rc::clone(&saved).follow(etcd.stop()));
        Ok(Self { etcd, saved })
    }

    /// Writes this node's copy of etcd to disk now, including everything that watches have
    /// reported.
    #[boxed]
    pub async fn save(&self) -> Result<(), Error> {
        if self.content().is_some() {
            self.saved.write().await?;
        }
        Ok(())
    }

    /// How many changes this node's copy of etcd includes. Of two nodes, the one with fewer is
    /// behind.
    #[must_use]
    pub fn change_count(&self) -> u64 {
        self.etcd.history().count()
    }

    /// Encodes this node's copy of etcd, to send it to a node whose copy is older.
    pub fn export(&self) -> Result<Vec<u8>, Error> {
        image::encode(&self.etcd.content().table.borrow())
    }

    /// Adopts another node's copy of etcd if it has all changes of this node's copy, and more.
    /// Returns whether it was adopted.
    pub fn import(&self, bytes: &[u8]) -> Result<bool, Error> {
        Ok(self.etcd.advance(image::decode(Path::new("the copy of another node"), bytes)?))
    }

    /// The client of etcd itself, which bypasses this node's copy. Admin requests use it.
    #[must_use]
    pub fn etcd(&self) -> &EtcdKv {
        &self.etcd
    }

    /// Why this node does not see the changes in etcd at the moment; `None` if it does.
    #[must_use]
    pub fn sync_error(&self) -> Option<Error> {
        self.etcd.sync_error()
    }

    fn content(&self) -> Option<&Content> {
        Some(&**self.etcd.content()).filter(|content| content.is_known())
    }
}

struct DiskCopy {
    path: PathBuf,
    content: Rc<Content>,
    written: Cell<Vec<u8>>,
    /// Admits one writer at a time.
    turn: Semaphore,
}

impl DiskCopy {
    /// Rewrites the file whenever this node's in-memory copy of etcd changes, until `stop` closes.
    async fn follow(self: Rc<Self>, stop: m3_io::Gate) {
        let mut watch = Watch::new(&self.content, "");
        let mut revision = self.content.table.borrow().revision;
        while let m3_io::Either::Right(_) = m3_io::race(stop.closed(), watch.next()).await {
            // Skip the write only if etcd is unreachable and nothing has changed. A change that
            // arrived just before etcd failed must be saved: if etcd loses it, this file is what
            // restores it.
            let before = std::mem::replace(&mut revision, self.content.table.borrow().revision);
            if self.content.is_stale() && revision == before {
                continue;
            }

            let written = self.write().await.inspect_err(|error| {
                tracing::warn!(%error, "cannot save the local copy of etcd; a restart without etcd would use \
                     outdated documents");
            });
            if !matches!(written, Ok(false)) {
                time::sleep(WRITTEN_EVERY).await;
            }
        }
    }

    /// Writes this node's in-memory copy of etcd to its file, unless the file has the same
    /// contents. Returns whether they differed.
    async fn write(&self) -> Result<bool, Error> {
        let _turn = self.turn.acquire(1).await;
        let file = image::encode(&self.content.table.borrow())?;
        let differs = file.get(HEAD_BYTES..) != self.written.take().get(HEAD_BYTES..);
        if differs {
            let replaced = replace_file(&self.path, file.clone()).await;
            replaced.map_err(|error| Error::io(&self.path, "write", io::Error::other(error)))?;
        }
        self.written.set(file);
        Ok(differs)
    }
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
