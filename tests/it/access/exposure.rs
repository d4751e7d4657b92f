//! What a client may do that has no permissions of its own, by where it is and by the node's flags.

use super::{routes, start};
use crate::harness::{Client, DAY_MS, NAMESPACE, Node, Response, TempDir, assert_contains, now_ms};
use m3_access::secrets;
use std::collections::BTreeSet;
use std::fs;
use std::net::Ipv4Addr;
use std::sync::Arc;

const DELETE: &str = "/api/v1/admin/tsdb/delete_series?match[]=kept";
const CREATE: &str = "/api/v1/database/create";
const PROXY: [(&str, &str); 1] = [("X-Forwarded-For", "192.0.2.1")];
/// The administration that needs no permission, since it is M3's first setup.
const FIRST_SETUP: [&str; 12] = [
    "GET /api/v1/namespace",
    "GET /api/v1/services/m3aggregator/placement",
    "GET /api/v1/services/m3coordinator/placement",
    "GET /api/v1/services/m3db/namespace",
    "GET /api/v1/services/m3db/placement",
    "POST /api/v1/database/create",
    "POST /api/v1/database/namespace/create",
    "POST /api/v1/namespace",
    "POST /api/v1/services/m3aggregator/placement/init",
    "POST /api/v1/services/m3db/namespace",
    "POST /api/v1/services/m3db/namespace/ready",
    "POST /api/v1/services/m3db/placement/init",
];

/// Sends a request without a body. `rest` is its HTTP version and its headers.
fn send_raw(node: &Node, method: &str, path: &str, rest: &str) -> Response {
    let mut client = node.client();
    let request = format!("{method} {path} {rest}\r\nContent-Length: 0\r\n\r\n");
    client.write_raw(request.as_bytes()).unwrap();
    client.read_response(false).unwrap()
}

/// The routes beyond reading that admit a request, each with the permission that it needs.
fn admitted(node: &Node, send: impl Fn(&str, &str) -> Response) -> BTreeSet<(String, String)> {
    let mut admitted = BTreeSet::new();
    for (method, path, permission) in routes(node) {
        let response = send(&method, &path);
        let route = format!("{method} {}", path.split('?').next().unwrap());
        assert_ne!(response.status, 401, "{route}");
        match permission.filter(|permission| permission != "read") {
            None => assert_ne!(response.status, 403, "{route}"),
            Some(permission) if response.status == 403 => {
                let text = response.text().replace("\\\"", "\"");
                assert_contains(&text, &[&format!("permission \"{permission}\""), "--web.enable-"]);
            }
            Some(permission) => drop(admitted.insert((permission, route))),
        }
    }
    admitted
}

/// Those of the `routes` that administer the node or change rules.
fn administering(routes: &BTreeSet<(String, String)>) -> Vec<&str> {
    let others = routes.iter().filter(|(permission, _)| permission != "write");
    others.map(|(_, route)| route.as_str()).collect()
}

/// One of this machine's own addresses, as the kernel lists them.
fn address_beyond_loopback() -> Option<Ipv4Addr> {
    let table = fs::read_to_string("/proc/net/fib_trie").unwrap_or_default();
    let lines = Vec::from_iter(table.lines());
    let own = lines.array_windows().filter(|[_, kind]| kind.ends_with("/32 host LOCAL"));
    let mut own = own.filter_map(|[line, _]| line.rsplit(' ').next()?.parse().ok());
    let found = own.find(|ip: &Ipv4Addr| !ip.is_loopback());
    if found.is_none() {
        m3_testing::outside::unable("no address besides loopback: a client that has one");
    }
    found
}

/// `each_endpoint_requires_its_documented_permission` walks the routes with each permission.
#[test]
#[ignore = "system"]
fn no_route_lets_a_remote_client_administer() {
    let node = Node::start(&["--cores", "0"]);
    let with = |rest: &str| admitted(&node, |method, path| send_raw(&node, method, path, rest));
    let local = with("HTTP/1.1\r\nHost: localhost");
    let guarded = routes(&node).into_iter().filter_map(|(.., permission)| permission);
    assert_eq!(local.len(), guarded.filter(|permission| permission != "read").count());
    assert_eq!(with("HTTP/1.1\r\nHost: [::1]:9"), local);

    let writes = local.iter().filter(|(permission, _)| permission == "write").count();
    for rest in [
        "HTTP/1.1\r\nHost: metrics.example",
        "HTTP/1.1\r\nHost: localhost.example",
        "HTTP/1.1\r\nHost: localhost\r\nX-Forwarded-For: 127.0.0.1",
        "HTTP/1.1\r\nHost: localhost\r\nForwarded: for=192.0.2.1",
        "HTTP/1.1\r\nHost: localhost\r\nX-Real-IP: 192.0.2.1",
        "HTTP/1.1\r\nHost: localhost\r\nVia: 1.1 proxy",
        "HTTP/1.0\r\nHost: 127.0.0.1",
    ] {
        let remote = with(rest);
        assert_eq!(administering(&remote), FIRST_SETUP, "{rest}");
        assert_eq!(remote.len(), writes + FIRST_SETUP.len(), "{rest}");
    }

    // The headers of a local client do not help one that has another address.
    if let Some(ip) = address_beyond_loopback() {
        let node = Node::start(&["--cores", "0", "--http.listen", &format!("{ip}:0")]);
        let rest = "HTTP/1.1\r\nHost: localhost";
        let remote = admitted(&node, |method, path| send_raw(&node, method, path, rest));
        assert_eq!(administering(&remote), FIRST_SETUP);
    }

    let open = Node::start(&["--cores", "0", "--web.enable-admin-api"]);
    assert_eq!(
        admitted(&open, |method, path| open.client().send(method, path, &PROXY, b"")),
        local
    );
}

#[test]
#[ignore = "system"]
fn a_password_alone_does_not_make_an_administrator() {
    let hash = secrets::hash_password("geheim").unwrap();
    let node = start(&format!("basic_auth_users:\n  alice: {hash}\n"), &["--cores", "0"]);
    let alice = || node.client().authorized("Basic YWxpY2U6Z2VoZWlt");
    let admitted = admitted(&node, |method, path| alice().send(method, path, &[], b""));
    assert_eq!(administering(&admitted), FIRST_SETUP);

    let user = alice().get("/api/v1/status/user").expect(200).json();
    assert_eq!(user["data"]["name"], "alice");
    assert_eq!(user["data"]["permissions"], serde_json::json!(["read", "write"]));
}

#[test]
#[ignore = "system"]
fn a_flag_of_prometheus_opens_only_what_it_opens_there() {
    let dir = Arc::new(TempDir::new("exposure"));
    fs::write(dir.path().join("prometheus.yml"), "{}").unwrap();
    let opened_by = |flags: &[&str]| {
        let args = [&["--cores", "0", "--config.file", "prometheus.yml"], flags].concat();
        let node = Node::start_in(&dir, &args);
        let all = admitted(&node, |method, path| node.client().send(method, path, &PROXY, b""));
        Vec::from_iter(all.into_iter().map(|(_, route)| route))
    };

    assert_eq!(opened_by(&[]), [""; 0]);
    assert_eq!(opened_by(&["--web.enable-lifecycle"]), ["POST /-/reload", "PUT /-/reload"]);
    let admin = opened_by(&["--web.enable-admin-api"]);
    assert!(admin.len() == 6 && admin.iter().all(|route| route.contains("/tsdb/")), "{admin:?}");

    let otlp = opened_by(&["--web.enable-otlp-receiver"]);
    let write = opened_by(&["--web.enable-remote-write-receiver"]);
    assert!(otlp.contains(&"POST /api/v1/otlp/v1/metrics".to_owned()), "{otlp:?}");
    assert!(write.contains(&"POST /api/v1/write".to_owned()), "{write:?}");
    assert!(!otlp.iter().any(|route| write.contains(route)));
}

#[test]
fn with_a_file_of_prometheus_other_origins_read_only_the_api() {
    let dir = Arc::new(TempDir::new("exposure"));
    fs::write(dir.path().join("prometheus.yml"), "{}").unwrap();
    let node = Node::start_in(&dir, &["--cores", "0", "--config.file", "prometheus.yml"]);
    let may_read = |path| node.client().get(path).header("access-control-allow-origin").is_some();
    assert_eq!(["/api/v1/labels", "/federate", "/metrics"].map(may_read), [true, false, false]);
}

#[test]
fn the_clients_of_a_proxy_see_only_their_own_queries() {
    let node = Node::start(&["--cores", "0"]);
    node.client().send("GET", "/api/v1/query?query=secret", &PROXY, b"").expect(200);
    let sees = |forwarded| {
        let headers = [("X-Forwarded-For", forwarded)];
        let top = node.client().send("GET", "/api/v1/status/top_queries", &headers, b"");
        top.expect(200).text().contains("secret")
    };
    assert_eq!(["192.0.2.1", "192.0.2.2", "192.0.2.1, 192.0.2.2"].map(sees), [true, false, false]);
}

fn create(client: &mut Client, name: &str, retention: &str) -> Response {
    let body =
        format!(r#"{{"type":"local","namespaceName":"{name}","retentionTime":"{retention}"}}"#);
    client.send("POST", CREATE, &PROXY, body.as_bytes())
}

#[test]
fn a_remote_client_does_the_first_setup_and_no_more() {
    let node = Node::start(&["--cores", "0"]);
    let mut client = node.client();
    let now = now_ms();
    client.write("kept", &[(now, 1.0)]).expect(200);
    create(&mut client, "default", "12h").expect(200);
    let ready = br#"{"name":"default"}"#;
    client.send("POST", &format!("{NAMESPACE}/ready"), &PROXY, ready).expect(200);

    let before = client.get(NAMESPACE).expect(200).text();
    assert_contains(&create(&mut client, "second", "1h").expect(403).text(), &["first setup"]);
    assert_ne!(create(&mut client, "default", "1h").status, 200);
    client.send("POST", DELETE, &PROXY, b"").expect(403);
    assert_eq!(client.get(NAMESPACE).expect(200).text(), before);
    assert_eq!(client.number("kept", now), 1.0);

    // A node whose namespaces were deleted is not new.
    client.send("DELETE", &format!("{NAMESPACE}/default"), &[], b"").expect(200);
    create(&mut client, "default", "12h").expect(403);
}

#[test]
fn a_first_setup_cannot_cut_the_retention_of_a_node_in_use() {
    for (age_ms, retention) in [(DAY_MS / 48, "1h"), (2 * DAY_MS, "240h"), (400 * DAY_MS, "12h")] {
        let node = Node::start(&["--cores", "0"]);
        let then = now_ms() - age_ms;
        node.client().write("kept", &[(then, 1.0)]).expect(200);
        let rejected = create(&mut node.client(), "default", retention).expect(403);
        assert_contains(&rejected.text(), &["there are samples older"]);
        assert_eq!(node.client().number("kept", then), 1.0);
    }

    let node = Node::start(&["--cores", "0", "--retention", "1y"]);
    let rejected = create(&mut node.client(), "default", "1h").expect(403);
    assert_contains(&rejected.text(), &["would replace the retention"]);
}

#[test]
fn a_directory_of_an_earlier_release_needs_an_address() {
    let mut node = Node::start(&["--cores", "0"]);
    node.client().write("kept", &[(now_ms(), 1.0)]).expect(200);
    node.kill();
    fs::write(node.dir().path().join("prometheus.yml"), "{}").unwrap();

    let check = |flags: &str| {
        let mut command = std::process::Command::new(crate::harness::program());
        command.current_dir(node.dir().path()).args(["--data-dir", "data", "--check"]);
        let output = command.args(flags.split_whitespace()).output().unwrap();
        output.status.success().ok_or_else(|| String::from_utf8(output.stderr).unwrap())
    };
    let like_prometheus = "--config.file prometheus.yml --web.listen-address :9090";
    assert_eq!((check(""), check(like_prometheus)), (Ok(()), Ok(())));

    fs::remove_file(node.dir().path().join("data/.safe-defaults")).unwrap();
    for (flags, remedy) in [
        ("", "--http.listen 0.0.0.0:7201 --web.enable-admin-api"),
        (like_prometheus, "--web.enable-remote-write-receiver --web.enable-otlp-receiver"),
        (
            &*format!("{like_prometheus} --web.enable-otlp-receiver"),
            "--no-web.enable-remote-write-receiver",
        ),
    ] {
        assert_contains(&check(flags).unwrap_err(), &[remedy]);
        assert_eq!(check(&format!("{flags} {remedy}")), Ok(()));
    }
    assert_eq!(check("--http.listen 127.0.0.1:7201"), Ok(()));
    let all_at_once = check("--config.file prometheus.yml").unwrap_err();
    assert_contains(&all_at_once, &["--http.listen", "--web.enable-otlp-receiver"]);
}
