//! What kind of server a remote is, by its `/api/v1/status/config`.

use super::SiteId;
use super::endpoint::{Endpoint, short_body};
use m3_coordinator::remote::ExternalLabels;
use m3_http::client::ClientRequest;
use m3_io::time::Monotonic;
use m3_yaml::Limits;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::Path;

/// Bytes of the response, after decompression.
const BODY_BYTES_MAX: usize = 32 << 20;
/// Bytes of the section `global`.
const GLOBAL_BYTES_MAX: usize = 64 << 10;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Profile {
    /// The id of an m3ring site.
    pub site: Option<SiteId>,
    /// Whether it is an m3ring with remotes of its own.
    pub has_remotes: bool,
    /// False if it is known to send its samples nowhere.
    pub may_send_copies: bool,
    /// Those of a Prometheus.
    pub external: ExternalLabels,
}

impl Default for Profile {
    /// The profile of a server that does not say.
    fn default() -> Self {
        let external = ExternalLabels::default();
        Self { site: None, has_remotes: false, may_send_copies: true, external }
    }
}

#[derive(Deserialize)]
struct Response {
    data: Data,
}

#[derive(Deserialize)]
struct Data {
    yaml: String,
    site: Option<Site>,
}

#[derive(Deserialize)]
struct Site {
    id: String,
    remotes: usize,
    targets: usize,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Global {
    external_labels: BTreeMap<String, String>,
}

impl Profile {
    /// Asks a server; `None` if it is unavailable.
    pub(super) async fn fetch(endpoint: &Endpoint, deadline: Monotonic) -> Option<Self> {
        let headers = &[("Accept-Encoding", "gzip")];
        let request =
            ClientRequest { method: "GET", path: "/api/v1/status/config", headers, body: &[] };
        let mut response = endpoint.send(request, deadline).await.ok()?;
        if response.head.status != 200 {
            short_body(&mut response).await;
            return (!matches!(response.head.status, 429 | 502..)).then(Self::default);
        }

        let mut body = Vec::new();
        while body.len() <= BODY_BYTES_MAX && response.read(&mut body).await.ok()? {}
        Some(Self::parse(&body))
    }

    /// The profile in the body of a response.
    #[must_use]
    pub fn parse(body: &[u8]) -> Self {
        let Ok(Response { data }) = serde_json::from_slice(body) else { return Self::default() };
        if let Some(Site { id, remotes, targets }) = data.site {
            return Self {
                site: u64::from_str_radix(&id, 16).ok().map(SiteId),
                has_remotes: remotes > 0,
                may_send_copies: targets > 0,
                external: ExternalLabels::default(),
            };
        }

        // An earlier m3ring has the section `global` too, but does not add its labels.
        let has_section = |name: &str| data.yaml.lines().any(|line| line.starts_with(name));
        if !has_section("global:") || has_section("coordinator:") {
            return Self::default();
        }
        Self {
            may_send_copies: has_section("remote_write:"),
            external: ExternalLabels(global_of(&data.yaml).external_labels),
            ..Self::default()
        }
    }
}

/// Parses only the section `global`, since the scrape configurations may take megabytes.
fn global_of(yaml: &str) -> Global {
    let after = yaml.lines().skip_while(|line| !line.starts_with("global:")).skip(1);
    let section: Vec<_> =
        after.take_while(|line| line.is_empty() || line.starts_with(' ')).collect();
    let section = Some(section.join("\n")).filter(|text| text.len() <= GLOBAL_BYTES_MAX);
    let document =
        section.and_then(|text| m3_yaml::parse(Path::new(""), &text, Limits::DEFAULT).ok());
    document.and_then(|document| m3_yaml::from_tree(&document.root).ok()).unwrap_or_default()
}
