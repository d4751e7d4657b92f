//! Several nodes over a real etcd: what a user sees of them while nodes and etcd come and go.
//!
//! `M3RING_CLUSTER_KILLS` sets the number of kills under writes (default 3, each node once). Each
//! test prints its figures.

mod anti_entropy;
mod candidates;
mod conflicts;
mod election;
pub mod faults;
mod found;
mod freeing;
mod losses;
mod m3msg;
pub mod machines;
mod mistakes;
pub mod moves;
mod operator;
pub mod placement_commands;
mod readiness;
mod restores;
mod roles;
mod scaling_page;
mod security;
mod stalls;
mod statsd;
mod status;
mod tier;
mod turns;
pub mod windows;
mod workers;

use crate::harness::{
    Client, Node, PATIENCE, Random, TempDir, assert_contains, now_ms, path_with, peer, program,
    setting, signal, until, varied_body, wait_until, write_body,
};
use crate::ledger::{Ledger, Progress, Writer, WriterStats};
use m3_testing::etcd::Etcd;
use machines::{NodeSpec, TestCluster, free_ports, prepare};
use security::write_until_accepted;
use serde_json::{Value as Json, json};
use std::net::SocketAddr;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Connections that write at the same time.
const WRITERS: u32 = 2;
/// How long a request may be rejected while one of three nodes is down: until the others notice.
const REJECTED_MAX: Duration = Duration::from_secs(5);

/// The manual's page on clusters, whose commands these tests run.
const PAGE: &str = include_str!("../../docs/cluster.md");

/// The code blocks of [`PAGE`] in this language.
fn blocks(language: &str) -> Vec<&'static str> {
    let fenced = PAGE.split("\n```").skip(1).step_by(2);
    fenced.filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n')).collect()
}

#[test]
fn the_commands_of_the_manual_set_up_a_cluster() {
    let dir = TempDir::new("typed");
    let (Some(etcd), Some(path)) = (peer("etcd"), path_with(&["curl"], &dir)) else { return };
    let ports: [u16; 11] = free_ports();
    let typed = ["2379", "9000", "9010", "9020", "7201", "7301", "7401", "7203", "7303", "7403"];
    let free = |text: &str| {
        // A free port may look like one that is still to be replaced.
        let mark = |at: usize| format!("<{at}>");
        let marked = typed.iter().enumerate();
        let text = marked.fold(text.to_owned(), |text, (at, typed)| text.replace(typed, &mark(at)));
        let each = ports.iter().enumerate();
        each.fold(text, |text, (at, port)| text.replace(&mark(at), &port.to_string()))
    };

    let [start, create, status, ..] = blocks("bash")[..] else { panic!("commands are missing") };
    std::fs::write(dir.path().join("n.yml"), free(blocks("yaml")[0])).unwrap();

    // The programs as they are installed, but on ports of this test.
    let [client, member] = [ports[0], ports[10]].map(|port| format!("http://127.0.0.1:{port}"));
    let args = format!(
        "--listen-client-urls {client} --advertise-client-urls {client} --listen-peer-urls {member} \
         --initial-advertise-peer-urls {member} --initial-cluster default={member}"
    );
    let wait =
        format!("until curl -s localhost:{}/health >/dev/null; do sleep 0.1; done\n", ports[4]);
    let wait_b = wait.replace(&ports[4].to_string(), &ports[5].to_string());

    let script = format!(
        "trap 'kill -9 $(jobs -p); wait' EXIT\netcd() {{ exec {} \"$@\" {args}; }}\n\
         m3ring() {{ exec {} \"$@\" --cores {}; }}\n{}\n{wait}{wait_b}{}\n({status}); read -r line\n",
        etcd.display(),
        program(),
        m3_io::runtime::affinity()[0],
        free(start),
        free(create),
    );

    let mut bash = Command::new("bash")
        .args(["-c", &script])
        .env("PATH", path)
        .current_dir(dir.path())
        .stdin(std::process::Stdio::piped())
        .stdout(std::fs::File::create(dir.path().join("stdout")).unwrap())
        .stderr(std::fs::File::create(dir.path().join("stderr")).unwrap())
        .spawn()
        .unwrap();

    let stderr = || std::fs::read_to_string(dir.path().join("stderr")).unwrap();
    let stdout = || std::fs::read_to_string(dir.path().join("stdout")).unwrap();
    let is_ready = || stdout().split_once("\"ready\":true")?.1.contains("VERSION").then_some(());
    let begun = Instant::now();
    while is_ready().is_none() && begun.elapsed() < PATIENCE {
        assert!(bash.try_wait().unwrap().is_none(), "{}\n{}", stdout(), stderr());
        std::thread::sleep(Duration::from_millis(20));
    }

    assert!(is_ready().is_some(), "{}\n{}", stdout(), stderr());
    let api = |at: usize| Client::new(SocketAddr::from(([127, 0, 0, 1], ports[4 + at])));
    write_and_find([0, 1, 2].map(api));
    println!("the commands took {:?}", begun.elapsed());
    drop(bash.stdin.take());
    bash.wait().unwrap();
}

/// The metrics of a node in a cluster; `None` if there is no etcd.
pub fn metrics_text() -> Option<String> {
    TestCluster::start(3)?.nodes[0].as_ref().map(Node::metrics_text)
}

/// The value of an instant query that has one result; `None` without a result.
fn value(client: &mut Client, query: &str, time_ms: i64) -> Option<f64> {
    let response = client.instant(query, time_ms);
    let results = response["data"]["result"].as_array().unwrap().clone();
    assert!(results.len() < 2, "{response}");
    results.first()?["value"][1].as_str()?.parse().ok()
}

/// A sample written at one node is found at each other at once.
fn write_and_find(mut clients: [Client; 3]) {
    let now = now_ms();
    for at in 0..3 {
        let writer = at.to_string();
        let labels = [("__name__", "found"), ("writer", &*writer)];
        let response =
            clients[at].remote_write(&varied_body(&labels, "number", 0..50, &[(now, 1.5)]));
        assert!(response.status < 300, "{} {}", response.status, response.text());

        for reader in &mut clients {
            let sum = value(reader, &format!("sum(found{{writer=\"{writer}\"}})"), now);
            assert_eq!(sum, Some(75.0), "written at {writer}");
            let count = value(reader, "count(found)", now);
            assert_eq!(count, Some(50.0 * (at + 1) as f64));
        }
    }
}

#[test]
#[ignore = "long"]
fn ready_waits_for_a_placement_that_the_node_has_not_heard_of() {
    let Some((etcd, specs)) = prepare() else { return };
    let nodes = specs.each_ref().map(|spec| Some(spec.start()));
    let three = TestCluster { etcd, specs, nodes };
    let late = three.node(1).pid();
    let mut client = three.client(1);
    client.get("/health").expect(200);

    // The node gets the request and the news of etcd at the same moment.
    signal(late, "STOP");
    three.create_database(3);

    let body = r#"{"name":"default"}"#;
    let request = format!(
        "POST /api/v1/services/m3db/namespace/ready HTTP/1.1\r\nHost: localhost\r\n\
         Content-Length: {}\r\n\r\n{body}",
        body.len()
    );
    client.write_raw(request.as_bytes()).unwrap();
    signal(late, "CONT");
    client.read_response(false).unwrap().expect(200);
}

#[test]
#[ignore = "system"]
fn a_sample_is_found_at_every_node_with_one_two_and_three_replicas() {
    for replicas in 1..=3 {
        let Some(three) = TestCluster::start(replicas) else { return };
        write_and_find([0, 1, 2].map(|at| three.client(at)));
        let series = |node: &Node| node.metric("m3ring_series{namespace=\"default\"}");
        let held = until("the replica that no write waits for has its part", PATIENCE, || {
            let held: Vec<f64> = three.nodes.iter().flatten().map(series).collect();
            (held.iter().sum::<f64>() >= 150.0 * f64::from(replicas)).then_some(held)
        });
        println!("{replicas} replicas of 150 series: the nodes have {held:?}");
        assert_eq!(held.iter().sum::<f64>(), 150.0 * f64::from(replicas));
    }
}

/// Every node dies under writes and comes back, again and again.
#[test]
#[ignore = "system"]
fn no_write_is_lost_while_each_node_is_killed() {
    let kills = setting("M3RING_CLUSTER_KILLS", 3) as usize;
    let mut random = Random::new("cluster_kills");
    let Some((etcd, specs)) = prepare() else { return };
    let mut three = TestCluster::start_with_cold_writes(etcd, specs);
    let apis: Vec<_> = three.specs.iter().map(NodeSpec::api).collect();
    let mut ledger = Ledger::default();
    let mut writers: Vec<Writer> = (0..WRITERS).map(|id| Writer::new(id, &mut random)).collect();
    let mut total = WriterStats::default();

    for round in 0..kills {
        let victim = round % 3;
        let generation = round as u32;
        let what = format!("round {round}, node {} was killed", three.specs[victim].id);
        let stop = AtomicBool::new(false);
        let progress = Progress::of(&mut writers);

        let sent: Vec<WriterStats> = std::thread::scope(|scope| {
            let apis = &apis;
            let stop = &stop;
            let running: Vec<_> = writers
                .iter_mut()
                .map(|one| scope.spawn(move || one.run_among(apis, generation, REJECTED_MAX, stop)))
                .collect();
            progress.run_for(Duration::from_millis(200 + random.below(300)));
            three.kill(victim);
            std::thread::sleep(Duration::from_millis(500 + random.below(500)));
            three.revive(victim);
            std::thread::sleep(Duration::from_millis(300));
            stop.store(true, Ordering::Relaxed);
            running.into_iter().map(|one| one.join().unwrap()).collect()
        });

        for sent in sent {
            total.acked += sent.acked;
            total.retried += sent.retried;
            total.longest = total.longest.max(sent.longest);
        }

        ledger.add(&mut writers);
        let all = (0..=generation).collect();
        for at in 0..3 {
            ledger.check(&mut three.client(at), &all, &format!("{what}, queried {at}"));
        }

        three.wait_until_linked();
        // Whoever is down, the others have everything.
        let down = (victim + 1) % 3;
        three.kill(down);
        for at in (0..3).filter(|at| *at != down) {
            let case = format!("{what}, {down} is down, queried {at}");
            ledger.check(&mut three.client(at), &all, &case);
            ledger.check_found(&mut three.client(at), 1 + ledger.series() / 50, &what);
        }

        three.revive(down);
        three.wait_until_linked();
    }

    println!(
        "{kills} kills: {} requests acknowledged, {} at the second node, the longest after {:?}; {} \
         samples of {} series are there",
        total.acked,
        total.retried,
        total.longest,
        ledger.acked(),
        ledger.series()
    );
    assert!(ledger.acked() > 100 * kills as u64, "there was load");
}

fn sample(name: &str, time_ms: i64) -> Vec<u8> {
    write_body(&[(&[("__name__", name)], &[(time_ms, 1.0)])])
}

#[test]
#[ignore = "system"]
fn requests_without_a_quorum_are_rejected_or_warn() {
    let Some(mut three) = TestCluster::start(3) else { return };
    let now = now_ms();
    assert!(three.client(0).remote_write(&sample("before", now)).status < 300);
    three.kill(1);
    three.kill(2);
    let mut client = three.client(0);
    let begun = Instant::now();
    let rejected = client.remote_write(&sample("minority", now));
    println!("one of three rejects a write after {:?}: {}", begun.elapsed(), rejected.text());
    assert!(rejected.status >= 500, "{} {}", rejected.status, rejected.text());
    assert!(rejected.text().contains("consistency level majority"), "{}", rejected.text());

    let query_at = |client: &mut Client, level: &str| {
        let path = format!("/api/v1/query?query=before&time={}", now as f64 / 1e3);
        client.send("GET", &path, &[("M3-Read-Consistency-Level", level)], b"")
    };
    let unstrict = query_at(&mut client, "unstrict_majority").expect(200);
    assert_eq!(unstrict.header("m3-results-limited"), Some("read_consistency_not_met"));
    assert!(!unstrict.json()["warnings"].as_array().unwrap().is_empty(), "{}", unstrict.text());
    let page = client.get("/federate?match%5B%5D=before").expect(200);
    assert_eq!(page.header("m3-results-limited"), Some("read_consistency_not_met"));
    let one = query_at(&mut client, "one").expect(200);
    assert_eq!(one.header("m3-results-limited"), None);
    assert_eq!(one.json()["data"]["result"].as_array().unwrap().len(), 1);
    let strict = query_at(&mut client, "majority");
    assert!(strict.status >= 500, "{} {}", strict.status, strict.text());
    assert!(strict.text().contains("unable to satisfy consistency requirements"));

    // The second node is enough for everything.
    three.revive(1);
    write_until_accepted(&mut client, "together", now);
    let found = query_at(&mut client, "majority").expect(200);
    assert_eq!(found.header("m3-results-limited"), None);
}

#[test]
#[ignore = "long"]
fn levels_can_be_set_at_run_time() {
    let Some(mut three) = TestCluster::start(3) else { return };
    let set = |client: &mut Client, value: &str| {
        let key = "m3db.client.write-consistency-level";
        let body = json!({ "key": key, "value": { "value": value }, "commit": true });
        client.post_json("/api/v1/kvstore", &body.to_string())
    };
    assert_eq!(set(&mut three.client(0), "some").status, 400);

    set(&mut three.client(0), "all").expect(200);
    three.kill(2);

    let mut client = three.client(1);
    let rejected = until("another node hears of it, too", PATIENCE, || {
        Some(client.remote_write(&sample("x", now_ms()))).filter(|response| response.status >= 300)
    });
    assert!(rejected.text().contains("consistency level all"), "{}", rejected.text());

    set(&mut client, "one").expect(200);
    assert!(client.remote_write(&sample("x", now_ms())).status < 300);
}

#[test]
#[ignore = "system"]
fn reads_and_writes_go_on_without_etcd() {
    let Some(mut three) = TestCluster::start(3) else { return };
    let now = now_ms();
    three.etcd.kill(0);
    write_and_find([0, 1, 2].map(|at| three.client(at)));
    let rejected =
        three.client(0).send("DELETE", "/api/v1/services/m3db/namespace/default", &[], b"");
    assert_eq!(rejected.status, 503, "{}", rejected.text());
    assert!(rejected.text().contains(&three.etcd.endpoints()[0]), "{}", rejected.text());

    // All nodes start without it.
    for at in 0..3 {
        three.kill(at);
    }
    let begun = Instant::now();
    for at in 0..3 {
        three.revive(at);
    }
    println!("three nodes started without etcd in {:?}", begun.elapsed());
    wait_until("writes are accepted", || {
        three.client(1).write("later", &[(now, 1.0)]).status < 300
    });
    assert_eq!(value(&mut three.client(2), "count(found)", now_ms()), Some(150.0));

    three.etcd.restart(0);
    let create = |client: &mut Client| {
        let body = r#"{"namespaceName":"second","retentionTime":"24h"}"#;
        client.post_json("/api/v1/database/create", body).status
    };
    wait_until("etcd is followed again", || create(&mut three.client(0)) != 503);
    wait_until("all nodes hear of it", || {
        let path = "/api/v1/services/m3db/namespace";
        let names = |at| three.client(at).get(path).json()["registry"]["namespaces"].clone();
        (0..3).all(|at| names(at)["second"].is_object())
    });
}

/// Asserts that a node is healthy, but fails `/ready` and writes with this reason.
fn assert_unready(client: &mut Client, reason: &str) {
    client.get("/health").expect(200);
    for response in [client.get("/ready"), client.remote_write(&sample("x", now_ms()))] {
        assert_contains(&response.expect(503).text(), &[reason]);
    }
}

#[test]
#[ignore = "system"]
fn a_node_without_a_placement_is_unready_and_reports_why() {
    let Some(etcd) = Etcd::start("etcd") else { return };
    let spec = NodeSpec::new("a", &etcd);
    let node = spec.start();
    let mut client = node.client();
    assert_unready(&mut client, "placement does not exist");

    let create = json!({ "type": "cluster", "namespaceName": "default", "replicationFactor": "1",
        "hosts": [spec.host()] });
    client.post_json("/api/v1/database/create", &create.to_string()).expect(200);
    wait_until("the node is ready", || client.get("/ready").status == 200);
    assert!(client.remote_write(&sample("x", now_ms())).status < 300);
}

#[test]
#[ignore = "system"]
fn a_node_that_never_reached_etcd_is_unready_and_reports_why() {
    let Some(mut etcd) = Etcd::start("etcd") else { return };
    let spec = NodeSpec::new("a", &etcd);
    etcd.kill(0);
    let node = spec.start();
    let mut client = node.client();
    assert_unready(&mut client, &etcd.endpoints()[0]);

    etcd.restart(0);
    wait_until("the node has heard of its cluster", || {
        client.get("/ready").text().contains("placement does not exist")
    });
}

/// The text of a node that must not start.
fn rejection(spec: &NodeSpec, args: &[&str]) -> String {
    let rejected = Node::try_start_in(&spec.dir, args).expect_err("it must not start");
    rejected.stderr
}

#[test]
#[ignore = "system"]
fn a_directory_belongs_to_one_node_of_one_cluster() {
    let (Some(etcd), Some(other)) = (Etcd::start("etcd"), Etcd::start("etcd")) else { return };
    let spec = NodeSpec::new("a", &etcd);
    let mut node = spec.start();
    wait_until("the node has heard of its cluster", || {
        node.client().get("/ready").text().contains("placement")
    });
    node.terminate();
    let standalone = rejection(&spec, &["--cores", "0"]);
    assert!(standalone.contains("node \"a\" of a cluster"), "{standalone}");
    let args = ["--cores", "0", "-f", "n.yml", "-f", "more.yml"];
    spec.configure("db: {hostID: {value: b}}");
    let renamed = rejection(&spec, &args);
    assert!(renamed.contains("that of node \"a\", and this node is \"b\""), "{renamed}");
    spec.configure(&format!(
        "db: {{discovery: {{m3dbCluster: {{endpoints: ['{}']}}}}}}",
        other.endpoints()[0]
    ));
    // The other etcd is a cluster as soon as a node has been there.
    let stranger = NodeSpec::new("x", &other);
    let stranger = stranger.start();
    wait_until("there is another cluster", || {
        stranger.client().get("/ready").text().contains("placement")
    });
    let strange = rejection(&spec, &args);
    assert!(strange.contains("belongs to the cluster"), "{strange}");

    let standalone = Node::start(&["--cores", "0"]);
    assert!(standalone.client().remote_write(&sample("x", now_ms())).status < 300);
    let dir = std::sync::Arc::clone(standalone.dir());
    drop(standalone);
    std::fs::copy(spec.dir.path().join("n.yml"), dir.path().join("n.yml")).unwrap();
    let taken = Node::try_start_in(&dir, &["--cores", "0", "-f", "n.yml"]).unwrap_err().stderr;
    assert!(taken.contains("samples of a standalone node"), "{taken}");
}

#[test]
#[ignore = "system"]
fn a_node_without_its_samples_is_not_read() {
    let Some(mut three) = TestCluster::start(3) else { return };
    write_and_find([0, 1, 2].map(|at| three.client(at)));

    let now = now_ms();
    three.kill(1);
    three.specs[1].wipe();
    three.revive(1);
    mistakes::until_unready(&three.specs[1], "lost samples");
    three.node(1).wait_for_log("lost samples");

    for at in 0..3 {
        for level in ["one", "majority"] {
            let path = format!("/api/v1/query?query=count(found)&time={}", now as f64 / 1e3);
            let header = [("M3-Read-Consistency-Level", level)];
            let response = three.client(at).send("GET", &path, &header, b"").expect(200).json();
            let found: &Json = &response["data"]["result"][0]["value"][1];
            assert_eq!(found, "150", "queried {at} at {level}: {response}");
        }
    }

    // It counts for writes.
    three.kill(2);
    wait_until("writes are accepted", || three.client(0).write("x", &[(now, 1.0)]).status < 300);
}
