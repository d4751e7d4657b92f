//! Errors of the TLS library with their cause and remedy. The library names most of them by an
//! identifier only.

use rustls::{AlertDescription, CertificateError, Error, InvalidMessage};

use super::TlsError;

/// The key types that the crypto provider can sign with, for error messages.
pub(super) const KEY_TYPES: &str =
    "ECDSA on the curves P-256 and P-384, Ed25519, and RSA with 2048, 3072 or 4096 bits";

/// The library's text, followed by the cause where it is a common one.
pub(super) fn explain(error: &Error) -> String {
    match cause(error) {
        Some(cause) => format!("{error}: {cause}"),
        None => error.to_string(),
    }
}

/// Like [`explain`], but adds causes and remedies for the errors that only a client gets.
pub(super) fn explain_to_client(error: &Error) -> String {
    use AlertDescription as Alert;
    let remedy = match error {
        Error::AlertReceived(Alert::NoApplicationProtocol) => {
            "the server does not offer this version of HTTP: enable HTTP/1.1 on it, or put a proxy \
             in front of it"
                .to_owned()
        }
        Error::PeerIncompatible(_)
        | Error::AlertReceived(
            Alert::HandshakeFailure | Alert::InsufficientSecurity | Alert::ProtocolVersion,
        ) => format!(
            "unless the server wants a client certificate, give it TLS 1.2 or 1.3, ECDHE with \
             AES-GCM or ChaCha20, and a key among {KEY_TYPES}; or put a proxy in front of it"
        ),
        Error::InvalidCertificate(CertificateError::BadSignature) => {
            format!("another CA has signed it, or a key is not among {KEY_TYPES}")
        }
        Error::InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
        ) => {
            let remedy = "Add it there, or configure a server name that the certificate has";
            return format!("{}. {remedy}", explain(error));
        }
        Error::InvalidCertificate(CertificateError::Other(_) | CertificateError::BadEncoding)
            if cause(error).is_none() =>
        {
            "the TLS library cannot verify this chain: add the server's own certificate to the \
             trusted ones, or issue a simpler one"
                .to_owned()
        }
        _ => return explain(error),
    };
    format!("{error}: {remedy}")
}

/// The error for a certificate and key that the library does not accept as a pair.
pub(super) fn of_pair(error: &Error) -> TlsError {
    match error {
        Error::InconsistentKeys(_) => TlsError::OtherKey,
        Error::InvalidCertificate(_) => {
            TlsError::Malformed { setting: "cert", why: explain(error) }
        }
        _ => TlsError::UnsupportedKey,
    }
}

fn cause(error: &Error) -> Option<String> {
    let error = match error {
        Error::InvalidCertificate(error) => error,
        Error::NoCertificatesPresented => {
            return Some(format!("it has none, or its key is not among {KEY_TYPES}"));
        }
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            return Some("the other side does not use TLS on this port".to_owned());
        }
        _ => return None,
    };

    // The errors of the certificate verifier are opaque values, so they are recognized by their
    // `Debug` text.
    let name = format!("{error:?}");

    let cause = match error {
        _ if name.contains("UnsupportedCertVersion") => {
            "it is an X.509 version 1 certificate, and only version 3 is supported. Sign it again \
             with an extension, as in `openssl x509 -req ... -extfile <(echo \
             subjectAltName=DNS:NAME)`"
        }
        _ if name.contains("CaUsedAsEndEntity") => {
            "it is a CA's certificate. Issue one with basicConstraints=CA:FALSE, or add this one \
             to the trusted certificates"
        }
        _ if name.contains("UnsupportedSignatureAlgorithm") => {
            return Some(format!(
                "sign it again with SHA-256 or SHA-384, and a key among {KEY_TYPES}"
            ));
        }
        _ if name.contains("CriticalExtension") || name.contains("NameConstraint") => {
            "it or its CA has a constraint that it violates, or that cannot be verified, such as \
             a critical policy. Issue it without that, or add it to the trusted certificates"
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "the extendedKeyUsage of it and its CAs must name serverAuth for a server, and \
             clientAuth for a client. Issue it again, or add it to the trusted certificates"
        }
        CertificateError::UnknownIssuer => {
            "no trusted CA has signed it, the CA has expired or lacks basicConstraints=CA:TRUE, \
             or an intermediate certificate is missing from its chain"
        }
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            "the name must be in subjectAltName; the common name (CN) does not count"
        }
        CertificateError::ApplicationVerificationFailure => {
            "none of its names (subjectAltName) is in client_allowed_sans"
        }
        _ => return None,
    };
    Some(cause.to_owned())
}
