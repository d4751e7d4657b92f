//! Which replicas are avoided, and for how long.

use super::*;

fn at_ms(ms: u64) -> Monotonic {
    Monotonic(ms * 1_000_000)
}

fn is_avoided(health: &Health, node: &str, now: Monotonic) -> bool {
    health.with_penalty(now, |penalty| penalty.is_some_and(|of| of(node, node) > 0))
}

/// Reports the write latencies `all_ms` of the nodes a, b and so on to node a. Returns the names of
/// the nodes for which node a then reports a problem, such as `"bc"`.
fn report_writes(health: &Health, all_ms: &[u64], now: Monotonic) -> String {
    for (node, ms) in ('a'..).zip(all_ms) {
        let write_latency = Some(Duration::from_millis(*ms));
        let report = HealthReport { write_latency, ..Default::default() };
        let from = Reporter { node: &node.to_string().into(), incarnation: 1, is_own: node == 'a' };
        health.set_report(&from, &report, now);
    }
    String::from_iter(health.problems(now).into_keys())
}

#[test]
fn writes_are_slow_only_in_comparison() {
    let slow_of = |all_ms: &[u64]| {
        let health = Health::default();
        report_writes(&health, all_ms, at_ms(0));
        report_writes(&health, all_ms, at_ms(5000))
    };

    assert_eq!(slow_of(&[2, 300, 3]), "b");
    assert_eq!(slow_of(&[2, 300]), "b");
    assert_eq!(slow_of(&[200, 300, 900]), "");
    assert_eq!(slow_of(&[1, 1, 40]), "");
    assert_eq!(slow_of(&[900]), "");
    assert_eq!(slow_of(&[300, 2, 3]), "a");
    assert_eq!(slow_of(&[2, 300, 3, 400, 2]), "bd");
    assert_eq!(slow_of(&[100, 300, 3, 2, 2]), "a", "the own disk is no better than that of b");
}

#[test]
fn nodes_that_share_a_busy_disk_do_not_blame_each_other() {
    let health = Health::default();
    let report = |all_ms: &[u64], second: u64| report_writes(&health, all_ms, at_ms(second * 1000));

    // One node reports a stall two heartbeats before the others.
    assert_eq!(report(&[5, 5, 5], 0), "");
    assert_eq!(report(&[5, 2000, 5], 2), "");
    assert_eq!(report(&[5, 4000, 5], 4), "");
    assert_eq!(report(&[4000, 6000, 4000], 6), "");

    // Then the nodes take turns at having the highest latency.
    for second in (8..120).step_by(2) {
        let mut all_ms = [20; 3];
        all_ms[second as usize / 8 % 3] = 400;
        assert_eq!(report(&all_ms, second), "", "after {second} s");
    }

    let mut named = (120..160).step_by(2).map(|second| report(&[20, 20, 400], second));
    assert_eq!(named.find(|nodes| !nodes.is_empty()).as_deref(), Some("c"));
    assert!(is_avoided(&health, "c", at_ms(160_000)));
}

#[test]
fn a_node_reports_no_latency_for_its_first_writes() {
    let writes = WriteLatency::default();
    let reported = [1000, 2000, 3000].map(|begun_ms| {
        assert!(writes.begin(at_ms(begun_ms)));
        writes.end(at_ms(begun_ms + 300));
        writes.recent(at_ms(begun_ms + 300))
    });
    assert_eq!(reported, [None, None, Some(Duration::from_millis(300))]);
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
    let from = Reporter { node: &node, incarnation: 1, is_own: false };
    health.set_report(&from, &HealthReport::default(), at_ms(0));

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

    health.set_report(&Reporter { incarnation: 2, ..from }, &HealthReport::default(), at_ms(0));
    assert!(!is_avoided(&health, "c", at_ms(80_000)), "it has restarted");
}
