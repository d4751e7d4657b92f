//! Blocks of Prometheus 3, blocks that we write, and both after they were damaged.
//! `tests/it/migration/prometheus.rs` compares with a real Prometheus.
#![allow(clippy::disallowed_methods, reason = "tests put files into any state")]

mod directories;
mod logs;

use super::file::{write_checksum, write_signed};
use super::*;
use m3_metric::histogram::SCHEMA_CUSTOM;
use m3_metric::labels::write_varint;
use m3_metric::{Histogram, Labels, ResetHint, STALE_NAN_BITS};
use m3_testing::{Random, TempDir};
use std::collections::BTreeMap;
use std::fs;
use std::ops::RangeInclusive;

const ALL_TIMES: RangeInclusive<i64> = i64::MIN..=i64::MAX;

#[derive(Clone, Debug, PartialEq)]
enum Sample {
    Float(u64),
    Histogram(Histogram),
}

/// A sink that keeps everything.
#[derive(Debug, Default)]
struct Kept {
    series: BTreeMap<Labels, BTreeMap<i64, Sample>>,
    /// The number of samples in each call.
    calls: Vec<usize>,
    rejected: Vec<(u64, String)>,
    warnings: Vec<String>,
}

impl Kept {
    fn add(&mut self, labels: &[u8], samples: impl ExactSizeIterator<Item = (i64, Sample)>) {
        self.calls.push(samples.len());
        self.series.entry(Labels::from_canonical(labels)).or_default().extend(samples);
    }

    fn names(&self) -> Vec<String> {
        self.series.keys().map(Labels::quoted_id).collect()
    }
}

impl Sink for Kept {
    fn floats(&mut self, labels: &[u8], ms: &[i64], values: &[f64]) -> Result<(), MigrationError> {
        self.add(labels, ms.iter().zip(values).map(|(ms, v)| (*ms, Sample::Float(v.to_bits()))));
        Ok(())
    }

    fn histograms(
        &mut self,
        labels: &[u8],
        all: &[(i64, Histogram)],
    ) -> Result<(), MigrationError> {
        self.add(labels, all.iter().map(|(ms, one)| (*ms, Sample::Histogram(one.clone()))));
        Ok(())
    }

    fn reject(&mut self, samples: u64, why: &str) {
        self.rejected.push((samples, why.to_owned()));
    }

    fn warn(&mut self, text: &str) {
        self.warnings.push(text.to_owned());
    }

    fn progress(&mut self, _: u64) {}
}

fn read_selected(
    dir: &Path,
    has_series: &dyn Fn(&[u8]) -> bool,
    times_ms: RangeInclusive<i64>,
) -> Result<Kept, MigrationError> {
    let selection = Selection { selectors: &[], has_series, times_ms };
    let mut source = PrometheusSource::new(dir);
    let mut kept = Kept::default();
    for part in 0..source.parts(&selection, &mut kept)?.len() {
        source.read(part, &selection, &mut kept)?;
    }
    Ok(kept)
}

fn read(dir: &Path) -> Result<Kept, MigrationError> {
    read_selected(dir, &|_| true, ALL_TIMES)
}

fn labels(pairs: &[(&str, &str)]) -> Labels {
    Labels::from_pairs(pairs.iter().copied()).expect("valid labels")
}

/// Writes a block into `dir` with the samples that `fill` sends to its sink, and returns the
/// block's directory.
fn write(dir: &Path, fill: impl FnOnce(&mut dyn Sink) -> Result<(), MigrationError>) -> PathBuf {
    let mut writer = BlockWriter::create(dir, i64::MIN..i64::MAX).expect("a new block");
    fill(&mut writer).expect("samples within the block");
    writer.finish().expect("room on the disk").expect("some samples").path
}

/// A block with one series, whose value is the same at all times.
fn write_one(dir: &Path, pairs: &[(&str, &str)], times_ms: &[i64], value: f64) -> PathBuf {
    let values = vec![value; times_ms.len()];
    write(dir, |sink| sink.floats(labels(pairs).as_bytes(), times_ms, &values))
}

/// Deletes ranges of time from the first series of a block.
fn delete(block: &Path, ranges: &[(i64, i64)]) {
    let mut entry = index::Entry::default();
    assert!(index::Index::open(block).and_then(|mut index| index.next(&mut entry)).is_ok());

    let mut file = tombstones::empty_file()[..5].to_vec();
    for (min_ms, max_ms) in ranges {
        write_varint(&mut file, entry.id);
        write_signed(&mut file, *min_ms);
        write_signed(&mut file, *max_ms);
    }

    write_checksum(&mut file, 5);
    fs::write(block.join("tombstones"), file).expect("a block's file");
}

fn histogram(kind: &str, n: f64, scale: f64) -> Histogram {
    let counts = [n, n * n, 2.0 * n].map(|count| count * scale);
    let common = Histogram { sum: n * 0.3 * scale, ..Histogram::default() };
    if kind == "custom" {
        return Histogram {
            schema: SCHEMA_CUSTOM,
            count: (n * n + 3.0 * n) * scale,
            positive: [0, 1, 3].into_iter().zip(counts).collect(),
            bounds: vec![-1.5, 0.25, 1e9],
            ..common
        };
    }

    Histogram {
        schema: 3,
        reset_hint: if kind == "gauge" { ResetHint::Gauge } else { ResetHint::Unknown },
        zero_threshold: 0.001,
        zero_count: n * scale,
        count: (n * n + 6.0 * n) * scale,
        positive: [-2, -1, 3].into_iter().zip(counts).collect(),
        negative: vec![(5, 2.0 * n * scale)],
        ..common
    }
}

/// Reads a block that Prometheus 3.16.0's own TSDB code wrote, from the same samples that this test
/// computes. The label `starts` says which start timestamps a series was given.
#[test]
fn every_encoding_of_prometheus_3_is_read() {
    let time = |i: i64| {
        let late = [(i % 7 == 3, 5), (i >= 50, 100_000), (i >= 90, 1_000_000_000)];
        1_767_225_600_000 + 15_000 * i + late.iter().map(|(is, ms)| *is as i64 * ms).sum::<i64>()
    };
    let float = |i: i64| match (i % 11, i % 5, i % 13) {
        (0, ..) => f64::from_bits(STALE_NAN_BITS),
        (_, 0 | 1, _) => 1.0,
        (.., 1) => -1e300 / i as f64,
        _ => (i * i) as f64 / 8.0,
    };

    let dir = concat!(env!("CARGO_MANIFEST_DIR"), "/src/prometheus/tests/block-of-3.16.0");
    let kept = read(Path::new(dir)).unwrap();
    let mut encodings = BTreeMap::new();

    for (labels, found) in &kept.series {
        let [kind, encoding, starts] =
            ["__name__", "encoding", "starts"].map(|name| labels.get(name).unwrap());
        *encodings.entry(encoding).or_insert(0) += 1;

        let scale = if encoding.starts_with("float") { 0.5 } else { 1.0 };
        let sample = |i: i64| match (kind, i) {
            ("float", _) => Sample::Float(float(i).to_bits()),
            (_, 19) => Sample::Float(STALE_NAN_BITS),
            ("gauge", _) => Sample::Histogram(histogram(kind, (i * 7 % 5 + 1) as f64, scale)),
            _ => Sample::Histogram(histogram(kind, (i + 1) as f64, scale)),
        };
        let is_kept = |i: &i64| starts != "constant" || !matches!(i, 4..=8 | 15);
        let all = (0..if kind == "float" { 140 } else { 20 }).filter(is_kept);
        assert_eq!(*found, all.map(|i| (time(i), sample(i))).collect(), "{labels:?}");
    }

    assert_eq!(encodings.into_values().collect::<Vec<_>>(), [1, 4, 3, 6, 3, 6]);
    assert!(kept.rejected.is_empty() && kept.warnings.is_empty());
}

#[test]
fn what_is_written_in_any_order_is_read_again() {
    let mut random = Random::new("what_is_written_in_any_order_is_read_again");
    for round in 0..8 {
        let dir = TempDir::in_memory("tsdb");
        let mut expected = Kept::default();
        let span = random.of(&[50_i64, 5_000, 1 << 40]);
        let mut writer = BlockWriter::create(dir.path(), -span..span + 900).unwrap();

        for _ in 0..1 + random.below(40) {
            let number = random.below(12).to_string();
            let long = "é\n\"".repeat(random.of(&[1, 60]));
            let labels = labels(&[("__name__", "a"), (&number, &long), ("n", &number)]);
            let begin = random.below(2 * span) - span;
            let step = random.of(&[0, 1, 3]);
            let mut times: Vec<_> = (0..=random.below(300_i64)).map(|i| begin + i * step).collect();
            times.rotate_left(random.of(&[0, 0, 1]));

            let kind = random.of(&["float", "float", "counter", "custom", "gauge"]);
            let any = [STALE_NAN_BITS, random.next(), random.next(), 0];
            let values: Vec<_> = times.iter().map(|_| f64::from_bits(random.of(&any))).collect();
            let scale = random.of(&[1.0, 0.5]);
            let grown = |ms: &i64| (*ms, histogram(kind, (1 + ms.rem_euclid(50)) as f64, scale));
            for sink in [&mut writer as &mut dyn Sink, &mut expected] {
                if kind == "float" {
                    sink.floats(labels.as_bytes(), &times, &values).unwrap();
                } else {
                    let histograms: Vec<_> = times.iter().take(60).map(grown).collect();
                    sink.histograms(labels.as_bytes(), &histograms).unwrap();
                }
            }
        }

        let block = writer.finish().unwrap().unwrap();
        let found = read(dir.path()).unwrap();
        assert!(found.series == expected.series, "round {round}");

        let samples = expected.series.values().map(BTreeMap::len).sum::<usize>();
        assert_eq!(found.calls.iter().sum::<usize>(), samples, "no sample is there twice");
        assert_eq!((block.series, block.samples), (expected.series.len() as u64, samples as u64));
        let names = list(&block.path).unwrap().into_iter().map(|entry| entry.name);
        assert_eq!(names.collect::<Vec<_>>(), ["chunks", "index", "meta.json", "tombstones"]);
    }
}

#[test]
fn a_series_that_comes_in_small_pieces_gets_full_chunks() {
    let dir = TempDir::in_memory("tsdb");
    let times: Vec<i64> = (0..1000).collect();
    let whole = write_one(dir.path(), &[("a", "b")], &times, 1.0);
    let labels = labels(&[("a", "b")]);
    let pieces = write(dir.path(), |sink| {
        times.chunks(5).rev().try_for_each(|times| sink.floats(labels.as_bytes(), times, &[1.0; 5]))
    });
    let [whole, pieces] = [whole, pieces].map(|dir| fs::read(dir.join("chunks/000001")).unwrap());
    assert_eq!(whole, pieces);
}

#[test]
fn an_unfinished_or_empty_block_leaves_no_files() {
    let dir = TempDir::in_memory("tsdb");
    let mut writer = BlockWriter::create(dir.path(), 0..10).unwrap();
    let labels = labels(&[("a", "b")]);
    writer.floats(labels.as_bytes(), &[0, 9], &[1.0, 2.0]).unwrap();
    assert!(read(dir.path()).unwrap_err().to_string().contains("no TSDB blocks"));

    let error = writer.floats(labels.as_bytes(), &[10], &[1.0]).unwrap_err();
    assert!(error.to_string().contains("10 ms is outside of the block"), "{error}");
    drop(writer);
    assert_eq!(BlockWriter::create(dir.path(), 0..10).unwrap().finish().unwrap(), None);
    assert_eq!(list(dir.path()).unwrap(), []);
}

#[test]
fn a_long_series_is_passed_in_pieces_without_what_was_deleted() {
    let dir = TempDir::in_memory("tsdb");
    let times: Vec<i64> = (0..50_000).collect();
    let block = write_one(dir.path(), &[("a", "b")], &times, 1.0);
    let few = read_selected(&block, &|_| true, 2_039..=2_040).unwrap();
    assert_eq!(few.calls, [240], "only the two chunks with these times are read");

    let ranges = [(49_000, i64::MAX), (i64::MIN, 0), (100, 900), (200, 300), (850, 1_000), (7, 7)];
    delete(&block, &ranges);

    let kept = read(&block).unwrap();
    let is_kept = |ms: &&i64| !ranges.iter().any(|(min, max)| (min..=max).contains(ms));
    assert!(kept.series[&labels(&[("a", "b")])].keys().eq(times.iter().filter(is_kept)));
    assert!(kept.calls.iter().all(|samples| *samples < 10_000), "{:?}", kept.calls);
    assert!(read_selected(&block, &|_| false, ALL_TIMES).unwrap().calls.is_empty());
}

#[test]
fn damage_gives_an_error_with_name_and_offset_or_the_same_samples() {
    let dir = TempDir::in_memory("tsdb");
    let block = write(dir.path(), |sink| {
        sink.floats(labels(&[("a", "1")]).as_bytes(), &[1, 2, 3, 9], &[1.0, 2.0, 2.0, 0.5])?;
        sink.floats(labels(&[("a", "2"), ("b", "1")]).as_bytes(), &[5], &[1.0])?;
        sink.histograms(labels(&[("h", "1")]).as_bytes(), &[(4, histogram("counter", 2.0, 1.0))])
    });
    delete(&block, &[(2, 2)]);

    let expected = read(&block).unwrap().series;
    for name in ["index", "chunks/000001", "tombstones", "meta.json"] {
        let path = block.join(name);
        let whole = fs::read(&path).unwrap();
        let changed = |at: usize, byte: u8| [&whole[..at], &[byte], &whole[at + 1..]].concat();

        for at in 0..whole.len() {
            let bytes = [0, !whole[at], whole[at] ^ 3];
            let cut = whole[..at].to_vec();
            for damaged in bytes.map(|byte| changed(at, byte)).into_iter().chain([cut]) {
                fs::write(&path, &damaged).unwrap();
                match read(&block) {
                    Ok(kept) => assert_eq!(kept.series, expected, "{name} at {at}"),
                    Err(MigrationError::Corrupt { name, offset, .. }) => {
                        assert_eq!(Path::new(&name), path, "at {at}");
                        assert!(offset <= whole.len() as u64, "{name} at {at}: {offset}");
                    }
                    Err(other) => panic!("{name} at {at}: {other}"),
                }
            }
        }

        fs::write(&path, whole).unwrap();
    }

    fs::remove_file(block.join("chunks/000001")).unwrap();
    let error = read(&block).unwrap_err().to_string();
    assert!(
        error.starts_with("cannot open") && error.contains("chunks/000001: No such"),
        "{error}"
    );
}

#[test]
fn an_unknown_encoding_is_named() {
    let dir = TempDir::in_memory("tsdb");
    let path = write_one(dir.path(), &[("a", "b")], &[1], 1.0).join("chunks/000001");
    let mut file = fs::read(&path).unwrap();
    file[9] = 7;
    file.truncate(file.len() - 4);
    write_checksum(&mut file, 9);
    fs::write(&path, file).unwrap();
    let error = read(dir.path()).unwrap_err().to_string();
    assert!(error.contains("000001: the chunk at offset 8 has the unknown encoding 7"), "{error}");
}

#[test]
fn invalid_histograms_are_rejected_and_the_others_are_read() {
    let dir = TempDir::in_memory("tsdb");
    let good = histogram("gauge", 1.0, 0.5);
    let bad = Histogram { zero_count: -1.0, ..good.clone() };
    let all = [(1, good.clone()), (2, bad), (3, good)];
    write(dir.path(), |sink| sink.histograms(labels(&[("a", "b")]).as_bytes(), &all));
    let kept = read(dir.path()).unwrap();
    assert_eq!(kept.calls, [2]);
    assert_eq!(kept.rejected, [(1, "histogram with a bucket count of -1".to_owned())]);
}

/// In index version 1, symbol references are byte offsets, series are not aligned, and the postings
/// list of all series need not be the first list.
#[test]
fn index_version_1_is_read_and_invalid_labels_are_rejected() {
    let dir = TempDir::in_memory("tsdb");
    let block = write_one(dir.path(), &[("a", "b")], &[1, 2], 1.0);
    let mut file = [&index::MAGIC.to_be_bytes()[..], &[1]].concat();
    let section = |file: &mut Vec<u8>, count: u32, entries: &[u8]| {
        let at = file.len();
        file.extend([entries.len() as u32 + 4, count].map(u32::to_be_bytes).as_flattened());
        file.extend(entries);
        write_checksum(file, at + 4);
        at as u64
    };

    // The four symbols are at the offsets 13, 14, 16 and 18.
    let symbols_at = section(&mut file, 4, b"\x00\x01a\x01b\x01\xff");
    let mut ids = Vec::new();
    for labels in [[14, 16, 16, 13], [14, 18, 16, 14], [14, 14, 14, 16]] {
        ids.extend((file.len() as u32).to_be_bytes());
        let from = file.len() + 1;
        file.extend([&[9, 2][..], &labels, &[1, 2, 1, 8]].concat());
        write_checksum(&mut file, from);
    }

    let list_at = section(&mut file, 3, &ids) as u8;
    let table_at = section(&mut file, 2, &[2, 1, b'a', 1, b'b', 0, 2, 0, 0, list_at]);
    let contents_at = file.len();
    file.extend([symbols_at, 0, 0, 0, 0, table_at].map(u64::to_be_bytes).as_flattened());
    write_checksum(&mut file, contents_at);
    fs::write(block.join("index"), file).unwrap();

    let kept = read(&block).unwrap();
    assert_eq!((kept.names(), kept.calls), (vec![r#"{a="b"}"#.to_owned()], vec![2]));
    let [(2, not_utf8), (2, twice)] = &kept.rejected[..] else { panic!("{:?}", kept.rejected) };
    assert!(not_utf8.contains("UTF-8") && twice.contains("more than once"));
}
