//! A node that requires client certificates, while its files are changed, broken or unusable.

use super::write_file;
use crate::harness::{Node, peer, program, read_response, wait_until};
use m3_io::net::tls::Options;
use m3_io::net::tls::client::Client as TlsClient;
use m3_testing::TempDir;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use std::fs;
use std::io::{BufReader, Write};
use std::net::TcpStream;
use std::process::{Command, Output};
use std::sync::Arc;

const TLS: &str = "tls_server_config:\n  cert_file: node.pem\n  key_file: node.key\n";
const CLIENTS: &str = "  client_auth_type: RequireAndVerifyClientCert\n  client_ca_file: ca.pem\n";
const ARGS: [&str; 4] = ["--cores", "0", "--web.config.file", "web.yml"];

/// A directory with `ca.pem`, and certificates and keys of the names `node` and `grafana`.
fn certified() -> Arc<TempDir> {
    let dir = Arc::new(TempDir::new("certificates"));
    let save = |name: String, text: String| fs::write(dir.path().join(name), text).unwrap();
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);

    let ca = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    save("ca.pem".to_owned(), ca.pem());
    for name in ["node", "grafana"] {
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new([name.to_owned()]).unwrap();
        save(format!("{name}.pem"), params.signed_by(&key, &ca).unwrap().pem());
        save(format!("{name}.key"), key.serialize_pem());
    }

    dir
}

/// Whether a client with TLS is served, with the certificate of `name` or without one.
fn is_served(node: &Node, name: Option<&str>) -> bool {
    let read = |file: String| fs::read(node.dir().path().join(file)).unwrap();
    let own = name.map(|name| Options {
        certificates: read(format!("{name}.pem")),
        key: read(format!("{name}.key")),
        ..Options::default()
    });
    let client = TlsClient::for_probe(own.as_ref()).unwrap();
    let mut stream = client.connect("node", TcpStream::connect(node.api).unwrap()).unwrap();
    let sent = stream.write_all(b"GET /api/v1/labels HTTP/1.1\r\nHost: node\r\n\r\n");
    let response = sent.and_then(|()| read_response(&mut BufReader::new(stream), false));
    response.is_ok_and(|response| response.status == 200)
}

fn run(program: &str, dir: &TempDir, words: &str) -> Output {
    Command::new(program).args(words.split(' ')).current_dir(dir.path()).output().unwrap()
}

#[test]
fn a_half_written_web_configuration_grants_no_access() {
    let dir = certified();
    write_file(&dir, &format!("{TLS}{CLIENTS}"));
    let node = Node::start_in(&dir, &ARGS);
    for (text, words) in [("", "would turn TLS off"), (TLS, "no longer require client cert")] {
        write_file(&dir, text);
        node.wait_for_log(words);
        node.client().get("/api/v1/labels").expect(400);
        assert!(is_served(&node, Some("grafana")) && !is_served(&node, None), "{words}");
    }
}

#[test]
fn an_empty_list_of_names_admits_nobody() {
    let dir = certified();
    write_file(&dir, &format!("{TLS}{CLIENTS}  client_allowed_sans: [grafana]\n"));
    let mut node = Node::start_in(&dir, &ARGS);
    assert!(is_served(&node, Some("grafana")));
    write_file(&dir, &format!("{TLS}{CLIENTS}  client_allowed_sans: []\n"));
    wait_until("the name is removed", || !is_served(&node, Some("grafana")));
    node.restart(&ARGS);
    assert!(!is_served(&node, Some("grafana")));
    node.wait_for_log("is in client_allowed_sans");
}

#[test]
fn the_probe_follows_the_node_and_not_its_files() {
    for running in [String::new(), TLS.to_owned(), format!("{TLS}{CLIENTS}")] {
        let dir = certified();
        let file = write_file(&dir, &running);
        let mut node = Node::start_in(&dir, &ARGS);
        let bare = format!("health --http.listen {}", node.api);
        let with_file = |name: &str| format!("{bare} --web.config.file {name}");
        let check = |words: &str| {
            let probed = run(&program(), &dir, words);
            assert!(probed.status.success(), "{running}\n{words}\n{probed:?}");
            String::from_utf8(probed.stdout).unwrap()
        };
        assert!(check(&with_file("web.yml")).ends_with("is healthy\n"));
        check(&bare);

        // Files that the node has not loaded.
        for text in ["", "user: 1", TLS, &TLS.replace("node.", "grafana.")] {
            fs::write(dir.path().join("other.yml"), text).unwrap();
            check(&with_file("other.yml"));
        }

        fs::copy(dir.path().join("grafana.pem"), dir.path().join("node.pem")).unwrap();
        check(&with_file("web.yml"));
        fs::remove_file(file).unwrap();
        check(&with_file("web.yml"));
        node.kill();
        assert_eq!(run(&program(), &dir, &with_file("other.yml")).status.code(), Some(1));
    }
}

#[test]
fn unsupported_keys_and_certificates_are_explained() {
    let Some(openssl) = peer("openssl") else { return };
    let dir = certified();
    write_file(&dir, TLS);

    let error = || {
        let checked = run(&program(), &dir, "--check --web.config.file web.yml");
        String::from_utf8(checked.stderr).unwrap()
    };

    // Version 1 is version 3 with another number, and no signature is checked here.
    let key = KeyPair::generate().unwrap();
    let mut der = CertificateParams::default().self_signed(&key).unwrap().der().to_vec();
    let version = der.windows(5).position(|bytes| bytes == [0xa0, 3, 2, 1, 2]).unwrap();
    der[version + 4] = 0;
    fs::write(dir.path().join("old.der"), der).unwrap();
    fs::write(dir.path().join("node.key"), key.serialize_pem()).unwrap();

    let openssl = |words: &str| {
        let done = run(openssl.to_str().unwrap(), &dir, words);
        assert!(done.status.success(), "{done:?}");
    };
    openssl("x509 -inform der -in old.der -out node.pem");
    assert!(error().contains("X.509 version 1"), "{}", error());

    for kind in ["ec -pkeyopt ec_paramgen_curve:secp521r1", "rsa:1024", "ed448"] {
        openssl(&format!(
            "req -x509 -nodes -subj /CN=a -keyout node.key -out node.pem -newkey {kind}"
        ));
        assert!(error().contains("P-256 and P-384"), "{kind}: {}", error());
    }
}

#[test]
fn cluster_status_needs_only_the_configuration_and_a_token() {
    let dir = certified();
    let reader = super::user("reader", "rights: [read]");
    let users = super::section(&[&reader]);
    write_file(&dir, &format!("{TLS}{CLIENTS}  client_allowed_sans: [grafana]\n{users}"));

    let node = Node::start_in(&dir, &ARGS);
    let token = reader.proof.strip_prefix("Bearer ").unwrap();
    let error = super::commands::status(&node, &ARGS[2..], &[("M3RING_TOKEN", token)]);
    assert!(error.contains(super::commands::ADMITTED), "{error}");
    let error = super::commands::status(&node, &ARGS[2..], &[]);
    assert!(error.contains("M3RING_TOKEN"), "{error}");
}
