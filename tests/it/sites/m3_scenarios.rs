//! What M3's integration scenarios `query_fanout` and `prometheus_replication` expect, with the
//! keys of M3 Coordinator's file. Samples are written by remote write instead of a DB node's API.
//! The legacy `/search` is left out, since m3ring does not have it.

use super::Site;
use crate::graphite::{GRAPHITE, send_lines};
use crate::harness::{Client, Response, encode_form, now_ms, varied_body, wait_until, write_body};
use crate::prometheus::free_addr;
use serde_json::{Value as Json, json};

const NAMES: [&str; 3] = ["cluster-a", "cluster-b", "cluster-c"];
const LIMITED: &str = "max_fetch_series_limit_applied";
const MISSING: &str = "remote_store_cluster-c_fetch_data_error";

/// Three sites, each of which lists the two others.
fn start_sites() -> [Site; 3] {
    let addrs = NAMES.map(|_| free_addr().to_string());
    [0, 1, 2].map(|own| {
        let remote = |at: usize| json!({ "name": NAMES[at], "remoteListenAddresses": [addrs[at]] });
        let remotes = Vec::from_iter((0..3).filter(|at| *at != own).map(remote));
        let rpc = json!({ "enabled": true, "listenAddress": addrs[own], "remotes": remotes });
        let query = json!({ "consolidation": { "matchType": "tags" } });
        let carbon = json!({ "ingester": { "listenAddress": "127.0.0.1:0" } });
        Site::started(&json!({ "rpc": rpc, "query": query, "carbon": carbon }))
    })
}

#[test]
fn query_fanout() {
    let mut sites = start_sites();
    let ms = now_ms() / 1000 * 1000;
    for (at, site) in sites.iter().enumerate() {
        let sample = [(ms, 42.123_456_789)];
        let shared = [("__name__", "everywhere"), ("cluster", NAMES[at])];
        let own = [("__name__", "own"), (["only-a", "only-b", "only-c"][at], "yes")];
        site.client().remote_write(&write_body(&[(&shared, &sample), (&own, &sample)])).expect(200);
    }
    for site in &sites {
        let client = &mut site.client();
        let clusters = metrics(&client.instant("everywhere", ms));
        assert_eq!(
            clusters,
            NAMES.map(|name| json!({ "__name__": "everywhere", "cluster": name }))
        );
        assert_eq!(client.value("sum(everywhere)", ms), "126.370370367");
        let names = client.get("/api/v1/labels").expect(200).json()["data"].take();
        assert_eq!(names, json!(["__name__", "cluster", "only-a", "only-b", "only-c"]));
    }

    let write = |at: usize, count| {
        let common = [("__name__", "numbered"), ("cluster", NAMES[at])];
        sites[at].client().remote_write(&varied_body(&common, "val", 0..count, &[(ms, 1.0)]))
    };
    let client = &mut sites[0].client();
    write(0, 5).expect(200);
    check_counts(client, ms, (100, 5), &[]);
    check_counts(client, ms, (4, 4), &[LIMITED]);
    // The limit applies to each site.
    write(1, 10).expect(200);
    check_counts(client, ms, (100, 15), &[]);
    check_counts(client, ms, (9, 14), &[LIMITED]);
    check_searches(client, 100, &[]);
    check_searches(client, 1, &[LIMITED]);
    check_restrictions(client, ms);

    let send = |at: usize, count| {
        let lines = (0..count).map(|n| format!("foo.bar.{n}.{} 1 {}\n", NAMES[at], ms / 1000));
        send_lines(sites[at].node(), &lines.collect::<String>());
    };
    send(0, 5);
    check_graphite(client, ms, (6, 5), &[]);
    check_graphite(client, ms, (4, 4), &[LIMITED]);
    send(1, 10);
    check_graphite(client, ms, (16, 15), &[]);
    check_graphite(client, ms, (9, 14), &[LIMITED]);

    // In M3's files a remote's failure is a warning by default.
    sites[2].kill();
    check_counts(client, ms, (100, 15), &[MISSING]);
    check_counts(client, ms, (9, 14), &[LIMITED, MISSING]);
    check_searches(client, 100, &[MISSING]);
    check_searches(client, 1, &[LIMITED, MISSING]);
    check_graphite(client, ms, (16, 15), &[MISSING]);
}

/// The labels of a query's result, sorted.
fn metrics(response: &Json) -> Vec<Json> {
    let result = response["data"]["result"].as_array().unwrap();
    let mut metrics = Vec::from_iter(result.iter().map(|series| series["metric"].clone()));
    metrics.sort_by_key(Json::to_string);
    metrics
}

/// A request with a limit of series, whose response must have these reasons for being partial.
#[track_caller]
fn get_limited(client: &mut Client, path: &str, limit: usize, reasons: &[&str]) -> Response {
    let limit = limit.to_string();
    let headers = [("M3-Limit-Max-Series", &*limit), ("M3-Limit-Require-Exhaustive", "false")];
    let response = client.send("GET", path, &headers, b"").expect(200);
    let found = response.header("m3-results-limited").unwrap_or_default();
    assert_eq!(found, reasons.join(","), "{path} with a limit of {limit}");
    response
}

/// The paths of instant and range queries, for both of M3's engines.
fn query_paths(query: &str, ms: i64) -> Vec<String> {
    let [time, end] = [ms / 1000, ms / 1000 + 9].map(|seconds| seconds.to_string());
    let instant = encode_form(&[("query", query), ("time", &time)]);
    let range = encode_form(&[("query", query), ("start", &time), ("end", &end), ("step", "10")]);
    let paths = |prefix| {
        [format!("{prefix}/api/v1/query?{instant}"), format!("{prefix}/api/v1/query_range?{range}")]
    };
    ["", "/m3query", "/prometheus"].into_iter().flat_map(paths).collect()
}

#[track_caller]
fn check_counts(client: &mut Client, ms: i64, (limit, count): (usize, usize), reasons: &[&str]) {
    for path in query_paths("count(numbered)", ms) {
        let series = get_limited(client, &path, limit, reasons).json()["data"]["result"][0].take();
        let sample = series.get("value").unwrap_or(&series["values"][0]);
        assert_eq!(sample[1], count.to_string(), "{path} with a limit of {limit}");
    }
    let found = get_limited(client, "/api/v1/series?match[]=numbered", limit, reasons).json();
    assert!(found["data"].as_array().unwrap().len() >= count.min(limit), "{found}");
}

#[track_caller]
fn check_searches(client: &mut Client, limit: usize, reasons: &[&str]) {
    for path in ["labels", "label/val/values", "search?query=val:.*"] {
        get_limited(client, &format!("/api/v1/{path}"), limit, reasons);
    }
}

#[track_caller]
fn check_graphite(client: &mut Client, ms: i64, (limit, count): (usize, u32), reasons: &[&str]) {
    let range = format!("from={}&until={}", ms / 1000, ms / 1000 + 200);
    let path = format!("{GRAPHITE}/render?target=countSeries(foo.bar.*.*)&{range}");
    let series = get_limited(client, &path, limit, reasons).json()[0].take();
    assert_eq!(series["datapoints"][0][0].as_f64(), Some(count.into()), "with a limit of {limit}");
    get_limited(client, &format!("{GRAPHITE}/metrics/find?query=foo.bar.*"), limit, reasons);
}

/// A restriction holds at every site. Its label is stripped unless it names others to strip.
fn check_restrictions(client: &mut Client, ms: i64) {
    for (value, strip, clusters, kept) in [
        ("9", None, &NAMES[1..2], &["__name__"][..]),
        ("1", None, &NAMES[..2], &["__name__"]),
        ("1", Some(json!([])), &NAMES[..2], &["__name__", "val"]),
        ("1", Some(json!(["__name__"])), &NAMES[..2], &["val"]),
        ("1", Some(json!(["val", "__name__"])), &NAMES[..2], &[]),
    ] {
        let matcher = json!({ "name": "val", "type": "EQUAL", "value": value });
        let restriction = json!({ "match": [matcher], "strip": strip }).to_string();
        let wanted = Vec::from_iter(clusters.iter().map(|cluster| {
            let mut labels = json!({ "__name__": "numbered", "cluster": cluster, "val": value });
            let is_kept = |name: &str| name == "cluster" || kept.contains(&name);
            labels.as_object_mut().unwrap().retain(|name, _| is_kept(name));
            labels
        }));

        for path in query_paths("numbered", ms) {
            let response =
                client.send("GET", &path, &[("M3-Restrict-By-Tags-JSON", &restriction)], b"");
            assert_eq!(metrics(&response.expect(200).json()), wanted, "{path} with {restriction}");
        }
    }
}

/// The file has nothing but the target's URL, so samples are forwarded at the default interval.
#[test]
fn prometheus_replication() {
    let second = Site::started(&json!({}));
    let targets = [json!({ "url": format!("http://{}/api/v1/prom/remote/write", second.addr) })];
    let forwarding = json!({ "promRemoteWrite": { "targets": targets } });
    let first = Site::started(&json!({ "writeForwarding": forwarding }));
    let client = &mut second.client();
    let ms = now_ms();
    first.client().write("replicated", &[(ms, 42.42)]).expect(200);
    wait_until("the second site has the sample", || {
        std::thread::sleep(std::time::Duration::from_millis(200));
        client.value("replicated", ms) == "42.42"
    });
}
