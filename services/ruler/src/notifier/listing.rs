//! Reads from an Alertmanager which alerts fire there, and until when.

use super::{Alertmanager, SendError, to_labels};
use m3_formats::time::parse_rfc3339;
use m3_http::client::{ClientRequest, ClientResponse, escape};
use m3_io::run_blocking;
use m3_metric::Labels;
use m3_metric::time::NS_PER_MS;
use m3_remotes::endpoint::EndpointError;
use m3_ruler::compiled::ALERT_NAME;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};

const RESPONSE_BYTES_MAX: usize = 16 << 20;
/// A longer filter is left out of the request, since proxies limit the length of a URL.
const FILTER_BYTES_MAX: usize = 2 << 10;

/// The `endsAt` of alerts in milliseconds, including silenced and inhibited ones.
pub(super) type Listed = BTreeMap<Labels, i64>;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ListedAlert {
    labels: BTreeMap<String, String>,
    ends_at: String,
}

impl Alertmanager {
    /// Lists the alerts that fire in this Alertmanager. The result has every `wanted` alert that
    /// fires, and may have others.
    pub(super) async fn list(&self, wanted: &BTreeSet<Labels>) -> Result<Listed, SendError> {
        let path = filter(wanted).unwrap_or_default();
        let request = ClientRequest { method: "GET", path: &path, headers: &[], body: &[] };
        let read = async |response: &mut ClientResponse<'_>| {
            let mut body = Vec::new();
            while response.read(&mut body).await.map_err(EndpointError::from)? {
                if body.len() > RESPONSE_BYTES_MAX {
                    return Err(SendError::TooLarge(RESPONSE_BYTES_MAX));
                }
            }
            Ok(body)
        };

        let body = self.server.send(request, read).await?;
        Ok(run_blocking(move || parse(&body)).await?)
    }
}

/// The query string that filters alerts by the names in `wanted`; `None` if no such filter can be
/// used. Releases of Alertmanager differ in how they unquote, so each character that might need an
/// escape is replaced by `.` in the regular expression.
fn filter(wanted: &BTreeSet<Labels>) -> Option<String> {
    let pattern = |labels: &Labels| {
        let name = labels.get(ALERT_NAME).filter(|name| !name.contains('\n'))?;
        Some(name.replace(|c: char| !c.is_ascii_alphanumeric(), "."))
    };
    let patterns: BTreeSet<_> = wanted.iter().map(pattern).collect::<Option<_>>()?;

    let matcher = escape(&format!("{ALERT_NAME}=~\"{}\"", Vec::from_iter(patterns).join("|")));
    (matcher.len() <= FILTER_BYTES_MAX).then(|| format!("?filter={matcher}"))
}

fn parse(body: &[u8]) -> Result<Listed, serde_json::Error> {
    let alerts: Vec<ListedAlert> = serde_json::from_slice(body)?;
    let entry = |alert: ListedAlert| {
        let ends_ns = parse_rfc3339(&alert.ends_at).unwrap_or(0);
        (to_labels(&alert.labels), (ends_ns / i128::from(NS_PER_MS)) as i64)
    };
    Ok(alerts.into_iter().map(entry).collect())
}
