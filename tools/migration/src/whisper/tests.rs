//! Tests of whisper files that are built here. `tests/it/migration` has those of whisper itself.

use super::*;
use crate::testing::{Collected, read_all};
use m3_formats::carbon::path_of;
use m3_testing::TempDir;
use std::io::Write;

/// A multiple of all steps.
const NOW_S: i64 = 1_800_000_000;

/// A file whose archives have a step and a number of slots. Each point's value is its step.
fn file(archives: &[(u32, u32, &[i64])]) -> Vec<u8> {
    let count = archives.len() as u32;
    let mut head = vec![1, 0, 0.5_f32.to_bits(), count];
    let mut rings = Vec::new();
    for &(step_s, slots, ages_s) in archives {
        head.extend([16 + 12 * count + 12 * rings.len() as u32, step_s, slots]);
        let mut ring = vec![[0; 12]; slots as usize];
        for age_s in ages_s {
            let slot = ((ages_s[0] - age_s) / i64::from(step_s)).rem_euclid(slots.into());
            ring[slot as usize][..4].copy_from_slice(&((NOW_S - age_s) as u32).to_be_bytes());
            ring[slot as usize][4..].copy_from_slice(&f64::from(step_s).to_be_bytes());
        }
        rings.extend(ring);
    }

    head.into_iter().flat_map(u32::to_be_bytes).chain(rings.concat()).collect()
}

/// The age of each point, and the step of its archive.
fn ages(bytes: &[u8], now_s: i64) -> Vec<(i64, u32)> {
    let points = whisper_points("a.wsp", bytes, now_s).expect("the file is valid");
    points.into_iter().map(|(time_s, value)| (NOW_S - time_s, value as u32)).collect()
}

#[test]
fn each_time_comes_from_the_finest_archive_without_stale_slots() {
    let bytes = file(&[
        (10, 9, &[130, 80, 70, 20, 0]),
        (60, 5, &[480, 240, 120, 60, 0]),
        (300, 4, &[1500, 900, 600, 0]),
    ]);
    let fine = [(80, 10), (70, 10), (20, 10), (0, 10)];
    let expected = [&[(900, 300), (600, 300), (240, 60), (120, 60)], &fine[..]].concat();
    assert_eq!(ages(&bytes, NOW_S), expected);
    assert_eq!(ages(&bytes, NOW_S + 86_400), expected, "a copy is imported a day later");
}

#[test]
fn points_that_only_a_coarse_archive_has_are_kept() {
    let bytes = file(&[(10, 30, &[]), (60, 60, &[120, 60, 0])]);
    assert_eq!(ages(&bytes, NOW_S + 1000), [(120, 60), (60, 60), (0, 60)]);
    assert_eq!(ages(&file(&[(10, 30, &[])]), NOW_S), []);
}

#[test]
fn a_point_of_a_wrong_clock_makes_no_others_stale() {
    let bytes = file(&[(10, 6, &[20, 10, -600_000])]);
    assert_eq!(ages(&bytes, NOW_S), [(20, 10), (10, 10), (-600_000, 10)]);
}

#[test]
fn a_truncated_or_corrupt_file_is_named_with_the_offset() {
    let bytes = file(&[(10, 6, &[20, 10]), (60, 5, &[60])]);
    let error = |bytes: &[u8]| whisper_points("a.wsp", bytes, NOW_S).unwrap_err().to_string();
    for len in 0..bytes.len() {
        let error = error(&bytes[..len]);
        let offset = format!("at offset {len}:");
        assert!(error.starts_with("a.wsp") && error.contains(&offset), "{error}");
    }

    for (changed, offset) in [(0, 0), (8, 8), (19, 16), (35, 28), (54, 52)] {
        let mut bytes = bytes.clone();
        bytes[changed] ^= 0x41;
        assert!(error(&bytes).contains(&format!("at offset {offset}:")), "{}", error(&bytes));
    }
    assert!(error(b"whisper_compressed\0\0\0\x01").contains("go-carbon"));
}

fn import(dir: &Path, options: &WhisperOptions) -> (Vec<String>, Collected) {
    let options = WhisperOptions { now_s: NOW_S, ..options.clone() };
    let source = &mut WhisperSource::new(dir, options).expect("the names can be read");
    let found = read_all(source, i64::MIN..=i64::MAX).expect("the files are valid");
    let mut paths: Vec<_> = found.floats.keys().filter_map(path_of).collect();
    paths.sort();
    (paths, found)
}

#[test]
fn files_are_named_as_carbon_names_them() {
    let temp = TempDir::new("whisper");
    let dir = temp.path().join("whisper");
    let bytes = file(&[(10, 6, &[20, 10])]);
    let mut compressed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    compressed.write_all(&bytes).unwrap();
    let hashed = format!("_tagged/abc/def/{}.wsp", hash("disk.used;dc=eu"));
    let plain = "_tagged/123/456/disk_DOT_free;dc=eu;mount=/var/log.wsp";
    let files = ["a/b.wsp", "a/b/c$d.wsp", "a/notes.txt", ".trash/x.wsp", &hashed, plain];
    let gzipped = [("a/z.wsp.gz", compressed.finish().unwrap())];
    for (name, bytes) in files.map(|name| (name, bytes.clone())).into_iter().chain(gzipped) {
        blocking::create_dir_all(dir.join(name).parent().unwrap()).unwrap();
        helper::write_file(&dir.join(name), &bytes).unwrap();
    }
    std::os::unix::fs::symlink("..", dir.join("a/loop")).unwrap();
    std::os::unix::fs::symlink("b.wsp", dir.join("a/link.wsp")).unwrap();

    let (paths, found) = import(&dir, &WhisperOptions::default());
    assert_eq!(paths, ["a.b", "a.b.c$d", "a.link", "a.z", "disk.free;dc=eu;mount=/var/log"]);
    assert_eq!(found.rejected, [(2, NAME_UNKNOWN.to_owned())]);
    for list in ["other;a=b\ndisk.used;dc=eu\r\n", r#"["other;a=b", "disk.used;dc=eu"]"#] {
        let names = temp.path().join("names");
        helper::write_file(&names, list.as_bytes()).unwrap();
        let options = WhisperOptions { tagged_names: Some(names), ..WhisperOptions::default() };
        let (paths, found) = import(&dir, &options);
        assert!(paths.contains(&"disk.used;dc=eu".to_owned()) && found.rejected.is_empty());
    }
    let options =
        WhisperOptions { prefix: "a.b".into(), cleanup: true, ..WhisperOptions::default() };
    assert_eq!(import(&dir.join("a/b"), &options).0, ["a.b.c_d"]);
}

#[test]
fn a_sum_counts_once_where_the_fine_archive_begins_within_a_coarse_step() {
    // Each value is its step, so the total is the length of the time.
    let mut bytes =
        file(&[(10, 9, &[90, 80, 70, 60, 50, 40, 30, 20, 10]), (60, 5, &[180, 120, 60])]);
    bytes[3] = 2;
    let points = ages(&bytes, NOW_S);
    assert_eq!(points[..3], [(180, 60), (120, 30), (90, 10)]);
    assert_eq!(points.iter().map(|point| point.1).sum::<u32>(), 180);
}

#[test]
fn a_step_other_than_that_of_the_node_is_pointed_out() {
    let dir = TempDir::new("whisper");
    helper::write_file(&dir.path().join("a.wsp"), &file(&[(60, 6, &[120, 60])])).unwrap();
    let warnings = |step_ms| {
        let options = WhisperOptions { now_s: NOW_S, ..WhisperOptions::default() };
        let mut source = WhisperSource::new(dir.path(), options).unwrap();
        source.set_graphite_step(step_ms);
        read_all(&mut source, i64::MIN..=i64::MAX).unwrap().warnings.concat()
    };

    assert!(warnings(10_000).contains("Set coordinator.carbon.step to 60s"));
    assert_eq!(warnings(60_000), "");
}
