//! The responses that an import by remote read gets. `data` is used as a whole body, and as the
//! message of a snappy block and of a frame.

use crate::collected::Collected;
use m3_metric::labels::write_varint;
use m3_migration::ResponseReader;
use std::ops::Range;

const WANTED_MS: Range<i64> = 0..1_900_000_000_000;

pub fn run(data: &[u8]) {
    let compressed = snap::raw::Encoder::new().compress_vec(data);
    for body in [data, &compressed.expect("inputs are far below 4 GiB")] {
        read(body, false);
    }

    let mut frame = Vec::new();
    write_varint(&mut frame, data.len() as u64);
    frame.extend(crc32c::crc32c(data).to_be_bytes());
    frame.extend(data);
    read(data, true);
    if let Some(samples) = read(&frame, true) {
        assert_eq!(read(&frame.repeat(2), true), Some(2 * samples));
        assert_eq!(read(&frame[..frame.len() - 1], true), None, "a cut is noticed");
    }
}

/// The number of samples that are passed on, unless there is an error.
fn read(body: &[u8], is_stream: bool) -> Option<usize> {
    let mut sink = Collected::default();
    let mut reader = ResponseReader::new(&mut sink, WANTED_MS);
    let read = if is_stream { reader.read_stream(body) } else { reader.read_samples(body) };
    assert!(sink.times_ms.iter().all(|ms| WANTED_MS.contains(ms)));
    read.ok().map(|()| sink.times_ms.len())
}
