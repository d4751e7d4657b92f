//! Access tokens by the client credentials grant of OAuth 2.0 (RFC 6749, section 4.4).

use crate::error::ScrapeError;
use m3_config::scrape::OAuth2;
use m3_config::{FILE_BYTES_MAX, Login, Secret};
use m3_http::client::{ClientRequest, escape};
use m3_io::time::{self, Monotonic};
use m3_io::{Semaphore, external};
use m3_remotes::endpoint::{EndpointFactory, short_body};
use serde_json::Value as Json;
use std::cell::RefCell;
use std::time::Duration;

/// A token is renewed this long before it expires.
const MARGIN: Duration = Duration::from_secs(10);

pub(crate) struct Token {
    /// The value of `Authorization`, and until when it is used.
    current: RefCell<Option<(String, Monotonic)>>,
    renewal: Semaphore,
}

impl Token {
    pub(crate) fn new() -> Self {
        Self { current: RefCell::new(None), renewal: Semaphore::new(1) }
    }

    pub(crate) fn forget(&self) {
        self.current.take();
    }

    /// The value of `Authorization`.
    pub(crate) async fn get(
        &self,
        config: &OAuth2,
        deadline: Monotonic,
    ) -> Result<String, ScrapeError> {
        let _turn = self.renewal.acquire(1).await;
        if let Some((token, _)) =
            self.current.borrow().as_ref().filter(|(_, until)| time::now() < *until)
        {
            return Ok(token.clone());
        }

        // Some servers take the credentials only in the body. Prometheus tries both too.
        let mut grant = request(config, deadline).await;
        if matches!(grant, Err(ScrapeError::TokenRejected { status: 400..500, .. }))
            && let Some(in_body) = with_login_in_body(config).await
        {
            grant = request(&in_body, deadline).await.or(grant);
        }

        let grant = grant?;
        let token =
            grant["access_token"].as_str().filter(|token| !token.contains(char::is_control));
        let token = format!("Bearer {}", token.ok_or(ScrapeError::NoToken)?);
        let seconds = &grant["expires_in"];
        let seconds = seconds.as_u64().or_else(|| seconds.as_str()?.parse().ok());
        let valid_for =
            seconds.filter(|seconds| *seconds > 0).map_or(Duration::MAX, Duration::from_secs);

        self.current
            .replace(Some((token.clone(), time::now().plus(valid_for.saturating_sub(MARGIN)))));
        Ok(token)
    }
}

/// `None` if the secret cannot be read.
async fn with_login_in_body(config: &OAuth2) -> Option<OAuth2> {
    let mut config = config.clone();
    let Some(Login::OAuth2Client { id, secret }) = config.client.connection.login.take() else {
        return None;
    };
    let secret = match secret {
        Secret::Text(text) => text,
        Secret::File(path) => {
            let bytes = external::read_file(&path, FILE_BYTES_MAX as u64).await.ok()?;
            str::from_utf8(&bytes).ok()?.trim_end_matches(['\r', '\n']).to_owned()
        }
    };

    config.form.extend([("client_id".to_owned(), id), ("client_secret".to_owned(), secret)]);
    Some(config)
}

async fn request(config: &OAuth2, deadline: Monotonic) -> Result<Json, ScrapeError> {
    let OAuth2 { token_url, form, client } = config;
    let pairs = form.iter().map(|(name, value)| format!("{}={}", escape(name), escape(value)));
    let form = Vec::from_iter(pairs).join("&");
    let headers =
        &[("Content-Type", "application/x-www-form-urlencoded"), ("Accept", "application/json")];
    let post = ClientRequest { method: "POST", path: "", headers, body: form.as_bytes() };

    let endpoint =
        EndpointFactory::new(&client.connection).endpoint(token_url, client.proxy_of(token_url));
    let mut response = endpoint.send(post, deadline).await?;
    let grant: Json = serde_json::from_slice(&short_body(&mut response).await).unwrap_or_default();
    match response.head.status {
        200..300 => Ok(grant),
        status => {
            let code = grant["error"].as_str().unwrap_or("no error code");
            Err(ScrapeError::TokenRejected { status, code: format!("{code:.100}") })
        }
    }
}
