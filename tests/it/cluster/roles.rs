//! Storage nodes and coordinators apart, by the sections of their files.

use super::machines::{NodeSpec, free_ports, prepare};
use super::security::{create, write_until_accepted};
use super::status::{describe_metric, wait_for_description};
use super::{sample, value};
use crate::harness::{Node, TempDir, now_ms, wait_until};
use m3_config::Config;
use std::sync::Arc;

const DB: &str = "db: {discovery: {type: m3db_cluster, m3dbCluster: {endpoints: ['127.0.0.1:1']}}}";

/// The file of M3's coordinator apart.
fn clusters(etcd: &str) -> String {
    format!(
        "clusters:\n- client:\n    readConsistencyLevel: majority\n    config:\n      service:\n        \
         etcdClusters: [{{zone: embedded, endpoints: ['{etcd}']}}]\n"
    )
}

fn load(files: &[&str], flags: &[&str]) -> Result<Config, String> {
    let names = (0..files.len()).flat_map(|at| ["-f".to_owned(), at.to_string()]);
    let args = names.chain(flags.iter().map(|flag| (*flag).to_owned()));
    let read = |path: &std::path::Path| {
        Ok(files[path.to_str().unwrap().parse::<usize>().unwrap()].to_owned())
    };
    m3ring::cli::load_config(args, |_| None, read).map_err(|error| error.to_string())
}

fn describe(config: &Config) -> String {
    let does = [
        (config.discovery.is_cluster(), "cluster "),
        (config.role.has_shards(), "shards "),
        (config.role.coordinates(), "clients "),
    ];
    let does: String = does.iter().filter(|(is_so, _)| *is_so).map(|(_, word)| *word).collect();
    format!("{does}{}", config.http_listen.port())
}

#[test]
#[ignore = "system"]
fn sections_set_the_role_but_only_in_a_cluster() {
    let apart = clusters("127.0.0.1:1");
    let listen = "db: {httpNodeListenAddress: '127.0.0.1:9102'}";

    let cases: [(&[&str], &[&str], &str); 12] = [
        (&[listen], &[], "shards clients 7201"),
        (&["coordinator: {}"], &[], "shards clients 7201"),
        (&["clusters: [{namespaces: []}]"], &[], "shards clients 7201"),
        (&["db: {}", &apart], &[], "shards clients 7201"),
        (&[&apart], &["--role", "all"], "shards clients 7201"),
        (&[&apart], &[], "cluster clients 7201"),
        (&[DB], &["--role", "coordinator"], "cluster clients 7201"),
        (&[DB, "dataDir: d"], &["--metrics.listen", "127.0.0.1:1"], "cluster shards 9002"),
        (&[DB, listen], &[], "cluster shards 9102"),
        (&[DB, "coordinator:"], &[], "cluster shards clients 7201"),
        (&[DB, "lookbackDuration: 1m"], &[], "cluster shards clients 7201"),
        (&[DB], &["--http.listen", "127.0.0.1:80"], "cluster shards clients 80"),
    ];

    for (files, flags, expected) in cases {
        let config = load(files, flags).unwrap();
        assert_eq!(describe(&config), expected, "{files:?} {flags:?}");
        assert_eq!(describe(&load(&[&config.text()], &[]).unwrap()), expected, "as it is printed");
    }

    let config = load(&[&apart], &[]).unwrap();
    assert_eq!((&*config.client.read_level, config.unsupported_keys_line()), ("majority", None));
    assert!(load(&[], &["--role", "storage"]).unwrap_err().contains("belongs to no cluster"));
}

fn start_apart(dir: &Arc<TempDir>, etcd: &str) -> Node {
    std::fs::write(dir.path().join("c.yml"), clusters(etcd)).unwrap();
    Node::start_in(dir, &["--cores", "0,1", "-f", "c.yml"])
}

#[test]
#[ignore = "system"]
fn coordinators_write_to_storage_nodes_and_read_from_them() {
    let Some((etcd, specs)) = prepare() else { return };
    specs.iter().for_each(|spec| spec.configure("role: storage"));
    let mut storage = specs.each_ref().map(NodeSpec::start);
    let start = |name| start_apart(&Arc::new(TempDir::new(name)), &etcd.endpoints()[0]);
    let [writer, mut reader] = ["writer", "reader"].map(start);
    create(&mut writer.client(), &specs);
    let ready = r#"{"name":"default"}"#;
    reader.client().post_json("/api/v1/services/m3db/namespace/ready", ready).expect(200);
    let now = now_ms();
    write_until_accepted(&mut writer.client(), "first", now);
    assert_eq!(value(&mut reader.client(), "first", now), Some(1.0));
    let held = writer.metric("m3ring_series{namespace=\"default\"}");
    assert_eq!(held, 0.0);
    let mut client = storage[0].client();
    for response in [client.remote_write(&sample("x", now)), client.query("first", 0.0)] {
        assert!(response.expect(503).text().contains("this is a storage node"));
    }
    wait_until("the node has a quorum", || client.get("/ready").status == 200);
    describe_metric(&mut writer.client(), "described");
    wait_for_description(&mut reader.client(), "described");
    let delete = "/api/v1/admin/tsdb/delete_series";
    writer.client().post_form(delete, &[("match[]", "first")]).expect(204);
    assert_eq!(value(&mut reader.client(), "first", now), None);

    storage[1].kill();
    reader.kill();
    write_until_accepted(&mut writer.client(), "second", now);
    let reader = start_apart(reader.dir(), &etcd.endpoints()[0]);
    wait_until("the coordinator has a quorum", || reader.client().get("/ready").status == 200);
    assert_eq!(value(&mut reader.client(), "second", now), Some(1.0));
}

#[test]
#[ignore = "system"]
fn a_standalone_node_stays_so_with_the_file_of_a_coordinator() {
    let mut standalone = Node::start(&["--cores", "0"]);
    let now = now_ms();
    write_until_accepted(&mut standalone.client(), "kept", now);
    standalone.kill();
    let [unused] = free_ports();
    let again = start_apart(standalone.dir(), &format!("127.0.0.1:{unused}"));
    assert_eq!(value(&mut again.client(), "kept", now), Some(1.0));
    assert!(again.stderr().contains("coordinator.clusters has no effect"));
}

#[test]
#[ignore = "system"]
fn the_streaming_rate_limit_is_read_among_ignored_keys() {
    let file = "db: {bootstrap: {mode: x, peers: {other: 1, streamBytesPerSecondMax: 1MiB}}}";
    assert_eq!(load(&[file], &[]).unwrap().repair.rate_max, 1 << 20);
}
