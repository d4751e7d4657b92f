//! Links with TLS, which the simulated world does not have.

use m3_io::net::tls::{Acceptor, ClientAuth, Connector, CurrentTls, Options as Tls};

use super::LONG;
use super::harness::{ECHO, TestNode, links_to, on_sockets};
use crate::{Links, Options, To};

/// A certificate for this machine that has signed itself, and its key.
fn certificate() -> (String, String) {
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    (made.cert.pem(), made.signing_key.serialize_pem())
}

/// Each node shows its certificate to the other one.
fn both(peer: &TestNode, links: &Links, theirs: &(String, String), ours: &(String, String)) {
    let acceptor = Acceptor::new(Tls {
        certificates: theirs.0.clone().into(),
        key: theirs.1.clone().into(),
        client_auth: ClientAuth::RequireAny,
        ..Tls::default()
    });
    peer.server.set_tls(CurrentTls::new(Some(acceptor.unwrap())));
    let shown = Some((ours.0.as_bytes(), ours.1.as_bytes()));
    links.set_tls(Some(Connector::new(theirs.0.as_bytes(), shown, &[]).unwrap()));
}

#[test]
fn links_with_tls_carry_the_same_requests() {
    let theirs = certificate();
    let ours = certificate();

    on_sockets(|_| {
        let theirs = theirs.clone();
        let ours = ours.clone();
        async move {
            let peer = TestNode::start("b", Options::default());
            let links = links_to(&[&peer]);
            both(&peer, &links, &theirs, &ours);
            for length in [0, 1000, 3 << 20] {
                let to = To { core: Some(0), ..To::node("b") };
                let response = links.call(to, ECHO, || vec![9; length], LONG).await.unwrap();
                assert!(response == vec![9; length]);
            }
        }
    });
}

#[test]
fn a_node_without_the_right_certificate_gets_no_request() {
    let theirs = certificate();
    let ours = certificate();

    on_sockets(|_| {
        let theirs = theirs.clone();
        let ours = ours.clone();

        async move {
            let peer = TestNode::start("b", Options::default());
            let plain = links_to(&[&peer]);
            let links = links_to(&[&peer]);
            both(&peer, &links, &theirs, &ours);
            let other = Connector::new(ours.0.as_bytes(), None, &[]).unwrap();
            links.set_tls(Some(other));

            let error = links.call(To::node("b"), ECHO, Vec::new, LONG).await.unwrap_err();
            assert!(
                error.to_string().contains("the TLS handshake with 127.0.0.1 failed"),
                "{error}"
            );

            plain.call(To::node("b"), ECHO, Vec::new, LONG).await.unwrap_err();
            assert_eq!(peer.server.counts().requests, 0);
        }
    });
}
