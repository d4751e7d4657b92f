//! A node that is started with a Prometheus command line: its addresses, paths and links, and the
//! flags that it ignores.

use super::{ARGS, Exporter, config, data, wait_for, write};
use crate::harness::{Client, Node, TempDir, assert_contains, now_ms, program, wait_until};
use serde_json::{Value as Json, json};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::process::Command;
use std::sync::Arc;

const BROWSER: [(&str, &str); 1] = [("Accept", "text/html,*/*;q=0.8")];

fn prepare(config: &Json) -> Arc<TempDir> {
    let dir = Arc::new(TempDir::new("command-line"));
    write(&dir, "prometheus.yml", &config.to_string());
    dir
}

fn start_with(config: &Json, flags: &[&str]) -> Node {
    Node::start_in(&prepare(config), &[&ARGS, flags].concat())
}

/// Runs the configuration check `m3ring --check` with `flags`, and returns its output. The check
/// must succeed.
fn check(dir: &TempDir, flags: &[&str]) -> String {
    let mut command = Command::new(program());
    let output = command.current_dir(dir.path()).arg("--check").args(flags).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn problems(node: &Node) -> String {
    data(&mut node.client(), "/api/v1/status/node")["problems"].to_string()
}

#[test]
fn everything_is_served_below_the_path_of_the_external_url_and_at_the_root() {
    // Two of the prefixes could be confused with routes: `/prometheus` already begins the paths of
    // some endpoints, and `/metrics` is itself an endpoint.
    for prefix in ["/prometheus", "/metrics", "/eu/prom"] {
        // Only imports may exceed the body limit, so the large body shows that the prefixed path is
        // recognized as an import.
        let file = json!({ "http": { "bodyBytesMax": 1024 } });
        let line =
            json!({ "metric": { "__name__": "a" }, "values": [7], "timestamps": [now_ms()] });
        let lines = format!("{line}\n").repeat(50);
        let node = start_with(&file, &[&format!("--web.external-url=https://a{prefix}/")]);
        let client = &mut node.client();
        let page = client.get("/").expect(200).text();

        for base in [prefix, ""] {
            let import = format!("{base}/api/v1/import");
            assert!(client.send("POST", &import, &[], lines.as_bytes()).status < 300, "{import}");
            assert_eq!(
                data(client, &format!("{base}/api/v1/query?query=a"))["result"][0]["value"][1],
                "7"
            );
            for path in ["/", "/graph", "/query?g0.expr=a", "/targets"] {
                assert_eq!(client.get(&format!("{base}{path}")).expect(200).text(), page);
            }
            client.get(&format!("{base}/assets/app.js")).expect(200);
            client.get(&format!("{base}/-/ready")).expect(200);
            client.get(&format!("{base}/nothing")).expect(404);
        }

        client.get(&format!("{prefix}api/v1/query?query=a")).expect(404);
        assert_contains(&client.get("/metrics").expect(200).text(), &["m3ring_problems"]);
        assert_eq!(data(client, "/api/v1/status/flags")["web.route-prefix"], prefix);
    }
}

#[test]
fn the_bare_prefix_leads_to_the_page() {
    let node = start_with(&json!({}), &["--web.route-prefix=/eu/prom"]);
    let response = node.client().get("/eu/prom?g0.expr=a%2Bb&g0.tab=0").expect(302);
    assert_eq!(response.header("location"), Some("./prom/?g0.expr=a%2Bb&g0.tab=0"));
}

#[test]
fn a_path_below_the_prefix_needs_the_same_permission() {
    let dir = prepare(&json!({}));
    let hash = "$2a$04$".to_owned() + &".".repeat(53);
    write(&dir, "web.yml", &json!({ "basic_auth_users": { "a": hash } }).to_string());
    let flags = ["--web.route-prefix=/p", "--web.config.file=web.yml"];
    let node = Node::start_in(&dir, &[&ARGS[..], &flags].concat());

    node.client().get("/p/-/ready").expect(200);
    for path in ["/p/api/v1/query?query=1", "/p/query?g0.expr=1", "/p/config", "/p"] {
        node.client().get(path).expect(401);
    }
}

#[test]
fn a_browser_gets_the_web_ui_at_the_pages_of_prometheus() {
    let node = start_with(&json!({}), &[]);
    let client = &mut node.client();
    let page = client.get("/").expect(200).text();

    let names = "query query?g0.expr=up&g0.tab=graph targets?pool=a service-discovery alerts rules \
                 config flags status tsdb-status alertmanager-discovery";
    for name in names.split(' ') {
        let response = client.send("GET", &format!("/{name}"), &BROWSER, b"");
        assert_eq!(response.expect(200).text(), page, "{name}");
    }

    let databases = client.send("GET", "/query?q=SHOW+DATABASES", &BROWSER, b"").expect(200);
    assert_eq!(databases.json()["results"][0]["statement_id"], 0);
    client.get("/query").expect(400);
}

#[test]
fn all_listen_addresses_serve_and_a_bare_port_has_both_families() {
    let bare = m3_testing::own_port();
    let local = m3_testing::own_port();
    let flags = [
        format!("--web.listen-address=:{bare}"),
        format!("--web.listen-address=127.0.0.1:{local}"),
    ];
    let _node = start_with(&json!({}), &[&flags[0], &flags[1]]);

    let mut addresses =
        [bare, local].map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port))).to_vec();
    match TcpListener::bind((Ipv6Addr::LOCALHOST, 0)) {
        Ok(_) => addresses.push((Ipv6Addr::LOCALHOST, bare).into()),
        Err(_) => m3_testing::outside::unable("no IPv6 on the loopback interface"),
    }
    for addr in addresses {
        Client::new(addr).get("/health").expect(200);
    }
}

#[test]
fn missing_files_are_skipped_until_they_exist_and_then_must_stay() {
    let files = json!({ "rule_files": ["rules.yml"], "scrape_config_files": ["jobs.yml"] });
    let node = start_with(&files, &[]);
    let client = &mut node.client();
    for key in ["rule_files names", "scrape_config_files names"] {
        assert_contains(&check(node.dir(), &ARGS), &[key]);
        node.wait_for_log(key);
    }
    client.send("POST", "/-/reload", &[], b"").expect(200);

    let loaded = [
        ("rules.yml", "groups: [{name: later, rules: [{record: a, expr: '1'}]}]", "/api/v1/rules"),
        ("jobs.yml", "scrape_configs: [{job_name: later}]", "/api/v1/status/config"),
    ];
    for (name, text, path) in loaded {
        write(node.dir(), name, text);
        client.send("POST", "/-/reload", &[], b"").expect(200);
        assert_contains(&client.get(path).text(), &["\"later"]);

        std::fs::remove_file(node.dir().path().join(name)).unwrap();
        assert_contains(&client.send("POST", "/-/reload", &[], b"").expect(500).text(), &[name]);
        assert_contains(&client.get(path).text(), &["\"later"]);
        write(node.dir(), name, text);
    }
}

#[test]
fn the_runtime_information_has_the_time_of_the_last_reload() {
    let node = start_with(&json!({ "scrape_configs": [{ "job_name": "first" }] }), &[]);
    // Without their suffix, these times sort as text.
    let time = |field: &str| {
        let runtime = data(&mut node.client(), "/api/v1/status/runtimeinfo");
        runtime[field].as_str().unwrap().trim_end_matches('Z').to_owned()
    };
    node.client().send("POST", "/-/reload", &[], b"").expect(200);
    let before = time("serverTime");
    assert!(time("lastConfigTime") < before);

    write(node.dir(), "prometheus.yml", "scrape_configs: [{job_nam: broken}]");
    node.client().send("POST", "/-/reload", &[], b"").expect(500);
    assert!(time("lastConfigTime") < before, "a failed reload does not count");

    write(node.dir(), "prometheus.yml", "scrape_configs: [{job_name: second}]");
    node.client().send("POST", "/-/reload", &[], b"").expect(200);
    assert!(time("lastConfigTime") > before);
}

#[test]
fn an_unread_prometheus_yml_is_named() {
    let dir = prepare(&json!({}));
    let words = "ignores prometheus.yml in its working directory";
    assert_contains(&check(&dir, &[]), &[words]);
    assert!(!check(&dir, &ARGS).contains(words));

    let node = Node::start_in(&dir, &["--cores", "0", "--web.enable-lifecycle"]);
    assert_contains(&problems(&node), &[words]);
}

#[test]
fn remote_write_is_a_problem_until_it_is_forwarded() {
    let receiver = Node::start(&["--cores", "0"]);
    let url = format!("http://{}/api/v1/write", receiver.api);
    let file = json!({ "remote_write": [{ "url": url }], "remote_read": [{ "url": url }],
        "writeForwarding": { "promRemoteWrite": { "interval": "1s" } } });

    let node = start_with(&file, &["--agent"]);
    let ignored = ["--remote-write=forward", "ignores remote_read", "--agent"];
    assert_contains(&problems(&node), &ignored);
    assert_eq!(data(&mut node.client(), "/api/v1/status/config")["site"]["targets"], 0);

    let node = start_with(&file, &["--remote-write=forward"]);
    assert!(!problems(&node).contains("remote_write"));
    node.client().write("sent", &[(now_ms(), 7.0)]).expect(200);
    wait_for(&mut receiver.client(), "sent == 7");
}

#[test]
fn federation_adds_the_external_labels_that_a_series_lacks() {
    let exporter = Exporter::start(|request| request.send_text("m 1\nm{dc=\"us\"} 2\n"));
    let mut file = config(&[exporter.job("a", json!({}))]);
    file["global"]["external_labels"] = json!({ "dc": "eu", "empty": "" });
    let node = start_with(&file, &[]);

    let federated = || node.client().get("/federate?match[]=m").expect(200).text();
    wait_until("the scrape", || federated().lines().count() == 3);
    let line =
        |dc, value| format!("m{{dc=\"{dc}\",instance=\"{}\",job=\"a\"}} {value} ", exporter.addr);
    assert_contains(&federated(), &[&line("eu", 1), &line("us", 2)]);

    wait_for(&mut node.client(), "up");
    let all = node.client().get("/federate?match[]=%7Bjob%3D~%22.*%22%7D").expect(200).text();
    assert_contains(&all, &[&line("eu", 1), "up{"]);

    let flags = data(&mut node.client(), "/api/v1/status/flags");
    assert_eq!(flags["config.file"], "prometheus.yml");
}

#[test]
fn the_default_port_and_alerts_on_prometheus_itself_are_named() {
    let dir = prepare(&json!({ "rule_files": ["rules.yml"] }));
    let rule = json!({ "alert": "A", "expr": "prometheus_config_last_reload_successful == 0" });
    write(&dir, "rules.yml", &json!({ "groups": [{ "name": "g", "rules": [rule] }] }).to_string());

    let file = "--config.file=prometheus.yml";
    assert_contains(&check(&dir, &[file]), &["not on Prometheus' 9090", "prometheus_config_*"]);
    assert!(!check(&dir, &[file, "--web.listen-address=:7201"]).contains("9090"));
    assert!(!check(&dir, &["-f", "prometheus.yml"]).contains("Prometheus"));
}
