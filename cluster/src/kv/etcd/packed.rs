//! Large values as gzip, since etcd takes no request above 1.5 MiB.
//!
//! `etcdctl get --print-value-only KEY | gunzip` shows one.
//!
//! Invariant: [`unpack`] of [`pack`] returns the same bytes. So a value that looks like gzip is
//! packed, however small it is.

use std::io::{Read, Write};

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use m3_io::yield_now;

use crate::limits::VALUE_BYTES_MAX;

/// Bytes of the largest value that is stored as it is.
const PLAIN_BYTES_MAX: usize = 64 << 10;
/// Bytes that are processed between two yields.
const SLICE_BYTES: usize = 64 << 10;
/// How gzip begins.
const MAGIC: [u8; 3] = [0x1f, 0x8b, 8];

/// The value as etcd keeps it.
pub(super) async fn pack(value: Vec<u8>) -> Vec<u8> {
    if value.len() <= PLAIN_BYTES_MAX && !value.starts_with(&MAGIC) {
        return value;
    }
    let mut packed = GzEncoder::new(Vec::new(), Compression::default());
    for slice in value.chunks(SLICE_BYTES) {
        packed.write_all(slice).expect("memory takes everything");
        yield_now().await;
    }
    packed.finish().expect("memory takes everything")
}

/// The inverse of [`pack`]. A value that is not gzip, or is too large unpacked, is returned as it
/// is.
pub(super) async fn unpack(stored: Vec<u8>) -> Vec<u8> {
    if !stored.starts_with(&MAGIC) {
        return stored;
    }

    let mut value = Vec::new();
    let mut packed = GzDecoder::new(stored.as_slice());
    loop {
        match (&mut packed).take(SLICE_BYTES as u64).read_to_end(&mut value) {
            Ok(0) => return value,
            Ok(_) if value.len() <= VALUE_BYTES_MAX => yield_now().await,
            _ => return stored,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use m3_io::driver::Driver;
    use m3_io::runtime::run_here;

    #[test]
    fn packed_values_round_trip() {
        let like_gzip = MAGIC.to_vec();
        let text = b"{\"shards\":[1,2,3]}".to_vec();
        let large: Vec<u8> = text.iter().copied().cycle().take(VALUE_BYTES_MAX).collect();
        for value in [Vec::new(), text, like_gzip, large] {
            let (stored, back) = run_here(Driver::Epoll, async {
                let stored = pack(value.clone()).await;
                (stored.clone(), unpack(stored).await)
            })
            .unwrap();
            assert!(back == value, "{} bytes changed", value.len());
            assert!(stored.len() <= PLAIN_BYTES_MAX, "{} bytes", stored.len());
        }

        let foreign = run_here(Driver::Epoll, unpack(b"\x1f\x8b\x08 is no gzip".to_vec()));
        assert_eq!(foreign.unwrap(), b"\x1f\x8b\x08 is no gzip");
    }
}
