//! The blocking client through which commands call the HTTP API of a running node.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use m3_io::net::tls::client::Client;
use m3_metric::{ErrorCode, Permission};
use m3_s3::{FailureCause, RequestError, SILENCE_MAX, agent, tls_error};
use serde_json::Value;
use std::io::Read;
use std::time::Duration;
use ureq::http::request::Builder;
use ureq::http::{HeaderMap, Request, Response, Uri};
use ureq::{Agent, AsSendBody, Body};

/// How long a node may take for a snapshot.
const SNAPSHOT_MAX: Duration = Duration::from_secs(600);
/// How long a node may take for a status request.
const READ_MAX: Duration = Duration::from_secs(30);
/// The advice if the request may have gone to the wrong address.
const CHECK_ADDRESS: &str = ". Check that the node runs, and that M3RING_URL, or else the \
    configuration, has the address of its HTTP API, as in http://db1:7201";
/// How often a request that the node's `rate_limit` rejects is repeated, and after which pause.
const RETRIES_MAX: u32 = 60;
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The largest response is a placement.
const RESPONSE_BYTES_MAX: u64 = 32 << 20;

/// The credentials for the node.
#[derive(Clone, Default)]
pub enum Login {
    /// No authentication.
    #[default]
    None,
    /// A user with a password.
    Basic(String, String),
    /// A bearer token.
    Bearer(String),
}

impl Login {
    /// The value of `Authorization`.
    #[must_use]
    pub fn header(&self) -> Option<String> {
        match self {
            Self::None => None,
            // A variable that was filled from a file has the file's line end.
            Self::Basic(user, password) => {
                let [user, password] =
                    [user, password].map(|text| text.trim_end_matches(['\r', '\n']));
                Some(format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}"))))
            }
            Self::Bearer(token) => Some(format!("Bearer {}", token.trim())),
        }
    }
}

impl std::fmt::Debug for Login {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Login")
    }
}

/// A request to a node.
#[derive(Clone, Copy, Debug)]
pub struct NodeRequest<'a> {
    pub method: &'a str,
    pub route: &'a str,
    pub headers: &'a [(&'a str, &'a str)],
    /// JSON, unless `headers` has a `Content-Type`. May be empty.
    pub body: &'a [u8],
    /// What the user needs for it.
    pub permission: Permission,
    /// Describes the request in errors.
    pub wanted: &'a str,
}

impl<'a> NodeRequest<'a> {
    /// A request without headers and without a body.
    #[must_use]
    pub fn new(method: &'a str, route: &'a str, permission: Permission, wanted: &'a str) -> Self {
        Self { method, route, headers: &[], body: &[], permission, wanted }
    }

    /// A request that reads with GET, and otherwise is an administrator's.
    #[must_use]
    pub fn admin(method: &'a str, route: &'a str, body: &'a str, wanted: &'a str) -> Self {
        let permission = if method == "GET" { Permission::Read } else { Permission::Admin };
        Self { body: body.as_bytes(), ..Self::new(method, route, permission, wanted) }
    }
}

/// The response of a node.
#[derive(Debug)]
pub struct NodeResponse {
    pub status: u16,
    pub text: String,
    headers: HeaderMap,
}

impl NodeResponse {
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// The cause of an error; `None` if the response is none.
    #[must_use]
    pub fn error_code(&self) -> Option<ErrorCode> {
        let header = self.header(ErrorCode::HEADER);
        (self.status >= 400).then(|| ErrorCode::of_response(header, &self.text))
    }

    /// The `error` of a response in JSON, or else its text.
    #[must_use]
    pub fn error_text(&self) -> String {
        let document: Value = serde_json::from_str(&self.text).unwrap_or_default();
        document["error"].as_str().unwrap_or(self.text.trim()).to_owned()
    }
}

/// A running node.
#[derive(Debug)]
pub struct Node {
    agent: Agent,
    url: String,
    login: Login,
}

impl Node {
    /// The node at `url`, as in `http://127.0.0.1:7201`. Of several ways to set up TLS the first
    /// that gets a response is used, or else the last.
    #[must_use]
    pub fn new(url: &str, tls: Vec<Client>, login: Login) -> Self {
        let url = url.trim_end_matches('/').to_owned();
        let mut agents: Vec<_> =
            tls.into_iter().map(|c| agent(Some(c), None, SILENCE_MAX)).collect();
        let last = agents.pop().unwrap_or_else(|| agent(None, None, SILENCE_MAX));
        let responds = |agent: &Agent| agent.get(format!("{url}/health")).call().is_ok();
        let agent = agents.into_iter().find(responds).unwrap_or(last);
        Self { agent, url, login }
    }

    /// Whether `url` can be the address of a node.
    #[must_use]
    pub fn is_url(url: &str) -> bool {
        url.parse::<Uri>().is_ok_and(|url| matches!(url.scheme_str(), Some("http" | "https")))
    }

    /// The response of a read-only endpoint. `wanted` describes the request in errors.
    pub fn read(&self, route: &str, wanted: &str) -> Result<String, RequestError> {
        self.call("GET", route, wanted)
    }

    /// An error that names this node.
    #[must_use]
    pub fn failed(&self, wanted: &str, why: &str) -> RequestError {
        let wanted = format!("{wanted} ({})", self.url);
        RequestError::Failed { wanted, cause: FailureCause::Other, why: why.to_owned() }
    }

    /// The response to a request without a body.
    pub fn call(&self, method: &str, route: &str, wanted: &str) -> Result<String, RequestError> {
        let request = NodeRequest::admin(method, route, "", wanted);
        self.accept(wanted, self.exchange(request)?)
    }

    /// Returns the response, whatever its status. Fails if there is none, or if the node does not
    /// admit this client.
    pub fn exchange(&self, request: NodeRequest<'_>) -> Result<NodeResponse, RequestError> {
        self.read_text(request, self.send(request)?, RETRIES_MAX)
    }

    /// The body of a successful response, of any size, as it arrives; otherwise the node's error.
    /// Reading fails if the body breaks off. Also returns the node's warnings.
    pub fn stream(
        &self,
        request: NodeRequest<'_>,
    ) -> Result<(impl Read + use<>, Vec<String>), RequestError> {
        let mut retries = RETRIES_MAX;
        loop {
            let response = self.send(request)?;
            if response.status() == 200 {
                let headers = response.headers().get_all("m3-warnings").iter();
                let warnings = headers.map(|text| String::from_utf8_lossy(text.as_bytes()).into());
                let warnings = warnings.collect();
                return Ok((response.into_body().into_reader(), warnings));
            }

            let response = self.read_text(request, response, 0)?;
            let status = response.status;
            if status != 429 || retries == 0 {
                self.accept(request.wanted, response)?;
                return Err(self.failed(request.wanted, &format!("the node responds {status}")));
            }

            retries -= 1;
            m3_io::helper::sleep(RETRY_PAUSE);
        }
    }

    /// The text of a successful response; otherwise the node's error.
    pub fn accept(&self, wanted: &str, response: NodeResponse) -> Result<String, RequestError> {
        let status = response.status;
        if (200..300).contains(&status) {
            return Ok(response.text);
        }

        let why = response.error_text();
        let is_unknown = response.error_code() == Some(ErrorCode::NoEndpoint);
        let advice = if is_unknown { CHECK_ADDRESS } else { "" };
        Err(self.failed(wanted, &format!("the node responds {status}: {why}{advice}")))
    }

    fn run(
        &self,
        request: Builder,
        body: impl AsSendBody,
        timeout: Duration,
    ) -> Result<Response<Body>, ureq::Error> {
        let request = self.agent.configure_request(request.body(body)?);
        self.agent.run(request.timeout_recv_response(Some(timeout)).build())
    }

    fn send(&self, sent: NodeRequest<'_>) -> Result<Response<Body>, RequestError> {
        let NodeRequest { method, route, headers, body, wanted, .. } = sent;
        let failed = |why: String| self.failed(wanted, &why);
        let timeout = if method == "GET" { READ_MAX } else { SNAPSHOT_MAX };
        let mut request = Request::builder().method(method).uri(format!("{}{route}", self.url));

        let login = match &self.login {
            Login::Bearer(token) if !token.trim().bytes().all(|byte| byte.is_ascii_graphic()) => {
                let why = "M3RING_TOKEN must be the one word that m3ring token prints to stdout";
                return Err(failed(why.to_owned()));
            }
            login => login.header(),
        };
        if let Some(login) = login {
            request = request.header("Authorization", login);
        }

        for (name, value) in headers {
            request = request.header(*name, *value);
        }

        let has_type = headers.iter().any(|(name, _)| *name == "Content-Type");
        let response = match body {
            [] => self.run(request, (), timeout),
            _ if has_type => self.run(request, body, timeout),
            _ => self.run(request.header("Content-Type", "application/json"), body, timeout),
        };
        response.map_err(|error| failed(explain(&error)))
    }

    /// Reads the response to `sent`, and repeats a request that a rate limit has rejected.
    fn read_text(
        &self,
        sent: NodeRequest<'_>,
        mut response: Response<Body>,
        retries: u32,
    ) -> Result<NodeResponse, RequestError> {
        let permission = sent.permission;
        let failed = |why: String| self.failed(sent.wanted, &why);
        let text = response.body_mut().with_config().limit(RESPONSE_BYTES_MAX).read_to_string();
        let text = text.map_err(|error| failed(error.to_string()))?;
        let status = response.status().as_u16();
        let response = NodeResponse { status, text, headers: response.into_parts().0.headers };

        let denied = |why: String| {
            let wanted = format!("{} ({})", sent.wanted, self.url);
            RequestError::Failed { wanted, cause: FailureCause::Denied, why }
        };

        match status {
            401 if matches!(self.login, Login::Bearer(_)) => Err(denied(format!(
                "the node requires authentication, and rejects M3RING_TOKEN: set that of a user \
                 with the permission {permission}, or remove it to use M3RING_USER and \
                 M3RING_PASSWORD ({})",
                response.text.trim()
            ))),
            401 => Err(denied(format!(
                "the node requires authentication: set M3RING_USER and M3RING_PASSWORD, or \
                 M3RING_TOKEN, of a user with the permission {permission} ({})",
                response.text.trim()
            ))),
            403 => Err(denied(format!(
                "the node denies access: {}. The command needs a user with the permission \
                 {permission}",
                response.error_text()
            ))),
            // Waiting does not lift a limit of storage.
            429 if retries > 0 && response.error_code() != Some(ErrorCode::SamplesRejected) => {
                m3_io::helper::sleep(RETRY_PAUSE);
                self.read_text(sent, self.send(sent)?, retries - 1)
            }
            400 if response.error_code() == Some(ErrorCode::HttpsRequired) => Err(failed(
                "the node accepts only HTTPS: set M3RING_URL to its address, as in \
                 https://localhost:7201, and M3RING_CA_FILE to a file with its certificate"
                    .to_owned(),
            )),
            _ => Ok(response),
        }
    }
}

/// Formats a connection error, with advice about certificates or the address.
fn explain(error: &ureq::Error) -> String {
    let advice = match tls_error(error) {
        Some(rustls::Error::InvalidCertificate(_)) => {
            ". Give the node's configuration with -f, or set M3RING_CA_FILE to its certificate"
        }
        Some(rustls::Error::AlertReceived(_)) => {
            ". If the node requires a client certificate, set M3RING_CERT_FILE and M3RING_KEY_FILE"
        }
        Some(rustls::Error::InvalidMessage(_)) => ". If the node has no TLS, use http://",
        Some(_) => "",
        None => CHECK_ADDRESS,
    };
    format!("{error}{advice}")
}
