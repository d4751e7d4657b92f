//! After random writes, flushes and deletions, a replica's searches and cached digests agree with
//! its samples.

use crate::core::{Core, catalog, namespace};
use m3_dbnode::replica::{DigestRange, Period};
use m3_dbnode::request::{EraseJob, MetadataQuery, MetadataResponse, SearchLabels};
use m3_io::driver::Driver;
use m3_io::runtime::run_here;
use m3_io::{oneshot, spawn};
use m3_metric::{Details, Labels, MatchOp, Matcher, NamespaceId, ShardSet, Timestamp, WriteBatch};
use m3_shard::owner::LOCAL_SHARDS;
use m3_shard::stamps::DeletionScope;
use m3_shard::tombstones::{Deletion, with_deletions};
use m3_shard::{ShardMap, ShardRange};
use m3_testing::Random;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

const NAMESPACE: NamespaceId = NamespaceId(0);
const MAP: ShardMap = ShardMap { num_shards: LOCAL_SHARDS, core_count: 1, hash_seed: 7 };
const HOUR_MS: i64 = 3_600_000;
const FIRST_MS: i64 = 472_000 * HOUR_MS;
const BLOCKS: i64 = 2;
/// Samples are at so many times of each block.
const TIMES: i64 = 4;

/// A series and a time in milliseconds.
type Key = (u32, i64);

fn random_time(random: &mut Random) -> i64 {
    FIRST_MS + random.below(BLOCKS * TIMES) * HOUR_MS / TIMES
}

fn ns(ms: i64) -> i64 {
    ms * 1_000_000
}

async fn write(core: &Core, (series, ms): Key, stamp_ms: i64) {
    let mut batch = WriteBatch::default();
    let labels = Labels::from_pairs([("n", series.to_string().as_str())]).unwrap();
    let series = batch.series(&labels).unwrap();
    batch.append(series, Timestamp(ns(ms)), 1.0);
    batch.samples.note_details(Details::stamped(stamp_ms));
    core.write(NAMESPACE, &batch).await;
}

async fn delete(core: &Core, series: u32, (start_ms, end_ms): (i64, i64), stamp_ms: i64) {
    let matchers = vec![Matcher::new(MatchOp::Equal, "n", series.to_string())];
    let (begun, has_begun) = oneshot();
    let (may_go, go) = oneshot();
    let (reply, erased) = oneshot();
    let selectors = vec![matchers.clone()];
    let job =
        EraseJob { namespace: NAMESPACE, selectors, start_ms, end_ms, stamp_ms, begun, go, reply };
    let node = Rc::clone(&core.node);
    spawn(async move { node.deleter.erase(job).await });
    has_begun.await.unwrap();

    let before = core.node.deleter.tombstones(NAMESPACE);
    let next = before.last().map_or(0, |last| last.number) + 1;
    let cover = DeletionScope { from_ns: ns(start_ms), to_ns: ns(end_ms), stamp_ms };
    let deletion = Deletion { namespace: NAMESPACE, matchers, cover };
    let after = with_deletions(&before, next, &[deletion], i64::MIN);
    core.node.deleter.set_tombstones(NAMESPACE, Arc::new(after));
    may_go.send(());
    erased.await.unwrap().unwrap();
}

async fn check_block(core: &Core, start_ms: i64, stored: &BTreeMap<Key, i64>) {
    let end_ms = start_ms + HOUR_MS - 1;
    let want = MetadataQuery::Values("n".to_owned());
    let search = SearchLabels {
        namespace: NAMESPACE,
        selectors: vec![],
        start_ms,
        end_ms,
        want,
        limit: None,
    };
    let found = core.execute(search, None, async |node, job| node.reads.metadata(job).await).await;
    let Ok((MetadataResponse::Names(listed), _)) = found else { panic!("{found:?}") };
    let in_block = stored.keys().filter(|(_, ms)| (start_ms..=end_ms).contains(ms));
    let wanted: BTreeSet<String> = in_block.clone().map(|(series, _)| series.to_string()).collect();
    assert_eq!(listed, Vec::from_iter(wanted));

    let period =
        Period { namespace: NAMESPACE, first_ns: ns(start_ms), last_ns: ns(end_ms + 1) - 1 };
    let range = DigestRange {
        period,
        shards: Arc::new(ShardSet::all(1)),
        part: ShardRange::ALL,
        with_hidden: false,
    };
    let cached = core.node.digests.by_shard(&range).await.unwrap();
    let samples: usize = cached.iter().map(|(_, digest)| digest.samples as usize).sum();
    assert_eq!(samples, in_block.count());
}

#[test]
fn searches_and_digests_follow_deletions() {
    let test = async {
        let mut random = Random::new("searches_and_digests_follow_deletions");
        let core = Core::start(MAP, 0, &catalog(&[namespace(0, None, true)])).await;
        core.node.become_replica();
        core.node.flusher.set_old_logs_gone();

        let mut stored: BTreeMap<Key, i64> = BTreeMap::new();
        let mut deletions: Vec<(u32, (i64, i64), i64)> = Vec::new();

        for now_ms in 100..500 {
            let series = random.below(4_u32);
            let ms = random_time(&mut random);

            // Writes and deletions reach a replica in any order.
            let stamp_ms = now_ms - random.below(50_i64);

            match random.below(10) {
                0 => core.node.flusher.flush().await.unwrap(),
                1..5 => {
                    write(&core, (series, ms), stamp_ms).await;
                    let stamp = stored.entry((series, ms)).or_default();
                    *stamp = stamp_ms.max(*stamp);
                }
                _ => {
                    let range_ms = (ms, ms + random.below(HOUR_MS));
                    delete(&core, series, range_ms, stamp_ms).await;
                    deletions.push((series, range_ms, stamp_ms));
                }
            }

            for (series, (start_ms, end_ms), deleted_ms) in &deletions {
                let covered = (*series, *start_ms)..=(*series, *end_ms);
                stored.retain(|key, stamp_ms| !covered.contains(key) || *stamp_ms > *deleted_ms);
            }

            for block in 0..BLOCKS {
                check_block(&core, FIRST_MS + block * HOUR_MS, &stored).await;
            }
        }
    };
    run_here(Driver::Epoll, test).unwrap();
}
