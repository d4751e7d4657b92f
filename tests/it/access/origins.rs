//! Requests that a browser sends for web pages: those of other origins change nothing.

use super::{error_of, routes};
use crate::harness::{Client, Node, PATIENCE, Response, now_ms, wait_until};
use crate::limits::start_with;
use crate::lines::{listener_addr, send};
use std::io::{Read, Write};
use std::net::TcpStream;

const DELETE: &str = "/api/v1/admin/tsdb/delete_series?match[]=kept";
const OTHER: (&str, &str) = ("Origin", "http://other.example");
const CROSS_SITE: (&str, &str) = ("Sec-Fetch-Site", "cross-site");

fn is_rejected(response: &Response) -> bool {
    response.status == 403 && response.text().contains("http.allowedOrigins")
}

#[test]
fn a_page_of_another_origin_reads_and_changes_nothing() {
    let status_addr = format!("127.0.0.1:{}", m3_testing::own_port());
    let node = Node::start(&["--cores", "0", "--aggregator.listen", &status_addr]);
    let mut client = node.client();
    let now = now_ms();
    client.write("kept", &[(now, 42.0)]).expect(200);

    let routes = routes(&node);
    for headers in [
        &[OTHER, CROSS_SITE][..],
        &[("Origin", "http://127.0.0.1:1"), ("Sec-Fetch-Site", "same-site")],
        &[("Origin", "http://127.0.0.1:1")],
        &[("Origin", "null")],
        // Without users, nothing shows that the page knows a secret.
        &[OTHER, ("Authorization", "Bearer invented")],
    ] {
        let mut count = 0;
        for (method, path, permission) in &routes {
            let is_safe =
                method == "GET" && !path.trim_start_matches("/influx").starts_with("/query?");
            let changes =
                !is_safe && matches!(permission.as_deref(), Some("write" | "rules" | "admin"));
            if changes || !path.starts_with("/debug/") {
                let response = client.send(method, path, headers, b"");
                assert_eq!(is_rejected(&response), changes, "{method} {path} {headers:?}");
            }
            count += usize::from(changes);
        }
        assert!(count > 60, "{count}");
        assert!(is_rejected(&client.send("POST", &format!("/prometheus{DELETE}"), headers, b"")));
        assert!(is_rejected(&client.send("POST", "/api/v1/import/prometheus", headers, b"kept 1")));
        let mut status = Client::new(status_addr.parse().unwrap());
        assert!(is_rejected(&status.send("POST", "/resign", headers, b"")));
    }
    assert_eq!(client.number("kept", now_ms()), 42.0);

    // Over plain HTTP, the request for an image has neither header.
    let image = [("User-Agent", "Mozilla/5.0")];
    assert!(is_rejected(&client.send("GET", "/query?q=CREATE+DATABASE+page", &image, b"")));
    client.get("/query?q=CREATE+DATABASE+agent").expect(200);
    let databases = client.get("/query?q=SHOW+DATABASES").text();
    assert!(databases.contains("agent") && !databases.contains("page"), "{databases}");
    client.send("HEAD", "/debug/log/level?level=trace", &image, b"").expect(200);
    assert!(client.get("/debug/log/level").text().contains("info"));
}

#[test]
fn the_nodes_own_pages_and_allowed_origins_may_change_things() {
    let config = "http: {allowedOrigins: ['HTTPS://Tools.example:443/']}";
    let node = start_with(config, &["--cores", "0", "--web.enable-admin-api"]);
    let port = node.api.port();
    let delete = |host: &str, headers: &str| {
        let request =
            format!("POST {DELETE} HTTP/1.1\nHost: {host}\n{headers}Content-Length: 0\n\n");
        let request = request.replace('\n', "\r\n").replace("PORT", &port.to_string());
        let mut client = node.client();
        client.write_raw(request.as_bytes()).unwrap();
        client.read_response(false).unwrap()
    };
    for (host, headers, status) in [
        ("node.example:PORT", "", 204),
        ("127.0.0.1:PORT", "Origin: http://127.0.0.1:PORT\n", 204),
        ("[::1]:PORT", "Origin: http://[::1]:PORT\n", 204),
        ("localhost:PORT", "Origin: http://localhost:PORT\nSec-Fetch-Site: same-origin\n", 204),
        // Grafana's proxy, and reverse proxies that replace or keep the host.
        ("node:PORT", "Sec-Fetch-Site: same-origin\n", 204),
        ("node:PORT", "Origin: https://proxy.example\nSec-Fetch-Site: same-origin\n", 204),
        ("node:PORT", "Origin: http://proxy.example\nX-Forwarded-Host: proxy.example, b\n", 204),
        ("Proxy.example:443", "Origin: https://proxy.example\n", 204),
        ("node:PORT", "Origin: https://tools.example\nSec-Fetch-Site: cross-site\n", 204),
        ("node:PORT", "Origin: http://tools.example\n", 403),
        ("node:PORT", "Origin: https://tools.example.other.example\n", 403),
        ("proxy.example", "Origin: http://proxy.example\nSec-Fetch-Site: cross-site\n", 403),
        // DNS rebinding.
        ("other.example:PORT", "Origin: http://other.example:PORT\n", 403),
    ] {
        assert_eq!(delete(host, headers).status, status, "{host} {headers}");
    }
    assert!(error_of(&delete("node", "Origin: http://a.example\n")).contains("http://a.example"));

    let open = Node::start(&["--cores", "0", "--http.allowedOrigins", "*"]);
    open.client().send("POST", DELETE, &[OTHER, CROSS_SITE], b"").expect(204);
    for wrong in ["tools.example", "null", "https://*.example", "https://a.example/page"] {
        let failed = Node::try_start_in(open.dir(), &["--http.allowedOrigins", wrong]).unwrap_err();
        assert!(failed.stderr.contains("expected origins without a path"), "{}", failed.stderr);
    }
}

#[test]
fn only_the_pages_that_the_cors_flag_names_may_read() {
    let node = Node::start(&["--cores", "0", "--web.cors.origin", r"https://(a|b)\.example"]);
    for method in ["GET", "OPTIONS"] {
        let allowed = |origin| {
            let response = node.client().send(method, "/api/v1/labels", &[("Origin", origin)], b"");
            assert!(response.header("vary").unwrap().contains("Origin"), "a cache needs it");
            response.header("access-control-allow-origin").map(str::to_owned)
        };
        assert_eq!(allowed("https://b.example").as_deref(), Some("https://b.example"));
        assert_eq!(allowed("https://b.example.other.example"), None);
        assert_eq!(allowed("null"), None);
    }

    let failed = Node::try_start_in(node.dir(), &["--web.cors.origin", "("]).unwrap_err();
    assert!(failed.stderr.contains("http.corsOrigin"), "{}", failed.stderr);
}

#[test]
fn the_body_of_a_request_to_a_line_listener_is_not_stored() {
    let config = "carbon: {ingester: {listenAddress: '127.0.0.1:0'}}\n\
                  statsd: {listenAddress: '127.0.0.1:0', flushInterval: 1s}";
    let node = start_with(config, &["--cores", "0"]);
    let seconds = now_ms() / 1000;
    for (name, value) in [("carbon ", format!(" 1 {seconds}")), ("statsd ", ":1|g".to_owned())] {
        let addr = listener_addr(&node, name);
        for path in [String::new(), "x".repeat(200_000)] {
            let request = format!("POST /{path} HTTP/1.1\r\nHost: a\r\n\r\nforged{value}\n");
            let mut stream = TcpStream::connect(addr).unwrap();
            stream.set_read_timeout(Some(PATIENCE)).unwrap();
            // The node may close the connection before it has read everything.
            let _ = stream.write_all(request.as_bytes());
            let _ = stream.read(&mut [0]);
        }
        send(addr, format!("sent{value}\n").as_bytes());
    }

    let mut client = node.client();
    let mut count = |name: &str| {
        client.number(&format!("count({name} or {{__g0__=\"{name}\"}})"), now_ms() + 1000)
    };
    wait_until("both lines are stored", || count("sent") == 2.0);
    assert_eq!(count("forged"), 0.0);
    assert_eq!(node.metric("m3ring_lines_malformed_total"), 4.0);
}
