//! The query cache: repeated range queries use it, and have the same results as without it.

use crate::harness::{Client, Node, encode_form, now_ms};
use crate::limits::start_with;
use m3_formats::remote_write::WriteRequestWriter;
use m3_testing::Random;
use serde_json::Value;

const STEP_MS: i64 = 15_000;

const PANELS: [&str; 6] = [
    "panel",
    "sum by (job) (rate(panel[5m]))",
    "count(panel offset 2m) or vector(0)",
    "topk(2, panel)",
    "max_over_time(panel[10m:1m])",
    "panel offset -3m",
];

fn write(client: &mut Client, series: usize, times: impl Iterator<Item = i64>) {
    let mut writer = WriteRequestWriter::default();
    let id = series.to_string();
    let job = ["a", "b"][series % 2];
    let samples: Vec<_> = times.map(|ms| (ms, (ms / 1000 % 1000 * series as i64) as f64)).collect();
    writer.push(&[("__name__", "panel"), ("id", &id), ("job", job)], &samples);
    client.remote_write(&writer.body()).expect(200);
}

fn query_range(client: &mut Client, query: &str, end_ms: i64, more: &str) -> Value {
    let start = (end_ms - 1_800_000) / 1000;
    let end = end_ms / 1000;
    let form = [("query", query), ("start", &start.to_string()), ("end", &end.to_string())];
    let path = format!("/api/v1/query_range?{}&step=15{more}", encode_form(&form));
    client.get(&path).expect(200).json()
}

/// The number of range queries that have found results for some of their steps in the query cache.
fn found(node: &Node) -> f64 {
    node.metric("m3ring_query_cache_total{result=\"found\"}")
}

#[test]
#[ignore = "system"]
fn dashboards_show_what_is_stored() {
    let mut random = Random::or_seed("dashboards_show_what_is_stored", 1);
    let node = Node::start(&["--cores", "0,1"]);
    let mut client = node.client();
    let now = now_ms() / STEP_MS * STEP_MS;
    // Replays half an hour of a dashboard's refreshes, ending at the current time.
    let begin = now - 120 * STEP_MS;
    for series in 0..8 {
        write(&mut client, series, (-200..0).map(|round| begin + round * STEP_MS));
    }

    for round in 0..120 {
        let end = begin + round * STEP_MS;
        match random.below(12) {
            0 => {
                let late = end - random.below(100_i64) * STEP_MS + 1;
                write(&mut client, random.below(12), [late].into_iter());
            }
            1 => {
                let id = random.below(8);
                let start = end / 1000 - random.below(2_000_i64);
                let selector = format!("panel{{id=\"{id}\"}}");
                let form = [("match[]", selector), ("start", start.to_string())];
                let form = form.each_ref().map(|(name, value)| (*name, value.as_str()));
                client.post_form("/api/v1/admin/tsdb/delete_series", &form).expect(204);
            }
            _ => {}
        }

        // Writes only in the last rounds, whose timestamps are close to the real time. Older
        // samples would count as late, and invalidate cached steps.
        if round > 95 {
            (0..8).for_each(|series| write(&mut client, series, [end].into_iter()));
        }

        for query in PANELS {
            let kept = query_range(&mut client, query, end, "");
            let new = query_range(&mut client, query, end, "&nocache=1");
            assert_eq!(kept, new, "round {round}: {query}");
        }
    }

    assert!(found(&node) > 200.0, "{}", found(&node));
}

#[test]
fn the_query_cache_can_be_disabled() {
    let node = start_with("memory: { queryCache: 0 }\n", &["--cores", "0"]);
    let mut client = node.client();
    let now = now_ms() / STEP_MS * STEP_MS;
    write(&mut client, 1, (-100..0).map(|round| now + round * STEP_MS));
    (0..3).for_each(|_| drop(query_range(&mut client, "panel", now, "")));
    assert_eq!(found(&node), 0.0);
}

/// Checks that a late sample invalidates the cached results that read its metric, and only those.
pub fn check_invalidation_by_metric(node: &Node) {
    let mut client = node.client();
    let old_s = now_ms() / 1000 - 1800;
    let value = |client: &mut Client, query: &str| {
        let query = encode_form(&[("query", query)]);
        let path = format!("/api/v1/query_range?{query}&start={old_s}&end={old_s}&step=60");
        client.get(&path).expect(200).json()["data"]["result"][0]["values"][0][1].clone()
    };
    client.write("steady", &[(old_s * 1000, 1.0)]).expect(200);

    // Repeats until five queries in a row hit the cache. In a cluster, the last replica may store
    // the sample of `steady` a little later, which invalidates the cached result.
    let mut written = 0;
    let mut hits_in_a_row = 0;
    while hits_in_a_row < 5 {
        written += 1;
        assert!(written < 200, "the cached result does not outlast the samples of another metric");
        client.write("tardy", &[(old_s * 1000 - written, 1.0)]).expect(200);
        for query in [
            "count_over_time(tardy[5m])",
            "steady * count_over_time(tardy[5m])",
            "steady * count_over_time({__name__=~'tard.'}[5m])",
        ] {
            assert_eq!(value(&mut client, query), written.to_string(), "{query}");
        }

        let before = found(node);
        assert_eq!(value(&mut client, "steady"), "1");
        hits_in_a_row = if found(node) > before { hits_in_a_row + 1 } else { 0 };
    }
}

#[test]
fn late_samples_leave_the_cached_results_of_other_metrics() {
    check_invalidation_by_metric(&Node::start(&["--cores", "0,1"]));
}

/// Checks that a late sample appears in the result, and that the cached steps well before its
/// timestamp are still used.
pub fn check_invalidation_by_time(node: &Node) {
    let mut client = node.client();
    let end_s = now_ms() / 1000;
    let path =
        format!("/api/v1/query_range?query=delayed&start={}&end={end_s}&step=60", end_s - 4 * 3600);
    client.get(&path).expect(200);

    let before = found(node);
    for minutes in [6, 19, 21, 60, 119, 10, 130, 230, 7] {
        client.write("delayed", &[((end_s - minutes * 60) * 1000, minutes as f64)]).expect(200);
        let cached = client.get(&path).json();
        assert_eq!(cached, client.get(&format!("{path}&nocache=1")).json(), "{minutes} minutes");
    }
    // Two of the nine samples are so old that they invalidate all cached steps, so at most seven
    // queries hit the cache. In a cluster there may be fewer hits, since other replicas sometimes
    // respond.
    assert!((4.0..=7.0).contains(&(found(node) - before)), "{}", found(node) - before);
}

#[test]
fn late_samples_leave_the_cached_steps_before_them() {
    check_invalidation_by_time(&Node::start(&["--cores", "0,1"]));
}

#[test]
fn a_refresh_has_the_infos_of_its_own_range() {
    let node = Node::start(&["--cores", "0"]);
    let mut client = node.client();
    let now = now_ms() / STEP_MS * STEP_MS;
    let mut writer = WriteRequestWriter::default();
    for (le, count) in [("1", 5.0), ("2", 3.0), ("+Inf", 9.0)] {
        let samples = Vec::from_iter((-300..0).map(|round| (now + round * STEP_MS, count)));
        writer.push(&[("__name__", "panel"), ("le", le)], &samples);
    }
    client.remote_write(&writer.body()).expect(200);

    // The first query returns an info annotation whose text depends on the time range, so that
    // query gets no cache hits.
    for (query, hits) in [("histogram_quantile(0.5, panel)", 0.0), ("rate(panel[5m])", 2.0)] {
        for end in [now - 8 * STEP_MS, now, now] {
            let cached = query_range(&mut client, query, end, "");
            assert_eq!(cached["infos"].as_array().unwrap().len(), 1, "{cached}");
            assert_eq!(cached, query_range(&mut client, query, end, "&nocache=1"));
        }
        assert_eq!(found(&node), hits, "{query}");
    }
}
