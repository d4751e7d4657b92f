//! Each table has the time in seconds, the event at that time, and the action that must follow.

use super::Action::{
    AdoptFiring, AdoptState, Begin, CheckBacklog, CheckInputs, CheckSite, ContinueAlerts, Fill,
    FillInPart, ReadState, ReportOutage,
};
use super::Event::{Checked, Done, Evaluated, Failed};
use super::*;
use crate::schedule::Grid;

const S: i64 = 1_000;
const BEGIN: Action = Begin { skipped: 0 };
const FINE: Outcome = Outcome {
    is_unrecorded: false,
    is_postponed: false,
    has_failed_write: false,
    has_failed_site: false,
    lacks_replicas: false,
    have_all_rules_failed: false,
};
const UNRECORDED: Outcome = Outcome { is_unrecorded: true, ..FINE };

/// A group whose turns are at whole minutes, the next one at 60 s.
struct Group {
    turns: Turns,
    around: Surroundings,
}

impl Group {
    fn new(is_cluster: bool, restored: Restored) -> Self {
        let around = Surroundings {
            now_ms: 0,
            uptime_ms: 0,
            grid: Grid::new(0, 60 * S, None),
            query_offset_ms: 30 * S,
            outage_tolerance_ms: 3600 * S,
            has_recording_rules: true,
            is_cluster,
            is_edited: false,
            is_discovering: false,
            outage: None,
            is_recovering: false,
            interrupted_ms: i64::MIN,
        };
        Self { turns: Turns::new(60 * S, restored, &around), around }
    }

    fn standalone() -> Self {
        Self::new(false, Restored::default())
    }

    fn with_missed(turns_s: &[i64]) -> Self {
        let missed_ms = turns_s.iter().map(|seconds| seconds * S).collect();
        Self::new(false, Restored { missed_ms, ..Restored::default() })
    }

    #[track_caller]
    fn expect(&mut self, table: &[(i64, Event, Action)]) {
        for (row, (seconds, event, action)) in table.iter().enumerate() {
            self.around.now_ms = seconds * S;
            self.around.uptime_ms = seconds * S;
            assert_eq!(self.turns.next(event.clone(), &self.around), *action, "in row {row}");
        }
    }

    /// Expects an evaluation at `seconds` that runs without delay, ends with `outcome`, and is
    /// followed by the action `then`.
    #[track_caller]
    fn expect_turn(&mut self, seconds: i64, outcome: Outcome, then: Action) {
        self.expect(&[
            (seconds, Done, BEGIN),
            (seconds, Done, CheckInputs(seconds * S)),
            (seconds, Checked(true), evaluate(seconds)),
            (seconds, Evaluated(outcome), then),
        ]);
    }
}

const fn outage(length_s: i64, end_s: i64) -> Outage {
    Outage { length_ms: length_s * S, end_ms: end_s * S, has_scraped: true }
}

const fn evaluate(seconds: i64) -> Action {
    Action::Evaluate { turn_ms: seconds * S, stops_waiting: false }
}

#[test]
fn a_group_follows_its_grid_through_edits_and_a_clock_that_is_set_back() {
    let mut group = Group::standalone();
    group.expect(&[(10, Done, sleep(50 * S))]);
    group.expect_turn(60, FINE, sleep(60 * S));

    group.around.is_edited = true;
    group.around.grid = Grid::new(0, 50 * S, None);
    group.expect(&[(70, Done, ContinueAlerts)]);
    group.around.is_edited = false;
    group.expect(&[(70, Done, sleep(30 * S)), (10, Done, sleep(40 * S))]);
}

#[test]
fn after_a_start_a_group_waits_a_while_for_the_discovery_of_targets() {
    let mut group = Group::with_missed(&[0]);
    group.around.is_discovering = true;
    group.expect(&[(1, Done, sleep(250)), (29, Done, sleep(250)), (30, Done, CheckInputs(0))]);
}

#[test]
fn after_a_pause_a_group_waits_for_the_backlog_and_then_fills_its_gap() {
    let mut group = Group::standalone();
    let outage = outage(90, 130);
    group.around.outage = Some(outage);
    group.expect(&[
        (130, Done, CheckBacklog(outage)),
        // This check has taken one second, so the next begins ten seconds after it began.
        (131, Checked(false), sleep(S)),
        (132, Done, sleep(S)),
        (140, Done, CheckBacklog(outage)),
        (140, Checked(true), sleep(S)),
    ]);
    assert_eq!(group.turns.progress().first_skipped_ms, Some(60 * S));

    group.expect(&[
        (141, Done, BEGIN),
        (141, Done, CheckInputs(120 * S)),
        (141, Checked(true), evaluate(120)),
        (141, Evaluated(FINE), CheckInputs(60 * S)),
        (141, Checked(false), sleep(20)),
        (142, Done, CheckInputs(60 * S)),
        (142, Checked(true), Fill(60 * S)),
        (142, Done, sleep(38 * S)),
    ]);
    assert_eq!(group.turns.progress().first_missed_ms, None);
}

#[test]
fn an_outage_that_is_noticed_late_ends_the_turn_before_its_rules_run() {
    let mut group = Group::standalone();
    group.expect(&[(60, Done, BEGIN), (60, Done, CheckInputs(60 * S))]);

    let outage = outage(40, 100);
    group.around.outage = Some(outage);
    group.expect(&[(100, Checked(true), CheckBacklog(outage))]);
}

#[test]
fn only_the_first_turn_waits_for_inputs_and_none_postpones_rules_for_ever() {
    let mut group = Group::with_missed(&[0]);
    group.expect(&[
        (60, Done, BEGIN),
        (60, Done, CheckInputs(60 * S)),
        (60, Checked(false), CheckInputs(0)),
        (60, Checked(false), sleep(20)),
        (61, Done, CheckInputs(60 * S)),
        (61, Checked(false), CheckInputs(0)),
        (61, Checked(true), Fill(0)),
        (61, Done, CheckInputs(60 * S)),
        (61, Checked(false), sleep(20)),
        (62, Done, CheckInputs(60 * S)),
        (62, Checked(false), sleep(40)),
        (70, Done, CheckInputs(60 * S)),
        (70, Checked(false), evaluate(60)),
        (70, Evaluated(Outcome { is_postponed: true, ..FINE }), CheckInputs(60 * S)),
        (70, Checked(false), sleep(80)),
        (360, Done, Begin { skipped: 4 }),
        (360, Done, CheckInputs(360 * S)),
        (360, Checked(false), Action::Evaluate { turn_ms: 360 * S, stops_waiting: true }),
    ]);
}

#[test]
fn a_failing_rule_pauses_filling_and_then_the_others_are_filled_without_it() {
    let mut group = Group::with_missed(&[1]);
    group.expect(&[
        (10, Done, CheckInputs(S)),
        (10, Checked(true), Fill(S)),
        (10, Failed, sleep(50 * S)),
    ]);
    group.expect_turn(60, UNRECORDED, sleep(60 * S));
    group.expect_turn(120, UNRECORDED, CheckInputs(S));
    group.expect(&[(120, Checked(true), FillInPart(S)), (120, Done, sleep(60 * S))]);
    assert_eq!(group.turns.progress().first_skipped_ms, None);

    group.expect_turn(180, FINE, CheckInputs(S));
    group.expect(&[(180, Checked(true), Fill(S))]);
}

#[test]
fn failed_writes_and_a_failed_site_are_outages_of_the_group() {
    let mut group = Group::standalone();
    let unwritten = Outcome { has_failed_write: true, ..UNRECORDED };
    group.expect_turn(60, unwritten, sleep(60 * S));
    group.expect_turn(120, unwritten, sleep(60 * S));
    group.expect_turn(180, FINE, CheckBacklog(outage(120, 180)));

    let mut group = Group::standalone();
    let lacks_site = Outcome { has_failed_site: true, ..FINE };
    group.expect_turn(60, lacks_site, sleep(60 * S));
    group.expect(&[
        (120, Done, BEGIN),
        (120, Done, CheckSite(120 * S)),
        (120, Checked(false), CheckInputs(120 * S)),
        (120, Checked(true), evaluate(120)),
        (120, Evaluated(lacks_site), sleep(60 * S)),
        (180, Done, BEGIN),
        (180, Done, CheckSite(180 * S)),
        (180, Checked(true), CheckBacklog(outage(180, 180))),
    ]);
}

#[test]
fn a_leader_that_was_cut_off_continues_from_what_another_has_stored() {
    let cut_off = Outcome { lacks_replicas: true, have_all_rules_failed: true, ..FINE };
    for (stored_s, is_adopted) in [(60, false), (120, true)] {
        let mut group = Group::new(true, Restored::default());
        group.expect_turn(60, cut_off, ReportOutage);
        group.expect(&[
            (120, Done, BEGIN),
            (120, Done, ReadState(120 * S)),
            (120, Failed, evaluate(120)),
            (120, Evaluated(cut_off), ReportOutage),
            (180, Done, BEGIN),
            (180, Done, ReadState(180 * S)),
        ]);

        let read = Event::StateRead { last_turn_ms: Some(stored_s * S), missed_ms: Vec::new() };
        match is_adopted {
            true => group.expect(&[(180, read, AdoptState), (180, Done, CheckInputs(180 * S))]),
            false => group.expect(&[(180, read, CheckInputs(180 * S))]),
        }
        group.expect(&[(180, Checked(true), evaluate(180)), (180, Evaluated(FINE), sleep(60 * S))]);

        for seconds in [240, 300, 360] {
            group.expect(&[
                (seconds, Done, BEGIN),
                (seconds, Done, AdoptFiring(seconds * S)),
                (seconds, Done, CheckInputs(seconds * S)),
                (seconds, Checked(true), evaluate(seconds)),
                (seconds, Evaluated(FINE), sleep(60 * S)),
            ]);
        }
        group.expect_turn(420, FINE, sleep(60 * S));
    }
}

#[test]
fn only_an_outage_of_the_node_gives_another_leader_a_reason_to_take_over() {
    let mut group = Group::new(true, Restored::default());
    group.expect_turn(60, Outcome { lacks_replicas: true, ..FINE }, sleep(60 * S));

    group.around.interrupted_ms = 125 * S;
    group.expect(&[(125, Done, BEGIN), (125, Done, ReadState(120 * S))]);

    let restored = Restored { last_turn_ms: Some(-120 * S), alerts: 1, ..Restored::default() };
    Group::new(true, restored).expect(&[(60, Done, BEGIN), (60, Done, AdoptFiring(60 * S))]);
}

#[test]
#[should_panic(expected = "Failed does not end Idle")]
fn an_event_of_another_action_is_a_bug() {
    Group::standalone().expect(&[(0, Failed, BEGIN)]);
}
