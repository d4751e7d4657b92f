//! Remote read, version 1 with chunks: encodes a response as a stream of frames, which a reader can
//! decode one by one.
//!
//! Format: a frame is the length of its message (varint), the message's CRC-32C (big endian) and
//! the message, `prometheus.ChunkedReadResponse` (1 chunked_series, 2 query_index). `ChunkedSeries`
//! (1 labels, 2 chunks), `Chunk` (1 min_time_ms, 2 max_time_ms, 3 type, 4 data).
//!
//! Always holds: a message has one series, since clients look at no other. It has at most
//! [`FRAME_BYTES_MAX`] bytes unless a series' labels alone take most of that. The rest of a longer
//! series follows in the next frame.

use super::chunks::{Chunk, chunks};
use crate::proto::{put_bytes, put_varint};
use m3_metric::labels::{varint_len, write_varint};
use m3_metric::slices::{self, Pace};
use m3_metric::value::Series;

/// The content type of such a response.
pub const CONTENT_TYPE: &str =
    "application/x-streamed-protobuf; proto=prometheus.ChunkedReadResponse";
/// Bytes of a message.
pub const FRAME_BYTES_MAX: usize = 1 << 20;
/// Most bytes of a message besides its labels and chunks: the series' tag and length, and the
/// query's number.
const MESSAGE_BYTES_MAX: usize = 1 + 5 + 1 + 10;
/// Most bytes of a chunk besides its data.
const CHUNK_BYTES_MAX: usize = 1 + 5 + 2 * 11 + 2 + 6;

/// Encodes a response: one list of series for each query. A series' memory is freed once it is
/// encoded.
#[must_use]
pub fn encode(results: impl IntoIterator<Item = Vec<Series>>) -> Vec<u8> {
    slices::complete(encode_in_slices(results))
}

/// Like [`encode`], in [`slices`].
pub async fn encode_in_slices(results: impl IntoIterator<Item = Vec<Series>>) -> Vec<u8> {
    let mut out = Vec::new();
    let mut pace = Pace::default();
    for (query, series) in results.into_iter().enumerate() {
        for one in series {
            slices::make_room(&mut out, 0).await;
            put_series(&mut out, query as u64, &one);
            pace.count_series(one.weight() as usize).await;
        }
    }
    out
}

/// Appends the frames of one series of the query with this number.
pub fn put_series(out: &mut Vec<u8>, query: u64, series: &Series) {
    // The stored form of labels is the same as on the wire.
    let labels = series.labels.as_bytes();
    let mut content = labels.to_vec();
    for chunk in chunks(series) {
        let bytes = content.len() + chunk.data.len() + MESSAGE_BYTES_MAX + CHUNK_BYTES_MAX;
        if bytes > FRAME_BYTES_MAX && content.len() > labels.len() {
            put_frame(out, query, &content);
            content.truncate(labels.len());
        }
        put_chunk(&mut content, &chunk);
    }

    if content.len() > labels.len() {
        put_frame(out, query, &content);
    }
}

fn put_chunk(out: &mut Vec<u8>, chunk: &Chunk) {
    let mut head = Vec::with_capacity(CHUNK_BYTES_MAX);
    put_varint(&mut head, 1, chunk.min_ms.cast_unsigned());
    put_varint(&mut head, 2, chunk.max_ms.cast_unsigned());
    put_varint(&mut head, 3, chunk.encoding as u64);
    let data = 1 + varint_len(chunk.data.len()) + chunk.data.len();
    write_varint(out, 2 << 3 | 2);
    write_varint(out, (head.len() + data) as u64);
    out.extend_from_slice(&head);
    put_bytes(out, 4, &chunk.data);
}

/// Appends a frame with the series whose fields are `content`.
fn put_frame(out: &mut Vec<u8>, query: u64, content: &[u8]) {
    let mut message = Vec::with_capacity(content.len() + MESSAGE_BYTES_MAX);
    put_bytes(&mut message, 1, content);
    if query > 0 {
        put_varint(&mut message, 2, query);
    }
    write_varint(out, message.len() as u64);
    out.extend_from_slice(&crc32c::crc32c(&message).to_be_bytes());
    out.extend_from_slice(&message);
}
