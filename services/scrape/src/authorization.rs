//! OAuth 2.0 for requests that are no scrapes, such as those to Alertmanagers.

use crate::error::ScrapeError;
use crate::oauth2::Token;
use m3_config::scrape::OAuth2;
use m3_io::boxed;
use m3_io::time::Monotonic;

#[derive(Debug, thiserror::Error)]
#[error("oauth2: {0}")]
pub struct AuthorizationError(ScrapeError);

/// Keeps an access token current.
pub struct Authorization {
    config: OAuth2,
    token: Token,
}

impl Authorization {
    #[must_use]
    pub fn new(config: &OAuth2) -> Self {
        Self { config: config.clone(), token: Token::new() }
    }

    /// The value of the header `Authorization`.
    #[boxed]
    pub async fn header(&self, deadline: Monotonic) -> Result<String, AuthorizationError> {
        self.token.get(&self.config, deadline).await.map_err(AuthorizationError)
    }

    /// Makes the next request get a new token.
    pub fn forget(&self) {
        self.token.forget();
    }
}
