//! The requests of Grafana's Graphite data source, as its backend and its frontend send them, with
//! the data source's URL at M3's prefix and at the root.

use super::{GRAPHITE, lines_of, now_rounded, send_lines, start, targets, values};
use crate::harness::{Client, encode_form};
use serde_json::{Value as Json, json};

struct Grafana {
    client: Client,
    url: &'static str,
    now: i64,
}

impl Grafana {
    /// A query over the last hour. The backend sends Unix seconds.
    fn query(&mut self, target: &str, max_data_points: &str) -> Json {
        let from = (self.now - 3600).to_string();
        let until = self.now.to_string();
        let form = [
            ("format", "json"),
            ("from", &from),
            ("maxDataPoints", max_data_points),
            ("target", target),
            ("until", &until),
        ];
        self.client.post_form(&format!("{}/render", self.url), &form).expect(200).json()
    }

    /// A GET with the dashboard's range, which the frontend writes relative to now.
    fn get(&mut self, path: &str, params: &[(&str, &str)]) -> Json {
        let target = format!("{}{path}?{}&from=-6h&until=now", self.url, encode_form(params));
        self.client.get(&target).expect(200).json()
    }

    fn checks_health_and_queries(&mut self) {
        let health = self.query("constantLine(100)", "100");
        assert!(values(&health[0]).len() > 1, "{health}");
        assert!(values(&health[0]).iter().all(|value| *value == Some(100.0)), "{health}");

        // The frontend appends the query's id to each name, to tell the results apart.
        let panel = self.query(r#"aliasSub(servers.*.load, "(^.*$)", "\1 A")"#, "1000");
        assert_eq!(targets(&panel), ["servers.a.load A", "servers.b.load A"]);
        let points = panel[1]["datapoints"].as_array().unwrap();
        let filled = points.iter().filter(|point| !point[0].is_null());
        let filled: Vec<_> = filled.map(|point| (point[0].as_f64(), point[1].as_i64())).collect();
        assert_eq!(filled, [(Some(2.0), Some(self.now - 60))]);
        assert!(values(&self.query("servers.a.load", "20")[0]).len() <= 20);

        let tagged = self.query("seriesByTag('name=disk.used', 'dc=eu')", "1000");
        assert_eq!(targets(&tagged), ["disk.used;dc=eu;host=a"]);
        assert_eq!(tagged[0]["tags"], json!({"name": "disk.used", "dc": "eu", "host": "a"}));
    }

    fn browses_paths(&mut self) {
        // The range is in the URL, and the query in the body, where it is not escaped.
        let path = format!("{}/metrics/find?from=-6h&until=now", self.url);
        let form = [("Content-Type", "application/x-www-form-urlencoded")];
        let mut find = |body: &str| self.client.send("POST", &path, &form, body.as_bytes());
        let branch =
            json!({"id": "servers.a", "text": "a", "leaf": 0, "expandable": 1, "allowChildren": 1});
        assert_eq!(find("query=servers.{a,c}").expect(200).json(), json!([branch]));

        let leaves = find("query=servers.*.l*").expect(200).json();
        assert_eq!((&leaves[0]["text"], &leaves[0]["expandable"]), (&json!("load"), &json!(0)));
        assert_eq!(
            self.get("/metrics/expand", &[("query", "*.*.load")]),
            json!({"results": ["servers.a.load", "servers.b.load"]})
        );
    }

    fn completes_tags(&mut self) {
        let values = "/tags/autoComplete/values";
        let tags = "/tags/autoComplete/tags";
        assert_eq!(self.get(tags, &[("limit", "5000")]), json!(["dc", "host", "name"]));
        assert_eq!(self.get(tags, &[("expr", "dc=eu"), ("tagPrefix", "h")]), json!(["host"]));
        assert_eq!(self.get(values, &[("tag", "dc"), ("limit", "10000")]), json!(["eu", "us"]));
        assert_eq!(self.get(values, &[("tag", "dc"), ("limit", "1")]), json!(["eu"]));

        let narrowed = [("expr", "name=disk.used"), ("expr", "dc!=eu"), ("tag", "host")];
        assert_eq!(self.get(values, &narrowed), json!(["b"]));
        let names = self.get(values, &[("tag", "name"), ("valuePrefix", "disk")]);
        assert_eq!(names, json!(["disk.used"]));
        assert_eq!(self.get("/tags", &[])[0]["tag"], "dc");
        assert_eq!(self.get("/tags/dc", &[])["values"][1]["value"], "us");
    }

    fn loads_the_editor(&mut self) {
        let functions = self.get("/functions", &[]);
        assert!(functions.as_object().unwrap().len() > 150);

        for (name, function) in functions.as_object().unwrap() {
            assert!(function["name"] == *name && function["group"].is_string(), "{function}");
            for param in function["params"].as_array().unwrap() {
                assert!(param["name"].is_string() && param["type"].is_string(), "{function}");
            }
        }

        assert_eq!(self.get("/functions/scale", &[]), functions["scale"]);
        let version = self.client.get(&format!("{}/version", self.url)).expect(200).text();
        assert!(version.starts_with("1.1."), "Grafana needs 1.1 for tags: {version}");
        assert_eq!(self.get("/events/get_data", &[("tags", "deploy")]), json!([]));
    }
}

#[test]
fn the_requests_of_grafanas_data_source_work() {
    let node = start();
    let now = now_rounded(10);
    let series = [
        ("servers.a.load", 1.0),
        ("servers.b.load", 2.0),
        ("disk.used;host=a;dc=eu", 3.0),
        ("disk.used;host=b;dc=us", 4.0),
    ];
    send_lines(&node, &series.map(|(path, value)| lines_of(path, [(now - 60, value)])).concat());

    for url in [GRAPHITE, ""] {
        let mut grafana = Grafana { client: node.client(), url, now };
        grafana.checks_health_and_queries();
        grafana.browses_paths();
        grafana.completes_tags();
        grafana.loads_the_editor();
    }
}
