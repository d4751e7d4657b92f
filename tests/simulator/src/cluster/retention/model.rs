//! The expected results of reads under retention rules: the samples in the ledger, except those
//! that a rule hides.
//!
//! No sample is within two hours of a retention cutoff, so no sample expires just because time
//! passes during a run.

use crate::Event;
use crate::cluster::ledger::{AckCount, Ledger};
use crate::cluster::plan::FREE_AFTER_S;
use crate::cluster::{EPOCH_MS, Simulation};
use crate::ledger::SampleKey;
use crate::now_ms;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

pub(in crate::cluster) const HOUR_MS: i64 = 3_600_000;
pub(super) const SERIES: u32 = 12;
/// The ages of the samples in hours. Each sample is alone in its hourly downsampling window. The
/// blocks of the ages 13 and 15 are merged into one period, and so are those of 30 and 32.
pub(super) const AGES: [i64; 9] = [1, 5, 13, 15, 16, 30, 32, 40, 70];
const NAMESPACE_HOURS: i64 = 48;
const KEEP_HOURS: [i64; 3] = [10, 22, 90];
/// The retention of the aggregated namespace.
pub(super) const WINDOWS_HOURS: i64 = 100;
/// Selectors that overlap, with the series that they match.
const SELECTORS: [(&str, &[u32]); 4] = [
    (r#"kept{n=~"[0-3]"}"#, &[0, 1, 2, 3]),
    (r#"kept{odd="1"}"#, &[1, 3, 5, 7, 9, 11]),
    (r#"kept{n!~"[0-7]"}"#, &[8, 9, 10, 11]),
    (r#"kept{odd="",n!="0"}"#, &[2, 4, 6, 8, 10]),
];

pub(in crate::cluster) type Found = BTreeMap<SampleKey, u64>;

pub(in crate::cluster) const fn time_of(age: i64) -> i64 {
    EPOCH_MS - age * HOUR_MS + HOUR_MS / 2
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Rule {
    selector: usize,
    hours: i64,
    downsamples: bool,
}

pub(super) fn choose_rules(sim: &Simulation) -> Vec<Rule> {
    let mut selectors = Vec::from_iter((0..SELECTORS.len()).filter(|_| sim.chance(500)));
    selectors.sort_by_cached_key(|_| sim.below(100));
    let rule =
        |selector| Rule { selector, hours: *sim.one_of(&KEEP_HOURS), downsamples: sim.chance(300) };
    selectors.into_iter().map(rule).collect()
}

/// Returns `rules` with the shortest retention raised to the next longer one. A run with a bucket
/// switches to these before it checks that expired samples are removed. An object covers several
/// blocks, and loses a series only when its whole time range has expired. The cutoff of the
/// shortest retention lies inside such a range, so its expired samples would never be removed.
pub(super) fn freeing_periods(rules: &[Rule]) -> Vec<Rule> {
    rules.iter().map(|rule| Rule { hours: rule.hours.max(KEEP_HOURS[1]), ..*rule }).collect()
}

pub(super) fn document(rules: &[Rule]) -> Value {
    let one = |rule: &Rule| {
        let then = Vec::from_iter(rule.downsamples.then(|| format!("1h:{WINDOWS_HOURS}h")));
        json!({ "selector": SELECTORS[rule.selector].0, "keep": format!("{}h", rule.hours), "then": then })
    };
    rules.iter().map(one).collect()
}

#[derive(Clone, Default)]
pub(super) struct Model {
    pub rules: Vec<Rule>,
    /// For each sample, the time since which it may have been hidden continuously.
    hidden_since_ms: BTreeMap<SampleKey, i64>,
    was_hidden: BTreeSet<SampleKey>,
    /// The samples that may have been hidden for a whole grace period, so that nodes may free them.
    may_be_freed: BTreeSet<SampleKey>,
    /// The samples in `may_be_freed` that no rule downsampled at that time. Not even a downsampled
    /// value of them has to exist.
    may_be_lost: BTreeSet<SampleKey>,
}

fn all_keys() -> impl Iterator<Item = SampleKey> {
    (0..SERIES).flat_map(|series| AGES.map(|age| (series, time_of(age))))
}

fn rule_of(rules: &[Rule], series: u32) -> Option<&Rule> {
    rules.iter().find(|rule| SELECTORS[rule.selector].1.contains(&series))
}

fn hides(rules: &[Rule], (series, ms): SampleKey) -> bool {
    ms < EPOCH_MS - rule_of(rules, series).map_or(NAMESPACE_HOURS, |rule| rule.hours) * HOUR_MS
}

impl Model {
    /// The age in hours up to which writes are accepted.
    pub(super) fn accepted_hours(&self) -> i64 {
        let hours = |rule: &Rule| if rule.downsamples { WINDOWS_HOURS } else { rule.hours };
        self.rules.iter().map(hours).fold(NAMESPACE_HOURS, i64::max)
    }

    pub(super) fn has_windows(&self) -> bool {
        self.rules.iter().any(|rule| rule.downsamples)
    }

    fn downsamples(&self, series: u32) -> bool {
        rule_of(&self.rules, series).is_some_and(|rule| rule.downsamples)
    }

    /// Records that some nodes may apply the retention `rules` from now on, and so may hide the
    /// samples that have expired under these rules.
    pub(super) fn begin_change(&mut self, rules: &[Rule]) {
        for key in all_keys().filter(|key| hides(rules, *key)) {
            self.hidden_since_ms.entry(key).or_insert_with(now_ms);
        }
    }

    /// Records that all nodes apply the retention `rules`, so that no other rules hide samples any
    /// more.
    pub(super) fn end_change(&mut self, rules: Vec<Rule>) {
        self.advance();
        self.hidden_since_ms.retain(|key, _| hides(&rules, *key));
        self.rules = rules;
    }

    /// Records that a sample was written. It must be readable, even if an earlier sample with the
    /// same series and timestamp was hidden by a retention rule or removed from disk.
    pub(super) fn note_written(&mut self, key: SampleKey) {
        self.may_be_freed.remove(&key);
        self.may_be_lost.remove(&key);
        self.was_hidden.remove(&key);
    }

    fn advance(&mut self) {
        for (key, since_ms) in &self.hidden_since_ms {
            self.was_hidden.insert(*key);
            if now_ms() - since_ms >= FREE_AFTER_S as i64 * 1000 {
                self.may_be_freed.insert(*key);
                self.may_be_lost.extend((!self.downsamples(key.0)).then_some(*key));
            }
        }
    }

    /// Validates the results of two reads against the retention rules and `ledger`, the record of
    /// all writes. `raw` has read only the raw samples, and `all` has also read the downsampled
    /// values.
    pub(super) fn validate(&mut self, sim: &Simulation, ledger: &Ledger, raw: &Found, all: &Found) {
        self.advance();
        assert!(raw.keys().all(|key| all_keys().any(|known| known == *key)), "{raw:?}");

        for key @ (series, ms) in all_keys() {
            let mut allowed = ledger.allowed(key, ledger.now());
            let is_stored = allowed.iter().all(Option::is_some);
            let found = [raw, all].map(|found| found.get(&key).copied());
            let context = format!("{key:?} is {found:?}, written {allowed:?}, {:?}", self.rules);

            if !hides(&self.rules, key) {
                if is_stored && self.may_be_freed.contains(&key) {
                    // A restored backup may bring back an overwritten value, after the other
                    // replicas have removed the newer value from disk as expired.
                    allowed = ledger.allowed(key, AckCount::BEGINNING);
                }
                assert!(found.iter().all(|one| allowed.contains(one)), "wrong sample: {context}");
                let is_back = found[0].is_some() && self.was_hidden.remove(&key);
                sim.count(Event::HiddenSampleBack, is_back.into());
                sim.count(Event::SampleCompared, is_stored.into());
                continue;
            }

            let may_show = self.downsamples(series) && allowed != [None];
            assert!(
                found[0].is_none() && (may_show || found[1].is_none()),
                "not hidden: {context}"
            );
            sim.count(Event::HiddenSampleAbsent, is_stored.into());
            if may_show && is_stored && !self.may_be_lost.contains(&key) {
                let window = all.get(&(series, ms + HOUR_MS / 2)).copied();
                let value = found[1].or(window);
                assert!(value.is_some(), "neither the sample nor its window: {context}");
                // A downsampled value may be outdated, if its sample was overwritten while no rule
                // downsampled the series.
                assert!(ledger.allowed(key, AckCount::BEGINNING).contains(&value), "{context}");
                sim.count(
                    found[1].map_or(Event::WindowValidated, |_| Event::RawSampleAwaitsWindow),
                    1,
                );
            }
        }
    }

    /// Fails the run unless `listed` is a valid result of a search for the series that have a raw
    /// sample at `ms`. `raw` is the result of a read of the raw samples.
    pub(super) fn validate_search(&self, ms: i64, listed: &BTreeSet<u32>, raw: &Found) {
        for series in 0..SERIES {
            let key = (series, ms);
            if hides(&self.rules, key) && !self.downsamples(series) {
                assert!(!listed.contains(&series), "{key:?} is listed: {:?}", self.rules);
            } else if raw.contains_key(&key) && !self.may_be_freed.contains(&key) {
                assert!(listed.contains(&series), "{key:?} is not listed: {:?}", self.rules);
            }
        }
    }
}
