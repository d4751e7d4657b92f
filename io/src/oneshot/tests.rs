//! Replies, and channels with a dropped end.

use super::*;
use crate::testing::on_each;
use crate::{spawn, yield_now};

#[test]
fn a_reply_arrives_before_or_after_the_wait_begins() {
    on_each(|_| async {
        let (to, reply) = oneshot();
        to.send(1);
        assert_eq!(reply.await, Ok(1));

        let (to, reply) = oneshot();
        spawn(async move {
            yield_now().await;
            to.send(2);
        });
        assert_eq!(reply.await, Ok(2));
    });
}

#[test]
fn each_end_notices_when_the_other_is_dropped() {
    on_each(|_| async {
        let (to, reply) = oneshot::<u32>();
        drop(to);
        assert_eq!(reply.await, Err(Gone));

        let (to, reply) = oneshot::<u32>();
        spawn(async move {
            yield_now().await;
            drop(to);
        });
        assert_eq!(reply.await, Err(Gone));

        let (to, reply) = oneshot::<u32>();
        assert!(!to.is_abandoned());
        drop(reply);
        assert!(to.is_abandoned());
        to.send(1);
    });
}

#[test]
fn a_reply_is_taken_once() {
    let (to, mut reply) = oneshot();
    assert_eq!(reply.try_take(), Ok(None));
    to.send(7);
    assert_eq!(reply.try_take(), Ok(Some(7)));
    assert_eq!(reply.try_take(), Err(Gone));
}

#[test]
fn only_the_last_of_several_replies_wakes_the_task() {
    // This runs as a spawned task, so that its polls count its wakeups. The runtime's root future
    // would be polled in every iteration of the event loop.
    let count = async || {
        let (mut senders, replies): (Vec<_>, Vec<_>) = (0..4).map(|_| oneshot()).unzip();
        senders.remove(0).send(0);
        spawn(async move {
            for (value, sender) in (1..).zip(senders) {
                yield_now().await;
                if value != 2 {
                    sender.send(value);
                }
            }
        });

        let mut polls = 0;
        let mut settled = Box::pin(all_arrived(&replies));
        let counted = std::future::poll_fn(|cx| {
            polls += 1;
            settled.as_mut().poll(cx)
        });
        counted.await;
        drop(settled);

        let values = Vec::from_iter(replies.into_iter().map(|mut reply| reply.try_take()));
        assert_eq!(values, [Ok(Some(0)), Ok(Some(1)), Err(Gone), Ok(Some(3))]);
        assert_eq!(polls, 2);
    };
    on_each(move |_| async move { crate::spawn_join(count()).await });
}
