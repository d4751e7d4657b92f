//! Finds out whether a rule's query covers a period in which no node has scraped its targets.
//!
//! Unlike the backlog of a remote write client, those samples will never arrive. Their absence says
//! nothing about the targets, so it must not fire or resolve alerts. Say a target is scraped every
//! 10 s, the node is down from 100 to 200 s, and scrapes again at 205 and 215 s. A rule with
//! `rate(x[1m])` is then treated as follows:
//!
//! | time of the query | doubt | its recorded series | its alerts |
//! |---|---|---|---|
//! | 110 to 215 s | [`Doubt::Unscraped`] | have a gap | stay as they are |
//! | 215 to 255 s | [`Doubt::Incomplete`] | are recorded | may fire, and do not resolve |
//!
//! Gaps are detected from the stored series `up`, so every leader of a group finds the same gaps.
//!
//! Always holds: a doubt ends a bounded time after scraping should have resumed, even if scraping
//! has not resumed.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use m3_metric::go_regex::Budget;
use m3_metric::value::Element;
use m3_metric::{MatchOp, Matcher};
use m3_query::promql::Combined;

use super::alert::Doubt;
use super::evaluator::Evaluator;
use super::origin::Origin;
use super::series::selector_text;
use super::sources::{Source, sources};
use super::{Backend, Definition, RuleError};
use crate::compiled::{CompiledRule, value_of};
use crate::index::Patterns;
use crate::limits::{INCOMPLETE_MS_MAX, PRODUCERS_WORK_MAX};
use crate::scraped::{Scraping, Target, job_and_instance, job_key, key, key_of};

/// The time allowed for a node to learn that it has taken over a target, and to store a scrape.
const HANDOVER_MS: i64 = 7_000;
/// A scrape may be late by its interval divided by this number before it counts as missed.
const LATE_PART: i64 = 10;
/// A range is incomplete if it lacks more than one in this many of its expected scrapes.
const INCOMPLETE_PART: i64 = 20;
/// How long a selector that matches no series waits for the first scrape of new targets, unless it
/// names a `job` or an `instance`.
const EMPTY_WAIT_MS_MAX: i64 = 90_000;
/// How many targets are processed before the task yields.
const SLICE_TARGETS: usize = 512;

/// One value of a query on `up` for each target, by the hash of the target's `job` and `instance`.
type ByTarget = Rc<BTreeMap<u64, f64>>;

/// How missed scrapes affect the series of one selector.
struct SeriesDoubts {
    /// The doubt for each hash of a `job` and an `instance`. A job alone and an instance alone have
    /// entries too, with the worst doubt of their series.
    by_key: BTreeMap<u64, Doubt>,
    worst: Doubt,
    /// The doubt about a target that has no series for this selector yet, and so no entry above.
    of_others: Doubt,
    combined: Combined,
}

impl SeriesDoubts {
    const fn new(of_others: Doubt, combined: Combined) -> Self {
        Self { by_key: BTreeMap::new(), worst: of_others, of_others, combined }
    }

    fn raise(&mut self, key: u64, doubt: Doubt) {
        let known = self.by_key.entry(key).or_default();
        *known = doubt.max(*known);
        self.worst = doubt.max(self.worst);
    }
}

/// How missed scrapes affect the result of a rule.
#[derive(Default)]
pub(super) struct Doubts {
    of_selectors: Vec<SeriesDoubts>,
    /// Whether a target that might have series for the rule has never been scraped.
    pub(super) lacks_first_scrape: bool,
}

impl Doubts {
    pub(super) fn worst(&self) -> Doubt {
        self.of_selectors.iter().map(|one| one.worst).max().unwrap_or_default()
    }

    /// Whether the rule's whole result is unreliable: for some selector, all series come from
    /// targets whose scrapes are missing ([`Doubt::Unscraped`]).
    pub(super) fn is_all_unscraped(&self) -> bool {
        let is_unscraped = |doubt: &Doubt| *doubt == Doubt::Unscraped;
        self.of_selectors
            .iter()
            .any(|one| is_unscraped(&one.worst) && one.by_key.values().all(is_unscraped))
    }

    /// How far one element of the rule's result, whose `job` and `instance` are `origin`, may be
    /// wrong because of missed scrapes. An element with both labels depends only on that target's
    /// series, so missed scrapes of other targets do not affect it. The exception is a selector
    /// whose series are aggregated: in `x / on (job) group_left sum by (job) (x)`, each element
    /// depends on all targets of its job through the divisor.
    pub(super) fn of(&self, origin: Origin) -> Doubt {
        let of_selector = |one: &SeriesDoubts| {
            let known = |key: u64| one.by_key.get(&key).copied();
            match origin.target(one.combined) {
                Some(target) => known(target).unwrap_or(one.of_others),
                None => origin.job_or_instance(one.combined).and_then(known).unwrap_or(one.worst),
            }
        };
        self.of_selectors.iter().map(of_selector).max().unwrap_or_default()
    }
}

/// The targets that lack scrapes in a selector's range of time. Whether they have any series that
/// the selector matches is checked later.
#[derive(Default)]
struct Lacking<'a> {
    by_key: BTreeMap<u64, Doubt>,
    /// The targets without any scrape within the outage tolerance, whose series are thus unknown.
    unknown: Vec<&'a Target>,
    /// The worst doubt about any target whose series may have another `job` or `instance` than the
    /// target itself, as with `honor_labels`.
    of_renaming: Doubt,
    /// Like `of_renaming`, for each job. The key is the hash of the job with an empty instance.
    of_renaming_job: BTreeMap<u64, Doubt>,
    /// The greatest age of the last scrape among the targets with [`Doubt::Unscraped`]. The next
    /// field is the smallest such age among those whose series may have another `job` or
    /// `instance`.
    age_ms_max: i64,
    renaming_age_ms_min: Option<i64>,
}

/// Detects missed scrapes for one evaluation of a group, and caches its queries for all rules.
pub(super) struct Gaps<'a, B> {
    group: &'a Definition,
    backend: &'a B,
    turn_ms: i64,
    scraping: &'a Scraping,
    /// The results of queries for `up`, by their text and time.
    known: BTreeMap<(String, i64), ByTarget>,
}

impl<'a, B: Backend> Gaps<'a, B> {
    /// Prepares the check for missed scrapes in the evaluation at `turn_ms`. `None` if no check is
    /// needed: the node has no scrape targets, or scraping has run for long enough without an
    /// interruption or a change of the jobs.
    pub(super) fn new(group: &'a Definition, turn_ms: i64, backend: &'a B) -> Option<Self> {
        let scraping = backend.scraping().filter(|all| !all.targets.by_key.is_empty())?;
        let gaps = Self { group, backend, turn_ms, scraping, known: BTreeMap::new() };
        let changed_ms = scraping.changed_ms.map_or(i64::MIN, |ms| gaps.scraped_after_ms(ms));
        let until_ms = changed_ms.max(gaps.all_scraped_ms() + INCOMPLETE_MS_MAX);
        (turn_ms - group.offset_ms < until_ms).then_some(gaps)
    }

    /// The Unix time by which all targets should have been scraped once, after the scrape jobs were
    /// edited at the uptime `edited_ms`.
    fn scraped_after_ms(&self, edited_ms: i64) -> i64 {
        let all = &self.scraping.targets;
        let wait_ms = (all.interval_ms + all.timeout_ms + HANDOVER_MS).min(EMPTY_WAIT_MS_MAX);
        self.backend.start_ms() + edited_ms + wait_ms
    }

    /// The uptime at which the rules with this rule's name were last added or changed.
    fn edited_ms(&self, rule: &CompiledRule) -> Option<i64> {
        self.backend.rules().edits(&self.group.tenant, &rule.source.name).changed_ms
    }

    /// Whether the rule and a scrape job were both edited so recently that the metric which the
    /// selector `source` reads may be new. Because of the query offset, the rule then reads a time
    /// before the first scrape, where `absent()` would fire falsely.
    fn may_precede_input(&self, rule: &CompiledRule, source: &Source) -> bool {
        let edited_ms = self.edited_ms(rule);
        let both_ms = edited_ms.zip(self.scraping.changed_ms).map(|(rule, jobs)| rule.min(jobs));
        both_ms.is_some_and(|ms| self.turn_ms - self.group.offset_ms < self.scraped_after_ms(ms))
            && source.offset_ms == 0
            && !source.is_recorded
    }

    /// The Unix time at which scraping of a job last began or resumed: the later of the job's start
    /// (the uptime `since_ms`) and the end of the last interruption.
    fn resumed_ms(&self, since_ms: i64) -> i64 {
        self.backend.start_ms() + self.scraping.resumed_ms.max(since_ms)
    }

    /// The Unix time by which every target should have been scraped twice since scraping resumed.
    fn all_scraped_ms(&self) -> i64 {
        let all = &self.scraping.targets;
        self.resumed_ms(all.since_ms) + 2 * all.interval_ms + all.timeout_ms + HANDOVER_MS
    }

    /// Finds out how missed scrapes affect a rule. `may_resolve` says whether the rule has firing
    /// alerts. Only then does it also check whether range selectors lack some of their samples
    /// ([`Doubt::Incomplete`]), which could resolve an alert falsely.
    pub(super) async fn doubts(
        &mut self,
        rule: &Arc<CompiledRule>,
        may_resolve: bool,
    ) -> Result<Doubts, RuleError> {
        match Box::pin(self.find_doubts(rule, may_resolve)).await {
            // The queries that look for missed scrapes may exceed a limit that the rule's own query
            // is within. The rule then runs without this check.
            Err(error) if !error.is_transient() => Ok(Doubts::default()),
            outcome => outcome,
        }
    }

    async fn find_doubts(
        &mut self,
        rule: &Arc<CompiledRule>,
        may_resolve: bool,
    ) -> Result<Doubts, RuleError> {
        let time_ms = self.turn_ms - self.group.offset_ms;
        let mut doubts = Doubts::default();

        for source in sources(self.group, rule, time_ms, &self.backend.rules()) {
            // Rules check for missed scrapes only for `INCOMPLETE_MS_MAX` after a gap. A selector
            // with a larger `offset` reaches the gap only after that, so it is skipped.
            if source.offset_ms > INCOMPLETE_MS_MAX {
                continue;
            }

            let lookback_ms = self.group.settings.lookback_ms;
            let is_edited = self.may_precede_input(rule, &source);
            if is_edited && self.series(&source, lookback_ms, source.time_ms).await?.is_empty() {
                doubts.of_selectors.push(SeriesDoubts::new(Doubt::Unscraped, source.combined));
                continue;
            }

            // The first step of a subquery uses the last sample before it, so the range that must
            // have no gap begins one scrape interval earlier.
            let interval_ms = self.scraping.targets.interval_ms;
            let margin_ms = if source.window().is_in_subquery { interval_ms } else { 0 };
            let reach_ms =
                if may_resolve { source.averaged_ms.saturating_add(margin_ms) } else { 0 };
            if source.time_ms >= self.all_scraped_ms() + reach_ms.min(INCOMPLETE_MS_MAX) {
                continue;
            }

            let mut lacking = self.lacking(&source, reach_ms).await?;
            let edited_ms = self.edited_ms(rule);
            lacking.unknown.retain(|target| self.is_awaited(target, &source, edited_ms));
            let lacks_first_scrape =
                self.may_lack_series(&source, &lacking.unknown, is_edited).await?;
            if lacks_first_scrape || !lacking.by_key.is_empty() {
                let of_series = self.of_series(&source, &lacking, lacks_first_scrape).await?;
                doubts.of_selectors.push(of_series);
                doubts.lacks_first_scrape |= lacks_first_scrape;
            }
        }
        Ok(doubts)
    }

    /// Finds the targets whose latest scrapes are missing at the time that the selector `source`
    /// reads. If `reach_ms` is not zero, it also finds those that lack too many scrapes in the
    /// `reach_ms` before that time ([`Doubt::Incomplete`]).
    async fn lacking(&mut self, source: &Source, reach_ms: i64) -> Result<Lacking<'a>, RuleError> {
        let time_ms = source.time_ms;
        let window = source.window();
        let reach_ms = reach_ms.min(self.group.tolerance_ms());
        let scraping = self.scraping;

        let last_ms = self.last_scrapes(time_ms).await?;
        let in_range = self.count_scrapes(window.growth_range_ms, time_ms).await?;
        let in_reach = self.count_scrapes(reach_ms, time_ms).await?;
        let (before, first) = match reach_ms {
            0 => Default::default(),
            _ => (
                self.last_scrapes(time_ms.min(self.resumed_ms(scraping.targets.since_ms))).await?,
                self.of_up(["min", "ts_of_first_over_time"], reach_ms, time_ms).await?,
            ),
        };

        let mut lacking = Lacking::default();
        for (number, (key, target)) in scraping.targets.by_key.iter().enumerate() {
            if number % SLICE_TARGETS == 0 {
                self.backend.pause().await;
            }

            let Target { interval_ms, timeout_ms, since_ms, .. } = *target;
            let resumed_ms = self.resumed_ms(since_ms);
            let first_by_ms = resumed_ms + interval_ms + timeout_ms + HANDOVER_MS;
            let second_by_ms = first_by_ms + interval_ms;
            let complete_by_ms = first_by_ms + reach_ms.min(INCOMPLETE_MS_MAX);
            let time_of = |times: &ByTarget| times.get(key).map(|s| (s * 1000.0).round() as i64);

            let former_key = job_key(&target.labels);
            let Some(last_ms) = time_of(&last_ms) else {
                lacking.unknown.extend((time_ms < first_by_ms).then_some(target));

                // The target has no `up` sample, but may replace an earlier target of the same job
                // that had another address. If the last scrape of the job's earlier targets is
                // overdue, this target counts as having missed scrapes.
                let former_ms = last_ms.get(&former_key).map(|s| (s * 1000.0).round() as i64);
                let age_ms = former_ms.filter(|ms| *ms < resumed_ms).map_or(0, |ms| time_ms - ms);
                if age_ms > interval_ms + interval_ms / LATE_PART && time_ms < first_by_ms {
                    lacking.add(former_key, target, Doubt::Unscraped, age_ms);
                }

                // The relabeling that the node applies to all writes may drop the target's `up`, so
                // its absence proves nothing. Scrapes are then assumed to be missing until the
                // target should have been scraped, and the selector's series are checked later.
                let needs_two = window.growth_range_ms > 0;
                let scraped_by_ms = if needs_two { second_by_ms } else { first_by_ms };
                if target.may_lack_up && time_ms < scraped_by_ms.max(complete_by_ms) {
                    let is_scraped = time_ms >= scraped_by_ms;
                    let doubt = if is_scraped { Doubt::Incomplete } else { Doubt::Unscraped };
                    lacking.add(*key, target, doubt, interval_ms + interval_ms / LATE_PART);
                    lacking.age_ms_max = self.group.tolerance_ms();
                }
                continue;
            };

            // A configuration reload may have shortened the scrape interval, so for times before
            // the reload the previous interval applies.
            let interval_at = |time_ms: i64| match time_ms < self.backend.start_ms() + since_ms {
                true => interval_ms.max(target.previous_interval_ms).max(1),
                false => interval_ms.max(1),
            };
            let twins = scraping.targets.twins.get(key).map_or(1, |all| 1 + all.len() as i64);
            let count = |counts: &ByTarget| counts.get(key).map_or(0, |sum| *sum as i64) / twins;
            let age_ms = time_ms - last_ms;
            let due_ms = interval_at(last_ms) + interval_ms / LATE_PART;

            // An instant selector such as `x offset 1m` can use the last sample before the gap, as
            // long as that sample is within the lookback.
            let is_past_value =
                source.offset_ms > 0 && source.reach_ms + source.recorded_every_ms == 0;
            let valid_ms = if is_past_value { self.group.settings.lookback_ms - 1 } else { 0 };
            let lacks_last =
                age_ms > due_ms.max(valid_ms) && last_ms < resumed_ms && time_ms < first_by_ms;
            let lacks_twin = twins > 1 && time_ms < first_by_ms && {
                let range_ms = due_ms.max(valid_ms);
                count(&self.of_up(["count", "count_over_time"], range_ms, time_ms).await?) == 0
            };
            let lacks_second = count(&in_range) < 2
                && window.growth_range_ms >= 2 * interval_at(time_ms - window.growth_range_ms)
                && time_ms < second_by_ms;

            // Counting scrapes is not enough: an extra scrape after the gap could make up for one
            // that is missing at the start of the range. So the first scrape's time is checked too.
            let start_ms = time_ms - reach_ms;
            let expected = reach_ms / interval_at(start_ms);
            let late_ms = time_of(&first).map_or(0, |ms| ms - start_ms - interval_at(start_ms));
            let is_incomplete = (expected - count(&in_reach)) * INCOMPLETE_PART > expected
                || late_ms > (reach_ms / INCOMPLETE_PART).max(interval_ms / LATE_PART);
            let was_scraped = before.contains_key(key) || before.contains_key(&former_key);
            let lacks_many = is_incomplete && was_scraped && time_ms < complete_by_ms;

            if lacks_last || lacks_twin || lacks_second {
                lacking.add(*key, target, Doubt::Unscraped, age_ms);
            } else if lacks_many {
                lacking.add(*key, target, Doubt::Incomplete, age_ms);
            }
        }
        Ok(lacking)
    }

    /// Whether a rule whose selector `source` matches no series should wait for the first scrape of
    /// the new `target`, which might provide them. Waiting has a price: in `up == 0 unless
    /// maintenance`, `maintenance` usually matches nothing, so every new target would delay the
    /// alert. So a selector without a `job` or `instance` matcher waits only for a limited time,
    /// and not at all if its rule had been running long before the job was added.
    fn is_awaited(&self, target: &Target, source: &Source, edited_ms: Option<i64>) -> bool {
        let is_named =
            ["job", "instance"].iter().any(|of| value_of(source.selector(), of).is_some());
        let has_run_without = edited_ms.is_some_and(|ms| ms + EMPTY_WAIT_MS_MAX < target.since_ms)
            && self.scraping.resumed_ms < target.since_ms;
        let is_recent = source.time_ms < self.resumed_ms(target.since_ms) + EMPTY_WAIT_MS_MAX;
        source.offset_ms == 0 && !source.is_recorded && (is_named || is_recent && !has_run_without)
    }

    /// Whether the selector `source` may lack series because the `unknown` targets have never been
    /// scraped: the labels of such a target fit the selector, and the selector had no series
    /// before. If the rule was just edited (`is_edited`), this holds even if other targets have
    /// series.
    async fn may_lack_series(
        &self,
        source: &Source,
        unknown: &[&Target],
        is_edited: bool,
    ) -> Result<bool, RuleError> {
        let of_tenant = |(name, value)| Matcher::new(MatchOp::Equal, name, value);
        let mut matchers = source.selector().to_vec();
        matchers.extend(self.group.tenant.iter().map(of_tenant));
        let budget = Budget::default();
        budget.set(PRODUCERS_WORK_MAX);
        let mut patterns = Patterns::new(&budget);

        for some in unknown.chunks(SLICE_TARGETS) {
            self.backend.pause().await;
            let found = some.iter().find(|target| {
                let value = |matcher: &Matcher| target.labels.get(&matcher.name);
                target.may_change_identity
                    || matchers.iter().all(|one| patterns.may_accept(one, value(one)))
            });

            if let Some(target) = found {
                // Check whether the selector had series before this target's scraping began or
                // resumed. In a new cluster, scraping also resumes whenever targets move between
                // nodes, and by then some targets have been scraped. So for a recent job, check at
                // the job's start instead.
                let resumed_ms = self.resumed_ms(target.since_ms);
                let begun_ms = self.backend.start_ms() + target.since_ms - HANDOVER_MS;
                let is_new = resumed_ms - begun_ms < INCOMPLETE_MS_MAX;
                let time_ms = source.time_ms.min(if is_new { begun_ms } else { resumed_ms });

                let range_ms = self.group.settings.lookback_ms;
                return Ok(is_edited || self.series(source, range_ms, time_ms).await?.is_empty());
            }
        }
        Ok(false)
    }

    /// Finds out which series of the selector `source` come from targets with missed scrapes
    /// (`lacking`). Returns how unreliable the series of each job and instance are.
    async fn of_series(
        &self,
        source: &Source,
        lacking: &Lacking<'_>,
        lacks_first_scrape: bool,
    ) -> Result<SeriesDoubts, RuleError> {
        let targets = &self.scraping.targets;
        let range_ms = lacking.age_ms_max + self.group.settings.lookback_ms;
        let all = self.series(source, range_ms, source.time_ms).await?;

        // Find the series that have a sample after the last scrape of the targets in `lacking`.
        // They cannot come from those targets; something else writes them, such as a remote write
        // client.
        let current = match lacking.renaming_age_ms_min {
            Some(age_ms) => self.series(source, age_ms.max(1), source.time_ms).await?,
            None => Vec::new(),
        };
        let current = BTreeSet::from_iter(current.iter().map(|one| key_of(&one.labels)));

        let of_unknown = if lacks_first_scrape { Doubt::Unscraped } else { Doubt::None };
        let mut doubts = SeriesDoubts::new(of_unknown, source.combined);
        for some in all.chunks(SLICE_TARGETS) {
            self.backend.pause().await;
            for Element { labels, .. } in some {
                let own = key_of(labels);
                // If metric relabeling drops `instance`, the series of several targets cannot be
                // told apart, and are looked up by their `job` alone.
                let of_job = lacking.of_renaming_job.get(&own).copied();
                let of_former = lacking.by_key.get(&job_key(labels)).copied().unwrap_or_default();
                let doubt = match targets.find(labels) {
                    Some(key) => lacking.by_key.get(&key).copied().unwrap_or_default(),
                    None if source.is_recorded => continue,
                    None if current.contains(&own) => {
                        of_job.unwrap_or(lacking.of_renaming.min(Doubt::Incomplete))
                    }
                    None => lacking.of_renaming.max(of_former),
                };

                let [job, instance] = job_and_instance(labels);
                doubts.raise(own, doubt);
                doubts.raise(key("", instance), doubt);
                doubts.raise(key(job, ""), doubt.max(of_unknown));
            }
        }

        doubts.by_key.remove(&key("", ""));
        Ok(doubts)
    }

    /// The jobs and instances that have a sample for the selector `source` in the `range_ms` up to
    /// `time_ms`.
    async fn series(
        &self,
        source: &Source,
        range_ms: i64,
        time_ms: i64,
    ) -> Result<Vec<Element>, RuleError> {
        let selector = selector_text(source.selector());
        let expr = format!("count by (job, instance) (last_over_time({selector}[{range_ms}ms]))");
        self.read(&expr, time_ms).await
    }

    /// The time of each target's last scrape, in seconds.
    async fn last_scrapes(&mut self, time_ms: i64) -> Result<ByTarget, RuleError> {
        const FUNCTIONS: [&str; 2] = ["max", "ts_of_last_over_time"];
        let recent = self.of_up(FUNCTIONS, self.group.settings.lookback_ms, time_ms).await?;
        if self.scraping.targets.by_key.keys().all(|key| recent.contains_key(key)) {
            return Ok(recent);
        }
        self.of_up(FUNCTIONS, self.group.tolerance_ms(), time_ms).await
    }

    async fn count_scrapes(&mut self, range_ms: i64, time_ms: i64) -> Result<ByTarget, RuleError> {
        match range_ms.min(self.group.tolerance_ms()) {
            ..=0 => Ok(ByTarget::default()),
            range_ms => self.of_up(["sum", "count_over_time"], range_ms, time_ms).await,
        }
    }

    /// Runs `aggregation by (job, instance) (function(up[range_ms]))`, and caches the result. It
    /// aggregates because a target has several `up` series if a reload has changed its other
    /// labels. Values are keyed by a hash of `job` and `instance`, or of `job` alone for targets
    /// that no longer exist.
    async fn of_up(
        &mut self,
        [aggregation, function]: [&str; 2],
        range_ms: i64,
        time_ms: i64,
    ) -> Result<ByTarget, RuleError> {
        let expr = format!("{aggregation} by (job, instance) ({function}(up[{range_ms}ms]))");
        let query = (expr, time_ms);
        if let Some(known) = self.known.get(&query) {
            return Ok(Rc::clone(known));
        }

        let elements = self.read(&query.0, time_ms).await?;
        let mut values = BTreeMap::new();
        for Element { labels, value, .. } in &elements {
            let targets = &self.scraping.targets;
            let of_former = || targets.has_job_of(labels).then(|| job_key(labels));
            if let Some(key) = targets.find(labels).or_else(of_former) {
                values.entry(key).and_modify(|known| *known = value.max(*known)).or_insert(*value);
            }
        }
        Ok(Rc::clone(self.known.entry(query).or_insert(Rc::new(values))))
    }

    async fn read(&self, expr: &str, time_ms: i64) -> Result<Vec<Element>, RuleError> {
        Evaluator::of_state(self.group, self.turn_ms, self.backend).vector(expr, time_ms).await
    }
}

impl Lacking<'_> {
    fn add(&mut self, key: u64, target: &Target, doubt: Doubt, age_ms: i64) {
        self.by_key.insert(key, doubt);
        if target.may_change_identity {
            self.of_renaming = self.of_renaming.max(doubt);
            let of_job = self.of_renaming_job.entry(job_key(&target.labels)).or_default();
            *of_job = doubt.max(*of_job);
        }

        if doubt == Doubt::Unscraped {
            self.age_ms_max = self.age_ms_max.max(age_ms);
            if target.may_change_identity && self.renaming_age_ms_min.is_none_or(|ms| age_ms < ms) {
                self.renaming_age_ms_min = Some(age_ms);
            }
        }
    }
}
