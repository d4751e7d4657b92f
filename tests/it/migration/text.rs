//! Imports of JSON lines, OpenMetrics and CSV: by the command, and by VictoriaMetrics' endpoints.

use super::{command, run};
use crate::harness::{Client, Node, TempDir, assert_contains, gzip, now_ms, wait_until};
use serde_json::{Value as Json, json};
use std::fs;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::process::Stdio;
use std::sync::Arc;

/// A whole second, an hour ago.
fn start_ms() -> i64 {
    now_ms() / 1000 * 1000 - 3_600_000
}

fn line(name: &str, times_ms: impl Iterator<Item = i64>) -> String {
    let times: Vec<_> = times_ms.collect();
    let values: Vec<_> = (0..times.len()).collect();
    format!("{}\n", json!({"metric": {"__name__": name}, "values": values, "timestamps": times}))
}

/// The series of a selector with their samples in the last two hours.
fn stored(client: &mut Client, selector: &str) -> Json {
    let response = client.query(&format!("{selector}[2h]"), now_ms() as f64 / 1000.0);
    response.expect(200).json()["data"]["result"].take()
}

fn start_with(config: &str) -> Node {
    let dir = Arc::new(TempDir::new("import"));
    let file = dir.path().join("m3ring.yml");
    fs::write(&file, config).expect("a temporary file can be written");
    Node::start_in(&dir, &["-f", &file.to_string_lossy(), "--cores", "0,1"])
}

fn chunk(bytes: &[u8]) -> Vec<u8> {
    [format!("{:x}\r\n", bytes.len()).as_bytes(), bytes, b"\r\n"].concat()
}

#[test]
fn a_body_is_stored_as_it_arrives_and_has_no_limit() {
    let node = start_with("http: {bodyBytesMax: 64KiB, bodyDecodedBytesMax: 256KiB}");
    let mut client = node.client();
    let mut reader = node.client();
    let start = start_ms();
    let mut count = |name: &str| reader.value(&format!("count_over_time({name}[2h])"), now_ms());

    let long = line("long", start..start + 70_000);
    client.send("POST", "/api/v1/import", &[], long.as_bytes()).expect(204);
    assert_eq!(count("long"), "70000");
    let other = "POST /api/v1/write HTTP/1.1\r\nHost: x\r\nContent-Length: 70000\r\n\r\n";
    client.write_raw(other.as_bytes()).unwrap();
    client.read_response(false).unwrap().expect(413);

    // As vmctl sends it, but with a pause. A query follows on the same connection.
    let head = "POST /prometheus/api/v1/import?extra_label=site=a HTTP/1.1\r\nHost: x\r\n\
                Content-Encoding: gzip\r\nTransfer-Encoding: chunked\r\n\r\n";
    let lines = (0..50).map(|n| line("early", start + n * 1000..start + (n + 1) * 1000));
    let early = gzip(lines.collect::<String>().as_bytes());
    client.write_raw(&[head.as_bytes(), &chunk(&early)].concat()).unwrap();
    let mut is_there = || stored(&mut node.client(), "early{site=\"a\"}") != json!([]);
    wait_until("samples are stored before the body ends", &mut is_there);
    let late = chunk(&gzip(line("late", start..start + 3).trim_end().as_bytes()));
    let next = b"0\r\n\r\nGET /health HTTP/1.1\r\nHost: x\r\n\r\n";
    client.write_raw(&[&late, &next[..]].concat()).unwrap();
    client.read_response(false).unwrap().expect(204);
    client.read_response(false).unwrap().expect(200);
    assert_eq!([count("early"), count("late")], ["50000", "3"]);
}

#[test]
fn the_response_names_the_rejected_line_and_counts_what_was_stored() {
    let node = start_with("retention: 24h\nhttp: {bodyGrace: 2s}");
    let mut client = node.client();
    let start = start_ms();
    let mut post = |path: &str, body: &[u8], status| {
        let response = client.send("POST", path, &[], body).expect(status);
        response.json()["error"].as_str().unwrap().to_owned()
    };
    let good = line("a", start..start + 2);
    let old = line("old", 1..4);
    let body = format!("{good}{{\"metric\":\n{old}nonsense\n{}", line("b", start..start + 1));
    let place = format!("line 2 (offset {}): expected an object", good.len());
    let parts = [&place, "first of 2", "count=3", "the other 3 samples were stored"];
    assert_contains(&post("/api/v1/import", body.as_bytes(), 400), &parts);

    let zipped = gzip(good.as_bytes());
    let error = post("/api/v1/import", &zipped[..zipped.len() - 1], 400);
    assert_contains(&error, &["the gzip stream ends early", "after 0 samples were stored"]);
    let error = post("/api/v1/import/csv?format=1:metric", b"1", 400);
    assert_contains(&error, &["invalid parameter \"format\"", "N:metric:NAME"]);
    let error = post("/api/v1/import/csv", b"time;a\n03/04/2026 12:00Z;1\n", 400);
    assert_contains(&error, &["line 2 (offset 7)", "ambiguous", "date_order=dmy"]);

    // The last number of a body that ends early or stalls may be incomplete.
    let head = "POST /api/v1/import/csv?format=1:metric:cut HTTP/1.1\r\nHost: x\r\n\
                Expect: 100-continue\r\nContent-Length: 9\r\n\r\n";
    for (is_closed, status) in [(true, "400 Bad Request"), (false, "503 Service Unavailable")] {
        let mut stream = TcpStream::connect(node.api).unwrap();
        let mut response = String::new();
        stream.write_all(head.as_bytes()).unwrap();
        let mut go_on = [0; 25];
        stream.read_exact(&mut go_on).unwrap();
        assert_eq!(&go_on, b"HTTP/1.1 100 Continue\r\n\r\n");
        stream.write_all(b"12").unwrap();
        if is_closed {
            stream.shutdown(Shutdown::Write).unwrap();
        }
        stream.read_to_string(&mut response).unwrap();
        // On a busy machine the grace may pass before the end of the connection shows.
        let is_late = response.contains("too slowly");
        assert!(response.contains(status) || is_late, "{response}");
        assert_contains(&response, &["Connection: close", "after 0 samples were stored"]);
    }
    assert_eq!(stored(&mut node.client(), "cut"), json!([]));
}

#[test]
fn the_whole_lines_of_a_body_that_ends_early_are_stored() {
    let node = Node::start(&[]);
    let lines = line("a", start_ms()..start_ms() + 2).repeat(2);
    let head = "POST /api/v1/import HTTP/1.1\r\nHost: x\r\nContent-Length: 9999\r\n\r\n";
    let mut stream = TcpStream::connect(node.api).unwrap();
    let mut response = String::new();
    stream.write_all([head, &lines[..lines.len() - 9]].concat().as_bytes()).unwrap();
    stream.shutdown(Shutdown::Write).unwrap();
    stream.read_to_string(&mut response).unwrap();
    assert_contains(&response, &["400 Bad Request", "after 2 samples were stored"]);
}

#[test]
fn every_format_gives_the_same_samples_by_command_and_by_endpoint() {
    let node = Node::start(&["--cores", "0"]);
    let mut client = node.client();
    let ms = start_ms();
    let s = ms / 1000;
    let later = ms + 1500;
    let json = format!(
        "{{\"metric\":{{\"__name__\":\"load\",\"host\":\"é\"}},\"values\":[0.30000000000000004,\
         \"-Infinity\"],\"timestamps\":[{ms},{later}]}}\n"
    );
    let page = format!(
        "load{{host=\"é\"}} 0.30000000000000004 {s}\nload{{host=\"é\"}} -Inf {}.5\n# EOF\n",
        s + 1
    );
    let table = format!(
        "\u{feff}Load\r\nTime;host;load\r\n{ms};é;0,30000000000000004\r\n{later};é;-Inf\r\n"
    );
    let utf16: Vec<u8> = table.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let files = [("jsonl", gzip(json.as_bytes())), ("openmetrics", page.into()), ("csv", utf16)];
    let mut ways = Vec::new();

    for (kind, bytes) in files {
        fs::write(node.dir().path().join("file"), &bytes).unwrap();
        let (code, text) = run(&node, &["import", kind, "file", "--label", &format!("by={kind}")]);
        assert_eq!(code, Some(0), "{text}");
        assert_contains(&text, &["2 samples read, 2 stored, 0 rejected"]);

        let mut piped = command(&node, &["import", kind, "-", "--label", &format!("by=-{kind}")]);
        let mut child = piped
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        child.stdin.take().unwrap().write_all(&bytes).unwrap();
        assert!(child.wait().unwrap().success());
        ways.extend([kind.to_owned(), format!("-{kind}")]);
    }

    let described = "/csv?format=1:time:unix_ms,2:label:host,3:metric:load&";
    for (n, (path, body)) in
        [("?", &json), ("/csv?", &table), (described, &table)].iter().enumerate()
    {
        let path = format!("/api/v1/import{path}extra_label=by={n}");
        let response = client.send("POST", &path, &[], body.as_bytes()).expect(204);
        assert_eq!(response.header("m3-warnings").is_some(), n > 0, "a title is skipped");
        ways.push(n.to_string());
    }

    for way in ways {
        let values = json!([[s, "0.30000000000000004"], [later as f64 / 1000.0, "-Inf"]]);
        let metric = json!({"__name__": "load", "host": "é", "by": way});
        let found = stored(&mut client, &format!("load{{by=\"{way}\"}}"));
        assert_eq!(found, json!([{"metric": metric, "values": values}]));
    }
}

#[test]
fn a_damaged_or_ambiguous_file_is_named_with_the_place() {
    let node = Node::start(&["--cores", "0"]);
    let import = |args: &[&str], bytes: &[u8], code| {
        fs::write(node.dir().path().join(args[1]), bytes).unwrap();
        let (found, text) = run(&node, &[&["import"], args].concat());
        assert_eq!(found, Some(code), "{text}");
        text
    };
    let good = line("a", start_ms()..start_ms() + 2);
    let place = format!("a.jsonl: line 2 (offset {}): ", good.len());
    let cut = format!("{good}{}", &good[..30]);
    assert_contains(&import(&["jsonl", "a.jsonl"], cut.as_bytes(), 1), &[&place, "truncated"]);
    let text = import(&["jsonl", "a.gz"], &gzip(good.as_bytes())[..20], 1);
    assert_contains(
        &text,
        &["a.gz is truncated or corrupt at offset 20", "gzip stream ends early"],
    );
    let text = import(&["openmetrics", "a.om"], b"a 1 1700000000\n", 1);
    assert_contains(&text, &["a.om is truncated or corrupt at offset 15: line 2", "# EOF"]);
    let export = format!("__name__,__timestamp__,__value__\ncut,{},378", start_ms());
    let text = import(&["csv", "cut.csv"], export.as_bytes(), 1);
    assert_contains(&text, &["cut.csv is truncated or corrupt at offset 33: line 2"]);
    assert_eq!(stored(&mut node.client(), "cut"), json!([]));

    let table = b"Zeit;Last\n01.07.2025 14:00;1,234\n";
    let text = import(&["csv", "a.csv"], table, 1);
    assert_contains(&text, &["a.csv: line 2 (offset 10)", "--timezone Europe/Berlin"]);
    let zoned = ["csv", "a.csv", "--timezone", "Europe/Berlin"];
    assert_contains(&import(&zoned, table, 1), &["\"1,234\"", "ambiguous", "--decimal comma"]);
    let text = import(&[&zoned[..], &["--decimal", "comma"]].concat(), table, 0);
    assert_contains(&text, &["day.month.year"]);
    assert_eq!(node.client().value("Last", 1_751_371_200_000), "1.234");
    assert_eq!(node.client().value("timestamp(Last)", 1_751_371_201_000), "1751371200");
}

#[test]
fn an_intact_file_is_not_called_corrupt_and_an_empty_one_fails() {
    let node = Node::start(&["--cores", "0"]);
    let import = |kind: &str, bytes: &[u8]| {
        fs::write(node.dir().path().join("file"), bytes).unwrap();
        let (code, text) = run(&node, &["import", kind, "file"]);
        assert!(code == Some(1) && !text.contains("truncated"), "{text}");
        text
    };

    let files = [
        ("jsonl", line("a", 1..3)),
        ("openmetrics", "a{b=\"c\",d=\"e\"} 1 1700000000\n# EOF\n".to_owned()),
        ("csv", "time,a\n1700000000,1\n".to_owned()),
    ];

    for (right, text) in &files {
        for (kind, _) in files.iter().filter(|(kind, _)| kind != right) {
            let advice = format!("use m3ring import {right}");
            assert_contains(&import(kind, text.as_bytes()), &["file: line 1 (offset 0)", &advice]);
        }
    }

    for row in ["1700000000,12%", "1700000000,#DIV/0!", "2026-03-04 09:00 CST,1"] {
        let text = import("csv", format!("time,a\n{row}\n").as_bytes());
        assert_contains(&text, &["file: line 2 (offset 7)"]);
        assert_eq!(text.contains("--label-columns"), row.ends_with('%'), "{text}");
    }

    for (kind, path) in [("jsonl", "/api/v1/import"), ("csv", "/api/v1/import/csv")] {
        assert_contains(&import(kind, &gzip(b"")), &["file: it is empty"]);
        let (code, text) = run(&node, &["import", kind, "-"]);
        assert!(code == Some(1) && text.contains("standard input: it is empty"), "{text}");
        node.client().send("POST", path, &[], b"").expect(204);
    }
}
