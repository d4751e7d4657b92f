//! Whisper files: points ascend and are in the file, and an error lies in the file too.

use m3_migration::{MigrationError, whisper_points};

pub fn run(data: &[u8]) {
    for now_s in [0, 1_800_000_000] {
        match whisper_points("a.wsp", data, now_s) {
            Ok(points) => {
                assert!(points.is_sorted_by(|a, b| a.0 < b.0));
                for (time_s, value) in points {
                    let time = u32::try_from(time_s).expect("a time has 32 bits").to_be_bytes();
                    let slot = [&time[..], &value.to_be_bytes()].concat();
                    assert!(data[16..].chunks(12).any(|found| found == slot));
                }
            }
            Err(MigrationError::Corrupt { offset, .. }) => assert!(offset <= data.len() as u64),
            Err(_) => assert!(data.starts_with(b"whisper_compressed")),
        }
    }
}
