//! Sends requests of remote write 1.0 to a forwarding target.

use super::endpoint::{Endpoint, error_message, short_body};
use crate::config::TargetConfig;
use m3_coordinator::forward::{ForwardTarget, SendError, Sending};
use m3_http::client::ClientRequest;
use m3_io::time;
use std::time::Duration;

const HEADERS: &[(&str, &str)] = &[
    ("Content-Type", "application/x-protobuf"),
    ("Content-Encoding", "snappy"),
    ("X-Prometheus-Remote-Write-Version", "0.1.0"),
    ("M3-Forwarded", "true"),
];

pub(super) struct HttpTarget {
    endpoint: Endpoint,
    method: String,
    timeout: Duration,
}

impl HttpTarget {
    pub(super) fn new(config: &TargetConfig, timeout: Duration) -> Self {
        let endpoint = Endpoint::new(std::slice::from_ref(&config.url), &config.connection);
        Self { endpoint, method: config.method.clone(), timeout }
    }

    async fn attempt(&self, body: &[u8]) -> Result<(), SendError> {
        let Self { endpoint, method, timeout } = self;
        let request = ClientRequest { method, path: "", headers: HEADERS, body };
        let sending = endpoint.send(request, time::now().plus(*timeout));
        let sent = time::timeout(*timeout, sending).await;
        let sent =
            sent.map_err(|_| SendError::NoResponse(format!("no response in {timeout:?}")))?;
        let mut response = sent.map_err(|error| SendError::NoResponse(error.to_string()))?;
        let status = response.head.status;
        if (200..300).contains(&status) {
            short_body(&mut response).await;
            return Ok(());
        }
        let seconds = response.head.headers.get("retry-after").and_then(|text| text.parse().ok());
        let text = error_message(&mut response).await;
        let error =
            SendError::Status { status, text, retry_after: seconds.map(Duration::from_secs) };
        Err(match status {
            404 | 405 => SendError::NoRemoteWrite(error.to_string()),
            _ => error,
        })
    }
}

impl ForwardTarget for HttpTarget {
    fn send<'a>(&'a self, body: &'a [u8]) -> Sending<'a> {
        Box::pin(self.attempt(body))
    }
}
