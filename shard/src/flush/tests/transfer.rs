//! Transfers of block files, whole or for some shards, to a node that has a different number of
//! cores and different volume numbers.

use super::*;
use crate::block::{self, BlockError, BlockFile, BlockName, PIECE_ALIGN};
use crate::compact::CopyTarget;
use m3_io::file::File;
use m3_metric::ShardSet;

const PAGE: usize = PIECE_ALIGN as usize;
const VOLUME: Volume = Volume { epoch: 9, number: 7, merges: 0 };

/// A node with one flush on its disk and nothing in memory.
async fn flushed(dir: &Path, random: &mut Random) -> (RefCell<CoreStore>, SampleMap) {
    let store = start(dir, 0).await;
    let mut held = SampleMap::new();
    for first in (0..800).step_by(4) {
        write_from(&store, random, first, NOW_NS / 1_000_000, &mut held);
    }
    store.borrow_mut().freeze();
    let volume = Volume { epoch: 1, number: 1, merges: 0 };
    flusher().flush(&store, NAMESPACE, volume).await.unwrap();
    (start(dir, 1).await, held)
}

async fn bytes_of(named: FinishedFile, file: &File) -> Vec<u8> {
    let (read, bytes) = file.read_exact_at(Vec::new(), named.bytes as usize, 0).await;
    read.unwrap();
    bytes
}

/// Stores `bytes` as the file `from` of another node, in pieces of `piece_bytes`.
async fn send(
    blocks: &Path,
    from: FinishedFile,
    (bytes, piece_bytes): (&[u8], usize),
) -> Result<(), BlockError> {
    let name = BlockName { part: ShardRange::ALL, volume: VOLUME, ..from.name };
    let dir = block::directory(blocks, NAMESPACE);
    let mut pieces = bytes.chunks(piece_bytes);
    let next = async || Ok::<_, BlockError>(pieces.next().unwrap_or_default().to_vec());
    let stored = block::receive(&dir, NAMESPACE, &[(from, name)], next).await?;
    assert_eq!(stored.files, [FinishedFile { name, ..from }]);

    let file = BlockFile::open(&dir, NAMESPACE, &name).await.unwrap();
    file.check_samples().await.unwrap();
    assert_eq!(stored.last_ns, file.summary().last_ns);
    Ok(())
}

async fn names_in(blocks: &Path) -> Vec<String> {
    let entries = file::list_dir(block::directory(blocks, NAMESPACE)).await.unwrap_or_default();
    let mut names: Vec<_> = entries.into_iter().map(|entry| entry.name).collect();
    names.sort();
    names
}

#[test]
fn some_shards_of_any_placement_arrive_and_every_core_finds_them() {
    on_each(|| async {
        let mut random = Random::new("some_shards_of_any_placement_arrive");
        let here = TempDir::in_memory("here");
        let (store, held) = flushed(here.path(), &mut random).await;
        let list = with(&store, |of| of.volumes().list());
        let before = names_in(here.path()).await;
        let dir = block::directory(here.path(), NAMESPACE);
        let helper = flusher().helper;

        for count in [3, 100, 1023] {
            let there = TempDir::in_memory("there");
            let mut wanted = ShardSet::new(count);
            (0..count).step_by(2).for_each(|shard| wanted.insert(shard));

            for file in list.iter() {
                // The name that core 2 of 3 gives its copy of the file.
                let name = BlockName { part: ShardRange { number: 2, of: 3 }, ..file.name };
                let parts = &[ShardRange::ALL];
                let target = (CopyTarget { dir: &dir, namespace: NAMESPACE, name, parts }, &wanted);
                let from = std::slice::from_ref(file);
                let copy = compact::export(&helper, SHARDS, target, &list, from).await.unwrap();
                let (named, copy) = copy.unwrap();
                let bytes = bytes_of(named, &copy).await;
                let len = PAGE * (1 + random.below(3));
                send(there.path(), named, (&bytes, len)).await.unwrap();
                assert!(!file.open().await.unwrap().is_mostly_within(&wanted, SHARDS).await);
            }

            assert_eq!(names_in(here.path()).await, before, "a copy has no name");
            let mut moved = held.clone();
            moved.retain(|labels, _| wanted.contains_hash(SHARDS.hash_of(labels)));

            let shards = ShardMap { core_count: 1 + random.below(5_u32) as u16, ..SHARDS };
            let core = CoreId(shards.core_count - 1);
            let mut other = CoreStore::new(core, shards, there.path().to_owned());
            other.set_namespaces(&[(NAMESPACE, with(&store, |of| *of.options()))]);
            assert_eq!(find_volumes(&mut other).await, VOLUME.epoch);

            let other = RefCell::new(other);
            assert_eq!(read(&other, &Matchers::compile(&[]).unwrap(), EVER).await, moved);
            for file in with(&other, |of| of.volumes().list()).iter() {
                assert!(file.open().await.unwrap().is_mostly_within(&wanted, SHARDS).await);
            }
        }
    });
}

#[test]
fn a_file_with_a_corrupt_piece_is_not_stored() {
    on_each(|| async {
        let mut random = Random::new("a_file_with_a_corrupt_piece_is_not_stored");
        let here = TempDir::in_memory("here");
        let there = TempDir::in_memory("there");
        let (store, _) = flushed(here.path(), &mut random).await;
        let list = with(&store, |of| of.volumes().list());
        let file = list.iter().max_by_key(|file| file.bytes).unwrap();
        let named = FinishedFile { name: file.name, bytes: file.bytes };
        let bytes = bytes_of(named, &File::open_read(file.path()).await.unwrap()).await;
        assert!(bytes.len() >= 3 * PAGE);

        let mut flipped = bytes.clone();
        let mut swapped = bytes.clone();
        flipped[random.below(bytes.len())] ^= 1;
        swapped[PAGE..3 * PAGE].rotate_left(PAGE);
        let cut = &bytes[..bytes.len() - PAGE];
        let other_name = BlockName { volume: VOLUME, ..named.name };
        let cases = [
            (named, &flipped[..], PAGE),
            (named, &swapped[..], PAGE),
            (named, cut, PAGE),
            (named, &bytes[..], PAGE + 1),
            (FinishedFile { bytes: cut.len() as u64, ..named }, cut, PAGE),
            (FinishedFile { bytes: cut.len() as u64, ..named }, &bytes[..], bytes.len()),
            (FinishedFile { name: other_name, ..named }, &bytes[..], PAGE),
        ];
        for (at, (named, bytes, len)) in cases.into_iter().enumerate() {
            let error = send(there.path(), named, (bytes, len)).await.unwrap_err();
            assert!(error.is_corruption(), "case {at}: {error}");
            assert_eq!(names_in(there.path()).await, [""; 0], "case {at}");
        }
        send(there.path(), named, (&bytes, 2 * PAGE)).await.unwrap();
    });
}

#[test]
fn a_block_is_unflushed_until_the_flush_of_its_last_sample_has_ended() {
    on_each(|| async {
        let dir = TempDir::in_memory("here");
        let mut random = Random::new("a_block_is_unflushed");
        let store = start(dir.path(), 0).await;
        let mut held = SampleMap::new();
        let unflushed = |range_ns| {
            [true, false].map(|runs| with(&store, |of| of.has_unflushed(range_ns, runs)))
        };

        // The second time, the same series continue in the same block.
        for now_ms in [NOW_NS / 1_000_000, NOW_NS / 1_000_000 + 1] {
            (0..20).for_each(|_| write(&store, &mut random, now_ms, &mut held));
            assert_eq!(unflushed((NOW_NS, NOW_NS)), [true, true]);
            assert_eq!(unflushed((0, NOW_NS / 2)), [false, false]);
            free_written(&store, false);
            store.borrow_mut().freeze();
            assert_eq!(unflushed((NOW_NS, NOW_NS)), [true, false]);
        }
    });
}
