//! Reads that take a given time, on the simulated clock.
#![cfg(debug_assertions)]

use super::*;
use m3_io::sim::World;
use m3_io::{JoinHandle, spawn_join};
use std::rc::Rc;

const TIMEOUT: Duration = Duration::from_secs(30);
const SLOTS: usize = 4;

fn simulate(running_max: usize, may_block: bool, test: impl AsyncFnOnce(Rc<Admission>) + 'static) {
    let world = World::new(0);
    world.enter(|| {
        let delay = Duration::from_secs(1);
        let limits = AdmissionLimits { running_max, delay, has_shards: true, may_block };
        let admission = Rc::new(Admission::new(limits, QueryTurns::default()));
        let tested = spawn_join(async move { test(admission).await });
        world.run(|| !tested.is_finished());
    });
}

/// Starts a read that takes `cost_ms`. Returns after how long it is completed or rejected.
fn read(admission: &Rc<Admission>, client: u64, cost_ms: u64) -> JoinHandle<Result<u128, u128>> {
    let admission = Rc::clone(admission);
    spawn_join(async move {
        let begun = time::now();
        let took_ms = || time::now().since(begun).as_millis();
        let work = async || {
            time::sleep(Duration::from_millis(cost_ms)).await;
            Ok(took_ms())
        };

        let mut ticket = admission.enter(client, Fingerprint(cost_ms));
        if ticket.deserves_trial()
            && let Some(result) = ticket.run_trial(pin!(work()), TIMEOUT).await
        {
            return result;
        }
        ticket.wait(TIMEOUT).await.map_err(|_| took_ms())?;
        ticket.run(pin!(work())).await
    })
}

#[test]
fn a_burst_is_served_whole() {
    simulate(SLOTS, false, async |admission| {
        for one in Vec::from_iter((0..400).map(|_| read(&admission, 1, 100))) {
            assert!(one.await.is_ok_and(|ms| ms < 10_100));
        }
        assert!(admission.clients.borrow().is_empty());
    });
}

#[test]
fn a_dashboard_whose_queries_arrive_within_seconds_is_served_whole() {
    simulate(16, false, async |admission| {
        let mut reads = Vec::new();
        for _ in 0..70 {
            reads.push(read(&admission, 1, 2000));
            time::sleep(Duration::from_millis(40)).await;
        }
        for one in reads {
            assert!(one.await.is_ok());
        }
    });
}

#[test]
fn lasting_overload_is_rejected_at_once_and_the_rest_is_served_soon() {
    simulate(SLOTS, false, async |admission| {
        // The capacity is 40 reads a second, and 125 are sent for 20 seconds.
        let mut reads = Vec::new();
        for _ in 0..2500 {
            reads.push(read(&admission, 1, 100));
            time::sleep(Duration::from_millis(8)).await;
        }

        let mut served = 0;
        for one in reads.split_off(1250) {
            let result = one.await;
            assert!(matches!(result, Ok(..1200) | Err(0)), "{result:?}");
            served += u32::from(result.is_ok());
        }
        assert!((390..=410).contains(&served), "{served}");
    });
}

#[test]
fn expensive_reads_delay_neither_another_client_nor_a_cheap_read() {
    simulate(SLOTS, false, async |admission| {
        let _flood = Vec::from_iter((0..100).map(|_| read(&admission, 1, 20_000)));
        time::sleep(Duration::from_secs(5)).await;

        assert_eq!(read(&admission, 1, 20_000).await, Err(0));
        assert_eq!(read(&admission, 1, 10).await, Ok(10));
        assert_eq!(read(&admission, 1, 900).await, Err(TRIAL.as_millis()));
        assert_eq!(read(&admission, 2, 20_000).await, Ok(20_000));
    });
}

#[test]
fn reads_that_leave_the_core_idle_make_room_for_others() {
    simulate(SLOTS, true, async |admission| {
        for one in Vec::from_iter((0..3 * SLOTS).map(|_| read(&admission, 1, 20_000))) {
            assert!(one.await.is_ok_and(|ms| ms < 22_100));
        }
    });
}

#[test]
fn fewer_slow_reads_run_at_once_while_others_are_rejected() {
    simulate(16, false, async |admission| {
        let running_after = async |cost_ms| {
            for _ in 0..2000 {
                read(&admission, 1, cost_ms);
                time::sleep(Duration::from_millis(10)).await;
            }
            admission.change(1, |client, _| client.running.len())
        };

        assert_eq!(running_after(3000).await, SLOTS_MIN);
        assert_eq!(running_after(600).await, 16);
    });
}
