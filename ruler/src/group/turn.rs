//! One turn (evaluation) of a group: runs its rules in order, writes their output and sends their
//! alerts.
//!
//! Each write costs an fsync, so the output of consecutive rules is buffered until a rule may read
//! it. A rule is finished, and its alerts are sent, once its write has succeeded or failed.
//!
//! Always holds: a rule without a result writes nothing and resolves nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use m3_metric::{Labels, is_stale};

use super::alert::{Doubt, Status};
use super::batch::{Batches, Prepared};
use super::evaluator::Evaluator;
use super::gaps::{Doubts, Gaps};
use super::namesakes::send_resolved;
use super::origin::Origin;
use super::restore::restore_added;
use super::rule::ActiveRule;
use super::series::{matchers, times};
use super::sources::{Source, sources};
use super::{Backend, BackendError, Counts, Definition, RuleError, Sample};
use crate::compiled::{ALERTS, ALERTS_FOR_STATE};
use crate::inputs::Lag;
use crate::memory::{Charge, ENTRY_BYTES};
use crate::status::Health;

/// The buffer is written when it has this many samples.
const BUFFER_SAMPLES: usize = 10_000;
/// The buffer is written when it is this old, so that alerts do not wait for a long group.
const BUFFER_AGE_MS: i64 = 1_000;
/// The buffer is written when its memory exceeds the tenant's share divided by this number.
const BUFFER_PART: usize = 8;
/// How many samples have their series tracked before the task yields.
const SLICE_SAMPLES: usize = 256;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// A regular evaluation: all rules run, and their health and alerts are updated.
    Live,
    /// A backfill of a missed evaluation: only the recording rules run.
    Fill,
    /// Like `Fill`, but the rules that are currently failing are skipped.
    PartialFill,
}

/// The result of a rule.
struct Output<'a> {
    rule: &'a ActiveRule,
    samples: Vec<Sample>,
    /// Why the result may be incomplete or wrong.
    warning: Option<RuleError>,
    /// Whether this is a backfill, and the rule already has the result of a later evaluation.
    is_late: bool,
    memory: Charge,
}

pub(super) struct Turn<'a, B> {
    group: &'a Definition,
    backend: &'a B,
    time_ms: i64,
    /// The uptime at which the evaluation began.
    started_ms: i64,
    mode: Mode,
    gaps: Option<Gaps<'a, B>>,
    buffer: Vec<Output<'a>>,
    buffered_names: BTreeSet<&'a str>,
    buffered_samples: usize,
    buffered_bytes: usize,
    buffered_since_ms: i64,
    /// The series that rules with a shared name have produced in this evaluation. A series that
    /// moves from one such rule to another must not get a stale marker.
    shared_series: BTreeSet<Box<[u8]>>,
    shared_memory: Charge,
    /// The metrics whose recording failed, and those that were computed from them.
    /// The values are as in [`Lag::Outdated`].
    outdated: BTreeMap<&'a str, u8>,
    /// The metrics whose recording rules were skipped because their inputs have gaps.
    postponed: BTreeSet<&'a str>,
    /// The metrics that were not recorded in this evaluation, but that a later backfill may record.
    unavailable: BTreeSet<&'a str>,
    counts: Counts,
}

impl<'a, B: Backend> Turn<'a, B> {
    pub(super) fn new(group: &'a Definition, time_ms: i64, mode: Mode, backend: &'a B) -> Self {
        Self {
            group,
            backend,
            time_ms,
            started_ms: backend.now_ms(),
            mode,
            gaps: Gaps::new(group, time_ms, backend),
            buffer: Vec::new(),
            buffered_names: BTreeSet::new(),
            buffered_samples: 0,
            buffered_bytes: 0,
            buffered_since_ms: 0,
            shared_series: BTreeSet::new(),
            shared_memory: group.account().charge(),
            outdated: BTreeMap::new(),
            postponed: BTreeSet::new(),
            unavailable: BTreeSet::new(),
            counts: Counts::default(),
        }
    }

    pub(super) async fn evaluate(mut self) -> Counts {
        let last = self.group.rules.iter().rposition(|rule| rule.is_recording());
        let mut batches = Batches::new(self.group, self.time_ms, self.backend);

        for (index, rule) in self.group.rules.iter().enumerate() {
            if self.mode == Mode::PartialFill && rule.state.borrow().failures > 0 {
                self.unavailable.insert(&rule.source.name);
                continue;
            }

            // In a backfill, the last recording rule runs only if no earlier rule has failed with a
            // transient error, because a node that takes over the group looks for missed
            // evaluations only in the last rule's series. If that series got its sample for 120 s
            // while an earlier rule failed, that node would take 120 s for complete, and the
            // earlier rule's gap would stay.
            if self.mode == Mode::Fill && last == Some(index) {
                self.flush().await;
                if !self.unavailable.is_empty() {
                    break;
                }
            }

            if rule.is_recording() || self.is_live() {
                self.backend.pause().await;
                let rest = &self.group.rules[index..];
                let prepared = batches.take_first(rest, |rule| self.is_ready(rule)).await;
                self.run(rule, prepared).await;
            }
        }
        self.flush().await;

        // Rules that share a name send their resolutions only after all rules have run, because an
        // alert that has ended in one rule may have begun in a later one.
        for rule in self.group.rules.iter().filter(|rule| rule.shares_name && self.is_live()) {
            send_resolved(self.group, rule, self.now_ms(), self.backend).await;
            rule.state.borrow_mut().update_memory();
        }
        Counts { duration_ms: self.elapsed_ms(), ..self.counts }
    }

    fn is_live(&self) -> bool {
        self.mode == Mode::Live
    }

    fn elapsed_ms(&self) -> i64 {
        (self.backend.now_ms() - self.started_ms).max(0)
    }

    fn sample_ms(&self) -> i64 {
        self.time_ms - self.group.offset_ms
    }

    /// The time from which the expiry of notifications counts: the evaluation's time, plus the
    /// whole intervals that have passed since. After a long pause, an expiry that counted from the
    /// evaluation's own time would be in the past, and Alertmanager would resolve the alert.
    fn now_ms(&self) -> i64 {
        let late_ms = self.elapsed_ms();
        self.time_ms + late_ms - late_ms % self.group.grid.interval_ms()
    }

    /// Among the recorded metrics that `rule` reads, from this group or another, finds the one that
    /// is furthest behind. Returns its name and its lag: it either has a gap that is yet to be
    /// backfilled, or has outdated values. `None` if all are up to date.
    fn late_input(&self, rule: &'a ActiveRule) -> Option<(&'a str, Lag)> {
        let of_others = self.backend.late_inputs().and_then(|all| all.of(rule.query_hash));
        let of_others = of_others.map(|input| (input.producer.source.name.as_str(), input.lag));
        let own = rule.inputs.names().filter_map(|name| match self.postponed.contains(name) {
            true => Some((name, Lag::Gap(self.time_ms))),
            false => Some((name, Lag::Outdated(*self.outdated.get(name)?))),
        });
        own.chain(of_others)
            .reduce(|worst, one| if one.1.is_worse_than(worst.1) { one } else { worst })
    }

    /// Whether the series that a rule reads are known to be complete, so that its query may run
    /// early, concurrently with those of the rules before it.
    fn is_ready(&self, rule: &'a ActiveRule) -> bool {
        self.is_live()
            && self.gaps.is_none()
            && self.late_input(rule).is_none()
            && self.awaits_replacement(rule).is_none()
    }

    /// Skips a rule because the recorded metric `input` has a gap that is yet to be backfilled. The
    /// rule does not count as failed, and its alerts stay as they are.
    async fn postpone(&mut self, rule: &'a ActiveRule, input: &str) {
        if rule.is_recording() {
            self.postponed.insert(&rule.source.name);
            self.note_unrecorded(rule);
            self.counts.postponed += 1;
        }
        self.skip(rule, RuleError::AwaitedInput(input.to_owned())).await;
    }

    /// Skips a rule. In a regular evaluation, as opposed to a backfill, `why` shows as the rule's
    /// last error, and its firing alerts are still resent.
    async fn skip(&self, rule: &ActiveRule, why: RuleError) {
        if self.is_live() {
            rule.state.borrow_mut().error = Some(why);
            rule.send_due(Status::Firing, self.group, self.now_ms(), self.backend, |_| true).await;
        }
    }

    /// Why a rule cannot run yet on a node that is taking over from a Prometheus; `None` if it can.
    fn awaits_replacement(&self, rule: &ActiveRule) -> Option<RuleError> {
        let sample_ms = self.sample_ms();
        let lookback_ms = self.group.settings.lookback_ms;
        let all = || sources(self.group, &rule.compiled, sample_ms, &self.backend.rules());

        if let Some(stopped_ms) = self.backend.prometheus_stopped_ms() {
            let replaced_ms = stopped_ms - self.group.prometheus_offset_ms;

            // Skip the rule if the replaced Prometheus has already evaluated this query time. The
            // exception is a last evaluation by Prometheus that lies more than an interval in the
            // future: the clock was set back then, and the rule must not be skipped for that long.
            if (sample_ms + 1..=self.time_ms + self.group.grid.interval_ms()).contains(&replaced_ms)
            {
                return Some(RuleError::EvaluatedByPrometheus);
            }

            // Skip the rule while a recorded metric that it reads may have a gap because of the
            // takeover. Groups are evaluated at other times here than in Prometheus, so with an
            // interval of 4 minutes, 8 minutes may pass between Prometheus' last sample and the
            // first one here. That exceeds the lookback, so the rule would find nothing.
            let since_ms = sample_ms - replaced_ms;
            let may_be_stale = |one: &Source| {
                let every_ms = one.recorded_every_ms;
                one.time_ms < replaced_ms
                    && (lookback_ms - every_ms..2 * every_ms).contains(&since_ms)
            };
            if (0..self.group.tolerance_ms()).contains(&since_ms) && all().iter().any(may_be_stale)
            {
                return Some(RuleError::AwaitedRecording);
            }
        }

        let imported_ms = self.backend.imported_since_ms()?;
        let is_missing =
            |one: &Source| one.time_ms.saturating_sub(one.reach_ms) - lookback_ms < imported_ms;
        all().iter().any(is_missing).then_some(RuleError::AwaitedImport)
    }

    async fn doubts(&mut self, rule: &ActiveRule) -> Result<Doubts, RuleError> {
        let Some(gaps) = &mut self.gaps else { return Ok(Doubts::default()) };
        let may_resolve = rule.state.borrow().alerts.has_firing();
        gaps.doubts(&rule.compiled, may_resolve).await
    }

    fn note_unrecorded(&mut self, rule: &'a ActiveRule) {
        self.unavailable.insert(&rule.source.name);
        let mut state = rule.state.borrow_mut();
        state.unrecorded_ms = state.unrecorded_ms.max(Some(self.time_ms));
    }

    async fn run(&mut self, rule: &'a ActiveRule, prepared: Option<Prepared<'a, B>>) {
        if let Some((input, Lag::Gap(_))) = self.late_input(rule) {
            return self.postpone(rule, input).await;
        }
        if let Some(why) = self.awaits_replacement(rule) {
            // Restoring a rule's alerts from storage requires running its query, which may have
            // been impossible so far. So if an alerting rule has no alerts, restore them again once
            // it can run.
            let has_alerts = !rule.state.borrow().alerts.is_empty();
            rule.state.borrow_mut().needs_restore = !rule.is_recording() && !has_alerts;
            return self.skip(rule, why).await;
        }

        let doubts = match self.doubts(rule).await {
            Ok(doubts) if rule.is_recording() && doubts.is_all_unscraped() => {
                return self.skip(rule, RuleError::AwaitedScrape).await;
            }
            Ok(doubts) => doubts,
            Err(error) => return self.finish(rule, Err(error)).await,
        };

        if rule.inputs.reads_unnamed
            || rule.inputs.names().any(|name| self.buffered_names.contains(name))
            || self.buffered_samples >= BUFFER_SAMPLES
            || self.buffered_bytes > self.group.account().bytes_max() / BUFFER_PART
            || self.backend.now_ms() - self.buffered_since_ms >= BUFFER_AGE_MS
        {
            self.flush().await;
        }

        let (evaluator, earlier_ms) = match prepared {
            Some(prepared) => (prepared.evaluator, prepared.duration_ms),
            None => (Evaluator::new(self.group, self.time_ms, self.backend), 0),
        };
        let started_ms = self.backend.now_ms() - earlier_ms;
        let output = self.output(rule, &doubts, evaluator).await;
        if self.is_live() {
            rule.state.borrow_mut().duration_ms = (self.backend.now_ms() - started_ms).max(0);
        }

        match output {
            Ok(output) if output.samples.is_empty() => self.finish(rule, Ok(output.warning)).await,
            Ok(output) => self.push(output),
            Err(error) => self.finish(rule, Err(error)).await,
        }
    }

    async fn output(
        &mut self,
        rule: &'a ActiveRule,
        doubts: &Doubts,
        mut evaluator: Evaluator<'a, B>,
    ) -> Result<Output<'a>, RuleError> {
        let (outdated, hops) = match self.late_input(rule) {
            Some((name, Lag::Outdated(hops))) => (Some(name), Some(hops)),
            _ => (None, None),
        };
        if rule.is_recording() && self.is_live() {
            self.outdated.extend(hops.map(|hops| (rule.source.name.as_str(), hops)));
            rule.state.borrow_mut().outdated_hops = hops;
        }

        // If a recording rule that this rule reads has failed in this evaluation, this rule would
        // compute from an old value, and might overwrite a correct sample. So it writes nothing. If
        // another node takes over the group, it sees the gap and backfills this evaluation.
        let unavailable = rule.inputs.names().find(|name| self.unavailable.contains(name));
        if let Some(name) = unavailable.filter(|_| rule.is_recording()) {
            self.note_unrecorded(rule);
            return Err(RuleError::OutdatedInput(name.to_owned()));
        }

        let is_unscraped = |sample: &Sample| {
            rule.is_recording() && doubts.of(Origin::of(&sample.labels)) == Doubt::Unscraped
        };
        let mut samples = if rule.is_recording() {
            let mut samples = evaluator.record(rule).await?;
            samples.retain(|sample| !is_unscraped(sample));
            samples
        } else {
            self.advance_alerts(rule, outdated.is_some(), doubts, &mut evaluator).await?
        };

        let is_late = !self.is_live() && rule.state.borrow().newest_ms > Some(self.time_ms);
        self.note_series(rule, &samples, is_late).await;

        let results = samples.len();
        if is_late {
            let markers = self.late_markers(rule, &samples).await?;
            samples.extend(markers);
        } else {
            let state = rule.state.borrow();
            samples.extend(state.series.markers(self.sample_ms()));

            // The clock was set back. A series that an evaluation with a later time had, and that
            // this result lacks, ends here.
            if rule.is_recording() && state.newest_ms > Some(self.time_ms) {
                samples.extend(state.series.markers_of_later(self.sample_ms(), &samples));
            }
        }

        // The series of a target that was not scraped gets no stale marker. It only has a gap, and
        // may continue afterward.
        for marker in samples.extract_if(results.., |marker| is_unscraped(marker)) {
            if !is_late {
                rule.state.borrow_mut().series.add(&marker.labels, self.sample_ms());
            }
        }

        // Writing stale markers frees the memory of their series, so it is allowed even if the
        // tenant exceeds its memory limit.
        let mut memory = evaluator.memory;
        memory.set(memory.bytes() + series_bytes(&samples[results..]));

        let warning = if evaluator.missing.is_empty() {
            let outdated = outdated.map(str::to_owned).map(RuleError::OutdatedInput);
            let doubt = match doubts.worst() {
                Doubt::None => None,
                Doubt::Incomplete => Some(RuleError::IncompleteRange),
                Doubt::Unscraped => Some(RuleError::AwaitedScrape),
            };
            outdated.or(doubt).or(evaluator.delta_warning.map(RuleError::Deltas))
        } else {
            Some(RuleError::Partial(evaluator.missing))
        };
        Ok(Output { rule, samples, warning, is_late, memory })
    }

    /// Remembers the series in a rule's result, so that they get stale markers when they end. That
    /// is skipped if `is_late`, which means a backfill for a time before the rule's newest
    /// evaluation.
    async fn note_series(&mut self, rule: &ActiveRule, samples: &[Sample], is_late: bool) {
        if !is_late {
            let mut state = rule.state.borrow_mut();
            state.newest_ms = state.newest_ms.max(Some(self.time_ms));
            state.writing_since_ms.get_or_insert(self.time_ms);
        }

        for some in samples.chunks(SLICE_SAMPLES) {
            self.backend.pause().await;
            if rule.shares_name {
                self.shared_series.extend(some.iter().map(|one| one.labels.as_bytes().into()));
                self.shared_memory.set(self.shared_memory.bytes() + series_bytes(some));
            }
            if !is_late {
                let series = &mut rule.state.borrow_mut().series;
                some.iter().for_each(|sample| series.add(&sample.labels, sample.time_ms));
            }
        }
    }

    async fn advance_alerts(
        &mut self,
        rule: &ActiveRule,
        has_outdated_input: bool,
        doubts: &Doubts,
        evaluator: &mut Evaluator<'_, B>,
    ) -> Result<Vec<Sample>, RuleError> {
        if rule.state.borrow().needs_restore {
            Box::pin(restore_added(self.group, self.time_ms, self.backend)).await?;
        }

        let elements = evaluator.result(rule).await?;
        if !elements.is_empty() && rule.templates_may_query {
            self.flush().await;
        }
        let result = evaluator.alerts(rule, &elements).await?;

        // When a recording rule fails, its series vanish after the lookback. So do all series while
        // storage accepts no writes. Neither means that an alert's condition has ended, so alerts
        // keep firing for up to the outage tolerance.
        let lacks_writes = matches!(
            rule.state.borrow().error,
            Some(RuleError::Write(BackendError::Unavailable(_)))
        );
        let keep_ms =
            if has_outdated_input || lacks_writes { self.group.tolerance_ms() } else { 0 };
        let keep_ms = keep_ms.max(rule.source.keep_firing_for_ms);
        let count = rule.state.borrow().alerts.count_after(&result, keep_ms, self.time_ms);
        evaluator.check_limit(rule, count)?;

        // If another node may have evaluated the group since this rule's last result, this node may
        // have dropped its queued notifications as outdated. So all alerts are sent again.
        if self.backend.may_be_replaced(rule.state.borrow().alerts.next_turn_ms(self.group)) {
            rule.state.borrow_mut().alerts.mark_unsent();
        }
        let doubt_of = |origin| doubts.of(origin);
        let for_ms = rule.source.for_ms;
        rule.state.borrow_mut().alerts.advance(result, for_ms, keep_ms, self.time_ms, doubt_of);

        // A new node may still import the alerts of the Prometheus that it replaces. So until the
        // first scrape, a rule without alerts keeps looking for stored ones.
        let has_alerts = !rule.state.borrow().alerts.is_empty();
        rule.state.borrow_mut().needs_restore = doubts.lacks_first_scrape && !has_alerts;
        rule.state.borrow_mut().writing_since_ms.get_or_insert(self.time_ms);

        let mut samples = Vec::with_capacity(2 * count);
        let mut last = None;
        loop {
            self.backend.pause().await;
            let state = rule.state.borrow();
            for (labels, alert) in state.alerts.active_after(&mut last) {
                samples.extend(alert.samples(labels, self.sample_ms()));
            }
            if last.is_none() {
                return Ok(samples);
            }
        }
    }

    /// The stale markers for an evaluation that is backfilled after later evaluations have run. The
    /// rule's state describes only the newest evaluation, so the results just before and after this
    /// one are read from storage. No marker overwrites a sample.
    async fn late_markers(
        &self,
        rule: &ActiveRule,
        samples: &[Sample],
    ) -> Result<Vec<Sample>, RuleError> {
        let this_ms = self.sample_ms();
        let previous_ms = this_ms - self.group.grid.interval_ms();
        let next_ms = this_ms + self.group.grid.interval_ms();
        let mut reader = Evaluator::of_state(self.group, self.time_ms, self.backend);
        let stored = reader.range(&matchers(rule.fixed_labels()), previous_ms, next_ms).await?;
        let stored_at = |time_ms| -> BTreeSet<&Labels> {
            let found = stored.iter().filter(|series| times(series).any(|ms| ms == time_ms));
            found.map(|series| &series.labels).collect()
        };

        let mut markers = Vec::new();
        // Mark as stale the series that the previous evaluation had and this one lacks. Skip that
        // if other groups may have the same evaluation times: such a series could belong to one of
        // them, which has yet to backfill this time.
        if !self.group.shares_grid {
            let mut present = stored_at(this_ms);
            present.extend(samples.iter().map(|sample| &sample.labels));
            let ended = &stored_at(previous_ms) - &present;
            markers.extend(ended.into_iter().map(|labels| Sample::stale(labels.clone(), this_ms)));
        }

        // A series of this result that the next evaluation lacks gets a stale marker at that next
        // time. If the next evaluation is missing too, a series is assumed to continue if the
        // rule's newest result has it.
        let next = stored_at(next_ms);
        let state = rule.state.borrow();
        let ending = samples.iter().map(|sample| &sample.labels).filter(|labels| {
            if next.is_empty() { !state.series.contains(labels) } else { !next.contains(labels) }
        });
        markers.extend(ending.map(|labels| Sample::stale(labels.clone(), next_ms)));
        Ok(markers)
    }

    fn push(&mut self, output: Output<'a>) {
        if self.buffer.is_empty() {
            self.buffered_since_ms = self.backend.now_ms();
        }
        if output.rule.is_recording() {
            self.buffered_names.insert(&output.rule.source.name);
        } else {
            self.buffered_names.extend([ALERTS, ALERTS_FOR_STATE]);
        }
        self.buffered_samples += output.samples.len();
        self.buffered_bytes += output.memory.bytes();
        self.buffer.push(output);
    }

    async fn flush(&mut self) {
        let sample_ms = self.sample_ms();
        let mut outputs = std::mem::take(&mut self.buffer);
        let mut samples = Vec::with_capacity(std::mem::take(&mut self.buffered_samples));
        let mut ranges: Vec<Range<usize>> = Vec::new();
        self.buffered_names.clear();
        self.buffered_bytes = 0;

        for output in &mut outputs {
            let start = samples.len();
            samples.extend(output.samples.drain(..).filter(|sample| {
                let is_marker = is_stale(sample.value) && sample.time_ms == sample_ms;
                !(is_marker && self.shared_series.contains(sample.labels.as_bytes()))
            }));
            ranges.push(start..samples.len());
        }

        let whole = write(self.backend, &samples).await;
        if whole.is_ok() {
            let rules = outputs.iter().map(|output| output.rule);
            backdate_markers(self.group, rules, sample_ms, self.backend).await;
        }

        for (output, range) in outputs.into_iter().zip(ranges) {
            let own = &samples[range];
            let written = match whole {
                // One rule's bad samples must not fail the other rules.
                Err(BackendError::Rejected(_)) if own.len() < samples.len() => {
                    write(self.backend, own).await
                }
                _ => whole.clone(),
            };

            if !output.is_late {
                let series = &mut output.rule.state.borrow_mut().series;
                match written {
                    Ok(()) | Err(BackendError::Rejected(_)) => series.confirm(sample_ms),
                    Err(_) => series.forget_before(sample_ms - self.group.tolerance_ms()),
                }
            }
            self.counts.samples += if written.is_ok() { own.len() as u64 } else { 0 };
            self.finish(output.rule, written.map(|()| output.warning).map_err(RuleError::Write))
                .await;
        }
    }

    /// Ends a rule's evaluation: updates the counters and the rule's health, and sends its alerts.
    /// An `outcome` of `Ok(Some(_))` is a success with a warning.
    async fn finish(
        &mut self,
        rule: &'a ActiveRule,
        outcome: Result<Option<RuleError>, RuleError>,
    ) {
        let has_failed = outcome.is_err();
        self.counts.evaluations += 1;
        self.counts.failures += u64::from(has_failed);
        self.counts.recording_failures += u64::from(has_failed && rule.is_recording());
        let is_partial =
            matches!(&outcome, Ok(Some(RuleError::Partial(_) | RuleError::OutdatedInput(_))));
        self.counts.partial += u64::from(is_partial);

        if rule.is_recording() && outcome.as_ref().is_err_and(RuleError::is_transient) {
            self.note_unrecorded(rule);
        }
        if self.is_live() {
            self.update_health(rule, outcome);
            rule.send_due(Status::Firing, self.group, self.now_ms(), self.backend, |_| true).await;
            if !rule.shares_name {
                send_resolved(self.group, rule, self.now_ms(), self.backend).await;
            }
        }
        rule.state.borrow_mut().update_memory();
    }

    fn update_health(
        &mut self,
        rule: &'a ActiveRule,
        outcome: Result<Option<RuleError>, RuleError>,
    ) {
        let has_failed = outcome.is_err();
        let mut state = rule.state.borrow_mut();
        state.health = if has_failed { Health::Err } else { Health::Ok };
        state.failures = if has_failed { state.failures.saturating_add(1) } else { 0 };
        state.error = outcome.unwrap_or_else(Some);
        state.last_turn_ms = Some(self.time_ms);
        state.writing_since_ms = None;

        if rule.is_recording() && state.has_recent_failure(self.group) {
            self.outdated.insert(&rule.source.name, 0);
        }
    }
}

fn series_bytes(samples: &[Sample]) -> usize {
    samples.iter().map(|sample| ENTRY_BYTES + sample.labels.as_bytes().len()).sum()
}

async fn backdate_markers<'a>(
    group: &Definition,
    rules: impl Iterator<Item = &'a ActiveRule>,
    sample_ms: i64,
    backend: &impl Backend,
) {
    let mut markers = Vec::new();
    for rule in rules.filter(|rule| !rule.is_recording()) {
        let state = rule.state.borrow();
        markers.extend(state.series.backdated_markers(sample_ms, group.settings.lookback_ms));
    }

    // The error is ignored: storage may reject stale markers this old, which is no fault of the
    // rules.
    let _ = write(backend, &markers).await;
}

async fn write(backend: &impl Backend, samples: &[Sample]) -> Result<(), BackendError> {
    if samples.is_empty() { Ok(()) } else { backend.write(samples).await }
}
