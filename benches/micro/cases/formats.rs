//! The other write formats beside remote write 1.0: from a body to a batch.

use crate::{NOW_MS, case, labels, value};
use criterion::Criterion;
use m3_formats::DecodeLimits;
use m3_formats::proto::{put_bytes, put_fixed64};
use m3_formats::remote_write::{Decoder, Mode, WriteRequestWriter};
use m3_formats::remote_write2::Request2Writer;
use m3_formats::{influx, otlp, prometheus_text, remote_write2};
use m3_metric::{FingerprintKey, Labels, Timestamp, WriteBatch};
use std::fmt::Write;
use std::sync::Arc;

/// Samples of one request.
const BATCH: usize = 2000;

pub(crate) fn run(criterion: &mut Criterion) {
    let key = Arc::new(FingerprintKey::random());
    let series: Vec<Labels> = (0..BATCH).map(labels).collect();
    remote_write(criterion, &key, &series);

    let limits = DecodeLimits::default();
    let now = Timestamp(0);
    let mut batch = WriteBatch::default();
    let mut group = criterion.benchmark_group("text and OTLP");
    let lines = lines(&series);
    let page = page(&series);
    let export = export(&series);
    case(&mut group, "influx, ten fields a line", BATCH, || {
        let precision = influx::Precision::default();
        influx::decode(lines.as_bytes(), precision, now, limits, &mut batch).is_ok()
    });
    case(&mut group, "prometheus text", BATCH, || {
        prometheus_text::decode(page.as_bytes(), now, limits, &mut batch).is_ok()
    });

    let options = otlp::Options::default();
    case(&mut group, "otlp, protobuf", BATCH, || {
        otlp::decode(&export, &options, now, limits, &mut batch).is_ok()
    });
    group.finish();
}

fn remote_write(criterion: &mut Criterion, key: &Arc<FingerprintKey>, all: &[Labels]) {
    let mut first = WriteRequestWriter::default();
    let mut second = Request2Writer::default();
    for (index, labels) in all.iter().enumerate() {
        let pairs: Vec<_> = labels.iter().collect();
        first.push(&pairs, &[(NOW_MS, value(index, 0))]);
        second.push(&pairs, &[(NOW_MS, value(index, 0))]);
    }

    let first = first.body();
    let second = second.body();
    let limits = DecodeLimits::default();
    let mut batch = WriteBatch::default();
    let mut decoder = Decoder::new(limits);
    let mut group = criterion.benchmark_group("remote write");
    case(&mut group, "1.0, fingerprints", BATCH, || decoder.read_packed(&first, key, &mut batch));
    case(&mut group, "1.0, labels", BATCH, || {
        let len = decoder.decompress(&first, &mut batch).expect("our own body");
        decoder.split(len, &mut batch, Mode::Fast).is_ok()
    });

    let mut decoder = remote_write2::Decoder::new(limits, Some(Arc::clone(key)));
    case(&mut group, "2.0, fingerprints, a table that comes again", BATCH, || {
        decoder.read_known(&second, &mut batch)
    });
    case(&mut group, "2.0, fingerprints, a table that is new", BATCH, || {
        let mut decoder = remote_write2::Decoder::new(limits, Some(Arc::clone(key)));
        decoder.read_known(&second, &mut batch)
    });
    case(&mut group, "2.0, labels", BATCH, || {
        decoder.read(&second, usize::MAX, &mut batch).is_ok()
    });
    group.finish();
}

/// Influx lines with the tags of every tenth series and ten fields each.
fn lines(series: &[Labels]) -> String {
    let mut out = String::new();
    for (index, labels) in series.iter().enumerate().step_by(10) {
        out.push_str("container");
        for (name, value) in labels.iter().filter(|(name, _)| *name != "__name__") {
            let _ = write!(out, ",{name}={value}");
        }
        for field in 0..10 {
            let sign = if field == 0 { ' ' } else { ',' };
            let _ = write!(out, "{sign}field_{field}={}", value(index + field, 0));
        }
        let _ = writeln!(out, " {NOW_MS}000000");
    }

    out
}

fn page(series: &[Labels]) -> String {
    let mut out = String::new();
    for (index, labels) in series.iter().enumerate() {
        let _ = writeln!(out, "{} {} {NOW_MS}", labels.quoted_id(), value(index, 0));
    }
    out
}

/// An OTLP request: one gauge with a point for each series.
fn export(series: &[Labels]) -> Vec<u8> {
    let nest = |number, inner: &[u8]| {
        let mut out = Vec::new();
        put_bytes(&mut out, number, inner);
        out
    };

    let mut data = Vec::new();
    for (index, labels) in series.iter().enumerate() {
        let mut point = Vec::new();
        put_fixed64(&mut point, 3, NOW_MS.cast_unsigned() * 1_000_000);
        put_fixed64(&mut point, 4, value(index, 0).to_bits());
        for (name, value) in labels.iter().filter(|(name, _)| *name != "__name__") {
            let value = nest(1, value.as_bytes());
            put_bytes(&mut point, 7, &[nest(1, name.as_bytes()), nest(2, &value)].concat());
        }
        put_bytes(&mut data, 1, &point);
    }

    let metric = [nest(1, b"container.metric"), nest(5, &data)].concat();
    nest(1, &nest(2, &nest(2, &metric)))
}
