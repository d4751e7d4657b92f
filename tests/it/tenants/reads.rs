//! The limits on queries, and the result cache.

use super::{ARGS, assert_error, of_a, prepare, push, row, start, write_overrides};
use crate::harness::{Client, Node, escape, now_ms, wait_until};

#[test]
fn no_header_raises_the_limit_on_fetched_series() {
    let (node, [mut a, mut b]) = start("max_fetched_series_per_query: 10");
    for client in [&mut a, &mut b] {
        push(client, "few", 0..10).expect(200);
        push(client, "many", 0..100).expect(200);
    }

    let raised = [("M3-Limit-Max-Series", "1000"), ("M3-Limit-Require-Exhaustive", "false")];
    let mut both = node.client().of_tenant("a|b");
    for path in [
        "/api/v1/query?query=NAME",
        "/api/v1/query?query=sum(NAME)",
        "/api/v1/series?match[]=NAME",
        "/federate?match[]=NAME",
        "/api/v1/prom/remote/read?query=NAME&start=0&end=4000000000",
    ] {
        a.get(&path.replace("NAME", "few")).expect(200);
        let path = path.replace("NAME", "many");
        b.get(&path).expect(200);
        both.get(&path).expect(422);
        for headers in [&[][..], &raised, &[("M3-Limit-Max-Series", "0")]] {
            let parts = ["tenant \"a\"", "max_fetched_series_per_query of 10", "at least"];
            assert_error(a.send("GET", &path, headers, b""), 422, &parts);
        }
    }

    a.get("/api/v1/query?query=few%2Bfew%20offset%20-1m").expect(422);
    let lowered = [("M3-Limit-Max-Series", "5"), raised[1]];
    let response = a.send("GET", "/api/v1/query?query=many", &lowered, b"").expect(200);
    assert_eq!(response.json()["data"]["result"].as_array().unwrap().len(), 5);
}

#[test]
fn the_length_and_the_memory_of_queries_are_limited() {
    let (_node, [mut a, mut b]) = start("max_total_query_length: 1h, max_query_memory_bytes: 2MiB");
    for (path, is_allowed) in [
        ("query_range?query=rate(m[10m])&start=0&end=3600&step=60", true),
        ("query_range?query=m&start=0&end=3660&step=60", false),
        ("query?query=m-m%20offset%201w", true),
        ("query?query=rate(m[1h])", true),
        ("query?query=rate(m[2h])", false),
        ("query?query=m[2h:1m]", false),
        ("query?query=m&lookback_delta=2h", false),
        ("export?match[]=m", false),
        ("labels", true),
    ] {
        let path = format!("/api/v1/{path}");
        b.get(&path).expect(200);
        match a.get(&path) {
            response if is_allowed => drop(response.expect(200)),
            response => assert_error(response, 422, &["max_total_query_length of 1h", "covers"]),
        }
    }

    let now_s = now_ms() / 1000;
    let path = format!("/api/v1/query_range?query=m&start={now_s}&end={}&step=1", now_s + 300);
    push(&mut a, "m", 0..2000).expect(200);
    push(&mut b, "m", 0..2000).expect(200);
    assert_error(a.get(&path), 422, &["max_query_memory_bytes of 2097152"]);
    b.get(&path).expect(200);
    wait_until("the memory is free", || row(&mut a)["usage"]["max_query_memory_bytes"] == 0);
}

#[test]
fn queries_beyond_the_concurrency_wait_and_then_get_429() {
    let limits = of_a("max_concurrent_queries: 1, max_outstanding_requests_per_tenant: 1");
    // A query that waited for this timeout instead of its own would outlast the client's patience.
    let dir = prepare(&limits, "");
    std::fs::write(dir.path().join("more.yml"), "coordinator: {query: {timeout: 1h}}").unwrap();
    let node = Node::start_in(&dir, &[&ARGS[..], &["-f", "more.yml"]].concat());
    let [mut a, mut b] = ["a", "b"].map(|tenant| node.client().of_tenant(tenant));
    push(&mut a, "m", 0..2000).expect(200);
    let begin = |path: String| {
        let mut client = node.client();
        let head = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nX-Scope-OrgID: a\r\n\r\n");
        client.write_raw(head.as_bytes()).unwrap();
        client
    };

    let now_s = now_ms() / 1000;
    let endless = escape("sum(quantile_over_time(0.5, last_over_time(m[1d])[3h:1s]))");
    let range = format!("start={now_s}&end={}&step=1&timeout=10m", now_s + 10_000);
    let running = begin(format!("/api/v1/query_range?query={endless}&{range}"));
    wait_until("a query runs", || row(&mut a)["usage"]["max_concurrent_queries"] == 1);
    let enqueue = || {
        let client = begin("/api/v1/query?query=1&timeout=10m".to_owned());
        wait_until("a query waits", || {
            node.metric("m3ring_tenant_queued_queries{tenant=\"a\"}") == 1.0
        });
        client
    };
    assert_error(a.get("/api/v1/query?query=1&timeout=50ms"), 429, &["concurrent_queries of 1"]);
    let mut waiting = enqueue();

    assert_error(a.get("/api/v1/labels"), 429, &["requests_per_tenant of 1", "and 1 wait"]);
    b.get("/api/v1/query?query=m").expect(200);
    assert!(row(&mut a)["querySeconds"].as_f64() > Some(0.0));

    drop(running);
    waiting.read_response(false).unwrap().expect(200);

    let _running = begin(format!("/api/v1/query_range?query={endless}&{range}"));
    wait_until("a query runs", || row(&mut a)["usage"]["max_concurrent_queries"] == 1);
    let mut waiting = enqueue();
    write_overrides(&dir, &of_a("max_concurrent_queries: 2"));
    waiting.read_response(false).unwrap().expect(200);
}

/// Checks that the late samples of a tenant invalidate its own cached results, and only those.
pub(super) fn check_result_cache(node: &Node) {
    let [mut c, mut d, mut both] = ["c", "d", "c|d"].map(|tenant| node.client().of_tenant(tenant));
    let old_s = now_ms() / 1000 - 1800;
    let query = "sum(count_over_time(late[10m]))";
    let path = format!("/api/v1/query_range?query={query}&start={old_s}&end={old_s}&step=60");
    let samples = |client: &mut Client| {
        client.get(&path).expect(200).json()["data"]["result"][0]["values"][0][1].clone()
    };
    let hits = || node.metric("m3ring_query_cache_total{result=\"found\"}");
    c.write("late", &[(old_s * 1000, 1.0)]).expect(200);

    // In a cluster, the last replica may store that sample a little later.
    let mut written = 0;
    let mut hits_in_a_row = 0;
    while hits_in_a_row < 5 {
        written += 1;
        assert!(written < 200, "the cached result does not outlast the samples of another tenant");
        d.write("late", &[(old_s * 1000 - written, 1.0)]).expect(200);
        assert_eq!(samples(&mut d), written.to_string());
        assert_eq!(samples(&mut both), (written + 1).to_string());

        let before = hits();
        assert_eq!(samples(&mut c), "1");
        hits_in_a_row = if hits() > before { hits_in_a_row + 1 } else { 0 };
    }

    c.send("POST", "/api/v1/admin/tsdb/delete_series?match[]=late", &[], b"").expect(204);
    assert!(samples(&mut c).is_null());
    assert_eq!(samples(&mut d), written.to_string());
}

#[test]
fn late_samples_leave_the_cached_results_of_other_tenants() {
    check_result_cache(&start("").0);
}

#[test]
fn a_result_that_is_written_in_turns_is_the_same() {
    let (_node, [a, _]) = start("");
    let plain = Node::start(&["--cores", "0"]);
    let now_s = now_ms() / 1000;
    let body = crate::limits::series("m", 0, 1000, now_s * 1000);
    let path = format!("/api/v1/query_range?query=m&start={now_s}&end={}&step=1", now_s + 99);

    let [in_turns, at_once] = [a, plain.client()].map(|mut client| {
        client.send("POST", "/api/v1/push?extra_label=team=a", &[], &body).expect(200);
        let response = client.send("GET", &path, &[("Accept-Encoding", "gzip")], b"").expect(200);
        crate::harness::gunzip(&response.body)
    });
    assert!(in_turns.len() > 1 << 20 && in_turns == at_once);
}
