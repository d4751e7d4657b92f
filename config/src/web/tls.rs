//! `tls_server_config`: certificates as in Prometheus' exporters, in files or inline.
//! `tls_cluster_config` has the same keys, for the links between nodes.

use super::{entries, is_unset, items, text, unknown, wrong};
use crate::ConfigError;
use crate::findings::bad_value;
use crate::yaml::{Entry, Located, Node, Tree};
use m3_io::net::tls::{Acceptor, ClientAuth, Connector, Options, TlsError, Version};
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::str::FromStr;

/// The section for HTTP.
pub(super) const SERVER: &str = "tls_server_config";
/// The section for the links between nodes.
pub(super) const CLUSTER: &str = "tls_cluster_config";
/// Each key for an inline certificate or private key, and the key that names a file instead.
const TEXTS: [(&str, &str); 3] =
    [("cert", "cert_file"), ("key", "key_file"), ("client_ca", "client_ca_file")];
const ALLOWED_SANS: &str = "client_allowed_sans";
const KEYS: [&str; 13] = [
    "cert_file",
    "key_file",
    "client_ca_file",
    "cert",
    "key",
    "client_ca",
    "client_auth_type",
    ALLOWED_SANS,
    "min_version",
    "max_version",
    "cipher_suites",
    "prefer_server_cipher_suites",
    "curve_preferences",
];

/// A parsed TLS section. The files that it names are read separately, because they change
/// independently.
#[derive(Clone, Debug, PartialEq)]
pub struct TlsConfig {
    section: &'static str,
    options: Options,
    /// The paths of the certificate, the key and the client CA, unless they are inline.
    files: [Option<PathBuf>; 3],
}

impl TlsConfig {
    /// The files that the section names, in the order in which [`Self::options`] expects their
    /// contents.
    pub fn files(&self) -> impl Iterator<Item = &Path> {
        self.files.iter().flatten().map(PathBuf::as_path)
    }

    /// What is required of clients.
    #[must_use]
    pub const fn client_auth(&self) -> ClientAuth {
        self.options.client_auth
    }

    /// Whether only clients with certain names are admitted.
    #[must_use]
    pub fn restricts_names(&self) -> bool {
        self.options.client_allowed_sans.is_some() && self.options.client_auth.is_required()
    }

    /// All options, with the contents of the files.
    #[must_use]
    pub fn options(&self, contents: &[Vec<u8>]) -> Options {
        let mut options = self.options.clone();
        let mut contents = contents.iter().cloned();
        let mut read = |file: &Option<PathBuf>| file.as_ref().and_then(|_| contents.next());
        let [cert, key, client_ca] = self.files.each_ref().map(&mut read);
        options.certificates = cert.unwrap_or(options.certificates);
        options.key = key.unwrap_or(options.key);
        options.client_ca = client_ca.or(options.client_ca);
        options
    }

    /// Builds the server side of TLS from `options`.
    pub fn acceptor(&self, options: Options) -> Result<Acceptor, TlsSectionError> {
        Acceptor::new(options).map_err(|error| self.explain(error))
    }

    /// Builds the client side of TLS, which trusts the client CA and presents the certificate.
    pub fn connector(&self, options: &Options) -> Result<Connector, TlsSectionError> {
        let signers = options.client_ca.as_deref().unwrap_or_default();
        let shown = (&options.certificates[..], &options.key[..]);
        Connector::new(signers, Some(shown), &[]).map_err(|error| self.explain(error))
    }

    fn explain(&self, source: TlsError) -> TlsSectionError {
        let files = self.files().map(|file| file.display().to_string()).collect();
        TlsSectionError { section: self.section, source, files }
    }
}

/// A TLS section whose certificates, key or options are not valid.
#[derive(Debug, thiserror::Error)]
#[error("{section}: {source}{}", in_parentheses(.files))]
pub struct TlsSectionError {
    section: &'static str,
    source: TlsError,
    files: Vec<String>,
}

fn in_parentheses(files: &[String]) -> String {
    if files.is_empty() { String::new() } else { format!(" ({})", files.join(", ")) }
}

/// Reads a TLS section of `file`. Paths are relative to the directory of `file`.
pub(super) fn read(
    section: &'static str,
    file: &Path,
    tree: &Tree,
) -> Result<Option<TlsConfig>, ConfigError> {
    let mut options = Options { max_version: Version::Tls13, ..Options::default() };
    let mut files = <[Option<PathBuf>; 3]>::default();
    let all = entries(tree, section, "keys such as cert_file and key_file")?;
    for entry in all {
        read_entry(section, &mut options, &mut files, file, entry)?;
    }

    // As in the exporters, a section without any of these keys leaves TLS off.
    let has = |name: &str| all.iter().any(|entry| entry.key == name && !is_unset(&entry.value));
    let is_used = has("client_auth_type")
        || options.client_allowed_sans.as_ref().is_some_and(|names| !names.is_empty())
        || TEXTS.iter().any(|(here, file)| has(here) || has(file));
    if !is_used {
        return Ok(None);
    }

    for (here, file) in &TEXTS[..2] {
        if !has(here) && !has(file) {
            let words = format!("needs {file}, or {here} with the text itself");
            return Err(wrong(tree.location(), section, words));
        }
    }

    for (here, file) in TEXTS {
        if has(here) && has(file) {
            return Err(wrong(tree.location(), section, format!("has both {here} and {file}")));
        }
    }

    // This is what remains of a list in block style when its last name is removed.
    let emptied = all.iter().find(|entry| entry.key == ALLOWED_SANS && is_unset(&entry.value));
    let requests_certificates = section == CLUSTER || options.client_auth != ClientAuth::None;
    if let Some(entry) = emptied.filter(|_| requests_certificates) {
        let words = "has no value; write [] to admit nobody, or remove the key to admit any name";
        return Err(wrong(entry.location(), &format!("{section}.{ALLOWED_SANS}"), words));
    }

    Ok(Some(TlsConfig { section, options, files }))
}

/// Reads `tls_cluster_config`. A peer has all permissions, so verified certificates are required.
pub(super) fn read_cluster(file: &Path, tree: &Tree) -> Result<TlsConfig, ConfigError> {
    let has_ca = |tls: &TlsConfig| tls.options.client_ca.is_some() || tls.files[2].is_some();
    let Some(mut tls) = read(CLUSTER, file, tree)?.filter(has_ca) else {
        let words = "needs cert_file, key_file, and client_ca_file with the certificate that signs \
                     those of all nodes";
        return Err(wrong(tree.location(), CLUSTER, words));
    };

    let is_auth = |entry: &Entry| entry.key == "client_auth_type" && !is_unset(&entry.value);
    let is_set = entries(tree, CLUSTER, "keys")?.iter().any(is_auth);
    if is_set && tls.options.client_auth != ClientAuth::RequireAndVerify {
        let words = "nodes always verify each other: leave client_auth_type out";
        return Err(wrong(tree.location(), CLUSTER, words));
    }

    tls.options.client_auth = ClientAuth::RequireAndVerify;
    Ok(tls)
}

fn read_entry(
    section: &str,
    options: &mut Options,
    files: &mut [Option<PathBuf>; 3],
    file: &Path,
    entry: &Entry,
) -> Result<(), ConfigError> {
    let key = format!("{section}.{}", entry.key);
    let given = || text(&entry.value, &key, "a text");

    if is_unset(&entry.value) && KEYS.contains(&entry.key.as_str()) {
        return Ok(());
    }
    if let Some(at) = TEXTS.iter().position(|(_, file)| *file == entry.key) {
        // The error for a missing file would print the path, which is a private key here.
        if matches!(&entry.value.node, Node::Scalar(path) if path.contains("-----BEGIN")) {
            let words = format!("is a PEM text, not a path; the key for that is {}", TEXTS[at].0);
            return Err(wrong(entry.location(), &key, words));
        }
        let here = file.parent().unwrap_or(Path::new(""));
        files[at] = Some(here.join(given()?));
        return Ok(());
    }

    match entry.key.as_str() {
        "cert" => options.certificates = given()?.into(),
        "key" => options.key = given()?.into(),
        "client_ca" => options.client_ca = Some(given()?.into()),
        "client_auth_type" => options.client_auth = named(entry, &key)?,
        "min_version" => options.min_version = named(entry, &key)?,
        "max_version" => options.max_version = named(entry, &key)?,
        ALLOWED_SANS => options.client_allowed_sans = Some(list(&entry.value, &key)?),
        "cipher_suites" => options.cipher_suites = list(&entry.value, &key)?,
        "curve_preferences" => options.curve_preferences = list(&entry.value, &key)?,
        // The server's order of cipher suites always applies.
        "prefer_server_cipher_suites" => match entry.value.canonical().as_str() {
            "true" | "false" => {}
            _ => return Err(bad_value(&entry.value, &key, "true or false")),
        },
        _ => return Err(unknown(&format!("{section}."), entry, &KEYS)),
    }
    Ok(())
}

fn named<T: FromStr<Err: Display>>(entry: &Entry, key: &str) -> Result<T, ConfigError> {
    let read = text(&entry.value, key, "a text")?.parse::<T>();
    read.map_err(|error| wrong(entry.value.location(), key, error.to_string()))
}

fn list(tree: &Tree, key: &str) -> Result<Vec<String>, ConfigError> {
    let expected = "a list of texts";
    items(tree, key, expected)?
        .iter()
        .map(|item| Ok(text(item, key, expected)?.to_owned()))
        .collect()
}
