//! Maps alternative paths to the API's endpoints: paths below the route prefix, and two pages of
//! Prometheus' UI.
//!
//! A path is rewritten once, before authorization, so all later code sees only the paths of the
//! route tables.
//!
//! Invariant: the prefix hides no endpoint. A path that already names an endpoint is not stripped
//! of the prefix.

use super::{Api, Listener, lookup};
use crate::api::{Call, ErrorKind, Reply};
use crate::client::escape;
use crate::message::{Method, Request};

impl Api {
    /// Rewrites the path of `request` to the form in which the route tables list its endpoint.
    pub fn rewrite(&self, listener: Listener, request: &mut Request) {
        // The metrics listener also accepts paths below the route prefix: a scrape job that was set
        // up for Prometheus has that prefix in its path.
        if !matches!(listener, Listener::Api | Listener::Metrics) {
            return;
        }

        let prefix = &self.settings.route_prefix;
        let is_below = !prefix.is_empty()
            && request.path.strip_prefix(prefix).is_some_and(|rest| rest.starts_with('/'));
        if is_below && !is_endpoint(listener, request) {
            request.path.drain(..prefix.len());
        }

        // `/query` and `/status` are pages of Prometheus' UI, but also endpoints of InfluxDB and of
        // the aggregator. The route table has them as those endpoints, so requests for the pages
        // are mapped to the UI's `/graph` here.
        let is_page = match request.path.as_str() {
            "/query" => wants_page(request),
            "/status" => is_read(request),
            _ => false,
        };
        if listener == Listener::Api && is_page {
            "/graph".clone_into(&mut request.path);
        }
    }

    /// Redirects a browser from the bare route prefix to the prefix with a slash, where the page's
    /// relative links work.
    pub(super) fn redirect(
        &self,
        listener: Listener,
        path: &str,
        request: &Request,
    ) -> Option<Call> {
        if listener != Listener::Api || !is_read(request) || path != self.settings.route_prefix {
            return None;
        }

        // The location is relative, since a proxy may have removed a part of the path.
        let (_, directory) = path.rsplit_once('/')?;
        let mut location = format!("./{}/", escape(directory));
        for (index, (name, value)) in request.query.iter().enumerate() {
            let separator = if index == 0 { "?" } else { "&" };
            location.extend([separator, &escape(name), "=", &escape(value)]);
        }
        Some(Call::Immediate(Reply::Redirect(location)))
    }
}

fn is_endpoint(listener: Listener, request: &Request) -> bool {
    let found = lookup::find(listener, &request.path, request.method);
    !found.is_err_and(|error| error.kind == ErrorKind::NotFound)
}

const fn is_read(request: &Request) -> bool {
    matches!(request.method, Method::Get | Method::Head)
}

/// Whether a request for `/query` wants the web UI's query page, as in Prometheus, and not
/// InfluxDB's endpoint of the same path. InfluxDB's clients send a statement in `q`.
fn wants_page(request: &Request) -> bool {
    let is_browser = request.headers.get("accept").is_some_and(|types| types.contains("text/html"));
    let is_link = request.query.get("g0.expr").is_some();
    is_read(request) && request.query.get("q").is_none() && (is_browser || is_link)
}
