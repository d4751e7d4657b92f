//! Reads over samples of several resolutions: what was sent is kept for hours, aggregated samples
//! for longer, and a response has both.
//!
//! The value of every sample is the minute it is from, so a value tells which sample was found. The
//! node's own downsampler writes the same values.

use crate::blocks::flushing;
use crate::harness::{
    Client, DAY_MS, HOUR_MS, MINUTE_MS, Node, Response, encode_form, now_ms, write_body,
};
use serde_json::{Value, json};

/// The unaggregated namespace keeps samples for so long.
const RAW_MS: i64 = 4 * HOUR_MS;
const WRITE: &str = "/api/v1/prom/remote/write";
const HOSTS: usize = 40;
const AGGREGATED: (&str, &str) = ("M3-Metrics-Type", "aggregated");
const HOURLY: &str = "1h:8760h";
const FINE: &str = "5m:720h";

/// [`add_namespace_of`] with a block size that fits the retention.
fn add_namespace(client: &mut Client, name: &str, hours: i64, resolution: Option<(&str, bool)>) {
    add_namespace_of(client, name, (hours, if hours < 24 { "1h" } else { "24h" }), resolution);
}

/// Adds a namespace that takes samples of any age. `resolution` is that of an aggregated one, and
/// whether it has all metrics.
pub fn add_namespace_of(
    client: &mut Client,
    name: &str,
    (hours, block): (i64, &str),
    resolution: Option<(&str, bool)>,
) {
    let aggregation = match resolution {
        None => json!({ "aggregated": false }),
        Some((length, all)) => json!({ "aggregated": true, "attributes": {
            "resolutionDuration": length, "downsampleOptions": { "all": all } } }),
    };

    let options = json!({
        "retentionOptions": {
            "retentionPeriodDuration": format!("{hours}h"), "blockSizeDuration": block,
            "bufferFutureDuration": "2m", "bufferPastDuration": "10m",
        },
        "coldWritesEnabled": true,
        "aggregationOptions": { "aggregations": [aggregation] },
    });
    let body = json!({ "name": name, "options": options }).to_string();
    client.post_change("/api/v1/services/m3db/namespace", &body);
}

/// Writes samples from `from` to `to`, at each multiple of `every`.
fn write(
    client: &mut Client,
    policy: Option<&str>,
    labels: &[(&str, &str)],
    (from, to, every): (i64, i64, i64),
) {
    let first = (from + every - 1).div_euclid(every);
    let samples: Vec<_> = (first..=to.div_euclid(every))
        .map(|number| (number * every, (number * every / MINUTE_MS) as f64))
        .collect();
    let mut headers = Vec::new();
    if let Some(policy) = policy {
        headers.extend([AGGREGATED, ("M3-Storage-Policy", policy)]);
    }
    client.send("POST", WRITE, &headers, &write_body(&[(labels, &samples)])).expect(200);
}

/// A node that has kept `load` for eleven days in hours, one host of it in five minutes, too, and
/// for some hours in minutes.
fn filled(args: &[&str]) -> (Node, i64) {
    let node = Node::start(args);
    let mut client = node.client();
    add_namespace(&mut client, "raw", RAW_MS / HOUR_MS, None);
    add_namespace(&mut client, "hourly", 8760, Some(("1h", true)));
    add_namespace(&mut client, "fine", 720, Some(("5m", false)));

    let now = now_ms();
    let aggregated_until = now - 10 * MINUTE_MS;
    let names: Vec<String> = (0..HOSTS).map(|host| host.to_string()).collect();
    for host in &names {
        let labels = [("__name__", "load"), ("host", host.as_str())];
        write(&mut client, None, &labels, (now - RAW_MS + 2 * MINUTE_MS, now, MINUTE_MS));
    }

    // In another order, so that the series' numbers differ.
    for host in names.iter().rev() {
        let labels = [("__name__", "load"), ("host", host.as_str())];
        let hours = (now - 11 * DAY_MS, aggregated_until, HOUR_MS);
        write(&mut client, Some(HOURLY), &labels, hours);
    }

    let fine = [("__name__", "load"), ("host", "7")];
    write(&mut client, Some(FINE), &fine, (now - 2 * DAY_MS, aggregated_until, 5 * MINUTE_MS));
    let gone = [("__name__", "load"), ("host", "gone")];
    write(&mut client, Some(HOURLY), &gone, (now - 9 * DAY_MS, now - 8 * DAY_MS, HOUR_MS));

    let new = [("__name__", "load"), ("host", "new")];
    write(&mut client, None, &new, (now - 2 * MINUTE_MS, now, MINUTE_MS));
    (node, now)
}

fn seconds(ms: i64) -> String {
    (ms as f64 / 1e3).to_string()
}

fn range(
    client: &mut Client,
    headers: &[(&str, &str)],
    query: &str,
    (start, end, step): (i64, i64, i64),
) -> Response {
    let start = seconds(start);
    let end = seconds(end);
    let step = seconds(step);
    let form = encode_form(&[("query", query), ("start", &start), ("end", &end), ("step", &step)]);
    client.send("GET", &format!("/api/v1/query_range?{form}"), headers, b"").expect(200)
}

/// Times (milliseconds) and values of a series.
fn points(series: &Value, field: &str) -> Vec<(i64, f64)> {
    let point = |point: &Value| {
        let value = point[1].as_str().unwrap().parse().unwrap();
        ((point[0].as_f64().unwrap() * 1e3).round() as i64, value)
    };
    series[field].as_array().unwrap().iter().map(point).collect()
}

fn series(response: &Value) -> &[Value] {
    response["data"]["result"].as_array().unwrap()
}

#[test]
fn a_long_range_has_old_samples_and_the_last_minute() {
    let (mut node, now) = filled(&flushing("0,1"));
    for _ in 0..2 {
        let mut client = node.client();
        let steps = (now - 10 * DAY_MS, now, HOUR_MS);
        let response = range(&mut client, &[], "load{host=~\"[0-9]+\"}", steps);
        assert_eq!(response.header("m3-namespaces"), Some("raw,fine,hourly"));
        assert_eq!(response.header("m3-series-count"), Some("40"));
        assert_eq!(response.header("m3-aggregated-series-count"), Some("40"));

        let response = response.json();
        assert_eq!(series(&response).len(), HOSTS, "each series once");

        for one in series(&response) {
            let points = points(one, "values");
            assert_eq!(points.len(), 241, "no gaps: {one}");
            for (ms, minute) in &points {
                let age = ms / MINUTE_MS - *minute as i64;
                assert!((0..120).contains(&age), "{age} minutes old at {ms}: {one}");
            }
            let newest = points.last().unwrap().1 as i64;
            assert!(now / MINUTE_MS - newest <= 1, "the newest sample shows: {one}");
        }

        assert_eq!(client.value("count(count_over_time(load[10d]))", now), "42");
        node.restart(&flushing("0"));
    }
}

#[test]
fn each_range_of_a_series_has_its_finest_resolution() {
    let (node, now) = filled(&["--cores", "0"]);
    let mut client = node.client();

    for (host, a_day_ago) in [("7", 5), ("8", 60)] {
        let query = format!("load{{host=\"{host}\"}}[10d]");
        let response = client.instant(&query, now);
        let [one] = series(&response) else { panic!("one series: {response}") };
        let held = points(one, "values");
        assert!(held.windows(2).all(|pair| pair[0].0 < pair[1].0), "in order, each time once");

        let distance = |ms: i64| {
            let at = held.partition_point(|(time, _)| *time <= ms);
            (held[at].0 - held[at - 1].0) / MINUTE_MS
        };
        assert_eq!(distance(now - 5 * DAY_MS), 60);
        assert_eq!(distance(now - DAY_MS), a_day_ago);
        assert_eq!(distance(now - 5 * MINUTE_MS), 1);

        // Remote read returns the same samples.
        let times = (seconds(now - 10 * DAY_MS), seconds(now));
        let selector = format!("load{{host=\"{host}\"}}");
        let form = [("query", selector.as_str()), ("start", &times.0), ("end", &times.1)];
        let path = format!("/api/v1/prom/remote/read?format=json&{}", encode_form(&form));
        let read = client.get(&path).expect(200).json();
        let [one] = read["queries"][0]["series"].as_array().unwrap().as_slice() else {
            panic!("one series: {read}")
        };

        assert_eq!(one["datapoints"].as_array().unwrap().len(), held.len());
    }
}

#[test]
fn a_short_range_reads_what_was_sent() {
    let (node, now) = filled(&["--cores", "0"]);
    let mut client = node.client();
    let steps = (now - HOUR_MS, now, MINUTE_MS);
    let response = range(&mut client, &[], "load", steps);
    assert_eq!(response.header("m3-namespaces"), Some("raw"));
    assert_eq!(response.header("m3-aggregated-series-count"), None);
    assert_eq!(response.header("m3-unaggregated-series-count"), Some("41"));

    // An offset, a selector's range and the lookback belong to the range; so do related queries.
    for (query, namespaces) in [
        ("load offset 4h", "fine,hourly"),
        ("avg_over_time(load[4h])", "raw,fine,hourly"),
        ("load - load offset 4h", "raw,fine,hourly"),
    ] {
        let response = range(&mut client, &[], query, steps);
        assert_eq!(response.header("m3-namespaces"), Some(namespaces), "{query}");
    }

    let related = format!("{}:{}", (now - 3 * DAY_MS) / 1000, now / 1000);
    let response = range(&mut client, &[("M3-Related-Queries", &related)], "load", steps);
    assert_eq!(response.header("m3-namespaces"), Some("raw,fine,hourly"));
}

#[test]
fn searches_choose_as_queries_do() {
    let (node, now) = filled(&["--cores", "0,1"]);
    let mut client = node.client();
    let day = (now - 10 * DAY_MS, now);
    let hour = (now - HOUR_MS, now);
    for ((start, end), has_gone) in [(day, true), (hour, false)] {
        let form = encode_form(&[("start", &seconds(start)), ("end", &seconds(end))]);
        for path in ["label/host/values?", "series?match[]=load&", "search?query=host:.*&"] {
            let text = client.get(&format!("/api/v1/{path}{form}")).expect(200).text();
            assert_eq!(text.contains("\"gone\""), has_gone, "{path}: {text}");
            assert_eq!(text.matches("\"new\"").count(), 1, "{path}: {text}");
            assert_eq!(text.matches("\"7\"").count(), 1, "{path}: {text}");
        }
    }
}

#[test]
fn a_namespace_that_is_named_serves_exclusively_and_without_gaps() {
    let node = Node::start(&["--cores", "0"]);
    let mut client = node.client();
    add_namespace(&mut client, "raw", 4, None);
    add_namespace(&mut client, "hourly", 8760, Some(("1h", true)));
    add_namespace(&mut client, "fine", 720, Some(("5m", false)));

    let now = now_ms();
    let labels = [("__name__", "minutes_total")];
    write(&mut client, Some(HOURLY), &labels, (now - 3 * DAY_MS, now, HOUR_MS));

    let headers = [AGGREGATED, ("M3-Storage-Policy", HOURLY)];
    let steps = (now - 2 * DAY_MS, now, 5 * MINUTE_MS);
    let count = 2 * 24 * 12 + 1;

    // One minute more each minute, whatever the length of the window.
    for (query, wanted) in [
        ("minutes_total - minutes_total", 0.0),
        ("rate(minutes_total[5m]) * 60", 1.0),
        ("increase(minutes_total[5m])", 5.0),
        ("idelta(minutes_total[1m])", 60.0),
        ("count_over_time(minutes_total[5m])", 1.0),
    ] {
        let response = range(&mut client, &headers, query, steps);
        assert_eq!(response.header("m3-namespaces"), Some("hourly"));

        let limited = response.header("m3-results-limited").map(str::to_owned);
        let response = response.json();
        let [one] = series(&response) else { panic!("one series: {response}") };
        let points = points(one, "values");
        assert_eq!(points.len(), count, "no gaps in {query}");

        for (ms, value) in points {
            assert!((value - wanted).abs() < 1e-6, "{query} is {value} at {ms}");
        }

        let warning = response["warnings"][0].as_str();
        assert_eq!(warning, limited.as_deref(), "{query}");
        assert_eq!(warning.is_some(), query.contains('['), "{query}: {response}");

        if query.contains("[5m]") {
            let text = "resolution larger than query range_range: 5m0s, resolutions: 1h0m0s";
            assert_eq!(warning, Some(text));
        }
    }

    let several = "M3-Restrict-By-Storage-Policies";
    let both = format!("{HOURLY};{FINE}");
    let response = range(&mut client, &[(several, &both)], "minutes_total", steps);
    assert_eq!(response.header("m3-namespaces"), Some("fine,hourly"));
    assert_eq!(series(&response.json()).len(), 1);

    let path = format!("/api/v1/query?query=minutes_total&time={}", seconds(now));
    let rejected = client.send("GET", &path, &[(several, "1h:8760h;2m:30d")], b"").expect(400);
    let why = "could not find namespace for storage policy: 2m:30d";
    assert!(rejected.text().contains(why), "{}", rejected.text());
}

/// Adding an aggregated namespace today does not hide what was sent yesterday.
#[test]
fn a_new_aggregated_namespace_hides_nothing() {
    let node = Node::start(&["--cores", "0"]);
    let mut client = node.client();
    add_namespace(&mut client, "raw", 24, None);
    let now = now_ms();
    let labels = [("__name__", "load")];
    write(&mut client, None, &labels, (now - 20 * HOUR_MS, now, MINUTE_MS));
    add_namespace(&mut client, "hourly", 8760, Some(("1h", true)));
    write(&mut client, Some(HOURLY), &labels, (now - 2 * HOUR_MS, now, HOUR_MS));
    let response = range(&mut client, &[], "load", (now - 10 * DAY_MS, now, HOUR_MS)).json();
    let [one] = series(&response) else { panic!("one series: {response}") };
    let wanted = 21 - usize::from(now % MINUTE_MS != 0);
    assert_eq!(points(one, "values").len(), wanted);

    // Nor does old history that is imported.
    write(&mut client, Some(HOURLY), &labels, (now - 9 * DAY_MS, now - 8 * DAY_MS, HOUR_MS));
    let response = range(&mut client, &[], "load", (now - 10 * DAY_MS, now, HOUR_MS)).json();
    let [one] = series(&response) else { panic!("one series: {response}") };
    let (old, new): (Vec<_>, Vec<_>) =
        points(one, "values").into_iter().partition(|(time_ms, _)| *time_ms < now - 7 * DAY_MS);
    assert!(old.len() >= 24, "{response}");
    assert_eq!(new.len(), wanted, "{response}");
}
