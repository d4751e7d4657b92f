//! Changes of leader.

use super::*;

/// Simulates another node taking over the group before evaluation number `turn`. Returns the
/// restored state, and the numbers of the missed evaluations that the node has backfilled.
fn take_over(world: &World, keys: &str, turn: i64) -> (GroupState, Vec<i64>) {
    let group = group(keys);
    let restored = block_on(group.restore(at(&group, turn), world)).unwrap();
    assert!(restored.missed_ms.iter().all(|&ms| block_on(group.fill(ms, world))));
    (group, restored.missed_ms.iter().map(|ms| (ms - START_MS) / MINUTE).collect())
}

const SERIES: [&str; 3] =
    ["x{i='a'} 1+1x9", "x{i='b'} 1 2 3 0 0 0 0 0 9 9", "x{i='c'} 0 0 0 4 5 0 7 8 0 0"];
const RULES: &str = "rules: [{record: a, expr: x > 0}, {alert: A, expr: a, for: 2m}, \
    {record: b, expr: 'a{i=\"a\"}'}, {record: b, expr: 'a{i!=\"a\"}'}, {record: c, expr: b * 2}]";

/// Interrupts each of several evaluations at each await point, continues with the group that
/// `resume` returns, and compares the recorded series with those of an uninterrupted run.
fn compare_interrupted(keys: &str, resume: impl Fn(&World, GroupState, i64) -> GroupState) {
    let recorded = |world: &World| {
        ["a", "b", "c", "timestamp(c)"].map(|expr| world.values(expr, &group(keys), 0..8))
    };
    let reference = World::new(&SERIES);
    reference.run(&group(keys), 0..8);
    let expected = recorded(&reference);

    for turn in 2..6 {
        for polls in 0.. {
            let world = World::new(&SERIES);
            let old = group(keys);
            world.run(&old, 0..turn);
            let has_ended =
                interrupt(old.evaluate(at(&old, turn), &world), polls, || drop(old.status()));
            world.memory.take_notifications();

            let new = resume(&world, old, turn + 1);
            let sent = world.run(&new, turn + 1..8);
            let case = format!("turn {turn} after {polls} polls: {sent}");
            assert_eq!(recorded(&world), expected, "{case}");
            assert!((turn + 1..8).all(|turn| sent.contains(&format!("{turn}+Aa"))), "{case}");
            assert!(!sent.contains("-Aa") && !sent.contains("7+Ab"), "{case}");
            assert_eq!(
                world.values("ALERTS{i='a',alertstate='pending'}", &new, turn + 1..turn + 2),
                "_",
                "{case}"
            );
            if has_ended {
                break;
            }
        }
    }
}

#[test]
fn turns_that_were_recorded_under_another_name_are_not_filled() {
    let keys = "rules: [{record: a, expr: x}]";
    let world = World::new(&["x 1x20"]);
    let renamed = state_of(&parse(keys), "other", Labels::default(), Settings::default());
    world.run(&group(keys), 0..2);
    world.run(&renamed, 2..8);

    let (back, filled) = take_over(&world, keys, 8);
    assert!(filled.is_empty(), "{filled:?}");
    world.run(&back, 8..10);
    assert_eq!(take_over(&world, keys, 11).1, [10]);
}

#[test]
fn a_leader_may_die_at_any_point_of_a_turn() {
    for keys in [RULES, &format!("eval_offset: 5s, {RULES}")] {
        compare_interrupted(keys, |world, _, turn| take_over(world, keys, turn).0);
    }
}

#[test]
fn a_turn_may_be_dropped_at_any_point() {
    compare_interrupted(RULES, |world, group, turn| {
        assert!(block_on(group.fill(at(&group, turn - 1), world)));
        group
    });
}

#[test]
fn a_restored_alert_is_sent_as_before() {
    let keys = "rules: [{alert: 'A (b)', expr: x, for: 90s, labels: {l: '{{ $labels.i }}'}, annotations: {v: '{{ $value }}'}}]";
    let world = World::new(&["x{i='a'} 1+1x5"]);
    let old = group(keys);
    world.run(&old, 0..5);
    block_on(old.resend(at(&old, 30), &world));
    let mut expected = world.memory.take_notifications();
    expected[0].next_turn_ms = 0;

    let (new, _) = take_over(&world, keys, 30);
    block_on(new.resend(at(&new, 30), &world));
    assert_eq!(expected[0].annotations["v"], "5");
    assert_eq!(world.memory.take_notifications(), expected);
    assert_eq!(new.status().rules[0].alerts(), old.status().rules[0].alerts());
    assert_eq!(states(&take_over(&world, keys, 65).0), []);
}

#[test]
fn a_gap_delays_pending_alerts() {
    let keys = "rules: [{alert: A, expr: x, for: 10m}]";
    for (turn, first) in [(3, "10+A"), (4, "10+A"), (20, "26+A")] {
        let world = World::new(&["x 1x30"]);
        world.run(&group(keys), 0..3);
        assert!(world.run(&take_over(&world, keys, turn).0, turn..30).starts_with(first));
    }
}

#[test]
fn resolved_alerts_stay_resolved() {
    let keys = "rules: [{alert: A, expr: x > 0}]";
    for turn in [1, 4, 5, 20] {
        let world = World::new(&["x 1 0x50"]);
        world.run(&group(keys), 0..1);
        assert_eq!(
            world.run(&take_over(&world, keys, turn).0, turn..turn + 1),
            format!("{turn}-A")
        );
        for later in [1, 20] {
            assert_eq!(states(&take_over(&world, keys, turn + later).0), [], "{turn} {later}");
        }
    }
}

#[test]
fn an_alert_that_fired_earlier_is_restored_as_pending() {
    let keys = "rules: [{alert: A, expr: x > 0, for: 2m}]";
    let world = World::new(&["x 1 1 1 0 1 1"]);
    world.run(&group(keys), 0..5);
    assert_eq!(states(&take_over(&world, keys, 5).0), [AlertState::Pending]);
}

#[test]
fn keep_firing_for_begins_anew() {
    let keys = "eval_offset: 0s, rules: [{alert: A, expr: x > 0, keep_firing_for: 2m}]";
    let world = World::new(&["x 1 0x9"]);
    world.run(&group(keys), 0..3);
    assert_eq!(world.run(&take_over(&world, keys, 3).0, 3..6), "3+A 4+A 5-A");
}

#[test]
fn an_alert_is_resolved_after_late_samples_disprove_it() {
    let keys = "rules: [{alert: A, expr: absent(x)}]";
    let world = World::default();
    world.run(&group(keys), 0..2);
    world.load("x 1x3");
    assert_eq!(world.run(&take_over(&world, keys, 2).0, 2..3), "2-A");
}

#[test]
fn an_alert_keeps_firing_when_its_grid_changes() {
    let world = World::new(&["x 1x9"]);
    world.run(&group("rules: [{alert: A, expr: x}]"), 0..2);
    let (new, _) = take_over(
        &world,
        "interval: 17s, query_offset: 2m, rules: [{alert: A, expr: x, for: 1h}]",
        3,
    );
    assert_eq!(world.run(&new, 3..4), "3+A");
}

#[test]
fn rules_of_the_same_name_keep_to_their_own() {
    for offset in ["", "eval_offset: 0s,"] {
        let world = World::new(&["x{i='a'} 1x9", "y{i='b'} 2x2 stale", "z{i='c'} 3x9"]);
        let rules =
            |expr| format!("{{alert: A, expr: {expr}, for: 1m}}, {{record: r, expr: {expr}}}");
        let keys = format!("{offset} rules: [{}, {}]", rules("x"), rules("y"));
        let other = parse(&format!("{offset} rules: [{}]", rules("z")));
        world.run(&state_of(&other, "other", Labels::default(), Settings::default()), 0..3);

        let fresh = group(&keys);
        assert_eq!(block_on(fresh.restore(at(&fresh, 5), &world)), Ok(Restored::default()));
        world.run(&fresh, 0..3);

        let (new, missed) = take_over(&world, &keys, 3);
        assert_eq!(missed, [0; 0]);
        assert_eq!(world.run(&new, 3..4), "3+Aa 3-Ab");
        assert_eq!(world.values("r", &new, 3..4), "1,3");
        assert_eq!(world.values("count(ALERTS)", &new, 3..4), "2");
    }
}

#[test]
fn missed_turns_are_found_within_the_tolerance() {
    let keys = "rules: [{record: r, expr: x}]";
    for turn in (2..14).chain([61, 62]) {
        let world = World::new(&["x {{count:1 sum:2 buckets:[1]}}x70"]);
        world.run(&group(keys), 0..2);
        let (new, missed) = take_over(&world, keys, turn);
        assert_eq!(missed, Vec::from_iter((2..turn).filter(|_| turn < 62)));
        assert_eq!(world.values("histogram_sum(r)", &new, 0..turn).contains('_'), turn == 62);
    }
}

#[test]
fn turns_that_the_last_leader_had_yet_to_fill_are_found() {
    let keys = "rules: [{record: r, expr: x > 0}]";
    let world = World::new(&["x 1 0 0 1x30"]);
    let old = group(keys);
    world.run(&old, 0..5);
    world.run(&old, 7..20);
    assert_eq!(take_over(&world, keys, 21).1, [5, 6, 20]);
    assert_eq!(take_over(&world, keys, 21).1, [0; 0]);
}

#[test]
fn a_large_group_is_restored_with_few_queries() {
    let rules = (0..128).map(|n| format!("{{record: r{n}, expr: 1}}, {{alert: A{n}, expr: x}},"));
    let keys = format!("rules: [{}]", rules.collect::<String>());
    let world = World::default();
    world.run(&group(&keys), 0..1);
    assert_eq!(world.calls.take().matches('w').count(), 1);

    take_over(&world, &keys, 1);
    assert_eq!(world.calls.take(), "qqqqq");
}

#[test]
fn a_failing_restore_is_shown_and_alerts() {
    let world = World::default();
    let group = group("rules: [{alert: A, expr: x}]");
    world.is_partial.set(true);
    for (turn, sent) in [(0, 0), (0, 0), (0, 0), (1, 0), (2, 1)] {
        assert!(block_on(group.restore(at(&group, turn), &world)).is_err());
        assert_eq!(world.memory.take_notifications().len(), sent);
    }
    assert!(group.status().rules[0].last_error.starts_with("could not restore"));

    world.is_partial.set(false);
    block_on(group.restore(at(&group, 3), &world)).unwrap();
    assert_eq!(world.run(&group, 3..4), "3-M3ringRuleFailing");
}

#[test]
fn a_rule_that_always_fails_does_not_block_the_restore() {
    let keys = "rules: [{alert: A, expr: heavy}]";
    let world = World::new(&["heavy 1"]);
    world.run(&group(keys), 0..1);
    world.failing.set(Some("heavy"));

    let new = group(keys);
    block_on(new.restore(at(&new, 1), &world)).unwrap();
    assert_eq!(world.run(&new, 1..2), "1+A");
}

#[test]
fn a_leader_without_a_result_does_not_repeat_that_an_alert_is_resolved() {
    let world = World::new(&["x 1 0 1 1"]);
    let old = group("rules: [{alert: A, expr: x > 0}]");
    assert_eq!(world.run(&old, 0..2), "0+A 1-A");

    world.failing.set(Some("x"));
    block_on(old.resend(at(&old, 2), &world));
    assert_eq!(world.run(&old, 3..4), "");
}

#[test]
fn a_chained_rule_records_nothing_while_its_input_is_unavailable() {
    let keys = "rules: [{record: a, expr: x}, {record: b, expr: a}, {record: c, expr: b}]";
    let world = World::new(&["x 1 2 3"]);
    let old = group(keys);
    world.run(&old, 0..1);
    world.failing.set(Some("x"));
    world.run(&old, 1..2);
    assert!(!block_on(old.fill(at(&old, 1), &world)));

    world.failing.set(None);
    world.run(&old, 2..3);
    assert_eq!(world.values("c", &take_over(&world, keys, 3).0, 0..3), "1 2 3");
}

#[test]
fn the_next_leader_completes_a_turn_that_was_filled_in_part() {
    let keys = "rules: [{record: a, expr: x}, {record: b, expr: y}]";
    let world = World::new(&["x 1 2 3", "y 1 2 3"]);
    let old = group(keys);
    world.run(&old, 0..1);
    world.run(&old, 2..3);
    world.failing.set(Some("x"));
    assert!(!block_on(old.fill(at(&old, 1), &world)));

    world.failing.set(None);
    assert_eq!(world.values("a", &take_over(&world, keys, 3).0, 0..3), "1 2 3");
}

#[test]
fn gaps_of_the_last_rule_are_found_although_the_newest_turn_lacks_it() {
    let keys = "rules: [{record: a, expr: x}, {record: b, expr: y}]";
    let world = World::new(&["x 1 2 3 4", "y 1 2 3 4"]);
    let old = group(keys);
    for turn in 0..4 {
        world.failing.set((turn % 2 == 1).then_some("y"));
        world.run(&old, turn..turn + 1);
    }

    world.failing.set(None);
    assert_eq!(world.values("b", &take_over(&world, keys, 4).0, 0..4), "1 2 3 4");
}

#[test]
fn a_postponed_alert_fires_once_another_leader_has_fired_it() {
    let keys = "rules: [{alert: A, expr: x, for: 6m}]";
    let world = World::new(&["x 1+0x9"]);
    let old = group(keys);
    world.run(&old, 0..1);
    let (new, _) = take_over(&world, keys, 6);
    assert_eq!(world.run(&new, 6..7), "");
    assert_eq!(world.run(&old, 6..7), "6+A");

    let stored = group(keys);
    stored.update(&new.definition().compiled, Settings::default());
    block_on(new.adopt_firing(&stored, at(&new, 7), &world)).unwrap();
    assert_eq!(world.run(&new, 7..8), "7+A");
}

#[test]
fn a_leader_that_is_paused_in_a_turn_sends_no_expired_alert() {
    let world = World::new(&["x 1"]);
    let group = group("rules: [{alert: A, expr: x}]");
    let pause_in_query = || {
        if *world.calls.borrow() == "q" {
            world.clock_ms.set(10 * MINUTE);
        }
    };
    assert!(interrupt(group.evaluate(at(&group, 0), &world), 100, pause_in_query));
    assert_eq!(world.memory.take_notifications()[0].ends_at_ms, at(&group, 14));
}

#[test]
fn series_end_at_turns_after_the_clock_was_set_back() {
    let world = World::new(&["x 1 2 0 0 5"]);
    let group = group("rules: [{record: a, expr: x > 0}]");
    world.run(&group, 4..5);
    world.run(&group, 0..4);
    assert_eq!(world.values("a", &group, 0..5), "1 2 _ _ 5");
}

#[test]
fn an_alert_that_fires_during_the_takeover_is_restored_as_firing() {
    let keys = "rules: [{record: r, expr: x}, {alert: A, expr: x, for: 2m}]";
    let world = World::new(&["x 1x9"]);
    let old = group(keys);
    world.run(&old, 0..2);
    world.calls.take();

    let new = group(keys);
    // The node that had the group before fires the alert during the new node's fourth query. The
    // first three queries have already read the states of the alerts.
    let finish_turn = || {
        if *world.calls.borrow() == "qqqq" {
            assert_eq!(world.run(&old, 2..3), "2+A");
        }
    };
    assert!(interrupt(new.restore(at(&new, 3), &world), 100, finish_turn));
    assert_eq!(states(&new), [AlertState::Firing]);
}

#[test]
fn an_alert_that_begins_again_during_the_takeover_does_not_fire_early() {
    let keys = "rules: [{alert: A, expr: x > 0, for: 2m}]";
    for queries in 1..=4 {
        let world = World::new(&["x 1 1 1 0 1 1"]);
        let old = group(keys);
        assert_eq!(world.run(&old, 0..4), "2+A 3-A");
        world.calls.take();

        let new = group(keys);
        let begin_again = || {
            if world.calls.borrow().len() == queries {
                world.run(&old, 4..5);
            }
        };
        assert!(interrupt(new.restore(at(&new, 5), &world), 100, begin_again));
        assert_eq!(states(&new), [AlertState::Pending], "written during query {queries}");
    }
}

#[test]
fn state_that_stays_unreadable_is_reported() {
    let world = World::default();
    let group = group("rules: [{alert: A, expr: x}]");
    world.is_partial.set(true);

    let restored = (0..9).find_map(|turn| block_on(group.restore(at(&group, turn), &world)).ok());
    assert_eq!(restored.unwrap().loss, Some(RuleError::Partial(vec!["a remote".into()])));
}

#[test]
fn a_backlog_has_ended_when_every_input_series_is_current() {
    let world = World::new(&["x{i='a'} 1x11", "x{i='b'} 1x5", "x{i='c'} 1 stale", "unread 1x2"]);
    let group = group("rules: [{alert: A, expr: sum(x)}]");
    let has_caught_up = || {
        let outage = START_MS + 2 * MINUTE..START_MS + 10 * MINUTE;
        block_on(group.has_caught_up(outage, false, START_MS + 11 * MINUTE, &mut [].into(), &world))
    };

    assert!(!has_caught_up());
    assert_eq!(group.first_error().unwrap().1, RuleError::AwaitedBacklog);
    world.load("x{i='b'} 1x11");
    assert!(has_caught_up());
}

#[test]
fn the_gap_of_a_rule_is_filled_while_another_keeps_failing() {
    let world = World::new(&["x 1 2 3", "y 1 2 3"]);
    let group = group("rules: [{record: a, expr: x}, {record: b, expr: a}, {record: c, expr: y}]");
    world.run(&group, 0..1);
    world.failing.set(Some("x"));
    world.run(&group, 2..3);

    block_on(group.fill_in_part(at(&group, 1), &world));
    assert_eq!(world.values("c", &group, 0..3), "1 2 3");
    assert_eq!(world.values("count_over_time(b[1h])", &group, 2..3), "1");
}
