//! Rules that move between groups, have the same alerts, or read each other's results.

use super::*;
use crate::inputs::Lags;

/// A group whose turns are so many seconds after the minute.
fn keys(second: u8, rules: &str) -> Group {
    parse(&format!("eval_offset: {second}s, rules: [{rules}]"))
}

fn id_of(group: &GroupState) -> GroupId {
    GroupId { tenant: Default::default(), file: group.definition().file.clone(), name: "g".into() }
}

impl World {
    fn start(&mut self, first: &str, second: &str) -> [GroupState; 2] {
        let new = |file| state_of(&keys(0, ""), file, Labels::default(), Settings::default());
        let groups = ["1", "2"].map(new);
        self.edit(&groups, first, second);
        groups
    }

    fn edit(&mut self, groups: &[GroupState; 2], first: &str, second: &str) {
        for (group, keys) in groups.iter().zip([keys(1, first), keys(2, second)]) {
            group.update(&CompiledGroup::unlimited(&keys, &Labels::default()), Settings::default());
        }
        let compiled = groups.iter().map(|of| (id_of(of), Arc::clone(&of.definition().compiled)));
        self.index = Arc::new(RuleIndex::new(&compiled.collect(), &self.index, 0));
    }

    /// The changes that Alertmanager sees of the one alert, which fires before.
    fn changes(&self, groups: &[GroupState; 2], turns: Range<i64>) -> String {
        let sent = turns.flat_map(|turn| groups.each_ref().map(|of| self.run(of, turn..turn + 1)));
        let sent = Vec::from_iter(sent).join(" ");
        let mut words = Vec::from_iter(["+"].into_iter().chain(sent.split_whitespace()));
        words.dedup_by_key(|word| word.contains('+'));
        words[1..].join(" ")
    }

    /// Runs a turn of the first group, which reads the second. That has missed the turns since.
    fn run_reader(&mut self, groups: &[GroupState; 2], turn: i64, missed: Option<i64>) -> String {
        let [reader, producer] = groups;
        let now_ms = at(reader, turn);
        let first_missed_ms = missed.map(|turn| at(producer, turn));
        let progress = Progress {
            next_ms: now_ms,
            is_cut_off: false,
            first_missed_ms,
            first_skipped_ms: first_missed_ms,
        };
        let read =
            async |_| [(id_of(producer), producer.lags(progress, now_ms, self).await)].into();

        self.late_inputs = block_on(late_inputs(&id_of(reader), now_ms, self, read));
        self.run(reader, turn..turn + 1)
    }
}

#[test]
fn a_moved_or_edited_rule_keeps_its_alert_until_the_condition_ends() {
    let before = "{alert: A, expr: x > 0, for: 2m}";
    for after in [before, "{alert: A, expr: x >= 1, for: 1h, labels: {i: a}}"] {
        for (first, second) in [("", after), (after, "")] {
            let mut world = World::new(&["x{i='a'} 1x5 0x9"]);
            let groups = world.start(before, "");
            world.changes(&groups, 0..3);

            world.edit(&groups, first, second);
            assert_eq!(world.changes(&groups, 3..9), "6-Aa", "{first} and {second}");
            assert_eq!(world.values("ALERTS{alertstate='firing'}", &groups[1], 3..7), "1 1 1 _");
        }
    }
}

#[test]
fn a_moved_recording_rule_leaves_no_gap() {
    let mut world = World::new(&["x{i='a'} 1x5", "x{i='b'} 2x5"]);
    let groups = world.start("{record: r, expr: x}", "");
    world.changes(&groups, 0..1);

    world.edit(&groups, "", "{record: r, expr: x < 2}");
    world.changes(&groups, 1..3);
    assert_eq!(world.values("r", &groups[0], 0..3), "1,2 1 1");
}

#[test]
fn an_alert_of_two_rules_is_resolved_by_the_last() {
    let [short, long] = ["{alert: A, expr: x > 1}", "{alert: A, expr: x > 0}"];
    let kept = "{alert: A, expr: x > 1, keep_firing_for: 3m}";
    let following = format!("{short}, {{alert: A, expr: x == 1}}");

    for (first, second) in
        [(short, long), (long, short), (short, kept), (kept, kept), (&following, "")]
    {
        let mut world = World::new(&["x 2 2 1 1 1 0x5"]);
        let groups = world.start(first, second);
        assert_eq!(world.changes(&groups, 0..9), "5-A", "{first} and {second}");
    }
}

#[test]
fn a_rule_waits_until_another_group_has_filled_its_gap() {
    for input in ["r", "{__name__=~\"r|s\"}"] {
        let mut world = World::new(&["x 1x20"]);
        let rules = format!("{{record: copy, expr: '{input}'}}, {{alert: A, expr: copy}}");
        let groups = world.start(&rules, "{record: r, expr: x}");
        world.changes(&groups, 0..2);

        assert_eq!(world.run_reader(&groups, 10, Some(2)), "10+A");
        assert_eq!(groups[0].first_error().unwrap().1, RuleError::AwaitedInput("r".into()));

        assert!((2..11).all(|turn| block_on(groups[1].fill(at(&groups[1], turn), &world))));
        assert_eq!(world.run_reader(&groups, 11, None), "11+A");
        assert_eq!(groups[0].first_error(), None);
    }
}

#[test]
fn a_failing_rule_of_another_group_resolves_no_alert() {
    let mut world = World::new(&["x{i='a'} 1x20", "x{i='b'} _ _ 1x20"]);
    let groups = world.start("{alert: A, expr: r}", "{record: r, expr: x, labels: {i: ''}}");
    world.changes(&groups, 0..3);

    assert_eq!(world.run_reader(&groups, 10, None), "10+A");
    assert_eq!(groups[0].first_error().unwrap().1, RuleError::OutdatedInput("r".into()));
}

#[test]
fn the_alert_of_a_rule_is_restored_after_its_duplicate_has_ended() {
    let mut world = World::new(&["x 2 2 1x5"]);
    let long = "{alert: A, expr: x > 0, for: 1m}";
    let groups = world.start(long, "{alert: A, expr: x > 1}");
    world.changes(&groups, 0..3);

    let restarted = state_of(&keys(1, long), "1", Labels::default(), Settings::default());
    block_on(restarted.restore(at(&restarted, 3), &world)).unwrap();
    assert_eq!(states(&restarted), [AlertState::Firing]);
}

#[test]
fn a_rule_that_fails_in_its_new_place_keeps_its_alert_from_the_edit_on() {
    let mut world = World::new(&["x 1x5"]);
    let groups = world.start("{alert: A, expr: x}", "");
    world.changes(&groups, 0..1);

    world.edit(&groups, "", "{alert: A, expr: 'x[1m]'}");
    block_on(groups[1].continue_alerts(at(&groups[1], 0), &world));
    assert_eq!(world.memory.take_notifications()[0].ends_at_ms, at(&groups[1], 4));
    assert_eq!(world.changes(&groups, 1..3), "");
}

#[test]
fn an_edit_of_a_label_that_is_not_sent_keeps_the_alert() {
    let mut world = World { dropped_label: Some("k"), ..World::new(&["x 1x4 stale"]) };
    let rule = |value| format!("{{alert: A, expr: x, for: 2m, labels: {{k: {value}}}}}");
    let groups = world.start(&rule("a"), "");
    world.changes(&groups, 0..3);

    world.edit(&groups, "", &rule("b"));
    assert_eq!(world.changes(&groups, 3..6), "5-A");
    assert_eq!(world.values("count(ALERTS)", &groups[1], 3..6), "1 1 _");
}

#[test]
fn a_failing_rule_with_other_labels_delays_no_resolution() {
    let mut world = World::new(&["x 1 1 0 0"]);
    let producers =
        "{record: r, expr: x, labels: {k: a}}, {record: r, expr: 'x[1m]', labels: {k: b}}";
    let groups = world.start("{alert: A, expr: 'r{k!~\"b|c\"} > 0'}", producers);
    world.changes(&groups, 0..3);
    assert_eq!(world.run_reader(&groups, 3, None), "3-A");
}

#[test]
fn a_rule_that_returns_to_its_group_does_not_fire_what_was_resolved_elsewhere() {
    let rule = "{alert: A, expr: x > 0}";
    let mut world = World::new(&["x 1 0x5"]);
    let groups = world.start(rule, "");
    world.changes(&groups, 0..1);

    world.edit(&groups, "", rule);
    assert_eq!(world.run(&groups[1], 1..2), "1-A");

    world.edit(&groups, rule, "");
    block_on(groups[0].continue_alerts(at(&groups[0], 2), &world));
    assert_eq!(states(&groups[0]), []);
    assert!(world.memory.take_notifications().is_empty());
}

#[test]
fn a_longer_interval_extends_an_alert_until_after_the_next_turn() {
    let world = World::new(&["x 1x5"]);
    let group = group("rules: [{alert: A, expr: x}]");
    world.run(&group, 0..1);
    let edit_ms = at(&group, 0) + 1;

    let slower = parse("interval: 1h, rules: [{alert: A, expr: x}]");
    group.update(&CompiledGroup::unlimited(&slower, &Labels::default()), Settings::default());
    block_on(group.continue_alerts(edit_ms, &world));
    assert_eq!(world.memory.take_notifications()[0].ends_at_ms, edit_ms + 240 * MINUTE);
}

#[test]
fn a_failing_rule_of_the_same_group_resolves_no_alert_that_reads_it_by_a_pattern() {
    let mut world = World::new(&["input 1x20"]);
    let rules = "{record: r, expr: input}, {alert: A, expr: '{__name__=~\"r|s\"}'}";
    let [group, _] = world.start(rules, "");
    world.run(&group, 0..1);
    world.failing.set(Some("input"));
    world.run(&group, 1..2);

    let now_ms = at(&group, 10);
    let read = async |_| [(id_of(&group), lags_at(&world, &group, 10, None))].into();
    world.late_inputs = block_on(late_inputs(&id_of(&group), now_ms, &world, read));
    assert_eq!(world.run(&group, 10..11), "10+A");
}

/// The lags of a group without an outage, whose rules have failed since the turn `missed`.
fn lags_at(world: &World, group: &GroupState, turn: i64, missed: Option<i64>) -> Lags {
    let next_ms = at(group, turn);
    let first_missed_ms = missed.map(|turn| at(group, turn));
    let progress = Progress { next_ms, is_cut_off: false, first_missed_ms, first_skipped_ms: None };
    block_on(group.lags(progress, next_ms, world))
}

#[test]
fn a_rule_whose_site_is_down_delays_no_page_of_its_readers() {
    let mut world = World::new(&["far 0x5", "near 0 0 0 1"]);
    let producers =
        "{record: r, expr: far, labels: {i: a}}, {record: r, expr: near, labels: {i: b}}";
    let [reader, producer] = world.start("{alert: A, expr: r > 0}", producers);
    world.run(&producer, 0..1);
    world.failing.set(Some("far"));
    world.run(&producer, 1..4);

    let read = async |_| [(id_of(&producer), lags_at(&world, &producer, 4, Some(1)))].into();
    world.late_inputs = block_on(late_inputs(&id_of(&reader), at(&reader, 4), &world, read));
    assert_eq!(world.run(&reader, 4..5), "4+Ab");
}

#[test]
fn a_new_rule_for_a_recorded_metric_delays_no_resolution() {
    let mut world = World::new(&["x 1 0"]);
    let rules = "{record: r, expr: x}, {alert: A, expr: r > 0}";
    let [reader, new] = world.start(rules, "{record: r, expr: y, labels: {i: b}}");
    assert_eq!(world.run(&reader, 0..1), "0+A");

    let read = async |_| [&reader, &new].map(|of| (id_of(of), lags_at(&world, of, 1, None))).into();
    world.late_inputs = block_on(late_inputs(&id_of(&reader), at(&reader, 1), &world, read));
    assert_eq!(world.run(&reader, 1..2), "1-A");
}

#[test]
fn a_resolution_is_not_repeated_while_another_rule_is_about_to_fire() {
    let mut world = World::new(&["x 1 0x5", "y 0 0 1x5"]);
    let groups = world.start("{alert: A, expr: x > 0}", "{alert: A, expr: y > 0}");
    world.clock_ms.set(at(&groups[0], 0));
    assert_eq!(world.changes(&groups, 0..2), "1-A");

    // The second group's turn has yet to store its alert.
    assert_eq!(world.run(&groups[0], 4..5), "");
}
