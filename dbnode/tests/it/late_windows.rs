//! The late-windows file names a window from before its late sample is stored.

use crate::core::{Core, catalog, namespace};
use m3_aggregator::Rules;
use m3_cluster::rules::{CompiledRules, Policies};
use m3_dbnode::catalog::NamespaceNumbers;
use m3_dbnode::downsample::{DirtyRecord, WindowProgress};
use m3_dbnode::request::{Destination, LateRequest, Origin};
use m3_io::driver::Driver;
use m3_io::runtime::run_here;
use m3_io::{spawn, time};
use m3_metric::{Labels, NamespaceId, Span, StoragePolicy, Timestamp, WriteBatch};
use m3_shard::ShardMap;
use m3_shard::owner::LOCAL_SHARDS;
use std::rc::Rc;
use std::sync::Arc;

const MAP: ShardMap = ShardMap { num_shards: LOCAL_SHARDS, core_count: 1, hash_seed: 7 };
const MINUTE: Span = Span::from_s(60);

/// A core that aggregates every series by the minute.
async fn start() -> Core {
    let namespaces = [namespace(0, None, false), namespace(1, Some(MINUTE), true)];
    let retention_ns = namespaces[1].options.retention.0;
    let policy = StoragePolicy { resolution_ns: MINUTE.0, retention_ns };
    let policies = Policies { all: vec![policy], automatic: vec![policy] };
    let rules = CompiledRules::of_config(Rules::default(), &policies);

    let plain = Arc::into_inner(catalog(&namespaces)).unwrap();
    let catalog = plain.with_rules(rules, &NamespaceNumbers::default(), WindowProgress::default());
    Core::start(MAP, 0, &Arc::new(catalog)).await
}

/// A crash may follow as soon as the sample is in the commit log, before any acknowledgment.
#[test]
fn the_file_is_not_cleared_while_a_late_sample_is_written() {
    let test = async {
        let core = start().await;
        let now_ns = time::wall_ns();
        core.node.windows.close(MINUTE, now_ns - now_ns % MINUTE.0).await;
        let late_ns = now_ns - 10 * MINUTE.0;
        let mut batch = WriteBatch::default();
        let series = batch.series(&Labels::from_pairs([("n", "1")]).unwrap()).unwrap();
        batch.append(series, Timestamp(late_ns), 1.0);

        // This task runs when the write waits for the file.
        let node = Rc::clone(&core.node);
        spawn(async move { drop(node.windows.handle_late(LateRequest::Forget).await) });
        let to = Destination::new(NamespaceId(0), Origin::Client);
        let response = core.node.write(to, &batch.samples, &batch.buffer).await;
        assert_eq!(response.counts.accepted, 1);

        #[allow(clippy::disallowed_methods, reason = "no other task may write the file meanwhile")]
        let file = std::fs::read(core.dir.path().join("late-windows/0")).unwrap();
        let spans = DirtyRecord::decode(&file).unwrap().spans;
        assert!(spans.iter().any(|(from_ns, to_ns)| (*from_ns..*to_ns).contains(&late_ns)));
    };
    run_here(Driver::Epoll, test).unwrap();
}
