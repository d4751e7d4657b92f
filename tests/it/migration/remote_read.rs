//! `m3ring import remote-read`, from a real Prometheus and from a node with authentication.

use super::{command, run};
use crate::harness::{Node, Random, TempDir, assert_contains, now_ms, peer};
use crate::prometheus::{Prometheus, free_addr};
use crate::sites::compare::read_all;
use crate::sites::workload::{ALL_METRICS, BASIC_METRICS, Workload, bodies, write};
use m3_metric::STALE_NAN_BITS;
use sha2::{Digest, Sha256};

#[test]
fn every_sample_of_a_real_prometheus_is_imported() {
    let Some(program) = peer("prometheus") else { return };
    let random = &mut Random::new("every_sample_of_a_real_prometheus_is_imported");
    let flags = ["--web.enable-remote-write-receiver", "--enable-feature=native-histograms"];
    let address = free_addr();
    let mut prometheus = Prometheus::run_with(&program, address, "{}", &flags);
    // Samples are on the boundaries of the ranges.
    let end_ms = now_ms() / 60_000 * 60_000;
    let mut workload = Workload::new(&BASIC_METRICS, &["eu", "us"], random);
    let [reference, node] = [(); 2].map(|()| Node::start(&["--cores", "0"]));
    // Prometheus needs the stale markers and histograms of a series in order.
    for back in (0..20).rev() {
        let mut client = reference.client();
        let times = [end_ms - back * 15_000];
        let mut scrape = workload.scrape(times);
        for one in scrape.iter_mut().filter(|_| back == 9) {
            one.points = vec![(times[0], f64::from_bits(STALE_NAN_BITS))];
            one.histograms = vec![];
        }
        for body in bodies(&scrape) {
            let headers = [("Content-Encoding", "snappy")];
            prometheus.client.send("POST", "/api/v1/write", &headers, &body).expect(204);
            client.remote_write(&body).expect(200);
        }
    }
    let expected = read_all(&mut reference.client(), &[]).unwrap();

    let url = format!("http://{address}");
    let start = (end_ms / 1000 - 900).to_string();
    let (code, text) = run(&node, &["import", "remote-read", &url]);
    assert_eq!(code, Some(1), "{text}");
    assert_contains(&text, &["name a time with --start"]);
    let (code, text) =
        run(&node, &["import", "remote-read", &url, "--start", &start, "--step", "1m"]);
    assert_eq!(code, Some(0), "{text}");
    assert_contains(&text, &[&format!("{0} samples read, {0} stored", expected.len())]);
    assert!(read_all(&mut node.client(), &[]).unwrap() == expected);
}

#[test]
fn the_source_gets_its_own_credentials_and_not_those_of_the_node() {
    let random = &mut Random::new("the_source_gets_its_own_credentials_and_not_those_of_the_node");
    let dir = TempDir::new("source");
    let mut source = Node::start(&["--cores", "0"]);
    let history = Workload::new(&ALL_METRICS, &["eu", "us"], random).history(now_ms());
    write(&mut source.client(), &history);
    let mut expected = read_all(&mut source.client(), &[]).unwrap();
    expected.retain(|(labels, _), _| labels.get("dc") == Some("eu"));
    let hash: String = Sha256::digest("secret").iter().map(|byte| format!("{byte:02x}")).collect();
    let file = dir.path().join("web.yml");
    std::fs::write(
        &file,
        format!("users: {{reader: {{rights: [read], tokens: ['sha256:{hash}']}}}}"),
    )
    .unwrap();
    source.restart(&["--cores", "0", "--web.config.file", file.to_str().unwrap()]);

    let node = Node::start(&["--cores", "0"]);
    let url = format!("http://{}", source.api);
    let start = (now_ms() / 1000 - 3600).to_string();
    let import = |variable| {
        let args = ["import", "remote-read", &url, "--start", &start, "--match", "{dc='eu'}"];
        let output = command(&node, &args).env(variable, "secret").output().unwrap();
        (output.status.code(), String::from_utf8(output.stderr).unwrap())
    };
    let (code, text) = import("M3RING_TOKEN");
    assert_eq!(code, Some(1), "{text}");
    assert_contains(&text, &["it responds 401", "M3RING_SOURCE_TOKEN"]);
    let (code, text) = import("M3RING_SOURCE_TOKEN");
    assert_eq!(code, Some(0), "{text}");
    assert!(read_all(&mut node.client(), &[]).unwrap() == expected);
}
