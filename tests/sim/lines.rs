//! Carbon and StatsD at the simulated node: what rules make of a path, and metrics whose senders
//! reach different cores.

use m3_formats::carbon::rules::RuleDocument;
use m3_io::net::{Options, TcpStream, UdpSocket};
use m3_io::time;
use m3_sim::client::Client;
use m3_sim::session::Session;
use std::net::SocketAddr;
use std::time::Duration;

const CARBON: &str = "127.0.0.1:7204";
const STATSD: &str = "127.0.0.1:8125";
/// Senders of StatsD, each with a port of its own.
const SENDERS: u32 = 7;

fn addr(text: &str) -> SocketAddr {
    text.parse().expect("an address")
}

fn rules() -> Vec<RuleDocument> {
    let policies = r#"[{"resolution": "10s", "retention": "2d"}]"#;
    let max = format!(
        r#"{{"contains": "max", "aggregation": {{"type": "max"}}, "policies": {policies}}}"#
    );
    let raw = format!(
        r#"{{"pattern": "^raw\\.", "aggregation": {{"enabled": false}}, "policies": {policies}}}"#
    );
    let mean = format!(r#"{{"policies": {policies}}}"#);
    [max, raw, mean].iter().map(|rule| serde_json::from_str(rule).expect("a rule")).collect()
}

/// The samples of the only series of `query`, as (seconds, value).
async fn stored(client: &mut Client, kind: &str, query: &str, second: i64) -> Vec<(i64, f64)> {
    let query: String = query.bytes().map(|byte| format!("%{byte:02X}")).collect();
    let path = format!("/api/v1/query?query={query}&time={second}");
    let mut headers = vec![("M3-Metrics-Type", kind)];
    headers.extend((kind == "aggregated").then_some(("M3-Storage-Policy", "10s:2d")));
    let response = client.send("GET", &path, &headers, b"").await.expect("a response");
    response.assert_status(200);

    let json = response.json();
    let series = json["data"]["result"].as_array().expect("a list");
    assert!(series.len() <= 1, "{json}");
    series.first().map(|series| m3_sim::windows::samples(series, 0)).unwrap_or_default()
}

async fn script(mut client: Client) {
    let body = r#"{"name":"agg","options":{"retentionOptions":{"retentionPeriodDuration":"48h",
        "blockSizeDuration":"2h","bufferFutureDuration":"2m","bufferPastDuration":"10m"},
        "indexOptions":{"enabled":true,"blockSizeDuration":"2h"},"aggregationOptions":{
        "aggregations":[{"aggregated":true,"attributes":{"resolutionDuration":"10s",
        "downsampleOptions":{"all":false}}}]}}}"#;
    let path = "/api/v1/services/m3db/namespace";
    client.post(path, body.as_bytes()).await.expect("a response").assert_status(200);

    let begin = (time::wall_ns() / 10_000_000_000 + 1) * 10;
    let left = begin * 1_000_000_000 - time::wall_ns();
    time::sleep(Duration::from_nanos(left.unsigned_abs())).await;
    let mut lines = String::new();
    for (path, value, second) in [
        ("a.load", 10, 0),
        ("a.load", 20, 1),
        ("a.max", 40, 0),
        ("a.max", 7, 2),
        ("raw.x", 5, 3),
        ("a.load", 30, 10),
    ] {
        lines.push_str(&format!("{path} {value} {}\n", begin + second));
    }
    let carbon = TcpStream::connect(addr(CARBON)).await.expect("it listens");
    carbon.write_all(lines.into_bytes()).await.0.expect("it reads");
    carbon.shutdown().expect("open");
    for _ in 0..SENDERS {
        let socket = UdpSocket::bind(addr("127.0.0.1:0"), Options::default()).expect("free");
        for _ in 0..10 {
            socket.send_to(b"jobs:1|c\nusers:ann|s".to_vec(), addr(STATSD)).await.0.expect("sent");
        }
    }
    time::sleep(Duration::from_secs(60)).await;

    let later = begin + 60;
    let loads = stored(&mut client, "aggregated", r#"{__g1__="load"}[5m]"#, later).await;
    assert_eq!(loads, [(begin + 10, 15.0), (begin + 20, 30.0)]);
    let max = stored(&mut client, "aggregated", r#"{__g1__="max"}[5m]"#, later).await;
    assert_eq!(max, [(begin + 10, 40.0)]);
    let raw = stored(&mut client, "aggregated", r#"{__g0__="raw"}[5m]"#, later).await;
    assert_eq!(raw, [(begin + 3, 5.0)]);
    assert_eq!(stored(&mut client, "unaggregated", r#"{__g0__=~".+"}[5m]"#, later).await, []);
    let jobs = stored(&mut client, "unaggregated", "jobs[5m]", later).await;
    let totals: Vec<f64> = jobs.iter().map(|(_, value)| *value).collect();
    assert!(totals.is_sorted(), "{totals:?}");
    assert_eq!((totals[0], totals.last()), (0.0, Some(&f64::from(SENDERS * 10))));
    let users = stored(&mut client, "unaggregated", "users[5m]", later).await;
    assert!(!users.is_empty() && users.iter().all(|(_, value)| *value == 1.0), "{users:?}");
}

#[test]
#[ignore = "system"]
fn carbon_and_statsd_are_stored_as_their_rules_say_on_any_number_of_cores() {
    for seed in 0..12 {
        Session::with(seed, |session| {
            let config = &mut session.settings_mut().config;
            config.carbon.listen = Some(addr(CARBON));
            config.carbon.rules = rules();
            config.statsd.listen = Some(addr(STATSD));
            session.run(1 + seed as usize % 3, script);
        });
    }
}
