//! A core frees some shards of a placement, and gets them back.

use crate::core::{Core, catalog, namespace};
use m3_dbnode::error::DeleteError;
use m3_dbnode::replica::{DigestRange, Period};
use m3_dbnode::request::StoreExemplars;
use m3_io::driver::Driver;
use m3_io::runtime::run_here;
use m3_metric::{Exemplar, Labels, NamespaceId, SeriesExemplar, ShardSet, Timestamp, WriteBatch};
use m3_shard::exemplars::LateExemplarPolicy;
use m3_shard::owner::LOCAL_SHARDS;
use m3_shard::{ShardMap, ShardRange, tombstones};
use m3_testing::Random;
use std::collections::BTreeMap;
use std::sync::Arc;

const NAMESPACE: NamespaceId = NamespaceId(0);
const MAP: ShardMap = ShardMap { num_shards: LOCAL_SHARDS, core_count: 1, hash_seed: 7 };
const HOUR_NS: i64 = 3_600_000_000_000;
/// The newest block. Retention counts 48 hours back from there.
const NOW_NS: i64 = 472_000 * HOUR_NS;

/// A core, and the series of a placement that leave it and that stay.
struct Giver {
    core: Core,
    shards: ShardSet,
    leaving: Vec<Labels>,
    staying: Vec<Labels>,
}

impl Giver {
    async fn start(random: &mut Random) -> Self {
        let core = Core::start(MAP, 0, &catalog(&[namespace(0, None, true)])).await;
        core.node.become_replica();
        core.node.flusher.set_old_logs_gone();
        let mut shards = ShardSet::new(random.of(&[2, 7, 64, 100, 1024]));
        (0..shards.of()).step_by(2).for_each(|shard| shards.insert(shard));
        let labels = |n: u32| Labels::from_pairs([("n", n.to_string().as_str())]).unwrap();
        let is_leaving = |labels: &Labels| shards.contains_hash(MAP.hash_of(labels.as_bytes()));
        let (leaving, staying) = (0..200).map(labels).partition(is_leaving);
        Self { core, shards, leaving, staying }
    }

    async fn write(&self, series: &[Labels], hours_ago: i64) {
        let mut batch = WriteBatch::default();
        for labels in series {
            let series = batch.series(labels).unwrap();
            batch.append(series, Timestamp(NOW_NS - hours_ago * HOUR_NS), 1.0);
        }
        self.core.write(NAMESPACE, &batch).await;
    }

    async fn write_all(&self, hours_ago: i64) {
        self.write(&self.leaving, hours_ago).await;
        self.write(&self.staying, hours_ago).await;
    }

    /// The samples of the leaving and of the staying shards in a block, by the cached digests.
    async fn count(&self, hours_ago: i64) -> [usize; 2] {
        let first_ns = NOW_NS - hours_ago * HOUR_NS;
        let period = Period { namespace: NAMESPACE, first_ns, last_ns: first_ns + HOUR_NS - 1 };
        let shards = Arc::new(ShardSet::all(self.shards.of()));
        let range = DigestRange { period, shards, part: ShardRange::ALL, with_hidden: false };
        let digests = self.core.node.digests.by_shard(&range).await.unwrap();
        assert_eq!(digests, self.core.node.digests.of_everything(&range).await.unwrap());

        let mut counts = [0, 0];
        for (shard, digest) in digests {
            counts[usize::from(!self.shards.contains(shard))] += digest.samples as usize;
        }

        counts
    }

    async fn free(&self) {
        let deleter = &self.core.node.deleter;
        let last = deleter.drop_shards(&self.shards, || false).await.unwrap();
        let each = tombstones::leave(&[], 1, &self.shards, &[last]);
        deleter.set_tombstones(NAMESPACE, Arc::new(each));
    }

    async fn flush(&self) {
        self.core.node.flusher.flush().await.unwrap();
    }

    /// How often the file of each block was rewritten, by its age in hours.
    fn rewrites(&self) -> BTreeMap<i64, u32> {
        let store = self.core.node.store();
        let files = store.namespace(NAMESPACE).unwrap().volumes().all();
        files.map(|name| ((NOW_NS - name.start_ns) / HOUR_NS, name.volume.merges)).collect()
    }
}

#[test]
fn freed_shards_are_hidden_and_what_comes_back_is_not() {
    run_here(Driver::Epoll, async {
        let giver = Giver::start(&mut Random::new("freed_shards_are_hidden")).await;
        let node = &giver.core.node;
        let [leaving, staying] = [giver.leaving.len(), giver.staying.len()];
        // The samples are only in a file, in a file and in memory, and only in memory.
        for hours_ago in [2, 1] {
            giver.write_all(hours_ago).await;
            giver.flush().await;
        }
        giver.write_all(0).await;
        let exemplar = |series: &Labels| SeriesExemplar {
            series: series.clone(),
            exemplar: Exemplar::new([("trace", "1")], Timestamp(node.now_ns()), 1.0).unwrap(),
        };
        let exemplars = giver.leaving.iter().chain(&giver.staying).map(exemplar).collect();
        let late = LateExemplarPolicy::Accept;
        node.exemplars
            .write(StoreExemplars { namespace: NAMESPACE, late, exemplars, epoch: 0 })
            .await;

        let served = node.deleter.drop_shards(&giver.shards, || true).await;
        assert!(matches!(served, Err(DeleteError::Served)), "{served:?}");
        for hours_ago in 0..3 {
            assert_eq!(giver.count(hours_ago).await, [leaving, staying]);
        }
        giver.free().await;
        assert_eq!(node.store().exemplars().len(), staying);
        assert!(node.deleter.deletions(NAMESPACE, (i64::MIN, i64::MAX)).is_empty());
        for hours_ago in 0..3 {
            assert_eq!(giver.count(hours_ago).await, [0, staying], "{hours_ago} hours ago");
            // The same samples as before, which must not be taken for duplicates.
            giver.write(&giver.leaving[..3], hours_ago).await;
        }
        for step in 0..4 {
            for hours_ago in 0..3 {
                assert_eq!(giver.count(hours_ago).await, [3, staying], "step {step}");
            }
            if step < 2 {
                giver.flush().await;
            } else {
                assert!(node.deleter.rewrite_freed(NAMESPACE).await.is_clean);
                node.deleter.set_tombstones(NAMESPACE, Arc::default());
            }
        }
    })
    .unwrap();
}

#[test]
fn files_are_rewritten_unless_they_expire_soon_or_can_be_removed() {
    run_here(Driver::Epoll, async {
        let giver = Giver::start(&mut Random::new("files_are_rewritten")).await;
        giver.write_all(0).await;
        giver.write(&giver.staying, 1).await;
        giver.write(&giver.leaving, 2).await;
        giver.write_all(40).await;
        giver.write(&giver.leaving, 41).await;
        giver.flush().await;
        giver.free().await;

        let deleter = &giver.core.node.deleter;
        let before = deleter.bytes_to_rewrite();
        let mut is_clean = false;
        while giver.rewrites().contains_key(&41) {
            is_clean = deleter.rewrite_freed(NAMESPACE).await.is_clean;
        }

        let space = m3_io::file::disk_space(giver.core.node.data_dir()).await.unwrap();
        let is_short = m3_dbnode::storage::lacking_bytes(space) > 0;
        assert_eq!(giver.rewrites(), BTreeMap::from([(0, 1), (1, 0), (40, u32::from(is_short))]));
        assert_eq!(is_clean, is_short, "the tombstone stays as long as a file has the shards");
        assert!(deleter.bytes_to_rewrite() < before / 2);
        assert_eq!(giver.count(40).await, [0, giver.staying.len()]);
    })
    .unwrap();
}
