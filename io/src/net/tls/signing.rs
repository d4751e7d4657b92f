//! RSA signatures outside of a handshake, as in a JSON Web Token.

use rustls::SignatureScheme;

use super::{TlsError, cryptography, key_of};

/// The hash of a signature by RSA with PKCS #1 v1.5.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RsaHash {
    Sha256,
    Sha384,
    Sha512,
}

/// Signs `message` with the RSA private key in the PEM text `key`. Call it through `run_blocking`,
/// since it is slow and would delay all other tasks of an async thread.
pub fn sign_with_rsa(key: &[u8], hash: RsaHash, message: &[u8]) -> Result<Vec<u8>, TlsError> {
    let scheme = match hash {
        RsaHash::Sha256 => SignatureScheme::RSA_PKCS1_SHA256,
        RsaHash::Sha384 => SignatureScheme::RSA_PKCS1_SHA384,
        RsaHash::Sha512 => SignatureScheme::RSA_PKCS1_SHA512,
    };

    let key = cryptography().key_provider.load_private_key(key_of(key)?);
    let signer = key.ok().and_then(|key| key.choose_scheme(&[scheme]));
    signer.and_then(|signer| signer.sign(message).ok()).ok_or(TlsError::NotRsa)
}
