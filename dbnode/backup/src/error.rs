//! Errors of backups and restores. Each message says what to do about it.

use m3_io::IoError;
use std::error::Error;
use std::io;
use std::path::PathBuf;

/// Why an operation on backups failed. `destination` is the directory or bucket with the backups.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("{0}")]
    Io(#[from] io::Error),
    /// The storage or the node rejected a request, or did not respond.
    #[error("cannot {wanted}: {why}")]
    Storage { wanted: String, cause: FailureCause, why: String },
    #[error("another backup or prune is running in {place} ({holder}): retry when it has finished")]
    Busy { place: String, holder: String },
    /// A stored file fails its checks.
    #[error("{file} is corrupt: {why}")]
    Corrupt { file: String, why: String },
    #[error(transparent)]
    Destination(#[from] DestinationError),
    #[error(transparent)]
    Aws(#[from] AwsConfigError),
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

/// Why the AWS variables and profiles are unusable.
#[derive(Debug, thiserror::Error)]
pub enum AwsConfigError {
    #[error(
        "there are no credentials for S3: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or \
         AWS_PROFILE, or give the pod, task or instance a role. With an endpoint other than AWS, \
         an instance's role needs AWS_EC2_METADATA_SERVICE_ENDPOINT"
    )]
    NoCredentials,
    #[error("set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or neither")]
    PartialKey,
    #[error("the profile {0} needs both aws_access_key_id and aws_secret_access_key")]
    PartialProfileKey(String),
    #[error("AWS_WEB_IDENTITY_TOKEN_FILE is set: set AWS_ROLE_ARN to the role, too")]
    NoRoleArn,
    #[error(
        "there is no profile {0} in ~/.aws/credentials (AWS_SHARED_CREDENTIALS_FILE) or \
         ~/.aws/config (AWS_CONFIG_FILE): correct AWS_PROFILE or source_profile"
    )]
    UnknownProfile(String),
    #[error("source_profile leads through more than {0} profiles, or forms a cycle")]
    ProfileDepth(usize),
    #[error(
        "the profile {0} uses single sign-on, which is not supported: select a profile with \
         credential_process = aws configure export-credentials --profile {0}"
    )]
    SingleSignOn(String),
    #[error(
        "the profile {0} has a role_arn, and no credentials to assume it with: give it one of \
         source_profile, credential_source and web_identity_token_file that has some"
    )]
    RoleWithoutSource(String),
    #[error(
        "AWS_CONTAINER_CREDENTIALS_FULL_URI names {0} without TLS: use https, a loopback address, \
         or the agent of ECS or EKS"
    )]
    InsecureContainerUri(String),
    #[error("{variable} cannot be used: {source}")]
    CaBundle { variable: &'static str, source: Box<dyn Error + Send + Sync> },
    #[error("{0:?} is not a valid endpoint: write it as https://HOST:PORT")]
    BadEndpoint(String),
    #[error(
        "{endpoint:?} with the bucket {bucket:?} is not a valid address: write AWS_ENDPOINT_URL as \
         in https://s3.example.com:9000"
    )]
    BadBucketUrl { endpoint: String, bucket: String },
    /// The message does not repeat the value, which may contain a password.
    #[error(
        "{variable} names no HTTP proxy: write it as http://HOST:PORT, or add {host} to NO_PROXY"
    )]
    BadProxy { variable: String, host: String },
}

/// The storage failures that callers distinguish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureCause {
    /// The same request may succeed later.
    Transient,
    /// There is no such object.
    Missing,
    /// The bucket has reached its quota.
    Full,
    /// The object is in an archive tier, and cannot be read at once.
    Archived,
    /// The session of the credentials is over.
    Expired,
    /// The node rejects the credentials, or their user lacks a permission.
    Denied,
    /// Anything else.
    Other,
}

impl BackupError {
    /// Whether the storage failed for this cause.
    pub(crate) fn is(&self, wanted: FailureCause) -> bool {
        matches!(self, Self::Storage { cause, .. } if *cause == wanted)
    }
}
