//! Access tokens of OAuth 2.0, for client credentials (RFC 6749, section 4.4) or for a signed JSON
//! Web Token (RFC 7523).
//!
//! Token endpoints deviate from the RFCs in many ways, so this accepts what Go's client accepts.

use crate::error::ScrapeError;
use crate::redirects::{REDIRECTS_MAX, Redirects};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use m3_config::scrape::{Assertion, OAuth2};
use m3_config::{Connection, Login, Secret};
use m3_http::client::{ClientRequest, ClientResponse, escape, unescape};
use m3_io::net::tls::sign_with_rsa;
use m3_io::time::{self, Monotonic};
use m3_io::{blocking, run_blocking};
use m3_remotes::endpoint::{EndpointError, EndpointFactory};
use m3_remotes::{CredentialsError, read_secret};
use serde_json::{Map, Value as Json};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

/// A token is renewed this long before it expires.
const MARGIN: Duration = Duration::from_secs(10);
const RESPONSE_BYTES_MAX: usize = 1 << 20;
const ASSERTION_VALID_S: i64 = 600;

/// Gets tokens from one endpoint.
pub(crate) struct Issuer {
    config: OAuth2,
    /// Whether the server last accepted the client secret in the request's body instead of the
    /// `Authorization` header.
    prefers_body: Cell<bool>,
    last_secret: RefCell<String>,
}

#[derive(Clone)]
pub(crate) struct Issued {
    /// The value of `Authorization`.
    pub header: String,
    pub until: Monotonic,
    /// The client secret or private key with which the token was obtained.
    pub secret: String,
}

/// One request for a token.
struct Grant {
    connection: Connection,
    form: BTreeMap<String, String>,
}

/// The fields of a token endpoint's response, by their names in lower case.
struct Granted(BTreeMap<String, String>);

impl Issuer {
    pub(crate) fn new(config: &OAuth2) -> Self {
        Self {
            config: config.clone(),
            prefers_body: Cell::new(false),
            last_secret: RefCell::default(),
        }
    }

    /// Reads the client's current secret or private key.
    pub(crate) async fn secret(&self) -> Result<String, EndpointError> {
        let secret = match (&self.config.assertion, &self.config.client.connection.login) {
            (Some(Assertion { key: secret, .. }), _)
            | (None, Some(Login::OAuth2Client { secret, .. })) => read_secret(secret).await?,
            (None, _) => String::new(),
        };

        // A file that is being rewritten is empty for a moment, so the previous secret is used
        // then.
        if !secret.is_empty() {
            self.last_secret.replace(secret);
        }
        Ok(self.last_secret.borrow().clone())
    }

    pub(crate) async fn issue(&self, deadline: Monotonic) -> Result<Issued, ScrapeError> {
        let config = &self.config;
        let secret = self.secret().await?;
        let granted = match &config.assertion {
            Some(assertion) => {
                Grant::signed(config, assertion, secret.clone())
                    .await?
                    .send(config, deadline)
                    .await?
            }
            None => self.get_by_secret(&secret, deadline).await?,
        };

        let header = granted.authorization().ok_or(ScrapeError::NoToken)?;
        let until = time::now().plus(granted.valid_for().saturating_sub(MARGIN));
        Ok(Issued { header, until, secret })
    }

    /// Requests a token with the client secret. Servers expect the secret either in a header or in
    /// the body, and may fail in any way if it is in the wrong place. So after any error the other
    /// place is tried.
    async fn get_by_secret(
        &self,
        secret: &str,
        deadline: Monotonic,
    ) -> Result<Granted, ScrapeError> {
        let config = &self.config;
        let attempt = async |is_in_body| {
            let granted =
                Grant::with_secret(config, secret, is_in_body).send(config, deadline).await;
            granted.inspect(|_| self.prefers_body.set(is_in_body))
        };

        let is_in_body = self.prefers_body.get();
        match attempt(is_in_body).await {
            Ok(granted) => Ok(granted),
            Err(first) => attempt(!is_in_body).await.or(Err(first)),
        }
    }
}

impl Grant {
    fn of(config: &OAuth2) -> Self {
        Self { connection: config.client.connection.clone(), form: config.form.clone() }
    }

    fn with_secret(config: &OAuth2, secret: &str, is_in_body: bool) -> Self {
        let mut grant = Self::of(config);
        let Some(Login::OAuth2Client { id, .. }) = grant.connection.login.take() else {
            return Self::of(config);
        };

        let secret = secret.to_owned();
        if is_in_body {
            grant.form.insert("client_id".to_owned(), id);
            grant.form.extend((!secret.is_empty()).then(|| ("client_secret".to_owned(), secret)));
        } else {
            grant.connection.login = Some(Login::OAuth2Client { id, secret: Secret::Text(secret) });
        }
        grant
    }

    async fn signed(
        config: &OAuth2,
        assertion: &Assertion,
        key: String,
    ) -> Result<Self, ScrapeError> {
        let now_s = time::wall_ns() / 1_000_000_000;
        let id = blocking::random().map_err(|why| ScrapeError::Target(why.to_string()))?;
        let mut claims = assertion.claims.clone();
        claims.entry("jti").or_insert_with(|| URL_SAFE_NO_PAD.encode(id).into());
        claims.entry("iat").or_insert_with(|| now_s.into());
        claims.entry("exp").or_insert_with(|| (now_s + ASSERTION_VALID_S).into());

        let encode = |part: Map<_, _>| URL_SAFE_NO_PAD.encode(Json::Object(part).to_string());
        let content = format!("{}.{}", encode(assertion.header.clone()), encode(claims));
        let hash = assertion.hash;
        let token = run_blocking(move || {
            let signature = sign_with_rsa(key.as_bytes(), hash, content.as_bytes())?;
            Ok::<_, CredentialsError>(format!("{content}.{}", URL_SAFE_NO_PAD.encode(signature)))
        });

        let mut grant = Self::of(config);
        grant.form.insert("assertion".to_owned(), token.await.map_err(EndpointError::from)?);
        Ok(grant)
    }

    async fn send(self, config: &OAuth2, deadline: Monotonic) -> Result<Granted, ScrapeError> {
        let pairs = self.form.iter().map(|(name, value)| [escape(name), escape(value)].join("="));
        let form = Vec::from_iter(pairs).join("&");
        let headers = &[
            ("Content-Type", "application/x-www-form-urlencoded"),
            ("Accept", "application/json"),
        ];
        let mut request =
            ClientRequest { method: "POST", path: "", headers, body: form.as_bytes() };

        let mut redirects = Redirects::new(&config.token_url);
        for _ in 0..REDIRECTS_MAX {
            let url = redirects.url();
            let connection = match redirects.is_trusted() {
                true => self.connection.clone(),
                false => self.connection.without_credentials(),
            };
            let endpoint =
                EndpointFactory::new(&connection).endpoint(url, config.client.proxy_of(url));
            let mut response = endpoint.send(request, deadline).await?;

            if !redirects.follow(&response.head)? {
                return Granted::read(&mut response).await;
            }
            // The redirect is followed with a GET that lacks the form body, since that may contain
            // the secret. Only a 307 or 308 that does not go from HTTPS to HTTP keeps the body.
            if response.head.status < 307 || redirects.has_left_tls() {
                request = ClientRequest { method: "GET", body: &[], ..request };
            }
        }
        Err(ScrapeError::Redirects(REDIRECTS_MAX))
    }
}

impl Granted {
    async fn read(response: &mut ClientResponse<'_>) -> Result<Self, ScrapeError> {
        let mut body = Vec::new();
        while response.read(&mut body).await.map_err(EndpointError::from)? {
            if body.len() > RESPONSE_BYTES_MAX {
                let key = "the limit of a token's response";
                return Err(ScrapeError::BodySize { key, limit: RESPONSE_BYTES_MAX });
            }
        }

        let granted = Self::parse(&body);
        match (response.head.status, granted.field("error")) {
            (200..300, None) if granted.authorization().is_some() => Ok(granted),
            (200..300, None) => Err(ScrapeError::NoToken),
            (status, code) => {
                let code = format!("{:.100}", code.unwrap_or("no error code"));
                Err(ScrapeError::TokenRejected { status, code })
            }
        }
    }

    /// Parses the body as JSON, or else as a URL-encoded form, regardless of its `Content-Type`.
    fn parse(body: &[u8]) -> Self {
        let body = String::from_utf8_lossy(body);
        if let Ok(object) = serde_json::from_str::<Map<String, Json>>(&body) {
            let field = |(name, value): (String, Json)| match value {
                Json::String(text) => Some((name.to_lowercase(), text)),
                Json::Number(number) => Some((name.to_lowercase(), number.to_string())),
                _ => None,
            };
            return Self(object.into_iter().filter_map(field).collect());
        }

        let pairs = body.trim().split('&').filter_map(|pair| pair.split_once('='));
        Self(pairs.filter_map(|(name, value)| unescape(name).zip(unescape(value))).collect())
    }

    fn field(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    fn authorization(&self) -> Option<String> {
        let given = self.field("token_type").unwrap_or("Bearer");
        let mut usual = ["Bearer", "MAC", "Basic"].into_iter();
        let scheme = usual.find(|usual| usual.eq_ignore_ascii_case(given)).unwrap_or(given);

        let value = format!("{scheme} {}", self.field("access_token")?);
        (!value.contains(char::is_control)).then_some(value)
    }

    fn valid_for(&self) -> Duration {
        match self.field("expires_in").and_then(|seconds| seconds.parse::<i64>().ok()) {
            None | Some(0) => Duration::MAX,
            Some(seconds) => Duration::from_secs(u64::try_from(seconds).unwrap_or(0)),
        }
    }
}
