//! M3DB's files. `data` takes the place of each in turn, and all checksums around it are made
//! valid: the info file, the index, the tags and the samples of a series, and the commit log.

use crate::collected::{Collected, everything};
use m3_migration::{FileSet, MigrationError, scan_commit_log};

/// A block of two hours in 2026 with one series.
const INFO: &[u8] =
    b"\x01\x92\x02\x96\xd3\x18\xf0\0\0\0\0\0\0\xd3\0\0\x06\x8c\x61\x71\x40\0\x01\x01\
                      \x91\x01\x92\x01\x01";
const TAGS: &[u8] = b"\x75\x27\x01\0\x01\0a\x01\0b";
/// One sample with the value zero.
const STREAM: &[u8] = b"\0\0\0\0\0\0\0\0\x04\0";

pub fn run(data: &[u8]) {
    let index = entry(TAGS, STREAM);
    assert_eq!(read(INFO, &index, STREAM), Some(1));
    read(data, &index, STREAM);
    read(INFO, data, STREAM);
    read(INFO, &entry(data, STREAM), STREAM);
    if let Some(samples) = read(INFO, &entry(TAGS, data), data) {
        assert!(3 * samples <= 8 * data.len());
    }

    let len = (data.len() as u32).to_le_bytes();
    let chunk = [&len, &checksum(&len), &checksum(data), data].concat();
    for log in [data, &chunk] {
        let mut samples = 0;
        let scanned = scan_commit_log(&("log", log), "default", |_, _| samples += 1);
        assert!(samples <= log.len() / 8);
        if let Err(MigrationError::Corrupt { offset, .. }) = scanned {
            assert!(offset < log.len() as u64);
        }
    }
}

/// The number of samples that are passed on, unless there is an error.
fn read(info: &[u8], index: &[u8], data: &[u8]) -> Option<usize> {
    let digest = [info, index, b"", b"", data].map(checksum).concat();
    let checkpoint = checksum(&digest);
    let files = [
        ("checkpoint", &checkpoint[..]),
        ("digest", &digest),
        ("info", info),
        ("index", index),
        ("data", data),
    ];

    let mut sink = Collected::default();
    let set = FileSet::new(&files[0], &files[1], &files[2]);
    match set.and_then(|set| set.read((&files[3], &files[4]), &everything(), &mut sink)) {
        Ok(()) => return Some(sink.times_ms.len()),
        Err(MigrationError::Corrupt { name, offset, .. }) => {
            assert!(files.iter().any(|file| file.0 == name && offset <= file.1.len() as u64));
        }
        Err(error) => assert!(matches!(error, MigrationError::Unsuitable { .. })),
    }
    None
}

/// An entry of the index, without a checksum of its own.
fn entry(tags: &[u8], stream: &[u8]) -> Vec<u8> {
    let [tags_len, len] = [tags, stream].map(|bytes| (bytes.len() as u32).to_be_bytes());
    let sum = u32::from_le_bytes(checksum(stream)).to_be_bytes();
    [&b"\x01\x92\x05\x96\0\xa2id\xce"[..], &len, b"\0\xce", &sum, b"\xc6", &tags_len, tags].concat()
}

/// Adler-32, little endian.
fn checksum(bytes: &[u8]) -> [u8; 4] {
    let add = |(low, high): (u32, u32), byte: &u8| {
        let low = (low + u32::from(*byte)) % 65_521;
        (low, (high + low) % 65_521)
    };
    let (low, high) = bytes.iter().fold((1, 0), add);
    (high << 16 | low).to_le_bytes()
}
