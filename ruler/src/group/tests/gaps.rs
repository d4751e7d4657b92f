//! Rules over gaps in which no node has scraped. Targets are scraped, and groups are evaluated,
//! once a minute.

use super::*;
use crate::scraped::Target;

fn target(instance: &str) -> Target {
    Target {
        labels: Labels::from_pairs([("job", "j"), ("instance", instance)]).unwrap().into(),
        interval_ms: MINUTE,
        timeout_ms: 10_000,
        since_ms: 0,
        previous_interval_ms: 0,
        may_change_identity: false,
        may_lack_up: false,
    }
}

/// A test backend with two targets of the job `j`, whose scraping has resumed just before
/// evaluation number `resumed_turn`.
fn scraped(series: &[&str], resumed_turn: i64) -> World {
    let scraping = Scraping {
        targets: Arc::new(["a", "b"].into_iter().map(target).collect()),
        resumed_ms: START_MS + resumed_turn * MINUTE - 40_000,
        ..Scraping::default()
    };
    World { scraping: Some(scraping), ..World::new(series) }
}

/// The samples of a metric of one target.
fn of(name: &str, instance: &str, values: &str) -> String {
    format!("{name}{{job=\"j\", instance=\"{instance}\", i=\"{instance}\"}} {values}")
}

/// A test backend whose two targets were not scraped for the evaluations 4 to 10. It has their
/// `up`, and the series in `more`.
fn after_downtime(more: &[String]) -> World {
    let up = ["a", "b"].map(|instance| of("up", instance, "1x3 _x7 1x20"));
    scraped(&Vec::from_iter(up.iter().chain(more).map(String::as_str)), 11)
}

fn aligned(rules: &str) -> GroupState {
    group(&format!("eval_offset: 0s, rules: [{rules}]"))
}

/// A group whose rules the node has known since `edited_ms`.
fn indexed(world: &mut World, keys: &str, edited_ms: i64) -> GroupState {
    let compiled = CompiledGroup::unlimited(&parse(keys), &Labels::default());
    let id = GroupId { tenant: Default::default(), file: "f".into(), name: "g".into() };
    let groups = [(id, Arc::clone(&compiled))].into();
    world.index = Arc::new(RuleIndex::new(&groups, &RuleIndex::default(), edited_ms));
    GroupState::new(&compiled, "f", Settings::default())
}

fn set_targets(world: &mut World, targets: impl IntoIterator<Item = Target>) {
    world.scraping.as_mut().unwrap().targets = Arc::new(targets.into_iter().collect());
}

#[test]
fn alerts_neither_begin_nor_resolve_for_a_time_without_scrapes() {
    let world = after_downtime(&[of("errors", "a", "600+60x3 _x7 1260+60x7 1680x9")]);
    let rules = "{alert: E, expr: 'rate(errors[4m]) > 0.9'}, {alert: A, expr: 'absent(up)'}, \
                 {alert: W, expr: 'absent_over_time(up[2m])'}, {alert: S, expr: 'count(up) < 2'}";
    let group = aligned(rules);

    let firing = Vec::from_iter((3..19).map(|turn| format!("{turn}+Ea")));
    assert_eq!(world.run(&group, 3..20), firing.join(" ") + " 19-Ea");
}

#[test]
fn an_alert_that_may_have_expired_is_only_extended_until_a_result_has_it_again() {
    let world = scraped(&[&of("up", "a", "0x3 _x7 0x9"), &of("up", "b", "0x3 _x7 1x9")], 11);
    let group = aligned("{alert: D, expr: 'up == 0'}");
    world.run(&group, 0..4);
    let may_page = || {
        let sent = world.memory.take_notifications();
        Vec::from_iter(
            sent.iter().map(|one| one.next_turn_ms != 0 && one.ends_at_ms > at(&group, 12)),
        )
    };

    block_on(group.resend(at(&group, 9), &world));
    assert_eq!(may_page(), [false, false]);
    block_on(group.evaluate(at(&group, 10), &world));
    assert_eq!(may_page(), [false, false]);
    block_on(group.evaluate(at(&group, 11), &world));
    assert_eq!(may_page(), [true, false]);
}

#[test]
fn a_target_that_is_down_pages_with_its_first_scrape_and_a_pending_alert_waits_for_that() {
    let world = scraped(&[&of("up", "a", "1x3 _x7 0x9"), &of("up", "b", "1 1 0 0 _x8 1x9")], 11);
    let group = aligned("{alert: D, expr: 'up == 0'}, {alert: P, expr: 'up == 0', for: 3m}");
    world.run(&group, 0..10);
    assert_eq!(world.run(&group, 10..13), "10+Db 11+Da 11+Db 12+Da 12-Db");
}

#[test]
fn recording_rules_leave_the_gap_unless_a_sender_has_their_inputs() {
    let sent = "sent 0+1x30".to_owned();
    let world = after_downtime(&[of("errors", "a", "0+60x3 _x7 660+60x9"), sent]);
    let rules = "{record: availability, expr: 'avg(up) or vector(0)'}, {record: copy, expr: sent}, \
                 {record: growth, expr: 'sum(irate(errors[3m])) or vector(0)'}";
    let group = aligned(rules);

    world.run(&group, 2..4);
    world.run(&group, 11..14);
    for turn in 4..11 {
        assert!(block_on(group.fill(at(&group, turn), &world)));
    }

    // Evaluation 4 still records a sample: its scrape is the first that is missing, and is not
    // overdue yet.
    let count = |name| world.values(&format!("count_over_time({name}[1h])"), &group, 13..14);
    assert_eq!(["availability", "copy", "growth"].map(count), ["6", "12", "5"]);
    assert_eq!(world.values("min_over_time(availability[1h])", &group, 13..14), "1");
    assert_eq!(world.values("min_over_time(growth[1h])", &group, 13..14), "1");
}

#[test]
fn a_target_that_is_scraped_again_is_recorded_without_waiting_for_the_others() {
    let world = scraped(&[&of("up", "a", "1x3 _x7 0x9"), &of("up", "b", "1x3 _x8 1x9")], 11);
    let group = aligned("{record: r, expr: up}");
    world.run(&group, 0..4);
    world.run(&group, 11..13);
    assert_eq!(world.values("count_over_time(r[1h])", &group, 12..13), "6,5");
}

#[test]
fn no_backlog_is_awaited_for_a_target_that_has_not_come_back() {
    let up = of("up", "a", "1x3");
    let series = [&up, &of("own", "a", "1x3"), "pushed{job=\"batch\"} 1x3", "sent 1x2"];
    let mut world = scraped(&series, 6);
    let mut renaming = target("a");
    renaming.may_change_identity = true;
    set_targets(&mut world, [renaming]);

    let has_caught_up = |name: &str, has_scraped| {
        let group = aligned(&format!("{{alert: A, expr: {name}}}"));
        let outage = START_MS + 3 * MINUTE..START_MS + 6 * MINUTE;
        let now_ms = outage.end + 5_000;
        block_on(group.has_caught_up(outage, has_scraped, now_ms, &mut [].into(), &world))
    };
    assert_eq!(["own", "pushed", "sent"].map(|of| has_caught_up(of, false)), [true, true, false]);
    assert!(!has_caught_up("own", true), "its scrapes may wait in a queue");
}

#[test]
fn a_reload_that_shortens_the_interval_leaves_no_gap() {
    let mut world = scraped(&[&of("up", "a", "1 _ 1 _ 1 _ 1x9")], 0);
    let since_ms = START_MS + 5 * MINUTE;
    let changed = Target { since_ms, previous_interval_ms: 3 * MINUTE, ..target("a") };
    set_targets(&mut world, [changed]);

    let group = aligned("{alert: A, expr: 'count_over_time(up[6m]) < 4'}");
    assert_eq!(world.run(&group, 5..8), "5+Aa 6+Aa 7-Aa");
}

#[test]
fn a_selector_with_an_offset_meets_the_gap_later() {
    let group = aligned(
        "{alert: A, expr: 'absent(up offset 2m)'}, {alert: N, expr: 'up unless up offset 2m'}",
    );
    assert_eq!(after_downtime(&[]).run(&group, 3..16), "");
}

#[test]
fn a_job_without_targets_so_far_has_the_gap_of_its_earlier_ones() {
    let mut world = scraped(&[&of("up", "a", "1x3")], 11);
    let labels = Labels::from_pairs([("job", "j")]).unwrap();
    let undiscovered = Target { labels: labels.into(), timeout_ms: 2 * MINUTE, ..target("a") };
    set_targets(&mut world, [undiscovered]);
    assert_eq!(world.run(&aligned("{alert: A, expr: 'absent(up)'}"), 3..15), "14+A");
}

#[test]
fn a_new_cluster_waits_for_its_first_scrapes_although_targets_have_moved_since_some() {
    let mut world = scraped(&[&of("up", "a", "_ _ 1x9"), &of("up", "b", "_x4 1x9")], 4);
    let new = ["a", "b"].map(|of| Target { since_ms: START_MS + MINUTE, ..target(of) });
    set_targets(&mut world, new);
    assert_eq!(world.run(&aligned("{alert: A, expr: 'count(up) < 2'}"), 1..7), "");
}

#[test]
fn the_node_does_not_repeat_what_the_prometheus_before_it_has_evaluated() {
    let world = World { prometheus_stopped_ms: Some(START_MS + MINUTE), ..World::new(&["x 1x9"]) };
    let group = aligned("{alert: A, expr: x}, {record: r, expr: x}");
    assert_eq!(world.run(&group, 0..3), "2+A");
    assert_eq!(world.values("count_over_time(r[1h])", &group, 2..3), "1");
}

#[test]
fn the_gap_of_a_recorded_series_is_no_evidence_either() {
    let keys = "eval_offset: 0s, rules: [{record: r, expr: 'sum(up)'}, \
                {alert: A, expr: 'absent(r)'}, {alert: F, expr: 'r > 1'}]";
    let mut world = after_downtime(&[]);
    let group = indexed(&mut world, keys, 0);
    let firing = Vec::from_iter((0..14).map(|turn| format!("{turn}+F")));
    assert_eq!(world.run(&group, 0..14), firing.join(" "));
}

#[test]
fn a_new_node_waits_for_its_first_scrapes_but_not_for_ever() {
    let world = scraped(&[&of("up", "a", "_x3 0x9")], 3);
    let rules = "{alert: D, expr: 'up == 0'}, {alert: B, expr: 'absent(up{instance=\"b\"})'}, \
                 {alert: O, expr: 'absent(up{job=\"other\"})'}";
    assert_eq!(world.run(&aligned(rules), 2..6), "2+O 3+Da 3+O 4+Da 4+O 5+Da 5+B 5+O");
}

#[test]
fn a_rule_waits_until_an_import_has_reached_the_start_of_its_range() {
    let world = World::new(&["x 1x20"]);
    let rules =
        "{alert: S, expr: 'max_over_time(x[2m])'}, {alert: L, expr: 'absent_over_time(y[1d])'}";
    let group = aligned(rules);

    world.imported_since_ms.set(Some(START_MS));
    assert_eq!(world.run(&group, 10..11), "10+S");
    assert!(group.status().rules[1].last_error.contains("history in its range is imported"));
    world.imported_since_ms.set(None);
    assert_eq!(world.run(&group, 11..12), "11+S 11+L");
}

#[test]
fn a_recorded_series_that_a_pattern_selects_has_the_gap_too() {
    let keys = "eval_offset: 0s, rules: [{record: r, expr: 'sum(up)'}, \
                {alert: A, expr: 'absent({__name__=~\"r|s\"})'}]";
    let mut world = after_downtime(&[]);
    let group = indexed(&mut world, keys, 0);
    assert_eq!(world.run(&group, 0..14), "");
}

#[test]
fn a_share_of_a_sum_waits_for_all_targets() {
    let world = scraped(&[&of("up", "a", "1x3 _x7 1x9"), &of("up", "b", "1x3 _x8 1x9")], 11);
    for sum in ["on (job) group_left sum by (job) (up)", "scalar(sum(up))"] {
        let group = aligned(&format!("{{alert: A, expr: 'up / {sum} > 0.7'}}"));
        assert_eq!(world.run(&group, 3..14), "", "{sum}");
    }
}

#[test]
fn targets_with_the_same_job_and_instance_are_all_awaited() {
    let series = [("x", "1x3 _x7 1x9"), ("y", "1x3 _x8 1x9")]
        .map(|(module, values)| format!("up{{job='j', instance='a', module='{module}'}} {values}"));
    let mut world = scraped(&[&series[0], &series[1]], 11);
    set_targets(&mut world, [target("a"), target("a")]);
    assert_eq!(world.run(&aligned("{alert: A, expr: 'count(up) < 2'}"), 3..14), "");
}

#[test]
fn a_second_event_does_not_end_the_wait_for_the_second_scrape() {
    let errors = of("errors", "a", "0+60x3 _x7 660+60x9");
    let mut world = after_downtime(&[errors]);
    world.scraping.as_mut().unwrap().resumed_ms += 30_000;
    assert_eq!(world.run(&aligned("{alert: A, expr: 'absent(rate(errors[3m]))'}"), 3..14), "");
}

#[test]
fn an_extra_scrape_does_not_complete_a_range_that_begins_in_a_gap() {
    let errors = of("errors", "a", "600+60x3 _x7 1260+60x9");
    let world = after_downtime(&[errors]);
    // The extra scrapes are between the evaluations 11 and 12.
    let extra_ms = START_MS + 11 * MINUTE;
    world.memory.load(&of("up", "a", "1 1"), extra_ms, 1_000).unwrap();

    let group = aligned("{alert: E, expr: 'rate(errors[4m]) > 0.9'}");
    let firing = Vec::from_iter((3..17).map(|turn| format!("{turn}+Ea")));
    assert_eq!(world.run(&group, 3..17), firing.join(" "));
}

#[test]
fn a_target_whose_up_is_relabeled_on_write_has_its_gap_too() {
    for instance in ["a", "renamed"] {
        let mut world = scraped(&[&of("errors", instance, "600+60x3 _x7 1260+60x9")], 11);
        set_targets(
            &mut world,
            [Target { may_change_identity: true, may_lack_up: true, ..target("a") }],
        );
        let rules = "{alert: E, expr: 'rate(errors[4m]) > 0.9'}, {alert: A, expr: absent(errors)}";
        let group = aligned(rules);

        let scraping = world.scraping.take();
        assert_eq!(world.run(&group, 3..4), format!("3+E{instance}"));
        world.scraping = scraping;
        let firing = Vec::from_iter((4..18).map(|turn| format!("{turn}+E{instance}")));
        assert_eq!(world.run(&group, 4..18), firing.join(" "));
    }
}

#[test]
fn a_rule_that_is_added_with_its_input_waits_for_the_next_scrape() {
    let series = [of("up", "a", "1x30"), of("up", "b", "1x30"), of("new", "a", "_x21 1x9")];
    let mut world = scraped(&[&series[0], &series[1], &series[2]], 0);
    let reloaded_ms = START_MS + 20 * MINUTE - 10_000;
    world.scraping.as_mut().unwrap().changed_ms = Some(reloaded_ms);
    let keys =
        "eval_offset: 0s, rules: [{alert: N, expr: absent(new)}, {alert: O, expr: absent(o)}]";

    let group = indexed(&mut world, keys, reloaded_ms);
    assert_eq!(world.run(&group, 20..23), "22+O");
    let older = indexed(&mut world, keys, 0);
    assert_eq!(world.run(&older, 20..21), "20+N 20+O");
}

#[test]
fn no_backlog_is_awaited_for_a_target_that_its_job_no_longer_has() {
    let world = scraped(&[&of("up", "a", "1x3"), &of("up", "gone", "1x3")], 6);
    let group = aligned("{alert: A, expr: up == 0}");
    let outage = START_MS + 3 * MINUTE..START_MS + 6 * MINUTE;
    let now_ms = outage.end + 5_000;
    assert!(block_on(group.has_caught_up(outage, false, now_ms, &mut [].into(), &world)));
}

/// A node that has imported `series` of a Prometheus, which has stopped just before evaluation 3.
fn after_replacement(series: &[&str]) -> World {
    World { prometheus_stopped_ms: Some(START_MS + 3 * MINUTE - 20_000), ..World::new(series) }
}

#[test]
fn a_pending_alert_of_prometheus_fires_no_earlier_than_it_would_have_there() {
    let begun_s = (START_MS + 2 * MINUTE - 20_000) / 1000;
    let world = after_replacement(&["x 0 0 0 1x9"]);
    let state = format!("ALERTS_FOR_STATE{{alertname='A'}} {begun_s} {begun_s}");
    for line in [&state, "ALERTS{alertname='A', alertstate='pending'} 1 1", "x 1 1"] {
        world.memory.load(line, begun_s * 1000, 55_000).unwrap();
    }

    // The alert fires in evaluation 6, because at the time that evaluation 5 queries, the condition
    // has held for only 170 s.
    let group = aligned("{alert: A, expr: x > 0, for: 3m}");
    block_on(group.restore(at(&group, 3), &world)).unwrap();
    assert_eq!(world.run(&group, 3..7), "6+A");
}

#[test]
fn an_alert_that_is_recognized_only_after_the_import_keeps_firing() {
    let begun_s = START_MS / 1000;
    let state = format!("ALERTS_FOR_STATE{{alertname='A'}} {begun_s}x2");
    let world = after_replacement(&[]);
    for line in [&state, "ALERTS{alertname='A', alertstate='firing'} 1x2"] {
        world.memory.load(line, START_MS + 7_000, MINUTE).unwrap();
    }

    let group = aligned("{alert: A, expr: x > 0, for: 10m}");
    block_on(group.restore(at(&group, 3), &world)).unwrap();
    assert_eq!(world.run(&group, 3..4), "");
    world.load("x 1x9");
    assert_eq!(world.run(&group, 4..5), "4+A");
}

#[test]
fn a_slowly_recorded_metric_is_not_absent_between_prometheus_and_the_node() {
    let mut world = after_replacement(&["r 1", "x 1x20"]);
    let slow = parse("interval: 4m, eval_offset: 3m, rules: [{record: r, expr: x}]");
    let id = GroupId { tenant: Default::default(), file: "slow".into(), name: "g".into() };
    let groups = [(id, CompiledGroup::unlimited(&slow, &Labels::default()))].into();
    world.index = Arc::new(RuleIndex::new(&groups, &RuleIndex::default(), 0));

    // The slow group would record `r` at the time of evaluation 7, so `r` counts as absent only
    // from evaluation 8 on.
    assert_eq!(world.run(&aligned("{alert: A, expr: absent(r)}"), 4..9), "8+A");
}

#[test]
fn an_offset_to_a_time_before_the_first_scrape_delays_nothing() {
    let world = scraped(&[&of("up", "a", "_x3 0x9"), &of("up", "b", "_x3 1x9")], 3);
    for offset in ["2m", "1h", "1w"] {
        let group = aligned(&format!("{{alert: D, expr: 'up == 0 unless up offset {offset}'}}"));
        assert_eq!(world.run(&group, 3..4), "3+Da", "{offset}");
    }
}

#[test]
fn a_slow_job_does_not_delay_a_rule_with_a_selector_without_series() {
    let keys = "eval_offset: 0s, rules: [{alert: D, expr: 'up == 0 unless maintenance'}]";
    let labels = Labels::from_pairs([("job", "slow"), ("instance", "s")]).unwrap();
    let since_ms = START_MS + 5 * MINUTE - 40_000;

    for (edited_ms, first) in [(0, "5+Da"), (since_ms, "7+Da")] {
        let mut world = scraped(&[&of("up", "a", "0x20")], 0);
        let labels = labels.clone();
        let slow =
            Target { labels: labels.into(), since_ms, interval_ms: 10 * MINUTE, ..target("s") };
        set_targets(&mut world, [target("a"), slow]);
        let group = indexed(&mut world, keys, edited_ms);
        assert!(world.run(&group, 5..9).starts_with(first), "{edited_ms}");
    }
}

#[test]
fn a_subquery_whose_first_step_lacks_a_target_resolves_nothing() {
    let world = scraped(&[&of("up", "a", "1x3 _x7 1x9"), &of("up", "b", "1x3 _x8 1x9")], 11);
    let group = aligned("{alert: A, expr: 'min_over_time(sum(up)[2m:15s]) > 1'}");
    let firing = Vec::from_iter((3..18).map(|turn| format!("{turn}+A")));
    assert_eq!(world.run(&group, 3..18), firing.join(" "));
}

#[test]
fn series_without_an_instance_wait_for_all_targets_of_their_job() {
    let up = [of("up", "a", "1x3 _x7 1x9"), of("up", "b", "1x3 _x8 1x9")];
    let series = [&up[0], &up[1], "g{job='j', n='a'} 1x3 _x7 1x9", "g{job='j', n='b'} 1x3 _x8 1x9"];
    let mut world = scraped(&series, 11);
    set_targets(
        &mut world,
        ["a", "b"].map(|of| Target { may_change_identity: true, ..target(of) }),
    );
    assert_eq!(world.run(&aligned("{alert: A, expr: 'sum(g) < 2'}"), 3..14), "");
}

#[test]
fn a_target_with_another_address_has_the_gap_of_the_former_one() {
    let old = [of("up", "old", "1x3"), of("errors", "old", "600+60x3")];
    let new = [of("up", "new", "_x11 1x20"), of("errors", "new", "_x11 1260+60x20")];
    let mut world = scraped(&[&old[0], &old[1], &new[0], &new[1]], 0);
    let group = aligned("{alert: E, expr: 'sum(rate(errors[3m])) > 0.9'}");
    set_targets(&mut world, [target("old")]);
    assert_eq!(world.run(&group, 3..4), "3+E");

    world.scraping.as_mut().unwrap().resumed_ms = START_MS + 11 * MINUTE - 40_000;
    set_targets(&mut world, [target("new")]);
    let firing = Vec::from_iter((4..18).map(|turn| format!("{turn}+E")));
    assert_eq!(world.run(&group, 4..18), firing.join(" "));
}

#[test]
fn a_target_that_has_died_in_a_short_gap_is_compared_with_its_last_sample() {
    let world = scraped(&[&of("up", "a", "1x3 _x3 0x9"), &of("up", "b", "1x3 _x3 1x9")], 7);
    let group = aligned("{alert: D, expr: 'up == 0 and up offset 2m == 1'}");
    assert_eq!(world.run(&group, 3..8), "7+Da");
}

#[test]
fn a_rule_that_is_edited_for_a_new_target_waits_for_it() {
    let mut world = scraped(&[&of("up", "a", "1x30"), &of("up", "b", "_x21 1x9")], 0);
    let since_ms = START_MS + 20 * MINUTE - 10_000;
    world.scraping.as_mut().unwrap().changed_ms = Some(since_ms);
    set_targets(&mut world, ["a", "b"].map(|of| Target { since_ms, ..target(of) }));

    let keys = "eval_offset: 0s, rules: [{alert: A, expr: 'sum(up) < 2'}]";
    let group = indexed(&mut world, keys, since_ms);
    assert_eq!(world.run(&group, 20..23), "");
}

#[test]
fn an_alert_waits_for_the_targets_that_its_element_depends_on() {
    let up = [of("up", "a", "1x3 _x7 0x9"), of("up", "b", "1x3 _x8 1x9")];
    let probe = of("probe_success", "b", "1x3 _x8 1x9");
    for (rule, first) in [
        ("expr: 'up == 0 or probe_success == 0'", 11),
        ("expr: 'up == 0', labels: {instance: 'host-{{ $labels.instance }}'}", 11),
        ("expr: 'up == 0 unless on (job) probe_success == 0'", 12),
        ("expr: 'up == 0 unless on (job) up == 2'", 12),
        ("expr: 'up == 0 unless label_replace(up == 2, \"instance\", \"a\", \"\", \"\")'", 12),
    ] {
        let world = scraped(&[&up[0], &up[1], &probe], 11);
        let sent = world.run(&aligned(&format!("{{alert: D, {rule}}}")), 3..13);
        assert!(sent.starts_with(&format!("{first}+Da")), "{rule}: {sent}");
    }
}

#[test]
fn a_metric_that_is_both_scraped_and_recorded_has_the_gap() {
    let keys = "eval_offset: 0s, rules: [{record: errors, expr: old_errors}, \
                {alert: E, expr: 'rate(errors[4m]) > 0.9'}]";
    let mut world = after_downtime(&[of("errors", "a", "600+60x3 _x7 1260+60x9")]);
    let group = indexed(&mut world, keys, 0);
    let firing = Vec::from_iter((3..18).map(|turn| format!("{turn}+Ea")));
    assert_eq!(world.run(&group, 3..18), firing.join(" "));
}

#[test]
fn a_long_pause_is_a_gap_also_after_an_edit_of_the_job() {
    let mut world = scraped(&[&of("up", "a", "_x101 1x9"), &of("x", "a", "_x101 1x9")], 100);
    set_targets(&mut world, [Target { since_ms: START_MS, ..target("a") }]);
    let group = indexed(&mut world, "eval_offset: 0s, rules: [{alert: A, expr: absent(x)}]", 0);
    assert_eq!(world.run(&group, 99..103), "");
}

#[test]
fn the_scrapes_of_a_fast_target_do_not_count_for_another_with_its_labels() {
    let mut world = scraped(&["up{job='j', instance='a', module='slow'} 1x3 _x8 1x9"], 11);
    for (turn, values) in [(0, "1x12"), (11, "1x40")] {
        let line = format!("up{{job='j', instance='a', module='fast'}} {values}");
        world.memory.load(&line, START_MS + turn * MINUTE - 50_000, 15_000).unwrap();
    }
    set_targets(&mut world, [target("a"), Target { interval_ms: 15_000, ..target("a") }]);
    assert_eq!(world.run(&aligned("{alert: A, expr: 'count(up) < 2'}"), 3..14), "");
}

#[test]
fn a_query_offset_that_prometheus_has_too_leaves_nothing_out_and_delays_nothing() {
    let world = after_replacement(&[]);
    let begun_s = START_MS / 1000;
    let state = format!("ALERTS_FOR_STATE{{alertname='P'}} {begun_s}x2");
    for line in [&state, "ALERTS{alertname='P', alertstate='pending'} 1x2", "x 1x20"] {
        world.memory.load(line, START_MS - 5 * MINUTE, MINUTE).unwrap();
    }

    let rules = "rules: [{alert: A, expr: x}, {alert: P, expr: x, for: 4m}]";
    let group = group(&format!("eval_offset: 0s, query_offset: 5m, {rules}"));
    block_on(group.restore(at(&group, 3), &world)).unwrap();
    assert_eq!(world.run(&group, 3..5), "3+A 4+A 4+P");
}

#[test]
fn an_alert_that_prometheus_keeps_firing_without_its_condition_continues() {
    let world = after_replacement(&[]);
    let state = format!("ALERTS_FOR_STATE{{alertname='A'}} {}x2", START_MS / 1000 + 7);
    for line in [&state, "ALERTS{alertname='A', alertstate='firing'} 1x2", "x 1 0x9"] {
        world.memory.load(line, START_MS + 7_000, MINUTE).unwrap();
    }

    let group = aligned("{alert: A, expr: x > 0, keep_firing_for: 10m}");
    block_on(group.restore(at(&group, 3), &world)).unwrap();
    assert_eq!(world.run(&group, 4..5), "4+A");
}
