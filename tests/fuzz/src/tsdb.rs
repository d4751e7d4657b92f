//! The files of a TSDB block, one target for each. `data` replaces that file in a valid block, and
//! is then also put behind valid checksums, which a fuzzer would not find by itself.

use m3_metric::labels::{is_canonical, read_varint, write_varint};
use m3_metric::{Histogram, Labels};
use m3_migration::{MigrationError, PrometheusSource, Selection, Sink, Source};
use m3_testing::TempDir;
use std::fs;

const META: &str = r#"{"ulid":"01KDVDNA000000000000000000","minTime":0,"maxTime":9,"version":1}"#;
const SYMBOLS: &[u8] = b"\x01a\x01b";
/// The label `a="b"`, and a chunk from 0 to 3 at offset 8.
const SERIES: &[u8] = &[1, 0, 1, 1, 0, 3, 8];
/// In an index with [`SYMBOLS`].
const SERIES_ID: u64 = 2;
/// The value zero at the times 0, 1, 2 and 3.
const CHUNK: &[u8] = &[1, 0, 4, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0];

/// `data` is also the version, the number of symbols, their length, those bytes and a series.
pub fn index(data: &[u8]) {
    read_with("index", data);
    let [version, count, len, rest @ ..] = data else { return };
    let (symbols, series) = rest.split_at(rest.len().min(usize::from(*len)));
    read_with("index", &index_file(*version, *count, symbols, series));
}

/// `data` is also the encoding and the data of a chunk.
pub fn chunks(data: &[u8]) {
    read_with("chunks/000001", data);
    if !data.is_empty() {
        read_with("chunks/000001", &segment_file(data));
    }
}

/// `data` is also the list of tombstones.
pub fn tombstones(data: &[u8]) {
    read_with("tombstones", data);
    let found = read_with("tombstones", &[b"\x01\x30\xba\x30\x01", &checked(data)[..]].concat());
    let Some(found) = found else { return };
    let mut rest = data;
    let mut expected = vec![0, 1, 2, 3];
    while !rest.is_empty() {
        let [id, min, max] = [(); 3].map(|()| read_varint(&mut rest).expect("the file was read"));
        let [min, max] = [min, max].map(|ms| (ms >> 1).cast_signed() ^ -(ms & 1).cast_signed());
        expected.retain(|ms| id != SERIES_ID || !(min..=max).contains(ms));
    }

    assert_eq!(found, expected, "exactly the samples without a tombstone are read");
}

pub fn meta(data: &[u8]) {
    let found = read_with("meta.json", data).unwrap_or_default();
    assert!(found.is_empty() || found == [0, 1, 2, 3], "a block is read whole or not at all");
}

fn checked(bytes: &[u8]) -> Vec<u8> {
    [bytes, &crc32c::crc32c(bytes).to_be_bytes()].concat()
}

fn segment_file(chunk: &[u8]) -> Vec<u8> {
    let mut file = b"\x85\xbd\x40\xdd\x01\0\0\0".to_vec();
    write_varint(&mut file, chunk.len() as u64 - 1);
    [file, checked(chunk)].concat()
}

fn index_file(version: u8, count: u8, symbols: &[u8], series: &[u8]) -> Vec<u8> {
    let section = |file: &mut Vec<u8>, count: u8, entries: &[u8]| {
        let at = file.len() as u64;
        file.extend((entries.len() as u32 + 4).to_be_bytes());
        file.extend(checked(&[&[0, 0, 0, count], entries].concat()));
        at
    };
    let mut file = vec![0xba, 0xaa, 0xd7, 0x00, version];
    let symbols_at = section(&mut file, count, symbols);
    file.resize(file.len().next_multiple_of(16), 0);

    let id = file.len() as u32 / if version == 1 { 1 } else { 16 };
    write_varint(&mut file, series.len() as u64);
    file.extend(checked(series));

    let mut table = vec![2, 0, 0];
    write_varint(&mut table, section(&mut file, 1, &id.to_be_bytes()));
    let table_at = section(&mut file, 1, &table);
    [file, checked(&[symbols_at, 0, 0, 0, 0, table_at].map(u64::to_be_bytes).concat())].concat()
}

/// The times of the samples in a block with this file; `None` after an error.
#[expect(clippy::disallowed_methods, reason = "puts files where the import finds them")]
fn read_with(name: &str, bytes: &[u8]) -> Option<Vec<i64>> {
    let dir = TempDir::in_memory("fuzz");
    fs::create_dir(dir.path().join("chunks")).expect("a directory in memory");

    let index = index_file(2, 2, SYMBOLS, SERIES);
    let segment = segment_file(CHUNK);
    let valid = [("meta.json", META.as_bytes()), ("index", &index), ("chunks/000001", &segment)];
    for (name, bytes) in valid.into_iter().chain([(name, bytes)]) {
        fs::write(dir.path().join(name), bytes).expect("a file in memory");
    }

    let has_series = |labels: &[u8]| Labels::from_canonical(labels).get("skipped").is_none();
    let all = Selection { selectors: &[], has_series: &has_series, times_ms: i64::MIN..=i64::MAX };
    let mut source = PrometheusSource::new(dir.path());
    let mut times = Times(Vec::new());
    let read = source.parts(&all, &mut times).and_then(|parts| {
        (0..parts.len()).try_for_each(|part| source.read(part, &all, &mut times))
    });
    let Err(error) = read else { return Some(times.0) };

    // An index can point to chunks that are not there.
    let file = dir.path().join(if name == "index" { "" } else { name });
    assert!(error.to_string().contains(&*file.to_string_lossy()), "{error} does not name {name}");
    None
}

struct Times(Vec<i64>);

impl Sink for Times {
    fn floats(&mut self, labels: &[u8], ms: &[i64], values: &[f64]) -> Result<(), MigrationError> {
        assert!(is_canonical(labels) && ms.len() == values.len());
        self.0.extend(ms);
        Ok(())
    }

    fn histograms(
        &mut self,
        labels: &[u8],
        all: &[(i64, Histogram)],
    ) -> Result<(), MigrationError> {
        assert!(is_canonical(labels) && all.iter().all(|(_, one)| one.check().is_ok()));
        self.0.extend(all.iter().map(|(ms, _)| ms));
        Ok(())
    }

    fn reject(&mut self, samples: u64, _: &str) {
        assert!(samples > 0);
    }

    fn warn(&mut self, _: &str) {}

    fn progress(&mut self, _: u64) {}
}
