//! Verifies the certificates and signatures of servers.
//!
//! Always holds: the server proves that it has the key of its certificate, even if any certificate
//! is accepted.

use std::net::IpAddr;
use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, Error, PeerMisbehaved, SignatureScheme};

use super::certificate::{self, PublicKey};
use super::{Authorities, cryptography};

/// The servers that a client accepts.
#[derive(Clone, Debug)]
pub enum Trust {
    Any,
    /// Accepts a server whose certificate has the right name and is signed by one of the
    /// authorities. Also accepts a server that presents one of the authorities' certificates
    /// itself, regardless of its names and validity.
    SignedOrPinned(Authorities),
    /// Like [`Self::SignedOrPinned`], with the stricter rules of Go: a server that presents a
    /// listed certificate is accepted only while that is valid, and only for its names. A listed
    /// certificate can sign others only if it is valid and a CA's.
    SignedOrListed(Authorities),
}

#[derive(Debug)]
pub(super) struct ServerVerifier {
    trust: Trust,
    pub(super) provider: Arc<CryptoProvider>,
}

impl ServerVerifier {
    pub(super) fn new(trust: Trust) -> Self {
        Self { trust, provider: Arc::new(cryptography()) }
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let accepted = Ok(ServerCertVerified::assertion());
        let roots = match &self.trust {
            Trust::Any => return accepted,
            Trust::SignedOrPinned(trusted) if trusted.listed.contains(shown) => return accepted,
            Trust::SignedOrPinned(trusted) => Arc::clone(&trusted.roots),
            Trust::SignedOrListed(trusted) if trusted.listed.contains(shown) => {
                check_listed(shown, name, now)?;
                return accepted;
            }
            Trust::SignedOrListed(trusted) => trusted.roots_among(|listed| {
                certificate::may_sign(listed) && check_validity(listed, now).is_ok()
            }),
        };

        // Building the verifier fails only if there is no root certificate.
        let signed = WebPkiServerVerifier::builder_with_provider(roots, Arc::clone(&self.provider));
        let signed = signed.build().map_err(|_| CertificateError::UnknownIssuer)?;
        match signed.verify_server_cert(shown, between, name, ocsp, now) {
            // A name error means that the chain is valid, since rustls checks the name last. Check
            // the name again, because rustls rejects wildcards as short as `*.lan`.
            Err(Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) if has_name(shown, name) => accepted,
            verified => verified,
        }
    }

    /// Verifies the server's handshake signature. Unlike the function of rustls, this reads only
    /// the certificate's key, and so accepts any X.509 version.
    fn verify_tls12_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = public_key(shown)?;
        let mut schemes = self.provider.signature_verification_algorithms.mapping.iter();
        let (_, algorithms) = schemes
            .find(|(scheme, _)| *scheme == signed.scheme)
            .ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;

        let mut fitting =
            algorithms.iter().filter(|one| *one.public_key_alg_id() == *key.algorithm);
        if fitting.any(|one| one.verify_signature(key.bits, message, signed.signature()).is_ok()) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        Err(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = SubjectPublicKeyInfoDer::from(public_key(shown)?.encoded);
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls13_signature_with_raw_key(message, &key, signed, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

fn public_key<'a>(shown: &'a CertificateDer<'_>) -> Result<PublicKey<'a>, CertificateError> {
    certificate::public_key(shown).ok_or(CertificateError::BadEncoding)
}

/// Checks the validity and the names of a trusted certificate that the server itself presents. A
/// certificate without any names is accepted for every name.
fn check_listed(
    shown: &CertificateDer<'_>,
    name: &ServerName<'_>,
    now: UnixTime,
) -> Result<(), CertificateError> {
    check_validity(shown, now)?;
    if certificate::subject_alt_names(shown).is_empty() || has_name(shown, name) {
        return Ok(());
    }
    Err(CertificateError::NotValidForName)
}

fn check_validity(listed: &[u8], now: UnixTime) -> Result<(), CertificateError> {
    let valid = certificate::validity(listed).ok_or(CertificateError::BadEncoding)?;
    let now = i64::try_from(now.as_secs()).ok().and_then(|s| jiff::Timestamp::from_second(s).ok());
    let now = now.ok_or(CertificateError::Expired)?.strftime("%Y%m%d%H%M%SZ").to_string();

    if now < *valid.start() {
        return Err(CertificateError::NotValidYet);
    }
    if now > *valid.end() {
        return Err(CertificateError::Expired);
    }
    Ok(())
}

fn has_name(shown: &CertificateDer<'_>, name: &ServerName<'_>) -> bool {
    match name {
        ServerName::DnsName(name) => {
            certificate::dns_names(shown).any(|pattern| matches(pattern, name.as_ref()))
        }
        ServerName::IpAddress(address) => {
            certificate::addresses(shown).any(|own| own == IpAddr::from(*address).to_canonical())
        }
        _ => false,
    }
}

/// Whether a certificate's name `pattern` matches the host `name`. A wildcard stands for exactly
/// one label: `*.a.com` matches `x.a.com`, but neither `a.com` nor `x.y.a.com`.
fn matches(pattern: &str, name: &str) -> bool {
    let name = name.strip_suffix('.').unwrap_or(name);
    match (pattern.strip_prefix("*."), name.split_once('.')) {
        (Some(domain), Some((_, parent))) => domain.eq_ignore_ascii_case(parent),
        _ => pattern.eq_ignore_ascii_case(name),
    }
}
