//! Influx lines: each stands for itself, so a body gives what its lines give one by one.

use crate::decoded::{LIMITS, NOW, check_names, is_empty, samples};
use m3_formats::influx::{Precision, decode};
use m3_metric::{Timestamp, WriteBatch};

/// Reads `data` as lines, in a precision that its length chooses.
pub fn run(data: &[u8]) {
    let precision = ["ns", "us", "ms", "s", "m", "h"][data.len() % 6];
    let precision = Precision::parse(precision).expect("it is a unit");
    check_names(data, |body, to| {
        decode(body, precision, Timestamp(NOW), LIMITS, to)
            .is_ok_and(|read| read.rejected.count == 0)
    });

    let read = |body: &[u8]| {
        let mut batch = WriteBatch::default();
        let read = decode(body, precision, Timestamp(NOW), LIMITS, &mut batch);
        if read.is_err() {
            is_empty(&batch);
        }
        read.ok().map(|contents| (samples(&batch), contents))
    };
    let Some((whole, contents)) = read(data) else { return };
    assert_eq!(contents.samples, whole.len() as u64);

    let why = &contents.rejected.last;
    assert_eq!(contents.rejected.count > 0, why.is_some());
    assert!(why.as_ref().is_none_or(|why| why.len() < 2000), "an error is short");

    if data.contains(&b'"') {
        // Text in quotes may hold the end of a line.
        return;
    }

    let mut parts = Vec::new();
    let mut rejected = 0;
    for line in data.split(|byte| *byte == b'\n') {
        let (samples, contents) = read(line).expect("a part of what is within the limits");
        parts.extend(samples);
        rejected += contents.rejected.count;
    }

    assert_eq!((parts, rejected), (whole, contents.rejected.count));
}
