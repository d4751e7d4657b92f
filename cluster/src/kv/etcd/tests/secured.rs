//! An etcd with password and certificate authentication.

use m3_io::net::tls::Connector;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    KeyUsagePurpose,
};

use super::*;

#[test]
fn the_client_authenticates_again_when_required() {
    // Tokens last two seconds, so that they expire during the test.
    let short = ["--auth-token-ttl=2".to_owned()];
    let Some(etcd) = Etcd::with_options("etcd-auth", 1, "http", &short, &[]) else { return };
    etcd.ctl(&["user", "add", "root:geheim"]);
    etcd.ctl(&["user", "grant-role", "root", "root"]);
    etcd.ctl(&["auth", "enable"]);
    run(async {
        let with = |password: &str| Options {
            user: Some(("root".to_owned(), password.to_owned())),
            ..options(&etcd)
        };
        let kv = EtcdKv::connect(with("geheim"));
        kv.set("a", b"1".to_vec()).await.unwrap();
        sleep(Duration::from_secs(5)).await;
        kv.set("a", b"2".to_vec()).await.unwrap();

        let error = EtcdKv::connect(with("falsch")).get("a").await.unwrap_err().to_string();
        assert!(error.contains("invalid user ID or password"), "{error}");
        assert!(!error.contains("falsch"), "{error}");
        let error = EtcdKv::connect(options(&etcd)).get("a").await.unwrap_err().to_string();
        assert!(error.contains("user name is empty"), "{error}");
    });
}

#[test]
fn a_password_works_before_and_after_authentication_is_enabled() {
    let Some(etcd) = Etcd::start("etcd-auth-later") else { return };
    etcd.ctl(&["user", "add", "root:geheim"]);
    etcd.ctl(&["user", "grant-role", "root", "root"]);

    run(async {
        let user = Some(("root".to_owned(), "geheim".to_owned()));
        let kv = EtcdKv::connect(Options { user, ..options(&etcd) });
        let mut watch = kv.watch("");
        kv.set("a", b"before".to_vec()).await.unwrap();
        etcd.ctl(&["auth", "enable"]);
        kv.set("a", b"enabled".to_vec()).await.unwrap();
        wait_for(&mut watch, "a", "enabled").await;
        etcd.ctl(&["--user=root:geheim", "auth", "disable"]);
        kv.set("a", b"disabled".to_vec()).await.unwrap();
        wait_for(&mut watch, "a", "disabled").await;
    });
}

#[test]
fn an_https_endpoint_never_gets_clear_text() {
    let Some(etcd) = Etcd::start("etcd-plain") else { return };
    run(async {
        let endpoint = format!("https://{}", etcd.endpoints()[0]);
        let error = EtcdKv::connect(Options::new(&[endpoint]).unwrap()).get("a").await.unwrap_err();
        assert!(error.to_string().contains("no CA is given"), "{error}");
    });
}

/// A certificate and its key in files, as etcd wants them.
struct Identity {
    certificate: String,
    key: String,
}

fn sign(issuer: &CertifiedIssuer<'static, KeyPair>, usage: ExtendedKeyUsagePurpose) -> Identity {
    let names = vec!["127.0.0.1".to_owned(), "localhost".to_owned()];
    let mut params = CertificateParams::new(names).unwrap();
    params.extended_key_usages = vec![usage];
    let key = KeyPair::generate().unwrap();
    let certificate = params.signed_by(&key, issuer).unwrap().pem();
    Identity { certificate, key: key.serialize_pem() }
}

#[test]
fn certificates_are_presented_and_verified() {
    let authority = || {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
    };
    let issuer = authority();
    let server = sign(&issuer, ExtendedKeyUsagePurpose::ServerAuth);
    let client = sign(&issuer, ExtendedKeyUsagePurpose::ClientAuth);
    let dir = TempDir::new("etcd-certificates");
    let file = |name: &str, text: &str| {
        let path = dir.path().join(name);
        std::fs::File::create_new(&path)
            .and_then(|mut file| std::io::Write::write_all(&mut file, text.as_bytes()))
            .unwrap();
        path.display().to_string()
    };
    let ca = file("ca.pem", &issuer.pem());
    let of_server = [
        "--client-cert-auth".to_owned(),
        format!("--trusted-ca-file={ca}"),
        format!("--cert-file={}", file("server.pem", &server.certificate)),
        format!("--key-file={}", file("server.key", &server.key)),
    ];
    let of_client = [
        format!("--cacert={ca}"),
        format!("--cert={}", file("client.pem", &client.certificate)),
        format!("--key={}", file("client.key", &client.key)),
    ];
    let started = Etcd::with_options("etcd-tls", 1, "https", &of_server, &of_client);
    let Some(etcd) = started else { return };
    let endpoint = format!("https://{}", etcd.endpoints()[0]);
    let connect = |signers: &str, shown: Option<&Identity>| {
        let shown = shown.map(|own| (own.certificate.as_bytes(), own.key.as_bytes()));
        let tls = Connector::new(signers.as_bytes(), shown, &["h2"]).unwrap();
        EtcdKv::connect(Options { tls: Some(tls), ..Options::new(&[&endpoint]).unwrap() })
    };
    run(async {
        let kv = connect(&issuer.pem(), Some(&client));
        contract::check(&kv).await;

        let error = connect(&issuer.pem(), None).get("a").await.unwrap_err().to_string();
        assert!(error.to_lowercase().contains("certificate"), "{error}");
        let error = connect(&authority().pem(), Some(&client)).get("a").await.unwrap_err();
        assert!(error.to_string().contains("the TLS handshake with"), "{error}");
        let plain = EtcdKv::connect(options(&etcd)).get("a").await.unwrap_err();
        assert!(matches!(plain, Error::Unavailable { .. }), "{plain}");
    });
}
