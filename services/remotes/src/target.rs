//! Sends requests of remote write 1.0 to a forwarding target.

use super::endpoint::{Endpoint, error_message, short_body};
use super::{FORWARDS_TO, SAMPLES_REJECTED, SiteId, throttled};
use m3_config::TargetConfig;
use m3_coordinator::forward::{ForwardTarget, Receiver, SendError, Sending};
use m3_formats::remote_write::forward::compress;
use m3_http::client::{ClientRequest, ClientResponse, retry_after};
use m3_io::time;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

const HEADERS: &[(&str, &str)] = &[
    ("Content-Type", "application/x-protobuf"),
    ("Content-Encoding", "snappy"),
    ("X-Prometheus-Remote-Write-Version", "0.1.0"),
];

pub(super) struct HttpTarget {
    endpoint: Endpoint,
    method: String,
    timeout: Duration,
    /// The id of this site.
    site: Rc<Cell<SiteId>>,
}

impl HttpTarget {
    pub(super) fn new(config: &TargetConfig, timeout: Duration, site: &Rc<Cell<SiteId>>) -> Self {
        let endpoint = Endpoint::new(std::slice::from_ref(&config.url), &config.connection);
        Self { endpoint, method: config.method.clone(), timeout, site: Rc::clone(site) }
    }

    /// Sends a request with `more` headers, and returns the head of its response.
    async fn request(
        &self,
        body: &[u8],
        more: &[(&str, &str)],
    ) -> Result<ClientResponse<'_>, SendError> {
        let Self { endpoint, method, timeout, site } = self;
        let site = site.get().to_string();
        let headers = &[HEADERS, &[("M3-Forwarded-By", &site)], more].concat();
        let request = ClientRequest { method, path: "", headers, body };

        let sending = endpoint.send(request, time::now().plus(*timeout));
        let sent = time::timeout(*timeout, sending).await;
        let sent =
            sent.map_err(|_| SendError::NoResponse(format!("no response in {timeout:?}")))?;
        sent.map_err(|error| SendError::NoResponse(error.to_string()))
    }

    /// The target's header [`FORWARDS_TO`], in the response to a request without series. It is
    /// empty if the target is no m3ring, and `None` if the target is unavailable.
    pub(super) async fn forwards_to(&self) -> Option<String> {
        let mut response = self.request(&compress(&[]), &[]).await.ok()?;
        short_body(&mut response).await;
        let header = response.head.headers.get(FORWARDS_TO);
        header.map(str::to_owned).or_else(|| (response.head.status < 500).then(String::new))
    }

    async fn attempt(&self, body: &[u8], window_ms: Option<i64>) -> Result<Receiver, SendError> {
        let window = window_ms.map(|ms| ms.to_string());
        let mut more = vec![("M3-Forwarded", "true")];
        more.extend(window.as_deref().map(|ms| ("M3-Forwarded-Window", ms)));
        let mut response = self.request(body, &more).await?;

        let status = response.head.status;
        let header = |name: &str| response.head.headers.get(name);
        if (200..300).contains(&status) {
            let is_page = header("Content-Type").is_some_and(|kind| kind.starts_with("text/html"));
            let receiver = header(FORWARDS_TO).map_or(Receiver::Other, |_| Receiver::M3ring);
            let body = short_body(&mut response).await;
            // Some servers give that type to any response, and a login page is not empty.
            if is_page && body.trim_ascii_start().starts_with(b"<") {
                let why = format!("the target responded with status {status} and a web page");
                return Err(SendError::NoRemoteWrite(why));
            }
            return Ok(receiver);
        }

        let retry_after = header("Retry-After").and_then(|text| retry_after(text, time::wall_ns()));
        let rejected = header(SAMPLES_REJECTED).and_then(|count| count.parse().ok());
        let throttled = header(throttled::HEADER).filter(|_| status == 503).map(str::to_owned);
        let text = error_message(&mut response).await;
        if let Some(error) = throttled.and_then(|value| throttled::error_of(&value, &text)) {
            return Err(error);
        }

        Err(match (status, rejected) {
            (400, Some(rejected)) => SendError::Partial { rejected, text },
            (404 | 405, _) => SendError::NoRemoteWrite(
                SendError::Status { status, text, retry_after }.to_string(),
            ),
            _ => SendError::Status { status, text, retry_after },
        })
    }
}

impl ForwardTarget for HttpTarget {
    fn send<'a>(&'a self, body: &'a [u8], window_ms: Option<i64>) -> Sending<'a> {
        Box::pin(self.attempt(body, window_ms))
    }
}
