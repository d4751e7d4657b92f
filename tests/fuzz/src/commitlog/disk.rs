//! A directory in memory and a core that replays it.

use m3_io::CoreId;
use m3_metric::{NamespaceId, Span};
use m3_shard::commitlog::segment::Listing;
use m3_shard::replay::{self, ReplayOptions, ReplayStats};
use m3_shard::{CoreStore, StoreOptions};
use m3_testing::TempDir;
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::Path;

use super::{Files, NOW, SHARDS};
use crate::decoded::stored_series;
use crate::on_core;

/// What a reader sees, by namespace and labels, then milliseconds.
pub(super) type StoredSamples = BTreeMap<(u32, Vec<u8>), BTreeMap<i64, u64>>;
/// The number of namespaces. The next number was deleted; higher ones were never assigned.
pub(super) const NAMESPACES: u32 = 2;

/// A directory that is removed with the value.
pub(super) struct Disk(TempDir);

impl Disk {
    #[expect(clippy::disallowed_methods, reason = "puts files into the state a crash leaves")]
    pub(super) fn new(files: &Files) -> Self {
        let disk = Self(TempDir::in_memory("fuzz"));
        for (name, bytes) in files {
            fs::write(disk.path().join(name), bytes).expect("a file of the log");
        }
        disk
    }

    pub(super) fn path(&self) -> &Path {
        self.0.path()
    }

    #[expect(clippy::disallowed_methods, reason = "looks at the files behind the node's back")]
    pub(super) fn files(&self) -> Files {
        let mut files = Files::new();
        for entry in fs::read_dir(self.path()).expect("the directory is there") {
            let path = entry.expect("an entry of it").path();
            let name = path.file_name().and_then(|name| name.to_str()).expect("a plain name");
            files.insert(name.to_owned(), fs::read(&path).expect("a file of it"));
        }
        files
    }
}

/// The result of a start.
pub(super) struct Replayed {
    pub(super) stats: ReplayStats,
    pub(super) held: StoredSamples,
}

/// Replays the commit log in `dir` as the only core of a node.
pub(super) fn replay(dir: &Path) -> io::Result<Replayed> {
    let dir = dir.to_owned();
    on_core::run(move || async move { replay_here(&dir).await })
}

async fn replay_here(dir: &Path) -> io::Result<Replayed> {
    let names: Vec<String> =
        m3_io::file::list_dir(dir).await?.into_iter().map(|e| e.name).collect();
    let listing = Listing::from_names(names.iter().map(String::as_str));
    let mut store = CoreStore::new(CoreId(0), SHARDS, "blocks".into());
    let options = StoreOptions {
        retention: Span::from_s(48 * 3600),
        block: Span::from_s(7200),
        window: None,
    };
    let namespaces: Vec<_> = (0..NAMESPACES).map(|id| (NamespaceId(id), options)).collect();
    store.set_namespaces(&namespaces);

    let options = ReplayOptions {
        dir: dir.to_owned(),
        core: 0,
        shards: SHARDS,
        now_ns: NOW,
        namespaces_below: NAMESPACES + 1,
        is_direct: true,
    };

    let store = std::cell::RefCell::new(store);
    let stats = replay::replay(&options, &listing, &store).await?;
    Ok(Replayed { stats, held: held(&store.into_inner()) })
}

fn held(store: &CoreStore) -> StoredSamples {
    let mut held = StoredSamples::new();
    for namespace in store.namespaces() {
        for (labels, read) in stored_series(namespace) {
            let samples: BTreeMap<_, _> = read.iter().copied().collect();
            assert_eq!(samples.len(), read.len(), "a time twice");
            if !samples.is_empty() {
                assert!(
                    held.insert((namespace.id().0, labels), samples).is_none(),
                    "a series twice"
                );
            }
        }
    }

    held
}
