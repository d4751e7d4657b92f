//! The readers of imports: the same samples and errors however the bytes are cut, and the remote
//! writes that are made of the samples hold the same ones.

use crate::cut::Cut;
use m3_formats::import::{ErrorKind, Layout, Limits, ReadError, Reader, Rows, State, csv};
use m3_formats::remote_write::{Decoder, Mode};
use m3_formats::{DecodeLimits, Encoding};
use m3_metric::{WriteBatch, labels};

/// Small limits, so that the fuzzer reaches them.
const LIMITS: Limits = Limits { line_bytes: 2048, lookahead_bytes: 512, window_bytes: 1 << 20 };
/// Calls after which a reader is left: a few compressed bytes can hold millions of lines.
const STEPS_MAX: usize = 20_000;

/// Label bytes, milliseconds and value bits.
type Sample = (Vec<u8>, i64, u64);

pub fn json_lines(data: &[u8]) {
    check(&Layout::JsonLines, data);
}

pub fn native(data: &[u8]) {
    check(&Layout::Native, data);
}

pub fn open_metrics(data: &[u8]) {
    check(&Layout::OpenMetrics, data);
}

/// A first line such as `?decimal=comma&timezone=UTC` sets options.
pub fn csv(data: &[u8]) {
    let mut options = csv::Options::of_request(1_800_000_000_000);
    let end = data.iter().position(|byte| *byte == b'\n').filter(|_| data.starts_with(b"?"));
    let (line, file) = end.map_or((&[][..], data), |end| (&data[1..end], &data[end + 1..]));
    for (name, value) in String::from_utf8_lossy(line).split('&').filter_map(|p| p.split_once('='))
    {
        let _ = options.set(name, value, |_| None);
    }
    check(&Layout::Csv(Box::new(options)), file);
}

fn check(layout: &Layout, data: &[u8]) {
    let [Some(whole), Some(bytes), Some(pieces)] =
        Cut::all(data).map(|cut| read(layout, data, cut))
    else {
        return;
    };

    // How much is read before corrupt compression shows depends on the cuts, and so does whether a
    // line is too long.
    let is_exact = |(_, errors): &(_, Vec<ReadError>)| {
        !errors.iter().any(|error| error.kind == ErrorKind::Corrupt || error.why.contains("limit"))
    };
    if [&whole, &bytes, &pieces].into_iter().all(is_exact) {
        assert_eq!(whole, bytes);
        assert_eq!(whole, pieces);
    }
}

/// The floats and the errors of a file; `None` if it is too long.
fn read(layout: &Layout, data: &[u8], cut: Cut) -> Option<(Vec<Sample>, Vec<ReadError>)> {
    let mut reader = Reader::new(layout.clone(), Encoding::Identity, LIMITS);
    let mut rows = Rows::default();
    let mut errors = Vec::new();
    let mut ends = cut.ends(data.len()).into_iter();
    let mut start = 0;

    for _ in 0..STEPS_MAX {
        match reader.read(&mut rows) {
            _ if rows.is_full() => break,
            Ok(State::More) => {}
            Ok(State::NeedsInput) => match ends.next() {
                Some(end) => reader.push(&data[std::mem::replace(&mut start, end)..end]),
                None => reader.finish(),
            },
            Ok(State::End) => return Some((samples(&rows), errors)),
            Err(error) => {
                assert!(error.is_decoded || error.offset <= data.len() as u64, "{error}");
                errors.push(error);
            }
        }
    }

    None
}

fn samples(rows: &Rows) -> Vec<Sample> {
    let mut read = Vec::new();
    for (series, times_ms, values) in rows.floats() {
        assert!(labels::is_canonical(series), "{}", series.escape_ascii());
        read.extend(times_ms.iter().zip(values).map(|(ms, v)| (series.to_vec(), *ms, v.to_bits())));
    }

    let mut decoder = Decoder::new(DecodeLimits::default());
    let mut batch = WriteBatch::default();
    let mut written = Vec::new();
    for body in rows.remote_writes(256) {
        let len = decoder.decompress(&body, &mut batch).expect("a snappy block");
        decoder.split(len, &mut batch, Mode::Strict).expect("a remote write");
        let sample = |one| (batch.labels_of(one).to_vec(), one.timestamp.to_ms(), one.value_bits);
        written.extend(batch.samples.as_slice().iter().map(sample));
    }

    // Histograms follow the floats.
    assert_eq!(written.get(..read.len()), Some(&read[..]));
    read
}
