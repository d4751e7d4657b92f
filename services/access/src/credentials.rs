//! Parses the `Authorization` header in all its forms.
//!
//! `Basic` carries a name and a password, or a token in place of the password. `Bearer` carries a
//! token, and so does `Token`, as clients of InfluxDB 2 write it; those of InfluxDB 1.8 put
//! `name:password` there.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Credentials {
    /// A name, and a password or a token.
    Named {
        name: String,
        /// As it was sent: any bytes.
        secret: Vec<u8>,
    },
    Token(Vec<u8>),
}

impl Credentials {
    /// Parses the value of the header; `None` if it has none of the known forms.
    pub(super) fn read(value: &str) -> Option<Self> {
        let (scheme, rest) = value.trim().split_once(' ')?;
        let rest = rest.trim();
        if scheme.eq_ignore_ascii_case("Basic") {
            return Self::named(&STANDARD.decode(rest).ok()?);
        }
        if scheme.eq_ignore_ascii_case("Token") && rest.contains(':') {
            return Self::named(rest.as_bytes());
        }

        let is_token = ["Bearer", "Token"].iter().any(|known| scheme.eq_ignore_ascii_case(known));
        (is_token && !rest.is_empty()).then(|| Self::Token(rest.into()))
    }

    fn named(pair: &[u8]) -> Option<Self> {
        let colon = pair.iter().position(|byte| *byte == b':')?;
        let name = String::from_utf8(pair[..colon].to_vec()).ok()?;
        Some(Self::Named { name, secret: pair[colon + 1..].to_vec() })
    }

    /// The password or token.
    pub(super) fn secret(&self) -> &[u8] {
        match self {
            Self::Named { secret, .. } | Self::Token(secret) => secret,
        }
    }

    /// The user name; a bare token has none.
    pub(super) fn name(&self) -> Option<&str> {
        match self {
            Self::Named { name, .. } => Some(name),
            Self::Token(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(name: &str, secret: &str) -> Option<Credentials> {
        Some(Credentials::Named { name: name.to_owned(), secret: secret.into() })
    }

    #[test]
    fn every_form_is_read() {
        assert_eq!(Credentials::read("Basic YWxpY2U6YTpi"), named("alice", "a:b"));
        assert_eq!(Credentials::read("basic  YWxpY2U6"), named("alice", ""));
        assert_eq!(Credentials::read("Token alice:a"), named("alice", "a"));
        for scheme in ["Bearer", "bearer", "Token"] {
            let token = Credentials::read(&format!("{scheme} abc"));
            assert_eq!(token, Some(Credentials::Token(b"abc".to_vec())));
        }
    }

    #[test]
    fn malformed_headers_are_rejected() {
        let bad = [
            "",
            " ",
            "Basic",
            "Basic ",
            "Basic %%%",
            "Basic YWxpY2U=",
            "Bearer ",
            "Digest a",
            "Basic /zo=",
            "abc",
            "Bearer\tabc",
        ];
        for value in bad {
            assert_eq!(Credentials::read(value), None, "{value:?}");
        }
    }
}
