//! Which blocks of a directory are read, in which order, and what the user is told about the rest.

use super::*;
use serde_json::{Value, json};

pub(super) fn edit_meta(block: &Path, edit: impl FnOnce(&mut Value)) {
    let path = block.join("meta.json");
    let mut json = serde_json::from_slice(&fs::read(&path).expect("a block")).expect("JSON");
    edit(&mut json);
    fs::write(path, json.to_string()).expect("a block's file");
}

fn ulid_of(block: &Path) -> String {
    meta::Meta::read(block).expect("a block").ulid
}

fn named(dir: &TempDir, name: &str) -> PathBuf {
    write_one(dir.path(), &[("n", name)], &[1], 1.0)
}

#[test]
fn external_labels_are_added_and_replace_those_of_series() {
    let dir = TempDir::in_memory("tsdb");
    let block = write_one(dir.path(), &[("b", "own"), ("d", "own"), ("e", "own")], &[1], 1.0);
    let labels = json!({"z": "1", "a": "2", "d": "3", "c": "4", "e": "", "__org_id__": "tenant"});
    edit_meta(&block, |meta| meta["thanos"] = json!({ "labels": labels }));
    fs::remove_file(block.join("tombstones")).unwrap();

    let has_external = |labels: &[u8]| Labels::from_canonical(labels).get("z").is_some();
    let kept = read_selected(dir.path(), &has_external, ALL_TIMES).unwrap();
    assert_eq!(kept.names(), [r#"{a="2",b="own",c="4",d="3",e="own",z="1"}"#]);
    assert!(kept.warnings.is_empty());
    edit_meta(&block, |meta| meta["stats"]["numTombstones"] = json!(1));
    assert!(read(&block).unwrap().warnings[0].contains("deleted samples are imported"));
}

#[test]
fn only_blocks_in_use_are_read() {
    let dir = TempDir::in_memory("tsdb");
    let [grandparent, parent, child, raw, downsampled, marked, partial, temporary, whole, shard] =
        ["1", "2", "child", "raw", "5", "6", "7", "8", "whole", "shard"].map(|n| named(&dir, n));
    let compact = |block: &Path, parent: &Path, sources: Value| {
        let parents = json!([{ "ulid": ulid_of(parent) }]);
        edit_meta(block, |meta| {
            meta["compaction"] = json!({"parents": parents, "sources": sources})
        });
    };

    let sources = json!([ulid_of(&grandparent), ulid_of(&partial)]);
    edit_meta(&parent, |meta| meta["compaction"]["sources"] = sources.clone());
    compact(&child, &parent, sources);
    compact(&downsampled, &raw, json!([ulid_of(&raw)]));
    edit_meta(&downsampled, |meta| meta["thanos"]["downsample"]["resolution"] = json!(300_000));
    compact(&shard, &whole, json!([ulid_of(&whole)]));
    edit_meta(&shard, |meta| meta["thanos"]["labels"]["__compactor_shard_id__"] = json!("1_of_2"));
    fs::write(marked.join("deletion-mark.json"), "{}").unwrap();
    fs::remove_file(partial.join("meta.json")).unwrap();
    fs::rename(&temporary, temporary.with_extension("tmp-for-deletion")).unwrap();

    let kept = read(dir.path()).unwrap();
    assert_eq!(kept.names(), ["child", "raw", "shard", "whole"].map(|n| format!("{{n={n:?}}}")));
    let reasons = [(marked, "deletion"), (partial, "meta.json"), (downsampled, "downsampled")];
    assert_eq!(kept.warnings.len(), reasons.len());

    for (warning, (block, word)) in kept.warnings.iter().zip(reasons) {
        assert!(warning.contains(word) && warning.contains(block.to_str().unwrap()), "{warning}");
    }
}

#[test]
fn overlapping_blocks_are_all_read_from_the_oldest_on() {
    let dir = TempDir::in_memory("tsdb");
    for (times, value) in [([20, 30], 3.0), ([10, 20], 2.0), ([5, 15], 1.0)] {
        write_one(dir.path(), &[("a", "b")], &times, value);
    }
    let expected = [(5, 1.0), (10, 2.0), (15, 1.0), (20, 3.0), (30, 3.0)];
    let expected = expected.map(|(ms, value)| (ms, Sample::Float(f64::to_bits(value))));
    assert_eq!(read(dir.path()).unwrap().series[&labels(&[("a", "b")])], expected.into());
    let blocks = |times_ms| read_selected(dir.path(), &|_| true, times_ms).unwrap().calls.len();
    assert_eq!([0..=4, 0..=5, 15..=15, 30..=99, 31..=99].map(blocks), [0, 1, 2, 1, 0]);
}

#[test]
fn a_deletion_changes_the_version_of_a_part() {
    let dir = TempDir::in_memory("tsdb");
    let block = named(&dir, "a");
    let selection = Selection { selectors: &[], has_series: &|_| true, times_ms: ALL_TIMES };
    let parts = || PrometheusSource::new(&block).parts(&selection, &mut Kept::default()).unwrap();
    let before = parts();
    assert_eq!(before, parts());
    delete(&block, &[(1, 1)]);
    assert_ne!(before[0].version, parts()[0].version);
}

#[test]
fn a_wrong_directory_is_pointed_out() {
    let dir = TempDir::in_memory("tsdb");
    let error = || read(dir.path()).unwrap_err().to_string();
    assert!(error().contains("it has no TSDB blocks; name a data directory"), "{}", error());
    write_one(&dir.path().join("data"), &[("a", "b")], &[1], 1.0);
    assert!(error().contains("/data has; import that directory"), "{}", error());
}
