//! Data under names that earlier versions misread as YAML numbers or booleans. With `dataDir: 010`,
//! such a version stored its data in `10`. The tests reproduce that with `dataDir: '10'`.

use crate::cluster::machines::free_ports;
use crate::harness::{Node, TempDir, assert_contains, now_ms, program, wait_until};
use m3_testing::etcd::Etcd;
use serde_json::json;
use std::process::Command;
use std::sync::Arc;

/// Starts a node with the configuration `file` and without the harness' `--data-dir`, so that the
/// file chooses the data directory.
fn start(dir: &Arc<TempDir>, file: &str) -> Node {
    std::fs::write(dir.path().join("n.yml"), file).unwrap();
    let without_data_dir = ["sh", "-c", r#"shift 2; exec "$0" "$@""#];
    Node::try_start_through(&without_data_dir, dir, &["-f", "n.yml", "--cores", "0"]).unwrap()
}

/// Runs `m3ring` with `args` and the configuration file `n.yml` in `dir`, with which the test last
/// started a node. Returns the standard output.
fn run(dir: &TempDir, args: &[&str]) -> String {
    let mut command = Command::new(program());
    let output = command.args(args).args(["-f", "n.yml"]).current_dir(dir.path()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn standalone([dir, id, to, target]: [&str; 4]) -> String {
    format!(
        "dataDir: {dir}\nbackup: {{to: {to}}}\ndb: {{hostID: {{value: {id}}}}}\ncoordinator: \
         {{writeForwarding: {{promRemoteWrite: {{targets: [{{name: {target}, selector: absent, \
         url: 'http://127.0.0.1:{}'}}]}}}}}}",
        m3_testing::own_port()
    )
}

#[test]
fn a_node_keeps_the_misread_names_that_have_data() {
    let dir = Arc::new(TempDir::new("misread"));
    let now = now_ms();
    let mut node = start(&dir, &standalone(["'10'", "'true'", "'1.1'", "'false'"]));
    node.client().write("kept", &[(now, 42.0)]).expect(200);
    // Wait for a backup, since only a backup records the node's name in the data directory, where
    // the next start looks for it.
    node.wait_for_log("a backup is made");
    node.terminate();
    run(&dir, &["backup", "1.1"]);

    let unquoted = standalone(["010", "y", "1.10", "no"]);
    let mut node = start(&dir, &unquoted);
    wait_until("the sample is found", || node.client().number("kept", now) == 42.0);
    let advice = ["Write \"10\",", "Write \"true\",", "Write \"1.1\",", "Write \"false\","];
    for text in [node.stderr(), run(&dir, &["--check"]), run(&dir, &["config"])] {
        assert_contains(&text, &advice);
    }
    let used = ["dataDir: \"10\"", "value: \"true\"", "to: \"1.1\"", "\"name\":\"false\""];
    assert_contains(&run(&dir, &["config"]), &used);
    assert!(!node.stderr().contains("progress is dropped") && !dir.path().join("010").exists());
    node.kill();

    // A quoted name such as `'010'` is used as written. Once data is stored under `010`, the node
    // keeps using `010`, and not the misread `10`, even if the quotes are removed.
    let mut node = start(&dir, &standalone(["'010'", "y", "'1.10'", "no"]));
    assert!(!node.stderr().contains("earlier versions") && dir.path().join("010").exists());
    assert_contains(&run(&dir, &["config"]), &["value: \"y\"", "\"name\":\"no\""]);
    node.kill();
    std::fs::write(dir.path().join("n.yml"), "dataDir: 010").unwrap();
    assert_contains(&run(&dir, &["config"]), &["Both names have data", "dataDir: \"010\""]);
}

#[test]
fn a_cluster_keeps_its_misread_names_also_for_nodes_without_data() {
    let Some(mut etcd) = Etcd::start("misread") else { return };
    let [port] = free_ports();
    let endpoint = etcd.endpoints().remove(0);
    let file = |role: &str, [id, env, zone]: [&str; 3]| {
        format!(
            "role: {role}\ndataDir: data\ndb: {{hostID: {{value: {id}}}, listenAddress: \
             '127.0.0.1:{port}', discovery: {{type: m3db_cluster, m3dbCluster: {{env: {env}, zone: \
             {zone}, endpoints: ['{endpoint}']}}}}}}"
        )
    };
    let dirs = [(); 4].map(|()| Arc::new(TempDir::new("misread")));
    let mut node = start(&dirs[0], &file("all", ["'true'", "'1.1'", "'10'"]));
    let host = json!({ "id": "true", "address": "127.0.0.1", "port": port,
        "isolationGroup": "a", "zone": "10" });
    let database = json!({ "type": "cluster", "namespaceName": "default", "retentionTime": "48h",
        "numShards": "3", "replicationFactor": "1", "hosts": [host] });
    node.client().post_change("/api/v1/database/create", &database.to_string());
    let now = now_ms();
    wait_until("the sample is stored", || {
        node.client().write("kept", &[(now, 42.0)]).status == 200
    });
    node.terminate();

    let unquoted = ["y", "1.10", "010"];
    let advice = ["Write \"1.1\",", "Write \"10\",", "Write \"true\","];
    let has_sample =
        |node: &Node| node.client().query("kept", now as f64 / 1e3).text().contains("\"42\"");
    etcd.kill(0);
    let mut node = start(&dirs[0], &file("all", unquoted));
    assert_contains(&node.stderr(), &advice);
    etcd.restart(0);
    wait_until("the node has the sample", || has_sample(&node));

    let coordinator = start(&dirs[1], &file("coordinator", unquoted));
    assert_contains(&coordinator.stderr(), &advice[..2]);
    wait_until("a new coordinator finds the sample", || has_sample(&coordinator));

    node.kill();
    assert_contains(&start(&dirs[2], &file("all", unquoted)).stderr(), &advice);

    let other = start(&dirs[3], &file("all", ["y", "2.10", "010"]));
    assert!(!other.stderr().contains("earlier versions"));
    assert_contains(&run(&dirs[3], &["config"]), &["value: \"y\"", "env: \"2.10\""]);
}
