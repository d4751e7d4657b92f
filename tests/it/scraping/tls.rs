//! The certificates that a job accepts and presents, and the keys that it signs with.

use super::requests::{job, listen, response, serve, wait_for_error};
use super::{ARGS, Exporter, config, wait_for, write};
use crate::harness::{Node, TempDir};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use m3_testing::peer;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{RootCertStore, ServerConfig, ServerConnection, StreamOwned};
use serde_json::{Value as Json, json};
use std::fs;
use std::net::SocketAddr;
use std::process::Command;
use std::sync::Arc;

type Authority = CertifiedIssuer<'static, KeyPair>;

fn authority(name: &str) -> Authority {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(rcgen::DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

/// The settings of a target with TLS.
struct Server {
    key: KeyPair,
    certificate: CertificateDer<'static>,
    pem: String,
    version: &'static rustls::SupportedProtocolVersion,
    clients: Option<CertificateDer<'static>>,
    protocols: Vec<Vec<u8>>,
}

impl Server {
    fn with(params: &CertificateParams, signer: Option<&Authority>) -> Self {
        let key = KeyPair::generate().unwrap();
        let signed =
            signer.map_or_else(|| params.self_signed(&key), |ca| params.signed_by(&key, ca));
        let signed = signed.unwrap();
        Self {
            key,
            certificate: signed.der().clone(),
            pem: signed.pem(),
            version: &TLS13,
            clients: None,
            protocols: Vec::new(),
        }
    }

    fn named(name: &str, signer: Option<&Authority>) -> Self {
        Self::with(&CertificateParams::new([name.to_owned()]).unwrap(), signer)
    }

    /// A server whose certificate is patched to claim X.509 version 1, which invalidates its
    /// signature.
    fn of_version_1(version: &'static rustls::SupportedProtocolVersion) -> Self {
        let server = Self::named("localhost", None);
        let mut bytes = server.certificate.to_vec();
        let at = bytes.windows(5).position(|field| field == [0xa0, 3, 2, 1, 2]).unwrap();
        bytes[at + 4] = 0;
        Self { certificate: bytes.into(), version, ..server }
    }

    /// Starts the server. At `/close` it ends the body by closing the connection, without a
    /// `close_notify`. At other paths the page reports the length of the client's certificate.
    fn start(&self) -> SocketAddr {
        #[expect(deprecated, reason = "the node has no post-quantum curves either")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let key = PrivateKeyDer::Pkcs8(self.key.serialize_der().into());
        let key = provider.key_provider.load_private_key(key).unwrap();
        let identity =
            SingleCertAndKey::from(CertifiedKey::new(vec![self.certificate.clone()], key));

        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(self.clients.clone());
        let clients = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone());
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[self.version])
            .unwrap()
            .with_client_cert_verifier(
                clients.build().unwrap_or_else(|_| WebPkiClientVerifier::no_client_auth()),
            )
            .with_cert_resolver(Arc::new(identity));
        config.alpn_protocols.clone_from(&self.protocols);
        let config = Arc::new(config);

        listen(move |mut stream, _| {
            let mut session = ServerConnection::new(Arc::clone(&config)).unwrap();
            if session.complete_io(&mut stream).is_err() {
                return;
            }
            let client = session.peer_certificates().map_or(0, |chain| chain[0].len());
            serve(StreamOwned::new(session, stream), |head| match head.contains("/close") {
                true => "HTTP/1.0 200 OK\r\nContent-Type: text/plain\r\n\r\na 1\n".to_owned(),
                false => response("200 OK", &format!("a {client}\n")),
            });
        })
    }

    fn job(&self, name: &str, tls: Json) -> Json {
        let address = format!("localhost:{}", self.start().port());
        let path = format!("/{name}");
        job(name, address, json!({ "scheme": "https", "tls_config": tls, "metrics_path": path }))
    }
}

fn start_in(dir: &Arc<TempDir>, variables: &[&str], jobs: &[Json]) -> Node {
    write(dir, "prometheus.yml", &config(jobs).to_string());
    let through = [&["env", "-u", "SSL_CERT_FILE", "-u", "SSL_CERT_DIR"], variables].concat();
    Node::try_start_through(&through, dir, &ARGS).unwrap_or_else(|_| panic!("the node starts"))
}

#[test]
fn servers_that_go_accepts_are_up() {
    let ca = authority("ca");
    let signed = |name| Server::named(name, Some(&ca));
    let listed = Server::named("localhost", None);
    let nameless = Server::with(&CertificateParams::default(), None);
    let torn =
        format!("-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n{}", ca.pem());
    let any = json!({ "insecure_skip_verify": true });
    let jobs = [
        signed("localhost").job("close", json!({ "ca": ca.pem() })),
        signed("localhost").job("torn", json!({ "ca": torn, "min_version": "TLS13" })),
        signed("*.lan").job("wildcard", json!({ "ca": ca.pem(), "server_name": "nas.lan" })),
        listed.job("listed", json!({ "ca": listed.pem })),
        nameless.job("nameless", json!({ "ca": nameless.pem })),
        listed.job("odd_name", json!({ "insecure_skip_verify": true, "server_name": "a:1" })),
        Server::of_version_1(&TLS12).job("old_12", any.clone()),
        Server::of_version_1(&TLS13).job("old_13", any),
    ];

    let node = start_in(&Arc::new(TempDir::new("scraping")), &[], &jobs);
    for job in &jobs {
        wait_for(&mut node.client(), &format!("a{{job={}}}", job["job_name"]));
    }
}

#[test]
fn servers_that_are_rejected_get_a_reason() {
    let ca = authority("ca");
    let signed = |name| Server::named(name, Some(&ca));
    let other = Server::named("other", None);
    let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
    params.not_after = rcgen::date_time_ymd(2001, 1, 1);
    let expired = Server::with(&params, None);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let expired_ca = Authority::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let leaf = Authority::self_signed(CertificateParams::default(), KeyPair::generate().unwrap());
    let signed_by = |name, signer: &Authority| {
        Server::named("localhost", Some(signer)).job(name, json!({ "ca": signer.pem() }))
    };
    let thief =
        |version| Server { key: KeyPair::generate().unwrap(), version, ..signed("localhost") };
    let only_h2 = Server { protocols: vec![b"h2".to_vec()], ..signed("localhost") };

    let by_ca = json!({ "ca": ca.pem() });
    let any = json!({ "insecure_skip_verify": true });
    let deep = json!({ "ca": ca.pem(), "server_name": "a.nas.lan" });
    let strange = json!({ "ca": authority("other").pem(), "server_name": "nas.lan" });
    let commented = json!({ "ca": format!("#{}{}", ca.pem(), authority("other").pem()) });
    let with_port = json!({ "ca": ca.pem(), "server_name": "localhost:1" });
    let cases = [
        (signed_by("by_expired", &expired_ca), "the CA has expired"),
        (signed_by("by_leaf", &leaf.unwrap()), "CA:TRUE"),
        (signed("localhost").job("commented", commented), "no trusted CA"),
        (signed("localhost").job("with_port", with_port), "without a port"),
        (other.job("other", json!({ "ca": other.pem })), "configure a server name"),
        (expired.job("expired", json!({ "ca": expired.pem })), "Expired"),
        (signed("*.lan").job("deep", deep), "subjectAltName"),
        (signed("*.lan").job("strange", strange), "no trusted CA"),
        (signed("localhost").job("public", json!({})), "no trusted CA"),
        (thief(&TLS12).job("thief_12", any.clone()), "BadSignature"),
        (thief(&TLS13).job("thief_13", any), "BadSignature"),
        (only_h2.job("h2", by_ca), "enable HTTP/1.1"),
        (signed("localhost").job("new", json!({ "max_version": "TLS12" })), "TLS 1.2 or 1.3"),
    ];

    let jobs = Vec::from_iter(cases.iter().map(|(job, _)| job.clone()));
    let node = start_in(&Arc::new(TempDir::new("scraping")), &[], &jobs);
    for (job, words) in &cases {
        wait_for_error(&node, job["job_name"].as_str().unwrap(), words);
    }
}

#[test]
fn variables_name_the_authorities_of_the_system() {
    let [in_file, in_directory] = ["file", "directory"].map(authority);
    let dir = Arc::new(TempDir::new("scraping"));
    fs::create_dir(dir.path().join("certs")).unwrap();
    write(&dir, "ca.pem", &in_file.pem());
    write(&dir, "certs/own", &in_directory.pem());
    let jobs = [("file", &in_file), ("directory", &in_directory)]
        .map(|(name, ca)| Server::named("localhost", Some(ca)).job(name, json!({})));

    let mut node = start_in(&dir, &["SSL_CERT_FILE=ca.pem", "SSL_CERT_DIR=none:certs"], &jobs);
    wait_for(&mut node.client(), "count(a) == 2");
    node.terminate();

    let node = start_in(&dir, &["SSL_CERT_FILE=none", "SSL_CERT_DIR=none"], &jobs);
    wait_for_error(&node, "file", "SSL_CERT_FILE and SSL_CERT_DIR lead to no certificate");
}

#[test]
#[ignore = "system"]
fn a_renewed_client_certificate_replaces_the_open_connection() {
    let ca = authority("ca");
    let server =
        Server { clients: Some(ca.der().clone()), ..Server::named("localhost", Some(&ca)) };
    let first = Server::named("a", Some(&ca));
    let params = CertificateParams::new(["a-much-longer-name".to_owned()]).unwrap();
    let renewed = params.signed_by(&first.key, &ca).unwrap();

    let dir = Arc::new(TempDir::new("scraping"));
    write(&dir, "cert.pem", &first.pem);
    let tls = json!({ "ca": ca.pem(), "cert_file": "cert.pem", "key": first.key.serialize_pem() });
    let node = start_in(&dir, &[], &[server.job("j", tls)]);
    wait_for(&mut node.client(), &format!("a == {}", first.certificate.len()));

    write(&dir, "cert.pem", &renewed.pem());
    wait_for(&mut node.client(), &format!("a == {}", renewed.der().len()));
}

#[test]
fn a_token_is_granted_for_a_signed_assertion() {
    let Some(openssl) = peer("openssl") else { return };
    let dir = Arc::new(TempDir::new("scraping"));
    let files = Arc::clone(&dir);
    let run = move |args: &str| {
        let output =
            Command::new(&openssl).args(args.split(' ')).current_dir(files.path()).output();
        output.unwrap().status.success()
    };
    assert!(run("genrsa -out key.pem 2048"));

    let files = Arc::clone(&dir);
    let exporter = Exporter::start(move |request| {
        if request.path != "/token" {
            return request
                .send_text(&format!("a {}\n", request.head.matches("Bearer t\n").count()));
        }

        let assertion = request.body.split('&').find_map(|pair| pair.strip_prefix("assertion="));
        let (content, signature) = assertion.unwrap().rsplit_once('.').unwrap();
        write(&files, "content", content);
        fs::write(files.path().join("signature"), URL_SAFE_NO_PAD.decode(signature).unwrap())
            .unwrap();
        let is_signed = run("dgst -sha384 -prverify key.pem -signature signature content");
        request.send("200 OK", if is_signed { r#"{"access_token": "t"}"# } else { "" });
    });
    let url = format!("http://{}/token", exporter.addr);
    let oauth2 = json!({ "client_id": "i", "token_url": url, "claims": { "level": 3 },
        "grant_type": "urn:ietf:params:oauth:grant-type:jwt-bearer", "scopes": ["a", "b"],
        "client_certificate_key_file": "key.pem", "client_certificate_key_id": "k",
        "signature_algorithm": "RS384" });

    let node = start_in(&dir, &[], &[exporter.job("j", json!({ "oauth2": oauth2 }))]);
    wait_for(&mut node.client(), "a == 1");

    let content = fs::read_to_string(dir.path().join("content")).unwrap();
    let parse = |part| serde_json::from_slice::<Json>(&URL_SAFE_NO_PAD.decode(part).unwrap());
    let parts = Vec::from_iter(content.split('.').map(|part| parse(part).unwrap()));
    assert_eq!(parts[0], json!({ "alg": "RS384", "typ": "JWT", "kid": "k" }));
    for (claim, value) in
        [("iss", json!("i")), ("aud", json!(url)), ("scope", json!("a b")), ("level", json!(3))]
    {
        assert_eq!(parts[1][claim], value);
    }
    assert!(parts[1]["exp"].as_i64() > parts[1]["iat"].as_i64());
}
