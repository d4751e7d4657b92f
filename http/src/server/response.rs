//! Serializes responses, and builds those that the server sends without a handler.

use super::date::DateLine;
use crate::api::route::write_format;
use crate::api::{ApiError, NO_MEMORY_RETRY_S};
use crate::cors::Cors;
use crate::message::{Method, Request, Response};
use crate::wire::WireError;
use m3_io::budget::Budget;
use m3_io::time;
use m3_metric::Timestamp;
use std::io::Write;

/// Bodies up to this size are sent together with their head, in one write.
pub(super) const JOIN_BYTES_MAX: usize = 16 << 10;

/// Seconds after which a write that arrived too slowly may be sent again.
pub(super) const TOO_SLOW_RETRY_S: u32 = 1;

/// Appends the head of `response` to `out`.
pub(super) fn write_head(
    out: &mut Vec<u8>,
    response: &Response,
    cors: &Cors,
    date: &DateLine,
    keep_alive: bool,
    is_1_1: bool,
) {
    let status = response.status;
    write!(out, "HTTP/1.1 {status} {}\r\n", reason(status)).expect("writing to a Vec succeeds");
    date.write(out, Timestamp(time::wall_ns()));
    cors.write(out);
    for (name, value) in &response.headers {
        out.extend_from_slice(name.as_bytes());
        out.extend_from_slice(b": ");
        out.extend_from_slice(value.as_bytes());
        out.extend_from_slice(b"\r\n");
    }

    if response.rest.is_some() {
        out.extend_from_slice(b"Transfer-Encoding: chunked\r\n");
    } else if !matches!(status, 204 | 304) {
        // 204 and 304 have no body and no length.
        write!(out, "Content-Length: {}\r\n", response.body.len())
            .expect("writing to a Vec succeeds");
    }

    if !keep_alive {
        out.extend_from_slice(b"Connection: close\r\n");
    } else if !is_1_1 {
        out.extend_from_slice(b"Connection: keep-alive\r\n");
    }
    out.extend_from_slice(b"\r\n");
}

/// Whether the response to `method` carries its body.
pub(super) fn has_body(method: Method, status: u16) -> bool {
    method != Method::Head && !matches!(status, 204 | 304)
}

/// A JSON error response in the format of Prometheus' API, for errors that the HTTP server itself
/// detects, such as a malformed request or a timeout.
pub(super) fn error_response(status: u16, message: &str) -> Response {
    let kind = match status {
        503 => "unavailable",
        408 => "timeout",
        429 => "too_many_requests",
        _ => "bad_data",
    };
    let body = crate::reply::error_body(Some(kind), message);
    Response::with_body(status, crate::reply::JSON, body)
}

/// The response to a request for which the memory limit leaves no room after `arrived` bytes of its
/// head or its body (`what`).
pub(super) fn no_memory(
    request: &Request,
    what: &str,
    arrived: usize,
    budget: &Budget,
) -> Response {
    let what = format!("the {what} is rejected for now after {} KiB of it", arrived >> 10);
    retry_later(request, ApiError::no_memory(&what, budget))
}

/// A response that asks the client to retry later. A write gets `error` in its protocol's format,
/// and any other request gets a 429.
pub(super) fn retry_later(request: &Request, error: ApiError) -> Response {
    if let Some(format) = write_format(request) {
        return format.render(Err(error));
    }
    let mut response = error_response(429, &error.message);
    response.push_header("Retry-After", NO_MEMORY_RETRY_S.to_string());
    response
}

/// The response to a request whose head or body arrives too slowly: normally a 408.
///
/// A write gets a retryable "unavailable" error instead. Its client would treat a 408 as final and
/// drop the samples, although only the network or the client's machine was slow.
pub(super) fn too_slow(request: &Request, why: String) -> Response {
    match write_format(request) {
        Some(format) => format.render(Err(ApiError::unavailable(why, TOO_SLOW_RETRY_S))),
        None => error_response(408, &why),
    }
}

/// The response to a malformed request.
pub(super) fn wire_error(error: &WireError) -> Response {
    error_response(error.status(), &error.to_string())
}

const fn reason(status: u16) -> &'static str {
    match status {
        200 => "OK",
        202 => "Accepted",
        204 => "No Content",
        302 => "Found",
        304 => "Not Modified",
        400 => "Bad Request",
        401 => "Unauthorized",
        403 => "Forbidden",
        404 => "Not Found",
        405 => "Method Not Allowed",
        408 => "Request Timeout",
        409 => "Conflict",
        413 => "Content Too Large",
        415 => "Unsupported Media Type",
        417 => "Expectation Failed",
        422 => "Unprocessable Content",
        429 => "Too Many Requests",
        431 => "Request Header Fields Too Large",
        499 => "Client Closed Request",
        500 => "Internal Server Error",
        501 => "Not Implemented",
        503 => "Service Unavailable",
        504 => "Gateway Timeout",
        505 => "HTTP Version Not Supported",
        _ => "Unknown",
    }
}
