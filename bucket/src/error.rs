//! Why work on the bucket has failed.

use m3_io::file::ReplaceError;
use m3_s3::RequestError;
use m3_shard::block::{BlockError, ObjectId};
use std::io;
use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
pub enum BucketError {
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Block(#[from] BlockError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Replace(#[from] ReplaceError),
    #[error(
        "{0:?} is not the address of a bucket: write it as s3://BUCKET or s3://BUCKET/PREFIX. No \
         folder of the prefix may be empty, \".\" or \"..\", or begin or end with a space"
    )]
    BadUrl(String),
    #[error(
        "the claim {key} cannot be read: {why}. No object is deleted until it is readable, or \
         removed with m3ring bucket forget KEY --force"
    )]
    BadClaim { key: String, why: String },
    #[error(
        "{} cannot be read: {why}. Restore it, or remove it and restart the node, whose earlier \
         claims then stay until m3ring bucket forget",
        .path.display()
    )]
    BadRecord { path: PathBuf, why: String },
    #[error("the claims change faster than they are read")]
    ClaimsChange,
    #[error("the snapshots are created, renamed or removed faster than their stubs are read")]
    SnapshotsChange,
    #[error(
        "the bucket does not list this node's claim {0}, so no object is deleted. See that no \
         lifecycle rule removes objects there"
    )]
    OwnClaimMissing(String),
    #[error("the object {0} is marked for deletion; a node that has it will upload it again")]
    Marked(ObjectId),
    #[error("an object was uploaded, and then could not be used: {0}")]
    NotAdopted(Box<Self>),
    #[error(
        "the object {object} of node {node} is missing or corrupt: put it back, or give it up on \
         that node with m3ring bucket forget"
    )]
    LostAtPeer { node: String, object: ObjectId },
    #[error("the object {0} has another namespace, period or part than expected")]
    OtherObject(ObjectId),
    #[error(
        "no claim of this data directory names the object of the corrupt stub {0}. Copy the stub \
         from a snapshot, or rebuild the directory with m3ring bucket attach"
    )]
    UnknownStub(String),
    #[error("the disk has no space for the {0} bytes of an object: free some, or enlarge the disk")]
    NoSpace(u64),
    #[error("the bucket has not been reached since the start: {0}")]
    Unverified(String),
    #[error("nothing is uploaded while {0}")]
    Blocked(String),
    #[error("node {node} has objects in {url}, which is not this node's bucket")]
    OtherBucket { node: String, url: String },
    #[error("the placement has changed, or a flush takes long; try again")]
    Busy,
    /// A request to another node has failed.
    #[error(transparent)]
    Peer(Box<dyn std::error::Error + Send + Sync>),
    #[error("the node has no bucket: start it with --bucket s3://BUCKET/PREFIX")]
    NoBucket,
    #[error("the node is stopping")]
    Stopping,
    #[error(
        "{0} is not among this node's missing objects, which m3ring bucket status lists. No other \
         object can be forgotten"
    )]
    NotMissing(ObjectId),
    #[error(
        "none of this node's objects is intact in {0}, so nothing was given up. Check --bucket \
         and AWS_ENDPOINT_URL. If all objects are lost for good, add --force"
    )]
    NoneFound(String),
    #[error("the object {0} is intact again, so nothing was given up")]
    Intact(ObjectId),
    #[error("the bucket has no claim of {0}: m3ring bucket status --bucket URL lists what it has")]
    NoSuchClaim(String),
    #[error(
        "{id} does not say whose samples are wanted, and nothing was attached. Name one of these \
         instead:{candidates}"
    )]
    SeveralCandidates { id: String, candidates: String },
}

impl From<m3_io::Gone> for BucketError {
    fn from(_: m3_io::Gone) -> Self {
        Self::Stopping
    }
}
