//! Mutual TLS between nodes, a password for etcd, and an etcd that has lost everything.

use super::machines::{NodeSpec, TestCluster, prepare};
use super::{rejection, sample, value};
use crate::harness::{
    Client, PATIENCE, TempDir, assert_contains, now_ms, parse_exposition, program, until,
    wait_until,
};
use m3_testing::etcd::Etcd;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use serde_json::json;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::process::{Command, Output};

const WEB: &str = "tls_cluster_config: {cert_file: n.pem, key_file: n.key, client_ca_file: ca.pem}";

type Authority = CertifiedIssuer<'static, KeyPair>;

fn authority() -> Authority {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

fn write(spec: &NodeSpec, name: &str, text: &str) {
    fs::write(spec.dir.path().join(name), text).unwrap();
}

fn certify(spec: &NodeSpec, signer: &Authority) {
    let key = KeyPair::generate().unwrap();
    let params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    write(spec, "n.pem", &params.signed_by(&key, signer).unwrap().pem());
    write(spec, "n.key", &key.serialize_pem());
}

/// Creates a namespace of which every node has every shard.
pub fn create(client: &mut Client, specs: &[NodeSpec]) {
    let hosts: Vec<_> = specs.iter().map(NodeSpec::host).collect();
    let create = json!({ "type": "cluster", "namespaceName": "default", "numShards": "16",
        "replicationFactor": hosts.len().to_string(), "hosts": hosts });
    client.post_json("/api/v1/database/create", &create.to_string()).expect(200);
}

pub fn write_until_accepted(client: &mut Client, name: &str, time_ms: i64) {
    let body = sample(name, time_ms);
    wait_until("a write is accepted", || client.remote_write(&body).status < 300);
}

/// Runs a command of the program with the configuration of a node.
pub fn command(spec: &NodeSpec, words: &[&str]) -> Output {
    let api = spec.api().to_string();
    let flags = ["-f", "n.yml", "-f", "more.yml", "--data-dir", "data", "--http.listen", &api];
    let mut command = Command::new(program());
    command.args(words).args(flags).env_clear().current_dir(spec.dir.path()).output().unwrap()
}

#[test]
#[ignore = "system"]
fn only_nodes_with_a_certificate_of_the_cluster_take_part() {
    let Some((_etcd, specs)) = prepare() else { return };
    let ours = authority();
    let other = authority();
    for (spec, signer) in specs.iter().zip([&ours, &ours, &other]) {
        spec.configure("web: {configFile: web.yml}");
        write(spec, "ca.pem", &ours.pem());
        write(spec, "web.yml", WEB);
        certify(spec, signer);
    }
    for (wrong, expected) in [
        (
            WEB.replace(", client_ca_file: ca.pem", ""),
            "needs cert_file, key_file, and client_ca_file",
        ),
        (WEB.replace('}', ", client_auth_type: NoClientCert}"), "always verify each other"),
    ] {
        write(&specs[0], "wrong.yml", &wrong);
        let rejected = rejection(&specs[0], &["--web.config.file", "wrong.yml"]);
        assert!(rejected.contains(expected), "{rejected}");
    }
    let [a, b, c] = specs.each_ref().map(NodeSpec::start);
    create(&mut a.client(), &specs);
    let now = now_ms();
    write_until_accepted(&mut a.client(), "secured", now);
    until("b finds it", PATIENCE, || value(&mut b.client(), "secured", now));
    let of_c = until("c has failed in both directions", PATIENCE, || {
        let metrics = parse_exposition(&c.metrics_text());
        let failed = |way| metrics[&format!("m3ring_link_failures_total{{direction=\"{way}\"}}")];
        (failed("in") > 1.0 && failed("out") > 1.0).then_some(metrics)
    });
    assert_eq!(of_c["m3ring_link_questions_received_total"], 0.0);
    assert_eq!(of_c["m3ring_links{direction=\"out\"}"], 0.0);
    assert!(c.client().remote_write(&sample("outside", now)).status >= 500);

    // Without a restart a certificate can be renewed, but TLS cannot be turned off.
    write(&specs[0], "web.yml", "{}");
    certify(&specs[2], &ours);
    write_until_accepted(&mut c.client(), "inside", now);
    a.wait_for_log("takes a restart");
}

#[test]
fn a_port_for_nodes_beyond_loopback_needs_tls_or_consent() {
    let dir = TempDir::new("peers");
    let file = "db: {listenAddress: '0.0.0.0:9000', discovery: {type: m3db_cluster, m3dbCluster: \
                {endpoints: ['127.0.0.1:1']}}}";
    fs::write(dir.path().join("n.yml"), file).unwrap();
    let run = |words: &str| {
        Command::new(program()).args(words.split(' ')).current_dir(dir.path()).output().unwrap()
    };

    let rejected = String::from_utf8(run("--check -f n.yml").stderr).unwrap();
    assert_contains(&rejected, &["m3ring cluster certificate", "allowPlaintext"]);
    assert!(run("--check -f n.yml --peers.allowPlaintext").status.success());

    let line = run("cluster certificate tls db1").stdout;
    fs::write(dir.path().join("web.yml"), &line).unwrap();
    assert!(run("--check -f n.yml --web.config.file web.yml").status.success());

    // A second certificate would cut the node off from the others.
    let key = dir.path().join("tls/cluster.key");
    let first = fs::read(&key).unwrap();
    assert_eq!(run("cluster certificate tls db1").stdout, line);
    assert_eq!(fs::read(&key).unwrap(), first);
    assert_eq!(fs::metadata(&key).unwrap().mode() & 0o007, 0, "others cannot read the key");

    fs::remove_file(key.with_extension("pem")).unwrap();
    assert!(!run("cluster certificate tls db1").status.success());
    assert_eq!(fs::read(&key).unwrap(), first);
}

#[test]
#[ignore = "system"]
fn a_remote_client_sets_a_cluster_up_once() {
    let Some(etcd) = Etcd::start("etcd") else { return };
    let spec = NodeSpec::new("a", &etcd);
    let node = spec.start();
    let remotely = |method, path: &str, body: &str| {
        let path = format!("/api/v1/services/m3db/{path}");
        let send = || {
            let proxy = [("X-Forwarded-For", "192.0.2.1")];
            Some(node.client().send(method, &path, &proxy, body.as_bytes()))
        };
        until("the node has joined", PATIENCE, || send().filter(|one| one.status < 500)).status
    };
    let init = json!({ "numShards": 4, "replicationFactor": 1, "instances": [spec.instance()] });
    let init = init.to_string();
    let namespace = |name: &str| {
        let retention = json!({ "retentionPeriodDuration": "48h", "blockSizeDuration": "2h" });
        json!({ "name": name, "options": { "retentionOptions": retention } }).to_string()
    };

    assert_eq!(remotely("POST", "placement/init", &init), 200);
    assert_eq!(remotely("POST", "namespace", &namespace("default")), 200);
    assert_eq!(remotely("POST", "namespace", &namespace("second")), 403);
    assert_eq!(remotely("DELETE", "placement", ""), 403);

    // Its nodes still have their samples.
    let forced = [("Force", "true")];
    node.client().send("DELETE", "/api/v1/services/m3db/placement", &forced, b"").expect(200);
    assert_eq!(remotely("POST", "placement/init", &init), 403);
}

#[test]
#[ignore = "system"]
fn a_running_cluster_turns_tls_on_node_by_node() {
    let Some(mut three) = TestCluster::start(3) else { return };
    let dir = TempDir::new("certificate");
    let made = Command::new(program()).args(["cluster", "certificate"]).arg(dir.path()).output();
    let web = String::from_utf8(made.unwrap().stdout).unwrap();

    let now = now_ms();
    for (round, is_optional) in [true, false].into_iter().enumerate() {
        for at in 0..3 {
            write(&three.specs[at], "web.yml", &web);
            three.specs[at].configure(&format!(
                "web: {{configFile: web.yml}}\npeers: {{allowPlaintext: {is_optional}}}"
            ));
            three.restart(&[at]);
            three.wait_until_ready(at);
            three.wait_until_linked();
            three.client(at).write(&format!("step_{round}_{at}"), &[(now, 1.0)]).expect(200);
        }
    }
    assert_eq!(value(&mut three.client(0), "count({__name__=~'step.*'})", now), Some(6.0));

    // Now a node without the certificate stays outside.
    three.specs[2].configure("{}");
    three.restart(&[2]);
    let failures = "m3ring_link_failures_total{direction=\"out\"}";
    wait_until("its links fail", || three.node(2).metric(failures) > 3.0);
    assert!(three.client(2).write("outside", &[(now, 1.0)]).status >= 500);
}

#[test]
#[ignore = "system"]
fn a_node_logs_in_to_etcd_and_shows_nobody_the_password() {
    let Some(etcd) = Etcd::start("etcd") else { return };
    for line in [
        "user add root:other",
        "user grant-role root root",
        "user add m3:sesame",
        "role add nodes",
        "role grant-permission nodes --prefix=true readwrite m3ring/",
        "user grant-role m3 nodes",
        "auth enable",
    ] {
        etcd.ctl(&line.split(' ').collect::<Vec<_>>());
    }

    let spec = NodeSpec::new("a", &etcd);
    spec.configure("db: {discovery: {m3dbCluster: {auth: {username: m3, passwordFile: word}}}}");
    let rejected = rejection(&spec, &["--cores", "0", "-f", "n.yml", "-f", "more.yml"]);
    assert!(rejected.contains("the login to etcd: cannot read word: No such"), "{rejected}");
    write(&spec, "word", "sesame\n");

    let node = spec.start();
    create(&mut node.client(), std::slice::from_ref(&spec));
    write_until_accepted(&mut node.client(), "x", now_ms());
    let shown = node.client().get("/api/v1/status/config").expect(200).text() + &node.stderr();
    assert!(shown.contains("passwordFile: word") && !shown.contains("sesame"), "{shown}");
}

#[test]
#[ignore = "system"]
fn an_empty_etcd_is_restored_from_a_node_that_runs() {
    let Some(mut three) = TestCluster::start(3) else { return };
    let now = now_ms();
    write_until_accepted(&mut three.client(0), "before", now);
    let path = "/api/v1/services/m3db/placement";
    let placement = three.client(0).get(path).expect(200).json();
    let restore = |three: &TestCluster| command(&three.specs[1], &["kv", "restore"]);
    until("the copy has the last placement", PATIENCE, || {
        let copy = fs::read(three.specs[1].dir.path().join("data/kv/cache.kv")).ok()?;
        let copy = String::from_utf8_lossy(&copy);
        (copy.matches("AVAILABLE").count() == 3 * 64 && copy.contains("READY")).then_some(())
    });
    let needless = restore(&three);
    assert!(!needless.status.success());
    assert!(String::from_utf8_lossy(&needless.stderr).contains("nothing was changed"));

    three.etcd.kill(0);
    three.etcd.wipe(0);
    three.etcd.restart(0);
    let create = |client: &mut Client| {
        let body = r#"{"namespaceName":"second","retentionTime":"24h"}"#;
        client.post_json("/api/v1/database/create", body)
    };
    wait_until("a change is rejected with the remedy", || {
        create(&mut three.client(0)).expect(503).text().contains("m3ring kv restore")
    });
    write_until_accepted(&mut three.client(2), "meanwhile", now);
    let restored = restore(&three);
    assert!(restored.status.success(), "{restored:?}");
    for node in three.nodes.iter().flatten() {
        wait_until("etcd is followed again", || node.metric("m3ring_etcd_stale_seconds") == 0.0);
    }
    assert_eq!(three.client(2).get(path).expect(200).json(), placement);
    let both = "count({__name__=~\"before|meanwhile\"})";
    assert_eq!(value(&mut three.client(1), both, now), Some(2.0));
    create(&mut three.client(0)).expect(200);
    let ready = r#"{"name":"second"}"#;
    three.client(1).post_json("/api/v1/services/m3db/namespace/ready", ready).expect(200);
}
