//! A waiter resumes when the epoch's last holder is dropped, and not before.

use super::Epoch;
use crate::testing::on_each;
use crate::{Either, race, spawn, spawn_join, yield_now};
use std::cell::Cell;
use std::rc::Rc;

#[test]
fn an_epoch_drains_when_its_last_holder_drops() {
    on_each(|_| async {
        let mut epoch = Epoch::default();
        let holders = [epoch.clone(), epoch.clone()];
        let drained = epoch.end();
        let later = epoch.clone();
        assert!(!later.is(&holders[0]) && later.is(&epoch));

        let count = Rc::new(Cell::new(2));
        let left = Rc::clone(&count);
        spawn(async move {
            for holder in holders {
                yield_now().await;
                left.set(left.get() - 1);
                drop(holder);
            }
        });

        // Several may wait.
        let other = spawn_join(drained.clone());
        drained.await;
        assert_eq!(count.get(), 0);
        other.await;
    });
}

#[test]
fn nobody_waits_for_an_epoch_without_holders_or_for_later_ones() {
    on_each(|_| async {
        let mut epoch = Epoch::default();
        let drained = epoch.end();
        let _later = epoch.clone();
        assert!(drained.is_over());
        drained.await;
        let second = epoch.end();
        assert!(matches!(race(second, yield_now()).await, Either::Right(())));
    });
}

#[test]
#[allow(clippy::disallowed_methods, reason = "another core would be a thread as well")]
fn another_thread_may_be_the_last_holder() {
    on_each(|_| async {
        for _ in 0..100 {
            let mut epoch = Epoch::default();
            let holder = epoch.clone();
            let thread = std::thread::spawn(move || drop(holder));
            epoch.end().await;
            thread.join().expect("it only drops");
        }
    });
}
