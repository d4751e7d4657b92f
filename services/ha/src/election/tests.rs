//! Elections by example, by random claims, and with simulated replicas and nodes.

use super::*;
use m3_testing::Random;
use std::collections::VecDeque;

const TIMING: Timing = Timing::new(Duration::from_secs(30));
const S: i64 = 1000;

fn claim(replica: &str, oldest_s: i64, newest_s: i64, arrived_s: i64) -> Claim {
    let samples_ms = Some((oldest_s * S, newest_s * S));
    Claim {
        replica: replica.to_owned(),
        samples_ms,
        marker_ms: None,
        arrived_ms: arrived_s * S,
        is_steady: false,
    }
}

fn marker(replica: &str, time_s: i64) -> Claim {
    Claim { samples_ms: None, marker_ms: Some(time_s * S), ..claim(replica, 0, 0, time_s) }
}

fn after(claims: impl IntoIterator<Item = Claim>) -> Election {
    let grant = |election: Election, claim| election.grant(&claim, TIMING).unwrap_or(election);
    claims.into_iter().fold(Election::default(), grant)
}

/// The terms in whole seconds.
fn terms(election: &Election) -> Vec<(&str, i64, i64)> {
    let seconds = |ms: i64| (ms + S / 2).div_euclid(S);
    let all = election.terms.iter();
    all.map(|term| (&*term.replica, seconds(term.from_ms), seconds(term.until_ms))).collect()
}

#[test]
fn the_standby_takes_over_after_the_timeout_and_a_gap() {
    let first = [claim("a", 0, 0, 0), claim("b", 34, 34, 34)];
    assert_eq!(terms(&after(first.clone())), [("a", -5, 30)]);
    let election = after(first.into_iter().chain([claim("b", 36, 36, 36), claim("a", 1, 50, 50)]));
    assert_eq!(terms(&election), [("a", -5, 30), ("b", 35, 66)]);
}

#[test]
fn a_term_is_renewed_twice_in_a_timeout() {
    let mut election = Election::default();
    let mut changes = 0;
    for claim in (0..320).flat_map(|s| [claim("a", s, s, s), claim("b", s, s, s)]) {
        if let Some(next) = election.grant(&claim, TIMING) {
            election = next;
            changes += 1;
        }
    }
    assert_eq!((terms(&election), changes), (vec![("a", -5, 334)], 20));
}

#[test]
fn backlogs_fill_the_time_that_nobody_has() {
    let election = after([claim("a", 0, 0, 0), claim("b", 600, 600, 600), claim("a", 1, 610, 610)]);
    assert_eq!(terms(&election), [("a", -5, 590), ("b", 595, 630)]);
    let election = after([claim("a", 0, 0, 0), claim("a", 600, 600, 600), claim("b", 1, 610, 610)]);
    assert_eq!(terms(&election), [("a", -5, 30), ("b", 35, 590), ("a", 595, 630)]);
}

#[test]
fn history_belongs_to_the_replica_that_sends_it_first() {
    let election = after([
        claim("a", 0, 0, 0),
        claim("old", -9000, -5000, 1),
        claim("b", -9000, -5000, 2),
        claim("b", -5000, 2, 2),
    ]);
    assert_eq!(terms(&election), [("old", -9005, -4970), ("b", -4965, -10), ("a", -5, 30)]);
}

#[test]
fn staleness_markers_win_no_election_and_no_time_beyond_themselves() {
    assert_eq!(terms(&after([marker("a", 0)])), []);
    assert_eq!(terms(&after([claim("a", 0, 0, 0), marker("b", 60)])), [("a", -5, 30)]);
    assert_eq!(terms(&after([claim("a", 0, 0, 0), marker("a", 29)])), [("a", -5, 30)]);
    assert_eq!(terms(&after([claim("a", 0, 0, 0), marker("a", 60)])), [("a", -5, 60)]);
    let late = after([claim("a", 0, 0, 0), claim("b", 40, 40, 40), marker("a", 41)]);
    assert_eq!(terms(&late), [("a", -5, 30), ("b", 35, 70)]);
}

#[test]
fn a_wrong_clock_does_not_depose_the_leader() {
    for error_s in [-120, 120] {
        let both = |s| [claim("a", s, s, s), claim("b", s + error_s, s + error_s, s)];
        let election = after((0..600).flat_map(both));
        assert_eq!(election.leader(), Some("a"));
        assert!(terms(&election).iter().all(|term| term.0 == "a"), "{election:?}");
    }
}

#[test]
fn a_held_election_keeps_its_leader() {
    let election = after([claim("a", 0, 0, 0)]);
    assert_eq!(terms(&election.hold(&claim("b", 500, 500, 500), TIMING)), [("a", -5, 530)]);
}

#[test]
fn an_election_keeps_a_bounded_number_of_terms() {
    let flapping =
        after((0..500).map(|at| claim(["a", "b"][at as usize % 2], at * 40, at * 40, at * 40)));
    assert_eq!((flapping.terms.len(), flapping.leader()), (TERMS_MAX, Some("b")));
    let history = flapping.grant(&claim("old", -9000, -8000, 30_000), TIMING).unwrap();
    assert_eq!(terms(&history)[0], ("old", -9005, -7970));
    let sparse = after((0..500).map(|at| claim("a", at * 900, at * 900, at * 900)));
    assert_eq!(sparse.terms.len(), TERMS_MAX);
    assert!((0..500).all(|at| sparse.term_at(at * 900 * S).is_some()));
}

#[test]
fn documents_that_break_the_invariants_are_rejected() {
    let election = after([claim("a", 0, 0, 0), claim("b", 40, 40, 40)]);
    assert_eq!(Election::decode(&election.encode()), Some(election.clone()));

    let changes: [fn(&mut Election); 3] = [
        |election| election.terms.reverse(),
        |election| election.terms[1].until_ms = i64::MAX,
        |election| election.terms[0].clock.lag_ms = i64::MIN,
    ];
    for change in changes {
        let mut wrong = election.clone();
        change(&mut wrong);
        assert_eq!(Election::decode(&wrong.encode()), None);
    }
}

#[test]
fn no_claim_changes_the_replica_of_a_time() {
    let mut random = Random::new("no_claim_changes_the_replica_of_a_time");
    for _ in 0..100 {
        let mut election = Election::default();
        for now_s in 0..40 {
            let replica = random.of(&["a", "b", "c"]);
            let oldest_s = random.below(1500_i64) - 1000;
            let newest_s = oldest_s + random.of(&[0, 0, 10, 200]);
            let mut claim = claim(replica, oldest_s, newest_s, now_s * 10);
            claim.marker_ms = random.of(&[None, Some((newest_s + 40) * S)]);

            let Some(next) = election.grant(&claim, TIMING) else { continue };
            assert!(next.is_valid() && next.changed_ms > election.changed_ms, "{next:?}");
            for term in &election.terms {
                let grown = next.term_at(term.from_ms).unwrap();
                assert!(grown.replica == term.replica && grown.until_ms >= term.until_ms);
            }

            for [a, b] in next.terms.array_windows() {
                assert!(a.replica == b.replica || b.from_ms - a.until_ms > TIMING.gap_ms());
            }
            election = next;
        }
    }
}

/// A Prometheus that scrapes a counter whose value is the true time.
#[derive(Default)]
struct Replica {
    name: &'static str,
    clock_error_ms: i64,
    /// Timestamps and values that are not sent yet.
    queue: VecDeque<(i64, i64)>,
    down_until_s: i64,
    delayed_until_s: i64,
}

/// Nodes that each have a copy of the election, which they update only when it settles nothing.
#[derive(Default)]
struct Nodes {
    recorded: Election,
    copies: [Election; 3],
    lags: [Lags; 3],
    stored: BTreeMap<i64, i64>,
}

impl Nodes {
    fn write(&mut self, node: usize, replica: &str, samples: &[(i64, i64)], arrived_ms: i64) {
        let times = (samples[0].0, samples[samples.len() - 1].0);
        let is_steady = self.lags[node].observe(replica, (times.1, arrived_ms), TIMING);
        if self.copies[node].accepts_range(replica, times, TIMING).is_none() {
            let replica = replica.to_owned();
            let claim =
                Claim { replica, samples_ms: Some(times), marker_ms: None, arrived_ms, is_steady };
            if let Some(next) = self.recorded.grant(&claim, TIMING) {
                self.recorded = next;
            }
            self.copies[node] = self.recorded.clone();
        }

        let is_elected =
            |time| self.copies[node].term_at(time).is_some_and(|of| of.replica == replica);
        self.stored.extend(samples.iter().copied().filter(|(time, _)| is_elected(*time)));
    }
}

/// Simulates two HA replicas for half an hour. At times one of them is down, or with `has_delays`
/// buffers its samples and sends them late. Returns the stored samples by timestamp; each value is
/// the true time at which it was scraped.
fn simulate(random: &mut Random, clock_errors_s: [i64; 2], has_delays: bool) -> BTreeMap<i64, i64> {
    let mut replicas = [("a", 0), ("b", 1)].map(|(name, at): (_, usize)| Replica {
        name,
        clock_error_ms: clock_errors_s[at] * S,
        ..Replica::default()
    });

    // Replica `b` starts late, because the election needs a while to see that the lag of `a` comes
    // from a wrong clock, not from a backlog.
    replicas[1].down_until_s = 40;

    let mut nodes = Nodes::default();
    let mut well_from_s = 120;

    for now_s in 0..1800 {
        if now_s >= well_from_s && random.below(30_u64) == 0 {
            let replica = &mut replicas[random.below(2_usize)];
            let end_s = now_s + random.below(200_i64);
            match has_delays && random.of(&[true, false]) {
                true => replica.delayed_until_s = end_s,
                false => replica.down_until_s = end_s,
            }
            well_from_s = end_s + 200;
        }
        for replica in replicas.iter_mut().filter(|replica| now_s >= replica.down_until_s) {
            let now_ms = now_s * S;
            // A scrape takes up to a second.
            replica.queue.push_back((now_ms + replica.clock_error_ms, now_ms + random.below(S)));
            if now_s >= replica.delayed_until_s {
                let count = replica.queue.len().min(1 + random.below(20_usize));
                let samples: Vec<_> = replica.queue.drain(..count).collect();
                nodes.write(random.below(3), replica.name, &samples, now_ms + S);
            }
        }
    }

    nodes.stored
}

#[test]
fn a_counter_never_falls_and_gaps_are_short() {
    let mut random = Random::new("a_counter_never_falls_and_gaps_are_short");
    for round in 0..60 {
        let error_s = if round % 2 == 0 { 0 } else { random.below(240_i64) - 120 };
        let errors_s = random.of(&[[error_s, 0], [0, error_s], [error_s, error_s]]);
        let stored: Vec<_> = simulate(&mut random, errors_s, error_s == 0).into_iter().collect();
        assert!(stored.len() > 900, "round {round}: {} samples", stored.len());

        for [a, b] in stored.array_windows() {
            assert!(a.1 <= b.1, "round {round}, clocks {errors_s:?}: {a:?} before {b:?}");
            // A failover leaves a gap of up to 38 s: the timeout of 30 s, 5 s between the replicas'
            // terms, and some slack. Twice that is allowed, since a replica that delays its samples
            // may have timed out too.
            let gap_s_max = 2 * 38 + error_s.abs();
            assert!(b.0 - a.0 <= gap_s_max * S, "round {round}, {errors_s:?}: {a:?} to {b:?}");
        }
    }
}
