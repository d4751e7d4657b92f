//! Generated rules give generated series the same labels as in a real Prometheus.
//!
//! Prometheus scrapes one page with a job for each list of rules. The rules stay within what its
//! versions 2 and 3 agree on: label names are plain, and `labelmap` gives no two the same name.

use crate::harness::{Node, Random, SetOnDrop, now_ms, peer, setting, wait_until};
use crate::prometheus::{Prometheus, free_addr};
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, Ordering};

const SERIES: usize = 30;
const NAMES: [&str; 6] = ["a", "b", "c_d", "env", "le", "__x"];
const VALUES: [&str; 12] =
    ["foo", "Foo", "bar", "a;b", "10.0.0.1:9100", "+Inf", "0.5", "straße", "İÉ", "$1", "x y", "٣"];
const PATTERNS: [&str; 14] = [
    "(.*)",
    ".+",
    "",
    "foo|bar",
    "(?i)(f)(o+)",
    "(.*);(.*)",
    r"([^:]+):(\d+)",
    r"(\w*)(\W.*)?",
    "(?P<head>.)(?P<tail>.*)",
    "(.*?)(o*)",
    r"\+Inf|\d\.\d",
    r"(\pL+).*",
    "[[:alpha:]]{3}.*",
    "(a)|(.*b.*)",
];
const REPLACEMENTS: [&str; 11] =
    ["$1", "${2}_$1", "$1x", "$tail$head", "$$1", "$", "", "$0-$3", "$01", "${1", "fixed"];

fn rule(random: &mut Random) -> Json {
    let sources: Vec<_> = (0..random.below(3)).map(|_| random.of(&NAMES)).collect();
    let target = random.of(&NAMES);
    let regex = random.of(&PATTERNS);

    match random.below(14) {
        0 => json!({ "action": random.of(&["keep", "drop"]), "source_labels": [target],
            "regex": regex }),
        1 => json!({ "action": random.of(&["keepequal", "dropequal"]), "source_labels": sources,
            "target_label": target }),
        2 => json!({ "action": "hashmod", "source_labels": sources, "target_label": target,
            "modulus": random.of(&[1, 7, 1000, u64::MAX]) }),
        3 | 4 => json!({ "action": random.of(&["lowercase", "uppercase"]),
            "source_labels": sources, "target_label": target }),
        5 => json!({ "action": "labelmap", "regex": random.of(&["(.)", "c_(.*)", "__(x)"]),
            "replacement": random.of(&["$1", "m_${1}"]) }),
        6 => json!({ "action": "labeldrop", "regex": random.of(&[".", "e.*|le", "c", "m_.*"]) }),
        7 => json!({ "action": "labelkeep", "regex": random.of(&["__.*|id|.", "__name__|..+"]) }),
        8 => json!({ "source_labels": [target], "regex": "([a-z]+).*", "target_label": "t_$1" }),
        _ => json!({ "source_labels": sources, "separator": random.of(&[";", "", ":"]),
            "regex": regex, "target_label": target, "replacement": random.of(&REPLACEMENTS) }),
    }
}

/// The label `id` keeps the series apart. Prometheus adds no labels, since all have a target's.
fn series(id: usize, random: &mut Random) -> String {
    let mut labels = format!("id=\"{id}\",instance=\"i\",job=\"j\"");
    for name in NAMES {
        if random.below(4) > 0 {
            labels += &format!(",{name}=\"{}\"", random.of(&VALUES));
        }
    }
    format!("metric{{{labels}}}")
}

fn serve(listener: &TcpListener, page: &str, stop: &AtomicBool) {
    listener.set_nonblocking(true).unwrap();
    while !stop.load(Ordering::SeqCst) {
        let Ok((mut stream, _)) = listener.accept() else {
            std::thread::sleep(crate::harness::POLL);
            continue;
        };
        BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
        let head = "HTTP/1.0 200 OK\r\nContent-Type: text/plain; version=0.0.4";
        let _ = write!(stream, "{head}\r\n\r\n{page}");
    }
}

#[test]
fn results_equal_those_of_prometheus() {
    let Some(program) = peer("prometheus") else { return };
    let mut random = Random::new("relabel");
    let series: Vec<_> = (0..SERIES).map(|id| series(id, &mut random)).collect();
    let list = |number: u64| {
        let mut rules: Vec<_> = (0..=random.below(6)).map(|_| rule(&mut random)).collect();
        rules.push(json!({ "target_label": "list", "replacement": number.to_string() }));
        Json::from(rules)
    };

    let lists: Vec<_> = (0..setting("M3RING_RELABEL_LISTS", 60)).map(list).collect();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let target = listener.local_addr().unwrap().to_string();
    let jobs = lists.iter().enumerate().map(|(number, rules)| {
        json!({ "job_name": format!("j{number}"), "scrape_interval": "3s", "honor_labels": true,
            "static_configs": [{ "targets": [target] }], "metric_relabel_configs": rules })
    });
    let config = json!({ "scrape_configs": Json::from_iter(jobs) }).to_string();
    let page: String = series.iter().map(|series| format!("{series} 1\n")).collect();
    let stop = AtomicBool::new(false);

    let theirs = std::thread::scope(|scope| {
        let _stop = SetOnDrop(&stop);
        scope.spawn(|| serve(&listener, &page, &stop));
        let mut prometheus = Prometheus::run(&program, free_addr(), &config);
        wait_until("all jobs are scraped", || {
            std::thread::sleep(10 * crate::harness::POLL);
            let scraped = prometheus.client.number("sum(max_over_time(up[1h]))", now_ms());
            scraped == lists.len() as f64
        });
        prometheus.client.get("/api/v1/series?match[]=metric").expect(200).json()["data"].take()
    });

    let node = Node::start(&["--cores", "0"]);
    let mut client = node.client();
    let mut compared = 0;
    for (number, rules) in lists.iter().enumerate() {
        let form = [("rules", &*rules.to_string()), ("series", &series.join("\n"))];
        let run = client.post_form("/api/v1/relabel/dry-run", &form).expect(200).json();
        let ours = run["data"]["examples"].as_array().unwrap().iter().map(|one| &one["stored"]);
        let is_of_list = |labels: &&Json| labels["list"] == number.to_string().as_str();
        let ours: BTreeSet<_> = ours.filter(is_of_list).map(Json::to_string).collect();
        let theirs = theirs.as_array().unwrap().iter().filter(is_of_list).map(Json::to_string);
        assert_eq!(ours, theirs.collect(), "{rules}");
        compared += ours.len();
    }

    println!("{compared} series of {} lists are equal", lists.len());
    assert!(compared > SERIES * lists.len() / 4, "{compared}");
}
