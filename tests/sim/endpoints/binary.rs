//! Bodies in binary formats. Each function fills a number of bytes before compression.

use super::input::{NOW_S, expand};
use m3_coordinator::remote::wire::FragmentsRequest;
use m3_metric::labels::write_varint;
use m3_query::QueryParams;
use std::io::Write;

const NOW_MS: u64 = NOW_S as u64 * 1000;
/// For what encloses the repeated part.
const FRAME_BYTES: usize = 256;

fn varint(value: u64) -> Vec<u8> {
    let mut out = Vec::new();
    write_varint(&mut out, value);
    out
}

fn number(tag: u8, value: u64) -> Vec<u8> {
    let mut out = vec![tag << 3];
    write_varint(&mut out, value);
    out
}

fn field(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let mut out = vec![tag << 3 | 2];
    write_varint(&mut out, content.len() as u64);
    out.extend_from_slice(&content);
    out
}

fn label(name: &str, value: &str) -> Vec<u8> {
    field(1, &[&field(1, &[name.as_bytes()]), &field(2, &[value.as_bytes()])])
}

/// Repeats `part`, with a number in place of its `######`.
fn fill(bytes: usize, part: &[u8]) -> Vec<u8> {
    let mut out = part.repeat((bytes - FRAME_BYTES) / part.len());
    if let Some(at) = part.windows(6).position(|six| six == b"######") {
        for (number, copy) in out.chunks_mut(part.len()).enumerate() {
            copy[at..at + 6].copy_from_slice(format!("{number:06x}").as_bytes());
        }
    }
    out
}

fn snappy(message: &[u8]) -> Vec<u8> {
    snap::raw::Encoder::new().compress_vec(message).expect("it is not too long")
}

fn sample() -> Vec<u8> {
    field(2, &[&number(2, NOW_MS)])
}

pub(super) fn new_series(bytes: usize) -> Vec<u8> {
    snappy(&fill(bytes, &field(1, &[&label("__name__", "m######"), &sample()])))
}

/// Each value is new to the index.
pub(super) fn long_labels(bytes: usize) -> Vec<u8> {
    let long = label("l", &format!("######{}", "v".repeat(60_000)));
    snappy(&fill(bytes, &field(1, &[&label("__name__", "m"), &long, &sample()])))
}

pub(super) fn empty_samples(bytes: usize) -> Vec<u8> {
    snappy(&field(1, &[&label("__name__", "m"), &fill(bytes, &field(2, &[]))]))
}

pub(super) fn histograms(bytes: usize) -> Vec<u8> {
    let histogram = field(4, &[&number(1, 0), &number(15, NOW_MS)]);
    snappy(&fill(bytes, &field(1, &[&label("__name__", "m######"), &histogram])))
}

/// So many series of `m`, each with a histogram that counts its number.
pub(crate) fn counting_histograms(series: u64) -> Vec<u8> {
    let one = |count: u64| {
        let histogram = field(4, &[&number(1, count), &number(6, count), &number(15, NOW_MS)]);
        field(1, &[&label("__name__", "m"), &label("n", &count.to_string()), &histogram])
    };
    snappy(&(0..series).flat_map(one).collect::<Vec<_>>())
}

pub(super) fn exemplars(bytes: usize) -> Vec<u8> {
    let exemplar = field(3, &[&label("t", "x"), &number(3, NOW_MS)]);
    let labels = [label("__name__", "m"), label("n", "######")].concat();
    snappy(&fill(bytes, &field(1, &[&labels, &exemplar])))
}

pub(super) fn metadata(bytes: usize) -> Vec<u8> {
    snappy(&fill(bytes, &field(3, &[&number(1, 1), &field(2, &[b"m######"])])))
}

/// Remote write 2.0 with one series.
pub(super) fn empty_symbols(bytes: usize) -> Vec<u8> {
    let used = ["", "__name__", "m"].map(|symbol| field(4, &[symbol.as_bytes()])).concat();
    let series = field(5, &[&field(1, &[&[1, 2]]), &sample()]);
    snappy(&[used, fill(bytes, &field(4, &[])), series].concat())
}

pub(super) fn otlp_points(bytes: usize) -> Vec<u8> {
    otlp_gauge(bytes, b"")
}

/// `bytes` is the size before the compression, which leaves less than a hundredth.
pub(super) fn otlp_long_points_gzip(bytes: usize) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    encoder.write_all(&otlp_gauge(bytes, &[b'x'; 1000])).expect("it writes to memory");
    encoder.finish().expect("it writes to memory")
}

fn otlp_gauge(bytes: usize, padding: &[u8]) -> Vec<u8> {
    let attribute = field(7, &[&field(1, &[b"n"]), &field(2, &[&field(1, &[b"######", padding])])]);
    let point = field(1, &[&attribute, &[4 << 3 | 1], &1_f64.to_le_bytes()]);
    let metric = field(2, &[&field(1, &[b"m"]), &field(5, &[&fill(bytes, &point)])]);
    field(1, &[&field(2, &[&metric])])
}

/// Blocks of 16,384 samples at a constant interval, which take a few bytes. A sample counts as 8.
pub(super) fn native_blocks(bytes: usize) -> Vec<u8> {
    const SAMPLES: u64 = 16 << 10;
    let header = [2 * (NOW_MS - SAMPLES), 2 * NOW_MS, 0, SAMPLES, 0].map(varint).concat();
    let block = [&header[..], &[2, 2, 64], &[1, 2], &[1, 2]].concat();

    let mut out = [0, 2 * NOW_MS].map(u64::to_be_bytes).concat();
    for series in 0..bytes.div_ceil(8 * SAMPLES as usize) {
        for part in [format!("m{series}\x01").as_bytes(), &block] {
            out.extend((part.len() as u32).to_be_bytes());
            out.extend(part);
        }
    }
    out
}

fn matcher(name: &str, value: &str) -> Vec<u8> {
    field(3, &[&field(2, &[name.as_bytes()]), &field(3, &[value.as_bytes()])])
}

fn read_query(matchers: &[u8]) -> Vec<u8> {
    field(1, &[&number(1, NOW_MS - 60_000), &number(2, NOW_MS + 60_000), matchers])
}

pub(super) fn read_all(_: usize) -> Vec<u8> {
    snappy(&read_query(&matcher("__name__", "m")))
}

pub(super) fn read_matchers(bytes: usize) -> Vec<u8> {
    snappy(&read_query(&fill(bytes, &matcher("n", "######"))))
}

/// Each of a thousand selectors gets the labels to strip.
pub(super) fn fragments(bytes: usize) -> Vec<u8> {
    let mut request = FragmentsRequest {
        text: expand("«999×a§ or »m", usize::MAX, 0).expect("it is not halved"),
        steps: None,
        params: QueryParams::range(NOW_MS as i64, NOW_MS as i64, 1000),
        matchers: Vec::new(),
        strip: (0..bytes / 64).map(|number| format!("l{number}")).collect(),
        counts_samples: false,
        range_max_ms: None,
        is_traced: false,
        fragments: Vec::new(),
    };
    if let Ok(Some(plan)) = request.plan(u64::MAX) {
        request.fragments = plan.fragments().iter().map(|one| one.digest()).enumerate().collect();
    }
    request.encode()
}
