//! A node that shares its etcd with an M3 cluster.

use crate::limits::start_with;
use m3_testing::Etcd;

#[test]
fn an_m3_cluster_in_the_same_etcd_is_logged_and_not_changed() {
    let Some(etcd) = Etcd::start("etcd-of-m3") else { return };
    etcd.ctl(&["put", "_sd.placement/production/m3db", "of M3"]);

    let before = etcd.ctl(&["get", "--prefix", "_"]);
    let config = format!(
        "db:\n  listenAddress: 127.0.0.1:0\n  discovery: {{type: m3db_cluster, m3dbCluster: {{env: \
         production, endpoints: ['{}']}}}}\n",
        etcd.endpoints()[0]
    );
    let node = start_with(&config, &["--cores", "0"]);
    node.wait_for_log("this etcd also holds an M3 cluster");
    assert_eq!(etcd.ctl(&["get", "--prefix", "_"]), before);
}
