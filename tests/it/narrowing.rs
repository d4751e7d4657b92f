//! `extra_label` and `extra_filters[]` at every kind of endpoint, and the databases of InfluxDB.

use crate::harness::{Client, Node, assert_contains, escape, now_ms, wait_until, write_body};
use crate::limits::start_with;

const RESTRICTIONS: [(&str, &str); 3] = [
    ("extra_label", "team=own_team"),
    ("extra_filters[]", "{team=~\"own.*\"}"),
    ("extra_filters", "{team=\"own_team\"}"),
];

fn write_teams(client: &mut Client) {
    for team in ["own_team", "other_team"] {
        let labels = [("__name__", "revenue"), ("team", team), (team, "yes")];
        client.remote_write(&write_body(&[(&labels, &[(now_ms() - 60_000, 1.0)])])).expect(200);
    }
}

#[test]
fn every_read_has_only_the_series_that_the_parameters_allow() {
    let node = Node::start(&["--cores", "0,1"]);
    let client = &mut node.client();
    write_teams(client);

    let now = now_ms() / 1000;
    let paths = [
        "/api/v1/query?query=revenue".to_owned(),
        format!("/api/v1/query_range?query=revenue&start={}&end={now}&step=15", now - 3600),
        "/api/v1/series?match[]=revenue".to_owned(),
        "/api/v1/labels?limit=0".to_owned(),
        "/api/v1/label/team/values?limit=0".to_owned(),
        "/api/v1/search/label_values?label=team".to_owned(),
        "/api/v1/status/tsdb?focusLabel=team".to_owned(),
        "/api/v1/export?match[]=revenue".to_owned(),
        "/federate?match[]=revenue".to_owned(),
        format!("/api/v1/graphite/render?target={}", escape("seriesByTag('name=revenue')")),
    ];

    for path in paths {
        assert_contains(&client.get(&path).expect(200).text(), &["own_team", "other_team"]);
        for (name, value) in RESTRICTIONS {
            let path = format!("{path}&{name}={}", escape(value));
            let text = client.get(&path).expect(200).text();
            assert!(text.contains("own_team") && !text.contains("other_team"), "{path}: {text}");
        }
    }
}

#[test]
fn a_deletion_leaves_the_series_that_the_parameters_exclude() {
    let node = Node::start(&["--cores", "0"]);
    let client = &mut node.client();
    for (name, value) in RESTRICTIONS {
        write_teams(client);
        let path = format!("/api/v1/admin/tsdb/delete_series?{name}={}", escape(value));
        client.post_form(&path, &[("match[]", "revenue")]).expect(204);

        let left = client.get("/api/v1/query?query=revenue").expect(200).text();
        assert!(left.contains("other_team") && !left.contains("own_team"), "{name}: {left}");
    }
}

#[test]
fn what_cannot_be_honored_is_rejected() {
    let node = Node::start(&["--cores", "0"]);
    let client = &mut node.client();
    let own = format!("extra_filters[]={}", escape("{team=\"own_team\"}"));

    for (path, words) in [
        ("/api/v1/query?query=up&extra_label=team", "is not name=value"),
        ("/api/v1/query?query=up&extra_filters[]=rate(a)", "extra_filters[]"),
        ("/config/v1/rules?extra_label=a=b", "cannot be restricted"),
        ("/api/v1/status/tsdb/blocks?extra_label=a=b", "cannot be restricted"),
        ("/api/v1/status/top_queries?extra_label=a=b", "cannot be restricted"),
        ("/api/v1/services/m3db/namespace?extra_label=a=b", "cannot be restricted"),
    ] {
        assert_contains(&client.get(path).expect(400).text(), &[words]);
    }

    // A form must not widen the filter that a proxy has put into the URL.
    let widened = [("query", "revenue"), ("extra_filters[]", "{team=\"other_team\"}")];
    let response = client.post_form(&format!("/api/v1/query?{own}"), &widened).expect(400);
    assert_contains(&response.text(), &["combine them into one"]);
    client.post_form(&format!("/api/v1/admin/tsdb/snapshot?{own}"), &[]).expect(400);
}

#[test]
fn a_request_that_was_meant_to_destroy_less_destroys_nothing() {
    let node = Node::start(&["--cores", "0"]);
    let client = &mut node.client();
    write_teams(client);
    let delete = "/api/v1/admin/tsdb/delete_series?match[]=revenue";

    for name in ["extra_label[]", "extra_labels", "extra_filter", "namespace", "stop", "dry_run"] {
        let response = client.send("POST", &format!("{delete}&{name}=team=own_team"), &[], b"");
        assert_contains(&response.expect(400).text(), &[name]);
    }
    let plain = [("Content-Type", "text/plain")];
    let response = client.send("POST", delete, &plain, b"extra_label=team=own_team").expect(400);
    assert_contains(&response.text(), &["the body is not read"]);

    let response = client.send("POST", "/api/v1/retention/force?tenant=a", &[], b"").expect(400);
    assert_contains(&response.text(), &["tenant", "it takes no parameters"]);
    let response = client.post_form("/api/v1/downsample/backfill", &[("match[]", "revenue")]);
    assert_contains(&response.expect(400).text(), &["it takes start, end"]);
    let form = [("Content-Type", "application/x-www-form-urlencoded")];
    client.send("POST", delete, &form, br#"{"end":"1"}"#).expect(400);

    let create = r#"{"type":"local","namespaceName":"default","retentionTime":"1m"}"#;
    for (method, path, body) in [
        ("POST", delete, ""),
        ("POST", "/api/v1/retention/force", ""),
        ("POST", "/api/v1/database/create", create),
        ("DELETE", "/api/v1/services/m3db/namespace/default", ""),
    ] {
        let response = client.send(method, path, &[("Dry-Run", "true")], body.as_bytes());
        assert_contains(&response.expect(400).text(), &["has no dry run"]);
    }
    assert_eq!(client.number("count(revenue)", now_ms()), 2.0);
}

fn write_influx(node: &Node, path: &str, line: &str) {
    let line = format!("{line} {}", (now_ms() / 1000 - 60) * 1_000_000_000);
    node.client().send("POST", path, &[], line.as_bytes()).expect(204);
}

#[test]
fn influx_databases_that_share_a_series_are_reported() {
    let node = Node::start(&["--cores", "0,1"]);
    let problems = || node.client().get("/api/v1/status/node").json()["data"]["problems"].take();
    write_influx(&node, "/write?db=prod", "queue,name=mail length=900");
    write_influx(&node, "/api/v2/write?bucket=prod", "queue,name=mail length=900");
    write_influx(&node, "/write?db=apart", "queue,name=print length=5");
    write_influx(&node, "/write?db=staging", "queue,name=mail length=1");

    wait_until("the node has a problem", || problems().to_string().contains("staging"));
    let problems = problems();
    assert_eq!(problems.as_array().unwrap().len(), 1, "{problems}");
    assert_contains(&problems.to_string(), &["queue_length", "prod", "influx.databaseLabel"]);

    write_influx(&node, "/write?db=apart&rp=autogen", "queue,name=print length=5");
    write_influx(&node, "/write?db=apart&rp=weekly", "queue,name=print length=6");
    let problems = || node.client().get("/api/v1/status/node").json()["data"]["problems"].take();
    wait_until("retention policies collide", || problems().to_string().contains("weekly"));
    assert_eq!(problems().as_array().unwrap().len(), 2);

    write_influx(&node, "/write?db=iot", "pump speed=1");
    write_influx(&node, "/api/v2/write?bucket=iot&org=north", "pump speed=1");
    write_influx(&node, "/api/v2/write?bucket=iot&org=south", "pump speed=2");
    wait_until("organizations collide", || problems().to_string().contains("south"));
    assert_eq!(problems().as_array().unwrap().len(), 3);

    write_influx(&node, "/api/v2/write?bucket=staging", "queue,name=print length=1");
    wait_until("each version of the API is sampled", || problems().as_array().unwrap().len() == 4);
}

#[test]
fn a_setting_makes_the_influx_database_a_label() {
    let node = start_with("influx: {databaseLabel: db}", &["--cores", "0"]);
    write_influx(&node, "/write?db=prod", "queue length=900");
    write_influx(&node, "/api/v2/write?bucket=staging", "queue length=1");
    write_influx(&node, "/write", "queue length=20");

    let values = ["prod", "staging", ""]
        .map(|db| node.client().number(&format!("queue_length{{db='{db}'}}"), now_ms()));
    assert_eq!(values, [900.0, 1.0, 20.0]);

    write_influx(&node, "/write?db=prod", "postgres,db=users size=1");
    write_influx(&node, "/api/v2/write?bucket=prod/autogen", "postgres,db=orders size=2");
    let size = |db| format!("postgres_size{{db='prod',exported_db='{db}'}}");
    assert_eq!(["users", "orders"].map(|db| node.client().number(&size(db), now_ms())), [1.0, 2.0]);

    write_influx(&node, "/write?db=prod", "postgres,db=users,exported_db=own size=3");
    assert_eq!(node.client().number(&size("own"), now_ms()), 3.0);
}
