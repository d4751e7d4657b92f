//! Runs the commands of the manual's page on scaling, in their order, on a node that has samples.

use super::machines::free_ports;
use super::value;
use crate::harness::{Client, PATIENCE, TempDir, now_ms, peer, program, until};
use serde_json::json;
use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};
use std::time::Duration;

const PAGE: &str = include_str!("../../../docs/scaling.md");

/// Leaves the directory of a standalone node with 100 series in `./a`.
const STANDALONE: &str = "
    m3ring --data-dir a --http.listen 127.0.0.1:7201 --metrics.listen 127.0.0.1:7203 &
    until curl -fs localhost:7201/ready; do sleep 0.1; done
    printf 'kept{n=\"%s\"} 1 %s\\n' $(seq -f \"%g $NOW_MS\" 100) |
        curl -fs localhost:7201/api/v1/import/prometheus --data-binary @-
    kill $!
    wait $!\n";
const END: &str = "echo 'the page has ended'\nread -r line\n";

fn blocks(language: &str) -> String {
    let fenced = PAGE.split("\n```").skip(1).step_by(2);
    let of_language = fenced.filter_map(|block| block.strip_prefix(language));
    of_language.flat_map(|block| [block, "\n"]).collect()
}

#[test]
fn the_commands_of_the_manual_grow_and_shrink_a_cluster() {
    let (Some(etcd), Some(_)) = (peer("etcd"), peer("curl")) else { return };
    let (dir, now) = (TempDir::new("scaling"), now_ms());
    let typed = regex::Regex::new(r"\b(23[78]\d|90\d0|7\d0[13])\b").unwrap();
    let mut ports = BTreeMap::new();
    let mut write = |name: &str, text: &str| {
        let text = typed.replace_all(text, |found: &regex::Captures<'_>| {
            ports.entry(found[0].to_owned()).or_insert_with(|| free_ports::<1>()[0]).to_string()
        });
        let path = dir.path().join(name);
        fs::write(&path, &*text).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
    };
    // The programs as they are installed, but on one CPU and on ports of this test.
    write("m3ring", "#!/bin/sh\nexec \"$PROGRAM\" \"$@\" --cores \"$CPU\"\n");
    write(
        "etcd",
        "#!/bin/sh\nclient=http://127.0.0.1:2379 member=http://127.0.0.1:2380\n\
         exec \"$ETCD\" \"$@\" --listen-client-urls $client --advertise-client-urls $client \
         --listen-peer-urls $member --initial-advertise-peer-urls $member \
         --initial-cluster default=$member 2>etcd.log\n",
    );
    write("n.yml", &blocks("yaml"));
    let start = "PATH=$PWD:$PATH\ntrap 'kill -9 $(jobs -p); wait' EXIT";
    write("page", &[start, STANDALONE, &blocks("bash"), END].concat());

    let output = dir.path().join("output");
    let file = fs::File::create(&output).unwrap();
    let mut bash = Command::new("timeout")
        .args([&(8 * PATIENCE).as_secs().to_string(), "bash", "-ev", "page"])
        .envs([("NOW_MS", now.to_string()), ("CPU", m3_io::runtime::affinity()[0].to_string())])
        .env("PROGRAM", program())
        .env("ETCD", etcd)
        .current_dir(dir.path())
        .stdin(Stdio::piped())
        .stdout(file.try_clone().unwrap())
        .stderr(file)
        .spawn()
        .unwrap();
    let output = || fs::read_to_string(&output).unwrap();
    while !output().contains("\nthe page has ended") {
        assert!(bash.try_wait().unwrap().is_none(), "{}", output());
        std::thread::sleep(Duration::from_millis(100));
    }
    println!("{}", output());
    // Node f was added last.
    let mut client = Client::new(SocketAddr::from(([127, 0, 0, 1], ports["7601"])));
    assert_eq!(value(&mut client, "count(kept)", now), Some(100.0));
    let status = until("all is well", PATIENCE, || {
        let status = client.get("/api/v1/status/cluster").expect(200).json()["data"].take();
        (status["moves"] == json!([]) && status["problems"] == json!([])).then_some(status)
    });
    let nodes = status["nodes"].as_array().unwrap();
    assert_eq!(nodes.iter().map(|node| &node["id"]).collect::<Vec<_>>(), ["a", "b", "f"]);
    assert!(nodes.iter().all(|node| node["shards"]["available"] == 1023), "{status}");
    drop(bash.stdin.take());
    bash.wait().unwrap();
}
