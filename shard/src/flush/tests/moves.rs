//! Shards move from one node to another and back, and no file is written again for that.

use super::*;
use crate::block::{self, BlockName};
use crate::compact::CopyTarget;
use m3_metric::ShardSet;

/// Some of M3's shards.
const MOVED: [ShardRange; 3] = [
    ShardRange { number: 3, of: 64 },
    ShardRange { number: 17, of: 64 },
    ShardRange { number: 40, of: 64 },
];

async fn read_all(store: &RefCell<CoreStore>) -> SampleMap {
    let everything = Matchers::compile(&[]).unwrap();
    read(store, &everything, (i64::MIN / 2, i64::MAX / 2)).await
}

/// Copies the moved shards to files of the run `epoch` below `to`, where one core has them.
async fn copy(store: &RefCell<CoreStore>, helper: &Helper, to: &Path, epoch: u32) {
    let files = with(store, |store| store.volumes().list());
    let dir = block::directory(to, NAMESPACE);
    let volume = Volume { epoch, number: 1, merges: 0 };
    for file in files.iter() {
        let name = BlockName { part: ShardRange::ALL, volume, ..file.name };
        let target = CopyTarget { dir: &dir, namespace: NAMESPACE, name, parts: &MOVED };
        let from = std::slice::from_ref(file);
        compact::copy(helper, SHARDS, target, &files, from).await.unwrap();
    }
}

async fn file_names(store: &RefCell<CoreStore>) -> Vec<String> {
    let dir = with(store, |store| store.volumes().dir().clone());
    let names = file::list_dir(&dir).await.unwrap().into_iter().map(|entry| entry.name);
    let mut names: Vec<_> = names.filter(|name| BlockName::parse(name).is_some()).collect();
    names.sort();
    names
}

#[test]
fn shards_move_without_rewriting_files() {
    on_each(|| async {
        let mut random = Random::new("shards_move_without_rewriting_files");
        let here = TempDir::in_memory("here");
        let there = TempDir::in_memory("there");
        let flusher = flusher();
        let helper = &flusher.helper;
        let mut held = SampleMap::new();
        let store = start(here.path(), 0).await;
        for first in (0..400).step_by(4) {
            write_from(&store, &mut random, first, NOW_NS / 1_000_000, &mut held);
        }
        store.borrow_mut().freeze();
        let volume = Volume { epoch: 1, number: 1, merges: 0 };
        flusher.flush(&store, NAMESPACE, volume).await.unwrap();
        let is_moved = |labels: &[u8]| {
            let shard = SHARDS.shard_of(labels);
            MOVED.iter().any(|part| SHARDS.is_in(*part, shard))
        };
        let (moved, kept): (SampleMap, SampleMap) =
            held.clone().into_iter().partition(|(labels, _)| is_moved(labels));
        assert!(!moved.is_empty() && !kept.is_empty());

        let store = start(here.path(), 1).await;
        copy(&store, helper, there.path(), 1).await;
        let other = start(there.path(), 1).await;
        assert_eq!(read_all(&other).await, moved, "the other node has them");

        let before = file_names(&store).await;
        let mut left = ShardSet::new(64);
        MOVED.iter().for_each(|part| left.insert(part.number.into()));
        let each = tombstones::leave(&[], 1, &left, &[FileNumber { epoch: 1, number: 1 }]);
        let dir = with(&store, |store| store.volumes().dir().clone());
        tombstones::write(&dir, NAMESPACE, &each).await.unwrap();
        let store = start(here.path(), 1).await;
        assert_eq!(read_all(&store).await, kept, "the others stay");
        assert_eq!(file_names(&store).await, before, "no file was written");

        copy(&other, helper, here.path(), 2).await;
        let store = start(here.path(), 2).await;
        assert_eq!(read_all(&store).await, held, "they are back");
        for _ in 0..10 {
            merge(&store, helper, &mut random).await;
            assert_eq!(read_all(&store).await, held, "merged with what stayed");
        }
    });
}
