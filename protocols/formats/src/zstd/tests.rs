//! Frames of the reference encoder, and invalid ones.

use super::*;
use crate::remote_write::WriteRequestWriter;

/// A remote write of three series as `zstd FILE` writes it: the header has the size.
const FRAME: &[u8] = b"\x28\xb5\x2f\xfd\x20\xde\xad\x02\x00\x74\x04\x0a\x48\x0a\x0e\x0a\x08\x5f\x5f\
\x6e\x61\x6d\x65\x5f\x5f\x12\x02\x75\x70\x0a\x17\x0a\x08\x69\x6e\x73\x74\x61\x6e\x63\x65\x12\x0b\x68\
\x6f\x73\x74\x2d\x30\x3a\x39\x31\x30\x30\x0a\x0b\x0a\x03\x6a\x6f\x62\x12\x04\x6e\x6f\x64\x65\x12\x10\
\x09\x00\xf0\x3f\x10\xfb\xd0\x95\xff\xbc\x31\x31\x32\x04\x00\x01\x29\x06\xe8\xd5\x84\x3f\x7c\x01\x28";
/// The content of `FRAME`, compressed from a stream: no size, a window of 2 MiB, a checksum.
const STREAMED: &[u8] = b"\x28\xb5\x2f\xfd\x04\x58\xad\x02\x00\x74\x04\x0a\x48\x0a\x0e\x0a\x08\x5f\
\x5f\x6e\x61\x6d\x65\x5f\x5f\x12\x02\x75\x70\x0a\x17\x0a\x08\x69\x6e\x73\x74\x61\x6e\x63\x65\x12\x0b\
\x68\x6f\x73\x74\x2d\x30\x3a\x39\x31\x30\x30\x0a\x0b\x0a\x03\x6a\x6f\x62\x12\x04\x6e\x6f\x64\x65\x12\
\x10\x09\x00\xf0\x3f\x10\xfb\xd0\x95\xff\xbc\x31\x31\x32\x04\x00\x01\x29\x06\xe8\xd5\x84\x3f\x7c\x01\
\x28\x79\xb2\x95\x71";

fn run(body: &[u8], limit: usize) -> Result<Vec<u8>, FormatError> {
    // What an earlier body left is overwritten.
    let mut out = vec![7; 100];
    ZstdDecoder::default().decompress(body, limit, &mut out)?;
    Ok(out)
}

#[test]
fn frames_of_the_reference_encoder() {
    let mut writer = WriteRequestWriter::default();
    for host in ["host-0:9100", "host-1:9100", "host-2:9100"] {
        let labels = [("__name__", "up"), ("instance", host), ("job", "node")];
        writer.push(&labels, &[(1_700_000_000_123, 1.0)]);
    }
    assert_eq!(run(FRAME, 222).unwrap(), writer.message());
    assert_eq!(run(STREAMED, 1 << 20).unwrap(), writer.message());
    let twice = [writer.message(), writer.message()].concat();
    assert_eq!(run(&[FRAME, STREAMED].concat(), 1 << 20).unwrap(), twice);
}

#[test]
fn one_decoder_reads_many_bodies() {
    let mut decoder = ZstdDecoder::default();
    let mut out = Vec::new();
    for len in [0, 1, 100_000, 3_000_000, 5] {
        let text: Vec<u8> = (0..len).map(|at: u32| (at.wrapping_mul(at) >> 9) as u8).collect();
        let body = compress(&text);
        decoder.decompress(&body, 4 << 20, &mut out).unwrap();
        assert!(out == text, "{len}");
        assert_eq!(decoder.decompress(&body[..body.len() - 1], 4 << 20, &mut out), Err(CORRUPT));
    }
}

#[test]
fn a_corrupt_frame_does_not_leave_the_capacity_that_it_declares() {
    // A single segment of 1 MiB, without any block.
    let frame = b"\x28\xb5\x2f\xfd\xa0\x00\x00\x10\x00";
    let mut out = Vec::with_capacity(100);
    assert_eq!(ZstdDecoder::default().decompress(frame, 4 << 20, &mut out), Err(CORRUPT));
    assert_eq!(out.capacity(), 100);
}

#[test]
fn what_is_too_large_is_rejected() {
    let too_large = |bytes, limit| Err(FormatError::ContentTooLarge { bytes: Some(bytes), limit });
    assert_eq!(run(FRAME, 221), too_large(222, 221), "by its declared size");
    assert_eq!(run(STREAMED, 221), too_large(222, 221), "by what it holds");

    // 16 MiB of zeros in some hundred bytes: blocks that repeat one byte.
    let mut bomb = b"\x28\xb5\x2f\xfd\x00\x58".to_vec();
    (0..128).for_each(|_| bomb.extend([0x02, 0x00, 0x10, 0]));
    bomb.extend([0x03, 0x00, 0x10, 0]);

    let mut out = Vec::new();
    let rejected = ZstdDecoder::default().decompress(&bomb, 1 << 20, &mut out);
    assert!(
        matches!(rejected, Err(FormatError::ContentTooLarge { limit: 0x10_0000, .. })),
        "{rejected:?}"
    );
    assert!(out.capacity() <= 2 << 20);

    // A window of 2 GiB.
    assert_eq!(run(b"\x28\xb5\x2f\xfd\x00\xa8\x01\x00\x00", 1 << 20), Err(CORRUPT));
    assert_eq!(run(b"\x28\xb5\x2f\xfd\xe0\xff\xff\xff\xff\xff\xff\xff\xff", 1 << 20), Err(CORRUPT));
}

#[test]
fn invalid_frames_are_corrupt() {
    for body in [&b""[..], b"x", b"\x28\xb5\x2f\xfd", b"\x28\xb5\x2f\xfd\x20\xde", &[0xff; 40]] {
        assert_eq!(run(body, 1 << 20), Err(CORRUPT), "{body:?}");
    }

    let mut wrong_checksum = STREAMED.to_vec();
    *wrong_checksum.last_mut().unwrap() ^= 1;
    assert_eq!(run(&wrong_checksum, 1 << 20), Err(CORRUPT));
    assert_eq!(run(&[FRAME, b"x"].concat(), 1 << 20), Err(CORRUPT));
}
