//! The parameters and formats of Graphite's endpoints, and both languages over the same data.

use super::{
    CARBON, GRAPHITE, get, lines_of, now_rounded, render, send_lines, start, targets, try_render,
    values,
};
use crate::harness::{Client, Node, Response, assert_contains, encode_form, now_ms, write_body};
use crate::limits::start_with;
use serde_json::{Value as Json, json};

/// 2023-11-14T22:13:20Z. A node without a retention takes samples of any age.
const THEN: i64 = 1_700_000_000;
const RANGE: (i64, i64) = (THEN, THEN + 30);

/// A node with three steps of `a.b` from [`THEN`] on, the second of them null, and two more paths.
fn filled(config: &str) -> Node {
    let node = start_with(config, &["--cores", "0,1"]);
    let lines = [
        lines_of("a.b", [(THEN, 1.5), (THEN + 20, 0.123_456_789)]),
        lines_of("a.b.c", [(THEN, 7.0)]),
        lines_of("a.d", [(THEN - 60, 8.0), (THEN + 60, 8.0)]),
    ];
    send_lines(&node, &lines.concat());
    node
}

/// The time of the first point of the first series.
fn first_time(rendered: &Json) -> i64 {
    rendered[0]["datapoints"][0][1].as_i64().unwrap()
}

#[test]
fn a_line_is_rendered_at_once_and_both_languages_read_all_data() {
    let node = start();
    let mut client = node.client();
    let now = now_ms() / 1000;
    send_lines(&node, &format!("servers.a.load 0.75 {now}\nservers.b.load 0.5 {now}\n"));
    for path in ["/api/v1/graphite/render?", "/render?from=-5min&", "/render/?from=-1h&"] {
        let rendered = client.get(&format!("{path}target=servers.a.load")).expect(200).json();
        assert!(values(&rendered[0]).contains(&Some(0.75)), "{path}");
    }
    assert_eq!(client.number("sum({__g0__=\"servers\",__g2__=\"load\"})", now_ms()), 1.25);

    let start = now_rounded(60) - 120;
    let samples = |value: f64| [(start * 1000, value), (start * 1000 + 60_000, 2.0 * value)];
    let labels = |code| [("__name__", "requests"), ("code", code), ("job", "api")];
    let body = write_body(&[(&labels("200"), &samples(10.0)), (&labels("500"), &samples(1.0))]);
    client.remote_write(&body).expect(200);
    let range = (start, start + 120);
    let errors = render(&mut client, "seriesByTag('name=requests','code=~5')", range);
    assert_eq!(targets(&errors), ["requests;code=500;job=api"]);
    assert_eq!(values(&errors[0]).len(), 12);
    let by_job = "groupByTags(seriesByTag('name=requests'),'sum','job')";
    let summed = try_render(&mut client, by_job, range, &[("storage_step", "1m")]).expect(200);
    assert_eq!(values(&summed.json()[0]), [Some(11.0), Some(22.0)]);

    let top = client.get("/api/v1/status/top_queries").expect(200).text();
    let metrics = client.get("/metrics").expect(200).text();
    assert_contains(&top, &[by_job]);
    assert_contains(&metrics, &["\"/api/v1/graphite/render\"", "\"/render\""]);
}

#[track_caller]
fn body_of(response: Response, content_type: &str) -> Vec<u8> {
    let response = response.expect(200);
    assert!(response.header("content-type").unwrap().starts_with(content_type), "{response:?}");
    assert_eq!(response.header("x-content-type-options"), Some("nosniff"));
    assert_eq!(response.header("access-control-allow-origin"), Some("*"));
    response.body
}

fn renders_in_every_format(client: &mut Client) {
    let mut text = |params: &[(&str, &str)], content_type| {
        let body = body_of(try_render(client, "a.b", RANGE, params), content_type);
        String::from_utf8_lossy(&body).into_owned()
    };
    let m3s = json!([{"target": "a.b", "tags": {"name": "a.b"}, "step_size_ms": 10_000,
        "datapoints": [[1.5, THEN], [null, THEN + 10], [0.123_457, THEN + 20]]}]);
    let parsed = |text: String| serde_json::from_str::<Json>(&text).unwrap();
    assert_eq!(parsed(text(&[], "application/json")), m3s);
    assert_eq!(parsed(text(&[("format", "json"), ("pretty", "1")], "application/json")), m3s);
    let filled = parsed(text(&[("noNullPoints", "")], "application/json"));
    assert_eq!(values(&filled[0]), [Some(1.5), Some(0.123_457)]);
    let raw = "a.b,1700000000,1700000030,10|1.5,None,0.123456789\n";
    assert_eq!(text(&[("format", "raw")], "text/plain"), raw);
    assert_eq!(text(&[("rawData", "true")], "text/plain"), raw);
    assert_eq!(
        text(&[("format", "csv"), ("tz", "Europe/Berlin")], "text/csv"),
        "a.b,2023-11-14 23:13:20,1.5\r\na.b,2023-11-14 23:13:30,\r\n\
         a.b,2023-11-14 23:13:40,0.123456789\r\n"
    );
    let pickle = text(&[("format", "pickle")], "application/");
    assert_contains(&pickle, &["name", "a.b", "start", "end", "step", "values"]);

    // The root has graphite-web's precision, and its points in a series of only nulls.
    let path = format!("/render?target=a.b&target=a.d&from={}&until={}", RANGE.0, RANGE.1);
    let at_root = client.get(&path).expect(200).json();
    assert_eq!(values(&at_root[0]), [Some(1.5), None, Some(0.123_456_789)]);
    assert_eq!(values(&at_root[1]), [None; 3]);
    let m3s = client.get(&format!("{GRAPHITE}{path}")).expect(200).json();
    assert_eq!(values(&m3s[1]), []);
}

fn keeps_names_as_text(client: &mut Client) {
    let name = "=1+1,\"x\"</script>\u{2028});alert(1);(";
    let target = format!("alias(a.b,'{name}')");
    let script = try_render(client, &target, RANGE, &[("jsonp", "charts.draw")]);
    let script = String::from_utf8(body_of(script, "text/javascript")).unwrap();
    assert!(!script.contains(['<', '\u{2028}']), "{script}");
    let (_, argument) = script.split_once("charts.draw(").unwrap();
    let (argument, _) = argument.rsplit_once(')').unwrap();
    assert_eq!(targets(&serde_json::from_str(argument).unwrap()), [name]);

    let table = try_render(client, &target, RANGE, &[("format", "csv")]).expect(200).text();
    let cell = format!("\"'{}\",2023-11-14 22:13:20,1.5\r\n", name.replace('"', "\"\""));
    assert!(table.starts_with(&cell), "a spreadsheet must not see a formula: {table}");
    assert_eq!(table.lines().count(), 3);
}

fn reads_times_and_variables(client: &mut Client) {
    let mut rendered = |params: &[(&str, &str)]| {
        let params =
            [params, &[("target", "timeFunction('t',10)"), ("now", "1700000000")]].concat();
        get(client, "render", &params).expect(200).json()
    };
    for (params, start) in [
        (&[][..], THEN - 1800),
        (&[("from", "-10min"), ("offset", "-1min")], THEN - 660),
        (&[("from", "22:00_20231114"), ("compare", "-1d")], THEN - 800),
        (&[("from", "22:00_20231114"), ("tz", "Europe/Berlin"), ("until", "-5min")], THEN - 4400),
        // A long range that ends now is shifted by 15 s.
        (&[("from", "-1h")], THEN - 3600 + 15),
    ] {
        assert_eq!(first_time(&rendered(params)), start, "{params:?}");
    }
    let day = client.get("/render?target=a.b&now=1700000000").expect(200).json();
    assert_eq!(first_time(&day), THEN - 86_400 + 20);

    let variables = [("template[last]", "b.c"), ("target[]", "a.b")];
    let both = try_render(client, "template(a.$last)", RANGE, &variables).expect(200).json();
    assert_eq!(targets(&both), ["a.b.c", "a.b"]);
    let path = format!("/render?target=a.b.c&until={}", RANGE.1);
    let mixed = client.post_form(&path, &[("target", "a.b"), ("from", &THEN.to_string())]);
    assert_eq!(targets(&mixed.expect(200).json()), ["a.b", "a.b.c"]);
}

fn searches(client: &mut Client) {
    let mut json = |path: &str| client.get(path).expect(200).json();
    let texts = |nodes: Json| -> Vec<Json> {
        nodes.as_array().unwrap().iter().map(|node| json!([node["text"], node["leaf"]])).collect()
    };
    assert_eq!(texts(json("/metrics/find/?query=a.*")), [json!(["b", 0]), json!(["d", 1])]);

    let leaves = json("/metrics/find?query=a.*&leavesOnly=1&wildcards=1&from=-1&until=-1");
    assert_eq!(texts(leaves), [json!(["*", 1]), json!(["b", 1]), json!(["d", 1])]);
    assert_eq!(
        json("/metrics/find?query=*.d&format=completer"),
        json!({"metrics": [{"path": "a.d", "name": "d", "is_leaf": "1"}]})
    );
    assert_eq!(json("/metrics/find?query=*.d&format=nodelist&position=0"), json!({"nodes": ["a"]}));
    assert_eq!(json("/metrics/find?query=*.d&format=json")[0]["path"], "a.d");
    assert_eq!(json("/metrics/expand?query=*&query=a.d"), json!({"results": ["a", "a.d"]}));
    assert_eq!(
        json("/metrics/expand/?query=*&query=a.*&groupByExpr=1&leavesOnly=1"),
        json!({"results": {"*": [], "a.*": ["a.b", "a.d"]}})
    );
    assert_eq!(json("/metrics/index.json"), json!(["a.b", "a.b.c", "a.d"]));
    assert_eq!(json("/tags/findSeries?expr[]=name=~a.b"), json!(["a.b", "a.b.c"]));
    assert_eq!(json("/tags/?filter=na"), json!([{"tag": "name"}]));
    assert_eq!(json("/tags/example.org/team"), Json::Null, "no series has this tag");
    assert!(json("/functions/?grouped=1")["Combine"]["sumSeries"].is_object());

    let paths = [("path", "disk.used;host=a;dc=b"), ("path", "plain")];
    let names = client.post_form("/tags/tagMultiSeries", &paths).expect(200).json();
    assert_eq!(names, json!(["disk.used;dc=b;host=a", "plain"]));
    assert_eq!(client.post_form("/tags/tagSeries", &paths).expect(200).json(), names[0]);
}

fn rejects_mistakes(client: &mut Client) {
    // What a dashboard's empty variable leaves.
    for target in ["", "a..*", "sum(.a.*)", "a.", "**.."] {
        let response = client.get(&format!("{GRAPHITE}/render?target={target}")).expect(200);
        assert_eq!(response.json(), json!([]), "{target}");
    }

    for (request, status, words) in [
        ("render", 400, "no 'target' specified"),
        ("render?target=a&format=png", 400, "draws no images; write json, pickle, csv or raw"),
        ("render?target=a&from=soon", 400, "invalid 'from': soon"),
        ("render?target=a&from=-1h&until=-2h", 400, "'from' must come before 'until'"),
        ("render?target=a&maxDataPoints=0", 400, "invalid 'maxDataPoints': 0"),
        ("render?target=a&compare=%2B1h", 400, "'compare' must be in the past"),
        ("render?target=a&tz=Mars", 400, "unknown time zone"),
        ("render?target=a&storage_step=0", 400, "invalid 'storage_step'"),
        ("render?target=a&jsonp=alert(1)", 400, "invalid 'jsonp'"),
        ("render?target=sum(a,", 400, "at character 7"),
        ("render?target=nosuch(a)", 400, "nosuch"),
        ("render?target=a.*&timeout=1ns", 504, "timed out"),
        ("metrics/find", 400, "no query found"),
        ("metrics/find?query=a.[", 400, "at character 3"),
        ("metrics/find?query=a..b", 400, "a node is empty"),
        ("metrics/find?query=a&format=xml", 400, "write treejson"),
        ("tags/autoComplete/values", 400, "no 'tag' specified"),
        ("tags/findSeries?expr=dc", 400, "dc"),
        ("tags/delSeries", 404, "delete_series"),
        ("tags/tagSeries", 405, "POST"),
        ("functions/nosuch", 404, "unknown function"),
    ] {
        let error = client.get(&format!("{GRAPHITE}/{request}")).expect(status).json();
        assert!(error["error"].as_str().unwrap().contains(words), "{request}: {error}");
        assert_eq!(error["status"], "error");
    }

    let unread = client.post_json("/render", r#"{"target":"a.b"}"#).expect(400).text();
    assert_contains(&unread, &["application/x-www-form-urlencoded"]);
}

/// Every parameter that the OpenAPI document gives a type is validated.
fn parses_what_is_described(client: &mut Client) {
    let document = client.get("/api/v1/openapi").expect(200).json();
    let paths = document["paths"].as_object().unwrap().iter();
    let mut checked = 0;

    for (path, item) in paths.filter(|(_, item)| item["get"]["tags"][0] == "graphite") {
        let path = path.replace("{name}", "scale").replace("{tag}", "name");
        let valid = encode_form(&[("target", "a"), ("query", "a"), ("expr", "a=b"), ("tag", "a")]);
        client.get(&format!("{path}?{valid}")).expect(200);

        for param in item["get"]["parameters"].as_array().unwrap() {
            let name = param["name"].as_str().unwrap();
            if param["schema"]["type"] != "string" || ["from", "until", "tz"].contains(&name) {
                let status = client.get(&format!("{path}?{name}=~&{valid}")).status;
                assert_eq!(status, 400, "{path} ignores {name}");
                checked += 1;
            }
        }
    }

    assert!(checked > 100, "{checked}");
}

#[test]
fn endpoints_have_the_parameters_and_formats_of_m3_and_graphite_web() {
    let node = filled(CARBON);
    let mut client = node.client();
    renders_in_every_format(&mut client);
    keeps_names_as_text(&mut client);
    reads_times_and_variables(&mut client);
    searches(&mut client);
    rejects_mistakes(&mut client);
    parses_what_is_described(&mut client);
}

#[test]
fn settings_take_effect() {
    let node = filled(&format!(
        "{CARBON}    step: 20s\n    renderSeriesAllNaNs: true\n    renderPartialEnd: true\n    \
         shiftStepsStart: -1\n    limitsRender: {{perQuery: {{maxFetchedSeries: 2}}}}\n"
    ));
    let mut client = node.client();
    let nulls = render(&mut client, "a.d", RANGE);
    assert_eq!((first_time(&nulls), values(&nulls[0])), (THEN - 20, vec![None; 3]));

    let range = (THEN, THEN + 80);
    let rejected = try_render(&mut client, "a.**", range, &[]).expect(400).text();
    assert_contains(&rejected, &["limit=2"]);
    let partial = try_render(&mut client, "a.**", range, &[("requireExhaustive", "false")]);
    assert_eq!(partial.header("m3-results-limited"), Some("max_fetch_series_limit_applied"));
    assert_eq!(targets(&partial.json()).len(), 2);
    let path = format!("/render?target=a.**&from={THEN}&until={}", range.1);
    let raised = client.send("GET", &path, &[("M3-Limit-Max-Series", "10")], b"").expect(200);
    assert_eq!(targets(&raised.json()), ["a.b", "a.b.c", "a.d"]);
    // Searches have limits of their own.
    client.get("/metrics/index.json").expect(200);
}
