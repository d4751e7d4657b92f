//! Reservations count until they are settled or dropped. A limit of 0 means no limit.

use super::{Budget, WAIT_MAX};
use crate::driver::Driver;
use crate::{runtime, time};

#[test]
fn reservations_are_within_the_limit_all_together() {
    let budget = Budget::reading(1000, || 400);
    let mut first = budget.reserve(500).expect("900 of 1000");
    assert!(budget.reserve(200).is_none(), "1100 of 1000");
    assert_eq!(budget.used(), 900, "what is rejected is not counted");
    assert!(first.extend(100) && !first.extend(1));
    assert!(budget.is_full());

    first.release(300);
    assert!(!budget.is_full());
    let second = budget.reserve(300);
    assert!(second.is_some() && !budget.has_room(1));
    drop((first, second));
    assert_eq!(budget.used(), 400);
}

#[test]
fn a_reservation_that_does_not_fit_takes_no_room_from_other_threads() {
    let budget = Budget::reading(1000, || 400);
    std::thread::scope(|scope| {
        let large = scope.spawn(|| (0..1_000_000).all(|_| budget.reserve(700).is_none()));
        while !large.is_finished() {
            assert!(!budget.is_full());
        }
        assert!(large.join().unwrap());
    });
}

#[test]
fn a_large_write_leaves_room_to_others() {
    let budget = Budget::reading(800, || 400);
    let mut large = budget.for_large_write();
    assert!(large.extend(300) && !large.extend(1));
    assert!(budget.reserve(100).is_some());
}

#[test]
fn only_a_budget_with_a_limit_becomes_full() {
    let budget = Budget::reading(1000, || 2000);
    assert!(budget.is_full() && budget.reserve(0).is_none());
    let none = Budget::reading(0, || 2000);
    assert!(!none.is_full() && none.has_room(u64::MAX));
    let mut reservation = none.reserve(1 << 40).expect("there is no limit");
    reservation.release(u64::MAX);
}

#[test]
fn a_write_waits_only_until_its_deadline_and_if_a_release_was_recent() {
    let budget = Budget::reading(1000, || 2000);
    let test = async {
        assert!(!budget.delay_write(time::now().plus(WAIT_MAX)).await, "there was no release");
        let until = time::now().plus(WAIT_MAX);
        drop(budget.announce_release());
        assert!(budget.delay_write(until).await);
        assert!(!budget.delay_write(time::now()).await, "its time is over");
        let of_a_later_write = time::now().plus(2 * WAIT_MAX);
        assert!(!budget.delay_write(of_a_later_write).await, "the release is long ago");
    };
    runtime::run_here(Driver::Epoll, test).unwrap();
    assert_eq!(budget.rejected_writes(), 3);
}

#[test]
fn resident_bytes_are_read_from_this_process() {
    let budget = Budget::new(1 << 50);
    assert!(budget.used() > 100_000, "a process takes more than that");
    assert!(!budget.is_full());
}

#[test]
fn the_resident_size_is_read_more_often_near_the_limit() {
    const GIB: u64 = 1 << 30;
    let fresh_ms = |budget: &Budget| budget.fresh_for().as_millis();
    assert_eq!(fresh_ms(&Budget::reading(1000 * GIB, || GIB)), 200);

    let budget = Budget::reading(5 * GIB, || GIB);
    assert_eq!(fresh_ms(&budget), 64);
    let _reservation = budget.reserve(4 * GIB).expect("it fits");
    assert_eq!(fresh_ms(&budget), 5);
}
