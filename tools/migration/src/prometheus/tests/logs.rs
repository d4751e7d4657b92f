//! Reads Prometheus write-ahead logs that these tests write. `tests/it/migration` reads the logs of
//! a real Prometheus.

use super::*;

const PAGE_BYTES: usize = 32 << 10;

/// Appends a record to a WAL segment, split into fragments at page boundaries. `flags` has the bit
/// that names the record's compression.
fn append(segment: &mut Vec<u8>, record: &[u8], flags: u8) {
    let mut rest = record;
    loop {
        if PAGE_BYTES - segment.len() % PAGE_BYTES <= 7 {
            segment.resize(segment.len().next_multiple_of(PAGE_BYTES), 0);
        }
        let is_first = rest.len() == record.len();
        let room = PAGE_BYTES - segment.len() % PAGE_BYTES - 7;
        let data = rest.split_off(..room.min(rest.len())).unwrap();

        let kinds = if is_first { [2, 1] } else { [3, 4] };
        segment.push(flags | kinds[usize::from(rest.is_empty())]);
        segment.extend((data.len() as u16).to_be_bytes());
        segment.extend(crc32c::crc32c(data).to_be_bytes());
        segment.extend(data);
        if rest.is_empty() {
            return;
        }
    }
}

fn segment(records: &[Vec<u8>]) -> Vec<u8> {
    let mut segment = Vec::new();
    for (number, record) in records.iter().enumerate() {
        match number % 2 {
            0 => append(&mut segment, record, 0),
            _ => append(&mut segment, &snap::raw::Encoder::new().compress_vec(record).unwrap(), 8),
        }
    }
    segment
}

fn put(dir: &TempDir, name: &str, bytes: &[u8]) {
    let path = dir.path().join(name);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, bytes).unwrap();
}

/// A WAL record that defines the series `{n="NAME"}` with this `id`.
fn series(id: u64, name: &str) -> Vec<u8> {
    [&[1][..], &id.to_be_bytes(), &[1, 1, b'n', name.len() as u8], name.as_bytes()].concat()
}

/// A WAL record with samples of the series `id`. Each value equals its timestamp.
fn samples(id: u64, times_ms: impl IntoIterator<Item = i64>) -> Vec<u8> {
    let mut record = [&[2][..], &id.to_be_bytes(), &100_u64.to_be_bytes()].concat();
    for ms in times_ms {
        write_signed(&mut record, 0);
        write_signed(&mut record, ms - 100);
        record.extend((ms as f64).to_be_bytes());
    }
    record
}

fn times(kept: &Kept, name: &str) -> Vec<i64> {
    kept.series[&labels(&[("n", name)])].keys().copied().collect()
}

#[test]
fn a_log_gives_what_prometheus_has_after_a_restart() {
    let dir = TempDir::in_memory("tsdb");
    write_one(dir.path(), &[("n", "a")], &[1, 9], 1.0);
    let tombstone = [&[3][..], &2_u64.to_be_bytes(), &[40, 60]].concat();

    put(&dir, "wal/00000003", b"replaced by the checkpoint");
    put(&dir, "wal/checkpoint.00000002/00000000", b"replaced by the next one");
    put(&dir, "wal/checkpoint.00000003/00000000", &segment(&[series(1, "a"), samples(1, [5, 10])]));
    put(&dir, "wal/checkpoint.00000004.tmp/00000000", b"incomplete");
    put(
        &dir,
        "wal/00000004",
        &segment(&[samples(1, [30, 20]), series(2, "b"), samples(2, 10..9000)]),
    );
    put(&dir, "wal/00000005", &segment(&[tombstone, samples(7, [50]), vec![4, 0], vec![99]]));

    let kept = read(dir.path()).unwrap();
    assert_eq!(times(&kept, "a"), [1, 9, 10, 30]);
    assert_eq!(times(&kept, "b"), Vec::from_iter((10..20).chain(31..9000)));
    let [series_warning, type_warning] = &kept.warnings[..] else { panic!("{kept:?}") };
    assert!(series_warning.contains("does not name") && type_warning.contains("unknown type 99"));

    put(&dir, "wbl/00000000", &segment(&[samples(1, [20, 3])]));
    assert_eq!(times(&read(dir.path()).unwrap(), "a"), [1, 3, 9, 10, 20, 30]);
    assert_eq!(times(&read_selected(dir.path(), &|_| true, 20..=29).unwrap(), "a"), [20]);
}

#[test]
fn a_deletion_holds_for_all_ids_of_its_series_until_the_blocks_have_passed_it() {
    let dir = TempDir::in_memory("tsdb");
    write_one(dir.path(), &[("n", "a")], &[9], 1.0);
    let tombstone = |id: u64, times_ms: [i64; 2]| {
        let mut record = [&[3][..], &id.to_be_bytes()].concat();
        times_ms.into_iter().for_each(|ms| write_signed(&mut record, ms));
        record
    };

    let records = [
        [series(1, "a"), samples(1, [10]), tombstone(1, [0, 5])],
        [series(2, "a"), samples(2, [20, 30]), tombstone(1, [15, 25])],
        [series(3, "b"), samples(3, [10]), tombstone(3, [i64::MIN, i64::MAX])],
        [series(4, "b"), samples(4, [20]), vec![4]],
    ];
    put(&dir, "wal/00000000", &segment(&records.concat()));
    put(&dir, "wbl/00000000", &segment(&[samples(1, [3])]));

    let kept = read(dir.path()).unwrap();
    assert_eq!([times(&kept, "a"), times(&kept, "b")], [vec![3, 9, 10, 30], vec![20]]);
}

#[test]
fn a_missing_segment_is_an_error() {
    let dir = TempDir::in_memory("tsdb");
    put(&dir, "wal/checkpoint.00000003/00000000", &segment(&[series(1, "a")]));
    put(&dir, "wal/00000005", &segment(&[samples(1, [1])]));
    let error = read(dir.path()).unwrap_err().to_string();
    assert!(error.contains("wal/00000004: this segment is missing"), "{error}");
}

#[test]
fn a_block_with_only_some_series_does_not_replace_the_log() {
    for hint in ["from-stale-series", "from-out-of-order"] {
        let dir = TempDir::in_memory("tsdb");
        let block = write_one(dir.path(), &[("n", "ended")], &[9], 1.0);
        directories::edit_meta(&block, |meta| {
            meta["compaction"]["hints"] = [hint].as_slice().into()
        });
        put(&dir, "wal/00000000", &segment(&[series(1, "a"), samples(1, [5])]));
        assert_eq!(times(&read_selected(dir.path(), &|_| true, 0..=5).unwrap(), "a"), [5]);
    }
}

#[test]
fn samples_with_start_timestamps_are_read_without_them() {
    let dir = TempDir::in_memory("tsdb");
    let value = 1.0_f64.to_be_bytes();
    // The first sample has its series id, timestamp and start timestamp. Each of the other three
    // has another kind of start marker.
    let fields: [&[u8]; 4] = [&[11, 2, 20, 2], &[0, 2, 0], &[0, 4, 1], &[0, 6, 2, 8]];
    put(
        &dir,
        "wal/00000000",
        &segment(&[series(1, "a"), fields.map(|of| [of, &value].concat()).concat()]),
    );
    assert_eq!(times(&read(dir.path()).unwrap(), "a"), [10, 11, 12, 13]);
}

#[test]
fn only_the_last_record_may_be_incomplete_and_no_damage_goes_unnoticed() {
    let mut random = Random::new("only_the_last_record_may_be_incomplete");
    let dir = TempDir::in_memory("tsdb");
    let first = segment(&[series(1, "a"), samples(1, [1])]);
    let whole = segment(&[series(1, "a"), samples(1, [1]), samples(1, 2..5000)]);

    for _ in 0..50 {
        let cut = &whole[..first.len() + 1 + random.below(whole.len() - first.len() - 1)];
        put(&dir, "wal/00000000", cut);
        put(&dir, "wal/00000001", b"");
        assert_eq!(times(&read(dir.path()).unwrap(), "a"), [1]);

        put(&dir, "wal/00000001", &first);
        let error = read(dir.path()).unwrap_err().to_string();
        assert!(error.contains("wal/00000000 is truncated or corrupt"), "{error}");

        let mut damaged = whole.clone();
        damaged[random.below(whole.len())] ^= 1 << random.below(3_u8);
        put(&dir, "wal/00000000", &damaged);
        assert!(read(dir.path()).is_err());

        let mut record = vec![1 + random.below(13_u8)];
        record.extend((0..random.below(60_usize)).map(|_| random.below(256_u32) as u8));
        put(&dir, "wal/00000000", &segment(&[series(1, "a"), record]));
        let _ = read(dir.path());
    }
}
