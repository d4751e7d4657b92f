//! Prometheus' text format: what was read can be written and read again, the same bit for bit.

use crate::decoded::{LIMITS, NOW, Sample, check_names, is_empty, samples};
use m3_formats::prometheus_text::decode;
use m3_metric::labels::iter_canonical;
use m3_metric::{Timestamp, WriteBatch};
use std::fmt::Write;

pub fn run(data: &[u8]) {
    check_names(data, |body, to| {
        decode(body, Timestamp(NOW), LIMITS, to).is_ok_and(|(read, _)| read.rejected.count == 0)
    });

    let mut batch = WriteBatch::default();
    let Ok((contents, families)) = decode(data, Timestamp(NOW), LIMITS, &mut batch) else {
        is_empty(&batch);
        return;
    };

    let read = samples(&batch);
    assert_eq!(contents.samples, read.len() as u64);
    let metadata: usize = families.as_slice().iter().map(|f| f.help.len() + f.unit.len()).sum();
    assert!(metadata <= data.len(), "metadata is a part of the page");

    // With all names quoted, a page may be longer than the limit.
    let mut page = String::new();
    read.iter().for_each(|sample| write_line(&mut page, sample));
    if page.len() > LIMITS.decoded_bytes {
        return;
    }

    let mut again = WriteBatch::default();
    decode(page.as_bytes(), Timestamp(0), LIMITS, &mut again).expect("it was written right");
    assert_eq!(samples(&again), read, "{page}");
}

/// Writes a sample with quoted names and its time in seconds.
fn write_line(page: &mut String, (labels, ns, bits): &Sample) {
    page.push('{');
    for (name, value) in iter_canonical(labels) {
        let _ = write!(page, "{}={},", quoted(name), quoted(value));
    }

    let sign = if *ns < 0 { "-" } else { "" };
    let ns = ns.unsigned_abs();
    let value = f64::from_bits(*bits);
    let seconds = ns / 1_000_000_000;
    let rest = ns % 1_000_000_000;
    let _ = writeln!(page, "}} {value:?} {sign}{seconds}.{rest:09}");
}

fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n"))
}
