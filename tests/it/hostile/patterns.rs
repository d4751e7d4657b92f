//! Regular expressions that would take much memory or time, wherever users can supply one.

use crate::blocks::flushing;
use crate::harness::{
    Client, Node, Random, Response, assert_contains, encode_form, now_ms, wait_until, write_body,
};
use crate::limits::start_with;
use serde_json::json;
use std::time::Duration;

/// Needs a new, large state of the automaton for almost every letter.
const EXPENSIVE: &str = "[ab]*a[ab]{999}";
const TOO_EXPENSIVE: &str = "matching a regular expression exceeds the limit";

fn letters(random: &mut Random, count: usize) -> String {
    (0..count).map(|_| random.of(&["a", "b"])).collect()
}

/// Writes a series of the metric `name` for each value of the label `v`.
fn write(client: &mut Client, name: &str, values: &[String], ms: i64) {
    let labels: Vec<_> = values.iter().map(|value| [("__name__", name), ("v", value)]).collect();
    let sample = [(ms, 1.0)];
    let series: Vec<_> = labels.iter().map(|labels| (&labels[..], &sample[..])).collect();
    client.remote_write(&write_body(&series)).expect(200);
}

fn query(client: &mut Client, query: &str) -> Response {
    client.post_form("/api/v1/query", &[("query", query)])
}

fn dry_run(client: &mut Client, pattern: &str, text: &str) -> Response {
    let rules = json!([{ "source_labels": ["v"], "regex": pattern, "target_label": "w" }]);
    let form = [("rules", &*rules.to_string()), ("series", &format!("up{{v=\"{text}\"}}"))];
    client.post_form("/api/v1/relabel/dry-run", &form)
}

#[test]
fn groups_and_replacements_are_limited_in_memory() {
    let node = Node::start(&["--cores", "0"]);
    let mut client = node.client();
    let pattern = "(a*)".repeat(5_000);
    write(&mut client, "m", &["a".repeat(200)], now_ms());
    write(&mut client, "long", &["a".repeat(60_000)], now_ms());

    let target = format!("aliasSub(constantLine(1),'{pattern}','x')");
    for response in [
        query(&mut client, &format!(r#"label_replace(m,"w","$1","v","{pattern}")"#)).expect(422),
        dry_run(&mut client, &pattern, "aaa").expect(400),
        client.post_form("/render", &[("target", &target)]).expect(400),
    ] {
        assert_contains(&response.text(), &["its 5000 groups need more than"]);
    }
    assert_eq!(client.value(&format!(r#"count(m{{v=~"{pattern}"}})"#), now_ms()), "1");

    for growing in [
        format!(r#"label_replace(long,"w","{}","v","(.*)")"#, "$1".repeat(50_000)),
        format!(r#"label_join(long,"w",""{})"#, r#","v""#.repeat(20_000)),
    ] {
        assert_contains(&query(&mut client, &growing).expect(422).text(), &["131071 bytes"]);
    }
    assert!(node.peak_mib() < 400, "{} MiB", node.peak_mib());
}

#[test]
#[ignore = "long"]
fn one_expensive_match_is_rejected_everywhere() {
    let node = Node::start(&["--cores", "0"]);
    let mut client = node.client();
    let text = letters(&mut Random::new("one_expensive_match_is_rejected"), 60_000);
    write(&mut client, "m", std::slice::from_ref(&text), now_ms());
    // Twice the states, so that no text is anywhere near the limit.
    let pattern = format!("{EXPENSIVE}[ab]{{999}}c?");

    let selector = format!(r#"m{{v=~"{pattern}"}}"#);
    let matches = encode_form(&[("match[]", &selector)]);
    let grep = format!("grep(alias(constantLine(1),'{text}'),'{pattern}d')");
    for response in [
        query(&mut client, &selector).expect(400),
        query(&mut client, &format!(r#"label_replace(m,"w","x","v","{pattern}")"#)).expect(422),
        client.get(&format!("/api/v1/series?{matches}")).expect(400),
        client.get(&format!("/api/v1/status/tsdb?{matches}")).expect(400),
        client.post_form("/render", &[("target", &grep)]).expect(400),
        dry_run(&mut client, &pattern, &text).expect(200),
    ] {
        assert_contains(&response.text(), &[TOO_EXPENSIVE]);
    }

    let mut delete = |selector: &str| {
        client.post_form("/api/v1/admin/tsdb/delete_series", &[("match[]", selector)])
    };
    assert_contains(&delete(&selector).expect(400).text(), &["too complex for a deletion"]);
    delete(r#"m{v=~"[ab]+c?"}"#).expect(204);
    assert_eq!(query(&mut client, "m").expect(200).json()["data"]["result"], json!([]));
}

#[test]
#[ignore = "system"]
fn a_search_of_many_expensive_values_yields_and_times_out() {
    let node = Node::start(&["--cores", "0"]);
    let mut client = node.client();
    let mut random = Random::new("a_search_of_many_expensive_values_yields");
    // Minutes of matching in all.
    for _ in 0..8 {
        let values: Vec<_> = (0..500).map(|_| letters(&mut random, 5_000)).collect();
        write(&mut client, "m", &values, now_ms());
    }

    let selector = format!(r#"m{{v=~"{EXPENSIVE}"}}"#);
    for slow in [&selector, &format!(r#"label_replace(m,"w","x","v","{EXPENSIVE}c")"#)] {
        let before = node.cpu();
        client.post_form("/api/v1/query", &[("query", slow), ("timeout", "500ms")]).expect(503);
        assert!(node.cpu() - before < Duration::from_secs(5), "{:?}", node.cpu() - before);
    }

    let form = encode_form(&[("query", &format!("count({selector})")), ("timeout", "10m")]);
    let mut waiting = node.client();
    let request = format!("GET /api/v1/query?{form} HTTP/1.1\r\nHost: node\r\n\r\n");
    waiting.write_raw(request.as_bytes()).unwrap();
    let before = node.cpu();
    wait_until("the search runs", || node.cpu() - before > Duration::from_millis(300));
    client.write("meanwhile", &[(now_ms(), 1.0)]).expect(200);
    assert_contains(&client.get("/api/v1/status/active_queries").text(), &["count(m{"]);
}

#[test]
#[ignore = "system"]
fn a_search_that_yields_finds_the_same_series() {
    let mut node = Node::start(&flushing("0"));
    let mut random = Random::new("a_search_that_yields_finds_the_same_series");
    let values: Vec<_> = (0..30).map(|_| letters(&mut random, 1_500)).collect();
    let ms = now_ms();
    write(&mut node.client(), "m", &values, ms);
    write(&mut node.client(), "other", &values, ms);
    node.client().write("m", &[(ms, 1.0)]).expect(200);
    let matching = values.iter().filter(|value| value.as_bytes()[500] == b'a').count();

    let check = |node: &Node| {
        for (op, expected) in [("=~", matching), ("!~", values.len() - matching + 1)] {
            let query = format!(r#"count(m{{v{op}"{EXPENSIVE}"}})"#);
            assert_eq!(node.client().value(&query, ms), expected.to_string(), "{op}");
        }
    };
    check(&node);
    crate::stored::flush(&node);
    node.restart(&["--cores", "0"]);
    check(&node);
}

#[test]
fn lines_that_make_a_rule_too_expensive_are_rejected() {
    let pattern = format!("{EXPENSIVE}[ab]{{999}}c");
    let config = json!({ "coordinator": {
        "statsd": { "listenAddress": "127.0.0.1:0",
            "mappings": [{ "match": pattern, "match_type": "regex", "name": "mapped" }] },
        "carbon": { "ingester": { "listenAddress": "127.0.0.1:0", "rules": [
            { "pattern": pattern, "policies": [{ "resolution": "10s", "retention": "1h" }] }] } },
    }});

    let text = letters(&mut Random::new("lines_that_make_a_rule_too_expensive"), 60_000);
    for (listener, line) in
        [("statsd", format!("{text}:1|c\n")), ("carbon", format!("{text} 1 -1\n"))]
    {
        let node = start_with(&config.to_string(), &["--cores", "0"]);
        let mut sender = Client::new(crate::lines::listener_addr(&node, listener));
        sender.write_raw(line.as_bytes()).unwrap();
        node.wait_for_log(TOO_EXPENSIVE);
    }
}
