//! Nodes that die, come back, stall or are not what was meant, and networks that change bytes.

use std::rc::Rc;
use std::time::Duration;

use m3_io::net::{self, TcpListener, TcpStream};
use m3_io::spawn_join;
use m3_io::time::{self, timeout};
use m3_testing::Random;

use super::LONG;
use super::harness::{
    ECHO, SIZED, SLOW, STUCK, TestNode, at_once, everywhere, in_world, links_to, me, until,
};
use super::proxy::Proxy;
use crate::frame::{Kind, Message};
use crate::greeting::{Hello, TargetCore, Ticket};
use crate::incoming::Incoming;
use crate::outgoing::Outgoing;
use crate::{LinkError, Links, NodeIdentity, Options, To};

/// What a test waits for instead of a person.
const SOON: Duration = Duration::from_secs(20);

/// Links of node a to node b at another address than its own.
fn links_at(addr: std::net::SocketAddr) -> Rc<Links> {
    let links = Links::new(me("a", 1), Options::default());
    links.set_nodes([("b".into(), addr.to_string())].into());
    links
}

#[test]
fn a_link_survives_a_slow_handshake() {
    in_world(Random::new("a_link_survives_a_slow_handshake").seed(), async {
        let peer = TestNode::start("b", Options::default());
        let proxy = Proxy::start(peer.addr);
        proxy.faults.is_stalled.set(true);
        let links = links_at(proxy.addr);
        time::sleep(Options::default().ping_every + Duration::from_millis(200)).await;
        proxy.faults.is_stalled.set(false);
        links.call(To::node("b"), SLOW, Vec::new, SOON).await.unwrap();
    });
}

#[test]
fn a_node_that_dies_during_a_response_fails_it_at_once() {
    everywhere(|_| async {
        let peer = TestNode::start("b", Options::default());
        let proxy = Proxy::start(peer.addr);
        let links = links_at(proxy.addr);
        links.meet("b", SOON).await.unwrap();
        proxy.faults.cut_after.set(Some(1 << 20));

        let size = (4_u64 << 20).to_le_bytes().to_vec();
        let begun = time::now();
        let error = links.call(To::node("b"), SIZED, || size, LONG).await.unwrap_err();
        assert!(matches!(error, LinkError::Lost { .. }), "{error}");
        assert!(!error.is_without_effect());
        assert!(time::now().since(begun) < LONG / 2, "it was waited for");

        // The node is there, so the next request finds it.
        until(|| links.peer("b").is_some_and(|info| info.is_up)).await;
        links.call(To::node("b"), ECHO, Vec::new, SOON).await.unwrap();
    });
}

#[test]
fn a_node_that_is_down_is_not_waited_for_and_returns_as_a_new_incarnation() {
    everywhere(|_| async {
        // A port of the kernel's choice could go to another test while the node is down.
        let addr = ([127, 0, 0, 1], m3_testing::own_port()).into();
        let peer = TestNode::start_at(addr, me("b", 7), "b", Options::default());
        let links = links_to(&[&peer]);
        let first = links.meet("b", SOON).await.unwrap();
        let ordinals = To::core("b", 0, first.incarnation);
        links.call(ordinals, ECHO, Vec::new, SOON).await.unwrap();
        peer.end().await;
        until(|| links.peer("b").is_some_and(|info| !info.is_up)).await;
        time::sleep(Duration::from_millis(300)).await;

        let begun = time::now();
        let error = links.call(ordinals, ECHO, Vec::new, LONG).await.unwrap_err();
        assert!(time::now().since(begun) < at_once(), "it was waited for");

        let LinkError::Down { since, down_for, .. } = &error else { panic!("{error}") };
        assert_eq!(Some(*since), links.peer("b").map(|info| info.since));
        assert!(*down_for >= Duration::from_millis(200), "{down_for:?}");
        assert!(error.to_string().contains("has been down for"), "{error}");
        assert!(error.is_without_effect());

        let peer = TestNode::start_at(
            addr,
            NodeIdentity { cores: 2, ..me("b", 8) },
            "b",
            Options::default(),
        );
        until(|| links.peer("b").is_some_and(|info| info.is_up)).await;

        let second = links.peer("b").unwrap();
        assert_eq!((second.incarnation, second.cores), (8, 2));
        let error = links.call(ordinals, ECHO, Vec::new, SOON).await.unwrap_err();
        assert_eq!(error.to_string(), "node b has been restarted");
        links.call(To::core("b", 0, 8), ECHO, Vec::new, SOON).await.unwrap();
        drop(peer);
    });
}

#[test]
fn nodes_that_are_not_the_ones_that_were_meant_are_named() {
    everywhere(|_| async {
        let other = NodeIdentity { cluster: "c2".into(), ..me("b", 3) };
        let any = "127.0.0.1:0".parse().unwrap();
        let foreign = TestNode::start_at(any, other, "b", Options::default());
        let error =
            links_to(&[&foreign]).call(To::node("b"), ECHO, Vec::new, SOON).await.unwrap_err();
        let text = "node a belongs to cluster c1, node b to cluster c2";
        assert!(error.to_string().ends_with(text), "{error}");
        assert!(foreign.server.counts().handshake_failures >= 1);

        let wrong = TestNode::start("x", Options::default());
        let error =
            links_at(wrong.addr).call(To::node("b"), ECHO, Vec::new, SOON).await.unwrap_err();
        let text = "the node at that address has the id x, not b";
        assert!(error.to_string().ends_with(text), "{error}");
    });
}

/// Sends what a client begins with, and returns the reply.
async fn knock(addr: std::net::SocketAddr, first: Vec<u8>) -> Option<Message> {
    let stream = TcpStream::connect(addr).await.unwrap();
    stream.write_all(first).await.0.unwrap();

    let mut incoming = Incoming::new();
    loop {
        if let Some(message) = incoming.next().unwrap() {
            return Some(message);
        }
        let (read, buffer) = stream.read(incoming.buffer()).await;
        incoming.put(buffer);
        if !matches!(read, Ok(1..)) {
            return None;
        }
    }
}

#[test]
fn a_release_without_a_common_version_gets_upgrade_advice() {
    everywhere(|_| async {
        let peer = TestNode::start("b", Options::default());
        let wanted = TargetCore::Any(0);
        for (versions, advice) in [
            (7..=8, "node z versions 7 to 8: upgrade one release at a time"),
            (1..=1, "upgrade all nodes through release 4205cfd, or stop all nodes"),
        ] {
            let hello = Hello { me: me("z", 5), versions, wanted, response_bytes_max: 1 };
            let mut outgoing = Outgoing::new();
            outgoing.push(Message::about(0, Kind::HELLO, hello.encode()));

            let mut first = Ticket(wanted).encode().to_vec();
            outgoing.fill(&mut first);
            let reply = timeout(SOON, knock(peer.addr, first)).await.unwrap().unwrap();
            assert_eq!(reply.kind, Kind::BYE);
            let text = String::from_utf8(reply.body).unwrap();
            assert!(text.contains(advice), "{text}");
        }

        // A browser is no node.
        let request = b"GET / HTTP/1.1\r\n\r\n".to_vec();
        assert_eq!(timeout(SOON, knock(peer.addr, request)).await.unwrap(), None);
        assert_eq!(peer.server.counts().handshake_failures, 3);
    });
}

/// Each changed byte ends the link, is counted, and never becomes a response.
#[test]
fn bits_that_are_flipped_on_the_way_are_noticed() {
    everywhere(|seed| async move {
        let mut random = Random::from_seed(seed);
        let peer = TestNode::start("b", Options::default());
        let proxy = Proxy::start(peer.addr);
        let links = links_at(proxy.addr);
        for round in 1..=8 {
            until(|| links.peer("b").is_some_and(|info| info.is_up)).await;
            proxy.faults.flip_after.set(Some(random.below(50_000_usize)));
            let body = vec![round; 50_000];
            let error = links.call(To::node("b"), ECHO, || body, LONG).await.unwrap_err();
            assert!(matches!(error, LinkError::Lost { .. }), "{error}");
            assert_eq!(links.counts().ended.broken, u64::from(round), "{error}");
        }

        assert_eq!(proxy.faults.flipped.get(), 8);
    });
}

#[test]
fn a_node_that_stalls_is_down_after_three_seconds() {
    everywhere(|_| async {
        let peer = TestNode::start("b", Options::default());
        let proxy = Proxy::start(peer.addr);
        let links = links_at(proxy.addr);
        links.meet("b", SOON).await.unwrap();

        // Pings keep an idle link up.
        time::sleep(Duration::from_secs(4)).await;
        assert_eq!(links.counts().ended, Default::default());
        proxy.faults.is_stalled.set(true);

        let begun = time::now();
        let error = links.call(To::node("b"), STUCK, Vec::new, LONG).await.unwrap_err();
        let took = time::now().since(begun);
        assert!(took > Duration::from_secs(1) && took < Duration::from_secs(20), "{took:?}");
        assert!(error.to_string().contains("nothing came from it for 3."), "{error}");
        assert_eq!(links.counts().ended.silent, 1);

        let begun = time::now();
        let error = links.call(To::node("b"), ECHO, Vec::new, LONG).await.unwrap_err();
        assert!(matches!(error, LinkError::Down { .. }), "{error}");
        assert!(time::now().since(begun) < at_once(), "it was waited for");

        // The other end closes its half as well.
        peer.until(|counts| counts.ended.silent >= 1 && counts.in_progress == 0).await;
        proxy.faults.is_stalled.set(false);
        until(|| links.peer("b").is_some_and(|info| info.is_up)).await;
    });
}

/// Something listens there, but it is no node.
#[test]
fn a_silent_port_does_not_block_the_client() {
    everywhere(|_| async {
        let any = "127.0.0.1:0".parse().unwrap();
        let listener = TcpListener::bind(any, net::Options::default()).unwrap();
        let links = links_at(listener.local_addr());
        let held = spawn_join(async move { listener.accept().await.unwrap() });
        let error = links.call(To::node("b"), ECHO, Vec::new, SOON).await.unwrap_err();
        assert!(error.to_string().contains("did not respond within 2.0 s"), "{error}");
        drop(held.await);
    });
}
