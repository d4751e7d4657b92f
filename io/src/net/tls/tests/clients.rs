//! Certificates of clients: each `client_auth_type` means what it means in Go.

use std::io::{self, Read, Write};
use std::sync::Arc;

use super::super::client::Client;
use super::super::{ClientAuth, HandshakeFailure, Options};
use super::{Authority, Identity, Running, client, connect, echo};
use crate::testing::on_each;
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, IsCa, KeyPair};
use rustls::ClientConfig;

async fn is_served(running: &Running, config: ClientConfig) -> bool {
    let addr = running.addr;
    let config = Arc::new(config);
    client(move || {
        let mut stream = connect(addr, &config);
        let exchange = |stream: &mut super::TlsStream| {
            stream.write_all(b"ask")?;
            let mut got = [0; 3];
            stream.read_exact(&mut got)?;
            Ok::<_, io::Error>(got)
        };
        exchange(&mut stream).is_ok_and(|got| &got == b"ask")
    })
    .await
}

#[test]
fn each_kind_of_client_auth_accepts_what_it_does_in_go() {
    use ClientAuth::{None as Never, Request, RequireAndVerify, RequireAny, VerifyIfGiven};
    on_each(|_| async {
        let ca = Authority::new();
        let other = Authority::new();
        let ours = ca.client(&["a"]);
        let foreign = other.client(&["a"]);
        let purpose = ca.sign(&["a"], ExtendedKeyUsagePurpose::ServerAuth);

        // Without a certificate, with one of the CA, of another CA, and for another purpose.
        let expected = [
            (Never, [true, true, true, true]),
            (Request, [true, true, true, true]),
            (RequireAny, [false, true, true, true]),
            (VerifyIfGiven, [true, true, false, false]),
            (RequireAndVerify, [false, true, false, false]),
        ];

        for (client_auth, served) in expected {
            let client_ca = client_auth.is_verified().then(|| ca.pem());
            let options = Options { client_auth, client_ca, ..ca.options() };
            let running = Running::start(options, echo);
            let shown = [None, Some(&ours), Some(&foreign), Some(&purpose)];
            let mut failures = 0;
            for (shown, served) in shown.into_iter().zip(served) {
                for version in [&rustls::version::TLS13, &rustls::version::TLS12] {
                    let config = ca.trusted_with(shown, &[version]);
                    let got = is_served(&running, config).await;
                    assert_eq!(got, served, "{client_auth}, {}", shown.is_some());
                    failures += u64::from(!served);
                }
            }

            running.failed(HandshakeFailure::ClientCertificate, failures).await;
            running.stop().await;
        }
    });
}

#[test]
fn a_client_needs_one_of_the_allowed_names() {
    on_each(|_| async {
        let ca = Authority::new();
        for client_auth in [ClientAuth::RequireAny, ClientAuth::RequireAndVerify] {
            let options = Options {
                client_auth,
                client_ca: Some(ca.pem()),
                client_allowed_sans: Some(vec!["scraper".to_owned(), "192.0.2.7".to_owned()]),
                ..ca.options()
            };
            let running = Running::start(options, echo);

            let cases = [
                (&["scraper"][..], true),
                (&["other", "192.0.2.7"], true),
                (&["other"], false),
                (&["*.scraper", "scraper.example.com"], false),
                (&[], false),
            ];

            for (names, served) in cases {
                let shown = ca.client(names);
                let got = is_served(&running, ca.trusted(Some(&shown))).await;
                assert_eq!(got, served, "{client_auth}: {names:?}");
            }

            running.stop().await;
        }
    });
}

/// People make such certificates with one command, and name them as the CA.
#[test]
fn a_certificate_that_is_its_own_ca_is_accepted_if_it_is_named() {
    on_each(|_| async {
        let signed_by_itself = |is_ca| {
            let mut params = CertificateParams::new(vec!["a".to_owned()]).unwrap();
            params.is_ca = is_ca;
            let key = KeyPair::generate().unwrap();
            let certificate = params.self_signed(&key).unwrap().pem();
            Identity { certificate, key: key.serialize_pem() }
        };

        let ca = Authority::new();
        let unconstrained = IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let [named, plain] = [unconstrained, IsCa::NoCa].map(&signed_by_itself);
        let options = Options {
            client_auth: ClientAuth::RequireAndVerify,
            client_ca: Some((named.certificate.clone() + &plain.certificate).into_bytes()),
            ..ca.options()
        };
        let running = Running::start(options, echo);
        assert!(is_served(&running, ca.trusted(Some(&named))).await);
        assert!(is_served(&running, ca.trusted(Some(&plain))).await);

        let other = signed_by_itself(unconstrained);
        assert!(!is_served(&running, ca.trusted(Some(&other))).await);
        running.stop().await;
    });
}

#[test]
fn the_nodes_own_certificate_is_always_accepted() {
    on_each(|_| async {
        let ca = Authority::new();
        let exchange = |addr, connector: Client| {
            client(move || {
                let socket = std::net::TcpStream::connect(addr).unwrap();
                let mut stream = connector.connect("127.0.0.1", socket).unwrap();
                stream.write_all(b"ask")?;
                stream.read_exact(&mut [0; 3])
            })
        };

        for client_auth in [ClientAuth::None, ClientAuth::RequireAny, ClientAuth::RequireAndVerify]
        {
            let mut options = Options { client_auth, ..ca.options() };
            if client_auth != ClientAuth::None {
                options.client_ca = Some(Authority::new().pem());
                options.client_allowed_sans = Some(vec!["someone-else".to_owned()]);
            }

            let running = Running::start(options.clone(), echo);
            exchange(running.addr, Client::for_probe(Some(&options)).unwrap()).await.unwrap();

            // The same CA has signed it, but it is not this node's.
            let other = Client::for_probe(Some(&ca.options())).unwrap();
            let rejected = exchange(running.addr, other).await.err();
            let rejected = rejected.as_ref().map(super::super::client::is_client_rejected);
            assert_eq!(rejected, client_auth.is_required().then_some(true), "{client_auth}");
            running.stop().await;
        }

        let running = Running::start(ca.options(), echo);
        let trusting = Client::trusting(&ca.pem()).unwrap();
        let error = exchange(running.addr, trusting.clone()).await.unwrap_err().to_string();
        assert!(error.contains("127.0.0.1"), "it is for localhost alone: {error}");

        let addr = running.addr;
        client(move || {
            let socket = std::net::TcpStream::connect(addr).unwrap();
            let mut stream = trusting.connect("localhost", socket).unwrap();
            stream.write_all(b"ask").unwrap();
            stream.read_exact(&mut [0; 3]).unwrap();
        })
        .await;
        running.failed(HandshakeFailure::Refused, 1).await;
        running.stop().await;
    });
}
