//! Errors in TLS options.

use super::ClientAuth;
use super::explain::KEY_TYPES;

/// Why TLS options are invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TlsError {
    #[error("{setting}: no block \"-----BEGIN {block}-----\"; a PEM text is expected")]
    Missing { setting: &'static str, block: &'static str },
    /// A PEM text or its content cannot be parsed.
    #[error("{setting}: {why}")]
    Malformed { setting: &'static str, why: String },
    #[error(
        "key: it is encrypted with a password; write it without one, for example with \
         `openssl pkey -in OLD -out NEW`"
    )]
    EncryptedKey,
    #[error(
        "key: its type or size is not supported, or it is corrupt. Supported are {}; \
         `openssl req -newkey ec -pkeyopt ec_paramgen_curve:prime256v1` creates one",
        KEY_TYPES
    )]
    UnsupportedKey,
    #[error("key: it must be an RSA key with 2048, 3072 or 4096 bits")]
    NotRsa,
    #[error("key: it does not belong to the first certificate of the chain")]
    OtherKey,
    #[error("{setting}: {given:?} is unknown or not supported; use {}", .known.join(", "))]
    Name { setting: &'static str, given: String, known: Vec<String> },
    #[error("min_version is above max_version")]
    Versions,
    #[error(
        "client_auth_type {0} needs client_ca or client_ca_file, the certificates that sign those \
         of clients"
    )]
    NoClientCa(ClientAuth),
    #[error(
        "client_ca is set, but client_auth_type {0} verifies no certificate; use {always} or \
         {if_given}",
        always = ClientAuth::RequireAndVerify,
        if_given = ClientAuth::VerifyIfGiven
    )]
    UnusedClientCa(ClientAuth),
    #[error(
        "client_allowed_sans: with client_auth_type {0} a client needs no certificate; use \
         {verified} or {any}",
        verified = ClientAuth::RequireAndVerify,
        any = ClientAuth::RequireAny
    )]
    UnprovenSans(ClientAuth),
}
