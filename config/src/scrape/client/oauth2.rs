//! Reads `oauth2`: how a client gets its access tokens.

use super::HttpClient;
use crate::scrape::pairs;
use crate::sites::connection::{PROMETHEUS, read_secret};
use crate::sites::fields::Fields;
use crate::yaml::{Node, Tree};
use crate::{ConfigError, Login, Secret};
use m3_http::client::Url;
use m3_io::net::tls::RsaHash;
use serde_json::{Map, Value as Json};
use std::collections::BTreeMap;

pub(super) const KEYS: &[&str] = &[
    "audience",
    "claims",
    "client_certificate_key",
    "client_certificate_key_file",
    "client_certificate_key_id",
    "client_id",
    "client_secret",
    "client_secret_file",
    "endpoint_params",
    "grant_type",
    "iss",
    "no_proxy",
    "proxy_connect_header",
    "proxy_from_environment",
    "proxy_url",
    "scopes",
    "signature_algorithm",
    "tls_config",
    "token_url",
];
const BY_SECRET: &str = "client_credentials";
const BY_JWT: &str = "urn:ietf:params:oauth:grant-type:jwt-bearer";

/// The settings of `oauth2`, for the client credentials grant (RFC 6749, 4.4) or the JSON Web Token
/// grant (RFC 7523).
#[derive(Clone, Debug, PartialEq)]
pub struct OAuth2 {
    pub token_url: Url,
    pub form: BTreeMap<String, String>,
    /// The client for the token endpoint. Without an `assertion`, it authenticates with the
    /// client's id and secret.
    pub client: HttpClient,
    pub assertion: Option<Assertion>,
}

/// The JSON Web Token that is signed for each request of an access token.
#[derive(Clone, Debug, PartialEq)]
pub struct Assertion {
    /// An RSA key, as PEM.
    pub key: Secret,
    pub hash: RsaHash,
    pub header: Map<String, Json>,
    /// The claims. `jti`, `iat` and `exp` are added for each request, unless the configuration sets
    /// them.
    pub claims: Map<String, Json>,
}

impl OAuth2 {
    pub(super) fn read(fields: &Fields<'_>, env: m3_s3::Env<'_>) -> Result<Self, ConfigError> {
        let grants = format!("{BY_SECRET} or {BY_JWT}");
        let known = |word: &str| [BY_SECRET, BY_JWT].into_iter().find(|grant| *grant == word);
        let grant = fields.parsed("grant_type", &grants, known)?.unwrap_or(BY_SECRET);
        let Some((id, token_url)) = fields.text("client_id")?.zip(fields.url("token_url")?) else {
            return Err(fields.error("", "it needs a client_id and a token_url"));
        };

        let mut form = pairs(fields, "endpoint_params")?;
        form.entry("grant_type".to_owned()).or_insert_with(|| grant.to_owned());
        let scopes = fields.texts("scopes")?;
        let scope = (!scopes.is_empty()).then(|| scopes.join(" "));
        form.extend(scope.clone().map(|scope| ("scope".to_owned(), scope)));

        let mut client = HttpClient::read(fields, env)?;
        if grant == BY_JWT {
            let assertion = Some(Assertion::read(fields, id, scope)?);
            return Ok(Self { token_url, form, client, assertion });
        }

        let secret = read_secret(&PROMETHEUS, fields, "client_secret", "client_secret_file")?;
        client.connection.login = Some(Login::OAuth2Client {
            id: id.to_owned(),
            secret: secret.unwrap_or(Secret::Text(String::new())),
        });
        Ok(Self { token_url, form, client, assertion: None })
    }
}

impl Assertion {
    fn read(fields: &Fields<'_>, id: &str, scope: Option<String>) -> Result<Self, ConfigError> {
        const KEY: &str = "client_certificate_key";
        const ALGORITHMS: [(&str, RsaHash); 3] =
            [("RS256", RsaHash::Sha256), ("RS384", RsaHash::Sha384), ("RS512", RsaHash::Sha512)];
        let Some(key) = read_secret(&PROMETHEUS, fields, KEY, &format!("{KEY}_file"))? else {
            return Err(fields.error("", format!("this grant_type needs {KEY} or {KEY}_file")));
        };
        let known = |word: &str| ALGORITHMS.into_iter().find(|(name, _)| *name == word);
        let chosen = fields.parsed("signature_algorithm", "RS256, RS384 or RS512", known)?;
        let (algorithm, hash) = chosen.unwrap_or(ALGORITHMS[0]);

        let header = texts([
            ("alg", Some(algorithm)),
            ("typ", Some("JWT")),
            ("kid", fields.text("client_certificate_key_id")?),
        ]);
        let mut claims = texts([
            ("iss", fields.text("iss")?.or(Some(id))),
            ("sub", Some(id)),
            ("aud", fields.text("audience")?.or(fields.text("token_url")?)),
            ("scope", scope.as_deref()),
        ]);
        for entry in fields.map("claims")?.iter().flat_map(Fields::entries) {
            claims.insert(entry.key.clone(), json_of(&entry.value));
        }
        Ok(Self { key, hash, header, claims })
    }
}

fn texts<const N: usize>(pairs: [(&str, Option<&str>); N]) -> Map<String, Json> {
    pairs.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?.into()))).collect()
}

fn json_of(tree: &Tree) -> Json {
    match &tree.node {
        Node::Null => Json::Null,
        Node::List(items) => items.iter().map(json_of).collect(),
        Node::Map(entries) => {
            entries.iter().map(|entry| (entry.key.clone(), json_of(&entry.value))).collect()
        }
        Node::Scalar(text) => {
            let typed = tree.resolved().and_then(|value| serde_json::from_str(&value).ok());
            typed.unwrap_or_else(|| Json::from(&**text))
        }
    }
}
