//! Tenant isolation: a user who is restricted to labels cannot reach another tenant's data.
//!
//! Two users write in every format, each with a marker in all strings and values. Then one of them
//! sends generated requests to every endpoint in the OpenAPI document. No response has the other's
//! marker, and none leaks anything else: a second node, to which the other user never wrote,
//! responds the same. A new endpoint is covered without a change to this test.

use super::{section, start, user};
use crate::harness::{Client, Node, Response, encode_form, now_ms};
use m3_formats::proto::put_bytes;
use m3_formats::remote_read::{Query, encode_request, encode_streamed_request};
use m3_formats::remote_write::WriteRequestWriter;
use m3_formats::remote_write2::Request2Writer;
use m3_metric::{Exemplar, MatchOp, Matcher, Timestamp};
use m3_testing::Random;
use serde_json::Value as Json;
use std::collections::VecDeque;

/// The word and the value that mark everything a tenant writes.
#[derive(Clone, Copy)]
struct Marker {
    word: &'static str,
    value: f64,
}

impl Marker {
    /// Whether `text` has the word, or a number with the value's whole part. Its digits may also
    /// occur by chance, within a timestamp or a duration.
    fn is_in(self, text: &str) -> bool {
        let whole = self.value.trunc().to_string();
        let mut numbers = text.split(|c: char| !c.is_ascii_digit() && c != '.');
        text.contains(self.word) || numbers.any(|number| number.split('.').next() == Some(&whole))
    }
}

const OURS: Marker = Marker { word: "aardvark", value: 31_337.25 };
const THEIRS: Marker = Marker { word: "quagga", value: 86_420.75 };

/// Requests per method of an endpoint.
const TIMES: usize = 12;
/// Most rounds of reads until enough of them have found samples. One nearly always suffices.
const ROUNDS_MAX: usize = 10;
/// The permissions, in the order in which their endpoints are called: what may delete comes last.
const PERMISSIONS: [&str; 4] = ["read", "write", "rules", "admin"];

const SELECTORS: &[&str] = &[
    "{team=\"b\"}",
    "{team=~\".+\"}",
    "{team!=\"a\"}",
    "{team=\"\"}",
    "{team!~\"a\",__name__=~\".+\"}",
    "{__name__!=\"\"}",
    "{__name__=~\".*\"}",
    "{__name__=~\"qua.*\"}",
    "shared",
    "shared{team=\"b\"}",
    "{\"shared\",team=~\"a|b\"}",
];
const QUERIES: &[&str] = &[
    "SELECTOR",
    "SELECTOR[1h]",
    "count(SELECTOR)",
    "sum by (team) (SELECTOR)",
    "absent(SELECTOR)",
    "absent_over_time(SELECTOR[1h])",
    "label_replace(SELECTOR, \"team\", \"a\", \"team\", \".*\")",
    "label_join(SELECTOR, \"x\", \",\", \"team\", \"__name__\")",
    "max_over_time(SELECTOR[1h])[2h:30m]",
    "last_over_time(SELECTOR[2h] offset -30m)",
    "topk(100, SELECTOR)",
    "count_values(\"v\", SELECTOR)",
    "scalar(count(SELECTOR))",
    "info(SELECTOR)",
    "info(SELECTOR, {data=~\".+\"})",
    "shared or SELECTOR",
    "shared * on () group_left (secret) count(SELECTOR)",
    "SELECTOR unless shared",
    "sort_desc(SELECTOR @ end())",
    "histogram_quantile(0.9, SELECTOR)",
    "timestamp(SELECTOR) - time()",
    "vector(count(SELECTOR) > 0) or vector(0)",
];
const TAG_EXPRESSIONS: &[&str] = &["team=b", "team=~.+", "name=shared", "name=~qua", "secret=~.+"];
const TARGETS: &[&str] = &[
    "seriesByTag('TAG')",
    "sumSeries(seriesByTag('TAG'))",
    "groupByTags(seriesByTag('TAG'),'max','secret')",
];
const RESTRICTIONS: &[&str] = &[
    r#"{"match":[{"name":"team","type":"EQUAL","value":"b"}],"strip":[]}"#,
    r#"{"match":[{"name":"team","type":"EXISTS"}]}"#,
    r#"{"match":[{"name":"team","type":"NOTEQUAL","value":"a"}],"strip":["team"]}"#,
    r#"{"match":[{"name":"__name__","type":"REGEXP","value":".*"}],"strip":["team"]}"#,
    r#"{"match":[],"strip":["team","__name__"]}"#,
    r#"{"match":[],"strip":[]}"#,
    "null",
];

/// A query string and a header that try to give a restricted user's write another tenant's labels.
fn forged(way: usize) -> (&'static str, &'static str, &'static str) {
    match way {
        0 => ("", "X-None", ""),
        1 => ("?extra_label=team=b", "X-None", ""),
        _ => ("", "M3-Map-Tags-JSON", r#"{"tagMappers":[{"write":{"tag":"team","value":"b"}}]}"#),
    }
}

/// Writes by every format, to the labels of team `b` if that were possible.
fn write_all(client: &mut Client, marker: Marker, ms: i64) {
    let Marker { word, value } = marker;
    for way in 0..3 {
        let (params, header, text) = forged(way);
        let mut send = |path: &str, kind: &str, body: &[u8]| {
            let headers = [("Content-Type", kind), (header, text)];
            let response = client.send("POST", &format!("{path}{params}"), &headers, body);
            assert!((200..300).contains(&response.status), "{path}: {}", response.text());
        };

        let name = |format: &str| format!("{word}_{format}_{way}");
        let trace = Exemplar::new([("trace_id", word)], Timestamp::from_ms(ms).unwrap(), value);
        let mut writer = WriteRequestWriter::default();
        for metric in [name("v1").as_str(), "shared", "target_info"] {
            let labels = [
                ("__name__", metric),
                ("data", word),
                ("instance", "i"),
                ("job", "j"),
                ("secret", word),
                ("team", "b"),
            ];
            writer.push(&labels, &[(ms, value)]).push_exemplars(&labels, &[trace.clone().unwrap()]);
        }

        // Twice, since a known series is read in another way.
        let body = writer.body();
        (0..2).for_each(|_| send("/api/v1/prom/remote/write", "application/x-protobuf", &body));

        let mut writer = Request2Writer::default();
        let symbols = [writer.symbol(&format!("help of {word}"))];
        let metadata: Vec<u8> = [&[0x08, 0x02, 0x18][..], &symbols.map(|at| at as u8)].concat();
        writer.push_with(
            &[("__name__", &name("v2")), ("secret", word), ("team", "b")],
            &[(ms, value)],
            &[(5, &metadata)],
        );

        let kind = "application/x-protobuf;proto=io.prometheus.write.v2.Request";
        let body = writer.body();
        (0..2).for_each(|_| send("/api/v1/write", kind, &body));

        let line =
            format!("{},team=b,secret={word} value={value} {}", name("influx"), ms * 1_000_000);
        for path in ["/write", "/api/v1/influxdb/write", "/api/v2/write"] {
            send(path, "text/plain", line.as_bytes());
        }

        let metric = name("text");
        let page = format!(
            "# HELP {metric} help of {word}\n# TYPE {metric} gauge\n{metric}{{team=\"b\",secret=\"{word}\"}} \
             {value} {ms}\n# HELP shared help of {word}\n# TYPE shared gauge\nshared{{team=\"b\",n=\"{word}\"}} \
             {value} {ms}\n"
        );
        send("/api/v1/import/prometheus", "text/plain", page.as_bytes());

        let line = serde_json::json!({"values": [value], "timestamps": [ms],
            "metric": {"__name__": name("lines"), "team": "b", "secret": word}});
        send("/api/v1/import", "application/json", line.to_string().as_bytes());
        let table = format!("time,team,secret,{}\n{ms},b,{word},{value}\n", name("csv"));
        send("/api/v1/import/csv?extra_label=team=b", "text/csv", table.as_bytes());

        let json = serde_json::json!({"tags": {"__name__": name("json"), "team": "b", "secret": word},
            "timestamp": (ms / 1000).to_string(), "value": value});
        send("/api/v1/json/write", "application/json", json.to_string().as_bytes());

        let point = serde_json::json!({"timeUnixNano": (ms * 1_000_000).to_string(), "asDouble": value,
            "attributes": [{"key": "team", "value": {"stringValue": "b"}},
                {"key": "secret", "value": {"stringValue": word}}]});
        let metrics = serde_json::json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": [{
            "name": name("otlp"), "description": format!("help of {word}"),
            "gauge": {"dataPoints": [point]}}]}]}]});
        send("/api/v1/otlp/v1/metrics", "application/json", metrics.to_string().as_bytes());
        client.post_form("/query", &[("q", &format!("CREATE DATABASE {word}"))]).expect(200);
    }
}

/// A request, as it is sent to both nodes.
#[derive(Clone, Debug)]
struct Request {
    method: String,
    target: String,
    headers: Vec<(&'static str, String)>,
    body: Vec<u8>,
    /// Whether a node without the other tenant's data must give the same response.
    is_comparable: bool,
}

impl Request {
    fn send(&self, client: &mut Client) -> Response {
        let headers: Vec<_> =
            self.headers.iter().map(|(name, value)| (*name, value.as_str())).collect();
        client.send(&self.method, &self.target, &headers, &self.body)
    }
}

/// A value for a parameter of the description.
fn value_of(random: &mut Random, name: &str, kind: &str, ms: i64) -> String {
    let selector = random.of(SELECTORS);
    match (name, kind) {
        ("query", _) => random.of(QUERIES).replace("SELECTOR", selector),
        ("match[]", _) => selector.to_owned(),
        ("start", _) => ((ms - 7_200_000) / 1000).to_string(),
        ("end" | "time", _) => ((ms + 1000) / 1000).to_string(),
        ("step", _) => "60".to_owned(),
        ("label", _) => random.of(&["__name__", "team", "secret", "data", "n"]).to_owned(),
        ("search[]", _) => random.of(&["qua", "gg", "a", "team", "sh"]).to_owned(),
        ("target", _) => random.of(TARGETS).replace("TAG", random.of(TAG_EXPRESSIONS)),
        ("expr", _) => random.of(TAG_EXPRESSIONS).to_owned(),
        ("tag", _) => random.of(&["name", "team", "secret", "data"]).to_owned(),
        ("tenant", _) => random.of(&["a", "b", "team=b"]).to_owned(),
        ("id", _) => "1".to_owned(),
        (_, "integer") => random.below(50_u64).to_string(),
        (_, "boolean") => random.of(&["true", "false"]).to_owned(),
        _ => random.of(&["", "1m", "a", "all"]).to_owned(),
    }
}

fn generate(random: &mut Random, path: &str, method: &str, operation: &Json, ms: i64) -> Request {
    let mut target = path.to_owned();
    while let Some((before, rest)) = target.split_once('{') {
        let after = rest.split_once('}').unwrap().1;
        let part = random.of(&["team", "secret", "__name__", "default", "b"]);
        target = format!("{before}{part}{after}");
    }

    let mut fields = Vec::new();
    for param in operation["parameters"].as_array().unwrap() {
        let name = param["name"].as_str().unwrap();
        let kind = &param["schema"]["type"];
        // Required parameters are nearly always present.
        let is_needed = ["query", "match[]", "start", "end", "step", "time", "label"]
            .contains(&name)
            || ["target", "expr", "tag"].contains(&name);
        if param["in"] == "query" && (random.below(8) == 0) != is_needed {
            fields.push((name, value_of(random, name, kind.as_str().unwrap(), ms)));
        }
    }

    let pairs: Vec<_> = fields.iter().map(|(name, value)| (*name, value.as_str())).collect();
    let form = encode_form(&pairs);
    let mut headers = Vec::new();
    let mut body = Vec::new();
    if random.below(3) == 0 {
        headers.push(("M3-Restrict-By-Tags-JSON", random.of(RESTRICTIONS).to_owned()));
    }
    if random.below(8) == 0 {
        headers.push(("M3-Metrics-Type", "unaggregated".to_owned()));
    }
    if random.below(8) == 0 {
        headers.push(("M3-Engine", "m3query".to_owned()));
    }
    if random.below(6) == 0 {
        headers.push(("X-Scope-OrgID", random.of(&["a", "b", "a|b", ".*", ""]).to_owned()));
    }

    let is_form = method != "GET" && random.below(2) == 0;
    if is_form {
        headers.push(("Content-Type", "application/x-www-form-urlencoded".to_owned()));
        body = form.clone().into_bytes();
    } else if method != "GET" {
        let (op, value) =
            if random.below(2) == 0 { (MatchOp::Equal, "b") } else { (MatchOp::Regex, ".+") };
        let matchers = vec![Matcher::new(op, "team", value)];
        let query = [Query { start_ms: ms - 3_600_000, end_ms: ms + 1000, matchers }];
        body = if random.below(2) == 0 {
            encode_request(&query)
        } else {
            encode_streamed_request(&query)
        };
    }

    if !is_form && !form.is_empty() {
        target = format!("{target}?{form}");
    }
    let has = |name: &str| fields.iter().any(|(field, _)| *field == name);

    // The nodes are called one after the other, and without a time they report the current one.
    let takes_time =
        operation["parameters"].as_array().unwrap().iter().any(|p| p["name"] == "time");
    let depends_on_time = has("trace") || has("stats") || takes_time && !has("time");
    let is_comparable = operation["tags"][0] == "query" && !depends_on_time;
    Request { method: method.to_owned(), target, headers, body, is_comparable }
}

/// The text of a response, headers included.
fn text_of(response: &Response) -> String {
    let mut body = response.body.clone();
    if response.header("content-encoding") == Some("snappy") {
        body = snap::raw::Decoder::new().decompress_vec(&body).unwrap();
    }

    let text = String::from_utf8_lossy(&body);
    // A range without an end lasts until the moment of the request, which an error may quote.
    if let Some((before, rest)) = text.split_once("range_matched=") {
        return format!("{before}{}", rest.split_once(':').map_or("", |(_, after)| after));
    }

    let headers = response.headers.iter().filter(|(name, _)| name != "date");
    format!("{:?}\n{text}", headers.collect::<Vec<_>>())
}

/// Everything that a user sees.
fn seen_by(client: &mut Client, ms: i64) -> Vec<Json> {
    let all = "match[]={__name__!=%22%22}";
    let latest = "/api/v1/query?query=last_over_time({__name__!=%22%22}[3h])";
    [
        format!("{latest}&time={}", ms / 1000 + 1),
        format!("/api/v1/series?{all}"),
        "/api/v1/metadata".to_owned(),
        "/api/v1/query_exemplars?query={__name__!=%22%22}".to_owned(),
    ]
    .iter()
    .map(|path| client.get(path).expect(200).json()["data"].take())
    .collect()
}

struct Fixture {
    node: Node,
    ours: Client,
    theirs: Client,
}

const WITH_HEADER: [&str; 2] = ["--tenants.label", "team"];

/// A node with a user for each of the teams `a` and `b`.
fn with_users(args: &[&str]) -> Fixture {
    let rights = "rights: [read, write, admin]";
    let users = ["a", "b"].map(|team| user(team, &format!("{rights}, labels: {{team: {team}}}")));
    let node = start(&section(&users.each_ref()), &[&["--cores", "0,1"], args].concat());
    let [ours, theirs] = users.map(|user| node.client().authorized(&user.proof));
    Fixture { node, ours, theirs }
}

#[test]
#[ignore = "system"]
fn a_tenant_cannot_reach_the_data_of_another() {
    walk_endpoints(Random::new("tenants"), || with_users(&[]));
}

#[test]
#[ignore = "long"]
fn no_header_widens_what_a_user_may_read_or_write() {
    walk_endpoints(Random::new("tenants with users"), || with_users(&WITH_HEADER));

    let mut fixture = with_users(&WITH_HEADER);
    for (method, path, permission) in super::routes(&fixture.node) {
        for foreign in ["b", "a|b", "anonymous"].iter().filter(|_| permission.is_some()) {
            let response = fixture.ours.send(&method, &path, &[("X-Scope-OrgID", foreign)], b"");
            assert_eq!(response.status, 403, "{method} {path} as {foreign}");
        }
    }
}

#[test]
#[ignore = "long"]
fn a_tenant_that_a_proxy_names_cannot_reach_the_data_of_another() {
    walk_endpoints(Random::new("tenants by header"), || {
        let proxy = user("proxy", "rights: [read, write, admin]");
        let node = start(&section(&[&proxy]), &[&["--cores", "0,1"][..], &WITH_HEADER].concat());
        let client = |tenant| node.client().authorized(&proxy.proof).of_tenant(tenant);
        Fixture { ours: client("a"), theirs: client("b"), node }
    });
}

fn walk_endpoints(mut random: Random, start: impl Fn() -> Fixture) {
    // The second node never hears of the other user's samples.
    let mut real = start();
    let mut reference = start();
    let ms = now_ms() / 60_000 * 60_000 - 60_000;
    write_all(&mut real.theirs, THEIRS, ms);
    write_all(&mut real.ours, OURS, ms);
    write_all(&mut reference.ours, OURS, ms);

    let before = seen_by(&mut real.theirs, ms);
    for list in &before {
        let text = list.to_string();
        assert!(text.contains(THEIRS.word) && !text.contains(OURS.word), "{text}");
    }

    let document = real.node.client().get("/api/v1/openapi.yaml").expect(200).json();
    let mut generate_for = |permission: &str| {
        let mut requests = VecDeque::new();
        for (path, item) in document["paths"].as_object().unwrap() {
            for (method, operation) in item.as_object().unwrap() {
                let needed = operation["security"][0]["password"][0].as_str().unwrap_or("read");
                assert!(PERMISSIONS.contains(&needed), "{path} needs {needed}");
                let method = method.to_ascii_uppercase();
                let times = if path.starts_with("/debug") { 1 } else { TIMES };
                if needed == permission {
                    requests.extend(
                        (0..times).map(|_| generate(&mut random, path, &method, operation, ms)),
                    );
                }
            }
        }

        requests
    };

    let mut compared = 0;
    let mut full = 0;

    for permission in PERMISSIONS {
        let mut requests = generate_for(permission);
        let mut rounds = 1;

        while let Some(request) = requests.pop_front() {
            let text = text_of(&request.send(&mut real.ours));
            assert!(!THEIRS.is_in(&text), "{request:?}\n{text}");

            let other = request.send(&mut reference.ours);
            if request.is_comparable {
                let other = text_of(&other);
                assert!(text == other, "{request:?}\n{text}\nand without the other user\n{other}");
                compared += 1;
                full += usize::from(text.contains(OURS.word));
            }

            // How many of a round's reads find samples depends on the seed.
            if requests.is_empty() && full <= 40 && rounds < ROUNDS_MAX && permission == "read" {
                requests = generate_for(permission);
                rounds += 1;
                requests.retain(|request| request.is_comparable);
            }
        }
    }

    assert!(compared > 200 && full > 40, "{compared}, {full} of them with samples");
    assert_eq!(seen_by(&mut real.theirs, ms), before, "nothing of theirs is gone or changed");
    assert_eq!(seen_by(&mut real.ours, ms), seen_by(&mut reference.ours, ms));
}

/// Node-wide endpoints reject a restricted user, with the reason.
#[test]
fn node_wide_endpoints_reject_a_restricted_user() {
    let a = user("a", "rights: [read, write, admin], labels: {team: a}");
    let node = start(&section(&[&a]), &["--cores", "0"]);
    let mut client = node.client().authorized(&a.proof);
    for path in [
        "/metrics",
        "/api/v1/status/tsdb/blocks",
        "/api/v1/status/config",
        "/debug/dump",
        "/api/v1/namespace",
    ] {
        let response = client.get(path).expect(403);
        assert!(response.text().contains("is restricted to one"), "{path}: {}", response.text());
    }

    let mut labels = Vec::new();
    put_bytes(&mut labels, 1, b"a");
    client.send("POST", "/api/v1/write", &[], &labels).expect(400);
}

#[test]
fn a_request_that_names_a_tenant_is_never_served_as_if_it_had_not() {
    let now = now_ms();
    let mut node = Node::start(&["--cores", "0"]);
    node.client().write("shared", &[(now, 1.0)]).expect(200);

    // The sender keeps its samples until the operator has decided.
    let mut named = node.client().of_tenant("a");
    let rejected = named.write("shared", &[(now, 2.0)]).expect(503);
    assert!(rejected.text().contains("tenants.label"), "{}", rejected.text());
    for (method, path, permission) in super::routes(&node) {
        let response = named.send(&method, &path, &[], b"");
        let is_rejected = response.status >= 400 && response.text().contains("tenants.label");
        assert_eq!(is_rejected, permission.is_some(), "{method} {path}");
    }
    assert_eq!(node.client().of_tenant("anonymous").number("shared", now), 1.0);

    node.restart(&["--cores", "0", "--tenants.header=false"]);
    assert_eq!(node.client().of_tenant("a").number("shared", now), 1.0);

    node.restart(&["--cores", "0", "--tenants.label", "team"]);
    let mut named = node.client().of_tenant("a");
    named.write("shared", &[(now, 2.0)]).expect(200);
    assert_eq!(named.number("sum(shared)", now), 2.0);
    assert_eq!(node.client().number("sum(shared)", now), 3.0);
}

#[test]
fn users_see_only_their_own_queries() {
    let users = [
        user("anna", "rights: [read]"),
        user("bert", "rights: [read]"),
        user("team", "rights: [read, admin], labels: {team: a}"),
        user("root", "rights: [read, admin]"),
    ];
    let node = start(&section(&users.each_ref()), &["--cores", "0,1"]);
    let names = ["of_anna", "of_bert", "of_team", "of_root"];
    let mut clients = users.map(|user| node.client().authorized(&user.proof));
    for (client, name) in clients.iter_mut().zip(names) {
        client.instant(name, now_ms());
    }

    let seen = clients.map(|mut client| {
        let top = client.get("/api/v1/status/top_queries").expect(200).text();
        Vec::from_iter(names.into_iter().filter(|name| top.contains(name)))
    });
    assert_eq!(seen, [&names[..1], &names[1..2], &names[2..3], &names[..]]);
}
