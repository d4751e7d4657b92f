//! Ends a gRPC call with the response of the HTTP endpoint. What cannot be sent is dropped, since
//! the client is gone then.

use crate::message::Response;
use crate::reply::{JSON, rpc_code};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD as BASE64;
use bytes::Bytes;
use h2::server::SendResponse;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use m3_formats::proto::{Field, Reader, Value, put_bytes, put_varint};

/// Bytes of an error's text. Clients reject metadata of more than 8 KiB, and it is there twice.
const TEXT_BYTES_MAX: usize = 1024;
const RETRY_INFO: &[u8] = b"type.googleapis.com/google.rpc.RetryInfo";

pub(super) fn send(mut respond: SendResponse<Bytes>, response: &Response) {
    let mut head = http::Response::new(());
    let headers = head.headers_mut();
    push(headers, "content-type", "application/grpc");
    push(headers, "grpc-accept-encoding", "gzip,zstd,snappy,deflate");
    for (name, value) in response.headers.iter().filter(|(name, _)| name.starts_with("M3-")) {
        push(headers, name, &percent_encoded(value));
    }

    if response.status != 200 {
        push_error(headers, response);
        let _ = respond.send_response(head, true);
        return;
    }

    let len = u32::try_from(response.body.len()).expect("the text of a response is shortened");
    let message = [&[0][..], &len.to_be_bytes(), &response.body].concat();
    let mut trailers = HeaderMap::new();
    push(&mut trailers, "grpc-status", "0");
    if let Ok(mut stream) = respond.send_response(head, false) {
        let _ = stream.send_data(message.into(), false);
        let _ = stream.send_trailers(trailers);
    }
}

/// Responds to a request of HTTP/2 that is no gRPC call.
pub(super) fn send_not_grpc(mut respond: SendResponse<Bytes>, has_body: bool) {
    let mut head = http::Response::new(());
    *head.status_mut() = StatusCode::UNSUPPORTED_MEDIA_TYPE;
    push(head.headers_mut(), "content-type", "text/plain; charset=utf-8");

    if let (Ok(mut stream), true) = (respond.send_response(head, !has_body), has_body) {
        let text = "HTTP/2 is only served for OTLP over gRPC (application/grpc): use HTTP/1.1\n";
        let _ = stream.send_data(text.into(), true);
    }
}

fn push_error(headers: &mut HeaderMap, response: &Response) {
    let code = rpc_code(response.status);
    let mut text = text_of(response).unwrap_or_default();
    text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
    push(headers, "grpc-status", &code.to_string());
    push(headers, "grpc-message", &percent_encoded(&text));

    // Clients retry RESOURCE_EXHAUSTED only with a `RetryInfo`: 1 retry_delay (1 seconds).
    if response.status == 429 {
        let seconds = response.header("retry-after").and_then(|text| text.parse().ok());
        let mut delay = Vec::new();
        put_varint(&mut delay, 1, seconds.unwrap_or(1));
        let mut info = Vec::new();
        put_bytes(&mut info, 1, &delay);

        // `google.rpc.Status`: 1 code, 2 message, 3 details (1 type_url, 2 value).
        let mut detail = Vec::new();
        put_bytes(&mut detail, 1, RETRY_INFO);
        put_bytes(&mut detail, 2, &info);
        let mut status = Vec::new();
        put_varint(&mut status, 1, code);
        put_bytes(&mut status, 2, text.as_bytes());
        put_bytes(&mut status, 3, &detail);

        push(headers, "grpc-status-details-bin", &BASE64.encode(status));
        // Python's SDK looks for it here.
        push(headers, "google.rpc.retryinfo-bin", &BASE64.encode(info));
    }
}

/// The text of an error. The server's own are JSON, and the endpoint's a `google.rpc.Status`.
fn text_of(response: &Response) -> Option<String> {
    if response.header("content-type") == Some(JSON) {
        let document: serde_json::Value = serde_json::from_slice(&response.body).ok()?;
        return document["error"].as_str().map(str::to_owned);
    }

    let mut fields = Reader::new(&response.body);
    loop {
        if let Field { number: 2, value: Value::Bytes(text) } = fields.next().ok()?? {
            return Some(String::from_utf8_lossy(text).into_owned());
        }
    }
}

fn percent_encoded(text: &str) -> String {
    let mut encoded = String::with_capacity(text.len());
    for byte in text.trim().bytes() {
        match byte {
            b' '..=b'~' if byte != b'%' => encoded.push(char::from(byte)),
            _ => encoded.push_str(&format!("%{byte:02X}")),
        }
    }
    encoded
}

fn push(headers: &mut HeaderMap, name: &str, value: &str) {
    let name = HeaderName::try_from(name).expect("the names are constants");
    headers.insert(name, HeaderValue::from_str(value).expect("the values are printable ASCII"));
}
