//! Errors of backups and restores. Each message says what to do about it.

use m3_bucket::BucketError;
use m3_io::IoError;
use m3_s3::{FailureCause, RequestError};
use m3_shard::block::BlockError;
use std::io;
use std::path::PathBuf;

/// Why an operation on backups failed. `destination` is the directory or bucket with the backups.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error(
        "{0} does not have its store: check AWS_ENDPOINT_URL and --bucket. If the store is gone for \
         good, remove the backup's file claims-NAME from the destination"
    )]
    NoStore(String),
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error("another backup or prune is running in {place} ({holder}): retry when it has finished")]
    Busy { place: String, holder: String },
    /// A stored file fails its checks.
    #[error("{file} is corrupt: {why}")]
    Corrupt { file: String, why: String },
    #[error(transparent)]
    Destination(#[from] DestinationError),
    #[error(transparent)]
    Lock(IoError),
    #[error("{} was removed, so another backup or prune may have begun: try again", .0.display())]
    LockRemoved(PathBuf),
    #[error(
        "the lock in the bucket was removed or could not be renewed, so another backup or prune \
         may have begun: try again"
    )]
    LeaseLost,
    #[error("there is no backup in {0}")]
    NoBackup(String),
    #[error(
        "{0} has the files of backups but lists no manifest, as an incomplete copy would, so nothing \
         was removed. If its backups are gone, delete the destination"
    )]
    NoManifests(String),
    #[error(
        "there is no backup {name:?} in {destination}; m3ring backup list {destination} shows all, \
         the newest one is {newest}"
    )]
    UnknownBackup { name: String, destination: String, newest: String },
    /// No backup was named, and the newest is not obvious. `choices` has a line for each candidate.
    #[error(
        "{destination} {why}. Nothing was restored; choose a backup with m3ring restore \
         {destination} NAME. The newest ones are:{choices}"
    )]
    AmbiguousRestore { destination: String, why: &'static str, choices: String },
    /// The backups may be another node's. `choices` has a line for each data directory.
    #[error(
        "{destination} {why}. Nothing was removed; choose a directory with m3ring backup prune \
         {destination} DIRECTORY, by its id. The newest backup of each is:{choices}"
    )]
    AmbiguousPrune { destination: String, why: String, choices: String },
    #[error(
        "the backup {name} has format {version}, and this program reads up to {max}: use a later \
         version of m3ring"
    )]
    LaterFormat { name: String, version: String, max: u32 },
    #[error("{} changed while it was read, so no backup was made: try again", .0.display())]
    SourceChanged(PathBuf),
    #[error(
        "{} is not empty: it has {entry:?}. Nothing was changed there. Give an empty or a new \
         directory with --data-dir",
        .dir.display()
    )]
    TargetNotEmpty { dir: PathBuf, entry: String },
    #[error(
        "{} holds an unfinished restore of {backup}. Repeat that restore, or remove the directory",
        .dir.display()
    )]
    OtherRestore { dir: PathBuf, backup: String },
    #[error(
        "the backup {name} cannot be restored in full:\n  {}\nRepeat the command with --partial to \
         accept this and use what is intact, or restore another backup into a new directory",
        .losses.join("\n  ")
    )]
    Incomplete { name: String, losses: Vec<String> },
    /// A request to the bucket with the old blocks has failed, and not one to the destination.
    #[error("the bucket with the old blocks cannot be used: {0}")]
    Bucket(RequestError),
    #[error(transparent)]
    Record(#[from] BucketError),
    #[error(
        "the data directory has stubs, but their bucket is unknown: {0}. Start the node once with \
         its --bucket"
    )]
    NoRecord(io::Error),
    #[error("cannot read the stub {path}: {source}")]
    Stub { path: String, source: BlockError },
    /// `error` is probably a consequence of a corrupt file.
    #[error("{error}; {corruption}")]
    AfterCorruption { error: Box<Self>, corruption: String },
}

/// Why a directory or bucket cannot hold backups.
#[derive(Debug, thiserror::Error)]
pub enum DestinationError {
    /// The message does not repeat the input, which may contain a key.
    #[error(
        "write a destination in a bucket as s3://BUCKET/PREFIX. The server's address belongs in \
         AWS_ENDPOINT_URL, and the key in AWS_ACCESS_KEY_ID"
    )]
    BadBucket,
    #[error(
        "a destination that begins with \"{0}:\" is not supported. Give a directory as a plain \
         path (with ./ before a name that has a colon), or s3://BUCKET/PREFIX; AWS_ENDPOINT_URL \
         selects any S3-compatible storage"
    )]
    Scheme(String),
    #[error(
        "{0:?} is not a valid destination: give the path of a directory in full, or \
         s3://BUCKET/PREFIX"
    )]
    BadPath(String),
    #[error(
        "{destination} is inside the data directory {}: choose a path outside it, preferably on \
         another disk",
        .dir.display()
    )]
    InsideDataDir { destination: String, dir: PathBuf },
    #[error(
        "{} is inside {destination}, which holds the backups: give another directory with \
         --data-dir",
        .dir.display()
    )]
    ContainsDataDir { destination: String, dir: PathBuf },
    #[error(
        "{} cannot hold backups: it contains {entry:?}. Give an empty or a new directory",
        .path.display()
    )]
    NotEmpty { path: PathBuf, entry: String },
    #[error(
        "the storage does not list {0}, which was just written, so locking cannot work: use one \
         with consistent listings"
    )]
    InconsistentListing(String),
}

impl BackupError {
    /// Whether the storage failed for this cause.
    pub(crate) fn is(&self, wanted: FailureCause) -> bool {
        matches!(self, Self::Request(error) if error.is(wanted))
    }
}
