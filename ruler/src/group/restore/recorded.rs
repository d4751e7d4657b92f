//! Finds the series that the recording rules wrote last, and the evaluations that they missed.
//!
//! The search goes back in short windows until it finds samples at the group's evaluation times, so
//! a failover reads only the last few evaluations. When in doubt, an evaluation counts as missed,
//! since backfilling it twice is harmless.

use std::collections::{BTreeMap, BTreeSet};

use m3_metric::Labels;
use m3_metric::labels::METRIC_NAME;

use super::{Restorer, RulesByName};
use crate::file::RuleKind;
use crate::group::rule::ActiveRule;
use crate::group::series::{matchers, times};
use crate::group::{Backend, Definition, Restored, RuleError};
use crate::memory::ENTRY_BYTES;

const WINDOW_TURNS_MIN: i64 = 4;
/// The search goes back through the outage tolerance in about this many windows at most.
const WINDOWS_MAX: i64 = 16;

/// Series of one rule that all have their last sample from this group at `sample_ms`.
struct Written<'a> {
    rule: &'a ActiveRule,
    sample_ms: i64,
    series: Vec<Labels>,
}

impl<'a, B: Backend> Restorer<'a, B> {
    pub(super) async fn restore_recorded(&self) -> Result<Restored, RuleError> {
        let group = self.group;
        let rules = self.rules(RuleKind::Recording);
        let oldest_ms = self.time_ms - group.offset_ms - group.tolerance_ms();
        let mut written = self.find_last_turns(&rules, oldest_ms).await?;
        let Some(newest_ms) = written.iter().map(|one| one.sample_ms).max() else {
            return Ok(Restored::default());
        };

        // If a series ends before the newest evaluation and has no stale marker, its rule has
        // missed the evaluations since. A series that has a marker ended normally, and is dropped
        // here.
        for one in written.iter_mut().filter(|one| one.sample_ms < newest_ms) {
            let check_ms = self.visible_until(one.sample_ms, newest_ms);
            let visible = self.visible(&matchers(one.rule.fixed_labels()), check_ms).await;
            let visible = self.optional(visible)?;
            one.series.retain(|labels| visible.contains(labels));
        }
        written.retain(|one| !one.series.is_empty());

        // Rules write in order, so an evaluation is known to be complete only if the last recording
        // rule has a sample from it.
        let position = |one: &&Written<'_>| group.rules.element_offset(one.rule);
        let last = written.iter().filter(|one| one.sample_ms == newest_ms).max_by_key(position);
        let last = last.expect("the newest series are retained");
        let has_ended = position(&last) == group.rules.iter().rposition(|rule| rule.is_recording());
        let ended_ms = if has_ended { newest_ms } else { newest_ms - group.grid.interval_ms() };
        let complete_ms = written.iter().map(|one| one.sample_ms).fold(ended_ms, i64::min);

        // A backfill writes the group's last recording rule after all others, so gaps in that
        // rule's series show which evaluations are still missing. Use its series even if its newest
        // sample is older than those of other rules.
        let filled_last = written.iter().max_by_key(|one| (position(one), one.sample_ms));
        let labels = &filled_last.unwrap_or(last).series[0];
        let stored_ms = self.optional(self.read_sample_times(labels, oldest_ms).await)?;
        let mut missed_ms = self.optional(self.find_gaps(labels, &stored_ms, complete_ms).await)?;
        missed_ms.extend(group.grid.between(complete_ms + group.offset_ms, self.time_ms));

        // The group may have run under another name or interval meanwhile, and so have written
        // samples at other times than its current schedule. An evaluation does not count as missed
        // if such an off-schedule sample lies within one interval of it.
        missed_ms.retain(|turn_ms| {
            let sample_ms = turn_ms - group.offset_ms;
            let interval_ms = group.grid.interval_ms();
            let mut near = stored_ms.range(sample_ms - interval_ms..sample_ms + interval_ms);
            near.all(|&ms| self.is_on_grid(ms))
        });

        for rule in rules.values().flatten() {
            rule.state.borrow_mut().newest_ms = Some(complete_ms + group.offset_ms);
        }
        for one in written {
            for labels in one.series {
                self.backend.pause().await;
                one.rule.state.borrow_mut().series.add(&labels, one.sample_ms);
            }
            let mut state = one.rule.state.borrow_mut();
            state.newest_ms = state.newest_ms.max(Some(one.sample_ms + group.offset_ms));
            state.update_memory();
        }
        Ok(Restored {
            missed_ms,
            last_turn_ms: Some(newest_ms + group.offset_ms),
            ..Restored::default()
        })
    }

    /// Searches backward, down to `oldest_ms`, for the last evaluation that wrote any series.
    /// Returns the series of that evaluation and of at least the one before it.
    async fn find_last_turns(
        &self,
        rules: &RulesByName<'a>,
        oldest_ms: i64,
    ) -> Result<Vec<Written<'a>>, RuleError> {
        let interval_ms = self.group.grid.interval_ms();
        let window_ms =
            (WINDOW_TURNS_MIN * interval_ms).max(self.group.tolerance_ms() / WINDOWS_MAX);

        let mut end_ms = self.time_ms - self.group.offset_ms;
        while end_ms >= oldest_ms {
            let start_ms = (end_ms - window_ms).max(oldest_ms);
            let read = async |names: &[&str]| {
                self.read_window(rules, names, start_ms - interval_ms, end_ms).await
            };
            let written = self.read_batches(rules, read).await?;
            if written.iter().any(|one| one.sample_ms >= start_ms) {
                return Ok(written);
            }
            end_ms = start_ms - 1;
        }
        Ok(Vec::new())
    }

    async fn read_window(
        &self,
        rules: &RulesByName<'a>,
        names: &[&str],
        start_ms: i64,
        end_ms: i64,
    ) -> Result<Vec<Written<'a>>, RuleError> {
        let mut found: BTreeMap<(&str, i64), Vec<Labels>> = BTreeMap::new();
        for series in
            self.reader().range(&self.select(METRIC_NAME, names), start_ms, end_ms).await?
        {
            let name = series.labels.get(METRIC_NAME).and_then(|name| rules.get_key_value(name));
            let sample_ms = times(&series).filter(|&ms| self.is_on_grid(ms)).max();
            if let Some(((name, _), sample_ms)) = name.zip(sample_ms) {
                self.memory.borrow_mut().grow(ENTRY_BYTES + series.labels.as_bytes().len())?;
                found.entry((name, sample_ms)).or_default().push(series.labels);
            }
        }

        let mut written = Vec::new();
        for ((name, sample_ms), series) in found {
            written.extend(self.assign(&rules[name], sample_ms, series).await?);
        }
        Ok(written)
    }

    /// Finds out which of several `rules` of one name wrote each series in `left` at `sample_ms`. A
    /// rule's query is run again only if its fixed labels and the time do not identify the writer.
    async fn assign(
        &self,
        rules: &[&'a ActiveRule],
        sample_ms: i64,
        mut left: Vec<Labels>,
    ) -> Result<Vec<Written<'a>>, RuleError> {
        let is_in_doubt = |labels: &Labels| {
            self.group.shares_grid
                || rules.iter().filter(|rule| rule.may_produce(labels)).nth(1).is_some()
        };
        let mut written = Vec::new();
        for &rule in rules {
            if left.iter().any(|labels| rule.may_produce(labels) && is_in_doubt(labels)) {
                let samples = self.evaluator(sample_ms + self.group.offset_ms).record(rule).await;
                let samples = self.optional(samples)?;
                let own: BTreeSet<_> = samples.iter().map(|one| one.labels.as_bytes()).collect();
                let series =
                    left.extract_if(.., |labels| own.contains(labels.as_bytes())).collect();
                written.push(Written { rule, sample_ms, series });
            }
        }

        for &rule in rules.iter().filter(|_| !self.group.shares_grid) {
            let series = left.extract_if(.., |labels| rule.may_produce(labels)).collect();
            written.push(Written { rule, sample_ms, series });
        }
        written.retain(|one| !one.series.is_empty());
        Ok(written)
    }

    async fn read_sample_times(
        &self,
        labels: &Labels,
        start_ms: i64,
    ) -> Result<BTreeSet<i64>, RuleError> {
        let end_ms = self.time_ms - self.group.offset_ms;
        let stored = self.reader().range(&matchers(labels.iter()), start_ms, end_ms).await?;
        Ok(stored.iter().filter(|series| series.labels == *labels).flat_map(times).collect())
    }

    /// The evaluations up to `end_ms` that the node that ran this group before had missed and not
    /// yet backfilled. They show as gaps without a stale marker in the recorded series `labels`,
    /// whose sample times are `stored_ms`. Only one series is checked, to keep this cheap.
    async fn find_gaps(
        &self,
        labels: &Labels,
        stored_ms: &BTreeSet<i64>,
        end_ms: i64,
    ) -> Result<Vec<i64>, RuleError> {
        let Definition { grid, offset_ms, .. } = *self.group;
        let matchers = matchers(labels.iter());
        let own: Vec<_> = stored_ms.iter().copied().filter(|&ms| self.is_on_grid(ms)).collect();

        let mut missed_ms = Vec::new();
        for (&before_ms, &after_ms) in own.iter().zip(own.iter().skip(1)) {
            let next_ms = before_ms + grid.interval_ms();
            if next_ms < after_ms
                && self
                    .visible(&matchers, self.visible_until(before_ms, next_ms))
                    .await?
                    .contains(labels)
            {
                missed_ms.extend(
                    grid.between(before_ms + offset_ms, after_ms.min(end_ms + 1) + offset_ms),
                );
            }
        }
        Ok(missed_ms)
    }
}
