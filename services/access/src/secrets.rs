//! Creates tokens, password hashes and a cluster's certificate for the web configuration file.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use m3_config::ConfigError;
use m3_config::web::{WebConfig, print_token};
use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, KeyPair};
use sha2::{Digest, Sha256};
use std::net::IpAddr;
use std::path::Path;

/// The prefix of tokens, by which people and secret scanners recognize a leaked one.
const PREFIX: &str = "m3ring_";
/// The cost of new hashes: some 50 ms.
const COST: u32 = 10;
/// bcrypt ignores the bytes of a password beyond this length.
const PASSWORD_BYTES_MAX: usize = 72;

/// Why a token, a password hash or a certificate cannot be created.
#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// The user's name, permissions or labels are not valid.
    #[error(transparent)]
    User(#[from] ConfigError),
    #[error("the password is expected on standard input, and there is none")]
    NoPassword,
    #[error("the password has {0} bytes, but bcrypt uses only the first {PASSWORD_BYTES_MAX}")]
    LongPassword(usize),
    #[error(transparent)]
    Bcrypt(#[from] bcrypt::BcryptError),
    #[error("{0:?} is not a host name or an IP address; leave out ports and schemes")]
    Host(String),
    #[error("{0}. Restore that file, or remove the other one of cluster.pem and cluster.key")]
    HalfOfPair(std::io::Error),
    #[error("cannot create a certificate: {0}")]
    Certificate(#[from] rcgen::Error),
}

/// Creates a token for the user `name`, and returns it with its line for the section `users`.
/// `words` are permissions and `label=value` tenant labels. The default permission is `read`.
pub fn token(name: &str, words: &[String]) -> Result<(String, String), SecretError> {
    let random = m3_io::blocking::random()?;
    let token = format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(random));
    let hash = print_token(&Sha256::digest(&token).into());

    // JSON is valid YAML, and can quote any string.
    let quoted = |text: &str| serde_json::Value::from(text).to_string();
    let pairs = words.iter().filter_map(|word| word.split_once('='));
    let labels: Vec<_> = pairs.map(|(name, value)| [name, value].map(quoted).join(": ")).collect();
    let permissions: Vec<_> = words.iter().filter(|word| !word.contains('=')).cloned().collect();
    let permissions =
        if permissions.is_empty() { "read".to_owned() } else { permissions.join(", ") };
    let mut line = format!("  {}: {{rights: [{permissions}], ", quoted(name));
    if !labels.is_empty() {
        line.push_str(&format!("labels: {{{}}}, ", labels.join(", ")));
    }

    line.push_str(&format!("tokens: [\"{hash}\"]}}\n"));
    WebConfig::read(Path::new("the new line"), &format!("users:\n{line}"))?;
    Ok((token, line))
}

/// Hashes a password, without its trailing line break.
pub fn hash_password(typed: &str) -> Result<String, SecretError> {
    let password = typed.trim_end_matches(['\r', '\n']);
    if password.is_empty() {
        return Err(SecretError::NoPassword);
    }
    if password.len() > PASSWORD_BYTES_MAX {
        return Err(SecretError::LongPassword(password.len()));
    }

    let hash = bcrypt::hash_with_result(password, COST)?;
    // As htpasswd writes it, which every exporter reads.
    Ok(hash.format_for_version(bcrypt::Version::TwoY))
}

/// Creates the certificate that all nodes of a cluster share, and its key, both as PEM. It signs
/// itself and does not expire. Nodes accept it for any host, but etcd only for `hosts`.
pub fn cluster_certificate(hosts: &[String]) -> Result<(String, String), SecretError> {
    let is_of_name = |c: char| c.is_ascii_alphanumeric() || "-._*".contains(c);
    let is_host = |host: &&String| {
        host.parse::<IpAddr>().is_ok() || !host.is_empty() && host.chars().all(is_of_name)
    };
    if let Some(wrong) = hosts.iter().find(|host| !is_host(host)) {
        return Err(SecretError::Host(wrong.clone()));
    }

    let local = ["localhost", "127.0.0.1", "::1"].map(str::to_owned);
    let mut params = CertificateParams::new([hosts, &local].concat())?;
    params.distinguished_name.push(DnType::CommonName, "m3ring");
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];

    let key = KeyPair::generate()?;
    Ok((params.self_signed(&key)?.pem(), key.serialize_pem()))
}
