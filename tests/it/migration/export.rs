//! The export endpoints: exact samples in every format, at any size, on a cluster and for a tenant.

mod command;

use crate::access::{section, start, user};
use crate::blocks::{flushing, write_until_flushed};
use crate::cluster::machines::{TestCluster, prepare};
use crate::harness::{
    Client, DAY_MS, Node, PATIENCE, Random, Response, assert_contains, encode_form, gunzip, now_ms,
    numbered_body, read_response, wait_until, write_body,
};
use crate::limits::start_with;
use crate::resolutions::add_namespace_of;
use m3_formats::remote_write::WriteRequestWriter;
use m3_metric::{Histogram, STALE_NAN_BITS};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

const EXPORT: &str = "/api/v1/export";
const CSV: &str = "/api/v1/export/csv";
const NATIVE: &str = "/api/v1/export/native";
const ALL: (&str, &str) = ("match[]", "{__name__=~\".*\"}");
/// 2024-01-01T00:00:00Z.
const FIRST_MS: i64 = 1_704_067_200_000;
const STALE: f64 = f64::from_bits(STALE_NAN_BITS);

/// The times and the bits of the samples, by labels.
type Samples = BTreeMap<BTreeMap<String, String>, Vec<(i64, u64)>>;

/// Series of several metrics and of none, with hard values and labels, at these times.
fn generate(random: &mut Random, series: usize, times_ms: &[i64]) -> Samples {
    let names = ["up", "up", "up", "up_too", "a.b|c", ""];
    let texts = ["007", "1e5", "=1+1", "'a", "a,\"b\"\n\\é", " a;b ", "+Inf", "TRUE"];
    let values = [STALE, f64::NAN, f64::INFINITY, f64::NEG_INFINITY, -0.0, 5e-324, 1e21, 0.1, 1.0];

    let one = |number: usize| {
        let labels =
            [("__name__", random.of(&names)), ("n", &number.to_string()), ("x", random.of(&texts))];
        let labels = labels.into_iter().filter(|(_, value)| !value.is_empty());
        let labels = labels.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let mut value = 0.0;
        let sample = |ms: &i64| {
            value = match (random.below(3), f64::from_bits(random.next())) {
                (0, any) if any.is_finite() => any,
                (1, _) => value,
                _ => random.of(&values),
            };
            (*ms, value.to_bits())
        };
        (labels, times_ms.iter().map(sample).collect())
    };
    (0..series).map(one).collect()
}

fn body_of(samples: &Samples) -> Vec<u8> {
    let mut writer = WriteRequestWriter::default();
    for (labels, points) in samples {
        let labels: Vec<_> = labels.iter().map(|(name, value)| (&**name, &**value)).collect();
        let points: Vec<_> = points.iter().map(|(ms, bits)| (*ms, f64::from_bits(*bits))).collect();
        writer.push(&labels, &points);
    }
    writer.body()
}

fn write_histogram(client: &mut Client, name: &str, ms: i64) {
    let histogram = Histogram {
        schema: 1,
        zero_threshold: 0.25,
        zero_count: 1.0,
        count: 6.0,
        sum: 2.5,
        positive: vec![(0, 2.0), (3, 1.0)],
        negative: vec![(-1, 2.0)],
        ..Histogram::default()
    };

    let mut writer = WriteRequestWriter::default();
    writer.push_histograms(&[("__name__", name)], &[(ms, histogram)]);
    client.remote_write(&writer.body()).expect(200);
}

/// The floats of JSON lines, in the order in which they come.
fn parse(text: &str) -> Samples {
    let mut all = Samples::new();
    for line in text.lines() {
        let line: Json = serde_json::from_str(line).unwrap();
        let value = |value: &Json| match value {
            Json::Null => STALE,
            Json::String(word) => word.parse().unwrap(),
            number => number.as_f64().unwrap(),
        };
        let [times, values] = ["timestamps", "values"].map(|key| line[key].as_array().unwrap());
        assert_eq!(times.len(), values.len());

        let points =
            times.iter().zip(values).map(|(t, v)| (t.as_i64().unwrap(), value(v).to_bits()));
        let labels = serde_json::from_value(line["metric"].clone()).unwrap();
        all.entry(labels).or_default().extend(points);
    }

    all
}

#[track_caller]
fn export(client: &mut Client, form: &[(&str, &str)]) -> Samples {
    parse(&client.post_form(EXPORT, form).expect(200).text())
}

fn only(all: &Samples, is_wanted: impl Fn(&BTreeMap<String, String>) -> bool) -> Samples {
    all.clone().into_iter().filter(|(labels, _)| is_wanted(labels)).collect()
}

#[test]
fn json_lines_have_every_sample_once_and_to_the_bit() {
    let node = Node::start(&flushing("0,1"));
    let client = &mut node.client();
    let random = &mut Random::new("json_lines_have_every_sample");
    let times = [-5, 1, FIRST_MS - 1, FIRST_MS, FIRST_MS + 1, FIRST_MS + 400 * DAY_MS];
    // More series of one metric than the first piece has.
    let sent = generate(random, 900, &times);
    client.remote_write(&body_of(&sent)).expect(200);
    let text = client.post_form(EXPORT, &[ALL]).expect(200).text();
    assert!(parse(&text) == sent && text.lines().count() == sent.len());
    write_until_flushed(&node, &[0], 1.0);
    let overlapping = [("match[]", "up"), ("match", "{x!=\"\"}"), ("max_rows_per_line", "4")];
    let text = client.get(&format!("{EXPORT}?{}", encode_form(&overlapping))).expect(200).text();
    assert!(parse(&text) == sent && text.lines().count() == 2 * sent.len());

    let narrow = [
        ALL,
        ("start", "2024-01-01"),
        ("end", "1704067200001"),
        ("extra_label", "x=007"),
        ("extra_filters[]", "{n=~\"1.*\"}"),
        ("extra_filters[]", "{n=~\".*1\"}"),
    ];
    let has_one = |text: &str| text.starts_with('1') || text.ends_with('1');
    let mut want = only(&sent, |labels| labels["x"] == "007" && has_one(&labels["n"]));
    want.values_mut().for_each(|points| *points = points[3..5].to_vec());
    assert_eq!(export(client, &narrow), want);
    assert_eq!(export(client, &[("match[]", "none")]), Samples::new());
}

#[test]
fn each_format_holds_a_sample_or_says_that_it_cannot() {
    let node = Node::start(&[]);
    let client = &mut node.client();
    let points = [(1500, 0.5), (2000, f64::INFINITY), (3000, STALE)];
    client.remote_write(&write_body(&[(&[("__name__", "a"), ("x", "=1,")], &points)])).expect(200);
    write_histogram(client, "h", 1000);

    let mut text = |path, form: &[_], status| client.post_form(path, form).expect(status).text();
    assert_eq!(
        text(EXPORT, &[ALL], 200),
        "{\"metric\":{\"__name__\":\"a\",\"x\":\"=1,\"},\"values\":[0.5,\"Infinity\",null],\
         \"timestamps\":[1500,2000,3000]}\n\
         {\"metric\":{\"__name__\":\"h\"},\"histograms\":[{\"schema\":1,\"reset_hint\":0,\
         \"count\":6,\"sum\":2.5,\"zero_threshold\":0.25,\"zero_count\":1,\
         \"positive\":[[0,2],[3,1]],\"negative\":[[-1,2]],\"bounds\":[]}],\"timestamps\":[1000]}\n"
    );

    let matrix: Json =
        serde_json::from_str(&text(EXPORT, &[ALL, ("format", "promapi")], 200)).unwrap();
    let result = &matrix["data"]["result"];
    assert_eq!(result[0]["values"], json!([[1.5, "0.5"], [2, "+Inf"], [3, "NaN"]]));
    assert_eq!(result[1]["histograms"][0][1]["count"], "6");

    let lines = "a{x=\"=1,\"} 0.5 1500\na{x=\"=1,\"} +Inf 2000\na{x=\"=1,\"} NaN 3000\n";
    let rows =
        "x,__value__,__timestamp__:unix_s\n\"'=1,\",0.5,1\n\"'=1,\",+Inf,2\n\"'=1,\",NaN,3\n";
    for (path, format, want) in
        [(EXPORT, "prometheus", lines), (CSV, "x,__value__,__timestamp__:unix_s", rows)]
    {
        let error = text(path, &[ALL, ("format", format)], 422);
        assert_contains(&error, &["native histograms of h", "skip_histograms=true"]);
        assert_eq!(text(path, &[ALL, ("format", format), ("skip_histograms", "1")], 200), want);
    }

    assert_contains(&text(NATIVE, &[ALL], 422), &["histograms of h", "disable-binary-protocol"]);
    for (path, form, words) in [
        (EXPORT, &[][..], "match[]"),
        (EXPORT, &[("match[]", "rate(a[1m])")], "match[]"),
        (EXPORT, &[ALL, ("start", "yesterday")], "RFC 3339"),
        (EXPORT, &[ALL, ("start", "2"), ("end", "1")], "before start"),
        (EXPORT, &[ALL, ("format", "xml")], "promapi"),
        (EXPORT, &[ALL, ("namespace", "other")], "it has implicit"),
        (CSV, &[ALL], "name the columns"),
        (CSV, &[ALL, ("format", "__timestamp__:iso")], "rfc3339"),
    ] {
        assert_contains(&text(path, form, 400), &[words]);
    }
}

#[test]
fn native_blocks_have_every_sample_and_round_only_the_last_digit() {
    let [source, target] = [(); 2].map(|()| Node::start(&[]));
    let copy = || {
        let blocks = source.client().post_form(NATIVE, &[ALL]).expect(200).body;
        target.client().send("POST", "/api/v1/import/native", &[], &blocks).expect(204);
        export(&mut target.client(), &[ALL])
    };
    assert_eq!(copy(), Samples::new());

    let random = &mut Random::new("native_blocks_have_every_sample");
    let times: Vec<_> = (0..20_000).map(|at| FIRST_MS + at * 1001).collect();
    let mut sent = generate(random, 50, &times[..200]);
    let labels = [("__name__", "short"), ("x", "\0\u{1}\u{2}\u{3}")];
    let labels = BTreeMap::from(labels.map(|(name, value)| (name.to_owned(), value.to_owned())));
    let short = |ms: &i64| (*ms, ((random.below(1_u64 << 40) as f64 - 1e6) / 1e3).to_bits());
    sent.insert(labels.clone(), times.iter().map(short).collect());
    source.client().remote_write(&body_of(&sent)).expect(200);
    let copied = copy();
    assert!(copied.keys().eq(sent.keys()) && copied[&labels] == sent[&labels]);
    for (sent, copied) in sent.values().zip(copied.values()) {
        assert!(sent.iter().map(|(ms, _)| ms).eq(copied.iter().map(|(ms, _)| ms)));
        for ((_, want), (_, bits)) in sent.iter().zip(copied) {
            let want = f64::from_bits(*want);
            let found = f64::from_bits(*bits);
            let is_close = match want {
                _ if want.is_nan() => *bits == STALE_NAN_BITS,
                _ if want.is_infinite() => *bits == want.to_bits(),
                _ => (found - want).abs() <= want.abs() * 1e-15 + 1e-308,
            };
            assert!(is_close, "{want:e} became {found:e}");
        }
    }
}

#[test]
fn an_aggregated_namespace_is_exported_only_by_name() {
    let node = Node::start(&[]);
    let client = &mut node.client();
    let ms = now_ms() - 3 * DAY_MS;
    add_namespace_of(client, "raw", (48, "2h"), None);
    add_namespace_of(client, "long", (240, "24h"), Some(("1m", true)));

    let headers = [("M3-Metrics-Type", "aggregated"), ("M3-Storage-Policy", "1m:240h")];
    let body = write_body(&[(&[("__name__", "up")], &[(ms, 1.0)])]);
    client.send("POST", "/api/v1/prom/remote/write", &headers, &body).expect(200);
    assert_eq!(export(client, &[ALL]), Samples::new());

    let named = export(client, &[ALL, ("namespace", "long")]);
    assert_eq!(named.values().collect::<Vec<_>>(), [&[(ms, 1.0_f64.to_bits())]]);
    let by_headers = client.send("GET", &format!("{EXPORT}?match=up"), &headers, b"");
    assert_eq!(parse(&by_headers.expect(200).text()), named);
}

/// A node whose first day is more than a batch of an export, and as CSV more than sockets buffer.
fn large_node(config: &str) -> Node {
    let node = start_with(config, &["--cores", "0,1"]);
    let points: Vec<_> = (0..1000).map(|at| (FIRST_MS + at * 15_000, at as f64)).collect();
    node.client().remote_write(&numbered_body(&"m".repeat(100), 300, &points)).expect(200);
    node.client().write("last", &[(FIRST_MS + 2 * DAY_MS, 1.0)]).expect(200);
    node
}

/// Requests all as CSV, and reads nothing but waits for the first bytes.
fn begin(node: &Node) -> BufReader<TcpStream> {
    let mut stream = TcpStream::connect(node.api).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let query = encode_form(&[ALL, ("format", "__name__,__value__")]);
    write!(stream, "GET {CSV}?{query} HTTP/1.1\r\nHost: x\r\n\r\n").unwrap();
    let mut stream = BufReader::new(stream);
    assert!(stream.fill_buf().unwrap().starts_with(b"HTTP/1.1 200"));
    stream
}

#[test]
#[ignore = "system"]
fn a_large_export_follows_its_client_and_never_ends_short() {
    let node = large_node("{}");
    let client = &mut node.client();
    let held = || node.metric("m3ring_queries_memory_bytes");

    // The second day is read only when the client has taken the first.
    let mut slow = begin(&node);
    client.write("late", &[(FIRST_MS + DAY_MS, 7.0)]).expect(200);
    let text = read_response(&mut slow, false).unwrap().text();
    assert!(text.ends_with("\nlate,7\n") && text.lines().count() == 300_003);

    let gone = begin(&node);
    assert!(held() > 0.0);
    drop(gone);
    wait_until("the export has ended", || held() == 0.0);

    let path = format!("{EXPORT}?{}", encode_form(&[("match[]", "{n=~\"1?.?.\"}")]));
    let plain = client.get(&path).expect(200);
    assert_eq!(plain.header("transfer-encoding"), Some("chunked"));
    assert_eq!(parse(&plain.text()).values().map(Vec::len).sum::<usize>(), 200_000);
    client.send("HEAD", &path, &[], b"").expect(200);
    let packed = client.send("GET", &path, &[("Accept-Encoding", "gzip")], b"").expect(200);
    assert!(gunzip(&packed.body) == plain.body);
    client.write_raw(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).unwrap();
    client.read_response(false).unwrap().expect(505);

    // CSV cannot hold what the second day has now.
    write_histogram(client, "h", FIRST_MS + DAY_MS);
    let mut bytes = Vec::new();
    begin(&node).read_to_end(&mut bytes).unwrap();
    assert!(read_response(&mut &bytes[..], false).is_err());
    let end = String::from_utf8_lossy(&bytes[bytes.len() - 300..]).into_owned();
    assert_contains(&end, &["\n{\"status\":\"error\"", "native histograms of h"]);
}

#[test]
fn an_export_waits_for_memory() {
    // Beside the batch of one export there is room for what a core reads, but not for a piece.
    let node = large_node("memory: {queriesLimit: 6200000}");
    let holder = begin(&node);
    let waiting = &mut node.client();
    let path = format!("{EXPORT}?{}", encode_form(&[ALL]));
    waiting.write_raw(format!("GET {path} HTTP/1.1\r\nHost: x\r\n\r\n").as_bytes()).unwrap();

    let impatient = node.client().get(&format!("{path}&timeout=1s"));
    assert!([429, 503].contains(&impatient.status), "{}", impatient.status);
    drop(holder);
    let text = waiting.read_response(false).unwrap().expect(200).text();
    assert_eq!(parse(&text).values().map(Vec::len).sum::<usize>(), 300_001);
}

#[test]
#[ignore = "system"]
fn replicas_are_merged_in_pieces_that_fit_the_memory_of_one_query() {
    let Some((etcd, specs)) = prepare() else { return };
    for spec in &specs {
        spec.configure(
            "db: {client: {readMerge: raw}}\n\
             coordinator: {limits: {perQuery: {maxMemoryBytes: 300000}}}",
        );
    }

    let cluster = TestCluster::start_with_cold_writes(etcd, specs);
    let start_ms = now_ms() - DAY_MS;
    let times: Vec<_> = (0..200).map(|at| start_ms + at * 1000).collect();
    let sent = generate(&mut Random::new("replicas_are_merged_in_pieces"), 400, &times);
    let body = body_of(&sent);
    wait_until("the write is accepted", || cluster.client(0).remote_write(&body).status == 200);
    assert!(export(&mut cluster.client(1), &[ALL]) == sent);
}

#[test]
fn a_tenant_exports_only_its_own_series() {
    let admin = user("admin", "rights: [read, write]");
    let tenant = user("tenant", "rights: [read], labels: {x: \"007\"}");
    let writer = user("writer", "rights: [write]");
    let node = start(&section(&[&admin, &tenant, &writer]), &[]);
    let sent = generate(&mut Random::new("a_tenant_exports_only_its_own"), 200, &[FIRST_MS]);
    node.client().authorized(&admin.proof).remote_write(&body_of(&sent)).expect(200);
    node.client().post_form(EXPORT, &[ALL]).expect(401);
    node.client().authorized(&writer.proof).post_form(EXPORT, &[ALL]).expect(403);
    let client = &mut node.client().authorized(&tenant.proof);
    let own = only(&sent, |l| l["x"] == "007");
    assert_eq!(export(client, &[ALL]), own);
    for other in [("match[]", "{x=\"1e5\"}"), ("extra_filters", "{x=~\".*\"}")] {
        assert_eq!(export(client, &[ALL, other]), own);
    }
    assert_eq!(export(client, &[ALL, ("extra_label", "x=1e5")]), Samples::new());
    let path = format!("{CSV}?{}", encode_form(&[ALL, ("format", "x,__name__")]));
    let strip = [("M3-Restrict-By-Tags-JSON", r#"{"match":[],"strip":["__name__"]}"#)];
    let text = client.send("GET", &path, &strip, b"").expect(200).text();
    assert_eq!(text, format!("x,__name__\n{}", "007,\n".repeat(own.len())));

    let mut command = super::command(&node, &["export", "jsonl"]);
    let output = command.env("M3RING_TOKEN", &tenant.proof["Bearer ".len()..]).output().unwrap();
    assert_eq!(parse(&String::from_utf8(output.stdout).unwrap()), own);
    let (code, text) = super::run(&node, &["export", "jsonl"]);
    assert!(code == Some(1) && text.contains("permission read"), "{text}");
}

#[test]
fn a_cluster_exports_every_sample_once_or_fails() {
    let Some((etcd, specs)) = prepare() else { return };
    let mut cluster = TestCluster::start_with_cold_writes(etcd, specs);
    let times = [now_ms() - DAY_MS - 60_000, now_ms() - 60_000];
    let sent = generate(&mut Random::new("a_cluster_exports_every_sample_once"), 1500, &times);
    let body = body_of(&sent);
    wait_until("the write is accepted", || cluster.client(0).remote_write(&body).status == 200);
    assert!(export(&mut cluster.client(1), &[ALL]) == sent);

    cluster.wait_until_linked();
    cluster.kill(1);
    assert!(export(&mut cluster.client(2), &[ALL]) == sent);

    cluster.kill(0);
    let at_level = |level| -> Response {
        let path = format!("{EXPORT}?{}", encode_form(&[ALL]));
        cluster.client(2).send("GET", &path, &[("M3-Read-Consistency-Level", level)], b"")
    };
    assert_contains(&at_level("unstrict_majority").expect(503).text(), &["may lack samples"]);
    assert!(parse(&at_level("one").expect(200).text()) == sent);
}
