//! Errors of requests and of their configuration. Each message says what to do about it.

use std::error::Error;
use std::io;

/// Why a request failed or could not be made.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// The server rejected the request, or did not respond.
    #[error("cannot {wanted}: {why}")]
    Failed { wanted: String, cause: FailureCause, why: String },
    #[error(transparent)]
    Aws(#[from] AwsConfigError),
    /// A file of the configuration cannot be read.
    #[error("{0}")]
    Io(#[from] io::Error),
}

impl RequestError {
    /// Whether the request failed for this cause.
    #[must_use]
    pub fn is(&self, wanted: FailureCause) -> bool {
        matches!(self, Self::Failed { cause, .. } if *cause == wanted)
    }
}

/// Why the AWS variables and profiles are unusable.
#[derive(Debug, thiserror::Error)]
pub enum AwsConfigError {
    #[error("{variable}, or its setting in the profile, is {given:?}: expected {expected}")]
    BadChoice { variable: &'static str, given: String, expected: &'static str },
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
