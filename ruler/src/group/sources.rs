//! Follows the selectors of a rule through any recording rules, back to the series that are scraped
//! or sent to the node.

use std::collections::BTreeMap;
use std::sync::Arc;

use m3_metric::Matcher;
use m3_metric::labels::METRIC_NAME;
use m3_query::promql::Combined;

use super::Definition;
use crate::compiled::{CompiledRule, Window, value_of};
use crate::index::{IndexedRule, RuleIndex};
use crate::limits::SOURCE_RULES_MAX;

/// An evaluation of another group that began less than this long ago may not have written its
/// result yet.
const WRITTEN_WITHIN_MS: i64 = 2_000;

/// A selector on whose series the result of a rule depends.
pub(super) struct Source {
    rule: Arc<CompiledRule>,
    position: usize,
    /// The end of the selector's range, in the latest query that has contributed to the result.
    pub(super) time_ms: i64,
    /// The sum of the `offset` modifiers of this selector and of all rules in between.
    pub(super) offset_ms: i64,
    /// How far before `time_ms` samples affect the result: the sum of the ranges of this selector
    /// and of all rules in between.
    pub(super) reach_ms: i64,
    /// The sum of [`Window::averaged_ms`] over this selector and all rules in between.
    pub(super) averaged_ms: i64,
    /// Whether this rule or any rule in between mixes the series of several jobs or instances.
    pub(super) combined: Combined,
    /// The longest interval of the recording rules in between; zero if there is none.
    pub(super) recorded_every_ms: i64,
    /// Whether recording rules write the selector's metric. Scrape targets may expose it too.
    pub(super) is_recorded: bool,
}

/// The offsets, ranges and aggregations that have accumulated on the way from the first rule to a
/// recording rule that it depends on. They are added to each [`Source`] of that recording rule.
#[derive(Clone, Copy, Default)]
struct Readers {
    offset_ms: i64,
    reach_ms: i64,
    averaged_ms: i64,
    combined: Combined,
    recorded_every_ms: i64,
}

impl Source {
    pub(super) fn selector(&self) -> &[Matcher] {
        &self.rule.inputs.selectors[self.position]
    }

    pub(super) fn window(&self) -> Window {
        self.rule.inputs.windows[self.position]
    }
}

/// All selectors on which a rule's query at `time_ms` depends, directly or through recording rules.
/// For `avg_over_time(r[10m])`, where `r` records `rate(x[5m])`, they are `r` itself, and `x` over
/// the 15 minutes up to the last sample of `r`.
pub(super) fn sources(
    group: &Definition,
    rule: &Arc<CompiledRule>,
    time_ms: i64,
    index: &RuleIndex,
) -> Vec<Source> {
    let mut found = Vec::new();
    // For each visited rule, the longest total range through which it is read so far, and whether
    // its series get aggregated across jobs or instances. A rule is visited again only if one of
    // those grows, and `visits_left` ends any cycle of rules.
    let mut visited = BTreeMap::from([(Arc::as_ptr(rule), (i64::MAX, Combined::ALL))]);
    let mut visits_left = SOURCE_RULES_MAX;
    let mut open = vec![(Arc::clone(rule), time_ms, Readers::default())];

    while let Some((reader, time_ms, later)) = open.pop() {
        for (position, window) in reader.inputs.windows.iter().enumerate() {
            let time_ms = time_ms.saturating_sub(window.offset_ms).max(0);
            let offset_ms = window.offset_ms.saturating_add(later.offset_ms);
            let reach_ms = window.reach_ms.saturating_add(later.reach_ms);
            let averaged_ms = window.averaged_ms.saturating_add(later.averaged_ms);
            let combined = window.combined.or(later.combined);
            let selector = &reader.inputs.selectors[position];
            let recorders = index.recorders(&group.tenant, selector);

            found.push(Source {
                rule: Arc::clone(&reader),
                position,
                time_ms,
                offset_ms,
                reach_ms,
                averaged_ms,
                combined,
                recorded_every_ms: later.recorded_every_ms,
                is_recorded: !recorders.is_empty() && value_of(selector, METRIC_NAME).is_some(),
            });

            for recorder in recorders.into_iter().take(visits_left) {
                let labels = recorder.rule().source.labels.keys();
                let combined = labels.fold(combined, |all, name| all.or(Combined::setting(name)));
                let known = visited.entry(Arc::as_ptr(recorder.rule())).or_insert((-1, combined));
                let both = (known.0.max(reach_ms), known.1.or(combined));
                if std::mem::replace(known, both) != both {
                    visits_left -= 1;
                    let sample_ms = last_sample_ms(group, recorder, &reader, time_ms);
                    let grid = group.settings.grid_of(&recorder.group.header, recorder.id.hash());
                    let recorded_every_ms = later.recorded_every_ms.max(grid.interval_ms());
                    let readers =
                        Readers { offset_ms, reach_ms, averaged_ms, combined, recorded_every_ms };
                    open.push((Arc::clone(recorder.rule()), sample_ms, readers));
                }
            }
        }
    }
    found
}

/// The time of the last sample of the recording rule `recorder` that is sure to be written when the
/// rule `reader` queries `time_ms`.
fn last_sample_ms(
    group: &Definition,
    recorder: &IndexedRule,
    reader: &Arc<CompiledRule>,
    time_ms: i64,
) -> i64 {
    let header = &recorder.group.header;
    let offset_ms = group.settings.offset_of(header);
    let grid = group.settings.grid_of(header, recorder.id.hash());

    let margin_ms = if recorder.precedes(reader) { 0 } else { WRITTEN_WITHIN_MS };
    grid.at_or_before(time_ms + offset_ms - margin_ms) - offset_ms
}
