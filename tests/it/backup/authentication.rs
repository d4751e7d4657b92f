//! Backups of a node that requires authentication and TLS.

use super::{command, fill, m3ring, output, text};
use crate::harness::{Node, TempDir};
use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

/// Writes a certificate as `openssl req -x509` makes it: signed by itself, and made to sign others.
fn certify(dir: &Path) {
    let names = ["localhost".to_owned(), "127.0.0.1".to_owned()];
    let mut wanted = rcgen::CertificateParams::new(names).unwrap();
    wanted.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let key = rcgen::KeyPair::generate().unwrap();
    fs::write(dir.join("cert.pem"), wanted.self_signed(&key).unwrap().pem()).unwrap();
    fs::write(dir.join("key.pem"), key.serialize_pem()).unwrap();
}

/// Creates a token for a user with this permission, and adds the user to the web configuration.
fn token(file: &Path, user: &str, permission: &str) -> String {
    let made = output(&mut command(&["token", user, permission]));
    let users = fs::read_to_string(file).unwrap();
    fs::write(file, users + &made.error).unwrap();
    made.good().trim().to_owned()
}

#[test]
fn a_backup_of_a_secured_node_needs_the_admin_permission() {
    let dir = Arc::new(TempDir::new("secured"));
    let to = dir.path().join("backups");
    // The data are written before authentication is enabled.
    let mut node = Node::start_in(&dir, &["--cores", "0"]);
    fill(&node, 0, 100);
    node.terminate();
    certify(dir.path());
    let file = dir.path().join("web.yml");
    let tls = "tls_server_config: {cert_file: cert.pem, key_file: key.pem}\nusers:\n";
    fs::write(&file, tls).unwrap();
    let admin = token(&file, "operator", "admin");
    let reader = token(&file, "reader", "read");
    let node = Node::start_in(&dir, &["--cores", "0", "--web.config.file", text(&file)]);

    let data = dir.path().join("data");
    let url = format!("https://localhost:{}", node.api.port());
    let backup = || -> Command {
        let mut command = command(&["backup", text(&to), "--data-dir", text(&data)]);
        command.env("M3RING_URL", &url).env("M3RING_CA_FILE", dir.path().join("cert.pem"));
        command
    };
    let nobody = output(&mut backup()).bad();
    assert!(nobody.contains("M3RING_TOKEN"), "{nobody}");
    let other = output(backup().env("M3RING_TOKEN", &reader)).bad();
    assert!(other.contains("the permission admin"), "{other}");
    assert!(other.contains("reader has: read") && !other.contains("authentication"), "{other}");
    let stranger = output(backup().env_remove("M3RING_CA_FILE")).bad();
    assert!(stranger.contains("certificate"), "{stranger}");
    let bare = output(backup().env("M3RING_URL", node.api.to_string())).bad();
    assert!(bare.contains("with http:// or https://"), "{bare}");
    let plain = output(backup().env("M3RING_URL", format!("http://{}", node.api))).bad();
    assert!(plain.contains("accepts only HTTPS"), "{plain}");
    // The node's HTTPS port also stands for a storage with a private certificate.
    let storage = || {
        let mut list = command(&["backup", "list", "s3://bucket/x"]);
        list.envs([("AWS_ACCESS_KEY_ID", "a"), ("AWS_SECRET_ACCESS_KEY", "b")]);
        list.env("AWS_ENDPOINT_URL", &url).env_remove("SSL_CERT_FILE");
        list
    };
    let untrusted = output(&mut storage()).bad();
    assert!(untrusted.contains("AWS_CA_BUNDLE") && !untrusted.contains("tried"), "{untrusted}");
    for variable in ["AWS_CA_BUNDLE", "SSL_CERT_FILE"] {
        let trusted = output(storage().env(variable, dir.path().join("cert.pem"))).bad();
        assert!(trusted.contains("the server responds"), "{variable}: {trusted}");
    }
    let made = output(backup().env("M3RING_TOKEN", &admin)).good();
    assert!(made.contains("are new"), "{made}");
    let read = output(&mut command(&["backup", "verify", text(&to)])).good();
    assert!(read.contains(" 0 are corrupt"), "{read}");
}

#[test]
fn a_node_that_wants_client_certificates_is_backed_up() {
    let dir = Arc::new(TempDir::new("certificates"));
    let path = |name: &str| dir.path().join(name);
    let authority = |name: &str| {
        let mut params = rcgen::CertificateParams::new([]).unwrap();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        params.distinguished_name.push(rcgen::DnType::CommonName, format!("authority of {name}"));
        let key = rcgen::KeyPair::generate().unwrap();
        fs::write(path(&format!("{name}-ca.pem")), params.self_signed(&key).unwrap().pem())
            .unwrap();
        let issuer = rcgen::Issuer::new(params, key);
        let key = rcgen::KeyPair::generate().unwrap();
        let leaf = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        fs::write(path(&format!("{name}.pem")), leaf.signed_by(&key, &issuer).unwrap().pem())
            .unwrap();
        fs::write(path(&format!("{name}.key")), key.serialize_pem()).unwrap();
    };
    authority("node");
    authority("client");
    let file = path("web.yml");
    let to = path("backups");
    let data = path("data");
    let tls = "tls_server_config: {cert_file: node.pem, key_file: node.key, client_ca_file: \
               client-ca.pem, client_auth_type: RequireAndVerifyClientCert}\n";
    fs::write(&file, tls).unwrap();
    let node = Node::start_in(&dir, &["--cores", "0", "--web.config.file", text(&file)]);
    let api = node.api.to_string();
    let words = ["backup", text(&to), "--data-dir", text(&data), "--http.listen", &api];
    m3ring(&[&words[..], &["--web.config.file", text(&file)]].concat()).good();

    // Somebody who does not have the node's configuration and key.
    let mut backup = command(&words);
    output(backup.env("M3RING_CA_FILE", path("node-ca.pem"))).bad();
    backup.env("M3RING_CERT_FILE", path("client.pem"));
    output(backup.env("M3RING_KEY_FILE", path("client.key"))).good();
}
