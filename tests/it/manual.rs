//! Runs the commands of the manual, and checks the names and error messages that it quotes.
//!
//! The manual is the README and the pages in `docs`. Each `sh` block runs in a shell, in order, and
//! a `json` or `text` block after it must match its output; `...` matches anything. An `output`
//! block shows one real run: its numbers, ids and paths may differ, but the commands must succeed.
//! Every `##` section gets its own node. A `yaml` block that begins with `# NAME.yml` is saved as
//! that file. The `bash` blocks of the pages on clusters and scaling are run by the cluster tests,
//! and those of `production.md` and `three-machines.md` by `deploy/test/recipes.sh`.

use crate::graphite::GRAPHITE;
use crate::harness::{
    Client, Node, PATIENCE, TempDir, encode_form, now_ms, path_with, peer, program, write_body,
};
use crate::lines::listener_addr;
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::{Duration, Instant};

const MINUTE_MS: i64 = 60_000;
/// Pages that are checked by the tests that generate them.
const GENERATED: [&str; 3] = ["configuration.md", "graphite-functions.md", "metrics.md"];
/// Pages whose reader already has data. Their nodes start with the series `up` of two targets.
const SEEDED: [&str; 8] = [
    "api.md",
    "backup.md",
    "capacity-planning.md",
    "durability.md",
    "export.md",
    "graphite.md",
    "operations.md",
    "security.md",
];
/// Blocks that begin with these build or install something, and are not run.
const BUILD_COMMANDS: [&str; 6] = ["cargo ", "docker ", "deploy/", "helm ", ".ci/", "target/"];
/// The programs that the manual uses besides the base system.
const PROGRAMS: [&str; 3] = ["curl", "openssl", "promtool"];
/// Creates the Prometheus data that the migration page imports.
const CREATE_PROMETHEUS_SNAPSHOT: &str = "printf 'up 1 %s\\n# EOF\\n' $(date +%s) > samples
    promtool tsdb create-blocks-from openmetrics samples prometheus-snapshot";

/// The path and text of each hand-written page.
fn pages() -> Vec<(PathBuf, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let docs = fs::read_dir(root.join("docs")).unwrap().map(|entry| entry.unwrap().path());
    let docs = docs.filter(|path| path.extension().is_some_and(|extension| extension == "md"));
    let docs = docs.filter(|path| !GENERATED.iter().any(|name| path.ends_with(name)));
    let pages = docs.chain([root.join("README.md")]);
    pages.map(|path| (path.clone(), fs::read_to_string(path).unwrap())).collect()
}

/// The language and content of each code block.
fn blocks(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let fenced = text.split("\n```").skip(1).step_by(2);
    fenced.filter_map(|block| block.split_once('\n'))
}

/// A reader of one section, with a node and a working directory.
struct Reader {
    node: Node,
    dir: TempDir,
    /// The `PATH` of its shell.
    path: OsString,
}

impl Reader {
    /// Starts a node and creates a working directory, in which the manual's commands can run.
    /// Returns `None` if a program that the `commands` use is not installed.
    fn new(commands: &str) -> Option<Self> {
        let dir = TempDir::new("reader");
        let used: Vec<_> = PROGRAMS.into_iter().filter(|name| commands.contains(name)).collect();
        let path = path_with(&used, &dir)?;
        let reader = Self { node: Node::start(&["--cores", "0"]), dir, path };
        fs::create_dir(reader.dir.path().join("backup")).unwrap();
        // Configure curl to show no progress meter, and to fail on an HTTP error.
        fs::write(reader.dir.path().join(".curlrc"), "silent\nshow-error\nfail-with-body\n")
            .unwrap();
        Some(reader)
    }

    /// Stores what a Prometheus with two targets would have sent.
    fn seed(&self) {
        for (instance, value) in [("web1:9100", 1.0), ("retired:9100", 0.0)] {
            let labels = [("__name__", "up"), ("instance", instance), ("job", "node")];
            let body = write_body(&[(&labels, &[(now_ms(), value)])]);
            self.node.client().remote_write(&body).expect(200);
        }
    }

    /// Saves a file under the name in its first line. Its ports are replaced by free ones.
    fn save(&self, file: &str) {
        let name = file.lines().next().and_then(|line| line.strip_prefix("# "));
        let name = name.unwrap_or_else(|| panic!("no name in the first line: {file}"));
        let file =
            file.replace("0.0.0.0:7204", "127.0.0.1:0").replace("0.0.0.0:8125", "127.0.0.1:0");
        let file = file.replace("0.0.0.0:7507", "127.0.0.1:0");

        // Make the paths in the file absolute, since the node has another working directory than
        // the manual's commands.
        let file = ["configFile: ", "\n  file: "].iter().fold(file, |file, key| {
            file.replace(key, &format!("{key}{}/", self.dir.path().display()))
        });
        let file = file.replace("/backup", self.dir.path().join("backup").to_str().unwrap());
        fs::write(self.dir.path().join(name), file).unwrap();
    }

    /// Runs a shell code block of the manual. A line `m3ring -f FILE` restarts the test's node with
    /// that file. Returns the output of the commands after the last such line.
    fn run(&mut self, block: &str) -> Output {
        let mut script = String::new();
        for line in block.lines() {
            let file = line.strip_prefix("m3ring -f ").and_then(|rest| rest.split(' ').next());
            let Some(file) = file else {
                script.push_str(line);
                script.push('\n');
                continue;
            };

            let before = self.shell(&std::mem::take(&mut script));
            assert!(before.status.success(), "{block}\n{before:?}");
            let file = self.dir.path().join(file);
            self.node.restart(&["--cores", "0", "-f", file.to_str().unwrap()]);
        }

        self.shell(&script)
    }

    fn shell(&self, script: &str) -> Output {
        let dir = self.dir.path();
        let data = self.node.dir().path().join("data");
        let api = self.node.api;
        let metrics = self.node.metrics;

        // A wrapper that gives the binary this node's addresses and data directory.
        let installed = format!(
            "#!/bin/sh\ncase \"$*\" in *--data-dir*) ;; *) set -- \"$@\" --data-dir {} ;; esac\n\
             exec {} \"$@\" --http.listen {api} --metrics.listen {metrics}\n",
            data.display(),
            program(),
        );
        fs::write(dir.join("m3ring"), installed).unwrap();

        let mut script = script
            .replace("DNS:localhost,", "")
            .replace("localhost:7201", &api.to_string())
            .replace("localhost:7203", &metrics.to_string())
            .replace("/var/lib/m3db", data.to_str().unwrap())
            .replace("/backup", dir.join("backup").to_str().unwrap())
            .replace("m3ring ", "sh ./m3ring ");

        for (name, path) in
            [("carbon", "/dev/tcp/localhost/7204"), ("statsd", "/dev/udp/localhost/8125")]
        {
            if script.contains(path) {
                let port = listener_addr(&self.node, name).port().to_string();
                let (socket, _) = path.split_once("localhost").unwrap();
                script = script.replace(path, &format!("{socket}127.0.0.1/{port}"));
            }
        }

        let is_contained = !script.contains("localhost") && !script.contains("systemctl");
        assert!(is_contained, "commands may reach only this test's node: {script}");
        let mut bash = Command::new("bash");
        bash.args(["-ec", &script]).current_dir(dir).env("CURL_HOME", dir).env("PATH", &self.path);
        bash.output().expect("bash can be run")
    }

    /// Repeats a block until its output matches `expected`.
    fn compare(&mut self, block: &str, expected: &str) {
        let deadline = Instant::now() + PATIENCE;
        loop {
            // The expected output may be an error, so the exit status is ignored.
            let shown = String::from_utf8(self.run(block).stdout).unwrap();
            if is_like(&shown, expected) {
                return;
            }
            assert!(Instant::now() < deadline, "{block}\nshows\n{shown}\nnot\n{expected}");
            std::thread::sleep(Duration::from_secs(1));
        }
    }
}

/// Whether `shown` matches `expected`, ignoring whitespace. `...` in `expected` matches any text.
fn is_like(shown: &str, expected: &str) -> bool {
    let [shown, expected] =
        [shown, expected].map(|text| text.split_whitespace().collect::<String>());
    let Some((before, last)) = expected.rsplit_once("...") else { return shown == expected };
    let Some(mut rest) = shown.strip_suffix(last) else { return false };
    before.split("...").enumerate().all(|(number, part)| {
        let at = rest.find(part).filter(|at| number > 0 || *at == 0);
        rest = at.map_or("", |at| &rest[at + part.len()..]);
        at.is_some()
    })
}

/// Turns the output of one run into a pattern for [`is_like`]. Words with a digit or a slash vary.
fn pattern_of(example: &str) -> String {
    let varies = |word: &str| word.contains(|c: char| c.is_ascii_digit() || c == '/');
    example.split_whitespace().map(|word| if varies(word) { "..." } else { word }).collect()
}

/// Runs all code blocks in one section of the manual. With `is_seeded`, the node first gets some
/// example series.
fn follow(section: &str, is_seeded: bool) {
    let is_build = |block: &str| BUILD_COMMANDS.iter().any(|start| block.starts_with(start));
    let is_file =
        |kind: &str, block: &str| kind == "yaml" && !block.starts_with("# prometheus.yml");
    let blocks: Vec<_> =
        blocks(section).filter(|(kind, block)| *kind != "sh" || !is_build(block)).collect();
    if !blocks.iter().any(|(kind, block)| *kind == "sh" || is_file(kind, block)) {
        return;
    }

    let commands = blocks.iter().filter(|(kind, _)| *kind == "sh");
    let mut commands: String = commands.map(|(_, block)| *block).collect();
    if commands.contains("prometheus-snapshot") {
        commands.push_str(CREATE_PROMETHEUS_SNAPSHOT);
    }
    let Some(mut reader) = Reader::new(&commands) else { return };
    if is_seeded {
        reader.seed();
    }

    let mut blocks = blocks.into_iter().peekable();
    while let Some((kind, block)) = blocks.next() {
        let is_file = is_file(kind, block);
        if !is_file && kind != "sh" {
            continue;
        }
        if block.contains("prometheus-snapshot") {
            assert!(reader.shell(CREATE_PROMETHEUS_SNAPSHOT).status.success());
        }
        if is_file {
            reader.save(block);
        } else if let Some((_, expected)) =
            blocks.next_if(|(kind, _)| ["json", "text"].contains(kind))
        {
            reader.compare(block, expected);
        } else {
            let typed = reader.run(block);
            assert!(typed.status.success(), "{block}\n{typed:?}");
            if let Some((_, example)) = blocks.next_if(|(kind, _)| *kind == "output") {
                let shown = String::from_utf8_lossy(&typed.stdout);
                assert!(is_like(&shown, &pattern_of(example)), "{block}\nshows\n{shown}");
            }
        }
    }
}

#[test]
#[ignore = "system"]
fn every_command_does_what_its_page_says() {
    // Only bash is required here. Each section of the manual checks for the other programs that it
    // needs, and is skipped without them.
    if peer("bash").is_none() {
        return;
    }
    std::thread::scope(|scope| {
        for (path, text) in pages() {
            let name = path.file_name().unwrap().to_string_lossy().into_owned();
            let is_seeded = SEEDED.contains(&name.as_str());
            let read = move || text.split("\n## ").for_each(|section| follow(section, is_seeded));
            std::thread::Builder::new().name(name).spawn_scoped(scope, read).unwrap();
        }
    });
}

/// Words in backticks.
fn words(text: &str) -> impl Iterator<Item = &str> {
    text.lines()
        .filter(|line| !line.starts_with("```"))
        .flat_map(|line| line.split('`').skip(1).step_by(2))
}

#[test]
fn the_api_page_lists_every_endpoint() {
    let node = Node::start(&["--cores", "0"]);
    let document = node.client().get("/api/v1/openapi.yaml").expect(200).json();
    let page = include_str!("../../docs/api.md");

    // The page lists the placement endpoints only for `m3db`, and Graphite's endpoints only without
    // their prefix, and explains the other variants in its text. So convert the node's paths to the
    // listed form.
    let as_listed = |path: &String| {
        let path = path.trim_start_matches(GRAPHITE);
        path.replace("m3aggregator", "m3db").replace("m3coordinator", "m3db")
    };
    let offered: BTreeSet<String> =
        document["paths"].as_object().unwrap().keys().map(as_listed).collect();
    let listed: BTreeSet<String> = words(page).map(str::to_owned).collect();
    let missing: Vec<_> = offered.difference(&listed).collect();
    assert!(missing.is_empty(), "docs/api.md lacks {missing:#?}");

    let others = ["/prometheus", "/m3query", GRAPHITE, "/status", "/resign"];
    let gone = listed.iter().filter(|word| word.starts_with('/') && !offered.contains(*word));
    let gone: Vec<_> = gone.filter(|word| !others.contains(&word.as_str())).collect();
    assert!(gone.is_empty(), "docs/api.md has {gone:#?}, which the node does not offer");
}

#[test]
fn metrics_and_settings_have_the_names_that_the_manual_uses() {
    let node = Node::start(&["--cores", "0"]);
    let Some(of_replica) = crate::cluster::metrics_text() else { return };
    let metrics = node.metrics_text() + &of_replica;

    // These words look like metric names but are not: the default data directory, and a label for
    // Thanos.
    let others = ["m3ring_data", "m3ring_node"];

    let shaped = [
        "coordinator.downsample.rules",
        "coordinator.carbon.ingester.rules",
        "coordinator.carbon.limitsFind",
        "coordinator.carbon.limitsRender",
        "db.httpNodeListenAddress",
        "global.external_labels",
    ];
    let settings = || m3_config::SETTINGS.iter().flat_map(|setting| setting.names).chain(&shaped);
    let sections: BTreeSet<_> = settings().filter_map(|name| name.split('.').next()).collect();
    let mut wrong = Vec::new();

    for (path, text) in pages() {
        let names = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let names = names.filter(|name| name.starts_with("m3ring_") && !others.contains(name));
        let unknown = names.filter(|name| !metrics.contains(*name));
        let keys = words(&text).filter_map(|word| word.split([':', ' ', '*']).next());
        // Skip file names such as `web.yml`, which look like a key in a section of the
        // configuration.
        let keys = keys
            .filter(|key| ![".json", ".yml", ".token"].iter().any(|end| key.ends_with(*end)))
            .filter(|key| key.split_once('.').is_some_and(|(first, _)| sections.contains(first)));
        let unknown =
            unknown.chain(keys.filter(|key| !settings().any(|name| name.starts_with(key))));
        wrong.extend(unknown.map(|name| format!("{}: {name}", path.display())));
    }

    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn the_monitoring_page_lists_every_alert() {
    let rules = include_str!("../../deploy/alerts/m3ring.yml").lines();
    let alerts: BTreeSet<_> =
        rules.filter_map(|line| line.trim().strip_prefix("- alert: ")).collect();
    let listed = words(include_str!("../../docs/monitoring.md"));
    assert_eq!(alerts, listed.filter(|word| word.starts_with("M3ring")).collect());
}

#[test]
fn the_troubleshooting_page_quotes_real_messages() {
    let mut code = String::new();
    for (path, text) in crate::tidy::files("rs") {
        if !path.to_string_lossy().contains("tests") {
            // Leaves out comments, and joins the lines of string literals.
            let lines = text.lines().map(str::trim).filter(|line| !line.starts_with("//"));
            code.extend(lines.map(|line| line.trim_end_matches('\\')));
        }
    }

    let rows = include_str!("../../docs/troubleshooting.md").lines();
    let messages = rows.filter_map(|row| row.strip_prefix('|')?.split('|').next());
    let (found, missing): (Vec<_>, Vec<_>) =
        messages.flat_map(words).partition(|quoted| code.contains(quoted));
    assert!(found.len() > 30 && missing.is_empty(), "not in the sources: {missing:#?}");
}

/// Path and body of the POST on a page whose path ends with `endpoint`.
fn command(page: &'static str, endpoint: &str) -> (&'static str, &'static str) {
    let commands = page.split("curl http://localhost:7201");
    let line = commands
        .filter(|text| !text.starts_with('\n'))
        .find(|text| text.split_whitespace().next().is_some_and(|path| path.ends_with(endpoint)));
    let line = line.unwrap_or_else(|| panic!("the page has no command for {endpoint}"));
    let path = line.split_whitespace().next().unwrap();
    (path, line.split('\'').nth(1).expect("a body in quotes"))
}

const DOWNSAMPLING: &str = include_str!("../../docs/downsampling.md");

/// The rules on the page about downsampling.
fn rules() -> &'static str {
    let (_, rules) = blocks(DOWNSAMPLING).find(|(kind, _)| *kind == "yaml").unwrap();
    rules.split_once('\n').expect("the file's name stands first").1
}

/// Sends the page's POST request to `endpoint`.
fn create(client: &mut Client, page: &'static str, endpoint: &str) {
    let (path, body) = command(page, endpoint);
    // This is the content type that the page's curl command sends by default.
    let headers = [("Content-Type", "application/x-www-form-urlencoded")];
    client.send("POST", path, &headers, body.as_bytes()).expect(200);
}

/// Writes a sample of this age. Returns the status and text of the response.
fn write(client: &mut Client, name: &str, age_ms: i64) -> (u16, String) {
    let body =
        write_body(&[(&[("__name__", "reading"), ("sensor", name)], &[(now_ms() - age_ms, 1.0)])]);
    let response = client.remote_write(&body);
    (response.status, response.text())
}

/// The number of samples in the last 31 days.
fn count(client: &mut Client) -> String {
    let query = "sum(count_over_time(reading[31d]))";
    let at = now_ms() as f64 / 1e3;
    let response = client.query(query, at).expect(200).json();
    response["data"]["result"][0]["value"][1].as_str().unwrap().to_owned()
}

#[test]
fn the_namespace_of_m3s_quick_setup_rejects_old_samples_and_names_the_fix() {
    let node = Node::start(&["--cores", "0"]);
    let mut client = node.client();
    create(&mut client, include_str!("../../docs/m3.md"), "database/create");
    assert_eq!(write(&mut client, "late", 9 * MINUTE_MS), (200, String::new()));

    for age in [11 * MINUTE_MS, 180 * MINUTE_MS] {
        let (status, text) = write(&mut client, "late", age);
        assert_eq!(status, 400);
        for part in ["datapoint too far in past: id={__name__", "coldWritesEnabled"] {
            assert!(text.contains(part), "{part} in {text}");
        }
    }

    assert_eq!(count(&mut client), "1");
}

#[test]
fn the_rules_do_what_the_text_says() {
    let dir = TempDir::new("readme-rules");
    let file = dir.path().join("rules.yml");
    fs::write(&file, rules()).unwrap();
    let node = Node::start(&["--cores", "0", "-f", file.to_str().unwrap()]);
    let mut client = node.client();
    let (path, body) = command(DOWNSAMPLING, "services/m3db/namespace");
    client.post_json(path, body).expect(200);
    let mut explain = |labels: Json| {
        let request = json!({ "labels": labels }).to_string();
        client.post_json("/api/v1/rules/explain", &request).expect(200).json()["data"].take()
    };
    let explained =
        explain(json!({ "__name__": "http_requests_total", "service": "shop", "code": "200",
        "pod": "shop-1" }));
    assert_eq!((&explained["originalStored"], &explained["problems"]), (&json!(true), &json!([])));
    let outputs = explained["outputs"].as_array().unwrap();
    let stored: Vec<_> = outputs.iter().map(|output| &output["stored"][0]["__name__"]).collect();
    assert_eq!(stored, ["http_requests_total", "http_requests_total_by_service"], "{explained}");
    assert!(outputs.iter().all(|output| output["storagePolicy"] == "5m:2y"), "{explained}");
    assert_eq!(explain(json!({ "__name__": "debug_x" }))["originalStored"], false);

    // A GET request gives the same explanation as the POST, whether the series is written as a
    // selector or as one parameter for each label.
    let selector = encode_form(&[(
        "match[]",
        "http_requests_total{service=\"shop\",code=\"200\",pod=\"shop-1\"}",
    )]);
    let labels = "__name__=http_requests_total&service=shop&code=200&pod=shop-1";
    for request in [selector.as_str(), labels] {
        let response = client.get(&format!("/api/v1/rules/explain?{request}")).expect(200).json();
        assert_eq!(response["data"], explained, "{request}");
    }
    assert_eq!(
        explained["storedIn"],
        json!([{ "namespace": "implicit", "storagePolicy": null, "rule": null },
            { "namespace": "years", "storagePolicy": "5m:2y", "rule": null },
            { "namespace": "years", "storagePolicy": "5m:2y", "rule": "requests by service" }])
    );
    let rejected = client.get("/api/v1/rules/explain").expect(400).text();
    assert!(rejected.contains("?match[]=up"), "{rejected}");
    let rejected =
        client.get("/api/v1/rules/explain?match[]=up%7Bjob!=\"a\"%7D").expect(400).text();
    assert!(rejected.contains("does not name a value"), "{rejected}");
}

/// A dry run accepts any part of the rules that a reader might copy from the configuration.
#[test]
fn a_dry_run_accepts_rules_copied_from_the_configuration() {
    let node = Node::start(&["--cores", "0"]);
    let mut client = node.client();
    let labels = |pod| {
        [("__name__", "http_requests_total"), ("code", "200"), ("pod", pod), ("service", "shop")]
    };
    let one = labels("1");
    let two = labels("2");
    let sample = [(now_ms(), 1.0)];
    let debug = [("__name__", "debug_x")];
    let body = write_body(&[(&one, &sample), (&two, &sample), (&debug, &sample)]);
    client.remote_write(&body).expect(200);

    let whole = rules();
    let rule = whole.split_once("rollupRules:\n").unwrap().1;
    let inner = rule.replacen("- ", "  ", 1);
    let json = r#"{"name":"requests by service","filter":"__name__:http_requests_total service:* pod:*",
        "transforms":[{"transform":{"type":"Increase"}},{"rollup":{"metricName":"by_service",
        "groupBy":["service","code"],"aggregations":["Sum"]}},{"transform":{"type":"Add"}}],
        "storagePolicies":[{"resolution":"5m","retention":"17520h"}]}"#;
    let mut run = |rule: &str| client.send("POST", "/api/v1/rules/dry-run", &[], rule.as_bytes());

    for (text, matched) in [
        (whole, 3),
        (rule, 2),
        (&inner, 2),
        (json, 2),
        (&format!("{{\"rollupRule\":{json}}}"), 2),
        (&format!("{{\"rollupRules\":[{json}]}}"), 2),
    ] {
        let report = run(text).expect(200).json();
        assert_eq!(report["data"]["seriesMatched"], matched, "{text}\n{report}");
        let problems = report["data"]["problems"].to_string();
        assert!(problems.contains("no aggregated namespace has 5m:2y"), "{problems}");
    }

    for (right, wrong, words) in [
        (
            "groupBy",
            "groupby",
            "body:11: rollup rule \"requests by service\": transforms: rollup: \
          unknown key groupby; did you mean groupBy?",
        ),
        (
            "17520h",
            "two years",
            "body:13: rollup rule \"requests by service\": storagePolicies: \
          retention: time: invalid duration",
        ),
    ] {
        let response = run(&whole.replace(right, wrong)).expect(400).json();
        assert!(response["error"].as_str().unwrap().starts_with(words), "{response}");
    }

    let joined = rule.replace('\n', "");
    assert!(run(&joined).expect(400).text().contains("--data-binary"));
}

#[test]
fn the_namespace_of_the_retention_example_accepts_old_samples() {
    let mut node = Node::start(&["--cores", "0"]);
    let mut client = node.client();
    assert_eq!(write(&mut client, "before", 300 * MINUTE_MS).0, 200, "nothing is created yet");

    create(&mut client, include_str!("../../docs/retention.md"), "services/m3db/namespace");
    for (count, age) in [0, 11, 180, 719 * 60].into_iter().enumerate() {
        let response = write(&mut client, "late", age * MINUTE_MS);
        assert_eq!(response, (200, String::new()), "{count}: {age} minutes");
    }

    let (status, text) = write(&mut client, "late", 721 * 60 * MINUTE_MS);
    assert_eq!(status, 400);
    assert!(text.contains("out of retention") && !text.contains("coldWrites"), "{text}");
    assert_eq!(count(&mut client), "5", "what was there before is in it");
    node.restart(&["--cores", "0"]);
    assert_eq!(count(&mut node.client()), "5");
}

#[test]
fn the_reference_of_graphite_functions_is_up_to_date() {
    let text = m3_graphite::functions::describe::reference();
    m3_testing::generated::check_page("graphite-functions.md", &text);
}
