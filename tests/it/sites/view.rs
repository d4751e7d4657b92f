//! One view of several sites: failures, filters, restrictions, loops and limits, each with raw
//! series and with pushdown.

use super::{Link, LinkState, Site, merged, remote, with_remotes};
use crate::harness::{
    DAY_MS, HOUR_MS, MINUTE_MS, Response, assert_contains, encode_form, now_ms, wait_until,
    write_body,
};
use crate::resolutions::add_namespace_of;
use serde_json::{Value as Json, json};

const MISSING: &str = "remote_store_eu_fetch_data_error";
const LIMITED: &str = "m3-results-limited";
const LOCAL: (&str, &str) = ("M3-Fanout", "none");

/// The options of the remote for raw series, and for pushdown.
fn paths() -> [Json; 2] {
    [json!({}), json!({ "owns": { "dc": ["eu"] } })]
}

/// Writes the series `m{dc, n, team}`, one for each of `values`; the teams alternate.
fn write(site: &Site, dc: &str, values: &[f64], ms: i64) {
    for (n, value) in values.iter().enumerate() {
        let team = ["a", "b"][n % 2];
        let n = n.to_string();
        let labels = [("__name__", "m"), ("dc", dc), ("n", n.as_str()), ("team", team)];
        site.client().remote_write(&write_body(&[(&labels, &[(ms, *value)])])).expect(200);
    }
}

/// `us` has series with the sum 3, and reaches those of `eu`, with the sum 70, over `link`.
struct Sites {
    us: Site,
    eu: Site,
    link: Link,
    /// The time of all samples.
    ms: i64,
}

impl Sites {
    fn start() -> Self {
        let us = Site::started(&json!({}));
        let mut eu = Site::new();
        eu.cores = "0,1";
        eu.start(&json!({}));
        let ms = now_ms() - MINUTE_MS;
        write(&us, "us", &[1.0, 2.0], ms);
        write(&eu, "eu", &[10.0, 20.0, 40.0], ms);
        Self { link: Link::to(eu.addr), us, eu, ms }
    }

    /// Restarts `us` with these options of the remote, and more keys of `coordinator`.
    fn configure(&mut self, options: &Json, more: &Json) {
        let config = with_remotes(&[remote("eu", self.link.addr, options)]);
        self.us.start(&merged(config, &json!({ "coordinator": more })));
    }

    fn query(&self, query: &str, headers: &[(&str, &str)]) -> Response {
        get(&self.us, "/api/v1/query", &[("query", query)], headers)
    }

    /// A request to each kind of endpoint that fans out.
    fn read_all(&self, headers: &[(&str, &str)]) -> [Response; 4] {
        let others = ["/api/v1/series", "/federate", "/api/v1/label/dc/values"];
        let [series, federated, values] =
            others.map(|path| get(&self.us, path, &[("match[]", "m")], headers));
        [self.query("m", headers), series, federated, values]
    }

    /// For each response of [`Self::read_all`], the sites whose series it has.
    fn seen(&self, headers: &[(&str, &str)]) -> [String; 4] {
        self.read_all(headers).map(|response| {
            let text = response.expect(200).text();
            let seen = ["eu", "us"].into_iter().filter(|dc| text.contains(&format!("\"{dc}\"")));
            seen.collect::<Vec<_>>().join(" ")
        })
    }
}

fn get(site: &Site, path: &str, form: &[(&str, &str)], headers: &[(&str, &str)]) -> Response {
    site.client().send("GET", &format!("{path}?{}", encode_form(form)), headers, b"")
}

/// The only value of an instant query.
fn value(response: &Response) -> f64 {
    let json = response.json();
    let value = json["data"]["result"][0]["value"][1].as_str();
    value.unwrap_or_else(|| panic!("{json}")).parse().unwrap()
}

#[test]
fn a_failed_site_fails_the_read_and_is_named() {
    let mut sites = Sites::start();
    for path in paths() {
        sites.configure(&path, &json!({}));
        sites.link.set(LinkState::Cut);
        for response in sites.read_all(&[]) {
            assert_contains(&response.expect(503).text(), &["remote site eu: "]);
        }

        assert_eq!(sites.us.status()["remotes"][0]["failures"], 4);
        let own = sites.query("sum(m{dc=\"us\"})", &[]);
        assert_eq!(own.status == 200, path["owns"].is_object(), "an owner has no other series");
        sites.link.set(LinkState::Open);
        assert_eq!(value(&sites.query("sum(m)", &[])), 73.0);
    }
}

#[test]
fn with_warn_this_site_answers_from_what_it_has() {
    let mut sites = Sites::start();
    // One series has been forwarded.
    write(&sites.us, "eu", &[10.0], sites.ms);

    for path in paths() {
        sites.configure(&merged(path, &json!({ "errorBehavior": "warn" })), &json!({}));
        sites.link.set(LinkState::Open);
        let before = sites.link.response_bytes();
        let whole = sites.query("sum(m)", &[]);
        assert_eq!((value(&whole), whole.header(LIMITED)), (73.0, None));

        let almost_all = LinkState::CutAfter(sites.link.response_bytes() - before - 20);
        for state in [almost_all, LinkState::Cut] {
            sites.link.set(state);
            let response = sites.query("sum(m)", &[]);
            assert_eq!((value(&response), response.header(LIMITED)), (13.0, Some(MISSING)));
            assert_eq!(response.json()["warnings"][0], MISSING);
        }

        for response in sites.read_all(&[]) {
            assert_eq!(response.expect(200).header(LIMITED), Some(MISSING));
        }
    }
}

#[test]
fn a_silent_site_leaves_time_to_answer_without_it() {
    let mut sites = Sites::start();
    sites.link.set(LinkState::Silent);
    sites.configure(&json!({ "timeout": "100ms" }), &json!({}));
    let failed = sites.query("m", &[]);
    assert_eq!(failed.json()["errorType"], "timeout");
    assert_contains(&failed.text(), &["remote site eu: "]);

    let [_, owner] = paths();
    sites.configure(&merged(owner, &json!({ "errorBehavior": "warn" })), &json!({}));
    let response = sites.query("sum(m)", &[("M3-Timeout", "6s")]);
    assert_eq!((value(&response), response.header(LIMITED)), (3.0, Some(MISSING)));
    wait_until("the request that took too long is closed", || sites.link.connections() == 0);

    let mut client = sites.us.client();
    let request = "GET /api/v1/query?query=m HTTP/1.1\r\nHost: us\r\nM3-Timeout: 10m\r\n\r\n";
    client.write_raw(request.as_bytes()).unwrap();
    wait_until("the site is asked", || sites.link.connections() == 1);
    drop(client);
    wait_until("the request is canceled", || sites.link.connections() == 0);
}

#[test]
fn filters_choose_the_sites() {
    let mut sites = Sites::start();
    let cases = [
        (["local_only", "remote_only"], ["us", "eu"]),
        (["remote_only", "allow_none"], ["eu", ""]),
        (["allow_none", "allow_all"], ["", "eu us"]),
        (["allow_all", "local_only"], ["eu us", "us"]),
    ];

    for (([read, tags], [series, labels]), path) in cases.into_iter().zip(paths().iter().cycle()) {
        sites.configure(path, &json!({ "filter": { "read": read, "completeTags": tags } }));
        assert_eq!(sites.seen(&[]), [series, series, series, labels], "{read} {tags}");
        assert_eq!(sites.seen(&[LOCAL]), ["us"; 4], "another site gets this one's series");
    }
}

#[test]
#[ignore = "system"]
fn a_restriction_holds_at_every_site() {
    let mut sites = Sites::start();
    let only = |name: &str, value: &str| {
        let matcher = json!({ "name": name, "type": "EQUAL", "value": value });
        json!({ "match": [matcher], "strip": [name] })
    };
    let team = only("team", "b").to_string();
    let site = only("dc", "eu").to_string();
    let [team, site] = [&team, &site].map(|text| [("M3-Restrict-By-Tags-JSON", text.as_str())]);

    for path in paths() {
        sites.configure(&path, &json!({}));
        assert_eq!(value(&sites.query("sum(m)", &team)), 22.0);
        assert_eq!(value(&sites.query("topk(1, m)", &team)), 20.0);
        assert_eq!(value(&sites.query("sum(m)", &site)), 70.0);

        for response in sites.read_all(&team) {
            let text = response.expect(200).text();
            let is_hidden = !text.contains("team") && !text.contains("\"0\"");
            assert!(text.contains("\"eu\"") && is_hidden, "{text}");
        }

        let numbers = get(&sites.us, "/api/v1/label/n/values", &[], &team);
        assert_eq!(numbers.json()["data"], json!(["1"]));
    }

    // The remote adds its own.
    sites.eu.start(&json!({ "coordinator": { "query": { "restrictTags": only("team", "a") } } }));
    assert_eq!(value(&sites.query("sum(m)", &[])), 53.0);
}

#[test]
fn sites_that_list_each_other_ask_once() {
    let mut sites = Sites::start();
    let back = Link::to(sites.us.addr);
    sites.eu.start(&with_remotes(&[remote("us", back.addr, &json!({}))]));
    for path in paths() {
        sites.configure(&path, &json!({}));
        assert_eq!(value(&sites.query("sum(m) + count(m)", &[])), 78.0);
        assert_eq!(sites.us.status()["remotes"][0]["requests"], 1, "all selectors in one request");
        assert_eq!(sites.seen(&[]), ["eu us"; 4]);
    }

    assert_eq!(back.request_bytes(), 0);
    let before = sites.link.request_bytes();
    assert_eq!(value(&get(&sites.eu, "/api/v1/query", &[("query", "sum(m)")], &[])), 73.0);
    assert_eq!(sites.link.request_bytes(), before);
}

#[test]
fn limits_apply_at_each_site() {
    let mut sites = Sites::start();
    let most = |count| ("M3-Limit-Max-Series", count);
    for path in paths() {
        sites.configure(&path, &json!({}));
        assert_eq!(value(&sites.query("count(m)", &[most("4")])), 5.0);
        let rejected = sites.query("count(m)", &[most("3")]).expect(422);
        assert_contains(&rejected.text(), &["remote site eu: ", "M3-Limit-Max-Series"]);
        let cut = sites.query("count(m)", &[most("2"), ("M3-Limit-Require-Exhaustive", "false")]);
        let applied = Some("max_fetch_series_limit_applied");
        assert_eq!((value(&cut), cut.header(LIMITED)), (4.0, applied));
        let own = sites.query("count(m{dc=\"us\"})", &[most("2")]).expect(400);
        assert_contains(&own.text(), &["query exceeded limit", "series_matched=2"]);
    }

    let many: Vec<_> = (0..50_000).map(|at| (sites.ms - 50_000 + at, 1.0)).collect();
    let labels = [("__name__", "dense"), ("dc", "eu")];
    sites.eu.client().remote_write(&write_body(&[(&labels, &many)])).expect(200);
    let small = json!({ "limits": { "perQuery": { "maxMemoryBytes": "512KiB" } } });
    let [raw, owner] = paths();
    sites.configure(&raw, &small);

    let rejected = sites.query("count_over_time(dense[1h])", &[]).expect(422);
    assert_contains(&rejected.text(), &["remote site eu: ", "maxMemoryBytes"]);
    sites.configure(&owner, &small);
    assert_eq!(value(&sites.query("count_over_time(dense[1h])", &[])), 50_000.0);
}

#[test]
fn results_of_other_sites_are_traced_and_not_cached() {
    let mut sites = Sites::start();
    let old_ms = (sites.ms - 30 * MINUTE_MS) / 1000 * 1000;
    let start = (old_ms / 1000).to_string();
    let end = (old_ms / 1000 + 60).to_string();
    let form = [("query", "sum(m)"), ("start", &start), ("end", &end), ("step", "60")];

    for (path, span) in paths().iter().zip(["site eu: read raw series", "site eu, core 1: "]) {
        sites.configure(path, &json!({}));
        for written in [5.0, 6.0] {
            write(&sites.eu, "eu", &[written], old_ms);
            let response = get(&sites.us, "/api/v1/query_range", &form, &[]).json();
            assert_eq!(response["data"]["result"][0]["values"][0][1], written.to_string());
        }
        let traced = get(&sites.us, "/api/v1/query", &[("query", "m"), ("trace", "1")], &[]);
        assert_contains(&traced.text(), &[span]);
    }
}

#[test]
fn a_counter_that_two_sites_scrape_has_no_resets() {
    let mut sites = Sites::start();
    let labels = [("__name__", "c_total")];
    // The second scrape lags by several samples, and goes on when the first has ended.
    for (site, rounds, offset_ms, base) in [(&sites.us, 20, 0, 1000), (&sites.eu, 40, 7000, 900)] {
        let sample = |round: i64| {
            (sites.ms - 10 * MINUTE_MS + round * 15_000 + offset_ms, (base + round * 15) as f64)
        };
        let samples: Vec<_> = (0..rounds).map(sample).collect();
        site.client().remote_write(&write_body(&[(&labels, &samples)])).expect(200);
    }

    sites.configure(&json!({}), &json!({}));
    let mut client = sites.us.client();
    for ms in (0..8).map(|minutes| sites.ms - minutes * MINUTE_MS) {
        assert_eq!(client.number("count(c_total)", ms), 1.0);
        assert_eq!(client.number("resets(c_total[2m])", ms), 0.0);
        let rate = client.number("rate(c_total[2m])", ms);
        assert!((rate - 1.0).abs() < 1e-9, "{rate}");
    }
}

#[test]
fn own_downsampled_samples_keep_their_lookback() {
    let mut sites = Sites::start();
    sites.configure(&json!({}), &json!({}));
    let mut client = sites.us.client();
    add_namespace_of(&mut client, "raw", (4, "1h"), None);
    add_namespace_of(&mut client, "hourly", (8760, "24h"), Some(("1h", true)));

    let hour_ms = (sites.ms - DAY_MS) / HOUR_MS * HOUR_MS;
    let body = write_body(&[(&[("__name__", "load")], &[(hour_ms, 7.0)])]);
    let headers = [("M3-Metrics-Type", "aggregated"), ("M3-Storage-Policy", "1h:8760h")];
    client.send("POST", "/api/v1/prom/remote/write", &headers, &body).expect(200);
    assert_eq!(client.number("load", hour_ms + 50 * MINUTE_MS), 7.0);
}
