//! Snapshots are created, measured and removed.
#![allow(clippy::disallowed_methods, reason = "tests look at the files themselves")]

use super::*;
use m3_io::driver::Driver;
use m3_io::runtime::run_here;
use m3_testing::TempDir;
use std::fs;
use std::os::unix::fs::MetadataExt;

#[test]
fn names_cannot_be_paths() {
    assert!(is_name("20261223T053344Z-1883c0f1f2f3f4f5"));
    for name in ["", ".", "..", "../kv", "a/b", "unfinished-1", "a\0", "\u{e9}"] {
        assert!(!is_name(name), "{name:?}");
    }
}

/// The document that shard/FORMAT.md shows.
#[test]
fn documents_of_format_1_are_read() {
    let text = r#"{ "format": 1, "name": "20261223T053344Z-1883c0f1f2f3f4f5",
        "begunNanos": 1798004024000000001, "momentNanos": 1798004024000000002,
        "version": "0.1.0", "cores": 2, "skipHead": false, "something": "new" }"#;
    let manifest: Manifest = serde_json::from_str(text).unwrap();
    assert_eq!((manifest.format, manifest.cores, manifest.skips_head), (FORMAT, 2, false));
    assert_eq!(manifest.moment_ns - manifest.begun_ns, 1);
}

/// A snapshot costs what the node has removed since, and nothing is left of one that was removed or
/// never finished.
#[test]
fn a_snapshot_has_its_files_until_it_is_removed() {
    let dir = TempDir::new("snapshots");
    let data = dir.path().to_owned();
    fs::create_dir_all(data.join("blocks/00000007")).unwrap();
    fs::create_dir_all(data.join("kv")).unwrap();
    fs::write(data.join("kv/store.kv"), "0123456789").unwrap();
    fs::write(data.join("blocks/00000007/tombstones"), "abc").unwrap();

    let work = async {
        let manifest = Manifest {
            format: FORMAT,
            name: String::new(),
            begun_ns: 1,
            moment_ns: 2,
            version: "1".to_owned(),
            cores: 1,
            skips_head: false,
        };

        let mut made = Vec::new();
        for begun_ns in 1..3 {
            let snapshot =
                PendingSnapshot::begin(&data, begun_ns, vec![NamespaceId(7)]).await.unwrap();
            snapshot.add_kv().await.unwrap();
            snapshot.add_documents().await.unwrap();
            made.push(snapshot.finish(manifest.clone()).await.unwrap());
        }

        PendingSnapshot::begin(&data, 3, Vec::new()).await.unwrap();
        assert_eq!(names(&data).await.unwrap(), made);

        let of_documents = |name: &String| {
            fs::metadata(data.join("snapshots").join(name).join(MANIFEST_FILE)).unwrap().len()
        };
        let documents: u64 = made.iter().map(of_documents).sum();
        assert_eq!(usage(&data).await.unwrap(), SnapshotUsage { snapshots: 2, bytes: documents });

        fs::remove_file(data.join("kv/store.kv")).unwrap();
        assert_eq!(usage(&data).await.unwrap().bytes, documents + 10);
        assert!(remove(&data, &made[0]).await.unwrap());
        assert!(!remove(&data, &made[0]).await.unwrap());

        let left = data.join("snapshots").join(&made[1]);
        assert_eq!(fs::read(left.join("kv/store.kv")).unwrap(), b"0123456789");
        assert_eq!(fs::metadata(left.join("blocks/00000007/tombstones")).unwrap().nlink(), 2);
        remove_unfinished(&data).await.unwrap();
        assert_eq!(fs::read_dir(data.join("snapshots")).unwrap().count(), 1);
    };
    run_here(Driver::Epoll, work).unwrap();
}
