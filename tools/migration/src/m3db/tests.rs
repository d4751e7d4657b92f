//! Tests with the files that a real M3DB wrote, and with changed copies of them.

use super::records::checksum;
use super::*;
use crate::testing::{Collected, read_all};
use m3_metric::Labels;
use m3_testing::TempDir;

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/m3db/tests/fixture");
/// The flushed block, and one of its shards.
const BLOCK: &str = "fileset-1798398000000000000";
const SHARD: &str = "data/fixture/0";
const KINDS: [&str; 5] = ["checkpoint", "digest", "info", "index", "data"];

type Samples = BTreeMap<(Labels, i64), u64>;

fn read(path: impl AsRef<Path>) -> Vec<u8> {
    blocking::read_file(path, 1 << 20).expect("the file exists")
}

fn write(path: &Path, bytes: &[u8]) {
    blocking::create_dir_all(path.parent().expect("it is in a directory")).expect("it is writable");
    helper::write_file(path, bytes).expect("it is writable");
}

fn copy(from: &Path, to: &Path) {
    for entry in list(from).expect("the fixture exists") {
        let from = from.join(&entry.name);
        let to = to.join(&entry.name);
        if entry.is_dir { copy(&from, &to) } else { write(&to, &read(from)) }
    }
}

fn fixture() -> TempDir {
    let dir = TempDir::in_memory("m3db");
    copy(Path::new(FIXTURE), dir.path());
    dir
}

fn file(dir: &TempDir, volume: u64, kind: &str) -> PathBuf {
    dir.path().join(format!("{SHARD}/{BLOCK}-{volume}-{kind}.db"))
}

/// What was written to M3DB, as far as `is_wanted` holds for its line.
fn written(is_wanted: impl Fn(&str) -> bool) -> Samples {
    let text = String::from_utf8(read(format!("{FIXTURE}/samples.txt"))).expect("it is text");
    let sample = |line: &str| {
        let [tags, ns, value] = line.split(' ').collect::<Vec<_>>()[..] else { return None };
        let pairs = tags.split(',').map(|tag| tag.split_once('=').unwrap_or(("__name__", tag)));
        let ms = ns.parse::<i64>().ok()? / 1_000_000;
        Some(((Labels::from_pairs(pairs).ok()?, ms), value.parse::<f64>().ok()?.to_bits()))
    };

    text.lines()
        .filter(|line| !line.starts_with('#') && is_wanted(line))
        .map(|line| sample(line).expect(line))
        .collect()
}

/// All but the sample that is only in the commit log.
fn in_file_sets() -> Samples {
    written(|line| !line.contains("logged"))
}

fn samples(found: &Collected) -> Samples {
    let series = found.floats.iter();
    series
        .flat_map(|(labels, all)| all.iter().map(|(ms, v)| ((labels.clone(), *ms), v.to_bits())))
        .collect()
}

fn import(dir: &Path, namespace: Option<&str>) -> Result<Collected, String> {
    let read = M3Source::new(dir, namespace)
        .and_then(|mut source| read_all(&mut source, i64::MIN..=i64::MAX));
    read.map_err(|error| error.to_string())
}

#[test]
fn every_sample_that_m3db_wrote_is_read_bit_for_bit() {
    for below in ["", "data", "data/fixture"] {
        let found = import(&Path::new(FIXTURE).join(below), None).unwrap();
        assert_eq!(samples(&found), in_file_sets());
        let [log, rounded] = &found.warnings[..] else { panic!("{:?}", found.warnings) };
        assert!(log.contains("only in the commit log") && log.contains("up to 1, from"), "{log}");
        assert!(rounded.contains("finer than milliseconds"), "{rounded}");
    }
}

#[test]
fn a_volume_without_a_checkpoint_gives_way_to_the_one_before() {
    let dir = fixture();
    write(&file(&dir, 2, "checkpoint"), b"");
    let found = import(dir.path(), None).unwrap();
    assert!(found.warnings[0].contains(&format!("{BLOCK}-2 is left out")), "{:?}", found.warnings);
    let before = written(|line| !line.contains("logged") && !line.ends_with(" 42.0"));
    assert_eq!(samples(&found), before);
}

#[test]
fn names_without_a_volume_are_read() {
    let dir = fixture();
    for kind in KINDS {
        helper::remove(&file(&dir, 1, kind)).unwrap();
        let legacy = dir.path().join(format!("{SHARD}/{BLOCK}-{kind}.db"));
        helper::rename(&file(&dir, 2, kind), &legacy).unwrap();
    }
    assert_eq!(samples(&import(dir.path(), None).unwrap()), in_file_sets());
}

#[test]
fn a_file_set_that_m3db_replaces_meanwhile_is_read_from_the_new_one() {
    let dir = fixture();
    let mut source = M3Source::new(dir.path(), None).unwrap();
    let selection = Selection { selectors: &[], has_series: &|_| true, times_ms: 0..=i64::MAX };
    let mut found = Collected::default();
    let parts = source.parts(&selection, &mut found).unwrap();
    for kind in KINDS {
        helper::rename(&file(&dir, 2, kind), &file(&dir, 10, kind)).unwrap();
    }

    (0..parts.len()).try_for_each(|part| source.read(part, &selection, &mut found)).unwrap();
    assert_eq!(samples(&found), in_file_sets());
}

#[test]
fn of_several_namespaces_one_has_to_be_chosen() {
    let dir = fixture();
    copy(&dir.path().join(SHARD), &dir.path().join("data/other/7"));
    let error = import(dir.path(), None).unwrap_err();
    assert!(error.ends_with("--source-namespace: fixture, other"), "{error}");
    let error = import(dir.path(), Some("third")).unwrap_err();
    assert!(error.ends_with("no namespace \"third\", but these: fixture, other"), "{error}");

    let other = import(dir.path(), Some("other")).unwrap();
    assert!(!other.floats.is_empty() && !other.warnings.concat().contains("commit log"));
    let error = import(&dir.path().join("commitlogs"), None).unwrap_err();
    assert!(error.contains("it has no file sets"), "{error}");
}

/// The files of the last volume, in the order of [`KINDS`].
fn file_set() -> [Vec<u8>; 5] {
    KINDS.map(|kind| read(format!("{FIXTURE}/{SHARD}/{BLOCK}-2-{kind}.db")))
}

fn read_set(files: &[Vec<u8>; 5]) -> Result<Collected, MigrationError> {
    let [checkpoint, digest, info, index, data] =
        [0, 1, 2, 3, 4].map(|at| (KINDS[at], &files[at][..]));
    let selection = Selection { selectors: &[], has_series: &|_| true, times_ms: 0..=i64::MAX };
    let mut found = Collected::default();
    FileSet::new(&checkpoint, &digest, &info)?.read((&index, &data), &selection, &mut found)?;
    Ok(found)
}

#[test]
fn every_cut_and_every_changed_byte_is_an_error_with_the_file_and_the_offset() {
    let whole = file_set();
    for (kind, bytes) in whole.iter().enumerate() {
        for at in 0..bytes.len() {
            let mut cut = whole.clone();
            let mut changed = whole.clone();
            cut[kind].truncate(at);
            changed[kind][at] ^= 1 << (at % 8);

            for files in [cut, changed] {
                let error = read_set(&files).unwrap_err();
                let MigrationError::Corrupt { name, offset, why } = &error else {
                    panic!("{error}")
                };
                // A changed length can show only in the record after it.
                let slack = if name == "data" { 0 } else { 100 };
                let is_named = name == KINDS[kind] || why.ends_with(KINDS[kind]);
                assert!(is_named && *offset <= at as u64 + slack, "{kind} {at}: {error}");
            }
        }
    }
}

/// A file set with valid checksums in the first format, whose entries have no tags.
fn first_format(series: &[(&[u8], &[u8])]) -> [Vec<u8>; 5] {
    let number = |number: usize| [&[0xcf][..], &(number as u64).to_be_bytes()].concat();
    let mut index = Vec::new();
    let mut data = Vec::new();
    for (id, stream) in series {
        index.extend([1, 0x92, 5, 0x95, 0, 0xc4, id.len() as u8].iter().chain(*id));
        index.extend([stream.len(), data.len(), checksum(stream) as usize].map(number).concat());
        data.extend(*stream);
    }

    let fields = [1 << 60, 1 << 40, series.len(), 1].map(number).concat();
    let info = [&[1, 0x92, 2, 0x96][..], &fields, &[0x91, 1, 0x92, 1, 1]].concat();
    let digest =
        [&info[..], &index, b"", b"", &data].map(|file| checksum(file).to_le_bytes()).concat();
    [checksum(&digest).to_le_bytes().into(), digest, info, index, data]
}

#[test]
fn a_long_index_of_the_first_format_is_read_and_invalid_labels_are_rejected() {
    let one_sample = &b"\0\0\0\0\0\0\0\0\x04\0"[..];
    let ids: Vec<_> = (0..2000).map(|number| format!("{number:0250}").into_bytes()).collect();
    let ids = ids.iter().map(Vec::as_slice).chain([&b"\xff"[..]]);
    let found =
        read_set(&first_format(&ids.map(|id| (id, one_sample)).collect::<Vec<_>>())).unwrap();
    assert_eq!(found.floats.len(), 2000);
    assert_eq!(found.rejected, [(1, "label names and values must be UTF-8".to_owned())]);
}

#[test]
fn protobuf_is_rejected() {
    let error = read_set(&first_format(&[(b"id", b"\x01\x04\x50\x12\x34\x56\x78\x9a\xbc\xde")]))
        .unwrap_err();
    assert!(error.to_string().contains("this namespace holds protobuf messages"), "{error}");
}
