//! OTLP: each resource stands for itself, so a request gives what its resources give one by one, if
//! all series have their scope as labels. Otherwise the same samples have at most more labels.

use crate::decoded::{LIMITS, NOW, Sample, check_names, is_empty, samples};
use m3_formats::otlp::{Options, decode, decode_json};
use m3_formats::proto::{Field, Reader, Value, put_bytes};
use m3_metric::{Timestamp, WriteBatch};

/// Reads `data` as a JSON document if it begins like one, and else as protobuf.
pub fn run(data: &[u8]) {
    check_names(data, |body, to| {
        let decode = if data.starts_with(b"{") { decode_json } else { decode };
        let read = decode(body, &options(data.len() % 2 == 1), Timestamp(NOW), LIMITS, to);
        read.is_ok_and(|read| read.contents.rejected.count == 0)
    });

    let Some((whole, rejected)) = read(data, true) else { return };
    if let Some((plain, also_rejected)) = read(data, false) {
        let content = |all: &[Sample]| all.iter().map(|one| (one.1, one.2)).collect::<Vec<_>>();
        if rejected == 0 && also_rejected == 0 {
            assert_eq!(content(&plain), content(&whole));
        }
    }

    if data.starts_with(b"{") {
        return;
    }

    let mut parts = Vec::new();
    let mut sum = 0;
    let mut reader = Reader::new(data);
    while let Some(field) = reader.next().expect("the request was read") {
        let Field { number: 1, value: Value::Bytes(resource) } = field else { continue };
        let mut single = Vec::new();
        put_bytes(&mut single, 1, resource);
        let (samples, rejected) = read(&single, true).expect("a part of what is within the limits");
        parts.extend(samples);
        sum += rejected;
    }

    assert_eq!((parts, sum), (whole, rejected));
}

fn options(promotes_scopes: bool) -> Options {
    let promoted = vec!["a".to_owned(), "host.name".to_owned()];
    Options { promoted, promotes_scopes, keeps_starts: true, ..Options::default() }
}

fn read(data: &[u8], promotes_scopes: bool) -> Option<(Vec<Sample>, u64)> {
    let options = options(promotes_scopes);
    let mut batch = WriteBatch::default();
    let decode = if data.starts_with(b"{") { decode_json } else { decode };
    let Ok(read) = decode(data, &options, Timestamp(NOW), LIMITS, &mut batch) else {
        is_empty(&batch);
        return None;
    };

    let contents = read.contents;
    let samples = samples(&batch);
    assert_eq!(contents.samples + contents.histograms, samples.len() as u64);
    assert_eq!(contents.rejected.count > 0, contents.rejected.last.is_some());
    Some((samples, contents.rejected.count))
}
