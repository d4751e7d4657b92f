//! The data directory of an earlier version that has a size limit, scraped series, and deltas of
//! several writers.

use super::{commits_with, flush, same_results_as, unpack};
use crate::blocks::flushing;
use crate::harness::{Node, TempDir};
use std::sync::Arc;

#[test]
#[ignore = "system"]
fn deltas_and_scraped_series_of_earlier_versions_give_the_same_results() {
    for commit in commits_with("deltas.tar.zst") {
        let recorded = commit.join("deltas.json");
        let copy = || {
            let dir = Arc::new(TempDir::new("stored-deltas"));
            unpack(&commit.join("deltas.tar.zst"), 0, dir.path()).map(|()| dir)
        };
        let start = |dir: &Arc<TempDir>, args: &[&str]| {
            Node::start_in(dir, &[&["-f", "node.yml"], args].concat())
        };

        let Some(dir) = copy() else { return };
        let node = start(&dir, &["--cores", "0,1"]);
        same_results_as(&node, &recorded, "at the first start, on two cores");
        drop(node);

        // On one core, a single flush covers all series.
        let Some(dir) = copy() else { return };
        let node = start(&dir, &flushing("0"));
        same_results_as(&node, &recorded, "at the first start, on one core");
        flush(&node);
        same_results_as(&node, &recorded, "after a flush");
        drop(node);

        let node = start(&dir, &["--cores", "0,1"]);
        same_results_as(&node, &recorded, "after a flush, a kill and a start");
    }
}
