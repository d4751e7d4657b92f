//! Streams that declare a wrong size, and bytes that are not gzip.

use super::*;
use m3_formats::FormatError;
use std::io::Write;

/// The status code of a rejected body.
fn status(unpacked: Result<Vec<u8>, FormatError>) -> u16 {
    ApiError::from(unpacked.unwrap_err()).kind.status()
}

#[test]
fn gzip_bombs_stop_at_the_limit() {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::best());
    encoder.write_all(&vec![0; 10 << 20]).unwrap();
    let bomb = encoder.finish().unwrap();
    assert!(bomb.len() < 20_000);
    assert_eq!(status(inflate(&bomb, 1 << 20)), 413);
    assert_eq!(inflate(&bomb, 10 << 20).unwrap().len(), 10 << 20);
    assert_eq!(status(inflate(&bomb[..bomb.len() - 9], 10 << 20)), 400);
    assert_eq!(status(inflate(b"not gzip", 100)), 400);
    assert_eq!(status(inflate(b"", 100)), 400);
}

#[test]
fn every_encoding_is_decompressed_within_the_limit() {
    let content = b"up 1\n".repeat(40_000);
    let gzip = {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(&content).unwrap();
        encoder.finish().unwrap()
    };

    let deflate = {
        let mut encoder = flate2::write::ZlibEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(&content).unwrap();
        encoder.finish().unwrap()
    };

    let block = snap::raw::Encoder::new().compress_vec(&content).unwrap();
    let framed = {
        let mut encoder = snap::write::FrameEncoder::new(Vec::new());
        encoder.write_all(&content).unwrap();
        encoder.into_inner().unwrap()
    };

    // A frame of one repeated byte: zstd's highest compression ratio.
    let zstd = b"\x28\xb5\x2f\xfd\x00\x58\x03\x00\x10a".to_vec();

    for (name, body, wanted) in [
        ("gzip", &gzip, &content),
        ("X-Gzip", &gzip, &content),
        ("deflate", &deflate, &content),
        ("snappy", &block, &content),
        ("snappy", &framed, &content),
        ("x-snappy-framed", &framed, &content),
        ("zstd", &zstd, &vec![b'a'; 1 << 17]),
        ("identity", &content, &content),
    ] {
        let mut headers = Headers::default();
        headers.push("Content-Encoding", name.as_bytes());
        let encoding = encoding_of(&headers).unwrap();
        assert_eq!(&encoding.unpack(body, 1 << 20).unwrap(), wanted, "{name}");
        if encoding != Encoding::Identity {
            assert_eq!(status(encoding.unpack(body, 1 << 16)), 413, "{name}");
            assert_eq!(status(encoding.unpack(b"up 1", 1 << 20)), 400, "{name}");
        }
    }

    let mut headers = Headers::default();
    headers.push("Content-Encoding", b"br");
    assert_eq!(encoding_of(&headers).unwrap_err().kind.status(), 415);
    assert_eq!(encoding_of(&Headers::default()).unwrap(), Encoding::Identity);
}
