//! Writes a node's copy of the documents into an etcd that lost them, or some of their changes.
//!
//! Invariant: no node follows etcd while it is half restored. The identity of the cluster is
//! withdrawn first and written last, so a restore that fails can be repeated.

use m3_io::boxed;
use std::path::Path;

use m3_io::file::read_file;
use serde_json::json;

use super::election::ELECTION_KIND;
use super::etcd::{EtcdKv, Options};
use super::history::{self, History};
use super::identity::{self, ClusterId};
use super::table::Table;
use super::{Change, Kv, Versioned, image};
use crate::Error;
use crate::limits::STORE_BYTES_MAX;

#[derive(Debug)]
pub struct RestoreSource(Table);

impl RestoreSource {
    /// Reads the copy of etcd in the file at `path`.
    #[boxed]
    pub async fn read(path: &Path) -> Result<Self, Error> {
        let bytes = read_file(path, STORE_BYTES_MAX as u64).await;
        let bytes = bytes.map_err(|error| Error::io(path, "read", error))?;
        image::decode(path, &bytes).map(Self)
    }

    /// The given documents of cluster `id`, for a data directory without a copy of etcd.
    pub fn of(environment: &str, id: ClusterId, mut documents: Vec<Change>) -> Result<Self, Error> {
        let identity = json!({ "id": id.to_string() }).to_string();
        documents.push(Change::set(identity::key_of(environment), identity));
        Table::default().with(&documents).map(Self)
    }
}

/// Replaces this environment's documents in etcd with those of `source`, at no lower versions.
/// Returns how many there are.
///
/// # Errors
/// [`Error::OtherCluster`] if etcd holds another cluster with a placement, or this cluster with all
/// its changes.
#[boxed]
pub async fn restore(source: RestoreSource, options: Options) -> Result<usize, Error> {
    let RestoreSource(copy) = source;
    let environment = options.environment.clone();
    let identity_key = identity::key_of(&environment);
    let identity = copy.get(&identity_key).ok_or_else(|| Error::BadDocument {
        key: identity_key.clone(),
        reason: "the copy has no cluster id".to_owned(),
    })?;
    let known = identity::parse(&identity_key, identity)?;
    let etcd = EtcdKv::unwatched(options);
    let there = etcd.table("").await?;

    let is_ours = |key: &str| {
        // The name of an environment may have a slash.
        let first = key_part(key, 1).unwrap_or_default();
        let both = format!("{first}/{}", key_part(key, 2).unwrap_or_default());
        let has_cluster = |name: &&str| {
            let key = identity::key_of(name);
            copy.get(&key).is_some() || there.get(&key).is_some()
        };
        [both.as_str(), first].into_iter().find(has_cluster).is_none_or(|name| name == environment)
    };

    let found = there.get(&identity_key).and_then(|one| identity::parse(&identity_key, one).ok());
    let is_in_use = match found {
        None => false,
        Some(id) if id == known => {
            History::of(&there, &environment).includes(&History::of(&copy, &environment))
        }
        // A node with an empty directory founds a cluster without data in an emptied etcd.
        Some(_) => there.keys.keys().any(|key| is_ours(key) && key.contains("_sd.placement/")),
    };

    if is_in_use {
        return Err(Error::OtherCluster { known, found });
    }

    let withdrawn = json!({ "restoring": known.to_string() }).to_string();
    etcd.set(&identity_key, withdrawn.into_bytes()).await?;

    let counters = history::prefix(&environment);
    for key in there.keys.keys().filter(|key| is_ours(key) && copy.get(key).is_none()) {
        if !key.starts_with(&counters) && !there.leased.contains_key(key) {
            etcd.delete(key).await?;
        }
    }

    let mut count = 1;
    // The next leader writes flush times again, and their versions are too high to count up to.
    let is_restored =
        |key: &str| is_ours(key) && key != identity_key && key_part(key, 0) != Some(ELECTION_KIND);
    for (key, document) in copy.below("").filter(|(key, _)| is_restored(key)) {
        write(&etcd, key, document, there.get(key)).await?;
        count += usize::from(!key.starts_with(&counters));
    }

    let counter = Change::set(history::counter_key(&environment, ""), Vec::new());
    let identity = Change::set(identity_key.as_str(), identity.value.to_vec());
    etcd.txn(Vec::new(), vec![counter, identity]).await?;
    Ok(count)
}

/// Sets a key repeatedly until it has the document's value and version, because etcd has no way to
/// set a version.
async fn write(
    etcd: &EtcdKv,
    key: &str,
    document: &Versioned,
    found: Option<&Versioned>,
) -> Result<(), Error> {
    let mut version = found.map_or(0, |found| found.version);
    if version >= document.version && found.is_some_and(|found| found.value == document.value) {
        return Ok(());
    }
    while version + 1 < document.version {
        version = etcd.compare_and_set(key, version, Vec::new()).await?;
    }
    etcd.compare_and_set(key, version, document.value.to_vec()).await.map(drop)
}

/// A part of a key behind its zone: 0 is the kind of document, and 1 the environment. Several
/// clusters may share an etcd.
fn key_part(key: &str, at: usize) -> Option<&str> {
    key.split('/').nth(if key.starts_with("_zone/") { at + 2 } else { at })
}
