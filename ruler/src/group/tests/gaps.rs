//! Rules while nobody has scraped. Targets are scraped every minute, like the turns.

use super::*;
use crate::scraped::Target;

fn target(instance: &str) -> Target {
    Target {
        labels: Labels::from_pairs([("job", "j"), ("instance", instance)]).unwrap(),
        interval_ms: MINUTE,
        timeout_ms: 10_000,
        since_ms: 0,
        previous_interval_ms: 0,
        may_rename: false,
    }
}

/// Two targets of the job `j`, whose scraping has resumed just before a turn.
fn scraped(series: &[&str], resumed_turn: i64) -> World {
    let scraping = Scraping {
        targets: Arc::new(["a", "b"].into_iter().map(target).collect()),
        resumed_ms: START_MS + resumed_turn * MINUTE - 40_000,
        is_discovering: false,
    };
    World { scraping: Some(scraping), ..World::new(series) }
}

/// The samples of a metric of one target.
fn of(name: &str, instance: &str, values: &str) -> String {
    format!("{name}{{job=\"j\", instance=\"{instance}\", i=\"{instance}\"}} {values}")
}

/// Nobody has scraped in the turns 4 to 10.
fn after_downtime(more: &[String]) -> World {
    let up = ["a", "b"].map(|instance| of("up", instance, "1x3 _x7 1x20"));
    scraped(&Vec::from_iter(up.iter().chain(more).map(String::as_str)), 11)
}

fn aligned(rules: &str) -> GroupState {
    group(&format!("eval_offset: 0s, rules: [{rules}]"))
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

    // The scrape of turn 4 would have been the first that is missing, so it is not late yet.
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
    renaming.may_rename = true;
    world.scraping.as_mut().unwrap().targets = Arc::new([renaming].into_iter().collect());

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
    world.scraping.as_mut().unwrap().targets = Arc::new([changed].into_iter().collect());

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
    let undiscovered = Target { labels, timeout_ms: 2 * MINUTE, ..target("a") };
    world.scraping.as_mut().unwrap().targets = Arc::new([undiscovered].into_iter().collect());
    assert_eq!(world.run(&aligned("{alert: A, expr: 'absent(up)'}"), 3..15), "14+A");
}

#[test]
fn a_new_cluster_waits_for_its_first_scrapes_although_targets_have_moved_since_some() {
    let mut world = scraped(&[&of("up", "a", "_ _ 1x9"), &of("up", "b", "_x4 1x9")], 4);
    let new = ["a", "b"].map(|of| Target { since_ms: START_MS + MINUTE, ..target(of) });
    world.scraping.as_mut().unwrap().targets = Arc::new(new.into_iter().collect());
    assert_eq!(world.run(&aligned("{alert: A, expr: 'count(up) < 2'}"), 1..7), "");
}

#[test]
fn the_node_does_not_repeat_what_the_prometheus_before_it_has_evaluated() {
    let world = World { replaced_until_ms: Some(START_MS + MINUTE), ..World::new(&["x 1x9"]) };
    let group = aligned("{alert: A, expr: x}, {record: r, expr: x}");
    assert_eq!(world.run(&group, 0..3), "2+A");
    assert_eq!(world.values("count_over_time(r[1h])", &group, 2..3), "1");
}

#[test]
fn the_gap_of_a_recorded_series_is_no_evidence_either() {
    let keys = "eval_offset: 0s, rules: [{record: r, expr: 'sum(up)'}, \
                {alert: A, expr: 'absent(r)'}, {alert: F, expr: 'r > 1'}]";
    let compiled = CompiledGroup::unlimited(&parse(keys), &Labels::default());
    let id = GroupId { tenant: Default::default(), file: "f".into(), name: "g".into() };
    let index = RuleIndex::new(&[(id, Arc::clone(&compiled))].into(), &RuleIndex::default(), 0);
    let world = World { index: Arc::new(index), ..after_downtime(&[]) };

    let group = GroupState::new(&compiled, "f", Settings::default());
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
