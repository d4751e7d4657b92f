//! Runs the commands of the manual's pages on scaling and on aggregators, in their order.

use super::machines::free_ports;
use super::value;
use crate::harness::{
    Client, PATIENCE, TempDir, now_ms, path_with, peer, program, until, write_body,
};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const SCALING: &str = include_str!("../../../docs/scaling.md");
const AGGREGATORS: &str = include_str!("../../../docs/aggregators.md");

/// Leaves the directory of a standalone node with 100 series in `./a`.
const STANDALONE: &str = "
    m3ring --data-dir a --http.listen 127.0.0.1:7201 --metrics.listen 127.0.0.1:7203 &
    until curl -fs localhost:7201/ready; do sleep 0.1; done
    printf 'kept{n=\"%s\"} 1 %s\\n' $(seq -f \"%g $NOW_MS\" 100) |
        curl -fs localhost:7201/api/v1/import/prometheus --data-binary @-
    kill $!
    wait $!\n";
/// Starts an empty cluster of one node, which downsamples every series to one second.
const CLUSTER: &str = r#"
    etcd --data-dir ./e &
    m3ring -f n.yml &
    m3ring placement init a=127.0.0.1:9000 --replicas 1 -f n.yml
    curl -fs localhost:7201/api/v1/services/m3db/namespace -d '{"name":"seconds","options":{
        "retentionOptions":{"retentionPeriodDuration":"48h","blockSizeDuration":"2h",
        "bufferPastDuration":"10m","bufferFutureDuration":"2m"},
        "aggregationOptions":{"aggregations":[{"aggregated":true,
        "attributes":{"resolutionDuration":"1s","downsampleOptions":{"all":true}}}]}}}'
"#;
const END: &str = "echo 'the page has ended'\nread -r line\n";

fn blocks(page: &str, language: &str) -> String {
    let fenced = page.split("\n```").skip(1).step_by(2);
    let of_language = fenced.filter_map(|block| block.strip_prefix(language));
    of_language.flat_map(|block| [block, "\n"]).collect()
}

/// A shell that runs the commands of a page, and stops its programs when this is dropped.
struct Reader {
    bash: Child,
    dir: TempDir,
    /// The ports that stand in for those of the page.
    ports: BTreeMap<String, u16>,
}

impl Reader {
    /// Runs `setup`, and then the commands of `page`. `None` if a program is missing.
    fn start(setup: &str, page: &str, now: i64) -> Option<Self> {
        let dir = TempDir::new("page");
        let etcd = peer("etcd")?;
        let path = path_with(&["curl"], &dir)?;
        let typed = regex::Regex::new(r"\b(23[78]\d|90\d0|7\d0[13]|6001)\b").unwrap();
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
        write("n.yml", &blocks(SCALING, "yaml"));
        let start = "PATH=$PWD:$PATH\ntrap 'kill -9 $(jobs -p); wait' EXIT";
        write("page", &[start, setup, &blocks(page, "bash"), END].concat());

        let file = fs::File::create(dir.path().join("output")).unwrap();
        let bash = Command::new("timeout")
            .args([&(8 * PATIENCE).as_secs().to_string(), "bash", "-ev", "page"])
            .envs([("NOW_MS", now.to_string()), ("CPU", m3_io::runtime::affinity()[0].to_string())])
            .env("PROGRAM", program())
            .env("ETCD", etcd)
            .env("PATH", path)
            .current_dir(dir.path())
            .stdin(Stdio::piped())
            .stdout(file.try_clone().unwrap())
            .stderr(file)
            .spawn()
            .unwrap();
        Some(Self { bash, dir, ports })
    }

    /// Waits until a line of the output begins with `text`, and calls `meanwhile` repeatedly.
    fn wait_for(&mut self, text: &str, mut meanwhile: impl FnMut()) -> String {
        loop {
            let output = fs::read_to_string(self.dir.path().join("output")).unwrap();
            if output.lines().any(|line| line.starts_with(text)) {
                return output;
            }
            assert!(self.bash.try_wait().unwrap().is_none(), "{output}");
            meanwhile();
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    fn client(&self, typed_port: &str) -> Client {
        Client::new(SocketAddr::from(([127, 0, 0, 1], self.ports[typed_port])))
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        drop(self.bash.stdin.take());
        self.bash.wait().unwrap();
    }
}

#[test]
#[ignore = "system"]
fn the_commands_of_the_manual_grow_and_shrink_a_cluster() {
    let now = now_ms();
    let Some(mut reader) = Reader::start(STANDALONE, SCALING, now) else { return };
    println!("{}", reader.wait_for("the page has ended", || {}));

    // Node f was added last.
    let mut client = reader.client("7601");
    assert_eq!(value(&mut client, "count(kept)", now), Some(100.0));

    let status = until("all is well", PATIENCE, || {
        let status = client.get("/api/v1/status/cluster").expect(200).json()["data"].take();
        (status["moves"] == json!([]) && status["problems"] == json!([])).then_some(status)
    });
    let nodes = status["nodes"].as_array().unwrap();
    assert_eq!(nodes.iter().map(|node| &node["id"]).collect::<Vec<_>>(), ["a", "b", "f"]);
    assert!(nodes.iter().all(|node| node["shards"]["available"] == 1023), "{status}");
}

#[test]
#[ignore = "long"]
fn the_commands_of_the_manual_run_a_tier_that_loses_no_window() {
    let Some(mut reader) = Reader::start(CLUSTER, AGGREGATORS, now_ms()) else { return };
    reader.wait_for("the aggregators will compute the windows from now on", || {});

    let mut client = reader.client("7201");
    let mut seconds = BTreeSet::new();
    let output = reader.wait_for("the page has ended", || {
        let now = now_ms();
        let body = write_body(&[(&[("__name__", "tick")], &[(now, 1.0)])]);
        until("the write is accepted", PATIENCE, || {
            (client.remote_write(&body).status == 200).then_some(())
        });
        seconds.insert(now / 1000);
    });
    println!("{output}");

    for line in [
        "then their other replicas: 511 more moves",
        "j is no longer in the placement and can be stopped",
        "g is no longer in the placement and can be stopped",
        "h is no longer in the placement and can be stopped",
        "the tier is deleted, and its aggregators can be stopped",
    ] {
        assert!(output.contains(line), "{line}");
    }

    let headers = [("M3-Metrics-Type", "aggregated"), ("M3-Storage-Policy", "1s:48h")];
    let mut shown = BTreeSet::new();
    until("every second has its window", PATIENCE, || {
        let response = client.send("GET", "/api/v1/query?query=tick%5B1h%5D", &headers, &[]).json();
        let values = response["data"]["result"][0]["values"].as_array()?;
        // A window's value has the time of its end.
        let stored = values.iter().map(|sample| sample[0].as_f64().unwrap() as i64 - 1);
        let wrong = &stored.collect::<BTreeSet<_>>() ^ &seconds;
        if wrong != shown {
            println!("missing or extra windows: {wrong:?}");
            shown = wrong;
        }
        shown.is_empty().then_some(())
    });
}
