//! Follows the selectors of a rule through recording rules to the series that somebody delivers.

use std::collections::BTreeMap;
use std::sync::Arc;

use m3_metric::Matcher;
use m3_metric::labels::METRIC_NAME;

use super::Definition;
use crate::compiled::{CompiledRule, Window, value_of};
use crate::index::{IndexedRule, RuleIndex};
use crate::limits::SOURCE_RULES_MAX;

/// A turn of another group that has begun less than this ago may not have written its result yet.
const WRITTEN_WITHIN_MS: i64 = 2_000;

/// A selector on whose series the result of a rule depends.
pub(super) struct Source {
    rule: Arc<CompiledRule>,
    position: usize,
    /// Where its window has ended in the last query that has gone into the result.
    pub(super) time_ms: i64,
    /// How far before that its samples matter, through all rules in between.
    pub(super) reach_ms: i64,
    /// Likewise for [`Window::averaged_ms`].
    pub(super) averaged_ms: i64,
}

impl Source {
    pub(super) fn selector(&self) -> &[Matcher] {
        &self.rule.inputs.selectors[self.position]
    }

    pub(super) fn window(&self) -> Window {
        self.rule.inputs.windows[self.position]
    }
}

/// The sources of a rule's query at `time_ms`. For `avg_over_time(r[10m])`, where `r` records
/// `rate(x[5m])`, that is `x` at the last turn of `r`, with a reach of 15 minutes.
pub(super) fn sources(
    group: &Definition,
    rule: &Arc<CompiledRule>,
    time_ms: i64,
    index: &RuleIndex,
) -> Vec<Source> {
    let mut found = Vec::new();
    // Each rule with the greatest reach that it was followed with. Rules may form a cycle.
    let mut visited = BTreeMap::from([(Arc::as_ptr(rule), i64::MAX)]);
    let mut visits_left = SOURCE_RULES_MAX;
    let mut open = vec![(Arc::clone(rule), time_ms, 0, 0)];

    while let Some((reader, time_ms, later_reach_ms, later_averaged_ms)) = open.pop() {
        for (position, window) in reader.inputs.windows.iter().enumerate() {
            let time_ms = time_ms.saturating_sub(window.offset_ms).max(0);
            let reach_ms = window.reach_ms.saturating_add(later_reach_ms);
            let averaged_ms = window.averaged_ms.saturating_add(later_averaged_ms);
            let name = value_of(&reader.inputs.selectors[position], METRIC_NAME);
            let mut recorders = index.recorders(&group.tenant, name.unwrap_or_default()).peekable();
            if recorders.peek().is_none() {
                found.push(Source {
                    rule: Arc::clone(&reader),
                    position,
                    time_ms,
                    reach_ms,
                    averaged_ms,
                });
            }

            for recorder in recorders.take(visits_left) {
                let known_ms = visited.entry(Arc::as_ptr(recorder.rule())).or_insert(-1);
                if *known_ms < reach_ms {
                    *known_ms = reach_ms;
                    visits_left -= 1;
                    let sample_ms = last_sample_ms(group, recorder, &reader, time_ms);
                    open.push((Arc::clone(recorder.rule()), sample_ms, reach_ms, averaged_ms));
                }
            }
        }
    }
    found
}

/// The time of the last sample of `recorder` that a query of `reader` at `time_ms` is sure to find.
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
