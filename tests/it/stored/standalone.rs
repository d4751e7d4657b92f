//! Standalone nodes of earlier versions, each with its configuration.

use super::{commits_with, flush, same_results_as, unpack};
use crate::blocks::flushing;
use crate::harness::{Node, TempDir};
use std::sync::Arc;

/// Asserts that the node in each commit's `NAME.tar.zst` gives the results in `NAME.json`.
fn assert_same_results(name: &str) {
    let archive = format!("{name}.tar.zst");
    for commit in commits_with(&archive) {
        let recorded = commit.join(format!("{name}.json"));
        let copy = || {
            let dir = Arc::new(TempDir::new(&format!("stored-{name}")));
            unpack(&commit.join(&archive), 0, dir.path()).map(|()| dir)
        };
        let start = |dir: &Arc<TempDir>, args: &[&str]| {
            Node::start_in(dir, &[&["-f", "node.yml"], args].concat())
        };

        let Some(dir) = copy() else { return };
        let mut node = start(&dir, &["--cores", "0,1"]);
        same_results_as(&node, &recorded, "at the first start, on two cores");
        assert!(node.terminate().0.success());

        let node = start(&dir, &["--cores", "0,1,2"]);
        same_results_as(&node, &recorded, "after a stop and a start on three cores");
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

/// The node has a size limit, and several writers share the series of its deltas.
#[test]
#[ignore = "system"]
fn deltas_and_scraped_series_of_earlier_versions_give_the_same_results() {
    assert_same_results("deltas");
}

/// One of the periods has a late sample and a deletion.
#[test]
#[ignore = "system"]
fn periods_of_earlier_versions_give_the_same_results() {
    assert_same_results("periods");
}
