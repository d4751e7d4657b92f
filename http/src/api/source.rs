//! The origin of a query, for the query lists and the slow query log.

use crate::message::Request;
use m3_metric::fetch::QuerySource;
use std::net::SocketAddr;

/// Headers that tell where a query comes from, and their names in lists and logs. Most are
/// Grafana's.
const HEADERS: [(&str, &str); 10] = [
    ("x-dashboard-uid", "dashboard_uid"),
    ("x-dashboard-title", "dashboard_title"),
    ("x-panel-id", "panel_id"),
    ("x-panel-title", "panel_title"),
    ("x-rule-uid", "rule_uid"),
    ("x-rule-name", "rule_name"),
    ("x-grafana-org-id", "grafana_org_id"),
    ("x-grafana-user", "grafana_user"),
    ("m3-source", "m3_source"),
    ("user-agent", "user_agent"),
];

/// Longer header values are truncated.
const TEXT_BYTES_MAX: usize = 256;

/// The client of a request, and the dashboard or rule that it names.
#[must_use]
pub fn source_of(request: &Request) -> QuerySource {
    // A dual-stack listener sees an IPv4 client as an IPv4-mapped IPv6 address. Convert it back.
    let peer = request.peer.map(|peer| SocketAddr::new(peer.ip().to_canonical(), peer.port()));
    let mut address = peer.map(|peer| peer.to_string()).unwrap_or_default();
    if let Some(behind) = request.headers.filled("x-forwarded-for") {
        address.push_str(", X-Forwarded-For: ");
        address.push_str(shorten(behind));
    }

    let given = HEADERS.into_iter().filter_map(|(header, name)| {
        Some((name, shorten(request.headers.filled(header)?).to_owned()))
    });
    let user = request.user.as_ref().map(|user| ("user", user.name.clone()));
    QuerySource {
        owner: owner_of(request),
        address,
        details: user.into_iter().chain(given).collect(),
    }
}

/// Whose queries those of a request are: its user's, as far as they are for the same tenants.
/// Without users, they are its machine's.
pub(super) fn owner_of(request: &Request) -> String {
    match &request.user {
        Some(user) => {
            let tenants = user.tenants.as_ref().map(|of| of.names.join("|"));
            // A user's name has no colon.
            [&user.name, ":", &tenants.unwrap_or_default()].concat()
        }
        // A proxy on the node's machine has the same address as a local client.
        None if request.is_local => "local".to_owned(),
        None => {
            let peer = request.peer.map(|peer| peer.ip().to_canonical().to_string());
            [&peer.unwrap_or_default(), " ", client_of_proxy(request)].concat()
        }
    }
}

/// The address that the nearest proxy has added. Those before it are up to the client.
fn client_of_proxy(request: &Request) -> &str {
    let all =
        request.headers.iter().filter(|(name, _)| name.eq_ignore_ascii_case("x-forwarded-for"));
    let last = all.last().and_then(|(_, addresses)| addresses.rsplit(',').next());
    shorten(last.unwrap_or_default().trim())
}

fn shorten(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]
}
