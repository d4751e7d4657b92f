//! Zstandard frames: what is stored in one comes out, and memory stays within the limit.

use m3_formats::zstd::ZstdDecoder;

/// A small limit, so that the fuzzer reaches it.
const LIMIT: usize = 1 << 20;

/// Decompresses `data`, and a frame that holds `data`.
pub fn run(data: &[u8]) {
    let mut decoder = ZstdDecoder::default();
    let mut out = Vec::new();
    if decoder.decompress(data, LIMIT, &mut out).is_ok() {
        assert!(!data.is_empty() && out.len() <= LIMIT);
    }
    assert!(out.capacity() <= 2 * LIMIT);

    // The decoder is reused, whatever it has just seen.
    let frame = frame(data);
    decoder.decompress(&frame, LIMIT, &mut out).expect("inputs are short");
    assert_eq!(out, data);
    assert!(data.is_empty() || decoder.decompress(&frame, data.len() - 1, &mut out).is_err());
}

/// A frame without a declared size, with a window of 2 MiB, whose blocks are not compressed.
fn frame(data: &[u8]) -> Vec<u8> {
    let mut frame = b"\x28\xb5\x2f\xfd\x00\x58".to_vec();
    for block in data.chunks(1000) {
        frame.extend(&((block.len() as u32) << 3).to_le_bytes()[..3]);
        frame.extend(block);
    }
    // The last block is empty.
    frame.extend([1, 0, 0]);
    frame
}
