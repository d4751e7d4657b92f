//! Which cores count as stuck. `tests/sim/health.rs` has the health check of a whole node.

use std::sync::Arc;

use super::{Liveness, STUCK_AFTER_TICKS};
use crate::testing::{drivers, options};
use crate::{CoreId, runtime, spawn, yield_now};

#[test]
fn a_core_is_stuck_at_the_limit_however_many_others_tick() {
    let liveness = Liveness::new(32);
    let mut counts = [0; 31];
    for _ in 0..STUCK_AFTER_TICKS {
        assert_eq!(liveness.check(), Ok(()));
        for (core, count) in (0..).map(CoreId).zip(&mut counts) {
            *count = liveness.tick(core, *count);
        }
    }

    let text = "core 31 is stuck: its event loop has not run for 10 s (the limit is 10 s)";
    assert_eq!(liveness.check().unwrap_err().to_string(), text);
    assert_eq!(liveness.tick(CoreId(31), 0), STUCK_AFTER_TICKS);
    assert_eq!(liveness.check(), Ok(()));
}

#[test]
fn a_busy_core_is_alive_without_a_tick_of_its_own() {
    for report in drivers() {
        let busy = |core| async move {
            let liveness = Arc::new(Liveness::new(2));
            spawn(Arc::clone(&liveness).run(core));
            yield_now().await;

            // Core 1 ticks 100 times at once, which makes core 0 look stuck.
            (0..100).fold(0, |count, _| liveness.tick(CoreId(1), count));
            assert!(liveness.check().is_err());

            for _ in 0..1000 {
                yield_now().await;
            }
            assert_eq!(liveness.check(), Ok(()));
        };
        runtime::run_cores(options(&report, 1), move |core| Box::pin(busy(core))).unwrap();
    }
}
