//! Authentication and authorization: a real node with a web configuration, called by each of its
//! users.

use crate::harness::{
    Client, Node, PATIENCE, POLL, Response, now_ms, until, wait_until, write_body,
};
use m3_access::secrets;
use m3_testing::TempDir;
use serde_json::Value as Json;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

mod certificates;
mod commands;
mod etcd;
mod exposure;
mod origins;
pub mod peers;
mod seccomp;
mod tenants;

/// A user of a test's file: a name, what stands behind it, and the token.
pub(crate) struct User {
    line: String,
    pub(crate) proof: String,
}

/// A user with a new token, and with these settings in the web configuration.
pub(crate) fn user(name: &str, settings: &str) -> User {
    let (token, line) = secrets::token(name, &[]).unwrap();
    let line = line.replace("rights: [read]", settings);
    User { line, proof: format!("Bearer {token}") }
}

/// A file of `--web.config.file` in a directory.
pub(crate) fn write_file(dir: &TempDir, text: &str) -> PathBuf {
    let path = dir.path().join("web.yml");
    // Renamed, so that a running node never sees it empty.
    fs::write(path.with_extension("new"), text).unwrap();
    fs::rename(path.with_extension("new"), &path).unwrap();
    path
}

/// The section `users`.
pub(crate) fn section(users: &[&User]) -> String {
    users.iter().fold("users:\n".to_owned(), |text, user| text + &user.line)
}

/// A node that knows these users.
pub(crate) fn start(text: &str, args: &[&str]) -> Node {
    let dir = Arc::new(TempDir::new("access"));
    let file = write_file(&dir, text);
    let args = [args, &["--web.config.file", file.to_str().unwrap()]].concat();
    Node::start_in(&dir, &args)
}

fn error_of(response: &Response) -> String {
    response.json()["error"].as_str().unwrap_or_default().to_owned()
}

/// Every method of every endpoint in the node's OpenAPI document, with the permission that it
/// needs.
fn routes(node: &Node) -> Vec<(String, String, Option<String>)> {
    let document = node.client().get("/api/v1/openapi.yaml").expect(200).json();
    let mut routes = Vec::new();
    for (path, item) in document["paths"].as_object().unwrap() {
        for (method, operation) in item.as_object().unwrap() {
            let permission = operation["security"][0]["password"][0].as_str().map(str::to_owned);
            let mut path = path.clone();
            while let Some((before, rest)) = path.split_once('{') {
                path = format!("{before}x{}", rest.split_once('}').unwrap().1);
            }
            // A profile takes no time then.
            path.push_str("?seconds=0");
            routes.push((method.to_ascii_uppercase(), path, permission));
        }
    }

    assert!(routes.len() > 80, "{}", routes.len());
    routes
}

#[test]
#[ignore = "system"]
fn each_endpoint_requires_its_documented_permission() {
    let permissions = ["read", "write", "admin", "rules"];
    let users = permissions.map(|permission| user(permission, &format!("rights: [{permission}]")));
    let node = start(&section(&users.each_ref()), &["--cores", "0"]);
    let mut stranger = node.client();
    let mut clients = users.each_ref().map(|user| node.client().authorized(&user.proof));
    let mut seen = [0; 5];

    for (method, path, permission) in routes(&node) {
        let place = format!("{method} {path} needs {permission:?}");
        let response = stranger.send(&method, &path, &[], b"");
        let Some(permission) = permission else {
            assert!(![401, 403].contains(&response.status), "{place}");
            seen[4] += 1;
            continue;
        };

        assert_eq!(response.status, 401, "{place}");
        let challenges = response.headers.iter().filter(|(name, _)| name == "www-authenticate");
        let challenges: Vec<&str> = challenges.map(|(_, value)| &value[..6]).collect();
        assert_eq!(challenges, ["Basic ", "Bearer"], "{place}");

        for (client, (at, had)) in clients.iter_mut().zip(permissions.iter().enumerate()) {
            let response = client.send(&method, &path, &[], b"");
            if *had == permission || (*had == "admin" && permission == "rules") {
                assert!(![401, 403].contains(&response.status), "{place}: {}", response.text());
                seen[at] += 1;
            } else {
                assert_eq!(response.status, 403, "{place}, {had}");
                let text = response.text().replace("\\\"", "\"");
                let needs = format!("needs the permission \"{permission}\"");
                assert!(text.contains(&needs), "{place}");
            }
        }
    }

    let [read, write, admin, rules, open] = seen;
    assert!([read, write, admin, open].iter().all(|seen| *seen > 3) && rules == 3, "{seen:?}");
    // Only authenticated users learn that a path does not exist.
    assert_eq!(stranger.get("/nothing").status, 401);
    assert_eq!(clients[0].get("/nothing").status, 404);

    let mut metrics = Client::new(node.metrics);
    assert_eq!(metrics.get("/metrics").status, 401);
    assert_eq!(metrics.get("/health").status, 200);
    let text = metrics.authorized(&users[0].proof).get("/metrics").expect(200).text();
    assert!(text.contains("m3ring_web_config_is_good 1\n"));
}

#[test]
fn every_bcrypt_variant_authenticates() {
    let hash = secrets::hash_password("geheim\n").unwrap();
    let kinds =
        ["2a", "2b", "2y"].map(|kind| format!("  u{kind}: {}\n", hash.replacen("2y", kind, 1)));
    let headers = "http_server_config:\n  headers:\n    X-Frame-Options: deny\n";
    let node =
        start(&format!("basic_auth_users:\n{}{headers}", kinds.concat()), &["--cores", "0,1"]);
    assert!(node.stderr().contains("access     3 users"), "{}", node.stderr());

    for pair in ["dTJhOmdlaGVpbQ==", "dTJiOmdlaGVpbQ==", "dTJ5OmdlaGVpbQ=="] {
        let mut client = node.client().authorized(&format!("Basic {pair}"));
        let body = write_body(&[(&[("__name__", "up")], &[(now_ms(), 1.0)])]);
        for _ in 0..3 {
            client.remote_write(&body).expect(200);
        }
        let response = client.get("/api/v1/query?query=up").expect(200);
        assert_eq!(response.json()["data"]["result"][0]["value"][1], "1");
        assert_eq!(response.header("x-frame-options"), Some("deny"));
    }

    // Headers are on the server's own error responses, too.
    let mut client = node.client();
    client.write_raw(b"GET / HTTP/1.1\r\n\r\n").unwrap();
    let response = client.read_response(false).unwrap().expect(400);
    assert_eq!(response.header("x-frame-options"), Some("deny"));
}

#[test]
fn an_unauthenticated_request_is_rejected_before_its_body() {
    let node = start(&section(&[&user("a", "rights: [write]")]), &["--cores", "0"]);
    let post = "POST /api/v1/write HTTP/1.1\r\nHost: x\r\n";

    // The response comes although the body never does.
    for more in [
        "Content-Length: 30000000\r\n",
        "Transfer-Encoding: chunked\r\n",
        "Content-Length: 10\r\nExpect: 100-continue\r\n",
    ] {
        let mut client = node.client();
        client.write_raw(format!("{post}{more}\r\n").as_bytes()).unwrap();
        let response = client.read_response(false).unwrap().expect(401);
        assert_eq!(response.header("connection"), Some("close"), "{more}");
    }

    // A small body is read, and the connection goes on.
    let mut client = node.client();
    for _ in 0..3 {
        client.write_raw(format!("{post}Content-Length: 3\r\n\r\nabc").as_bytes()).unwrap();
        let response = client.read_response(false).unwrap().expect(401);
        assert_eq!(response.header("connection"), None);
    }
}

#[test]
fn all_invalid_credentials_get_the_same_error() {
    let hash = secrets::hash_password("geheim").unwrap();
    let known = user("token", "rights: [read]");
    let text = format!("basic_auth_users:\n  alice: {hash}\n{}", section(&[&known]));
    let node = start(&text, &["--cores", "0"]);
    let long = "x".repeat(60_000);
    let good = &known.proof;

    let proofs = [
        String::new(),
        "Basic".into(),
        "Basic ".into(),
        "Basic !".into(),
        "Basic Og==".into(),
        "Basic YWxpY2U6".into(),
        "Basic bm9ib2R5OmdlaGVpbQ==".into(),
        "Bearer".into(),
        format!("Bearer {long}"),
        format!("Basic {long}"),
        format!("Token {}", &long[..100]),
        format!("{}x", good),
        good[..good.len() - 1].to_owned(),
        "Digest a=b".into(),
        "Bearer \u{1f980}".into(),
        format!("{good}\r\nAuthorization: {good}"),
    ];

    let mut responses: Vec<String> = Vec::new();
    for proof in &proofs {
        let response = node.client().authorized(proof).get("/api/v1/labels");
        assert_eq!(response.status, 401, "{}", &proof[..proof.len().min(80)]);
        responses.push(error_of(&response));
    }

    responses.dedup();
    assert_eq!(responses.len(), 1, "{responses:#?}");
    node.client().authorized(good).get("/api/v1/labels").expect(200);
}

#[test]
fn failed_logins_are_counted_and_throttled_but_valid_ones_are_not() {
    let hash = secrets::hash_password("geheim").unwrap();
    let known = user("token", "rights: [read]");
    let text = format!("basic_auth_users:\n  alice: {hash}\n{}", section(&[&known]));
    let node = start(&text, &["--cores", "0"]);
    let mut guesser = node.client().authorized("Basic YWxpY2U6YQ==");
    let mut valid = node.client().authorized("Basic YWxpY2U6Z2VoZWlt");
    valid.get("/api/v1/labels").expect(200);

    let begun = Instant::now();
    for _ in 0..7 {
        guesser.get("/api/v1/labels").expect(401);
    }

    // 100, 200, 400 and 800 ms after the first three: a wait is a promise, not a figure.
    assert!(begun.elapsed() >= Duration::from_millis(1500), "{:?}", begun.elapsed());
    valid.get("/api/v1/labels").expect(200);
    let metrics = Client::new(node.metrics).authorized(&known.proof).get("/metrics").text();
    assert!(metrics.contains("m3ring_login_failures_total{reason=\"wrong\"} 7\n"), "{metrics}");
}

#[test]
fn the_web_configuration_is_reloaded_without_a_restart() {
    let old = user("old", "rights: [read]");
    let new = user("new", "rights: [read]");
    let node = start(&section(&[&old]), &["--cores", "0,1"]);
    let file = node.dir().path().join("web.yml");
    let status = |user: &User| node.client().authorized(&user.proof).get("/api/v1/labels").status;
    assert_eq!((status(&old), status(&new)), (200, 401));
    write_file(node.dir(), &section(&[&new]));
    // New connections come to either core.
    let all = |user: &User, wanted| (0..20).all(|_| status(user) == wanted).then_some(());
    until("the new user is known", PATIENCE, || all(&new, 200));
    until("the old one is not", PATIENCE, || all(&old, 401));

    write_file(node.dir(), "users: {new: {rights: [everything]}}\n");
    let is_rejection = |line: &&str| line.contains("rejected the changed file");
    let logged = || node.stderr().lines().find(is_rejection).map(str::to_owned);
    let line = until("the bad file is rejected", PATIENCE, logged);
    assert!(line.contains("web.yml:1: users.new.rights is \"everything\""), "{line}");
    assert_eq!(status(&new), 200, "the previous users stay in force");
    wait_until("the metric reports it", || {
        let text = Client::new(node.metrics).authorized(&new.proof).get("/metrics").text();
        text.contains("m3ring_web_config_is_good 0\n")
    });
    fs::write(&file, "").unwrap();
    node.wait_for_log("no users are left");
    assert_eq!(status(&old), 401);
    fs::remove_file(&file).unwrap();
    std::thread::sleep(POLL);
    assert_eq!(status(&new), 200);
}

#[test]
fn a_node_does_not_start_with_a_file_that_it_cannot_use() {
    let dir = Arc::new(TempDir::new("access"));
    let file = write_file(&dir, "basic_auth_users: {alice: secret}\n");
    let args = ["--web.config.file", file.to_str().unwrap()];
    let rejected = Node::try_start_in(&dir, &args).unwrap_err();
    assert!(rejected.stderr.contains("web.yml:1: basic_auth_users.alice: is not a bcrypt hash"));

    let missing = Node::try_start_in(&dir, &["--web.config.file", "nowhere.yml"]).unwrap_err();
    assert!(missing.stderr.contains("nowhere.yml"), "{}", missing.stderr);

    let node = Node::start(&["--cores", "0"]);
    node.wait_for_log("no authentication; remote clients have the permissions: read, write\n");
    let _: Json = node.client().get("/api/v1/labels").expect(200).json();
}

#[test]
fn a_user_who_is_removed_from_users_does_not_become_an_administrator() {
    let hash = secrets::hash_password("geheim").unwrap();
    let passwords = format!("basic_auth_users:\n  alice: {hash}\n");
    let mut node =
        start(&format!("{passwords}users: {{alice: {{rights: [read]}}}}"), &["--cores", "0"]);

    let file = write_file(node.dir(), &passwords);
    node.wait_for_log("alice was removed from users");

    let mut alice = node.client().authorized("Basic YWxpY2U6Z2VoZWlt");
    alice.get("/api/v1/labels").expect(200);
    alice.post_form("/api/v1/admin/tsdb/delete_series", &[("match[]", "up")]).expect(403);
    assert!(!node.stderr().contains(&hash[7..]));
    node.restart(&["--cores", "0", "--web.config.file", file.to_str().unwrap()]);
    let mut alice = node.client().authorized("Basic YWxpY2U6Z2VoZWlt");
    alice.post_form("/api/v1/admin/tsdb/delete_series", &[("match[]", "up")]).expect(403);
}

#[test]
fn probes_are_exempt_from_the_rate_limit() {
    let node = start("rate_limit: {interval: 1h, burst: 2}\n", &["--cores", "0"]);
    let mut api = node.client();
    let mut metrics = Client::new(node.metrics);
    for expected in [200, 200, 429, 429] {
        for path in ["/health", "/ready", "/-/healthy", "/-/ready", "/ping"] {
            assert!(api.get(path).status < 300, "{path}");
        }
        metrics.get("/health").expect(200);
        api.get("/api/v1/labels").expect(expected);
    }

    api.get("/api/v1/openapi.yaml").expect(429);
}

#[test]
fn influx_clients_authenticate_in_the_url() {
    let hash = secrets::hash_password("p&ss:word").unwrap();
    let sensor = user("sensor", "rights: [read, write]");
    let token = sensor.proof.strip_prefix("Bearer ").unwrap();
    let text = format!("basic_auth_users:\n  alice: {hash}\n{}", section(&[&sensor]));
    let node = start(&text, &["--cores", "0"]);
    let mut client = node.client();

    for (credentials, is_right) in [
        (format!("u=sensor&p={token}"), true),
        (format!("p={token}"), true),
        ("u=alice&p=p%26ss%3Aword".to_owned(), true),
        (format!("u=alice&p={token}"), false),
        ("u=alice&p=".to_owned(), false),
        (String::new(), false),
    ] {
        let (write, query) = if is_right { (204, 200) } else { (401, 401) };
        client.send("POST", &format!("/write?db=a&{credentials}"), &[], b"m v=1").expect(write);
        client.get(&format!("/query?q=SHOW+DATABASES&{credentials}")).expect(query);
        client.get(&format!("/api/v1/labels?{credentials}")).expect(401);
    }

    let labels = client.authorized(&sensor.proof).get("/api/v1/labels").expect(200).json();
    assert_eq!(labels["data"], serde_json::json!(["__name__"]));
}
