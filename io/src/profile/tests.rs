//! A profile of threads that are known to work.

use super::{Profile, ProfileError, take};
use crate::testing::on_each;
use std::hint::black_box;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

static IS_DONE: AtomicBool = AtomicBool::new(false);

#[inline(never)]
fn burn_cpu(depth: u32) -> u64 {
    if depth > 0 {
        return black_box(burn_cpu(depth - 1)) + 1;
    }
    let mut sum = 0_u64;
    while !IS_DONE.load(Ordering::Relaxed) {
        sum = black_box(sum.wrapping_mul(31).wrapping_add(7));
    }
    sum
}

fn is_in(profile: &Profile, place: usize, name: &str) -> bool {
    profile.places[place].functions.iter().any(|function| function.name.contains(name))
}

/// How often a stack was seen with the function `name`, and whether that was called by itself
/// there. Not optimised, it calls others for every step of its loop.
fn seen(profile: &Profile, name: &str) -> (u64, bool) {
    profile.stacks.iter().fold((0, false), |(sum, is_called), (stack, count)| {
        match stack.iter().filter(|place| is_in(profile, **place, name)).count() {
            0 => (sum, is_called),
            calls => (sum + count, is_called || calls > 1),
        }
    })
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the busy thread is none of a core's")]
fn a_busy_thread_is_seen_with_its_callers() {
    on_each(|_| async {
        IS_DONE.store(false, Ordering::Relaxed);
        let busy = std::thread::spawn(|| burn_cpu(3));
        let first = crate::spawn_join(take(Duration::from_millis(700)));
        crate::yield_now().await;
        assert!(matches!(take(Duration::ZERO).await, Err(ProfileError::Busy)));

        let profile = first.await.unwrap();
        IS_DONE.store(true, Ordering::Relaxed);
        busy.join().unwrap();

        let (count, is_called) = seen(&profile, "burn_cpu");
        assert!(count >= 5 && is_called, "{count} of {:?}", profile.stacks);
        let line = |place: &super::CodeLocation| {
            place.functions.iter().any(|f| f.file.ends_with("tests.rs"))
        };
        assert!(profile.places.iter().any(line), "files and lines are known");

        // It can be repeated, and late signals of the first do no harm.
        let idle = take(Duration::from_millis(50)).await.unwrap();
        assert_eq!(seen(&idle, "burn_cpu").0, 0);
    });
}
