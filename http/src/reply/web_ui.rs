//! Responses for the files of the web UI.
//!
//! Always holds: the browser loads code only from the node, runs no inline code (such as in a label
//! value), and lets no other site frame the UI.

use crate::api::WebUiFile;
use crate::message::Response;

/// The Content Security Policy (level 3) of the web UI.
const POLICY: &str = "default-src 'none'; script-src 'self'; worker-src 'self'; \
     style-src 'self'; connect-src 'self'; img-src 'self' data:; font-src 'self'; base-uri 'none'; \
     form-action 'none'; frame-ancestors 'none'";

pub(super) fn render(file: &WebUiFile) -> Response {
    let mut response = match file.body {
        Some(body) => Response::with_body(200, file.content_type, body.to_vec()),
        None => Response::new(304),
    };
    response.push_header("ETag", file.tag);

    // The browser revalidates each time, so that it picks up an upgrade of the node.
    response.push_header("Cache-Control", "no-cache");
    response.push_header("Vary", "Accept-Encoding");
    response.push_header("Content-Security-Policy", POLICY);
    response.push_header("X-Content-Type-Options", "nosniff");

    // With no-referrer, some browsers send the UI's own requests with `Origin: null`.
    response.push_header("Referrer-Policy", "same-origin");
    if file.is_gzip && file.body.is_some() {
        response.push_header("Content-Encoding", "gzip");
    }
    response
}

pub(super) fn redirect(location: String) -> Response {
    let mut response = Response::new(302);
    response.push_header("Location", location);
    response
}
