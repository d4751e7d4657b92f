//! Links between nodes of one thread: over real sockets with each driver, and in simulated worlds.

mod failures;
mod harness;
mod limits;
mod proxy;
mod secured;

use std::rc::Rc;
use std::time::Duration;

use m3_io::spawn_join;
use m3_io::time::{self, timeout};
use m3_testing::Random;

use self::harness::{ECHO, SIZED, STUCK, TIME_LEFT, TestNode, everywhere, links_to, me};
use crate::{LinkError, Links, Options, To};

/// More than any of these requests needs.
const LONG: Duration = Duration::from_secs(60);

#[test]
fn concurrent_requests_get_their_own_responses() {
    everywhere(|seed| async move {
        let mut random = Random::from_seed(seed);
        let peer = TestNode::start("b", Options::default());
        let links = links_to(&[&peer]);
        let lengths = [0, 1, 1000, 36 << 10, 300 << 10, 1 << 20];

        let requests: Vec<_> = (0..200_u64)
            .map(|number| {
                let length = random.of(&lengths);
                let core = random.of(&[None, Some(0)]);
                let links = Rc::clone(&links);
                spawn_join(async move {
                    let body = vec![number as u8; length];
                    let to = To { core, ..To::node("b") };
                    let response = links.call(to, ECHO, || body.clone(), LONG).await.unwrap();
                    assert!(response == body, "request {number} has another response");
                })
            })
            .collect();

        for requests in requests {
            requests.await;
        }

        let ours = links.counts();
        let theirs = peer.server.counts();
        assert_eq!((ours.requests, ours.responses, ours.in_progress), (200, 200, 0));
        assert_eq!((theirs.requests, theirs.in_progress, theirs.up), (200, 0, 2));
        assert!(ours.held_bytes < 1 << 20, "{} bytes are held", ours.held_bytes);
    });
}

#[test]
fn a_quick_response_overtakes_slow_ones() {
    everywhere(|_| async {
        let peer = TestNode::start("b", Options::default());
        let links = links_to(&[&peer]);
        let slow = Rc::clone(&links);
        let slow = spawn_join(async move {
            slow.call(To::node("b"), STUCK, Vec::new, Duration::from_secs(2)).await
        });
        peer.until(|counts| counts.in_progress == 1).await;
        links.call(To::node("b"), ECHO, || b"quick".into(), LONG).await.unwrap();
        assert!(!slow.is_finished());
        assert!(matches!(slow.await, Err(LinkError::Timeout { .. })));
    });
}

/// A frame has at most 16 MiB.
#[test]
fn bodies_longer_than_a_frame_pass_both_ways() {
    everywhere(|_| async {
        let peer = TestNode::start("b", Options::default());
        let links = links_to(&[&peer]);
        // 251 is prime, so that no two parts of a body are the same.
        let body = (0..251).collect::<Vec<u8>>().repeat((20 << 20) / 251);
        let response = links.call(To::node("b"), ECHO, || body.clone(), LONG).await.unwrap();
        assert!(response == body, "it was changed on the way");
    });
}

#[test]
fn a_large_response_does_not_delay_acknowledgments() {
    everywhere(|_| async {
        let peer = TestNode::start("b", Options::default());
        let links = links_to(&[&peer]);
        links.call(To { core: Some(0), ..To::node("b") }, ECHO, Vec::new, LONG).await.unwrap();

        let large = Rc::clone(&links);
        let size = (128_u64 << 20).to_le_bytes().to_vec();
        let large =
            spawn_join(
                async move { large.call(To::node("b"), SIZED, || size, LONG).await.unwrap() },
            );
        peer.until(|counts| counts.held_bytes > 64 << 20).await;

        for _ in 0..3 {
            let to = To { core: Some(0), ..To::node("b") };
            links.call(to, ECHO, || vec![1; 1000], LONG).await.unwrap();
        }

        assert!(!large.is_finished(), "the acknowledgements waited for it");
        assert_eq!(large.await.len(), 128 << 20);
    });
}

#[test]
fn canceling_a_request_ends_its_work_on_the_server() {
    everywhere(|_| async {
        let peer = TestNode::start("b", Options::default());
        let links = links_to(&[&peer]);
        let call = links.call(To::node("b"), STUCK, || vec![0; 100_000], LONG);
        let begun = peer.until(|counts| counts.in_progress == 1);
        // Dropping the request cancels it.
        assert!(matches!(m3_io::race(call, begun).await, m3_io::Either::Right(())));

        peer.until(|counts| counts.in_progress == 0 && counts.canceled == 1).await;
        assert_eq!(peer.canceled.get(), 1, "the handler was not canceled");
        harness::until(|| links.counts().in_progress == 0).await;
        assert_eq!(links.counts().canceled, 1);
    });
}

#[test]
fn the_timeout_is_sent_with_a_request() {
    everywhere(|_| async {
        let peer = TestNode::start("b", Options::default());
        let links = links_to(&[&peer]);
        let time = Duration::from_secs(40);
        let response = links.call(To::node("b"), TIME_LEFT, Vec::new, time).await.unwrap();
        let left = Duration::from_millis(u64::from_le_bytes(response.try_into().unwrap()));
        assert!(left <= time && left > Duration::from_secs(10), "{left:?}");

        let begun = time::now();
        let short = Duration::from_millis(300);
        let error = links.call(To::node("b"), STUCK, Vec::new, short).await.unwrap_err();
        assert!(time::now().since(begun) >= short);
        assert_eq!(error.to_string(), "node b did not respond within 0.3 s");
        assert!(!error.is_without_effect());
        peer.until(|counts| counts.in_progress == 0).await;
    });
}

#[test]
fn the_identity_of_a_node_is_known_once_it_was_reached() {
    everywhere(|_| async {
        let peer = TestNode::start("b", Options::default());
        let links = links_to(&[&peer]);
        assert_eq!(links.peer("b"), None);
        let info = links.meet("b", LONG).await.unwrap();
        assert_eq!((info.incarnation, info.cores, info.is_up), (peer.incarnation, 1, true));
        assert_eq!(links.peer("b"), Some(info));

        let error = links.call(To::node("c"), ECHO, Vec::new, LONG).await.unwrap_err();
        assert_eq!(error.to_string(), "no node has the name c");
        let error = links.meet("c", LONG).await.unwrap_err();
        assert_eq!(error.to_string(), "no node has the name c");
    });
}

/// Links end with those who have them, and not only when somebody notices the silence.
#[test]
fn links_that_are_not_wanted_any_more_end() {
    everywhere(|_| async {
        let peer = TestNode::start("b", Options::default());
        let links = links_to(&[&peer]);
        links.meet("b", LONG).await.unwrap();
        peer.until(|counts| counts.up == 1).await;
        links.set_nodes([].into());

        let gone = peer.until(|counts| counts.up == 0 && counts.ended.dismissed == 1);
        timeout(harness::at_once(), gone).await.unwrap();

        let error = links.call(To::node("b"), ECHO, Vec::new, LONG).await.unwrap_err();
        assert!(matches!(error, LinkError::Unknown { .. }));
        links.set_nodes(harness::nodes(&[&peer]));
        links.meet("b", LONG).await.unwrap();
        drop(links);

        let gone = peer.until(|counts| counts.up == 0 && counts.ended.dismissed == 2);
        timeout(harness::at_once(), gone).await.unwrap();
    });
}

/// A stop lets requests in progress end, and tells a client that the node stops.
#[test]
fn a_node_that_stops_finishes_what_it_has_begun() {
    everywhere(|_| async {
        let peer = TestNode::start("b", Options::default());
        let links = links_to(&[&peer]);
        let client = Rc::clone(&links);
        let body = vec![5; 1000];
        let requests =
            spawn_join(
                async move { client.call(To::node("b"), harness::SLOW, || body, LONG).await },
            );
        peer.until(|counts| counts.in_progress == 1).await;
        peer.stop.close();

        let error = loop {
            if let Err(error) = links.call(To::node("b"), ECHO, Vec::new, LONG).await {
                break error;
            }
        };
        assert!(error.to_string().contains("node b stops"), "{error}");
        assert!(error.is_without_effect());
        assert_eq!(requests.await.unwrap(), vec![5; 1000]);
        harness::until(|| links.peer("b").is_some_and(|info| !info.is_up)).await;
    });
}

/// A request that nobody responds to is not waited for.
#[test]
fn a_dropped_or_rejected_request_fails_with_the_reason() {
    everywhere(|_| async {
        let peer = TestNode::start("b", Options::default());
        let links = links_to(&[&peer]);
        let error = links.call(To::node("b"), harness::DROPPED, Vec::new, LONG).await.unwrap_err();
        assert!(error.to_string().contains("dropped without a response"), "{error}");
        let error = links.call(To::node("b"), harness::REJECTED, Vec::new, LONG).await.unwrap_err();
        assert_eq!(error.to_string(), "node b rejected the request: no kind 99");
        assert_eq!(links.counts().rejected, 2);
    });
}

/// Each core has its own links, and all come in by one port.
#[test]
fn a_connection_is_handed_to_the_core_that_is_wanted() {
    everywhere(|_| async {
        let cores = harness::Cores::start("b", 3);
        let links = Links::new(me("a", 1), Options::default());
        links.set_nodes([("b".into(), cores.addr.to_string())].into());
        for core in [1, 0, 2, 1] {
            let to = To { core: Some(core), ..To::node("b") };
            let response = links.call(to, ECHO, Vec::new, LONG).await.unwrap();
            assert_eq!(response, [core as u8]);
        }

        let to = To { core: Some(3), ..To::node("b") };
        let error = links.call(to, ECHO, Vec::new, LONG).await.unwrap_err();
        assert!(error.to_string().contains("node b has 3 cores and no core 3"), "{error}");
        assert_eq!(cores.handed(), 2);
    });
}
