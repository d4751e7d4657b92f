//! Which replicas are avoided, and for how long.

use super::*;

fn at_ms(ms: u64) -> Monotonic {
    Monotonic(ms * 1_000_000)
}

fn is_avoided(health: &Health, node: &str, now: Monotonic) -> bool {
    health.with_penalty(now, |penalty| penalty.is_some_and(|of| of(node, node) > 0))
}

#[test]
fn writes_are_slow_only_in_comparison() {
    let slow_of = |all_ms: &[u64]| {
        let health = Health::default();
        for (node, ms) in ["a", "b", "c"].into_iter().zip(all_ms) {
            let write_latency = Some(Duration::from_millis(*ms));
            health.set_report(
                &node.into(),
                1,
                &HealthReport { write_latency, ..Default::default() },
            );
        }
        String::from_iter(health.problems(at_ms(0)).into_keys())
    };

    assert_eq!(slow_of(&[2, 300, 3]), "b");
    assert_eq!(slow_of(&[2, 300]), "b");
    assert_eq!(slow_of(&[200, 300, 900]), "");
    assert_eq!(slow_of(&[1, 1, 40]), "");
    assert_eq!(slow_of(&[900]), "");
}

#[test]
fn one_pause_is_no_slow_disk_but_a_hung_write_is() {
    let writes = WriteLatency::default();
    assert_eq!(writes.recent(at_ms(1)), None);
    for (begun_ms, took_ms) in [(10, 3), (20, 2), (30, 4), (40, 900)] {
        assert!(writes.begin(at_ms(begun_ms)) && !writes.begin(at_ms(begun_ms)));
        writes.end(at_ms(begun_ms + took_ms));
    }
    assert_eq!(writes.recent(at_ms(1000)), Some(Duration::from_millis(3)));
    assert_eq!(writes.recent(at_ms(60_000)), None);

    assert!(writes.begin(at_ms(60_000)));
    assert_eq!(writes.recent(at_ms(63_000)), Some(Duration::from_secs(3)));
}

#[test]
fn one_quick_write_is_no_recovery_but_two_are() {
    let writes = WriteLatency::default();
    let write = |begun_ms, took_ms| {
        assert!(writes.begin(at_ms(begun_ms)));
        writes.end(at_ms(begun_ms + took_ms));
        writes.recent(at_ms(begun_ms + took_ms))
    };
    for begun_ms in [1000, 2000, 3000, 4000] {
        write(begun_ms, 900);
    }

    assert_eq!(write(5000, 2), Some(Duration::from_millis(900)));
    assert_eq!(write(6000, 3), Some(Duration::from_millis(3)));
}

#[test]
fn a_replica_that_stays_late_is_tried_ever_less_often() {
    let health = Health::default();
    let node = Arc::from("c");
    health.set_report(&node, 1, &HealthReport::default());

    let mut tried_s = Vec::new();
    for second in 0..80 {
        let now = at_ms(1000 * second);
        if !is_avoided(&health, "c", now) {
            tried_s.push(second);
            (0..10).for_each(|_| health.avoid(&node, &ReadFault::Late, now));
        }
        assert_eq!(health.problems(now).contains_key("c"), second >= 10);
    }
    assert_eq!(tried_s, [0, 2, 10, 40, 70]);

    health.set_report(&node, 2, &HealthReport::default());
    assert!(!is_avoided(&health, "c", at_ms(80_000)), "it has restarted");
}
