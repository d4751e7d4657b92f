//! What happens when a limit is reached.

use std::rc::Rc;
use std::time::Duration;

use m3_io::{spawn_join, time};

use super::LONG;
use super::harness::{ECHO, SIZED, SLOW, STUCK, TestNode, everywhere, links_to, until};
use crate::{LANES, LinkError, Options, To};

#[test]
fn requests_above_the_limits_wait() {
    everywhere(|_| async {
        let few = Options { requests_max: 5, window_bytes: 100_000, ..Options::default() };
        let peer = TestNode::start("b", few);
        let links = links_to(&[&peer]);

        // By number, by bytes, and one that is longer than the window and goes alone.
        for (count, bytes, at_once) in [(12, 10, 5), (12, 40_000, 2), (3, 150_000, 1)] {
            let requests: Vec<_> = (0..count)
                .map(|_| {
                    let links = Rc::clone(&links);
                    let body = vec![1; bytes];
                    spawn_join(async move { links.call(To::node("b"), SLOW, || body, LONG).await })
                })
                .collect();
            peer.until(|counts| counts.in_progress == at_once).await;
            time::sleep(Duration::from_millis(50)).await;

            // After a stall the first ones may have ended.
            assert!(peer.server.counts().in_progress <= at_once);
            let most = at_once * bytes + 300_000;
            assert!(peer.server.counts().held_bytes < most, "{:?}", peer.server.counts());

            for requests in requests {
                assert_eq!(requests.await.unwrap().len(), bytes);
            }
        }

        assert_eq!(peer.server.counts().ended, Default::default());
    });
}

#[test]
fn full_lanes_delay_no_other_lane() {
    everywhere(|_| async {
        let few = Options { requests_max: 2, window_bytes: 1000, ..Options::default() };

        // Full by number, and by a request that is longer than the window.
        for (bytes, at_once) in [(10, 2), (5000, 1)] {
            let peer = TestNode::start("b", few);
            let links = links_to(&[&peer]);
            for lane in (1..LANES).flat_map(|lane| [lane; 3]) {
                let links = Rc::clone(&links);
                let to = To { lane, ..To::node("b") };
                spawn_join(async move { links.call(to, STUCK, || vec![1; bytes], LONG).await });
            }
            peer.until(|counts| counts.in_progress == at_once * (LANES - 1)).await;

            let echo = links.call(To::node("b"), ECHO, || vec![7; bytes], LONG).await;
            assert_eq!(echo, Ok(vec![7; bytes]));
            links.set_nodes([].into());
        }
    });
}

/// Who waits for a place learns that the node has died, and that it was not sent.
#[test]
fn a_waiting_request_fails_when_the_link_ends() {
    everywhere(|_| async {
        let one = Options { requests_max: 1, ..Options::default() };
        let peer = TestNode::start("b", one);
        let links = links_to(&[&peer]);
        let call = |kind| {
            let links = Rc::clone(&links);
            spawn_join(async move { links.call(To::node("b"), kind, Vec::new, LONG).await })
        };
        let first = call(STUCK);
        peer.until(|counts| counts.in_progress == 1).await;

        let second = call(ECHO);
        time::sleep(Duration::from_millis(20)).await;
        links.set_nodes([].into());
        assert!(matches!(first.await, Err(LinkError::Lost { .. })));
        let error = second.await.unwrap_err();
        assert!(matches!(error, LinkError::Down { .. }), "{error}");
    });
}

#[test]
fn bodies_over_a_limit_are_rejected_with_the_limit() {
    everywhere(|_| async {
        let small = Options { request_bytes_max: 1000, ..Options::default() };
        let peer = TestNode::start("b", small);
        let links = links_to(&[&peer]);
        let error = links.call(To::node("b"), ECHO, || vec![0; 1001], LONG).await.unwrap_err();
        assert_eq!(
            error.to_string(),
            "a request of 1001 bytes is more than the 1000 that node b accepts"
        );

        let size = (300_u64 << 20).to_le_bytes().to_vec();
        let error = links.call(To::node("b"), SIZED, || size, LONG).await.unwrap_err();
        assert!(error.to_string().contains("the response has 314572800 bytes"), "{error}");
        assert!(matches!(error, LinkError::Rejected { code: crate::frame::TOO_LARGE, .. }));
        links.call(To::node("b"), ECHO, || vec![0; 1000], LONG).await.unwrap();
        until(|| links.counts().in_progress == 0).await;
    });
}
