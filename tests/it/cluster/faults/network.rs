//! Network faults: partitions, delays, and corrupt frames.

use super::load::{Load, acks_of, assert_all_acked, latencies};
use super::proxy::{Corruption, DELAY, Route};
use super::rig::{ALL, Rig, others};
use super::rounds;
use crate::harness::wait_until;
use std::thread::sleep;
use std::time::{Duration, Instant};

const SILENT_LINKS: &str = "m3ring_links_ended_total{reason=\"silent\"}";
const BROKEN_LINKS: &str = "m3ring_links_ended_total{reason=\"broken\"}";

/// A partition around one node.
struct Partition<'a> {
    rig: &'a mut Rig,
    load: &'a Load,
    node: usize,
    way: Route,
    /// Whether a silence lasts until a node closes a link, which takes seconds.
    is_long: bool,
}

impl Partition<'_> {
    fn minority(&mut self) {
        self.rig.proxy.set_around(self.node, self.way);
        let parted = Instant::now();
        self.last(&others(self.node));
        assert_eq!(acks_of(self.node, &self.load.since(parted)), 0, "one node is no majority");
    }

    /// The node reaches both others, and these do not reach each other. So each has a majority.
    fn bridge(&mut self) {
        let [one, other] = others(self.node);
        self.rig.proxy.set_between(one, other, self.way);
        self.last(&ALL);
    }

    fn one_way(&mut self) {
        let is_outward = self.rig.random.below(2) == 0;
        for other in others(self.node) {
            let (from, to) = if is_outward { (self.node, other) } else { (other, self.node) };
            self.rig.proxy.set(from, to, self.way);
        }
        self.last(&others(self.node));
    }

    fn flapping(&mut self) {
        for way in [self.way, Route::Open].repeat(4) {
            self.rig.proxy.set_around(self.node, way);
            self.load.wait_for_acks(&others(self.node), 1 + self.rig.random.below(3));
        }
    }

    /// All six ways close one after the other, and open in another order.
    fn swizzle(&mut self) {
        for way in [self.way, Route::Open] {
            let mut left = ALL.map(|from| others(from).map(|to| (from, to))).concat();
            while !left.is_empty() {
                let (from, to) = left.swap_remove(self.rig.random.below(left.len()));
                self.rig.proxy.set(from, to, way);
                self.load.hurry();
                sleep(Duration::from_millis(self.rig.random.below(50)));
            }
        }
    }

    /// Keeps the partition until the nodes with a majority have shown that they take writes.
    fn last(&self, with_majority: &[usize]) {
        if self.is_long {
            let before = self.rig.total(SILENT_LINKS);
            wait_until("the silence is noticed", || {
                sleep(Duration::from_millis(200));
                self.rig.total(SILENT_LINKS) > before
            });
        }
        self.load.wait_for_acks(with_majority, 5);
    }
}

#[test]
#[ignore = "long"]
fn partitions_lose_nothing_and_replicas_converge() {
    let Some(mut rig) = Rig::start("partitions", 1) else { return };
    for round in 0..rounds(30) {
        let pass = round / 5;
        let shape = round % 5;
        let way = if pass % 2 == 0 { Route::Silent } else { Route::Refused };

        rig.round(|rig, load| {
            let node = rig.random.below(3);
            let mut partition = Partition { rig, load, node, way, is_long: pass % 6 == 0 };
            match shape {
                0 => partition.minority(),
                1 => partition.bridge(),
                2 => partition.one_way(),
                3 => partition.flapping(),
                _ => partition.swizzle(),
            }
            rig.proxy.set_all(Route::Open);
        });

        // In the other rounds the next partition meets replicas that may still differ.
        if round % 4 == 0 {
            rig.wait_until_equal();
        }
    }

    rig.finish("partitions");
}

/// Above TCP a lost packet is a late one, so that is what a loss of 5 % is here.
#[test]
#[ignore = "long"]
fn delayed_and_corrupt_frames_lose_nothing() {
    let Some(mut rig) = Rig::start("bad_network", 1) else { return };
    let mut lossy = Vec::new();
    let mut slow = Vec::new();
    let mut flips = 0.0;

    for _ in 0..rounds(10) {
        rig.round(|rig, load| {
            rig.proxy.set_all(Route::Late { percent: 100 });
            slow.extend(load.wait_for_acks(&ALL, 1));
            rig.proxy.set_all(Route::Late { percent: 5 });
            lossy.extend(load.wait_for_acks(&ALL, 5));
            rig.proxy.set_all(Route::Open);

            for corruption in [Corruption::FlippedBit, Corruption::Truncation].repeat(2) {
                load.hurry();
                rig.proxy.corrupt_next(corruption);
                flips += f64::from(corruption == Corruption::FlippedBit);
                wait_until("a frame is corrupted, and every flipped bit counted", || {
                    rig.proxy.has_corrupted() && rig.total(BROKEN_LINKS) >= flips
                });
            }
        });
        assert_eq!(rig.total(BROKEN_LINKS), flips);
    }

    assert_all_acked(&lossy);
    assert_all_acked(&slow);
    assert!(slow.iter().all(|one| one.took >= 2 * DELAY), "acknowledged without a second node");
    println!("writes at 5 % loss: {}; at {DELAY:?} delay: {}", latencies(&lossy), latencies(&slow));
    rig.finish(&format!("{flips} flipped bits, all counted, and as many truncations"));
}
