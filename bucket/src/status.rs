//! The state of a node's bucket, as `/api/v1/status/bucket` shows it.

use crate::claim::{HolderKind, StoredClaim};
use serde::{Deserialize, Serialize};

/// A node's claim that is older than this is not being renewed.
const STALE_AFTER_S: u64 = 24 * 3600;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Phase {
    /// The node has no bucket.
    #[default]
    Disabled,
    /// The node has not claimed and checked its objects since it started.
    Verifying,
    Active,
    /// `m3ring bucket download` has begun.
    Downloading,
    /// The node has all its samples on its own disk, and uploads none.
    Downloaded,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BucketStatus {
    pub state: Phase,
    pub url: String,
    /// The folder that new objects go to.
    pub store: String,
    /// The id of the data directory.
    pub directory: String,
    /// Messages about what blocks the node's work on the bucket, or needs an operator.
    pub problems: Vec<String>,
    /// For how many seconds the oldest period that is not uploaded yet has been due for upload.
    pub backlog_seconds: u64,
    pub cache_bytes: u64,
    pub cache_limit_bytes: u64,
    pub namespaces: Vec<NamespaceStatus>,
    /// The objects of this node that are missing or corrupt.
    pub missing_objects: Vec<MissingObject>,
    /// All claims, as of the last garbage collection.
    pub claims: Vec<ClaimStatus>,
    /// The seconds since the last garbage collection.
    pub collected_seconds_ago: Option<u64>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NamespaceStatus {
    pub name: String,
    /// The size of the block files that have their samples on this node's disk.
    pub local_bytes: u64,
    pub stub_bytes: u64,
    /// The size of the objects that this node reads. Its replicas read, and count, the same
    /// objects.
    pub bucket_bytes: u64,
    pub objects: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MissingObject {
    pub key: String,
    pub namespace: String,
    pub from: String,
    pub to: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClaimStatus {
    pub key: String,
    /// The id of its data directory or backup.
    pub holder: String,
    pub kind: HolderKind,
    /// The name of the node, or where the backup is.
    pub name: String,
    pub objects: u64,
    pub age_seconds: u64,
    /// Whether the claim's node no longer renews it. The claim then keeps its objects until an
    /// operator removes it with `m3ring bucket forget`.
    pub stale: bool,
}

impl ClaimStatus {
    /// The state of a claim (a list of needed objects) when the object storage's clock shows
    /// `now_ns`.
    #[must_use]
    pub fn of(stored: &StoredClaim, now_ns: i64) -> Self {
        let age_ns = stored.written_ns.map_or(0, |written_ns| now_ns.saturating_sub(written_ns));
        let age_seconds = u64::try_from(age_ns / 1_000_000_000).unwrap_or_default();
        Self {
            key: stored.key.clone(),
            holder: stored.holder().to_owned(),
            kind: stored.claim.kind,
            name: stored.claim.name.clone(),
            objects: stored.claim.objects.len() as u64,
            age_seconds,
            // Allow two days instead of one (`STALE_AFTER_S`): after a restart, a node keeps its
            // earlier claims, without renewing them, for a day of uptime.
            stale: stored.claim.kind != HolderKind::Backup && age_seconds > 2 * STALE_AFTER_S,
        }
    }

    /// Whether the claim is recent enough that its node may still be running.
    #[must_use]
    pub fn is_recent(&self) -> bool {
        self.kind != HolderKind::Backup && self.age_seconds < STALE_AFTER_S
    }
}
