//! Relabeling at ingest: every protocol, tenants, reloads, the dry run, and a cluster.

mod cluster;
mod prometheus;

use crate::access::{section, user, write_file};
use crate::harness::{
    Client, Node, Response, TempDir, assert_contains, escape, now_ms, numbered_body, program,
    wait_until, write_body,
};
use crate::lines::{listener_addr, send};
use crate::m3msg::{self, Producer};
use crate::resolutions::add_namespace_of;
use m3_formats::remote_write::WriteRequestWriter;
use m3_formats::remote_write2::Request2Writer;
use m3_metric::{Exemplar, Histogram, Labels, Timestamp};
use m3_migration::{BlockWriter, Sink};
use serde_json::{Value as Json, json};
use std::process::Command;
use std::sync::Arc;

/// Drops `keep="no"`, and moves the label `old` to `new`. Applied twice, it removes both.
const RULES: &str = "
- {source_labels: [keep], regex: no, action: drop}
- {source_labels: [old], target_label: new}
- {regex: old|keep, action: labeldrop}
";
const DROPPED: &str = "m3ring_relabel_dropped_samples_total";
const EVALUATED: &str = "m3ring_relabel_evaluated_series_total";

fn write_rules(dir: &TempDir, rules: &str) {
    std::fs::write(dir.path().join("rules.new"), rules).unwrap();
    std::fs::rename(dir.path().join("rules.new"), dir.path().join("rules.yml")).unwrap();
}

pub fn start(rules: &str, config: &str, cores: &str) -> Node {
    let dir = Arc::new(TempDir::new("relabel"));
    write_rules(&dir, rules);
    std::fs::write(dir.path().join("n.yml"), config).unwrap();
    Node::start_in(&dir, &["-f", "n.yml", "--relabel.config.file", "rules.yml", "--cores", cores])
}

/// The series that `selector` finds, each with the number of its samples, sorted.
fn stored(client: &mut Client, selector: &str) -> Vec<String> {
    let response = client.instant(&format!("{selector}[1h]"), now_ms() + 60_000);
    let text = |series: &Json| {
        let labels = series["metric"].as_object().unwrap().iter();
        let labels = labels.map(|(name, value)| format!("{name}={} ", value.as_str().unwrap()));
        let count = |key: &str| series[key].as_array().map_or(0, Vec::len);
        format!("{}{}", labels.collect::<String>(), count("values") + count("histograms"))
    };
    let mut all: Vec<_> = response["data"]["result"].as_array().unwrap().iter().map(text).collect();
    all.sort();
    all
}

fn written(response: &Response, what: &str) -> u64 {
    response.header(&format!("x-prometheus-remote-write-{what}-written")).unwrap().parse().unwrap()
}

/// Sends the metric `name` with `old="x"`, once for each value in `keeps` of the label `keep`.
/// `name` also selects the protocol, such as `v1` or `otlp`.
fn send_as(client: &mut Client, name: &str, keeps: &[&str], ms: i64) {
    let labels = |keep| [("__name__", name), ("keep", keep), ("old", "x")];
    let lines = |line: &dyn Fn(&str) -> String| keeps.iter().map(|k| line(k)).collect::<String>();

    let response = match name {
        "v1" => {
            let mut writer = WriteRequestWriter::default();
            for keep in keeps {
                writer.push(&labels(*keep), &[(ms, 1.0)]);
            }
            client.remote_write(&writer.body())
        }
        "v2" => {
            let mut writer = Request2Writer::default();
            for keep in keeps {
                writer.push(&labels(*keep), &[(ms, 1.0)]);
            }
            let response = client.remote_write2(&writer.body());
            assert_eq!(written(&response, "samples"), keeps.len() as u64);
            response
        }
        "text" => {
            let body = lines(&|keep| format!("text{{old=\"x\",keep=\"{keep}\"}} 1 {ms}\n"));
            client.send("POST", "/api/v1/import/prometheus", &[], body.as_bytes())
        }
        "influx_f" => {
            let body = lines(&|keep| format!("influx,old=x,keep={keep} f=1 {ms}000000\n"));
            client.send("POST", "/api/v1/influxdb/write", &[], body.as_bytes())
        }
        "otlp" => {
            let attribute = |key, value| json!({"key": key, "value": {"stringValue": value}});
            let points = keeps.iter().map(|keep| {
                json!({"timeUnixNano": format!("{ms}000000"), "asDouble": 1,
                    "attributes": [attribute("old", "x"), attribute("keep", keep)]})
            });
            let metric = json!({"name": "otlp", "gauge": {"dataPoints": Json::from_iter(points)}});
            let body = json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": [metric]}]}]});
            client.post_json("/api/v1/otlp/v1/metrics", &body.to_string())
        }
        _ => {
            for keep in keeps {
                let tags = json!({"__name__": name, "keep": keep, "old": "x"});
                let body = json!({"tags": tags, "timestamp": (ms / 1000).to_string(), "value": 1});
                client.post_json("/api/v1/json/write", &body.to_string()).expect(200);
            }
            return;
        }
    };
    assert!([200, 204].contains(&response.status), "{name}: {}", response.text());
}

#[test]
fn every_protocol_of_http_is_relabeled_once_for_each_series() {
    for cores in ["0", "0,1"] {
        let node = start(RULES, "{}", cores);
        // One connection, so that one worker thread of the node handles all requests.
        let mut client = node.client();
        let ms = now_ms() - 60_000;
        let names = ["v1", "v2", "text", "influx_f", "otlp", "json"];
        for name in names {
            // After the first round the node recognizes the series, and so does not decode their
            // labels again.
            (0..5).for_each(|round| send_as(&mut client, name, &["no", "yes"], ms + round * 1000));
            send_as(&mut client, name, &["no"], ms + 5000);
            assert_eq!(stored(&mut client, name), [format!("__name__={name} new=x 5")]);
        }

        assert_eq!(node.metric(DROPPED), 6.0 * names.len() as f64);
        assert_eq!(node.metric(EVALUATED), 2.0 * names.len() as f64);
        assert_eq!(node.metric("m3ring_relabel_merged_series_total"), 0.0);
    }
}

#[test]
fn carbon_statsd_and_m3msg_are_relabeled() {
    let config = m3msg::CONFIG.to_owned()
        + "  statsd: {listenAddress: '127.0.0.1:0', flushInterval: 1s}\n  \
           carbon: {ingester: {listenAddress: '127.0.0.1:0'}}\n";
    let rules = format!(
        "{RULES}- {{source_labels: [__g0__], regex: junk, action: drop}}\n\
         - {{source_labels: [__g0__], regex: (.+), target_label: __g0__, replacement: dc_$1}}"
    );
    let node = start(&rules, &config, "0,1");
    let mut client = node.client();
    let ms = now_ms();
    let lines = format!("junk.a 1 {0}\nweb.a 1 {0}\n", ms / 1000);
    send(listener_addr(&node, "carbon"), lines.as_bytes());
    send(listener_addr(&node, "statsd"), b"depth:1|g|#old:x,keep:no\ndepth:2|g|#old:y\n");
    wait_until("the lines are stored", || {
        stored(&mut client, "{__g1__='a'}").len() + stored(&mut client, "depth").len() >= 2
    });
    assert_eq!(stored(&mut client, "{__g1__='a'}"), ["__g0__=dc_web __g1__=a 1"]);
    let depth = stored(&mut client, "depth");
    assert!(depth.len() == 1 && depth[0].starts_with("__name__=depth new=y "), "{depth:?}");

    add_namespace_of(&mut client, "tens", (48, "2h"), Some(("10s", false)));
    let messages = [(1, "no"), (2, "yes")].map(|(id, keep)| {
        m3msg::message(id, "10s:48h", &[("__name__", "sum"), ("keep", keep), ("old", "x")], ms)
    });
    assert_eq!(Producer::connect(&node).send(&messages).len(), 2);
    let found = m3msg::stored(&node, "10s:48h", "sum", ms);
    assert_eq!(found.as_array().unwrap().len(), 1);
    assert_eq!(found[0]["metric"], json!({"__name__": "sum", "new": "x"}));
}

#[test]
fn an_import_is_relabeled() {
    let node = start(RULES, "{}", "0,1");
    let ms = now_ms() - 60_000;
    let mut block = BlockWriter::create(&node.dir().path().join("tsdb"), ms..ms + 10).unwrap();
    for keep in ["no", "yes"] {
        let labels = Labels::from_pairs([("__name__", "up"), ("keep", keep), ("old", "x")]);
        block.floats(labels.unwrap().as_bytes(), &[ms, ms + 1, ms + 2], &[1.0; 3]).unwrap();
    }

    block.finish().unwrap();
    let (code, text) = crate::migration::run(&node, &["import", "prometheus", "tsdb"]);
    assert_eq!(code, Some(0), "{text}");
    assert_contains(&text, &["6 samples read", "0 rejected"]);
    assert_eq!(stored(&mut node.client(), "up"), ["__name__=up new=x 3"]);
    assert_eq!(node.metric(DROPPED), 3.0);
}

#[test]
fn histograms_and_exemplars_follow_their_series() {
    let node = start(RULES, "{}", "0,1");
    let mut client = node.client();
    let ms = now_ms() - 60_000;
    let histogram = Histogram { count: 1.0, positive: vec![(1, 1.0)], ..Histogram::default() };
    for ms in ms..ms + 4 {
        let mut writer = WriteRequestWriter::default();
        for keep in ["no", "yes"] {
            let labels = [("__name__", "took"), ("keep", keep), ("old", "x")];
            let exemplar = Exemplar::new([("id", keep)], Timestamp::from_ms(ms).unwrap(), 1.0);
            writer.push_histograms(&labels, &[(ms, histogram.clone())]);
            writer.push_exemplars(&labels, &[exemplar.unwrap()]);
        }
        client.remote_write(&writer.body()).expect(200);
    }

    assert_eq!(stored(&mut client, "took"), ["__name__=took new=x 4"]);
    let found = client.get("/api/v1/query_exemplars?query=took").expect(200).json()["data"].take();
    assert_eq!(found.as_array().unwrap().len(), 1);
    assert_eq!(found[0]["seriesLabels"], json!({"__name__": "took", "new": "x"}));
    assert_eq!(found[0]["exemplars"].as_array().unwrap().len(), 4);
    assert_eq!(node.metric("m3ring_exemplars_refused_total"), 0.0);
}

#[test]
fn rules_cannot_change_the_labels_of_a_tenant() {
    let team = user("a", "rights: [read, write], labels: {team: a}");
    let root = user("root", "rights: [read, write, admin]");
    let dir = TempDir::new("users");
    let web = write_file(&dir, &section(&[&team, &root]));
    let rules = "
- {source_labels: [team, __name__], regex: a;secret, action: drop}
- {source_labels: [to], target_label: team}
- {regex: to, action: labeldrop}";
    let node = start(rules, &format!("web: {{configFile: {}}}", web.display()), "0");
    let [mut team, mut root] = [team, root].map(|user| node.client().authorized(&user.proof));
    let ms = now_ms() - 60_000;

    for ms in ms..ms + 3 {
        let body = write_body(&[
            (&[("__name__", "moved"), ("team", "a"), ("to", "b")], &[(ms, 1.0)]),
            (&[("__name__", "bare"), ("team", "a")], &[(ms, 1.0)]),
            (&[("__name__", "secret"), ("team", "c")], &[(ms, 1.0)]),
        ]);
        root.remote_write(&body).expect(200);
        team.remote_write(&body).expect(200);

        let text = format!("moved{{team=\"a\",to=\"b\"}} 1 {0}\nsecret 1 {0}\n", ms + 10);
        root.send("POST", "/api/v1/import/prometheus", &[], text.as_bytes()).expect(204);
        let forwarded = [("M3-Forwarded", "true")];
        team.send("POST", "/api/v1/import/prometheus", &forwarded, text.as_bytes()).expect(204);
    }

    let wanted = ["bare 3", "bare team=a 3", "moved team=a 6", "moved team=b 6", "secret 6"];
    assert_eq!(stored(&mut root, "{__name__=~'.+'}"), wanted.map(|of| format!("__name__={of}")));
    team.get("/api/v1/status/relabeling").expect(403);
}

#[test]
fn request_labels_come_first_and_forwarded_writes_stay_as_they_are() {
    let node = start(RULES, "{}", "0");
    let mut client = node.client();
    client.send("POST", "/api/v1/import/prometheus?extra_label=old=x", &[], b"up 1").expect(204);
    let forwarded = [("M3-Forwarded", "true")];
    client.send("POST", "/api/v1/import/prometheus", &forwarded, b"up{new=\"y\"} 1").expect(204);
    assert_eq!(stored(&mut client, "up"), ["__name__=up new=x 1", "__name__=up new=y 1"]);
}

#[test]
fn limits_apply_to_the_results_and_invalid_ones_are_rejected() {
    let rules = "
- {source_labels: [n], regex: '..+', action: drop}
- {source_labels: [bad], regex: .+, target_label: __name__, replacement: ''}";
    let node = start(rules, "limits: {seriesPerNamespaceMax: 11}", "0");
    let mut client = node.client();
    let samples = [(now_ms(), 1.0)];
    client.remote_write(&numbered_body("up", 500, &samples)).expect(200);

    let body = write_body(&[
        (&[("__name__", "a"), ("bad", "1")], &samples),
        (&[("__name__", "good")], &samples),
    ]);
    let error = client.remote_write(&body).expect(400).text();
    assert_contains(&error, &["relabeling {", "the rules remove the metric name"]);

    let twice = write_body(&[(&[("__name__", "a"), ("b", "1"), ("b", "2")], &samples)]);
    assert_contains(&client.remote_write(&twice).expect(400).text(), &["tags duplicate"]);
    assert_eq!(stored(&mut client, "{__name__=~'.+'}").len(), 11);
}

#[test]
fn merged_series_get_a_warning() {
    let node = start("- {regex: n, action: labeldrop}", "{}", "0");
    let mut client = node.client();
    let ms = now_ms();
    for ms in ms - 3..ms {
        client.remote_write(&numbered_body("up", 3, &[(ms, 1.0)])).expect(200);
    }

    assert_eq!(stored(&mut client, "up"), ["__name__=up 3"]);
    assert_eq!(node.metric("m3ring_relabel_merged_series_total"), 2.0);
    assert_eq!(node.stderr().matches("gives several series the same labels").count(), 1);
    let status = client.get("/api/v1/status/relabeling").expect(200).json();
    assert_eq!(status["data"]["lastMerge"]["series"], json!({"__name__": "up", "n": "2"}));
    assert_eq!(status["data"]["lastMerge"]["stored"], json!({"__name__": "up"}));
}

#[test]
fn a_changed_file_takes_effect_and_a_bad_one_does_not() {
    let node = start("- {target_label: v, replacement: 1}", "{}", "0,1");
    let mut client = node.client();
    let mut ms = now_ms() - 60_000;
    let mut write = |client: &mut Client| {
        for _ in 0..4 {
            ms += 1;
            client.write("up", &[(ms, 1.0)]).expect(200);
        }
    };

    let mut change = |rules: &str, key: &str, words: &str| {
        write(&mut client);
        write_rules(node.dir(), rules);
        wait_until(words, || {
            let status = client.get("/api/v1/status/relabeling").expect(200).json();
            status["data"][key].as_str().is_some_and(|text| text.contains(words))
        });
    };
    change("- {target_label: v, replacement: 2}", "text", "replacement: 2");
    change("- {target_label: v}\n- {action: dorp}", "error", "rules.yml:2: rule 2: unknown action");
    node.wait_for_log("rejected the changed file");
    assert_eq!(node.metric("m3ring_relabel_config_is_good"), 0.0);

    change("", "error", "to remove all rules, write []");
    change("[]", "text", "[]");
    write(&mut client);
    wait_until("the file is good", || node.metric("m3ring_relabel_config_is_good") == 1.0);
    assert_eq!(
        stored(&mut client, "up"),
        ["__name__=up 4", "__name__=up v=1 4", "__name__=up v=2 12"]
    );
}

#[test]
fn a_bad_file_fails_the_check_and_the_start() {
    let dir = Arc::new(TempDir::new("check"));
    let check = || {
        let mut command = Command::new(program());
        command.args(["--check", "--relabel.config.file", "rules.yml"]).current_dir(dir.path());
        let output = command.output().unwrap();
        (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    assert!(matches!(check(), (false, words) if words.contains("rules.yml")));

    write_rules(&dir, RULES);
    assert!(check().0);
    write_rules(&dir, "- {action: hashmod, target_label: a}");

    let words = "rules.yml:1: rule 1: the action hashmod needs modulus";
    assert!(matches!(check(), (false, error) if error.contains(words)));
    let failed = Node::try_start_in(&dir, &["--relabel.config.file", "rules.yml"]).unwrap_err();
    assert_contains(&failed.stderr, &[words]);
}

#[test]
fn a_dry_run_explains_given_and_stored_series() {
    let node = start(RULES, "{}", "0,1");
    let mut client = node.client();
    let path = "/api/v1/relabel/dry-run";
    let series = escape("up{old=\"x\"}\nup{keep=\"no\"}\nup");
    let run = client.get(&format!("{path}?series={series}")).expect(200).json()["data"].take();
    let wanted = json!({
        "series": {"__name__": "up", "old": "x"},
        "result": "changed",
        "stored": {"__name__": "up", "new": "x"},
        "error": null,
        "steps": [
            {"rule": 2, "action": "replace", "set": {"new": "x"}, "removed": [], "drops": false},
            {"rule": 3, "action": "labeldrop", "set": {}, "removed": ["old"], "drops": false},
        ],
    });
    assert_eq!(run["examples"][0], wanted);
    assert_eq!(run["examples"][1]["steps"][0]["drops"], true);
    assert_eq!([&run["changed"], &run["dropped"], &run["unchanged"]], [1, 1, 1]);

    client.remote_write(&numbered_body("up", 100, &[(now_ms(), 1.0)])).expect(200);
    let rules = "- {source_labels: [n], regex: '.', action: drop}\n\
                 - {source_labels: [n], regex: '(.).', target_label: n}";
    let run = client.post_form(path, &[("rules", rules), ("match[]", "up")]).expect(200).json();
    let counts = ["seriesExamined", "dropped", "changed", "merged"].map(|key| &run["data"][key]);
    assert_eq!(counts, [100, 10, 90, 81]);
    assert_eq!(run["data"]["examples"].as_array().unwrap().len(), 20);
    assert_eq!((stored(&mut client, "up").len(), node.metric(DROPPED)), (100, 0.0));

    for (form, words) in [
        (&[("rules", "- {action: x}"), ("series", "up")][..], "rules:1: rule 1: unknown action"),
        (&[("series", "up\nup{a=~\"b\"}")], "series 2: "),
        (&[("rules", "[]")], "name a series"),
    ] {
        assert_contains(&client.post_form(path, form).expect(400).text(), &[words]);
    }
}
