//! Remote read: requests and responses are read, written and read again. `data` is used as a snappy
//! block, and as a message that is compressed here.

use m3_formats::FormatError;
use m3_formats::remote_read::streamed;
use m3_formats::remote_read::{
    READ_MATCHERS_MAX, READ_QUERIES_MAX, ReadRequest, decode_request, decode_response,
    encode_request, encode_response, encode_streamed_request,
};
use m3_metric::labels::{self, read_varint};
use m3_metric::time::{TIME_MS_MAX, TIME_MS_MIN};
use m3_metric::value::Series;

/// Bytes of a message; small, so that a fuzzer reaches the bound.
const LIMIT: usize = 1 << 16;

pub fn run(data: &[u8]) {
    body(data);
    let compressed = snap::raw::Encoder::new().compress_vec(data);
    body(&compressed.expect("inputs are far below 4 GiB"));
}

fn body(body: &[u8]) {
    request(body);
    response(body);
}

fn request(body: &[u8]) {
    let Ok(request) = decode_request(body, LIMIT) else { return };
    let ReadRequest { queries, is_streamed } = &request;
    assert!(queries.len() <= READ_QUERIES_MAX);

    for query in queries {
        let times = TIME_MS_MIN..=TIME_MS_MAX;
        assert!(times.contains(&query.start_ms) && times.contains(&query.end_ms));
        assert!(query.matchers.len() <= READ_MATCHERS_MAX);
    }

    // The written form contains every field, so it may be longer than the original.
    let encode = if *is_streamed { encode_streamed_request } else { encode_request };
    assert_eq!(decode_request(&encode(queries), 64 * LIMIT), Ok(request));
}

fn response(body: &[u8]) {
    let results = match decode_response(body, LIMIT) {
        Ok(results) => results,
        Err(FormatError::ContentTooLarge { bytes, limit }) => return assert!(bytes > Some(limit)),
        Err(_) => return,
    };
    for series in results.iter().flatten() {
        let bytes = series.labels.as_bytes();
        assert!(bytes.is_empty() || labels::is_canonical(bytes));
    }

    frames(&results);
    let written = write(&results);
    let again = decode_response(&written, 64 * LIMIT).expect("what was written can be read");
    assert_eq!(write(&again), written, "values come back bit for bit");
}

/// Whatever series hold, their chunks are whole frames of limited size.
fn frames(results: &[Vec<Series>]) {
    let stream = streamed::encode(results.to_vec());
    let mut rest = stream.as_slice();
    while !rest.is_empty() {
        let len = read_varint(&mut rest).expect("a length");
        let len = usize::try_from(len).expect("a frame fits into memory");
        assert!(len <= streamed::FRAME_BYTES_MAX, "{len} bytes in a frame");
        let (sum, message) = rest[..4 + len].split_at(4);
        assert_eq!(sum, crc32c::crc32c(message).to_be_bytes());
        rest = &rest[4 + len..];
    }
}

fn write(results: &[Vec<Series>]) -> Vec<u8> {
    encode_response(results.iter().map(Vec::as_slice))
}
