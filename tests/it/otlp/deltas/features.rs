//! Deltas in rules, downsampling and Graphite, at several sites, and where they leave the node.

use super::{annotations, deltas, past_hour_ms, problems_of, resource, send, send_with};
use crate::harness::{
    Client, HOUR_MS, MINUTE_MS, Node, assert_contains, encode_form, now_ms, wait_until,
};
use crate::limits::start_with;
use crate::resolutions::add_namespace_of;
use crate::sites::{Site, Target, merged, remote, target, with_remotes, with_targets};
use serde_json::{Value, json};

/// The first value of an instant query of the data that is downsampled to one value per hour; zero
/// if there is none.
fn hourly(client: &mut Client, query: &str, ms: i64) -> f64 {
    let form = encode_form(&[("query", query), ("time", &(ms / 1000).to_string())]);
    let headers = [("M3-Metrics-Type", "aggregated"), ("M3-Storage-Policy", "1h:720h")];
    let response = client.send("GET", &format!("/api/v1/query?{form}"), &headers, b"");
    let value = &response.expect(200).json()["data"]["result"][0]["value"][1];
    value.as_str().map_or(0.0, |text| text.parse().unwrap())
}

#[test]
fn a_point_is_downsampled_into_the_window_that_it_has_counted() {
    let rollup = |name: &str, transforms: Value| {
        json!({"name": name, "filter": "__name__:usage_total", "transforms": transforms,
            "storagePolicies": [{"resolution": "1h", "retention": "720h"}]})
    };
    let step = |name: &str, aggregations: &[&str]| json!({"rollup": {"metricName": name, "groupBy": ["job"], "aggregations": aggregations}});
    let [max, increase] =
        [json!({"aggregate": {"type": "Max"}}), json!({"transform": {"type": "Increase"}})];
    let rules = [
        rollup("both", json!([step("both_total", &["Sum", "Max"])])),
        rollup("growth", json!([max, increase, step("growth", &["Sum"])])),
    ];
    let config = json!({"coordinator": {"downsample": {"rules": {"rollupRules": rules}}}});
    let node = start_with(&config.to_string(), &[]);
    let mut client = node.client();
    add_namespace_of(&mut client, "hours", (720, "24h"), Some(("1h", true)));

    let begin_ms = past_hour_ms();
    let halves = [40, 60, 150, 50, 100, 200];
    send(&mut client, &[deltas("usage", (begin_ms, HOUR_MS / 2), &halves)]);

    for query in ["increase(usage_total[1h])", "increase(both_total[1h])", "growth"] {
        wait_until(query, || {
            let hours = [1, 2, 3].map(|hour| hourly(&mut client, query, begin_ms + hour * HOUR_MS));
            hours == [100.0, 200.0, 300.0]
        });
    }
    assert_eq!(hourly(&mut client, "increase(usage_total[5h])", begin_ms + 5 * HOUR_MS), 600.0);
    assert_eq!(hourly(&mut client, "idelta(usage_total[5h])", begin_ms + 3 * HOUR_MS), 300.0);
    assert_eq!(hourly(&mut client, "idelta(usage_total[5h])", begin_ms + 5 * HOUR_MS), 0.0);
    assert_eq!(hourly(&mut client, "both_total{agg=\"max\"}", begin_ms + 2 * HOUR_MS), 150.0);
    assert_eq!(client.number("increase(usage_total[700h])", now_ms()), 600.0);
}

#[test]
fn a_sender_that_exports_less_often_than_the_resolution_has_a_steady_rate_or_an_info() {
    let node = start_with("", &[]);
    let mut client = node.client();
    add_namespace_of(&mut client, "fine", (720, "24h"), Some(("10s", true)));
    let begin_ms = past_hour_ms();
    let often = deltas("often", (begin_ms, MINUTE_MS), &[60; 30]);
    send(&mut client, &[often, deltas("seldom", (begin_ms, 5 * MINUTE_MS), &[300; 6])]);

    let mut downsampled = |query: &str, seconds: i64| {
        let form =
            encode_form(&[("query", query), ("time", &(begin_ms / 1000 + seconds).to_string())]);
        let headers = [("M3-Metrics-Type", "aggregated"), ("M3-Storage-Policy", "10s:720h")];
        client.send("GET", &format!("/api/v1/query?{form}"), &headers, b"").expect(200).json()
    };
    let value = |response: Value| response["data"]["result"][0]["value"][1].clone();
    wait_until("both are downsampled", || {
        value(downsampled("increase(often_total[1h]) + increase(seldom_total[1h])", 3600)) == "3600"
    });

    for seconds in (1200..1320).step_by(7) {
        for query in ["rate(often_total[75s])", "irate(often_total[20m])"] {
            assert_eq!(value(downsampled(query, seconds)), "1", "{query} at {seconds} s");
        }
        for query in ["rate(seldom_total[7m])", "irate(seldom_total[20m])"] {
            assert_contains(&annotations(&downsampled(query, seconds)), &["does not divide"]);
        }
    }
}

#[test]
fn the_health_of_a_rule_shows_that_it_takes_deltas_for_totals() {
    let rules = [
        json!({"record": "copied", "expr": "orders_total"}),
        json!({"record": "summed", "expr": "sum(orders_total)"}),
        json!({"alert": "Many", "expr": "orders_total > 5"}),
        json!({"record": "rated", "expr": "sum(rate(orders_total[5m]))"}),
        json!({"alert": "Stopped", "expr": "sum(rate(stopped_total[5m])) == 0"}),
    ];
    let groups = json!({"groups": [{"name": "shop", "interval": "1s", "rules": rules}]});
    let mut site = Site::new();
    std::fs::write(site.dir.path().join("rules.yml"), groups.to_string()).unwrap();
    site.start(&json!({"rule_files": ["rules.yml"]}));

    let mut client = site.client();
    let since = |minutes: i64| (now_ms() - minutes * MINUTE_MS, MINUTE_MS);
    send(&mut client, &[deltas("orders", since(11), &[10; 10])]);
    send(&mut client, &[deltas("stopped", since(90), &[10; 10])]);

    wait_until("all rules have run", || {
        let response = client.get("/api/v1/rules").expect(200).json();
        let rules = &response["data"]["groups"][0]["rules"];
        let says = |at: usize, words| rules[at]["lastError"].to_string().contains(words);
        says(0, "the result has deltas")
            && says(1, "no running total")
            && says(2, "no running total")
            && rules[3]["health"] == "ok"
            && !says(3, "delta")
            && rules[4]["state"] == "firing"
    });
}

#[test]
fn a_step_of_graphite_has_the_sum_of_its_deltas() {
    let node = Node::start(&[]);
    let mut client = node.client();
    let begin_ms = past_hour_ms();
    for second in [7, 23, 41] {
        send(&mut client, &[deltas("orders", (begin_ms + second * 1000, MINUTE_MS), &[10; 60])]);
    }

    let mut render = |target: &str| {
        let target = target.replace('X', "seriesByTag('name=orders_total')");
        let [from, until] = [begin_ms / 1000, begin_ms / 1000 + 3900].map(|s| s.to_string());
        let form = [("target", &*target), ("from", &from), ("until", &until)];
        client.get(&format!("/render?storage_step=1m&{}", encode_form(&form))).expect(200)
    };
    for target in ["X", "sumSeries(X)"] {
        let response = render(target);
        let points = response.json()[0]["datapoints"].as_array().unwrap().clone();
        assert_eq!(points.iter().filter_map(|point| point[0].as_f64()).sum::<f64>(), 1800.0);
        assert_eq!(response.header("m3-warnings"), None);
    }
    assert_contains(render("perSecond(X)").header("m3-warnings").unwrap(), &["no running total"]);
}

#[test]
fn graphite_counts_deltas_once_where_raw_samples_follow_downsampled_ones() {
    let rules = "retentionRules: [{selector: orders_total, keep: 2h, then: ['5m:720h']}]";
    let node = start_with(rules, &[]);
    let mut client = node.client();
    add_namespace_of(&mut client, "windows", (720, "24h"), Some(("5m", true)));

    // Without a current sample, retention counts back from the end of the newest block, which is
    // yesterday's in the first hours of a day.
    client.write("up", &[(now_ms(), 1.0)]).expect(200);

    let begin_ms = now_ms() / (5 * MINUTE_MS) * 5 * MINUTE_MS - 150 * MINUTE_MS;
    send(&mut client, &[deltas("orders", (begin_ms, MINUTE_MS), &[10; 60])]);

    let [from, until] = [begin_ms / 1000, begin_ms / 1000 + 4200].map(|s| s.to_string());
    let form = [("target", "seriesByTag('name=orders_total')"), ("from", &from), ("until", &until)];
    wait_until("each step has one window", || {
        let response = client.get(&format!("/render?{}", encode_form(&form))).expect(200).json();
        let points = response[0]["datapoints"].as_array().into_iter().flatten();
        points.filter_map(|point| point[0].as_f64()).eq([50.0; 12])
    });
}

#[test]
fn writers_at_several_sites_add_up_and_copies_count_once() {
    let central = Site::started(&json!({}));
    let forwarding = with_targets(&[target("central", central.addr, &json!({}))]);
    let eu = Site::started(&forwarding);
    let remotes = [remote("eu", eu.addr, &json!({})), remote("central", central.addr, &json!({}))];
    let us = Site::started(&merged(forwarding, &with_remotes(&remotes)));

    let minutes = (now_ms() / MINUTE_MS * MINUTE_MS - 30 * MINUTE_MS, MINUTE_MS);
    let end_ms = minutes.0 + 10 * MINUTE_MS;
    let mut size = super::point((minutes.0, minutes.0 + MINUTE_MS), 0);
    size = merged(size, &json!({"count": 1, "zeroCount": 1}));
    size.as_object_mut().unwrap().remove("asInt");
    let sizes = json!({"aggregationTemporality": 1, "dataPoints": [size]});
    let metrics = [
        deltas("orders", minutes, &[20; 10]),
        json!({"name": "sizes", "exponentialHistogram": sizes}),
    ];

    for (site, host) in [(&eu, "a"), (&us, "b"), (&eu, "c")] {
        send_with(&mut site.client(), &[], &[resource(&[("host.name", host)], &metrics)]);
    }

    let totals = |site: &Site| {
        let queries = [
            "increase(orders_total[10m])",
            "rate(orders_total[75s])",
            "histogram_count(increase(sizes[10m]))",
            "count(rate(orders_total[5m] offset -15m) == 0)",
        ];
        queries.map(|query| site.client().number(query, end_ms))
    };
    assert_eq!(totals(&us), [600.0, 1.0, 3.0, 1.0]);
    wait_until("the copy has all writers", || totals(&central) == [600.0, 1.0, 3.0, 1.0]);
    assert_eq!(totals(&us), [600.0, 1.0, 3.0, 1.0]);
    assert_eq!(annotations(&us.client().instant("increase(orders_total[10m])", end_ms)), "");

    // The export of host `a` goes to two data centers, as after a retry. Each data center returns
    // only sums, which do not reveal that a data point is in both. So a query across them may count
    // it twice, and must warn.
    let alone = Site::started(&with_remotes(&[remote("eu", eu.addr, &json!({}))]));
    for host in ["a", "d"] {
        send_with(&mut alone.client(), &[], &[resource(&[("host.name", host)], &metrics)]);
    }
    let response = alone.client().instant("increase(orders_total[10m])", end_ms);
    assert_contains(&response["warnings"].to_string(), &["delta"]);
}

#[test]
fn deltas_that_leave_for_another_system_are_reported() {
    let other = Target::start();
    let site = Site::started(&with_targets(&[target("other", other.addr, &json!({}))]));
    let mut client = site.client();
    send(&mut client, &[deltas("orders", (now_ms() - 4 * MINUTE_MS, MINUTE_MS), &[10; 3])]);

    let warnings = |client: &mut Client, path: &str, selector: &str| {
        let response = client.get(&format!("{path}?{}", encode_form(&[("match[]", selector)])));
        response.expect(200).header("m3-warnings").unwrap_or_default().to_owned()
    };
    for path in ["/federate", "/api/v1/export"] {
        assert_eq!(warnings(&mut client, path, "{__temporality__=\"delta\"}"), "");
        assert_contains(&warnings(&mut client, path, "orders_total"), &["series of deltas"]);
    }
    problems_of(&site, "federation returns series of deltas");
    problems_of(&site, "the target other is sent series of deltas");
}

#[test]
fn an_export_warns_of_deltas_that_depend_on_their_start_timestamps() {
    let node = start_with("coordinator: {query: {prometheus: {startTimestamps: true}}}", &[]);
    let mut client = node.client();
    let begin_ms = past_hour_ms();
    let totals = [1, 2].map(|n| super::point((begin_ms, begin_ms + n * MINUTE_MS), n));
    let totals = super::counter("totals", false, &totals);
    send(&mut client, &[deltas("orders", (begin_ms, MINUTE_MS), &[10; 3]), totals]);

    let response = client.get("/api/v1/export?match[]=totals_total").expect(200);
    assert_eq!(response.header("m3-warnings"), None);
    let response = client.get("/api/v1/export?match[]=orders_total").expect(200);
    assert_contains(response.header("m3-warnings").unwrap(), &["lacks start timestamps"]);
}
