//! Carbon lines: one after another or together, they give the same samples, which can be written
//! and read again.

use m3_formats::carbon::rules::Rules;
use m3_formats::carbon::{Carbon, Samples, path_of};
use m3_metric::{Labels, Timestamp, WriteBatch, labels};

const NOW: Timestamp = Timestamp(1_700_000_000_000_000_000);

/// Reads `data` as lines, with and without cleanup.
pub fn run(data: &[u8]) {
    for cleanup in [false, true] {
        let mut carbon = Carbon::new(Rules::default(), cleanup);
        let mut together = Samples::default();
        carbon.read_lines(data, NOW, &mut together);
        // The second time the paths are known. No lines make an empty batch, too.
        let mut apart = Samples::default();
        carbon.read_lines(b"", NOW, &mut apart);
        for line in data.split_inclusive(|byte| *byte == b'\n') {
            carbon.read_lines(line, NOW, &mut apart);
        }
        let batch = &together.batches[0];
        assert_eq!(batch.samples, apart.batches[0].samples);
        assert_eq!((&batch.buffer, &together.skipped), (&apart.batches[0].buffer, &apart.skipped));
        let lines = data.split(|byte| *byte == b'\n');
        let full = lines.filter(|line| !matches!(line, [] | [b'\r'])).count() as u64;
        assert_eq!(batch.samples.len() as u64 + together.skipped.count, full);
        assert_eq!(together.skipped.example.is_some(), together.skipped.count > 0);
        let example = together.skipped.example.unwrap_or_default();
        assert!(example.len() < 1000, "{} bytes for the log", example.len());

        // A brace may make one of Graphite's two forms of tags look like the other.
        if data.contains(&b'{') {
            continue;
        }
        let mut again = Samples::default();
        carbon.read_lines(written(batch).as_bytes(), NOW, &mut again);
        assert_eq!(again.skipped.example, None);
        let values = |batch: &WriteBatch| -> Vec<_> {
            let value = |record: &m3_metric::Sample| (record.timestamp, record.value_bits);
            batch.samples.as_slice().iter().map(value).collect()
        };
        assert_eq!(values(&again.batches[0]), values(batch));
        assert_eq!(again.batches[0].buffer, batch.buffer);
    }
}

/// The samples of a batch as lines.
fn written(batch: &WriteBatch) -> String {
    let mut out = String::new();
    for record in batch.samples.as_slice() {
        let block = batch.labels_of(record);
        assert!(labels::is_canonical(block));
        let path = path_of(&Labels::from_canonical(block)).expect("a path");
        let value = f64::from_bits(record.value_bits);
        let ms = record.timestamp.0 / 1_000_000;
        let time = if ms % 1000 == 0 { ms / 1000 } else { ms };
        out.push_str(&format!("{path} {value} {time}\n"));
    }

    out
}
