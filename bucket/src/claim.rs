//! Claims: the documents in a bucket that list which objects a data directory or a backup needs.
//! Garbage collection deletes the objects that no claim lists.
//!
//! A claim is never changed. Its holder writes a new claim, and then deletes the previous one. The
//! new key sorts after the old key, so even a listing of several pages sees one of the two.

use crate::error::BucketError;
use crate::text::Text;
use m3_io::{boxed, try_join_all};
use m3_s3::FailureCause;
use m3_s3::client::Client;
use m3_shard::block::{ObjectId, RandomId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The version of the claims that this program writes and reads.
const VERSION: u32 = 1;
const BYTES_MAX: u64 = 1 << 30;
/// Claims that are read at a time.
const READ_AT_ONCE: usize = 8;
/// The most attempts to list and read all claims. An attempt fails if a listed claim is replaced
/// before it is read.
const LISTINGS_MAX: usize = 5;

/// The key of a claim: `STORE/claims/HOLDER/COUNTER-RUN`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClaimKey {
    pub store: RandomId,
    /// The id of a data directory, or the name of a backup.
    pub holder: String,
    pub counter: u64,
    /// A random id that is new at each start of the node, so that a clone of a data directory never
    /// writes the same keys as its original.
    pub run: RandomId,
}

impl fmt::Display for ClaimKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { store, holder, counter, run } = self;
        write!(f, "{store}/claims/{holder}/{counter:012}-{run}")
    }
}

impl ClaimKey {
    #[must_use]
    pub fn parse(key: &str) -> Option<Self> {
        let (store, rest) = key.split_once("/claims/")?;
        let (holder, rest) = rest.split_once('/')?;
        let (counter, run) = rest.split_once('-')?;
        let holder = holder.to_owned();
        Some(Self {
            store: store.parse().ok()?,
            holder,
            counter: counter.parse().ok()?,
            run: run.parse().ok()?,
        })
    }
}

/// The key of the mark by which garbage collection announces that it will delete `object`. No node
/// may begin to use a marked object.
#[must_use]
pub fn mark_key(object: ObjectId) -> String {
    format!("{}/marks/{}", object.store, object.id)
}

/// Who has written a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum HolderKind {
    Standalone,
    Replica,
    Backup,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Claim {
    version: u32,
    pub kind: HolderKind,
    /// `ID at HOST:PATH` of a node, or where the backup is.
    pub name: String,
    /// The objects that must stay: those of stubs, of snapshots and of running uploads.
    pub objects: BTreeSet<Text<ObjectId>>,
    /// What is needed to rebuild the data directory from the bucket.
    pub namespaces: Vec<ClaimedNamespace>,
    /// `None` in the claims of backups and of earlier releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lineage: Option<Lineage>,
}

/// The history of a data directory, which distinguishes its claims from those of its copies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Lineage {
    /// The store of the holder's uploads. For a replica it is the id of its cluster.
    pub store: Text<RandomId>,
    /// The earlier runs of the node on this data directory, each with the counter of its last
    /// claim.
    pub earlier_runs: BTreeMap<Text<RandomId>, u64>,
    /// The ids of the nodes in the holder's placements. Empty if it has none, or does not say.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub members: BTreeSet<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClaimedNamespace {
    pub number: u32,
    /// The text of its `namespace.json`.
    pub document: Option<String>,
    /// Its file of tombstones, in Base64.
    pub tombstones: Option<String>,
    pub stubs: Vec<ClaimedStub>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClaimedStub {
    /// The name of the stub.
    pub file: String,
    pub object: Text<ObjectId>,
    /// The length of the object.
    pub bytes: u64,
}

impl Claim {
    #[must_use]
    pub fn new(kind: HolderKind, name: String, objects: impl Iterator<Item = ObjectId>) -> Self {
        let objects = objects.map(Text).collect();
        Self { version: VERSION, kind, name, objects, namespaces: Vec::new(), lineage: None }
    }

    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a claim has only texts and numbers")
    }

    fn decode(key: &str, bytes: &[u8]) -> Result<Self, BucketError> {
        let bad = |why: String| BucketError::BadClaim { key: key.to_owned(), why };
        let claim: Self = serde_json::from_slice(bytes).map_err(|error| bad(error.to_string()))?;
        if claim.version != VERSION {
            return Err(bad(format!("it has version {}, of a later release", claim.version)));
        }
        Ok(claim)
    }

    /// The stores (top-level folders of the bucket) that contain the claimed objects. The claim is
    /// written to each of them.
    #[must_use]
    pub fn stores(&self) -> BTreeSet<RandomId> {
        self.objects.iter().map(|object| object.0.store).collect()
    }
}

/// A claim in the bucket.
#[derive(Clone, Debug)]
pub struct StoredClaim {
    pub key: String,
    /// When the claim was written, by the clock of the object storage.
    pub written_ns: Option<i64>,
    pub claim: Claim,
}

impl StoredClaim {
    /// The id of the data directory or backup that wrote this claim.
    #[must_use]
    pub fn holder(&self) -> &str {
        holder_of(&self.key)
    }

    /// Whether this claim is a successor of `other`, so that `other` is obsolete. Claims of two
    /// clones of a data directory do not replace each other. If this claim does not list its node's
    /// earlier runs, because an older release wrote it, the later claim counts as the successor.
    #[must_use]
    pub fn replaces(&self, other: &Self) -> bool {
        let Some((own, theirs)) = ClaimKey::parse(&self.key).zip(ClaimKey::parse(&other.key))
        else {
            return false;
        };

        own.holder == theirs.holder
            && match &self.claim.lineage {
                _ if own.run == theirs.run => own.counter > theirs.counter,
                Some(of) => of.earlier_runs.get(&Text(theirs.run)) >= Some(&theirs.counter),
                None if other.claim.lineage.is_some() && other.replaces(self) => false,
                None => (self.written_ns, &self.key) > (other.written_ns, &other.key),
            }
    }
}

/// The last part, `COUNTER-RUN`, of a claim's key `STORE/claims/HOLDER/COUNTER-RUN`.
#[must_use]
pub fn name_of(key: &str) -> &str {
    key.splitn(4, '/').last().unwrap_or_default()
}

fn holder_of(key: &str) -> &str {
    key.split('/').nth(2).unwrap_or_default()
}

/// Whether the `id` that an operator has given names the claim `key`. It may be the whole key, the
/// id of the data directory or backup that wrote the claim, or the key's last part.
#[must_use]
pub fn is_named(key: &str, id: &str) -> bool {
    [key, holder_of(key), name_of(key)].contains(&id)
}

/// The keys of the claims (lists of needed objects) in the bucket's folder `store`, each with the
/// time when it was written.
#[boxed]
pub async fn list(
    client: &Client,
    store: RandomId,
) -> Result<Vec<(String, Option<i64>)>, BucketError> {
    let listed = client.list(&format!("{store}/claims")).await?.into_iter();
    // Some storages and consoles list folders as empty objects.
    let files = listed.filter(|one| !one.name.is_empty() && !one.name.ends_with('/'));
    Ok(files.map(|one| (format!("{store}/claims/{}", one.name), one.written_ns)).collect())
}

/// Lists and reads all claims (lists of needed objects) in the bucket's folder `store`. If a listed
/// claim is gone before it is read, the listing is repeated, since its successor may not have been
/// listed. So the result includes every object that was claimed during the whole call.
#[boxed]
pub async fn read_all(client: &Client, store: RandomId) -> Result<Vec<StoredClaim>, BucketError> {
    let read = async |(key, written_ns): (String, Option<i64>)| {
        let claim = Claim::decode(&key, &client.get(&key, BYTES_MAX).await?)?;
        Ok(StoredClaim { key, written_ns, claim })
    };

    for _ in 0..LISTINGS_MAX {
        let listed = list(client, store).await?.into_iter();
        match try_join_all(READ_AT_ONCE, listed.map(&read)).await {
            Err(BucketError::Request(error)) if error.is(FailureCause::Missing) => {}
            claims => return claims,
        }
    }
    Err(BucketError::ClaimsChange)
}

/// The ids of the stores: the folders directly below the bucket's prefix, one for each cluster or
/// standalone node.
#[boxed]
pub async fn list_stores(client: &Client) -> Result<Vec<RandomId>, BucketError> {
    Ok(client.list_folders().await?.iter().filter_map(|name| name.parse().ok()).collect())
}
