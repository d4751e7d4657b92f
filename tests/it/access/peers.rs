//! A real Prometheus and a real vmagent with TLS, a password and a token, as their documentation
//! configures them.

use super::{section, user, write_file};
use crate::harness::{
    Node, PATIENCE, Program, Response, escape, now_ms, peer, program, read_response, until,
};
use crate::prometheus::{Prometheus, free_addr};
use m3_access::secrets;
use m3_io::net::tls::client::Client as TlsClient;
use m3_testing::TempDir;
use std::fs;
use std::io::{BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;

/// A new certificate for this machine in a directory, as `cert.pem` and `key.pem`. It signs itself.
pub fn certify(dir: &TempDir) -> String {
    let names = vec!["localhost".to_owned(), "127.0.0.1".to_owned()];
    let made = rcgen::generate_simple_self_signed(names).unwrap();
    fs::write(dir.path().join("key.pem"), made.signing_key.serialize_pem()).unwrap();
    fs::write(dir.path().join("cert.pem"), made.cert.pem()).unwrap();
    made.cert.pem()
}

/// The response to a GET with TLS from a server with this certificate.
fn get(addr: SocketAddr, certificate: &str, proof: &str, path: &str) -> std::io::Result<Response> {
    let client = TlsClient::trusting(certificate.as_bytes()).unwrap();
    let mut stream = client.connect("127.0.0.1", TcpStream::connect(addr)?)?;
    let head = format!("GET {path} HTTP/1.1\r\nHost: {addr}\r\nAuthorization: {proof}\r\n\r\n");
    stream.write_all(head.as_bytes())?;
    read_response(&mut BufReader::new(stream), false)
}

/// Starts a node with TLS, a password for alice, and these users. Also returns its web
/// configuration.
fn start_secured(dir: &Arc<TempDir>, users: &str) -> (Node, PathBuf) {
    let hash = secrets::hash_password("geheim").unwrap();
    let tls = "tls_server_config: {cert_file: cert.pem, key_file: key.pem}\n";
    let file = write_file(dir, &format!("{tls}basic_auth_users:\n  alice: {hash}\n{users}"));
    (Node::start_in(dir, &["--cores", "0", "--web.config.file", file.to_str().unwrap()]), file)
}

#[test]
fn prometheus_writes_reads_and_scrapes_with_tls_password_and_token() {
    let Some(prometheus) = peer("prometheus") else { return };
    let dir = Arc::new(TempDir::new("access"));
    let certificate = certify(&dir);
    let all = user("all", "rights: [read, write]");
    let (node, file) = start_secured(&dir, &section(&[&all]));
    assert!(node.stderr().contains("https://") && node.stderr().contains("2 users, with TLS"));
    let health = ["health", "--http.listen", &node.api.to_string(), "--web.config.file"];
    let health = Command::new(program()).args(health).arg(&file).output().unwrap();
    assert!(health.status.success(), "{health:?}");
    let token = all.proof.strip_prefix("Bearer ").unwrap();
    let ca = dir.path().join("cert.pem").display().to_string();
    let write = |via: &str, proof: &str| {
        format!(
            "  - url: https://{}/api/v1/write\n    tls_config: {{ca_file: {ca}}}\n    {proof}\n    \
             queue_config: {{batch_send_deadline: 500ms}}\n    write_relabel_configs:\n      - \
             {{target_label: via, replacement: {via}}}\n",
            node.api
        )
    };
    let password = "basic_auth: {username: alice, password: geheim}";
    let bearer = format!("authorization: {{credentials: {token}}}");
    let config = format!(
        "global:\n  scrape_interval: 1s\nscrape_configs:\n  - job_name: m3ring\n    scheme: https\n    \
         {bearer}\n    tls_config: {{ca_file: {ca}}}\n    static_configs:\n      - targets: ['{}']\n\
         remote_write:\n{}{}{}remote_read:\n  - url: https://{}/api/v1/read\n    tls_config: \
         {{ca_file: {ca}}}\n    {password}\n    read_recent: true\n",
        node.metrics,
        write("password", password),
        write("token", &bearer),
        write("nothing", "basic_auth: {username: alice, password: falsch}"),
        node.api,
    );
    let mut writer = Prometheus::run(&prometheus, free_addr(), &config);
    let query = "count by (via) (up{job=\"m3ring\"} == 1)";
    let path = format!("/api/v1/query?query={}", escape(query));
    let seen = || {
        let response = get(node.api, &certificate, &all.proof, &path).ok()?.json();
        (response["data"]["result"].as_array()?.len() == 2).then_some(())
    };
    until("samples come by the two ways that are right", PATIENCE, seen);
    // What the node has and Prometheus has not comes by remote read.
    let read = || {
        let response =
            writer.client.query("count(up{via=\"token\"})", now_ms() as f64 / 1e3).json();
        (response["data"]["result"][0]["value"][1] == "1").then_some(())
    };
    until("remote read is let in", PATIENCE, read);

    // A new certificate holds from the next connection on.
    let renewed = certify(&dir);
    assert_ne!(renewed, certificate);
    until("the new certificate is shown", PATIENCE, || {
        get(node.api, &renewed, &all.proof, "/health").ok()
    });
    get(node.api, &certificate, &all.proof, "/health").unwrap_err();
}

#[test]
fn vmagent_writes_with_tls_password_and_token() {
    let Some(vmagent) = peer("vmagent") else { return };
    let dir = Arc::new(TempDir::new("access"));
    let certificate = certify(&dir);
    let all = user("all", "rights: [read, write]");
    let (node, _) = start_secured(&dir, &section(&[&all]));
    let token = all.proof.strip_prefix("Bearer ").unwrap();
    let password = "-remoteWrite.basicAuth.username=alice -remoteWrite.basicAuth.password=geheim";
    let bearer = format!("-remoteWrite.bearerToken={token}");

    for (via, proof) in [("password", password), ("token", &bearer)] {
        let own = free_addr();
        let scrape = format!(
            "scrape_configs: [{{job_name: {via}, scrape_interval: 1s, static_configs: \
             [{{targets: ['{own}']}}]}}]"
        );
        fs::write(dir.path().join("scrape.yml"), scrape).unwrap();

        let args = format!(
            "-httpListenAddr={own} -promscrape.config=scrape.yml -remoteWrite.tmpDataPath={via} \
             -remoteWrite.url=https://{}/api/v1/write -remoteWrite.tlsCAFile=cert.pem {proof}",
            node.api
        );
        let args: Vec<String> = args.split(' ').map(str::to_owned).collect();
        let _agent = Program::run(&vmagent, &args, dir.path());
        let path = format!("/api/v1/query?query={}", escape(&format!("up{{job='{via}'}}")));
        until("its samples come", PATIENCE, || {
            let response = get(node.api, &certificate, &all.proof, &path).ok()?.json();
            (response["data"]["result"][0]["value"][1] == "1").then_some(())
        });
    }
}
