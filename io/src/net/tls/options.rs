//! The TLS options of a listener, named as in Prometheus' exporters and Go.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use rustls::crypto::{CryptoProvider, SupportedKxGroup};
use rustls::{NamedGroup, SupportedCipherSuite, SupportedProtocolVersion};

use super::{TlsError, cryptography};

/// TLS options. The PEM fields hold contents, not paths.
#[derive(Clone, PartialEq, Eq)]
pub struct Options {
    /// The node's certificate and its intermediates, as PEM.
    pub certificates: Vec<u8>,
    /// The private key, as PEM.
    pub key: Vec<u8>,
    /// The policy for client certificates.
    pub client_auth: ClientAuth,
    /// The CA certificates for verifying clients, as PEM.
    pub client_ca: Option<Vec<u8>>,
    /// Names (DNS, IP, e-mail, URI) of which a client's certificate needs one. `None` allows any
    /// name, and an empty list allows none.
    pub client_allowed_sans: Option<Vec<String>>,
    /// The lowest version.
    pub min_version: Version,
    /// The highest version.
    pub max_version: Version,
    /// Cipher suites of TLS 1.2, by Go's names. An empty list allows all. The suites of TLS 1.3 are
    /// always enabled.
    pub cipher_suites: Vec<String>,
    /// Curves for the key exchange, by Go's names. An empty list means X25519 and P-256.
    pub curve_preferences: Vec<String>,
}

impl Default for Options {
    /// Go's defaults, without a certificate.
    fn default() -> Self {
        Self {
            certificates: Vec::new(),
            key: Vec::new(),
            client_auth: ClientAuth::None,
            client_ca: None,
            client_allowed_sans: None,
            min_version: Version::Tls12,
            max_version: Version::Tls13,
            cipher_suites: Vec::new(),
            curve_preferences: Vec::new(),
        }
    }
}

impl fmt::Debug for Options {
    /// Omits the key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut out = f.debug_struct("Options");
        out.field("client_auth", &self.client_auth).finish_non_exhaustive()
    }
}

/// The policy for client certificates, as `ClientAuthType` in Go's crypto/tls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientAuth {
    /// No certificate is requested.
    #[default]
    None,
    /// A certificate is requested, but neither required nor verified.
    Request,
    /// A certificate is required, but not verified.
    RequireAny,
    /// A certificate is optional, but must be signed by the CA.
    VerifyIfGiven,
    /// A certificate signed by the CA is required.
    RequireAndVerify,
}

impl ClientAuth {
    const NAMES: [(Self, &str); 5] = [
        (Self::None, "NoClientCert"),
        (Self::Request, "RequestClientCert"),
        (Self::RequireAny, "RequireAnyClientCert"),
        (Self::VerifyIfGiven, "VerifyClientCertIfGiven"),
        (Self::RequireAndVerify, "RequireAndVerifyClientCert"),
    ];

    /// Whether a client needs a certificate.
    pub fn is_required(self) -> bool {
        matches!(self, Self::RequireAny | Self::RequireAndVerify)
    }

    /// Whether a certificate must be signed by the CA.
    pub fn is_verified(self) -> bool {
        matches!(self, Self::VerifyIfGiven | Self::RequireAndVerify)
    }
}

impl FromStr for ClientAuth {
    type Err = TlsError;

    fn from_str(text: &str) -> Result<Self, TlsError> {
        // Prometheus' exporters also accept these two spellings.
        let name = match text {
            "" => "NoClientCert",
            "RequireClientCert" => "RequireAnyClientCert",
            _ => text,
        };
        let found = Self::NAMES.into_iter().find(|(_, known)| *known == name);
        found.map(|(auth, _)| auth).ok_or_else(|| {
            let known = Self::NAMES.map(|(_, known)| known.to_owned()).to_vec();
            TlsError::Name { setting: "client_auth_type", given: text.to_owned(), known }
        })
    }
}

impl fmt::Display for ClientAuth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = Self::NAMES.into_iter().find(|(auth, _)| auth == self);
        f.write_str(name.map_or("", |(_, name)| name))
    }
}

/// A version of TLS. Older ones are broken and not offered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    Tls12,
    Tls13,
}

impl FromStr for Version {
    type Err = TlsError;

    fn from_str(text: &str) -> Result<Self, TlsError> {
        match text {
            "TLS12" => Ok(Self::Tls12),
            "TLS13" => Ok(Self::Tls13),
            _ => Err(TlsError::Name {
                setting: "min_version and max_version",
                given: text.to_owned(),
                known: vec!["TLS12".to_owned(), "TLS13".to_owned()],
            }),
        }
    }
}

/// The versions in a range, from the lowest to the highest.
pub(super) fn versions_in(
    wanted: &RangeInclusive<Version>,
) -> Result<Vec<&'static SupportedProtocolVersion>, TlsError> {
    let known =
        [(Version::Tls12, &rustls::version::TLS12), (Version::Tls13, &rustls::version::TLS13)];
    let versions = known.into_iter().filter(|(version, _)| wanted.contains(version));
    let versions: Vec<_> = versions.map(|(_, found)| found).collect();
    if versions.is_empty() { Err(TlsError::Versions) } else { Ok(versions) }
}

impl Options {
    /// The crypto provider, restricted to the configured cipher suites and curves.
    pub(super) fn provider(&self) -> Result<CryptoProvider, TlsError> {
        let all = cryptography();
        let (modern, older): (Vec<_>, Vec<_>) =
            all.cipher_suites.iter().copied().partition(|suite| suite.tls13().is_some());
        let chosen = choose("cipher_suites", &self.cipher_suites, &all.cipher_suites, suite_name)?;
        let older = if chosen.is_empty() { older } else { chosen };
        let older = older.into_iter().filter(|suite| suite.tls13().is_none());
        let cipher_suites = modern.into_iter().chain(older).collect();
        let curves =
            choose("curve_preferences", &self.curve_preferences, &all.kx_groups, curve_name)?;

        // Leave P-384 out of the default curves, since rustls would prefer it to all others. That
        // would cost the client one more round trip, and both sides ten times the work.
        let mut usual = all.kx_groups;
        usual.retain(|curve| curve.name() != NamedGroup::secp384r1);
        let kx_groups = if curves.is_empty() { usual } else { curves };
        Ok(CryptoProvider { cipher_suites, kx_groups, ..all })
    }
}

/// The entries of `all` with the given names, in the order of the names.
fn choose<T: Copy>(
    setting: &'static str,
    names: &[String],
    all: &[T],
    name_of: impl Fn(T) -> String,
) -> Result<Vec<T>, TlsError> {
    let find = |name: &String| {
        let found = all.iter().copied().find(|one| name_of(*one) == *name);
        found.ok_or_else(|| TlsError::Name {
            setting,
            given: name.clone(),
            known: all.iter().copied().map(&name_of).collect(),
        })
    };
    names.iter().map(find).collect()
}

/// Go's name of a cipher suite. The suites of TLS 1.3 begin with `TLS_` in Go, and with `TLS13_` in
/// rustls.
fn suite_name(suite: SupportedCipherSuite) -> String {
    let name = format!("{:?}", suite.suite());
    name.replacen("TLS13_", "TLS_", 1)
}

fn curve_name(curve: &'static dyn SupportedKxGroup) -> String {
    match curve.name() {
        NamedGroup::secp256r1 => "CurveP256".to_owned(),
        NamedGroup::secp384r1 => "CurveP384".to_owned(),
        other => format!("{other:?}"),
    }
}
